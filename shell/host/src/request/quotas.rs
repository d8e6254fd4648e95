//! Limits the requests of each token below the role admin, so that no such token can take the host from the others.
//!
//! A request holds a ticket until its response has been sent, which bounds the memory for a client that does not
//! read. A query also waits for a turn, which bounds the work on this host and on the hosts that it asks.

use super::routes::Work;
use crate::callers::Caller;
use bytes::Bytes;
use holdfast_api::{ApiError, ErrorKind};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, oneshot};

/// Maximum number of a token's open requests on a host, including streams and VM consoles.
const MAX_OPEN_REQUESTS: usize = 64;
/// Number of a token's queries that a host works on at once. Each of these slots is called a turn.
const TURNS: u32 = 8;
/// Ratio of a turn's pause after a query to the query's computing time. A token's turns together get half of the thread.
const REST_FACTOR: u32 = 2 * TURNS - 1;
/// Maximum pause after a query. A limit is needed because a stall of the whole process counts as computing time.
const MAX_REST: Duration = Duration::from_secs(30);

/// The turns of a token. Every ticket holds a reference, so the references count the open requests.
struct Account {
    turns: Arc<Semaphore>,
}

/// The accounts that are in use, by [`Caller::account`].
#[derive(Default)]
pub struct Quotas(Mutex<BTreeMap<String, Arc<Account>>>);

/// The admission of one request. An admin's ticket has no account.
#[derive(Default)]
pub struct Ticket(Option<Arc<Account>>);

impl Quotas {
    pub(crate) fn admit(&self, caller: &Caller) -> Result<Ticket, ApiError> {
        let ticket = self.admit_always(caller);
        // The table holds a reference too.
        if ticket.0.as_ref().is_some_and(|account| Arc::strong_count(account) - 1 > MAX_OPEN_REQUESTS) {
            let what = format!("{} has {MAX_OPEN_REQUESTS} open requests on this host", caller.who);
            return Err(ApiError::new(ErrorKind::TooManyRequests, what)
                .hint("close streams or browser tabs, or give each client its own token"));
        }
        Ok(ticket)
    }

    /// Admits a request beyond the limit. The thief of a cookie must not be able to prevent the logout.
    pub fn admit_always(&self, caller: &Caller) -> Ticket {
        if caller.is_admin() {
            return Ticket::default();
        }
        let mut accounts = self.0.lock();
        accounts.retain(|_, account| Arc::strong_count(account) > 1 || Arc::strong_count(&account.turns) > 1);
        let new = || Arc::new(Account { turns: Arc::new(Semaphore::new(TURNS as usize)) });
        Ticket(Some(accounts.entry(caller.account()).or_insert_with(new).clone()))
    }
}

impl Ticket {
    /// Runs `work` in one of the token's turns, and then blocks that turn for at least `min_rest`. The work keeps its turn
    /// if the client disconnects, because other threads and hosts would continue their parts of it.
    pub async fn run<T: Send + 'static>(&self, mut work: Work<T>, min_rest: Duration) -> Result<T, ApiError> {
        let Some(account) = &self.0 else { return work.await };
        let turn = account.turns.clone().acquire_owned().await;
        let (done, result) = oneshot::channel();
        tokio::spawn(async move {
            let mut busy = Duration::ZERO;
            let measured = poll_fn(|context| {
                let began = Instant::now();
                let polled = work.as_mut().poll(context);
                busy += began.elapsed();
                polled
            });
            // The client may be gone; ignore the error.
            let _ = done.send(measured.await);
            tokio::time::sleep((busy * REST_FACTOR).min(MAX_REST).max(min_rest)).await;
            drop(turn);
        });
        result.await.map_err(|_| ApiError::new(ErrorKind::Internal, "the request ended without a result"))?
    }

    /// Returns `body` as bytes that keep this ticket until they have been sent.
    pub(crate) fn attach_to(self, body: Vec<u8>) -> Bytes {
        struct Unsent {
            body: Vec<u8>,
            _ticket: Ticket,
        }
        impl AsRef<[u8]> for Unsent {
            fn as_ref(&self) -> &[u8] {
                &self.body
            }
        }
        Bytes::from_owner(Unsent { body, _ticket: self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsent_responses_count_against_their_own_token_only() {
        let quotas = Quotas::default();
        let admit = |token: &str| quotas.admit(&Caller { token: Some(token.into()), ..Caller::default() });
        let mut unsent =
            Vec::from_iter((0..MAX_OPEN_REQUESTS).map(|_| admit("a").unwrap().attach_to(vec![1])));
        assert!(admit("a").is_err() && admit("b").is_ok());
        unsent.pop();
        assert!(admit("a").is_ok());
    }
}
