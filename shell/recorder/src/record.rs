//! The record types. Add new kinds and fields only at the end, so that older versions can skip them.

use crate::stats::Sums;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;

/// A timestamped entry in the flight recorder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The host's wall-clock time, in milliseconds since 1970.
    pub at_ms: u64,
    pub data: RecordData,
}

/// The payload of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordData {
    /// Host-wide measurements.
    Vitals(Vitals),
    /// Heartbeat statistics for the other hosts.
    Peers(Vec<Peer>),
    /// The state of a network interface, recorded on change and periodically.
    Link(Link),
    /// Activity of the block devices that were not idle.
    Disks(Vec<DiskUse>),
    /// A kernel log message.
    Kernel(KernelMessage),
    /// Number of kernel messages dropped by the rate limit.
    KernelLeftOut(u32),
    /// Volume I/O that this host served to initiators during one minute.
    Volumes {
        /// The minute that this record covers, in minutes since 1970.
        minute: u64,
        /// I/O counters of each volume that was active in this minute. A long list is split over several
        /// records. A minute without I/O gets one record with an empty list.
        uses: Vec<VolumeUse>,
    },
    /// Resource use of the VMs on this host during one minute.
    Vms {
        /// The minute that this record covers, in minutes since 1970.
        minute: u64,
        /// The VMs running on this host.
        uses: Vec<VmUse>,
    },
    /// A part of the totals of the hour that begins at the record's time. Only the archive has such records.
    Hour(Box<HourPart>),
}

/// A part of an hour's totals that fits into a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HourPart {
    /// The boot ID and the uptime at the hour's first minute. They tell hours apart if the clock repeats a time.
    pub begun: (u32, u64),
    /// The position among the hour's parts.
    pub number: usize,
    /// The host's own totals. They are zero except in the first part.
    pub host: Sums,
    pub volumes: Vec<VolumeUse>,
    pub vms: Vec<VmUse>,
}

/// Host-wide measurements, taken once per second. The CPU and pressure shares cover the preceding second and
/// are in thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// First 32 bits of the kernel's random boot ID. A change means that the host rebooted.
    pub boot: u32,
    /// Host uptime (`CLOCK_BOOTTIME`) in milliseconds. A jump of `Record::at_ms` relative to this value means
    /// that the wall clock was changed.
    pub up_ms: u64,
    /// Value of `up_ms` when the daemon started. A change within one boot means that the daemon restarted.
    pub started_ms: u64,
    /// Sequence number of the next kernel message to read. A restarted daemon resumes reading there.
    pub next_message: u64,
    /// The load average of the last minute, in hundredths.
    pub load: u32,
    /// Share of CPU time spent working, in thousandths.
    pub busy: u16,
    /// Share of CPU time spent idle while waiting for I/O, in thousandths.
    pub waiting: u16,
    /// Available memory, in MiB.
    pub memory_free_mib: u32,
    /// Swap in use, in MiB.
    pub swap_used_mib: u32,
    /// Share of time in which at least one task waited for a CPU, in thousandths.
    pub cpu_pressure: u16,
    /// Share of time in which at least one task waited for I/O, in thousandths.
    pub io_pressure: u16,
    /// Share of time in which at least one task waited for memory, in thousandths.
    pub memory_pressure: u16,
    /// Free space in the file system of the data directory, in MiB.
    pub room_mib: u32,
    /// Number of one-second samples dropped since the daemon started, because the disk that holds the
    /// recorder's file was unresponsive for too long.
    pub lost: u32,
}

/// Heartbeat statistics for another host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Host ID.
    pub host: u16,
    /// Milliseconds since the host's last heartbeat. `None` if none has arrived since this daemon started.
    pub silent_ms: Option<u64>,
    /// Number of heartbeat packets sent to the host since this daemon started.
    pub sent: u64,
    /// Number of sent heartbeat packets that were lost.
    pub lost: u64,
}

/// The state of a network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub name: String,
    /// True if the interface has a carrier.
    pub up: bool,
    /// Packets with errors so far, in and out.
    pub errors: u64,
    /// Packets dropped so far, in and out.
    pub dropped: u64,
}

/// The activity of a block device during the preceding second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Device name, as in /proc/diskstats.
    pub name: String,
    /// True if Holdfast stores data on the device.
    pub is_ours: bool,
    /// Number of completed requests.
    pub answered: u32,
    /// Mean request latency, in microseconds.
    pub took_us: u32,
    /// Number of requests in flight.
    pub queue: u32,
}

/// A kernel log message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelMessage {
    /// Sequence number within the boot.
    pub sequence: u64,
    /// Log level, from 0 (emergency) to 7 (debug).
    pub level: u8,
    /// First line of the message.
    pub text: String,
}

/// The I/O activity of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeUse {
    /// Volume ID.
    pub volume: u64,
    pub io: Io,
}

/// Counters of completed reads and writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Io {
    pub reads: u64,
    pub writes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Total duration of the reads, in microseconds.
    pub read_us: u64,
    /// Total duration of the writes, in microseconds.
    pub write_us: u64,
}

/// The resource use of a VM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmUse {
    /// VM ID.
    pub vm: u64,
    pub load: VmLoad,
}

/// CPU time and network traffic of a VM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmLoad {
    /// CPU time of the virtual CPUs and of QEMU itself, in milliseconds.
    pub cpu_ms: u64,
    /// Bytes received from the cluster's networks.
    pub received_bytes: u64,
    /// Bytes sent to the cluster's networks.
    pub sent_bytes: u64,
}

impl AddAssign for Io {
    fn add_assign(&mut self, more: Self) {
        self.reads += more.reads;
        self.writes += more.writes;
        self.read_bytes += more.read_bytes;
        self.written_bytes += more.written_bytes;
        self.read_us += more.read_us;
        self.write_us += more.write_us;
    }
}

impl AddAssign for VmLoad {
    fn add_assign(&mut self, more: Self) {
        self.cpu_ms += more.cpu_ms;
        self.received_bytes += more.received_bytes;
        self.sent_bytes += more.sent_bytes;
    }
}
