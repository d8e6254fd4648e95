//! Tests which frames pass the ports of each kind of bridge. The test plays both the guest and the physical switch, each
//! at the far end of a tap.

use holdfast_bridges::{BridgeStatus, Bridges, DnsLimit, HostNetwork};
use holdfast_settings::{Allowance, Port, PortSettings, Vlans};
use holdfast_tests::guest::in_debian_kernel;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::ovs::OpenVswitch;
use holdfast_tests::process::Signal;
use holdfast_tests::tap::Tap;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{run, succeed, until};
use std::net::UdpSocket;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const TAP: &str = "hft1-0";
const GUEST: [u8; 6] = [0x52, 0x54, 0, 0, 0, 1];
const OTHER: [u8; 6] = [0x52, 0x54, 0, 0, 0, 2];
const ALL: [u8; 6] = [0xff; 6];
/// The end of every frame that a test counts.
const MARK: &[u8] = b"a frame of this test, which is long enough to need no padding";
const PLAIN: &[u8] = &[0x88, 0xb5];

/// Returns a frame. `payload` begins with its EtherType.
fn frame(to: [u8; 6], from: [u8; 6], tags: &[u16], payload: &[u8]) -> Vec<u8> {
    let tags: Vec<u8> = tags.iter().flat_map(|id| (0x8100_0000 | u32::from(*id)).to_be_bytes()).collect();
    [&to[..], &from, &tags, payload, MARK].concat()
}

fn udp(from: u16, to: u16) -> Vec<u8> {
    [from, to, 8 + MARK.len() as u16, 0].map(u16::to_be_bytes).concat()
}

/// Returns the headers of a UDP packet from 192.0.2.2 to 192.0.2.1.
fn ipv4(udp: &[u8]) -> Vec<u8> {
    let mut words = [0x4500, 28 + MARK.len() as u16, 0, 0, 0x4011, 0, 0xc000, 0x0202, 0xc000, 0x0201];
    words[5] = !((words.iter().map(|word| u32::from(*word)).sum::<u32>() % 0xffff) as u16);
    [&[8, 0], &words.map(u16::to_be_bytes).concat()[..], udp].concat()
}

fn ipv6(next: u8, headers: &[u8]) -> Vec<u8> {
    [&[0x86, 0xdd, 0x60, 0, 0, 0, 0, (headers.len() + MARK.len()) as u8, next, 255][..], &[0x20; 32], headers]
        .concat()
}

/// Returns the frames that need an allowance.
fn restricted(allowance: Allowance, tags: &[u16]) -> Vec<Vec<u8>> {
    let own = |payload: Vec<u8>| frame(ALL, GUEST, tags, &payload);
    let advertisement = [134, 0, 0, 0];
    match allowance {
        Allowance::MacSpoofing => {
            vec![frame(ALL, [2; 6], tags, PLAIN), own([&[8, 6, 0, 1, 8, 0, 6, 4, 0, 1][..], &OTHER].concat())]
        }
        Allowance::DhcpServer => {
            let fragmented = ipv6(44, &[60, 0, 0, 1, 0, 0, 0, 9, 58, 200]);
            let behind_options = ipv6(60, &[&[58, 0, 1, 4, 0, 0, 0, 0][..], &advertisement].concat());
            [
                ipv4(&udp(67, 67)),
                ipv4(&udp(9, 68)),
                ipv6(17, &udp(547, 546)),
                ipv6(58, &advertisement),
                behind_options,
                fragmented,
            ]
            .map(own)
            .into()
        }
        Allowance::SpanningTree => {
            vec![own(vec![0, 0x26, 0x42, 0x42, 3]), own(vec![0, 0x26, 0xaa, 0xaa, 3, 0, 0, 0x0c, 1, 0x0b])]
        }
    }
}

/// Sends `frames`, and returns those that arrive. Waits for `least` of them, and then for a last frame with `tags`.
fn passing(
    from: &Tap,
    to: &Tap,
    (sender, tags): ([u8; 6], &[u16]),
    least: usize,
    frames: &[Vec<u8>],
) -> Vec<Vec<u8>> {
    let flush = || {
        let mut arrived = Vec::new();
        let unique = format!("{:?}", Instant::now()).into_bytes();
        until("an honest frame arrives", LIMIT, || {
            from.send(&[frame(ALL, sender, tags, PLAIN), unique.clone()].concat());
            arrived.extend(to.receive());
            arrived.iter().any(|frame| frame.ends_with(&unique))
        });
        arrived.retain(|frame| frame.ends_with(MARK));
        arrived
    };
    flush();
    frames.iter().for_each(|frame| from.send(frame));
    // Open vSwitch lets the frames of a known flow overtake those of a new one.
    let mut arrived = Vec::new();
    until("the permitted frames arrive", LIMIT, || {
        arrived.extend(flush());
        arrived.len() >= least
    });
    arrived.extend(flush());
    arrived.sort();
    arrived
}

fn shell(script: &str) -> String {
    succeed("sh", &["-ec", script])
}

fn trunk() -> Vlans {
    Vlans::Trunk("10,20-29".parse().unwrap())
}

/// A host with one guest, and the uplink `wire`.
struct Host {
    runtime: Runtime,
    bridges: Bridges,
    networks: Vec<HostNetwork>,
    port: Port,
    guest: Tap,
    wire: Tap,
}

impl Host {
    fn new() -> Host {
        let guest = Tap::open(TAP);
        let wire = Tap::open("wire");
        shell("sysctl -qw net.ipv4.conf.all.rp_filter=0");
        shell("ip link add card address 02:00:00:00:00:ca type veth peer name cable");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let port = Port {
            name: TAP.into(),
            mac: GUEST,
            bridge: String::new(),
            vlans: Vlans::Untagged,
            settings: PortSettings::default(),
        };
        Host { runtime, bridges: Bridges::default(), networks: Vec::new(), port, guest, wire }
    }

    fn reconcile(&self) -> BridgeStatus {
        self.runtime.block_on(self.bridges.reconcile("holdfast test", &self.networks));
        self.bridges.status().unwrap()
    }

    /// Makes this the host's only network. Returns the reason if it is unavailable.
    fn offer(&mut self, bridge: &str, uplink: Option<&str>, vlans: Vlans) -> Option<String> {
        self.port.bridge = bridge.into();
        self.port.vlans = vlans.clone();
        self.networks = vec![HostNetwork {
            id: 1,
            bridge: bridge.into(),
            uplink: uplink.map(Into::into),
            vlans,
            last_change: 0,
        }];
        self.reconcile().missing.remove(&1)
    }

    fn try_connect(&self) -> std::io::Result<()> {
        self.runtime.block_on(self.bridges.connect(&self.port, None, false))
    }

    fn set(&mut self, settings: PortSettings) {
        self.port.settings = settings;
        // A busy Open vSwitch may be late.
        until("the port is connected", LIMIT, || {
            self.try_connect().inspect_err(|error| println!("{error}")).is_ok()
        });
    }

    /// Returns the tags of an honest frame at the guest, and on the wire.
    fn tags(&self) -> (Vec<u16>, Vec<u16>) {
        match self.port.vlans {
            Vlans::Untagged => (vec![], vec![]),
            Vlans::Access(id) => (vec![], vec![id]),
            Vlans::Trunk(_) => (vec![20], vec![20]),
        }
    }

    fn sent(&self, least: usize, frames: &[Vec<u8>]) -> Vec<Vec<u8>> {
        passing(&self.guest, &self.wire, (GUEST, &self.tags().0), least, frames)
    }

    /// Moves the guest to a network, and checks its filter.
    fn check(&mut self, bridge: &str, uplink: Option<&str>, vlans: Vlans) {
        println!("{bridge}, {vlans}");
        until("the network is available", LIMIT, || {
            self.offer(bridge, uplink, vlans.clone()).inspect(|why| println!("{why}")).is_none()
        });
        self.set(PortSettings::default());
        self.check_frames();
    }

    fn check_frames(&self) {
        let (inside, outside) = self.tags();
        let in_all_vlans = |from| {
            [&[][..], &[0], &[20], &[30], &[20, 30], &[0, 30]].map(|tags| frame(ALL, from, tags, PLAIN))
        };
        assert_eq!(self.sent(1, &in_all_vlans(GUEST)), [frame(ALL, GUEST, &outside, PLAIN)]);

        // VLAN 0 gives an untagged frame a priority, so it must arrive too. Some bridges remove that tag.
        let least = 1 + usize::from(self.port.vlans == Vlans::Untagged);
        let mut received = passing(&self.wire, &self.guest, (OTHER, &outside), least, &in_all_vlans(OTHER));
        received.retain(|it| !inside.is_empty() || *it != frame(ALL, OTHER, &[0], PLAIN));
        received.dedup();
        assert_eq!(received, [frame(ALL, OTHER, &inside, PLAIN)]);

        for allowance in Allowance::ALL {
            let frames = restricted(allowance, &inside);
            let expected = if self.port.settings.allowed.contains(&allowance) { frames.len() } else { 0 };
            assert_eq!(self.sent(expected, &frames).len(), expected, "{allowance:?}");
        }

        let hidden = [&[0, 99, 0xaa, 0xaa, 3, 0, 0, 0][..], &ipv4(&udp(67, 68))].concat();
        assert!(self.sent(0, &[frame(ALL, GUEST, &inside, &hidden)]).is_empty(), "LLC carries no IP");

        let fragment = ipv6(44, &[&[17, 0, 0, 1, 0, 0, 0, 9][..], &udp(53, 53)].concat());
        let arp = [&[8, 6, 0, 1, 8, 0, 6, 4, 0, 1][..], &GUEST].concat();
        let honest = [ipv4(&udp(68, 67)), ipv6(17, &udp(546, 547)), arp, fragment]
            .map(|payload| frame(ALL, GUEST, &inside, &payload));
        assert_eq!(self.sent(honest.len(), &honest).len(), honest.len());
    }

    fn check_allowances(&mut self) {
        for allowance in Allowance::ALL {
            self.set(PortSettings { allowed: [allowance].into(), ..PortSettings::default() });
            self.check_frames();
        }
    }

    fn check_host_is_unreachable(&self) {
        shell("ip address add 192.0.2.1/32 dev lo");
        let socket = UdpSocket::bind("192.0.2.1:9").unwrap();

        let lldp = [1, 0x80, 0xc2, 0, 0, 0x0e];
        let to_host = |mac| frame(mac, GUEST, &self.tags().0, &ipv4(&udp(9, 9)));
        self.sent(0, &[to_host([0xfe, 0x54, 0, 0, 0, 1])]);
        let left = self.sent(0, &[ALL, lldp, [2, 0, 0, 0, 0, 0xca]].map(to_host));
        if self.networks[0].uplink.is_some() {
            assert!(left.is_empty(), "another card of the host could receive these frames");

            assert_eq!(
                self.sent(1, &[to_host(OTHER)]).len(),
                1,
                "another machine may have the host's address"
            );
            let tags = self.tags().1;
            passing(
                &self.wire,
                &self.guest,
                (OTHER, &tags),
                1,
                &[frame(ALL, OTHER, &tags, &ipv4(&udp(9, 9)))],
            );
        }

        socket.send_to(b"", "192.0.2.1:9").unwrap();
        assert_eq!(socket.recv(&mut [0; 99]).unwrap(), 0, "the guest has reached its host");
        shell("ip address delete 192.0.2.1/32 dev lo");
    }

    /// Checks that a reconciliation does not interrupt a working port.
    fn check_stable(&self) {
        // Attaching would reset the address, and loading would give the table a new handle.
        shell(&format!("ip link set {TAP} address fe:00:00:00:00:99"));
        let state = || shell(&format!("ip -brief link show {TAP}; nft --handle --stateless list ruleset"));
        let before = state();
        self.reconcile();
        assert_eq!(state(), before);
    }

    fn remove_all(&mut self) {
        self.runtime.block_on(self.bridges.remove(TAP)).unwrap();
        self.networks.clear();
        self.reconcile();
        let left = shell("ip -brief link; nft list ruleset");
        assert!(!left.contains("hf"), "{left}");
    }
}

#[test]
fn a_created_bridge_passes_only_permitted_frames_and_none_to_the_host() {
    isolated(|| {
        let mut host = Host::new();

        for vlans in [trunk(), Vlans::Untagged] {
            host.check("hfb-1", Some("wire"), vlans);
            host.check_allowances();
            host.check_host_is_unreachable();
        }
        host.check_stable();

        for damage in [
            "nft flush ruleset",
            "nft delete chain netdev holdfast-hft1-0 from-guest",
            "ip link delete hfb-1",
            "ip link set hft1-0 nomaster",
        ] {
            shell(damage);
            host.reconcile();
            host.check_frames();
            host.check_host_is_unreachable();
        }

        assert_eq!(
            host.offer("hfb-2", Some("wire"), Vlans::Untagged),
            None,
            "the former bridge is no obstacle"
        );

        shell("ip link add br0 type bridge");
        assert!(host.offer("br0", None, Vlans::Access(20)).unwrap().contains("is not VLAN-aware"));
        assert!(host.try_connect().is_err());
        host.remove_all();
    });
}

/// No reconciliation runs here, so only the kernel's notification can bring the filters back. `HOLDFAST_PORTS` sets the
/// number of ports for the figure.
#[test]
fn filters_return_at_once_after_a_flush_of_the_ruleset() {
    isolated(|| {
        let ports: usize = std::env::var("HOLDFAST_PORTS").map_or(2, |text| text.parse().unwrap());
        let mut host = Host::new();
        host.check("hfb-1", Some("wire"), Vlans::Untagged);

        // Filters are loaded in the order of their names, so that of the guest comes last.
        for number in 2..=ports {
            let port = Port { name: format!("hft0{number}-0"), ..host.port.clone() };
            host.runtime.block_on(host.bridges.connect(&port, None, false)).unwrap();
        }
        let listing = || {
            let mut lines = Vec::from_iter(shell("nft --stateless list ruleset").lines().map(String::from));
            lines.sort();
            lines
        };
        let whole = listing();

        let Host { runtime, bridges, guest, wire, .. } = &host;
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        std::thread::scope(|scope| {
            let _stop = stop;
            scope.spawn(|| {
                runtime.block_on(async {
                    tokio::select! {
                        ended = bridges.guard_filters() => panic!("{ended:?}"),
                        _ = stopped => {}
                    }
                })
            });

            // The first round may end before the subscription has begun.
            for round in 0..6 {
                // The tap of the guest sends a forged frame each millisecond, until its filter has stopped many in a row.
                let mut flush = Command::new("nft").arg("flush ruleset").spawn().unwrap();
                let began = Instant::now();
                let mut passed = Vec::new();
                while passed.last().unwrap_or(&began).elapsed() < Duration::from_millis(300) {
                    assert!(began.elapsed() < LIMIT, "the filter has not returned");
                    guest.send(&frame(ALL, OTHER, &[], PLAIN));
                    passed.extend(
                        wire.receive().iter().filter(|it| it.ends_with(MARK)).map(|_| Instant::now()),
                    );
                    std::thread::sleep(Duration::from_millis(1));
                }
                assert!(flush.wait().unwrap().success());
                until("all filters are back", LIMIT, || listing() == whole);
                if let (1.., [first, .., last]) = (round, &passed[..]) {
                    println!("figure: with {ports} ports, forged frames passed for {:.0?}", *last - *first);
                }
            }

            shell("nft delete chain netdev holdfast-hft1-0 from-guest");
            until("the chain is back", LIMIT, || listing() == whole);
        });
        host.check_frames();
    });
}

/// The loopback addresses stand for name servers, and `setpriv` for the processes of VMs.
#[test]
fn only_the_groups_of_vms_with_the_narrow_reach_are_limited_to_dns() {
    isolated(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let servers = ["127.0.0.53", "::1"].map(|it| it.parse().unwrap()).into();
        let limit =
            DnsLimit { servers, groups: 2_010_000_000..2_110_000_000, exempt: [2_010_000_007].into() };
        runtime.block_on(Bridges::default().limit_to_dns(limit)).unwrap();

        for (group, address, port, is_sent) in [
            (2_010_000_000, "127.0.0.53", 53, true),
            (2_010_000_000, "::1", 53, true),
            (2_010_000_000, "127.0.0.53", 389, false),
            (2_109_999_999, "::1", 389, false),
            (2_010_000_000, "127.0.0.54", 389, true),
            (2_010_000_007, "127.0.0.53", 389, true),
            (2_110_000_000, "127.0.0.53", 389, true),
            (0, "127.0.0.53", 389, true),
        ] {
            let send = format!("echo >/dev/udp/{address}/{port}");
            let sent = run("setpriv", &[&format!("--regid={group}"), "--clear-groups", "bash", "-c", &send]);
            assert_eq!(sent.is_ok(), is_sent, "group {group} to port {port} of {address}: {sent:?}");
        }
    });
}

#[test]
fn a_port_passes_no_more_than_its_rate_and_nothing_while_it_is_down() {
    isolated(|| {
        let mut host = Host::new();
        host.check("hfb-1", Some("wire"), Vlans::Untagged);

        // A Linux bridge has forwarded a frame when the call that sends it returns.
        let flood = |host: &Host| {
            [(&host.guest, &host.wire, GUEST), (&host.wire, &host.guest, OTHER)].map(|(from, to, sender)| {
                let large = frame(ALL, sender, &[], &[PLAIN, &[0; 1000]].concat());
                let passes = |_: &u64| {
                    from.send(&large);
                    to.receive().contains(&large)
                };
                (0..5000).filter(passes).count() as u64
            })
        };

        assert_eq!(flood(&host), [5000; 2]);
        host.set(PortSettings { rate: "800K".parse().ok(), ..PortSettings::default() });
        let began = Instant::now();
        let passed = flood(&host);
        // The rate allows 100 of these frames each second, and a burst allows 230.
        let most = 230 + 100 * (began.elapsed().as_secs() + 1);
        assert!(passed.iter().all(|frames| (200..=most).contains(frames)), "{passed:?}");

        host.set(PortSettings { is_down: true, ..PortSettings::default() });
        assert_eq!(flood(&host), [0; 2]);
    });
}

/// `host.check` connects a guest's port to a bridge with the given VLANs, and checks which frames pass. The port must keep
/// working when Open vSwitch restarts, loses its database, or has a hung database. If the switch hangs during a change of
/// VLAN, the port must stay down.
#[test]
fn open_vswitch_gets_filtered_ports_that_outlast_its_restarts_and_hangs() {
    isolated(|| {
        let mut host = Host::new();
        let folder = tempfile::tempdir().unwrap();
        let mut ovs = OpenVswitch::start_here(folder.path());
        ovs.add_bridge("vs0", "wire");

        for vlans in [Vlans::Untagged, trunk(), Vlans::Access(20)] {
            host.check("vs0", None, vlans);
            host.check_stable();
        }
        host.check_allowances();
        host.check_host_is_unreachable();

        ovs.restart();
        host.check_frames();
        ovs.restart_empty();
        ovs.add_bridge("vs0", "wire");
        until("the port is back", LIMIT, || host.reconcile().missing.is_empty());
        host.check_frames();

        ovs.signal_database(Signal::Stop);
        assert_eq!(host.reconcile().switch_fault.unwrap().bridge, "vs0");
        host.check_frames();
        ovs.signal_database(Signal::Cont);

        ovs.signal_switch(Signal::Stop);
        host.port.vlans = Vlans::Access(30);
        assert!(host.try_connect().unwrap_err().to_string().starts_with("Open vSwitch does not answer"));
        assert_eq!(shell("ip link show dev hft1-0 up"), "", "the guest has left its former VLAN");

        host.remove_all();
        assert_eq!(ovs.vsctl(&["list-ports", "vs0"]).trim(), "wire");
    });
}

/// Runs in a VM with Debian's kernel. `host.check` connects a guest's port to a bridge, over an optional uplink, and
/// checks which frames pass. The device `wire` serves in turn a bond, Open vSwitch, and a Linux bridge that filters VLANs.
#[test]
fn the_kernels_vlans_bonds_and_open_vswitch_pass_only_permitted_frames() {
    in_debian_kernel(|| {
        let mut host = Host::new();
        let folder = tempfile::tempdir().unwrap();

        shell("ip link add bond0 type bond mode active-backup; ip link set wire master bond0");
        for (bridge, vlans) in [("hfb-1", Vlans::Access(20)), ("hfb-2", trunk())] {
            host.check(bridge, Some("bond0"), vlans);
            host.check_host_is_unreachable();
        }

        shell("ip link add link bond0 name storage type vlan id 25");
        assert!(host.reconcile().missing[&1].starts_with("storage is VLAN 25 on bond0 already"));

        // ovsdb-server needs a writable /tmp.
        shell("ip link delete bond0; ip link set wire up; mount -t tmpfs tmpfs /tmp");
        let ovs = OpenVswitch::start_here(folder.path());
        ovs.vsctl(&["add-br", "vs0", "--", "add-port", "vs0", "wire"]);

        let check_all = |host: &mut Host, bridge| {
            for vlans in [Vlans::Untagged, trunk(), Vlans::Access(20)] {
                host.check(bridge, None, vlans);
                host.check_stable();
            }
        };
        check_all(&mut host, "vs0");

        ovs.vsctl(&["del-port", "wire"]);
        shell(
            "ip link add br0 up type bridge vlan_filtering 1; ip link set wire master br0; bridge vlan add dev wire vid 2-99",
        );
        check_all(&mut host, "br0");

        assert_eq!(ovs.vsctl(&["list-ports", "vs0"]), "");
        host.remove_all();
    });
}
