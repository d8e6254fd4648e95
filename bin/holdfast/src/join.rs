//! `holdfast join`.

use crate::failure::Failure;
use crate::global::Context;
use crate::init::SetupArguments;
use crate::output;
use crate::start_advice::start_advice;
use clap::Args;
use holdfast_api::joining::JoinReport;
use holdfast_api::token::{JoinToken, TokenError};
use holdfast_daemon::setup;

/// Add this host to a running cluster
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast join hf1… --addr 192.0.2.2 --disk /dev/sdb
  holdfast join hf1… --dir ./two --addr 127.0.0.2 --disk ./two/disk0:6G
  holdfast join - --addr 192.0.2.2 --disk /dev/sdb < token
  holdfast join hf1… --addr 192.0.2.3 --tie-breaker

`holdfast init` and `holdfast join-token create` print a token. It is valid for one host and one day.")]
pub struct Join {
    /// The join token, or - to read it from standard input and keep it out of the process list
    #[arg(value_parser = token)]
    token: JoinToken,
    #[command(flatten)]
    setup: SetupArguments,
    /// Join as the third vote for two hosts; this host never gets disks or virtual machines
    #[arg(long, conflicts_with_all = ["disk", "wipe_disk"])]
    tie_breaker: bool,
}

/// Parses a join token, or reads it from standard input.
pub fn token(text: &str) -> Result<JoinToken, String> {
    if text == "-" {
        let text = std::io::read_to_string(std::io::stdin()).map_err(|e| e.to_string())?;
        return text.trim().parse().map_err(|e: TokenError| e.to_string());
    }
    text.parse().map_err(|e: TokenError| e.to_string())
}

impl Join {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let options = self.setup.options(context)?;

        let bar = output::progress(0, context.json());
        bar.set_message("reserving disk space");
        let done = context.block_on(async {
            let mut show_progress = |done, total| {
                bar.set_length(total);
                bar.set_position(done);
            };
            Ok(setup::join(&options, &self.token, self.tie_breaker, &mut show_progress).await?)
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
        output::line(&format!(
            "This host has joined cluster {} as {}{role}.{outgrown}\n\n{}",
            done.cluster_name,
            options.name,
            start_advice(context)
        ))
    }
}
