//! The launch parameters of a QEMU process. They are stored in the process's directory, so that a restarted
//! daemon can identify the process. The next build must read them too, so a new field needs `#[serde(default)]`.

use alloc::{format, string::String, vec::Vec};
use holdfast_settings::{CDROM_DRIVES, DiskSettings, InterfaceModel, InterfaceSettings, Port, Vlans};
use serde::{Deserialize, Serialize};

/// The parameters for one start of a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// The VM's name, visible to the guest.
    pub name: String,
    /// The hardware UUID that the guest sees. It stays the same across restarts.
    #[serde(with = "as_text")]
    pub uuid: u128,
    /// The value of the `vmgenid` device, by which the guest notices a rollback.
    #[serde(with = "as_text")]
    pub generation_id: u128,
    /// The ID of this start, unique among all starts of all VMs. This is not a PID.
    pub process: u64,
    /// A number that lets the guest tell its starts apart, passed to it through `fw_cfg`. The daemon sets it
    /// to the ID of the process.
    pub generation: u64,
    pub cpus: u16,
    /// Number of CPUs in each socket, or 0 for one socket.
    #[serde(default)]
    pub cores_per_socket: u16,
    pub memory_mib: u32,
    pub firmware: Firmware,
    /// The NBD export that stores the state of the guest's TPM 2.0, if it has one.
    #[serde(default)]
    pub tpm: Option<String>,
    /// QEMU's machine type, such as `pc-q35-7.2`. `None` selects the newest type that this QEMU supports.
    pub machine: Option<String>,
    pub disks: Vec<LaunchDisk>,
    /// The CD-ROM drives. Empty ones exist too, because a drive cannot be hot-plugged.
    pub cdroms: [Medium; CDROM_DRIVES],
    pub interfaces: Vec<LaunchInterface>,
    /// The boot order. If empty, the disks are tried in list order.
    pub boot: Vec<Boot>,
    /// True if the process is a migration target. It waits for the guest's state and stays paused until
    /// resumed.
    pub incoming: bool,
    /// True for hardware virtualisation, false for CPU emulation.
    pub kvm: bool,
    /// True if the guest is Windows.
    pub windows: bool,
    /// True if the host's kernel moves the packets of virtio interfaces on taps (vhost-net).
    pub vhost: bool,
    /// QEMU's CPU model, and the flags to add to it. `None` gives the guest all features of the host.
    #[serde(default)]
    pub cpu: Option<(String, Vec<String>)>,
}

/// The firmware that a guest boots with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Firmware {
    /// SeaBIOS, which ships with QEMU.
    #[default]
    Bios,
    /// UEFI, loaded from files on the host.
    Uefi {
        /// Path of the read-only firmware code.
        code: String,
        /// The NBD export that stores this VM's own UEFI variables.
        variables: String,
        /// True if the firmware starts only signed boot loaders.
        #[serde(default)]
        secure_boot: bool,
    },
}

/// A disk, backed by an NBD export on the socket [`crate::DISKS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchDisk {
    /// The slot, from 0 to 15.
    /// A guest may identify a disk by its slot, so adding or removing other disks does not change it.
    pub slot: u8,
    /// The name of the NBD export.
    pub export: String,
    /// The serial number that the guest sees, at most 20 bytes.
    pub serial: String,
    /// QEMU gets the limits through its monitor, before the guest runs.
    #[serde(flatten)]
    pub settings: DiskSettings,
    /// The physical block size in bytes. `None` leaves QEMU's 512.
    #[serde(default)]
    pub physical_block_size: Option<u16>,
    /// True if some blocks may be permanently unreadable. The guest then gets I/O errors, because a pause would never end.
    #[serde(default)]
    pub reports_errors: bool,
    /// True if QEMU may have other limits than those in `settings`.
    #[serde(default)]
    pub has_pending_limits: bool,
}

/// The content of a CD-ROM drive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Medium {
    #[default]
    Empty,
    /// An NBD export, and the number of the request that last inserted it.
    Image { export: String, insertion: u64 },
    /// A change has begun, so the drive may have the old medium, the new one, or none.
    Changing,
}

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchInterface {
    /// The slot, from 0 to 9. Guests derive interface names from it.
    pub slot: u8,
    pub mac: [u8; 6],
    pub network: LaunchNetwork,
    /// Number of pairs of queues, if the adapter has several.
    #[serde(default)]
    pub queues: Option<u16>,
    #[serde(flatten)]
    pub settings: InterfaceSettings,
    /// True if the network or the settings may not be in effect yet.
    pub is_pending: bool,
    /// True if the adapter must be unplugged even if it is wanted, because it has lost its backend.
    pub is_unplugging: bool,
}

/// Limit on an adapter's pairs of queues. Each costs a thread of vhost-net, and buffers in the guest.
const MAX_QUEUES: u16 = 8;

impl LaunchInterface {
    /// Gives the adapter a pair of queues for each of the guest's CPUs, if it can have several.
    ///
    /// Both ends of a migration need the same number, so it must not depend on the host.
    #[must_use]
    pub fn with_queues_for(self, cpus: u16) -> Self {
        let is_able = self.settings.model == InterfaceModel::Virtio
            && matches!(self.network, LaunchNetwork::Tap { .. });
        Self { queues: (is_able && cpus > 1).then_some(cpus.min(MAX_QUEUES)), ..self }
    }

    /// Returns the interface's port on a bridge, or `None` on the user-mode network.
    pub fn port(&self) -> Option<Port> {
        let LaunchNetwork::Tap { name, bridge, vlans } = self.network.clone() else { return None };
        Some(Port { name, mac: self.mac, bridge, vlans, settings: self.settings.port.clone() })
    }
}

/// The network backend of an interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LaunchNetwork {
    /// QEMU's user-mode network. The guest gets an address but is not reachable from outside.
    User {
        /// True if the guest can reach everything that its QEMU process can, including services on the host's
        /// loopback. If false, the guest is isolated.
        is_open: bool,
    },
    /// A tap device on a bridge of the host.
    Tap {
        name: String,
        /// The bridge that the tap is attached to.
        bridge: String,
        vlans: Vlans,
    },
}

impl Default for LaunchNetwork {
    fn default() -> Self {
        Self::User { is_open: false }
    }
}

/// A boot device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Boot {
    /// The disk at this position of [`Launch::disks`].
    Disk(usize),
    /// The drive at this position of [`Launch::cdroms`].
    Cdrom(usize),
    /// The interface at this position of [`Launch::interfaces`].
    Interface(usize),
}

/// Returns a tap name that is unique across processes. Device names are limited to 15 bytes.
pub fn tap_name(process: u64, slot: u8) -> String {
    format!("hft{process:x}-{slot:x}")
}

/// Formats a UUID in the usual hyphenated form.
pub fn uuid_text(uuid: u128) -> String {
    let [a, b, c, d, e] =
        [uuid >> 96, uuid >> 80 & 0xffff, uuid >> 64 & 0xffff, uuid >> 48 & 0xffff, uuid & 0xffff_ffff_ffff];
    format!("{a:08x}-{b:04x}-{c:04x}-{d:04x}-{e:012x}")
}

/// Serialises a UUID as a string, because JSON parsers do not expect 128-bit numbers.
mod as_text {
    use alloc::string::String;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(uuid: &u128, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&super::uuid_text(*uuid))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u128, D::Error> {
        let text = String::deserialize(from)?;
        u128::from_str_radix(&text.replace('-', ""), 16).map_err(D::Error::custom)
    }
}
