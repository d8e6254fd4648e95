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

    fn alarm(mut self, code: Code, id: usize, since: u64, until: Option<u64>) -> Self {
        let object_type = if code == Code::DiskSlow { ObjectType::Disk } else { ObjectType::Host };
        let problem = Problem::new(code, Subject::new(object_type, id), code.entry().word.into());
        let known = KnownProblem {
            problem,
            alarm: Some(1),
            since_ms: since * 1000,
            ended_ms: until.map(|it| it * 1000),
        };
        self.0.hosts[id - 1].stops.extend((code == Code::HostStopped).then(|| known.clone()));
        self.0.problems.push(known);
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
    assert!(killed.says(cluster(), None, "unreachable at 00:40; it is still down").other_faults.is_empty());
    twice().alarm(Code::HostStopped, 3, 39, None).says(
        cluster(),
        None,
        "00:11; it came back, but does not answer now",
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
    let hard = slow.alarm(Code::DiskFailed, 3, 100, Some(110));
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
    let history = History::new().unheard(2, &[1, 3], 500, Some(509)).alarm(Code::DiskSlow, 1, 400, None);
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
            (100..150, 180, Some(260), true),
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
