//! Writes this host's event log, and turns the reports of the host's parts into the events of `core/events`.

pub mod log;
pub mod refused_connections;
pub(crate) mod repeats;
mod replication;

use crate::callers::{Caller, SessionRejection, network_of};
use crate::events::log::EventLog;
use crate::events::repeats::{Repeats, Topic};
use holdfast_api::checks::CheckFinding;
use holdfast_api::endpoint::Role;
use holdfast_cluster::{ClusterMap, ReplacementReason, Subject, TaskId, VmExitKind};
use holdfast_consensus::{DatabaseDamage, DirectorEvent};
use holdfast_director::MoverStep;
use holdfast_director::vms::PlannedStart;
use holdfast_engine::{EngineEvent, FrontEndKind};
use holdfast_events::{
    AccessAction, AlarmEvent, ConnectionEvent, CopyEvent, DatabaseEvent, DiskEvent, DiskRecovery, Entry,
    Event, EventLevel, Exit, HostEvent, Hosts, JoinTokenName, LeaderEvent, LoginFault, Object, Outcome,
    PathChange, PeopleAction, RebuildCause, RelayCause, RequestEvent, StallEvent, VmEvent,
};
use holdfast_health::{format_packet_loss, unplaced_problems};
use holdfast_liveness::{Liveness, PathEvent, PathFault};
use holdfast_net::RefusalReason;
use holdfast_replication::ReplicationEvent;
use holdfast_store::{OpenReport, StoreEvent};
use holdfast_types::{DiskId, HostId, PeerPath, SegmentId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Maximum number of volumes listed in one event.
const MAX_LISTED_VOLUMES: usize = 100;
/// Interval between checks for counts of repeated events that are due.
const REPEATS_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Writer for this host's event log. Cheap to clone.
#[derive(Clone)]
pub struct Events {
    log: EventLog,
    repeats: Arc<Mutex<Repeats>>,
    /// The repeats that the API's callers cause. Their counts belong to the audit trail.
    repeated_actions: Arc<Mutex<Repeats>>,
    /// The source of the hosts' names. `holdfast recover` has none.
    map: Option<watch::Receiver<Arc<ClusterMap>>>,
}

fn stranger(from: Option<IpAddr>) -> Caller {
    Caller { who: "a stranger".into(), from, ..Caller::default() }
}

impl Events {
    pub fn new(log: EventLog) -> Self {
        let repeated_actions = Arc::new(Mutex::new(Repeats::of_callers()));
        Self { log, repeats: Arc::default(), repeated_actions, map: None }
    }

    /// Makes the events call hosts by their names in `map`.
    pub fn with_names_from(self, map: watch::Receiver<Arc<ClusterMap>>) -> Self {
        Self { map: Some(map), ..self }
    }

    /// Returns the underlying log, for queries.
    pub fn log(&self) -> &EventLog {
        &self.log
    }

    /// Logs an event.
    pub fn record(&self, event: impl Into<Event>) {
        self.log.append(self.describe(event.into()));
    }

    /// Logs an action that a caller performed through the API.
    pub fn audit(&self, caller: &Caller, event: impl Into<Event>) {
        self.append_action(self.describe_action(caller, event.into()));
    }

    /// Logs a login link or a login. A viewer can cause any number of these events, so repeats are only counted unless the
    /// caller is an admin.
    pub fn audit_login(&self, caller: &Caller, event: impl Into<Event>) {
        let entry = self.describe_action(caller, event.into());
        let is_counted = !caller.is_admin() && (caller.token.is_some() || caller.login.is_some());
        match is_counted {
            true => self.count_action(Topic::Login { token: caller.account(), kind: entry.kind }, entry),
            false => self.append_action(entry),
        }
    }

    /// Logs the end of a request that has no event of its own. `caller` is `None` for a stranger, and `from` is the
    /// client's address. Repeats are only counted, unless an operator or an admin may have changed or read something.
    pub fn audit_request(&self, caller: Option<&Caller>, from: Option<IpAddr>, event: RequestEvent) {
        let outcome = event.outcome.clone();
        let Some(caller) = caller else {
            let entry = self.describe_action(&stranger(from), event.into());
            return self.count_action(Topic::RefusedAddress(from.map(network_of)), entry);
        };

        let entry = self.describe_action(caller, event.into());
        let account = caller.account();
        let topic = match outcome {
            Outcome::Refused { .. } => Topic::RefusedCaller(Some(account)),
            _ if caller.role() == Role::Viewer => Topic::Login { token: account, kind: entry.kind },
            Outcome::Failed { .. } => Topic::Failures(account),
            Outcome::Changed | Outcome::Read | Outcome::Unknown => return self.append_action(entry),
        };
        self.count_action(topic, entry);
    }

    /// Logs the use of a spent or revoked join token. Repeats are counted for each token, so no other refusal can hide it.
    pub fn join_token_misused(&self, from: Option<IpAddr>, token: JoinTokenName, used_by: Option<String>) {
        let topic = Topic::JoinToken(token.id.clone());
        let event = AccessAction::JoinTokenMisused { token, used_by };
        self.count_action(topic, self.describe_action(&stranger(from), event.into()));
    }

    /// Logs a failed login. Strangers can cause any number of these, so repeats are only counted.
    pub fn login_failed(&self, user: Option<&str>, from: Option<std::net::IpAddr>, fault: LoginFault) {
        let entry =
            self.describe(PeopleAction::LoginFailed { user: user.map(String::from), from, fault }.into());
        let topic =
            Topic::Login { token: format!("{fault:?} {}", user.unwrap_or_default()), kind: entry.kind };
        self.count_action(topic, entry);
    }

    /// Logs a login that has not led to a session. Repeats are counted by `name`, which is an existing provider or user.
    pub fn audit_login_step(&self, name: &str, from: Option<std::net::IpAddr>, event: impl Into<Event>) {
        let entry =
            self.describe_action(&Caller { who: "console".into(), from, ..Caller::default() }, event.into());
        let topic = Topic::Login { token: name.into(), kind: entry.kind };
        self.count_action(topic, entry);
    }

    fn describe_action(&self, caller: &Caller, event: Event) -> Entry {
        let entry = self.describe(event).by(&caller.who);
        match caller.from {
            Some(from) => entry.about("from", from),
            None => entry,
        }
    }

    /// Logs an action, or only counts it if its topic has had too many.
    fn count_action(&self, topic: Topic, entry: Entry) {
        let admitted = self.repeated_actions.lock().admit(Instant::now(), None, topic, entry);
        admitted.into_iter().for_each(|entry| self.append_action(entry));
    }

    /// Logs an action, and copies it to the daemon's output, which the host can keep longer or send elsewhere.
    fn append_action(&self, entry: Entry) {
        let Entry { actor, kind, message, .. } = &entry;
        let from = entry.subjects.get("from");
        tracing::info!(actor, from, kind, action = message, "audit");
        self.log.append(entry);
    }

    fn describe(&self, event: Event) -> Entry {
        let map = self.map.as_ref().map(|map| map.borrow().clone());
        let name_of = |host| Some(map.as_ref()?.hosts.get(&host)?.name.clone());
        let entry = event.describe(&Hosts::new(HostId(self.log.host()), &name_of));
        match entry.subjects.get("vm").and_then(|name| map.as_ref()?.vm_named(name)) {
            Some(vm) => entry.about(holdfast_api::events::Event::VM_ID, vm.id.0),
            None => entry,
        }
    }

    fn host_name(&self, host: HostId) -> String {
        self.map
            .as_ref()
            .map_or_else(|| holdfast_alarm::host_label(host, None), |map| map.borrow().host_name(host))
    }

    fn repeats(&self) -> MutexGuard<'_, Repeats> {
        self.repeats.lock()
    }

    /// Logs an event, or only counts it if it repeats a recent event.
    fn append_unless_repeated(&self, segment: Option<SegmentId>, topic: Topic, event: Entry) {
        let first = self.repeats().admit(Instant::now(), segment, topic, event);
        self.append_all(first);
    }

    fn append_all(&self, events: impl IntoIterator<Item = Entry>) {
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
            let due = self.repeated_actions.lock().take_due(Instant::now());
            due.into_iter().for_each(|entry| self.append_action(entry));
        }
    }

    /// Logs each SIGCONT, so that a suspended daemon can be told apart from a frozen host. Runs until the host stops.
    pub async fn log_continuations(self) -> anyhow::Result<()> {
        let mut signals = signal(SignalKind::from_raw(rustix::process::Signal::CONT.as_raw()))?;
        while signals.recv().await.is_some() {
            self.record(HostEvent::Continued);
        }
        Ok(())
    }

    /// Logs that a VM process on this host has exited.
    pub fn vm_ended(&self, name: &str, kind: VmExitKind, reason: &str, pid: Option<u32>) {
        let exit = match kind {
            VmExitKind::Stopped => Exit::Stopped,
            VmExitKind::ShutDown => Exit::ShutDown,
            VmExitKind::WithCluster => Exit::WithCluster,
            VmExitKind::ForcedOff => Exit::ForcedOff,
            VmExitKind::Refused => Exit::Refused,
            VmExitKind::Lost => Exit::Lost,
            VmExitKind::Panicked => Exit::Panicked,
            VmExitKind::Crashed => Exit::Crashed,
        };
        self.record(VmEvent::Ended { exit, reason: reason.into(), pid }.of(name));
    }

    /// Logs the failure of a task that is still running in `map`.
    pub fn task_failed(&self, map: &ClusterMap, task: TaskId, reason: &str) {
        let work = map.tasks.get(&task).map_or("finish", |task| &task.description).into();
        let of = objects_of_task(map, task);
        self.record(AlarmEvent::TaskFailed { task: task.0, work, of, reason: reason.into() });
    }

    /// Logs the success of a task that is still running in `map`, if it worked on a VM or a volume.
    pub fn task_succeeded(&self, map: &ClusterMap, task: TaskId) {
        let of = objects_of_task(map, task);
        if let Some(record) = map.tasks.get(&task).filter(|_| !of.is_empty()) {
            self.record(AlarmEvent::TaskSucceeded { task: task.0, work: record.description.clone(), of });
        }
    }

    /// Logs the pending counts of actions and a clean shutdown of the daemon, and flushes the log.
    pub fn stopped(&self) {
        let counts = self.repeated_actions.lock().end(Instant::now(), None);
        counts.into_iter().for_each(|entry| self.append_action(entry));
        self.record(HostEvent::Stopped);
        self.log.flush();
    }

    /// Logs that a disk was opened, with the results of its recovery.
    pub fn disk_opened(&self, disk: DiskId, report: &OpenReport, regressed: bool) {
        let OpenReport { records_replayed, torn_tail_cut, grown_from, .. } = *report;
        let unreadable = report.unreadable.clone();
        let recovery = DiskRecovery { records_replayed, torn_tail_cut, grown_from, unreadable, regressed };
        self.record(DiskEvent::Opened { disk, recovery });
    }

    /// Logs that this host lost its Raft state.
    pub fn raft_state_lost(&self, damage: Option<&DatabaseDamage>) {
        self.record(damage.map_or(DatabaseEvent::Missing, |damage| DatabaseEvent::Damaged {
            damage: damage.what.to_string(),
            saved_as: damage.kept.display().to_string(),
        }));
    }

    /// Logs that one of the two files of the control plane's database was repaired from the other.
    pub fn raft_state_repaired(&self, damage: &DatabaseDamage) {
        let saved_as = damage.kept.display().to_string();
        self.record(DatabaseEvent::Repaired { damage: damage.what.to_string(), saved_as });
    }

    /// Logs the findings from scrubbing one segment, if any. `unlisted` counts the bad blocks that are not in
    /// `findings`.
    pub fn scrubbed(&self, volume: &str, findings: &[CheckFinding], unlisted: u64) {
        let Some(first) = findings.first() else { return };
        let CheckFinding { offset, host, disk, description, .. } = first;
        self.record(CopyEvent::ScrubErrors {
            volume: volume.into(),
            segment: first.segment,
            bad: findings.len() as u64 + unlisted,
            repaired: findings.iter().filter(|finding| finding.repaired).count() as u64,
            first: format!("byte {offset} on {}, disk {disk}: {description}", self.host_name(HostId(*host))),
        });
    }

    /// Logs `count` refused browser requests. `from` is the source of the last request.
    pub fn browser_refused(&self, rejection: SessionRejection, count: u64, from: Option<IpAddr>) {
        self.record(match rejection {
            SessionRejection::ForgedSession => ConnectionEvent::ForgedSession { from, count },
            SessionRejection::CrossOrigin => ConnectionEvent::CrossOrigin { from, count },
        });
    }

    /// Logs `count` refused incoming connections. `from` is the source of the last connection.
    pub fn refused(&self, refusal: RefusalReason, count: u64, from: IpAddr) {
        self.record(ConnectionEvent::Refused {
            from,
            count,
            refusal: refusal.to_string(),
            advice: refusal.advice(),
        });
    }

    /// Logs an event if the disk has become full or nearly full, or is no longer full. `free` is the new free
    /// space in bytes, and `disk.free` the previous value.
    pub fn disk_space_changed(&self, disk: &holdfast_cluster::Disk, free: u64) {
        let path = disk.path.clone();
        let shown = holdfast_api::size::show(free);
        if free == 0 && disk.free > 0 {
            self.record(DiskEvent::Full { path });
        } else if disk.is_nearly_full(free) && !disk.is_nearly_full(disk.free) {
            self.record(DiskEvent::NearlyFull { path, free: shown });
        } else if free > 0 && disk.free == 0 {
            self.record(DiskEvent::SpaceRecovered { path, free: shown });
        }
    }

    /// Logs an event from the director.
    pub fn director(&self, map: &ClusterMap, event: &DirectorEvent) {
        match event {
            DirectorEvent::Liveness { host, liveness } => {
                let liveness = match liveness {
                    Liveness::Alive => holdfast_events::Liveness::Alive,
                    Liveness::Suspect => holdfast_events::Liveness::Suspect,
                    Liveness::Dead => holdfast_events::Liveness::Dead,
                };
                self.record(HostEvent::Judged { host: *host, liveness });
            }
            DirectorEvent::TaskLost(task, error) => self.task_failed(map, *task, error),
            DirectorEvent::Path(event) => self.record(path_change(event)),
            DirectorEvent::Directed { down, up, grants, took } => {
                let event = LeaderEvent::Directed {
                    down: down.clone(),
                    up: up.clone(),
                    grants: *grants,
                    took: *took,
                };
                // A segment that cannot be activated gets another grant every few seconds, so summarise such repetitions.
                let has_only_grants = down.is_empty() && up.is_empty();
                if has_only_grants {
                    self.append_unless_repeated(None, Topic::Grants, self.describe(event.into()));
                } else {
                    self.record(event);
                }
            }
            DirectorEvent::PassedLeadStuck => self.record(LeaderEvent::ResignedStuck),
            DirectorEvent::PassedLeadDeaf => self.record(LeaderEvent::ResignedDeaf),
            DirectorEvent::PassedLeadSlow => self.record(LeaderEvent::ResignedSlow),
            DirectorEvent::Started(starts) => {
                for PlannedStart { name, host, failed_host, waited, .. } in starts {
                    if let Some(holdfast_director::Waited { seconds, unready }) = waited.clone() {
                        self.record(VmEvent::Waited { seconds, unready }.of(name));
                    }
                    self.record(VmEvent::Started { host: *host, failed_host: *failed_host }.of(name));
                }
            }
            DirectorEvent::Mover(MoverStep::Move(planned)) => self.record(
                VmEvent::MigrationPlanned { to: planned.to, purpose: planned.purpose.to_string() }
                    .of(&planned.name),
            ),
            DirectorEvent::Mover(MoverStep::Finish { stranded }) => {
                stranded.iter().for_each(|vm| self.record(VmEvent::NotReturned.of(vm)))
            }
            DirectorEvent::Reclaimed(deletion) => {
                self.record(LeaderEvent::SpaceReclaimed { deletion: deletion.clone() })
            }
            DirectorEvent::Failed(error) => {
                self.record(LeaderEvent::NoMajority { failure: error.to_string() })
            }
            DirectorEvent::Paused(silence) => self.record(LeaderEvent::DaemonPaused { silence: *silence }),
            DirectorEvent::Waiting(waiting) => {
                let volumes = BTreeSet::from_iter(waiting.iter().map(|w| w.segment.segment.volume));
                let volumes = volumes.into_iter().take(MAX_LISTED_VOLUMES).collect();
                self.record(StallEvent::SegmentsWait { segments: waiting.len(), volumes });
            }
            DirectorEvent::Replaced(replaced) => {
                for copy in replaced {
                    let event = CopyEvent::Rebuilding {
                        segment: copy.segment.segment,
                        from: (copy.from.host, copy.from.disk),
                        to: (copy.to.host, copy.to.disk),
                        cause: rebuild_cause(copy.reason),
                    };

                    // Planned moves are routine, so their repetitions are summarised.
                    let is_planned_move = matches!(
                        copy.reason,
                        ReplacementReason::Balancing
                            | ReplacementReason::Locality
                            | ReplacementReason::Spreading
                    );
                    if is_planned_move {
                        self.append_unless_repeated(None, Topic::Moves, self.describe(event.into()));
                    } else {
                        self.record(event);
                    }
                }
            }
            DirectorEvent::Unplaced(unplaced) => self.record(CopyEvent::Unplaceable {
                segments: unplaced.iter().map(|copy| copy.segment.segment).collect(),
                problems: unplaced_problems(map, unplaced),
            }),
        }
    }

    /// Logs an event from a segment's replication. Events that tend to repeat are grouped by topic, and their repetitions
    /// are summarised.
    fn replication(&self, segment: SegmentId, event: &ReplicationEvent) {
        let level = match event {
            ReplicationEvent::Phase { .. } => return,
            ReplicationEvent::Unreadable { .. }
            | ReplicationEvent::Regressed { .. }
            | ReplicationEvent::Breached { .. }
            | ReplicationEvent::DiskFull { .. }
            | ReplicationEvent::CopiesOutdated { .. }
            | ReplicationEvent::OneCopyLeft { .. } => EventLevel::Error,
            ReplicationEvent::Activated { .. }
            | ReplicationEvent::Superseded { .. }
            | ReplicationEvent::Adding { .. }
            | ReplicationEvent::ResyncStarted { .. }
            | ReplicationEvent::ResyncFinished { .. }
            | ReplicationEvent::Healed { .. }
            | ReplicationEvent::SpaceAvailable { .. }
            | ReplicationEvent::Resumed => EventLevel::Info,
            _ => EventLevel::Warning,
        };

        // An activation ends the segment's repetitions, so log their summaries first.
        if matches!(event, ReplicationEvent::Activated { .. }) {
            let summaries = self.repeats().end(Instant::now(), Some(segment));
            self.append_all(summaries);
        }

        let report = replication::report(event, |host| self.host_name(host));
        let logged: Event = match event {
            ReplicationEvent::Stalled { since, .. } => {
                StallEvent::Stalled { segment, waited_ms: since.as_millis(), report }.into()
            }
            ReplicationEvent::Resumed => StallEvent::Resumed { segment, report }.into(),
            ReplicationEvent::BadBlock { replica, .. } => {
                CopyEvent::BadBlock { segment, disk: replica.disk, report }.into()
            }
            _ => CopyEvent::Replication { segment, level, report }.into(),
        };
        let logged = with_change(self.describe(logged), event, |host| self.host_name(host));

        // The routine steps of all planned moves share one topic, whatever their segment.
        let is_moving = self.map.as_ref().is_some_and(|map| map.borrow().balancing.contains_key(&segment));
        if self.repeats().is_step_of_move(Instant::now(), segment, is_moving, event) {
            return self.append_unless_repeated(None, Topic::Moves, logged);
        }
        match Topic::of(event) {
            Some(topic) => self.append_unless_repeated(Some(segment), topic, logged),
            None => self.append_all([logged]),
        }
    }

    /// Logs an event from the engine.
    pub fn engine(&self, event: &EngineEvent) {
        match event {
            EngineEvent::Replication { segment, event } => self.replication(segment.segment, event),
            EngineEvent::Store { disk, event } => self.record(disk_event(*disk, event)),
            EngineEvent::LoggedIn { session, kind, initiator, volume } => {
                self.record(ConnectionEvent::Login {
                    protocol: match kind {
                        FrontEndKind::Iscsi => "iSCSI",
                        FrontEndKind::Nbd => "NBD",
                    },
                    session: session.0,
                    initiator: (!initiator.is_empty()).then(|| initiator.clone()),
                    volume: volume.clone(),
                })
            }
            EngineEvent::BadFrame { from, error } => {
                self.record(ConnectionEvent::BadFrame { from: *from, fault: error.clone() })
            }
        }
    }
}

/// Returns the name under which events list a VM, a volume or an image.
pub fn object_of(map: &ClusterMap, subject: Subject) -> Object {
    let name = map.name_of(subject).unwrap_or("(deleted)").into();
    match subject {
        Subject::Vm(_) => Object::Vm(name),
        Subject::Volume(_) => Object::Volume(name),
        Subject::Image(_) => Object::Image(name),
    }
}

/// Returns the objects in whose histories a task appears. Work on a disk also concerns its VM.
fn objects_of_task(map: &ClusterMap, task: TaskId) -> Vec<Object> {
    let subject = map.tasks.get(&task).and_then(|task| task.work.subject());
    let vm = match subject {
        Some(Subject::Volume(volume)) => {
            map.vms.values().find(|vm| vm.spec.volumes().any(|its| its == volume))
        }
        _ => None,
    };
    subject.into_iter().chain(vm.map(|vm| Subject::Vm(vm.id))).map(|it| object_of(map, it)).collect()
}

/// Adds the words by which scripts and the rules of `diagnose` tell the events of the kind `replication` apart.
fn with_change(entry: Entry, event: &ReplicationEvent, name_of: impl Fn(HostId) -> String) -> Entry {
    use ReplicationEvent as E;
    let (change, replica) = match event {
        E::Superseded { .. } => return entry.about("change", "superseded"),
        E::Unreadable { .. } => return entry.about("change", "unreadable"),
        E::Dropping { replica, .. } => ("dropped", replica),
        E::OneCopyLeft { replica } => ("last-copy", replica),
        E::ResyncStarted { replica, .. } | E::ResyncFinished { replica, .. } | E::Adding { replica } => {
            ("resync", replica)
        }
        E::BadBlock { replica, .. } | E::Healed { replica, .. } => ("bad-block", replica),
        _ => return entry,
    };
    entry.about("change", change).about("copy", replica.host).about("name", name_of(replica.host))
}

fn path_change(event: &PathEvent) -> PathChange {
    match event {
        PathEvent::Lossy(host, packets) => {
            PathChange::Lossy { host: *host, loss: format_packet_loss(*packets) }
        }
        PathEvent::Clean(host) => PathChange::Clean { host: *host },
        PathEvent::Changed(change) if change.path == Some(PeerPath::Relayed) => {
            let cause = match change.fault {
                Some(PathFault::Lossy) => RelayCause::Lossy,
                Some(PathFault::ReportedByPeer) => RelayCause::ReportedByPeer,
                Some(PathFault::Silent) | None => RelayCause::Silent,
            };
            PathChange::Relayed { host: change.host, cause }
        }
        PathEvent::Changed(change) => PathChange::Direct { host: change.host },
    }
}

fn rebuild_cause(reason: ReplacementReason) -> RebuildCause {
    match reason {
        ReplacementReason::Failed => RebuildCause::DiskFailed,
        ReplacementReason::Missing => RebuildCause::DiskMissing,
        ReplacementReason::Silent => RebuildCause::DiskSilent,
        ReplacementReason::NoRoom => RebuildCause::DiskFull,
        ReplacementReason::Away => RebuildCause::HostAway,
        ReplacementReason::Evacuating => RebuildCause::Evacuation,
        ReplacementReason::Balancing => RebuildCause::Rebalancing,
        ReplacementReason::Locality => RebuildCause::Locality,
        ReplacementReason::Spreading => RebuildCause::Spreading,
    }
}

fn disk_event(disk: DiskId, event: &StoreEvent) -> Event {
    let report = event.to_string();
    match event {
        StoreEvent::DiskSilent { .. } => StallEvent::DiskSilent { disk: disk.to_string(), report }.into(),
        StoreEvent::DiskAnswers { .. } => DiskEvent::Responding { disk, report }.into(),
        StoreEvent::DiskSlow { .. } => DiskEvent::Slow { disk, report }.into(),
        StoreEvent::DiskKeepsUp { .. } => DiskEvent::SpeedRecovered { disk, report }.into(),
        StoreEvent::BackingFull => DiskEvent::BackingFull { disk, report }.into(),
        StoreEvent::BackingSpaceAvailable => DiskEvent::BackingRecovered { disk, report }.into(),
        StoreEvent::JournalFull => DiskEvent::JournalFull { disk, report }.into(),
        StoreEvent::GrowthLimited { .. } => DiskEvent::GrowthLimited { disk, report }.into(),
        StoreEvent::DiskFailed { .. } | StoreEvent::Breached(_) => DiskEvent::Failed { disk, report }.into(),
        _ => DiskEvent::Damaged { disk, report }.into(),
    }
}
