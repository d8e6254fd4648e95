//! Tests the logins of local users, and the ways in which they end.

use crate::api::Client;
use holdfast_tests::process::{Signal, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{Cluster, run, succeed, until, wait_for};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::time::UNIX_EPOCH;

const PASSWORD: &str = "lantern mosaic walrus thimble";

fn file(cluster: &Cluster, password: &str) -> String {
    let path = cluster.folder().join(format!("password-{}", password.len()));
    std::fs::write(&path, format!("{password}\n")).expect("it can be written");
    path.to_string_lossy().into()
}

fn add(cluster: &Cluster, name: &str, role: &str) {
    cluster.cli(1, &["user", "add", name, "--role", role, "--password-file", &file(cluster, PASSWORD)]);
}

fn stranger(cluster: &Cluster, host: usize) -> Client {
    Client { address: format!("{}:7402", cluster.address(host)), header: "Accept: */*".into() }
}

fn log_in(cluster: &Cluster, host: usize, user: &str, code: &str) -> Value {
    stranger(cluster, host).send(
        "POST",
        "/v1/login",
        json!({"user": user, "password": PASSWORD, "code": code}),
    )
}

fn session(cluster: &Cluster, host: usize, login: Value) -> Client {
    let token = login["token"].as_str().unwrap_or_else(|| panic!("no token in {login}"));
    Client::new(cluster, host, format!("Authorization: Bearer {token}"))
}

/// Returns the one-time code that an authenticator app will show in `seconds`.
fn code(secret: &Value, seconds: u64) -> String {
    let secret = totp_rs::Secret::try_from_base32(secret.as_str().expect("a secret")).expect("Base32");
    let app = totp_rs::Builder::new().with_secret(secret).build().expect("a valid secret");
    app.generate(UNIX_EPOCH.elapsed().expect("a time").as_secs() + seconds).to_string()
}

/// Adds an admin with a second factor, and returns its secret and a recovery code.
fn add_with_totp(cluster: &Cluster, name: &str) -> (Value, String) {
    add(cluster, name, "admin");
    let user = session(cluster, 2, log_in(cluster, 1, name, ""));
    let other = session(cluster, 2, log_in(cluster, 1, name, ""));
    let mut watch = other.watch();
    let secret = user.send("POST", "/v1/me/totp-secret", json!({}))["secret"].take();
    let enable = |password: &str, code: String| {
        user.send("POST", "/v1/me/totp/enable", json!({"password": password, "secret": secret, "code": code}))
    };
    assert_eq!(enable(PASSWORD, code(&secret, 3600))["field"], "code");
    assert_eq!(enable("wrong", code(&secret, 0))["field"], "password");
    let recovery = enable(PASSWORD, code(&secret, 0))["recovery_codes"][0].as_str().expect("a code").into();
    watch.wait_closed();
    assert_eq!(other.send("GET", "/v1/me", json!({}))["status"], 401);
    assert_eq!(user.send("GET", "/v1/me", json!({}))["user"]["has_totp"], true);
    // Host 1 catches up, because this command needs the newest map.
    cluster.cli(1, &["trust", "show"]);
    (secret, recovery)
}

/// The user Bob logs in with the command line. `ends` logs him in again, makes a change, and checks that this ends his
/// session and closes its open stream. Grant 2 is the one that made him an admin.
#[test]
fn sessions_end_with_their_grant_user_password_or_logout() {
    let cluster = Cluster::start(1);
    let weak_password = file(&cluster, "Password1234!");
    let weak = ["user", "add", "bob", "--password-file", &weak_password];
    assert!(cluster.refused(1, &weak).contains("easy to guess"));
    add(&cluster, "bob", "viewer");
    assert!(cluster.refused(1, &["api-token", "create", "bob"]).contains("a user named"));

    let home = format!("XDG_CONFIG_HOME={}", cluster.folder().display());
    let password = file(&cluster, PASSWORD);
    let program = binary().to_string_lossy();
    let bob =
        |words: &[&str]| run("env", &[&[&home, &*program, "--connect", cluster.address(1)], words].concat());
    let login = |more: &[&str]| bob(&[&["login", "bob", "--password-file", &password], more].concat());

    assert!(login(&[]).unwrap_err().contains("must be verified"));
    assert!(login(&["--fingerprint", &"0".repeat(64)]).unwrap_err().contains("different clusters"));
    login(&["--fingerprint", cluster.json(1, &["trust", "show"])["authority"].as_str().unwrap()]).unwrap();

    assert!(bob(&["web-console"]).unwrap_err().contains(":7402 and log in there"));
    assert!(bob(&["pool", "create", "fast"]).unwrap_err().contains("needs the role admin"));
    cluster.cli(1, &["grant", "add", "--user", "bob", "--role", "admin"]);
    bob(&["pool", "create", "fast"]).unwrap();
    assert_eq!(wait_for("the event", LIMIT, || cluster.events("pool-created").pop())["actor"], "bob");

    let saved = cluster.folder().join(format!("holdfast/{}:7402", cluster.address(1)));
    assert_eq!(saved.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let ends = |change: &dyn Fn() -> String| {
        login(&[]).unwrap();
        let copy = session(&cluster, 1, json!({"token": std::fs::read_to_string(&saved).unwrap()}));
        let mut watch = copy.watch();
        change();
        assert_eq!(copy.send("GET", "/v1/me", json!({}))["status"], 401);
        watch.wait_closed();
    };

    let change_password = |old: &str| {
        bob(&["user", "change-password", "--old-password-file", old, "--password-file", &password])
    };
    assert!(change_password(&weak_password).unwrap_err().contains("is wrong"));

    ends(&|| change_password(&password).unwrap());
    ends(&|| bob(&["logout"]).unwrap());
    ends(&|| {
        let said = cluster.cli(1, &["grant", "rm", "2", "--yes"]);
        assert!(said.contains("leaves no admin"), "{said}");
        said
    });
    ends(&|| cluster.cli(1, &["user", "set", "bob", "--password-file", &password]));
    ends(&|| cluster.cli(1, &["user", "rm", "bob", "--yes"]));

    add(&cluster, "bob", "viewer");
    assert!(bob(&["status"]).unwrap_err().contains("has ended"));
    ends(&|| cluster.cli(1, &["trust", "reset", "--yes"]));
    assert_eq!(log_in(&cluster, 1, "bob", "")["status"], 401);
}

/// Alice is an admin, and creates credentials. One join token is revoked by its ID, and the other ends with her. Her
/// successor has no second factor when one becomes required.
#[test]
fn a_removed_admin_keeps_no_join_token_and_a_required_second_factor_locks_nobody_out() {
    let cluster = Cluster::start(1);
    add(&cluster, "alice", "admin");
    let alice = session(&cluster, 1, log_in(&cluster, 1, "alice", ""));
    let [revoked, kept] = [(); 2].map(|()| alice.send("POST", "/v1/join-tokens", json!({})));
    let script = alice.send("POST", "/v1/api-tokens", json!({"name": "prometheus", "role": "admin"}));
    let script = session(&cluster, 1, script);
    let indirect = script.send("POST", "/v1/join-tokens", json!({}));
    alice.send("POST", "/v1/users", json!({"name": "bob", "role": "admin", "password": PASSWORD}));

    let text = |value: &Value| value.as_str().expect("a text").to_owned();

    // The printed command is pasted into a shell, whose `holdfast` shows its arguments.
    let paste = |token: &Value| {
        let line = text(&token["command"]).replace("ADDRESS --disk PATH", "127.200.0.98");
        let program = r#"holdfast() { echo "arguments: $*" >&2; "$0" --dir "$DIR" "$@"; }; DIR=$1"#;
        let dir = cluster.folder().join("laptop");
        let script = format!("{program}; {line}");
        run("sh", &["-c", &script, &binary().to_string_lossy(), &dir.to_string_lossy()]).unwrap_err()
    };
    assert_eq!(cluster.cli(1, &["join-token", "ls"]).matches("alice").count(), 2);
    cluster.cli(1, &["join-token", "rm", &text(&revoked["id"]), "--yes"]);
    // An earlier refusal from the same address does not hide the use of the token.
    assert_eq!(stranger(&cluster, 1).send("POST", "/v1/join-tokens", json!({}))["status"], 401);
    let said = paste(&revoked);
    assert!(said.contains("arguments: join - --addr") && said.contains("not known"), "{said}");
    let misuse = wait_for("the event", LIMIT, || cluster.events("token-misused").pop());
    assert!(text(&misuse["message"]).contains(&format!("{} of alice was revoked", text(&revoked["id"]))));

    let said = cluster.cli(1, &["user", "rm", "alice", "--yes"]);
    for expected in [&*text(&kept["id"]), "api-token rm prometheus", "user rm bob", "grant rm 2"] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
    assert!(paste(&kept).contains("not known") && paste(&indirect).contains("not known"));
    let orphans = || cluster.json(1, &["credential", "ls", "--orphaned"]).as_array().map(Vec::len);
    assert_eq!(orphans(), Some(3));

    // Her token cannot clear an entry, but root can.
    let own =
        script.send("POST", "/v1/credentials/adopt", json!({"kind": "api-token", "name": "prometheus"}));
    assert!(text(&own["detail"]).contains("own access is orphaned"), "{own}");
    cluster.cli(1, &["credential", "adopt", "user", "bob"]);
    assert_eq!(orphans(), Some(2));
    assert!(cluster.cli(1, &["credential", "ls"]).contains("alice, adopted by local-admin"));

    // The demand reaches an open session, and a new login gets no further.
    let open = session(&cluster, 1, log_in(&cluster, 1, "bob", ""));
    let mut watch = open.watch();
    assert!(cluster.cli(1, &["login-policy", "set", "--totp", "required", "--yes"]).contains("bob"));
    watch.wait_closed();
    let bob = session(&cluster, 1, log_in(&cluster, 1, "bob", ""));
    for (method, path) in [("GET", "/v1/vms"), ("POST", "/v1/login-links"), ("PUT", "/v1/me/password")] {
        for client in [&open, &bob] {
            assert_eq!(client.send(method, path, json!({}))["code"], "enrolment-required", "{path}");
        }
    }
    assert_eq!(bob.send("GET", "/v1/me", json!({}))["user"]["must_enrol"], true);

    let secret = bob.send("POST", "/v1/me/totp-secret", json!({}))["secret"].take();
    let enable = json!({"password": PASSWORD, "secret": secret, "code": code(&secret, 0)});
    bob.send("POST", "/v1/me/totp/enable", enable);
    assert_eq!(bob.send("GET", "/v1/login-policy", json!({}))["require_totp"], true);
    assert_eq!(open.send("GET", "/v1/me", json!({}))["status"], 401);
}

#[test]
fn a_host_that_has_missed_a_revocation_forwards_no_change() {
    let mut cluster = Cluster::start(3);
    add(&cluster, "eve", "admin");
    let admin = std::fs::read_to_string(cluster.dir(1).join("admin.token")).unwrap();
    let named = cluster.json(1, &["api-token", "create", "stolen", "--role", "admin"]);
    let stolen = [log_in(&cluster, 1, "eve", ""), named, json!({"token": admin.trim()})];

    // A host flushes its knowledge that a change is committed only with later changes.
    for name in ["one", "two", "three"] {
        cluster.cli(3, &["api-token", "create", name]);
    }

    cluster.stop_host(3);
    cluster.cli(1, &["admin-token", "rotate", "--all", "--yes"]);
    (1..=2).for_each(|host| cluster.signal(host, Signal::Stop));
    cluster.spawn(3);

    let thieves = stolen.map(|token| session(&cluster, 3, token));
    std::thread::scope(|scope| {
        for (n, thief) in thieves.iter().enumerate() {
            let create = move || thief.send("POST", "/v1/api-tokens", json!({"name": format!("back-{n}")}));
            scope.spawn(move || until("the thief is refused", LIMIT, || create()["status"] == 401));
        }
        assert!(thieves.iter().all(|thief| thief.send("GET", "/v1/me", json!({}))["role"] == "admin"));
        (1..=2).for_each(|host| cluster.signal(host, Signal::Cont));
    });

    assert!(!cluster.cli(3, &["api-token", "ls"]).contains("back-"));
}

#[test]
fn guessing_is_slowed_down_and_reported_but_locks_nobody_out() {
    let cluster = Cluster::start(1);
    add(&cluster, "alice", "admin");
    let form = |user: &str, password: &str, from: &str| {
        let body = json!({"user": user, "password": password}).to_string();
        stranger(&cluster, 1).curl("/login#[1-12]", &["-i", "--interface", from, "-d", &body])
    };

    // The same alarm reports a revoked join token.
    let token = cluster.json(1, &["join-token", "create"]);
    let [id, token] = ["id", "token"].map(|field| token[field].as_str().expect("a text"));
    cluster.cli(1, &["join-token", "rm", id, "--yes"]);
    let dir = cluster.folder().join("laptop");
    let join = ["--dir", &dir.to_string_lossy(), "join", token, "--addr", "127.200.0.98"];
    assert!(run(&binary().to_string_lossy(), &join).unwrap_err().contains("not known"));

    for name in [PASSWORD, "alice"] {
        let answers = form(name, "a guess", "127.0.0.9");
        assert!(
            answers.contains("name or the password is wrong") && answers.contains("too many"),
            "{answers}"
        );
    }
    assert_eq!(form("alice", PASSWORD, "127.0.0.8").matches("set-cookie: __Host-").count(), 12);
    let url = format!("https://{}:7402/login", cluster.address(1));
    assert!(succeed("curl", &["-sk", "-d", "{}", &url]).contains("cross-origin"));
    cluster.wait_alarm(1, "logins-failing", "as alice from 127.0.0.9");
    cluster.wait_alarm(1, "logins-failing", id);
    cluster.wait_event("login-failed", "an unknown user from 127.0.0.9", "");
    let logged =
        std::fs::read_to_string(cluster.log(1)).unwrap() + &cluster.cli(1, &["events", "--last", "999"]);
    assert!(!logged.contains("walrus") && !logged.contains("argon2"));
}

#[test]
fn a_code_works_once_on_all_hosts_and_a_login_without_a_majority_only_reads() {
    let mut cluster = Cluster::start(3);
    let (secret, recovery) = add_with_totp(&cluster, "alice");
    assert_eq!(log_in(&cluster, 1, "alice", "")["code"], "code-required");
    cluster.wait_event("code-requested", "alice", "");
    for code in [code(&secret, 30), recovery] {
        assert_eq!(log_in(&cluster, 1, "alice", &code)["is_read_only"], false);
        assert_eq!(log_in(&cluster, 2, "alice", &code)["field"], "code");
    }

    let (secret, recovery) = add_with_totp(&cluster, "carol");
    // A host flushes its knowledge that a change is committed only with later changes.
    ["dave", "erin"].iter().for_each(|name| add(&cluster, name, "viewer"));
    cluster.kill_all();
    cluster.spawn(1);
    until("the host knows the user", LIMIT, || log_in(&cluster, 1, "carol", "")["code"] == "code-required");
    let code = code(&secret, 30);
    let carol = session(&cluster, 1, log_in(&cluster, 1, "carol", &code));
    assert_eq!(carol.send("GET", "/v1/ha", json!({}))["failure_loses_majority"], true);
    assert_eq!(carol.send("GET", "/v1/volumes", json!({}))["total"], 1);
    assert!(carol.send("POST", "/v1/pools", json!({"name": "fast"})).to_string().contains("at the login"));
    assert_eq!(log_in(&cluster, 1, "carol", &code)["field"], "code");
    assert_eq!(log_in(&cluster, 1, "carol", &recovery)["status"], 503);
}
