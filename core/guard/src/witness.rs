//! The rules by which a node witnesses the guard of another host (docs/decisions/0070).

use crate::budget::DailyBudget;
use crate::{Entry, Fingerprint, PAGE_ENTRIES, RecordKind};
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_alarm::{
    AlarmRegistry, Code, GuardFinding, NotificationTarget, ObjectType, Problem, Severity, Subject,
    WitnessReport,
};
use holdfast_types::{Duration, NodeId, Time, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Number of nodes that keep a host's journal.
pub const WITNESSES: usize = 2;
/// Time for which a running node's guard may be silent. It outlasts an upgrade and a boot.
const SILENCE_LIMIT: Duration = Duration::from_secs(120);
/// The most that one missing answer adds to a silence, because the witness itself may have been suspended.
const MAX_SILENT_STEP: Duration = Duration::from_secs(10);
/// Amount of a journal that a witness takes in a day. A flood of entries cannot push out the evidence quickly.
const BYTES_PER_DAY: u64 = 8 << 20;
/// Age up to which a new witness announces the acceptances that it finds in a journal.
const RECENT_SECONDS: u64 = 600;
const MAX_NOTICES: usize = 100;
const MAX_DELIVERED_KEYS: usize = 1000;
const MAX_NAMED_ACCEPTANCES: usize = 10;
const REWRITTEN: &str = "journal-rewritten";

/// Returns the witnesses of a host: the next nodes by ID. The only node of a cluster witnesses itself.
pub fn witnesses_of(host: NodeId, nodes: impl Iterator<Item = NodeId> + Clone) -> Vec<NodeId> {
    let ring = nodes.clone().filter(|node| *node > host).chain(nodes.filter(|node| *node < host));
    let next = Vec::from_iter(ring.take(WITNESSES));
    if next.is_empty() { [host].into() } else { next }
}

/// The outcome of asking a host for its journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JournalReply {
    Page(Vec<Entry>),
    /// The node is up, but no guard has answered.
    Silent,
    /// The node is down or cut off, which has an alarm of its own.
    NodeAway,
}

/// A message that a witness sends to the notification targets by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The identities of the events. Both witnesses compute the same ones.
    pub keys: Vec<Fingerprint>,
    pub problem: Problem,
}

/// The part of a witness's knowledge that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessMemory {
    /// The newest entry that was fetched. `None` while the witness looks for the start of a journal.
    head: Option<Entry>,
    /// True once the witness has reached the end of the journal that it first found.
    has_caught_up: bool,
    /// The start of a silence that has exceeded its limit.
    stopped: Option<UnixSeconds>,
    /// The time and the description of a rewrite that nobody has acknowledged.
    rewritten: Option<(UnixSeconds, String)>,
    undelivered: Vec<Notice>,
}

/// A node's view of one host's guard.
#[derive(Clone, Debug)]
pub struct Witness {
    host: NodeId,
    memory: WitnessMemory,
    silence: Duration,
    last_reply: Time,
    budget: DailyBudget,
    /// The time at which the journal last exceeded its allowance.
    overrun: Option<Time>,
    delivered: VecDeque<Fingerprint>,
}

impl Witness {
    pub fn new(host: NodeId, memory: WitnessMemory) -> Witness {
        Witness {
            host,
            memory,
            silence: Duration::ZERO,
            last_reply: Time(0),
            budget: DailyBudget::new(BYTES_PER_DAY),
            overrun: None,
            delivered: VecDeque::new(),
        }
    }

    pub fn memory(&self) -> &WitnessMemory {
        &self.memory
    }

    /// Returns the number of the first entry to ask for. The last known entry is fetched again, to compare it.
    pub fn wanted(&self) -> u64 {
        self.memory.head.as_ref().map_or(0, |head| head.number)
    }

    /// Takes a reply, and returns the new entries to keep. `has_guard` is true if the cluster knows of a guard there.
    pub fn observe(
        &mut self,
        now: Time,
        at: UnixSeconds,
        has_guard: bool,
        reply: JournalReply,
    ) -> Vec<Entry> {
        let step = now.since(core::mem::replace(&mut self.last_reply, now)).min(MAX_SILENT_STEP);
        self.overrun.take_if(|last| now.since(*last) > Duration::from_secs(3600));
        match reply {
            JournalReply::Page(page) if is_chain(&page) => {
                (self.silence, self.memory.stopped) = (Duration::ZERO, None);
                return self.take(now, at, page);
            }
            // A restart of the node pauses the count, and does not reset it.
            JournalReply::NodeAway => {}
            _ if has_guard || self.memory.has_caught_up => self.silence = Duration(self.silence.0 + step.0),
            _ => {}
        }
        if self.silence >= SILENCE_LIMIT && self.memory.stopped.is_none() {
            let since = UnixSeconds(at.0.saturating_sub(SILENCE_LIMIT.0 / 1_000_000_000));
            self.memory.stopped = Some(since);
            self.announce(self.stopped(since));
        }
        Vec::new()
    }

    fn take(&mut self, now: Time, at: UnixSeconds, mut page: Vec<Entry>) -> Vec<Entry> {
        let is_last = page.len() < PAGE_ENTRIES;
        if let Some(head) = &self.memory.head {
            if page.first() != Some(head) {
                let text = format!(
                    "the guard's journal was rewritten or replaced: its entry {} is gone",
                    head.number
                );
                if self.memory.rewritten.is_none() {
                    self.announce(self.rewritten(at, &text));
                    self.memory.rewritten = Some((at, text));
                }
                self.memory.head = None;
                return Vec::new();
            }
            page.remove(0);
        }
        if !page.is_empty() && self.budget.is_spent(now) {
            if self.overrun.replace(now).is_none() {
                self.announce(self.overrun());
            }
            return Vec::new();
        }
        self.budget.spend(now, page.iter().map(|entry| entry.record.bytes()).sum());
        self.announce_acceptances(at, &page);
        self.memory.head = page.last().cloned().or(self.memory.head.take());
        self.memory.has_caught_up |= is_last;
        page
    }

    fn announce_acceptances(&mut self, at: UnixSeconds, page: &[Entry]) {
        let accepted = Vec::from_iter(page.iter().filter(|Entry { record, .. }| {
            let is_news = self.memory.has_caught_up || at.0.abs_diff(record.at.0) < RECENT_SECONDS;
            is_news && matches!(record.kind, RecordKind::Acceptance(_))
        }));
        let Some(last) = accepted.last() else { return };
        let named = accepted.iter().take(MAX_NAMED_ACCEPTANCES);
        let mut lines = Vec::from_iter(named.map(|it| format!("{}: {}", it.record.path, it.record.text)));
        let more = accepted.len() - lines.len();
        lines.extend((more > 0).then(|| format!("{more} more were accepted")));
        let summary = format!("node {}: {}", self.host, lines.join("; "));
        let subject = Subject::new(ObjectType::Finding, format!("accepted-{}", last.hash().id()));
        let keys = accepted.iter().map(|entry| entry.hash().clone()).collect();
        self.queue(Notice { keys, problem: Problem::new(Code::GuardOverruled, subject, summary) });
    }

    fn announce(&mut self, finding: GuardFinding) {
        let head = self.memory.head.as_ref().map_or(&[][..], |head| head.hash().as_bytes());
        let summary = format!("node {}: {}", self.host, finding.text);
        let problem = Problem::new(finding.alarm, Subject::new(ObjectType::Finding, &finding.id), summary);
        self.queue(Notice {
            keys: [Fingerprint::of(&[finding.id.as_bytes(), head])].into(),
            problem: Problem { since_ms: finding.since.map(UnixSeconds::as_millis), ..problem }
                .advice(format!("on node {}: {}", self.host, finding.advice)),
        });
    }

    fn queue(&mut self, notice: Notice) {
        // A flood of acceptances must not displace a graver notice.
        let undelivered = &mut self.memory.undelivered;
        undelivered.push(notice);
        undelivered.sort_by_key(|notice| core::cmp::Reverse(notice.problem.severity));
        undelivered.truncate(MAX_NOTICES);
    }

    /// Returns the notices that no target has received.
    pub fn undelivered(&self) -> &[Notice] {
        &self.memory.undelivered
    }

    /// Notes that this witness or the other one has delivered a notice.
    pub fn delivered(&mut self, notice: &Notice) {
        self.memory.undelivered.retain(|other| other != notice);
        self.delivered.extend(notice.keys.iter().cloned());
        self.delivered.drain(..self.delivered.len().saturating_sub(MAX_DELIVERED_KEYS));
    }

    pub fn has_delivered(&self, keys: &[Fingerprint]) -> bool {
        keys.iter().all(|key| self.delivered.contains(key))
    }

    /// Ends the finding about a rewrite once its alarm is acknowledged. Nothing else can end it.
    pub fn follow_alarms(&mut self, registry: &AlarmRegistry) {
        let subject = Subject::new(ObjectType::Finding, self.id(REWRITTEN));
        if registry.active().any(|alarm| alarm.subject == subject && !alarm.acknowledged_by.is_empty()) {
            self.memory.rewritten = None;
        }
    }

    /// Adds this witness's findings to a report. `write_error` says why the entries cannot be stored.
    pub fn report(&self, report: &mut WitnessReport, write_error: Option<&str>) {
        report.stopped.extend(self.memory.stopped.map(|since| (self.host, self.stopped(since))));
        let rewritten = self.memory.rewritten.iter().map(|(at, text)| self.rewritten(*at, text));
        let unkept = write_error.map(|why| GuardFinding {
            severity: Severity::Warning,
            ..self.finding("journal-not-kept", why, "nothing; make room on that witness", None)
        });
        let all = rewritten.chain(self.overrun.map(|_| self.overrun())).chain(unkept);
        report.journals.extend(all.map(|finding| (self.host, finding)));
    }

    fn stopped(&self, since: UnixSeconds) -> GuardFinding {
        let advice =
            "run `journalctl -u holdfast-guard` to see who stopped it, then `systemctl start holdfast-guard`";
        self.finding(
            "guard-stopped",
            "the guard has not answered for 2 minutes, although the node is up",
            advice,
            Some(since),
        )
    }

    fn rewritten(&self, at: UnixSeconds, text: &str) -> GuardFinding {
        let advice = format!(
            "trust nothing; read `holdfast guard changes --host {}` on one of its witnesses. If you restored the host \
             or removed its history yourself, acknowledge the alarm",
            self.host
        );
        self.finding(REWRITTEN, text, &advice, Some(at))
    }

    fn overrun(&self) -> GuardFinding {
        let text = "the guard's journal grows faster than any guard writes, so its witnesses are behind";
        self.finding(
            "events-lost",
            text,
            "run `holdfast guard check`, and compare the guard with its package",
            None,
        )
    }

    fn finding(&self, code: &str, text: &str, advice: &str, since: Option<UnixSeconds>) -> GuardFinding {
        let (alarm, severity) = (Code::GuardSilent, Severity::Critical);
        GuardFinding { id: self.id(code), alarm, severity, text: text.into(), advice: advice.into(), since }
    }

    fn id(&self, code: &str) -> String {
        format!("{code}-{}", self.host)
    }
}

fn is_chain(page: &[Entry]) -> bool {
    page.len() <= PAGE_ENTRIES
        && page.iter().all(Entry::is_intact)
        && page.array_windows().all(|[before, entry]| entry.follows(before))
}

/// Returns the changes of the alarm registry that would hide a break-in, each with the targets that must hear of it.
/// Root on any host can make them.
pub fn overrulings(before: &AlarmRegistry, after: &AlarmRegistry) -> Vec<(Problem, Vec<NotificationTarget>)> {
    let notice = |id: String, summary| {
        Problem::new(Code::GuardOverruled, Subject::new(ObjectType::Finding, id), summary)
    };
    let targets = || before.targets.values().map(|target| NotificationTarget::clone(target));
    let lost = targets().filter_map(|old| {
        let what = match after.targets.get(&old.name) {
            None => "was removed".to_string(),
            Some(new) if new.kind != old.kind => "was replaced".to_string(),
            Some(new) if new.min_severity > old.min_severity => {
                format!("now gets only {} alarms", new.min_severity)
            }
            Some(_) => return None,
        };
        let problem =
            notice(format!("target-{}", old.name), format!("the notification target {} {what}", old.name));
        Some((problem, [NotificationTarget { min_severity: Severity::Info, ..old }].into()))
    });
    let muted = after.mutes.values().filter(|mute| {
        !before.mutes.contains_key(&mute.id)
            && mute.code.is_none_or(Code::is_from_guard)
            && mute.subject.as_ref().is_none_or(|subject| subject.object_type == ObjectType::Finding)
    });
    let muted = muted.map(|mute| {
        notice(
            format!("mute-{}", mute.id),
            format!("{} has muted alarms of the guard: {}", mute.actor, mute.reason),
        )
    });
    let acknowledged = after.alarms.values().filter(|alarm| {
        let is_new = before.alarms.get(&alarm.id).is_none_or(|old| old.acknowledged_by.is_empty());
        let hides = alarm.notified.0 == 0 || alarm.subject.id.starts_with(REWRITTEN);
        alarm.code.is_from_guard() && !alarm.acknowledged_by.is_empty() && is_new && hides
    });
    let acknowledged = acknowledged.map(|alarm| {
        notice(
            format!("alarm-{}", alarm.id),
            format!("{} has acknowledged: {}", alarm.acknowledged_by, alarm.summary),
        )
    });
    lost.chain(muted.chain(acknowledged).map(|problem| (problem, targets().collect()))).collect()
}
