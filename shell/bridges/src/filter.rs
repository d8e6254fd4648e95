//! Filters the frames of a device with nftables. Each device has a table of its own in the `netdev` family, whose
//! hooks run before a Linux bridge or the kernel's Open vSwitch sees a frame.

use crate::links::Link;
use crate::ports::Relay;
use crate::survey::Survey;
use holdfast_settings::{Allowance, CREATED_BRIDGE_PREFIX, Port, Vlans, mac_text};
use holdfast_subprocess::run;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;

pub(crate) const TABLE_PREFIX: &str = "holdfast-";
/// The text that ends each rule in a script. It occurs nowhere else in a script.
const RULE_END: &str = " ;\n";
/// The EtherTypes of VLAN tags: IEEE 802.1Q, IEEE 802.1ad, and the vendors' forerunners of the latter.
const TAGS: &str = "{ 0x8100, 0x88a8, 0x9100, 0x9200 }";
/// Allowance on top of a rate. A frame with segmentation offload has up to 64 KiB, and must fit.
const BURST_BYTES: u32 = 128 << 10;

/// Number of tables in one transaction. Their scripts safely fit into the kernel's limit for a program's arguments.
const TABLES_PER_LOAD: usize = 32;

/// The numbers of dropped frames, by the name of the rule. A rule that an allowance disables has that allowance's name.
pub type Drops = BTreeMap<String, u64>;

/// The filters of this daemon, by device.
#[derive(Debug, Default)]
pub(crate) struct Filters {
    loaded: BTreeMap<String, String>,
    /// The kernel's counters when they were last read. They start from zero with each load.
    counted: BTreeMap<String, Drops>,
    totals: BTreeMap<String, Drops>,
}

impl Filters {
    /// Replaces a device's chains in one transaction.
    pub(crate) async fn load(&mut self, device: &str, chains: String) -> io::Result<()> {
        self.load_together(&[(device.into(), chains)]).await
    }

    /// Replaces the chains of several devices in one transaction.
    async fn load_together(&mut self, all: &[(String, String)]) -> io::Result<()> {
        // Each script is an argument of its own, because the kernel limits the length of one.
        let mut scripts = Vec::new();
        for (device, chains) in all {
            self.forget(device);
            let table = format!("table netdev {TABLE_PREFIX}{device}");
            scripts.push(format!("add {table}\ndelete {table}\n{table} {{\n{chains}}}\n"));
        }
        run("nft", &scripts.iter().map(String::as_str).collect::<Vec<_>>()).await?;

        for (device, chains) in all {
            self.loaded.insert(device.clone(), chains.clone());
            self.counted.remove(device);
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.loaded.is_empty()
    }

    /// Loads a device's chains unless they are loaded.
    pub(crate) async fn keep(&mut self, device: &str, chains: String) -> io::Result<()> {
        if self.loaded.get(device) == Some(&chains) { Ok(()) } else { self.load(device, chains).await }
    }

    /// Notes that the kernel may lack a device's chains.
    pub(crate) fn forget(&mut self, device: &str) {
        self.loaded.remove(device);
    }

    /// Loads each table again that has lost or gained rules, and deletes the tables of devices that are gone.
    pub(crate) async fn restore(&mut self, tables: &Tables, links: &[Link]) {
        let exists = |device: &String| links.iter().any(|link| link.name == *device);
        self.loaded.retain(|device, _| exists(device));

        let is_damaged = |(device, chains): &(String, String)| {
            tables.0.get(device).map(|table| table.rules) != Some(chains.matches(RULE_END).count())
        };
        let damaged: Vec<_> = self.loaded.clone().into_iter().filter(is_damaged).collect();
        for some in damaged.chunks(TABLES_PER_LOAD) {
            // The repair of each device tries again, and reports the error.
            let _ = self.load_together(some).await;
        }

        for device in tables.0.keys().filter(|device| !exists(device)) {
            self.remove(device).await;
        }
    }

    /// Adds the kernel's counters to the totals of each device, and returns the totals.
    pub(crate) fn count(&mut self, tables: &Tables) -> BTreeMap<String, Drops> {
        for (device, table) in &tables.0 {
            let before = self.counted.insert(device.clone(), table.drops.clone()).unwrap_or_default();
            for (rule, frames) in &table.drops {
                let new = frames.saturating_sub(before.get(rule).copied().unwrap_or(0));
                *self.totals.entry(device.clone()).or_default().entry(rule.clone()).or_default() += new;
            }
        }
        self.totals.clone()
    }

    /// Deletes the table of a deleted device.
    pub(crate) async fn remove(&mut self, device: &str) {
        self.counted.remove(device);
        self.totals.remove(device);
        self.forget(device);
        // Ignore the error, because the table may not exist. A leftover table is harmless, and the next reconciliation
        // finds it.
        let _ = run("nft", &[&format!("delete table netdev {TABLE_PREFIX}{device}")]).await;
    }
}

/// The kernel's table for each device that has one.
pub(crate) struct Tables(BTreeMap<String, Table>);

#[derive(Default)]
struct Table {
    rules: usize,
    drops: Drops,
}

impl Table {
    fn add(&mut self, rule: &Value) {
        self.rules += 1;
        let frames = rule["expr"]
            .as_array()
            .into_iter()
            .flatten()
            .find_map(|part| part["counter"]["packets"].as_u64());
        // Do not count the frames of other VLANs that a bridge floods to the port, because the guest does not miss them.
        let name = rule["comment"].as_str().filter(|name| rule["chain"] == "from-guest" || *name == "rate");
        if let (Some(name), Some(frames @ 1..)) = (name, frames) {
            *self.drops.entry(name.into()).or_default() += frames;
        }
    }
}

impl Tables {
    pub(crate) async fn list() -> io::Result<Self> {
        let listed: Value =
            serde_json::from_slice(&run("nft", &["--json", "--terse", "list ruleset netdev"]).await?)?;
        let mut tables = BTreeMap::<String, Table>::new();
        for object in listed["nftables"].as_array().into_iter().flatten() {
            let of_rule = object["rule"]["table"].as_str();
            if let Some(device) =
                of_rule.or(object["table"]["name"].as_str()).and_then(|name| name.strip_prefix(TABLE_PREFIX))
            {
                let table = tables.entry(device.to_owned()).or_default();
                object.get("rule").into_iter().for_each(|rule| table.add(rule));
            }
        }
        Ok(Self(tables))
    }
}

/// Returns a chain that keeps all frames of a device away from the host's own IP stack.
pub(crate) fn closed(device: &str) -> String {
    chain("to-host", "ingress", device, &[], "counter drop")
}

/// Returns the chains of a port.
pub(crate) fn of_port(port: &Port, relay: Option<&Relay>, survey: &Survey) -> String {
    let tap = &port.name;
    let settings = &port.settings;
    let mut sent = wrong_vlan(&port.vlans);
    let mut received = wrong_vlan_received(&port.vlans);
    sent.extend(forbidden(port, survey));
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
    // A switch that removes the first VLAN tag would obey a second tag.
    conditions.push(format!("@ll,{},16 {TAGS}", type_position(vlans)));
    conditions.into_iter().map(|when| (when, "vlan")).collect()
}

/// A tag with VLAN 0 only gives an untagged frame a priority (IEEE 802.1Q, table 9-2).
fn wrong_vlan_received(vlans: &Vlans) -> Vec<Rule> {
    if matches!(vlans, Vlans::Trunk(_)) {
        return wrong_vlan(vlans);
    }
    let not_priority =
        ["@ll,96,16 != 0x8100".into(), "@ll,112,16 & 0xfff != 0".into(), format!("@ll,128,16 {TAGS}")];
    not_priority.map(|when| (format!("@ll,96,16 {TAGS} {when}"), "vlan")).into()
}

/// Returns the frames that a guest must not send through `port`, each as an nftables condition with a name for the reason.
/// In nftables, `@ll,OFFSET,LENGTH` reads bits of the Ethernet frame.
fn forbidden(port: &Port, survey: &Survey) -> Vec<Rule> {
    let mac = mac_text(port.mac);
    let type_offset = type_position(&port.vlans);
    let payload = format!("@ll,{type_offset},16");
    let llc_offset = type_offset + 16;

    // A bridge hands frames for these addresses to the host, whatever they contain (IEEE 802.1Q, table 8-1).
    let mut rules =
        vec![(format!("@ll,0,48 0x0180c2000000-0x0180c200000f {payload} >= 0x600"), "link-local")];

    // A type below 0x600 is a length, and an LLC header follows. Only the headers of STP and PVST+ can be allowed. Other
    // headers could hide IP from the rules below, or turn the switch's port into a trunk.
    rules.push((
        format!("{payload} < 0x600 @ll,{llc_offset},16 != 0x4242 @ll,{llc_offset},64 != 0xaaaa0300000c010b"),
        "llc",
    ));

    if port.bridge.starts_with(CREATED_BRIDGE_PREFIX) {
        // The bridge is closed to the host, but a frame could leave by the uplink and return through another card.
        // The IP address alone proves nothing, because the guest's network may use it for another machine.
        let cards = Vec::from_iter(survey.host_macs.iter().copied().map(mac_text)).join(", ");
        rules.push((format!("ether daddr {{ {cards} }} fib daddr type local"), "host"));
        rules.push(("@ll,0,8 & 1 == 1 fib daddr type local".into(), "host"));
    }

    // Forbid whatever the port's settings do not allow. DHCP uses the UDP ports 67 and 68, and DHCPv6 uses 546 and 547.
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
