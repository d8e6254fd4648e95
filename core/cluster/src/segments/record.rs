//! The segments of the cluster map, with an index that every change keeps current (docs/design/control-plane.md#the-map).
//!
//! A large cluster has close to a million segments, and nearly all of them need nothing. Reading each one takes
//! a tenth of a second, so planners use the counts and the compact summaries here instead. Clones share the
//! segments of every volume that has not changed.
//!
//! The index is never stored. The serialised form is a plain map from `SegmentId` to `SegmentInfo`.

use crate::MAX_COPIES;
use alloc::collections::BTreeMap;
use alloc::{sync::Arc, vec::Vec};
use holdfast_types::{HostId, ProcessIncarnation, ReplicaRef, SegmentId, SegmentInfo, VolumeId};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Maximum number of members of a segment: its copies, and the successor of a copy that is moving.
pub(super) const MAX_MEMBERS: usize = MAX_COPIES as usize + 1;

/// All segments of a cluster, ordered by ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Segments {
    volumes: BTreeMap<VolumeId, Arc<VolumeSegments>>,
    counts: Counts,
}

/// Segment counts. Entries whose count is zero are removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Counts {
    by_owner: BTreeMap<(HostId, ProcessIncarnation), u64>,
    by_member: BTreeMap<ReplicaRef, u64>,
}

/// The segments of one volume in index order, and their summaries in the same order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeSegments {
    infos: Vec<Arc<SegmentInfo>>,
    summaries: Vec<Summary>,
    /// Number of segments for each value of [`Summary::settled_copies`].
    by_settled_copies: [usize; MAX_MEMBERS + 1],
}

/// The few facts about a segment that decide whether a planner must read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The granted owner.
    pub owner: HostId,
    pub owner_incarnation: ProcessIncarnation,
    /// The hosts of the members, each once. The unused rest is zero, which is no host's ID.
    hosts: [HostId; MAX_MEMBERS],
    /// The number of members, if the grant is activated and all members are in sync. Otherwise zero.
    pub settled_copies: u8,
}

impl Summary {
    fn of(info: &SegmentInfo) -> Self {
        let members = &info.members;
        let set = &info.active.set;
        let is_first = |(position, member): &(usize, &ReplicaRef)| {
            members[..*position].iter().all(|earlier| earlier.host != member.host)
        };
        let mut hosts = [HostId(0); MAX_MEMBERS];
        for (host, (_, member)) in hosts.iter_mut().zip(members.iter().enumerate().filter(is_first)) {
            *host = member.host;
        }
        let is_settled = info.active.epoch == info.granted.epoch
            && members.len() <= MAX_MEMBERS
            && members.len() == set.len()
            && members.iter().all(|member| set.contains(member));
        Self {
            owner: info.granted.owner,
            owner_incarnation: info.granted.owner_incarnation,
            hosts,
            settled_copies: if is_settled { members.len() as u8 } else { 0 },
        }
    }

    /// Returns the hosts that have a copy of the segment.
    pub fn hosts(&self) -> impl Iterator<Item = HostId> {
        self.hosts.iter().copied().take_while(|host| host.0 != 0)
    }
}

impl VolumeSegments {
    /// Returns the position of a segment, or the position at which it would be inserted.
    fn position(&self, index: u32) -> Result<usize, usize> {
        let index_of = |info: &Arc<SegmentInfo>| info.key.segment.index;
        // Every I/O request looks up its segment. A volume's indexes have no gaps, so the first arm applies.
        match self.infos.get(index as usize).map(index_of) == Some(index) {
            true => Ok(index as usize),
            false => self.infos.binary_search_by_key(&index, index_of),
        }
    }

    /// Returns true if every segment is settled and has this many copies.
    pub fn is_settled(&self, copies: u8) -> bool {
        self.by_settled_copies.get(usize::from(copies)) == Some(&self.infos.len())
    }

    pub fn summaries(&self) -> impl Iterator<Item = (&Summary, &Arc<SegmentInfo>)> {
        self.summaries.iter().zip(&self.infos)
    }
}

impl Counts {
    fn add(&mut self, info: &SegmentInfo) {
        *self.by_owner.entry((info.granted.owner, info.granted.owner_incarnation)).or_default() += 1;
        info.members.iter().for_each(|member| *self.by_member.entry(*member).or_default() += 1);
    }

    fn subtract(&mut self, info: &SegmentInfo) {
        decrement(&mut self.by_owner, &(info.granted.owner, info.granted.owner_incarnation));
        info.members.iter().for_each(|member| decrement(&mut self.by_member, member));
    }
}

fn decrement<K: Ord>(counts: &mut BTreeMap<K, u64>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}

impl Segments {
    pub fn len(&self) -> usize {
        self.counts.by_owner.values().sum::<u64>() as usize
    }

    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty()
    }

    pub fn get(&self, id: &SegmentId) -> Option<&Arc<SegmentInfo>> {
        let volume = self.volumes.get(&id.volume)?;
        volume.infos.get(volume.position(id.index).ok()?)
    }

    pub fn contains_key(&self, id: &SegmentId) -> bool {
        self.get(id).is_some()
    }

    /// Returns every segment. This is too slow for anything that runs regularly; see
    /// [`crate::ClusterMap::segments_to_check`].
    pub fn values(&self) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        self.volumes.values().flat_map(|volume| &volume.infos)
    }

    /// Returns the volume's segments in index order.
    pub fn of_volume(&self, volume: VolumeId) -> &[Arc<SegmentInfo>] {
        self.volumes.get(&volume).map_or(&[], |volume| &volume.infos)
    }

    /// Returns the segments that have a copy on `host`.
    pub fn on_host(&self, host: HostId) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        let all = self.volumes.values().flat_map(|volume| volume.summaries());
        all.filter(move |(summary, _)| summary.hosts.contains(&host)).map(|(_, info)| info)
    }

    /// Returns each host once for every segment of the volume of which it has a copy.
    pub fn hosts_of_volume(&self, volume: VolumeId) -> impl Iterator<Item = HostId> {
        self.volumes.get(&volume).into_iter().flat_map(|volume| &volume.summaries).flat_map(Summary::hosts)
    }

    /// Returns the volume's segments whose members' hosts pass `test`, from position `start` modulo their number on.
    pub(crate) fn with_hosts(
        &self,
        volume: VolumeId,
        start: u64,
        test: impl Fn(&[HostId]) -> bool,
    ) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        let summaries = self.volumes.get(&volume).map_or(&[][..], |volume| &volume.summaries);
        let infos = self.of_volume(volume);
        let start = (start % infos.len().max(1) as u64) as usize;
        let passes = move |at: &usize| test(&summaries[*at].hosts[..summaries[*at].hosts().count()]);
        (start..infos.len()).chain(0..start).filter(passes).map(move |at| &infos[at])
    }

    /// Returns, for each of the volume's segments in index order, whether `host` has an in-sync copy.
    pub(crate) fn in_sync_on(&self, volume: VolumeId, host: HostId) -> impl Iterator<Item = bool> {
        self.volumes.get(&volume).into_iter().flat_map(|volume| volume.summaries()).map(
            move |(summary, info)| {
                summary.hosts.contains(&host)
                    && (summary.settled_copies > 0 || info.active.set.iter().any(|copy| copy.host == host))
            },
        )
    }

    /// Returns the segments of the volumes that this map does not share with `other`. They include every
    /// segment that `other` lacks or has in another state.
    pub fn unshared_with<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Arc<SegmentInfo>> {
        let is_shared = |id, volume| other.volumes.get(id).is_some_and(|its| Arc::ptr_eq(its, volume));
        let unshared = self.volumes.iter().filter(move |(id, volume)| !is_shared(*id, *volume));
        unshared.flat_map(|(_, volume)| &volume.infos)
    }

    /// Returns the number of segments granted to each daemon incarnation that has any.
    pub fn count_by_owner(&self) -> &BTreeMap<(HostId, ProcessIncarnation), u64> {
        &self.counts.by_owner
    }

    /// Returns the number of copies on each disk that has any.
    pub fn count_by_member(&self) -> &BTreeMap<ReplicaRef, u64> {
        &self.counts.by_member
    }

    pub(crate) fn volumes(&self) -> impl Iterator<Item = (VolumeId, &VolumeSegments)> {
        self.volumes.iter().map(|(id, volume)| (*id, &**volume))
    }

    /// Adds a segment, or replaces the segment with the same ID.
    pub fn insert(&mut self, info: impl Into<Arc<SegmentInfo>>) {
        let info: Arc<SegmentInfo> = info.into();
        let id = info.key.segment;
        let summary = Summary::of(&info);
        self.counts.add(&info);
        let volume = Arc::make_mut(self.volumes.entry(id.volume).or_default());
        volume.by_settled_copies[usize::from(summary.settled_copies)] += 1;
        match volume.position(id.index) {
            Ok(at) => {
                self.counts.subtract(&volume.infos[at]);
                volume.by_settled_copies[usize::from(volume.summaries[at].settled_copies)] -= 1;
                volume.infos[at] = info;
                volume.summaries[at] = summary;
            }
            Err(at) => {
                volume.infos.insert(at, info);
                volume.summaries.insert(at, summary);
            }
        }
    }

    /// Changes a segment and returns the result of `change`, or `None` if the segment does not exist.
    pub fn update<T>(&mut self, id: SegmentId, change: impl FnOnce(&mut SegmentInfo) -> T) -> Option<T> {
        let mut info = SegmentInfo::clone(self.get(&id)?);
        let result = change(&mut info);
        self.insert(info);
        Some(result)
    }

    /// Removes and returns the volume's segments.
    pub fn remove_volume(&mut self, volume: VolumeId) -> Vec<Arc<SegmentInfo>> {
        let removed = self.volumes.remove(&volume).map(Arc::unwrap_or_clone).unwrap_or_default().infos;
        removed.iter().for_each(|info| self.counts.subtract(info));
        removed
    }
}

impl core::ops::Index<&SegmentId> for Segments {
    type Output = Arc<SegmentInfo>;
    fn index(&self, id: &SegmentId) -> &Arc<SegmentInfo> {
        self.get(id).expect("the segment exists")
    }
}

impl FromIterator<Arc<SegmentInfo>> for Segments {
    fn from_iter<I: IntoIterator<Item = Arc<SegmentInfo>>>(infos: I) -> Self {
        let mut segments = Self::default();
        infos.into_iter().for_each(|info| segments.insert(info));
        segments
    }
}

impl Serialize for Segments {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.values().try_for_each(|info| map.serialize_entry(&info.key.segment, info))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Segments {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(BTreeMap::<SegmentId, Arc<SegmentInfo>>::deserialize(deserializer)?.into_values().collect())
    }
}
