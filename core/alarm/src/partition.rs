//! The alarms that a host raises by itself, because it has no quorum to update the cluster's registry.
//!
//! This host sees too little to end the leader's alarms, so it sends notifications only about its own alarms.

use crate::message::KnownCauses;
use crate::{Alarm, AlarmChange, AlarmRegistry, Debouncer, Problem};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;

/// A host's own alarms. They outlast the outage, so that a host that comes and goes is recognised.
#[derive(Debug, Default)]
pub struct PartitionAlarms {
    registry: AlarmRegistry,
    debouncer: Debouncer,
}

impl PartitionAlarms {
    pub fn registry(&self) -> &AlarmRegistry {
        &self.registry
    }

    /// Returns true if an alarm is active, or its end has yet to be sent.
    pub fn is_busy(&self) -> bool {
        self.registry
            .alarms
            .values()
            .any(|alarm| alarm.is_active() || alarm.was_sent() && !alarm.end_notified)
    }

    /// Compares the problems with this host's alarms, and returns the change that it has applied. With a quorum,
    /// alarms only end, because the leader raises the new ones.
    pub fn evaluate(
        &mut self,
        now: UnixSeconds,
        mut problems: Vec<Problem>,
        cluster: &AlarmRegistry,
        has_quorum: bool,
    ) -> Option<AlarmChange> {
        let own = &mut self.registry;
        own.targets = cluster.targets.clone();
        own.mutes = cluster.mutes.clone();
        own.last_id = own.last_id.max(cluster.last_id);
        let told = BTreeSet::from_iter(cluster.active().filter(|alarm| alarm.was_sent()).map(Alarm::key));
        own.alarms.retain(|_, alarm| !told.contains(&alarm.key()));
        let causes = KnownCauses::new(cluster, now);
        let is_handled =
            |alarm: &&Alarm| alarm.was_sent() || !alarm.acknowledged_by.is_empty() || causes.cover(alarm);
        let handled = BTreeSet::from_iter(cluster.active().filter(is_handled).map(Alarm::key));
        if has_quorum {
            own.alarms.retain(|_, alarm| alarm.was_sent() || alarm.code.may_flap());
        }
        let active = BTreeSet::from_iter(own.active().map(Alarm::key));
        problems.retain(|problem| {
            active.contains(&problem.key()) || !has_quorum && !handled.contains(&problem.key())
        });
        let change = self.debouncer.evaluate(now, &problems, own)?;
        self.apply(change.clone());
        Some(change)
    }

    /// Applies a change that was derived from [`Self::registry`], and therefore cannot fail.
    pub fn apply(&mut self, change: AlarmChange) {
        let _ = self.registry.apply(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Code, MessageKind, Subject, due_messages};

    #[test]
    fn a_host_that_is_cut_off_repeatedly_sends_one_message_and_ends_no_alarm_of_the_leader() {
        let problem = |code| Problem::new(code, Subject::cluster(), "".into());
        let mut cluster = AlarmRegistry { last_id: 1, ..AlarmRegistry::default() };
        let down =
            Alarm { notified: UnixSeconds(1), ..Alarm::new(1, problem(Code::HostDown), UnixSeconds(1)) };
        cluster.alarms.insert(1, down.into());
        let mut own = PartitionAlarms::default();
        let mut told = Vec::new();
        for now in (2..3000).map(UnixSeconds) {
            let is_cut = now.0 < 2000 && now.0 % 100 < 45;
            own.evaluate(now, Vec::from_iter(is_cut.then(|| problem(Code::NoQuorum))), &cluster, !is_cut);
            for message in due_messages(own.registry(), now) {
                own.apply(AlarmChange::Notified {
                    alarms: message.alarms.iter().map(|it| it.id).collect(),
                    now,
                });
                told.extend(message.alarms.iter().map(|alarm| (message.kind, alarm.code)));
            }
        }
        assert_eq!(told, [(MessageKind::Raised, Code::NoQuorum), (MessageKind::Ended, Code::NoQuorum)]);
        assert!(!own.is_busy());
    }
}
