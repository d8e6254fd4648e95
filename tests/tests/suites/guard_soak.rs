//! Tests that a busy cluster gives its guard nothing to report, and measures the guard's cost. The guard watches this
//! machine's real files. `./x test guard-soak` gives the test a PID namespace, so that it sees only the cluster's processes.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::guard::GuardedTree;
use holdfast_tests::record_measurement;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const MAX_BYTES: u64 = 60_000_000;

/// The guard watches the real machine while a VM migrates and a volume is backed up, again and again. It must report
/// nothing new, and stay within its limits of memory and processor time.
#[test]
#[ignore = "takes an hour: ./x test guard-soak"]
fn migrations_and_backups_cause_no_finding() {
    let minutes: u64 =
        std::env::var("HOLDFAST_SOAK_MINUTES").map_or(60, |text| text.parse().expect("a number"));
    let cluster = Cluster::with(Options { volume: "128M".into(), disk: "2G".into(), ..Options::new(3) });
    cluster.wait_for_snapshots();

    let mut guard = GuardedTree::of_host(&cluster, 1);
    guard.root = "/".into();
    guard.baseline();
    let earlier_findings = BTreeSet::from_iter(
        guard.findings().into_iter().map(|it| it["id"].as_str().expect("an ID").to_owned()),
    );
    guard.watch();
    let began = Instant::now();
    let ticks = cpu_ticks(guard.pid());

    cluster.cli(1, &["backup", "target", "add", &cluster.folder().join("repository").to_string_lossy()]);
    cluster.add_image();
    cluster.run_vm("web", &[]);

    let mut rounds = 0;
    while began.elapsed() < Duration::from_secs(60 * minutes) {
        let next = cluster.wait_vm_runs("web", None) % 3 + 1;
        cluster.cli(1, &["vm", "migrate", "web", "--to", &next.to_string()]);
        rounds += 1;
        cluster.fill(VOLUME, 0..256, rounds);
        cluster.cli(1, &["backup", "create", VOLUME]);
        std::thread::sleep(Duration::from_secs(20));
    }

    // A tick of processor time is 10 ms, and `VmHWM` is the peak of the resident memory.
    let used = Duration::from_millis(10 * (cpu_ticks(guard.pid()) - ticks));
    let status = std::fs::read_to_string(format!("/proc/{}/status", guard.pid())).expect("the guard runs");
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    let peak = 1024 * peak.expect("the kernel reports it");
    let share = 100.0 * used.as_secs_f64() / began.elapsed().as_secs_f64();

    println!(
        "figure: {rounds} migrations and backups in {minutes} min; the guard took {share:.2} % of a core and at most {} MB",
        peak / 1_000_000
    );
    record_measurement("the guard's processor time in the soak", used, began.elapsed() / 100);

    // The machine has findings of its own, and no package has shipped this test or cargo, its parent.
    let runners = [std::process::id(), std::os::unix::process::parent_id()]
        .map(|pid| std::fs::read_link(format!("/proc/{pid}/exe")).expect("the process runs"));
    let log = guard.log();
    let is_new = |line: &&str| {
        let is_finding = line.starts_with("warning ") || line.starts_with("critical ");
        is_finding
            && !earlier_findings.iter().any(|id| line.contains(id))
            && !runners.iter().any(|path| line.contains(&format!(" {}: ", path.display())))
    };

    assert_eq!(Vec::from_iter(log.lines().filter(is_new)), [""; 0]);
    assert!(cluster.events("guard-witnessed").is_empty());
    assert!(cluster.cli(2, &["guard", "changes", "--host", "1"]).contains("the guard started"));
    assert!(peak < MAX_BYTES);
}

/// Returns the processor time of a process and of the children that it has waited for (proc_pid_stat(5)).
fn cpu_ticks(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the guard runs");
    stat.split_whitespace().skip(13).take(4).flat_map(str::parse::<u64>).sum()
}
