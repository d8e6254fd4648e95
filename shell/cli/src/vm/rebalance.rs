//! `holdfast vm rebalance`.

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::output;
use clap::Args;
use holdfast_api::placement::{
    CANCEL_REBALANCE, CHANGE_VM_BALANCE, ChangeVmBalance, HostMemory, REBALANCE_VMS, VM_BALANCE, VmBalance,
    VmMove,
};
use holdfast_api::size::show;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The arguments of `vm rebalance`.
#[derive(Args)]
pub struct Rebalance {
    /// Show which virtual machines would move, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Rebalance from now on whenever it is needed
    #[arg(long, group = "mode")]
    automatic: bool,
    /// Rebalance only on request, as a new cluster does
    #[arg(long, group = "mode")]
    no_automatic: bool,
    /// Cancel a rebalancing, or a return after maintenance; a migration in progress continues
    #[arg(long, group = "mode")]
    cancel: bool,
}

impl Rebalance {
    /// Cancels the requested moves of VMs, switches automatic rebalancing, or else rebalances once and waits for the
    /// moves.
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let names = context.host_names()?;
        let requester = context.dry_run(self.dry_run);
        let is = if self.dry_run { "would be" } else { "is" };
        let on_or_off = |balance: &VmBalance| if balance.automatic { "on" } else { "off" };

        let (balance, mut lines) = if self.cancel {
            let balance = requester.ask(&CANCEL_REBALANCE, ())?;
            let said =
                format!("The requests to move VMs end. Automatic rebalancing is {}.", on_or_off(&balance));
            (balance, vec![said])
        } else if self.automatic || self.no_automatic {
            let balance =
                requester.send(&CHANGE_VM_BALANCE, (), &ChangeVmBalance { automatic: self.automatic })?;
            let said = format!("Automatic rebalancing {is} {}.", on_or_off(&balance));
            let plan = self.automatic.then(|| text(&balance, &names));
            (balance, plan.into_iter().chain([said]).collect())
        } else {
            let mut balance = requester.ask(&REBALANCE_VMS, ())?;
            if !self.dry_run && !balance.moves.is_empty() && balance.waiting_reason.is_none() {
                if !context.json() {
                    output::line(&moves_table(&balance, &names))?;
                }
                balance = follow(context)?;
            }
            let lines =
                vec![text(&balance, &names), format!("Automatic rebalancing is {}.", on_or_off(&balance))];
            (balance, lines)
        };

        if self.dry_run {
            lines.push("Nothing was changed.".into());
        }
        output::done(context.json(), &balance, &lines.join("\n"))
    }
}

/// Waits until the requested migrations have ended, or are held up.
pub fn follow(context: &Context) -> Result<VmBalance, Failure> {
    let client = context.client()?;
    let bar = output::progress(0, context.json());
    bar.set_style(indicatif::ProgressStyle::default_spinner());
    context.block_on(async {
        loop {
            let now = client.ask(&VM_BALANCE, ()).await?;
            if !now.requested || now.waiting_reason.is_some() {
                bar.finish_and_clear();
                return Ok(now);
            }
            bar.set_message(match now.migrating.is_empty() {
                true => "waiting for the next migration".into(),
                false => format!("migrating {}", now.migrating.join(", ")),
            });
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

fn moves_table(now: &VmBalance, names: &HostNames) -> String {
    let row = |it: &VmMove| [it.vm.clone(), names.of(it.from), names.of(it.to), it.reason.clone()];
    let table = output::table_text(["VM", "FROM", "TO", "REASON"], now.moves.iter().map(row).collect());
    table + if now.has_more { "\nFurther migrations follow these.\n" } else { "\n" }
}

fn text(now: &VmBalance, names: &HostNames) -> String {
    let row = |it: &HostMemory| {
        let percent = |bytes: u64| format!("{}%", bytes * 100 / it.usable.max(1));
        [names.of(it.host), show(it.usable), percent(it.assigned), percent(it.planned)]
    };
    let hosts = output::table_text(
        ["HOST", "MEMORY FOR VMS", "ASSIGNED", "PLANNED"],
        now.hosts.iter().map(row).collect(),
    );
    let mut lines = match now.moves.is_empty() {
        true => vec![hosts, "No further migration would improve the placement.".into()],
        false => vec![moves_table(now, names), hosts],
    };
    lines.extend(now.left_out.iter().cloned());
    lines.extend(now.waiting_reason.iter().map(|why| format!("Migrations wait while {why}.")));
    lines.join("\n")
}
