//! The commands of the clients that share a volume under reservations (see [`crate::reservations`]).
//!
//! A member has at most one reservation command in flight, beside its reads and writes. It keeps writing after it has
//! lost its key, as a host does that must be fenced.

use super::{ClientRole, NOT_PERMITTED, Protocol, Request};
use crate::failure::{Checker, Failure};
use crate::iscsi::{CONFLICT, TASK_ABORTED};
use crate::nbd::Verb;
use crate::reservations::oracle::Kind;
use crate::reservations::unit::{Change, Query, TYPES};
use crate::world::World;
use holdfast_engine::FrontEndKind;
use holdfast_types::{ConnectionId, SECTOR_BYTES};

/// The first cell and the length of each request. They are few, so that a read soon meets a write that landed late.
/// Three lie in the first segment, one spans both, and two lie in the second.
const RANGES: [(usize, usize); 6] = [(12, 1), (13, 1), (16, 1), (13, 2), (14, 1), (35, 1)];
/// Number of different reservation keys. It is small, so that members sometimes share a key.
const KEYS: u64 = 5;

impl World {
    pub(super) fn member_request(&mut self, client: usize) {
        let Some(connection) = self.clients[client].connection else { return };
        let is_iscsi = self.clients[client].kind == FrontEndKind::Iscsi;
        let is_busy = self.clients[client].requests.values().any(|request| request.tickets.is_empty());
        if is_iscsi && !is_busy && self.rng.one_in(2) {
            return self.reservation_command(client, connection);
        }
        // A request also fences its segment. While a host has an old map, the other hosts' members therefore rarely use
        // the second segment, so that only the procedure's fence protects it.
        let host = self.connections.get(&connection).map(|(_, host)| *host);
        let (first, count) = match self.host_behind().filter(|_| !self.rng.one_in(40)) {
            Some(behind) if Some(behind) == host => self.any_of(&RANGES[4..]),
            Some(_) => self.any_of(&RANGES[..3]),
            None => self.any_of(&RANGES),
        };
        let verb = self.any_of(&[Verb::Read, Verb::Write]);
        match self.clients[client].known.get(&first) {
            Some(&expect) if is_iscsi && verb == Verb::Write && self.layout.cell(first).1 == SECTOR_BYTES => {
                self.compare_and_write(client, first, expect)
            }
            _ => self.request(client, verb, first, count, false),
        }
    }

    fn reservation_command(&mut self, client: usize, connection: ConnectionId) {
        let change = self.any_change(client);
        let query = self.any_of(&[Query::Keys, Query::Reservation]);
        let sent = self.queue.now();
        let this = &mut self.clients[client];
        let Protocol::Iscsi(iscsi) = &mut this.protocol else { return };
        let cookie = this.next_cookie;
        this.next_cookie += 1;
        let (kind, bytes) = match self.rng.one_in(3) {
            true => (Kind::Query(query), iscsi.query(cookie, query)),
            false => (Kind::Change(change), iscsi.change(cookie, change)),
        };
        this.requests.insert(cookie, Request { sent, ..Request::default() });
        self.shared.oracle.sent(sent, (connection, cookie), client, kind, Vec::new());
        self.note(|| format!("client {client} sends {cookie}: {kind:?}"));
        self.send_to_server(connection, bytes);
    }

    /// Returns a change that usually makes sense in the current state.
    fn any_change(&mut self, client: usize) -> Change {
        let unit = self.shared.oracle.unit().clone();
        let any_key = self.rng.below(KEYS + 1);
        let any_kind = self.any_of(&TYPES);
        let key = if self.rng.one_in(12) { any_key } else { unit.key(client) };
        let kind = unit.reservation.filter(|_| !self.rng.one_in(3)).map_or(any_kind, |(kind, _)| kind);
        let others = unit.keys.iter().filter(|(other, _)| **other != client).map(|(_, key)| *key);
        let victim = self.any_of(&Vec::from_iter(others.chain(unit.reservation_key()).chain([any_key])));
        let register = Change::Register { key: self.rng.one_in(2).then_some(key), new_key: any_key };
        match self.rng.below(20) {
            0..=14 if unit.reserve6 == Some(client) => Change::Release6,
            0..=3 if unit.keys.is_empty() => Change::Reserve6,
            0 => self.any_of(&[Change::Reserve6, Change::Release6]),
            1 => Change::Clear { key },
            2..=17 if unit.key(client) == 0 => register,
            2 | 3 => register,
            4..=12 if unit.reservation.is_none() => Change::Reserve { key, kind },
            4 | 5 => Change::Reserve { key, kind },
            6..=8 => Change::Release { key, kind },
            _ => Change::Preempt { key, victim, kind, abort: !self.rng.one_in(3) },
        }
    }

    fn any_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.rng.below(all.len() as u64) as usize]
    }

    /// Sends a read or a write that is already in the client's `requests`. If the client is a member, also tells the
    /// oracle.
    pub(super) fn send_io(&mut self, client: usize, connection: ConnectionId, cookie: u64) {
        let Request { tickets, sent, writes, bytes, .. } = &self.clients[client].requests[&cookie];
        if self.clients[client].role == ClientRole::Member {
            let kind = Kind::Io { writes: *writes };
            self.shared.oracle.sent(*sent, (connection, cookie), client, kind, tickets.clone());
        }
        self.send_to_server(connection, bytes.clone());
    }

    /// Checks a reply to a member. Returns true if the checks for all clients do not apply to it.
    ///
    /// A member is a client of the shared volume with SCSI reservations. The oracle is the model of those reservations,
    /// and a ticket is a request's entry in the history of one cell.
    pub(super) fn member_replied(
        &mut self,
        client: usize,
        cookie: u64,
        request: &Request,
        (error, data): (u32, &[u8]),
    ) -> Result<bool, Failure> {
        let member = &self.clients[client];
        let (ClientRole::Member, Some(connection)) = (member.role, member.connection) else {
            return Ok(false);
        };

        let now = self.queue.now();
        let oracle = &mut self.shared.oracle;
        oracle
            .answered(now, (connection, cookie), (error, data), &mut self.history)
            .map_err(|detail| Failure::new(Checker::Reservations, detail))?;

        // Leave reads and writes to the general checks, unless a reservation has refused or aborted them.
        let is_nbd = member.kind == FrontEndKind::Nbd;
        let is_conflict = error == if is_nbd { NOT_PERMITTED } else { CONFLICT };
        if !request.tickets.is_empty() && !is_conflict && error != TASK_ABORTED {
            if error == 0 && !is_nbd {
                oracle.moved(client, connection);
            }
            return Ok(false);
        }

        self.note(|| format!("client {client} gets {cookie}: {error:#x} {data:x?}"));

        // A refused request within one extent had no effect. Any other may have had some, but can have no more.
        for ticket in &request.tickets {
            match is_conflict && request.whole {
                true => self.history.refused(*ticket),
                false => _ = self.history.superseded(*ticket),
            }
        }
        Ok(true)
    }
}
