//! The promises that must come true after a while: guests run, nothing is left over, and the operator is told.
//!
//! The checks use only the API, the notifications and the guests' own reports. Each flaw begins with its rule's name.

use crate::cluster::{host_name, log_file};
use crate::kernel::HostIndex;
use crate::witness::{Guest, Harm, Wish};
use crate::world::{Round, Vm, World};
use anyhow::{Result, bail, ensure};
use serde_json::Value;
use std::time::Duration;

/// Time for which the same flaws may last. It covers the longest timers of the product.
const PATIENCE: Duration = Duration::from_secs(330);
/// Time for which changing flaws may last.
const SETTLE_LIMIT: Duration = Duration::from_secs(1200);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The beginning of every name that the operator gives after the installation.
pub const NEW_NAME: &str = "new";
pub const FIRST_VMS: [&str; 3] = ["ledger", "shop", "wiki"];

/// Problems that rightly outlast their causes, or that follow from the operator's own choices.
const LASTING_PROBLEMS: &[&str] = &[
    "disk-failing",
    "ha-no-capacity",
    "vm-forced-off",
    "host-crashing",
    "host-quarantined",
    "vm-crashing",
    "vm-pending",
    "vm-restarted",
];

impl World {
    /// Waits until `find` reports no flaw. It gets a host to ask, and the time at which the wait began.
    fn wait_for(
        &mut self,
        find: impl Fn(&mut Self, HostIndex, Duration) -> Result<Vec<String>>,
    ) -> Result<()> {
        let began = self.now();
        let mut changed = began;
        let mut earlier = Vec::new();
        loop {
            self.pass(((self.now() - began) / 4).clamp(Duration::from_secs(1), MAX_POLL_INTERVAL))?;
            let flaws = match self.any_present_host() {
                Some(host) if self.look_at_vms(host)? => find(self, host, began)?,
                _ => vec!["no-answer: a host does not list the VMs".into()],
            };
            if flaws.is_empty() {
                return Ok(());
            }

            // The numbers in a text may count the time.
            let shapes = Vec::from_iter(flaws.iter().map(|flaw| flaw.replace(char::is_numeric, "")));
            if shapes != earlier {
                changed = self.now();
                earlier = shapes;
            }
            if self.now() > changed + PATIENCE || self.now() > began + SETTLE_LIMIT {
                bail!("{}", flaws.join("\n"));
            }
        }
    }

    /// Waits until each guest writes that should, and that has a place to run.
    pub fn expect_guests(&mut self) -> Result<()> {
        self.wait_for(|world, _, since| Ok(world.idle_guests(since)))
    }

    /// Waits until all promises hold, and ends the round.
    pub fn settle(&mut self) -> Result<()> {
        self.wait_for(|world, host, since| {
            let mut flaws = world.idle_guests(since);
            if flaws.is_empty() {
                flaws = world.leftovers(host)?;
                flaws.extend(world.problems(host)?);
                flaws.extend(world.untold_harms());
            }
            Ok(flaws)
        })?;

        let boot = self.witness.harms.iter().find(|(harm, ..)| *harm == Harm::UnaskedBoot);
        if let Some((_, uuid, _)) = boot.filter(|_| !self.round.may_cost_guests) {
            bail!(
                "needless-boot: {} was booted again although no fault called for that",
                self.witness.guests[uuid].name()
            );
        }
        for host in self.cluster.hosts() {
            let log = std::fs::read_to_string(log_file(host))?;
            let is_bug =
                |line: &str| line.contains("panicked") || line.contains("stopped by an internal check");
            let panic = Vec::from_iter(log.lines().skip_while(|line| !is_bug(line)).take(2));
            ensure!(panic.is_empty(), "panic: {}: {}", host_name(host), panic.join(" "));
        }

        self.witness.harms.clear();
        self.round = Round::default();
        self.adopt_wishes();
        Ok(())
    }

    /// Takes the state that the API shows for the operator's wish. An interrupted command may have gone either way.
    pub fn adopt_wishes(&mut self) {
        let now = self.now();
        for (uuid, guest) in &mut self.witness.guests {
            if self.vms.iter().any(|vm| vm.uuid == *uuid && vm.state == "running") {
                guest.wish = Wish { should_run: true, ..Wish::default() };
                guest.wrote_at = now;
            } else {
                guest.wish.should_run = false;
            }
        }
    }

    fn idle_guests(&self, since: Duration) -> Vec<String> {
        let mut flaws = Vec::new();
        for (uuid, guest) in &self.witness.guests {
            let name = guest.name();
            let Some(vm) = self.vms.iter().find(|vm| vm.uuid == *uuid) else {
                flaws.extend(
                    (guest.wish.should_run && !guest.wish.may_vanish).then(|| format!("vm-lost: {name}")),
                );
                continue;
            };

            let is_off_by_request = vm.state == "stopped" && !guest.wish.should_run;
            if is_off_by_request || self.may_wait_for_host(vm, guest) {
                continue;
            }
            if !guest.is_running(self.now()) || !self.has_process(guest) {
                flaws.push(format!(
                    "guest-off: {name} is {}: {}",
                    vm.state,
                    vm.reason.as_deref().unwrap_or("no reason")
                ));
            } else if guest.is_frozen {
                flaws.push(format!("guest-frozen: {name}"));
            } else if guest.wrote_at <= since || guest.will_power_off {
                flaws.push(format!("guest-stalled: {name} is {}", vm.state));
            }
        }
        flaws
    }

    fn has_process(&self, guest: &Guest) -> bool {
        guest.process.is_some_and(|process| self.cluster.kernel.host_of(process).is_some())
    }

    /// Returns true if a VM may be off, because no host that the operator allows is sure to have room for it.
    fn may_wait_for_host(&self, vm: &Vm, guest: &Guest) -> bool {
        let kernel = &self.cluster.kernel;
        let needed = vm.memory >> 20;
        let is_on_absent_host = vm.host().is_some_and(|host| self.absent.contains_key(&host));
        let is_waiting = vm.state == "pending" || is_on_absent_host;
        let could_ever_fit = needed < kernel.hosts[0].memory_mib;
        if !is_waiting || guest.wish.has_reserved_room || guest.wish.should_run && !could_ever_fit {
            return false;
        }

        // The exact reserve of a host is the product's business.
        let has_room = |host: HostIndex| {
            self.witness.used_memory_mib(kernel, host) + needed <= kernel.hosts[host].memory_mib * 2 / 3
        };
        let is_allowed = |host| !self.round.has_command(&format!("maintenance on {}", host_name(host)));
        let is_usable = |host| !self.absent.contains_key(&host) && is_allowed(host) && has_room(host);
        let is_bound = !vm.high_availability || !guest.wish.should_run || self.round.has_command("--strict");
        if is_bound { !self.cluster.hosts().all(is_usable) } else { !self.cluster.hosts().any(is_usable) }
    }

    /// Returns the texts in one field of those items of a list that `is_wanted` selects.
    fn select(
        &mut self,
        host: HostIndex,
        path: &str,
        field: &str,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Result<Vec<String>> {
        let Some(items) = self.cluster.list(host, path)? else {
            return Ok(vec![format!("(no answer for {path})")]);
        };
        Ok(items
            .into_iter()
            .filter(is_wanted)
            .filter_map(|item| item[field].as_str().map(String::from))
            .collect())
    }

    fn leftovers(&mut self, host: HostIndex) -> Result<Vec<String>> {
        let mut left = self.select(host, "tasks", "description", |task| task["state"] == "running")?;

        let vms = self.vms.clone();
        let is_named_by_operator = |name: &str| name.starts_with(NEW_NAME) || FIRST_VMS.contains(&name);
        left.extend(
            vms.iter().filter(|vm| !is_named_by_operator(&vm.name)).map(|vm| format!("the VM {}", vm.name)),
        );

        let disks = Vec::from_iter(vms.iter().flat_map(|vm| &vm.disks));
        let images = self.select(host, "images", "name", |_| true)?;
        let is_wanted = |name: &String| {
            disks.iter().any(|disk| disk["volume"] == *name)
                || images.iter().any(|image| *name == format!("image-{image}"))
                || name.starts_with(NEW_NAME) && name.ends_with("volume")
        };
        let volumes = self.select(host, "volumes", "name", |_| true)?;
        left.extend(volumes.iter().filter(|name| !is_wanted(name)).map(|name| format!("the volume {name}")));

        for vm in &vms {
            let devices = vm.disks.iter().chain(&vm.interfaces);
            let changing =
                devices.filter(|device| device["attaching"] == true || device["detaching"] == true);
            left.extend(changing.map(|device| format!("a change of {}: {device}", vm.name)));
        }

        let survivors =
            self.round.stopped_processes.iter().filter(|id| self.cluster.kernel.host_of(**id).is_some());
        left.extend(survivors.map(|id| format!("the QEMU {id}, whose VM was stopped")));

        let mut shown = Vec::from_iter(vms.iter().filter_map(|vm| Some((vm.uuid.clone(), vm.host()?))));
        shown.sort();
        let processes = self.witness.processes(&self.cluster.kernel);
        left.extend((processes != shown).then(|| format!("the QEMUs {processes:?} instead of {shown:?}")));
        Ok(left.into_iter().map(|what| format!("left-over: {what}")).collect())
    }

    fn problems(&mut self, host: HostIndex) -> Result<Vec<String>> {
        let status = self.cluster.get(host, "status")?;
        let Some(status) = status.filter(|_| self.present_hosts().len() == self.cluster.hosts().len()) else {
            return Ok(vec!["no-answer: a daemon is away".into()]);
        };

        let is_passing = |problem: &&Value| !LASTING_PROBLEMS.iter().any(|code| problem["code"] == *code);
        let problems = status["problems"].as_array().into_iter().flatten().filter(is_passing);
        Ok(problems
            .map(|problem| format!("never-heals: {}: {}", problem["code"], problem["summary"]))
            .collect())
    }

    fn untold_harms(&self) -> Vec<String> {
        let mut flaws = Vec::new();
        for (harm, uuid, since) in &self.witness.harms {
            let guest = &self.witness.guests[uuid];
            let (is_told, what) = match harm {
                Harm::UnaskedBoot => (self.witness.has_message_about(guest, *since), "was booted again"),
                Harm::Stall => (self.witness.has_message_since(*since), "stood still"),
            };
            if !is_told && !guest.wish.may_vanish {
                flaws.push(format!("nobody-told: {} {what}", guest.name()));
            }
        }

        for vm in self.vms.iter().filter(|vm| vm.is_waiting_for_guest()) {
            let guest = &self.witness.guests[&vm.uuid];
            if !guest.asked_to_power_off_at.is_some_and(|since| self.witness.has_message_about(guest, since))
            {
                flaws.push(format!("nobody-told: {} is {}, but its guest ignores that", vm.name, vm.state));
            }
        }
        flaws
    }
}
