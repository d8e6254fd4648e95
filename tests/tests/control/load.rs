//! Tests that a host stays alive for the others while the rest of its daemon is blocked (docs/design/control-plane.md#the-liveness-thread).

use holdfast_tests::preload::FlushFaults;
use holdfast_tests::process::{ChildGuard, CpuWaits, Signal, StoppedThread, binary};
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{Cluster, Options, until};
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Duration of each fault: several times the silence after which a host is dead. The tests sleep for
/// this long because they expect that nothing happens, so there is no condition to wait for.
const FAULT_LASTS: Duration = Duration::from_secs(4);

fn cpu_waits(cluster: &Cluster) -> CpuWaits {
    CpuWaits::record((1..=cluster.size()).map(|n| cluster.pid(n)).collect())
}

/// After the third host has died, every change needs the blocked host's vote.
#[test]
fn heartbeats_consensus_and_planning_continue_while_the_control_thread_is_blocked() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let witness = leader % 3 + 1;
    let victim = (leader + 1) % 3 + 1;
    let waits = cpu_waits(&cluster);
    let blocked = StoppedThread::main_thread_of(cluster.pid(leader));
    sleep(FAULT_LASTS);
    cluster.kill(victim);
    cluster.wait_down(witness, victim);
    until("a change is committed", LIMIT, || cluster.try_cli(witness, &["join-token", "create"]).is_ok());
    cluster.assert_not_declared_dead(witness, leader, &waits);
    drop(blocked);
    cluster.start_host(victim);
    cluster.wait_healthy();
}

/// All flushes of the `victim` host's daemon hang, while one of its guests dies and another is told to start. Its
/// heartbeats and its API must go on. The `witness` is a healthy host that takes the commands.
#[test]
fn a_host_stays_alive_and_answers_while_guests_start_and_stop_on_a_hung_data_directory() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (flushes, environment) = FlushFaults::new(folder.path());
    let cluster = Cluster::with(Options { environment, ..Options::new(3) });
    cluster.add_idle_image();
    for name in ["stops", "starts"] {
        cluster.run_vm(name, &["--no-ha"]);
    }

    let victim = cluster.wait_vm_runs("stops", None);
    let witness = victim % 3 + 1;
    if cluster.wait_vm_runs("starts", None) != victim {
        cluster.cli(witness, &["vm", "migrate", "starts", "--to", &victim.to_string()]);
    }
    cluster.cli(witness, &["vm", "stop", "starts"]);
    until("the VM has stopped", LIMIT, || cluster.vm("starts")["state"] == "stopped");

    let waits = cpu_waits(&cluster);
    flushes.hang(cluster.pid(victim));
    cluster.signal_vms(victim, Signal::Kill);

    // The command waits for the VM, which cannot start yet.
    let mut start = Command::new(binary());
    start.args(["vm", "start", "starts", "--dir"]).arg(cluster.dir(witness));
    let mut starting = ChildGuard(start.spawn().expect("it runs"));
    until("the VM is assigned to the host", LIMIT, || {
        if starting.0.try_wait().is_ok_and(|exit| exit.is_some()) {
            // The request may have failed because the hung host was the leader.
            starting = ChildGuard(start.spawn().expect("it runs"));
        }
        cluster.json(witness, &["vm", "show", "starts"])["host"] == victim
    });

    let directories = || std::fs::read_dir(cluster.dir(victim).join("vms")).expect("it exists").flatten();
    let generation = cluster.json(witness, &["vm", "show", "starts"])["generation"].to_string();
    until("the start has begun", LIMIT, || directories().any(|entry| *entry.file_name() == *generation));

    sleep(FAULT_LASTS);
    until("the host answers", LIMIT, || cluster.try_json(victim, &["status"]).is_some());
    cluster.assert_not_declared_dead(witness, victim, &waits);

    flushes.restore(cluster.pid(victim));
    assert_eq!(cluster.wait_vm_runs("starts", None), victim);
    assert_eq!(cluster.wait_vm_runs("stops", None), victim);
}

/// A full pipe simulates a system journal that has stopped reading the daemon's log.
#[test]
fn a_host_stays_alive_while_nobody_reads_its_log() {
    let mut cluster = Cluster::start(3);
    cluster.kill(1);
    let log = cluster.log(1);
    std::fs::remove_file(&log).expect("the log exists");
    holdfast_tests::succeed("mkfifo", &[&log.to_string_lossy()]);
    let pipe = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&log);
    let mut pipe = pipe.expect("the pipe opens");
    while pipe.write(b"\n").is_ok() {}
    cluster.spawn(1);
    // A failing test prints the logs, and would wait forever for the end of a pipe.
    std::fs::remove_file(&log).expect("the pipe exists");
    cluster.wait_responsive(1);
    cluster.wait_healthy();
    let waits = cpu_waits(&cluster);
    // The failure detector of host 1 logs this death on the thread that sends its heartbeats.
    cluster.kill(3);
    cluster.wait_down(1, 3);
    cluster.assert_not_declared_dead(2, 1, &waits);
}

/// Each relay costs handshakes. On a busy cluster, these would delay more heartbeats, and so cause more relays.
#[test]
fn no_traffic_is_relayed_to_a_daemon_that_is_only_late() {
    let mut cluster = Cluster::start(3);
    let relays = |cluster: &Cluster| cluster.metric(2, "holdfast_relays");
    for _ in 0..5 {
        until("earlier relays are closed", LIMIT, || relays(&cluster) == 0.0);
        let began = Instant::now();
        cluster.signal(3, Signal::Stop);
        sleep(Duration::from_millis(600));
        cluster.signal(3, Signal::Cont);
        // On a busy machine, the pause can become so long that the host counts as dead. Relaying is then correct.
        let was_dead = began.elapsed() >= Duration::from_millis(900);
        sleep(Duration::from_millis(300));
        assert_in_time(was_dead || relays(&cluster) == 0.0, "traffic was relayed");
    }
}

#[test]
fn a_daemon_records_that_it_got_no_processor_time() {
    let mut cluster = Cluster::start(1);
    cluster.signal(1, Signal::Stop);
    sleep(FAULT_LASTS);
    cluster.signal(1, Signal::Cont);
    cluster.wait_event("daemon-paused", "sent no heartbeats for", "no processor time");
}
