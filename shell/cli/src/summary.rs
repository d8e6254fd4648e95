//! Formats load, failover capacity, backups and restarts for `holdfast status`, `host show` and `vm ls`.

use crate::output;
use holdfast_api::ha::HaStatus;
use holdfast_api::size;
use holdfast_api::summary::{Load, Restarts, Summary};

/// Number of restarted VMs that a line names.
const MAX_NAMED: usize = 12;
/// Number of lines about restarts.
const MAX_RESTART_LINES: usize = 5;

/// Formats a duration roughly, in its largest sensible unit.
pub fn span_text(seconds: u64) -> String {
    match seconds / 3600 {
        0 => format!("{}m", seconds / 60),
        hours @ 1..48 => format!("{hours}h"),
        hours => format!("{}d", hours / 24),
    }
}

/// Formats an estimate of the remaining time.
pub fn time_left(seconds: u64) -> String {
    match seconds {
        ..60 => "less than a minute left".to_owned(),
        3600..36_000 => format!("about {}h {}m left", seconds / 3600, seconds / 60 % 60),
        _ => format!("about {} left", span_text(seconds)),
    }
}

pub fn load_text(load: Load, cpus: u64, memory: u64) -> String {
    let [used, memory] = [load.memory_used, memory].map(size::show);
    format!("{} % of {cpus} CPUs, {used} of {memory} memory", load.cpu_percent)
}

/// `covered` names the failure that the spare capacity covers.
pub fn text(summary: &Summary, covered: &str) -> String {
    let load = summary.total.as_ref().map_or("not measured yet".into(), |total| {
        let text = load_text(total.load, total.cpus, total.memory);
        let all = summary.hosts.len();
        if total.hosts == all { text } else { format!("{text} (measured on {} of {all} hosts)", total.hosts) }
    });
    let mut rows = vec![("load", load), ("failover", failover_text(&summary.ha, covered))];
    if !summary.backups.is_empty() {
        let counts =
            summary.backups.iter().map(|count| format!("{} {}", count.vms, output::api_name(&count.state)));
        rows.push(("backups", Vec::from_iter(counts).join(", ")));
    }
    rows.extend(
        summary.restarts.iter().take(MAX_RESTART_LINES).map(|group| ("restarted", restart_text(group))),
    );
    if summary.restarts.len() > MAX_RESTART_LINES {
        rows.push(("restarted", "more VMs; `holdfast --json status --summary` lists all".into()));
    }
    output::fields(10, &rows)
}

fn failover_text(ha: &HaStatus, covered: &str) -> String {
    let stranded: usize = ha.unprotected_vms.iter().map(|loss| loss.vms.len()).sum();
    match ha.disarmed_until_ms {
        Some(until) => format!("disarmed until {}", output::time(until)),
        None if ha.is_shut_down => "none; no VM restarts until the cluster resumes".into(),
        None if ha.failure_loses_majority => "none; too few hosts would be left after a failure".into(),
        None if stranded > 0 => format!("{stranded} of the VMs could not restart; see `holdfast ha show`"),
        None => format!("ready; the VMs of {covered} can restart on the others"),
    }
}

fn restart_text(Restarts { host_name, host_failed, at_ms, vms }: &Restarts) -> String {
    let names = holdfast_types::text::name_some(vms, MAX_NAMED);
    let cause = if *host_failed { "the failure of" } else { "a crash on" };
    format!("{names} at {}, after {cause} {host_name}", output::time(*at_ms))
}
