//! Tests the limits of viewers and operators, and that revoked access ends.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::command::output_of;
use holdfast_tests::until;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

/// A client of one host, with the header that authenticates it.
pub(crate) struct Client {
    pub(crate) address: String,
    pub(crate) header: String,
}

/// A connection that stays open.
pub(crate) struct Held(Child);

impl Client {
    pub(crate) fn new(cluster: &Cluster, host: usize, header: String) -> Self {
        let client = Self { address: format!("{}:7402", cluster.address(host)), header };
        client.wait_status(200);
        client
    }

    pub(crate) fn named(cluster: &Cluster, name: &str, role: &str) -> Self {
        let made = cluster.json(1, &["api-token", "create", name, "--role", role]);
        Self::new(cluster, 1, format!("Authorization: Bearer {}", made["token"].as_str().expect("a token")))
    }

    pub(crate) fn curl(&self, path: &str, more: &[&str]) -> String {
        let url = format!("https://{}{path}", self.address);
        let common = ["-sk", "-m", "30", "-H", &self.header, "-H", "Sec-Fetch-Site: same-origin", &url];
        String::from_utf8_lossy(&output_of("curl", &[&common, more].concat()).stdout).into_owned()
    }

    pub(crate) fn send(&self, method: &str, path: &str, body: Value) -> Value {
        serde_json::from_str(&self.curl(path, &["-X", method, "-d", &body.to_string()])).unwrap_or_default()
    }

    fn wait_status(&self, status: u16) {
        until(&format!("the API answers {status}"), LIMIT, || {
            self.curl("/v1/me", &["-w", "%{http_code}"]).ends_with(&status.to_string())
        });
    }

    /// Returns the path of a new login link.
    pub(crate) fn link(&self) -> String {
        let link = self.send("POST", "/v1/login-links", json!({}));
        link["url"].as_str().and_then(|url| url.split_once(":7402")).expect("a link").1.into()
    }

    /// Opens a link, and returns the header with the cookie.
    pub(crate) fn open(&self, link: &str) -> Option<String> {
        let answer = self.curl(link, &["-i"]);
        Some(format!("Cookie: {}", answer.split_once("set-cookie: ")?.1.split_once(';')?.0))
    }

    /// Sends the head of a request, and waits for the status line.
    pub(crate) fn hold(&self, request: &str, headers: &str, status: u16) -> Held {
        let close = if status == 101 { "" } else { "connection: close\r\n" };
        let mut held = self.begin(request, &format!("{close}{headers}"));
        held.exchange("", status);
        held
    }

    /// Sends the head of a request.
    pub(crate) fn begin(&self, request: &str, headers: &str) -> Held {
        let mut openssl = Command::new("openssl");
        openssl.args(["s_client", "-quiet", "-no-CAfile", "-connect", &self.address]);
        openssl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut held = Held(openssl.spawn().expect("openssl runs"));
        let head = format!("{request} HTTP/1.1\r\nhost: x\r\n{}\r\n{headers}\r\n", self.header);
        held.0.stdin.as_mut().expect("a pipe").write_all(head.as_bytes()).expect("it is open");
        held
    }

    /// Returns the lines of a stream up to the first one with `mark`.
    pub(crate) fn read_until(&self, path: &str, mark: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-skN", "-m", "30", "-H", &self.header, &format!("https://{}{path}", self.address)]);
        let mut held = Held(curl.stdout(Stdio::piped()).spawn().expect("curl runs"));
        let mut lines = BufReader::new(held.0.stdout.as_mut().expect("a pipe"));
        let mut text = String::new();
        while !text.contains(mark) {
            let count = lines.read_line(&mut text).expect("a line");
            assert_in_time(count > 0, format!("{path} ended without {mark}: {text}"));
        }
        text
    }

    pub(crate) fn watch(&self) -> Held {
        self.hold("GET /v1/watch", "", 200)
    }
}

impl Held {
    fn exchange(&mut self, text: &str, status: u16) {
        self.0.stdin.as_mut().expect("a pipe").write_all(text.as_bytes()).expect("it is open");
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().expect("a pipe")).read_line(&mut line).expect("a line");
        assert!(line.starts_with(&format!("HTTP/1.1 {status}")), "{line:?} instead of {status}");
    }

    pub(crate) fn wait_closed(&mut self) {
        until("the stream ends", LIMIT, || self.0.try_wait().expect("a child").is_some());
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_viewer_displaces_neither_events_nor_the_links_of_others() {
    let cluster = Cluster::start(1);
    let admin = Client::named(&cluster, "boss", "admin");
    let viewer = Client::named(&cluster, "graphs", "viewer");
    let link = admin.link();
    // curl sends a request for each fragment.
    let links = viewer.curl("/v1/login-links#[1-100]", &["-X", "POST", "-H", "Idempotency-Key: same"]);
    assert_eq!(links.matches("/login?code=").count(), 100, "a viewer's key is not stored");
    assert!((0..7).all(|_| viewer.open(&viewer.link()).is_some()));
    for kind in ["login-link-created", "console-opened"] {
        assert_eq!(cluster.events(kind).iter().filter(|event| event["actor"] == "graphs").count(), 5);
    }
    assert!(admin.open(&link).is_some());
    until("the daemon's output has the actions", LIMIT, || {
        std::fs::read_to_string(cluster.log(1)).is_ok_and(|log| log.contains("API token graphs was created"))
    });
}

#[test]
fn viewers_that_hold_all_connections_lock_nobody_out() {
    let cluster = Cluster::start(1);
    let mut streams = Vec::new();
    for (name, count) in [("first", 64), ("second", 40), ("third", 40)] {
        let viewer = Client::named(&cluster, name, "viewer");
        streams.extend((0..count).map(|_| viewer.watch()));
        viewer.wait_status(if count == 64 { 429 } else { 200 });
    }
    let admin = Client::named(&cluster, "boss", "admin");
    assert_eq!(admin.send("DELETE", "/v1/api-tokens/first", json!({})), json!({}));
    streams[..64].iter_mut().for_each(Held::wait_closed);
}

#[test]
fn no_client_stores_a_large_value_in_the_map() {
    let cluster = Cluster::start(1);
    let admin = Client::named(&cluster, "boss", "admin");
    let mute =
        |bytes| json!({"seconds": 60, "reason": "test", "subject": {"type": "vm", "id": "x".repeat(bytes)}});
    let mail = json!({"server": "smtp://a", "from": "a@b", "to": vec!["c@d"; 5000]});
    for (method, path, body, said) in [
        ("POST", "/v1/mutes", mute(300), "muted object is 300 bytes"),
        ("POST", "/v1/mutes", mute(5000), "field subject.id is 5000 bytes"),
        ("POST", "/v1/mutes", mute(50_000), "too long"),
        ("POST", "/v1/alarm-targets", json!({"name": "a", "via": {"mail": mail}}), "at most 16384"),
    ] {
        let refusal = admin.send(method, path, body);
        assert!(refusal["detail"].to_string().contains(said), "{refusal}");
    }
}

#[test]
fn an_operator_cannot_cancel_an_admins_task_or_end_failover() {
    let cluster = Cluster::start(1);
    let admin = Client::named(&cluster, "boss", "admin");
    let operator = Client::named(&cluster, "night", "operator");
    let cancel = |starter: &Client, canceller: &Client| {
        let task = starter.send("POST", &format!("/v1/volumes/{VOLUME}/check"), json!({}));
        canceller.send("DELETE", &format!("/v1/tasks/{}", task["id"]), json!({}))
    };
    assert_eq!(cancel(&operator, &operator)["actor"], "night");
    assert_eq!(cancel(&admin, &admin)["actor"], "boss");
    assert_eq!(cancel(&admin, &operator)["kind"], "forbidden");

    let disarm =
        |client: &Client, days: u64| client.send("PUT", "/v1/ha/disarmed", json!({"seconds": days * 86_400}));
    assert_eq!(disarm(&operator, 31)["kind"], "forbidden");
    assert!(disarm(&operator, 30)["disarmed_until_ms"].is_u64());
    assert!(disarm(&admin, 31)["disarmed_until_ms"].is_u64());
}

#[test]
fn nothing_from_a_stolen_token_survives_the_rotation_of_all_tokens() {
    let cluster = Cluster::start(1);
    let stolen = std::fs::read_to_string(cluster.dir(1).join("admin.token")).expect("the token");
    let thief = Client::new(&cluster, 1, format!("Authorization: Bearer {}", stolen.trim()));
    assert_eq!(thief.send("POST", "/v1/api-tokens", json!({"name": "admin"}))["field"], "name");
    let named = Client::named(&cluster, "planted", "admin");
    let link = thief.link();
    let mut stream = thief.watch();
    assert!(cluster.cli(1, &["admin-token", "rotate"]).contains("planted"));
    stream.wait_closed();
    assert_eq!(thief.open(&link), None);

    let body = r#"{"name":"late","role":"admin"}"#;
    let mut stream = named.watch();
    let headers = format!("expect: 100-continue\r\ncontent-length: {}\r\n", body.len());
    let mut delayed = named.hold("POST /v1/api-tokens", &headers, 100);
    assert_eq!(
        cluster.json(1, &["admin-token", "rotate", "--all"]),
        json!({"revoked": ["planted"], "remaining": []})
    );
    stream.wait_closed();
    delayed.exchange(body, 401);
}

#[test]
fn a_logout_ends_copies_of_the_cookie_on_every_host() {
    let mut cluster = Cluster::start(1);
    let second = cluster.add_host("1G", None);
    cluster.wait_healthy();
    let viewer = Client::named(&cluster, "graphs", "viewer");
    let elsewhere = Client::new(&cluster, second, viewer.header.clone());
    let [cookie, other] = [(); 2].map(|()| elsewhere.open(&viewer.link()).expect("a session"));
    let thief = Client::new(&cluster, second, cookie.clone());
    let mut stream = thief.watch();
    Client::new(&cluster, 1, cookie).curl("/logout", &["-X", "POST"]);
    thief.wait_status(401);
    stream.wait_closed();
    Client::new(&cluster, second, other);

    // A follower forwards the change to the leader. Only the host that got the request logs it.
    for host in [1, second] {
        cluster.post(host, "/v1/pools", &json!({"name": format!("pool-{host}")})).expect("a pool");
    }
    assert_eq!([cluster.events("logged-out").len(), cluster.events("pool-created").len()], [1, 2]);
}
