//! Alarms, the guard's findings, and the results of background work.

use crate::Object;
use crate::entry::{Entry, Hosts, error, info, warning};
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{Code, GuardFinding, ObjectType, Problem, Severity, Subject};
use holdfast_types::HostId;

/// A problem's start or end, or an operator's response to it.
#[derive(Clone, Debug)]
pub enum AlarmEvent {
    Raised { problem: Problem },
    Ended { code: Code, subject: Subject, summary: String },
    Acknowledged { alarm: u64 },
    Muted { code: Option<Code>, seconds: u64, reason: String },
    Unmuted { mute: u64 },
    TargetSet { name: String },
    TargetDeleted { name: String },
    FindingOpened { finding: GuardFinding },
    FindingClosed { finding: GuardFinding },
    Witnessed { host: HostId, problem: Problem },
    TaskSucceeded { task: u64, work: String, of: Vec<Object> },
    TaskFailed { task: u64, work: String, of: Vec<Object>, reason: String },
    SnapshotFailed { of: Object, reason: String },
}

impl AlarmEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Raised { problem } => {
                let entry = Entry::new(problem.severity.into(), "alarm-raised", problem.summary);
                about_alarm(entry.because(problem.advice), problem.code, problem.subject)
            }
            Self::Ended { code, subject, summary } => {
                about_alarm(info("alarm-ended", format!("resolved: {summary}")), code, subject)
            }
            Self::Acknowledged { alarm } => {
                info("alarm-acknowledged", format!("alarm {alarm} was acknowledged")).about("alarm", alarm)
            }
            Self::Muted { code, seconds, reason } => {
                let which = code.as_ref().map_or("all alarms", |code| code.entry().word);
                info("alarms-muted", format!("{which} muted for {seconds} s: {reason}"))
            }
            Self::Unmuted { mute } => info("alarms-unmuted", format!("mute {mute} ended")),
            Self::TargetSet { name } => info("alarm-target-set", format!("alarm target {name} was set")),
            Self::TargetDeleted { name } => {
                info("alarm-target-deleted", format!("alarm target {name} was removed"))
            }
            Self::FindingOpened { finding } => {
                Entry::new(finding.severity.max(Severity::Warning).into(), "finding-opened", finding.text)
                    .by("guard")
                    .because(finding.advice)
                    .about("host", hosts.own())
                    .about("finding", finding.id)
            }
            Self::FindingClosed { finding } => info("finding-closed", format!("closed: {}", finding.text))
                .by("guard")
                .about("host", hosts.own())
                .about("finding", finding.id),
            Self::Witnessed { host, problem } => warning("guard-witnessed", problem.summary)
                .by("witness")
                .because(problem.advice)
                .about("host", host),
            Self::TaskSucceeded { task, work, of } => {
                let entry = info("task-succeeded", format!("task {task} succeeded: {work}"));
                of.into_iter().fold(entry, Entry::of)
            }
            Self::TaskFailed { task, work, of, reason } => {
                let entry = error("task-failed", format!("task {task} failed to {work}")).because(reason);
                of.into_iter().fold(entry, Entry::of)
            }
            Self::SnapshotFailed { of, reason } => {
                error("snapshot-failed", format!("the scheduled snapshot of {of} failed"))
                    .because(reason)
                    .of(of)
            }
        }
    }
}

/// Puts an alarm into the history of its subject.
fn about_alarm(entry: Entry, code: Code, subject: Subject) -> Entry {
    let entry = entry.by("alarms").about("code", code.entry().word).about("subject", &subject);
    match subject.object_type {
        ObjectType::Vm => entry.about("vm", subject.id),
        ObjectType::Volume => entry.about("volume", subject.id),
        ObjectType::Host => entry.about("host", subject.id),
        _ => entry,
    }
}
