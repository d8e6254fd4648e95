//! A process in a unit of systemd's, `holdfast-vm-NAME-NUMBER`: it outlives the daemon, runs as a user of its own, and ends with
//! its host, before the storage does and after its guest was asked ([`shut_down_guest`]).
//!
//! Nobody has to clean up: a unit that has ended is gone, however it ended. Source: systemd.exec(5) and systemd.service(5) of
//! systemd 252.

use crate::host::PROGRAM;
use crate::process_dir::{ProcessDir, QEMU_LOG};
use crate::processes::StartError;
use crate::system::SystemProcess;
use crate::taps::has_taps;
use holdfast_vm::{CONSOLE_LOG, DISKS_DIR, Launch, command_line, uuid_text};
use tokio::process::Command;

/// The daemon's own unit.
const DAEMON: &str = "holdfast.service";
/// The longest name of a machine that its unit shows.
const MAX_NAME_IN_UNIT: usize = 100;
/// Where a process sees its folder, and beside it that of the disks' socket. The way to where these are on the host is open to root only.
const SANDBOX_MOUNT_DIR: &str = "/mnt";
/// The host's name servers where systemd-resolved is between, which listens on the loopback only.
const NAME_SERVERS: &str = "/run/systemd/resolve/resolv.conf";
/// Keeps a process from the host's loopback.
const NO_LOOPBACK: &str = "--property=IPAddressDeny=localhost";
/// Who may use /dev/kvm, and the taps of guests. systemd makes this group on every host.
pub(crate) const GROUP: &str = "kvm";
/// How long a guest may take to shut down when its host does.
const SHUTDOWN_SECONDS: u32 = 60;

/// Has systemd begin a process.
pub(crate) async fn start(launch: &Launch, folder: &ProcessDir) -> Result<SystemProcess, StartError> {
    folder.share()?;
    let output = Command::new("systemd-run").args(arguments(launch, folder)).output().await?;
    // A process that ended at once is known by its log.
    if let Some(process) = SystemProcess::find(folder, &uuid_text(launch.uuid))? {
        return Ok(process);
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(StartError::Ended(folder.last_error().unwrap_or(said)))
}

/// Sees to it that a process that was not found will not come either: systemd may have been told to start it by a daemon that
/// ended in that moment.
pub(crate) async fn cancel_start(launch: &Launch) {
    // It fails for a unit that is not there, as it should be.
    let _ = Command::new("systemctl").args(["stop", &name(launch)]).output().await;
}

/// Whether this host goes down, or its storage is stopped with its machines: nothing starts then, and what ends does so for that
/// reason, whatever its guest said.
pub async fn is_host_shutting_down() -> bool {
    let jobs = Command::new("systemctl").args(["list-jobs", "--no-legend", "--plain"]).output().await;
    jobs.is_ok_and(|output| has_shutdown_job(&String::from_utf8_lossy(&output.stdout)))
}

/// Whether one of systemd's jobs is the end of the host or of its daemon. A line: `91 shutdown.target start waiting`.
fn has_shutdown_job(jobs: &str) -> bool {
    let mut jobs = jobs.lines().map(|line| line.split_whitespace().skip(1).take(2).collect::<Vec<_>>());
    jobs.any(|job| job == ["shutdown.target", "start"] || job == [DAEMON, "stop"])
}

/// Whether a process can be kept from the host's loopback. Where the kernel cannot, systemd starts it all the same: so one tries to send something.
pub(crate) fn guards_loopback() -> bool {
    let mut command = std::process::Command::new("systemd-run");
    command.args(["--quiet", "--collect", "--service-type=oneshot", NO_LOOPBACK, "--"]);
    command.args(["bash", "-c", "! echo >/dev/udp/127.0.0.1/9"]);
    command.output().is_ok_and(|output| output.status.success())
}

fn name(launch: &Launch) -> String {
    format!("holdfast-vm-{}-{}.service", sanitise_name(&launch.name), launch.process)
}

/// A machine's name as any unit may have it.
fn sanitise_name(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' };
    name.chars().take(MAX_NAME_IN_UNIT).map(plain).collect()
}

/// The arguments of `systemd-run`.
fn arguments(launch: &Launch, folder: &ProcessDir) -> Vec<String> {
    let path = folder.path().display();
    let disks = folder.path().with_file_name(DISKS_DIR);
    let mut arguments = vec![
        format!("--unit={}", name(launch)),
        format!("--description=Virtual machine {}", sanitise_name(&launch.name)),
        "--service-type=exec".into(),
        "--collect".into(),
        "--quiet".into(),
        NO_LOOPBACK.into(),
    ];
    let mut properties = vec![
        // A user for this unit alone, who gains no privileges, and for whom everything but a /tmp of his own is read-only.
        "DynamicUser=yes".into(),
        format!("TemporaryFileSystem={SANDBOX_MOUNT_DIR}:ro"),
        format!("BindPaths={path}:{SANDBOX_MOUNT_DIR}/vm"),
        format!("BindReadOnlyPaths={}:{SANDBOX_MOUNT_DIR}/{DISKS_DIR}", disks.display()),
        format!("BindReadOnlyPaths=-{NAME_SERVERS}:/etc/resolv.conf"),
        format!("WorkingDirectory={SANDBOX_MOUNT_DIR}/vm"),
        format!("StandardOutput=append:{path}/{QEMU_LOG}"),
        format!("StandardError=append:{path}/{QEMU_LOG}"),
        "DevicePolicy=closed".into(),
        "DeviceAllow=/dev/kvm rw".into(),
        "DeviceAllow=/dev/net/tun rw".into(),
        // A start is for once: `systemctl restart` would bring a process back that nobody knows any more.
        format!("ExecStartPre=test ! -e {CONSOLE_LOG}"),
        // Each disk takes two for each of the guest's processors.
        "LimitNOFILE=65536".into(),
        // What is started after another unit is stopped before it. The daemon's end is not the machine's.
        format!("After={DAEMON}"),
        "ExecStop=-holdfast vm power-button .".into(),
        format!("TimeoutStopSec={SHUTDOWN_SECONDS}"),
        // What has not shut down by then loses its power. Asked to end, QEMU would wait for disks that may be gone.
        "KillSignal=SIGKILL".into(),
        "SuccessExitStatus=SIGKILL".into(),
    ];
    if launch.kvm || has_taps(launch) {
        properties.push(format!("SupplementaryGroups={GROUP}"));
    }
    arguments.extend(properties.into_iter().map(|p| format!("--property={p}")));
    arguments.extend(["--".into(), PROGRAM.into()]);
    // systemd would put its own variables in.
    arguments.extend(command_line(launch).into_iter().map(|a| a.replace('$', "$$")));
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
