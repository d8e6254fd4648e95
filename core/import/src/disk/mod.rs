//! Understands the files of foreign disks: VMDK completely, and other formats far enough to find a missing end.
//!
//! Source: VMware's "Virtual Disk Format 5.0".

mod descriptor;
mod directory;
mod error;
mod length;
pub mod names;
mod se_sparse;
mod sparse;

pub use descriptor::{Descriptor, Extent, ExtentKind, Parent};
pub use directory::Directory;
pub use error::DiskError;
pub use length::{REFUSED_VHDX, check_length, check_raw_length};
pub use sparse::{Piece, SparseHeader, Stored, compressed_data, compressed_length};

/// The unit of all positions in a VMDK.
pub const SECTOR: u64 = 512;

/// Fails if a file of `length` bytes is shorter than `needed`.
pub fn need(needed: u64, length: u64) -> Result<(), DiskError> {
    if length < needed { Err(DiskError::Truncated { length, needed }) } else { Ok(()) }
}

/// Reads a little-endian number. Bytes after the end count as zeros.
fn little(bytes: &[u8], at: usize, width: usize) -> u64 {
    (at..at + width).rev().fold(0, |number, at| number << 8 | u64::from(*bytes.get(at).unwrap_or(&0)))
}

/// Reads a big-endian number. Bytes after the end count as zeros.
fn big(bytes: &[u8], at: usize, width: usize) -> u64 {
    little(bytes, at, width).swap_bytes() >> (64 - 8 * width)
}
