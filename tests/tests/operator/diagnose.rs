//! Tests `holdfast diagnose --cluster` and the console's diagnosis. The tests of other faults check the first line
//! too, with `wait_diagnosed`.

use holdfast_tests::browser::Browser;
use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::diagnosis::{faults_of, is_from_load, leads_with};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::namespaces::{self, isolated};
use holdfast_tests::pattern::content;
use holdfast_tests::process::{Signal, binary};
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::wired::{drop_from, three_hosts};
use holdfast_tests::{until, wait_for};
use serde_json::Value;
use std::process::Command;

/// Starts three hosts and cuts the power of host 3. Returns when host 1 has raised the alarm.
fn cluster_without_host_3() -> (Cluster, String) {
    let mut cluster = Cluster::start(3);
    let name =
        cluster.json(1, &["host", "show", "3"])["name"].as_str().expect("a host has a name").to_owned();
    cluster.cut_power(3);
    cluster.wait_alarm(1, "host-down", &name);
    (cluster, name)
}

/// Host 3 is dead, so the diagnosis has only the logs of the other two. It must name the silent host and find its death. A
/// second run asks through host 2 for the details at that time.
#[test]
fn a_diagnosis_reads_the_hosts_that_answer_and_names_the_others() {
    let (cluster, dead) = cluster_without_host_3();
    let output = Command::new(binary())
        .args(["diagnose", "--cluster", "--json", "--dir"])
        .arg(cluster.dir(1))
        .output()
        .expect("it runs");

    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("host-3 sent no logs: it does not answer"), "{errors}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("the report is JSON");
    // The bundles also contain this machine's own logs, so any verdict is possible.
    let expected_code = if report["summary"]["verdict"] == "cause-found" { 0 } else { 1 };
    assert_eq!(output.status.code(), Some(expected_code));

    let list = |name: &str| report[name].as_array().expect("a list").iter();
    let silent = list("notices").filter(|notice| notice["kind"] == "SilentHost");
    assert_eq!(Vec::from_iter(silent.map(|notice| &notice["path"])), [&dead]);
    assert!(list("facts").any(|fact| fact["rule"] == "holdfast.host-dead"), "{report:#}");

    let death = list("facts")
        .find(|fact| fact["rule"] == "holdfast.host-dead")
        .and_then(|fact| fact["start"].as_str());
    let output = Command::new(binary())
        .args([
            "diagnose",
            "--cluster",
            "--details",
            "--at",
            death.expect("a time"),
            "--connect",
            cluster.address(2),
        ])
        .arg("--token-file")
        .arg(cluster.dir(2).join("admin.token"))
        .output()
        .expect("it runs");
    let text = Vec::from_iter(String::from_utf8_lossy(&output.stdout).split_whitespace()).join(" ");
    assert!(text.contains("\"host-3 is dead (heartbeats)\""), "{output:?}");
}

/// A busy test machine can cause real faults, such as late heartbeats. `is_from_load` recognises these, and the test
/// tolerates them. `console` fetches the diagnosis that the web console shows.
#[test]
fn an_orderly_restart_is_no_fault_but_a_suspended_daemon_and_a_killed_one_are() {
    let mut cluster = Cluster::start(3);
    let console = |cluster: &Cluster| cluster.request(1, "GET", "/v1/diagnosis");
    let has_only_load =
        |why: &Value| !why.is_null() && faults_of(why).iter().all(|fault| is_from_load(fault));

    cluster.stop_host(3);
    let stopped = cluster.json(1, &["why"]);
    assert_in_time(stopped["at_ms"].is_null() || has_only_load(&stopped), stopped);

    cluster.start_host(3);
    cluster.wait_healthy();
    let healthy = wait_for("a diagnosis", LIMIT, || console(&cluster));
    let blames_holdfast = healthy["causes"].to_string().contains("Holdfast");
    let has_no_fault = healthy["conclusion"].is_null() && !blames_holdfast;
    assert_in_time(has_no_fault || has_only_load(&healthy["conclusion"]), healthy);

    cluster.signal(2, Signal::Stop);
    cluster.wait_alarm(1, "host-down", "host-2");
    let account = faults_of(&cluster.json(1, &["why", "host-2"]));
    assert_in_time(leads_with(&account, &["Host host-2 became unreachable"]), account.join("\n"));
    cluster.signal(2, Signal::Cont);
    cluster.wait_diagnosed(1, &["Host host-2 had its daemon suspended by a signal"]);

    cluster.kill(3);
    cluster.start_host(3);
    let killed = ["Host host-3 lost its daemon", "killed or crashed"];
    cluster.wait_diagnosed(1, &killed);

    let report = wait_for("the console's diagnosis", LIMIT, || {
        console(&cluster).filter(|report| leads_with(&faults_of(&report["conclusion"]), &killed))
    });
    let faults = faults_of(&report["conclusion"]);
    assert_eq!(report["summary"]["headline"], faults[0].trim_end_matches('.'));
    assert!(report["summary"]["verdict"] == "cause-found" || is_from_load(&faults[0]), "{report:#}");
    assert_in_time(faults[1..].iter().any(|fault| fault.contains("suspended")), report);
}

#[test]
fn a_path_that_works_in_one_direction_is_named() {
    isolated(|| {
        let cluster = three_hosts();
        drop_from("port2", &format!("ip daddr {}", namespaces::address(3)));
        cluster.wait_diagnosed(1, &["loses all packets on the path from host-2 to host-3"]);
    });
}

#[test]
fn a_flipped_bit_in_the_header_of_a_journal_batch_is_named() {
    let mut cluster = Cluster::start(1);
    (0..8).for_each(|block| cluster.fill(VOLUME, block..block + 1, 1));
    until("the blocks are written back", LIMIT, || DiskImage::open(cluster.disk(1)).holds(&content(7, 1)));
    cluster.stop_host(1);
    DiskImage::open(cluster.disk(1)).flip_bit_in_batch_header(&content(3, 1));
    cluster.start_host(1);
    cluster.wait_diagnosed(1, &["Host host-1 reported a fault of disk", "the journal's metadata"]);
}

#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn an_alarm_in_the_console_leads_to_a_diagnosis_with_a_timeline() {
    let (cluster, dead) = cluster_without_host_3();
    let mut browser = Browser::start();
    browser.open(cluster.json(1, &["web-console"])["url"].as_str().expect("a link has a URL"));
    browser.wait_text(&["Diagnose"]);
    browser.evaluate(
        "[...document.querySelectorAll('button')].find((it) => it.textContent === 'Diagnose').click()",
    );
    browser.wait_text(&[
        &format!("No logs came from {dead}"),
        &format!("Host {dead} became unreachable"),
        "Timeline",
        "host-3 is not heard",
    ]);
    assert_ne!(browser.evaluate("document.querySelectorAll('.lanes circle').length"), 0);
    assert_eq!(browser.errors(), [""; 0]);
}
