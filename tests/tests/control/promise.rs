//! Tests the commands for failure domains on real daemons.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::{Value, json};

const PROMISE: &str = "any one failure domain may fail";

fn obstacles(cluster: &Cluster) -> Value {
    let status = cluster.json(1, &["status"]);
    status["domains"]["obstacles"].as_array().into_iter().flatten().map(|it| it["code"].clone()).collect()
}

fn has_warning(cluster: &Cluster) -> bool {
    cluster.json(1, &["status"])["problems"].to_string().contains("domain-unprotected")
}

#[test]
fn status_promises_that_a_rack_may_fail_only_while_that_holds() {
    let mut cluster = Cluster::start(3);
    let says = |cluster: &Cluster, line: &str, words: &str| {
        let said = cluster.cli(1, &Vec::from_iter(line.split(' ')));
        assert!(said.contains(words), "{line}: {said}");
    };
    cluster.wait_healthy();
    assert_eq!(cluster.json(1, &["status"])["domains"], Value::Null);

    // Names alone change nothing.
    cluster.run(1, "host set 1 --failure-domain a");
    cluster.run(1, "host set 2 --failure-domain b");
    assert!(cluster.refused(1, &["domain", "spread", "on"]).contains("have no failure domain"));
    cluster.run(1, "host set 3 --failure-domain b");
    says(&cluster, "domain spread on --dry-run", "New volumes get 2 copies instead of 3.");
    cluster.run(1, "host set 3 --failure-domain c");
    cluster.run(1, "volume create scratch --size 1M --copies 1");
    says(&cluster, "status", "domain spread on --dry-run");
    says(&cluster, "domain spread on --dry-run", "one copy: scratch");
    assert_eq!(obstacles(&cluster), json!(["spread-off"]));

    cluster.run(1, "domain spread on --yes");
    until("the promise holds", LIMIT, || cluster.json(1, &["status"])["domains"]["any_may_fail"] == true);
    says(&cluster, "status", PROMISE);
    says(&cluster, "domain ls", "exempt: scratch");
    says(&cluster, "domain show b", "votes    1");
    says(&cluster, "ha what-if --domain c", "keeps its majority");
    says(&cluster, "host set 3 --failure-domain b --dry-run", "too few domains");
    says(&cluster, "host set 3 --failure-domain b --dry-run", "not every failure domain may fail");
    says(&cluster, "ha show", "the VMs of any one failure domain");
    assert!(cluster.refused(1, &["domain", "lost", "c", "--yes"]).contains("is still running"));

    cluster.run(1, "volume rm scratch --now --yes");
    cluster.kill(3);
    cluster.wait_down(1, 3);
    assert_eq!(obstacles(&cluster), json!(["votes", "copies-missing"]));
    assert!(cluster.refused(1, &["domain", "lost", "c"]).contains("add --yes"));
    cluster.run(1, "domain lost c --yes");
    assert_eq!(obstacles(&cluster), json!(["no-tie-breaker", "volume-unspreadable"]));
    assert!(has_warning(&cluster));

    cluster.run(1, "domain spread off --yes");
    assert!(!has_warning(&cluster));
    assert_eq!(obstacles(&cluster), json!(["spread-off"]));
}
