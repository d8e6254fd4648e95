//! Chooses the voters of a cluster that has more hosts than votes.
//!
//! A voter that stays away gives its vote to a live host. A healthy voter does so only if that spreads the votes better
//! over the failure domains. A cluster that spreads over its domains also withholds votes, so that no domain has half of
//! them (docs/design/control-plane.md#two-rooms).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, Host, HostFault, HostState};
use holdfast_types::{Duration, HostId, Time};

/// Maximum number of Raft voters. More voters slow down commits without adding safety, so further hosts join
/// as non-voting members.
pub const MAX_VOTERS: usize = 7;
/// Number of voters below which no vote is withheld, because fewer survive no failure at all.
pub const MIN_VOTERS: usize = 3;
/// Time for which a voter may be down or have a fault. It covers a restart of its daemon.
const REPLACE_AFTER: Duration = Duration::from_secs(30);

/// A vote that passes from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterSwap {
    pub from: HostId,
    pub to: HostId,
}

/// The time since which each voter is unfit.
#[derive(Clone, Debug, Default)]
pub struct VoterPlanner(BTreeMap<HostId, Time>);

impl VoterPlanner {
    /// Returns the next swap. `candidates` are the non-voters whose logs are current. Call this regularly on every host,
    /// so that a new leader knows how long each voter has been unfit.
    pub fn plan(
        &mut self,
        now: Time,
        map: &ClusterMap,
        leader: HostId,
        voters: &[HostId],
        candidates: &[HostId],
    ) -> Option<VoterSwap> {
        self.observe(now, map, voters);
        let is_fit = |host: &&Host| is_fit(host);
        let (fit, unfit): (Vec<_>, Vec<_>) =
            voters.iter().filter_map(|id| map.hosts.get(id)).partition(is_fit);
        let votes_beside =
            |host: &Host| fit.iter().filter(|voter| voter.failure_domain == host.failure_domain).count();
        let candidates = candidates.iter().filter_map(|id| map.hosts.get(id)).filter(is_fit);
        let to = candidates
            .filter(|host| !map.is_in_maintenance(host.id))
            .min_by_key(|host| votes_beside(host))?;
        let from = if unfit.is_empty() {
            let crowded =
                fit.iter().filter(|voter| voter.id != leader).max_by_key(|voter| votes_beside(voter));
            crowded.filter(|voter| votes_beside(voter) > votes_beside(to) + 1)?
        } else {
            unfit.iter().find(|voter| voter.id != leader && self.stays_unfit(now, voter.id))?
        };
        Some(VoterSwap { from: from.id, to: to.id })
    }

    /// Works like [`VoterPlanner::plan`] for a cluster that spreads over its domains, and returns all future voters if
    /// they differ from the present ones. They lack the leader only if it may not vote.
    ///
    /// A voter that is down still counts for its domain, so the others gain no majority from an outage.
    pub fn plan_by_domain(
        &mut self,
        now: Time,
        map: &ClusterMap,
        leader: HostId,
        voters: &[HostId],
        candidates: &[HostId],
    ) -> Option<BTreeSet<HostId>> {
        self.observe(now, map, voters);
        if voters.iter().any(|host| !map.hosts.contains_key(host) && !map.was_removed(*host)) {
            // The map is older than the list of voters.
            return None;
        }

        let is_available =
            |host: &&Host| voters.contains(&host.id) || candidates.contains(&host.id) && can_vote(host);
        let mut waiting =
            Vec::from_iter(map.members().filter(is_available).map(|host| (host, site(map, host))));
        let (total, limit) = shares(waiting.iter().filter_map(|(_, site)| *site));

        // Hand out the votes one by one. The present voters win all ties, so a good choice stays as it is.
        let mut chosen = BTreeSet::new();
        let mut votes = BTreeMap::<Option<Site>, usize>::new();
        while chosen.len() < total.max(MIN_VOTERS) {
            let votes_at = |site: &Option<Site>| votes.get(site).copied().unwrap_or(0);
            let rank = |(host, site): &(&Host, Option<Site>)| {
                let is_voter = voters.contains(&host.id);
                let is_barred = site.is_none() || votes_at(site) >= limit;
                let is_last_resort = match is_voter {
                    true => self.stays_unfit(now, host.id),
                    false => !is_fit(host) || map.is_in_maintenance(host.id),
                };
                let need = (is_barred, !host.is_tie_breaker, is_last_resort, is_last_resort && !is_voter);
                (need, votes_at(site), !is_voter, host.id != leader, !is_fit(host))
            };
            let Some(best) = (0..waiting.len()).min_by_key(|index| rank(&waiting[*index])) else { break };

            let (host, site) = waiting.remove(best);
            chosen.insert(host.id);
            *votes.entry(site).or_default() += 1;
        }

        let working = chosen.iter().filter(|host| can_vote(&map.hosts[*host])).count();
        let is_change = chosen != BTreeSet::from_iter(voters.iter().copied());
        (is_change && 2 * working > chosen.len()).then_some(chosen)
    }

    fn observe(&mut self, now: Time, map: &ClusterMap, voters: &[HostId]) {
        let unfit = voters.iter().filter_map(|id| map.hosts.get(id)).filter(|host| !is_fit(host));
        self.0 = unfit.map(|host| (host.id, self.0.get(&host.id).copied().unwrap_or(now))).collect();
    }

    fn stays_unfit(&self, now: Time, voter: HostId) -> bool {
        self.0.get(&voter).is_some_and(|since| now.since(*since) >= REPLACE_AFTER)
    }
}

/// Hosts whose votes are lost together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Site<'a> {
    Domain(&'a str),
    TieBreaker(HostId),
}

/// Returns the site for which a host votes. A host has none if it is lost, or if it may stand in any domain.
fn site<'a>(map: &'a ClusterMap, host: &Host) -> Option<Site<'a>> {
    if host.is_declared_lost {
        return None;
    }
    let domain = map.domain_of(host.id);
    if !host.is_tie_breaker {
        return domain.map(Site::Domain);
    }

    // A tie-breaker that stands in one of two rooms does not count against that room's equal share.
    let is_in_room =
        map.has_two_rooms() && map.members().any(|it| !it.is_tie_breaker && map.domain_of(it.id) == domain);
    Some(domain.filter(|_| !is_in_room).map_or(Site::TieBreaker(host.id), Site::Domain))
}

/// Returns the highest number of votes at which no site has half, and the most that one site may then have. If there is no
/// such number, all hosts may vote. `hosts` has the site of each host.
fn shares<'a>(hosts: impl Iterator<Item = Site<'a>>) -> (usize, usize) {
    let mut sizes = BTreeMap::<Site, usize>::new();
    hosts.for_each(|site| *sizes.entry(site).or_default() += 1);

    let usable = |limit: usize| sizes.values().map(|size| limit.min(*size)).sum::<usize>();
    let mut safe = (MIN_VOTERS..=MAX_VOTERS).rev().map(|total| (total, (total - 1) / 2));
    safe.find(|(total, limit)| usable(*limit) >= *total)
        .unwrap_or((usable(MAX_VOTERS).min(MAX_VOTERS), MAX_VOTERS))
}

fn is_fit(host: &Host) -> bool {
    host.state == HostState::Up && host.service.fault.is_none()
}

/// Returns true if the host's vote helps to commit a change.
fn can_vote(host: &Host) -> bool {
    host.state == HostState::Up && matches!(host.service.fault, None | Some(HostFault::WatchdogMissing))
}
