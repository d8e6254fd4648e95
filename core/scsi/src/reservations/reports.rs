//! PERSISTENT RESERVE IN, which reports the keys, the reservation and the target's capabilities.
//!
//! Source: SPC-4 6.15.

use super::Reservations;
use crate::{Cdb, Context, RunningTask, Status, Step, StepResult, vpd::name_string};
use alloc::{vec, vec::Vec};
use holdfast_types::{ReservationRequest, ReservationType};

const READ_KEYS: u8 = 0;
const READ_RESERVATION: u8 = 1;
const REPORT_CAPABILITIES: u8 = 2;

/// A PERSISTENT RESERVE IN that is waiting for the current state.
#[derive(Debug)]
pub struct Report {
    cdb: Cdb,
    port: u16,
}

pub(crate) fn reserve_in(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    let task = RunningTask::Report(Report { cdb: *cdb, port: cx.unit.port });
    Ok(Step::Reservations { request: ReservationRequest::Refresh, task })
}

impl Report {
    pub(crate) fn answer(self, state: &Reservations) -> Step {
        //= SPC-2 5.5.1
        if state.reserve6_holder().is_some() {
            return Step::status(Status::ReservationConflict);
        }
        let list = |body: Vec<u8>| {
            [&state.generation.to_be_bytes()[..], &(body.len() as u32).to_be_bytes(), &body].concat()
        };
        let data = match self.cdb.service_action() {
            READ_KEYS => {
                list(state.registrations.values().flat_map(|entry| entry.key.0.to_be_bytes()).collect())
            }
            READ_RESERVATION => list(reservation(state)),
            REPORT_CAPABILITIES => capabilities(state),
            _ => list(full_status(state, self.port)),
        };
        Step::data(data, usize::from(self.cdb.u16(7)))
    }
}

//= SPC-4 6.15.3
fn reservation(state: &Reservations) -> Vec<u8> {
    let Some((key, kind)) = state.reservation_key().zip(state.kind()) else { return Vec::new() };
    [key.0.to_be_bytes(), [0, 0, 0, 0, 0, kind as u8, 0, 0]].concat()
}

//= SPC-4 6.15.4
fn capabilities(state: &Reservations) -> Vec<u8> {
    // CRH: RESERVE (6) follows SPC-4 5.13.3. ATP_C and PTPL_C: ALL_TG_PT and APTPL are accepted.
    let supported = 0x10 | 0x04 | 0x01;
    // TMV: the mask of types is valid. ALLOW COMMANDS 011b: Write Exclusive allows MODE SENSE and similar commands.
    let flags = 0x80 | 0x30 | u8::from(state.persist);
    let [low, high] =
        ReservationType::ALL.iter().fold(0u16, |mask, kind| mask | (1 << *kind as u8)).to_le_bytes();
    vec![0, 8, supported, flags, low, high, 0, 0]
}

//= SPC-4 6.15.5
fn full_status(state: &Reservations, port: u16) -> Vec<u8> {
    let mut data = Vec::new();
    for (nexus, registration) in &state.registrations {
        let held = state.kind().filter(|_| state.is_holder(nexus));
        let flags = (u8::from(registration.all_ports) << 1) | u8::from(held.is_some());
        let name = name_string(nexus);
        data.extend(registration.key.0.to_be_bytes());
        data.extend([0, 0, 0, 0, flags, held.map_or(0, |kind| kind as u8), 0, 0, 0, 0]);
        data.extend(port.to_be_bytes());
        data.extend((name.len() as u32 + 4).to_be_bytes());
        //= SPC-4 7.6.4.6
        // The TransportID of an iSCSI initiator port.
        data.extend([0x45, 0]);
        data.extend((name.len() as u16).to_be_bytes());
        data.extend(name);
    }
    data
}
