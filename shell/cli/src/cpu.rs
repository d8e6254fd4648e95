//! `holdfast cpu`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::cpu::{CPUS, CpuBaseline, Cpus, HostHardware, UPDATE_CPU_BASELINES};
use holdfast_api::size::show;
use std::collections::BTreeSet;

/// Show the hosts' CPUs, and set the model that guests get by default
#[derive(Subcommand)]
pub enum Cpu {
    /// Show each host's CPU, the baseline, and the hosts that limit it
    #[command(after_help = "Examples:
  holdfast cpu show
  holdfast --json cpu show | jq '.hosts[].models'")]
    Show,
    /// Raise or lower the baseline to the best model that all hosts can run now
    #[command(after_help = "Examples:
  holdfast cpu update

Running guests keep their CPU until they are stopped and started.")]
    Update,
}

impl Cpu {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let (cpus, note) = match self {
            Cpu::Show => (context.ask(&CPUS, ())?, ""),
            Cpu::Update => (
                context.ask(&UPDATE_CPU_BASELINES, ())?,
                "\nRunning guests keep their CPU until they are stopped and started.",
            ),
        };
        output::done(context.json(), &cpus, &(text(&cpus) + note))
    }
}

fn text(cpus: &Cpus) -> String {
    let row = |host: &HostHardware| {
        let kvm = if host.kvm { "yes" } else { "no" };
        [
            host.name.clone(),
            host.cpus.to_string(),
            show(host.memory),
            kvm.into(),
            output::or_dash(host.models.first()),
            host.processor.clone(),
        ]
    };
    let table = output::table_text(
        ["HOST", "CPUS", "MEMORY", "KVM", "BEST MODEL", "PROCESSOR"],
        cpus.hosts.iter().map(row).collect(),
    );

    let mut rows = Vec::from_iter(cpus.baselines.iter().flat_map(baseline_rows));
    rows.extend(
        cpus.hosts.iter().filter_map(|host| {
            Some(("below it", format!("{} {}", host.name, host.below_baseline.as_ref()?)))
        }),
    );
    let models = BTreeSet::from_iter(cpus.hosts.iter().flat_map(|host| &host.models).map(String::as_str));
    rows.push(("all models", Vec::from_iter(models).join(", ")));
    format!("{table}\n\n{}", output::fields(12, &rows))
}

fn baseline_rows(
    CpuBaseline { vendor, model, flags, after_update, limited_by }: &CpuBaseline,
) -> Vec<(&'static str, String)> {
    let flags = String::from_iter(flags.iter().map(|flag| format!(" +{flag}")));
    let mut rows = vec![("baseline", format!("{model}{flags} ({vendor})"))];
    rows.extend((!limited_by.is_empty()).then(|| ("limited by", limited_by.join(", "))));
    rows.extend(after_update.iter().map(|model| {
        (
            "outdated",
            format!("`holdfast cpu update` would choose {model}, with the flags that all hosts have"),
        )
    }));
    rows
}
