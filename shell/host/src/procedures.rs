//! Drives the state machines of `holdfast-procedures` with the real clock, consensus and peers.

use crate::Shared;
use crate::rpc::fences;
use futures::future::{BoxFuture, OptionFuture, abortable};
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_data::boot_time;
use holdfast_procedures::{Answer, Order, Output, Procedure, Running};
use std::collections::BTreeMap;
use std::time::Duration;

/// Runs a procedure to its end. `act` performs its actions, and a cancelled action is dropped.
///
/// A procedure is a state machine that starts and cancels orders, each identified by a ticket. It is called again whenever
/// an order finishes, its timer expires or the map changes.
pub async fn drive<'a, P: Procedure>(
    shared: &'a Shared,
    procedure: P,
    act: impl Fn(P::Action) -> BoxFuture<'a, Answer>,
) -> P::Outcome {
    let mut running = Running::new(procedure);
    let mut maps = shared.control.map();
    let mut in_flight = FuturesUnordered::new();
    let mut handles = BTreeMap::new();
    let mut answer = None;

    loop {
        let now = boot_time();
        let map = maps.borrow_and_update().clone();
        let mut outputs = Vec::new();
        if let Some(outcome) = running.handle(now, &map, answer.take(), &mut outputs) {
            return outcome;
        }

        for output in outputs {
            match output {
                Output::Start(ticket, order) => {
                    let (work, handle) = abortable(execute(shared, order, &act));
                    handles.insert(ticket, handle);
                    in_flight.push(async move { (ticket, work.await) });
                }
                Output::Cancel(ticket) => {
                    if let Some(handle) = handles.remove(&ticket) {
                        handle.abort();
                    }
                }
            }
        }

        let timer = running.next_timer().map(|at| tokio::time::sleep(Duration::from_nanos(at.since(now).0)));
        tokio::select! {
            biased;
            Some((ticket, result)) = in_flight.next() => {
                handles.remove(&ticket);
                answer = result.ok();
            }
            Some(()) = OptionFuture::from(timer) => {}
            Ok(()) = maps.changed() => {}
            // Consensus has ended, so the daemon is about to exit.
            else => std::future::pending().await,
        }
    }
}

fn execute<'a, A>(
    shared: &'a Shared,
    order: Order<A>,
    act: impl Fn(A) -> BoxFuture<'a, Answer>,
) -> BoxFuture<'a, Answer> {
    match order {
        Order::Propose(command, reply) => {
            Box::pin(async move { reply.with(shared.control.propose(*command).await) })
        }
        Order::ReadMap { is_patient, reply } => Box::pin(async move {
            let map = match is_patient {
                true => shared.control.linearizable_map_within(Duration::MAX).await,
                false => shared.control.linearizable_map().await,
            };
            reply.with(map)
        }),
        Order::Fence { owner, target, segments, reply } => {
            Box::pin(
                async move { reply.with(fences::ask_owner(&shared.peers, owner, target, &segments).await) },
            )
        }
        Order::Act(action) => act(action),
    }
}
