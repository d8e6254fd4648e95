//! The data threads of a simulated daemon, which stand in for `holdfast-data`.
//!
//! A daemon with one shard gets its inputs at once and draws no random number here, so that seeds from before
//! shards keep their runs.

mod mail;
mod sockets;

pub(crate) use mail::Mail;
pub use mail::Sender;
pub(crate) use sockets::Socket;

use crate::event::Event;
use crate::faults::Healing;
use crate::world::World;
use holdfast_engine::shards::ShardId;
use holdfast_engine::{Engine, EngineConfig};
use holdfast_types::{Duration, HostId, Time};
use std::collections::BTreeMap;
use std::fmt;

/// Maximum time until a paused shard counts as hung, in milliseconds.
const MAX_HUNG_AFTER_MS: u64 = 3000;

/// A shard of some host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardRef {
    pub host: HostId,
    pub shard: ShardId,
}

impl fmt::Display for ShardRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.host, self.shard.0)
    }
}

/// Counters of the events that occur only if a daemon has several shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardCounts {
    /// Sessions that went to the shard of their volume.
    pub transfers: u64,
    /// Messages between shards.
    pub forwards: u64,
    /// Messages and logins that a hung shard lost.
    pub dropped: u64,
    pub pauses: u64,
    /// Activations whose predecessor was on another shard of the same daemon.
    pub moves: u64,
}

/// A data thread.
pub(crate) struct Shard {
    pub(crate) engine: Engine,
    /// Version of the newest cluster map that the engine has received.
    pub(crate) map: u64,
    /// Deadline and ID of the engine's scheduled timer.
    pub(crate) timer: Option<(Time, u64)>,
    /// Events held back while only this shard is paused.
    pub(crate) paused: Option<Vec<Event>>,
    /// The time from which the paused shard loses messages of other shards.
    full_from: Time,
    mail: BTreeMap<Sender, mail::MailQueue>,
}

impl Shard {
    pub(crate) fn new(config: EngineConfig, id: ShardId) -> Self {
        let engine = Engine::new(config, id);
        Self { engine, map: 0, timer: None, paused: None, full_from: Time::NEVER, mail: BTreeMap::new() }
    }
}

impl World {
    pub(crate) fn shard(&mut self, at: ShardRef) -> Option<&mut Shard> {
        self.host(at.host).process.as_mut()?.shards.get_mut(at.shard.index())
    }

    /// Returns no shards if the daemon is down.
    pub(crate) fn shards_of(&self, host: HostId) -> Vec<ShardRef> {
        let count = self.hosts[&host].process.as_ref().map_or(0, |process| process.shards.len());
        ShardId::all(count as u8).map(|shard| ShardRef { host, shard }).collect()
    }

    /// Chooses the number of shards for a daemon that starts. Higher numbers are more likely.
    pub(crate) fn draw_shard_count(&mut self) -> u8 {
        match u64::from(self.options.shards) {
            1 => 1,
            most => 1 + self.rng.below(most).max(self.rng.below(most)) as u8,
        }
    }

    /// Chooses a shard that is not paused. A running daemon always has one.
    pub(crate) fn any_working_shard(&mut self, host: HostId) -> ShardRef {
        let mut working = self.shards_of(host);
        working.retain(|at| self.shard(*at).is_some_and(|shard| shard.paused.is_none()));
        let position = if working.len() > 1 { self.rng.below(working.len() as u64) } else { 0 };
        working.get(position as usize).copied().unwrap_or(ShardRef { host, shard: ShardId(0) })
    }

    /// Pauses one of a host's shards. Once it counts as hung, it loses its peers' connections, and perhaps messages.
    pub(crate) fn pause_some_shard(&mut self, lasts: Duration) {
        let host = self.any_host();
        if self.shards_of(host).len() < 2 || self.hosts[&host].has_paused_shard() {
            return;
        }
        let at = self.any_working_shard(host);
        let fills = self.rng.one_in(2);
        let hung_after = Duration::from_millis(self.rng.below(MAX_HUNG_AFTER_MS));
        let full_from = if fills { self.queue.now() + hung_after } else { Time::NEVER };
        let Some(shard) = self.shard(at) else { return };
        shard.paused = Some(Vec::new());
        shard.full_from = full_from;
        self.note(|| {
            format!("fault: shard {at} is stopped, hung after {hung_after:?}, loses messages: {fills}")
        });
        self.faults.delayed_io = true;
        self.watch.shards.pauses += 1;
        if hung_after < lasts {
            self.net.break_links(&mut self.queue, hung_after, |_, reader| reader == at);
        }
        self.queue.after(lasts, Event::Heal(Healing::ResumeShard(at)));
    }

    pub(crate) fn resume_shard(&mut self, at: ShardRef) {
        let Some(shard) = self.shard(at) else { return };
        shard.full_from = Time::NEVER;
        if let Some(held) = shard.paused.take() {
            self.note(|| format!("shard {at} goes on"));
            held.into_iter().for_each(|event| self.queue.at(Time(0), event));
        }
    }

    /// Breaks the link of one shard to one peer, or all its links.
    pub(crate) fn break_some_link(&mut self) {
        let host = self.any_host();
        let peer = self.any_host();
        let at = self.any_working_shard(host);
        let breaks = |from, reader: ShardRef| from == at && (peer == host || reader.host == peer);
        self.net.break_links(&mut self.queue, Duration::ZERO, breaks);
    }
}
