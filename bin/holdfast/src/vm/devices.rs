//! `holdfast vm set`, `vm disk` and `vm interface`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::{Args, Subcommand, ValueEnum};
use holdfast_api::vm_devices::{AddVmDisk, ChangeVm};
use holdfast_api::vms::{BootDevice, CreateInterface, InterfaceModel, Vm};

/// Something to boot from.
#[derive(Clone, Copy, ValueEnum)]
pub enum Boot {
    /// Its disks
    Disk,
    /// Its CD-ROMs
    Cdrom,
    /// Its networks
    Network,
}

/// What is to change.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub struct Changes {
    /// Processors
    #[arg(long)]
    cpus: Option<u16>,
    /// Memory
    #[arg(long, value_parser = value::memory)]
    memory: Option<u64>,
    /// The image of a CD-ROM; may be given twice
    #[arg(long, value_name = "IMAGE", value_parser = value::name)]
    cdrom: Vec<String>,
    /// No CD-ROM any more
    #[arg(long, conflicts_with = "cdrom")]
    no_cdrom: bool,
    /// What it boots from, the first first, as in cdrom,disk
    #[arg(long, value_delimiter = ',')]
    boot: Vec<Boot>,
    /// Where not all machines can run, those with a higher number do; they are also started first
    #[arg(long)]
    priority: Option<u8>,
    /// Start it on another node when its own one fails
    #[arg(long)]
    ha: bool,
    /// Do not
    #[arg(long, conflicts_with = "ha")]
    no_ha: bool,
}

/// `holdfast vm set`.
#[derive(Args)]
pub struct Set {
    /// Its name
    #[arg(value_parser = value::name)]
    name: String,
    #[command(flatten)]
    changes: Changes,
}

impl Set {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        let Changes { cpus, memory, cdrom, no_cdrom, boot, priority, ha, no_ha } = self.changes;
        let device = |boot: &Boot| match boot {
            Boot::Disk => BootDevice::Disk,
            Boot::Cdrom => BootDevice::Cdrom,
            Boot::Network => BootDevice::Network,
        };
        let request = ChangeVm {
            cpus,
            memory,
            cdroms: (no_cdrom || !cdrom.is_empty()).then_some(cdrom),
            boot: (!boot.is_empty()).then(|| boot.iter().map(device).collect()),
            priority,
            high_availability: (ha || no_ha).then_some(ha),
        };
        let name = self.name;
        show(context, &context.call(|c| async move { c.change_vm(&name, &request).await })?)
    }
}

/// `holdfast vm disk`.
#[derive(Subcommand)]
pub enum Disk {
    /// Give it another disk
    #[command(after_help = "Examples:
  holdfast vm disk add web --size 100G
  holdfast vm disk add web --volume archive

A volume that does not exist yet is made in that --size.")]
    Add {
        /// The name of the virtual machine
        #[arg(value_parser = value::name)]
        name: String,
        /// The volume [default: a new one, named after the machine]
        #[arg(long, value_parser = value::name)]
        volume: Option<String>,
        /// The size of a new one
        #[arg(long, value_parser = value::volume_size)]
        size: Option<u64>,
        /// How many copies of a new one to keep, each on another node [default: 3, or as many as there are nodes]
        #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
        copies: Option<u8>,
        /// The pool of a new one [default: default]
        #[arg(long, value_parser = value::name)]
        pool: Option<String>,
    },
    /// Take a disk away, once the guest lets it go
    #[command(after_help = "Examples:
  holdfast vm disk rm web archive
  holdfast vm disk rm web web-2 --delete --yes

The volume stays, unless it is to be deleted, too. Unmount it in the guest first.")]
    Rm {
        /// The name of the virtual machine
        #[arg(value_parser = value::name)]
        name: String,
        /// The volume that is its disk
        #[arg(value_parser = value::name)]
        volume: String,
        /// Delete the volume, and what it holds
        #[arg(long)]
        delete: bool,
        /// Do not ask; needed where no terminal is
        #[arg(long, short, requires = "delete")]
        yes: bool,
    },
}

impl Disk {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        let vm = match self {
            Disk::Add { name, volume, size, copies, pool } => {
                let request = AddVmDisk { volume, size, copies, pool };
                context.call(|c| async move { c.add_vm_disk(&name, &request).await })?
            }
            Disk::Rm { name, volume, delete, yes } => {
                if delete {
                    let what = format!("This deletes volume {volume} and what it holds.");
                    crate::volume::require_confirmation(yes, &volume, &what)?;
                }
                context.call(|c| async move { c.remove_vm_disk(&name, &volume, delete).await })?
            }
        };
        show(context, &vm)
    }
}

/// `holdfast vm interface`.
#[derive(Subcommand)]
pub enum Interface {
    /// Give it another interface
    #[command(after_help = "Examples:
  holdfast vm interface add web lan
  holdfast vm interface add web dmz --mac 52:54:00:12:34:56")]
    Add {
        /// The name of the virtual machine
        #[arg(value_parser = value::name)]
        name: String,
        /// The network, one of `holdfast network ls`, or user
        #[arg(value_parser = value::name)]
        network: String,
        /// Its hardware address [default: a new one]
        #[arg(long)]
        mac: Option<String>,
    },
    /// Take an interface away, once the guest lets it go
    #[command(after_help = "Examples:
  holdfast vm interface rm web 52:54:00:12:34:56")]
    Rm {
        /// The name of the virtual machine
        #[arg(value_parser = value::name)]
        name: String,
        /// Its hardware address, as `holdfast vm show` has it
        mac: String,
    },
}

impl Interface {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        let vm = match self {
            Interface::Add { name, network, mac } => {
                let request = CreateInterface { network, mac, model: InterfaceModel::Virtio };
                context.call(|c| async move { c.add_vm_interface(&name, &request).await })?
            }
            Interface::Rm { name, mac } => {
                context.call(|c| async move { c.remove_vm_interface(&name, &mac).await })?
            }
        };
        show(context, &vm)
    }
}

/// The machine as it is by now.
fn show(context: &Context, vm: &Vm) -> Result<(), Failure> {
    if context.json() { output::json(vm) } else { output::line(&super::text(vm)) }
}
