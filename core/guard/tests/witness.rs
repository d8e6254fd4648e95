//! Tests of the rules that depend on time or on a hostile host: witnesses, the journal's limits, floods and losses.

use holdfast_alarm::WitnessReport;
use holdfast_guard_core::*;
use holdfast_types::{Duration, HostId, Time, UnixSeconds};

fn at(seconds: u64) -> Time {
    Time(0) + Duration::from_secs(seconds)
}

fn record(kind: RecordKind, text: &str) -> Record {
    Record::new(kind, UnixSeconds(1), "/etc/crontab", text)
}

fn extend(journal: &mut Vec<Entry>, count: usize, record: &Record) {
    (0..count).for_each(|_| journal.push(Entry::after(journal.last(), record.clone())));
}

/// Lets a witness fetch once, and returns the number of new entries.
fn fetch(witness: &mut Witness, second: u64, journal: &[Entry]) -> usize {
    let page = journal.iter().filter(|entry| entry.number >= witness.wanted()).take(PAGE_ENTRIES);
    let reply = JournalReply::Page(page.cloned().collect());
    witness.observe(at(second), UnixSeconds(1_000_000 + second), true, reply).len()
}

fn findings(witness: &Witness) -> Vec<String> {
    let mut report = WitnessReport::default();
    witness.report(&mut report, None);
    report.stopped.into_iter().chain(report.journals).map(|(_, finding)| finding.id).collect()
}

fn new_witness() -> Witness {
    Witness::new(HostId(1), "kvm1".into(), WitnessMemory::default())
}

#[test]
fn new_hosts_displace_no_witness_and_substitutes_replace_those_that_are_down() {
    let of = |host, last, down: &[u16]| {
        let hosts = Vec::from_iter((1..=last).map(|id| (HostId(id), !down.contains(&id))));
        Vec::from_iter(witnesses_of(HostId(host), &hosts).iter().map(|it| it.0))
    };
    for last in 3..9 {
        assert_eq!([1, 2, 3].map(|host| of(host, last, &[])), [[2, 3], [1, 3], [2, 1]]);
    }
    assert_eq!([of(4, 6, &[2, 3]), of(2, 2, &[]), of(1, 1, &[])], [&[3, 2, 1, 5][..], &[1], &[1]]);
}

#[test]
fn a_guard_that_answers_only_now_and_then_counts_as_stopped() {
    let mut witness = new_witness();
    for second in (0..300).step_by(5) {
        let reply = if second % 100 == 0 { JournalReply::Page(Vec::new()) } else { JournalReply::Silent };
        witness.observe(at(second), UnixSeconds(second), true, reply);
    }
    assert_ne!(witness.undelivered(), []);
}

#[test]
fn two_witnesses_agree_on_a_silence_although_only_one_has_the_last_entry() {
    let mut journal = Vec::new();
    extend(&mut journal, 2, &record(RecordKind::Change, "changed"));
    let [first, second] = [2, 1].map(|known| {
        let mut witness = new_witness();
        fetch(&mut witness, 0, &journal[..known]);
        (1..=25)
            .for_each(|step| _ = witness.observe(at(5 * step), UnixSeconds(0), true, JournalReply::Silent));
        witness.undelivered()[0].keys.clone()
    });
    assert_eq!(first, second);
}

#[test]
fn each_silence_needs_its_own_notice() {
    let mut witness = new_witness();
    for start in [0, 130] {
        witness.observe(at(start), UnixSeconds(start), true, JournalReply::Page(Vec::new()));
        (1..=25).for_each(|step| {
            _ = witness.observe(at(start + 5 * step), UnixSeconds(0), true, JournalReply::Silent)
        });
        let notice = witness.undelivered()[0].clone();
        assert!(!witness.has_delivered(&notice.keys));
        witness.delivered(&notice);
        assert!(witness.has_delivered(&notice.keys));
    }
}

#[test]
fn an_acceptance_is_announced_once_each_time_that_it_comes_into_force() {
    let accepted = r#"{"00000000000000000000000000000000":
        {"at": 0, "path": "/", "text": "", "reason": "", "is_critical": true, "version": 1, "covers": []}}"#;
    let accepted: Accepted = serde_json::from_str(accepted).unwrap();
    let none = Accepted::new();
    let mut journal = Vec::new();
    let mut witness = new_witness();
    fetch(&mut witness, 0, &journal);
    // The guard restarts before each step. Once it finds that the entry has been dropped from its journal.
    for (list, is_dropped, notices) in
        [(&accepted, false, 1), (&accepted, true, 1), (&none, false, 1), (&accepted, false, 2)]
    {
        let records = JournalPolicy::new(if is_dropped { &[] } else { &journal })
            .follow_acceptances(UnixSeconds(1), list);
        assert_eq!(records.len(), 1);
        extend(&mut journal, 1, &records[0]);
        fetch(&mut witness, 5, &journal);
        assert_eq!(witness.undelivered().len(), notices);
    }
    assert_eq!(witness.undelivered()[0].problem.severity, holdfast_alarm::Severity::Critical);
}

#[test]
fn silence_counts_only_while_the_host_is_up_and_a_restart_does_not_reset_it() {
    let mut witness = new_witness();
    let mut during = |seconds: std::ops::Range<u64>, has_guard, reply: JournalReply| {
        seconds
            .step_by(5)
            .for_each(|it| _ = witness.observe(at(it), UnixSeconds(it), has_guard, reply.clone()));
        (findings(&witness), witness.undelivered().len())
    };
    assert_eq!(during(0..1000, false, JournalReply::Silent), (vec![], 0), "the host never had a guard");
    assert_eq!(during(1000..1100, true, JournalReply::Silent), (vec![], 0));
    assert_eq!(during(1100..9000, true, JournalReply::HostAway), (vec![], 0));
    assert_eq!(during(9000..9500, true, JournalReply::Silent), (vec!["guard-stopped-1".into()], 1));
    assert_eq!(during(9500..9501, true, JournalReply::Page(Vec::new())), (vec![], 1));
}

#[test]
fn a_shorter_forked_or_skipping_journal_is_a_rewrite_and_a_forged_page_is_silence() {
    let mut journal = Vec::new();
    let change = record(RecordKind::Change, "changed");
    extend(&mut journal, 9, &change);
    let mut forked = journal[..2].to_vec();
    extend(&mut forked, 7, &record(RecordKind::Change, "innocent"));
    let mut forged = journal[..7].to_vec();
    forged[6].record.text = "\x1b[2J".into();
    for (served, found) in
        [(&journal[2..], 0), (&journal[..4], 1), (&forked, 1), (&journal[6..], 1), (&[], 1), (&forged, 0)]
    {
        let mut witness = new_witness();
        assert_eq!(fetch(&mut witness, 0, &journal[..5]), 5);
        let kept: usize = (1..4).map(|round| fetch(&mut witness, 5 * round, served)).sum();
        assert_eq!((findings(&witness).len(), witness.undelivered().len()), (found, found));
        assert_eq!(kept == 0, served.is_empty() || served == forged, "the witness follows the new chain");
    }
}

#[test]
fn only_a_new_witness_skips_old_acceptances() {
    let mut journal = Vec::new();
    let mut witness = new_witness();
    let accept = |journal: &mut Vec<Entry>| {
        let key = Fingerprint::of(&[&journal.len().to_le_bytes()]);
        extend(
            journal,
            1,
            &record(RecordKind::Acceptance { key, is_critical: false, approval: None }, "backdated"),
        );
    };

    (0..300).for_each(|_| accept(&mut journal));
    (0..3).for_each(|round| _ = fetch(&mut witness, round, &journal));
    assert_eq!(witness.undelivered(), []);

    (0..30).for_each(|_| accept(&mut journal));
    fetch(&mut witness, 9, &journal);
    let [notice] = &witness.undelivered().to_vec()[..] else { panic!("one message has them all") };
    assert!(
        notice.problem.summary.ends_with("20 more were accepted")
            && !witness.has_delivered(&notice.keys[..1])
    );

    witness.delivered(notice);
    assert!(witness.undelivered().is_empty() && witness.has_delivered(&notice.keys[..1]));
}

#[test]
fn a_flood_of_entries_is_reported_and_taken_slowly() {
    let mut journal = Vec::new();
    let mut witness = new_witness();
    extend(&mut journal, 10_000, &record(RecordKind::Change, &"x".repeat(900)));
    let kept: usize = (0..100).map(|round| fetch(&mut witness, 5 * round, &journal)).sum();
    assert!((7000..8500).contains(&kept), "{kept}");
    assert_eq!((findings(&witness), witness.undelivered().len()), (vec!["events-lost-1".into()], 1));
}

#[test]
fn an_ordinary_user_cannot_crowd_root_out_of_the_journal() {
    let mut policy = JournalPolicy::new(&[]);
    let change = record(RecordKind::Change, "changed");
    let admitted: usize = (0..100_000).map(|_| policy.admit(at(1), 1000, change.clone()).len()).sum();
    assert!(admitted < 4000 && !policy.is_overrun(at(1)));
    assert_eq!(policy.admit(at(1), 0, change.clone()).len(), 1);
    assert!(
        policy.admit(at(3600), 1000, change)[0].text.starts_with(&format!("{} changes", 100_000 - admitted))
    );
}

/// Each case gives a host's packet counters as a function of the time in seconds. The meter must report a steady high rate
/// after 60 s, but not the traffic that a host sends in normal work.
#[test]
fn a_rate_is_a_flood_after_a_minute_and_storage_or_routing_is_none() {
    // Sample every 5 s for ten minutes, and return the second and the type of the first flood.
    let first_flood = |sent: fn(u64) -> SentCounters| {
        let mut meter = FloodMeter::default();
        (0..600)
            .step_by(5)
            .find_map(|second| Some((second, *meter.sample(at(second), sent(second)).first()?)))
    };

    fn udp(count: u64) -> SentCounters {
        SentCounters {
            requests: count,
            transmits: count,
            udp_datagrams: count,
            outbound: count,
            ..SentCounters::default()
        }
    }

    // Storage traffic is heavy, but TCP explains all of it.
    fn storage(second: u64) -> SentCounters {
        SentCounters { tcp_segments: 900_000 * second, udp_datagrams: 0, ..udp(90_000 * second) }
    }

    assert_eq!(first_flood(|second| udp(20_000 * second)), Some((60, Flood::Udp)));
    assert_eq!(first_flood(|second| udp(second / 30 * 9_000_000)), None, "bursts");
    assert_eq!(first_flood(storage), None);
    assert_eq!(
        first_flood(|seconds| SentCounters { outbound: 0, ..udp(20_000 * seconds) }),
        None,
        "loopback"
    );

    // Forwarding explains the 100,000 packets per second that exceed the storage traffic.
    assert_eq!(
        first_flood(|seconds| SentCounters {
            transmits: 190_000 * seconds,
            forwarded: 100_000 * seconds,
            ..storage(seconds)
        }),
        None
    );

    // No protocol explains 20,000 packets per second, so they come from a raw socket. Linux 6.1 has no `transmits`
    // counter.
    assert_eq!(
        first_flood(|seconds| SentCounters { transmits: 110_000 * seconds, ..storage(seconds) }),
        Some((60, Flood::Raw))
    );
    assert_eq!(
        first_flood(|seconds| SentCounters {
            requests: 20_000 * seconds,
            outbound: 20_000 * seconds,
            ..udp(0)
        }),
        Some((60, Flood::Raw)),
        "Linux 6.1"
    );
    assert_eq!(
        first_flood(|seconds| SentCounters { connections: 2000 * seconds, ..storage(seconds) }),
        Some((60, Flood::Connections))
    );
}

#[test]
fn lost_events_are_a_finding_only_while_they_last() {
    let mut losses = Losses::default();
    [0, 100, 200, 230, 260].into_iter().for_each(|second| losses.note(at(second), "events"));
    assert_eq!(losses.condition(at(260)), None);
    losses.note(at(320), "events");
    assert!(losses.condition(at(330)).is_some() && losses.condition(at(400)).is_none());
}

#[test]
fn an_unpackaged_program_is_reported_once_it_is_a_service() {
    let level = |origin, age_seconds| {
        let program = "hash".into();
        let listeners = [].into();
        Some(
            ObservedProcess { origin, program, uid: 0, age_seconds, listeners, quarantine: None }
                .fact()?
                .level,
        )
    };
    assert_eq!(
        [level(Origin::Unpackaged, 59), level(Origin::Temporary, 2), level(Origin::Interpreter, 999)],
        [None; 3]
    );
    assert_eq!(
        [level(Origin::Unpackaged, 60), level(Origin::Temporary, 3)],
        [Some(Level::Warning), Some(Level::Critical)]
    );
}
