//! Starts the surveys of a whole host, and takes their results: the inventory, the exposure and the activity.

use super::{Host, STALL_TIMEOUT};
use crate::activity::{self, Activity};
use crate::exposure::{self, Exposure};
use crate::inventory::{self, Inventory};
use crate::job::Job;
use crate::path::HostPath;
use crate::socket;
use crate::state::State;
use holdfast_guard_core::{Condition, GuardRequest};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

/// Number of threads of a command's inventory. They mostly wait for the disk.
const INVENTORY_THREADS: usize = 6;
/// Age of the oldest login that a first survey reads from the journal.
pub const LOG_SECONDS: u64 = 7 * 24 * 3600;
const INVENTORY: &str = "programs and libraries";
const EXPOSURE: &str = "passwords, logins and ports";
const ACTIVITY: &str = "processes and listeners";

impl Host {
    pub(super) fn collect_conditions(&mut self) {
        let of_packages = self.database.conditions.iter().cloned().chain(self.inventory.memory.conditions());
        self.conditions = of_packages
            .chain(self.installs.conditions(crate::packages::STATUS))
            .chain(self.exposure.conditions.iter().chain(self.activity.conditions()).cloned())
            .collect();
    }

    /// Starts the inventory of all files on another thread, which calls `prepare` first.
    pub fn start_inventory(&self, threads: usize, prepare: fn()) -> io::Result<Job<Inventory>> {
        let real_root = self.root.clone();
        let database = self.database.clone();
        let last = self.inventory.memory.clone();
        self.tree.start(move |root| {
            prepare();
            inventory::take(root, &real_root, &database, &last, threads)
        })
    }

    /// Takes an inventory's result. Returns the files that need a closer look.
    pub fn set_inventory(&mut self, result: io::Result<Inventory>) -> BTreeSet<HostPath> {
        let Some(mut inventory) = self.checked(INVENTORY, result) else { return BTreeSet::new() };
        let suspects = std::mem::take(&mut inventory.suspects);
        self.has_unsaved_surveys |= inventory.memory != self.inventory.memory;
        self.inventory = inventory;
        self.collect_conditions();
        suspects
    }

    pub fn start_exposure(
        &self,
        is_live: bool,
        log_seconds: Option<u64>,
        prepare: fn(),
    ) -> io::Result<Job<Exposure>> {
        let request = exposure::Request { real_root: self.root.clone(), is_live, log_seconds };
        let last = self.exposure.memory.clone();
        self.tree.start(move |root| {
            prepare();
            exposure::survey(root, &request, last)
        })
    }

    /// Takes the result of a survey of the exposure. Returns true if it differs from the last one.
    pub fn set_exposure(&mut self, result: io::Result<Exposure>) -> bool {
        let Some(exposure) = self.checked(EXPOSURE, result) else { return true };
        self.has_unsaved_surveys |= exposure.memory != self.exposure.memory;
        let has_changed = std::mem::replace(&mut self.exposure, exposure) != self.exposure;
        self.collect_conditions();
        has_changed
    }

    pub fn activity_request(&self) -> activity::Request {
        let followed = self.followed.keys().cloned().collect();
        activity::Request {
            real_root: self.root.clone(),
            database: self.database.clone(),
            followed,
            is_installing: self.is_installing(),
        }
    }

    pub fn start_activity(&self) -> io::Result<Job<Activity>> {
        let request = self.activity_request();
        let last = self.activity.clone();
        self.tree.start(move |root| activity::survey(root, &request, last))
    }

    /// Takes the result of a survey of the activity. Returns true if its findings differ from the last ones.
    pub fn set_activity(&mut self, result: io::Result<Activity>) -> bool {
        let Some(mut activity) = self.checked(ACTIVITY, result) else { return true };
        activity.losses.clone_from(&self.activity.losses);
        let is_same = activity.conditions().eq(self.activity.conditions())
            && activity.not_checked == self.activity.not_checked;
        self.activity = activity;
        self.collect_conditions();
        !is_same
    }

    /// Sets the finding about lost events. Returns true if it has changed.
    pub fn set_losses(&mut self, losses: Option<Condition>) -> bool {
        let has_changed = std::mem::replace(&mut self.activity.losses, losses) != self.activity.losses;
        if has_changed {
            self.collect_conditions();
        }
        has_changed
    }

    /// Returns true if the last survey of the activity has failed, or hangs.
    pub fn lacks_activity(&self) -> bool {
        self.not_checked.contains_key(ACTIVITY)
    }

    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Returns true if the tree's host is running here, so that its processes and ports can be seen.
    pub fn is_live(&self) -> bool {
        self.root == Path::new("/") || self.state.as_ref().is_some_and(State::is_watched)
    }

    /// Surveys the activity of a running host, and waits for it. The files must have been examined.
    pub fn survey_activity(&mut self) {
        self.activity = self
            .state
            .as_ref()
            .and_then(|state| socket::ask(state, GuardRequest::Activity))
            .unwrap_or_default();
        if self.is_live() {
            let result = self.start_activity().and_then(|mut job| job.finish(STALL_TIMEOUT, || {}));
            self.set_activity(result);
        }
        self.collect_conditions();
    }

    /// Takes the inventory and surveys the exposure, and waits for both. Returns the files that need a closer look.
    pub fn survey(&mut self, progress: impl Fn()) -> BTreeSet<HostPath> {
        let exposure = self.start_exposure(self.is_live(), Some(LOG_SECONDS), || {});
        let inventory = (!self.is_installing())
            .then(|| self.start_inventory(INVENTORY_THREADS, || {})?.finish(STALL_TIMEOUT, &progress));
        let suspects = inventory.map(|result| self.set_inventory(result)).unwrap_or_default();
        self.set_exposure(exposure.and_then(|mut job| job.finish(STALL_TIMEOUT, || {})));
        suspects
    }
}
