//! Selects the path to each peer: direct, or relayed through a third host.
//!
//! The network can fail between two hosts that both reach all others. Causes include one link of a bond, a
//! firewall rule, or a switch that drops large packets. Each host would consider the other dead, and the
//! cluster would lose a working host.
//!
//! A host that receives no direct heartbeats from a peer is called deaf to that peer. It then also sends its
//! heartbeats through a relay, and asks the peer to do the same. A relayed heartbeat proves that the peer is
//! alive and the direct path is broken. All traffic to the peer is then relayed until direct heartbeats have
//! been stable for a while.
//!
//! A peer that is only short of CPU time is silent too. A relay cannot help then, and its handshakes would slow
//! both hosts further. So no relay is tried while the peer's kernel acknowledges this host's heartbeats.
//!
//! A lossy path is bypassed too, if a third host has loss-free paths to both ends. If a host's own cable
//! loses packets, all its paths do, so the direct path is kept.
//!
//! Relay attempts to a dead host back off exponentially. After a gap in its own ticks, this host restarts all
//! timeouts, like the failure detector.

use crate::packets::PacketLoss;
use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_types::{Duration, HostId, Packets, PeerPath, Time};

/// Timeouts for path selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathConfig {
    /// Time without direct heartbeats after which heartbeats are also relayed. The default is three
    /// heartbeats, shorter than the time until a host is suspect.
    pub doubt_after: Duration,
    /// Time without direct heartbeats after which the direct path is broken, provided that relayed heartbeats
    /// arrive.
    pub broken_after: Duration,
    /// Duration of uninterrupted direct heartbeats after which the direct path is used again.
    pub recovered_after: Duration,
    /// Time without any heartbeat after which the path is unknown.
    pub unknown_after: Duration,
    /// Initial delay between attempts to reach a peer through a relay. It doubles up to `max_retry`.
    pub retry: Duration,
    /// Maximum delay between attempts to reach a peer through a relay.
    pub max_retry: Duration,
}

impl Default for PathConfig {
    fn default() -> Self {
        Self {
            doubt_after: Duration::from_millis(300),
            broken_after: Duration::from_millis(500),
            recovered_after: Duration::from_secs(3),
            unknown_after: Duration::from_secs(1),
            retry: Duration::from_millis(500),
            max_retry: Duration::from_secs(10),
        }
    }
}

/// A change of the path to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathChange {
    pub host: HostId,
    /// The previous path, or `None` if it was unknown.
    pub was: Option<PeerPath>,
    /// The new path, or `None` if it is unknown.
    pub path: Option<PeerPath>,
    /// The fault of the direct path, if the new path is relayed.
    pub fault: Option<PathFault>,
}

/// The reason why a direct path is not used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathFault {
    /// No heartbeats arrive over the path.
    Silent,
    /// The path loses outgoing packets.
    Lossy,
    /// The peer reports the path as faulty.
    ReportedByPeer,
}

/// An event about the path to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathEvent {
    /// A different path was selected.
    Changed(PathChange),
    /// The direct path has started losing packets. Includes the recent packet counts.
    Lossy(HostId, Packets),
    /// The direct path has stopped losing packets.
    Clean(HostId),
}

impl PathEvent {
    /// Returns true if the event should be reported. A first direct connection is routine, and an unreachable
    /// host is reported elsewhere.
    pub fn should_report(&self) -> bool {
        match self {
            PathEvent::Changed(PathChange { was, path, .. }) => {
                path.is_some() && [was, path].contains(&&Some(PeerPath::Relayed))
            }
            PathEvent::Lossy(..) | PathEvent::Clean(_) => true,
        }
    }
}

#[derive(Clone, Debug)]
struct Peer {
    direct: Time,
    /// The time since which direct heartbeats have arrived without a gap in both directions.
    direct_since: Option<Time>,
    relayed: Option<Time>,
    /// Times of the peer's first and latest report that it receives no direct heartbeats from this host.
    deaf: Option<(Time, Time)>,
    /// True if the peer's kernel acknowledges this host's direct heartbeats.
    is_acknowledged: bool,
    path: Option<PeerPath>,
    packets: PacketLoss,
    /// True if the direct path is lossy and a loss-free relay exists.
    bypassed: bool,
    /// The hosts to which the peer reports a lossy or broken direct path.
    poor: Vec<HostId>,
    /// Time of the next attempt to reach the peer through a relay.
    retry_at: Time,
    pause: Duration,
}

impl Peer {
    /// Returns true if the network may be the reason why the peer reports that it is deaf to `me`. Otherwise the
    /// heartbeats have reached the peer's host, and one of the two daemons is merely slow.
    fn blames_network(&self, me: HostId) -> bool {
        !self.is_acknowledged || self.poor.contains(&me)
    }
}

/// The path selector, which tracks the path to each peer.
#[derive(Clone, Debug)]
pub struct Paths {
    /// The peers that relay nothing.
    non_relays: Vec<HostId>,
    me: HostId,
    config: PathConfig,
    peers: BTreeMap<HostId, Peer>,
    ticked: Time,
}

impl Paths {
    /// Creates the path selector for host `me`, with no peers yet.
    pub fn new(now: Time, me: HostId, config: PathConfig) -> Self {
        assert!(config.broken_after >= config.doubt_after, "no path is broken that is not in doubt");
        assert!(config.max_retry >= config.retry && config.retry.0 > 0, "attempts have a pause");
        Self { non_relays: Vec::new(), me, config, peers: BTreeMap::new(), ticked: now }
    }

    /// Sets the peers to track. A new peer starts with a full timeout.
    pub fn watch(&mut self, now: Time, hosts: impl IntoIterator<Item = HostId>) {
        let fresh = Peer {
            direct: now,
            direct_since: None,
            relayed: None,
            deaf: None,
            is_acknowledged: false,
            path: None,
            packets: PacketLoss::default(),
            bypassed: false,
            poor: Vec::new(),
            retry_at: now,
            pause: self.config.retry,
        };
        let mut before = core::mem::take(&mut self.peers);
        let kept = |host| (host, before.remove(&host).unwrap_or_else(|| fresh.clone()));
        self.peers = hosts.into_iter().map(kept).collect();
    }

    /// Records a heartbeat that arrived over `path`. `deaf` is true if the sender considers the direct path
    /// to this host faulty. `poor` lists the hosts to which the sender's direct path is lossy or broken.
    pub fn record_heartbeat(
        &mut self,
        now: Time,
        from: HostId,
        path: PeerPath,
        deaf: bool,
        poor: Vec<HostId>,
    ) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.poor = poor;
        let deaf_since = peer.deaf.map_or(now, |(since, _)| since);
        peer.deaf = deaf.then_some((deaf_since, now));
        match path {
            PeerPath::Direct => {
                if now.since(peer.direct) >= self.config.doubt_after {
                    peer.direct_since = None;
                }
                peer.direct_since.get_or_insert(now);
                peer.direct = peer.direct.max(now);
                peer.pause = self.config.retry;
            }
            PeerPath::Relayed => peer.relayed = Some(now),
        }
        if deaf {
            peer.direct_since = None;
        }
    }

    /// Records the peers that relay nothing, and are therefore no way around a lossy path.
    pub fn set_non_relays(&mut self, hosts: Vec<HostId>) {
        self.non_relays = hosts;
    }

    /// Records the packets sent directly to the host since the previous call.
    pub fn sent(&mut self, now: Time, to: HostId, packets: Packets) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.packets.record(now, packets);
        }
    }

    /// Records whether the peer's kernel acknowledges this host's direct heartbeats.
    pub fn set_acknowledged(&mut self, to: HostId, is_acknowledged: bool) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.is_acknowledged = is_acknowledged;
        }
    }

    /// Returns the peers whose direct path is lossy, with their recent packet counts.
    pub fn lossy(&self) -> Vec<(HostId, Packets)> {
        self.peers.iter().filter_map(|(host, peer)| Some((*host, peer.packets.lossy()?))).collect()
    }

    /// Returns true if this host considers the direct path to `host` faulty. Heartbeats to that host carry
    /// this flag.
    pub fn deaf_to(&self, now: Time, host: HostId) -> bool {
        self.peers.get(&host).is_some_and(|p| self.in_doubt(now, p) || p.bypassed)
    }

    /// Returns true if the next heartbeat to `host` should also be relayed. Call once per heartbeat, because
    /// this advances the backoff.
    pub fn should_relay_heartbeat(&mut self, now: Time, host: HostId) -> bool {
        let fresh = |at: Option<Time>| at.is_some_and(|at| now.since(at) < self.config.broken_after);
        let Some(peer) = self.peers.get(&host) else { return false };
        let in_doubt = self.in_doubt(now, peer) && !peer.is_acknowledged;
        let is_asked = fresh(peer.deaf.map(|(_, last)| last)) && peer.blames_network(self.me);
        if peer.bypassed || is_asked || in_doubt && fresh(peer.relayed) {
            return true;
        }
        if !in_doubt || now < peer.retry_at {
            return false;
        }
        let most = self.config.max_retry;
        if let Some(peer) = self.peers.get_mut(&host) {
            peer.retry_at = now + peer.pause;
            peer.pause = Duration((peer.pause.0 * 2).min(most.0));
        }
        true
    }

    /// Re-evaluates all paths and returns the resulting events. Call once per heartbeat interval.
    pub fn tick(&mut self, now: Time) -> Vec<PathEvent> {
        // After a long pause of this host, the silence of its peers proves nothing. No path changes in that case.
        let was_paused = now.since(self.ticked) >= self.config.doubt_after;
        self.ticked = self.ticked.max(now);
        let config = self.config;

        let mut events = Vec::new();
        for (host, peer) in &mut self.peers {
            if peer.packets.evaluate(now) {
                let lossy = peer.packets.lossy().map(|packets| PathEvent::Lossy(*host, packets));
                events.push(lossy.unwrap_or(PathEvent::Clean(*host)));
            }
        }

        // Find the peers whose direct path loses packets, but which a relay reaches without loss.
        let lossy = self.lossy().into_iter().map(|(host, _)| host);
        let bypassed: Vec<HostId> = lossy.filter(|host| self.has_clean_relay(now, *host)).collect();

        for (host, peer) in &mut self.peers {
            peer.bypassed = bypassed.contains(host);
            if was_paused {
                peer.direct = peer.direct.max(now);
                peer.direct_since = None;
                continue;
            }

            let fault = fault_of(&config, self.me, peer, now);
            let path = path_of(&config, peer, fault, now);
            let was = core::mem::replace(&mut peer.path, path);
            if path != was {
                events.push(PathEvent::Changed(PathChange { host: *host, was, path, fault }));
            }
        }
        events
    }

    /// Returns true if a third host has direct, loss-free paths to both this host and `to`.
    fn has_clean_relay(&self, now: Time, to: HostId) -> bool {
        let is_clean = |peer: &Peer| {
            let is_direct = peer.path == Some(PeerPath::Direct) && !self.in_doubt(now, peer);
            let finds_fault = [to, self.me].iter().any(|host| peer.poor.contains(host));
            is_direct && peer.packets.lossy().is_none() && !finds_fault
        };
        self.peers.iter().any(|(host, peer)| *host != to && !self.non_relays.contains(host) && is_clean(peer))
    }

    fn in_doubt(&self, now: Time, peer: &Peer) -> bool {
        now.since(peer.direct) >= self.config.doubt_after
    }
}

/// Returns the reason to avoid the direct path, if any.
fn fault_of(config: &PathConfig, me: HostId, peer: &Peer, now: Time) -> Option<PathFault> {
    let silent = now.since(peer.direct);
    let is_fresh = |at: Time| now.since(at) < config.broken_after;
    if silent >= config.broken_after && peer.relayed.is_some_and(is_fresh) {
        return Some(PathFault::Silent);
    }
    if peer.bypassed {
        return Some(PathFault::Lossy);
    }
    // Accept the peer's report of a fault once the fault has lasted `broken_after`. Add `doubt_after` to the
    // age of the first report, because the peer waited that long before sending it.
    let not_hearing =
        |(since, last)| is_fresh(last) && now.since(since) + config.doubt_after >= config.broken_after;
    (peer.deaf.is_some_and(not_hearing) && peer.blames_network(me)).then_some(PathFault::ReportedByPeer)
}

fn path_of(config: &PathConfig, peer: &Peer, fault: Option<PathFault>, now: Time) -> Option<PeerPath> {
    if fault.is_some() {
        return Some(PeerPath::Relayed);
    }
    let silent = now.since(peer.direct);
    let last = peer.relayed.map_or(peer.direct, |at| at.max(peer.direct));
    if now.since(last) >= config.unknown_after {
        return None;
    }
    let heard_for = |term: Duration| {
        silent < config.doubt_after && peer.direct_since.is_some_and(|since| now.since(since) >= term)
    };
    match peer.path {
        None if heard_for(Duration(0)) => Some(PeerPath::Direct),
        Some(PeerPath::Relayed) if heard_for(config.recovered_after) => Some(PeerPath::Direct),
        as_before => as_before,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    const A: HostId = HostId(1);
    const B: HostId = HostId(2);
    const C: HostId = HostId(3);

    fn ms(n: u64) -> Time {
        Time(n * 1_000_000)
    }

    fn watching() -> Paths {
        let mut paths = Paths::new(ms(0), A, PathConfig::default());
        paths.watch(ms(0), [B]);
        paths
    }

    /// The result of a simulation: the times (in ms) at which a heartbeat was relayed, and the path changes.
    type Seen = (Vec<u64>, Vec<(u64, Option<PeerPath>)>);

    /// Ticks every 100 ms. `heard` returns the heartbeats that arrive just before each tick.
    fn run(
        p: &mut Paths,
        span: core::ops::RangeInclusive<u64>,
        heard: impl Fn(u64) -> Vec<(PeerPath, bool)>,
    ) -> Seen {
        let mut relayed = vec![];
        let mut changes = vec![];
        for t in span.step_by(100) {
            for (path, deaf) in heard(t) {
                p.record_heartbeat(ms(t), B, path, deaf, vec![]);
            }
            changes.extend(changed(p.tick(ms(t))).map(|c| (t, c.path)));
            if p.should_relay_heartbeat(ms(t), B) {
                relayed.push(t);
            }
        }
        (relayed, changes)
    }

    fn changed(news: Vec<PathEvent>) -> impl Iterator<Item = PathChange> {
        news.into_iter().filter_map(|news| match news {
            PathEvent::Changed(change) => Some(change),
            PathEvent::Lossy(..) | PathEvent::Clean(_) => None,
        })
    }

    fn direct(_: u64) -> Vec<(PeerPath, bool)> {
        vec![(PeerPath::Direct, false)]
    }

    #[test]
    fn direct_heartbeats_select_the_direct_path() {
        let mut p = watching();
        assert_eq!(run(&mut p, 0..=5000, direct), (vec![], vec![(0, Some(PeerPath::Direct))]));
    }

    #[test]
    fn a_broken_path_is_relayed_until_direct_heartbeats_are_stable() {
        let mut p = watching();
        run(&mut p, 0..=1000, direct);
        // The direct path fails in both directions, and relayed heartbeats arrive from 1400 ms on. The relay
        // must be selected 500 ms after the last direct heartbeat.
        let (relayed, changes) =
            run(&mut p, 1100..=3000, |t| if t >= 1400 { vec![(PeerPath::Relayed, true)] } else { vec![] });
        assert_eq!(relayed, (1300..=3000).step_by(100).collect::<Vec<_>>());
        assert_eq!(changes, vec![(1500, Some(PeerPath::Relayed))]);
        // A single direct heartbeat does not restore the direct path.
        let (_, changes) = run(&mut p, 3100..=6000, |t| {
            let mut heard = vec![(PeerPath::Relayed, true)];
            if t == 4000 {
                heard.push((PeerPath::Direct, false));
            }
            heard
        });
        assert_eq!(changes, vec![]);
        let (relayed, changes) = run(&mut p, 6100..=9500, direct);
        assert!(relayed.is_empty());
        assert_eq!(changes, vec![(9100, Some(PeerPath::Direct))]);
    }

    #[test]
    fn relay_attempts_to_a_dead_host_back_off() {
        let mut p = watching();
        run(&mut p, 0..=1000, direct);
        let (relayed, changes) = run(&mut p, 1100..=40_000, |_| vec![]);
        assert_eq!(relayed, vec![1300, 1800, 2800, 4800, 8800, 16_800, 26_800, 36_800]);
        // The path to the dead peer must become unknown instead of staying direct. When the peer returns, it
        // may be reachable only through a relay.
        assert_eq!(changes, vec![(2000, None)]);
    }

    #[test]
    fn a_one_way_failure_reported_by_the_peer_selects_the_relay() {
        let mut p = watching();
        let deaf = |t| vec![(PeerPath::Direct, (1000..2000).contains(&t))];
        let (relayed, changes) = run(&mut p, 0..=6000, deaf);
        assert_eq!(relayed, (1000..2000).step_by(100).collect::<Vec<_>>());
        let expected =
            [(0, Some(PeerPath::Direct)), (1200, Some(PeerPath::Relayed)), (5000, Some(PeerPath::Direct))];
        assert_eq!(changes, expected);
    }

    #[test]
    fn a_late_daemon_is_not_relayed_while_its_host_acknowledges_heartbeats() {
        let mut p = watching();
        run(&mut p, 0..=1000, direct);
        p.set_acknowledged(B, true);
        assert_eq!(run(&mut p, 1100..=1900, |_| vec![]), (vec![], vec![]));
        assert_eq!(run(&mut p, 2000..=3000, |_| vec![(PeerPath::Direct, true)]), (vec![], vec![]));
        // The peer's report of a fault must still count, because only the peer sees the loss of its own packets.
        p.record_heartbeat(ms(3100), B, PeerPath::Direct, true, vec![A]);
        assert!(p.should_relay_heartbeat(ms(3100), B));
        assert_eq!(changed(p.tick(ms(3100))).next().and_then(|change| change.path), Some(PeerPath::Relayed));
    }

    #[test]
    fn a_host_that_was_frozen_suspects_no_path() {
        let mut p = watching();
        run(&mut p, 0..=1000, direct);
        p.record_heartbeat(ms(60_900), B, PeerPath::Relayed, false, vec![]);
        assert_eq!(p.tick(ms(61_000)), vec![]);
        assert!(!p.should_relay_heartbeat(ms(61_000), B) && !p.deaf_to(ms(61_000), B));
        let (relayed, changes) = run(&mut p, 61_100..=62_000, direct);
        assert_eq!((relayed, changes), (vec![], vec![]));
    }

    /// Simulates heartbeats from B and C every 100 ms, with C reporting `poor`. The path to each host in
    /// `lossy` loses one packet per half second. Returns the events with their times.
    fn run_lossy(
        p: &mut Paths,
        span: core::ops::RangeInclusive<u64>,
        lossy: &[HostId],
        poor: &[HostId],
    ) -> Vec<(u64, PathEvent)> {
        let mut told = vec![];
        for t in span.step_by(100) {
            p.record_heartbeat(ms(t), B, PeerPath::Direct, false, vec![]);
            p.record_heartbeat(ms(t), C, PeerPath::Direct, false, poor.to_vec());
            for to in [B, C] {
                let lost = u32::from(lossy.contains(&to) && t % 500 == 0);
                p.sent(ms(t), to, Packets { sent: 2, lost });
            }
            told.extend(p.tick(ms(t)).into_iter().map(|news| (t, news)));
        }
        told
    }

    fn three() -> Paths {
        let mut paths = watching();
        paths.watch(ms(0), [B, C]);
        run_lossy(&mut paths, 0..=10_000, &[], &[]);
        paths
    }

    fn relayed(host: HostId) -> PathEvent {
        let was = Some(PeerPath::Direct);
        let path = Some(PeerPath::Relayed);
        PathEvent::Changed(PathChange { host, was, path, fault: Some(PathFault::Lossy) })
    }

    fn direct_again(host: HostId) -> PathEvent {
        let was = Some(PeerPath::Relayed);
        let path = Some(PeerPath::Direct);
        PathEvent::Changed(PathChange { host, was, path, fault: None })
    }

    #[test]
    fn a_lossy_path_is_relayed_until_the_loss_ends() {
        let mut p = three();
        let told = run_lossy(&mut p, 10_100..=20_000, &[B], &[]);
        let lost = Packets { sent: 2 * 126, lost: 5 };
        assert_eq!(told, vec![(12_500, PathEvent::Lossy(B, lost)), (12_500, relayed(B))]);
        assert!(p.deaf_to(ms(20_000), B), "the other end is to go around it, too");
        assert!(p.should_relay_heartbeat(ms(20_000), B), "beats that get lost are no sign of death");
        assert!(!p.should_relay_heartbeat(ms(20_000), C) && !p.deaf_to(ms(20_000), C));
        let told = run_lossy(&mut p, 20_100..=60_000, &[], &[]);
        assert_eq!(told, vec![(49_500, PathEvent::Clean(B)), (49_500, direct_again(B))]);
        assert!(!p.deaf_to(ms(60_000), B) && !p.should_relay_heartbeat(ms(60_000), B));
    }

    #[test]
    fn a_lossy_path_is_used_if_all_paths_are_lossy() {
        // The lossy direct path to B must stay in use if relaying through C is no better. In the three cases,
        // this host's path to C, C's path to B, or C's path to this host is faulty too.
        for (lossy, poor) in [(&[B, C][..], &[][..]), (&[B], &[B]), (&[B], &[A])] {
            let mut p = three();
            let told = run_lossy(&mut p, 10_100..=60_000, lossy, poor);
            let is_lossy = |(_, news): &(u64, PathEvent)| matches!(news, PathEvent::Lossy(..));
            assert!(!told.is_empty() && told.iter().all(is_lossy), "{lossy:?} {poor:?}: {told:?}");
            assert!(!p.should_relay_heartbeat(ms(60_000), B) && !p.deaf_to(ms(60_000), B));
        }
    }

    #[test]
    fn a_lossy_path_is_used_if_the_third_host_relays_nothing() {
        let mut p = three();
        p.set_non_relays(vec![C]);
        let told = run_lossy(&mut p, 10_100..=20_000, &[B], &[]);
        assert!(matches!(told[..], [(_, PathEvent::Lossy(B, _))]), "{told:?}");
    }

    #[test]
    fn the_direct_path_is_used_again_when_the_relay_becomes_lossy() {
        let mut p = three();
        run_lossy(&mut p, 10_100..=20_000, &[B], &[]);
        let told = run_lossy(&mut p, 20_100..=30_000, &[B, C], &[]);
        let (at, _) = told[0];
        assert!(matches!(told[0].1, PathEvent::Lossy(C, _)), "{told:?}");
        assert_eq!(told[1..], [(at, direct_again(B))]);
    }
}
