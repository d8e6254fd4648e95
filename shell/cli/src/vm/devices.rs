//! `holdfast vm set`, `vm rename`, `vm disk` and `vm interface`.

mod listing;

use super::settings::SettingFlags;
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value, volume};
use clap::{Args, Subcommand};
use holdfast_api::snapshots::SubjectType;
use holdfast_api::vm_devices::{
    ADD_VM_DISK, ADD_VM_INTERFACE, AddVmDisk, CHANGE_VM, CHANGE_VM_DISK, CHANGE_VM_INTERFACE,
    ChangeInterface, ChangeVm, ChangeVmDisk, ChangedVm, REMOVE_VM_DISK, REMOVE_VM_INTERFACE, RemoveVmDisk,
};
use holdfast_api::vms::{CreateInterface, DiskBus, InterfaceModel, VM, Vm};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_settings::{Allowance, Rate};

/// Arguments of `holdfast vm set`.
#[derive(Args)]
pub struct Set {
    /// Name of the virtual machine
    #[arg(value_parser = value::object)]
    name: String,
    #[command(flatten)]
    settings: SettingFlags,
    #[command(flatten)]
    start_order: super::start_order::StartOrderFlags,
    /// Give a Windows guest its host's newest virtual hardware at the next start
    #[arg(long)]
    upgrade_hardware: bool,
    /// Proceed even if the cluster could then no longer restart all virtual machines after a host failure
    #[arg(long)]
    overcommit: bool,
    /// Replace the tags; an empty list removes them all
    #[arg(long, value_name = "TAG,...", value_delimiter = ',')]
    tags: Option<Vec<String>>,
    /// Add these tags
    #[arg(long, visible_alias = "tag", value_name = "TAG,...", value_delimiter = ',')]
    add_tags: Vec<String>,
    /// Remove these tags; this ends the backups of a policy that selects by them
    #[arg(long, visible_alias = "untag", value_name = "TAG,...", value_delimiter = ',')]
    remove_tags: Vec<String>,
    /// Free text for operators; an empty text removes it
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// Number of copies of each disk, on separate hosts; see `holdfast volume set`
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    copies: Option<u8>,
}

impl Set {
    /// Changes a VM's settings and its number of copies. A single request changes all of them or none.
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        let request = ChangeVm {
            settings: self.settings.patch(),
            start_order: self.start_order.change(),
            upgrade_hardware: self.upgrade_hardware,
            name: None,
            force: false,
            overcommit: self.overcommit,
            tags: self.tags.map(|tags| tags.into_iter().filter(|tag| !tag.is_empty()).collect()),
            add_tags: self.add_tags,
            remove_tags: self.remove_tags,
            note: self.note,
            copies: self.copies,
            lower: false,
        };

        let name = self.name;
        if request == (ChangeVm { overcommit: self.overcommit, copies: self.copies, ..ChangeVm::default() }) {
            let copies = self.copies.ok_or_else(|| {
                ApiError::new(ErrorKind::Invalid, "no setting was given")
                    .hint("`holdfast vm set --help` lists them")
            })?;
            let changed = volume::set_copies(context, SubjectType::Vm, &name, copies)?;
            return output::done(context.json(), &changed, &volume::changed_copies_text(&changed, copies));
        }

        // Read the lists before the change, so that the output can name the entries that it removes.
        let may_remove = request.tags.is_some()
            || !request.remove_tags.is_empty()
            || request.settings.cdroms.is_some()
            || request.start_order.after.is_some();
        let old = may_remove.then(|| context.ask(&VM, &name)).transpose()?;
        let (old_tags, old_cdroms, old_after) =
            old.map(|vm| (vm.tags, vm.settings.cdroms, vm.start_order.after)).unwrap_or_default();

        let changed = send_change(context, &name, &request)?;
        let removed = crate::lists::removed_text("tags", &old_tags, &changed.vm.tags)
            + &crate::lists::removed_text("predecessors", &old_after, &changed.vm.start_order.after)
            + &request
                .settings
                .cdroms
                .map(|new| crate::lists::removed_text("CD-ROM drives", &old_cdroms, &new))
                .unwrap_or_default();
        let remarks = format!("{removed} {}", [&changed.losses[..], &changed.warnings].concat().join(" "));
        let text = format!("{}\n\n{}", super::text(&changed.vm), remarks.trim());
        output::done(context.json(), &changed, text.trim_end())
    }
}

/// Sends a change. If it lowers the number of copies, asks and checks the volumes first.
fn send_change(context: &Context, name: &str, request: &ChangeVm) -> Result<ChangedVm, Failure> {
    if request.copies.is_none() {
        return context.send(&CHANGE_VM, name, request);
    }

    let lowering = ChangeVm { lower: true, ..request.clone() };
    let plan = context.dry_run(true).send(&CHANGE_VM, name, &lowering)?;
    let affected = plan.changed_copies.unwrap_or_default();

    match context.send(&CHANGE_VM, name, request) {
        Err(Failure::Api(refusal)) if refusal.field.as_deref() == Some("lower") => {
            let facts = format!("The {}. {}", refusal.message, plan.losses.join(" "));
            let context = context.about(name, facts.trim_end());
            let changed = volume::lower_copies(&context, &CHANGE_VM, name, &lowering, &affected.volumes)?;
            Ok(ChangedVm { losses: plan.losses, ..changed })
        }
        result => result,
    }
}

pub(super) fn rename(context: &Context, name: &str, new_name: String, force: bool) -> Result<(), Failure> {
    let changed =
        context.send(&CHANGE_VM, name, &ChangeVm { name: Some(new_name), force, ..ChangeVm::default() })?;
    let disks = Vec::from_iter(changed.vm.disks.iter().map(|disk| disk.volume.as_str())).join(", ");
    let new_name = &changed.vm.name;
    let warnings = changed.warnings.join(" ");
    let text = format!("Virtual machine {name} is now {new_name}, with these disks: {disks}.\n{warnings}");
    output::done(context.json(), &changed, text.trim_end())
}

/// Subcommands of `holdfast vm disk`.
#[derive(Subcommand)]
pub enum Disk {
    /// Attach a disk
    #[command(after_help = "Examples:
  holdfast vm disk add web --size 100G
  holdfast vm disk add web --volume archive

If the volume does not exist, it is created with the given --size. A disk that is still being
detached from this virtual machine stays as it was, and is not deleted.")]
    Add {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// Volume to attach [default: a new volume named after the virtual machine]
        #[arg(long, value_parser = value::name)]
        volume: Option<String>,
        /// Size of a new volume
        #[arg(long, value_parser = value::volume_size)]
        size: Option<u64>,
        /// Number of copies of a new volume, on separate hosts [default: $copies]
        #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
        copies: Option<u8>,
        /// Pool for a new volume [default: the first disk's pool; outside `default` also its copies]
        #[arg(long, value_parser = value::name)]
        pool: Option<String>,
        /// Bus: virtio (fast), sata (needs no extra driver), virtio-scsi, pvscsi or lsi-sas [default: $bus]
        #[arg(long, value_parser = api_value::<DiskBus>)]
        bus: Option<DiskBus>,
        /// Attach the volume even if it has clients or a host does not answer; their writes fail while the
        /// virtual machine runs
        #[arg(long, requires = "volume")]
        force: bool,
    },
    /// List the disks
    #[command(after_help = "Examples:
  holdfast vm disk ls web")]
    Ls {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Show one disk
    #[command(after_help = "Examples:
  holdfast vm disk show web web-2")]
    Show {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// Volume that backs the disk
        volume: String,
    },
    /// Change a disk's limits, or its bus or boot order
    #[command(group = clap::ArgGroup::new("changes").required(true).multiple(true), after_help = "Examples:
  holdfast vm disk set web web --iops-limit 500 --bandwidth-limit 50M
  holdfast vm disk set web web --iops-limit 0
  holdfast vm disk set erp erp --bus virtio
  holdfast vm disk set web web-2 --boot-first

Limits count reads and writes together, but not discards, and take effect at once. They need the
bus virtio or virtio-scsi. The bus and the boot order change at the next start.")]
    Set {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// Volume that backs the disk
        #[arg(value_parser = value::name)]
        volume: String,
        /// Bus: virtio (fast), sata (needs no extra driver), virtio-scsi, pvscsi or lsi-sas
        #[arg(long, value_parser = api_value::<DiskBus>, group = "changes")]
        bus: Option<DiskBus>,
        /// Boot from this disk before the other disks
        #[arg(long, group = "changes")]
        boot_first: bool,
        /// Most requests per second, at least 10; 0 removes the limit
        #[arg(long, value_name = "COUNT", group = "changes")]
        iops_limit: Option<u64>,
        /// Most bytes per second, at least 1M; 0 removes the limit
        #[arg(long, value_name = "SIZE", value_parser = holdfast_api::size::parse, group = "changes")]
        bandwidth_limit: Option<u64>,
    },
    /// Detach a disk once the guest releases it
    #[command(after_help = "Examples:
  holdfast vm disk rm web archive
  holdfast vm disk rm web web-2 --delete --yes

Unmount the disk in the guest first. The volume is kept unless you pass --delete.
An admin on a tag must pass it, and cannot restore the volume from the bin.")]
    Rm {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// Volume that backs the disk
        #[arg(value_parser = value::name)]
        volume: String,
        /// Also delete the volume; it stays in the bin for up to 7 days
        #[arg(long)]
        delete: bool,
    },
}

impl Disk {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Disk::Add { name, volume, size, copies, pool, bus, force } => {
                let request = AddVmDisk { volume, size, copies, pool, bus, force };
                show(context, &context.send(&ADD_VM_DISK, &name, &request)?)
            }

            Disk::Ls { name } => listing::disks(context, &name),
            Disk::Show { name, volume } => listing::disk(context, &name, &volume),
            Disk::Set { name, volume, bus, boot_first, iops_limit, bandwidth_limit } => {
                let request = ChangeVmDisk { bus, boot_first, iops_limit, bandwidth_limit };
                show(
                    context,
                    &context.send(&CHANGE_VM_DISK, (String::from(&name), String::from(&volume)), &request)?,
                )
            }

            Disk::Rm { name, volume, delete } => {
                let volume = &volume;
                let done = context.query(
                    &REMOVE_VM_DISK,
                    (String::from(&name), String::from(volume)),
                    &RemoveVmDisk { delete },
                )?;
                let mut text = super::text(&done.vm);
                if let Some(deleted) = &done.deleted {
                    text += &format!("\n\nVolume {volume} is deleted.{}", crate::bin::deleted_text(deleted));
                    text += &crate::bin::losses_text(&deleted.losses);
                }
                output::done(context.json(), &done, &text)
            }
        }
    }
}

/// Subcommands of `holdfast vm interface`.
#[derive(Subcommand)]
pub enum Interface {
    /// Attach a network interface
    #[command(after_help = "Examples:
  holdfast vm interface add web lan
  holdfast vm interface add web dmz --mac 52:54:00:12:34:56")]
    Add {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// A network from `holdfast network ls`, or `user` for the built-in NAT network
        #[arg(value_parser = value::name)]
        network: String,
        /// MAC address; that of an interface which is still being detached keeps it [default: generated]
        #[arg(long)]
        mac: Option<String>,
        /// Adapter model: virtio (fast), e1000e (needs no extra driver), vmxnet3, e1000, pcnet or rtl8139 [default: $model]
        #[arg(long, value_parser = api_value::<InterfaceModel>)]
        model: Option<InterfaceModel>,
    },
    /// List the network interfaces
    #[command(after_help = "Examples:
  holdfast vm interface ls web")]
    Ls {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Show one network interface
    #[command(after_help = "Examples:
  holdfast vm interface show web 52:54:00:12:34:56")]
    Show {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// MAC address of the interface
        mac: String,
    },
    /// Change a network interface; only another model needs a restart
    #[command(after_help = "Examples:
  holdfast vm interface set web 52:54:00:12:34:56 --network dmz
  holdfast vm interface set web 52:54:00:12:34:56 --down
  holdfast vm interface set web 52:54:00:12:34:56 --rate 100M
  holdfast vm interface set router 52:54:00:12:34:56 --allow dhcp-server,mac-spoofing

A guest may send VLAN tags only on a network that was added with --trunk.")]
    Set {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// MAC address of the interface, as shown by `holdfast vm show`
        mac: String,
        #[command(flatten)]
        changes: InterfaceChanges,
    },
    /// Detach a network interface once the guest releases it
    #[command(after_help = "Examples:
  holdfast vm interface rm web 52:54:00:12:34:56")]
    Rm {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// MAC address of the interface, as shown by `holdfast vm show`
        mac: String,
    },
}

/// The settings of an interface to change.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub struct InterfaceChanges {
    /// Move the interface to this network
    #[arg(long, value_parser = value::name)]
    network: Option<String>,
    /// Adapter model after the next start: virtio (fast), e1000e (needs no extra driver), vmxnet3, e1000, pcnet or rtl8139
    #[arg(long, value_parser = api_value::<InterfaceModel>)]
    model: Option<InterfaceModel>,
    /// Take the link down, as if the cable were pulled
    #[arg(long)]
    down: bool,
    /// Bring the link up again
    #[arg(long, conflicts_with = "down")]
    up: bool,
    /// Limit each direction to this many bits per second, such as 100M
    #[arg(long)]
    rate: Option<Rate>,
    /// Remove the rate limit
    #[arg(long, conflicts_with = "rate")]
    no_rate: bool,
    /// Let the guest send these kinds of frames: mac-spoofing, dhcp-server, spanning-tree
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = allowance)]
    allow: Vec<Allowance>,
    /// Withdraw what --allow has permitted
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = allowance)]
    deny: Vec<Allowance>,
}

/// Parses a value by its name in the API.
pub(super) fn api_value<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, serde_json::Error> {
    serde_json::from_value(text.into())
}

fn allowance(text: &str) -> Result<Allowance, String> {
    let found = Allowance::ALL.into_iter().find(|allowance| allowance.name() == text);
    found.ok_or_else(|| format!("choose from {}", Allowance::ALL.map(Allowance::name).join(", ")))
}

impl Interface {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        let vm = match self {
            Interface::Add { name, network, mac, model } => {
                let request = CreateInterface { network, mac, model, down: false };
                context.send(&ADD_VM_INTERFACE, &name, &request)?
            }
            Interface::Ls { name } => return listing::interfaces(context, &name),
            Interface::Show { name, mac } => return listing::interface(context, &name, &mac),
            Interface::Set { name, mac, changes } => {
                let InterfaceChanges { network, model, down, up, rate, no_rate, allow, deny } = changes;
                let rate = rate.map(Rate::bits_per_second).or(no_rate.then_some(0));
                let request =
                    ChangeInterface { network, model, down: (down || up).then_some(down), rate, allow, deny };
                context.send(&CHANGE_VM_INTERFACE, (String::from(&name), String::from(&mac)), &request)?
            }
            Interface::Rm { name, mac } => {
                context.ask(&REMOVE_VM_INTERFACE, (String::from(&name), String::from(&mac)))?
            }
        };
        show(context, &vm)
    }
}

/// Prints the updated VM.
fn show(context: &Context, vm: &Vm) -> Result<(), Failure> {
    if context.json() { output::json(vm) } else { output::line(&super::text(vm)) }
}
