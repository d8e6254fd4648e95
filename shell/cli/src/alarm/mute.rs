//! The noun `mute` of `holdfast alarm`.

use super::parse_enum;
use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::{output, value};
use clap::Subcommand;
use holdfast_api::alarms::{self, CreateMute, MUTE, MUTES, UNMUTE};
use holdfast_api::cluster::{Code, ObjectType, Subject};
use std::time::Duration;

/// Suppress notifications for a while
#[derive(Subcommand)]
pub enum Mute {
    /// Temporarily suppress notifications for all alarms, or for those with a given code or object
    #[command(after_help = "Examples:
  holdfast alarm mute add --code disk-slow --for 4h --reason 'they are being replaced'
  holdfast alarm mute add --about host:beta --for 1d --reason 'a new power supply'

Muted alarms still appear in `alarm ls` and `status`.")]
    Add {
        /// Mute only alarms with this code
        #[arg(long, value_parser = code)]
        code: Option<Code>,
        /// Mute only alarms about this object: host:beta, disk:3fa2…, volume:web, vm:web
        #[arg(long, value_name = "WHAT:WHICH", value_parser = subject)]
        about: Option<Subject>,
        /// Duration of the mute, at most 30d [default: $mute_time]
        #[arg(long = "for", value_name = "TIME", value_parser = value::duration)]
        time: Option<Duration>,
        /// Reason for the mute, shown to other operators
        #[arg(long)]
        reason: String,
    },
    /// List the mutes
    #[command(after_help = "Examples:
  holdfast alarm mute ls")]
    Ls,
    /// Show one mute
    #[command(after_help = "Examples:
  holdfast alarm mute show 13")]
    Show {
        /// Mute ID, as shown by `holdfast alarm mute ls`
        mute: u64,
    },
    /// Remove a mute, so that it no longer suppresses notifications
    #[command(after_help = "Examples:
  holdfast alarm mute rm 13")]
    Rm {
        /// Mute ID, as shown by `holdfast alarm mute ls`
        mute: u64,
    },
}

fn code(text: &str) -> Result<Code, String> {
    let words = || Code::ALL.each_ref().map(|code| code.entry().word).join(", ");
    Code::named(text).ok_or_else(|| format!("valid codes are {}", words()))
}

fn subject(text: &str) -> Result<Subject, String> {
    let parts =
        text.split_once(':').and_then(|(noun, id)| Some(Subject::new(parse_enum::<ObjectType>(noun)?, id)));
    parts
        .filter(|subject| !subject.id.is_empty())
        .ok_or_else(|| "use TYPE:ID, such as host:beta, volume:web or vm:web".to_owned())
}

impl Mute {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Mute::Add { code, about, time, reason } => {
                let request =
                    CreateMute { code, subject: about, seconds: time.unwrap_or_default().as_secs(), reason };
                let done = context.send(&MUTE, (), &request)?;
                output::done(
                    context.json(),
                    &done,
                    "Matching alarms are muted; `holdfast alarm mute ls` lists the mutes.",
                )
            }

            Mute::Ls => {
                let all = context.all_pages(&MUTES, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let names = context.host_names()?;
                output::table(
                    COLUMNS,
                    all.iter().map(|mute| row(mute, &names)).collect(),
                    "Nothing is muted.",
                )
            }

            Mute::Show { mute } => {
                let mute =
                    context.find(&MUTES, ObjectType::Mute, &mute.to_string(), |it| it.id.to_string())?;
                output::record(context.json(), &mute, COLUMNS, row(&mute, &context.host_names()?), &[])
            }

            Mute::Rm { mute } => {
                let done = context.ask(&UNMUTE, mute)?;
                output::done(context.json(), &done, &format!("Mute {mute} is removed."))
            }
        }
    }
}

const COLUMNS: [&str; 6] = ["MUTE", "CODE", "SUBJECT", "UNTIL", "ACTOR", "REASON"];

fn row(mute: &alarms::Mute, names: &HostNames) -> [String; 6] {
    let about = mute.subject.as_ref().map_or_else(|| "any".into(), |it| it.describe(|host| names.of(host.0)));
    let code = mute.code.as_ref().map_or("any", |code| code.entry().word);
    [
        mute.id.to_string(),
        code.into(),
        about,
        output::time(mute.until_ms),
        mute.actor.clone(),
        mute.reason.clone(),
    ]
}
