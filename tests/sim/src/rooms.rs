//! Two rooms and a tie-breaker (docs/design/copies.md#exchanges). Copies move within their rooms, and one room may be lost for good.
//!
//! The hosts with disks alternate between the rooms, and all volumes have two copies.

use crate::disk::disk_id;
use crate::failure::{Checker, Failure};
use crate::faults::PermanentLoss;
use crate::options::FaultKind;
use crate::world::World;
use holdfast_cluster::{ClusterMap, Command, CopyCommand, HostCommand};
use holdfast_types::{Duration, HostId, ReplicaRef, SegmentInfo, SegmentKey, write_quorum};

/// Share of the faults of the kind [`FaultKind::Rooms`] that destroy a room: one in this many. The others move a copy.
const FIRE_ONE_IN: u64 = 8;
/// Timeout for the control plane to notice that a room is down.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);

/// A room, named after the IDs of its hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    Odd,
    Even,
}

impl Room {
    /// Returns the room of a host with disks.
    pub fn of(host: HostId) -> Self {
        if host.0.is_multiple_of(2) { Self::Even } else { Self::Odd }
    }

    fn count(self, set: &[ReplicaRef]) -> usize {
        set.iter().filter(|copy| Self::of(copy.host) == self).count()
    }
}

fn has_quorum_in_one_room(set: &[ReplicaRef]) -> bool {
    [Room::Odd, Room::Even].iter().any(|room| room.count(set) >= write_quorum(set.len()))
}

impl World {
    pub(crate) fn has_rooms(&self) -> bool {
        self.options.faults.contains(&FaultKind::Rooms)
    }

    /// Returns the number of copies for a further volume.
    pub(crate) fn usual_copies(&self) -> u8 {
        self.options.data_hosts().min(if self.has_rooms() { 2 } else { 3 }) as u8
    }

    /// Returns the commands that put the hosts into their rooms.
    pub(crate) fn room_commands(&self) -> Vec<Command> {
        let hosts = (1..=self.options.data_hosts()).map(HostId);
        let names = hosts.map(|host| HostCommand::SetFailureDomain {
            host,
            name: Some(format!("room{}", Room::of(host) as u8)),
        });
        names.chain([HostCommand::SpreadOverDomains { on: true }]).map(Command::Host).collect()
    }

    /// Checks invariant I17 for a segment that has just been granted.
    pub(crate) fn watch_rooms(&self, segment: SegmentKey) -> Result<(), Failure> {
        let info = self.control.map.segments.get(&segment.segment).filter(|_| self.has_rooms());
        let Some(SegmentInfo { active, granted, .. }) = info.map(|info| &**info) else { return Ok(()) };

        let adds = granted.set.iter().any(|copy| !active.set.contains(copy));
        if adds && has_quorum_in_one_room(&granted.set) && !has_quorum_in_one_room(&active.set) {
            return Err(Failure::new(Checker::Rooms, format!("{granted:?} follows {active:?}")));
        }
        Ok(())
    }

    /// Moves a random copy, or destroys a room if the other one has a copy in every in-sync set.
    pub(crate) fn disturb_rooms(&mut self) {
        let map = self.map();
        let segments: Vec<_> = map.segments.values().collect();
        let info = segments[self.rng.below(segments.len() as u64) as usize];
        let copy = info.members[self.rng.below(info.members.len() as u64) as usize];
        if !self.rng.one_in(FIRE_ONE_IN) {
            self.move_apart(info.key, copy);
            return;
        }

        let room = Room::of(copy.host);
        let survives = |set: &[ReplicaRef]| room.count(set) < set.len();
        let is_fair = segments.iter().all(|info| survives(&info.active.set) && survives(&info.granted.set));
        if is_fair && !self.faults.has_lost_one() {
            self.lose(PermanentLoss::Room(room));
        }
    }

    /// Starts to move a copy to another host of the room that lacks the segment's other copy. Returns the new copy, unless
    /// the control plane refuses.
    pub fn move_apart(&mut self, segment: SegmentKey, from: ReplicaRef) -> Option<ReplicaRef> {
        let map = self.map();
        let info = map.segments.get(&segment.segment).filter(|_| !self.control.unavailable)?;
        let other = info.members.iter().find(|copy| **copy != from)?;
        let mut hosts = (1..=self.options.data_hosts()).map(HostId);
        let host = hosts.find(|host| *host != from.host && Room::of(*host) != Room::of(other.host))?;
        let disk = map.disks.get(&disk_id(host, 0))?;
        let to = ReplicaRef { host, disk: disk.id, incarnation: disk.incarnation };

        let command = Command::Copy(CopyCommand::Balance { segment, expect: info.granted.epoch, from, to });
        let result = self.control.apply(command.clone());
        self.note(|| format!("operator: {command:?} -> {result:?}"));
        let has_begun = self.control.map.version != map.version;
        self.watch.balanced += u64::from(has_begun);
        has_begun.then_some(to)
    }

    /// Declares the hosts of a destroyed room lost. The control plane must agree that this loses no data.
    pub(crate) fn give_up_lost_room(&mut self) -> Result<(), Failure> {
        let Some(PermanentLoss::Room(_)) = self.faults.gone else { return Ok(()) };
        let hosts: Vec<HostId> = self.hosts.keys().copied().filter(|host| self.is_gone(*host)).collect();
        let is_noticed = |map: &ClusterMap| hosts.iter().all(|host| !map.hosts[host].state.is_responsive());
        self.run_until(NOTICED_WITHIN, "the room is down", |w| is_noticed(&w.control.map))?;

        for host in hosts {
            let result = self.control.apply(Command::Host(HostCommand::Lost { host, accept_loss: false }));
            result.map_err(|error| Failure::new(Checker::Durability, error.to_string()))?;
        }
        Ok(())
    }
}
