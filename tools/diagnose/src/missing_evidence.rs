//! Missing evidence: for each unexplained impact or error, the file that would explain it and how to obtain
//! that file.
//!
//! A request leaves out the parts that the bundle has. Evidence is requested
//! for the first fact of a chain, not for each consequence.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_evidence::read::{Notice, NoticeKind};

use crate::causes::{Cause, Edge, neighbours, reachable_from};
use crate::computed::Boot;
use crate::facts::Fact;
use crate::inventory::Inventory;
use crate::knowledge::{Knowledge, MissingRule};
use crate::model::MissingEvidence;
use crate::rules::{FactRole, Severity};
use crate::words::Localised;

/// Maximum number of facts listed per missing file.
const MAX_FACTS: usize = 8;

/// Returns the missing evidence that would confirm or refute a cause.
pub(crate) fn for_cause(cause: &Cause, bundle: &Inventory<'_>) -> Vec<MissingEvidence> {
    cause.missing.iter().filter_map(|rule| request(rule, &cause.id, &cause.roots, bundle)).collect()
}

/// Asks for the parts of a rule's evidence that the bundle lacks for the first of the facts `about`. `subject` is the ID of
/// the cause or rule that the evidence would decide.
fn request(
    rule: &MissingRule,
    subject: &str,
    about: &[usize],
    bundle: &Inventory<'_>,
) -> Option<MissingEvidence> {
    let first = &bundle.facts[*about.first()?];
    let parts = rule.parts(|log| !bundle.has(log, first), !bundle.has_path(&rule.paths, first));
    let (files, mut hows): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
    hows.dedup();
    let time = first
        .start
        .map_or_else(|| "it".to_owned(), |at| bundle.window.format(bundle.settled, &first.host, at));
    let fill = |text: &str| text.replace("{host}", &first.host).replace("{time}", &time);
    let join = |texts: &[Localised], separator: &str| {
        let (en, zh): (Vec<_>, Vec<_>) = texts.iter().map(|text| (fill(&text.en), fill(&text.zh))).unzip();
        Localised::both(en.join(separator), zh.join(separator))
    };
    (!files.is_empty()).then(|| MissingEvidence {
        file: join(&files, ", "),
        would_show: match &rule.would_show {
            Some(text) => Localised::new(text, &[("host", &first.host)]),
            None => Localised::new("confirms or refutes {cause}", &[("cause", &subject)]),
        },
        how: join(&hows, "; "),
        facts: about.iter().take(MAX_FACTS).map(|i| bundle.facts[*i].id.clone()).collect(),
    })
}

/// Returns true if a fact with this severity and role is a failure. A `State` fact is a pre-existing
/// condition and is never a failure.
pub fn is_failure(severity: Severity, role: FactRole) -> bool {
    severity >= Severity::Error && role != FactRole::State
}

/// Returns true if a fact is a failure or a user-visible impact above `Info`.
pub fn needs_explanation(severity: Severity, role: FactRole) -> bool {
    is_failure(severity, role) || role == FactRole::Impact && severity > Severity::Info
}

/// Returns true if a fact is a warning sign but not a failure. Warning signs are shown if nothing worse was
/// found.
pub fn is_warning_sign(severity: Severity, role: FactRole) -> bool {
    severity == Severity::Warning && !matches!(role, FactRole::State | FactRole::Context)
}

/// Returns the missing evidence for the unexplained facts, most severe first.
pub(crate) fn for_unexplained(
    knowledge: &Knowledge,
    causes: &[Cause],
    edges: &[Edge],
    bundle: &Inventory<'_>,
) -> Vec<MissingEvidence> {
    let facts = bundle.facts;
    // Group the unexplained facts by `FactFamily` and host, so that the report asks for each file only once.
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
    let of = |((family, _), list): ((usize, &str), Vec<usize>)| {
        request(&knowledge.families[family].missing, &facts[list[0]].rule, &list, bundle)
    };
    groups.into_iter().filter_map(of).collect()
}

/// Follows the edges backwards from each problem that no cause explains. Returns the indices of the facts at
/// which these chains start.
fn unexplained_roots(facts: &[Fact], causes: &[Cause], edges: &[Edge]) -> BTreeSet<usize> {
    // `down` leads from a fact to its effects, and `up` to its causes. Whatever a cause names is explained, with all its
    // effects.
    let (down, up) = neighbours(edges);
    let named = causes.iter().flat_map(|c| {
        let steps = c.chain.iter().flat_map(|e| [e.from, e.to]);
        c.roots.iter().chain(&c.explains).chain(&c.supports).copied().chain(steps).collect::<Vec<_>>()
    });
    let mut explained = reachable_from(named, &down);

    // Also treat a fact as explained if an explained fact cites the same log line. Both describe the same
    // event.
    let line = |i: usize| facts[i].evidence.first().filter(|p| p.line > 0).map(|p| (p.file.as_str(), p.line));
    let told: BTreeSet<_> = explained.iter().filter_map(|i| line(*i)).collect();
    explained.extend((0..facts.len()).filter(|i| line(*i).is_some_and(|l| told.contains(&l))));

    // Find the open problems. If nothing has failed and no cause is known, mere warning signs count too.
    let is_calm = causes.is_empty() && !facts.iter().any(|f| needs_explanation(f.severity, f.role));
    let asks =
        |f: &Fact| needs_explanation(f.severity, f.role) || is_calm && is_warning_sign(f.severity, f.role);
    let open: BTreeSet<usize> =
        (0..facts.len()).filter(|i| asks(&facts[*i]) && !explained.contains(i)).collect();

    // A head is a fact before an open problem that reports trouble and has no cause itself.
    let before = reachable_from(open.iter().copied(), &up);
    let is_head = |i: &usize| {
        !up.contains_key(i)
            && !matches!(facts[*i].role, FactRole::State | FactRole::Context)
            && facts[*i].severity > Severity::Info
    };
    let mut heads: BTreeSet<usize> = before.into_iter().filter(is_head).collect();

    // Add each unexplained fact that no fact in `heads` leads to. This happens if its chain starts in a cycle
    // or at a pre-existing condition.
    let mut reached = reachable_from(heads.iter().copied(), &down);
    for i in open {
        if reached.insert(i) {
            heads.insert(i);
            reached.extend(reachable_from([i].into_iter(), &down));
        }
    }
    heads
}

/// Returns a request for earlier logs for each boot that could not be classified as clean or unclean.
pub fn for_boots<'a>(
    boots: impl Iterator<Item = &'a Boot>,
    shown: impl Fn(&str, i64) -> String,
) -> Vec<MissingEvidence> {
    let of = |boot: &Boot| MissingEvidence {
        file: Localised::new(
            "the logs of {host} before its boot at {time}",
            &[("host", &boot.host), ("time", &shown(&boot.host, boot.at))],
        ),
        would_show: Localised::new("whether that boot followed an orderly shutdown", &[]),
        how: Localised::new("the rotated files (.1, .2.gz), `last -x`, `journalctl -b -1`", &[]),
        facts: Vec::new(),
    };
    boots.filter(|b| b.clean.is_none()).map(of).collect()
}

/// Returns a request for the logs of the hosts that log lines mention but the bundle lacks. `named` lists the hosts that a
/// line mentions together with their address. Returns `None` unless a fact is about a peer.
pub fn for_peers<'a>(
    facts: &'a [Fact],
    named: impl Iterator<Item = &'a String>,
    known: &BTreeSet<&str>,
) -> Option<MissingEvidence> {
    const MAX_PEERS: usize = 12;
    let peers_of = |fact: &'a Fact| ["peer", "p2", "p3"].into_iter().filter_map(|key| fact.fields.get(key));
    let is_missing = |name: &&String| {
        name.starts_with(char::is_alphabetic)
            && !name.contains('/')
            && known.iter().all(|host| !host.starts_with(name.as_str()))
    };
    let about_peers = Vec::from_iter(facts.iter().filter(|fact| peers_of(fact).next().is_some()));
    let peers = BTreeSet::from_iter(
        about_peers.iter().flat_map(|fact| peers_of(fact)).chain(named).filter(is_missing),
    );
    let names = Vec::from_iter(peers.into_iter().take(MAX_PEERS).map(String::as_str)).join(", ");
    (!about_peers.is_empty() && !names.is_empty()).then(|| MissingEvidence {
        file: Localised::new("the logs of {host}", &[("host", &names)]),
        would_show: Localised::new("what that host saw at the same time", &[]),
        how: Localised::new("`holdfast collect` on that host", &[]),
        facts: about_peers.iter().take(MAX_FACTS).map(|fact| fact.id.clone()).collect(),
    })
}

/// Lists the files of the bundle that are truncated or need another tool.
pub fn for_files(notices: &[Notice]) -> Vec<MissingEvidence> {
    let of = |n: &Notice| MissingEvidence {
        file: Localised::both(n.path.clone(), n.path.clone()),
        would_show: Localised::new("what it holds", &[]),
        how: Localised::both(n.detail.clone(), n.detail.clone()),
        facts: Vec::new(),
    };
    notices
        .iter()
        .filter(|n| matches!(n.kind, NoticeKind::NeedsTool | NoticeKind::Truncated))
        .map(of)
        .collect()
}
