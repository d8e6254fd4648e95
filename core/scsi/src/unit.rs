//! A target's logical unit, its limits, and the unit attentions pending for an initiator port.

use crate::{Reservations, Sense, SenseCode, SenseKey};
use alloc::collections::VecDeque;
use holdfast_types::{BLOCK_BYTES, Export, SECTOR_BYTES};

/// Bytes in a logical block.
pub const LOGICAL_BLOCK_BYTES: u32 = SECTOR_BYTES as u32;
/// Base-2 logarithm of the number of logical blocks per physical block.
pub const PHYSICAL_BLOCK_EXPONENT: u8 = (BLOCK_BYTES / SECTOR_BYTES).trailing_zeros() as u8;
/// Number of logical blocks per physical block.
pub const PHYSICAL_BLOCK_LENGTH: u16 = 1 << PHYSICAL_BLOCK_EXPONENT;
/// Maximum length of a READ or WRITE in logical blocks (4 MiB). This limits the session memory that one
/// command uses.
pub const MAX_TRANSFER_BLOCKS: u32 = 8192;
/// Optimal transfer length in logical blocks (1 MiB, one log record).
pub const OPTIMAL_TRANSFER_BLOCKS: u32 = 2048;
/// Maximum number of logical blocks in one UNMAP (512 MiB).
pub const MAX_UNMAP_BLOCKS: u32 = 1 << 20;
/// Maximum number of ranges in one UNMAP.
pub const MAX_UNMAP_DESCRIPTORS: u32 = 256;
/// Maximum length of a WRITE SAME in logical blocks (2 GiB).
pub const MAX_WRITE_SAME_BLOCKS: u32 = 1 << 22;
/// Maximum length of a COMPARE AND WRITE in logical blocks.
pub const MAX_COMPARE_AND_WRITE_BLOCKS: u8 = 1;
/// Number of logical blocks that VERIFY and WRITE SAME process per request (1 MiB).
pub const STEP_BLOCKS: u64 = 2048;

/// Logical unit 0 of a target, as one session sees it.
#[derive(Clone, Copy, Debug)]
pub struct LogicalUnit<'a> {
    /// The volume that backs the unit.
    pub export: Export,
    /// The target's name, such as "iqn.2026-11.io.holdfast:demo".
    pub target_name: &'a str,
    /// The target port's relative identifier, which is the iSCSI portal group's tag.
    pub port: u16,
    /// The name of the session's initiator port.
    pub nexus: &'a str,
    pub reservations: &'a Reservations,
}

impl LogicalUnit<'_> {
    /// Returns the capacity in logical blocks.
    pub fn blocks(&self) -> u64 {
        self.export.size / u64::from(LOGICAL_BLOCK_BYTES)
    }
}

/// The unit attentions that tell an initiator to check its reservations, by precedence. Only the highest stays
/// pending, because `fence_scsi` clears one attention before a command and fails on a second.
const RANKED: [SenseCode; 5] = [
    SenseCode::POWER_ON,
    SenseCode::DEVICE_RESET,
    SenseCode::REGISTRATIONS_PREEMPTED,
    SenseCode::RESERVATIONS_PREEMPTED,
    SenseCode::RESERVATIONS_RELEASED,
];

//= SAM-5 5.14
/// The unit attention conditions pending for an initiator port. Each is reported once.
#[derive(Debug, Default)]
pub struct Attentions {
    waiting: VecDeque<SenseCode>,
}

impl Attentions {
    /// Returns the state for a new session (I_T nexus), with a power-on attention pending.
    pub fn power_on() -> Self {
        Self { waiting: VecDeque::from([SenseCode::POWER_ON]) }
    }
    /// Queues a unit attention, unless it is already pending or outranked.
    pub fn raise(&mut self, code: SenseCode) {
        if !self.waiting.contains(&code) {
            self.waiting.push_back(code);
        }
        if let Some(highest) = RANKED.into_iter().find(|ranked| self.waiting.contains(ranked)) {
            self.waiting.retain(|waiting| !RANKED.contains(waiting));
            self.waiting.push_front(highest);
        }
    }
    /// Returns true if the next unit attention reports a power-on or a reset.
    pub(crate) fn has_reset(&self) -> bool {
        matches!(self.waiting.front(), Some(&(SenseCode::POWER_ON | SenseCode::DEVICE_RESET)))
    }
    /// Removes and returns the next unit attention.
    pub fn take(&mut self) -> Option<Sense> {
        self.waiting.pop_front().map(|code| Sense::new(SenseKey::UnitAttention, code))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_unit_attention_is_queued_once() {
        let mut attentions = Attentions::power_on();
        attentions.raise(SenseCode::CAPACITY_CHANGED);
        attentions.raise(SenseCode::CAPACITY_CHANGED);
        assert_eq!(attentions.take().map(|s| s.code), Some(SenseCode::POWER_ON));
        assert_eq!(attentions.take().map(|s| s.code), Some(SenseCode::CAPACITY_CHANGED));
        assert_eq!(attentions.take(), None);
    }
}
