//! A test rig: a store on a simulated disk with a simulated clock, driven one request at a time.

use super::{Cut, SimDisk};
use crate::{DiskExpected, DiskIdentity, OpenError, OpenReport, Store, StoreConfig, StoreEvent, StoreOutput};
use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_types::{
    ClusterId, DiskId, DiskIncarnation, Duration, HostId, OrderSource, OrderToken, SegmentKey, StoreOrder,
    StoreOutcome, Time,
};

/// The ID of the rig's disk.
pub const RIG_DISK: DiskId = DiskId(9);

/// A store with its simulated disk and its collected outputs.
#[derive(Debug)]
pub struct Rig {
    pub disk: SimDisk,
    pub store: Store,
    pub now: Time,
    pub config: StoreConfig,
    /// Outcomes by request number, until the test removes them.
    pub outcomes: BTreeMap<u64, StoreOutcome>,
    /// Operator events that the store reported.
    pub events: Vec<StoreEvent>,
    /// Copies that the store reported as dropped.
    pub dropped: Vec<SegmentKey>,
    /// The result of the last attempt to open the disk.
    pub opened: Option<Result<OpenReport, OpenError>>,
    next: u64,
    checks_space: bool,
}

/// Returns the identity of the rig's disk.
pub fn identity(boot_nonce: u64) -> DiskIdentity {
    DiskIdentity {
        cluster: ClusterId(7),
        host: HostId(1),
        disk: RIG_DISK,
        incarnation: DiskIncarnation(1),
        boot_nonce,
    }
}

impl Rig {
    /// Formats a disk and opens it.
    pub fn format(size: u64, config: StoreConfig, seed: u64) -> Self {
        let mut out = Vec::new();
        let store = Store::format(Time(0), size, identity(seed + 1), config, &mut out);
        let mut rig = Self {
            disk: SimDisk::new(size, seed),
            store,
            now: Time(0),
            config,
            outcomes: BTreeMap::new(),
            events: Vec::new(),
            dropped: Vec::new(),
            opened: None,
            next: 0,
            checks_space: true,
        };
        rig.take(out);
        rig.settle();
        rig
    }

    fn take(&mut self, out: Vec<StoreOutput>) {
        for output in out {
            match output {
                StoreOutput::Disk(order) => self.disk.order(order),
                StoreOutput::Done { token, outcome, .. } => {
                    let twice = self.outcomes.insert(token.number, outcome);
                    assert!(twice.is_none(), "an order has one outcome");
                }
                StoreOutput::Opened(report) => self.opened = Some(Ok(report)),
                StoreOutput::OpenFailed(error) => self.opened = Some(Err(error)),
                StoreOutput::Dropped { segment } => self.dropped.push(segment),
                StoreOutput::Event(event) => self.events.push(event),
            }
        }
    }

    /// Calls `f` on the store and processes the outputs.
    pub fn call(&mut self, f: impl FnOnce(&mut Store, Time, &mut Vec<StoreOutput>)) {
        let mut out = Vec::new();
        f(&mut self.store, self.now, &mut out);
        if self.checks_space {
            assert_eq!(self.store.check_space(), Ok(()));
            assert!(!self.store.is_breached(), "{out:?}");
        }
        self.take(out);
    }

    /// Stops checking the ledgers after each call, which is too slow for a large disk.
    pub fn unchecked(&mut self) {
        self.checks_space = false;
    }

    /// Submits a request and returns its number.
    pub fn order(&mut self, key: SegmentKey, order: StoreOrder) -> u64 {
        self.next += 1;
        let token = OrderToken { source: OrderSource::Replica, number: self.next };
        self.call(|s, now, out| s.order(now, key, token, order, out));
        self.next
    }

    /// Pumps the store and completes one disk request. Returns false if there was none to complete.
    pub fn step(&mut self) -> bool {
        self.call(|s, now, out| s.pump(now, out));
        self.now += Duration::from_micros(10);
        let Some(done) = self.disk.step() else { return false };
        self.call(|s, now, out| s.disk_done(now, done, out));
        true
    }

    /// Runs until the disk is idle.
    pub fn settle(&mut self) {
        let mut steps = 0;
        loop {
            while self.step() {
                steps += 1;
                assert!(steps < 1_000_000, "it does not come to an end");
            }
            self.call(|s, now, out| s.pump(now, out));
            if self.disk.waiting() == 0 {
                return;
            }
        }
    }

    /// Submits a request and waits for its outcome.
    pub fn run(&mut self, key: SegmentKey, order: StoreOrder) -> StoreOutcome {
        let number = self.order(key, order);
        self.settle();
        let outcome = self.outcomes.remove(&number);
        assert!(outcome.is_some(), "no outcome although nothing is under way: {:?}", self.store.usage());
        outcome.expect("just checked")
    }

    /// Lets the timers fire until there are none, apart from those of reservations, which are far off.
    pub fn idle(&mut self) {
        for _ in 0..100 {
            self.settle();
            let soon = self.now + Duration::from_secs(5);
            let Some(time) = self.store.next_timer().filter(|time| *time < soon) else { return };
            self.now = self.now.max(time);
            self.call(|s, now, out| s.timer(now, out));
        }
        panic!("timers do not come to an end");
    }

    /// Stops the store cleanly.
    pub fn close(&mut self) {
        self.call(|s, now, out| s.close(now, out));
        self.idle();
        assert!(self.store.is_closed());
    }

    /// Cuts the power and opens the disk again.
    pub fn restart(&mut self, cut: Cut) {
        self.disk.power_cut(cut);
        self.reopen();
    }

    /// Reopens the disk without a power cut.
    pub fn reopen(&mut self) {
        self.begin_opening();
        self.settle();
    }

    /// Starts opening the disk. The caller drives the remaining steps.
    pub fn begin_opening(&mut self) {
        let size = self.disk.size();
        let config = self.config;
        let nonce = self.now.0 + 1000;
        let mut out = Vec::new();
        self.outcomes.clear();
        self.opened = None;
        let expect = DiskExpected {
            cluster: ClusterId(7),
            host: HostId(1),
            disk: RIG_DISK,
            has_failed: self.store.has_failed(),
        };
        self.store = Store::open(self.now, size, expect, nonce, config, &mut out);
        self.take(out);
    }
}
