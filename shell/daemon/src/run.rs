//! Starts a host: locks the data directory, binds the listeners, starts the data and liveness threads, and
//! runs the control thread until shutdown.
//!
//! The configuration is checked, and the ports for initiators and other hosts are bound, before any disk is
//! opened. The API and metrics ports are bound later, by a task of the control thread.

use crate::services::Services;
use crate::{control, files};
use anyhow::Context;
use holdfast_consensus::{Control, ControlConfig, Timings};
use holdfast_data::{DataHandle, DataOptions, Portal, PortalSocket};
use holdfast_disk::Backend;
use holdfast_engine::{EngineConfig, FrontEndKind};
use holdfast_host::Shared;
use holdfast_host::callers::AcceptedTokens;
use holdfast_host::config::{Config, DataDir, RunOptions};
use holdfast_host::events::Events;
use holdfast_host::events::log::EventLog;
use holdfast_host::liveness::heartbeat::Heartbeats;
use holdfast_host::liveness::rpc::RpcClient;
use holdfast_host::liveness::{Liveness, LivenessThread};
use holdfast_host::membership::members;
use holdfast_host::rpc::peers::PeerClient;
use holdfast_host::system::programs::BackupProgram;
use holdfast_nbd_client::TRUSTED_SOCKET;
use holdfast_net::activation::ActivatedSockets;
use holdfast_net::{Authority, Identity, LocalUsers, Purpose, Refusals};
use holdfast_qemu::DiskSockets;
use holdfast_replication::{OwnerConfig, ReplicaConfig};
use holdfast_storage::disks::{LocalDisks, fresh_nonce};
use holdfast_store::{PAGE_CACHE_BYTES, StoreConfig};
use holdfast_types::{HostId, ProcessId};
use std::fs::DirBuilder;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Time for which an ending daemon waits for its blocking tasks, whose disk may hang.
const EXIT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
const ADDRESS_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(250);

/// Runs a host until it receives a stop request or a termination signal.
pub fn run(options: &RunOptions) -> anyhow::Result<()> {
    files::keep_files_private();
    // Read the socket activation environment once, before any thread starts.
    let mut activated = ActivatedSockets::take();
    let liveness = LivenessThread::start()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(run_host(options, &mut activated, liveness.handle()));
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    result
}

/// Starts the daemon from its data directory: opens the sockets, starts the data threads and the control plane, and then
/// runs the control thread until the host stops. `activated` has the sockets that systemd has passed in.
async fn run_host(
    options: &RunOptions,
    activated: &mut ActivatedSockets,
    liveness: Liveness,
) -> anyhow::Result<()> {
    let dir = DataDir::new(&options.dir);
    let config = dir.load_config()?;
    dir.check_format()?;
    let _lock = dir.lock()?;

    let identity = Identity::load(&dir.identity())?;
    let host = identity.host();
    let accepted = accepted_tokens(&dir)?;
    let events = Events::new(EventLog::open(&dir.events(), host.0)?);

    let front_ends = open_front_ends(activated, &config, &dir)?;

    wait_for_address(&config).await;
    stay_out_if_duplicate(&dir, &liveness).await;
    let refusals = Refusals::default();
    let listener = liveness.listen(config.host_address(), identity.clone(), refusals.clone()).await?;
    let peer_address = data_address(config.host_address())?;

    let engine = engine_config(host, &config, &dir);

    let initiators_most = files::raise_limit();
    let (backend, why) = Backend::from_env()?;
    tracing::info!(why, shards = engine.shards, "disk I/O backend");
    let data_options = DataOptions {
        engine: engine.clone(),
        identity: identity.clone(),
        peer_address,
        refusals: refusals.clone(),
        front_ends,
        local_users: LocalUsers::resolve(&config.local_users),
        max_initiators: initiators_most,
        backend,
        busy_poll: config.busy_poll,
    };
    let (data, reports) = holdfast_data::start(data_options).await?;
    let disk_sockets = Arc::new(disk_sockets(&dir, data.clone()));

    let caller = liveness.rpc_client(identity.clone());
    let control = start_control(&liveness, &dir, host, &caller).await?;
    let events = events.with_names_from(control.map());
    let heartbeats = Heartbeats::new(identity.clone(), events.clone());
    let (peers, own_requests) = PeerClient::new(host, control.map(), caller, heartbeats, refusals);

    let options = options.clone();
    let replies = Default::default();
    let shared = Shared {
        host,
        dir,
        config,
        options,
        engine,
        identity,
        control,
        peers,
        data,
        replies,
        events,
        tasks: Default::default(),
        backup_program: BackupProgram::open(),
        incarnation: Default::default(),
        is_new: Default::default(),
    };
    let services = Services::new(shared, accepted, disk_sockets);
    let shared = &services.shared;

    if shared.control.has_lost_state() {
        shared.events.raft_state_lost(shared.control.damage());
    } else if let Some(damage) = shared.control.damage() {
        shared.events.raft_state_repaired(damage);
    }

    services.shared.is_new.store(shared.dir.load_bootstrap()?.is_some(), Ordering::Relaxed);
    members::init_roster(shared).await?;
    *services.disks.local.lock().await = LocalDisks::load(shared)?;
    control::run(services, reports, own_requests, listener, liveness).await
}

/// Returns the tokens that the API accepts at the start.
fn accepted_tokens(dir: &DataDir) -> anyhow::Result<AcceptedTokens> {
    let accepted = AcceptedTokens::new(dir.load_admin_token()?);
    Ok(match Authority::load(&dir.identity()) {
        Ok(authority) => accepted.with_sessions(holdfast_access::trust::session_secret(&authority)),
        Err(error) => {
            tracing::warn!(%error, "cannot accept web console sessions that were started on other hosts");
            accepted
        }
    })
}

/// Opens the iSCSI and NBD listeners, and warns of sockets from systemd that none of them uses.
fn open_front_ends(
    activated: &mut ActivatedSockets,
    config: &Config,
    dir: &DataDir,
) -> anyhow::Result<Vec<Portal>> {
    let mut front_ends = Vec::new();
    for (kind, name, address) in [
        (FrontEndKind::Iscsi, "iscsi", config.iscsi_address()),
        (FrontEndKind::Nbd, "nbd", config.nbd_address()),
    ] {
        front_ends.extend(portals(activated, kind, name, &config.with_local_address(address))?);
    }
    front_ends.push(trusted_portal(&dir.vms().join(TRUSTED_SOCKET))?);

    for left in activated.left_over() {
        tracing::warn!(
            left,
            "a socket passed by systemd is not served: make the ports in holdfast.socket match [ports] in \
             holdfast.toml"
        );
    }
    Ok(front_ends)
}

fn engine_config(host: HostId, config: &Config, dir: &DataDir) -> EngineConfig {
    let cache_bytes = (holdfast_qemu::host_memory_mib() << 20) * config.metadata_cache_percent / 100;
    let reads = holdfast_host::config::Reads::here(config.reads);
    tracing::info!("{reads}");

    EngineConfig {
        host,
        shards: config.shards_for(disk_count(dir)),
        owner: OwnerConfig { reads: reads.check(), ..OwnerConfig::default() },
        replica: ReplicaConfig::default(),
        store: StoreConfig {
            page_cache_bytes: PAGE_CACHE_BYTES.max(cache_bytes as usize),
            ..StoreConfig::default()
        },
        iscsi_needs_chap: config.iscsi_needs_chap(),
    }
}

/// Waits until the host has its configured address. A late bond or switch must not end the daemon. Until then the daemon
/// talks to no other host: nobody could reach it, and it may run on a copy of the real host.
async fn wait_for_address(config: &Config) {
    if let Err(error) = config.check_address() {
        tracing::warn!("{error}");
    }
    while config.check_address().is_err() {
        tokio::time::sleep(ADDRESS_POLL_INTERVAL).await;
    }
}

/// Never returns if a daemon with this identity runs elsewhere. If this copy exited or retried instead, it would take the
/// real host's place when the real host restarts.
async fn stay_out_if_duplicate(dir: &DataDir, liveness: &Liveness) {
    if let Some(member) = members::find_duplicate(dir, liveness).await {
        tracing::error!(
            "host {member} reaches another daemon with this identity, so this host is a copy and serves nothing; to move \
             the host here, stop the other daemon and restart this one"
        );
        std::future::pending().await
    }
}

/// Returns the number of disks that the host has now. An unreadable list is reported later, when the disks are opened.
fn disk_count(dir: &DataDir) -> usize {
    let listed = dir.load_disks().map_or(0, |disks| disks.len());
    let first = dir.load_bootstrap().ok().flatten().map_or(0, |bootstrap| bootstrap.disks.len());
    listed.max(first)
}

/// Starts this host's member of the Raft group.
async fn start_control(
    liveness: &Liveness,
    dir: &DataDir,
    host: HostId,
    caller: &RpcClient,
) -> anyhow::Result<Control> {
    // A host without `bootstrap.json` has completed its first start, so it has been a member of the Raft
    // group.
    let was_member = dir.load_bootstrap()?.is_none();
    // If the member list is unreadable, assume that there are other hosts. The error is handled later.
    let has_others = dir.load_members().ok().flatten().is_none_or(|m| m.members.len() > 1);
    let returning = (was_member && has_others).then(fresh_nonce);
    let config = ControlConfig { host, dir: dir.control(), timings: Timings::default(), returning };
    let control = liveness.start_raft(config, caller.clone()).await?;
    if was_member && !has_others && !control.has_joined().await {
        // The only host of the cluster has lost its Raft state. Fail instead of waiting forever, because no
        // other host can readmit it.
        anyhow::bail!(
            "the control plane database in {} is missing or empty, and this is the only host of its cluster: \
             restore control.redb from a backup of this host",
            dir.control().display()
        );
    }
    Ok(control)
}

/// Creates the listeners for one protocol. If all `addresses` are loopback addresses, only this host is
/// served, even if systemd passed a socket that other hosts can reach.
fn portals(
    activated: &mut ActivatedSockets,
    kind: FrontEndKind,
    name: &str,
    addresses: &[SocketAddr],
) -> anyhow::Result<Vec<Portal>> {
    let listeners = activated.listen(name, addresses)?;
    let this_host_only = addresses.iter().all(|address| address.ip().is_loopback());
    let portal = |listener: TcpListener| {
        let socket = listener.local_addr()?;
        if this_host_only && !socket.ip().is_loopback() {
            tracing::warn!(
                %socket, "the {name} socket passed by systemd is reachable from other hosts, but [listen] in \
                     holdfast.toml allows only this host: their connections will be closed"
            );
        }
        Ok(Portal { kind, listener: PortalSocket::Tcp(listener), this_host_only })
    };
    listeners.into_iter().map(portal).collect()
}

/// Creates the NBD socket for the daemon's helpers. It serves every volume, so its directory is private.
fn trusted_portal(socket: &Path) -> anyhow::Result<Portal> {
    let bound = || {
        let folder = socket.parent().unwrap_or(socket);
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        // Remove the socket of an earlier daemon. This is safe because the data directory is locked.
        if let Err(error) = std::fs::remove_file(socket)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        UnixListener::bind(socket)
    };
    let listener = bound().with_context(|| format!("cannot listen on {}", socket.display()))?;
    Ok(Portal { kind: FrontEndKind::Nbd, listener: PortalSocket::Unix(listener), this_host_only: true })
}

/// Creates the disk sockets of the VM processes, and opens those of the processes that are already running.
fn disk_sockets(dir: &DataDir, data: DataHandle) -> DiskSockets {
    let sockets = DiskSockets::new(move |process, listener, closed| {
        data.serve_vm(ProcessId(process), listener, closed);
    });
    sockets.reopen(&dir.vms());
    sockets
}

fn data_address(host: SocketAddr) -> anyhow::Result<SocketAddr> {
    Purpose::Data.address(host).context("the host port is too high: the next one is used too")
}

#[cfg(test)]
mod tests;
