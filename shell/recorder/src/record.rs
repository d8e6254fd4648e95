//! What is recorded. A kind or a field that a later version adds is passed over by an earlier one: fields are added at the end.

use serde::{Deserialize, Serialize};
use std::ops::AddAssign;

/// One note.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// When, in milliseconds since 1970, by the clock that the host had then.
    pub at_ms: u64,
    /// What.
    pub what: RecordData,
}

/// What a note is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordData {
    /// The host as a whole.
    Vitals(Vitals),
    /// Other nodes, by their heartbeats.
    Peers(Vec<Peer>),
    /// A network interface: when it changes, and now and then.
    Link(Link),
    /// Block devices that had something to do.
    Disks(Vec<DiskUse>),
    /// What the kernel said.
    Kernel(KernelMessage),
    /// So many messages of the kernel were left out, as they came too fast for the ring.
    KernelLeftOut(u32),
    /// What initiators had done by this node in a minute.
    Volumes {
        /// Which, counted from 1970.
        minute: u64,
        /// Volumes that had something to do. A minute with many of them has several notes, and one without any has one.
        uses: Vec<VolumeUse>,
    },
    /// What virtual machines took of this host in a minute.
    Vms {
        /// As with volumes.
        minute: u64,
        /// Machines that run here.
        uses: Vec<VmUse>,
    },
}

/// A host as a whole. Shares are of the second before, in thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// The first 32 bits of the kernel's random number for this boot: with another one the host has booted.
    pub boot: u32,
    /// CLOCK_BOOTTIME in milliseconds: what `at_ms` does beside it is the clock that was set.
    pub up_ms: u64,
    /// The same when this daemon began: with another one in the same boot it was a new daemon.
    pub began_ms: u64,
    /// The number of the kernel's next message.
    pub next_message: u64,
    /// The load average of the last minute, in hundredths.
    pub load: u32,
    /// Processors at work.
    pub busy: u16,
    /// Processors that had nothing but waiting for disks.
    pub waiting: u16,
    /// Memory that is to be had, in MiB.
    pub memory_free_mib: u32,
    /// Swap in use, in MiB.
    pub swap_used_mib: u32,
    /// Some task waited for a processor.
    pub cpu_pressure: u16,
    /// Some task waited for a disk.
    pub io_pressure: u16,
    /// Some task waited for memory.
    pub memory_pressure: u16,
    /// Room in the file system of the data folder, in MiB.
    pub room_mib: u32,
    /// Seconds of this daemon that are not on record, as the disk did not answer for too long.
    pub lost: u32,
}

/// Another node, as heard from here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Its number.
    pub node: u16,
    /// Milliseconds since its last heartbeat. None: none came since this daemon began.
    pub silent_ms: Option<u64>,
    /// Packets of heartbeats sent there since this daemon began.
    pub sent: u64,
    /// Those of them that got lost.
    pub lost: u64,
}

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Its name.
    pub name: String,
    /// It has a carrier.
    pub up: bool,
    /// Packets with errors so far, in and out.
    pub errors: u64,
    /// Packets dropped so far, in and out.
    pub dropped: u64,
}

/// What a block device did in the second before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Its name, as in /proc/diskstats.
    pub name: String,
    /// Holdfast has data on it.
    pub is_ours: bool,
    /// Requests that it answered.
    pub answered: u32,
    /// How long they took on average, in microseconds.
    pub took_us: u32,
    /// Requests that it owes an answer.
    pub queue: u32,
}

/// A message of the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelMessage {
    /// Its number in this boot.
    pub sequence: u64,
    /// 0 (emergency) to 7 (debug).
    pub level: u8,
    /// Its first line.
    pub text: String,
}

/// What a volume had to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeUse {
    /// Its number.
    pub volume: u64,
    /// What.
    pub io: Io,
}

/// Reads and writes that were answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Io {
    /// Reads.
    pub reads: u64,
    /// Writes.
    pub writes: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Microseconds that the reads took together.
    pub read_us: u64,
    /// The same of the writes.
    pub write_us: u64,
}

/// What a virtual machine took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmUse {
    /// Its number.
    pub vm: u64,
    /// What.
    pub load: VmLoad,
}

/// Processor time and network of a virtual machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmLoad {
    /// Milliseconds that its processors, and QEMU itself, were at work.
    pub cpu_ms: u64,
    /// Bytes that came to it from networks of the cluster.
    pub received_bytes: u64,
    /// Bytes that it sent there.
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
