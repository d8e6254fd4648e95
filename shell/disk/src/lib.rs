//! Executes the store's I/O requests ([`DiskOrder`](holdfast_types::DiskOrder)) with io_uring or a thread
//! pool, always with O_DIRECT.
//!
//! Guarantees:
//! - Each request completes exactly once.
//! - A durable write or a flush has reached stable storage when it completes successfully.
//! - Only one process holds a disk.
//! - No request reaches beyond the size that the disk had when it was opened.
//! - Memory in flight is limited per disk. Further requests queue in submission order, and the caller must
//!   bound that queue.
//!
//! Requests may complete in any order. A failed request is reported once and is not retried, unless the
//! kernel reports that it did not attempt the call.
//!
//! Sources: io_uring(7), open(2) on O_DIRECT, pwritev2(2) on RWF_DSYNC.

mod backend;
mod buffer;
pub mod confine;
mod create;
mod devices;
mod disks;
mod encryption;
mod error;
mod event;
mod job;
mod open;
mod resident;
mod signatures;
mod threads;
mod uring;

pub use backend::Backend;
pub use create::{create_file, fill_holes, prewrite};
pub use devices::{block_devices, medium_ids, peek};
pub use disks::{DiskSlot, Disks};
pub use encryption::{Layers, ciphertext_device, contains_luks, encryption_below, luks_uuid};
pub use error::{DiskError, DiskErrorKind};
pub use open::{LengthWatch, OpenDisk};
pub use resident::lock_memory;
pub use signatures::{erase_signatures, signatures};
