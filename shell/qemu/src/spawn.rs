//! How a process is begun where systemd does not keep it: in a session of its own, so that it outlives the daemon. It has no pipe to
//! the daemon, no terminal, and none of its open files.

use crate::host::PROGRAM;
use crate::process_dir::ProcessDir;
use crate::processes::StartError;
use crate::system::SystemProcess;
use holdfast_vm::{Launch, command_line};
use std::process::{Command, Stdio};

/// Begins a process in a session of its own.
pub(crate) fn in_a_session(launch: &Launch, folder: &ProcessDir) -> Result<SystemProcess, StartError> {
    let log = folder.log()?;
    let mut command = Command::new("setsid");
    command.arg(PROGRAM).args(command_line(launch)).current_dir(folder.path());
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    // It is waited for by its descriptor.
    let mut child = command.spawn()?;
    SystemProcess::child(&child).map_err(|e| {
        // Nobody would watch it.
        let _ = child.kill().and_then(|()| child.wait());
        StartError::Io(e)
    })
}
