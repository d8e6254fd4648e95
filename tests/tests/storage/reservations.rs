//! Tests SCSI reservations across hosts and through their failures. The parts share one cluster, and each leaves
//! the volume without keys. The suite `conformance` covers the rules of the single commands.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::libiscsi::Status::{Attention, Conflict, Good, Other};
use holdfast_tests::nbd::{Client, Command, refused_with};
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::process::Signal;
use holdfast_tests::reservations::Action::{Clear, PreemptAndAbort, Register, Release, Reserve};
use holdfast_tests::reservations::{Member, Type};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::json;
use std::time::Duration;

const SURVIVOR: u64 = 0xa;
const VICTIM: u64 = 0xb;
const SHARED: Type = Type::WriteExclusiveRegistrantsOnly;
const TASK_ABORTED: i32 = 0x40;
const NOT_PERMITTED: Option<u32> = Some(1);

#[test]
fn reservations_hold_on_every_host_and_through_failures() {
    let mut cluster = Cluster::start(3);
    nbd_clients_count_as_unregistered(&cluster);
    a_reset_on_another_host_ends_a_reserve_6(&cluster);
    an_administrator_sees_the_keys_and_must_clear_them_to_take_the_volume(&cluster);
    a_frozen_gateway_lets_no_write_of_the_victim_land(&mut cluster);
    a_frozen_gateway_does_not_let_the_victim_register_again(&mut cluster);
    a_victim_stays_fenced_after_all_hosts_are_killed(&mut cluster);
    only_changes_wait_for_a_majority(&mut cluster);
    a_preemption_is_logged_while_its_fence_waits(&mut cluster);
}

fn nbd(cluster: &Cluster, host: usize) -> Client {
    Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens")
}

/// Returns the survivor and the victim, on these hosts. The victim holds the reservation, and block 0 has version 1.
fn members(cluster: &Cluster, volume: &str, hosts: [usize; 2]) -> (Member, Member) {
    let mut survivor = Member::log_in(cluster, hosts[0], volume, SURVIVOR);
    let mut victim = Member::log_in(cluster, hosts[1], volume, VICTIM);
    victim.change(&[Register, Reserve(SHARED)]);
    assert_eq!(survivor.write(0, 9), Conflict);
    survivor.change(&[Register]);
    assert_eq!((survivor.write(0, 1), victim.write(0, 1)), (Good, Good));
    (survivor, victim)
}

#[track_caller]
fn assert_reads(member: &mut Member, version: u64) {
    assert_version(0, &member.session.read(0, BLOCK, LIMIT).expect("a read"), version);
}

fn nbd_clients_count_as_unregistered(cluster: &Cluster) {
    let mut holder = Member::log_in(cluster, 1, VOLUME, SURVIVOR);
    let mut client = nbd(cluster, 2);
    holder.change(&[Register]);
    client.write(0, &content(0, 1)).expect("a key alone refuses nobody");
    holder.change(&[Reserve(SHARED)]);
    for result in [client.write(0, &content(0, 2)), client.trim(0, BLOCK as u32)] {
        assert_eq!(refused_with(&result.expect_err("the volume is reserved")), NOT_PERMITTED);
    }
    assert_version(0, &client.read(0, BLOCK).expect("this type allows reads"), 1);
    holder.change(&[Release(SHARED), Reserve(Type::ExclusiveAccess)]);
    for result in [client.read(0, BLOCK), nbd(cluster, 3).read(0, BLOCK)] {
        assert_eq!(refused_with(&result.expect_err("this type allows no reads")), NOT_PERMITTED);
    }
    holder.change(&[Clear]);
    // A change waits only for the maps of hosts with iSCSI sessions (replication.md P8).
    until("the same connection writes again", LIMIT, || client.write(0, &content(0, 3)).is_ok());
}

fn a_reset_on_another_host_ends_a_reserve_6(cluster: &Cluster) {
    let [mut holder, mut other] = [1, 2].map(|host| Member::log_in(cluster, host, VOLUME, host as u64));
    assert_eq!(
        (holder.reserve_6(), other.reserve_6(), other.read_first_sector()),
        (Good, Conflict, Conflict)
    );
    other.session.reset(LIMIT).expect("the reset succeeds");
    for member in [&mut holder, &mut other] {
        let status = member.test_unit_ready();
        assert!(matches!(status, Attention(0x2900..=0x2903)), "{status:?}");
    }
    assert_eq!((other.reserve_6(), holder.write(0, 9)), (Good, Conflict));
    drop(other);
    assert_eq!(holder.write(0, 1), Good, "a logout ends the reservation too");
}

/// Two initiators register SCSI reservation keys on a volume: the survivor with 0xa, and the victim with 0xb. The survivor
/// then preempts the victim. Checks that the commands show this, and that nothing takes the volume away before `volume
/// unreserve`.
fn an_administrator_sees_the_keys_and_must_clear_them_to_take_the_volume(cluster: &Cluster) {
    let cli = |line: &str| cluster.run(1, line);
    let refused = |line: &str| cluster.refused(1, &Vec::from_iter(line.split(' ')));
    let shown = |volume| cluster.json(1, &["volume", "show", volume])["reservations"].take();

    cli("volume create shared --size 4M");
    until("the VM is created", LIMIT, || {
        cluster.try_cli(1, &["vm", "create", "web", "--disk", "64M", "--memory", "128M"]).is_ok()
    });

    let (mut survivor, mut victim) = members(cluster, "shared", [1, 2]);
    let listed = shown("shared");
    assert_eq!(listed["kind"], "write-exclusive-registrants-only");
    let rows =
        listed["initiators"].as_array().expect("a list").iter().map(|it| [&it["key"], &it["is_holder"]]);
    assert_eq!(json!(Vec::from_iter(rows)), json!([["0xa", false], ["0xb", true]]));

    survivor.change(&[PreemptAndAbort(VICTIM, Type::ExclusiveAccess)]);
    cluster.wait_event(
        "reservation-preempted",
        "test:a preempted iqn.2026-11.test:b (key 0xb) on volume shared",
        "",
    );

    let why = cli("why shared");
    assert!(why.contains("test:a preempted iqn.2026-11.test:b"), "{why}");
    let text = cli("volume show shared");
    assert!(
        text.contains("0xa  iqn.2026-11.test:a,i,0x") && text.trim_end().ends_with(" exclusive-access"),
        "{text}"
    );

    cli("volume snapshot create shared held");
    cli("volume clone shared@held free");
    assert!(shown("free").is_null());
    assert_reads(&mut Member::log_in(cluster, 1, "free", VICTIM), 1);

    for line in [
        "volume rm shared",
        "volume rm shared --now",
        "volume rollback shared held",
        "vm disk add web --volume shared",
    ] {
        for options in ["--yes", "--force --yes"] {
            let said = refused(&format!("{line} {options}"));
            assert!(said.contains("`holdfast volume unreserve shared`"), "{line} {options}: {said}");
        }
    }

    assert!(refused("volume unreserve shared").contains("--yes"));
    victim.test_unit_ready();
    assert_eq!(victim.write(0, 2), Conflict);
    assert_eq!(victim.keys(), [SURVIVOR], "a report needs no right to read");

    // The survivor learns of the clearing through the unit attention 0x2a03, "reservations preempted".
    cli("volume unreserve shared --yes");
    assert!(shown("shared").is_null());
    assert_eq!((survivor.test_unit_ready(), victim.write(0, 2)), (Attention(0x2a03), Good));
    cluster.wait_event("volume-unreserved", "volume shared", "");
    let actor = |kind| cluster.events(kind)[0]["actor"].as_str().expect("an actor").to_owned();
    assert_eq!(actor("volume-unreserved"), actor("volume-created"));

    // The older command RESERVE(6) is shown and cleared in the same way.
    assert_eq!(victim.reserve_6(), Good);
    assert_eq!(shown("shared")["kind"], "legacy");
    cli("volume unreserve shared --yes");
    assert_eq!(survivor.write(0, 3), Good);

    drop((survivor, victim));
    for object in ["vm rm web", "volume rm free", "volume rm shared"] {
        cli(&format!("{object} --now --force --yes"));
    }
}

/// The victim's gateway wakes with an old map and a write. In the first round, the write is still in its socket. In
/// the second, the gateway has accepted it, and finds the volume open to everybody again.
///
/// The survivor and the victim are two initiators with SCSI reservation keys. The victim's gateway is frozen while the
/// survivor preempts it. So block 0 must keep the survivor's version 3, and never get the victim's version 2.
fn a_frozen_gateway_lets_no_write_of_the_victim_land(cluster: &mut Cluster) {
    for is_accepted in [false, true] {
        let owner = cluster.owner(0);
        let frozen = owner % 3 + 1;
        let other = (owner + 1) % 3 + 1;
        let (mut survivor, mut victim) = members(cluster, VOLUME, [other, frozen]);

        if is_accepted {
            // The owner dies with the write in its socket, so the gateway will want to send it again.
            [other, owner].into_iter().for_each(|host| cluster.signal(host, Signal::Stop));
            victim.begin_write(0, 2);
            until("the gateway holds the write", LIMIT, || {
                cluster.metric(frozen, "holdfast_requests_waiting") > 0.0
            });
            cluster.signal(frozen, Signal::Stop);
            cluster.kill(owner);
            cluster.signal(other, Signal::Cont);
            cluster.start_host(owner);
        } else {
            cluster.signal(frozen, Signal::Stop);
            victim.begin_write(0, 2);
        }

        survivor.change(&[PreemptAndAbort(VICTIM, SHARED)]);
        assert_eq!(survivor.write(0, 3), Good);
        if is_accepted {
            survivor.change(&[Clear]);
        }

        cluster.signal(frozen, Signal::Cont);
        let status = victim.status();
        assert!(matches!(status, Conflict | Other(TASK_ABORTED, _)), "{status:x?}");
        cluster.wait_healthy();

        // The fence agents expect one unit attention at most.
        victim.test_unit_ready();
        assert_eq!(victim.write(1, 1), if is_accepted { Good } else { Conflict });
        assert_reads(&mut survivor, 3);
        if !is_accepted {
            assert_eq!(victim.keys(), [SURVIVOR]);
            survivor.change(&[Clear]);
        }
    }
}

/// When a path returns, multipathd registers its key again if READ KEYS still lists it.
fn a_frozen_gateway_does_not_let_the_victim_register_again(cluster: &mut Cluster) {
    let leader = cluster.leader();
    let frozen = leader % 3 + 1;
    let (mut survivor, mut victim) = members(cluster, VOLUME, [leader, frozen]);
    cluster.signal(frozen, Signal::Stop);
    victim.begin(Register);
    survivor.change(&[PreemptAndAbort(VICTIM, SHARED)]);
    cluster.signal(frozen, Signal::Cont);
    assert_ne!(victim.status(), Good);
    cluster.wait_healthy();
    assert_eq!(survivor.keys(), [SURVIVOR]);
    survivor.change(&[Clear]);
}

fn a_victim_stays_fenced_after_all_hosts_are_killed(cluster: &mut Cluster) {
    let (mut survivor, victim) = members(cluster, VOLUME, [1, 2]);
    survivor.change(&[PreemptAndAbort(VICTIM, SHARED)]);
    cluster.kill_all();
    drop((survivor, victim));
    (1..=3).for_each(|host| cluster.spawn(host));
    (1..=3).for_each(|host| cluster.wait_responsive(host));
    let mut client = nbd(cluster, 3);
    let cookie =
        client.send(Command::Write, 0, BLOCK as u32, &content(0, 2)).expect("the socket takes the write");
    let mut victim = Member::log_in(cluster, 2, VOLUME, VICTIM);
    assert_eq!(victim.write(0, 2), Conflict);
    assert_eq!(refused_with(&client.reply(cookie, 0).expect_err("the volume is reserved")), NOT_PERMITTED);
    cluster.wait_healthy();
    // All hosts are one target port, so the registration follows its initiator to another host.
    let mut survivor = Member::log_in(cluster, 3, VOLUME, SURVIVOR);
    assert_eq!((survivor.keys(), survivor.holder()), (vec![SURVIVOR], Some(SURVIVOR)));
    assert_reads(&mut survivor, 1);
    assert_eq!(survivor.write(0, 3), Good);
    survivor.change(&[Clear]);
    cluster.assert_copies_equal();
}

/// The volume has its only copy on the host that stays.
fn only_changes_wait_for_a_majority(cluster: &mut Cluster) {
    cluster.cli(1, &["volume", "create", "single", "--size", "64M", "--copies", "1"]);
    let host = host_of_single(cluster);
    let others = [host % 3 + 1, (host + 1) % 3 + 1];
    let mut stranger = Member::log_in(cluster, host, "single", 0xc);
    let (mut survivor, mut victim) = members(cluster, "single", [host, host]);
    others.iter().for_each(|other| cluster.signal(*other, Signal::Stop));
    survivor.begin(PreemptAndAbort(VICTIM, SHARED));
    until("the majority is lost", LIMIT, || {
        cluster.json(host, &["status"]).to_string().contains("no-quorum")
    });
    assert_eq!((victim.write(0, 2), stranger.write(0, 9)), (Good, Conflict));
    assert_reads(&mut stranger, 2);
    assert_eq!(victim.keys(), [SURVIVOR, VICTIM]);
    survivor.session.wait_status(Duration::from_millis(100)).expect_err("the change waits");
    others.iter().for_each(|other| cluster.signal(*other, Signal::Cont));
    assert_eq!(survivor.status(), Good);
    assert_eq!((victim.write(0, 9), victim.test_unit_ready()), (Conflict, Attention(0x2a05)));
    assert_reads(&mut survivor, 2);
    survivor.change(&[Clear]);
}

fn host_of_single(cluster: &Cluster) -> usize {
    cluster.json(1, &["volume", "show", "single"])["segments"][0]["owner"].as_u64().expect("an ID") as usize
}

fn a_preemption_is_logged_while_its_fence_waits(cluster: &mut Cluster) {
    cluster.wait_healthy();
    let owner = host_of_single(cluster);
    let [mut survivor, mut victim] =
        [0xd, 0xe].map(|key| Member::log_in(cluster, owner % 3 + 1, "single", key));
    survivor.change(&[Register]);
    victim.change(&[Register]);
    cluster.kill(owner);
    survivor.begin(PreemptAndAbort(0xe, SHARED));
    cluster.wait_event("reservation-preempted", "(key 0xe) on volume single", "");
    cluster.start_host(owner);
    assert_eq!(survivor.status(), Good);
}
