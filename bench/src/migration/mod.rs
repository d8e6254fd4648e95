//! `./x bench migration`: compares a live migration with QEMU's own, or measures the storage beside it on a slow link.
//!
//! The source's QEMU times each migration, from sending the first memory until the target has confirmed the last.
//! Holdfast's time thus includes the handover of the disks. Neither time includes the start of the target process.

pub mod qemu;
mod shared_link;

use crate::cluster::{Cluster, Disks};
use crate::compare::summary;
use crate::error::BenchError;
use qemu::{Monitor, Plain};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const NETWORK: &str = "127.0.12";
/// Number of streams that Holdfast uses.
const STREAMS: u8 = 4;

/// Compare a live migration with QEMU's own over TLS; HOLDFAST_BIN selects another program
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Options {
    /// Memory of the guest in MiB
    #[arg(long, default_value_t = 2048, value_parser = clap::value_parser!(u32).range(128..=2560))]
    memory: u32,
    /// Number of rounds, after one that is not counted
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Instead measure a volume beside two migrations on a link of this speed in Mbit/s (needs root)
    #[arg(long, conflicts_with_all = ["memory", "rounds"], value_parser = clap::value_parser!(u32).range(400..=5000))]
    pub mbit: Option<u32>,
}

/// A cluster of two hosts, and its guests. They all run on the same host.
struct Guests {
    cluster: Cluster,
    binary: PathBuf,
    names: &'static [&'static str],
    host: usize,
}

impl Guests {
    fn boot(
        binary: &Path,
        folder: &Path,
        names: &'static [&'static str],
        mib: u32,
    ) -> Result<Self, BenchError> {
        let mut cluster = Cluster::start_empty(binary, folder, NETWORK, 2, Disks::File { mib: 1024 }, None)?;
        let image = folder.join("guest.img");
        qemu::write_image(&image, mib)?;
        let reported =
            |c: &Cluster| c.json(1, &["cpu", "show"]).is_ok_and(|cpus| cpus["hosts"][1].is_object());
        cluster.wait("both hosts can run VMs", reported)?;
        cluster.json(1, &["image", "add", "full", &image.to_string_lossy()])?;
        let guests = Self { cluster, binary: binary.into(), names, host: 1 };
        guests.cluster.json(1, &["host", "maintenance", "on", "2"])?;
        for name in names {
            guests
                .cluster
                .json(1, &["vm", "run", "full", name, "--memory", &format!("{mib}M"), "--no-ha"])?;
        }
        guests.cluster.json(1, &["host", "maintenance", "off", "2"])?;
        guests.process_folders(1).iter().try_for_each(|folder| qemu::wait_until_full(folder))?;
        Ok(guests)
    }

    fn process_folders(&self, host: usize) -> Vec<PathBuf> {
        let entries = self.cluster.dir(host).join("vms").read_dir().into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).filter(|folder| folder.join("host.sock").exists()).collect()
    }

    /// Migrates all guests at once to the other host, and calls `meanwhile` once they are sending memory. Returns the
    /// duration of the migrations in seconds, and the result of `meanwhile`.
    fn migrate<T>(
        &mut self,
        meanwhile: impl FnOnce(&Self) -> Result<T, BenchError>,
    ) -> Result<(f64, T), BenchError> {
        let cluster = &self.cluster;

        // The two hosts have the numbers 1 and 2.
        let to = &(3 - self.host).to_string();
        let folders = self.process_folders(self.host);
        let mut monitors = folders.iter().map(|it| Monitor::connect(it)).collect::<Result<Vec<_>, _>>()?;

        // Collect the times at which the migrations reached a status. The summary begins with the earliest and ends with
        // the latest.
        let mut times = |status| {
            let times = monitors.iter_mut().map(|it| it.time_of(status)).collect::<Result<Vec<_>, _>>();
            times.map(|times| summary(times.into_iter()))
        };

        let measured = std::thread::scope(|scope| {
            let start = |name: &&'static str| {
                let arguments = ["vm", "migrate", *name, "--to", to];
                scope.spawn(move || cluster.json(1, &arguments))
            };
            let commands = Vec::from_iter(self.names.iter().map(start));

            // Wait for the commands even if `meanwhile` fails, and report their errors first.
            let during = times("active").and_then(|[first, ..]| Ok((first, meanwhile(self)?)));
            commands.into_iter().flat_map(|command| command.join()).try_for_each(|ended| ended.map(drop))?;

            let (first, result) = during?;
            let [.., last] = times("completed")?;
            Ok::<_, BenchError>((last - first, result))
        })?;

        qemu::wait_for("the old processes end", || self.process_folders(self.host).is_empty().then_some(()))?;
        self.host = 3 - self.host;
        Ok(measured)
    }
}

impl Drop for Guests {
    /// Stops the guests, also after Ctrl-C, because they would outlive the daemons.
    fn drop(&mut self) {
        for name in self.names {
            let mut stop = std::process::Command::new(&self.binary);
            _ = stop.args(["vm", "stop", name, "--dir"]).arg(self.cluster.dir(1)).output();
        }
    }
}

/// Runs the benchmark and returns its report.
pub fn measure(options: Options, binary: &Path, folder: &Path, as_json: bool) -> Result<String, BenchError> {
    let rows = match options.mbit {
        Some(mbit) => shared_link::measure(mbit, binary, folder)?,
        None => compare(options, binary, folder)?,
    };
    let (objects, lines): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    Ok(if as_json { format!("{:#}", Value::from(objects)) } else { lines.join("\n") })
}

/// Returns each row as JSON and as text.
fn compare(options: Options, binary: &Path, folder: &Path) -> Result<Vec<(Value, String)>, BenchError> {
    let mut guests = Guests::boot(binary, folder, &["a"], options.memory)?;
    let mut plain = Plain::boot(folder, options.memory)?;
    let mut rounds = Vec::new();
    for _ in 0..=options.rounds {
        rounds.push([guests.migrate(|_| Ok(()))?.0, plain.migrate(1)?, plain.migrate(STREAMS)?]);
    }
    let row = |(column, name): (usize, &str)| {
        let [_, rate, _] =
            summary(rounds[1..].iter().map(|seconds| f64::from(options.memory) / seconds[column]));
        let [least, ratio, most] = summary(rounds[1..].iter().map(|seconds| seconds[column] / seconds[0]));
        let reached = format!("; Holdfast reaches {ratio:.2} of that ({least:.2} to {most:.2})");
        (
            json!({ "name": name, "mib_per_second": rate, "holdfast_ratio": ratio, "ratio_range": [least, most] }),
            format!("{name:25}{rate:6.0} MiB/s{}", if column > 0 { &reached } else { "" }),
        )
    };
    let several = format!("QEMU with TLS, {STREAMS} streams");
    Ok(["Holdfast", "QEMU with TLS, 1 stream", &several].into_iter().enumerate().map(row).collect())
}
