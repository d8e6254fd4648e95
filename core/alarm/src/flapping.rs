//! Holds back the notifications about a host or link that comes and goes.
//!
//! The alarms still begin and end with their problem. Only the message about the end waits. While it waits, the
//! operators believe that the fault lasts, so its return is no news.

use crate::causes::stands_for;
use crate::{Alarm, AlarmRegistry, Severity};
use holdfast_types::UnixSeconds;

/// Time for which a fault must stay away before its end is sent.
const CALM_SECONDS: u64 = 60;
/// Replaces [`CALM_SECONDS`] for a fault that has returned before. A fault that returns and lasts this long is sent as a
/// new alarm.
const RELAPSE_SECONDS: u64 = 600;

/// Returns the other alarms about the same fault.
fn repetitions<'a>(book: &'a AlarmRegistry, alarm: &'a Alarm) -> impl Iterator<Item = &'a Alarm> {
    book.alarms
        .values()
        .map(|other| &**other)
        .filter(|other| other.id != alarm.id && other.key() == alarm.key())
}

/// Returns true if the operators have not been told that this active alarm's predecessor has ended.
pub(crate) fn is_known_relapse(book: &AlarmRegistry, alarm: &Alarm, now: UnixSeconds) -> bool {
    let is_open = |earlier: &Alarm| {
        earlier.was_sent()
            && !earlier.end_notified
            && earlier.severity >= alarm.severity
            && earlier.acknowledged_by.is_empty()
    };
    // A critical effect gets no message of its own, so the returning fault that causes it must be sent.
    let stops_vms = |effect: &Alarm| {
        effect.severity == Severity::Critical && !effect.code.may_flap() && stands_for(alarm, effect)
    };
    alarm.code.may_flap()
        && now.0.abs_diff(alarm.raised.0) < RELAPSE_SECONDS
        && repetitions(book, alarm).any(is_open)
        && !book.active().any(stops_vms)
}

/// Returns true if the fault of this ended alarm has stayed away for long enough.
pub(crate) fn is_calm(book: &AlarmRegistry, alarm: &Alarm, now: UnixSeconds) -> bool {
    if !alarm.code.may_flap() {
        return true;
    }
    let has_ended = |alarm: &Alarm, at: UnixSeconds, seconds| {
        alarm.ended.is_some_and(|ended| at.0.abs_diff(ended.0) >= seconds)
    };
    let last = repetitions(book, alarm).filter(|other| other.id > alarm.id).last().unwrap_or(alarm);
    let is_relapse = repetitions(book, last).any(|earlier| !has_ended(earlier, last.raised, RELAPSE_SECONDS));
    has_ended(last, now, if is_relapse { RELAPSE_SECONDS } else { CALM_SECONDS })
}
