//! A cluster of real daemons on dedicated addresses, created and queried only through the command line.
//!
//! Dropping the cluster kills its daemons and removes their data.

use crate::command;
use crate::error::BenchError;
use crate::interrupt;
use crate::row::{Scale, Volume};
use crate::sparse::SparseDisk;
use holdfast_tests::process::{Usage, usage_of};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Name of the benchmarked volume.
pub const VOLUME: &str = "bench";
/// Address prefixes for two clusters, distinct from the demo cluster's. A host appends its number.
pub const NETWORKS: [&str; 2] = ["127.0.7", "127.0.8"];
/// Time without a disk write after which writeback counts as finished. An idle daemon pauses between rounds.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// Timeout for each step of cluster startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of log lines shown if a daemon exits.
const LOG_LINES: usize = 8;
/// The smallest disk that the daemon accepts, which also has the smallest journal.
const SMALL_DISK_BYTES: u64 = 1 << 30;

/// The disks of each host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disks<'a> {
    /// A plain file.
    File { mib: u64 },
    /// A large sparse disk.
    Large,
    /// A sparse disk that is formatted at this size, and thus has a journal to match.
    Sparse { bytes: u64 },
    /// The given number of small sparse disks.
    Small(u8),
    /// An existing file for each host.
    Given(&'a [&'a Path]),
}

struct Host {
    dir: PathBuf,
    daemon: Child,
    sparse: Vec<SparseDisk>,
}

/// A running benchmark cluster. Hosts are numbered from 1.
pub struct Cluster {
    binary: String,
    network: &'static str,
    hosts: Vec<Host>,
    folder: TempDir,
}

impl Cluster {
    /// Starts a cluster below `parent` and creates a volume with one copy per host, up to three.
    pub fn start(
        binary: &Path,
        parent: &Path,
        network: &'static str,
        hosts: usize,
        volume: Volume,
        scale: Scale,
    ) -> Result<Cluster, BenchError> {
        let volume_mib = volume.mib(scale);
        let disks = match volume {
            // Make each disk larger than the volume, to leave room for the journal and metadata.
            Volume::Filled => Disks::File { mib: volume_mib * 5 / 4 + 1024 },
            Volume::Sparse { .. } => Disks::Large,
        };
        let mut cluster = Cluster::start_empty(binary, parent, network, hosts, disks, None)?;
        cluster.create_volume(VOLUME, volume_mib)?;
        Ok(cluster)
    }

    /// Starts a cluster without volumes. `shards` overrides the daemons' own choice.
    pub fn start_empty(
        binary: &Path,
        parent: &Path,
        network: &'static str,
        hosts: usize,
        disks: Disks,
        shards: Option<u8>,
    ) -> Result<Cluster, BenchError> {
        let folder = TempDir::with_prefix_in("c", parent).map_err(BenchError::io(parent))?;
        let mut cluster =
            Cluster { binary: binary.to_string_lossy().into_owned(), network, hosts: Vec::new(), folder };
        for _ in 0..hosts {
            cluster.add(disks, shards)?;
        }
        cluster.wait("every host is up", |c| c.hosts_up() == hosts)?;
        let count = match disks {
            Disks::Small(count) => hosts * usize::from(count),
            Disks::Sparse { .. } => hosts,
            Disks::Given(files) => files.len(),
            Disks::File { .. } | Disks::Large => return Ok(cluster),
        };
        cluster.wait("every disk is ready", |c| c.disks_ready() == count)?;
        Ok(cluster)
    }

    /// Creates a volume with one copy per host, up to three.
    pub fn create_volume(&mut self, name: &str, mib: u64) -> Result<(), BenchError> {
        let size = format!("{mib}M");
        let copies = self.size().min(3).to_string();
        self.cli(1, &["volume", "create", name, "--size", &size, "--copies", &copies])?;
        self.wait("every copy is in sync", |c| c.is_in_sync(name))
    }

    /// Returns the number of disks that hold a part of a volume.
    pub fn disks_of(&self, name: &str) -> Result<usize, BenchError> {
        let volume = self.json(1, &["volume", "show", name])?;
        let segments = volume["segments"].as_array().into_iter().flatten();
        let copies = segments.filter_map(|segment| segment["copies"].as_array()).flatten();
        Ok(copies.filter_map(|copy| copy["disk"].as_str()).collect::<BTreeSet<_>>().len())
    }

    /// Adds a host with the given disks and number of shards, starts its daemon, and waits until it answers.
    fn add(&mut self, disks: Disks, shards: Option<u8>) -> Result<(), BenchError> {
        let folder = self.folder.path();
        let number = self.hosts.len() + 1;
        let dir = folder.join(format!("host{number}"));
        let address = self.address(number);
        let dir_text = dir.to_string_lossy().into_owned();

        let file = folder.join(format!("disk{number}"));
        let small = |i: u8| SparseDisk::with_size(&file.with_extension(i.to_string()), SMALL_DISK_BYTES);
        let (plain, sparse) = match disks {
            Disks::File { mib } => (Some(format!("{}:{mib}M", file.display())), Vec::new()),
            Disks::Given(files) => (Some(files[number - 1].display().to_string()), Vec::new()),
            Disks::Large => (None, vec![SparseDisk::create(&file)?]),
            Disks::Sparse { bytes } => (None, vec![SparseDisk::with_size(&file, bytes)?]),
            Disks::Small(count) => (None, (0..count).map(small).collect::<Result<_, _>>()?),
        };

        let mut options = vec!["--dir", &dir_text, "--addr", &address];
        options.extend(
            sparse.iter().map(SparseDisk::device).chain(plain.as_deref()).flat_map(|d| ["--disk", d]),
        );

        // The first host creates the cluster, and the others join it with a token.
        if number == 1 {
            command::run(&self.binary, &[&["init", "--name", VOLUME], &options[..]].concat())?;
        } else {
            let answer = self.json(1, &["join-token", "create"])?;
            let token = answer["token"].as_str().unwrap_or_default();
            command::run(&self.binary, &[&["join", token], &options[..]].concat())?;
        }

        if disks == Disks::Large {
            sparse.iter().try_for_each(SparseDisk::grow)?;
        }

        // Servers use read leases, which are not the default if this machine is a virtual one.
        let shards = shards.map(|count| format!("shards = {count}\n")).unwrap_or_default();
        let path = dir.join("holdfast.toml");
        let rest = std::fs::read_to_string(&path).map_err(BenchError::io(&path))?;
        std::fs::write(&path, format!("reads = \"lease\"\n{shards}{rest}")).map_err(BenchError::io(&path))?;

        let daemon = self.spawn(&dir)?;
        self.hosts.push(Host { dir, daemon, sparse });
        self.wait(&format!("host {number} answers"), |c| c.json(number, &["status"]).is_ok())
    }

    fn spawn(&self, dir: &Path) -> Result<Child, BenchError> {
        let log = dir.with_extension("log");
        let out = File::options().create(true).append(true).open(&log).map_err(BenchError::io(&log))?;
        let mut daemon = interrupt::child(&self.binary);
        daemon.args(["host", "run", "--dir"]).arg(dir).stdin(Stdio::null());
        daemon.stderr(out.try_clone().map_err(BenchError::io(&log))?).stdout(out);
        daemon.spawn().map_err(|source| BenchError::Start { program: self.binary.clone(), source })
    }

    /// Kills the daemon of host `n`, as a crash would.
    pub fn kill(&mut self, n: usize) -> Result<(), BenchError> {
        let Host { dir, daemon, .. } = &mut self.hosts[n - 1];
        daemon.kill().and_then(|()| daemon.wait()).map(drop).map_err(BenchError::io(dir))
    }

    /// Starts the daemon of a host that was killed.
    pub fn restart(&mut self, n: usize) -> Result<(), BenchError> {
        self.hosts[n - 1].daemon = self.spawn(self.dir(n))?;
        Ok(())
    }

    /// Returns the number of hosts.
    pub fn size(&self) -> usize {
        self.hosts.len()
    }

    /// Returns the data directory of host `n`.
    pub fn dir(&self, n: usize) -> &Path {
        &self.hosts[n - 1].dir
    }

    pub fn address(&self, n: usize) -> String {
        format!("{}.{n}", self.network)
    }

    /// Returns the NBD URL of the volume on host `n`.
    pub fn nbd(&self, n: usize) -> String {
        self.nbd_of(n, VOLUME)
    }

    pub fn nbd_of(&self, n: usize, volume: &str) -> String {
        format!("nbd://{}:10809/{volume}", self.address(n))
    }

    fn cli(&self, n: usize, arguments: &[&str]) -> Result<String, BenchError> {
        let dir = self.hosts[n - 1].dir.to_string_lossy().into_owned();
        command::run(&self.binary, &[arguments, &["--dir", &dir]].concat())
    }

    pub fn json(&self, n: usize, arguments: &[&str]) -> Result<Value, BenchError> {
        let text = self.cli(n, &[arguments, &["--json"]].concat())?;
        serde_json::from_str(&text).map_err(|_| BenchError::Output { program: self.binary.clone() })
    }

    fn hosts_up(&self) -> usize {
        let status = self.json(1, &["status"]).unwrap_or_default();
        status["hosts"].as_array().map_or(0, |all| all.iter().filter(|n| n["state"] == "up").count())
    }

    /// Counts the disks that have reported their free space, on which placement depends.
    fn disks_ready(&self) -> usize {
        let disks = self.json(1, &["disk", "ls"]).unwrap_or_default();
        // A large disk sends no report of free space, because its journal takes too small a share of the disk.
        let has_reported = |d: &Value| d["free"] != d["size"] || d["size"].as_u64() >= Some(1 << 40);
        let is_ready = |d: &&Value| d["state"] == "ok" && has_reported(d);
        disks.as_array().map_or(0, |all| all.iter().filter(is_ready).count())
    }

    pub fn is_in_sync(&self, name: &str) -> bool {
        let volume = self.json(1, &["volume", "show", name]).unwrap_or_default();
        let in_sync = |s: &Value| {
            s["active_epoch"] == s["granted_epoch"]
                && s["copies"].as_array().is_some_and(|c| c.iter().all(|c| c["state"] == "in-sync"))
        };
        volume["segments"].as_array().is_some_and(|all| !all.is_empty() && all.iter().all(in_sync))
    }

    pub fn wait(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) -> Result<(), BenchError> {
        let end = Instant::now() + STARTUP_TIMEOUT;
        while !holds(self) {
            if interrupt::is_requested() {
                return Err(BenchError::Interrupted);
            }
            self.check_alive()?;
            if Instant::now() > end {
                return Err(BenchError::Timeout {
                    what: what.to_owned(),
                    seconds: STARTUP_TIMEOUT.as_secs(),
                });
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Waits until the daemons have stopped writing to their sparse disks.
    pub fn wait_for_writeback(&mut self) -> Result<(), BenchError> {
        let mut seen = 0;
        let mut since = Instant::now();
        self.wait("writeback ends", |c| {
            let writes: u64 = c.hosts.iter().flat_map(|n| &n.sparse).filter_map(SparseDisk::writes).sum();
            if writes != seen {
                seen = writes;
                since = Instant::now();
            }
            since.elapsed() >= QUIET_TIME
        })
    }

    pub fn pids(&self) -> Vec<u32> {
        self.hosts.iter().map(|n| n.daemon.id()).collect()
    }

    /// Returns an error with the tail of the log if a daemon has exited.
    pub fn check_alive(&mut self) -> Result<(), BenchError> {
        for (i, host) in self.hosts.iter_mut().enumerate() {
            if let Ok(Some(status)) = host.daemon.try_wait() {
                let log = host.dir.with_file_name(format!("host{}.log", i + 1));
                let text = std::fs::read_to_string(log).unwrap_or_default();
                let lines: Vec<&str> = text.lines().collect();
                let said = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
                return Err(BenchError::Failed {
                    program: format!("host {}'s daemon ({status})", i + 1),
                    said,
                });
            }
        }
        Ok(())
    }

    /// Returns the resource usage of each daemon.
    pub fn usage(&self) -> Vec<Usage> {
        self.hosts.iter().map(|n| usage_of(n.daemon.id()).unwrap_or_default()).collect()
    }

    /// Returns the total CPU time of all daemons.
    pub fn cpu(&self) -> Duration {
        self.usage().iter().map(|u| u.cpu).sum()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for host in &mut self.hosts {
            // Kill the daemons without a clean shutdown, because their data is about to be deleted.
            let _ = host.daemon.kill();
        }
        for host in &mut self.hosts {
            let _ = host.daemon.wait();
        }
    }
}
