//! Tracks this host's Raft group, its membership status, and the hosts that lost their Raft state.
//!
//! A member with an empty database has lost the record of its votes and acknowledgements. The group must
//! treat it as down; otherwise a committed entry could be lost, or a term could have two leaders. The host
//! therefore rejects all requests until the leader has removed it from the group. It is then readmitted like
//! a new host.

use crate::codec;
use crate::recover::GroupGeneration;
use crate::store::Writer;
use crate::wire::Fault;
use holdfast_types::HostId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

/// This host's membership status, as reported by its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStatus {
    /// No peer has rejected this host.
    Member,
    /// This host was removed from the cluster.
    Removed,
    /// A peer belongs to a newer Raft group, created by a recovery after this group's majority was declared
    /// lost.
    Superseded,
}

/// The Raft group state shared by all code that sends or serves this host's requests.
#[derive(Clone)]
pub(crate) struct Group(Arc<Inner>);

struct Inner {
    /// The group's generation. `None` until this host first joins a group.
    generation: Mutex<Option<GroupGeneration>>,
    /// A nonce that is set while this host has lost its Raft state. It changes at each start, so a
    /// readmission meant for an earlier daemon incarnation is rejected.
    lost_state_nonce: Mutex<Option<u64>>,
    /// Peers that reported the loss of their Raft state.
    peers_with_lost_state: watch::Sender<BTreeSet<HostId>>,
    /// Number of times that each peer's log was shorter than it had acknowledged.
    reverted: watch::Sender<BTreeMap<HostId, u64>>,
    /// A lock held while this host joins its first group.
    entering: tokio::sync::Mutex<()>,
    writer: Writer,
    status: watch::Sender<MembershipStatus>,
}

impl Group {
    pub(crate) fn new(generation: Option<GroupGeneration>, forgot: Option<u64>, writer: Writer) -> Self {
        Self(Arc::new(Inner {
            generation: Mutex::new(generation),
            lost_state_nonce: Mutex::new(forgot),
            peers_with_lost_state: watch::Sender::default(),
            reverted: watch::Sender::default(),
            entering: tokio::sync::Mutex::default(),
            writer,
            status: watch::Sender::new(MembershipStatus::Member),
        }))
    }

    /// Returns the generation of this host's group, or zero if it has none yet.
    pub(crate) fn generation(&self) -> GroupGeneration {
        self.known().unwrap_or_default()
    }

    fn known(&self) -> Option<GroupGeneration> {
        *self.0.generation.lock()
    }

    /// Returns true if this host accepts messages from the group `theirs`. A host without a group adopts the
    /// first generation that it sees, and persists it before handling the message.
    pub(crate) async fn admits(&self, theirs: GroupGeneration) -> io::Result<bool> {
        if self.known().is_none() {
            let _entering = self.0.entering.lock().await;
            if self.known().is_none() {
                let bytes = codec::encode(&theirs.0).map_err(io::Error::other)?;
                self.0.writer.put_generation(bytes).await?;
                *self.0.generation.lock() = Some(theirs);
            }
        }
        Ok(self.known() == Some(theirs))
    }

    /// Returns true if this host belongs to the group `theirs` or to no group yet.
    pub(crate) fn may_enter(&self, theirs: GroupGeneration) -> bool {
        self.known().is_none_or(|ours| ours == theirs)
    }

    /// Returns this daemon incarnation's nonce if the host has lost its Raft state.
    pub(crate) fn lost_state_nonce(&self) -> Option<u64> {
        *self.0.lost_state_nonce.lock()
    }

    /// Records that this host was readmitted. From now on, its database holds all its votes and
    /// acknowledgements.
    pub(crate) fn mark_readmitted(&self) {
        *self.0.lost_state_nonce.lock() = None;
    }

    /// Subscribes to the set of peers that lost their Raft state.
    pub(crate) fn peers_with_lost_state(&self) -> watch::Receiver<BTreeSet<HostId>> {
        self.0.peers_with_lost_state.subscribe()
    }

    /// Records that a peer has its Raft state or was readmitted.
    pub(crate) fn clear_lost_state(&self, host: HostId) {
        self.0.peers_with_lost_state.send_if_modified(|known| known.remove(&host));
    }

    /// Records that a peer's log is shorter than it had acknowledged.
    pub(crate) fn reverted(&self, host: HostId) {
        self.0.reverted.send_modify(|known| *known.entry(host).or_default() += 1);
    }

    /// Subscribes to the number of times that each peer's log was shorter than it had acknowledged.
    pub(crate) fn reversions(&self) -> watch::Receiver<BTreeMap<HostId, u64>> {
        self.0.reverted.subscribe()
    }

    /// Updates the membership state from a peer's error response.
    pub(crate) fn record_fault(&self, by: HostId, fault: Fault) {
        let standing = match fault {
            Fault::Removed => MembershipStatus::Removed,
            Fault::OtherGroup { generation }
                if self.generation().gives_way_to(GroupGeneration(generation)) =>
            {
                MembershipStatus::Superseded
            }
            Fault::Forgot { .. } => {
                self.0.peers_with_lost_state.send_if_modified(|known| known.insert(by));
                return;
            }
            _ => return,
        };
        self.0.status.send_if_modified(|known| std::mem::replace(known, standing) != standing);
    }

    pub(crate) fn membership_status(&self) -> watch::Receiver<MembershipStatus> {
        self.0.status.subscribe()
    }
}
