//! The director task. It exchanges heartbeats on every host, and on the leader it proposes the resulting
//! commands, such as takeovers. The decision logic is in holdfast-director, and runs on another thread
//! (planner.rs).

use crate::codec;
use crate::heartbeat::{Beat, HeartbeatEvent, HeartbeatNetwork, HeartbeatStatus, filler};
use crate::planner::{Planner, PlanningJob};
use crate::pre_vote::core;
use crate::{Control, ProposeError};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use holdfast_cluster::{
    BlockedSegment, ClientReport, ClusterMap, Command, CommandResult, Format, FormatSupport, Replacement,
    ServiceReport, SingleCommand, TaskCommand, TaskId, Unplaced,
};
use holdfast_director::rooms::stands_between_rooms;
use holdfast_director::vms::PlannedStart;
use holdfast_director::{
    DeafnessTracker, Decision, DecisionOutcome, HostObservation, LeaderSearch, LeaderTimeouts, MajorityClock,
};
use holdfast_liveness::{
    Detector, DetectorConfig, Liveness, LivenessChange, PathChange, PathConfig, PathEvent, Paths,
};
use holdfast_types::{HostId, PeerPath, ProcessIncarnation, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

/// Configuration of the director.
#[derive(Clone, Debug)]
pub struct DirectorConfig {
    pub detector: DetectorConfig,
    pub paths: PathConfig,
    /// This daemon's incarnation, sent with each heartbeat.
    pub incarnation: ProcessIncarnation,
    /// The latest format that this build supports, sent with each heartbeat.
    pub max_format: Format,
    pub terms: LeaderTimeouts,
    /// This daemon's check of itself, sent with each heartbeat.
    pub service: watch::Receiver<ServiceReport>,
    /// The guests and clients that this host does not serve, sent with each heartbeat.
    pub clients: watch::Receiver<ClientReport>,
    /// The clock for failure detection and path selection. It counts from boot, like the engine's clock.
    pub now: fn() -> Time,
}

/// An observation or action of the director, for the event log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectorEvent {
    /// The failure detector changed a host's liveness.
    Liveness {
        host: HostId,
        /// The host's new state.
        liveness: Liveness,
    },
    /// This host sent no heartbeats for this long, which lets other hosts declare it dead.
    Paused(Duration),
    /// The path to a peer, or its packet loss, changed.
    Path(PathEvent),
    /// This leader ended a task whose daemon had stopped, with this error.
    TaskLost(TaskId, String),
    /// This leader committed a batch of host state changes and grants.
    Directed {
        /// Hosts that were marked as down.
        down: Vec<HostId>,
        /// Hosts that were marked as up.
        up: Vec<HostId>,
        /// Number of accepted grants.
        grants: usize,
        /// Duration of the proposal.
        took: Duration,
    },
    /// A proposal of this leader failed.
    Failed(ProposeError),
    /// Segments with too few reachable copies. Emitted when the list changes.
    Waiting(Vec<BlockedSegment>),
    /// This host transferred its leadership because its database writes are slow.
    PassedLeadSlow,
    /// This host transferred its leadership because it is deaf: it reaches a majority but receives no
    /// heartbeats from it.
    PassedLeadDeaf,
    /// This host transferred its leadership because one of its threads is stuck.
    PassedLeadStuck,
    /// This leader committed replacements of lost copies.
    Replaced(Vec<Replacement>),
    /// Lost copies for which no replacement disk is available. Emitted when the list changes.
    Unplaced(Vec<Unplaced>),
    /// This leader committed VM starts.
    Started(Vec<PlannedStart>),
    /// This leader deleted a snapshot or an entry of the bin, as described, to free space.
    Reclaimed(String),
    /// This leader took a step that improves the placement of VMs.
    Mover(holdfast_director::MoverStep),
}

/// Minimum delay between a failed proposal and the next proposal.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);
/// Minimum interval between attempts to transfer leadership.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Length of the pause after a planning pass that found nothing to propose, as a multiple of the time that
/// the pass took. The pause limits the CPU time spent on planning.
const REST_FACTOR: u32 = 4;
/// Interval at which planning runs even without a map change, to detect activation timeouts.
const REPLAN_INTERVAL: Duration = Duration::from_secs(1);

/// A planning job in progress, which yields its duration too.
type Planning = BoxFuture<'static, ((Planner, Option<Decision>), Duration)>;
/// A proposal in flight.
type Proposal = BoxFuture<'static, (Decision, Duration, Result<CommandResult, ProposeError>)>;

/// The task that runs the failure detector and, on the leader, acts on its results.
pub struct Director {
    control: Control,
    network: Arc<dyn HeartbeatNetwork>,
    config: DirectorConfig,
    events: mpsc::Sender<DirectorEvent>,
    map: watch::Receiver<Arc<ClusterMap>>,
    detector: Detector,
    paths: Paths,
    /// Number of heartbeat rounds sent.
    beats: u64,
    /// The content of each host's last heartbeat.
    last_heartbeats: BTreeMap<HostId, HostObservation>,
    /// Peers that report slow or stalled database writes, or a fault.
    slow: BTreeSet<HostId>,
    hearing: DeafnessTracker,
    majority: MajorityClock,
    /// The leader search in progress, while this host is deaf.
    search: Option<BoxFuture<'static, LeaderSearch>>,
    /// The earliest time for the next attempt to transfer leadership.
    next_transfer_at: Instant,
    /// The event to log once the leadership transfer has succeeded.
    transfer_event: Option<DirectorEvent>,
    /// `None` while the planner is at work in `planning`.
    planner: Option<Planner>,
    planning: Option<Planning>,
    /// True if the planner has not seen the current map yet.
    is_new_map: bool,
    /// See [`PlanningJob::proposal_failed`].
    proposal_failed: bool,
    started: Instant,
    /// Time of the last heartbeat round.
    ticked: Instant,
    proposal: Option<Proposal>,
    /// The earliest time for the next proposal after a failure.
    retry_at: Instant,
    /// End of the pause that follows a planning pass with nothing to propose. A change in a host's liveness
    /// ends the pause early.
    ///
    /// The pause keeps planning from using all the CPU time. Each map change triggers a pass, and a
    /// failing or returning host causes several map changes per segment.
    idle_until: Instant,
    /// The time when the failure detector last changed a verdict.
    liveness_changed: Instant,
    next_replan_at: Instant,
    dirty: bool,
    was_leader: bool,
}

impl Director {
    /// Creates a director. Events are dropped if the `events` channel is full or closed.
    pub fn new(
        control: Control,
        network: Arc<dyn HeartbeatNetwork>,
        config: DirectorConfig,
        events: mpsc::Sender<DirectorEvent>,
    ) -> Self {
        let map = control.map();
        let now = Instant::now();
        let detector = Detector::new((config.now)(), config.detector);
        let paths = Paths::new((config.now)(), control.host(), config.paths);
        let planner = Planner::new(config.terms, events.clone());
        Self {
            control,
            network,
            config,
            events,
            map,
            detector,
            paths,
            beats: 0,
            last_heartbeats: BTreeMap::new(),
            slow: BTreeSet::new(),
            hearing: DeafnessTracker::default(),
            majority: MajorityClock::default(),
            search: None,
            next_transfer_at: now,
            transfer_event: None,
            planner: Some(planner),
            planning: None,
            is_new_map: true,
            proposal_failed: false,
            started: now,
            ticked: now,
            proposal: None,
            retry_at: now,
            idle_until: now,
            liveness_changed: now,
            next_replan_at: now,
            dirty: true,
            was_leader: false,
        }
    }

    /// Runs until the future or the control plane is dropped.
    ///
    /// The loop handles heartbeats, map changes and the results of three background jobs: a search for the leader,
    /// planning, and a proposal. `pending` waits forever if its job is not running.
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        async move {
            let interval = Duration::from_nanos(self.config.detector.interval.0);
            let mut ticks = tokio::time::interval(interval);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let network = Arc::clone(&self.network);
            self.watch_hosts();

            loop {
                tokio::select! {
                    _ = ticks.tick() => self.tick(),
                    fact = network.receive() => {
                        let is_beat = matches!(fact, HeartbeatEvent::Beat { .. });
                        self.on_heartbeat_event(fact);
                        // Tick early if a peer's heartbeat arrives in the second half of the interval. This
                        // aligns the heartbeats of all hosts, so that each host wakes once per round instead
                        // of once per peer.
                        if is_beat && self.ticked.elapsed() >= interval / 2 {
                            ticks.reset();
                            self.tick();
                        }
                    }
                    changed = self.map.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        self.watch_hosts();
                        self.dirty = true;
                    }
                    result = pending(&mut self.search) => {
                        self.search = None;
                        self.hearing.searched(self.uptime(), result);
                    }
                    ((planner, decision), took) = pending(&mut self.planning) => {
                        self.planning = None;
                        self.planner = Some(planner);
                        if let Some(decision) = decision {
                            self.propose(decision, took);
                        }
                    }
                    (decision, took, result) = pending(&mut self.proposal) => {
                        self.proposal = None;
                        self.proposed(decision, took, result);
                    }
                }
                self.maybe_plan();
            }
        }
        .boxed()
    }

    fn emit(&self, event: DirectorEvent) {
        // Drop the event if the event log is lagging; the director must not block on it.
        let _ = self.events.try_send(event);
    }

    fn watch_hosts(&mut self) {
        let me = self.control.host();
        let map = self.map.borrow_and_update().clone();
        let runs = map.hosts.values().filter(|n| n.id != me && n.incarnation.0 > 0);
        let others = runs.clone().map(|n| n.id);
        let now = (self.config.now)();
        for verdict in self.detector.watch(now, runs.map(|n| (n.id, n.incarnation))) {
            self.on_liveness_change(verdict);
        }
        self.paths.watch(now, others.clone());
        self.paths.set_non_relays(others.clone().filter(|host| stands_between_rooms(&map, *host)).collect());
        self.network.keep_paths(&others.collect());
        self.last_heartbeats.retain(|host, _| map.hosts.contains_key(host));
        self.slow.retain(|host| map.hosts.contains_key(host));
        self.is_new_map = true;
    }

    /// Returns the time since this director started, excluding time during which the host was suspended.
    fn uptime(&self) -> Time {
        Time(self.started.elapsed().as_nanos() as u64)
    }

    /// Advances the clock of the planner's timers, and returns its reading.
    fn majority_time(&mut self) -> Time {
        let has_leader = self.control.leader().is_some_and(|leader| self.liveness(leader) != Liveness::Dead);
        self.majority.tick(self.uptime(), !self.hearing.is_deaf(), has_leader)
    }

    /// Updates the failure detector, the paths and the known state of the peers after an event of the heartbeat network.
    fn on_heartbeat_event(&mut self, event: HeartbeatEvent) {
        let now = (self.config.now)();
        match event {
            HeartbeatEvent::Beat { from, path, beat } => {
                let Ok(beat) = codec::decode::<Beat>(&beat) else { return };
                let known = self.map.borrow().hosts.get(&from).map(|host| host.incarnation);
                // Ignore unknown hosts, and delayed heartbeats from an earlier daemon incarnation.
                if known.is_none_or(|current| beat.incarnation < current) {
                    return;
                }

                self.detector.heartbeat(now, from);
                self.majority.note_heartbeat(from, &self.map.borrow());

                // Record the speed of the sender's disk, and the hosts to which it has a poor connection.
                self.control.peers.pace.note(from, beat.status.flush_time);
                let lossy = beat.status.lossy.iter().map(|(host, _)| *host);
                let poor = lossy.chain(beat.status.broken.iter().copied()).collect();
                self.paths.record_heartbeat(now, from, path, beat.deaf, poor);

                let is_slow =
                    beat.status.slow || beat.status.write_stalled || beat.status.service.fault.is_some();
                if is_slow {
                    self.slow.insert(from);
                } else {
                    self.slow.remove(&from);
                }

                // Record the sender's claim to lead, and its state for the next planning.
                let HeartbeatStatus { service, map_version, ref lead, .. } = beat.status;
                if let Some((term, voters)) = lead {
                    self.control.following.note_leader(*term, from, voters);
                }

                let support = FormatSupport { daemon: beat.incarnation, latest: beat.max_format };
                self.network.record_status(from, beat.status, support);
                self.last_heartbeats.insert(
                    from,
                    HostObservation {
                        liveness: Liveness::Alive,
                        run: beat.incarnation,
                        service,
                        map_version,
                        awaited_since: None,
                    },
                );
            }
            HeartbeatEvent::Sent { to, packets, is_acknowledged } => {
                self.paths.sent(now, to, packets);
                self.paths.set_acknowledged(to, is_acknowledged);
            }
            HeartbeatEvent::Refused { host } => self.detector.refused(now, host),
        }
    }

    /// Does the work of one heartbeat interval: updates the paths, sends heartbeats, judges the liveness of the peers, and
    /// gives up the lead if this host is unfit for it.
    fn tick(&mut self) {
        // A long gap between two ticks means that this daemon was paused.
        let silence = self.ticked.elapsed();
        if silence >= Duration::from_nanos(self.config.detector.dead_after.0) {
            self.emit(DirectorEvent::Paused(silence));
        }
        self.ticked = Instant::now();

        for news in self.paths.tick((self.config.now)()) {
            if let PathEvent::Changed(PathChange { host, path, .. }) = news {
                self.network.use_path(host, path);
            }
            if news.should_report() {
                tracing::info!(?news, "path to a host changed");
                self.emit(DirectorEvent::Path(news));
            }
        }

        if !self.hearing.should_fall_silent(|host| self.liveness(host)) {
            self.send_beats();
        }

        let verdicts = self.detector.tick((self.config.now)());
        self.check_hearing();
        self.majority_time();

        for verdict in verdicts {
            self.on_liveness_change(verdict);
            let dead_leader = self.control.leader() == Some(verdict.host);
            if verdict.liveness == Liveness::Dead && dead_leader {
                let is_first = self.first_in_line();
                self.control.with_candidacy(|candidacy, _| candidacy.leader_died(is_first));
            }
        }

        // A deaf leader passes the lead to any voter. A slow or faulty one passes it only to a live voter without that
        // problem.
        let leads = self.control.is_leader();
        if leads && self.hearing.should_resign(self.uptime()) {
            self.pass_lead(BTreeSet::new(), Some(DirectorEvent::PassedLeadDeaf));
        } else if leads && let Some(event) = self.reason_not_to_lead() {
            let is_better = |host: &HostId| match event {
                DirectorEvent::PassedLeadSlow => {
                    !self.slow.contains(host) && self.control.peers.pace.has_proved_fast(*host)
                }
                _ => self.last_heartbeats.get(host).is_some_and(|last| last.service.fault.is_none()),
            };
            let is_unfit = |host: &HostId| self.liveness(*host) != Liveness::Alive || !is_better(host);
            let unfit = self.control.metrics().voters.into_iter().filter(is_unfit).collect();
            self.pass_lead(unfit, Some(event));
        } else if leads {
            self.pass_lead_to_room_ahead();
        }

        // Report a transfer of the lead only once it has happened.
        if !leads && let Some(event) = self.transfer_event.take() {
            self.emit(event);
        }

        if leads != self.was_leader || Instant::now() >= self.next_replan_at {
            self.was_leader = leads;
            self.dirty = true;
            self.next_replan_at = Instant::now() + REPLAN_INTERVAL;
        }
    }

    /// Passes the lead on if this host's room has stale copies, because the leader's room wins if the link breaks.
    fn pass_lead_to_room_ahead(&mut self) {
        let ahead = self.control.with_tie_break(|tie_break, _| tie_break.ahead().clone());
        if ahead.is_empty() || ahead.contains(&self.control.host()) || self.control.yields_lead() {
            return;
        }

        let is_fit = |host: &HostId| {
            ahead.contains(host) && self.liveness(*host) == Liveness::Alive && !self.slow.contains(host)
        };
        let unfit = self.control.metrics().voters.into_iter().filter(|host| !is_fit(host)).collect();
        self.pass_lead(unfit, None);
    }

    /// Returns the reason why this host should transfer its leadership, if any. A slow database delays every change to the
    /// map, and a leader with a stuck thread may raise no alarm.
    fn reason_not_to_lead(&self) -> Option<DirectorEvent> {
        let fault = self.config.service.borrow().fault.filter(|fault| !fault.is_minor());
        fault
            .map(|_| DirectorEvent::PassedLeadStuck)
            .or(self.control.writes_slowly().then_some(DirectorEvent::PassedLeadSlow))
    }

    fn on_liveness_change(&mut self, LivenessChange { host, liveness }: LivenessChange) {
        tracing::info!(host = host.0, ?liveness, "failure detector");
        if liveness == Liveness::Dead {
            self.control.peers.pace.note(host, None);
        }
        self.emit(DirectorEvent::Liveness { host, liveness });
        self.dirty = true;
        self.liveness_changed = Instant::now();
        self.idle_until = Instant::now();
    }

    /// Returns the host's liveness according to the failure detector. This host is always alive, and a host
    /// that has never started is suspect.
    fn liveness(&self, host: HostId) -> Liveness {
        match host == self.control.host() {
            true => Liveness::Alive,
            false => self.detector.liveness(host).unwrap_or(Liveness::Suspect),
        }
    }

    fn check_hearing(&mut self) {
        let now = self.uptime();
        let group = self.control.metrics();
        let voters: Vec<Liveness> = group.voters.iter().map(|host| self.liveness(*host)).collect();
        self.hearing.tick(now, &voters, group.is_leader);
        self.control.set_isolated(self.hearing.is_isolated());
        self.control.with_candidacy(|candidacy, _| candidacy.set_abstains(!self.hearing.may_stand(now)));
        if self.search.is_none() && self.hearing.wants_search(now) {
            let control = self.control.clone();
            self.search = Some(async move { control.search_leader().await }.boxed());
        }
    }

    /// Starts transferring leadership to a voter outside `not_to`, and logs `event` once this host no longer
    /// leads.
    fn pass_lead(&mut self, not_to: BTreeSet<HostId>, event: Option<DirectorEvent>) {
        let is_successor = |n: &HostId| *n != self.control.host() && !not_to.contains(n);
        if Instant::now() < self.next_transfer_at || !self.control.metrics().voters.iter().any(is_successor) {
            return;
        }
        self.next_transfer_at = Instant::now() + TRANSFER_RETRY_INTERVAL;
        tracing::info!(why = ?event, "transferring leadership");
        self.transfer_event = event;
        let control = self.control.clone();
        tokio::spawn(async move { control.hand_over_lead(&not_to).await });
    }

    /// Returns true if this host is the live voter with the lowest ID, ranking slow hosts last. Only that
    /// host triggers an early election, to avoid competing candidates.
    fn first_in_line(&self) -> bool {
        let alive = |n: &HostId| self.liveness(*n) == Liveness::Alive;
        let is_slow = |n: &HostId| match *n == self.control.host() {
            true => self.reason_not_to_lead().is_some(),
            false => self.slow.contains(n),
        };
        let map = self.map.borrow().clone();
        let may_lead = |host: &HostId| !stands_between_rooms(&map, *host);
        let living = self.control.metrics().voters.into_iter().filter(alive).filter(may_lead);
        !self.hearing.is_deaf() && living.min_by_key(|n| (is_slow(n), *n)) == Some(self.control.host())
    }

    /// Sends this host's status in a heartbeat to every other member that has ever started.
    fn send_beats(&mut self) {
        let now = (self.config.now)();
        let me = self.control.host();
        let incarnation = self.config.incarnation;
        let max_format = self.config.max_format;
        self.beats += 1;
        let filler = filler(self.beats);

        let broken = self.network.broken();
        let lossy = self.paths.lossy();
        let map = self.map.borrow().clone();
        let group = self.control.metrics();
        let status = HeartbeatStatus {
            broken,
            lossy,
            write_stalled: self.control.write_stall_reason().is_some(),
            slow: self.control.writes_slowly(),
            flush_time: self.control.writing.proved_flush_time(),
            clients: self.config.clients.borrow().clone(),
            service: *self.config.service.borrow(),
            map_version: map.version,
            down: map.hosts.values().filter(|host| !host.state.is_responsive()).map(|host| host.id).collect(),
            lead: group.is_leader.then(|| (group.term, self.control.logged_voter_sets())),
        };

        self.network.record_status(
            me,
            status.clone(),
            FormatSupport { daemon: incarnation, latest: max_format },
        );

        // Encode two variants, because a heartbeat tells its receiver whether this host is deaf to it.
        let [hearing, deaf] = [false, true].map(|deaf| {
            let beat = Beat { incarnation, deaf, status: status.clone(), filler: filler.clone(), max_format };
            // Encoding plain numbers and bytes cannot fail.
            Bytes::from(codec::encode(&beat).unwrap_or_default())
        });

        for host in map.members().filter(|n| n.id != me && n.incarnation.0 > 0) {
            let beat = if self.paths.deaf_to(now, host.id) { &deaf } else { &hearing };
            self.network.send(host.id, &host.address, PeerPath::Direct, beat.clone());
            if self.paths.should_relay_heartbeat(now, host.id) {
                self.network.send(host.id, &host.address, PeerPath::Relayed, beat.clone());
            }
        }
    }

    /// Gives the planner its next job, if it is idle and has something to do.
    fn maybe_plan(&mut self) {
        let wants_decision = self.wants_decision();
        let Some(planner) = self.planner.take_if(|_| wants_decision || self.is_new_map) else { return };
        self.dirty &= !wants_decision;
        // A map that `watch_hosts` has not seen yet is observed too, so that no decision uses outdated timers.
        let is_new_map = std::mem::take(&mut self.is_new_map) || self.map.has_changed().unwrap_or(false);
        let map = self.map.borrow().clone();
        let now = self.majority_time();
        let proposal_delay = core(self.control.proposal_delay());
        let decide_on = wants_decision.then(|| self.observations(&map));
        let proposal_failed = std::mem::take(&mut self.proposal_failed);
        let began = Instant::now();
        let job = PlanningJob { now, map, is_new_map, proposal_failed, proposal_delay, decide_on };
        self.planning = Some(planner.run(job).map(move |done| (done, began.elapsed())).boxed());
    }

    /// Returns true if this host is the leader, no proposal is in flight, and the next decision is due.
    fn wants_decision(&self) -> bool {
        let is_due =
            self.dirty && self.proposal.is_none() && Instant::now() >= self.retry_at.max(self.idle_until);
        // A deaf leader proposes nothing, so skip planning. The exception is an isolated leader, which cannot
        // reach a majority either. It plans without proposing, to record the blocked segments for
        // `holdfast why`.
        is_due
            && self.control.is_leader()
            && !self.control.stands_between_rooms()
            && (!self.hearing.is_deaf() || self.hearing.is_isolated())
    }

    /// Proposes a decision whose planning took `took`, unless the decision has become outdated in that time.
    fn propose(&mut self, decision: Decision, took: Duration) {
        if decision.commands.is_empty() || self.hearing.is_deaf() {
            // Do not pause if a host's liveness changed while the planner was at work.
            if self.liveness_changed.elapsed() > took {
                self.idle_until = Instant::now() + REST_FACTOR * took;
            }
            return;
        }
        if !self.control.is_leader()
            || decision.silent.iter().any(|host| self.liveness(*host) == Liveness::Alive)
        {
            self.dirty = true;
            return;
        }
        let control = self.control.clone();
        let started = Instant::now();
        let proposal = async move {
            let result = control.propose(Command::Batch(decision.commands.clone())).await;
            (decision, started.elapsed(), result)
        };
        self.proposal = Some(proposal.boxed());
    }

    /// Returns this host's current observation of every host.
    fn observations(&self, map: &ClusterMap) -> BTreeMap<HostId, HostObservation> {
        let me = self.control.host();
        let seen = |host: &HostId| match *host == me {
            true => HostObservation {
                liveness: Liveness::Alive,
                run: self.config.incarnation,
                service: *self.config.service.borrow(),
                map_version: map.version,
                awaited_since: None,
            },
            false => {
                let liveness = self.hearing.verdict(self.uptime(), self.liveness(*host));
                let unheard = HostObservation::new(liveness, ProcessIncarnation(0));
                let last = self.last_heartbeats.get(host).copied().unwrap_or(unheard);
                HostObservation { liveness, awaited_since: self.majority.awaited_since(*host), ..last }
            }
        };
        map.hosts.keys().map(|host| (*host, seen(host))).collect()
    }

    /// Handles the result of proposing the decision `done`. Reports its effects as events, or delays the next attempt
    /// after a failure.
    fn proposed(&mut self, done: Decision, took: Duration, result: Result<CommandResult, ProposeError>) {
        // Plan again: either the map has changed, or the proposal must be retried.
        self.dirty = true;
        match result {
            Ok(result) => {
                let DecisionOutcome { grants, replaced, started, reclaimed, mover } = done.outcome(&result);
                if !replaced.is_empty() {
                    self.emit(DirectorEvent::Replaced(replaced));
                }
                if !started.is_empty() {
                    self.emit(DirectorEvent::Started(started));
                }

                for command in &done.commands {
                    if let SingleCommand::Task(
                        TaskCommand::End { task, error: Some(error), .. }
                        | TaskCommand::Fail { task, error, .. },
                    ) = command
                    {
                        self.emit(DirectorEvent::TaskLost(*task, error.clone()));
                    }
                }

                if let Some(step) = mover {
                    self.emit(DirectorEvent::Mover(step));
                }
                for description in reclaimed {
                    self.emit(DirectorEvent::Reclaimed(description));
                }

                if grants > 0 || !done.down.is_empty() || !done.up.is_empty() {
                    self.emit(DirectorEvent::Directed { down: done.down, up: done.up, grants, took });
                }
            }
            Err(error) => {
                tracing::warn!(%error, "a proposal of the director had no effect");
                self.proposal_failed = true;
                self.retry_at = Instant::now() + PAUSE_AFTER_FAILURE.max(self.control.timings().heartbeat);
                self.emit(DirectorEvent::Failed(error));
            }
        }
    }
}

async fn pending<T>(work: &mut Option<BoxFuture<'static, T>>) -> T {
    match work {
        Some(work) => work.await,
        None => std::future::pending().await,
    }
}
