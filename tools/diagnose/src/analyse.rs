//! The analysis pipeline, from bundle to report.
//!
//! The result is deterministic. An input that cannot be opened is an error. Lesser problems become notices in
//! the report.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use holdfast_evidence::civil::MICROS;
use holdfast_evidence::read::{Limits, Notice, NoticeKind, Progress, SourceError, read_all};

use crate::causes::{Cause, Edge, connected, graph, main_cause, rank};
use crate::clocks;
use crate::computed::{self, Boot};
use crate::facts::{self, Fact, id_matches};
use crate::inventory::Inventory;
use crate::knowledge::Knowledge;
use crate::missing_evidence;
use crate::model::*;
use crate::resolve::Resolver;
use crate::rulebook::Rulebook;
use crate::rules::{FactRole, RuleError, RuleSet, Severity};
use crate::scan::{FileReport, scan};
use crate::selection::{Input, Quotes, Selection};
use crate::verdict::{Findings, act, context, doubt};
use crate::vocabulary::Vocabulary;
use crate::window::{TimeArg, Window, host_has_evidence};
use crate::words::Localised;

/// Filters and limits for an analysis.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The time of the incident. `None` lets the analysis choose it.
    pub at: Option<TimeArg>,
    /// Start of the time window (inclusive).
    pub since: Option<TimeArg>,
    /// End of the time window (exclusive).
    pub until: Option<TimeArg>,
    /// The host to report on. `None` selects all hosts.
    pub host: Option<String>,
    /// A folder with an operator's own rules.
    pub rules: Option<PathBuf>,
    /// The hosts that were asked for their logs, and did not send them.
    pub silent_hosts: Vec<String>,
    /// Resource limits for reading the bundles.
    pub limits: Limits,
}

/// An error that prevents the analysis.
#[derive(Debug, thiserror::Error)]
pub enum AnalyseError {
    /// An input cannot be opened.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The rules are invalid.
    #[error(transparent)]
    Rules(#[from] RuleError),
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
///
/// It scans every file, derives facts from the matching lines, and keeps those in the requested time window. It then
/// selects the moment of the incident, links that moment's facts by possible cause and effect, and ranks the causes.
pub fn analyse(bundles: &[PathBuf], options: &Options, progress: &Progress) -> Result<Report, AnalyseError> {
    let book = Rulebook::read(options.rules.as_deref())?;
    let rules = &book.rules;
    let knowledge = &book.knowledge;

    let collected = Mutex::new(Vec::new());
    let mut notices = read_all(bundles, &options.limits, progress, &|source| {
        let report =
            scan(rules, source, options.limits.threads, options.at.or(options.since).and_then(TimeArg::date));
        collected.lock().push(report);
    })?;
    let mut files = collected.into_inner();
    files.sort_by(|a, b| a.path.cmp(&b.path));
    drop_duplicate_files(&mut files, &mut notices);

    // Gather the notices, which tell what could not be read, and make them safe to print.
    for file in &files {
        for (kind, detail) in &file.notices {
            notices.push(Notice { path: file.path.to_string(), kind: *kind, detail: detail.clone() });
        }
    }
    let silent = |host: &String| Notice {
        path: host.clone(),
        kind: NoticeKind::SilentHost,
        detail: "it did not send its logs".into(),
    };
    notices.extend(options.silent_hosts.iter().map(silent));

    for text in notices.iter_mut().flat_map(|notice| [&mut notice.path, &mut notice.detail]) {
        *text = holdfast_evidence::text::printable(text.as_bytes(), text.len());
    }
    notices.sort();
    require_evidence(&files, &notices)?;

    // `settled` knows each file's host, time zone and clock offset. `all` holds the facts.
    let (settled, mut all, boots) = derive_facts(rules, &files, options);
    // The operator may have added a silent host's bundle by hand.
    notices.retain(|it| it.kind != NoticeKind::SilentHost || !settled.file_host.contains(&it.path));

    let window = Window::new(options, &files, &settled, &all)?;
    computed::intrusion::drop_old_findings(&mut all, window.at.or(window.end_of_logs()));
    let before = all.len();
    all.retain(|f| window.includes(f));
    let outside = before - all.len();
    facts::assign_ids(&mut all);
    let uncertainty = settled.hosts.values().map(|h| h.uncertainty).max().unwrap_or(2 * MICROS);

    let files = &files[..];
    let settled = &settled;
    let boots = &boots[..];
    let window = &window;
    let selection = Selection::new(Input { book: &book, files, settled, boots, facts: &all, window });
    let facts = facts_of_moment(&selection, knowledge, &all, &graph(knowledge, &all, uncertainty));

    let edges = graph(knowledge, &facts, uncertainty);
    let mut causes = rank(knowledge, &facts, &edges);
    let aside = selection.set_aside(&mut causes, &facts, &edges);

    let builder = Builder {
        knowledge,
        words: &rules.vocabulary,
        files,
        settled,
        all: &all,
        facts: &facts,
        selection: &selection,
        aside: &aside,
        boots,
        window,
        outside,
    };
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

fn derive_facts(
    rules: &RuleSet,
    files: &[FileReport],
    options: &Options,
) -> (Resolver, Vec<Fact>, Vec<Boot>) {
    let mut settled = Resolver::new(files, options.at.and_then(TimeArg::date));
    let shared = clocks::shared_events(rules, files, &settled);
    clocks::fit(&mut settled.hosts, &shared);
    let mut all = facts::from_episodes(rules, files, &settled);
    let boots = computed::boots(&all, files, &settled, rules.index("boot.start"));
    all.extend(computed::from_boots(&boots));
    all.extend(computed::from_files(files, &settled, &boots));
    let more = computed::from_facts(&all);
    all.extend(more);
    all.extend(computed::partition::find(&all));
    computed::intrusion::review(&mut all);
    (settled, all, boots)
}

/// Returns the facts that may support a cause: the facts of the chosen moment, the facts that edges connect with them, and
/// the signs of a break-in at any time.
fn facts_of_moment(
    selection: &Selection<'_>,
    knowledge: &Knowledge,
    all: &[Fact],
    edges: &[Edge],
) -> Vec<Fact> {
    let mut kept =
        connected(edges, (0..all.len()).filter(|i| !all[*i].standing && selection.includes(&all[*i])));
    let signs = Vec::from_iter(knowledge.causes.iter().filter(|it| it.break_in).flat_map(|it| &it.roots));
    let is_sign = |fact: &Fact| signs.iter().any(|sign| id_matches(sign, &fact.rule));
    kept.extend((0..all.len()).filter(|i| all[*i].standing || is_sign(&all[*i])));
    kept.into_iter().map(|i| all[i].clone()).collect()
}

/// Returns the causes that get advice: the break-ins, and then the first three others.
fn leading(causes: &[Cause]) -> impl Iterator<Item = &Cause> {
    let own = causes.iter().filter(|cause| !cause.is_break_in && cause.consequence_of.is_none());
    causes.iter().filter(|cause| cause.is_break_in).chain(own.take(3))
}

struct Builder<'a> {
    knowledge: &'a Knowledge,
    words: &'a Vocabulary,
    files: &'a [FileReport],
    settled: &'a Resolver,
    /// All facts in the window.
    all: &'a [Fact],
    /// The facts of the moment. The indices in causes and edges refer to these.
    facts: &'a [Fact],
    boots: &'a [Boot],
    selection: &'a Selection<'a>,
    /// The causes that were set aside, because they do not explain the most important lines.
    aside: &'a [Cause],
    window: &'a Window,
    /// Number of facts excluded by the requested host and time range (`window`).
    outside: usize,
}

/// Maximum number of facts in the timeline.
const MAX_MOMENTS: usize = 2000;
/// Maximum number of missing-evidence entries in the report.
const MAX_MISSING: usize = 40;

impl Builder<'_> {
    /// Assembles the report from the ranked `causes`, the `edges` from cause to effect between facts, and the `notices`
    /// about the input. The incident lasts from the first to the last impact, which is a fact that users felt.
    fn report(&self, causes: &[Cause], edges: &[Edge], notices: &[Notice]) -> Report {
        let quotes = self.selection.quotes(causes, self.aside, self.facts);
        let impacts: Vec<&Fact> =
            self.facts.iter().filter(|f| f.role == FactRole::Impact && f.start.is_some()).collect();
        let incident_start = impacts.iter().filter_map(|f| f.start).min();
        let incident_end = impacts.iter().filter_map(|f| f.end).max();

        let notices_out: Vec<NoticeOut> = notices
            .iter()
            .map(|n| NoticeOut {
                path: n.path.clone(),
                kind: format!("{:?}", n.kind),
                detail: n.detail.clone(),
            })
            .collect();
        let unread = notices_out.iter().filter(|n| n.is_unread()).count() as u64;
        let findings = self.findings(&quotes, unread);
        let (verdict, headline) = findings.verdict(causes);
        let time = |fact: &Fact| fact.start.map(|start| self.format_host_time(&fact.host, start));
        let outcome = main_cause(causes).and_then(|cause| findings.outcome(cause, &time));
        let aside = self.aside.iter().map(|cause| context(cause, self.facts, &quotes));
        let doubt = (quotes.may_be_chance && verdict == Verdict::SomethingFailed).then(doubt);
        let context = doubt.into_iter().chain(quotes.act.iter().map(act)).chain(aside).collect();

        Report {
            summary: Summary {
                verdict,
                outcome,
                context,
                moment: quotes.at.map(|m| self.format_cluster_time(m)),
                is_moment_given: self.window.at.is_some(),
                headline: headline.en,
                headline_zh: headline.zh,
                main_cause: main_cause(causes)
                    .and_then(|main| causes.iter().position(|cause| std::ptr::eq(cause, main)))
                    .map(|index| index + 1),
                incident_start: incident_start.map(|m| self.format_cluster_time(m)),
                incident_end: incident_end.map(|m| self.format_cluster_time(m)),
                since: self.window.since.map(|m| self.format_cluster_time(m)),
                until: self.window.until.map(|m| self.format_cluster_time(m)),
                unreadable_files: unread,
                files: self.files.len() as u64,
                lines: self.files.iter().map(|f| f.lines).sum(),
                bytes: self.files.iter().map(|f| f.bytes).sum(),
            },
            hosts: self.hosts(quotes.at.or(incident_start)),
            conclusion: None,
            timeline: self.timeline(),
            facts: self.all.iter().map(|f| self.fact(f)).collect(),
            causes: causes.iter().enumerate().map(|(i, c)| self.cause(i + 1, c)).collect(),
            contradictions: self.contradictions(causes),
            missing_evidence: self.missing(causes, edges, &quotes, notices),
            recommendations: self.recommendations(causes),
            notices: notices_out,
            leads: quotes.leads,
            lines: quotes.lines,
            other_moments: quotes.other_moments,
            recurring: quotes.recurring,
            addresses: quotes.names,
        }
    }

    fn findings<'q>(&'q self, quotes: &'q Quotes, unread_files: u64) -> Findings<'q> {
        let time = |micros| self.format_cluster_time(micros);
        Findings {
            facts: self.facts,
            quotes,
            words: self.words,
            excluded_facts: self.outside,
            unread_files,
            has_clock: self.window.has_clock(),
            missed_logs: self.window.missed_logs().map(|(first, last)| (time(first), time(last))),
        }
    }

    /// Returns the recommendations, sorted by urgency. Within each urgency, likelier causes come first and
    /// repairs of lasting damage last.
    fn recommendations(&self, causes: &[Cause]) -> Vec<RecommendationOut> {
        let mut out: Vec<RecommendationOut> = Vec::new();
        for cause in leading(causes) {
            out.extend(cause.recommend.iter().map(|recommendation| RecommendationOut {
                urgency: Localised::new(&recommendation.urgency, &[]),
                owner: Localised::new(&recommendation.owner, &[]),
                text: Localised::new(&recommendation.text, &[]),
                cause: cause.id.clone(),
                facts: self.ids(&cause.roots),
            }));
        }

        for repair in &self.knowledge.repairs {
            let damaged =
                self.facts.iter().filter(|fact| repair.when.iter().any(|it| id_matches(it, &fact.rule)));
            out.extend(damaged.map(|fact| RecommendationOut {
                urgency: Localised::new(&repair.urgency, &[]),
                owner: Localised::new(&repair.owner, &[]),
                text: Localised::new(&repair.text, &[("host", &fact.host)]),
                cause: fact.rule.clone(),
                facts: vec![fact.id.clone()],
            }));
        }

        let rank = |u: &str| ["now", "soon", "later"].iter().position(|x| *x == u).unwrap_or(3);
        out.sort_by_key(|r| rank(&r.urgency));
        out
    }

    fn format_host_time(&self, host: &str, micros: i64) -> String {
        self.window.format(self.settled, host, micros)
    }

    /// Formats a time that belongs to no single host, using the time zone of `window.zone_host`.
    fn format_cluster_time(&self, micros: i64) -> String {
        self.format_host_time(&self.window.zone_host, micros)
    }

    fn hosts(&self, moment: Option<i64>) -> Vec<HostOut> {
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
            up_since: self.settled.boot_before(&h.name, moment).map(|at| self.format_host_time(&h.name, at)),
        };
        let known =
            |h: &&crate::resolve::BundleHost| host_has_evidence(self.files, self.settled, self.all, &h.name);
        self.settled.hosts.values().filter(known).map(describe).collect()
    }

    fn timeline(&self) -> Vec<TimelineEntry> {
        let floor = if self.all.len() > MAX_MOMENTS { Severity::Warning } else { Severity::Info };
        self.all
            .iter()
            .filter(|f| f.severity >= floor)
            .filter_map(|f| {
                let micros = f.start?;
                Some(TimelineEntry {
                    at: self.format_host_time(&f.host, micros),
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
            start: f.start.map(|m| self.format_host_time(&f.host, m)),
            end: f.end.map(|m| self.format_host_time(&f.host, m)),
            start_micros: f.start,
            end_micros: f.end,
            count: f.count,
            title: f.title.clone(),
            title_zh: f.title_zh.clone(),
            fields: f.fields.clone(),
            source: f.source.clone(),
            refuted_by: Localised::new(&f.refuted_by, &[]),
            evidence: f.evidence.clone(),
        }
    }

    fn ids(&self, list: &[usize]) -> Vec<String> {
        list.iter().map(|i| self.facts[*i].id.clone()).collect()
    }

    /// Converts a cause into its form in the report, in which facts are named by their IDs instead of their indices.
    /// Weaknesses of the setup are listed only for a cause that explains some damage.
    fn cause(&self, rank: usize, cause: &Cause) -> CauseOut {
        let chain = cause
            .chain
            .iter()
            .map(|edge| {
                let rule = edge.rule(self.knowledge);
                EdgeOut {
                    from: self.facts[edge.from].id.clone(),
                    to: self.facts[edge.to].id.clone(),
                    delay_seconds: edge.delay,
                    mechanism: Localised::new(&rule.mechanism, &[]),
                    alternative: Localised::new(&rule.alternative, &[]),
                }
            })
            .collect();

        let states = self.facts.iter().filter(|f| f.role == FactRole::State && !cause.explains.is_empty());
        // Group the weaknesses (`State` facts) by title, so that each is listed once with all its hosts.
        let mut weak_points: BTreeMap<[&str; 2], Vec<&str>> = BTreeMap::new();
        for state in states {
            weak_points.entry([&state.title, &state.title_zh]).or_default().push(&state.host);
        }
        let weak_points = weak_points.iter().map(|([en, zh], hosts)| {
            let of = |title: &str| format!("{title} ({})", hosts.join(", "));
            Localised::both(of(en), of(zh))
        });

        CauseOut {
            rank,
            id: cause.id.clone(),
            title: cause.title.clone(),
            title_zh: cause.title_zh.clone(),
            score: (cause.score * 1000.0).round() / 1000.0,
            confidence: cause.confidence,
            roots: self.ids(&cause.roots),
            chain,
            explains: self.ids(&cause.explains),
            unexplained: self.ids(&cause.unexplained),
            supports: self.ids(&cause.supports),
            contradicts: self.ids(&cause.contradicts),
            reason_unknown: cause.reason_unknown,
            is_break_in: cause.is_break_in,
            consequence_of: cause.consequence_of.clone(),
            single_points_of_failure: weak_points.collect(),
            prevented_by: Localised::new(&cause.prevented_by, &[]),
        }
    }

    fn missing(
        &self,
        causes: &[Cause],
        edges: &[Edge],
        quotes: &Quotes,
        notices: &[Notice],
    ) -> Vec<MissingEvidence> {
        let known: BTreeSet<&str> = self.settled.hosts.keys().map(String::as_str).collect();
        let has_silent_hosts = notices.iter().any(|notice| notice.kind == NoticeKind::SilentHost);
        let bundle = Inventory {
            files: self.files,
            settled: self.settled,
            window: self.window,
            facts: self.facts,
            has_silent_hosts,
        };
        let mut out =
            Vec::from_iter(leading(causes).flat_map(|cause| missing_evidence::for_cause(cause, &bundle)));
        out.extend(missing_evidence::for_unexplained(self.knowledge, causes, edges, &bundle));
        let boots = self.boots.iter().filter(|boot| self.selection.overlaps(boot.at, boot.at));
        out.extend(missing_evidence::for_boots(boots, |host, m| self.format_host_time(host, m)));
        out.extend(missing_evidence::for_peers(self.facts, quotes.names.values(), &known));
        out.extend(missing_evidence::for_files(notices));
        let mut seen = BTreeSet::new();
        out.retain(|m| seen.insert((m.file.to_owned(), m.would_show.to_owned())));
        out.truncate(MAX_MISSING);
        out
    }

    /// Returns the doubts that the report must show: a requested time without logs, whatever speaks against the main
    /// cause, fence messages that disagree with their timeouts, and machines that share a name.
    fn contradictions(&self, causes: &[Cause]) -> Vec<Contradiction> {
        let mut out = Vec::new();
        if let Some(text) =
            self.window.no_logs_warning(|m| self.format_cluster_time(m)).filter(|_| !self.facts.is_empty())
        {
            out.push(Contradiction { text, facts: vec![] });
        }

        if let Some(main) = main_cause(causes) {
            if !main.contradicts.is_empty() {
                let text = Localised::new("facts that speak against {cause}", &[("cause", &main.id)]);
                out.push(Contradiction { text, facts: self.ids(&main.contradicts) });
            }
            if !main.unexplained.is_empty() {
                let text =
                    Localised::new("no way leads from {cause} to these impacts", &[("cause", &main.id)]);
                out.push(Contradiction { text, facts: self.ids(&main.unexplained) });
            }
            if main.thin_evidence {
                let text = Localised::new(
                    "{cause} rests on facts of one kind alone, and others than it may be behind them",
                    &[("cause", &main.id)],
                );
                out.push(Contradiction { text, facts: self.ids(&main.roots) });
            }
        }

        for fact in
            self.facts.iter().filter(|fact| fact.fields.get("timing").is_some_and(|t| t == "disagrees"))
        {
            let text = Localised::new(
                "on {host} the order of the fence's lines and the time limits do not agree",
                &[("host", &fact.host)],
            );
            out.push(Contradiction { text, facts: vec![fact.id.clone()] });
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
