//! Tests a host that cannot persist control plane state, because its data directory is full or its disk
//! hangs. The daemon and its sessions survive, and I/O continues using the other hosts' state. Every host
//! reports the problem.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::initiator::{Initiator, Protocol};
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::preload::FlushFaults;
use holdfast_tests::small_fs::SmallFs;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{Report, WritePlan, Writer};
use holdfast_tests::{record_measurement, succeed, until};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

/// Goal for the longest I/O stall in these tests, the same as when an owner's host fails.
const GOAL: Duration = Duration::from_secs(3);
const PROBLEM_TEXT: &str = "cannot write its control plane state";

/// Starts one writer on each host. A broken connection counts as an error.
fn writers(cluster: &Cluster, round: u64) -> [(usize, Writer); 3] {
    // Give each writer unused blocks, because it expects them to start as zeros.
    [1, 2, 3].map(|n| {
        let plan = WritePlan { first: (3 * round + n as u64) << 14, ..WritePlan::through(cluster, n) };
        (n, Writer::start(plan))
    })
}

/// Stops the writers and asserts that they saw no errors or data loss. Returns the longest stall after
/// `since`.
fn stop_and_verify(cluster: &Cluster, writers: [(usize, Writer); 3], since: Instant) -> Duration {
    let reports: [Report; 3] = writers.map(|(_, writer)| writer.stop());
    reports.iter().for_each(|report| report.assert_intact(cluster, &[1, 2, 3]));
    reports.iter().map(|r| r.longest_wait_since(since)).max().expect("three")
}

fn reports_problem(cluster: &Cluster, asked: usize) -> bool {
    cluster.json(asked, &["status"])["problems"].to_string().contains(PROBLEM_TEXT)
}

/// A host's data directory on its own small file system.
struct SmallFolder(SmallFs);

impl SmallFolder {
    /// Mounts a small file system at `dir` and copies the previous content into it.
    fn over(dir: &Path) -> SmallFolder {
        // Delete the flight recorder's file, which was sized for the original file system. The daemon creates
        // a new one that fits the small one.
        fs::remove_file(dir.join("recorder.ring")).expect("every host records");
        let aside = dir.with_extension("aside");
        fs::rename(dir, &aside).expect("the folder can be moved");
        let small = SmallFs::mount(dir, 16);
        succeed("cp", &["-a", &aside.join(".").display().to_string(), &dir.display().to_string()]);
        SmallFolder(small)
    }

    /// Fills the file system completely.
    fn fill(&self) {
        let chunk = vec![1; 4096];
        let mut file = fs::File::create(self.0.path().join("fill")).expect("the file can be made");
        while std::io::Write::write_all(&mut file, &chunk).is_ok() {}
    }

    fn free(&self) {
        fs::remove_file(self.0.path().join("fill")).expect("the file is there");
    }
}

/// The data directory of the `victim` fills up, first on the leader and then on the next host. Its daemon and all writers
/// must go on. The healthy host `asked` takes the commands, and creates the volume `without` while the victim cannot store
/// that change.
#[test]
fn a_full_data_folder_ends_no_daemon_and_no_session_and_is_written_again_when_there_is_room() {
    let powered = FaultyDisks::new();
    let mut cluster = Cluster::with(powered.options());
    let leader = cluster.leader();
    let mut folders = Vec::new();

    for (round, victim) in [leader, leader % 3 + 1].into_iter().enumerate() {
        cluster.kill(victim);
        let folder = SmallFolder::over(cluster.dir(victim));
        cluster.start_host(victim);
        cluster.wait_healthy();

        let writers = writers(&cluster, round as u64);
        Writer::wait_each(&writers, 100);
        let pid = cluster.pid(victim);

        let moment = Instant::now();
        let filled = SystemTime::now();
        folder.fill();
        let asked = victim % 3 + 1;
        until("what control decides finds no room", LIMIT, || {
            // The database has free pages of its own. Use them up with large log entries: a command is logged
            // before it is checked.
            let request = json!({ "name": "v".repeat(holdfast_cluster::MAX_TEXT_BYTES), "size": 1 << 20 });
            for _ in 0..25 {
                assert!(cluster.post(asked, "/v1/volumes", &request).is_none(), "the name is too long");
            }
            reports_problem(&cluster, asked)
        });

        Writer::calmly(&writers, || {
            until("it says so itself", LIMIT, || reports_problem(&cluster, victim));
            cluster.wait_diagnosed_since(
                asked,
                filled,
                &[&format!("host-{victim} {PROBLEM_TEXT}"), "No space left"],
            );
        });

        Writer::wait_each(&writers, 500);
        until("a change is made without it", LIMIT, || {
            cluster.try_cli(asked, &["volume", "create", "without", "--size", "64M"]).is_ok()
                || cluster.json(asked, &["volume", "ls"]).to_string().contains("without")
        });
        // A login needs the newest map. This host cannot store the map now, so it must fetch it from another host.
        let mut late = Initiator::connect(Protocol::Iscsi, cluster.address(victim), LIMIT).expect("a login");
        late.write(0, &[1; 4096]).expect("a write of a new session");

        folder.free();
        Writer::calmly(&writers, || {
            until("it is written again", LIMIT, || {
                !reports_problem(&cluster, asked) && !reports_problem(&cluster, victim)
            });
        });
        cluster.wait_event("control-write-failed", "cannot write", "No space left");
        until("the event log tells of it", LIMIT, || !cluster.events("control-write-recovered").is_empty());
        until("it knows what was decided", LIMIT, || {
            cluster.json(victim, &["volume", "ls"]).to_string().contains("without")
        });
        cluster.cli(asked, &["volume", "rm", "without", "--yes"]);

        cluster.wait_healthy();
        assert!(cluster.is_running(victim) && cluster.pid(victim) == pid, "the daemon went on");
        let stall = stop_and_verify(&cluster, writers, moment);
        record_measurement("longest wait when a data folder is full", stall, GOAL);
        folders.push(folder);
    }

    cluster.assert_copies_equal();
    cluster.kill_all();
    // Dropping `folders` unmounts the small file systems. This must happen before the cluster's directory is
    // deleted.
    drop(folders);
}

/// A host's only disk hangs, which blocks both its copies and its data directory. Its CPU and network keep
/// working, so its initiators must still be served from the other hosts' copies.
#[test]
fn the_vms_of_a_host_with_a_hung_disk_continue_on_remote_copies() {
    let powered = FaultyDisks::new();
    let (flushes, environment) = FlushFaults::new(powered.folder());
    let mut cluster = Cluster::with(Options { environment, ..powered.options() });
    let victim = cluster.leader();
    cluster.make_owner(victim);
    let writers = writers(&cluster, 0);
    Writer::wait_each(&writers, 500);

    let pid = cluster.pid(victim);
    let moment = Instant::now();
    flushes.hang(pid);
    let hung = powered.hang(victim);
    Writer::wait_each(&writers, 500);

    let asked = victim % 3 + 1;
    until("everybody is told", LIMIT, || {
        reports_problem(&cluster, asked) && reports_problem(&cluster, victim)
    });
    cluster.wait_behind(victim);
    assert_ne!(cluster.owner(0), victim);

    flushes.restore(pid);
    drop(hung);
    until("it is written again", LIMIT, || {
        !reports_problem(&cluster, asked) && !reports_problem(&cluster, victim)
    });
    cluster.wait_healthy();
    Writer::wait_each(&writers, 300);

    assert!(cluster.is_running(victim) && cluster.pid(victim) == pid, "the daemon went on");
    let stall = stop_and_verify(&cluster, writers, moment);
    record_measurement(
        "longest wait when everything of a host but its processor and network hangs",
        stall,
        GOAL,
    );
    cluster.assert_copies_equal();
}

/// The leader repeats an unanswered append several times a second, for as long as the fault lasts.
#[test]
fn a_host_that_cannot_write_queues_only_a_few_of_the_leaders_requests() {
    const MOST: f64 = 16.0;
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (flushes, environment) = FlushFaults::new(folder.path());
    let cluster = Cluster::with(Options { environment, ..Options::new(3) });
    let leader = cluster.leader();
    let victim = leader % 3 + 1;
    let queued = || cluster.metric(victim, "holdfast_control_requests_queued");
    flushes.hang(cluster.pid(victim));
    cluster.cli(leader, &["volume", "create", "meanwhile", "--size", "64M"]);
    until("the queue is full", LIMIT, || reports_problem(&cluster, victim) && queued() >= MOST);
    let full = queued();
    // Nothing must happen in this time, so there is no condition to wait for.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(queued(), full);
    flushes.restore(cluster.pid(victim));
    until("the queue has drained", LIMIT, || queued() < 2.0);
    cluster.wait_healthy();
}
