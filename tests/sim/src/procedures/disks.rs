//! Attaches disks to the engine, and performs the actions of the procedure that accepts them.

use super::{Acted, ProcedureId};
use crate::control::OnReply;
use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::faults::PermanentLoss;
use crate::options::FaultKind;
use crate::world::World;
use holdfast_cluster::{ClusterMap, Command, DiskCommand, ServicePhase};
use holdfast_engine::{DiskOpen, Input};
use holdfast_procedures::disk::{AcceptDisk, DiskAction, OPEN_RETRY_DELAY, OpenNonces, OpenOutcome};
use holdfast_store::{DiskIdentity, OpenReport};
use holdfast_types::{DiskId, HostId};
use std::collections::BTreeSet;

impl World {
    pub(crate) fn attach(&mut self, host: HostId, disk: DiskId) -> Result<(), Failure> {
        if self.faults.gone == Some(PermanentLoss::Disk(disk)) {
            let incarnation = self.control.map.disks.get(&disk).map(|d| d.incarnation).unwrap_or_default();
            self.call(host, Command::Disk(DiskCommand::Missing { disk, incarnation }), OnReply::Nothing);
            return Ok(());
        }
        if let Some(identity) = self.disk(disk).format {
            return self.format_for_operator(identity);
        }
        let boot_nonce = self.rng.draw().max(1);
        let map = self.local_map(host);
        let heard = self.hosts_heard_by(host, &map);
        if self.disk(disk).nonces.begin_opening(&map, &heard, disk, None, boot_nonce).is_err() {
            self.queue.after(OPEN_RETRY_DELAY, Event::Attach { disk, process: self.hosts[&host].run });
            return Ok(());
        }
        self.give_disk_to_engine(host, disk, DiskOpen::Existing { boot_nonce })
    }

    /// Attaches a disk. Every fourth one counts as a hard disk.
    fn give_disk_to_engine(&mut self, host: HostId, disk: DiskId, open: DiskOpen) -> Result<(), Failure> {
        let size = self.disk(disk).size();
        self.input(host, Input::DiskAttached { disk, size, is_rotational: disk.0.is_multiple_of(4), open })
    }

    /// Returns the hosts whose heartbeats would confirm `map` to `host`. The phases of a daemon are not simulated here.
    fn hosts_heard_by(&self, host: HostId, map: &ClusterMap) -> BTreeSet<HostId> {
        let is_heard = |other: &HostId| {
            let sender = &self.hosts[other];
            let daemon = sender.process.as_ref().and_then(|process| process.incarnation);
            let is_current = daemon.is_some_and(|it| map.is_confirmed_by(*other, it, ServicePhase::Serving));
            is_current && sender.is_running() && self.net.open(host, *other)
        };
        self.hosts.keys().copied().filter(is_heard).collect()
    }

    /// Formats a disk that the operator has added or wiped. The operator repeats that after a crash.
    pub(crate) fn format_for_operator(&mut self, identity: DiskIdentity) -> Result<(), Failure> {
        let disk = self.disk(identity.disk);
        disk.nonces = OpenNonces::accepted(identity.boot_nonce);
        disk.format = Some(identity);
        self.format(identity)
    }

    fn format(&mut self, identity: DiskIdentity) -> Result<(), Failure> {
        self.give_disk_to_engine(identity.host, identity.disk, DiskOpen::Format(identity))
    }

    pub(crate) fn disk_opened(&mut self, host: HostId, report: &OpenReport) {
        let disk = report.identity.disk;
        self.disk(disk).format = None;
        let procedure = AcceptDisk::new(report, self.disk(disk).nonces.clone());
        self.accept_disk(host, disk, procedure);
    }

    pub(crate) fn accept_disk(&mut self, host: HostId, disk: DiskId, procedure: AcceptDisk) {
        self.spawn(host, procedure, World::act_for_disk, move |world, outcome| {
            let may_regress = world.faults.declared_lost.contains(&disk) || world.faults.victim == Some(host);
            let detail = format!("host {host} has opened disk {disk}: {outcome:?}");
            match outcome {
                Ok(OpenOutcome::Accepted) => {}
                Ok(OpenOutcome::Regressed) if may_regress || world.options.disks_lie => world.note(|| detail),
                _ => return Err(Failure::new(Checker::NoError, detail)),
            }
            Ok(())
        });
    }

    fn act_for_disk(&mut self, id: ProcedureId, action: DiskAction) -> Acted {
        Ok(Some(match action {
            DiskAction::SaveNonces(.., reply) if self.injects(FaultKind::Control) && self.rng.one_in(8) => {
                reply.with(Err("the data directory is full".into()))
            }
            DiskAction::SaveNonces(disk, nonces, reply) => {
                self.disk(disk).nonces = nonces;
                reply.with(Ok(()))
            }
            DiskAction::Format(identity, reply) => self.format(identity).map(|()| reply.with(Ok(())))?,
            DiskAction::Report(obstacle, reply) => {
                self.note(|| format!("host {}: {obstacle:?}", id.host));
                reply.done()
            }
        }))
    }
}
