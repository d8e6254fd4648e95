//! The control plane's handle to the data threads. It presents them as a single engine.

use crate::mail::{Mail, Mailboxes};
use holdfast_cluster::ClusterMap;
use holdfast_disk::OpenDisk;
use holdfast_engine::shards::{Dispatcher, Layout};
use holdfast_engine::status::{DiskStatus, EngineStatus};
use holdfast_engine::{DiskOpen, Engine, Input};
use holdfast_types::{
    ConnectionId, DiskId, HostId, ProcessId, ProcessIncarnation, SegmentKey, SessionId, Time, VolumeId,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// Interval at which a query checks whether its shard hangs.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// See [`Dispatcher::latest`].
pub(crate) type LatestMap = (Arc<Layout>, Arc<ClusterMap>);

/// A handle for sending commands to the data threads, which end with its last clone. Commands never wait for room,
/// because they are rare and carry no block data.
#[derive(Clone)]
pub struct DataHandle(Arc<Shards>);

struct Shards {
    /// No shard takes this lock.
    dispatcher: Mutex<Dispatcher>,
    latest_map: watch::Sender<LatestMap>,
    mailboxes: Mailboxes,
}

impl Drop for Shards {
    fn drop(&mut self) {
        self.mailboxes.post_to_all(|| Mail::Stop);
    }
}

impl DataHandle {
    pub(crate) fn new(dispatcher: Dispatcher, mailboxes: Mailboxes) -> Self {
        Self(Arc::new(Shards {
            latest_map: watch::Sender::new(dispatcher.latest()),
            dispatcher: Mutex::new(dispatcher),
            mailboxes,
        }))
    }

    pub(crate) fn latest_map(&self) -> watch::Receiver<LatestMap> {
        self.0.latest_map.subscribe()
    }

    /// Sends an input of the control plane to the engines that it concerns. A map applies to all requests that
    /// initiators send after this call.
    pub fn input(&self, input: Input) {
        // The lock is held while posting, so that all shards get their inputs in one order.
        let mut dispatcher = self.0.dispatcher.lock();
        let is_map = matches!(input, Input::Map(_));
        let inputs = dispatcher.dispatch(input);
        // Publish the map to all shards before the first shard acts on it.
        if is_map {
            self.0.latest_map.send_replace(dispatcher.latest());
        }
        for (shard, input) in inputs {
            self.0.mailboxes.post(shard, Mail::Input(input));
        }
    }

    /// See [`Dispatcher::begins_renewal`].
    pub fn begins_renewal(&self, ended: ProcessIncarnation) -> bool {
        self.0.dispatcher.lock().begins_renewal(ended)
    }

    /// Replaces the set of peers.
    pub fn set_peers(&self, peers: &BTreeMap<HostId, SocketAddr>) {
        self.0.mailboxes.post_to_all(|| Mail::Peers(peers.clone()));
    }

    /// Serves a VM's disks on the socket of its process, until the sender of `closed` is dropped.
    pub fn serve_vm(&self, process: ProcessId, listener: UnixListener, closed: oneshot::Receiver<()>) {
        let shard = self.0.mailboxes.working_shard(process.0 as usize);
        self.0.mailboxes.post(shard, Mail::ServeVm { process, listener, closed });
    }

    /// Returns true if every data thread has worked since the last call. Call it regularly, because it also closes the
    /// peers' connections to a thread that hangs.
    pub fn probe(&self) -> bool {
        self.0.mailboxes.probe()
    }

    /// Posts to all shards. The channel closes when all have answered or declined.
    fn ask<T>(&self, mail: impl Fn(mpsc::UnboundedSender<T>) -> Mail) -> mpsc::UnboundedReceiver<T> {
        let (answer, answers) = mpsc::unbounded_channel();
        self.0.mailboxes.post_to_all(|| mail(answer.clone()));
        answers
    }

    /// Reads all engines after their earlier inputs. Returns `None` if a data thread has exited.
    async fn query<T: Send + 'static>(&self, read: fn(&Engine) -> T, merge: fn(T, T) -> T) -> Option<T> {
        let mut answers =
            self.ask(|answer| Mail::Query(Box::new(move |engine| drop(answer.send(read(engine))))));
        let mut merged = answers.recv().await?;
        for _ in self.0.mailboxes.shards().skip(1) {
            merged = merge(merged, answers.recv().await?);
        }
        Some(merged)
    }

    /// Reads the engines that do not hang. Returns `None` if all engines hang.
    async fn query_working<T: Send + 'static>(
        &self,
        read: fn(&Engine) -> T,
        merge: fn(T, T) -> T,
    ) -> Option<T> {
        let mailboxes = &self.0.mailboxes;
        let mut answers = Vec::new();
        for shard in mailboxes.shards().filter(|shard| !mailboxes.hangs(*shard)) {
            let (answer, mut wait) = oneshot::channel();
            mailboxes.post(shard, Mail::Query(Box::new(move |engine| drop(answer.send(read(engine))))));
            while !mailboxes.hangs(shard) {
                if let Ok(answer) = tokio::time::timeout(HANG_CHECK_INTERVAL, &mut wait).await {
                    answers.extend(answer);
                    break;
                }
            }
        }
        answers.into_iter().reduce(merge)
    }

    /// Returns the state of the disks whose shards do not hang.
    pub async fn partial_disk_status(&self) -> Option<DiskStatus> {
        self.query_working(Engine::disk_status, DiskStatus::merge).await
    }

    /// Returns the start of each volume's oldest unanswered request, from the shards that do not hang.
    pub async fn oldest_requests(&self) -> Vec<(VolumeId, Time)> {
        self.query_working(Engine::oldest_requests, |one, other| [one, other].concat())
            .await
            .unwrap_or_default()
    }

    /// Returns the status of all engines, or `None` if a data thread has exited.
    pub async fn status(&self) -> Option<EngineStatus> {
        self.query(Engine::status, EngineStatus::merge).await
    }

    /// Returns the state of the disks, or `None` if a data thread has exited.
    pub async fn disk_status(&self) -> Option<DiskStatus> {
        self.query(Engine::disk_status, DiskStatus::merge).await
    }

    /// Returns whether the initiator of a session is still alive. `None` means unknown; the caller should retry.
    pub async fn initiator_is_alive(&self, session: SessionId) -> Option<bool> {
        let connection = ConnectionId(session.0);
        self.ask(|answer| Mail::PingInitiator { connection, answer }).recv().await.unwrap_or(Some(false))
    }

    /// See [`Engine::is_logged_in`].
    pub async fn is_logged_in(&self, connection: ConnectionId) -> Option<bool> {
        let mut answers = self.ask(|answer| {
            Mail::Query(Box::new(move |engine| {
                if let Some(is_logged_in) = engine.is_logged_in(connection) {
                    let _ = answer.send(is_logged_in);
                }
            }))
        });
        answers.recv().await
    }

    /// Returns those of the segments for which [`Engine::owns_empty`] is true.
    pub async fn owned_and_empty(&self, segments: &[SegmentKey]) -> Vec<SegmentKey> {
        let mut answers = self.ask(|answer| {
            let mut segments = segments.to_vec();
            Mail::Query(Box::new(move |engine| {
                segments.retain(|segment| engine.owns_empty(*segment));
                let _ = answer.send(segments);
            }))
        });

        let mut empty = Vec::new();
        while let Some(of_shard) = answers.recv().await {
            empty.extend(of_shard);
        }
        empty
    }

    /// Attaches a disk to its shard.
    pub fn attach(&self, disk: DiskId, file: OpenDisk, open: DiskOpen) {
        let shard = self.0.dispatcher.lock().assign_disk(disk);
        tracing::info!(%disk, shard = shard.0, "disk attached");
        self.0.mailboxes.post(shard, Mail::Attach { disk, file, open });
    }

    /// Closes a disk and waits until it can be opened again.
    pub async fn detach(&self, disk: DiskId) {
        let Some(shard) = self.0.dispatcher.lock().layout().of_disk(disk) else { return };
        let (answer, wait) = oneshot::channel();
        self.0.mailboxes.post(shard, Mail::Detach { disk, answer });
        let _ = wait.await;
    }

    /// Writes all currently committed data back to the extents.
    pub async fn checkpoint(&self) {
        let mut answers = self.ask(Mail::Checkpoint);
        while answers.recv().await.is_some() {}
    }
}
