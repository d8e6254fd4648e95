//! The stores of this host's disks. A store is opened when its disk is attached. Its copies are used only
//! after the control plane has accepted the nonce of that opening. This detects a disk that was rolled back
//! to an older state (replication.md H20).

use super::formats::disk_version;
use crate::Engine;
use crate::io::{DiskOpen, EngineEvent, Output, Outputs};
use crate::timers::TimerKey;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, Disk, DiskState};
use holdfast_store::{DiskExpected, Store, StoreConfig, StoreEvent, StoreOutput, Usage};
use holdfast_types::{DequeSet, DiskDone, DiskId, DiskIncarnation, SegmentKey, Time};

/// The disks that were attached.
#[derive(Default)]
pub struct Disks {
    pub(crate) slots: BTreeMap<DiskId, Slot>,
    /// Disks whose store was called since the last `Engine::pump`, and may have a batch to write or a new deadline.
    pub(crate) touched: DequeSet<DiskId>,
}

/// An attached disk and its store.
pub(crate) struct Slot {
    pub(crate) store: Store,
    pub(crate) phase: DiskPhase,
}

/// The progress of opening a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPhase {
    /// The store is reading or writing its metadata.
    Opening,
    /// The store is open. Its copies are used only once the cluster map lists the disk with this incarnation
    /// and nonce.
    Opened {
        incarnation: DiskIncarnation,
        /// A random value that is generated each time the disk is opened.
        boot_nonce: u64,
    },
    /// The store refused to open the disk.
    Refused,
}

pub(crate) fn is_present(disk: &Disk) -> bool {
    !matches!(disk.state, DiskState::Failed | DiskState::Missing)
}

impl Disks {
    pub(crate) fn store_timer(&self, disk: DiskId) -> Option<Time> {
        self.slots.get(&disk)?.store.next_timer()
    }
}

impl Engine {
    /// Opens or formats a newly attached disk.
    pub(crate) fn disk_attached(
        &mut self,
        now: Time,
        disk: DiskId,
        size: u64,
        is_rotational: bool,
        open: DiskOpen,
        out: &mut Outputs,
    ) {
        let config = StoreConfig { is_rotational, ..self.config.store };
        let mut orders = self.buffers.store.take();
        let is_listed_as_failed = self.map.disks.get(&disk).is_some_and(|it| it.state == DiskState::Failed);
        let has_failed =
            is_listed_as_failed || self.disks.slots.get(&disk).is_some_and(|it| it.store.has_failed());

        // End the disk's owners first. They would mistake the new store for their copy, although it may have lost records
        // or be empty.
        if is_listed_as_failed || matches!(open, DiskOpen::Format(_)) {
            for segment in self.owned_on(disk) {
                self.lose_owner(segment, out);
            }
        }

        let store = match open {
            DiskOpen::Existing { boot_nonce } => {
                let expect =
                    DiskExpected { cluster: self.map.cluster, host: self.config.host, disk, has_failed };
                Store::open(now, size, expect, boot_nonce, config, &mut orders)
            }
            DiskOpen::Format(identity) => Store::format(now, size, identity, config, &mut orders),
        };

        self.copies.end_replicas(.., |(_, d)| *d == disk);
        self.disks.slots.insert(disk, Slot { store, phase: DiskPhase::Opening });
        self.divide_cache(now);
        self.watch_failed_disks(now);
        self.disks.touched.insert(disk);
        self.store_outputs(now, disk, orders, out);
    }

    /// Counts the disks of all shards.
    fn present_disks(&self, map: &ClusterMap) -> usize {
        map.disks_of(self.config.host).filter(|disk| is_present(disk)).count()
    }

    /// Gives each disk an equal share of the host's page cache.
    fn divide_cache(&mut self, now: Time) {
        let share = self.config.store.page_cache_bytes
            / self.present_disks(&self.map).max(self.disks.slots.len()).max(1);
        for (disk, slot) in &mut self.disks.slots {
            slot.store.resize_cache(now, share);
            self.timers.set(TimerKey::Store(*disk), slot.store.next_timer());
        }
    }

    /// Closes the disks that were in the map `before` and are not in the current one. Absence alone is not
    /// enough, because a new disk may be attached before the map that lists it arrives.
    pub(crate) fn close_removed_disks(&mut self, now: Time, before: &ClusterMap, out: &mut Outputs) {
        for disk in before.disks_of(self.config.host).map(|d| d.id) {
            if !self.map.disks.contains_key(&disk) && self.disks.slots.remove(&disk).is_some() {
                self.timers.set(TimerKey::Store(disk), None);
                out.push(Output::CloseDisk(disk));
                self.divide_cache(now);
            }
        }
        if self.present_disks(before) != self.present_disks(&self.map) {
            self.divide_cache(now);
        }
    }

    /// Gives the disks in use the version of the cluster's format.
    pub(crate) fn raise_disk_versions(&mut self, now: Time, out: &mut Outputs) {
        let version = disk_version(self.map.format);
        let earlier =
            self.stores().filter(|(_, store)| store.version() < Some(version)).map(|(disk, _)| disk);
        let in_use = Vec::from_iter(earlier.filter(|disk| self.disk_in_use(*disk).is_some()));

        for disk in in_use {
            self.with_store(now, disk, out, |store, _| store.raise_version(version));
        }
    }

    /// Passes a completed disk operation to the disk's store.
    pub(crate) fn disk_done(&mut self, now: Time, disk: DiskId, done: DiskDone, out: &mut Outputs) {
        self.with_store(now, disk, out, |store, o| store.disk_done(now, done, o));
    }

    /// Calls a disk's store and executes its outputs. The simulator injects faults through this.
    pub fn with_store(
        &mut self,
        now: Time,
        disk: DiskId,
        out: &mut Outputs,
        call: impl FnOnce(&mut Store, &mut Vec<StoreOutput>),
    ) {
        let Some(slot) = self.disks.slots.get_mut(&disk) else { return };
        let mut orders = self.buffers.store.take();
        call(&mut slot.store, &mut orders);

        self.disks.touched.insert(disk);
        self.store_outputs(now, disk, orders, out);
    }

    /// Handles the outputs of a disk's store, and returns the emptied vector to the pool of buffers.
    fn store_outputs(&mut self, now: Time, disk: DiskId, mut orders: Vec<StoreOutput>, out: &mut Outputs) {
        for order in orders.drain(..) {
            match order {
                StoreOutput::Disk(order) => out.push(Output::Disk { disk, order }),
                StoreOutput::Done { segment, token, outcome } => {
                    self.stored(now, (segment, disk), token, outcome, out);
                }
                StoreOutput::Opened(report) => {
                    if let Some(slot) = self.disks.slots.get_mut(&disk) {
                        let identity = report.identity;
                        slot.phase = DiskPhase::Opened {
                            incarnation: identity.incarnation,
                            boot_nonce: identity.boot_nonce,
                        };
                    }

                    out.push(Output::DiskOpened { disk, report });
                    self.refresh(now, out);
                }
                StoreOutput::OpenFailed(error) => {
                    if let Some(slot) = self.disks.slots.get_mut(&disk) {
                        slot.phase = DiskPhase::Refused;
                    }
                    out.push(Output::DiskRefused { disk, error });
                }
                StoreOutput::Dropped { segment } => {
                    out.push(Output::Freed { segment, disk, map_version: self.map.version })
                }
                StoreOutput::Event(event) => {
                    // The engine reacts to lost data and to a silent disk. The shell gets every event.
                    match event {
                        StoreEvent::PageDamaged { segment, .. }
                        | StoreEvent::RecordLost { segment, .. }
                        | StoreEvent::PagesMissing { segment, .. } => {
                            self.with_replica(now, (segment, disk), out, |replica, o| replica.lost_part(o));
                        }
                        StoreEvent::DiskSilent { .. } | StoreEvent::Breached(_) => {
                            self.disk_silent(now, disk, true, out)
                        }
                        StoreEvent::DiskAnswers { .. } => self.disk_silent(now, disk, false, out),
                        _ => {}
                    }

                    out.push(Output::Event(EngineEvent::Store { disk, event }));
                }
            }
        }

        self.buffers.store.put(orders);
    }

    /// Notifies the owners whose local copy is on `disk` that the disk hangs (`silent`) or has recovered.
    /// Owners on a hung disk request a takeover.
    fn disk_silent(&mut self, now: Time, disk: DiskId, silent: bool, out: &mut Outputs) {
        for segment in self.owned_on(disk) {
            self.with_owner(now, segment, out, |owner, _| owner.disk_silent(silent));
        }
    }

    fn owned_on(&self, disk: DiskId) -> Vec<SegmentKey> {
        self.copies
            .owners
            .iter()
            .filter(|(_, owned)| owned.disk == disk)
            .map(|(segment, _)| *segment)
            .collect()
    }

    /// Starts the next batch of every store that was called since the last pump.
    pub(crate) fn pump_disks(&mut self, now: Time, out: &mut Outputs) {
        while let Some(disk) = self.disks.touched.first() {
            self.with_store(now, disk, out, |store, o| store.pump(now, o));
            self.disks.touched.remove(&disk);
            self.timers.set(TimerKey::Store(disk), self.disks.store_timer(disk));
        }
    }

    /// Starts to write back all committed data and to save the extent tables, for a clean shutdown.
    pub(crate) fn checkpoint(&mut self, now: Time, out: &mut Outputs) {
        let disks: Vec<DiskId> = self.disks.slots.keys().copied().collect();
        for disk in disks {
            self.with_store(now, disk, out, |store, o| store.close(now, o));
        }
    }

    /// Returns true if every store has finished what [`crate::Input::Checkpoint`] began.
    pub fn is_checkpointed(&self) -> bool {
        self.disks.slots.values().all(|s| s.phase == DiskPhase::Refused || s.store.is_closed())
    }

    /// Returns the disk's incarnation if its copies may be used. The disk must be open, and the cluster map
    /// must list it with the same incarnation and boot nonce, and not as failed.
    pub(crate) fn disk_in_use(&self, disk: DiskId) -> Option<DiskIncarnation> {
        let DiskPhase::Opened { incarnation, boot_nonce } = self.disks.slots.get(&disk)?.phase else {
            return None;
        };
        let entry = self.map.disks.get(&disk)?;
        let is_it = entry.boot_nonce == boot_nonce && entry.incarnation == incarnation;
        // Check the state in the map too, because an operator can declare a disk lost while it is still
        // working.
        (is_it && entry.state != DiskState::Failed).then_some(incarnation)
    }

    /// Returns the phase and space usage of each disk.
    pub fn disk_usage(&self) -> Vec<(DiskId, DiskPhase, Usage)> {
        let describe = |(disk, slot): (&DiskId, &Slot)| {
            let mut usage = slot.store.usage();
            // A breached store counts as silent until the map shows its disk as failed.
            usage.is_silent |= slot.store.is_breached() && self.disk_in_use(*disk).is_some();
            (*disk, slot.phase, usage)
        };
        self.disks.slots.iter().map(describe).collect()
    }

    /// Returns the store of each attached disk.
    pub fn stores(&self) -> impl Iterator<Item = (DiskId, &Store)> {
        self.disks.slots.iter().map(|(disk, s)| (*disk, &s.store))
    }

    /// Returns the number of extents that the segment's copy uses on `disk`.
    pub fn extents_of(&self, segment: SegmentKey, disk: DiskId) -> u64 {
        self.disks.slots.get(&disk).map_or(0, |s| s.store.extents_of(segment))
    }
}
