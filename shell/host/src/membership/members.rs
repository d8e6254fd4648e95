//! Maintains this host's roster of cluster members.
//!
//! The roster follows the cluster map. When a peer connects that is not in the map yet, the host requests a
//! newer roster from known members.
//!
//! `members.json` stores the last roster, because a host sometimes starts without a map: after a join, or
//! after `holdfast recover --follow` has discarded its Raft state.

use crate::Shared;
use crate::liveness::Liveness;
use crate::liveness::rpc::{RpcClient, RpcKind};
use crate::rpc::{HostRequest, host_requests};
use anyhow::Context;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_cluster::{ClusterMap, Command, HostCommand};
use holdfast_consensus::blocking;
use holdfast_events::HostEvent;
use holdfast_net::{Identity, Member, MovedHosts, Purpose, Roster};
use holdfast_types::{HostId, KeyHash};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Timeout for a request to another member.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which a starting daemon waits to hear whether another daemon of its host runs, and then for that daemon's
/// proof.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(2);
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Minimum delay between rounds of roster requests.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which a host with a new address looks for the leader itself, before it asks the next member for help.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(3);
/// Interval between checks whether the certificate needs renewal. It is short, because a corrected clock can make
/// the certificate expire at any moment.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

host_requests! {
    /// Requests the cluster members according to the host's map.
    GetMembers {} -> Roster;
    /// Asks whether a daemon of `host` answers the receiver.
    Reach { host: HostId } -> bool;
    /// Registers a daemon that has a new address and cannot find the leader. The leader later tells it the outcome.
    Announce { announcement: Announcement } -> ();
    /// Makes the host hand over its segments and stop.
    Stop {} -> ();
}

/// The registration of a daemon that has just started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Announcement {
    pub host: HostId,
    pub boot_nonce: u64,
    pub address: String,
}

impl Announcement {
    pub fn command(&self) -> Command {
        Command::Host(HostCommand::Started {
            host: self.host,
            boot_nonce: self.boot_nonce,
            address: self.address.clone(),
        })
    }
}

/// Builds the roster from a cluster map.
pub fn roster(map: &ClusterMap) -> Roster {
    let member = |n: &holdfast_cluster::Host| Member {
        address: n.address.clone(),
        key: n.key,
        next_key: map.next_key(n.id),
    };
    let members = map.members().map(|n| (n.id, member(n))).collect();
    Roster { version: map.version, next_host: map.next_host, members }
}

/// Returns true if `map` is older than the saved roster, or than this host's admission. A host passes through such maps
/// while it replays the log, and they may list keys that have since been revoked.
fn is_outdated(map: &ClusterMap, saved: &Roster, me: HostId) -> bool {
    map.version < saved.version || map.next_host <= me.0
}

/// Sets the initial roster from the cluster map, or from `members.json` if that is newer.
pub async fn init_roster(shared: &Shared) -> anyhow::Result<()> {
    let map = shared.map();
    let known = match shared.with_dir(|dir| dir.load_members()).await {
        Ok(Some(saved)) if is_outdated(&map, &saved, shared.host) => saved,
        Err(error) if map.hosts.is_empty() => return Err(error.into()),
        _ => roster(&map),
    };
    shared.peers.rpc().look_for(MovedHosts::new(
        &known,
        (shared.host, shared.config.address),
        &shared.config.moved,
    ));
    shared.identity.members().set(known);
    Ok(())
}

/// Waits until this host's map is no longer outdated, and returns the maps from then on. Older maps may list tokens
/// that have since been revoked.
pub async fn recent_maps(shared: &Shared) -> anyhow::Result<watch::Receiver<Arc<ClusterMap>>> {
    let saved = shared.with_dir(|dir| dir.load_members()).await.ok().flatten().unwrap_or_default();
    let mut maps = shared.control.map();
    while is_outdated(&maps.borrow_and_update(), &saved, shared.host) {
        // A single host whose database was restored from a backup has no newer map to wait for.
        if shared.control.is_leader()
            && shared.control.linearizable_map().await.is_some_and(|map| !map.hosts.is_empty())
        {
            break;
        }
        maps.changed().await.context("consensus has ended")?;
    }
    Ok(maps)
}

/// Returns true if this host accepts exactly the keys in its map. It gives secrets to peers only then.
pub fn has_current_keys(shared: &Shared) -> bool {
    shared.identity.members().roster().is_some_and(|known| known.members == roster(&shared.map()).members)
}

/// Updates and saves the roster whenever the members in the map change. Runs until the host stops.
///
/// The roster lists the members' addresses and keys. It decides which peers may connect, and is saved as `members.json`.
pub async fn follow_map(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut maps = recent_maps(&shared).await?;
    // Treat an unreadable file as empty, so that it is rewritten.
    let mut saved = shared.with_dir(|dir| dir.load_members()).await.ok().flatten().unwrap_or_default();

    loop {
        let map = maps.borrow_and_update().clone();
        let known = roster(&map);
        let changed =
            saved.version == 0 || (known.next_host, &known.members) != (saved.next_host, &saved.members);
        if changed {
            let before = shared.identity.members().roster().unwrap_or_default();
            for &host in before.members.keys().filter(|host| **host != shared.host && map.is_expelled(**host))
            {
                shared.events.record(HostEvent::ShutOut { host });
            }

            // Use the new roster even if saving it fails. A host that later starts from an outdated
            // `members.json` requests a newer roster as soon as an unknown peer connects.
            shared.identity.members().set(known.clone());
            let to_save = known.clone();
            match shared.with_dir(move |dir| dir.save_members(&to_save)).await {
                Ok(()) => saved = known,
                Err(error) => {
                    tracing::warn!(%error, "cannot save the member list");
                    // A trust reset waits for the file, so the map may not change again.
                    let _ = timeout(SAVE_RETRY_DELAY, maps.changed()).await;
                    continue;
                }
            }
        }

        maps.changed().await.context("consensus has ended")?;
    }
}

/// Requests a newer roster from the known members whenever an unknown peer connects.
pub async fn refresh_on_unknown_peer(shared: Arc<Shared>) -> anyhow::Result<()> {
    let members = shared.identity.members();
    loop {
        members.unknown_peer_seen().await;
        let Some(known) = members.roster() else { continue };
        let others = known.members.iter().filter(|(host, _)| **host != shared.host);
        let asked = others.map(|(host, member)| ask(&shared, *host, &member.address, &GetMembers {}));
        let newest = join_all(asked).await.into_iter().flatten().max_by_key(|r| r.version);
        // Read the local roster's version again, because a map update may have installed a newer roster
        // during the requests.
        let own = members.roster().unwrap_or_default();
        if let Some(newer) = newest.filter(|r| r.version > own.version) {
            members.set(keeping_known_members(newer, &own, &shared.map()));
        }
        sleep(QUERY_INTERVAL).await;
    }
}

/// Asks one member after the other to announce this host, if its address has changed. Never returns.
///
/// The leader cannot reach such a host. The host in turn may not know the leader, which may have joined since,
/// or any voter, if it has lost its Raft state.
pub async fn announce_through_members(shared: &Shared, announcement: &Announcement) -> Infallible {
    let known = shared.identity.members().roster().unwrap_or_default();
    let has_moved = known.members.get(&shared.host).is_some_and(|me| me.address != announcement.address);
    for (host, member) in known.members.iter().filter(|(host, _)| has_moved && **host != shared.host).cycle()
    {
        sleep(ANNOUNCE_INTERVAL).await;
        ask(shared, *host, &member.address, &Announce { announcement: announcement.clone() }).await;
    }
    std::future::pending().await
}

/// Returns a roster from another host, in which every host that has run keeps its keys from `own`.
///
/// The sender may have been removed while this host was away. It must not lock out the remaining members,
/// or bring back former ones.
fn keeping_known_members(mut newer: Roster, own: &Roster, map: &ClusterMap) -> Roster {
    let keys = |member: &Member| (member.key, member.next_key);
    // A host that is locked out has no key to keep, and may have rejoined.
    for (host, known) in own.members.iter().filter(|(_, known)| known.key != KeyHash::default()) {
        let has_run = map.hosts.get(host).is_some_and(|host| host.incarnation.0 > 0);
        if has_run && newer.members.get(host).map(keys) != Some(keys(known)) {
            newer.members.insert(*host, known.clone());
        }
    }
    newer.members.retain(|host, _| !map.is_former_member(*host));
    newer
}

/// Sends a request to a member of the roster, which the map may not list.
async fn ask<R: HostRequest>(shared: &Shared, host: HostId, address: &str, request: &R) -> Option<R::Reply> {
    timeout(QUERY_TIMEOUT, send(shared.peers.rpc(), host, address, request)).await.ok()?
}

async fn send<R: HostRequest>(rpc: &RpcClient, host: HostId, address: &str, request: &R) -> Option<R::Reply> {
    serde_json::from_slice(&rpc.request(host, address, RpcKind::Host, request.encode()).await.ok()?).ok()
}

/// Returns a member through which another daemon of this host answers. Call this before this daemon listens.
///
/// A member's word is no proof, because the saved roster may list an expelled host. The other daemon must show in a
/// handshake that it has this host's key (docs/design/control-plane.md#duplicate-hosts).
pub async fn find_duplicate(dir: &crate::config::DataDir, liveness: &Liveness) -> Option<HostId> {
    // Load a separate identity, because the saved roster may list revoked keys that the daemon must not accept.
    let identity = Identity::load(&dir.identity()).ok()?;
    let roster = dir.load_members().ok()??;
    identity.members().set(roster.clone());
    let me = identity.host();
    let address = roster.members.get(&me)?.address.parse().ok()?;
    if !is_said_to_run(&liveness.rpc_client(identity.clone()), &roster, me).await {
        return None;
    }
    // A relay finds a host by its ID, wherever it runs now.
    let proof = holdfast_net::dial_relayed(&identity, me, address, Purpose::Control);
    timeout(DUPLICATE_TIMEOUT, proof).await.ok()?.ok()?.route.relay
}

/// Asks the other members whether they reach a daemon of `me`. The first answer decides, and silence counts as "no",
/// because neither a dead host nor a lost majority may hold up a start.
async fn is_said_to_run(rpc: &RpcClient, roster: &Roster, me: HostId) -> bool {
    let request = &Reach { host: me };
    let others = roster.members.iter().filter(|(host, _)| **host != me);
    let mut answers: FuturesUnordered<_> =
        others.map(|(host, member)| send(rpc, *host, &member.address, request)).collect();
    let first = async {
        while let Some(answer) = answers.next().await {
            if let Some(is_reached) = answer {
                return is_reached;
            }
        }
        false
    };
    timeout(DUPLICATE_TIMEOUT, first).await.unwrap_or(false)
}

/// Returns true if a daemon of `host` answers this one.
pub async fn reaches(shared: &Shared, host: HostId) -> bool {
    shared.peers.ask_host(&shared.map(), host, DUPLICATE_TIMEOUT, GetMembers {}).await.is_some()
}

/// Renews this host's certificate before it expires.
pub async fn renew_certificate(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut said = String::new();
    loop {
        let identity = shared.identity.clone();
        let renewed = blocking(move || identity.renew_if_due(std::time::SystemTime::now())).await;
        let error = renewed.as_ref().err().map(ToString::to_string).unwrap_or_default();
        match renewed {
            Ok(true) => tracing::info!("this host's certificate was renewed"),
            Err(_) if error != said => tracing::error!(error, "this host's certificate cannot be renewed"),
            _ => {}
        }
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        said = error;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::{NewHost, apply};
    use holdfast_types::ClusterId;

    /// The cluster has the hosts 1 to 3, of which 1 and 2 have run. The key of host n consists of the byte n. A forged
    /// roster omits host 1, and gives the hosts 2 to 4 a key of nines.
    #[test]
    fn another_hosts_roster_adds_members_but_cannot_lock_out_those_that_have_run() {
        let new =
            |n| NewHost { name: format!("n{n}"), address: format!("10.0.0.{n}:7400"), key: KeyHash([n; 32]) };
        let started = |n| {
            Command::Host(HostCommand::Started {
                host: HostId(n),
                boot_nonce: 1,
                address: format!("10.0.0.{n}:7400"),
            })
        };

        let first = Command::Bootstrap { cluster: ClusterId(1), name: "test".into(), first: new(1) };
        let mut map = ClusterMap::default();
        for command in [
            first,
            Command::Host(HostCommand::Add(new(2))),
            Command::Host(HostCommand::Add(new(3))),
            started(1),
            started(2),
        ] {
            apply(&mut map, command).unwrap();
        }

        let forged =
            |n| (HostId(n), Member { address: String::new(), key: KeyHash([9; 32]), next_key: None });
        let newer = Roster { version: 99, next_host: 5, members: [2, 3, 4].map(forged).into() };
        let keys: Vec<u8> =
            keeping_known_members(newer, &roster(&map), &map).members.values().map(|m| m.key.0[0]).collect();

        // Hosts 1 and 2 keep their keys, and host 4 is added. Host 3 has not run yet, so it may have repeated its join
        // with a new key.
        assert_eq!(keys, [1, 2, 9, 9]);
    }
}
