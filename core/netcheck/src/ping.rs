//! Pings of several sizes on the storage network.
//!
//! They are UDP datagrams, because the faults that they find break the hosts' connections. An answer is always small,
//! so a lost large ping shows the direction. Each datagram names its sender's device and the rival for its address,
//! because the leader may be unable to ask that host.
//!
//! ```text
//! tag | is answer | from | to | round | size | rival's MAC | device | padding
//! ```

use crate::key::{Key, TAG_BYTES};
use crate::report::{FailingPath, HostReport, Lost, Mac, Streak};
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use holdfast_types::HostId;

/// Size of the smallest ping. All sizes include the IP and UDP headers.
const SMALL_BYTES: u16 = 128;
/// The usual MTUs, which are tried on a path that drops full-size pings.
const USUAL_MTUS: [u16; 6] = [8000, 4000, 1500, 1450, 1400, 1280];
const DEVICE_BYTES: usize = 15;
const BODY_BYTES: usize = 21 + DEVICE_BYTES;
/// Number of rounds for which a peer's last ping counts. The rounds of two hosts are not in step.
const HEARD_ROUNDS: u8 = 2;

#[derive(Clone, Debug, Default)]
struct Peer {
    /// The sizes of this round's largest ping, and of the largest one that was answered.
    sent: u16,
    answered: u16,
    /// Number of rounds for which the peer still counts as running.
    heard: u8,
    /// The round of the peer's last ping.
    last_round: Option<u64>,
    is_reached: bool,
    failing: Option<FailingPath>,
    device: String,
    rival: Option<Mac>,
}

impl Peer {
    /// Counts the peer as running once it has lasted from one round to another. A daemon in a crash loop sends a ping at
    /// each start, and is dead when it should answer. Each start begins with a distant round.
    fn hear_ping(&mut self, round: u64) {
        let since_last = self.last_round.replace(round).map(|last| round.wrapping_sub(last));
        if since_last.is_some_and(|rounds| (1..=u64::from(HEARD_ROUNDS)).contains(&rounds)) {
            self.heard = HEARD_ROUNDS;
        }
    }

    fn end_round(&mut self) {
        let lost = match self.answered {
            // The peer's own pings arrive, so it runs and would answer. The pings to it must be lost.
            0 => (self.heard > 0).then_some(Lost::All),
            size => (size < self.sent).then_some(Lost::Large),
        };
        let before = self.failing.take().map(|path| path.streak);
        self.failing = lost.map(|lost| FailingPath {
            streak: Streak::after(before, lost),
            mtu: self.sent,
            passes: self.answered,
        });
        self.is_reached = self.answered > SMALL_BYTES && lost.is_none();
        self.heard = self.heard.saturating_sub(1);
    }
}

/// A host's pings to all other hosts.
#[derive(Clone, Debug)]
pub struct Pinger {
    key: Key,
    me: HostId,
    header_bytes: u16,
    round: u64,
    device: String,
    rival: Option<Mac>,
    peers: BTreeMap<HostId, Peer>,
}

impl Pinger {
    pub fn new(key: Key, me: HostId, is_ipv4: bool) -> Self {
        let header_bytes = if is_ipv4 { 28 } else { 48 };
        Self { key, me, header_bytes, round: 0, device: String::new(), rival: None, peers: BTreeMap::new() }
    }

    /// Sets the device that has this host's address, and the machine that has the address too.
    pub fn describe(&mut self, device: String, rival: Option<Mac>) {
        self.device = device;
        self.rival = rival;
    }

    /// Begins a round with a number that was not used before. Takes the MTU of the route to each peer, and returns the
    /// datagrams to send.
    pub fn begin_round(&mut self, round: u64, mtus: &BTreeMap<HostId, u16>) -> Vec<(HostId, Vec<u8>)> {
        self.round = round;
        self.peers.retain(|host, _| mtus.contains_key(host));
        let mut pings = Vec::new();
        for (host, mtu) in mtus {
            let peer = self.peers.entry(*host).or_default();
            peer.end_round();
            // Large pings to dead hosts would wait for ARP, and fill the socket's buffer.
            let largest = if peer.answered > 0 { SMALL_BYTES.max(*mtu) } else { SMALL_BYTES };
            peer.sent = largest;
            peer.answered = 0;
            let usual = USUAL_MTUS.into_iter().filter(|_| peer.failing.is_some());
            let smaller = usual.chain([SMALL_BYTES]).filter(|size| *size < largest);
            pings.extend([largest].into_iter().chain(smaller).map(|size| (*host, size)));
        }
        pings.into_iter().map(|(to, size)| (to, self.datagram(false, to, round, size))).collect()
    }

    /// Takes a datagram, and returns the answer to it with its recipient.
    pub fn receive(&mut self, datagram: &[u8]) -> Option<(HostId, Vec<u8>)> {
        let (tag, rest) = datagram.split_first_chunk::<TAG_BYTES>()?;
        let body = rest.first_chunk::<BODY_BYTES>()?;
        let number = |at: usize| u16::from_be_bytes([body[at], body[at + 1]]);
        let from = HostId(number(1));
        let to = HostId(number(3));
        let size = number(13);
        let round = u64::from_be_bytes(*body[5..].first_chunk()?);
        let is_genuine = u128::from_be_bytes(*tag) == u128::from_be_bytes(self.key.tag(&[body]));
        let peer = self.peers.get_mut(&from).filter(|_| is_genuine && to == self.me)?;
        peer.rival = body[15..].first_chunk().copied().filter(|mac| *mac != [0; 6]);
        peer.device = String::from_utf8_lossy(&body[21..]).trim_end_matches('\0').into();
        if body[0] == 0 {
            peer.hear_ping(round);
            return Some((from, self.datagram(true, from, round, size)));
        }
        match round == self.round {
            true => peer.answered = peer.answered.max(size),
            // A late answer shows that the peer is slow, but that the path works.
            false => peer.failing = None,
        }
        None
    }

    /// Returns the storage device of each host that has named one.
    pub fn devices(&self) -> impl Iterator<Item = (HostId, String)> {
        let all =
            self.peers.iter().map(|(host, peer)| (*host, &peer.device)).chain([(self.me, &self.device)]);
        all.filter(|(_, device)| !device.is_empty()).map(|(host, device)| (host, device.clone()))
    }

    /// Reports on the last round. Unanswered pings count only if the heartbeats have no direct path either, because
    /// a firewall may block only UDP.
    pub fn report(&self, has_direct_path: impl Fn(HostId) -> bool) -> HostReport {
        let mut report = HostReport::default();
        report.rivals.extend(self.rival.map(|mac| (self.me, mac)));
        for (host, peer) in &self.peers {
            let failing = peer
                .failing
                .clone()
                .filter(|path| path.streak.lost == Lost::Large || !has_direct_path(*host));
            report.failing.extend(failing.map(|path| (*host, path)));
            report.reaches.extend(peer.is_reached.then_some(*host));
            report.rivals.extend(peer.rival.filter(|_| peer.heard > 0).map(|mac| (*host, mac)));
        }
        let is_named = |host: &HostId| {
            self.peers.get(host).is_none_or(|peer| peer.failing.is_some() || peer.rival.is_some())
        };
        report.devices = self.devices().filter(|(host, _)| is_named(host)).collect();
        report
    }

    fn datagram(&self, is_answer: bool, to: HostId, round: u64, size: u16) -> Vec<u8> {
        let mut body = Vec::from([u8::from(is_answer)]);
        body.extend([self.me.0, to.0].into_iter().flat_map(u16::to_be_bytes));
        body.extend(round.to_be_bytes().into_iter().chain(size.to_be_bytes()));
        body.extend(self.rival.unwrap_or_default().into_iter().chain(self.device.bytes()));
        body.resize(BODY_BYTES, 0);
        let mut datagram = [&self.key.tag(&[&body])[..], &body].concat();
        if !is_answer {
            datagram.resize(usize::from(size - self.header_bytes), 0);
        }
        datagram
    }

    /// Replaces the key that authenticates pings.
    pub fn set_key(&mut self, key: Key) {
        self.key = key;
    }
}
