//! The background thread that writes the event log files, so that callers never wait for the disk.

use super::EventLogError;
use super::files::Files;
use holdfast_api::events::Event;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

/// Maximum number of events queued for writing. Further events are kept only in memory.
pub(super) const MAX_QUEUED: usize = 4096;
/// Maximum time that flushing or closing the log waits for queued events to be written.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

enum WriterCommand {
    Write(Event),
    /// A request to make all earlier events durable. The writer thread replies on the enclosed channel, or
    /// closes it without a reply if the flush fails.
    Flush(SyncSender<()>),
}

/// Handle for sending events to the writer thread.
pub(super) struct Writer {
    /// Command queue of the writer thread. `drop` sets it to `None`, which tells the thread to exit.
    orders: Option<SyncSender<WriterCommand>>,
    ended: Receiver<()>,
    /// Sequence number of the last event written to a file.
    written: Arc<AtomicU64>,
    /// True if the last event did not fit in the queue. Ensures that an overflow is logged once, not for
    /// every event.
    is_behind: bool,
}

impl Writer {
    pub(super) fn start(files: Files) -> Result<Self, EventLogError> {
        let (orders, queue) = sync_channel(MAX_QUEUED);
        // The writer thread drops `alive` when it exits, so `Writer::drop` can wait on `ended` with a
        // timeout.
        let (alive, ended) = sync_channel(0);
        let folder = files.folder().to_owned();
        let thread = std::thread::Builder::new().name("events".into());
        let written = Arc::new(AtomicU64::new(files.next_seq() - 1));
        let in_files = written.clone();
        let spawned = thread.spawn(move || {
            run(files, &queue, &in_files);
            drop(alive);
        });
        spawned.map_err(|source| EventLogError { path: folder, source })?;
        Ok(Self { orders: Some(orders), ended, written, is_behind: false })
    }

    pub(super) fn write(&mut self, event: Event) {
        let taken =
            self.orders.as_ref().is_some_and(|orders| orders.try_send(WriterCommand::Write(event)).is_ok());
        if !taken && !self.is_behind {
            tracing::error!(
                "events arrive faster than the disk can store them: the newest are in memory only"
            );
        }
        self.is_behind = !taken;
    }

    pub(super) fn written_to(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// Requests a flush. On failure, the returned channel closes without a message.
    pub(super) fn flush(&self) -> Receiver<()> {
        let (done, flushed) = sync_channel(1);
        if let Some(orders) = &self.orders {
            // If the queue is full, let the flush fail immediately. A full queue is too long to drain within
            // `FLUSH_TIMEOUT` anyway.
            let _ = orders.try_send(WriterCommand::Flush(done));
        }
        flushed
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.orders = None;
        let _ = self.ended.recv_timeout(FLUSH_TIMEOUT);
    }
}

fn run(mut files: Files, queue: &Receiver<WriterCommand>, written: &AtomicU64) {
    let mut fails = false;
    while let Ok(order) = queue.recv() {
        let result = match order {
            WriterCommand::Write(event) => {
                files.append(&event).map(|()| written.store(event.seq, Ordering::Release))
            }
            WriterCommand::Flush(done) => files.flush().map(|()| {
                // Ignore a send error, because the caller of `flush` may have timed out and dropped the
                // receiver.
                let _ = done.send(());
            }),
        };
        if let Err(error) = &result
            && !fails
        {
            tracing::error!(%error, "cannot write the event log: events are in memory only");
        }
        fails = result.is_err();
    }
}
