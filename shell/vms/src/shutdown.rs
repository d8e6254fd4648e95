//! Drives this host's part in the shutdown of the cluster and in the next start. `holdfast_agent::shutdown` decides.
//!
//! Every wait here has a limit, because the deadline holds without a majority and with a disk that hangs.

use super::LocalVms;
use futures::future::join_all;
use holdfast_agent::shutdown::{Activity, Facts, Participant, Round, Timetable};
use holdfast_api::shutdown::{GuestShutdown, GuestStep, ShutdownState, ShutdownStatus};
use holdfast_cluster::{ClusterMap, Command, ShutdownOrder, ShutdownPhase, ShutdownReport, VmExitKind};
use holdfast_data::boot_time;
use holdfast_events::ClusterAction;
use holdfast_host::rpc::host_requests;
use holdfast_host::view::Connectivity;
use holdfast_host::{Shared, unix_seconds};
use holdfast_types::text::name_some;
use holdfast_types::{HostId, ProcessId, VolumeId};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for an answer of another host, of the data thread or of the data directory.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const GUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without heartbeats from a majority after which this host goes on alone.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between the decision to stop and the stop, in which clients and other hosts learn of it.
const LINGER: Duration = Duration::from_secs(1);

host_requests! {
    /// Exchanges the reports of two hosts.
    ExchangeShutdown { from: HostId, report: ShutdownReport } -> Option<ShutdownReport>;
    /// Asks for the volumes that clients other than VMs use through a host.
    GetClientVolumes {} -> Option<BTreeSet<VolumeId>>;
}

/// This host's knowledge of a shutdown.
#[derive(Default)]
pub struct LocalShutdown {
    pub(super) participant: Mutex<Participant>,
    pub has_opened_disks: AtomicBool,
    /// True once the map has what this daemon has found out about its host.
    pub(super) has_reported_host: AtomicBool,
}

impl LocalShutdown {
    /// Returns true if the daemon has opened its disks, and can start VMs.
    pub fn is_ready(&self) -> bool {
        self.has_opened_disks.load(Ordering::Relaxed) && self.has_reported_host.load(Ordering::Relaxed)
    }

    /// Loads what the last daemon has left. Call this before any exit of a VM is reported.
    pub async fn load(&self, shared: &Shared) {
        let memory = shared.with_dir(|dir| dir.load_shutdown()).await;
        let memory =
            memory.inspect_err(|error| tracing::warn!(%error, "cannot load the record of the last shutdown"));
        *self.participant.lock() = Participant::new(boot_time(), shared.host, memory.unwrap_or_default());
    }

    pub fn request(&self, map: &ClusterMap, order: ShutdownOrder) {
        self.participant.lock().request(boot_time(), map, order);
    }

    pub fn has_majority(&self) -> bool {
        self.participant.lock().has_majority()
    }

    pub fn order(&self) -> Option<ShutdownOrder> {
        self.participant.lock().order(boot_time()).map(|(order, _)| order)
    }

    pub fn exchange(&self, shared: &Shared, from: HostId, report: ShutdownReport) -> Option<ShutdownReport> {
        let mut participant = self.participant.lock();
        participant.receive(boot_time(), &shared.map(), from, report);
        participant.report(boot_time())
    }

    /// Describes the shutdown for as long as it explains why hosts and VMs are absent.
    pub fn excuse(&self, map: &ClusterMap) -> Option<String> {
        let participant = self.participant.lock();
        match participant.activity(map) {
            Activity::Idle => None,
            Activity::StoppingGuests | Activity::Halting => Some("the cluster shuts down on request".into()),
            Activity::AwaitingHosts => {
                let seconds =
                    Some(participant.wait_left(map).as_millis().div_ceil(1000)).filter(|left| *left > 0)?;
                let hosts = match participant.missing_hosts(map) {
                    none if none.is_empty() => "its hosts".into(),
                    some => name_some(some.into_iter().map(|host| map.host_name(host)), 8),
                };
                let effect = match map.shutdown.phase {
                    ShutdownPhase::Halted => "no volume is served and no VM starts",
                    ShutdownPhase::Stopping | ShutdownPhase::Over => "no VM starts",
                };
                Some(format!(
                    "{effect} while the cluster waits up to {seconds} s for {hosts} after a shutdown"
                ))
            }
        }
    }

    pub fn status(&self, map: &ClusterMap) -> ShutdownStatus {
        let mut participant = self.participant.lock();
        participant.drop_if_over(map);
        let state = match participant.activity(map) {
            Activity::Idle => return ShutdownStatus::default(),
            Activity::StoppingGuests => ShutdownState::StoppingVms,
            Activity::Halting => ShutdownState::StoppingHosts,
            Activity::AwaitingHosts => ShutdownState::AwaitingHosts,
        };
        let Some((order, left)) = participant.order(boot_time()) else {
            let missing_hosts =
                participant.missing_hosts(map).into_iter().map(|host| map.host_name(host)).collect();
            let seconds_left = participant.wait_left(map).as_millis() / 1000;
            return ShutdownStatus { state, missing_hosts, seconds_left, ..ShutdownStatus::default() };
        };
        let clients = participant.reports().map(|(host, report)| (host, report.clients.clone())).collect();
        ShutdownStatus { state, ..describe(map, (order, left), clients, Some(&participant)) }
    }
}

/// Returns what a shutdown would do now.
pub async fn preview(shared: &Shared, order: ShutdownOrder) -> ShutdownStatus {
    let map = shared.map();
    let hosts = map.members().map(|host| host.id).collect();
    let answers = shared.peers.ask_hosts(
        &map,
        hosts,
        3 * ANSWER_TIMEOUT,
        |_| GetClientVolumes {},
        |it| Some(it.unwrap_or_default()),
    );
    describe(&map, (order, order.length), answers.await.answered, None)
}

/// Returns the status of a running shutdown. `clients` has an entry for each host that has answered.
///
/// `left` is the time until the shutdown's deadline. `participant` is this host's part in it, which knows the hosts'
/// reports. The timetable says when each guest is asked to shut down, and when it is forced off.
fn describe(
    map: &ClusterMap,
    (order, left): (ShutdownOrder, holdfast_types::Duration),
    clients: std::collections::BTreeMap<HostId, BTreeSet<VolumeId>>,
    participant: Option<&Participant>,
) -> ShutdownStatus {
    let table = Timetable::new(map, order.length);
    let elapsed = order.length - left.min(order.length);
    let forced =
        BTreeSet::from_iter(participant.iter().flat_map(|it| it.reports()).flat_map(|(_, it)| &it.forced));

    // List the VMs that still have a process, and those that this shutdown has ended.
    let mut vms = Vec::from_iter(map.real_vms().filter_map(|vm| {
        let was_ended_by_shutdown = vm.run.is_none() && (vm.resumes_in_place || forced.contains(&vm.id));
        let ended = vm.ended.as_ref().filter(|_| was_ended_by_shutdown);
        let host = vm.run.map(|run| run.host).or(ended.map(|it| it.host))?;

        let turn = table.turn(vm);
        let step = match (ended, participant.and_then(Participant::running)) {
            _ if forced.contains(&vm.id) => GuestStep::ForcedOff,
            (Some(ended), _) if ended.ending == VmExitKind::ForcedOff => GuestStep::ForcedOff,
            (Some(_), _) => GuestStep::Off,
            // No report lists it as running. That proves that it is off only if its host has answered.
            (_, Some(running)) if !running.contains(&vm.id) => {
                if clients.contains_key(&host) {
                    GuestStep::Off
                } else {
                    GuestStep::Unknown
                }
            }
            (_, Some(running)) if table.is_due(vm, elapsed, running) => GuestStep::ShuttingDown,
            _ => GuestStep::Running,
        };

        let [ask_seconds, force_seconds] = [turn.ask, turn.force].map(|time| time.as_millis() / 1000);
        Some(GuestShutdown {
            name: vm.name.clone(),
            host_name: map.host_name(host),
            step,
            ask_seconds,
            force_seconds,
        })
    }));

    vms.sort_by_key(|vm| (vm.ask_seconds, vm.force_seconds));
    ShutdownStatus {
        state: ShutdownState::Running,
        seconds_left: left.as_millis() / 1000,
        vms,
        missing_hosts: map
            .members()
            .filter(|host| !clients.contains_key(&host.id) && !map.is_given_up(host))
            .map(|host| host.name.clone())
            .collect(),
        volumes_in_use: clients.values().flatten().filter_map(|volume| map.export_name(*volume)).collect(),
        tasks: map
            .tasks
            .values()
            .filter(|task| task.ended.is_none())
            .map(|task| task.description.clone())
            .collect(),
    }
}

pub async fn client_volumes(shared: &Shared) -> Option<BTreeSet<VolumeId>> {
    let status = timeout(ANSWER_TIMEOUT, shared.data.status()).await.ok()??;
    Some(status.sessions.iter().filter(|it| !it.is_vm).filter_map(|it| it.volume).collect())
}

/// Returns when the daemon must stop, because the cluster shuts down.
///
/// Each round asks the `Participant` state machine what to do, saves its memory, stops the guests that are due, and
/// exchanges reports with the other hosts.
pub async fn run(shared: &Arc<Shared>, vms: &LocalVms) {
    let local = &vms.shutdown;
    let mut proposals = JoinSet::new();
    let mut saves = JoinSet::new();
    let mut saved = local.participant.lock().memory().clone();
    let mut clients = BTreeSet::new();
    let mut previous_activity = Activity::Idle;
    let mut last_awaited = Vec::new();

    loop {
        let map = shared.map();
        let facts = facts(shared, vms, &map, clients.clone());
        let (round, activity, memory, awaited) = {
            let mut participant = local.participant.lock();
            (
                participant.plan(boot_time(), &facts),
                participant.activity(&map),
                participant.memory().clone(),
                participant.missing_hosts(&map),
            )
        };

        // When the cluster resumes after a shutdown, the leader logs the hosts that were awaited in the previous round and
        // are still away.
        let previously_awaited = std::mem::replace(&mut last_awaited, awaited);
        let has_resumed = previous_activity == Activity::AwaitingHosts && activity == Activity::Idle;
        previous_activity = activity;
        if has_resumed && shared.control.is_leader() {
            let missing = previously_awaited.into_iter().filter(|host| !map.is_responsive(*host)).collect();
            shared.events.record(ClusterAction::Resumed { missing });
        }

        // Run at most one save and one proposal at a time. `try_join_next` removes one that has finished.
        saves.try_join_next();
        if saved != memory && saves.is_empty() {
            let dir = shared.dir.clone();
            saved = memory.clone();
            saves.spawn_blocking(move || {
                dir.save_shutdown(&memory)
                    .unwrap_or_else(|error| tracing::warn!(%error, "cannot save the record of the shutdown"));
            });
            _ = timeout(ANSWER_TIMEOUT, saves.join_next()).await;
        }

        stop_guests(vms, &round);
        proposals.try_join_next();
        if proposals.is_empty()
            && let Some(command) = round.propose
        {
            let control = shared.control.clone();
            proposals.spawn(async move { drop(control.propose(Command::Shutdown(command)).await) });
        }

        match activity {
            Activity::Idle => sleep(ROUND_INTERVAL).await,
            Activity::AwaitingHosts => _ = tokio::join!(exchange(shared, local, &map), sleep(ROUND_INTERVAL)),
            Activity::StoppingGuests => {
                let (found, ..) = tokio::join!(
                    client_volumes(shared),
                    exchange(shared, local, &map),
                    sleep(ROUND_INTERVAL)
                );
                clients = found.unwrap_or(clients);
            }
            Activity::Halting => {
                tokio::join!(exchange(shared, local, &map), sleep(LINGER));
                return;
            }
        }
    }
}

fn facts<'a>(shared: &Shared, vms: &LocalVms, map: &'a ClusterMap, clients: BTreeSet<VolumeId>) -> Facts<'a> {
    let contact = Connectivity::now(shared);
    let local = &vms.shutdown;
    let life = |process: Arc<holdfast_qemu::Process>| {
        (ProcessId(process.launch().process), process.state().borrow().clone())
    };
    Facts {
        clock: unix_seconds(),
        map,
        processes: vms.all().map(|all| all.into_iter().map(life).collect()),
        heard: map.members().map(|host| host.id).filter(|host| !contact.silent.contains(host)).collect(),
        has_majority: contact.age.is_some_and(|age| age < MAJORITY_TIMEOUT),
        is_ready: local.is_ready(),
        clients,
    }
}

fn stop_guests(vms: &LocalVms, round: &Round) {
    for process in round.ask.iter().filter_map(|id| vms.process(*id)) {
        // A later round repeats a request that fails. Only a suspended guest accepts the first one.
        tokio::spawn(timeout(GUEST_TIMEOUT, async move {
            _ = process.execute("system_wakeup", serde_json::Value::Null).await;
            _ = process.shutdown().await;
        }));
    }
    for process in round.force.iter().filter_map(|id| vms.process(*id)) {
        tokio::spawn(async move { process.stop().await });
    }
}

/// Also calls the hosts that the map shows as down, because the map stands still without a majority.
async fn exchange(shared: &Shared, local: &LocalShutdown, map: &ClusterMap) {
    let Some(report) = local.participant.lock().report(boot_time()) else { return };
    let request = &ExchangeShutdown { from: shared.host, report };
    let call = |host| async move {
        if let Ok(Ok(Some(report))) = timeout(ANSWER_TIMEOUT, shared.peers.call_host(host, request)).await {
            local.participant.lock().receive(boot_time(), &shared.map(), host, report);
        }
    };
    join_all(map.members().map(|host| host.id).filter(|host| *host != shared.host).map(call)).await;
}
