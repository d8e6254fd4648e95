//! Tracks the connections of a listener, and chooses which one to close to make room for a new connection.
//!
//! A client counts as a stranger until it has sent a token. A full listener always makes room, unless admins hold all
//! connections. The origin or token with the most connections loses its oldest one. In a flood of connections that send
//! nothing, these silent connections are closed first.

use crate::http::{LoginName, MAX_CONNECTIONS};
use axum::Router;
use axum::http::Request;
use holdfast_host::callers::Caller;
use holdfast_host::request::lifetime::Lifetime;
use holdfast_host::request::routes::ClientAddress;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::TcpStream;
use tokio::task::AbortHandle;

/// Number of connections that viewers and operators must leave to clients that have not sent their token yet.
const KEPT_FOR_NEWCOMERS: usize = MAX_CONNECTIONS / 4;

/// A group of addresses that one attacker may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Unknown,
    /// A user ID of this host, which can choose among all local addresses.
    Local(u32),
    Subnet(IpAddr),
}

impl Origin {
    fn of(stream: &TcpStream, address: IpAddr) -> Self {
        holdfast_net::local_users::client_uid(stream).map_or_else(|| Self::subnet(address), Self::Local)
    }

    /// Returns the whole loopback, an IPv4 /24 or an IPv6 /64.
    fn subnet(address: IpAddr) -> Self {
        Self::Subnet(match address {
            _ if address.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() >> 8 << 8).into(),
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        })
    }
}

/// The client of a TLS connection.
#[derive(Clone, Copy)]
pub(crate) struct Client {
    address: ClientAddress,
    origin: Origin,
}

impl Client {
    pub(crate) fn new(stream: &TcpStream, address: IpAddr) -> Self {
        let address = address.to_canonical();
        Self { address: ClientAddress(address), origin: Origin::of(stream, address) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    /// A stranger that has not sent a whole TLS greeting.
    Silent(Origin),
    Stranger(Origin),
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
        let holder = if caller.is_admin() { Holder::Admin } else { Holder::Account(caller.account()) };
        *self.0.lock() = Some((holder, lifetime));
    }

    /// Returns the authenticated holder. Returns `None` after a revocation too, so that a stolen token loses its
    /// connections.
    fn holder(&self) -> Option<Holder> {
        let last = self.0.lock();
        let (holder, lifetime) = last.as_ref()?;
        lifetime.as_ref().is_none_or(Lifetime::is_valid).then(|| holder.clone())
    }
}

/// A router that tells each request about its connection.
pub(crate) struct ConnectionService {
    router: TowerToHyperService<Router>,
    from: Option<ClientAddress>,
    pub(crate) login_name: Option<LoginName>,
    caller: LastCaller,
    has_greeted: Arc<AtomicBool>,
}

impl ConnectionService {
    pub(crate) fn note_greeting(&self) {
        self.has_greeted.store(true, Ordering::Relaxed);
    }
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
        if let Some(name) = &self.login_name {
            request.extensions_mut().insert(name.clone());
        }
        self.router.call(request)
    }
}

/// The connections of one listener, oldest first. Dropping this value closes them.
#[derive(Default)]
pub(crate) struct Connections(Vec<Connection>);

struct Connection {
    task: AbortHandle,
    origin: Origin,
    caller: LastCaller,
    has_greeted: Arc<AtomicBool>,
}

impl Connection {
    fn holder(&self) -> Holder {
        self.caller.holder().unwrap_or(match self.has_greeted.load(Ordering::Relaxed) {
            true => Holder::Stranger(self.origin),
            false => Holder::Silent(self.origin),
        })
    }
}

impl Connections {
    /// Starts serving a connection, or drops it if there is no room.
    pub(crate) fn start<F>(
        &mut self,
        router: &Router,
        client: Option<Client>,
        serve: impl FnOnce(ConnectionService) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.retain(|c| !c.task.is_finished());
        if self.0.len() >= MAX_CONNECTIONS {
            let holders = self.0.iter().map(Connection::holder);
            let Some(index) = to_evict(&Vec::from_iter(holders)) else { return };
            self.0.remove(index).task.abort();
        }
        let router = TowerToHyperService::new(router.clone());
        let caller = LastCaller::default();
        let from = client.map(|c| c.address);
        let origin = client.map_or(Origin::Unknown, |c| c.origin);
        let has_greeted = Arc::new(AtomicBool::new(false));
        let service = ConnectionService {
            router,
            from,
            login_name: None,
            caller: caller.clone(),
            has_greeted: has_greeted.clone(),
        };
        let task = tokio::spawn(serve(service)).abort_handle();
        self.0.push(Connection { task, origin, caller, has_greeted });
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.0.iter().for_each(|c| c.task.abort());
    }
}

/// Returns the index of the connection to close. `holders` has the oldest connection first.
fn to_evict(holders: &[Holder]) -> Option<usize> {
    let is_stranger = |holder: &Holder| matches!(holder, Holder::Stranger(_) | Holder::Silent(_));
    let is_silent = |holder: &Holder| matches!(holder, Holder::Silent(_));
    // Every client is silent at first. Prefer closing silent connections only if there are many, so that a flood of other
    // connections cannot displace new clients.
    let silent_yield = holders.iter().filter(|holder| is_silent(holder)).count() >= KEPT_FOR_NEWCOMERS;
    let strangers_yield = holders.iter().filter(|holder| is_stranger(holder)).count() >= KEPT_FOR_NEWCOMERS;
    let mut counts = BTreeMap::<&Holder, usize>::new();
    holders.iter().for_each(|holder| *counts.entry(holder).or_default() += 1);
    let rank = |at: &usize| {
        let holder = &holders[*at];
        (
            is_stranger(holder) == strangers_yield,
            silent_yield && is_silent(holder),
            counts[holder],
            Reverse(*at),
        )
    };
    (0..holders.len()).filter(|at| holders[*at] != Holder::Admin).max_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_many_addresses_does_not_end_a_handshake() {
        let floods: [fn(u8) -> Holder; 4] = [
            |n| Holder::Stranger(Origin::subnet([127, n, n, 1].into())),
            |n| Holder::Stranger(Origin::subnet([192, 0, 2, n].into())),
            |n| Holder::Stranger(Origin::subnet([0x2001, 0xdb8, 0, 0, u16::from(n), 0, 0, 1].into())),
            |n| Holder::Silent(Origin::subnet([10, n, 0, 1].into())),
        ];
        for flood in floods {
            let mut holders = vec![Holder::Stranger(Origin::Local(0))];
            holders.extend((2..MAX_CONNECTIONS as u8).map(flood));
            holders.push(Holder::Silent(Origin::Local(0)));
            assert_eq!(to_evict(&holders), Some(1));
        }
    }

    #[test]
    fn the_token_or_address_with_the_most_connections_makes_room() {
        let stranger = |host: u8| Holder::Stranger(Origin::Local(host.into()));
        for flood in [stranger(9), Holder::Account("greedy".into())] {
            let mut holders = vec![Holder::Admin, stranger(1), Holder::Account("modest".into())];
            holders.resize(MAX_CONNECTIONS, flood);
            assert_eq!(to_evict(&holders), Some(3));
        }
        assert_eq!(to_evict(&[Holder::Admin]), None);
    }
}
