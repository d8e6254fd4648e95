//! `./x bench sharing`: measures how volumes share the disks of three hosts.
//!
//! A quiet volume has one request of 4 KiB in flight, alone and beside each busy neighbour. A neighbour is a volume with 64
//! requests in flight, a backup or a restore. Then four busy volumes with different depths run together. Each host has one
//! throttled disk, so that the processor is not the limit. Each load begins on idle disks.

use crate::cluster::{Cluster, Disks};
use crate::error::BenchError;
use crate::load;
use crate::sparse::SparseDisk;
use crate::throttled::ThrottledDisk;
use holdfast_tests::nbd::Client;
use holdfast_types::BLOCK_BYTES;
use serde_json::{Value, json};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

const NETWORK: &str = "127.0.14";
const HOSTS: usize = 3;
const MIB: u64 = 1 << 20;
const DISK_MIB: u64 = 4096;
const VOLUME_MIB: u64 = 256;
const QUIET: &str = "quiet";
/// The busy volumes, with the depth that each has when all four run.
const BUSY: [(&str, u32); 4] = [("busy-1", 8), ("busy-2", 16), ("busy-3", 32), ("busy-4", 64)];
/// Time in which a load fills the queues and starts writeback, before it is measured.
const WARM_UP: Duration = Duration::from_secs(3);
/// Time without a transfer after which the disks count as idle, and no longer as shared.
const IDLE_AFTER: Duration = Duration::from_millis(2200);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Measure a quiet volume beside busy ones, a backup and a restore, on throttled disks (needs root)
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Speed of each disk, in MiB per second; 0 uses plain files on the real disk
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(0..=1000))]
    disk_speed: u64,
    /// Time of each seek and flush, as on a hard disk; try 8 with --disk-speed 150 and --pause-ms 500
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=100))]
    seek_ms: u64,
    /// Time that the quiet volume waits after each read and write
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=1000))]
    pause_ms: u64,
    /// Duration of each measurement
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Run only the rows whose name contains this text, such as "1m" or "four"
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
}

/// A load on a busy volume.
#[derive(Clone, Copy)]
struct Busy {
    name: &'static str,
    /// fio's name for the pattern.
    pattern: &'static str,
    kib: u32,
}

const LOADS: [Busy; 6] = [
    Busy { name: "write-4k", pattern: "randwrite", kib: 4 },
    Busy { name: "write-64k", pattern: "randwrite", kib: 64 },
    Busy { name: "write-1m", pattern: "randwrite", kib: 1024 },
    Busy { name: "stream-1m", pattern: "write", kib: 1024 },
    Busy { name: "read-4k", pattern: "randread", kib: 4 },
    Busy { name: "read-1m", pattern: "randread", kib: 1024 },
];

/// The 99th percentiles of the quiet volume, in milliseconds.
#[derive(Clone, Copy)]
struct Percentiles {
    read: f64,
    write: f64,
}

/// A filled cluster. The daemons end before their disks are unmounted.
struct Rig {
    cluster: Cluster,
    _hard_disks: Vec<SparseDisk>,
    disks: Vec<ThrottledDisk>,
    options: Options,
}

impl Rig {
    fn start(options: &Options, binary: &Path, folder: &Path) -> Result<Self, BenchError> {
        let mount = |n| {
            let path = folder.join(format!("disk-{n}"));
            ThrottledDisk::mount(&path, DISK_MIB * MIB).map_err(BenchError::io(&path))
        };
        let throttled = if options.disk_speed > 0 { HOSTS } else { 0 };
        let disks: Vec<_> = (0..throttled).map(mount).collect::<Result<_, _>>()?;
        disks.iter().for_each(|disk| disk.state().seek = Duration::from_millis(options.seek_ms));

        // Only a device can tell the daemon that it is a hard disk.
        let seeking = disks.iter().filter(|_| options.seek_ms > 0);
        let hard_disks: Vec<_> =
            seeking.map(|disk| SparseDisk::attach(&disk.path, true)).collect::<Result<_, _>>()?;
        let paths = match hard_disks.is_empty() {
            true => Vec::from_iter(disks.iter().map(|disk| disk.path.as_path())),
            false => Vec::from_iter(hard_disks.iter().map(|disk| Path::new(disk.device()))),
        };

        let kind = if paths.is_empty() { Disks::File { mib: DISK_MIB } } else { Disks::Given(&paths) };
        let mut cluster = Cluster::start_empty(binary, folder, NETWORK, HOSTS, kind, None)?;

        for name in BUSY.map(|(name, _)| name).into_iter().chain([QUIET]) {
            cluster.create_volume(name, VOLUME_MIB)?;
            let url = cluster.nbd_of(host_of(name), name);
            let job = format!("--size={VOLUME_MIB}M --rw=write --bs=1M --iodepth=4 --refill_buffers");
            load::nbd_together([url].into_iter(), true, &job)?;
        }
        Ok(Self { cluster, _hard_disks: hard_disks, disks, options: options.clone() })
    }

    /// Lets writeback finish at full speed, and throttles the disks again.
    fn settle(&self) {
        self.disks.iter().for_each(|disk| disk.state().rate = None);
        let began = Instant::now();
        let last = || self.disks.iter().filter_map(|disk| disk.state().last_data).fold(began, Instant::max);
        while let Some(left) = IDLE_AFTER.checked_sub(last().elapsed()) {
            thread::sleep(left);
        }

        let rate = (self.options.disk_speed * MIB) as f64;
        self.disks.iter().for_each(|disk| disk.state().rate = Some(rate));
    }

    /// Reads and writes random blocks of the quiet volume in turn, one at a time, for as long as `goes_on` says.
    fn quiet(&self, goes_on: impl Fn() -> bool) -> Result<Percentiles, BenchError> {
        let address = self.cluster.address(host_of(QUIET));
        let mut client = Client::connect(&address, QUIET, REPLY_TIMEOUT).map_err(BenchError::io(QUIET))?;
        let random = RandomState::new();
        let blocks = client.size() / BLOCK_BYTES as u64;
        let offset = |n: u64| random.hash_one(n) % blocks * BLOCK_BYTES as u64;

        let mut reads = Vec::new();
        let mut writes = Vec::new();
        for n in (0..).take_while(|n| *n == 0 || goes_on() && !crate::interrupt::is_requested()) {
            let sent = Instant::now();
            client.read(offset(2 * n), BLOCK_BYTES).map_err(BenchError::io(QUIET))?;
            reads.push(sent.elapsed());

            let sent = Instant::now();
            client.write(offset(2 * n + 1), &[2; BLOCK_BYTES]).map_err(BenchError::io(QUIET))?;
            writes.push(sent.elapsed());
            thread::sleep(Duration::from_millis(self.options.pause_ms));
        }
        Ok(Percentiles { read: percentile_99(reads), write: percentile_99(writes) })
    }

    fn quiet_for(&self, time: Duration) -> Result<Percentiles, BenchError> {
        let began = Instant::now();
        self.quiet(|| began.elapsed() < time)
    }

    fn time(&self) -> Duration {
        Duration::from_secs(self.options.seconds)
    }

    /// Loads a busy volume, and returns its MiB per second after the warm-up.
    fn busy(&self, name: &str, Busy { pattern, kib, .. }: Busy, depth: u32) -> Result<f64, BenchError> {
        let is_write = pattern.ends_with("write");
        let end = WARM_UP + self.time();
        let log = self.cluster.dir(1).with_file_name(name);
        let job = format!(
            "--size={VOLUME_MIB}M --rw={pattern} --bs={kib}k --iodepth={depth} --time_based --runtime={} --write_iops_log={}",
            end.as_secs(),
            log.display()
        );
        // A host reads from its own disk, so only a reader on the quiet volume's host competes with it.
        let url = self.cluster.nbd_of(host_of(if is_write { name } else { QUIET }), name);
        load::nbd_together([url].into_iter(), is_write, &job)?;

        // fio's own rate includes the queue that drains after the end, which favours a deep one. Its log has a line for
        // each request, which begins with the milliseconds of its completion.
        let log = log.with_file_name(format!("{name}_iops.1.log"));
        let lines = std::fs::read_to_string(&log).map_err(BenchError::io(&log))?;
        let times =
            lines.lines().filter_map(|line| line.split(',').next()?.parse().ok().map(Duration::from_millis));
        let requests = times.filter(|at| (WARM_UP..end).contains(at)).count();
        Ok(requests as f64 * f64::from(kib) / 1024.0 / self.time().as_secs_f64())
    }

    /// Returns the busy volume's rates alone and beside the quiet one, and the quiet one's percentiles.
    fn beside_volume(&self, busy: Busy) -> Result<([f64; 2], Percentiles), BenchError> {
        let (name, depth) = BUSY[3];
        self.settle();
        let alone = self.busy(name, busy, depth)?;

        self.settle();
        thread::scope(|scope| {
            let beside = scope.spawn(|| self.busy(name, busy, depth));
            self.quiet_for(WARM_UP)?;
            let quiet = self.quiet_for(self.time())?;
            Ok(([alone, joined(beside)?], quiet))
        })
    }

    /// Works like [`Self::beside_volume`] for a task that transfers a whole volume. `commands` has one for each run.
    fn beside_task(&self, commands: [&[&str]; 2]) -> Result<([f64; 2], Percentiles), BenchError> {
        let run = |command| {
            let began = Instant::now();
            self.cluster.json(2, command)?;
            Ok::<_, BenchError>(VOLUME_MIB as f64 / began.elapsed().as_secs_f64())
        };
        self.settle();
        let alone = run(commands[0])?;

        self.settle();
        self.quiet_for(WARM_UP / 3)?;
        thread::scope(|scope| {
            let beside = scope.spawn(|| run(commands[1]));
            let quiet = self.quiet(|| !beside.is_finished())?;
            Ok(([alone, joined(beside)?], quiet))
        })
    }

    /// Runs the four busy volumes together, and returns their rates.
    fn four(&self, busy: Busy) -> Result<Vec<f64>, BenchError> {
        self.settle();
        thread::scope(|scope| {
            let loads = BUSY.map(|(name, depth)| scope.spawn(move || self.busy(name, busy, depth)));
            loads.into_iter().map(joined).collect()
        })
    }
}

/// Returns the host through which a volume is used.
fn host_of(volume: &str) -> usize {
    if volume == QUIET { 1 } else { 2 }
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn percentile_99(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() * 99 / 100].as_secs_f64() * 1e3
}

/// Runs the benchmark and returns its report.
pub fn measure(options: &Options, binary: &Path, folder: &Path, as_json: bool) -> Result<String, BenchError> {
    let rig = Rig::start(options, binary, folder)?;
    let is_wanted = |name: &str| name.contains(&options.only);
    rig.settle();
    rig.quiet_for(WARM_UP / 3)?;
    let alone = rig.quiet_for(rig.time())?;

    let mut neighbours = Vec::new();
    for busy in LOADS.into_iter().filter(|busy| is_wanted(busy.name)) {
        neighbours.push((busy.name, rig.beside_volume(busy)?));
    }
    if is_wanted("backup-restore") {
        rig.cluster.json(1, &["backup", "target", "add", &folder.join("repository").to_string_lossy()])?;
        let backups: [&[&str]; 2] = [&["backup", "create", "busy-1"], &["backup", "create", "busy-2"]];
        neighbours.push(("backup", rig.beside_task(backups)?));

        let restore = |name| ["backup", "restore", "busy-1", "--as", name];
        neighbours.push(("restore", rig.beside_task([&restore("restored-1"), &restore("restored-2")])?));
    }

    let row = |(name, ([rate_alone, rate_beside], quiet)): (&str, ([f64; 2], Percentiles))| {
        json!({
            "neighbour": name,
            "read_p99_ms": quiet.read, "read_ratio": quiet.read / alone.read,
            "write_p99_ms": quiet.write, "write_ratio": quiet.write / alone.write,
            "mib_per_second_alone": rate_alone, "mib_per_second_beside": rate_beside,
            "rate_ratio": rate_beside / rate_alone,
        })
    };
    let neighbours = Vec::from_iter(neighbours.into_iter().map(row));

    let mut four = Vec::new();
    for busy in LOADS.into_iter().filter(|busy| is_wanted(&format!("four-{}", busy.name))) {
        let rates = rig.four(busy)?;
        let spread =
            rates.iter().copied().fold(0.0, f64::max) / rates.iter().copied().fold(f64::MAX, f64::min);
        four.push(json!({"load": busy.name, "mib_per_second": rates, "highest_to_lowest": spread}));
    }

    let alone = json!({"read_p99_ms": alone.read, "write_p99_ms": alone.write});
    let report = json!({"alone": alone, "neighbours": neighbours, "four": four});
    Ok(if as_json { format!("{report:#}") } else { tables(&report) })
}

fn tables(report: &Value) -> String {
    let number = |value: &Value| value.as_f64().map_or(String::new(), |number| format!("{number:.2}"));
    let text = |value: &Value| value.as_str().unwrap_or("none").to_owned();
    let rows = |name: &str| report[name].as_array().into_iter().flatten();

    let mut beside = comfy_table::Table::new();
    beside.load_style(comfy_table::presets::NOTHING);
    let columns = [
        ("read_p99_ms", "read p99, ms"),
        ("read_ratio", "ratio"),
        ("write_p99_ms", "write p99, ms"),
        ("write_ratio", "ratio"),
        ("mib_per_second_alone", "neighbour alone, MiB/s"),
        ("mib_per_second_beside", "beside"),
        ("rate_ratio", "ratio"),
    ];
    beside.set_header(["neighbour"].into_iter().chain(columns.map(|(_, title)| title)));
    for row in [&report["alone"]].into_iter().chain(rows("neighbours")) {
        beside
            .add_row([text(&row["neighbour"])].into_iter().chain(columns.map(|(key, _)| number(&row[key]))));
    }

    let mut four = comfy_table::Table::new();
    four.load_style(comfy_table::presets::NOTHING);
    let depths = BUSY.map(|(_, depth)| format!("depth {depth}, MiB/s"));
    four.set_header(["four volumes".into()].into_iter().chain(depths).chain(["highest to lowest".into()]));
    for row in rows("four") {
        let rates = row["mib_per_second"].as_array().into_iter().flatten().map(number);
        four.add_row(
            [text(&row["load"])].into_iter().chain(rates).chain([number(&row["highest_to_lowest"])]),
        );
    }
    format!("{beside}\n\n{four}")
}
