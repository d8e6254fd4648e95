//! The hello exchange that follows the TLS handshake between hosts.
//!
//! The connecting host sends 18 bytes with the connection's purpose, its host ID and its daemon incarnation.
//! The ID must match its certificate. The peer replies with 8 bytes that accept the connection or give the
//! reason for rejecting it.

use holdfast_types::{HostId, PeerPath, ProcessIncarnation};
use std::fmt;
use std::net::SocketAddr;

/// Version of the protocol between hosts, including the frames. The hello and its answer each name the sender's
/// version, and the connection uses the lower one.
pub const WIRE_VERSION: u16 = 9;
/// The earliest version that this build can still use.
const FIRST_WIRE_VERSION: u16 = 9;
const HELLO_MAGIC: [u8; 4] = *b"HFhi";
const ANSWER_MAGIC: [u8; 4] = *b"HFok";
/// Offset of a host's data port from its main port.
pub const DATA_PORT_OFFSET: u16 = 1;
/// Size of an encoded hello.
pub const HELLO_BYTES: usize = 18;
/// Size of an encoded response to a hello.
pub const ANSWER_BYTES: usize = 8;

/// The kind of traffic on a connection. Each kind has its own connection to avoid head-of-line blocking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Purpose {
    /// The I/O of initiators: appends, acknowledgements, forwarded requests.
    Data,
    /// Resync data.
    Bulk,
    /// Consensus and proposals.
    Control,
    /// Heartbeats, and nothing that could delay them.
    Heartbeat,
    /// A connection that the accepting host forwards to a third host.
    Relay,
    /// The serial console of a VM.
    Console,
    /// The memory of a migrating VM.
    Memory,
    /// The screen of a VM.
    Screen,
    /// Zeros that measure the speed of a link.
    Throughput,
}

impl Purpose {
    pub const ALL: [Purpose; 9] = [
        Purpose::Data,
        Purpose::Bulk,
        Purpose::Control,
        Purpose::Heartbeat,
        Purpose::Relay,
        Purpose::Console,
        Purpose::Memory,
        Purpose::Screen,
        Purpose::Throughput,
    ];

    /// Returns the address for this purpose, given a host's main address. `Data` and `Bulk` use a separate
    /// port.
    pub fn address(self, host: SocketAddr) -> Option<SocketAddr> {
        let offset = if matches!(self, Purpose::Data | Purpose::Bulk) { DATA_PORT_OFFSET } else { 0 };
        Some(SocketAddr::new(host.ip(), host.port().checked_add(offset)?))
    }

    pub(crate) const fn code(self) -> u8 {
        match self {
            Purpose::Data => 1,
            Purpose::Bulk => 2,
            Purpose::Control => 3,
            Purpose::Heartbeat => 4,
            Purpose::Relay => 5,
            Purpose::Console => 6,
            Purpose::Memory => 7,
            Purpose::Screen => 8,
            Purpose::Throughput => 9,
        }
    }
    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|p| p.code() == code)
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Purpose::Data => "data",
            Purpose::Bulk => "bulk",
            Purpose::Control => "control",
            Purpose::Heartbeat => "heartbeat",
            Purpose::Relay => "relay",
            Purpose::Console => "console",
            Purpose::Memory => "memory",
            Purpose::Screen => "screen",
            Purpose::Throughput => "throughput",
        })
    }
}

/// The first message from the connecting host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    pub purpose: Purpose,
    /// The connecting host.
    pub host: HostId,
    /// The connecting host's daemon incarnation.
    pub incarnation: ProcessIncarnation,
    /// The kind of path that the connection takes: direct or relayed.
    pub path: PeerPath,
}

/// The reason why a hello cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadHello {
    /// The bytes are not a hello.
    Garbage,
    /// The peer's protocol version is too old.
    Version(u16),
    /// An unknown purpose, presumably from a newer version.
    Purpose(u8),
}

impl Hello {
    pub fn encode(&self) -> [u8; HELLO_BYTES] {
        let mut out = [0; HELLO_BYTES];
        out[0..4].copy_from_slice(&HELLO_MAGIC);
        out[4..6].copy_from_slice(&WIRE_VERSION.to_le_bytes());
        out[6] = self.purpose.code();
        out[7] = u8::from(self.path == PeerPath::Relayed);
        out[8..10].copy_from_slice(&self.host.0.to_le_bytes());
        out[10..18].copy_from_slice(&self.incarnation.0.to_le_bytes());
        out
    }

    pub fn decode(bytes: &[u8; HELLO_BYTES]) -> Result<Self, BadHello> {
        let path = match bytes[7] {
            0 => PeerPath::Direct,
            1 => PeerPath::Relayed,
            _ => return Err(BadHello::Garbage),
        };
        if bytes[0..4] != HELLO_MAGIC {
            return Err(BadHello::Garbage);
        }
        let version = u16::from_le_bytes([bytes[4], bytes[5]]);
        if version < FIRST_WIRE_VERSION {
            return Err(BadHello::Version(version));
        }
        let purpose = Purpose::from_code(bytes[6]).ok_or(BadHello::Purpose(bytes[6]))?;
        let mut incarnation = [0; 8];
        incarnation.copy_from_slice(&bytes[10..18]);
        Ok(Hello {
            purpose,
            host: HostId(u16::from_le_bytes([bytes[8], bytes[9]])),
            incarnation: ProcessIncarnation(u64::from_le_bytes(incarnation)),
            path,
        })
    }
}

/// The response to a hello or to a relay request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HelloResponse {
    /// The connection is accepted.
    Welcome,
    /// The responder uses this protocol version instead.
    OtherVersion(u16),
    /// The certificate and the hello name different hosts.
    OtherHost,
    /// The hello was invalid for another reason.
    Garbage,
    /// The connecting host is not a cluster member, or its key does not match.
    NotAMember,
    /// The relay cannot forward the connection to the requested host.
    Unreachable,
    /// The connecting host was expelled or removed.
    Removed,
}

impl HelloResponse {
    pub fn encode(self) -> [u8; ANSWER_BYTES] {
        let (code, version) = match self {
            HelloResponse::Welcome => (0u8, WIRE_VERSION),
            HelloResponse::OtherVersion(v) => (1, v),
            HelloResponse::OtherHost => (2, WIRE_VERSION),
            HelloResponse::Garbage => (3, WIRE_VERSION),
            HelloResponse::NotAMember => (4, WIRE_VERSION),
            HelloResponse::Unreachable => (5, WIRE_VERSION),
            HelloResponse::Removed => (6, WIRE_VERSION),
        };
        let v = version.to_le_bytes();
        [ANSWER_MAGIC[0], ANSWER_MAGIC[1], ANSWER_MAGIC[2], ANSWER_MAGIC[3], v[0], v[1], code, 0]
    }

    /// Decodes a response. Returns `None` if the bytes are invalid.
    pub fn decode(bytes: &[u8; ANSWER_BYTES]) -> Option<Self> {
        if bytes[0..4] != ANSWER_MAGIC || bytes[7] != 0 {
            return None;
        }
        match bytes[6] {
            0 => Some(HelloResponse::Welcome),
            1 => Some(HelloResponse::OtherVersion(u16::from_le_bytes([bytes[4], bytes[5]]))),
            2 => Some(HelloResponse::OtherHost),
            3 => Some(HelloResponse::Garbage),
            4 => Some(HelloResponse::NotAMember),
            5 => Some(HelloResponse::Unreachable),
            6 => Some(HelloResponse::Removed),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hello_round_trips() {
        for purpose in Purpose::ALL {
            for path in [PeerPath::Direct, PeerPath::Relayed] {
                let hello =
                    Hello { purpose, host: HostId(513), incarnation: ProcessIncarnation(1 << 40), path };
                assert_eq!(Hello::decode(&hello.encode()), Ok(hello));
            }
        }
    }

    #[test]
    fn a_later_version_is_welcome_and_an_earlier_one_or_another_shape_is_refused_by_name() {
        let hello = Hello {
            purpose: Purpose::Data,
            host: HostId(1),
            incarnation: ProcessIncarnation(1),
            path: PeerPath::Direct,
        };
        let mut later = hello.encode();
        later[4] = 99;
        assert_eq!(Hello::decode(&later), Ok(hello));
        assert_eq!(HelloResponse::decode(b"HFok\x63\0\0\0"), Some(HelloResponse::Welcome));
        let mut earlier = hello.encode();
        earlier[4] = 8;
        assert_eq!(Hello::decode(&earlier), Err(BadHello::Version(8)));
        let mut purpose = hello.encode();
        purpose[6] = 77;
        assert_eq!(Hello::decode(&purpose), Err(BadHello::Purpose(77)));
        let mut path = hello.encode();
        path[7] = 2;
        assert_eq!(Hello::decode(&path), Err(BadHello::Garbage));
        assert_eq!(Hello::decode(&[0x16; HELLO_BYTES]), Err(BadHello::Garbage));
    }

    #[test]
    fn an_answer_round_trips() {
        let all = [
            HelloResponse::Welcome,
            HelloResponse::OtherVersion(7),
            HelloResponse::OtherHost,
            HelloResponse::Garbage,
            HelloResponse::NotAMember,
            HelloResponse::Unreachable,
            HelloResponse::Removed,
        ];
        for answer in all {
            assert_eq!(HelloResponse::decode(&answer.encode()), Some(answer));
        }
        assert_eq!(HelloResponse::decode(b"HTTP/1.1"), None);
    }
}
