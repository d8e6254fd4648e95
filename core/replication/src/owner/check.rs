//! `volume check`: compares the on-disk data of all copies in the in-sync set S, extent by extent.
//!
//! The copies first list their extents, and those that none of them lists are skipped (docs/design/copies.md#resyncs).
//!
//! Each copy then reports a digest: the LSN and checksum of every block in the extent. If a block was written
//! after any copy took its digest, the block is compared again in a later round. All other blocks must be
//! equal. A block with a wrong checksum is healed, and a difference with valid checksums is reported,
//! with the wrong copies if they can be proved (docs/design/copies.md#checks).
//!
//! The versions that snapshots read are checked last.
//!
//! The check pauses after each non-empty extent. While this host has active clients, the pause is a multiple
//! of the time that the extent took. The caller can also set a minimum pause, which scrubs use.

use super::repair::FoundBy;
use super::versions::{Finding, Supply, VersionSync};
use super::{Owner, OwnerOutput, requests::is_recent};
use crate::event::ReplicationEvent;
use crate::message::Body;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use holdfast_types::{
    BLOCK_BYTES, BlockContent, BlockDigest, BlockIndex, DISCARD_EXTENT, Duration, Epoch, ExtentIndex, Lsn,
    ReplicaRef, SnapshotAnswer, SnapshotNumber, Time, Version,
};

/// Maximum number of comparison rounds for blocks that concurrent writes keep changing.
const MAX_ROUNDS: u32 = 50;
/// Pause between comparison rounds on the same extent.
const ROUND_PAUSE: Duration = Duration::from_millis(20);
/// Time after which an unresponsive copy is excluded from the check.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Resend interval for digest requests. A request or reply may be lost with a connection, or the copy's disk
/// may not be open yet.
const RESEND_INTERVAL: Duration = Duration::from_secs(2);
/// Pause between extents while clients are active, as a multiple of the time that the last extent took.
const PAUSE_FACTOR: u64 = 4;
/// Upper bound on the pause that `PAUSE_FACTOR` yields.
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of differences listed in a report. Further differences are only counted.
pub const MAX_DIFFERENCES: usize = 1000;

/// The way in which the copies of a block differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// A copy fails its checksum.
    WrongChecksum,
    /// All copies pass their checksums but are not equal.
    Content,
}

/// A block whose copies are not equal.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckDifference {
    pub block: BlockIndex,
    /// The snapshots that read this version of the block, or `None` for its current content.
    pub snapshots: Option<RangeInclusive<SnapshotNumber>>,
    pub kind: DifferenceKind,
    /// The block's digest on each copy.
    pub copies: Vec<(ReplicaRef, BlockDigest)>,
    /// The copies that were healed.
    pub healed: Vec<ReplicaRef>,
}

impl CheckDifference {
    /// Returns the copies that pass their checksum.
    fn intact(&self) -> impl Iterator<Item = &(ReplicaRef, BlockDigest)> + Clone {
        self.copies.iter().filter(|(_, digest)| !matches!(digest.content, BlockContent::Bad(_)))
    }

    /// Returns the intact copies that hold wrong data, or `None` if the right data cannot be proved.
    ///
    /// The only proof is that one copy holds an older write than another. A majority proves nothing, because a new copy is
    /// built from a single other copy and inherits its faults.
    pub fn wrong_copies(&self) -> Option<Vec<ReplicaRef>> {
        let written = self.intact().map(|(_, digest)| digest).filter(|d| d.content != BlockContent::Absent);
        let Some(newest) = written.max_by_key(|digest| digest.lsn) else { return Some(Vec::new()) };
        let is_older =
            |digest: &BlockDigest| digest.content != BlockContent::Absent && digest.lsn < newest.lsn;
        let others = self.intact().filter(|(_, digest)| !digest.agrees(newest));
        others.map(|(copy, digest)| is_older(digest).then_some(*copy)).collect()
    }

    /// Returns true if more than half of the intact copies hold what this digest shows.
    pub fn has_majority(&self, digest: &BlockDigest) -> bool {
        self.intact().filter(|(_, other)| other.agrees(digest)).count() * 2 > self.intact().count()
    }
}

/// The result of a check for the data that passes its checksums.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    #[default]
    Equal,
    /// These copies hold wrong data, and another copy holds only right data.
    Wrong(BTreeSet<ReplicaRef>),
    /// The copies differ, and none is proved to be right.
    InDoubt,
}

impl Verdict {
    fn add(&mut self, difference: &CheckDifference) {
        *self = match (core::mem::take(self), difference.wrong_copies()) {
            (Self::InDoubt, _) | (_, None) => Self::InDoubt,
            (before, Some(more)) if more.is_empty() => before,
            (Self::Equal, Some(more)) => Self::Wrong(more.into_iter().collect()),
            (Self::Wrong(wrong), Some(more)) => Self::Wrong(wrong.into_iter().chain(more).collect()),
        };
    }
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CheckReport {
    /// The epoch in which the check began.
    pub epoch: Epoch,
    /// The copies that were compared to the end.
    pub compared: Vec<ReplicaRef>,
    pub verdict: Verdict,
    /// Bytes compared per copy.
    pub bytes: u64,
    /// Number of blocks that could not be compared because writes kept changing them.
    pub unsettled: u64,
    /// Copies that were excluded before the check finished.
    pub skipped: Vec<ReplicaRef>,
    /// The first [`MAX_DIFFERENCES`] differing blocks.
    pub differences: Vec<CheckDifference>,
    /// Total number of differing blocks.
    pub differing: u64,
}

impl CheckReport {
    /// Returns whether some block is damaged on every copy, or `None` if the check cannot tell.
    pub fn has_unreadable_block(&self) -> Option<bool> {
        let is_bad = |(_, digest): &(ReplicaRef, BlockDigest)| matches!(digest.content, BlockContent::Bad(_));
        let found = self.differences.iter().any(|difference| difference.copies.iter().all(is_bad));
        (self.skipped.is_empty() && (found || self.unlisted() == 0)).then_some(found)
    }

    fn add(&mut self, difference: CheckDifference) {
        self.verdict.add(&difference);
        self.differing += 1;
        if self.differences.len() < MAX_DIFFERENCES {
            self.differences.push(difference);
        }
    }

    /// Adds a damaged version as a difference in its block.
    fn add_finding(&mut self, &Finding { copy, version, supply }: &Finding, out: &mut Vec<OwnerOutput>) {
        let block = version.block;
        let digest = |content| BlockDigest { block, lsn: Lsn(0), content };
        let mut copies = alloc::vec![(copy, digest(BlockContent::Bad(0)))];
        let mut healed = Vec::new();
        out.push(OwnerOutput::Event(ReplicationEvent::BadBlock { replica: copy, block }));
        match supply {
            Supply::From(from) => {
                copies.push((from, digest(BlockContent::Good(version.checksum))));
                healed.push(copy);
                out.push(OwnerOutput::Event(ReplicationEvent::Healed { replica: copy, block, from }));
            }
            Supply::Nowhere => out.push(OwnerOutput::Event(ReplicationEvent::Unreadable { block })),
            Supply::Unknown | Supply::Differs(_) => {}
        }
        let snapshots = Some(version.first..=version.last);
        self.add(CheckDifference { block, snapshots, kind: DifferenceKind::WrongChecksum, copies, healed });
    }

    /// Records that one of the `compared` copies has `content` in place of a version.
    fn add_other_version(
        &mut self,
        compared: &BTreeSet<ReplicaRef>,
        copy: ReplicaRef,
        version: Version,
        content: BlockContent,
    ) {
        let block = version.block;
        let kind = DifferenceKind::Content;
        let digest = |content| BlockDigest { block, lsn: Lsn(0), content };

        // If this version already has a difference, update only this copy's entry in it.
        let is_same = |known: &&mut CheckDifference| {
            (known.block, known.kind) == (block, kind)
                && known.snapshots.as_ref().is_some_and(|range| range.contains(&version.last))
        };
        if let Some(known) = self.differences.iter_mut().find(is_same) {
            for (holder, held) in &mut known.copies {
                if *holder == copy {
                    *held = digest(content);
                }
            }
            return;
        }

        // Otherwise add a difference in which all other copies hold the expected checksum.
        let expected = BlockContent::Good(version.checksum);
        let copies =
            compared.iter().map(|it| (*it, digest(if *it == copy { content } else { expected }))).collect();
        self.add(CheckDifference {
            block,
            snapshots: Some(version.first..=version.last),
            kind,
            copies,
            healed: Vec::new(),
        });
    }

    /// Returns the number of differing blocks that did not fit into `differences`.
    pub fn unlisted(&self) -> u64 {
        self.differing - self.differences.len() as u64
    }
}

/// State of a check in progress.
#[derive(Debug)]
pub(crate) struct Check {
    /// The extent that is being compared. `None` while the copies are listing their extents.
    extent: Option<ExtentIndex>,
    remaining: BTreeSet<ExtentIndex>,
    /// True while no copy has listed anything, so that there are no versions either.
    is_empty: bool,
    copies: BTreeSet<ReplicaRef>,
    asked: BTreeMap<u64, ReplicaRef>,
    replies: BTreeMap<ReplicaRef, (Lsn, Vec<BlockDigest>)>,
    /// Blocks of this extent that remain to be compared. `None` means all.
    wanted: Option<BTreeSet<BlockIndex>>,
    rounds: u32,
    /// For the differing blocks of this extent, a commit LSN at which some copy did not hold the block.
    absent_at: BTreeMap<BlockIndex, Lsn>,
    /// Start time of this extent's first round.
    began: Time,
    until: Time,
    /// Time when unanswered digest requests are resent.
    resend_at: Time,
    /// End of the pause before the next round or extent.
    pause: Option<Time>,
    /// Minimum pause between extents.
    pace: Duration,
    repairing: usize,
    versions: Option<VersionSync>,
    report: CheckReport,
}

impl Check {
    /// Returns true if a copy may lack the block because of a discard that others had not applied when they took
    /// their digests. The digest need not show this, because a store can forget a tombstone's LSN.
    fn may_be_discarded(&mut self, copies: &[(ReplicaRef, BlockDigest)], settled: Lsn) -> bool {
        let with = |absent| copies.iter().filter(move |(_, d)| (d.content == BlockContent::Absent) == absent);
        let absent_at = with(true).map(|(copy, _)| self.replies[copy].0).min();
        let (Some(absent_at), Some((_, held))) = (absent_at, with(false).next()) else { return false };
        // Keep the LSN of an earlier round, so that the other copies can reach it under constant writes.
        let at = self.absent_at.entry(held.block).or_insert(absent_at);
        if *at < held.lsn {
            *at = absent_at;
        }
        *at > settled
    }

    /// Excludes a copy from the rest of the check.
    fn leave_out(&mut self, copy: ReplicaRef) {
        self.asked.retain(|_, asked| *asked != copy);
        self.copies.remove(&copy);
        self.report.skipped.push(copy);
    }
}

impl Owner {
    /// Starts to compare the extents on all copies of the in-sync set S. `pace` is the minimum pause between
    /// extents. If a check is already running, it continues with the shorter of the two pauses.
    pub fn start_check(&mut self, now: Time, pace: Duration, out: &mut Vec<OwnerOutput>) {
        if let Some(check) = &mut self.check {
            check.pace = Duration(check.pace.0.min(pace.0));
            return;
        }
        if self.ended() {
            return;
        }

        let copies: BTreeSet<ReplicaRef> = self.set.iter().copied().collect();
        self.check = Some(Check {
            extent: None,
            remaining: BTreeSet::new(),
            is_empty: true,
            copies,
            asked: BTreeMap::new(),
            replies: BTreeMap::new(),
            wanted: None,
            rounds: 0,
            absent_at: BTreeMap::new(),
            began: now,
            until: now,
            resend_at: now,
            pause: None,
            pace,
            repairing: 0,
            versions: None,
            report: CheckReport { epoch: self.epoch, ..CheckReport::default() },
        });

        self.begin(now, out);
        self.ask_digests(now, out);
    }

    fn ask_digests(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let reachable = |r: &ReplicaRef| self.copies.get(r).is_some_and(|c| c.up);
        let Some(check) = &mut self.check else { return };
        let gone: Vec<ReplicaRef> = check.copies.iter().filter(|r| !reachable(r)).copied().collect();
        gone.into_iter().for_each(|copy| check.leave_out(copy));
        check.asked.clear();
        check.replies.clear();
        if check.rounds == 0 {
            check.began = now;
        }
        check.rounds += 1;
        check.until = now + REPLY_TIMEOUT;
        check.pause = None;
        for copy in check.copies.clone() {
            let number = self.number();
            if let Some(check) = &mut self.check {
                check.asked.insert(number, copy);
            }
        }
        self.send_pending_digest_requests(now, out);
    }

    /// Sends the request for a digest or a list to every copy that has not replied yet. Duplicate replies are ignored.
    fn send_pending_digest_requests(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let Some(check) = &mut self.check else { return };
        check.resend_at = now + RESEND_INTERVAL;
        let extent = check.extent;
        let asked = check.asked.clone();
        for (number, copy) in asked {
            let body = extent.map_or(Body::ListExtents { number }, |extent| Body::Digest { number, extent });
            self.send(copy, body, out);
        }
    }

    pub(super) fn check_listed(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        extents: Vec<ExtentIndex>,
        out: &mut Vec<OwnerOutput>,
    ) {
        let is_asked = |check: &&mut Check| check.extent.is_none() && check.asked.get(&number) == Some(&copy);
        let Some(check) = self.check.as_mut().filter(is_asked) else { return };
        check.is_empty &= extents.is_empty();
        check.remaining.extend(extents);

        // The listing ends like the comparison of an extent without blocks.
        self.check_digest(now, copy, number, Lsn(0), &[], out);
    }

    pub(super) fn check_digest(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        at: Lsn,
        blocks: &[BlockDigest],
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(check) = &mut self.check else { return };
        if check.asked.get(&number) != Some(&copy) {
            return;
        }
        check.asked.remove(&number);
        match self.copies.get(&copy).is_some_and(|c| c.lost) {
            // Exclude a copy that is known to lack data and is about to leave the in-sync set. Its gaps must not count as
            // differences.
            true => check.leave_out(copy),
            false => _ = check.replies.insert(copy, (at, blocks.to_vec())),
        }
        if check.asked.is_empty() {
            self.compare(now, out);
        }
    }

    /// Compares the digests that the copies sent for the current extent, reports differences and repairs damaged blocks.
    /// The copies answer at different commit LSNs, so a block that changed after the lowest of them cannot be judged yet.
    /// It is compared again in a later round, or counts as unsettled after `MAX_ROUNDS`.
    fn compare(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let Some(check) = &mut self.check else { return };
        let lowest_commit = check.replies.values().map(|(at, _)| *at).min().unwrap_or_default();
        let digests_by_copy: Vec<(ReplicaRef, BTreeMap<BlockIndex, BlockDigest>)> = check
            .replies
            .iter()
            .map(|(r, (_, blocks))| (*r, blocks.iter().map(|b| (b.block, *b)).collect()))
            .collect();
        let all_blocks: BTreeSet<BlockIndex> =
            digests_by_copy.iter().flat_map(|(_, t)| t.keys().copied()).collect();

        // In a later round, `wanted` holds the blocks that the previous round could not judge.
        let wanted = check.wanted.take();
        let mut still_changing = BTreeSet::new();
        let mut to_repair = Vec::new();
        for block in all_blocks.into_iter().filter(|b| wanted.as_ref().is_none_or(|w| w.contains(b))) {
            let absent = BlockDigest { block, lsn: Lsn(0), content: BlockContent::Absent };
            let copies: Vec<(ReplicaRef, BlockDigest)> =
                digests_by_copy.iter().map(|(r, t)| (*r, t.get(&block).copied().unwrap_or(absent))).collect();

            let has_changed = copies.iter().any(|(_, digest)| digest.lsn > lowest_commit);
            if has_changed || check.may_be_discarded(&copies, lowest_commit) {
                still_changing.insert(block);
                continue;
            }

            check.report.bytes += BLOCK_BYTES as u64;
            let equal =
                copies.iter().zip(copies.iter().skip(1)).all(|((_, digest), (_, next))| digest.agrees(next));
            let damaged: Vec<ReplicaRef> = copies
                .iter()
                .filter(|(_, d)| matches!(d.content, BlockContent::Bad(_)))
                .map(|(r, _)| *r)
                .collect();
            if equal && damaged.is_empty() {
                continue;
            }

            let kind =
                if damaged.is_empty() { DifferenceKind::Content } else { DifferenceKind::WrongChecksum };
            check.report.add(CheckDifference { block, snapshots: None, kind, copies, healed: Vec::new() });
            to_repair.extend(damaged.into_iter().map(|r| (r, block)));
        }

        if !still_changing.is_empty() && check.rounds < MAX_ROUNDS {
            check.wanted = Some(still_changing);
            check.pause = Some(now + ROUND_PAUSE);
        } else {
            check.report.unsettled += still_changing.len() as u64;
        }

        check.repairing = to_repair.len();
        for (copy, block) in to_repair {
            self.repair(now, copy, alloc::vec![block], FoundBy::Check, out);
        }
        self.next_extent(now, out);
    }

    /// Advances to the next extent if the current extent is finished.
    fn next_extent(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let Some(check) = &mut self.check else { return };
        if check.repairing > 0 || check.wanted.is_some() || !check.asked.is_empty() {
            return;
        }

        check.rounds = 0;
        check.absent_at.clear();
        // Only a clone has discard bits, which follow its data.
        check.extent = check.remaining.pop_first().filter(|next| self.has_origin || *next != DISCARD_EXTENT);

        if check.extent.is_none() || check.copies.is_empty() {
            let copies = check.copies.iter().copied().collect();
            let has_versions = !check.is_empty && self.had_snapshots();
            let sync = has_versions.then(|| VersionSync::for_check(now, self, copies));
            return self.check_versions(now, sync, out);
        }

        let has_read = check.replies.values().any(|(_, blocks)| !blocks.is_empty());
        let active = is_recent(self.last_client_activity.max(self.last_request), now);
        let share = if active { PAUSE_FACTOR } else { 0 };
        let pause = (now.since(check.began).0 * share).min(MAX_PAUSE.0);
        let pause = Duration(pause.max(check.pace.0));

        if has_read && pause > Duration::ZERO {
            check.pause = Some(now + pause);
            return;
        }
        self.ask_digests(now, out);
    }

    /// Continues the comparison of versions. Ends the check once that comparison has ended, or if `sync` is `None`.
    fn check_versions(&mut self, now: Time, mut sync: Option<VersionSync>, out: &mut Vec<OwnerOutput>) {
        if let Some(sync) = &mut sync {
            sync.send(now, self, out);
        }

        let Some(mut check) = self.check.take() else { return };
        if let Some(mut sync) = sync {
            for finding in sync.findings.drain(..) {
                match finding.supply {
                    Supply::Differs(content) => {
                        check.report.add_other_version(&check.copies, finding.copy, finding.version, content)
                    }
                    _ => check.report.add_finding(&finding, out),
                }
            }

            if !sync.has_ended() {
                self.check = Some(Check { versions: Some(sync), ..check });
                return;
            }

            check.report.bytes += sync.listed * BLOCK_BYTES as u64;
            sync.skipped.retain(|copy| !check.report.skipped.contains(copy));
            check.report.skipped.append(&mut sync.skipped);
        }

        // If every copy was found wrong, none can serve as the reference.
        if let Verdict::Wrong(wrong) = &check.report.verdict
            && check.copies.is_subset(wrong)
        {
            check.report.verdict = Verdict::InDoubt;
        }

        check.report.compared =
            check.copies.into_iter().filter(|copy| !check.report.skipped.contains(copy)).collect();
        out.push(OwnerOutput::CheckDone(check.report));
    }

    pub(super) fn check_versions_answered(
        &mut self,
        now: Time,
        number: u64,
        answer: &SnapshotAnswer,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(check) = &mut self.check else { return };
        let Some(mut sync) = check.versions.take_if(|sync| sync.awaits(number)) else { return };
        let active = is_recent(self.last_client_activity.max(self.last_request), now);
        sync.answered(now, answer, check.pace.max(if active { ROUND_PAUSE } else { Duration::ZERO }));
        self.check_versions(now, Some(sync), out);
    }

    pub(super) fn check_healed(&mut self, copy: ReplicaRef, block: BlockIndex) {
        let Some(check) = &mut self.check else { return };
        if let Some(difference) = check.report.differences.iter_mut().rev().find(|d| d.block == block) {
            difference.healed.push(copy);
        }
    }

    /// Handles the end of a repair that the check started.
    pub(super) fn check_repaired(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let Some(check) = &mut self.check else { return };
        check.repairing = check.repairing.saturating_sub(1);
        self.next_extent(now, out);
    }

    /// Excludes a disconnected copy from the check if its reply is still outstanding.
    pub(super) fn check_link_down(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let Some(check) = &mut self.check else { return };
        if !check.asked.values().any(|asked| *asked == copy) {
            return;
        }
        check.leave_out(copy);
        if check.asked.is_empty() {
            self.compare(now, out);
        }
    }

    pub(super) fn check_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let Some(check) = &mut self.check else { return };
        if let Some(sync) = check.versions.take() {
            return self.check_versions(now, Some(sync), out);
        }
        if check.pause.is_some_and(|at| at <= now) && check.repairing == 0 {
            return self.ask_digests(now, out);
        }
        if check.until <= now && !check.asked.is_empty() {
            let silent: Vec<ReplicaRef> = check.asked.values().copied().collect();
            silent.into_iter().for_each(|copy| check.leave_out(copy));
            return self.compare(now, out);
        }
        if check.resend_at <= now {
            self.send_pending_digest_requests(now, out);
        }
    }

    pub(super) fn check_timer_at(&self) -> Option<Time> {
        let check = self.check.as_ref()?;
        if check.repairing > 0 || check.versions.is_some() {
            return check.versions.as_ref().map(VersionSync::next_timer);
        }
        check.pause.or_else(|| (!check.asked.is_empty()).then_some(check.until.min(check.resend_at)))
    }
}
