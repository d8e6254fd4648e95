//! Marks hosts as down or up. A host is down if it is silent, and also if it answers but does not serve
//! (docs/design/control-plane.md#hosts-that-do-not-serve).

use crate::Decision;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_cluster::{
    ClusterMap, Host, HostCommand, HostFault, HostService, HostState, ServicePhase, ServiceReport,
    SingleCommand,
};
use holdfast_liveness::Liveness;
use holdfast_types::{Duration, HostId, ProcessIncarnation, Time, UnixSeconds};

/// Time for which a host's map may lag behind the leader's without advancing. It is long enough to transfer a large map.
const OUTDATED_AFTER: Duration = Duration::from_secs(20);

/// The leader's local view of a host, which may be the leader itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostObservation {
    pub liveness: Liveness,
    /// The daemon incarnation in the host's last heartbeat. Zero if no heartbeat was received.
    pub run: ProcessIncarnation,
    pub service: ServiceReport,
    /// The version of the host's map.
    pub map_version: u64,
    /// See [`crate::MajorityClock::awaited_since`].
    pub awaited_since: Option<Time>,
}

impl HostObservation {
    /// Returns the observation of a daemon of this build that has no fault.
    pub fn new(liveness: Liveness, run: ProcessIncarnation) -> Self {
        let service = ServiceReport { fault: None, phase: ServicePhase::Stable };
        Self { liveness, run, service, map_version: u64::MAX, awaited_since: None }
    }
}

/// The leader's record of the hosts whose maps lag behind its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostJudge {
    /// For each lagging host, the version of its map and the time from which that map counts as outdated.
    behind: BTreeMap<HostId, (u64, Time)>,
}

impl HostJudge {
    /// Restarts the timeout of each host whose map lags. A host that already counts as outdated stays outdated.
    pub fn restart_timers(&mut self) {
        self.behind.clear();
    }

    /// Returns the commands that record each host's faults, and that mark hosts down or up. `seen` has the leader's
    /// observations from heartbeats. Failover of VMs is switched off until `map.disarmed_until`.
    pub fn judge(
        &mut self,
        now: Time,
        clock: UnixSeconds,
        map: &ClusterMap,
        seen: &BTreeMap<HostId, HostObservation>,
    ) -> Decision {
        let started = map.members().filter(|host| host.incarnation.0 > 0);
        let hosts = Vec::from_iter(started.map(|host| (host, self.service(now, map, host, seen))));

        let liveness = |host: &Host| seen.get(&host.id).map(|it| it.liveness);
        let serves = |(host, service): &&(&Host, HostService)| {
            liveness(host) != Some(Liveness::Dead) && service.fault.is_none_or(HostFault::is_minor)
        };
        let most_serve = 2 * hosts.iter().filter(serves).count() > hosts.len();

        let mut decision = Decision::default();
        for (host, service) in hosts {
            let id = host.id;
            let incarnation = host.incarnation;
            if service != host.service {
                decision.commands.push(SingleCommand::Host(HostCommand::SetService {
                    host: id,
                    incarnation,
                    service,
                }));
            }

            let has_failed = match service.fault {
                Some(HostFault::CrashLoop | HostFault::DataThreadStuck | HostFault::LeaseThreadStuck) => true,
                // A host with these faults still serves its copies. The cluster keeps them if it has few others, or
                // would not restart its VMs.
                Some(HostFault::ControlThreadStuck | HostFault::MapOutdated) => {
                    most_serve && clock >= map.disarmed_until
                }
                Some(HostFault::CannotWrite | HostFault::WatchdogMissing) | None => false,
            };
            let is_alive = current(host, seen).is_some_and(|it| it.liveness == Liveness::Alive);

            let is_silent = liveness(host) == Some(Liveness::Dead);
            if host.state.is_responsive() && (has_failed || is_silent) {
                decision.down.push(id);
                if !has_failed {
                    decision.silent.push(id);
                }
                decision.commands.push(SingleCommand::Host(HostCommand::Down { host: id, incarnation }));
            } else if host.state == HostState::Down && is_alive && !has_failed {
                decision.up.push(id);
                decision.commands.push(SingleCommand::Host(HostCommand::Up { host: id, incarnation }));
            }
        }

        decision
    }

    /// Returns the state of service that the map should record for `host`, given its heartbeats in `seen`. A dead host
    /// keeps no fault but a crash loop.
    fn service(
        &mut self,
        now: Time,
        map: &ClusterMap,
        host: &Host,
        seen: &BTreeMap<HostId, HostObservation>,
    ) -> HostService {
        let known = host.service;
        let earlier_lag = self.behind.remove(&host.id);
        let crash_loop = known.fault.filter(|fault| *fault == HostFault::CrashLoop);

        if seen.get(&host.id).is_some_and(|it| it.liveness == Liveness::Dead) {
            return HostService { fault: crash_loop, ..known };
        }
        let Some(HostObservation { service: report, map_version, .. }) = current(host, seen).copied() else {
            return known;
        };

        // A host's map is outdated once it has stayed at the same old version for `OUTDATED_AFTER`.
        let mut outdated = None;
        if map_version < map.version {
            let outdated_at = match earlier_lag {
                Some((version, outdated_at)) if version == map_version => outdated_at,
                // A new leader keeps the previous leader's verdict that the map is outdated.
                None if known.fault == Some(HostFault::MapOutdated) => now,
                _ => now + OUTDATED_AFTER,
            };
            self.behind.insert(host.id, (map_version, outdated_at));
            outdated = (now >= outdated_at).then_some(HostFault::MapOutdated);
        }

        // A serious fault comes first, then an outdated map, then a minor fault.
        let fault = report.fault.filter(|fault| !fault.is_minor()).or(outdated).or(report.fault);
        match report.phase {
            ServicePhase::Starting => HostService { fault: crash_loop.or(fault), ..known },
            ServicePhase::Serving => HostService { fault, failed_starts: 0, ..known },
            ServicePhase::Stable => HostService { fault, ..HostService::default() },
        }
    }
}

/// Returns the observation of the host, if it refers to the host's current daemon incarnation.
pub(crate) fn current<'a>(
    host: &Host,
    seen: &'a BTreeMap<HostId, HostObservation>,
) -> Option<&'a HostObservation> {
    seen.get(&host.id).filter(|s| s.run == host.incarnation && s.run.0 > 0)
}
