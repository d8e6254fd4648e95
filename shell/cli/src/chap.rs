//! `holdfast chap`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Subcommand;
use holdfast_api::chap::{CHAP, CLEAR_CHAP, ChapAccount, ChapStatus, RemoveChap, SET_CHAP, SetChap};
use std::path::PathBuf;

/// Manage the accounts with which iSCSI initiators log in
#[derive(Subcommand)]
pub enum Chap {
    /// Add an account or replace its secret; every iSCSI login then needs an account (CHAP, RFC 1994)
    #[command(after_help = "Examples:
  holdfast chap set --user vmhost --secret-file secret.txt
  pwgen -s 16 1 | tee secret.txt | holdfast chap set --user vmhost --secret-file -

Give each client an account of its own. `holdfast volume set demo --add-clients chap:vmhost` opens
a volume to it.")]
    Set {
        /// User name that the initiator logs in with
        #[arg(long, value_parser = user)]
        user: String,
        /// File with the secret (12 to 255 characters), or - for standard input
        #[arg(long, value_name = "FILE")]
        secret_file: PathBuf,
        /// End the iSCSI sessions on all hosts, so that every initiator must log in again
        #[arg(long)]
        disconnect: bool,
    },
    /// List the accounts, with the volumes that each may open
    #[command(after_help = "Examples:
  holdfast chap show")]
    Show,
    /// Remove an account, and end its sessions. Without any account, hosts that serve iSCSI to other hosts reject every
    /// login
    #[command(after_help = "Examples:
  holdfast chap rm vmhost")]
    Rm {
        /// User name of the account [default: all accounts]
        user: Option<String>,
    },
}

fn user(text: &str) -> Result<String, String> {
    let good = (1..=255).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
    if good { Ok(text.to_owned()) } else { Err("1 to 255 printable characters, without spaces".to_owned()) }
}

impl Chap {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Chap::Set { user, secret_file, disconnect } => {
                let chap = SetChap { user, secret: secret(secret_file)?, disconnect };
                let before = context.ask(&CHAP, ())?;
                let done = context.send(&SET_CHAP, (), &chap)?;
                let after = context.ask(&CHAP, ())?;
                output::done(context.json(), &done, &output::printable(&set_text(&chap, &before, &after)))
            }

            Chap::Show => {
                let status = context.ask(&CHAP, ())?;
                if context.json() {
                    return output::json(&status);
                }
                let row = |it: &ChapAccount| [it.user.clone(), volumes_text(it)];
                let rows = status.accounts.iter().map(row).collect();
                // A host with the previous release names only its one account.
                let empty = match &status.user {
                    Some(user) => format!("iSCSI logins require CHAP as user {}.", output::printable(user)),
                    None => "CHAP is off; `holdfast chap set` turns it on.".into(),
                };
                output::table(["USER", "VOLUMES"], rows, &empty)
            }

            Chap::Rm { user } => {
                let text = match &user {
                    Some(user) => format!("Account {} is removed.", output::printable(user)),
                    None => "All accounts are removed, and iSCSI logins no longer require CHAP.".into(),
                };
                let done = context.query(&CLEAR_CHAP, (), &RemoveChap { user })?;
                output::done(context.json(), &done, &text)
            }
        }
    }
}

fn volumes_text(account: &ChapAccount) -> String {
    if account.volumes.is_empty() { "none".into() } else { account.volumes.join(", ") }
}

/// Describes the result of `chap set`, and what became of the other accounts.
fn set_text(chap: &SetChap, before: &ChapStatus, after: &ChapStatus) -> String {
    let mut text = String::from(if chap.disconnect {
        "iSCSI logins require CHAP. Each host ends its sessions as it learns this."
    } else {
        "New iSCSI logins require CHAP. Existing sessions stay connected."
    });

    let (own, others): (Vec<_>, Vec<_>) = after.accounts.iter().partition(|it| it.user == chap.user);
    if own.iter().any(|account| account.volumes.is_empty()) {
        text += " The account has no volume yet; `holdfast volume set NAME --add-clients chap:USER` gives it one.";
    }
    if !others.is_empty() {
        text += " The other accounts stay; `holdfast chap show` lists them.";
    }

    // A cluster has only one account until its upgrade is confirmed.
    let is_kept = |user: &&String| **user == chap.user || others.iter().any(|it| it.user == **user);
    if let Some(old) = before.user.as_ref().filter(|user| !is_kept(user)) {
        text += &format!(" User {old} can no longer log in.");
    }
    text
}

fn secret(path: PathBuf) -> Result<String, Failure> {
    let secret = value::read_secret(Some(&path))?.unwrap_or_default();
    let good = (12..=255).contains(&secret.len()) && secret.bytes().all(|b| b.is_ascii_graphic());
    if good { Ok(secret) } else { Err(Failure::ChapSecret { len: secret.chars().count() }) }
}
