//! A simulated operator who creates, grows and deletes volumes during a run. Dedicated clients use the
//! operator's current volume. Each volume's reads and writes are checked separately. A new volume must read
//! as zeros, even if it reuses a deleted volume's space.

use crate::client::{Client, ClientRole};
use crate::disk::{Disk, disk_id};
use crate::event::Event;
use crate::failure::Failure;
use crate::options::FaultKind;
use crate::world::{POOL, VOLUME, VOLUME_BYTES, World};
use holdfast_cluster::{
    Command, CommandResult, DiskCommand, HostCommand, PoolCommand, SnapshotCommand, Subject, UnixSeconds,
    VolumeCommand,
};
use holdfast_types::{DiskId, Duration, HostId, VolumeId};
use std::collections::BTreeSet;

/// Size added by each resize.
const MORE_BYTES: u64 = 1 << 30;
/// Number of clients that use the operator's volumes.
pub(crate) const CLIENTS: usize = 2;

/// State of the simulated operator.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Operator {
    /// Number of volumes created so far. Their IDs start at 1, because 0 is the main volume, which exists for
    /// the whole run.
    created: u64,
    /// True once the operator has added a disk.
    pub(crate) added: bool,
    /// The operator's current volume, if any.
    pub(crate) current: Option<(u64, VolumeId)>,
}

impl Operator {
    /// Returns the simulator's ID of the current volume.
    pub(crate) fn volume(&self) -> Option<u64> {
        self.current.map(|(number, _)| number)
    }
}

/// Returns the name of the volume with the given simulator ID.
pub(crate) fn name(number: u64) -> String {
    if number == 0 { VOLUME.to_owned() } else { format!("{VOLUME}{number}") }
}

impl World {
    /// Creates a volume if the operator has none, and otherwise grows or deletes it.
    pub(crate) fn operate(&mut self) {
        if self.control.unavailable {
            return;
        }
        let Some((_, volume)) = self.operator.current else { return self.make_volume() };
        let command = match self.rng.one_in(3) {
            true => {
                let size = self.map().volumes.get(&volume).map_or(0, |v| v.size) + MORE_BYTES;
                Command::Volume(VolumeCommand::Resize { volume, size })
            }
            false => {
                self.operator.current = None;
                Command::Volume(VolumeCommand::Delete { volume })
            }
        };
        let result = self.control.apply(command.clone());
        self.note(|| format!("operator: {command:?} -> {result:?}"));
    }

    /// Declares an unresponsive host or a slow disk lost. The control plane refuses if that could lose data.
    pub(crate) fn declare_lost(&mut self) {
        if self.control.unavailable || self.faults.has_lost_one() {
            return;
        }
        let map = self.map();
        let hosts = map.hosts.values().filter(|n| !n.state.is_responsive());
        let disks_of = |host: HostId| self.hosts[&host].disks.keys().copied().collect();
        let hosts = hosts
            .map(|n| (disks_of(n.id), Command::Host(HostCommand::Lost { host: n.id, accept_loss: false })));
        let disks = map.disks.values().filter(|d| d.slow);
        let disks = disks.map(|d| {
            (BTreeSet::from([d.id]), Command::Disk(DiskCommand::Lost { disk: d.id, accept_loss: false }))
        });
        let lost: Vec<(BTreeSet<DiskId>, Command)> = hosts.chain(disks).collect();
        let which = self.rng.below(lost.len().max(1) as u64) as usize;
        let Some((disks, command)) = lost.into_iter().nth(which) else { return };
        let result = self.control.apply(command.clone());
        self.note(|| format!("operator: {command:?} -> {result:?}"));
        if result.is_ok() {
            self.faults.declared_lost = disks;
        }
    }

    /// Adds a disk to a random host, with the size of its first disk. A running daemon formats it
    /// immediately.
    pub(crate) fn add_disk(&mut self) -> Result<(), Failure> {
        let host = self.any_host();
        if !self.reaches_control(host) || self.operator.added || self.map().is_tie_breaker(host) {
            return Ok(());
        }
        self.operator.added = true;
        let first = self.map().disks.get(&disk_id(host, 0)).map_or(0, |d| d.size);
        let (identity, command) = self.blank_disk(disk_id(host, self.options.disks), first);
        let result = self.control.apply(command.clone());
        self.note(|| format!("operator: {command:?} -> {result:?}"));
        let bytes = self.disk(disk_id(host, 0)).size();
        let seed = self.rng.draw();
        let this = self.host(host);
        this.disks.insert(identity.disk, Disk::new(bytes, seed, identity));
        match this.process.as_ref().and_then(|p| p.incarnation) {
            Some(_) => self.attach(host, identity.disk),
            None => Ok(()),
        }
    }

    /// Evacuates a random disk that holds a copy, or cancels an evacuation.
    pub(crate) fn evacuate(&mut self) {
        if self.control.unavailable {
            return;
        }
        let map = self.map();
        let on = map.evacuating().next().is_none() || self.rng.one_in(3);
        let disks: Vec<DiskId> = match on {
            true => map.segments.values().flat_map(|s| &s.members).map(|m| m.disk).collect(),
            false => map.evacuating().collect(),
        };
        let command = Command::Disk(DiskCommand::Evacuate {
            disk: disks[self.rng.below(disks.len() as u64) as usize],
            on,
        });
        let result = self.control.apply(command.clone());
        self.note(|| format!("operator: {command:?} -> {result:?}"));
    }

    pub(crate) fn pause_balancing(&mut self, paused: bool) {
        if self.control.unavailable {
            return;
        }
        let command = Command::Pool(PoolCommand::PauseBalancing { pool: POOL.into(), paused });
        let result = self.control.apply(command.clone());
        self.note(|| format!("operator: {command:?} -> {result:?}"));
    }

    /// Gives a random volume a random number of copies.
    pub(crate) fn set_copies(&mut self) {
        let volumes: Vec<_> = self.map().volumes.keys().copied().collect();
        if self.control.unavailable || volumes.is_empty() {
            return;
        }
        let subject = Subject::Volume(volumes[self.rng.below(volumes.len() as u64) as usize]);
        let copies = self.some_copies(self.options.data_hosts() as u8);
        let command = Command::Volume(VolumeCommand::SetCopies { subject, copies, may_lower: true });
        let before = self.map().version;
        let result = self.control.apply(command.clone());
        self.watch.copies_set += u64::from(self.map().version > before);
        self.note(|| format!("operator: {command:?} -> {result:?}"));
    }

    /// Draws a number of copies up to `most`. It is at least three if the enabled faults can destroy a disk or a block.
    fn some_copies(&mut self, most: u8) -> u8 {
        let fragile = self.options.has_any(&[
            FaultKind::Gone,
            FaultKind::Lost,
            FaultKind::Fail,
            FaultKind::BitFlip,
            FaultKind::Unreadable,
            FaultKind::DroppedWrite,
            FaultKind::Blackout,
        ]);
        match fragile {
            _ if self.has_rooms() => 2,
            true if most <= 3 => most,
            true => 3 + self.rng.below(u64::from(most) - 2) as u8,
            false => 1 + self.rng.below(most.into()) as u8,
        }
    }

    /// Creates a volume if there is enough space.
    fn make_volume(&mut self) {
        let copies = self.some_copies(self.options.data_hosts().min(3) as u8);
        let number = self.operator.created + 1;
        let name = name(number);
        let pool = POOL.to_owned();
        let command = Command::Volume(VolumeCommand::Create {
            name,
            size: VOLUME_BYTES,
            copies,
            pool,
            created: UnixSeconds(0),
        });
        let result = self.control.apply(command.clone());
        self.note(|| format!("operator: {command:?} -> {result:?}"));
        if let Ok(CommandResult::Volume(volume)) = result {
            self.watch.volumes += 1;
            self.operator.created = number;
            self.operator.current = Some((number, volume));
        }
    }

    /// Replaces the operator's volume by a clone of a snapshot. The snapshot may belong to the replaced volume.
    pub(crate) fn clone_some_snapshot(&mut self) {
        let Some((origin, values)) = self.any_known_snapshot().filter(|_| !self.control.unavailable) else {
            return;
        };
        let number = self.operator.created + 1;
        let command = SnapshotCommand::Clone { origin, name: name(number), now: UnixSeconds(0) };
        let Some(CommandResult::Volume(clone)) = self.apply_snapshot_command(command) else { return };
        for (cell, value) in values.into_iter().enumerate() {
            self.history.starts_with(number as usize * self.layout.len() + cell, value);
        }
        self.delete_operators_volume();
        self.watch.clones += 1;
        self.operator.created = number;
        self.operator.current = Some((number, clone));
    }

    pub(crate) fn delete_operators_volume(&mut self) {
        if let Some((_, volume)) = self.operator.current.take() {
            let result = self.control.apply(Command::Volume(VolumeCommand::Delete { volume }));
            self.note(|| format!("operator: volume {volume} is deleted -> {result:?}"));
        }
    }

    /// Returns true if the client has a usable volume and can therefore expect replies.
    pub(crate) fn has_volume(&self, client: &Client) -> bool {
        match client.role() {
            ClientRole::User | ClientRole::Bystander | ClientRole::Member => true,
            ClientRole::OfOperator => self.operator.volume().is_some(),
            ClientRole::Process(process) => self.is_current_process(process),
            ClientRole::Ended => false,
        }
    }

    /// Returns true if the client's volume has been deleted.
    pub(crate) fn is_deleted(&self, client: usize) -> bool {
        let this = &self.clients[client];
        this.role() == ClientRole::OfOperator
            && this.volume() != 0
            && self.operator.volume() != Some(this.volume())
    }

    /// Adds the clients for the operator's volumes, if the `volumes` or `snapshots` fault is enabled.
    pub(crate) fn add_operators_clients(&mut self) {
        if self.options.has_any(&[FaultKind::Volumes, FaultKind::Snapshots]) {
            for _ in 0..CLIENTS {
                let client = self.add_client();
                self.clients[client].assign(ClientRole::OfOperator, 0);
                self.queue.after(Duration::ZERO, Event::ClientTurn { client });
            }
        }
    }
}
