//! Table-driven tests that build accounts from the records of typical incidents.

use holdfast_alarm::{Code, ObjectType, Problem, Subject};
use holdfast_events::{Clue, Exit, HostEvent, Liveness, PowerRequest, StallEvent, VmEvent};
use holdfast_types::{HostId, SegmentId, VolumeId};
use holdfast_why::*;
use std::time::Duration;

/// Base time of all scenarios: 03:12:00 UTC on an arbitrary day.
const NIGHT: u64 = 1_800_000_000_000 / 86_400_000 * 86_400_000 + (3 * 60 + 12) * 60_000;

fn at(seconds: u64) -> u64 {
    NIGHT + seconds * 1000
}

/// Builds an event that `host` logged `seconds` after `NIGHT`.
fn event(host: u16, seconds: u64, clue: Clue) -> Record {
    Record { at_ms: at(seconds), host, message: format!("{clue:?}"), reason: String::new(), clue }
}

fn of_web(host: u16, seconds: u64, happened: VmEvent) -> Record {
    event(host, seconds, Clue::Vm { name: "web".into(), event: happened })
}

fn stretch(boot: u32, started_ms: u64, from: u64, to: u64) -> RecordedPeriod {
    RecordedPeriod { boot, started_ms, from_ms: at(from), to_ms: at(to), memory_free_mib: 64 }
}

/// Builds the records of three reachable hosts, with `of_1` as host 1's flight recorder data. If `of_1` has
/// any recorded period, the other hosts stop receiving host 1's heartbeats at second 7.
fn hosts(events: Vec<Record>, of_1: RecorderHistory) -> Vec<HostRecords> {
    let is_lost = !of_1.stretches.is_empty();
    let silence = Silence { host: 1, since_ms: at(7), until_ms: Some(at(90)) };
    let host = |host_id| {
        let events = events.iter().filter(|event| event.host == host_id).cloned().collect();
        let recorded = match host_id {
            1 => of_1.clone(),
            _ => RecorderHistory {
                stretches: vec![stretch(5, 0, 0, 600)],
                silences: is_lost.then_some(silence).into_iter().collect(),
                ..RecorderHistory::default()
            },
        };
        HostRecords {
            host: host_id,
            name: format!("kvm{host_id}"),
            events: Some(events),
            recorded: Some(recorded),
            ..HostRecords::default()
        }
    };
    (1..=3).map(host).collect()
}

fn web(state: &str, reason: Option<&str>) -> Object {
    Object::Vm(VmNow {
        name: "web".into(),
        state: state.into(),
        is_settled: state != "pending",
        reason: reason.map(Into::into),
        volumes: vec![(3, "demo".into())],
    })
}

const STARTED: VmEvent = VmEvent::Started { host: HostId(1), failed_host: None };
const DEAD: Clue = Clue::Host(HostEvent::Judged { host: HostId(1), liveness: Liveness::Dead });

fn takeover() -> Vec<Record> {
    vec![of_web(2, 19, VmEvent::Started { host: HostId(2), failed_host: Some(HostId(1)) })]
}

fn ended(exit: Exit, reason: &str) -> Record {
    ended_at(19, exit, reason, Some(4711))
}

fn ended_at(seconds: u64, exit: Exit, reason: &str, pid: Option<u32>) -> Record {
    Record {
        reason: reason.into(),
        ..of_web(1, seconds, VmEvent::Ended { exit, reason: reason.into(), pid })
    }
}

/// Builds an account, and asserts that every claim has evidence and that the timeline is sorted.
fn checked_account(object: Object, hosts: Vec<HostRecords>) -> Explanation {
    let account =
        account(&AccountFacts { problems: Vec::new(), object, at_ms: None, asked: (1, at(600)), hosts });
    for claim in account.timeline.iter().chain(&account.causes).chain(&account.contradictions) {
        assert!(!claim.evidence.is_empty(), "{claim:?}");
    }
    assert!(account.timeline.is_sorted_by_key(|claim| claim.at_ms));
    account
}

fn check(object: Object, hosts: Vec<HostRecords>, verdict: Verdict, headline: &str) -> Explanation {
    let account = checked_account(object, hosts);
    assert_eq!((account.headline.as_str(), account.verdict), (headline, verdict), "{account:#?}");
    account
}

/// Host 1 (kvm1) falls silent at second 7, and kvm2 restarts its VM `web` at second 19. Each case gives host 1 other
/// flight recorder data, from which the account must tell what happened to that host.
#[test]
fn why_explains_a_vm_whose_host_was_lost() {
    let recorded = |stretches: &[RecordedPeriod]| RecorderHistory {
        stretches: stretches.into(),
        ..RecorderHistory::default()
    };
    let panic = KernelMessage::new(at(7), "Kernel panic - not syncing: Fatal exception".into());
    let killed = KernelMessage::new(at(7), "Out of memory: Killed process 99 (holdfast) total-vm:1".into());
    let no_carrier = LinkChange { at_ms: at(7), name: "eth0".into(), up: false };
    let heard_none = Silence { host: 2, since_ms: at(7), until_ms: None };

    // `stretch` takes the boot's number, the daemon's start time, and the first and last recorded second. So a new first
    // number is a reboot, and a new second number is a new daemon.
    let before = stretch(1, 0, 0, 7);
    let after_reboot = stretch(2, 0, 80, 600);

    let cases: Vec<(RecorderHistory, Verdict, &str)> = vec![
        (recorded(&[before, after_reboot]), Verdict::CauseFound, "was reset or lost power at"),
        (
            RecorderHistory { kernel: vec![panic], ..recorded(&[before, after_reboot]) },
            Verdict::CauseFound,
            "went down at 2027-01-15 03:12:07 UTC because its kernel crashed",
        ),
        (
            recorded(&[before, stretch(1, 9, 40, 600)]),
            Verdict::CauseFound,
            "lost its daemon at 2027-01-15 03:12:07 UTC: it was killed or crashed",
        ),
        (
            RecorderHistory { kernel: vec![killed], ..recorded(&[before, stretch(1, 9, 40, 600)]) },
            Verdict::CauseFound,
            "the kernel killed it because the host ran out of memory",
        ),
        (
            recorded(&[before, stretch(1, 0, 40, 600)]),
            Verdict::CauseFound,
            "stood still for 33 s at 2027-01-15 03:12:07 UTC: the host froze, or its daemon got no",
        ),
        (
            RecorderHistory {
                links: vec![no_carrier],
                silences: vec![heard_none],
                ..recorded(&[stretch(1, 0, 0, 600)])
            },
            Verdict::CauseFound,
            "was cut off from the others at 2027-01-15 03:12:07 UTC, but kept running",
        ),
        (
            recorded(&[stretch(1, 0, 0, 600)]),
            Verdict::NothingConclusive,
            "was unreachable for the other hosts at 2027-01-15 03:12:07 UTC",
        ),
    ];

    for (history_of_host_1, verdict, fate) in cases {
        let account = checked_account(web("running", None), hosts(takeover(), history_of_host_1));
        let start =
            "Virtual machine web was restarted on kvm2 at 2027-01-15 03:12:19 UTC, because its host, kvm1, ";
        assert!(
            account.headline.starts_with(start) && account.headline.contains(fate),
            "{fate}: {}",
            account.headline
        );
        assert_eq!(account.verdict, verdict, "{}", account.headline);
        // Only in the inconclusive case do the host's own records contradict its peers.
        assert_eq!(account.contradictions.is_empty(), verdict == Verdict::CauseFound);
    }
}

#[test]
fn why_does_not_guess_about_a_returned_host_without_a_recording() {
    let of_1 = RecorderHistory { stretches: vec![stretch(1, 0, 0, 7)], ..RecorderHistory::default() };
    let account = checked_account(web("running", None), hosts(takeover(), of_1));
    assert!(
        account.headline.ends_with("kvm1, became unreachable at 2027-01-15 03:12:07 UTC."),
        "{account:#?}"
    );
    assert_eq!((account.verdict, account.contradictions), (Verdict::NothingConclusive, Vec::new()));
    assert_eq!(account.missing_evidence[0].description, "the records of kvm1 for that time");
}

#[test]
fn why_explains_a_vm_that_died_with_its_only_host() {
    let end = ended_at(85, Exit::Lost, "", None);
    let reset = RecorderHistory {
        stretches: vec![stretch(1, 0, 0, 7), stretch(2, 0, 80, 600)],
        ..RecorderHistory::default()
    };
    let headline = "Virtual machine web ended at 2027-01-15 03:13:25 UTC: its host, kvm1, was reset or lost power at 2027-01-15 03:12:07 UTC.";
    check(web("stopped", None), hosts(vec![end], reset), Verdict::CauseFound, headline);
}

#[test]
fn why_does_not_guess_about_a_silent_host() {
    let mut hosts = hosts(
        takeover(),
        RecorderHistory { stretches: vec![stretch(1, 0, 0, 7)], ..RecorderHistory::default() },
    );
    hosts[0] = HostRecords { host: 1, name: "kvm1".into(), ..HostRecords::default() };
    let headline = "Virtual machine web was restarted on kvm2 at 2027-01-15 03:12:19 UTC, because its host, kvm1, became unreachable at 2027-01-15 03:12:07 UTC.";
    let account = check(web("running", None), hosts, Verdict::NothingConclusive, headline);
    let missing: Vec<&str> =
        account.missing_evidence.iter().map(|missing| missing.description.as_str()).collect();
    assert_eq!(missing, ["the event log and the flight recorder of kvm1, which does not answer"]);
}

/// The QEMU process of VM `web`, with PID 4711, ends on kvm1 at second 19. Each case has the logged events, a kernel
/// message of kvm1, and the expected reason. The kill of another PID must not be blamed.
#[test]
fn why_explains_a_vm_that_ended_on_a_running_host() {
    let no_memory = KernelMessage::new(at(18), "Out of memory: Killed process 4711 (qemu-system-x86)".into());
    let other_process_killed =
        KernelMessage::new(at(18), "Out of memory: Killed process 4712 (qemu-system-x86)".into());
    let command = |wanted| of_web(3, 10, VmEvent::PowerRequested { request: wanted });

    let cases = [
        (
            vec![ended(Exit::Crashed, "signal 9")],
            Some(no_memory),
            "the kernel of kvm1 killed its QEMU because the host ran out of memory",
        ),
        (
            vec![ended(Exit::Crashed, "signal 9")],
            Some(other_process_killed),
            "its QEMU on kvm1 was killed or crashed (signal 9)",
        ),
        (vec![ended(Exit::Panicked, "")], None, "its guest kernel panicked on kvm1"),
        (vec![ended(Exit::ShutDown, "")], None, "its guest shut down by itself on kvm1"),
        (
            vec![ended(Exit::ShutDown, ""), command(PowerRequest::ShutDown)],
            None,
            "its guest was shut down by command",
        ),
        (
            vec![ended(Exit::Stopped, "stopped"), command(PowerRequest::Stop)],
            None,
            "it was stopped by command",
        ),
        (
            vec![ended(Exit::Stopped, "its host goes down"), command(PowerRequest::Start)],
            None,
            "kvm1 ended it (its host goes down)",
        ),
        (vec![ended(Exit::Refused, "no such file")], None, "kvm1 could not start it (no such file)"),
    ];

    for (events, message, why) in cases {
        let of_1 = RecorderHistory { kernel: message.into_iter().collect(), ..RecorderHistory::default() };
        let headline = format!("Virtual machine web ended at 2027-01-15 03:12:19 UTC: {why}.");
        check(web("stopped", None), hosts(events.clone(), of_1.clone()), Verdict::CauseFound, &headline);

        // If the VM starts again at second 24, the reason stays and the headline mentions the start.
        let again = of_web(2, 24, STARTED);
        let headline =
            format!("{}; it was started again at 2027-01-15 03:12:24 UTC.", headline.trim_end_matches('.'));
        check(
            web("running", None),
            hosts([events, vec![again]].concat(), of_1),
            Verdict::CauseFound,
            &headline,
        );
    }
}

#[test]
fn a_vm_that_its_host_paused_says_why() {
    let events = vec![of_web(1, 60, VmEvent::Paused)];
    let said = "Virtual machine web was paused by kvm1, which was cut off from the others, at 2027-01-15 03:13:00 UTC.";
    check(web("running", None), hosts(events, RecorderHistory::default()), Verdict::CauseFound, said);
}

#[test]
fn the_last_remaining_host_names_the_hosts_that_were_away() {
    let mut hosts = hosts(vec![of_web(1, 60, VmEvent::Paused)], RecorderHistory::default());
    let silence = |host| Silence { host, since_ms: at(54), until_ms: None };
    hosts[0].recorded.iter_mut().for_each(|recorded| recorded.silences = vec![silence(2), silence(3)]);
    hosts[1]
        .recorded
        .iter_mut()
        .for_each(|r| r.stretches = vec![stretch(1, 0, 0, 54), stretch(2, 0, 200, 600)]);
    hosts[2] = HostRecords { host: 3, name: "kvm3".into(), ..HostRecords::default() };
    let said = "Virtual machine web was paused by kvm1 at 2027-01-15 03:13:00 UTC, because it had no majority: \
        kvm2 was reset or lost power at 2027-01-15 03:12:54 UTC; kvm3 became unreachable at 2027-01-15 03:12:54 UTC.";
    check(web("running", None), hosts, Verdict::NothingConclusive, said);
}

#[test]
fn a_process_that_is_found_dead_after_a_power_cut_did_not_crash() {
    let end = ended_at(500, Exit::Crashed, "exit status unknown", None);
    let reset = RecorderHistory {
        stretches: vec![stretch(1, 0, 0, 7), stretch(2, 0, 80, 600)],
        ..RecorderHistory::default()
    };
    let ended = "Virtual machine web ended at 2027-01-15 03:20:20 UTC: ";
    for (started, why) in [
        (1, "its host, kvm1, was reset or lost power at 2027-01-15 03:12:07 UTC."),
        (90, "its QEMU on kvm1 was killed or crashed (exit status unknown)."),
    ] {
        let events = vec![of_web(2, started, STARTED), end.clone()];
        check(
            web("stopped", None),
            hosts(events, reset.clone()),
            Verdict::CauseFound,
            &format!("{ended}{why}"),
        );
    }
}

/// Checks the headline for three VMs: one that migrated, one that waits for a host, and one without any event. `of_web`
/// and `event` take the host that logged an event and its second.
#[test]
fn why_explains_a_migrated_pending_or_unknown_vm() {
    let moved =
        of_web(1, 60, VmEvent::Migrated { to: HostId(2), took: Duration::ZERO, downtime: Duration::ZERO });
    let said = "Virtual machine web moved from kvm1 to kvm2 at 2027-01-15 03:13:00 UTC";
    let ordered = of_web(3, 50, VmEvent::MigrationRequested { to: HostId(2) });
    let emptied = event(3, 40, Clue::Host(HostEvent::Maintenance { host: HostId(1), on: true }));
    let cases = [
        (Some(ordered), Verdict::CauseFound, ", by command."),
        (Some(emptied), Verdict::CauseFound, ", because its host was put into maintenance."),
        (None, Verdict::NothingConclusive, "; the reason is not recorded."),
    ];

    for (why, verdict, by) in cases {
        let events = [Some(moved.clone()), why].into_iter().flatten().collect();
        check(
            web("running", None),
            hosts(events, RecorderHistory::default()),
            verdict,
            &format!("{said}{by}"),
        );
    }

    // A pending VM gets its present state before its last incident.
    let headline = "Virtual machine web is pending now: no host has room. It ended at 2027-01-15 03:12:19 UTC: its guest kernel panicked on kvm1.";
    let events = vec![ended(Exit::Panicked, "")];
    check(
        web("pending", Some("no host has room")),
        hosts(events, RecorderHistory::default()),
        Verdict::CauseFound,
        headline,
    );

    let nothing = "No incident is recorded for virtual machine web.";
    check(
        web("running", None),
        hosts(Vec::new(), RecorderHistory::default()),
        Verdict::NothingConclusive,
        nothing,
    );
}

#[test]
fn why_explains_the_absence_of_a_host() {
    let dead = event(2, 12, DEAD);
    let first = event(1, 0, Clue::Host(HostEvent::Started { run: 1 }));
    let back = event(1, 82, Clue::Host(HostEvent::Started { run: 1 }));
    let stopped = event(1, 7, Clue::Host(HostEvent::Stopped));
    let host = |is_up| Object::Host(HostNow { host: 1, is_up, ..HostNow::default() });
    let reset = RecorderHistory {
        stretches: vec![stretch(1, 0, 0, 7), stretch(2, 0, 80, 600)],
        ..RecorderHistory::default()
    };
    let since = "its daemon has been running since 2027-01-15 03:13:22 UTC.";

    let events = vec![first.clone(), dead.clone(), back.clone()];
    let headline = format!("Host kvm1 was reset or lost power at 2027-01-15 03:12:07 UTC; {since}");
    check(host(true), hosts(events, reset.clone()), Verdict::CauseFound, &headline);

    let events = vec![first.clone(), stopped, back];
    let headline = format!("Host kvm1 was shut down or rebooted cleanly at 2027-01-15 03:12:07 UTC; {since}");
    check(host(true), hosts(events, reset.clone()), Verdict::CauseFound, &headline);

    let mut away = hosts(vec![dead], reset);
    away[0] = HostRecords { host: 1, name: "kvm1".into(), ..HostRecords::default() };
    let headline = "Host kvm1 became unreachable at 2027-01-15 03:12:07 UTC; it is still silent, so it has lost its power, its daemon or its network.";
    check(host(false), away, Verdict::NothingConclusive, headline);

    let headline = "Host kvm1 started at 2027-01-15 03:12:00 UTC; there are no earlier records.";
    check(host(true), hosts(vec![first], RecorderHistory::default()), Verdict::CauseFound, headline);
}

/// Volume `demo` has ID 3, and copies on disk `aa` of host 1 and disk `bb` of host 2. Its requests stall from second 10 to
/// second 95. The account must name a cause only if an event shows one. `event` takes the logging host and the second.
#[test]
fn why_explains_a_volume_whose_requests_waited() {
    let volume = |is_still_stalled| {
        let copies = vec![(1, "aa".into()), (2, "bb".into())];
        Object::Volume(VolumeNow { name: "demo".into(), id: 3, copies, is_stalled: is_still_stalled })
    };
    let segment = |volume| SegmentId { volume: VolumeId(volume), index: 0 };
    let stall = |volume| {
        Clue::Stall(StallEvent::Stalled {
            segment: segment(volume),
            waited_ms: 10_000,
            report: String::new(),
        })
    };

    let stalled = event(2, 20, stall(3));
    let resumed =
        event(2, 95, Clue::Stall(StallEvent::Resumed { segment: segment(3), report: String::new() }));
    let silent =
        event(1, 12, Clue::Stall(StallEvent::DiskSilent { disk: "aa".into(), report: String::new() }));
    let dead = event(2, 12, DEAD);
    let stall_of_other_volume = event(2, 99, stall(33));

    let headline = "Requests to volume demo waited from 2027-01-15 03:12:10 UTC until 2027-01-15 03:13:35 UTC: the cause is not recorded.";
    let events = vec![stalled.clone(), resumed.clone(), stall_of_other_volume];
    check(
        volume(false),
        hosts(events.clone(), RecorderHistory::default()),
        Verdict::NothingConclusive,
        headline,
    );

    let headline = "Requests to volume demo waited from 2027-01-15 03:12:10 UTC until 2027-01-15 03:13:35 UTC: disk aa of kvm1 stopped answering at 2027-01-15 03:12:12 UTC.";
    let with = |event| [events.clone(), vec![event]].concat();
    check(
        volume(false),
        hosts(with(silent.clone()), RecorderHistory::default()),
        Verdict::CauseFound,
        headline,
    );

    let headline = "No request to volume demo is known to have waited, but disk aa of kvm1 stopped answering at 2027-01-15 03:12:12 UTC.";
    check(volume(false), hosts(vec![silent], RecorderHistory::default()), Verdict::CauseFound, headline);

    // Host 1 was reset: its first boot is recorded until second 7, and its second boot from second 80.
    let reset = RecorderHistory {
        stretches: vec![stretch(1, 0, 0, 7), stretch(2, 0, 80, 600)],
        ..RecorderHistory::default()
    };
    let headline = "Requests to volume demo have been waiting since 2027-01-15 03:12:10 UTC: kvm1 was reset or lost power at 2027-01-15 03:12:07 UTC.";

    // It is blamed whether it was declared dead after the report of the stall at second 20, or before it.
    for dead in [Record { at_ms: at(21), ..dead.clone() }, dead] {
        check(volume(true), hosts(vec![stalled.clone(), dead], reset.clone()), Verdict::CauseFound, headline);
    }

    let nothing = "No incident is recorded for volume demo: no request is known to have waited.";
    check(volume(false), hosts(Vec::new(), RecorderHistory::default()), Verdict::NothingConclusive, nothing);
}

#[test]
fn the_requested_time_selects_the_incident() {
    let late = ended_at(7200, Exit::Panicked, "", None);
    let events = vec![ended(Exit::ShutDown, ""), late];
    let facts = |at_ms| AccountFacts {
        problems: Vec::new(),
        object: web("stopped", None),
        at_ms,
        asked: (1, at(600)),
        hosts: hosts(events.clone(), RecorderHistory::default()),
    };
    assert_eq!(incident_time(&facts(None)), Some(at(7200)));
    assert_eq!(incident_time(&facts(Some(at(0)))), Some(at(19)), "people name the minute");
    assert_eq!(incident_time(&facts(Some(at(0) - 86_400_000))), None);
}

/// Builds an alarm about host 1. Its summary is its code.
fn alarm(code: Code, since: u64, ended: Option<u64>) -> KnownProblem {
    let problem = Problem::new(code, Subject::new(ObjectType::Host, 1), code.entry().word.into());
    KnownProblem { problem, alarm: Some(1), since_ms: at(since), ended_ms: ended.map(at) }
}

/// Asks about the cluster, two hours after `NIGHT`.
fn of_cluster(hosts: Vec<HostRecords>, problems: Vec<KnownProblem>, seconds: Option<u64>) -> Explanation {
    let object = Object::Cluster(Period::default());
    account(&AccountFacts { object, at_ms: seconds.map(at), asked: (2, at(7200)), hosts, problems })
}

#[test]
fn a_cause_leads_before_its_effects_and_risks_and_planned_work_never_lead() {
    use Code::*;
    let open = |code| alarm(code, 0, None);
    for (problems, seconds, end) in [
        (vec![open(BackupMissing), open(HostExposed)], None, "in that time."),
        (vec![open(HostStopped), open(CopiesMissing)], None, "in that time."),
        (vec![open(HostStopped), open(WritesBlocked)], None, "on request at 2027-01-15 03:12:00 UTC."),
        (vec![open(WritesBlocked), open(DiskFailed)], None, "UTC: disk-failed. Effect: writes-blocked."),
        (vec![open(NoQuorum), open(HostDown)], None, "UTC: host-down. Effect: no-quorum."),
        (vec![alarm(HostDown, 0, Some(30)), open(VmPending)], None, "UTC: vm-pending."),
        (vec![open(DiskSlow), alarm(HostStuck, 7000, Some(7030))], None, "UTC: disk-slow."),
        (vec![open(DiskSlow), alarm(HostStuck, 7000, None)], None, "UTC: host-stuck."),
        (vec![open(DiskSlow), alarm(HostStuck, 7000, Some(7030))], Some(0), "UTC: disk-slow."),
        (vec![open(DiskSlow)], Some(3600), "in that time."),
    ] {
        let account = of_cluster(hosts(Vec::new(), RecorderHistory::default()), problems, seconds);
        assert!(account.headline.ends_with(end), "{end} {account:#?}");
    }
}

#[test]
fn an_outage_needs_most_witnesses_and_some_seconds_or_a_start_without_a_stop() {
    let own = |seconds, happened| event(1, seconds, Clue::Host(happened));
    let start = |seconds, run| own(seconds, HostEvent::Started { run });
    let dead = |by| event(by, 8, DEAD);
    let alive = |seconds| {
        event(2, seconds, Clue::Host(HostEvent::Judged { host: HostId(1), liveness: Liveness::Alive }))
    };

    for (events, started_ms, words) in [
        (vec![dead(2), alive(40)], 0, "No incident"),
        (vec![dead(2), dead(3), alive(9)], 0, "No incident"),
        (vec![dead(2), dead(3), start(40, 1)], 9, "No incident"),
        (vec![own(7, HostEvent::Stopped), dead(2), dead(3), start(40, 2)], 9, "No incident"),
        (vec![start(0, 1), start(40, 2)], 9, "Host kvm1 lost its daemon"),
        (vec![dead(2), dead(3), alive(40)], 0, "Host kvm1 stood still for 33 s"),
        (
            vec![dead(2), dead(3), own(40, HostEvent::Continued), alive(40)],
            0,
            "suspended by a signal for 33 s",
        ),
    ] {
        let stretches = vec![stretch(1, 0, 0, 7), stretch(1, started_ms, 40, 600)];
        let account =
            of_cluster(hosts(events, RecorderHistory { stretches, ..Default::default() }), Vec::new(), None);
        assert!(account.headline.contains(words) && account.other_faults.is_empty(), "{words}: {account:#?}");
    }
}

#[test]
fn a_host_that_stood_still_does_not_date_the_crash_of_another() {
    let start = |seconds, run| event(1, seconds, Clue::Host(HostEvent::Started { run }));
    let mut hosts = hosts(vec![start(0, 1), start(42, 2)], RecorderHistory::default());
    let recorded = |stretches, silences| Some(RecorderHistory { stretches, silences, ..Default::default() });
    hosts[0].recorded = recorded(vec![stretch(1, 0, 0, 40), stretch(1, 9, 42, 600)], Vec::new());
    let silence = Silence { host: 1, since_ms: at(10), until_ms: Some(at(41)) };
    hosts[1].recorded = recorded(vec![stretch(1, 0, 0, 10), stretch(1, 0, 39, 600)], vec![silence]);
    let account = of_cluster(hosts, Vec::new(), None);
    assert!(account.headline.starts_with("Host kvm1 lost its daemon"), "{account:#?}");
}
