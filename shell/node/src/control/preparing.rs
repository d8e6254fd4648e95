//! Disks that are about to be in the map: a node writes a new one once before control counts on it, which takes from
//! a moment to a minute. A volume that lacks such a disk is made when the disk is there, so that nobody who sets up a
//! cluster has to know of it. Only the node itself knows what it prepares, so all that run are asked.

use super::Shared;
use super::api::{NodeBackend, api_error};
use holdfast_api::ApiError;
use holdfast_api::client::ANSWER_TIMEOUT;
use holdfast_api::disks::{Disk, DiskState};
use holdfast_cluster::{ClusterMap, Command, CommandError, CommandResult, Node, NodeState};
use holdfast_consensus::ProposeError;
use holdfast_types::NodeId;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a volume waits for disks that are being prepared.
const WAIT_FOR_DISKS: Duration = Duration::from_secs(40);
/// How long it waits for nodes that may prepare some and do not answer.
const WAIT_FOR_NODES: Duration = Duration::from_secs(10);
/// Between looks at what is being prepared.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

// Whoever asked is to hear why, and a last attempt takes some seconds where control is slow.
const _: () = assert!(WAIT_FOR_DISKS.as_secs() + 15 <= ANSWER_TIMEOUT.as_secs());

/// A disk that its node prepares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparingDisk {
    /// The node.
    pub node: NodeId,
    /// Where it is there.
    pub path: PathBuf,
    /// The pool that it will be in.
    pub pool: String,
}

/// What a volume that lacks disks may wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ExpectedDisks {
    disks: Vec<PreparingDisk>,
    /// Nodes that do not answer and have no disk yet. One that joined a moment ago may be taken for dead while it is busy.
    silent: Vec<NodeId>,
}

impl ExpectedDisks {
    /// Until when it is waited for, of a volume that was asked for then.
    fn deadline(&self, asked: Instant) -> Instant {
        match (self.disks.is_empty(), self.silent.is_empty()) {
            (true, true) => asked,
            (true, false) => asked + WAIT_FOR_NODES,
            (false, _) => asked + WAIT_FOR_DISKS,
        }
    }
}

/// Those of this node: what `disk add` is at, and what is left of the first run.
pub(super) fn local_disks(shared: &Shared) -> Vec<PreparingDisk> {
    let added = shared.adding.lock().unwrap_or_else(|e| e.into_inner()).upgrade();
    let map = shared.map();
    let first = shared.dir.load_bootstrap().ok().flatten();
    let of_first = first.iter().flat_map(|first| {
        let disks = first.disks.iter().filter(|d| !map.disks.contains_key(&d.id));
        disks.map(|d| PreparingDisk { node: shared.node, path: d.path.clone(), pool: first.pool.clone() })
    });
    added.as_deref().cloned().into_iter().chain(of_first).collect()
}

impl NodeBackend {
    /// Proposes a new volume, and again when a disk that it may have lacked is there.
    pub(super) async fn propose_volume(
        &self,
        command: Command,
        pool: &str,
    ) -> Result<CommandResult, ApiError> {
        self.may_propose(&command)?;
        if self.caller().dry_run {
            return self.simulate(command).await;
        }
        let asked = Instant::now();
        let mut before = None;
        loop {
            let last = Instant::now() >= asked + WAIT_FOR_DISKS;
            let answer = self.0.control.propose(command.clone()).await;
            if !answer.as_ref().is_err_and(lacks_disks) {
                return answer.map_err(api_error);
            }
            // A disk that has become ready since is listed no more. Thus only a list that stays the same means that
            // nothing has changed.
            let mut listed = self.being_prepared(pool).await;
            while before.as_ref() == Some(&listed) && Instant::now() < listed.deadline(asked) {
                sleep(POLL_INTERVAL).await;
                listed = self.being_prepared(pool).await;
            }
            if last || before.as_ref() == Some(&listed) {
                let refused = answer.map_err(api_error);
                return match listed.disks.is_empty() {
                    true => refused,
                    false => refused.map_err(|e| e.hint(still_preparing_hint(&listed.disks))),
                };
            }
            before = Some(listed);
        }
    }

    /// The disks of a pool that any node prepares, or may prepare.
    async fn being_prepared(&self, pool: &str) -> ExpectedDisks {
        let map = self.0.newest_map().await;
        let all = self.prepared_by(&map, |_| true).await;
        let is_silent = |n: &&Node| n.state == NodeState::Down && map.disks_of(n.id).next().is_none();
        ExpectedDisks {
            disks: all.into_iter().filter(|d| d.pool == pool).collect(),
            silent: map.nodes.values().filter(is_silent).map(|n| n.id).collect(),
        }
    }

    /// The disks that these nodes prepare.
    async fn prepared_by(&self, map: &ClusterMap, is_asked: impl Fn(&Node) -> bool) -> Vec<PreparingDisk> {
        // One that has just joined is not known to be up yet.
        let may_prepare = |n: &&Node| (n.state.is_responsive() || n.incarnation.0 == 0) && is_asked(n);
        let asked = map.nodes.values().filter(may_prepare).map(|n| self.fetch_report(n.id));
        let reports = futures::future::join_all(asked).await.into_iter().flatten();
        reports.flat_map(|r| r.preparing).collect()
    }

    /// Every disk that is not in the map yet, as the list of all disks has it.
    pub(super) async fn preparing_disks(&self, map: &ClusterMap) -> Vec<Disk> {
        let prepared = self.prepared_by(map, |_| true).await;
        prepared.iter().filter(|d| !is_known(map, d)).map(to_api_disk).collect()
    }

    /// What the cluster waits for whose nodes have no disk yet. Others that are asked for their state are not asked for
    /// this as well.
    pub(super) async fn preparing_first_disks(&self, map: &ClusterMap) -> Vec<(NodeId, String)> {
        let prepared = self.prepared_by(map, |n| map.disks_of(n.id).next().is_none()).await;
        let to_come = prepared.iter().filter(|d| !is_known(map, d));
        to_come.map(|d| (d.node, d.path.display().to_string())).collect()
    }
}

/// Its node may have said so a moment before it was done.
fn is_known(map: &ClusterMap, disk: &PreparingDisk) -> bool {
    map.disks_of(disk.node).any(|d| d.serves() && disk.path == Path::new(&d.path))
}

fn to_api_disk(disk: &PreparingDisk) -> Disk {
    Disk {
        node: disk.node.0,
        path: disk.path.display().to_string(),
        state: DiskState::Preparing,
        pool: disk.pool.clone(),
        ..Disk::default()
    }
}

/// Whether one more disk may be all that it takes.
fn lacks_disks(error: &ProposeError) -> bool {
    use CommandError::{NotEnoughDisks, PoolTooSmall};
    matches!(error, ProposeError::Rejected(NotEnoughDisks { .. } | PoolTooSmall { .. }))
}

fn still_preparing_hint(listed: &[PreparingDisk]) -> String {
    let each = listed.iter().map(|d| format!("{} of node {}", d.path.display(), d.node));
    let each = each.collect::<Vec<_>>().join(", ");
    format!("still being prepared: {each}; try again when `holdfast disk ls` has more")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_hint_names_the_disks_being_prepared() {
        let disk =
            |n, path: &str| PreparingDisk { node: NodeId(n), path: path.into(), pool: "default".into() };
        assert_eq!(
            still_preparing_hint(&[disk(1, "/dev/sdb"), disk(3, "/srv/disk")]),
            "still being prepared: /dev/sdb of node 1, /srv/disk of node 3; try again when `holdfast disk ls` has more"
        );
    }
}
