//! Initiators that ask for what this node's map does not have. It may be some milliseconds older than the answer to whoever
//! made the volume, and there are initiators that never repeat a login after "no such target". So control is asked for
//! the newest map first: a volume is refused only when a map as new as the question has none. Without a majority of
//! control such a question waits.
//!
//! One look is under way at a time, for all who asked before it began, so that whoever asks for names that do not exist
//! costs control no more than that.

use crate::Engine;
use crate::io::{Output, Outputs};
use alloc::collections::BTreeSet;
use holdfast_types::{ConnectionId, Time};

/// Sessions with a question.
#[derive(Default)]
pub struct VolumeLookups {
    /// They asked before the look that is under way began.
    in_flight: Option<BTreeSet<ConnectionId>>,
    /// The next look is for these.
    next: BTreeSet<ConnectionId>,
}

impl Engine {
    /// A session asks.
    pub(crate) fn request_map_refresh(&mut self, connection: ConnectionId, out: &mut Outputs) {
        self.lookups.next.insert(connection);
        self.start_map_refresh(out);
    }

    fn start_map_refresh(&mut self, out: &mut Outputs) {
        if self.lookups.in_flight.is_none() && !self.lookups.next.is_empty() {
            self.lookups.in_flight = Some(core::mem::take(&mut self.lookups.next));
            out.push(Output::RefreshMap);
        }
    }

    /// The look has ended. Whom it did not help asks again.
    pub(crate) fn map_refresh_done(&mut self, now: Time, found: bool, out: &mut Outputs) {
        for connection in self.lookups.in_flight.replace(BTreeSet::new()).unwrap_or_default() {
            self.session_map_refresh_done(now, connection, found, out);
        }
        self.lookups.in_flight = None;
        self.start_map_refresh(out);
    }
}

#[cfg(test)]
mod tests {
    use crate::io::{Input, Output, Outputs};
    use crate::route::early::tests::{CLIENT, engine, feed, login_on, map, reply_type};
    use alloc::vec;
    use holdfast_types::{ConnectionId, ProcessIncarnation, Time};

    const FOUND: Input = Input::MapRefreshDone { found: true };
    const NO_MAJORITY: Input = Input::MapRefreshDone { found: false };

    #[test]
    fn a_volume_that_was_made_a_moment_ago_is_looked_for_and_served() {
        let mut engine = engine();
        feed(&mut engine, vec![map(&[]), Input::Started(ProcessIncarnation(1))], CLIENT);
        assert_eq!(feed(&mut engine, login_on(CLIENT), CLIENT).0.len(), 18, "the greeting only");
        assert!(engine.wants_input(CLIENT), "its end would be noticed");
        let (bytes, closed) = feed(&mut engine, vec![map(&["demo"]), FOUND], CLIENT);
        assert_eq!((reply_type(&bytes), closed), (3, false), "NBD_REP_INFO");
    }

    #[test]
    fn without_a_majority_of_control_nothing_is_said_to_be_missing() {
        let mut engine = engine();
        feed(&mut engine, vec![map(&["other"]), Input::Started(ProcessIncarnation(1))], CLIENT);
        feed(&mut engine, login_on(CLIENT), CLIENT);
        assert_eq!(feed(&mut engine, vec![NO_MAJORITY, NO_MAJORITY], CLIENT), (vec![], false));
        assert_eq!(reply_type(&feed(&mut engine, vec![FOUND], CLIENT).0), 1 << 31 | 6, "NBD_REP_ERR_UNKNOWN");
    }

    #[test]
    fn a_single_refresh_is_in_flight_and_serves_only_earlier_queries() {
        let mut engine = engine();
        feed(&mut engine, vec![map(&[]), Input::Started(ProcessIncarnation(1))], CLIENT);
        let looks = |out: &Outputs| out.iter().filter(|o| matches!(o, Output::RefreshMap)).count();
        let mut out = Outputs::new();
        let late = ConnectionId(2);
        for input in login_on(CLIENT).into_iter().chain(login_on(late)) {
            engine.handle(Time(1), input, &mut out);
        }
        assert_eq!(looks(&out), 1);
        let mut out = Outputs::new();
        engine.handle(Time(1), FOUND, &mut out);
        assert_eq!(looks(&out), 1, "the next one, for who came after the first began");
        let told = |o: &Output| match o {
            Output::SessionSend { connection, .. } => Some(*connection),
            _ => None,
        };
        assert_eq!(out.iter().filter_map(told).collect::<vec::Vec<_>>(), [CLIENT]);
        assert_eq!(reply_type(&feed(&mut engine, vec![FOUND], late).0), 1 << 31 | 6);
    }
}
