//! Load generators: fio for NBD and the baseline, and libiscsi for iSCSI. The baseline is the "raw file", a
//! file on the same disk that is accessed without Holdfast.
//!
//! At queue depth 1, each baseline write is flushed. At greater depths there are two baselines for writes.
//! `raw` does not flush, which gives the disk's maximum rate. `raw_flushed` uses as many writers as the queue
//! depth, each flushing after every write.

use crate::command::{json, run};
use crate::error::BenchError;
use crate::row::{Measurement, Row, Scale, Volume};
use holdfast_tests::libiscsi::{Load, Session};
use serde_json::Value;
use std::time::Duration;

/// Fills the baseline file with `scale.span_mib` MiB of data before the measurements.
pub fn fill_raw(file: &str, scale: Scale) -> Result<(), BenchError> {
    let target = ["--ioengine=io_uring", "--direct=1", "--end_fsync=1", &format!("--filename={file}")];
    pass(&target, "write", Volume::Filled, scale)
}

/// Accesses every block that the rows use once, over NBD. `direction` is `read` or `write`.
pub fn sweep(url: &str, direction: &str, volume: Volume, scale: Scale) -> Result<(), BenchError> {
    pass(&["--ioengine=nbd", &format!("--uri={url}")], direction, volume, scale)
}

fn pass(target: &[&str], direction: &str, volume: Volume, scale: Scale) -> Result<(), BenchError> {
    let mib = volume.mib(scale);
    let job = match volume {
        Volume::Filled => format!("--size={mib}M --rw={direction} --bs=1M --iodepth=4"),
        Volume::Sparse { stride_kib, .. } => {
            let gap = stride_kib - 4;
            let total = (mib << 10) / stride_kib * 4;
            format!("--size={mib}M --rw={direction}:{gap}k --bs=4k --iodepth=32 --io_size={total}k")
        }
    };
    run("fio", &[&["--name=pass"], target, &job.split(' ').collect::<Vec<_>>()].concat()).map(drop)
}

/// Measures the baseline: runs a workload directly on `file`, without Holdfast. Writes are flushed only at
/// queue depth 1.
pub fn raw(file: &str, row: Row, scale: Scale) -> Result<Measurement, BenchError> {
    let file = format!("--filename={file}");
    let depth = format!("--iodepth={}", row.depth);
    let engine: &[&str] = match row.write && row.depth == 1 {
        true => &["--ioengine=psync", "--fdatasync=1", &file],
        false => &["--ioengine=io_uring", &depth, &file],
    };
    fio(row, scale.raw_seconds, scale, &[&["--direct=1"], engine].concat())
}

/// Measures the baseline for durable writes: `row.depth` writers access `file` directly, and each flushes
/// after every write.
pub fn raw_flushed(file: &str, row: Row, scale: Scale) -> Result<Measurement, BenchError> {
    let file = format!("--filename={file}");
    let jobs = format!("--numjobs={}", row.depth);
    let more = ["--direct=1", "--ioengine=psync", "--fdatasync=1", "--group_reporting", &jobs, &file];
    fio(row, scale.raw_seconds, scale, &more)
}

/// Runs a workload over NBD.
pub fn nbd(url: &str, row: Row, scale: Scale) -> Result<Measurement, BenchError> {
    let uri = format!("--uri={url}");
    let depth = format!("--iodepth={}", row.depth);
    fio(row, scale.seconds, scale, &["--ioengine=nbd", &uri, &depth])
}

/// Runs the fio options in `job` on all `urls` at once, and returns the sum.
pub fn nbd_together(
    urls: impl Iterator<Item = String>,
    write: bool,
    job: &str,
) -> Result<Measurement, BenchError> {
    let shared = "--output-format=json --ioengine=nbd --group_reporting --norandommap --randrepeat=0";
    let uris: Vec<String> = urls.map(|url| format!("--uri={url}")).collect();
    let jobs = uris.iter().flat_map(|uri| ["--name=row", uri]);
    let report = json("fio", &shared.split(' ').chain(job.split(' ')).chain(jobs).collect::<Vec<_>>())?;
    parse_fio_report(&report, write, false).ok_or_else(|| BenchError::Output { program: "fio".to_owned() })
}

fn fio(row: Row, seconds: u64, scale: Scale, more: &[&str]) -> Result<Measurement, BenchError> {
    let size = format!("--size={}k", row.span_kib(scale));
    let block = format!("--bs={}k", row.kib);
    let time = format!("--runtime={seconds}");
    let job = ["--name=row", row.pattern(), &block, &size, &time, "--time_based", "--output-format=json"];
    let places: &[&str] = match row.volume {
        Volume::Filled => &[&format!("--offset={}k", row.start_kib)],
        Volume::Sparse { stride_kib, .. } => &["--norandommap", &format!("--blockalign={stride_kib}k")],
    };
    // A round that repeated the offsets of the previous one would find them in the daemon's memory.
    let report = json("fio", &[&job[..], &["--randrepeat=0"], places, more].concat())?;
    parse_fio_report(&report, row.write, more.contains(&"--fdatasync=1"))
        .ok_or_else(|| BenchError::Output { program: "fio".to_owned() })
}

/// Parses fio's report. The latency of a flushed write includes the flush.
fn parse_fio_report(report: &Value, write: bool, flushed: bool) -> Option<Measurement> {
    let job = report["jobs"].get(0)?;
    let side = &job[if write { "write" } else { "read" }];
    let at = |times: &Value, share: &str| times["percentile"][share].as_f64().unwrap_or(0.0) / 1e3;
    let done = &side["clat_ns"];
    let flush = &job["sync"]["lat_ns"];
    let flush_time = |of: f64| if flushed { of } else { 0.0 };
    let mean = |times: &Value| times["mean"].as_f64().unwrap_or(0.0) / 1e3;
    Some(Measurement {
        iops: side["iops"].as_f64()?,
        bytes_per_second: side["bw_bytes"].as_f64()?,
        mean_us: mean(done) + flush_time(mean(flush)),
        p50_us: at(done, "50.000000") + flush_time(at(flush, "50.000000")),
        p99_us: at(done, "99.000000") + flush_time(at(flush, "99.000000")),
        count: side["total_ios"].as_u64()?,
    })
}

/// Logs in to a volume over iSCSI.
pub fn login(address: &str, volume: &str) -> Result<Session, BenchError> {
    Session::login(&format!("{address}:3260"), &format!("iqn.2026-11.io.holdfast:{volume}"))
        .map_err(|said| BenchError::Iscsi { said })
}

/// Runs a workload over iSCSI.
pub fn iscsi(session: &mut Session, row: Row, scale: Scale) -> Result<Measurement, BenchError> {
    let load = Load {
        write: row.write,
        random: row.random,
        bytes: row.kib << 10,
        depth: row.depth,
        span: row.span_kib(scale) << 10,
        time: Duration::from_secs(scale.seconds),
    };
    let times = session.run(load, row.start_kib << 10).map_err(|said| BenchError::Iscsi { said })?;
    Ok(summary(times, load.bytes, load.time))
}

fn summary(mut times: Vec<Duration>, bytes: u32, time: Duration) -> Measurement {
    times.sort_unstable();
    let micros = |t: &Duration| t.as_secs_f64() * 1e6;
    let at = |share: usize| times.get(times.len() * share / 100).map_or(0.0, micros);
    let iops = times.len() as f64 / time.as_secs_f64();
    Measurement {
        iops,
        bytes_per_second: iops * f64::from(bytes),
        mean_us: times.iter().map(micros).sum::<f64>() / times.len().max(1) as f64,
        p50_us: at(50),
        p99_us: at(99),
        count: times.len() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_latency_of_a_flushed_write_includes_the_flush() {
        let times = |n: f64| json!({"mean": n, "percentile": {"50.000000": n, "99.000000": 2.0 * n}});
        let job = json!({
            "write": {"iops": 100.0, "bw_bytes": 409600, "total_ios": 200, "clat_ns": times(20e3)},
            "sync": {"lat_ns": times(80e3)},
        });
        let report = json!({ "jobs": [job] });
        let flushed = parse_fio_report(&report, true, true).expect("it is a report");
        assert_eq!((flushed.mean_us, flushed.p50_us, flushed.p99_us), (100.0, 100.0, 200.0));
        assert_eq!(parse_fio_report(&report, true, false).expect("it is a report").p50_us, 20.0);
        assert_eq!(parse_fio_report(&report, false, false), None);
    }

    #[test]
    fn percentiles_come_from_the_sorted_times() {
        let times = (1..=200).rev().map(Duration::from_micros).collect();
        let m = summary(times, 4096, Duration::from_secs(2));
        assert_eq!((m.iops, m.count), (100.0, 200));
        assert_eq!((m.p50_us.round(), m.p99_us.round()), (101.0, 199.0));
    }

    #[test]
    fn the_raw_file_is_measured_with_and_without_flushes() {
        let dir = tempfile::tempdir_in(holdfast_tests::process::target_dir()).expect("it can be written");
        let file = dir.path().join("raw").to_string_lossy().into_owned();
        let scale = Scale { seconds: 1, raw_seconds: 1, span_mib: 8 };
        fill_raw(&file, scale).expect("fio writes");
        for row in Row::ALL.iter().filter(|r| r.kib == 4 && r.volume == Volume::Filled) {
            let m = raw(&file, *row, scale).expect("fio runs");
            assert!(m.iops > 0.0 && m.p50_us > 0.0 && m.p99_us >= m.p50_us, "{}: {m:?}", row.key);
        }
        let row = Row::find("write-32").expect("there is such a row");
        assert!(raw_flushed(&file, row, scale).expect("fio runs").iops > 0.0);
    }
}
