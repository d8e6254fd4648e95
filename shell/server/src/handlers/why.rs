//! API handlers for `holdfast why`, which collect the records of all nodes.

use super::named::Named;
use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_api::cluster::Health;
use holdfast_api::events::Event;
use holdfast_api::vms::VmState;
use holdfast_api::why::{Explanation, WHY, WhyQuery};
use holdfast_control::node_requests::{NodeAnswer, NodeRequest};
use holdfast_control::why::{HistoryReply, HistoryRequest};
use holdfast_control::{network_check, unix_seconds, view};
use holdfast_types::NodeId;
use holdfast_why::{
    AccountFacts, HostRecords, NodeNow, Object, Record, VmNow, VolumeNow, account, incident_time,
};
use std::time::Duration;

/// Timeout for a node's reply. A loaded host needs several seconds to read its flight recorder.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&WHY, |ask| ask.node.why(ask.path, ask.query))
}

/// Returns `None` for a clue that only another version knows.
fn decode(event: Event) -> Option<Record> {
    let clue = serde_json::from_value(event.clue?).ok()?;
    Some(Record {
        at_ms: event.time_ms,
        node: event.node,
        clue,
        message: event.message,
        reason: event.reason,
    })
}

impl Context {
    async fn account(&self, text: &str, at_ms: Option<u64>) -> Result<Explanation, ApiError> {
        let object = self.find_object(text).await?;
        let map = view::observed_map(&self.services);
        let read = |_, answer| match answer {
            NodeAnswer::Past(HistoryReply::Events(events)) => events,
            _ => None,
        };
        let (nodes, request) =
            (map.nodes.keys().copied().collect(), |_| NodeRequest::Past(HistoryRequest::Events));
        let mut events =
            self.services.peers.ask_nodes(&map, nodes, REPLY_TIMEOUT, request, read).await.answered;
        let answering = events.keys().copied().collect();
        // The account names the hosts whose events are missing.
        let host = |node: &NodeId| HostRecords {
            node: node.0,
            name: map.nodes[node].name.clone(),
            events: events.remove(node).map(|events| events.into_iter().filter_map(decode).collect()),
            recorded: None,
        };
        let asked = (self.services.node.0, unix_seconds().as_millis());
        let network_alarms = match self.find_named(&map, text)? {
            Named::Node(node) => network_check::alarms_of(&map, &[node], None),
            Named::Vm(vm) => {
                let hosts =
                    vm.run.map(|run| run.node).into_iter().chain(vm.ended.as_ref().map(|ended| ended.node));
                network_check::alarms_of(&map, &Vec::from_iter(hosts), Some(vm))
            }
            Named::Volume(_) => Vec::new(),
        };
        let mut facts = AccountFacts {
            object,
            network_alarms,
            at_ms,
            asked,
            hosts: map.nodes.keys().map(host).collect(),
        };
        let Some(around_ms) = incident_time(&facts) else { return Ok(account(&facts)) };
        let read = |_, answer| match answer {
            NodeAnswer::Past(HistoryReply::Recorded(recorded)) => recorded,
            _ => None,
        };
        let request = |_| NodeRequest::Past(HistoryRequest::Recorded { around_ms });
        let mut recorded =
            self.services.peers.ask_nodes(&map, answering, REPLY_TIMEOUT, request, read).await.answered;
        facts.hosts.iter_mut().for_each(|host| host.recorded = recorded.remove(&NodeId(host.node)));
        Ok(account(&facts))
    }

    async fn find_object(&self, text: &str) -> Result<Object, ApiError> {
        let map = view::observed_map(&self.services);
        match self.find_named(&map, text)? {
            Named::Vm(vm) => {
                let vm = self.show_vm(&map, &vm.name).await?;
                let state = serde_json::to_value(vm.state).ok();
                let state = state.and_then(|word| Some(word.as_str()?.replace('-', " ")));
                let state = state.unwrap_or_default();
                let is_settled = matches!(vm.state, VmState::Running | VmState::Stopped);
                Ok(Object::Vm(VmNow { name: vm.name, state, is_settled, reason: vm.reason }))
            }
            Named::Node(node) => {
                let is_up = map.is_responsive(node);
                let findings = map.guard(node).into_iter().flat_map(|guard| &guard.findings);
                let findings = findings
                    .chain(holdfast_health::witness_findings(&map, node))
                    .map(|f| (f.since.unwrap_or(unix_seconds()).as_millis(), f.text.clone()));
                Ok(Object::Node(NodeNow { node: node.0, is_up, findings: findings.collect() }))
            }
            Named::Volume(volume) => {
                let found = self.clone().volume(volume.name.clone()).await?;
                let copies = found.segments.iter().flat_map(|segment| &segment.copies);
                let mut copies: Vec<_> = copies.map(|copy| (copy.node, copy.disk.clone())).collect();
                copies.sort_unstable();
                copies.dedup();
                let waits = found.volume.health == Health::Stalled;
                let (name, id) = (found.volume.name, found.volume.id);
                Ok(Object::Volume(VolumeNow { name, id, copies, is_stalled: waits }))
            }
        }
    }

    /// Returns the incident report for a VM, node or volume; the name is looked up in that order. A prefix
    /// selects the type, as in `volume:web`.
    async fn why(self, object: String, query: WhyQuery) -> Result<Explanation, ApiError> {
        self.account(&object, query.at_ms).await
    }
}
