//! Has the segments of a volume checked by their owners (docs/decisions/0148).
//!
//! Segments with data are checked one at a time, to spare the clients. Empty ones cost no reads, so hundreds of them share
//! one request. An owner that does not answer costs its own segments, and one wait.

use super::{
    CheckEmptySegments, CheckSegment, DELETED, OWNER_RETRY_DELAY, SegmentCheckResult, WAIT_FOR_COPIES,
    add_findings, segment_findings,
};
use crate::Shared;
use crate::rpc::segment_list;
use holdfast_api::checks::CheckReport;
use holdfast_cluster::{ClusterMap, Format};
use holdfast_types::{HostId, SegmentInfo, SegmentKey};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of segments among which the empty ones are checked together.
const SEGMENTS_AHEAD: usize = 1024;
/// Time after which these are left to single checks. It exceeds an owner's wait for a silent copy.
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
    /// True if the owner did not answer at all. It is not asked again.
    is_silent: bool,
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

    /// Checks the empty segments among the first of the `remaining` ones, unless an earlier call has covered the next.
    pub(super) async fn check_empty_ahead(&mut self, remaining: &VecDeque<Arc<SegmentInfo>>) {
        let map = self.shared.map();
        let Some(next) = remaining.front().map(|info| info.key.segment) else { return };
        // In the first format, the copies compare an empty segment extent by extent.
        if next.index < self.next_ahead || map.format < Format::V0_2 {
            return;
        }

        let mut by_owner: BTreeMap<HostId, Vec<SegmentKey>> = BTreeMap::new();
        for key in remaining.iter().take(SEGMENTS_AHEAD).map(|info| info.key) {
            self.next_ahead = key.segment.index + 1;
            if let Some(info) = map.segments.get(&key.segment) {
                by_owner.entry(info.granted.owner).or_default().push(key);
            }
        }

        let hosts = by_owner.keys().copied().filter(|host| !self.is_silent(*host)).collect();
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
            let is_silent = match self.ask(&info).await {
                Attempt::Checked(checked) => return Ok(Some(checked)),
                Attempt::NotOwner => false,
                Attempt::NoAnswer => true,
            };

            let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_FOR_OWNER);
            let has_waited = self.unchecked.contains_key(&info.granted.owner) || Instant::now() >= deadline;
            let may_get_owner = info.active.set.iter().any(|copy| map.is_responsive(copy.host));
            if has_waited || !may_get_owner {
                self.give_up(info, is_silent);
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

    fn is_silent(&self, owner: HostId) -> bool {
        self.unchecked.get(&owner).is_some_and(|unchecked| unchecked.is_silent)
    }

    async fn ask(&self, info: &SegmentInfo) -> Attempt {
        let owner = info.granted.owner;
        if self.is_silent(owner) {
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

    fn give_up(&mut self, info: Arc<SegmentInfo>, is_silent: bool) {
        let new = Unchecked { first: info.clone(), count: 0, hosts: BTreeSet::new(), is_silent };
        let unchecked = self.unchecked.entry(info.granted.owner).or_insert(new);
        unchecked.count += 1;
        unchecked.hosts.extend(info.active.set.iter().map(|copy| copy.host));
        unchecked.is_silent = is_silent;
    }
}
