//! The liveness thread. It runs heartbeats, failure detection, Raft, and the connections that they need.
//!
//! Other hosts declare this host dead when this thread is silent for one second. Therefore **nothing runs here
//! that waits for a file or another thread, or that takes longer with more volumes or VMs**
//! (docs/design/control-plane.md#the-liveness-thread). Such work goes to the control thread, or to a blocking task.
//!
//! [`Liveness`] can start only the tasks that belong here, and none of them can reach the control thread's
//! state. tests/tests/repository/tidy.rs checks the sources, and tests/tests/control/load.rs checks a running daemon.

pub mod heartbeat;
pub mod probes;
pub mod rpc;

use bytes::Bytes;
use heartbeat::Heartbeats;
use holdfast_consensus::{Control, ControlConfig, Director};
use holdfast_net::{Accepted, Identity, Listener, Purpose, Refusals};
use holdfast_types::HostId;
use rpc::RpcClient;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};

/// The running thread. Dropping it ends all its tasks.
pub struct LivenessThread {
    runtime: Handle,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl LivenessThread {
    pub fn start() -> io::Result<Self> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().thread_name("map-worker").enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("liveness".into()).spawn(move || {
            let _ = runtime.block_on(stopped);
            runtime.shutdown_background();
        })?;
        Ok(Self { runtime: handle, running: Some((stop, thread)) })
    }

    pub fn handle(&self) -> Liveness {
        Liveness(self.runtime.clone())
    }
}

impl Drop for LivenessThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // A panic has already been printed, and the daemon is exiting anyway.
            let _ = thread.join();
        }
    }
}

/// Work from another host that the control thread must do.
pub enum PeerWork {
    /// An encoded `HostRequest`.
    Request { from: HostId, request: Bytes, reply: oneshot::Sender<Result<Bytes, rpc::NoReply>> },
    /// A connection that carries a VM's console, screen or memory.
    Stream(Box<Accepted>),
}

/// A handle that starts tasks on the liveness thread. Cheap to clone.
#[derive(Clone)]
pub struct Liveness(Handle);

impl Liveness {
    /// Listens for other hosts. Their handshakes run on the liveness thread.
    pub async fn listen(
        &self,
        address: SocketAddr,
        identity: Identity,
        refusals: Refusals,
    ) -> anyhow::Result<Listener> {
        Ok(self.0.spawn(async move { Listener::bind(address, &identity, &refusals) }).await??)
    }

    /// Creates a client whose connections run on the liveness thread, whichever thread sends a request.
    pub fn rpc_client(&self, identity: Identity) -> RpcClient {
        RpcClient::new(identity, self.0.clone())
    }

    /// Starts this host's member of the Raft group.
    pub async fn start_raft(&self, config: ControlConfig, rpc: RpcClient) -> anyhow::Result<Control> {
        Ok(self.0.spawn(Control::start(config, Arc::new(rpc))).await??)
    }

    /// Starts probing the other threads, and returns the results.
    pub fn probe(&self, probed: probes::Probed) -> watch::Receiver<holdfast_cluster::ServiceReport> {
        let (reports, latest) = watch::channel(Default::default());
        self.0.spawn(probes::run(probed, reports));
        latest
    }

    /// Sends heartbeats and detects failures. Returns only if the task panics or Raft has ended.
    pub async fn run_director(self, director: Director) -> anyhow::Result<()> {
        Ok(self.0.spawn(director.run()).await?)
    }

    /// Serves the connections of other hosts, and passes everything but heartbeats and Raft to `work`. Returns
    /// only if the task panics.
    pub async fn serve_peers(
        self,
        listener: Listener,
        control: Control,
        heartbeats: Arc<Heartbeats>,
        work: mpsc::Sender<PeerWork>,
    ) -> anyhow::Result<()> {
        Ok(self.0.spawn(accept(listener, control, heartbeats, work)).await?)
    }
}

async fn accept(
    listener: Listener,
    control: Control,
    heartbeats: Arc<Heartbeats>,
    work: mpsc::Sender<PeerWork>,
) {
    loop {
        let accepted = listener.accept().await;
        match accepted.purpose {
            Purpose::Heartbeat => {
                tokio::spawn(heartbeats.clone().serve(accepted.host, accepted.path, accepted.stream));
            }
            Purpose::Control => {
                tokio::spawn(rpc::serve(accepted.host, accepted.stream, control.clone(), work.clone()));
            }
            // If the control thread is too far behind, close the connection. Its user sees an error.
            Purpose::Console | Purpose::Screen | Purpose::Memory | Purpose::Throughput => {
                drop(work.try_send(PeerWork::Stream(Box::new(accepted))));
            }
            // These connections do not belong here: the data thread's own listener handles `Data` and `Bulk`,
            // and `Listener` handles `Relay` internally.
            Purpose::Data | Purpose::Bulk | Purpose::Relay => {}
        }
    }
}
