//! Tests for a host whose database is missing or damaged. The group treats the host as down until it is
//! readmitted.

use crate::common::{Cluster, timings};
use holdfast_cluster::{Command, CommandResult, PoolCommand};
use holdfast_consensus::ProposeError;
use holdfast_types::*;
use std::path::PathBuf;

fn make_pool(cluster: &Cluster, n: u16, name: &str) -> Result<CommandResult, ProposeError> {
    cluster.propose(n, Command::Pool(PoolCommand::Create { name: name.into() }))
}

/// Waits until the leader knows that host `n` lost its Raft state, then readmits it.
fn readmit(cluster: &Cluster, leader: u16, n: u16) {
    let host = &cluster.hosts[&HostId(leader)];
    let heard = host.control.peers_with_lost_state();
    cluster.wait("that it has forgotten", |_| heard.borrow().contains(&HostId(n)).then_some(()));
    host.runtime.block_on(host.control.add_voter(HostId(n), format!("10.0.0.{n}"))).expect("it is let in");
    assert!(!heard.borrow().contains(&HostId(n)));
}

/// A follower loses both database files in three ways. Each time it must notice the loss, and count as a voter again after
/// its readmission.
#[test]
fn a_host_that_lost_its_state_is_readmitted_as_a_voter() {
    let mut cluster = Cluster::new(3, timings());
    type Damage = fn(&PathBuf) -> std::io::Result<()>;

    // The flag says whether the host reports the files as damaged, rather than taking them for absent.
    let damages: [(&str, bool, Damage); 3] = [
        ("gone", false, |path| std::fs::remove_file(path)),
        ("empty", false, |path| std::fs::write(path, "")),
        ("nul", true, |path| std::fs::write(path, [0; 65536])),
    ];

    for (what, is_damage, damage) in damages {
        let leader = cluster.leader();

        // Choose the two followers among hosts 1 to 3.
        let lost = leader % 3 + 1;
        let other = (leader + 1) % 3 + 1;
        make_pool(&cluster, leader, &format!("before-{what}")).expect("a pool");

        cluster.kill(lost);
        cluster.database(lost).iter().for_each(|file| damage(file).expect(what));
        cluster.start(lost);

        let control = &cluster.hosts[&HostId(lost)].control;
        assert!(control.has_lost_state(), "{what}");
        assert_eq!(control.damage().is_some(), is_damage, "{what}");
        assert!(control.damage().is_none_or(|d| d.kept.exists()), "{what}");

        readmit(&cluster, leader, lost);
        assert!(!cluster.hosts[&HostId(lost)].control.has_lost_state(), "{what}");
        cluster.wait("the map", |c| c.map(lost).pools.contains_key(&format!("before-{what}")).then_some(()));

        // Kill the third host, so that the next proposal succeeds only if the readmitted host counts towards
        // the majority.
        cluster.kill(other);
        make_pool(&cluster, leader, &format!("after-{what}")).expect("a majority");
        cluster.start(other);
        assert!(!cluster.hosts[&HostId(other)].control.has_lost_state(), "that one has its database");
        cluster.wait("the other one is back", |c| (c.map(other) == c.map(leader)).then_some(()));
    }
}

/// A host that lost its Raft state must not vote when the leader dies. It may have acknowledged entries that
/// only the dead leader still has, and a new leader elected with its vote would lack them.
#[test]
fn a_host_that_lost_its_state_cannot_help_elect_a_leader() {
    let mut cluster = Cluster::new(3, timings());
    let leader = cluster.leader();
    let lost = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;

    // Commit an entry that reaches `leader` and `lost`, but not `other`.
    cluster.cut(leader, other);
    make_pool(&cluster, leader, "answered").expect("a majority");

    cluster.kill(leader);
    cluster.kill(lost);
    cluster.heal();
    cluster.database(lost).iter().for_each(|file| std::fs::remove_file(file).expect("it can be removed"));
    cluster.start(lost);

    let heard = cluster.hosts[&HostId(other)].control.peers_with_lost_state();
    cluster.wait("it was asked for its vote", |_| heard.borrow().contains(&HostId(lost)).then_some(()));
    assert_eq!(make_pool(&cluster, other, "more"), Err(ProposeError::Unavailable));
    assert!(cluster.hosts[&HostId(lost)].control.has_lost_state());

    // Restarting the old leader restores a majority with intact state, which can readmit `lost`.
    cluster.start(leader);
    let leads = cluster.leader();
    assert_eq!(leads, leader, "the only one that has what was answered");
    readmit(&cluster, leads, lost);
    for n in [lost, other] {
        assert!(cluster.linearizable_map(n).pools.contains_key("answered"), "an answered pool is lost");
    }
}
