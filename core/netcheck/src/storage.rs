//! Names the faults of the storage network, from the pings of all hosts.

use crate::blame::{blame, ends};
use crate::judge::Fault;
use crate::report::Lost;
use crate::text::list;
use crate::{HostReport, Scope, Topology};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, vec::Vec};
use holdfast_alarm::{Code, ObjectType, Subject};
use holdfast_types::NodeId;

pub(crate) fn faults(
    topology: &Topology,
    reports: &BTreeMap<NodeId, HostReport>,
    suspects: &BTreeSet<NodeId>,
) -> Vec<Fault> {
    let devices = BTreeMap::from_iter(reports.values().flat_map(|report| report.devices.iter().cloned()));
    let place = |node: NodeId| match devices.get(&node) {
        Some(device) => format!("{}, device {device}", topology.host(node)),
        None => topology.host(node),
    };
    let rivals = BTreeMap::from_iter(reports.values().flat_map(|report| report.rivals.iter().copied()));
    let mut faults = Vec::from_iter(rivals.iter().map(|(node, mac)| {
        let mac = mac.map(|byte| format!("{byte:02x}")).join(":");
        let what =
            format!("{}: the machine with MAC address {mac} uses this node's address too", place(*node));
        Fault::new(
            Code::AddressDuplicate,
            Subject::new(ObjectType::Node, node),
            what,
            [*node],
            [Scope::Storage],
        )
    }));
    let paths = reports
        .iter()
        .flat_map(|(from, report)| report.failing.iter().map(|(to, path)| ((*from, *to), path)));
    // A rival takes packets away, which is no second fault.
    let paths =
        BTreeMap::from_iter(paths.filter(|((a, b), _)| !rivals.contains_key(a) && !rivals.contains_key(b)));
    if paths.is_empty() {
        return faults;
    }
    let tested = reports.iter().flat_map(|(from, report)| report.reaches.iter().map(|to| (*from, *to)));
    let failing = paths.iter().map(|(direction, path)| (*direction, path.streak)).collect();
    for ((culprit, lost), directions) in blame(&Vec::from_iter(tested), &failing, suspects) {
        let Some(&(from, to)) = directions.first() else { continue };
        let (path, mut nodes) = (paths[&(from, to)], ends(&directions));
        let (subject, place) = match culprit {
            Some(node) => (Subject::new(ObjectType::Node, node), place(node)),
            None if nodes.len() == 2 => {
                (Subject::path(from.min(to), from.max(to)), format!("{}, and {}", place(from), place(to)))
            }
            None => (Subject::cluster(), format!("{}, and others", place(from))),
        };
        let route =
            list("path", directions.iter().map(|(from, to)| format!("from node {from} to node {to}")));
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
        nodes.retain(|node| culprit.is_none_or(|culprit| culprit == *node));
        faults.push(Fault::new(
            code,
            subject,
            format!("{place}: the storage network {what}"),
            nodes,
            [Scope::Storage],
        ));
    }
    faults
}
