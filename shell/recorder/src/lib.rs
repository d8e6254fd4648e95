//! The flight recorder: once a second it notes what its host is like, in a ring on a file of its own, so that there is
//! evidence of the seconds before a failure.
//!
//! Promises: a power cut or a reset takes at most the last two seconds; a damaged block takes only what is in it; the file
//! never grows. A disk that is full, fails or hangs holds up nobody: what it does not take waits for a while in memory. A copy of
//! the file can be read anywhere ([`records`]). It does not: judge what it notes (core/account does), or keep what the event log has.
//!
//! The format is in docs/formats.md, and why it is so in docs/decisions/0042.
#![forbid(unsafe_code)]

mod block;
mod history;
mod kernel;
mod proc;
mod pstore;
mod record;
mod recorder;
mod ring;
mod sampler;
mod stats;

pub use block::records;
pub use history::history;
pub use record::{
    DiskUse, Io, KernelMessage, Link, Peer, Record, RecordData, Vitals, VmLoad, VmUse, VolumeUse,
};
pub use recorder::{Recorder, SampleSource};
pub use stats::{MINUTE_MS, StatsRequest, Sums, stats};
