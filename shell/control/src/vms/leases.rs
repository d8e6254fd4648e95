//! Renews the leases of this host's guests, and tells them to the watchdog.
//!
//! This has a thread of its own. A stall of the control thread must not freeze guests while their node counts as up.

use crate::Shared;
use crate::services::Services;
use crate::watchdog::{Guest, Watchdog};
use holdfast_agent::{LEASE, Leases, RENEW_INTERVAL};
use holdfast_data::boot_time;
use holdfast_director::ha::Contact;
use holdfast_events::VmEvent;
use holdfast_types::{ProcessId, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// Pause after a new map, which limits the work while the map changes fast.
const MAP_DELAY: Duration = Duration::from_millis(10);

/// The time before a planned stop was proposed, and a channel that closes when the watchdog has the longer leases.
type Stop = (Time, oneshot::Sender<()>);

/// The handle of the thread. Dropping it ends the renewals.
pub struct LeaseThread(mpsc::Sender<Stop>);

impl LeaseThread {
    /// See [`Leases::extend_for_stop`].
    pub async fn extend_for_stop(&self, asked_at: Time) {
        let (done, wait) = oneshot::channel();
        // Without the thread, the leases only end sooner.
        _ = self.0.send((asked_at, done)).await;
        _ = wait.await;
    }
}

/// Starts the thread. The future fails if it ends.
pub fn start(
    services: Arc<Services>,
) -> std::io::Result<(LeaseThread, impl Future<Output = anyhow::Result<()>>)> {
    let (sender, stops) = mpsc::channel(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new()
        .name("leases".into())
        .spawn(move || runtime.block_on(renew(services, stops)))?;
    Ok((LeaseThread(sender.clone()), async move {
        sender.closed().await;
        anyhow::bail!("the thread that renews the leases of the guests has ended")
    }))
}

pub(super) fn contact(shared: &Shared) -> Contact {
    let others = shared.peers.heartbeats().statuses().into_iter().filter(|(node, _)| *node != shared.node);
    let heard = others.map(|(node, said)| (node, !said.down.contains(&shared.node))).collect();
    Contact { voter_sets: shared.control.voter_sets(), heard }
}

async fn renew(services: Arc<Services>, mut stops: mpsc::Receiver<Stop>) {
    let (mut leases, mut watchdog) =
        (Leases::new(services.node), Watchdog::new(services.dir.vms(), services.node));
    let (mut grants, mut stopping, mut maps) = (JoinSet::new(), None, services.control.map());
    watchdog.connect().await;
    loop {
        let before = Vec::from_iter(leases.processes());
        if leases.renew(boot_time(), &services.map(), &contact(&services)) && grants.is_empty() {
            let control = services.control.clone();
            grants.spawn(async move {
                (boot_time(), control.linearizable_map_within(Duration::from_nanos(LEASE.0)).await)
            });
        }
        let as_unit = services.vms.driver.get().is_some_and(|driver| driver.processes.host().systemd);
        let is_told = watchdog.tell(&guests(&services, &leases), as_unit).await;
        services.vms.renewals.send_replace(is_told);
        note_frozen(&services, &leases, &before);
        drop(stopping.take());
        tokio::select! {
            Some(Ok((asked_at, Some(map)))) = grants.join_next() => leases.grant(asked_at, &map),
            // A new process gets its lease while its QEMU starts.
            Ok(()) = maps.changed() => tokio::time::sleep(MAP_DELAY).await,
            stop = stops.recv() => {
                let Some((asked_at, done)) = stop else { return };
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

/// Lists the running processes, and the others that have a lease. A frozen process must be thawed before it can be adopted.
fn guests(services: &Services, leases: &Leases) -> Vec<Guest> {
    let mut pids = BTreeMap::from_iter(leases.processes().map(|process| (process, None)));
    let running =
        services.vms.all().into_iter().flatten().filter(|it| it.state().borrow().exit_reason().is_none());
    pids.extend(running.map(|it| (ProcessId(it.launch().process), it.pid())));
    pids.into_iter()
        .map(|(process, pid)| Guest { process, pid, lease_ends: leases.end(process).map(|end| end.0) })
        .collect()
}

/// Records the guests whose leases have ended since they were among `before`.
fn note_frozen(services: &Services, leases: &Leases, before: &[ProcessId]) {
    let frozen = |id: &ProcessId| {
        services.vms.process(*id).filter(|it| leases.end(*id).is_none() && it.state().borrow().is_alive())
    };
    before
        .iter()
        .filter_map(frozen)
        .for_each(|process| services.events.record(VmEvent::Frozen.of(&process.launch().name)));
    let known = services.vms.frozen.borrow().clone();
    services
        .vms
        .frozen
        .send_replace(known.iter().chain(before).copied().filter(|id| frozen(id).is_some()).collect());
}
