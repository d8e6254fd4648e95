//! Tests `holdfast diagnose --cluster` and the console's diagnosis, after a node has lost its power.

use holdfast_tests::browser::Browser;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::binary;
use serde_json::Value;
use std::process::Command;

/// Starts three nodes and cuts the power of the third. Returns when the first has raised its alarm.
fn cluster_without_node_3() -> (Cluster, String) {
    let mut cluster = Cluster::start(3);
    let name =
        cluster.json(1, &["node", "show", "3"])["name"].as_str().expect("a node has a name").to_owned();
    cluster.cut_power(3);
    cluster.wait_alarm(1, "node-down", &name);
    (cluster, name)
}

#[test]
fn a_diagnosis_reads_the_nodes_that_answer_and_names_the_others() {
    let (cluster, dead) = cluster_without_node_3();
    let output = Command::new(binary())
        .args(["diagnose", "--cluster", "--json", "--dir"])
        .arg(cluster.dir(1))
        .output()
        .expect("it runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("node 3 sent no logs: it does not answer"), "{errors}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("the report is JSON");
    // This machine's own logs are in the bundles too, so the verdict may be any.
    assert_eq!(output.status.code(), Some(i32::from(report["summary"]["verdict"] != "cause-found")));
    let list = |name: &str| report[name].as_array().expect("a list").iter();
    let silent = list("notices").filter(|notice| notice["kind"] == "SilentHost");
    assert_eq!(Vec::from_iter(silent.map(|notice| &notice["path"])), [&dead]);
    assert!(list("facts").any(|fact| fact["rule"] == "holdfast.node-dead"), "{report:#}");

    let death = list("facts")
        .find(|fact| fact["rule"] == "holdfast.node-dead")
        .and_then(|fact| fact["start"].as_str());
    let output = Command::new(binary())
        .args([
            "diagnose",
            "--cluster",
            "--details",
            "--at",
            death.expect("a time"),
            "--node",
            cluster.address(2),
        ])
        .arg("--token-file")
        .arg(cluster.dir(2).join("admin.token"))
        .output()
        .expect("it runs");
    let text = Vec::from_iter(String::from_utf8_lossy(&output.stdout).split_whitespace()).join(" ");
    assert!(text.contains("\"node 3 is dead (heartbeats)\""), "{output:?}");
}

#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn an_alarm_in_the_console_leads_to_a_diagnosis_with_a_timeline() {
    let (cluster, dead) = cluster_without_node_3();
    let mut browser = Browser::start();
    browser.open(cluster.json(1, &["console"])["url"].as_str().expect("a link has a URL"));
    browser.wait_text(&["Diagnose"]);
    browser.evaluate(
        "[...document.querySelectorAll('button')].find((it) => it.textContent === 'Diagnose').click()",
    );
    browser.wait_text(&[&format!("No logs came from {dead}"), "Timeline", "node 3 is not heard"]);
    assert_ne!(browser.evaluate("document.querySelectorAll('.lanes circle').length"), 0);
    assert_eq!(browser.errors(), [""; 0]);
}
