//! A cluster of real daemons in a temporary directory, each with its own loopback address. Several clusters
//! can run concurrently.

use crate::namespaces::{self, Namespaces};
use crate::nbd::Client;
use crate::pattern::BLOCK;
use crate::process::{Daemon, Signal, Usage, binary, clusters_dir};
use crate::record::{fail_run, record_violation};
use crate::wait::{LIMIT, TIMEOUT_MARK};
use crate::{command, preload, socket, until, vms, wait_for};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Mutex;
use std::time::Duration;
use tempfile::TempDir;

/// Segment size in bytes. Each segment has its own owner.
const SEGMENT: u64 = 1 << 30;
/// Name of the volume that every test cluster has.
pub const VOLUME: &str = "demo";
/// Lines of each daemon's log that a failed test prints.
const LOG_LINES: usize = 25;

/// Configuration of a test cluster.
#[derive(Clone, Debug)]
pub struct Options {
    pub hosts: usize,
    /// Size of each host's disk, in command-line syntax.
    pub disk: String,
    /// Size of the volume, in command-line syntax.
    pub volume: String,
    /// Number of copies of the volume. Defaults to `min(3, hosts)`.
    pub copies: Option<usize>,
    /// Directory for each host's disk file. A host without an entry uses its data directory.
    pub disk_dirs: Vec<PathBuf>,
    /// Path of the daemon executable.
    pub program: PathBuf,
    /// Environment variables for the daemons.
    pub environment: Vec<(String, String)>,
    /// True if each host gets its own network namespace. The test must then run inside `namespaces::isolated`.
    pub namespaces: bool,
    /// True if each daemon gets a fake clock, set with [`Cluster::set_clock`]. Other programs use the real
    /// clock.
    pub clocks: bool,
    /// True if host N gets the management address 192.0.2.N on `lo`, where no other host reaches it.
    pub management: bool,
    /// Number of shards of each host, repeated for further hosts. The default is `HOLDFAST_TEST_SHARDS`, and without
    /// it the daemon's choice.
    pub shards: Vec<u8>,
}

impl Options {
    /// Returns options for `hosts` hosts with 1 GiB disks and a 1 GiB volume.
    pub fn new(hosts: usize) -> Self {
        let text = |s: &str| s.to_owned();
        Options {
            hosts,
            disk: text("1G"),
            volume: text("1G"),
            copies: None,
            disk_dirs: Vec::new(),
            program: binary().to_owned(),
            environment: Vec::new(),
            namespaces: false,
            clocks: false,
            management: false,
            shards: std::env::var("HOLDFAST_TEST_SHARDS")
                .iter()
                .flat_map(|list| list.split(','))
                .map(|count| count.parse().expect("HOLDFAST_TEST_SHARDS is a list such as 3,2,4"))
                .collect(),
        }
    }

    /// Turns off transparent huge pages in the daemons, for tests that limit resident memory. A huge page
    /// counts as 2 MiB even if one byte of it is used, and the kernel decides when it provides one.
    #[must_use]
    pub fn without_huge_pages(mut self) -> Self {
        self.environment.push(("MIMALLOC_ALLOW_THP".to_owned(), "0".to_owned()));
        self
    }
}

struct Host {
    dir: PathBuf,
    address: String,
    disk: PathBuf,
    program: PathBuf,
    daemon: Option<Daemon>,
}

/// A running test cluster. Hosts are numbered from 1, as in the product.
pub struct Cluster {
    hosts: Vec<Host>,
    /// Daemon executable for newly added hosts.
    program: PathBuf,
    environment: Vec<(String, String)>,
    net: String,
    /// The network namespaces of the hosts, if `Options::namespaces` is set.
    namespaces: Option<Namespaces>,
    clocks: bool,
    management: bool,
    shards: Vec<u8>,
    init_token: Option<String>,
    /// The host that `query_any` tries first.
    asked_first: usize,
    /// The API paths of the queries that [`Cluster::json`] has sent through the command line.
    queried: Mutex<BTreeSet<String>>,
    folder: Option<TempDir>,
}

impl Cluster {
    /// Starts a cluster, creates its volume and waits until every copy is in sync.
    pub fn start(hosts: usize) -> Cluster {
        Cluster::with(Options::new(hosts))
    }

    /// Starts a cluster with the given options.
    pub fn with(options: Options) -> Cluster {
        let folder = TempDir::with_prefix_in("c", clusters_dir()).expect("the target folder can be written");
        // Derive the loopback subnet from the PID, so that addresses are not reused soon. The sockets of a
        // cluster that has just stopped may still occupy its addresses.
        let pid = std::process::id();
        let net = format!("127.{}.{}", 16 + pid / 250 % 200, 1 + pid % 250);
        let mut cluster = Cluster {
            hosts: Vec::new(),
            program: options.program.clone(),
            environment: options.environment.clone(),
            net,
            namespaces: options.namespaces.then(Namespaces::default),
            clocks: options.clocks,
            management: options.management,
            shards: options.shards.clone(),
            init_token: None,
            asked_first: 1,
            queried: Mutex::default(),
            folder: Some(folder),
        };

        for i in 0..options.hosts {
            cluster.set_up_host(Some(&options.disk), options.disk_dirs.get(i).map(PathBuf::as_path));
        }
        (1..=options.hosts).for_each(|n| cluster.wait_joined(n));

        let copies = options.copies.unwrap_or(options.hosts.min(3)).to_string();
        let create = ["volume", "create", VOLUME, "--size", &options.volume, "--copies", &copies];
        // If the test host stalls for seconds, the request times out with an unknown outcome. Retry in that
        // case.
        until("the volume is made", LIMIT, || match cluster.try_cli(1, &create) {
            Err(said) if said.contains("the change may or may not have been made") => false,
            Err(said) => said.contains("there is a volume named") || panic!("{said}"),
            Ok(_) => true,
        });

        cluster.wait_healthy();
        // Also wait until every host has opened its disk. The cluster is already healthy and writable with
        // two of three copies, so the third disk may not be formatted yet.
        until("every disk is open", LIMIT, || {
            let opened = cluster.events("disk-opened");
            (1..=options.hosts).all(|n| opened.iter().any(|e| e["host"] == n))
        });
        cluster
    }

    /// Adds and starts a host, and returns its ID. The first host runs `init`, the others `join`.
    pub fn add_host(&mut self, size: &str, disk_dir: Option<&Path>) -> usize {
        let n = self.set_up_host(Some(size), disk_dir);
        self.wait_joined(n);
        n
    }

    pub fn add_tie_breaker(&mut self) {
        let n = self.set_up_host(None, None);
        self.wait_joined(n);
    }

    /// Waits until a new host has its disk and has reported its hardware. By then the host is a voter, unless the cluster
    /// has enough voters.
    fn wait_joined(&self, n: usize) {
        let has_joined =
            |host: Value| host["hardware"].is_object() && (host["disks"] == 1 || host["tie_breaker"] == true);
        until("the host has joined", LIMIT, || {
            self.try_json(n, &["host", "show", &format!("host-{n}")]).is_some_and(has_joined)
        });
    }

    /// A host without a disk `size` joins as a tie-breaker.
    ///
    /// Creates the next host, lets it found or join the cluster, starts its daemon, and returns its number. Its disk file
    /// is put into `disk_dir`, or else into its own folder.
    fn set_up_host(&mut self, size: Option<&str>, disk_dir: Option<&Path>) -> usize {
        let host = self.hosts.len() + 1;
        let dir = self.folder.as_ref().expect("taken in drop only").path().join(format!("host{host}"));
        let disk = disk_dir.unwrap_or(&dir).join(format!("disk{host}.img"));
        let (address, reached_at) = match &mut self.namespaces {
            Some(namespaces) => (namespaces::loopback(namespaces.add()), namespaces::address(host)),
            None => (format!("{}.{host}", self.net), format!("{}.{host}", self.net)),
        };
        let spec = size.map_or("--tie-breaker".into(), |size| format!("--disk={}:{size}", disk.display()));

        // The second host joins with the token that `init` printed, as in a real installation.
        let token = (host > 1).then(|| match self.init_token.take() {
            Some(token) => token,
            None => text(&self.json(self.first_running(), &["join-token", "create"])["token"]),
        });
        let verb = match &token {
            None => vec!["init", "--name", "test"],
            Some(token) => vec!["join", token],
        };

        let program = self.program.clone();
        self.hosts.push(Host { dir, address, disk, program, daemon: None });

        // Run `init` or `join` on the new host.
        let name = format!("host-{host}");
        let mut arguments = [&verb[..], &["--addr", &reached_at, &spec, "--host-name", &name]].concat();
        let management = format!("192.0.2.{host}");
        if self.management {
            self.namespaces().ip(host, &["address", "add", &management, "dev", "lo"]);
            arguments.extend(["--management-addr", &management]);
        }
        let made = self.json(host, &arguments);

        if host == 1 {
            self.init_token = Some(text(&made["token"]["token"]));
        }

        // Servers use read leases, which are not the default on the virtual machines that often run these tests.
        let config = self.dir(host).join("holdfast.toml");
        let text = std::fs::read_to_string(&config).expect("the host is set up");
        std::fs::write(&config, format!("reads = \"lease\"\n{text}")).expect("the file can be written");

        if let Some(count) = self.shards.iter().cycle().nth(host - 1) {
            self.set_shards(host, *count);
        }
        self.start_host(host);
        host
    }

    /// Sets a host's number of shards. Takes effect at the next daemon start.
    pub fn set_shards(&self, n: usize, count: u8) {
        let file = self.dir(n).join("holdfast.toml");
        let text = std::fs::read_to_string(&file).expect("the host is set up");
        let rest: String = text.split_inclusive('\n').filter(|line| !line.starts_with("shards")).collect();
        std::fs::write(&file, format!("shards = {count}\n{rest}")).expect("the file can be written");
    }

    /// Returns the number of hosts.
    pub fn size(&self) -> usize {
        self.hosts.len()
    }

    fn host(&self, n: usize) -> &Host {
        &self.hosts[n - 1]
    }

    /// Returns the simulated hosts. Panics unless `Options::namespaces` was set.
    pub fn namespaces(&self) -> &Namespaces {
        self.namespaces.as_ref().expect("the options asked for namespaces")
    }

    /// Adds a namespace without a daemon, and returns its number. Panics unless `Options::namespaces` was set.
    pub(crate) fn add_namespace(&mut self) -> usize {
        self.namespaces.as_mut().expect("the options asked for namespaces").add()
    }

    /// Returns the address at which initiators reach a host.
    pub fn address(&self, n: usize) -> &str {
        &self.host(n).address
    }

    /// Returns a host's data directory.
    pub fn dir(&self, n: usize) -> &Path {
        &self.host(n).dir
    }

    /// Returns the path of a host's disk file.
    pub fn disk(&self, n: usize) -> &Path {
        &self.host(n).disk
    }

    /// Returns the NBD URL of the volume on host `n`.
    pub fn nbd(&self, n: usize) -> String {
        format!("nbd://{}:10809/{VOLUME}", self.address(n))
    }

    /// Returns the iSCSI URL of the volume on host `n`.
    pub fn iscsi(&self, n: usize) -> String {
        format!("iscsi://{}:3260/iqn.2026-11.io.holdfast:{VOLUME}/0", self.address(n))
    }

    /// Returns the cluster's temporary directory, which the test may use for its own files.
    pub fn folder(&self) -> &Path {
        self.folder.as_ref().expect("taken in drop only").path()
    }

    // ---- processes ------------------------------------------------------------------------------------

    /// Returns the path of the file that receives a daemon's standard error.
    pub fn log(&self, n: usize) -> PathBuf {
        self.folder().join(format!("host{n}.log"))
    }

    fn clock(&self, n: usize) -> PathBuf {
        self.folder().join(format!("host{n}.clock"))
    }

    /// Sets the offset of a daemon's clock from real time, such as `+1h` or `+0`. The daemon need not be
    /// running.
    pub fn set_clock(&self, n: usize, off: &str) {
        assert!(self.clocks, "the options asked for no clocks");
        let new = self.clock(n).with_extension("new");
        let set = std::fs::write(&new, off).and_then(|()| std::fs::rename(&new, self.clock(n)));
        set.expect("the clock can be set");
    }

    /// Starts a host's daemon and waits until it responds.
    pub fn start_host(&mut self, n: usize) {
        self.spawn(n);
        self.wait_responsive(n);
    }

    /// Starts a host's daemon without waiting for it to respond.
    pub fn spawn(&mut self, n: usize) {
        let host = self.namespaces.as_ref().map(|_| n);
        let mut environment = self.environment.clone();
        if self.clocks {
            environment.extend(preload::clock(&self.clock(n)));
        }
        let daemon = Daemon::start(&self.host(n).program, self.dir(n), &self.log(n), &environment, host);
        self.hosts[n - 1].daemon = Some(daemon);
    }

    /// Gives a stopped host another loopback address, and appends `more` to its configuration.
    pub fn readdress(&mut self, n: usize, address: String, more: &str) {
        let file = self.dir(n).join("holdfast.toml");
        let old = std::mem::replace(&mut self.hosts[n - 1].address, address);
        let text = std::fs::read_to_string(&file).expect("the host is set up");
        let text = text.replace(&format!("\"{old}\""), &format!("\"{}\"", self.address(n)));
        std::fs::write(&file, text + more).expect("the file can be written");
    }

    /// Replaces a host's executable. Takes effect at the next daemon start.
    pub fn install(&mut self, n: usize, program: &Path) {
        self.hosts[n - 1].program = program.to_owned();
    }

    /// Waits until a host responds to `status`. Panics if its daemon exits.
    pub fn wait_responsive(&mut self, n: usize) {
        until(&format!("host {n} answers"), LIMIT, || {
            assert!(self.is_running(n), "host {n}'s daemon ended:\n{}", self.log_tail(n));
            self.try_json(n, &["status"]).is_some()
        });
    }

    /// Returns true if the host's daemon is running.
    pub fn is_running(&mut self, n: usize) -> bool {
        self.hosts[n - 1].daemon.as_mut().is_some_and(Daemon::is_running)
    }

    /// Waits for a host's daemon to exit on its own.
    pub fn wait_exit(&mut self, n: usize) -> ExitStatus {
        let daemon = self.hosts[n - 1].daemon.as_mut().expect("the daemon was started");
        wait_for(&format!("host {n}'s daemon ends"), LIMIT, || daemon.exit_status())
    }

    /// Kills a host's daemon with SIGKILL.
    pub fn kill(&mut self, n: usize) {
        if let Some(mut daemon) = self.hosts[n - 1].daemon.take() {
            daemon.kill();
        }
    }

    /// Kills all daemons simultaneously with SIGKILL.
    pub fn kill_all(&mut self) {
        let living: Vec<String> =
            self.hosts.iter().flat_map(|n| &n.daemon).map(|d| d.pid().to_string()).collect();
        let pids: Vec<&str> = ["-s", "KILL"].into_iter().chain(living.iter().map(String::as_str)).collect();
        if !living.is_empty() {
            let _ = command::run("kill", &pids);
        }
        (1..=self.size()).for_each(|n| self.kill(n));
    }

    /// Sends a signal to a host's daemon, which must be running.
    pub fn signal(&mut self, n: usize, signal: Signal) {
        self.hosts[n - 1].daemon.as_mut().expect("the daemon was started").signal(signal);
    }

    /// Stops a host's daemon gracefully, and waits until it has exited.
    pub fn stop_host(&mut self, host: usize) {
        self.cli(host, &["host", "stop"]);
        self.wait_exit(host);
    }

    pub fn pid(&self, n: usize) -> u32 {
        self.host(n).daemon.as_ref().expect("the daemon was started").pid()
    }

    /// Returns the total resource usage of all daemons, and the largest resident memory size among them.
    pub fn usage(&self) -> (Usage, u64) {
        let each: Vec<Usage> = self.hosts.iter().flat_map(|n| &n.daemon).map(Daemon::usage).collect();
        let sum =
            Usage { cpu: each.iter().map(|u| u.cpu).sum(), resident: each.iter().map(|u| u.resident).sum() };
        (sum, each.iter().map(|u| u.resident).max().unwrap_or(0))
    }

    // ---- the command line -----------------------------------------------------------------------------

    /// Runs the host's own `holdfast` against it. Returns stdout on success and all output on failure.
    pub fn try_cli(&self, n: usize, arguments: &[&str]) -> Result<String, String> {
        let dir = self.dir(n).to_string_lossy();
        let program = self.host(n).program.to_string_lossy();
        let host = namespaces::name(n);
        let of_host = ["ip", "netns", "exec", &host, &program];
        let line = if self.namespaces.is_some() { &of_host[..] } else { &of_host[4..] };
        command::run(line[0], &[&line[1..], arguments, &["--dir", &dir]].concat())
    }

    /// Runs `holdfast` against a host. Panics on failure.
    pub fn cli(&self, n: usize, arguments: &[&str]) -> String {
        self.try_cli(n, arguments).unwrap_or_else(|said| panic!("{said}"))
    }

    /// Runs a command that must fail and returns its error output.
    pub fn refused(&self, n: usize, arguments: &[&str]) -> String {
        let has_quorum = || self.try_json(n, &["status"]).is_some_and(|s| s["control_quorum"] == true);
        wait_for(&format!("a refusal of {arguments:?}"), LIMIT, || match self.try_cli(n, arguments) {
            // The control plane was only late, so this is not yet the refusal that the test expects.
            Err(said) if said.contains(TIMEOUT_MARK) && said.contains("control plane") && has_quorum() => {
                None
            }
            Err(said) => Some(said),
            Ok(said) => panic!("{arguments:?} is not refused: {said}"),
        })
    }

    /// Returns what `holdfast --json` prints for a host, if it succeeds. The most frequent queries go to the
    /// API directly.
    pub fn try_json(&self, n: usize, arguments: &[&str]) -> Option<Value> {
        if let Some(path) = socket::path_of(arguments) {
            return socket::query(self.dir(n), &path);
        }
        let said = self.try_cli(n, &[arguments, &["--json"]].concat()).ok()?;
        Some(command::parse_json(arguments, &said))
    }

    /// Sends a request without a body to a host's API, and returns the answer if it succeeds.
    pub fn request(&self, n: usize, method: &str, path: &str) -> Option<Value> {
        socket::request(self.dir(n), method, path, "")
    }

    /// Sends a POST request to a host's API, and returns the answer if it succeeds.
    pub fn post(&self, n: usize, path: &str, body: &Value) -> Option<Value> {
        socket::request(self.dir(n), "POST", path, &body.to_string())
    }

    /// Runs `holdfast --json` against a host. Panics on failure. Repeats of the most frequent queries go to the API
    /// directly, because they are mostly polls.
    pub fn json(&self, n: usize, arguments: &[&str]) -> Value {
        let is_repeat =
            |path: &String| !self.queried.lock().expect("nobody panics with it").insert(path.clone());
        let repeated = socket::path_of(arguments).filter(is_repeat);
        if let Some(answer) = repeated.and_then(|path| socket::query(self.dir(n), &path)) {
            return answer;
        }

        command::parse_json(arguments, &self.cli(n, &[arguments, &["--json"]].concat()))
    }

    /// Returns the JSON response of the first host that answers the query.
    pub fn query_any(&self, arguments: &[&str]) -> Value {
        wait_for(&format!("an answer to {arguments:?}"), LIMIT, || {
            (self.asked_first..=self.size())
                .chain(1..self.asked_first)
                .filter(|n| self.host(*n).daemon.is_some())
                .find_map(|n| self.try_json(n, arguments))
        })
    }

    /// Sends general queries to this host first. An expelled host still answers, but from an old map.
    pub fn ask_first(&mut self, n: usize) {
        self.asked_first = n;
    }

    /// Waits until a host lists an alarm with this code, whose text has `words`.
    pub fn wait_alarm(&self, asked: usize, code: &str, words: &str) {
        until(&format!("the alarm {code} says {words:?}"), LIMIT, || {
            let alarms = self.json(asked, &["alarm", "ls"]);
            alarms
                .as_array()
                .expect("a list")
                .iter()
                .any(|alarm| alarm["code"] == code && alarm.to_string().contains(words))
        });
    }

    /// Returns the host that owns the given segment of the volume.
    pub fn owner(&self, segment: usize) -> usize {
        number(&self.query_any(&["volume", "show", VOLUME])["segments"][segment]["owner"])
    }

    /// Makes `host` the owner of the first segment. Ownership moves to the host that issues a segment's I/O,
    /// so this repeatedly reads the segment's last block through `host`.
    pub fn make_owner(&self, host: usize) {
        let mut client = Client::connect(self.address(host), VOLUME, LIMIT).expect("the export opens");
        let last = SEGMENT.min(client.size()) - BLOCK as u64;
        until(&format!("host {host} owns"), LIMIT, || {
            // Send enough reads to trigger a handover of ownership. The pause between polls gives the current
            // owner time to evaluate its request counts.
            (0..40).for_each(|_| _ = client.read(last, BLOCK).expect("a read"));
            self.owner(0) == host
        });
    }

    /// Waits until host `asked` lists `host` as down.
    pub fn wait_down(&self, asked: usize, host: usize) {
        until(&format!("host {host} is marked as down"), LIMIT, || {
            let hosts = self.json(asked, &["host", "ls"]);
            hosts.as_array().expect("a list").iter().any(|n| n["id"] == host && n["state"] == "down")
        });
    }

    /// Waits until the host's copy of the first segment has left the in-sync set.
    pub fn wait_behind(&self, host: usize) {
        until(&format!("the copy on host {host} has left its set"), LIMIT, || {
            self.first_copies().iter().any(|c| c["host"] == host && c["state"] == "behind")
        });
    }

    /// Returns the control plane leader, waiting until there is one.
    pub fn leader(&self) -> usize {
        wait_for("a control leader", LIMIT, || match number(&self.query_any(&["status"])["leader"]) {
            0 => None,
            n => Some(n),
        })
    }

    fn first_copies(&self) -> Vec<Value> {
        let detail = self.query_any(&["volume", "show", VOLUME]);
        detail["segments"][0]["copies"].as_array().cloned().unwrap_or_default()
    }

    /// Returns the hosts with a copy of the first segment, and whether all these copies are in sync.
    pub fn copies(&self) -> (Vec<usize>, bool) {
        let copies = self.first_copies();
        let in_sync = copies.iter().all(|c| c["state"] == "in-sync");
        (copies.iter().map(|c| number(&c["host"])).collect(), in_sync)
    }

    /// Returns true if every host is up and every copy is in sync, according to the first host that responds.
    /// A problem of something else, such as a pending VM or a full disk, may still lower the cluster's health.
    pub fn is_healthy(&self) -> bool {
        use holdfast_alarm::Code::{self, *};
        let hosts = [HostDown, HostRejected, HostStopping, HostStopped, HostStuck, AddressDuplicate];
        let control = [ControlSlow, ControlStateLost, ControlWriteFailed, ControlWritesSlow];
        let links = [MtuMismatch, PacketsLost, PathBroken, PathOneWay];
        let copies = [BlocksUnreadable, CopiesDamaged, CopiesDiffer, CopiesMissing, DataLost];
        let writes = [DiskSlow, IoWaiting, WritesBlocked, WritesInDoubt];
        let faults = [&hosts[..], &control, &links, &copies, &writes].concat();
        let is_fault = |word| Code::named(word).is_some_and(|code| faults.contains(&code));
        let status = self.query_any(&["status"]);
        let mut codes =
            status["problems"].as_array().into_iter().flatten().filter_map(|it| it["code"].as_str());
        (status["health"] == "healthy" || !codes.any(is_fault)) && self.is_in_sync(&status)
    }

    /// Returns true if the cluster reports the given health, has a quorum, and has every copy in sync.
    pub fn has_health(&self, health: &str) -> bool {
        let status = self.query_any(&["status"]);
        status["health"] == health && self.is_in_sync(&status)
    }

    fn is_in_sync(&self, status: &Value) -> bool {
        if status["control_quorum"] != true {
            return false;
        }
        let detail = self.query_any(&["volume", "show", VOLUME]);
        let Some(segments) = detail["segments"].as_array() else { return false };
        segments.iter().all(|s| {
            s["active_epoch"] == s["granted_epoch"]
                && s["copies"].as_array().is_some_and(|c| c.iter().all(|c| c["state"] == "in-sync"))
        })
    }

    pub fn wait_healthy(&self) {
        self.wait_healthy_for(LIMIT);
    }

    /// Returns true if every host reports a problem that contains the given text.
    pub fn all_report_problem(&self, of: &str) -> bool {
        (1..=self.size()).all(|n| self.json(n, &["status"])["problems"].to_string().contains(of))
    }

    pub fn wait_healthy_for(&self, limit: Duration) {
        until("the cluster is healthy", limit, || self.is_healthy());
    }

    /// Returns the events of the given kind from all running hosts.
    pub fn events(&self, kind: &str) -> Vec<Value> {
        let living = (1..=self.size()).filter(|n| self.host(*n).daemon.is_some());
        let logs = Vec::from_iter(
            living.filter_map(|n| self.request(n, "GET", &format!("/v1/events?last=1000&host={n}"))),
        );
        let all = logs.iter().flat_map(|log| log["items"].as_array().expect("a list"));
        all.filter(|e| e["kind"] == kind).cloned().collect()
    }

    /// Waits for an event of the given kind whose `message` and `reason` fields contain the given strings.
    pub fn wait_event(&self, kind: &str, what: &str, why: &str) {
        until(&format!("an event {kind}: {what}: {why}"), LIMIT, || {
            self.events(kind).iter().any(|e| {
                let says = |field: &str, words: &str| e[field].as_str().unwrap_or_default().contains(words);
                says("message", what) && says("reason", why)
            })
        });
    }

    /// Returns the text of all replication events that contain `words`, from all running hosts.
    pub fn replication_events(&self, words: &str) -> Vec<String> {
        let events =
            self.events("replication").into_iter().filter_map(|e| e["message"].as_str().map(str::to_owned));
        events.filter(|what| what.contains(words)).collect()
    }

    /// Runs `volume check` and returns its report, even if the check found errors.
    pub fn check(&self) -> Value {
        wait_for("a report of `volume check`", LIMIT, || self.try_check())
    }

    /// Returns `None` if a host or the control plane answered too late.
    fn try_check(&self) -> Option<Value> {
        let dir = self.dir(self.first_running()).to_string_lossy().into_owned();
        let bin = binary().to_string_lossy();
        let output = command::output_of(&bin, &["volume", "check", VOLUME, "--json", "--dir", &dir]);
        let text = String::from_utf8_lossy(&output.stdout);
        let said = command::mark_if_late(String::from_utf8_lossy(&output.stderr).into_owned());
        let report = serde_json::from_str(&text).ok();
        assert!(
            report.is_some() || said.contains(TIMEOUT_MARK),
            "volume check printed no report: {text}\n{said}"
        );
        report
    }

    /// Retries `volume check` until no in-sync copy is skipped. A host that has just restarted may not respond at
    /// first.
    pub fn full_check(&self) -> Value {
        wait_for("a check that leaves no copy out", LIMIT, || {
            let report = self.check();
            let is_behind = |why: &Value| why.as_str().is_some_and(|why| why.ends_with("is not in sync"));
            report["skipped"]
                .as_array()
                .is_some_and(|skipped| skipped.iter().all(is_behind))
                .then_some(report)
        })
    }

    /// Asserts that all copies are identical and all checksums are correct, without skipping any copy.
    pub fn assert_copies_equal(&self) {
        let report = self.full_check();
        let findings = report["findings"].as_array().expect("findings are a list");
        if !findings.is_empty() {
            fail_run(format!("copies differ in {} places, such as {}", findings.len(), findings[0]));
        }
    }

    fn first_running(&self) -> usize {
        (1..=self.size()).find(|n| self.host(*n).daemon.is_some()).expect("a daemon runs")
    }

    /// Returns the last lines of a daemon's log.
    pub fn log_tail(&self, n: usize) -> String {
        let text = std::fs::read_to_string(self.log(n)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text")).to_owned()
}

fn number(value: &Value) -> usize {
    value.as_u64().unwrap_or(0) as usize
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A daemon survives a failed internal check, and the other copies hide it from the test.
        let breach = (1..=self.size()).find_map(|n| {
            let log = std::fs::read_to_string(self.log(n)).ok()?;
            let line = log.lines().find(|line| line.contains("stopped by an internal check"))?;
            Some(format!("host {n} failed an internal check: {line}"))
        });

        let failed = std::thread::panicking() || breach.is_some();
        if failed {
            for n in 1..=self.size() {
                eprintln!("---- the end of host {n}'s log ----\n{}", self.log_tail(n));
                // A daemon's panic often makes the test time out. A retry must not hide it.
                let log = std::fs::read_to_string(self.log(n)).unwrap_or_default();
                if let Some(line) = log.lines().find(|line| line.contains(" panicked at ")) {
                    record_violation(format!("host {n}'s daemon panicked: {line}"));
                }
            }
        }
        self.hosts.iter_mut().for_each(|n| n.daemon = None);
        vms::send(&vms::pids_below(self.folder()), Signal::Kill);
        if let (true, Some(folder)) = (failed, self.folder.take()) {
            // Disk files are large and rarely help with debugging. Keep only the logs and data directories.
            for host in &self.hosts {
                let _ = std::fs::remove_file(&host.disk);
            }
            eprintln!("---- everything else of this cluster is kept in {} ----", folder.keep().display());
        }

        match breach {
            Some(breach) if std::thread::panicking() => record_violation(breach),
            Some(breach) => fail_run(breach),
            None => {}
        }
    }
}
