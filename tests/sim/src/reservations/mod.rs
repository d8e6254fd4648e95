//! A volume that the members of another cluster share, and on which they fence each other with SCSI reservations.
//!
//! The members are ordinary clients, so all faults and checks apply to them. `client/members.rs` chooses their commands.
//! The [`oracle`] checks the replies against the sequential model in [`mod@unit`].

pub(crate) mod oracle;
pub(crate) mod unit;

use crate::client::{Client, ClientRole, InitiatorPort};
use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::faults::Healing;
use crate::options::FaultKind;
use crate::world::{POOL, VOLUME_BYTES, World};
use crate::{iscsi, nbd, operator};
use holdfast_cluster::{Command, CommandResult, ReservationCommand, UnixSeconds, VolumeCommand};
use holdfast_engine::FrontEndKind;
use holdfast_procedures::reservation::NOTICE_TIMEOUT;
use holdfast_types::{ConnectionId, Duration, HostId, Time, VolumeId};
pub use oracle::ReservationCounts;
use oracle::{Kind, Oracle};

/// The simulator's ID of the shared volume.
pub(crate) const SHARED_NUMBER: u64 = 1 << 21;
/// Number of iSCSI initiators. A further member uses NBD, and so never has a key.
const INITIATORS: usize = 4;
/// Timeout for each step at the end of a run.
const ENDED_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(crate) struct SharedVolume {
    pub(crate) volume: Option<VolumeId>,
    pub(crate) oracle: Oracle,
    /// The version of the last map that the oracle has seen.
    version: u64,
    /// The host that gets no maps although it counts as up, and the end of that fault.
    behind: Option<(HostId, Time)>,
}

impl World {
    pub(crate) fn create_shared_volume(&mut self, copies: u8) {
        let name = operator::name(SHARED_NUMBER);
        let pool = POOL.to_owned();
        let create =
            VolumeCommand::Create { name, size: VOLUME_BYTES, copies, pool, created: UnixSeconds(0) };
        match self.control.apply(Command::Volume(create)) {
            Ok(CommandResult::Volume(volume)) => self.shared.volume = Some(volume),
            other => panic!("the shared volume cannot be made: {other:?}"),
        }
        for member in 0..=INITIATORS {
            let client = self.clients.len();
            let home = HostId((member % self.hosts.len()) as u16 + 1);
            self.clients.push(match member {
                INITIATORS => Client::new(home, FrontEndKind::Nbd, None),
                _ => Client::new(home, FrontEndKind::Iscsi, Some(InitiatorPort::Fixed(client as u64))),
            });
            self.clients[client].assign(ClientRole::Member, SHARED_NUMBER);
            self.queue.after(Duration::ZERO, Event::ClientTurn { client });
        }
    }

    /// Sometimes lets an administrator clear the reservations, or withholds map updates from a host.
    pub(crate) fn disturb_members(&mut self, lasts: Duration) {
        let host = self.any_host();
        match self.rng.below(12) {
            0 => _ = self.clear_reservations(host),
            1 => self.keep_maps_from(host, lasts),
            _ => {}
        }
    }

    /// Sometimes injects a fault at the gateway of a member that has just lost its right to write. A fault at a random
    /// time rarely hits that moment.
    fn disturb_victim(&mut self) {
        let is_victim = |(connection, (client, _)): &(&ConnectionId, &(usize, HostId))| {
            self.clients[*client].uses(**connection) && self.shared.oracle.is_victim(*client)
        };
        let Some((_, &(_, host))) = self.connections.iter().find(is_victim) else { return };
        if !self.faults.active || self.faults.victim.is_some() {
            return;
        }
        let lasts = NOTICE_TIMEOUT + Duration::from_millis(self.rng.below(1500));
        match self.rng.below(4) {
            0 | 1 => self.keep_maps_from(host, lasts),
            2 if self.injects(FaultKind::Pause) => {
                self.pause(host);
                self.queue.after(lasts, Event::Heal(Healing::Resume(host)));
            }
            _ => {}
        }
    }

    /// Withholds map updates from a host that still counts as up. This is the hardest case, because nothing else fences
    /// its gateway.
    fn keep_maps_from(&mut self, host: HostId, lasts: Duration) {
        if self.host_behind().is_none() {
            self.note(|| format!("fault: host {host} gets no maps for {:.1} s", lasts.as_secs_f64()));
            self.shared.behind = Some((host, self.queue.now() + lasts));
        }
    }

    pub(crate) fn host_behind(&self) -> Option<HostId> {
        let (host, until) = self.shared.behind?;
        (self.faults.active && self.queue.now() < until).then_some(host)
    }

    /// Returns true if a member waits for anything but a change of the reservations.
    pub fn members_await_io(&self) -> bool {
        self.shared.oracle.unanswered().any(|kind| !matches!(kind, Kind::Change(_)))
    }

    /// Tells the oracle of a command that has changed the map.
    pub(crate) fn watch_reservations(&mut self, command: &ReservationCommand) -> Result<(), Failure> {
        let oracle = &mut self.shared.oracle;
        let map = &self.control.map;
        match command {
            ReservationCommand::Change { from, .. } => {
                let checked = oracle.committed(ConnectionId(from.session.0), map);
                checked.map_err(|detail| Failure::new(Checker::Reservations, detail))?;
                self.disturb_victim();
            }
            ReservationCommand::Clear { .. } => oracle.cleared(map.version),
            ReservationCommand::Settle { .. } => {}
        }
        Ok(())
    }

    pub(crate) fn show_map_to_oracle(&mut self) {
        let map = &self.control.map;
        if std::mem::replace(&mut self.shared.version, map.version) != map.version {
            self.shared.oracle.map_changed(map, &mut self.history);
        }
    }

    /// Tells the oracle which map a gateway has when it reads a command.
    pub(crate) fn show_arrival_to_oracle(
        &mut self,
        connection: ConnectionId,
        map_version: u64,
        bytes: &[u8],
    ) {
        if let Some(tag) = nbd::cookie(bytes).or_else(|| iscsi::command_tag(bytes)) {
            self.shared.oracle.arrived((connection, tag), map_version, &mut self.history);
        }
    }

    /// Checks that no change stays pending. Then clears the reservations, so that every member can read all cells.
    pub(crate) fn end_reservations(&mut self) -> Result<(), Failure> {
        let Some(volume) = self.shared.volume else { return Ok(()) };
        self.run_until(ENDED_WITHIN, "every change of reservations is settled", |w| {
            w.control.map.pending_reservation_fence(volume).is_none()
        })?;
        let host = self.hosts.keys().copied().find(|host| self.reaches_control(*host));
        let clearing = host.and_then(|host| self.clear_reservations(host));
        self.run_until(ENDED_WITHIN, "the reservations are cleared", |w| {
            clearing.is_some_and(|id| !w.is_in_progress(id)) && !w.control.map.is_reserved(volume)
        })
    }
}
