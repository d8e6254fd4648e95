//! Decides for each operation on a repository which lock it takes, how long it waits for that lock, and whether the
//! bandwidth limit applies (docs/design/backups.md#locks).

use holdfast_backup::{Access, Error, ErrorKind, Repository, Target};
use holdfast_worker::{Operation, report_progress};
use serde_json::Value;
use std::time::{Duration, Instant};

/// Time to wait for a lock in jobs whose failure raises an alarm. It is longer than a usual `restic prune`.
const LONG_PATIENCE: Duration = Duration::from_secs(6 * 3600);
/// Time to wait for a lock in other jobs. After that, a user sees the reason and a schedule tries again.
const SHORT_PATIENCE: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Returns the target without its bandwidth limit if the operation is part of a restore.
pub(super) fn target_for(target: &Target, operation: &Operation) -> Target {
    let mut target = target.clone();
    if !matches!(
        operation,
        Operation::Connect { .. }
            | Operation::Open
            | Operation::Measure
            | Operation::Store(_)
            | Operation::Prune { .. }
            | Operation::Verify { .. }
            | Operation::Check { .. }
    ) {
        target.options.bytes_per_second = None;
    }
    target
}

/// Executes an operation under the lock that it needs.
///
/// The lock is on the repository, whose packs are the files with the backups' data. The patience is the time for which the
/// operation waits for the lock.
pub(super) fn run(
    repository: &Repository,
    operation: Operation,
    execute: impl Fn(&Repository, Operation) -> Result<Value, Error>,
) -> Result<Value, Error> {
    // A restore must be accepted even while another program locks the repository. Its task then waits for the lock.
    if let Operation::Manifest { backup } = &operation
        && let Some(manifest) = repository.manifest_copy(backup)?
    {
        return Ok(serde_json::json!(manifest));
    }

    let (access, patience) = match operation {
        // These operations need no lock, because they read no packs. Pruning does read packs, but takes its lock itself,
        // because it may first have to free space for the lock.
        Operation::Connect { .. }
        | Operation::Open
        | Operation::AddPassword(_)
        | Operation::Measure
        | Operation::ListReadable
        | Operation::Prune { .. } => return execute(repository, operation),
        // Planning a restore must also succeed while another program locks the repository. It seldom reads packs.
        Operation::Inventory { .. } => return execute(repository, operation),
        Operation::Store(_) | Operation::StoreSite(_) => (Access::Add, SHORT_PATIENCE),
        Operation::Verify { .. } | Operation::Check { .. } => (Access::Read, LONG_PATIENCE),
        _ => (Access::Read, SHORT_PATIENCE),
    };

    // Only a failure to get the lock may be retried. The operation's own result is therefore wrapped in `Ok`, which
    // `patiently` does not retry.
    let mut unstarted = Some(operation);
    patiently(patience, || {
        let result =
            repository.locked(access, || execute(repository, unstarted.take().expect("it runs once")));
        let has_run = unstarted.is_none();
        if has_run { Ok(result) } else { result.map(Ok) }
    })?
}

/// Prunes, and returns the bytes that the repository still uses.
pub(super) fn prune(repository: &Repository, is_now: bool) -> Result<u64, Error> {
    let pruned = match is_now {
        true => patiently(SHORT_PATIENCE, || repository.prune_now()),
        false => patiently(LONG_PATIENCE, || repository.prune()),
    };
    // Measuring restores the repository's space reserve. Do that after a failure too, before a backup takes the space.
    pruned.and(repository.measure())
}

fn patiently<T>(patience: Duration, mut attempt: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(error) if error.kind == ErrorKind::Locked && began.elapsed() < patience => {
                // Report progress, because the daemon kills a worker that stays silent.
                report_progress(0, 0);
                std::thread::sleep((began.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX));
            }
            result => return result,
        }
    }
}
