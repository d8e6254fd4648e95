//! Starts the procedures for reservations, and carries their notices to the gateways.

use super::{Acted, Caller, ProcedureEvent, ProcedureId};
use crate::event::Event;
use crate::failure::Failure;
use crate::world::World;
use holdfast_cluster::Requester;
use holdfast_engine::Input;
use holdfast_procedures::reservation::{
    ClearReservations, NOTICE_TIMEOUT, Notice, Notify, ServeReservations, SettleOrphans,
};
use holdfast_types::{HostId, ReservationRequest};

impl World {
    pub(crate) fn serve_reservations(&mut self, host: HostId, from: Requester, request: ReservationRequest) {
        let procedure = ServeReservations::new(self.local_time(host), from, request);
        self.spawn(host, procedure, World::send_notice, move |world, input| world.input(host, input));
    }

    /// Starts the procedure that clears the shared volume's reservations. Returns `None` if the run has no shared volume.
    pub(crate) fn clear_reservations(&mut self, host: HostId) -> Option<ProcedureId> {
        let procedure = ClearReservations::new(host, self.shared.volume?);
        Some(self.spawn(host, procedure, World::send_notice, |_, _| Ok(())))
    }

    pub(crate) fn settle_orphans(&mut self, host: HostId) {
        self.spawn(host, SettleOrphans::new(host), World::send_notice, |_, never| match never {});
    }

    fn send_notice(&mut self, id: ProcedureId, Notify(to, notice, reply): Notify) -> Acted {
        self.soon(ProcedureEvent::Notice { caller: (id, reply), to, notice });
        self.queue.after(NOTICE_TIMEOUT, Event::Procedure(ProcedureEvent::Answer(id, reply.with(false))));
        Ok(None)
    }

    /// Gives a notice of changed reservations to the engines, once the host has the map with that change.
    pub(super) fn take_notice(
        &mut self,
        caller: Caller<bool>,
        to: HostId,
        notice: Notice,
    ) -> Result<(), Failure> {
        let map = self.local_map(to);
        if !self.hosts[&to].is_running() || !self.has_path(caller.0.host, to) {
            self.answer(caller, false);
        } else if map.version >= notice.version {
            self.input(to, Input::Map(map))?;
            notice.into_input().map_or(Ok(()), |input| self.input(to, input))?;
            self.answer(caller, true);
        } else if self.is_in_progress(caller.0) {
            self.soon(ProcedureEvent::Notice { caller, to, notice });
        }
        Ok(())
    }
}
