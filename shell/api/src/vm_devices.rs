//! Reconfiguration of existing VMs. Disks and network interfaces change immediately; other hardware changes
//! at the next start.

use crate::bin::Deleted;
use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::vms::{CreateInterface, DiskBus, InterfaceModel, Vm, VmSettingsPatch};
use crate::volumes::{ChangedCopies, FEWER_VM_COPIES};
use holdfast_settings::Allowance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to reconfigure a virtual machine. Omitted fields stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeVm {
    #[serde(flatten)]
    pub settings: VmSettingsPatch,
    #[serde(flatten)]
    pub start_order: crate::start_order::ChangeStartOrder,
    /// Give a Windows guest its host's newest virtual hardware at the next start. Other guests always get it.
    #[serde(default)]
    pub upgrade_hardware: bool,
    /// New name. The volumes that are named after the virtual machine follow it, and so do its backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Rename it even if an NBD or iSCSI client may use its volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Change it even if the cluster could then no longer restart all virtual machines after a host failure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overcommit: bool,
    /// Tags that replace the current ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<String>>,
    /// Tags to add.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add_tags: Vec<String>,
    /// Tags to remove. A backup policy or rule that selects by such a tag no longer covers the virtual machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove_tags: Vec<String>,
    /// New note; an empty text removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Number of copies of each disk, from 1 to 5. If it is refused, the other fields have no effect either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// Confirms that the disks may get fewer copies. They must have been checked in the last 24 hours, except in a dry run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lower: bool,
}

/// A virtual machine after a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedVm {
    #[serde(flatten)]
    pub vm: Vm,
    /// Sentences that say which backups the new tags delete or end. Only a dry run computes them.
    #[serde(default)]
    pub losses: Vec<String>,
    /// Sentences that say what a new name does not inherit, which setting has no effect, that a rule cannot be kept, or that
    /// a restart will find no host.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The effect of `copies`, if the request has that field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_copies: Option<ChangedCopies>,
}

/// A request to add a disk to a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddVmDisk {
    /// Name of the volume to attach, which is created if it does not exist. If omitted, a new volume is named
    /// after the virtual machine, such as `web-2`. A disk that is still being detached from this virtual machine stays
    /// as it was, and is not deleted.
    #[serde(default)]
    pub volume: Option<String>,
    /// Size of the volume to create, in bytes. Required for a new volume; must be omitted for an existing
    /// volume.
    #[serde(default)]
    pub size: Option<u64>,
    /// Number of copies of a new volume. Defaults to $copies.
    #[serde(default)]
    pub copies: Option<u8>,
    /// Pool of a new volume. Defaults to that of the first disk, whose copies it also gets outside `default`.
    #[serde(default)]
    pub pool: Option<String>,
    /// The bus through which the guest sees the disk. Defaults to $bus. `sata` and `lsi-sas` need a stopped virtual machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bus: Option<DiskBus>,
    /// Attach an existing volume even if it has clients, or a host does not answer. Their writes fail while the
    /// virtual machine runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// A request to change a disk of a virtual machine. Omitted fields stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeVmDisk {
    /// The bus through which the guest sees the disk. Takes effect at the next start.
    #[serde(default)]
    pub bus: Option<DiskBus>,
    /// Boot from this disk before the other disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub boot_first: bool,
    /// Limit on the requests per second, from 10 to 10,000,000; 0 removes the limit. Takes effect at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iops_limit: Option<u64>,
    /// Limit on the bytes per second, from 1 MiB to 100 GiB; 0 removes the limit. Takes effect at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_limit: Option<u64>,
}

/// A request to change a network interface. Omitted fields stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeInterface {
    /// The network to move to. A move to or from `user` unplugs the adapter and plugs it in again.
    #[serde(default)]
    pub network: Option<String>,
    /// Network adapter model. Takes effect at the next start.
    #[serde(default)]
    pub model: Option<InterfaceModel>,
    /// True to take the link down, as if the cable were pulled; false to bring it up.
    #[serde(default)]
    pub down: Option<bool>,
    /// Limit for each direction in bits per second, from 100 kbit/s to 100 Gbit/s; 0 removes the limit.
    #[serde(default)]
    pub rate: Option<u64>,
    /// Kinds of frames that the guest may send from now on.
    #[serde(default)]
    pub allow: Vec<Allowance>,
    /// Kinds of frames that the guest may no longer send.
    #[serde(default)]
    pub deny: Vec<Allowance>,
}

/// Options for detaching a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RemoveVmDisk {
    /// Also delete the disk's volume and its data.
    #[serde(default)]
    pub delete: bool,
}

/// A virtual machine after one of its disks was detached.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VmAfterDetach {
    #[serde(flatten)]
    pub vm: Vm,
    /// The result of deleting the disk's volume; null if it was kept.
    pub deleted: Option<Deleted>,
}

pub const CHANGE_VM: Endpoint<String, Empty, ChangeVm, ChangedVm> =
    Endpoint::patch("/v1/vms/{vm}", Role::Admin, "Change a virtual machine's settings, name, tags or note")
        .dry_run()
        .dangerous(&[Danger::LOSSES, FEWER_VM_COPIES])
        .scoped_with(
            Scope::Vm,
            &[
                "cpus",
                "cores_per_socket",
                "cpu",
                "memory",
                "uefi",
                "secure_boot",
                "tpm",
                "windows",
                "boot",
                "physical_block_size",
                "freeze",
                "upgrade_hardware",
                "note",
            ],
        );
pub const ADD_VM_DISK: Endpoint<String, Empty, AddVmDisk, Vm> = Endpoint::post(
    "/v1/vms/{vm}/disks",
    Role::Admin,
    "Attach a disk to a running or stopped virtual machine",
)
.dry_run()
.harmless()
.scoped_with(Scope::Vm, &["size", "bus"]);
pub const CHANGE_VM_DISK: Endpoint<(String, String), Empty, ChangeVmDisk, Vm> = Endpoint::patch(
    "/v1/vms/{vm}/disks/{volume}",
    Role::Admin,
    "Change a disk's limits, or its bus or boot order for the next start",
)
.dry_run()
.harmless()
.scoped_with(Scope::VmDisk, &["bus", "boot_first"]);
pub const REMOVE_VM_DISK: Endpoint<(String, String), RemoveVmDisk, Empty, VmAfterDetach> = Endpoint::delete(
    "/v1/vms/{vm}/disks/{volume}",
    Role::Admin,
    "Detach a disk, identified by its volume, once the guest releases it",
)
.dangerous(&[Danger::disruptive("The guest of {vm} loses access to disk {volume}.")])
.scoped(Scope::VmDisk);
pub const ADD_VM_INTERFACE: Endpoint<String, Empty, CreateInterface, Vm> = Endpoint::post(
    "/v1/vms/{vm}/interfaces",
    Role::Admin,
    "Attach a network interface to a running or stopped virtual machine",
)
.dry_run()
.harmless();
pub const CHANGE_VM_INTERFACE: Endpoint<(String, String), Empty, ChangeInterface, Vm> = Endpoint::patch(
    "/v1/vms/{vm}/interfaces/{mac}",
    Role::Admin,
    "Change an interface's network, link, rate limit, filter or model",
)
.dry_run()
.harmless();
pub const REMOVE_VM_INTERFACE: Endpoint<(String, String), Empty, Empty, Vm> = Endpoint::delete(
    "/v1/vms/{vm}/interfaces/{mac}",
    Role::Admin,
    "Detach an interface, identified by its MAC address, once the guest releases it",
)
.dangerous(&[Danger::disruptive("The guest of {vm} loses the interface {mac}.")]);
