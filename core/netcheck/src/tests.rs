use crate::*;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec, vec::Vec};
use holdfast_alarm::{Code, Problem};
use holdfast_types::{Duration, HostId, RaisedLink, Time, UnixSeconds};

const NONE: [&str; 0] = [];

/// Hosts with one guest network and a storage network, whose frames a test may drop or change.
struct World {
    topology: Topology,
    judge: Judge,
    pingers: BTreeMap<HostId, Pinger>,
    alarms: Vec<Problem>,
    round: u8,
}

impl World {
    fn new(hosts: u16, trunk: impl IntoIterator<Item = u16>) -> Self {
        let lan = GuestNetwork {
            name: "lan".into(),
            device: "br0".into(),
            access_vlan: None,
            trunk: trunk.into_iter().collect(),
            hosts: (1..=hosts).map(HostId).collect(),
        };
        let members = (1..=hosts).map(HostId);
        let topology = Topology {
            hosts: members.clone().map(|host| (host, format!("h{host}"))).collect(),
            networks: [(7, lan)].into(),
        };
        let pingers = members.map(|host| (host, Pinger::new(Key::new([0; 32]), host, true))).collect();
        World { topology, judge: Judge::default(), pingers, alarms: Vec::new(), round: 0 }
    }

    fn faults(&self) -> Vec<String> {
        self.judge.problems().map(|it| format!("{} {}", it.code.entry().word, it.subject.id)).collect()
    }

    /// Runs rounds on the guest network. `wire` takes sender, receiver and frame, and returns the frames that arrive.
    ///
    /// The guest network has the ID 7 and an MTU of 1500. Returns the faults after the last round.
    fn probe_with(
        &mut self,
        rounds: u32,
        mut wire: impl FnMut(u16, u16, Vec<u8>) -> Vec<Vec<u8>>,
    ) -> Vec<String> {
        for _ in 0..rounds {
            self.round = self.round.wrapping_add(1);
            let prober = |host| {
                Prober::new(Key::new([self.round; 32]), 7, probe_mac(&Key::new([0; 32]), 7, host), 1500)
            };
            let orders = self
                .judge
                .plan(&self.topology, &self.pingers.keys().map(|host| (*host, [7].into())).collect());

            // Send the frames. Consecutive pairs of frames go to each peer in turn.
            let mut queues: BTreeMap<HostId, Vec<_>> = BTreeMap::new();
            for (from, order) in &orders {
                let receivers = order[&7].peers.iter().flat_map(|peer| [peer; 2]).cycle();
                for (count, (frame, to)) in prober(*from).frames(&order[&7]).zip(receivers).enumerate() {
                    assert!(count < MAX_FRAMES_PER_TAP);
                    queues.entry(*to).or_default().extend(wire(from.0, to.0, frame));
                }
            }

            // Let each host report what it has received.
            let reports = orders.iter().map(|(host, order)| {
                let taps = [(7, prober(*host).report(&order[&7], queues.entry(*host).or_default()))].into();
                (*host, HostReport { taps, ..HostReport::default() })
            });
            self.judge.conclude(&self.topology, reports.collect(), &self.alarms);
        }
        self.faults()
    }

    fn probe(&mut self, rounds: u32, drops: impl Fn(u16, u16, &[u8]) -> bool) -> Vec<String> {
        self.probe_with(rounds, |from, to, frame| Vec::from_iter((!drops(from, to, &frame)).then_some(frame)))
    }

    /// Runs rounds on the storage network, in which host 3 cannot report.
    fn ping(mut self, has_heartbeats: bool, drops: impl Fn(u16, u16, usize) -> bool) -> Vec<String> {
        for round in 0..10 {
            let mut queue = Vec::new();
            for (from, pinger) in &mut self.pingers {
                let mtus =
                    self.topology.hosts.keys().filter(|to| *to != from).map(|to| (*to, 9000)).collect();
                queue.extend(pinger.begin_round(round, &mtus).into_iter().map(|ping| (*from, ping)));
            }
            while let Some((from, (to, datagram))) = queue.pop() {
                let pinger = self.pingers.get_mut(&to).filter(|_| !drops(from.0, to.0, datagram.len()));
                queue.extend(pinger.and_then(|it| it.receive(&datagram)).map(|answer| (to, answer)));
            }
        }
        let reports = self.pingers.iter().take(2).map(|(host, it)| (*host, it.report(|_| has_heartbeats)));
        self.judge.conclude(&self.topology, reports.collect(), &[]);
        self.faults()
    }
}

fn cut(host: u16) -> impl Fn(u16, u16, &[u8]) -> bool {
    move |from, to, _| from == host || to == host
}

#[test]
fn the_host_outside_the_largest_group_is_at_fault() {
    for hosts in [3, 4, 7, 100] {
        let mut world = World::new(hosts, []);
        assert_eq!(world.probe(CONFIRM_ROUNDS - 1, cut(2)), NONE);
        assert_eq!(world.probe(1, cut(2)), ["network-unreachable 2/lan"]);
        assert_eq!(world.probe(5, |_, to, frame| to == 3 && frame.len() > 1400), ["mtu-mismatch 3/lan"]);
        assert_eq!(world.probe(1, |_, _, _| false), NONE);
        assert_eq!(world.judge.cell(HostId(3), Scope::Guest(7)), CellState::Sound);
    }
}

#[test]
fn a_fault_without_a_single_culprit_is_one_fault_of_the_network() {
    assert_eq!(World::new(2, []).probe(5, cut(2)), ["network-unreachable lan"]);
    assert_eq!(World::new(5, []).probe(5, |_, _, _| true), ["network-unreachable lan"]);
    assert_eq!(World::new(5, []).probe(5, |from, to, _| (from, to) == (1, 2)), ["network-unreachable lan"]);
}

#[test]
fn a_fault_keeps_its_name_when_hosts_die_or_the_leader_changes() {
    let mut world = World::new(3, []);
    let found = world.probe(5, cut(2));
    assert_eq!(world.probe(CONFIRM_ROUNDS - 1, |_, _, _| true), found, "a second fault is not confirmed yet");
    world.alarms = world.judge.problems().cloned().collect();
    for dead in [3, 2] {
        world.pingers.remove(&HostId(dead));
        world.judge = Judge::default();
        (0..20).for_each(|_| assert_eq!(world.probe(1, cut(2)), found));
    }
}

#[test]
fn a_missing_vlan_of_the_largest_trunk_is_found_and_stays_found() {
    let mut world = World::new(3, 1..=4094);
    let drops = |from, _, frame: &[u8]| from == 2 && frame[14..16] == 4000_u16.to_be_bytes();
    world.probe(300, drops);
    let summaries = Vec::from_iter(world.judge.problems().map(|it| &it.summary));
    assert_eq!(summaries, ["h2, device br0: on network lan (VLAN 4000), no frames pass to h1, h3"]);
    assert_eq!(World::new(20, 1..=4094).probe(5, cut(2)), ["network-unreachable 2/lan"]);
}

#[test]
fn an_alarm_ends_only_after_its_host_has_passed_or_has_given_up_the_network() {
    for is_repaired in [true, false] {
        let mut world = World::new(3, []);
        let found = world.probe(9, cut(2));
        world.alarms = world.judge.problems().cloned().collect();
        for _ in 0..20 {
            assert_eq!(world.probe_with(1, |_, _, _| vec![vec![0; 60]; MAX_FRAMES_PER_TAP]), found);
        }
        (0..9).for_each(|_| assert_eq!(world.probe(1, cut(2)), found));
        let left = if is_repaired {
            world.probe(1, |_, _, _| false)
        } else {
            world.topology.networks.get_mut(&7).unwrap().hosts.remove(&HostId(2));
            world.probe_with(1, |_, _, _| vec![vec![0; 60]; MAX_FRAMES_PER_TAP])
        };
        assert_eq!(left, NONE);
    }
}

#[test]
fn many_dead_vlans_of_one_host_hide_no_fault_of_another() {
    let mut world = World::new(3, 1..=100);
    let first = |from, frame: &[u8]| from == 1 && frame[15] <= 50;
    world.probe(20, |from, _, frame| first(from, frame));
    let found = world.probe(15, |from, _, frame| first(from, frame) || (from, frame[15]) == (2, 70));
    assert_eq!(found, ["network-unreachable 1/lan", "network-unreachable 2/lan"]);
}

#[test]
fn replayed_and_retagged_frames_hide_no_fault() {
    let mut world = World::new(3, [10, 20]);
    let mut old = Vec::new();
    world.probe_with(1, |_, _, frame| {
        old.push(frame.clone());
        vec![frame]
    });
    let found = world.probe_with(5, |_, to, frame| match (to, frame[15]) {
        (2, 20) => old.clone(),
        (2, _) => vec![[&frame[..15], &[20], &frame[16..]].concat(), frame[..15].to_vec(), frame],
        _ => vec![frame],
    });
    assert_eq!(found, ["network-unreachable 2/lan"]);
}

#[test]
fn a_flooded_tap_neither_causes_nor_hides_a_fault() {
    let flood = |is_cut: bool| {
        World::new(3, []).probe_with(9, |from, to, frame| match (from, to) {
            (_, 2) => vec![vec![0; 60]; MAX_FRAMES_PER_TAP],
            (2, _) if is_cut => vec![],
            _ => vec![frame],
        })
    };
    assert_eq!(flood(false), NONE);
    assert_eq!(flood(true), ["network-unreachable 2/lan"]);
}

#[test]
fn pings_name_the_fault_of_a_host_that_cannot_report() {
    let world = || World::new(3, []);
    assert_eq!(world().ping(false, |_, to, bytes| to == 3 && bytes > 1500), ["mtu-mismatch 3"]);
    assert_eq!(world().ping(false, |_, to, _| to == 3), ["path-one-way 3"]);
    assert_eq!(world().ping(true, |_, to, _| to == 3), NONE, "a firewall blocks only UDP");
    assert_eq!(world().ping(false, |from, to, _| from == 3 || to == 3), NONE, "the host is dead");
    for (key, expected) in [(0, &["address-duplicate 3"][..]), (1, &NONE)] {
        let mut world = world();
        let mut pinger = Pinger::new(Key::new([key; 32]), HostId(3), true);
        pinger.describe("eth0".into(), Some([2; 6]));
        world.pingers.insert(HostId(3), pinger);
        assert_eq!(world.ping(false, |_, to, _| to == 3), expected);
    }
}

/// Returns the codes that a bond of `eth0` and `eth1` shows over time, while `eth1` works at the given seconds.
fn bond_codes(works: impl Fn(u64) -> bool) -> Vec<Code> {
    let mut watch = DeviceWatch::default();
    let mut codes = BTreeSet::new();
    for second in (0..300).step_by(5) {
        let link = |is_working| Device { is_working, ..Device::default() };
        let bond =
            Device { kind: DeviceKind::Bond, lower: ["eth0".into(), "eth1".into()].into(), ..link(true) };
        let devices = [
            ("bond0", bond),
            ("eth0", link(true)),
            ("eth1", link(works(second))),
            ("wlan0", link(second % 2 == 0)),
        ];

        watch.observe(
            Time(Duration::from_secs(second).0),
            UnixSeconds(second),
            devices.map(|(name, device)| (name.into(), device)).into(),
        );

        codes.extend(
            watch.faults(&[(Scope::Storage, "bond0")], &[], |_| false).iter().map(|fault| fault.code),
        );
    }
    codes.into_iter().collect()
}

#[test]
fn a_member_of_a_bond_is_either_lost_or_flapping() {
    assert_eq!(bond_codes(|second| second != 20 && second != 40), []);
    assert_eq!(bond_codes(|second| second < 20), [Code::BondDegraded]);
    assert_eq!(bond_codes(|second| second % 20 < 10), [Code::LinkFlapping]);
}

/// A new kernel may not find a card, so the daemon never sees the bond whole.
#[test]
fn a_bond_that_begins_with_one_member_is_degraded_and_its_alarm_outlasts_a_restart() {
    let faults = |members: &[&str], has_alarm, seconds| {
        let mut watch = DeviceWatch::default();
        let link = Device { is_working: true, ..Device::default() };
        let lower = members.iter().map(|name| (*name).into()).collect();
        let bond = ("bond0".into(), Device { kind: DeviceKind::Bond, lower, ..link.clone() });
        let links = members.iter().map(|name| ((*name).into(), link.clone()));
        let devices = BTreeMap::from_iter(links.chain([bond]));
        for second in [0, seconds] {
            watch.observe(Time(Duration::from_secs(second).0), UnixSeconds(second), devices.clone());
        }
        watch.faults(&[(Scope::Storage, "bond0")], &[], |_| has_alarm).len()
    };
    assert_eq!(faults(&["eth0"], true, 0), 1);
    assert_eq!(faults(&["eth0"], false, 10), 0, "the second member may still be joining");
    assert_eq!(faults(&["eth0"], false, 15), 1);
    assert_eq!(faults(&["eth0", "eth1"], true, 15), 0);
}

#[test]
fn a_port_that_was_up_from_the_start_is_a_fault_only_if_a_job_raised_it() {
    let mut watch = DeviceWatch::default();
    let port = Device { kind: DeviceKind::InternalPort, is_up: true, ..Device::default() };
    watch.observe(Time(0), UnixSeconds(100), [("vs0".into(), port)].into());
    for is_by_job in [false, true] {
        let record = RaisedLink { link: "vs0".into(), at: UnixSeconds(50), author: "ip".into(), is_by_job };
        assert_eq!(watch.faults(&[], &[record], |_| false).len(), usize::from(is_by_job));
    }
}

#[test]
fn a_network_that_passes_only_broadcasts_never_looks_sound() {
    let mut world = World::new(3, []);
    for _ in 0..30 {
        world.probe(1, |_, to, frame| to == 3 && frame[0] != 0xff);
        assert_eq!(world.judge.cell(HostId(3), Scope::Guest(7)), CellState::Checking);
    }
    world.probe(CONFIRM_ROUNDS + 1, |_, _, _| false);
    assert_eq!(world.judge.cell(HostId(3), Scope::Guest(7)), CellState::Sound);
}

#[test]
fn a_device_that_works_for_one_network_again_is_no_longer_blamed_as_a_whole() {
    let World { mut topology, mut judge, .. } = World::new(3, []);
    topology.networks.insert(8, GuestNetwork { name: "dmz".into(), ..topology.networks[&7].clone() });
    for (broken, subject) in [(&[7, 8][..], "2/br0"), (&[8], "2/dmz")] {
        for _ in 0..10 {
            judge.plan(&topology, &topology.hosts.keys().map(|host| (*host, [7, 8].into())).collect());
            let missed =
                |id| Vec::from_iter(broken.contains(&id).then_some((None, HostId(2), report::Lost::All)));
            let taps = [7, 8].map(|id| (id, TapReport { mtu: 1500, missed: Some(missed(id)) })).into();
            let report = HostReport { taps, ..HostReport::default() };
            judge.conclude(
                &topology,
                topology.hosts.keys().map(|host| (*host, report.clone())).collect(),
                &[],
            );
        }
        assert_eq!(Vec::from_iter(judge.problems().map(|it| &it.subject.id)), [subject]);
    }
}

#[test]
fn a_daemon_in_a_crash_loop_is_no_one_way_path() {
    let pinger = |host| Pinger::new(Key::new([0; 32]), HostId(host), true);
    for (rounds_apart, is_one_way) in [(1, true), (900, false)] {
        let mut watcher = pinger(1);
        for round in 0..10 {
            watcher.begin_round(round, &[(HostId(2), 1500)].into());
            for (_, ping) in pinger(2).begin_round(round * rounds_apart, &[(HostId(1), 1500)].into()) {
                watcher.receive(&ping);
            }
        }
        assert_eq!(!watcher.report(|_| false).failing.is_empty(), is_one_way, "{rounds_apart}");
    }
}
