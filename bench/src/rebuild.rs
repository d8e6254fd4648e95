//! `./x bench rebuild`: measures how fast real daemons rebuild a lost disk, and how much that delays a client.
//!
//! Each host has one throttled disk, so that the processor is not the limit. All disks hold the same amount of data, with
//! four hosts and with eight. A rebuild lasts from the first request that the broken disk refuses until the last transfer
//! of data. The cluster of eight hosts then loses a second disk while a client reads and writes.

use crate::cluster::{Cluster, Disks, VOLUME};
use crate::error::BenchError;
use crate::throttled::ThrottledDisk;
use holdfast_tests::nbd::Client;
use holdfast_types::{BLOCK_BYTES, SEGMENT_BYTES};
use serde_json::{Value, json};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::time::{Duration, Instant};

const NETWORK: &str = "127.0.11";
const MIB: u64 = 1 << 20;
/// Time without a transfer of data after which the disks count as idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Time in which the disks finish the large requests that they accepted before the client came.
const WARM_UP_SECONDS: u64 = 3;
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Measure the rebuild of a lost disk with four and eight hosts, on throttled disks (needs root)
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Options {
    /// Number of copies on each disk
    #[arg(long, default_value_t = 48, value_parser = clap::value_parser!(u64).range(3..=300))]
    copies: u64,
    /// Data in each copy, in MiB
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=64))]
    copy_mib: u64,
    /// Speed of each disk, in MiB per second
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=1000))]
    disk_speed: u64,
    /// Duration of the client's load, once without and once with a rebuild
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=3600))]
    client_seconds: u64,
}

/// A filled cluster. The daemons end before their disks are unmounted.
struct Rig {
    cluster: Cluster,
    disks: Vec<ThrottledDisk>,
    options: Options,
}

impl Rig {
    fn start(options: Options, binary: &Path, folder: &Path, hosts: u64) -> Result<Self, BenchError> {
        let size = options.copies.div_ceil(8) * SEGMENT_BYTES;
        let mount = |n| {
            let path = folder.join(format!("disk-{n}-of-{hosts}"));
            ThrottledDisk::mount(&path, size).map_err(BenchError::io(&path))
        };
        let disks: Vec<_> = (1..=hosts).map(mount).collect::<Result<_, _>>()?;
        let paths = Vec::from_iter(disks.iter().map(|disk| disk.path.as_path()));
        let mut cluster =
            Cluster::start_empty(binary, folder, NETWORK, paths.len(), Disks::Given(&paths), None)?;
        cluster.create_volume(VOLUME, options.copies * hosts / 3 * SEGMENT_BYTES / MIB)?;
        let mut rig = Self { cluster, disks, options };
        let mut client = rig.client()?;
        let data = vec![0x5a; MIB as usize];
        for start in (0..client.size()).step_by(SEGMENT_BYTES as usize) {
            (0..options.copy_mib)
                .try_for_each(|n| client.write(start + n * MIB, &data))
                .map_err(BenchError::io(VOLUME))?;
        }
        rig.wait_for_health()?;
        rig.disks.iter().for_each(|disk| disk.state().rate = Some((options.disk_speed * MIB) as f64));
        Ok(rig)
    }

    fn client(&self) -> Result<Client, BenchError> {
        Client::connect(&self.cluster.address(1), VOLUME, REPLY_TIMEOUT).map_err(BenchError::io(VOLUME))
    }

    /// Waits until the disks are idle and all copies are in sync. Returns the end of the last transfer of data.
    fn wait_for_health(&mut self) -> Result<Instant, BenchError> {
        let began = Instant::now();
        let last = || self.disks.iter().filter_map(|disk| disk.state().last_data).fold(began, Instant::max);
        loop {
            // The wait begins anew after each transfer, so only a rebuild without progress times out.
            let seen = last();
            let has_ended = |cluster: &Cluster| seen.elapsed() >= IDLE_AFTER && cluster.is_in_sync(VOLUME);
            self.cluster.wait("every copy is rebuilt", |cluster| last() != seen || has_ended(cluster))?;
            if last() == seen {
                return Ok(seen);
            }
        }
    }

    /// Breaks a host's disk, and lets the host notice the failure. Returns the time at which the host noticed it, and the
    /// number of lost copies.
    fn break_disk(&mut self, host: usize) -> Result<(Instant, u64), BenchError> {
        let volume = self.cluster.json(1, &["volume", "show", VOLUME])?;
        let is_hit = |segment: &&Value| {
            segment["copies"].as_array().into_iter().flatten().any(|copy| copy["host"] == host)
        };
        let hit = volume["segments"].as_array().into_iter().flatten().filter(is_hit);
        let hit: Vec<u64> = hit.filter_map(|segment| segment["index"].as_u64()).collect();
        let mut client = self.client()?;
        let disk = &self.disks[host - 1];
        disk.state().is_broken = true;
        client
            .write(hit.first().unwrap_or(&0) * SEGMENT_BYTES, &[1; BLOCK_BYTES])
            .map_err(BenchError::io(VOLUME))?;
        self.cluster.wait("the host notices its broken disk", |_| disk.state().refused_at.is_some())?;
        Ok((disk.state().refused_at.unwrap_or_else(Instant::now), hit.len() as u64))
    }

    fn transferred(&self) -> u64 {
        self.disks.iter().map(|disk| disk.state().bytes).sum()
    }

    /// Returns `bytes` as a fraction of the amount that the working disks can transfer in `time`.
    fn share(&self, bytes: u64, time: Duration) -> f64 {
        let working = self.disks.iter().filter(|disk| !disk.state().is_broken).count() as u64;
        bytes as f64 / (working * self.options.disk_speed * MIB) as f64 / time.as_secs_f64()
    }

    fn rebuild_idle(&mut self) -> Result<Value, BenchError> {
        let (began, copies) = self.break_disk(self.disks.len())?;
        let used = self.cluster.cpu();
        let took = self.wait_for_health()? - began;
        let mib = copies * self.options.copy_mib;
        Ok(json!({
            "lost_mib": mib,
            "seconds": took.as_secs_f64(),
            "mib_per_second": mib as f64 / took.as_secs_f64(),
            "disk_share": self.share(self.transferred(), took),
            "cores": self.cluster.cpu().saturating_sub(used).div_duration_f64(began.elapsed()),
        }))
    }

    /// Reads and writes random blocks in turn, one at a time. Returns the latencies.
    fn load(&self, seconds: u64) -> Result<Value, BenchError> {
        let mut client = self.client()?;
        let random = RandomState::new();

        let began = Instant::now();
        let before = self.transferred();
        let mut reads = Vec::new();
        let mut writes = Vec::new();
        let goes_on = || began.elapsed().as_secs() < seconds && !crate::interrupt::is_requested();

        // Even requests are reads and odd ones are writes. Send at least one of each, so that both have percentiles.
        for n in (0..).take_while(|n: &usize| *n < 2 || goes_on()) {
            let at = random.hash_one(n) % client.size() / BLOCK_BYTES as u64 * BLOCK_BYTES as u64;

            // Keep the offset within the first `copy_mib` MiB of its segment.
            let offset = at / SEGMENT_BYTES * SEGMENT_BYTES + at % (self.options.copy_mib * MIB);

            let is_read = n.is_multiple_of(2);
            let sent = Instant::now();
            if is_read {
                client.read(offset, BLOCK_BYTES).map_err(BenchError::io(VOLUME))?;
                reads.push(sent.elapsed());
            } else {
                client.write(offset, &[2; BLOCK_BYTES]).map_err(BenchError::io(VOLUME))?;
                writes.push(sent.elapsed());
            }
        }

        reads.sort_unstable();
        writes.sort_unstable();
        let percentile_ms = |sorted: &[std::time::Duration], percent: usize| {
            sorted[sorted.len() * percent / 100].as_secs_f64() * 1e3
        };
        Ok(json!({
            "requests": reads.len() + writes.len(),
            "read_p50_ms": percentile_ms(&reads, 50),
            "read_p99_ms": percentile_ms(&reads, 99),
            "write_p50_ms": percentile_ms(&writes, 50),
            "write_p99_ms": percentile_ms(&writes, 99),
            "disk_share": self.share(self.transferred() - before, began.elapsed()),
        }))
    }

    /// Measures the client's latencies during a rebuild. The measurement begins after the takeovers, because they are not
    /// part of the rebuild.
    fn load_during_rebuild(&mut self) -> Result<Value, BenchError> {
        self.break_disk(self.disks.len() - 1)?;
        self.cluster.wait("the rebuild begins", |cluster| {
            let segments = &cluster.json(1, &["status"]).unwrap_or_default()["segments"];
            segments["stalled"] == 0 && segments["resyncing"] != 0
        })?;
        self.load(WARM_UP_SECONDS)?;
        let figures = self.load(self.options.client_seconds)?;
        if self.cluster.is_in_sync(VOLUME) {
            let said =
                "the rebuild ended before the client; raise --copy-mib, or lower --client-seconds".into();
            return Err(BenchError::Failed { program: "the measurement".into(), said });
        }
        Ok(figures)
    }
}

/// Runs the benchmark and returns its report.
///
/// It compares an idle rebuild on four hosts with one on eight, and a client's latency without and during a rebuild.
pub fn measure(options: Options, binary: &Path, folder: &Path, as_json: bool) -> Result<String, BenchError> {
    let four = Rig::start(options, binary, folder, 4)?.rebuild_idle()?;
    let mut rig = Rig::start(options, binary, folder, 8)?;
    let eight = rig.rebuild_idle()?;
    let without_rebuild = rig.load(options.client_seconds)?;
    let during_rebuild = rig.load_during_rebuild()?;

    // Each row of a table has a JSON key and a label.
    let idle: &[_] = &[
        ("lost_mib", "lost data, MiB"),
        ("seconds", "seconds"),
        ("mib_per_second", "rebuilt MiB/s"),
        ("disk_share", "used share of the disks' speed"),
        ("cores", "processor cores of the daemons"),
    ];
    let client: &[_] = &[
        ("requests", "requests"),
        ("read_p50_ms", "read, median, ms"),
        ("read_p99_ms", "read, 99th percentile, ms"),
        ("write_p50_ms", "write, median, ms"),
        ("write_p99_ms", "write, 99th percentile, ms"),
        ("disk_share", "used share of the disks' speed"),
    ];

    let mut report = json!({});
    let mut tables = Vec::new();
    for (name, rows, [(first, a), (second, b)]) in [
        ("idle", idle, [("four_hosts", four), ("eight_hosts", eight)]),
        ("client", client, [("no_rebuild", without_rebuild), ("rebuild", during_rebuild)]),
    ] {
        let mut table = comfy_table::Table::new();
        table.load_style(comfy_table::presets::NOTHING);
        table.set_header([name, first, second, "ratio"].map(|title| title.replace('_', " ")));

        for &(key, label) in rows {
            let [a, b] = [&a, &b].map(|side| side[key].as_f64().unwrap_or(f64::NAN));
            report[name][key] = json!({ first: a, second: b, "ratio": b / a });
            table.add_row([label.to_owned(), format!("{a:.2}"), format!("{b:.2}"), format!("{:.2}", b / a)]);
        }
        tables.push(table.to_string());
    }

    Ok(if as_json { format!("{report:#}") } else { tables.join("\n\n") })
}
