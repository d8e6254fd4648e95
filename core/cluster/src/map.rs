//! The cluster map, which is the entire state of the control plane. It is a plain value that only
//! [`crate::apply`] changes.

use crate::{
    ApiToken, BackupState, BackupTarget, BinEntry, Chap, CopyReport, Disk, Format, Host, IdempotentRequest,
    Image, Network, Pool, RequestKey, Rollback, Schedule, Segments, Session, SessionKey, Subject, Task,
    TaskId, Token, TokenHash, Tombstone, Vm, Volume, VolumeWriter,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use holdfast_alarm::AlarmRegistry;
use holdfast_types::{
    ClusterId, DiskId, Growing, HostId, Lineage, SegmentId, SegmentKey, UnixSeconds, Uptime, VmId, VolumeId,
};
use serde::{Deserialize, Serialize};

/// The entire state of the control plane. Clones of the map share their segments, so the cost of cloning
/// depends on the number of volumes and not on their size.
///
/// Fields are serialised in declaration order, so a new field must go at the end. Its default must encode as
/// zeros (0, false, `None`, empty), because fields missing from an older map are read as zeros. Other values
/// may be proposed only after the cluster has agreed on the [`Format`] that adds the field. The records
/// of objects gain fields in the same way, so a fact about one object belongs in its record (docs/design/control-plane.md#the-map).
///
/// Only a record that is stored as [`Growing`] can gain a field. All others cannot, such as `SegmentInfo`, `Session`,
/// `Tombstone`, `Chap`, `Retention` and `Smart`. The tests `samples::` refuse such a field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMap {
    /// The cluster ID. Zero before [`crate::Command::Bootstrap`].
    pub cluster: ClusterId,
    pub name: String,
    /// Number of applied commands that changed the map.
    pub version: u64,
    /// Every host that was admitted and not removed.
    #[serde(with = "growing_values")]
    pub hosts: BTreeMap<HostId, Host>,
    /// Every disk that was added and not removed.
    #[serde(with = "growing_values")]
    pub disks: BTreeMap<DiskId, Disk>,
    /// Pools by name.
    #[serde(with = "growing_values")]
    pub pools: BTreeMap<String, Pool>,
    #[serde(with = "growing_values")]
    pub volumes: BTreeMap<VolumeId, Volume>,
    pub segments: Segments,
    /// Copies to be freed: all copies of deleted segments, and replaced copies of live segments. A copy is
    /// freed because it is listed here, never because it is absent from the map (replication.md H19). A listed
    /// copy that is still a member starts again empty once it has been freed.
    pub tombstones: BTreeMap<SegmentKey, Tombstone>,
    /// Join tokens by the SHA-256 of their secret.
    pub tokens: BTreeMap<TokenHash, Token>,
    /// The current initiator session for each pair of nexus and volume.
    pub sessions: BTreeMap<SessionKey, Session>,
    /// The map version up to which registrations may have been evicted from `sessions`. A login of an unknown
    /// nexus is rejected if it saw only an earlier map, because an evicted session may have superseded it.
    pub sessions_forgotten: u64,
    /// The only CHAP account before format 56. Use [`ClusterMap::all_chap_accounts`].
    pub chap: Option<Chap>,
    /// Every host ends its iSCSI sessions when this number rises.
    pub iscsi_disconnects: u64,
    /// ID of the next host to be admitted. IDs are never reused.
    pub next_host: u16,
    /// ID of the next volume to be created. IDs are never reused.
    pub next_volume: u64,
    /// Hash of the API's admin token after a rotation. `None` means that the token created by `init` is still
    /// valid.
    pub admin_token: Option<TokenHash>,
    /// The format version of commands and map that the cluster has agreed on. Every host supports it.
    pub format: Format,
    /// The process that may write to each volume that backs a VM disk or an image.
    pub writers: BTreeMap<VolumeId, Growing<VolumeWriter>>,
    pub vms: BTreeMap<VmId, Growing<Vm>>,
    /// The last VM ID that was assigned.
    pub last_vm: u64,
    /// Images by name.
    pub images: BTreeMap<String, Growing<Image>>,
    /// Tasks in progress, and the most recent tasks that have ended.
    pub tasks: BTreeMap<TaskId, Growing<Task>>,
    /// The last task ID that was assigned.
    pub last_task: u64,
    /// The time until which HA is suspended: the VMs of an unresponsive host are not restarted elsewhere.
    pub disarmed_until: UnixSeconds,
    /// VM networks by name.
    pub networks: BTreeMap<String, Growing<Network>>,
    /// API tokens by name. The admin token has no name and is not listed.
    pub api_tokens: BTreeMap<String, Growing<ApiToken>>,
    /// Recent API requests by idempotency key.
    pub requests: BTreeMap<RequestKey, Growing<IdempotentRequest>>,
    /// Alarms and their notification targets. `None` until the registry is first changed.
    pub alarms: Option<Growing<AlarmRegistry>>,
    /// Reports of the in-sync copies, for each segment that has a damaged in-sync copy.
    pub copy_reports: BTreeMap<SegmentId, BTreeMap<DiskId, Growing<CopyReport>>>,
    /// Segments with a block that no copy can read.
    pub unreadable_segments: BTreeSet<SegmentId>,
    /// Segments with a copy that is moving to balance its pool, each with the disk that the copy leaves.
    pub balancing: BTreeMap<SegmentId, DiskId>,
    /// The origin and the snapshots of each volume that is a clone or has had a snapshot.
    pub lineages: BTreeMap<VolumeId, Growing<Lineage>>,
    /// Rollbacks that are in progress or were interrupted.
    pub rollbacks: BTreeMap<VolumeId, Growing<Rollback>>,
    pub snapshot_schedules: BTreeMap<Subject, Growing<Schedule>>,
    /// Deleted volumes and VMs that can be restored, by the map version of their deletion.
    pub bin: BTreeMap<u64, Growing<BinEntry>>,
    /// Backup targets by name.
    pub backup_targets: BTreeMap<String, Growing<BackupTarget>>,
    /// The state of the backups, by subject and name of the target.
    pub backups: BTreeMap<(Subject, String), Growing<BackupState>>,
    /// Backup policies by name.
    pub backup_policies: BTreeMap<String, Growing<crate::BackupPolicy>>,
    /// The objects that site restores have created, keyed by the backup owner of each original object.
    pub heirs: alloc::sync::Arc<BTreeMap<String, crate::Heir>>,
    /// The settings that these restores have created: the site's cluster ID, and the setting's name in the plan.
    pub restored_settings: alloc::sync::Arc<BTreeSet<(String, String)>>,
    /// The API's request for the last restore of a site, as JSON. Later requests keep its choices.
    pub last_site_request: Option<String>,
    /// The highest sequence number of the backups that this cluster has stored, or has found in a new target.
    pub last_backup_sequence: u64,
    pub uptime: Uptime,
    pub console_certificate: Option<Growing<crate::ConsoleCertificate>>,
    pub logouts: crate::Logouts,
    pub people: Growing<crate::People>,
    pub trust: Growing<crate::Trust>,
    /// Segments whose copies hold different data, although each passes its checksums.
    pub differences: BTreeMap<SegmentId, Growing<crate::Difference>>,
    /// The takeover time, if an operator has set it. See [`ClusterMap::takeover_time`].
    pub takeover_seconds: Option<u64>,
    /// The CPU that guests get by default, by vendor. See [`ClusterMap::cpu_baseline`].
    pub cpu_baselines: BTreeMap<String, crate::GuestCpu>,
    pub login_providers: BTreeMap<String, Growing<crate::LoginProvider>>,
    /// Placement rules by name.
    pub rules: BTreeMap<String, Growing<crate::Rule>>,
    pub vm_balancing: Growing<crate::VmBalancing>,
    pub shutdown: Growing<crate::Shutdown>,
    /// The SCSI reservations of each volume that has or had any.
    pub reservations: BTreeMap<VolumeId, Growing<crate::VolumeReservations>>,
    /// The limit for all migrations from or to one host, if an operator has set it.
    pub migration_rate: Option<holdfast_settings::Rate>,
    pub update: Growing<crate::Update>,
    /// The uptime at which a copy last left an in-sync set. See [`crate::Departures`].
    pub last_departure: Option<Uptime>,
    /// The unplanned boots of the last minutes, by the name that the VM had at that time.
    pub recent_boots: BTreeMap<String, Growing<crate::RecentBoot>>,
    /// The creators of credentials. An entry may outlive its credential, so use [`ClusterMap::creator_of`].
    pub creators: alloc::sync::Arc<BTreeMap<crate::Credential, Growing<crate::Creator>>>,
    /// The last join tokens that were revoked or dropped after their use, oldest first.
    pub ended_join_tokens: alloc::sync::Arc<alloc::vec::Vec<Growing<crate::EndedJoinToken>>>,
    pub assigned_ids: crate::AssignedIds,
    /// True once an operator has agreed that copies, votes and spare memory follow the failure domains.
    pub spreads_over_domains: bool,
    /// The CHAP accounts by their user names.
    pub chap_accounts: BTreeMap<String, Growing<Chap>>,
    pub user_network: crate::UserNetwork,
}

/// Encodes each record of a table as a [`Growing`] one, so that it can gain fields.
mod growing_values {
    use super::{BTreeMap, Growing};
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

    pub(super) fn serialize<K: Serialize, V: Serialize, S: Serializer>(
        table: &BTreeMap<K, V>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_map(table.iter().map(|(key, record)| (key, Growing::from(record))))
    }

    pub(super) fn deserialize<'d, K, V, D>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
    where
        K: Deserialize<'d> + Ord,
        V: DeserializeOwned + Clone,
        D: Deserializer<'d>,
    {
        let table = BTreeMap::<K, Growing<V>>::deserialize(deserializer)?;
        Ok(table.into_iter().map(|(key, record)| (key, V::clone(&record))).collect())
    }
}
