//! Signs of a break-in that take more than one line: a guessed password, and an open finding of the guard.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_evidence::civil::{DAY_SECONDS, MICROS};

use super::Draft;
use crate::collect::GUARD_JOURNAL;
use crate::facts::Fact;
use crate::rules::{FactRole, Severity};
use crate::words::Localised;

/// Minimum number of wrong passwords before a login. A person who mistypes needs fewer.
const MIN_GUESSES: u64 = 10;
/// Maximum time from the last wrong password to the login.
const GUESS_PERIOD: i64 = DAY_SECONDS * MICROS;

/// Adds the guessed logins. Removes the findings that an operator has accepted, and the facts that only this step
/// needs.
pub fn review(facts: &mut Vec<Fact>) {
    // Any user can write such a line to syslog.
    facts.retain(|fact| {
        let proof = &fact.evidence[0];
        !fact.rule.starts_with("guard.")
            || proof.file_name() == GUARD_JOURNAL && !proof.file.contains("var/log/")
    });

    let guessed = guessed_logins(facts);

    // Replay the operator's decisions in order, because a later one may withdraw an acceptance.
    let mut accepted = BTreeSet::new();
    let mut decisions = Vec::from_iter(facts.iter().filter(|fact| fact.rule == "guard.acceptance"));
    decisions.sort_by_key(|fact| (fact.start, fact.evidence[0].line));
    let key = |fact: &Fact| (fact.host.clone(), fact.fields.get("id").cloned());
    for decision in decisions {
        _ = if decision.fields.contains_key("undone") {
            accepted.remove(&key(decision))
        } else {
            accepted.insert(key(decision))
        };
    }

    facts.retain(|fact| match fact.rule.as_str() {
        "guard.finding" | "guard.link-raised" => !accepted.contains(&key(fact)),
        "ssh.wrong-password" | "ssh.password-login" => false,
        _ => true,
    });
    facts.extend(guessed);
}

/// Removes the guard's findings that date from long before `now`. The guard's journal does not say when a finding has
/// ended.
pub fn drop_old_findings(facts: &mut Vec<Fact>, now: Option<i64>) {
    const MAX_AGE: i64 = 30 * DAY_SECONDS * MICROS;
    facts.retain(|fact| {
        fact.rule != "guard.finding" || fact.end.zip(now).is_none_or(|(at, now)| now - at <= MAX_AGE)
    });
}

/// Returns true if a run of wrong passwords led up to a login. Without times, the order of the lines decides.
fn came_shortly_before(failures: &Fact, login: &Fact) -> bool {
    match (failures.start.zip(failures.end), login.start) {
        (Some((first, last)), Some(at)) => first <= at && at - last <= GUESS_PERIOD,
        _ => failures.evidence[0].line < login.evidence[0].line,
    }
}

/// Returns how many wrong passwords of a run preceded a login. A run records only its first and last time, so its failures
/// are assumed to be evenly spread.
fn count_until(failures: &Fact, login: &Fact) -> u64 {
    match (failures.start.zip(failures.end), login.start) {
        (Some((first, last)), Some(at)) if at < last => {
            (failures.count as f64 * (at - first) as f64 / (last - first) as f64) as u64
        }
        _ => failures.count,
    }
}

/// Returns a fact for each first login from an address that had just sent many wrong passwords.
fn guessed_logins(facts: &[Fact]) -> Vec<Fact> {
    let mut failures: BTreeMap<_, Vec<&Fact>> = BTreeMap::new();
    for fact in facts.iter().filter(|fact| fact.rule == "ssh.wrong-password") {
        failures.entry((&fact.host, fact.fields.get("addr"))).or_default().push(fact);
    }

    let as_guessed = |login: &Fact| {
        let user = login.fields.get("user")?;
        let address = login.fields.get("addr")?;
        let from_address = failures.get(&(&login.host, Some(address)))?.iter().copied();
        let before = Vec::from_iter(from_address.filter(|failures| came_shortly_before(failures, login)));
        let guesses: u64 = before.iter().map(|failures| count_until(failures, login)).sum();
        if guesses < MIN_GUESSES {
            return None;
        }

        let draft = Draft {
            rule: "ssh.guessed-login",
            host: &login.host,
            start: login.start,
            end: login.start,
            severity: Severity::Critical,
            role: FactRole::Trigger,
            title: Localised::new(
                "{user} logged in from {addr}, which sent {n} wrong passwords",
                &[("user", user), ("addr", address), ("n", &guesses)],
            ),
            evidence: vec![login.evidence[0].clone(), before[0].evidence[0].clone()],
            fields: login.fields.clone(),
        };
        Some(draft.fact())
    };

    // Somebody who has logged in from an address before knows the password.
    let mut logins = Vec::from_iter(facts.iter().filter(|fact| fact.rule == "ssh.password-login"));
    let mut known = BTreeSet::new();
    logins.sort_by_key(|login| login.start);
    logins
        .into_iter()
        .filter(|login| known.insert((&login.host, &login.fields)))
        .filter_map(as_guessed)
        .collect()
}
