//! Filters the frames of a device with nftables. Each device has a table of its own in the `netdev` family, whose
//! hooks run before a Linux bridge or the kernel's Open vSwitch sees a frame.

use crate::links::Link;
use crate::ports::Relay;
use crate::program::run;
use holdfast_network::{Allowance, CREATED_BRIDGE_PREFIX, Port, Vlans, mac_text};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;

const TABLE_PREFIX: &str = "holdfast-";
/// The end of each rule in a script, and of nothing else.
const RULE_END: &str = " ;\n";
/// The EtherTypes of VLAN tags: IEEE 802.1Q, IEEE 802.1ad, and the vendors' forerunners of the latter.
const TAGS: &str = "{ 0x8100, 0x88a8, 0x9100, 0x9200 }";
/// Allowance on top of a rate. A frame with segmentation offload has up to 64 KiB, and must fit.
const BURST_BYTES: u32 = 128 << 10;

/// The chains that this daemon has loaded, by device.
#[derive(Debug, Default)]
pub(crate) struct Filters(BTreeMap<String, String>);

impl Filters {
    /// Replaces a device's chains in one transaction.
    pub(crate) async fn load(&mut self, device: &str, chains: String) -> io::Result<()> {
        self.forget(device);
        let table = format!("table netdev {TABLE_PREFIX}{device}");
        run("nft", &[&format!("add {table}\ndelete {table}\n{table} {{\n{chains}}}\n")]).await?;
        self.0.insert(device.into(), chains);
        Ok(())
    }

    /// Loads a device's chains unless they are loaded.
    pub(crate) async fn keep(&mut self, device: &str, chains: String) -> io::Result<()> {
        if self.0.get(device) == Some(&chains) { Ok(()) } else { self.load(device, chains).await }
    }

    /// Notes that the kernel may lack a device's chains.
    pub(crate) fn forget(&mut self, device: &str) {
        self.0.remove(device);
    }

    /// Loads each table again that has lost or gained rules, and deletes the tables of devices that are gone.
    pub(crate) async fn restore(&mut self, tables: &Tables, links: &[Link]) {
        for device in tables.0.keys() {
            if links.iter().all(|link| link.name != *device) {
                self.remove(device).await;
            }
        }
        for (device, chains) in self.0.clone() {
            if tables.0.get(&device) != Some(&chains.matches(RULE_END).count()) {
                // The device's repair tries again, and reports the error.
                let _ = self.load(&device, chains).await;
            }
        }
    }

    /// Deletes the table of a deleted device.
    pub(crate) async fn remove(&mut self, device: &str) {
        self.forget(device);
        // The table may not exist. One that stays is harmless, and the next reconciliation finds it.
        let _ = run("nft", &[&format!("delete table netdev {TABLE_PREFIX}{device}")]).await;
    }
}

/// The number of rules in the kernel for each device that has a table.
pub(crate) struct Tables(BTreeMap<String, usize>);

impl Tables {
    pub(crate) async fn list() -> io::Result<Self> {
        let listed: Value =
            serde_json::from_slice(&run("nft", &["--json", "--terse", "list ruleset netdev"]).await?)?;
        let mut rules = BTreeMap::new();
        for object in listed["nftables"].as_array().into_iter().flatten() {
            let of_rule = object["rule"]["table"].as_str();
            if let Some(device) =
                of_rule.or(object["table"]["name"].as_str()).and_then(|name| name.strip_prefix(TABLE_PREFIX))
            {
                *rules.entry(device.to_owned()).or_default() += usize::from(of_rule.is_some());
            }
        }
        Ok(Self(rules))
    }
}

/// Returns a chain that keeps all frames of a device away from the host's own IP stack.
pub(crate) fn closed(device: &str) -> String {
    chain("to-host", "ingress", device, &[], "counter drop")
}

/// Returns the chains of a port.
pub(crate) fn of_port(port: &Port, relay: Option<&Relay>) -> String {
    let (tap, settings) = (&port.name, &port.settings);
    let (mut sent, mut received) = (wrong_vlan(&port.vlans), wrong_vlan(&port.vlans));
    sent.extend(forbidden(port));
    if let Some(rate) = settings.rate {
        let over =
            format!("limit rate over {} bytes/second burst {BURST_BYTES} bytes", rate.bits_per_second() / 8);
        sent.push((over.clone(), "rate"));
        received.push((over, "rate"));
    }
    let pass = |verdict| if settings.is_down { "counter drop comment \"down\"" } else { verdict };
    let onwards = relay.map_or("accept".into(), |relay| format!("fwd to \"{}\"", relay.inner));
    let mut chains = chain("from-guest", "ingress", tap, &sent, pass(&onwards));
    chains += &chain("to-guest", "egress", tap, &received, pass("accept"));
    if let Some(relay) = relay {
        chains += &chain("from-switch", "ingress", &relay.inner, &[], &format!("fwd to \"{tap}\""));
        chains += &closed(&relay.outer);
    }
    chains
}

/// A condition under which a frame is dropped, and the comment beside its counter.
type Rule = (String, &'static str);

fn chain(name: &str, hook: &str, device: &str, rules: &[Rule], verdict: &str) -> String {
    let rules: String =
        rules.iter().map(|(when, why)| format!("{when} counter drop comment \"{why}\"{RULE_END}")).collect();
    format!(
        "chain {name} {{\ntype filter hook {hook} device \"{device}\" priority 0; policy drop;\n{rules}{verdict}{RULE_END}}}\n"
    )
}

/// Returns the position of the payload's type in bits. `@ll,POSITION,LENGTH` reads a frame as it is on the wire.
fn type_position(vlans: &Vlans) -> u16 {
    if matches!(vlans, Vlans::Trunk(_)) { 128 } else { 96 }
}

fn wrong_vlan(vlans: &Vlans) -> Vec<Rule> {
    let mut conditions = Vec::new();
    if let Vlans::Trunk(set) = vlans {
        conditions.extend(["@ll,96,16 != 0x8100".into(), format!("@ll,112,16 & 0xfff != {{ {set} }}")]);
    }
    // A switch that removes the first tag would obey a second one.
    conditions.push(format!("@ll,{},16 {TAGS}", type_position(vlans)));
    conditions.into_iter().map(|when| (when, "vlan")).collect()
}

fn forbidden(port: &Port) -> Vec<Rule> {
    let (mac, at) = (mac_text(port.mac), type_position(&port.vlans));
    let (payload, llc) = (format!("@ll,{at},16"), at + 16);
    // A bridge hands frames for these addresses to the host, whatever they contain (IEEE 802.1Q, table 8-1).
    let mut rules =
        vec![(format!("@ll,0,48 0x0180c2000000-0x0180c200000f {payload} >= 0x600"), "link-local")];
    // A small type is a length, and an LLC header follows. Only those of STP and PVST+ can be allowed. Others could hide IP
    // from the rules below, or turn the switch's port into a trunk.
    rules.push((
        format!("{payload} < 0x600 @ll,{llc},16 != 0x4242 @ll,{llc},64 != 0xaaaa0300000c010b"),
        "llc",
    ));
    if port.bridge.starts_with(CREATED_BRIDGE_PREFIX) {
        // The bridge is closed to the host, but a frame could leave by the uplink and return through another card.
        rules.push(("fib daddr type local".into(), "host"));
    }
    for allowance in Allowance::ALL.into_iter().filter(|allowance| !port.settings.allowed.contains(allowance))
    {
        let conditions = match allowance {
            Allowance::MacSpoofing => {
                vec![format!("ether saddr != {mac}"), format!("meta protocol arp arp saddr ether != {mac}")]
            }
            Allowance::DhcpServer => vec![
                "meta protocol ip udp sport 67".into(),
                "meta protocol ip udp dport 68".into(),
                "meta protocol ip6 udp sport 547".into(),
                "meta protocol ip6 udp dport 546".into(),
                "meta protocol ip6 icmpv6 type { nd-router-advert, nd-redirect }".into(),
                // A long extension header would move these types and ports into the second fragment (RFC 7113).
                "meta protocol ip6 frag frag-off 0 frag nexthdr { 0, 43, 44, 60 }".into(),
            ],

            Allowance::SpanningTree => vec![format!("{payload} < 0x600")],
        };
        rules.extend(conditions.into_iter().map(|when| (when, allowance.name())));
    }
    rules
}
