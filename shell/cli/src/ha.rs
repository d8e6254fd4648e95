//! `holdfast ha`.

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::{domain, output, value};
use clap::Subcommand;
use holdfast_api::domains::{DOMAIN_WHAT_IF, DomainLoss};
use holdfast_api::ha::{CHANGE_HA, ChangeHa, DISARM, Disarm, HA, HaStatus, WHAT_IF};
use holdfast_api::maintenance::VmRelocation;
use std::time::Duration;

/// Inspect and control high availability of virtual machines
#[derive(Subcommand)]
pub enum Ha {
    /// Check whether all virtual machines could be restarted after a host failure
    #[command(after_help = "Examples:
  holdfast ha show
  holdfast --json ha show | jq '.unprotected_vms | length'")]
    Show,
    /// Show what would happen to the virtual machines of a host or a failure domain if it failed
    #[command(after_help = "Examples:
  holdfast ha what-if beta
  holdfast ha what-if --domain rack2")]
    WhatIf {
        /// Host ID or name; with --domain, the name of a failure domain
        name: String,
        /// Let a whole failure domain fail
        #[arg(long)]
        domain: bool,
    },
    /// Set how long a host may be down before its virtual machines restart elsewhere
    #[command(after_help = "Examples:
  holdfast ha set --takeover 45s

Choose a time that is longer than your network takes to recover, as after a change of the spanning
tree. It may be changed while VMs run. A shorter time applies to each host once it has confirmed it.")]
    Set {
        /// The takeover time, from 10s to 10m; a new cluster has 10s
        #[arg(long, value_name = "TIME", value_parser = value::duration)]
        takeover: Duration,
    },
    /// Temporarily stop restarting the virtual machines of failed hosts, for example during work on the
    /// network or power supply
    #[command(after_help = "Examples:
  holdfast ha disarm --for 2h

High availability is armed again when the time is over, or earlier with `holdfast ha arm`.")]
    Disarm {
        /// Time until automatic restarts resume, such as 30m or 2h
        #[arg(long = "for", value_name = "TIME", value_parser = value::duration)]
        time: Duration,
    },
    /// Resume restarting the virtual machines of failed hosts on other hosts
    #[command(after_help = "Examples:
  holdfast ha arm")]
    Arm,
}

impl Ha {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let names = context.host_names()?;
        let disarm = |seconds| context.send(&DISARM, (), &Disarm { seconds });

        let status = match self {
            Ha::WhatIf { name, domain: true } => {
                let loss = context.ask(&DOMAIN_WHAT_IF, &name)?;
                return output::done(context.json(), &loss, &domain_text(&loss, &names));
            }
            Ha::WhatIf { name, domain: false } => {
                let loss = context.ask(&WHAT_IF, &name)?;
                if context.json() {
                    return output::json(&loss);
                }
                let rows = loss.vms.iter().map(|vm| row(vm, &names)).collect();
                return output::table(
                    COLUMNS,
                    rows,
                    &format!("Host {name} runs no virtual machines.", name = names.of(loss.host)),
                );
            }
            Ha::Show => context.ask(&HA, ())?,
            Ha::Disarm { time } => disarm(time.as_secs())?,
            Ha::Set { takeover } => {
                context.send(&CHANGE_HA, (), &ChangeHa { takeover_seconds: takeover.as_secs() })?
            }
            Ha::Arm => disarm(0)?,
        };

        if context.json() {
            return output::json(&status);
        }
        let covered = domain::covered_failure(domain::promise_if_spreading(context).as_ref());
        output::line(&text(&status, covered, &names))
    }
}

const COLUMNS: [&str; 3] = ["VM", "RESTARTS", "REASON"];

fn row(vm: &VmRelocation, names: &HostNames) -> [String; 3] {
    let starts = vm.to.map_or_else(|| "no".to_owned(), |to| format!("on {}", names.of(to)));
    [vm.vm.clone(), starts, crate::maintenance::remark(vm)]
}

fn domain_text(loss: &DomainLoss, names: &HostNames) -> String {
    let control = if loss.keeps_majority { "keeps its majority" } else { "has no majority" };
    let volumes = match loss.stopped_volumes.is_empty() {
        true => "all continue".into(),
        false => format!("these stop: {}", holdfast_types::text::name_some(&loss.stopped_volumes, 20)),
    };
    let mut facts = vec![("hosts", loss.hosts.join(", ")), ("control", control.into()), ("volumes", volumes)];
    for caveat in &loss.caveats {
        facts.push(("warning", format!("the loss may be worse, because {}; {}", caveat.text, caveat.advice)));
    }

    let vms = match loss.vms.is_empty() {
        true => "These hosts run no virtual machines.".into(),
        false => output::table_text(COLUMNS, loss.vms.iter().map(|vm| row(vm, names)).collect()),
    };
    format!("{}\n\n{vms}", output::fields(9, &facts))
}

fn text(status: &HaStatus, covered: &str, names: &HostNames) -> String {
    let mut lines = vec![match status.disarmed_until_ms {
        Some(until) => {
            format!("Disarmed until {}: VMs of a failed host are not restarted.", output::time(until))
        }
        None => "Armed: VMs of a failed host restart on other hosts while the control plane has a majority."
            .into(),
    }];
    lines.push(format!("The takeover time is {} s.", status.takeover_seconds));

    if status.is_shut_down {
        lines.push("No VM restarts until the cluster resumes after its shutdown.".into());
    } else if status.failure_loses_majority {
        lines.push("If a host fails now, the control plane has no majority, and no VM restarts.".into());
    } else if status.unprotected_vms.is_empty() {
        lines.push(format!("There is capacity to restart the VMs of {covered}."));
    }

    for loss in &status.unprotected_vms {
        let vms: Vec<String> = loss.vms.iter().map(|vm| output::printable(&vm.vm)).collect();
        let host = names.of(loss.host);
        lines.push(format!(
            "If {host} fails, these VMs cannot restart: {} (`holdfast ha what-if {host}`)",
            vms.join(", ")
        ));
    }
    lines.join("\n")
}
