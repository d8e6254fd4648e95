//! Decides when a fault of the storage network explains the silence of a host (docs/design/alarms.md#silent-hosts).
//!
//! A silent host looks the same whether it is off or cut off. The network is blamed only if its fault began together with
//! the silence. An older fault has let the host be heard, so it is only named as a suspect.

use super::{Fault, NOTICE_MS, RECOVERY_MS, Sign, TOGETHER_MS};
use crate::alarms::KnownProblem;
use crate::answer::{Explanation, format_utc};
use crate::facts::AccountFacts;
use crate::fate::{Cause, fate};
use alloc::format;
use holdfast_alarm::{Code, Problem};
use holdfast_types::HostId;

/// The problems that a running host has while it is cut off.
pub(super) const SILENCES: [Code; 3] = [Code::HostDown, Code::HostStuck, Code::NoQuorum];

/// Returns true if this problem can silence a running host.
pub(super) fn cuts_paths(facts: &AccountFacts, known: &KnownProblem) -> bool {
    let Problem { code, subject, .. } = &known.problem;
    // Every outage loses some packets. Only the loss on the paths of a running host lasts long enough for an alarm.
    let is_lasting_loss = *code == Code::PacketsLost && known.alarm.is_some();
    let storage_device = |host: HostId| facts.host(host.0)?.storage_device.as_deref();
    is_lasting_loss || code.cuts_storage_paths(subject, storage_device)
}

/// Adds the outages that a network fault has caused to its account. The most important one comes first.
pub(super) fn add_outages(facts: &AccountFacts, outages: &[&Fault], account: &mut Explanation) {
    let Some(Sign::Outage(outage)) = outages.first().map(|fault| fault.sign) else { return };
    let name = facts.name(outage.host);
    let since = format_utc(outage.event.at_ms);
    let fate = fate(facts, outage.host, outage.event.at_ms);

    account.headline += &match (fate.cause, outage.ended_ms) {
        // The ranking had no flight recorders, and this host's recorder knows better.
        (Some(cause), _) if cause != Cause::CutOff => format!(" Besides, {name} {}.", fate.text),
        (_, None) => format!(
            " Host {name} has been unreachable since {since}, for this reason or because it has lost its power or its daemon."
        ),
        (_, Some(ended)) => {
            format!(" As a result, {name} was unreachable from {since} until {}.", format_utc(ended))
        }
    };
    account.headline += &outage.describe_relapses();
    if outages.len() > 1 {
        account.headline += &format!(" There were {} outages in all.", outages.len());
    }
    account.timeline.extend(fate.claims);
}

impl Fault<'_> {
    /// Returns true if `other` concerns a host on the paths that this network fault cuts.
    fn is_on_paths_of(&self, facts: &AccountFacts, other: &Fault) -> bool {
        // A host that is cut off misses all others.
        let hits_observer = facts.is_minority_view() && self.hosts.contains(&facts.asked.0);
        let names_no_host = self.hosts.is_empty() || other.hosts.is_empty();
        hits_observer || names_no_host || self.hosts.iter().any(|host| other.hosts.contains(host))
    }

    /// Returns true if `effect` follows from this fault of the storage network.
    pub(super) fn cuts_off(&self, facts: &AccountFacts, effect: &Fault) -> bool {
        let is_outlasted = self.ended_ms.is_some() && effect.ended_ms.is_none();
        if effect.cuts_paths || is_outlasted || !self.overlaps(effect) || !self.is_on_paths_of(facts, effect)
        {
            return false;
        }

        // The checks need some rounds to confirm a fault, so they may find it well after its effect.
        let latest_ms = (effect.since_ms + RECOVERY_MS).min(effect.end_ms().saturating_add(NOTICE_MS));
        let was_found_within =
            |lead_ms| (effect.since_ms.saturating_sub(lead_ms)..=latest_ms).contains(&self.since_ms);
        match effect.sign {
            // An operator may restart a host that is cut off. A fault that was found in the silence shows that it ran.
            Sign::Outage(outage) if outage.was_interrupted => {
                was_found_within(0) && outage.covers(self.since_ms)
            }
            Sign::Outage(_) => was_found_within(NOTICE_MS),
            // The alarm `host-down` is no effect here, because its outage has the better evidence.
            Sign::Problem(_) => {
                was_found_within(TOGETHER_MS)
                    && (effect.code == Code::HostStuck || Code::HostDown.explains(effect.code))
            }
            Sign::Event(_) | Sign::NoMajority(_) => false,
        }
    }

    /// Returns a network fault that lasted throughout this outage. No such fault restarts or suspends a daemon.
    pub(super) fn suspect<'a>(&self, facts: &AccountFacts, all: &[Fault<'a>]) -> Option<&'a KnownProblem> {
        let is_silence = matches!(self.sign, Sign::Outage(outage) if !outage.was_interrupted);
        let is_suspect = |it: &&Fault| {
            let has_lasted = it.ended_ms.is_none() || it.end_ms() >= self.end_ms();
            let was_there = self.ended_ms.is_none() || it.since_ms <= self.since_ms;
            is_silence && it.cuts_paths && has_lasted && was_there && it.is_on_paths_of(facts, self)
        };
        all.iter().filter(is_suspect).find_map(Fault::problem)
    }
}

/// Names a network fault as a possible reason. Its advice comes first, because it does no harm to a host that is really off.
pub(super) fn add_suspect(suspect: Option<&KnownProblem>, account: &mut Explanation) {
    let Some(suspect) = suspect else { return };
    account.headline += &format!(" A network fault may be the reason: {}.", suspect.problem.summary);
    account.advice.splice(..0, suspect.advice());
}
