//! The format of a journal batch, which is made durable with one write and one flush. Header blocks with the
//! entries come first. The data blocks of the write entries follow in the same order. After its own entries, a header
//! repeats the heads of the batches just before it (`journal/echo.rs`).
//!
//! A batch is intact if its header passes its checksum and each data block matches the checksum in its entry.
//! The header records the batch's own offset, so that a copy of a batch inside user data is not mistaken for
//! a batch.

use super::runs::PageList;
use super::table::TablePart;
use super::{FIRST_VERSION, Put, Reader, has_magic, has_valid_checksum, write_checksum};
use crate::journal::BatchPosition;
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, BlockRange, Boundary, DedupState, Epoch, GatewayId, HostId, LOST_BLOCK,
    LogPosition, Lsn, MAX_RECORD_BYTES, ProcessIncarnation, Record, RecordBody, RequestTag, SegmentKey,
    SessionId, SnapshotNumber, WriteData,
};
use serde::{Deserialize, Serialize};

const MAGIC: &[u8; 8] = b"HFJOURNL";
/// Bytes before the entries.
pub const BATCH_HEADER_BYTES: usize = 80;
/// Bytes before an entry's own fields.
pub const ENTRY_HEADER_BYTES: usize = 24;
/// Maximum total size of the entries in one batch, unless it has only one.
pub const MAX_ENTRIES_BYTES: usize = 64 << 10;
/// Maximum size of a batch, regardless of the ring size.
pub const MAX_BATCH_BYTES: u64 = 4 << 20;
const MAX_RECORD_BLOCKS: u32 = (MAX_RECORD_BYTES / BLOCK_BYTES) as u32;

/// A journal entry for one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A record of the segment's log. After decoding, the record's data is empty.
    Record {
        record: Record,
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
    /// A part of the disk's extent table. It belongs to no segment.
    Table(TablePart),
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
    pub pages: PageList,
}

const KIND_START: u8 = 1;
const KIND_WRITE: u8 = 2;
const KIND_ZERO: u8 = 3;
const KIND_FENCE: u8 = 4;
const KIND_SEAL: u8 = 16;
const KIND_CUT: u8 = 17;
const KIND_MARK: u8 = 18;
const KIND_STATE: u8 = 19;
const KIND_TABLE: u8 = 20;
const FLAG_TAGGED: u8 = 1;
const FLAG_SESSION: u8 = 2;
const FLAG_DIRECT: u8 = 4;

/// Appends an encoded entry to `out`. The caller must store the data of a write separately.
pub fn encode_entry(out: &mut Vec<u8>, key: SegmentKey, entry: &Entry) {
    match entry {
        Entry::Record { record, data_block, direct } => {
            encode_record_entry(out, key, record, *data_block, *direct)
        }
        Entry::Seal(epoch) => put_entry(out, key, (KIND_SEAL, 0), |out| out.u64(epoch.0)),
        Entry::Cut(lsn) => put_entry(out, key, (KIND_CUT, 0), |out| out.u64(lsn.0)),
        Entry::Mark(lsn) => put_entry(out, key, (KIND_MARK, 0), |out| out.u64(lsn.0)),
        Entry::State(state) => put_entry(out, key, (KIND_STATE, 0), |out| put_postcard(out, state)),
        Entry::Table(part) => put_entry(out, key, (KIND_TABLE, 0), |out| put_postcard(out, part)),
    }
}

/// Appends an [`Entry::Record`] with these fields to `out`.
pub(crate) fn encode_record_entry(
    out: &mut Vec<u8>,
    key: SegmentKey,
    record: &Record,
    data_block: u32,
    direct: Option<u64>,
) {
    put_entry(out, key, kind_and_flags(record, direct), |out| encode_record(out, record, data_block, direct));
}

fn put_entry(out: &mut Vec<u8>, key: SegmentKey, (kind, flags): (u8, u8), body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.u32(0);
    out.u8(kind);
    out.u8(flags);
    out.u16(0);
    out.key(key);
    body(out);
    let len = (out.len() - start - ENTRY_HEADER_BYTES) as u32;
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

fn put_postcard(out: &mut Vec<u8>, value: &impl Serialize) {
    match postcard::to_vec(value) {
        Ok(bytes) => out.bytes(&bytes),
        // Serialising plain numbers and maps into a vector cannot fail.
        Err(_) => unreachable!("an entry has no part that cannot be encoded"),
    }
}

fn kind_and_flags(record: &Record, direct: Option<u64>) -> (u8, u8) {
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

/// Appends the fields of a record's journal entry to `out`. A write's data is not included. It lies at the disk offset
/// `direct` if that is given, and otherwise begins at `data_block` among the batch's data blocks.
fn encode_record(out: &mut Vec<u8>, record: &Record, data_block: u32, direct: Option<u64>) {
    out.u64(record.position.epoch.0);
    out.u64(record.position.lsn.0);

    if let Some(tag) = &record.request {
        put_gateway(out, tag.gateway);
        out.u64(tag.session.0);
        out.u64(tag.seq);
        out.u64(tag.low);
    }

    match &record.body {
        RecordBody::Start => {}
        RecordBody::Write(write) => {
            out.u32(write.range.start.0);
            out.u32(write.range.count);
            match direct {
                Some(at) => out.u64(at),
                None => out.u32(data_block),
            }
            write.checksums.iter().for_each(|c| out.u32(*c));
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
    out.u16(gateway.host.0);
    out.u64(gateway.incarnation.0);
}

fn gateway(r: &mut Reader<'_>) -> Option<GatewayId> {
    Some(GatewayId { host: HostId(r.u16()?), incarnation: ProcessIncarnation(r.u64()?) })
}

fn decode_entry(r: &mut Reader<'_>) -> Option<(SegmentKey, Entry)> {
    let len = r.u32()? as usize;
    let kind = r.u8()?;
    let flags = r.u8()?;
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
        KIND_TABLE => return Some((key, Entry::Table(postcard::from_bytes(body).ok()?))),
        _ => return None,
    };
    r.is_empty().then_some((key, entry))
}

/// Decodes what `encode_record` wrote, given the kind and the flags of the entry. Returns `None` if the bytes are invalid.
/// A write comes back with the place of its data, but without the data.
fn decode_record(reader: &mut Reader<'_>, kind: u8, flags: u8) -> Option<Entry> {
    let position = LogPosition::new(Epoch(reader.u64()?), Lsn(reader.u64()?));
    let request = if flags & FLAG_TAGGED != 0 {
        let gateway = gateway(reader)?;
        Some(RequestTag {
            gateway,
            session: SessionId(reader.u64()?),
            seq: reader.u64()?,
            low: reader.u64()?,
        })
    } else {
        None
    };

    let mut data_block = 0;
    let mut direct = None;
    let body = match kind {
        KIND_START => RecordBody::Start,
        KIND_WRITE => {
            let range = range(reader)?;
            if flags & FLAG_DIRECT != 0 {
                direct = Some(reader.u64()?);
            } else {
                data_block = reader.u32()?;
            }

            if range.count > MAX_RECORD_BLOCKS {
                return None;
            }
            let checksums: Option<Vec<u32>> = (0..range.count).map(|_| reader.u32()).collect();
            RecordBody::Write(WriteData { range, data: Bytes::new(), checksums: Arc::from(checksums?) })
        }
        KIND_ZERO => RecordBody::Zero(range(reader)?),
        _ => {
            // The only remaining kind is a fence.
            let gateway = gateway(reader)?;
            let session = if flags & FLAG_SESSION != 0 { Some(SessionId(reader.u64()?)) } else { None };
            RecordBody::Fence { gateway, session }
        }
    };

    Some(Entry::Record { record: Record { position, body, request }, data_block, direct })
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
    /// A number that grows each time the disk is opened. After a restart, the sequence numbers of batches that were
    /// discarded as torn are reused. This number tells the old and the new batches apart.
    pub opening: u64,
    /// Size of the fixed header, the entries and the echoes, in bytes.
    echoes_end: u32,
    /// Number of blocks occupied by the header, the entries and the echoes.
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

    /// Returns the length of the header blocks.
    pub fn header_bytes(&self) -> u64 {
        u64::from(self.header_blocks) * BLOCK_BYTES as u64
    }
    /// Returns the disk offset of the data blocks.
    pub fn data_offset(&self) -> u64 {
        self.offset + self.header_bytes()
    }
    pub fn position(&self) -> BatchPosition {
        BatchPosition { sequence: self.sequence, offset: self.offset }
    }

    /// Parses the header if `block` looks like the start of a batch with this format nonce. Checks that the
    /// lengths are within bounds, but does not verify the checksum.
    pub fn peek(block: &[u8], format_nonce: u64) -> Option<Self> {
        if !has_magic(block, MAGIC) {
            return None;
        }

        // The magic and the checksum take the first 12 bytes.
        let mut reader = Reader::new(&block[12..]);
        if reader.u16()? != FIRST_VERSION {
            return None;
        }
        // Skip a reserved field.
        reader.u16()?;
        if reader.u64()? != format_nonce {
            return None;
        }

        let sequence = reader.u64()?;
        let offset = reader.u64()?;
        let opening = reader.u64()?;
        let echoes_end = reader.u32()?;
        // Skip another reserved field.
        reader.u32()?;
        let header = Self {
            sequence,
            offset,
            opening,
            echoes_end,
            header_blocks: reader.u32()?,
            data_blocks: reader.u32()?,
            entries: reader.u32()?,
            entries_end: reader.u32()?,
            pages: reader.u64()?,
        };

        // The fixed header, the entries and the echoes must end in this order, within the header blocks.
        let ends = [
            BATCH_HEADER_BYTES as u64,
            header.entries_end.into(),
            header.echoes_end.into(),
            header.header_bytes(),
        ];
        (header.bytes() <= MAX_BATCH_BYTES && ends.is_sorted()).then_some(header)
    }
}

/// A batch's fixed header and its own entries. An echo repeats exactly these bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

impl Head {
    /// Takes the head from the start of `bytes`.
    fn parse(bytes: &Bytes, format_nonce: u64) -> Option<Self> {
        let header =
            BatchHeader::peek(bytes, format_nonce).filter(|h| h.entries_end as usize <= bytes.len())?;
        Some(Self { header, bytes: bytes.slice(..header.entries_end as usize) })
    }

    /// Returns the head and the echoes in a batch's header blocks, or `None` if these are not intact.
    pub fn decode(blocks: &Bytes, format_nonce: u64) -> Option<(Self, Vec<Self>)> {
        let head = Self::parse(blocks, format_nonce)
            .filter(|head| head.header.header_bytes() == blocks.len() as u64)?;
        has_valid_checksum(blocks).then_some(())?;
        let mut rest = blocks.slice(head.bytes.len()..head.header.echoes_end as usize);
        let mut echoes = Vec::new();
        while !rest.is_empty() {
            let echo = Self::parse(&rest, format_nonce)?;
            rest = rest.slice(echo.bytes.len()..);
            echoes.push(echo);
        }
        Some((head, echoes))
    }

    /// Decodes the entries, and verifies them against the batch's data blocks. Returns `None` if the entries are
    /// invalid.
    pub fn batch(&self, data: Bytes) -> Option<Batch> {
        let mut r = Reader::new(self.bytes.get(BATCH_HEADER_BYTES..)?);
        let mut entries = Vec::new();
        let mut damaged = Vec::new();
        let mut may_be_torn = false;
        for _ in 0..self.header.entries {
            let (key, entry) = decode_entry(&mut r)?;
            if let Entry::Record { record, data_block, direct: None } = &entry
                && let RecordBody::Write(w) = &record.body
            {
                let start = *data_block as usize * BLOCK_BYTES;
                let mut bad = bad_blocks(w, data.get(start..start + w.range.bytes())?).peekable();
                damaged.extend(bad.peek().map(|_| (key, record.position)));
                may_be_torn |= bad.any(|block| *block != LOST_BLOCK);
            }
            entries.push((key, entry));
        }
        r.is_empty().then_some(Batch { entries, damaged, may_be_torn, data })
    }
}

/// The content of a batch that is about to be written.
#[derive(Clone, Debug, Default)]
pub struct NewBatch {
    /// The disk's format nonce.
    pub nonce: u64,
    /// See [`BatchHeader::opening`].
    pub opening: u64,
    /// See [`BatchHeader::pages`].
    pub pages: u64,
    /// The encoded entries, and their number.
    pub entries: Vec<u8>,
    pub count: u32,
    pub data_blocks: u32,
}

impl NewBatch {
    /// Returns the length of the whole batch, if it has `echoes` bytes of echoes.
    pub fn len(&self, echoes: usize) -> u64 {
        let header = (BATCH_HEADER_BYTES + self.entries.len() + echoes).div_ceil(BLOCK_BYTES);
        (header as u64 + u64::from(self.data_blocks)) * BLOCK_BYTES as u64
    }

    /// Returns the batch's head, and its header blocks.
    ///
    /// The head is the fixed header with the batch's own entries. In the header blocks, the `echoes` follow it: the heads
    /// of the preceding batches, repeated in case those are damaged.
    pub fn encode<'a>(
        &self,
        place: BatchPosition,
        echoes: impl Iterator<Item = &'a Bytes> + Clone,
    ) -> (Head, Bytes) {
        let entries_end = BATCH_HEADER_BYTES + self.entries.len();
        let echoes_end = entries_end + echoes.clone().map(Bytes::len).sum::<usize>();
        let header = BatchHeader {
            sequence: place.sequence,
            offset: place.offset,
            opening: self.opening,
            echoes_end: echoes_end as u32,
            header_blocks: echoes_end.div_ceil(BLOCK_BYTES) as u32,
            data_blocks: self.data_blocks,
            entries: self.count,
            entries_end: entries_end as u32,
            pages: self.pages,
        };

        // The first zero stands in for the checksum, which is written last. The other zeros are reserved fields.
        let mut buffer = Vec::with_capacity(header.header_bytes() as usize);
        buffer.bytes(MAGIC);
        buffer.u32(0);
        buffer.u16(FIRST_VERSION);
        buffer.u16(0);

        buffer.u64(self.nonce);
        buffer.u64(header.sequence);
        buffer.u64(header.offset);
        buffer.u64(header.opening);
        buffer.u32(header.echoes_end);
        buffer.u32(0);
        buffer.u32(header.header_blocks);
        buffer.u32(header.data_blocks);
        buffer.u32(header.entries);
        buffer.u32(header.entries_end);
        buffer.u64(header.pages);
        debug_assert_eq!(buffer.len(), BATCH_HEADER_BYTES);

        buffer.bytes(&self.entries);
        echoes.for_each(|echo| buffer.bytes(echo));
        buffer.resize(header.header_bytes() as usize, 0);
        write_checksum(&mut buffer);

        let blocks = Bytes::from(buffer);
        (Head { header, bytes: blocks.slice(..entries_end) }, blocks)
    }
}

/// A decoded journal batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub entries: Vec<(SegmentKey, Entry)>,
    /// The records whose data fails its checksums. Empty if the batch is intact.
    pub damaged: Vec<(SegmentKey, LogPosition)>,
    /// True if an interrupted write may have caused the damage in `damaged`. It cannot have caused placeholders, which
    /// stand for data that was already damaged before its record was copied forward.
    pub may_be_torn: bool,
    /// The data blocks.
    pub data: Bytes,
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

/// Returns the blocks of `data` that do not match the write's checksums.
fn bad_blocks<'a>(w: &'a WriteData, data: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let blocks = data.as_chunks::<BLOCK_BYTES>().0.iter().zip(w.checksums.iter());
    blocks
        .filter(|(block, checksum)| holdfast_checksum::block_checksum(*block) != **checksum)
        .map(|(block, _)| block.as_slice())
}

/// Returns true if `data` has the full length of the write and matches its checksums.
pub fn is_intact(w: &WriteData, data: &[u8]) -> bool {
    data.len() == w.range.bytes() && bad_blocks(w, data).next().is_none()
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
        let gateway = GatewayId { host: HostId(4), incarnation: ProcessIncarnation(5) };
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

    /// Returns the head of an earlier batch.
    fn earlier() -> Head {
        let batch = NewBatch { nonce: 0x55, opening: 3, ..NewBatch::default() };
        batch.encode(BatchPosition { sequence: 19, offset: 0x1f000 }, [].iter()).0
    }

    /// Returns an encoded batch with every kind of entry, and the expected decoded entries.
    fn known() -> (Vec<u8>, Vec<(SegmentKey, Entry)>) {
        let state = SegmentState { life: 1, sealed: Epoch(2), commit: Lsn(3), ..SegmentState::default() };
        let table = Entry::Table(TablePart::new(4, 5, true, 6, Vec::new()).0);
        let control =
            [Entry::Seal(Epoch(15)), Entry::Cut(Lsn(16)), Entry::Mark(Lsn(17)), Entry::State(state), table];
        let records =
            records().into_iter().map(|record| Entry::Record { record, data_block: 0, direct: None });
        let elsewhere = [Entry::Record { record: write(), data_block: 0, direct: Some(0x77_0000) }];
        let mut entries: Vec<_> = records.chain(control).chain(elsewhere).map(|e| (key(), e)).collect();
        let count = entries.len() as u32;
        let mut batch =
            NewBatch { nonce: 0x55, opening: 3, pages: 7, entries: Vec::new(), count, data_blocks: 1 };
        entries.iter().for_each(|(k, e)| encode_entry(&mut batch.entries, *k, e));
        let (_, blocks) =
            batch.encode(BatchPosition { sequence: 20, offset: 0x20000 }, [earlier().bytes].iter());
        for (_, entry) in &mut entries {
            if let Entry::Record { record: Record { body: RecordBody::Write(w), .. }, .. } = entry {
                w.data = Bytes::new();
            }
        }
        ([&blocks[..], &[9; BLOCK_BYTES]].concat(), entries)
    }

    /// Decodes a batch with one header block.
    fn decode(batch: &[u8], nonce: u64) -> Option<Batch> {
        let (head, _) = Head::decode(&Bytes::copy_from_slice(&batch[..BLOCK_BYTES]), nonce)?;
        head.batch(Bytes::copy_from_slice(&batch[BLOCK_BYTES..]))
    }

    #[test]
    fn every_kind_of_entry_round_trips() {
        let (batch, entries) = known();
        let (Head { header, .. }, echoes) =
            Head::decode(&Bytes::copy_from_slice(&batch[..BLOCK_BYTES]), 0x55).expect("it is a batch");
        assert_eq!((header.sequence, header.opening, header.pages, echoes), (20, 3, 7, vec![earlier()]));
        assert_eq!(header.bytes(), 2 * BLOCK_BYTES as u64);
        assert_eq!(
            decode(&batch, 0x55).map(|batch| (batch.entries, batch.damaged)),
            Some((entries, Vec::new()))
        );
        assert_eq!(decode(&batch, 0x56), None, "another formatting's");
    }

    #[test]
    fn the_bytes_of_a_known_batch_do_not_change() {
        let (batch, _) = known();
        let found = (crate::format::testing::hex(&batch[..272]), holdfast_checksum::block_checksum(&batch));
        assert_eq!(found, (GOLDEN.into(), GOLDEN_CHECKSUM));
    }
    const GOLDEN: &str = "\
        48464a4f55524e4c83454914090000005500000000000000140000000000000000000200000000000300000000000000\
        e40200000000000001000000010000000b00000094020000070000000000000010000000010000000100000000000000\
        02000000030000000e000000000000000100000000000000420000000201000001000000000000000200000003000000\
        0e0000000000000002000000000000000400050000000000000006000000000000000700000000000000080000000000\
        00000a00000001000000000000005287b92c1800000003000000010000000000000002000000030000000e0000000000\
        000003000000000000000b0000000c0000003c00000004010000010000000000\
        ";
    const GOLDEN_CHECKSUM: u32 = 3058759986;

    #[test]
    fn a_flipped_bit_invalidates_all_entries_or_damages_one_records_data() {
        let (batch, entries) = known();
        let damaged = vec![(key(), records()[1].position)];
        for bit in (0..batch.len() * 8).step_by(101) {
            let mut bad = batch.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let found = decode(&bad, 0x55).map(|batch| (batch.entries, batch.damaged, batch.may_be_torn));
            let of_data = (entries.clone(), damaged.clone(), true);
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
            let batch = NewBatch {
                entries: noise,
                count: rng.below(9) as u32,
                data_blocks: 1,
                ..NewBatch::default()
            };
            let echo = earlier().bytes.slice(..rng.below(2) as usize * rng.below(80) as usize);
            let (_, blocks) = batch.encode(BatchPosition { sequence: 1, offset: 0 }, [echo].iter());
            decode(&[&blocks[..], &[0; BLOCK_BYTES]].concat(), 0);
        }
    }
}
