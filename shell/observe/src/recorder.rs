//! Connects the flight recorder to this host's heartbeat data and disk list.

use holdfast_cluster::ClusterMap;
use holdfast_host::Shared;
use holdfast_host::liveness::heartbeat::Heartbeats;
use holdfast_host::rpc::host_requests;
use holdfast_recorder::{
    HOUR_MS, Peer, RecordData, Recorder, SampleSource, StatsRequest, Sums, archived_stats, records, stats,
};
use holdfast_types::HostId;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;

host_requests! {
    GetStats { asked: StatsRequest } -> Option<Vec<Sums>>;
}

/// Semaphore that allows one reader of the flight recorder at a time, because each reader loads a whole
/// ring file.
static READERS: Semaphore = Semaphore::const_new(1);

/// Aggregates this host's flight recorder data. Returns `None` if the recorder cannot be read.
pub async fn read_stats(shared: &Shared, asked: StatsRequest) -> Option<Vec<Sums>> {
    if asked.step_ms < HOUR_MS {
        return read(shared, move |ring| stats(records(ring), &asked)).await;
    }
    let path = shared.dir.recorder();
    as_only_reader(move || archived_stats(&path, &asked).ok()).await
}

struct Host {
    host: HostId,
    heartbeats: Arc<Heartbeats>,
    map: watch::Receiver<Arc<ClusterMap>>,
    notes: Receiver<Vec<RecordData>>,
}

/// Starts the flight recorder, which runs until the returned handle is dropped. Besides its own samples, it
/// stores the records that arrive on `notes`. Returns `None` on failure; the host then runs without a
/// recorder.
pub fn start(shared: &Shared, notes: Receiver<Vec<RecordData>>) -> Option<Recorder> {
    let heartbeats = shared.peers.heartbeats().clone();
    let map = shared.control.map();
    let host = Host { host: shared.host, heartbeats, map, notes };
    let started = Recorder::start(shared.dir.recorder(), host);
    started.inspect_err(|error| tracing::warn!(%error, "cannot start the flight recorder")).ok()
}

/// Calls `with` on the contents of the recorder's ring file. Returns `None` if the file cannot be read.
pub async fn read<T: Send + 'static>(
    shared: &Shared,
    with: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> Option<T> {
    let path = shared.dir.recorder();
    as_only_reader(move || Some(with(&std::fs::read(path).ok()?))).await
}

async fn as_only_reader<T: Send + 'static>(work: impl FnOnce() -> Option<T> + Send + 'static) -> Option<T> {
    let reader = READERS.acquire().await.ok()?;
    let read = move || {
        // Hold the permit until the read finishes, even if the caller is cancelled.
        let _reader = reader;
        work()
    };
    spawn_blocking(read).await.ok()?
}

impl SampleSource for Host {
    fn peers(&mut self) -> Vec<Peer> {
        let map = self.map.borrow().clone();
        let heard = self.heartbeats.last_received();
        let packets = self.heartbeats.packets();
        let peer = |host: &HostId| {
            let (sent, lost) = packets.get(host).copied().unwrap_or_default();
            let silent_ms = heard.get(host).map(|at| at.elapsed().as_millis() as u64);
            Peer { host: host.0, silent_ms, sent, lost }
        };
        map.hosts.keys().filter(|host| **host != self.host).map(peer).collect()
    }

    fn disks(&mut self) -> Vec<PathBuf> {
        self.map.borrow().disks_of(self.host).map(|disk| PathBuf::from(&disk.path)).collect()
    }

    fn take_records(&mut self) -> Vec<RecordData> {
        self.notes.try_iter().flatten().collect()
    }
}
