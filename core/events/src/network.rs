//! Paths between nodes, and connections from clients.

use crate::Object;
use crate::entry::{Entry, error, info, warning};
use alloc::{format, string::String};
use core::net::IpAddr;
use holdfast_types::NodeId;

/// The fault of a direct path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayCause {
    Lossy,
    ReportedByPeer,
    Silent,
}

/// A change of the path to another node.
#[derive(Clone, Debug)]
pub enum PathChange {
    Lossy {
        node: NodeId,
        loss: String,
    },
    Clean {
        node: NodeId,
    },
    Relayed {
        node: NodeId,
        cause: RelayCause,
    },
    Direct {
        node: NodeId,
    },
    /// The node has rejected a connection, or a different peer has replied at its address.
    NoConnection {
        node: NodeId,
        reason: String,
    },
}

impl PathChange {
    pub(crate) fn describe(self) -> Entry {
        match self {
            Self::Lossy { node, loss } => {
                warning("path-lossy", format!("packet loss to node {node}: {loss}")).because(
                    "the kernel retransmitted packets; check the cables, transceivers and switch ports",
                )
            }
            Self::Clean { node } => info("path-clean", format!("packet loss to node {node} has stopped")),
            Self::Relayed { node, cause } => {
                let reason = match cause {
                    RelayCause::Lossy => "the direct path loses packets",
                    RelayCause::ReportedByPeer => &format!("node {node} reports a faulty direct path"),
                    RelayCause::Silent => "heartbeats arrive only through a third node",
                };
                warning("path-broken", format!("traffic to node {node} is relayed through another node"))
                    .because(reason)
            }
            Self::Direct { node } => {
                info("path-restored", format!("traffic to node {node} uses the direct path again"))
            }
            Self::NoConnection { node, reason } => {
                warning("no-connection", format!("no connection to node {node}")).because(reason)
            }
        }
    }
}

/// An accepted or refused client. `from` is the source of the last of `count` attempts.
#[derive(Clone, Debug)]
pub enum ConnectionEvent {
    /// A storage session has begun. NBD clients have no name, and iSCSI discovery has no volume.
    Login {
        protocol: &'static str,
        session: u64,
        initiator: Option<String>,
        volume: Option<String>,
    },
    Refused {
        from: IpAddr,
        count: u64,
        refusal: String,
        advice: &'static str,
    },
    ForgedSession {
        from: Option<IpAddr>,
        count: u64,
    },
    CrossOrigin {
        from: Option<IpAddr>,
        count: u64,
    },
    BadFrame {
        from: NodeId,
        fault: String,
    },
}

impl ConnectionEvent {
    pub(crate) fn describe(self) -> Entry {
        match self {
            Self::Login { protocol, session, initiator, volume } => {
                let target = volume.as_deref().unwrap_or("discovery");
                info("login", format!("{protocol} session {session} to {target}"))
                    .by(initiator.as_deref().unwrap_or("a client"))
                    .of(volume.map(Object::Volume))
            }
            Self::Refused { from, count, refusal, advice } => warning(
                "connection-refused",
                format!("a connection from {from} was refused{}: {refusal}", times(count)),
            )
            .by("network")
            .because(advice),
            Self::ForgedSession { from, count } => {
                browser_refused("an invalid console session was refused", from, count)
                    .because("the session is forged, or was created before the admin token was replaced")
            }
            Self::CrossOrigin { from, count } => {
                browser_refused("a page from another site tried to use a console session", from, count)
                    .because(
                        "the request was refused; close that page, and log out if you do not recognise it",
                    )
            }
            Self::BadFrame { from, fault } => error("bad-frame", fault).by(format!("node {from}")),
        }
    }
}

fn browser_refused(what: &str, from: Option<IpAddr>, count: u64) -> Entry {
    let from = from.map(|from| format!(", from {from}")).unwrap_or_default();
    warning("browser-refused", format!("{what}{}{from}", times(count))).by("a browser")
}

fn times(count: u64) -> String {
    if count == 1 { String::new() } else { format!(", {count} times") }
}
