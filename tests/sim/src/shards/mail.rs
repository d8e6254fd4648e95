//! The queues that carry messages and inputs ("mail") to a shard. Each sender has its own queue, with its own delays. This
//! allows more orders than the daemon's single queue, where a message cannot overtake the map that caused it.

use super::ShardRef;
use crate::event::Event;
use crate::failure::Failure;
use crate::world::World;
use holdfast_engine::shards::{ShardId, ShardMessage};
use holdfast_engine::{Engine, Input};
use holdfast_types::{Duration, HostId, ReplicaRef, Time};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// Maximum delay of most mail, in microseconds.
const MAX_DELAY_US: u64 = 60;
/// Maximum delay of a late message from another shard, in microseconds.
const MAX_MESSAGE_DELAY_US: u64 = 50_000;
/// Maximum delay of a late input from the control thread, in microseconds.
const MAX_CONTROL_DELAY_US: u64 = 600_000;
/// Maximum delay of the map that tells an owner that it is replaced, in microseconds. The new owner serves clients
/// meanwhile.
const MAX_OLD_OWNER_DELAY_US: u64 = 2_000_000;

/// The origin of mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sender {
    Control,
    Shard(ShardId),
    /// The sockets of peers. A paused shard later reads what they have received, even if their links are broken by then.
    Peers,
}

type Job = Box<dyn FnOnce(&mut World) -> Result<(), Failure>>;

#[expect(clippy::large_enum_variant, reason = "nearly all mail is an input")]
pub(crate) enum Mail {
    Input(Input),
    /// Work for the shard's thread.
    Job(Job),
}

#[derive(Default)]
pub(super) struct MailQueue {
    waiting: VecDeque<Mail>,
    /// Arrival time of the latest mail.
    last: Time,
}

impl World {
    /// Sends an input of the control thread to the engines that it concerns.
    pub fn input(&mut self, host: HostId, input: Input) -> Result<(), Failure> {
        if let Input::Map(map) = &input {
            self.update_local_map(host, map);
        }
        let Some(process) = self.host(host).process.as_mut() else { return Ok(()) };
        let inputs = match input {
            Input::DiskAttached { disk, .. } => vec![(process.dispatcher.assign_disk(disk), input)],
            _ => process.dispatcher.dispatch(input),
        };
        inputs.into_iter().try_for_each(|(shard, input)| {
            self.post(Sender::Control, ShardRef { host, shard }, Mail::Input(input))
        })
    }

    /// Reads each engine of a host after its earlier inputs, and passes all results to `then`.
    pub(crate) fn ask_all<T: 'static>(
        &mut self,
        host: HostId,
        read: fn(&Engine) -> T,
        then: impl FnOnce(&mut World, Vec<T>) + 'static,
    ) -> Result<(), Failure> {
        self.ask(
            host,
            read,
            |_| false,
            |world, results| {
                then(world, results);
                Ok(())
            },
        )
    }

    /// Like [`World::ask_all`], but does not wait for the others once an engine has a result.
    pub(crate) fn ask_any<T: 'static>(
        &mut self,
        host: HostId,
        read: impl Fn(&Engine) -> Option<T> + Copy + 'static,
        then: impl FnOnce(&mut World, Option<T>) -> Result<(), Failure> + 'static,
    ) -> Result<(), Failure> {
        self.ask(host, read, Option::is_some, |world, mut results| then(world, results.pop().flatten()))
    }

    fn ask<T: 'static>(
        &mut self,
        host: HostId,
        read: impl Fn(&Engine) -> T + Copy + 'static,
        is_final: fn(&T) -> bool,
        then: impl FnOnce(&mut World, Vec<T>) -> Result<(), Failure> + 'static,
    ) -> Result<(), Failure> {
        let shards = self.shards_of(host);
        let count = shards.len();
        let open = Rc::new(RefCell::new(Some((Vec::new(), then))));
        shards.into_iter().try_for_each(|at| {
            let open = open.clone();
            let job = move |world: &mut World| {
                let Some((mut results, then)) = open.take() else { return Ok(()) };
                results.extend(world.shard(at).map(|shard| read(&shard.engine)));
                if results.len() == count || results.last().is_some_and(is_final) {
                    return then(world, results);
                }
                open.replace(Some((results, then)));
                Ok(())
            };
            self.post(Sender::Control, at, Mail::Job(Box::new(job)))
        })
    }

    pub(crate) fn forward(
        &mut self,
        from: ShardRef,
        to: ShardId,
        message: ShardMessage,
    ) -> Result<(), Failure> {
        let to = ShardRef { shard: to, ..from };
        if self.loses_mail(to) {
            return Ok(());
        }
        self.watch.shards.forwards += 1;
        self.post(Sender::Shard(from.shard), to, Mail::Input(Input::Local(message)))
    }

    /// Returns true, and counts a loss, if the shard hangs and its queue is full.
    pub(super) fn loses_mail(&mut self, to: ShardRef) -> bool {
        let now = self.queue.now();
        let is_full = self.shard(to).is_some_and(|shard| now >= shard.full_from);
        self.watch.shards.dropped += u64::from(is_full);
        is_full
    }

    pub(crate) fn post(&mut self, from: Sender, to: ShardRef, mail: Mail) -> Result<(), Failure> {
        if self.hosts[&to.host].config.shards == 1 {
            return self.open_mail(to, mail);
        }
        let most = match from {
            Sender::Control if self.faults.active && self.moves_owner_away(to, &mail) => {
                MAX_OLD_OWNER_DELAY_US
            }
            Sender::Control if self.faults.active && self.rng.one_in(10) => MAX_CONTROL_DELAY_US,
            Sender::Shard(_) if self.faults.active && self.rng.one_in(200) => MAX_MESSAGE_DELAY_US,
            _ => MAX_DELAY_US,
        };
        let due = self.queue.now() + Duration::from_micros(self.rng.below(most));
        let Some(shard) = self.shard(to) else { return Ok(()) };
        let queue = shard.mail.entry(from).or_default();
        queue.waiting.push_back(mail);
        queue.last = queue.last.max(due);
        let arrives = queue.last;
        self.queue.at(arrives, Event::Mail { from, to, process: self.hosts[&to.host].run });
        Ok(())
    }

    /// Returns true for a map that moves an owner from this shard to another of its host.
    fn moves_owner_away(&self, at: ShardRef, mail: &Mail) -> bool {
        let Mail::Input(Input::Layout { layout, map }) = mail else { return false };
        let is_here = |set: &[ReplicaRef]| set.iter().any(|copy| layout.of_disk(copy.disk) == Some(at.shard));
        map.segments.values().any(|info| {
            info.granted.owner == at.host && is_here(&info.active.set) && !is_here(&info.granted.set)
        })
    }

    pub(crate) fn take_mail(&mut self, from: Sender, to: ShardRef) -> Result<(), Failure> {
        let mail = self.shard(to).and_then(|shard| shard.mail.get_mut(&from)?.waiting.pop_front());
        mail.map_or(Ok(()), |mail| self.open_mail(to, mail))
    }

    fn open_mail(&mut self, at: ShardRef, mail: Mail) -> Result<(), Failure> {
        match mail {
            Mail::Input(input) => self.run_engine(at, input),
            Mail::Job(job) => job(self),
        }
    }
}
