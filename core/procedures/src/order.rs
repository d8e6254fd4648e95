//! The messages between a procedure and its driver.
//!
//! Every order contains a [`Reply`], which states the type of its result. Only a `Reply` can make an [`Answer`], so an
//! answer of the wrong type does not compile.

use alloc::{boxed::Box, format, string::String, sync::Arc, vec::Vec};
use core::{any::Any, fmt, marker::PhantomData};
use holdfast_cluster::{ClusterMap, Command, CommandResult, FenceTarget, ProposeError};
use holdfast_types::{HostId, SegmentKey};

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
    Propose(Box<Command>, Reply<Proposed>),
    /// Updates the host's map with all committed commands. The result is `None` without a quorum.
    ReadMap {
        /// True if the transfer of a large map may take any time.
        is_patient: bool,
        reply: Reply<Option<Arc<ClusterMap>>>,
    },
    /// Asks an owner to log a fence in some segments of one volume. The result has the indexes of those that are known
    /// to have committed it.
    Fence {
        owner: HostId,
        target: FenceTarget,
        segments: Vec<SegmentKey>,
        reply: Reply<Vec<u32>>,
    },
    Act(A),
}

pub type Proposed = Result<CommandResult, ProposeError>;
/// The result of an action that can fail. The text is for people, and no procedure interprets it.
pub type Fallible<T = ()> = Result<T, String>;

/// The means to answer one order with a `T`.
pub struct Reply<T = ()>(pub(crate) Ticket, pub(crate) PhantomData<fn(T)>);

impl<T: Any + Send> Reply<T> {
    pub fn with(self, result: T) -> Answer {
        Answer(self.0, Box::new(result))
    }
}

impl Reply {
    pub fn done(self) -> Answer {
        self.with(())
    }
}

impl<T: Any + Send> Reply<Fallible<T>> {
    pub fn with_result(self, result: Result<T, impl fmt::Display>) -> Answer {
        self.with(result.map_err(|error| format!("{error:#}")))
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl<T> Copy for Reply<T> {}

impl<T> Clone for Reply<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> PartialEq for Reply<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

/// The result of an [`Order`], on its way to the procedure that gave the order.
#[derive(Debug)]
pub struct Answer(pub(crate) Ticket, pub(crate) Box<dyn Any + Send>);
