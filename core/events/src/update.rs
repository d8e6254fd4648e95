//! The update of the cluster's hosts.

use crate::entry::{Entry, Hosts, info, warning};
use alloc::{format, string::String};
use holdfast_types::HostId;

/// A request about an update, or a step of it.
#[derive(Clone, Debug)]
pub enum UpdateEvent {
    Requested { hosts: usize, allows_downtime: bool },
    Resumed { host: HostId, skips_host: bool },
    Cancelled,
    Step { host: HostId, words: &'static str },
    HostDone { host: HostId, result: String },
    Stopped { host: HostId, reason: String },
    Done,
    UpgradeConfirmed { format: u8 },
}

impl UpdateEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        let step = |host: HostId, words: &str| {
            info("update-step", format!("{} {words}", hosts.name(host))).by("control").about("host", host)
        };

        match self {
            Self::Requested { hosts, allows_downtime } => {
                let terms = if allows_downtime { ", with downtime allowed" } else { "" };
                info("update-started", format!("an update was requested for {hosts} of the hosts{terms}"))
            }
            Self::Resumed { host, skips_host } => {
                let how = if skips_host { "without" } else { "with" };
                info("update-resumed", format!("the update goes on {how} {}", hosts.name(host)))
                    .about("host", host)
            }
            Self::Cancelled => info("update-cancelled", "the update was cancelled"),
            Self::Step { host, words } => step(host, words),
            Self::HostDone { host, result } => step(host, &result),
            Self::Stopped { host, reason } => {
                warning("update-stopped", format!("the update has stopped at {}", hosts.name(host)))
                    .by("control")
                    .because(reason)
                    .about("host", host)
            }
            Self::Done => info("update-done", "the update has ended").by("control"),
            Self::UpgradeConfirmed { format } => info(
                "format-raised",
                format!(
                    "the upgrade to format {format} was confirmed: earlier versions can no longer take part"
                ),
            ),
        }
    }
}
