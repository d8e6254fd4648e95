//! The task that keeps owners alive: it sends and hears heartbeats on every node, and on the leader's proposes what
//! follows from them. What that is, holdfast-director decides.

use crate::codec;
use crate::control::{Control, ProposeError};
use crate::heartbeat::{Beat, HeartbeatEvent, HeartbeatNetwork, HeartbeatStatus, filler};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use holdfast_cluster::{
    BlockedSegment, ClusterMap, Command, CommandResult, Detector, DetectorConfig, Format, Liveness,
    LivenessChange, PathChange, PathConfig, PathEvent, Paths, Replacement, UnixSeconds, Unplaced,
};
use holdfast_director::vms::PlannedStart;
use holdfast_director::{
    DeafnessTracker, Decision, DecisionOutcome, Leader, LeaderSearch, LeaderTimeouts, NodeObservation,
};
use holdfast_types::{NodeId, PeerPath, ProcessIncarnation, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

/// The terms of the director.
#[derive(Clone, Debug)]
pub struct DirectorConfig {
    /// Those of the failure detector.
    pub detector: DetectorConfig,
    /// Those by which paths are chosen.
    pub paths: PathConfig,
    /// This run of the daemon, sent with each beat.
    pub incarnation: ProcessIncarnation,
    /// The latest format that this build knows, sent with each beat as well.
    pub max_format: Format,
    /// How long the leader waits.
    pub terms: LeaderTimeouts,
    /// The clock: a boot clock, as the engine's.
    pub now: fn() -> Time,
}

/// What the director noticed or did, for the event log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectorEvent {
    /// The detector thinks differently of a node.
    Liveness {
        /// Which.
        node: NodeId,
        /// What it thinks now.
        liveness: Liveness,
    },
    /// Something about the way to a node.
    Path(PathEvent),
    /// Control recorded, by this leader's proposal, that nodes are down or up and that grants were made.
    Directed {
        /// Down.
        down: Vec<NodeId>,
        /// Up.
        up: Vec<NodeId>,
        /// How many grants were accepted.
        grants: usize,
        /// How long the proposal took.
        took: Duration,
    },
    /// A proposal of this leader's brought nothing.
    Failed(ProposeError),
    /// Segments with too few copies in reach; said when their number changes.
    Waiting(Vec<BlockedSegment>),
    /// This node takes long to write what is decided, and passed the lead on.
    PassedLeadSlow,
    /// This node receives no heartbeats from a majority that it can reach, and passed the lead on.
    PassedLeadDeaf,
    /// Control recorded, by this leader's proposal, that lost copies are placed anew.
    Replaced(Vec<Replacement>),
    /// Lost copies that no disk can take over; said when they change.
    Unplaced(Vec<Unplaced>),
    /// Every node knows this format, and the cluster has it from now on.
    Raised(Format),
    /// Control recorded, by this leader's proposal, that virtual machines start.
    Started(Vec<PlannedStart>),
}

/// After a failed proposal.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);
/// Between attempts to pass the lead on.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// After a look at the map that brought nothing, so many times as long as it took.
const REST_FACTOR: u32 = 4;
/// The map is looked at anew at least so often, for grants that are stuck.
const REPLAN_INTERVAL: Duration = Duration::from_secs(1);

/// A proposal under way.
type Proposal = BoxFuture<'static, (Decision, Duration, Result<CommandResult, ProposeError>)>;

/// Runs the failure detector and, on the leader's node, acts on it.
pub struct Director {
    control: Control,
    network: Arc<dyn HeartbeatNetwork>,
    config: DirectorConfig,
    events: mpsc::Sender<DirectorEvent>,
    map: watch::Receiver<Arc<ClusterMap>>,
    detector: Detector,
    paths: Paths,
    /// Beats that were sent to everybody.
    beats: u64,
    /// The run that each node's last beat named, and the latest format that it knows.
    last_heartbeats: BTreeMap<NodeId, (ProcessIncarnation, Format)>,
    /// Other nodes that take long to write what control decides, or cannot, as they say.
    slow: BTreeSet<NodeId>,
    hearing: DeafnessTracker,
    /// A deaf node's search for a leader, while it is under way.
    search: Option<BoxFuture<'static, LeaderSearch>>,
    /// The earliest time for another attempt to pass the lead on.
    next_transfer_at: Instant,
    /// The event to log when such an attempt has succeeded.
    transfer_event: Option<DirectorEvent>,
    leader: Leader,
    started: Instant,
    /// When beats were sent last.
    ticked: Instant,
    waiting: Vec<BlockedSegment>,
    unplaced: Vec<Unplaced>,
    proposal: Option<Proposal>,
    /// Not before this moment, after a failure.
    retry_at: Instant,
    /// Nor before this one, after a look at the map that brought nothing, unless a node came or went. A look takes longer the more
    /// segments there are, and the map changes at every step of each when a host fails or comes back.
    idle_until: Instant,
    next_replan_at: Instant,
    dirty: bool,
    was_leader: bool,
}

impl Director {
    /// Ready to run. Events that nobody takes are dropped.
    pub fn new(
        control: Control,
        network: Arc<dyn HeartbeatNetwork>,
        config: DirectorConfig,
        events: mpsc::Sender<DirectorEvent>,
    ) -> Self {
        let map = control.map();
        let now = Instant::now();
        let detector = Detector::new((config.now)(), config.detector);
        let paths = Paths::new((config.now)(), control.node(), config.paths);
        let leader = Leader::new(config.terms);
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
            search: None,
            next_transfer_at: now,
            transfer_event: None,
            leader,
            started: now,
            ticked: now,
            waiting: Vec::new(),
            unplaced: Vec::new(),
            proposal: None,
            retry_at: now,
            idle_until: now,
            next_replan_at: now,
            dirty: true,
            was_leader: false,
        }
    }

    /// Runs until it is dropped, or control is.
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        async move {
            let interval = Duration::from_nanos(self.config.detector.interval.0);
            let mut ticks = tokio::time::interval(interval);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let network = Arc::clone(&self.network);
            self.watch_nodes();
            loop {
                tokio::select! {
                    _ = ticks.tick() => self.tick().await,
                    fact = network.receive() => {
                        let is_beat = matches!(fact, HeartbeatEvent::Beat { .. });
                        self.on_heartbeat_event(fact);
                        // Beats that are sent by turns wake every node for each; together, for all of them.
                        if is_beat && self.ticked.elapsed() >= interval / 2 {
                            ticks.reset();
                            self.tick().await;
                        }
                    }
                    changed = self.map.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        self.watch_nodes();
                        self.dirty = true;
                    }
                    result = pending(&mut self.search) => {
                        self.search = None;
                        self.hearing.searched(self.uptime(), result);
                    }
                    (decision, took, result) = pending(&mut self.proposal) => {
                        self.proposal = None;
                        self.proposed(decision, took, result);
                    }
                }
                self.maybe_propose();
            }
        }
        .boxed()
    }

    fn emit(&self, event: DirectorEvent) {
        // The event log is behind: these are not worth waiting for.
        let _ = self.events.try_send(event);
    }

    fn watch_nodes(&mut self) {
        let me = self.control.node();
        let map = self.map.borrow_and_update().clone();
        let runs = map.nodes.values().filter(|n| n.id != me && n.incarnation.0 > 0);
        let others = runs.clone().map(|n| n.id);
        let now = (self.config.now)();
        for verdict in self.detector.watch(now, runs.map(|n| (n.id, n.incarnation))) {
            self.on_liveness_change(verdict);
        }
        self.paths.watch(now, others.clone());
        self.network.keep_paths(&others.collect());
        self.last_heartbeats.retain(|node, _| map.nodes.contains_key(node));
        self.slow.retain(|node| map.nodes.contains_key(node));
        self.leader.observe_map(self.uptime(), &map);
    }

    /// For how long this director runs, on a clock that stands still while the host sleeps.
    fn uptime(&self) -> Time {
        Time(self.started.elapsed().as_nanos() as u64)
    }

    fn on_heartbeat_event(&mut self, fact: HeartbeatEvent) {
        let now = (self.config.now)();
        match fact {
            HeartbeatEvent::Beat { from, path, beat } => {
                let Ok(beat) = codec::decode::<Beat>(&beat) else { return };
                let known = self.map.borrow().nodes.get(&from).map(|n| n.incarnation);
                // A beat of an earlier run was under way when that run ended.
                if known.is_some_and(|current| beat.incarnation >= current) {
                    self.detector.heartbeat(now, from);
                    let lossy = beat.status.lossy.iter().map(|(node, _)| *node);
                    let poor = lossy.chain(beat.status.broken.iter().copied()).collect();
                    self.paths.record_heartbeat(now, from, path, beat.deaf, poor);
                    match beat.status.slow || beat.status.write_stalled {
                        true => self.slow.insert(from),
                        false => self.slow.remove(&from),
                    };
                    self.network.record_status(from, beat.status);
                    self.last_heartbeats.insert(from, (beat.incarnation, beat.max_format));
                }
            }
            HeartbeatEvent::Sent { to, packets } => self.paths.sent(now, to, packets),
            HeartbeatEvent::Refused { node } => self.detector.refused(now, node),
        }
    }

    async fn tick(&mut self) {
        self.ticked = Instant::now();
        for news in self.paths.tick((self.config.now)()) {
            if let PathEvent::Changed(PathChange { node, path, .. }) = news {
                self.network.use_path(node, path);
            }
            if news.should_report() {
                tracing::info!(?news, "the way to a node");
                self.emit(DirectorEvent::Path(news));
            }
        }
        if !self.hearing.should_fall_silent(|node| self.liveness(node)) {
            self.send_beats();
        }
        let verdicts = self.detector.tick((self.config.now)());
        self.check_hearing();
        for verdict in verdicts {
            self.on_liveness_change(verdict);
            let dead_leader = self.control.leader() == Some(verdict.node);
            if verdict.liveness == Liveness::Dead && dead_leader && self.first_in_line() {
                // No need to wait out the rest of a random term. The others still honour the leader's lease.
                self.control.elect().await;
            }
        }
        let leads = self.control.is_leader();
        if leads && self.hearing.should_resign(self.uptime()) {
            self.pass_lead(BTreeSet::new(), DirectorEvent::PassedLeadDeaf);
        } else if leads && self.control.writes_slowly() {
            // Every change of the map waits for the leader's disk.
            let is_unfit = |n: &NodeId| self.liveness(*n) != Liveness::Alive || self.slow.contains(n);
            let unfit = self.control.metrics().voters.into_iter().filter(is_unfit).collect();
            self.pass_lead(unfit, DirectorEvent::PassedLeadSlow);
        }
        if !leads && let Some(event) = self.transfer_event.take() {
            self.emit(event);
        }
        if leads != self.was_leader || Instant::now() >= self.next_replan_at {
            self.was_leader = leads;
            self.dirty = true;
            self.next_replan_at = Instant::now() + REPLAN_INTERVAL;
        }
    }

    fn on_liveness_change(&mut self, LivenessChange { node, liveness }: LivenessChange) {
        tracing::info!(node = node.0, ?liveness, "failure detector");
        self.emit(DirectorEvent::Liveness { node, liveness });
        self.dirty = true;
        self.idle_until = Instant::now();
    }

    /// Returns the detector's verdict. A node that has never run is suspect.
    fn liveness(&self, node: NodeId) -> Liveness {
        match node == self.control.node() {
            true => Liveness::Alive,
            false => self.detector.liveness(node).unwrap_or(Liveness::Suspect),
        }
    }

    fn check_hearing(&mut self) {
        let (now, group) = (self.uptime(), self.control.metrics());
        let voters: Vec<Liveness> = group.voters.iter().map(|node| self.liveness(*node)).collect();
        self.hearing.tick(now, &voters, group.is_leader);
        self.control.allow_candidacy(self.hearing.may_stand(now));
        if self.search.is_none() && self.hearing.wants_search(now) {
            let control = self.control.clone();
            self.search = Some(async move { control.search_leader().await }.boxed());
        }
    }

    /// Starts to hand the lead to a voter outside `not_to`, and logs `event` once this node no longer leads.
    fn pass_lead(&mut self, not_to: BTreeSet<NodeId>, event: DirectorEvent) {
        let is_successor = |n: &NodeId| *n != self.control.node() && !not_to.contains(n);
        if Instant::now() < self.next_transfer_at || !self.control.metrics().voters.iter().any(is_successor) {
            return;
        }
        self.next_transfer_at = Instant::now() + TRANSFER_RETRY_INTERVAL;
        tracing::info!(why = ?event, "passing the lead on");
        self.transfer_event = Some(event);
        let control = self.control.clone();
        tokio::spawn(async move { control.hand_over_lead(&not_to).await });
    }

    /// Whether this node is the lowest voter that lives, so that not all call an election at once. One that is slow comes last.
    fn first_in_line(&self) -> bool {
        let alive = |n: &NodeId| self.liveness(*n) == Liveness::Alive;
        let is_slow = |n: &NodeId| match *n == self.control.node() {
            true => self.control.writes_slowly(),
            false => self.slow.contains(n),
        };
        let living = self.control.metrics().voters.into_iter().filter(alive);
        !self.hearing.is_deaf() && living.min_by_key(|n| (is_slow(n), *n)) == Some(self.control.node())
    }

    fn send_beats(&mut self) {
        let now = (self.config.now)();
        let (me, incarnation, knows) = (self.control.node(), self.config.incarnation, self.config.max_format);
        self.beats += 1;
        let filler = filler(self.beats);
        let (broken, lossy) = (self.network.broken(), self.paths.lossy());
        let unwritten = self.control.write_stall_reason().is_some();
        let said =
            HeartbeatStatus { broken, lossy, write_stalled: unwritten, slow: self.control.writes_slowly() };
        self.network.record_status(me, said.clone());
        let map = self.map.borrow().clone();
        for node in map.nodes.values().filter(|n| n.id != me && n.incarnation.0 > 0) {
            let deaf = self.paths.deaf_to(now, node.id);
            let beat =
                Beat { incarnation, deaf, status: said.clone(), filler: filler.clone(), max_format: knows };
            // Numbers and bytes: it can be written.
            let beat: Bytes = codec::encode(&beat).unwrap_or_default().into();
            self.network.send(node.id, &node.address, PeerPath::Direct, beat.clone());
            if self.paths.should_relay_heartbeat(now, node.id) {
                self.network.send(node.id, &node.address, PeerPath::Relayed, beat);
            }
        }
    }

    /// Proposes what is to be done, if this node leads and nothing is under way.
    fn maybe_propose(&mut self) {
        let now = Instant::now();
        let is_due = self.dirty && self.proposal.is_none() && now >= self.retry_at.max(self.idle_until);
        if !is_due || !self.control.is_leader() {
            return;
        }
        // An isolated leader proposes nothing either, but records which segments wait: `holdfast why` needs that.
        if self.hearing.is_deaf() && !self.hearing.is_isolated() {
            return;
        }
        self.dirty = false;
        let decision = self.decide();
        if decision.commands.is_empty() || self.hearing.is_deaf() {
            self.idle_until = Instant::now() + REST_FACTOR * now.elapsed();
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

    /// What the leader's node knows of each node.
    fn observations(&self, map: &ClusterMap) -> BTreeMap<NodeId, NodeObservation> {
        let me = self.control.node();
        let seen = |node: &NodeId| match *node == me {
            true => NodeObservation {
                liveness: Liveness::Alive,
                run: self.config.incarnation,
                max_format: self.config.max_format,
            },
            false => {
                let (run, knows) = self.last_heartbeats.get(node).copied().unwrap_or_default();
                NodeObservation {
                    liveness: self.hearing.verdict(self.uptime(), self.liveness(*node)),
                    run,
                    max_format: knows,
                }
            }
        };
        map.nodes.keys().map(|node| (*node, seen(node))).collect()
    }

    fn decide(&mut self) -> Decision {
        let map = self.map.borrow().clone();
        let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let clock = UnixSeconds(since_1970.as_secs());
        let decision = self.leader.decide(self.uptime(), clock, &map, &self.observations(&map));
        if decision.waiting != self.waiting {
            self.waiting.clone_from(&decision.waiting);
            self.emit(DirectorEvent::Waiting(decision.waiting.clone()));
        }
        if decision.unplaced != self.unplaced {
            self.unplaced.clone_from(&decision.unplaced);
            self.emit(DirectorEvent::Unplaced(decision.unplaced.clone()));
        }
        decision
    }

    fn proposed(&mut self, done: Decision, took: Duration, result: Result<CommandResult, ProposeError>) {
        // The map has changed, or the same is to be tried again.
        self.dirty = true;
        match result {
            Ok(result) => {
                let DecisionOutcome { grants, replaced, raised, started } = done.outcome(&result);
                if !replaced.is_empty() {
                    self.emit(DirectorEvent::Replaced(replaced));
                }
                if !started.is_empty() {
                    self.emit(DirectorEvent::Started(started));
                }
                if let Some(format) = raised {
                    self.emit(DirectorEvent::Raised(format));
                }
                if grants > 0 || !done.down.is_empty() || !done.up.is_empty() {
                    self.emit(DirectorEvent::Directed { down: done.down, up: done.up, grants, took });
                }
            }
            Err(error) => {
                tracing::warn!(%error, "a proposal of the director brought nothing");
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
