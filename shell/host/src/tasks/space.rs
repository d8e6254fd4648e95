//! Gets the space for a task that writes much data, and watches it (docs/design/copies.md#space-for-large-jobs).
//!
//! A task calls [`claim`] before its first write, and stops if [`exhausted`] returns.

use crate::Shared;
use crate::rejection::rejected;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{BackupCommand, Command, CommandError, SpaceNeed, TaskCommand, TaskId};
use holdfast_director::rehearsals::give_way;
use std::time::Duration;
use tokio::time::timeout;

/// Time for the disks to free a deleted VM and to report that.
const FREEING_TIME: Duration = Duration::from_secs(60);

/// Sets space aside until the task ends. A refusal has the bytes needed and the bytes free.
pub async fn claim(shared: &Shared, task: TaskId, need: SpaceNeed) -> Result<(), ApiError> {
    make_room(shared, task, &need).await;
    let claimed = shared.propose_until_done(Command::Task(TaskCommand::ClaimSpace { task, need })).await;
    claimed.map(drop).map_err(|error| match error.downcast() {
        Ok(refusal) => crate::rejection::api_error(refusal),
        Err(other) => ApiError::new(ErrorKind::Internal, other.to_string()),
    })
}

/// Ends a rehearsal if another task lacks space, and waits until the disks have freed its copy.
async fn make_room(shared: &Shared, task: TaskId, need: &SpaceNeed) {
    let Some(postpone) = give_way(&shared.map(), task, need, crate::unix_seconds()) else { return };
    // If this does not help, the claim says what is lacking.
    let _ = shared.propose_until_done(Command::Backup(BackupCommand::Rehearsal(postpone))).await;
    let _ = timeout(FREEING_TIME, shared.control.map().wait_for(|map| map.check_space(need).is_ok())).await;
}

/// Returns an error once other writes have taken the space that the task has claimed.
pub async fn exhausted(shared: &Shared, task: TaskId) -> ApiError {
    let mut maps = shared.control.map();
    loop {
        let checked = maps.borrow_and_update().check_claim(task);
        if let Err(shortage) = checked {
            let message =
                format!("stopped, because other writes have taken its space: the job still {shortage}");
            return ApiError { message, ..rejected(CommandError::NoSpace(shortage.into())) };
        }
        if maps.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
