//! Reads the counters of sent packets, and names the probable sender of a flood.

use crate::host::now;
use crate::proc::{self, Protocol};
use crate::sensors::clock;
use holdfast_guard_core::{
    Condition, Fact, FindingCode, Fingerprint, Flood, FloodMeter, Level, SentCounters,
};
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;
use std::{fs, io};

/// Time after its end for which a flood stays a finding.
const FINDING_SECONDS: u64 = 24 * 3600;
/// Interval between two searches for the sender of one flood.
const SEARCH_SECONDS: u64 = 60;
const SENT_PACKETS_COLUMN: usize = 9;
const MAX_FLOODS: usize = 10;
/// Time for which the possible senders' CPU use is measured, and the minimum number of ticks that a sender uses.
const TIMING: Duration = Duration::from_secs(2);
const MIN_SENDER_TICKS: u64 = 10;

/// The recent floods.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Floods {
    /// The findings about floods, each with the time when its flood was last seen.
    findings: Vec<(Condition, UnixSeconds)>,
    #[serde(skip)]
    meter: FloodMeter,
    #[serde(skip)]
    searched: BTreeMap<Flood, UnixSeconds>,
}

impl Floods {
    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.findings.iter().map(|(condition, _)| condition)
    }

    pub fn sample(&mut self) -> io::Result<()> {
        let at = now();
        self.findings.retain(|(_, last)| at.0.abs_diff(last.0) < FINDING_SECONDS);
        self.searched.retain(|_, last| at.0.abs_diff(last.0) < SEARCH_SECONDS);
        for flood in self.meter.sample(clock(), counters()?) {
            if let Entry::Vacant(search) = self.searched.entry(flood) {
                search.insert(at);
                self.add(flood, at);
            }
        }
        Ok(())
    }

    fn add(&mut self, flood: Flood, at: UnixSeconds) {
        let sender = busiest_holder(flood).map(|pid| proc::author(pid).inferred());
        if sender.is_none() && flood == Flood::Raw {
            return;
        }
        let text =
            format!("the host has sent more than {} {} a second for a minute", flood.rate(), flood.unit());
        // Include the program, so that an acceptance covers only this program's floods.
        let program =
            sender.iter().flat_map(|author| author.processes.first()).map(|it| it.program.as_bytes()).next();
        let fingerprint = Fingerprint::of(&[text.as_bytes(), program.unwrap_or_default()]);
        match self.findings.iter_mut().find(|(known, _)| known.fact.fingerprint == fingerprint) {
            Some((_, last)) => *last = at,
            None => {
                let fact = Fact::new(FindingCode::OutboundFlood, fingerprint, Level::Critical, text);
                let remedy = "see `ss -apw`, and quarantine the sender's own finding; this one ends a day after the flood";
                let condition = Condition::new("/proc/net/snmp", fact, remedy);
                self.findings
                    .push((Condition { since: Some(at), authors: Vec::from_iter(sender), ..condition }, at));
                self.findings.drain(..self.findings.len().saturating_sub(MAX_FLOODS));
            }
        }
    }
}

/// Returns true if the process holds a socket that can have caused the flood.
fn may_cause(pid: u32, flood: Flood) -> bool {
    let Some((folder, _)) = proc::folder(pid) else { return false };
    // Each network namespace has its own counters of UDP and TCP. Raw packets are counted at the interfaces.
    if flood != Flood::Raw && !proc::shares_namespace(&folder, "net") {
        return false;
    }

    let protocol = match flood {
        Flood::Udp => Protocol::Udp,
        Flood::Raw => Protocol::Raw,
        Flood::Connections => Protocol::Tcp,
    };
    proc::sockets(&folder).0.iter().any(|socket| socket.protocol == protocol)
}

fn busiest_holder(flood: Flood) -> Option<u32> {
    let holders = Vec::from_iter(proc::pids().filter(|pid| may_cause(*pid, flood)).filter_map(proc::stat));
    std::thread::sleep(TIMING);
    let busy = holders.iter().filter_map(|before| {
        let after = proc::stat(before.id.pid).filter(|after| after.id == before.id)?;
        Some((after.cpu_ticks.saturating_sub(before.cpu_ticks), before.id.pid))
    });
    busy.max().filter(|(ticks, _)| *ticks >= MIN_SENDER_TICKS).map(|(_, pid)| pid)
}

/// Reads the kernel's totals of sent packets from /proc, for IPv4 and IPv6 together.
fn counters() -> io::Result<SentCounters> {
    let v4 = fs::read_to_string("/proc/self/net/snmp")?;
    let v6 = fs::read_to_string("/proc/self/net/snmp6").unwrap_or_default();
    let mut all: BTreeMap<String, u64> = BTreeMap::new();
    // A line of names, such as "Ip: Forwarding DefaultTTL", precedes each line of values.
    for [names, values] in Vec::from_iter(v4.lines()).as_chunks().0 {
        let (group, names) = names.split_once(':').unwrap_or_default();
        let pairs = names.split_whitespace().zip(values.split_whitespace().skip(1));
        all.extend(pairs.filter_map(|(name, value)| Some((format!("{group}{name}"), value.parse().ok()?))));
    }

    // Add each counter of IPv6 to its counterpart of IPv4.
    for (name, value) in v6.lines().filter_map(|line| line.split_once(char::is_whitespace)) {
        let name = name.replacen('6', "", 1).replace("OutForwDatagrams", "ForwDatagrams");
        *all.entry(name).or_default() += value.trim().parse().unwrap_or(0);
    }

    let total = |name: &str| all.get(name).copied().unwrap_or(0);
    let interfaces = String::from_utf8_lossy(&fs::read("/proc/self/net/dev")?).into_owned();
    let real =
        interfaces.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| name.trim() != "lo");

    Ok(SentCounters {
        outbound: real
            .filter_map(|(_, counts)| counts.split_whitespace().nth(SENT_PACKETS_COLUMN)?.parse::<u64>().ok())
            .sum(),
        requests: total("IpOutRequests"),
        transmits: total("IpOutTransmits"),
        forwarded: total("IpForwDatagrams"),
        tcp_segments: total("TcpOutSegs") + total("TcpRetransSegs"),
        udp_datagrams: total("UdpOutDatagrams"),
        icmp_messages: total("IcmpOutMsgs"),
        connections: total("TcpActiveOpens"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::process::{Command, Stdio};

    /// Starts a shell with a UDP socket in the namespaces that `unshare` makes with `options`. It runs `setup` first.
    fn is_suspected(options: &[&str], setup: &str) -> bool {
        let script = format!("{setup}; exec 3<>/dev/udp/127.0.0.1/9; echo; read -r");
        let mut command = Command::new("unshare");
        command.args(options).args(["bash", "-ec", &script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

        let is_suspected = may_cause(shell.id(), Flood::Udp);
        shell.wait().unwrap();
        is_suspected
    }

    #[test]
    fn a_process_in_another_network_is_not_blamed_for_a_flood() {
        assert!(is_suspected(&[], "true"));
        assert!(!is_suspected(&["--map-root-user", "--net"], "ip link set lo up"));
    }
}
