//! Daemon logging: text or JSON lines on standard error, filtered by `HOLDFAST_LOG`.
//!
//! A separate thread writes the lines. A journal on a hung disk would otherwise block every thread that logs,
//! including the one that sends heartbeats.

use holdfast_cli::failure::Failure;
use holdfast_cli::local::LogFormat;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt::Debug;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

/// Environment variable with the log filter.
const FILTER_VARIABLE: &str = "HOLDFAST_LOG";
/// Default log filter. It keeps only errors from the consensus library `openraft`, because its other messages
/// do not matter to operators. `openraft::replication` is off, because it logs every attempt to reach a peer
/// already known to be down.
const DEFAULT_FILTER: &str = "info,openraft=error,openraft::replication=off";

/// Maximum number of lines that wait to be written. Further lines are dropped.
const MAX_QUEUED_LINES: usize = 16_384;
/// Number of times that the same warning or error is written within `REPEAT_WINDOW`.
const MAX_REPEATS: u32 = 3;
const REPEAT_WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of different lines whose repeats are counted.
const MAX_COUNTED_LINES: usize = 1024;

/// A filter that keeps a lasting fault from flooding the log. It holds each line's first time and its count since.
#[derive(Default)]
struct RepeatLimit(Mutex<HashMap<String, (Instant, u32)>>);

impl RepeatLimit {
    fn admits(&self, now: Instant, line: String) -> bool {
        let mut lines = self.0.lock();
        lines.retain(|_, (first, _)| now - *first < REPEAT_WINDOW);
        if lines.len() >= MAX_COUNTED_LINES && !lines.contains_key(&line) {
            return true;
        }
        let (_, count) = lines.entry(line).or_insert((now, 0));
        *count += 1;
        *count <= MAX_REPEATS
    }
}

impl<S: Subscriber> Layer<S> for RepeatLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if *event.metadata().level() > Level::WARN {
            return true;
        }
        let mut line = String::new();
        event.record(&mut |_: &Field, value: &dyn Debug| line += &format!("{value:?} "));
        self.admits(Instant::now(), line)
    }
}

fn invalid_filter(error: tracing_subscriber::filter::ParseError) -> Failure {
    let advice = "use a level (error, warn, info, debug, trace) or target=level,target=level";
    Failure::Local { message: format!("{FILTER_VARIABLE}: {error}; {advice}"), exit_code: 2 }
}

/// Starts logging. Dropping the result writes the queued lines.
pub fn start(format: LogFormat) -> Result<WorkerGuard, Failure> {
    let text = std::env::var(FILTER_VARIABLE).ok().filter(|t| !t.is_empty());
    let filter = EnvFilter::try_new(text.as_deref().unwrap_or(DEFAULT_FILTER)).map_err(invalid_filter)?;
    let queue = NonBlockingBuilder::default().buffered_lines_limit(MAX_QUEUED_LINES).thread_name("log");
    let (writer, guard) = queue.finish(io::stderr());
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer);
    match format {
        LogFormat::Text => {
            lines.with_ansi(io::stderr().is_terminal()).finish().with(RepeatLimit::default()).init()
        }
        LogFormat::Json => lines.json().finish().with(RepeatLimit::default()).init(),
    }
    Ok(guard)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_fault_is_logged_a_few_times_a_minute_and_hides_no_other() {
        let limit = RepeatLimit::default();
        let began = Instant::now();
        let times = (0..120).map(|second| began + Duration::from_secs(second));
        assert_eq!(times.filter(|now| limit.admits(*now, "no majority".into())).count(), 6);
        assert!(limit.admits(began + Duration::from_secs(119), "another".into()));
    }
}
