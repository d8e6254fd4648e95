//! Answers the readers of all hosts from the local copies.

use crate::Engine;
use crate::io::{EngineEvent, Output, Outputs};
use holdfast_replication::{Message, ReplicationEvent};
use holdfast_types::{
    DiskId, HostId, OrderSource, OrderToken, RequestId, SegmentKey, SnapshotAnswer, SnapshotNumber,
    SnapshotOp, StoreOrder, StoreOutcome, StoreRefusal, Time,
};

/// Maximum number of operations in flight at the stores. Further requests are refused, and go to other copies.
const MAX_SERVING: usize = 4096;

impl Engine {
    pub(crate) fn serve_snapshot(
        &mut self,
        now: Time,
        from: (HostId, RequestId),
        segment: SegmentKey,
        op: SnapshotOp,
        out: &mut Outputs,
    ) {
        let copies = (segment, DiskId(0))..=(segment, DiskId(u128::MAX));
        let answers = |disk: &DiskId| self.disks.slots.get(disk).is_some_and(|slot| !slot.store.is_silent());
        let copy = self.copies.replicas.range(copies).find(|((_, disk), replica)| {
            let is_sound = replica.status().incomplete_since.is_none() && replica.breached_in().is_none();
            is_sound && answers(disk)
        });
        match copy.filter(|_| self.reader.serving.len() < MAX_SERVING) {
            Some((copy, _)) => self.serve_from(now, from, *copy, op, out),
            None => {
                let answer = SnapshotAnswer::Refused(StoreRefusal::Later);
                self.send(from.0, Message::SnapshotReply { id: from.1, answer }, out);
            }
        }
    }

    pub(super) fn serve_from(
        &mut self,
        now: Time,
        from: (HostId, RequestId),
        copy: (SegmentKey, DiskId),
        op: SnapshotOp,
        out: &mut Outputs,
    ) {
        self.reader.reads_served +=
            u64::from(matches!(op, SnapshotOp::Read { snapshot, .. } if snapshot != SnapshotNumber::LIVE));
        let number = self.reader.number();
        self.reader.serving.insert(number, from);
        self.store_order(
            now,
            copy,
            OrderToken { source: OrderSource::Reader, number },
            StoreOrder::Snapshot(op),
            out,
        );
    }

    pub(crate) fn snapshot_served(
        &mut self,
        copy: (SegmentKey, DiskId),
        number: u64,
        outcome: StoreOutcome,
        out: &mut Outputs,
    ) {
        let Some((to, id)) = self.reader.serving.remove(&number) else { return };
        let answer = outcome.into_snapshot_answer();
        if let (SnapshotAnswer::Damaged(blocks), Some(replica)) = (&answer, self.copies.replicas.get(&copy)) {
            let events = blocks
                .iter()
                .take(1)
                .map(|&block| ReplicationEvent::BadBlock { replica: replica.me(), block });
            out.extend(
                events.map(|event| Output::Event(EngineEvent::Replication { segment: copy.0, event })),
            );
        }
        self.send(to, Message::SnapshotReply { id, answer }, out);
    }
}
