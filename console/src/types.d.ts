// Made by types.mjs of docs/openapi.json.

/** See the module's text. The names are those that the report of `holdfast diagnose` has. */
export type Account = { at_ms?: number | null; causes: (Claim)[]; contradictions: (Claim)[]; headline: string; missing_evidence: (Missing)[]; timeline: (Claim)[]; verdict: Verdict; };

/** That somebody has taken an alarm up. */
export type Acknowledged = { at_ms: number; who: string; };

/** The order to take a disk into use. */
export type AddDisk = { path: string; pool?: string | null; size?: number | null; wipe?: boolean; };

/** A request for an image. */
export type AddImage = { checksum?: string | null; checksums?: string | null; name: string; pool?: string | null; source?: string | null; };

/** A request for a network: with a bridge or with an uplink. */
export type AddNetwork = { bridge?: string | null; name: string; uplink?: string | null; vlan?: number | null; };

/** A request for another disk of a virtual machine. */
export type AddVmDisk = { copies?: number | null; pool?: string | null; size?: number | null; volume?: string | null; };

/** An alarm. */
export type Alarm = { acknowledged?: Acknowledged | null; advice: string; code: Code; ended_ms?: number | null; id: number; impact: string; muted_until_ms?: number | null; severity: Severity; since_ms: number; subject: Subject; summary: string; told_ms?: number | null; };

/** Somebody, or something, that is told of alarms. */
export type AlarmTarget = { kind: string; least: Severity; name: string; to: string; };

/** An error of the API. */
export type ApiError = { detail: string; field?: string | null; hint?: string | null; kind: ErrorKind; see?: string | null; status?: number; title?: string; type?: string; };

/** A token of the API, without its secret. */
export type ApiToken = { created_ms: number; expires_ms?: number | null; name: string; role: Role; used_ms?: number | null; };

/** Something that a virtual machine can boot from. */
export type BootDevice = "disk" | "cdrom" | "network";

/** A change of a virtual machine. What is not given stays. */
export type ChangeVm = { boot?: (BootDevice)[] | null; cdroms?: (string)[] | null; cpus?: number | null; high_availability?: boolean | null; memory?: number | null; priority?: number | null; };

/** A chart. */
export type Chart = { lines: (Line)[]; title: string; unit: Unit; };

/** A sentence, and what carries it. */
export type Claim = { at_ms: number; evidence: (Evidence)[]; text: string; };

/** What a guest with cloud-init is told when it boots first. It has the machine's name in any case. */
export type CloudInit = { password_hash?: string | null; ssh_keys?: (string)[]; user?: string | null; user_data?: string | null; };

/** What kind a problem is of. Codes are what scripts, mutes and rules name: one is added, none gets another meaning. */
export type Code = "no-quorum" | "control-slow" | "node-cast-out" | "control-forgotten" | "writes-wait" | "writes-in-doubt" | "data-lost" | "node-down" | "node-stopping" | "node-stopped" | "node-removed" | "disk-full" | "disk-nearly-full" | "disk-failed" | "disk-missing" | "disk-silent" | "disk-slow" | "disk-preparing" | "copies-homeless" | "copies-missing" | "packets-lost" | "path-broken" | "control-unwritten" | "control-writes-slow" | "vm-crashes" | "vm-waits" | "ha-no-room" | "ha-disarmed" | "clock-off" | "certificate-ends" | "disk-fills-up" | "alarms-untold";

/** State of a segment's copy. */
export type CopyState = "in-sync" | "away" | "resyncing" | "behind";

/** A request for a token. */
export type CreateApiToken = { days?: number | null; name: string; role?: Role; };

/** A disk of a virtual machine that is made. */
export type CreateDisk = { bus?: DiskBus; size?: number | null; source?: string | null; };

/** An interface of a virtual machine. */
export type CreateInterface = { mac?: string | null; model?: InterfaceModel; network: string; };

/** A request for a link to the web console. */
export type CreateLoginLink = { role?: Role | null; };

/** A request to tell nobody of some alarms for a while. */
export type CreateMute = { code?: Code | null; reason: string; seconds: number; subject?: Subject | null; };

/** A request for a virtual machine. */
export type CreateVm = { boot?: (BootDevice)[]; cdroms?: (string)[]; cloud_init?: CloudInit | null; copies?: number | null; cpus?: number | null; disk_size?: number | null; disks?: (CreateDisk)[]; image?: string; interfaces?: (CreateInterface)[]; memory?: number | null; name: string; networks?: (string)[]; no_ha?: boolean; overcommit?: boolean; pool?: string | null; priority?: number; stopped?: boolean; uefi?: boolean; uuid?: string | null; };

/** The order to make a volume. */
export type CreateVolume = { copies?: number | null; name: string; pool?: string | null; size: number; };

/** A request to disarm high availability, or to arm it again. */
export type Disarm = { seconds: number; };

/** A disk. */
export type Disk = { copies: number; free: number; id: string; incarnation: number; node: number; path: string; pool: string; size: number; state: DiskState; };

/** What a guest sees a disk as. */
export type DiskBus = "virtio" | "sata";

/** State of a disk. */
export type DiskState = "ok" | "full" | "nearly-full" | "failed" | "missing" | "silent" | "slow" | "preparing";

/** Nothing: there is no query, no body, or no more to say than "done". */
export type Empty = Record<string, unknown>;

/** The kinds of errors. */
export type ErrorKind = "invalid" | "not-found" | "conflict" | "changed" | "refused" | "unauthorized" | "forbidden" | "token-used" | "token-expired" | "unavailable" | "unknown" | "unreachable" | "internal";

/** What happened: who, what, when, why. */
export type Event = { about?: Record<string, string>; kind: string; level: EventLevel; node: number; seq: number; time_ms: number; what: string; who: string; why?: string; };

/** How much an event matters. */
export type EventLevel = "info" | "warning" | "error";

/** Events of several nodes, the oldest first. */
export type Events = { items: (Event)[]; next: string; silent: (number)[]; };

/** What a host has on record. */
export type Evidence = { at_ms: number; node: number; source: Source; text: string; };

/** A request to have the file systems of a guest stand still. */
export type FreezeVm = { seconds: number; };

/** File systems that stand still, or stood. */
export type Frozen = { file_systems: number; };

/** What high availability could do now. */
export type HaStatus = { disarmed_until_ms?: number | null; without_a_place: (HostLoss)[]; };

/** How well something does, in one word. */
export type Health = "healthy" | "degraded" | "stalled";

/** What the death of a host would mean. */
export type HostLoss = { node: number; vms: (VmRelocation)[]; };

/** An image. */
export type Image = { checksum?: string | null; created_ms: number; name: string; size: number; source: string; task?: number | null; volume: string; };

/** What a guest sees a network interface as. */
export type InterfaceModel = "virtio" | "e1000e";

/** What an admitted node gets. */
export type JoinAnswer = { admin_token: string; authority: string; authority_key: string; certificate: string; cluster: string; cluster_name: string; format?: number; node: number; peers: Record<string, unknown>; };

/** What a joining node says. The secret is the proof that it may. */
export type JoinRequest = { address: string; disks_to_wipe?: (string)[]; name: string; node_port: number; public_key: string; secret: string; };

/** A line of a chart. */
export type Line = { name: string; points: (number | null)[]; };

/** A page of a list. */
export type List = { items: (Node)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List10 = { items: (Mute)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List11 = { items: (AlarmTarget)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List12 = { items: (ApiToken)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List2 = { items: (Disk)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List3 = { items: (Pool)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List4 = { items: (Volume)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List5 = { items: (Vm)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List6 = { items: (Image)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List7 = { items: (Network)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List8 = { items: (Task)[]; next?: string | null; revision: number; total: number; };

/** A page of a list. */
export type List9 = { items: (Alarm)[]; next?: string | null; revision: number; total: number; };

/** A link to the web console. */
export type LoginLink = { expires_ms: number; role: Role; url: string; };

/** The order to give a node or disk up. */
export type Lose = { accept_loss?: boolean; };

/** A request to put a node into maintenance, or to end that. */
export type Maintain = { on: boolean; };

/** A node's maintenance: as it is, or as it would be. */
export type Maintenance = { is_needed: boolean; node: number; since_ms?: number | null; vms: (VmRelocation)[]; };

/** Who asks. */
export type Me = { role: Role; until_ms?: number | null; who: string; };

/** A request to have a virtual machine go on on another node while it runs. */
export type MigrateVm = { node?: string | null; };

/** Evidence that there is not. */
export type Missing = { decides: string; what: string; };

/** A host that lacks the bridge of a network. */
export type MissingBridge = { node: number; reason: string; };

/** Alarms that nobody is told of for a while. */
export type Mute = { code?: Code | null; id: number; reason: string; subject?: Subject | null; until_ms: number; who: string; };

/** A network. */
export type Network = { bridge: string; created_ms: number; missing: (MissingBridge)[]; name: string; nodes: (number)[]; uplink?: string | null; vlan?: number | null; vms: (string)[]; };

/** A token as it was made. Its secret is told this once. */
export type NewApiToken = { created_ms: number; expires_ms?: number | null; name: string; role: Role; token: string; used_ms?: number | null; };

/** A node. */
export type Node = { address: string; copies: number; disks: number; id: number; incarnation: number; leader: boolean; maintenance?: boolean; name: string; owned_segments: number; state: NodeState; };

/** A node with its disks. */
export type NodeDetail = { address: string; api?: string | null; attached: (Disk)[]; copies: number; disks: number; id: number; incarnation: number; iscsi?: string | null; leader: boolean; maintenance?: boolean; name: string; nbd?: string | null; owned_segments: number; sessions: (Session)[]; state: NodeState; };

/** State of a node. */
export type NodeState = "up" | "down" | "stopping" | "stopped";

/** What there is in a cluster. */
export type Noun = "cluster" | "node" | "disk" | "pool" | "volume" | "vm" | "image" | "network" | "task" | "path" | "alarm";

/** How a node is reached and known by its peers. */
export type Peer = { address: string; key: string; };

/** A pool. */
export type Pool = { disks: number; free: number; name: string; promised: number; size: number; volumes: number; };

/** Something that is wrong. */
export type Problem = { advice: string; code: Code; severity: Severity; since_ms?: number | null; subject: Subject; summary: string; };

/** How far a task is. */
export type Progress = { done_bytes: number; total_bytes: number; };

/** The order to resize a volume. */
export type ResizeVolume = { size: number; };

/** How far a resync is. */
export type ResyncProgress = { done_bytes: number; kind: string; total_bytes: number; };

/** What the holder of a token may do. Each may do what those before it may. */
export type Role = "viewer" | "operator" | "admin";

/** A segment. */
export type Segment = { active_epoch: number; copies: (SegmentCopy)[]; granted_epoch: number; index: number; owner: number; };

/** A segment's copy. */
export type SegmentCopy = { disk: string; node: number; resync?: ResyncProgress | null; state: CopyState; };

/** How many segments are in which state. */
export type SegmentCounts = { degraded: number; healthy: number; resyncing: number; stalled: number; total: number; };

/** An initiator's session. */
export type Session = { initiator: string; node: number; protocol: string; volume?: string | null; };

/** The order that an iSCSI login must pass CHAP; the secret goes in and never out. */
export type SetChap = { secret: string; user: string; };

/** A request to tell somebody, or in another way. */
export type SetTarget = { least?: Severity | null; via: Via; };

/** How grave a problem is, by what follows from it. */
export type Severity = "info" | "warning" | "critical";

/** Where evidence stands. */
export type Source = "event" | "recorder" | "kernel" | "map";

/** Charts of one thing. All have the same time axis. */
export type Stats = { charts: (Chart)[]; from_ms: number; silent: (number)[]; step_ms: number; };

/** The state of the cluster, with everything that storage is made of. */
export type Status = { answered_by: number; cluster: string; control_quorum: boolean; health: Health; leader?: number | null; map_age_ms?: number | null; map_version: number; name: string; nodes: (Node)[]; pools: (Pool)[]; problems: (Problem)[]; segments: SegmentCounts; silent: (number)[]; version: string; volumes: (Volume)[]; };

/** What a problem is about. */
export type Subject = { id: string; noun: Noun; };

/** A task. */
export type Task = { began_ms: number; ended_ms?: number | null; error?: string | null; id: number; node: number; progress?: Progress | null; result?: unknown; state: TaskState; what: string; who?: string | null; };

/** What became of a task. */
export type TaskState = "running" | "done" | "failed";

/** A join token as it was made. */
export type Token = { command: string; expires_ms: number; token: string; };

/** What a point counts. */
export type Unit = "per-second" | "bytes-per-second" | "bytes" | "milliseconds" | "percent";

/** Whether a cause is known. */
export type Verdict = "cause-found" | "nothing-conclusive";

/** How somebody is told. */
export type Via = { mail: { from: string; password?: string; server: string; to: (string)[]; user?: string; }; } | { webhook: { secret?: string; url: string; }; } | { chat: { url: string; }; } | { alertmanager: { url: string; }; };

/** A virtual machine. */
export type Vm = { boot: (BootDevice)[]; cdroms: (string)[]; cpus: number; created_ms: number; disks: (VmDisk)[]; ended?: VmEnded | null; generation: number; high_availability: boolean; id: number; image?: string | null; interfaces: (VmInterface)[]; memory: number; migrates_to?: number | null; name: string; next?: VmNext | null; node?: number | null; priority: number; reason?: string | null; revision?: string; state: VmState; task?: number | null; uefi: boolean; uuid: string; };

/** A disk of a virtual machine. */
export type VmDisk = { bus: DiskBus; leaves: boolean; size: number; volume: string; };

/** How a virtual machine ended. */
export type VmEnded = { at_ms: number; how: string; node: number; why: string; };

/** A network interface of a virtual machine. */
export type VmInterface = { addresses: (string)[]; leaves: boolean; mac: string; model: InterfaceModel; network: string; };

/** What a virtual machine has from its next start on. */
export type VmNext = { boot: (BootDevice)[]; cdroms: (string)[]; cpus: number; memory: number; };

/** A virtual machine on such a node. */
export type VmRelocation = { task?: number | null; to?: number | null; vm: string; why?: string | null; };

/** What a virtual machine does now. */
export type VmState = "creating" | "stopped" | "waiting" | "starting" | "running" | "paused" | "shutting-down" | "unknown";

/** A volume. */
export type Volume = { copies: number; created_ms: number; health: Health; id: number; iqn: string; name: string; pool: string; revision?: string; size: number; };

/** A volume with everything about its segments. */
export type VolumeDetail = { copies: number; created_ms: number; health: Health; id: number; iqn: string; name: string; pool: string; revision?: string; segments: (Segment)[]; sessions: (Session)[]; size: number; urls: (VolumeUrls)[]; };

/** Where a node serves a volume. */
export type VolumeUrls = { iscsi: string; nbd: string; node: number; };

/** A line of the stream. */
export type WatchEvent = { set: { id: string; noun: Noun; object: unknown; }; } | { gone: { id: string; noun: Noun; }; } | { current: { revision: number; }; };
