//! Follows what the guests experience, what the operator has asked of them, and what he has been told.
//!
//! The witness checks the promises that hold at every moment. It never asks Holdfast.

use crate::guest::{Behaviour, Experience, REPORTS, Report};
use crate::kernel::{HostIndex, Kernel, Pid};
use crate::{cluster::host_name, sandbox::MESSAGES};
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::read_to_string;
use std::time::Duration;

/// Time without a write after which a guest has suffered, so that the cluster is not healthy and somebody must be told.
pub const HARMFUL_STALL: Duration = Duration::from_secs(120);
/// Time since its last sign of life for which a guest counts as running.
const LIVELY: Duration = Duration::from_secs(3);
/// Memory that the manual promises to leave to a small host itself.
const HOST_RESERVE_MIB: u64 = 2 << 10;

/// Prints a line of the history.
pub fn narrate(now: Duration, text: impl std::fmt::Display) {
    let seconds = now.as_secs();
    println!("{:02}:{:02}.{:03}  {text}", seconds / 60, seconds % 60, now.subsec_millis());
}

/// The promises and permissions that follow from the operator's commands.
#[derive(Clone, Copy, Default)]
pub struct Wish {
    pub should_run: bool,
    pub may_boot: bool,
    pub may_lose_writes: bool,
    pub should_exist: bool,
    /// Holdfast has agreed to stop the guest in order to start it, and nothing has happened since.
    pub has_reserved_room: bool,
}

/// The life of a VM's guest, across its boots and hosts.
#[derive(Default)]
pub struct Guest {
    /// All names that the VM has had. The current one is last.
    pub names: Vec<String>,
    pub wish: Wish,
    /// The QEMU that has executed the guest last.
    pub process: Option<Pid>,
    pub memory_mib: u64,
    earlier_processes: BTreeSet<Pid>,
    ran_at: Duration,
    /// The time of its last write, or of the last moment at which none was due.
    pub wrote_at: Duration,
    /// The number of its last acknowledged write.
    pub record: u64,
    /// A rollback has succeeded. Its snapshot was taken before the first write.
    pub must_boot_blank: bool,
    pub booted_blank_at: Duration,
    /// A QEMU has started, and the guest has neither booted nor written since.
    pub is_starting: bool,
    pub is_frozen: bool,
    pub asked_to_power_off_at: Option<Duration>,
    pub will_power_off: bool,
    has_powered_off: bool,
}

impl Guest {
    pub fn name(&self) -> &str {
        self.names.last().map_or("", String::as_str)
    }

    pub fn is_running(&self, now: Duration) -> bool {
        now < self.ran_at + LIVELY && !self.has_powered_off
    }

    pub fn is_stalled(&self, now: Duration) -> bool {
        self.wish.should_run && now > self.wrote_at + HARMFUL_STALL
    }
}

/// A harm to a guest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    UnaskedBoot,
    Stall,
}

struct Qemu {
    uuid: String,
    memory_mib: u64,
    /// The time at which the guest's previous process ran last.
    follows: Duration,
}

/// The observer of guests and notifications.
pub struct Witness {
    /// The guests, by their UUIDs.
    pub guests: BTreeMap<String, Guest>,
    /// The harms of this round, with the UUIDs of their guests and the times at which they began.
    pub harms: BTreeSet<(Harm, String, Duration)>,
    qemus: BTreeMap<Pid, Qemu>,
    /// The alarms in all messages, with the times of their arrival.
    told: Vec<(Duration, Value)>,
    /// The alarms that a message has announced as new, with the times of their arrival.
    raised: Vec<(Duration, Value)>,
    open_alarms: BTreeSet<String>,
    /// The last summaries of the alarms that no message has resolved, by their codes and subjects.
    open_summaries: BTreeMap<(String, String), String>,
    reports: File,
    inbox: File,
}

impl Witness {
    pub fn new() -> Result<Self> {
        Ok(Self {
            guests: BTreeMap::new(),
            harms: BTreeSet::new(),
            qemus: BTreeMap::new(),
            told: Vec::new(),
            raised: Vec::new(),
            open_alarms: BTreeSet::new(),
            open_summaries: BTreeMap::new(),
            reports: File::open(REPORTS)?,
            inbox: File::open(MESSAGES)?,
        })
    }

    /// Takes in all that has happened since the last call.
    pub fn observe(&mut self, kernel: &Kernel) -> Result<()> {
        let now = kernel.now();
        for line in read_to_string(&self.reports)?.lines() {
            self.follow(kernel, serde_json::from_str(line)?)?;
        }

        for line in read_to_string(&self.inbox)?.lines() {
            let message: Value = serde_json::from_str(line)?;
            let text = message["text"].as_str().context("a notification has no text")?;
            narrate(now, format_args!("    message: {}", text.lines().next().unwrap_or_default()));

            let raised = message["alarms"].as_array().filter(|_| message["kind"] == "raised");
            self.raised.extend(raised.into_iter().flatten().map(|alarm| (now, alarm.clone())));
            for alarm in
                ["alarms", "effects"].into_iter().filter_map(|list| message[list].as_array()).flatten()
            {
                let code = alarm["code"].as_str().unwrap_or_default();
                let key = (code.to_owned(), alarm["subject"].to_string());
                if message["kind"] == "ended" {
                    self.open_summaries.remove(&key);
                    self.open_alarms.remove(code);
                } else {
                    self.open_alarms.insert(code.into());
                    self.open_summaries.insert(key, alarm["summary"].to_string());
                    self.told.push((now, alarm.clone()));
                }
            }
        }

        for (uuid, guest) in self.guests.iter().filter(|(_, guest)| guest.is_stalled(now)) {
            self.harms.insert((Harm::Stall, uuid.clone(), guest.wrote_at));
        }
        for (index, host) in kernel.hosts.iter().enumerate() {
            let used = self.used_memory_mib(kernel, index);
            ensure!(
                used + HOST_RESERVE_MIB <= host.memory_mib,
                "overfilled: {} runs guests with {used} MiB",
                host_name(index)
            );
        }
        Ok(())
    }

    fn follow(&mut self, kernel: &Kernel, Report { uuid, process, experience }: Report) -> Result<()> {
        let now = kernel.now();
        let process = Pid::from_raw(process);
        let guest = self.guests.entry(uuid.clone()).or_default();
        let name = guest.name().to_owned();
        let tell = |what: &str| {
            let place =
                kernel.host_of(process).map(|host| format!(" on {}", host_name(host))).unwrap_or_default();
            narrate(now, format_args!("    {name} {what}{place}"));
        };

        match experience {
            Experience::QemuStarted { name, memory_mib } => {
                guest.names.extend(guest.names.is_empty().then_some(name));
                guest.is_starting = true;
                self.qemus.insert(process, Qemu { uuid, memory_mib, follows: guest.ran_at });
            }
            Experience::Ran => {
                ensure!(
                    !guest.earlier_processes.contains(&process),
                    "two-guests: {name} runs on after its successor"
                );
                if guest.process != Some(process) {
                    tell("runs");
                    guest.memory_mib = self.qemus[&process].memory_mib;
                    guest.earlier_processes.extend(guest.process.replace(process));
                }
                guest.ran_at = now;
            }
            Experience::Booted { record } => {
                tell(&format!("boots with record {record}"));
                let has_all_writes = record >= guest.record || guest.wish.may_lose_writes;
                ensure!(has_all_writes, "lost-write: {name} has written record {}", guest.record);
                ensure!(record == 0 || !guest.must_boot_blank, "wrong-data: {name} was not rolled back");
                if record == 0 {
                    guest.booted_blank_at = now;
                    guest.must_boot_blank = false;
                }
                let was_up = !guest.earlier_processes.is_empty() && !guest.has_powered_off;
                if was_up && guest.wish.should_run && !guest.wish.may_boot {
                    self.harms.insert((Harm::UnaskedBoot, uuid, self.qemus[&process].follows));
                }

                guest.record = record;
                guest.is_starting = false;
                guest.is_frozen = false;
                guest.asked_to_power_off_at = None;
                guest.will_power_off = false;
                guest.has_powered_off = false;
            }
            Experience::Wrote { record } => {
                ensure!(!guest.must_boot_blank, "wrong-data: {name} writes on after its rollback");
                guest.record = record;
                guest.wrote_at = now;
                guest.is_starting = false;
            }
            Experience::WrongData(what) => bail!("wrong-data: {name}: {what}"),
            Experience::FreezeBegan => guest.is_frozen = true,
            Experience::Frozen => tell("is frozen"),
            Experience::Thawed => {
                tell("is thawed");
                guest.is_frozen = false;
            }
            Experience::AskedToPowerOff => {
                guest.asked_to_power_off_at.get_or_insert(now);
                guest.will_power_off |= Behaviour::load(&uuid).shutdown_seconds.is_some();
            }
            Experience::PoweredOff { was_asked } => {
                tell("powers off");
                guest.wish.should_run &= was_asked;
                guest.has_powered_off = true;
            }
            Experience::MigrationBegan => tell("begins to migrate"),
        }
        Ok(())
    }

    /// Returns the memory of the guests that this host executes.
    pub fn used_memory_mib(&self, kernel: &Kernel, host: HostIndex) -> u64 {
        let is_here = |guest: &&Guest| guest.process.and_then(|id| kernel.host_of(id)) == Some(host);
        self.guests.values().filter(is_here).map(|guest| guest.memory_mib).sum()
    }

    /// Returns the UUID and the host of each QEMU process that exists, in ascending order.
    pub fn processes(&self, kernel: &Kernel) -> Vec<(String, HostIndex)> {
        let living =
            self.qemus.iter().filter_map(|(id, qemu)| Some((qemu.uuid.clone(), kernel.host_of(*id)?)));
        let mut living = Vec::from_iter(living);
        living.sort();
        living
    }

    /// Returns true if the last message with this code has not resolved it.
    pub fn is_alarmed(&self, code: &str) -> bool {
        self.open_alarms.contains(code)
    }

    /// Returns true if an alarm with this code has named the host, and no message has resolved it.
    pub fn is_alarmed_about(&self, code: &str, host: HostIndex) -> bool {
        self.open_summaries
            .iter()
            .any(|((open, _), summary)| open == code && summary.contains(&host_name(host)))
    }

    /// Returns the summary from each announcement of an alarm with this code.
    pub fn announcements(&self, code: &str, since: Duration) -> Vec<String> {
        let recent = self.raised.iter().filter(|(time, alarm)| *time >= since && alarm["code"] == code);
        recent.map(|(_, alarm)| alarm["summary"].to_string()).collect()
    }

    pub fn has_critical_message(&self, since: Duration) -> bool {
        self.told.iter().any(|(time, alarm)| *time >= since && alarm["severity"] == "critical")
    }

    /// Returns true if a message has named the guest, in an alarm whose code contains `topic`.
    pub fn has_message(&self, guest: &Guest, topic: &str, since: Duration) -> bool {
        let names_it = |text: String| {
            text.split(|c: char| !c.is_alphanumeric()).any(|word| guest.names.iter().any(|name| name == word))
        };
        let mut recent = self.told.iter().filter(|(time, _)| *time >= since);
        recent.any(|(_, alarm)| alarm["code"].to_string().contains(topic) && names_it(alarm.to_string()))
    }
}
