//! Tests alarm delivery with real faults, third-party mail servers, an Alertmanager and a webhook.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::command::{run, succeed};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::post::{MailServer, WebServer};
use holdfast_tests::postfix::{self, Postfix};
use holdfast_tests::process::ChildGuard;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{until, wait_for};
use serde_json::{Value, json};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

/// Timeout for a notification. An alarm is raised when a host has been silent for 20 s, and alarms are then
/// batched for 10 s.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(150);

/// The leader dies and returns. A mail server, a webhook and an Alertmanager must each learn of both events. The first
/// mail is the new target's test, the second the alarm, and the third its resolution. The flag of `count_host_down_alerts`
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

/// Adds a mail target, a signed webhook and an Alertmanager. Each gets a test message.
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

/// A colleague has left, and the mail server no longer knows the address. The targets are added on a host that does not
/// lead, so the leader must learn of the failed test.
#[test]
fn a_message_counts_as_delivered_only_where_it_has_arrived() {
    isolated(|| {
        let cluster = Cluster::start(3);
        let host = cluster.leader() % 3 + 1;
        let postfix = Postfix::start(&["anna", "bob"]);
        let _alertmanager = start_alertmanager(&cluster);

        let sender = "Holdfast B\u{fc}ro <holdfast@example.org>";
        let to = "Doe, Anna <anna@example.org>; gone@example.org, bob@example.org";
        let add = ["alarm", "target", "add", "night", "--mail", postfix::URL, "--from", sender, "--to", to];
        let test = cluster.json(host, &add)["test"].clone();
        assert_eq!(test["refused_recipients"], json!(["gone@example.org"]), "{test}");
        assert!(test["accepted"] == false && test["reason"].to_string().contains("User unknown"), "{test}");

        let url = format!("{ALERTMANAGER}/?key=abc");
        let said = cluster.cli(host, &["alarm", "target", "add", "prometheus", "--alertmanager", &url]);
        assert!(said.contains("accepted a test") && alerts().contains("Holdfast test"), "{said}");

        // The API reads a list as the command does, so this changes nothing, and sends nothing.
        let socket = cluster.dir(host).join("run/api.sock").display().to_string();
        let same = json!({"from": sender, "to": [to], "min_severity": "info"}).to_string();
        let url = "http://holdfast/v1/alarm-targets/night";
        let saved = succeed("curl", &["-s", "--unix-socket", &socket, "-X", "PATCH", "--json", &same, url]);
        let saved: Value = serde_json::from_str(&saved).expect("JSON");
        assert!(saved["min_severity"] == "info" && saved["test"].is_null(), "{saved}");

        // The alarm reaches the others. Its retry goes to the refused recipient alone.
        cluster.wait_alarm(host, "notifications-failing", "refused gone@example.org (550 5.1.1");
        until("the Alertmanager has the alarm", LIMIT, || alerts().contains("gone@example.org"));
        let count_retries = || postfix.log().matches(" rcpt=0/1 ").count();
        let retries = count_retries();
        until("a retry is refused", LIMIT, || count_retries() > retries);
        for user in ["anna", "bob"] {
            for words in ["This is a test", "warning: cannot notify"] {
                until("the mail is in the mailbox", LIMIT, || !postfix.mails(user, words).is_empty());
                assert_eq!(postfix.mails(user, words).len(), 1, "{user}: {words}");
            }
        }

        let said = cluster.cli(host, &["alarm", "target", "set", "night", "--remove-to", "gone@example.org"]);
        assert!(said.contains("accepted a test"), "{said}");
        until("the problem is over", LIMIT, || !is_failing(&cluster));

        refusals_over_http_are_failures(&cluster, host);
        wrong_addresses_are_named(&cluster, host);
    });
}

const ALERTMANAGER: &str = "http://127.0.0.1:9093";

fn start_alertmanager(cluster: &Cluster) -> ChildGuard {
    let settings = "{route: {receiver: nobody}, receivers: [{name: nobody}]}";
    std::fs::write(cluster.folder().join("alertmanager.yml"), settings).expect("the folder exists");

    let mut program = Command::new("prometheus-alertmanager");
    program.args(["--config.file=alertmanager.yml", "--storage.path=alerts", "--cluster.listen-address="]);
    program.arg("--web.listen-address=127.0.0.1:9093").current_dir(cluster.folder());
    let server = ChildGuard::spawn_quiet(&mut program);
    until("the Alertmanager answers", LIMIT, || alerts().trim() == "[]");
    server
}

fn alerts() -> String {
    run("curl", &["-s", "--noproxy", "*", &format!("{ALERTMANAGER}/api/v2/alerts")]).unwrap_or_default()
}

fn is_failing(cluster: &Cluster) -> bool {
    cluster.json(cluster.leader(), &["status"])["problems"].to_string().contains("notifications-failing")
}

/// Adds a target of each kind whose server does not take the message. The command succeeds, and says why the test failed.
fn refusals_over_http_are_failures(cluster: &Cluster, host: usize) {
    let web = WebServer::start("127.0.0.1");
    let url = format!("{}/hooks/s3cr3t-key", web.url());

    let moved = "301 Moved\r\nLocation: https://127.0.0.1:1/hooks/s3cr3t-key";
    let long = format!("No hook at /hooks/s3cr3t-key {}", "x".repeat(1 << 20));
    for (kind, head, body, reason) in [
        ("webhook", moved, "", "answered 301, a redirect to https://127.0.0.1:1;"),
        ("alertmanager", "404 Not Found", long.as_str(), "answered 404: No hook at (hidden) xxx"),
        ("chat", "200 OK", r#"{"success":false,"error":"no room"}"#, "no room"),
    ] {
        web.answer(head, body);
        let said = cluster.cli(host, &["alarm", "target", "add", kind, &format!("--{kind}"), &url]);
        assert!(said.contains("FAILED") && said.contains(reason) && said.len() < 500, "{said}");
    }

    let said = cluster.refused(host, &["alarm", "target", "test"]);
    assert_eq!(said.matches("no room").count(), 2, "only a webhook may answer anything: {said}");
    assert!(is_failing(cluster));

    web.answer("200 OK", "ok");
    cluster.cli(host, &["alarm", "target", "test"]);
    until("the targets work again", LIMIT, || !is_failing(cluster));

    let logs =
        String::from_iter((1..=3).map(|n| std::fs::read_to_string(cluster.log(n)).expect("it exists")));
    assert!(!logs.contains("s3cr3t") && !cluster.cli(host, &["alarm", "ls", "--all"]).contains("s3cr3t"));
}

fn wrong_addresses_are_named(cluster: &Cluster, host: usize) {
    for (option, value, wrong) in [
        ("--from", "Holdfast", "--from: \"Holdfast\" is not"),
        ("--to", "anna@example.org; bob", "\"bob\" is not"),
        ("--add-to", "anna@example.org bob@example.org", "for '--add-to"),
    ] {
        let said = cluster.refused(host, &["alarm", "target", "set", "night", option, value]);
        assert!(said.contains(wrong), "{said}");
    }
}
