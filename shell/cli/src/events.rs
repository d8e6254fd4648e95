//! `holdfast events`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use futures::StreamExt;
use holdfast_api::events::{EVENTS, Event, EventQuery, FOLLOW_EVENTS};
use holdfast_api::hosts::HOST;
use holdfast_api::vms::VM;
use holdfast_api::{ApiError, ErrorKind};

/// Show the cluster's event log
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast events
  holdfast events --since 2h --last 1000
  holdfast events --vm web
  holdfast events --recorded-by beta
  holdfast events --follow
  holdfast --json events --follow | jq -r 'select(.level == \"error\").message'

Each host keeps its own event log. This command merges them, ordered by the hosts' clocks.")]
pub struct Events {
    /// Keep printing new events until interrupted
    #[arg(long, short)]
    follow: bool,
    /// Show only the newest N events
    #[arg(long, default_value_t = 30, value_name = "N")]
    last: usize,
    /// Show only events since this time: 90s, 30m, 2h, 1d, 03:12 or '2026-12-20 03:12' in UTC
    #[arg(long, value_name = "TIME", value_parser = value::since)]
    since: Option<u64>,
    /// Show only events recorded by this host
    #[arg(long, value_name = "HOST")]
    recorded_by: Option<String>,
    /// Show only the history of this virtual machine, which may have been deleted
    #[arg(long, value_name = "VM")]
    vm: Option<String>,
    /// Show only the history of this volume
    #[arg(long, value_name = "VOLUME", conflicts_with = "vm")]
    volume: Option<String>,
}

impl Events {
    /// Prints the matching events. With `--follow`, keeps printing new events until the host ends the stream.
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let about = self
            .vm
            .as_ref()
            .map(|vm| format!("vm:{vm}"))
            .or(self.volume.map(|name| format!("volume:{name}")));
        // A host that has left the cluster has only its ID.
        let host_id_of =
            |host: String| host.parse().or_else(|_| context.ask(&HOST, &host).map(|detail| detail.host.id));
        let query = EventQuery {
            after: None,
            since_ms: self.since,
            last: Some(self.last),
            host: self.recorded_by.map(host_id_of).transpose()?,
            about,
        };

        if !self.follow {
            let events = context.query(&EVENTS, (), &query)?;
            let has_no_history = events.items.is_empty() && events.unreachable_hosts.is_empty();
            if let Some(name) = self.vm.as_ref().filter(|_| has_no_history) {
                // Fail for an unknown name.
                context.ask(&VM, name)?;
            }

            if context.json() {
                return output::json(&events.items);
            }
            events.items.iter().try_for_each(|e| output::line(&text(e)))?;
            if events.unreachable_hosts.is_empty() {
                return Ok(());
            }
            let silent = context.host_names()?.list(&events.unreachable_hosts);
            return output::line(&format!("Events of unreachable hosts are missing: {silent}."));
        }

        let client = context.client()?;
        context.block_on(async {
            let mut stream = client.lines(&FOLLOW_EVENTS, (), &query).await?;
            while let Some(event) = stream.next().await {
                let event = event?;
                match context.json() {
                    true => output::json_line(&event)?,
                    false => output::line(&text(&event))?,
                }
            }

            let ended = ApiError::new(ErrorKind::Unavailable, "the host has ended the stream of events");
            Err(ended.hint("its daemon has stopped, or your access has ended; continue with --since").into())
        })
    }
}

fn text(e: &Event) -> String {
    let why = if e.reason.is_empty() { String::new() } else { format!(" ({})", e.reason) };
    let time = fixed_width_time(e.time_ms);
    let level = output::api_name(&e.level);
    output::printable(&format!("{time}  {}  {level:7}  {}: {}{why}", e.host_name, e.actor, e.message))
}

fn fixed_width_time(ms: u64) -> String {
    output::time(ms - ms % 1000).replace('Z', &format!(".{:03}Z", ms % 1000))
}

#[cfg(test)]
mod tests {
    #[test]
    fn times_keep_their_trailing_zeros() {
        assert_eq!(super::fixed_width_time(9_000), "1970-01-01T00:00:09.000Z");
        assert_eq!(super::fixed_width_time(9_180), "1970-01-01T00:00:09.180Z");
    }
}
