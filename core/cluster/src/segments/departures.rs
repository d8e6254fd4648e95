//! Records when each copy left its in-sync set S, so that a salvage can say what it loses (docs/design/copies.md#salvage).
//!
//! The copies of a volume leave S one by one, even if one crash has stopped them all. Departures are therefore grouped
//! into *rounds*. The copies of one round hold the volume's state at one instant, unless they have taken data since.

use crate::{ClusterMap, DiskState, Format};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{DiskId, Growing, Lsn, ReplicaRef, SegmentId, Uptime, VolumeId, write_quorum};
use serde::{Deserialize, Serialize, Serializer};

/// Seconds of uptime without a departure after which a round ends. The copies that one fault affects leave at shorter
/// intervals.
const ROUND_PAUSE_SECONDS: u64 = 20;

/// The members of a volume's segments that have left S and have not returned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departures {
    /// The departures by segment index and disk.
    copies: BTreeMap<(u32, DiskId), Departure>,
    round: u64,
    /// The uptime of the current round's last departure. `None` once a copy has returned, which ends the round.
    last: Option<Uptime>,
    /// The disk whose own fault has caused the current round.
    faulty_disk: Option<DiskId>,
    /// The map version at which a task last finished writing the volume.
    pub(crate) filled: u64,
}

/// The moment at which a copy left S.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub round: u64,
    /// The map version that recorded the departure.
    pub version: u64,
    /// The LSN of the START record of the first epoch without the copy.
    pub start: Lsn,
    /// True if S was large enough to acknowledge writes without the copy.
    pub could_lag: bool,
}

/// Encodes the default as a record without bytes, because a new field's default must be zeros.
pub(crate) fn serialize<S: Serializer>(departures: &Growing<Departures>, to: S) -> Result<S::Ok, S::Error> {
    if **departures == Departures::default() { to.serialize_bytes(&[]) } else { departures.serialize(to) }
}

impl Departures {
    /// Returns the round of a copy that leaves now.
    fn enter_round(&mut self, now: Uptime, faulty_disk: Option<DiskId>) -> u64 {
        let is_recent = self.last.is_some_and(|last| now.since(last) < ROUND_PAUSE_SECONDS);
        if !is_recent || faulty_disk != self.faulty_disk {
            self.round += 1;
        }

        self.last = Some(now);
        self.faulty_disk = faulty_disk;
        self.round
    }
}

impl ClusterMap {
    /// Returns the record of a copy's departure. Returns `None` for a copy in S, and for a copy that left before the
    /// cluster had [`Format::V0_2`].
    pub(crate) fn departure(&self, segment: SegmentId, disk: DiskId) -> Option<Departure> {
        self.volumes.get(&segment.volume)?.departures.copies.get(&(segment.index, disk)).copied()
    }

    /// Returns the interval at which the uptime must be updated until the latest round has ended.
    pub(crate) fn step_after_departure(&self) -> Option<u64> {
        let is_open = self.last_departure.is_some_and(|last| self.uptime.since(last) < ROUND_PAUSE_SECONDS);
        is_open.then_some(ROUND_PAUSE_SECONDS / 2)
    }
}

/// Records the difference between the in-sync set `before` and the one that was just activated.
pub(crate) fn activated(map: &mut ClusterMap, segment: SegmentId, before: &[ReplicaRef]) {
    let info = map.segments[&segment].clone();
    if map.format < Format::V0_2 || info.active.set == before {
        return;
    }
    let Some(volume) = map.volumes.get_mut(&segment.volume) else { return };
    let departures = volume.departures.make_mut();

    if info.active.set.iter().any(|copy| !before.contains(copy)) {
        departures.last = None;
    }

    for copy in before.iter().filter(|copy| !info.active.set.contains(copy) && info.members.contains(copy)) {
        // A full disk stops only the copies that need new space, so it explains no departure.
        let has_stopped = |state| !matches!(state, DiskState::Ok | DiskState::Full);
        let faulty_disk =
            map.disks.get(&copy.disk).filter(|disk| has_stopped(disk.state)).map(|disk| disk.id);
        let departure = Departure {
            round: departures.enter_round(map.uptime, faulty_disk),
            version: map.version + 1,
            start: info.active.tail.lsn,
            could_lag: write_quorum(before.len()) < before.len(),
        };

        departures.copies.insert((segment.index, copy.disk), departure);
        map.last_departure = Some(map.uptime);
    }
}

/// Forgets the departures of a segment's copies that are in S again, or are no members any more.
pub(crate) fn members_changed(map: &mut ClusterMap, segment: SegmentId) {
    let (Some(volume), Some(info)) = (map.volumes.get_mut(&segment.volume), map.segments.get(&segment))
    else {
        return;
    };
    let is_away =
        |disk: DiskId| info.members.iter().any(|copy| copy.disk == disk && !info.active.set.contains(copy));

    let all = volume.departures.copies.range((segment.index, DiskId(0))..=(segment.index, DiskId(u128::MAX)));
    let ended: Vec<_> = all.map(|(copy, _)| *copy).filter(|(_, disk)| !is_away(*disk)).collect();
    for copy in ended {
        volume.departures.make_mut().copies.remove(&copy);
    }
}

/// Notes that a task has finished writing the volume. The copies that are away may lack any part of that work.
pub(crate) fn filled(map: &mut ClusterMap, volume: VolumeId) {
    if map.format < Format::V0_2 {
        return;
    }
    if let Some(volume) = map.volumes.get_mut(&volume) {
        volume.departures.make_mut().filled = map.version + 1;
    }
}
