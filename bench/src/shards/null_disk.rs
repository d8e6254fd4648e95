//! A disk that keeps only the store's metadata. All data consists of one byte value, so reads pass their checksums.

use bytes::Bytes;
use holdfast_store::StoreConfig;
use holdfast_types::{BLOCK_BYTES, DiskDone, DiskOrder, DiskOrderKind};
use std::collections::HashMap;
use std::ops::Range;

/// The value of each written byte. It is not zero, because an owner stores no zeros.
pub const DATA_BYTE: u8 = 0x5a;
pub const DISK_BYTES: u64 = 16 << 30;

/// A disk whose operations complete at once.
pub struct NullDisk {
    /// The ranges whose content is not kept: the journal and the extents. A running store reads only client data there.
    discarded: [Range<u64>; 2],
    blocks: HashMap<u64, Vec<u8>>,
}

impl NullDisk {
    pub fn new() -> Self {
        let layout = holdfast_store::layout(DISK_BYTES, &StoreConfig::default()).expect("the size is valid");
        Self { discarded: [layout.journal, layout.extents], blocks: HashMap::new() }
    }

    pub fn execute(&mut self, order: DiskOrder) -> DiskDone {
        let is_kept = |offset| !self.discarded.iter().any(|range| range.contains(&offset));
        let mut read = Vec::new();
        match order.kind {
            DiskOrderKind::Write { offset, data, .. } if is_kept(offset) => {
                let blocks = data.iter().flat_map(|buffer| buffer.chunks(BLOCK_BYTES)).map(<[u8]>::to_vec);
                self.blocks.extend((offset..).step_by(BLOCK_BYTES).zip(blocks));
            }
            DiskOrderKind::Read { offset, len } if is_kept(offset) => {
                for at in (offset..offset + len as u64).step_by(BLOCK_BYTES) {
                    read.extend_from_slice(self.blocks.get(&at).map_or(&[0; BLOCK_BYTES], Vec::as_slice));
                }
            }
            DiskOrderKind::Read { len, .. } => read = vec![DATA_BYTE; len],
            DiskOrderKind::Write { .. } | DiskOrderKind::Flush => {}
        }
        DiskDone { token: order.token, result: Ok(Bytes::from(read)) }
    }
}
