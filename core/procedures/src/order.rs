//! The messages between a procedure and its driver.

use alloc::{boxed::Box, collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use core::ops::Range;
use holdfast_cluster::{ClusterMap, Command, CommandResult, FenceTarget, ProposeError, SpaceNeed};
use holdfast_types::{HostId, SegmentKey, SessionId, SnapshotId};
use holdfast_vm::MemoryTransfer;

/// The number that connects an answer with its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub(crate) u64);

/// The start or the cancellation of an order.
#[derive(Debug)]
pub enum Output<A> {
    Start(Ticket, Order<A>),
    /// The procedure no longer waits for this order. The order may still take effect.
    Cancel(Ticket),
}

/// A request to the driver. `A` is the type of the actions that only one procedure needs.
#[derive(Clone, Debug, PartialEq)]
pub enum Order<A> {
    /// Proposes a command. The answer is `Proposed`.
    Propose(Box<Command>),
    /// Updates the host's map with all committed commands. The answer is `Map`, or `Unknown` without a quorum.
    ReadMap {
        /// True if the transfer of a large map may take any time.
        is_patient: bool,
    },
    /// Asks an owner to log a fence. The answer is `Is(true)` if the fence is committed.
    Fence { owner: HostId, segment: SegmentKey, target: FenceTarget },
    /// Performs an action. The answer is `Done` or `Failed`, unless the action names another one.
    Act(A),
}

/// The result of an [`Order`].
#[derive(Clone, Debug)]
pub enum Answer {
    Done,
    /// The text is for people. No procedure interprets it.
    Failed(String),
    /// Nobody replied, or the result is not known yet.
    Unknown,
    Is(bool),
    Count(usize),
    Proposed(Result<CommandResult, ProposeError>),
    Map(Arc<ClusterMap>),
    Sessions(BTreeSet<SessionId>),
    Snapshots(Vec<SnapshotId>),
    /// Ascending byte ranges of a volume.
    Ranges(Vec<Range<u64>>),
    Need(SpaceNeed),
    Transfer(MemoryTransfer),
}

impl Answer {
    pub(crate) fn is_yes(&self) -> bool {
        matches!(self, Self::Is(true))
    }
}

impl From<Option<bool>> for Answer {
    fn from(known: Option<bool>) -> Self {
        known.map_or(Self::Unknown, Self::Is)
    }
}

impl<E: core::fmt::Display> From<Result<(), E>> for Answer {
    fn from(result: Result<(), E>) -> Self {
        result.map_or_else(|error| Self::Failed(alloc::format!("{error:#}")), |()| Self::Done)
    }
}
