//! `holdfast host maintenance`.

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::output;
use crate::vm::rebalance;
use clap::ValueEnum;
use holdfast_api::maintenance::{MAINTAIN, MAINTENANCE, Maintenance, SetMaintenance, VmRelocation};
use holdfast_api::vms::VMS;
use std::time::Duration;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The requested maintenance state of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    /// Evacuate the host and start no virtual machines on it.
    On,
    /// Allow virtual machines on the host again.
    Off,
}

/// Enters or leaves maintenance mode. When entering, waits for the evacuation.
pub fn run(
    context: &Context,
    host: &str,
    switch: Switch,
    return_vms: bool,
    dry_run: bool,
) -> Result<(), Failure> {
    let client = context.client()?;
    let on = switch == Switch::On;
    let names = context.host_names()?;
    let mut status = context.dry_run(dry_run).send(&MAINTAIN, host, &SetMaintenance { on, return_vms })?;

    if return_vms {
        return await_return(context, status, dry_run, &names);
    }
    if !on || dry_run {
        return print_result(&status, on, dry_run, context.json(), &names);
    }

    context.block_on(async {
        let bar = output::progress(status.vms.len() as u64, context.json());
        // Wait until all VMs that can migrate have left the host. A VM with `reason` set cannot migrate and
        // needs an operator.
        while status.vms.iter().any(|vm| vm.reason.is_none()) {
            let left = status.vms.iter().filter(|vm| vm.reason.is_none()).map(|vm| vm.vm.as_str());
            bar.set_message(format!("migrating {}", left.collect::<Vec<_>>().join(", ")));
            sleep(POLL_INTERVAL).await;
            status = client.ask(&MAINTENANCE, host).await?;
        }
        bar.finish_and_clear();
        print_result(&status, on, dry_run, context.json(), &names)
    })
}

/// Waits for the VMs that return to a host, and says which of them have arrived.
fn await_return(
    context: &Context,
    status: Maintenance,
    dry_run: bool,
    names: &HostNames,
) -> Result<(), Failure> {
    let enters_maintenance = false;
    print_result(&status, enters_maintenance, dry_run, context.json(), names)?;

    let say = |text: String| if context.json() { Ok(()) } else { output::line(&text) };
    if status.returning.is_empty() {
        return say("No VM is waiting to return.".into());
    }

    say(format!(
        "These VMs {} asked to return: {}.",
        if dry_run { "would be" } else { "are" },
        status.returning.join(", ")
    ))?;
    if dry_run {
        return Ok(());
    }

    if let Some(why) = rebalance::follow(context)?.waiting_reason {
        return say(format!("Migrations wait while {why}, and then continue by themselves."));
    }

    let elsewhere = context.all_pages(&VMS, ())?.into_iter().filter(|vm| vm.host != Some(status.host));
    let not_returned = Vec::from_iter(elsewhere.map(|vm| vm.name).filter(|vm| status.returning.contains(vm)));
    if not_returned.is_empty() {
        return say("They have returned.".into());
    }
    say(format!(
        "These VMs run elsewhere or have stopped: {}. Try `holdfast vm migrate VM --to {}`.",
        not_returned.join(", "),
        names.of(status.host)
    ))
}

/// Returns the reason why a VM has no destination, or the rule that it breaks there.
pub fn remark(vm: &VmRelocation) -> String {
    let breach = vm.breaks_rule.as_ref().map(|rule| format!("this breaks rule {rule}"));
    vm.reason.clone().or(breach).unwrap_or_default()
}

/// Prints the outcome of a change of maintenance mode. `on` is true if the host enters it. `status.vms` has the VMs that
/// are still on the host.
fn print_result(
    status: &Maintenance,
    on: bool,
    dry_run: bool,
    json: bool,
    names: &HostNames,
) -> Result<(), Failure> {
    if json {
        return output::json(status);
    }

    let name = names.of(status.host);
    if !on {
        let outcome = match dry_run {
            true => "would leave maintenance. Nothing was changed",
            false => "is out of maintenance and can run VMs again",
        };
        return output::line(&format!("Host {name} {outcome}."));
    }

    let row = |leaving: &VmRelocation| {
        let to = leaving.to.map_or_else(|| "none".to_owned(), |to| names.of(to));
        [leaving.vm.clone(), to, remark(leaving)]
    };
    if !status.vms.is_empty() {
        output::line(&output::table_text(
            ["VM", "DESTINATION", "REASON"],
            status.vms.iter().map(row).collect(),
        ))?;
    }

    let said = match (dry_run, status.vms.is_empty()) {
        (true, true) => "would enter maintenance and has no VMs to migrate. Nothing was changed",
        (true, false) => "would enter maintenance. Nothing was changed",
        (false, true) => "is in maintenance and has no virtual machines",
        (false, false) => {
            "is in maintenance; the VMs above cannot migrate and stay on it until their guests stop"
        }
    };
    output::line(&format!("Host {name} {said}."))?;
    warnings(status).iter().try_for_each(|warning| output::line(warning))
}

/// Returns what the operator must know before stopping the host.
fn warnings(status: &Maintenance) -> Vec<String> {
    let mut warnings = status.warnings.clone();
    if !status.degraded_volumes.is_empty() {
        warnings.push(format!(
            "Do not stop it yet: these volumes would wait for it, because too few of their other copies are in \
             sync: {}. Wait until `holdfast status` is healthy.",
            status.degraded_volumes.join(", ")
        ));
    }

    if !status.single_copy_volumes.is_empty() {
        warnings.push(format!(
            "These volumes have their only copy on this host, and wait while it is stopped: {}.",
            status.single_copy_volumes.join(", ")
        ));
    }

    if status.stop_loses_majority {
        warnings.push(
            "The control plane has no majority while this host is stopped: nothing can be changed, and nothing \
             fails over."
                .into(),
        );
    }
    warnings
}
