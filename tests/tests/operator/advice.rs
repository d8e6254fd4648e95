//! Tests that `host maintenance` and `ha show` predict what really happens when a host stops.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::content;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// The main volume has two copies, on the hosts `first` and `second`. The host `single` has the only copy of another
/// volume, and is never `first`. So stopping `first` is harmless, but stopping `second` as well is not.
#[test]
fn the_advice_before_a_stop_names_only_volumes_that_would_wait_and_a_majority_at_risk() {
    let mut cluster = Cluster::with(Options { copies: Some(2), ..Options::new(3) });
    cluster.cli(1, &["volume", "create", "single", "--size", "1G", "--copies", "1"]);
    let single = &cluster.json(1, &["volume", "show", "single"])["segments"][0]["copies"][0]["host"];
    let single = single.as_u64().expect("the copy has a host") as usize;

    let advice = |cluster: &Cluster, host: usize| {
        let mut said = Err(String::new());
        // The command is refused until the hosts have agreed on a format, and during an election.
        until("the dry run is answered", LIMIT, || {
            said = cluster.try_cli(host, &["host", "maintenance", "on", &host.to_string(), "--dry-run"]);
            said.is_ok()
        });
        said.unwrap_or_default()
    };

    let (pair, _) = cluster.copies();
    let (first, second) = if pair[0] == single { (pair[1], pair[0]) } else { (pair[0], pair[1]) };
    cluster.wait_healthy();

    let said = advice(&cluster, single);
    assert!(said.contains("only copy on this host, and wait while it is stopped: single."), "{said}");
    let said = advice(&cluster, first);
    assert_eq!(said.lines().count(), 1, "one of two copies may stop without a warning: {said}");
    assert!(cluster.cli(first, &["ha", "show"]).contains("There is capacity"));

    // A host in maintenance may be switched off at any moment, so the next one is not safe to stop.
    cluster.cli(first, &["host", "maintenance", "on", &first.to_string()]);
    let said = advice(&cluster, second);
    assert!(said.contains(&format!("count as switched off: host-{first}.")), "{said}");
    assert!(said.contains("Do not stop it yet") && said.contains("no majority"), "{said}");

    cluster.cli(first, &["host", "stop"]);
    cluster.wait_exit(first);
    let mut client = Client::connect(cluster.address(second), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &content(0, 1)).expect("the other copy continues");

    let said = advice(&cluster, second);
    assert!(said.contains("Do not stop it yet") && said.contains(&format!("in sync: {VOLUME}.")), "{said}");
    assert!(said.contains("no majority while this host is stopped"), "{said}");
    let said = cluster.cli(second, &["ha", "show"]);
    assert!(said.contains("no VM restarts") && !said.contains("There is capacity"), "{said}");
}
