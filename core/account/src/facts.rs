//! What an account is made from: what the hosts have on record, and what the cluster's map says now.

use crate::answer::{Evidence, Source};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// An event counts for a time that was asked for if it came no later than so long after it: people name the minute.
const TIME_TOLERANCE_MS: u64 = 60_000;

/// All that is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountFacts {
    /// What the account is to be about.
    pub object: Object,
    /// The time that was asked for. None: the latest.
    pub at_ms: Option<u64>,
    /// The node that was asked, and when, in milliseconds since 1970: what is so now is so by its map.
    pub asked: (u16, u64),
    /// Every node.
    pub hosts: Vec<HostRecords>,
}

/// What an account can be about, as it is now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    /// A virtual machine.
    Vm(VmNow),
    /// A node.
    Node(NodeNow),
    /// A volume.
    Volume(VolumeNow),
}

/// A virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VmNow {
    /// Its name.
    pub name: String,
    /// What it does: `running`, `waiting`.
    pub state: String,
    /// Why, for people.
    pub reason: Option<String>,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeNow {
    /// Its number.
    pub node: u16,
    /// Control counts on it.
    pub is_up: bool,
}

/// A volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeNow {
    /// Its name.
    pub name: String,
    /// Its number, by which events name it.
    pub id: u64,
    /// Its copies: nodes, and ids of disks.
    pub copies: Vec<(u16, String)>,
    /// Some of it cannot be written now.
    pub is_stalled: bool,
}

/// What a host has on record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostRecords {
    /// Its node.
    pub node: u16,
    /// Its events. None: it does not answer.
    pub events: Option<Vec<Event>>,
    /// What its flight recorder has. None: it has nothing, or does not answer.
    pub recorded: Option<RecorderHistory>,
}

/// An event of a host's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When.
    pub at_ms: u64,
    /// The node that logged it.
    pub node: u16,
    /// What kind.
    pub kind: String,
    /// What, for people.
    pub what: String,
    /// Why, for people.
    pub why: String,
    /// What it is about, for programs.
    pub about: BTreeMap<String, String>,
}

/// What a flight recorder has around a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecorderHistory {
    /// Times of which there is every second, oldest first. Between two of them there is nothing.
    pub stretches: Vec<RecordedPeriod>,
    /// Nodes that were not heard.
    pub silences: Vec<Silence>,
    /// Interfaces that got or lost their carrier.
    pub links: Vec<LinkChange>,
    /// What the kernel complained of.
    pub kernel: Vec<KernelMessage>,
    /// Disks with data of ours that owed answers and gave none.
    pub disks: Vec<StuckDisk>,
}

/// Seconds on record without a gap, of one daemon.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedPeriod {
    /// Which boot of the host.
    pub boot: u32,
    /// Which daemon of that boot.
    pub began_ms: u64,
    /// The first second.
    pub from_ms: u64,
    /// The last one.
    pub to_ms: u64,
    /// The memory that was free in that, in MiB.
    pub memory_free_mib: u32,
}

/// A node that was not heard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// Which.
    pub node: u16,
    /// When it was heard last.
    pub since_ms: u64,
    /// When it was heard again.
    pub until_ms: Option<u64>,
}

/// An interface that got or lost its carrier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkChange {
    /// When.
    pub at_ms: u64,
    /// Its name.
    pub name: String,
    /// It has one since.
    pub up: bool,
}

/// A message of the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelMessage {
    /// When.
    pub at_ms: u64,
    /// What it said.
    pub text: String,
}

/// A disk that owed answers and gave none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckDisk {
    /// The device's name.
    pub name: String,
    /// Since when.
    pub since_ms: u64,
    /// For how long, in seconds.
    pub seconds: u32,
    /// How many answers it owed at most.
    pub queue: u32,
}

impl Event {
    /// What the event says of that.
    pub fn about(&self, what: &str) -> Option<&str> {
        self.about.get(what).map(String::as_str)
    }

    pub(crate) fn is(&self, kind: &str, what: &str, value: &str) -> bool {
        self.kind == kind && self.about(what) == Some(value)
    }

    pub(crate) fn evidence(&self) -> Evidence {
        let why = if self.why.is_empty() { String::new() } else { format!(" ({})", self.why) };
        let text = format!("{}{why}", self.what);
        Evidence { node: self.node, at_ms: self.at_ms, source: Source::Event, text }
    }
}

impl HostRecords {
    /// Something that its flight recorder has.
    pub(crate) fn recorder_evidence(&self, at_ms: u64, text: String) -> Evidence {
        Evidence { node: self.node, at_ms, source: Source::Recorder, text }
    }

    /// What its kernel said in that time.
    pub(crate) fn kernel(&self, from_ms: u64, to_ms: u64) -> impl Iterator<Item = &KernelMessage> {
        let all = self.recorded.iter().flat_map(|recorded| &recorded.kernel);
        all.filter(move |message| (from_ms..=to_ms).contains(&message.at_ms))
    }

    /// A message of its kernel as evidence.
    pub(crate) fn kernel_evidence(&self, message: &KernelMessage) -> Evidence {
        let KernelMessage { at_ms, text } = message.clone();
        Evidence { node: self.node, at_ms, source: Source::Kernel, text }
    }
}

impl AccountFacts {
    pub(crate) fn host(&self, node: u16) -> Option<&HostRecords> {
        self.hosts.iter().find(|host| host.node == node)
    }

    /// The latest event of all hosts that is so, of those that count for the time that was asked for.
    pub(crate) fn latest(&self, is_so: impl Fn(&Event) -> bool) -> Option<&Event> {
        let until = self.at_ms.map_or(u64::MAX, |at| at.saturating_add(TIME_TOLERANCE_MS));
        self.before(until, u64::MAX, is_so)
    }

    /// The latest event that is so, at that time or so long before it.
    pub(crate) fn before(
        &self,
        at_ms: u64,
        within_ms: u64,
        is_so: impl Fn(&Event) -> bool,
    ) -> Option<&Event> {
        let time = at_ms.saturating_sub(within_ms)..=at_ms;
        let all = self.hosts.iter().flat_map(|host| host.events.iter().flatten());
        all.filter(|event| time.contains(&event.at_ms) && is_so(event)).max_by_key(|event| event.at_ms)
    }

    /// The first event that is so, at that time or so long after it.
    pub(crate) fn after(&self, at_ms: u64, within_ms: u64, is_so: impl Fn(&Event) -> bool) -> Option<&Event> {
        let time = at_ms..=at_ms.saturating_add(within_ms);
        let all = self.hosts.iter().flat_map(|host| host.events.iter().flatten());
        all.filter(|event| time.contains(&event.at_ms) && is_so(event)).min_by_key(|event| event.at_ms)
    }
}
