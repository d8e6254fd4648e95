//! Identifier types. IDs of persistent objects are never reused, and an address never serves as an identity.

use alloc::string::String;
use core::fmt;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// ID of a cluster, generated randomly by `init`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

/// ID of a host. Assigned from 1 in join order and never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HostId(pub u16);

/// SHA-256 of a host's public key. Distinguishes the host from any other peer that presents a certificate
/// with its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct KeyHash(pub [u8; 32]);

/// Incarnation number of a host's daemon. The control plane increments it at each start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProcessIncarnation(pub u64);

/// ID of a disk, generated randomly when the disk is formatted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct DiskId(pub u128);

/// Incarnation number of a disk's content. A disk gets a new incarnation when it is wiped, loses acknowledged
/// data or fails a flush. The disk is then in no in-sync set until a grant lists it (replication.md H5, H20,
/// H21).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DiskIncarnation(pub u32);

/// ID of a volume. Assigned by the control plane from 1 and never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VolumeId(pub u64);

/// ID of a VM. Assigned by the control plane from 1 and never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VmId(pub u64);

/// ID of a VM process. Each start and each migration attempt gets a new ID, which is never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProcessId(pub u64);

impl ProcessId {
    /// An ID that no process has. A volume whose writer is `NOBODY` cannot be written.
    pub const NOBODY: ProcessId = ProcessId(0);
}

/// ID of a segment, which is a fixed-size slice of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentId {
    pub volume: VolumeId,
    /// Index within the volume. The segment starts at byte `index * SEGMENT_BYTES`.
    pub index: u32,
}

/// Incarnation number of a segment's content. Volumes cannot shrink at present. If they could, a truncated
/// segment would need a new incarnation, so that growing the volume again exposes no old data (replication.md
/// H19).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentIncarnation(pub u32);

/// A specific incarnation of a segment. Stores and messages always use this key instead of the bare ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentKey {
    pub segment: SegmentId,
    pub incarnation: SegmentIncarnation,
}

/// A reference to a segment's copy on a specific disk incarnation. The in-sync set S consists of these
/// references.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaRef {
    pub host: HostId,
    pub disk: DiskId,
    pub incarnation: DiskIncarnation,
}

/// An incarnation of a host's gateway. Request sequence numbers and fences are scoped to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GatewayId {
    pub host: HostId,
    /// The gateway's incarnation number. A fenced gateway obtains a new number from the control plane.
    pub incarnation: ProcessIncarnation,
}

impl GatewayId {
    /// Returns the range of all earlier incarnations of the same host's gateway.
    pub fn earlier_incarnations(self) -> core::ops::Range<Self> {
        Self { host: self.host, incarnation: ProcessIncarnation(0) }..self
    }
}

/// ID of an initiator's session (an iSCSI nexus or an NBD connection). Unique within a gateway incarnation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub u64);

/// ID of an initiator's socket in the shell. Unique within the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// ID of a request to a segment. All retries use the same ID and get the same reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    pub gateway: GatewayId,
    /// Sequence number that the gateway assigns per segment, starting at 1.
    pub seq: u64,
}

macro_rules! hex_id {
    ($t:ident) => {
        impl fmt::Display for $t {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }
        impl fmt::Debug for $t {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({:08x})", stringify!($t), self.0 >> 96)
            }
        }
    };
}
hex_id!(ClusterId);
hex_id!(DiskId);

/// Parses a SHA-256 hash from 64 hexadecimal digits.
pub fn hash_from_hex(text: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    hex::decode_to_slice(text, &mut hash).ok()?;
    Some(hash)
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
impl fmt::Debug for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyHash({:02x}{:02x}..)", self.0[0], self.0[1])
    }
}
impl Serialize for KeyHash {
    /// Writes 64 hexadecimal digits in human-readable formats, and raw bytes otherwise.
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() { s.collect_str(self) } else { self.0.serialize(s) }
    }
}
impl<'d> Deserialize<'d> for KeyHash {
    fn deserialize<D: Deserializer<'d>>(d: D) -> Result<Self, D::Error> {
        if !d.is_human_readable() {
            return <[u8; 32]>::deserialize(d).map(Self);
        }
        let text = String::deserialize(d)?;
        let hash = hash_from_hex(&text);
        hash.map(Self).ok_or_else(|| D::Error::custom("not a SHA-256 of 64 hexadecimal digits"))
    }
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
impl fmt::Display for VmId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.volume, self.index)
    }
}
