//! NBD server sessions, which turn received bytes into bytes to send and block requests.
//!
//! A [`Session`] implements the server side of one connection: fixed newstyle negotiation, then commands. No
//! input causes a panic or unbounded memory use. Each command gets one reply and waits for its volume without
//! a timeout.
//!
//! A session does no I/O, has no clock, and knows nothing of segments or hosts. It emits requests as
//! [`SessionOutput`](holdfast_types::SessionOutput) and receives the results by tag.
//!
//! Not supported: TLS, extended headers, online resize, fast zeroes.
//!
//! Source: the NBD protocol document (NetworkBlockDevice/nbd, doc/proto.md), cited by section.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod command;
mod input;
mod negotiate;
mod reply;
mod session;
mod wire;

pub use session::{Session, SessionConfig};
pub use wire::{MAX_PAYLOAD_BYTES, MIN_BLOCK_BYTES, PREFERRED_BLOCK_BYTES};

#[cfg(test)]
mod tests;
