//! Keeps the Raft group's membership in sync with the cluster map.
//!
//! The leader admits new hosts, drops removed hosts and readmits hosts that lost their Raft state. It also
//! promotes a learner when a voter slot becomes free, or as [`VoterPlanner`] says. Each host reports if it was
//! removed, if a recovery superseded its group, or if it cannot write its Raft state.

use crate::Shared;
use crate::rpc::host_requests;
use crate::rpc::peers::REPORT_TIMEOUT;
use anyhow::Context;
use futures::future::join_all;
use holdfast_cluster::ClusterMap;
use holdfast_consensus::{ControlMetrics, MembershipError};
use holdfast_director::rooms::{room_ahead, stands_between_rooms};
use holdfast_director::{MAX_VOTERS, MIN_VOTERS, VoterPlanner};
use holdfast_events::{DatabaseEvent, MemberEvent};
use holdfast_types::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Interval between membership checks, and between retries of failed changes.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between checks whether this host can write its Raft state.
const WRITE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which a host that receives no heartbeats queries whether it is still a member.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(5);

host_requests! {
    /// Asks whether the host's first start after `init` or `join` has yet to open its disks.
    IsNew {} -> bool;
}

/// The membership changes needed to make the Raft group match the cluster map.
#[derive(Debug, Default, PartialEq, Eq)]
struct Changes {
    admit: Vec<HostId>,
    remove: Vec<HostId>,
}

fn changes(map: &ClusterMap, group: &ControlMetrics, forgetful: &BTreeSet<HostId>) -> Changes {
    let joined = |host: &HostId| !group.voters.contains(host) && !group.learners.contains(host);
    // While there are fewer than `MAX_VOTERS` voters, try to promote every Raft learner, because some may be
    // down. Once the limit is reached, the rest remain learners. With failure domains, only the planner gives votes.
    let has_free_vote = group.voters.len() < MAX_VOTERS && !map.spreads_over_domains;
    let may_vote = |host: &&HostId| has_free_vote && group.learners.contains(*host);
    let outside = map.hosts.keys().filter(|n| joined(n));
    let to_vote = map.hosts.keys().filter(may_vote);
    // Readmit hosts that lost their Raft state. They are still listed as members, but cannot take part until
    // then.
    let again = forgetful.iter().filter(|n| map.hosts.contains_key(n) && !joined(n));
    let members = group.voters.iter().chain(&group.learners);
    Changes {
        admit: outside.chain(to_vote).chain(again).copied().filter(|n| !map.is_expelled(*n)).collect(),
        remove: members.filter(|n| map.is_former_member(**n)).copied().collect(),
    }
}

/// Reconciles the Raft group with the cluster map whenever this host is the leader. Runs until the host
/// stops.
pub async fn reconcile(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut maps = shared.control.map();
    let mut hosts_with_lost_state = shared.control.peers_with_lost_state();
    // Hosts that still run with Raft state from before `holdfast recover`. The set ensures that each is
    // logged only once.
    let mut strangers = BTreeSet::new();
    let mut voters = VoterPlanner::default();

    loop {
        // This comes before the removals, so that a removed voter's successor takes over in the same change.
        if shared.map().spreads_over_domains {
            spread_voters(&shared, &mut voters).await;
        }

        let map = maps.borrow_and_update().clone();
        let group = shared.control.metrics();
        let changes = changes(&map, &group, &hosts_with_lost_state.borrow_and_update());
        if group.is_leader && !map.is_expelled(shared.host) && !stands_between_rooms(&map, shared.host) {
            // Remove voters before adding any, because a dead voter makes a majority harder to reach.
            for host in &changes.remove {
                match shared.control.remove_voter(*host).await {
                    Ok(()) => tracing::info!(host = host.0, "a removed host has left the control plane"),
                    Err(error) => {
                        tracing::debug!(host = host.0, %error, "a removed host is still a Raft member")
                    }
                }
            }

            for host in &changes.admit {
                let Some(entry) = map.hosts.get(host) else { continue };
                // Skip hosts that do not reply, because adding a voter that is not running could cost the
                // group its quorum.
                let Some(is_new) = ask_if_new(&shared, *host).await else { continue };

                // A new host gets no vote yet, because its daemon may still exit if it cannot open its disks.
                if is_new && group.learners.contains(host) {
                    continue;
                }
                let added = if is_new || map.spreads_over_domains {
                    shared.control.add_learner(*host, entry.address.clone())
                } else {
                    shared.control.add_voter(*host, entry.address.clone())
                };
                match added.await {
                    Ok(()) => drop(strangers.remove(host)),
                    Err(MembershipError::OtherGroup { .. }) => {
                        if strangers.insert(*host) {
                            shared.events.record(MemberEvent::LostHostRunning { host: *host });
                        }
                    }
                    Err(error) => {
                        tracing::debug!(host = host.0, %error, "cannot add a host to the control plane yet")
                    }
                }
            }

            // Complete an interrupted voter change, which leaves Raft in joint consensus. Do this last,
            // because each voter change above also ends an interrupted change, and may revert it instead of
            // completing it.
            if shared.control.metrics().joint {
                let ended = shared.control.end_joint().await;
                tracing::info!(ended, "found an interrupted change of the control plane's voters");
            }
        }

        if !map.spreads_over_domains {
            swap_voter(&shared, &mut voters).await;
        }

        let next_change = async {
            tokio::select! {
                map = maps.changed() => map,
                memory = hosts_with_lost_state.changed() => memory,
            }
        };
        // Wake up periodically even when idle, because the map does not show a membership change that a
        // leader left unfinished.
        if let Ok(goes_on) = timeout(RECONCILE_INTERVAL, next_change).await {
            goes_on.context("consensus has ended")?;
        }
    }
}

/// Returns true if this host is not a voter yet, and is sure to become one.
pub fn awaits_vote(shared: &Shared) -> bool {
    let voters = shared.control.metrics().voters;
    let sure_votes = if shared.map().spreads_over_domains { MIN_VOTERS } else { MAX_VOTERS };
    voters.len() < sure_votes && !voters.contains(&shared.host)
}

/// Gives and takes votes as [`VoterPlanner::plan_by_domain`] says.
async fn spread_voters(shared: &Shared, planner: &mut VoterPlanner) {
    let group = shared.control.metrics();
    let forgetful = shared.control.peers_with_lost_state().borrow().clone();
    let mut candidates = shared.control.voter_candidates();
    while let Some(next) = planner.plan_by_domain(
        holdfast_data::boot_time(),
        &shared.map(),
        shared.host,
        &group.voters,
        &candidates,
    ) && group.is_leader
        && !group.joint
        && !shared.control.stands_between_rooms()
    {
        // The map may not show yet that a host has failed, so ask each future voter.
        let answers = join_all(next.iter().map(|host| async {
            let is_ready = *host == shared.host || ask_if_new(shared, *host).await == Some(false);
            (!is_ready || forgetful.contains(host)).then_some(*host)
        }));
        let absent = Vec::from_iter(answers.await.into_iter().flatten());
        if absent.iter().any(|host| candidates.contains(host)) {
            candidates.retain(|host| !absent.contains(host));
            continue;
        }
        if 2 * absent.len() >= next.len() {
            return;
        }

        let before = BTreeSet::from_iter(group.voters);
        if !next.contains(&shared.host) && before.intersection(&next).next().is_some() {
            // The next leader makes the change.
            shared.control.hand_over_lead(&(&before - &next)).await;
        } else if shared.control.set_voters(&next | &[shared.host].into()).await {
            for &host in before.symmetric_difference(&next).filter(|host| **host != shared.host) {
                shared.events.record(MemberEvent::VoteChanged { host, has_vote: next.contains(&host) });
            }
        }
        return;
    }
}

/// Tells the network and Raft what they must know about two rooms. Runs until the host stops.
pub async fn follow_rooms(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut maps = shared.control.map();
    loop {
        let map = maps.borrow_and_update().clone();
        let non_relays = map.hosts.keys().copied().filter(|host| stands_between_rooms(&map, *host));
        shared.identity.paths().set_non_relays(non_relays.collect());
        shared.control.set_room_ahead(room_ahead(&map));

        // The pause limits the work while the map changes fast.
        if map.has_two_rooms() {
            sleep(RECONCILE_INTERVAL).await;
        }
        drop(map);
        maps.changed().await.context("consensus has ended")?;
    }
}

async fn swap_voter(shared: &Shared, planner: &mut VoterPlanner) {
    let group = shared.control.metrics();
    let mut candidates = shared.control.voter_candidates();
    while let Some(swap) =
        planner.plan(holdfast_data::boot_time(), &shared.map(), shared.host, &group.voters, &candidates)
        && group.is_leader
        && !group.joint
    {
        if ask_if_new(shared, swap.to).await != Some(false) {
            candidates.retain(|host| *host != swap.to);
            continue;
        }
        if shared.control.swap_voter(swap).await {
            shared.events.record(MemberEvent::VoterReplaced { from: swap.from, to: swap.to });
        }
        return;
    }
}

/// Logs an event when this host cannot write its Raft state, and when it can write again.
pub async fn report_write_failures(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut since = None::<Instant>;
    let mut told = Vec::new();
    loop {
        sleep(WRITE_CHECK_INTERVAL).await;
        match (shared.control.write_stall_reason(), since) {
            // A write that was only late may then fail with an error, which the operator needs.
            (Some(why), _) if !told.contains(&why) => {
                since.get_or_insert_with(Instant::now);
                told.push(why.clone());
                shared.events.record(DatabaseEvent::WriteFailed { reason: why });
            }
            (None, Some(began)) => {
                since = None;
                told.clear();
                shared.events.record(DatabaseEvent::WriteRecovered { after: began.elapsed() });
            }
            _ => {}
        }
    }
}

/// Logs an event when a host has lost Raft log entries that it had acknowledged.
pub async fn report_reversions(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut reversions = shared.control.reversions();
    let mut told = BTreeMap::new();
    loop {
        let known = reversions.borrow_and_update().clone();
        known.iter().filter(|(host, times)| told.get(*host) != Some(*times)).for_each(|(host, _)| {
            shared.events.record(DatabaseEvent::Reverted { host: *host });
        });
        told = known;
        reversions.changed().await.context("consensus has ended")?;
    }
}

/// Detects that this host is no longer a cluster member, and logs it once. The daemon keeps running, and its
/// initiators' I/O waits until the operator intervenes.
pub async fn notice_removal(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut standing = shared.control.membership_status();
    let asking = async {
        for turn in 0..usize::MAX {
            sleep(REMOVAL_CHECK_INTERVAL).await;
            let heard = shared.peers.heartbeats().last_received();
            if heard.values().all(|at| at.elapsed() >= REMOVAL_CHECK_INTERVAL) {
                let roster = shared.identity.members().roster().unwrap_or_default();
                let known = roster.members.iter().map(|(host, member)| (*host, member.address.clone()));
                shared.control.ask_whether_removed(turn, known.collect()).await;
            }
        }
    };

    tokio::select! {
        told = standing.wait_for(|standing| crate::exclusion(*standing).is_some()) => {
            drop(told.context("consensus has ended")?);
        }
        () = asking => {}
    }

    if let Some(exclusion) = crate::exclusion(*standing.borrow()) {
        tracing::error!(host = shared.host.0, "{}", exclusion.advice());
        shared.events.record(MemberEvent::Excluded { exclusion });
    }
    Ok(())
}

/// Returns `None` if the host's daemon does not reply. Asks even a host that the map shows as down.
async fn ask_if_new(shared: &Shared, host: HostId) -> Option<bool> {
    timeout(REPORT_TIMEOUT, shared.peers.call_host(host, &IsNew {})).await.ok()?.ok()
}
#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::HostCommand;
    use holdfast_cluster::{Command, NewHost, apply};
    use holdfast_types::{ClusterId, KeyHash, ProcessIncarnation};

    fn new_host(n: u16) -> NewHost {
        NewHost { name: format!("n{n}"), address: format!("a{n}"), key: KeyHash([n as u8; 32]) }
    }

    fn map(hosts: u16, removed: &[u16]) -> ClusterMap {
        let mut map = ClusterMap::default();
        let mut commands =
            vec![Command::Bootstrap { cluster: ClusterId(1), name: "c".into(), first: new_host(1) }];
        commands.extend((2..=hosts).map(|n| Command::Host(HostCommand::Add(new_host(n)))));
        commands.extend(removed.iter().map(|n| Command::Host(HostCommand::Remove { host: HostId(*n) })));
        for command in commands {
            apply(&mut map, command).expect("it applies");
        }
        assert!(map.hosts.values().all(|n| n.incarnation == ProcessIncarnation(0)));
        map
    }

    fn group(voters: &[u16], learners: &[u16]) -> ControlMetrics {
        let ids = |list: &[u16]| list.iter().copied().map(HostId).collect::<Vec<_>>();
        ControlMetrics {
            term: 1,
            last_log: None,
            applied: None,
            snapshot: None,
            leader: None,
            is_leader: true,
            voters: ids(voters),
            learners: ids(learners),
            joint: false,
            failed: None,
        }
    }

    fn wanted(map: &ClusterMap, group: &ControlMetrics) -> (Vec<u16>, Vec<u16>) {
        wanted_with(map, group, &[])
    }

    fn wanted_with(map: &ClusterMap, group: &ControlMetrics, forgetful: &[u16]) -> (Vec<u16>, Vec<u16>) {
        let forgetful = forgetful.iter().copied().map(HostId).collect();
        let Changes { admit, remove } = changes(map, group, &forgetful);
        let numbers = |list: Vec<HostId>| list.into_iter().map(|n| n.0).collect();
        (numbers(admit), numbers(remove))
    }

    #[test]
    fn joined_hosts_are_admitted_and_removed_hosts_are_dropped() {
        assert_eq!(wanted(&map(3, &[]), &group(&[1, 2, 3], &[])), (vec![], vec![]));
        assert_eq!(wanted(&map(4, &[2]), &group(&[1, 2, 3], &[])), (vec![4], vec![2]));
        // Voter 3 is not in the map yet, but must not be removed from the group, because the local map may be
        // stale.
        assert_eq!(wanted(&map(2, &[]), &group(&[1, 2, 3], &[])), (vec![], vec![]));
    }

    #[test]
    fn a_member_that_lost_its_raft_state_is_readmitted_unless_removed() {
        assert_eq!(wanted_with(&map(3, &[]), &group(&[1, 2, 3], &[]), &[3]), (vec![3], vec![]));
        assert_eq!(wanted_with(&map(3, &[3]), &group(&[1, 2, 3], &[]), &[3]), (vec![], vec![3]));
        // Host 3 lost its Raft state and has already left the group, so it is admitted like a new host.
        assert_eq!(wanted_with(&map(3, &[]), &group(&[1, 2], &[]), &[3]), (vec![3], vec![]));
    }

    #[test]
    fn a_free_voter_slot_is_offered_to_learners() {
        let all: Vec<u16> = (1..=7).collect();
        assert_eq!(wanted(&map(9, &[]), &group(&all, &[8, 9])), (vec![], vec![]));
        assert_eq!(wanted(&map(9, &[7]), &group(&all[..6], &[8, 9])), (vec![8, 9], vec![]));
    }
}
