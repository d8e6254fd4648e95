//! Gets the space for a task that writes much data, and watches it (docs/decisions/0066).
//!
//! A task calls [`claim`] before its first write, and stops if [`exhausted`] returns.

use crate::Shared;
use crate::rejection::rejected;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, CommandError, SpaceNeed, TaskCommand, TaskId};

/// Sets space aside until the task ends. A refusal has the bytes needed and the bytes free.
pub(super) async fn claim(shared: &Shared, task: TaskId, need: SpaceNeed) -> Result<(), ApiError> {
    let claimed = shared.propose_until_done(Command::Task(TaskCommand::ClaimSpace { task, need })).await;
    claimed.map(drop).map_err(|error| match error.downcast() {
        Ok(refusal) => crate::rejection::api_error(refusal),
        Err(other) => ApiError::new(ErrorKind::Internal, other.to_string()),
    })
}

/// Returns an error once other writes have taken the space that the task has claimed.
pub(super) async fn exhausted(shared: &Shared, task: TaskId) -> ApiError {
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
