//! Runs this host's network probes and, on the leader, the rounds that judge them (docs/decisions/0076).

use crate::dispatch::host_requests::{HostAnswer, HostRequest};
use crate::observe::{guard, health};
use crate::rpc::peers::REPORT_TIMEOUT;
use crate::services::Services;
use crate::{Shared, unix_ms, unix_seconds, view};
use holdfast_alarm::{Alarm, Code, Problem};
use holdfast_api::network_check::{HostNetworks, NetworkCheck, NetworkState};
use holdfast_cluster::{ClusterMap, Host, HostState, Network};
use holdfast_health::SegmentHealth;
use holdfast_net::{Authority, pin};
use holdfast_netcheck::{CellState, GuestNetwork, HostReport, Judge, Key, Order, Scope, Topology};
use holdfast_network::Vlans;
use holdfast_probes::{HostProbes, ProbedNetwork, Situation};
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio::time::{Duration, sleep, timeout};

/// Interval between looks at this host's devices.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Time that the probe frames of a round have to arrive.
const TRAVEL_TIME: Duration = Duration::from_secs(2);
const ROUND_PAUSE: Duration = Duration::from_secs(1);
const TABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a stopping daemon spends on its taps. The next daemon takes over the rest.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The three steps of a round, each with the round's key, and the question for the leader's results.
#[derive(Debug, Serialize, Deserialize)]
pub enum CheckRequest {
    Listen(Key),
    Send(Key, BTreeMap<u64, Order>),
    Report(Key),
    Table,
}

/// The reply to a [`CheckRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub enum CheckReply {
    Listening(BTreeSet<u64>),
    Sent,
    Report(HostReport),
    Table(NetworkCheck),
}

/// This host's probes, and the leader's results.
#[derive(Default)]
pub struct NetworkChecker {
    probes: OnceLock<HostProbes>,
    judge: Mutex<Judge>,
}

impl NetworkChecker {
    /// Returns the faults that this host has found as the leader, or else those of the active alarms.
    pub fn problems(&self, map: &ClusterMap) -> Vec<Problem> {
        let judge = self.judge();
        if judge.rounds() == 0 { alarmed(map) } else { judge.problems().cloned().collect() }
    }

    pub(crate) fn storage_devices(&self) -> BTreeMap<HostId, String> {
        self.probes.get().map(HostProbes::storage_devices).unwrap_or_default()
    }

    pub async fn stop(&self) {
        if let Some(probes) = self.probes.get() {
            let _ = timeout(STOP_TIMEOUT, probes.stop()).await;
        }
    }

    fn judge(&self) -> MutexGuard<'_, Judge> {
        self.judge.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks the networks until the host stops.
pub async fn run(services: Arc<Services>) -> anyhow::Result<()> {
    let lead = async {
        loop {
            sleep(ROUND_PAUSE).await;
            match services.control.is_leader() {
                true => round(&services).await,
                false => *services.network_check.judge() = Judge::default(),
            }
        }
    };
    tokio::join!(probe(&services), lead);
    Ok(())
}

fn probe_key(authority: &Authority) -> Key {
    Key::new(pin::sha256(authority.secret_for("network probes").as_bytes()))
}

async fn probe(services: &Services) {
    let mut keyed_for = services.identity.pin();
    let key = match services.with_dir(|dir| Authority::load(&dir.identity())).await {
        Ok(authority) => probe_key(&authority),
        Err(error) => return tracing::warn!(%error, "cannot check this host's networks"),
    };
    let new = || HostProbes::new(key, services.host, services.config.host_address(), services.vms.bridges());
    let probes = services.network_check.probes.get_or_init(new);
    let peers = || {
        let map = services.map();
        let others = map.members().filter(|host| host.id != services.host);
        others.filter_map(|host| Some((host.id, host.address.parse().ok()?))).collect()
    };
    let look = async {
        loop {
            let current = services.identity.pin();
            if current != keyed_for
                && let Ok(authority) = services.with_dir(|dir| Authority::load(&dir.identity())).await
            {
                probes.set_ping_key(probe_key(&authority));
                keyed_for = current;
            }
            probes.look(situation(&services.map(), services.host), guard::raised_links(services)).await;
            sleep(LOOK_INTERVAL).await;
        }
    };
    let ping = async {
        let socket =
            services.listeners.bind_with(services.config.host_address(), holdfast_probes::ping_socket).await;
        probes.ping(socket, unix_ms(), peers).await;
    };
    tokio::join!(ping, look);
}

fn situation(map: &ClusterMap, me: HostId) -> Situation {
    let network =
        |it: &Network| (it.id, ProbedNetwork { bridge: it.bridge.clone(), vlans: it.vlans.clone() });
    let raised = alarmed(map)
        .into_iter()
        .filter(|it| it.code == Code::SwitchPortRaised && it.subject.hosts().eq([me]));
    let own = map.vms.values().filter(|vm| vm.run.is_some_and(|run| run.host == me));
    let used =
        own.flat_map(|vm| &vm.spec.interfaces).filter_map(|it| Some(map.networks.get(&it.network)?.id));
    Situation {
        used: used.collect(),
        now: holdfast_data::boot_time(),
        clock: unix_seconds(),
        networks: map.networks.values().map(|it| network(it)).collect(),
        has_peers: map.hosts.len() > 1,
        raised_ports: raised.filter_map(|it| it.subject.link_name().map(String::from)).collect(),
    }
}

fn topology(map: &ClusterMap) -> Topology {
    let network = |it: &Network| GuestNetwork {
        name: it.name.clone(),
        device: it.uplink.as_ref().unwrap_or(&it.bridge).clone(),
        access_vlan: if let Vlans::Access(id) = it.vlans { Some(id) } else { None },
        trunk: if let Vlans::Trunk(set) = &it.vlans { set.iter().collect() } else { Vec::new() },
        hosts: map
            .hosts
            .keys()
            .copied()
            .filter(|member| map.capabilities(*member).is_some_and(|host| host.networks.contains(&it.id)))
            .collect(),
    };
    Topology {
        hosts: map.hosts.values().map(|member| (member.id, member.name.clone())).collect(),
        networks: map.networks.values().map(|it| (it.id, network(it))).collect(),
    }
}

fn alarmed(map: &ClusterMap) -> Vec<Problem> {
    let active = map.alarms.iter().flat_map(|registry| registry.active());
    active.filter(|alarm| alarm.code.is_from_network_check()).map(Alarm::last_problem).collect()
}

async fn round(services: &Arc<Services>) {
    let (map, mut secret) = (services.map(), [0; 32]);
    pin::random(&mut secret);
    let (key, topology) = (Key::new(secret), topology(&map));
    let all = BTreeSet::from_iter(map.members().map(|host| host.id));
    let probing = if map.networks.is_empty() { BTreeSet::new() } else { all.clone() };
    let read = |reply| if let CheckReply::Listening(networks) = reply { Some(networks) } else { None };
    let listening = ask(services, probing, REPORT_TIMEOUT, |_| CheckRequest::Listen(key), read).await;
    let orders = services.network_check.judge().plan(&topology, &listening);
    let send = |host| CheckRequest::Send(key, orders[&host].clone());
    let sent = ask(services, orders.keys().copied().collect(), REPORT_TIMEOUT, send, Some).await;
    sleep(TRAVEL_TIME).await;
    let read = |reply| if let CheckReply::Report(report) = reply { Some(report) } else { None };
    let mut reports = ask(services, all, REPORT_TIMEOUT, |_| CheckRequest::Report(key), read).await;
    // The frames of a late host may still be under way.
    reports
        .iter_mut()
        .filter(|(host, _)| !sent.contains_key(host))
        .for_each(|(_, report)| report.taps.clear());
    services.network_check.judge().conclude(&topology, reports, &alarmed(&services.map()));
}

async fn ask<T>(
    shared: &Arc<Shared>,
    hosts: BTreeSet<HostId>,
    within: Duration,
    request: impl Fn(HostId) -> CheckRequest,
    read: impl Fn(CheckReply) -> Option<T>,
) -> BTreeMap<HostId, T> {
    let read = |_, answer| if let HostAnswer::Network(reply) = answer { read(reply?) } else { None };
    let request = |host| HostRequest::Network(request(host));
    shared.peers.ask_hosts(&shared.map(), hosts, within, request, read).await.answered
}

/// Serves another host's request. Returns `None` if this host does not probe, or is not the leader.
pub(crate) async fn serve(services: &Services, request: CheckRequest) -> Option<CheckReply> {
    let probes = services.network_check.probes.get();
    match request {
        CheckRequest::Listen(key) => Some(CheckReply::Listening(probes?.listen(key))),
        CheckRequest::Send(key, orders) => {
            probes?.send(key, orders).await;
            Some(CheckReply::Sent)
        }
        CheckRequest::Report(key) => {
            let (map, broken, me) =
                (services.map(), services.peers.heartbeats().broken_paths(), services.host);
            let is_up = |host| map.hosts.get(&host).is_some_and(|it| it.state != HostState::Down);
            let has_direct_path = |host| is_up(host) && !broken.contains(&(me.min(host), me.max(host)));
            Some(CheckReply::Report(probes?.report(key, has_direct_path)))
        }
        CheckRequest::Table => services.control.is_leader().then(|| CheckReply::Table(table(services))),
    }
}

fn table(services: &Services) -> NetworkCheck {
    let map = view::observed_map(services);
    let mut faults = health::problems(services, &map, &SegmentHealth::new(&map), None, Vec::new());
    faults.retain(|problem| problem.code.is_network_fault());
    let judge = services.network_check.judge();
    let result = |member, scope, is_missing| match judge.cell(member, scope) {
        CellState::Faulty(code) => code.into(),
        _ if is_missing => NetworkState::Missing.into(),
        CellState::Sound => NetworkState::Ok.into(),
        CellState::Checking => NetworkState::Checking.into(),
        CellState::Untested => NetworkState::Untested.into(),
    };
    let host = |member: &Host| {
        let lacks = |network: &Network| {
            map.capabilities(member.id).is_some_and(|it| it.lacks_network(network).is_some())
        };
        let mut of_heartbeats = faults.iter().filter(|fault| !fault.code.is_from_network_check());
        let path = of_heartbeats.find(|fault| fault.subject.hosts().any(|end| end == member.id));
        HostNetworks {
            host: member.id.0,
            name: member.name.clone(),
            storage: path.map_or_else(|| result(member.id, Scope::Storage, false), |fault| fault.code.into()),
            networks: map
                .networks
                .values()
                .map(|it| result(member.id, Scope::Guest(it.id), lacks(it)))
                .collect(),
        }
    };
    let hosts = map.members().map(host).collect();
    NetworkCheck { round: judge.rounds(), networks: map.networks.keys().cloned().collect(), hosts, faults }
}

/// Asks the leader for the state of every network. Returns `None` if it does not answer.
pub async fn fetch_table(shared: &Arc<Shared>) -> Option<NetworkCheck> {
    let leader = shared.control.leader().into_iter().collect();
    let read = |reply| if let CheckReply::Table(table) = reply { Some(table) } else { None };
    let tables = ask(shared, leader, TABLE_TIMEOUT, |_| CheckRequest::Table, read).await;
    tables.into_values().next()
}
