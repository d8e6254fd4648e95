//! Imitates bugs that break an invariant (docs/design/copies.md#broken-invariants). Only scripted tests use these, never a random seed.

use crate::failure::Failure;
use crate::world::World;
use holdfast_engine::{Input, Lane, PeerConnection};
use holdfast_replication::{Body, Envelope, Message, wire};
use holdfast_types::{DiskId, Epoch, LogPosition, Lsn, Record, RecordBody, ReplicaRef, SegmentKey};

impl World {
    /// Makes the journal of an open disk lack its reserve.
    pub fn overdraw_journal(&mut self, disk: DiskId) -> Result<(), Failure> {
        let at = self.shard_of_disk(disk).expect("the disk is attached");
        let now = self.local_time(at.host);
        self.faults.declared_lost.insert(disk);

        let engine = &mut self.shard(at).expect("the daemon runs").engine;
        engine.with_store(now, disk, &mut Vec::new(), |store, _| store.overdraw_journal());
        self.run_engine(at, Input::Timer)
    }

    /// Sends an idle copy an append that contradicts its last write, as from a faulty owner of the next epoch.
    pub fn contradict_log(&mut self, segment: SegmentKey, copy: ReplicaRef) -> Result<(), Failure> {
        let at = self.shard_of_disk(copy.disk).expect("the disk is attached");
        let replicas = self.shard(at).expect("the daemon runs").engine.status().replicas;
        let (.., status) = replicas.iter().find(|(key, ..)| *key == segment).expect("the copy runs");

        let epoch = Epoch(status.sealed.0 + 1);
        let prev = LogPosition { lsn: Lsn(status.last.lsn.0 - 1), ..status.last };
        let position = LogPosition { epoch, ..status.last };
        let records = vec![Record { position, body: RecordBody::Start, request: None }];
        let body = Body::Append { prev, records, commit: Lsn(0) };
        let frame = wire::encode(&Message::Replication(Envelope { segment, epoch, replica: copy, body }));

        // The simulated links do not use this lane, so no newer connection has replaced this one.
        let from =
            PeerConnection { host: self.owner_of(segment), shard: at.shard, lane: Lane::Bulk, number: 0 };
        self.run_engine(
            at,
            Input::Frame { from, header: frame.header, payload: frame.payload.concat().into() },
        )
    }
}
