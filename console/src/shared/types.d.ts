// Made by types.mjs of docs/openapi.json.

/** The acknowledgement of an alarm. */
export type Acknowledged = { actor: string; at_ms: number; };

/** A power action on several virtual machines. Nothing happens if a name or a tag matches none. */
export type ActOnVms = { action: VmAction; names?: (string)[]; tags?: (string)[]; };

/** A request to add a notification target. */
export type AddAlarmTarget = { min_severity?: Severity | null; name: string; via: Via; };

/** A request to add a backup target. */
export type AddBackupTarget = { append_only?: boolean; bytes_per_second?: number | null; check_bytes?: number | null; chunk_bytes?: number | null; create?: boolean; credentials?: Record<string, string>; force?: boolean; location: string; name?: string; password?: string | null; };

/** A request to add a disk. */
export type AddDisk = { path: string; pool?: string | null; size?: number | null; wipe?: boolean; };

/** A request to grant a role to either a user or a group. If an equal grant exists, it is returned. */
export type AddGrant = { group?: string | null; provider?: string | null; role: Role; tag?: string | null; user?: string | null; };

/** A request to import an image. */
export type AddImage = { checksum?: string | null; checksums?: string | null; copies?: number | null; from_vm?: string | null; kind?: ImageKind | null; name: string; pool?: string | null; source?: string | null; };

/** A request to add a login provider. */
export type AddLoginProvider = { ca?: string | null; client_id: string; client_secret: string; groups_claim?: string | null; issuer: string; name: string; name_claim?: string | null; scopes?: string | null; };

/** A request to add a network. Specify either `bridge` or `uplink`. */
export type AddNetwork = { bridge?: string | null; name: string; trunk?: string | null; uplink?: string | null; vlan?: number | null; };

/** A request to add a placement rule. */
export type AddRule = { by_domain?: boolean; domains?: (string)[]; hosts?: (string)[]; kind: RuleKind; name: string; strict?: boolean; tags?: (string)[]; vms?: (string)[]; };

/** A request to add a local user. */
export type AddUser = { name: string; password: string; role?: Role; tag?: string | null; };

/** A request to add a disk to a virtual machine. */
export type AddVmDisk = { bus?: DiskBus | null; copies?: number | null; force?: boolean; pool?: string | null; size?: number | null; volume?: string | null; };

/** A request to take over another cluster's backups and policies in a target. */
export type AdoptBackups = { cluster?: string | null; force?: boolean; };

/** A credential that the caller has reviewed. */
export type AdoptCredential = { kind: string; name: string; };

/** The result of an adoption. */
export type Adoption = { cluster: string; losses: (string)[]; policies: (string)[]; task?: number | null; };

/** An alarm: a problem that has persisted. */
export type Alarm = { acknowledged?: Acknowledged | null; advice: string; caused_by?: number | null; code: Code; ended_ms?: number | null; id: number; impact: string; muted_until_ms?: number | null; notified_ms?: number | null; severity: Severity; since_ms: number; subject: Subject; summary: string; };

/** A page of a list. */
export type AlarmList = { items: (Alarm)[]; next?: string | null; revision: number; total: number; };

/** A recipient of alarm notifications. */
export type AlarmTarget = { id?: number | null; kind: string; min_severity: Severity; name: string; recipients?: (string)[]; revision?: string; test?: AlarmTargetTest | null; to: string; };

/** A page of a list. */
export type AlarmTargetList = { items: (AlarmTarget)[]; next?: string | null; revision: number; total: number; };

/** The result of a test message. After a failure, the target stays, the message is retried, and the alarm `notifications-failing` is raised. */
export type AlarmTargetTest = { accepted: boolean; reason?: string | null; refused_recipients?: (string)[]; };

/** A kind of frame that a guest may send only with the operator's permission. - `mac-spoofing`: Frames from other MAC addresses, as nested hypervisors, bridges and VRRP send them. - `dhcp-server`: DHCP answers and relayed requests, and IPv6 router advertisements. - `spanning-tree`: Frames of the spanning tree protocols, including PVST+. */
export type Allowance = "mac-spoofing" | "dhcp-server" | "spanning-tree";

/** An API error. */
export type ApiError = { code?: string | null; detail: string; field?: string | null; hint?: string | null; kind: ErrorKind; see?: string | null; status?: number; title?: string; type?: string; };

/** An API token, without its secret. */
export type ApiToken = { created_by?: string | null; created_ms: number; expires_ms?: number | null; id?: number | null; last_used_ms?: number | null; name: string; revision?: string; role: Role; tag?: string | null; };

/** A page of a list. */
export type ApiTokenList = { items: (ApiToken)[]; next?: string | null; revision: number; total: number; };

/** A complete backup of a virtual machine, a volume or an image. */
export type Backup = { created_ms: number; disks?: (string)[]; id: string; missing_bytes?: number; name: string; name_reused?: boolean; scheduled: boolean; sequence: number; size: number; target: string; type: SubjectType; warning?: string | null; withheld?: boolean; };

/** The outcome of a backup, a verification or a pruning. */
export type BackupAttempt = { ended_ms: number; error?: string | null; };

/** The result of a change to a backup policy, or of the removal of a target. */
export type BackupChange = { losses: (string)[]; policy?: BackupPolicy | null; };

/** A page of a list. */
export type BackupList = { items: (Backup)[]; next?: string | null; revision: number; total: number; };

/** The password of a backup target. */
export type BackupPassword = { password: string; };

/** A schedule of backups for many virtual machines, volumes and images. A change that repeats `id` or `revision` is refused if the policy has others by now. */
export type BackupPolicy = { all?: boolean; except?: (string)[]; except_images?: (string)[]; except_volumes?: (string)[]; exclude_disks?: (string)[]; id?: number | null; images?: (string)[]; name: string; rehearse?: RehearsalPlan | null; revision?: string; schedule: Schedule; tags?: (string)[]; target: string; vms?: (string)[]; volumes?: (string)[]; };

/** A page of a list. */
export type BackupPolicyList = { items: (BackupPolicy)[]; next?: string | null; revision: number; total: number; };

/** The state of the backups of a virtual machine, a volume or an image in one target. */
export type BackupStatus = { attempt?: BackupAttempt | null; damage?: string | null; excepted: boolean; last_ms?: number | null; name: string; next_ms?: number | null; policies: (string)[]; rehearsals?: RehearsalStatus; target?: string | null; target_check?: BackupAttempt | null; type: SubjectType; verified_age_seconds?: number | null; };

/** A page of a list. */
export type BackupStatusList = { items: (BackupStatus)[]; next?: string | null; revision: number; total: number; };

/** A repository in restic's format, outside the cluster. */
export type BackupTarget = { append_only: boolean; bytes_per_second?: number | null; check_bytes?: number | null; chunk_bytes?: number | null; credentials?: Record<string, string | null>; damage?: string | null; described?: BackupAttempt | null; id?: number | null; location: string; name: string; password_unconfirmed?: boolean; pruned?: BackupAttempt | null; repository: string; revision?: string; used_bytes?: number | null; verified?: BackupAttempt | null; };

/** A page of a list. */
export type BackupTargetList = { items: (BackupTarget)[]; next?: string | null; revision: number; total: number; };

/** State of a pool's rebalancing. - `balanced`: The disks are about equally full. - `rebalancing`: Copies are moving from fuller disks to emptier ones, or to the hosts of their VMs. - `waiting`: Copies will move when all hosts of the pool are up and all repairs have ended. - `uneven`: The disks are not equally full, but no move would help. - `paused`: An operator has paused the rebalancing. */
export type BalanceState = "balanced" | "rebalancing" | "waiting" | "uneven" | "paused";

/** A request to begin the upload of an image. Its `source` is required, and is the name of the client's file. */
export type BeginUpload = { checksum?: string | null; checksums?: string | null; copies?: number | null; for_import?: boolean; from_vm?: string | null; kind?: ImageKind | null; name: string; pool?: string | null; size: number; source?: string | null; };

/** A deleted volume, virtual machine or image that can be restored. */
export type BinEntry = { deleted_ms: number; expires_ms: number; held_by: (Holder)[]; id: number; name: string; size: number; tags?: (string)[]; type: SubjectType; warnings?: (string)[]; };

/** A page of a list. */
export type BinEntryList = { items: (BinEntry)[]; next?: string | null; revision: number; total: number; };

/** A type of boot device. - `disk`: Boot from the disks, trying them in order. - `cdrom`: Boot from the CD-ROMs, trying them in order. - `network`: Boot from the network, trying the interfaces in order. */
export type BootDevice = "disk" | "cdrom" | "network";

/** The public details of an installed certificate. */
export type Certificate = { chain_length: number; expires_ms: number; fingerprint: string; name: string; };

/** The console's address and certificate. */
export type CertificateStatus = { certificate?: Certificate | null; url: string; };

/** A request to change a notification target. Omitted settings stay, and so does the delivery method. */
export type ChangeAlarmTarget = { from?: string | null; min_severity?: Severity | null; password?: string | null; secret?: string | null; to?: (string)[] | null; url?: string | null; user?: string | null; };

/** A request to change a backup target. Omitted fields keep their values. */
export type ChangeBackupTarget = { append_only?: boolean | null; bytes_per_second?: number | null; check_bytes?: number | null; credentials?: Record<string, string>; location?: string | null; password?: string | null; };

/** A request to change the clients that may open a volume and its snapshots. A client is `chap:USER` for iSCSI, `nbd:ADDRESS` or `nbd:NETWORK/PREFIX` for NBD from another host, or `local:ACCOUNT` for an account in `local_users`. */
export type ChangeClients = { add_clients?: (string)[]; clients?: (string)[] | null; remove_clients?: (string)[]; };

/** A request to change the settings of the cluster. */
export type ChangeClusterSettings = { migration_rate: number; };

/** A request to turn the spreading over failure domains on or off. */
export type ChangeDomains = { spread: boolean; };

/** A request to change the settings of high availability. */
export type ChangeHa = { takeover_seconds: number; };

/** A change of a host's settings. */
export type ChangeHost = { failure_domain: string; };

/** A change to an image. */
export type ChangeImage = { kind: ImageKind; };

/** A request to change a network interface. Omitted fields stay unchanged. */
export type ChangeInterface = { allow?: (Allowance)[]; deny?: (Allowance)[]; down?: boolean | null; model?: InterfaceModel | null; network?: string | null; rate?: number | null; };

/** A change of a network. Omitted fields stay as they are. */
export type ChangeNetwork = { bridge?: string | null; force?: boolean; trunk?: string | null; uplink?: string | null; vlan?: number | null; };

/** A user's request to change their own password. It ends all their sessions. */
export type ChangePassword = { old_password: string; password: string; };

/** A change of a placement rule. Omitted fields stay as they are. */
export type ChangeRule = { add_tags?: (string)[]; add_vms?: (string)[]; domains?: (string)[] | null; hosts?: (string)[] | null; remove_tags?: (string)[]; remove_vms?: (string)[]; strict?: boolean | null; tags?: (string)[] | null; vms?: (string)[] | null; };

/** An admin's request to reset a user's password or second factor. It ends the user's sessions. */
export type ChangeUser = { password?: string | null; remove_totp?: boolean; };

/** A change of the built-in network. Omitted fields stay as they are. */
export type ChangeUserNetwork = { add_ranges?: (string)[]; narrow?: (string)[]; narrow_all?: boolean; ranges?: (string)[] | null; remove_ranges?: (string)[]; };

/** A request to reconfigure a virtual machine. Omitted fields stay unchanged. */
export type ChangeVm = { add_after?: (string)[]; add_tags?: (string)[]; after?: (string)[] | null; boot?: (BootDevice)[] | null; cdroms?: (string)[] | null; copies?: number | null; cores_per_socket?: number | null; cpu?: string | null; cpus?: number | null; force?: boolean; freeze?: boolean | null; high_availability?: boolean | null; lower?: boolean; memory?: number | null; name?: string | null; note?: string | null; overcommit?: boolean; physical_block_size?: number | null; priority?: number | null; ready?: Readiness | null; ready_delay_seconds?: number | null; remove_after?: (string)[]; remove_tags?: (string)[]; secure_boot?: boolean | null; tags?: (string)[] | null; tpm?: boolean | null; uefi?: boolean | null; upgrade_hardware?: boolean; wait_seconds?: number | null; windows?: boolean | null; };

/** A request to switch the automatic balancing of virtual machines on or off. */
export type ChangeVmBalance = { automatic: boolean; };

/** A request to change a disk of a virtual machine. Omitted fields stay unchanged. */
export type ChangeVmDisk = { bandwidth_limit?: number | null; boot_first?: boolean; bus?: DiskBus | null; iops_limit?: number | null; };

/** A changed backup target. */
export type ChangedBackupTarget = { append_only: boolean; bytes_per_second?: number | null; check_bytes?: number | null; chunk_bytes?: number | null; credentials?: Record<string, string | null>; damage?: string | null; described?: BackupAttempt | null; failed_hosts: Record<string, string>; id?: number | null; location: string; losses: (string)[]; name: string; password_unconfirmed?: boolean; pruned?: BackupAttempt | null; repository: string; revision?: string; used_bytes?: number | null; verified?: BackupAttempt | null; };

/** The result of [`SetCopies`]. Copies are built and freed in the background. */
export type ChangedCopies = { volumes: (string)[]; };

/** A virtual machine after a change. */
export type ChangedVm = { boot: (BootDevice)[]; canonical_uuid?: string; cdroms: (string)[]; changed_copies?: ChangedCopies | null; changing_cdroms: boolean; cores_per_socket?: number; cpu?: string; cpus: number; created_ms: number; disks: (VmDisk)[]; emulated?: boolean; ended?: VmEnded | null; freeze?: boolean; generation: number; generation_id: string; high_availability: boolean; host?: number | null; host_name?: string | null; id: number; image?: string | null; imported_bytes?: number | null; interfaces: (VmInterface)[]; local_data_percent?: number | null; losses?: (string)[]; memory: number; migration_target?: number | null; name: string; note?: string; pending_config?: VmSettings | null; physical_block_size?: number; priority: number; reason?: string | null; revision: string; running_cpu?: string | null; secure_boot?: boolean; should_run?: boolean; start_failed?: boolean; start_order: StartOrder; started_ms?: number | null; starts_on?: number | null; state: VmState; tags?: (string)[]; task?: number | null; temporary?: boolean; tpm?: boolean; uefi: boolean; upgrade_hardware?: boolean; uuid: string; warnings?: (string)[]; windows: boolean; };

/** An account with which iSCSI initiators log in. */
export type ChapAccount = { user: string; volumes: (string)[]; };

/** The CHAP accounts, without their secrets. */
export type ChapStatus = { accounts?: (ChapAccount)[]; user?: string | null; };

/** A chart. */
export type Chart = { lines: (Line)[]; title: string; unit: Unit; };

/** A statement with its supporting evidence. */
export type Claim = { at_ms: number; evidence: (Evidence)[]; text: string; };

/** A request to clone a virtual machine. */
export type CloneVm = { cloud_init?: CloudInit | null; copies?: number | null; name: string; partial?: boolean; snapshot?: string | null; tags?: (string)[]; };

/** First-boot configuration for a guest with cloud-init. The guest always receives the virtual machine's name as its host name. */
export type CloudInit = { gateway?: string | null; ip?: string | null; name_servers?: (string)[]; password_hash?: string | null; ssh_keys?: (string)[]; user?: string | null; user_data?: string | null; };

/** The settings of the cluster. */
export type ClusterSettings = { migration_rate?: number | null; };

/** The type of a problem. Scripts, mutes and rules can rely on these codes: new codes may be added, but existing ones never change their meaning. */
export type Code = "no-quorum" | "control-slow" | "host-rejected" | "control-state-lost" | "writes-blocked" | "copies-stale" | "writes-in-doubt" | "data-lost" | "host-down" | "domain-down" | "host-stopping" | "host-stopped" | "host-removed" | "disk-full" | "disk-nearly-full" | "journal-full" | "journal-nearly-full" | "host-many-copies" | "disk-failed" | "disk-missing" | "disk-silent" | "disk-locked" | "disk-slow" | "disk-preparing" | "copies-unplaceable" | "copies-missing" | "packets-lost" | "path-broken" | "control-write-failed" | "control-writes-slow" | "vm-crashing" | "vm-pending" | "ha-no-capacity" | "domain-unprotected" | "ha-disarmed" | "cluster-shutdown" | "update-stopped" | "evacuation-failed" | "upgrade-unconfirmed" | "vm-forced-off" | "clock-skew" | "certificate-expiring" | "logins-failing" | "disk-filling" | "space-reclaimable" | "notifications-failing" | "copies-damaged" | "blocks-unreadable" | "copies-differ" | "disk-failing" | "snapshot-overdue" | "rollback-unfinished" | "backup-overdue" | "backup-missing" | "backup-unverified" | "backup-password-unconfirmed" | "backup-description-failed" | "rehearsal-failed" | "rehearsal-overdue" | "backup-prune-failed" | "vm-unresponsive" | "tpm-unresponsive" | "vm-paused" | "host-without-kvm" | "host-unusable" | "cpu-below-baseline" | "clock-unsynchronised" | "data-threads-missing" | "smart-unreadable" | "disk-hot" | "disk-worn" | "host-file-damaged" | "host-changed" | "host-suspicious" | "host-exposed" | "guard-silent" | "guard-overruled" | "host-stuck" | "host-crashing" | "mtu-mismatch" | "path-one-way" | "address-duplicate" | "link-flapping" | "bond-degraded" | "network-unreachable" | "switch-port-raised" | "switch-unresponsive" | "console-certificate-expiring" | "login-provider-failing" | "address-unusable" | "trust-reset-unfinished" | "host-expelled" | "io-waiting" | "vm-frozen" | "vm-down" | "failover-unconfirmed" | "host-quarantined" | "rule-broken" | "vm-started-early" | "vm-restarted" | "vm-thaw-overdue" | "vm-disconnected" | "vm-shutdown-waiting" | "vm-restart-waiting";

/** The move of a segment's copy to an emptier disk. */
export type CopyMove = { from: DiskFill; max_bytes: number; running: boolean; segment: number; to: DiskFill; volume: string; };

/** State of a segment's copy. - `in-sync`: The copy is in the in-sync set, and its host is up. - `unavailable`: The copy is in the in-sync set, but its host or disk is unavailable. - `resyncing`: The copy is being resynchronised. - `behind`: The copy is out of sync, and no resync is running. */
export type CopyState = "in-sync" | "unavailable" | "resyncing" | "behind";

/** The CPU that virtual machines with the setting `cluster` get at their next start. */
export type CpuBaseline = { after_update?: string | null; flags: (string)[]; limited_by: (string)[]; model: string; vendor: string; };

/** The CPUs of the cluster. */
export type Cpus = { baselines: (CpuBaseline)[]; hosts: (HostHardware)[]; };

/** A request to create an API token. */
export type CreateApiToken = { days?: number | null; name: string; role?: Role; tag?: string | null; };

/** A request to store a backup. */
export type CreateBackup = { name: string; };

/** A request to create a clone, which shares all blocks with its origin until it writes them. */
export type CreateClone = { copies?: number | null; name: string; partial?: boolean; snapshot?: string | null; };

/** A disk of a new virtual machine. */
export type CreateDisk = { boot_order?: number | null; bus?: DiskBus | null; format?: string | null; read_only?: boolean; size?: number | null; source?: string | null; };

/** A new network interface for a virtual machine. */
export type CreateInterface = { down?: boolean; mac?: string | null; model?: InterfaceModel | null; network?: string; };

/** A request for a login link to the web console. */
export type CreateLoginLink = { role?: Role | null; };

/** A request to suppress notifications for matching alarms temporarily. */
export type CreateMute = { code?: Code | null; reason: string; seconds?: number; subject?: Subject | null; };

/** A request to create a pool. */
export type CreatePool = { name: string; };

/** A request to take a snapshot. */
export type CreateSnapshot = { description?: string | null; name?: string | null; };

/** A request to create a virtual machine. */
export type CreateVm = { boot?: (BootDevice)[] | null; cdroms?: (string)[] | null; cloud_init?: CloudInit | null; copies?: number | null; cores_per_socket?: number | null; cpu?: string | null; cpus?: number | null; disk_bus?: DiskBus | null; disk_size?: number | null; disks?: (CreateDisk)[]; freeze?: boolean | null; full_copy?: boolean; high_availability?: boolean | null; image?: string | null; interfaces?: (CreateInterface)[] | null; memory?: number | null; name: string; networks?: (string)[]; note?: string; overcommit?: boolean; physical_block_size?: number | null; pool?: string | null; priority?: number | null; secure_boot?: boolean | null; stopped?: boolean; tags?: (string)[]; tpm?: boolean | null; uefi?: boolean | null; uuid?: string | null; windows?: boolean | null; };

/** A request to create a volume. */
export type CreateVolume = { copies?: number | null; name: string; pool?: string | null; size: number; };

/** A way into the cluster, without its secret. */
export type Credential = { access?: string | null; adopted_by?: string | null; chain: (string)[]; created_by?: string | null; created_ms?: number | null; departed: (string)[]; is_orphaned: boolean; kind: string; name: string; revoke_command: string; };

/** A page of a list. */
export type CredentialList = { items: (Credential)[]; next?: string | null; revision: number; total: number; };

/** A request to declare a host or disk permanently lost. */
export type DeclareLost = { accept_loss?: boolean; };

/** The result of declaring a disk, a host or a failure domain lost. */
export type DeclaredLost = { losses: (string)[]; };

/** The result of deleting a volume, a virtual machine, an image, a snapshot or an entry of the bin. */
export type Deleted = { bin_entry?: number | null; held_by: (Holder)[]; losses?: (Loss)[]; restore_needs_admin?: boolean; };

/** A cause that a rule has found. */
export type DiagnosedCause = { confidence: string; is_break_in: boolean; title: string; };

/** The diagnosis of the logs of all hosts that answer. */
export type Diagnosis = { causes: (DiagnosedCause)[]; conclusion?: Explanation | null; lines: (QuotedLine)[]; missing_evidence: (MissingFile)[]; other_moments: (OtherMoment)[]; recommendations: (Recommendation)[]; silent_hosts?: (string)[]; summary: DiagnosisSummary; };

/** The verdict of a diagnosis. */
export type DiagnosisSummary = { headline: string; lines: number; main_cause?: number | null; outcome?: string | null; verdict: string; };

/** A user's request to turn off the second factor. */
export type DisableTotp = { code: string; password: string; };

/** A request to disarm high availability, or to arm it again. */
export type Disarm = { seconds: number; };

/** A disk. */
export type Disk = { copies: number; encrypted?: boolean | null; evacuation?: Evacuation | null; free: number; host: number; id: string; incarnation: number; journal?: Journal | null; path: string; pool: string; size: number; smart?: Smart | null; state: DiskState; };

/** The bus through which a guest sees a disk. - `virtio`: Virtio: fast, but the guest needs a driver. - `sata`: SATA: supported by every guest without extra drivers. - `virtio-scsi`: Virtio SCSI, for guests from libvirt. - `pvscsi`: VMware's paravirtual SCSI controller. - `lsi-sas`: LSI Logic SAS 1068, for guests from VMware. */
export type DiskBus = "virtio" | "sata" | "virtio-scsi" | "pvscsi" | "lsi-sas";

/** The usage of a disk. */
export type DiskFill = { host: number; id: string; path: string; size: number; used: number; };

/** A page of a list. */
export type DiskList = { items: (Disk)[]; next?: string | null; revision: number; total: number; };

/** The requests of a virtual machine's disks during the last few seconds. */
export type DiskLoad = { at_limit: boolean; bandwidth: number; iops: number; latency_us?: number | null; };

/** State of a disk. - `ok`: In use. - `full`: In use, but without space for new data. Overwrites and discards are still accepted. - `nearly-full`: In use, with little free space. No new volumes are placed on the disk. - `failed`: Not in use, because of a failed flush or a metadata error. - `missing`: The disk is absent, or its host is down. - `silent`: The disk is present but does not respond. - `slow`: In use, but responding too slowly. - `preparing`: The host is initialising the disk before its first use. The disk has no ID or size yet. - `evacuating`: In use, while its copies move to other disks. The disk receives no new copies. - `evacuated`: All copies have moved to other disks, so the disk can be removed. - `locked`: The disk is encrypted, and waits until it is unlocked. Its data is intact. */
export type DiskState = "ok" | "full" | "nearly-full" | "failed" | "missing" | "silent" | "slow" | "preparing" | "evacuating" | "evacuated" | "locked";

/** A rack or room. */
export type Domain = { free_memory: number; hosts: (string)[]; hosts_up: number; memory: number; name: string; pools: (DomainPool)[]; votes: number; };

/** The predicted effect of the failure of a whole domain. */
export type DomainLoss = { caveats?: (DomainObstacle)[]; hosts: (string)[]; keeps_majority: boolean; stopped_volumes: (string)[]; vms: (VmRelocation)[]; };

/** A reason why some failure domain must not fail. */
export type DomainObstacle = { advice: string; code: DomainObstacleCode; text: string; };

/** The kind of a reason why some failure domain must not fail. - `spread-off`: The cluster does not spread over domains. - `too-few-domains`: The hosts are in fewer than two domains. - `no-tie-breaker`: Two domains have no tie-breaker outside them. - `host-without-domain`: A host has no domain. - `votes`: The responding voters outside a domain are no majority. - `volume-unspreadable`: A pool has too few domains for the copies of a volume. - `copies-misplaced`: Copies have yet to move. - `copies-missing`: Too few copies outside a domain are current. - `vm-on-one-copy`: A VM with high availability needs a volume with one copy. - `capacity`: The other domains lack the memory, a network or a CPU model for a VM. - `strict-rule`: Strict rules keep a VM off all hosts in the other domains. - `broken-path`: Two hosts reach each other only through a third. - `planned-stop`: A host is stopping, or an update may restart one. - `disk-full`: A disk is nearly full, so its copies may refuse writes. - `needs-confirmation`: A VM would wait for the confirmation that its host is off. - `ha-disarmed`: High availability is disarmed. - `cluster-shutdown`: The cluster shuts down, or waits for its hosts. - `unconfirmed`: The responding host cannot confirm that its knowledge is current. - `other`: A kind that only a later release knows. */
export type DomainObstacleCode = "spread-off" | "too-few-domains" | "no-tie-breaker" | "host-without-domain" | "votes" | "volume-unspreadable" | "copies-misplaced" | "copies-missing" | "vm-on-one-copy" | "capacity" | "strict-rule" | "broken-path" | "planned-stop" | "disk-full" | "needs-confirmation" | "ha-disarmed" | "cluster-shutdown" | "unconfirmed" | "other";

/** The disks that one failure domain has in one pool. */
export type DomainPool = { copies: number; free: number; name: string; size: number; };

/** The answer to the question whether any one failure domain may fail. */
export type DomainPromise = { any_may_fail: boolean; exempt?: string | null; obstacles: (DomainObstacle)[]; spread: boolean; };

/** All failure domains of the cluster. */
export type Domains = { domains: (Domain)[]; plan?: SpreadPlan | null; promise?: DomainPromise | null; };

/** The effects of a change of the failure domains. */
export type DomainsChanged = { losses?: (string)[]; plan?: SpreadPlan | null; };

/** An empty query, request body or success response. */
export type Empty = Record<string, unknown>;

/** A user's request to turn on the second factor. */
export type EnableTotp = { code: string; password: string; secret: string; };

/** The category of an API error. - `invalid`: The request is invalid: a bad name, size or field. - `not-found`: Something does not exist. Only the code `not-found` means that the object in the path is gone. - `conflict`: The object already exists or is in use. - `changed`: The object has changed since the client read it: its revision no longer matches `If-Match`. - `refused`: The cluster cannot execute the request in its current state, for example for lack of space or disks. - `unauthorized`: The token is missing or invalid. - `forbidden`: The token's role does not permit this operation. - `token-used`: The join token has already been used. - `token-expired`: The join token has expired. - `unavailable`: The control plane has no quorum. The request was not executed. - `unfinished`: The host is still reading what the request needs, and has made progress. Repeat the request at once. - `unknown`: The request may or may not have been executed. Check before retrying. - `unreachable`: No daemon responds at the socket or address. - `too-many-requests`: The token has too many open requests. The request was not executed. - `internal`: An internal error in Holdfast. - `wrong-method`: The path exists, but not with this HTTP method. */
export type ErrorKind = "invalid" | "not-found" | "conflict" | "changed" | "refused" | "unauthorized" | "forbidden" | "token-used" | "token-expired" | "unavailable" | "unfinished" | "unknown" | "unreachable" | "too-many-requests" | "internal" | "wrong-method";

/** The state of a disk's evacuation. */
export type Evacuation = { available_bytes: number; unmovable_bytes: number; unmovable_copies: number; };

/** An entry in a host's event log. */
export type Event = { actor: string; clue?: unknown; host: number; host_name?: string; kind: string; level: EventLevel; message: string; reason?: string; seq: number; subjects?: Record<string, string>; time_ms: number; };

/** The severity level of an event. - `info`: Normal operation. - `warning`: Part of the cluster is missing or degraded. - `error`: An operator must act. */
export type EventLevel = "info" | "warning" | "error";

/** Events from several hosts, oldest first. */
export type Events = { items: (Event)[]; next: string; unreachable_hosts: (number)[]; };

/** A record from one host. */
export type Evidence = { at_ms: number; host: number; host_name: string; source: Source; text: string; };

/** An explanation of what happened to a virtual machine, volume, host or cluster, and why. The field names match the report of `holdfast diagnose`. */
export type Explanation = { advice: (string)[]; at_ms?: number | null; causes: (Claim)[]; contradictions: (Claim)[]; headline: string; missing_evidence: (MissingEvidence)[]; other_faults: (string)[]; timeline: (Claim)[]; verdict: Verdict; };

/** A secret that the operator must change. */
export type ExposedSecret = { advice: string; what: string; };

/** The effects of expelling a host. */
export type Expulsion = { id: number; lost_volumes: (string)[]; name: string; needs_host: boolean; revoked_tokens: (string)[]; unconfirmed_hosts: (string)[]; vms: (string)[]; waiting_volumes: (string)[]; };

/** A request to freeze the file systems of a guest. */
export type FreezeVm = { seconds?: number; };

/** The result of freezing or thawing the file systems of a guest. */
export type Frozen = { file_systems: number; };

/** A role for a local user, or for a user or group of a login provider. */
export type Grant = { created_by?: string | null; created_ms: number; group?: string | null; id: number; is_last_admin?: boolean; provider?: string | null; revision?: string; role: Role; tag?: string | null; user?: string | null; };

/** A page of a list. */
export type GrantList = { items: (Grant)[]; next?: string | null; revision: number; total: number; };

/** The state of a host's guard, which reports damaged files and unexplained changes. */
export type Guard = { approvals: (HostApproval)[]; findings: (HostFinding)[]; not_checked: (string)[]; running: boolean; total: number; witnesses: (number)[]; };

/** A virtual machine in a shutdown of the cluster. */
export type GuestShutdown = { ask_seconds: number; force_seconds: number; host_name: string; name: string; step: GuestStep; };

/** The progress of a guest. It is `unknown` if its host does not answer. */
export type GuestStep = "running" | "shutting-down" | "off" | "forced-off" | "unknown";

/** The current state of high availability. */
export type HaStatus = { disarmed_until_ms?: number | null; failure_loses_majority: boolean; is_shut_down?: boolean; takeover_seconds: number; unprotected_vms: (HostLoss)[]; };

/** Overall storage health of a cluster or volume. - `healthy`: Everything works, with full redundancy. - `degraded`: All data is available, but redundancy or performance is reduced, or another problem is critical. - `stalled`: Some I/O is blocked, or a guest stands still. */
export type Health = "healthy" | "degraded" | "stalled";

/** Space that stays in use only because clones read it. */
export type HeldSpace = { bytes?: number | null; copies: number; deleted: boolean; held_by: (Holder)[]; pool: string; volume: string; };

/** The space that only clones keep in use. */
export type HeldSpaceList = { items: (HeldSpace)[]; };

/** An object that reads blocks of its origin, and so keeps them from being freed. */
export type Holder = { name: string; type: HolderType; };

/** The kind of object that holds space. It tells how to release the space. - `clone`: A clone. Flatten it, or delete it permanently. - `snapshot`: A snapshot that a clone got before it was flattened. Delete it. - `bin-entry`: A clone in the bin. Delete the entry, or let it expire. */
export type HolderType = "clone" | "snapshot" | "bin-entry";

/** A member of the cluster. */
export type Host = { address: string; copies: number; disks: number; failure_domain?: string | null; fault?: string | null; guard?: Guard | null; id: number; incarnation: number; leader: boolean; maintenance: boolean; name: string; owned_segments: number; quarantine_reason?: string | null; revision?: string; state: HostState; tie_breaker?: boolean; voter: boolean; };

/** An approval of planned work, from `holdfast guard expect`. */
export type HostApproval = { id: string; text: string; until_ms: number; };

/** A host with its disks. */
export type HostDetail = { address: string; api?: string | null; attached: (Disk)[]; copies: number; disks: number; encryption?: HostEncryption | null; failure_domain?: string | null; fault?: string | null; guard?: Guard | null; hardware?: HostHardware | null; id: number; incarnation: number; iscsi?: string | null; leader: boolean; live?: LiveHost | null; maintenance: boolean; name: string; nbd?: string | null; owned_segments: number; quarantine_reason?: string | null; revision?: string; sessions: (Session)[]; state: HostState; tie_breaker?: boolean; voter: boolean; };

/** The encryption of the places, besides the disks, in which a host keeps secrets or the memory of guests. */
export type HostEncryption = { data_directory: boolean; swap?: boolean | null; };

/** An open finding of a host's guard. */
export type HostFinding = { advice: string; id: string; severity: Severity; since_ms?: number | null; text: string; };

/** A host's hardware for virtual machines. */
export type HostHardware = { below_baseline?: string | null; cpus: number; kvm: boolean; memory: number; models: (string)[]; name: string; processor: string; qemu: string; };

/** A page of a list. */
export type HostList = { items: (Host)[]; next?: string | null; revision: number; total: number; };

/** The predicted effect of a host failure. */
export type HostLoss = { host: number; vms: (VmRelocation)[]; };

/** The memory of a host that is assigned to virtual machines. */
export type HostMemory = { assigned: number; host: number; planned: number; usable: number; };

/** The state of one host's networks. */
export type HostNetworks = { host: number; name: string; networks: (NetworkResult)[]; storage: NetworkResult; };

/** The facts that show whether a host ran in a fork of its cluster. */
export type HostPast = { boot_nonce: number; incarnation: number; incarnations: Record<string, unknown>; };

/** State of a host. - `up`: The host responds. - `down`: The host does not respond. - `stopping`: The host is handing over its segments before it stops. - `stopped`: The host was stopped on request. - `expelled`: The host was expelled. It stays listed until it is removed. */
export type HostState = "up" | "down" | "stopping" | "stopped" | "expelled";

/** The size and the use of a host. */
export type HostSummary = { cpus: number; host: number; live?: LiveHost | null; memory: number; };

/** A host's key. */
export type HostTrust = { id: number; key?: string | null; name: string; state: TrustState; };

/** A host's part of an update. */
export type HostUpdate = { downtime: (string)[]; installed: number; kept_back: number; name: string; needs_reboot: boolean; rebooted: boolean; state: UpdateState; summary: string; };

/** A disk image or an ISO from which virtual machines can be created. */
export type Image = { checksum?: string | null; copies?: number; created_ms: number; id?: number | null; inserted_in: (string)[]; kind: ImageKind; name: string; pool?: string; revision?: string; size: number; source: string; task?: number | null; template?: Template | null; vms: (string)[]; volume: string; volumes?: (string)[]; };

/** The kind of medium that an image holds. - `disk`: A hard disk with an installed system. - `iso`: A CD or DVD, such as an installer. It never becomes a hard disk. */
export type ImageKind = "disk" | "iso";

/** A page of a list. */
export type ImageList = { items: (Image)[]; next?: string | null; revision: number; total: number; };

/** The state of an import or of its plan, also while its task runs. */
export type ImportReport = { error?: ApiError | null; interruption?: string | null; vms: (ImportedVm)[]; };

/** The step that the import of a virtual machine has reached. - `waiting`: Other virtual machines come first. - `checking`: Its files and their checksums are being checked. - `copying`: Its disks are being copied. - `ready`: The plan has found no obstacle. - `imported`: The virtual machine was created. - `already-imported`: An earlier import has created it, and it stays as it is. - `refused`: A check has failed, and nothing was created. - `failed`: The copy has failed. Its error says whether the data is kept for another run. - `cancelled`: The task ended first. A cancellation removes the virtual machine, unless an earlier run has created it. - `awaits-last-run`: A warm run has copied the data below its snapshot. The virtual machine cannot start before the last run. - `preparing`: Its disks are complete, and its guest is being prepared. - `unprepared`: It was imported, but its preparation has failed or was cancelled. Its disks return to their state after the copy. */
export type ImportState = "waiting" | "checking" | "copying" | "ready" | "imported" | "already-imported" | "refused" | "failed" | "cancelled" | "awaits-last-run" | "preparing" | "unprepared";

/** A request to import virtual machines. They are created stopped. */
export type ImportVms = { accept_unclean?: boolean; copies?: number | null; datastores?: Record<string, string>; disk_bus?: DiskBus | null; except?: (string)[]; fingerprint?: string | null; interface_model?: InterfaceModel | null; interface_networks?: (string)[]; name?: string | null; names?: Record<string, string>; networks?: Record<string, string>; new_identity?: boolean; only?: (string)[]; overcommit?: boolean; password?: string | null; pool?: string | null; prepare?: boolean; settings?: VmSettingsPatch; source?: string; ssh_key?: string | null; tags?: (string)[]; upload?: string | null; warm?: boolean; without?: (string)[]; xml?: string | null; };

/** A virtual machine of a source. */
export type ImportedVm = { boot_disk?: string | null; changed: (string)[]; devices?: (SourceDevice)[]; elapsed_ms?: number | null; error?: ApiError | null; estimated_ms?: number | null; filtered: (string)[]; is_continued?: boolean; key: string; left_out: (string)[]; name: string; obstacles?: (ApiError)[]; original_name: string; preparations: (string)[]; progress?: Progress | null; read_bytes: number; source_networks: (string)[]; state: ImportState; vm?: CreateVm | null; warnings?: (string)[]; };

/** The network adapter model that a guest sees. - `virtio`: Virtio: fast, but the guest needs a driver. - `e1000e`: Intel 82574: supported by every guest without extra drivers. - `vmxnet3`: VMware's paravirtual adapter. - `e1000`: Intel 82540, for older guests. - `pcnet`: AMD PCnet, which VMware calls Vlance or Flexible. - `rtl8139`: Realtek 8139, for older guests from libvirt. */
export type InterfaceModel = "virtio" | "e1000e" | "vmxnet3" | "e1000" | "pcnet" | "rtl8139";

/** The identity and credentials issued to a newly admitted host. */
export type JoinAnswer = { admin_token: string; authority: string; authority_key: string; certificate: string; cluster: string; cluster_name: string; host: number; map_version?: number; needs_domain?: boolean; outgrown_volumes?: number; peers: Record<string, unknown>; };

/** A host's request to join the cluster, authorised by the secret of a join token. */
export type JoinRequest = { address: string; disks_to_wipe?: (string)[]; formats?: (number)[]; host_port: number; name: string; proof?: string | null; public_key: string; rejoin?: Rejoin | null; secret: string; tie_breaker?: boolean; };

/** The journal of a disk. Each copy and each of its snapshots takes room there, even while it holds no data. */
export type Journal = { fill_percent: number; size: number; };

/** A line of a chart. */
export type Line = { name: string; points: (number | null)[]; };

/** The place of a line. */
export type LinePlace = { file: string; line: number; };

/** A join token, without its secret. */
export type ListedJoinToken = { created_by?: string | null; created_ms?: number | null; expires_ms: number; id: string; is_expired: boolean; used_by?: string | null; };

/** A page of a list. */
export type ListedJoinTokenList = { items: (ListedJoinToken)[]; next?: string | null; revision: number; total: number; };

/** The facts that only a running host can tell. */
export type LiveHost = { kernel: string; load?: Load | null; version: string; };

/** The use of CPU and memory during the last few seconds. */
export type Load = { cpu_percent: number; memory_used: number; };

/** A host's recent logs, with secrets redacted. */
export type LogBundle = { base64: string; };

/** The credentials of a local user. */
export type LogIn = { code?: string | null; password: string; user: string; };

/** A single-use login link to the web console. */
export type LoginLink = { direct_url?: string | null; expires_ms: number; role: Role; url: string; };

/** The choices on the login form. */
export type LoginOptions = { has_users: boolean; providers: (string)[]; };

/** The rules for the logins of local users. */
export type LoginPolicy = { require_totp: boolean; };

/** A login provider, without its client secret. */
export type LoginProvider = { ca?: string | null; client_id: string; created_ms: number; groups_claim: string; id?: number | null; issuer: string; name: string; name_claim: string; needs_secret: boolean; redirect_url: string; revision?: string; scopes: string; };

/** A page of a list. */
export type LoginProviderList = { items: (LoginProvider)[]; next?: string | null; revision: number; total: number; };

/** An object that loses the deleted one. */
export type Loss = { name: string; text: string; type: LossType; };

/** The kind of object that has referred to a deleted one. - `backup-policy`: A backup policy. - `snapshot-schedule`: The snapshot schedule of the named virtual machine or volume. - `rule`: A placement rule. - `start-order`: The start order of the named virtual machine. - `bin-entry`: A virtual machine in the bin. - `template`: A template. - `other`: A kind that only a later release knows. */
export type LossType = "backup-policy" | "snapshot-schedule" | "rule" | "start-order" | "bin-entry" | "template" | "other";

/** The blocks that a salvage has given up, and that have not been written or discarded since. */
export type Losses = { lost: (LostRange)[]; next?: number | null; };

/** A range that a restore could not read. */
export type LostRange = { length: number; offset: number; volume: string; };

/** The maintenance state of a host. For a dry run, this is a prediction. */
export type Maintenance = { degraded_volumes: (string)[]; host: number; returning?: (string)[]; since_ms?: number | null; single_copy_volumes: (string)[]; stop_blocks_writes: boolean; stop_loses_majority: boolean; vms: (VmRelocation)[]; warnings?: (string)[]; };

/** The identity of the caller. */
export type Me = { actor: string; cluster_role?: Role | null; is_read_only: boolean; role: Role; session_user?: string | null; tag_roles: Record<string, Role>; until_ms?: number | null; user?: User | null; };

/** A request to live-migrate a virtual machine. */
export type MigrateVm = { host?: string | null; };

/** A host that lacks the bridge of a network. */
export type MissingBridge = { host: number; reason: string; };

/** Evidence that is not available. */
export type MissingEvidence = { description: string; would_show: string; };

/** A file that a diagnosis lacks. */
export type MissingFile = { file: string; how: string; would_show: string; };

/** A rule that temporarily suppresses notifications for matching alarms. */
export type Mute = { actor: string; code?: Code | null; id: number; reason: string; subject?: Subject | null; until_ms: number; };

/** A page of a list. */
export type MuteList = { items: (Mute)[]; next?: string | null; revision: number; total: number; };

/** A network for virtual machines. */
export type Network = { bridge: string; created_ms: number; hosts: (number)[]; id?: number | null; missing: (MissingBridge)[]; name: string; pending?: (number)[]; revision?: string; trunk?: string | null; uplink?: string | null; vlan?: number | null; vms: (string)[]; };

/** The latest results of the network checks, which run all the time. */
export type NetworkCheck = { faults: (Problem)[]; hosts: (HostNetworks)[]; networks: (string)[]; round: number; };

/** A page of a list. */
export type NetworkList = { items: (Network)[]; next?: string | null; revision: number; total: number; };

/** The result for one network on one host. */
export type NetworkResult = { code?: Code | null; state: NetworkState; };

/** The outcome of a check. - `ok`: The probes arrive. - `checking`: More rounds are needed. - `untested`: The host does not answer, cannot send probes, or has no peer on the network. - `missing`: The host lacks the network's bridge. - `unused`: The host is a tie-breaker, which needs no guest network. - `faulty`: The network has a fault on this host. */
export type NetworkState = "ok" | "checking" | "untested" | "missing" | "unused" | "faulty";

/** A newly created API token. The secret is returned only once. */
export type NewApiToken = { created_by?: string | null; created_ms: number; expires_ms?: number | null; id?: number | null; last_used_ms?: number | null; name: string; revision?: string; role: Role; tag?: string | null; token: string; };

/** A new backup target. */
export type NewBackupTarget = { append_only: boolean; backups: number; bytes_per_second?: number | null; check_bytes?: number | null; chunk_bytes?: number | null; created: boolean; credentials?: Record<string, string | null>; damage?: string | null; described?: BackupAttempt | null; failed_hosts: Record<string, string>; id?: number | null; location: string; name: string; password?: string | null; password_unconfirmed?: boolean; pruned?: BackupAttempt | null; repository: string; revision?: string; used_bytes?: number | null; verified?: BackupAttempt | null; };

/** The type of an object in the cluster. - `cluster`: The cluster itself. - `host`: A host, identified by its ID. - `disk`: A disk, identified by its ID. - `pool`: A pool, identified by its name. - `volume`: A volume, identified by its name. - `vm`: A virtual machine, identified by its name. - `image`: An image, identified by its name. - `network`: A network, identified by its name. - `task`: A task, identified by its ID. - `path`: The network path between two hosts, identified by both host IDs, such as `1-2`. - `alarm`: An alarm, identified by its ID. - `finding`: A finding of the guard, identified by its ID. - `link`: A host's network device, or its connection to a guest network, such as `2/eth1` or `2/lan`. - `snapshot`: A snapshot. Only errors name this type. - `interface`: An interface. Only errors name this type. - `api-token`: An API token. Only errors name this type. - `user`: A local user. Only errors name this type. - `grant`: A grant. Only errors name this type. - `alarm-target`: An alarm target. Only errors name this type. - `mute`: A mute. Only errors name this type. - `backup`: A backup. Only errors name this type. - `backup-target`: A backup target. Only errors name this type. - `bin-entry`: A bin entry. Only errors name this type. - `backup-policy`: A backup policy. Only errors name this type. - `login-provider`: A login provider, identified by its name. - `rule`: A placement rule, identified by its name. */
export type ObjectType = "cluster" | "host" | "disk" | "pool" | "volume" | "vm" | "image" | "network" | "task" | "path" | "alarm" | "finding" | "link" | "snapshot" | "interface" | "api-token" | "user" | "grant" | "alarm-target" | "mute" | "backup" | "backup-target" | "bin-entry" | "backup-policy" | "login-provider" | "rule";

/** A moment that a diagnosis is not about. */
export type OtherMoment = { lines: (QuotedLine)[]; };

/** The caller's batch on the responding host. */
export type OwnVmBatch = { batch?: VmBatch | null; };

/** The address and identity of a host. */
export type Peer = { address: string; key: string; };

/** A token that acts as the user who has logged in. */
export type PersonalToken = { expires_ms: number; is_read_only: boolean; token: string; };

/** A rule about the hosts on which some virtual machines run. */
export type PlacementRule = { broken?: string | null; by_domain?: boolean; conflicts?: (string)[]; domains?: (string)[]; hosts: (string)[]; id?: number | null; kind: RuleKind; members?: (string)[]; name: string; revision?: string; strict: boolean; tags?: (string)[]; vms: (string)[]; warnings?: (string)[]; };

/** A page of a list. */
export type PlacementRuleList = { items: (PlacementRule)[]; next?: string | null; revision: number; total: number; };

/** A group of disks on which volumes are placed. */
export type Pool = { balance: BalanceState; disks: number; free: number; full_ms?: number | null; id?: number | null; name: string; provisioned: number; reclaim_after_seconds?: number | null; revision?: string; size: number; used: number; volumes: number; };

/** A page of a list. */
export type PoolList = { items: (Pool)[]; next?: string | null; revision: number; total: number; };

/** The space that a restore needs in a pool. Both figures count all copies. */
export type PoolSpace = { free_bytes: number; needed_bytes: number; pool: string; };

/** A current problem in the cluster. */
export type Problem = { advice: string; affected?: number; code: Code; severity: Severity; since_ms?: number | null; subject: Subject; summary: string; };

/** A problem and its cause, as positions in `problems`, counted from 0. */
export type ProblemEffect = { cause: number; problem: number; };

/** The progress of a task. */
export type Progress = { done_bytes: number; remaining_seconds?: number | null; total_bytes: number; };

/** The state of a virtual machine's backups. - `failed`: The last attempt failed, or the target is damaged. - `overdue`: A scheduled backup is late. - `unscheduled`: No policy covers the virtual machine. - `awaited`: The first backup is scheduled. - `current`: A backup exists, and all policies are on time. - `excepted`: The virtual machine has no data to back up, or a policy excepts it. */
export type Protection = "failed" | "overdue" | "unscheduled" | "awaited" | "current" | "excepted";

/** The number of virtual machines whose backups are in one state. */
export type ProtectionCount = { state: Protection; vms: number; };

/** A request to free the unused data of a backup target. */
export type PruneBackupTarget = { now?: boolean; };

/** A line of a log, unchanged. */
export type QuotedLine = { also_on: (string)[]; count: number; evidence: LinePlace; host: string; message: string; micros?: number | null; rank: number; reason?: TableEntry | null; severity: string; speaker: string; title?: string | null; };

/** The sign by which a virtual machine counts as ready. - `running`: Its QEMU runs the guest. - `agent`: Its guest agent has answered. */
export type Readiness = "running" | "agent";

/** The balance of a pool, and the next moves that improve it. */
export type Rebalancing = { disks: (DiskFill)[]; excess: number; moves: (CopyMove)[]; pool: string; reason: string; state: BalanceState; };

/** The copies that are missing or must leave an evacuating disk. */
export type Rebuild = { bytes: number; copies: number; remaining_seconds?: number | null; stalled_seconds?: number | null; waiting: boolean; };

/** A recommended action. */
export type Recommendation = { text: string; urgency: string; };

/** The codes that replace a lost authenticator app. They are returned only once. */
export type RecoveryCodes = { recovery_codes: (string)[]; };

/** The result of a rehearsal. */
export type Rehearsal = { backup_ms: number; boot_seconds: number; confirmed: boolean; ended_ms: number; error?: string | null; has_screen: boolean; restore_seconds: number; };

/** The rehearsals of a backup policy. */
export type RehearsalPlan = { every_seconds: number; wait_seconds?: number | null; };

/** The guest's screen at the end of a rehearsal. */
export type RehearsalScreen = { base64: string; };

/** The rehearsals of a virtual machine's backups in one target. */
export type RehearsalStatus = { last?: Rehearsal | null; passed?: Rehearsal | null; planned: boolean; postponed?: string | null; };

/** A request to rehearse the last backup of a virtual machine. */
export type Rehearse = { wait_seconds?: number | null; };

/** A host that has missed a trust reset. */
export type Rejoin = { cluster: string; host: number; past?: HostPast | null; };

/** The result of deleting a network, or of removing a host. */
export type Removed = { losses?: (Loss)[]; };

/** A request to rename a host. */
export type RenameHost = { name: string; };

/** The type of a reservation: one of the six persistent types of SPC-4, or `legacy` for RESERVE (6). */
export type ReservationKind = "write-exclusive" | "exclusive-access" | "write-exclusive-registrants-only" | "exclusive-access-registrants-only" | "write-exclusive-all-registrants" | "exclusive-access-all-registrants" | "legacy";

/** The SCSI reservation of a volume, and its registered keys. */
export type Reservations = { initiators: (ReservingInitiator)[]; kind?: ReservationKind | null; };

/** An initiator port that has a key or holds the reservation. A client with multipath has one for each path. */
export type ReservingInitiator = { is_holder: boolean; key?: string | null; port: string; };

/** A request to reset the cluster's trust. */
export type ResetTrust = { lock_out?: (string)[]; since_ms?: number | null; };

/** A request to resize a volume. */
export type ResizeVolume = { size: number; };

/** A request to choose between copies that differ. */
export type ResolveVolume = { keep: string; };

/** The virtual machines that restarted one after another, after the same kind of failure on the same host. */
export type Restarts = { at_ms: number; host_failed: boolean; host_name: string; vms: (string)[]; };

/** A request to restore a backup. */
export type RestoreBackup = { accept_loss?: boolean; copies?: number | null; disk?: string | null; force?: boolean; in_place?: boolean; name?: string | null; network?: string | null; networks?: Record<string, string>; new_identity?: boolean; pool?: string | null; };

/** A request to take an entry out of the bin. */
export type RestoreFromBin = { force?: boolean; name?: string | null; new_identity?: boolean; };

/** A request to restore everything that a cluster had. The first six fields default to those of the last such request. */
export type RestoreSite = { accept_loss?: boolean; afresh?: boolean; before_ms?: number | null; cluster?: string | null; copies?: number | null; except?: (string)[]; force?: boolean; networks?: Record<string, string>; pool?: string | null; start?: boolean; };

/** A request to go on with an update that has stopped. */
export type ResumeUpdate = { skip_host?: boolean; };

/** The progress of a resync. */
export type ResyncProgress = { done_bytes: number; kind: string; total_bytes: number; };

/** An object that an intruder may have added. */
export type ReviewItem = { created_ms?: number | null; kind: string; name: string; };

/** The permissions of a token. Each role includes the permissions of the roles listed before it. - `viewer`: Read-only access. - `operator`: May also start, stop and migrate virtual machines, and respond to alarms. - `admin`: Full access. */
export type Role = "viewer" | "operator" | "admin";

/** A request to return to a snapshot. The current state is kept as a new snapshot. */
export type Rollback = { force?: boolean; partial?: boolean; restart?: boolean; };

/** The state of a rollback or a restore in place. After an interruption, the volume is read-only until it is repeated. */
export type RollbackState = "running" | "interrupted";

/** A request to replace the admin token. */
export type RotateTokens = { all?: boolean; };

/** The named tokens after the admin token was replaced. */
export type Rotation = { remaining: (ApiToken)[]; revoked: (string)[]; };

/** The demand that a placement rule makes. - `apart`: No two of the virtual machines share a host. - `together`: All the virtual machines share a host. - `only-on`: The virtual machines run on the rule's hosts. */
export type RuleKind = "apart" | "together" | "only-on";

/** The result of a salvage. */
export type Salvaged = { losses: (string)[]; lost?: (LostRange)[]; mixed: (string)[]; volumes: (string)[]; };

/** A request for the SSH keys of an ESXi host. */
export type ScanSource = { source: string; };

/** A schedule of snapshots or backups. A result is kept if any rule keeps it. */
export type Schedule = { every_seconds?: number; keep?: number; keep_daily?: number; keep_monthly?: number; keep_weekly?: number; keep_yearly?: number; offset_seconds?: number; zone?: string | null; };

/** The answer to a new schedule of snapshots. */
export type ScheduleChange = { losses: (string)[]; };

/** A segment: a 1 GiB part of a volume, replicated as a unit. */
export type Segment = { active_epoch: number; copies: (SegmentCopy)[]; granted_epoch: number; index: number; owner: number; };

/** A copy of a segment. */
export type SegmentCopy = { disk: string; host: number; resync?: ResyncProgress | null; state: CopyState; };

/** Number of segments in each state. */
export type SegmentCounts = { degraded: number; healthy: number; resyncing: number; stalled: number; total: number; };

/** The result of a power action on several virtual machines. */
export type SelectedVms = { items: (Vm)[]; warnings?: (string)[]; };

/** An initiator's session. */
export type Session = { host: number; initiator: string; of_vm?: boolean; protocol: string; volume?: string | null; };

/** A request to install or replace the certificate on all hosts. */
export type SetCertificate = { chain: string; key: string; name: string; };

/** A request to add a CHAP account, or to replace its secret. The API never returns the secret. */
export type SetChap = { disconnect?: boolean; secret: string; user: string; };

/** A request to change the number of copies. */
export type SetCopies = { copies: number; lower?: boolean; };

/** A request to start or cancel the evacuation of a disk. */
export type SetEvacuation = { on: boolean; };

/** A change to a login provider. Omitted fields stay. The issuer never changes, because grants name its groups. */
export type SetLoginProvider = { ca?: string | null; client_id?: string | null; client_secret?: string | null; groups_claim?: string | null; name_claim?: string | null; scopes?: string | null; };

/** A request to enter or leave maintenance mode. */
export type SetMaintenance = { on: boolean; return_vms?: boolean; };

/** A request to pause or resume the rebalancing of a pool. */
export type SetRebalancing = { paused: boolean; };

/** A request to allow or forbid early deletion in a pool. */
export type SetReclaim = { after_seconds?: number | null; };

/** The severity of a problem, based on its impact. - `info`: The condition is intentional or resolves automatically. - `warning`: Service continues, but an operator should act within days. - `critical`: Data or virtual machines are unavailable, or will be after one more fault. */
export type Severity = "info" | "warning" | "critical";

/** A request to shut the cluster down. It joins a shutdown that is under way, and the earlier deadline counts. */
export type ShutDownCluster = { deadline_seconds?: number | null; wait_for_clients?: boolean; wait_for_hosts_seconds?: number | null; };

/** The state of the cluster with regard to a shutdown. */
export type ShutdownState = "running" | "stopping-vms" | "stopping-hosts" | "awaiting-hosts";

/** The progress of a shutdown as one host sees it, or the plan of a dry run. */
export type ShutdownStatus = { missing_hosts: (string)[]; seconds_left: number; state: ShutdownState; tasks: (string)[]; vms: (GuestShutdown)[]; volumes_in_use: (string)[]; };

/** A virtual machine, a volume or an image of a site. */
export type SiteObject = { backup?: string | null; backup_ms?: number | null; data_bytes: number; name: string; priority?: number | null; ran: boolean; step: SiteStep; type: SubjectType; };

/** The work that the restore of a site would do. */
export type SitePlan = { adopted: boolean; cluster: string; cluster_id: string; described_ms: number; objects: (SiteObject)[]; obstacles: (string)[]; request: RestoreSite; settings: (string)[]; space: (PoolSpace)[]; warnings: (string)[]; };

/** The step that the restore of a site takes for one object. - `restore`: The object is restored. - `restoring`: A task is restoring the object already. - `exists`: This cluster has the object, which stays as it is. - `differs`: This cluster has restored the object from an older backup, or from a rejected one. It stays as it is. - `excepted`: The request leaves the object out. - `no-backup`: The target has no backup of the object. - `deleted`: The site had deleted the object, which stays deleted. - `deleted-here`: This cluster has restored the object and then deleted it. */
export type SiteStep = "restore" | "restoring" | "exists" | "differs" | "excepted" | "no-backup" | "deleted" | "deleted-here";

/** A drive's report on itself (SMART). */
export type Smart = { celsius?: number | null; model: string; outdated: boolean; serial: string; warnings: (string)[]; wear_percent?: number | null; };

/** A read-only state of a volume, or of all disks of a virtual machine at one instant. */
export type Snapshot = { added?: (string)[]; clones: (string)[]; created_ms: number; description?: string | null; detached: (string)[]; doubtful: boolean; frozen: boolean; is_only_undo?: boolean; kind: SnapshotKind; missing: (string)[]; name: string; reads_origin: boolean; usage?: SpaceUsage | null; volumes: (string)[]; };

/** The reason why a snapshot was taken. - `manual`: Somebody asked for the snapshot. It stays until somebody deletes it. - `scheduled`: A schedule took the snapshot. Its retention, or a lack of space, deletes it. - `rollback`: The snapshot holds the state that a rollback replaced. - `backup`: The snapshot holds the content of the last backup, so that the next one reads only the changes. */
export type SnapshotKind = "manual" | "scheduled" | "rollback" | "backup";

/** The snapshots of a volume or a virtual machine. */
export type SnapshotList = { current?: SpaceUsage | null; items: (Snapshot)[]; schedule?: Schedule | null; };

/** The source of a piece of evidence. - `event`: The event log. - `recorder`: The flight recorder. - `kernel`: Kernel messages saved by the flight recorder. - `map`: The cluster map. */
export type Source = "event" | "recorder" | "kernel" | "map";

/** A disk or an interface of a virtual machine at its source. */
export type SourceDevice = { detail: string; is_left_out: boolean; name: string; };

/** The SSH keys that a server presents. Nothing proves that it is the intended server. */
export type SourceKeys = { fingerprints: Record<string, string>; };

/** The space that a state of a volume takes, for one copy. Blocks that a clone inherits count only for its origin. */
export type SpaceUsage = { exclusive: number; shared: number; total: number; };

/** The moves that spread the copies over the failure domains. */
export type SpreadPlan = { bytes: number; copies: number; has_space: boolean; sentences: (string)[]; unprotected_volumes: (string)[]; };

/** A virtual machine's place in the start order. */
export type StartOrder = { after: (string)[]; is_ready?: boolean | null; ready: Readiness; ready_delay_seconds: number; wait_seconds: number; waits_for: (string)[]; };

/** A request to do the same work for several virtual machines. Nothing happens if a name matches none. */
export type StartVmBatch = { names: (string)[]; work: VmWork; };

/** Load charts for the cluster, a host, a virtual machine or a volume. All charts share a time axis. */
export type Stats = { charts: (Chart)[]; from_ms: number; step_ms: number; unreachable_hosts: (number)[]; };

/** The state of the cluster, including its hosts, pools and volumes. */
export type Status = { answered_by: number; cluster: string; control_quorum: boolean; domains?: DomainPromise | null; effects?: (ProblemEffect)[]; health: Health; hosts: (Host)[]; leader?: number | null; map_age_ms?: number | null; map_version: number; name: string; pools: (Pool)[]; problems: (Problem)[]; rebuild?: Rebuild | null; segments: SegmentCounts; unreachable_hosts: (number)[]; version: string; volumes: (Volume)[]; };

/** The object that a problem affects. */
export type Subject = { id: string; type: ObjectType; };

/** The kind of object that has snapshots or backups. - `volume`: A single volume. - `vm`: A virtual machine with all its disks. - `image`: An image, or a template with all its disks. */
export type SubjectType = "volume" | "vm" | "image";

/** The cluster's load, and the protection of its virtual machines. */
export type Summary = { backups: (ProtectionCount)[]; ha: HaStatus; hosts: (HostSummary)[]; restarts: (Restarts)[]; total?: TotalLoad | null; };

/** The standard meaning of a code. */
export type TableEntry = { check: string; meaning: string; name: string; other_meaning?: string | null; };

/** A long-running operation. */
export type Task = { actor?: string | null; cancelled?: boolean; description: string; ended_ms?: number | null; error?: string | null; error_code?: string | null; follower_tasks?: (number)[]; host: number; id: number; is_by_admin?: boolean; is_import?: boolean; is_scheduled?: boolean; progress?: Progress | null; result?: unknown; started_ms: number; state: TaskState; vm?: string | null; warnings?: (string)[]; };

/** A page of a list. */
export type TaskList = { items: (Task)[]; next?: string | null; revision: number; total: number; };

/** The state of a task. - `running`: The task is in progress. - `done`: The task completed successfully. - `failed`: The task failed, and any object that it was creating has been removed. */
export type TaskState = "running" | "done" | "failed";

/** The hardware that a virtual machine gets from a template, unless its request states otherwise. */
export type Template = { boot: (BootDevice)[]; cdroms: (string)[]; cores_per_socket?: number; cpu?: string; cpus: number; disks: (TemplateDisk)[]; freeze?: boolean; high_availability: boolean; interfaces: (TemplateInterface)[]; memory: number; passes_on_login: boolean; physical_block_size?: number; priority: number; secure_boot?: boolean; tpm?: boolean; uefi: boolean; windows: boolean; };

/** A disk of a template. */
export type TemplateDisk = { bandwidth_limit?: number | null; bus: DiskBus; iops_limit?: number | null; read_only: boolean; serial?: string | null; size: number; volume: string; };

/** A network interface of a template. It has no MAC address, because each virtual machine gets its own. */
export type TemplateInterface = { allowed: (Allowance)[]; down: boolean; model: InterfaceModel; network: string; rate?: number | null; };

/** A request to test the cluster. */
export type TestCluster = { image: string; memory?: number | null; uefi?: boolean; };

/** The results of a test so far. It is also the `result` of the test's task. */
export type TestReport = { rows: (TestRow)[]; step?: string | null; };

/** The result of one check. */
export type TestRow = { advice: string; check: string; result: string; subject: string; verdict: Verdict2; };

/** A small picture of a virtual machine's screen. */
export type Thumbnail = { base64: string; };

/** A newly created join token. */
export type Token = { command: string; expires_ms: number; id?: string; token: string; };

/** The totals of the hosts that have a current measurement. */
export type TotalLoad = { cpus: number; hosts: number; load: Load; memory: number; };

/** A new secret for an authenticator app. It has no effect until a code confirms it. */
export type TotpSecret = { qr_code: (string)[]; secret: string; url: string; };

/** A phase of a trust reset. - `creating-keys`: Each host creates a key. - `learning-keys`: Each host stores the fingerprints of the others. - `switching-keys`: Each host changes to its new key. - `replacing-authority`: The old keys are revoked. Each host stores the new authority and admin token. */
export type TrustPhase = "creating-keys" | "learning-keys" | "switching-keys" | "replacing-authority";

/** The state of a reset, and the work that it leaves to the operator. */
export type TrustReport = { absent_hosts?: (string)[]; review: (ReviewItem)[]; secrets: (ExposedSecret)[]; status: TrustStatus; waiting_volumes: (string)[]; };

/** A host's standing with the other hosts. - `trusted`: The host's key is valid. - `awaited`: The reset in progress waits for the host. - `locked-out`: The host has missed a reset, and needs `holdfast trust rejoin`. - `expelled`: The host was expelled. */
export type TrustState = "trusted" | "awaited" | "locked-out" | "expelled";

/** The fingerprints that the cluster trusts, and the progress of a reset. */
export type TrustStatus = { authority?: string | null; cluster_name: string; hosts: (HostTrust)[]; phase?: TrustPhase | null; reset_ms?: number | null; };

/** The unit of a chart's data points. - `per-second`: Count per second. - `bytes-per-second`: Bytes per second. - `bytes`: Bytes. - `milliseconds`: Milliseconds. - `percent`: Percentage. */
export type Unit = "per-second" | "bytes-per-second" | "bytes" | "milliseconds" | "percent";

/** A request to update the hosts, one after the other. */
export type UpdateCluster = { allow_downtime?: boolean; boot_timeout_seconds?: number | null; hosts?: (string)[]; reboot?: UpdateReboot; };

/** The choice of the hosts that reboot. */
export type UpdateReboot = "if-needed" | "always" | "never";

/** The state of an update, or of one host in it. Only a host can be `pending` or `skipped`. */
export type UpdateState = "pending" | "running" | "stopped" | "cancelled" | "skipped" | "done";

/** The progress of the last update, or the plan of a dry run. */
export type UpdateStatus = { hosts: (HostUpdate)[]; number: number; reason?: string | null; sequence: number; started_ms: number; state: UpdateState; };

/** The state of an upgrade. It is `waiting` for hosts, `ready` for its confirmation, or `confirmed`. */
export type UpgradeState = "waiting" | "ready" | "confirmed";

/** The progress of an upgrade to the responding host's version of Holdfast. */
export type UpgradeStatus = { earlier_hosts: (string)[]; format: number; lost_hosts: (string)[]; missing_abilities: (string)[]; newest_format: number; silent_hosts: (string)[]; state: UpgradeState; };

/** An unfinished upload. Only the host that has begun it knows it. */
export type Upload = { id: string; idle_timeout_ms: number; received: number; size: number; };

/** A local user, without secrets. */
export type User = { created_by?: string | null; created_ms: number; grants: (Grant)[]; has_password: boolean; has_totp: boolean; id?: number | null; must_enrol?: boolean; name: string; recovery_codes: number; revision?: string; };

/** The custom user-data of a virtual machine. */
export type UserData = { user_data?: string | null; };

/** The program in the guest that reads the user-data. - `cloud-init`: cloud-init or Cloudbase-Init. - `ignition`: Ignition, in Fedora CoreOS and Flatcar. - `talos`: Talos Linux. - `answer-file`: Windows Setup, for which the user-data is an answer file. */
export type UserDataKind = "cloud-init" | "ignition" | "talos" | "answer-file";

/** A page of a list. */
export type UserList = { items: (User)[]; next?: string | null; revision: number; total: number; };

/** The built-in network `user`. Its guests reach public addresses, DNS at their host's name servers, and these ranges. */
export type UserNetwork = { ranges: (string)[]; wide_vms: (string)[]; };

/** Whether a cause is known. - `cause-found`: The evidence shows the cause. - `nothing-conclusive`: The evidence is inconclusive. */
export type Verdict = "cause-found" | "nothing-conclusive";

/** The outcome of a check. - `ok`: The check passed. - `skipped`: The check could not be made. - `warning`: The cluster works, but slower or less safely than it could. - `failed`: The cluster is not ready for use. */
export type Verdict2 = "ok" | "skipped" | "warning" | "failed";

/** A request to read a backup back. */
export type VerifyBackup = { backup?: string | null; };

/** Delivery method for alarm notifications. */
export type Via = { mail: ViaMail; } | { webhook: ViaWebhook; } | { chat: ViaChat; } | { alertmanager: ViaAlertmanager; };

export type ViaAlertmanager = { url: string; };

export type ViaChat = { url: string; };

export type ViaMail = { from: string; password?: string; server: string; to: (string)[]; user?: string; };

export type ViaWebhook = { secret?: string; url: string; };

/** A virtual machine. */
export type Vm = { boot: (BootDevice)[]; canonical_uuid?: string; cdroms: (string)[]; changing_cdroms: boolean; cores_per_socket?: number; cpu?: string; cpus: number; created_ms: number; disks: (VmDisk)[]; emulated?: boolean; ended?: VmEnded | null; freeze?: boolean; generation: number; generation_id: string; high_availability: boolean; host?: number | null; host_name?: string | null; id: number; image?: string | null; imported_bytes?: number | null; interfaces: (VmInterface)[]; local_data_percent?: number | null; memory: number; migration_target?: number | null; name: string; note?: string; pending_config?: VmSettings | null; physical_block_size?: number; priority: number; reason?: string | null; revision: string; running_cpu?: string | null; secure_boot?: boolean; should_run?: boolean; start_failed?: boolean; start_order: StartOrder; started_ms?: number | null; starts_on?: number | null; state: VmState; tags?: (string)[]; task?: number | null; temporary?: boolean; tpm?: boolean; uefi: boolean; upgrade_hardware?: boolean; uuid: string; windows: boolean; };

/** A power action on a virtual machine. - `start`: Start the virtual machine. - `shutdown`: Ask the guest to shut down. - `stop`: Stop immediately, like cutting the power. - `reset`: Restart immediately, like pressing the reset button. - `restart`: Ask the guest to shut down, apply the pending changes, and start again. */
export type VmAction = "start" | "shutdown" | "stop" | "reset" | "restart";

/** A virtual machine after a power action. */
export type VmAfterAction = { boot: (BootDevice)[]; canonical_uuid?: string; cdroms: (string)[]; changing_cdroms: boolean; cores_per_socket?: number; cpu?: string; cpus: number; created_ms: number; disks: (VmDisk)[]; emulated?: boolean; ended?: VmEnded | null; freeze?: boolean; generation: number; generation_id: string; high_availability: boolean; host?: number | null; host_name?: string | null; id: number; image?: string | null; imported_bytes?: number | null; interfaces: (VmInterface)[]; local_data_percent?: number | null; memory: number; migration_target?: number | null; name: string; note?: string; pending_config?: VmSettings | null; physical_block_size?: number; priority: number; reason?: string | null; revision: string; running_cpu?: string | null; secure_boot?: boolean; should_run?: boolean; start_failed?: boolean; start_order: StartOrder; started_ms?: number | null; starts_on?: number | null; state: VmState; tags?: (string)[]; task?: number | null; temporary?: boolean; tpm?: boolean; uefi: boolean; upgrade_hardware?: boolean; uuid: string; warnings?: (string)[]; windows: boolean; };

/** A virtual machine after one of its disks was detached. */
export type VmAfterDetach = { boot: (BootDevice)[]; canonical_uuid?: string; cdroms: (string)[]; changing_cdroms: boolean; cores_per_socket?: number; cpu?: string; cpus: number; created_ms: number; deleted?: Deleted | null; disks: (VmDisk)[]; emulated?: boolean; ended?: VmEnded | null; freeze?: boolean; generation: number; generation_id: string; high_availability: boolean; host?: number | null; host_name?: string | null; id: number; image?: string | null; imported_bytes?: number | null; interfaces: (VmInterface)[]; local_data_percent?: number | null; memory: number; migration_target?: number | null; name: string; note?: string; pending_config?: VmSettings | null; physical_block_size?: number; priority: number; reason?: string | null; revision: string; running_cpu?: string | null; secure_boot?: boolean; should_run?: boolean; start_failed?: boolean; start_order: StartOrder; started_ms?: number | null; starts_on?: number | null; state: VmState; tags?: (string)[]; task?: number | null; temporary?: boolean; tpm?: boolean; uefi: boolean; upgrade_hardware?: boolean; uuid: string; windows: boolean; };

/** The balance of the hosts' memory, and the migrations that would improve the placement. */
export type VmBalance = { automatic: boolean; has_more: boolean; hosts: (HostMemory)[]; left_out: (string)[]; migrating: (string)[]; moves: (VmMove)[]; requested: boolean; waiting_reason?: string | null; };

/** The progress of a batch. It has ended when no virtual machine is waiting or active. */
export type VmBatch = { active: (string)[]; cancelled: number; done: number; failures: (VmFailure)[]; waiting: number; warnings: (string)[]; work: VmWork; };

/** The first-boot data of a virtual machine. `password_hash` and `user_data` are always null, because they may be secret. */
export type VmCloudInit = { gateway?: string | null; has_password: boolean; instance_id?: string | null; ip?: string | null; name_servers?: (string)[]; password_hash?: string | null; ssh_keys?: (string)[]; user?: string | null; user_data?: string | null; user_data_kind?: UserDataKind | null; user_data_sha256?: string | null; volume?: string | null; };

/** A disk of a virtual machine. */
export type VmDisk = { attaching: boolean; bandwidth_limit?: number | null; bus: DiskBus; cloud_init?: boolean; copies?: number; deleting?: boolean; detaching: boolean; iops_limit?: number | null; outlives_vm: boolean; pending_boot?: boolean; pending_bus?: DiskBus | null; pending_limits?: boolean; pool?: string; read_only: boolean; serial?: string | null; size: number; volume: string; };

/** Details of how a virtual machine stopped. */
export type VmEnded = { at_ms: number; cause: string; host: number; host_name: string; reason: string; };

/** The reason why a batch has failed for one virtual machine. */
export type VmFailure = { error: string; hint?: string | null; vm: string; };

/** A network interface of a virtual machine. */
export type VmInterface = { addresses: (string)[]; allowed: (Allowance)[]; attaching: boolean; detaching: boolean; down: boolean; dropped_frames?: Record<string, number>; mac: string; model: InterfaceModel; network: string; pending_model?: InterfaceModel | null; rate?: number | null; static_address?: string | null; };

/** A page of a list. */
export type VmList = { items: (Vm)[]; next?: string | null; revision: number; total: number; };

/** A planned migration. */
export type VmMove = { from: number; reason: string; to: number; vm: string; };

/** The planned destination of a virtual machine that has to leave its host. */
export type VmRelocation = { breaks_rule?: string | null; reason?: string | null; task?: number | null; to?: number | null; vm: string; };

/** The settings of a virtual machine. */
export type VmSettings = { boot: (BootDevice)[]; cdroms: (string)[]; cores_per_socket?: number; cpu?: string; cpus: number; freeze?: boolean; high_availability: boolean; memory: number; physical_block_size?: number; priority: number; secure_boot?: boolean; tpm?: boolean; uefi: boolean; windows: boolean; };

/** Values for some settings. The others stay unchanged, or have their defaults in a new virtual machine. */
export type VmSettingsPatch = { boot?: (BootDevice)[] | null; cdroms?: (string)[] | null; cores_per_socket?: number | null; cpu?: string | null; cpus?: number | null; freeze?: boolean | null; high_availability?: boolean | null; memory?: number | null; physical_block_size?: number | null; priority?: number | null; secure_boot?: boolean | null; tpm?: boolean | null; uefi?: boolean | null; windows?: boolean | null; };

/** The current state of a virtual machine. - `creating`: The disks are being created. - `stopped`: The virtual machine is not running and is not scheduled to start. - `pending`: The virtual machine should run, but cannot start yet; its `reason` field gives the cause. - `starting`: The virtual machine's process is starting. - `running`: The virtual machine is running. - `paused`: The virtual CPUs are paused; the virtual machine's `reason` field gives the cause. - `frozen`: The guest stands still, because its host cannot rule out that another one starts the virtual machine. - `shutting-down`: The guest has been asked to shut down. - `restarting`: The guest has been asked to shut down, and the virtual machine starts again afterwards. - `unknown`: The host or QEMU does not respond, so the state is unknown. The virtual machine's `reason` field describes what happens next. - `unfinished`: The disks have only a part of their data, and wait for another run of the import. */
export type VmState = "creating" | "stopped" | "pending" | "starting" | "running" | "paused" | "frozen" | "shutting-down" | "restarting" | "unknown" | "unfinished";

/** The summaries of all virtual machines. They have no pages, because each request asks all hosts. */
export type VmSummaries = { at_ms: number; vms: (VmSummary)[]; };

/** The load and the backups of a virtual machine. */
export type VmSummary = { backup: Protection; disk_load?: DiskLoad | null; id: number; last_backup_ms?: number | null; load?: Load | null; };

/** The work for each virtual machine of a batch. */
export type VmWork = { migrate: MigrateVm; } | { snapshot: CreateSnapshot; } | { backup: VmWorkBackup; } | { tag: VmWorkTag; };

export type VmWorkBackup = { target: string; };

export type VmWorkTag = { add?: (string)[]; remove?: (string)[]; };

/** A volume. */
export type Volume = { clients?: (string)[]; copies: number; created_ms: number; health: Health; id: number; iqn: string; lost_segments?: number; name: string; origin?: string | null; pool: string; reservations_version?: number | null; revision: string; rollback?: RollbackState | null; size: number; snapshots: number; };

/** A volume with details of its segments and sessions. */
export type VolumeDetail = { clients?: (string)[]; copies: number; created_ms: number; health: Health; id: number; iqn: string; is_open_to_all?: boolean; lost_segments?: number; name: string; origin?: string | null; pool: string; reservations?: Reservations | null; reservations_version?: number | null; revision: string; rollback?: RollbackState | null; segments: (Segment)[]; sessions: (Session)[]; size: number; snapshots: number; urls: (VolumeUrls)[]; };

/** A page of a list. */
export type VolumeList = { items: (Volume)[]; next?: string | null; revision: number; total: number; };

/** The URLs at which a host serves a volume. */
export type VolumeUrls = { host: number; iscsi: string; nbd: string; };

/** A message in the watch stream. */
export type WatchEvent = { set: WatchEventSet; } | { removed: WatchEventRemoved; } | { current: WatchEventCurrent; };

export type WatchEventCurrent = { revision: number; };

export type WatchEventRemoved = { id: string; type: ObjectType; };

export type WatchEventSet = { id: string; object: unknown; type: ObjectType; };
