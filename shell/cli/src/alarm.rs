//! `holdfast alarm`.

mod mute;
mod target;

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::alarms::{self, ACKNOWLEDGE_ALARM, ALARM, ALARMS};
use holdfast_api::cluster::Code;

/// List and acknowledge alarms, and configure notifications
#[derive(Subcommand)]
pub enum Alarm {
    /// List the alarms
    #[command(after_help = "Examples:
  holdfast alarm ls
  holdfast alarm ls --all
  holdfast --json alarm ls | jq -r '.[] | select(.severity == \"critical\").summary'")]
    Ls {
        /// Include resolved alarms from the last 90 days
        #[arg(long)]
        all: bool,
    },
    /// Show an alarm, or explain an alarm code
    #[command(after_help = "Examples:
  holdfast alarm show 12
  holdfast alarm show disk-silent")]
    Show {
        /// Alarm ID, or a code such as `host-down`
        alarm: String,
    },
    /// Acknowledge an alarm and stop its reminders
    #[command(after_help = "Examples:
  holdfast alarm ack 12")]
    Ack {
        /// Alarm ID
        alarm: u64,
    },
    #[command(subcommand)]
    Mute(mute::Mute),
    #[command(subcommand)]
    Target(target::Target),
}

fn parse_enum<T: serde::de::DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_value(text.into()).ok()
}

impl Alarm {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Alarm::Ls { all } => {
                let mut alarms = context.all_pages(&ALARMS, ())?;
                alarms.retain(|alarm| all || alarm.ended_ms.is_none());
                if context.json() {
                    return output::json(&alarms);
                }
                output::table(COLUMNS, rows(&alarms), "No alarms.")
            }

            // The argument is either an alarm code, which is explained, or the ID of an alarm.
            Alarm::Show { alarm } => match Code::named(&alarm) {
                Some(code) => {
                    let entry = code.entry();
                    let rows = [
                        ("severity", output::api_name(&entry.severity)),
                        ("impact", entry.impact.to_owned()),
                        ("advice", entry.advice.to_owned()),
                    ];
                    output::line(&format!("{}\n{}", entry.title, output::fields(10, &rows)))
                }
                None => {
                    let id = alarm.parse::<u64>().map_err(|_| Failure::NoCode(alarm))?;
                    let alarm = context.ask(&ALARM, id)?;
                    if context.json() {
                        return output::json(&alarm);
                    }
                    output::line(&text(&alarm))
                }
            },

            Alarm::Ack { alarm: id } => {
                let alarm = context.ask(&ACKNOWLEDGE_ALARM, id)?;
                output::done(
                    context.json(),
                    &alarm,
                    &format!("Alarm {id} is acknowledged: {}", output::printable(&alarm.summary)),
                )
            }

            Alarm::Mute(mute) => mute.run(context),
            Alarm::Target(target) => target.run(context),
        }
    }
}

const COLUMNS: [&str; 5] = ["ALARM", "SEVERITY", "SINCE", "SUMMARY", "STATE"];

/// Returns a row for each alarm. An alarm that another alarm causes is indented below its cause.
fn rows(alarms: &[alarms::Alarm]) -> Vec<[String; 5]> {
    let mut sorted: Vec<&alarms::Alarm> = alarms.iter().collect();
    sorted.sort_by_key(|alarm| {
        (std::cmp::Reverse(alarm.caused_by.unwrap_or(alarm.id)), alarm.caused_by.is_some())
    });
    let indented = |alarm: &alarms::Alarm| {
        let summary = format!("{}{}", if alarm.caused_by.is_some() { "  - " } else { "" }, alarm.summary);
        row(&alarms::Alarm { summary, ..alarm.clone() })
    };
    sorted.into_iter().map(indented).collect()
}

fn row(alarm: &alarms::Alarm) -> [String; 5] {
    let state = match (&alarm.acknowledged, alarm.ended_ms, alarm.muted_until_ms) {
        (_, Some(ended), _) => format!("resolved at {}", output::time(ended)),
        (Some(by), ..) => format!("acknowledged by {}", by.actor),
        (None, None, Some(until)) => format!("muted until {}", output::time(until)),
        (None, None, None) => {
            alarm.caused_by.map_or_else(|| "open".to_owned(), |id| format!("follows from alarm {id}"))
        }
    };
    [
        alarm.id.to_string(),
        output::api_name(&alarm.severity),
        output::time(alarm.since_ms),
        alarm.summary.clone(),
        state,
    ]
}

fn text(alarm: &alarms::Alarm) -> String {
    let [id, severity, since, what, state] = row(alarm);
    let told = alarm.notified_ms.map_or_else(|| "not yet".to_owned(), output::time);
    let rows = [
        ("alarm", format!("{id} ({})", alarm.code.entry().word)),
        ("severity", severity),
        ("summary", what),
        ("since", since),
        ("state", state),
        ("notified", told),
        ("impact", alarm.impact.clone()),
        ("advice", alarm.advice.clone()),
    ];
    output::fields(10, &rows)
}
