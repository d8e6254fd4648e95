//! Runs this host's network probes and, on the leader, the rounds that judge them (docs/design/control-plane.md#network-probes).

use crate::guard;
use crate::health::Findings;
use holdfast_alarm::{Alarm, Code, Problem};
use holdfast_api::network_check::{HostNetworks, NetworkCheck, NetworkResult, NetworkState};
use holdfast_bridges::probes::{HostProbes, ProbedNetwork, Situation};
use holdfast_cluster::{ClusterMap, Host, HostState, Network};
use holdfast_host::listeners::Listeners;
use holdfast_host::rpc::host_requests;
use holdfast_host::rpc::peers::REPORT_TIMEOUT;
use holdfast_host::{Shared, unix_ms, unix_seconds, view};
use holdfast_net::{Authority, pin};
use holdfast_netcheck::{CellState, GuestNetwork, HostReport, Judge, Key, Order, Scope, Topology};
use holdfast_settings::Vlans;
use holdfast_types::HostId;
use holdfast_vms::LocalVms;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use tokio::time::{Duration, sleep, timeout};

/// Interval between checks of this host's devices.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Time that the probe frames of a round have to arrive.
const TRAVEL_TIME: Duration = Duration::from_secs(2);
const ROUND_PAUSE: Duration = Duration::from_secs(1);
const TABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a stopping daemon spends on its taps. The next daemon takes over the rest.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

host_requests! {
    /// The three steps of a round, each with the round's key. A host that does not probe replies `None` or false.
    ListenForProbes { key: Key } -> Option<BTreeSet<u64>>;
    SendProbes { key: Key, orders: BTreeMap<u64, Order> } -> bool;
    ReportProbes { key: Key } -> Option<HostReport>;
    /// Requests the results, which only the leader has.
    GetNetworkTable {} -> Option<NetworkCheck>;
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

    /// Returns the network device that has each host's address, where it is known.
    pub fn storage_devices(&self) -> BTreeMap<HostId, String> {
        self.probes.get().map(HostProbes::storage_devices).unwrap_or_default()
    }

    pub fn listen(&self, key: Key) -> Option<BTreeSet<u64>> {
        Some(self.probes.get()?.listen(key))
    }

    pub async fn send(&self, key: Key, orders: BTreeMap<u64, Order>) -> bool {
        let Some(probes) = self.probes.get() else { return false };
        probes.send(key, orders).await;
        true
    }

    pub fn report(&self, shared: &Shared, key: Key) -> Option<HostReport> {
        let map = shared.map();
        let broken = shared.peers.heartbeats().broken_paths();
        let me = shared.host;
        let is_up = |host| map.hosts.get(&host).is_some_and(|it| it.state != HostState::Down);
        let has_direct_path = |host| is_up(host) && !broken.contains(&(me.min(host), me.max(host)));
        Some(self.probes.get()?.report(key, has_direct_path))
    }

    pub async fn stop(&self) {
        if let Some(probes) = self.probes.get() {
            let _ = timeout(STOP_TIMEOUT, probes.stop()).await;
        }
    }

    fn judge(&self) -> MutexGuard<'_, Judge> {
        self.judge.lock()
    }
}

/// Checks the networks until the host stops.
pub async fn run(
    shared: Arc<Shared>,
    vms: Arc<LocalVms>,
    findings: Arc<Findings>,
    listeners: Arc<Listeners>,
) -> anyhow::Result<()> {
    let lead = async {
        loop {
            sleep(ROUND_PAUSE).await;
            match shared.control.is_leader() {
                true => round(&shared, &findings).await,
                false => *findings.network_check.judge() = Judge::default(),
            }
        }
    };
    tokio::join!(probe(&shared, &vms, &findings, &listeners), lead);
    Ok(())
}

fn probe_key(authority: &Authority) -> Key {
    Key::new(pin::sha256(authority.secret_for("network probes").as_bytes()))
}

/// Runs this host's part of the network check: it pings the other hosts, and regularly looks at its own networks. The key
/// of the pings derives from the cluster's certificate authority, and changes when that is replaced.
async fn probe(shared: &Shared, vms: &LocalVms, findings: &Findings, listeners: &Listeners) {
    let mut keyed_for = shared.identity.pin();
    let key = match shared.with_dir(|dir| Authority::load(&dir.identity())).await {
        Ok(authority) => probe_key(&authority),
        Err(error) => return tracing::warn!(%error, "cannot check this host's networks"),
    };

    let new = || HostProbes::new(key, shared.host, shared.config.host_address(), vms.bridges());
    let probes = findings.network_check.probes.get_or_init(new);
    let peers = || {
        let map = shared.map();
        let others = map.members().filter(|host| host.id != shared.host);
        others.filter_map(|host| Some((host.id, host.address.parse().ok()?))).collect()
    };

    let look = async {
        loop {
            let current = shared.identity.pin();
            if current != keyed_for
                && let Ok(authority) = shared.with_dir(|dir| Authority::load(&dir.identity())).await
            {
                probes.set_ping_key(probe_key(&authority));
                keyed_for = current;
            }
            probes.look(situation(&shared.map(), shared.host), guard::raised_links(shared)).await;
            sleep(LOOK_INTERVAL).await;
        }
    };

    let ping = async {
        let socket =
            listeners.bind_with(shared.config.host_address(), holdfast_bridges::probes::ping_socket).await;
        probes.ping(socket, unix_ms(), peers).await;
    };

    tokio::join!(ping, look);
}

fn situation(map: &ClusterMap, me: HostId) -> Situation {
    let network =
        |it: &Network| (it.id, ProbedNetwork { bridge: it.bridge.clone(), vlans: it.vlans.clone() });
    let raised = alarmed(map).into_iter().filter(|it| {
        matches!(it.code, Code::SwitchPortRaised | Code::BondDegraded) && it.subject.hosts().eq([me])
    });
    let own = map.vms.values().filter(|vm| vm.run.is_some_and(|run| run.host == me));
    let used =
        own.flat_map(|vm| &vm.spec.interfaces).filter_map(|it| Some(map.networks.get(&it.network)?.id));
    Situation {
        used: used.collect(),
        now: holdfast_data::boot_time(),
        clock: unix_seconds(),
        networks: map.networks.values().filter(|_| !map.is_tie_breaker(me)).map(|it| network(it)).collect(),
        has_peers: map.hosts.len() > 1,
        alarmed_devices: raised.filter_map(|it| it.subject.link_name().map(String::from)).collect(),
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

/// Runs one round of the network check on the leader. The hosts are asked to listen, then to send probe frames, and
/// finally to report what has arrived. A random key identifies the round's frames.
async fn round(shared: &Shared, findings: &Findings) {
    let peers = &shared.peers;
    let map = shared.map();
    let mut secret = [0; 32];
    pin::random(&mut secret);
    let key = Key::new(secret);

    let topology = topology(&map);
    let all = BTreeSet::from_iter(map.members().map(|host| host.id));
    let probing = if map.networks.is_empty() { BTreeSet::new() } else { all.clone() };
    let listening =
        peers.ask_hosts(&map, probing, REPORT_TIMEOUT, |_| ListenForProbes { key }, |it| it).await;

    let orders = findings.network_check.judge().plan(&topology, &listening.answered);
    let send = |host| SendProbes { key, orders: orders[&host].clone() };
    let senders = orders.keys().copied().collect();
    let has_sent = |has: bool| has.then_some(());
    let sent = peers.ask_hosts(&shared.map(), senders, REPORT_TIMEOUT, send, has_sent).await.answered;

    sleep(TRAVEL_TIME).await;
    let mut reports =
        peers.ask_hosts(&shared.map(), all, REPORT_TIMEOUT, |_| ReportProbes { key }, |it| it).await.answered;
    // Ignore the taps of a host that has not confirmed its sending, because its frames may still be under way.
    for (host, report) in &mut reports {
        if !sent.contains_key(host) {
            report.taps.clear();
        }
    }

    findings.network_check.judge().conclude(&topology, reports, &alarmed(&shared.map()));
}

/// Returns the results of the network check, with a row for each host. A row has the state of the storage network and of
/// each guest network.
pub fn table(shared: &Shared, findings: &Findings) -> NetworkCheck {
    let map = view::observed_map(shared);
    let mut faults = findings.problems(shared, &map, None);
    faults.retain(|problem| problem.code.is_network_fault());

    let judge = findings.network_check.judge();
    let result = |member, scope, is_missing| match judge.cell(member, scope) {
        CellState::Faulty(code) => code.into(),
        // The state is no fault of the network, and keeps the check incomplete.
        _ if !map.is_responsive(member) => {
            NetworkResult { state: NetworkState::Untested, code: Some(Code::HostDown) }
        }
        _ if is_missing => NetworkState::Missing.into(),
        CellState::Sound => NetworkState::Ok.into(),
        CellState::Checking => NetworkState::Checking.into(),
        CellState::Untested => NetworkState::Untested.into(),
    };

    let host = |member: &Host| {
        let lacks = |network: &Network| {
            map.capabilities(member.id).is_some_and(|it| it.lacks_network(network).is_some())
        };

        // A fault that the heartbeats show on one of the host's paths takes precedence over the probes' result.
        let mut of_heartbeats = faults.iter().filter(|fault| !fault.code.is_from_network_check());
        let path = of_heartbeats.find(|fault| fault.subject.hosts().any(|end| end == member.id));
        HostNetworks {
            host: member.id.0,
            name: member.name.clone(),
            storage: path.map_or_else(|| result(member.id, Scope::Storage, false), |fault| fault.code.into()),
            networks: map
                .networks
                .values()
                .map(|network| match member.is_tie_breaker {
                    true => NetworkState::Unused.into(),
                    false => result(member.id, Scope::Guest(network.id), lacks(network)),
                })
                .collect(),
        }
    };

    let hosts = map.members().map(host).collect();
    NetworkCheck { round: judge.rounds(), networks: map.networks.keys().cloned().collect(), hosts, faults }
}

/// Asks the leader for the state of every network. Returns `None` if it does not answer.
pub async fn fetch_table(shared: &Shared) -> Option<NetworkCheck> {
    shared.peers.ask_host(&shared.map(), shared.control.leader()?, TABLE_TIMEOUT, GetNetworkTable {}).await?
}
