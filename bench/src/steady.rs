//! `./x bench steady`: writes random blocks until the journals of three hosts have wrapped ten times.
//!
//! The other rows last seconds, and may end before writeback has to keep pace. This one also reports the worst second.

use crate::cluster::{Cluster, VOLUME};
use crate::command;
use crate::error::BenchError;
use crate::load;
use crate::row::{Row, Scale, Volume};
use serde_json::{Value, json};
use std::path::Path;

const NETWORK: &str = "127.0.15";
const HOSTS: usize = 3;
const ROWS: [&str; 2] = ["write-32", "write-64k-8"];
const SCALE: Scale = Scale { seconds: 0, raw_seconds: 0, span_mib: 1024 };
/// The size of the journal on each disk that [`Cluster::start`] creates for this scale.
const JOURNAL_MIB: u64 = (SCALE.span_mib * 5 / 4 + 1024) / 16;

/// Write random blocks until the journals have wrapped many times, and report the worst second
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Options {
    /// Number of times that the data of each row would fill a journal
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    wraps: u64,
}

/// Runs the benchmark and returns its report.
pub fn measure(options: Options, binary: &Path, folder: &Path, as_json: bool) -> Result<String, BenchError> {
    let cluster = Cluster::start(binary, folder, NETWORK, HOSTS, Volume::Filled, SCALE)?;
    let url = cluster.nbd_of(1, VOLUME);
    load::sweep(&url, "write", Volume::Filled, SCALE)?;

    let rows = ROWS.into_iter().filter_map(Row::find);
    let rows: Vec<Value> =
        rows.map(|row| write(&url, row, options.wraps * JOURNAL_MIB)).collect::<Result<_, _>>()?;
    Ok(if as_json { format!("{:#}", json!(rows)) } else { table(&rows) })
}

/// Writes `mib` MiB with the requests of a row.
fn write(url: &str, Row { key, kib, depth, .. }: Row, mib: u64) -> Result<Value, BenchError> {
    let job = format!(
        "--name=row --output-format=json --ioengine=nbd --uri={url} --rw=randwrite --norandommap --randrepeat=0 \
         --bs={kib}k --iodepth={depth} --size={}M --io_size={mib}M --iopsavgtime=1000 --log_avg_msec=1000",
        SCALE.span_mib
    );
    let report = command::json("fio", &Vec::from_iter(job.split(' ')))?;

    let writes = &report["jobs"][0]["write"];
    let millis = |nanos: &Value| nanos.as_f64().map(|nanos| nanos / 1e6);
    let percentile = |share: &str| millis(&writes["clat_ns"]["percentile"][share]);
    Ok(json!({
        "row": key,
        "seconds": writes["runtime"].as_f64().map(|millis| millis / 1e3),
        "iops": writes["iops"],
        "iops_of_worst_second": writes["iops_min"],
        "p50_ms": percentile("50.000000"),
        "p99_ms": percentile("99.000000"),
        "max_ms": millis(&writes["clat_ns"]["max"]),
    }))
}

fn table(rows: &[Value]) -> String {
    let columns = [
        ("seconds", "seconds", 1),
        ("iops", "IO/s", 0),
        ("iops_of_worst_second", "in the worst second", 0),
        ("p50_ms", "p50, ms", 2),
        ("p99_ms", "p99, ms", 2),
        ("max_ms", "longest, ms", 1),
    ];
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["row"].into_iter().chain(columns.map(|(_, title, _)| title)));
    for row in rows {
        let cell = |(key, _, digits): (&str, &str, usize)| {
            row[key].as_f64().map_or("-".into(), |it| format!("{it:.digits$}"))
        };
        table.add_row(
            [row["row"].as_str().unwrap_or_default().to_owned()].into_iter().chain(columns.map(cell)),
        );
    }
    table.to_string()
}
