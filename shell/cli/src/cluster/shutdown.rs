//! `holdfast cluster shutdown`. The daemons do the work, so the command only gives the order and watches.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use holdfast_api::shutdown::{
    GuestShutdown, GuestStep, SHUT_DOWN_CLUSTER, SHUTDOWN, ShutDownCluster, ShutdownState, ShutdownStatus,
};
use holdfast_api::{ApiError, Client, ErrorKind};
use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// The options of a shutdown.
#[derive(Args)]
pub struct Shutdown {
    /// Time within which all daemons have stopped; slow guests are forced off [default: $shutdown_deadline]
    #[arg(long, value_name = "TIME", value_parser = value::duration)]
    deadline: Option<Duration>,
    /// Serve iSCSI and NBD clients until they disconnect, as far as the deadline allows
    #[arg(long)]
    wait_for_clients: bool,
    /// Time for which the next start waits for missing hosts [default: $shutdown_wait]
    #[arg(long, value_name = "TIME", value_parser = value::duration)]
    wait_for_hosts: Option<Duration>,
    /// Show the order and the times, without changing anything
    #[arg(long)]
    dry_run: bool,
}

impl Shutdown {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let request = ShutDownCluster {
            deadline_seconds: self.deadline.map(|time| time.as_secs()),
            wait_for_hosts_seconds: self.wait_for_hosts.map(|time| time.as_secs()),
            wait_for_clients: self.wait_for_clients,
        };

        if self.dry_run {
            let plan = context.dry_run(true).send(&SHUT_DOWN_CLUSTER, (), &request)?;
            return output::done(context.json(), &plan, &plan_text(&plan));
        }

        let first = match context.send(&SHUT_DOWN_CLUSTER, (), &request) {
            // The same command on another host was faster.
            Err(_) if context.has_halted_with_cluster() => {
                let status =
                    ShutdownStatus { state: ShutdownState::StoppingHosts, ..ShutdownStatus::default() };
                return output::done(
                    context.json(),
                    &status,
                    "This host's daemon has already stopped for a shutdown.",
                );
            }
            answer => answer?,
        };
        let last = context.block_on(follow(context, &context.client()?, first))?;

        let named = |is_wanted: fn(GuestStep) -> bool| {
            Vec::from_iter(last.vms.iter().filter(|vm| is_wanted(vm.step)).map(|vm| &vm.name))
        };
        let text = [
            list("Forced off", named(|step| step == GuestStep::ForcedOff)),
            list("Not known to be off", named(|step| !matches!(step, GuestStep::Off | GuestStep::ForcedOff))),
            remarks(&last),
            outcome(&last).into(),
        ];
        output::done(context.json(), &last, &text.concat())
    }
}

/// Returns the closing message. A host cannot tell whether silent hosts are off or only cut off, so it then warns.
fn outcome(last: &ShutdownStatus) -> &'static str {
    if last.missing_hosts.is_empty() {
        return "The cluster is shut down. Its VMs start again when the hosts are back.";
    }
    "Only this host and those that it reaches are shut down. If the others are on and have a majority, the cluster \
     runs on there. Repeat the command on each host that is still on."
}

/// Prints each step to standard error, until the daemon has stopped.
///
/// `last` is the latest known status. The daemon is expected to fall silent when the hosts stop, so silence then means
/// success.
async fn follow(
    context: &Context,
    client: &Client,
    mut last: ShutdownStatus,
) -> Result<ShutdownStatus, Failure> {
    let began = Instant::now();
    let mut printed_lines = BTreeSet::new();
    let deadline = began + Duration::from_secs(last.seconds_left + 1);

    while Instant::now() < deadline {
        for line in progress(&last).filter(|line| !context.json() && printed_lines.insert(line.clone())) {
            // A closed stream must not end the wait, because the caller powers the host off next.
            _ = writeln!(std::io::stderr(), "{:>4} s  {line}", began.elapsed().as_secs());
        }

        sleep(POLL_INTERVAL).await;
        let answer = timeout(POLL_TIMEOUT, client.ask(&SHUTDOWN, ())).await;
        let was_in_last_step = last.state == ShutdownState::StoppingHosts;
        let Ok(Ok(status)) = answer else {
            // Silence is the expected end if the daemon was about to stop, or is known to have stopped.
            if was_in_last_step || context.has_halted_with_cluster() {
                return Ok(ShutdownStatus { state: ShutdownState::StoppingHosts, ..last });
            }
            continue;
        };

        match status.state {
            ShutdownState::StoppingVms | ShutdownState::StoppingHosts => last = status,
            // The daemon has already left the shutdown's last step.
            _ if was_in_last_step => return Ok(last),
            // A daemon that has restarted gets the order again from the others.
            ShutdownState::AwaitingHosts => {}
            ShutdownState::Running => {
                let error = ApiError::new(ErrorKind::Refused, "the shutdown was cancelled");
                return Err(error.hint("the VMs start again; `holdfast events` has the details").into());
            }
        }
    }

    let error =
        ApiError::new(ErrorKind::Unreachable, "the host has not confirmed its stop within the deadline");
    Err(error.hint("power the hosts off anyway if the battery is low; no acknowledged write is lost").into())
}

fn progress(status: &ShutdownStatus) -> impl Iterator<Item = String> {
    let of_vms = status.vms.iter().filter_map(|GuestShutdown { name, host_name, step, .. }| {
        let what = match step {
            GuestStep::Running | GuestStep::Unknown => return None,
            GuestStep::ShuttingDown => "is asked to shut down",
            GuestStep::Off => "is off",
            GuestStep::ForcedOff => "did not shut down in time, and is forced off",
        };
        Some(format!("VM {name} on {host_name} {what}."))
    });
    let of_clients =
        status.volumes_in_use.iter().map(|volume| format!("Volume {volume} still has a client."));
    of_vms
        .chain(of_clients)
        .chain((status.state == ShutdownState::StoppingHosts).then(|| "The daemons stop.".into()))
}

fn plan_text(plan: &ShutdownStatus) -> String {
    let row = |vm: &GuestShutdown| {
        let asked = if vm.ask_seconds == 0 { "at once".into() } else { format!("by {} s", vm.ask_seconds) };
        [vm.name.clone(), vm.host_name.clone(), asked, format!("at {} s", vm.force_seconds)]
    };
    let table = match plan.vms.is_empty() {
        true => "No VM runs.".into(),
        false => {
            output::table_text(["VM", "HOST", "ASKED", "FORCED OFF"], plan.vms.iter().map(row).collect())
        }
    };
    format!(
        "{table}\n\n{}The daemons would stop within {} s. Nothing was changed.",
        remarks(plan),
        plan.seconds_left
    )
}

fn remarks(status: &ShutdownStatus) -> String {
    list("Hosts that do not answer, and may stay on", &status.missing_hosts)
        + &list("Volumes whose clients lose their connection", &status.volumes_in_use)
        + &list("Tasks that are interrupted", &status.tasks)
}

/// Returns a line, or nothing if there are no names.
fn list<'a>(heading: &str, names: impl IntoIterator<Item = &'a String>) -> String {
    let names = Vec::from_iter(names.into_iter().map(|name| output::printable(name)));
    if names.is_empty() { String::new() } else { format!("{heading}: {}.\n", names.join(", ")) }
}
