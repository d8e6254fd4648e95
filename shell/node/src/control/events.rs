//! Writes this node's event log. Events are worded for operators and state who did what, when and why.

use super::group::{Exclusion, RAFT_STATE_LOST};
use super::repeats::{Repeats, Topic};
use crate::config::LocalDisk;
use holdfast_alarm::{Alarm, Code, Problem, Severity};
use holdfast_api::EventLog;
use holdfast_api::checks::CheckFinding;
use holdfast_api::endpoint::Caller;
use holdfast_api::event_log::NewEvent;
use holdfast_api::events::EventLevel;
use holdfast_api::session::SessionRejection;
use holdfast_cluster::{ReplacementReason, TaskId, VmExitKind};
use holdfast_consensus::{DatabaseDamage, DirectorEvent};
use holdfast_director::vms::PlannedStart;
use holdfast_engine::{EngineEvent, FrontEndKind};
use holdfast_health::{format_packet_loss, unplaced_problems};
use holdfast_liveness::{PathChange, PathEvent, PathFault};
use holdfast_net::{ConnectError, RefusalReason};
use holdfast_replication::ReplicationEvent;
use holdfast_store::{OpenReport, StoreEvent};
use holdfast_types::{DiskId, NodeId, PeerPath, ProcessIncarnation, SegmentId};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Machine-readable key-value attributes of an event, such as `vm` with a name or `node` with an ID.
pub type EventAttributes<'a, const N: usize> = [(&'static str, &'a dyn Display); N];

/// Maximum number of volumes listed in one event's attributes.
const MAX_LISTED_VOLUMES: usize = 100;
/// Interval between checks for counts of repeated events that are due.
const REPEATS_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Writer for this node's event log. Cheap to clone.
#[derive(Clone)]
pub struct Events {
    log: EventLog,
    repeats: Arc<Mutex<Repeats>>,
}

impl Events {
    pub fn new(log: EventLog) -> Self {
        Self { log, repeats: Arc::default() }
    }
    /// Returns the underlying log, for queries.
    pub fn log(&self) -> &EventLog {
        &self.log
    }

    /// Logs an action that a caller performed through the API.
    pub fn audit<const N: usize>(
        &self,
        caller: &Caller,
        kind: &'static str,
        what: String,
        about: EventAttributes<N>,
    ) {
        let from = caller.from.map(|from| ("from".to_owned(), from.to_string()));
        let about =
            about.into_iter().map(|(key, value)| (key.to_owned(), value.to_string())).chain(from).collect();
        let (level, who, why) = (EventLevel::Info, caller.who.clone(), String::new());
        self.log.append(NewEvent { level, actor: who, kind, message: what, reason: why, subjects: about });
    }

    fn append(&self, level: EventLevel, who: &str, kind: &'static str, what: String, why: String) {
        self.append_about(level, who, kind, what, why, []);
    }

    fn append_about<const N: usize>(
        &self,
        level: EventLevel,
        who: &str,
        kind: &'static str,
        what: String,
        why: String,
        about: EventAttributes<N>,
    ) {
        let about = about.into_iter().map(|(key, value)| (key.to_owned(), value.to_string())).collect();
        self.log.append(NewEvent {
            level,
            actor: who.into(),
            kind,
            message: what,
            reason: why,
            subjects: about,
        });
    }

    fn repeats(&self) -> MutexGuard<'_, Repeats> {
        self.repeats.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Logs an event, or only counts it if it repeats a recent event.
    fn append_unless_repeated(&self, segment: Option<SegmentId>, topic: Topic, event: NewEvent) {
        let first = self.repeats().admit(Instant::now(), segment, topic, event);
        self.append_all(first);
    }

    fn append_all(&self, events: impl IntoIterator<Item = NewEvent>) {
        for event in events {
            self.log.append(event);
        }
    }

    /// Logs the counts of repeated events as they become due. Never returns.
    pub async fn log_repeats(self) -> anyhow::Result<()> {
        loop {
            tokio::time::sleep(REPEATS_POLL_INTERVAL).await;
            let due = self.repeats().take_due(Instant::now());
            self.append_all(due);
        }
    }

    pub fn started(&self, incarnation: ProcessIncarnation) {
        let what = format!("daemon started, run {}", incarnation.0);
        let about = [("run", &incarnation.0 as &dyn Display)];
        self.append_about(EventLevel::Info, "node", "node-started", what, String::new(), about);
    }
    fn vm_started(&self, PlannedStart { name, node, failed_host: gone, .. }: &PlannedStart) {
        let what = format!("virtual machine {name} starts on node {node}");
        let (vm, on) = (("vm", name as &dyn Display), ("node", node as &dyn Display));
        match gone {
            Some(gone) => {
                let why = format!("it ran on node {gone}, which does not answer");
                let about = [vm, on, ("gone", gone)];
                self.append_about(EventLevel::Warning, "control", "vm-started", what, why, about);
            }
            None => {
                let why = "its desired state is running".to_owned();
                self.append_about(EventLevel::Info, "control", "vm-started", what, why, [vm, on]);
            }
        }
    }
    /// Logs that a VM process on this host has exited.
    pub fn vm_ended(&self, name: &str, ending: VmExitKind, why: &str, pid: Option<u32>) {
        let level = match ending {
            VmExitKind::Stopped | VmExitKind::ShutDown => EventLevel::Info,
            VmExitKind::Crashed | VmExitKind::Refused => EventLevel::Error,
        };
        let how = match ending {
            VmExitKind::Stopped => "stopped",
            VmExitKind::ShutDown => "shut-down",
            VmExitKind::Refused => "refused",
            VmExitKind::Crashed if why == holdfast_agent::PROCESS_LOST => "gone",
            VmExitKind::Crashed if why == holdfast_vm::ExitReason::GuestPanicked.to_string() => "panicked",
            VmExitKind::Crashed => "crashed",
        };
        let what = format!("virtual machine {name} exited on this node");
        let pid = pid.map(|pid| pid.to_string()).unwrap_or_default();
        let about: EventAttributes<3> = [("vm", &name), ("how", &how), ("pid", &pid)];
        self.append_about(level, "agent", "vm-ended", what, why.into(), about);
    }
    /// Logs that a VM was paused because another host may already be running it.
    pub fn vm_paused(&self, name: &str) {
        let what = format!("virtual machine {name} is paused on this node");
        let why = "this node cannot reach a majority, so another node may start the VM";
        let about: EventAttributes<1> = [("vm", &name)];
        self.append_about(EventLevel::Warning, "agent", "vm-paused", what, why.into(), about);
    }
    pub fn vm_frozen(&self, name: &str) {
        let what = format!("virtual machine {name} is frozen on this node");
        let why = "its lease has ended; it continues when a majority confirms that it has no successor";
        self.append_about(EventLevel::Warning, "agent", "vm-frozen", what, why.into(), [("vm", &name)]);
    }
    /// Logs that a VM migrated from this node to `to`. `still` is the guest's downtime.
    pub fn vm_migrated(&self, name: &str, to: NodeId, took: Duration, still: Duration) {
        let what = format!("virtual machine {name} migrated to node {to}");
        let why = format!("took {:.1} s, with {} ms of downtime", took.as_secs_f64(), still.as_millis());
        let about: EventAttributes<2> = [("vm", &name), ("node", &to)];
        self.append_about(EventLevel::Info, "agent", "vm-migrated", what, why, about);
    }
    pub fn alarm_raised(&self, problem: &Problem) {
        let level = match problem.severity {
            Severity::Critical => EventLevel::Error,
            Severity::Warning => EventLevel::Warning,
            Severity::Info => EventLevel::Info,
        };
        let word = problem.code.entry().word;
        let about: EventAttributes<2> = [("code", &word), ("subject", &problem.subject)];
        self.append_about(
            level,
            "alarms",
            "alarm-raised",
            problem.summary.clone(),
            problem.advice.clone(),
            about,
        );
    }
    pub fn alarm_ended(&self, alarm: &Alarm) {
        let (what, word) = (format!("resolved: {}", alarm.summary), alarm.code.entry().word);
        let about: EventAttributes<2> = [("code", &word), ("subject", &alarm.subject)];
        self.append_about(EventLevel::Info, "alarms", "alarm-ended", what, String::new(), about);
    }
    pub fn task_failed(&self, task: TaskId, why: &str) {
        self.append(EventLevel::Error, "node", "task-failed", format!("task {} failed", task.0), why.into());
    }
    pub fn snapshot_failed(&self, subject: &str, why: &str) {
        let what = format!("the scheduled snapshot of {subject} failed");
        self.append(EventLevel::Error, "node", "snapshot-failed", what, why.into());
    }
    /// Logs a clean shutdown of the daemon and flushes the log.
    pub fn stopped(&self) {
        let (what, why) = ("daemon stops".into(), "on request".into());
        self.append_about(EventLevel::Info, "node", "node-stopped", what, why, [("why", &"asked")]);
        self.log.flush();
    }
    /// Logs that a disk was opened, with the results of its recovery.
    pub fn disk_opened(&self, disk: DiskId, report: &OpenReport, regressed: bool) {
        let mut what = format!("disk {disk} opened, {} records replayed", report.records_replayed);
        if report.torn_tail_cut {
            what += ", discarded a torn write at the end of the journal";
        }
        if let Some(before) = report.grown_from {
            what += &format!(", its device has grown from {} MiB", before >> 20);
        }
        let (mut level, mut why) = (EventLevel::Info, "");
        if !report.unreadable.is_empty() {
            let places: Vec<String> = report.unreadable.iter().map(u64::to_string).collect();
            let (blocks, bytes) = if places.len() == 1 { ("block", "byte") } else { ("blocks", "bytes") };
            what += &format!(", its {blocks} at {bytes} {} could not be read", places.join(", "));
            (level, why) = (
                EventLevel::Warning,
                "power failed during a write, or the disk is failing: check the kernel log and `smartctl`",
            );
        }
        if regressed {
            let why =
                "the disk has reverted to an earlier state; its copies are rebuilt from other disks".into();
            return self.append(EventLevel::Error, "disk", "disk-regressed", what, why);
        }
        self.append(level, "disk", "disk-opened", what, why.into());
    }
    /// Logs the reason why a disk cannot be used.
    pub fn disk_refused(&self, disk: DiskId, why: &str) {
        self.append(
            EventLevel::Error,
            "disk",
            "disk-refused",
            format!("disk {disk} is not used"),
            why.into(),
        );
    }

    /// Logs that a disk in `disks.json` is not opened because it was removed from the cluster.
    pub fn disk_skipped(&self, disk: &LocalDisk) {
        let what = format!("disk {} at {} is not opened", disk.id, disk.path.display());
        let why = "it was removed from the cluster; `holdfast disk add PATH --wipe-disk` erases it and \
            adds it as a new disk"
            .into();
        self.append(EventLevel::Info, "disk", "disk-skipped", what, why);
    }
    /// Logs that this node is no longer a cluster member.
    pub fn excluded(&self, cast_out: &Exclusion) {
        let why = "reported by another node".into();
        self.append(EventLevel::Error, "node", cast_out.event, cast_out.why.into(), why);
    }

    /// Logs that this node lost its Raft state.
    pub fn raft_state_lost(&self, damage: Option<&DatabaseDamage>) {
        let why = match damage {
            Some(damage) => {
                format!(
                    "the control plane database is damaged ({}), saved as {}",
                    damage.what,
                    damage.kept.display()
                )
            }
            None => "the control plane database is missing or empty".into(),
        };
        self.append(EventLevel::Error, "control", "control-state-lost", RAFT_STATE_LOST.into(), why);
    }

    /// Logs that one of the two files of the control plane's database was damaged, and was repaired from the
    /// other.
    pub fn raft_state_repaired(&self, damage: &DatabaseDamage) {
        let what = "the control plane database was repaired from its second file; nothing was lost";
        let why = format!("one file is damaged ({}), saved as {}", damage.what, damage.kept.display());
        self.append(EventLevel::Warning, "control", "control-state-repaired", what.into(), why);
    }

    /// Logs that this node was readmitted after losing its Raft state.
    pub fn readmitted(&self) {
        let why = "a majority of the other nodes readmitted it";
        let what = "this node has rejoined the control plane";
        self.append(EventLevel::Info, "control", "node-readmitted", what.into(), why.into());
    }

    /// Logs that this node cannot write its Raft state.
    pub fn raft_write_failed(&self, why: &str) {
        let what = "cannot write the control plane database; this node continues with its last known state"
            .to_owned();
        self.append(EventLevel::Error, "control", "control-write-failed", what, why.to_owned());
    }

    /// Logs that this node can write its Raft state again.
    pub fn raft_write_recovered(&self, after: Duration) {
        let what = format!("the control plane database is writable again after {} ms", after.as_millis());
        self.append(EventLevel::Info, "control", "control-write-recovered", what, String::new());
    }

    /// Logs that `node` has lost Raft log entries that it had acknowledged.
    pub fn raft_state_reverted(&self, node: NodeId) {
        let what = format!("node {node} has lost control plane changes that it had acknowledged");
        let why = "its disk lost flushed writes, or the host or the database was restored to an earlier \
            state; the changes are sent again, but changes lost on two nodes at once may be unrecoverable";
        self.append(EventLevel::Error, "control", "control-reverted", what, why.into());
    }

    pub fn voter_replaced(&self, swap: holdfast_director::VoterSwap) {
        let what = format!("node {} votes in place of node {}", swap.to, swap.from);
        let why = "voters must be up, and spread over the failure domains";
        self.append(EventLevel::Info, "control", "voter-replaced", what, why.into());
    }

    /// Logs that `node` is running although the operator declared it lost in `holdfast recover`.
    pub fn superseded_node_running(&self, node: NodeId) {
        let what = format!("node {node} is running with an obsolete control plane");
        let why = "it was declared lost in `holdfast recover`; stop its daemon, then run on its host the \
            `holdfast recover --follow` command that `holdfast events --last 10000` shows; add --discard \
            if it reports newer state";
        self.append(EventLevel::Error, "control", "lost-node-running", what, why.into());
    }

    /// Logs a step of `holdfast recover`. This node either forms a new control plane, or prepares to join the
    /// control plane that another node formed.
    pub fn recovery(&self, what: String) {
        self.append(
            EventLevel::Warning,
            "operator",
            "control-recovery",
            what,
            "the control plane lost its majority".into(),
        );
    }

    /// Logs that the scrub has fallen behind and skips `seconds` of its schedule. Segments that were due in
    /// that time are scrubbed in the next period.
    pub fn scrub_behind(&self, seconds: u64) {
        let what = format!("the scrub is behind and skips {} hours of its schedule", seconds.div_ceil(3600));
        let why = "this node was down, or owns more data than it can read in one scrub period".into();
        self.append(EventLevel::Warning, "scrub", "scrub-behind", what, why);
    }

    /// Logs the findings from scrubbing one segment, if any. `unlisted` counts the bad blocks that are not in
    /// `findings`.
    pub fn scrubbed(&self, volume: &str, findings: &[CheckFinding], unlisted: u64) {
        let Some(first) = findings.first() else { return };
        let healed = findings.iter().filter(|f| f.repaired).count();
        let many = match findings.len() as u64 + unlisted {
            1 => "1 bad block".to_owned(),
            n => format!("{n} bad blocks, the first"),
        };
        let what = format!(
            "volume {volume}, segment {}: {many} at byte {} on node {}, disk {}: {}; {healed} repaired",
            first.segment, first.offset, first.node, first.disk, first.description
        );
        let level =
            if healed == findings.len() && unlisted == 0 { EventLevel::Warning } else { EventLevel::Error };
        self.append(level, "scrub", "scrub-errors", what, "found by the periodic scrub".into());
    }

    /// Logs `count` refused browser requests. `from` is the source of the last request.
    pub fn browser_refused(&self, stranger: SessionRejection, count: u64, from: Option<IpAddr>) {
        let (what, why) = match stranger {
            SessionRejection::ForgedSession => (
                "an invalid console session was refused",
                "the session is forged, or was created before the admin token was replaced",
            ),
            SessionRejection::CrossOrigin => (
                "a page from another site tried to use a console session",
                "the request was refused; close that page, and log out if you do not recognise it",
            ),
        };
        let times = if count == 1 { String::new() } else { format!(", {count} times") };
        let from = from.map(|from| format!(", from {from}")).unwrap_or_default();
        self.append(
            EventLevel::Warning,
            "a browser",
            "browser-refused",
            format!("{what}{times}{from}"),
            why.into(),
        );
    }

    /// Logs `count` refused incoming connections. `from` is the source of the last connection.
    pub fn refused(&self, refusal: RefusalReason, count: u64, from: IpAddr) {
        let times = if count == 1 { String::new() } else { format!(", {count} times") };
        let what = format!("a connection from {from} was refused{times}: {refusal}");
        let why = match refusal {
            RefusalReason::Expired => {
                "compare the clocks of both hosts; a node renews its certificate while it runs"
            }
            RefusalReason::OtherCluster => "a node of another cluster is configured to reach this address",
            RefusalReason::OtherVersion => "run the same version on every node",
            RefusalReason::OtherNode => {
                "if a data directory was copied from another node, join that host again with an empty one"
            }
            RefusalReason::NotAMember => {
                "`holdfast node ls` lists the members; if that host's node was removed, stop its daemon"
            }
            RefusalReason::OtherKey => {
                "the certificate was issued with the cluster's CA key, which every current or former \
                 member has; find out what runs at that address"
            }
            RefusalReason::NoCertificate => {
                "the peer is not a node: find out which program connects from that address"
            }
            RefusalReason::ChapFailed => {
                "compare the initiator's user and secret with those given to `holdfast chap set`"
            }
            RefusalReason::ChapNotSet => "set a CHAP secret with `holdfast chap set`",
            RefusalReason::TooMany => {
                "`holdfast node show` lists the sessions: close idle ones, or raise the daemon's open file \
                 limit (LimitNOFILE in its unit, `ulimit -Hn` in a shell)"
            }
            RefusalReason::NotHoldfast | RefusalReason::TooSlow | RefusalReason::Closed => "",
        };
        self.append(EventLevel::Warning, "network", "connection-refused", what, why.into());
    }

    /// Logs that `node` rejected this node's connection, or that a different peer replied at its address.
    pub fn connect_failed(&self, node: NodeId, error: &ConnectError) {
        let what = format!("no connection to node {node}");
        self.append(EventLevel::Warning, "network", "no-connection", what, error.to_string());
    }

    /// Logs an event if the disk has become full or nearly full, or is no longer full. `free` is the new free
    /// space in bytes, and `disk.free` the previous value.
    pub fn disk_space_changed(&self, disk: &holdfast_cluster::Disk, free: u64) {
        let who = format!("disk {}", disk.path);
        if free == 0 && disk.free > 0 {
            let why = Code::DiskFull.entry().advice.into();
            self.append(EventLevel::Error, &who, "disk-full", "full: it accepts no new data".into(), why);
        } else if disk.is_nearly_full(free) && !disk.is_nearly_full(disk.free) {
            let what = format!("nearly full: {} left", holdfast_api::size::show(free));
            self.append(
                EventLevel::Warning,
                &who,
                "disk-nearly-full",
                what,
                "no new volumes are placed on it".into(),
            );
        } else if free > 0 && disk.free == 0 {
            let what = format!("has free space again: {}", holdfast_api::size::show(free));
            self.append(EventLevel::Info, &who, "disk-space-recovered", what, String::new());
        }
    }

    fn path(&self, news: &PathEvent) {
        match news {
            PathEvent::Lossy(node, packets) => {
                let what = format!("packet loss to node {node}: {}", format_packet_loss(*packets));
                let why = "the kernel retransmitted packets; check the cables, transceivers and switch ports"
                    .into();
                self.append(EventLevel::Warning, "network", "path-lossy", what, why);
            }
            PathEvent::Clean(node) => {
                let what = format!("packet loss to node {node} has stopped");
                self.append(EventLevel::Info, "network", "path-clean", what, String::new());
            }
            PathEvent::Changed(PathChange { node, path: Some(PeerPath::Relayed), fault, .. }) => {
                let what = format!("traffic to node {node} is relayed through another node");
                let why = match fault {
                    Some(PathFault::Lossy) => "the direct path loses packets".into(),
                    Some(PathFault::ReportedByPeer) => format!("node {node} reports a faulty direct path"),
                    Some(PathFault::Silent) | None => "heartbeats arrive only through a third node".into(),
                };
                self.append(EventLevel::Warning, "network", "path-broken", what, why);
            }
            PathEvent::Changed(PathChange { node, .. }) => {
                let what = format!("traffic to node {node} uses the direct path again");
                self.append(EventLevel::Info, "network", "path-restored", what, String::new());
            }
        }
    }

    /// Logs an event from the director.
    pub fn director(&self, map: &holdfast_cluster::ClusterMap, event: &DirectorEvent) {
        match event {
            DirectorEvent::Liveness { node, liveness } => {
                let liveness = format!("{liveness:?}").to_lowercase();
                let (what, why) = (format!("node {node} is {liveness}"), "heartbeats".into());
                let about: EventAttributes<2> = [("node", node), ("liveness", &liveness)];
                self.append_about(EventLevel::Warning, "failure detector", "liveness", what, why, about);
            }
            DirectorEvent::Path(news) => self.path(news),
            DirectorEvent::Directed { down, up, grants, took } => {
                let names =
                    |nodes: &[NodeId]| nodes.iter().map(|n| n.to_string()).collect::<Vec<_>>().join(", ");
                let event = NewEvent {
                    level: EventLevel::Warning,
                    actor: "control".into(),
                    kind: "directed",
                    message: format!("down: [{}], up: [{}], {grants} grants", names(down), names(up)),
                    reason: format!("this node is the leader; took {} ms", took.as_millis()),
                    ..NewEvent::default()
                };
                // A segment that cannot be activated gets another grant every few seconds.
                match down.is_empty() && up.is_empty() {
                    true => self.append_unless_repeated(None, Topic::grants(), event),
                    false => self.append_all([event]),
                }
            }
            DirectorEvent::PassedLeadStuck => {
                let (what, why) =
                    ("this node transferred leadership".into(), "one of its threads is stuck".into());
                self.append(EventLevel::Warning, "control", "leadership-transferred", what, why);
            }
            DirectorEvent::PassedLeadDeaf => {
                let what = "this node transferred leadership: it receives no heartbeats from a majority";
                let why = "the other nodes answer its requests; check that this host's firewall accepts \
                           their connections";
                self.append(
                    EventLevel::Warning,
                    "control",
                    "leadership-transferred",
                    what.into(),
                    why.into(),
                );
            }
            DirectorEvent::PassedLeadSlow => {
                let what = "this node transferred leadership: writes to its control plane database are slow";
                let why = "the disk that holds its data directory is slow";
                self.append(
                    EventLevel::Warning,
                    "control",
                    "leadership-transferred",
                    what.into(),
                    why.into(),
                );
            }
            DirectorEvent::Raised(format) => {
                let what = format!(
                    "the control plane was upgraded to format {format}: versions without support for it \
                     can no longer take part"
                );
                let why = "every node supports the new format";
                self.append(EventLevel::Info, "control", "format-raised", what, why.into());
            }
            DirectorEvent::Started(starts) => starts.iter().for_each(|start| self.vm_started(start)),
            DirectorEvent::Reclaimed(what) => {
                self.append(EventLevel::Warning, "control", "space-reclaimed", what.clone(), String::new());
            }
            DirectorEvent::Failed(error) => {
                self.append(EventLevel::Warning, "control", "no-majority", error.to_string(), String::new());
            }
            DirectorEvent::Paused(silence) => {
                let what = format!("this node sent no heartbeats for {:.1} s", silence.as_secs_f64());
                let why = "its daemon got no processor time; other nodes may have declared it dead".into();
                self.append(EventLevel::Warning, "control", "daemon-paused", what, why);
            }
            DirectorEvent::Waiting(waiting) => {
                let what = format!("{} segments have too few reachable copies", waiting.len());
                let volumes: BTreeSet<u64> = waiting.iter().map(|w| w.segment.segment.volume.0).collect();
                let volumes: Vec<String> =
                    volumes.iter().take(MAX_LISTED_VOLUMES).map(u64::to_string).collect();
                let volumes = volumes.join(" ");
                let (why, about) =
                    ("their nodes are unavailable".into(), [("volume", &volumes as &dyn Display)]);
                self.append_about(EventLevel::Error, "control", "segments-wait", what, why, about);
            }
            DirectorEvent::Replaced(replaced) => {
                for r in replaced {
                    let what = format!(
                        "segment {}: its copy on node {}, disk {}, is being rebuilt on node {}, disk {}",
                        r.segment.segment, r.from.node, r.from.disk, r.to.node, r.to.disk
                    );
                    let why = match r.reason {
                        ReplacementReason::Failed => "its disk has failed".into(),
                        ReplacementReason::Missing => "its disk is missing".into(),
                        ReplacementReason::Silent => "its disk does not answer".into(),
                        ReplacementReason::Away => {
                            format!("node {} has been unavailable for too long", r.from.node)
                        }
                        ReplacementReason::NoRoom => "its disk is full, and it was not in sync".into(),
                        ReplacementReason::Evacuating => "its disk is being evacuated".into(),
                        ReplacementReason::Balancing => "rebalancing moves it to an emptier disk".into(),
                    };
                    let is_planned =
                        matches!(r.reason, ReplacementReason::Evacuating | ReplacementReason::Balancing);
                    let level = if is_planned { EventLevel::Info } else { EventLevel::Warning };
                    self.append(level, "control", "copy-replaced", what, why);
                }
            }
            DirectorEvent::Unplaced(unplaced) => {
                let what = match unplaced.as_slice() {
                    [] => "no lost copy is waiting for a disk any more".to_owned(),
                    [one] => format!(
                        "no disk is available to rebuild a lost copy of segment {}",
                        one.segment.segment
                    ),
                    many => format!("no disk is available to rebuild {} lost copies", many.len()),
                };
                let why = unplaced_problems(map, unplaced)
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join("; ");
                let level = if unplaced.is_empty() { EventLevel::Info } else { EventLevel::Error };
                self.append(level, "control", "copies-unplaceable", what, why);
            }
        }
    }

    fn replication(&self, segment: SegmentId, event: &ReplicationEvent) {
        let level = match event {
            ReplicationEvent::Phase { .. } => return,
            ReplicationEvent::Unreadable { .. }
            | ReplicationEvent::Regressed { .. }
            | ReplicationEvent::Diverged { .. }
            | ReplicationEvent::DiskFull { .. }
            | ReplicationEvent::OneCopyLeft { .. } => EventLevel::Error,
            ReplicationEvent::Activated { .. }
            | ReplicationEvent::Adding { .. }
            | ReplicationEvent::ResyncStarted { .. }
            | ReplicationEvent::ResyncFinished { .. }
            | ReplicationEvent::Healed { .. }
            | ReplicationEvent::SpaceAvailable { .. }
            | ReplicationEvent::Resumed => EventLevel::Info,
            _ => EventLevel::Warning,
        };
        if matches!(event, ReplicationEvent::Activated { .. }) {
            let summaries = self.repeats().end(Instant::now(), segment);
            self.append_all(summaries);
        }
        let (actor, message) = (format!("segment {segment}"), event.to_string());
        let (state, waited_ms) = match event {
            ReplicationEvent::Stalled { since, .. } => ("stalled", since.as_millis()),
            ReplicationEvent::Resumed => ("resumed", 0),
            _ => {
                let new = NewEvent { level, actor, kind: "replication", message, ..NewEvent::default() };
                return match Topic::of(event) {
                    Some(topic) => self.append_unless_repeated(Some(segment), topic, new),
                    None => self.append_all([new]),
                };
            }
        };
        let about: EventAttributes<3> =
            [("volume", &segment.volume), ("state", &state), ("waited_ms", &waited_ms)];
        self.append_about(level, &actor, "replication", message, String::new(), about);
    }

    /// Logs an event from the engine.
    pub fn engine(&self, event: &EngineEvent) {
        match event {
            EngineEvent::Replication { segment, event } => self.replication(segment.segment, event),
            EngineEvent::Store { disk, event } => {
                let look = "check the kernel log, and the disk's cable, controller and power";
                let wear = "the disk is worn out, failing or overloaded: compare it with the other disks, \
                    and check its SMART data";
                let (level, kind, why) = match event {
                    StoreEvent::DiskSilent { .. } => (EventLevel::Error, "disk-silent", look),
                    StoreEvent::DiskAnswers { .. } => (EventLevel::Info, "disk-responding", ""),
                    StoreEvent::DiskSlow { .. } => (EventLevel::Warning, "disk-slow", wear),
                    StoreEvent::DiskKeepsUp { .. } => (EventLevel::Info, "disk-speed-recovered", ""),
                    StoreEvent::BackingFull => {
                        (EventLevel::Error, "backing-full", "free some space there; no data is lost")
                    }
                    StoreEvent::BackingSpaceAvailable => (EventLevel::Info, "backing-space-recovered", ""),
                    _ => (EventLevel::Error, "store", ""),
                };
                let about = [("disk", disk as &dyn Display)];
                let who = format!("disk {disk}");
                self.append_about(level, &who, kind, event.to_string(), why.to_owned(), about);
            }
            EngineEvent::LoggedIn { session, kind, initiator, volume } => {
                let protocol = match kind {
                    FrontEndKind::Iscsi => "iSCSI",
                    FrontEndKind::Nbd => "NBD",
                };
                let volume = volume.as_deref().unwrap_or("discovery");
                let what = format!("{protocol} session {} to {volume}", session.0);
                // NBD clients have no name.
                let who = if initiator.is_empty() { "a client" } else { initiator };
                self.append(EventLevel::Info, who, "login", what, String::new());
            }
            EngineEvent::BadFrame { from, error } => {
                let who = format!("node {from}");
                self.append(EventLevel::Error, &who, "bad-frame", error.clone(), String::new());
            }
        }
    }
}
