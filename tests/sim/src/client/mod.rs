//! Simulated clients. Each client keeps a few requests in flight to one gateway. Requests address cells: the
//! blocks and sectors that [`crate::layout`] selects for testing. NBD clients read, write, zero and flush.
//! iSCSI clients read, and send COMPARE AND WRITE for sectors that they have read.
//!
//! After losing its connection, a client reconnects to the same or another host. The requests that it had in
//! flight stay unanswered in [`crate::history`], so they may or may not take effect.
//!
//! With the `move` fault, iSCSI clients also write unconditionally and switch sessions. They share one
//! initiator name, and use either a fixed initiator port (ISID) or a new one per session. Requests of an
//! earlier session must not take effect once a request has completed on the next session (replication.md R9).
//!
//! See [`crate::machine`] for the clients of a VM's disk.

mod members;
mod replies;

pub(crate) use replies::{content_of, value_of};

use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::history::{Action, Ticket, Value};
use crate::iscsi::Iscsi;
use crate::machine::VmAccess;
use crate::nbd::{self, Nbd, ServerMessage, Verb};
use crate::operator;
use crate::options::FaultKind;
use crate::world::{VOLUME, World};
use bytes::Bytes;
use holdfast_engine::FrontEndKind;
use holdfast_engine::gateway::split::WRITE_PART_BYTES;
use holdfast_iscsi::IQN_PREFIX;
use holdfast_types::{
    BLOCK_BYTES, ConnectionId, Duration, EXTENT_BYTES, Generation, HostId, ProcessId, SECTOR_BYTES, Time,
};
use std::collections::BTreeMap;

/// Maximum number of requests in flight per client.
const DEPTH: usize = 3;
/// After one in this many requests, the copies of a random segment are compared, even during faults.
const CHECK_ONE_IN: u64 = 40;
/// Minimum time that an initiator waits for a reply before switching sessions. The actual timeout is random,
/// up to twice this value.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(300);
/// NBD's "operation not permitted".
pub(crate) const NOT_PERMITTED: u32 = 1;
/// NBD's "no space left on device".
pub(crate) const NO_SPACE: u32 = 28;
/// With discards enabled, one in this many requests is a discard.
const DISCARD_ONE_IN: u64 = 12;
/// On nearly full disks, one in this many requests fills a dense extent, trims all of them, or empties one.
const FILL_ONE_IN: u64 = 8;
const TRIM_ONE_IN: u64 = 300;
const EMPTY_ONE_IN: u64 = 60;
/// With aborts enabled, one in this many requests is aborted.
const ABORT_ONE_IN: u64 = 4;
/// Maximum number of cells (blocks or sectors under test) that one read or write covers.
const MAX_REQUEST_CELLS: u64 = 4;
/// Maximum number of requests in flight for a VM. A VM also acts `GUEST_RATE_FACTOR` times as often as other
/// clients.
const GUEST_DEPTH: usize = 8;
const GUEST_RATE_FACTOR: u64 = 20;
/// Factor by which the members of the shared volume act more often than other clients.
const MEMBER_RATE_FACTOR: u64 = 5;
/// Odds of exiting for a VM process that a newer process has replaced: one in this many, each time its client
/// acts.
const GUEST_ENDS_ONE_IN: u64 = 400;

#[derive(Debug, Default)]
struct Request {
    tickets: Vec<Ticket>,
    sent: Time,
    /// True if a refusal means that the request had no effect: it is within one extent, the gateway does not cut it, and it
    /// was sent only once.
    whole: bool,
    size: usize,
    /// Index of the cell (block or sector under test) for a single-cell read or a COMPARE AND WRITE. The
    /// latter also stores the value to write. `None` for other requests.
    cell: Option<(usize, Option<Value>)>,
    writes: bool,
    /// The encoded request, stored for retransmission.
    bytes: Bytes,
    /// Data for checking that a replaced VM process is not served. Set only for requests to the VM's disk.
    stake: Option<VmAccess>,
}

/// The volume that a client uses and the identity under which it connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientRole {
    /// A client of the main volume, which exists for the whole run.
    User,
    /// A client of the volume that the simulated operator created last.
    OfOperator,
    /// A VM process that uses the VM's disk.
    Process(ProcessId),
    /// A client that uses the VM's disk without identifying itself as a VM process.
    Bystander,
    /// A client of the volume that is shared under reservations.
    Member,
    /// A VM process that has exited.
    Ended,
}

/// The initiator port with which a client logs in when it switches sessions.
#[derive(Clone, Copy, Debug)]
pub enum InitiatorPort {
    /// A fixed port for all logins.
    Fixed(u64),
    /// A new port for each login.
    PerLogin,
}

/// Lowest initiator port ID (ISID) for clients that use a new port for each login.
const FIRST_PER_LOGIN_PORT: u64 = 1 << 32;

#[derive(Debug)]
enum Protocol {
    Nbd(Nbd),
    Iscsi(Iscsi),
}

/// A simulated NBD or iSCSI client.
#[derive(Debug)]
pub struct Client {
    home: HostId,
    /// The initiator port, or `None` if this client does not switch sessions.
    port: Option<InitiatorPort>,
    connection: Option<ConnectionId>,
    kind: FrontEndKind,
    protocol: Protocol,
    /// The last value seen in each cell, used as the expected value for COMPARE AND WRITE.
    known: BTreeMap<usize, Value>,
    /// Operations that were still in flight on this client's earlier sessions.
    abandoned: Vec<Ticket>,
    /// Requests that were in flight when a connection broke. Kept only for [`ClientRole::Bystander`].
    given_up: Vec<Request>,
    /// The simulator's ID of the client's volume.
    volume: u64,
    role: ClientRole,
    /// Index of the next cell (block or sector under test) to read. To simulate booting, a VM process reads
    /// all cells before it sends other requests.
    next_boot_cell: usize,
    ready: bool,
    requests: BTreeMap<u64, Request>,
    next_cookie: u64,
}

impl Client {
    /// Creates a client that usually connects to `home`. The client switches sessions if `port` is set.
    pub fn new(home: HostId, kind: FrontEndKind, port: Option<InitiatorPort>) -> Self {
        Self {
            home,
            port,
            connection: None,
            kind,
            protocol: Protocol::Nbd(Nbd::new(VOLUME)),
            known: BTreeMap::new(),
            abandoned: Vec::new(),
            given_up: Vec::new(),
            volume: 0,
            role: ClientRole::User,
            next_boot_cell: 0,
            ready: false,
            requests: BTreeMap::new(),
            next_cookie: 1,
        }
    }

    /// Sets the client's role and volume.
    pub(crate) fn assign(&mut self, role: ClientRole, volume: u64) {
        self.role = role;
        self.volume = volume;
    }

    pub(crate) fn role(&self) -> ClientRole {
        self.role
    }

    fn is_guest(&self) -> bool {
        matches!(self.role, ClientRole::Process(_))
    }

    pub(crate) fn volume(&self) -> u64 {
        self.volume
    }

    pub fn kind(&self) -> FrontEndKind {
        self.kind
    }

    /// Returns the number of requests in flight.
    pub fn outstanding(&self) -> usize {
        self.requests.len()
    }

    /// Returns the number of reads in flight.
    pub fn outstanding_reads(&self) -> usize {
        self.requests.values().filter(|r| !r.writes && !r.tickets.is_empty()).count()
    }

    /// Returns true if the client uses a new port for each login, so that no session replaces another.
    pub(crate) fn has_per_login_port(&self) -> bool {
        matches!(self.port, Some(InitiatorPort::PerLogin))
    }

    pub(crate) fn uses(&self, connection: ConnectionId) -> bool {
        self.connection == Some(connection)
    }

    /// Returns true if the client is connected and can send requests.
    pub fn is_ready(&self) -> bool {
        self.ready
    }

    /// Returns the age of the oldest request in flight.
    fn waited(&self, now: Time) -> Duration {
        self.requests.values().map(|r| now.since(r.sent)).max().unwrap_or_default()
    }

    /// Drops the client's connection state and returns the connection, if any.
    fn disconnect(&mut self) -> Option<ConnectionId> {
        self.ready = false;
        if !self.is_guest() {
            let requests = core::mem::take(&mut self.requests).into_values();
            if self.port.is_some() {
                self.abandoned.extend(requests.flat_map(|r| r.tickets));
            } else if self.role == ClientRole::Bystander {
                self.given_up.extend(requests);
            }
        }
        self.connection.take()
    }

    /// Records the writer generation of the VM's disk that the gateway knew when request `cookie` arrived.
    pub(crate) fn reached_gateway(&mut self, cookie: u64, generation: Generation) {
        let given_up = self.given_up.iter_mut().filter(|r| nbd::cookie(&r.bytes) == Some(cookie));
        let asked = self.requests.get_mut(&cookie).into_iter().chain(given_up);
        asked.filter_map(|r| r.stake.as_mut()).for_each(|stake| stake.generation = Some(generation));
    }

    /// Returns the client's unanswered operations on the VM's disk whose writer generation is older than
    /// `generation`.
    pub(crate) fn pending_before(&self, generation: Generation) -> impl Iterator<Item = Ticket> {
        let asked = self.requests.values().chain(&self.given_up);
        let is_before = move |r: &&Request| {
            r.stake.as_ref().is_some_and(|s| s.generation.is_some_and(|g| g < generation))
        };
        asked.filter(is_before).flat_map(|r| r.tickets.iter().copied())
    }

    /// Returns true if a write to any of these cells is in flight.
    fn is_writing(&self, cells: &[usize]) -> bool {
        let tickets = self.requests.values().filter(|r| r.writes).flat_map(|r| &r.tickets);
        tickets.into_iter().any(|ticket| cells.contains(&ticket.cell()))
    }
}

impl World {
    /// Performs a client's next action and schedules its next turn.
    pub(crate) fn step_client(&mut self, client: usize) -> Result<(), Failure> {
        if self.clients[client].role == ClientRole::Ended {
            return Ok(());
        }

        let is_guest = self.clients[client].is_guest();
        let max_pause_us = self.max_pause_us(client);
        let again = Duration::from_micros(500 + self.rng.below(max_pause_us.max(1)));
        self.queue.after(again, Event::ClientTurn { client });

        if is_guest && !self.has_volume(&self.clients[client]) && self.rng.one_in(GUEST_ENDS_ONE_IN) {
            self.end_process(client);
            return Ok(());
        }
        if self.clients[client].port.is_some() && self.options.faults.contains(&FaultKind::Move) {
            let patience = FAILOVER_TIMEOUT + Duration(self.rng.below(FAILOVER_TIMEOUT.0));
            if self.clients[client].waited(self.queue.now()) > patience {
                self.client_moves(client);
            }
        }

        if self.is_deleted(client) {
            self.client_leaves(client);
        }
        if self.clients[client].connection.is_none() && !self.select_volume(client) {
            return Ok(());
        }

        // Connect, sometimes to another host than the client's own, or else send a request if there is room for one.
        let this = &self.clients[client];
        let depth = if is_guest { GUEST_DEPTH } else { DEPTH };
        match this.connection {
            None => {
                let other = HostId(1 + self.rng.below(self.hosts.len() as u64) as u16);
                let host = if !is_guest && self.rng.one_in(4) { other } else { self.clients[client].home };
                if let Some(connection) = self.connect(client, host)? {
                    self.begin_login(client, connection);
                }
            }
            Some(_) if this.ready && this.requests.len() < depth && self.watch.requests_left > 0 => {
                // A guest's requests do not count against the limits of the run.
                if !is_guest {
                    self.watch.requests_left -= 1;
                    self.watch.burst_left = self.watch.burst_left.saturating_sub(1);
                }
                self.random_request(client);
                if self.options.faults.contains(&FaultKind::Abort) && self.rng.one_in(ABORT_ONE_IN) {
                    self.abort_last(client);
                }
                if !self.options.skips_comparisons && self.rng.one_in(CHECK_ONE_IN) {
                    self.check_some_segment()?;
                }
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Returns the maximum pause before a client's next turn, in microseconds.
    fn max_pause_us(&self, client: usize) -> u64 {
        match self.clients[client].is_guest() {
            true if self.clients[client].next_boot_cell < self.layout.len() => 0,
            true => self.watch.think_us / GUEST_RATE_FACTOR,
            false if self.watch.burst_left > 0 => self.watch.think_us / GUEST_RATE_FACTOR,
            false if self.shared.volume.is_some() && self.clients[client].role != ClientRole::Member => {
                self.watch.think_us * MEMBER_RATE_FACTOR
            }
            false => self.watch.think_us,
        }
    }

    /// Gives a client its new connection, and starts the handshake of its protocol.
    fn begin_login(&mut self, client: usize, connection: ConnectionId) {
        let export = self.export(client);
        let this = &mut self.clients[client];
        this.connection = Some(connection);
        this.ready = false;

        if let (Protocol::Nbd(nbd), false) = (&mut this.protocol, this.requests.is_empty()) {
            nbd.reconnected();
        } else if this.kind == FrontEndKind::Nbd {
            this.protocol = Protocol::Nbd(Nbd::new(export));
        } else {
            let target = format!("{IQN_PREFIX}{export}");
            let port = match this.port {
                Some(InitiatorPort::Fixed(port)) => port,
                Some(InitiatorPort::PerLogin) | None => FIRST_PER_LOGIN_PORT + connection.0,
            };
            let name = if this.role == ClientRole::Member { &format!("member{client}") } else { "a" };
            let (iscsi, login) = Iscsi::login(name, &target, port);
            this.protocol = Protocol::Iscsi(iscsi);
            self.send_to_server(connection, login);
        }
    }

    /// Points a [`ClientRole::OfOperator`] client at the simulated operator's current volume, and returns
    /// false if there is none. Returns true for all other clients.
    fn select_volume(&mut self, client: usize) -> bool {
        let this = &mut self.clients[client];
        if this.role == ClientRole::OfOperator {
            let Some(volume) = self.operator.volume() else { return false };
            if this.volume != volume {
                this.volume = volume;
                this.known.clear();
            }
        }
        true
    }

    fn export(&self, client: usize) -> String {
        let this = &self.clients[client];
        match this.role {
            ClientRole::User | ClientRole::OfOperator | ClientRole::Member => operator::name(this.volume),
            role => self.export_of_machine(role),
        }
    }

    /// Converts a cell index within the client's volume to an ID for `history`, which is unique across
    /// volumes.
    fn history_cell(&self, client: usize, cell: usize) -> usize {
        self.clients[client].volume as usize * self.layout.len() + cell
    }

    /// Sends a random request that suits the client's role and protocol. A cell is a small range of the volume whose value
    /// the history tracks.
    fn random_request(&mut self, client: usize) {
        if self.clients[client].role == ClientRole::Member {
            return self.member_request(client);
        }

        let first = self.rng.below(self.layout.len() as u64) as usize;
        let is_final_read = false;

        // An iSCSI client mostly reads a cell, and then uses the known value in a COMPARE AND WRITE.
        if self.clients[client].kind == FrontEndKind::Iscsi {
            if self.clients[client].port.is_some() && self.rng.one_in(2) {
                return self.request(client, Verb::Write, first, 1, is_final_read);
            }
            let (_, cell_bytes) = self.layout.cell(first);
            return match self.clients[client].known.get(&first).copied() {
                Some(expect) if cell_bytes == SECTOR_BYTES => self.compare_and_write(client, first, expect),
                _ => self.request(client, Verb::Read, first, 1, is_final_read),
            };
        }

        if self.options.nearly_full && self.change_dense_extents(client) {
            return;
        }
        if self.options.discards && self.rng.one_in(DISCARD_ONE_IN) {
            let other = self.rng.below(self.layout.sparse_len() as u64) as usize;
            // Writing the value 0 discards the range.
            return self.change_range(client, (first % self.layout.sparse_len(), other), 0);
        }

        // A guest first reads all cells in order, as if it were booting.
        let boot_cell = self.clients[client].next_boot_cell;
        if self.clients[client].is_guest() && boot_cell < self.layout.len() {
            let count = self.layout.contiguous(boot_cell, MAX_REQUEST_CELLS);
            self.clients[client].next_boot_cell += count;
            return self.request(client, Verb::Read, boot_cell, count, is_final_read);
        }

        let most = 1 + self.rng.below(MAX_REQUEST_CELLS);
        let count = self.layout.contiguous(first, most);
        let verb = match self.rng.below(20) {
            0 => Verb::Flush,
            1 | 2 => Verb::WriteZeroes,
            3..=9 => Verb::Read,
            _ => Verb::Write,
        };
        self.request(client, verb, first, count, is_final_read);
    }

    /// Sends a request for `count` cells starting at `first`. `last` marks the final reads after all faults
    /// have healed.
    pub fn request(&mut self, client: usize, verb: Verb, first: usize, count: usize, last: bool) {
        let (offset, size) = self.layout.cell(first);
        let len = (count * size) as u32;
        let writes = matches!(verb, Verb::Write | Verb::WriteZeroes);
        let history_cells: Vec<usize> =
            (first..first + count).map(|cell| self.history_cell(client, cell)).collect();
        if writes && self.clients[client].is_guest() && self.clients[client].is_writing(&history_cells) {
            return;
        }

        let stake = if verb == Verb::Flush { None } else { self.vm_access(client, writes, offset, len) };

        // Record the operation on each cell in the history. Every written cell gets a value that is unique in the run.
        let mut data = Vec::new();
        let mut tickets = Vec::new();
        for cell in history_cells {
            let action = match verb {
                Verb::Flush => break,
                Verb::Read => Action::Read(None),
                Verb::WriteZeroes => Action::Write(0),
                Verb::Write => {
                    self.watch.values += 1;
                    let value: Value = self.watch.values;
                    data.extend(content_of(value, size, &self.options));
                    Action::Write(value)
                }
            };
            tickets.push(self.history.sent(client, cell, action, last));
        }

        // Encode the request, and remember it under its cookie until the reply arrives.
        let sent = self.queue.now();
        let this = &mut self.clients[client];
        let Some(connection) = this.connection else { return };
        let cookie = this.next_cookie;
        this.next_cookie += 1;

        let whole = is_in_one_extent(offset, len);
        let cell = (verb == Verb::Read && count == 1).then_some((first, None));
        let (offset, len) = if verb == Verb::Flush { (0, 0) } else { (offset, len) };
        let bytes = match &mut this.protocol {
            Protocol::Nbd(nbd) => nbd.command(verb, cookie, offset, len, &data),
            Protocol::Iscsi(iscsi) if verb == Verb::Write => iscsi.write(cookie, offset, &data),
            Protocol::Iscsi(iscsi) => iscsi.read(cookie, offset, len),
        };

        let request = Request { tickets, sent, whole, size, cell, writes, bytes, stake };
        this.requests.insert(cookie, request);
        let value = self.watch.values;
        self.note(|| {
            format!("client {client} sends {cookie}: {verb:?} cells {first}+{count} (value to {value})")
        });
        self.send_io(client, connection, cookie);
    }

    /// Aborts the most recent request of an iSCSI client.
    fn abort_last(&mut self, client: usize) {
        let this = &mut self.clients[client];
        let (Some(connection), Protocol::Iscsi(iscsi)) = (this.connection, &mut this.protocol) else {
            return;
        };
        let Some(cookie) = this.requests.last_key_value().map(|(cookie, _)| *cookie) else { return };
        let bytes = iscsi.abort(cookie);
        self.note(|| format!("client {client} aborts {cookie}"));
        self.send_to_server(connection, bytes);
    }

    /// Sometimes sends a request that fills, trims or empties dense extents. Returns true in that case.
    fn change_dense_extents(&mut self, client: usize) -> bool {
        let extents = self.layout.dense_extents();
        let [first, _, last] = extents[self.rng.below(extents.len() as u64) as usize];
        if self.rng.one_in(FILL_ONE_IN) {
            self.watch.values += 1;
            self.change_range(client, (first, last), self.watch.values);
        } else if self.rng.one_in(TRIM_ONE_IN) {
            self.trim_dense_extents(client);
        } else if self.rng.one_in(EMPTY_ONE_IN) {
            self.change_range(client, (first, last), 0);
        } else {
            return false;
        }
        true
    }

    /// Discards all but one block of each dense extent, as `fstrim` may. This frees no extent, but a snapshot needs almost
    /// a whole extent to keep the discarded blocks of each.
    pub(crate) fn trim_dense_extents(&mut self, client: usize) {
        for [_, second, last] in self.layout.dense_extents() {
            self.change_range(client, (second, last), 0);
        }
    }

    /// Writes `value` to the whole range between two cells. Zero discards the range. Any other value needs a range
    /// of whole blocks.
    fn change_range(&mut self, client: usize, (one, other): (usize, usize), value: Value) {
        let (offset, len, cells) = self.layout.between(one, other);
        let sent = self.queue.now();
        let history_cells: Vec<usize> = cells.iter().map(|cell| self.history_cell(client, *cell)).collect();
        if self.clients[client].is_guest() && self.clients[client].is_writing(&history_cells) {
            return;
        }

        let stake = self.vm_access(client, true, offset, len);
        let this = &mut self.clients[client];
        let (Some(connection), Protocol::Nbd(nbd)) = (this.connection, &mut this.protocol) else { return };
        let cookie = this.next_cookie;
        this.next_cookie += 1;

        let bytes = if value == 0 {
            nbd.command(Verb::WriteZeroes, cookie, offset, len, &[])
        } else {
            let data = content_of(value, BLOCK_BYTES, &self.options).repeat(len as usize / BLOCK_BYTES);
            nbd.command(Verb::Write, cookie, offset, len, &data)
        };

        // Record a write of each cell in the history, and remember the request until its reply arrives.
        let whole = is_in_one_extent(offset, len) && (value == 0 || u64::from(len) <= WRITE_PART_BYTES);
        let ticket = |cell: &usize| self.history.sent(client, *cell, Action::Write(value), false);
        let tickets = history_cells.iter().map(ticket).collect();
        let size = SECTOR_BYTES;
        let writes = true;
        let request = Request { tickets, sent, whole, size, cell: None, writes, bytes: bytes.clone(), stake };
        this.requests.insert(cookie, request);

        self.note(|| {
            format!(
                "client {client} sends {cookie}: value {value} for {len} bytes from {offset}, cells {cells:?}"
            )
        });
        self.send_to_server(connection, bytes);
    }

    /// Sends a COMPARE AND WRITE that writes a new value if the cell contains `expect`.
    fn compare_and_write(&mut self, client: usize, cell: usize, expect: Value) {
        let (offset, size) = self.layout.cell(cell);
        self.watch.values += 1;
        let write = self.watch.values;
        let named = self.history_cell(client, cell);
        let sent = self.queue.now();

        let this = &mut self.clients[client];
        let (Some(connection), Protocol::Iscsi(iscsi)) = (this.connection, &mut this.protocol) else {
            return;
        };

        let content = |value: Value| content_of(value, size, &self.options);
        let cookie = this.next_cookie;
        this.next_cookie += 1;
        let bytes = iscsi.compare_and_write(cookie, offset, &content(expect), &content(write));

        let action = Action::CompareAndWrite { expect, write, done: None };
        let tickets = vec![self.history.sent(client, named, action, false)];
        let whole = true;
        let cell_and_value = Some((cell, Some(write)));
        let writes = true;
        let stake = None;
        let request = Request { tickets, sent, whole, size, cell: cell_and_value, writes, bytes, stake };
        this.requests.insert(cookie, request);

        self.note(|| format!("client {client} sends {cookie}: cell {cell} from {expect} to {write}"));
        self.send_io(client, connection, cookie);
    }

    fn byte_time(&mut self, connection: ConnectionId, send_to_client: bool) -> Time {
        let arrives = self.queue.now() + Duration::from_micros(10 + self.rng.below(100));
        let last = self.last_bytes.entry((connection, send_to_client)).or_default();
        *last = arrives.max(*last);
        *last
    }

    fn send_to_server(&mut self, connection: ConnectionId, bytes: Bytes) {
        let at = self.byte_time(connection, false);
        self.queue.at(at, Event::ToServer { connection, bytes });
    }

    /// Schedules the delivery of a gateway's bytes to its client. `None` closes the connection.
    pub(crate) fn send_to_client(&mut self, connection: ConnectionId, bytes: Option<Bytes>) {
        let at = self.byte_time(connection, true);
        let event = bytes.map_or(Event::Hangup(connection), |bytes| Event::ToClient { connection, bytes });
        self.queue.at(at, event);
    }

    /// Passes bytes from a host to the client of that connection, and handles the messages in them. Bytes on a connection
    /// that the client has left are ignored.
    pub(crate) fn client_bytes(&mut self, connection: ConnectionId, bytes: &[u8]) -> Result<(), Failure> {
        let Some((client, host)) = self.connections.get(&connection).copied() else { return Ok(()) };
        if self.clients[client].connection != Some(connection) {
            return Ok(());
        }

        let mut send = Vec::new();
        let said = match &mut self.clients[client].protocol {
            Protocol::Nbd(nbd) => nbd.received(bytes, &mut send),
            Protocol::Iscsi(iscsi) => iscsi.received(bytes, &mut send),
        };
        send.into_iter().for_each(|bytes| self.send_to_server(connection, bytes));

        for said in said {
            match said {
                ServerMessage::Ready => {
                    self.clients[client].ready = true;
                    self.send_again(client, connection);
                }
                ServerMessage::NoExport => self.client_leaves(client),
                ServerMessage::Reply { cookie, error, data } => self.replied(client, cookie, error, &data)?,
                ServerMessage::Aborted(cookie) => {
                    self.shared.oracle.withdrawn((connection, cookie));
                    self.aborted(client, cookie)
                }
                ServerMessage::ProtocolError => {
                    let detail = format!("host {host} does not speak client {client}'s protocol");
                    return Err(Failure::new(Checker::NoError, detail));
                }
            }
        }
        Ok(())
    }

    /// Makes an initiator abandon its session without closing it. The initiator logs in again on its next
    /// turn.
    pub fn client_moves(&mut self, client: usize) {
        if self.clients[client].port.is_none() {
            return;
        }
        if let Some(connection) = self.clients[client].disconnect() {
            self.note(|| format!("client {client} goes on elsewhere than over connection {}", connection.0));
        }
    }

    /// Handles a lost connection. The outcome of the requests in flight is unknown.
    pub(crate) fn client_hangup(&mut self, connection: ConnectionId) {
        let Some((client, _)) = self.connections.remove(&connection) else { return };
        if self.clients[client].connection == Some(connection) {
            self.clients[client].disconnect();
        }
    }

    /// Closes a client's connection without a logout.
    pub(crate) fn client_leaves(&mut self, client: usize) {
        let Some(connection) = self.clients[client].disconnect() else { return };
        self.note(|| format!("client {client} leaves connection {}", connection.0));
        let at = self.byte_time(connection, false);
        self.queue.at(at, Event::ClientGone(connection));
    }
}

fn is_in_one_extent(offset: u64, len: u32) -> bool {
    let last = offset + u64::from(len).saturating_sub(1);
    offset / EXTENT_BYTES as u64 == last / EXTENT_BYTES as u64
}
