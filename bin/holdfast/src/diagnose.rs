//! `holdfast diagnose --cluster`: fetches the logs of the nodes, and runs the analyser on them.

use crate::failure::Failure;
use crate::global::Context;
use crate::remote::Remote;
use crate::{forward, value};
use clap::{ArgMatches, Command, value_parser};
use futures::StreamExt;
use holdfast_api::diagnosis::{IncidentQuery, LOGS};
use holdfast_api::nodes::NODES;
use holdfast_control::diagnose::ClusterLogs;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

/// Number of nodes that are asked at once.
const NODES_AT_ONCE: usize = 16;

/// Gives the options of `diagnose` the meaning that they have in other commands for a cluster.
pub fn for_cluster(command: Command) -> Command {
    command
        .mut_arg("dir", |dir| dir.value_parser(value_parser!(PathBuf)))
        .mut_arg("token_file", |file| file.value_parser(value_parser!(PathBuf)))
        .mut_arg("node", |node| node.value_parser(Remote::parse))
        .mut_arg("at", |at| at.value_parser(value::time))
}

/// Returns the analyser's exit code. `arguments` were parsed as [`for_cluster`] says.
pub fn run(context: &Context, arguments: &ArgMatches) -> Result<ExitCode, Failure> {
    let at_ms = arguments.get_one::<u64>("at").copied();
    let client = context.client()?;
    let logs = context.block_on(async {
        let nodes = client.all_pages(&NODES, ()).await?;
        let answers = futures::stream::iter(&nodes).map(|node| async {
            (&node.name, client.query(&LOGS, &node.id.to_string(), &IncidentQuery { at_ms }).await)
        });
        let (mut answers, mut logs) =
            (answers.buffer_unordered(NODES_AT_ONCE).enumerate(), ClusterLogs::default());
        let mut errors = Vec::new();
        progress(&format!("Collecting the logs of {} nodes", nodes.len()));
        while let Some((done, (name, bundle))) = answers.next().await {
            logs.add(name, bundle.map_err(|error| errors.push(error)).ok()).map_err(Failure::Runtime)?;
            progress(&format!("Collecting the logs: {} of {} nodes", done + 1, nodes.len()));
        }
        progress("");
        if logs.is_empty() && !errors.is_empty() {
            return Err(errors.remove(0).into());
        }
        errors.iter().for_each(|error| _ = writeln!(std::io::stderr(), "holdfast: {error}"));
        Ok(logs)
    })?;
    forward::run(holdfast_grammar::PROGRAM, &logs.arguments(at_ms))
}

/// Replaces the last line of a terminal.
fn progress(text: &str) {
    if std::io::stderr().is_terminal() {
        _ = write!(std::io::stderr(), "\r\x1b[K{text}");
    }
}
