//! `holdfast backup target`.

use super::{attempt_text, count_text};
use crate::failure::Failure;
use crate::global::Context;
use crate::volume::require_confirmation;
use crate::{output, value};
use clap::{Args, Subcommand};
use holdfast_api::backups::{
    ADD_BACKUP_TARGET, AddBackupTarget, BACKUP_TARGETS, BackupTarget, REMOVE_BACKUP_TARGET,
};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Manage the places outside the cluster where backups are stored
#[derive(Subcommand)]
pub enum Target {
    /// Add a target, with a new encrypted repository or, given its password, with an existing one
    #[command(after_help = "Examples:
  holdfast backup target add /mnt/backup/holdfast
  holdfast backup target add s3:https://s3.example.org/backups --access-key AKIA7 --secret-key-file secret.txt
  holdfast backup target add sftp:backup@nas:/srv/holdfast --ssh-key /etc/holdfast/id --known-hosts /etc/holdfast/hosts
  holdfast backup target add /mnt/backup/old-cluster --name old --password-file password.txt

Every host must reach the target under this location, so a folder must be a mounted share. S3 and SFTP
need rclone on every host.")]
    Add(Add),
    /// List the targets, and when a backup in each was last read back
    #[command(after_help = "Examples:
  holdfast backup target ls")]
    Ls,
    /// Forget a target and its password; its repository stays
    #[command(after_help = "Examples:
  holdfast backup target rm old")]
    Rm {
        /// Target name
        #[arg(value_parser = value::name)]
        name: String,
        /// Skip the confirmation prompt; required without a terminal
        #[arg(long, short)]
        yes: bool,
    },
}

/// Arguments of `holdfast backup target add`.
#[derive(Args)]
pub struct Add {
    /// /FOLDER, s3:https://HOST/BUCKET[/PATH] or sftp:USER@HOST[:PORT]:/PATH
    location: String,
    /// Target name
    #[arg(long, default_value = "default", value_parser = value::name)]
    name: String,
    /// File with the password of an existing repository [default: create a repository with a random password]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Create a repository with the password from --password-file
    #[arg(long)]
    create: bool,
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

fn read_secret(path: Option<&Path>) -> Result<Option<String>, Failure> {
    let read = |path: &Path| {
        std::fs::read_to_string(path).map_err(|source| Failure::File { path: path.into(), source })
    };
    Ok(path.map(read).transpose()?.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()))
}

impl Add {
    fn run(self, context: &Context) -> Result<(), Failure> {
        let credentials = [
            ("access-key", self.access_key),
            ("secret-key", read_secret(self.secret_key_file.as_deref())?),
            ("region", self.region),
            ("key-file", self.ssh_key),
            ("known-hosts-file", self.known_hosts),
        ];
        let credentials: BTreeMap<_, _> =
            credentials.into_iter().filter_map(|(k, v)| Some((k.to_owned(), v?))).collect();
        let password = read_secret(self.password_file.as_deref())?;
        let request = AddBackupTarget {
            name: self.name,
            location: self.location,
            password,
            create: self.create,
            credentials,
        };
        let new = context.send(&ADD_BACKUP_TARGET, (), &request)?;
        let how =
            if new.created { "created".into() } else { format!("found, with {}", count_text(new.backups)) };
        let mut text = format!("Backup target {} is added. Its repository was {how}.", new.target.name);
        text.extend(new.password.iter().map(|password| {
            format!(
                " Its password is:\n\n    {password}\n\nKeep the password outside this cluster. It is not shown \
                 again, and nothing can be restored without it."
            )
        }));
        output::done(context.json(), &new, &text)
    }
}

impl Target {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Target::Add(add) => add.run(context),
            Target::Ls => {
                let all = context.all_pages(&BACKUP_TARGETS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let row = |t: &BackupTarget| {
                    [
                        t.name.clone(),
                        t.location.clone(),
                        attempt_text(t.verified.as_ref()),
                        match &t.damage {
                            Some(damage) => format!("paused, like retention: {damage}"),
                            None => attempt_text(t.pruned.as_ref()),
                        },
                    ]
                };
                let empty = "No backup targets; `holdfast backup target add LOCATION` adds one.";
                output::table(
                    ["TARGET", "LOCATION", "VERIFIED", "PRUNED"],
                    all.iter().map(row).collect(),
                    empty,
                )
            }
            Target::Rm { name, yes } => {
                let name = &name;
                let what = format!(
                    "The cluster forgets the password of target {name}, without which nothing can be restored."
                );
                require_confirmation(yes, name, &what)?;
                let done = context.ask(&REMOVE_BACKUP_TARGET, name)?;
                output::done(
                    context.json(),
                    &done,
                    &format!("Backup target {name} is removed. Its repository stays."),
                )
            }
        }
    }
}
