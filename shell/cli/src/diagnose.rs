//! `holdfast diagnose --cluster`: fetches the conclusion of `why` and the hosts' logs, and runs the analyser on them.

use crate::failure::Failure;
use crate::global::Context;
use crate::remote::Remote;
use crate::{forward, value};
use clap::{ArgMatches, Command, value_parser};
use futures::StreamExt;
use holdfast_api::diagnosis::{IncidentQuery, LOGS};
use holdfast_api::hosts::HOSTS;
use holdfast_api::programs::{ClusterLogs, time_argument};
use holdfast_api::why::{ClusterWhyQuery, WHY_CLUSTER};
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

/// Number of hosts that are asked at once.
const HOSTS_AT_ONCE: usize = 16;

/// Gives the options of `diagnose` the meaning that they have in other commands for a cluster.
pub fn for_cluster(command: Command) -> Command {
    command
        .mut_arg("dir", |dir| dir.value_parser(value_parser!(PathBuf)))
        .mut_arg("token_file", |file| file.value_parser(value_parser!(PathBuf)))
        .mut_arg("connect", |address| address.value_parser(Remote::parse))
        .mut_arg("at", |at| at.value_parser(value::time))
        .mut_arg("since", |since| since.value_parser(value::time))
        .mut_arg("until", |until| until.value_parser(value::time))
}

/// Returns the analyser's exit code. `arguments` were parsed as [`for_cluster`] says.
///
/// Collects the logs of all hosts, and passes them to the analyser program. Adds the cluster's conclusion about the
/// incident, unless the arguments name a host.
pub fn run(context: &Context, arguments: &ArgMatches) -> Result<ExitCode, Failure> {
    let [at_ms, since_ms, until_ms] =
        ["at", "since", "until"].map(|name| arguments.get_one::<u64>(name).copied());
    let client = context.client()?;

    let logs = context.block_on(async {
        let hosts = client.all_pages(&HOSTS, ()).await?;
        let answers = futures::stream::iter(&hosts).map(|host| async {
            (&host.name, client.query(&LOGS, &host.id.to_string(), &IncidentQuery { at_ms }).await)
        });
        let mut answers = answers.buffer_unordered(HOSTS_AT_ONCE).enumerate();
        let mut logs = ClusterLogs::default();
        let mut errors = Vec::new();

        // The conclusion is about all hosts. If it fails, the logs are still worth reading.
        if !arguments.contains_id("host") {
            match client.query(&WHY_CLUSTER, (), &ClusterWhyQuery { at_ms, since_ms, until_ms }).await {
                Ok(conclusion) => logs.conclude(&conclusion).map_err(Failure::Runtime)?,
                Err(error) => errors.push(error),
            }
        }

        progress(&format!("Collecting the logs of {} hosts", hosts.len()));
        while let Some((done, (name, bundle))) = answers.next().await {
            // A host that fails is added without logs, and its error is kept for later.
            logs.add(name, bundle.map_err(|error| errors.push(error)).ok()).map_err(Failure::Runtime)?;
            progress(&format!("Collecting the logs: {} of {} hosts", done + 1, hosts.len()));
        }
        progress("");

        if logs.is_empty() && !errors.is_empty() {
            return Err(errors.remove(0).into());
        }
        errors.iter().for_each(|error| _ = writeln!(std::io::stderr(), "holdfast: {error}"));
        Ok(logs)
    })?;

    let mut more = logs.arguments(at_ms);
    more.extend(time_argument("since", since_ms).into_iter().chain(time_argument("until", until_ms)));
    forward::run(holdfast_grammar::PROGRAM, &more)
}

/// Replaces the last line of a terminal.
fn progress(text: &str) {
    if std::io::stderr().is_terminal() {
        _ = write!(std::io::stderr(), "\r\x1b[K{text}");
    }
}
