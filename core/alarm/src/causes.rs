//! Finds the alarm from which another one follows. A dead host also causes missing copies and a lack of failover
//! capacity, but it is one incident.

use crate::{Alarm, AlarmRegistry, Code, Health, Problem, Severity, Subject};
use alloc::vec::Vec;

/// The parts of an alarm or a problem that decide whether it follows from another one.
pub(crate) struct Fault<'a>(Code, Severity, &'a Subject);

impl<'a> From<&'a Alarm> for Fault<'a> {
    fn from(alarm: &'a Alarm) -> Self {
        Self(alarm.code, alarm.severity, &alarm.subject)
    }
}

impl<'a> From<&'a Problem> for Fault<'a> {
    fn from(problem: &'a Problem) -> Self {
        Self(problem.code, problem.severity, &problem.subject)
    }
}

/// Returns true if `effect` may be listed under `cause`. Only a critical cause stands for a critical effect, because
/// some operators see no others.
pub(crate) fn stands_for<'a>(cause: impl Into<Fault<'a>>, effect: impl Into<Fault<'a>>) -> bool {
    let Fault(cause, cause_severity, cause_subject) = cause.into();
    let Fault(effect, severity, subject) = effect.into();
    let is_on_other_host = matches!(effect, Code::VmDown | Code::VmFrozen)
        && cause_subject.object_type == subject.object_type
        && cause_subject != subject;
    let is_in_other_domain = cause == Code::DomainDown
        && matches!(effect, Code::HostDown | Code::VmDown | Code::VmFrozen)
        && subject.hosts().any(|host| cause_subject.hosts().all(|own| own != host));
    // A dead host stalls the guests of other hosts only by way of a fault that stops I/O, which has its own code.
    let is_separate_stall = matches!(
        effect,
        Code::IoWaiting | Code::VmUnresponsive | Code::TpmUnresponsive | Code::VmThawOverdue
    ) && cause.entry().health != Health::Stalled;
    (cause_severity == Severity::Critical || severity < Severity::Critical)
        && cause.explains(effect)
        && !is_on_other_host
        && !is_in_other_domain
        && !is_separate_stall
}

/// Returns the start of the chain of causes that leads to `effect`.
pub(crate) fn first_cause<'a, T>(effect: &'a T, all: impl Iterator<Item = &'a T> + Clone) -> Option<&'a T>
where
    &'a T: Into<Fault<'a>>,
{
    let cause_of = |effect: &&'a T| all.clone().find(|cause| stands_for(*cause, *effect));
    // The chain ends, because `Code::explains` has no cycles.
    core::iter::successors(cause_of(&effect), cause_of).last()
}

pub(crate) fn can_explain(alarm: &&Alarm) -> bool {
    !alarm.code.entry().explains.is_empty()
}

/// The active alarms that may explain others.
#[derive(Clone, Debug, Default)]
pub struct Causes<'a>(Vec<&'a Alarm>);

impl<'a> Causes<'a> {
    /// Examines the active alarms. An informational one is never a cause, because it would hide its effects.
    pub fn new(registry: &'a AlarmRegistry) -> Self {
        Self(
            registry
                .active()
                .filter(can_explain)
                .filter(|alarm| alarm.severity >= Severity::Warning)
                .collect(),
        )
    }

    /// Returns the ID of the alarm at the start of the chain that leads to this active alarm.
    pub fn of(&self, effect: &Alarm) -> Option<u64> {
        effect.is_active().then(|| first_cause(effect, self.0.iter().copied()))?.map(|cause| cause.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AlarmChange, ObjectType};
    use alloc::string::String;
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
            causes(&[CopiesMissing, HostDown, HaNoCapacity, ClockSkew]),
            [Some(2), None, Some(2), None]
        );
        assert_eq!(causes(&[HostDown, WritesBlocked, VmUnresponsive]), [None, Some(1), Some(1)]);
        assert_eq!(causes(&[HostStopped, WritesBlocked]), [None, None]);
        assert!(causes(&Code::ALL).contains(&None), "every chain ends");
    }

    #[test]
    fn a_dead_host_explains_only_its_own_guests() {
        let all = [(Code::HostDown, 2), (Code::VmDown, 2), (Code::VmFrozen, 3)].map(|(code, host)| Problem {
            severity: Severity::Critical,
            ..Problem::new(code, Subject::new(ObjectType::Host, host), String::new())
        });
        assert_eq!([all[1].cause_in(&all), all[2].cause_in(&all)], [Some(&all[0]), None]);
    }
}
