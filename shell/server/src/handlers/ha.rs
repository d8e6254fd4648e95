//! API handlers for high availability. The leader plans the actual failovers (holdfast-director).

use super::maintenance::leaving;
use crate::control::api::NodeBackend;
use crate::control::{unix_seconds, view};
use holdfast_api::backend::Answer;
use holdfast_api::ha::{Disarm, HaStatus, HighAvailability, HostLoss};
use holdfast_cluster::{ClusterMap, Command, UnixSeconds, VmCommand};
use holdfast_director::ha;
use holdfast_director::outage::has_majority_without;
use holdfast_events::ClusterAction;
use holdfast_types::NodeId;

fn status(map: &ClusterMap, voters: &[NodeId]) -> HaStatus {
    let now = unix_seconds();
    let mut losses: Vec<HostLoss> = Vec::new();
    for (node, leaves) in ha::unprotected_vms(map, voters, now) {
        match losses.last_mut().filter(|loss| loss.node == node.0) {
            Some(loss) => loss.vms.push(leaving(leaves)),
            None => losses.push(HostLoss { node: node.0, vms: vec![leaving(leaves)] }),
        }
    }
    HaStatus {
        disarmed_until_ms: Some(map.disarmed_until.as_millis()).filter(|_| map.disarmed_until > now),
        unprotected_vms: losses,
        failure_loses_majority: voters.iter().any(|node| !has_majority_without(map, voters, *node)),
    }
}

impl HighAvailability for NodeBackend {
    fn ha(&self) -> Answer<'_, HaStatus> {
        Box::pin(async move { Ok(status(&view::observed_map(&self.0), &self.0.control.metrics().voters)) })
    }
    fn what_if(&self, node: String) -> Answer<'_, HostLoss> {
        Box::pin(async move {
            let (map, node) = (view::observed_map(&self.0), self.find_node(&node)?);
            let vms = ha::predict_failover(&map, &self.0.control.metrics().voters, node, unix_seconds());
            Ok(HostLoss { node: node.0, vms: vms.into_iter().map(leaving).collect() })
        })
    }
    fn disarm(&self, request: Disarm) -> Answer<'_, HaStatus> {
        Box::pin(async move {
            let until = match request.seconds {
                0 => UnixSeconds(0),
                seconds => UnixSeconds(unix_seconds().0.saturating_add(seconds)),
            };
            self.propose(Command::Vm(VmCommand::DisarmHa { until })).await?;
            self.audit(ClusterAction::HaDisarmed { seconds: request.seconds });
            let voters = self.0.control.metrics().voters;
            Ok(status(&*self.newest_map().await, &voters))
        })
    }
}
