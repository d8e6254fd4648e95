//! The leader's verdicts. Each round calls [`Judge::plan`] and then [`Judge::conclude`].

use crate::blame::ends;
use crate::guests::{MAX_VLANS_PER_TURN, Probes};
use crate::report::Lost;
use crate::text::list;
use crate::{CONFIRM_ROUNDS, GuestNetwork, HostReport, Order, Scope, storage};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{Code, ObjectType, Problem, Subject, host_label};
use holdfast_types::HostId;

/// Number of VLANs that take their turn in one round, over all trunks. Each trunk gets at least one.
const VLANS_PER_ROUND: usize = 64;

/// The cluster's hosts with their names, and its guest networks by ID.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    pub hosts: BTreeMap<HostId, String>,
    pub networks: BTreeMap<u64, GuestNetwork>,
}

impl Topology {
    pub(crate) fn host(&self, host: HostId) -> String {
        host_label(host, self.hosts.get(&host).map(String::as_str))
    }

    /// Returns the guest networks that a subject names, directly or by their device.
    fn networks_of(&self, subject: &Subject) -> impl Iterator<Item = u64> {
        let name =
            subject.link_name().or((subject.object_type == ObjectType::Network).then_some(&subject.id));
        let is_named =
            move |network: &GuestNetwork| name.is_some_and(|it| it == network.name || it == network.device);
        self.networks.iter().filter(move |(_, network)| is_named(network)).map(|(id, _)| *id)
    }
}

/// A problem, with the hosts and networks that have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    problem: Problem,
    hosts: BTreeSet<HostId>,
    scopes: BTreeSet<Scope>,
}

impl Fault {
    pub(crate) fn new(
        code: Code,
        subject: Subject,
        summary: String,
        hosts: impl IntoIterator<Item = HostId>,
        scopes: impl IntoIterator<Item = Scope>,
    ) -> Self {
        let problem = Problem::new(code, subject, summary);
        Self { problem, hosts: hosts.into_iter().collect(), scopes: scopes.into_iter().collect() }
    }
}

/// The state of one network on one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CellState {
    Sound,
    /// The next rounds will tell.
    Checking,
    /// The host does not report, cannot probe, or has no peer.
    Untested,
    Faulty(Code),
}

/// The results of the rounds since this host became the leader.
#[derive(Debug, Default)]
pub struct Judge {
    rounds: u64,
    probes: BTreeMap<u64, Probes>,
    reports: BTreeMap<HostId, HostReport>,
    /// Number of rounds in which each host has reported, less those in which it has not.
    presence: BTreeMap<HostId, u32>,
    faults: Vec<Fault>,
}

impl Judge {
    /// Takes the networks on which each host listens, and returns each host's orders by network ID.
    pub fn plan(
        &mut self,
        topology: &Topology,
        listening: &BTreeMap<HostId, BTreeSet<u64>>,
    ) -> BTreeMap<HostId, BTreeMap<u64, Order>> {
        self.probes.retain(|id, _| topology.networks.contains_key(id));
        let trunks = topology.networks.values().filter(|network| !network.trunk.is_empty()).count();
        let share = (VLANS_PER_ROUND / trunks.max(1)).clamp(1, MAX_VLANS_PER_TURN);
        let mut orders: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (id, network) in &topology.networks {
            let hosts =
                Vec::from_iter(listening.iter().filter(|(_, ids)| ids.contains(id)).map(|(host, _)| *host));
            for (host, order) in self.probes.entry(*id).or_default().plan(network, &hosts, share) {
                orders.entry(host).or_default().insert(*id, order);
            }
        }
        orders
    }

    /// Ends a round. `alarms` are the active alarms of the network checks, which an earlier leader may have raised.
    pub fn conclude(
        &mut self,
        topology: &Topology,
        reports: BTreeMap<HostId, HostReport>,
        alarms: &[Problem],
    ) {
        // A host's presence rises with each round in which it reports, and falls with each that it misses.
        self.rounds += 1;
        self.presence.retain(|host, _| topology.hosts.contains_key(host));
        for host in topology.hosts.keys() {
            let rounds = self.presence.entry(*host).or_default();
            *rounds = if reports.contains_key(host) {
                (*rounds + 1).min(CONFIRM_ROUNDS)
            } else {
                rounds.saturating_sub(1)
            };
        }

        for (id, probes) in &mut self.probes {
            probes.record(
                &reports.iter().filter_map(|(host, report)| Some((*host, report.taps.get(id)?))).collect(),
            );
        }
        self.reports = reports;

        // Find the faults that the probes show. The subjects of known faults are the suspects in a tie.
        let known = Vec::from_iter(
            self.problems().chain(alarms).filter(|it| is_probed(it.code)).map(|it| &it.subject),
        );
        let of_storage = known.iter().filter(|subject| subject.object_type == ObjectType::Host);
        let mut faults =
            storage::faults(topology, &self.reports, &of_storage.flat_map(|it| it.hosts()).collect());
        faults.extend(self.guest_faults(topology, &known));

        // Add the faults that the hosts have found on their own devices.
        for (host, fault) in
            self.reports.iter().flat_map(|(host, report)| report.faults.iter().map(|fault| (*host, fault)))
        {
            let subject = match fault.code {
                Code::SwitchUnresponsive => Subject::new(ObjectType::Host, host),
                _ => Subject::link(host, &fault.device),
            };
            let what = format!("{}, device {}: {}", topology.host(host), fault.device, fault.text);
            faults.push(Fault::new(fault.code, subject, what, [host], fault.scopes.clone()));
        }

        // Keep the fault of a flapping link while its host does not report. A host whose storage link flaps misses many
        // rounds.
        let is_away = |fault: &Fault| {
            fault
                .hosts
                .iter()
                .all(|host| topology.hosts.contains_key(host) && !self.reports.contains_key(host))
        };
        faults.extend(
            self.faults.iter().filter(|it| it.problem.code == Code::LinkFlapping && is_away(it)).cloned(),
        );

        // An alarm stays until the checks have had the chance to find its fault.
        for alarm in alarms.iter().filter(|alarm| !self.can_clear(topology, alarm)) {
            if faults.iter().all(|fault| fault.problem.key() != alarm.key()) {
                let scopes = topology.networks_of(&alarm.subject).map(Scope::Guest).collect();
                faults.push(Fault { problem: alarm.clone(), hosts: alarm.subject.hosts().collect(), scopes });
            }
        }

        self.faults = faults;
    }

    pub fn rounds(&self) -> u64 {
        self.rounds
    }

    pub fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.faults.iter().map(|fault| &fault.problem)
    }

    pub fn cell(&self, host: HostId, scope: Scope) -> CellState {
        if let Some(fault) =
            self.faults.iter().find(|it| it.hosts.contains(&host) && it.scopes.contains(&scope))
        {
            return CellState::Faulty(fault.problem.code);
        }
        let Some(report) = self.reports.get(&host) else { return CellState::Untested };
        let (is_in_doubt, is_tested) = match scope {
            Scope::Storage => (
                report.failing.iter().any(|(_, path)| !path.streak.is_confirmed()),
                !report.reaches.is_empty(),
            ),
            Scope::Guest(id) => self.probes.get(&id).map_or((true, false), |probes| {
                (probes.is_in_doubt(host) || !probes.has_swept(), probes.has_tested(host))
            }),
        };
        match (is_in_doubt, is_tested) {
            (true, _) => CellState::Checking,
            (false, true) => CellState::Sound,
            (false, false) => CellState::Untested,
        }
    }

    /// Returns true if the checks would have found this alarm's fault. A lack of reports must not end an alarm.
    fn can_clear(&self, topology: &Topology, alarm: &Problem) -> bool {
        let is_present = |host_id| self.presence.get(&host_id).is_none_or(|rounds| *rounds == CONFIRM_ROUNDS);
        let mut networks = topology.networks_of(&alarm.subject).filter(|_| is_probed(alarm.code));
        let is_tested = |id| {
            let hosts = &topology.networks[&id].hosts;
            let is_meant = |host: &&HostId| alarm.subject.hosts().all(|host_id| host_id == **host);
            let would_find =
                |host: &HostId| self.probes.get(&id).is_some_and(|probes| probes.would_find(*host));
            hosts.len() < 2 || hosts.iter().filter(is_meant).all(would_find)
        };
        alarm.subject.hosts().all(is_present) && networks.all(is_tested)
    }

    /// Returns the faults that the probes show on the guest networks. `known` holds the subjects of earlier faults. A
    /// culprit is the host to blame, or `None` if no single host explains the loss.
    fn guest_faults(&self, topology: &Topology, known: &[&Subject]) -> Vec<Fault> {
        let mut suspects = self.suspects(topology, known);

        // Group the findings by the host at fault, the kind of loss and the device.
        let mut by_device: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (id, network) in &topology.networks {
            let Some(probes) = self.probes.get(id) else { continue };
            for ((culprit, lost), finding) in probes.findings(suspects.entry(*id).or_default()) {
                by_device.entry((culprit, lost, &network.device)).or_default().push((*id, network, finding));
            }
        }

        let mut faults = Vec::new();
        for ((culprit, lost, device), found) in by_device {
            // A device that fails for all its networks is one fault.
            let networks_on_device =
                topology.networks.values().filter(|network| network.device == *device).count();
            let fails_on_all_networks = culprit.is_some() && found.len() == networks_on_device;

            // A known fault of the whole device stays so when a network is added, until one of the device's networks
            // passes.
            let has_passed = |host_id| {
                topology.networks.iter().any(|(id, network)| {
                    network.device == *device
                        && found.iter().all(|(failed, ..)| failed != id)
                        && self
                            .probes
                            .get(id)
                            .is_some_and(|probes| probes.would_find(host_id) && !probes.is_in_doubt(host_id))
                })
            };
            let is_known_device_fault = culprit.is_some_and(|host_id| {
                known.contains(&&Subject::link(host_id, device)) && !has_passed(host_id)
            });

            // Report one fault for the whole device, or else one for each network.
            let is_device_fault = is_known_device_fault || fails_on_all_networks;
            let networks_per_fault = if is_device_fault { networks_on_device } else { 1 };
            for group in found.chunks(networks_per_fault) {
                let (id, network, finding) = &group[0];

                let is_unplugged = culprit
                    .and_then(|host_id| self.reports.get(&host_id))
                    .is_some_and(|report| report.unplugged.contains(id));
                let cause = if is_unplugged { "; the bridge or its uplink is down" } else { "" };
                let name = if group.len() == 1 && !is_known_device_fault { &network.name } else { device };

                let (subject, host, hosts) = match culprit {
                    Some(host_id) => {
                        (Subject::link(host_id, name), topology.host(host_id) + ", ", [host_id].into())
                    }
                    None => {
                        (Subject::new(ObjectType::Network, name), String::new(), ends(&finding.directions))
                    }
                };

                let names = list("network", group.iter().map(|(_, network, finding)| finding.name(network)));
                let what = format!(
                    "{host}device {device}: on {names}, {}{cause}",
                    finding.describe(topology, culprit, lost)
                );
                let code = if lost == Lost::All { Code::NetworkUnreachable } else { Code::MtuMismatch };
                faults.push(Fault::new(
                    code,
                    subject,
                    what,
                    hosts,
                    group.iter().map(|(id, ..)| Scope::Guest(*id)),
                ));
            }
        }
        faults
    }

    /// Returns the suspects by network ID: the hosts that a known fault names, and those whose bridge is unplugged.
    fn suspects(&self, topology: &Topology, known: &[&Subject]) -> BTreeMap<u64, BTreeSet<HostId>> {
        let mut suspects: BTreeMap<u64, BTreeSet<HostId>> = BTreeMap::new();
        for subject in known {
            for id in topology.networks_of(subject) {
                suspects.entry(id).or_default().extend(subject.hosts());
            }
        }
        for (host_id, report) in &self.reports {
            for id in &report.unplugged {
                suspects.entry(*id).or_default().insert(*host_id);
            }
        }
        suspects
    }
}

fn is_probed(code: Code) -> bool {
    matches!(code, Code::NetworkUnreachable | Code::MtuMismatch | Code::PathOneWay)
}
