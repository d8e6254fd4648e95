//! Gives each simulation the same empty machine: its own process IDs, socket names and `/run`.

use anyhow::{Context, Result};
use rustix::mount::{MountFlags, mount};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

/// The only folder in the `PATH` of the hosts.
pub const PROGRAMS: &str = "/run/bin";
/// The file in which `programs/curl` collects the notifications.
pub const MESSAGES: &str = "/run/messages";

const SCRIPTS: [(&str, &str); 2] =
    [("curl", include_str!("../programs/curl")), ("timeout", include_str!("../programs/timeout"))];
const REAL_PROGRAMS: [&str; 7] = ["qemu-img", "qemu-io", "qemu-nbd", "sed", "setpriv", "setsid", "sh"];
/// Real time after which a simulation is killed. Only a thread that loops without a system call needs that long.
const TIME_LIMIT: &str = "30m";

pub fn is_inside() -> bool {
    std::process::id() == 1
}

/// Returns a command that runs this program again, in new namespaces. It needs root.
pub fn command() -> Result<Command> {
    let mut command = Command::new("timeout");
    command.args(["--foreground", "--signal=KILL", TIME_LIMIT]);
    command.args(["unshare", "--pid", "--net", "--mount-proc", "--kill-child"]).arg(std::env::current_exe()?);
    Ok(command)
}

/// Binds this thread and its future children to a core.
pub fn stay_on(core: usize) -> Result<()> {
    let mut cores = CpuSet::new();
    cores.set(core);
    Ok(sched_setaffinity(None, &cores)?)
}

/// Fills the new namespaces. `holdfast` is the program under test.
pub fn furnish(holdfast: &Path) -> Result<()> {
    // Only one thread runs at a time, and waking it on another core takes longer than most turns.
    stay_on(sched_getcpu())?;

    let holdfast = holdfast.canonicalize().with_context(|| format!("cannot find {}", holdfast.display()))?;
    for folder in ["/run", "/sys"] {
        mount("simulation", folder, "tmpfs", MountFlags::empty(), c"size=64G,nr_inodes=1M")?;
    }
    for folder in [PROGRAMS, crate::guest::FOLDER] {
        std::fs::create_dir(folder)?;
    }
    for file in [MESSAGES, crate::guest::REPORTS] {
        std::fs::write(file, "")?;
    }

    let programs = Path::new(PROGRAMS);
    symlink(holdfast, programs.join("holdfast"))?;
    symlink(std::env::current_exe()?.with_file_name("qemu-model"), programs.join("qemu-system-x86_64"))?;
    for (name, text) in SCRIPTS {
        std::fs::write(programs.join(name), text)?;
        std::fs::set_permissions(programs.join(name), PermissionsExt::from_mode(0o755))?;
    }

    let folders = std::env::var_os("PATH").unwrap_or_default();
    for name in REAL_PROGRAMS {
        let found =
            std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.exists());
        symlink(
            found.with_context(|| format!("{name} is missing; run ./x dependencies"))?,
            programs.join(name),
        )?;
    }
    Ok(())
}

/// Copies the files of the hosts and their guests out of the sandbox.
pub fn copy_out(folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let mut copy = Command::new("cp");
    copy.args(["--archive", "--sparse=always", crate::cluster::FOLDER, crate::guest::FOLDER, MESSAGES])
        .arg(folder);
    anyhow::ensure!(copy.status()?.success(), "cannot copy the cluster's files to {}", folder.display());
    Ok(())
}
