//! `holdfast chap`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::chap::{CHAP, CLEAR_CHAP, SET_CHAP, SetChap};
use std::io::Read;
use std::path::PathBuf;

/// Configure CHAP authentication for iSCSI initiators
#[derive(Subcommand)]
pub enum Chap {
    /// Require this user name and secret for every iSCSI login (CHAP, RFC 1994), instead of the earlier ones
    #[command(after_help = "Examples:
  holdfast chap set --user vmhost --secret-file secret.txt
  pwgen -s 16 1 | tee secret.txt | holdfast chap set --user vmhost --secret-file -")]
    Set {
        /// User name that initiators log in with
        #[arg(long, value_parser = user)]
        user: String,
        /// File with the secret (12 to 255 characters), or - for standard input
        #[arg(long, value_name = "FILE")]
        secret_file: PathBuf,
        /// End the iSCSI sessions on all hosts, so that every initiator must log in with this secret
        #[arg(long)]
        disconnect: bool,
    },
    /// Show whether iSCSI logins require CHAP, and the user name
    #[command(after_help = "Examples:
  holdfast chap show")]
    Show,
    /// Disable CHAP. Remote access requires CHAP, so hosts that serve iSCSI to other hosts then reject every
    /// login
    #[command(after_help = "Examples:
  holdfast chap rm")]
    Rm,
}

fn user(text: &str) -> Result<String, String> {
    let good = (1..=255).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
    if good { Ok(text.to_owned()) } else { Err("1 to 255 printable characters, without spaces".to_owned()) }
}

/// Maximum number of bytes read from the secret file. Exceeds the length of any valid secret.
const MAX_READ: u64 = 4096;

impl Chap {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Chap::Set { user, secret_file, disconnect } => {
                let chap = SetChap { user, secret: secret(secret_file)?, disconnect };
                let replaced_user = context.ask(&CHAP, ())?.user.filter(|old| *old != chap.user);

                let done = context.send(&SET_CHAP, (), &chap)?;
                let mut text = String::from(if disconnect {
                    "iSCSI logins require CHAP. Each host ends its sessions as it learns this."
                } else {
                    "New iSCSI logins require CHAP. Existing sessions stay connected."
                });
                if let Some(old) = replaced_user {
                    text += &format!(" User {} can no longer log in.", output::printable(&old));
                }
                output::done(context.json(), &done, &text)
            }

            Chap::Show => {
                let status = context.ask(&CHAP, ())?;
                let text = match &status.user {
                    Some(user) => format!("iSCSI logins require CHAP as user {}.", output::printable(user)),
                    None => "CHAP is off; `holdfast chap set` turns it on.".into(),
                };
                output::done(context.json(), &status, &text)
            }

            Chap::Rm => {
                let done = context.ask(&CLEAR_CHAP, ())?;
                output::done(context.json(), &done, "iSCSI logins no longer require CHAP.")
            }
        }
    }
}

fn secret(path: PathBuf) -> Result<String, Failure> {
    let mut text = String::new();
    let read = match path.as_os_str() == "-" {
        true => std::io::stdin().take(MAX_READ).read_to_string(&mut text),
        false => std::fs::File::open(&path).and_then(|f| f.take(MAX_READ).read_to_string(&mut text)),
    };
    read.map_err(|source| Failure::File { path, source })?;
    let secret = text.trim_end_matches(['\r', '\n']).to_owned();
    let good = (12..=255).contains(&secret.len()) && secret.bytes().all(|b| b.is_ascii_graphic());
    if good { Ok(secret) } else { Err(Failure::ChapSecret { len: secret.chars().count() }) }
}
