//! Events about the availability of hosts.

use crate::entry::{Entry, Hosts, info, warning};
use alloc::format;
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

/// The failure detector's verdict on a host.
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

/// A change of a host's availability.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostEvent {
    /// This host has learnt that `host` was expelled.
    ShutOut {
        host: HostId,
    },
    Started {
        run: u64,
    },
    Stopped,
    /// The daemon has received SIGCONT. A process cannot notice the signal that suspends it.
    Continued,
    Judged {
        host: HostId,
        liveness: Liveness,
    },
    Maintenance {
        host: HostId,
        on: bool,
    },
}

impl HostEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Started { run } => {
                info("host-started", format!("daemon started, run {run}")).about("host", hosts.own())
            }
            Self::ShutOut { host } => {
                warning("host-shut-out", format!("all connections with {} are closed", hosts.name(host)))
                    .because("it was expelled")
                    .about("host", host)
            }
            Self::Stopped => {
                info("host-stopped", "daemon stops").because("on request").about("host", hosts.own())
            }
            Self::Continued => {
                info("daemon-continued", "the daemon received SIGCONT").about("host", hosts.own())
            }
            Self::Judged { host, liveness } => {
                let word = liveness.word();
                warning("liveness", format!("{} is {word}", hosts.name(host)))
                    .by("failure detector")
                    .because("heartbeats")
                    .about("host", host)
                    .about("liveness", word)
                    .about("name", hosts.name(host))
            }
            Self::Maintenance { host, on } => {
                let state = match on {
                    true => "in maintenance: its virtual machines are being evacuated",
                    false => "no longer in maintenance",
                };
                info("maintenance", format!("{} is {state}", hosts.name(host))).about("host", host)
            }
        }
    }
}
