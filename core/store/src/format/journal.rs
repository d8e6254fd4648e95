//! The format of a journal batch, which is made durable with one write and one flush. Header blocks with the
//! entries come first. The data blocks of the write entries follow in the same order.
//!
//! A batch is intact if its header passes its checksum and each data block matches the checksum in its entry.
//! The header records the batch's own offset, so that a copy of a batch inside user data is not mistaken for
//! a batch.

use super::runs::ExtentRuns;
use super::{Put, Reader, VERSION, has_magic, has_valid_checksum, write_checksum};
use crate::journal::BatchPosition;
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, BlockRange, Boundary, DedupState, Epoch, GatewayId, LogPosition, Lsn,
    MAX_RECORD_BYTES, NodeId, ProcessIncarnation, Record, RecordBody, RequestTag, SegmentKey, SessionId,
    SnapshotNumber, WriteData,
};
use serde::{Deserialize, Serialize};

const MAGIC: &[u8; 8] = b"HFJOURNL";
/// Bytes before the entries.
pub const BATCH_HEADER_BYTES: usize = 80;
/// Bytes before an entry's own fields.
pub const ENTRY_HEADER_BYTES: usize = 24;
/// Maximum total size of the entries in one batch.
pub const MAX_ENTRIES_BYTES: usize = 256 << 10;
/// Maximum size of a batch, regardless of the ring size.
pub const MAX_BATCH_BYTES: u64 = 4 << 20;
const MAX_RECORD_BLOCKS: u32 = (MAX_RECORD_BYTES / BLOCK_BYTES) as u32;

/// A journal entry for one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A record of the segment's log. After decoding, the record's data is empty.
    Record {
        record: Record,
        /// The commit position known when the entry was written.
        commit: Lsn,
        /// Index of the record's first block within the batch's data.
        data_block: u32,
        /// Disk offset of the record's data, if the data is outside the batch.
        direct: Option<u64>,
    },
    /// The copy refuses epochs older than this one.
    Seal(Epoch),
    /// Records after this LSN are removed.
    Cut(Lsn),
    /// Records up to this LSN are committed.
    Mark(Lsn),
    /// The copy's state outside its log.
    State(SegmentState),
}

/// The persistent state of a copy, other than its log and its extents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentState {
    /// An ID that distinguishes this copy from earlier, dropped copies of the same segment.
    pub life: u64,
    /// True if the copy was dropped. All data with this `life` is then obsolete.
    pub dropped: bool,
    /// True if the log restarts after `trim`. Records journalled before this entry are then discarded.
    pub reset: bool,
    /// The epoch at which the copy is sealed. Older epochs are refused.
    pub sealed: Epoch,
    /// The position up to which records have been written to the extents and removed from the log.
    pub trim: LogPosition,
    /// The LSN up to which the pages contain all records. Replay skips them; they stay in the log for other copies.
    pub applied: Lsn,
    /// The LSN up to which records are committed.
    pub commit: Lsn,
    /// See [`holdfast_types::ReplicaState`].
    pub incomplete_since: Option<Lsn>,
    /// The LSN at which extents without a page are considered to have last changed.
    pub floor: Lsn,
    /// The deduplication state as of `trim`.
    pub repeats: DedupState,
    /// The boundaries of snapshots up to `commit`.
    pub boundaries: Vec<Boundary>,
    /// All snapshots up to this one are deleted.
    pub deleted_until: SnapshotNumber,
    /// The extents that have a durable page. A page is erased only after a later state has left it out.
    pub pages: ExtentRuns,
}

const KIND_START: u8 = 1;
const KIND_WRITE: u8 = 2;
const KIND_ZERO: u8 = 3;
const KIND_FENCE: u8 = 4;
const KIND_SEAL: u8 = 16;
const KIND_CUT: u8 = 17;
const KIND_MARK: u8 = 18;
const KIND_STATE: u8 = 19;
const FLAG_TAGGED: u8 = 1;
const FLAG_SESSION: u8 = 2;
const FLAG_DIRECT: u8 = 4;

/// Appends an encoded entry to `out`. The caller must store the data of a write separately.
pub fn encode_entry(out: &mut Vec<u8>, key: SegmentKey, entry: &Entry) {
    let start = out.len();
    let (kind, flags) = kind_and_flags(entry);
    out.u32(0);
    out.u8(kind);
    out.u8(flags);
    out.u16(0);
    out.key(key);
    match entry {
        Entry::Record { record, commit, data_block, direct } => {
            encode_record(out, record, *commit, *data_block, *direct);
        }
        Entry::Seal(epoch) => out.u64(epoch.0),
        Entry::Cut(lsn) | Entry::Mark(lsn) => out.u64(lsn.0),
        Entry::State(state) => put_postcard(out, state),
    }
    let len = (out.len() - start - ENTRY_HEADER_BYTES) as u32;
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

fn put_postcard(out: &mut Vec<u8>, value: &impl Serialize) {
    match postcard::to_allocvec(value) {
        Ok(bytes) => out.bytes(&bytes),
        // Serialising plain numbers and maps into a vector cannot fail.
        Err(_) => unreachable!("a segment's state has no part that cannot be encoded"),
    }
}

fn kind_and_flags(entry: &Entry) -> (u8, u8) {
    let Entry::Record { record, direct, .. } = entry else {
        let kind = match entry {
            Entry::Seal(_) => KIND_SEAL,
            Entry::Cut(_) => KIND_CUT,
            Entry::Mark(_) => KIND_MARK,
            Entry::State(_) | Entry::Record { .. } => KIND_STATE,
        };
        return (kind, 0);
    };
    let tagged = if record.request.is_some() { FLAG_TAGGED } else { 0 };
    match &record.body {
        RecordBody::Start => (KIND_START, tagged),
        RecordBody::Write(_) => (KIND_WRITE, tagged | if direct.is_some() { FLAG_DIRECT } else { 0 }),
        RecordBody::Zero(_) => (KIND_ZERO, tagged),
        RecordBody::Fence { session, .. } => {
            (KIND_FENCE, tagged | if session.is_some() { FLAG_SESSION } else { 0 })
        }
    }
}

fn encode_record(out: &mut Vec<u8>, record: &Record, commit: Lsn, data_block: u32, direct: Option<u64>) {
    out.u64(record.position.epoch.0);
    out.u64(record.position.lsn.0);
    out.u64(commit.0);
    if let Some(tag) = &record.request {
        put_gateway(out, tag.gateway);
        out.u64(tag.session.0);
        out.u64(tag.seq);
        out.u64(tag.low);
    }
    match &record.body {
        RecordBody::Start => {}
        RecordBody::Write(w) => {
            out.u32(w.range.start.0);
            out.u32(w.range.count);
            match direct {
                Some(at) => out.u64(at),
                None => out.u32(data_block),
            }
            w.checksums.iter().for_each(|c| out.u32(*c));
        }
        RecordBody::Zero(range) => {
            out.u32(range.start.0);
            out.u32(range.count);
        }
        RecordBody::Fence { gateway, session } => {
            put_gateway(out, *gateway);
            if let Some(session) = session {
                out.u64(session.0);
            }
        }
    }
}

fn put_gateway(out: &mut Vec<u8>, gateway: GatewayId) {
    out.u16(gateway.node.0);
    out.u64(gateway.incarnation.0);
}

fn gateway(r: &mut Reader<'_>) -> Option<GatewayId> {
    Some(GatewayId { node: NodeId(r.u16()?), incarnation: ProcessIncarnation(r.u64()?) })
}

fn decode_entry(r: &mut Reader<'_>) -> Option<(SegmentKey, Entry)> {
    let len = r.u32()? as usize;
    let (kind, flags) = (r.u8()?, r.u8()?);
    r.u16()?;
    let key = r.key()?;
    let body = r.take(len)?;
    let mut r = Reader::new(body);
    let entry = match kind {
        KIND_START | KIND_WRITE | KIND_ZERO | KIND_FENCE => decode_record(&mut r, kind, flags)?,
        KIND_SEAL => Entry::Seal(Epoch(r.u64()?)),
        KIND_CUT => Entry::Cut(Lsn(r.u64()?)),
        KIND_MARK => Entry::Mark(Lsn(r.u64()?)),
        KIND_STATE => return Some((key, Entry::State(postcard::from_bytes(body).ok()?))),
        _ => return None,
    };
    r.is_empty().then_some((key, entry))
}

fn decode_record(r: &mut Reader<'_>, kind: u8, flags: u8) -> Option<Entry> {
    let position = LogPosition::new(Epoch(r.u64()?), Lsn(r.u64()?));
    let commit = Lsn(r.u64()?);
    let request = if flags & FLAG_TAGGED != 0 {
        let gateway = gateway(r)?;
        Some(RequestTag { gateway, session: SessionId(r.u64()?), seq: r.u64()?, low: r.u64()? })
    } else {
        None
    };
    let (mut data_block, mut direct) = (0, None);
    let body = match kind {
        KIND_START => RecordBody::Start,
        KIND_WRITE => {
            let range = range(r)?;
            if flags & FLAG_DIRECT != 0 {
                direct = Some(r.u64()?);
            } else {
                data_block = r.u32()?;
            }
            if range.count > MAX_RECORD_BLOCKS {
                return None;
            }
            let checksums: Option<Vec<u32>> = (0..range.count).map(|_| r.u32()).collect();
            RecordBody::Write(WriteData { range, data: Bytes::new(), checksums: Arc::from(checksums?) })
        }
        KIND_ZERO => RecordBody::Zero(range(r)?),
        _ => {
            let gateway = gateway(r)?;
            let session = if flags & FLAG_SESSION != 0 { Some(SessionId(r.u64()?)) } else { None };
            RecordBody::Fence { gateway, session }
        }
    };
    Some(Entry::Record { record: Record { position, body, request }, commit, data_block, direct })
}

fn range(r: &mut Reader<'_>) -> Option<BlockRange> {
    Some(BlockRange::new(BlockIndex(r.u32()?), r.u32()?)).filter(|r| r.in_segment())
}

/// The header of a journal batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// Sequence number, incremented by one for each batch.
    pub sequence: u64,
    /// Byte offset of the batch on the disk.
    pub offset: u64,
    /// The oldest batch still needed when this batch was written.
    pub tail: BatchPosition,
    /// Number of blocks occupied by the header and the entries.
    pub header_blocks: u32,
    /// Number of data blocks after the header blocks.
    pub data_blocks: u32,
    /// Number of entries.
    pub entries: u32,
    /// Size of the fixed header plus the entries, in bytes.
    entries_end: u32,
    /// Extent pages up to this sequence number were durable when the batch was written.
    pub pages: u64,
}

impl BatchHeader {
    /// Returns the length of the whole batch.
    pub fn bytes(&self) -> u64 {
        (u64::from(self.header_blocks) + u64::from(self.data_blocks)) * BLOCK_BYTES as u64
    }

    /// Parses the header if `block` looks like the start of a batch with this format nonce. Checks that the
    /// lengths are within bounds, but does not verify the checksum.
    pub fn peek(block: &[u8], format_nonce: u64) -> Option<Self> {
        if !has_magic(block, MAGIC) {
            return None;
        }
        let mut r = Reader::new(&block[12..]);
        if r.u16()? != VERSION {
            return None;
        }
        r.u16()?;
        if r.u64()? != format_nonce {
            return None;
        }
        let header = Self {
            sequence: r.u64()?,
            offset: r.u64()?,
            tail: BatchPosition { sequence: r.u64()?, offset: r.u64()? },
            header_blocks: r.u32()?,
            data_blocks: r.u32()?,
            entries: r.u32()?,
            entries_end: r.u32()?,
            pages: r.u64()?,
        };
        let header_bytes = u64::from(header.header_blocks) * BLOCK_BYTES as u64;
        let sound = header.bytes() <= MAX_BATCH_BYTES
            && (BATCH_HEADER_BYTES as u64..=header_bytes).contains(&u64::from(header.entries_end));
        sound.then_some(header)
    }

    /// Returns true if the header blocks pass their checksum.
    pub fn header_is_valid(&self, batch: &[u8]) -> bool {
        batch.get(..self.header_blocks as usize * BLOCK_BYTES).is_some_and(has_valid_checksum)
    }
}

/// Builds the header blocks of a batch from its encoded entries.
pub fn encode_batch(
    format_nonce: u64,
    place: BatchPosition,
    tail: BatchPosition,
    pages: u64,
    entries: &[u8],
    count: u32,
    data_blocks: u32,
) -> Vec<u8> {
    let end = BATCH_HEADER_BYTES + entries.len();
    let blocks = end.div_ceil(BLOCK_BYTES);
    let mut b = Vec::with_capacity(blocks * BLOCK_BYTES);
    b.bytes(MAGIC);
    b.u32(0);
    b.u16(VERSION);
    b.u16(0);
    b.u64(format_nonce);
    for p in [place, tail] {
        b.u64(p.sequence);
        b.u64(p.offset);
    }
    b.u32(blocks as u32);
    b.u32(data_blocks);
    b.u32(count);
    b.u32(end as u32);
    b.u64(pages);
    debug_assert_eq!(b.len(), BATCH_HEADER_BYTES);
    b.bytes(entries);
    b.resize(blocks * BLOCK_BYTES, 0);
    write_checksum(&mut b);
    b
}

/// A decoded journal batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub entries: Vec<(SegmentKey, Entry)>,
    /// The records whose data fails its checksums. Empty if the batch is intact.
    pub damaged: Vec<(SegmentKey, LogPosition)>,
}

impl Batch {
    /// Returns the writes whose data is outside the batch, each with the disk offset of its data.
    pub fn direct_writes(&self) -> impl Iterator<Item = (u64, &WriteData)> {
        self.entries.iter().filter_map(|(_, entry)| match entry {
            Entry::Record { record: Record { body: RecordBody::Write(w), .. }, direct: Some(at), .. } => {
                Some((*at, w))
            }
            _ => None,
        })
    }
}

/// Returns true if `data` has the full length of the write and matches its checksums.
pub fn is_intact(w: &WriteData, data: &[u8]) -> bool {
    let mut blocks = data.chunks_exact(BLOCK_BYTES).zip(w.checksums.iter());
    data.len() == w.range.bytes()
        && blocks.all(|(block, checksum)| holdfast_checksum::block_checksum(block) == *checksum)
}

/// Decodes the entries of a completely read batch and verifies its data. Returns `None` if the entries are
/// invalid.
pub fn decode_batch(header: &BatchHeader, batch: &[u8]) -> Option<Batch> {
    if batch.len() as u64 != header.bytes() || !header.header_is_valid(batch) {
        return None;
    }
    let (head, data) = batch.split_at_checked(header.header_blocks as usize * BLOCK_BYTES)?;
    let mut r = Reader::new(head.get(BATCH_HEADER_BYTES..header.entries_end as usize)?);
    let (mut entries, mut damaged) = (Vec::new(), Vec::new());
    for _ in 0..header.entries {
        let (key, entry) = decode_entry(&mut r)?;
        if let Entry::Record { record, data_block, direct: None, .. } = &entry
            && let RecordBody::Write(w) = &record.body
        {
            let start = *data_block as usize * BLOCK_BYTES;
            let data = data.get(start..start + w.range.bytes())?;
            if !is_intact(w, data) {
                damaged.push((key, record.position));
            }
        }
        entries.push((key, entry));
    }
    r.is_empty().then_some(Batch { entries, damaged })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Rng;
    use holdfast_checksum::block_checksums;
    use holdfast_types::{SegmentId, SegmentIncarnation, VolumeId};
    use std::vec;

    fn key() -> SegmentKey {
        SegmentKey {
            segment: SegmentId { volume: VolumeId(1), index: 2 },
            incarnation: SegmentIncarnation(3),
        }
    }

    fn records() -> Vec<Record> {
        let gateway = GatewayId { node: NodeId(4), incarnation: ProcessIncarnation(5) };
        let tag = RequestTag { gateway, session: SessionId(6), seq: 7, low: 8 };
        let data = Bytes::from(vec![9; BLOCK_BYTES]);
        let checksums = block_checksums(&data, BLOCK_BYTES).into();
        let write = WriteData { range: BlockRange::new(BlockIndex(10), 1), data, checksums };
        let bodies = [
            RecordBody::Start,
            RecordBody::Write(write),
            RecordBody::Zero(BlockRange::new(BlockIndex(11), 12)),
            RecordBody::Fence { gateway, session: None },
            RecordBody::Fence { gateway, session: Some(SessionId(13)) },
        ];
        let record = |(i, body)| Record {
            position: LogPosition::new(Epoch(14), Lsn(i as u64 + 1)),
            body,
            request: (i % 2 == 1).then_some(tag),
        };
        bodies.into_iter().enumerate().map(record).collect()
    }

    /// Returns a write of one block.
    fn write() -> Record {
        records().swap_remove(1)
    }

    /// Returns an encoded batch with every kind of entry, and the expected decoded entries.
    fn known() -> (Vec<u8>, Vec<(SegmentKey, Entry)>) {
        let state = SegmentState { life: 1, sealed: Epoch(2), commit: Lsn(3), ..SegmentState::default() };
        let control =
            [Entry::Seal(Epoch(15)), Entry::Cut(Lsn(16)), Entry::Mark(Lsn(17)), Entry::State(state)];
        let records = records().into_iter().map(|record| Entry::Record {
            record,
            commit: Lsn(1),
            data_block: 0,
            direct: None,
        });
        let elsewhere =
            [Entry::Record { record: write(), commit: Lsn(1), data_block: 0, direct: Some(0x77_0000) }];
        let mut bytes = Vec::new();
        let mut entries: Vec<_> = records.chain(control).chain(elsewhere).map(|e| (key(), e)).collect();
        entries.iter().for_each(|(k, e)| encode_entry(&mut bytes, *k, e));
        let place = BatchPosition { sequence: 20, offset: 0x20000 };
        let tail = BatchPosition { sequence: 18, offset: 0x10000 };
        let mut batch = encode_batch(0x55, place, tail, 7, &bytes, entries.len() as u32, 1);
        batch.extend_from_slice(&[9; BLOCK_BYTES]);
        for (_, entry) in &mut entries {
            if let Entry::Record { record: Record { body: RecordBody::Write(w), .. }, .. } = entry {
                w.data = Bytes::new();
            }
        }
        (batch, entries)
    }

    #[test]
    fn every_kind_of_entry_round_trips() {
        let (batch, entries) = known();
        let header = BatchHeader::peek(&batch[..BLOCK_BYTES], 0x55).expect("it is a batch");
        assert_eq!((header.sequence, header.tail.sequence, header.pages), (20, 18, 7));
        assert_eq!(header.bytes(), 2 * BLOCK_BYTES as u64);
        assert_eq!(decode_batch(&header, &batch), Some(Batch { entries, damaged: Vec::new() }));
        assert_eq!(BatchHeader::peek(&batch[..BLOCK_BYTES], 0x56), None, "another formatting's");
    }

    #[test]
    fn the_bytes_of_a_known_batch_do_not_change() {
        let (batch, _) = known();
        assert_eq!(crate::format::testing::hex(&batch[..272]), GOLDEN);
        assert_eq!(holdfast_checksum::block_checksum(&batch), GOLDEN_CHECKSUM);
    }
    const GOLDEN: &str = "\
        48464a4f55524e4c5f212a60080000005500000000000000140000000000000000000200000000001200000000000000\
        000001000000000001000000010000000a000000a4020000070000000000000018000000010000000100000000000000\
        02000000030000000e00000000000000010000000000000001000000000000004a000000020100000100000000000000\
        02000000030000000e000000000000000200000000000000010000000000000004000500000000000000060000000000\
        0000070000000000000008000000000000000a00000001000000000000005287b92c2000000003000000010000000000\
        000002000000030000000e000000000000000300000000000000010000000000\
        ";
    const GOLDEN_CHECKSUM: u32 = 1644439348;

    #[test]
    fn a_flipped_bit_invalidates_all_entries_or_damages_one_records_data() {
        let (batch, entries) = known();
        let damaged = vec![(key(), records()[1].position)];
        for bit in (0..batch.len() * 8).step_by(101) {
            let mut bad = batch.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let found = BatchHeader::peek(&bad[..BLOCK_BYTES], 0x55).and_then(|h| decode_batch(&h, &bad));
            let of_data = Batch { entries: entries.clone(), damaged: damaged.clone() };
            assert_eq!(found, (bit / 8 >= batch.len() - BLOCK_BYTES).then_some(of_data), "bit {bit}");
        }
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic() {
        let mut rng = Rng(1);
        for _ in 0..3000 {
            // Build a batch with a valid header checksum but random entries, so that the noise reaches the
            // entry decoder.
            let noise: Vec<u8> = (0..rng.below(400)).map(|_| (rng.draw() % 24) as u8).collect();
            let place = BatchPosition { sequence: 1, offset: 0 };
            let mut batch = encode_batch(1, place, place, 0, &noise, rng.below(9) as u32, 1);
            batch.resize(batch.len() + BLOCK_BYTES, 0);
            if let Some(header) = BatchHeader::peek(&batch[..BLOCK_BYTES], 1) {
                decode_batch(&header, &batch);
            }
        }
    }
}
