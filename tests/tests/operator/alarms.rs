//! Tests alarm delivery with real faults, a third-party mail server and a webhook.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::post::{MailServer, WebServer};
use holdfast_tests::process::ChildGuard;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{until, wait_for};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

/// Timeout for a notification. An alarm is raised when a host has been silent for 20 s, and alarms are then
/// batched for 10 s.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(150);

/// The leader dies and returns. A mail server, a webhook and an Alertmanager must each learn of both events. The first
/// mail is the test message, the second the alarm, and the third its resolution. The flag of `count_host_down_alerts`
/// selects resolved alerts.
#[test]
fn a_dead_host_sends_one_notification_and_another_when_it_returns() {
    let mut cluster = Cluster::start(3);
    let mail = MailServer::start(cluster.address(1), cluster.folder());
    let web = WebServer::start(cluster.address(1));
    add_and_test_targets(&cluster, &mail, &web);

    let victim = cluster.leader();
    let other = victim % 3 + 1;
    cluster.kill(victim);
    until("the page of the console would name it", LIMIT, || {
        let problems = cluster.json(other, &["status"])["problems"].clone();
        problems.as_array().is_some_and(|all| {
            all.iter().any(|problem| problem["code"] == "host-down" && problem["severity"] == "critical")
        })
    });

    until("somebody is told", NOTIFY_TIMEOUT, || mail.messages().len() > 1);
    let letter = mail.messages().pop().expect("it came");
    assert!(
        letter.contains("CRITICAL")
            && letter.contains(&format!("host-{victim} "))
            && letter.contains("what to do"),
        "{letter}"
    );

    // Poll for the alarm's delivery time (`notified_ms`), which is recorded shortly after the mail arrives.
    let down = wait_for("it is listed as told", LIMIT, || {
        let alarms = cluster.json(other, &["alarm", "ls"]);
        let mut all = alarms.as_array()?.iter();
        all.find(|alarm| alarm["code"] == "host-down" && alarm["notified_ms"].as_u64() > Some(0)).cloned()
    });

    let id = down["id"].to_string();
    assert!(cluster.cli(other, &["alarm", "ack", &id]).contains("is acknowledged"));
    assert!(cluster.cli(other, &["alarm", "show", &id]).contains("acknowledged by local-admin"));
    assert!(cluster.metrics_page(other).contains(&format!(
        "holdfast_alarm{{code=\"host-down\",severity=\"critical\",object=\"host {victim}\"}} 1"
    )));

    until("the alert is renewed, which the Alertmanager would otherwise resolve", NOTIFY_TIMEOUT, || {
        count_host_down_alerts(&web, false) > 1
    });

    cluster.start_host(victim);
    until("they hear that it is over", NOTIFY_TIMEOUT, || mail.messages().len() > 2);
    let subjects = mail.subjects();
    // A daemon that a busy host delays can raise alarms of its own.
    assert_in_time(
        subjects.len() == 3 && subjects[2].contains("resolved: host"),
        format!("one message for each: {subjects:?}"),
    );

    // A webhook receives three messages: the test, the alarm and its resolution.
    until("the pager heard the same", LIMIT, || {
        kinds_posted_to(&web, "/pager") == ["test", "raised", "ended"]
    });
    until("so did the Alertmanager", LIMIT, || count_host_down_alerts(&web, true) == 1);

    let ended = cluster.json(victim, &["alarm", "ls", "--all"]);
    let has_ended = |alarm: &serde_json::Value| alarm["id"] == down["id"] && alarm["ended_ms"].is_u64();
    assert!(ended.as_array().is_some_and(|all| all.iter().any(has_ended)), "{ended}");
}

/// Adds a mail target, a signed webhook and an Alertmanager, and sends a test message.
fn add_and_test_targets(cluster: &Cluster, mail: &MailServer, web: &WebServer) {
    let said = cluster.refused(1, &["alarm", "target", "test"]);
    assert!(said.contains("there are no notification targets"), "{said}");

    let server = mail.url();
    let hook = web.url();
    cluster.cli(
        1,
        &[
            "alarm",
            "target",
            "add",
            "night",
            "--mail",
            &server,
            "--from",
            "holdfast@example.org",
            "--to",
            "night@example.org",
        ],
    );

    let secret = cluster.folder().join("secret");
    std::fs::write(&secret, "a secret\n").expect("written");
    cluster.cli(
        2,
        &[
            "alarm",
            "target",
            "add",
            "pager",
            "--webhook",
            &format!("{hook}/pager"),
            "--secret-file",
            &secret.to_string_lossy(),
        ],
    );
    cluster.cli(2, &["alarm", "target", "add", "prometheus", "--alertmanager", &hook]);

    cluster.cli(3, &["alarm", "target", "test"]);
    assert_eq!(mail.subjects().len(), 1);
    assert!(mail.subjects()[0].contains("This is a test"), "{:?}", mail.subjects());
    let test = &web.posts()[0];
    assert!(test.path == "/pager" && test.head.contains("x-holdfast-signature: sha256="), "{test:?}");
}

/// Returns how many `host-down` alerts the Alertmanager has received, either resolved or open ones.
fn count_host_down_alerts(web: &WebServer, has_ended: bool) -> usize {
    let posts = web.posts().into_iter().filter(|post| post.path == "/api/v2/alerts");
    posts.filter(|post| post.body.contains("host-down") && post.body.contains("endsAt") == has_ended).count()
}

/// Returns the `kind` field of each message that the webhook has received at `path`.
fn kinds_posted_to(web: &WebServer, path: &str) -> Vec<String> {
    let posts = web.posts().into_iter().filter(|post| post.path == path);
    posts
        .map(|post| {
            serde_json::from_str::<serde_json::Value>(&post.body).expect("JSON")["kind"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        })
        .collect()
}

#[test]
fn no_mail_goes_to_an_smtps_server_with_an_unknown_certificate() {
    isolated(|| {
        let cluster = Cluster::start(1);
        let script = "openssl req -x509 -newkey ed25519 -noenc -subj /CN=mail -keyout key -out certificate
            exec openssl s_server -www -accept 127.0.0.1:465 -key key -cert certificate";
        let _server =
            ChildGuard::spawn_quiet(Command::new("sh").args(["-ec", script]).current_dir(cluster.folder()));
        until("the server listens", LIMIT, || TcpStream::connect("127.0.0.1:465").is_ok());
        cluster.run(
            1,
            "alarm target add night --mail smtps://127.0.0.1:465 --from a@example.org --to b@example.org",
        );
        let said = cluster.refused(1, &["alarm", "target", "test"]);
        assert!(said.contains("certificate"), "{said}");
    });
}
