//! Runs `virt-v2v-in-place` on the volumes of an imported VM (docs/design/vms.md#guest-preparation).
//!
//! The tool mounts the guest's file systems and runs its programs in a VM of its own, but parses the results on the host.
//! It is therefore treated as hostile. `sandbox.sh` confines it, and there is no weaker fallback.

use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, SpaceNeed, TaskCommand, TaskId};
use holdfast_engine::Input;
use holdfast_host::system::unit::spawn_job;
use holdfast_host::tasks::worker::{deleted, task_export};
use holdfast_host::tasks::{TaskFailure, space};
use holdfast_host::{Shared, unix_seconds};
use holdfast_import::conversion::{Converted, Message, TOOL, domain_xml, judge};
use holdfast_nbd_client::TRUSTED_SOCKET;
use serde_json::{Value, json};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::sleep;

const SANDBOX: &str = include_str!("sandbox.sh");
const NAMESPACES: [&str; 6] = ["--net", "--ipc", "--uts", "--mount", "--pid", "--kill-child"];
/// A script that runs its arguments after a line of input. Only a process without children can move to the jobs' slice.
const AWAIT_LINE: &str = r#"read -r _ && exec "$@" 2>&1"#;
/// The environment variables that the tool inherits. Others may contain a proxy's password.
const INHERITED: [&str; 4] = ["PATH", "SUPERMIN_KERNEL", "SUPERMIN_MODULES", "LIBGUESTFS_APPEND"];
/// The programs of a preparation, with their packages.
const PROGRAMS: [(&str, &str); 3] = [(TOOL, "virt-v2v"), ("nbdkit", "nbdkit"), ("qemu-nbd", "qemu-utils")];
/// The place of the drivers for Windows, and the programs of which one must install them at the first boot (virt-v2v(1)).
const WINDOWS_DRIVERS: &str = "/usr/share/virtio-win";
const WINDOWS_SERVICES: [&str; 2] =
    ["/usr/share/virt-tools/rhsrvany.exe", "/usr/share/virt-tools/pvvxsvc.exe"];
/// Space that is set aside for a new initramfs, or for the drivers of Windows.
const CLAIMED_BYTES: u64 = 512 << 20;
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// Time after which the tool counts as hung. It may label all files for SELinux, and reports no progress.
const TIME_LIMIT: Duration = Duration::from_secs(4 * 3600);

/// Fails unless this host can prepare a guest.
pub async fn check_host(shared: &Shared, map: &ClusterMap, is_windows: bool) -> Result<(), ApiError> {
    let host = map.host_name(shared.host);
    let obstacle = |what: String, step: &str| {
        Err(ApiError::new(ErrorKind::Refused, what).hint(format!("{step}, or import without `prepare`")))
    };

    let mut missing = Vec::new();
    for (program, package) in PROGRAMS {
        if find_program(program).await.is_none() {
            missing.push(package);
        }
    }
    if !missing.is_empty() {
        let step = format!("run `apt-get install --no-install-recommends {}` there", missing.join(" "));
        return obstacle(format!("{host} lacks the programs that prepare a guest"), &step);
    }

    let trial = holdfast_subprocess::run("unshare", &[&NAMESPACES[..], &["true"]].concat()).await;
    if trial.is_err() {
        let what = format!("the daemon of {host} may not create the namespaces that confine {TOOL}");
        return obstacle(what, "use a host whose daemon runs as root");
    }

    if is_windows && !exists(WINDOWS_DRIVERS).await {
        let step = format!("copy the virtio drivers to {WINDOWS_DRIVERS}/virtio-win.iso there");
        return obstacle(format!("{host} has no drivers for Windows"), &step);
    }
    let [service, alternative] = WINDOWS_SERVICES;
    if is_windows && !exists(service).await && !exists(alternative).await {
        return obstacle(format!("{host} lacks {service}, which Windows needs"), "install rhsrvany there");
    }
    Ok(())
}

async fn exists(path: impl AsRef<Path>) -> bool {
    tokio::fs::try_exists(path).await.unwrap_or(false)
}

async fn find_program(name: &str) -> Option<PathBuf> {
    let folders = Vec::from_iter(std::env::split_paths(&std::env::var_os("PATH")?));
    for path in folders.iter().filter(|folder| folder.is_absolute()).map(|folder| folder.join(name)) {
        if exists(&path).await {
            return Some(path);
        }
    }
    None
}

/// Changes the disks of the task's VM. Dropping the future kills the tool.
pub async fn convert(shared: &Shared, map: &ClusterMap, task: TaskId) -> Result<Converted, ApiError> {
    let disks = map.prepared_by(task).ok_or_else(deleted)?.disks_to_prepare();
    let domain = domain_xml(&Vec::from_iter(disks.iter().map(|disk| disk.bus)));
    let mut names = Vec::new();
    for disk in &disks {
        let server = json!({ "type": "unix", "path": TRUSTED_SOCKET });
        let file = json!({ "driver": "nbd", "server": server, "export": task_export(map, disk.volume)? });
        names.push(format!("json:{}", json!({ "file": file })));
    }

    // From this claim on, a failure returns the volumes to the snapshot.
    let first = disks.first().and_then(|disk| map.volumes.get(&disk.volume)).ok_or_else(deleted)?;
    let mut need = SpaceNeed::default();
    need.add_ranges(first.id, std::iter::once(0..first.size.min(CLAIMED_BYTES)));
    space::claim(shared, task, need).await?;

    // The engine must know the exports before the servers ask for them.
    shared.data.input(Input::Map(shared.map()));
    let mut maps = shared.control.map();
    let ran = tokio::select! {
        ran = run_confined(shared, &domain, &names) => ran,
        () = sleep(TIME_LIMIT) => Err(io::Error::other(format!("it took over {} hours", TIME_LIMIT.as_secs() / 3600))),
        _ = maps.wait_for(|map| map.prepared_by(task).is_none()) => return Err(deleted()),
    };
    let (output, has_succeeded) = ran.unwrap_or_else(|error| (error.to_string(), false));

    let message = |line: &str| {
        let line: Value = serde_json::from_str(line).ok()?;
        Some(Message { kind: line["type"].as_str()?.into(), text: line["message"].as_str()?.into() })
    };
    let messages = Vec::from_iter(output.lines().filter_map(message));
    let last_line = output.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no message");
    let judged = judge(&messages, (!has_succeeded).then_some(last_line));
    judged.map_err(|refusal| ApiError::new(ErrorKind::Refused, refusal.what).hint(refusal.hint))
}

/// Runs the tool on the `disks`, which are file names for QEMU. Returns its output, and true after a success.
async fn run_confined(shared: &Shared, domain: &str, disks: &[String]) -> io::Result<(String, bool)> {
    let tool = find_program(TOOL).await.ok_or_else(|| io::Error::other("it is not installed"))?;
    let mut command = Command::new("sh");
    command.args(["-c", AWAIT_LINE, "sh", "unshare"]).args(NAMESPACES);
    command.args(["sh", "-c", SANDBOX, "sandbox"]).arg(tool).arg(domain).args(disks);

    command.env_clear().envs([("HOME", "/tmp"), ("LIBGUESTFS_BACKEND", "direct")]);
    command.envs(INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    // libguestfs uses any `/dev/kvm`, even one on which its kernel never boots.
    if !holdfast_consensus::blocking(holdfast_qemu::has_kvm).await {
        command.env("LIBGUESTFS_BACKEND_SETTINGS", "force_tcg");
    }
    command.current_dir(shared.dir.vms()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());

    // The sandbox ends when `input` closes, so it does not outlive this daemon.
    let mut child = spawn_job("prepare", &mut command).await?;
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    input.write_all(b"\n").await?;

    let mut bytes = Vec::new();
    if output.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await? as u64 == MAX_OUTPUT_BYTES {
        return Err(io::Error::other("it has printed too much"));
    }
    let status = child.wait().await?;
    Ok((String::from_utf8_lossy(&bytes).into_owned(), status.success()))
}

/// Ends the task, and gives the VM its new hardware. The task's result lists the tool's warnings.
pub async fn finish(shared: &Shared, task: TaskId, converted: Converted) -> Result<(), TaskFailure> {
    let result = json!({ "warnings": converted.warnings }).to_string();
    let command = TaskCommand::GuestPrepared { task, model: converted.model, result, now: unix_seconds() };
    let proposed = shared.propose_until_done(holdfast_cluster::Command::Task(command)).await;
    proposed.map(drop).map_err(|error| error.to_string().into())
}
