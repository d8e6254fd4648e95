//! Nodes come and go.

use crate::entry::{Entry, Hosts, info, warning};
use alloc::format;
use holdfast_types::NodeId;
use serde::{Deserialize, Serialize};

/// The failure detector's verdict on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Liveness {
    Alive,
    Suspect,
    Dead,
}

impl Liveness {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
        }
    }
}

/// A change of a node's availability.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeEvent {
    /// This node has learnt that `node` was expelled.
    ShutOut {
        node: NodeId,
    },
    Started {
        run: u64,
    },
    Stopped,
    /// The daemon has received SIGCONT. A process cannot notice the signal that suspends it.
    Continued,
    Judged {
        node: NodeId,
        liveness: Liveness,
    },
    Maintenance {
        node: NodeId,
        on: bool,
    },
}

impl NodeEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Started { run } => {
                info("node-started", format!("daemon started, run {run}")).about("node", hosts.own())
            }
            Self::ShutOut { node } => {
                warning("node-shut-out", format!("all connections with {} are closed", hosts.name(node)))
                    .because("it was expelled")
                    .about("node", node)
            }
            Self::Stopped => {
                info("node-stopped", "daemon stops").because("on request").about("node", hosts.own())
            }
            Self::Continued => {
                info("daemon-continued", "the daemon received SIGCONT").about("node", hosts.own())
            }
            Self::Judged { node, liveness } => {
                let word = liveness.word();
                warning("liveness", format!("node {node} is {word}"))
                    .by("failure detector")
                    .because("heartbeats")
                    .about("node", node)
                    .about("liveness", word)
            }
            Self::Maintenance { node, on } => {
                let state = match on {
                    true => "in maintenance: its virtual machines are being evacuated",
                    false => "no longer in maintenance",
                };
                info("maintenance", format!("{} is {state}", hosts.name(node))).about("node", node)
            }
        }
    }
}
