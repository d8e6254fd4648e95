//! Leads an update of the hosts while this host is the leader, and describes its progress (docs/design/control-plane.md#updates).
//!
//! holdfast-director chooses the steps. Each host executes its own orders (`membership/update_orders.rs`).

use holdfast_api::update::{HostUpdate, UpdateState, UpdateStatus};
use holdfast_cluster::{
    ClusterMap, Command, TurnEnd, UpdateChange, UpdateCommand, UpdatePhase, UpdateStep, UpdateTurn,
};
use holdfast_data::boot_time;
use holdfast_director::migration::evacuation;
use holdfast_director::update::{Delay, UpdateFacts, Updater, check_returns_possible, why_skipped};
use holdfast_events::UpdateEvent;
use holdfast_health::update_delay;
use holdfast_host::rpc::host_requests;
use holdfast_host::view::{Connectivity, map_with_silent_down};
use holdfast_host::{Shared, unix_seconds};
use holdfast_observe::health::Findings;
use holdfast_types::VolumeId;
use holdfast_types::text::name_some;
use holdfast_vms::{LocalVms, shutdown};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const TICK_INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

host_requests! {
    /// Asks for the volumes that clients other than VMs use through a host. A daemon that is still starting says `None`.
    GetClientsIfReady {} -> Option<BTreeSet<VolumeId>>;
    /// Asks for those of these volumes that have an NBD client, which cannot have a second path.
    GetNbdVolumes {} -> BTreeSet<VolumeId>;
}

/// Answers [`GetNbdVolumes`].
pub async fn nbd_volumes(shared: &Shared) -> BTreeSet<VolumeId> {
    let sessions = shared.data.status().await.map(|status| status.sessions).unwrap_or_default();
    let of_nbd = sessions.iter().filter(|it| !it.is_vm && it.kind == holdfast_engine::FrontEndKind::Nbd);
    of_nbd.filter_map(|it| it.volume).collect()
}

/// Answers [`GetClientsIfReady`]. The cluster's health cannot replace this check, because the copies of idle volumes count
/// as in sync before their disks are open.
pub async fn clients_if_ready(shared: &Shared, vms: &LocalVms) -> Option<BTreeSet<VolumeId>> {
    shutdown::client_volumes(shared).await.filter(|_| vms.shutdown.is_ready())
}

/// Runs until the host stops.
pub async fn lead(shared: Arc<Shared>, findings: Arc<Findings>) -> anyhow::Result<()> {
    let mut updater = Updater::default();
    let mut maps = shared.control.map();
    while maps.wait_for(|map| map.updating_host().is_some()).await.is_ok() {
        if Connectivity::now(&shared).lost_majority() {
            // No host can report now, so this time must not count against it.
            updater = Updater::default();
        } else if shared.control.is_leader() {
            step(&shared, &findings, &mut updater).await;
        } else {
            updater.follow(boot_time(), &shared.map());
        }
        tokio::time::sleep(TICK_INTERVAL).await;
    }
    Ok(())
}

/// Proposes the next change, if there is one. After a failure, the next tick decides again.
///
/// This drives the rolling update of the hosts, in which each host has a turn. The result only serves to return early with
/// `?`.
async fn step(shared: &Shared, findings: &Findings, updater: &mut Updater) -> Option<()> {
    let before = shared.control.linearizable_map().await?;
    let host = before.updating_host()?;
    let attempt = before.update.attempt;
    let clients = shared.peers.ask_host(&before, host, ANSWER_TIMEOUT, GetClientsIfReady {}).await.flatten();
    let mut nbd_volumes = BTreeSet::new();
    if clients.as_ref().is_some_and(|volumes| !volumes.is_empty()) {
        nbd_volumes.extend(
            shared
                .peers
                .ask_host(&before, host, ANSWER_TIMEOUT, GetNbdVolumes {})
                .await
                .into_iter()
                .flatten(),
        );
    }

    // A host may have fallen silent too recently for the map to say so.
    let map = map_with_silent_down(shared, &Connectivity::now(shared));
    let turn = map.update.running_turn().filter(|_| map.update.attempt == attempt)?;

    let now = unix_seconds();
    let voters = shared.control.metrics().voters;
    let problem = update_delay(&map, &findings.problems(shared, &map, None));
    let change = updater.plan(
        boot_time(),
        &UpdateFacts { map: &map, clock: now, voters: &voters, problem, clients, nbd_volumes },
    )?;

    let command = UpdateCommand::Advance { attempt, change: change.clone(), now };
    shared.control.propose(Command::Update(command)).await.ok()?;

    match change {
        UpdateChange::Wait(_) | UpdateChange::Enter(UpdateStep::Preparing) => {}
        UpdateChange::Enter(step) => shared.events.record(UpdateEvent::Step { host, words: step.words() }),
        UpdateChange::Stop(reason) => shared.events.record(UpdateEvent::Stopped { host, reason }),
        UpdateChange::End(end) => {
            shared.events.record(UpdateEvent::HostDone { host, result: result(turn, &end) });
            if map.update.turns.last()?.host == host {
                shared.events.record(UpdateEvent::Done);
            }
        }
    }
    Some(())
}

/// Describes the end of a host's turn, as a phrase that follows the host's name.
fn result(turn: &UpdateTurn, end: &TurnEnd) -> String {
    let mut text = match (end, turn.installed) {
        (TurnEnd::Skipped(reason), _) => return format!("is left out, because {reason}"),
        (TurnEnd::Done, 0) => "had nothing to install".to_owned(),
        (TurnEnd::Done, 1) => "has installed 1 package".to_owned(),
        (TurnEnd::Done, count) => format!("has installed {count} packages"),
    };
    text.extend(turn.has_rebooted.then_some(", and has rebooted"));
    text.extend(turn.needs_reboot.then_some("; it still needs a reboot"));
    text.extend((turn.stranded > 0).then(|| format!("; {} of its VMs could not return", turn.stranded)));
    text.extend(
        (turn.kept_back > 0).then(|| format!("; apt has kept back {} of its updates", turn.kept_back)),
    );
    text
}

/// Returns the state of the latest rolling update for the API, with a row for each host's turn.
pub fn status(map: &ClusterMap) -> UpdateStatus {
    let update = &map.update;
    let state = match update.phase {
        UpdatePhase::Done => UpdateState::Done,
        UpdatePhase::Running => UpdateState::Running,
        UpdatePhase::Stopped => UpdateState::Stopped,
        UpdatePhase::Cancelled => UpdateState::Cancelled,
    };

    let current = update.turn().map(|turn| turn.host);
    let hosts = update.turns.iter().map(|turn| {
        // A turn that has not ended is either still to come, or is the current one and shares the update's state.
        let (state, mut summary) = match &turn.end {
            Some(end @ TurnEnd::Done) => (UpdateState::Done, result(turn, end)),
            Some(end) => (UpdateState::Skipped, result(turn, end)),
            None if current != Some(turn.host) => (UpdateState::Pending, "has not had its turn".into()),
            None if state == UpdateState::Running => (state, update.step.words().into()),
            None => (state, format!("did not finish the step in which it {}", update.step.words())),
        };
        if state != UpdateState::Running && turn.holds_maintenance && map.is_in_maintenance(turn.host) {
            summary += "; it is still in maintenance";
        }

        HostUpdate {
            name: map.host_name(turn.host),
            state,
            summary,
            installed: turn.installed,
            kept_back: turn.kept_back,
            rebooted: turn.has_rebooted,
            needs_reboot: turn.needs_reboot,
            downtime: Vec::new(),
        }
    });

    UpdateStatus {
        number: update.number,
        sequence: update.attempt,
        state,
        started_ms: update.started.as_millis(),
        reason: update.reason.clone(),
        hosts: hosts.collect(),
    }
}

/// Returns the plan of the update that has just begun in the map of a dry run.
pub async fn preview(shared: &Shared, map: &ClusterMap, problem: Option<Delay>) -> UpdateStatus {
    let hosts = map.update.turns.iter().map(|turn| turn.host).collect();
    let answers = shared.peers.ask_hosts(map, hosts, ANSWER_TIMEOUT, |_| GetClientsIfReady {}, |it| it);
    let mut answered = answers.await.answered;
    let hosts = answered.keys().copied().collect();
    let mut of_nbd =
        shared.peers.ask_hosts(map, hosts, ANSWER_TIMEOUT, |_| GetNbdVolumes {}, Some).await.answered;

    let voters = shared.control.metrics().voters;
    let problem = problem.or_else(|| check_returns_possible(map, unix_seconds()).err());
    let mut plan = UpdateStatus { reason: problem.map(Delay::into_reason), ..status(map) };

    for (turn, row) in map.update.turns.iter().zip(&mut plan.hosts) {
        if let Some(reason) = why_skipped(map, turn) {
            row.state = UpdateState::Skipped;
            row.summary = result(turn, &TurnEnd::Skipped(reason.into()));
            continue;
        }

        let leaving = evacuation(map, turn.host).into_iter().filter(|it| it.to.is_ok()).map(|it| it.name);
        row.state = UpdateState::Pending;
        row.summary = match name_some(leaving, 5) {
            names if names.is_empty() => "would migrate no VM".into(),
            names => format!("would migrate {names} before a reboot"),
        };

        let clients = answered.remove(&turn.host);
        let nbd_volumes = of_nbd.remove(&turn.host).unwrap_or_default();
        let facts =
            UpdateFacts { map, clock: unix_seconds(), voters: &voters, problem: None, clients, nbd_volumes };
        row.downtime = facts.downtime(turn.host);
        // The plans of a large cluster must not hold up the control thread.
        tokio::task::yield_now().await;
    }
    plan
}
