//! Tests alarm notifications for real faults, each in its own cluster. A fault must produce one message when
//! it starts and one when it ends. `./x test alarms` runs these tests and prints each message with its delay.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::namespaces::{self, Cut, isolated};
use holdfast_tests::nbd::Client;
use holdfast_tests::post::WebServer;
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::process::Signal;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::Writer;
use serde_json::Value;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Timeout for a notification. A problem takes at most two minutes to become an alarm.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(240);

/// A webhook that receives alarm notifications.
struct Listener {
    server: WebServer,
    began: Instant,
}

impl Listener {
    /// Starts a webhook and registers it as an alarm target. Every host must be able to reach `address`.
    fn start(cluster: &Cluster, address: &str) -> Self {
        let server = WebServer::start(address);
        cluster.cli(1, &["alarm", "target", "add", "pager", "--webhook", &server.url()]);
        server.clear();
        Self { server, began: Instant::now() }
    }

    /// Returns the `kind` field and the alarm codes of each received message.
    fn messages(&self) -> Vec<(String, Vec<String>)> {
        let read = |body: &str| -> Option<(String, Vec<String>)> {
            let message: Value = serde_json::from_str(body).ok()?;
            let codes =
                message["alarms"].as_array()?.iter().filter_map(|a| Some(a["code"].as_str()?.to_owned()));
            Some((message["kind"].as_str()?.to_owned(), codes.collect()))
        };
        self.server.posts().iter().filter_map(|post| read(&post.body)).collect()
    }

    /// Waits for a message with the given `kind` field and alarm code, and prints the elapsed time.
    fn wait_message(&self, about: &str, code: &str) {
        let is_it =
            |message: &(String, Vec<String>)| message.0 == about && message.1.iter().any(|c| c == code);
        until(&format!("{about}: {code}"), NOTIFY_TIMEOUT, || self.messages().iter().any(is_it));
        println!("figure: {code} {about} after {:.0?}", self.began.elapsed());
    }

    /// Asserts that exactly one `raised` and one `ended` message arrived.
    fn assert_notified_once(&self) {
        let told = self.messages();
        let count = |about: &str| told.iter().filter(|message| message.0 == about).count();
        assert_eq!((count("raised"), count("ended")), (1, 1), "{told:?}");
    }
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_silent_disk_raises_an_alarm() {
    let powered = FaultyDisks::new();
    let cluster = Cluster::with(powered.options());
    let listener = Listener::start(&cluster, cluster.address(1));
    let _writers = Writer::through_each(&cluster);
    let hung = powered.hang(cluster.owner(0));
    listener.wait_message("raised", "disk-silent");
    drop(hung);
    listener.wait_message("ended", "disk-silent");
    listener.assert_notified_once();
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_slow_disk_raises_an_alarm() {
    let powered = FaultyDisks::new();
    let cluster = Cluster::with(powered.options());
    let listener = Listener::start(&cluster, cluster.address(1));
    let _writers = Writer::through_each(&cluster);
    let victim = cluster.owner(0);
    powered.slow_down(victim, Duration::from_millis(300));
    listener.wait_message("raised", "disk-slow");
    powered.slow_down(victim, Duration::ZERO);
    listener.wait_message("ended", "disk-slow");
    listener.assert_notified_once();
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_missing_disk_without_a_replacement_raises_an_alarm() {
    let mut cluster = Cluster::start(3);
    let listener = Listener::start(&cluster, cluster.address(1));
    let victim = cluster.owner(0) % 3 + 1;
    cluster.kill(victim);
    std::fs::remove_file(cluster.disk(victim)).expect("the disk can be taken away");
    cluster.start_host(victim);
    listener.wait_message("raised", "disk-missing");
    let all = cluster.json(victim, &["disk", "ls"]);
    let old = all
        .as_array()
        .and_then(|all| all.iter().find(|disk| disk["state"] == "missing"))
        .expect("it is listed")["id"]
        .clone();
    cluster.cli(victim, &["disk", "add", &format!("{}:1G", cluster.disk(victim).display())]);
    // Retry, because `disk rm` succeeds only after the missing disk's copies have been rebuilt elsewhere.
    until("it is removed", LIMIT, || {
        cluster.try_cli(victim, &["disk", "rm", old.as_str().expect("an id")]).is_ok()
    });
    listener.wait_message("ended", "disk-missing");
    listener.assert_notified_once();
}

/// Writes the given range of the volume, in MiB. Returns false if a write fails, as on a full disk.
fn write(client: &mut Client, mut mib: Range<u64>) -> bool {
    mib.all(|at| client.write(at << 20, &[0xa5; 1 << 20]).is_ok())
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_full_disk_raises_an_alarm() {
    let cluster = Cluster::with(Options { volume: "2G".to_owned(), ..Options::new(1) });
    let listener = Listener::start(&cluster, cluster.address(1));
    // Mute `disk-slow`, because other tests write to the same physical disk and may slow it down.
    cluster.cli(1, &["alarm", "mute", "add", "--code", "disk-slow", "--reason", "it is to be filled"]);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    assert!(!write(&mut client, 0..2048), "a disk of 1 GiB took 2 GiB");
    listener.wait_message("raised", "disk-full");
    client.trim(0, 512 << 20).expect("a discard needs no room");
    listener.wait_message("ended", "disk-full");
    listener.assert_notified_once();
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_disk_that_will_be_full_within_a_week_raises_an_alarm() {
    let cluster = Cluster::with(Options { clocks: true, ..Options::new(3) });
    let listener = Listener::start(&cluster, cluster.address(1));
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let set_clocks = |off| (1..=3).for_each(|host| cluster.set_clock(host, off));
    // Advance the clocks by more than a day, so that the free space samples from before the disks were added
    // expire.
    set_clocks("+25h");
    // Wait until the leader has sampled the current free space. To detect this, raise `ha-disarmed`, an alarm
    // that sends no notification. When that alarm is listed, the sample has been taken.
    cluster.cli(1, &["ha", "disarm", "--for", "1h"]);
    until("the leader has looked", LIMIT, || {
        cluster.json(1, &["alarm", "ls"]).to_string().contains("ha-disarmed")
    });
    assert!(write(&mut client, 0..96), "there is room");
    // Let transient problems end before advancing the clocks again. Otherwise they would appear to have
    // lasted for hours.
    cluster.wait_healthy();
    set_clocks("+32h");
    listener.wait_message("raised", "disk-filling");
    client.trim(0, 96 << 20).expect("it can be discarded");
    listener.wait_message("ended", "disk-filling");
    listener.assert_notified_once();
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_wrong_clock_raises_an_alarm() {
    let cluster = Cluster::with(Options { clocks: true, ..Options::new(3) });
    let listener = Listener::start(&cluster, cluster.address(1));
    // Shift the leader's clock, which is the reference for the other clocks and for all notifications.
    let victim = cluster.leader();
    cluster.set_clock(victim, "+1h");
    listener.wait_message("raised", "clock-skew");
    let first = listener.server.posts()[0].body.clone();
    assert!(first.contains(&format!("the clock of host-{victim} is ")), "it says whose: {first}");
    cluster.set_clock(victim, "+0");
    listener.wait_message("ended", "clock-skew");
    listener.assert_notified_once();
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_certificate_that_cannot_be_renewed_raises_an_alarm() {
    let mut cluster = Cluster::with(Options { clocks: true, ..Options::new(3) });
    let listener = Listener::start(&cluster, cluster.address(1));
    // Simulate an operator who moves the secret CA key away. The loss goes unnoticed for most of a year.
    let key = cluster.dir(3).join("identity/ca.key");
    let aside = cluster.folder().join("ca.key");
    std::fs::rename(&key, &aside).expect("the key is there");
    cluster.kill_all();
    for host in 1..=3 {
        cluster.set_clock(host, "+355d");
        cluster.spawn(host);
    }
    listener.wait_message("raised", "certificate-expiring");
    let first = listener.server.posts()[0].body.clone();
    assert!(first.contains("the certificate of host-3 expires in"), "it says whose: {first}");
    std::fs::rename(&aside, &key).expect("the key can be brought back");
    listener.wait_message("ended", "certificate-expiring");
    listener.assert_notified_once();
}

/// Starts a cluster in separate network namespaces, with the webhook on the first host.
fn on_hosts() -> (Cluster, Listener) {
    let cluster = Cluster::with(Options { namespaces: true, ..Options::new(3) });
    let listener = Listener::start(&cluster, &format!("{}%{}", namespaces::address(1), namespaces::name(1)));
    (cluster, listener)
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_partition_between_two_hosts_raises_an_alarm() {
    isolated(|| {
        let (cluster, listener) = on_hosts();
        cluster.namespaces().cut(2, &[3], Cut::All);
        listener.wait_message("raised", "path-broken");
        cluster.namespaces().heal(2);
        listener.wait_message("ended", "path-broken");
        listener.assert_notified_once();
    });
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn packet_loss_raises_an_alarm() {
    isolated(|| {
        let (cluster, listener) = on_hosts();
        cluster.namespaces().cut(2, &[3], Cut::Loss);
        cluster.namespaces().cut(3, &[2], Cut::Loss);
        listener.wait_message("raised", "packets-lost");
        [2, 3].into_iter().for_each(|host| cluster.namespaces().heal(host));
        listener.wait_message("ended", "packets-lost");
    });
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_vm_in_a_crash_loop_raises_an_alarm() {
    let cluster = Cluster::start(3);
    cluster.add_image();
    let listener = Listener::start(&cluster, cluster.address(1));
    cluster.run_vm("web", &[]);
    let mut killed = Vec::new();
    for _ in 0..2 {
        // The cluster shows the VM as running for a moment after its process has ended.
        let (home, pids) = holdfast_tests::wait_for("a new process runs", LIMIT, || {
            let home = cluster.wait_vm_runs("web", None);
            Some((home, cluster.vm_pids(home))).filter(|(_, pids)| !pids.is_empty() && *pids != killed)
        });
        cluster.signal_vms(home, Signal::Kill);
        killed = pids;
    }
    listener.wait_message("raised", "vm-crashing");
    cluster.cli(1, &["vm", "stop", "web"]);
    listener.wait_message("ended", "vm-crashing");
    listener.assert_notified_once();
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_vm_that_no_host_can_run_raises_an_alarm() {
    let cluster = Cluster::start(3);
    cluster.add_image();
    let listener = Listener::start(&cluster, cluster.address(1));
    cluster.cli(1, &["network", "add", "lan", "--bridge", "nobody-has"]);
    // No host has the bridge for `lan`, so the VM is created but cannot start. The command reports this, so
    // ignore its result.
    let _ = cluster.try_cli(1, &["vm", "run", "tiny", "web", "--memory", "128M", "--network", "lan"]);
    listener.wait_message("raised", "vm-pending");
    cluster.cli(1, &["vm", "stop", "web"]);
    listener.wait_message("ended", "vm-pending");
    listener.assert_notified_once();
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn writes_that_wait_for_two_dead_hosts_raise_an_alarm() {
    let mut cluster = Cluster::start(5);
    let (carriers, _) = cluster.copies();
    let living = (1..=5).find(|host| !carriers.contains(host)).expect("two have no copy");
    let listener = Listener::start(&cluster, cluster.address(living));
    carriers[..2].iter().for_each(|host| cluster.kill(*host));
    listener.wait_message("raised", "host-down");
    let first = listener.server.posts()[0].body.clone();
    assert!(first.contains("writes-blocked"), "it says what follows: {first}");
    carriers[..2].iter().for_each(|host| cluster.start_host(*host));
    listener.wait_message("ended", "host-down");
    listener.assert_notified_once();
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_failing_notification_target_raises_an_alarm() {
    let mut cluster = Cluster::start(3);
    let listener = Listener::start(&cluster, cluster.address(1));
    cluster.cli(1, &["alarm", "target", "add", "dead", "--webhook", "http://127.0.0.1:1/"]);
    cluster.kill(3);
    listener.wait_message("raised", "host-down");
    listener.wait_message("raised", "notifications-failing");
    cluster.cli(1, &["alarm", "target", "rm", "dead"]);
    listener.wait_message("ended", "notifications-failing");
}

/// A normal workload with rolling restarts must cause no notification. The test restarts each host once, and
/// repeats this for `HOLDFAST_MINUTES` minutes if that variable is set.
#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn normal_operation_sends_no_notifications() {
    let minutes =
        std::env::var("HOLDFAST_MINUTES").map_or(0, |text| text.parse().expect("a number of minutes"));
    let mut cluster = Cluster::start(3);
    let listener = Listener::start(&cluster, cluster.address(1));
    let _writers = Writer::through_each(&cluster);
    cluster.add_image();
    cluster.run_vm("web", &[]);

    let mut restarts = 0;
    while restarts == 0 || listener.began.elapsed() < Duration::from_secs(60 * minutes) {
        for host in 1..=3 {
            let home = cluster.wait_vm_runs("web", None);
            if home == host {
                cluster.cli(host, &["vm", "migrate", "web"]);
            }

            cluster.cli(host, &["host", "stop"]);
            cluster.wait_exit(host);
            // Simulate the duration of a host reboot, which is longer than the grace period before a down
            // host raises an alarm.
            std::thread::sleep(Duration::from_secs(45));
            cluster.start_host(host);
            cluster.wait_healthy();

            cluster.cli(host, &["volume", "create", "scratch", "--size", "64M"]);
            cluster.cli(host, &["volume", "check", "scratch"]);
            cluster.cli(host, &["volume", "rm", "scratch", "--yes", "--now"]);
            restarts += 1;
        }
    }

    // Wait until all alarms have ended, so that no notification can arrive after the check below.
    until("every alarm is over", NOTIFY_TIMEOUT, || {
        cluster.json(1, &["alarm", "ls"]) == serde_json::json!([])
    });
    println!(
        "figure: {restarts} restarts in {:.0?}, and {} messages",
        listener.began.elapsed(),
        listener.messages().len()
    );
    assert_eq!(listener.messages(), []);
}

#[test]
#[ignore = "takes minutes: ./x test alarms"]
fn a_target_that_goes_away_postpones_a_rehearsal_and_blames_no_backup() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    let folder = cluster.folder().join("repo");
    cluster.run(1, &format!("backup target add {}", folder.display()));
    until("the VM is created", LIMIT, || {
        cluster.try_cli(1, &["vm", "create", "web", "--disk", "64M", "--memory", "128M"]).is_ok()
    });
    cluster.fill("web", 0..16_384, 1);
    cluster.run(1, "backup create web");
    cluster.post(1, "/v1/backups/web/rehearsals/default", &serde_json::json!({})).expect("a task");
    cluster.stop_worker(1, || cluster.run(1, "vm ls").contains("rehearsal"));
    std::fs::rename(&folder, folder.with_file_name("away")).expect("the target is moved");
    cluster.signal_vms(1, Signal::Kill);
    // The first row is that of the volume.
    let rehearsals = || cluster.json(1, &["backup", "status"])[1]["rehearsals"].take();
    until("the rehearsal gives up", NOTIFY_TIMEOUT, || rehearsals()["postponed"].is_string());
    assert!(rehearsals()["last"].is_null(), "{}", rehearsals());
}
