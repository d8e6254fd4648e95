//! Two clusters of real daemons with several disks per host, and one fio job for each volume.

use super::report::{Comparison, Round};
use super::{Plan, ROWS, Subject, VOLUMES, Volumes, WRITTEN_MIB, thread_time};
use crate::cluster::{Cluster, Disks, NETWORKS};
use crate::error::BenchError;
use crate::row::{Measurement, Row};
use crate::{load, sparse};
use holdfast_types::SEGMENT_BYTES;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Space for a disk's journal, its metadata, and the extents that large writes are filling.
const DISK_OVERHEAD_MIB: u64 = 112;
/// Duration of the load that moves each segment's ownership to the host of its client.
const WARM_UP: Duration = Duration::from_secs(3);

/// Compares the program `new` with `old`. Without `old`, the baseline is `new` running with one shard.
pub fn measure(
    plan: Plan,
    old: Option<&Path>,
    new: &Path,
    hosts: usize,
    folder: &Path,
) -> Result<Vec<Comparison>, BenchError> {
    let copies = hosts.min(3);
    let data_mib = (plan.volumes().len() * VOLUMES * copies) as u64 * WRITTEN_MIB;
    sparse::check_space(folder, 2 * (data_mib + hosts as u64 * u64::from(plan.disks) * DISK_OVERHEAD_MIB))?;
    let start = |binary, network, shards| {
        let cluster = Cluster::start_empty(binary, folder, network, hosts, Disks::Small(plan.disks), shards)?;
        Daemons::prepare(cluster, plan)
    };
    // An old program may not know the setting `shards`.
    let baseline = start(old.unwrap_or(new), NETWORKS[0], old.is_none().then_some(1))?;
    let mut sides = [baseline, start(new, NETWORKS[1], Some(plan.shards))?];
    sides.iter_mut().try_for_each(|side| side.cluster.wait_for_writeback())?;
    plan.compare(&format!("hosts: {hosts}, copies: {copies}"), sides)
}

struct Daemons {
    cluster: Cluster,
    /// The folders of the data threads in /proc.
    threads: Vec<PathBuf>,
}

impl Daemons {
    fn prepare(mut cluster: Cluster, plan: Plan) -> Result<Self, BenchError> {
        for volumes in plan.volumes() {
            for name in volumes.names() {
                cluster.create_volume(&name, volumes.size() >> 20)?;
                let found = cluster.disks_of(&name)?;
                let wanted = volumes.segments as usize * cluster.size().min(3);
                if found != wanted {
                    return Err(BenchError::Placement { volume: name, found, wanted });
                }
            }
        }
        let mut daemons = Self { threads: data_threads(&cluster)?, cluster };
        for volumes in plan.volumes() {
            let region = volumes.region_bytes();
            let all = volumes.region_bytes() * volumes.segments;
            daemons.fio(volumes, true, &format!("--rw=write --bs=1M --zonesize={region} --io_size={all}"))?;
            if daemons.cluster.size() > 1 {
                daemons.round(volumes, ROWS[0], WARM_UP)?;
            }
        }
        Ok(daemons)
    }

    /// Runs a job on each volume, through the hosts in turn. A job goes to the next segment after `--zonesize` bytes.
    fn fio(&mut self, volumes: Volumes, write: bool, job: &str) -> Result<Measurement, BenchError> {
        let region = volumes.region_bytes();
        let gap = SEGMENT_BYTES - volumes.region_bytes();
        let job = format!(
            "{job} --size={} --zonemode=strided --zonerange={region} --zoneskip={gap}",
            volumes.size()
        );
        let hosts = (1..=self.cluster.size()).cycle();
        let urls = volumes.names().zip(hosts).map(|(name, host)| self.cluster.nbd_of(host, &name));
        load::nbd_together(urls, write, &job)
            .map_err(|error| self.cluster.check_alive().err().unwrap_or(error))
    }

    fn times(&self) -> Result<Vec<Duration>, BenchError> {
        self.threads.iter().map(|task| thread_time(task)).collect()
    }
}

impl Subject for Daemons {
    fn round(&mut self, volumes: Volumes, row: Row, time: Duration) -> Result<Round, BenchError> {
        let pattern = row.pattern();
        let kib = row.kib;
        let depth = row.depth;
        let ms = time.as_millis();
        let job = format!(
            "{pattern} --bs={kib}k --zonesize={kib}k --iodepth={depth} --time_based --runtime={ms}ms"
        );
        let before = self.times()?;
        let used = self.cluster.cpu();
        let measured = self.fio(volumes, row.write, &job)?;
        // With many disks, the stores can postpone the writeback of a whole round. That writeback belongs to the round's
        // cost.
        if row.write {
            self.cluster.wait_for_writeback()?;
        }
        let threads = self.times()?.into_iter().zip(before).map(|(now, before)| now - before).collect();
        let total = self.cluster.cpu().saturating_sub(used);
        Ok(Round { requests: measured.count, iops: measured.iops, threads, total })
    }
}

/// Finds the threads `data-N`, or `data` in a program without shards.
fn data_threads(cluster: &Cluster) -> Result<Vec<PathBuf>, BenchError> {
    let is_data = |task: &PathBuf| {
        let name = std::fs::read_to_string(task.join("comm")).unwrap_or_default();
        name.trim().split('-').next() == Some("data")
    };
    let mut threads = Vec::new();
    for pid in cluster.pids() {
        let folder = format!("/proc/{pid}/task");
        let tasks = std::fs::read_dir(&folder).map_err(BenchError::io(&folder))?;
        threads.extend(tasks.flatten().map(|task| task.path()).filter(is_data));
    }
    Ok(threads)
}
