//! The messages that a target has yet to take, and the times of their retries.
//!
//! A target counts as failing while a message waits for it. If a mail server has refused only some recipients, the message
//! waits for those alone, so the others get it once. The outbox is in memory, and does not pass to the next leader.

use crate::{AlarmRegistry, DeliveryMethod, Message};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_types::{Duration, Time};
use serde::{Deserialize, Serialize};

/// Delay before the first retry of a message. It doubles after each failure.
const RETRY_DELAY: Duration = Duration::from_secs(15);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);
/// Maximum number of waiting messages for one target. The newest ones stay.
const MAX_WAITING: usize = 100;

/// The result of one attempt to send a message to one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    Accepted,
    /// A mail server has taken the message for some recipients, and refused the others.
    Partial {
        reason: String,
        refused: Vec<RefusedRecipient>,
    },
    /// Nobody is known to have the message.
    Failed {
        reason: String,
    },
}

/// A recipient for whom a mail server has not taken a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedRecipient {
    pub address: String,
    /// True for a reply such as "user unknown", and false for one such as "try again later".
    pub is_permanent: bool,
}

impl Delivery {
    /// Returns true if at least one recipient has the message.
    pub fn has_arrived(&self) -> bool {
        !matches!(self, Delivery::Failed { .. })
    }

    /// Returns why somebody lacks the message. The text is short and printable, and has no secrets.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Delivery::Accepted => None,
            Delivery::Partial { reason, .. } | Delivery::Failed { reason } => Some(reason),
        }
    }

    /// Returns the recipients who lack a message that the others have.
    pub fn refused(&self) -> Option<Vec<String>> {
        let Delivery::Partial { refused, .. } = self else { return None };
        Some(refused.iter().map(|it| it.address.clone()).collect())
    }
}

/// A message that waits for a retry.
#[derive(Clone, Debug)]
pub struct Waiting {
    id: u64,
    pub target: String,
    pub message: Message,
    /// The only recipients who lack the message. `None` means the whole target.
    pub recipients: Option<Vec<String>>,
    reason: String,
    delay: Duration,
    due: Time,
}

/// The waiting messages of all targets, oldest first.
#[derive(Debug, Default)]
pub struct Outbox {
    waiting: Vec<Waiting>,
    last_id: u64,
}

impl Outbox {
    /// Records the first attempt to send a message.
    pub fn sent(&mut self, now: Time, target: &str, message: Message, delivery: &Delivery) {
        self.waiting.retain_mut(|late| late.target != target || late.message.yield_to(&message));
        let Some(reason) = delivery.reason() else { return };

        // Only the newest message waits for an unknown recipient. A server may ban a client that keeps trying such addresses.
        if let Delivery::Partial { refused, .. } = delivery {
            let is_gone =
                |address: &String| refused.iter().any(|it| it.is_permanent && it.address == *address);
            self.drop_recipients(|name, address| name == target && is_gone(address));
        }

        let same_target = self.waiting.iter().enumerate().filter(|(_, late)| late.target == target);
        if let Some(oldest) = same_target.map(|(at, _)| at).nth_back(MAX_WAITING - 1) {
            self.waiting.remove(oldest);
        }

        self.last_id += 1;
        self.waiting.push(Waiting {
            id: self.last_id,
            target: target.into(),
            message,
            recipients: delivery.refused(),
            reason: reason.into(),
            delay: RETRY_DELAY,
            due: now + RETRY_DELAY,
        });
    }

    /// Records a test message. If it has arrived, the target works again, so its waiting messages are due at once.
    pub fn tested(&mut self, now: Time, target: &str, delivery: &Delivery) {
        if delivery.has_arrived() {
            self.waiting.iter_mut().filter(|late| late.target == target).for_each(|late| late.due = now);
        }
        self.sent(now, target, Message::test(), delivery);
    }

    /// Records a further attempt to send a message that [`Self::due`] has returned.
    pub fn retried(&mut self, now: Time, retry: &Waiting, delivery: &Delivery) {
        let Some(at) = self.waiting.iter().position(|late| late.id == retry.id) else { return };
        let Some(reason) = delivery.reason() else {
            self.waiting.remove(at);
            return;
        };

        let late = &mut self.waiting[at];
        late.recipients = delivery.refused().or(late.recipients.take());
        late.reason = reason.into();
        late.delay = (late.delay + late.delay).min(MAX_RETRY_DELAY);
        late.due = now + late.delay;
    }

    /// Drops the messages for the targets and recipients that `registry` no longer has.
    pub fn drop_removed(&mut self, registry: &AlarmRegistry) {
        self.waiting.retain(|late| registry.targets.contains_key(&late.target));
        self.drop_recipients(|target, address| {
            !matches!(&registry.targets[target].kind, DeliveryMethod::Mail { to, .. } if to.contains(address))
        });
    }

    pub fn clear(&mut self) {
        self.waiting.clear();
    }

    /// Returns the oldest message whose retry is due.
    pub fn due(&self, now: Time) -> Option<Waiting> {
        self.waiting.iter().find(|late| late.due <= now).cloned()
    }

    pub fn holds(&self, target: &str, message: &Message) -> bool {
        self.waiting.iter().any(|late| late.target == target && late.message == *message)
    }

    /// Returns the failing targets by name, each with the reason why its newest message waits.
    pub fn failures(&self) -> BTreeMap<String, String> {
        let mut failures = BTreeMap::new();
        for late in &self.waiting {
            failures.insert(late.target.clone(), late.reason.clone());
        }
        failures
    }

    /// Stops waiting for the refused recipients that `is_dropped` selects by their target and their address.
    fn drop_recipients(&mut self, is_dropped: impl Fn(&str, &String) -> bool) {
        self.waiting.retain_mut(|late| {
            let Some(recipients) = &mut late.recipients else { return true };
            recipients.retain(|address| !is_dropped(&late.target, address));
            !recipients.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Alarm, Code, MessageKind, NotificationTarget, ObjectType, Problem, Severity, Subject};
    use holdfast_types::UnixSeconds;

    fn at(seconds: u64) -> Time {
        Time(0) + Duration::from_secs(seconds)
    }

    fn host_down(host: u64) -> Message {
        let problem = Problem::new(Code::HostDown, Subject::new(ObjectType::Host, host), "down".into());
        let alarms = [Alarm::new(host, problem, UnixSeconds(1))].into();
        Message { kind: MessageKind::Raised, alarms, effects: Vec::new() }
    }

    fn failed() -> Delivery {
        Delivery::Failed { reason: "no route".into() }
    }

    fn refusing(addresses: &[&str], is_permanent: bool) -> Delivery {
        let refused = addresses.iter().map(|&it| RefusedRecipient { address: it.into(), is_permanent });
        Delivery::Partial { reason: "refused".into(), refused: refused.collect() }
    }

    #[test]
    fn a_failed_message_is_retried_less_and_less_often_until_it_arrives() {
        let mut outbox = Outbox::default();
        outbox.sent(at(0), "night", host_down(1), &failed());

        let mut attempts = Vec::new();
        for second in 0..12_000 {
            if let Some(retry) = outbox.due(at(second)) {
                outbox.retried(at(second), &retry, &failed());
                attempts.push(second);
            }
        }
        assert_eq!(attempts, [15, 45, 105, 225, 465, 945, 1905, 3825, 7425, 11_025]);
        assert_eq!(outbox.failures()["night"], "no route");

        outbox.retried(Time::NEVER, &outbox.due(Time::NEVER).unwrap(), &Delivery::Accepted);
        assert!(outbox.failures().is_empty());
    }

    #[test]
    fn a_retry_goes_only_to_the_recipients_who_lack_the_message() {
        let mut outbox = Outbox::default();
        outbox.sent(at(0), "night", host_down(1), &failed());

        for (second, delivery, lacking) in [
            (100, refusing(&["a@x", "b@x"], false), ["a@x", "b@x"].as_slice()),
            (200, failed(), &["a@x", "b@x"]),
            (300, refusing(&["b@x"], true), &["b@x"]),
        ] {
            outbox.retried(at(second), &outbox.due(at(second)).unwrap(), &delivery);
            assert_eq!(outbox.due(Time::NEVER).unwrap().recipients.unwrap(), lacking);
        }
    }

    #[test]
    fn only_the_newest_message_waits_for_an_unknown_recipient() {
        for (delivery, kept) in
            [(refusing(&["a@x"], true), 1), (refusing(&["a@x"], false), MAX_WAITING), (failed(), MAX_WAITING)]
        {
            let mut outbox = Outbox::default();
            (1..=200).for_each(|host| outbox.sent(at(0), "night", host_down(host), &delivery));
            assert_eq!(outbox.waiting.len(), kept);
            assert!(outbox.holds("night", &host_down(200)));
        }
    }

    #[test]
    fn a_target_stops_failing_when_it_or_its_refused_recipient_is_removed() {
        let mut outbox = Outbox::default();
        outbox.sent(at(0), "night", host_down(1), &refusing(&["b@x"], true));
        outbox.sent(at(0), "removed", host_down(1), &failed());

        for (to, failing) in [("b@x", 1), ("a@x", 0)] {
            let [server, user, password, from] = [""; 4].map(String::from);
            let kind = DeliveryMethod::Mail { server, user, password, from, to: [to.into()].into() };
            let target = NotificationTarget { name: "night".into(), kind, min_severity: Severity::Info };
            let targets = [("night".into(), target.into())].into();
            outbox.drop_removed(&AlarmRegistry { targets, ..AlarmRegistry::default() });
            assert_eq!(outbox.failures().len(), failing);
        }
    }

    #[test]
    fn a_failed_test_counts_until_any_message_arrives_and_a_passed_one_hastens_the_retries() {
        let mut outbox = Outbox::default();
        outbox.tested(at(0), "night", &failed());
        assert_eq!(outbox.due(at(15)).unwrap().message, Message::test());
        outbox.sent(at(1), "night", host_down(1), &Delivery::Accepted);
        assert!(outbox.failures().is_empty());

        outbox.sent(at(2), "night", host_down(2), &failed());
        outbox.tested(at(3), "night", &failed());
        assert!(outbox.due(at(4)).is_none());
        outbox.tested(at(4), "night", &Delivery::Accepted);
        assert_eq!(outbox.due(at(4)).unwrap().message, host_down(2));
        assert!(!outbox.holds("night", &Message::test()));
    }
}
