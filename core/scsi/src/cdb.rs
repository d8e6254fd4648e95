//! Access to the fields of a command descriptor block (CDB). All supported CDBs fit into 16 bytes, so reading
//! a field cannot fail. Fields are big-endian (SPC-4 4.2).

use crate::Sense;

/// A command descriptor block, padded with zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cdb(pub [u8; 16]);

impl Cdb {
    pub fn opcode(&self) -> u8 {
        self.0[0]
    }
    /// Returns the service action, for commands that have it in byte 1.
    pub fn service_action(&self) -> u8 {
        self.0[1] & 0x1f
    }
    /// Returns true if any bit of `mask` is set in the byte at index `byte`.
    pub fn bits(&self, byte: usize, mask: u8) -> bool {
        self.0[byte] & mask != 0
    }
    pub fn byte(&self, at: usize) -> u8 {
        self.0[at]
    }
    /// Reads a big-endian `u16` at byte offset `at`.
    pub fn u16(&self, at: usize) -> u16 {
        u16::from_be_bytes([self.0[at], self.0[at + 1]])
    }
    /// Reads a big-endian `u32` at byte offset `at`.
    pub fn u32(&self, at: usize) -> u32 {
        (u32::from(self.u16(at)) << 16) | u32::from(self.u16(at + 2))
    }
    /// Reads a big-endian `u64` at byte offset `at`.
    pub fn u64(&self, at: usize) -> u64 {
        (u64::from(self.u32(at)) << 32) | u64::from(self.u32(at + 4))
    }
    /// Fails with INVALID FIELD IN CDB if any bit of `mask` is set in the byte at index `byte`.
    pub fn reject_if_set(&self, byte: u16, mask: u8) -> Result<(), Sense> {
        let set = self.0[usize::from(byte)] & mask;
        if set == 0 {
            return Ok(());
        }
        let highest = 7 - set.leading_zeros() as u8;
        Err(Sense::cdb_field(byte, Some(highest)))
    }
}
