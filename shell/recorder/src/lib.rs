//! The flight recorder. Once per second it records the state of the host in a ring file, as evidence of the
//! seconds before a failure.
//!
//! Guarantees:
//! - A power cut or reset loses at most the last two seconds.
//! - A damaged block loses only its own records.
//! - The file never grows.
//! - A full, failed or hung disk never blocks the daemon. Unwritten records are buffered in memory for a
//!   limited time.
//! - A copy of the file can be read on any machine ([`records`]).
//!
//! The recorder does not interpret its records (core/why does) and does not duplicate the event log.
//!
//! See docs/formats.md for the format and docs/design/alarms.md#flight-recorder for the rationale.
#![forbid(unsafe_code)]

mod archive;
mod block;
mod history;
mod kernel;
mod meter;
mod proc;
mod pstore;
mod record;
mod recorder;
mod ring;
mod sampler;
mod stats;

pub use archive::archived_stats;
pub use block::records;
pub use history::history;
pub use meter::HostReading;
pub use record::{
    DiskUse, HourPart, Io, KernelMessage, Link, Peer, Record, RecordData, Vitals, VmLoad, VmUse, VolumeUse,
};
pub use recorder::{Recorder, SampleSource};
pub use stats::{HOUR_MS, MINUTE_MS, StatsRequest, Sums, stats};
