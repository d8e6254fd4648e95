//! Counts refused connections by reason. All listeners of a host share one table. The task that reports
//! refusals to the operator waits for changes to it.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::Notify;

/// The reason why a connection was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Error)]
pub enum RefusalReason {
    /// The client does not speak TLS or the Holdfast protocol.
    #[error("it does not speak this protocol")]
    NotHoldfast,
    #[error("it presented no certificate")]
    NoCertificate,
    /// The certificate belongs to another cluster.
    #[error("its certificate belongs to another cluster")]
    OtherCluster,
    /// The certificate has expired or is not valid yet.
    #[error("its certificate has expired or is not valid yet")]
    Expired,
    /// The certificate and the hello name different hosts.
    #[error("its certificate does not match the host that it claims to be")]
    OtherHost,
    /// The certificate belongs to this cluster, but its host was removed or never admitted.
    #[error("it is not a member of this cluster")]
    NotAMember,
    /// The certificate names a member, but its key is not the one recorded in the member list.
    #[error("its key does not match the host named in its certificate")]
    OtherKey,
    /// Another version of the protocol.
    #[error("it speaks another version of the protocol")]
    OtherVersion,
    /// The handshake timed out or was dropped in favour of newer ones.
    #[error("it did not finish its handshake in time")]
    TooSlow,
    /// The client closed the connection.
    #[error("it closed the connection")]
    Closed,
    /// An initiator without the right CHAP secret.
    #[error("the initiator did not prove that it has the CHAP secret")]
    ChapFailed,
    /// An initiator from another host, while no CHAP secret is set.
    #[error("initiators on other hosts need CHAP, and no secret is set")]
    ChapNotSet,
    /// This host has reached its limit of initiator connections.
    #[error("too many initiators are connected for this host's open file limit")]
    TooMany,
    /// An initiator on this host, whose account the operator has not listed.
    #[error("the initiator runs under a local account that is not admitted")]
    LocalUser,
    #[error("the kernel does not tell under which local account the initiator runs")]
    OwnerUnknown,
    #[error("the initiator is not among the clients of the volume")]
    NotAClient,
}

impl RefusalReason {
    /// Returns the next step for the operator, or an empty string.
    pub const fn advice(self) -> &'static str {
        match self {
            RefusalReason::Expired => {
                "compare the clocks of both hosts; a host renews its certificate while it runs"
            }
            RefusalReason::OtherCluster => "a host of another cluster is configured to reach this address",
            RefusalReason::OtherVersion => "run the same version on every host",
            RefusalReason::OtherHost => {
                "if a data directory was copied from another host, join that host again with an empty one"
            }
            RefusalReason::NotAMember => {
                "`holdfast host ls` lists the members; if that host was removed, stop its daemon"
            }
            RefusalReason::OtherKey => {
                "the certificate was issued with the cluster's CA key, which every current or former \
                 member has; find out what runs at that address"
            }
            RefusalReason::NoCertificate => {
                "the peer is not a host: find out which program connects from that address"
            }
            RefusalReason::ChapFailed => {
                "compare the initiator's user and secret with those given to `holdfast chap set`"
            }
            RefusalReason::ChapNotSet => "set a CHAP secret with `holdfast chap set`",
            RefusalReason::TooMany => {
                "`holdfast host show` lists the sessions: close idle ones, or raise the daemon's open file \
                 limit (LimitNOFILE in its unit, `ulimit -Hn` in a shell)"
            }
            RefusalReason::LocalUser => {
                "if the account should use volumes, add it to `[listen] local_users` in holdfast.toml, and to their clients"
            }
            RefusalReason::NotAClient => {
                "if it should get the volume, run `holdfast volume set NAME --add-clients`"
            }
            RefusalReason::OwnerUnknown => "load the kernel's module with `modprobe tcp_diag`",
            RefusalReason::NotHoldfast | RefusalReason::TooSlow | RefusalReason::Closed => "",
        }
    }

    pub const ALL: [RefusalReason; 16] = [
        RefusalReason::NotHoldfast,
        RefusalReason::NoCertificate,
        RefusalReason::OtherCluster,
        RefusalReason::Expired,
        RefusalReason::OtherHost,
        RefusalReason::NotAMember,
        RefusalReason::OtherKey,
        RefusalReason::OtherVersion,
        RefusalReason::TooSlow,
        RefusalReason::Closed,
        RefusalReason::ChapFailed,
        RefusalReason::ChapNotSet,
        RefusalReason::TooMany,
        RefusalReason::LocalUser,
        RefusalReason::OwnerUnknown,
        RefusalReason::NotAClient,
    ];

    /// Returns the label value for metrics.
    pub fn label(self) -> &'static str {
        match self {
            RefusalReason::NotHoldfast => "not-holdfast",
            RefusalReason::NoCertificate => "no-certificate",
            RefusalReason::OtherCluster => "other-cluster",
            RefusalReason::Expired => "expired",
            RefusalReason::OtherHost => "other-host",
            RefusalReason::NotAMember => "not-a-member",
            RefusalReason::OtherKey => "other-key",
            RefusalReason::OtherVersion => "other-version",
            RefusalReason::TooSlow => "too-slow",
            RefusalReason::Closed => "closed",
            RefusalReason::ChapFailed => "chap-failed",
            RefusalReason::ChapNotSet => "chap-not-set",
            RefusalReason::TooMany => "too-many",
            RefusalReason::LocalUser => "local-user",
            RefusalReason::OwnerUnknown => "owner-unknown",
            RefusalReason::NotAClient => "not-a-client",
        }
    }
}

/// Statistics of the connections that were refused for one reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefusalStats {
    /// Number of refusals since the daemon started.
    pub count: u64,
    /// The source address of the latest refused connection.
    pub last: SocketAddr,
}

/// The table of refused connections. Clones are cheap and share the same state.
#[derive(Clone, Default)]
pub struct Refusals(Arc<Table>);

#[derive(Default)]
struct Table {
    refused: Mutex<BTreeMap<RefusalReason, RefusalStats>>,
    more: Notify,
}

impl Refusals {
    /// Records a refused connection.
    pub fn count(&self, refusal: RefusalReason, from: SocketAddr) {
        tracing::debug!(%from, %refusal, "connection refused");
        let mut refused = self.0.refused.lock();
        let entry = refused.entry(refusal).or_insert(RefusalStats { count: 0, last: from });
        entry.count += 1;
        entry.last = from;
        self.0.more.notify_one();
    }

    /// Returns the statistics since the daemon started.
    pub fn snapshot(&self) -> BTreeMap<RefusalReason, RefusalStats> {
        self.0.refused.lock().clone()
    }

    /// Waits until a connection has been refused since the last call. Supports only one waiter. Cancel safe.
    pub async fn changed(&self) {
        self.0.more.notified().await;
    }
}
