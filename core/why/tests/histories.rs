//! Tests with several faults and orderly stops in one history. Times are in seconds.

use holdfast_alarm::{Code, ObjectType, Problem, Severity, Subject};
use holdfast_events::{Clue, HostEvent, Liveness, StallEvent, VmEvent};
use holdfast_types::{HostId, SegmentId, VolumeId};
use holdfast_why::*;

const START: Clue = Clue::Host(HostEvent::Started { run: 2 });
const STOP: Clue = Clue::Host(HostEvent::Stopped);

/// The records of three hosts. Host 1 is asked at second 600.
struct History(AccountFacts);

impl History {
    fn new() -> Self {
        let host = |host_id| HostRecords {
            host: host_id,
            name: format!("kvm{host_id}"),
            events: Some(Vec::new()),
            disks: vec![host_id.to_string()],
            storage_device: Some("eth0".into()),
            ..HostRecords::default()
        };
        let hosts = (1..=3).map(host).collect();
        Self(AccountFacts {
            object: cluster(),
            at_ms: None,
            asked: (1, 600_000),
            hosts,
            problems: Vec::new(),
        })
    }

    fn log(mut self, host: u16, second: u64, clue: Clue) -> Self {
        let record =
            Record { at_ms: second * 1000, host, clue, message: String::new(), reason: String::new() };
        self.0.hosts[usize::from(host) - 1].events.as_mut().expect("it answers").push(record);
        self
    }

    fn unheard(mut self, host: u16, by: &[u16], since: u64, until: Option<u64>) -> Self {
        let judged = |liveness| Clue::Host(HostEvent::Judged { host: HostId(host), liveness });
        for &observer in by {
            self = self.log(observer, since, judged(Liveness::Dead));
            if let Some(until) = until {
                self = self.log(observer, until, judged(Liveness::Alive));
            }
        }
        self
    }

    fn silent(mut self, host: usize) -> Self {
        self.0.hosts[host - 1].events = None;
        self
    }

    fn alarm(self, code: Code, id: usize, since: u64, until: Option<u64>) -> Self {
        let object_type = if code == Code::DiskSlow { ObjectType::Disk } else { ObjectType::Host };
        self.alarm_about(code, Subject::new(object_type, id), since, until)
    }

    fn alarm_about(mut self, code: Code, subject: Subject, since: u64, until: Option<u64>) -> Self {
        let stopped = subject.hosts().find(|_| code == Code::HostStopped);
        let problem = Problem::new(code, subject, code.entry().word.into());
        let known = KnownProblem {
            problem,
            alarm: Some(1),
            since_ms: since * 1000,
            ended_ms: until.map(|it| it * 1000),
        };
        if let Some(host) = stopped {
            self.0.hosts[usize::from(host.0) - 1].stops.push(known.clone());
        }
        self.0.problems.push(known);
        self
    }

    /// Takes the alarm from the latest problem, as if it were too new for one.
    fn unconfirmed(mut self) -> Self {
        self.0.problems.last_mut().expect("it has a problem").alarm = None;
        self
    }

    #[track_caller]
    fn says(&self, object: Object, second: Option<u64>, words: &str) -> Explanation {
        let account = account(&AccountFacts { object, at_ms: second.map(|it| it * 1000), ..self.0.clone() });
        let headline = account.headline.replace("1970-01-01 00:", "").replace(" UTC", "");
        assert!(headline.contains(words), "{words}: {account:#?}");
        account
    }
}

fn cluster() -> Object {
    Object::Cluster(Period::default())
}

fn host(host: u16, is_up: bool) -> Object {
    Object::Host(HostNow { host, is_up, findings: Vec::new() })
}

/// Host 3 is stopped, and then host 2 falls silent. Both return, and host 2 is heard before it logs its start.
fn two_away() -> History {
    let stopped = History::new().log(3, 10, STOP).unheard(3, &[1, 2], 11, Some(52));
    stopped.unheard(2, &[1], 20, Some(49)).log(2, 50, START).log(3, 51, START)
}

#[test]
fn a_time_without_a_majority_is_a_fault_throughout_even_if_all_stops_were_planned() {
    let inside = || Object::Cluster(Period { since_ms: Some(30_000), until_ms: Some(40_000) });
    two_away().says(inside(), None, "Host kvm2 ");
    two_away().says(
        inside(),
        None,
        "from 00:20 until 00:50: kvm2 did not answer, kvm3 was stopped on request",
    );
    let planned = two_away().log(2, 19, STOP).log(1, 70, START);
    for (object, second) in [(inside(), None), (cluster(), Some(48))] {
        let account = planned.says(object, second, "until 00:50: kvm2 was stopped on request at 00:19, kvm3");
        assert_eq!((account.verdict, account.advice), (Verdict::CauseFound, Vec::new()));
    }
}

#[test]
fn the_announced_stops_of_a_silent_host_are_no_outages() {
    let twice = || History::new().unheard(3, &[1, 2], 11, Some(30)).unheard(3, &[1, 2], 40, None).silent(3);
    let planned = twice().alarm(Code::HostStopped, 3, 10, None);
    planned.says(cluster(), None, "No incident");
    planned.says(host(3, false), None, "was stopped on request at 00:40; it is still down");
    let killed = twice().alarm(Code::HostStopped, 3, 10, Some(50));
    assert!(killed.says(cluster(), None, "unreachable at 00:40; it is still silent").other_faults.is_empty());
    twice().alarm(Code::HostStopped, 3, 39, None).says(
        cluster(),
        None,
        "00:11; it came back, but does not answer now, because it is stopped on request",
    );
}

#[test]
fn the_word_of_an_isolated_host_convicts_nobody() {
    let healed = History::new().unheard(3, &[1, 2], 10, Some(40)).unheard(1, &[3], 10, Some(40));
    healed.says(host(1, true), None, "No incident");
    healed.log(3, 50, START).says(host(3, true), Some(20), "unreachable at 00:10");
    let alone = History::new().unheard(2, &[1], 10, None).unheard(3, &[1], 10, None).silent(2).silent(3);
    let account = alone.alarm(Code::HostDown, 2, 10, None).says(cluster(), None, "or kvm1 is itself cut off");
    assert!(account.advice.is_empty(), "{account:#?}");
    let was_alone = History::new().unheard(2, &[1], 10, Some(40)).unheard(3, &[1], 10, Some(40));
    was_alone.silent(2).silent(3).says(cluster(), Some(10), "kvm1 may itself have been cut off");
}

#[test]
fn a_stall_that_outlasts_its_cause_is_told_for_the_volume_and_its_vm() {
    let segment = SegmentId { volume: VolumeId(7), index: 0 };
    let history = two_away()
        .log(1, 20, Clue::Stall(StallEvent::SegmentsWait { segments: 1, volumes: vec![segment.volume] }))
        .log(2, 51, Clue::Vm { name: "web".into(), event: VmEvent::Frozen })
        .log(2, 53, Clue::Stall(StallEvent::Stalled { segment, waited_ms: 1000, report: String::new() }))
        .log(2, 54, Clue::Stall(StallEvent::Resumed { segment, report: String::new() }));
    let volume = VolumeNow { id: 7, copies: vec![(2, "2".into())], ..VolumeNow::default() };
    history.says(Object::Volume(volume), None, "until 00:54: kvm2 became unreachable");
    let vm = VmNow { name: "web".into(), volumes: vec![(7, "root".into())], ..VmNow::default() };
    history.says(
        Object::Vm(vm),
        None,
        "from 00:20 until 00:54; see `holdfast why volume:root`. Host kvm2 reported it frozen",
    );
}

#[test]
fn a_hard_fault_leads_before_slowness_and_a_passing_stall_and_hides_no_break_in() {
    let stall = History::new().unheard(2, &[1, 3], 500, Some(506));
    stall.says(cluster(), None, "Host kvm2");
    let slow = stall.alarm(Code::DiskSlow, 1, 400, None);
    slow.says(cluster(), None, "disk-slow");
    let hard = slow.alarm(Code::DiskFailed, 3, 100, None);
    hard.says(cluster(), None, "disk-failed");
    hard.says(cluster(), Some(503), "Host kvm2");
    let many = (1..=3).fold(hard, |it, id| it.alarm(Code::DiskFull, id, 200, None));
    let mut all = many.alarm(Code::HostChanged, 1, 550, None);
    all.0.problems.last_mut().expect("it has alarms").problem.severity = Severity::Critical;
    assert!(all.says(cluster(), None, "disk-full").other_faults[2].contains("host-changed"));
}

#[test]
fn a_stall_that_cost_a_host_its_guests_is_a_hard_fault() {
    let event = VmEvent::Started { host: HostId(1), failed_host: Some(HostId(2)) };
    let history = History::new().unheard(2, &[1, 3], 500, Some(509)).alarm(Code::DiskSlow, 1, 400, Some(590));
    history.log(1, 508, Clue::Vm { name: "web".into(), event }).says(cluster(), None, "Host kvm2");
}

#[test]
fn a_fault_explains_nothing_on_another_host() {
    for (cause, effect) in [(Code::HostDown, Code::VmFrozen), (Code::DiskSlow, Code::ControlWritesSlow)] {
        for (host, others) in [(2, 0), (3, 1)] {
            let history = History::new().alarm(cause, 2, 11, None).alarm(effect, host, 10, None);
            assert_eq!(history.says(cluster(), None, cause.entry().word).other_faults.len(), others);
        }
    }
}

#[test]
fn an_effect_that_is_raised_late_follows_its_cause_until_it_outlasts_the_recovery() {
    use Code::*;
    for effect in [IoWaiting, WritesBlocked, VmFrozen, VmDown, VmPending, VmUnresponsive, NoQuorum] {
        for (outage, since, until, follows) in [
            (540..590, 580, None, true),
            (540..590, 599, None, true),
            (100..150, 160, Some(260), true),
            (100..150, 180, Some(260), false),
            (500..550, 580, None, false),
            (540..590, 500, None, false),
            (100..150, 140, None, false),
            (100..150, 180, Some(590), false),
            (450..500, 590, None, false),
            (585..590, 599, None, false),
        ] {
            let history = History::new().unheard(2, &[1, 3], outage.start, Some(outage.end));
            let words = format!("{}: {}.", if follows { "Effect" } else { "" }, effect.entry().word);
            let account = history.alarm(effect, 2, since, until).says(cluster(), None, &words);
            assert_eq!(account.headline.starts_with("Host kvm2"), follows, "{account:#?}");
        }
    }
    let disk = History::new().alarm(DiskFull, 2, 500, Some(590)).alarm(IoWaiting, 2, 598, None);
    disk.says(cluster(), None, "disk-full. Effect: io-waiting");
}

/// Host 3 falls silent at second 100, is heard for a moment at seconds 140 and 190, and is silent now.
fn comes_and_goes() -> History {
    let times = [(100, Some(140)), (141, Some(190)), (191, None)];
    let history =
        times.into_iter().fold(History::new(), |it, (since, until)| it.unheard(3, &[1, 2], since, until));
    history.silent(3).alarm(Code::HostDown, 3, 101, None)
}

#[test]
fn a_fault_of_the_storage_network_explains_the_silence_of_the_hosts_on_its_paths() {
    use Code::*;
    let of_host = |id| Subject::new(ObjectType::Host, id);
    for (code, subject, explains) in [
        (MtuMismatch, of_host(3), true),
        (MtuMismatch, Subject::cluster(), true),
        (PathOneWay, Subject::path(HostId(1), HostId(3)), true),
        (AddressDuplicate, of_host(3), true),
        (PacketsLost, of_host(3), true),
        (LinkFlapping, Subject::link(HostId(3), "eth0"), true),
        (MtuMismatch, of_host(2), false),
        (PathOneWay, Subject::path(HostId(1), HostId(2)), false),
        (MtuMismatch, Subject::link(HostId(3), "lan"), false),
        (MtuMismatch, Subject::new(ObjectType::Network, "lan"), false),
        (LinkFlapping, Subject::link(HostId(3), "eth1"), false),
        (BondDegraded, Subject::link(HostId(3), "eth0"), false),
    ] {
        let history = comes_and_goes().alarm_about(code, subject, 125, None).alarm(IoWaiting, 3, 300, None);
        if !explains {
            history.says(cluster(), None, "Host kvm3 became unreachable at 01:40");
            continue;
        }
        let words = format!(
            "Alarm since 02:05: {}. Host kvm3 has been unreachable since 01:40, for this reason or because it has lost \
             its power or its daemon. It fell silent 3 times in a row, last at 03:11. Effect: io-waiting.",
            code.entry().word
        );
        for object in [cluster(), host(3, false)] {
            let account = history.says(object, None, &words);
            assert!(account.other_faults.is_empty(), "{account:#?}");
            assert_eq!(account.advice, [code.entry().advice]);
        }
    }
}

#[test]
fn an_old_network_fault_is_only_a_suspect_and_explains_no_restart() {
    let old = || History::new().alarm(Code::MtuMismatch, 3, 10, None);
    let silent = old().unheard(3, &[1, 2], 400, None).silent(3).alarm(Code::HostDown, 3, 401, None);
    let account =
        silent.says(cluster(), None, "or its network. A network fault may be the reason: mtu-mismatch.");
    assert_eq!(
        account.advice,
        [Code::MtuMismatch, Code::HostDown].map(|code| code.entry().advice.to_owned())
    );

    let returned = || old().unheard(3, &[1, 2], 400, Some(450));
    returned().says(
        cluster(),
        None,
        "at 06:40; it is up now. A network fault may be the reason: mtu-mismatch.",
    );
    for own_sign in [START, Clue::Host(HostEvent::Continued)] {
        let account = returned().log(3, 450, own_sign).says(cluster(), Some(400), "Host kvm3 ");
        assert!(account.other_faults[0].ends_with("mtu-mismatch."), "{account:#?}");
    }
    let mended = History::new().alarm(Code::MtuMismatch, 3, 380, Some(390));
    mended.unheard(3, &[1, 2], 400, None).silent(3).says(cluster(), None, "Host kvm3 became unreachable");
}

#[test]
fn the_repeated_outages_of_a_host_are_one_fault() {
    let account =
        comes_and_goes().says(cluster(), None, "unreachable at 01:40; it came back, but does not answer now");
    assert!(account.headline.contains("may have lost its power"), "{account:#?}");
    assert!(account.other_faults.is_empty(), "{account:#?}");
    let heard = History::new().unheard(3, &[1, 2], 100, Some(140)).silent(3);
    heard.says(cluster(), None, "does not answer now, although its heartbeats arrive");

    let crashes = (1..=5).fold(History::new(), |it, round| it.log(3, 100 * round, START));
    let history = crashes.alarm(Code::DiskFailing, 2, 10, None);
    let account = history.says(cluster(), None, "It had 4 more outages from 01:40 to 06:40.");
    assert!(matches!(&account.other_faults[..], [only] if only.contains("disk-failing")), "{account:#?}");

    // A busy moment must not date the failure that follows it.
    let stall = History::new().unheard(3, &[1, 2], 100, Some(104));
    stall.unheard(3, &[1, 2], 130, None).silent(3).says(
        cluster(),
        None,
        "unreachable at 02:10; it is still silent",
    );
}

#[test]
fn the_account_of_a_host_begins_with_its_most_important_fault() {
    let disk = Subject::new(ObjectType::Disk, 2);
    let first_start = Clue::Host(HostEvent::Started { run: 1 });
    let history = || {
        let others = History::new().log(2, 1, first_start.clone()).log(3, 400, START);
        others.alarm_about(Code::DiskFailed, disk.clone(), 300, None).alarm(Code::HostWithoutKvm, 2, 5, None)
    };
    let account =
        history().says(host(2, true), None, "Alarm since 05:00: disk-failed. Open alarm: host-without-kvm.");
    assert!(account.headline.starts_with("Alarm") && account.other_faults.is_empty(), "{account:#?}");

    let stopped = history().unheard(2, &[1, 3], 501, None).silent(2).alarm(Code::HostStopped, 2, 500, None);
    let account =
        stopped.says(host(2, false), None, "Host kvm2 was stopped on request at 08:21; it is still down");
    assert!(account.other_faults[0].contains("disk-failed"), "{account:#?}");
}

#[test]
fn a_broken_path_is_named_before_its_alarm_unless_a_daemon_has_just_started() {
    for (start, words) in [(580, "Current problem: path-broken"), (595, "No incident")] {
        let path = Subject::path(HostId(1), HostId(2));
        let restart = History::new().log(2, 570, STOP).log(2, start, START);
        restart.alarm_about(Code::PathBroken, path, 600, None).unconfirmed().says(cluster(), None, words);
    }
}

#[test]
fn a_fault_that_impairs_the_cluster_now_leads_before_an_outage_that_is_over() {
    use Code::*;
    for (code, has_alarm, leads) in [
        (VmUnresponsive, false, true),
        (TpmUnresponsive, false, true),
        (WritesBlocked, false, true),
        (PacketsLost, false, true),
        (PacketsLost, true, true),
        (PathBroken, false, true),
        (DiskSlow, true, true),
        (DiskSlow, false, false),
        (VmPending, false, false),
        (MtuMismatch, true, false),
    ] {
        let history = History::new().alarm(code, 2, 300, None).unheard(3, &[1, 2], 500, Some(520));
        let history = if has_alarm { history } else { history.unconfirmed() };
        let account = history.says(cluster(), None, if leads { code.entry().word } else { "Host kvm3" });
        assert_eq!(account.headline.starts_with("Host kvm3"), !leads, "{account:#?}");
        history.says(cluster(), Some(500), "Host kvm3");
    }
}

#[test]
fn the_passing_effects_of_an_orderly_restart_are_no_fault() {
    for (code, start) in [(Code::PacketsLost, 560), (Code::WritesBlocked, 595)] {
        let restart = History::new().log(2, start - 2, STOP).log(2, start, START);
        restart.alarm(code, 2, start, None).unconfirmed().says(cluster(), None, "No incident");
    }
}

/// The QEMU of `web` on host 1 has not answered since second `since`.
fn hung_guest(since: u64, until: Option<u64>) -> History {
    let mut history = History::new();
    history.0.hosts[0].guests.insert("web".into(), 200_000);
    history.alarm_about(Code::VmUnresponsive, Subject::new(ObjectType::Vm, "web"), since, until)
}

#[test]
fn a_hung_guest_belongs_to_its_host_and_follows_from_another_only_through_its_storage() {
    for until in [Some(560), None] {
        let history = || hung_guest(550, None).unheard(3, &[1, 2], 540, until);
        let account = history().says(cluster(), None, "Alarm since 09:10: vm-unresponsive.");
        assert!(!account.other_faults[0].contains("Effect"), "{account:#?}");

        let blocked = history().alarm_about(Code::WritesBlocked, Subject::cluster(), 541, None);
        assert!(blocked.says(cluster(), None, "Effect: writes-blocked").other_faults.is_empty());
    }
    hung_guest(550, None).unconfirmed().says(host(1, true), None, "Current problem: vm-unresponsive.");
    hung_guest(100, Some(150)).says(host(1, true), None, "No incident");
}

#[test]
fn a_network_fault_is_not_blamed_for_a_silence_that_did_not_begin_with_it() {
    const SILENT: &str =
        "Host kvm3 became unreachable at 08:20; it is still silent, so it has lost its power, its daemon";
    // Each case has the time of the fault, and an earlier silence that the daemon has survived.
    for (since, earlier) in [(470, None), (300, Some(460..486)), (440, Some(425..472))] {
        let mut history = History::new().alarm(Code::MtuMismatch, 3, since, None);
        if let Some(earlier) = earlier {
            history = history.unheard(3, &[1, 2], earlier.start, Some(earlier.end));
        }
        let history = history.unheard(3, &[1, 2], 500, None).silent(3).alarm(Code::HostDown, 3, 500, None);
        for object in [cluster(), host(3, false)] {
            let account = history.says(object, None, SILENT);
            assert!(
                account.headline.contains("may be the reason") && !account.headline.contains("Open alarm"),
                "{account:#?}"
            );
        }
    }
    let later = History::new().unheard(3, &[1, 2], 400, Some(420)).alarm(Code::MtuMismatch, 3, 460, None);
    assert!(later.says(cluster(), None, "mtu-mismatch").other_faults[0].ends_with("it is up now."));
}

#[test]
fn a_host_that_heard_a_majority_is_not_convicted_when_its_other_witnesses_are_silent() {
    for own_second in [99, 102] {
        let isolated = History::new().unheard(1, &[3], 100, Some(120)).unheard(2, &[3], 100, Some(120));
        let healed = isolated.unheard(3, &[1, 2], own_second, Some(120));
        let history = healed.unheard(2, &[1, 3], 500, None).silent(2).alarm(Code::HostStopped, 2, 499, None);
        for second in [None, Some(100)] {
            let account = history.says(cluster(), second, "Host kvm3 became unreachable");
            assert!(
                !account.headline.contains("majority") && account.other_faults.is_empty(),
                "{account:#?}"
            );
        }
        history.says(host(1, true), None, "No incident");
    }
}

#[test]
fn an_outage_lasts_while_only_heartbeats_get_through_and_its_reason_is_named_with_the_lost_majority() {
    for heard_again in [Some(500), None] {
        let cut = History::new().unheard(3, &[1], 400, heard_again).alarm(Code::HostDown, 3, 400, None);
        let both = cut.alarm(Code::MtuMismatch, 3, 415, None).unheard(2, &[1], 501, None).silent(2).silent(3);
        both.says(host(3, false), None, "Host kvm3 has been unreachable since 06:40, for this reason or");
        both.says(cluster(), None, "kvm3 did not answer. A network fault may be the reason: mtu-mismatch.");
    }
}

#[test]
fn a_critical_problem_names_the_orderly_stop_during_which_it_began() {
    for (stopped, until, is_named) in [(3, None, true), (2, None, false), (3, Some(450), false)] {
        let stop = History::new().alarm(Code::HostStopped, stopped, 400, until);
        let account = stop.alarm(Code::VmDown, 3, 500, None).says(cluster(), None, "08:20: vm-down.");
        assert_eq!(account.headline.contains("kvm3 was stopped on request"), is_named, "{account:#?}");
    }
}

/// Returns two rooms with the hosts 1 and 2, and 3 and 4. Host 5 is their tie-breaker.
fn two_rooms() -> History {
    let mut history = History::new();
    let host = |(host, domain): (u16, Option<&str>)| HostRecords {
        host,
        name: format!("kvm{host}"),
        events: Some(Vec::new()),
        domain: domain.map(String::from),
        is_tie_breaker: domain.is_none(),
        ..HostRecords::default()
    };
    history.0.hosts = (1..).zip([Some("a"), Some("a"), Some("b"), Some("b"), None]).map(host).collect();
    history
}

#[test]
fn a_lost_domain_is_named_first_and_the_link_is_blamed_only_if_the_tie_breaker_hears_both_rooms() {
    let lost = |by: &[u16], [third, fourth]: [Option<u64>; 2]| {
        two_rooms().unheard(3, by, 100, third).unheard(4, by, 104, fourth)
    };
    let dark = || lost(&[1, 2, 5], [None, None]).silent(3).silent(4);
    let alarm = Subject::domain("b", [3, 4].map(HostId).into_iter());
    let paths = [(1, 3), (1, 4), (2, 3), (2, 4)].map(|(a, b)| Subject::path(HostId(a), HostId(b)));
    let relayed = |paths: &[Subject]| {
        paths
            .iter()
            .fold(two_rooms(), |it, path| it.alarm_about(Code::PathBroken, path.clone(), 100, Some(300)))
    };

    let alone = |failed: u16| {
        let mut history = two_rooms().unheard(failed, &[1, 2, 3], 100, None).silent(failed.into());
        history.0.hosts[usize::from(failed) - 1].domain = Some("c".into());
        history
    };

    let down = "Failure domain b (kvm3, kvm4) has been unreachable since 01:44.";
    let over = "Failure domain b (kvm3, kvm4) was unreachable from 01:44 until 05:00.";
    for (history, words) in [
        (dark(), down),
        (dark().alarm_about(Code::DomainDown, alarm, 104, None), down),
        (lost(&[1, 2, 5], [Some(300), None]).log(3, 300, START).silent(4), over),
        (lost(&[1, 2, 5], [Some(300), Some(400)]).log(3, 300, START).log(4, 400, START), over),
        (
            lost(&[1, 2], [None, None]).silent(3).silent(4),
            "The link between the failure domains a and b is broken",
        ),
        (relayed(&paths), "The link between the failure domains a and b was broken"),
        (relayed(&paths[..3]), "Alarm from"),
        (alone(4), "Failure domain c (kvm4) has been unreachable since 01:40."),
        (alone(5), "Host kvm5"),
        (two_rooms().unheard(3, &[1, 2, 4, 5], 100, None).silent(3), "Host kvm3"),
    ] {
        let headline = history.says(cluster(), None, words).headline;
        assert!(headline.starts_with(&words[..9]), "{headline}");
    }
    dark().says(host(3, false), None, down);
}

#[test]
fn the_account_of_a_vm_names_the_domain_whose_loss_has_hit_it() {
    let of_web = |event| Clue::Vm { name: "web".into(), event };
    let start = |host, failed: Option<u16>| {
        of_web(VmEvent::Started { host: HostId(host), failed_host: failed.map(HostId) })
    };
    let running = || two_rooms().log(1, 10, start(3, None));
    let lose = |history: History, hosts: &[u16], since, until| {
        hosts.iter().fold(history, |it, host| it.unheard(*host, &[1, 2, 5], since, until))
    };
    let dark = || lose(running(), &[3, 4], 100, None).silent(3).silent(4);
    let returned = || lose(running(), &[3, 4], 100, Some(200)).log(3, 200, START).log(4, 200, START);
    let taken_over = |history: History, second| history.log(1, second, start(1, Some(3)));
    let with_domains = |mut history: History, names: [Option<&str>; 2]| {
        (2..)
            .zip(names)
            .for_each(|(at, name): (usize, _)| history.0.hosts[at].domain = name.map(String::from));
        history
    };

    let down = Some("Failure domain b (kvm3, kvm4) has been unreachable since 01:40.");
    let over = Some("Failure domain b (kvm3, kvm4) was unreachable from 01:40 until 03:20.");
    for (history, is_settled, words) in [
        (taken_over(dark(), 130), true, down),
        (dark(), false, down),
        (taken_over(returned(), 130), true, over),
        (
            with_domains(taken_over(dark(), 130), [Some("b"), Some("c")]),
            true,
            Some("Failure domain b (kvm3) has"),
        ),
        (with_domains(taken_over(dark(), 130), [None, None]), true, None),
        (taken_over(lose(returned(), &[3], 400, None), 430).silent(3), true, None),
        (returned(), true, None),
    ] {
        let vm = VmNow {
            name: "web".into(),
            state: "pending".into(),
            is_settled,
            reason: None,
            volumes: Vec::new(),
        };
        let headline = history.says(Object::Vm(vm), None, words.unwrap_or("web")).headline;
        assert_eq!(headline.contains("Failure domain"), words.is_some(), "{headline}");
    }
}

#[test]
fn only_voters_count_for_the_majority() {
    for (away, has_majority) in [([3, 4], true), ([2, 3], false)] {
        let mut history = two_rooms();
        history.0.hosts.truncate(4);
        history.0.hosts[1].domain = Some("c".into());
        history.0.hosts[3].is_vote_withheld = true;
        let others = Vec::from_iter((1..=4).filter(|host| !away.contains(host)));
        for host in away {
            history = history.unheard(host, &others, 100, None).silent(host.into());
        }

        let headline = history.says(cluster(), None, "unreachable").headline;
        for words in ["No majority of the voters", "itself cut off"] {
            assert_eq!(headline.contains(words), !has_majority, "{headline}");
        }
    }
}
