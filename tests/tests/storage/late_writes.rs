//! Tests delayed writes. A gateway freezes while it holds an unacknowledged write. The initiator rewrites the
//! block through another host, and then the gateway resumes. The old write must not take effect
//! (replication.md H13).

use holdfast_replication::dedup::MAX_FENCED_SESSIONS;
use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::libiscsi::Session;
use holdfast_tests::namespaces::{self, Cut, isolated};
use holdfast_tests::nbd::{Client, Command};
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::process::Signal;
use holdfast_tests::until;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use std::time::Duration;

const ISID: u32 = 0x00ab_cdef;
/// A delay shorter than the failure detection timeout.
const SHORT_WAIT: Duration = Duration::from_millis(300);
/// Time to watch for a delayed write to take effect.
const LATE_WRITE_WINDOW: Duration = Duration::from_secs(3);

/// Returns a cluster, the host to freeze, and the host to which the initiator fails over. Neither host owns
/// the segment, so the freeze does not affect the owner.
fn start() -> (Cluster, usize, usize) {
    let cluster = Cluster::start(3);
    let mut first = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    first.write(0, &content(0, 1)).expect("a write before");
    let owner = cluster.owner(0);
    (cluster, owner % 3 + 1, (owner + 1) % 3 + 1)
}

fn log_in(cluster: &Cluster, host: usize, isid: u32) -> Session {
    let portal = format!("{}:3260", namespaces::enter(cluster.address(host)));
    let target = format!("iqn.2026-11.io.holdfast:{VOLUME}");
    Session::login_as(&portal, &target, isid).expect("the login succeeds")
}

/// Sends SIGSTOP to a daemon and waits until all its threads have stopped, so that none can still process a
/// request.
fn freeze(cluster: &mut Cluster, host: usize) {
    cluster.signal(host, Signal::Stop);
    let threads = format!("/proc/{}/task", cluster.pid(host));
    until("every thread stands still", LIMIT, || {
        let threads = std::fs::read_dir(&threads).expect("the daemon runs").flatten();
        let mut states = threads.flat_map(|t| std::fs::read_to_string(t.path().join("stat")));
        states.all(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T')))
    });
}

/// Freezes host `frozen` and simulates an initiator's failover to `other`. Returns the old and the new
/// session, which have the same ISID. The old one has a write of block 0 (version 3) pending. The new one has
/// written version 4.
fn moved_session(cluster: &mut Cluster, frozen: usize, other: usize) -> (Session, Session) {
    let mut before = log_in(cluster, frozen, ISID);
    before.write(0, &content(0, 2), LIMIT).expect("a write before");
    freeze(cluster, frozen);
    before.begin_write(0, &content(0, 3)).expect("the socket takes the write");
    let mut after = log_in(cluster, other, ISID);
    after.write(0, &content(0, 4), LIMIT).expect("a write over the other host");
    (before, after)
}

fn host_is_down(cluster: &Cluster, asked: usize, host: usize) -> bool {
    let status = cluster.json(asked, &["host", "ls"]);
    status.as_array().is_some_and(|hosts| {
        hosts.iter().any(|n| n["id"].as_u64() == Some(host as u64) && n["state"] == "down")
    })
}

/// Asserts that block 0 stays at `version` for long enough that a delayed write would have appeared.
fn assert_stays(cluster: &Cluster, host: usize, version: u64) {
    let mut reader = Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens");
    let end = std::time::Instant::now() + LATE_WRITE_WINDOW;
    while std::time::Instant::now() < end {
        let data = reader.read(0, BLOCK).expect("a read");
        assert_version(0, &data, version);
    }
}

#[test]
fn a_frozen_gateways_write_does_not_land_after_its_initiator_wrote_elsewhere() {
    let (mut cluster, frozen, other) = start();
    let (mut before, mut after) = moved_session(&mut cluster, frozen, other);
    cluster.signal(frozen, Signal::Cont);
    let ended = before.wait_response(LIMIT);
    assert!(ended.is_err(), "the write of a session that was superseded was answered as good");
    assert_stays(&cluster, other, 4);
    after.write(0, &content(0, 5), LIMIT).expect("the new session goes on");
    cluster.wait_healthy();
}

#[test]
fn a_frozen_gateways_write_does_not_land_after_its_initiator_logged_out_elsewhere() {
    let (mut cluster, frozen, other) = start();
    let (mut before, after) = moved_session(&mut cluster, frozen, other);
    drop(after);
    until("the frozen host is declared down", LIMIT, || host_is_down(&cluster, other, frozen));
    cluster.signal(frozen, Signal::Cont);
    assert!(
        before.wait_response(LIMIT).is_err(),
        "the write of a session that was superseded was answered as good"
    );
    assert_stays(&cluster, other, 4);
    cluster.wait_healthy();
}

/// The old session's write must not overwrite the new session's, even if the sessions share only the
/// initiator name. This happens with libiscsi, which picks a random ISID for each login. The frozen host
/// resumes shortly after the new write is sent or, in the last round, after it completes.
#[test]
fn a_frozen_gateways_write_does_not_land_after_its_initiator_reconnected_under_another_isid() {
    let (mut cluster, frozen, other) = start();
    let mut version = 2;
    for (isid, waits) in (ISID..).zip([SHORT_WAIT, SHORT_WAIT, SHORT_WAIT, LIMIT]) {
        let mut before = log_in(&cluster, frozen, isid << 8);
        before.write(0, &content(0, version), LIMIT).expect("a write before");
        freeze(&mut cluster, frozen);
        before.begin_write(0, &content(0, version + 1)).expect("the socket takes the write");
        drop(before);
        let mut after = log_in(&cluster, other, isid << 8 | 1);
        after.begin_write(0, &content(0, version + 2)).expect("the socket takes the write");
        let early = after.wait_response(waits);
        cluster.signal(frozen, Signal::Cont);
        early.or_else(|_| after.wait_response(LIMIT)).expect("a write over the other host");
        assert_stays(&cluster, other, version + 2);
        cluster.wait_healthy();
        version += 3;
    }
}

/// Packets between a gateway and the owner are delayed. The initiator aborts a write on that gateway. Once
/// the abort is confirmed, it rewrites the block through another host. The aborted write must not overwrite
/// the new data.
#[test]
fn an_aborted_write_does_not_land_after_the_abort_is_confirmed() {
    isolated(|| {
        let cluster = Cluster::with(Options { namespaces: true, ..Options::new(3) });
        let mut first = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
        first.write(0, &content(0, 1)).expect("a write before");

        let owner = cluster.owner(0);
        let host = owner % 3 + 1;
        let other = (owner + 1) % 3 + 1;
        let mut session = log_in(&cluster, host, ISID);
        let mut path = log_in(&cluster, other, ISID + 1);
        session.write(0, &content(0, 2), LIMIT).expect("a write before");

        cluster.namespaces().cut(host, &[owner], Cut::All);
        let task = session.begin_write(0, &content(0, 3)).expect("the socket takes the write");
        let aborted = session.abort(task, SHORT_WAIT);
        if aborted.is_ok() {
            path.write(0, &content(0, 4), LIMIT).expect("a write over the other path");
        }

        cluster.namespaces().heal(host);
        if aborted.is_err() {
            session.abort(task, LIMIT).expect("it is aborted once it is known what became of it");
            path.write(0, &content(0, 4), LIMIT).expect("a write over the other path");
        }

        assert_stays(&cluster, other, 4);
    });
}

/// The initiator has two concurrent sessions, as with multipath, so no new login reveals that it switched
/// paths. The write pending on the frozen host must still fail, because a host that is declared down is
/// fenced.
#[test]
fn a_frozen_gateways_write_does_not_land_once_its_host_was_declared_down() {
    let (mut cluster, frozen, other) = start();
    let mut before = log_in(&cluster, frozen, ISID);
    let mut path = log_in(&cluster, other, ISID + 1);
    before.write(0, &content(0, 2), LIMIT).expect("a write before");
    path.write(BLOCK as u64, &content(1, 1), LIMIT).expect("a write over the other path");
    freeze(&mut cluster, frozen);
    before.begin_write(0, &content(0, 3)).expect("the socket takes the write");
    until("the frozen host is declared down", LIMIT, || host_is_down(&cluster, other, frozen));
    path.write(0, &content(0, 4), LIMIT).expect("a write over the other path");
    cluster.signal(frozen, Signal::Cont);
    assert!(before.wait_response(LIMIT).is_err(), "the write of a fenced gateway was answered as good");
    assert_stays(&cluster, other, 4);
    path.write(0, &content(0, 5), LIMIT).expect("the other path goes on");
    log_in(&cluster, frozen, ISID)
        .write(0, &content(0, 6), LIMIT)
        .expect("the thawed host serves a new login");
    cluster.wait_healthy();
}

/// The cluster must eventually forget the session of an initiator that died during a write. If the initiator
/// restarts with a new ISID, no later login replaces that session.
#[test]
fn sessions_of_initiators_that_died_while_they_wrote_are_not_kept_for_ever() {
    let (mut cluster, host, other) = start();
    let kept = |cluster: &Cluster| cluster.metric(other, "holdfast_sessions_kept");
    let mut dies = log_in(&cluster, host, ISID);
    dies.write(0, &content(0, 2), LIMIT).expect("a write before");
    let mut lives = log_in(&cluster, host, ISID + 1);
    lives.write(BLOCK as u64, &content(1, 1), LIMIT).expect("a write");
    let others: Vec<usize> = (1..=3).filter(|n| *n != host).collect();
    others.iter().for_each(|other| freeze(&mut cluster, *other));
    dies.begin_write(0, &content(0, 3)).expect("the socket takes the write");
    until("the write is under way", LIMIT, || cluster.metric(host, "holdfast_requests_waiting") > 0.0);
    drop(dies);
    others.iter().for_each(|other| cluster.signal(*other, Signal::Cont));
    cluster.wait_healthy();
    assert_in_time(kept(&cluster) == 2.0, "the session was forgotten before the test looked");
    until("one is kept", Duration::from_secs(120), || kept(&cluster) == 1.0);
    lives.write(BLOCK as u64, &content(1, 2), LIMIT).expect("the other session goes on");
}

/// Maximum number of login retries. Each gateway starts a few new incarnations during the test, and each of
/// those can fail a login.
const MAX_LOGIN_RETRIES: u32 = 10;

/// An initiator logs in to two hosts alternately, and each login fences its previous session. After
/// `MAX_FENCED_SESSIONS` fences, a gateway starts a new incarnation. Other clients must not notice.
#[test]
fn an_initiator_that_changes_hosts_all_the_time_disturbs_nobody() {
    let (cluster, host, other) = start();
    let mut clients =
        [host, other].map(|n| Client::connect(cluster.address(n), VOLUME, LIMIT).expect("the export opens"));

    let logins = 3 * MAX_FENCED_SESSIONS as u64;
    let mut retries = 0;
    let mut open = None;
    for n in 1..=logins {
        let session = loop {
            let mut session = log_in(&cluster, if n % 2 == 0 { host } else { other }, ISID);
            match session.write(0, &content(0, n + 1), LIMIT) {
                Ok(()) => break session,
                // The write fails if the gateway started a new incarnation while it was registering this
                // session. Log in again, up to `MAX_LOGIN_RETRIES` times in the whole test.
                Err(error) if retries == MAX_LOGIN_RETRIES => {
                    panic!("one more login had to be repeated: {error}")
                }
                Err(_) => retries += 1,
            }
        };

        for (block, client) in (1..).zip(&mut clients) {
            client.write(block * BLOCK as u64, &content(block, n)).expect("a write of another client");
        }
        // Keep this session open until the next login has replaced it. The assignment drops, and so closes,
        // the previous session.
        open = Some(session);
    }
    drop(open);

    for (block, version) in [(0, logins + 1), (1, logins), (2, logins)] {
        let data = clients[0].read(block * BLOCK as u64, BLOCK).expect("a read");
        assert_version(block, &data, version);
    }
    cluster.assert_copies_equal();
}

#[test]
fn an_iscsi_initiator_that_stayed_with_a_frozen_host_keeps_its_session() {
    let (mut cluster, frozen, other) = start();
    let mut session = log_in(&cluster, frozen, ISID);
    session.write(0, &content(0, 2), LIMIT).expect("a write before");
    for version in [3, 4] {
        freeze(&mut cluster, frozen);
        session.begin_write(0, &content(0, version)).expect("the socket takes the write");
        until("the frozen host is declared down", LIMIT, || host_is_down(&cluster, other, frozen));
        cluster.signal(frozen, Signal::Cont);
        session
            .wait_response(LIMIT)
            .expect("the write is answered over the connection that was there before");
        assert_stays(&cluster, other, version);
        cluster.wait_healthy();
    }
    session.write(0, &content(0, 5), LIMIT).expect("the session goes on");
    assert_stays(&cluster, other, 5);
}

#[test]
fn writes_of_an_nbd_client_that_left_a_frozen_host_never_land() {
    let (mut cluster, frozen, other) = start();
    let mut before = Client::connect(cluster.address(frozen), VOLUME, LIMIT).expect("the export opens");
    before.write(0, &content(0, 2)).expect("a write before");
    freeze(&mut cluster, frozen);
    before.send(Command::Write, 0, BLOCK as u32, &content(0, 3)).expect("the socket takes the write");
    drop(before);
    until("the frozen host is declared down", LIMIT, || host_is_down(&cluster, other, frozen));
    let mut after = Client::connect(cluster.address(other), VOLUME, LIMIT).expect("the export opens");
    after.write(0, &content(0, 4)).expect("a write over the other host");
    cluster.signal(frozen, Signal::Cont);
    until("the thawed host is up", LIMIT, || !host_is_down(&cluster, other, frozen));
    assert_stays(&cluster, other, 4);
    cluster.wait_healthy();
}

#[test]
fn an_nbd_client_that_stayed_with_a_frozen_host_gets_its_answer_when_it_thaws() {
    let (mut cluster, frozen, other) = start();
    let mut client = Client::connect(cluster.address(frozen), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &content(0, 2)).expect("a write before");
    freeze(&mut cluster, frozen);
    let cookie =
        client.send(Command::Write, 0, BLOCK as u32, &content(0, 3)).expect("the socket takes the write");
    until("the frozen host is declared down", LIMIT, || host_is_down(&cluster, other, frozen));
    cluster.signal(frozen, Signal::Cont);
    client.reply(cookie, 0).expect("the write is answered");
    assert_version(0, &client.read(0, BLOCK).expect("a read"), 3);
    cluster.wait_healthy();
}

#[test]
fn the_newer_of_two_quick_logins_wins_on_the_same_host_and_on_another() {
    let cluster = Cluster::start(3);
    for round in 0..18 {
        let _older = log_in(&cluster, round % 3 + 1, ISID);
        let mut newer = log_in(&cluster, round / 3 % 3 + 1, ISID);
        newer.write(0, &content(0, 1), LIMIT).expect("the newer session writes");
    }
}
