//! Reports the boots that nobody asked for. They share one alarm, which is sent again for each later boot
//! (docs/design/alarms.md#unplanned-boots). The map numbers them, so no wall clock can hide one.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use core::cmp::Reverse;
use holdfast_alarm::{Code, Problem, Subject};
use holdfast_cluster::{BootCause, ClusterMap, UnixSeconds, UnplannedBoot};
use holdfast_types::text::name_some;

/// Time for which the first boot waits, so that it shares the message about its dead host. It counts from the boot,
/// because a hold time would begin anew with each leader.
const HOLD_SECONDS: u64 = 15;
/// Maximum length of each list of names.
const MAX_NAMES: usize = 50;

/// A boot that the alarm names.
struct Listed {
    name: String,
    boot: UnplannedBoot,
    number: u32,
}

/// Returns the content of the alarm that names the VMs which a failure has restarted recently, the latest first.
///
/// It is not among the cluster's [problems](crate::problems), because nothing is wrong any more.
pub fn restart_report(map: &ClusterMap, now: UnixSeconds) -> Option<Problem> {
    let mut boots = recent_boots(map);
    // A crash loop has its own alarm.
    boots.retain(|it| it.boot.cause != BootCause::CrashLoop);
    boots.sort_by_key(|it| Reverse((it.number, it.boot.at)));

    let first = boots.last()?.boot.at;
    let alarm = map.alarms.iter().flat_map(|book| book.active()).find(|it| it.code == Code::VmRestarted);
    if alarm.is_none() && first.0.abs_diff(now.0) < HOLD_SECONDS {
        return None;
    }

    // An alarm is sent again when its count rises.
    let count = boots.first()?.number as usize;

    // Keep the text that was sent. Each update of an alarm delays the next one, which may carry news.
    if let Some(alarm) = alarm.filter(|alarm| alarm.was_sent() && count <= alarm.affected as usize) {
        return Some(alarm.last_problem());
    }

    let parts = [(BootCause::HostFailure, "a failure of"), (BootCause::Crash, "a crash on")]
        .map(|(cause, words)| describe(map, &boots, cause, words));
    let summary = Vec::from_iter(parts.into_iter().flatten()).join("; ");
    let problem = Problem::new(Code::VmRestarted, Subject::cluster(), summary).affecting(count);
    Some(Problem { since_ms: Some(first.as_millis()), ..problem })
}

fn recent_boots(map: &ClusterMap) -> Vec<Listed> {
    // The events of a boot have the VM's name at that time, but commands need the current one.
    let numbered = map.recent_boots.iter().map(|(name, recent)| {
        let name = match map.vms.get(&recent.vm).filter(|vm| vm.name != *name) {
            Some(renamed) => format!("{name} (now {})", renamed.name),
            None => name.clone(),
        };
        Listed { name, boot: recent.boot, number: recent.number }
    });
    numbered.collect()
}

fn describe(map: &ClusterMap, boots: &[Listed], cause: BootCause, words: &str) -> Option<String> {
    let boots = boots.iter().filter(|it| it.boot.cause == cause);
    let names = name_some(boots.clone().map(|it| &it.name), MAX_NAMES);
    let hosts = BTreeSet::from_iter(boots.clone().map(|it| map.host_name(it.boot.from)));
    let hosts = name_some(hosts, MAX_NAMES);
    match boots.count() {
        0 => None,
        1 => Some(format!("virtual machine {names} was restarted after {words} {hosts}")),
        _ => Some(format!("virtual machines {names} were restarted after {words} {hosts}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use BootCause::*;
    use holdfast_alarm::{AlarmChange, AlarmRegistry, Debouncer, MessageKind, due_messages};
    use holdfast_cluster::{Format, Vm, VmExit, VmExitKind, VmRun};
    use holdfast_types::{HostId, VmId};

    const NAMES: [&str; 2] = ["ledger", "shop"];

    /// Plays boots, as `(second, name, cause)`. Returns the second of each message about new alarms, and the VMs in it.
    fn messages(boots: &[(u64, &str, BootCause)], is_host_down: bool) -> Vec<String> {
        play(boots, is_host_down, Format::KNOWN, u64::MAX, UnixSeconds)
    }

    /// Lets a VM start after a failure.
    fn boot(map: &mut ClusterMap, name: &str, cause: BootCause, now: UnixSeconds) {
        let id = VmId(name.len() as u64);
        let ending = if cause == HostFailure { VmExitKind::Lost } else { VmExitKind::Crashed };
        let crashes = if cause == CrashLoop { 2 } else { 1 };
        let ended = Some(VmExit { at: now, host: HostId(2), ending, crashes, ..VmExit::default() });
        let run = Some(VmRun { since: now, ..VmRun::default() });
        map.vms.insert(id, Vm { id, name: name.into(), run, ended, ..Vm::default() }.into());
        map.record_boot(id);
    }

    /// Works like [`messages`], with a new leader after each `term` seconds. `clock` returns its date in each second.
    fn play(
        boots: &[(u64, &str, BootCause)],
        is_host_down: bool,
        format: Format,
        term: u64,
        clock: impl Fn(u64) -> UnixSeconds,
    ) -> Vec<String> {
        let mut map = ClusterMap { format, ..ClusterMap::default() };
        let mut debouncer = Debouncer::default();
        let mut book = AlarmRegistry::default();
        let mut told = Vec::new();
        for second in 0..2000 {
            let now = clock(second);
            map.uptime.0 += map.uptime_step().filter(|step| second.is_multiple_of(*step)).unwrap_or(0);
            map.forget_old_boots();
            for &(_, name, cause) in boots.iter().filter(|(at, ..)| *at == second) {
                boot(&mut map, name, cause, now);
            }
            if second < 1000 && second.is_multiple_of(term) {
                debouncer = Debouncer::default();
            }

            let mut found = Vec::from_iter(restart_report(&map, now));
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
            ((200, "ledger", Crash), "200: ledger shop"),
            ((200, "shop", HostFailure), "200: shop"),
            ((605, "shop", Crash), "605: shop"),
            ((900, "shop", Crash), "925: shop"),
        ] {
            assert_eq!(messages(&[(10, "shop", Crash), later], false), ["35: shop", expected]);
        }
    }

    #[test]
    fn each_numbered_boot_causes_one_message_however_the_clock_steps() {
        const DATE: u64 = 1_000_000;
        for (later, names) in [(200, "ledger shop"), (680, "ledger shop"), (700, "ledger"), (900, "ledger")] {
            for step_at in [11, 30, 100, later + 1] {
                for date in [DATE - 7200, DATE - 300, DATE, DATE + 300, DATE + 7200] {
                    let clock =
                        |second: u64| UnixSeconds(second + if second < step_at { DATE } else { date });
                    let boots = [(10, "shop", Crash), (later, "ledger", Crash)];
                    let told = play(&boots, false, Format::V0_2, u64::MAX, clock);
                    let named = Vec::from_iter(told.iter().map(|it| it.split_once(": ").unwrap().1));
                    assert_eq!(named, ["shop", names], "boot at {later}, step to {date} at {step_at}");
                }
            }
        }
    }

    #[test]
    fn leaders_that_change_every_few_seconds_send_each_boot_in_time() {
        let boots = [(10, "shop", Crash), (50, "ledger", HostFailure)];
        assert_eq!(play(&boots, false, Format::V0_2, 7, UnixSeconds), ["35: shop", "95: ledger shop"]);
    }

    #[test]
    fn a_renamed_vm_is_reported_with_both_names() {
        let mut map = ClusterMap { format: Format::V0_2, ..ClusterMap::default() };
        boot(&mut map, "shop", Crash, UnixSeconds(10));
        map.vms.values_mut().for_each(|vm| vm.make_mut().name = "store".into());

        let summary = restart_report(&map, UnixSeconds(30)).unwrap().summary;
        assert!(summary.starts_with("virtual machine shop (now store) was restarted"), "{summary}");
    }

    #[test]
    fn a_crash_loop_is_left_to_its_own_alarm() {
        assert!(messages(&[(10, "shop", Crash), (15, "shop", CrashLoop)], false).is_empty());
    }
}
