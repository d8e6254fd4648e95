//! Tests for recovery after the permanent loss of the control plane's majority. A single host continues from
//! its log, and others join it. Hosts that were wrongly declared lost can neither lead nor follow the new
//! group.

use crate::common::{Cluster, new_host, timings};
use holdfast_cluster::{Command, CommandResult, HostCommand, PoolCommand};
use holdfast_consensus::*;
use holdfast_types::*;
use std::collections::BTreeSet;

fn pool(name: &str) -> Command {
    Command::Pool(PoolCommand::Create { name: name.into() })
}

/// Opens the database of a killed host.
fn stopped(cluster: &Cluster, n: u16) -> StoppedControl {
    StoppedControl::open(&cluster.host_dir(n), HostId(n)).expect("its database")
}

fn hosts(list: impl IntoIterator<Item = u16>) -> BTreeSet<HostId> {
    list.into_iter().map(HostId).collect()
}

fn recover(cluster: &Cluster, n: u16, lost: &[u16]) -> RecoveryTicket {
    let recovered = stopped(cluster, n).recover(&hosts(lost.iter().copied()), 0xfeed);
    let (ticket, kept) = recovered.expect("the database can be written").expect("it has a log");
    assert!(kept.exists(), "the database as it was is kept");
    ticket
}

fn wait_for_pool(cluster: &Cluster, n: u16, name: &str) {
    cluster.wait(name, |c| c.map(n).pools.contains_key(name).then_some(()));
}

/// Hosts 2 and 3 are lost for good, so host 1 has no majority. A recovery makes it the only voter of a new group. Each
/// created pool serves as a marker for a committed change.
#[test]
fn one_survivor_of_three_continues_with_every_acknowledged_change() {
    let mut cluster = Cluster::new(3, timings());
    cluster.propose(2, pool("before")).expect("all are there");
    wait_for_pool(&cluster, 1, "before");

    cluster.kill(2);
    cluster.kill(3);
    let alone = cluster.propose(1, pool("alone"));
    assert!(matches!(alone, Err(ProposeError::Unavailable | ProposeError::Unknown)), "{alone:?}");

    // Inspect the database of the stopped survivor.
    cluster.kill(1);
    let before = stopped(&cluster, 1);
    assert_eq!(before.voters(), hosts([1, 2, 3]));
    assert!(before.map().pools.contains_key("before"));
    let version = before.map().version;
    let position = before.position().expect("a log");
    drop(before);

    let ticket = recover(&cluster, 1, &[2, 3]);
    assert_eq!((ticket.host, ticket.position), (HostId(1), position));
    cluster.start(1);
    assert_eq!(cluster.propose(1, pool("after")), Ok(CommandResult::Done));

    // Recovery raises the map version by about 2^32, so that no version from the lost part of the log is reused.
    let map = cluster.map(1);
    assert!(map.pools.contains_key("before") && map.version > version + (1 << 31));
    assert_eq!(cluster.hosts[&HostId(1)].control.metrics().voters, [HostId(1)]);

    // The recovered state must survive a restart, and a second recovery must yield a higher generation.
    cluster.kill(1);
    let after = stopped(&cluster, 1);
    assert_eq!((after.generation(), after.voters()), (ticket.generation, hosts([1])));
    assert!(after.position() > Some(position) && after.map().pools.contains_key("after"));
    drop(after);

    assert!(recover(&cluster, 1, &[2, 3]).generation > ticket.generation);
    cluster.start(1);
    assert_eq!(cluster.propose(1, pool("again")), Ok(CommandResult::Done));
}

/// Host 1 is recovered as a group of its own, although hosts 2 and 3 still exist. Each created pool serves as a marker
/// that shows which group's changes a host has.
#[test]
fn hosts_wrongly_declared_lost_cannot_disturb_the_new_group_but_can_join_it() {
    let mut cluster = Cluster::new(3, timings());
    cluster.propose(2, pool("before")).expect("all are there");
    wait_for_pool(&cluster, 1, "before");
    for n in 1..=3 {
        cluster.kill(n);
    }

    let ticket = recover(&cluster, 1, &[2, 3]);
    cluster.start(1);
    cluster.propose(1, pool("new-group")).expect("it leads itself");

    // Hosts 2 and 3 were declared lost, but restart and commit a command in the old group. At least one of
    // them must learn that their group is superseded.
    cluster.start(2);
    cluster.start(3);
    cluster.propose(2, pool("old-group")).expect("two of three");
    let standing = |n: u16| cluster.hosts[&HostId(n)].control.membership_status();
    let second = standing(2);
    let third = standing(3);
    cluster.wait("one of them to hear that it was given up", |_| {
        [&second, &third].iter().any(|s| *s.borrow() == MembershipStatus::Superseded).then_some(())
    });

    // Host 2 cannot be added while it belongs to the old group, and the attempt leaves the new group unchanged.
    let first = &cluster.hosts[&HostId(1)];
    let refused = first.runtime.block_on(first.control.add_voter(HostId(2), "10.0.0.2".into()));
    assert_eq!(refused, Err(MembershipError::OtherGroup { host: HostId(2) }));

    cluster.propose(1, pool("undisturbed")).expect("it goes on");
    let metrics = first.control.metrics();
    assert_eq!((metrics.voters, metrics.leader), (vec![HostId(1)], Some(HostId(1))));
    assert!(metrics.learners.is_empty(), "nobody is waited for in vain");
    assert_eq!(*first.control.membership_status().borrow(), MembershipStatus::Member);
    assert!(!cluster.map(1).pools.contains_key("old-group"));

    // After `follow`, host 2 discards its log and receives the state of the new group.
    cluster.kill(2);
    stopped(&cluster, 2).follow(&ticket).expect("the database can be written");
    cluster.start(2);
    let first = &cluster.hosts[&HostId(1)];
    first.runtime.block_on(first.control.add_voter(HostId(2), "10.0.0.2".into())).expect("it is let in");
    wait_for_pool(&cluster, 2, "undisturbed");
    assert!(!cluster.map(2).pools.contains_key("old-group"));
    cluster.propose(2, pool("together")).expect("both are there");

    // Hosts 1 and 2 must keep rejecting host 3, the last member of the old group, even after they restart.
    for n in [1, 2] {
        cluster.kill(n);
        cluster.start(n);
    }
    cluster.propose(1, pool("after-restarts")).expect("both are there");
    wait_for_pool(&cluster, 2, "after-restarts");
    assert!(!cluster.map(3).pools.contains_key("together"));
}

#[test]
fn a_host_that_joins_after_recovery_belongs_to_the_new_group() {
    let mut cluster = Cluster::new(2, timings());
    for n in [1, 2] {
        cluster.kill(n);
    }
    recover(&cluster, 1, &[2]);
    cluster.start(1);
    let add = Command::Host(HostCommand::Add(new_host(3)));
    let CommandResult::Host(third) = cluster.propose(1, add).unwrap() else { panic!("it is not admitted") };
    cluster.start(third.0);
    let first = &cluster.hosts[&HostId(1)];
    first.runtime.block_on(first.control.add_voter(third, "10.0.0.3".into())).expect("it is let in");
    cluster.propose(third.0, pool("from-the-third")).expect("both are there");
    cluster.kill(third.0);
    cluster.start(third.0);
    cluster.propose(third.0, pool("after-a-restart")).expect("it knows its group");
}

#[test]
fn a_host_without_a_log_cannot_recover_the_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let control = StoppedControl::open(dir.path(), HostId(4)).expect("a new database opens");
    assert_eq!(control.position(), None);
    assert_eq!(control.recover(&hosts([1]), 7).expect("nothing failed"), None);
}
