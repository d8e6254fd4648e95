//! `holdfast task`, and progress display for tasks that other commands start.

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::output;
use clap::Subcommand;
use holdfast_api::tasks::{self, CANCEL_TASK, TASK, TASKS, TaskState, Wait};
use holdfast_api::{ApiError, Client, ErrorKind};

/// Interval between progress polls.
const POLL_INTERVAL_MS: u64 = 300;

/// List, wait for and cancel long-running operations
#[derive(Subcommand)]
pub enum Task {
    /// List running and recently finished tasks
    #[command(after_help = "Examples:
  holdfast task ls
  holdfast --json task ls | jq '.[] | select(.state == \"failed\")'")]
    Ls,
    /// Show one task, without waiting for it
    #[command(after_help = "Examples:
  holdfast task show 7")]
    Show {
        /// Task ID
        id: u64,
    },
    /// Wait for a task to finish
    #[command(after_help = "Examples:
  holdfast task wait 7")]
    Wait {
        /// Task ID
        id: u64,
    },
    /// Cancel a task; partial results are deleted, and a migrating virtual machine stays on its host
    #[command(after_help = "Examples:
  holdfast task cancel 7")]
    Cancel {
        /// Task ID
        id: u64,
    },
}

impl Task {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Task::Ls => {
                let all = context.all_pages(&TASKS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let names = context.host_names()?;
                output::table(COLUMNS, all.iter().map(|task| row(task, &names)).collect(), "No tasks.")
            }

            Task::Show { id } => {
                let task = context.query(&TASK, id, &Wait { wait_ms: 0 })?;
                let ended = ("ended", output::or_dash(task.ended_ms.map(output::time)));
                output::record(context.json(), &task, COLUMNS, row(&task, &context.host_names()?), &[ended])
            }

            Task::Wait { id } => {
                let client = context.client()?;

                // An import and a cluster test have reports of their own.
                if context.block_on(async { Ok(poll(&client, id).await?) })?.is_import {
                    return context.block_on(crate::vm::import::wait(context, &client, id));
                }

                let task = context.block_on(follow(&client, id, context.json()))?;
                if let Some(report) = crate::cluster::report_of(&task) {
                    crate::cluster::show(context, report, None)
                } else if context.json() {
                    output::json(&task)
                } else {
                    output::line(&format!("Task {id} is done."))
                }
            }

            Task::Cancel { id } => {
                let task = context.ask(&CANCEL_TASK, id)?;
                let said = match task.state {
                    TaskState::Done => format!("Task {id} has already finished."),
                    _ => format!("Task {id} is cancelled."),
                };
                if context.json() { output::json(&task) } else { output::line(&said) }
            }
        }
    }
}

/// Returns a task when it ends, or after a short wait.
pub async fn poll(client: &Client, id: u64) -> Result<tasks::Task, ApiError> {
    let task = client.query(&TASK, id, &Wait { wait_ms: POLL_INTERVAL_MS }).await;
    task.map_err(|error| match error.kind {
        ErrorKind::Unknown | ErrorKind::Unreachable => {
            error.hint(format!("task {id} may continue; run `holdfast task wait {id}` on any host"))
        }
        _ => error,
    })
}

/// Shows a task's progress until it finishes. Returns an error if the task fails.
pub async fn follow(client: &Client, id: u64, quiet: bool) -> Result<tasks::Task, Failure> {
    let bar = output::progress(0, quiet);
    let task = loop {
        let task = poll(client, id).await?;
        if task.state != TaskState::Running {
            break task;
        }
        if let Some(progress) = task.progress {
            bar.set_message(task.description);
            bar.set_prefix(outlook(progress));
            bar.set_length(progress.total_bytes);
            bar.set_position(progress.done_bytes);
        }
    };
    bar.finish_and_clear();
    match task.error {
        Some(error) => {
            let what = format!("{}: {error}", task.description);
            Err(ApiError::new(ErrorKind::Refused, what).hint("no cleanup is needed").into())
        }
        None => Ok(task),
    }
}

/// Returns the remaining time as the end of a line, or nothing if it is unknown.
pub fn outlook(progress: tasks::Progress) -> String {
    let left = progress.remaining_seconds.map(crate::summary::time_left);
    left.map(|left| format!(", {left}")).unwrap_or_default()
}

const COLUMNS: [&str; 6] = ["TASK", "STARTED", "HOST", "ACTOR", "DESCRIPTION", "STATE"];

fn row(task: &tasks::Task, names: &HostNames) -> [String; 6] {
    let progress =
        task.progress.map(|p| format!("{} %{}", p.done_bytes * 100 / p.total_bytes.max(1), outlook(p)));
    let state = match (task.state, &task.error) {
        (TaskState::Running, _) => progress.unwrap_or_else(|| "running".into()),
        _ if task.cancelled => "cancelled".into(),
        (TaskState::Failed, Some(error)) => format!("failed: {error}"),
        (state, _) => output::api_name(&state),
    };
    [
        task.id.to_string(),
        output::time(task.started_ms),
        names.of(task.host),
        output::or_dash(task.actor.as_ref()),
        task.description.clone(),
        state,
    ]
}
