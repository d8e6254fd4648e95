//! The types that the daemon and the backup worker exchange: targets, backups and errors.
//!
//! `shell/backup` reads and writes repositories. The daemon does not link it (docs/design/build.md#services).
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod error;
pub mod ranges;
mod records;
pub mod site;
mod target;

pub use error::{Error, ErrorKind, Result};
pub use records::{Backup, Disk, Findings, Manifest, Reading, Statistics};
pub use target::{DEFAULT_CHUNK_BYTES, Location, Options, Target, UnlockedKey, check_location};

/// Size of the files into which a disk is cut. A change anywhere in a part makes a backup read all of it.
pub const PART_BYTES: u64 = 4 << 20;
