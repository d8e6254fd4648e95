//! Finds another machine that answers for this host's address, with ARP probes (RFC 5227 2.1.1) or duplicate address
//! detection (RFC 4862 5.4.2). Neither changes any machine's neighbour table.

use crate::{Mac, Pattern};
use alloc::vec::Vec;
use core::net::IpAddr;

const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Offsets in a frame: the sender of an ARP message, and the target of a neighbour advertisement.
const ARP_SENDER: usize = 28;
const NEIGHBOUR_TARGET: usize = 62;
/// Bit mask of the recent rounds that count. Another machine must have answered in two of them to be reported.
const RECENT_ROUNDS: u8 = 0b1111;

/// The recent answers to the probes that a host sends for its own address.
#[derive(Clone, Debug)]
pub struct AddressWatch {
    address: IpAddr,
    rival: Option<Mac>,
    /// A bit for each round in which a rival answered, the latest round lowest.
    answered: u8,
}

impl AddressWatch {
    pub fn new(address: IpAddr) -> Self {
        Self { address, rival: None, answered: 0 }
    }

    pub fn ether_type(&self) -> u16 {
        if self.address.is_ipv4() { ARP } else { IPV6 }
    }

    pub fn pattern(&self) -> Pattern {
        match self.address {
            IpAddr::V4(address) => Pattern { bytes: address.octets(), offsets: [ARP_SENDER; 2] },
            IpAddr::V6(address) => {
                let [.., a, b, c, d] = address.octets();
                Pattern { bytes: [a, b, c, d], offsets: [NEIGHBOUR_TARGET + 12; 2] }
            }
        }
    }

    /// Returns the frame that asks for this host's address.
    ///
    /// It is an ARP probe for IPv4, and a neighbour solicitation for IPv6. Both leave the sender's IP address zero.
    pub fn probe(&self, mac: Mac) -> Vec<u8> {
        let ether_type = self.ether_type().to_be_bytes();
        match self.address {
            IpAddr::V4(address) => {
                // The fields are: Ethernet, IPv4, the lengths of their addresses, and the operation "request".
                let request = [0, 1, 8, 0, 6, 4, 0, 1];

                // The frame is broadcast. The ten zeros are the sender's IP address and the target's MAC address.
                [&[0xff; 6][..], &mac, &ether_type, &request, &mac, &[0; 10], &address.octets()].concat()
            }
            IpAddr::V6(address) => {
                // The solicitation goes to the target's solicited-node multicast group.
                let target @ [.., a, b, c] = address.octets();
                let group = [0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c];

                // The header holds version 6, a payload length of 24, the protocol, and a hop limit of 255.
                let header = [0x60, 0, 0, 0, 0, 24, ICMPV6, 255];
                let [high, low] =
                    checksum(&[&group[..], &[0, 24, 0, ICMPV6, SOLICITATION, 0], &target].concat());
                let message = [SOLICITATION, 0, high, low, 0, 0, 0, 0];

                // The frame goes to the group's multicast MAC address. The 16 zeros are the source address.
                [
                    &[0x33, 0x33, 0xff, a, b, c][..],
                    &mac,
                    &ether_type,
                    &header,
                    &[0; 16],
                    &group,
                    &message,
                    &target,
                ]
                .concat()
            }
        }
    }

    /// Ends a round with the frames that have arrived. Any of this host's own devices may answer too.
    pub fn observe(&mut self, frames: &[Vec<u8>], is_own: impl Fn(Mac) -> bool) {
        let rival = frames.iter().filter_map(|frame| self.claimant(frame)).find(|mac| !is_own(*mac));
        self.answered = (self.answered << 1 | u8::from(rival.is_some())) & RECENT_ROUNDS;
        self.rival = rival.or(self.rival);
    }

    pub fn rival(&self) -> Option<Mac> {
        self.rival.filter(|_| self.answered.count_ones() >= 2)
    }

    fn claimant(&self, frame: &[u8]) -> Option<Mac> {
        let has = |at: usize, bytes: &[u8]| frame.get(at..).is_some_and(|rest| rest.starts_with(bytes));
        let at = match self.address {
            IpAddr::V4(address) => has(ARP_SENDER, &address.octets()).then_some(ARP_SENDER - 6),
            IpAddr::V6(address) => {
                (has(20, &[ICMPV6]) && has(54, &[ADVERTISEMENT]) && has(NEIGHBOUR_TARGET, &address.octets()))
                    .then_some(6)
            }
        };
        frame.get(at?..)?.first_chunk().copied()
    }
}

/// Computes the Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let sum = bytes.as_chunks().0.iter().fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    });
    (!sum).to_be_bytes()
}
