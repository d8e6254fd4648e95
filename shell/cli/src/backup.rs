//! `holdfast backup`.

mod consent;
mod files;
mod listing;
mod nbd;
mod policy;
mod rehearsal;
mod restore;
mod site;
mod status;
mod target;

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, task, value};
use clap::{Args, Subcommand};
use holdfast_api::backups::{
    self, ACCEPT_BACKUP_LOSS, BACKUP_TARGETS, BackupAttempt, BackupReport, CHECK_BACKUP_TARGET,
    CREATE_BACKUP, CreateBackup, DELETE_BACKUP, TargetReport, VERIFY_BACKUP, VerifyBackup, VerifyReport,
};
use holdfast_api::cluster::ObjectType;
use holdfast_api::size::show;
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, Client, ErrorKind};
use serde::de::DeserializeOwned;
use std::io::{Write, stderr};

/// Number of digits of a backup's ID that are shown, and that a command needs at least.
const SHORT_ID: usize = 8;

/// Back up virtual machines, volumes and images to a place outside the cluster, and restore them
#[derive(Subcommand)]
pub enum Backup {
    #[command(subcommand)]
    Target(target::Target),
    #[command(subcommand)]
    Policy(policy::Policy),
    /// Back up a virtual machine, a volume, an image or a template; only the changes since its last backup are read
    #[command(after_help = "Examples:
  holdfast backup create web
  holdfast backup create volume:web --target offsite

Retention never deletes these backups; `holdfast backup rm` does.")]
    Create {
        /// Name of a virtual machine, volume or image; volume:NAME or image:NAME if several have it
        name: String,
        #[command(flatten)]
        target: TargetOption,
    },
    /// Show every virtual machine, standalone volume and image with the age of its last verified backup
    #[command(after_help = "Examples:
  holdfast backup status")]
    Status,
    /// List the backups, oldest first
    #[command(after_help = "Examples:
  holdfast backup ls
  holdfast backup ls web")]
    Ls {
        /// List only the backups with this name
        name: Option<String>,
        #[command(flatten)]
        target: TargetOption,
    },
    /// Show one backup, with its disks
    #[command(after_help = "Examples:
  holdfast backup show 4f2a9c1e
  holdfast backup show web")]
    Show {
        /// ID from `holdfast backup ls`, or a name for its latest backup
        backup: String,
        #[command(flatten)]
        target: TargetOption,
    },
    Restore(restore::Restore),
    Adopt(site::Adopt),
    /// Store the cluster's description in a target now; this also happens with each backup, and soon after a change
    #[command(after_help = "Examples:
  holdfast backup describe --target offsite")]
    Describe {
        #[command(flatten)]
        target: TargetOption,
    },
    /// Check that all backups are complete, and compare one with the cluster's data; this also happens daily
    #[command(after_help = "Examples:
  holdfast backup verify
  holdfast backup verify web
  holdfast backup verify --all --target offsite")]
    Verify {
        /// ID from `holdfast backup ls`, or a name for its latest backup [default: the daily check of each target]
        backup: Option<String>,
        /// Read all data of the target and list the damage; if there is none, paused retention and pruning resume
        #[arg(long, conflicts_with = "backup")]
        all: bool,
        /// With --all: give up the backups that have vanished from the target; pruning then deletes their data
        #[arg(long, requires = "all", conflicts_with = "backup")]
        accept_loss: bool,
        #[command(flatten)]
        target: TargetOption,
    },
    Rehearse(rehearsal::Rehearse),
    Screen(rehearsal::Screen),
    Prune(target::Prune),
    Files(files::Files),
    Nbd(nbd::Nbd),
    /// Delete a backup; its space is freed within two days
    #[command(after_help = "Examples:
  holdfast backup rm 4f2a9c1e")]
    Rm {
        /// ID from `holdfast backup ls`
        id: String,
        #[command(flatten)]
        target: TargetOption,
    },
}

/// The choice of a backup target.
#[derive(Args, Clone)]
pub struct TargetOption {
    /// Backup target, from `holdfast backup target ls`; needed only if there are several
    #[arg(long, value_parser = value::object)]
    target: Option<String>,
}

impl TargetOption {
    /// Returns the chosen target, or else all targets. The list is never empty.
    async fn all(&self, client: &Client) -> Result<Vec<String>, ApiError> {
        let all: Vec<String> = match &self.target {
            Some(name) => vec![name.clone()],
            None => {
                client.all_pages(&BACKUP_TARGETS, ()).await?.into_iter().map(|target| target.name).collect()
            }
        };
        let none = || ApiError::new(ErrorKind::NotFound, "there is no backup target");
        Some(all)
            .filter(|all| !all.is_empty())
            .ok_or_else(|| none().hint("add one with `holdfast backup target add`"))
    }

    async fn one(&self, client: &Client) -> Result<String, ApiError> {
        match &self.all(client).await?[..] {
            [name] => Ok(name.clone()),
            all => Err(ApiError::new(
                ErrorKind::Invalid,
                format!("there are several targets: {}", all.join(", ")),
            )
            .hint("choose one with --target")),
        }
    }

    /// Returns the backups of the chosen targets, oldest first.
    async fn backups(&self, client: &Client) -> Result<Vec<backups::Backup>, ApiError> {
        let mut all = listing::backups(client, &self.all(client).await?).await?;
        all.sort_by_key(|backup| backup.sequence);
        Ok(all)
    }

    /// Finds a backup by the start of its ID, or the latest one with a name. A VM comes before a volume, and that
    /// before an image.
    async fn find(&self, client: &Client, text: &str, by_name: bool) -> Result<backups::Backup, ApiError> {
        choose(&self.backups(client).await?, text, by_name, None)
    }

    /// Finds the backup whose data is wanted, and prints its warning.
    async fn find_to_read(
        &self,
        client: &Client,
        text: &str,
        disk: Option<&String>,
    ) -> Result<backups::Backup, ApiError> {
        let backup = choose(&self.backups(client).await?, text, true, disk)?;
        if let Some(warning) = &backup.warning {
            // A closed stream must not fail the command.
            let _ =
                writeln!(stderr(), "warning: backup {:.SHORT_ID$} {}", backup.id, output::printable(warning));
        }
        Ok(backup)
    }
}

/// Chooses as [`TargetOption::find`] does, but prefers the backups that may have `disk`.
fn choose(
    all: &[backups::Backup],
    text: &str,
    by_name: bool,
    disk: Option<&String>,
) -> Result<backups::Backup, ApiError> {
    let named = all.iter().filter(|backup| by_name && has_name(backup, text)).max_by_key(|backup| {
        let has_disk = backup.disks.is_empty() || disk.is_none_or(|disk| backup.disks.contains(disk));
        let rank = (backup.subject_type == SubjectType::Vm, backup.subject_type == SubjectType::Volume);
        (rank, !backup.name_reused, has_disk, backup.sequence)
    });
    let by_id = || all.iter().find(|backup| text.len() >= SHORT_ID && backup.id.starts_with(text));
    named.or_else(by_id).cloned().ok_or_else(|| ApiError::not_found(ObjectType::Backup, text))
}

fn has_name(backup: &backups::Backup, text: &str) -> bool {
    backup.name == text || format!("{}:{}", backup.subject_type.command(), backup.name) == text
}

fn describe(backup: &backups::Backup) -> String {
    let id = &backup.id;
    let noun = backup.subject_type.object_type();
    let time = output::time(backup.created_ms);
    let which = if backup.name_reused { "an earlier " } else { "" };
    output::printable(&format!("Backup {id:.SHORT_ID$} of {which}{noun} {} from {time}", backup.name))
}

fn count_text(backups: u64) -> String {
    format!("{backups} backup{}", if backups == 1 { "" } else { "s" })
}

fn attempt_text(attempt: Option<&BackupAttempt>) -> String {
    match attempt {
        Some(BackupAttempt { ended_ms, error: Some(error) }) => {
            format!("{} failed: {error}", output::time(*ended_ms))
        }
        other => output::or_dash(other.map(|attempt| output::time(attempt.ended_ms))),
    }
}

/// Waits for a task, and returns its result. `hint` replaces the advice after a failure.
async fn report<T: DeserializeOwned + Default>(
    client: &Client,
    id: u64,
    json: bool,
    hint: &str,
) -> Result<T, Failure> {
    match task::follow(client, id, json).await {
        Ok(task) => {
            Ok(task.result.and_then(|result| serde_json::from_value(result).ok()).unwrap_or_default())
        }
        Err(Failure::Api(error)) if error.kind == ErrorKind::Refused => Err(error.hint(hint).into()),
        Err(other) => Err(other),
    }
}

impl Backup {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client()?;
        let json = context.json();
        match self {
            Backup::Target(target) => target.run(context),
            Backup::Create { name, target } => context.block_on(create(client, &name, target, json)),
            Backup::Policy(policy) => policy.run(context),
            Backup::Status => context.block_on(status::show(client, json)),
            Backup::Ls { name, target } => context.block_on(list(client, name, target, json)),
            Backup::Show { backup, target } => context.block_on(async {
                let accepts_name = true;
                let backup = target.find(client, &backup, accepts_name).await?;
                output::record(
                    json,
                    &backup,
                    COLUMNS,
                    row(backup.clone()),
                    &[("disks", backup.disks.join(", "))],
                )
            }),
            Backup::Restore(restore) => context.block_on(restore.run(context, client)),
            Backup::Verify { all: true, accept_loss, target, .. } => {
                context.block_on(check(client, target, accept_loss, json))
            }
            Backup::Verify { backup, target, .. } => context.block_on(verify(client, backup, target, json)),
            Backup::Adopt(adopt) => adopt.run(context, client),
            Backup::Describe { target } => context.block_on(site::describe(client, target, json)),
            Backup::Rehearse(rehearse) => context.block_on(rehearse.run(client, json)),
            Backup::Screen(screen) => context.block_on(screen.run(client, json)),
            Backup::Prune(prune) => prune.run(context),
            Backup::Files(files) => context.block_on(files.run(client, json)),
            Backup::Nbd(nbd) => context.block_on(nbd.run(client, json)),
            Backup::Rm { id, target } => context.block_on(async {
                let accepts_name = false;
                let backup = target.find(client, &id, accepts_name).await?;
                let client = context
                    .about(&backup.name, &format!("{} will be deleted.", describe(&backup)))
                    .client()?;
                output::done(
                    json,
                    &client.ask(&DELETE_BACKUP, (backup.target.clone(), backup.id.clone())).await?,
                    &format!("{} is deleted.", describe(&backup)),
                )
            }),
        }
    }
}

async fn create(client: &Client, name: &str, target: TargetOption, json: bool) -> Result<(), Failure> {
    let task =
        client.send(&CREATE_BACKUP, &target.one(client).await?, &CreateBackup { name: name.into() }).await?;
    let done: BackupReport =
        report(client, task.id, json, "the next attempt continues where this one stopped").await?;
    let read = show(done.read_bytes);
    let added = show(done.added_bytes);
    let mut text = format!("{} is stored: {read} read, {added} added.", describe(&done.backup));

    if done.backup.missing_bytes > 0 {
        text += &format!("\nIt lacks {} that the cluster has lost:", show(done.backup.missing_bytes));
        text += &crate::volume::lost_text(&done.missing);
    }
    output::done(json, &done, &text)
}

/// Verifies the given backup. Without one, verifies each selected target, which then chooses a backup itself.
async fn verify(
    client: &Client,
    backup: Option<String>,
    target: TargetOption,
    json: bool,
) -> Result<(), Failure> {
    let chosen = match backup {
        Some(text) => {
            let accepts_name = true;
            let backup = target.find(client, &text, accepts_name).await?;
            vec![(backup.target, Some(backup.id))]
        }
        None => target.all(client).await?.into_iter().map(|target| (target, None)).collect(),
    };

    let mut reports = Vec::new();
    let mut lines = Vec::new();
    for (target, backup) in chosen {
        let task = client.send(&VERIFY_BACKUP, &target, &VerifyBackup { backup }).await?;
        let done: Option<VerifyReport> =
            report(client, task.id, json, "do not rely on this target until a verification succeeds").await?;

        lines.push(match &done {
            Some(VerifyReport { backup, compared }) => {
                let outcome =
                    if *compared { "equals the cluster's snapshot" } else { "all its checksums are right" };
                format!("{} was read back, and {outcome}.", describe(backup))
            }
            None => format!(
                "Backup target {target} has passed its check. No whole backup was read back, because the target \
                 has none or --check-limit leaves no room."
            ),
        });
        reports.extend(done);
    }

    output::done(json, &reports, &lines.join("\n"))
}

async fn check(client: &Client, target: TargetOption, accept_loss: bool, json: bool) -> Result<(), Failure> {
    let target = target.one(client).await?;
    if accept_loss {
        client.ask(&ACCEPT_BACKUP_LOSS, &target).await?;
    }
    let task = client.ask(&CHECK_BACKUP_TARGET, &target).await?;
    let done: TargetReport =
        report(client, task.id, json, "do not rely on this target until this command succeeds").await?;
    let mut text = format!(
        "Backup target {} is intact, with {}. Retention and pruning are active.",
        done.target,
        count_text(done.backups)
    );
    if done.unneeded_damaged_files > 0 {
        text += &format!(" Damaged files that no backup needs: {}.", done.unneeded_damaged_files);
        text += " Plain restic may fail until they are gone; see \"Remove damaged files\" in the manual.";
        text.extend(done.damaged_files.iter().map(|file| format!("\n  {file}")));
    }
    output::done(json, &done, &text)
}

async fn list(
    client: &Client,
    name: Option<String>,
    target: TargetOption,
    json: bool,
) -> Result<(), Failure> {
    let mut all = target.backups(client).await?;
    all.retain(|backup| name.as_ref().is_none_or(|name| has_name(backup, name)));
    if json {
        return output::json(&all);
    }
    output::table(
        COLUMNS,
        all.into_iter().map(row).collect(),
        "No backups; `holdfast backup create NAME` stores one.",
    )
}

const COLUMNS: [&str; 8] = ["ID", "TYPE", "NAME", "CREATED", "SIZE", "KIND", "TARGET", "WARNING"];

fn row(b: backups::Backup) -> [String; 8] {
    let id = format!("{:.SHORT_ID$}", b.id);
    let kind = if b.scheduled { "scheduled" } else { "manual" };
    [
        id,
        b.subject_type.command().into(),
        b.name,
        output::time(b.created_ms),
        show(b.size),
        kind.into(),
        b.target,
        b.warning
            .or(b.name_reused.then(|| format!("another {} has this name now", b.subject_type.object_type())))
            .unwrap_or_default(),
    ]
}
