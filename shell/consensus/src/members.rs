//! Membership changes of the Raft group, which the leader performs.
//!
//! A removed host receives no more messages and would wait for a leader forever. It therefore learns of its
//! removal from the responses to its own requests. A host that lost its Raft state (group.rs) is removed and
//! then readmitted.

use crate::Control;
use crate::control::{ResponseAction, stopped};
use crate::group::MembershipStatus;
use crate::raft_types::{TypeConfig, host_id, raft_id};
use crate::recover::GroupGeneration;
use crate::wire::raft::AppendEntriesRequest;
use crate::wire::{Fault, Request, Response};
use futures::future::{BoxFuture, FutureExt};
use holdfast_director::{MAX_VOTERS, VoterSwap};
use holdfast_types::HostId;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::timeout;

/// Timeout for a new member to catch up.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Number of log entries by which a non-voter may lag when it gets a vote.
const MAX_LAG: u64 = 64;

/// The reason why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MembershipError {
    /// No leader is available.
    #[error("the control plane has no majority at present")]
    Unavailable,
    /// The host did not catch up, or another membership change took too long.
    #[error("timed out adding host {host} to the control plane")]
    TimedOut { host: HostId },
    /// The host still has the log of a Raft group that a recovery has replaced, so it can never catch up.
    #[error(
        "host {host} has control plane state from before a recovery: stop its daemon and run `holdfast \
         recover --follow TICKET` there"
    )]
    OtherGroup { host: HostId },
}

impl Control {
    /// Adds a running host to the Raft group. It catches up as a learner, then becomes a voter if there are
    /// fewer than `MAX_VOTERS`. A host that lost its Raft state is removed first. Safe to retry.
    pub fn add_voter(&self, host: HostId, address: String) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move {
            self.change_members(host, Request::AddMember { host: raft_id(host), address, votes: true }).await
        }
        .boxed()
    }

    /// Works like [`Control::add_voter`], but gives the host no vote.
    pub fn add_learner(&self, host: HostId, address: String) -> BoxFuture<'_, Result<(), MembershipError>> {
        self.change_members(host, Request::AddMember { host: raft_id(host), address, votes: false }).boxed()
    }

    /// Removes a host from the Raft group. Safe to retry.
    pub fn remove_voter(&self, host: HostId) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move { self.change_members(host, Request::RemoveMember { host: raft_id(host) }).await }.boxed()
    }

    /// Returns the sets of voters in this host's log.
    pub(crate) fn logged_voter_sets(&self) -> Vec<BTreeSet<HostId>> {
        let membership = self.raft_metrics().membership_config.clone();
        membership
            .membership()
            .get_joint_config()
            .iter()
            .map(|set| set.iter().copied().map(host_id).collect())
            .collect()
    }

    /// Returns the non-voters whose logs are current. The result is empty except on the leader.
    pub fn voter_candidates(&self) -> Vec<HostId> {
        let m = self.raft_metrics();
        let end = |id: &u64| Some(m.replication.as_ref()?.get(id).copied()??.index + MAX_LAG);
        m.membership_config
            .membership()
            .non_write_voter_ids()
            .filter(|id| end(id) >= m.last_log_index)
            .map(host_id)
            .collect()
    }

    /// Replaces one voter with another in one change, so that the number of voters never falls. Works only on the leader.
    /// Returns false if the change has not completed.
    pub fn swap_voter(&self, swap: VoterSwap) -> BoxFuture<'_, bool> {
        let voters = self.metrics().voters.into_iter();
        self.set_voters(voters.map(|host| if host == swap.from { swap.to } else { host }).collect())
    }

    /// Makes exactly these members the voters in one change. The others stay as non-voters. Works only on the leader.
    /// Returns false if the change has not completed.
    pub fn set_voters(&self, voters: BTreeSet<HostId>) -> BoxFuture<'_, bool> {
        async move {
            let voters = voters.into_iter().map(raft_id).collect();
            let change = self.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), true);
            matches!(timeout(self.proposal_timeout(), change).await, Ok(Ok(_)))
        }
        .boxed()
    }

    async fn change_members(&self, host: HostId, request: Request) -> Result<(), MembershipError> {
        let mut tried = false;
        let answer =
            self.with_leader(JOIN_TIMEOUT + self.proposal_timeout(), request, |response| match response {
                Some(Response::MemberChanged) => ResponseAction::Return(Ok(())),
                Some(Response::Fault(Fault::OtherGroup { .. })) => {
                    ResponseAction::Return(Err(MembershipError::OtherGroup { host }))
                }
                Some(Response::NotLeader) => ResponseAction::Retry,
                _ => {
                    tried = true;
                    ResponseAction::Retry
                }
            });
        match answer.await {
            Some(answer) => answer,
            None if tried => Err(MembershipError::TimedOut { host }),
            None => Err(MembershipError::Unavailable),
        }
    }

    /// Completes an interrupted voter change, which openraft would leave in joint consensus. Works only on
    /// the leader. Returns false if the change is still incomplete.
    pub fn end_joint(&self) -> BoxFuture<'_, bool> {
        async move {
            let ended = timeout(self.proposal_timeout(), self.lead_end_joint()).await;
            matches!(ended, Ok(Response::MemberChanged))
        }
        .boxed()
    }

    /// Subscribes to this host's membership status, as reported by its peers.
    pub fn membership_status(&self) -> watch::Receiver<MembershipStatus> {
        self.peers.group.membership_status()
    }

    /// Queries one peer, selected by `turn`, to find out whether this host is still a member. The result
    /// appears in `membership_status`.
    ///
    /// Without this query, a non-voting host would never learn of its removal: it receives no more messages
    /// and sends none. A host that lost its Raft state has no member list and picks the peer from `known`.
    pub fn ask_whether_removed(&self, turn: usize, known: Vec<(HostId, String)>) -> BoxFuture<'_, ()> {
        async move {
            let metrics = self.metrics();
            let members = metrics.voters.into_iter().chain(metrics.learners);
            let listed: Vec<_> = members.map(|host| (host, self.listed_address(host))).collect();
            let mut others = if listed.is_empty() { known } else { listed };
            others.retain(|(host, _)| *host != self.host());
            if others.is_empty() {
                return;
            }
            let (to, listed) = others.swap_remove(turn % others.len());
            let address = self.peers.address(to, &listed);
            // Ignore the result. `Peers::call` itself updates the membership status if the peer responds with
            // `Fault::Removed`.
            let _ = self.peers.call(to, address, &Request::ReadIndex, self.proposal_timeout()).await;
        }
        .boxed()
    }

    /// Waits until this host no longer lists `host` as a member. Returns false on timeout.
    pub fn has_left(&self, host: HostId, wait: Duration) -> BoxFuture<'_, bool> {
        async move {
            let id = raft_id(host);
            let gone = self.wait_for_metrics(|m| m.membership_config.membership().get_node(&id).is_none());
            timeout(wait, gone).await == Ok(true)
        }
        .boxed()
    }

    pub(crate) async fn lead_add_member(&self, host: u64, address: String, votes: bool) -> Response {
        timeout(JOIN_TIMEOUT, self.add_member(host, address, votes)).await.unwrap_or(Response::Unknown)
    }

    pub(crate) async fn lead_remove_member(&self, host: u64) -> Response {
        let gone = BTreeSet::from([host]);
        let change = match self.is_voter(host) {
            true => ChangeMembers::RemoveVoters(gone),
            false => ChangeMembers::RemoveNodes(gone),
        };
        match member_answer(self.raft.change_membership(change, false).await.map(|_| ())) {
            // Removing a learner does not complete an interrupted voter change, so do that here.
            Response::MemberChanged => self.lead_end_joint().await,
            other => other,
        }
    }

    async fn lead_end_joint(&self) -> Response {
        if !self.metrics().joint {
            return Response::MemberChanged;
        }
        // Leave joint consensus by adding an empty set of voters, which makes openraft switch to the newest
        // voter set. Former voters stay as learners, and a removal that was interrupted is repeated.
        let nobody = ChangeMembers::AddVoterIds(BTreeSet::new());
        member_answer(self.raft.change_membership(nobody, true).await.map(|_| ()))
    }

    /// Subscribes to the set of peers that report having lost their Raft state. The leader readmits them.
    pub fn peers_with_lost_state(&self) -> watch::Receiver<BTreeSet<HostId>> {
        self.peers.group.peers_with_lost_state()
    }

    /// Subscribes to per-follower counts of log reversions that this host detected as the leader.
    ///
    /// A reversion means that a follower's log is shorter than it acknowledged. Its disk lost flushed data,
    /// or an older backup was restored. The missing entries are sent again.
    pub fn reversions(&self) -> watch::Receiver<BTreeMap<HostId, u64>> {
        self.peers.group.reversions()
    }

    /// Adds a host to the Raft group as a learner, and promotes it if `votes` is true and the group has room for a voter.
    /// Raft may change its voters through a joint configuration of the old and new set, so `lead_end_joint` completes a
    /// change that was interrupted.
    async fn add_member(&self, host: u64, address: String, votes: bool) -> Response {
        let has_lost_state = self.peers_with_lost_state().borrow().contains(&host_id(host));
        if self.is_in_newest_voter_set(host) && !has_lost_state {
            return self.lead_end_joint().await;
        }

        // Probe the host with a harmless request before adding it. The response reveals whether it belongs to
        // another Raft group or has lost its Raft state.
        let asked =
            self.peers.call(host_id(host), address.clone(), &Request::ReadIndex, self.proposal_timeout());
        match asked.await {
            Ok(Response::Fault(other @ Fault::OtherGroup { .. })) => return Response::Fault(other),
            Ok(Response::Fault(Fault::Forgot { nonce })) => {
                match self.readmit(host, address.clone(), nonce).await {
                    Response::MemberChanged => {}
                    other => return other,
                }
            }
            Ok(_) => self.peers.group.clear_lost_state(host_id(host)),
            // Give up for now. The host reported the loss of its Raft state, and cannot be readmitted while
            // it is unreachable.
            Err(_) if has_lost_state => return Response::Unknown,
            Err(_) => {}
        }

        // A host that lost its state may still be listed as a voter, and then needs no further change.
        if self.is_in_newest_voter_set(host) {
            return self.lead_end_joint().await;
        }

        let wait_until_caught_up = true;
        if let Err(e) = self.raft.add_learner(host, BasicNode::new(address), wait_until_caught_up).await {
            return member_answer(Err(e));
        }

        if !votes || self.metrics().voters.len() >= MAX_VOTERS {
            return self.lead_end_joint().await;
        }
        let voter = ChangeMembers::AddVoterIds(BTreeSet::from([host]));
        let keep_removed_as_learners = true;
        member_answer(self.raft.change_membership(voter, keep_removed_as_learners).await.map(|_| ()))
    }

    /// Removes a host that lost its Raft state from the group, then lets its current daemon incarnation
    /// participate again.
    ///
    /// The order matters: the host's lost votes and acknowledgements must stop counting before it issues new
    /// ones.
    async fn readmit(&self, host: u64, address: String, nonce: u64) -> Response {
        if self.is_member(host) {
            match self.lead_remove_member(host).await {
                Response::MemberChanged => {}
                other => return other,
            }
        }
        // Confirm with a majority that this host still leads and that the peer is no longer a member. A
        // deposed leader must not readmit the peer, because the current leader may still count it as a
        // member.
        if !self.confirm_lead().await || self.is_member(host) {
            return Response::NotLeader;
        }
        let vote = self.raft_metrics().vote;
        let request = Request::Readmit { nonce, vote };
        match self.peers.call(host_id(host), address, &request, self.proposal_timeout()).await {
            Ok(Response::MemberChanged) => {
                self.peers.group.clear_lost_state(host_id(host));
                Response::MemberChanged
            }
            _ => Response::Unknown,
        }
    }

    /// Handles a request while this host has lost its Raft state. Rejects everything except the leader's
    /// `Readmit` with the current nonce.
    pub(crate) async fn serve_with_lost_state(
        &self,
        from: HostId,
        group: GroupGeneration,
        nonce: u64,
        request: Request,
    ) -> Response {
        let vote = match request {
            Request::Readmit { nonce: to, vote } if to == nonce && vote.committed => vote,
            _ => return Response::Fault(Fault::Forgot { nonce }),
        };
        if vote.leader_id.node_id != raft_id(from) {
            return Response::Fault(Fault::Impostor);
        }
        // An empty append persists the leader's vote, so this host cannot vote for another candidate in that
        // term.
        let append =
            AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        if !matches!(self.peers.group.admits(group).await, Ok(true))
            || !matches!(self.answer_append(append).await, Response::Append(_))
        {
            return stopped();
        }
        self.peers.group.mark_readmitted();
        Response::MemberChanged
    }

    fn is_member(&self, host: u64) -> bool {
        let m = self.raft_metrics();
        m.membership_config.membership().get_node(&host).is_some()
    }

    fn is_voter(&self, host: u64) -> bool {
        let m = self.raft_metrics();
        m.membership_config.membership().voter_ids().any(|id| id == host)
    }

    /// Returns true if the host is a voter and remains one after any voter change in progress.
    fn is_in_newest_voter_set(&self, host: u64) -> bool {
        let m = self.raft_metrics();
        m.membership_config
            .membership()
            .get_joint_config()
            .last()
            .is_some_and(|newest| newest.contains(&host))
    }
}

fn member_answer(result: Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>>) -> Response {
    match result {
        Ok(()) => Response::MemberChanged,
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Response::NotLeader,
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_))) => Response::Fault(Fault::Busy),
        Err(RaftError::APIError(_)) => Response::Unknown,
        Err(RaftError::Fatal(_)) => stopped(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::Vote;
    use crate::wire::raft::VoteRequest;
    use crate::{ControlConfig, Timings, Transport, TransportError, TransportFault};
    use bytes::Bytes;
    use std::path::Path;
    use std::sync::Arc;

    struct Nobody;

    impl Transport for Nobody {
        fn call(
            &self,
            host: HostId,
            _: String,
            _: Bytes,
        ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
            let fault = TransportFault::NotSent { why: "there is nobody".into() };
            std::future::ready(Err(TransportError { host, fault })).boxed()
        }
    }

    async fn start(dir: &Path, returning: Option<u64>) -> Control {
        let timings = Timings::default();
        let config = ControlConfig { host: HostId(2), dir: dir.into(), timings, returning };
        Control::start(config, Arc::new(Nobody)).await.expect("it starts")
    }

    /// Host 2 has lost its Raft state, and its start has the nonce 9. Host 1 leads in term 7. Only a readmission from that
    /// leader which repeats the nonce may be accepted.
    #[tokio::test]
    async fn a_host_with_lost_state_participates_only_after_readmission() {
        let dir = tempfile::tempdir().expect("a folder");
        let control = start(dir.path(), Some(9)).await;
        let ask = |from, request| control.answer(HostId(from), GroupGeneration::default(), request);
        let candidate = |term, host| VoteRequest { vote: Vote::new(term, host), last_log_id: None };
        let readmit = |nonce, vote| Request::Readmit { nonce, vote };

        // Each case holds the sender, its request and the expected refusal.
        let forgot = Fault::Forgot { nonce: 9 };
        for (from, request, fault) in [
            (1, Request::ReadIndex, forgot),
            (1, Request::Vote(candidate(7, 1)), forgot),
            (1, readmit(8, Vote::new_committed(7, 1)), forgot),
            // A readmission with an uncommitted vote must be rejected, because its sender is only a candidate
            // and not the leader.
            (1, readmit(9, Vote::new(7, 1)), forgot),
            (3, readmit(9, Vote::new_committed(7, 1)), Fault::Impostor),
        ] {
            let description = format!("{request:?}");
            let answer = ask(from, request).await;
            assert!(matches!(answer, Response::Fault(f) if f == fault), "{description}: {answer:?}");
            assert!(control.has_lost_state(), "{description}");
        }

        let answer = ask(1, readmit(9, Vote::new_committed(7, 1))).await;
        assert!(matches!(answer, Response::MemberChanged) && !control.has_lost_state(), "{answer:?}");

        // The host may have voted in this term before it lost its state, so it must reject every candidate
        // except the leader.
        let answer = ask(3, Request::Vote(candidate(7, 3))).await;
        assert!(matches!(&answer, Response::Vote(v) if !v.vote_granted), "{answer:?}");

        control.stop().await;
        drop(control);
        // Check that the vote was persisted.
        let opened = loop {
            match crate::store::open(dir.path(), HostId(2)) {
                // This thread must still drop the tasks that keep the database open.
                Err(crate::StoreError::InUse { .. }) => tokio::time::sleep(Duration::from_millis(5)).await,
                opened => break opened.expect("it opens"),
            }
        };
        drop(opened.pair);
        assert_eq!(opened.loaded.vote, Some(Vote::new_committed(7, 1)));

        // A later start, with a new nonce, finds the state and needs no readmission.
        assert!(!start(dir.path(), Some(10)).await.has_lost_state());
    }

    #[tokio::test]
    async fn a_new_host_needs_no_readmission() {
        let dir = tempfile::tempdir().expect("a folder");
        let control = start(dir.path(), None).await;
        let vote = VoteRequest { vote: Vote::new(7, 1), last_log_id: None };
        let answer = control.answer(HostId(1), GroupGeneration::default(), Request::Vote(vote)).await;
        assert!(matches!(answer, Response::Vote(_)) && !control.has_lost_state(), "{answer:?}");
    }
}
