//! Cuts a snapshot into chunks for a follower, and joins them there.

use crate::raft_types::{Snapshot, SnapshotMeta, Vote};
use crate::wire::SNAPSHOT_CHUNK_BYTES;
use crate::wire::raft::{ChunkMeta, InstallSnapshotRequest, SnapshotMismatch, SnapshotSegmentId};

/// Returns the requests that carry a snapshot. An encoded map is never empty.
pub(crate) fn chunks(vote: Vote, snapshot: &Snapshot) -> impl Iterator<Item = InstallSnapshotRequest> {
    let Snapshot { meta, snapshot: bytes } = snapshot;
    // Another leader may have encoded the same map in other bytes.
    let id = format!("{}-{}", vote.leader_id, meta.last_log_id.map_or(0, |id| id.index));

    bytes.chunks(SNAPSHOT_CHUNK_BYTES).enumerate().map(move |(number, data)| {
        let offset = number * SNAPSHOT_CHUNK_BYTES;
        let meta = ChunkMeta {
            last_log_id: meta.last_log_id,
            last_membership: meta.last_membership.clone(),
            snapshot_id: id.clone(),
        };
        let done = offset + data.len() == bytes.len();
        InstallSnapshotRequest { vote, meta, offset: offset as u64, data: data.to_vec(), done }
    })
}

/// The part of a snapshot that has arrived.
#[derive(Default)]
pub(crate) struct Arrival {
    id: String,
    bytes: Vec<u8>,
}

impl Arrival {
    /// Adds a chunk, and returns the snapshot after its last one. A sender may repeat a chunk whose answer it has missed.
    pub(crate) fn add(
        &mut self,
        chunk: InstallSnapshotRequest,
    ) -> Result<Option<Snapshot>, SnapshotMismatch> {
        let InstallSnapshotRequest { meta, offset, data, done, .. } = chunk;
        let id = meta.snapshot_id;
        if offset > 0 && (id != self.id || offset > self.bytes.len() as u64) {
            let expect = SnapshotSegmentId { id: id.clone(), offset: 0 };
            return Err(SnapshotMismatch { expect, got: SnapshotSegmentId { id, offset } });
        }

        self.id = id;
        self.bytes.truncate(offset as usize);
        self.bytes.extend(data);

        let meta = SnapshotMeta { last_log_id: meta.last_log_id, last_membership: meta.last_membership };
        Ok(done.then(|| Snapshot { meta, snapshot: std::mem::take(self).bytes.into() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(fill: u8) -> Snapshot {
        let bytes = (0..SNAPSHOT_CHUNK_BYTES * 5 / 2).map(|at| (at / 1000) as u8 ^ fill).collect();
        Snapshot { meta: SnapshotMeta::default(), snapshot: bytes }
    }

    /// A step names one of two snapshots and the number of its chunk.
    #[test]
    fn only_the_chunks_of_one_snapshot_in_their_order_make_a_snapshot() {
        for (steps, expected) in [
            ("a0 a1 a2", Ok('a')),
            ("a0 a1 a1 a2", Ok('a')),
            ("a0 a1 b0 b1 b2", Ok('b')),
            ("a0 a2", Err(())),
            ("a0 b0 a1", Err(())),
            ("a0 a1 a2 a2", Err(())),
        ] {
            let mut arrival = Arrival::default();
            let outcomes = steps.split(' ').map(|step| {
                let [name, number] = step.as_bytes().try_into().unwrap();
                let chunk =
                    chunks(Vote::new(name.into(), 1), &snapshot(name)).nth(usize::from(number - b'0'));
                arrival.add(chunk.unwrap()).map(|whole| whole.map(|it| it.snapshot)).map_err(drop)
            });
            let last = Vec::from_iter(outcomes).pop().unwrap();
            assert!(last == expected.map(|name| Some(snapshot(name as u8).snapshot)), "{steps}");
        }
    }
}
