//! Finds the references to an object that end with its deletion (docs/design/failover.md#tags-and-domains).
//!
//! References hold identities, so a new object of the same name inherits none of them. Each function reads the map from
//! before the deletion.

use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{BackupPolicy, ClusterMap, Format, RuleBook, RuleKind, StartGraph, Subject, Vm};
use holdfast_types::{HostId, VmId};

/// The kind of object that holds a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    BackupPolicy,
    SnapshotSchedule,
    Rule,
    /// The start order of this VM.
    StartOrder(VmId),
    BinEntry,
    Template,
}

/// A reference that ends with a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    pub holder: Holder,
    /// The holder's name.
    pub name: String,
    /// Sentences that say what the holder loses.
    pub text: String,
}

const BY_TAG: &str = "It selects by tag, so a new VM with that tag takes the place.";
const BY_IDENTITY: &str = "A new one of the same name does not take the place.";

/// Returns the references to a volume or an image, or to a VM and the volumes that are deleted with it.
pub fn to_subject(map: &ClusterMap, subject: Subject) -> Vec<Reference> {
    let mut all = to_data(map, subject);
    if let Subject::Vm(id) = subject
        && let Some(vm) = map.vms.get(&id)
    {
        let volumes = vm.spec.disks.iter().filter(|disk| !crate::outlook::is_kept(vm, disk));
        all.extend(volumes.flat_map(|disk| to_data(map, Subject::Volume(disk.volume))));
        all.extend(to_placement(map, vm));
    }
    all
}

fn to_data(map: &ClusterMap, subject: Subject) -> Vec<Reference> {
    let what = map.describe(subject);
    let of_policy = |(name, policy): (&String, &BackupPolicy)| {
        let is_excluded = matches!(subject, Subject::Volume(id) if policy.excluded_disks.contains(&id));
        let is_left_out = is_excluded || policy.excepts(subject);
        let text = if policy.covers(map, subject) {
            format!("Backup policy {name} no longer covers {what}. {}", successor_in(map, policy, subject))
        } else if is_left_out {
            format!("Backup policy {name} loses its exception for {what}. {BY_IDENTITY}")
        } else {
            return None;
        };
        Some(Reference { holder: Holder::BackupPolicy, name: name.clone(), text })
    };
    let policies = map.backup_policies.iter().filter_map(|(name, policy)| of_policy((name, policy)));

    let sequel = if map.format >= Format::V0_3 {
        "A replacement does not inherit it."
    } else {
        "It does not return from the bin."
    };
    let schedule = map.snapshot_schedules.contains_key(&subject).then(|| Reference {
        holder: Holder::SnapshotSchedule,
        name: map.name_of(subject).unwrap_or_default().into(),
        text: format!("The snapshot schedule of {what} ends. {sequel}"),
    });
    policies.chain(schedule).collect()
}

/// Says whether a policy that covers the subject would cover its replacement.
fn successor_in(map: &ClusterMap, policy: &BackupPolicy, subject: Subject) -> &'static str {
    let Subject::Vm(id) = subject else {
        let is_among_all = policy.all_vms_except.is_some() && map.is_standalone(subject);
        return if is_among_all { "It covers every new volume and image." } else { BY_IDENTITY };
    };
    if policy.all_vms_except.is_some() {
        "It covers every new VM."
    } else if map.vms.get(&id).is_some_and(|vm| !vm.labels.tags.is_disjoint(&policy.tags)) {
        BY_TAG
    } else {
        BY_IDENTITY
    }
}

fn to_placement(map: &ClusterMap, vm: &Vm) -> Vec<Reference> {
    let book = RuleBook::new(map);
    let selecting = book.of(vm.id).filter(|bound| bound.members[&vm.id].through == vm.id);
    let rules = selecting.map(|bound| {
        let successor = if bound.rule.tags.is_disjoint(&vm.labels.tags) { BY_IDENTITY } else { BY_TAG };
        let text = format!("Rule {} no longer binds virtual machine {}. {successor}", bound.name, vm.name);
        Reference { holder: Holder::Rule, name: bound.name.into(), text }
    });

    let graph = StartGraph::new(map);
    let followers = graph.followers(vm).iter().map(|follower| {
        let name = follower.name.clone();
        let text = format!("Virtual machine {name} no longer starts after {}. {BY_IDENTITY}", vm.name);
        Reference { holder: Holder::StartOrder(follower.id), name, text }
    });
    rules.chain(followers).collect()
}

pub fn to_host(map: &ClusterMap, host: HostId) -> Vec<Reference> {
    let lists_host = |kind: &RuleKind| matches!(kind, RuleKind::OnlyOn(hosts) if hosts.contains(&host));
    let rules = map.rules.iter().filter(|(_, rule)| lists_host(&rule.kind));
    let reference = |name: &String| {
        let text = format!("Rule {name} loses {}. {BY_IDENTITY}", map.host_name(host));
        Reference { holder: Holder::Rule, name: name.clone(), text }
    };
    rules.map(|(name, _)| reference(name)).collect()
}

/// Returns the VMs in the bin and the templates that use a network. A live VM prevents its deletion.
pub fn to_network(map: &ClusterMap, network: &str) -> Vec<Reference> {
    let binned = map.bin.values().filter_map(|entry| entry.vm.as_ref());
    let attached = binned.filter(|vm| vm.spec.interfaces.iter().any(|it| it.network == network));
    let reference = |name: &String| {
        let text =
            format!("Virtual machine {name} can leave the bin only while a network is named {network}.");
        Reference { holder: Holder::BinEntry, name: name.clone(), text }
    };

    let templates =
        map.images.values().filter(|image| image.template.as_ref().is_some_and(|it| it.uses(network)));
    let of_template = |name: &String| {
        let text =
            format!("A VM from template {name} needs another network, unless one is named {network} again.");
        Reference { holder: Holder::Template, name: name.clone(), text }
    };
    attached.map(|vm| reference(&vm.name)).chain(templates.map(|image| of_template(&image.name))).collect()
}
