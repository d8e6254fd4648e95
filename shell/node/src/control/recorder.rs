//! The flight recorder's view of this node: what heartbeats say of the others, and which disks are ours.

use super::Shared;
use super::heartbeat::Heartbeats;
use holdfast_cluster::ClusterMap;
use holdfast_recorder::{Peer, RecordData, Recorder, SampleSource};
use holdfast_types::NodeId;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;

/// A ring has 64 MiB: whoever asks often waits, and takes no more memory.
static READERS: Semaphore = Semaphore::const_new(1);

struct Node {
    node: NodeId,
    heartbeats: Arc<Heartbeats>,
    map: watch::Receiver<Arc<ClusterMap>>,
    notes: Receiver<Vec<RecordData>>,
}

/// Records what becomes of this host, with those notes of others, for as long as the answer lives. A node that cannot goes on without.
pub fn start(shared: &Shared, notes: Receiver<Vec<RecordData>>) -> Option<Recorder> {
    let (heartbeats, map) = (shared.heartbeats.clone(), shared.control.map());
    let node = Node { node: shared.node, heartbeats, map, notes };
    let started = Recorder::start(shared.dir.recorder(), node);
    started.inspect_err(|error| tracing::warn!(%error, "the flight recorder does not start")).ok()
}

/// What somebody makes of this host's record. None: it cannot be read.
pub async fn read<T: Send + 'static>(
    shared: &Shared,
    with: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> Option<T> {
    let path = shared.dir.recorder();
    let reader = READERS.acquire().await.ok()?;
    let read = move || {
        // Until it has been read, whoever may have given it up.
        let _reader = reader;
        Some(with(&std::fs::read(path).ok()?))
    };
    spawn_blocking(read).await.ok()?
}

impl SampleSource for Node {
    fn peers(&mut self) -> Vec<Peer> {
        let map = self.map.borrow().clone();
        let (heard, packets) = (self.heartbeats.last_received(), self.heartbeats.packets());
        let peer = |node: &NodeId| {
            let (sent, lost) = packets.get(node).copied().unwrap_or_default();
            let silent_ms = heard.get(node).map(|at| at.elapsed().as_millis() as u64);
            Peer { node: node.0, silent_ms, sent, lost }
        };
        map.nodes.keys().filter(|node| **node != self.node).map(peer).collect()
    }

    fn disks(&mut self) -> Vec<PathBuf> {
        self.map.borrow().disks_of(self.node).map(|disk| PathBuf::from(&disk.path)).collect()
    }

    fn take_records(&mut self) -> Vec<RecordData> {
        self.notes.try_iter().flatten().collect()
    }
}
