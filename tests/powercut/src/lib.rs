//! A test file system that simulates power cuts. Killing a daemon with SIGKILL proves little about
//! durability, because the page cache survives. This file system keeps unflushed writes in memory. Like a
//! disk cache, it drops, keeps or tears them at a power cut, as determined by a seed.
//!
//! Guarantees:
//! - Data covered by a completed flush, synchronous write or RWF_DSYNC write is in the backing directory.
//! - Every other write is kept, dropped or torn at sector boundaries. Equal seeds and writes give equal
//!   results.
//! - After the cut, every call on the mount and on previously opened files fails with EIO.
//!
//! Metadata handling is simple, with one flat directory. Creating, removing, renaming, truncating and
//! allocating are durable immediately, so ordering bugs among these operations are not detected. The backing
//! directory is never synced, because the test host does not lose power.
//!
//! Source: fuse(4). The kernel passes RWF_DSYNC to a FUSE server as O_DSYNC in the flags of the write.

mod control;
mod drive;
mod fs;
mod power;

pub use control::serve;
pub use drive::CutReport;
pub use power::{HangGuard, PowerCut, PowerError, Status};
