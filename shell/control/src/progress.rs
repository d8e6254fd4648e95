//! Lists the tasks that this daemon is executing, with their progress.

use holdfast_api::tasks::Progress;
use holdfast_cluster::TaskId;
use std::collections::BTreeMap;
use std::sync::Mutex;

#[derive(Default)]
pub struct RunningTasks(Mutex<BTreeMap<TaskId, Option<Progress>>>);

impl RunningTasks {
    /// Marks a task as running. Returns false if it is already running.
    pub(crate) fn begin(&self, task: TaskId) -> bool {
        let mut running = self.0.lock().unwrap_or_else(|e| e.into_inner());
        let is_new = !running.contains_key(&task);
        running.entry(task).or_default();
        is_new
    }

    pub(crate) fn set_progress(&self, task: TaskId, progress: Progress) {
        self.0.lock().unwrap_or_else(|e| e.into_inner()).insert(task, Some(progress));
    }

    pub(crate) fn end(&self, task: TaskId) {
        self.0.lock().unwrap_or_else(|e| e.into_inner()).remove(&task);
    }

    /// Returns the progress of the tasks that have reported any.
    pub(crate) fn progress(&self) -> Vec<(u64, Progress)> {
        self.0
            .lock()
            .unwrap_or_else(|e| e.into_inner())
            .iter()
            .filter_map(|(task, progress)| Some((task.0, (*progress)?)))
            .collect()
    }
}
