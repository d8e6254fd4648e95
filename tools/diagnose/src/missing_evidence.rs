//! What would decide what stays open: for each impact or error that no named cause explains, the file that says why and the way
//! to get it.
//!
//! Promise: something failed and no cause is named, then something is missing and named; the first of a chain is asked for, not
//! each of its consequences.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_evidence::read::{Notice, NoticeKind};

use crate::causes::{Cause, Edge};
use crate::computed::Boot;
use crate::facts::Fact;
use crate::knowledge::Knowledge;
use crate::model::MissingEvidence;
use crate::rules::{FactRole, Severity};
use crate::words::Localised;

/// Facts named for one missing file at most.
const MAX_FACTS: usize = 8;

/// What would confirm or refute the first cause.
pub fn for_top_cause(causes: &[Cause], facts: &[Fact]) -> Vec<MissingEvidence> {
    let Some(first) = causes.first() else { return Vec::new() };
    let roots: Vec<String> = first.roots.iter().take(MAX_FACTS).map(|i| facts[*i].id.clone()).collect();
    let of = |(file, how): &(String, String)| MissingEvidence {
        file: Localised::new(file, &[]),
        decides: Localised::new("confirms or refutes {cause}", &[("cause", &first.id)]),
        how: Localised::new(how, &[]),
        facts: roots.clone(),
    };
    first.missing.iter().map(of).collect()
}

/// Whether a fact is a failure. A state is what was so all along.
pub fn is_failure(severity: Severity, role: FactRole) -> bool {
    severity >= Severity::Error && role != FactRole::State
}

/// Whether a fact must be explained by something: it is a failure, or users felt it.
pub fn needs_explanation(severity: Severity, role: FactRole) -> bool {
    is_failure(severity, role) || role == FactRole::Impact && severity > Severity::Info
}

/// Whether a fact is a sign of trouble, though no failure: worth a look where nothing worse is seen.
pub fn is_warning_sign(severity: Severity, role: FactRole) -> bool {
    severity == Severity::Warning && !matches!(role, FactRole::State | FactRole::Context)
}

/// What would say why the unexplained facts came, the worst first.
pub fn for_unexplained(
    knowledge: &Knowledge,
    facts: &[Fact],
    causes: &[Cause],
    edges: &[Edge],
    shown: impl Fn(&Fact, i64) -> String,
) -> Vec<MissingEvidence> {
    // One file answers for all facts of a family on a host.
    let mut groups: BTreeMap<(usize, &str), Vec<usize>> = BTreeMap::new();
    for head in unexplained_roots(facts, causes, edges) {
        if let Some(family) = knowledge.families.iter().position(|f| f.includes(&facts[head].rule)) {
            groups.entry((family, &facts[head].host)).or_default().push(head);
        }
    }
    let mut groups: Vec<((usize, &str), Vec<usize>)> = groups.into_iter().collect();
    groups.sort_by_key(|(_, list)| {
        let worst = list.iter().map(|i| facts[*i].severity).max();
        (std::cmp::Reverse(worst), list.first().copied())
    });
    let of = |((family, host), list): ((usize, &str), Vec<usize>)| {
        let family = &knowledge.families[family];
        let first = &facts[list[0]];
        let time = first.start.map_or_else(|| "it".to_owned(), |m| shown(first, m));
        let put = |text: &str| Localised::new(text, &[("host", &host), ("time", &time)]);
        let ids: Vec<String> = list.iter().take(MAX_FACTS).map(|i| facts[*i].id.clone()).collect();
        let mut decides = put(&family.decides);
        decides.en += &format!(" ({})", ids.join(" "));
        decides.zh += &format!(" ({})", ids.join(" "));
        MissingEvidence { file: put(&family.file), decides, how: put(&family.how), facts: ids }
    };
    groups.into_iter().map(of).collect()
}

/// The first facts of the chains that end in something unexplained.
fn unexplained_roots(facts: &[Fact], causes: &[Cause], edges: &[Edge]) -> BTreeSet<usize> {
    let mut down: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    let mut up: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for edge in edges {
        down.entry(edge.from).or_default().push(edge.to);
        up.entry(edge.to).or_default().push(edge.from);
    }
    let named = causes.iter().flat_map(|c| {
        let steps = c.chain.iter().flat_map(|e| [e.from, e.to]);
        c.roots.iter().chain(&c.explains).chain(&c.supports).copied().chain(steps).collect::<Vec<_>>()
    });
    let mut explained = reachable_from(named, &down);
    // Two facts of one line are one event under two names.
    let line = |i: usize| facts[i].evidence.first().filter(|p| p.line > 0).map(|p| (p.file.as_str(), p.line));
    let told: BTreeSet<_> = explained.iter().filter_map(|i| line(*i)).collect();
    explained.extend((0..facts.len()).filter(|i| line(*i).is_some_and(|l| told.contains(&l))));
    let calm = causes.is_empty() && !facts.iter().any(|f| needs_explanation(f.severity, f.role));
    let asks =
        |f: &Fact| needs_explanation(f.severity, f.role) || calm && is_warning_sign(f.severity, f.role);
    let open: BTreeSet<usize> =
        (0..facts.len()).filter(|i| asks(&facts[*i]) && !explained.contains(i)).collect();
    let before = reachable_from(open.iter().copied(), &up);
    let is_head = |i: &usize| {
        !up.contains_key(i)
            && !matches!(facts[*i].role, FactRole::State | FactRole::Context)
            && facts[*i].severity > Severity::Info
    };
    let mut heads: BTreeSet<usize> = before.into_iter().filter(is_head).collect();
    // What only a circle, or a standing condition, leads to is asked for itself.
    let mut reached = reachable_from(heads.iter().copied(), &down);
    for i in open {
        if reached.insert(i) {
            heads.insert(i);
            reached.extend(reachable_from([i].into_iter(), &down));
        }
    }
    heads
}

/// All that can be reached from a set.
fn reachable_from(from: impl Iterator<Item = usize>, next: &BTreeMap<usize, Vec<usize>>) -> BTreeSet<usize> {
    let mut queue: Vec<usize> = from.collect();
    let mut seen: BTreeSet<usize> = queue.iter().copied().collect();
    while let Some(at) = queue.pop() {
        for to in next.get(&at).into_iter().flatten() {
            if seen.insert(*to) {
                queue.push(*to);
            }
        }
    }
    seen
}

/// Boots of which nothing says whether they were asked for.
pub fn for_boots(boots: &[Boot], shown: impl Fn(&str, i64) -> String) -> Vec<MissingEvidence> {
    let of = |boot: &Boot| MissingEvidence {
        file: Localised::new(
            "the logs of {host} before its boot at {time}",
            &[("host", &boot.host), ("time", &shown(&boot.host, boot.at))],
        ),
        decides: Localised::new("whether that boot followed an orderly shutdown", &[]),
        how: Localised::new("the rotated files (.1, .2.gz), `last -x`, `journalctl -b -1`", &[]),
        facts: Vec::new(),
    };
    boots.iter().filter(|b| b.clean.is_none()).map(of).collect()
}

/// Hosts that lines speak of and that gave no log.
pub fn for_peers(facts: &[Fact], known: &BTreeSet<&str>) -> Vec<MissingEvidence> {
    let mut peers: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for fact in facts {
        for name in ["peer", "p2", "p3"].iter().filter_map(|k| fact.fields.get(*k)) {
            let is_name = name.chars().any(|c| c.is_ascii_alphabetic()) && !name.contains('/');
            if is_name
                && !known.contains(name.as_str())
                && known.iter().all(|k| !k.starts_with(name.as_str()))
            {
                peers.entry(name).or_default().push(fact.id.clone());
            }
        }
    }
    let of = |(peer, mut facts): (&str, Vec<String>)| {
        facts.truncate(MAX_FACTS);
        MissingEvidence {
            file: Localised::new("the logs of {host}", &[("host", &peer)]),
            decides: Localised::new("what that host saw at the same time", &[]),
            how: Localised::new("`holdfast collect` on that host", &[]),
            facts,
        }
    };
    peers.into_iter().take(64).map(of).collect()
}

/// Files of the bundle that need a tool, or that are cut.
pub fn for_files(notices: &[Notice]) -> Vec<MissingEvidence> {
    let of = |n: &Notice| MissingEvidence {
        file: Localised::both(n.path.clone(), n.path.clone()),
        decides: Localised::new("what it holds", &[]),
        how: Localised::both(n.detail.clone(), n.detail.clone()),
        facts: Vec::new(),
    };
    notices
        .iter()
        .filter(|n| matches!(n.kind, NoticeKind::NeedsTool | NoticeKind::Truncated))
        .map(of)
        .collect()
}
