//! Reports the boots that nobody asked for. They share one problem, which is sent again for each later boot
//! (docs/decisions/0152). Wall clocks matter only for the boots of format 54, which have no stamp.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use holdfast_alarm::{Alarm, Code, Problem, Subject};
use holdfast_cluster::{BootCause, ClusterMap, UnixSeconds, UnplannedBoot};
use holdfast_types::text::name_some;

/// Time for which a boot without a stamp is reported. It outlasts several changes of the leader.
const REPORTED_SECONDS: u64 = 600;
/// Time for a start to reach the map. A message may lack a start that is dated this long before it.
const COMMIT_SECONDS: u64 = 2;
/// Maximum length of each list of names.
const MAX_NAMES: usize = 50;

/// Returns a problem that names the VMs which a failure has restarted recently, the latest first.
pub(crate) fn restarted(map: &ClusterMap, now: UnixSeconds) -> Option<Problem> {
    let mut boots =
        Vec::from_iter(map.real_vms().filter_map(|vm| Some((vm.name.as_str(), vm.last_unplanned_boot()?))));
    boots.retain(|(_, boot)| match boot.stamp {
        Some(stamp) => stamp.is_recent(map.uptime),
        None => boot.at.0.abs_diff(now.0) < REPORTED_SECONDS,
    });
    // A crash loop has its own alarm.
    boots.retain(|(_, boot)| boot.cause != BootCause::CrashLoop);
    boots.sort_by_key(|(name, boot)| (core::cmp::Reverse((boot.stamp.map(|it| it.number), boot.at)), *name));
    if boots.is_empty() {
        return None;
    }

    // An alarm is sent again when its count rises.
    let alarm = map.alarms.iter().flat_map(|book| book.active()).find(|it| it.code == Code::VmRestarted);
    let numbers = boots.iter().filter_map(|(_, boot)| Some(boot.stamp?.number as usize));
    let count = numbers.fold(count_by_dates(&boots, alarm, now), usize::max);

    // Keep the text that was sent. Each update of an alarm delays the next one, which may carry news.
    if let Some(alarm) = alarm.filter(|alarm| alarm.was_sent() && count <= alarm.affected as usize) {
        return Some(alarm.last_problem());
    }

    let parts = [(BootCause::HostFailure, "a failure of"), (BootCause::Crash, "a crash on")]
        .map(|(cause, words)| describe(map, &boots, cause, words));
    let summary = Vec::from_iter(parts.into_iter().flatten()).join("; ");
    Some(Problem::new(Code::VmRestarted, Subject::cluster(), summary).affecting(count))
}

/// Returns the alarm's count for the boots without a stamp.
fn count_by_dates(boots: &[(&str, UnplannedBoot)], alarm: Option<&Alarm>, now: UnixSeconds) -> usize {
    // Count a boot only when a message would be known to have it. An earlier message would have to be repeated.
    let unstamped = boots.iter().map(|(_, boot)| boot).filter(|boot| boot.stamp.is_none());
    let counted = unstamped.filter(|boot| boot.at.0 + COMMIT_SECONDS <= now.0);

    // The number of VMs alone does not rise if a VM boots twice, or if an earlier boot has left the list.
    let outdated = alarm.filter(|alarm| counted.clone().any(|boot| is_news(alarm, boot)));
    counted.count().max(outdated.map_or(0, |alarm| alarm.affected as usize + 1))
}

/// Returns true if the operators last heard of the alarm before this boot, and no further message is on its way.
fn is_news(alarm: &Alarm, boot: &UnplannedBoot) -> bool {
    let heard = alarm.notified.max(alarm.acknowledged);
    let awaits_message = alarm.acknowledged_by.is_empty() && (!alarm.was_sent() || alarm.worsened.is_some());
    !awaits_message && boot.at.0 + COMMIT_SECONDS > heard.0
}

fn describe(
    map: &ClusterMap,
    boots: &[(&str, UnplannedBoot)],
    cause: BootCause,
    words: &str,
) -> Option<String> {
    let boots = boots.iter().filter(|(_, boot)| boot.cause == cause);
    let names = name_some(boots.clone().map(|(name, _)| name), MAX_NAMES);
    let hosts =
        name_some(BTreeSet::from_iter(boots.clone().map(|(_, boot)| map.host_name(boot.from))), MAX_NAMES);
    match boots.count() {
        0 => None,
        1 => Some(format!("virtual machine {names} was restarted after {words} {hosts}")),
        _ => Some(format!("virtual machines {names} were restarted after {words} {hosts}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HealthFacts, problems};
    use BootCause::*;
    use holdfast_alarm::{AlarmChange, AlarmRegistry, Debouncer, MessageKind, due_messages};
    use holdfast_cluster::Vm;
    use holdfast_types::{HostId, VmId};

    const NAMES: [&str; 2] = ["ledger", "shop"];

    /// Plays boots, as `(second, name, cause)`. Returns the second of each message about new alarms, and the VMs in it.
    fn messages(boots: &[(u64, &str, BootCause)], is_host_down: bool) -> Vec<String> {
        play(boots, is_host_down, false, UnixSeconds)
    }

    /// Works like [`messages`]. `clock` returns the leader's date in each second.
    fn play(
        boots: &[(u64, &str, BootCause)],
        is_host_down: bool,
        has_stamps: bool,
        clock: impl Fn(u64) -> UnixSeconds,
    ) -> Vec<String> {
        let mut map = ClusterMap::default();
        let mut debouncer = Debouncer::default();
        let mut book = AlarmRegistry::default();
        let mut told = Vec::new();
        for second in 0..2000 {
            let now = clock(second);
            map.uptime.0 += map.uptime_step().filter(|step| second.is_multiple_of(*step)).unwrap_or(0);
            for &(_, name, cause) in boots.iter().filter(|(at, ..)| *at == second) {
                let id = VmId(name.len() as u64);
                let stamp = has_stamps.then(|| map.next_boot_stamp());
                let unplanned_boot = Some(UnplannedBoot { at: now, from: HostId(2), cause, stamp });
                map.vms.insert(id, Vm { id, name: name.into(), unplanned_boot, ..Vm::default() }.into());
            }

            let mut found = problems(&HealthFacts { now, ..HealthFacts::from_map(&map, HostId(1)) });
            found.extend(
                is_host_down.then(|| Problem::new(Code::HostDown, Subject::cluster(), String::new())),
            );
            if let Some(change) = debouncer.evaluate(now, &found, &book) {
                book.apply(change).unwrap();
            }

            for message in due_messages(&book, now) {
                let is_named = |name: &&str| message.alarms.iter().any(|alarm| alarm.summary.contains(name));
                let names = Vec::from_iter(NAMES.into_iter().filter(is_named)).join(" ");
                told.extend((message.kind == MessageKind::Raised).then(|| format!("{second}: {names}")));
                let alarms = message.alarms.iter().map(|alarm| alarm.id).collect();
                book.apply(AlarmChange::Notified { alarms, now }).unwrap();
            }
            map.alarms = Some(book.clone().into());
        }

        assert!(book.active().all(|alarm| alarm.code != Code::VmRestarted), "the alarm ends by itself");
        told
    }

    #[test]
    fn a_failover_causes_one_message_that_names_its_vms() {
        let boots = [(10, "ledger", HostFailure), (27, "shop", HostFailure)];
        assert_eq!(messages(&boots, false), ["35: ledger shop"]);
        assert_eq!(messages(&boots, true), ["30: ledger shop"]);
        assert_eq!(messages(&[(100, "shop", HostFailure)], true), ["30: ", "125: shop"]);
    }

    #[test]
    fn each_later_boot_causes_another_message() {
        for (later, expected) in [
            ((200, "ledger", Crash), "202: ledger shop"),
            ((200, "shop", HostFailure), "202: shop"),
            ((605, "shop", Crash), "607: shop"),
            ((615, "ledger", Crash), "617: ledger"),
            ((670, "shop", Crash), "695: shop"),
        ] {
            assert_eq!(messages(&[(10, "shop", Crash), later], false), ["35: shop", expected]);
        }
    }

    #[test]
    fn each_stamped_boot_causes_one_message_however_the_clock_steps() {
        const DATE: u64 = 1_000_000;
        for (later, names) in [(200, "ledger shop"), (680, "ledger shop"), (700, "ledger"), (900, "ledger")] {
            for step_at in [11, 30, 100, later + 1] {
                for date in [DATE - 7200, DATE - 300, DATE, DATE + 300, DATE + 7200] {
                    let clock =
                        |second: u64| UnixSeconds(second + if second < step_at { DATE } else { date });
                    let told = play(&[(10, "shop", Crash), (later, "ledger", Crash)], false, true, clock);
                    let named = Vec::from_iter(told.iter().map(|it| it.split_once(": ").unwrap().1));
                    assert_eq!(named, ["shop", names], "boot at {later}, step to {date} at {step_at}");
                }
            }
        }
    }

    #[test]
    fn a_crash_loop_is_left_to_its_own_alarm() {
        assert!(messages(&[(10, "shop", Crash), (15, "shop", CrashLoop)], false).is_empty());
    }
}
