//! The part of the director that reads the whole cluster map. It runs as a blocking task, one job at a time, so
//! that heartbeats continue however long a decision takes.

use crate::blocking::blocking;
use crate::director::DirectorEvent;
use holdfast_cluster::{BlockedSegment, ClusterMap, UnixSeconds, Unplaced};
use holdfast_director::{Decision, HostObservation, Leader, LeaderTimeouts};
use holdfast_types::{Duration, HostId, Time};
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::mpsc;

/// The leader's decision logic, and the problems that were last reported.
pub(crate) struct Planner {
    leader: Leader,
    events: mpsc::Sender<DirectorEvent>,
    waiting: Vec<BlockedSegment>,
    unplaced: Vec<Unplaced>,
}

/// The input of one run of the planner.
pub(crate) struct PlanningJob {
    pub now: Time,
    pub map: Arc<ClusterMap>,
    /// True if the planner has not seen this map yet.
    pub is_new_map: bool,
    /// True if a proposal has failed since the last job.
    pub proposal_failed: bool,
    /// See [`Leader::observe_proposal_delay`].
    pub proposal_delay: Duration,
    /// The observed state of every host, if a decision is wanted.
    pub decide_on: Option<BTreeMap<HostId, HostObservation>>,
}

impl Planner {
    pub fn new(terms: LeaderTimeouts, events: mpsc::Sender<DirectorEvent>) -> Self {
        Self { leader: Leader::new(terms), events, waiting: Vec::new(), unplaced: Vec::new() }
    }

    /// Runs the job on another thread, and returns the planner for the next job.
    pub async fn run(mut self, job: PlanningJob) -> (Self, Option<Decision>) {
        blocking(move || {
            if job.is_new_map {
                self.leader.observe_map(job.now, &job.map);
            }
            if job.proposal_failed {
                self.leader.observe_failed_proposal();
            }
            self.leader.observe_proposal_delay(job.proposal_delay);
            let decision = job.decide_on.map(|seen| self.decide(job.now, &job.map, &seen));
            (self, decision)
        })
        .await
    }

    fn decide(&mut self, now: Time, map: &ClusterMap, seen: &BTreeMap<HostId, HostObservation>) -> Decision {
        let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let mut decision = self.leader.decide(now, UnixSeconds(since_1970.as_secs()), map, seen);
        // Events are dropped if the event log is lagging.
        let waiting = take(&mut decision.waiting);
        let unplaced = take(&mut decision.unplaced);
        if waiting != self.waiting && !decision.is_partial {
            self.waiting.clone_from(&waiting);
            let _ = self.events.try_send(DirectorEvent::Waiting(waiting));
        }
        if unplaced != self.unplaced {
            self.unplaced.clone_from(&unplaced);
            let _ = self.events.try_send(DirectorEvent::Unplaced(unplaced));
        }
        decision
    }
}
