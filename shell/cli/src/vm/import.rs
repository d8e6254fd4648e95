//! `holdfast vm import`. The daemon reads the source and makes all decisions; this command asks, follows and prints.

mod report;

use super::devices::api_value;
use super::settings::SettingFlags;
use crate::failure::Failure;
use crate::global::Context;
use crate::value::{Replacement, replacement, separate};
use crate::{output, task, terminal, value};
use clap::Args;
use holdfast_api::imports::{ESXI_SCHEME, IMPORT_REPORT, IMPORT_VMS, ImportState, ImportVms, PLAN_IMPORT};
use holdfast_api::tasks::{CANCEL_TASK, Task, TaskState};
use holdfast_api::vms::{DiskBus, InterfaceModel};
use holdfast_api::{ApiError, Client, ErrorKind};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::ctrl_c;
use tokio::time::{Instant, sleep};

/// Number of times that an import is repeated after the loss of its daemon. The import itself may be the cause.
const MAX_RESTARTS: usize = 3;
/// Time for the daemon to return, which covers a reboot of its host.
const RESTART_PATIENCE: Duration = Duration::from_secs(30 * 60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `holdfast vm import`.
#[derive(Args)]
pub struct Import {
    /// OVA, OVF, VMX or libvirt XML file, a folder, or esxi://USER@HOST[/DATASTORE[/FOLDER[/FILE]]]
    source: String,
    /// Import nothing; make the same checks, list the differences, and estimate the time
    #[arg(long)]
    dry_run: bool,
    /// Copy the data below the newest VMware snapshot while the originals run; after their shutdown, repeat the
    /// command without this option
    #[arg(long)]
    warm: bool,
    /// Import only these virtual machines, by their old or new names, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Leave out these virtual machines
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    except: Vec<String>,
    /// Leave out these disks and interfaces, such as scsi0:3,ethernet9; with several machines, write erp/scsi0:3
    #[arg(long, value_name = "[VM/]DEVICES", value_delimiter = ',')]
    without: Vec<String>,
    /// New name; repeat OLD=NEW for several machines [default: a form of the old name]
    #[arg(long, value_name = "[OLD=]NEW", value_parser = replacement)]
    name: Vec<Replacement>,
    /// Use network NEW in place of OLD; repeat it for several. NEW alone is for the next interface [default: the
    /// network with the same name or bridge]
    #[arg(long, value_name = "[OLD=]NEW", value_parser = replacement)]
    network: Vec<Replacement>,
    /// Folder at which a datastore is mounted, for disks whose paths begin with /vmfs/volumes/UUID; repeat it for several.
    /// FOLDER is absolute, or relative to the source [default: a folder with that UUID or name]
    #[arg(long = "datastore", value_name = "UUID=FOLDER", value_parser = datastore)]
    datastores: Vec<Replacement>,
    /// Tags for the imported machines, separated by commas
    #[arg(long, value_name = "TAGS", value_delimiter = ',', value_parser = value::name)]
    tag: Vec<String>,
    /// Number of copies of each disk, on separate hosts [default: $copies]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    copies: Option<u8>,
    /// Pool for the disks [default: $pool]
    #[arg(long, value_parser = value::name)]
    pool: Option<String>,
    /// Proceed even if the cluster could then no longer restart all virtual machines after a host failure
    #[arg(long)]
    overcommit: bool,
    /// Generate a new UUID and new MAC addresses, for a second copy of a machine
    #[arg(long)]
    new_identity: bool,
    /// Import machines for which VMware has recorded no power-off; a copy of a running machine is damaged
    #[arg(long)]
    accept_unclean: bool,
    /// Add virtio drivers to each guest with virt-v2v-in-place, after a snapshot, and move its devices to virtio
    #[arg(long, conflicts_with_all = ["bus", "model"])]
    prepare: bool,
    /// Fingerprint of the host's SSH key; without it, the command shows the fingerprints and stops
    #[arg(long, value_name = "SHA256:...", help_heading = "ESXi")]
    fingerprint: Option<String>,
    /// File with the password [default: ask for it]
    #[arg(long, value_name = "FILE", help_heading = "ESXi")]
    password_file: Option<PathBuf>,
    /// File with a private SSH key that has no passphrase
    #[arg(long, value_name = "FILE", conflicts_with = "password_file", help_heading = "ESXi")]
    ssh_key: Option<PathBuf>,
    #[command(flatten)]
    hardware: Hardware,
}

#[derive(Args)]
#[command(next_help_heading = "Settings (the original's values take the place of the initial ones)")]
struct Hardware {
    /// Bus for all disks, such as sata or virtio
    #[arg(long, value_parser = api_value::<DiskBus>)]
    bus: Option<DiskBus>,
    /// Adapter model for all interfaces, such as e1000e or virtio
    #[arg(long, value_parser = api_value::<InterfaceModel>)]
    model: Option<InterfaceModel>,
    #[command(flatten)]
    settings: SettingFlags,
}

fn datastore(text: &str) -> Result<Replacement, String> {
    let pair = text.split_once('=').filter(|(datastore, folder)| !datastore.is_empty() && !folder.is_empty());
    let (datastore, folder) =
        pair.ok_or("expected UUID=FOLDER, such as 5f3c1a2b-9d8e7f60=/mnt/datastore2")?;
    Ok((Some(datastore.into()), folder.into()))
}

/// Reads a libvirt definition here, because the daemon sees neither this command's pipes nor another computer's files.
fn local_xml(path: &Path) -> Result<Option<String>, Failure> {
    let is_stream = ["/dev/stdin", "/dev/fd", "/proc/self/fd"].iter().any(|start| path.starts_with(start));
    if !(is_stream || path.is_file() && path.extension().is_some_and(|it| it == "xml")) {
        return Ok(None);
    }
    Ok(Some(holdfast_text::xml::declare_utf8(value::read_text(path)?)))
}

impl Import {
    /// Builds the import request from the options. Asks for a password if an ESXi login has no other credentials.
    fn into_request(self) -> Result<ImportVms, Failure> {
        // Both options take plain names and `OLD=NEW` pairs. `--name` takes at most one plain name.
        let (interface_networks, networks) = separate(self.network, "network", usize::MAX)?;
        let (mut name, names) = separate(self.name, "name", 1)?;
        let (_, datastores) = separate(self.datastores, "datastore", 0)?;

        let mut password = value::read_secret(self.password_file.as_deref())?;
        let logs_in = self.source.starts_with(ESXI_SCHEME) && self.fingerprint.is_some();
        if logs_in && password.is_none() && self.ssh_key.is_none() {
            password = terminal::ask_secret("Password for the ESXi host")?;
        }

        Ok(ImportVms {
            xml: local_xml(Path::new(&self.source))?,
            source: value::absolute_source(self.source)?,
            upload: None,
            fingerprint: self.fingerprint,
            password,
            ssh_key: value::read_secret(self.ssh_key.as_deref())?,
            datastores,
            only: self.only,
            except: self.except,
            without: self.without,
            name: name.pop(),
            names,
            networks,
            interface_networks,
            tags: self.tag,
            copies: self.copies,
            pool: self.pool,
            overcommit: self.overcommit,
            new_identity: self.new_identity,
            prepare: self.prepare,
            settings: self.hardware.settings.patch(),
            disk_bus: self.hardware.bus,
            interface_model: self.hardware.model,
            warm: self.warm,
            accept_unclean: self.accept_unclean,
        })
    }

    /// Starts an import or its plan, and waits for it. The first Ctrl-C cancels the task, and a second one stops waiting.
    pub(super) async fn run(self, context: &Context, client: &Client) -> Result<(), Failure> {
        let is_plan = self.dry_run;
        let route = if is_plan { &PLAN_IMPORT } else { &IMPORT_VMS };
        let request = self.into_request()?;
        let id = Cell::new(client.send(route, (), &request).await?.id);

        let following = async {
            if is_plan {
                return wait(context, client, id.get()).await;
            }
            follow_across_restarts(context, client, &request, &id).await?;
            wait(context, client, id.get()).await
        };

        // `biased` installs the Ctrl-C handler before `following` tells the user that Ctrl-C cancels the import.
        tokio::select! {
            biased;
            Ok(()) = ctrl_c() => {}
            ended = following => return ended,
        }

        let id = id.get();
        let cancelling = async {
            client.ask(&CANCEL_TASK, id).await?;
            wait(context, client, id).await
        };
        tokio::select! {
            ended = cancelling => ended,
            Ok(()) = ctrl_c() => {
                let unsure = ApiError::new(ErrorKind::Unknown, "the import may still run");
                Err(unsure.hint(format!("run `holdfast task cancel {id}`")).into())
            }
        }
    }
}

/// Follows the import whose task is in `id`. If its daemon goes away, repeats the request when that is back, because no
/// daemon stores the source or its password.
async fn follow_across_restarts(
    context: &Context,
    client: &Client,
    request: &ImportVms,
    id: &Cell<u64>,
) -> Result<(), Failure> {
    let is_away = |error: &ApiError| {
        matches!(error.kind, ErrorKind::Unreachable | ErrorKind::Unknown | ErrorKind::Unavailable)
    };
    let mut restarts = 0;
    loop {
        let task = id.get();
        let rejoin = format!("If this terminal closes, it continues: see `holdfast task wait {task}`.");
        tell(context, &format!("The import is task {task}. Ctrl-C cancels it. {rejoin}"));
        match follow(context, client, task).await {
            Err(error) if is_away(&error) && restarts < MAX_RESTARTS => restarts += 1,
            ended => return Ok(ended.map(drop)?),
        }

        tell(context, "The daemon does not answer. The import continues when it is back.");
        let deadline = Instant::now() + RESTART_PATIENCE;
        id.set(loop {
            sleep(RETRY_INTERVAL).await;
            match client.send(&IMPORT_VMS, (), request).await {
                Ok(task) => break task.id,
                Err(error) if !is_away(&error) => return Err(error.into()),
                Err(error) if Instant::now() > deadline => {
                    return Err(error
                        .hint("repeat the command when the host is back; it continues the copy")
                        .into());
                }
                Err(_) => {}
            }
        });
    }
}

/// Prints a line of progress. A closed stream must not fail the command.
fn tell(context: &Context, text: &str) {
    if !context.json() {
        _ = writeln!(io::stderr(), "{}", output::printable(text));
    }
}

/// Shows the progress of an import or of its plan until it ends.
async fn follow(context: &Context, client: &Client, id: u64) -> Result<Task, ApiError> {
    let bar = output::progress(0, context.json());
    let mut announced_vms = BTreeSet::new();
    let mut warned_vms = BTreeSet::new();
    let mut interruption = None;
    loop {
        let task = task::poll(client, id).await?;
        if task.state != TaskState::Running {
            return Ok(task);
        }

        // The report may be out of reach while the task runs, and only the task decides about the end.
        let Ok(live_report) = client.ask(&IMPORT_REPORT, id).await else { continue };
        if live_report.interruption != interruption {
            interruption = live_report.interruption;
            bar.suspend(|| tell(context, interruption.as_deref().unwrap_or("The import no longer waits.")));
        }

        // The bytes on the bar are those of one VM, but the time is that of the whole import.
        let vms = live_report.vms;
        let outlook = task::outlook(task.progress.unwrap_or_default());
        bar.set_prefix(if vms.len() > 1 && !outlook.is_empty() { outlook + " for all" } else { outlook });

        for (position, vm) in vms.iter().enumerate() {
            let step =
                format!("{} of {}, {}: {}", position + 1, vms.len(), report::label(vm), report::state(vm));
            let has_copied = matches!(
                vm.state,
                ImportState::Imported
                    | ImportState::AwaitsLastRun
                    | ImportState::Failed
                    | ImportState::Unprepared
            );

            // The operator may rather start the original again than wait for a copy that begins anew.
            if vm.state == ImportState::Copying && warned_vms.insert(position) {
                let name = report::label(vm);
                bar.suspend(|| vm.warnings.iter().for_each(|it| tell(context, &format!("{name}: {it}"))));
            }

            // The current VM drives the progress bar. In an import of several VMs, each one that has ended is announced
            // once.
            if matches!(vm.state, ImportState::Checking | ImportState::Copying | ImportState::Preparing) {
                let progress = vm.progress.unwrap_or_default();
                bar.set_message(output::printable(&step));
                bar.set_length(progress.total_bytes);
                bar.set_position(progress.done_bytes);
            } else if has_copied && vms.len() > 1 && announced_vms.insert(position) {
                bar.suspend(|| tell(context, &step));
            }
        }
    }
}

/// Waits for an import or its plan, and prints the report. Fails unless every VM is here, or can be imported.
pub async fn wait(context: &Context, client: &Client, id: u64) -> Result<(), Failure> {
    let task = follow(context, client, id).await?;
    let unfinished = task.error.map(|why| {
        ApiError::new(ErrorKind::Refused, format!("{}: {why}", task.description))
            .hint("repeat the command; it skips what is imported already, and continues an unfinished copy")
    });
    let report = match (client.ask(&IMPORT_REPORT, id).await, &unfinished) {
        (Ok(report), _) => report,
        (Err(_), Some(error)) => return Err(error.clone().into()),
        (Err(error), None) => return Err(error.into()),
    };
    if !report.vms.is_empty() {
        output::done(context.json(), &report, &context.flags.word(&report::text(&report.vms)))?;
    }
    let error = report.error.or_else(|| report::refusal(&report.vms)).or(unfinished);
    error.map_or(Ok(()), |error| Err(error.into()))
}
