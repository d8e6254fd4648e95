//! The simulated clock and event queue. Simultaneous events run in the order in which they were scheduled,
//! which makes a run deterministic.

use crate::control::{Call, CallReply};
use crate::faults::Healing;
use crate::procedures::ProcedureEvent;
use crate::shards::{Sender, ShardRef};
use bytes::Bytes;
use holdfast_types::{ConnectionId, DiskId, Duration, HostId, Time};
use std::collections::BTreeMap;

/// A scheduled simulation event.
#[derive(Debug)]
pub enum Event {
    /// A frame reaches its peer, unless the link has broken in the meantime.
    Frame {
        from: ShardRef,
        to: HostId,
        /// The link's generation when the frame was sent. Each reconnection starts a new generation.
        generation: u64,
        header: Bytes,
        payload: Bytes,
    },
    /// The sender notices that its link is broken.
    LinkLost {
        /// The shard that opened the link.
        from: ShardRef,
        to: HostId,
        /// The link's generation when it broke. The event is ignored if the link has reconnected since.
        generation: u64,
    },
    /// A shard dials a peer.
    Dial {
        from: ShardRef,
        /// The daemon incarnation of `from`.
        process: u64,
        to: HostId,
    },
    /// A disk executes one queued order.
    Disk {
        disk: DiskId,
        /// The daemon incarnation that issued the order.
        process: u64,
    },
    /// The engine's timer fires, unless it has been rescheduled.
    Timer {
        at: ShardRef,
        /// Timer ID, used to ignore outdated timers.
        number: u64,
    },
    /// A shard takes the oldest item from the queue of one sender.
    Mail {
        from: Sender,
        to: ShardRef,
        /// The daemon incarnation whose shard has the queue.
        process: u64,
    },
    /// A shard reads what a client has sent during its pause.
    Readable {
        host: HostId,
        connection: ConnectionId,
    },
    /// A host polls the control plane for a newer map.
    PollMap {
        host: HostId,
        /// The daemon incarnation that polls.
        process: u64,
    },
    /// A host receives the latest map that its engine requested, if it can reach the control plane.
    FetchMap {
        at: ShardRef,
        /// The daemon incarnation that made the request.
        process: u64,
    },
    /// A call arrives at the control plane, or fails for lack of a majority.
    Call(Box<Call>),
    /// The control plane's reply reaches the caller.
    Answer(Box<Call>, Box<CallReply>),
    Procedure(ProcedureEvent),
    /// The director evaluates the hosts and the cluster map.
    RunDirector,
    /// A client's bytes reach its gateway.
    ToServer {
        connection: ConnectionId,
        /// An arbitrary part of the byte stream.
        bytes: Bytes,
    },
    /// A gateway's bytes reach its client.
    ToClient {
        connection: ConnectionId,
        /// An arbitrary part of the byte stream.
        bytes: Bytes,
    },
    /// The client notices that its connection is closed.
    Hangup(ConnectionId),
    /// The gateway notices that the client's connection is closed.
    ClientGone(ConnectionId),
    /// A client performs its next action.
    ClientTurn {
        client: usize,
    },
    /// The operator continues to take or read a snapshot, or begins something new.
    SnapshotTurn,
    /// The guests of a flood send their next requests.
    FloodTurn,
    /// A daemon tries again to open a disk.
    Attach {
        disk: DiskId,
        /// The daemon incarnation that tries.
        process: u64,
    },
    /// A daemon opens a failed disk again.
    Reopen {
        disk: DiskId,
        process: u64,
    },
    /// A random fault is injected.
    Fault,
    /// A fault ends.
    Heal(Healing),
}

/// Pending events ordered by time, together with the simulated clock.
#[derive(Debug, Default)]
pub struct Queue {
    /// The events are boxed, because the tree moves its values at each change.
    events: BTreeMap<(Time, u64), Box<Event>>,
    next: u64,
    now: Time,
}

impl Queue {
    /// Returns the current simulated time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Schedules an event. A time in the past is treated as the current time.
    pub fn at(&mut self, at: Time, event: Event) {
        self.next += 1;
        self.events.insert((at.max(self.now), self.next), Box::new(event));
    }

    /// Schedules an event after a delay.
    pub fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.now + delay, event);
    }

    /// Removes the next event and advances the clock to it. If no event is due by `until`, advances the clock
    /// to `until` and returns `None`.
    pub fn next(&mut self, until: Time) -> Option<Event> {
        match self.events.first_entry() {
            Some(first) if first.key().0 <= until => {
                self.now = first.key().0;
                Some(*first.remove())
            }
            _ => {
                self.now = self.now.max(until);
                None
            }
        }
    }
}
