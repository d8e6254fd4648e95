//! Decides what a described VM becomes. The guest keeps its identity, and the hardware that it has drivers for.

mod advice;

pub use advice::grown_disk;

use crate::description::{Guest, Link, Model};
use crate::{Choice, Description, Disk, DiskSource, Format, Interface, Refusal};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use holdfast_settings::{
    BootDevice, DiskBus, HOST_CPU, InterfaceModel, QEMU_BLOCK_SIZE, USER_NETWORK, VmSettingsPatch,
};
use holdfast_text::shell_word;

/// Maximum length of a proposed name. It must not exceed the cluster's limit for names.
pub const MAX_NAME_CHARS: usize = 63;
/// Maximum length of a note. It must not exceed the cluster's limit for notes.
pub const MAX_NOTE_BYTES: usize = 1000;
/// Maximum number of disks of a planned VM. It must equal the cluster's limit.
pub const MAX_DISKS: usize = 16;
/// Maximum number of interfaces of a planned VM. It must equal the cluster's limit.
pub const MAX_INTERFACES: usize = 10;
const MIB: u64 = 1 << 20;

/// The operator's decisions, which override the description.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choices {
    pub name: Option<String>,
    /// The new networks, by the source's network or by MAC address.
    pub networks: BTreeMap<String, String>,
    /// The new networks by the position of the interface, where `networks` has none.
    pub networks_in_order: Vec<String>,
    pub settings: VmSettingsPatch,
    pub bus: Option<DiskBus>,
    pub model: Option<InterfaceModel>,
    /// True to get a new UUID and new MAC addresses.
    pub new_identity: bool,
}

/// A network of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    pub name: String,
    pub bridge: String,
    pub vlan: Option<u16>,
    pub trunk: Option<String>,
}

/// The VM to create. A missing UUID or MAC address is to be generated.
///
/// With `refusals`, it is only a draft for further checks. A draft lacks the devices that cannot move or exceed a limit,
/// and the interfaces without a network. Its name is empty if none can be derived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub name: String,
    pub note: String,
    pub uuid: Option<u128>,
    pub settings: VmSettingsPatch,
    /// The disks, in the order of [`Description::disks`].
    pub disks: Vec<PlannedDisk>,
    pub interfaces: Vec<PlannedInterface>,
    pub differences: Differences,
    /// All reasons why the VM cannot be created like this.
    pub refusals: Vec<Refusal>,
}

/// A disk of the new VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedDisk {
    /// The name of the source's device, such as `scsi0:1`.
    pub label: String,
    pub source: DiskSource,
    pub bus: DiskBus,
    pub read_only: bool,
    /// Rank in the boot order, lowest first.
    pub boot_order: Option<u32>,
}

/// An interface of the new VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedInterface {
    pub network: String,
    pub mac: Option<[u8; 6]>,
    pub model: InterfaceModel,
    pub down: bool,
}

/// The differences between a VM under its old hypervisor and under Holdfast.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// Noun phrases for everything that is not imported.
    pub left_out: Vec<String>,
    /// Sentences about everything that is imported in another form.
    pub changed: Vec<String>,
    /// Changes to make in the guest while it still runs on its old hardware.
    pub preparations: Vec<String>,
    /// Sentences about the frames that the VM's network ports drop, with the commands that allow them.
    pub filtered: Vec<String>,
    /// The label of the disk that boots, if that is not the first disk.
    pub boot_disk: Option<String>,
    /// The sentences of `changed` and `preparations` that no longer apply if the guest moves to virtio.
    pub about_models: Vec<String>,
}

/// Returns the VM that `vm` becomes in a cluster with `networks`, or its draft with every obstacle.
pub fn plan(vm: &Description, choices: &Choices, networks: &[Network]) -> Plan {
    let settings = settings(vm, &choices.settings);
    let mut plan = Plan {
        name: choices.name.clone().or_else(|| proposed_name(&vm.name)).unwrap_or_default(),
        note: note(vm),
        uuid: vm.uuid.filter(|_| !choices.new_identity),
        disks: disks(vm, choices.bus, settings.uefi == Some(true)),
        interfaces: Vec::new(),
        settings,
        differences: Differences::default(),
        refusals: Vec::new(),
    };

    plan.refusals = device_refusals(vm, &plan);
    if plan.name.is_empty() {
        let what = format!("no name can be derived from {:?}", vm.name);
        let hint = "choose one of a-z, 0-9 and hyphens with `name`";
        plan.refusals.push(Refusal::new(what, hint).needing(Choice::Name));
    }

    // Refuse more networks than interfaces. A VM without any interface only gets a note, at the end.
    if let Some(extra) =
        choices.networks_in_order.get(vm.interfaces.len()).filter(|_| !vm.interfaces.is_empty())
    {
        let what = format!("it has no interface for the network {extra}");
        let hint = "name at most one network for each interface with `interface_networks`";
        plan.refusals.push(Refusal::new(what, hint).needing(Choice::Networks));
    }

    // An interface without a network stays until the differences are known, because these concern it too.
    for (position, old) in vm.interfaces.iter().enumerate() {
        let network = choices.network_for(position, old, networks).unwrap_or_else(|refusal| {
            if !plan.refusals.contains(&refusal) {
                plan.refusals.push(refusal);
            }
            String::new()
        });
        plan.interfaces.push(PlannedInterface {
            network,
            mac: old.mac.filter(|mac| !choices.new_identity && *mac != [0; 6]),
            model: choices.model.unwrap_or(match old.model {
                Model::Available(model) => model,
                Model::Other(_) if vm.guest == Guest::OldWindows => InterfaceModel::E1000,
                Model::Other(_) => InterfaceModel::E1000e,
            }),
            down: old.down,
        });
    }

    plan.differences = advice::differences(vm, &plan);
    if vm.interfaces.is_empty() && choices.networks.len() + choices.networks_in_order.len() > 0 {
        let unused = "the chosen networks, because it has no interface; `holdfast vm interface add` adds one";
        plan.differences.left_out.push(unused.into());
    }

    if !plan.refusals.is_empty() {
        plan.interfaces.retain(|interface| !interface.network.is_empty());
        plan.interfaces.truncate(MAX_INTERFACES);
        plan.disks.truncate(MAX_DISKS);
    }
    plan
}

/// Returns the obstacles that lie in the devices of `vm`, and in their number.
fn device_refusals(vm: &Description, plan: &Plan) -> Vec<Refusal> {
    let mut all = Vec::new();
    let mut refuse = |label: &str, Refusal { what, hint, .. }: Refusal| {
        all.push(Refusal::new(what, plan.or_without(&hint, label)).needing(Choice::Without));
    };
    vm.immovable.iter().for_each(|device| refuse(&device.label, device.refusal.clone()));

    // The copies of a file that is attached twice would diverge. In OVF, each drive gets its own copy anyway.
    let mut users = BTreeMap::new();
    for disk in vm.disks.iter().filter(|_| vm.format != Format::Ovf) {
        if let Some(other) = users.insert(disk.source.file(), &disk.label) {
            let what =
                format!("{} uses the same file as {other}, but each would get its own copy", disk.label);
            refuse(&disk.label, Refusal::new(what, "detach one of them at the source"));
        }
    }

    let disks = Vec::from_iter(vm.disks.iter().map(|disk| &*disk.label));
    let interfaces = Vec::from_iter(vm.interfaces.iter().map(|interface| &*interface.label));
    for (labels, most, noun) in [(disks, MAX_DISKS, "disks"), (interfaces, MAX_INTERFACES, "interfaces")] {
        let Some(excess) = labels.get(most..).filter(|excess| !excess.is_empty()) else { continue };
        let what = format!("it has {} {noun}, and a virtual machine can have {most}", labels.len());
        let last = Vec::from_iter(excess.iter().map(|label| plan.entry(label))).join(",");
        let hint = format!("leave {} out, for example with `without` {}", excess.len(), shell_word(&last));
        all.push(Refusal::new(what, hint).needing(Choice::Without));
    }

    if vm.disks.is_empty() && vm.immovable.is_empty() {
        let hint = "name fewer disks with `without`, or leave the virtual machine out with `except`";
        all.push(Refusal::new("it has no disk, and a virtual machine needs one", hint));
    }
    all
}

impl Plan {
    /// Extends the `hint` of a device's refusal by the way to leave that device out.
    pub fn or_without(&self, hint: &str, label: &str) -> String {
        format!("{hint}; or leave the device out with `without` {}", shell_word(&self.entry(label)))
    }

    /// Returns the entry of `without` for a device. It names the VM, so that it also works in a request for many.
    fn entry(&self, label: &str) -> String {
        if self.name.is_empty() { label.into() } else { format!("{}/{label}", self.name) }
    }
}

/// Converts a foreign name to the characters that Holdfast allows. Returns `None` if nothing remains.
pub fn proposed_name(original: &str) -> Option<String> {
    let words = original.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut name = Vec::from_iter(words).join("-").to_ascii_lowercase();
    name.truncate(MAX_NAME_CHARS);
    (!name.is_empty()).then(|| name.trim_end_matches('-').into())
}

impl Choices {
    /// Returns the chosen network of an interface, or else the network that evidently corresponds to its old one.
    pub fn network_for(
        &self,
        position: usize,
        interface: &Interface,
        networks: &[Network],
    ) -> Result<String, Refusal> {
        let old = &interface.network;
        let by_mac = self.networks.iter().find(|(key, _)| interface.has_mac(key)).map(|(_, name)| name);
        if let Some(chosen) = by_mac.or(self.networks.get(old)).or(self.networks_in_order.get(position)) {
            return Ok(chosen.clone());
        }

        let pair = format!("{old}=NETWORK");
        let mut hint = format!("choose one from `holdfast network ls` with `networks` {}", shell_word(&pair));
        let found = match &interface.link {
            Link::Nat => return Ok(USER_NETWORK.into()),
            Link::Unknown => None,
            Link::Named => proposed_name(old)
                .filter(|name| name != USER_NETWORK)
                .and_then(|name| networks.iter().find(|it| it.name == name)),
            Link::Bridge { bridge, vlan, trunk } => {
                let tags = vlan
                    .map(|id| format!(" --vlan {id}"))
                    .or(trunk.as_ref().map(|ids| format!(" --trunk {}", shell_word(ids))));
                hint = format!(
                    "run `holdfast network add NAME --bridge {}{}`, or {hint}",
                    shell_word(bridge),
                    tags.unwrap_or_default()
                );
                networks.iter().find(|it| (&it.bridge, &it.vlan, &it.trunk) == (bridge, vlan, trunk))
            }
        };

        let refusal =
            || Refusal::new(format!("no network corresponds to \"{old}\""), hint).needing(Choice::Networks);
        found.map(|network| network.name.clone()).ok_or_else(refusal)
    }
}

/// Returns the new VM's settings. Sets the firmware and the TPM even if they are off, because a new Windows VM would
/// otherwise get UEFI and a TPM by default.
fn settings(vm: &Description, chosen: &VmSettingsPatch) -> VmSettingsPatch {
    let cpus = chosen.cpus.unwrap_or(vm.cpus);
    let uefi = chosen.uefi.unwrap_or(vm.uefi);
    // A single socket is stated as 0, so that the number of CPUs can change later.
    let has_sockets = vm.cores_per_socket < vm.cpus && cpus.is_multiple_of(vm.cores_per_socket);
    VmSettingsPatch {
        cpus: Some(cpus),
        cores_per_socket: chosen.cores_per_socket.or(Some(if has_sockets { vm.cores_per_socket } else { 0 })),
        memory: chosen.memory.or(Some(vm.memory.div_ceil(MIB).saturating_mul(MIB))),
        uefi: Some(uefi),
        secure_boot: chosen.secure_boot.or(Some(vm.secure_boot && uefi)),
        tpm: chosen.tpm.or(Some(vm.tpm && uefi)),
        windows: chosen.windows.or(Some(vm.guest != Guest::Other)),
        boot: chosen.boot.clone().or_else(|| Some(boot_order(vm))),
        cpu: chosen.cpu.clone().or_else(|| vm.has_host_cpu.then(|| HOST_CPU.into())),
        // Some databases refuse a disk whose block size has changed.
        physical_block_size: chosen.physical_block_size.or(Some(QEMU_BLOCK_SIZE)),
        ..chosen.clone()
    }
}

/// Returns the kinds of boot devices. VMware tries the disks after the listed devices, and libvirt does not.
fn boot_order(vm: &Description) -> Vec<BootDevice> {
    let has_implied_disk = vm.format != Format::Libvirt && !vm.boot.is_empty();
    let mut order = Vec::new();
    for device in vm.boot.iter().copied().chain(has_implied_disk.then_some(BootDevice::Disk)) {
        if !order.contains(&device) {
            order.push(device);
        }
    }
    order
}

/// Plans the disks. A `chosen` bus applies to all of them. Otherwise, if the firmware cannot boot from the boot disk's
/// bus, all disks on that bus move to SATA. They thus keep their order, and the boot loader still finds a second disk.
fn disks(vm: &Description, chosen: Option<DiskBus>, uefi: bool) -> Vec<PlannedDisk> {
    let boot_bus = vm.boot_disk().map(|disk| &disk.bus);
    let planned = |disk: &Disk| {
        let bus = chosen.unwrap_or(match disk.bus {
            Model::Available(bus) if bus.can_boot(uefi) || Some(&disk.bus) != boot_bus => bus,
            _ => DiskBus::Sata,
        });
        let Disk { label, source, read_only, boot_order, .. } = disk.clone();
        PlannedDisk { label, source, bus, read_only, boot_order }
    };
    vm.disks.iter().map(planned).collect()
}

fn note(vm: &Description) -> String {
    let origin = if vm.name.is_empty() { String::new() } else { format!("Imported from \"{}\".", vm.name) };
    let note = format!("{origin} {}", vm.annotation);
    note[..note.floor_char_boundary(MAX_NOTE_BYTES)].trim().into()
}
