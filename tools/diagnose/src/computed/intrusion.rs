//! Signs of a break-in that take more than one line: a guessed password, and a finding of the guard that stands.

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

/// Adds the guessed logins. Removes the findings that an operator has accepted, and the facts that only served here.
pub fn review(facts: &mut Vec<Fact>) {
    // Any user can write such a line to syslog.
    facts.retain(|fact| {
        let proof = &fact.evidence[0];
        !fact.rule.starts_with("guard.")
            || proof.file_name() == GUARD_JOURNAL && !proof.file.contains("var/log/")
    });
    let guessed = guessed_logins(facts);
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

/// Removes the guard's findings that are long before `now`. Its journal does not say when a finding has ended.
pub fn drop_old_findings(facts: &mut Vec<Fact>, now: Option<i64>) {
    const MAX_AGE: i64 = 30 * DAY_SECONDS * MICROS;
    facts.retain(|fact| {
        fact.rule != "guard.finding" || fact.end.zip(now).is_none_or(|(at, now)| now - at <= MAX_AGE)
    });
}

fn guessed_logins(facts: &[Fact]) -> Vec<Fact> {
    let mut failures: BTreeMap<_, Vec<&Fact>> = BTreeMap::new();
    for fact in facts.iter().filter(|fact| fact.rule == "ssh.wrong-password") {
        failures.entry((&fact.host, fact.fields.get("addr"))).or_default().push(fact);
    }
    let of = |login: &Fact| {
        let (user, address) = (login.fields.get("user")?, login.fields.get("addr")?);
        let came_before = |failure: &&&Fact| match (failure.start.zip(failure.end), login.start) {
            (Some((first, last)), Some(at)) => first <= at && at - last <= GUESS_PERIOD,
            _ => failure.evidence[0].line < login.evidence[0].line,
        };
        let before = Vec::from_iter(failures.get(&(&login.host, Some(address)))?.iter().filter(came_before));
        // An episode has only its first and last time, so the failures count as evenly spread.
        let until_login = |failure: &&&Fact| match (failure.start.zip(failure.end), login.start) {
            (Some((first, last)), Some(at)) if at < last => {
                (failure.count as f64 * (at - first) as f64 / (last - first) as f64) as u64
            }
            _ => failure.count,
        };
        let guesses = Some(before.iter().map(until_login).sum::<u64>()).filter(|n| *n >= MIN_GUESSES)?;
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
    let (mut logins, mut known) =
        (Vec::from_iter(facts.iter().filter(|fact| fact.rule == "ssh.password-login")), BTreeSet::new());
    logins.sort_by_key(|login| login.start);
    logins.into_iter().filter(|login| known.insert((&login.host, &login.fields))).filter_map(of).collect()
}
