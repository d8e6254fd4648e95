//! The revisions of objects, for `ETag` and `If-Match`. A revision is the object's ID and a short hash of its settings.
//!
//! It leaves out the state, which changes by itself. It also leaves out secrets, because a viewer could test guesses
//! against the hash.

use holdfast_alarm::{DeliveryMethod, NotificationTarget};
use holdfast_checksum::crc32c;
use holdfast_cluster::{ClusterMap, GrantId, Host, LoginProvider, ObjectType, Selector, Subject, Vm, Volume};
use holdfast_types::{HostId, VmId, VolumeId};
use serde::Serialize;

/// Returns the revision of the object `id` with these settings.
fn revision(id: u64, settings: &impl Serialize) -> String {
    // Serialising plain fields cannot fail.
    let bytes = postcard::to_vec(settings).unwrap_or_default();
    format!("{id}-{:08x}", crc32c(&bytes))
}

pub fn vm_revision(map: &ClusterMap, vm: &Vm) -> String {
    let own = (&vm.name, &*vm.spec, &vm.pending_config, &*vm.labels, &vm.start_order, vm.seed_changes);
    let copies = Vec::from_iter(vm.spec.volumes().map(|id| map.volumes.get(&id).map(|volume| volume.copies)));
    revision(vm.id.0, &(own, copies, schedule(map, Subject::Vm(vm.id))))
}

/// Returns the settings of a snapshot schedule, without the times of its runs.
fn schedule(map: &ClusterMap, subject: Subject) -> impl Serialize {
    let schedule = map.snapshot_schedules.get(&subject);
    schedule.map(|it| (it.every_seconds, it.offset_seconds, it.retention, &it.zone))
}

/// Leaves out the URLs, which often contain a secret.
fn alarm_target_revision(id: u64, target: &NotificationTarget) -> String {
    let mail = match &target.kind {
        DeliveryMethod::Mail { user, from, to, .. } => Some((user, from, to)),
        _ => None,
    };
    revision(id, &(&target.name, target.min_severity, mail))
}

pub(super) fn volume_revision(map: &ClusterMap, volume: &Volume) -> String {
    let schedule = schedule(map, Subject::Volume(volume.id));
    revision(
        volume.id.0,
        &(&volume.name, volume.size, volume.copies, &volume.pool, schedule, &volume.clients),
    )
}

pub(super) fn host_revision(host: &Host) -> String {
    revision(host.id.0.into(), &(&host.name, &host.failure_domain, host.maintenance_since))
}

/// Returns the revision of the object that a path names with `key`. It is empty if there is no such object.
pub fn revision_of(map: &ClusterMap, what: ObjectType, key: &str) -> String {
    let Some(object) = map.identify(what, Selector::Name(key)) else { return String::new() };
    let id = object.id.unwrap_or_default();

    let found = match what {
        ObjectType::Vm => map.vms.get(&VmId(id)).map(|it| vm_revision(map, it)),
        ObjectType::Volume => map.volumes.get(&VolumeId(id)).map(|it| volume_revision(map, it)),
        ObjectType::Host => {
            u16::try_from(id).ok().and_then(|id| map.hosts.get(&HostId(id))).map(host_revision)
        }
        ObjectType::Image => map.images.get(key).map(|it| revision(id, &(key, it.kind))),
        ObjectType::Network => map.networks.get(key).map(|it| revision(id, it)),
        ObjectType::Pool => map.pools.get(key).map(|it| revision(id, it)),
        ObjectType::Rule => map.rules.get(key).map(|it| revision(id, it)),
        ObjectType::BackupPolicy => map.backup_policies.get(key).map(|it| revision(id, it)),
        ObjectType::Grant => map.people.grants.get(&GrantId(id)).map(|it| revision(id, it)),
        ObjectType::BackupTarget => map.backup_targets.get(key).map(|it| {
            revision(id, &(it.created, &it.location, it.is_append_only, it.bytes_per_second, it.check_bytes))
        }),
        ObjectType::User => {
            map.people.user_named(key).map(|it| revision(id, &(key, it.generation, it.totp.is_some())))
        }
        ObjectType::ApiToken => {
            map.api_tokens.get(key).map(|it| revision(id, &(it.created, it.role, &it.tag, it.expires)))
        }
        ObjectType::AlarmTarget => {
            map.alarms.as_ref().and_then(|it| it.targets.get(key)).map(|it| alarm_target_revision(id, it))
        }
        ObjectType::LoginProvider => map
            .login_providers
            .get(key)
            .map(|it| revision(id, &LoginProvider { client_secret: None, ..LoginProvider::clone(it) })),
        _ => None,
    };
    found.unwrap_or_default()
}
