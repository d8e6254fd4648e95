//! Records this host's initiator I/O and VM load in the flight recorder once per minute.
//!
//! All hosts sample on the full minute of their wall clock, so that their records can be added up.

use holdfast_engine::gateway::traffic::VolumeTraffic;
use holdfast_host::{Shared, unix_ms};
use holdfast_qemu::Load;
use holdfast_recorder::{Io, MINUTE_MS, RecordData, VmLoad, VmUse, VolumeUse};
use holdfast_types::{VmId, VolumeId};
use holdfast_vms::LocalVms;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

/// Maximum number of volumes or VMs that fit into one flight recorder record.
const MAX_PER_NOTE: usize = 32;
/// Capacity of the queue to the flight recorder. Each entry holds the usage records of one minute.
pub const QUEUE_LEN: usize = 8;

/// A snapshot of the cumulative usage counters.
#[derive(Default)]
struct Totals {
    volumes: BTreeMap<VolumeId, VolumeTraffic>,
    /// VM load by process ID, because the counters start from zero in each new QEMU process. `None` until the
    /// daemon has scanned the host for running VMs.
    vms: Option<BTreeMap<u64, (VmId, Load)>>,
}

/// Sends usage records to the flight recorder every minute until the host stops.
pub async fn record(
    shared: Arc<Shared>,
    vms: Arc<LocalVms>,
    recorder: SyncSender<Vec<RecordData>>,
) -> anyhow::Result<()> {
    let mut before = totals(&shared, &vms).await;
    loop {
        let minute = unix_ms() / MINUTE_MS;
        // Sleep until the next full minute. Loop because the wall clock may be adjusted during the sleep.
        while unix_ms() / MINUTE_MS == minute {
            tokio::time::sleep(Duration::from_millis(MINUTE_MS - unix_ms() % MINUTE_MS)).await;
        }
        let now = totals(&shared, &vms).await;
        // The recorder may not be running; ignore the error.
        let _ = recorder.try_send(notes(minute, &before, &now));
        before = now;
    }
}

async fn totals(shared: &Shared, vms: &LocalVms) -> Totals {
    let status = shared.data.status().await;
    let map = shared.map();
    let load = |process: Arc<holdfast_qemu::Process>| {
        let launch = process.launch();
        let vm = map.vms.values().find(|vm| vm.uuid == launch.uuid)?;
        Some((launch.process, (vm.id, process.load()?)))
    };
    Totals {
        volumes: status.map(|status| status.traffic.into_iter().collect()).unwrap_or_default(),
        vms: vms.all().map(|all| all.into_iter().filter_map(load).collect()),
    }
}

/// Builds the flight recorder records for the usage between two snapshots.
fn notes(minute: u64, before: &Totals, now: &Totals) -> Vec<RecordData> {
    let volumes = now.volumes.iter().filter_map(|(volume, now)| {
        let before = before.volumes.get(volume).copied().unwrap_or_default();
        let since = |counter: fn(&VolumeTraffic) -> u64| counter(now).saturating_sub(counter(&before));
        let io = Io {
            reads: since(|t| t.reads.requests),
            writes: since(|t| t.writes.requests),
            read_bytes: since(|t| t.reads.bytes),
            written_bytes: since(|t| t.writes.bytes),
            read_us: since(|t| t.reads.time.as_micros()),
            write_us: since(|t| t.writes.time.as_micros()),
        };
        (io != Io::default()).then_some(VolumeUse { volume: volume.0, io })
    });

    // Record no VM load if `before.vms` is `None`. Without earlier counters to subtract, a VM that outlived a
    // daemon restart would show all its past load in this minute.
    let mut vms = Vec::new();
    if let Some(earlier_vms) = &before.vms {
        for (process, (vm, now)) in now.vms.iter().flatten() {
            let before = earlier_vms.get(process).map(|(_, load)| *load).unwrap_or_default();
            let load = VmLoad {
                cpu_ms: now.cpu_ms.saturating_sub(before.cpu_ms),
                received_bytes: now.received_bytes.saturating_sub(before.received_bytes),
                sent_bytes: now.sent_bytes.saturating_sub(before.sent_bytes),
            };
            vms.push(VmUse { vm: vm.0, load });
        }
    }

    let volumes: Vec<_> = volumes.collect();
    let mut notes: Vec<RecordData> = volumes
        .chunks(MAX_PER_NOTE)
        .map(|uses| RecordData::Volumes { minute, uses: uses.to_vec() })
        .collect();
    if notes.is_empty() {
        // Write an empty record to distinguish an idle minute from a minute without data.
        notes.push(RecordData::Volumes { minute, uses: Vec::new() });
    }
    notes.extend(vms.chunks(MAX_PER_NOTE).map(|uses| RecordData::Vms { minute, uses: uses.to_vec() }));
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_engine::gateway::traffic::Traffic;

    #[test]
    fn each_minute_records_the_usage_since_the_previous_one() {
        let volume = |requests| {
            let reads = Traffic { requests, ..Traffic::default() };
            VolumeTraffic { reads, ..VolumeTraffic::default() }
        };
        let vm = |cpu_ms| (VmId(5), Load { cpu_ms, ..Load::default() });
        let totals = |volumes: &[(u64, u64)], vms: &[(u64, u64)]| Totals {
            volumes: volumes.iter().map(|(id, reads)| (VolumeId(*id), volume(*reads))).collect(),
            vms: Some(vms.iter().map(|(process, cpu_ms)| (*process, vm(*cpu_ms))).collect()),
        };

        let before = totals(&[(1, 10), (2, 7)], &[(40, 900)]);
        let now = totals(&[(1, 25), (2, 7)], &[(40, 930), (41, 50)]);

        let io = Io { reads: 15, ..Io::default() };
        let uses = |cpu_ms| VmUse { vm: 5, load: VmLoad { cpu_ms, ..VmLoad::default() } };
        let expected = [
            RecordData::Volumes { minute: 3, uses: vec![VolumeUse { volume: 1, io }] },
            RecordData::Vms { minute: 3, uses: vec![uses(30), uses(50)] },
        ];
        assert_eq!(notes(3, &before, &now), expected);

        let found = notes(3, &Totals::default(), &now);
        assert!(!found.iter().any(|note| matches!(note, RecordData::Vms { .. })), "{found:?}");

        let idle = notes(4, &totals(&[], &[]), &totals(&[], &[]));
        assert_eq!(idle, [RecordData::Volumes { minute: 4, uses: vec![] }]);
    }
}
