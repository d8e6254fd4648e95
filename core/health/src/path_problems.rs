//! Problems of the paths between hosts, as the heartbeats show them. A host's bad cable is one problem, however many
//! paths use it.

use crate::HealthFacts;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{Code, ObjectType, Problem, Subject};
use holdfast_types::{HostId, Packets};

/// Maximum number of lossy directions that a problem lists.
const MAX_LISTED: usize = 4;

type Loss = (HostId, HostId, Packets);

fn pair(a: HostId, b: HostId) -> (HostId, HostId) {
    (a.min(b), a.max(b))
}

/// Returns the problems for paths that lose packets or need a relay, unless an alarm already names the cause.
pub(crate) fn paths(facts: &HealthFacts<'_>) -> Vec<Problem> {
    // Collect the subjects of the alarms that already explain a faulty path.
    let alarms = facts.map.alarms.iter().flat_map(|registry| registry.active());
    let storage_device = |host| facts.devices.get(&host).map(String::as_str);
    let causes = alarms.filter(|alarm| alarm.code.cuts_storage_paths(&alarm.subject, storage_device));
    let causes = Vec::from_iter(causes.map(|alarm| &alarm.subject));
    let is_explained =
        |a, b| causes.iter().any(|cause| cause.hosts().all(|member| member == a || member == b));

    // Group the losses by pair of hosts. A host that is down loses all packets, which is no fault of the path.
    let mut lossy: BTreeMap<_, Vec<Loss>> = BTreeMap::new();
    for &loss in &facts.lossy {
        let (from, to, _) = loss;
        let is_receiver_up =
            facts.map.hosts.get(&to).is_some_and(|host| host.state != holdfast_cluster::HostState::Down);
        if is_receiver_up && !is_explained(from, to) {
            lossy.entry(pair(from, to)).or_default().push(loss);
        }
    }

    // Report the broken paths that neither packet loss nor an alarm explains.
    let silent = facts.broken.iter().filter(|(a, b)| !lossy.contains_key(&(*a, *b)) && !is_explained(*a, *b));
    let mut found = Vec::from_iter(silent.map(|(a, b)| {
        let [first, second] = [a, b].map(|host| facts.map.host_name(*host));
        let what = format!(
            "{first} and {second} cannot reach each other directly on some or all ports; their traffic is \
             relayed through another host"
        );
        Problem::new(Code::PathBroken, Subject::path(*a, *b), what)
    }));

    // Lossy paths that share a host are one problem of that host. Each other path is a problem of its own.
    while let Some(host) = common_end(lossy.keys()) {
        let losses =
            lossy.extract_if(.., |(a, b), _| *a == host || *b == host).flat_map(|(_, losses)| losses);
        let what =
            format!("{} loses packets: {}", name(facts, host), describe(facts, &Vec::from_iter(losses)));
        found.push(Problem::new(Code::PacketsLost, Subject::new(ObjectType::Host, host), what));
    }
    found.extend(lossy.iter().map(|((a, b), losses)| {
        Problem::new(Code::PacketsLost, Subject::path(*a, *b), describe(facts, losses))
    }));

    found
}

/// Returns the host that most of these paths share, if any two share one.
fn common_end<'a>(paths: impl Iterator<Item = &'a (HostId, HostId)>) -> Option<HostId> {
    let mut counts: BTreeMap<HostId, usize> = BTreeMap::new();
    paths.flat_map(|(a, b)| [*a, *b]).for_each(|host| *counts.entry(host).or_default() += 1);
    counts.into_iter().filter(|(_, count)| *count > 1).max_by_key(|(_, count)| *count).map(|(host, _)| host)
}

fn name(facts: &HealthFacts<'_>, host: HostId) -> String {
    let device = facts.devices.get(&host).map(|device| format!(" (device {device})"));
    facts.map.host_name(host) + &device.unwrap_or_default()
}

fn describe(facts: &HealthFacts<'_>, losses: &[Loss]) -> String {
    let direction = |(from, to, packets): &Loss| {
        format!("from {} to {} is {}", name(facts, *from), name(facts, *to), format_packet_loss(*packets))
    };
    let pairs = BTreeSet::from_iter(losses.iter().map(|(from, to, _)| pair(*from, *to)));
    let goes = match pairs.is_subset(&facts.broken) {
        true => "their traffic is relayed through another host",
        false => "no other host reaches both without loss",
    };
    format!(
        "packet loss {}; {goes}",
        Vec::from_iter(losses.iter().take(MAX_LISTED).map(direction)).join(", ")
    )
}

/// Formats packet loss, for example "10.0 % (20 of 200)".
pub fn format_packet_loss(Packets { sent, lost }: Packets) -> String {
    format!("{:.1} % ({lost} of {sent})", f64::from(lost) * 100.0 / f64::from(sent.max(1)))
}
