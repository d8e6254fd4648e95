//! Basic types shared by all core crates: IDs, units, log positions, records, block requests and time values.
//!
//! This crate depends on no other core crate, performs no I/O and contains no policy. Each type only gives a
//! value its meaning and checks its own bounds.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod block;
mod client;
mod deque_map;
pub mod export;
mod generation;
pub mod growing;
pub mod id;
mod journal;
mod link;
pub mod order;
pub mod path;
pub mod position;
pub mod record;
mod reservation;
pub mod segment;
pub mod session;
pub mod snapshot;
pub mod text;
pub mod time;
pub mod unit;
pub mod version;

pub use block::{BlockError, BlockReply, BlockRequest, BlockResult, StatusRange};
pub use client::{BadClient, ClientOrigin, ConnectedClient, VolumeClient};
pub use deque_map::{DequeMap, DequeSet};
pub use export::{ChapSecret, Export, ExportQuery, Exports, NOT_JOINED};
pub use generation::Generation;
pub use growing::{DecodeError, Growing, read_grown};
pub use id::*;
pub use journal::JournalFill;
pub use link::RaisedLink;
pub use order::*;
pub use path::{Packets, PeerPath};
pub use position::{Epoch, LogPosition, Lsn};
pub use record::{Record, RecordBody, RequestTag, WriteData};
pub use reservation::*;
pub use segment::*;
pub use session::*;
pub use snapshot::*;
pub use time::{Duration, Time, UnixSeconds, Uptime, earliest};
pub use unit::*;
pub use version::*;
