//! Reads snapshots, for initiators and for the owners of clones (docs/design/snapshots.md#clones).
//!
//! A snapshot never changes, so any complete copy that has committed its boundary may answer. The reader prefers a
//! local copy, and otherwise takes the copies in turn. Like the gateway, it waits while no copy answers.

mod clients;
mod layers;
mod serve;
mod task;

use crate::Engine;
use crate::io::Outputs;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use clients::{Client, SessionRequest};
use holdfast_replication::Message;
use holdfast_types::{
    BlockError, Duration, GatewayId, HostId, RequestId, SegmentInfo, SnapshotAnswer, SnapshotNumber,
    SnapshotOp, Time,
};
use task::Task;

/// Time after which another copy is asked too.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// Replaces `READ_TIMEOUT` for a usage query, which must read all of a copy's pages.
const USAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after every copy has refused, or while none is reachable.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The reads in progress on this host.
#[derive(Default)]
pub(crate) struct Reader {
    /// Jobs by the number of their current request.
    jobs: BTreeMap<u64, Job>,
    requests: BTreeMap<u64, SessionRequest>,
    /// The requesters of the operations that local stores are executing.
    serving: BTreeMap<u64, (HostId, RequestId)>,
    /// Number of reads of snapshots that local copies have executed.
    pub(crate) reads_served: u64,
    last_number: u64,
    /// A counter that spreads reads over the copies.
    turn: usize,
    /// Time of the next check for jobs to retry. May be earlier than needed, but never later.
    wake: Option<Time>,
}

struct Job {
    client: Client,
    task: Task,
    /// The hosts that were asked since the last pause.
    asked: BTreeSet<HostId>,
    /// The hosts whose copy reported damage.
    damaged: BTreeSet<HostId>,
    retry_at: Time,
}

impl Reader {
    pub(crate) fn next_timer(&self) -> Option<Time> {
        self.wake
    }

    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Engine {
    /// Returns the ID of a request. The ID includes the daemon incarnation, so that replies to an earlier incarnation are
    /// ignored.
    fn read_id(&self, seq: u64) -> RequestId {
        let incarnation = self.incarnation.unwrap_or_default();
        RequestId { gateway: GatewayId { host: self.config.host, incarnation }, seq }
    }

    /// Sends a task's next request.
    fn start_task(&mut self, now: Time, client: Client, task: Task, out: &mut Outputs) {
        let number = self.shard.number(self.reader.number());
        let job =
            Job { client, task, asked: BTreeSet::new(), damaged: BTreeSet::new(), retry_at: Time::NEVER };
        self.ask_copy(now, number, job, out);
    }

    /// Sends the next request of a read job to one of the segment's copies, and sets the time of its retry. Finishes the
    /// job instead if the map has the answer, or if the job can no longer succeed.
    fn ask_copy(&mut self, now: Time, number: u64, mut job: Job, out: &mut Outputs) {
        let id = self.read_id(number);
        let map = self.map.clone();
        if job.task.restart_if_flattened(&map) {
            return self.start_task(now, job.client, job.task, out);
        }

        let (segment, op) = job.task.request();
        let info =
            map.segments.get(&segment).filter(|_| !job.task.is_gone(&map) && !job.client.has_expired(now));
        let Some(info) = info else { return self.finish_task(now, job.client, Err(BlockError::Gone), out) };
        if let Some(done) = job.task.finish_from_map(&map) {
            return self.finish_task(now, job.client, Ok(done), out);
        }

        // An owner reads the live blocks from its own copy.
        if let (Client::Owner { copy, .. }, true) = (job.client, is_live(&op)) {
            self.reader.jobs.insert(number, job);
            return self.serve_from(now, (self.config.host, id), copy, op, out);
        }

        if info.active.set.iter().all(|copy| job.damaged.contains(&copy.host)) {
            return self.finish_task(now, job.client, Err(BlockError::Unreadable), out);
        }

        job.retry_at = now + RETRY_AFTER;
        match self.choose_copy(info, &job) {
            Some(host) => {
                job.asked.insert(host);
                job.retry_at = now + if op == SnapshotOp::Usage { USAGE_TIMEOUT } else { READ_TIMEOUT };
                self.send(host, Message::SnapshotRequest { id, segment: info.key, op }, out);
            }
            // No copy is left to ask. After the pause, all may be asked again.
            None => job.asked.clear(),
        }

        self.reader.wake = Some(self.reader.wake.map_or(job.retry_at, |wake| wake.min(job.retry_at)));
        self.reader.jobs.insert(number, job);
    }

    fn choose_copy(&mut self, info: &SegmentInfo, job: &Job) -> Option<HostId> {
        let reachable = info.active.set.iter().filter(|copy| self.map.reachable(copy)).map(|copy| copy.host);
        let is_left = |host: &HostId| {
            let was_tried = job.asked.contains(host) || job.damaged.contains(host);
            self.links.contains(host) && !was_tried && job.task.needs_answer_of(*host)
        };
        let hosts: Vec<HostId> = reachable.filter(is_left).collect();
        if hosts.contains(&self.config.host) && !self.has_slow_disk(info, self.config.host) {
            return Some(self.config.host);
        }
        self.reader.turn = self.reader.turn.wrapping_add(1);
        hosts.get(self.reader.turn % hosts.len().max(1)).copied()
    }

    pub(crate) fn snapshot_answered(
        &mut self,
        now: Time,
        from: HostId,
        id: RequestId,
        answer: SnapshotAnswer,
        out: &mut Outputs,
    ) {
        if id != self.read_id(id.seq) {
            return;
        }
        let Some(mut job) = self.reader.jobs.remove(&id.seq) else { return };
        if job.task.restart_if_flattened(&self.map) {
            self.start_task(now, job.client, job.task, out);
        } else if job.task.is_gone(&self.map) {
            self.finish_task(now, job.client, Err(BlockError::Gone), out);
        } else if job.task.accepts(&answer) {
            match job.task.answered(from, answer, &self.map) {
                Some(done) => self.finish_task(now, job.client, Ok(done), out),
                None => self.start_task(now, job.client, job.task, out),
            }
        } else if matches!(job.client, Client::Owner { .. }) && is_live(&job.task.request().1) {
            self.fail_own_read(now, job.client, answer, out);
        } else {
            job.damaged.extend(matches!(answer, SnapshotAnswer::Damaged(_)).then_some(from));
            self.ask_copy(now, id.seq, job, out);
        }
    }

    pub(crate) fn reader_timer(&mut self, now: Time, out: &mut Outputs) {
        let due: Vec<(u64, Job)> = self.reader.jobs.extract_if(.., |_, job| job.retry_at <= now).collect();
        self.reader.wake =
            self.reader.jobs.values().map(|job| job.retry_at).min().filter(|at| *at != Time::NEVER);
        due.into_iter().for_each(|(number, job)| self.ask_copy(now, number, job, out));
    }
}

/// Returns true for a read of a clone's own blocks. If the owner asks, only its own copy may answer.
fn is_live(op: &SnapshotOp) -> bool {
    matches!(
        op,
        SnapshotOp::Read { snapshot: SnapshotNumber::LIVE, .. }
            | SnapshotOp::Status { snapshot: SnapshotNumber::LIVE, .. }
    )
}
