//! Tells an unreadable block from a disk that refuses all requests for a while, as during a reset of its controller.
//!
//! Both fail a read with the same error. The store gives up the content of an unreadable block, and may overwrite it.
//! A failed read therefore counts only if it fails again right after a superblock could be read. If neither
//! superblock can be read, the whole disk has failed, and its content is left untouched (docs/design/copies.md#failed-disks).

use super::is_medium_error;
use crate::format::superblock::SUPERBLOCK_OFFSETS;
use alloc::collections::BTreeMap;
use holdfast_types::{BLOCK_BYTES, DiskDone, DiskFault, DiskOrderKind, DiskToken};

/// The request that is in flight under the token of a failed read.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// A read of the superblock with this index.
    Probe(usize),
    Repeat,
}

/// The reads whose failure is not confirmed yet.
#[derive(Debug, Default)]
pub(crate) struct FailedReads(BTreeMap<DiskToken, Stage>);

impl FailedReads {
    /// Handles the completion of a read of `len` bytes at `offset`. Returns the request to submit next under the same
    /// token, or `None` if the completion is the read's result. Fails if the whole disk is unreadable.
    pub(crate) fn follow_up(
        &mut self,
        done: &DiskDone,
        offset: u64,
        len: usize,
    ) -> Result<Option<DiskOrderKind>, DiskFault> {
        let next = match (self.0.remove(&done.token), &done.result) {
            (None, Err(fault)) if is_medium_error(*fault) => Stage::Probe(0),
            (None | Some(Stage::Repeat), _) => return Ok(None),
            (Some(Stage::Probe(_)), Ok(_)) => Stage::Repeat,
            (Some(Stage::Probe(index)), Err(_)) if index + 1 < SUPERBLOCK_OFFSETS.len() => {
                Stage::Probe(index + 1)
            }
            (Some(Stage::Probe(_)), Err(fault)) => return Err(*fault),
        };

        self.0.insert(done.token, next);
        Ok(Some(match next {
            Stage::Probe(index) => {
                DiskOrderKind::Read { offset: SUPERBLOCK_OFFSETS[index], len: BLOCK_BYTES }
            }
            Stage::Repeat => DiskOrderKind::Read { offset, len },
        }))
    }
}
