//! `holdfast events`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use futures::StreamExt;
use holdfast_api::events::{Event, EventQuery};

/// Show what happened in the cluster: who, what, when, why
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast events
  holdfast events --since 2h --last 1000
  holdfast events --of 3
  holdfast events --follow
  holdfast --json events --follow | jq -r 'select(.level == \"error\").what'

Each node has a log of what it saw; this is all of them, in the order of their clocks.")]
pub struct Events {
    /// Go on with what happens until interrupted
    #[arg(long, short)]
    follow: bool,
    /// At most so many, the newest
    #[arg(long, default_value_t = 30, value_name = "N")]
    last: usize,
    /// Only those since then: 90s, 30m, 2h, 1d, 03:12 or '2026-12-20 03:12' in UTC
    #[arg(long, value_name = "TIME", value_parser = value::since)]
    since: Option<u64>,
    /// Only what this node saw, by its number
    #[arg(long, value_name = "NODE")]
    of: Option<u16>,
}

impl Events {
    /// Runs it.
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let query = EventQuery { after: None, since_ms: self.since, last: Some(self.last), node: self.of };
        if !self.follow {
            let events = context.call(|c| async move { c.events(&query).await })?;
            if context.json() {
                return output::json(&events.items);
            }
            events.items.iter().try_for_each(|e| output::line(&text(e)))?;
            let silent: Vec<String> = events.silent.iter().map(ToString::to_string).collect();
            return match silent.len() {
                0 => Ok(()),
                _ => output::line(&format!("Not here: what was seen by node {}.", silent.join(", "))),
            };
        }
        let client = context.client()?;
        context.block_on(async {
            let mut stream = client.follow_events(&query).await?;
            while let Some(event) = stream.next().await {
                let event = event?;
                match context.json() {
                    true => output::json_line(&event)?,
                    false => output::line(&text(&event))?,
                }
            }
            Ok(())
        })
    }
}

fn text(e: &Event) -> String {
    let why = if e.why.is_empty() { String::new() } else { format!(" ({})", e.why) };
    let (time, level) = (output::time(e.time_ms), output::api_name(&e.level));
    output::printable(&format!("{time}  node {}  {level:7}  {}: {}{why}", e.node, e.who, e.what))
}
