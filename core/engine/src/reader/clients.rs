//! Turns the requests of owners, sessions and the shell into tasks, and delivers their results.

use super::Reader;
use super::layers::{Assembled, LayeredRead, Wanted};
use super::task::{Done, Task};
use crate::gateway::split;
use crate::io::{Output, Outputs, SnapshotQuery};
use crate::{Engine, Work};
use alloc::{vec, vec::Vec};
use holdfast_replication::{SegmentOp, data_reply, status_reply};
use holdfast_types::{
    BlockError, BlockIndex, BlockRange, BlockRequest, BlockResult, DISCARD_EXTENT, DiskId, Duration, Epoch,
    OrderSource, OrderToken, SEGMENT_BLOCKS, SegmentId, SegmentKey, SessionId, SnapshotAnswer, SnapshotId,
    SnapshotNumber, SnapshotOp, StoreOrder, StoreOutcome, StoreRefusal, Time,
};

/// Time after which a query of the shell fails.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The receiver of a task's result.
#[derive(Clone, Copy, Debug)]
pub(super) enum Client {
    /// The owner of a clone's segment, which expects the outcome of its store order `number`.
    Owner {
        copy: (SegmentKey, DiskId),
        epoch: Epoch,
        number: u64,
    },
    /// A part of a [`SessionRequest`], for `len` bytes at `offset` of its segment.
    Session {
        request: u64,
        part: usize,
        offset: u64,
        len: u64,
    },
    Shell {
        number: u64,
        until: Time,
    },
}

/// An initiator's request to a snapshot.
pub(super) struct SessionRequest {
    session: SessionId,
    tag: u64,
    results: Vec<Option<BlockResult>>,
}

impl Client {
    pub(super) fn has_expired(&self, now: Time) -> bool {
        matches!(self, Client::Shell { until, .. } if now >= *until)
    }
}

impl Reader {
    pub(crate) fn forget_owner(&mut self, segment: SegmentKey) {
        self.jobs.retain(|_, job| !matches!(job.client, Client::Owner { copy, .. } if copy.0 == segment));
    }

    pub(crate) fn forget_session(&mut self, session: SessionId) {
        self.requests.retain(|_, request| request.session != session);
        let is_orphan = |client| matches!(client, Client::Session { request, .. } if !self.requests.contains_key(&request));
        self.jobs.retain(|_, job| !is_orphan(job.client));
    }
}

impl Engine {
    /// Executes an owner's read or status query if the segment has an origin or was lost. Returns false for any other order.
    pub(crate) fn read_for_clone(
        &mut self,
        now: Time,
        copy: (SegmentKey, DiskId),
        (epoch, number): (Epoch, u64),
        order: &StoreOrder,
        out: &mut Outputs,
    ) -> bool {
        let (StoreOrder::Read { range } | StoreOrder::Status { range }) = order else { return false };
        let segment = copy.0.segment;
        let live = SnapshotId::live(segment.volume);
        if !self.map.has_base(live, segment.index) || range.start.extent() == DISCARD_EXTENT {
            return false;
        }
        let wanted = if matches!(order, StoreOrder::Read { .. }) { Wanted::Data } else { Wanted::Status };
        let read = LayeredRead::new(live, segment.index, *range, wanted, &self.map);
        self.start_task(now, Client::Owner { copy, epoch, number }, Task::Read(read), out);
        true
    }

    /// Serves a client's request to an exported snapshot. The request is split by segment, and a task reads each piece.
    /// Snapshots are read-only, so a change fails with `InUse`.
    pub(crate) fn read_for_session(
        &mut self,
        now: Time,
        (session, tag): (SessionId, u64),
        snapshot: SnapshotId,
        request: BlockRequest,
        out: &mut Outputs,
    ) {
        let size = self.map.snapshot(snapshot).map(|snapshot| snapshot.size).ok_or(BlockError::Gone);
        let pieces = match size.and_then(|size| split::split(request, size, true)) {
            Ok(pieces) => pieces,
            Err(error) => return self.work.push_back(Work::Complete { session, tag, result: Err(error) }),
        };
        if pieces.iter().any(|piece| !piece.op.is_read()) {
            return self.work.push_back(Work::Complete { session, tag, result: Err(BlockError::InUse) });
        }

        // A request without pieces, such as a flush, completes at once.
        if pieces.is_empty() {
            return self.work.push_back(Work::Complete { session, tag, result: split::join(Vec::new()) });
        }

        let request_number = self.reader.number();
        let results = vec![None; pieces.len()];
        self.reader.requests.insert(request_number, SessionRequest { session, tag, results });

        for (part, piece) in pieces.into_iter().enumerate() {
            let (offset, len) = piece.op.span();
            let wanted =
                if matches!(piece.op, SegmentOp::Read { .. }) { Wanted::Data } else { Wanted::Status };
            let read = LayeredRead::new(
                snapshot,
                piece.segment,
                BlockRange::covering(offset, len),
                wanted,
                &self.map,
            );
            let client = Client::Session { request: request_number, part, offset, len };
            self.start_task(now, client, Task::Read(read), out);
        }
    }

    /// Starts the task that answers the shell's query about a whole segment. The answer carries `number`. A layered read
    /// also looks at the origins of a clone.
    pub(crate) fn query_snapshots(
        &mut self,
        now: Time,
        number: u64,
        segment: SegmentId,
        query: SnapshotQuery,
        out: &mut Outputs,
    ) {
        let range = BlockRange::new(BlockIndex(0), SEGMENT_BLOCKS);
        let task = match query {
            SnapshotQuery::Changed { since, until } => Task::changes(segment, since, until),
            SnapshotQuery::OnAllCopies(snapshot) => Task::poll(segment, snapshot),
            SnapshotQuery::Lost(number) => {
                let state = SnapshotId { volume: segment.volume, number };
                Task::Read(LayeredRead::new(state, segment.index, range, Wanted::Lost, &self.map))
            }
            SnapshotQuery::Allocated(number) => {
                let state = SnapshotId { volume: segment.volume, number };
                Task::Read(LayeredRead::new(state, segment.index, range, Wanted::Status, &self.map))
            }
            SnapshotQuery::Usage => Task::Single(segment, SnapshotOp::Usage),
            SnapshotQuery::Own => {
                Task::Single(segment, SnapshotOp::Status { snapshot: SnapshotNumber::LIVE, range })
            }
            SnapshotQuery::Inherited => {
                let live = SnapshotId::live(segment.volume);
                Task::Read(LayeredRead::new(live, segment.index, range, Wanted::Inherited, &self.map))
            }
        };

        self.start_task(now, Client::Shell { number, until: now + QUERY_TIMEOUT }, task, out);
    }

    /// Delivers the result of a task to its client: the shell, the owner of a clone's segment, or a session that reads a
    /// snapshot.
    pub(super) fn finish_task(
        &mut self,
        now: Time,
        client: Client,
        result: Result<Done, BlockError>,
        out: &mut Outputs,
    ) {
        match (client, result) {
            (Client::Shell { number, .. }, result) => {
                let answer = match result {
                    Ok(Done::Query(answer)) => Some(answer),
                    Ok(Done::Read(Assembled::Status(runs))) => {
                        Some(SnapshotAnswer::Blocks { runs, data: Vec::new() })
                    }
                    Ok(Done::Read(Assembled::Data(_) | Assembled::Unreadable)) | Err(_) => None,
                };
                out.push(Output::SnapshotsQueried { number, answer });
            }
            (Client::Owner { .. }, Ok(Done::Read(Assembled::Data(data)))) => {
                self.tell_owner(now, client, StoreOutcome::Read { data }, out);
            }
            (Client::Owner { .. }, Ok(Done::Read(Assembled::Status(runs)))) => {
                self.tell_owner(now, client, StoreOutcome::Status { runs }, out);
            }
            // The owner reports this refusal as an unreadable block.
            (Client::Owner { .. }, _) => {
                self.tell_owner(now, client, StoreOutcome::Refused(StoreRefusal::Unknown), out)
            }
            (Client::Session { request, part, offset, len }, result) => {
                let reply = |done| match done {
                    Done::Read(Assembled::Data(data)) => Ok(data_reply(data, offset, len)),
                    Done::Read(Assembled::Status(runs)) => Ok(status_reply(&runs, offset, len)),
                    Done::Read(Assembled::Unreadable) => Err(BlockError::Unreadable),
                    Done::Query(_) => Err(BlockError::Invalid),
                };
                self.finish_part(request, part, result.and_then(reply));
            }
        }
    }

    /// Passes a failure of a clone's own copy to its owner, which repairs the copy or hands the segment over.
    pub(super) fn fail_own_read(
        &mut self,
        now: Time,
        client: Client,
        answer: SnapshotAnswer,
        out: &mut Outputs,
    ) {
        let outcome = match answer {
            SnapshotAnswer::Damaged(blocks) => StoreOutcome::BadBlocks { blocks },
            SnapshotAnswer::Refused(refusal) => StoreOutcome::Refused(refusal),
            _ => StoreOutcome::Refused(StoreRefusal::Unknown),
        };
        self.tell_owner(now, client, outcome, out);
    }

    fn tell_owner(&mut self, now: Time, client: Client, outcome: StoreOutcome, out: &mut Outputs) {
        if let Client::Owner { copy, epoch, number } = client {
            self.stored(now, copy, OrderToken { source: OrderSource::Owner(epoch), number }, outcome, out);
        }
    }

    fn finish_part(&mut self, number: u64, part: usize, result: BlockResult) {
        let Some(request) = self.reader.requests.get_mut(&number) else { return };
        request.results[part] = Some(result);
        if request.results.iter().all(Option::is_some)
            && let Some(SessionRequest { session, tag, results }) = self.reader.requests.remove(&number)
        {
            let result = split::join(results.into_iter().flatten());
            self.work.push_back(Work::Complete { session, tag, result });
        }
    }
}
