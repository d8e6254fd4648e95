//! How many files this process may have open. Each initiator's connection takes one, and so do the disks, the other nodes
//! and the API: a thousand idle clients must not leave a node without a way to its peers.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Initiators of one node, however many files it may open.
const MAX_INITIATORS: u64 = 4096;
/// What is kept for the node itself, where it may open that many twice: some for each of the nodes that a cluster may have.
const RESERVED_FILES: u64 = 8192;

/// Raises this process's limit as far as it may, and says how many initiators may be connected at a time.
///
/// Shells and containers give 1024 for programs that use `select`, and far more to who asks.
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

/// Half of few files is the node's own. None: there is no limit.
fn initiators(files: Option<u64>) -> usize {
    let room = files.map_or(MAX_INITIATORS, |files| files - RESERVED_FILES.min(files.div_ceil(2)));
    room.min(MAX_INITIATORS) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initiators_leave_half_of_few_files_to_the_node() {
        assert_eq!(initiators(Some(1024)), 512);
        assert_eq!(initiators(Some(4097)), 2048);
        assert_eq!(initiators(Some(65536)), 4096);
        assert_eq!(initiators(None), 4096);
    }

    #[test]
    fn the_limit_is_raised_to_what_the_process_may_have() {
        raise_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}
