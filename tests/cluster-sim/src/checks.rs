//! The promises that must come true after a while: guests run, nothing is left over, and the operator is told.
//!
//! The checks use only the API, the notifications and the guests' own reports. Each flaw begins with its rule's name.

use crate::cluster::{disk_file, host_name, log_file};
use crate::guest::RING_BLOCKS;
use crate::kernel::HostIndex;
use crate::witness::{Guest, Harm, Wish};
use crate::world::{Round, Vm, World};
use anyhow::{Result, bail, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Time for which the same flaws may last. It covers the product's longest backoff.
const PATIENCE: Duration = Duration::from_secs(330);
/// The same, while a guest shuts down. Holdfast reports that only after ten minutes.
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(700);
/// Time for which changing flaws may last.
const SETTLE_LIMIT: Duration = Duration::from_secs(1200);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The beginning of every name that the operator gives after the installation.
pub const NEW_NAME: &str = "new";
pub const FIRST_VMS: [&str; 4] = ["ledger", "shop", "wiki", "mail"];

/// Problems that rightly outlast their causes, or that follow from the operator's own choices.
const LASTING_PROBLEMS: &[&str] = &[
    "disk-failing",
    "vm-shutdown-waiting",
    "vm-restart-waiting",
    "vm-started-early",
    "ha-no-capacity",
    "vm-forced-off",
    "host-crashing",
    "host-quarantined",
    "vm-crashing",
    "vm-pending",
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
            let patience =
                if self.vms.iter().any(Vm::is_waiting_for_guest) { SHUTDOWN_PATIENCE } else { PATIENCE };
            if self.now() > changed + patience || self.now() > began + SETTLE_LIMIT {
                bail!("{}", flaws.join("\n"));
            }
        }
    }

    /// Waits until each guest writes that should, and that has a place to run.
    pub fn expect_guests(&mut self) -> Result<()> {
        self.wait_for(|world, _, since| Ok(world.idle_guests(since)))
    }

    /// Waits until each guest with high availability has checked and replaced all its records, and no segment is stalled.
    pub fn expect_protected_guests(&mut self) -> Result<()> {
        let records = self.witness.guests.iter().map(|(uuid, guest)| (uuid.clone(), guest.record));
        let records = BTreeMap::from_iter(records);

        self.wait_for(|world, host, _| {
            let is_idle = |(vm, guest): &(&Vm, &Guest)| {
                let earlier = records.get(&vm.uuid).copied().unwrap_or_default();
                guest.record <= earlier + RING_BLOCKS
                    || !guest.is_running(world.now())
                    || !world.has_process(guest)
            };
            let mut flaws = Vec::from_iter(world.protected_guests().filter(is_idle).map(|(vm, _)| {
                let reason = vm.reason.as_deref().unwrap_or("no reason");
                format!("broken-promise: {} does not write, and is {}: {reason}", vm.name, vm.state)
            }));

            let segments = &world.cluster.get(host, "status")?.unwrap_or_default()["segments"];
            flaws.extend((segments["stalled"] != 0).then(|| "broken-promise: segments are stalled".into()));
            Ok(flaws)
        })
    }

    /// Returns the VMs with high availability whose guests have ever run.
    fn protected_guests(&self) -> impl Iterator<Item = (&Vm, &Guest)> {
        let protected = self.vms.iter().filter(|vm| vm.high_availability);
        protected.map(|vm| (vm, &self.witness.guests[&vm.uuid])).filter(|(_, guest)| guest.process.is_some())
    }

    pub fn places_of_protected_guests(&self) -> Vec<HostIndex> {
        self.protected_guests().filter_map(|(_, guest)| self.cluster.kernel.host_of(guest.process?)).collect()
    }

    /// Waits until `status` says that any one failure domain may fail.
    pub fn expect_promise(&mut self) -> Result<()> {
        self.wait_for(|world, host, _| {
            let domains = &world.cluster.get(host, "status")?.unwrap_or_default()["domains"];
            Ok(Vec::from_iter((domains["any_may_fail"] != true).then(|| format!("no-promise: {domains}"))))
        })
    }

    /// Waits until a message names the host in an alarm with this code. An alarm that returns before its end was
    /// announced needs no second message.
    pub fn expect_message(&mut self, code: &str, host: HostIndex) -> Result<()> {
        self.wait_for(|world, _, _| {
            let is_told = world.witness.is_alarmed_about(code, host);
            Ok(Vec::from_iter((!is_told).then(|| format!("nobody-told: no message has the alarm {code}"))))
        })
    }

    /// Waits until the cluster has a majority, and all its hosts are up.
    pub fn expect_hosts(&mut self) -> Result<()> {
        self.wait_for(|world, host, _| {
            let status = world.cluster.get(host, "status")?.unwrap_or_default();
            let mut away = world.select(host, "hosts", "name", |host| host["state"] != "up")?;
            away.extend((status["control_quorum"] != true).then(|| "the majority".into()));
            Ok(away.into_iter().map(|what| format!("never-heals: {what} is missing")).collect())
        })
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
                |line: &str| line.contains("panicked at") || line.contains("stopped by an internal check");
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
            let vm = self.vms.iter().find(|vm| vm.uuid == *uuid);
            if vm.is_some_and(|vm| vm.state == "running") {
                // A VM runs before its guest has booted. The permissions of earlier commands last until then.
                let earlier = if guest.is_starting { guest.wish } else { Wish::default() };
                guest.wish = Wish { should_run: true, has_reserved_room: false, ..earlier };
                guest.wrote_at = now;
            } else {
                guest.wish.should_run = false;
            }
            guest.wish.should_exist = vm.is_some();
        }
    }

    fn idle_guests(&self, since: Duration) -> Vec<String> {
        let mut flaws = Vec::new();
        for (uuid, guest) in &self.witness.guests {
            let name = guest.name();
            let Some(vm) = self.vms.iter().find(|vm| vm.uuid == *uuid) else {
                flaws.extend(guest.wish.should_exist.then(|| format!("vm-lost: {name}")));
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
        // Memory that was added for the next start must not keep a guest off after a failure.
        let has_failed = guest.wish.should_run && !guest.wish.may_boot && !guest.will_power_off;
        let needed = if has_failed { guest.memory_mib.min(vm.memory >> 20) } else { vm.memory >> 20 };
        let is_on_absent_host = vm.host().is_some_and(|host| self.absent.contains(&host));
        let is_waiting = vm.state == "pending" || is_on_absent_host;
        if !is_waiting || guest.wish.has_reserved_room {
            return false;
        }

        // The exact reserve of a host is the product's business.
        let has_room = |host: HostIndex| {
            self.witness.used_memory_mib(kernel, host) + needed <= kernel.hosts[host].memory_mib * 2 / 3
        };
        let is_allowed = |host| !self.round.has_command(&format!("maintenance on {}", host_name(host)));
        let is_usable = |host| !self.absent.contains(&host) && is_allowed(host) && has_room(host);
        let is_bound = !vm.high_availability || !guest.wish.should_run || self.round.has_command("--strict");
        let mut servers = self.cluster.hosts().filter(|host| !self.cluster.is_tie_breaker(*host));
        if is_bound { !servers.all(is_usable) } else { !servers.any(is_usable) }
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

        // A failed disk returns by itself only if it is needed. The manual tells the operator to add it again.
        for path in self.select(host, "disks", "path", |disk| disk["state"] == "failed")? {
            let owner = self.cluster.hosts().find(|host| disk_file(*host) == Path::new(&path));
            if let Some(owner) = owner.filter(|_| self.round.has_disk_errors && !self.has_running_commands())
            {
                self.command(owner, &format!("disk add {path}"))?;
            }
        }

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
            let told_of = |topic, since| self.witness.has_message(guest, topic, since);
            let (is_told, what) = match harm {
                // A series of crashes has one message.
                Harm::UnaskedBoot => {
                    (told_of("restarted", *since) || told_of("crashing", Duration::ZERO), "was booted again")
                }
                Harm::Stall => {
                    (told_of("vm-", *since) || self.witness.has_critical_message(*since), "stood still")
                }
            };
            if !is_told && guest.wish.should_exist {
                flaws.push(format!("nobody-told: {} {what}", guest.name()));
            }
        }

        for vm in self.vms.iter().filter(|vm| vm.is_waiting_for_guest()) {
            let guest = &self.witness.guests[&vm.uuid];
            if !guest
                .asked_to_power_off_at
                .is_some_and(|since| self.witness.has_message(guest, "waiting", since))
            {
                flaws.push(format!("nobody-told: {} is {}, but its guest ignores that", vm.name, vm.state));
            }
        }
        flaws
    }
}
