//! Guests that write faster than the disks write back, so that the journals fill while queues are deep.
//!
//! Each guest has a volume of its own. The operator deletes some of these volumes while their writes wait, and the
//! other faults move, reset and resync their copies. A guest never has two requests for one slot in flight, so it
//! can check its reads without the history.

use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::faults::Healing;
use crate::nbd::{ServerMessage, Verb};
use crate::session::Session;
use crate::world::{JOURNAL_BYTES, POOL, World};
use holdfast_cluster::{Command, CommandResult, UnixSeconds, VolumeCommand};
use holdfast_types::{BLOCK_BYTES, ConnectionId, DiskId, Duration, HostId, SEGMENT_BYTES, Time, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

const GUESTS: usize = 6;
/// Number of requests that a guest keeps in flight.
const DEPTH: usize = 8;
/// A guest uses this many adjacent slots of its volume.
const SLOTS: u64 = 16;
const SLOT_BYTES: u64 = 128 << 10;
/// Number of floods in a run, and the bytes that each writes.
const MAX_FLOODS: u64 = 3;
const FLOOD_BYTES: u64 = 2 * JOURNAL_BYTES;
/// Maximum time for which a flood stalls writeback, in milliseconds.
const MAX_STALL_MS: u64 = 2500;
const TURN_INTERVAL: Duration = Duration::from_millis(5);
/// Time without a reply after which the operator may delete a guest's volume.
const WAITING_FROM: Duration = Duration::from_millis(100);
const DELETE_ONE_IN: u64 = 400;
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);

/// A guest and its volume.
#[derive(Debug)]
struct Guest {
    volume: VolumeId,
    name: String,
    session: Option<Session>,
    is_ready: bool,
    /// The slots with a request in flight, and the byte that a write stores. The slot is the cookie.
    in_flight: BTreeMap<u64, Option<u8>>,
    /// The byte that fills each slot that was written.
    content: BTreeMap<u64, u8>,
    /// Slots whose content is unknown, because a write of a broken session may still take effect at any time.
    unknown: BTreeSet<u64>,
    /// The slot to which a sequential guest writes next. Such writes bypass the journal.
    next: Option<u64>,
    last_reply: Time,
}

/// State of the floods of a run.
#[derive(Debug, Default)]
pub(crate) struct Flood {
    guests: Vec<Guest>,
    floods: u64,
    volumes: u64,
    bytes_left: u64,
    /// Volumes that were deleted while their writes waited.
    pub(crate) deleted: u64,
}

impl Flood {
    /// Returns the index of the guest that has this connection.
    pub(crate) fn guest_of(&self, connection: ConnectionId) -> Option<usize> {
        self.guests.iter().position(|g| g.session.as_ref().is_some_and(|s| s.connection == connection))
    }
}

impl World {
    /// Stalls the writeback of one disk or of all, and lets the guests write.
    pub(crate) fn begin_flood(&mut self) {
        if self.flood.floods == MAX_FLOODS || self.flood.bytes_left > 0 {
            return;
        }
        if self.flood.floods == 0 {
            self.queue.after(Duration::ZERO, Event::FloodTurn);
        }
        self.flood.floods += 1;
        self.flood.bytes_left = FLOOD_BYTES;
        self.faults.delayed_io = true;
        let all: Vec<DiskId> = self.disks().map(|(disk, _)| disk).collect();
        let disks =
            if self.faults.victim.is_none() && self.rng.one_in(2) { all } else { vec![self.any_disk()] };
        for disk in disks {
            self.note(|| format!("fault: disk {disk} serves only its journal"));
            self.disk(disk).stall_from(holdfast_store::layout::HEADER_BYTES + JOURNAL_BYTES);
            let lasts = Duration::from_millis(self.rng.below(MAX_STALL_MS));
            self.queue.after(lasts, Event::Heal(Healing::ResumeWriteback(disk)));
        }
    }

    /// Ends the stall that [`World::begin_flood`] has caused.
    pub(crate) fn resume_writeback(&mut self, disk: DiskId) {
        let process = self.hosts[&crate::disk::host_of(disk)].run;
        for n in 0..self.disk(disk).end_stall() {
            self.queue.after(Duration::from_micros(50 * n as u64), Event::Disk { disk, process });
        }
    }

    /// Lets each guest send its next requests.
    pub(crate) fn step_flood(&mut self) -> Result<(), Failure> {
        if !self.faults.active {
            self.flood.bytes_left = 0;
        }
        if self.faults.active || !self.flood.guests.is_empty() {
            self.queue.after(TURN_INTERVAL, Event::FloodTurn);
        }

        let may_operate = self.flood.bytes_left > 0 && !self.control.unavailable;
        if may_operate && self.flood.guests.len() < GUESTS {
            self.add_guest();
        }

        for mut guest in core::mem::take(&mut self.flood.guests) {
            let waits =
                !guest.in_flight.is_empty() && self.queue.now().since(guest.last_reply) >= WAITING_FROM;
            if may_operate && waits && self.rng.one_in(DELETE_ONE_IN) {
                self.flood.deleted += 1;
                self.remove_guest(&guest)?;
            } else {
                self.step_guest(&mut guest)?;
                self.flood.guests.push(guest);
            }
        }
        Ok(())
    }

    fn add_guest(&mut self) {
        self.flood.volumes += 1;
        let name = format!("flood{}", self.flood.volumes);
        let copies = self.usual_copies();
        let size = SEGMENT_BYTES;
        let pool = POOL.to_owned();
        let created = UnixSeconds(0);
        let command = VolumeCommand::Create { name: name.clone(), size, copies, pool, created };
        let Ok(CommandResult::Volume(volume)) = self.control.apply(Command::Volume(command)) else { return };
        self.flood.guests.push(Guest {
            volume,
            name,
            session: None,
            is_ready: false,
            in_flight: BTreeMap::new(),
            content: BTreeMap::new(),
            unknown: BTreeSet::new(),
            next: self.rng.one_in(4).then_some(0),
            last_reply: self.queue.now(),
        });
    }

    fn remove_guest(&mut self, guest: &Guest) -> Result<(), Failure> {
        let result = self.control.apply(Command::Volume(VolumeCommand::Delete { volume: guest.volume }));
        self.note(|| format!("operator: {} is deleted -> {result:?}", guest.name));
        guest.session.iter().try_for_each(|session| self.close_session(session))
    }

    /// Connects a guest of the write flood, or fills its queue with requests. The volume is divided into equal ranges
    /// called slots, and a slot's number is also its request's cookie. A guest with a `next` slot is sequential, and any
    /// other is random.
    fn step_guest(&mut self, guest: &mut Guest) -> Result<(), Failure> {
        if guest.session.take_if(|session| !self.is_connected(session)).is_some() {
            guest.disconnected();
        }

        let Some(session) = &mut guest.session else {
            let host = HostId(1 + self.rng.below(self.hosts.len() as u64) as u16);
            if self.flood.bytes_left > 0 && self.hosts[&host].is_running() {
                guest.session = Some(self.open_session(host, guest.name.clone())?);
            }
            return Ok(());
        };

        let mut requests = Vec::new();
        while guest.is_ready && guest.in_flight.len() < DEPTH && self.flood.bytes_left > 0 {
            let slot = guest.next.unwrap_or_else(|| self.rng.below(SLOTS));
            if guest.in_flight.contains_key(&slot) {
                break;
            }

            guest.next = guest.next.map(|_| (slot + 1) % SLOTS);

            // A write fills its slot with one byte. One request in 16 has no byte, and is a read.
            let byte = (!self.rng.one_in(16)).then(|| 1 + self.rng.below(255) as u8);
            // A write that leaves out the slot's first block begins no stream.
            let skipped = if guest.next.is_some() { 0 } else { BLOCK_BYTES as u64 };
            let offset = slot * SLOT_BYTES + skipped;
            let len = (SLOT_BYTES - skipped) as u32;
            requests.push(match byte {
                Some(byte) => session.nbd.command(Verb::Write, slot, offset, len, &vec![byte; len as usize]),
                None => session.nbd.command(Verb::Read, slot, offset, len, &[]),
            });

            guest.in_flight.insert(slot, byte);
            self.flood.bytes_left = self.flood.bytes_left.saturating_sub(SLOT_BYTES);
        }

        self.send_in_session(session, requests)
    }

    /// Handles the bytes that a gateway has sent to a guest. `None` means that it has closed the connection.
    pub(crate) fn flood_bytes(&mut self, index: usize, bytes: Option<&[u8]>) -> Result<(), Failure> {
        let mut guest = self.flood.guests.swap_remove(index);
        let mut answers = Vec::new();
        let mut is_closed = bytes.is_none();
        let Some(mut session) = guest.session.take() else { return Ok(()) };

        for message in session.nbd.received(bytes.unwrap_or_default(), &mut answers) {
            match message {
                ServerMessage::Ready => guest.is_ready = true,
                ServerMessage::NoExport => is_closed = true,
                ServerMessage::Reply { cookie, error: 0, data } => guest.replied(cookie, &data)?,
                other => return Err(Failure::new(Checker::NoError, format!("{}: {other:?}", guest.name))),
            }
            guest.last_reply = self.queue.now();
        }

        if is_closed {
            self.close_session(&session)?;
            guest.disconnected();
        } else {
            self.send_in_session(&session, answers)?;
            guest.session = Some(session);
        }
        self.flood.guests.push(guest);
        Ok(())
    }

    /// Waits until the guests have all their replies, and deletes their volumes.
    pub(crate) fn end_flood(&mut self) -> Result<(), Failure> {
        let is_answered = |world: &World| world.flood.guests.iter().all(|guest| guest.in_flight.is_empty());
        self.run_until(ANSWERED_WITHIN, "every request of the flood is answered", is_answered)?;
        core::mem::take(&mut self.flood.guests).iter().try_for_each(|guest| self.remove_guest(guest))
    }
}

impl Guest {
    fn disconnected(&mut self) {
        self.is_ready = false;
        self.unknown.extend(core::mem::take(&mut self.in_flight).into_keys());
    }

    fn replied(&mut self, slot: u64, data: &[u8]) -> Result<(), Failure> {
        if let Some(byte) = self.in_flight.remove(&slot).flatten() {
            self.content.insert(slot, byte);
            return Ok(());
        }
        let expected = self.content.get(&slot).copied().unwrap_or(0);
        match data.iter().find(|byte| **byte != expected).filter(|_| !self.unknown.contains(&slot)) {
            Some(found) => {
                let detail = format!("slot {slot} of {} holds {found} instead of {expected}", self.name);
                Err(Failure::new(Checker::Linearizability, detail))
            }
            None => Ok(()),
        }
    }
}
