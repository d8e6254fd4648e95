//! `holdfast vm`.

mod cloud_init;
mod create;
mod devices;
pub mod import;
mod list;
mod power;
pub mod rebalance;
mod screen;
mod series;
mod settings;
mod start_order;

use crate::failure::Failure;
use crate::global::Context;
use crate::local::Local;
use crate::{output, snapshot, task, terminal, value};
use clap::Subcommand;
use holdfast_api::size::show;
use holdfast_api::snapshots::{CLONE_VM, CloneVm, SubjectType};
use holdfast_api::vms::{
    self, DELETE_VM, DiskBus, FREEZE_VM, FreezeVm, InterfaceModel, MIGRATE_VM, MigrateVm, THAW_VM, VM,
    VM_CONSOLE, VmAction, VmState,
};
use holdfast_api::{ApiError, Client};
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Maximum time that `vm run` and `vm start` wait for a VM to run. On timeout the command prints the VM's
/// current state, and the cluster keeps trying to start the VM.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Time after which these commands stop waiting for a blocked VM. Some obstacles clear quickly, such as a new
/// network that the hosts have not reported yet.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Manage virtual machines, which restart on another host when their host fails
#[derive(Subcommand)]
pub enum Vm {
    /// Create a virtual machine from an image and start it
    #[command(after_help = "Examples:
  holdfast vm run tiny web --memory 256M --console
  holdfast vm run tiny web --network lan --network dmz
  holdfast vm run gold web --count 10 --ip 192.0.2.11/24 --tag prod --user-data '{name}.yaml'
  holdfast vm run debian-13 db --cpus 4 --memory 8G --disk 100G --user admin --ssh-key ~/.ssh/id_ed25519.pub")]
    Run(create::Run),
    /// Create a virtual machine without starting it
    #[command(
        allow_missing_positional = true,
        after_help = "Examples:
  holdfast vm create debian-13 web --tag prod --note 'Owner: finance'
  holdfast vm create debian-13 db --network lan --ip 192.0.2.10/24 --gateway 192.0.2.1 --name-servers 192.0.2.53
  holdfast vm create files --disk 40G --cdrom debian-installer

Without an image, the machine gets an empty disk."
    )]
    Create(create::Create),
    /// Create a virtual machine with an empty disk and boot it from a CD-ROM
    #[command(after_help = "Examples:
  holdfast vm install files --cdrom debian-installer --disk 40G --memory 2G
  holdfast vm install erp --cdrom windows --cdrom virtio-drivers --disk 80G --cpus 4 --memory 8G --windows

Create the image with `holdfast image add debian-installer debian-13-amd64-netinst.iso`, and watch
the installer with `holdfast vm screen`. The machine boots from the CD-ROM until its disk is
bootable. `holdfast vm set NAME --no-cdrom` removes the CD-ROMs.")]
    Install(create::Install),
    /// Import virtual machines from VMware or libvirt, without starting them
    #[command(after_help = "Examples:
  holdfast vm import erp.ova --network 'VM Network=lan' --dry-run
  holdfast vm import /mnt/datastore1/erp/erp.vmx --name erp --memory 8G
  holdfast vm import esxi://root@esx1/datastore1/erp/erp.vmx --fingerprint SHA256:...
  holdfast vm import /mnt/datastore1 --only dc2,files --tag wave1
  holdfast vm import /mnt/datastore1 --only erp --warm
  holdfast vm import /mnt --only erp --datastore 5f3c1a2b-9d8e7f60=/mnt/datastore2
  holdfast vm import firewall.ovf --without scsi0:3,ethernet9
  holdfast vm import erp.ova --prepare
  holdfast vm import web.xml

Run --dry-run first: it lists what to change in the guest. Then shut the guest down and import it.
A machine keeps its MAC addresses, UUID and settings, and the source is never changed. The files
must be on the host that receives the request. For libvirt, write `virsh dumpxml web >web.xml`.

The command fails unless all machines are imported. Repeat it to import the rest.")]
    Import(import::Import),
    /// List the virtual machines
    #[command(after_help = "Examples:
  holdfast vm ls
  holdfast vm ls --tag prod
  holdfast vm ls --sort cpu
  holdfast --json vm ls | jq -r '.[] | select(.state != \"running\") | .name'")]
    Ls(list::List),
    /// Show one virtual machine
    #[command(after_help = "Examples:
  holdfast vm show web
  holdfast --json vm show web | jq -r .host_name")]
    Show {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Start a virtual machine
    #[command(after_help = "Examples:
  holdfast vm start web
  holdfast vm start --tag prod")]
    Start(power::Selection),
    /// Ask the guest to shut down, like pressing the power button
    #[command(after_help = "Examples:
  holdfast vm shutdown web
  holdfast vm shutdown web db --tag test

The machine stays off until you start it. A guest may be slow or ignore the request;
`holdfast vm stop` stops it immediately.")]
    Shutdown(power::Selection),
    /// Stop a virtual machine immediately, like cutting the power
    #[command(after_help = "Examples:
  holdfast vm stop web
  holdfast vm stop --tag test")]
    Stop(power::Selection),
    /// Shut the guest down, apply the pending changes, and start it again
    #[command(after_help = "Examples:
  holdfast vm restart web
  holdfast vm restart --tag test

The cluster completes the restart even if you close this command. It never cuts the power: a guest
that ignores the request keeps running, and is asked again. `holdfast vm start` then cancels the
restart, and `holdfast vm stop` cuts the power. A machine that is stopped stays stopped.")]
    Restart(power::Selection),
    /// Rename a virtual machine and its volumes, even while it is running
    #[command(after_help = "Examples:
  holdfast vm rename erp-restored erp

The machine keeps its snapshots, backups and policies. The guest keeps its own host name.")]
    Rename {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// New name: 1 to 63 characters from a-z, 0-9 and inner hyphens
        #[arg(value_parser = value::name)]
        new_name: String,
        /// Rename it even if an NBD or iSCSI client may use its volumes
        #[arg(long)]
        force: bool,
    },
    /// Ask the guest in a QEMU process to shut down, and wait until it has; called by the process's systemd
    /// unit, and works without the daemon
    #[command(
        hide = true,
        after_help = "Examples:
  holdfast vm power-button /var/lib/holdfast/vms/7"
    )]
    PowerButton {
        /// Directory in which Holdfast keeps the files of the QEMU process
        folder: PathBuf,
    },
    /// Restart a virtual machine immediately, like pressing the reset button; pending changes stay pending
    #[command(after_help = "Examples:
  holdfast vm reset web")]
    Reset {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Live-migrate a running virtual machine to another host; the guest pauses only briefly
    #[command(after_help = "Examples:
  holdfast vm migrate web
  holdfast vm migrate web --to beta

If the migration fails, the machine keeps running on its old host. `holdfast task cancel` cancels
the migration. Machines that a rule keeps together with this one migrate too.")]
    Migrate {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// Destination host, by ID or name [default: the most suitable host]
        #[arg(long, value_name = "HOST")]
        to: Option<String>,
    },
    /// Live-migrate virtual machines, one at a time, until the hosts' memory is assigned about evenly
    #[command(after_help = "Examples:
  holdfast vm rebalance --dry-run
  holdfast vm rebalance
  holdfast vm rebalance --automatic

The command waits for the migrations. If you interrupt it, they continue. It also retries the
machines that were given up after three failed migrations.")]
    Rebalance(rebalance::Rebalance),
    /// Change a virtual machine's settings; CPU, memory, firmware and boot order changes take effect at the
    /// next start
    #[command(after_help = "Examples:
  holdfast vm set web --cpus 4 --memory 8G
  holdfast vm set web --cdrom rescue --boot cdrom,disk
  holdfast vm set web --no-cdrom --priority 10
  holdfast vm set web --tag prod --untag test --note 'Owner: finance'
  holdfast vm set db --ready agent --ready-delay 30s
  holdfast vm set web --after db --wait 10m
  holdfast vm set web --copies 3")]
    Set(devices::Set),
    /// Attach, change or detach disks, even while the virtual machine is running
    #[command(subcommand)]
    Disk(devices::Disk),
    /// Attach, change or detach network interfaces, even while the virtual machine is running
    #[command(subcommand)]
    Interface(devices::Interface),
    #[command(subcommand)]
    CloudInit(cloud_init::Command),
    #[command(subcommand)]
    Snapshot(snapshot::VmSnapshot),
    #[command(subcommand)]
    SnapshotSchedule(snapshot::VmSchedule),
    /// Return the disks of a virtual machine to a snapshot; their current state is kept as a new snapshot
    #[command(after_help = "Examples:
  holdfast vm rollback web before-update
  holdfast vm rollback web before-update --restart")]
    Rollback {
        #[command(flatten)]
        rollback: snapshot::Rollback,
        /// If the machine is running, stop it like cutting the power, and start it afterwards, even if it was shutting down
        #[arg(long)]
        restart: bool,
        /// Leave out the disks that were detached or deleted since the snapshot
        #[arg(long)]
        partial: bool,
    },
    /// Create a stopped copy of a virtual machine that shares the blocks of its disks
    #[command(after_help = "Examples:
  holdfast vm clone web web2
  holdfast vm clone web@before-update web-test
  holdfast vm clone web web3 --ip 192.0.2.13/24 --tag test

The clone gets new MAC addresses, a new UUID and a new cloud-init ID. If it has a TPM, that is new too.")]
    Clone {
        #[command(flatten)]
        clone: snapshot::Clone,
        /// Leave out the disks that were deleted since the snapshot
        #[arg(long)]
        partial: bool,
        #[command(flatten)]
        cloud_init: cloud_init::CloudInitOptions,
        /// Tags of the clone; it gets none of the original's
        #[arg(long, visible_alias = "tag", value_name = "TAG,...", value_delimiter = ',', value_parser = value::name)]
        tags: Vec<String>,
    },
    /// Briefly freeze the guest's file systems, so that its disks can be copied consistently
    #[command(after_help = "Examples:
  holdfast vm freeze db --for 10s && copy-its-disk; holdfast vm thaw db

The guest needs qemu-guest-agent. Its file systems thaw automatically when the time is over.")]
    Freeze {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// Thaw automatically after this time, at most 60s, or 10s for Windows [default: $freeze_time]
        #[arg(long = "for", value_name = "TIME", value_parser = value::duration)]
        time: Option<Duration>,
    },
    /// Thaw the guest's file systems after `holdfast vm freeze`
    #[command(after_help = "Examples:
  holdfast vm thaw db")]
    Thaw {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Make a virtual machine's screen available to a VNC viewer on this computer, until you press Ctrl-C
    #[command(after_help = "Examples:
  holdfast vm screen web
  holdfast vm screen web --port 5905")]
    Screen {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// Local port for the viewer [default: 5900, or the next free port]
        #[arg(long)]
        port: Option<u16>,
    },
    /// Open the serial console in this terminal; press Ctrl-] to detach
    #[command(after_help = "Examples:
  holdfast vm console web")]
    Console {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Delete a virtual machine and its disks
    #[command(after_help = "Examples:
  holdfast vm rm web
  holdfast vm rm web --dry-run
  holdfast vm rm web --force --yes

Volumes that existed before they were attached to the virtual machine are kept.")]
    Rm {
        /// Name of the virtual machine
        #[arg(value_parser = value::object)]
        name: String,
        /// Delete the virtual machine even if it is running, its disks have other clients, or a host does not
        /// answer
        #[arg(long)]
        force: bool,
        /// Delete permanently and free the space, instead of keeping it in the bin for 7 days
        #[arg(long)]
        now: bool,
        /// Show which policies, rules and start orders would lose it, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
}

impl Vm {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let client = context.client()?;
        match self {
            Vm::Run(run) => context.block_on(run.run(client, context.json())),
            Vm::Create(create) => context.block_on(create.run(client, context.json())),
            Vm::Install(install) => context.block_on(install.run(client, context.json())),
            Vm::Import(import) => context.block_on(import.run(context, &client)),
            Vm::Set(set) => set.run(context),
            Vm::Disk(disk) => disk.run(context),
            Vm::Interface(interface) => interface.run(context),
            Vm::Freeze { name, time } => {
                let request = FreezeVm { seconds: time.unwrap_or_default().as_secs() };
                let frozen = context.send(&FREEZE_VM, &name, &request)?;
                let count = frozen.file_systems;
                let time = time.map_or(holdfast_api::defaults::freeze_seconds(), |time| time.as_secs());
                output::done(
                    context.json(),
                    &frozen,
                    &format!("File systems frozen: {count}. They thaw automatically after {time} s."),
                )
            }
            Vm::Thaw { name } => {
                let thawed = context.ask(&THAW_VM, &name)?;
                output::done(
                    context.json(),
                    &thawed,
                    &format!("File systems thawed: {}.", thawed.file_systems),
                )
            }
            Vm::Screen { name, port } => context.block_on(screen::show(&client, &name, port)),
            Vm::Ls(list) => list.run(context),
            Vm::Show { name } => {
                let vm = context.ask(&VM, &name)?;
                if context.json() { output::json(&vm) } else { output::line(&text(&vm)) }
            }
            Vm::Start(selection) => selection.run(context, VmAction::Start),
            Vm::Shutdown(selection) => selection.run(context, VmAction::Shutdown),
            Vm::Stop(selection) => selection.run(context, VmAction::Stop),
            Vm::Restart(selection) => selection.run(context, VmAction::Restart),
            Vm::Rename { name, new_name, force } => devices::rename(context, &name, new_name, force),
            Vm::PowerButton { folder } => context.run_locally(Local::PowerButton(folder)),
            Vm::Reset { name } => power::act(context, &name, VmAction::Reset),
            Vm::Rebalance(rebalance) => rebalance.run(context),
            Vm::Migrate { name, to } => context.block_on(async {
                let task = client.send(&MIGRATE_VM, &name, &MigrateVm { host: to }).await?;
                for id in [task.id].into_iter().chain(task.follower_tasks) {
                    task::follow(&client, id, context.json()).await?;
                }
                print_state(&until_running(&client, &name).await?, context.json())
            }),
            Vm::Console { name } => context.block_on(open_console(&client, &name)),
            Vm::Snapshot(command) => command.run(context),
            Vm::SnapshotSchedule(command) => command.run(context),
            Vm::Rollback { rollback, restart, partial } => {
                rollback.run(context, SubjectType::Vm, (restart, partial))
            }
            Vm::CloudInit(command) => command.run(context),
            Vm::Clone { clone, partial, cloud_init, tags } => context.block_on(async {
                let (name, clone) = clone.into_request(partial);
                let cloud_init = cloud_init.read(&series::Member::only(&clone.name))?;
                let request = CloneVm { clone, cloud_init, tags };
                let begun = client.send(&CLONE_VM, &name, &request).await?;
                output::warnings(&begun.warnings)?;
                task::follow(&client, begun.id, context.json()).await?;
                let clone = client.ask(&VM, &request.clone.name).await?;
                if clone.settings.tpm && !context.json() {
                    output::line("The clone has a new TPM, so an encrypted disk may need its recovery key.")?;
                }
                print_state(&clone, context.json())
            }),
            Vm::Rm { name, force, now, dry_run: true } => {
                let planned =
                    context.dry_run(true).query(&DELETE_VM, &name, &vms::DeleteVm { force, now })?;
                crate::bin::print_planned_deletion(context, &format!("Virtual machine {name}"), &planned)
            }
            Vm::Rm { name, force, now, dry_run: false } => {
                remove(context, &name, vms::DeleteVm { force, now })
            }
        }
    }
}

/// Deletes a VM. Names the volumes that are deleted with it, and those that are kept.
fn remove(context: &Context, name: &str, request: vms::DeleteVm) -> Result<(), Failure> {
    let vms::Vm { name, disks, .. } = context.ask(&VM, name)?;
    let volumes = |heading: &str, kept: bool| {
        let names: Vec<&str> =
            disks.iter().filter(|d| d.outlives_vm == kept).map(|d| d.volume.as_str()).collect();
        if names.is_empty() { String::new() } else { format!(" {heading}: {}.", names.join(", ")) }
    };
    let doomed = volumes("Volumes to delete with all their data", false);
    let kept = volumes("Volumes kept", true);
    let what = format!("This deletes virtual machine {name}.{doomed}{kept}");
    let done = context.about(&name, &what).query(&DELETE_VM, &name, &request)?;
    let deleted = volumes("Volumes deleted", false);
    let undo = crate::bin::deleted_text(&done);
    let losses = crate::bin::losses_text(&done.losses);
    output::done(
        context.json(),
        &done,
        &format!("Virtual machine {name} is deleted.{undo}{deleted}{kept}{losses}"),
    )
}

/// Polls until the VM runs or the timeout for its state elapses, and returns its latest state. Fails if the hosts
/// have tried to start the VM, and could not.
async fn until_running(client: &Client, name: &str) -> Result<vms::Vm, ApiError> {
    let started = Instant::now();
    loop {
        let vm = client.ask(&VM, name).await?;
        let timeout = if vm.is_blocked() { BLOCKED_TIMEOUT } else { START_TIMEOUT };
        let is_late = started.elapsed() >= timeout;
        if is_late && vm.start_failed {
            let message = format!("virtual machine {name} does not run: {}", vm.reason.unwrap_or_default());
            let next =
                format!("remove the cause while the cluster retries, or run `holdfast vm stop {name}`");
            return Err(ApiError::new(holdfast_api::ErrorKind::Refused, message).hint(next));
        }
        if is_late || vm.state == VmState::Running {
            return Ok(vm);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn open_console(client: &Client, name: &str) -> Result<(), Failure> {
    let until = Instant::now() + START_TIMEOUT;
    let console = loop {
        match client.socket(&VM_CONSOLE, name).await {
            Ok(console) => break console,
            // Give up at the timeout or on any error other than `Unreachable`. An unreachable console is
            // retried, because the VM may be about to start.
            Err(error) if error.kind != holdfast_api::ErrorKind::Unreachable || Instant::now() >= until => {
                return Err(error.into());
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    };
    if io::stderr().is_terminal() {
        let told = writeln!(io::stderr(), "Console of {name}; Ctrl-] detaches and leaves the VM running.");
        told.map_err(Failure::Output)?;
    }
    terminal::attach(console).await
}

fn print_state(vm: &vms::Vm, json: bool) -> Result<(), Failure> {
    if json {
        return output::json(vm);
    }
    let on = vm.host_name.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
    let why = vm.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let is_slow = vm.emulated && vm.state == vms::VmState::Running;
    let slow = if is_slow { " That host has no KVM, so the guest is emulated and slow." } else { "" };
    output::line(&format!("Virtual machine {} is {}{on}{why}.{slow}", vm.name, state_text(vm.state)))
}

/// Formats a VM state for display.
fn state_text(state: VmState) -> String {
    output::api_name(&state).replace('-', " ")
}

/// Describes the bus or model that a device gets at the next start, after a comma.
fn pending_text(next: Option<impl serde::Serialize>) -> String {
    next.map(|next| format!(", {} at the next start", output::api_name(&next))).unwrap_or_default()
}

/// Formats a VM for `vm show`, with a labelled row for each setting, disk and network interface.
fn text(vm: &vms::Vm) -> String {
    let mut rows = vec![("name", format!("{} (ID {})", vm.name, vm.id)), ("state", state_text(vm.state))];
    rows.extend(vm.reason.clone().map(|reason| ("reason", reason)));
    rows.extend(vm.host_name.clone().map(|host| ("host", host)));
    rows.extend(
        vm.local_data_percent.map(|percent| ("data", format!("{percent} % has a copy on this host"))),
    );
    rows.extend((!vm.tags.is_empty()).then(|| ("tags", vm.tags.join(", "))));
    rows.extend(vm.note.lines().map(|line| ("note", line.to_owned())));
    rows.extend(vm.image.clone().map(|image| ("image", image)));

    rows.extend(settings::rows(vm));
    rows.extend(start_order::rows(&vm.start_order));
    rows.extend(
        vm.changing_cdroms.then(|| ("cdrom", "changing (once the VM runs, and its QEMU answers)".into())),
    );
    rows.extend(
        vm.pending_config.as_ref().map(|next| ("pending", settings::pending_text(&vm.settings, next))),
    );

    let plug_state_text = |attaching, detaching| match (attaching, detaching) {
        (_, true) => ", detaching (waiting for the guest)",
        (true, _) => ", attaching (once the VM runs, and its QEMU and network answer)",
        _ => "",
    };
    let way_back = |detaching: bool, command: String| match detaching {
        true => format!("; `holdfast vm {command}` keeps it"),
        false => String::new(),
    };
    rows.extend(vm.disks.iter().map(|disk| {
        let pending = pending_text(disk.pending_bus) + disk.pending_boot_text();
        let limits = disk.limits_text().map(|limits| format!(", {limits}")).unwrap_or_default();
        let deletion = if disk.deleting { ", then deleted" } else { "" };
        let keep = way_back(disk.detaching, format!("disk add {} --volume {}", vm.name, disk.volume));
        let read_only = if disk.settings.read_only { ", read-only" } else { "" };
        let bus = if disk.settings.bus == DiskBus::Virtio {
            String::new()
        } else {
            format!(", {}", disk.settings.bus.name())
        };
        (
            "disk",
            format!(
                "volume {}, {}{read_only}{bus}{pending}{limits}{}{deletion}{keep}",
                disk.volume,
                show(disk.size),
                plug_state_text(disk.attaching, disk.detaching)
            ),
        )
    }));

    rows.extend(vm.interfaces.iter().map(|interface| {
        let pending = pending_text(interface.pending_model);
        let given = interface.static_address.iter().map(|address| format!(", created with {address}"));
        let addresses: String =
            interface.addresses.iter().map(|address| format!(", {address}")).chain(given).collect();
        let model = if interface.settings.model == InterfaceModel::Virtio {
            String::new()
        } else {
            format!(", {}", interface.settings.model.name())
        };
        let dropped_frames = String::from_iter(
            interface
                .dropped_frames
                .iter()
                .map(|(rule, frames)| format!(", {frames} frames dropped ({})", output::printable(rule))),
        );
        let settings = interface.settings.port_text();
        let plug_state = plug_state_text(interface.attaching, interface.detaching);
        let command = format!("interface add {} {} --mac {}", vm.name, interface.network, interface.mac);
        let keep = way_back(interface.detaching, command);
        let details = format!("{model}{pending}{addresses}{settings}{dropped_frames}{plug_state}{keep}");
        ("network", format!("{}, {}{details}", interface.network, interface.mac))
    }));

    rows.extend(vm.ended.as_ref().map(|ended| {
        let when = output::time(ended.at_ms);
        (
            "ended",
            format!("{when} on {}: {} ({})", ended.host_name, ended.cause.replace('-', " "), ended.reason),
        )
    }));
    rows.push(("created", output::time(vm.created_ms)));
    output::fields(9, &rows)
}
