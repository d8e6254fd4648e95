//! Contains a broken invariant of the replication (docs/design/copies.md#broken-invariants).
//!
//! The local copy and its owner halt, and the host asks for a new epoch. If the other copies can activate that epoch, they
//! drop the halted copy like any that does not answer. Otherwise the segment stalls. The cluster map shows either outcome,
//! so an alarm follows. A halted copy stays a member of its segment, and nothing frees it.

use crate::Engine;
use crate::io::{EngineEvent, Output, Outputs};
use holdfast_cluster::SingleCommand;
use holdfast_replication::{Owner, Replica, ReplicationEvent};
use holdfast_types::{GrantReason, SegmentCommand, SegmentKey, Time};

impl Engine {
    /// Passes on an event of an owner or a replica. A breach in either halts both.
    pub(super) fn replication_event(
        &mut self,
        now: Time,
        segment: SegmentKey,
        event: ReplicationEvent,
        out: &mut Outputs,
    ) {
        if let ReplicationEvent::Breached { replica: copy, .. } = event {
            self.with_replica(now, (segment, copy.disk), out, |replica, _| replica.halt());

            // Keep the halted owner. The next map would otherwise start a second one in the same epoch.
            if self.copies.owners.get(&segment).is_some_and(|owned| owned.disk == copy.disk) {
                self.with_owner(now, segment, out, Owner::halt);
            }
        }
        out.push(Output::Event(EngineEvent::Replication { segment, event }));
    }

    /// Returns a grant that ends the active epoch, if that epoch relies on a copy that a breach has halted.
    pub(super) fn breach_report(&self, segment: SegmentKey, replica: &Replica) -> Option<SingleCommand> {
        let breached_in = replica.breached_in()?;
        let info = self.map.segments.get(&segment.segment)?;
        let grant = &info.granted;

        // A pending grant needs no help, because the leader replaces it if it stalls.
        let is_active = info.active.epoch == grant.epoch;
        let relies_on_copy = grant.epoch <= breached_in && grant.set.contains(&replica.me());
        if !is_active || !relies_on_copy {
            return None;
        }

        let successor = self.owner_candidates(info).next().filter(|_| grant.owner == self.config.host);
        let owner = self.map.hosts.get(&successor.unwrap_or(grant.owner))?;
        Some(SingleCommand::Segment(SegmentCommand::Grant {
            segment,
            expect: grant.epoch,
            owner: owner.id,
            owner_incarnation: owner.incarnation,
            set: grant.set.clone(),
            reason: GrantReason::Takeover,
        }))
    }
}
