//! The analysis pipeline, from bundle to report.
//!
//! The result is deterministic. An input that cannot be opened is an error. Lesser problems become notices in
//! the report.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Mutex;

use holdfast_evidence::Civil;
use holdfast_evidence::civil::MICROS;
use holdfast_evidence::read::{Limits, Notice, NoticeKind, Progress, SourceError, read_all};

use crate::causes::{Cause, Edge, graph, rank};
use crate::clocks;
use crate::computed::{self, Boot};
use crate::facts::{self, Fact, Proof};
use crate::knowledge::Knowledge;
use crate::missing_evidence;
use crate::model::*;
use crate::repairs::repairs;
use crate::resolve::Resolver;
use crate::rules::{FactRole, RuleError, RuleSet, Severity};
use crate::scan::{FileReport, scan};
use crate::unknown;
use crate::window::{TimeArg, Window, host_has_evidence};
use crate::words::Localised;

/// Filters and limits for an analysis.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Start of the time window (inclusive).
    pub since: Option<TimeArg>,
    /// End of the time window (exclusive).
    pub until: Option<TimeArg>,
    /// The host to report on. `None` selects all hosts.
    pub host: Option<String>,
    /// Resource limits for reading the bundles.
    pub limits: Limits,
}

/// An error that prevents the analysis.
#[derive(Debug, thiserror::Error)]
pub enum AnalyseError {
    /// An input cannot be opened.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The built-in rules are invalid, which is a bug in this program.
    #[error(transparent)]
    Rules(#[from] &'static RuleError),
    /// The requested host is not in the input.
    #[error("no host {name} in this input; it has {hosts}")]
    NoSuchHost {
        /// The requested host name.
        name: String,
        /// The host names found in the input.
        hosts: String,
    },
    /// The input contains no readable evidence.
    #[error("{detail}")]
    NoEvidence { detail: String },
}

/// Reads the bundles and builds the report.
pub fn analyse(bundles: &[PathBuf], options: &Options, progress: &Progress) -> Result<Report, AnalyseError> {
    let rules = RuleSet::builtin()?;
    let knowledge = Knowledge::builtin()?;
    let collected = Mutex::new(Vec::new());
    let mut notices = read_all(bundles, &options.limits, progress, &|source| {
        let report = scan(rules, source, options.limits.threads);
        collected.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).push(report);
    })?;
    let mut files = collected.into_inner().unwrap_or_else(|poisoned| poisoned.into_inner());
    files.sort_by(|a, b| a.path.cmp(&b.path));
    drop_duplicate_files(&mut files, &mut notices);
    for file in &files {
        for (kind, detail) in &file.notices {
            notices.push(Notice { path: file.path.to_string(), kind: *kind, detail: detail.clone() });
        }
    }
    notices.sort();
    require_evidence(&files, &notices)?;
    let (settled, mut all, boots) = derive_facts(rules, &files);
    let window = Window::new(options, &files, &settled, &all)?;
    let before = all.len();
    all.retain(|f| window.includes(f));
    let outside = before - all.len();
    facts::assign_ids(&mut all);
    let uncertainty = settled.hosts.values().map(|h| h.uncertainty).max().unwrap_or(2 * MICROS);
    let edges = graph(knowledge, &all, uncertainty);
    let causes = rank(knowledge, &all, &edges);
    let builder =
        Builder { knowledge, files: &files, settled: &settled, facts: &all, boots: &boots, window, outside };
    Ok(builder.report(&causes, &edges, &notices))
}

fn require_evidence(files: &[FileReport], notices: &[Notice]) -> Result<(), AnalyseError> {
    if files.iter().any(|f| f.lines > 0 || !f.episodes.is_empty() || !f.wtmp.is_empty()) {
        return Ok(());
    }
    let detail = if files.is_empty() && notices.is_empty() {
        "the input holds no file".to_owned()
    } else {
        let mut words: Vec<String> =
            notices.iter().take(5).map(|n| format!("{}: {}", n.path, n.detail)).collect();
        if words.is_empty() {
            words.push(format!("{} files, all empty", files.len()));
        }
        format!("nothing in the input can be read as a log: {}", words.join("; "))
    };
    Err(AnalyseError::NoEvidence { detail })
}

/// Removes duplicate logs, for example from a bundle inside a bundle. Their lines would otherwise be counted
/// twice.
fn drop_duplicate_files(files: &mut Vec<FileReport>, notices: &mut Vec<Notice>) {
    let mut seen: BTreeMap<(u64, u64, u64), String> = BTreeMap::new();
    files.retain(|f| {
        let is_log = f.lines > 20 && f.kind == holdfast_evidence::FileKind::Log;
        if !is_log {
            return true;
        }
        match seen.get(&(f.fingerprint, f.bytes, f.lines)) {
            Some(first) => {
                let detail = format!("the same content as {first}; counted once");
                notices.push(Notice { path: f.path.to_string(), kind: NoticeKind::Duplicate, detail });
                false
            }
            None => {
                seen.insert((f.fingerprint, f.bytes, f.lines), f.path.to_string());
                true
            }
        }
    });
}

fn derive_facts(rules: &RuleSet, files: &[FileReport]) -> (Resolver, Vec<Fact>, Vec<Boot>) {
    let mut settled = Resolver::new(files);
    let shared = clocks::shared_events(rules, files, &settled);
    clocks::fit(&mut settled.hosts, &shared);
    let mut all = facts::from_episodes(rules, files, &settled);
    let boots = computed::boots(&all, files, &settled, rules.index("boot.start"));
    all.extend(computed::from_boots(&boots));
    all.extend(computed::from_files(files, &settled, &boots));
    let more = computed::from_facts(&all);
    all.extend(more);
    (settled, all, boots)
}

struct Builder<'a> {
    knowledge: &'a Knowledge,
    files: &'a [FileReport],
    settled: &'a Resolver,
    facts: &'a [Fact],
    boots: &'a [Boot],
    window: Window,
    /// Number of facts excluded by the requested host and time range (`window`).
    outside: usize,
}

/// Maximum number of facts in the timeline.
const MAX_MOMENTS: usize = 2000;
/// Maximum number of missing-evidence entries in the report.
const MAX_MISSING: usize = 40;

impl Builder<'_> {
    fn report(&self, causes: &[Cause], edges: &[Edge], notices: &[Notice]) -> Report {
        let impacts: Vec<&Fact> =
            self.facts.iter().filter(|f| f.role == FactRole::Impact && f.start.is_some()).collect();
        let incident_start = impacts.iter().filter_map(|f| f.start).min();
        // Find the start of the first impact above `Info`. The report lists unfamiliar log lines around that
        // time. `Info` is excluded, because a clean reboot produces many such lines but is not an incident.
        let hurt = impacts.iter().filter(|f| f.severity > Severity::Info).filter_map(|f| f.start).min();
        let incident_end = impacts.iter().filter_map(|f| f.end).max();
        let first = causes.first();
        let said: Vec<NoticeOut> = notices
            .iter()
            .map(|n| NoticeOut {
                path: n.path.clone(),
                kind: format!("{:?}", n.kind),
                detail: n.detail.clone(),
            })
            .collect();
        let unread = said.iter().filter(|n| n.is_unread()).count() as u64;
        let alarms =
            unknown::alarms(self.files, self.settled, &self.window, |host, m| self.format_host_time(host, m));
        let (verdict, headline) = self.headline(first, unread, !alarms.is_empty());
        Report {
            summary: Summary {
                verdict,
                headline: headline.en,
                headline_zh: headline.zh,
                incident_start: incident_start.map(|m| self.format_cluster_time(m)),
                incident_end: incident_end.map(|m| self.format_cluster_time(m)),
                since: self.window.since.map(|m| self.format_cluster_time(m)),
                until: self.window.until.map(|m| self.format_cluster_time(m)),
                unreadable_files: unread,
                files: self.files.len() as u64,
                lines: self.files.iter().map(|f| f.lines).sum(),
                bytes: self.files.iter().map(|f| f.bytes).sum(),
            },
            hosts: self.hosts(),
            timeline: self.timeline(),
            facts: self.facts.iter().map(|f| self.fact(f)).collect(),
            causes: causes.iter().enumerate().map(|(i, c)| self.cause(i + 1, c)).collect(),
            contradictions: self.contradictions(causes),
            missing_evidence: self.missing(causes, edges, notices),
            recommendations: self.recommendations(causes),
            notices: said,
            new_lines: unknown::new_lines(self.files, self.settled, hurt, |host, m| {
                self.format_host_time(host, m)
            }),
            alarms,
        }
    }

    fn headline(&self, first: Option<&Cause>, unread: u64, alarmed: bool) -> (&'static str, Localised) {
        if let Some(cause) = first {
            return ("cause-found", Localised::both(cause.title.clone(), cause.title_zh.clone()));
        }
        let worst = self.facts.iter().filter(|f| missing_evidence::is_failure(f.severity, f.role)).count();
        let text = if worst == 0 {
            let signs =
                self.facts.iter().filter(|f| missing_evidence::is_warning_sign(f.severity, f.role)).count();
            let facts = (self.facts.len(), signs);
            self.window
                .no_failure_headline(facts, self.outside, unread, alarmed, |m| self.format_cluster_time(m))
        } else {
            Localised::new("something failed, but this evidence does not carry a cause", &[])
        };
        ("nothing-conclusive", text)
    }

    /// Returns the recommendations, sorted by urgency. Within each urgency, likelier causes come first and
    /// repairs of lasting damage last.
    fn recommendations(&self, causes: &[Cause]) -> Vec<RecommendationOut> {
        let mut out: Vec<RecommendationOut> = Vec::new();
        for cause in causes.iter().filter(|c| c.consequence_of.is_none()).take(3) {
            out.extend(cause.recommend.iter().map(|r| RecommendationOut {
                urgency: Localised::new(&r.urgency, &[]),
                owner: Localised::new(&r.owner, &[]),
                text: Localised::new(&r.text, &[]),
                cause: cause.id.clone(),
                facts: self.ids(&cause.roots),
            }));
        }
        out.extend(repairs(self.facts));
        let rank = |u: &str| ["now", "soon", "later"].iter().position(|x| *x == u).unwrap_or(3);
        out.sort_by_key(|r| rank(&r.urgency));
        out
    }

    fn format_host_time(&self, host: &str, micros: i64) -> String {
        let zone = self.settled.hosts.get(host).map_or(holdfast_evidence::zone::Offset::UTC, |h| h.zone);
        let local = Civil::from_micros(micros + zone.micros()).display(false);
        let suffix = zone.display();
        format!("{}{}", local.replace(' ', "T"), suffix.trim_start_matches("UTC"))
    }

    /// Formats a time that belongs to no single host, using the time zone of `window.zone_host`.
    fn format_cluster_time(&self, micros: i64) -> String {
        self.format_host_time(&self.window.zone_host, micros)
    }

    fn format_fact_time(&self, fact: &Fact, micros: i64) -> String {
        if fact.host == "cluster" {
            self.format_cluster_time(micros)
        } else {
            self.format_host_time(&fact.host, micros)
        }
    }

    fn hosts(&self) -> Vec<HostOut> {
        let describe = |h: &crate::resolve::BundleHost| HostOut {
            name: h.name.clone(),
            zone: h.zone.display(),
            zone_evidence: h.zone_evidence.clone(),
            year_evidence: h.year_evidence.iter().cloned().collect(),
            clock: h.clock_evidence.clone(),
            boots: self
                .boots
                .iter()
                .filter(|b| b.host == h.name)
                .map(|b| BootOut { at: self.format_host_time(&h.name, b.at), clean: b.clean })
                .collect(),
        };
        let known = |h: &&crate::resolve::BundleHost| {
            host_has_evidence(self.files, self.settled, self.facts, &h.name)
        };
        self.settled.hosts.values().filter(known).map(describe).collect()
    }

    fn timeline(&self) -> Vec<TimelineEntry> {
        let floor = if self.facts.len() > MAX_MOMENTS { Severity::Warning } else { Severity::Info };
        self.facts
            .iter()
            .filter(|f| f.severity >= floor)
            .filter_map(|f| {
                let micros = f.start?;
                Some(TimelineEntry {
                    at: self.format_fact_time(f, micros),
                    micros,
                    host: f.host.clone(),
                    fact: f.id.clone(),
                    text: f.title.clone(),
                })
            })
            .take(MAX_MOMENTS)
            .collect()
    }

    fn fact(&self, f: &Fact) -> FactOut {
        FactOut {
            id: f.id.clone(),
            rule: f.rule.clone(),
            host: f.host.clone(),
            severity: f.severity,
            role: f.role,
            start: f.start.map(|m| self.format_fact_time(f, m)),
            end: f.end.map(|m| self.format_fact_time(f, m)),
            start_micros: f.start,
            end_micros: f.end,
            count: f.count,
            title: f.title.clone(),
            title_zh: f.title_zh.clone(),
            fields: f.fields.clone(),
            source: f.source.clone(),
            refuted_by: Localised::new(&f.refuted_by, &[]),
            evidence: f.evidence.iter().map(evidence).collect(),
        }
    }

    fn ids(&self, list: &[usize]) -> Vec<String> {
        list.iter().map(|i| self.facts[*i].id.clone()).collect()
    }

    fn cause(&self, rank: usize, c: &Cause) -> CauseOut {
        let chain = c
            .chain
            .iter()
            .map(|e| {
                let rule = e.rule(self.knowledge);
                EdgeOut {
                    from: self.facts[e.from].id.clone(),
                    to: self.facts[e.to].id.clone(),
                    delay_seconds: e.delay,
                    mechanism: Localised::new(&rule.mechanism, &[]),
                    alternative: Localised::new(&rule.alternative, &[]),
                }
            })
            .collect();
        let states = self.facts.iter().filter(|f| f.role == FactRole::State && !c.explains.is_empty());
        // Group the weaknesses (`State` facts) by title, so that each is listed once with all its hosts.
        let mut single: BTreeMap<[&str; 2], [Vec<&str>; 2]> = BTreeMap::new();
        for f in states {
            let [hosts, ids] = single.entry([&f.title, &f.title_zh]).or_default();
            hosts.push(&f.host);
            ids.push(&f.id);
        }
        let single = single.iter().map(|([en, zh], [hosts, ids])| {
            let of = |title: &str| format!("{}: {title} ({})", hosts.join(", "), ids.join(" "));
            Localised::both(of(en), of(zh))
        });
        CauseOut {
            rank,
            id: c.id.clone(),
            title: c.title.clone(),
            title_zh: c.title_zh.clone(),
            score: (c.score * 1000.0).round() / 1000.0,
            confidence: c.confidence,
            roots: self.ids(&c.roots),
            chain,
            explains: self.ids(&c.explains),
            unexplained: self.ids(&c.unexplained),
            supports: self.ids(&c.supports),
            contradicts: self.ids(&c.contradicts),
            consequence_of: c.consequence_of.clone(),
            single_points_of_failure: single.collect(),
            prevented_by: Localised::new(&c.prevented_by, &[]),
        }
    }

    fn missing(&self, causes: &[Cause], edges: &[Edge], notices: &[Notice]) -> Vec<MissingEvidence> {
        let known: BTreeSet<&str> = self.settled.hosts.keys().map(String::as_str).collect();
        let mut out = missing_evidence::for_top_cause(causes, self.facts);
        out.extend(missing_evidence::for_unexplained(self.knowledge, self.facts, causes, edges, |f, m| {
            self.format_fact_time(f, m)
        }));
        out.extend(missing_evidence::for_boots(self.boots, |host, m| self.format_host_time(host, m)));
        out.extend(missing_evidence::for_peers(self.facts, &known));
        out.extend(missing_evidence::for_files(notices));
        let mut seen = BTreeSet::new();
        out.retain(|m| seen.insert((m.file.to_owned(), m.would_show.to_owned())));
        out.truncate(MAX_MISSING);
        out
    }

    fn contradictions(&self, causes: &[Cause]) -> Vec<Contradiction> {
        let mut out = Vec::new();
        if let Some(text) =
            self.window.no_logs_warning(|m| self.format_cluster_time(m)).filter(|_| !self.facts.is_empty())
        {
            out.push(Contradiction { text, facts: vec![] });
        }
        if let Some(first) = causes.first() {
            if !first.contradicts.is_empty() {
                let text = Localised::new("facts that speak against {cause}", &[("cause", &first.id)]);
                out.push(Contradiction { text, facts: self.ids(&first.contradicts) });
            }
            if !first.unexplained.is_empty() {
                let text =
                    Localised::new("no way leads from {cause} to these impacts", &[("cause", &first.id)]);
                out.push(Contradiction { text, facts: self.ids(&first.unexplained) });
            }
            if first.thin_evidence {
                let text = Localised::new(
                    "{cause} rests on facts of one kind alone, and others than it may be behind them",
                    &[("cause", &first.id)],
                );
                out.push(Contradiction { text, facts: self.ids(&first.roots) });
            }
        }
        for f in self.facts.iter().filter(|f| f.fields.get("timing").is_some_and(|t| t == "disagrees")) {
            let text = Localised::new(
                "on {host} the order of the fence's lines and the time limits do not agree",
                &[("host", &f.host)],
            );
            out.push(Contradiction { text, facts: vec![f.id.clone()] });
        }
        for name in &self.settled.duplicate_names {
            out.push(Contradiction {
                text: Localised::new(
                    "two machines of the bundle call themselves {name}; they are kept apart by folder",
                    &[("name", name)],
                ),
                facts: vec![],
            });
        }
        out
    }
}

fn evidence(p: &Proof) -> EvidenceOut {
    EvidenceOut { file: p.file.clone(), line: p.line, offset: p.offset, text: p.text.clone() }
}
