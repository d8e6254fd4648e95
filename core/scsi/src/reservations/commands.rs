//! PERSISTENT RESERVE OUT, RESERVE (6) and RELEASE (6). These commands are only parsed here. The gateway's copy
//! of the state may be old, so the control plane decides whether they conflict.
//!
//! REGISTER AND MOVE, SPEC_I_PT, and reservations of extents or for third parties are not supported.
//!
//! Source: SPC-4 6.16; SPC-2 7.17, 7.22.

use crate::{Cdb, Context, DataTask, RunningTask, Sense, SenseCode, Step, StepResult};
use alloc::vec::Vec;
use bytes::{Buf, Bytes};
use holdfast_types::{ReservationChange as Change, ReservationKey, ReservationRequest, ReservationType};

const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const RELEASE: u8 = 2;
const CLEAR: u8 = 3;
const PREEMPT: u8 = 4;
const PREEMPT_AND_ABORT: u8 = 5;

const LIST_BYTES: u32 = 24;
const SPEC_I_PT: u8 = 0x08;
const ALL_TG_PT: u8 = 0x04;
const APTPL: u8 = 0x01;
const WRONG_LIST_LENGTH: Sense = Sense::illegal(SenseCode::PARAMETER_LIST_LENGTH_ERROR);
pub(crate) const INVALID_TYPE: Sense = Sense::cdb_field(2, None);

/// A PERSISTENT RESERVE OUT that is waiting for its parameter list.
#[derive(Debug)]
pub struct ReserveOut {
    cdb: Cdb,
}

/// Handles PERSISTENT RESERVE OUT. Even if the parameter list is too long, its start is read, because the flags there
/// decide which error is reported.
pub(crate) fn reserve_out(cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    if cdb.u32(5) < LIST_BYTES {
        return Err(WRONG_LIST_LENGTH);
    }
    Ok(Step::NeedData { bytes: LIST_BYTES, task: DataTask::ReserveOut(ReserveOut { cdb: *cdb }) })
}

impl ReserveOut {
    //= SPC-4 6.16.3
    pub(crate) fn data(self, data: Vec<Bytes>) -> StepResult {
        let list: [u8; LIST_BYTES as usize] = data.concat().try_into().map_err(|_| WRONG_LIST_LENGTH)?;
        let [key, action_key] = [0, 8].map(|at| ReservationKey((&list[at..]).get_u64()));
        let flags = list[20];

        if flags & SPEC_I_PT != 0 {
            return Err(Sense::parameter_field(20));
        }
        if self.cdb.u32(5) != LIST_BYTES {
            return Err(WRONG_LIST_LENGTH);
        }

        // The upper half of this byte is the scope, which must be zero.
        let kind = ReservationType::ALL.into_iter().find(|kind| *kind as u8 == self.cdb.byte(2));
        Ok(submit(match self.cdb.service_action() {
            RESERVE => Change::Reserve { key, kind: kind.ok_or(INVALID_TYPE)? },
            RELEASE => Change::Release { key, kind },
            CLEAR => Change::Clear { key },
            PREEMPT => Change::Preempt { key, victim: action_key, kind, abort: false },
            PREEMPT_AND_ABORT => Change::Preempt { key, victim: action_key, kind, abort: true },
            // The table of commands leaves only REGISTER, and REGISTER AND IGNORE EXISTING KEY.
            action => Change::Register {
                key: (action == REGISTER).then_some(key),
                new_key: action_key,
                all_ports: flags & ALL_TG_PT != 0,
                persist: flags & APTPL != 0,
            },
        }))
    }
}

/// The obsolete bits of RESERVE (6) and RELEASE (6) that ask for a third party or an extent.
const THIRD_PARTY_OR_EXTENT: u8 = 0x11;

pub(crate) fn reserve_6(cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    cdb.reject_if_set(1, THIRD_PARTY_OR_EXTENT)?;
    Ok(submit(Change::Reserve6))
}

pub(crate) fn release_6(cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    cdb.reject_if_set(1, THIRD_PARTY_OR_EXTENT)?;
    Ok(submit(Change::Release6))
}

fn submit(change: Change) -> Step {
    Step::Reservations { request: ReservationRequest::Change(change), task: RunningTask::Last }
}
