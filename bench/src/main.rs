//! `./x bench`: compares Holdfast over NBD and iSCSI with a baseline, which is direct I/O to a file on the
//! same disk (the "raw file"). It measures one copy on one host and three copies on three hosts. It only
//! reports numbers and never fails because they are too low.
//!
//! To reduce noise, the baseline is measured before, between and after the NBD and iSCSI runs of each
//! workload. The median of these three rounds is used. The benchmark starts its own clusters through the
//! normal command line and cleans up afterwards. With `--against`, an older program is the baseline.
//! `--shards` has its own rows and report (see [`shards`]).

mod cluster;
mod command;
mod compare;
mod counts;
mod error;
mod interrupt;
mod load;
mod locality;
mod metrics;
mod migration;
mod rebuild;
mod report;
mod row;
mod run;
mod shards;
mod sharing;
mod size;
mod sparse;
mod steady;
mod throttled;

use clap::Parser;
use counts::Counts;
use error::BenchError;
use holdfast_engine::shards::MAX_SHARDS;
use holdfast_tests::process::target_dir;
use indicatif::{ProgressBar, ProgressStyle};
use row::{Protocol, Row, Scale, Volume};
use run::{Run, Setup};
use serde_json::{Value, json};
use sparse::SparseDisk;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// The daemon's allocator, for the engines of `--in-process`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXAMPLES: &str = "Examples:
  ./x bench                                  the default rows, about a quarter of an hour
  ./x bench --quick                          a first impression
  ./x bench --only write-1 --only write-32   two rows
  ./x bench --hosts 5 --dir /mnt/nvme --json five hosts on another disk, for a program
  ./x bench --against OLD --dir /dev/shm     this build and an older one, on disks in memory
  ./x bench --shards 8 --dir /dev/shm        eight shards and one, on eight disks per host (needs root)
  ./x bench --shards 2 --in-process          two shards and one, without sockets and disks

Rows:
  write-1, write-32, read-1, read-32           4 KiB, random
  seq-write-8, seq-read-8, unaligned-write-8   128 KiB, sequential
  write-64k-8                                  64 KiB, random
  read-64g, segments-1024                      4 KiB, random, in a large volume (needs root)
  segments-16, segments-7000                   the same; these run only with --only";

/// Benchmark Holdfast against direct I/O to a plain file on the same disk.
#[derive(Debug, Parser)]
#[command(name = "bench", after_help = EXAMPLES)]
#[command(group = clap::ArgGroup::new("comparison").args(["against", "shards"]).multiple(true))]
struct Arguments {
    #[command(subcommand)]
    mode: Option<Mode>,
    /// Duration of each row (workload) in seconds [default: 10; per round 1 with --against, 2 with --shards,
    /// 0.5 with --in-process]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: Option<u64>,
    /// Compare with this older holdfast program instead of the raw file
    #[arg(long, value_name = "OLD_BINARY")]
    against: Option<PathBuf>,
    /// Number of rounds per row and program; an even number favours neither [default: 4, or 2 for daemons
    /// with --shards]
    #[arg(long, requires = "comparison", value_parser = clap::value_parser!(u8).range(1..))]
    rounds: Option<u8>,
    /// Load eight volumes, and compare this number of shards with one shard, or with --against
    #[arg(long, conflicts_with_all = ["only", "protocol", "quick"], value_parser = shard_count())]
    shards: Option<u8>,
    /// Number of disks per host [default: one for each shard]
    #[arg(long, requires = "shards", value_parser = shard_count())]
    disks: Option<u8>,
    /// Run the shards and their load in this process, on disks that do nothing
    #[arg(long, requires = "shards", conflicts_with_all = ["against", "hosts", "dir"])]
    in_process: bool,
    /// Use only this protocol; large volumes always use NBD [default: both, or nbd with --against]
    #[arg(long)]
    protocol: Option<Protocol>,
    /// Skip the extra round that counts system calls and disk requests
    #[arg(long)]
    no_counts: bool,
    /// Run only this row (workload); may be repeated
    #[arg(long, value_name = "ROW", value_parser = parse_row)]
    only: Vec<Row>,
    /// Parent directory for temporary files, on the disk to measure [default: the build directory]
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    /// Number of hosts in the cluster; without --against or --shards, a single host is measured as well
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    hosts: u8,
    /// Use 256 MiB instead of 1 GiB, and two seconds instead of ten
    #[arg(long)]
    quick: bool,
    /// Print JSON instead of a table
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Mode {
    Rebuild(rebuild::Options),
    Migration(migration::Options),
    /// Compare requests through a host with a copy and through a host without one (needs root)
    Locality(locality::Options),
    Size(size::Options),
    Sharing(sharing::Options),
    Steady(steady::Options),
}

fn shard_count() -> clap::builder::RangedI64ValueParser<u8> {
    clap::value_parser!(u8).range(1..=i64::from(MAX_SHARDS))
}

fn parse_row(key: &str) -> Result<Row, String> {
    let keys = || Row::ALL.map(|r| r.key).join(", ");
    Row::find(key).ok_or_else(|| format!("there is no such row; there are {}", keys()))
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    interrupt::install_handlers();
    match measure(&arguments) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(BenchError::Interrupted) => ExitCode::from(130),
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn binary() -> Result<PathBuf, BenchError> {
    let set = std::env::var_os("HOLDFAST_BIN").map(PathBuf::from);
    let path = set.unwrap_or_else(|| target_dir().join("release/holdfast"));
    if path.is_file() { Ok(path) } else { Err(BenchError::NoBinary { path }) }
}

impl Arguments {
    fn old(&self) -> Result<Option<PathBuf>, BenchError> {
        self.against.as_ref().map(|old| old.canonicalize().map_err(BenchError::io(old))).transpose()
    }

    fn folder(&self) -> Result<tempfile::TempDir, BenchError> {
        let base = self.dir.clone().unwrap_or_else(target_dir);
        tempfile::TempDir::with_prefix_in("holdfast-bench-", &base).map_err(BenchError::io(&base))
    }

    fn scale(&self) -> Scale {
        let (seconds, span_mib) = if self.quick { (2, 256) } else { (10, 1024) };
        let seconds = self.seconds.unwrap_or(if self.against.is_some() { 1 } else { seconds });
        Scale { seconds, raw_seconds: (seconds / 3).max(1), span_mib }
    }

    fn setups(&self, rows: &[Row]) -> Vec<Setup> {
        let (mut sizes, protocols) = match self.against {
            Some(_) => (vec![usize::from(self.hosts)], vec![Protocol::Nbd]),
            None => (vec![1, usize::from(self.hosts)], vec![Protocol::Nbd, Protocol::Iscsi]),
        };
        sizes.dedup();
        Setup::plan(rows, &sizes, &self.protocol.map_or(protocols, |only| vec![only]))
    }

    /// Returns the requested rows that can run in `folder`, and adds the others to `skipped`.
    fn rows(&self, folder: &Path, skipped: &mut Skipped) -> Vec<Row> {
        let mut rows = self.only.clone();
        if rows.is_empty() {
            rows.extend(Row::ALL.iter().filter(|row| row.by_default));
        }
        let is_sparse = |row: &Row| row.volume != Volume::Filled;
        if rows.iter().any(is_sparse)
            && let Err(error) = SparseDisk::probe(folder, 1 + usize::from(self.against.is_some()))
        {
            skipped.extend(rows.extract_if(.., |row| is_sparse(row)).map(|row| (row.key, error.to_string())));
        }
        rows
    }
}

/// The parts of a run that are impossible on this machine, each with the reason.
type Skipped = Vec<(&'static str, String)>;

/// Runs the rows of `--shards` and returns their report.
fn measure_shards(arguments: &Arguments, shards: u8) -> Result<String, BenchError> {
    let (rounds, millis) = if arguments.in_process { (4, 500) } else { (2, 2000) };
    let plan = shards::Plan {
        shards,
        disks: arguments.disks.unwrap_or(shards),
        rounds: arguments.rounds.unwrap_or(rounds),
        round_time: arguments.seconds.map_or(Duration::from_millis(millis), Duration::from_secs),
    };
    let old = arguments.old()?;
    let all = if arguments.in_process {
        shards::engines::measure(plan)?
    } else {
        let folder = arguments.folder()?;
        shards::daemons::measure(plan, old.as_deref(), &binary()?, arguments.hosts.into(), folder.path())?
    };
    let labels = [if old.is_some() { "old" } else { "shards: 1" }, &format!("shards: {shards}")];
    Ok(if arguments.json {
        format!("{:#}", shards::report::json(&all))
    } else {
        shards::report::table(&all, labels)
    })
}

/// Runs the benchmark and returns its report.
fn measure(arguments: &Arguments) -> Result<String, BenchError> {
    if let Some(Mode::Rebuild(options)) = &arguments.mode {
        return rebuild::measure(*options, &binary()?, arguments.folder()?.path(), arguments.json);
    }
    if let Some(Mode::Migration(options)) = arguments.mode {
        if options.mbit.is_some() {
            command::isolate()?;
        }
        return migration::measure(options, &binary()?, arguments.folder()?.path(), arguments.json);
    }
    if let Some(Mode::Locality(options)) = &arguments.mode {
        command::isolate()?;
        return locality::measure(options, &binary()?, arguments.folder()?.path(), arguments.json);
    }
    if let Some(Mode::Size(options)) = &arguments.mode {
        return size::measure(options, &binary()?, arguments.folder()?.path(), arguments.json);
    }
    if let Some(Mode::Sharing(options)) = &arguments.mode {
        return sharing::measure(options, &binary()?, arguments.folder()?.path(), arguments.json);
    }
    if let Some(Mode::Steady(options)) = arguments.mode {
        return steady::measure(options, &binary()?, arguments.folder()?.path(), arguments.json);
    }
    if let Some(shards) = arguments.shards {
        return measure_shards(arguments, shards);
    }

    // No special mode was chosen. Measure the I/O workloads, and compare them with an old build if one was given.
    let binary = binary()?;
    let old = arguments.old()?;
    let folder = arguments.folder()?;

    let mut skipped = Skipped::new();
    let setups = arguments.setups(&arguments.rows(folder.path(), &mut skipped));
    let mut can_count = !arguments.no_counts;
    if can_count && let Err(error) = Counts::probe(folder.path()) {
        skipped.push(("counts", format!("they need root and perf (Debian: linux-perf); {error}")));
        can_count = false;
    }

    let progress = ProgressBar::new(setups.iter().map(Setup::steps).sum::<usize>() as u64);
    let style = ProgressStyle::with_template("{elapsed_precise} {bar:30} {pos}/{len} {wide_msg}");
    progress.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let run = Run { folder: folder.path(), scale: arguments.scale(), can_count, progress };

    let (mut table, mut sections) = match old {
        Some(old) => {
            let all = run.compare(&old, &binary, arguments.rounds.unwrap_or(4), &setups)?;
            (compare::table(&all), compare::json(&all))
        }
        None => {
            let all = run.measure(&binary, &setups)?;
            (report::table(&all), report::json(&all))
        }
    };
    run.progress.finish_and_clear();

    for (name, reason) in skipped {
        table = format!("{table}\nSkipped {name}: {reason}");
        sections.push(json!({ "name": name, "rows": [], "skipped": reason }));
    }
    Ok(if arguments.json { format!("{:#}", Value::from(sections)) } else { table })
}
