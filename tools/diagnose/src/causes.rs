//! Builds the graph of possible causal links between facts, and ranks the root causes by the damage they
//! explain.
//!
//! Two facts get an edge if an edge rule links them, and their hosts and the delay between them fit that
//! rule. A cause is reported only if log lines support it. It also needs a path to an impact (a user-visible
//! effect), unless its rule declares it self-evident. A cause that follows from another cause is ranked below
//! it.

use std::collections::{BTreeMap, BTreeSet};

use crate::facts::{Fact, id_matches};
use crate::knowledge::{CauseRule, EdgeRule, Knowledge, MissingRule, Recommendation, Scope};
use crate::rules::{FactRole, Severity};
use crate::words::chinese;

const MICROS: i64 = 1_000_000;
/// Minimum score for a cause to be reported.
const MIN_SCORE: f64 = 0.3;
/// Fallback for a cause's coverage, which is the fraction of the damage that it explains. Used for scoring if
/// the logs show no damage at all.
const DEFAULT_COVERAGE: f64 = 0.5;
/// Soft cap on the score of a cause supported by only one kind of fact. It keeps the confidence at
/// "possible", because one kind of log line can have several causes. In tests with published logs, every
/// wrong diagnosis rested on such an ambiguous line.
const THIN_EVIDENCE_CAP: f64 = 0.4;
/// Maximum number of edges that one edge rule may add into one fact. The edges with the shortest delay are
/// kept.
const MAX_PARENTS: usize = 12;

/// A possible causal link between two facts.
#[derive(Debug, Clone)]
pub struct Edge {
    /// Index of the causing fact.
    pub from: usize,
    /// Index of the resulting fact.
    pub to: usize,
    /// Index in `Knowledge::edges` of the rule that allows this link.
    pub rule: usize,
    /// Seconds between the two facts. `None` if either has no time.
    pub delay: Option<f64>,
}

/// A cause that the facts support.
#[derive(Debug, Clone)]
pub struct Cause {
    /// ID of the cause rule.
    pub id: String,
    /// Summary in one sentence.
    pub title: String,
    /// The title in Chinese.
    pub title_zh: String,
    /// Ranking score, from 0 to 1.
    pub score: f64,
    /// `strong`, `likely` or `possible`.
    pub confidence: &'static str,
    /// Indices of the facts at the start of the causal chain.
    pub roots: Vec<usize>,
    /// Edges from the roots to the impacts.
    pub chain: Vec<Edge>,
    /// Indices of the impacts (user-visible effects) that this cause explains.
    pub explains: Vec<usize>,
    /// Indices of the impacts (user-visible effects) that this cause does not explain.
    pub unexplained: Vec<usize>,
    /// Indices of further facts that support this cause, apart from those in `chain`.
    pub supports: Vec<usize>,
    /// Facts that contradict this cause.
    pub contradicts: Vec<usize>,
    /// True if only one kind of fact supports this cause and none of those facts is critical.
    pub thin_evidence: bool,
    /// True if the roots are only symptoms.
    pub reason_unknown: bool,
    /// True if the cause is an intruder.
    pub is_break_in: bool,
    /// True if any fault just before this cause may have led to it.
    pub may_be_effect: bool,
    /// ID of another cause that led to this one.
    pub consequence_of: Option<String>,
    /// Measures that would have prevented this cause.
    pub prevented_by: String,
    /// Recommended actions.
    pub recommend: Vec<Recommendation>,
    /// Missing files that would confirm or refute this cause, each with instructions for obtaining it.
    pub(crate) missing: Vec<MissingRule>,
}

/// Finds all possible causal links between `facts`. `uncertainty` is the possible clock error between hosts,
/// in microseconds.
pub fn graph(knowledge: &Knowledge, facts: &[Fact], uncertainty: i64) -> Vec<Edge> {
    let mut edges = Vec::new();
    let present = |pattern: &String| facts.iter().any(|f| id_matches(pattern, &f.rule));
    for (index, rule) in knowledge.edges.iter().enumerate() {
        if !rule.needs.is_empty() && !rule.needs.iter().any(present) || rule.unless.iter().any(present) {
            continue;
        }

        let pick = |patterns: &[String]| -> Vec<usize> {
            (0..facts.len()).filter(|i| patterns.iter().any(|p| id_matches(p, &facts[*i].rule))).collect()
        };
        let from = pick(&rule.from);
        let to = pick(&rule.to);

        for effect in to {
            let mut near: Vec<(i64, Edge)> = from
                .iter()
                .filter(|cause| **cause != effect)
                .filter_map(|cause| edge(rule, index, facts, *cause, effect, uncertainty))
                .collect();
            near.sort_by_key(|(distance, e)| (*distance, e.from));
            edges.extend(near.into_iter().take(MAX_PARENTS).map(|(_, e)| e));
        }
    }
    edges
}

/// Returns the edge from the fact at `from` to the fact at `to`, if `rule` lets the first cause the second. `index` is the
/// rule's position, and `uncertainty` that of the hosts' clocks. The returned number is the distance in microseconds, or 0
/// if time does not matter or is unknown.
fn edge(
    rule: &EdgeRule,
    index: usize,
    facts: &[Fact],
    from: usize,
    to: usize,
    uncertainty: i64,
) -> Option<(i64, Edge)> {
    let cause = &facts[from];
    let effect = &facts[to];
    if rule.scope == Scope::Host && cause.host != effect.host {
        return None;
    }

    // Certain facts on the effect's host rule this edge out.
    let rules_out =
        |f: &Fact| f.host == effect.host && rule.unless_here.iter().any(|p| id_matches(p, &f.rule));
    if !rule.unless_here.is_empty() && facts.iter().any(rules_out) {
        return None;
    }

    if cause.standing || effect.standing {
        // Skip the timing check, because a `standing` fact is a persistent condition with no known start.
        // Report the delay from the cause's last log line to the effect.
        let delay = match (cause.start, cause.end, effect.start) {
            (Some(cause_start), Some(cause_end), Some(effect_start))
                if !effect.standing && cause_start <= effect_start =>
            {
                Some((effect_start - cause_end.min(effect_start)) as f64 / MICROS as f64)
            }
            _ => None,
        };
        return Some((0, Edge { from, to, rule: index, delay }));
    }

    let (Some(cause_start), Some(cause_end), Some(effect_start)) = (cause.start, cause.end, effect.start)
    else {
        return Some((0, Edge { from, to, rule: index, delay: None }));
    };

    // Allow some slack in the timing check. Between two hosts, it must cover the uncertainty of their clocks.
    let slack = if cause.host == effect.host { 2 * MICROS } else { uncertainty.max(2 * MICROS) };
    // Find the latest time at which the effect can have happened. A reset may lie anywhere between the host's
    // last log line (`start`) and its next boot (`end`).
    let latest = if effect.rule == "host.reset" { effect.end.unwrap_or(effect_start) } else { effect_start };
    let soon_enough = effect_start <= cause_end + rule.max_seconds * MICROS + slack;
    let late_enough = latest + slack >= cause_start + rule.min_seconds * MICROS;
    (soon_enough && late_enough).then(|| {
        let delay = effect_start.max(cause_start.min(latest)) - cause_start;
        (delay.abs(), Edge { from, to, rule: index, delay: Some(delay as f64 / MICROS as f64) })
    })
}

fn weight(fact: &Fact) -> f64 {
    match fact.severity {
        Severity::Critical => 4.0,
        Severity::Error => 2.0,
        Severity::Warning => 1.0,
        Severity::Info => 0.5,
    }
}

/// Returns the facts reachable from `roots` and the edges of a shortest-path tree. If several equally short
/// paths lead to a fact, `is_closer` picks the most direct cause.
fn reach(
    facts: &[Fact],
    edges: &BTreeMap<usize, Vec<&Edge>>,
    roots: &[usize],
) -> (BTreeSet<usize>, Vec<Edge>) {
    let mut seen: BTreeSet<usize> = roots.iter().copied().collect();
    let mut level: Vec<usize> = roots.to_vec();
    let mut used: Vec<Edge> = Vec::new();

    // Search breadth first. `next` holds the best edge to each fact of the next level, and `order` the order of their
    // discovery.
    while !level.is_empty() {
        let mut next: BTreeMap<usize, &Edge> = BTreeMap::new();
        let mut order = Vec::new();
        for edge in level.iter().flat_map(|at| edges.get(at).into_iter().flatten()) {
            if seen.contains(&edge.to) {
                continue;
            }
            match next.get_mut(&edge.to) {
                None => {
                    order.push(edge.to);
                    next.insert(edge.to, edge);
                }
                Some(known) if is_closer(facts, edge, known) => *known = edge,
                Some(_) => {}
            }
        }

        used.extend(order.iter().map(|to| next[to].clone()));
        seen.extend(order.iter().copied());
        level = order;
    }
    (seen, used)
}

/// Returns true if `edge` starts at a more direct cause than `known` does. Both edges lead to the same
/// effect.
///
/// The criteria, in order:
///
/// - An event beats a pre-existing state, which enables an effect but does not trigger it.
/// - A cause that starts no later than the effect beats one that starts after it.
/// - A cause on the effect's host beats one on another host.
/// - If both causes are facts of the same rule, the later one wins. Otherwise `known` is kept.
fn is_closer(facts: &[Fact], edge: &Edge, known: &Edge) -> bool {
    let rank = |e: &Edge| {
        let cause = &facts[e.from];
        let effect = &facts[e.to];
        (cause.role != FactRole::State, cause.start <= effect.start, cause.host == effect.host)
    };
    let cause = &facts[edge.from];
    let other = &facts[known.from];
    rank(edge) > rank(known)
        || rank(edge) == rank(known) && cause.rule == other.rule && cause.start > other.start
}

/// Returns true for damage that remains after the incident, such as a broken crontab.
pub fn is_lasting_damage(fact: &Fact) -> bool {
    fact.standing && fact.role == FactRole::Symptom && fact.severity >= Severity::Error
}

/// Returns the edges that are on a path to one of `ends`.
fn edges_leading_to(edges: &[Edge], ends: &[usize]) -> Vec<Edge> {
    let mut wanted: BTreeSet<usize> = ends.iter().copied().collect();
    let mut kept: Vec<Edge> = Vec::new();
    for edge in edges.iter().rev() {
        if wanted.contains(&edge.to) {
            wanted.insert(edge.from);
            kept.push(edge.clone());
        }
    }
    kept.reverse();
    kept
}

/// Returns the facts from a root of the cause to the worst damage that it explains, each with the edge that leads to it.
pub fn path_to_worst<'c>(cause: &'c Cause, facts: &[Fact]) -> Vec<(usize, Option<&'c Edge>)> {
    let into = BTreeMap::from_iter(cause.chain.iter().map(|edge| (edge.to, edge)));
    // The chain is a tree, so each path ends.
    let path = |end: &usize| {
        let back = std::iter::successors(Some(*end), |fact| Some(into.get(fact)?.from));
        Vec::from_iter(back.map(|fact| (fact, into.get(&fact).copied())))
    };
    let badness =
        |path: &Vec<(usize, _)>| (facts[path[0].0].severity, facts[path[0].0].host == "cluster", path.len());
    let worst = cause.explains.iter().rev().map(path).max_by_key(badness);
    worst.into_iter().flatten().rev().collect()
}

/// Returns the cause that the headline names. A break-in that explains no damage yields to a cause that does.
pub fn main_cause(causes: &[Cause]) -> Option<&Cause> {
    let explains =
        |cause: &&Cause| cause.consequence_of.is_none() && !(cause.is_break_in && cause.explains.is_empty());
    causes.iter().find(explains).or(causes.first())
}

/// Returns the facts in `seeds`, their direct and indirect causes, and the effects of all these facts.
pub fn connected(edges: &[Edge], seeds: impl Iterator<Item = usize>) -> BTreeSet<usize> {
    let (down, up) = neighbours(edges);
    reachable_from(reachable_from(seeds, &up).into_iter(), &down)
}

/// A map from each fact to its direct effects, or to its direct causes.
pub type Neighbours = BTreeMap<usize, Vec<usize>>;

/// Returns the direct effects and the direct causes of each fact.
pub fn neighbours(edges: &[Edge]) -> (Neighbours, Neighbours) {
    let mut down = Neighbours::new();
    let mut up = Neighbours::new();
    for edge in edges {
        down.entry(edge.from).or_default().push(edge.to);
        up.entry(edge.to).or_default().push(edge.from);
    }
    (down, up)
}

/// Returns all facts reachable from `from`, including `from` itself.
pub fn reachable_from(from: impl Iterator<Item = usize>, next: &Neighbours) -> BTreeSet<usize> {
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

/// Ranks the causes that the facts support.
///
/// A cause rule whose conditions are met gets a score from 0 to 1, provided that it explains some damage or is
/// self-evident. The score grows with the share of the damage that `edges` lead to from the rule's root facts.
pub fn rank(knowledge: &Knowledge, facts: &[Fact], edges: &[Edge]) -> Vec<Cause> {
    let mut out_of: BTreeMap<usize, Vec<&Edge>> = BTreeMap::new();
    for edge in edges {
        out_of.entry(edge.from).or_default().push(edge);
    }
    let (impacts, unfelt) = damage(facts);

    let mut found: Vec<(Cause, BTreeSet<usize>)> = Vec::new();
    for rule in &knowledge.causes {
        let Some(roots) = roots_of(rule, facts) else { continue };
        let (reached, tree) = reach(facts, &out_of, &roots);
        // Select the damage that this cause has to explain. If errors stand in for user-visible impacts
        // (`unfelt`), exclude the cause's own roots, so that it does not explain itself.
        let due = impacts.iter().copied().filter(|i| !(unfelt && roots.contains(i)));
        let total: f64 = due.clone().map(|i| weight(&facts[i])).sum();
        let explains: Vec<usize> = due.filter(|i| reached.contains(i)).collect();
        if explains.is_empty() && !is_self_evident(rule, &roots, facts) {
            continue;
        }

        // Weight the score by the explained share of the damage. A cause that explains none of it is probably
        // unrelated.
        let covered: f64 = explains.iter().map(|i| weight(&facts[*i])).sum();
        let coverage = if total > 0.0 { covered / total } else { DEFAULT_COVERAGE };

        let pick = |patterns: &[String]| -> Vec<usize> {
            (0..facts.len()).filter(|i| patterns.iter().any(|p| id_matches(p, &facts[*i].rule))).collect()
        };
        let supports = pick(&rule.supports);
        let contradicts = pick(&rule.contradicts);

        // Coverage decides 60 % of the rule's base score. Up to three kinds of supporting fact add a little, and each kind
        // of contradicting fact costs much.
        let kinds =
            |list: &[usize]| list.iter().map(|i| facts[*i].rule.as_str()).collect::<BTreeSet<_>>().len();
        let mut score = rule.base * (0.4 + 0.6 * coverage);
        score += 0.03 * kinds(&supports).min(3) as f64 - 0.2 * kinds(&contradicts) as f64;

        // If the evidence is thin, only 15 % of the score above the cap counts.
        let steps = tree.iter().filter(|e| reached.contains(&e.to)).flat_map(|e| [e.from, e.to]);
        let rests_on: BTreeSet<usize> = roots.iter().chain(&supports).copied().chain(steps).collect();
        let thin = is_thin(&rests_on, facts);
        let score = score.clamp(0.0, 0.99);
        let score = if thin && score > THIN_EVIDENCE_CAP {
            THIN_EVIDENCE_CAP + (score - THIN_EVIDENCE_CAP) * 0.15
        } else {
            score
        };

        // The report shows only the edges that lead to explained impacts or to lasting damage.
        let damage = reached.iter().copied().filter(|i| is_lasting_damage(&facts[*i]) && !roots.contains(i));
        let ends: Vec<usize> = explains.iter().copied().chain(damage).collect();
        let unreached_impacts = impacts.iter().copied().filter(|i| !reached.contains(i)).collect();
        let missing = rule.missing.iter().filter(|m| pick(&m.unless).is_empty()).cloned().collect();
        let recommend = rule.recommend.iter().filter(|r| applies(r, &roots, facts)).cloned().collect();

        let cause = Cause {
            id: rule.id.clone(),
            title: rule.title.clone(),
            title_zh: chinese(&rule.title).to_owned(),
            score,
            confidence: "",
            chain: edges_leading_to(&tree, &ends),
            roots,
            explains,
            unexplained: unreached_impacts,
            supports,
            contradicts,
            thin_evidence: thin,
            reason_unknown: rule.reason_unknown,
            is_break_in: rule.break_in,
            may_be_effect: rule.may_be_effect,
            consequence_of: None,
            prevented_by: rule.prevented_by.clone(),
            recommend,
            missing,
        };
        found.push((cause, reached));
    }
    drop_redundant_causes(&mut found, facts);
    order(found)
}

/// Returns true if all facts that support a cause are of one kind and none is critical.
fn is_thin(rests_on: &BTreeSet<usize>, facts: &[Fact]) -> bool {
    let kinds: BTreeSet<&str> = rests_on.iter().map(|i| facts[*i].rule.as_str()).collect();
    kinds.len() < 2 && rests_on.iter().all(|i| facts[*i].severity < Severity::Critical)
}

/// Returns the indices of the facts that a cause must explain. Normally these are the user-visible impacts.
/// If no impact is above `Info`, symptoms of severity `Error` or worse are added. The returned flag is true
/// if any symptom was added.
fn damage(facts: &[Fact]) -> (Vec<usize>, bool) {
    let of = |is: &dyn Fn(&Fact) -> bool| (0..facts.len()).filter(|i| is(&facts[*i])).collect::<Vec<_>>();
    let felt = of(&|f| f.role == FactRole::Impact);
    if felt.iter().any(|i| facts[*i].severity > Severity::Info) {
        return (felt, false);
    }
    let errors = of(&|f| f.role == FactRole::Symptom && f.severity >= Severity::Error);
    let unfelt = !errors.is_empty();
    (felt.into_iter().chain(errors).collect(), unfelt)
}

/// Removes a cause if a higher-scoring cause is rooted in the same log lines, through different facts. The
/// removed cause only describes the same fault less precisely.
fn drop_redundant_causes(found: &mut Vec<(Cause, BTreeSet<usize>)>, facts: &[Fact]) {
    let lines = |cause: &Cause| -> BTreeSet<(String, u64)> {
        let proofs = cause.roots.iter().filter_map(|i| facts[*i].evidence.first());
        proofs.filter(|p| p.line > 0).map(|p| (p.file.clone(), p.line)).collect()
    };
    let vaguer = |cause: &Cause| {
        let own = lines(cause);
        let better = |other: &Cause| {
            let shares = other.roots.iter().any(|r| cause.roots.contains(r));
            other.score > cause.score && !shares && own.is_subset(&lines(other))
        };
        !own.is_empty() && found.iter().any(|(other, _)| better(other))
    };
    let mut dropped = found.iter().map(|(cause, _)| vaguer(cause)).collect::<Vec<_>>().into_iter();
    found.retain(|_| !dropped.next().unwrap_or(false));
}

/// Returns true if a recommendation applies to the given root facts.
fn applies(advice: &Recommendation, roots: &[usize], facts: &[Fact]) -> bool {
    advice.when.is_empty() || roots.iter().any(|i| advice.when.iter().any(|p| id_matches(p, &facts[*i].rule)))
}

/// Returns true if a cause should be reported although no observed harm follows from it.
fn is_self_evident(rule: &CauseRule, roots: &[usize], facts: &[Fact]) -> bool {
    let hosts = roots.iter().map(|i| facts[*i].host.as_str()).collect::<BTreeSet<_>>().len();
    rule.standalone
        || rule.alone_on_hosts > 0 && hosts >= rule.alone_on_hosts
        || rule.alone.iter().any(|a| facts.iter().any(|f| a.is_satisfied_by(f, facts)))
}

/// Returns the root facts of a cause, or `None` if the rule's conditions are not met.
fn roots_of(rule: &CauseRule, facts: &[Fact]) -> Option<Vec<usize>> {
    let mut roots: Vec<usize> =
        (0..facts.len()).filter(|i| rule.roots.iter().any(|p| id_matches(p, &facts[*i].rule))).collect();
    let is_present = |pattern: &String| facts.iter().any(|fact| id_matches(pattern, &fact.rule));
    if roots.is_empty() || !rule.all.iter().all(is_present) || rule.unless.iter().any(is_present) {
        return None;
    }
    if rule.min_hosts > 0 {
        roots = widest_group(&roots, facts, rule.within_seconds * MICROS);
    }
    let hosts: BTreeSet<&str> = roots.iter().map(|i| facts[*i].host.as_str()).collect();
    (hosts.len() >= rule.min_hosts.max(1) && hosts.len() <= rule.max_hosts).then_some(roots)
}

/// Returns the group of `roots` that spans the most hosts and starts within a period of `within`
/// microseconds.
fn widest_group(roots: &[usize], facts: &[Fact], within: i64) -> Vec<usize> {
    let mut best: (usize, Vec<usize>) = (0, Vec::new());
    for first in roots {
        let Some(start) = facts[*first].start else { continue };
        let group: Vec<usize> = roots
            .iter()
            .copied()
            .filter(|i| facts[*i].start.is_some_and(|s| s >= start && s - start <= within))
            .collect();
        let hosts = group.iter().map(|i| facts[*i].host.as_str()).collect::<BTreeSet<_>>().len();
        if hosts > best.0 {
            best = (hosts, group);
        }
    }
    best.1
}

/// Sorts the causes by score, drops those that score too low, and assigns confidence labels. A cause that
/// follows from another cause has its score halved and goes last.
///
/// Each cause comes with the set of facts that its roots lead to.
fn order(mut found: Vec<(Cause, BTreeSet<usize>)>) -> Vec<Cause> {
    let count = found.len();
    for lower in 0..count {
        let over = (0..count).filter(|upper| *upper != lower).find(|upper| {
            let (above, seen) = &found[*upper];
            let (below, below_seen) = &found[lower];
            // The cause `below` follows from `above` if a path leads from `above` to a root of `below`
            // (`down`), and none leads the other way (`up`).
            let down = below.roots.iter().any(|r| seen.contains(r) && !above.roots.contains(r));
            let up = above.roots.iter().any(|r| below_seen.contains(r) && !below.roots.contains(r));

            // It also follows if its roots are a proper subset of those of `above`, and it scores no higher.
            let has_subset_of_roots =
                below.roots.iter().all(|r| above.roots.contains(r)) && above.roots.len() > below.roots.len();
            let precedes = down && !up || has_subset_of_roots && above.score >= below.score;
            // A cause that explains no damage may only outrank another cause that explains none.
            let may_outrank = !above.explains.is_empty() || below.explains.is_empty();
            above.score > MIN_SCORE && may_outrank && precedes
        });

        if let Some(upper) = over {
            let upper_id = found[upper].0.id.clone();
            let (consequence, _) = &mut found[lower];
            consequence.consequence_of = Some(upper_id);
            consequence.score *= 0.5;
        }
    }

    let mut causes: Vec<Cause> = found
        .into_iter()
        .map(|(c, _)| c)
        .filter(|c| c.score >= MIN_SCORE || c.consequence_of.is_some() && c.score > 0.1)
        .collect();
    causes.sort_by_key(|cause| {
        let score_in_thousandths = (cause.score * 1000.0) as i64;
        (cause.consequence_of.is_some(), std::cmp::Reverse(score_in_thousandths), cause.id.clone())
    });

    for cause in &mut causes {
        cause.confidence = match cause.score {
            s if s >= 0.75 => "strong",
            s if s >= 0.5 => "likely",
            _ => "possible",
        };
    }
    causes
}

impl Edge {
    pub fn rule<'k>(&self, knowledge: &'k Knowledge) -> &'k EdgeRule {
        &knowledge.edges[self.rule]
    }
}
