//! The warning that some failure domain must not fail, although the cluster spreads over domains.

use crate::HealthFacts;
use alloc::format;
use holdfast_alarm::{Code, Problem, Severity, Subject};
use holdfast_director::promise::{Obstacle, ObstacleKind, obstacles};

/// Returns one problem for all obstacles that have no alarm of their own, and that the cluster is not mending.
pub(crate) fn broken_promise(facts: &HealthFacts<'_>) -> Option<Problem> {
    let exposure = &facts.segments.exposure;
    let needs_operator = |obstacle: &Obstacle| match obstacle.kind {
        ObstacleKind::SpreadOff
        | ObstacleKind::BrokenPath
        | ObstacleKind::PlannedStop
        | ObstacleKind::CopiesMissing
        | ObstacleKind::DiskFull
        | ObstacleKind::Capacity
        | ObstacleKind::HaDisarmed
        | ObstacleKind::ClusterShutdown => false,
        ObstacleKind::CopiesMisplaced => !exposure.is_mending,
        ObstacleKind::TooFewDomains
        | ObstacleKind::NoTieBreaker
        | ObstacleKind::HostWithoutDomain
        | ObstacleKind::Votes
        | ObstacleKind::VolumeUnspreadable
        | ObstacleKind::VmOnOneCopy
        | ObstacleKind::StrictRule
        | ObstacleKind::NeedsConfirmation => true,
    };
    let mut lasting = obstacles(facts.map, exposure, facts.voters, facts.now);
    lasting.retain(needs_operator);
    let first = lasting.iter().min_by_key(|it| it.kind == ObstacleKind::CopiesMisplaced)?;
    let what = format!("not every failure domain may fail: {}", first.text);
    let problem = Problem::new(Code::DomainUnprotected, Subject::cluster(), what).advice(&first.advice);

    // The mover pauses between its moves. Only a pause that lasts until the alarm is raised is a standstill.
    let mut alarms = facts.map.alarms.iter().flat_map(|book| book.active());
    let is_pause = first.kind == ObstacleKind::CopiesMisplaced && !alarms.any(|it| it.key() == problem.key());
    Some(if is_pause { Problem { severity: Severity::Info, ..problem } } else { problem })
}
