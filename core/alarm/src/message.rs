//! Decides which alarm notifications to send, and when.
//!
//! Alarms raised close together share one message. An alarm that is only an effect of another alarm gets no
//! message of its own, provided that the other one is sent (docs/design/alarms.md#health).

use crate::causes::{can_explain, stands_for};
use crate::flapping::{is_calm, is_known_relapse};
use crate::{Alarm, AlarmRegistry, Health, Severity};
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;

/// Delay after the first alarm, during which further alarms are grouped into the same message.
pub const COLLECT_SECONDS: u64 = 10;
/// The grouping delay for the guard's alarms. It is short, because they have no effects to wait for, and an intruder may
/// be at work.
const GUARD_COLLECT_SECONDS: u64 = 2;
/// Time for which an ended alarm still suppresses notifications for the alarms that it caused. For example,
/// copies still need to resync after their host is back.
const EFFECT_GRACE_SECONDS: u64 = 600;
/// Time for which a message covers the critical effects that follow it. Later ones mean that things have become worse.
const INCIDENT_SECONDS: u64 = 60;
/// Interval between reminders for an unacknowledged critical alarm.
const REMIND_SECONDS: u64 = 86_400;

/// The reason for a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// New alarms were raised.
    Raised,
    /// Critical alarms from an earlier message are still unacknowledged.
    Reminder,
    /// Alarms have ended.
    Ended,
    /// A witness reports an event directly to the targets. The alarm in the message is not in the registry.
    Notice,
    /// A delivery test, without alarms.
    Test,
}

/// A notification about alarms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub kind: MessageKind,
    /// The alarms, most severe first.
    pub alarms: Vec<Alarm>,
    /// Active alarms that another alarm has caused, and that get no message of their own.
    pub effects: Vec<Alarm>,
}

impl Message {
    pub fn test() -> Message {
        Message { kind: MessageKind::Test, alarms: Vec::new(), effects: Vec::new() }
    }

    /// Returns the IDs of the alarms that are still due in `book` just as this late message reports them. Unless its delivery
    /// is recorded for them, they are sent again.
    pub fn still_due(&self, book: &AlarmRegistry, now: UnixSeconds) -> Vec<u64> {
        let due = due_messages(book, now).into_iter().flat_map(|message| message.alarms);
        due.filter(|alarm| self.alarms.contains(alarm)).map(|alarm| alarm.id).collect()
    }

    /// Drops the alarms that `newer` also reports, so that a retry of this message does not contradict `newer`. Returns
    /// false if no alarm is left.
    pub fn yield_to(&mut self, newer: &Message) -> bool {
        self.alarms
            .retain(|old| !newer.alarms.iter().any(|new| new.key() == old.key() && new.raised >= old.raised));
        !self.alarms.is_empty()
    }

    /// Returns a message about the alarms that ended before this message was delivered. [`due_messages`] omits their end,
    /// because the registry has them as never sent.
    pub fn missed_end(&self, book: &AlarmRegistry) -> Option<Message> {
        let ended = self.alarms.iter().filter(|told| told.is_active()).filter_map(|told| {
            let alarm = book.alarms.get(&told.id).filter(|alarm| alarm.raised == told.raised)?;
            (!alarm.is_active() && !alarm.was_sent()).then(|| Alarm::clone(alarm))
        });
        let alarms = Vec::from_iter(ended);
        (!alarms.is_empty()).then_some(Message { kind: MessageKind::Ended, alarms, effects: Vec::new() })
    }
}

/// The alarms that operators know of, and that can explain others.
pub(crate) struct KnownCauses<'a> {
    causes: Vec<&'a Alarm>,
    /// The unmuted alarms that stop I/O or guests, sent or not. Another fault explains a guest's stall only by way of these.
    stalls: Vec<&'a Alarm>,
    now: UnixSeconds,
}

impl<'a> KnownCauses<'a> {
    /// Collects the known causes. An informational alarm counts as known, because it stands for an operator's own action.
    pub(crate) fn new(book: &'a AlarmRegistry, now: UnixSeconds) -> Self {
        let is_known = |cause: &&Alarm| {
            cause.was_sent() || cause.severity == Severity::Info || is_known_relapse(book, cause, now)
        };
        let is_recent = |cause: &&Alarm| has_lasted_until(cause, now, EFFECT_GRACE_SECONDS);
        let is_stall = |alarm: &&Alarm| {
            alarm.code.entry().health == Health::Stalled
                && has_lasted_until(alarm, now, INCIDENT_SECONDS)
                && book.muted_until(alarm, now).is_none()
        };

        let all = book.alarms.values().map(|alarm| &**alarm).filter(can_explain);
        let causes = all.clone().filter(is_recent).filter(is_known).collect();
        Self { causes, stalls: all.filter(is_stall).collect(), now }
    }

    /// Returns true if `effect` follows from `cause`, either directly or by way of a stall.
    fn leads_to(&self, cause: &Alarm, effect: &Alarm) -> bool {
        let is_link = |stall: &&Alarm| {
            stall.ended.is_none_or(|ended| ended >= effect.raised)
                && stands_for(cause, *stall)
                && stands_for(*stall, effect)
        };
        stands_for(cause, effect) || self.stalls.iter().any(is_link)
    }

    /// Returns true if this alarm needs no message, because its cause is known.
    pub(crate) fn cover(&self, effect: &Alarm) -> bool {
        let is_same_incident = |cause: &Alarm| {
            // A reminder moves the time of the notification, but begins no incident.
            let told = cause.notified.0.clamp(cause.raised.0, cause.raised.0 + REMIND_SECONDS / 2);
            effect.worsened.unwrap_or(effect.raised).0 <= told + INCIDENT_SECONDS
                && has_lasted_until(cause, self.now, INCIDENT_SECONDS)
        };
        let covers = |cause: &&Alarm| {
            self.leads_to(cause, effect) && (effect.severity < Severity::Critical || is_same_incident(cause))
        };
        !effect.was_sent() && self.causes.iter().any(covers)
    }
}

/// Returns true if the alarm is active, or ended less than `seconds` before `now`.
fn has_lasted_until(alarm: &Alarm, now: UnixSeconds, seconds: u64) -> bool {
    alarm.ended.is_none_or(|ended| now.0.abs_diff(ended.0) < seconds)
}

/// Returns the notifications that are due at `now`.
///
/// There are up to three: for new or worsened alarms, for reminders of critical ones, and for alarms that have ended. New
/// and ended alarms first wait for `COLLECT_SECONDS` (the guard's for less), so that one incident makes one message.
pub fn due_messages(registry: &AlarmRegistry, now: UnixSeconds) -> Vec<Message> {
    let may_be_told = |alarm: &&Alarm| {
        alarm.severity >= Severity::Warning
            && alarm.acknowledged_by.is_empty()
            && registry.muted_until(alarm, now).is_none()
            && !is_known_relapse(registry, alarm, now)
    };
    // Use the absolute difference, because a wrong clock may have left a timestamp in the future.
    let has_waited = |since: UnixSeconds| now.0.abs_diff(since.0) >= COLLECT_SECONDS;

    // Set aside the alarms that follow from a known or a new cause. They get no message of their own.
    let causes = KnownCauses::new(registry, now);
    let (mut effects, uncovered): (Vec<&Alarm>, Vec<&Alarm>) =
        registry.active().filter(may_be_told).partition(|alarm| causes.cover(alarm));
    let (known, mut new): (Vec<&Alarm>, Vec<&Alarm>) =
        uncovered.into_iter().partition(|alarm| alarm.was_sent() && alarm.worsened.is_none());
    let new_causes = Vec::from_iter(new.iter().copied().filter(can_explain));
    effects.extend(new.extract_if(.., |alarm| {
        !alarm.was_sent() && new_causes.iter().any(|cause| causes.leads_to(cause, alarm))
    }));

    // Each message lists its alarms, most severe first, and the effects that they explain.
    let mut messages = Vec::new();
    let mut add = |about, alarms: Vec<&Alarm>, effects: &[&Alarm]| {
        let mut alarms: Vec<Alarm> = alarms.into_iter().cloned().collect();
        alarms.sort_by_key(|alarm| (core::cmp::Reverse(alarm.severity), alarm.id));
        let follows = |effect: &&Alarm| alarms.iter().any(|cause| causes.leads_to(cause, effect));
        let effects = effects.iter().copied().filter(follows).cloned().collect();
        messages.push(Message { kind: about, alarms, effects });
    };

    // Report the new alarms together. The guard's alarms have a waiting time of their own.
    let is_urgent =
        |alarm: &Alarm| alarm.code.is_from_guard() && now.0.abs_diff(alarm.raised.0) >= GUARD_COLLECT_SECONDS;
    if new.iter().any(|alarm| has_waited(alarm.raised)) {
        add(MessageKind::Raised, new, &effects);
    } else if new.iter().any(|alarm| is_urgent(alarm)) {
        add(MessageKind::Raised, new.into_iter().filter(|alarm| alarm.code.is_from_guard()).collect(), &[]);
    }

    // Remind the operators of the critical alarms that they already know.
    let is_due =
        |alarm: &&Alarm| alarm.severity == Severity::Critical && now.0 >= alarm.notified.0 + REMIND_SECONDS;
    let again: Vec<&Alarm> = known.into_iter().filter(is_due).collect();
    if !again.is_empty() {
        add(MessageKind::Reminder, again, &effects);
    }

    // Report the end of the alarms that were sent, once the last of these ends has waited.
    let ended = registry.alarms.values().map(|alarm| &**alarm);
    let ended: Vec<&Alarm> = ended
        .filter(|a| a.ended.is_some() && a.was_sent() && !a.end_notified && is_calm(registry, a, now))
        .collect();
    let last = ended.iter().filter_map(|alarm| alarm.ended).max();
    if last.is_some_and(has_waited) {
        add(MessageKind::Ended, ended, &[]);
    }
    messages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Code;
    use crate::{AlarmChange, Mute, ObjectType, Problem, Subject};
    use std::string::ToString;

    fn problem(code: Code, id: &str) -> Problem {
        Problem::new(code, Subject::new(ObjectType::Host, id), code.entry().title.to_string())
    }

    #[test]
    fn a_finding_of_the_guard_is_sent_without_waiting_for_other_alarms() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::CopiesMissing, "1"), problem(Code::HostChanged, "1")]);
        assert_eq!(due_messages(&book, UnixSeconds(101)), []);
        let due = due_messages(&book, UnixSeconds(100 + GUARD_COLLECT_SECONDS));
        assert_eq!(Vec::from_iter(due[0].alarms.iter().map(|alarm| alarm.code)), [Code::HostChanged]);
    }

    #[test]
    fn a_finding_that_becomes_critical_is_sent_again() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostChanged, "1")]);
        book.apply(AlarmChange::Notified { alarms: [1].into(), now: UnixSeconds(103) }).unwrap();
        let changed =
            [(1, Problem { severity: Severity::Critical, ..problem(Code::HostChanged, "1") })].into();
        let raised = Vec::new();
        let ended = Vec::new();
        let now = UnixSeconds(200);
        book.apply(AlarmChange::Evaluated { raised, changed, ended, now }).unwrap();
        assert_eq!(due_messages(&book, now)[0].kind, MessageKind::Raised);
    }

    fn raise(book: &mut AlarmRegistry, now: u64, problems: &[Problem]) {
        let changed = Vec::new();
        let ended = Vec::new();
        let change =
            AlarmChange::Evaluated { raised: problems.to_vec(), changed, ended, now: UnixSeconds(now) };
        assert_eq!(book.apply(change), Ok(true));
    }

    fn end(book: &mut AlarmRegistry, now: u64) {
        let ended = book.active().map(|alarm| alarm.id).collect();
        let change =
            AlarmChange::Evaluated { raised: Vec::new(), changed: Vec::new(), ended, now: UnixSeconds(now) };
        assert_eq!(book.apply(change), Ok(true));
    }

    /// Delivers the due messages for each second in the range. Returns each message's kind, alarm codes and
    /// number of effects.
    fn deliver(
        book: &mut AlarmRegistry,
        seconds: core::ops::Range<u64>,
    ) -> Vec<(MessageKind, Vec<Code>, usize)> {
        let mut told = Vec::new();
        for now in seconds.map(UnixSeconds) {
            for message in due_messages(book, now) {
                let alarms = message.alarms.iter().map(|alarm| alarm.id).collect();
                assert_eq!(book.apply(AlarmChange::Notified { alarms, now }), Ok(true));
                let codes = message.alarms.iter().map(|alarm| alarm.code).collect();
                told.push((message.kind, codes, message.effects.len()));
            }
        }
        told
    }

    #[test]
    fn an_incident_is_one_message_and_one_more_when_it_is_over() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostDown, "2")]);
        raise(&mut book, 105, &[problem(Code::CopiesMissing, ""), problem(Code::WritesBlocked, "")]);
        assert_eq!(deliver(&mut book, 100..400), [(MessageKind::Raised, Vec::from([Code::HostDown]), 2)]);
        end(&mut book, 500);
        assert_eq!(deliver(&mut book, 500..2000), [(MessageKind::Ended, Vec::from([Code::HostDown]), 0)]);
    }

    #[test]
    fn a_clock_that_is_set_back_neither_delays_nor_repeats_a_message() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 5000, &[problem(Code::HostDown, "2")]);
        assert_eq!(deliver(&mut book, 5000..5100), [(MessageKind::Raised, Vec::from([Code::HostDown]), 0)]);
        end(&mut book, 1000);
        assert_eq!(deliver(&mut book, 1000..2000), [(MessageKind::Ended, Vec::from([Code::HostDown]), 0)]);
        raise(&mut book, 5000, &[problem(Code::HostDown, "3")]);
        assert_eq!(deliver(&mut book, 2000..3000), [(MessageKind::Raised, Vec::from([Code::HostDown]), 0)]);
    }

    /// Returns the messages about a fault that is present and absent in turn, for these numbers of seconds.
    fn flap(code: Code, phases: &[u64]) -> Vec<MessageKind> {
        let mut debouncer = crate::Debouncer::default();
        let mut book = AlarmRegistry::default();
        let seconds =
            phases.iter().enumerate().flat_map(|(n, seconds)| (0..*seconds).map(move |_| n % 2 == 0));
        let mut told = Vec::new();
        for (now, is_wrong) in (1..).zip(seconds) {
            let problems = Vec::from_iter(is_wrong.then(|| problem(code, "2")));
            if let Some(change) = debouncer.evaluate(UnixSeconds(now), &problems, &book) {
                book.apply(change).unwrap();
            }
            told.extend(deliver(&mut book, now..now + 1).into_iter().map(|(kind, ..)| kind));
        }
        told
    }

    #[test]
    fn a_host_or_link_that_comes_and_goes_sends_one_message() {
        use MessageKind::{Ended, Raised};
        for code in [Code::HostDown, Code::BondDegraded] {
            assert_eq!(flap(code, &[45; 40]), [Raised]);
            assert_eq!(flap(code, &[45, 45, 45, 300, 45, 700]), [Raised, Ended]);
            assert_eq!(
                flap(code, &[200; 20]),
                [Raised, Ended, Raised],
                "only the second failure shows a slow rhythm"
            );
            assert_eq!(flap(code, &[45, 45, 700]), [Raised, Raised], "a relapse that lasts is news");
        }
    }

    #[test]
    fn a_relapse_that_blocks_writes_is_sent_at_once() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostDown, "2")]);
        assert_eq!(deliver(&mut book, 100..150).len(), 1);
        let raised = Vec::new();
        let changed = Vec::new();
        let now = UnixSeconds(150);
        book.apply(AlarmChange::Evaluated { raised, changed, ended: [1].into(), now }).unwrap();
        raise(&mut book, 180, &[problem(Code::HostDown, "2")]);
        assert_eq!(deliver(&mut book, 180..250), []);
        raise(&mut book, 250, &[problem(Code::WritesBlocked, "web")]);
        assert_eq!(deliver(&mut book, 250..251), [(MessageKind::Raised, Vec::from([Code::HostDown]), 1)]);
    }

    #[test]
    fn a_planned_restart_sends_no_notification() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostStopped, "2"), problem(Code::CopiesMissing, "")]);
        assert_eq!(deliver(&mut book, 100..400), []);
        let stopped = book.active().find(|alarm| alarm.code == Code::HostStopped).map(|alarm| alarm.id);
        let ended = stopped.into_iter().collect();
        let change =
            AlarmChange::Evaluated { raised: Vec::new(), changed: Vec::new(), ended, now: UnixSeconds(400) };
        assert_eq!(book.apply(change), Ok(true));
        assert_eq!(deliver(&mut book, 400..900), [], "its copies catch up");
        assert_eq!(
            deliver(&mut book, 900..1100),
            [(MessageKind::Raised, Vec::from([Code::CopiesMissing]), 0)]
        );
    }

    #[test]
    fn only_a_critical_alarm_that_was_sent_stands_for_a_critical_one() {
        for cause in Code::ALL {
            for effect in Code::ALL
                .into_iter()
                .filter(|code| cause.explains(*code) && code.entry().severity == Severity::Critical)
            {
                for is_acknowledged in [false, true] {
                    let mut book = AlarmRegistry::default();
                    raise(&mut book, 100, &[problem(cause, "2"), problem(effect, "")]);
                    if is_acknowledged {
                        book.apply(AlarmChange::Acknowledge {
                            alarm: 1,
                            who: "ops".into(),
                            now: UnixSeconds(100),
                        })
                        .unwrap();
                    }

                    let told = deliver(&mut book, 100..120);
                    assert!(
                        told.len() == 1 && told[0].1[0].entry().severity == Severity::Critical,
                        "{cause:?}, {effect:?}: {told:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_host_does_not_stand_for_the_guests_of_another() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostDown, "2"), problem(Code::VmDown, "2")]);
        assert_eq!(deliver(&mut book, 100..120), [(MessageKind::Raised, Vec::from([Code::HostDown]), 1)]);
        raise(&mut book, 120, &[problem(Code::VmFrozen, "4")]);
        assert_eq!(deliver(&mut book, 120..140), [(MessageKind::Raised, Vec::from([Code::VmFrozen]), 0)]);
    }

    const STALLS: [Code; 4] =
        [Code::IoWaiting, Code::VmUnresponsive, Code::TpmUnresponsive, Code::VmThawOverdue];

    #[test]
    fn a_stall_that_follows_from_a_dead_host_by_way_of_blocked_writes_is_the_same_incident() {
        for (stall, (at, effects)) in STALLS.into_iter().flat_map(|it| [(it, (105, 2)), (it, (120, 1))]) {
            let mut book = AlarmRegistry::default();
            raise(&mut book, 100, &[problem(Code::HostDown, "2"), problem(Code::WritesBlocked, "")]);
            let mut told = deliver(&mut book, 100..at);

            raise(&mut book, at, &[problem(stall, "")]);
            told.extend(deliver(&mut book, at..400));
            assert_eq!(told, [(MessageKind::Raised, Vec::from([Code::HostDown]), effects)], "{stall:?}");
        }
    }

    #[test]
    fn blocked_writes_that_are_muted_or_over_hide_no_stall() {
        for is_muted in [true, false] {
            let mut book = AlarmRegistry::default();
            raise(&mut book, 100, &[problem(Code::HostDown, "2"), problem(Code::WritesBlocked, "")]);
            let change = match is_muted {
                true => AlarmChange::Mute(Mute {
                    id: 0,
                    code: Some(Code::WritesBlocked),
                    subject: None,
                    until: UnixSeconds(1000),
                    reason: "a test volume".into(),
                    actor: "ops".into(),
                }),
                false => AlarmChange::Evaluated {
                    raised: Vec::new(),
                    changed: Vec::new(),
                    ended: [2].into(),
                    now: UnixSeconds(105),
                },
            };
            assert_eq!(book.apply(change), Ok(true));
            deliver(&mut book, 105..120);

            raise(&mut book, 120, &[problem(Code::IoWaiting, "")]);
            let told = deliver(&mut book, 120..140);
            assert_eq!(told, [(MessageKind::Raised, Vec::from([Code::IoWaiting]), 0)], "{is_muted}");
        }
    }

    #[test]
    fn a_reminder_hides_no_new_critical_effect() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostDown, "2"), problem(Code::VmDown, "2")]);
        deliver(&mut book, 100..120);
        let day = 110 + REMIND_SECONDS;
        assert_eq!(
            deliver(&mut book, day..day + 20),
            [(MessageKind::Reminder, Vec::from([Code::HostDown]), 1)]
        );

        raise(&mut book, day + 20, &[problem(Code::WritesBlocked, "")]);
        let told = deliver(&mut book, day + 20..day + 100);
        assert_eq!(told, [(MessageKind::Raised, Vec::from([Code::WritesBlocked]), 0)]);
    }

    #[test]
    fn an_unrelated_hung_guest_makes_no_relapse_news() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostDown, "2")]);
        deliver(&mut book, 100..150);
        end(&mut book, 150);

        raise(&mut book, 160, &[problem(Code::VmUnresponsive, "")]);
        raise(&mut book, 160, &[problem(Code::HostDown, "2")]);
        let told = deliver(&mut book, 160..250);
        assert_eq!(told, [(MessageKind::Raised, Vec::from([Code::VmUnresponsive]), 0)]);
    }

    #[test]
    fn a_guest_that_stalls_just_after_a_host_has_died_is_sent() {
        for stall in STALLS {
            let mut book = AlarmRegistry::default();
            raise(&mut book, 100, &[problem(Code::HostDown, "2")]);
            deliver(&mut book, 100..120);

            raise(&mut book, 120, &[problem(stall, "")]);
            assert_eq!(deliver(&mut book, 120..140), [(MessageKind::Raised, Vec::from([stall]), 0)]);
        }
    }

    #[test]
    fn a_late_critical_effect_and_its_spread_are_sent() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostDown, "2")]);
        assert_eq!(deliver(&mut book, 100..400).len(), 1);
        let blocked = |volumes| problem(Code::WritesBlocked, "").affecting(volumes);
        raise(&mut book, 400, &[blocked(2)]);
        assert_eq!(
            deliver(&mut book, 400..500),
            [(MessageKind::Raised, Vec::from([Code::WritesBlocked]), 0)]
        );
        for (at, volumes, messages) in [(500, 1, 0), (600, 2, 0), (700, 3, 1)] {
            let raised = Vec::new();
            let changed = [(2, blocked(volumes))].into();
            let ended = Vec::new();
            book.apply(AlarmChange::Evaluated { raised, changed, ended, now: UnixSeconds(at) }).unwrap();
            assert_eq!(deliver(&mut book, at..at + 100).len(), messages, "{volumes} volumes");
        }
    }

    #[test]
    fn a_late_message_is_followed_by_its_end_and_never_follows_newer_news() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostDown, "2"), problem(Code::HostDown, "3")]);
        let mut late = due_messages(&book, UnixSeconds(110)).remove(0);
        assert_eq!(late.missed_end(&book), None);
        assert_eq!(late.still_due(&book, UnixSeconds(150)), [1, 2]);
        end(&mut book, 200);
        assert!(late.still_due(&book, UnixSeconds(250)).is_empty());
        let mut ended = late.missed_end(&book).unwrap();
        assert_eq!((ended.kind, ended.missed_end(&book)), (MessageKind::Ended, None));
        assert!(!late.yield_to(&ended));

        raise(&mut book, 300, &[problem(Code::HostDown, "2")]);
        let mut again = due_messages(&book, UnixSeconds(310)).remove(0);
        assert!(again.yield_to(&ended) && ended.yield_to(&again));
        assert_eq!(Vec::from_iter(ended.alarms.iter().map(|alarm| &alarm.subject.id)), ["3"]);
    }

    #[test]
    fn a_mute_expires_and_an_acknowledged_alarm_gets_no_reminder() {
        let mut book = AlarmRegistry::default();
        raise(&mut book, 100, &[problem(Code::HostDown, "2")]);
        let mute = Mute {
            id: 0,
            code: Some(Code::HostDown),
            subject: None,
            until: UnixSeconds(1000),
            reason: "a new power supply".into(),
            actor: "ops".into(),
        };

        assert_eq!(book.apply(AlarmChange::Mute(mute.clone())), Ok(true));
        assert_eq!(book.apply(AlarmChange::Mute(mute)), Ok(false), "a repeat");
        assert_eq!(deliver(&mut book, 100..1000), []);
        assert_eq!(deliver(&mut book, 1000..1100).len(), 1);

        assert_eq!(
            deliver(&mut book, 87_000..88_000),
            [(MessageKind::Reminder, Vec::from([Code::HostDown]), 0)]
        );

        let alarm = book.active().next().map_or(0, |alarm| alarm.id);
        let who = "ops".to_string();
        assert_eq!(book.apply(AlarmChange::Acknowledge { alarm, who, now: UnixSeconds(88_000) }), Ok(true));
        assert_eq!(deliver(&mut book, 180_000..181_000), []);
    }
}
