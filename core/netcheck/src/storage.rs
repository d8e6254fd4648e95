//! Names the faults of the storage network, from the pings of all hosts.

use crate::blame::{blame, ends};
use crate::judge::Fault;
use crate::report::Lost;
use crate::text::list;
use crate::{HostReport, Scope, Topology};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, vec::Vec};
use holdfast_alarm::{Code, ObjectType, Subject};
use holdfast_types::HostId;

/// Returns the faults of the storage network: duplicate addresses, one-way paths, and paths that lose large packets. The
/// `suspects` are the hosts to blame if the evidence is tied.
pub(crate) fn faults(
    topology: &Topology,
    reports: &BTreeMap<HostId, HostReport>,
    suspects: &BTreeSet<HostId>,
) -> Vec<Fault> {
    let devices = BTreeMap::from_iter(reports.values().flat_map(|report| report.devices.iter().cloned()));
    let place = |host: HostId| match devices.get(&host) {
        Some(device) => format!("{}, device {device}", topology.host(host)),
        None => topology.host(host),
    };

    // A rival is another machine that answers for a host's address.
    let rivals = BTreeMap::from_iter(reports.values().flat_map(|report| report.rivals.iter().copied()));
    let mut faults = Vec::from_iter(rivals.iter().map(|(host, mac)| {
        let mac = mac.map(|byte| format!("{byte:02x}")).join(":");
        let what =
            format!("{}: the machine with MAC address {mac} uses this host's address too", place(*host));
        Fault::new(
            Code::AddressDuplicate,
            Subject::new(ObjectType::Host, host),
            what,
            [*host],
            [Scope::Storage],
        )
    }));

    let paths = reports
        .iter()
        .flat_map(|(from, report)| report.failing.iter().map(|(to, path)| ((*from, *to), path)));
    // Skip the paths of a host with a duplicate address. The other machine takes its packets, which is no second fault.
    let paths =
        BTreeMap::from_iter(paths.filter(|((a, b), _)| !rivals.contains_key(a) && !rivals.contains_key(b)));
    if paths.is_empty() {
        return faults;
    }

    // Report one fault for each blamed host and kind of loss, with the figures of its first path.
    let tested = reports.iter().flat_map(|(from, report)| report.reaches.iter().map(|to| (*from, *to)));
    let failing = paths.iter().map(|(direction, path)| (*direction, path.streak)).collect();
    for ((culprit, lost), directions) in blame(&Vec::from_iter(tested), &failing, suspects) {
        let Some(&(from, to)) = directions.first() else { continue };
        let path = paths[&(from, to)];

        let mut hosts = ends(&directions);
        let (subject, place) = match culprit {
            Some(host) => (Subject::new(ObjectType::Host, host), place(host)),
            None if hosts.len() == 2 => {
                (Subject::path(from.min(to), from.max(to)), format!("{}, and {}", place(from), place(to)))
            }
            None => (Subject::cluster(), format!("{}, and others", place(from))),
        };

        let route = list(
            "path",
            directions
                .iter()
                .map(|(from, to)| format!("from {} to {}", topology.host(*from), topology.host(*to))),
        );
        let (code, what) = match lost {
            Lost::All => (
                Code::PathOneWay,
                format!("loses all packets on the {route}, but the opposite direction works"),
            ),
            Lost::Large => (
                Code::MtuMismatch,
                format!("carries packets of {} bytes, but not of {}, on the {route}", path.passes, path.mtu),
            ),
        };

        hosts.retain(|host| culprit.is_none_or(|culprit| culprit == *host));
        faults.push(Fault::new(
            code,
            subject,
            format!("{place}: the storage network {what}"),
            hosts,
            [Scope::Storage],
        ));
    }
    faults
}
