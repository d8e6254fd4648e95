//! The record of the last update, and the queries about it.

use crate::{BootId, ClusterMap, Format, HostCapabilities, UpdateAction, UpdateOrder};
use alloc::{string::String, vec::Vec};
use holdfast_alarm::{Code, Subject};
use holdfast_types::{Growing, HostId, UnixSeconds};
use serde::{Deserialize, Serialize};

/// The last update of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// A number that rises with each update. Zero before the first one.
    pub number: u64,
    /// A number that rises with each step of any update. It identifies orders, and exposes stale commands.
    pub attempt: u64,
    pub phase: UpdatePhase,
    pub terms: Growing<UpdateTerms>,
    pub started: UnixSeconds,
    /// The hosts in their order. The first turn that has not ended is the current one.
    pub turns: Vec<Growing<UpdateTurn>>,
    pub step: UpdateStep,
    /// The result of the step's order, once the host has reported it. See also [`ClusterMap::awaits_idle_report`].
    pub outcome: Option<Result<(), String>>,
    /// The reason why the step waits, or why the update has stopped.
    pub reason: Option<String>,
}

/// The operator's choices for an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateTerms {
    /// True if a host is updated even if an operator has put it into maintenance.
    pub includes_maintenance: bool,
    pub reboot: RebootPolicy,
    /// The time that a host gets for its reboot.
    pub boot_seconds: u64,
    /// True if a reboot may interrupt VMs, volumes, clients and the control plane.
    pub allows_downtime: bool,
    /// The warnings from before the update, which it therefore has not caused.
    pub known_warnings: Vec<(Code, Subject)>,
}

/// The choice of the hosts that reboot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebootPolicy {
    #[default]
    IfNeeded,
    Always,
    Never,
}

/// The state of an update as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdatePhase {
    #[default]
    Done,
    Running,
    /// A step has failed. The update waits for an operator, and has no effect meanwhile.
    Stopped,
    Cancelled,
}

/// A step of a host's turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateStep {
    #[default]
    Checking,
    Refreshing,
    /// The host has reported. Its next step depends on the report, and needs a new check.
    Preparing,
    Draining,
    Installing,
    Rebooting,
    /// The host's copies catch up, and its daemon must prove to be stable.
    Settling,
    Returning,
}

impl UpdateStep {
    /// Returns the words that follow the host's name in a message.
    pub fn words(self) -> &'static str {
        match self {
            Self::Checking | Self::Preparing => "waits until the cluster can spare it",
            Self::Refreshing => "looks for updates",
            Self::Draining => "is being evacuated",
            Self::Installing => "installs its updates",
            Self::Rebooting => "reboots",
            Self::Settling => "waits until the cluster is healthy",
            Self::Returning => "gets its virtual machines back",
        }
    }
}

/// A host's part of an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateTurn {
    pub host: HostId,
    pub end: Option<TurnEnd>,
    /// The numbers of packages that are yet to be installed, and that were installed.
    pub pending: u32,
    pub installed: u32,
    pub kept_back: u32,
    pub needs_reboot: bool,
    pub disturbs_guests: bool,
    pub has_rebooted: bool,
    /// The boot ID in the host's last report.
    pub boot: Option<BootId>,
    /// True if the update has begun the host's maintenance, and has not ended it.
    pub holds_maintenance: bool,
    /// The host's capabilities at the start of its turn. They are kept until the turn ends.
    pub before: Option<Growing<HostCapabilities>>,
    /// The number of VMs that could not return to the host.
    pub stranded: u32,
}

/// The way in which a turn has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TurnEnd {
    Done,
    /// The host was left out, for this reason.
    Skipped(String),
}

impl Update {
    /// Returns the turn at which the update runs, has stopped or was cancelled.
    pub fn turn(&self) -> Option<&UpdateTurn> {
        self.turns.iter().find(|turn| turn.end.is_none()).map(|turn| &**turn)
    }

    pub(super) fn turn_mut(&mut self) -> Option<&mut UpdateTurn> {
        self.turns.iter_mut().find(|turn| turn.end.is_none()).map(Growing::make_mut)
    }

    pub fn running_turn(&self) -> Option<&UpdateTurn> {
        self.turn().filter(|_| self.phase == UpdatePhase::Running)
    }

    /// Returns true if the host of the current turn is certain neither to install nor to reboot.
    fn is_host_idle(&self) -> bool {
        use UpdateStep::*;
        match self.step {
            Preparing | Draining | Settling | Returning => true,
            // A host finishes an order that was withdrawn, even if its turn has begun anew. It reports only after that.
            Checking | Refreshing | Installing | Rebooting => self.outcome.is_some(),
        }
    }

    /// Returns true if the update runs, or can be resumed.
    pub fn is_open(&self) -> bool {
        matches!(self.phase, UpdatePhase::Running | UpdatePhase::Stopped)
    }
}

impl ClusterMap {
    /// Returns the host whose turn it is, if an update runs.
    pub fn updating_host(&self) -> Option<HostId> {
        self.update.running_turn().map(|turn| turn.host)
    }

    /// Returns the host that an update expects back from its reboot. Its copies are not rebuilt meanwhile.
    pub fn rebooting_host(&self) -> Option<HostId> {
        self.updating_host().filter(|_| self.update.step == UpdateStep::Rebooting)
    }

    /// Returns the host that only an update keeps in maintenance, if it is certain neither to install nor to reboot.
    pub fn host_held_by_update(&self) -> Option<HostId> {
        self.host_in_update_maintenance().filter(|_| self.update.is_host_idle())
    }

    /// Returns true if the host has no order, but must report that it has finished any earlier one. Its report names the
    /// update's current attempt, and becomes the outcome.
    pub fn awaits_idle_report(&self, host: HostId) -> bool {
        self.format >= Format::V0_2
            && self.host_in_update_maintenance() == Some(host)
            && !self.update.is_host_idle()
            && self.update_order(host).is_none()
    }

    fn host_in_update_maintenance(&self) -> Option<HostId> {
        let turn = self.update.turn().filter(|turn| turn.holds_maintenance)?;
        self.is_in_maintenance(turn.host).then_some(turn.host)
    }

    /// Returns the order on which the host has yet to report.
    pub fn update_order(&self, host: HostId) -> Option<UpdateOrder> {
        let turn =
            self.update.running_turn().filter(|turn| turn.host == host && self.update.outcome.is_none())?;
        let action = match self.update.step {
            UpdateStep::Refreshing => UpdateAction::Refresh,
            UpdateStep::Installing => UpdateAction::Install,
            UpdateStep::Rebooting => UpdateAction::Reboot { from: turn.boot? },
            _ => return None,
        };
        Some(UpdateOrder { attempt: self.update.attempt, action })
    }
}
