//! Divides the time of a shutdown among the stages of the start order.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, StartGraph, Vm};
use holdfast_types::{Duration, VmId};

/// Time at the end of a shutdown that the guests do not get. One half is for terminating their processes, and the other
/// for stopping the daemons.
const RESERVE: Duration = Duration::from_secs(25);

/// The deadlines for asking a VM to shut down and for forcing it off, counted from the operator's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    pub ask: Duration,
    pub force: Duration,
}

/// The schedule of a shutdown. Each stage gets an equal share of the time, plus what earlier stages have not used.
#[derive(Debug)]
pub struct Timetable<'a> {
    graph: StartGraph<'a>,
    /// The stage of each VM that runs or should run. As at a start, a VM that is switched off imposes no order between its
    /// predecessors and its followers.
    stages: BTreeMap<VmId, u64>,
    count: u64,
    length: Duration,
}

impl<'a> Timetable<'a> {
    pub fn new(map: &'a ClusterMap, length: Duration) -> Self {
        let graph = StartGraph::new(map);
        let mut stages = BTreeMap::<VmId, u64>::new();
        let mut vms = Vec::from_iter(map.vms.values().filter(|vm| vm.run.is_some() || vm.should_run()));
        let of_all = graph.stages();
        vms.sort_by_key(|vm| of_all.get(&vm.id));
        for vm in vms {
            let before = graph.predecessors(vm).filter_map(|other| stages.get(&other.id)).max();
            stages.insert(vm.id, before.map_or(0, |stage| stage + 1));
        }
        let count = stages.values().max().map_or(1, |last| last + 1);
        Self { graph, stages, count, length }
    }

    pub fn turn(&self, vm: &Vm) -> Turn {
        let end = |stage: &u64| Duration(self.end_of_guests().0 * (self.count - stage) / self.count);
        let followers = self.graph.followers(vm).iter().filter_map(|other| self.stages.get(&other.id));
        Turn {
            ask: followers.map(end).max().unwrap_or_default(),
            force: end(self.stages.get(&vm.id).unwrap_or(&0)),
        }
    }

    /// Returns true if the guest must be asked to shut down.
    pub fn is_due(&self, vm: &Vm, elapsed: Duration, running: &BTreeSet<VmId>) -> bool {
        elapsed >= self.turn(vm).ask
            || !self.graph.followers(vm).iter().any(|other| running.contains(&other.id))
    }

    pub fn end_of_guests(&self) -> Duration {
        self.length - self.reserve()
    }

    /// Returns the time at which a daemon stops even if the shutdown is not finished.
    pub(super) fn latest_halt(&self) -> Duration {
        self.length - Duration(self.reserve().0 / 2)
    }

    fn reserve(&self) -> Duration {
        RESERVE.min(Duration(self.length.0 / 2))
    }
}
