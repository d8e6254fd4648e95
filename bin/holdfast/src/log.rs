//! Daemon logging: text or JSON lines on standard error, filtered by `HOLDFAST_LOG`.
//!
//! A separate thread writes the lines. A journal on a hung disk would otherwise block every thread that logs,
//! including the one that sends heartbeats.

use crate::failure::Failure;
use clap::ValueEnum;
use std::io::{self, IsTerminal};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::EnvFilter;

/// Environment variable with the log filter.
const FILTER_VARIABLE: &str = "HOLDFAST_LOG";
/// Default log filter. It keeps only errors from the consensus library `openraft`, because its other messages
/// do not matter to operators. `openraft::replication` is off, because it logs every attempt to reach a peer
/// already known to be down.
const DEFAULT_FILTER: &str = "info,openraft=error,openraft::replication=off";

/// Maximum number of lines that wait to be written. Further lines are dropped.
const MAX_QUEUED_LINES: usize = 16_384;

/// The output format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text
    Text,
    /// Machine-readable, with one JSON object per line
    Json,
}

/// Starts logging. Dropping the result writes the queued lines.
pub fn start(format: LogFormat) -> Result<WorkerGuard, Failure> {
    let text = std::env::var(FILTER_VARIABLE).ok().filter(|t| !t.is_empty());
    let filter = EnvFilter::try_new(text.as_deref().unwrap_or(DEFAULT_FILTER)).map_err(Failure::LogFilter)?;
    let queue = NonBlockingBuilder::default().buffered_lines_limit(MAX_QUEUED_LINES).thread_name("log");
    let (writer, guard) = queue.finish(io::stderr());
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer);
    match format {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).init(),
        LogFormat::Json => lines.json().init(),
    }
    Ok(guard)
}
