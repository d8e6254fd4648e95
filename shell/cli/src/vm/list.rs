//! `holdfast vm ls`.

use super::state_text;
use crate::failure::Failure;
use crate::global::Context;
use crate::output::{self, or_dash};
use crate::summary::span_text;
use clap::{Args, ValueEnum};
use holdfast_api::size;
use holdfast_api::summary::{Protection, VM_SUMMARIES, VmSummary};
use holdfast_api::vms::{VMS, Vm, VmState};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The options that filter and sort the list.
#[derive(Args)]
pub struct List {
    /// List only the virtual machines that have one of these tags
    #[arg(long, visible_alias = "tag", value_name = "TAG,...", value_delimiter = ',')]
    tags: Vec<String>,
    /// Sort by this column instead of the name; iops, bandwidth and latency show the load of the disks
    #[arg(long, value_name = "COLUMN")]
    sort: Option<Order>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Order {
    /// The busiest first
    Cpu,
    /// The largest use first
    Memory,
    /// The latest start first
    Uptime,
    /// The oldest backup first
    Backup,
    /// The most disk requests first
    Iops,
    /// The most bytes to and from the disks first
    Bandwidth,
    /// The slowest disk requests first
    Latency,
}

#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    vm: Vm,
    /// `None` if the VM was deleted between the two requests.
    summary: Option<VmSummary>,
}

impl List {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let mut vms = context.all_pages(&VMS, ())?;
        vms.retain(|vm| self.tags.is_empty() || self.tags.iter().any(|tag| vm.tags.contains(tag)));
        let answer = context.ask(&VM_SUMMARIES, ())?;
        let mut summaries = BTreeMap::from_iter(answer.vms.into_iter().map(|summary| (summary.id, summary)));
        let mut all =
            Vec::from_iter(vms.into_iter().map(|vm| Listed { summary: summaries.remove(&vm.id), vm }));
        let load = |it: &Listed| it.summary.as_ref()?.load;
        let disks = |it: &Listed| it.summary.as_ref()?.disk_load;
        match self.sort {
            None => {}
            Some(Order::Cpu) => all.sort_by_key(|it| Reverse(load(it).map(|load| load.cpu_percent))),
            Some(Order::Memory) => all.sort_by_key(|it| Reverse(load(it).map(|load| load.memory_used))),
            Some(Order::Uptime) => all.sort_by_key(|it| Reverse(it.vm.started_ms)),
            Some(Order::Backup) => all.sort_by_key(|it| it.summary.as_ref()?.last_backup_ms),
            Some(Order::Iops) => all.sort_by_key(|it| Reverse(disks(it).map(|load| load.iops))),
            Some(Order::Bandwidth) => all.sort_by_key(|it| Reverse(disks(it).map(|load| load.bandwidth))),
            Some(Order::Latency) => all.sort_by_key(|it| Reverse(disks(it).map(|load| load.latency_us))),
        }
        if context.json() {
            return output::json(&all);
        }
        let empty = "No virtual machines; `holdfast vm run IMAGE NAME` creates one.";
        let empty = if self.tags.is_empty() { empty } else { "No virtual machine has such a tag." };
        if matches!(self.sort, Some(Order::Iops | Order::Bandwidth | Order::Latency)) {
            return output::table(DISK_COLUMNS, all.iter().map(disk_row).collect(), empty);
        }
        output::table(COLUMNS, all.iter().map(|it| row(it, answer.at_ms)).collect(), empty)
    }
}

const COLUMNS: [&str; 10] =
    ["NAME", "STATE", "HOST", "CPU", "MEMORY", "UPTIME", "ADDRESS", "TAGS", "BACKUP", "REASON"];

fn row(Listed { vm, summary }: &Listed, now_ms: u64) -> [String; 10] {
    let load = summary.as_ref().and_then(|summary| summary.load);
    let since = |at_ms: u64| span_text(now_ms.saturating_sub(at_ms) / 1000);
    let backup = summary.as_ref().map(|summary| match (summary.last_backup_ms.map(since), summary.backup) {
        (Some(age), Protection::Current) => format!("{age} old"),
        (Some(age), state) => format!("{age} old, {}", output::api_name(&state)),
        (None, state) => output::api_name(&state),
    });
    let is_up = !matches!(vm.state, VmState::Unknown | VmState::Pending);

    [
        vm.name.clone(),
        state_text(vm.state),
        or_dash(vm.host_name.as_ref()),
        format!("{} of {}", or_dash(load.map(|load| format!("{} %", load.cpu_percent))), vm.settings.cpus),
        format!(
            "{} of {}",
            or_dash(load.map(|load| size::show(load.memory_used))),
            size::show(vm.settings.memory)
        ),
        or_dash(vm.started_ms.filter(|_| is_up).map(since)),
        or_dash(vm.interfaces.iter().find_map(|interface| interface.addresses.first())),
        or_dash((!vm.tags.is_empty()).then(|| vm.tags.join(","))),
        or_dash(backup),
        vm.reason.clone().unwrap_or_default(),
    ]
}

const DISK_COLUMNS: [&str; 7] = ["NAME", "STATE", "HOST", "IOPS", "BANDWIDTH", "LATENCY", "LIMITS"];

fn disk_row(Listed { vm, summary }: &Listed) -> [String; 7] {
    let load = summary.as_ref().and_then(|summary| summary.disk_load);
    let limits = vm.disks.iter().filter_map(|disk| Some(format!("{}: {}", disk.volume, disk.limits_text()?)));
    let reached = if load.is_some_and(|load| load.at_limit) { "one is reached; " } else { "" };

    [
        vm.name.clone(),
        state_text(vm.state),
        or_dash(vm.host_name.as_ref()),
        or_dash(load.map(|load| load.iops)),
        or_dash(load.map(|load| format!("{}/s", size::show(load.bandwidth)))),
        or_dash(load.and_then(|load| load.latency_us).map(|micros| format!("{:.1} ms", micros as f64 / 1e3))),
        format!("{reached}{}", Vec::from_iter(limits).join("; ")),
    ]
}
