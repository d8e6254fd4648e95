//! `holdfast join`.

use crate::failure::Failure;
use crate::global::Context;
use crate::init::SetupArguments;
use crate::start_advice::start_advice;
use crate::{output, terminal};
use clap::Args;
use holdfast_api::joining::JoinReport;
use holdfast_api::token::{JoinToken, TokenError};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_daemon::setup;
use std::str::FromStr;

/// Add this host to a running cluster
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast join - --addr 192.0.2.2 --disk /dev/sdb
  echo hf1… | holdfast join - --dir ./two --addr 127.0.0.2 --disk ./two/disk0:6G
  holdfast join - --addr 192.0.2.2 --disk /dev/sdb < token
  holdfast join - --addr 192.0.2.3 --tie-breaker

`holdfast init` and `holdfast join-token create` print a token. It is valid for one host and one day.
If a join is interrupted, repeat it with the same token and options.")]
pub struct Join {
    /// The join token, or - to keep it out of the process list: the command then asks for it, or reads standard input
    token: TokenArgument,
    #[command(flatten)]
    setup: SetupArguments,
    /// Join as the third vote for two hosts; this host never gets disks or virtual machines
    #[arg(long, conflicts_with_all = ["disk", "wipe_disk"])]
    tie_breaker: bool,
}

/// The argument that gives a join token. `None` stands for `-`.
#[derive(Clone)]
pub struct TokenArgument(Option<JoinToken>);

impl FromStr for TokenArgument {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        (text != "-").then(|| text.parse()).transpose().map(Self)
    }
}

impl TokenArgument {
    /// Returns the token. For `-`, asks for it on the terminal, or else reads it from the standard input.
    pub fn read(self) -> Result<JoinToken, Failure> {
        if let Some(token) = self.0 {
            return Ok(token);
        }
        let text = match terminal::ask_secret("Join token")? {
            Some(typed) => typed,
            None => crate::value::read_text("-".as_ref())?,
        };
        holdfast_text::trim(&text).parse().map_err(|error: TokenError| {
            ApiError::new(ErrorKind::Invalid, format!("invalid join token on standard input: {error}")).into()
        })
    }
}

impl Join {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let options = self.setup.options(context)?;
        let token = self.token.read()?;

        let bar = output::progress(0, context.json());
        bar.set_message("reserving disk space");
        let done = context.block_on(async {
            let mut show_progress = |done, total| {
                bar.set_length(total);
                bar.set_position(done);
            };
            Ok(setup::join(&options, &token, self.tie_breaker, &mut show_progress).await?)
        });
        bar.finish_and_clear();
        let done = done?;

        let dir = options.dir.display().to_string();
        if context.json() {
            let cluster = done.cluster.to_string();
            let name = done.cluster_name;
            return output::json(&JoinReport { cluster, name, host: done.host.0, dir });
        }

        let role = if self.tie_breaker { ", a tie-breaker" } else { "" };
        let outgrown = match done.outgrown_volumes {
            0 => String::new(),
            count => format!(
                "\nNew volumes now get more copies. Existing volumes that keep fewer: {count}. `holdfast volume ls` \
                 lists them; raise them with `holdfast vm set` or `holdfast volume set` and --copies."
            ),
        };
        let domain = match done.needs_domain {
            true => format!(
                "\nIt gets no copies until it has a failure domain: run `holdfast host set {} --failure-domain NAME`.",
                options.name
            ),
            false => String::new(),
        };
        output::line(&format!(
            "This host has joined cluster {} as {}{role}.{outgrown}{domain}\n\n{}",
            done.cluster_name,
            options.name,
            start_advice(context)
        ))
    }
}
