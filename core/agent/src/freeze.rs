//! The duty to thaw a guest's file systems (docs/design/failover.md#thaws).
//!
//! The duty is recorded before the guest is asked to freeze, and only its confirmation or a reset ends it. A guest that
//! this agent has not booted may have been frozen by another daemon, so it is thawed too.
//!
//! ```text
//! Thawed, Unknown --begin--> Asked --hold--> Held
//! Asked, Held --time is up, or release--> Owed --the guest confirms--> Thawed
//! Unknown --the guest confirms--> Thawed
//! Unknown --its agent listens, but does not confirm--> Owed, as a precaution
//! Owed, as a precaution --no agent listens--> Unknown
//! Owed --the guest is reset--> Unknown
//! ```

use crate::{Case, Outcome, Role};
use core::fmt;
use holdfast_cluster::VmStall;
use holdfast_types::{Duration, Time};
use holdfast_vm::Lifecycle;

/// Time after which an unconfirmed thaw is reported.
const OVERDUE_AFTER: Duration = Duration::from_secs(30);

/// The agent's knowledge of one guest's file systems.
#[derive(Debug, Default)]
pub struct Freeze {
    state: State,
    /// The last freeze that was begun.
    last: FreezeId,
    /// True while an [`crate::Action::Thaw`] is in progress.
    is_thawing: bool,
    is_migrating: bool,
    /// True once this agent reports the guest's stalls. A stall in the map is then its own, and tells it nothing.
    has_taken_over: bool,
    /// The number of the guest's resets that have been taken into account.
    resets: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The guest has arrived from another host, was adopted from an earlier daemon, or was reset while a thaw was owed.
    #[default]
    Unknown,
    Thawed,
    /// The request may still be on its way, so a thaw could overtake it.
    Asked {
        until: Time,
    },
    Held {
        until: Time,
    },
    Owed {
        since: Time,
        is_overdue: bool,
        /// True if no daemon is known to have frozen the guest.
        is_precaution: bool,
    },
}

/// The number of one of a guest's freezes. It keeps a late caller from ending a later freeze.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreezeId(u64);

/// The reason why a guest must not be asked to freeze.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreezeRefusal {
    Migrating,
    Frozen,
    /// A thaw is pending. It usually takes only a moment.
    Thawing,
}

impl fmt::Display for FreezeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Migrating => "the VM is migrating",
            Self::Frozen => "the guest's file systems are frozen already",
            Self::Thawing => "the guest has not confirmed the last thaw yet",
        })
    }
}

impl Freeze {
    /// Records that the guest may freeze. The caller may then ask it, and must give up after `limit`.
    pub fn begin(&mut self, now: Time, limit: Duration) -> Result<FreezeId, FreezeRefusal> {
        match self.state {
            _ if self.is_migrating => Err(FreezeRefusal::Migrating),
            State::Asked { .. } | State::Held { .. } => Err(FreezeRefusal::Frozen),
            State::Unknown | State::Thawed if !self.is_thawing => {
                self.state = State::Asked { until: now + limit };
                self.last.0 += 1;
                Ok(self.last)
            }
            State::Unknown | State::Thawed | State::Owed { .. } => Err(FreezeRefusal::Thawing),
        }
    }

    /// Keeps a guest that has confirmed its freeze frozen for `time`. Returns false if the thaw is due already.
    pub fn hold(&mut self, now: Time, id: FreezeId, time: Duration) -> bool {
        let is_awaited = id == self.last && matches!(self.state, State::Asked { .. });
        if is_awaited {
            self.state = State::Held { until: now + time };
        }
        is_awaited
    }

    /// Makes the thaw due. Returns true if the guest was frozen until now.
    pub fn release(&mut self, now: Time, id: FreezeId) -> bool {
        let was_frozen = self.held() == Some(id);
        if id == self.last && self.deadline().is_some() {
            self.state = State::Owed { since: now, is_overdue: false, is_precaution: false };
        }
        was_frozen
    }

    /// Returns the freeze that the guest has confirmed, until its thaw is due.
    pub fn held(&self) -> Option<FreezeId> {
        matches!(self.state, State::Held { .. }).then_some(self.last)
    }

    /// Records that the guest has confirmed an operator's thaw, which was sent while `id` was held.
    pub fn confirm_thaw(&mut self, id: FreezeId) {
        if id == self.last {
            self.state = State::Thawed;
        }
    }

    /// Returns the time at which a thaw becomes due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        match self.state {
            State::Asked { until } | State::Held { until } => Some(until),
            State::Unknown | State::Thawed | State::Owed { .. } => None,
        }
    }

    /// Follows the time, the map and the process. `stall` is the map's record of the VM.
    pub(crate) fn observe(&mut self, now: Time, case: &Case<'_>, stall: Option<VmStall>, resets: u64) {
        self.is_migrating = case.role.is_some_and(|role| role != Role::Active);
        let will_boot = case.role == Some(Role::Active) && case.life.is_none();
        let takes_over = case.reports_stalls() && !self.has_taken_over;
        self.has_taken_over |= takes_over;

        let owed = |is_overdue| State::Owed { since: now, is_overdue, is_precaution: false };
        self.state = match self.state {
            State::Unknown if will_boot => State::Thawed,
            State::Unknown | State::Owed { .. } if takes_over && stall == Some(VmStall::ThawOverdue) => {
                owed(true)
            }
            State::Asked { until } | State::Held { until } if now >= until => owed(false),
            // The target does not know when the freeze ends.
            State::Held { .. } if self.is_migrating => owed(false),
            state => state,
        };

        // A reset counts only when a freeze in progress has ended, because the request may reach the new system.
        // The thaw remains as a precaution: qemu-ga may remember the freeze, and refuse most commands until a thaw.
        if self.has_taken_over && self.deadline().is_none() && resets > self.resets {
            self.resets = resets;
            if self.state != State::Thawed {
                self.state = State::Unknown;
            }
        }
    }

    /// Returns true if the guest must be asked to thaw, and can answer.
    pub(crate) fn is_thaw_due(&self, case: &Case<'_>) -> bool {
        let runs = case.life == Some(&Lifecycle::Running) && !case.is_unresponsive;
        runs && matches!(self.state, State::Unknown | State::Owed { .. })
    }

    pub(crate) fn is_overdue(&self) -> bool {
        matches!(self.state, State::Owed { is_overdue: true, .. })
    }

    pub(crate) fn begin_thaw(&mut self) {
        self.is_thawing = true;
    }

    pub(crate) fn finish_thaw(&mut self, now: Time, outcome: &Outcome) {
        self.is_thawing = false;
        self.state = match (self.state, outcome) {
            (_, Outcome::Done) => State::Thawed,
            // Many guests have no agent, and so were never frozen.
            (State::Unknown | State::Owed { is_precaution: true, .. }, Outcome::NoGuestAgent) => {
                State::Unknown
            }
            (State::Unknown, _) => State::Owed { since: now, is_overdue: false, is_precaution: true },
            (State::Owed { since, is_precaution, .. }, _) if now.since(since) >= OVERDUE_AFTER => {
                State::Owed { since, is_overdue: true, is_precaution }
            }
            (state, _) => state,
        };
    }

    /// Returns true if no daemon is known to have frozen the guest, so that a thaw is only a precaution.
    pub(crate) fn is_unknown(&self) -> bool {
        self.state == State::Unknown
    }
}
