//! Copies a VMware disk to its volume, and records in the map how far an import has come (docs/design/vms.md#runs).
//!
//! A checkpoint names a layer before the first byte of that layer is written, and a position only after all data below it
//! is durable. A later run can therefore trust it, whenever this one ends.

use super::{Target, allocation};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, TaskId, VmCommand};
use holdfast_host::Shared;
use holdfast_image_files::vmdk::{Disk, Step, StepProgress, Writer};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

/// An interruption costs at most this much of the copy's time.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// Time for the writes in flight to end, and for their disks to report the free space.
const SPACE_REPORT_DELAY: Duration = Duration::from_secs(5);
const SPACE_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The copy of one disk.
pub(super) struct LayeredCopy<'a> {
    pub(super) shared: &'a Shared,
    pub(super) task: TaskId,
    pub(super) disk: &'a Arc<Disk>,
    pub(super) volume: &'a Target,
}

impl LayeredCopy<'_> {
    /// Copies all that the volume lacks.
    pub(super) async fn run(&self) -> Result<(), ApiError> {
        let writer =
            Writer::new(self.shared.dir.vms(), self.volume.medium.name.clone(), self.volume.is_claimed);
        let space = async {
            let Some(allowance) = &writer.allowance else { return std::future::pending().await };
            self.keep_allowing(allowance).await
        };
        tokio::select! {
            copied = self.copy_layers(&writer) => copied,
            stopped = space => stopped,
        }
    }

    /// Lets a copy without a claim write as much as its disks can spare, and fails when they can spare nothing. The map
    /// learns of writes late, so the allowance is renewed only after a pause.
    async fn keep_allowing(&self, allowance: &Semaphore) -> Result<(), ApiError> {
        let room = || allocation::room_for(&self.shared.map(), self.volume.id).map(|chunks| chunks as usize);
        loop {
            sleep(SPACE_REPORT_DELAY).await;
            allowance.add_permits(room()?);
            while allowance.available_permits() > 0 {
                sleep(SPACE_INTERVAL).await;
                // Other writers may have taken a part of the room.
                allowance.forget_permits(allowance.available_permits().saturating_sub(room()?));
            }
        }
    }

    async fn copy_layers(&self, writer: &Arc<Writer>) -> Result<(), ApiError> {
        let steps = self.disk.steps(&self.volume.copied).await?;
        let total_bytes = steps.iter().map(|step| step.read_bytes).sum::<u64>().max(1) as f64;
        self.disk.check_unchanged().await?;

        let mut done_bytes = 0.0;
        for step in steps {
            self.record(step, step.start).await?;
            let (sender, progress) = watch::channel(StepProgress { position: step.start, share: 0.0 });
            let per_cent = |share| (done_bytes + step.read_bytes as f64 * share) / total_bytes * 100.0;
            let copied = tokio::select! {
                copied = self.disk.clone().copy(step, writer.clone(), sender) => copied,
                Err(error) = self.keep_recording(step, &progress) => Err(error),
                never = self.keep_reporting(&progress, per_cent) => match never {},
            };

            let position = if copied.is_ok() { self.disk.size } else { progress.borrow().position };
            let recorded = self.record(step, position).await;
            copied.and(recorded)?;
            self.disk.check_unchanged().await?;
            done_bytes += step.read_bytes as f64;
        }
        Ok(())
    }

    async fn keep_recording(
        &self,
        step: Step,
        progress: &watch::Receiver<StepProgress>,
    ) -> Result<(), ApiError> {
        let mut recorded = step.start;
        loop {
            sleep(CHECKPOINT_INTERVAL).await;
            let position = progress.borrow().position;
            if position > recorded {
                self.record(step, position).await?;
                recorded = position;
            }
        }
    }

    async fn keep_reporting(
        &self,
        progress: &watch::Receiver<StepProgress>,
        per_cent: impl Fn(f64) -> f64,
    ) -> Infallible {
        loop {
            let share = progress.borrow().share;
            self.volume.report(self.shared, self.task, per_cent(share));
            sleep(PROGRESS_INTERVAL).await;
        }
    }

    async fn record(&self, step: Step, position: u64) -> Result<(), ApiError> {
        if !self.volume.is_resumable {
            return Ok(());
        }
        let checkpoint = self.disk.checkpoint(step, position);
        let command = VmCommand::Copied { task: self.task, volume: self.volume.id, checkpoint };
        let recorded = self.shared.propose_until_done(Command::Vm(command)).await;
        recorded.map(drop).map_err(|error| {
            ApiError::new(ErrorKind::Refused, format!("cannot record the progress of the copy: {error}"))
        })
    }
}
