//! The failure detector, which derives each host's liveness from its heartbeats.
//!
//! Every host sends frequent heartbeats to every other host over dedicated connections. A silent host first
//! becomes suspect, then dead. A refused connection is stronger evidence than silence: the host is up but the
//! process has exited. Refusals therefore have a shorter timeout. A daemon restart causes no refusals if the
//! listening socket stays open meanwhile.
//!
//! After a gap in its own ticks, the detector restarts the timeouts, so a paused host does not declare others
//! dead. Liveness is tracked per daemon incarnation, and a new incarnation starts as alive.
//!
//! The detector only reports liveness. Each host runs a detector, and the control plane's leader uses its own
//! to mark hosts as down or up.

use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_types::{Duration, HostId, ProcessIncarnation, Time};

/// Timeouts of the failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DetectorConfig {
    /// Interval between heartbeats.
    pub interval: Duration,
    /// Duration of silence after which a host is suspect. The default is five heartbeats.
    pub suspect_after: Duration,
    /// Duration of silence after which a host is dead.
    pub dead_after: Duration,
    /// Duration after which a silent host that also refuses connections is dead.
    pub refused_after: Duration,
}

impl Default for DetectorConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_millis(100),
            suspect_after: Duration::from_millis(500),
            dead_after: Duration::from_millis(1000),
            refused_after: Duration::from_millis(300),
        }
    }
}

/// The state of a host according to the failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Liveness {
    /// The host sent a heartbeat recently, or is in its initial grace period.
    Alive,
    /// The host has missed several heartbeats.
    Suspect,
    /// The host has been silent for too long, or its process has exited.
    Dead,
}

/// A change in a host's liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessChange {
    pub host: HostId,
    /// The host's new state.
    pub liveness: Liveness,
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    /// The daemon incarnation being monitored.
    run: ProcessIncarnation,
    last_heartbeat: Time,
    /// The time since which every connection attempt has been refused.
    refused: Option<Time>,
    liveness: Liveness,
}

/// A failure detector that monitors the other hosts.
#[derive(Clone, Debug)]
pub struct Detector {
    config: DetectorConfig,
    peers: BTreeMap<HostId, Peer>,
    ticked: Time,
}

impl Detector {
    /// Creates a detector that monitors no hosts yet.
    pub fn new(now: Time, config: DetectorConfig) -> Self {
        assert!(config.interval.0 > 0, "heartbeats have an interval");
        assert!(config.refused_after >= config.interval, "a refusal is confirmed by the next attempt");
        assert!(config.suspect_after >= config.interval, "one late heartbeat is no suspicion");
        assert!(config.dead_after >= config.suspect_after, "suspect comes before dead");
        Self { config, peers: BTreeMap::new(), ticked: now }
    }

    /// Sets the daemon incarnations to monitor. A new incarnation has just announced itself, so it starts as
    /// alive with a full timeout.
    pub fn watch(
        &mut self,
        now: Time,
        hosts: impl IntoIterator<Item = (HostId, ProcessIncarnation)>,
    ) -> Vec<LivenessChange> {
        let mut kept = BTreeMap::new();
        let mut verdicts = Vec::new();
        for (host, run) in hosts {
            let fresh = Peer { run, last_heartbeat: now, refused: None, liveness: Liveness::Alive };
            let known = self.peers.get(&host).copied();
            if known.is_some_and(|p| p.run != run && p.liveness != fresh.liveness) {
                verdicts.push(LivenessChange { host, liveness: fresh.liveness });
            }
            kept.insert(host, known.filter(|p| p.run == run).unwrap_or(fresh));
        }
        self.peers = kept;
        verdicts
    }

    /// Records a received heartbeat.
    pub fn heartbeat(&mut self, now: Time, from: HostId) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.last_heartbeat = peer.last_heartbeat.max(now);
            peer.refused = None;
        }
    }

    /// Records a refused connection: the host is up, but no process is listening.
    pub fn refused(&mut self, now: Time, host: HostId) {
        if let Some(peer) = self.peers.get_mut(&host) {
            peer.refused.get_or_insert(now);
        }
    }

    /// Evaluates the timeouts and returns the liveness changes. Call once per heartbeat interval.
    pub fn tick(&mut self, now: Time) -> Vec<LivenessChange> {
        if now.since(self.ticked) >= self.config.suspect_after {
            self.restart_timeouts(now);
        }
        self.ticked = self.ticked.max(now);
        let config = self.config;
        let mut verdicts = Vec::new();
        for (host, peer) in &mut self.peers {
            let liveness = judge(&config, peer, now);
            if liveness != peer.liveness {
                peer.liveness = liveness;
                verdicts.push(LivenessChange { host: *host, liveness });
            }
        }
        verdicts
    }

    /// Returns the host's liveness as of the last tick, or `None` if the host is not monitored.
    pub fn liveness(&self, host: HostId) -> Option<Liveness> {
        self.peers.get(&host).map(|p| p.liveness)
    }

    /// Restarts the timeouts after this process was paused and could not receive heartbeats. Dead hosts stay
    /// dead until their next heartbeat.
    fn restart_timeouts(&mut self, now: Time) {
        for peer in self.peers.values_mut().filter(|p| p.liveness != Liveness::Dead) {
            peer.last_heartbeat = peer.last_heartbeat.max(now);
            peer.refused = None;
        }
    }
}

fn judge(config: &DetectorConfig, peer: &Peer, now: Time) -> Liveness {
    let silent = now.since(peer.last_heartbeat);
    let refused = peer.refused.is_some_and(|since| now.since(since) >= config.refused_after);
    if silent >= config.dead_after || (refused && silent >= config.refused_after) {
        return Liveness::Dead;
    }
    if silent >= config.suspect_after { Liveness::Suspect } else { Liveness::Alive }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    const A: HostId = HostId(2);
    const B: HostId = HostId(3);

    fn ms(n: u64) -> Time {
        Time(n * 1_000_000)
    }

    fn run_of(host: HostId, run: u64) -> (HostId, ProcessIncarnation) {
        (host, ProcessIncarnation(run))
    }

    fn watching(hosts: &[HostId]) -> Detector {
        let mut detector = Detector::new(ms(0), DetectorConfig::default());
        detector.watch(ms(0), hosts.iter().map(|n| run_of(*n, 1)));
        detector
    }

    /// Ticks every 100 ms up to `until`, with heartbeats from the `alive` hosts. Returns each liveness change
    /// with its time in ms.
    fn run(d: &mut Detector, from: u64, until: u64, alive: &[HostId]) -> Vec<(u64, u16, Liveness)> {
        let mut all = Vec::new();
        for t in (from..=until).step_by(100) {
            alive.iter().for_each(|n| d.heartbeat(ms(t), *n));
            all.extend(d.tick(ms(t)).into_iter().map(|v| (t, v.host.0, v.liveness)));
        }
        all
    }

    #[test]
    fn a_silent_host_is_suspect_after_five_heartbeats_and_dead_after_a_second() {
        let mut d = watching(&[A, B]);
        assert_eq!(run(&mut d, 0, 1000, &[A, B]), vec![]);
        let seen = run(&mut d, 1100, 2500, &[A]);
        assert_eq!(seen, vec![(1500, 3, Liveness::Suspect), (2000, 3, Liveness::Dead)]);
    }

    #[test]
    fn a_refused_connection_counts_as_death_after_a_third_of_a_second() {
        let mut d = watching(&[A]);
        run(&mut d, 0, 1000, &[A]);
        for t in [1050, 1150, 1250] {
            d.refused(ms(t), A);
        }
        assert_eq!(run(&mut d, 1100, 1500, &[]), vec![(1400, 2, Liveness::Dead)]);
    }

    #[test]
    fn a_heartbeat_cancels_a_refused_connection() {
        let mut d = watching(&[A]);
        d.refused(ms(50), A);
        assert_eq!(run(&mut d, 100, 1000, &[A]), vec![]);
    }

    #[test]
    fn a_host_that_is_heard_again_is_alive_again() {
        let mut d = watching(&[A]);
        run(&mut d, 0, 1200, &[]);
        assert_eq!(d.liveness(A), Some(Liveness::Dead));
        assert_eq!(run(&mut d, 1300, 1300, &[A]), vec![(1300, 2, Liveness::Alive)]);
    }

    #[test]
    fn a_detector_that_was_frozen_declares_nobody_dead_for_it() {
        let mut d = watching(&[A, B]);
        run(&mut d, 0, 1000, &[A, B]);
        // The detector is frozen for thirty seconds. The timeouts of the silent host B must count only from
        // the end of that pause.
        assert_eq!(run(&mut d, 31_000, 31_900, &[A]), vec![(31_500, 3, Liveness::Suspect)]);
        assert_eq!(run(&mut d, 32_000, 32_000, &[A]), vec![(32_000, 3, Liveness::Dead)]);
    }

    #[test]
    fn a_new_host_gets_a_full_timeout_and_a_known_one_keeps_its_deadline() {
        let mut d = watching(&[A]);
        run(&mut d, 0, 900, &[]);
        d.watch(ms(900), [run_of(A, 1), run_of(B, 1)]);
        assert_eq!(run(&mut d, 1000, 1300, &[]), vec![(1000, 2, Liveness::Dead)]);
        assert_eq!(d.liveness(B), Some(Liveness::Alive));
    }

    #[test]
    fn a_restarted_host_gets_a_full_timeout() {
        let mut d = watching(&[A]);
        d.refused(ms(50), A);
        run(&mut d, 100, 900, &[]);
        assert_eq!(d.liveness(A), Some(Liveness::Dead));
        let alive = LivenessChange { host: A, liveness: Liveness::Alive };
        assert_eq!(d.watch(ms(950), [run_of(A, 2)]), vec![alive]);
        assert_eq!(d.liveness(A), Some(Liveness::Alive));
        assert_eq!(d.watch(ms(960), [run_of(A, 2)]), vec![]);
        let seen = run(&mut d, 1000, 2000, &[]);
        assert_eq!(seen, vec![(1500, 2, Liveness::Suspect), (2000, 2, Liveness::Dead)]);
    }

    #[test]
    fn an_unmonitored_host_has_no_liveness() {
        let mut d = watching(&[A]);
        d.heartbeat(ms(10), B);
        d.refused(ms(10), B);
        assert_eq!(d.liveness(B), None);
        d.watch(ms(20), []);
        assert_eq!(run(&mut d, 100, 2000, &[]), vec![]);
    }
}
