//! `holdfast status`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{node, output, pool, volume};
use clap::Args;
use holdfast_api::cluster::{self, Severity};

/// Show how the cluster does
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast status
  holdfast status --node 192.0.2.1 --token-file admin.token
  holdfast --json status | jq -r .health

What is wrong comes with what to do, the gravest first: !! data or machines stand still, or one more fault does it; ! act within
days; - somebody wants it so, or it ends by itself.

The exit code is 0 when a node answered, whatever it said, and 1 when none did. Without a majority of control the
node that answers tells what it last knew, how old that is (map_age_ms) and which nodes it does not hear (silent).")]
pub struct Status {}

impl Status {
    /// Runs it.
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let status = context.call(|c| async move { c.status().await })?;
        if context.json() {
            return output::json(&status);
        }
        output::line(&text(&status))
    }
}

/// The state as people read it.
fn text(status: &cluster::Status) -> String {
    let whole = &status.whole;
    let leader = match whole.leader {
        Some(node) => format!("led by node {node}"),
        None if whole.control_quorum => "between two leaders".to_owned(),
        None => "without a majority; I/O goes on, changes wait".to_owned(),
    };
    let s = whole.segments;
    let mut text = format!(
        "cluster   {} ({})\nhealth    {}\ncontrol   {leader}\nsegments  {}: {} healthy, {} degraded, {} resyncing, {} stalled\n",
        whole.name,
        whole.cluster,
        output::api_name(&whole.health),
        s.total,
        s.healthy,
        s.degraded,
        s.resyncing,
        s.stalled,
    );
    for problem in &whole.problems {
        let mark = match problem.severity {
            Severity::Critical => "!!",
            Severity::Warning => " !",
            Severity::Info => " -",
        };
        text.push_str(&format!(" {mark} {}\n", output::printable(&problem.to_string())));
    }
    text.push_str(&format!("\n{}\n", output::table_text(node::COLUMNS, node::rows(&status.nodes))));
    text.push_str(&format!("\n{}\n", output::table_text(pool::COLUMNS, pool::rows(&status.pools))));
    if status.volumes.is_empty() {
        text.push_str("\nNo volumes; `holdfast volume create demo --size 4G` makes one.");
    } else {
        text.push_str(&format!("\n{}", output::table_text(volume::COLUMNS, volume::rows(&status.volumes))));
    }
    text
}
