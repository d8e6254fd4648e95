//! `holdfast node maintenance`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::ValueEnum;
use holdfast_api::maintenance::{Maintain, Maintenance, VmRelocation};
use std::time::Duration;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The requested maintenance state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    /// Evacuate the node and start no virtual machines on it.
    On,
    /// Allow virtual machines on the node again.
    Off,
}

/// Enters or leaves maintenance mode. When entering, waits for the evacuation.
pub fn run(context: &Context, node: &str, switch: Switch, dry_run: bool) -> Result<(), Failure> {
    let (client, on) = (context.client()?, switch == Switch::On);
    let client = if dry_run { client.dry_run() } else { client };
    context.block_on(async {
        let mut now = client.maintain(node, &Maintain { on }).await?;
        if !on || dry_run {
            return print_result(&now, on, dry_run, context.json());
        }
        let bar = output::progress(now.vms.len() as u64, context.json());
        // Wait until all VMs that can migrate have left the node. A VM with `why` set cannot migrate and
        // needs an operator.
        while now.vms.iter().any(|vm| vm.why.is_none()) {
            let left = now.vms.iter().filter(|vm| vm.why.is_none()).map(|vm| vm.vm.as_str());
            bar.set_message(format!("{} to leave", left.collect::<Vec<_>>().join(", ")));
            sleep(POLL_INTERVAL).await;
            now = client.maintenance(node).await?;
        }
        bar.finish_and_clear();
        print_result(&now, on, dry_run, context.json())
    })
}

fn print_result(now: &Maintenance, on: bool, dry_run: bool, json: bool) -> Result<(), Failure> {
    if json {
        return output::json(now);
    }
    if !on {
        return output::line(&format!("Node {} may have virtual machines again.", now.node));
    }
    let row = |leaving: &VmRelocation| {
        let to = leaving.to.map_or_else(|| "stays".to_owned(), |to| format!("to node {to}"));
        [leaving.vm.clone(), to, leaving.why.clone().unwrap_or_default()]
    };
    if !now.vms.is_empty() {
        output::line(&output::table_text(["VM", "GOES", "WHY"], now.vms.iter().map(row).collect()))?;
    }
    let needed = match now.is_needed {
        true => " Do not stop it yet: volumes would wait for it. `holdfast status` says until when.",
        false => "",
    };
    let said = match (dry_run, now.vms.is_empty()) {
        (true, true) => "has no virtual machines to move",
        (true, false) => "is as it was: this was only asked",
        (false, true) => "is in maintenance and has no virtual machines",
        (false, false) => "is in maintenance; these virtual machines stay on it",
    };
    output::line(&format!("Node {} {said}.{needed}", now.node))
}
