//! Words the refusals of requests that create, change or restart VMs, or overwrite their disks.

use holdfast_api::size::show;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ObjectType};
use holdfast_director::fit::{Demand, NoRoom, check_fit};
use holdfast_director::new_vm;
use holdfast_director::vm_requests::{Refusal, UEFI_MEMORY_MIB};
use holdfast_host::rejection::{rejected, unexpected_result};
use holdfast_host::unix_seconds;

/// Returns the API's error for a refusal, with the field at fault and the next step.
pub fn explain(map: &ClusterMap, refusal: Refusal) -> ApiError {
    let conflict = |what: String| ApiError::new(ErrorKind::Conflict, what);
    match refusal {
        Refusal::NoRoom(reason) => no_room(map, reason),
        Refusal::Command(error) => rejected(error),
        Refusal::Seed(error) => invalid(&error.to_string()),
        Refusal::FirmwareUnstated => invalid(
            "these settings imply UEFI, but a disk that was installed with BIOS would not boot with it",
        )
        .field("uefi")
        .hint("turn `uefi` on or off, as it was when the system was installed"),
        Refusal::TooLittleMemoryForUefi { mib } => {
            invalid(&format!("UEFI needs {UEFI_MEMORY_MIB} MiB of memory, but the VM would have {mib} MiB"))
                .field("memory")
                .hint("give it more with `memory`")
        }
        Refusal::SecureBootNeedsUefi => needs_uefi("Secure Boot"),
        Refusal::TpmNeedsUefi => needs_uefi("a TPM"),
        Refusal::BiosWouldDrop { secure_boot, tpm } => {
            let features = match (secure_boot, tpm) {
                (true, true) => "`secure_boot` and `tpm`",
                (true, false) => "`secure_boot`",
                (false, _) => "`tpm`",
            };
            invalid("a VM that boots with BIOS can have neither Secure Boot nor a TPM")
                .field("uefi")
                .hint(format!("turn {features} off too"))
        }
        Refusal::NoUefiFirmware => {
            ApiError::new(ErrorKind::Refused, "this host has no UEFI firmware for virtual machines")
                .hint("apt-get install ovmf on each host")
        }
        Refusal::UnknownCpu { model } => invalid(&format!("no host can run the CPU model {model:?}"))
            .field("cpu")
            .hint("use cluster, host, or a model that `holdfast cpu show` lists"),
        Refusal::UuidTaken { by } => conflict(format!("virtual machine {by} already has this UUID"))
            .hint("omit the UUID to generate a new one")
            .field("uuid"),
        Refusal::NoSuchImage { name } => ApiError::not_found(ObjectType::Image, &name),
        Refusal::ImageWithLostBlocks { name } => ApiError::new(
            ErrorKind::Refused,
            format!("image {name} has lost blocks, which the VM could not read"),
        )
        .hint(format!(
            "delete it with `holdfast image rm {name}`; then restore it from a backup, or add it again"
        ))
        .field("image"),
        Refusal::WrongImage(error) => rejected(error).field("image"),
        Refusal::SmallerThanImage { image, size, needs } => too_small(&format!("image {image}"), size, needs)
            .hint("specify a larger `disk_size`, or omit it")
            .field("disk_size"),
        Refusal::SmallerThanFile { path, size, needs } => {
            too_small(&path, size, needs).hint("specify a larger size, or omit it")
        }
        Refusal::TemplateNetworkMissing { template, network } => {
            let what = format!("template {template} uses network {network}, which no longer exists");
            ApiError::new(ErrorKind::NotFound, what)
                .field("networks")
                .hint("choose another network with `networks`, or add that network again")
        }
        Refusal::DiskWithoutSize => {
            invalid("a disk has neither a size nor a source").hint("specify a size or a source")
        }
        Refusal::TemplateWithoutDisk { vm } => {
            conflict(format!("virtual machine {vm} has no disk to copy")).hint("attach a disk first")
        }
        Refusal::KeptDiskDiffers { volume, bus } => {
            conflict(format!("disk {volume} is still being detached, and is on the bus {}", bus.name()))
                .field("bus")
                .hint("omit `bus` to keep the disk, then change it with `holdfast vm disk set`")
        }
        Refusal::KeptInterfaceDiffers { mac, network } => {
            let mac = holdfast_settings::mac_text(mac);
            conflict(format!("interface {mac} is still being detached, and has other settings")).hint(format!(
                "add it with only its network {network} to keep it, then change it with `holdfast vm interface set`"
            ))
        }
        Refusal::SizeForExistingVolume { volume } => {
            conflict(format!("volume {volume} already exists, so a size cannot be specified"))
                .hint("omit the size to attach the existing volume, or choose another name")
        }
        Refusal::NoSizeForNewVolume { volume } => invalid(&format!("volume {volume} does not exist"))
            .hint("specify `size` to create it")
            .field("size"),
        Refusal::VolumeMissing => unexpected_result(),
    }
}

pub fn is_running(name: &str) -> ApiError {
    ApiError::new(ErrorKind::Conflict, format!("virtual machine {name} is running"))
        .hint("shut it down first")
}

pub fn fits_a_host(map: &ClusterMap, memory: u64) -> Result<(), ApiError> {
    new_vm::check_memory(map, memory).map_err(|reason| no_room(map, reason))
}

pub(super) fn require_fit(map: &ClusterMap, demand: Demand) -> Result<(), ApiError> {
    check_fit(map, demand, unix_seconds()).map_err(|reason| no_room(map, reason))
}

fn no_room(map: &ClusterMap, reason: NoRoom) -> ApiError {
    let refused = |what: &str| ApiError::new(ErrorKind::Refused, what);
    match reason {
        NoRoom::NoReport => {
            let what = "no host has reported yet whether it can run virtual machines";
            ApiError::new(ErrorKind::Unavailable, what).hint("try again in a moment")
        }
        NoRoom::NoHypervisor(lacks) => refused(&format!("no host can run virtual machines: {lacks}"))
            .hint("if software is missing, install it on each host"),
        NoRoom::Memory { wanted, largest } => refused(&format!(
            "no host has {} of memory for a virtual machine; the largest has {} for guests and their QEMU",
            show(wanted),
            show(largest)
        ))
        .hint("specify a smaller `memory`").field("memory"),
        NoRoom::StaysOff { name, reason } => {
            refused(&format!("virtual machine {name} could not start again: {}", reason.describe(map)))
                .hint(format!("nothing was stopped; remove the cause, or accept the downtime with `holdfast vm shutdown {name}`"))
        }
        NoRoom::Failover if holdfast_director::ha::reserves_for_domains(map) => {
            refused("with this VM, the cluster could not restart all VMs after the loss of a failure domain").hint(
                "give the VM less memory, add hosts, or accept the risk with `overcommit`; see `holdfast domain ls`",
            )
        }
        NoRoom::Failover => refused("with this VM, the cluster could not restart all VMs after a host failure").hint(
            "give the VM less memory, add a host, or accept the risk with `overcommit`; see `holdfast ha show`",
        ),
    }
}

fn needs_uefi(feature: &str) -> ApiError {
    invalid(&format!("{feature} needs UEFI, but the VM would boot with BIOS"))
        .field("uefi")
        .hint("use `uefi` too; a system that was installed with BIOS must be converted first")
}

fn too_small(source: &str, size: u64, needs: u64) -> ApiError {
    invalid(&format!("a disk of {} is too small for {source}, which needs {}", show(size), show(needs)))
}

fn invalid(what: &str) -> ApiError {
    ApiError::new(ErrorKind::Invalid, what)
}
