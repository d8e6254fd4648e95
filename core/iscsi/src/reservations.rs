//! The effects of other initiators on a session: changed reservations, aborted commands and resets.
//!
//! A command that another initiator aborts ends with TASK ABORTED, so that its initiator need not wait for a timeout.
//! If its request is at the volume, that response waits until the request can no longer take effect.
//!
//! Source: SAM-5 5.6, SPC-4 5.13.11.5.

use crate::full_feature::FullFeature;
use alloc::{sync::Arc, vec::Vec};
use holdfast_scsi::{Reservations, Response, SenseCode, Status};
use holdfast_types::{Exports, SessionOutput};

impl FullFeature {
    pub(crate) fn reservations_changed(
        &mut self,
        new: &Arc<Reservations>,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        let Some(target) = &mut self.target else { return };
        let seen = target.reservations.version();
        target.reservations = new.clone();
        new.raise_since(&target.nexus, seen, &mut target.attentions);
        if new.aborted_since(&target.nexus, seen) {
            for (tag, about) in self.tasks.preempt() {
                self.respond(tag, about, Response::status(Status::TaskAborted), out);
            }
            self.tasks.report_aborts(out);
            self.start_queued(exports, out);
        }
    }

    //= SAM-5 6.3.3
    pub(crate) fn raise_reset(&mut self) {
        if let Some(target) = &mut self.target {
            target.attentions.raise(SenseCode::DEVICE_RESET);
        }
    }
}
