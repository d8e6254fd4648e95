//! Handles initiators that request a volume that the local cluster map lacks.
//!
//! A new volume may reach the local map a few milliseconds after its creation was confirmed. Some initiators
//! never retry a login after "no such target". The engine therefore first fetches the newest map from the
//! control plane. A volume is refused only if a map at least as recent as the query lacks it. The query waits
//! while the control plane has no majority.
//!
//! At most one refresh is in flight, and it serves all queries that arrived before it started. This bounds
//! the control plane load from clients that request nonexistent names.

use crate::Engine;
use crate::io::{Output, Outputs};
use alloc::collections::BTreeSet;
use holdfast_types::{ConnectionId, Time};

/// Sessions that wait for a refresh of the cluster map.
#[derive(Default)]
pub struct VolumeLookups {
    /// Sessions served by the refresh in flight, or `None` if there is no refresh.
    in_flight: Option<BTreeSet<ConnectionId>>,
    /// Sessions that wait for the next refresh.
    next: BTreeSet<ConnectionId>,
}

impl Engine {
    /// Queues a session for the next map refresh, and starts it if none is in flight.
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

    /// Resumes the sessions that waited for the finished refresh. Sessions that are still unresolved request
    /// another.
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
    use crate::shards::ShardId;
    use alloc::vec;
    use holdfast_types::{ConnectionId, ProcessIncarnation, Time};

    const FOUND: Input = Input::MapRefreshDone { shard: ShardId(0), found: true };
    const NO_MAJORITY: Input = Input::MapRefreshDone { shard: ShardId(0), found: false };

    #[test]
    fn a_volume_that_was_just_created_is_found_and_served() {
        let mut engine = engine();
        feed(&mut engine, vec![map(&[]), Input::Started(ProcessIncarnation(1))], CLIENT);
        assert_eq!(feed(&mut engine, login_on(CLIENT), CLIENT).0.len(), 18, "the greeting only");
        assert!(engine.wants_input(CLIENT), "its end would be noticed");
        let (bytes, closed) = feed(&mut engine, vec![map(&["demo"]), FOUND], CLIENT);
        assert_eq!((reply_type(&bytes), closed), (3, false), "NBD_REP_INFO");
    }

    #[test]
    fn no_volume_is_reported_as_missing_without_a_quorum() {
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
