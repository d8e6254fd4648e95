//! Implements `volume check` by checking each segment of the volume on its owner.
//!
//! The check waits for copies whose host has only just restarted. The report lists any copy that was still
//! skipped, with advice for the operator.

mod owners;
pub mod returned;

use super::losses;
use crate::disks::reports;
use futures::future::join_all;
use holdfast_api::checks::{CheckFinding, CheckReport};
use holdfast_api::tasks::Progress;
use holdfast_cluster::{ClusterMap, Command, CommandResult, CopyCommand, Difference, HostState, TaskId};
use holdfast_engine::Input;
use holdfast_host::Shared;
use holdfast_host::rpc::{SegmentList, host_requests};
use holdfast_replication::{CheckReport as Comparison, Verdict};
use holdfast_types::{
    BLOCK_BYTES, BlockContent, Duration as Pace, HostId, ReplicaRef, SEGMENT_BYTES, SegmentCommandResult,
    SegmentId, SegmentInfo, SegmentKey, SnapshotId, SnapshotNumber, VolumeId,
};
use owners::Owners;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeSet, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum number of findings listed in a report. Further findings are only counted. The longest report must fit
/// into a task's result.
const MAX_FINDINGS: usize = 150;
/// Time without progress for which a volume check retries copies that could not be compared although their hosts
/// are up.
const WAIT_FOR_COPIES: Duration = Duration::from_secs(30);
/// Delay before a segment is checked again because some of its copies could not be compared.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of attempts to report a conflict while the segment's epoch is changing.
const MAX_OWNER_ATTEMPTS: u32 = 5;
const OWNER_RETRY_DELAY: Duration = Duration::from_millis(200);

host_requests! {
    /// Checks a segment. The reply is `None` if the host does not own it.
    CheckSegment { segment: SegmentKey } -> Option<SegmentCheckResult>;
    /// Checks those of the segments that the host owns, and whose own copy is empty. The reply has their indexes.
    CheckEmptySegments { volume: VolumeId, segments: SegmentList } -> Vec<(u32, SegmentCheckResult)>;
}
const DELETED: &str = "the volume was deleted during the check";
const NOT_CHECKED: &str = "no copy could be checked; see `holdfast status`";
const IN_DOUBT: &str =
    "differs from the other copies, and none is proved right; see `holdfast volume resolve --help`";
const STILL_IN_DOUBT: &str =
    "a check or a resync found that this copy differs from one that could not be compared now";
const LOST: &str = "lost on all copies; restore or discard these blocks";
const LOST_IN_ORIGIN: &str = "inherited from an origin that has lost them; restore or discard these blocks";
const MAY_BE_LOST: &str = "may have lost blocks, but no copy of it or of its origin answers";
const NOT_ACTIVE: &str = "the segment serves no I/O, and this copy may be outdated; see `holdfast events`";

/// The result of checking one segment.
#[derive(Debug, Serialize, Deserialize)]
pub struct SegmentCheckResult {
    pub bytes: u64,
    /// Hosts whose copies were not compared.
    skipped: BTreeSet<HostId>,
    /// Number of blocks that could not be compared because writes kept changing them.
    unsettled: u64,
    pub findings: Vec<CheckFinding>,
    /// Number of further differing blocks that did not fit into `findings`.
    pub unlisted: u64,
}

/// Compares the copies of a segment, pausing for at least `pace` between extents. Returns `None` if this host
/// does not own the segment.
pub async fn check_local(shared: &Shared, segment: SegmentKey, pace: Pace) -> Option<SegmentCheckResult> {
    let mut findings = Vec::new();
    let report = loop {
        let (number, wait) = shared.replies.checks.expect();
        shared.data.input(Input::Check { number, segment, pace });
        let report = wait.await.ok()??;
        findings = merge(findings, block_findings(&shared.map(), segment, &report));
        let Some(command) = verdict_command(&shared.map(), segment, &report) else { break report };
        // The in-sync set has changed during the check, so a copy that was not compared may be wrong too.
        let result = shared.propose_until_done(Command::Copy(command)).await;
        if !matches!(result, Ok(CommandResult::Segment(SegmentCommandResult::Stale { .. }))) {
            break report;
        }
        sleep(RETRY_DELAY).await;
    };
    if let Some(unreadable) = report.has_unreadable_block() {
        reports::report_unreadable(shared, segment.segment, unreadable).await;
    }
    let skipped = report.skipped.iter().map(|r| r.host).collect();
    let unsettled = report.unsettled;
    let unlisted = report.unlisted();
    Some(SegmentCheckResult { bytes: report.bytes, skipped, unsettled, findings, unlisted })
}

/// Checks the segments that seem empty, all at once. Each takes one round trip, and no read of data.
pub async fn check_empty(shared: &Shared, segments: &[SegmentKey]) -> Vec<(u32, SegmentCheckResult)> {
    let check = |key: SegmentKey| async move {
        Some((key.segment.index, check_local(shared, key, Pace::ZERO).await?))
    };
    let empty = shared.data.owned_and_empty(segments).await;
    join_all(empty.into_iter().map(check)).await.into_iter().flatten().collect()
}

/// Returns a finding for each copy of a block that is damaged, or differs from the others.
fn block_findings(map: &ClusterMap, segment: SegmentKey, report: &Comparison) -> Vec<CheckFinding> {
    let start = u64::from(segment.segment.index) * SEGMENT_BYTES;
    let mut findings = Vec::new();
    for difference in &report.differences {
        // `wrong` lists the wrong copies if they can be told. Otherwise a copy counts as right if it agrees with the
        // majority.
        let wrong = difference.wrong_copies();
        let place = difference
            .snapshots
            .as_ref()
            .map(|range| in_snapshots(map, segment.segment.volume, range))
            .unwrap_or_default();

        for (replica, digest) in &difference.copies {
            let is_right = || match &wrong {
                Some(wrong) => !wrong.contains(replica),
                None => difference.has_majority(digest),
            };
            let what = match digest.content {
                BlockContent::Bad(_) => "wrong checksum",
                _ if is_right() => continue,
                _ if report.verdict == Verdict::InDoubt => IN_DOUBT,
                _ => "holds an older write than the other copies, and is being rebuilt from them",
            };

            findings.push(CheckFinding {
                segment: segment.segment.index,
                offset: start + difference.block.byte_offset(),
                len: BLOCK_BYTES as u64,
                host: replica.host.0,
                disk: replica.disk.to_string(),
                description: format!("{what}{place}"),
                repaired: difference.healed.contains(replica),
            });
        }
    }
    findings
}

/// Merges the findings of two passes over one segment. The later pass no longer sees what the earlier one has repaired,
/// or has had rebuilt. Where it still finds a fault, its finding replaces the earlier one.
fn merge(mut earlier: Vec<CheckFinding>, later: Vec<CheckFinding>) -> Vec<CheckFinding> {
    earlier.retain(|old| {
        !later.iter().any(|new| new.offset == old.offset && (new.disk == old.disk || !old.repaired))
    });
    earlier.extend(later);
    earlier.sort_by_key(|finding| finding.offset);
    earlier
}

/// Returns the command that tells the control plane whether the copies differ, unless that changes nothing.
fn verdict_command(map: &ClusterMap, segment: SegmentKey, report: &Comparison) -> Option<CopyCommand> {
    let copies = report.compared.clone();
    let wrong = match &report.verdict {
        Verdict::Equal => {
            let ends_doubt = report.unsettled == 0 && map.differences.contains_key(&segment.segment);
            return ends_doubt.then_some(CopyCommand::ReportEqual { segment: segment.segment, copies });
        }
        Verdict::Wrong(wrong) => Some(wrong.iter().map(|copy| copy.disk).collect()),
        Verdict::InDoubt => None,
    };
    // A copy that fell silent later may be the one that differs.
    let seen = report.differences.iter().flat_map(|difference| &difference.copies).map(|(copy, _)| *copy);
    let copies = BTreeSet::from_iter(seen.chain(copies)).into_iter().collect();
    let difference = Difference { copies, wrong }.into();
    Some(CopyCommand::ReportDifference { segment, expect: report.epoch, difference })
}

/// Records that a learner differs from the in-sync copies. It may join them meanwhile, which changes the epoch.
pub async fn report_conflict(shared: Arc<Shared>, segment: SegmentKey, learner: ReplicaRef) {
    for _ in 0..MAX_OWNER_ATTEMPTS {
        let map = shared.map();
        let is_new = !map.differences.contains_key(&segment.segment) && !map.has_tombstone(segment, &learner);
        let Some(info) = map.segments.get(&segment.segment).filter(|_| is_new) else { return };
        let copies = info.active.set.iter().copied().chain([learner]).collect();
        let expect = info.granted.epoch;
        let difference = Difference { copies, wrong: None }.into();
        let command = Command::Copy(CopyCommand::ReportDifference { segment, expect, difference });
        if let Ok(CommandResult::Segment(SegmentCommandResult::Done)) = shared.control.propose(command).await
        {
            return;
        }
        sleep(OWNER_RETRY_DELAY).await;
    }
}

/// Names the snapshots that read a version, as a suffix of a finding.
fn in_snapshots(map: &ClusterMap, volume: VolumeId, range: &RangeInclusive<SnapshotNumber>) -> String {
    let all = map.lineages.get(&volume).into_iter().flat_map(|lineage| &lineage.snapshots);
    let mut names = all.filter(|snapshot| range.contains(&snapshot.number)).map(|snapshot| &snapshot.name);
    match (names.next(), names.next_back()) {
        (Some(first), Some(last)) => format!(" (in snapshots {first} to {last})"),
        (Some(only), None) => format!(" (in snapshot {only})"),
        (None, _) => " (in a deleted snapshot)".into(),
    }
}

/// Checks the segments of a volume, or `only` those with these ascending indexes. Returns the report as JSON, or an error
/// message.
///
/// Each segment's owner compares its copies. If no owner does so in time, `owners.check` returns `None`. The segment then
/// does not count as checked, and `owners.report_unchecked` reports it at the end. A segment stays at the front of the
/// queue, and is checked again, while it is worth waiting for a skipped copy or for its activation.
pub async fn volume(
    shared: &Shared,
    id: VolumeId,
    only: Option<&[u32]>,
    task: TaskId,
) -> Result<String, String> {
    let map = shared.map();
    let volume = map.volumes.get(&id).ok_or(DELETED)?;
    let is_wanted = |index| only.is_none_or(|only| only.binary_search(&index).is_ok());
    let mut segments: VecDeque<_> =
        map.segments_of(id).filter(|info| is_wanted(info.key.segment.index)).cloned().collect();

    let total = segments.len() as u32;
    let mut report = CheckReport { volume: volume.name.clone(), segments: total, ..Default::default() };

    // These are the hosts whose copies were not compared, and those whose copies are outside S.
    let mut skipped = BTreeSet::new();
    let mut behind = BTreeSet::new();
    let mut wait_deadline = None;
    let mut earlier_findings = Vec::new();
    let mut owners = Owners::new(shared);

    while let Some(info) = segments.front() {
        if shared.map().tasks.get(&task).is_none_or(|task| task.ended.is_some()) {
            return Err("cancelled".into());
        }

        owners.check_empty_ahead(&segments).await;
        let Some(mut checked) = owners.check(info.key).await? else {
            report.segments -= 1;
            add_findings(&mut report, std::mem::take(&mut earlier_findings));
            segments.pop_front();
            continue;
        };

        checked.findings = merge(std::mem::take(&mut earlier_findings), checked.findings);
        // Fetch the latest map the first time that a host's copy is skipped, to decide whether to wait for
        // it. The local map may still show the host as down, although the user has already seen it come back.
        let map = match checked.skipped.is_subset(&skipped) {
            true => shared.map(),
            false => shared.newest_map().await,
        };

        let current = map.segments.get(&info.key.segment).unwrap_or(info);
        // `info` dates from the start of the check. If the active epoch is still below the epoch that was granted then,
        // neither that grant nor a later one has been activated. Equal copies prove nothing in that case, because all of
        // them may be outdated.
        let is_stuck = checked.skipped.is_empty() && current.active.epoch < info.granted.epoch;
        let is_worth_waiting = is_stuck || !worth_waiting(&map, &checked.skipped).is_empty();
        if is_worth_waiting {
            // Only a wait that finds no deadline sets one, so consecutive segments that wait share it.
            let deadline = || Instant::now() + WAIT_FOR_COPIES;
            if Instant::now() < *wait_deadline.get_or_insert_with(deadline) {
                earlier_findings = checked.findings;
                sleep(RETRY_DELAY).await;
                continue;
            }
        } else {
            wait_deadline = deadline_after_progress(wait_deadline, Instant::now());
        }

        // A segment whose copies could not be compared gets a finding, and does not count as checked.
        let is_unchecked = current.active.set.iter().all(|copy| checked.skipped.contains(&copy.host));
        if is_stuck || is_unchecked {
            let problem = if is_stuck { NOT_ACTIVE } else { NOT_CHECKED };
            report.segments -= 1;
            checked.findings.splice(..0, segment_findings(current, volume.size, problem));
        }

        // Report a difference that the map still records, even if this check has left nothing unrepaired.
        let is_in_doubt = |map: &ClusterMap| map.differences.contains_key(&info.key.segment);
        if checked.findings.iter().all(|it| it.repaired)
            && is_in_doubt(&map)
            && is_in_doubt(&*shared.newest_map().await)
        {
            checked.findings.splice(..0, segment_findings(current, volume.size, STILL_IN_DOUBT));
        }

        checked.findings.extend(lost_findings(shared, current, volume.size).await);

        behind.extend(current.members.iter().filter(|m| !current.active.set.contains(m)).map(|m| m.host));
        segments.pop_front();
        report.bytes += checked.bytes;
        report.busy_blocks += checked.unsettled;
        report.omitted_blocks += checked.unlisted;
        add_findings(&mut report, checked.findings);
        skipped.extend(checked.skipped);

        let done = u64::from(total) - segments.len() as u64;
        let progress = Progress::new(done * SEGMENT_BYTES, u64::from(total) * SEGMENT_BYTES);
        shared.tasks.set_progress(task, progress);
    }

    let map = shared.map();
    report_skipped(&map, &skipped, &behind, &mut report);
    owners.report_unchecked(&map, volume.size, &mut report);
    Ok(json!(report).to_string())
}

/// Returns a finding for each range of a segment that a salvage gave up. The copies of such a range are equal.
async fn lost_findings(shared: &Shared, info: &SegmentInfo, volume_bytes: u64) -> Vec<CheckFinding> {
    let SegmentId { volume, index } = info.key.segment;
    let live = SnapshotId::live(volume);
    let Some(lost) = losses::lost_ranges(shared, live, index).await else {
        return segment_findings(info, volume_bytes, MAY_BE_LOST);
    };

    let problem = if shared.map().lost_blocks(live, index).is_some() { LOST } else { LOST_IN_ORIGIN };
    let Some(whole) = segment_findings(info, volume_bytes, problem).into_iter().next() else {
        return Vec::new();
    };
    let finding = |range: Range<u64>| CheckFinding {
        offset: range.start,
        len: range.end - range.start,
        ..whole.clone()
    };
    lost.into_iter().map(finding).collect()
}

/// Lists the hosts whose copies were not compared: those that were `skipped`, and those whose copies are `behind`.
fn report_skipped(
    map: &ClusterMap,
    skipped: &BTreeSet<HostId>,
    behind: &BTreeSet<HostId>,
    report: &mut CheckReport,
) {
    report.skipped = skipped.iter().map(|host| why_skipped(map, *host)).collect();
    report.skipped.extend(
        behind.difference(skipped).map(|host| format!("a copy on {} is not in sync", map.host_name(*host))),
    );
    report.skipped_hosts = skipped.union(behind).map(|host| host.0).collect();
}

/// Returns the deadline for waits after a segment that needed no wait. `None` gives the next wait its full time.
///
/// A wait that has failed is remembered for as long as it took. Otherwise each segment of a silent disk would cost a full
/// wait.
fn deadline_after_progress(until: Option<Instant>, now: Instant) -> Option<Instant> {
    until.filter(|until| (*until..*until + WAIT_FOR_COPIES).contains(&now))
}

fn add_findings(report: &mut CheckReport, findings: Vec<CheckFinding>) {
    let room = MAX_FINDINGS.saturating_sub(report.findings.len()).min(findings.len());
    report.omitted_blocks += (findings.len() - room) as u64;
    report.findings.extend(findings.into_iter().take(room));
}

/// Returns a finding for each in-sync copy of a whole segment, so that the check fails.
fn segment_findings(info: &SegmentInfo, volume_bytes: u64, problem: &str) -> Vec<CheckFinding> {
    let segment = info.key.segment.index;
    let offset = u64::from(segment) * SEGMENT_BYTES;
    let finding = |copy: &ReplicaRef| CheckFinding {
        segment,
        offset,
        len: volume_bytes.saturating_sub(offset).min(SEGMENT_BYTES),
        host: copy.host.0,
        disk: copy.disk.to_string(),
        description: problem.into(),
        repaired: false,
    };
    info.active.set.iter().map(finding).collect()
}

/// Returns the hosts in `skipped` that are up. A check waits for these hosts, because their copies should be
/// available soon.
fn worth_waiting(map: &ClusterMap, skipped: &BTreeSet<HostId>) -> Vec<u16> {
    let up = |n: &&HostId| map.hosts.get(n).is_some_and(|host| host.state == HostState::Up);
    skipped.iter().filter(up).map(|n| n.0).collect()
}

fn why_skipped(map: &ClusterMap, host: HostId) -> String {
    let who = map.host_name(host);
    let Some(entry) = map.hosts.get(&host) else { return format!("{who} was removed") };
    match entry.state {
        HostState::Down => format!("{who} does not answer; start its daemon and check again"),
        HostState::Stopping | HostState::Stopped => {
            format!("{who} is stopped; start its daemon and check again")
        }
        HostState::Up => format!(
            "the copy on {who} was incomplete or silent for {} s; inspect its disks with `holdfast host show {}`, \
             then check again",
            WAIT_FOR_COPIES.as_secs(),
            entry.name
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{KeyHash, ProcessIncarnation};

    /// Returns a map with one host in each of these states. The hosts are numbered from 1, and named `n1`, `n2` and so on.
    fn map(states: &[HostState]) -> ClusterMap {
        let mut map = ClusterMap::default();
        for (i, state) in states.iter().enumerate() {
            let id = HostId(i as u16 + 1);
            let host = holdfast_cluster::Host {
                id,
                name: format!("n{}", i + 1),
                address: String::new(),
                incarnation: ProcessIncarnation(1),
                state: *state,
                boot_nonce: 1,
                highest_incarnation: 1,
                service: Default::default(),
                outages: 0,
                recent_failures: 0,
                failed_arrivals: 0,
                is_declared_lost: false,
                failure_domain: Default::default(),
                key: KeyHash::default(),
                maintenance_since: None,
                is_expelled: false,
                former_leases: None,
                is_confirmed_off: false,
                forgiven_resets: Vec::new(),
                is_tie_breaker: false,
                capabilities: None,
                guard: None,
                witness: Default::default(),
            };
            map.hosts.insert(id, host);
        }
        map
    }

    #[test]
    fn a_second_pass_hides_nothing_that_the_first_has_mended() {
        let at = |offset, disk: &str, repaired| CheckFinding {
            offset,
            disk: disk.into(),
            repaired,
            ..Default::default()
        };
        let rebuilt = at(0, "a", false);
        let repaired = at(4096, "a", true);
        let minority = at(4096, "c", false);
        let first = vec![rebuilt.clone(), repaired.clone(), at(4096, "b", false), minority.clone()];
        assert_eq!(merge(first, vec![minority.clone()]), [rebuilt, repaired, minority]);
    }

    #[test]
    fn progress_restarts_the_wait_unless_one_has_just_failed() {
        let start = Instant::now();
        let until = start + WAIT_FOR_COPIES;
        for (now, expected) in [(start, None), (until, Some(until)), (until + WAIT_FOR_COPIES, None)] {
            assert_eq!(deadline_after_progress(Some(until), now), expected);
        }
    }

    #[test]
    fn only_a_copy_whose_host_is_up_is_waited_for() {
        let map = map(&[HostState::Up, HostState::Down, HostState::Stopping, HostState::Stopped]);
        let all = map.hosts.keys().copied().collect();
        assert_eq!(worth_waiting(&map, &all), [1]);
    }

    #[test]
    fn a_copy_that_was_left_out_is_named_with_what_to_do() {
        let map = map(&[HostState::Up, HostState::Down, HostState::Stopped]);
        let said = [1, 2, 3, 4].map(|n| why_skipped(&map, HostId(n)));
        assert!(said[0].contains("n1") && said[0].contains("`holdfast host show n1`"), "{}", said[0]);
        assert_eq!(said[1], "n2 does not answer; start its daemon and check again");
        assert_eq!(said[2], "n3 is stopped; start its daemon and check again");
        assert_eq!(said[3], "host 4 was removed");
    }
}
