//! Limits of the cluster map. The user-visible limits are also listed in docs/manual/reference.md.

/// Maximum length of a cluster, host, pool or volume name, in characters.
pub const MAX_NAME_CHARS: usize = 63;
/// Maximum size of a volume. This bounds the number of segments that one command creates.
pub const MAX_VOLUME_BYTES: u64 = 64 << 40;
/// Maximum number of copies of a volume. Five copies survive the loss of two hosts without a stall.
pub const MAX_COPIES: u8 = 5;
/// Maximum ratio of a pool's provisioned size, counting all copies, to its raw size. Thin provisioning allows
/// overcommitment, but a volume size that exceeds this ratio is probably a typing mistake.
pub const OVERCOMMIT: u64 = 10;
/// Maximum number of hosts ever admitted to a cluster, including removed hosts.
pub const MAX_HOSTS: usize = 1024;
/// Maximum number of disks in a cluster.
pub const MAX_DISKS: usize = 16_384;
/// Maximum number of pools in a cluster.
pub const MAX_POOLS: usize = 256;
/// Maximum number of unused join tokens.
pub const MAX_TOKENS: usize = 256;
/// Maximum number of named API tokens.
pub const MAX_API_TOKENS: usize = 256;
/// Maximum number of local users.
pub const MAX_USERS: usize = 1024;
/// Maximum number of grants.
pub const MAX_GRANTS: usize = 4096;
/// Maximum length of the name of a user or group at a login provider.
pub const MAX_PROVIDED_NAME_BYTES: usize = 180;
pub const MAX_LOGIN_PROVIDERS: usize = 8;
/// Maximum number of logouts from the web console that the map lists for one token.
pub const MAX_LOGOUTS: usize = 32;
/// Maximum length of the name of the object whose alarms are muted.
pub const MAX_MUTED_NAME_BYTES: usize = 256;
/// Maximum number of volumes, including the disks of VMs, images and the bin.
pub const MAX_VOLUME_COUNT: usize = 65_536;
/// Maximum number of idempotent API requests that the map stores.
pub const MAX_REQUESTS: usize = 1024;
/// Retention time of an idempotent API request.
pub const REQUEST_RETENTION_SECONDS: u64 = 24 * 3600;
/// Maximum size of a stored API response or task result.
pub const MAX_ANSWER_BYTES: usize = 64 << 10;
/// Maximum number of registered initiator sessions.
pub const MAX_SESSIONS: usize = 65_536;
/// Maximum number of ended sessions that are retained to distinguish a delayed login from a new one.
pub const MAX_ENDED_SESSIONS: usize = 256;
/// Maximum length of a nexus name: an iSCSI name of up to 223 bytes, followed by the ISID.
pub const MAX_NEXUS_BYTES: usize = 256;
/// Maximum length of an address or path.
pub const MAX_TEXT_BYTES: usize = 4096;
/// Maximum number of tags of a VM.
pub const MAX_TAGS: usize = 16;
/// Maximum length of a VM's note.
pub const MAX_NOTE_BYTES: usize = 1000;
/// Maximum number of commands in a batch.
pub const MAX_BATCH: usize = 4096;
/// A disk accepts no new segments when its free space is below `size / FULL_FRACTION`.
pub const FULL_FRACTION: u64 = 64;
/// A disk's free space is reported to the control plane when it changes by
/// `size / FREE_SPACE_REPORT_FRACTION`.
pub const FREE_SPACE_REPORT_FRACTION: u64 = 100;
/// Allowed lengths of a CHAP secret. RFC 3720 8.2.1 requires at least 96 bits.
pub const CHAP_SECRET_BYTES: core::ops::RangeInclusive<usize> = 12..=255;
/// Maximum number of CHAP accounts.
pub const MAX_CHAP_ACCOUNTS: usize = 1024;
/// Maximum number of entries in a volume's list of clients.
pub const MAX_VOLUME_CLIENTS: usize = 64;
/// Maximum number of VMs in a cluster.
pub const MAX_VMS: usize = 16_384;
/// Maximum number of CPUs per VM.
pub const MAX_VM_CPUS: u16 = 255;
/// Maximum memory per VM (4 TiB).
pub const MAX_VM_MEMORY_MIB: u32 = 4 << 20;
/// Maximum number of disks per VM.
pub const MAX_VM_DISKS: usize = 16;
/// Maximum number of network interfaces per VM, as in vSphere.
pub const MAX_VM_INTERFACES: usize = 10;
/// Maximum number of network interfaces per VM in [`crate::Format::FIRST`].
pub(crate) const FIRST_MAX_VM_INTERFACES: usize = 8;
/// Maximum size of a guest's first-boot configuration: its name, keys and user-data.
pub const MAX_SEED_BYTES: usize = 64 << 10;
/// Maximum number of placement rules.
pub const MAX_RULES: usize = 1024;
/// Maximum sum of the numbers of VMs in all placement rules.
pub const MAX_RULE_MEMBERS: usize = 16_384;
/// Maximum number of VMs that one rule keeps apart.
pub const MAX_APART_VMS: usize = 64;
/// Maximum number of VMs that one rule keeps together.
pub const MAX_GROUP_VMS: usize = 16;
/// Maximum number of rules that select by the same tag. It bounds the number of rules that bind one VM.
pub const MAX_RULES_PER_TAG: usize = 8;
/// Maximum number of images in a cluster.
pub const MAX_IMAGES: usize = 1024;
/// Maximum number of VM networks in a cluster.
pub const MAX_NETWORKS: usize = 1024;
/// Maximum number of private ranges that guests reach from the built-in network.
pub const MAX_USER_RANGES: usize = 64;
/// Maximum number of tasks in progress.
pub const MAX_TASKS: usize = 256;
/// Number of ended tasks that the map retains.
pub const ENDED_TASKS: usize = 200;
/// Maximum number of times that a task moves to another daemon without recorded progress. The task itself may be crashing
/// the hosts.
pub const MAX_TASK_MOVES: u8 = 3;
/// Time after which the mark [`crate::Vm::restart`] expires in format 54.
pub const RESTART_WINDOW_SECONDS: u64 = 120;
/// Uptime after which a VM's crash count resets, so that it restarts immediately after the next crash.
pub const CRASH_RESET_SECONDS: u64 = 600;
/// Maximum number of snapshots of a volume, including deleted ones that clones still need.
pub const MAX_SNAPSHOTS: usize = 1024;
/// Maximum length of a chain of clones. A read may have to ask every volume in the chain.
pub const MAX_CLONE_DEPTH: usize = 16;
/// Minimum interval of a schedule.
pub const MIN_SCHEDULE_SECONDS: u64 = 5;
/// Maximum number of segments that a data thread activates at once, apart from those for which a client waits.
pub const ACTIVATION_WINDOW: usize = 256;
