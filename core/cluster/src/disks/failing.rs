//! Recognises disks that are about to fail, and decides whether one may be evacuated automatically
//! (docs/design/copies.md#balancing).

use crate::segments::replace::admits;
use crate::volumes::space::Room;
use crate::{ClusterMap, Disk, DiskState, JOURNAL_WARNING_PERCENT, UnixSeconds};
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use holdfast_types::{DiskId, ExtentIndex, HostId, SegmentId};
use serde::{Deserialize, Serialize};

/// Number of damaged extents from which a disk counts as failing. A single defect touches only a few.
pub const FAILING_EXTENTS: usize = 16;
/// Time for which a damaged extent counts. It spans several scrubs.
pub const DAMAGE_MEMORY_DAYS: u64 = 30;
/// The smallest change of a temperature that is reported, in kelvins.
const TEMPERATURE_STEP: u16 = 3;
/// An automatic evacuation, or the move of a misplaced copy, must leave `size / RESERVE_FRACTION` free on its target.
const RESERVE_FRACTION: u64 = 10;

/// The evidence that a disk is about to fail. It is kept until the disk is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskWear {
    /// Extents in which damage was found, each with the time of the first finding.
    pub damaged: BTreeMap<(SegmentId, ExtentIndex), UnixSeconds>,
    /// True if the disk was evacuated because it stayed slow.
    pub stayed_slow: bool,
    /// True if an operator has cancelled the evacuation. Only a new warning from the drive makes the disk count as failing
    /// again.
    pub is_kept: bool,
    /// The drive's last report on itself.
    pub smart: Option<Smart>,
}

/// A drive's report on itself (SMART).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Smart {
    pub model: String,
    pub serial: String,
    /// The used share of the drive's rated endurance. It may exceed 100.
    pub wear_percent: Option<u8>,
    pub celsius: Option<i16>,
    pub is_hot: bool,
    /// True if the last attempt to read the drive has failed.
    pub is_outdated: bool,
    /// The warnings by which the drive has announced its failure. They stay recorded, unless an operator keeps the disk.
    pub warnings: alloc::collections::BTreeSet<String>,
}

impl Smart {
    /// The wear from which a drive should be replaced. Drives with the same copies wear alike, and each needs a rebuild.
    pub const WORN_PERCENT: u8 = 80;

    pub fn is_worn(&self) -> bool {
        self.wear_percent >= Some(Self::WORN_PERCENT)
    }

    /// Returns the report to store in `wear`, or `None` if the change is too small to be worth a Raft log entry.
    pub fn news_after(mut self, wear: &DiskWear) -> Option<Smart> {
        let Some(known) = wear.smart.as_ref().filter(|known| known.serial == self.serial) else {
            return Some(self);
        };
        self.warnings.extend(known.warnings.iter().filter(|_| !wear.is_kept).cloned());
        let is_near =
            self.celsius.zip(known.celsius).is_some_and(|(now, then)| now.abs_diff(then) < TEMPERATURE_STEP);
        let compared = Smart { celsius: if is_near { known.celsius } else { self.celsius }, ..self.clone() };
        (compared != *known).then_some(self)
    }
}

/// The reason why a disk counts as failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    Damage,
    Slowness,
    /// The drive has announced its failure.
    Warning,
    /// The disk has failed, and has returned.
    Errors,
}

impl ClusterMap {
    /// Returns the reason why the disk counts as failing, if it does.
    pub fn symptom(&self, disk: DiskId) -> Option<Symptom> {
        let Disk { wear, errors, .. } = self.disks.get(&disk).filter(|d| !d.wear.is_kept)?;
        let errors = (errors.returns > 0).then_some(Symptom::Errors);
        let damage = (wear.damaged.len() >= FAILING_EXTENTS).then_some(Symptom::Damage);
        let warning =
            wear.smart.as_ref().filter(|smart| !smart.warnings.is_empty()).map(|_| Symptom::Warning);
        warning.or(errors).or(damage).or(wear.stayed_slow.then_some(Symptom::Slowness))
    }

    /// Returns true if more damage on this disk can still change a decision.
    pub fn wants_damage_reports(&self, disk: DiskId) -> bool {
        self.disks.get(&disk).is_none_or(|d| !d.wear.is_kept && d.wear.damaged.len() < FAILING_EXTENTS)
    }

    /// Returns true if a working copy may move to this disk without an operator's request.
    pub(crate) fn is_good_target(&self, disk: &Disk) -> bool {
        let has_journal_room = self.journal_percent(disk).is_none_or(|fill| fill < JOURNAL_WARNING_PERCENT);
        disk.state == DiskState::Ok && !disk.slow && self.symptom(disk.id).is_none() && has_journal_room
    }

    /// Returns true unless an operator keeps the disk, or must first deal with another failing disk of its pool. The
    /// second rule stops a fault that all disks share from evacuating the disks one after another.
    pub(crate) fn allows_automatic_evacuation(&self, disk: &Disk) -> bool {
        let comes_first =
            |other: &Disk| other.is_evacuating && other.pool == disk.pool && self.symptom(other.id).is_some();
        !disk.wear.is_kept && !disk.is_evacuating && !self.disks.values().any(comes_first)
    }

    /// Returns true if it is safe to evacuate this failing disk now. The last check reads the segments of the
    /// disk's host.
    pub fn may_evacuate_failing(&self, disk: &Disk) -> bool {
        disk.serves()
            && self.allows_automatic_evacuation(disk)
            && !self.disks.values().any(|other| other.is_evacuating && self.copies_on_disk(other) > 0)
            && self.move_obstacle(&disk.pool).is_none()
            && has_room_elsewhere(self, disk)
    }
}

impl Room<'_> {
    /// Returns the bytes that a disk can give to moves which no operator watches.
    pub fn spare(&self, disk: &Disk) -> u64 {
        (self.on(disk.id) + disk.job_reserve()).saturating_sub(disk.reserve_for_guests())
    }
}

impl Disk {
    /// Returns the bytes that moves which no operator watches leave free.
    pub fn reserve_for_guests(&self) -> u64 {
        self.size / RESERVE_FRACTION
    }
}

/// Returns true if every copy on `disk` has a target with space to spare.
fn has_room_elsewhere(map: &ClusterMap, disk: &Disk) -> bool {
    let room = Room::new(map);
    let spread = map.spread(&disk.pool);
    let others = map.disks_to_balance(&disk.pool).filter(|d| d.id != disk.id && map.is_good_target(d));
    let mut targets: Vec<(HostId, u64)> = others.map(|d| (d.host, room.spare(d))).collect();
    let has_sibling = targets.iter().any(|(host, _)| *host == disk.host);

    map.segments.on_host(disk.host).all(|info| {
        let Some(from) = info.members.iter().find(|m| m.disk == disk.id) else { return true };
        let admits = admits(map, &spread, info, from);
        // An evacuation fills the other disks of the same host first, so those must suffice.
        let stays = has_sibling && admits(disk.host);
        let is_open = |host: HostId| if stays { host == disk.host } else { admits(host) };

        let bytes = map.copy_bytes(info.key.segment);
        let most = map.max_copy_bytes(info.key.segment);
        let target = targets.iter_mut().find(|(host, spare)| *spare >= most && is_open(*host));
        target.map(|(_, spare)| *spare -= bytes).is_some()
    })
}
