//! `holdfast backup target`.

use super::consent::Consent;
use super::{TargetOption, attempt_text, count_text, report};
use crate::failure::Failure;
use crate::global::Context;
use crate::value::{read_existing_password, read_secret};
use crate::{output, value};
use clap::{Args, Subcommand};
use holdfast_api::backups::{
    ADD_BACKUP_TARGET, AddBackupTarget, BACKUP_TARGETS, BackupTarget, CHANGE_BACKUP_TARGET,
    CONFIRM_BACKUP_PASSWORD, ChangeBackupTarget, PRUNE_BACKUP_TARGET, PruneBackupTarget, PruneReport,
    REMOVE_BACKUP_TARGET, SHOW_BACKUP_PASSWORD,
};
use holdfast_api::cluster::ObjectType;
use holdfast_api::size;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Manage the places outside the cluster where backups are stored
#[derive(Subcommand)]
pub enum Target {
    /// Add a target, with a new encrypted repository or, given its password, with an existing one
    #[command(after_help = "Examples:
  holdfast backup target add /mnt/backup/holdfast
  holdfast backup target add s3:https://s3.example.org/backups --access-key AKIA7 --secret-key-file secret.txt
  holdfast backup target add sftp:backup@nas:/srv/holdfast --ssh-key /etc/holdfast/id --known-hosts /etc/holdfast/hosts
  holdfast backup target add rest:https://vault:8000/a --append-only --rest-user a --rest-password-file login.txt
  holdfast backup target add /mnt/backup/old-cluster --name old --password-file password.txt

Every host must reach the target under this location, so a folder must be a mounted share. S3 and SFTP
need rclone on every host.")]
    Add(Box<Add>),
    /// Change a target's credentials, location or limits, and open it from every host
    #[command(after_help = "Examples:
  holdfast backup target set offsite --access-key AKIA8 --secret-key-file secret.txt
  holdfast backup target set offsite --bandwidth 20M --check-limit 50G
  holdfast backup target set default

Nothing is changed unless the new settings open the same repository. Running jobs keep the old ones.")]
    Set(Box<Set>),
    /// List the targets, and when a backup in each was last read back
    #[command(after_help = "Examples:
  holdfast backup target ls")]
    Ls,
    /// Show one target, without its secrets
    #[command(after_help = "Examples:
  holdfast backup target show default")]
    Show {
        /// Target name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Show the password of a new target, or confirm that it is stored outside the cluster
    #[command(after_help = "Examples:
  holdfast backup target password default
  holdfast backup target password default --stored")]
    Password {
        /// Target name
        #[arg(value_parser = value::object)]
        name: String,
        /// Confirm that the password is stored elsewhere; its alarm ends, and it is never shown again
        #[arg(long)]
        stored: bool,
    },
    /// Forget a target and its password; its repository stays
    #[command(after_help = "Examples:
  holdfast backup target rm old")]
    Rm {
        /// Target name
        #[arg(value_parser = value::object)]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Arguments of `holdfast backup target add`.
#[derive(Args)]
pub struct Add {
    /// /FOLDER, s3:https://HOST/BUCKET[/PATH], rest:https://HOST[/PATH] or sftp:USER@HOST[:PORT]:/PATH
    location: String,
    /// Target name [default: $backup_target]
    #[arg(long, value_parser = value::name)]
    name: Option<String>,
    /// File with the password of an existing repository [default: create a repository with a random password]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Create a repository with the password from --password-file
    #[arg(long)]
    create: bool,
    /// Delete nothing there; another computer applies the retention and prunes
    #[arg(long)]
    append_only: bool,
    /// Unit of deduplication in a new repository, 64K to 4M; smaller chunks save space and cost memory [default: $chunk_size]
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    chunk_size: Option<u64>,
    /// Create the repository even in a folder that is on this host's own file system, or that other hosts cannot open
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `holdfast backup target set`.
#[derive(Args)]
pub struct Set {
    /// Target name
    #[arg(value_parser = value::object)]
    name: String,
    /// Another location of the same repository; give its credentials too
    #[arg(long)]
    location: Option<String>,
    /// File with another password that opens the repository, from `restic key add`
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Delete nothing there; another computer applies the retention and prunes
    #[arg(long, value_name = "BOOL")]
    append_only: Option<bool>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connection: Connection,
}

/// Apply the retention and free the space of deleted backups; this also happens once a day
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast backup prune
  holdfast backup prune --now --target nas")]
pub struct Prune {
    /// Free it at once, and discard the progress of interrupted backups; no other job may use the target
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    target: TargetOption,
}

/// The options with which a host reaches a target.
#[derive(Args)]
struct Connection {
    /// Bytes per second for each job except a restore, like 20M; 0 means no limit
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    bandwidth: Option<u64>,
    /// Data that the daily check may download, like 50G; 0 means no limit
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    check_limit: Option<u64>,
    /// REST: the user name
    #[arg(long, value_name = "NAME")]
    rest_user: Option<String>,
    /// REST: file with the user's password
    #[arg(long, value_name = "FILE")]
    rest_password_file: Option<PathBuf>,
    /// S3: the ID of the access key
    #[arg(long, value_name = "ID", requires = "secret_key_file")]
    access_key: Option<String>,
    /// S3: file with the secret key
    #[arg(long, value_name = "FILE", requires = "access_key")]
    secret_key_file: Option<PathBuf>,
    /// S3: the bucket's region
    #[arg(long)]
    region: Option<String>,
    /// SFTP: path of the private key, on every host
    #[arg(long, value_name = "PATH")]
    ssh_key: Option<String>,
    /// SFTP: path of a file with the server's public key from ssh-keyscan, on every host
    #[arg(long, value_name = "PATH")]
    known_hosts: Option<String>,
}

fn bytes(text: &str) -> Result<u64, String> {
    size::parse(text).map_err(|error| error.to_string())
}

/// Returns a warning about the hosts that cannot open a target, or an empty text.
fn failures_text(name: &str, failed: &BTreeMap<String, String>) -> String {
    if failed.is_empty() {
        return String::new();
    }
    let lines: Vec<String> =
        failed.iter().map(|(host, reason)| output::printable(&format!("  {host}: {reason}"))).collect();
    format!(
        "\n\nWarning: these hosts could not open the target, so their backups will fail:\n{}\n\
         `holdfast backup target set {name}` tries again.",
        lines.join("\n")
    )
}

impl Connection {
    fn credentials(self) -> Result<BTreeMap<String, String>, Failure> {
        let credentials = [
            ("rest-user", self.rest_user),
            ("rest-password", read_secret(self.rest_password_file.as_deref())?),
            ("access-key", self.access_key),
            ("secret-key", read_secret(self.secret_key_file.as_deref())?),
            ("region", self.region),
            ("key-file", self.ssh_key),
            ("known-hosts-file", self.known_hosts),
        ];
        Ok(credentials.into_iter().filter_map(|(k, v)| Some((k.to_owned(), v?))).collect())
    }
}

impl Set {
    fn run(self, context: &Context) -> Result<(), Failure> {
        let request = ChangeBackupTarget {
            location: self.location,
            password: read_existing_password(self.password_file.as_deref())?,
            append_only: self.append_only,
            bytes_per_second: self.connection.bandwidth,
            check_bytes: self.connection.check_limit,
            credentials: self.connection.credentials()?,
        };
        let send = |to: &Context| to.send(&CHANGE_BACKUP_TARGET, &self.name, &request);
        self.consent.change(context, &self.name, send, |changed| {
            let failures = failures_text(&self.name, &changed.failed_hosts);
            Ok(format!("Backup target {} is saved, and its repository opens.{failures}", self.name))
        })
    }
}

impl Prune {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client()?;
        let json = context.json();
        context.block_on(async {
            let name = self.target.one(client).await?;
            let task = client.send(&PRUNE_BACKUP_TARGET, &name, &PruneBackupTarget { now: self.now }).await?;
            let done: PruneReport =
                report(client, task.id, json, "remove the cause, and prune again").await?;
            output::warnings(&Vec::from_iter(done.warning.iter().map(|it| format!("warning: {it}"))))?;
            let rest = if self.now { "" } else { " Without --now, unused data stays for up to two days." };
            output::done(
                json,
                &done,
                &format!("Backup target {name} is pruned, and uses {}.{rest}", size::show(done.used_bytes)),
            )
        })
    }
}

impl Add {
    fn run(self, context: &Context) -> Result<(), Failure> {
        let read = if self.create { read_secret } else { read_existing_password };
        let password = read(self.password_file.as_deref())?;
        let request = AddBackupTarget {
            name: self.name.unwrap_or_default(),
            location: self.location,
            password,
            create: self.create,
            append_only: self.append_only,
            chunk_bytes: self.chunk_size,
            force: self.force,
            bytes_per_second: self.connection.bandwidth,
            check_bytes: self.connection.check_limit,
            credentials: self.connection.credentials()?,
        };
        let new = context.send(&ADD_BACKUP_TARGET, (), &request)?;

        let how =
            if new.created { "created".into() } else { format!("found, with {}", count_text(new.backups)) };
        let mut text = format!("Backup target {} is added. Its repository was {how}.", new.target.name);
        text.extend(new.password.iter().map(|password| format!(" Its password is:\n\n    {password}")));
        if new.target.password_unconfirmed {
            text += &format!(
                "\n\nKeep the password outside this cluster, because nothing can be restored without it. An alarm \
                 stays until you run `holdfast backup target password {} --stored`.",
                new.target.name
            );
        }
        text += &failures_text(&new.target.name, &new.failed_hosts);
        output::done(context.json(), &new, &text)
    }
}

impl Target {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Target::Add(add) => add.run(context),
            Target::Set(set) => set.run(context),

            Target::Ls => {
                let all = context.all_pages(&BACKUP_TARGETS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let empty = "No backup targets; `holdfast backup target add LOCATION` adds one.";
                output::table(COLUMNS, all.iter().map(row).collect(), empty)
            }

            Target::Show { name } => {
                let target =
                    context.find(&BACKUP_TARGETS, ObjectType::BackupTarget, &name, |it| it.name.clone())?;
                output::record(
                    context.json(),
                    &target,
                    COLUMNS,
                    row(&target),
                    &[("repository", target.repository.clone())],
                )
            }

            Target::Password { name, stored: false } => {
                let shown = context.ask(&SHOW_BACKUP_PASSWORD, &name)?;
                output::done(context.json(), &shown, &output::printable(&shown.password))
            }
            Target::Password { name, stored: true } => {
                let done = context.ask(&CONFIRM_BACKUP_PASSWORD, &name)?;
                let text =
                    format!("The password of backup target {name} counts as stored. It is not shown again.");
                output::done(context.json(), &done, &text)
            }

            Target::Rm { name, consent } => {
                let text = format!("Backup target {name} is removed. Its repository stays.");
                consent.change(context, &name, |to| to.ask(&REMOVE_BACKUP_TARGET, &name), |_| Ok(text))
            }
        }
    }
}

const COLUMNS: [&str; 8] =
    ["TARGET", "LOCATION", "USED", "LIMIT", "CHECK LIMIT", "DESCRIBED", "VERIFIED", "PRUNED"];

fn row(t: &BackupTarget) -> [String; 8] {
    [
        t.name.clone(),
        t.location.clone(),
        output::or_dash(t.used_bytes.map(size::show)),
        output::or_dash(t.bytes_per_second.map(|rate| format!("{}/s", size::show(rate)))),
        output::or_dash(t.check_bytes.map(|bytes| format!("{}/day", size::show(bytes)))),
        attempt_text(t.described.as_ref()),
        attempt_text(t.verified.as_ref()),
        match &t.damage {
            Some(damage) => format!("paused, like retention: {damage}"),
            None if t.append_only => "append-only".into(),
            None => attempt_text(t.pruned.as_ref()),
        },
    ]
}
