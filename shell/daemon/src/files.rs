//! Manages this process's limit on open files, and the mode of its new files.
//!
//! Initiator connections share the limit with disks, connections to other hosts and the API. Idle clients
//! must not use up the file descriptors that the host needs to reach its peers.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Maximum number of initiators per host, regardless of the file limit.
const MAX_INITIATORS: u64 = 4096;
/// Number of file descriptors that initiators may not use, enough for six for each shard of a hundred
/// peers. At most half of the open file limit is reserved.
const RESERVED_FILES: u64 = 16384;

/// Denies other accounts access to every file, folder and socket that this process and its children create from now on.
pub fn keep_files_private() {
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}

/// Raises the soft limit on open files to the hard limit. Returns the maximum number of concurrent
/// initiators.
///
/// Shells and containers set a soft limit of 1024 for programs that use `select`. The hard limit is usually
/// much higher.
pub fn raise_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let files = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            tracing::warn!(%error, "the limit of open files cannot be raised");
            limit.current
        }
    };
    let most = initiators(files);
    tracing::info!(files, initiators = most, "open files");
    most
}

/// Returns the number of initiators that a file limit allows, where `None` means unlimited. Half of a low
/// limit is reserved for the host.
fn initiators(files: Option<u64>) -> usize {
    let room = files.map_or(MAX_INITIATORS, |files| files - RESERVED_FILES.min(files.div_ceil(2)));
    room.min(MAX_INITIATORS) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initiators_may_use_only_half_of_a_low_file_limit() {
        assert_eq!(initiators(Some(1024)), 512);
        assert_eq!(initiators(Some(4097)), 2048);
        assert_eq!(initiators(Some(65536)), 4096);
        assert_eq!(initiators(None), 4096);
    }

    #[test]
    fn the_file_limit_is_raised_to_the_hard_limit() {
        raise_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}
