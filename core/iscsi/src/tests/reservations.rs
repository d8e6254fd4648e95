//! Tests of a session's part in reservations: what it waits for, and what other initiators do to it.

use super::commands::{ABORT_TASK, LUN_RESET, ask_to_manage, managed, sense};
use super::*;
use crate::pdu::response;
use alloc::sync::Arc;
use holdfast_scsi::Reservations;
use holdfast_types::{BlockReply, ReservationChange as Change, ReservationKey, ReservationType};

const OWN: &str = "iqn.2026-11.test:a,i,0x800102030405";
const KEY: ReservationKey = ReservationKey(1);
const KIND: ReservationType = ReservationType::WriteExclusiveRegistrantsOnly;
const REGISTER: Change = Change::Register { key: None, new_key: KEY, all_ports: false, persist: false };
const RESERVE: Change = Change::Reserve { key: KEY, kind: KIND };
const PREEMPT: Change = Change::Preempt { key: KEY, victim: KEY, kind: Some(KIND), abort: true };
const FENCED: [(&str, Change); 4] = [(OWN, REGISTER), (OWN, RESERVE), ("b", REGISTER), ("b", PREEMPT)];

impl Client {
    /// Gives the session the state that results from `history`, and none of the states in between.
    fn learn(&mut self, history: &[(&str, Change)]) {
        let mut state = Reservations::default();
        let mut out = Vec::new();
        for (nexus, change) in history {
            state.apply(state.version() + 1, nexus, *change).expect("the change is valid");
        }
        self.session.reservations_changed(&Arc::new(state), &self.exports, &mut out);
        self.take(out);
    }

    /// Checks that nothing was answered before the pending change `expected`, and completes it.
    pub(super) fn finish_change(&mut self, expected: Change) {
        assert!(self.heard.is_empty() && self.closed.is_none(), "the response waits for {expected:?}");
        let (tag, request) = self.reservation_requests.pop_front().expect("a change is pending");
        assert_eq!(request, ReservationRequest::Change(expected));
        self.complete(tag, Ok(BlockReply::Done));
    }

    fn reset_elsewhere(&mut self, cold: bool) {
        let mut out = Vec::new();
        self.session.unit_reset(cold, &mut out);
        self.take(out);
    }

    /// Returns the task tag and the status of each response.
    fn statuses(&mut self) -> Vec<(u32, u8)> {
        self.heard.drain(..).map(|pdu| (pdu.header.task_tag(), pdu.header.0[3])).collect()
    }
}

#[test]
fn a_victims_commands_stay_aborted_even_if_everything_was_cleared_since() {
    let mut client = Client::logged_in("");
    let write_same_of_many_steps = [0x41, 0, 0, 0, 0, 0, 0, 0x40, 0, 0];
    client.command(1, &write_same_of_many_steps, W, 512, &[7; 512]);
    let (running, _) = client.submitted.pop_front().expect("the first step is at the volume");
    client.command(2, &write(0, 1), W, 512, &[]);
    let transfer = client.next_pdu().header.transfer_tag();
    client.session.set_peer_reading(false, &client.exports, &mut Vec::new());
    client.command(3, &read(0, 1), R, 512, &[]);
    let history = [&FENCED[..], &[("", Change::ForceClear)]].concat();
    client.learn(&history);
    assert_eq!(client.statuses(), [(2, 0x40), (3, 0x40)], "the first command may still take effect");
    assert_eq!(client.given_up, [running]);
    client.data_out(2, transfer, (0, 0, true), &[7; 512]);
    client.complete(running, Ok(BlockReply::Done));
    assert_eq!(client.statuses(), [(1, 0x40)]);
    assert_eq!((client.submitted.len(), client.session.held_bytes()), (0, 0));

    client.command(4, &[0; 6], 0, 0, &[]);
    assert_eq!(sense(&client.next_pdu()), (6, 0x2a, 5));
    client.command(5, &write(0, 1), W, 512, &[7; 512]);
    client.learn(&history);
    assert_eq!((client.submitted.len(), client.given_up.len()), (1, 1), "an abort takes effect once");
}

#[test]
fn a_reset_is_reported_before_a_conflict_and_replaces_other_attentions() {
    let mut client = Client::logged_in("");
    client.learn(&FENCED);
    client.command(1, &write(0, 1), W, 512, &[7; 512]);
    assert_eq!(client.statuses(), [(1, 0x18)]);
    client.reset_elsewhere(false);
    client.command(2, &write(0, 1), W, 512, &[7; 512]);
    assert_eq!(sense(&client.next_pdu()), (6, 0x29, 3));
    client.command(3, &[0; 6], 0, 0, &[]);
    assert_eq!((client.statuses(), client.submitted.len()), (vec![(3, 0)], 0));
    client.reset_elsewhere(true);
    assert_eq!(client.closed, Some(CloseReason::ColdReset));
}

#[test]
fn an_initiator_that_preempts_its_own_key_gets_the_result() {
    let mut client = Client::logged_in("");
    client.command(1, &[0x5f, 5, 5, 0, 0, 0, 0, 0, 24], W, 24, &[1, 1, 0].map(u64::to_be_bytes).concat());
    client.learn(&[(OWN, REGISTER), (OWN, RESERVE), (OWN, PREEMPT)]);
    client.finish_change(PREEMPT);
    assert_eq!(client.statuses(), [(1, 0)]);
}

#[test]
fn an_abort_and_a_holders_logout_wait_for_their_change() {
    let mut client = Client::logged_in("");
    client.command(1, &[0x16], 0, 0, &[]);
    ask_to_manage(&mut client, ABORT_TASK, 1);
    client.learn(&[(OWN, Change::Reserve6)]);
    client.finish_change(Change::Reserve6);
    assert_eq!((managed(&mut client), client.given_up.len()), (0, 0));
    client.numbered(request::LOGOUT, 2, |_| {}, &[]);
    client.command(3, &write(0, 1), W, 512, &[7; 512]);
    client.finish_change(Change::NexusLoss);
    assert_eq!(client.next_pdu().header.opcode(), response::LOGOUT);
    assert_eq!((client.closed, client.submitted.len()), (Some(CloseReason::Logout), 0));
}

#[test]
fn pending_resets_are_limited_and_a_cold_one_ends_the_session() {
    let mut client = Client::logged_in("");
    (0..17).for_each(|_| ask_to_manage(&mut client, LUN_RESET, NO_TAG));
    assert_eq!((managed(&mut client), client.reservation_requests.len()), (255, 16));
    let mut client = Client::logged_in("");
    ask_to_manage(&mut client, 7, NO_TAG);
    client.finish_change(Change::Reset { cold: true });
    assert_eq!((managed(&mut client), client.closed), (0, Some(CloseReason::ColdReset)));
}
