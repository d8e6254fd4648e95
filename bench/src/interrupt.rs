//! Ctrl-C handling. The first signal requests a clean exit, which stops the daemons and removes their
//! directory. A second signal terminates the process immediately. In both cases the daemons die with their
//! parent.
#![allow(unsafe_code)]

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

extern "C" fn handle_signal(signal: libc::c_int) {
    INTERRUPTED.store(true, Ordering::Relaxed);
    // SAFETY: signal() is async-signal-safe, and the default action is a valid one for both signals.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
}

/// Installs handlers that make SIGINT and SIGTERM request a clean exit.
pub fn install_handlers() {
    for signal in [libc::SIGINT, libc::SIGTERM] {
        let handler = handle_signal as extern "C" fn(libc::c_int);
        // SAFETY: the handler only stores an atomic and calls signal(), both async-signal-safe.
        unsafe { libc::signal(signal, handler as libc::sighandler_t) };
    }
}

/// Returns true if a signal has requested an exit.
pub fn is_requested() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Builds a command whose process does not receive the terminal's Ctrl-C and dies with this process.
pub fn child(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.process_group(0);
    let die_with_parent = || {
        // SAFETY: prctl with this option takes one integer and touches no memory of ours.
        match unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    };
    // SAFETY: between fork and exec the closure makes one system call and reads errno; it allocates nothing.
    unsafe { command.pre_exec(die_with_parent) };
    command
}
