//! Runs QEMU in a transient systemd unit, `holdfast-vm-NAME-NUMBER`. The process outlives the daemon and runs
//! as its own user. At host shutdown the unit asks the guest to shut down (`power_button.rs`) and stops
//! before the storage does.
//!
//! No cleanup is needed: systemd removes a stopped unit, even if it failed.
//!
//! Source: systemd.exec(5) and systemd.service(5) of systemd 252.

use crate::process_dir::{ProcessDir, QEMU_LOG, blocking};
use crate::processes::StartError;
use crate::system::SystemProcess;
use crate::tpm::qemu_program;

use holdfast_atomic as atomic;
use holdfast_vm::{AddressFilter, CONSOLE_LOG, Launch, command_line, uuid_text};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use tokio::process::Command;

/// The daemon's own unit.
pub const DAEMON_UNIT: &str = "holdfast.service";
/// Maximum length of the VM name within a unit name.
const MAX_NAME_IN_UNIT: usize = 100;
/// The path inside a unit's sandbox where QEMU's working directory is mounted. The mount is needed because
/// only root can access the real path.
const SANDBOX_MOUNT_DIR: &str = "/run/holdfast-vm";
/// The folder that is the root of every sandbox. Under the host's root, systemd would visit each of the host's
/// mounts to make it read-only, and a share that hangs could block the start.
const SANDBOX_ROOT: &str = "/run/holdfast-vm-root";
/// The host's files that a sandbox has, besides the kernel's file systems. A hyphen marks a path that may be missing.
const SYSTEM_FILES: &str = "/usr -/bin -/lib -/lib64 -/etc/alternatives -/etc/ld.so.cache -/etc/localtime";
/// The control group in which systemd puts the units.
pub(crate) const SLICE: &str = "system.slice";
/// The file that lists systemd-resolved's upstream DNS servers. QEMU's unit uses it as `/etc/resolv.conf`,
/// because the local resolver listens only on the loopback, which the unit may not reach.
const NAME_SERVERS: &str = "/run/systemd/resolve/resolv.conf";
/// The option that blocks a unit's access to the host's loopback.
const NO_LOOPBACK: &str = "--property=IPAddressDeny=localhost";
/// The group that may use `/dev/kvm` and `/dev/vhost-net`. udev's package creates it.
const GROUP: &str = "kvm";
/// The IDs of the processes' own groups. They lie above the ranges of containers and SSSD (systemd's UIDS-GIDS.md).
pub(crate) const OWN_GROUPS: Range<u64> = 2_010_000_000..2_110_000_000;
/// Time that a guest gets to shut down at host shutdown.
const SHUTDOWN_SECONDS: u32 = 60;
const JOB_QUERY_ATTEMPTS: usize = 5;
/// Number of subnets that safely fit into the kernel's limit for one argument of a program.
const SUBNETS_PER_ARGUMENT: usize = 1000;

/// Starts a process in a transient unit.
pub(crate) async fn start(
    launch: &Launch,
    folder: &Arc<ProcessDir>,
    filter: &AddressFilter,
    resolv_conf: String,
) -> Result<SystemProcess, StartError> {
    let to_share = Arc::clone(folder);
    let kvm = launch.kvm;
    let in_group = blocking(move || {
        prepare_root(&resolv_conf)?;
        to_share.share().map(|()| kvm || has_group())
    })
    .await?;
    let output = holdfast_subprocess::output(
        Command::new("systemd-run").args(arguments(launch, folder, filter, in_group)),
    )
    .await?;
    let folder = Arc::clone(folder);
    let uuid = uuid_text(launch.uuid);
    blocking(move || {
        // Look for the new process. If it has already exited, report the reason from QEMU's log.
        let said = || String::from_utf8_lossy(&output.stderr).trim().to_owned();
        SystemProcess::find(&folder, &uuid)?
            .ok_or_else(|| StartError::Ended(folder.last_error().unwrap_or_else(said)))
    })
    .await
}

/// Replaces the address filter of a running unit in one step. It applies to open connections too.
pub(crate) async fn set_filter(launch: &Launch, filter: &AddressFilter) -> std::io::Result<()> {
    let unit = name(launch);
    let properties = filter_properties(filter);
    // An empty value clears its list.
    let mut arguments = vec!["set-property", "--runtime", &unit, "IPAddressDeny=", "IPAddressAllow="];
    arguments.extend(properties.iter().map(String::as_str));
    holdfast_subprocess::run("systemctl", &arguments).await.map(drop)
}

fn filter_properties(filter: &AddressFilter) -> Vec<String> {
    let denied: Vec<String> = filter.denied().map(ToString::to_string).collect();
    let exceptions: Vec<String> = filter.exceptions().map(ToString::to_string).collect();
    let denied = denied.chunks(SUBNETS_PER_ARGUMENT).map(|some| format!("IPAddressDeny={}", some.join(" ")));
    denied.chain([format!("IPAddressAllow={}", exceptions.join(" "))]).collect()
}

/// Returns the text of `/etc/resolv.conf` as a unit sees it. Without the file, there are no name servers.
pub fn guest_resolv_conf() -> String {
    [NAME_SERVERS, "/etc/resolv.conf"]
        .iter()
        .find_map(|path| std::fs::read_to_string(path).ok())
        .unwrap_or_default()
}

/// Stops the unit of a process that cannot be found. systemd may still hold a request to start it, from the
/// previous daemon or from a `systemd-run` that timed out.
pub(crate) async fn cancel_start(process: u64) {
    // Ignore failure: the command fails if the unit does not exist, which is the normal case.
    let _ = holdfast_subprocess::output(
        Command::new("systemctl").args(["stop", &format!("holdfast-vm-*-{process}.service")]),
    )
    .await;
}

/// Returns true if the host is shutting down, or the daemon is being stopped together with its VMs. No VM
/// starts then, and every exit is attributed to the shutdown, regardless of what the guest reported.
pub async fn is_host_shutting_down() -> bool {
    for _ in 0..JOB_QUERY_ATTEMPTS {
        match holdfast_subprocess::output(Command::new("systemctl").args([
            "list-jobs",
            "--no-legend",
            "--plain",
        ]))
        .await
        {
            // A signal ended the query. To stop the daemon, systemd sends SIGTERM to its children too.
            Ok(output) if output.status.code().is_none() => {}
            Ok(output) => return has_shutdown_job(&String::from_utf8_lossy(&output.stdout)),
            Err(_) => break,
        }
    }
    false
}

/// Returns true if a systemd job shuts down the host or stops the daemon. Example line:
/// `91 shutdown.target start waiting`.
fn has_shutdown_job(jobs: &str) -> bool {
    let mut jobs = jobs.lines().map(|line| line.split_whitespace().skip(1).take(2).collect::<Vec<_>>());
    jobs.any(|job| job == ["shutdown.target", "start"] || job == [DAEMON_UNIT, "stop"])
}

/// Tests whether systemd can block access to the host's loopback, by sending a packet from a unit. A real
/// packet is needed, because systemd starts the unit even if the kernel cannot enforce the block.
pub(crate) fn guards_loopback() -> bool {
    let mut command = std::process::Command::new("systemd-run");
    command.args(["--quiet", "--collect", "--service-type=oneshot", NO_LOOPBACK, "--"]);
    command.args(["bash", "-c", "! echo >/dev/udp/127.0.0.1/9"]);
    command.output().is_ok_and(|output| output.status.success())
}

fn name(launch: &Launch) -> String {
    format!("holdfast-vm-{}-{}.service", sanitise_name(&launch.name), launch.process)
}

/// Makes a VM name valid for use in a unit name.
fn sanitise_name(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' };
    name.chars().take(MAX_NAME_IN_UNIT).map(plain).collect()
}

/// Makes the sandboxes' root, or brings its `resolv.conf` up to date. That file is a copy, because a mount would not
/// follow the programs that replace the host's file, its links or its folder.
pub(crate) fn prepare_root(resolv_conf: &str) -> std::io::Result<()> {
    let etc = Path::new(SANDBOX_ROOT).join("etc");
    let name = "resolv.conf";
    if std::fs::read_to_string(etc.join(name)).is_ok_and(|text| text == resolv_conf) {
        return Ok(());
    }
    std::fs::create_dir_all(&etc)?;
    // The daemon's umask would keep QEMU's user out.
    for folder in [Path::new(SANDBOX_ROOT), &etc] {
        std::fs::set_permissions(folder, PermissionsExt::from_mode(0o755))?;
    }
    atomic::replace(&std::fs::File::open(etc)?, name.as_ref(), atomic::PUBLIC, |mut file| {
        file.set_permissions(PermissionsExt::from_mode(atomic::PUBLIC))?;
        file.write_all(resolv_conf.as_bytes())
    })
}

/// Returns the ID of the group that has only this process, and owns its taps. Every member of a tap's group can add a
/// queue to the tap, and so read and forge the guest's frames. The unit's user could own the taps too, but is unknown
/// before the start.
pub(crate) fn own_group(launch: &Launch) -> String {
    group_of(launch.process).to_string()
}

pub(crate) fn group_of(process: u64) -> u64 {
    OWN_GROUPS.start + process % (OWN_GROUPS.end - OWN_GROUPS.start)
}

/// Returns true if the host has [`GROUP`].
fn has_group() -> bool {
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    groups.lines().any(|line| line.split(':').next() == Some(GROUP))
}

/// Returns the arguments for `systemd-run`.
fn arguments(launch: &Launch, folder: &ProcessDir, filter: &AddressFilter, in_group: bool) -> Vec<String> {
    let path = folder.path().display();
    let mut arguments = vec![
        format!("--unit={}", name(launch)),
        format!("--description=Virtual machine {}", sanitise_name(&launch.name)),
        "--service-type=exec".into(),
        "--collect".into(),
        "--quiet".into(),
    ];

    let mut properties = vec![
        // The unit gets its own user, which cannot gain privileges. It can write only in its directory, and in a
        // private `/tmp` and `/run`.
        "DynamicUser=yes".into(),
        format!("Group={}", own_group(launch)),
        format!("RootDirectory={SANDBOX_ROOT}"),
        "MountAPIVFS=yes".into(),
        format!("BindReadOnlyPaths={SYSTEM_FILES}"),
        format!("TemporaryFileSystem={SANDBOX_MOUNT_DIR}:ro /dev/shm:ro"),
        format!("BindPaths={path}:{SANDBOX_MOUNT_DIR}/vm"),
        format!("WorkingDirectory={SANDBOX_MOUNT_DIR}/vm"),
        format!("StandardOutput=append:{path}/{QEMU_LOG}"),
        format!("StandardError=append:{path}/{QEMU_LOG}"),
        "DevicePolicy=closed".into(),
        "DeviceAllow=/dev/kvm rw".into(),
        "DeviceAllow=/dev/net/tun rw".into(),
        "DeviceAllow=/dev/vhost-net rw".into(),
        // Allow only one start: the console log exists once QEMU has run. Otherwise `systemctl restart` would
        // revive a process that the daemon no longer tracks.
        format!("ExecStartPre=test ! -e {CONSOLE_LOG}"),
        // Raise the limit on open files, because each disk needs two file descriptors per guest CPU.
        "LimitNOFILE=65536".into(),
        // `After=` stops the VM before the daemon. It only sets the order, so the VM survives an exit of the
        // daemon.
        format!("After={DAEMON_UNIT}"),
        "ExecStop=-holdfast vm power-button .".into(),
        format!("TimeoutStopSec={SHUTDOWN_SECONDS}"),
        // Kill a guest that has not shut down in time. On SIGTERM, QEMU would wait for disks that may be
        // unavailable.
        "KillSignal=SIGKILL".into(),
        "SuccessExitStatus=SIGKILL".into(),
    ];
    properties.extend(filter_properties(filter));
    // A unit with an unknown group would not start.
    if in_group {
        properties.push(format!("SupplementaryGroups={GROUP}"));
    }

    arguments.extend(properties.into_iter().map(|p| format!("--property={p}")));
    arguments.push("--".into());
    let words = [qemu_program(launch, "holdfast"), command_line(launch)].concat();
    // Escape `$`, which systemd would expand.
    arguments.extend(words.into_iter().map(|a| a.replace('$', "$$")));
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_host_shutdown_and_daemon_stop_are_shutdown_jobs() {
        assert!(has_shutdown_job(
            "231 holdfast-vm-web-7.service stop running\n154 shutdown.target start waiting\n"
        ));
        assert!(has_shutdown_job("  9 holdfast.service          stop waiting\n"));
        assert!(!has_shutdown_job(
            "9 holdfast.service restart running\n10 holdfast-vm-web-7.service stop running\n"
        ));
        assert!(!has_shutdown_job(""));
    }
}
