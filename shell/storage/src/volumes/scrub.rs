//! Background scrub. Once per period, it reads and compares all copies of every segment that this host owns.
//!
//! Scrubbing finds corruption in rarely read blocks while good copies still exist. It runs the same
//! comparison as `volume check`, but throttled and one segment at a time. Bad blocks are logged as events,
//! and repaired if a good copy exists.
//!
//! The host persists the time up to which all due scrubs are complete. After downtime, it catches up on at
//! most one period.

use crate::volumes::check::check_local;
use holdfast_cluster::{UnixSeconds, due_for_scrub};
use holdfast_events::CopyEvent;
use holdfast_host::config::ScrubState;
use holdfast_host::{Shared, unix_seconds};
use holdfast_types::Duration as Pace;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Delay between non-empty extents, which limits the scrub to 20 MiB/s per disk.
const PACE: Pace = Pace::from_millis(50);
/// Shorter delay between non-empty extents, used to catch up when a segment is overdue by more than a tenth
/// of the scrub period.
const PACE_BEHIND: Pace = Pace::from_millis(10);
/// Maximum interval between checks for segments that are due.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Scrub totals of this host since the daemon started.
#[derive(Debug, Default)]
pub struct ScrubCounters {
    segments: AtomicU64,
    /// Bytes compared, counting one copy of each segment.
    bytes: AtomicU64,
    /// Number of bad blocks found, counted per copy.
    findings: AtomicU64,
}

impl ScrubCounters {
    pub fn segments(&self) -> u64 {
        self.segments.load(Ordering::Relaxed)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn findings(&self) -> u64 {
        self.findings.load(Ordering::Relaxed)
    }
}

/// Scrubs segments as they become due. Runs until the host stops.
///
/// A scrub compares the copies of a segment that this host owns. Each segment is due once in every period, and a period of
/// zero turns scrubbing off.
pub async fn run(shared: Arc<Shared>, scrubbed: Arc<ScrubCounters>) -> anyhow::Result<()> {
    let every = shared.options.scrub_every.as_secs();
    if every == 0 {
        std::future::pending::<()>().await;
    }

    let look_every = (shared.options.scrub_every / 10).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);

    // Only segments that become due after this time are scrubbed. It is saved, so that a restart can catch up.
    let mut through = match shared.with_dir(|dir| dir.load_scrub()).await {
        Ok(kept) => kept.map_or_else(unix_seconds, |kept| UnixSeconds(kept.through_unix_seconds)),
        Err(error) => {
            tracing::warn!(%error, "cannot load the scrub progress; tracking restarts now");
            unix_seconds()
        }
    };

    loop {
        tokio::time::sleep(look_every).await;
        let now = unix_seconds();
        let earliest = UnixSeconds(now.0.saturating_sub(every));
        if through < earliest {
            shared.events.record(CopyEvent::ScrubBehind { seconds: earliest.0 - through.0 });
        }

        // Catch up on at most one scrub period. The upper bound `now` matters if the clock was set back.
        through = through.clamp(earliest, now);

        let due = due_for_scrub(&shared.map(), shared.host, through, now, every);
        let any = !due.is_empty();
        for (at, segment) in due {
            // Scrub faster if the segment is long overdue. If `check_local` returns `None`, another host has
            // become the owner and will scrub the segment when it is next due.
            let behind = unix_seconds().0.saturating_sub(at.0) > every / 10;
            let pace = if behind { PACE_BEHIND } else { PACE };
            if let Some(checked) = check_local(&shared, segment, pace).await {
                let volume = shared.map().volumes.get(&segment.segment.volume).map(|v| v.name.clone());
                shared.events.scrubbed(&volume.unwrap_or_default(), &checked.findings, checked.unlisted);
                scrubbed.segments.fetch_add(1, Ordering::Relaxed);
                scrubbed.bytes.fetch_add(checked.bytes, Ordering::Relaxed);
                let findings = checked.findings.len() as u64 + checked.unlisted;
                scrubbed.findings.fetch_add(findings, Ordering::Relaxed);
            }
            save_progress(&shared, at).await;
        }

        through = now;
        if any {
            save_progress(&shared, now).await;
        }
    }
}

/// Persists the scrub progress. A failure is only logged, because at worst some segments are scrubbed again
/// after a restart.
async fn save_progress(shared: &Shared, through: UnixSeconds) {
    let state = ScrubState { through_unix_seconds: through.0 };
    if let Err(error) = shared.with_dir(move |dir| dir.save_scrub(state)).await {
        tracing::warn!(%error, "cannot save the scrub progress");
    }
}
