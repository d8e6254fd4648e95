//! Keeps the open orders and the timer of a procedure.
//!
//! After each input, a procedure names everything that its state waits for. An order starts when it is first named,
//! and is cancelled when it is no longer named. A state therefore stores no tickets, and never sees the late answer
//! to a cancelled order.

use crate::{Answer, Order, Output, Proposed, Reply, Ticket};
use alloc::{boxed::Box, collections::VecDeque, sync::Arc, vec::Vec};
use core::task::{Poll, ready};
use core::{any::Any, marker::PhantomData};
use holdfast_cluster::{ClusterMap, Command, ProposeError};
use holdfast_types::{Duration, Time};

/// Delay between the attempts of an order that must eventually succeed.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The ticket with which orders are compared. No started order has it.
const NO_TICKET: Ticket = Ticket(0);

/// A state machine that ends with an outcome.
pub trait Procedure {
    type Action: Clone + PartialEq;
    type Outcome;

    /// Makes every transition that is possible now.
    fn advance(&mut self, cx: &mut Context<'_, Self::Action>) -> Poll<Self::Outcome>;
}

/// A procedure in progress.
pub struct Running<P: Procedure> {
    procedure: P,
    /// The calls in the order in which they were last named. A round that repeats this order finds each at the front.
    calls: VecDeque<Call<P::Action>>,
    last_ticket: Ticket,
    timer: Option<Time>,
}

struct Call<A> {
    order: Order<A>,
    state: CallState,
    is_awaited: bool,
}

enum CallState {
    DueAt(Time),
    Started(Ticket),
    Answered(Box<dyn Any + Send>),
}

impl<P: Procedure> Running<P> {
    pub fn new(procedure: P) -> Self {
        Self { procedure, calls: VecDeque::new(), last_ticket: NO_TICKET, timer: None }
    }

    /// Advances the procedure. Call this at the start, for each answer, for each new map of the host, and at
    /// [`Running::next_timer`]. An outcome ends the procedure, and cancels its open orders.
    pub fn handle(
        &mut self,
        now: Time,
        map: &ClusterMap,
        answer: Option<Answer>,
        out: &mut Vec<Output<P::Action>>,
    ) -> Option<P::Outcome> {
        // A call is an order that the procedure awaits, and its ticket pairs it with the answer.
        if let Some(Answer(ticket, answer)) = answer
            && let Some(call) = self
                .calls
                .iter_mut()
                .find(|call| matches!(call.state, CallState::Started(open) if open == ticket))
        {
            call.state = CallState::Answered(answer);
        }

        let mut cx = Context {
            now,
            map,
            calls: &mut self.calls,
            last_ticket: &mut self.last_ticket,
            starts: Vec::new(),
            timer: Time::NEVER,
        };
        if let Poll::Ready(outcome) = self.procedure.advance(&mut cx) {
            return Some(outcome);
        }

        // Cancel and forget the calls that the procedure no longer awaits.
        let Context { timer, starts, .. } = cx;
        self.calls.retain_mut(|call| {
            if let CallState::Started(ticket) = &call.state
                && !call.is_awaited
            {
                out.push(Output::Cancel(*ticket));
            }
            // Keep an awaited call, and clear its mark for the next round.
            core::mem::take(&mut call.is_awaited)
        });

        out.extend(starts);
        self.timer = (timer != Time::NEVER).then_some(timer);
        None
    }

    pub fn next_timer(&self) -> Option<Time> {
        self.timer
    }
}

/// A procedure's view of the time, the map and its orders.
pub struct Context<'a, A> {
    pub(crate) now: Time,
    /// The host's own map, which may be stale.
    pub(crate) map: &'a ClusterMap,
    calls: &'a mut VecDeque<Call<A>>,
    last_ticket: &'a mut Ticket,
    starts: Vec<Output<A>>,
    timer: Time,
}

impl<A: Clone + PartialEq> Context<'_, A> {
    pub(crate) fn wait_until(&mut self, time: Time) -> Poll<()> {
        if self.now >= time {
            return Poll::Ready(());
        }
        self.timer = self.timer.min(time);
        Poll::Pending
    }

    /// Returns true after the deadline. Before it, sets the timer.
    pub(crate) fn has_passed(&mut self, deadline: Time) -> bool {
        self.wait_until(deadline).is_ready()
    }

    /// Returns an order's answer, once. Starts the order unless an equal one is open.
    fn ask<T: Any>(&mut self, make: impl Fn(Reply<T>) -> Order<A>) -> Poll<T> {
        let order = make(Reply(NO_TICKET, PhantomData));
        let index = self.calls.iter().position(|call| call.order == order);
        let open = index.and_then(|index| self.calls.remove(index));
        let state = match open.map_or(CallState::DueAt(self.now), |call| call.state) {
            CallState::Answered(answer) => {
                return Poll::Ready(*answer.downcast().expect("the order's own reply made the answer"));
            }
            CallState::DueAt(at) if self.has_passed(at) => {
                self.last_ticket.0 += 1;
                let ticket = *self.last_ticket;
                self.starts.push(Output::Start(ticket, make(Reply(ticket, PhantomData))));
                CallState::Started(ticket)
            }
            state => state,
        };
        self.calls.push_back(Call { order, state, is_awaited: true });
        Poll::Pending
    }

    /// Repeats an order until `accept` takes its answer.
    pub(crate) fn ask_until<T: Any, U>(
        &mut self,
        make: impl Fn(Reply<T>) -> Order<A>,
        accept: impl FnOnce(T) -> Option<U>,
    ) -> Poll<U> {
        if let Some(accepted) = accept(ready!(self.ask(&make))) {
            return Poll::Ready(accepted);
        }
        let order = make(Reply(NO_TICKET, PhantomData));
        let at = self.now + RETRY_DELAY;
        self.calls.push_back(Call { order, state: CallState::DueAt(at), is_awaited: true });
        self.timer = self.timer.min(at);
        Poll::Pending
    }

    pub(crate) fn act<T: Any>(&mut self, action: impl Fn(Reply<T>) -> A) -> Poll<T> {
        self.ask(|reply| Order::Act(action(reply)))
    }

    /// Waits for an action, but not beyond the deadline.
    pub(crate) fn act_before<T: Any>(&mut self, deadline: Time, action: fn(Reply<T>) -> A) -> Poll<()> {
        if self.has_passed(deadline) { Poll::Ready(()) } else { self.act(action).map(drop) }
    }

    pub(crate) fn propose_once(&mut self, command: Command) -> Poll<Proposed> {
        self.ask(|reply| Order::Propose(Box::new(command.clone()), reply))
    }

    /// Repeats a proposal until it is accepted or rejected. The command must tolerate being applied twice.
    pub(crate) fn propose(&mut self, command: Command) -> Poll<Proposed> {
        let is_decided =
            |result: &Proposed| !matches!(result, Err(ProposeError::Unavailable | ProposeError::Unknown));
        self.ask_until(
            |reply| Order::Propose(Box::new(command.clone()), reply),
            |it| is_decided(&it).then_some(it),
        )
    }

    /// Returns a map with all committed commands, waiting for a quorum if necessary.
    pub(crate) fn newest_map(&mut self) -> Poll<Arc<ClusterMap>> {
        self.ask_until(|reply| Order::ReadMap { is_patient: true, reply }, |map| map)
    }

    /// Updates the host's map if there is a quorum.
    pub(crate) fn refresh_map(&mut self) -> Poll<()> {
        self.ask(|reply| Order::ReadMap { is_patient: false, reply }).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits for an action until time 10, and tries it again from time 20.
    struct TryTwice;

    impl Procedure for TryTwice {
        type Action = Reply<bool>;
        type Outcome = bool;

        fn advance(&mut self, cx: &mut Context<'_, Reply<bool>>) -> Poll<bool> {
            if cx.has_passed(Time(10)) {
                ready!(cx.wait_until(Time(20)));
            }
            cx.act(|reply| reply)
        }
    }

    #[test]
    fn an_order_starts_once_and_its_answer_is_ignored_after_it_was_cancelled() {
        let mut running = Running::new(TryTwice);
        let map = ClusterMap::default();
        let mut out = Vec::new();
        for (now, timer) in [(0, Some(10)), (5, Some(10)), (10, Some(20)), (20, None)] {
            assert_eq!(running.handle(Time(now), &map, None, &mut out), None);
            assert_eq!(running.next_timer(), timer.map(Time));
        }
        let [
            Output::Start(_, Order::Act(first)),
            Output::Cancel(cancelled),
            Output::Start(_, Order::Act(second)),
        ] = out[..]
        else {
            panic!("{out:?}")
        };
        assert_eq!(first.0, cancelled);
        assert_eq!(running.handle(Time(21), &map, Some(first.with(false)), &mut out), None);
        assert_eq!(running.handle(Time(22), &map, Some(second.with(true)), &mut out), Some(true));
    }
}
