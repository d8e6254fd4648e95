//! Holds pre-votes, which also weigh slow disks and rooms. openraft's election timer is switched on only while [`Candidacy`] allows it.

use crate::Control;
use crate::control::SNAPSHOT_CHUNK_TIMEOUT;
use crate::store::LogStore;
use crate::wire::{Request, Response};
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_director::{Candidacy, is_majority};
use holdfast_types::{HostId, Time};
use openraft::Instant as _;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// The state of a host's pre-votes.
pub(crate) struct PreVotes {
    started: Instant,
    pub(crate) log: LogStore,
    candidacy: Mutex<Candidacy>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl PreVotes {
    pub(crate) fn new(log: LogStore) -> Self {
        Self { started: Instant::now(), log, candidacy: Mutex::default(), task: Mutex::default() }
    }

    pub(crate) fn now(&self) -> Time {
        Time(self.started.elapsed().as_nanos() as u64)
    }
}

pub(crate) fn core(duration: Duration) -> holdfast_types::Duration {
    holdfast_types::Duration(duration.as_nanos() as u64)
}

impl Control {
    pub(crate) fn start_pre_votes(&self) {
        let task = tokio::spawn(self.clone().hold_pre_votes());
        *self.pre_votes.task.lock() = Some(task);
    }

    /// Ends the task, and waits until it has released its handle to the database.
    pub(crate) async fn stop_pre_votes(&self) {
        let task = self.pre_votes.task.lock().take();
        if let Some(task) = task {
            task.abort();
            // The result only says that the task was aborted.
            let _ = task.await;
        }
    }

    /// Reads or changes the candidacy, and then enables or disables openraft's elections accordingly.
    pub(crate) fn with_candidacy<T>(&self, change: impl FnOnce(&mut Candidacy, Time) -> T) -> T {
        let mut candidacy = self.pre_votes.candidacy.lock();
        let now = self.pre_votes.now();
        if let Some((flush, is_new)) = self.writing.take_vote() {
            candidacy.voted(now, core(flush), is_new);
        }
        let result = change(&mut candidacy, now);
        self.raft.runtime_config().elect(candidacy.may_stand());
        result
    }

    /// Records that a leader was heard, if the request comes from a current leader.
    pub(crate) fn note_leader(&self, from: HostId, request: &Request) {
        // A deposed leader may not have learnt of the new term, and must not hold up the next election.
        let term = self.raft_metrics().current_term;
        let is_current = request.vote().is_some_and(|vote| vote.leader_id.term >= term);
        if is_current && matches!(request, Request::Append(_) | Request::Snapshot(_)) {
            self.with_tie_break(|tie_break, now| tie_break.leader_heard(now, from));
            self.with_candidacy(|candidacy, now| {
                candidacy.leader_heard(now, core(self.timings().election_max));
                candidacy.allow_for_flushes(core(self.writing.flush_time()));
                if matches!(request, Request::Snapshot(chunk) if !chunk.done) {
                    candidacy.chunk_expected(now, core(SNAPSHOT_CHUNK_TIMEOUT));
                }
            });
        }
    }

    /// Answers the pre-vote of another host.
    pub(crate) async fn answer_pre_vote(&self, candidate: HostId) -> Response {
        let objects = !self.supports(candidate).await;
        let since_majority = self.raft_metrics().last_quorum_acked.map(|at| at.elapsed());
        let leads = self.is_leader()
            && !self.yields_lead()
            && since_majority.is_some_and(|since| {
                since < self.timings().election_max + self.peers.pace.request_delay(self.host())
            });
        let follows = self.with_candidacy(|candidacy, now| candidacy.remaining_lease(now)).is_some();
        Response::PreVote {
            has_leader: leads || follows || objects,
            last_log: self.pre_votes.log.last_log_id(),
        }
    }

    async fn hold_pre_votes(self) {
        let mut has_yielded = false;
        loop {
            let yields = self.yields_lead();
            if yields || has_yielded {
                self.raft.runtime_config().heartbeat(!yields);
            }
            has_yielded = yields;

            if let Some(lease) = self.with_candidacy(|candidacy, now| candidacy.remaining_lease(now)) {
                // The leader's death can end a long lease early.
                sleep(Duration::from_nanos(lease.0).min(self.timings().election_max)).await;
                continue;
            }
            if self.with_candidacy(|candidacy, _| candidacy.must_probe_disk()) {
                self.pre_votes.log.probe().await;
                self.with_candidacy(|candidacy, _| {
                    candidacy.disk_probed(core(self.writing.last_flush_time()))
                });
                continue;
            }
            let holds_back = self.stands_between_rooms()
                && !self.with_tie_break(|tie_break, now| tie_break.may_stand(now));
            let is_won = !self.is_leader() && !holds_back && self.pre_vote().await;
            if self.with_candidacy(|candidacy, now| candidacy.pre_vote_ended(now, is_won)) {
                self.elect().await;
            }
            sleep(if self.is_leader() { self.timings().election_min } else { self.timings().heartbeat })
                .await;
        }
    }

    /// Returns true if this host is a voter, and a majority of the voters has no leader and would vote for it.
    async fn pre_vote(&self) -> bool {
        let sets = self.logged_voter_sets();
        let mut others: BTreeSet<HostId> = sets.iter().flatten().copied().collect();
        if !others.remove(&self.host()) {
            return false;
        }

        let ask = |host| async move {
            let address = self.peers.address(host, &self.listed_address(host));
            (host, self.peers.call(host, address, &Request::PreVote, self.timings().election_min).await)
        };
        let mut answers: FuturesUnordered<_> = others.into_iter().map(ask).collect();

        let mut agreeing = BTreeSet::from([self.host()]);
        while !is_majority(&agreeing, &sets) {
            match answers.next().await {
                Some((host, Ok(Response::PreVote { has_leader: false, last_log })))
                    if last_log <= self.pre_votes.log.last_log_id() =>
                {
                    agreeing.insert(host);
                }
                Some(_) => {}
                None => return false,
            }
        }
        true
    }
}
