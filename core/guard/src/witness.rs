//! The rules by which a host witnesses the guard of another host (docs/design/guard.md#witnesses).

use crate::budget::DailyBudget;
use crate::{Entry, Fingerprint, PAGE_ENTRIES, RecordKind};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_alarm::{
    AlarmRegistry, Code, GuardFinding, NotificationTarget, ObjectType, Problem, Severity, Subject,
    WitnessReport,
};
use holdfast_types::{Duration, HostId, Time, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Number of hosts that keep a host's journal.
pub const WITNESSES: usize = 2;
/// Time for which a running host's guard may be silent. It outlasts an upgrade and a boot.
const SILENCE_LIMIT: Duration = Duration::from_secs(120);
/// Maximum time that one missing answer adds to a guard's silence. The witness itself may have been suspended in between.
const MAX_SILENT_STEP: Duration = Duration::from_secs(10);
/// The ratio at which a silence is forgotten: the guard must answer for this many times as long as it was silent.
const RECOVERY_FACTOR: u64 = 4;
/// Minimum interval between two notices of rewrites.
const REWRITE_NOTICE_INTERVAL: Duration = Duration::from_secs(600);
/// Amount of a journal that a witness takes in a day. A flood of entries cannot push out the evidence quickly.
const BYTES_PER_DAY: u64 = 8 << 20;
/// Age up to which a new witness announces the acceptances that it finds in a journal.
const RECENT_SECONDS: u64 = 600;
const MAX_NOTICES: usize = 100;
const MAX_DELIVERED_KEYS: usize = 1000;
const MAX_KNOWN_ACCEPTANCES: usize = 10_000;
const MAX_KNOWN_APPROVALS: usize = 1000;
const MAX_NAMED_ACCEPTANCES: usize = 10;
const STOPPED: &str = "guard-stopped";
const REWRITTEN: &str = "journal-rewritten";

/// Returns the witnesses of a host, from the cluster's hosts in the order of their IDs, each with a flag that is true
/// if it is up.
///
/// The witnesses are the hosts that joined just before the host, so that nobody can displace them by adding hosts. The
/// first two hosts take the hosts that joined next. Substitutes are added until two witnesses are up. The only host of a
/// cluster witnesses itself.
pub fn witnesses_of(host: HostId, hosts: &[(HostId, bool)]) -> Vec<HostId> {
    let older = hosts.iter().rev().filter(|(host_id, _)| *host_id < host);
    let newer = hosts.iter().filter(|(host_id, _)| *host_id > host);
    let mut witnesses = Vec::new();
    let mut running = 0;
    for (host_id, is_up) in older.chain(newer) {
        if running == WITNESSES {
            break;
        }
        witnesses.push(*host_id);
        running += usize::from(*is_up);
    }
    if witnesses.is_empty() { [host].into() } else { witnesses }
}

/// The outcome of asking a host for its journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JournalReply {
    Page(Vec<Entry>),
    /// The host is up, but no guard has answered.
    Silent,
    /// The host is down or cut off, which has an alarm of its own.
    HostAway,
}

/// A message that a witness sends to the notification targets by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The identities of the events. Both witnesses compute the same ones.
    pub keys: Vec<Fingerprint>,
    pub problem: Problem,
    /// The approval that the host cites for these acceptances. They need no message if that approval was announced.
    pub approval: Option<Fingerprint>,
}

/// The part of a witness's knowledge that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessMemory {
    /// The newest entry that was fetched. `None` while the witness looks for the start of a journal.
    head: Option<Entry>,
    /// False while the witness reads entries that were written before it followed this journal.
    has_caught_up: bool,
    /// The identity of the guard's history at its last start.
    history: Option<Fingerprint>,
    /// The keys of the acceptances that are in force.
    acceptances: BTreeSet<Fingerprint>,
    /// The keys of the last approvals for which this witness has made a notice.
    approvals: VecDeque<Fingerprint>,
    /// The start of a silence that has exceeded its limit.
    stopped: Option<UnixSeconds>,
    /// The time and the description of a rewrite that nobody has acknowledged.
    rewritten: Option<(UnixSeconds, String)>,
    undelivered: Vec<Notice>,
}

/// A host's view of one host's guard.
#[derive(Clone, Debug)]
pub struct Witness {
    host: HostId,
    /// The name by which notices call the host.
    name: String,
    memory: WitnessMemory,
    silence: Duration,
    last_reply: Time,
    budget: DailyBudget,
    /// The time at which the journal last exceeded its allowance.
    overrun: Option<Time>,
    rewrite_announced: Option<Time>,
    /// The keys of the delivered notices, each with the time until which an equal notice counts as delivered.
    delivered: VecDeque<(Fingerprint, Time)>,
}

impl Witness {
    pub fn new(host: HostId, name: String, memory: WitnessMemory) -> Witness {
        Witness {
            host,
            name,
            memory,
            silence: Duration::ZERO,
            last_reply: Time(0),
            budget: DailyBudget::new(BYTES_PER_DAY),
            overrun: None,
            rewrite_announced: None,
            delivered: VecDeque::new(),
        }
    }

    /// Creates a witness that stands in for an absent one. Its `memory` may be old, so it does not announce the entries
    /// that the regular witnesses have seen since.
    pub fn substitute(host: HostId, name: String, memory: WitnessMemory) -> Witness {
        Witness::new(host, name, WitnessMemory { head: None, has_caught_up: false, stopped: None, ..memory })
    }

    /// Returns true if the witness has an open finding or an unsent notice. It must then stay, even after it was replaced.
    pub fn is_busy(&self) -> bool {
        self.memory.rewritten.is_some() || !self.memory.undelivered.is_empty()
    }

    /// Changes the name by which later notices call the host.
    pub fn rename(&mut self, name: &str) {
        self.name = name.into();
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
                // An answer reduces the silence only slowly. Otherwise a guard could be off nearly all the time, and
                // answer every other minute.
                let rest = Duration(self.silence.0.saturating_sub(step.0 / RECOVERY_FACTOR));
                self.silence = self.memory.stopped.take().map_or(rest, |_| Duration::ZERO);
                return self.take(now, at, page);
            }
            // A restart of the host pauses the count, and does not reset it.
            JournalReply::HostAway => {}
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

    /// Checks a page, a batch of consecutive entries from the watched host's journal, and announces the acceptances and
    /// approvals in it. Returns its new entries, or none if the journal was rewritten or has used up its budget of bytes.
    fn take(&mut self, now: Time, at: UnixSeconds, mut page: Vec<Entry>) -> Vec<Entry> {
        let is_last_page = page.len() < PAGE_ENTRIES;

        // The page must begin with the last known entry. Otherwise the journal has lost entries, or was rewritten.
        if let Some(head) = &self.memory.head {
            let text = match page.first() {
                Some(first) if first == head => None,
                Some(first) if first.number > head.number => Some(format!(
                    "the guard's journal has lost its entries up to {} before a witness could compare them",
                    first.number - 1
                )),
                _ => Some(format!(
                    "the guard's journal was rewritten or replaced: its entry {} is gone",
                    head.number
                )),
            };
            if let Some(text) = text {
                self.note_rewrite(now, at, text);
                self.memory.head = None;
                self.memory.has_caught_up = false;
                return Vec::new();
            }
            page.remove(0);
        }

        // The budget limits how much the watched host can send. Announce only the beginning of an overrun.
        if !page.is_empty() && self.budget.is_spent(now) {
            let overrun_begins = self.overrun.replace(now).is_none();
            if overrun_begins {
                self.announce(self.overrun());
            }
            return Vec::new();
        }
        self.budget.spend(now, page.iter().map(|entry| entry.record.bytes()).sum());

        // Group the new acceptances by their approval. Old entries are no news while the witness is catching up.
        let mut accepted = BTreeMap::<_, Vec<_>>::new();
        for entry in &page {
            let memory = &mut self.memory;
            let is_news = memory.has_caught_up || at.0.abs_diff(entry.record.at.0) < RECENT_SECONDS;
            match &entry.record.kind {
                RecordKind::Start(history) => {
                    let previous_history = memory.history.replace(history.clone());
                    let is_replaced = previous_history.is_some_and(|previous| previous != *history);
                    if is_replaced && memory.has_caught_up {
                        self.note_rewrite(
                            now,
                            at,
                            "the guard's history of files was deleted or replaced".into(),
                        );
                    }
                }
                RecordKind::Acceptance { key, is_critical, approval }
                    if !memory.acceptances.contains(key) =>
                {
                    if memory.acceptances.len() < MAX_KNOWN_ACCEPTANCES {
                        memory.acceptances.insert(key.clone());
                    }

                    // A critical finding is announced as if no approval covered it.
                    let approval = if *is_critical { None } else { approval.clone() };
                    if is_news {
                        accepted.entry(approval).or_default().push(entry);
                    }
                }
                RecordKind::Approval(key) if is_news => self.announce_approval(key, entry),
                RecordKind::Withdrawal(key) => _ = memory.acceptances.remove(key),
                _ => {}
            }
        }

        for (approval, entries) in accepted {
            self.announce_acceptances(&entries, approval);
        }

        self.memory.head = page.last().cloned().or(self.memory.head.take());
        self.memory.has_caught_up |= is_last_page;
        page
    }

    fn note_rewrite(&mut self, now: Time, at: UnixSeconds, text: String) {
        let is_due = self.rewrite_announced.is_none_or(|last| now.since(last) >= REWRITE_NOTICE_INTERVAL);
        if is_due || self.memory.rewritten.is_none() {
            self.rewrite_announced = Some(now);
            self.announce(self.rewritten(at, &text));
        }
        self.memory.rewritten = Some((at, text));
    }

    fn announce_approval(&mut self, key: &Fingerprint, entry: &Entry) {
        let subject = Subject::new(ObjectType::Finding, format!("approval-{}", key.id()));
        let problem =
            Problem::new(Code::GuardOverruled, subject, format!("{}: {}", self.name, entry.record.text));
        let notice = Notice { keys: [entry.hash().clone()].into(), problem, approval: None };
        self.queue(notice.clone());
        // Remember the approval only if its notice was queued. A full queue may have dropped the notice.
        let WitnessMemory { approvals, undelivered, .. } = &mut self.memory;
        approvals.extend(undelivered.contains(&notice).then(|| key.clone()));
        approvals.drain(..approvals.len().saturating_sub(MAX_KNOWN_APPROVALS));
    }

    fn announce_acceptances(&mut self, accepted: &[&Entry], approval: Option<Fingerprint>) {
        let Some(last) = accepted.last() else { return };
        let named = accepted.iter().take(MAX_NAMED_ACCEPTANCES);
        let mut lines = Vec::from_iter(named.map(|it| format!("{}: {}", it.record.path, it.record.text)));
        let more = accepted.len() - lines.len();
        lines.extend((more > 0).then(|| format!("{more} more were accepted")));
        let summary = format!("{}: {}", self.name, lines.join("; "));
        let subject = Subject::new(ObjectType::Finding, format!("accepted-{}", last.hash().id()));
        let keys = accepted.iter().map(|entry| entry.hash().clone()).collect();
        let mut problem = Problem::new(Code::GuardOverruled, subject, summary);
        if accepted
            .iter()
            .any(|it| matches!(it.record.kind, RecordKind::Acceptance { is_critical: true, .. }))
        {
            problem.severity = Severity::Critical;
        }
        self.queue(Notice { keys, problem, approval });
    }

    /// Queues the notice of a finding.
    fn announce(&mut self, finding: GuardFinding) {
        // The journal's last entry distinguishes two findings with the same ID. A stopped guard is the exception, because
        // only one of the witnesses may have fetched its last entry.
        let head = self.memory.head.as_ref().filter(|_| finding.id != self.id(STOPPED));
        let place = head.map_or(&[][..], |head| head.hash().as_bytes());
        let summary = format!("{}: {}", self.name, finding.text);
        let problem = Problem::new(finding.alarm, Subject::new(ObjectType::Finding, &finding.id), summary);
        self.queue(Notice {
            approval: None,
            keys: [Fingerprint::of(&[finding.id.as_bytes(), place])].into(),
            problem: Problem { since_ms: finding.since.map(UnixSeconds::as_millis), ..problem }
                .advice(format!("on {}: {}", self.name, finding.advice)),
        });
    }

    fn queue(&mut self, notice: Notice) {
        // Sort before truncating, so that a flood of acceptances cannot displace a more serious notice.
        let undelivered = &mut self.memory.undelivered;
        undelivered.push(notice);
        undelivered
            .sort_by_key(|notice| (notice.problem.code == Code::GuardOverruled, notice.approval.is_some()));
        undelivered.truncate(MAX_NOTICES);
    }

    /// Returns the notices that no target has received.
    pub fn undelivered(&self) -> &[Notice] {
        &self.memory.undelivered
    }

    /// Notes that this witness or the other one has delivered a notice.
    pub fn delivered(&mut self, notice: &Notice) {
        self.memory.undelivered.retain(|other| other != notice);
        // All silences of a guard have the same key.
        let may_recur = notice.problem.code == Code::GuardSilent;
        let until = if may_recur { self.last_reply + Duration(SILENCE_LIMIT.0 / 2) } else { Time::NEVER };
        self.delivered.extend(notice.keys.iter().map(|key| (key.clone(), until)));
        self.delivered.drain(..self.delivered.len().saturating_sub(MAX_DELIVERED_KEYS));
    }

    pub fn has_delivered(&self, keys: &[Fingerprint]) -> bool {
        keys.iter()
            .all(|key| self.delivered.iter().any(|(known, until)| known == key && self.last_reply < *until))
    }

    /// Returns true if this witness has found an approval in the journal, and has made its notice.
    pub fn has_witnessed(&self, approval: &Fingerprint) -> bool {
        self.memory.approvals.contains(approval)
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
            "see `journalctl -u holdfast-guard`; the guard must run, and must be able to write its journal";
        self.finding(
            STOPPED,
            "the guard has not answered for 2 minutes, although the host is up",
            advice,
            Some(since),
        )
    }

    fn rewritten(&self, at: UnixSeconds, text: &str) -> GuardFinding {
        let advice = format!(
            "trust nothing; read `holdfast guard changes --host {name}` on one of its witnesses. If you restored the host \
             or removed its history yourself, or only a witness that was away for long has a gap, acknowledge the alarm",
            name = self.name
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
        let alarm = Code::GuardSilent;
        let severity = Severity::Critical;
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
    // These changes silence critical alarms too, so even a target that takes only those is told.
    let unfiltered =
        |target: &NotificationTarget| NotificationTarget { min_severity: Severity::Info, ..target.clone() };
    let targets = || before.targets.values().map(|target| unfiltered(target));

    // A target that was removed, replaced or restricted is told at its old address.
    let weakened_targets = before.targets.values().filter_map(|old| {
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
        Some((problem, [unfiltered(old)].into()))
    });

    // Find the new mutes that can match an alarm of the guard.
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

    // Find the guard's alarms that were just acknowledged, and either were never sent or report a rewritten journal.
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

    weakened_targets.chain(muted.chain(acknowledged).map(|problem| (problem, targets().collect()))).collect()
}
