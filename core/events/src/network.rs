//! Paths between hosts, and connections from clients.

use crate::Object;
use crate::entry::{Entry, Hosts, error, info, warning};
use alloc::{format, string::String};
use core::net::IpAddr;
use holdfast_types::HostId;

/// The fault of a direct path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayCause {
    Lossy,
    ReportedByPeer,
    Silent,
}

/// A change of the path to another host.
#[derive(Clone, Debug)]
pub enum PathChange {
    Lossy {
        host: HostId,
        loss: String,
    },
    Clean {
        host: HostId,
    },
    Relayed {
        host: HostId,
        cause: RelayCause,
    },
    Direct {
        host: HostId,
    },
    /// The host has rejected a connection, or a different peer has replied at its address.
    NoConnection {
        host: HostId,
        reason: String,
    },
}

impl PathChange {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Lossy { host, loss } => {
                warning("path-lossy", format!("packet loss to {}: {loss}", hosts.name(host))).because(
                    "the kernel retransmitted packets; check the cables, transceivers and switch ports",
                )
            }
            Self::Clean { host } => {
                info("path-clean", format!("packet loss to {} has stopped", hosts.name(host)))
            }
            Self::Relayed { host, cause } => {
                let reason = match cause {
                    RelayCause::Lossy => "the direct path loses packets",
                    RelayCause::ReportedByPeer => {
                        &format!("{} reports a faulty direct path", hosts.name(host))
                    }
                    RelayCause::Silent => "heartbeats arrive only through a third host",
                };
                warning(
                    "path-broken",
                    format!("traffic to {} is relayed through another host", hosts.name(host)),
                )
                .because(reason)
            }
            Self::Direct { host } => {
                info("path-restored", format!("traffic to {} uses the direct path again", hosts.name(host)))
            }
            Self::NoConnection { host, reason } => {
                warning("no-connection", format!("no connection to {}", hosts.name(host))).because(reason)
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
        from: HostId,
        fault: String,
    },
}

impl ConnectionEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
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
            Self::BadFrame { from, fault } => error("bad-frame", fault).by(hosts.name(from)),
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
