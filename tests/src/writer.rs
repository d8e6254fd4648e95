//! A verifying writer. Several connections write versioned blocks, read some back, and record every
//! acknowledgement. At the end, each block must contain its last acknowledged write or the one write that was
//! still in flight.
//!
//! Each block is written by only one connection. A version older than the last acknowledged one therefore
//! means a lost write or a stale read.

use crate::cluster::{Cluster, VOLUME};
use crate::initiator::{Initiator, Protocol};
use crate::nbd::{Client, is_refusal};
use crate::pattern::{BLOCK, content, next, version_of};
use crate::record::{fail_run, record_violation};
use crate::wait::{LIMIT, TIMEOUT_MARK, timed_out};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Number of connections per writer.
pub const WORKERS: u64 = 4;
/// Number of blocks that each connection repeatedly overwrites.
const BLOCKS_PER_WORKER: u64 = 1024;
/// Frequency of reads: one in this many requests of a worker reads back one of its blocks.
const READ_EVERY: u64 = 4;
/// Frequency of single-block writes when `WritePlan::blocks_per_write` is above 1: about one in this many
/// writes.
const SINGLE_EVERY: u64 = 8;
/// Maximum number of blocks per read during final verification.
const MAX_VERIFY_BLOCKS: u64 = 128;
/// Timeout for one request. The test needs its own timeout, because Holdfast lets requests wait indefinitely
/// while there is no quorum.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// Default pause between requests. An unthrottled writer would starve concurrent tests.
const PAUSE: Duration = Duration::from_millis(10);
const BLOCKS_PER_PAUSE: u64 = 8;
/// Factor by which [`Writer::calmly`] lengthens the pauses.
const CALM_FACTOR: u32 = 5;
/// Delay before reconnecting.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

/// Configuration of a [`Writer`].
#[derive(Clone, Debug)]
pub struct WritePlan {
    /// Gateway addresses. After a connection failure, a worker tries the next one.
    pub addresses: Vec<String>,
    /// True to reconnect after a connection failure. Otherwise the failure counts as an initiator error.
    pub reconnect: bool,
    /// The first block of the range to write.
    pub first: u64,
    /// Distance between written blocks. 1 makes them contiguous; larger values spread them over the volume.
    pub stride: u64,
    /// Number of blocks per write. Above 1, each worker repeatedly writes a contiguous range from its start,
    /// with occasional single-block writes.
    pub blocks_per_write: u64,
    pub protocol: Protocol,
    /// Pause after each request. For large writes, it is multiplied by `blocks_per_write` /
    /// [`BLOCKS_PER_PAUSE`], rounded up.
    pub pause: Duration,
}

impl WritePlan {
    /// Returns a plan that writes through one host and treats a broken connection as an error.
    pub fn through(cluster: &Cluster, host: usize) -> WritePlan {
        WritePlan {
            addresses: vec![cluster.address(host).to_owned()],
            reconnect: false,
            first: 0,
            stride: 1,
            blocks_per_write: 1,
            protocol: Protocol::Nbd,
            pause: PAUSE,
        }
    }

    /// Returns a plan that fails over to the next of `hosts` whenever a connection breaks.
    pub fn through_any(cluster: &Cluster, hosts: &[usize]) -> WritePlan {
        let addresses = hosts.iter().map(|n| cluster.address(*n).to_owned()).collect();
        WritePlan {
            addresses,
            reconnect: true,
            first: 0,
            stride: 1,
            blocks_per_write: 1,
            protocol: Protocol::Nbd,
            pause: PAUSE,
        }
    }
}

/// The range of versions that a block may validly contain.
#[derive(Clone, Copy, Debug, Default)]
struct ExpectedVersions {
    acknowledged: u64,
    sent: u64,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    is_calm: AtomicBool,
    done: AtomicU64,
    waits: Mutex<Vec<(Instant, Duration)>>,
    errors: Mutex<Vec<String>>,
    /// The first read that returned wrong data.
    wrong_read: OnceLock<String>,
}

/// Returns the first error that is not a timeout.
fn first_violation(errors: &[String]) -> Option<String> {
    let error = errors.iter().find(|error| !error.contains(TIMEOUT_MARK))?;
    Some(format!("an initiator saw an error: {error}"))
}

fn assert_no_errors(errors: &[String]) {
    if let Some(violation) = first_violation(errors) {
        fail_run(violation);
    }
    if let Some(error) = errors.first() {
        timed_out(format!("a request of the writer: {error}"));
    }
}

/// Records the errors that a failing test had not checked yet, so that a retry cannot hide them.
fn record_if_failing(errors: &[String]) {
    if let Some(violation) = first_violation(errors).filter(|_| std::thread::panicking()) {
        record_violation(violation);
    }
}

/// A running verifying writer.
pub struct Writer {
    shared: Arc<Shared>,
    workers: Vec<JoinHandle<BTreeMap<u64, ExpectedVersions>>>,
    start: Instant,
}

/// The results of a stopped [`Writer`].
pub struct Report {
    blocks: BTreeMap<u64, ExpectedVersions>,
    waits: Vec<(Instant, Duration)>,
    start: Instant,
    /// Errors that the initiator saw.
    pub errors: Vec<String>,
}

impl Writer {
    pub fn start(plan: WritePlan) -> Writer {
        let shared = Arc::new(Shared::default());
        let spawn = |w| {
            let plan = plan.clone();
            let shared = shared.clone();
            std::thread::spawn(move || Worker::new(w, plan, shared).run())
        };
        Writer { workers: (0..WORKERS).map(spawn).collect(), shared, start: Instant::now() }
    }

    /// Starts one writer on each of three hosts, with disjoint blocks. The writer on host 2 uses iSCSI.
    pub fn through_each(cluster: &Cluster) -> [(usize, Writer); 3] {
        [1, 2, 3].map(|through| {
            let mut plan = WritePlan::through(cluster, through);
            plan.first = (through as u64) << 15;
            plan.protocol = if through == 2 { Protocol::Iscsi } else { Protocol::Nbd };
            (through, Writer::start(plan))
        })
    }

    /// Lets the writers send fewer requests during `wait`. This saves processor time while a test waits for a timer.
    pub fn calmly<T>(writers: &[(usize, Writer)], wait: impl FnOnce() -> T) -> T {
        let set_calm = |is_calm| {
            for (_, writer) in writers {
                writer.shared.is_calm.store(is_calm, Ordering::Relaxed);
            }
        };

        set_calm(true);
        let result = wait();
        set_calm(false);
        result
    }

    /// Returns the number of requests completed so far.
    pub fn done(&self) -> u64 {
        self.shared.done.load(Ordering::Relaxed)
    }

    /// Waits until `count` more requests have completed.
    pub fn wait_more(&self, count: u64, limit: Duration) {
        self.wait_done(self.done() + count, limit);
    }

    /// Waits until each writer has completed `count` more requests than it had when this function was called.
    pub fn wait_each<K>(writers: &[(K, Writer)], count: u64) {
        let goals = Vec::from_iter(writers.iter().map(|(_, writer)| writer.done() + count));
        for ((_, writer), goal) in writers.iter().zip(goals) {
            writer.wait_done(goal, LIMIT);
        }
    }

    fn wait_done(&self, goal: u64, limit: Duration) {
        crate::until(&format!("{goal} answers to the writer"), limit, || {
            self.assert_reads_were_right();
            let errors = self.shared.errors.lock().expect("no worker panicked").clone();
            assert_no_errors(&errors);
            self.done() >= goal
        });
    }

    fn assert_reads_were_right(&self) {
        if let Some(wrong) = self.shared.wrong_read.get() {
            fail_run(wrong);
        }
    }

    /// Stops sending requests, without waiting for those in flight.
    pub fn begin_stop(&self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }

    /// Stops sending requests and waits for those in flight. Fails the run if any read returned wrong data.
    pub fn stop(mut self) -> Report {
        self.begin_stop();
        let blocks =
            self.workers.drain(..).flat_map(|w| w.join().expect("a worker does not panic")).collect();
        self.assert_reads_were_right();
        let waits = std::mem::take(&mut *self.shared.waits.lock().expect("no worker panicked"));
        let errors = std::mem::take(&mut *self.shared.errors.lock().expect("no worker panicked"));
        Report { blocks, waits, start: self.start, errors }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.begin_stop();
        if let Ok(errors) = self.shared.errors.lock() {
            record_if_failing(&errors);
        }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        record_if_failing(&self.errors);
    }
}

/// The reason why a worker ends.
enum Failure {
    /// The writer was stopped while the request waited for a connection. This is not an error.
    Abandoned,
    WrongData(String),
    Error(String),
}

struct Worker {
    plan: WritePlan,
    shared: Arc<Shared>,
    number: u64,
    random: u64,
    /// Start of the next sequential write, in blocks within the worker's range.
    next_block: u64,
    turn: usize,
    client: Option<Initiator>,
    blocks: BTreeMap<u64, ExpectedVersions>,
}

impl Worker {
    fn new(number: u64, plan: WritePlan, shared: Arc<Shared>) -> Worker {
        Worker {
            plan,
            shared,
            number,
            random: number * 7919 + 1,
            next_block: 0,
            turn: 0,
            client: None,
            blocks: BTreeMap::new(),
        }
    }

    /// Writes and verifies random blocks until the test stops it or a request fails. Returns the versions that each block
    /// may hold afterwards.
    fn run(mut self) -> BTreeMap<u64, ExpectedVersions> {
        let mut count = 0u64;
        while !self.shared.stop.load(Ordering::Relaxed) {
            let block = self.any_block();
            count += 1;
            let start = Instant::now();
            let outcome = if count.is_multiple_of(READ_EVERY) {
                self.read(block)
            } else if self.plan.blocks_per_write == 1 || self.random.is_multiple_of(SINGLE_EVERY) {
                self.write(block, 1)
            } else {
                self.write_sequential()
            };

            if let Err(failure) = outcome {
                match failure {
                    Failure::Abandoned => {}
                    Failure::WrongData(wrong) => {
                        record_violation(&wrong);
                        self.shared.wrong_read.get_or_init(|| wrong);
                    }
                    Failure::Error(error) => {
                        let mut errors = self.shared.errors.lock().expect("no worker panicked");
                        errors.push(format!("block {block}: {error}"));
                    }
                }
                break;
            }

            self.shared.done.fetch_add(1, Ordering::Relaxed);
            self.shared.waits.lock().expect("no worker panicked").push((start, start.elapsed()));
            std::thread::sleep(self.pause());
        }
        self.blocks
    }

    fn pause(&self) -> Duration {
        let pause = self.plan.pause * self.plan.blocks_per_write.div_ceil(BLOCKS_PER_PAUSE) as u32;
        if self.shared.is_calm.load(Ordering::Relaxed) { pause * CALM_FACTOR } else { pause }
    }

    /// Returns a random block that belongs to this worker.
    fn any_block(&mut self) -> u64 {
        self.random = next(self.random);
        let slot = self.random / SINGLE_EVERY % BLOCKS_PER_WORKER;
        self.plan.first
            + match self.plan.blocks_per_write {
                1 => (slot * WORKERS + self.number) * self.plan.stride,
                _ => self.number * BLOCKS_PER_WORKER + slot,
            }
    }

    /// Writes the next range of blocks in sequence.
    fn write_sequential(&mut self) -> Result<(), Failure> {
        let first = self.plan.first + self.number * BLOCKS_PER_WORKER + self.next_block;
        self.next_block = (self.next_block + self.plan.blocks_per_write) % BLOCKS_PER_WORKER;
        self.write(first, self.plan.blocks_per_write)
    }

    fn write(&mut self, first: u64, count: u64) -> Result<(), Failure> {
        let mut data = Vec::with_capacity(count as usize * BLOCK);
        for block in first..first + count {
            let known = self.blocks.entry(block).or_default();
            known.sent += 1;
            data.extend(content(block, known.sent));
        }
        self.with_retry(|client| client.write(first * BLOCK as u64, &data))?;
        for known in self.blocks.range_mut(first..first + count) {
            known.1.acknowledged = known.1.sent;
        }
        Ok(())
    }

    fn read(&mut self, block: u64) -> Result<(), Failure> {
        let bytes = self.with_retry(|client| client.read(block * BLOCK as u64, BLOCK))?;
        check_block(block, self.blocks.get(&block).copied().unwrap_or_default(), &bytes)
            .map_err(Failure::WrongData)
    }

    /// Executes a request. Like a real initiator, reconnects and retries after a connection failure if the
    /// plan allows it.
    fn with_retry<T>(
        &mut self,
        mut request: impl FnMut(&mut Initiator) -> std::io::Result<T>,
    ) -> Result<T, Failure> {
        let start = Instant::now();
        loop {
            let tried = match self.client.take() {
                Some(client) => Ok(client),
                None => {
                    let address = &self.plan.addresses[self.turn % self.plan.addresses.len()];
                    // Each writer has its own name, like a host. If a name has sessions on two hosts, a host
                    // that was briefly declared down closes its own (docs/design/clients.md#sessions-after-an-outage).
                    let name = format!("iqn.2026-11.io.holdfast.writer:{}", self.plan.first);
                    Initiator::connect_as(&name, self.plan.protocol, address, REQUEST_TIMEOUT)
                }
            };

            let error = match tried.and_then(|mut client| request(&mut client).map(|answer| (client, answer)))
            {
                Ok((client, answer)) => {
                    self.client = Some(client);
                    return Ok(answer);
                }
                Err(error) => error,
            };

            if is_refusal(&error) || !self.plan.reconnect {
                return Err(Failure::Error(error.to_string()));
            }
            if self.shared.stop.load(Ordering::Relaxed) {
                return Err(Failure::Abandoned);
            }
            if start.elapsed() > REQUEST_TIMEOUT {
                return Err(Failure::Error(format!("{TIMEOUT_MARK} no host served it: {error}")));
            }

            self.turn += 1;
            std::thread::sleep(RECONNECT_DELAY);
        }
    }
}

fn check_block(block: u64, known: ExpectedVersions, bytes: &[u8]) -> Result<(), String> {
    let version = version_of(block, bytes)?;
    if (known.acknowledged..=known.sent).contains(&version) {
        return Ok(());
    }
    Err(format!("block {block} holds write {version}, but {} was acknowledged", known.acknowledged))
}

impl Report {
    /// Returns the number of completed requests.
    pub fn answered(&self) -> usize {
        self.waits.len()
    }

    /// Returns the highest request latency.
    pub fn longest_wait(&self) -> Duration {
        self.longest_wait_since(self.start)
    }

    /// Returns the highest latency among requests that completed after `moment`.
    pub fn longest_wait_since(&self, moment: Instant) -> Duration {
        let later = self.waits.iter().filter(|(start, wait)| *start + *wait >= moment);
        later.map(|(_, wait)| *wait).max().unwrap_or_default()
    }

    /// Returns the highest latency among requests that started between `from` and `to`.
    pub fn longest_wait_between(&self, from: Instant, to: Instant) -> Duration {
        let then = self.waits.iter().filter(|(start, _)| (from..to).contains(start));
        then.map(|(_, wait)| *wait).max().unwrap_or_default()
    }

    /// Returns the ten slowest requests that completed after `moment`, as (start relative to `moment`,
    /// latency).
    pub fn longest_waits(&self, moment: Instant) -> Vec<(Duration, Duration)> {
        let later = self.waits.iter().filter(|(start, wait)| *start + *wait >= moment);
        let mut waits: Vec<_> =
            later.map(|(start, wait)| (start.saturating_duration_since(moment), *wait)).collect();
        waits.sort_unstable_by_key(|(_, wait)| std::cmp::Reverse(*wait));
        waits.truncate(10);
        waits
    }

    /// Returns completed requests per second, excluding the time of the longest stall.
    pub fn rate_excluding_stall(&self) -> f64 {
        let end = self.waits.iter().map(|(start, wait)| *start + *wait).max().unwrap_or(self.start);
        let time = end.duration_since(self.start).saturating_sub(self.longest_wait());
        self.answered() as f64 / time.as_secs_f64().max(0.001)
    }

    /// Reads every written block through `address`. Fails the run if an acknowledged write is missing.
    pub fn verify(&self, address: &str) {
        if let Some(lost) = self.find_lost(address) {
            fail_run(lost);
        }
    }

    /// Describes the first block that lacks its acknowledged write, or returns `None` if all are intact.
    /// Panics if a read fails.
    pub fn find_lost(&self, address: &str) -> Option<String> {
        let mut client = Client::connect(address, VOLUME, REQUEST_TIMEOUT).expect("the export can be opened");
        let mut left = self.blocks.iter().peekable();
        while let Some((first, known)) = left.next() {
            // Fetch nearby blocks in one read, including the gaps between them.
            let mut near = vec![(*first, *known)];
            while let Some((block, known)) = left.next_if(|(b, _)| **b < first + MAX_VERIFY_BLOCKS) {
                near.push((*block, *known));
            }
            let count = (near[near.len() - 1].0 - first + 1) as usize;
            let bytes = client.read(first * BLOCK as u64, count * BLOCK);
            let bytes = bytes.unwrap_or_else(|e| panic!("{count} blocks from {first} on: {e}"));
            let held = |block: u64| &bytes[(block - first) as usize * BLOCK..][..BLOCK];
            let lost =
                near.into_iter().find_map(|(block, known)| check_block(block, known, held(block)).err());
            if lost.is_some() {
                return lost;
            }
        }
        None
    }

    /// Asserts that no initiator saw an error and that every acknowledged write is readable through each of
    /// `hosts`.
    pub fn assert_intact(&self, cluster: &Cluster, hosts: &[usize]) {
        // Verify the data first, so that a request that timed out does not hide a lost write.
        hosts.iter().for_each(|n| self.verify(cluster.address(*n)));
        assert_no_errors(&self.errors);
        assert!(self.answered() > 0, "nothing was written");
    }
}
