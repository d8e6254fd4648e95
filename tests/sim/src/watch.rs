//! Checks that run continuously: no unexplained errors, one owner per epoch, bounded memory, and no livelock.

use crate::control::OnReply;
use crate::failure::{Checker, Failure};
use crate::shards::{ShardCounts, ShardRef};
use crate::world::World;
use holdfast_cluster::{Command, DiskCommand};
use holdfast_engine::EngineEvent;
use holdfast_procedures::disk::AcceptDisk;
use holdfast_procedures::snapshot::SnapshotError;
use holdfast_replication::ReplicationEvent;
use holdfast_store::{OpenError, StoreEvent};
use holdfast_types::{DiskId, Epoch, HostId, ProcessIncarnation, SegmentKey, Time};
use std::collections::BTreeMap;

/// Maximum number of events per simulated second. Reaching it indicates a livelock.
const MAX_EVENTS_PER_SECOND: u64 = 400_000;
/// Bytes by which the memory check lets an owner or a store exceed its configured limits. This allows for one
/// burst of records.
const SLACK_BYTES: usize = 4 << 20;

/// Workload settings, counters and the state of the continuous checks.
#[derive(Debug, Default)]
pub struct Watch {
    /// Requests that clients may still send.
    pub requests_left: u64,
    /// Requests that clients still send without pausing.
    pub burst_left: u64,
    /// Requests that were answered.
    pub answered: u64,
    /// Writes that were refused because a disk was full.
    pub refused: u64,
    /// Maximum pause between two actions of a client, in microseconds.
    pub think_us: u64,
    /// Counter that gives each write a unique value. It holds the value used last.
    pub values: u64,
    /// Epochs that were activated.
    pub activations: u64,
    /// Completed resyncs.
    pub resyncs: u64,
    /// Successful COMPARE AND WRITE commands.
    pub swapped: u64,
    /// Background comparisons of copies that completed.
    pub checks: u64,
    /// Copies that were relocated to another disk.
    pub replaced: u64,
    /// The part of `replaced` that was caused by an evacuation.
    pub evacuated: u64,
    /// Changes of a volume's number of copies.
    pub copies_set: u64,
    /// The part of `replaced` that was caused by balancing.
    pub balanced: u64,
    /// The part of `replaced` that was caused by a lack of space.
    pub moved_for_room: u64,
    /// Volumes created by the operator during the run.
    pub volumes: u64,
    /// Snapshots that were read completely.
    pub snapshots_read: u64,
    /// Clones created by the operator.
    pub clones: u64,
    /// Rollbacks that succeeded.
    pub rollbacks: u64,
    /// 1 if requests waited at the end of the run until snapshots were deleted.
    pub waited_for_space: u64,
    /// Completed planned stops.
    pub stopped: u64,
    /// Operations that were still unanswered when a newer session or VM process superseded them.
    pub superseded: u64,
    /// Requests that were aborted before they were answered.
    pub aborted: u64,
    /// iSCSI sessions that a gateway ended while their client still used them. Counts only clients that use a
    /// new ISID for each login.
    pub ended_in_use: u64,
    /// VM starts that replaced a process which the control plane still considered running.
    pub vms_taken_over: u64,
    /// VM process exits that were reported to the control plane.
    pub vms_ended: u64,
    /// Writes by other clients to the VM's disk that were rejected because the VM was running.
    pub kept_out: u64,
    /// Frames that hosts have sent to each other.
    pub frames: u64,
    /// Timers of the engines that have fired.
    pub timer_events: u64,
    /// The outcome of the last attempt to take a snapshot.
    pub last_snapshot: Option<Result<(), SnapshotError>>,
    /// Number of breaches that a scripted test is about to cause. Any other breach fails the run.
    pub expected_breaches: u64,
    pub shards: ShardCounts,
    activated: BTreeMap<(SegmentKey, Epoch), (ShardRef, Option<ProcessIncarnation>)>,
    second: u64,
    events: u64,
}

impl Watch {
    /// Counts an event, and fails if the event rate indicates a livelock.
    pub(crate) fn event(&mut self, now: Time) -> Result<(), Failure> {
        let second = now.0 / 1_000_000_000;
        if second != self.second {
            self.second = second;
            self.events = 0;
        }
        self.events += 1;
        match self.events {
            MAX_EVENTS_PER_SECOND => {
                Err(Failure::new(Checker::Progress, format!("{} events in one second", self.events)))
            }
            _ => Ok(()),
        }
    }
}

impl World {
    /// Traces an engine event. Fails on a second owner for an epoch, or on an error that no injected fault
    /// explains.
    pub(crate) fn watch_event(&mut self, at: ShardRef, event: &EngineEvent) -> Result<(), Failure> {
        let host = at.host;
        let damaged = self.faults.damaged > 0;
        let fail = |checker, text: String| Err(Failure::new(checker, format!("host {host}: {text}")));

        match event {
            // No fault excuses a breach.
            EngineEvent::Replication { event: ReplicationEvent::Breached { .. }, .. }
            | EngineEvent::Store { event: StoreEvent::Breached(_), .. } => {
                self.note(|| format!("host {host}: {event:?}"));
                if self.watch.expected_breaches == 0 {
                    return fail(Checker::NoBreach, format!("{event:?}"));
                }
                self.watch.expected_breaches -= 1;
            }
            EngineEvent::Replication { segment, event } => {
                self.watch_replication_event(at, *segment, event)?
            }
            // An interrupted reformatting has overwritten the first batch of the old journal.
            EngineEvent::Store {
                disk,
                event: StoreEvent::DiskFailed { .. } | StoreEvent::JournalRecovered { .. },
            } if self.faults.declared_lost.contains(disk) => {
                self.note(|| format!("host {host}: {event:?}"));
                if let Some(incarnation) = self.control.map.disks.get(disk).map(|known| known.incarnation) {
                    let failed = Command::Disk(DiskCommand::Failed { disk: *disk, incarnation });
                    self.call(host, failed, OnReply::Nothing);
                }
            }
            EngineEvent::Store {
                event: StoreEvent::BackingFull | StoreEvent::BackingSpaceAvailable, ..
            } => {
                self.note(|| format!("host {host}: {event:?}"));
            }
            EngineEvent::Store { event, .. } => {
                self.note(|| format!("host {host}: {event:?}"));
                let is_late = matches!(
                    event,
                    StoreEvent::DiskSilent { .. }
                        | StoreEvent::DiskAnswers { .. }
                        | StoreEvent::DiskSlow { .. }
                        | StoreEvent::DiskKeepsUp { .. }
                );
                let is_explained_by_fault = damaged || (is_late && self.faults.delayed_io);
                if !is_explained_by_fault {
                    return fail(Checker::NoError, format!("{event:?}"));
                }
            }
            EngineEvent::BadFrame { from, error } => {
                return fail(Checker::NoError, format!("a frame of host {from} is bad: {error}"));
            }
            EngineEvent::LoggedIn { .. } => {}
        }
        Ok(())
    }

    /// Does the work of [`Self::watch_event`] for an event of a segment's owner or replica.
    fn watch_replication_event(
        &mut self,
        at: ShardRef,
        segment: SegmentKey,
        event: &ReplicationEvent,
    ) -> Result<(), Failure> {
        let host = at.host;
        let damaged = self.faults.damaged > 0;
        let fail = |checker, text: String| Err(Failure::new(checker, format!("host {host}: {text}")));
        self.note(|| format!("host {at}, segment {}: {event}", segment.segment));

        match event {
            ReplicationEvent::Activated { epoch, .. } => {
                self.watch.activations += 1;

                // For the statistics, count an owner that has moved to another shard of the same daemon run.
                let run = self.hosts[&host].process.as_ref().and_then(|p| p.incarnation);
                let mut earlier = self.watch.activated.range((segment, Epoch(0))..(segment, *epoch));
                let has_moved = earlier.next_back().is_some_and(|(_, (before, of_run))| {
                    before.host == host && *of_run == run && *before != at
                });
                self.watch.shards.moves += u64::from(has_moved);

                // Only one shard of one daemon run may ever activate an epoch.
                let first = *self.watch.activated.entry((segment, *epoch)).or_insert((at, run));
                if first != (at, run) {
                    return fail(Checker::OneOwner, format!("{event}, as before {first:?}"));
                }
            }
            ReplicationEvent::ResyncFinished { .. } => self.watch.resyncs += 1,
            ReplicationEvent::Regressed { .. } if !damaged => {
                return fail(Checker::NoError, event.to_string());
            }
            ReplicationEvent::Unreadable { block } if self.may_have_lost(block.in_extent()) => {}
            ReplicationEvent::Unreadable { .. } | ReplicationEvent::ResyncConflicts { .. } => {
                return fail(Checker::NoError, event.to_string());
            }
            ReplicationEvent::StoreRefused { .. } if !self.faults.declared_lost.is_empty() => {}
            ReplicationEvent::BadBlock { .. } | ReplicationEvent::StoreRefused { .. } if !damaged => {
                return fail(Checker::NoError, event.to_string());
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a disk that cannot be opened. Fails the run unless the disk was deliberately damaged or
    /// failed.
    pub(crate) fn disk_refused(
        &mut self,
        host: HostId,
        disk: DiskId,
        error: OpenError,
    ) -> Result<(), Failure> {
        let nonces = self.disk(disk).nonces.clone();
        if let Some(procedure) = AcceptDisk::after_refusal(&self.local_map(host), disk, &error, nonces) {
            self.accept_disk(host, disk, procedure);
            return Ok(());
        }
        if self.faults.victim == Some(host) && self.faults.damaged > 0 {
            self.note(|| format!("host {host} refuses disk {disk}: {error}"));
            self.wipe(host, disk);
            return Ok(());
        }
        if self.faults.declared_lost.contains(&disk) && matches!(error, OpenError::Io(_)) {
            self.note(|| format!("host {host} cannot open disk {disk}: {error}"));
            return Ok(());
        }
        Err(Failure::new(Checker::NoError, format!("host {host} refuses disk {disk}: {error}")))
    }

    /// Checks that every engine stays within its memory limits.
    pub(crate) fn watch_engines(&mut self) -> Result<(), Failure> {
        for (host, engine) in
            self.hosts.values().flat_map(|host| host.engines().map(move |engine| (host, engine)))
        {
            let status = engine.status();
            let limits = host.config.owner.clone().divided_by(host.config.shards.into());

            for (segment, owner) in &status.owned {
                let most = limits.in_flight_bytes + limits.retained_bytes + SLACK_BYTES;
                if owner.log_bytes > most || owner.queued > limits.queued_requests {
                    let detail = format!(
                        "host {}, segment {}: {} bytes of records, {} requests queue",
                        host.id, segment.segment, owner.log_bytes, owner.queued
                    );
                    return Err(Failure::new(Checker::BoundedMemory, detail));
                }
            }

            let retained: usize = status.owned.iter().map(|(_, owner)| owner.retained_bytes).sum();
            if retained > limits.retained_bytes {
                let detail = format!("host {}: its owners keep {retained} bytes for copies behind", host.id);
                return Err(Failure::new(Checker::BoundedMemory, detail));
            }

            for (_, _, usage) in &status.disks {
                let store = &host.config.store;
                let most = (store.dirty_limit_bytes + store.page_cache_bytes + SLACK_BYTES) as u64;
                if usage.dirty_bytes + usage.cached_bytes > 2 * most {
                    let detail = format!("host {}: {usage:?}", host.id);
                    return Err(Failure::new(Checker::BoundedMemory, detail));
                }
            }
        }
        Ok(())
    }
}
