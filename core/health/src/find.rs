//! Collects all problems from a host's view of the cluster.

use crate::backup_problems::check_backups;
use crate::clients::client_problems;
use crate::disk_problems::{TAKE_BACK, blocked_evacuations, damaged_volumes, disks, unplaceable_copies};
use crate::guard_problems::{MAX_NAMED_HOSTS, guard_findings};
use crate::host_problems::{HostFacts, SpaceHistory, console_certificate, hosts};
use crate::path_problems::paths;
use crate::segments::SegmentHealth;
use crate::stale::{awaited_copies_advice, stale_problem};
use crate::vm_problems::check_vms;
use alloc::borrow::Cow;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::{Code, Health, ObjectType, Problem, Severity, Subject};
use holdfast_cluster::{
    CRASH_LOOP_STARTS, ClientReport, ClusterMap, HostFault, HostService, HostState, Loss, UnixSeconds, losses,
};
use holdfast_types::text::name_some;
use holdfast_types::{HostId, Packets};

/// Time for which a host may be stopped on request, or away in maintenance, before somebody is told.
const PLANNED_STOP_SECONDS: u64 = 15 * 60;
pub(crate) const MAINTENANCE_SECONDS: u64 = 4 * 3600;

/// Returns the overall health that follows from `problems`. It is never `Healthy` beside a critical one.
pub fn health(problems: &[Problem]) -> Health {
    let by = |problem: &Problem| {
        let hinders_storage =
            problem.code == Code::MtuMismatch && problem.code.cuts_storage_paths(&problem.subject, |_| None);
        let is_serious = problem.severity == Severity::Critical || hinders_storage;
        problem.code.entry().health.max(if is_serious { Health::Degraded } else { Health::Healthy })
    };
    problems.iter().map(by).max().unwrap_or_default()
}

/// The reason why a host cannot confirm that its cluster map is current.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// A majority of voters sends heartbeats, but the control plane did not reply in time.
    Unanswered {
        /// Number of reachable voters.
        heard: usize,
        /// Total number of voters.
        of: usize,
    },
    /// No majority of voters is reachable.
    NoQuorum {
        /// Number of reachable voters.
        heard: usize,
        /// Total number of voters.
        of: usize,
        /// Time since a majority was last reachable. `None` if none has been reachable since the daemon
        /// started.
        seconds: Option<u64>,
    },
    /// This host is no longer a cluster member. The text gives the reason and advice.
    Excluded(String),
    /// This host lost its Raft state. The text gives advice.
    RaftStateLost(String),
}

/// A host's view of the cluster, from which problems are derived.
#[derive(Debug)]
pub struct HealthFacts<'a> {
    /// The host whose view this is.
    pub me: HostId,
    pub now: UnixSeconds,
    /// The cluster map, with unreachable hosts marked as down.
    pub map: &'a ClusterMap,
    /// The health of the map's segments.
    pub segments: Cow<'a, SegmentHealth>,
    /// The voters of the control plane.
    pub voters: &'a [HostId],
    /// The reason why the map may be stale. `None` if a majority of the control plane responds.
    pub isolation: Option<Isolation>,
    /// Hosts that cannot write their Raft state, with the reason if it is known.
    pub write_failures: Vec<(HostId, Option<String>)>,
    /// Hosts that are slow to write their Raft state.
    pub slow_to_write: Vec<HostId>,
    /// Pairs of hosts that cannot reach each other directly, with the lower ID first.
    pub broken: BTreeSet<(HostId, HostId)>,
    /// Paths with packet loss, as `(from, to, packet counts)`.
    pub lossy: Vec<(HostId, HostId, Packets)>,
    /// The network device that has each host's address, where it is known.
    pub devices: BTreeMap<HostId, String>,
    /// Paths of the disks being prepared on hosts that have no disk yet.
    pub preparing: Vec<(HostId, String)>,
    /// Clock and certificate data of the hosts. Empty if this host has not queried them.
    pub hosts: &'a [HostFacts],
    /// The report of each host that is heard.
    pub clients: BTreeMap<HostId, ClientReport>,
    /// The formats that each of these hosts supports.
    pub format_support: BTreeMap<HostId, holdfast_cluster::FormatSupport>,
    /// History of the free space on each disk.
    pub space_history: &'a SpaceHistory,
}

impl<'a> HealthFacts<'a> {
    /// Creates facts that contain only a cluster map.
    pub fn from_map(map: &'a ClusterMap, me: HostId) -> Self {
        Self {
            me,
            now: UnixSeconds(0),
            map,
            segments: Cow::Owned(SegmentHealth::new(map)),
            voters: &[],
            isolation: None,
            write_failures: Vec::new(),
            slow_to_write: Vec::new(),
            broken: BTreeSet::new(),
            lossy: Vec::new(),
            devices: BTreeMap::new(),
            preparing: Vec::new(),
            hosts: &[],
            clients: BTreeMap::new(),
            format_support: BTreeMap::new(),
            space_history: &EMPTY_HISTORY,
        }
    }
}

static EMPTY_HISTORY: SpaceHistory = SpaceHistory::EMPTY;

/// Returns all problems, most severe first.
pub fn problems(facts: &HealthFacts<'_>) -> Vec<Problem> {
    let map = facts.map;
    let mut found: Vec<Problem> = facts.isolation.iter().map(|alone| control(facts.me, alone)).collect();
    found.extend(facts.voters.iter().filter(|n| map.was_removed(**n)).map(|host| {
        let what = format!("{} was removed but is still a control plane voter", facts.map.host_name(*host));
        Problem::new(Code::HostRemoved, Subject::new(ObjectType::Host, host), what)
            .advice("the leader removes the vote automatically")
    }));

    let stale = map.stale_volumes();
    found.extend(stale_problem(map, &stale));
    found.extend(facts.segments.blocked_problem(map));

    // A segment that is reported as stale is not reported as lost too.
    let salvageable = BTreeMap::from_iter(
        stale.iter().filter_map(|(id, volume)| Some((&map.volumes.get(id)?.name, volume.given_up))),
    );
    for loss in losses(map) {
        let gone = loss.gone.saturating_sub(salvageable.get(&loss.volume).copied().unwrap_or(0));
        found.extend(lost(map, &Loss { gone, ..loss }));
    }

    found.extend(damaged_volumes(map));
    found.extend(map.hosts.values().filter_map(|n| host(map, n)).map(|it| limit_quiet(facts, it)));
    found.extend(disks(map));
    found.extend(unplaceable_copies(map));
    found.extend(blocked_evacuations(map));
    found.extend(facts.segments.degraded_problem(map));

    found.extend(check_vms(map, facts.now));
    found.extend(client_problems(facts, &found));
    found.extend(crate::shutdown::forced_off(map, facts.now));
    found.extend(check_backups(map, facts.now));
    found.extend(crate::promise_problem::broken_promise(facts));

    found.extend(raft_write_problems(facts));
    found.extend(hosts(map, facts.hosts, facts.now));
    found.extend(map.console_certificate.as_ref().and_then(|it| console_certificate(it, facts.now)));
    found.extend(facts.space_history.problems(facts.now, map));
    found.extend(guard_findings(map));
    found.extend(unfinished_reset(map));
    found.extend(paths(facts));

    found.extend(facts.preparing.iter().map(|(host, path)| {
        let what =
            format!("disk {path} of {} is being prepared and is not in use yet", facts.map.host_name(*host));
        Problem::new(Code::DiskPreparing, Subject::new(ObjectType::Disk, path), what)
    }));

    // An absent host may be the reason for a lack of space or capacity.
    if map.members().any(|host| !host.state.is_responsive() && !map.is_lost(host.id)) {
        for problem in
            found.iter_mut().filter(|it| matches!(it.code, Code::CopiesUnplaceable | Code::HaNoCapacity))
        {
            problem.advice = format!("bring back the absent host; if that does not help, {}", problem.advice);
        }
    }

    crate::domain_outage::add(facts, &mut found);
    crate::update::excuse(map, &mut found);
    crate::maintenance::excuse(facts, &mut found);
    found.extend(crate::update::stopped(map));
    found.extend(crate::update::unconfirmed(map, &facts.format_support));

    // The sort is stable, so problems of equal severity keep their order.
    found.sort_by_key(|problem| core::cmp::Reverse(problem.severity));
    found
}

fn control(me: HostId, alone: &Isolation) -> Problem {
    match alone {
        Isolation::Unanswered { heard, of } => {
            let what = format!(
                "the control plane did not answer in time, although {heard} of its {of} members are \
                     reachable"
            );
            Problem::new(Code::ControlSlow, Subject::cluster(), what)
        }
        Isolation::NoQuorum { heard, of, seconds } => {
            let age = match seconds {
                Some(seconds) => format!("for {seconds} s"),
                None => "since this daemon started".into(),
            };
            let what = format!(
                "the control plane has no majority: {heard} of its {of} members answer, and this status has \
                 not been updated {age}"
            );
            Problem::new(Code::NoQuorum, Subject::cluster(), what)
        }
        Isolation::Excluded(why) => {
            Problem::new(Code::HostRejected, Subject::new(ObjectType::Host, me), why.clone())
        }
        Isolation::RaftStateLost(why) => {
            Problem::new(Code::ControlStateLost, Subject::new(ObjectType::Host, me), why.clone())
        }
    }
}

/// Returns the problem of a host that is expelled, stopped, down, faulty or crashing, with advice that fits its situation.
fn host(map: &ClusterMap, host: &holdfast_cluster::Host) -> Option<Problem> {
    if host.is_expelled {
        return Some(expelled(map, host));
    }

    // Leave out a failure to write the control plane database, which is reported separately.
    let HostService { fault, crashes, .. } = host.service;
    let (code, what) = match (host.state, fault.filter(|fault| *fault != HostFault::CannotWrite)) {
        (HostState::Stopping, _) => (Code::HostStopping, "is stopping".into()),
        (HostState::Stopped, _) => (Code::HostStopped, "is stopped on request".into()),
        (_, Some(fault @ HostFault::CrashLoop)) => {
            (Code::HostCrashing, format!("does not serve: {fault} ({crashes} restarts)"))
        }
        (_, Some(fault)) if fault.is_minor() => (Code::HostStuck, format!("gets no new VMs: {fault}")),
        (_, Some(fault)) => (Code::HostStuck, format!("does not serve: {fault}")),
        (HostState::Down, None) if host.incarnation.0 == 0 => {
            (Code::HostDown, "has joined, but does not answer yet".into())
        }
        (HostState::Down, None) => (Code::HostDown, "does not answer".into()),
        (HostState::Up, None) if crashes < CRASH_LOOP_STARTS => return None,
        (HostState::Up, None) => {
            (Code::HostCrashing, format!("has restarted {crashes} times without being stopped"))
        }
    };

    let what = format!("{} {what}", host.name);
    let mut problem = Problem::new(code, Subject::new(ObjectType::Host, host.id), what);

    if map.is_lost(host.id) {
        problem.advice = lost_host_advice(map, host.id);
    } else if host.capabilities.is_none() && map.disks_of(host.id).next().is_none() {
        problem.advice =
            "start its daemon and read its log, or undo its `join` with `holdfast host rm HOST`".into();
    } else if matches!(code, Code::HostDown | Code::HostStopped) && map.is_in_maintenance(host.id) {
        problem.advice =
            format!("start it when your work is done, and run `holdfast host maintenance off {}`", host.name);
    } else if code == Code::HostDown && host.is_tie_breaker {
        problem.advice = format!(
            "bring back this tie-breaker before you stop another host; it holds no data, so you can also remove it \
             with `holdfast host rm {}` and join a new one",
            host.name
        );
    } else if code == Code::HostDown
        && let Some(volume) = map.volume_needing_host(host.id)
    {
        problem.advice = format!(
            "check its power, daemon and network, and bring the host back; only if it is permanently lost, add a \
             replacement host, which volumes such as {} need for their copies",
            volume.name
        );
    }

    if map.is_locked_out(host.id) && !map.is_lost(host.id) {
        problem.severity = Severity::Critical;
        problem.advice = "it has missed a trust reset: run `holdfast join-token create` here, and \
            `holdfast trust rejoin -` with that token on that host while its daemon is stopped"
            .into();
    }
    // A host in maintenance is expected to be down, so lower the severity.
    Some(match map.is_in_maintenance(host.id) {
        true => Problem {
            severity: Severity::Info,
            summary: format!("{}, in maintenance", problem.summary),
            ..problem
        },
        false => problem,
    })
}

/// Raises the severity of a host's planned absence once it has lasted too long.
fn limit_quiet(facts: &HealthFacts<'_>, mut problem: Problem) -> Problem {
    let mut alarms = facts.map.alarms.iter().flat_map(|registry| registry.active());
    let lasted = alarms
        .find(|alarm| alarm.key() == problem.key())
        .map_or(0, |alarm| facts.now.0.abs_diff(alarm.raised.0));
    let (limit, severity) = match problem.subject.hosts().any(|host| facts.map.is_in_maintenance(host)) {
        true => (MAINTENANCE_SECONDS, Severity::Warning),
        false => (PLANNED_STOP_SECONDS, Severity::Critical),
    };
    if problem.severity == Severity::Info && lasted >= limit {
        problem.severity = severity;
        problem.summary += &format!(", and has not returned within {} minutes", limit / 60);
    }
    problem
}

fn unfinished_reset(map: &ClusterMap) -> Option<Problem> {
    map.trust.reset.as_ref()?;
    let awaited = Vec::from_iter(map.awaited_by_reset());
    let names = name_some(awaited.iter().map(|host| map.host_name(*host)), MAX_NAMED_HOSTS);
    let what =
        format!("the trust reset waits for {}", if awaited.is_empty() { "the leader" } else { &names });
    Some(Problem::new(Code::TrustResetUnfinished, Subject::cluster(), what))
}

fn expelled(map: &ClusterMap, holdfast_cluster::Host { id, name, .. }: &holdfast_cluster::Host) -> Problem {
    let first = if map.volume_needing_host(*id).is_some() { "add a replacement host, then " } else { "" };
    let advice = format!(
        "run `holdfast trust reset` if you have not yet; {first}run `holdfast host rm {name}` once its copies \
         are rebuilt"
    );
    let what = format!("{name} was expelled");
    Problem::new(Code::HostExpelled, Subject::new(ObjectType::Host, id), what).advice(advice)
}

/// Returns the advice for a lost host, including what to do if the host returns.
fn lost_host_advice(map: &ClusterMap, host: HostId) -> String {
    let first = if map.volume_needing_host(host).is_some() { "add a replacement host, then " } else { "" };
    let name = map.host_name(host);
    format!(
        "all its disks are lost; {first}run `holdfast host rm {name}` once its copies are rebuilt; to keep \
         the host instead, start it with a working disk"
    )
}

/// Returns the problems for volume data that is or may be lost with failed disks. They need operator action.
fn lost(map: &ClusterMap, Loss { volume, segments, in_doubt, gone }: &Loss) -> Vec<Problem> {
    let subject = || Subject::new(ObjectType::Volume, volume);
    let mut found = Vec::new();

    if *in_doubt > 0 {
        let what = format!(
            "volume {volume}: acknowledged writes in {in_doubt} of its {segments} segments may be on failed disks only"
        );
        let next = format!(
            "{TAKE_BACK}; if the disks cannot be brought back, `holdfast volume salvage {volume}` resumes I/O without \
             those writes"
        );
        found.push(Problem::new(Code::WritesInDoubt, subject(), what).advice(next));
    }

    if *gone > 0 {
        let what = format!("volume {volume}: {gone} of its {segments} segments have no in-sync copy left");
        let id = map.volumes.values().find(|it| it.name == *volume).map(|it| it.id);
        let next = match id.and_then(|id| awaited_copies_advice(map, id)) {
            Some(advice) => format!("{TAKE_BACK}; {advice}"),
            None => format!(
                "{TAKE_BACK}; if the disks cannot be brought back, `holdfast volume salvage {volume}` gives up these \
                 segments and keeps the others; then restore what was lost from a backup"
            ),
        };
        found.push(Problem::new(Code::DataLost, subject(), what).advice(next));
    }

    found
}

fn raft_write_problems(facts: &HealthFacts<'_>) -> Vec<Problem> {
    let of = |host: &HostId| Subject::new(ObjectType::Host, host);
    let cannot = facts.write_failures.iter().map(|(host, why)| {
        let why = why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        let what = format!("{} cannot write its control plane state{why}", facts.map.host_name(*host));
        Problem::new(Code::ControlWriteFailed, of(host), what)
    });
    let slow = facts.slow_to_write.iter().map(|host| {
        let what = format!("{} is slow to write its control plane state", facts.map.host_name(*host));
        Problem::new(Code::ControlWritesSlow, of(host), what)
    });
    unwritable_majority(facts).into_iter().chain(cannot).chain(slow).collect()
}

/// Reports a majority that answers, but commits nothing because some of its voters cannot write.
fn unwritable_majority(facts: &HealthFacts<'_>) -> Option<Problem> {
    let heard = facts.voters.iter().filter(|voter| facts.clients.contains_key(voter));
    let can_write = |voter: &&HostId| facts.write_failures.iter().all(|(host, _)| host != *voter);
    let writing = heard.clone().filter(can_write).count();
    let of = facts.voters.len();
    let is_reported = matches!(facts.isolation, Some(Isolation::NoQuorum { .. }));
    (!is_reported && 2 * heard.count() > of && 2 * writing <= of).then(|| {
        let what =
            format!("the control plane has no majority: {writing} of its {of} members answer and can write");
        Problem::new(Code::NoQuorum, Subject::cluster(), what)
            .advice("changes and failovers wait; repair the data directories of the hosts that cannot write")
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use holdfast_cluster::HostCommand;
    use holdfast_cluster::{Command, Disk, DiskState, Host, HostCapabilities, apply};
    use holdfast_types::{DiskId, DiskIncarnation, KeyHash, ProcessIncarnation, ReplicaRef, SegmentInfo};
    use std::string::ToString;

    pub(crate) fn map(states: &[HostState]) -> ClusterMap {
        let mut map = ClusterMap::default();
        for (i, state) in states.iter().enumerate() {
            let id = HostId(i as u16 + 1);
            let incarnation = ProcessIncarnation(1);
            let key = KeyHash::default();
            let name = format!("n{}", id.0);
            let address = String::new();
            let host = Host {
                id,
                name,
                address,
                incarnation,
                state: *state,
                boot_nonce: 1,
                highest_incarnation: 1,
                service: Default::default(),
                outages: 0,
                recent_failures: 0,
                failed_arrivals: 0,
                is_declared_lost: false,
                failure_domain: Default::default(),
                key,
                maintenance_since: None,
                is_expelled: false,
                former_leases: None,
                is_confirmed_off: false,
                forgiven_resets: Vec::new(),
                is_tie_breaker: false,
                capabilities: None,
                guard: None,
                witness: Default::default(),
            };
            map.hosts.insert(id, host);
        }

        map.next_host = states.len() as u16 + 1;
        map
    }

    #[test]
    fn a_healthy_cluster_has_no_problems_and_faults_are_sorted_by_severity() {
        let well = map(&[HostState::Up, HostState::Up]);
        assert_eq!(problems(&HealthFacts::from_map(&well, HostId(1))), Vec::new());

        let ill = map(&[HostState::Stopped, HostState::Up, HostState::Down]);
        let broken = BTreeSet::from([(HostId(1), HostId(2))]);
        let lossy = Vec::from([(HostId(2), HostId(1), Packets { sent: 200, lost: 20 })]);
        let found = problems(&HealthFacts {
            broken,
            lossy,
            voters: &[HostId(1)],
            ..HealthFacts::from_map(&ill, HostId(1))
        });

        let said: Vec<_> = found.iter().map(|p| (p.severity, p.code, p.subject.id.as_str())).collect();
        assert_eq!(
            said,
            [
                (Severity::Critical, Code::HostDown, "3"),
                (Severity::Warning, Code::PacketsLost, "1-2"),
                (Severity::Info, Code::HostStopped, "1")
            ]
        );
        assert!(
            found[1].summary.contains("10.0 % (20 of 200); their traffic is relayed through"),
            "{}",
            found[1]
        );
    }

    #[test]
    fn a_voter_that_cannot_write_does_not_count_for_the_majority() {
        let map = map(&[HostState::Up; 3]);
        let voters = [1, 2, 3].map(HostId);
        for (heard, failing, is_lost) in [(3, 1, false), (3, 2, true), (2, 0, false), (2, 1, true)] {
            let found = problems(&HealthFacts {
                voters: &voters,
                clients: voters[..heard].iter().map(|host| (*host, ClientReport::default())).collect(),
                write_failures: voters[..failing].iter().map(|host| (*host, None)).collect(),
                ..HealthFacts::from_map(&map, HostId(1))
            });
            assert_eq!(found.iter().any(|it| it.code == Code::NoQuorum), is_lost, "{found:?}");
        }
    }

    #[test]
    fn without_a_majority_the_first_line_says_how_old_the_rest_is() {
        let map = map(&[HostState::Up, HostState::Down, HostState::Down]);
        let alone = |seconds| Some(Isolation::NoQuorum { heard: 1, of: 3, seconds });
        let said =
            problems(&HealthFacts { isolation: alone(Some(12)), ..HealthFacts::from_map(&map, HostId(1)) })
                [0]
            .to_string();
        assert!(
            said.contains("1 of its 3 members answer, and this status has not been updated for 12 s"),
            "{said}"
        );
        let said =
            problems(&HealthFacts { isolation: alone(None), ..HealthFacts::from_map(&map, HostId(1)) })[0]
                .to_string();
        assert!(said.contains("since this daemon started"), "{said}");
    }

    fn disk_of(host: HostId) -> Disk {
        Disk {
            id: DiskId(host.0.into()),
            host,
            incarnation: DiskIncarnation(1),
            state: DiskState::Ok,
            size: 1 << 40,
            free: 1 << 40,
            path: "/dev/sdb".into(),
            boot_nonce: 0,
            pool: "default".into(),
            slow: false,
            is_evacuating: false,
            wear: Default::default(),
            reclaimable: Default::default(),
            journal: None,
            errors: Default::default(),
            encryption: None,
        }
    }

    #[test]
    fn a_filling_journal_is_a_warning_and_then_critical() {
        for (extra, code) in [(69, None), (70, Some(Code::JournalNearlyFull)), (95, Some(Code::JournalFull))]
        {
            let mut map = map(&[HostState::Up]);
            let fill =
                holdfast_types::JournalFill { size: 400, limit: 100, per_copy: 2, per_snapshot: 1, extra };
            let disk = Disk { journal: Some(fill.into()), ..disk_of(HostId(1)) };
            map.disks.insert(disk.id, disk);

            let found: Vec<Code> = crate::disk_problems::disks(&map).map(|problem| problem.code).collect();
            assert_eq!(found, Vec::from_iter(code));
        }
    }

    #[test]
    fn a_change_of_copies_or_owner_blocks_a_segment_only_after_a_failed_attempt() {
        let mut map = map(&[HostState::Up, HostState::Up, HostState::Up, HostState::Down]);
        let disks = [1, 2, 3, 4].map(|host| disk_of(HostId(host)));
        let copies =
            disks.each_ref().map(|d| ReplicaRef { host: d.host, disk: d.id, incarnation: d.incarnation });
        map.disks.extend(disks.map(|disk| (disk.id, disk)));
        for (before, after, attempt, stalled) in
            [(2, 3, 1, 0), (3, 2, 1, 0), (2, 3, 2, 1), (3, 3, 1, 0), (3, 3, 2, 1), (1, 1, 1, 1), (4, 3, 1, 1)]
        {
            let mut info = SegmentInfo::default();
            let mut counts = crate::UnhealthySegments::default();
            info.active.set = copies[..before].into();
            info.granted.set = copies[..after].into();
            info.granted.owner = HostId(1);
            info.granted.epoch.0 = attempt;
            info.granted.owner_incarnation = ProcessIncarnation(1);
            counts.add(&map, &info, 2);
            assert_eq!(counts.stalled, stalled, "attempt {attempt} to go from {before} to {after} copies");
            info.granted.owner_incarnation = ProcessIncarnation(0);
            counts.add(&map, &info, 2);
            assert_eq!(counts.stalled, stalled + 1, "the owner has restarted");
        }
    }

    #[test]
    fn the_advice_after_host_lost_is_to_remove_the_host() {
        let mut map = map(&[HostState::Up, HostState::Down]);
        let disk = disk_of(HostId(2));
        map.cluster = holdfast_types::ClusterId(1);
        let pool = holdfast_cluster::Pool {
            name: disk.pool.clone(),
            reclaim_after_seconds: None,
            is_balancing_paused: false,
        };
        map.pools.insert(disk.pool.clone(), pool);
        map.disks.insert(disk.id, disk);
        let advised = |map: &ClusterMap| {
            let found = problems(&HealthFacts::from_map(map, HostId(1)));
            ["host lost", "disk add", "host rm n2"].map(|text| found.iter().any(|p| p.advice.contains(text)))
        };
        assert_eq!(advised(&map), [true, false, false]);
        apply(&mut map, Command::Host(HostCommand::Lost { host: HostId(2), accept_loss: false }))
            .expect("it is down");
        assert_eq!(advised(&map), [false, false, true]);
    }

    #[test]
    fn a_host_without_kvm_is_reported_only_beside_one_with_it() {
        let mut map = map(&[HostState::Up, HostState::Up]);
        for (first, expects_kvm, expected) in [
            (false, false, None),
            (false, true, Some("n1 has no KVM, so its guests are emulated and slow")),
            (true, false, Some("n2 has no KVM, and starts no virtual machines")),
        ] {
            for (host_id, kvm) in [(1, first), (2, false)] {
                let host =
                    HostCapabilities { kvm, expects_kvm, qemu: "7.2".into(), ..HostCapabilities::default() };
                map.hosts.get_mut(&HostId(host_id)).unwrap().capabilities = Some(host.into());
            }
            let found = problems(&HealthFacts::from_map(&map, HostId(1)));
            assert_eq!(found.first().map(|problem| problem.summary.as_str()), expected);
        }
    }

    #[test]
    fn a_quarantined_host_is_reported_and_a_host_without_qemu_is_not() {
        let mut map = map(&[HostState::Up, HostState::Up]);
        for (host_id, reason) in [(1, "QEMU is not installed"), (2, "")] {
            let host = HostCapabilities {
                lacks: reason.into(),
                resets: (0..=host_id).map(|n| UnixSeconds(n.into())).collect(),
                ..HostCapabilities::default()
            };
            map.hosts.get_mut(&HostId(host_id)).unwrap().capabilities = Some(host.into());
        }
        let found = problems(&HealthFacts::from_map(&map, HostId(1)));
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].summary, "n2 is quarantined: it was reset 3 times within 30 minutes");
        assert!(found[0].advice.contains("holdfast why host:n2"), "{found:?}");
        map.cluster = holdfast_types::ClusterId(1);
        apply(&mut map, Command::Host(HostCommand::EndQuarantine { host: HostId(2) }))
            .expect("the host exists");
        assert_eq!(problems(&HealthFacts::from_map(&map, HostId(1))), []);
    }

    #[test]
    fn an_unfinished_trust_reset_names_the_hosts_that_it_waits_for() {
        use holdfast_cluster::{ResetPhase, ResetStage, TrustReset};
        let mut map = map(&[HostState::Up, HostState::Up]);
        let stage = ResetStage { reset: 1, phase: ResetPhase::LearnKeys };
        map.trust.make_mut().reset =
            Some(TrustReset { stage, keys: BTreeMap::new(), finished: [HostId(1)].into() });
        let found = problems(&HealthFacts::from_map(&map, HostId(1)));
        assert_eq!(found[0].summary, "the trust reset waits for n2");
    }

    #[test]
    fn a_planned_absence_is_quiet_only_for_a_while() {
        let mut map = map(&[HostState::Up, HostState::Stopped]);
        let at = |map: &ClusterMap, now| {
            problems(&HealthFacts { now: UnixSeconds(now), ..HealthFacts::from_map(map, HostId(1)) })
                .remove(0)
        };
        let alarm = holdfast_alarm::Alarm::new(1, at(&map, 0), UnixSeconds(0));
        map.alarms.get_or_insert_default().make_mut().alarms.insert(1, alarm.into());
        assert_eq!(
            [PLANNED_STOP_SECONDS - 1, PLANNED_STOP_SECONDS].map(|now| at(&map, now).severity),
            [Severity::Info, Severity::Critical]
        );
        map.hosts.get_mut(&HostId(2)).unwrap().maintenance_since = Some(UnixSeconds(0));
        assert_eq!(
            [MAINTENANCE_SECONDS - 1, MAINTENANCE_SECONDS].map(|now| at(&map, now).severity),
            [Severity::Info, Severity::Warning]
        );
    }
}
