//! Holdfast on the simulated hosts: its daemons, its command line, and the reading half of its API.

use crate::kernel::{DiskFault, HostIndex, Kernel, Network, Pid};
use crate::sandbox;
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The folder with the data directories, disks and logs of all hosts.
pub const FOLDER: &str = "/run/cluster";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const ANSWER_POLL: Duration = Duration::from_millis(10);
const START_TIME: Duration = Duration::from_secs(4);
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);

pub fn host_name(host: HostIndex) -> String {
    format!("host-{}", host + 1)
}

pub fn data_directory(host: HostIndex) -> PathBuf {
    Path::new(FOLDER).join(host_name(host))
}

pub fn disk_file(host: HostIndex) -> PathBuf {
    data_directory(host).with_extension("img")
}

pub fn raft_database(host: HostIndex) -> PathBuf {
    data_directory(host).join("control/control.redb")
}

pub fn log_file(host: HostIndex) -> PathBuf {
    data_directory(host).with_extension("log")
}

/// A command line that has been started.
pub struct Invocation {
    pub process: Pid,
    output: PathBuf,
}

impl Invocation {
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap_or_default()
    }
}

/// The choices of an installation.
#[derive(Default)]
pub struct Setup {
    /// True if the last host is a tie-breaker.
    pub has_tie_breaker: bool,
    /// Further options of `host run`.
    pub daemon_options: String,
}

/// The hosts and their daemons.
pub struct Cluster {
    pub kernel: Kernel,
    /// The latest daemon of each host, which may have ended.
    pub daemons: Vec<Pid>,
    restarted_at: BTreeMap<HostIndex, Duration>,
    invocations: u32,
    setup: Setup,
}

impl Cluster {
    /// Installs a cluster on all hosts of the kernel.
    pub fn install(kernel: Kernel, setup: Setup) -> Result<Self> {
        std::fs::create_dir_all(Path::new(FOLDER).join("commands"))?;
        let mut cluster =
            Self { kernel, daemons: Vec::new(), restarted_at: BTreeMap::new(), invocations: 0, setup };
        cluster.install_hosts()?;
        Ok(cluster)
    }

    /// Destroys all that the hosts store, and installs a new cluster on the same hardware.
    pub fn reinstall(&mut self) -> Result<()> {
        for host in self.hosts() {
            self.kernel.power_off(host)?;
            std::fs::remove_dir_all(data_directory(host))?;
            if !self.is_tie_breaker(host) {
                std::fs::remove_file(disk_file(host))?;
            }
        }
        self.daemons.clear();
        self.install_hosts()
    }

    fn install_hosts(&mut self) -> Result<()> {
        for host in self.hosts() {
            self.kernel.power_on(host);
            let verb =
                if host == 0 { "init --name sim".into() } else { format!("join {}", self.join_token()?) };
            let identity = format!("--addr {} --host-name {}", Network::address(host), host_name(host));
            let role = if self.is_tie_breaker(host) {
                "--tie-breaker".into()
            } else {
                format!("--disk {}:1G", disk_file(host).display())
            };
            self.run(host, &format!("{verb} {identity} {role}"))?;

            // A data thread that polls would only cost time. The default of `reads` would depend on the real machine.
            let config = data_directory(host).join("holdfast.toml");
            let rest = std::fs::read_to_string(&config)?;
            std::fs::write(&config, format!("busy_poll_us = 0\nreads = \"lease\"\n{rest}"))?;

            let daemon = self.spawn_daemon(host)?;
            self.daemons.push(daemon);
            self.wait_until_up(host)?;
        }
        Ok(())
    }

    fn join_token(&mut self) -> Result<String> {
        let answer: Value = serde_json::from_str(&self.run(0, "join-token create --json")?)?;
        Ok(answer["token"].as_str().context("join-token create prints no token")?.into())
    }

    pub fn is_tie_breaker(&self, host: HostIndex) -> bool {
        self.setup.has_tie_breaker && host + 1 == self.hosts().end
    }

    fn wait_until_up(&mut self, host: HostIndex) -> Result<()> {
        let (path, state) = if self.is_tie_breaker(host) { ("hosts", "up") } else { ("disks", "ok") };
        let deadline = self.kernel.now() + SETUP_TIMEOUT;
        while !self
            .list::<Value>(0, path)?
            .is_some_and(|items| items.get(host).is_some_and(|item| item["state"] == state))
        {
            ensure!(self.kernel.now() < deadline, "{} does not come up", host_name(host));
            self.kernel.run_until(self.kernel.now() + Duration::from_millis(300), |_| false)?;
        }
        Ok(())
    }

    pub fn hosts(&self) -> std::ops::Range<HostIndex> {
        0..self.kernel.hosts.len()
    }

    fn spawn(&mut self, host: HostIndex, line: &str, output: &Path) -> Result<Pid> {
        let output = File::options().append(true).create(true).open(output)?;
        let mut command = Command::new(Path::new(sandbox::PROGRAMS).join("holdfast"));
        command.args(line.split_whitespace()).arg("--dir").arg(data_directory(host)).current_dir(FOLDER);
        command.env_clear().envs([
            ("PATH", sandbox::PROGRAMS),
            ("HOME", FOLDER),
            ("TMPDIR", FOLDER),
            ("TZ", "UTC"),
        ]);
        // Linux would clear a huge page for each new thread.
        command.envs([("MIMALLOC_ALLOW_THP", "0"), ("MIMALLOC_PURGE_DELAY", "-1")]);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        self.kernel.spawn(host, &mut command)
    }

    fn spawn_daemon(&mut self, host: HostIndex) -> Result<Pid> {
        self.spawn(host, &format!("host run --demo {}", self.setup.daemon_options), &log_file(host))
    }

    pub fn start_daemon(&mut self, host: HostIndex) -> Result<()> {
        self.daemons[host] = self.spawn_daemon(host)?;
        self.restarted_at.insert(host, self.kernel.now());
        Ok(())
    }

    pub fn is_starting_daemon(&self, host: HostIndex) -> bool {
        self.restarted_at.get(&host).is_some_and(|time| self.kernel.now() < *time + START_TIME)
    }

    /// Returns true if the daemon is just starting, and cannot read its data directory.
    pub fn cannot_start_daemon(&self, host: HostIndex) -> bool {
        self.is_starting_daemon(host)
            && self.kernel.hosts[host].storage.faults.get(&data_directory(host)) == Some(&DiskFault::Fails)
    }

    pub fn signal_daemon(&mut self, host: HostIndex, signal: Signal) -> Result<()> {
        self.kernel.signal(self.daemons[host], signal)
    }

    pub fn start(&mut self, host: HostIndex, line: &str) -> Result<Invocation> {
        self.invocations += 1;
        let output = Path::new(FOLDER).join(format!("commands/{}", self.invocations));
        Ok(Invocation { process: self.spawn(host, &format!("{line} --yes"), &output)?, output })
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn run(&mut self, host: HostIndex, line: &str) -> Result<String> {
        let invocation = self.start(host, line)?;
        let deadline = self.kernel.now() + SETUP_TIMEOUT;
        self.kernel.run_until(deadline, |kernel| kernel.exit_code(invocation.process).is_some())?;

        match self.kernel.exit_code(invocation.process) {
            Some(0) => Ok(invocation.output()),
            Some(_) => bail!("`holdfast {line}` fails: {}", invocation.output()),
            None => bail!("`holdfast {line}` does not end: {}", invocation.output()),
        }
    }

    /// Reads an object of the API. Returns `None` if the host gives an error, or no answer.
    pub fn get(&mut self, host: HostIndex, path: &str) -> Result<Option<Value>> {
        let Ok(mut stream) = UnixStream::connect(data_directory(host).join("run/api.sock")) else {
            return Ok(None);
        };
        stream.set_nonblocking(true)?;
        stream.write_all(format!("GET /v1/{path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;

        let deadline = self.kernel.now() + ANSWER_TIMEOUT;
        let mut response = Vec::new();
        while stream.read_to_end(&mut response).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            && self.kernel.now() < deadline
        {
            self.kernel.run_until(self.kernel.now() + ANSWER_POLL, |_| false)?;
        }

        let response = String::from_utf8_lossy(&response);
        let parts = response.split_once("\r\n\r\n").filter(|(head, _)| head.split(' ').nth(1) == Some("200"));
        Ok(parts.and_then(|(_, body)| serde_json::from_str(body).ok()))
    }

    pub fn list<T: DeserializeOwned>(&mut self, host: HostIndex, path: &str) -> Result<Option<Vec<T>>> {
        let Some(mut page) = self.get(host, path)? else { return Ok(None) };
        Ok(Some(
            serde_json::from_value(page["items"].take()).with_context(|| format!("cannot decode {path}"))?,
        ))
    }
}
