//! Renews the leases of this host's guests, and sends them to the watchdog.
//!
//! The renewals run on a thread of their own. A stall of the control thread must not freeze guests while their host counts
//! as up.

use super::LocalVms;
use crate::watchdog::{Guest, Watchdog};
use holdfast_agent::{Leases, RENEW_INTERVAL, lease_length};
use holdfast_data::boot_time;
use holdfast_director::ha::Contact;
use holdfast_events::VmEvent;
use holdfast_host::Shared;
use holdfast_types::{ProcessId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// Pause after a new map, which limits the work while the map changes fast.
const MAP_DELAY: Duration = Duration::from_millis(10);
/// Time for which a new process may be stopped before it counts as frozen. It waits for its first lease.
const FIRST_LEASE_WITHIN: Duration = Duration::from_secs(3);

/// A request to extend the leases for a planned stop.
struct StopRequest {
    /// The time before the stop was proposed.
    asked_at: Time,
    /// A channel that closes when the watchdog has the longer leases.
    done: oneshot::Sender<()>,
}

/// The handle of the thread. Dropping it ends the renewals.
pub struct LeaseThread(mpsc::Sender<StopRequest>);

impl LeaseThread {
    /// See [`Leases::extend_for_stop`].
    pub async fn extend_for_stop(&self, asked_at: Time) {
        let (done, wait) = oneshot::channel();
        // Without the thread, the leases only end sooner.
        _ = self.0.send(StopRequest { asked_at, done }).await;
        _ = wait.await;
    }
}

/// Starts the thread. The future fails if it ends.
pub fn start(
    shared: Arc<Shared>,
    vms: Arc<LocalVms>,
) -> std::io::Result<(LeaseThread, impl Future<Output = anyhow::Result<()>>)> {
    let (sender, stops) = mpsc::channel(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new()
        .name("leases".into())
        .spawn(move || runtime.block_on(renew(shared, vms, stops)))?;
    Ok((LeaseThread(sender.clone()), async move {
        sender.closed().await;
        anyhow::bail!("the thread that renews the leases of the guests has ended")
    }))
}

pub(super) fn contact(shared: &Shared) -> Contact {
    let others = shared.peers.heartbeats().statuses().into_iter().filter(|(host, _)| *host != shared.host);
    let heard = others.map(|(host, said)| (host, !said.down.contains(&shared.host))).collect();
    Contact { voter_sets: shared.control.voter_sets(), heard }
}

/// A lease is the time for which a guest may run without its host hearing from the cluster. A grant is a map that a
/// majority has confirmed, and counts from the time at which it was asked for. A stop request extends the leases before
/// the daemon exits.
async fn renew(shared: Arc<Shared>, vms: Arc<LocalVms>, mut stops: mpsc::Receiver<StopRequest>) {
    let mut leases = Leases::new(shared.host);
    let mut watchdog = Watchdog::new(shared.dir.vms(), shared.host);
    let mut grants = JoinSet::new();
    let mut stopping = None;
    let mut maps = shared.control.map();
    let mut confirmations = JoinSet::new();
    let mut freezes = Freezes { earlier: watchdog.frozen_guests().await, ..Freezes::default() };

    loop {
        let before = Vec::from_iter(leases.processes());
        let map = shared.map();
        if leases.renew(boot_time(), &map, &contact(&shared)) && grants.is_empty() {
            let control = shared.control.clone();
            let lease = Duration::from_nanos(lease_length(map.takeover_time()).0);
            grants.spawn(async move { (boot_time(), control.linearizable_map_within(lease).await) });
        }

        let as_unit = vms.driver.get().is_some_and(|driver| driver.processes.host().systemd);
        let watched = watchable_processes(&vms);
        let is_told = watchdog.tell(&guests(&vms, &leases), as_unit).await;
        vms.renewals.send_replace(is_told);
        vms.watched.send_replace(watched);
        freezes.update(&shared, &vms, &leases, &before);

        // Until the running processes are adopted, the renewals may leave the watchdog out, so confirm nothing before
        // that. A failed proposal is repeated.
        confirmations.try_join_next();
        if is_told
            && vms.driver.get().is_some()
            && confirmations.is_empty()
            && let Some(command) = leases.confirmation(&map)
        {
            let control = shared.control.clone();
            confirmations.spawn(async move {
                _ = control.propose(command).await;
                control.linearizable_map().await;
            });
        }

        // The attempt to send the extended leases to the watchdog is over. Dropping the sender lets a waiting stop go on.
        drop(stopping.take());
        tokio::select! {
            Some(Ok((asked_at, Some(map)))) = grants.join_next() => leases.grant(asked_at, &map),
            // A new process gets its lease while its QEMU starts.
            Ok(()) = maps.changed() => tokio::time::sleep(MAP_DELAY).await,
            () = vms.renew_now.notified() => {}
            stop = stops.recv() => {
                let Some(StopRequest { asked_at, done }) = stop else { return };
                // A daemon that has just started may have no leases yet.
                if let Some(Ok((asked_at, Some(map)))) = grants.join_next().await {
                    leases.grant(asked_at, &map);
                }
                leases.extend_for_stop(asked_at);
                stopping = Some(done);
            }
            () = tokio::time::sleep(Duration::from_nanos(RENEW_INTERVAL.0)) => {}
        }
    }
}

fn watchable_processes(vms: &LocalVms) -> BTreeSet<ProcessId> {
    let answered = vms.all().into_iter().flatten().filter(|it| it.state().borrow().is_watchable());
    answered.map(|it| ProcessId(it.launch().process)).collect()
}

/// Lists the running processes, and the others that have a lease. A frozen process must be thawed before it can be adopted.
fn guests(vms: &LocalVms, leases: &Leases) -> Vec<Guest> {
    let mut pids = BTreeMap::from_iter(leases.processes().map(|process| (process, None)));
    let running = vms.all().into_iter().flatten().filter(|it| it.state().borrow().exit_reason().is_none());
    pids.extend(running.map(|it| (ProcessId(it.launch().process), it.pid())));
    pids.into_iter()
        .map(|(process, pid)| Guest { process, pid, lease_ends: leases.end(process).map(|end| end.0) })
        .collect()
}

/// The knowledge from which this daemon tells which guests are frozen.
#[derive(Default)]
struct Freezes {
    /// The processes that the watchdog had frozen when this daemon started, until they are adopted.
    earlier: BTreeSet<ProcessId>,
    /// The time since which each process has no lease from this daemon.
    without_lease: BTreeMap<ProcessId, Instant>,
}

impl Freezes {
    /// Publishes the frozen guests, and logs the new ones. `before` has the processes that had a lease a moment ago.
    fn update(&mut self, shared: &Shared, vms: &LocalVms, leases: &Leases, before: &[ProcessId]) {
        let known = vms.frozen.borrow().clone();
        let mut frozen = BTreeSet::new();
        let without_lease = std::mem::take(&mut self.without_lease);

        for process in vms.all().into_iter().flatten().filter(|it| it.state().borrow().is_alive()) {
            let id = ProcessId(process.launch().process);
            let was_frozen = self.earlier.remove(&id);
            if leases.end(id).is_none() {
                let since = *self
                    .without_lease
                    .entry(id)
                    .or_insert(without_lease.get(&id).copied().unwrap_or_else(Instant::now));
                let has_lost_lease = was_frozen || known.contains(&id) || before.contains(&id);
                let is_lease_overdue = since.elapsed() >= FIRST_LEASE_WITHIN;
                if has_lost_lease || is_lease_overdue && process.is_stopped() {
                    frozen.insert(id);
                }
            }

            if was_frozen || frozen.contains(&id) && !known.contains(&id) {
                shared
                    .events
                    .record(VmEvent::Frozen.of(super::view::current_name(&shared.map(), &process.launch())));
            }
        }

        vms.frozen.send_replace(frozen);
    }
}
