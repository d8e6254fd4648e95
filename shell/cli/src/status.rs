//! `holdfast status`.

use crate::cluster::update::status_line;
use crate::domain::{covered_failure, promise_if_spreading};
use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::{host, output, pool, summary, volume};
use clap::Args;
use holdfast_api::cluster::{self, STATUS, Severity};
use holdfast_api::summary::SUMMARY;
use holdfast_api::update::UPDATE;

/// Show the status and health of the cluster
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast status
  holdfast status --connect 192.0.2.1 --token-file admin.token
  holdfast --json status | jq -r .health
  holdfast --json status --summary | jq .total.load

Problems are listed with advice, most severe first:
    !!  I/O or machines have stopped, or one more fault will stop them
    !   act within days
    -   intended, or ends without help
    so  follows from the problem above it

The exit code is 0 if a host answered, even with problems, and 1 if none did. Without a control
plane majority, the host reports its last known state, the age of that state (map_age_ms), and the
hosts it cannot reach (silent).")]
pub struct Status {
    /// Show only the load, the failover capacity, the state of backups and the restarted VMs
    #[arg(long)]
    summary: bool,
}

impl Status {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        if self.summary {
            let summary = context.ask(&SUMMARY, ())?;
            if context.json() {
                return output::json(&summary);
            }
            let covered = covered_failure(promise_if_spreading(context).as_ref());
            return output::line(&summary::text(&summary, covered));
        }
        let status = context.ask(&STATUS, ())?;
        if context.json() {
            return output::json(&status);
        }
        let update = status_line(&context.ask(&UPDATE, ())?).unwrap_or_default();
        let mut summary = context.ask(&SUMMARY, ())?;
        // A room that is cut off still hears a majority, but cannot commit a failover.
        summary.ha.failure_loses_majority |= !status.whole.control_quorum;
        let summary = summary::text(&summary, covered_failure(status.whole.domains.as_ref()));
        output::line(&text(&status, &(update + &summary)))
    }
}

fn rebuild_line(rebuild: cluster::Rebuild, lacks_domain: bool) -> String {
    let outlook = match (rebuild.remaining_seconds, rebuild.stalled_seconds) {
        (Some(seconds), _) => summary::time_left(seconds),
        (_, Some(seconds)) => format!("no copy was finished for {}", summary::span_text(seconds)),
        _ if rebuild.waiting && lacks_domain => "waiting for a failure domain".to_owned(),
        _ if rebuild.waiting => "waiting for a host or a disk".to_owned(),
        _ => "no estimate yet".to_owned(),
    };
    let noun = if rebuild.copies == 1 { "copy" } else { "copies" };
    format!("rebuild   {} {noun}, up to {}: {outlook}\n", rebuild.copies, holdfast_types::Size(rebuild.bytes))
}

/// Formats the status for display.
fn text(status: &cluster::Status, summary: &str) -> String {
    let whole = &status.whole;
    let leader = match whole.leader {
        Some(host) => format!("led by {}", HostNames::new(&status.hosts).of(host)),
        None if whole.control_quorum => "electing a leader".to_owned(),
        None => "without a majority; I/O continues where possible, changes are blocked".to_owned(),
    };

    let segments = whole.segments;
    let lacks_domain = whole.problems.iter().any(|problem| problem.code == holdfast_alarm::Code::DomainDown);
    let rebuild = whole.rebuild.map(|rebuild| rebuild_line(rebuild, lacks_domain)).unwrap_or_default();
    let domains = whole.domains.as_ref().map(crate::domain::promise_text).unwrap_or_default();
    let mut text = format!(
        "cluster   {} ({})\nhealth    {}\ncontrol   {leader}\nsegments  {}: {} healthy, {} degraded, {} resyncing, {} stalled\n{rebuild}{domains}{summary}\n",
        whole.name,
        whole.cluster,
        output::api_name(&whole.health),
        segments.total,
        segments.healthy,
        segments.degraded,
        segments.resyncing,
        segments.stalled,
    );

    // A problem that another one causes is listed below its cause.
    let causes =
        Vec::from_iter(whole.problems.iter().map(|problem| (problem, problem.cause_in(&whole.problems))));
    for (problem, _) in causes.iter().filter(|(_, cause)| cause.is_none()) {
        let mark = match problem.severity {
            Severity::Critical => "!!",
            Severity::Warning => " !",
            Severity::Info => " -",
        };
        text.push_str(&format!(" {mark} {}\n", output::printable(&problem.to_string())));
        for (effect, _) in causes.iter().filter(|(_, cause)| *cause == Some(problem)) {
            text.push_str(&format!("      so {}\n", output::printable(&effect.summary)));
        }
    }

    text.push_str(&format!("\n{}\n", output::table_text(host::COLUMNS, host::rows(&status.hosts))));
    text.push_str(&format!("\n{}\n", output::table_text(pool::COLUMNS, pool::rows(&status.pools))));
    if status.volumes.is_empty() {
        text.push_str("\nNo volumes; `holdfast volume create demo --size 4G` creates one.");
    } else {
        text.push_str(&format!("\n{}", output::table_text(volume::COLUMNS, volume::rows(&status.volumes))));
    }
    text
}
