//! Finds the fault that matters most in a cluster, or on one host, at some time (docs/design/alarms.md#why).
//!
//! Outages, events and problems all become faults with a problem code. The table of codes says which fault follows from
//! which. The remaining faults are ranked without the flight recorders, because the leading fault selects their data.

pub(crate) mod domain;
mod network;

use crate::alarms::KnownProblem;
use crate::answer::{Explanation, Verdict, format_utc};
use crate::facts::{AccountFacts, HostNow, Period, Record};
use crate::fate::{SKEW_TOLERANCE_MS, fate, stopped};
use crate::outages::{self, Kind, Outage, PASSING_MS};
use crate::{host, vm};
use alloc::{collections::BTreeSet, format, string::String, vec, vec::Vec};
use core::cmp::Reverse;
use holdfast_alarm::{Code, Health, ObjectType, Problem, Severity, Subject};
use holdfast_events::{Clue, Exit, StallEvent, VmEvent};

/// Times before and after the asked moment in which a fault counts as recent.
const BEFORE_MS: u64 = 15 * 60_000;
const AFTER_MS: u64 = 5 * 60_000;
/// Time that is searched if the user gives none. The flight recorders hold at least this much.
const DAY_MS: u64 = 86_400_000;
/// Maximum time between two records of the same incident.
const TOGETHER_MS: u64 = 60_000;
/// Time that the cluster needs to notice a change and to record it.
const NOTICE_MS: u64 = 15_000;
/// Time after the end of a fault within which its effects must end too. An effect that lasts longer is a fault of its own.
const RECOVERY_MS: u64 = 3 * 60_000;
/// Maximum number of faults that are compared with each other, and of the further faults listed after the headline.
const MAX_FAULTS: usize = 1_000;
const MAX_OTHER_FAULTS: usize = 3;
/// Maximum number of further hosts that a headline names.
const MAX_NAMED_HOSTS: usize = 5;

/// The faults that are ranked.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    Cluster(Period),
    /// The faults of this host. The facts must hold no problems of others.
    Host(u16),
}

/// The account of the most important faults.
pub(crate) struct Ranked<'a> {
    pub(crate) account: Explanation,
    /// The problems that are the leading fault, or follow from it.
    pub(crate) covered: Vec<&'a KnownProblem>,
}

/// The record that shows a fault.
#[derive(Clone, Copy)]
enum Sign<'a> {
    Outage(Outage<'a>),
    Event(&'a Record),
    Problem(&'a KnownProblem),
    /// The hosts lost their majority during some of these outages, which may be planned or not.
    NoMajority(&'a [Outage<'a>]),
}

/// How well a fault answers the question "what broke?". The best class comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Hard,
    /// An alarm about something that still works: it is slow, or a guard has a finding.
    Background,
    /// An event about a guest's own traffic.
    Minor,
    /// Slowness, or a relayed path, that is too new for an alarm.
    Unconfirmed,
    /// A short stall that ended by itself, as on any busy host.
    Passing,
}

struct Fault<'a> {
    sign: Sign<'a>,
    code: Code,
    subject: Subject,
    /// The hosts to which the fault is confined. Empty if any host may be involved.
    hosts: Vec<u16>,
    severity: Severity,
    since_ms: u64,
    ended_ms: Option<u64>,
    /// True for a fault of the storage network that can silence a running host.
    cuts_paths: bool,
}

pub(crate) fn incident_time(facts: &AccountFacts, scope: Scope) -> Option<u64> {
    roots(facts, &faults(facts, &outages::find(facts), scope)).first().map(|fault| fault.since_ms)
}

pub(crate) fn account(facts: &AccountFacts, period: Period) -> Explanation {
    if let Some(ranked) = rank(facts, Scope::Cluster(period)) {
        return ranked.account;
    }
    let mut account = Explanation::nothing("this cluster in that time");
    account.headline.extend(last_orderly_stop(facts, period).map(|sentence| format!(" {sentence}")));
    account
}

/// Describes the latest recent stop of a daemon or a guest. It is no fault, but may be the reason for the question.
fn last_orderly_stop(facts: &AccountFacts, period: Period) -> Option<String> {
    let (from, to) = searched_time(facts, period);
    let from = from.max(facts.moment_ms().saturating_sub(BEFORE_MS));
    let is_recent = |event: &Record| (from..to).contains(&event.at_ms);

    let outages = outages::find(facts);
    let daemons = outages.iter().filter(|outage| outage.kind == Kind::Planned && is_recent(outage.event));
    let daemon = daemons.max_by_key(|outage| outage.event.at_ms).map(|Outage { host, event, .. }| {
        let name = facts.name(*host);
        (event.at_ms, format!("Host {name} {}.", stopped(event.at_ms)))
    });

    let guests = facts.events().filter(|event| is_recent(event)).filter_map(|event| match &event.clue {
        Clue::Vm { name, event: VmEvent::Ended { exit: Exit::ShutDown, .. } } => Some((name, event)),
        _ => None,
    });
    let guest = guests.max_by_key(|(_, event)| event.at_ms).and_then(|(name, event)| {
        Some((event.at_ms, format!("Virtual machine {name} {}", vm::explain(facts, name, event)?.headline)))
    });
    daemon.max(guest).map(|(_, sentence)| sentence)
}

/// Explains the faults in `scope`, if there are any. Each root, which is a fault that follows from no other, gets an
/// account of its own. The accounts are then merged into one.
pub(crate) fn rank(facts: &AccountFacts, scope: Scope) -> Option<Ranked<'_>> {
    let outages = outages::find(facts);
    let all = faults(facts, &outages, scope);
    let mut roots = roots(facts, &all);

    // The most important fault leads the explanation, and the others are listed after it.
    let leader = *roots.first()?;
    let mut told = BTreeSet::new();
    let mut next_account = |roots: &mut Vec<&Fault>| {
        let root = roots.remove(0);
        let mut account = root.account(facts, &all);
        root.absorb_repetitions(roots, &mut account);
        root.absorb_alike(facts, roots, &mut account);
        root.add_planned_stops(facts, &all, &mut account);
        root.add_effects(facts, &all, &mut account);
        domain::introduce(facts, &outages, &root.with_outages(facts, &all), &mut told, &mut account);
        account
    };
    let mut account = next_account(&mut roots);
    while !roots.is_empty() && account.other_faults.len() < MAX_OTHER_FAULTS {
        let other = next_account(&mut roots);
        account.other_faults.push(other.headline);
        account.timeline.extend(other.timeline);
        account.advice.extend(other.advice);
    }

    let causes = leader.with_outages(facts, &all);
    let named = leader.problem().or_else(|| leader.suspect(facts, &all));
    let is_covered = |known: &&KnownProblem| {
        let fault = Fault::of_problem(facts, known);
        named == Some(known)
            || fault.code == Code::DomainDown && !told.is_empty()
            || causes.iter().any(|cause| cause.explains(facts, &fault) || cause.replaces(&fault))
    };
    Some(Ranked { account, covered: facts.problems.iter().filter(is_covered).collect() })
}

/// Returns the start and the end of the time in which faults count.
fn searched_time(facts: &AccountFacts, period: Period) -> (u64, u64) {
    let (from, to) = match facts.at_ms {
        Some(at) => (at.saturating_sub(BEFORE_MS), at.saturating_add(AFTER_MS)),
        None if period.since_ms.is_some() => (0, u64::MAX),
        None => (period.until_ms.unwrap_or(facts.asked.1).saturating_sub(DAY_MS), u64::MAX),
    };
    (from.max(period.since_ms.unwrap_or(0)), to.min(period.until_ms.unwrap_or(u64::MAX)))
}

/// Returns the faults of the asked time, the most important first.
fn faults<'a>(facts: &'a AccountFacts, outages: &'a [Outage<'a>], scope: Scope) -> Vec<Fault<'a>> {
    let (from, to) = match scope {
        Scope::Cluster(period) => searched_time(facts, period),
        Scope::Host(_) => searched_time(facts, Period::default()),
    };
    let is_in_scope = |fault: &Fault| match scope {
        Scope::Cluster(_) => true,
        Scope::Host(host) => {
            let is_shared = fault.hosts.is_empty() && fault.subject.object_type != ObjectType::Vm;
            fault.hosts.contains(&host) || is_shared && fault.problem().is_some()
        }
    };

    // The outages of its hosts are the better evidence for a domain that is down.
    let problems = facts.problems.iter().filter(|known| known.problem.code != Code::DomainDown);
    let all = (outages::failures(outages).into_iter().map(Fault::of_outage))
        .chain(
            outages::without_majority(facts, outages)
                .into_iter()
                .map(|time| Fault::of_lost_majority(outages, time)),
        )
        .chain(facts.events().filter_map(|event| Fault::of_event(facts, event)))
        .chain(problems.map(|known| Fault::of_problem(facts, known)));
    let mut all =
        Vec::from_iter(all.filter(is_in_scope).filter(|fault| fault.since_ms < to && fault.end_ms() >= from));
    all.sort_by_key(|fault| fault.rank(facts, fault.severity));
    // A failing disk logs many events. Keep only one of them.
    let mut seen = BTreeSet::new();
    all.retain(|it| !matches!(it.sign, Sign::Event(_)) || seen.insert((it.code, it.subject.clone())));
    all.truncate(MAX_FAULTS);
    all
}

/// Returns the faults that follow from no other, the most important first. Each is as severe as its worst effect.
///
/// The kind of a fault (its `Class`) decides before its rank does, but no kind counts for more than the best one among the
/// acute faults. A fault that is over never leads while another one impairs the cluster.
fn roots<'a>(facts: &AccountFacts, all: &'a [Fault<'a>]) -> Vec<&'a Fault<'a>> {
    let severity = |root: &Fault| {
        all.iter().filter(|it| root.explains(facts, it)).map(|it| it.severity).fold(root.severity, Ord::max)
    };
    let is_root =
        |fault: &&Fault| !all.iter().any(|other| other.explains(facts, fault) || other.replaces(fault));
    // An old warning does not explain why something happened at the asked time.
    let is_relevant = |fault: &&Fault| match severity(fault) {
        Severity::Critical => true,
        Severity::Warning if facts.at_ms.is_none() => true,
        _ => fault.is_recent(facts),
    };

    let mut roots =
        Vec::from_iter(all.iter().filter(|it| it.is_incident(facts)).filter(is_root).filter(is_relevant));
    roots.sort_by_cached_key(|root| root.rank(facts, severity(root)));

    // A fault is acute if it is recent, or if it is critical, still open and no break-in.
    let is_acute = |root: &Fault| {
        root.is_recent(facts)
            || root.ended_ms.is_none() && severity(root) == Severity::Critical && !root.is_break_in()
    };
    if let Some(best_acute_class) =
        roots.iter().filter(|root| is_acute(root)).map(|root| root.class(facts)).min()
    {
        // Classes at least as good as that one now tie. The sort is stable, so ties keep their order by rank.
        roots.sort_by_key(|root| root.class(facts).max(best_acute_class));
    }

    let lasting_effects =
        |root: &'a Fault<'a>| all.iter().filter(move |it| it.ended_ms.is_none() && root.explains(facts, it));
    let is_current = |root: &'a Fault<'a>| match root.ended_ms {
        None => root.impairs(facts) || lasting_effects(root).any(|it| it.impairs(facts)),
        Some(_) => lasting_effects(root).any(|it| it.severity == Severity::Critical),
    };
    if facts.at_ms.is_none() && roots.first().is_some_and(|root| root.ended_ms.is_some()) {
        roots.sort_by_cached_key(|root| !is_current(root));
    }

    // Other faults must not push an open break-in off the list.
    let open_break_in = roots.iter().position(|root| root.is_break_in() && root.ended_ms.is_none());
    if let Some(place) = open_break_in.filter(|place| *place > MAX_OTHER_FAULTS) {
        let break_in = roots.remove(place);
        roots.insert(MAX_OTHER_FAULTS, break_in);
    }
    roots
}

/// Returns true for a problem that holds up a guest or its requests.
pub fn is_stall(code: Code) -> bool {
    code.entry().health == Health::Stalled || Code::IoWaiting.explains(code)
}

fn hosts_of(facts: &AccountFacts, subject: &Subject) -> Vec<u16> {
    let owners = facts
        .hosts
        .iter()
        .filter(|host| subject.object_type == ObjectType::Disk && host.disks.contains(&subject.id));
    owners.map(|host| host.host).chain(subject.hosts().map(|host_id| host_id.0)).collect()
}

/// Returns the hosts to which a problem is confined. A VM's problem belongs to its present host, unless it ended before
/// the VM came there.
fn hosts_of_problem(facts: &AccountFacts, known: &KnownProblem) -> Vec<u16> {
    let subject = &known.problem.subject;
    if subject.object_type != ObjectType::Vm {
        return hosts_of(facts, subject);
    }
    let was_there = |since_ms: &u64| known.ended_ms.is_none_or(|ended_ms| *since_ms < ended_ms);
    let homes = facts.hosts.iter().filter(|host| host.guests.get(&subject.id).is_some_and(was_there));
    homes.map(|host| host.host).collect()
}

/// Names the hosts whose absence left no majority.
fn lost_majority(
    facts: &AccountFacts,
    outages: &[Outage],
    since_ms: u64,
    ended_ms: Option<u64>,
) -> Explanation {
    let absent = Vec::from_iter(outages.iter().filter(|outage| outage.covers(since_ms)));
    let reasons = listed(absent.iter().map(|outage| match outage.kind {
        Kind::Planned => format!("{} {}", facts.name(outage.host), stopped(outage.event.at_ms)),
        _ => format!("{} did not answer", facts.name(outage.host)),
    }));
    let since = format_utc(since_ms);
    let time = match ended_ms {
        Some(ended) => format!("was present from {since} until {}", format_utc(ended)),
        None => format!("has been present since {since}"),
    };
    let electorate = if facts.voters().count() < facts.hosts.len() { "voters" } else { "hosts" };
    let is_planned = absent.iter().all(|outage| outage.kind == Kind::Planned);
    let claims = Vec::from_iter(absent.iter().map(|outage| facts.claim(outage.event)));
    Explanation {
        verdict: if is_planned { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline: format!("No majority of the {electorate} {time}: {reasons}."),
        at_ms: Some(since_ms),
        timeline: claims.clone(),
        causes: claims,
        advice: Vec::from_iter(ended_ms.is_none().then(|| "start the daemons of these hosts".into())),
        ..Explanation::default()
    }
}

/// Joins phrases about hosts into a list. Hosts that do not fit into a headline are only counted.
fn listed(hosts: impl ExactSizeIterator<Item = String>) -> String {
    holdfast_types::text::name_some(hosts, MAX_NAMED_HOSTS)
}

impl<'a> Fault<'a> {
    fn of_outage(outage: Outage<'a>) -> Self {
        Self {
            sign: Sign::Outage(outage),
            code: Code::HostDown,
            subject: Subject::new(ObjectType::Host, outage.host),
            hosts: vec![outage.host],
            severity: Severity::Critical,
            since_ms: outage.event.at_ms,
            ended_ms: outage.ended_ms,
            cuts_paths: false,
        }
    }

    fn of_lost_majority(outages: &'a [Outage<'a>], (since_ms, ended_ms): (u64, Option<u64>)) -> Self {
        let code = Code::NoQuorum;
        let subject = Subject::cluster();
        let severity = Severity::Critical;
        Self {
            sign: Sign::NoMajority(outages),
            code,
            subject,
            hosts: Vec::new(),
            severity,
            since_ms,
            ended_ms,
            cuts_paths: false,
        }
    }

    /// Returns the fault that a logged event reports, if any. Such a fault has no duration: it begins and ends at the time
    /// of the event.
    fn of_event(facts: &AccountFacts, event: &'a Record) -> Option<Self> {
        let (code, subject, severity) = match &event.clue {
            Clue::Fault { code, subject } => (*code, subject.clone(), Severity::Warning),
            Clue::Stall(StallEvent::DiskSilent { disk, .. }) => {
                (Code::DiskSilent, Subject::new(ObjectType::Disk, disk), Severity::Warning)
            }
            Clue::Vm { name, event } => {
                let (code, severity) = match event {
                    // A process without a PID ended during an outage of its host.
                    VmEvent::Ended { exit: Exit::Crashed, pid: Some(_), .. }
                    | VmEvent::Ended { exit: Exit::Panicked | Exit::Refused, .. } => {
                        (Code::VmCrashing, Severity::Critical)
                    }
                    VmEvent::FramesDropped { .. } => (Code::NetworkUnreachable, Severity::Info),
                    _ => return None,
                };
                (code, Subject::new(ObjectType::Vm, name), severity)
            }
            _ => return None,
        };

        let since_ms = event.at_ms;
        let hosts =
            if subject.object_type == ObjectType::Vm { vec![event.host] } else { hosts_of(facts, &subject) };

        Some(Self {
            sign: Sign::Event(event),
            code,
            subject,
            hosts,
            severity,
            since_ms,
            ended_ms: Some(since_ms),
            cuts_paths: false,
        })
    }

    fn of_problem(facts: &AccountFacts, known: &'a KnownProblem) -> Self {
        let KnownProblem { problem: Problem { code, severity, ref subject, .. }, since_ms, ended_ms, .. } =
            *known;
        Self {
            sign: Sign::Problem(known),
            code,
            subject: subject.clone(),
            hosts: hosts_of_problem(facts, known),
            severity,
            since_ms,
            ended_ms,
            cuts_paths: network::cuts_paths(facts, known),
        }
    }

    fn problem(&self) -> Option<&'a KnownProblem> {
        if let Sign::Problem(known) = self.sign { Some(known) } else { None }
    }

    fn end_ms(&self) -> u64 {
        self.ended_ms.unwrap_or(u64::MAX)
    }

    fn is_recent(&self, facts: &AccountFacts) -> bool {
        self.since_ms >= facts.moment_ms().saturating_sub(BEFORE_MS)
    }

    fn is_break_in(&self) -> bool {
        self.code.is_from_guard() && self.code != Code::HostExposed && self.severity == Severity::Critical
    }

    /// Returns true for a fault that says what happened, but not why.
    fn is_symptom(&self) -> bool {
        self.code == Code::HostDown || Code::HostDown.explains(self.code) && !self.code.is_network_fault()
    }

    fn has_passed(&self) -> bool {
        match self.sign {
            Sign::Outage(outage) => outage.kind == Kind::Passing,
            Sign::Problem(_) => {
                self.is_symptom() && self.end_ms().saturating_sub(self.since_ms) < TOGETHER_MS
            }
            Sign::Event(_) | Sign::NoMajority(_) => false,
        }
    }

    fn class(&self, facts: &AccountFacts) -> Class {
        let is_slow = matches!(
            self.code,
            Code::DiskSlow | Code::ControlSlow | Code::ControlWritesSlow | Code::PacketsLost
        );
        let is_asked_for = facts.at_ms.is_some_and(|at| at.abs_diff(self.since_ms) <= TOGETHER_MS);
        match self.problem().and_then(|known| known.alarm) {
            _ if self.code.is_from_guard() => Class::Background,
            _ if self.severity == Severity::Info => Class::Minor,
            _ if is_asked_for => Class::Hard,
            _ if self.has_passed() => Class::Passing,
            Some(_) if is_slow => Class::Background,
            None if is_slow || self.code == Code::PathBroken => Class::Unconfirmed,
            _ => Class::Hard,
        }
    }

    /// Returns true if this fault makes the cluster unhealthy while it lasts. Every busy host is slow at times, so
    /// slowness counts only with an alarm.
    fn impairs(&self, facts: &AccountFacts) -> bool {
        let is_certain = self.class(facts) != Class::Unconfirmed || self.code.is_network_fault();
        self.code.entry().health > Health::Healthy && is_certain
    }

    /// Returns a sort key that puts the most important fault first. A fault gets a point for each step of severity, one
    /// for being recent, and one for lasting at the asked moment. In a tie, the fault wins whose start, or whose later
    /// end, is nearest to that moment.
    fn rank(&self, facts: &AccountFacts, severity: Severity) -> (Reverse<u8>, u64) {
        let moment = facts.moment_ms();
        let lasts = self.since_ms <= moment.saturating_add(TOGETHER_MS) && moment < self.end_ms();
        (
            Reverse(severity as u8 + u8::from(self.is_recent(facts)) + u8::from(lasts)),
            self.since_ms
                .abs_diff(moment)
                .min(facts.at_ms.and_then(|at| self.ended_ms?.checked_sub(at)).unwrap_or(u64::MAX)),
        )
    }

    /// Returns false for planned states, and for risks such as a missing backup.
    fn is_incident(&self, facts: &AccountFacts) -> bool {
        let (Some(known), code) = (self.problem(), self.code) else { return true };
        // Every orderly restart has such effects for a moment. It stalls requests and breaks paths only while the daemon
        // connects. The packets that it has lost are counted for longer.
        let is_restart = |event: &Record| event.is_start_of(event.host) || event.is_stop_of(event.host);
        let is_involved = |event: &Record| is_restart(event) && self.hosts.contains(&event.host);
        let is_lasting = || match code {
            Code::PacketsLost => facts.before(facts.asked.1, TOGETHER_MS, is_involved).is_none(),
            _ if code == Code::PathBroken || is_stall(code) => {
                facts.before(facts.asked.1, PASSING_MS, is_restart).is_none()
            }
            _ => false,
        };
        let may_pass = known.alarm.is_none() && Code::HostStopped.explains(code) && !is_lasting();
        let does_harm = code.entry().health > Health::Healthy
            || self.is_break_in()
            || code.is_network_fault()
            || code.explains(Code::CopiesMissing)
            || matches!(code, Code::ClockSkew | Code::DiskFailing);
        self.severity > Severity::Info && does_harm && !may_pass
    }

    fn overlaps(&self, other: &Fault) -> bool {
        self.since_ms.max(other.since_ms) <= self.end_ms().min(other.end_ms()).saturating_add(TOGETHER_MS)
    }

    /// Returns true if `effect` follows from this fault.
    ///
    /// A fault of the storage network has its own rule. A lost majority follows from each outage that covers its start.
    /// Any other effect needs all of these: this fault can account for the effect's severity and duration, both concern a
    /// common host (or one names no host), the effect began during this fault, and the table of codes knows it as an effect.
    fn explains(&self, facts: &AccountFacts, effect: &Fault) -> bool {
        if self.cuts_paths {
            return self.cuts_off(facts, effect);
        }
        // The table lets a silent host explain packet loss, but an alarm shows that the loss is the cause.
        if effect.cuts_paths && network::SILENCES.contains(&self.code) {
            return false;
        }
        if matches!(effect.sign, Sign::NoMajority(_)) {
            return matches!(self.sign, Sign::Outage(outage) if outage.covers(effect.since_ms));
        }

        // This fault is outlasted if it has ended while the effect goes on.
        let is_outlasted = self.ended_ms.is_some() && effect.ended_ms.is_none();
        let began_within = effect.since_ms <= self.end_ms().saturating_add(SKEW_TOLERANCE_MS);

        // An alarm needs a majority and the hosts' reports, so it may be raised only when its cause is over.
        let is_aftermath = !self.has_passed()
            && effect.ended_ms.unwrap_or(facts.asked.1) <= self.end_ms().saturating_add(RECOVERY_MS);
        let is_excusable = match effect.severity {
            // A planned stop excuses nothing critical.
            Severity::Critical => {
                self.severity > Severity::Info && (is_aftermath || began_within && !is_outlasted)
            }
            _ => !(is_outlasted && self.has_passed()),
        };

        let is_related = self.hosts.is_empty()
            || effect.hosts.is_empty()
            || self.hosts.iter().any(|host| effect.hosts.contains(host));

        // Heartbeats date an outage exactly, but other faults may be found late. An event does not tell when its fault ended.
        let lead_ms = if self.code == Code::HostDown { NOTICE_MS } else { TOGETHER_MS };
        let lag_ms = if matches!(self.sign, Sign::Event(_)) { TOGETHER_MS } else { NOTICE_MS };
        let began_in_time = (self.since_ms.saturating_sub(lead_ms)..=self.end_ms().saturating_add(lag_ms))
            .contains(&effect.since_ms);
        let is_known_cause = match (self.code, effect.code) {
            // Notifications list the absent hosts under the lost majority, but they are its cause.
            (Code::HostDown, Code::NoQuorum) => true,
            (Code::NoQuorum, Code::HostDown) => false,
            (cause, effect) => cause.explains(effect),
        };
        is_excusable && is_related && self.overlaps(effect) && began_in_time && is_known_cause
    }

    /// Returns true if this is a better record of the same fault as `other`.
    fn replaces(&self, other: &Fault) -> bool {
        let [lasts, other_lasts] = [self, other].map(|fault| fault.ended_ms.is_none());
        self.subject == other.subject
            && self.overlaps(other)
            && match (self.sign, other.sign) {
                (Sign::Outage(_) | Sign::NoMajority(_), Sign::Problem(_)) => {
                    other.code == self.code && (lasts || !other_lasts)
                }
                (Sign::Problem(_), Sign::Event(_)) => other.code == self.code,
                (Sign::Problem(_), Sign::Outage(_)) => match self.code {
                    Code::HostStuck | Code::HostCrashing | Code::HostExpelled => lasts || !other_lasts,
                    _ => false,
                },
                _ => false,
            }
    }

    /// Explains this fault alone, according to the sign by which it is known. Those of `all` faults that this one replaces
    /// in the list contribute their advice or their reason.
    fn account(&self, facts: &AccountFacts, all: &[Fault]) -> Explanation {
        let mut replaced = all.iter().filter(|other| self.replaces(other));
        let (headline, claim, advice) = match self.sign {
            Sign::NoMajority(outages) => return lost_majority(facts, outages, self.since_ms, self.ended_ms),
            Sign::Outage(outage @ Outage { host: host_id, event, ended_ms, .. }) => {
                let now = HostNow {
                    host: host_id,
                    is_up: ended_ms.is_some() && facts.answers(host_id),
                    findings: Vec::new(),
                };
                // A host that may be cut off must not advise to give up the others.
                let advice = replaced
                    .filter(|_| !facts.is_minority_view())
                    .filter_map(|other| other.problem()?.advice())
                    .collect();
                let mut account = Explanation { advice, ..host::outage(facts, &now, event) };
                account.headline += &outage.describe_relapses();
                network::add_suspect(self.suspect(facts, all), &mut account);
                return account;
            }
            Sign::Event(event) => {
                if let Some(account) = vm::explain(facts, &self.subject.id, event) {
                    let headline = format!("Virtual machine {} {}", self.subject.id, account.headline);
                    return Explanation { headline, ..account };
                }

                let subject = self.subject.describe(|host| facts.name(host.0));
                let name = facts.name(event.host);
                let at = format_utc(event.at_ms);
                let text = event.evidence(facts).text;
                (
                    format!("Host {name} reported a fault of {subject} at {at}: {text}."),
                    facts.claim(event),
                    None,
                )
            }
            Sign::Problem(known) => {
                let claim = known.claim(facts);
                let since = format_utc(self.since_ms);
                let time = match (known.alarm, self.ended_ms) {
                    (_, Some(ended)) => format!("Alarm from {since} until {}", format_utc(ended)),
                    (Some(_), None) => format!("Alarm since {since}"),
                    (None, None) => "Current problem".into(),
                };
                let mut headline = format!("{time}: {}.", known.problem.summary);

                // The event often has the reason, such as the error of a device.
                if let Some(event) = replaced.find(|other| matches!(other.sign, Sign::Event(_))) {
                    headline += &format!(" {}", event.account(facts, all).headline);
                }
                (headline, claim, known.advice())
            }
        };

        // A symptom says what happened but not why, so it does not count as a cause.
        let is_known = !self.is_symptom() && self.severity > Severity::Info;
        Explanation {
            verdict: if is_known { Verdict::CauseFound } else { Verdict::NothingConclusive },
            headline,
            at_ms: Some(self.since_ms),
            timeline: vec![claim.clone()],
            causes: vec![claim],
            advice: Vec::from_iter(advice),
            ..Explanation::default()
        }
    }

    /// Names the orderly stops during which this problem began. They excuse nothing critical, but may well be its reason.
    fn add_planned_stops(&self, facts: &AccountFacts, all: &[Fault], account: &mut Explanation) {
        let is_reason = |stop: &&Fault| {
            let is_related = self.hosts.is_empty() || stop.hosts.iter().any(|host| self.hosts.contains(host));
            let time = stop.since_ms.saturating_sub(NOTICE_MS)..stop.end_ms();
            stop.code == Code::HostStopped
                && stop.code.explains(self.code)
                && is_related
                && time.contains(&self.since_ms)
        };
        let stops = Vec::from_iter(all.iter().filter(is_reason));
        if self.problem().is_none() || stops.is_empty() {
            return;
        }
        let phrases = stops.iter().map(|stop| {
            format!("{} {}", stop.subject.describe(|host| facts.name(host.0)), stopped(stop.since_ms))
        });
        account.headline += &format!(" Planned work: {}.", listed(phrases));
        account.advice.extend(stops.iter().filter_map(|stop| stop.problem()?.advice()));
    }

    /// Returns this fault, followed by the outages that it has caused. Their effects are its effects too.
    fn with_outages<'b>(&'b self, facts: &AccountFacts, all: &'b [Fault<'a>]) -> Vec<&'b Fault<'a>> {
        let outages = all.iter().filter(|it| matches!(it.sign, Sign::Outage(_)) && self.explains(facts, it));
        [self].into_iter().chain(outages).collect()
    }

    /// Adds the outages, the lost majority and the worst critical problem that follow from this fault to its headline.
    fn add_effects(&self, facts: &AccountFacts, all: &[Fault<'a>], account: &mut Explanation) {
        let causes = self.with_outages(facts, all);
        network::add_outages(facts, &causes[1..], account);

        let effects = all.iter().filter(|it| causes.iter().any(|cause| cause.explains(facts, it)));
        if let Some(loss) = effects.clone().find(|it| matches!(it.sign, Sign::NoMajority(_))) {
            account.headline += &format!(" {}", loss.account(facts, all).headline);

            // Another of the absent hosts may only be cut off, and then it is the easier one to bring back.
            let own = self.problem().or_else(|| self.suspect(facts, all));
            let absent = all.iter().filter(|it| it.explains(facts, loss));
            let mut suspects = absent.filter_map(|outage| outage.suspect(facts, all));
            network::add_suspect(suspects.find(|it| Some(*it) != own), account);
        }
        let critical = effects.filter(|it| it.severity == Severity::Critical).filter_map(Fault::problem);
        if let Some(effect) =
            critical.max_by_key(|it| (it.ended_ms.is_none(), it.problem.code.entry().health))
        {
            account.headline += &format!(" Effect: {}.", effect.problem.summary);
        }
    }

    /// Moves the similar outages of the same host from `roots` into the account of this one, so that they cannot push
    /// other faults off the list. An outage that still lasts keeps its place.
    fn absorb_repetitions(&self, roots: &mut Vec<&Fault>, account: &mut Explanation) {
        let Sign::Outage(own) = self.sign else { return };
        let is_repetition = |other: &mut &Fault| match other.sign {
            Sign::Outage(other) => {
                other.host == own.host
                    && other.was_interrupted == own.was_interrupted
                    && other.ended_ms.is_some()
            }
            _ => false,
        };
        let mut times = Vec::from_iter(roots.extract_if(.., is_repetition).map(|other| other.since_ms));
        times.sort_unstable();

        account.headline += &match times[..] {
            [] => return,
            [only] => format!(" It had another outage at {}.", format_utc(only)),
            [first, .., last] => {
                format!(
                    " It had {} more outages from {} to {}.",
                    times.len(),
                    format_utc(first),
                    format_utc(last)
                )
            }
        };
    }

    /// Moves the outages that have the same time and cause as this one from `roots` into its account.
    fn absorb_alike(&self, facts: &AccountFacts, roots: &mut Vec<&Fault>, account: &mut Explanation) {
        let Sign::Outage(own) = self.sign else { return };

        let cause = fate(facts, own.host, self.since_ms).cause;
        let mut hosts = BTreeSet::new();
        roots.retain(|other| match other.sign {
            Sign::Outage(Outage { host, .. })
                if other.since_ms.abs_diff(self.since_ms) <= TOGETHER_MS
                    && other.ended_ms.is_some() == self.ended_ms.is_some() =>
            {
                let fate = fate(facts, host, other.since_ms);
                if fate.cause == cause {
                    hosts.insert(host);
                    account.timeline.extend(fate.claims);
                }
                fate.cause != cause
            }
            _ => true,
        });

        hosts.remove(&own.host);
        if !hosts.is_empty() {
            let names = listed(hosts.iter().map(|host| facts.name(*host)));
            account.headline += &format!(" The same happened to {names} within a minute.");
        }
    }
}
