//! The surroundings of an iSCSI or NBD session: the volumes, the clock and the connection.
//!
//! A script's first step holds the settings. Later steps send messages, complete block requests, advance the
//! time or change the volumes. These rules are checked for both protocols:
//!
//! - Only a client that has logged in reaches a volume, and only the volume that it opened.
//! - Every block request is aligned, lies within the volume and has a new tag.
//! - A refused change leaves the reservations as they were, and a reservation always has a holder.
//! - A closed session emits nothing.
//! - The output does not depend on how the input is split into chunks.

use crate::script::{Script, steps, take};
use bytes::Bytes;
use holdfast_scsi::{Access, Reservations};
use holdfast_types::{
    BLOCK_BYTES, BlockError, BlockReply, BlockRequest, BlockResult, ChapSecret, Duration, Export, Exports,
    ReservationChange, ReservationRequest, SECTOR_BYTES, SessionOutput, StatusRange, Time, VolumeId,
};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

// The actions of a script. Each protocol's client defines the actions from `FIRST_OF_PROTOCOL` upwards.
pub(crate) const RAW: u8 = 0;
pub(crate) const COMPLETE_ONE: u8 = 1;
pub(crate) const COMPLETE_ALL: u8 = 2;
pub(crate) const WAIT: u8 = 3;
pub(crate) const SET_READING: u8 = 4;
pub(crate) const RESIZE: u8 = 5;
pub(crate) const FINISH_LOOKUP: u8 = 6;
pub(crate) const AGAIN: u8 = 7;
pub(crate) const FIRST_OF_PROTOCOL: u8 = 8;
const ACTIONS: u8 = 12;

// Bits of the settings. The two highest are defined by the client.
pub(crate) const WITH_CHAP: u8 = 1;
pub(crate) const MANY_VOLUMES: u8 = 2;
pub(crate) const SLOW_LOOKUP: u8 = 4;
pub(crate) const NOT_JOINED: u8 = 8;
/// Together with `WITH_CHAP`, sets a secret that no seed knows.
pub(crate) const OTHER_SECRET: u8 = 16;

pub(crate) const VOLUME: &str = "demo";
pub(crate) const CHAP_USER: &str = "alice";
pub(crate) const CHAP_SECRET: &str = "correct horse b";
const SIZES: [u64; 4] = [64 << 20, 4096, (2 << 40) + 4096, 64 << 40];
/// Limit on the data that one input may send and read, which keeps the fuzzer fast.
const BUDGET_BYTES: usize = 1 << 20;
/// Number of bytes that each message and each block request counts against the budget, besides its data.
const STEP_COST: usize = 512;
static ZEROS: [u8; BUDGET_BYTES] = [0; BUDGET_BYTES];

/// An input to a session. Each corresponds to a method that both kinds of session have.
pub(crate) enum Input {
    Received(Bytes),
    Completed(u64, BlockResult),
    LookupFinished(bool),
    PeerReading(bool),
    ExportsChanged,
    Timer,
}

/// Calls the method of a session that corresponds to an [`Input`].
macro_rules! deliver {
    ($session:expr, $now:expr, $input:expr, $exports:expr, $out:expr) => {
        match $input {
            Input::Received(bytes) => $session.received($now, bytes, $exports, $out),
            Input::Completed(tag, result) => $session.completed($now, tag, result, $exports, $out),
            Input::LookupFinished(found) => $session.lookup_finished($now, found, $exports, $out),
            Input::PeerReading(reads) => $session.set_peer_reading(reads, $exports, $out),
            Input::ExportsChanged => $session.exports_changed($now, $exports, $out),
            Input::Timer => $session.timer($now, $exports, $out),
        }
    };
}
pub(crate) use deliver;

/// A session, together with a client that encodes messages for it and checks its replies.
pub(crate) trait Client: Sized {
    fn connect(settings: u8) -> Self;
    fn deliver(&mut self, now: Time, input: Input, exports: &Exports, out: &mut Vec<SessionOutput>);
    /// Tells an iSCSI session the reservations, and whether another initiator has reset the unit (true if cold).
    fn share(
        &mut self,
        _: &Arc<Reservations>,
        _reset: Option<bool>,
        _: &Exports,
        _: &mut Vec<SessionOutput>,
    ) {
    }
    fn wants_input(&self) -> bool;
    fn next_timer(&self) -> Option<Time>;
    /// Returns the bytes to send for a step. `round` counts the repetitions of that step.
    fn encode(&mut self, action: u8, argument: &[u8], round: u8) -> Vec<u8>;
    /// Checks the output of one call to the session, which must consist of whole messages. `logged_in` is
    /// true if the login had succeeded before these bytes.
    fn check_replies(&mut self, bytes: &[u8], logged_in: bool);
    /// Checks an open session after the script has ended and all block requests have completed.
    fn check_idle(gateway: &mut Gateway<Self>);
}

enum Request {
    Block(BlockRequest),
    Reservations(ReservationRequest),
}

/// The state of one run.
pub(crate) struct Gateway<C> {
    pub(crate) client: C,
    settings: u8,
    chunk_bytes: usize,
    exports: Cow<'static, Exports>,
    now: Time,
    /// The largest size that any volume has had. A command that began before a resize may still use it.
    largest_size: u64,
    logged_in: bool,
    volume: Option<VolumeId>,
    closed: bool,
    lookup_pending: bool,
    pending: VecDeque<(u64, Request)>,
    nexus: String,
    reservations: Arc<Reservations>,
    last_tag: u64,
    submitted: usize,
    budget: usize,
    sent: Vec<u8>,
}

/// Runs a script, and returns the number of block requests that it caused.
pub(crate) fn run<C: Client>(input: &[u8]) -> usize {
    let Some((settings, argument)) = steps(input).next() else { return 0 };
    let whole = Gateway::<C>::play(input, settings, usize::MAX);
    if let Some(&chunk_bytes @ 1..) = argument.first() {
        let split = Gateway::<C>::play(input, settings, usize::from(chunk_bytes));
        assert!(whole.sent == split.sent, "the replies depend on how the input is split");
        assert_eq!((whole.submitted, whole.closed), (split.submitted, split.closed));
    }
    whole.submitted
}

/// Returns seeds that each add one external event to `busy`, a script with requests in flight.
pub(crate) fn with_events(busy: &Script) -> Vec<Script> {
    let events: [(u8, &[u8]); 7] = [
        (COMPLETE_ONE, &[1, 0]),
        (COMPLETE_ONE, &[0, 0x82]),
        (WAIT, &[40]),
        (SET_READING, &[0]),
        (RESIZE, &[2]),
        (RESIZE, &[4]),
        (AGAIN, &[200]),
    ];
    events.iter().map(|(action, argument)| busy.clone().step(*action, argument)).collect()
}

fn exports(settings: u8) -> Cow<'static, Exports> {
    fn with_volumes(count: u64) -> Exports {
        let name = |n| if n == 0 { VOLUME.into() } else { format!("volume-of-another-machine-{n}") };
        let export = |n: u64| Export { volume: VolumeId(7 + n), size: SIZES[0], unique_id: !n };
        Exports { volumes: (0..count).map(|n| (name(n), export(n))).collect(), ..Exports::default() }
    }
    static ONE: LazyLock<Exports> = LazyLock::new(|| with_volumes(1));
    static MANY: LazyLock<Exports> = LazyLock::new(|| with_volumes(100));
    let mut exports = Cow::Borrowed(if settings & MANY_VOLUMES == 0 { &*ONE } else { &*MANY });
    if settings & NOT_JOINED != 0 {
        exports = Cow::Owned(Exports { not_joined: true, ..Exports::default() });
    }
    if settings & WITH_CHAP != 0 {
        let secret = if settings & OTHER_SECRET == 0 { CHAP_SECRET } else { "known to nobody" };
        exports.to_mut().chap = vec![ChapSecret { user: CHAP_USER.into(), secret: secret.into() }];
    }
    exports
}

impl<C: Client> Gateway<C> {
    /// Plays the script in `input` against a new session, whose input arrives in chunks of `chunk_bytes`. Then completes
    /// all requests, and checks that an open session is idle.
    fn play(input: &[u8], settings: u8, chunk_bytes: usize) -> Self {
        let mut gateway = Gateway {
            client: C::connect(settings),
            settings,
            chunk_bytes,
            exports: exports(settings),
            now: Time(0),
            largest_size: SIZES[0],
            logged_in: false,
            volume: None,
            closed: false,
            lookup_pending: false,
            pending: VecDeque::new(),
            nexus: String::new(),
            reservations: Arc::default(),
            last_tag: 0,
            submitted: 0,
            budget: BUDGET_BYTES,
            sent: Vec::new(),
        };
        gateway.deliver(Input::Timer);

        // The first step holds the settings. `AGAIN` repeats the previous step as often as its argument says.
        let mut repeatable_action = WAIT;
        let mut repeatable_argument: &[u8] = &[];
        for (action, argument) in steps(input).skip(1) {
            let action = action % ACTIONS;
            let rounds = if action == AGAIN {
                let ([times], _) = take(argument);
                1..=times
            } else {
                repeatable_action = action;
                repeatable_argument = argument;
                0..=0
            };
            for round in rounds {
                gateway.step(repeatable_action, repeatable_argument, round);
            }
        }

        gateway.deliver(Input::PeerReading(true));
        gateway.complete_all();
        if gateway.logged_in && !gateway.closed {
            C::check_idle(&mut gateway);
        }
        gateway
    }

    fn step(&mut self, action: u8, argument: &[u8], round: u8) {
        if self.budget == 0 {
            return;
        }

        self.spend(STEP_COST);
        let ([first, second], _) = take(argument);
        match action {
            COMPLETE_ONE => self.complete(usize::from(first), second),
            COMPLETE_ALL => self.complete_all(),
            WAIT => {
                self.now += Duration::from_secs(first.into());
                if self.client.next_timer().is_some_and(|due| due <= self.now) {
                    self.deliver(Input::Timer);
                }
                assert!(self.client.next_timer().is_none_or(|due| due > self.now), "the timer stays due");
            }
            SET_READING => self.deliver(Input::PeerReading(first != 0)),
            RESIZE => self.resize(SIZES.get(usize::from(first)).copied()),
            FINISH_LOOKUP if self.lookup_pending => self.finish_lookup(first != 0),
            FINISH_LOOKUP => {}
            _ if self.client.wants_input() => {
                let bytes = self.client.encode(action, argument, round);
                self.send(bytes);
            }
            _ => {}
        }
    }

    /// Passes `bytes` to the session, in at most 64 chunks.
    pub(crate) fn send(&mut self, bytes: Vec<u8>) {
        self.spend(bytes.len());
        let chunk_bytes = self.chunk_bytes.max(bytes.len().div_ceil(64));
        let mut rest = Bytes::from(bytes);
        while !rest.is_empty() {
            let chunk = rest.split_to(rest.len().min(chunk_bytes));
            self.deliver(Input::Received(chunk));
        }
        while self.lookup_pending && !self.closed && self.settings & SLOW_LOOKUP == 0 {
            self.finish_lookup(true);
        }
    }

    fn spend(&mut self, bytes: usize) {
        self.budget = self.budget.saturating_sub(bytes);
    }

    fn finish_lookup(&mut self, found: bool) {
        self.lookup_pending = false;
        self.deliver(Input::LookupFinished(found));
    }

    /// Resizes the first volume, or deletes it if `size` is `None`.
    fn resize(&mut self, size: Option<u64>) {
        let volumes = &mut self.exports.to_mut().volumes;
        match (size, volumes.get_mut(VOLUME)) {
            (Some(size), Some(export)) => export.size = size,
            _ => drop(volumes.remove(VOLUME)),
        }
        self.largest_size = self.largest_size.max(size.unwrap_or(0));
        self.deliver(Input::ExportsChanged);
    }

    pub(crate) fn complete_all(&mut self) {
        while !self.pending.is_empty() {
            self.complete(0, 0);
        }
    }

    /// Completes a pending request. An `outcome` from 0x80 up selects an error. A lower one shapes the reply.
    ///
    /// For a read, `outcome` is the number of sectors in the first of two buffers. For a status query, its two lowest bits
    /// say which of two ranges are allocated, and the others give the blocks in the first range.
    fn complete(&mut self, index: usize, outcome: u8) {
        use BlockError::*;
        const ERRORS: [BlockError; 8] =
            [Miscompare { at: 7 }, OutOfRange, NoSpace, Unreadable, Gone, Fenced, InUse, Invalid];
        let Some((tag, request)) = self.pending.remove(index % self.pending.len().max(1)) else { return };
        let request = match request {
            Request::Block(request) => request,
            Request::Reservations(request) => {
                let result = match request {
                    ReservationRequest::Refresh => Ok(BlockReply::Done),
                    ReservationRequest::Change(change) => self.change(change, outcome),
                };
                return self.deliver(Input::Completed(tag, result));
            }
        };

        // Each request uses up some of the budget, which keeps a run short. One that exceeds it fails.
        let cost = STEP_COST
            + match &request {
                BlockRequest::Read { len, .. } => *len as usize,
                BlockRequest::Write { data, .. } => data.iter().map(Bytes::len).sum::<usize>() / 16,
                _ => 0,
            };
        let result = match request {
            _ if outcome >= 0x80 => Err(ERRORS[usize::from(outcome) % ERRORS.len()]),
            _ if cost > self.budget => Err(Unreadable),
            BlockRequest::Read { len, .. } => {
                let mut rest = Bytes::from_static(&ZEROS[..len as usize]);
                let first = rest.split_to(rest.len().min(usize::from(outcome) * SECTOR_BYTES));
                Ok(BlockReply::Data(vec![first, rest]))
            }
            BlockRequest::Status { len, .. } => {
                let first = len.min(u64::from(outcome >> 2) * BLOCK_BYTES as u64);
                let is_first_allocated = outcome & 1 != 0;
                let is_second_allocated = outcome & 2 != 0;
                let runs = [(first, is_first_allocated), (len - first, is_second_allocated)];
                let runs = runs.into_iter().filter(|(len, _)| *len > 0);
                Ok(BlockReply::Status(runs.map(|(len, allocated)| StatusRange { len, allocated }).collect()))
            }
            _ => Ok(BlockReply::Done),
        };

        self.spend(if result.is_ok() { cost } else { STEP_COST });
        self.deliver(Input::Completed(tag, result));
    }

    /// Applies a change of the reservations. A `sender` other than zero attributes the change to another initiator, so
    /// that one session can play several initiators.
    fn change(&mut self, change: ReservationChange, sender: u8) -> BlockResult {
        let nexus = if sender == 0 { self.nexus.clone() } else { format!("other-{}", sender % 4) };
        let before = self.reservations.clone();
        let state = Arc::make_mut(&mut self.reservations);
        let result = state.apply(before.version() + 1, &nexus, change);
        assert!(result.is_ok() || *state == *before, "the refused {change:?} had an effect");
        assert_eq!(state.kind().is_some(), state.registrations().keys().any(|nexus| state.is_holder(nexus)));
        assert!(state.reserve6_holder().is_none() || state.registrations().is_empty());
        if before.allows(&self.nexus, Access::Write) && !state.allows(&self.nexus, Access::Write) {
            assert!(result.as_ref().is_ok_and(|outcome| outcome.needs_fence), "{change:?} needs a fence");
        }
        let reset = match change {
            ReservationChange::Reset { cold } if sender != 0 => Some(cold),
            _ => None,
        };
        let mut out = Vec::new();
        self.client.share(&self.reservations, reset, &self.exports, &mut out);
        self.check_outputs(out);
        result.map(|_| BlockReply::Done).map_err(BlockError::Reservation)
    }

    fn submit(&mut self, tag: u64, volume: VolumeId, request: Request) {
        assert_eq!(Some(volume), self.volume, "the client has not opened this volume");
        assert!(tag > self.last_tag, "the tag {tag} is not new");
        self.last_tag = tag;
        self.pending.push_back((tag, request));
    }

    fn deliver(&mut self, input: Input) {
        let mut out = Vec::new();
        self.client.deliver(self.now, input, &self.exports, &mut out);
        self.check_outputs(out);
    }

    fn check_outputs(&mut self, out: Vec<SessionOutput>) {
        let mut checked = self.sent.len();
        for output in out {
            assert!(!self.closed, "a closed session emitted {output:?}");
            match output {
                SessionOutput::Send(bytes) => self.sent.extend_from_slice(&bytes),
                SessionOutput::Submit { tag, volume, request } => {
                    check_request(&request, self.largest_size);
                    self.submitted += 1;
                    self.submit(tag, volume, Request::Block(request));
                }
                SessionOutput::Reservations { tag, volume, request } => {
                    self.submit(tag, volume, Request::Reservations(request))
                }
                SessionOutput::Abandon { tag } => assert!(self.pending.iter().any(|(t, _)| *t == tag)),
                SessionOutput::RefreshExports => self.lookup_pending = true,
                SessionOutput::LoggedIn(login) => {
                    assert!(!self.logged_in && !self.exports.not_joined);
                    self.client.check_replies(&self.sent[checked..], false);
                    checked = self.sent.len();
                    self.logged_in = true;
                    self.volume = login.volume;
                    self.nexus = login.nexus;
                }
                SessionOutput::Close(_) => self.closed = true,
            }
        }

        self.client.check_replies(&self.sent[checked..], self.logged_in);
    }
}

fn check_request(request: &BlockRequest, size: u64) {
    let (offset, len) = match request {
        BlockRequest::Flush => return,
        BlockRequest::Read { offset, len } => (*offset, u64::from(*len)),
        BlockRequest::Write { offset, data } => (*offset, data.iter().map(|d| d.len() as u64).sum()),
        BlockRequest::Zero { offset, len, .. } | BlockRequest::Status { offset, len } => (*offset, *len),
        BlockRequest::CompareAndWrite { offset, compare, data } => {
            assert_eq!(compare.len(), data.len());
            assert!(*offset as usize % BLOCK_BYTES + data.len() <= BLOCK_BYTES, "it spans two blocks");
            (*offset, data.len() as u64)
        }
    };
    assert!((offset | len).is_multiple_of(SECTOR_BYTES as u64), "{len} bytes at {offset} are not aligned");
    assert!(len > 0 && offset + len <= size, "{len} bytes at {offset} are not within the volume");
}
