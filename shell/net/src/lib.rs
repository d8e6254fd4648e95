//! Transport between hosts: certificates, mutual TLS, frames and listeners.
//!
//! Guarantees:
//! - A stream from [`connect`] or [`Listener`] leads to a host of this cluster. The certificate names that
//!   host, and its key matches the [`Roster`].
//! - Frames arrive complete and in order, or not at all.
//! - An unauthenticated, malformed or silent connection uses bounded resources for a bounded time.
//!
//! A stream fails as soon as the roster no longer accepts its peer. A removed host learns only of its removal.
//!
//! This crate does not retry, adds no keepalive beyond TCP's, and does not interpret frames.
#![deny(unsafe_code)]

pub mod activation;
mod admission;
pub mod ca;
pub mod connect;
pub mod console_certificate;
pub mod frame;
pub mod hello;
pub mod identity;
pub mod join_key;
pub mod listen;
pub mod local_users;
mod moved;
pub mod name;
mod netlink;
pub mod paths;
mod peer_verifier;
pub mod pin;
pub mod refusals;
pub mod relay;
pub mod replacement;
pub mod roster;
mod signatures;
pub mod stream;
pub mod stripes;
mod tcp_info;
mod x509;

pub use ca::{Authority, HostKey, PkiError};
pub use connect::{ConnectError, connect};
pub use frame::{Frame, FrameError, FrameReader, FrameWriter, MAX_PAYLOAD_BYTES};
pub use hello::Purpose;
pub use identity::{Identity, IdentityError};
pub use listen::{Accepted, ListenError, Listener};
pub use local_users::LocalUsers;
pub use moved::MovedHosts;
pub use netlink::{host_addresses, is_local};
pub use paths::{Paths, Route};
pub use pin::CaPin;
pub use refusals::{RefusalReason, RefusalStats, Refusals};
pub use relay::{Dialled, dial, dial_relayed, outdated};
pub use roster::{Member, Members, Membership, Roster};
pub use stream::HostStream;
pub use tcp_info::{Delivery, acknowledged};
