//! Tests that a trust reset makes everything on an expelled host worthless, and that it survives faults.

use holdfast_net::{Authority, CaPin, ConnectError, HostStream, Identity, Member, Purpose, Roster, connect};
use holdfast_tests::process::ChildGuard;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{Cluster, succeed, until};
use holdfast_types::{HostId, ProcessIncarnation};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use tokio::io::AsyncReadExt;

fn text(value: &Value) -> String {
    value.as_str().expect("a text").into()
}

fn admin_token(dir: &Path) -> String {
    fs::read_to_string(dir.join("admin.token")).expect("a token").trim().into()
}

/// Copies the secrets in a host's data directory.
fn steal(cluster: &Cluster, host: usize) -> PathBuf {
    let copy = cluster.folder().join(format!("stolen-{host}"));
    let script = format!(
        "mkdir {0}; cd {1}; cp -r identity admin.token {0}",
        copy.display(),
        cluster.dir(host).display()
    );
    succeed("sh", &["-ec", &script]);
    copy
}

/// Returns the HTTP status that a client gets if it does not verify the server's certificate.
fn http(cluster: &Cluster, host: usize, path: &str, options: &[&str]) -> String {
    let url = format!("https://{}:7402/v1/{path}", cluster.address(host));
    succeed(
        "curl",
        &[&["-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", &url], options].concat(),
    )
}

/// Runs a command over TLS against `host`, with the admin token of `owner`.
fn remote(cluster: &Cluster, host: usize, owner: usize, command: &[&str]) -> Result<String, String> {
    let file = cluster.dir(owner).join("admin.token").display().to_string();
    cluster.try_cli(owner, &[command, &["--connect", cluster.address(host), "--token-file", &file]].concat())
}

fn fingerprints(cluster: &Cluster, host: usize) -> (CaPin, holdfast_types::KeyHash) {
    Identity::fingerprints(&cluster.dir(host).join("identity")).expect("an identity")
}

/// Connects as a peer that accepts the host's current key, so that only the host can refuse.
async fn dial(
    cluster: &Cluster,
    who: &Identity,
    host: usize,
    purpose: Purpose,
) -> Result<HostStream, ConnectError> {
    let port = if matches!(purpose, Purpose::Data | Purpose::Bulk) { 7401 } else { 7400 };
    let id = HostId(host as u16);
    let address = format!("{}:{port}", cluster.address(host));
    let member = Member { address: address.clone(), key: fingerprints(cluster, host).1, next_key: None };
    who.members().set(Roster { members: [(id, member)].into(), ..Roster::default() });
    let patiently = async {
        loop {
            match connect(who, id, address.parse().expect("an address"), purpose, ProcessIncarnation(0)).await
            {
                Err(ConnectError::TimedOut { .. }) => {}
                outcome => return outcome,
            }
        }
    };
    tokio::time::timeout(LIMIT, patiently).await.expect("[timeout] the host answers")
}

async fn assert_refused(cluster: &Cluster, who: &Identity, host: usize) {
    for purpose in Purpose::ALL {
        // The host closes the connection after its alert, which may thus be lost.
        let error = dial(cluster, who, host, purpose).await.err();
        let is_refused =
            matches!(error, Some(ConnectError::PeerRefuses { .. } | ConnectError::Network { .. }));
        assert!(is_refused, "host {} at host {host}, {purpose}: {error:?}", who.host());
    }
}

/// Asserts that the hosts have the fingerprints that the cluster shows, and share a working admin token.
fn assert_trusted(cluster: &Cluster, hosts: &[usize]) {
    let status = cluster.json(hosts[0], &["trust", "show"]);
    for &host in hosts {
        let listed = json!({"authority": status["authority"], "key": status["hosts"][host - 1]["key"]});
        until("the host has the listed keys", LIMIT, || {
            cluster.json(host, &["trust", "show", "--local"]) == listed
        });
        until("its token works", LIMIT, || remote(cluster, hosts[0], host, &["host", "ls"]).is_ok());
    }
}

/// Host 2 is compromised and expelled, and `trust reset` then replaces all keys and tokens. `thieves` are stolen and
/// forged host identities. None of them, and no earlier token or open connection, may work afterwards. The expelled host
/// must learn none of the new secrets.
#[tokio::test]
async fn after_expel_and_reset_nothing_from_the_host_is_accepted_and_no_write_fails() {
    let mut cluster = Cluster::start(3);
    let writers = [1, 3].map(|host| {
        Writer::start(WritePlan { first: (host as u64) << 15, ..WritePlan::through(&cluster, host) })
    });
    writers.iter().for_each(|writer| writer.wait_more(50, LIMIT));

    // The intruder keeps the host's whole data directory, and has even read the other hosts' keys.
    let loot = [1, 2, 3].map(|host| steal(&cluster, host));
    let mut thieves =
        Vec::from(loot.each_ref().map(|dir| Identity::load(&dir.join("identity")).expect("it loads")));
    let [_, loot_of_host_2, _] = &loot;
    let authority = Authority::load(&loot_of_host_2.join("identity")).expect("it loads");
    let forge = tempfile::tempdir().expect("a folder");
    thieves.extend(
        (1..=4).map(|host| Identity::create(forge.path(), &authority, HostId(host)).expect("a forgery")),
    );
    let planted = text(&cluster.json(2, &["api-token", "create", "planted"])["token"]);

    cluster.cli(1, &["host", "expel", "host-2", "--yes"]);
    // The host may also collect the secrets that are created between the two commands.
    let tokens = [admin_token(loot_of_host_2), admin_token(cluster.dir(1)), planted];
    let [stolen_admin_token, _, planted_token] = &tokens;
    let join_token = text(&cluster.json(1, &["join-token", "create"])["token"]);
    // The secret precedes a checksum of eight digits.
    let secret = &join_token[join_token.len() - 40..][..32];
    let join =
        json!({"secret": secret, "name": "x", "address": "127.0.0.1", "host_port": 1, "public_key": "04"});

    let heard = cluster.folder().join("heard");
    let watch = format!(
        "curl -skiN --noproxy '*' --oauth2-bearer {} https://{}:7402/v1/watch >{2}; echo ended >>{2}",
        planted_token,
        cluster.address(3),
        heard.display()
    );
    let _watcher = ChildGuard::spawn_quiet(Command::new("sh").args(["-c", &watch]));
    let heard = || fs::read_to_string(&heard).unwrap_or_default();
    until("the stream is open", LIMIT, || heard().contains(" 200") && !heard().ends_with("ended\n"));

    let stolen_from_host_3 = &thieves[2];
    let mut open =
        dial(&cluster, stolen_from_host_3, 1, Purpose::Control).await.expect("a stolen key still works");
    assert!(
        remote(&cluster, 1, 1, &["trust", "reset", "--yes"])
            .is_err_and(|said| said.contains("locally on a host"))
    );

    let said = cluster.cli(1, &["trust", "reset", "--since", "1h", "--yes"]);
    println!("{said}");
    for words in [
        "planted",
        "cloud-init",
        "admin token: host-1, host-3.",
        "then reset again",
        &fingerprints(&cluster, 3).1.to_string(),
    ] {
        assert!(said.contains(words), "{words}");
    }

    let read = tokio::time::timeout(LIMIT, open.read_u8()).await;
    assert!(read.expect("[timeout] the connection with an old key ends").is_err());
    until("the stream has ended", LIMIT, || heard().ends_with("ended\n"));

    cluster.kill(2);
    cluster.start_host(2);
    for host in [1, 3] {
        for thief in &thieves {
            assert_refused(&cluster, thief, host).await;
        }
        for token in &tokens {
            assert_eq!(http(&cluster, host, "hosts", &["--oauth2-bearer", token]), "401");
        }
        assert_eq!(http(&cluster, host, "join", &["--json", &join.to_string()]), "401");
    }

    assert_trusted(&cluster, &[1, 3]);
    assert!(remote(&cluster, 2, 1, &["status"]).is_err_and(|said| said.contains("different clusters")));
    let member = Identity::load(&cluster.dir(1).join("identity")).expect("it loads");
    dial(&cluster, &member, 3, Purpose::Control).await.expect("a new key works");

    // The expelled host still has only the old authority and the old admin token.
    let (pinned_authority, _) = fingerprints(&cluster, 2);
    assert_eq!(pinned_authority, authority.pin());
    assert_eq!(&admin_token(cluster.dir(2)), stolen_admin_token);

    for writer in writers {
        writer.wait_more(100, LIMIT);
        let report = writer.stop();
        println!("{} requests, longest wait {:.3?}", report.answered(), report.longest_wait());
        report.assert_intact(&cluster, &[1, 3]);
    }
}

#[test]
fn a_reset_finishes_by_itself_after_all_hosts_were_killed_in_its_middle() {
    let mut cluster = Cluster::start(3);
    let before = [1, 2, 3].map(|host| fingerprints(&cluster, host));

    // Without this file, host 3 keeps its old key while the others switch.
    let key = cluster.dir(3).join("identity/ca.key");
    let aside = cluster.folder().join("ca.key");
    fs::rename(&key, &aside).expect("it moves");
    cluster.post(1, "/v1/trust/reset", &json!({})).expect("the reset begins");
    until("two hosts have switched", LIMIT, || {
        (1..=2).all(|host| fingerprints(&cluster, host) != before[host - 1])
    });
    assert!(cluster.refused(1, &["join-token", "create"]).contains("reset is in progress"));

    cluster.kill_all();
    fs::rename(&aside, &key).expect("it moves");
    (1..=3).for_each(|host| cluster.spawn(host));
    until("the reset has finished", LIMIT, || {
        cluster.try_json(1, &["trust", "show"]).is_some_and(|it| it["phase"].is_null())
    });

    // A new host replays a log that names the old keys.
    cluster.add_host("1G", None);
    cluster.wait_healthy();
    assert_trusted(&cluster, &[1, 2, 3, 4]);
    for (host, (authority, key)) in (1..).zip(before) {
        let now = fingerprints(&cluster, host);
        assert!(now.0 != authority && now.1 != key);
    }
}

/// Host 3 is down during a `trust reset`, so it is locked out and its `old` identity is refused for good. It rejoins with
/// a join token. Its disk keeps its incarnation, which shows that it was not emptied.
#[tokio::test]
async fn a_host_that_was_down_loses_its_key_and_rejoins_with_its_data() {
    let mut cluster = Cluster::start(3);
    let writer = Writer::start(WritePlan::through(&cluster, 1));
    writer.wait_more(50, LIMIT);

    let incarnation = |cluster: &Cluster| {
        cluster.json(1, &["disk", "show", &cluster.disk(3).to_string_lossy()])["incarnation"].as_u64()
    };
    let disk = incarnation(&cluster);
    let old = Identity::load(&steal(&cluster, 3).join("identity")).expect("it loads");

    cluster.kill(3);
    cluster.wait_down(1, 3);
    assert!(cluster.cli(1, &["trust", "reset", "--lock-out", "3", "--yes"]).contains("Locked out: host-3"));
    assert_refused(&cluster, &old, 1).await;
    assert!(cluster.cli(1, &["status"]).contains("holdfast trust rejoin"));

    cluster.start_host(3);
    assert!(cluster.refused(3, &["trust", "show"]).contains("holdfast trust rejoin"));
    cluster.kill(3);

    cluster.cli(3, &["trust", "rejoin", &text(&cluster.json(1, &["join-token", "create"])["token"])]);
    cluster.start_host(3);
    cluster.wait_healthy();
    assert_refused(&cluster, &old, 1).await;
    assert!(disk.is_some() && incarnation(&cluster) == disk, "the disk was emptied");

    let first = fingerprints(&cluster, 3);
    cluster.cli(3, &["trust", "reset", "--yes"]);
    assert_ne!(fingerprints(&cluster, 3), first);
    assert_trusted(&cluster, &[1, 2, 3]);

    writer.wait_more(50, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 3]);
}

#[test]
fn a_rejoin_keeps_a_key_that_the_majority_needs() {
    let mut cluster = Cluster::start(3);
    cluster.cli(1, &["host", "expel", "host-2", "--yes"]);
    let token = text(&cluster.json(1, &["join-token", "create"])["token"]);
    cluster.kill(3);
    assert!(cluster.refused(3, &["trust", "rejoin", &token]).contains("keeps its key"));
    cluster.start_host(3);
    until("the majority is back", LIMIT, || cluster.try_cli(3, &["join-token", "create"]).is_ok());
}

/// Host 3 is locked out, and then runs `recover` on its own. This makes it a fork: a second cluster whose data may
/// diverge. It may rejoin only after the real cluster has declared its copies lost.
#[test]
fn a_host_that_ran_in_a_fork_rejoins_only_without_its_copies() {
    let mut cluster = Cluster::start(3);
    let writer = Writer::start(WritePlan::through(&cluster, 1));
    writer.wait_more(50, LIMIT);
    let report = writer.stop();

    // Each host gets one of these volumes.
    let singles = ["one-a", "one-b", "one-c"];
    for name in singles {
        cluster.cli(1, &["volume", "create", name, "--size", "16M", "--copies", "1"]);
    }

    cluster.kill(3);
    cluster.wait_down(1, 3);
    assert!(cluster.cli(1, &["trust", "reset", "--lock-out", "3", "--dry-run"]).contains("to rejoin: one-"));
    cluster.cli(1, &["trust", "reset", "--lock-out", "3", "--yes"]);

    cluster.cli(3, &["recover", "--lost", "1", "--lost", "2", "--accept-loss"]);
    cluster.start_host(3);
    until("the fork runs", LIMIT, || cluster.try_cli(3, &["join-token", "create"]).is_ok());
    cluster.kill(3);

    let token = text(&cluster.json(1, &["join-token", "create"])["token"]);
    assert!(cluster.refused(3, &["trust", "rejoin", &token]).contains("ran in a fork"));

    for name in singles {
        cluster.cli(1, &["volume", "rm", name, "--yes", "--force", "--now"]);
    }
    cluster.cli(1, &["host", "lost", "--yes", "3"]);
    cluster.cli(3, &["trust", "rejoin", &token]);
    cluster.start_host(3);
    cluster.wait_healthy();
    report.assert_intact(&cluster, &[1, 3]);
}

#[test]
fn a_new_chap_secret_ends_the_iscsi_sessions_on_all_hosts_on_request() {
    let cluster = Cluster::start(3);
    let sessions = [1, 2].map(|host| {
        let url = cluster.iscsi(host);
        let target = url.split('/').nth(3).expect("a target");
        let keys = format!("InitiatorName=iqn.2026-01.test:thief{host}\0TargetName={target}\0");

        // This login request goes straight to the full feature phase (RFC 7143 11.12).
        let mut header = [0; 48];
        header[0] = 0x43;
        header[1] = 0x87;
        header[7] = keys.len() as u8;
        let mut login = [&header, keys.as_bytes()].concat();
        login.resize(login.len().next_multiple_of(4), 0);

        let mut stream = TcpStream::connect((cluster.address(host), 3260)).expect("it connects");
        stream.set_read_timeout(Some(LIMIT)).expect("it is set");
        stream.write_all(&login).and_then(|()| stream.read_exact(&mut header)).expect("an answer");
        assert_eq!((header[1], header[36]), (0x87, 0));
        stream
    });

    let file = cluster.folder().join("secret").display().to_string();
    fs::write(&file, "correct-horse-battery").expect("it is written");
    cluster.cli(1, &["chap", "set", "--user", "u", "--secret-file", &file, "--disconnect"]);

    for mut stream in sessions {
        stream.read_to_end(&mut Vec::new()).expect("[timeout] the session ends");
    }
}

#[test]
fn a_host_that_is_late_and_was_not_named_keeps_its_place() {
    let mut cluster = Cluster::start(3);
    cluster.kill(3);
    cluster.wait_down(1, 3);
    let report = cluster.post(1, "/v1/trust/reset", &json!({})).expect("the reset begins");
    assert_eq!(report["absent_hosts"], json!(["host-3"]));
    cluster.start_host(3);
    until("the reset has finished", LIMIT, || {
        cluster.try_json(1, &["trust", "show"]).is_some_and(|it| it["phase"].is_null())
    });
    assert_trusted(&cluster, &[1, 2, 3]);
}
