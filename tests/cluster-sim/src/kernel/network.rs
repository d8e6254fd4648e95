//! Carries the bytes of TCP connections between hosts, with latency, broken links and timeouts.
//!
//! Packets on a broken link wait, and are retransmitted with TCP's backoff. Connections do not share their rate.

use super::HostIndex;
use anyhow::{Context, Result};
use rustix::event::{Timespec, epoll};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

const LATENCY_MICROSECONDS: std::ops::Range<u64> = 50..400;
/// The rate of a connection, 80 Mbit/s. At a real rate, a program that measures it would keep the simulator busy for minutes.
const TIME_PER_BYTE: Duration = Duration::from_nanos(100);
/// Linux's least and greatest time between two retransmissions.
const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(120);
/// Time after which Linux gives up a connection without `TCP_USER_TIMEOUT`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(924);
/// Interval at which a packet is offered again to a receiver whose buffer is full.
const WINDOW_PROBE: Duration = Duration::from_millis(5);
const FIRST_CLIENT_PORT: u16 = 32768;
const SWITCH: &str = "/run/switch";
/// Size of a client's send buffer. Linux doubles it, and calls a Unix socket writable while three quarters are free.
const BUFFER_BYTES: usize = 64 << 10;
/// The bytes that keep a client's socket unwritable until its connection is established.
static PLUG: [u8; BUFFER_BYTES / 2] = [0; _];

/// An end of a connection. A client has an even number, and its server has the next one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct End(usize);

impl End {
    pub fn peer(self) -> Self {
        Self(self.0 ^ 1)
    }

    fn server(self) -> Self {
        Self(self.0 | 1)
    }
}

enum Packet {
    Open,
    Data(Vec<u8>),
    Keepalive,
    Close,
    Reset,
}

impl Packet {
    fn len(&self) -> usize {
        if let Self::Data(bytes) = self { bytes.len() } else { 0 }
    }
}

struct Endpoint {
    host: HostIndex,
    address: SocketAddrV4,
    /// The network's side of the program's socket, while the host knows the connection.
    socket: Option<UnixStream>,
    has_closed: bool,
    outbound: VecDeque<Packet>,
    delivered_bytes: u64,
    stalled_since: Option<Duration>,
    timeout: Duration,
    keepalive: Option<Duration>,
}

impl Endpoint {
    fn new(host: HostIndex, address: SocketAddrV4, socket: Option<UnixStream>) -> Self {
        Self {
            host,
            address,
            socket,
            has_closed: false,
            outbound: VecDeque::new(),
            delivered_bytes: 0,
            stalled_since: None,
            timeout: DEFAULT_TIMEOUT,
            keepalive: None,
        }
    }

    fn is_window_full(&self) -> bool {
        self.outbound.iter().map(Packet::len).sum::<usize>() >= BUFFER_BYTES
    }

    fn abort(&mut self) {
        self.socket = None;
        self.outbound.clear();
    }
}

/// The links between all hosts.
pub struct Network {
    /// Time that is added to the latency of each packet.
    pub delay: Duration,
    attached: BTreeSet<HostIndex>,
    /// Pairs of a client's host and a server's host whose connections carry nothing.
    blocked: BTreeSet<(HostIndex, HostIndex)>,
    endpoints: Vec<Endpoint>,
    deliveries: BTreeSet<(Duration, End)>,
    switch: UnixListener,
    readable: OwnedFd,
    random: fastrand::Rng,
    digest: DefaultHasher,
}

impl Network {
    pub(super) fn new(random: fastrand::Rng) -> Result<Self> {
        Ok(Self {
            delay: Duration::ZERO,
            attached: BTreeSet::new(),
            blocked: BTreeSet::new(),
            endpoints: Vec::new(),
            deliveries: BTreeSet::new(),
            switch: UnixListener::bind(SWITCH)?,
            readable: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            random,
            digest: DefaultHasher::new(),
        })
    }

    pub fn address(host: HostIndex) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, host as u8 + 1)
    }

    /// Stops all connections that `client` has opened, or will open, to `server`.
    pub fn block(&mut self, now: Duration, client: HostIndex, server: HostIndex) {
        self.blocked.insert((client, server));
        self.send_keepalives(now);
    }

    pub fn unblock(&mut self, client: HostIndex, server: HostIndex) {
        self.blocked.remove(&(client, server));
    }

    /// Resets all connections of a host, and drops the data that is on its way.
    pub fn reset_connections(&mut self, host: HostIndex) {
        for connection in self.endpoints.chunks_mut(2).filter(|ends| ends.iter().any(|end| end.host == host))
        {
            connection.iter_mut().for_each(Endpoint::abort);
        }
    }

    pub(super) fn attach(&mut self, host: HostIndex) {
        self.attached.insert(host);
    }

    pub(super) fn detach(&mut self, now: Duration, host: HostIndex) {
        self.attached.remove(&host);
        self.endpoints.iter_mut().filter(|end| end.host == host).for_each(Endpoint::abort);
        self.send_keepalives(now);
    }

    /// Lets idle connections notice a fault. Keepalives on a working link would change nothing.
    fn send_keepalives(&mut self, now: Duration) {
        for end in (0..self.endpoints.len()).map(End) {
            if let Endpoint { socket: Some(_), keepalive: Some(idle), .. } = self.endpoints[end.0]
                && !self.has_link(end)
            {
                self.send(now + idle, end, Packet::Keepalive);
            }
        }
    }

    fn has_link(&self, end: End) -> bool {
        let server = self.endpoints[end.server().0].host;
        let client = self.endpoints[end.server().peer().0].host;
        self.attached.contains(&client)
            && self.attached.contains(&server)
            && !self.blocked.contains(&(client, server))
    }

    pub(super) fn bind(socket: &File, host: HostIndex, address: SocketAddrV4) -> rustix::io::Result<()> {
        rustix::net::bind(socket, &listener_name(host, address)?)
    }

    /// Begins a connection. The socket becomes writable when that is established or refused.
    pub(super) fn connect(
        &mut self,
        now: Duration,
        mut socket: &File,
        host: HostIndex,
        to: SocketAddrV4,
    ) -> Result<End> {
        rustix::net::connect(socket, &SocketAddrUnix::new(SWITCH)?)?;
        rustix::net::sockopt::set_socket_send_buffer_size(socket, BUFFER_BYTES)?;
        socket.write_all(&PLUG)?;
        let (own_side, _) = self.switch.accept()?;
        own_side.set_nonblocking(true)?;

        let client = End(self.endpoints.len());
        let from = SocketAddrV4::new(Self::address(host), FIRST_CLIENT_PORT | (client.0 / 2) as u16);
        let server = if to.ip().is_loopback() { host } else { to.ip().octets()[3].wrapping_sub(1).into() };
        self.endpoints.extend([Endpoint::new(host, from, Some(own_side)), Endpoint::new(server, to, None)]);
        self.send(now, client, Packet::Open);
        Ok(client)
    }

    /// Connects a client to the listener of its server. Returns false if there is none.
    fn establish(&mut self, client: End) -> Result<bool> {
        let server = &mut self.endpoints[client.peer().0];
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        rustix::net::bind(&socket, &SocketAddrUnix::new_abstract_name(&client.peer().0.to_ne_bytes())?)?;

        let any_address = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, server.address.port());
        let connect = |address| rustix::net::connect(&socket, &listener_name(server.host, address)?);
        if connect(server.address).or_else(|_| connect(any_address)).is_err() {
            return Ok(false);
        }
        server.socket = Some(socket.into());

        for end in [client, client.peer()] {
            let mut socket =
                self.endpoints[end.0].socket.as_ref().context("a new connection has no socket")?;
            if end == client {
                socket.read_exact(&mut PLUG.to_vec())?;
            }
            let events = epoll::EventFlags::IN | epoll::EventFlags::ET;
            epoll::add(&self.readable, socket, epoll::EventData::new_u64(end.0 as u64), events)?;
        }
        Ok(true)
    }

    /// Returns the end for which a socket from `accept` stands. `establish` has put it into the peer's name.
    pub(super) fn accepted_end(socket: &File) -> Result<End> {
        let peer =
            SocketAddrUnix::try_from(rustix::net::getpeername(socket)?.context("a socket has no peer")?)?;
        Ok(End(usize::from_ne_bytes(peer.abstract_name().context("a peer has no name")?.try_into()?)))
    }

    pub(super) fn address_of(&self, end: End) -> SocketAddrV4 {
        self.endpoints[end.0].address
    }

    pub(super) fn set_timeout(&mut self, end: End, timeout: Duration) {
        self.endpoints[end.0].timeout = timeout;
    }

    pub(super) fn set_keepalive(&mut self, end: End, idle: Duration) {
        self.endpoints[end.0].keepalive = Some(idle);
    }

    /// Returns the number of bytes that have arrived from this end, and the number of packets that have not.
    pub(super) fn progress(&self, end: End) -> (u64, u32) {
        let endpoint = &self.endpoints[end.0];
        (endpoint.delivered_bytes, endpoint.outbound.len() as u32)
    }

    /// Returns the number of bytes that a host has ever received from other hosts.
    pub fn received_bytes(&self, host: HostIndex) -> u64 {
        let is_sender =
            |end: &End| self.endpoints[end.0].host != host && self.endpoints[end.peer().0].host == host;
        (0..self.endpoints.len()).map(End).filter(is_sender).map(|end| self.progress(end).0).sum()
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest.finish()
    }

    pub(super) fn next_delivery(&self) -> Option<Duration> {
        self.deliveries.first().map(|(time, _)| *time)
    }

    /// Takes what programs have sent.
    pub(super) fn collect(&mut self, now: Duration) -> Result<()> {
        let mut events = Vec::with_capacity(self.endpoints.len() + 1);
        epoll::wait(&self.readable, rustix::buffer::spare_capacity(&mut events), Some(&Timespec::default()))?;
        // The threads of a dying process close their sockets in any order.
        events.sort_unstable_by_key(|event| event.data.u64());
        for event in events {
            self.collect_from(now, End(event.data.u64() as usize));
        }
        Ok(())
    }

    pub(super) fn deliver_due(&mut self, now: Duration) -> Result<()> {
        while let Some(&(time, end)) = self.deliveries.first()
            && time <= now
        {
            self.deliveries.pop_first();
            let was_full = self.endpoints[end.0].is_window_full();
            self.deliver(now, end)?;
            if was_full {
                self.collect_from(now, end);
            }
        }
        Ok(())
    }

    fn collect_from(&mut self, now: Duration, end: End) {
        if self.endpoints[end.0].is_window_full() {
            return;
        }
        let Endpoint { socket: Some(socket), has_closed: false, .. } = &mut self.endpoints[end.0] else {
            return;
        };
        let mut bytes = Vec::with_capacity(4096);
        let is_open =
            socket.read_to_end(&mut bytes).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);

        if !bytes.is_empty() {
            self.digest.write(&bytes);
            self.send(now, end, Packet::Data(bytes));
        }
        if !is_open {
            self.endpoints[end.0].has_closed = true;
            self.send(now, end, Packet::Close);
        }
    }

    fn send(&mut self, now: Duration, from: End, packet: Packet) {
        let sender = &mut self.endpoints[from.0];
        if sender.stalled_since.is_none() {
            let latency = self.delay + Duration::from_micros(self.random.u64(LATENCY_MICROSECONDS));
            self.deliveries.insert((now + latency + TIME_PER_BYTE * packet.len() as u32, from));
        }
        sender.outbound.push_back(packet);
    }

    fn deliver(&mut self, now: Duration, from: End) -> Result<()> {
        if !self.has_link(from) {
            self.retransmit(now, from);
            return Ok(());
        }

        self.endpoints[from.0].stalled_since = None;
        while let Some(packet) = self.endpoints[from.0].outbound.pop_front() {
            let [sender, receiver] = self.endpoints.get_disjoint_mut([from.0, from.peer().0])?;
            let is_accepted = match (packet, &mut receiver.socket) {
                (Packet::Open, _) => self.establish(from)?,
                (Packet::Close, _) if receiver.has_closed && receiver.outbound.is_empty() => {
                    [sender, receiver].into_iter().for_each(Endpoint::abort);
                    true
                }
                (Packet::Reset, _) => {
                    [sender, receiver].into_iter().for_each(Endpoint::abort);
                    true
                }
                (_, None) => false,
                (Packet::Keepalive, Some(_)) => true,
                (Packet::Close, Some(socket)) => socket.shutdown(Shutdown::Write).is_ok(),
                (Packet::Data(mut bytes), Some(socket)) => match socket.write(&bytes) {
                    Err(error) if error.kind() != ErrorKind::WouldBlock => false,
                    result => {
                        let written = result.unwrap_or(0);
                        sender.delivered_bytes += written as u64;
                        if written < bytes.len() {
                            sender.outbound.push_front(Packet::Data(bytes.split_off(written)));
                            self.deliver_only_at(now + WINDOW_PROBE, from);
                            break;
                        }
                        true
                    }
                },
            };
            if !is_accepted {
                self.send(now, from.peer(), Packet::Reset);
            }
        }
        Ok(())
    }

    fn deliver_only_at(&mut self, time: Duration, from: End) {
        self.deliveries.retain(|(_, end)| *end != from);
        self.deliveries.insert((time, from));
    }

    fn retransmit(&mut self, now: Duration, from: End) {
        let sender = &mut self.endpoints[from.0];
        if sender.outbound.is_empty() {
            return;
        }

        let since = *sender.stalled_since.get_or_insert(now);
        let give_up_at = since + sender.timeout;
        if now < give_up_at {
            let backoff = (now - since + MIN_BACKOFF).min(MAX_BACKOFF);
            self.deliver_only_at(give_up_at.min(now + backoff), from);
        } else {
            sender.stalled_since = None;
            sender.abort();
        }
    }
}

fn listener_name(host: HostIndex, address: SocketAddrV4) -> rustix::io::Result<SocketAddrUnix> {
    SocketAddrUnix::new_abstract_name(format!("{address} on host {host}").as_bytes())
}
