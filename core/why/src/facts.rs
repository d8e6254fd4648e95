//! The input types: the records of the hosts, and the object's current state from the cluster map.

use crate::answer::{Claim, Evidence, Source};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use holdfast_events::{Clue, HostEvent, Liveness, VmEvent};
use serde::{Deserialize, Serialize};

/// Time by which an event may follow `AccountFacts::at_ms` and still be selected. Users usually specify only
/// the minute of an incident.
const TIME_TOLERANCE_MS: u64 = 60_000;
/// Kernel log patterns that indicate a crash.
const KERNEL_CRASH_PATTERNS: [&str; 4] = ["Kernel panic", "hard LOCKUP", "Oops:", "kernel BUG at"];

/// All input needed to explain an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountFacts {
    /// The object to explain.
    pub object: Object,
    /// The time that the user asked about, in Unix milliseconds. `None` selects the latest incident.
    pub at_ms: Option<u64>,
    /// The host that serves the request, and the request time in Unix milliseconds. The object's current
    /// state comes from that host's map.
    pub asked: (u16, u64),
    /// The records of every host.
    pub hosts: Vec<HostRecords>,
    /// The object's active and ended alarms, oldest first, followed by the problems that have not raised an alarm yet.
    pub problems: Vec<crate::KnownProblem>,
}

/// The object to explain, with its current state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    Vm(VmNow),
    Host(HostNow),
    Volume(VolumeNow),
    Cluster(Period),
}

/// The time range in which faults are considered, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    pub since_ms: Option<u64>,
    pub until_ms: Option<u64>,
}

/// The current state of a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VmNow {
    pub name: String,
    /// The state as text, such as `running` or `pending`.
    pub state: String,
    /// True if the VM is running or stopped, so that its state needs no explanation.
    pub is_settled: bool,
    /// Human-readable reason for the state.
    pub reason: Option<String>,
    /// The ID and the name of each of its volumes.
    pub volumes: Vec<(u64, String)>,
}

/// The current state of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostNow {
    pub host: u16,
    /// True if the control plane considers the host to be up.
    pub is_up: bool,
    /// The open findings of the host's guard: the time of each in Unix milliseconds, and its description.
    pub findings: Vec<(u64, String)>,
}

/// The current state of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeNow {
    pub name: String,
    /// The volume ID, by which events refer to the volume.
    pub id: u64,
    /// Locations of the volume's copies, as `(host ID, disk ID)`.
    pub copies: Vec<(u16, String)>,
    /// True if part of the volume cannot currently be written.
    pub is_stalled: bool,
}

/// The events and flight recorder data of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostRecords {
    pub host: u16,
    pub name: String,
    /// The host's events. `None` if the host did not reply.
    pub events: Option<Vec<Record>>,
    /// The host's flight recorder data. `None` if the host has none or did not reply.
    pub recorded: Option<RecorderHistory>,
    /// The IDs of the host's disks.
    pub disks: Vec<String>,
    /// The names of the VMs that run on the host, each with the time since which it does, in Unix milliseconds.
    pub guests: BTreeMap<String, u64>,
    /// The network device that has the host's address, if it is known.
    pub storage_device: Option<String>,
    /// The host's failure domain, if the cluster spreads over domains.
    pub domain: Option<String>,
    pub is_tie_breaker: bool,
    /// True if the cluster spreads over domains, and the host has no vote at present.
    pub is_vote_withheld: bool,
    /// The orderly stops that the host has announced to the cluster.
    pub stops: Vec<crate::KnownProblem>,
}

/// An entry from a host's event log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Time of the event, in Unix milliseconds.
    pub at_ms: u64,
    /// The host that logged the event.
    pub host: u16,
    pub clue: Clue,
    /// Human-readable description.
    pub message: String,
    /// Human-readable reason.
    pub reason: String,
}

/// A summary of flight recorder data around a point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecorderHistory {
    /// Periods with a sample for every second, oldest first. Nothing was recorded between them.
    pub stretches: Vec<RecordedPeriod>,
    /// Periods without heartbeats from other hosts.
    pub silences: Vec<Silence>,
    /// Network interfaces that gained or lost their carrier.
    pub links: Vec<LinkChange>,
    /// Warnings and errors from the kernel.
    pub kernel: Vec<KernelMessage>,
    /// Holdfast disks that had requests in flight but completed none.
    pub disks: Vec<StuckDisk>,
}

/// A period that the flight recorder of one daemon incarnation covered without a gap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedPeriod {
    /// Identifier of the host's boot.
    pub boot: u32,
    /// Start time of the daemon, which identifies the daemon incarnation within the boot.
    pub started_ms: u64,
    /// Time of the first sample.
    pub from_ms: u64,
    /// Time of the last sample.
    pub to_ms: u64,
    /// Free memory in the last sample, in MiB.
    pub memory_free_mib: u32,
}

/// A period without heartbeats from a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// The silent host.
    pub host: u16,
    /// Time of the last heartbeat before the silence.
    pub since_ms: u64,
    /// Time when heartbeats resumed, if they did.
    pub until_ms: Option<u64>,
}

/// A network interface that gained or lost its carrier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkChange {
    /// Time of the change, in Unix milliseconds.
    pub at_ms: u64,
    /// Name of the interface.
    pub name: String,
    /// True if the interface has a carrier after the change.
    pub up: bool,
}

/// A kernel log message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelMessage {
    /// Time of the message, in Unix milliseconds.
    pub at_ms: u64,
    pub text: String,
    /// The message's meaning, if it can explain an incident.
    pub fault: Option<KernelFault>,
}

/// A failure that the kernel has reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KernelFault {
    Crash,
    /// The kernel has killed a process for lack of memory.
    OutOfMemory {
        pid: u32,
        program: String,
    },
}

impl KernelMessage {
    /// Classifies a line of the kernel's log. No other rule reads the kernel's wording.
    pub fn new(at_ms: u64, text: String) -> Self {
        let killed = || {
            let (pid, rest) = text.split_once("Killed process ")?.1.split_once(" (")?;
            Some(KernelFault::OutOfMemory { pid: pid.parse().ok()?, program: rest.split(')').next()?.into() })
        };
        let is_crash = KERNEL_CRASH_PATTERNS.iter().any(|words| text.contains(words));
        let fault = if is_crash { Some(KernelFault::Crash) } else { killed() };
        Self { at_ms, text, fault }
    }
}

/// A disk that had requests in flight but completed none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckDisk {
    /// The device's name.
    pub name: String,
    /// Start of the hang, in Unix milliseconds.
    pub since_ms: u64,
    /// Duration of the hang.
    pub seconds: u32,
    /// Peak number of requests in flight.
    pub queue: u32,
}

impl Record {
    /// Returns the event if it belongs to this VM.
    pub(crate) fn of_vm(&self, vm: &str) -> Option<&VmEvent> {
        match &self.clue {
            Clue::Vm { name, event } if name == vm => Some(event),
            _ => None,
        }
    }

    /// Returns the failure detector's verdict on the host `judged`, if this event records such a verdict.
    pub(crate) fn liveness_of(&self, judged: u16) -> Option<Liveness> {
        match self.clue {
            Clue::Host(HostEvent::Judged { host, liveness }) if host.0 == judged => Some(liveness),
            _ => None,
        }
    }

    pub(crate) fn is_death_of(&self, host: u16) -> bool {
        self.liveness_of(host) == Some(Liveness::Dead)
    }

    pub(crate) fn is_expulsion_of(&self, expelled: u16) -> bool {
        matches!(self.clue, Clue::Host(HostEvent::ShutOut { host }) if host.0 == expelled)
    }

    pub(crate) fn is_start_of(&self, host: u16) -> bool {
        self.host == host && matches!(self.clue, Clue::Host(HostEvent::Started { .. }))
    }

    pub(crate) fn is_stop_of(&self, host: u16) -> bool {
        self.host == host && matches!(self.clue, Clue::Host(HostEvent::Stopped))
    }

    pub(crate) fn is_continuation_of(&self, host: u16) -> bool {
        self.host == host && matches!(self.clue, Clue::Host(HostEvent::Continued))
    }

    pub(crate) fn evidence(&self, facts: &AccountFacts) -> Evidence {
        let why = if self.reason.is_empty() { String::new() } else { format!(" ({})", self.reason) };
        let text = format!("{}{why}", self.message);
        Evidence {
            host: self.host,
            host_name: facts.name(self.host),
            at_ms: self.at_ms,
            source: Source::Event,
            text,
        }
    }
}

impl HostRecords {
    /// Builds evidence that cites this host's flight recorder.
    pub(crate) fn recorder_evidence(&self, at_ms: u64, text: String) -> Evidence {
        Evidence { host: self.host, host_name: self.name.clone(), at_ms, source: Source::Recorder, text }
    }

    /// Returns this host's kernel messages in the inclusive time range.
    pub(crate) fn kernel(&self, from_ms: u64, to_ms: u64) -> impl Iterator<Item = &KernelMessage> {
        let all = self.recorded.iter().flat_map(|recorded| &recorded.kernel);
        all.filter(move |message| (from_ms..=to_ms).contains(&message.at_ms))
    }

    /// Builds evidence from one of this host's kernel messages.
    pub(crate) fn kernel_evidence(&self, message: &KernelMessage) -> Evidence {
        let KernelMessage { at_ms, text, .. } = message.clone();
        Evidence { host: self.host, host_name: self.name.clone(), at_ms, source: Source::Kernel, text }
    }
}

impl AccountFacts {
    /// Returns a host's name, or its ID if it has left the cluster.
    pub(crate) fn name(&self, host_id: u16) -> String {
        let name = self.host(host_id).map(|host| host.name.as_str());
        holdfast_alarm::host_label(holdfast_types::HostId(host_id), name)
    }

    /// Creates a claim from an event's text, with the event as evidence.
    pub(crate) fn claim(&self, event: &Record) -> Claim {
        let text = match event.clue {
            Clue::Host(HostEvent::Judged { host, liveness }) => {
                format!("{} is {}", self.name(host.0), liveness.word())
            }
            _ => event.message.clone(),
        };
        Claim::new(text, [event.evidence(self)].into())
    }

    /// Returns the time that the user asked about, or else the present.
    pub(crate) fn moment_ms(&self) -> u64 {
        self.at_ms.unwrap_or(self.asked.1)
    }

    pub(crate) fn answers(&self, host_id: u16) -> bool {
        self.host(host_id).is_some_and(|host| host.events.is_some())
    }

    /// Returns the hosts that count for a majority.
    pub(crate) fn voters(&self) -> impl Iterator<Item = &HostRecords> {
        self.hosts.iter().filter(|host| !host.is_vote_withheld)
    }

    /// Returns true if the hosts that answer are not a majority. They cannot tell whether they or the others are cut off.
    pub(crate) fn is_minority_view(&self) -> bool {
        2 * self.voters().filter(|host| host.events.is_some()).count() <= self.voters().count()
    }

    /// Returns the time at which a host was first heard again after `at_ms`.
    pub(crate) fn return_ms(&self, host: u16, at_ms: u64) -> Option<u64> {
        self.after(at_ms, u64::MAX, |event| event.liveness_of(host) == Some(Liveness::Alive))
            .map(|it| it.at_ms)
    }

    pub(crate) fn events(&self) -> impl Iterator<Item = &Record> {
        self.hosts.iter().flat_map(|host| host.events.iter().flatten())
    }

    pub(crate) fn host(&self, host_id: u16) -> Option<&HostRecords> {
        self.hosts.iter().find(|host| host.host == host_id)
    }

    /// Returns the latest matching event on any host, up to the requested time plus `TIME_TOLERANCE_MS`.
    pub(crate) fn latest(&self, is_so: impl Fn(&Record) -> bool) -> Option<&Record> {
        let until = self.at_ms.map_or(u64::MAX, |at| at.saturating_add(TIME_TOLERANCE_MS));
        self.before(until, u64::MAX, is_so)
    }

    /// Returns the latest matching event at `at_ms` or up to `within_ms` earlier.
    pub(crate) fn before(
        &self,
        at_ms: u64,
        within_ms: u64,
        is_so: impl Fn(&Record) -> bool,
    ) -> Option<&Record> {
        let time = at_ms.saturating_sub(within_ms)..=at_ms;
        self.events()
            .filter(|event| time.contains(&event.at_ms) && is_so(event))
            .max_by_key(|event| event.at_ms)
    }

    /// Returns the earliest matching event at `at_ms` or up to `within_ms` later.
    pub(crate) fn after(
        &self,
        at_ms: u64,
        within_ms: u64,
        is_so: impl Fn(&Record) -> bool,
    ) -> Option<&Record> {
        let time = at_ms..=at_ms.saturating_add(within_ms);
        self.events()
            .filter(|event| time.contains(&event.at_ms) && is_so(event))
            .min_by_key(|event| event.at_ms)
    }
}
