//! `holdfast alarm`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Subcommand;
use holdfast_api::alarms::{
    self, ACKNOWLEDGE_ALARM, ALARM, ALARM_TARGETS, ALARMS, CreateMute, DELETE_ALARM_TARGET, MUTE, MUTES,
    SET_ALARM_TARGET, SetTarget, TEST_ALARM_TARGET, UNMUTE, Via,
};
use holdfast_api::cluster::{Code, ObjectType, Severity, Subject};
use std::path::PathBuf;
use std::time::Duration;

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
    /// Temporarily suppress notifications for all alarms, or for those with a given code or object
    #[command(after_help = "Examples:
  holdfast alarm mute --code disk-slow --for 4h --reason 'they are being replaced'
  holdfast alarm mute --about host:beta --for 1d --reason 'a new power supply'

Muted alarms still appear in `alarm ls` and `status`.")]
    Mute {
        /// Mute only alarms with this code
        #[arg(long, value_parser = code)]
        code: Option<Code>,
        /// Mute only alarms about this object: host:beta, disk:3fa2…, volume:web, vm:web
        #[arg(long, value_name = "WHAT:WHICH", value_parser = subject)]
        about: Option<Subject>,
        /// Duration of the mute, at most 30d
        #[arg(long = "for", value_name = "TIME", default_value = "4h", value_parser = value::duration)]
        time: Duration,
        /// Reason for the mute, shown to other operators
        #[arg(long)]
        reason: String,
    },
    /// List the mutes, which temporarily suppress alarm notifications
    #[command(after_help = "Examples:
  holdfast alarm mutes")]
    Mutes,
    /// Remove a mute, so that it no longer suppresses notifications
    #[command(after_help = "Examples:
  holdfast alarm unmute 13")]
    Unmute {
        /// Mute ID, as shown by `holdfast alarm mutes`
        mute: u64,
    },
    /// Send a test notification
    #[command(after_help = "Examples:
  holdfast alarm test
  holdfast alarm test night")]
    Test {
        /// Send only to this notification target [default: all targets]
        target: Option<String>,
    },
    /// Manage notification targets
    #[command(subcommand)]
    Target(TargetCommand),
}

/// Manage notification targets for alarms
#[derive(Subcommand)]
pub enum TargetCommand {
    /// Send notifications by e-mail
    #[command(after_help = "Examples:
  holdfast alarm target mail night --server smtp://mail.example.org:25 --from holdfast@example.org --to night@example.org
  holdfast alarm target mail ops --server smtps://mail.example.org:465 --user holdfast --password-file pw --from h@example.org --to a@example.org,b@example.org")]
    Mail {
        /// Target name: 1 to 63 characters from a-z, 0-9 and inner hyphens
        name: String,
        /// Mail server: smtp://HOST:PORT, or smtps://HOST:PORT for implicit TLS
        #[arg(long)]
        server: String,
        /// Sender address
        #[arg(long)]
        from: String,
        /// Recipient addresses, separated by commas
        #[arg(long, required = true, value_delimiter = ',')]
        to: Vec<String>,
        /// User name for the mail server
        #[arg(long, requires = "password_file")]
        user: Option<String>,
        /// File with the password for the mail server
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Minimum severity to send: info, warning or critical
        #[arg(long, value_parser = severity)]
        min_severity: Option<Severity>,
    },
    /// Send notifications to a webhook, as an HTTP POST with JSON
    #[command(after_help = "Examples:
  holdfast alarm target webhook pager https://pager.example.org/holdfast --secret-file secret

The header X-Holdfast-Signature contains `sha256=` and the HMAC of the body, keyed with the
secret.")]
    Webhook {
        /// Target name
        name: String,
        /// URL of the webhook
        url: String,
        /// File with the secret for signing requests
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// Minimum severity to send: info, warning or critical
        #[arg(long, value_parser = severity)]
        min_severity: Option<Severity>,
    },
    /// Send notifications to Slack, Mattermost, Rocket.Chat or Teams
    #[command(after_help = "Examples:
  holdfast alarm target chat ops https://chat.example.org/hooks/abc")]
    Chat {
        /// Target name
        name: String,
        /// URL of the chat service's incoming webhook
        url: String,
        /// Minimum severity to send: info, warning or critical
        #[arg(long, value_parser = severity)]
        min_severity: Option<Severity>,
    },
    /// Send alarms to an Alertmanager, which does its own grouping and routing
    #[command(after_help = "Examples:
  holdfast alarm target alertmanager prometheus http://192.0.2.9:9093")]
    Alertmanager {
        /// Target name
        name: String,
        /// URL of the Alertmanager
        url: String,
        /// Minimum severity to send: info, warning or critical
        #[arg(long, value_parser = severity)]
        min_severity: Option<Severity>,
    },
    /// List the notification targets
    #[command(after_help = "Examples:
  holdfast alarm target ls")]
    Ls,
    /// Remove a notification target
    #[command(after_help = "Examples:
  holdfast alarm target rm night")]
    Rm {
        /// Target name
        name: String,
    },
}

fn parse_enum<T: serde::de::DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_value(text.into()).ok()
}

fn code(text: &str) -> Result<Code, String> {
    let words = || Code::ALL.each_ref().map(|code| code.entry().word).join(", ");
    Code::named(text).ok_or_else(|| format!("valid codes are {}", words()))
}

fn severity(text: &str) -> Result<Severity, String> {
    parse_enum(text).ok_or_else(|| "use info, warning or critical".to_owned())
}

fn subject(text: &str) -> Result<Subject, String> {
    let parts =
        text.split_once(':').and_then(|(noun, id)| Some(Subject::new(parse_enum::<ObjectType>(noun)?, id)));
    parts
        .filter(|subject| !subject.id.is_empty())
        .ok_or_else(|| "use TYPE:ID, such as host:beta, volume:web or vm:web".to_owned())
}

fn secret(path: Option<PathBuf>) -> Result<String, Failure> {
    let Some(path) = path else { return Ok(String::new()) };
    let text = std::fs::read_to_string(&path).map_err(|source| Failure::File { path, source })?;
    Ok(text.trim_end_matches(['\n', '\r']).to_owned())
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
            Alarm::Mute { code, about, time, reason } => {
                let request = CreateMute { code, subject: about, seconds: time.as_secs(), reason };
                let done = context.send(&MUTE, (), &request)?;
                output::done(
                    context.json(),
                    &done,
                    "Matching alarms are muted; `holdfast alarm mutes` lists the mutes.",
                )
            }
            Alarm::Mutes => {
                let all = context.all_pages(&MUTES, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let names = context.host_names()?;
                let row = |mute: &alarms::Mute| {
                    let about = mute
                        .subject
                        .as_ref()
                        .map_or_else(|| "any".into(), |it| it.describe(|host| names.of(host.0)));
                    let code = mute.code.as_ref().map_or("any", |code| code.entry().word);
                    [
                        mute.id.to_string(),
                        code.into(),
                        about,
                        output::time(mute.until_ms),
                        mute.actor.clone(),
                        mute.reason.clone(),
                    ]
                };
                let head = ["MUTE", "CODE", "SUBJECT", "UNTIL", "ACTOR", "REASON"];
                output::table(head, all.iter().map(row).collect(), "Nothing is muted.")
            }
            Alarm::Unmute { mute } => {
                let done = context.ask(&UNMUTE, mute)?;
                output::done(context.json(), &done, &format!("Mute {mute} is removed."))
            }
            Alarm::Test { target } => test(context, target),
            Alarm::Target(target) => target.run(context),
        }
    }
}

fn test(context: &Context, only: Option<String>) -> Result<(), Failure> {
    let client = context.client()?;
    context.block_on(async {
        let targets = match only {
            Some(name) => vec![name],
            None => {
                client.all_pages(&ALARM_TARGETS, ()).await?.into_iter().map(|target| target.name).collect()
            }
        };
        if targets.is_empty() {
            return Err(Failure::NoTargets);
        }
        for name in targets {
            let done = client.ask(&TEST_ALARM_TARGET, &name).await?;
            output::done(context.json(), &done, &format!("Target {name} accepted a test notification."))?;
        }
        Ok(())
    })
}

impl TargetCommand {
    fn run(self, context: &Context) -> Result<(), Failure> {
        let (name, via, min_severity) = match self {
            TargetCommand::Mail { name, server, from, to, user, password_file, min_severity } => {
                let (user, password) = (user.unwrap_or_default(), secret(password_file)?);
                (name, Via::Mail { server, user, password, from, to }, min_severity)
            }
            TargetCommand::Webhook { name, url, secret_file, min_severity } => {
                (name, Via::Webhook { url, secret: secret(secret_file)? }, min_severity)
            }
            TargetCommand::Chat { name, url, min_severity } => (name, Via::Chat { url }, min_severity),
            TargetCommand::Alertmanager { name, url, min_severity } => {
                (name, Via::Alertmanager { url }, min_severity)
            }
            TargetCommand::Ls => {
                let all = context.all_pages(&ALARM_TARGETS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let row = |t: &alarms::AlarmTarget| {
                    [t.name.clone(), t.kind.clone(), t.to.clone(), output::api_name(&t.min_severity)]
                };
                let empty = "No notification targets; add one with `holdfast alarm target mail`.";
                return output::table(
                    ["TARGET", "KIND", "TO", "MIN SEVERITY"],
                    all.iter().map(row).collect(),
                    empty,
                );
            }
            TargetCommand::Rm { name } => {
                let done = context.ask(&DELETE_ALARM_TARGET, &name)?;
                return output::done(context.json(), &done, &format!("Target {name} is removed."));
            }
        };
        let (asked, request) = (name.clone(), SetTarget { via, min_severity });
        let done = context.send(&SET_ALARM_TARGET, &asked, &request)?;
        output::done(
            context.json(),
            &done,
            &format!("Target {name} is saved; test it with `holdfast alarm test {name}`."),
        )
    }
}

const COLUMNS: [&str; 5] = ["ALARM", "SEVERITY", "SINCE", "SUMMARY", "STATE"];

/// Returns a row for each alarm. Those that follow from another one are indented below it.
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
