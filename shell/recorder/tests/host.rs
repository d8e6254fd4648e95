//! Runs the recorder on the real host, including on a file system that simulates power cuts (requires the
//! fuse3 package and root).

use holdfast_powercut::PowerCut;
use holdfast_recorder::{Peer, Record, RecordData, Recorder, SampleSource, records};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

struct Host(PathBuf);

impl SampleSource for Host {
    fn peers(&mut self) -> Vec<Peer> {
        vec![Peer { host: 2, silent_ms: Some(40), sent: 10, lost: 1 }]
    }
    fn disks(&mut self) -> Vec<PathBuf> {
        vec![self.0.clone()]
    }
    fn take_records(&mut self) -> Vec<RecordData> {
        Vec::new()
    }
}

/// Waits up to a minute for a condition to become true.
fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let limit = Instant::now() + Duration::from_secs(60);
    while !is_so() {
        assert!(Instant::now() < limit, "not within a minute: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns the records in the file and the number of one-second samples among them.
fn recorded(file: &Path) -> (Vec<Record>, usize) {
    let all: Vec<Record> = records(&std::fs::read(file).unwrap_or_default()).collect();
    let seconds = all.iter().filter(|record| matches!(record.data, RecordData::Vitals(_))).count();
    (all, seconds)
}

/// Waits until the file has at least `count` samples, and returns its records.
fn wait_for_samples(file: &Path, count: usize) -> Vec<Record> {
    wait_until("seconds are on record", || recorded(file).1 >= count);
    recorded(file).0
}

/// Records on a file system that simulates power cuts, with `backing` as its durable content. Every second of samples that
/// was durable before a cut must still be there after it. `recorded` returns a file's records and its number of samples.
#[test]
fn a_power_cut_loses_only_the_second_that_was_being_written() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("there is room");
    let mount = folder.path().join("mount");
    let backing = folder.path().join("backing");
    [&mount, &backing].into_iter().for_each(|folder| std::fs::create_dir(folder).expect("there is room"));
    let power = PowerCut::mount(&mount, &backing).expect("FUSE mounts (package fuse3, as root)");

    for seed in 0..6 {
        let file = mount.join("recorder.ring");
        let recorder = Recorder::start(file.clone(), Host(mount.clone())).expect("threads can be had");
        let count = recorded(&file).1 + 2;
        wait_for_samples(&file, count);

        // Freeze the file system repeatedly until it holds unflushed data, so that the power cut falls
        // between a write and its flush.
        let hung = loop {
            let hung = power.hang();
            if hung.unflushed() > 0 {
                break hung;
            }
        };

        let before = recorded(&backing.join("recorder.ring")).1;
        let cut = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis() as u64;
        hung.cut(seed).expect("the power can be cut");

        let (left, after) = recorded(&backing.join("recorder.ring"));
        assert!(after >= before, "{after} seconds of {before} are left");
        let last = left.last().expect("there are records").at_ms;
        println!("a power cut took the last {} ms", cut.saturating_sub(last));

        drop(recorder);
        power.power_on();
    }
}

/// Two recorders use the same file one after the other, as after a restart of the daemon. The second must append to the
/// records of the first, and must not repeat a kernel message.
#[test]
fn a_host_is_recorded_also_by_the_next_daemon_and_the_file_keeps_its_size() {
    let folder = tempfile::tempdir().expect("there is room");
    let file = folder.path().join("recorder.ring");
    let start = || Recorder::start(file.clone(), Host(folder.path().to_owned())).expect("threads can be had");
    let first = start();
    let before = wait_for_samples(&file, 2);
    let size = std::fs::metadata(&file).expect("it is there").len();

    drop(first);
    let _second = start();
    let after = wait_for_samples(&file, 5);

    assert_eq!(after[..before.len()], before, "what was recorded stays");
    assert_eq!(std::fs::metadata(&file).expect("it is there").len(), size);

    // A run of the daemon is identified by the host's boot and the daemon's start time.
    let run_of = |record: &Record| match &record.data {
        RecordData::Vitals(vitals) => Some((vitals.boot, vitals.started_ms)),
        _ => None,
    };
    let mut runs: Vec<(u32, u64)> = after.iter().filter_map(run_of).collect();
    runs.dedup();
    assert_eq!(runs.len(), 2, "two daemons of one boot: {runs:?}");
    assert_eq!(runs[0].0, runs[1].0);

    let has = |is_it: fn(&RecordData) -> bool| after.iter().any(|record| is_it(&record.data));
    assert!(has(|what| matches!(what, RecordData::Peers(peers) if peers[0].host == 2)));

    let messages = after.iter().filter_map(|record| match &record.data {
        RecordData::Kernel(message) => Some(message.sequence),
        _ => None,
    });
    let messages: Vec<u64> = messages.collect();
    assert!(messages.is_sorted_by(|a, b| a < b), "each message of the kernel once");
}
