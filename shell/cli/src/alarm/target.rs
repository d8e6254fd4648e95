//! `holdfast alarm target`.

use super::parse_enum;
use crate::failure::Failure;
use crate::global::Context;
use crate::value::{self, read_secret};
use crate::{lists, output};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_alarm::{InvalidMailbox, parse_recipients};
use holdfast_api::alarms::{
    ADD_ALARM_TARGET, ALARM_TARGETS, AddAlarmTarget, AlarmTarget, CHANGE_ALARM_TARGET, ChangeAlarmTarget,
    DELETE_ALARM_TARGET, TEST_ALARM_TARGET, Via,
};
use holdfast_api::cluster::{ObjectType, Severity};
use std::path::PathBuf;

/// Manage the targets that get notifications
#[derive(Subcommand)]
pub enum Target {
    /// Send notifications by e-mail, or to a webhook, a chat service or an Alertmanager
    #[command(after_help = "Examples:
  holdfast alarm target add night --mail smtp://mail.example.org:25 --from holdfast@example.org --to night@example.org
  holdfast alarm target add pager --webhook https://pager.example.org/holdfast --secret-file secret
  holdfast alarm target add ops --chat-file chat-url
  holdfast alarm target add prometheus --alertmanager http://192.0.2.9:9093

The new target gets a test notification. If that fails, the target stays, and the command shows the
reason and succeeds. `holdfast alarm target test` fails in that case.

A webhook's header X-Holdfast-Signature contains `sha256=` and the HMAC of the body, keyed with the
secret.

The URL of a chat service is a secret. Give such a URL in a file, because other accounts can see a
command line, and sudo logs it.")]
    Add(Box<Add>),
    /// List the notification targets
    #[command(after_help = "Examples:
  holdfast alarm target ls")]
    Ls,
    /// Show one notification target, without its secrets
    #[command(after_help = "Examples:
  holdfast alarm target show night")]
    Show {
        /// Target name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Change a notification target; the settings that are not given stay
    #[command(after_help = "Examples:
  holdfast alarm target set night --add-to anna@example.org
  holdfast alarm target set pager --min-severity critical --secret-file secret
  holdfast alarm target set ops --url-file chat-url")]
    Set(Box<Set>),
    /// Remove a notification target
    #[command(after_help = "Examples:
  holdfast alarm target rm night")]
    Rm {
        /// Target name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Send a test notification
    #[command(after_help = "Examples:
  holdfast alarm target test
  holdfast alarm target test night")]
    Test {
        /// Target name [default: all targets]
        name: Option<String>,
    },
}

/// The arguments that `add` and `set` share.
#[derive(Args)]
struct Settings {
    /// Target name: 1 to 63 characters from a-z, 0-9 and inner hyphens
    #[arg(value_parser = value::object)]
    name: String,
    /// Mail: the sender's address, with or without a display name
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Mail: all recipients, separated by commas or semicolons
    #[arg(long, value_name = "ADDRESS,...", value_parser = recipients)]
    to: Option<Vec<Recipients>>,
    /// Mail: the user name for the server
    #[arg(long, requires = "password_file")]
    user: Option<String>,
    /// Mail: file with the password for the server
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Webhook: file with the secret for signing requests
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Minimum severity to send: info, warning or critical; initially $min_severity
    #[arg(long, value_name = "SEVERITY", value_parser = severity)]
    min_severity: Option<Severity>,
}

const MAIL_OPTIONS: [&str; 4] = ["from", "to", "user", "password_file"];

/// Arguments of `holdfast alarm target add`.
#[derive(Args)]
#[command(group = ArgGroup::new("kind").required(true))]
pub struct Add {
    /// Send e-mail through this server: smtp://HOST:PORT, or smtps://HOST:PORT for implicit TLS
    #[arg(long, group = "kind", value_name = "URL", requires_all = ["from", "to"], conflicts_with = "secret_file")]
    mail: Option<String>,
    /// Send an HTTP POST with JSON to this URL
    #[arg(long, group = "kind", value_name = "URL", conflicts_with_all = MAIL_OPTIONS)]
    webhook: Option<String>,
    /// Like --webhook, with the URL in this file
    #[arg(long, group = "kind", value_name = "FILE", conflicts_with_all = MAIL_OPTIONS)]
    webhook_file: Option<PathBuf>,
    /// Send to this incoming webhook of Slack, Mattermost, Rocket.Chat or Teams
    #[arg(long, group = "kind", value_name = "URL", conflicts_with_all = MAIL_OPTIONS, conflicts_with = "secret_file")]
    chat: Option<String>,
    /// Like --chat, with the URL in this file
    #[arg(long, group = "kind", value_name = "FILE", conflicts_with_all = MAIL_OPTIONS, conflicts_with = "secret_file")]
    chat_file: Option<PathBuf>,
    /// Send to this Alertmanager, which does its own grouping and routing
    #[arg(long, group = "kind", value_name = "URL", conflicts_with_all = MAIL_OPTIONS, conflicts_with = "secret_file")]
    alertmanager: Option<String>,
    /// Like --alertmanager, with the URL in this file
    #[arg(long, group = "kind", value_name = "FILE", conflicts_with_all = MAIL_OPTIONS, conflicts_with = "secret_file")]
    alertmanager_file: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
}

/// Arguments of `holdfast alarm target set`.
#[derive(Args)]
pub struct Set {
    /// URL of the mail server, webhook, chat service or Alertmanager
    #[arg(long)]
    url: Option<String>,
    /// Like --url, with the URL in this file
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    url_file: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
    /// Mail: send to these recipients too
    #[arg(long, value_name = "ADDRESS,...", value_parser = recipients)]
    add_to: Vec<Recipients>,
    /// Mail: no longer send to these recipients
    #[arg(long, value_name = "ADDRESS,...", value_parser = recipients)]
    remove_to: Vec<Recipients>,
}

fn severity(text: &str) -> Result<Severity, String> {
    parse_enum(text).ok_or_else(|| "use info, warning or critical".to_owned())
}

/// The addresses in one value of an option.
type Recipients = Vec<String>;

fn recipients(list: &str) -> Result<Recipients, String> {
    parse_recipients(&[list.into()]).map_err(|error| format!("{error}; {}", InvalidMailbox::ADVICE))
}

impl Target {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Target::Add(add) => add.run(context),
            Target::Ls => {
                let all = context.all_pages(&ALARM_TARGETS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let empty = "No notification targets; `holdfast alarm target add` adds one.";
                output::table(COLUMNS, all.iter().map(row).collect(), empty)
            }
            Target::Show { name } => {
                let target = find(context, &name)?;
                output::record(context.json(), &target, COLUMNS, row(&target), &[])
            }
            Target::Set(set) => set.run(context),
            Target::Rm { name } => {
                let done = context.ask(&DELETE_ALARM_TARGET, &name)?;
                output::done(context.json(), &done, &format!("Target {name} is removed."))
            }
            Target::Test { name } => test(context, name),
        }
    }
}

impl Add {
    fn run(self, context: &Context) -> Result<(), Failure> {
        let Settings { name, from, to, user, password_file, secret_file, min_severity } = self.settings;
        let secret = read_secret(password_file.or(secret_file).as_deref())?.unwrap_or_default();
        let webhook = given_url(self.webhook, self.webhook_file)?;
        let chat = given_url(self.chat, self.chat_file)?;
        let alertmanager = given_url(self.alertmanager, self.alertmanager_file)?;
        let via = match (webhook, chat, alertmanager) {
            (Some(url), ..) => Via::Webhook { url, secret },
            (_, Some(url), _) => Via::Chat { url },
            (.., Some(url)) => Via::Alertmanager { url },
            (None, None, None) => {
                let [server, user, from] = [self.mail, user, from].map(Option::unwrap_or_default);
                Via::Mail { server, user, password: secret, from, to: to.unwrap_or_default().concat() }
            }
        };
        let added = context.send(&ADD_ALARM_TARGET, (), &AddAlarmTarget { name, via, min_severity })?;
        print_saved(context, &added, format!("Target {} is added.", added.name))
    }
}

impl Set {
    fn run(self, context: &Context) -> Result<(), Failure> {
        let Settings { name, from, to, user, password_file, secret_file, min_severity } = self.settings;
        let request = ChangeAlarmTarget {
            url: given_url(self.url, self.url_file)?,
            from,
            to: None,
            user,
            password: read_secret(password_file.as_deref())?,
            secret: read_secret(secret_file.as_deref())?,
            min_severity,
        };

        let change = |context: &Context, AlarmTarget { recipients: old, .. }| {
            let to = to.as_ref().map(|lists| lists.concat());
            let to = lists::edited("recipients", &old, to, &self.add_to.concat(), &self.remove_to.concat())?;
            let request = ChangeAlarmTarget { to: (to != old).then_some(to), ..request.clone() };
            Ok((old, context.send(&CHANGE_ALARM_TARGET, &name, &request)?))
        };
        let (old, new) = context.edit(|| find(context, &name), |it| &it.revision, change)?;

        let to = output::printable(&new.to);
        let removed = lists::removed_text("recipients", &old, &new.recipients);
        let text = format!("Target {name} sends alarms from severity {} to {to}.{removed}", new.min_severity);
        print_saved(context, &new, text)
    }
}

/// Prints a new or changed target with the result of its test. A failed test is no error, because the target is saved.
fn print_saved(context: &Context, target: &AlarmTarget, mut text: String) -> Result<(), Failure> {
    match target.test.as_ref().map(|test| &test.reason) {
        None => {}
        Some(None) => text += " It accepted a test notification.",
        Some(Some(reason)) => {
            let again = format!("`holdfast alarm target test {}` tests again", target.name);
            text += &format!("\nIts test notification FAILED: {}", output::printable(reason));
            text += &format!("\nThe notification is retried, and the failure raises an alarm. {again}.");
        }
    }
    output::done(context.json(), target, &text)
}

/// Returns the URL from the command line, or else from the file.
fn given_url(url: Option<String>, file: Option<PathBuf>) -> Result<Option<String>, Failure> {
    Ok(url.or(read_secret(file.as_deref())?.map(|url| url.trim().to_owned())))
}

fn find(context: &Context, name: &str) -> Result<AlarmTarget, Failure> {
    context.find(&ALARM_TARGETS, ObjectType::AlarmTarget, name, |it| it.name.clone())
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

        // A failing target must not hide the state of the others. The last failure is the command's own.
        let mut failure = None;
        for name in targets {
            match client.ask(&TEST_ALARM_TARGET, &name).await {
                Ok(done) => output::done(
                    context.json(),
                    &done,
                    &format!("Target {name} accepted a test notification."),
                )?,
                Err(error) => {
                    if let Some(earlier) = failure.replace(error) {
                        output::warnings(&[earlier.to_string()])?;
                    }
                }
            }
        }
        failure.map_or(Ok(()), |error| Err(error.into()))
    })
}

const COLUMNS: [&str; 4] = ["TARGET", "KIND", "TO", "MIN SEVERITY"];

fn row(target: &AlarmTarget) -> [String; 4] {
    [target.name.clone(), target.kind.clone(), target.to.clone(), output::api_name(&target.min_severity)]
}
