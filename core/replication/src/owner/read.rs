//! The read path (replication.md §1, "read").
//!
//! A read is served from the local copy, once its store has all records that were committed when the read
//! arrived. After reading the data, the owner proves that no newer owner exists. The proof is either leases
//! from a write quorum of copies, or their replies to a probe sent after the read arrived. Any number of
//! reads may be in flight.

use super::repair::FoundBy;
use super::requests::QueuedRequest;
use super::{Owner, OwnerOutput, StoreUse};
use crate::config::ReadCheck;
use crate::message::{Body, SegmentOp, SegmentResult};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use holdfast_types::{
    BLOCK_BYTES, BlockError, BlockIndex, BlockRange, BlockReply, GatewayId, HostId, Lsn, ReplicaRef,
    RequestId, StatusRange, StoreOrder, StoreOutcome, StoreRefusal, Time,
};

/// The reason why blocks are read.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// A read request for `len` bytes at `offset` of the segment.
    Data { to: HostId, id: RequestId, offset: u64, len: u64 },
    /// An allocation status request.
    Status { to: HostId, id: RequestId, offset: u64, len: u64 },
    /// A partial-block write or a compare that needs the current content of `block`, or a rewrite that needs the content
    /// of the blocks from `block` on.
    Merge { merge: u64, block: BlockIndex },
}

/// A block read in progress.
#[derive(Clone, Debug)]
pub(crate) struct BlockRead {
    pub(crate) range: BlockRange,
    pub(crate) purpose: Purpose,
    /// The commit LSN at the time when the read arrived.
    min: Lsn,
    /// Number of the first probe sent after this read arrived. Without valid leases, the reply waits until a
    /// write quorum has answered this probe or a later one.
    probe: u64,
    /// Number of times that this read has triggered a repair of the local copy.
    repairs: u32,
}

impl BlockRead {
    /// Returns the host and request that wait for this read, or `None` for an internal read.
    pub(crate) fn requester(&self) -> Option<(HostId, RequestId)> {
        match self.purpose {
            Purpose::Data { to, id, .. } | Purpose::Status { to, id, .. } => Some((to, id)),
            Purpose::Merge { .. } => None,
        }
    }
}

/// A reply that is held until the copies confirm that no newer owner exists.
#[derive(Debug)]
struct HeldReply {
    to: HostId,
    id: RequestId,
    result: SegmentResult,
    probe: u64,
}

/// An owner's pending reads.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Reads that wait for the local store to reach their commit LSN, or for `held_bytes` to fall below its
    /// limit.
    waiting: VecDeque<BlockRead>,
    proving: Vec<HeldReply>,
    /// Reads that the local store can no longer serve. They wait for the next owner.
    stranded: Vec<BlockRead>,
    /// Number of reads in flight at the store.
    in_flight: usize,
    /// Bytes of data in `proving`.
    held_bytes: usize,
    /// Highest read sequence number seen from each gateway. A read with a higher number cannot be a retry.
    newest: BTreeMap<GatewayId, u64>,
}

/// Maximum bytes of read data held while the owner waits for the copies to confirm its ownership. The limit
/// is needed because that wait lasts as long as there is no quorum, while new initiators keep adding reads.
const MAX_HELD_BYTES: usize = 8 << 20;

/// Maximum number of repairs per read. The read fails if local blocks are still damaged after that.
const MAX_REPAIRS: u32 = 3;

impl Reads {
    /// Drops all pending reads when the owner ends. Reads in flight at the store are ignored when they
    /// complete.
    pub(crate) fn forget(&mut self) {
        self.waiting.clear();
        self.stranded.clear();
        self.proving.clear();
        self.held_bytes = 0;
    }
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }
    /// Removes and returns the next read that the local store can serve at its commit LSN `own`. Internal
    /// reads for a partial-block write or a compare bypass `MAX_HELD_BYTES`, because their data is not held
    /// for a reply.
    fn next_ready(&mut self, own: Lsn) -> Option<BlockRead> {
        let is_full = self.held_bytes >= MAX_HELD_BYTES;
        let next = if is_full { self.waiting.iter().position(|r| r.requester().is_none())? } else { 0 };
        let is_ready = self.waiting.get(next).is_some_and(|r| r.min <= own);
        is_ready.then(|| self.waiting.remove(next)).flatten()
    }
    fn may_be_retry(&mut self, id: RequestId) -> bool {
        let Some(newest) = self.newest.get_mut(&id.gateway) else {
            self.newest.extract_if(id.gateway.earlier_incarnations(), |_, _| true).for_each(drop);
            self.newest.insert(id.gateway, id.seq);
            return false;
        };
        let before = core::mem::replace(newest, id.seq.max(*newest));
        id.seq <= before
    }
    fn busy(&self) -> bool {
        !self.proving.is_empty() || !self.waiting.is_empty() || self.in_flight > 0
    }
}

impl Owner {
    pub(super) fn read_request(&mut self, now: Time, waiting: QueuedRequest, out: &mut Vec<OwnerOutput>) {
        let to = waiting.to;
        let id = waiting.request.id;
        let (offset, len) = waiting.request.op.span();
        let purpose = match waiting.request.op {
            SegmentOp::Status { .. } => Purpose::Status { to, id, offset, len },
            _ => Purpose::Data { to, id, offset, len },
        };
        self.read_blocks(now, BlockRange::covering(offset, len), purpose, out);
    }

    /// Returns true if this read is a retry of a read that is still pending. Must be called exactly once per
    /// incoming read.
    pub(super) fn is_being_read(&mut self, id: RequestId) -> bool {
        self.reads.may_be_retry(id) && self.pending_reads().any(|(_, asked)| asked == id)
    }

    /// Iterates over the host and request ID of every unanswered read that this owner has started.
    pub(super) fn pending_reads(&self) -> impl Iterator<Item = (HostId, RequestId)> {
        let at_the_store = self.store_uses.values().filter_map(|used| match used {
            StoreUse::Read(read) => Some(read),
            _ => None,
        });
        let waiting = self.reads.waiting.iter().chain(&self.reads.stranded).filter_map(BlockRead::requester);
        let proving = self.reads.proving.iter().map(|p| (p.to, p.id));
        let being_read = at_the_store.chain(self.repairs.reads()).filter_map(BlockRead::requester);
        waiting.chain(proving).chain(being_read)
    }

    /// Starts to read blocks as of the current commit LSN or later.
    pub(super) fn read_blocks(
        &mut self,
        now: Time,
        range: BlockRange,
        purpose: Purpose,
        out: &mut Vec<OwnerOutput>,
    ) {
        let min = self.commit;
        let probe = self.leases.next_probe();
        self.reads.waiting.push_back(BlockRead { range, purpose, min, probe, repairs: 0 });
        self.start_reads(now, out);
    }

    /// Submits all ready reads to the store, and requests leases concurrently if needed.
    pub(super) fn start_reads(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let own = self.copies.get(&self.own).map_or(Lsn(0), |c| c.committed);
        while let Some(read) = self.reads.next_ready(own) {
            let order = match read.purpose {
                Purpose::Status { .. } => StoreOrder::Status { range: read.range },
                Purpose::Data { .. } | Purpose::Merge { .. } => StoreOrder::Read { range: read.range },
            };
            self.reads.in_flight += 1;
            self.store(StoreUse::Read(read), order, out);
        }
        if self.config.reads == ReadCheck::Lease {
            self.ask_leases(now, out);
        }
    }

    pub(super) fn read_done(
        &mut self,
        now: Time,
        mut read: BlockRead,
        outcome: StoreOutcome,
        out: &mut Vec<OwnerOutput>,
    ) {
        self.reads.in_flight = self.reads.in_flight.saturating_sub(1);
        match outcome {
            StoreOutcome::Read { data } => self.read_content(now, read, data, out),
            StoreOutcome::Status { runs } => {
                let Purpose::Status { to, id, offset, len } = read.purpose else { return };
                self.prove(now, to, id, SegmentResult::Ok(status_reply(&runs, offset, len)), read.probe, out);
            }
            StoreOutcome::BadBlocks { blocks } if read.repairs < MAX_REPAIRS => {
                read.repairs += 1;
                self.repair(now, self.own, blocks, FoundBy::Read(read), out);
            }
            StoreOutcome::Refused(StoreRefusal::Failed) => self.strand(read),
            StoreOutcome::Refused(StoreRefusal::Incomplete) if self.set.len() > 1 => self.strand(read),
            _ => self.read_failed(now, read, out),
        }
    }

    /// Keeps a read pending that the local copy cannot serve. The gateway retries it at the next owner, which is on
    /// another host (`stuck.rs`), or on this one after its disk has returned (H21).
    fn strand(&mut self, read: BlockRead) {
        if let Some(own) = self.copies.get_mut(&self.own) {
            own.lost = true;
        }
        self.reads.stranded.push(read);
    }

    /// Fails a read whose data no copy can supply.
    pub(super) fn read_failed(&mut self, now: Time, read: BlockRead, out: &mut Vec<OwnerOutput>) {
        match read.purpose {
            Purpose::Data { to, id, .. } | Purpose::Status { to, id, .. } => {
                // A newer owner may have written the block again.
                self.prove(now, to, id, SegmentResult::Failed(BlockError::Unreadable), read.probe, out);
            }
            Purpose::Merge { merge, block } => self.merge_read(now, (merge, block), None, out),
        }
    }

    /// Retries a read after its damaged blocks have been repaired.
    pub(super) fn read_again(&mut self, now: Time, read: BlockRead, out: &mut Vec<OwnerOutput>) {
        self.reads.waiting.push_front(read);
        self.start_reads(now, out);
    }

    fn read_content(&mut self, now: Time, read: BlockRead, data: Vec<Bytes>, out: &mut Vec<OwnerOutput>) {
        match read.purpose {
            Purpose::Data { to, id, offset, len } => {
                self.prove(now, to, id, SegmentResult::Ok(data_reply(data, offset, len)), read.probe, out);
            }
            Purpose::Merge { merge, block } => {
                let mut whole = BytesMut::with_capacity(read.range.bytes());
                data.iter().for_each(|piece| whole.extend_from_slice(piece));
                let good = (whole.len() == read.range.bytes()).then(|| whole.freeze());
                self.merge_read(now, (merge, block), good, out);
            }
            Purpose::Status { .. } => {}
        }
    }

    pub(super) fn prove_miscompare(
        &mut self,
        now: Time,
        to: HostId,
        id: RequestId,
        at: u32,
        out: &mut Vec<OwnerOutput>,
    ) {
        if self.reads.proving.len() >= self.config.queued_requests {
            // Drop the reply, because too many replies are already held. The gateway will retry.
            return;
        }
        let result = SegmentResult::Failed(BlockError::Miscompare { at });
        let probe = self.leases.next_probe();
        self.prove(now, to, id, result, probe, out);
    }

    /// Replies immediately if leases or probe replies prove that no newer owner exists. Otherwise holds the
    /// reply until they do.
    fn prove(
        &mut self,
        now: Time,
        to: HostId,
        id: RequestId,
        result: SegmentResult,
        probe: u64,
        out: &mut Vec<OwnerOutput>,
    ) {
        let proved = match self.config.reads {
            ReadCheck::Lease => self.leases.valid(now, self.write_quorum_size()) || self.leases.proved(probe),
            ReadCheck::Quorum => self.leases.proved(probe),
        };
        if proved {
            return self.reply(to, id, result, out);
        }
        self.reads.held_bytes += data_bytes(&result);
        self.reads.proving.push(HeldReply { to, id, result, probe });
        if self.config.reads == ReadCheck::Lease {
            self.ask_leases(now, out);
        }
    }

    /// Releases all leases before a handover, so that the new owner need not wait for them to expire. Reads
    /// then wait for the control plane's decision.
    pub(super) fn release_leases(&mut self, out: &mut Vec<OwnerOutput>) {
        let number = self.leases.release();
        for copy in self.set.clone() {
            self.send(copy, Body::Release { number, owner_disk: self.own.disk }, out);
        }
    }

    pub(super) fn ask_leases(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let handing_over = self.proposals.hands_over(now);
        if handing_over || !self.reads.busy() || !self.leases.needs_renewal(now, self.write_quorum_size()) {
            return;
        }
        let number = self.leases.request(now);
        for copy in self.set.clone() {
            if self.copies.get(&copy).is_some_and(|c| c.up) {
                self.send(copy, Body::Lease { number, owner_disk: self.own.disk }, out);
            }
        }
    }

    /// Asks the copies to confirm ownership, with a single probe for all reads of a burst. Does nothing
    /// unless `ReadCheck::Quorum` is configured.
    pub(super) fn probe_reads(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if self.config.reads != ReadCheck::Quorum || !self.active() {
            return;
        }
        let next = self.leases.next_probe();
        if !self.reads.proving.iter().any(|p| p.probe >= next) {
            return;
        }
        self.send_probe(now, out);
    }

    fn send_probe(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let number = self.leases.probe(now);
        for copy in self.set.clone() {
            self.send(copy, Body::Probe { number }, out);
        }
    }

    pub(super) fn lease_reply(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        granted: bool,
        out: &mut Vec<OwnerOutput>,
    ) {
        if self.set.contains(&copy) {
            let quorum = self.write_quorum_size();
            if granted {
                self.leases.granted(copy, number);
            }
            self.leases.probed(copy, number, quorum);
            self.answer_proved(now, out);
        }
    }

    pub(super) fn probe_reply(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        out: &mut Vec<OwnerOutput>,
    ) {
        if self.set.contains(&copy) {
            let quorum = self.write_quorum_size();
            self.leases.probed(copy, number, quorum);
            self.answer_proved(now, out);
        }
    }

    fn answer_proved(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let all = self.config.reads == ReadCheck::Lease && self.leases.valid(now, self.write_quorum_size());
        let (proved, rest): (Vec<_>, Vec<_>) = core::mem::take(&mut self.reads.proving)
            .into_iter()
            .partition(|p| all || self.leases.proved(p.probe));
        self.reads.proving = rest;
        for p in proved {
            self.reads.held_bytes -= data_bytes(&p.result);
            self.reply(p.to, p.id, p.result, out);
        }
        if !self.reads.waiting.is_empty() {
            self.start_reads(now, out);
        }
    }

    pub(super) fn reads_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        self.proposals.end_hand_over(now);
        if self.reads.proving.is_empty() || !self.active() {
            return;
        }
        match self.config.reads {
            ReadCheck::Lease => self.ask_leases(now, out),
            ReadCheck::Quorum if self.leases.retry_at().is_none_or(|at| at <= now) => {
                self.send_probe(now, out)
            }
            ReadCheck::Quorum => {}
        }
    }

    pub(super) fn reads_timer_at(&self) -> Option<Time> {
        if self.reads.proving.is_empty() {
            return None;
        }
        let waits = self.proposals.hands_over_until();
        waits.or(self.leases.retry_at())
    }
}

fn data_bytes(result: &SegmentResult) -> usize {
    match result {
        SegmentResult::Ok(BlockReply::Data(pieces)) => pieces.iter().map(Bytes::len).sum(),
        _ => 0,
    }
}

/// Returns the reply to a read of `len` bytes at `offset`. `pieces` holds the blocks that cover this range.
pub fn data_reply(pieces: Vec<Bytes>, offset: u64, len: u64) -> BlockReply {
    let mut start = offset as usize % BLOCK_BYTES;
    let mut len = len as usize;
    let mut result = Vec::with_capacity(pieces.len());
    for piece in pieces {
        if start >= piece.len() {
            start -= piece.len();
            continue;
        }
        let end = piece.len().min(start + len);
        if end > start {
            len -= end - start;
            result.push(piece.slice(start..end));
        }
        start = 0;
        if len == 0 {
            break;
        }
    }
    BlockReply::Data(result)
}

/// Returns the reply to a status query for `len` bytes at `offset`. `runs` describes the blocks that cover this
/// range.
pub fn status_reply(runs: &[(u32, bool)], offset: u64, len: u64) -> BlockReply {
    let mut at = BlockRange::covering(offset, len).start.byte_offset();
    let mut result = Vec::new();
    for (count, allocated) in runs {
        let end = at + u64::from(*count) * BLOCK_BYTES as u64;
        let from = at.max(offset);
        let to = end.min(offset + len);
        if to > from {
            result.push(StatusRange { len: to - from, allocated: *allocated });
        }
        at = end;
    }
    BlockReply::Status(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_sliced_from_several_buffers() {
        let pieces = alloc::vec![
            Bytes::from_static(b"abcd"),
            Bytes::from_static(b"efgh"),
            Bytes::from_static(b"ijkl")
        ];
        let cut = |pieces, offset, len| match data_reply(pieces, offset, len) {
            BlockReply::Data(pieces) => pieces,
            other => panic!("{other:?}"),
        };
        assert_eq!(cut(pieces.clone(), 2, 4).concat(), b"cdef");
        assert_eq!(cut(pieces.clone(), 4, 4).concat(), b"efgh");
        assert_eq!(cut(pieces, 9, 3).concat(), b"jkl");
    }

    #[test]
    fn status_is_clipped_to_what_was_asked() {
        let reply = status_reply(&[(1, true), (1, false)], 4096 + 512, 4096);
        let run = |len, allocated| StatusRange { len, allocated };
        assert_eq!(reply, BlockReply::Status(alloc::vec![run(3584, true), run(512, false)]));
    }
}
