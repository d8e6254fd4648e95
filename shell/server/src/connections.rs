//! The connections of a listener, and the choice of the one that makes room for a new connection.
//!
//! A new connection is a stranger's until it has sent a token. A full listener therefore always makes room, unless
//! admins hold all connections. The address or token with the most connections loses its oldest.

use crate::http::{ClientAddress, MAX_CONNECTIONS};
use crate::lifetime::Lifetime;
use axum::Router;
use axum::http::Request;
use holdfast_api::endpoint::Role;
use holdfast_control::access::Caller;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::task::AbortHandle;

/// Number of connections that viewers and operators must leave to clients that have not sent their token yet.
const KEPT_FOR_NEWCOMERS: usize = MAX_CONNECTIONS / 4;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Stranger(Option<IpAddr>),
    /// A viewer or an operator, by [`Caller::account`].
    Account(String),
    Admin,
}

type Identified = (Holder, Option<Lifetime>);

/// The last authenticated caller on a connection.
#[derive(Clone, Default)]
pub(crate) struct LastCaller(Arc<Mutex<Option<Identified>>>);

impl LastCaller {
    pub(crate) fn set(&self, caller: &Caller, lifetime: Option<Lifetime>) {
        let holder =
            if caller.role == Role::Admin { Holder::Admin } else { Holder::Account(caller.account()) };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((holder, lifetime));
    }

    /// Returns `None` also after a revocation, so that a stolen token cannot keep its connections.
    fn holder(&self) -> Option<Holder> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (holder, lifetime) = last.as_ref()?;
        lifetime.as_ref().is_none_or(Lifetime::is_valid).then(|| holder.clone())
    }
}

/// A router that tells each request about its connection.
pub(crate) struct ConnectionService {
    router: TowerToHyperService<Router>,
    from: Option<ClientAddress>,
    caller: LastCaller,
}

impl Service<Request<Incoming>> for ConnectionService {
    type Response = axum::response::Response;
    type Error = std::convert::Infallible;
    type Future = <TowerToHyperService<Router> as Service<Request<Incoming>>>::Future;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        request.extensions_mut().insert(self.caller.clone());
        if let Some(from) = self.from {
            request.extensions_mut().insert(from);
        }
        self.router.call(request)
    }
}

/// The connections of one listener, oldest first. Dropping this value closes them.
#[derive(Default)]
pub(crate) struct Connections(Vec<Connection>);

struct Connection {
    task: AbortHandle,
    from: Option<IpAddr>,
    caller: LastCaller,
}

impl Connections {
    /// Starts serving a connection, or drops it if there is no room.
    pub(crate) fn start<F>(
        &mut self,
        router: &Router,
        from: Option<ClientAddress>,
        serve: impl FnOnce(ConnectionService) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.retain(|c| !c.task.is_finished());
        if self.0.len() >= MAX_CONNECTIONS {
            let holders = self.0.iter().map(|c| c.caller.holder().unwrap_or(Holder::Stranger(c.from)));
            let Some(index) = to_evict(&Vec::from_iter(holders)) else { return };
            self.0.remove(index).task.abort();
        }
        let (router, caller) = (TowerToHyperService::new(router.clone()), LastCaller::default());
        let task = tokio::spawn(serve(ConnectionService { router, from, caller: caller.clone() }));
        self.0.push(Connection { task: task.abort_handle(), from: from.map(|from| from.0), caller });
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.0.iter().for_each(|c| c.task.abort());
    }
}

/// Returns the index of the connection to close. `holders` has the oldest connection first.
fn to_evict(holders: &[Holder]) -> Option<usize> {
    let is_stranger = |holder: &Holder| matches!(holder, Holder::Stranger(_));
    let strangers_yield = holders.iter().filter(|holder| is_stranger(holder)).count() >= KEPT_FOR_NEWCOMERS;
    let mut counts = BTreeMap::<&Holder, usize>::new();
    holders.iter().for_each(|holder| *counts.entry(holder).or_default() += 1);
    let rank =
        |at: &usize| (is_stranger(&holders[*at]) == strangers_yield, counts[&holders[*at]], Reverse(*at));
    (0..holders.len()).filter(|at| holders[*at] != Holder::Admin).max_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_or_address_with_the_most_connections_makes_room() {
        let stranger = |host: u8| Holder::Stranger(Some([192, 0, 2, host].into()));
        for flood in [stranger(9), Holder::Account("greedy".into())] {
            let mut holders = vec![Holder::Admin, stranger(1), Holder::Account("modest".into())];
            holders.resize(MAX_CONNECTIONS, flood);
            assert_eq!(to_evict(&holders), Some(3));
        }
        assert_eq!(to_evict(&[Holder::Admin]), None);
    }
}
