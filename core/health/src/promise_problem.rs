//! The warning that some failure domain must not fail, although the cluster spreads over domains.

use crate::HealthFacts;
use alloc::format;
use holdfast_alarm::{Code, Problem, Subject};
use holdfast_director::promise::{Obstacle, ObstacleKind, obstacles};

/// Returns one problem for all obstacles that have no alarm of their own, and that the cluster is not mending.
pub(crate) fn broken_promise(facts: &HealthFacts<'_>) -> Option<Problem> {
    let exposure = &facts.segments.exposure;
    let needs_operator = |obstacle: &Obstacle| match obstacle.kind {
        ObstacleKind::SpreadOff
        | ObstacleKind::CopiesMissing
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
    let first = obstacles(facts.map, exposure, facts.voters, facts.now).into_iter().find(needs_operator)?;
    let what = format!("not every failure domain may fail: {}", first.text);
    Some(Problem::new(Code::DomainUnprotected, Subject::cluster(), what).advice(first.advice))
}
