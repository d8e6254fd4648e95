//! Adds the faults of a host's networks to an account.

use crate::answer::{Claim, Evidence, Explanation, Source, format_utc};
use crate::facts::AccountFacts;
use alloc::{format, string::String};

/// Time before and after a fault within which it may have to do with an incident.
const NEAR_MS: u64 = 600_000;
/// Maximum number of faults in an account. A flapping link leaves many.
const MAX_FAULTS: usize = 12;

/// An alarm about a network that the explained object depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkAlarm {
    pub id: u64,
    pub summary: String,
    pub since_ms: u64,
    pub ended_ms: Option<u64>,
}

/// Lists the faults near the incident, and those near the time that the user asked about.
pub(crate) fn add_faults(facts: &AccountFacts, account: &mut Explanation) {
    let (node, now_ms) = facts.asked;
    let times = [account.at_ms, facts.at_ms.or(Some(now_ms))];
    let is_near = |alarm: &&NetworkAlarm| {
        let until = alarm.ended_ms.unwrap_or(u64::MAX).saturating_add(NEAR_MS);
        times.iter().flatten().any(|at| (alarm.since_ms.saturating_sub(NEAR_MS)..=until).contains(at))
    };
    for alarm in facts.network_alarms.iter().rev().filter(is_near).take(MAX_FAULTS) {
        let until = alarm.ended_ms.map(|ms| format!(" until {}", format_utc(ms))).unwrap_or_default();
        let evidence = Evidence {
            node,
            node_name: facts.name(node),
            at_ms: alarm.since_ms,
            source: Source::Map,
            text: format!("alarm {}", alarm.id),
        };
        account
            .timeline
            .push(Claim::new(format!("Network fault{until}: {}", alarm.summary), [evidence].into()));
    }
    if facts.at_ms.is_none() && facts.network_alarms.iter().any(|alarm| alarm.ended_ms.is_none()) {
        account.headline += " Its network has a fault.";
    }
}
