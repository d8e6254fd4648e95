//! Finds the alarm from which another one follows. A dead host also causes missing copies and a lack of failover
//! capacity, but it is one incident.

use crate::{Alarm, AlarmRegistry, Code, Severity};
use alloc::collections::BTreeMap;

/// The active alarm that explains each code.
#[derive(Clone, Debug, Default)]
pub struct Causes(BTreeMap<Code, (u64, Code)>);

impl Causes {
    /// Examines the active alarms. An informational one is never a cause, because it would hide its effects.
    pub fn new(registry: &AlarmRegistry) -> Self {
        let mut causes = BTreeMap::new();
        for cause in registry.active().filter(|alarm| alarm.severity >= Severity::Warning) {
            for effect in Code::ALL.into_iter().filter(|effect| cause.code.explains(*effect)) {
                causes.entry(effect).or_insert((cause.id, cause.code));
            }
        }
        Self(causes)
    }

    /// Returns the ID of the alarm at the start of the chain that leads to this active alarm.
    pub fn of(&self, effect: &Alarm) -> Option<u64> {
        let first = self.0.get(&effect.code).filter(|_| effect.is_active());
        // `Code::explains` has no cycles.
        core::iter::successors(first, |(_, code)| self.0.get(code)).last().map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AlarmChange, Problem, Subject};
    use alloc::{string::String, vec::Vec};
    use holdfast_types::UnixSeconds;

    fn causes(codes: &[Code]) -> Vec<Option<u64>> {
        let mut registry = AlarmRegistry::default();
        let raised =
            codes.iter().map(|code| Problem::new(*code, Subject::cluster(), String::new())).collect();
        let change =
            AlarmChange::Evaluated { raised, changed: Vec::new(), ended: Vec::new(), now: UnixSeconds(1) };
        registry.apply(change).expect("it names no entry");
        let causes = Causes::new(&registry);
        registry.active().map(|alarm| causes.of(alarm)).collect()
    }

    #[test]
    fn effects_belong_under_the_first_alarm_of_their_chain() {
        use Code::*;
        assert_eq!(
            causes(&[CopiesMissing, NodeDown, HaNoCapacity, ClockSkew]),
            [Some(2), None, Some(2), None]
        );
        assert_eq!(causes(&[NodeDown, WritesBlocked, VmUnresponsive]), [None, Some(1), Some(1)]);
        assert_eq!(causes(&[NodeStopped, WritesBlocked]), [None, None]);
        assert!(causes(&Code::ALL).contains(&None), "every chain ends");
    }
}
