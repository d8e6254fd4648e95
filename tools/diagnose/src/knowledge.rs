//! The knowledge base: possible causal links between facts, definitions of causes, and the files to request
//! if no cause is found. The data is in `rules/edges.toml`, `rules/causes.toml` and `rules/decides.toml`.
//!
//! `rule lint` checks that a rule or computation produces every fact ID used there. This module does not
//! read bundles.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde::Deserialize;

use crate::facts::{Fact, id_matches};
use crate::inventory::Log;
use crate::rules::{RuleError, parse};
use crate::words::{Localised, chinese};

/// A rule stating that one kind of fact may cause another.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EdgeRule {
    pub(crate) from: Vec<String>,
    pub(crate) to: Vec<String>,
    pub(crate) scope: Scope,
    pub(crate) min_seconds: i64,
    pub(crate) max_seconds: i64,
    /// The mechanism by which the cause produces the effect.
    pub mechanism: String,
    /// An alternative explanation of the effect.
    #[serde(default)]
    pub alternative: String,
    /// Fact ID patterns, of which at least one must match a fact for this rule to apply. Empty means no
    /// requirement.
    #[serde(default)]
    pub(crate) needs: Vec<String>,
    /// Fact ID patterns that disable this rule if they match any fact. The cause then acts through that fact
    /// instead of directly.
    #[serde(default)]
    pub(crate) unless: Vec<String>,
    /// Fact ID patterns that disable this rule if they match a fact on the effect's host. A matching fact
    /// shows that the effect came about in another way.
    #[serde(default)]
    pub(crate) unless_here: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Scope {
    Host,
    Any,
}

/// The definition of a root cause.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CauseRule {
    /// Stable ID.
    pub id: String,
    pub(crate) base: f64,
    /// Summary in one sentence.
    pub title: String,
    /// True if the roots show only that something failed, and not why. The report then establishes no cause.
    #[serde(default)]
    pub(crate) reason_unknown: bool,
    pub(crate) roots: Vec<String>,
    #[serde(default)]
    pub(crate) all: Vec<String>,
    /// Fact ID patterns that rule this cause out, because another cause then says more.
    #[serde(default)]
    pub(crate) unless: Vec<String>,
    #[serde(default)]
    pub(crate) supports: Vec<String>,
    #[serde(default)]
    pub(crate) contradicts: Vec<String>,
    #[serde(default)]
    pub(crate) standalone: bool,
    /// True if the cause is an intruder. It is then reported first, whenever it happened.
    #[serde(default)]
    pub(crate) break_in: bool,
    /// True if any fault just before this cause may have led to it. After such a fault, the headline does not name this
    /// cause.
    #[serde(default)]
    pub(crate) may_be_effect: bool,
    /// Facts that suffice to report this cause, even if it explains no user-visible impact.
    #[serde(default)]
    pub(crate) alone: Vec<SufficientFact>,
    /// Number of affected hosts from which this cause is reported even if it explains no user-visible impact.
    /// A host is affected if one of its facts matches `roots`. 0 disables this.
    #[serde(default)]
    pub(crate) alone_on_hosts: usize,
    #[serde(default)]
    pub(crate) min_hosts: usize,
    #[serde(default = "no_limit")]
    pub(crate) max_hosts: usize,
    #[serde(default)]
    pub(crate) within_seconds: i64,
    pub(crate) prevented_by: String,
    #[serde(default)]
    pub(crate) missing: Vec<MissingRule>,
    #[serde(default)]
    pub(crate) recommend: Vec<Recommendation>,
}

/// A condition under which a fact suffices to report a cause, even if the cause explains no user-visible
/// impact.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SufficientFact {
    rule: String,
    /// Names of numeric fields of the fact. If any are listed, one must have an absolute value of `at_least`
    /// or more.
    #[serde(default)]
    fields: Vec<String>,
    #[serde(default)]
    at_least: f64,
    /// Other facts of which at least one must be present. Empty means no requirement.
    #[serde(default)]
    pub(crate) with: Vec<String>,
    /// Minimum number of matching lines.
    #[serde(default)]
    lines: u64,
}

impl SufficientFact {
    pub(crate) fn is_satisfied_by(&self, fact: &Fact, facts: &[Fact]) -> bool {
        let beside = |p: &String| facts.iter().any(|f| id_matches(p, &f.rule));
        let large = |name: &String| {
            fact.fields
                .get(name)
                .and_then(|v| v.parse::<f64>().ok())
                .is_some_and(|v| v.abs() >= self.at_least)
        };
        id_matches(&self.rule, &fact.rule)
            && fact.count >= self.lines
            && (self.fields.is_empty() || self.fields.iter().any(large))
            && (self.with.is_empty() || self.with.iter().any(beside))
    }
}

fn no_limit() -> usize {
    usize::MAX
}

/// A request for evidence.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MissingRule {
    /// Fact ID patterns. A fact that matches one of them makes the file unnecessary.
    #[serde(default)]
    pub(crate) unless: Vec<String>,
    /// The usual logs that are wanted. The report asks only for those that the bundle lacks.
    #[serde(default)]
    pub(crate) logs: Vec<Log>,
    /// The description of further evidence, or empty if `logs` are all that is wanted.
    #[serde(default)]
    pub(crate) file: String,
    /// Path fragments that identify the evidence in `file`. The bundle has that evidence if a file of the host has one of
    /// them in its path.
    #[serde(default)]
    pub(crate) paths: Vec<String>,
    /// The question that the evidence would answer. `None` if the report only says that the evidence decides the cause.
    pub(crate) would_show: Option<String>,
    /// The commands or places from which to get the evidence in `file`.
    #[serde(default)]
    pub(crate) how: String,
}

impl MissingRule {
    /// Returns the description of each part that is lacking, with the way to get it.
    pub(crate) fn parts(
        &self,
        lacks: impl Fn(Log) -> bool,
        lacks_further: bool,
    ) -> Vec<(Localised, Localised)> {
        let further = (lacks_further && !self.file.is_empty())
            .then(|| (Localised::new(&self.file, &[]), Localised::new(&self.how, &[])));
        self.logs.iter().filter(|log| lacks(**log)).map(|log| log.request()).chain(further).collect()
    }

    fn texts(&self) -> impl Iterator<Item = &String> {
        [&self.file, &self.how].into_iter().chain(&self.would_show)
    }
}

/// A recommended action.
#[derive(Debug, Clone, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
pub struct Recommendation {
    /// `now`, `soon` or `later`.
    pub urgency: String,
    /// The team responsible for the action.
    pub owner: String,
    pub text: String,
    /// Fact ID patterns. The recommendation applies only if one matches a root fact of the cause. Empty means
    /// that it always applies.
    #[serde(default)]
    pub when: Vec<String>,
}

/// A group of related facts, and the file to ask the user for if no cause explains them. In the texts,
/// `{host}` and `{time}` are replaced by those of the fact.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FactFamily {
    pub(crate) facts: Vec<String>,
    pub(crate) missing: MissingRule,
}

impl FactFamily {
    /// Returns true if facts of this rule belong to the family.
    pub fn includes(&self, rule: &str) -> bool {
        self.facts.iter().any(|p| id_matches(p, rule))
    }
}

/// The knowledge base: edge rules, cause rules and fact families.
pub struct Knowledge {
    pub(crate) edges: Vec<EdgeRule>,
    /// Causes in file order.
    pub causes: Vec<CauseRule>,
    /// Fact families in the order of `decides.toml`. A fact belongs to the first family that matches it. The
    /// last family matches every fact.
    pub families: Vec<FactFamily>,
    /// Repairs of lasting damage, which are advised whichever cause is found. `when` selects the facts.
    pub repairs: Vec<Recommendation>,
}

#[derive(Deserialize)]
struct EdgeFile {
    edge: Vec<EdgeRule>,
}

#[derive(Deserialize)]
struct FamilyFile {
    family: Vec<FactFamily>,
}

#[derive(Deserialize)]
struct CauseFile {
    cause: Vec<CauseRule>,
    repair: Vec<Recommendation>,
}

impl Knowledge {
    /// Returns the built-in knowledge base, followed by an operator's own edges and causes.
    pub(crate) fn read(own_edges: Vec<EdgeRule>, own_causes: Vec<CauseRule>) -> Result<Knowledge, RuleError> {
        let edges: EdgeFile = parse("edges.toml", include_str!("../rules/edges.toml"))?;
        let causes: CauseFile = parse("causes.toml", include_str!("../rules/causes.toml"))?;
        let families: FamilyFile = parse("decides.toml", include_str!("../rules/decides.toml"))?;
        Ok(Knowledge {
            edges: [edges.edge, own_edges].concat(),
            causes: [causes.cause, own_causes].concat(),
            families: families.family,
            repairs: causes.repair,
        })
    }

    /// Returns every text that may appear in a report.
    pub fn report_texts(&self) -> impl Iterator<Item = &str> {
        let edges = self.edges.iter().flat_map(|e| [&e.mechanism, &e.alternative]);
        let causes = self.causes.iter().flat_map(|c| {
            let missing = c.missing.iter().flat_map(MissingRule::texts);
            let advice = c.recommend.iter().flat_map(|r| [&r.urgency, &r.owner, &r.text]);
            [&c.title, &c.prevented_by].into_iter().chain(missing).chain(advice)
        });
        let families = self.families.iter().flat_map(|f| f.missing.texts());
        let repairs = self.repairs.iter().map(|repair| &repair.text);
        edges.chain(causes).chain(families).chain(repairs).map(String::as_str).filter(|t| !t.is_empty())
    }

    /// Returns every fact ID pattern in the knowledge base, for the linter.
    pub fn patterns(&self) -> BTreeSet<&str> {
        let mut out = BTreeSet::new();
        for edge in &self.edges {
            let lists = [&edge.from, &edge.to, &edge.needs, &edge.unless, &edge.unless_here];
            out.extend(lists.into_iter().flatten().map(String::as_str));
        }
        for cause in &self.causes {
            let lists = [&cause.roots, &cause.all, &cause.unless, &cause.supports, &cause.contradicts];
            out.extend(lists.into_iter().flatten().map(String::as_str));
            out.extend(cause.alone.iter().flat_map(|a| a.with.iter().chain([&a.rule])).map(String::as_str));
            out.extend(cause.recommend.iter().flat_map(|r| &r.when).map(String::as_str));
        }
        out.extend(self.repairs.iter().flat_map(|repair| &repair.when).map(String::as_str));
        out.extend(self.families.iter().flat_map(|f| &f.facts).map(String::as_str));
        out
    }
}

impl CauseRule {
    /// Describes the cause for `rule show`.
    pub fn explain(&self) -> String {
        let mut out = format!("{} (a cause)\n  {}\n  {}\n", self.id, self.title, chinese(&self.title));
        let mut line = |name: &str, text: String| {
            if !text.is_empty() {
                // Writing to a String cannot fail.
                let _ = writeln!(out, "  {name:<13} {text}");
            }
        };

        line("begins with", self.roots.join(", "));
        line("needs", self.all.join(", "));
        line("unless", self.unless.join(", "));
        line("supported by", self.supports.join(", "));
        line("against it", self.contradicts.join(", "));
        if self.min_hosts > 0 {
            line("on", format!("{} hosts or more, within {} s", self.min_hosts, self.within_seconds));
        }
        if self.max_hosts < usize::MAX {
            line("on", format!("{} host at most", self.max_hosts));
        }

        let alone = if !self.alone.is_empty() || self.alone_on_hosts != 0 {
            "some of its facts"
        } else if self.standalone {
            "yes"
        } else {
            "no: it needs a way to an impact"
        };
        line("alone", alone.to_owned());

        line("prevented by", self.prevented_by.clone());
        for (file, how) in self.missing.iter().flat_map(|m| m.parts(|_| true, true)) {
            line("decided by", format!("{} ({how})", file.replace("{host}", "the host")));
        }
        for advice in &self.recommend {
            line("to do", format!("[{}] {}: {}", advice.urgency, advice.owner, advice.text));
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::{FactRole, RuleSet};

    #[test]
    fn a_cause_whose_roots_are_only_symptoms_says_that_its_reason_is_not_in_the_evidence() {
        let rules = RuleSet::read(Vec::new()).expect("the rules compile");
        let is_symptom =
            |id: &String| rules.rules.iter().any(|it| it.id == *id && it.role != FactRole::Trigger);
        for cause in Knowledge::read(Vec::new(), Vec::new()).expect("the knowledge is valid").causes {
            assert!(cause.reason_unknown || !cause.roots.iter().all(is_symptom), "{}", cause.id);
            assert!(!cause.reason_unknown || cause.title.ends_with("not in the evidence"), "{}", cause.id);
        }
    }
}
