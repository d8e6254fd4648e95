//! The watchdog: a process that outlives the daemon, and freezes each guest whose lease has ended
//! (docs/design/failover.md#watchdog). This file is the daemon's side.
//!
//! The daemon sends one line of JSON with all its guests after each renewal. An upgraded daemon talks to the watchdog
//! of an earlier version, so a field of that line must never change. The watchdog greets each daemon with a line that
//! lists the frozen processes.

mod program;

use holdfast_types::{HostId, ProcessId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

pub use program::run;

/// Name of the watchdog's socket in the private directory of the VMs.
const SOCKET: &str = "dog.sock";
/// Timeout for starting the watchdog and for telling it the leases. It is far shorter than a lease.
const TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between log lines about a watchdog that cannot be reached.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A QEMU process and its lease.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Guest {
    pub process: ProcessId,
    /// `None` until the daemon has started or adopted the process.
    pub pid: Option<u32>,
    /// Nanoseconds of CLOCK_BOOTTIME. `None` leaves the lease as the watchdog knows it.
    pub lease_ends: Option<u64>,
}

/// The connection to a host's watchdog.
pub(crate) struct Watchdog {
    folder: PathBuf,
    host: HostId,
    stream: Option<UnixStream>,
    logged_at: Option<Instant>,
}

impl Watchdog {
    pub fn new(folder: PathBuf, host: HostId) -> Self {
        Self { folder, host, stream: None, logged_at: None }
    }

    /// Connects to the watchdog if it runs, and returns the guests that it has frozen.
    pub async fn frozen_guests(&mut self) -> BTreeSet<ProcessId> {
        self.connect().await;
        let mut line = String::new();
        if let Some(stream) = &mut self.stream {
            // Ignore the error. Without the greeting, only the event about a frozen guest is missing.
            _ = timeout(TIMEOUT, BufReader::new(stream).read_line(&mut line)).await;
        }
        serde_json::from_str(&line).unwrap_or_default()
    }

    async fn connect(&mut self) {
        self.stream = UnixStream::connect(self.folder.join(SOCKET)).await.ok();
    }

    /// Sends the leases, and starts the watchdog if there is none. Returns false on failure.
    pub async fn tell(&mut self, guests: &[Guest], as_unit: bool) -> bool {
        if guests.is_empty() || self.stream.is_none() && guests.iter().all(|guest| guest.pid.is_none()) {
            return true;
        }
        let result =
            timeout(TIMEOUT, self.send(guests, as_unit)).await.unwrap_or_else(|late| Err(late.into()));
        if let Err(error) = &result
            && self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL)
        {
            self.logged_at = Some(Instant::now());
            tracing::error!(%error, "cannot reach the watchdog, which stops the guests if this daemon fails");
        }
        result.is_ok()
    }

    async fn send(&mut self, guests: &[Guest], as_unit: bool) -> io::Result<()> {
        let line = serde_json::to_string(guests)? + "\n";
        // The write fails if the watchdog has ended since the last renewal. A new one then gets the line.
        if let Some(mut stream) = self.stream.take()
            && stream.write_all(line.as_bytes()).await.is_ok()
        {
            self.stream = Some(stream);
            return Ok(());
        }

        self.connect().await;
        if self.stream.is_none() {
            self.start(as_unit).await?;
        }
        // The stream is put back only after a complete write, so that no later line follows half a line.
        let mut stream = loop {
            match self.stream.take() {
                Some(stream) => break stream,
                None => sleep(CONNECT_INTERVAL).await,
            }
            self.connect().await;
        };
        stream.write_all(line.as_bytes()).await?;
        self.stream = Some(stream);
        Ok(())
    }

    /// Starts the watchdog outside this daemon's unit or session.
    async fn start(&self, as_unit: bool) -> io::Result<()> {
        let mut command = Command::new(if as_unit { "systemd-run" } else { "setsid" });
        match as_unit {
            true => command.arg(format!("--unit=holdfast-watchdog-{}", self.host)).args([
                "--description=Watchdog of Holdfast's virtual machines",
                "--collect",
                "--nice=-10",
                "--property=CPUWeight=1000",
                "--property=OOMScoreAdjust=-1000",
                "--property=LimitNOFILE=65536",
                "--property=Before=holdfast.service",
            ]),
            false => command.arg("--fork"),
        };
        // An upgrade may have replaced this program's file.
        let program = std::env::current_exe().ok().filter(|own| own.exists());
        command.arg(program.unwrap_or_else(|| holdfast_api::programs::sibling_program("holdfast")));
        command.arg("watchdog").arg(std::path::absolute(&self.folder)?).current_dir("/");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let status = holdfast_subprocess::spawn(&mut command).await?.wait().await?;
        if status.success() { Ok(()) } else { Err(io::Error::other(format!("it does not start ({status})"))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::UnixListener;

    #[tokio::test]
    async fn the_successor_of_a_dead_watchdog_gets_the_leases_in_the_same_renewal() {
        let folder = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(folder.path().join(SOCKET)).unwrap();
        let mut watchdog = Watchdog::new(folder.path().into(), HostId(1));

        // Each connection stands for a watchdog that ends after one line.
        for pid in [Some(10), Some(11)] {
            let guest = Guest { process: ProcessId(1), pid, lease_ends: None };
            assert!(watchdog.tell(&[guest], false).await);

            let (stream, _) = listener.accept().await.unwrap();
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line).await.unwrap();
            assert_eq!(serde_json::from_str::<Vec<Guest>>(&line).unwrap()[0].pid, pid);
        }
    }
}
