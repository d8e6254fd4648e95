//! Keeps a process in memory, so that it works while the host's disks hang (mlock(2)).

use std::io;

/// Loads and locks this process's program and libraries. Its other pages are locked once they are used, because the
/// allocator reserves far more than it needs.
pub fn lock_memory() -> io::Result<()> {
    let checked = |result| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    // SAFETY: The call takes no pointer, and changes no content of memory.
    checked(unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) })?;
    for (start, end) in std::fs::read_to_string("/proc/self/maps")?.lines().filter_map(readable_file) {
        // SAFETY: The kernel checks the range, and changes none of its content.
        checked(unsafe { libc::mlock(std::ptr::without_provenance(start), end - start) })?;
    }
    Ok(())
}

/// Returns the addresses in a line of proc_pid_maps(5), if it describes a readable part of a file.
fn readable_file(line: &str) -> Option<(usize, usize)> {
    let (range, _) = line.split_once(' ').filter(|(_, rest)| rest.starts_with('r') && rest.contains('/'))?;
    let (start, end) = range.split_once('-')?;
    usize::from_str_radix(start, 16).ok().zip(usize::from_str_radix(end, 16).ok())
}
