//! Measures which recovery points hold space on this host's disks that are short of it, and reports them.

use super::queries;
use holdfast_cluster::{ClusterMap, Command, Disk, DiskCommand, Reclaimable};
use holdfast_host::Shared;
use holdfast_store::Usage;
use holdfast_types::EXTENT_BYTES;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Minimum pause between two measurements.
const INTERVAL: Duration = Duration::from_secs(10);
/// Length of the pause after a measurement, as a multiple of its duration. A measurement reads the metadata of every
/// segment on the disk that has a recovery point.
const REST_FACTOR: u32 = 10;

/// Reports until the host stops.
pub async fn report(shared: Arc<Shared>) -> anyhow::Result<()> {
    loop {
        let began = Instant::now();
        let map = shared.map();
        for disk in map.disks.values().filter(|disk| disk.host == shared.host) {
            let items = measure(&shared, &map, disk).await;
            if shared.map().disks.get(&disk.id).is_some_and(|known| *known.reclaimable != items) {
                let command = DiskCommand::ReportReclaimable { disk: disk.id, items };
                if let Err(error) = shared.control.propose(Command::Disk(command)).await {
                    tracing::debug!(%error, "cannot report what holds a disk's space; will retry");
                }
            }
        }
        sleep(INTERVAL.max(began.elapsed() * REST_FACTOR)).await;
    }
}

async fn measure(shared: &Shared, map: &ClusterMap, disk: &Disk) -> Vec<Reclaimable> {
    if !disk.serves() || disk.shortfall(disk.free) == 0 {
        return Vec::new();
    }
    let disks = shared.data.disk_status().await.map(|status| status.disks).unwrap_or_default();
    if !disks.iter().any(|(id, _, usage)| *id == disk.id && lacks_extents(disk, usage)) {
        return Vec::new();
    }
    let usage = queries::segment_usage(shared, map.segments_with_recovery_points(disk.id)).await;
    map.sum_reclaimable(&usage)
}

/// Returns true if the disk's own extents are used up. It also reports no free space while the file system or thin
/// pool below it is full, but no deletion helps then.
fn lacks_extents(disk: &Disk, usage: &Usage) -> bool {
    let free = usage.extents_for_new_data * EXTENT_BYTES as u64;
    usage.extents_total > 0 && !usage.is_backing_full && disk.shortfall(free) > 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::DiskState;
    use holdfast_types::{DiskId, DiskIncarnation, HostId};

    #[test]
    fn a_full_file_system_below_an_empty_disk_is_no_shortage() {
        let disk = Disk {
            id: DiskId(1),
            host: HostId(1),
            incarnation: DiskIncarnation(1),
            state: DiskState::Full,
            size: 1 << 30,
            free: 0,
            path: "/d".into(),
            boot_nonce: 1,
            pool: "default".into(),
            slow: false,
            is_evacuating: false,
            wear: Default::default(),
            reclaimable: Default::default(),
            journal: None,
            errors: Default::default(),
            encryption: None,
        };
        let usage = |is_backing_full| Usage { extents_total: 900, is_backing_full, ..Usage::default() };
        assert!(!lacks_extents(&disk, &usage(true)));
        assert!(!lacks_extents(&disk, &Usage::default()), "the disk is not open yet");
        assert!(lacks_extents(&disk, &usage(false)));
    }
}
