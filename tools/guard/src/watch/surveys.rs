//! Runs the inventory and the surveys of the exposure and the activity in the background. Only the survey of the
//! activity has normal priority, because the process that it looks for may be using all processors.

use crate::activity::Activity;
use crate::exposure::Exposure;
use crate::host::{Host, LOG_SECONDS};
use crate::inventory::Inventory;
use crate::job::Job;
use crate::path::HostPath;
use holdfast_guard_core::{Author, BURST_SECONDS};
use holdfast_types::{Duration, Time, UnixSeconds};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

const INVENTORY_INTERVAL: Duration = Duration::from_secs(3600);
/// Delay of a running host's first inventory. A host that has just booted needs its disks for its VMs.
const BOOT_DELAY: Duration = Duration::from_secs(120);
const EXPOSURE_INTERVAL: Duration = Duration::from_secs(5);
const ACTIVITY_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between two readings of the logs while clients connect to sshd.
const LOG_INTERVAL: Duration = Duration::from_secs(15);
/// Time within which a client that has connected may still log in (sshd's LoginGraceTime, and a reading).
const LOGIN_TIME: Duration = Duration::from_secs(140);
/// Time without progress after which a survey is reported as stalled. It is not started again while it hangs.
const STALL_TIME: std::time::Duration = std::time::Duration::from_secs(300);
const LOWEST_PRIORITY: i32 = 19;

/// The schedule and the running jobs.
pub struct Surveys {
    inventory: Option<Job<Inventory>>,
    exposure: Option<Job<Exposure>>,
    activity: Option<Job<Activity>>,
    /// True if dpkg was at work when the survey of the activity began.
    was_installing: bool,
    next_activity: Time,
    earliest_inventory: Time,
    next_inventory: Time,
    next_exposure: Time,
    /// The time when the logs were last read.
    logs_read: Option<Time>,
    last_connection: Time,
}

/// Lowers the priority of the calling thread. The priority of its disk requests follows (ioprio_set(2)).
fn yield_to_others() {
    _ = rustix::process::setpriority_process(None, LOWEST_PRIORITY);
}

/// Returns a job's result, or an error while it is stalled.
fn result<T: Send + 'static>(slot: &mut Option<Job<T>>) -> Option<io::Result<T>> {
    let job = slot.as_mut()?;
    match job.poll() {
        Some(result) => slot.take().map(|_| result),
        None => (job.idle_time() > STALL_TIME).then(|| Err(Job::<T>::stalled())),
    }
}

impl Surveys {
    pub fn new(now: Time, host: &Host) -> Surveys {
        let first = if host.root() == Path::new("/") { now + BOOT_DELAY } else { now };
        Surveys {
            inventory: None,
            exposure: None,
            activity: None,
            was_installing: false,
            next_activity: now,
            earliest_inventory: first,
            next_inventory: first,
            next_exposure: now,
            logs_read: None,
            last_connection: now,
        }
    }

    pub fn inventory_soon(&mut self, now: Time) {
        self.next_inventory = self.earliest_inventory.max(now);
    }

    /// Notes that sshd has started a process for a client.
    pub fn note_connection(&mut self, now: Time) {
        self.last_connection = now;
    }

    /// Surveys the activity if that is due. `author` gives a process's recorded lineage. Returns true if there is news.
    pub fn advance_activity(
        &mut self,
        now: Time,
        host: &mut Host,
        mut author: impl FnMut(&Host, u32, UnixSeconds) -> Author,
    ) -> bool {
        // dpkg may have begun during the survey, whose verdicts would then be too early.
        if let Some(mut result) =
            result(&mut self.activity).filter(|_| self.was_installing || !host.is_installing())
        {
            _ = result.as_mut().map(|activity| activity.name_authors(|pid, since| author(host, pid, since)));
            return host.set_activity(result);
        }
        if self.activity.is_none() && now >= self.next_activity {
            self.next_activity = now + ACTIVITY_INTERVAL;
            self.was_installing = host.is_installing();
            match host.start_activity() {
                Ok(job) => self.activity = Some(job),
                Err(error) => return host.set_activity(Err(error)),
            }
        }
        false
    }

    /// Starts the surveys that are due, and gives the host the results. If there is news, it returns the files that
    /// need a closer look. `sees_connections` is true if [`Surveys::note_connection`] is called.
    pub fn advance(
        &mut self,
        now: Time,
        host: &mut Host,
        sees_connections: bool,
    ) -> Option<BTreeSet<HostPath>> {
        let mut inventory = result(&mut self.inventory);
        let mut exposure = result(&mut self.exposure);

        // A survey starts from the last one's result, so it never starts in the call that takes this result.
        let is_inventory_idle = self.inventory.is_none() && inventory.is_none();
        if is_inventory_idle && now >= self.next_inventory && !host.is_installing() {
            self.next_inventory = now + INVENTORY_INTERVAL;
            match host.start_inventory(1, yield_to_others) {
                Ok(job) => self.inventory = Some(job),
                Err(error) => inventory = Some(Err(error)),
            }
        }

        let is_exposure_idle = self.exposure.is_none() && exposure.is_none();
        if is_exposure_idle && now >= self.next_exposure {
            self.next_exposure = now + EXPOSURE_INTERVAL;

            // Choose how many seconds of sshd's log to read: a long period at first, and later a short one if someone may
            // have logged in.
            let may_have_logins =
                !sees_connections || self.logs_read < Some(self.last_connection + LOGIN_TIME);
            let seconds = match self.logs_read.map(|at| now.since(at)) {
                None => Some(LOG_SECONDS),
                Some(age) => (may_have_logins && age >= LOG_INTERVAL)
                    .then_some(BURST_SECONDS + LOGIN_TIME.0 / 1_000_000_000),
            };
            if seconds.is_some() {
                self.logs_read = Some(now);
            }

            let is_live = true;
            match host.start_exposure(is_live, seconds, yield_to_others) {
                Ok(job) => self.exposure = Some(job),
                Err(error) => exposure = Some(Err(error)),
            }
        }

        let has_news = exposure.is_some_and(|result| host.set_exposure(result));
        match inventory {
            Some(result) => Some(host.set_inventory(result)),
            None => has_news.then(BTreeSet::new),
        }
    }
}
