//! The probe frames of guest networks.
//!
//! ```text
//! destination | source | VLAN tag (on a trunk) | EtherType | cookie | tag | padding
//! ```
//!
//! Each round has a new key. The cookie depends on it and on the receiver, so the kernel can drop all other traffic.
//! The tag also covers sender, VLAN and size, so a guest can neither forge a probe nor replay it elsewhere or later.

use crate::key::{Key, TAG_BYTES};
use crate::report::{Lost, Mac, Order, TapReport, Vlan};
use alloc::{collections::BTreeSet, vec::Vec};
use holdfast_types::HostId;

/// Local Experimental EtherType 1 (IEEE 802).
const ETHER_TYPE: [u8; 2] = [0x88, 0xb5];
const VLAN_TYPE: [u8; 2] = [0x81, 0x00];
const HEADER_BYTES: usize = 14;
const VLAN_BYTES: usize = 4;
const SMALL_PAYLOAD_BYTES: u16 = 46;
/// Number of frames in one round from which a tap counts as flooded. The kernel queues at least as many.
pub const MAX_FRAMES_PER_TAP: usize = 500;

/// The frames that a socket needs: those with these bytes at one of the offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pattern {
    pub bytes: [u8; 4],
    pub offsets: [usize; 2],
}

/// Returns the locally administered address of a host's probe tap. `cluster` keeps two clusters on one network apart.
pub fn probe_mac(cluster: &Key, network: u64, host: HostId) -> Mac {
    let salt = cluster.tag(&[b"mac", &network.to_be_bytes()]);
    let [high, low] = host.0.to_be_bytes();
    [0x06, salt[0], salt[1], salt[2], high, low]
}

/// A host's part in one round on one network.
#[derive(Clone, Copy, Debug)]
pub struct Prober {
    key: Key,
    network: u64,
    mac: Mac,
    mtu: u16,
}

impl Prober {
    /// Takes the key of the round, and the address from [`probe_mac`].
    pub fn new(key: Key, network: u64, mac: Mac, mtu: u16) -> Self {
        Self { key, network, mac, mtu }
    }

    pub fn pattern(&self) -> Pattern {
        Pattern { bytes: self.cookie(self.mac), offsets: [HEADER_BYTES, HEADER_BYTES + VLAN_BYTES] }
    }

    /// Returns the frames to send. A large frame precedes its small one, so that a full queue looks like no MTU fault.
    pub fn frames(&self, order: &Order) -> impl Iterator<Item = Vec<u8>> {
        probes(order).flat_map(move |(vlan, peer)| {
            [(true, self.mtu), (false, SMALL_PAYLOAD_BYTES)].map(|(is_large, payload)| {
                let to = self.mac_of(peer);
                let destination = if order.broadcast_to.contains(&peer) { [0xff; 6] } else { to };
                let mut frame = Vec::from(destination);
                frame.extend(self.body(self.mac, to, vlan, is_large));
                frame.resize(HEADER_BYTES + vlan.map_or(0, |_| VLAN_BYTES) + usize::from(payload), 0);
                frame
            })
        })
    }

    /// Compares the frames that have arrived with those that the peers were ordered to send.
    pub fn report(&self, order: &Order, frames: &[Vec<u8>]) -> TapReport {
        let bodies = BTreeSet::from_iter(frames.iter().filter_map(|frame| body_of(frame)));
        let missed = probes(order).filter_map(|(vlan, peer)| {
            let has = |is_large| bodies.contains(&self.body(self.mac_of(peer), self.mac, vlan, is_large));
            (!has(true)).then(|| (vlan, peer, if has(false) { Lost::Large } else { Lost::All }))
        });
        let missed = Vec::from_iter(missed);
        let is_certain = missed.is_empty() || frames.len() < MAX_FRAMES_PER_TAP;
        TapReport { mtu: self.mtu, missed: is_certain.then_some(missed) }
    }

    fn mac_of(&self, host: HostId) -> Mac {
        let [a, b, c, d, ..] = self.mac;
        let [high, low] = host.0.to_be_bytes();
        [a, b, c, d, high, low]
    }

    fn cookie(&self, to: Mac) -> [u8; 4] {
        let [a, b, c, d, ..] = self.key.tag(&[&to]);
        [a, b, c, d]
    }

    /// Returns a frame without its destination and padding.
    fn body(&self, from: Mac, to: Mac, vlan: Vlan, is_large: bool) -> Vec<u8> {
        let mut body = Vec::from(from);
        body.extend(vlan.into_iter().flat_map(|vlan| [VLAN_TYPE, vlan.to_be_bytes()]).flatten());
        body.extend(ETHER_TYPE.into_iter().chain(self.cookie(to)));
        body.extend(self.key.tag(&[&self.network.to_be_bytes(), &to, &[u8::from(is_large)], &body]));
        body
    }
}

fn probes(order: &Order) -> impl Iterator<Item = (Vlan, HostId)> {
    order.vlans.iter().flat_map(|vlan| order.peers.iter().map(|peer| (*vlan, *peer)))
}

/// Cuts a received frame to the form of [`Prober::body`]. A switch may have set a priority, which is dropped.
fn body_of(frame: &[u8]) -> Option<Vec<u8>> {
    let mut body = frame.get(6..12)?.to_vec();
    let mut rest = frame.get(12..)?;
    if let Some([high, low, inner @ ..]) = rest.strip_prefix(&VLAN_TYPE) {
        let vlan = [high & 0x0f, *low];
        if vlan != [0, 0] {
            body.extend(VLAN_TYPE.into_iter().chain(vlan));
        }
        rest = inner;
    }
    body.extend(rest.get(..ETHER_TYPE.len() + 4 + TAG_BYTES)?);
    Some(body)
}
