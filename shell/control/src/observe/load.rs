//! Measures the current load of this host and its VMs, and asks other hosts for theirs.
//!
//! A host keeps only its last measurement, in memory, and sends it only on request (docs/decisions/0120).

use crate::Shared;
use crate::rpc::host_requests;
use crate::vms::LocalVms;
use holdfast_api::summary::{LiveHost, Load};
use holdfast_cluster::ClusterMap;
use holdfast_recorder::HostReading;
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::spawn_blocking;

host_requests! {
    GetLoad {} -> HostLoad;
}

const INTERVAL: Duration = Duration::from_secs(5);
/// Age from which a measurement is outdated.
const MAX_AGE: Duration = Duration::from_secs(20);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A host's answer about its own load and that of its VMs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostLoad {
    pub host: LiveHost,
    /// The load of each VM process, by the ID that it has in the cluster map.
    pub processes: BTreeMap<u64, Load>,
}

/// Returns the load of those `hosts` that answer.
pub async fn ask(shared: &Shared, map: &ClusterMap, hosts: BTreeSet<HostId>) -> BTreeMap<HostId, HostLoad> {
    shared.peers.ask_hosts(map, hosts, REPLY_TIMEOUT, |_| GetLoad {}, Some).await.answered
}

/// The counters of the host and its VM processes at one moment.
struct Reading {
    at: Instant,
    host: Option<HostReading>,
    processes: BTreeMap<u64, ProcessReading>,
}

struct ProcessReading {
    cpus: u16,
    cpu_ms: u64,
    memory_used: u64,
}

impl Reading {
    fn take(vms: &LocalVms) -> Self {
        let at = Instant::now();
        let processes = vms.all().into_iter().flatten().filter_map(|process| {
            let cpu_ms = process.load()?.cpu_ms;
            let memory_used = process.resident_bytes()?;
            let launch = process.launch();
            Some((launch.process, ProcessReading { cpus: launch.cpus, cpu_ms, memory_used }))
        });
        Self { at, host: HostReading::take(), processes: processes.collect() }
    }

    fn host_since(&self, before: &Self) -> Option<Load> {
        let host = self.host?;
        Some(Load { cpu_percent: host.cpu_percent_since(&before.host?)?, memory_used: host.memory_used })
    }

    fn processes_since(&self, before: &Self) -> BTreeMap<u64, Load> {
        let passed_ms = self.at.duration_since(before.at).as_millis() as u64;
        let loads = self.processes.iter().filter_map(|(id, now)| {
            let used_ms = now.cpu_ms.saturating_sub(before.processes.get(id)?.cpu_ms);
            // QEMU's own threads can take a process beyond the time of its virtual CPUs.
            let cpu_percent = (used_ms * 100).checked_div(passed_ms * u64::from(now.cpus))?.min(100);
            Some((*id, Load { cpu_percent, memory_used: now.memory_used }))
        });
        loads.collect()
    }
}

/// The last two readings of this host, the older one first.
#[derive(Default)]
pub struct LoadMeter(watch::Sender<[Option<Reading>; 2]>);

impl LoadMeter {
    /// Takes readings until the host stops.
    pub async fn run(self: Arc<Self>, vms: Arc<LocalVms>) -> anyhow::Result<()> {
        loop {
            let vms = vms.clone();
            // A read of /proc can wait for a process that hangs in the kernel.
            self.push(spawn_blocking(move || Reading::take(&vms)).await?);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn push(&self, reading: Reading) {
        self.0.send_modify(|[older, newer]| *older = newer.replace(reading));
    }

    pub(crate) fn current(&self, now: Instant) -> HostLoad {
        let (load, processes) = match &*self.0.borrow() {
            [Some(older), Some(newer)] if now.duration_since(newer.at) < MAX_AGE => {
                (newer.host_since(older), newer.processes_since(older))
            }
            _ => Default::default(),
        };
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let host = LiveHost { version: env!("CARGO_PKG_VERSION").into(), kernel: kernel.trim().into(), load };
        HostLoad { host, processes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vm_has_a_load_only_after_two_readings_and_only_while_they_are_fresh() {
        let meter = LoadMeter::default();
        let start = Instant::now();
        let process = |id, cpu_ms| (id, ProcessReading { cpus: 4, cpu_ms, memory_used: 9 });
        meter.push(Reading { at: start, host: None, processes: [process(1, 1000)].into() });
        let at = start + Duration::from_secs(5);
        meter.push(Reading { at, host: None, processes: [process(1, 6000), process(2, 500)].into() });
        assert_eq!(
            meter.current(at).processes,
            BTreeMap::from([(1, Load { cpu_percent: 25, memory_used: 9 })])
        );
        assert!(meter.current(at + MAX_AGE).processes.is_empty());
    }
}
