//! Measures the cost of snapshots, clones and backups. `./x test snapshots` runs this with the release build.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::pattern::{BLOCK, content, next};
use holdfast_tests::snapshots::EXTENT_BLOCKS;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use serde_json::Value;
use std::time::{Duration, Instant};

/// Size of each measured volume.
const MIB: u64 = 512;
const BLOCKS: u64 = MIB * EXTENT_BLOCKS;

fn start() -> Cluster {
    let cluster = Cluster::with(Options { disk: "6G".into(), volume: format!("{MIB}M"), ..Options::new(3) });
    cluster.wait_for_snapshots();
    cluster
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let began = Instant::now();
    (work(), began.elapsed())
}

/// Runs fio's writes on a volume. Returns the requests per second, and the longest request.
fn fio(cluster: &Cluster, volume: &str, options: &[&str]) -> (f64, Duration) {
    let uri = format!("--uri={}", cluster.nbd(1).replace(VOLUME, volume));
    let file = cluster.folder().join("fio.json");
    let output = format!("--output={}", file.display());
    let common = [
        "--name=job",
        "--ioengine=nbd",
        &uri,
        "--refill_buffers",
        "--randrepeat=0",
        "--output-format=json",
        &output,
    ];
    succeed("fio", &[&common, options].concat());
    let text = std::fs::read_to_string(file).expect("fio's report");
    let report: Value = serde_json::from_str(&text[text.find('{').unwrap_or(0)..]).expect("JSON");
    let writes = &report["jobs"][0]["write"];
    (
        writes["iops"].as_f64().expect("a rate"),
        Duration::from_nanos(writes["lat_ns"]["max"].as_u64().expect("a time")),
    )
}

fn fill(cluster: &Cluster, volume: &str) {
    fio(cluster, volume, &["--rw=write", "--bs=1M", "--iodepth=4"]);
}

/// Writes `count` different blocks, spread at random over the volume.
fn scatter(cluster: &Cluster, count: u64) {
    let mut client = cluster.open(1, VOLUME);
    let mut random = 88_172_645_463_325_252;
    for number in 0..count {
        random = next(random);
        let block = number * (BLOCKS / count) + random % (BLOCKS / count);
        client.write(block * BLOCK as u64, &content(block, count)).expect("a write");
    }
}

/// Waits until the allocation of host 1 has been constant for three seconds, and returns it.
fn settled_extents(cluster: &Cluster) -> u64 {
    let mut last = (0, Instant::now());
    until("the allocation is constant", LIMIT, || {
        let now = cluster.allocated(1);
        if now != last.0 {
            last = (now, Instant::now());
        }
        last.1.elapsed() > Duration::from_secs(3)
    });
    last.0
}

/// Compares random 4 KiB writes on `demo` and `plain`, in alternating runs. With `is_fresh`, a new snapshot precedes
/// each run, so that nearly every write must keep an old block.
fn compare_speed(cluster: &Cluster, what: &str, is_fresh: bool) {
    let options = ["--rw=randwrite", "--bs=4k", "--iodepth=16", "--time_based", "--runtime=5"];
    let mut ratios = Vec::new();
    let mut longest = [Duration::ZERO; 2];
    for _ in 0..3 {
        if is_fresh {
            let oldest = cluster.snapshots(VOLUME).swap_remove(0);
            cluster.run(1, &format!("volume snapshot rm demo {oldest} --yes"));
            cluster.run(1, "volume snapshot create demo");
        }
        let runs =
            [VOLUME, "plain"].map(|volume| (settled_extents(cluster), fio(cluster, volume, &options)).1);
        ratios.push(runs[0].0 / runs[1].0);
        longest = [0, 1].map(|n| longest[n].max(runs[n].1));
    }
    ratios.sort_by(f64::total_cmp);
    println!(
        "figure: write speed {what}, compared with none: {:.2} (goal 0.8; runs {ratios:.2?})",
        ratios[1]
    );
    println!("figure: longest write {what}: {:.0?}, with none: {:.0?}", longest[0], longest[1]);
}

/// Prints what snapshots cost in time, space and write speed. The volume `plain` has no snapshots, and serves for
/// comparison. `scatter` writes a number of single blocks all over the volume, and `take` adds snapshots until there are
/// that many.
#[test]
#[ignore = "measures: ./x test snapshots"]
fn space_and_write_speed() {
    let cluster = start();
    cluster.run(1, &format!("volume create plain --size {MIB}M"));
    [VOLUME, "plain"].into_iter().for_each(|volume| fill(&cluster, volume));

    let before = settled_extents(&cluster);
    let changed = 4096;
    let (_, took) = timed(|| cluster.run(1, "volume snapshot create demo first"));
    println!("figure: time of `volume snapshot`: {took:.0?}");
    scatter(&cluster, changed);
    let ratio = ((settled_extents(&cluster) - before) * EXTENT_BLOCKS) as f64 / changed as f64;
    println!("figure: space per changed block: {ratio:.2} (goal 1.3)");

    let (_, took) = timed(|| cluster.run(1, "volume rollback demo first --force"));
    println!("figure: time of `volume rollback` with changes in all of {MIB} MiB: {took:.1?}");

    let take = |count| {
        while cluster.snapshots(VOLUME).len() < count {
            (0..(count - cluster.snapshots(VOLUME).len())).for_each(|_| {
                cluster.run(1, "volume snapshot create demo");
                scatter(&cluster, 8);
            });
        }
    };

    take(10);
    compare_speed(&cluster, "just after the last of 10 snapshots", true);
    fill(&cluster, VOLUME);
    compare_speed(&cluster, "with 10 snapshots, once every block was rewritten", false);
    take(1000);
    compare_speed(&cluster, "just after the last of 1,000 snapshots", true);
}

#[test]
#[ignore = "measures: ./x test snapshots"]
fn vm_run_and_backup() {
    let cluster = start();
    fill(&cluster, VOLUME);
    let file = cluster.folder().join("image.raw").to_string_lossy().into_owned();
    succeed("qemu-img", &["convert", "-f", "raw", "-O", "raw", &cluster.nbd(1), &file]);
    cluster.run(1, &format!("image add large {file}"));

    for (name, how, options) in [
        ("first", "the first clone", ""),
        ("second", "a later clone", ""),
        ("third", "a copy", " --full-copy"),
    ] {
        let (_, took) = timed(|| cluster.run(1, &format!("vm run large {name} --memory 128M{options}")));
        println!("figure: time of `vm run` until QEMU runs, with {how} of {MIB} MiB: {took:.2?}");
        cluster.run(1, &format!("vm rm {name} --force --now --yes"));
    }

    cluster.run(1, &format!("backup target add {}", cluster.folder().join("repository").display()));
    let back_up = |what: &str| {
        let (report, took) = timed(|| cluster.json(1, &["backup", "create", VOLUME]));
        let [read, added] =
            ["read_bytes", "added_bytes"].map(|field| report[field].as_u64().unwrap_or(0) >> 20);
        println!("figure: time of {what}: {took:.1?} ({read} MiB read, {added} MiB added)");
    };

    back_up(&format!("a full backup of {MIB} MiB"));
    cluster.fill(VOLUME, 1000..1000 + BLOCKS / 100, 7);
    back_up("a backup with 1 % changed in one place");
    scatter(&cluster, BLOCKS / 100);
    back_up("a backup with 1 % changed in single blocks everywhere");
}
