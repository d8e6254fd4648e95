//! Plans the probes of a guest network, and keeps their results.
//!
//! A probe counts as lost only if its receiver was listening, and both ends report afterwards. Each host has a fixed
//! number of peers, and a large trunk is probed a few VLANs at a time.

use crate::blame::{Direction, blame, ends};
use crate::report::{Lost, Order, Streak, TapReport, Vlan};
use crate::text::{join, list};
use crate::{CONFIRM_ROUNDS, MAX_FRAMES_PER_TAP, Topology};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_types::HostId;

/// Distances to a host's peers, in both directions on the ring of all hosts.
const PEER_DISTANCES: [usize; 3] = [1, 2, 7];
/// Maximum number of a trunk's VLANs that take their turn in one round. As many failing ones are probed again.
pub(crate) const MAX_VLANS_PER_TURN: usize = 16;
/// Minimum number of failing VLANs that are probed again, however many trunks share a round.
const MIN_RETRIES: usize = 4;
const _: () = assert!((2 * MAX_VLANS_PER_TURN) * (2 * PEER_DISTANCES.len()) * 2 < MAX_FRAMES_PER_TAP);

/// A guest network, as the leader needs to know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestNetwork {
    pub name: String,
    /// The uplink or bridge that the operator named.
    pub device: String,
    /// The VLAN of a network that is no trunk.
    pub access_vlan: Option<u16>,
    /// The VLANs of a trunk.
    pub trunk: Vec<u16>,
    /// The hosts that have the network, whether they are up or not.
    pub hosts: BTreeSet<HostId>,
}

/// The confirmed failures of one kind that are blamed on the same host, or on none.
#[derive(Debug, Default)]
pub(crate) struct Finding {
    vlans: BTreeSet<u16>,
    pub directions: BTreeSet<Direction>,
    mtu: u16,
}

impl Finding {
    /// Returns the network's name with the failing VLANs.
    pub fn name(&self, network: &GuestNetwork) -> String {
        match Vec::from_iter(self.vlans.iter().chain(&network.access_vlan)) {
            vlans if vlans.is_empty() => network.name.clone(),
            vlans => format!("{} ({})", network.name, list("VLAN", vlans)),
        }
    }

    pub fn describe(&self, topology: &Topology, culprit: Option<HostId>, lost: Lost) -> String {
        let others = ends(&self.directions).into_iter().filter(|host| Some(*host) != culprit);
        let others = join(others.map(|host| topology.host(host)));
        let sends = self.directions.iter().any(|(from, _)| Some(*from) == culprit);
        let receives = self.directions.iter().any(|(_, to)| Some(*to) == culprit);
        let way = match (sends, receives) {
            (true, true) => "to or from",
            (true, false) => "to",
            (false, true) => "from",
            (false, false) => "between",
        };
        match lost {
            Lost::All => format!("no frames pass {way} {others}"),
            Lost::Large => {
                format!("no frames with {} bytes pass {way} {others}, but small ones do", self.mtu)
            }
        }
    }
}

/// The state of one network's probes.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// Number of VLANs that have had their turn.
    turns: usize,
    /// Number of rounds since every VLAN had its first turn.
    rounds_since_sweep: u32,
    /// Number of rounds that it takes to confirm a fault on any VLAN.
    sweep_rounds: u32,
    /// Number of rounds in which each host was tested both ways, since one of its failures last expired untested.
    evidence: BTreeMap<HostId, u32>,
    /// Number of rounds for which each host stays in doubt, because it has lost a probe now and then.
    doubts: BTreeMap<HostId, u32>,
    is_reversed: bool,
    vlans: Vec<Vlan>,
    planned: Vec<Direction>,
    /// The directions for which the last round has a result.
    tested: Vec<Direction>,
    mtus: BTreeMap<HostId, u16>,
    /// The failures, each with the number of rounds since its last result.
    failing: BTreeMap<Vlan, BTreeMap<Direction, (Streak, u32)>>,
}

impl Probes {
    /// Plans a round for the listening `hosts`, in which `share` VLANs take their turn.
    pub fn plan(&mut self, network: &GuestNetwork, hosts: &[HostId], share: usize) -> Vec<(HostId, Order)> {
        self.limit_retries(share.max(MIN_RETRIES));

        let count = network.trunk.len().max(1);
        self.sweep_rounds = count.div_ceil(share) as u32 + CONFIRM_ROUNDS;
        let due = (self.turns..self.turns + share).map(|turn| network.trunk.get(turn % count).copied());
        self.vlans = BTreeSet::from_iter(due.chain(self.failing.keys().copied())).into_iter().collect();

        // Alternate the order, so that an overflowing queue does not drop the same VLAN in each round.
        self.is_reversed = !self.is_reversed;
        if self.is_reversed {
            self.vlans.reverse();
        }

        self.turns += share;
        self.rounds_since_sweep = self.rounds_since_sweep.saturating_add(u32::from(self.turns >= count));

        let order = |(at, host): (usize, &HostId)| {
            let steps = PEER_DISTANCES.into_iter().flat_map(|step| [step, hosts.len() - step % hosts.len()]);
            let peers = steps.map(|step| hosts[(at + step) % hosts.len()]).filter(|peer| peer != host);
            let has_missed = |peer: &HostId| self.failing.values().any(|it| it.contains_key(&(*host, *peer)));
            let broadcast_to = peers.clone().filter(has_missed).collect();
            (*host, Order { vlans: self.vlans.clone(), peers: peers.collect(), broadcast_to })
        };

        let orders = Vec::from_iter(hosts.iter().enumerate().map(order));
        self.planned =
            orders.iter().flat_map(|(from, order)| order.peers.iter().map(|to| (*from, *to))).collect();
        orders
    }

    /// Forgets failing VLANs until `most` are left. VLANs that fail in the same way as another one are forgotten first, so
    /// that the dead VLANs of one host hide no fault of another host. Older failures are kept, so that they can be
    /// confirmed.
    fn limit_retries(&mut self, most: usize) {
        while self.failing.len() > most {
            let worth = |vlan: &&Vlan| {
                let kinds = |vlan: &Vlan| {
                    self.failing[vlan].iter().map(|(direction, (streak, _))| (direction, streak.lost))
                };
                let is_unique =
                    self.failing.keys().all(|other| other == *vlan || kinds(other).ne(kinds(vlan)));
                (is_unique, self.failing[*vlan].values().map(|(streak, _)| streak.rounds).max())
            };
            let least = self.failing.keys().min_by_key(worth).copied();
            self.failing.retain(|vlan, _| Some(*vlan) != least);
        }
    }

    /// Records one round of probes on a guest network from each host's report. A direction is a pair of sender and
    /// receiver, and a streak counts the rounds in which it has failed. A host's evidence counts the rounds in which it
    /// was tested both ways.
    pub fn record(&mut self, reports: &BTreeMap<HostId, &TapReport>) {
        self.mtus.extend(reports.iter().map(|(host, report)| (*host, report.mtu)));

        // A planned direction counts as tested only if both ends have reported, and the receiver was not flooded.
        self.tested = core::mem::take(&mut self.planned);
        self.tested.retain(|(from, to)| {
            reports.contains_key(from) && reports.get(to).is_some_and(|it| it.missed.is_some())
        });
        self.tested.sort_unstable();
        let is_tested = |direction: &Direction| self.tested.binary_search(direction).is_ok();

        let (senders, receivers): (BTreeSet<_>, BTreeSet<_>) = self.tested.iter().copied().unzip();
        for host in senders.intersection(&receivers) {
            let rounds = self.evidence.entry(*host).or_default();
            *rounds = rounds.saturating_add(1);
        }

        // Keep a failure that was not tested for some rounds. When it expires, its hosts must collect evidence again.
        let before = core::mem::take(&mut self.failing);
        for (vlan, failing) in &before {
            for (&direction, &(streak, untested_rounds)) in failing {
                if is_tested(&direction) {
                    continue;
                }
                if untested_rounds < CONFIRM_ROUNDS {
                    self.failing.entry(*vlan).or_default().insert(direction, (streak, untested_rounds + 1));
                } else {
                    let (from, to) = direction;
                    self.evidence.extend([(from, 0), (to, 0)]);
                }
            }
        }

        // Begin or extend a streak for each missed probe. The 0 resets its count of untested rounds.
        for (to, report) in reports {
            for (vlan, from, lost) in report.missed.iter().flatten() {
                let direction = (*from, *to);
                if !self.vlans.contains(vlan) || !is_tested(&direction) {
                    continue;
                }
                let earlier = before.get(vlan).and_then(|failing| failing.get(&direction));
                let streak = Streak::after(earlier.map(|(streak, _)| *streak), *lost);
                self.failing.entry(*vlan).or_default().insert(direction, (streak, 0));
            }
        }

        // A failure that has vanished before it was confirmed puts both its hosts in doubt.
        self.doubts.values_mut().for_each(|rounds| *rounds -= 1);
        self.doubts.retain(|_, rounds| *rounds > 0);
        for (vlan, failing) in &before {
            for (&(from, to), (streak, _)) in failing {
                let still_fails =
                    self.failing.get(vlan).is_some_and(|failing| failing.contains_key(&(from, to)));
                if !streak.is_confirmed() && !still_fails {
                    self.doubts.extend([(from, CONFIRM_ROUNDS), (to, CONFIRM_ROUNDS)]);
                }
            }
        }
    }

    pub fn findings(&self, suspects: &BTreeSet<HostId>) -> BTreeMap<(Option<HostId>, Lost), Finding> {
        let mut findings: BTreeMap<_, Finding> = BTreeMap::new();
        for (vlan, failing) in &self.failing {
            let current = failing.iter().filter(|(_, (_, idle))| *idle == 0);
            let current = current.map(|(direction, (streak, _))| (*direction, *streak)).collect();
            for (key, directions) in blame(&self.tested, &current, suspects) {
                let finding = findings.entry(key).or_default();
                finding.mtu = directions.iter().map(|(from, _)| self.mtus[from]).fold(finding.mtu, u16::max);
                finding.vlans.extend(*vlan);
                finding.directions.extend(directions);
            }
        }
        findings
    }

    /// Returns true if a fault of this host would be among the findings now.
    pub fn would_find(&self, host: HostId) -> bool {
        let mut untested = self.failing.values().flatten().filter(|(_, (_, idle))| *idle > 0);
        self.evidence.get(&host).is_some_and(|rounds| *rounds >= self.sweep_rounds)
            && !untested.any(|((from, to), _)| *from == host || *to == host)
    }

    pub fn has_tested(&self, host: HostId) -> bool {
        self.tested.iter().any(|(from, to)| *from == host || *to == host)
    }

    /// Returns true if some probes of this host have failed, but not yet often enough.
    pub fn is_in_doubt(&self, host: HostId) -> bool {
        let mut all = self.failing.values().flatten();
        self.doubts.contains_key(&host)
            || all.any(|((from, to), (streak, _))| (*from == host || *to == host) && !streak.is_confirmed())
    }

    /// Returns true if there has been time to confirm a fault on any VLAN.
    pub fn has_swept(&self) -> bool {
        self.rounds_since_sweep > CONFIRM_ROUNDS
    }
}
