//! Compares the versions that snapshots read, and supplies those that a copy lacks (replication.md §5).
//!
//! Each copy stores its versions in its own order, so the copies are compared by content. The owner lists its
//! versions in groups. For each group and each copy:
//!
//! ```text
//! Missing ──none──> next copy
//!    └─some──> Fetch from a source ──> Install ──> next source, while some are unreadable
//! ```
//!
//! A check trusts no copy's list. Each copy first verifies the versions that it lists itself, and is then compared with
//! the list of every other copy. All copies are polled about a group before any of them is changed. A missing version is
//! first fetched from the copy itself, so that no intact data is replaced. It is supplied only if most copies hold it (N10).
//!
//! A resync first gives the learner the boundaries. From then on the learner keeps new versions itself, so the
//! list of missing versions does not grow.

use super::{Owner, OwnerOutput};
use crate::message::Body;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_checksum::block_checksum;
use holdfast_types::{
    BlockContent, BlockIndex, Duration, LOST_BLOCK, Lsn, ReplicaRef, SnapshotAnswer, SnapshotOp, Time,
    Version,
};

/// Time after which an unanswered request is sent again.
const RESEND_AFTER: Duration = Duration::from_secs(2);
/// Pause before a refused request is sent again.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Time without an answer after which the comparison skips a copy.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// A damaged, missing or different version on a copy.
#[derive(Debug)]
pub(super) struct Finding {
    pub copy: ReplicaRef,
    pub version: Version,
    pub supply: Supply,
}

/// The result of the search for an intact version.
#[derive(Clone, Copy, Debug)]
pub(super) enum Supply {
    From(ReplicaRef),
    /// Every other in-sync copy has answered that it cannot read the version.
    Nowhere,
    /// A copy that may have the version did not answer.
    Unknown,
    /// The copy holds other intact data or none, and was left unchanged.
    Differs(BlockContent),
}

/// The use of a copy's list of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// The copy reads and verifies the versions in its own list.
    Verify,
    /// The other copies check whether they hold the listed versions.
    Compare,
}

/// The comparison of the versions of some copies.
#[derive(Debug)]
pub(super) struct VersionSync {
    own: ReplicaRef,
    /// The in-sync set S.
    set: Vec<ReplicaRef>,
    /// Number of copies that are a majority of S. A copy that falls silent does not lower it.
    majority: usize,
    targets: Vec<ReplicaRef>,
    /// The copies that have yet to list their versions. The last one is doing so.
    listers: Vec<(ReplicaRef, Pass)>,
    /// The LSN at which a resync began. `None` for a check, which also reads and verifies every version.
    base: Option<Lsn>,
    /// The LSN up to which a copy must have written back before it lists its versions.
    after: Lsn,
    /// The position in the listing at which the next group of versions begins.
    next: u32,
    /// The store's count of moved versions when the listing began. The listing restarts if the count changes.
    moves: Option<u64>,
    group: Vec<Version>,
    /// The copies that a check has yet to poll about `group`. The last one is being polled.
    unpolled: Vec<ReplicaRef>,
    /// The versions of `group` that each polled copy lacks. The lister counts as polled.
    polled: BTreeMap<ReplicaRef, BTreeSet<Version>>,
    /// The versions that a copy lists but cannot read, and that no source has supplied.
    unrepaired: BTreeMap<(ReplicaRef, BlockIndex), Vec<Version>>,
    /// The copies that have not been compared with `group` yet. The last one is being compared.
    waiting: Vec<ReplicaRef>,
    /// The versions that the copy being compared lacks.
    lacking: Vec<Version>,
    /// The copies that have not been asked for the versions in `lacking` yet.
    sources: Vec<ReplicaRef>,
    /// The current request. `None` when the comparison has ended.
    request: Option<(ReplicaRef, SnapshotOp)>,
    /// The number of the current request, or zero before it is sent.
    number: u64,
    send_at: Time,
    give_up_at: Time,
    /// Findings of a check that the caller has not taken yet.
    pub findings: Vec<Finding>,
    /// Copies that did not answer, or that could not be completed because another copy did not answer.
    pub skipped: Vec<ReplicaRef>,
    /// Number of versions that the owner has listed.
    pub listed: u64,
}

impl VersionSync {
    /// Starts to supply the versions of a learner whose live blocks are current.
    pub fn for_learner(now: Time, owner: &Owner, learner: ReplicaRef, base: Lsn) -> Self {
        let mut sync = Self {
            base: Some(base),
            listers: vec![(owner.own, Pass::Compare)],
            ..Self::for_check(now, owner, vec![learner])
        };
        sync.ask(now, owner.own, SnapshotOp::Boundaries);
        sync
    }

    /// Starts to verify and repair the versions of in-sync copies.
    pub fn for_check(now: Time, owner: &Owner, targets: Vec<ReplicaRef>) -> Self {
        let copies = targets.iter().copied().filter(|copy| *copy != owner.own).chain([owner.own]);
        Self {
            own: owner.own,
            set: owner.set.clone(),
            majority: owner.set.len() / 2 + 1,
            listers: [Pass::Compare, Pass::Verify]
                .into_iter()
                .flat_map(|pass| copies.clone().map(move |copy| (copy, pass)))
                .collect(),
            targets,
            base: None,
            after: owner.commit,
            next: 0,
            moves: None,
            group: Vec::new(),
            unpolled: Vec::new(),
            polled: BTreeMap::new(),
            unrepaired: BTreeMap::new(),
            waiting: Vec::new(),
            lacking: Vec::new(),
            sources: Vec::new(),
            request: Some((owner.own, SnapshotOp::List { from: 0, after: owner.commit })),
            number: 0,
            send_at: now,
            give_up_at: now + GIVE_UP_AFTER,
            findings: Vec::new(),
            skipped: Vec::new(),
            listed: 0,
        }
    }

    pub fn has_ended(&self) -> bool {
        self.request.is_none()
    }

    pub fn awaits(&self, number: u64) -> bool {
        self.number == number
    }

    pub fn next_timer(&self) -> Time {
        self.send_at
    }

    /// Sends the current request if it is due. Gives up a copy that is unreachable or does not answer.
    pub fn send(&mut self, now: Time, owner: &mut Owner, out: &mut Vec<OwnerOutput>) {
        while let Some((copy, op)) = self.request.as_ref().filter(|_| self.send_at <= now) {
            if now >= self.give_up_at
                || self.skipped.contains(copy)
                || owner.copies.get(copy).is_none_or(|c| !c.up)
            {
                self.give_up(now);
                continue;
            }
            if self.number == 0 {
                self.number = owner.number();
            }
            owner.send(*copy, Body::Snapshot { number: self.number, op: op.clone() }, out);
            self.send_at = now + RESEND_AFTER;
        }
    }

    /// Handles the answer to the current request. `pause` is the time to wait before the next group.
    pub fn answered(&mut self, now: Time, answer: &SnapshotAnswer, pause: Duration) {
        let Some((copy, op)) = &self.request else { return };
        match (op, answer) {
            // A resync begins by passing the owner's snapshot boundaries to the learner.
            (SnapshotOp::Boundaries, SnapshotAnswer::Boundaries(boundaries)) => {
                let op = SnapshotOp::Resume {
                    base: self.base.unwrap_or_default(),
                    after: self.after,
                    boundaries: boundaries.clone(),
                };
                self.ask(now, self.targets[0], op);
            }
            (SnapshotOp::Resume { .. }, SnapshotAnswer::Resumed(at)) => {
                self.after = self.after.max(*at);
                self.compare_next(now);
            }
            (SnapshotOp::List { .. }, SnapshotAnswer::Listed { versions, next, moves }) => {
                let is_verifying_own = *copy == self.own && self.verifies();

                // The store has moved versions since the listing began, so the listing must start again.
                let previous_moves = self.moves.replace(*moves);
                if previous_moves.is_some_and(|before| before != *moves) {
                    self.next = 0;
                    if is_verifying_own {
                        self.listed = 0;
                    }
                    return self.compare_next(now);
                }
                if versions.is_empty() {
                    return self.next_lister(now);
                }

                if is_verifying_own {
                    self.listed += versions.len() as u64;
                }

                // When verifying, only the copy that listed this group checks it. Otherwise all other targets do.
                let is_verifying = self.verifies();
                let must_check =
                    |target: &ReplicaRef| if is_verifying { target == copy } else { target != copy };
                let checkers = self.targets.iter().copied().filter(must_check).collect();
                if self.compares_for_check() {
                    self.unpolled = checkers;
                    self.polled = BTreeMap::from([(*copy, BTreeSet::new())]);
                } else {
                    self.waiting = checkers;
                }

                self.group = versions.clone();
                self.next = *next;
                self.compare_next(now + pause);
            }
            (SnapshotOp::Missing { .. }, SnapshotAnswer::Versions { versions, .. })
                if !self.unpolled.is_empty() =>
            {
                self.unpolled.pop();
                self.polled.insert(*copy, versions.iter().copied().collect());
                if !versions.is_empty() {
                    self.waiting.push(*copy);
                }
                self.compare_next(now);
            }
            (SnapshotOp::Missing { .. }, SnapshotAnswer::Versions { versions, .. }) => {
                self.lacking = versions.clone();

                // Sources are taken from the end, so the local copy is asked before remote ones.
                self.sources = self.set.iter().copied().filter(|source| source != copy).collect();
                self.sources.sort_by_key(|source| *source == self.own);

                // When a check compares copies, first ask the copy itself. It may hold other data in the version's place.
                if self.compares_for_check() {
                    self.sources.push(*copy);
                }
                self.fetch_next(now);
            }
            (SnapshotOp::Fetch { .. }, SnapshotAnswer::Versions { versions, data }) => {
                self.fetched(now, *copy, versions, data);
            }
            (SnapshotOp::Install { .. }, SnapshotAnswer::Installed) => self.fetch_next(now),
            _ => self.send_at = now + RETRY_AFTER,
        }
    }

    fn ask(&mut self, at: Time, copy: ReplicaRef, op: SnapshotOp) {
        self.request = Some((copy, op));
        self.number = 0;
        self.send_at = at;
        self.give_up_at = at + GIVE_UP_AFTER;
    }

    fn next_lister(&mut self, now: Time) {
        self.listers.pop();
        self.next = 0;
        self.moves = None;
        self.compare_next(now);
    }

    fn verifies(&self) -> bool {
        matches!(self.listers.last(), Some((_, Pass::Verify)))
    }

    fn compares_for_check(&self) -> bool {
        self.base.is_none() && !self.verifies()
    }

    /// Returns true if there is evidence that the copy should hold a version which it does not have (N10).
    fn may_supply(&self, copy: ReplicaRef, version: &Version) -> bool {
        if !self.compares_for_check() {
            return true;
        }
        let holders = self.polled.values().filter(|lacking| !lacking.contains(version)).count();
        let mut damaged = self.unrepaired.get(&(copy, version.block)).into_iter().flatten();
        holders >= self.majority || damaged.any(|own| own.covers(version.last))
    }

    fn compare_next(&mut self, at: Time) {
        match (self.unpolled.last().or(self.waiting.last()), self.listers.last()) {
            (Some(copy), _) => self.ask(
                at,
                *copy,
                SnapshotOp::Missing { versions: self.group.clone(), verify: self.verifies() },
            ),
            (None, Some((lister, _))) => {
                self.ask(at, *lister, SnapshotOp::List { from: self.next, after: self.after })
            }
            (None, None) => self.request = None,
        }
    }

    fn fetch_next(&mut self, now: Time) {
        let Some(&copy) = self.waiting.last() else { return };
        if !self.lacking.is_empty()
            && let Some(source) = self.sources.pop()
        {
            return self.ask(now, source, SnapshotOp::Fetch { versions: self.lacking.clone() });
        }
        let versions = core::mem::take(&mut self.lacking);
        let supply = if self.skipped.is_empty() { Supply::Nowhere } else { Supply::Unknown };
        if self.base.is_some() && !versions.is_empty() {
            if let Supply::Unknown = supply {
                // The resync starts again, until that copy answers or leaves the in-sync set.
                self.skipped.push(copy);
                return self.request = None;
            }
            // The learner must report these versions as damaged, instead of reading zeros.
            let data = vec![Bytes::from_static(&LOST_BLOCK); versions.len()];
            return self.ask(now, copy, SnapshotOp::Install { versions, data });
        }
        if self.verifies() {
            for version in &versions {
                self.unrepaired.entry((copy, version.block)).or_default().push(*version);
            }
        }
        self.findings.extend(versions.into_iter().map(|version| Finding { copy, version, supply }));
        self.waiting.pop();
        self.compare_next(now);
    }

    fn fetched(&mut self, now: Time, source: ReplicaRef, versions: &[Version], data: &[Bytes]) {
        let Some(&copy) = self.waiting.last().filter(|_| versions.len() == data.len()) else { return };

        let all = versions.iter().copied().zip(data.iter().cloned());
        let (mut intact, mut unreadable): (Vec<_>, Vec<_>) =
            all.partition(|(version, data)| block_checksum(data) == version.checksum);
        let different = unreadable.extract_if(.., |(_, data)| source == copy && data[..] != LOST_BLOCK);
        self.findings.extend(different.map(|(version, data)| Finding {
            copy,
            version,
            supply: Supply::Differs(BlockContent::Good(block_checksum(&data))),
        }));
        self.lacking = unreadable.into_iter().map(|(version, _)| version).collect();

        let is_disputed =
            |(version, _): &mut (Version, Bytes)| source != copy && !self.may_supply(copy, version);
        let disputed: Vec<_> = intact.extract_if(.., is_disputed).collect();
        let supply = Supply::Differs(BlockContent::Absent);
        self.findings.extend(disputed.into_iter().map(|(version, _)| Finding { copy, version, supply }));

        let (versions, data): (Vec<Version>, Vec<Bytes>) = intact.into_iter().unzip();
        if versions.is_empty() || source == copy {
            return self.fetch_next(now);
        }

        if self.base.is_none() {
            self.findings.extend(versions.iter().map(|&version| Finding {
                copy,
                version,
                supply: Supply::From(source),
            }));
        }

        self.ask(now, copy, SnapshotOp::Install { versions, data });
    }

    fn give_up(&mut self, now: Time) {
        let Some((copy, op)) = self.request.take() else { return };
        if !self.skipped.contains(&copy) {
            self.skipped.push(copy);
        }
        self.set.retain(|source| *source != copy);
        match op {
            _ if copy == self.own => {}
            SnapshotOp::Fetch { .. } if self.waiting.last() != Some(&copy) => self.fetch_next(now),
            SnapshotOp::List { .. } => self.next_lister(now),
            _ if self.base.is_some() => {}
            _ => {
                self.findings.retain(|finding| finding.copy != copy);
                for copies in [&mut self.targets, &mut self.unpolled, &mut self.waiting] {
                    copies.retain(|other| *other != copy);
                }
                self.compare_next(now);
            }
        }
    }
}
