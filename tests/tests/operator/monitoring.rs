//! Tests the files in `packaging/monitoring` with a real Prometheus that scrapes a real cluster.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::ChildGuard;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/monitoring");

#[test]
fn the_alert_rules_pass_their_tests() {
    succeed("promtool", &["check", "rules", &format!("{FOLDER}/alerts.yml")]);
    succeed("promtool", &["test", "rules", &format!("{FOLDER}/alerts_test.yml")]);
}

/// Runs a Prometheus query. Returns `None` if the server is unreachable or reports an error.
fn query(at: &str, expression: &str) -> Option<Vec<Value>> {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--max-time", "60", "-G", &format!("http://{at}/api/v1/query"), "--data-urlencode"]);
    let output = curl.arg(format!("query={expression}")).output().ok()?;
    let answer: Value = serde_json::from_slice(&output.stdout).ok()?;
    (answer["status"] == "success").then(|| answer["data"]["result"].as_array().cloned()).flatten()
}

/// Collects all query expressions from the dashboard JSON.
fn expressions(of: &Value, into: &mut Vec<String>) {
    match of {
        Value::Object(fields) => fields.iter().for_each(|(name, value)| match value.as_str() {
            Some(text) if name == "expr" => into.push(text.to_owned()),
            _ => expressions(value, into),
        }),
        Value::Array(all) => all.iter().for_each(|one| expressions(one, into)),
        _ => {}
    }
}

/// Runs a real Prometheus with the shipped configuration against three hosts. It must accept each query of the Grafana
/// dashboard, and have each metric in them. `holdfast_alarm` exists only during an alarm, so the test raises one at the
/// end.
#[test]
fn prometheus_has_the_alarms_and_all_that_the_dashboard_shows() {
    let cluster = Cluster::start(3);
    let folder = cluster.folder().join("prometheus");
    let at = format!("{}:9090", cluster.address(1));
    std::fs::create_dir(&folder).expect("made");

    let targets: Vec<String> = (1..=3).map(|host| format!("{}:7403", cluster.address(host))).collect();
    let config = std::fs::read_to_string(Path::new(FOLDER).join("prometheus.yml")).expect("it is there");
    let config = config.replace("192.0.2.1:7403, 192.0.2.2:7403, 192.0.2.3:7403", &targets.join(", "));
    let config = format!("global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n{config}");
    std::fs::write(folder.join("prometheus.yml"), config).expect("written");
    std::fs::copy(format!("{FOLDER}/alerts.yml"), folder.join("alerts.yml")).expect("copied");

    let mut program = Command::new("prometheus");
    program.arg(format!("--config.file={}/prometheus.yml", folder.display()));
    program
        .arg(format!("--storage.tsdb.path={}/data", folder.display()))
        .arg(format!("--web.listen-address={at}"));
    let _prometheus = ChildGuard::spawn_quiet(&mut program);
    until("it has every host", LIMIT, || {
        query(&at, "up{job=\"holdfast\"} == 1").is_some_and(|up| up.len() == 3)
    });

    let text = std::fs::read_to_string(format!("{FOLDER}/grafana.json")).expect("it is there");
    let mut all = Vec::new();
    expressions(&serde_json::from_str(&text).expect("JSON"), &mut all);
    assert!(all.len() > 15, "{all:?}");

    for expression in all {
        let plain = expression.replace("$__rate_interval", "1m").replace("$host", ".*");
        assert!(query(&at, &plain).is_some(), "Prometheus does not take {plain}");
        let names = plain.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for name in names.filter(|name| name.starts_with("holdfast_") && *name != "holdfast_alarm") {
            until(&format!("there is {name}"), LIMIT, || {
                query(&at, name).is_some_and(|found| !found.is_empty())
            });
        }
    }

    cluster.cli(1, &["ha", "disarm", "--for", "1h"]);
    let alarm = "holdfast_alarm{code=\"ha-disarmed\",severity=\"info\",object=\"cluster\"}";
    until("it has the alarm from every host", LIMIT, || {
        query(&at, alarm).is_some_and(|found| found.len() == 3)
    });
}
