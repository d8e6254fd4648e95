//! Has the segments of a volume checked by their owners (docs/design/copies.md#resyncs).
//!
//! Segments with data are checked one at a time, to spare the clients. Empty ones cost no reads, so hundreds of them share
//! one request. The check waits only once for an owner that does not answer, and then skips its segments until it is back.

use super::{
    CheckEmptySegments, CheckSegment, DELETED, OWNER_RETRY_DELAY, SegmentCheckResult, WAIT_FOR_COPIES,
    add_findings, segment_findings,
};
use holdfast_api::checks::CheckReport;
use holdfast_cluster::ClusterMap;
use holdfast_host::Shared;
use holdfast_host::rpc::segment_list;
use holdfast_types::{HostId, ProcessIncarnation, SegmentInfo, SegmentKey};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of segments among which the empty ones are checked together.
const SEGMENTS_AHEAD: usize = 1024;
/// Time after which the empty segments are checked one at a time instead. It exceeds an owner's wait for a silent copy.
const AHEAD_TIMEOUT: Duration = Duration::from_secs(40);
/// Time for which a segment may lack an owner that checks it, as during a failover.
const WAIT_FOR_OWNER: Duration = WAIT_FOR_COPIES;

const NO_OWNER: &str = "the segment's owner could not check it; see `holdfast status`";

/// The requests of one volume check.
pub(super) struct Owners<'a> {
    shared: &'a Shared,
    /// The results of empty segments whose turn has not come yet, by index.
    ahead: BTreeMap<u32, SegmentCheckResult>,
    /// The lowest index that [`Self::check_empty_ahead`] has not covered.
    next_ahead: u32,
    unchecked: BTreeMap<HostId, Unchecked>,
}

/// The segments that one owner has failed to check.
struct Unchecked {
    first: Arc<SegmentInfo>,
    count: usize,
    /// The hosts of their in-sync copies.
    hosts: BTreeSet<HostId>,
    /// True if the owner did not answer at all. It is not asked again until it is back.
    is_silent: bool,
    /// The owner's presence when the last segment was given up.
    presence: Option<Presence>,
}

/// A period in which a host is responsive without interruption.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Presence {
    incarnation: ProcessIncarnation,
    outages: u64,
}

impl Presence {
    /// Returns `None` while the host is not responsive.
    fn of(map: &ClusterMap, host: HostId) -> Option<Self> {
        let host = map.hosts.get(&host).filter(|host| host.state.is_responsive())?;
        Some(Self { incarnation: host.incarnation, outages: host.outages })
    }
}

/// Returns true if a host has returned or restarted between two observations.
fn is_back(before: Option<Presence>, now: Option<Presence>) -> bool {
    now.is_some() && now != before
}

enum Attempt {
    Checked(SegmentCheckResult),
    NotOwner,
    NoAnswer,
}

impl<'a> Owners<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        Self { shared, ahead: BTreeMap::new(), next_ahead: 0, unchecked: BTreeMap::new() }
    }

    /// Checks the empty segments among the first of the `remaining` ones, unless an earlier call has covered the next
    /// segment.
    pub(super) async fn check_empty_ahead(&mut self, remaining: &VecDeque<Arc<SegmentInfo>>) {
        let map = self.shared.map();
        let Some(next) = remaining.front().map(|info| info.key.segment) else { return };
        if next.index < self.next_ahead {
            return;
        }

        let mut by_owner: BTreeMap<HostId, Vec<SegmentKey>> = BTreeMap::new();
        for key in remaining.iter().take(SEGMENTS_AHEAD).map(|info| info.key) {
            self.next_ahead = key.segment.index + 1;
            if let Some(info) = map.segments.get(&key.segment) {
                by_owner.entry(info.granted.owner).or_default().push(key);
            }
        }

        let hosts = by_owner.keys().copied().filter(|host| !self.is_silent(&map, *host)).collect();
        let request =
            |host| CheckEmptySegments { volume: next.volume, segments: segment_list(&by_owner[&host]) };
        let answers = self.shared.peers.ask_hosts(&map, hosts, AHEAD_TIMEOUT, request, Some).await;
        self.ahead = answers.answered.into_values().flatten().collect();
    }

    /// Returns the result of a segment, or `None` if no owner has checked it in time.
    pub(super) async fn check(&mut self, segment: SegmentKey) -> Result<Option<SegmentCheckResult>, String> {
        if let Some(checked) = self.ahead.remove(&segment.segment.index) {
            return Ok(Some(checked));
        }

        let mut deadline = None;
        loop {
            let map = self.shared.map();
            let info = map.segments.get(&segment.segment).cloned().ok_or(DELETED)?;
            let is_silent = match self.ask(&map, &info).await {
                Attempt::Checked(checked) => return Ok(Some(checked)),
                Attempt::NotOwner => false,
                Attempt::NoAnswer => true,
            };

            let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_FOR_OWNER);
            let has_waited = self.given_up(&map, info.granted.owner).is_some() || Instant::now() >= deadline;
            let may_get_owner = info.active.set.iter().any(|copy| map.is_responsive(copy.host));
            if has_waited || !may_get_owner {
                self.give_up(&map, info, is_silent);
                return Ok(None);
            }
            sleep(OWNER_RETRY_DELAY).await;
        }
    }

    /// Adds the segments that no owner has checked. The first of each owner is a finding, so that the check fails.
    pub(super) fn report_unchecked(self, map: &ClusterMap, volume_bytes: u64, report: &mut CheckReport) {
        let mut hosts = BTreeSet::from_iter(report.skipped_hosts.iter().copied());
        for (owner, unchecked) in self.unchecked {
            let owner = map.host_name(owner);
            let count = unchecked.count;
            report.skipped.push(format!(
                "{count} of the segments that {owner} owns; see `holdfast status`, and check again"
            ));

            add_findings(report, segment_findings(&unchecked.first, volume_bytes, NO_OWNER));
            hosts.extend(unchecked.hosts.iter().map(|host| host.0));
        }
        report.skipped_hosts = hosts.into_iter().collect();
    }

    /// Returns the failures of an owner, unless it has come back since the last one.
    fn given_up(&self, map: &ClusterMap, owner: HostId) -> Option<&Unchecked> {
        self.unchecked.get(&owner).filter(|unchecked| !is_back(unchecked.presence, Presence::of(map, owner)))
    }

    fn is_silent(&self, map: &ClusterMap, owner: HostId) -> bool {
        self.given_up(map, owner).is_some_and(|unchecked| unchecked.is_silent)
    }

    async fn ask(&self, map: &ClusterMap, info: &SegmentInfo) -> Attempt {
        let owner = info.granted.owner;
        if self.is_silent(map, owner) {
            return Attempt::NoAnswer;
        }

        // A request to a frozen host would stay open for minutes.
        let mut maps = self.shared.control.map();
        let has_failed = async { maps.wait_for(|map| !map.is_responsive(owner)).await.is_ok() };
        let request = CheckSegment { segment: info.key };
        tokio::select! {
            biased;
            true = has_failed => Attempt::NoAnswer,
            reply = self.shared.peers.call_host(owner, &request) => match reply {
                Ok(Some(checked)) => Attempt::Checked(checked),
                Ok(None) => Attempt::NotOwner,
                Err(_) => Attempt::NoAnswer,
            },
        }
    }

    fn give_up(&mut self, map: &ClusterMap, info: Arc<SegmentInfo>, is_silent: bool) {
        let presence = Presence::of(map, info.granted.owner);
        let new = Unchecked { first: info.clone(), count: 0, hosts: BTreeSet::new(), is_silent, presence };
        let unchecked = self.unchecked.entry(info.granted.owner).or_insert(new);
        unchecked.count += 1;
        unchecked.hosts.extend(info.active.set.iter().map(|copy| copy.host));
        unchecked.is_silent = is_silent;
        unchecked.presence = presence;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_is_asked_again_after_a_restart_or_an_outage() {
        let up =
            |incarnation, outages| Some(Presence { incarnation: ProcessIncarnation(incarnation), outages });
        let cases = [
            (up(1, 0), up(1, 0), false),
            (up(1, 0), None, false),
            (None, None, false),
            (None, up(1, 1), true),
            (up(1, 0), up(1, 1), true),
            (up(1, 0), up(2, 0), true),
        ];
        for (row, (before, now, expected)) in cases.into_iter().enumerate() {
            assert_eq!(is_back(before, now), expected, "row {row}");
        }
    }
}
