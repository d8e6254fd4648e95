//! Measures the current load of this host and its VMs, and asks other hosts for theirs.
//!
//! A host keeps only its last measurement, in memory, and sends it only on request (docs/design/alarms.md#load).

use holdfast_api::summary::{DiskLoad, LiveHost, Load};
use holdfast_cluster::{ClusterMap, Vm};
use holdfast_engine::gateway::traffic::{Traffic, VolumeTraffic};
use holdfast_host::Shared;
use holdfast_host::rpc::host_requests;
use holdfast_recorder::HostReading;
use holdfast_types::{HostId, ProcessId, VolumeId};
use holdfast_vms::LocalVms;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

host_requests! {
    GetLoad {} -> HostLoad;
}

const INTERVAL: Duration = Duration::from_secs(5);
/// Age from which a measurement is outdated.
const MAX_AGE: Duration = Duration::from_secs(20);
/// Wait from which a request counts as stalled. The mean of the completed requests would hide it.
const STALL: holdfast_types::Duration = holdfast_types::Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A host's answer about its own load and that of its VMs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostLoad {
    pub host: LiveHost,
    /// The load of each VM process, by the ID that it has in the cluster map.
    pub processes: BTreeMap<u64, Load>,
    /// The requests of the volumes that were used through this host, by their IDs. `None` without a measurement.
    #[serde(default)]
    volumes: Option<BTreeMap<u64, VolumeLoad>>,
}

/// The requests of one volume, per second.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct VolumeLoad {
    requests: f64,
    bytes: f64,
    /// The part of `requests` that QEMU does not limit.
    discards: f64,
    /// The bytes of the last [`Zeroing`], spread over the time since then.
    zeroed_bytes: f64,
    /// The sum of the requests' times, in microseconds.
    time_us: f64,
    /// The wait of the oldest request so far, if it is stalled.
    stall_us: Option<u64>,
}

impl HostLoad {
    /// Returns the load of the disks of a VM that runs in `process` on this host, if it was measured.
    pub fn disk_load(&self, vm: &Vm, process: ProcessId) -> Option<DiskLoad> {
        let volumes = self.volumes.as_ref().filter(|_| self.processes.contains_key(&process.0))?;
        let mut total = VolumeLoad::default();
        let mut at_limit = false;
        for disk in &vm.spec.disks {
            let load = volumes.get(&disk.volume.0).copied().unwrap_or_default();
            let limited_requests = load.requests - load.discards;
            let limited_bytes = load.bytes + load.zeroed_bytes;
            at_limit |= disk.limits.are_reached_by(limited_requests as u64, limited_bytes as u64);

            total.requests += load.requests;
            total.bytes += load.bytes;
            total.time_us += load.time_us;
            total.stall_us = total.stall_us.max(load.stall_us);
        }

        let mean_us = (total.requests > 0.0).then(|| (total.time_us / total.requests) as u64);
        let latency_us = mean_us.max(total.stall_us);
        Some(DiskLoad {
            iops: total.requests.ceil() as u64,
            bandwidth: total.bytes as u64,
            latency_us,
            at_limit,
        })
    }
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
    /// `None` if the data path did not answer.
    volumes: Option<BTreeMap<VolumeId, VolumeReading>>,
}

#[derive(Clone, Copy, Default)]
struct VolumeReading {
    traffic: VolumeTraffic,
    stall_us: Option<u64>,
    last_zeroing: Option<Zeroing>,
}

/// The ranges that a client zeroed between two readings. QEMU passes such a request at once, and then holds the disk's
/// other requests back for as long as writing the range would have taken. The disk looks idle meanwhile.
#[derive(Clone, Copy)]
struct Zeroing {
    bytes: u64,
    /// The time of the earlier reading.
    since: Instant,
}

async fn read_volumes(shared: &Shared) -> Option<BTreeMap<VolumeId, VolumeReading>> {
    let traffic = shared.data.status().await?.traffic.into_iter();
    let mut volumes = BTreeMap::from_iter(
        traffic.map(|(id, traffic)| (id, VolumeReading { traffic, ..Default::default() })),
    );

    let now = holdfast_data::boot_time();
    for (id, began) in shared.data.oldest_requests().await {
        let waited = now.since(began);
        if waited >= STALL {
            volumes.entry(id).or_default().stall_us = Some(waited.as_micros());
        }
    }
    Some(volumes)
}

struct ProcessReading {
    cpus: u16,
    cpu_ms: u64,
    memory_used: u64,
}

impl Reading {
    fn take(vms: &LocalVms, volumes: Option<BTreeMap<VolumeId, VolumeReading>>) -> Self {
        let at = Instant::now();
        let processes = vms.all().into_iter().flatten().filter_map(|process| {
            let cpu_ms = process.load()?.cpu_ms;
            let memory_used = process.resident_bytes()?;
            let launch = process.launch();
            Some((launch.process, ProcessReading { cpus: launch.cpus, cpu_ms, memory_used }))
        });
        Self { at, host: HostReading::take(), processes: processes.collect(), volumes }
    }

    /// Notes the zeroing since the previous reading, or keeps the one before that.
    fn note_zeroing_since(&mut self, before: &Self) {
        let Some(earlier) = &before.volumes else { return };
        for (id, now) in self.volumes.iter_mut().flatten() {
            let VolumeReading { traffic, last_zeroing, .. } = earlier.get(id).copied().unwrap_or_default();
            let bytes = now.traffic.zeroed_bytes.saturating_sub(traffic.zeroed_bytes);
            now.last_zeroing =
                if bytes > 0 { Some(Zeroing { bytes, since: before.at }) } else { last_zeroing };
        }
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

    fn volumes_since(&self, before: &Self) -> Option<BTreeMap<u64, VolumeLoad>> {
        let seconds = self.at.duration_since(before.at).as_secs_f64();
        let earlier = before.volumes.as_ref()?;
        let loads = self.volumes.as_ref()?.iter().map(|(id, now)| {
            let before = earlier.get(id).copied().unwrap_or_default();
            let rate = |counter: fn(&Traffic) -> u64| {
                let sum = |traffic: &VolumeTraffic| counter(&traffic.reads) + counter(&traffic.writes);
                sum(&now.traffic).saturating_sub(sum(&before.traffic)) as f64 / seconds
            };
            let spread = |it: Zeroing| it.bytes as f64 / self.at.duration_since(it.since).as_secs_f64();
            let load = VolumeLoad {
                requests: rate(|it| it.requests),
                bytes: rate(|it| it.bytes),
                discards: now.traffic.discards.saturating_sub(before.traffic.discards) as f64 / seconds,
                zeroed_bytes: now.last_zeroing.map_or(0.0, spread),
                time_us: rate(|it| it.time.as_micros()),
                stall_us: now.stall_us,
            };
            (id.0, load)
        });

        let is_used =
            |load: &VolumeLoad| load.requests > 0.0 || load.zeroed_bytes > 0.0 || load.stall_us.is_some();
        Some(loads.filter(|(_, load)| is_used(load)).collect())
    }
}

/// The last two readings of this host, the older one first.
#[derive(Default)]
pub struct LoadMeter(watch::Sender<[Option<Reading>; 2]>);

impl LoadMeter {
    /// Takes readings until the host stops.
    pub async fn run(self: Arc<Self>, shared: Arc<Shared>, vms: Arc<LocalVms>) -> anyhow::Result<()> {
        loop {
            let volumes = timeout(REPLY_TIMEOUT, read_volumes(&shared)).await.ok().flatten();
            let vms = vms.clone();
            // A read of /proc can wait for a process that hangs in the kernel.
            self.push(spawn_blocking(move || Reading::take(&vms, volumes)).await?);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn push(&self, mut reading: Reading) {
        if let [_, Some(before)] = &*self.0.borrow() {
            reading.note_zeroing_since(before);
        }
        self.0.send_modify(|[older, newer]| *older = newer.replace(reading));
    }

    pub fn current(&self, now: Instant) -> HostLoad {
        let (load, processes, volumes) = match &*self.0.borrow() {
            [Some(older), Some(newer)] if now.duration_since(newer.at) < MAX_AGE => {
                (newer.host_since(older), newer.processes_since(older), newer.volumes_since(older))
            }
            _ => Default::default(),
        };
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let host = LiveHost { version: env!("CARGO_PKG_VERSION").into(), kernel: kernel.trim().into(), load };
        HostLoad { host, processes, volumes }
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
        meter.push(Reading { at: start, host: None, processes: [process(1, 1000)].into(), volumes: None });
        let at = start + Duration::from_secs(5);
        meter.push(Reading {
            at,
            host: None,
            processes: [process(1, 6000), process(2, 500)].into(),
            volumes: None,
        });
        assert_eq!(
            meter.current(at).processes,
            BTreeMap::from([(1, Load { cpu_percent: 25, memory_used: 9 })])
        );
        assert!(meter.current(at + MAX_AGE).processes.is_empty());
    }

    #[test]
    fn the_load_of_a_vm_adds_up_its_disks_and_tells_if_one_is_at_its_limit() {
        let meter = LoadMeter::default();
        let start = Instant::now();
        let read = |seconds: u64, stall_us| {
            let traffic = |requests: u64, micros: u64| {
                let time = holdfast_types::Duration::from_micros(requests * seconds * micros);
                let reads = Traffic { requests: requests * seconds, bytes: requests * seconds * 4096, time };
                let traffic = VolumeTraffic { reads, writes: reads, ..Default::default() };
                VolumeReading { traffic, stall_us, last_zeroing: None }
            };
            let volumes = [(1, traffic(50, 100)), (2, traffic(150, 500)), (3, traffic(999, 999))];
            meter.push(Reading {
                at: start + Duration::from_secs(seconds),
                host: None,
                processes: [(7, ProcessReading { cpus: 1, cpu_ms: 0, memory_used: 0 })].into(),
                volumes: Some(volumes.map(|(id, traffic)| (VolumeId(id), traffic)).into()),
            });
        };
        read(5, None);
        read(10, None);

        let load = |first_limit: u64, process: u64| {
            let disk = |(volume, iops)| {
                let limits = holdfast_settings::DiskLimits { iops, bandwidth: 0 };
                holdfast_cluster::VmDisk { volume: VolumeId(volume), limits, ..Default::default() }.into()
            };
            let mut vm = Vm::default();
            vm.spec.make_mut().disks = [(1, first_limit), (2, 0)].map(disk).into();
            meter.current(start).disk_load(&vm, ProcessId(process))
        };
        let expected = DiskLoad { iops: 400, bandwidth: 400 * 4096, latency_us: Some(400), at_limit: false };
        assert_eq!(load(200, 7), Some(expected), "the limit is that of one disk");
        assert_eq!(load(105, 7), Some(DiskLoad { at_limit: true, ..expected }));
        assert_eq!(load(0, 8), None, "a process that has just begun was not measured");

        read(15, Some(9_000_000));
        assert_eq!(
            load(0, 7),
            Some(DiskLoad { latency_us: Some(9_000_000), ..expected }),
            "a stall is not hidden"
        );
    }

    #[test]
    fn zeroing_counts_towards_a_limit_until_it_is_paid_off_and_discards_never_do() {
        let mut vm = Vm::default();
        let limits = holdfast_settings::DiskLimits { iops: 100, bandwidth: 10 << 20 };
        let disk = holdfast_cluster::VmDisk { volume: VolumeId(1), limits, ..Default::default() };
        vm.spec.make_mut().disks = [disk.into()].into();

        let meter = LoadMeter::default();
        let start = Instant::now();
        // Each step has its second, the discards and the zeroed MiB so far, and whether the disk is at its limit.
        let steps = [
            (0, 0, 0, None),
            (5, 9000, 0, Some(false)),
            (10, 9000, 300, Some(true)),
            (30, 9000, 300, Some(true)),
            (45, 9000, 300, Some(false)),
        ];
        for (second, discards, zeroed_mib, expected) in steps {
            let writes = Traffic { requests: discards, ..Default::default() };
            let traffic =
                VolumeTraffic { writes, discards, zeroed_bytes: zeroed_mib << 20, ..Default::default() };
            let at = start + Duration::from_secs(second);
            meter.push(Reading {
                at,
                host: None,
                processes: [(7, ProcessReading { cpus: 1, cpu_ms: 0, memory_used: 0 })].into(),
                volumes: Some([(VolumeId(1), VolumeReading { traffic, ..Default::default() })].into()),
            });

            let load = meter.current(at).disk_load(&vm, ProcessId(7));
            assert_eq!(load.map(|load| load.at_limit), expected, "after {second} s");
        }
    }
}
