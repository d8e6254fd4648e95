//! Confines a program that parses a foreign disk image (landlock(7)).

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

const ASK_VERSION: usize = 1;
const RULE_PATH_BENEATH: usize = 1;
const EXECUTE_AND_READ: u64 = 0b101;
const BIND_AND_CONNECT_TCP: u64 = 0b11;
const ABSTRACT_SOCKETS_AND_SIGNALS: u64 = 0b11;
const KILL_FIRST: &[u8] = b"1000";

#[repr(C, packed)]
struct PathBeneath {
    access: u64,
    descriptor: i32,
}

/// Limits the program's memory, and makes it the first victim of a shortage. Call this before [`limit_files`].
pub fn limit_memory(command: &mut Command, bytes: u64) {
    let limit = libc::rlimit { rlim_cur: bytes, rlim_max: bytes };
    // SAFETY: The closure only makes system calls, with pointers to constants and to its own data.
    unsafe {
        command.pre_exec(move || {
            let score = libc::open(c"/proc/self/oom_score_adj".as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC);
            libc::write(score, KILL_FIRST.as_ptr().cast(), KILL_FIRST.len());
            // This fails only if a lower limit applies already.
            libc::setrlimit(libc::RLIMIT_DATA, &limit);
            Ok(())
        });
    }
}

/// Lets the program read only what is at or below `readable`, and write no file. Newer kernels also deny new
/// connections. Returns false if the kernel lacks Landlock.
pub fn limit_files(command: &mut Command, readable: &[PathBuf]) -> io::Result<bool> {
    // SAFETY: This form of the call reads no memory.
    let version = unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, 0_usize, 0_usize, ASK_VERSION) };

    // Later versions of Landlock know more rights on files. Each right is one bit.
    let file_right_count = match version {
        ..=0 => return Ok(false),
        1 => 13,
        2 => 14,
        3..=4 => 15,
        5..=8 => 16,
        _ => 17,
    };

    // Deny the rights on files, on TCP (from version 4), and on scopes (from version 6).
    let since = |first, rights| if version >= first { rights } else { 0 };
    let denied =
        [(1 << file_right_count) - 1, since(4, BIND_AND_CONNECT_TCP), since(6, ABSTRACT_SOCKETS_AND_SIGNALS)];
    // SAFETY: The kernel reads `denied` within its size, and returns a new descriptor.
    let rules = unsafe {
        let made = libc::syscall(libc::SYS_landlock_create_ruleset, denied.as_ptr(), size_of_val(&denied), 0);
        OwnedFd::from_raw_fd(check(made)? as i32)
    };

    // Allow reading below each path. A path that cannot be opened is skipped.
    for file in
        readable.iter().flat_map(|path| File::options().read(true).custom_flags(libc::O_PATH).open(path))
    {
        let rule = PathBeneath { access: EXECUTE_AND_READ, descriptor: file.as_raw_fd() };
        // SAFETY: `rule` has the kernel's layout, and outlives the call.
        check(unsafe {
            libc::syscall(
                libc::SYS_landlock_add_rule,
                rules.as_raw_fd(),
                RULE_PATH_BENEATH,
                &raw const rule,
                0,
            )
        })?;
    }

    // SAFETY: The closure only makes system calls without pointers, and owns the descriptor.
    unsafe {
        command.pre_exec(move || {
            check(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize).into())?;
            check(libc::syscall(libc::SYS_landlock_restrict_self, rules.as_raw_fd(), 0)).map(drop)
        });
    }
    Ok(true)
}

fn check(result: libc::c_long) -> io::Result<libc::c_long> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
