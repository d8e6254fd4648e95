//! Lists the tasks that this daemon is executing, with their progress and their remaining time.

use holdfast_api::tasks::Progress;
use holdfast_cluster::TaskId;
use holdfast_data::boot_time;
use holdfast_health::TaskForecast;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The progress of each running task, which is `None` until the task reports any.
#[derive(Default)]
pub struct RunningTasks(Mutex<BTreeMap<TaskId, Option<Reported>>>);

#[derive(Default)]
struct Reported {
    progress: Progress,
    forecast: TaskForecast,
}

impl Reported {
    fn with_estimate(&self) -> Progress {
        let left = self.progress.total_bytes.saturating_sub(self.progress.done_bytes);
        let remaining = self.forecast.remaining(boot_time(), left);
        Progress { remaining_seconds: remaining.map(|time| time.as_millis().div_ceil(1000)), ..self.progress }
    }
}

impl RunningTasks {
    /// Marks a task as running. Returns false if it is already running.
    pub fn begin(&self, task: TaskId) -> bool {
        let mut running = self.0.lock();
        let is_new = !running.contains_key(&task);
        running.entry(task).or_default();
        is_new
    }

    pub fn set_progress(&self, task: TaskId, progress: Progress) {
        let mut running = self.0.lock();
        let reported = running.entry(task).or_default().get_or_insert_default();
        reported.progress = progress;
        reported.forecast.observe(boot_time(), progress.done_bytes);
    }

    pub fn progress_of(&self, task: TaskId) -> Option<Progress> {
        self.0.lock().get(&task)?.as_ref().map(Reported::with_estimate)
    }

    pub fn end(&self, task: TaskId) {
        self.0.lock().remove(&task);
    }

    /// Returns the progress of the tasks that have reported any.
    pub fn progress(&self) -> Vec<(u64, Progress)> {
        let running = self.0.lock();
        running.iter().filter_map(|(task, it)| Some((task.0, it.as_ref()?.with_estimate()))).collect()
    }
}
