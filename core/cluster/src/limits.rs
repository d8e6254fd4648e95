//! The bounds of the cluster map. Each is one constant; docs/operations.md lists those that a user meets.

/// The longest name of a cluster, node, pool or volume, in characters.
pub const MAX_NAME_CHARS: usize = 63;
/// The largest volume: it bounds the segments that one command creates.
pub const MAX_VOLUME_BYTES: u64 = 64 << 40;
/// The most copies of a volume. Five survive two lost hosts without a stall.
pub const MAX_COPIES: u8 = 5;
/// How many times a pool's raw size, divided by the copies, the volumes in it may add up to. Volumes are thin;
/// beyond this a typing mistake is more likely than a plan.
pub const OVERCOMMIT: u64 = 10;
/// The most nodes ever admitted to a cluster.
pub const MAX_NODES: usize = 1024;
/// The most disks of a cluster.
pub const MAX_DISKS: usize = 16_384;
/// The most pools of a cluster.
pub const MAX_POOLS: usize = 256;
/// The most unexpired, unused join tokens.
pub const MAX_TOKENS: usize = 256;
/// The most tokens of the API with a name.
pub const MAX_API_TOKENS: usize = 256;
/// So many requests that may be repeated are remembered.
pub const MAX_REQUESTS: usize = 1024;
/// For so long.
pub const REQUEST_RETENTION_SECONDS: u64 = 24 * 3600;
/// The longest answer to one of them that is remembered, and the longest result of a task.
pub const MAX_ANSWER_BYTES: usize = 64 << 10;
/// The most initiator sessions that are registered at a time.
pub const MAX_SESSIONS: usize = 65_536;
/// The most sessions that ended and are remembered, so that a login that was delayed is told from a new one.
pub const MAX_ENDED_SESSIONS: usize = 256;
/// The longest name of an initiator's nexus, in bytes (an iSCSI name has at most 223, then the ISID).
pub const MAX_NEXUS_BYTES: usize = 256;
/// The longest address or path, in bytes.
pub const MAX_TEXT_BYTES: usize = 4096;
/// The most commands of a batch.
pub const MAX_BATCH: usize = 4096;
/// A disk with less than this part of its size free takes no new segments.
pub const FULL_FRACTION: u64 = 64;
/// Control hears of a disk's free room when such a part of the disk was taken or given back.
pub const FREE_SPACE_REPORT_FRACTION: u64 = 100;
/// RFC 3720 8.2.1 wants CHAP secrets of 96 bits and more.
pub const CHAP_SECRET_BYTES: core::ops::RangeInclusive<usize> = 12..=255;
/// The most virtual machines of a cluster.
pub const MAX_VMS: usize = 16_384;
/// The most processors of a virtual machine.
pub const MAX_VM_CPUS: u16 = 255;
/// The most memory of a virtual machine, in MiB: 4 TiB.
pub const MAX_VM_MEMORY_MIB: u32 = 4 << 20;
/// The most disks of a virtual machine.
pub const MAX_VM_DISKS: usize = 16;
/// Of these so many can be SATA disks, and the first of them only.
pub const MAX_VM_SATA_DISKS: usize = 4;
/// The most CD-ROMs of a virtual machine: one to install from, and one with drivers.
pub const MAX_VM_CDROMS: usize = 2;
/// The most network interfaces of a virtual machine.
pub const MAX_VM_INTERFACES: usize = 8;
/// The longest text that a guest is told when it boots first: its name, keys and user-data.
pub const MAX_SEED_BYTES: usize = 64 << 10;
/// The most images.
pub const MAX_IMAGES: usize = 1024;
/// The most networks of virtual machines.
pub const MAX_NETWORKS: usize = 1024;
/// The most tasks that go on at a time.
pub const MAX_TASKS: usize = 256;
/// So many tasks that ended are remembered.
pub const ENDED_TASKS: usize = 200;
/// A guest that was shutting down when its machine was asked to run takes no longer for that: then the machine starts anew. One that shuts down
/// later means it.
pub const RESTART_WINDOW_SECONDS: u64 = 120;
/// A virtual machine that crashed and has run for so long since starts anew at once when it crashes again.
pub const CRASH_RESET_SECONDS: u64 = 600;
