//! `holdfast cluster update` and `confirm-upgrade`. The daemons do the work, so an update only gives the order and watches.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::{Args, ValueEnum};
use holdfast_api::update::{
    CANCEL_UPDATE, CONFIRM_UPGRADE, HostUpdate, RESUME_UPDATE, ResumeUpdate, UPDATE, UPDATE_CLUSTER,
    UpdateCluster, UpdateReboot, UpdateState, UpdateStatus, UpgradeState,
};
use holdfast_api::{ApiError, Client, ErrorKind};
use std::io::Write;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for which the command waits for its host, which the update restarts too.
const SILENCE_LIMIT: Duration = Duration::from_secs(3600);
const STATUS_HINT: &str = "`holdfast cluster update --status` on any host shows the progress";
const GO_ON: &str = "remove the cause, and run `holdfast cluster update --resume`; add --skip-host to leave this \
    host out, or end the update with `holdfast cluster update --cancel`";

#[derive(Clone, Copy, ValueEnum)]
enum Reboot {
    IfNeeded,
    Always,
    Never,
}

/// The options of an update.
#[derive(Args)]
pub struct Update {
    /// Update only these hosts, in this order, even if they are in maintenance
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',', conflicts_with = "existing")]
    hosts: Vec<String>,
    /// Choose the hosts that reboot [default: $reboots]
    #[arg(long, value_name = "WHEN", conflicts_with = "existing")]
    reboot: Option<Reboot>,
    /// Time that a host gets for its reboot; its copies are not rebuilt meanwhile [default: $reboot_time]
    #[arg(long, value_name = "TIME", value_parser = value::duration, conflicts_with = "existing")]
    boot_timeout: Option<Duration>,
    /// Reboot a host even if that interrupts VMs, volumes, clients or the control plane
    #[arg(long, conflicts_with = "existing")]
    allow_downtime: bool,
    /// Show the order of the hosts and what their reboots would interrupt, without changing anything
    #[arg(long, conflicts_with = "existing")]
    dry_run: bool,
    /// Show the progress of the last update
    #[arg(long, group = "existing")]
    status: bool,
    /// Go on with an update that has stopped, or watch one that runs
    #[arg(long, group = "existing")]
    resume: bool,
    /// With --resume: leave out the host at which the update has stopped
    #[arg(long, requires = "existing", conflicts_with_all = ["status", "cancel"])]
    skip_host: bool,
    /// End the update; a host finishes an installation or a reboot that it has begun
    #[arg(long, group = "existing")]
    cancel: bool,
}

impl Update {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        if self.status || self.cancel {
            let status = context.ask(if self.cancel { &CANCEL_UPDATE } else { &UPDATE }, ())?;
            return output::done(context.json(), &status, &status_text(&status));
        }

        let request = UpdateCluster {
            hosts: self.hosts,
            reboot: match self.reboot {
                None => UpdateReboot::default(),
                Some(Reboot::IfNeeded) => UpdateReboot::IfNeeded,
                Some(Reboot::Always) => UpdateReboot::Always,
                Some(Reboot::Never) => UpdateReboot::Never,
            },
            boot_timeout_seconds: self.boot_timeout.map(|time| time.as_secs()),
            allow_downtime: self.allow_downtime,
        };

        if self.dry_run {
            let plan = context.dry_run(true).send(&UPDATE_CLUSTER, (), &request)?;
            return output::done(context.json(), &plan, &plan_text(&plan, self.allow_downtime));
        }

        let client = context.client()?;
        let first = match self.resume {
            true => context.send(&RESUME_UPDATE, (), &ResumeUpdate { skip_host: self.skip_host })?,
            false => context.send(&UPDATE_CLUSTER, (), &request)?,
        };

        let last = context.block_on(async {
            tokio::select! {
                last = follow(&client, first, context.json()) => Ok(last?),
                Ok(()) = tokio::signal::ctrl_c() => {
                    Err(ApiError::new(ErrorKind::Unknown, "the update goes on without this command").hint(STATUS_HINT).into())
                }
            }
        })?;

        let error = match (last.state, &last.reason) {
            (UpdateState::Done, _) => return output::done(context.json(), &last, &status_text(&last)),
            (UpdateState::Stopped, Some(reason)) => {
                ApiError::new(ErrorKind::Refused, format!("the update has stopped: {reason}")).hint(GO_ON)
            }
            _ => ApiError::new(ErrorKind::Refused, "the update was cancelled")
                .hint("`holdfast events` says by whom"),
        };
        output::done(context.json(), &last, &table(&last))?;
        Err(error.into())
    }
}

pub fn confirm_upgrade(context: &Context, dry_run: bool) -> Result<(), Failure> {
    // The dry run comes first, so that nobody is asked a question whose answer changes nothing.
    let plan = context.dry_run(true).ask(&CONFIRM_UPGRADE, ())?;
    if plan.state == UpgradeState::Confirmed {
        let text =
            format!("No upgrade waits: the cluster has format {}, the newest of this version.", plan.format);
        return output::done(context.json(), &plan, &text);
    }

    let ability = |ability: &String| format!("\n  + {}", output::printable(ability));
    let lost = |host: &String| {
        format!("\n{} counts as lost. Upgrade it before it starts again.", output::printable(host))
    };
    let details =
        String::from_iter(plan.missing_abilities.iter().map(ability).chain(plan.lost_hosts.iter().map(lost)));
    if dry_run {
        let text = format!(
            "Every running host has the new version. Nothing was changed.\n\
             A confirmation ends all downgrades, and takes the cluster from format {} to {}.{details}",
            plan.format, plan.newest_format
        );
        return output::done(context.json(), &plan, &text);
    }

    let status = context.ask(&CONFIRM_UPGRADE, ())?;
    let text = format!("The upgrade is confirmed, and the cluster has format {}.{details}", status.format);
    output::done(context.json(), &status, &text)
}

/// Prints each step to standard error, until the update no longer runs.
///
/// `last` is the latest known status. The update restarts the host that answers, so silence is tolerated up to
/// `SILENCE_LIMIT`.
async fn follow(client: &Client, mut last: UpdateStatus, quiet: bool) -> Result<UpdateStatus, ApiError> {
    let began = Instant::now();
    let mut previous_lines = Vec::new();
    let mut silent_since = None;

    while last.state == UpdateState::Running {
        let silence =
            silent_since.map(|_| "The host that this command asks does not answer; waiting".to_owned());
        let lines = Vec::from_iter(progress(&last).chain(silence));
        for line in lines.iter().filter(|line| !quiet && !previous_lines.contains(*line)) {
            // A closed stream must not end the wait.
            _ = writeln!(
                std::io::stderr(),
                "{:>5} s  {}.",
                began.elapsed().as_secs(),
                output::printable(line)
            );
        }
        previous_lines = lines;

        sleep(POLL_INTERVAL).await;
        match timeout(POLL_TIMEOUT, client.ask(&UPDATE, ())).await {
            Ok(Ok(status)) if status.number > last.number => {
                return Err(ApiError::new(ErrorKind::Unknown, "another update has begun").hint(STATUS_HINT));
            }
            // A daemon that has just started may answer from an old map.
            Ok(Ok(status)) if status.sequence >= last.sequence => (last, silent_since) = (status, None),
            Ok(Err(error)) if matches!(error.kind, ErrorKind::Unauthorized | ErrorKind::Forbidden) => {
                return Err(error.hint(STATUS_HINT));
            }

            // A timeout, another error and an outdated status all count as silence.
            _ => {
                if silent_since.get_or_insert_with(Instant::now).elapsed() >= SILENCE_LIMIT {
                    return Err(
                        ApiError::new(ErrorKind::Unreachable, "the host has not come back").hint(STATUS_HINT)
                    );
                }
            }
        }
    }
    Ok(last)
}

/// Returns the line of `holdfast status` about a running update. A stopped update is listed among the problems instead.
pub fn status_line(status: &UpdateStatus) -> Option<String> {
    let place = status.hosts.iter().position(|host| host.state == UpdateState::Running)?;
    let HostUpdate { name, summary, .. } = &status.hosts[place];
    Some(format!(
        "update    {} of {}: {name} {}\n",
        place + 1,
        status.hosts.len(),
        output::printable(summary)
    ))
}

fn progress(status: &UpdateStatus) -> impl Iterator<Item = String> {
    let begun = status.hosts.iter().filter(|host| host.state != UpdateState::Pending);
    let wait = status.reason.iter().map(|reason| format!("  Waiting: {reason}"));
    begun.map(|host| format!("{} {}", host.name, host.summary)).chain(wait)
}

fn table(status: &UpdateStatus) -> String {
    let row = |host: &HostUpdate| [host.name.clone(), output::api_name(&host.state), host.summary.clone()];
    output::table_text(["HOST", "STATE", "DETAILS"], status.hosts.iter().map(row).collect())
}

fn status_text(status: &UpdateStatus) -> String {
    let state = match (status.state, status.reason.as_deref().map(output::printable)) {
        _ if status.number == 0 => return "This cluster has never run an update.".into(),
        (UpdateState::Stopped, Some(reason)) => format!("has stopped: {reason}.\nTo go on, {GO_ON}"),
        (UpdateState::Done, Some(next)) => format!("is done: {next}"),
        (_, Some(reason)) => format!("is waiting: {reason}"),
        (state, None) => format!("is {}", output::api_name(&state)),
    };
    format!("{}\n\nThe update of {} {state}.", table(status), output::time(status.started_ms))
}

fn plan_text(plan: &UpdateStatus, allows_downtime: bool) -> String {
    let mut lines = Vec::from_iter(plan.hosts.iter().flat_map(|host| {
        host.downtime.iter().map(move |loss| format!("If {} must be evacuated, {loss}.", host.name))
    }));
    if !lines.is_empty() && !allows_downtime {
        lines.push("The update would stop at such a host, unless you give --allow-downtime.".into());
    }
    lines.extend(plan.reason.iter().map(|reason| format!("The update would wait now: {reason}.")));
    lines.push("Each host looks for its updates when its turn comes. Nothing was changed.".into());
    format!(
        "{}\n\n{}",
        table(plan),
        Vec::from_iter(lines.iter().map(|line| output::printable(line))).join("\n")
    )
}
