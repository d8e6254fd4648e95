//! The roster: a host's list of cluster members, with their addresses and key hashes.
//!
//! A certificate from the cluster's CA is not enough to be admitted. Every host holds the CA key, including
//! hosts that have since been removed.
//!
//! A roster can be stale: a host that was down does not know the hosts that joined in the meantime. An
//! unknown peer therefore waits briefly, so that the host can refresh its roster from known members.

use crate::admission::Admission;
use holdfast_types::{HostId, KeyHash};
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// Time to wait for an updated member list before an unknown peer is rejected. It is shorter than the
/// handshake timeout.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(700);
/// Size of a public key as an uncompressed P-256 point. These are the last bytes of a host certificate's
/// `SubjectPublicKeyInfo`.
pub(crate) const PUBLIC_KEY_BYTES: usize = 65;
/// Size of the `SubjectPublicKeyInfo` of a P-256 key. A longer key of another type could end with a member's point.
const KEY_INFO_BYTES: usize = 91;

/// A snapshot of the cluster membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The version of the cluster map that this roster was taken from.
    pub version: u64,
    /// The next host ID to be assigned. A host with this or a higher ID counts as unknown rather than
    /// removed.
    pub next_host: u16,
    /// Every host that was admitted, and neither expelled nor removed.
    pub members: BTreeMap<HostId, Member>,
}

/// A member's entry in the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The address and port at which peers reach the member.
    pub address: String,
    /// The hash of the member's public key. All zeros if a trust reset has locked the member out.
    pub key: KeyHash,
    /// The key to which the member changes in a trust reset. Both keys are valid meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_key: Option<KeyHash>,
}

impl Member {
    fn has_key(&self, key: KeyHash) -> bool {
        key != KeyHash::default() && (self.key == key || self.next_key == Some(key))
    }
}

/// The result of looking up a peer in the roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    Member,
    /// The host is a former member.
    Removed,
    /// The ID belongs to a member, but the key does not match.
    OtherKey,
    /// The ID has not been assigned yet.
    Unknown,
}

impl Roster {
    /// Returns true for a former member. The roster from a join has version zero and cannot tell, because it may lack
    /// a host that joined at the same time.
    pub fn has_removed(&self, host: HostId) -> bool {
        self.version > 0 && (1..self.next_host).contains(&host.0) && !self.members.contains_key(&host)
    }

    /// Returns the membership status of `host` with `key`.
    pub fn membership(&self, host: HostId, key: KeyHash) -> Membership {
        match self.members.get(&host) {
            Some(member) if member.has_key(key) => Membership::Member,
            Some(_) => Membership::OtherKey,
            None if self.has_removed(host) => Membership::Removed,
            None => Membership::Unknown,
        }
    }
}

/// Returns the hash of a certificate's public key.
pub fn key_of(certificate: &CertificateDer<'_>) -> KeyHash {
    let point = webpki::EndEntityCert::try_from(certificate).ok().and_then(|cert| {
        let info = cert.subject_public_key_info();
        let info: &[u8] = info.as_ref();
        (info.len() == KEY_INFO_BYTES).then(|| info[KEY_INFO_BYTES - PUBLIC_KEY_BYTES..].to_vec())
    });
    // An invalid certificate gets a hash that matches no member.
    point.map_or(KeyHash::default(), |point| key_hash(&point))
}

/// Hashes a public key, given as an uncompressed P-256 point.
pub fn key_hash(point: &[u8]) -> KeyHash {
    KeyHash(crate::pin::sha256(point))
}

/// A shared handle to the current [`Roster`], the list of cluster members. Cheap to clone. No peer is
/// accepted until the first roster is set.
#[derive(Clone)]
pub struct Members(Arc<Inner>);

struct Inner {
    roster: watch::Sender<Option<Arc<Roster>>>,
    unknown_peer: Notify,
    /// The admissions of the open connections. The lock also orders a new connection and a new roster.
    admitted: Mutex<Vec<Weak<Admission>>>,
}

impl Default for Members {
    fn default() -> Self {
        Self(Arc::new(Inner {
            roster: watch::channel(None).0,
            unknown_peer: Notify::new(),
            admitted: Mutex::default(),
        }))
    }
}

impl Members {
    /// Replaces the current roster, and ends the connections to the peers that it rejects.
    pub fn set(&self, roster: Roster) {
        let admitted = self.0.admitted.lock();
        admitted.iter().filter_map(Weak::upgrade).for_each(|admission| admission.review(&roster));
        self.0.roster.send_replace(Some(Arc::new(roster)));
    }

    /// Registers a connection to a verified peer.
    pub(crate) fn admit(&self, host: HostId, key: KeyHash) -> Arc<Admission> {
        let admission = Arc::new(Admission::new(host, key));
        let mut admitted = self.0.admitted.lock();
        admitted.retain(|other| other.strong_count() > 0);
        admitted.push(Arc::downgrade(&admission));
        // The roster may have changed during the handshake.
        self.roster().iter().for_each(|roster| admission.review(roster));
        admission
    }

    /// Returns the current roster, if one has been set.
    pub fn roster(&self) -> Option<Arc<Roster>> {
        self.0.roster.borrow().clone()
    }

    /// Waits until a peer with an unknown ID or key has been seen since the last call. Supports only one
    /// waiter. Cancel safe.
    pub async fn unknown_peer_seen(&self) {
        self.0.unknown_peer.notified().await;
    }

    /// Returns the membership status of `host` with `key`. If either is unknown, first waits briefly for a
    /// roster refresh.
    pub(crate) async fn membership(&self, host: HostId, key: KeyHash) -> Membership {
        let mut rosters = self.0.roster.subscribe();
        let mut judged = Membership::Unknown;
        let settled = async {
            loop {
                if let Some(roster) = rosters.borrow_and_update().as_ref() {
                    judged = roster.membership(host, key);
                    match judged {
                        Membership::Member | Membership::Removed => return,
                        Membership::OtherKey | Membership::Unknown => self.0.unknown_peer.notify_one(),
                    }
                }
                // The wait cannot fail, because `self` keeps the channel's sender alive.
                let _ = rosters.changed().await;
            }
        };
        let _ = timeout(REFRESH_TIMEOUT, settled).await;
        judged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roster_from_a_later_build_may_have_more_fields() {
        let member = Member { address: "10.0.0.1:7400".into(), key: KeyHash([1; 32]), next_key: None };
        let roster = Roster { version: 9, next_host: 2, members: [(HostId(1), member)].into() };
        let mut later = serde_json::to_value(&roster).unwrap();
        later["new"] = 1.into();
        later["members"]["1"]["new"] = 1.into();
        assert_eq!(serde_json::from_value::<Roster>(later).unwrap(), roster);
    }

    #[test]
    fn a_roster_distinguishes_current_removed_changed_and_unknown_members() {
        let member =
            |n| Member { address: format!("10.0.0.{n}:7400"), key: KeyHash([n; 32]), next_key: None };
        let members = [(HostId(1), member(1)), (HostId(3), member(3))].into();
        let roster = Roster { version: 9, next_host: 4, members };
        let judge = |host, key| roster.membership(HostId(host), KeyHash([key; 32]));
        assert_eq!(judge(1, 1), Membership::Member);
        assert_eq!(judge(3, 1), Membership::OtherKey);
        assert!(
            !member(0).has_key(KeyHash::default()),
            "an unreadable key matches a member that is locked out"
        );
        assert_eq!(judge(2, 2), Membership::Removed);
        assert_eq!((judge(4, 4), judge(0, 0)), (Membership::Unknown, Membership::Unknown));
        assert_eq!(key_of(&CertificateDer::from(vec![0x30, 0])), KeyHash::default());
    }
}
