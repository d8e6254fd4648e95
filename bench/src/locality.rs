//! `./x bench locality`: compares requests through a host that has a copy with requests through a host that has none.
//!
//! Five daemons run in a network namespace of their own. The kernel's traffic control counts and limits the bytes on
//! their data port. All hosts share this one limit, and it adds no delay. Reads use one pair of hosts, so they
//! behave as on a switch. Writes would get more from a switch.

use crate::cluster::{Cluster, NETWORKS, VOLUME};
use crate::compare::summary;
use crate::error::BenchError;
use crate::row::{Row, Scale, Volume};
use crate::{command, load, report};
use serde_json::{Map, Value, json};
use std::path::Path;

const HOSTS: usize = 5;
const DATA_PORT: u16 = 7401;
/// A limit that loopback never reaches, in Mbit/s.
const UNLIMITED: u32 = 400_000;
const ROWS: [&str; 5] = ["read-1", "read-32", "seq-read-8", "write-1", "seq-write-8"];
/// The figures of a round, each with its key in JSON and its heading.
const FIGURES: [(&str, &str); 5] = [
    ("iops", "IOPS"),
    ("p50_us", "p50 µs"),
    ("p99_us", "p99 µs"),
    ("cpu_us", "CPU µs/IO"),
    ("network_bytes", "network bytes/IO"),
];

type Round = [f64; FIGURES.len()];

/// The options of `./x bench locality`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Speed of the limited link in Mbit/s
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    mbit: u32,
    /// Number of rounds of one second, per row and host
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

/// The rounds of one row: with a copy on the client's host, and without one.
struct Comparison {
    link: String,
    row: Row,
    pairs: Vec<[Round; 2]>,
}

impl Comparison {
    /// Returns the medians of both sides, and the medians of their ratios.
    fn lines(&self) -> [(&'static str, Round); 3] {
        let median = |of: fn(f64, f64) -> f64| -> Round {
            std::array::from_fn(|n| {
                summary(self.pairs.iter().map(|[local, remote]| of(local[n], remote[n])))[1]
            })
        };
        [("local", median(|a, _| a)), ("remote", median(|_, b| b)), ("ratio", median(|a, b| a / b))]
    }

    fn cells(&self) -> [Vec<String>; 3] {
        self.lines().map(|(side, figures)| {
            let digits = if side == "ratio" { 2 } else { 0 };
            let labels = [self.row.name, &self.link, side].map(String::from);
            labels.into_iter().chain(figures.map(|figure| format!("{figure:.digits$}"))).collect()
        })
    }

    fn json(&self) -> Value {
        let mut row = json!({ "row": self.row.key, "link": self.link });
        for (side, figures) in self.lines() {
            let named =
                FIGURES.iter().zip(figures).map(|((key, _), figure)| ((*key).to_owned(), json!(figure)));
            row[side] = Map::from_iter(named).into();
        }
        row
    }
}

/// Runs all rows on both links, and returns the report.
///
/// Each round measures a workload (a row) on two sides: through a host with a local copy, and through one without.
pub fn measure(options: &Options, binary: &Path, folder: &Path, as_json: bool) -> Result<String, BenchError> {
    prepare_link()?;
    let scale = Scale { seconds: 1, raw_seconds: 1, span_mib: 128 };
    let cluster = Cluster::start(binary, folder, NETWORKS[0], HOSTS, Volume::Filled, scale)?;
    load::sweep(&cluster.nbd(1), "write", Volume::Filled, scale)?;

    let mut comparisons = Vec::new();
    // The reads come first, so that no writeback disturbs them.
    for row in ROWS.into_iter().filter_map(Row::find) {
        for (link, mbit) in
            [("loopback".into(), UNLIMITED), (format!("{} Mbit/s", options.mbit), options.mbit)]
        {
            limit_link(mbit)?;

            let mut pairs = vec![[Round::default(); 2]; options.rounds.into()];
            for (number, pair) in pairs.iter_mut().enumerate() {
                let hosts = sides(&cluster)?;

                // Alternate the side that goes first, so that the order favours neither.
                for side in [number % 2, 1 - number % 2] {
                    pair[side] = round(&cluster, hosts[side], row, scale)?;
                }
            }
            comparisons.push(Comparison { link, row, pairs });
        }
    }

    if as_json {
        return Ok(format!("{:#}", Value::from_iter(comparisons.iter().map(Comparison::json))));
    }

    let headings = [&["", "link", "copy"][..], &FIGURES.map(|(_, heading)| heading)].concat();
    let table = report::grid(&headings, comparisons.iter().flat_map(Comparison::cells));
    Ok(format!("{table}\nratio: local / remote. CPU: all five daemons. All hosts share the limited link."))
}

/// Returns the segment's owner, and a host without a copy. Ownership can move during a run on a busy machine.
fn sides(cluster: &Cluster) -> Result<[usize; 2], BenchError> {
    let volume = cluster.json(1, &["volume", "show", VOLUME])?;
    let segment = &volume["segments"][0];
    let copies = || segment["copies"].as_array().into_iter().flatten();
    let remote = (1..=HOSTS).find(|host| copies().all(|copy| copy["host"] != *host));
    let both = segment["owner"].as_u64().zip(remote).map(|(owner, remote)| [owner as usize, remote]);
    both.ok_or_else(|| BenchError::Output { program: "holdfast".into() })
}

fn round(cluster: &Cluster, host: usize, row: Row, scale: Scale) -> Result<Round, BenchError> {
    let sent = sent_bytes()?;
    let used = cluster.cpu();
    let measured = load::nbd(&cluster.nbd(host), row, scale)?;
    let cpu_us = cluster.cpu().saturating_sub(used).as_secs_f64() * 1e6;
    let bytes = sent_bytes()? - sent;
    let count = measured.count.max(1) as f64;
    Ok([measured.iops, measured.p50_us, measured.p99_us, cpu_us / count, bytes / count])
}

fn tc(arguments: &str) -> Result<String, BenchError> {
    command::run("tc", &arguments.split(' ').collect::<Vec<_>>())
}

/// Sends the data between hosts through one traffic class. Clients and heartbeats bypass it.
fn prepare_link() -> Result<(), BenchError> {
    command::run("ip", &["link", "set", "lo", "up"])?;
    tc("qdisc add dev lo root handle 1: htb")?;
    limit_link(UNLIMITED)?;
    for end in ["sport", "dport"] {
        tc(&format!(
            "filter add dev lo parent 1: protocol ip u32 match ip {end} {DATA_PORT} 0xffff flowid 1:1"
        ))?;
    }
    Ok(())
}

fn limit_link(mbit: u32) -> Result<(), BenchError> {
    // Allow a burst of one millisecond's worth of bytes, so that late timers do not lower the rate.
    let burst = mbit * 125;
    tc(&format!("class replace dev lo parent 1: classid 1:1 htb rate {mbit}mbit burst {burst} cburst {burst} quantum 65536")).map(drop)
}

fn sent_bytes() -> Result<f64, BenchError> {
    let said = tc("-s class show dev lo")?;
    let bytes =
        said.split_whitespace().skip_while(|word| *word != "Sent").nth(1).and_then(|word| word.parse().ok());
    bytes.ok_or(BenchError::Failed { program: "tc".into(), said })
}
