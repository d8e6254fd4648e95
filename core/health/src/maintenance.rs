//! Tells the expected effects of a host's maintenance from those of a fault.

use crate::find::{HealthFacts, MAINTENANCE_SECONDS};
use core::cell::LazyCell;
use holdfast_alarm::{Code, Problem, Severity};
use holdfast_cluster::{ClusterMap, DiskState};

/// Makes missing copies informational while hosts in maintenance are their only cause, for as long as those hosts' own
/// absence is. They still count for the health. An alarm that is already a warning stays one.
pub(crate) fn excuse(facts: &HealthFacts<'_>, problems: &mut [Problem]) {
    let map = facts.map;
    // An update has its own rules, and a shorter patience.
    if map.updating_host().is_some() || map.in_maintenance().next().is_none() {
        return;
    }

    let is_about_copies =
        |problem: &Problem| matches!(problem.code, Code::CopiesMissing | Code::CopiesUnplaceable);
    let is_sole_cause = LazyCell::new(|| is_sole_cause(map));
    for problem in problems.iter_mut().filter(|it| is_about_copies(it)) {
        let mut alarms = map.alarms.iter().flat_map(|registry| registry.active());
        let is_serious = alarms.find(|alarm| alarm.key() == problem.key()).is_some_and(|alarm| {
            alarm.severity > Severity::Info || facts.now.0.abs_diff(alarm.raised.0) >= MAINTENANCE_SECONDS
        });
        if !is_serious && *is_sole_cause {
            problem.severity = Severity::Info;
            problem.advice = "the copies catch up when the hosts in maintenance run again".into();
        }
    }
}

/// Returns true if a host in maintenance is away or catching up, and nothing else keeps a copy from being current.
fn is_sole_cause(map: &ClusterMap) -> bool {
    let is_planned = |host| map.is_in_maintenance(host) && !map.is_lost(host);
    let is_away = |host| is_planned(host) && !map.is_responsive(host);
    let mut unreachable = map.segments.count_by_member().keys().filter(|copy| !map.reachable(copy));
    let has_other_cause = unreachable.any(|copy| !is_away(copy.host))
        || map.disks.values().any(|disk| disk.is_evacuating || disk.state == DiskState::Full);

    let mut learners = map
        .unsettled_segments()
        .flat_map(|info| info.members.iter().filter(|it| !info.active.set.contains(it)));
    !has_other_cause && (map.in_maintenance().any(is_away) || learners.any(|copy| is_planned(copy.host)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use alloc::{format, vec::Vec};
    use holdfast_cluster::*;
    use holdfast_types::{ClusterId, DiskId, HostId, KeyHash};

    /// Returns five hosts, each with a copy of one volume.
    pub fn cluster() -> ClusterMap {
        let new =
            |n: u16| NewHost { name: format!("n{n}"), address: format!("n{n}"), key: KeyHash([n as u8; 32]) };
        let mut commands =
            Vec::from([Command::Bootstrap { cluster: ClusterId(1), name: "office".into(), first: new(1) }]);
        commands.extend((2..=5).map(|n| Command::Host(HostCommand::Add(new(n)))));
        for n in 1..=5 {
            let host = HostId(n);
            let disk = DiskId(n.into());
            let boot_nonce = 1;
            let path = "/dev/sdb".into();
            let pool = DEFAULT_POOL.into();
            commands.push(Command::Host(HostCommand::Started { host, boot_nonce, address: format!("n{n}") }));
            commands.push(Command::Disk(DiskCommand::Add {
                disk,
                host,
                size: 10 << 30,
                path,
                pool,
                boot_nonce,
            }));
        }
        let name = "v".into();
        let pool = DEFAULT_POOL.into();
        let created = UnixSeconds(0);
        commands.push(Command::Volume(VolumeCommand::Create {
            name,
            size: 1 << 20,
            copies: 5,
            pool,
            created,
        }));

        let mut map = ClusterMap::default();
        commands.into_iter().for_each(|command| _ = apply(&mut map, command).unwrap());
        map
    }

    fn missing_copies(map: &ClusterMap, now: u64) -> Problem {
        let facts = HealthFacts { now: UnixSeconds(now), ..HealthFacts::from_map(map, HostId(1)) };
        let mut problems =
            [Problem::new(Code::CopiesMissing, holdfast_alarm::Subject::cluster(), "some".into())];
        excuse(&facts, &mut problems);
        problems[0].clone()
    }

    #[test]
    fn missing_copies_are_quiet_only_while_a_recent_maintenance_is_their_sole_cause() {
        let mut map = cluster();
        let is_quiet = |map: &ClusterMap, now| missing_copies(map, now).severity == Severity::Info;
        map.hosts.get_mut(&HostId(2)).unwrap().state = HostState::Down;
        assert!(!is_quiet(&map, 0));
        map.hosts.get_mut(&HostId(2)).unwrap().maintenance_since = Some(UnixSeconds(0));
        assert!(is_quiet(&map, 0));

        let advice = crate::problems(&HealthFacts::from_map(&map, HostId(1)));
        assert!(advice.iter().any(|it| it.advice.contains("host maintenance off n2")), "{advice:?}");

        let mut other_host = map.clone();
        other_host.hosts.get_mut(&HostId(3)).unwrap().state = HostState::Down;
        let mut other_disk = map.clone();
        other_disk.disks.get_mut(&DiskId(3)).unwrap().state = DiskState::Failed;
        let mut evacuating = map.clone();
        evacuating.disks.get_mut(&DiskId(3)).unwrap().is_evacuating = true;
        let mut running = map.clone();
        running.hosts.get_mut(&HostId(2)).unwrap().state = HostState::Up;
        assert_eq!([other_host, other_disk, evacuating, running].map(|map| is_quiet(&map, 0)), [false; 4]);

        let alarm = holdfast_alarm::Alarm::new(1, missing_copies(&map, 0), UnixSeconds(0));
        map.alarms.get_or_insert_default().make_mut().alarms.insert(1, alarm.into());
        assert!(is_quiet(&map, MAINTENANCE_SECONDS - 1) && !is_quiet(&map, MAINTENANCE_SECONDS));
    }
}
