//! The description of a cluster that each backup target holds (docs/formats.md, "Backups").
//!
//! Targets store it as JSON, and any later version must read it. Fields are never renamed, and a new field gets a
//! default. The description has no secret.

use super::settings::Settings;
use crate::policies::api_policy;
use crate::store::owner;
use holdfast_api::backup_policies::BackupPolicy;
use holdfast_api::snapshots::{Schedule, SubjectType};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::site::StoredSite;
use holdfast_cluster::{ClusterMap, DesiredState, Format, Subject, Volume};
use holdfast_host::view::schedules::api_schedule;
use holdfast_vms::blueprint::{Blueprint, Disk};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A cluster, as one of its targets describes it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Site {
    pub name: String,
    /// See [`holdfast_cluster::AdoptedBackups::left_behind`].
    pub left_behind: BTreeSet<String>,
    #[serde(flatten)]
    pub settings: Settings,
    /// The policies for this target.
    pub policies: Vec<BackupPolicy>,
    pub objects: Vec<Object>,
    #[serde(default)]
    pub spreads_over_domains: bool,
}

/// A VM, a volume or an image.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Object {
    #[serde(rename = "type")]
    pub subject_type: SubjectType,
    pub name: String,
    /// The owner of its backups, followed by those of its originals in earlier clusters.
    pub owners: Vec<String>,
    pub priority: Option<u8>,
    pub ran: bool,
    /// The identities of a VM's disks, by their names.
    pub disks: BTreeMap<String, String>,
    /// The settings of a VM's disks, by their identities.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disk_settings: BTreeMap<String, Disk>,
    /// The identity of the disk from which a VM boots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_disk: Option<String>,
    /// The settings and the interfaces of a VM.
    pub machine: Option<Blueprint>,
    /// The name of the VM that has this volume as a disk.
    pub disk_of: Option<String>,
    pub snapshot_schedule: Option<Schedule>,
    /// The clients of the volume or of the VM's disks, by the volumes' names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clients: BTreeMap<String, super::clients::Clients>,
}

impl Object {
    /// Returns true if `other` is a predecessor in the start order, and was running at the site.
    pub fn waits_for(&self, other: &Object) -> bool {
        other.ran
            && self.machine.as_ref().zip(other.machine.as_ref()).is_some_and(|(it, its)| it.starts_after(its))
    }
}

impl Site {
    /// Returns the description of this cluster that is stored in `target`, from which another cluster can restore the
    /// site.
    pub fn of(map: &ClusterMap, target: &str) -> Self {
        // The patterns of a description have no `..`, so that the author of a new field must choose whether it is
        // described.
        let ClusterMap {
            name,
            backup_targets,
            backup_policies,
            spreads_over_domains,
            // `objects` describes these.
            vms: _,
            volumes: _,
            snapshot_schedules: _,
            heirs: _,
            images: _,
            tasks: _,
            // `Settings::of` describes these.
            pools: _,
            networks: _,
            user_network: _,
            takeover_seconds: _,
            rules: _,
            vm_balancing: _,
            alarms: _,
            login_providers: _,
            people: _,
            api_tokens: _,
            chap: _,
            chap_accounts: _,
            // These belong to the hardware, which a new site does not share.
            hosts: _,
            disks: _,
            cpu_baselines: _,
            migration_rate: _,
            // These are identities and secrets, of which a new cluster has its own.
            cluster: _,
            tokens: _,
            creators: _,
            ended_join_tokens: _,
            admin_token: _,
            trust: _,
            console_certificate: _,
            logouts: _,
            // These concern data that no backup has, or that the target lists by itself.
            segments: _,
            tombstones: _,
            copy_reports: _,
            unreadable_segments: _,
            differences: _,
            lineages: _,
            bin: _,
            backups: _,
            // These record the cluster's running work and its counters.
            version: _,
            format: _,
            sessions: _,
            sessions_forgotten: _,
            iscsi_disconnects: _,
            reservations: _,
            writers: _,
            requests: _,
            balancing: _,
            rollbacks: _,
            disarmed_until: _,
            shutdown: _,
            update: _,
            uptime: _,
            last_departure: _,
            recent_boots: _,
            restored_settings: _,
            last_site_request: _,
            last_backup_sequence: _,
            next_host: _,
            next_volume: _,
            last_vm: _,
            last_task: _,
            assigned_ids: _,
        } = map;

        let policies = backup_policies.iter().filter(|(_, policy)| policy.target == target);
        Self {
            name: name.clone(),
            left_behind: backup_targets
                .get(target)
                .map(|it| it.adopted.left_behind.clone())
                .unwrap_or_default(),
            settings: Settings::of(map, target),
            policies: policies.map(|(name, policy)| api_policy(map, name, policy)).collect(),
            objects: objects(map),
            spreads_over_domains: *spreads_over_domains,
        }
    }
}

/// Describes the VMs of a cluster, then its volumes, and then its images.
///
/// An object's owners are the names under which repositories file its backups: its own, and those that it has inherited
/// from the objects from which it was restored.
fn objects(map: &ClusterMap) -> Vec<Object> {
    let ClusterMap { vms, volumes, snapshot_schedules, heirs, images, tasks, .. } = map;
    let mut inherited = BTreeMap::<Subject, Vec<String>>::new();
    for (owner, heir) in heirs.iter() {
        inherited.entry(heir.subject).or_default().push(owner.clone());
    }

    let object = |subject, subject_type| Object {
        subject_type,
        name: map.name_of(subject).unwrap_or_default().into(),
        owners: [owner(map, subject)]
            .iter()
            .chain(inherited.get(&subject).into_iter().flatten())
            .cloned()
            .collect(),
        snapshot_schedule: snapshot_schedules.get(&subject).map(|schedule| api_schedule(schedule)),
        clients: super::clients::describe(map, subject),
        ..Object::default()
    };

    let machines = vms.values().filter(|vm| !vm.is_temporary).map(|vm| {
        let disk = |id| Some((map.export_name(id)?, map.disk_identity(Some(vm), id)));
        let settings = |(id, place)| (map.disk_identity(Some(vm), id), Disk::of(vm, id, place));
        Object {
            disk_settings: vm.attachments().map(settings).collect(),
            boot_disk: vm.spec.disks.first().map(|disk| map.disk_identity(Some(vm), disk.volume)),
            priority: Some(vm.settings_at_start().priority),
            machine: Some(Blueprint::without_disks(vm)),
            ran: vm.wanted == DesiredState::Running,
            disks: vm.spec.volumes().filter_map(disk).collect(),
            ..object(Subject::Vm(vm.id), SubjectType::Vm)
        }
    });

    // Note which VM uses each volume. Leave out the volumes of images and of the tasks' temporary objects.
    let users: BTreeMap<_, _> =
        vms.values().flat_map(|vm| vm.spec.volumes().map(|id| (id, &vm.name))).collect();
    let temporary = tasks.values().flat_map(|task| &task.temporary).flat_map(|it| map.volumes_of(*it));
    let skipped: BTreeSet<_> = images.values().flat_map(|it| it.volumes()).chain(temporary).collect();
    let volumes = volumes.values().filter(|it| !it.is_hidden() && !skipped.contains(&it.id)).map(|volume| {
        // Each backup of a volume has its size, its pool and its number of copies.
        let Volume {
            id,
            name: _,
            size: _,
            pool: _,
            copies: _,
            unique_id: _,
            created: _,
            former_name: _,
            space: _,
            departures: _,
            // `object` describes these.
            clients: _,
            has_inherited_clients: _,
        } = volume;
        Object {
            disk_of: users.get(id).copied().cloned(),
            ..object(Subject::Volume(*id), SubjectType::Volume)
        }
    });

    // Each backup of an image describes it. Version 0.2 could not read an object of this type.
    let images = images.values().filter(|_| map.format >= Format::V0_3);
    let images = images.map(|image| object(Subject::Image(image.volume), SubjectType::Image));

    machines.chain(volumes).chain(images).collect()
}

/// The description that a request selects among those in a target.
pub(super) struct Chosen {
    pub stored: StoredSite,
    pub site: Site,
    /// The other clusters that the target describes, in words.
    pub others: Vec<String>,
}

impl Chosen {
    /// Chooses the `wanted` cluster. The default is the only other cluster without a successor, or else this one.
    pub fn among(map: &ClusterMap, sites: Vec<StoredSite>, wanted: Option<&str>) -> Result<Self, ApiError> {
        // Each entry pairs the parsed description, which may be an error, with its stored form.
        type Described = (serde_json::Result<Site>, StoredSite);
        let mut all: Vec<Described> =
            sites.into_iter().map(|stored| (serde_json::from_str(&stored.text), stored)).collect();

        let name = |parsed: &serde_json::Result<Site>| match parsed {
            Ok(site) => site.name.clone(),
            Err(_) => "unknown".to_owned(),
        };
        let is_foreign = |stored: &StoredSite| stored.cluster != map.cluster.to_string();
        let has_successor = |old: &StoredSite| {
            all.iter().any(|(_, new)| is_foreign(new) && new.has_replaced(&old.cluster, old.adoption))
        };
        let fits = |(parsed, stored): &Described| match wanted {
            Some(text) => name(parsed) == text || stored.cluster.starts_with(text),
            None => all.len() == 1 || (is_foreign(stored) && !has_successor(stored)),
        };
        let describe = |(parsed, stored): &Described| {
            let changed = jiff::Timestamp::from_second(stored.created as i64).unwrap_or_default();
            format!("{} (ID {:.8}, changed {changed})", name(parsed), stored.cluster)
        };

        // Exactly one cluster must fit. `others` describes all of them until the chosen one is removed below.
        let mut others = Vec::from_iter(all.iter().map(describe));
        let fitting = Vec::from_iter((0..all.len()).filter(|at| fits(&all[*at])));
        let at = match fitting[..] {
            [at] => at,
            _ if all.is_empty() => {
                return Err(ApiError::new(ErrorKind::NotFound, "the target has no readable description of a cluster")
                    .hint("choose a later time if you gave `before_ms`, or restore single backups from `holdfast backup ls`"));
            }
            _ => {
                let what = format!("the target describes these clusters: {}", others.join(", "));
                return Err(ApiError::new(ErrorKind::Invalid, what)
                    .hint("choose one with `cluster` ID; `afresh` drops the choices of an earlier restore")
                    .field("cluster"));
            }
        };

        let (site, stored) = all.remove(at);
        let shown = others.remove(at);
        let site = site.map_err(|error| {
            ApiError::new(
                ErrorKind::Refused,
                format!("the description of cluster {shown} cannot be read: {error}"),
            )
            .hint("use the version of Holdfast that stored it, or an earlier description with `before_ms`")
        })?;
        Ok(Self { stored, site, others })
    }

    /// Returns true if the backups of `cluster` belong to the site.
    pub fn includes(&self, cluster: &str) -> bool {
        self.stored.cluster == cluster || self.stored.predecessors.contains_key(cluster)
    }
}
