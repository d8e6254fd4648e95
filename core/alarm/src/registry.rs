//! The alarm registry: active and ended alarms, mutes and notification targets. The registry is a plain value
//! that is identical on every host.

use crate::{Code, ObjectType, Problem, Severity, Subject};
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_types::{Growing, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Maximum number of ended alarms to retain.
const MAX_ENDED_ALARMS: usize = 500;
/// Maximum time for which an ended alarm is retained.
const RETENTION_SECONDS: u64 = 90 * 86_400;
/// Time after a notification for which an alarm keeps its highest count of affected objects. A count that goes up and down
/// would otherwise cause a flood of notifications.
const PEAK_SECONDS: u64 = 3600;
/// Maximum number of mutes, and separately of targets.
pub const MAX_ENTRIES: usize = 256;

/// A problem that lasted long enough to be reported. The alarm is either active or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// Unique ID, starting at 1 and never reused.
    pub id: u64,
    pub code: Code,
    pub severity: Severity,
    pub subject: Subject,
    /// Description of the problem.
    pub summary: String,
    /// Recommended action for the operator.
    pub advice: String,
    /// Time when the problem began.
    pub since: UnixSeconds,
    /// Time when the problem became an alarm.
    pub raised: UnixSeconds,
    /// Time when the alarm ended. `None` while it is active.
    pub ended: Option<UnixSeconds>,
    /// Time of the last notification, or zero if none was sent.
    pub notified: UnixSeconds,
    /// True if a notification about the alarm's end was sent.
    pub end_notified: bool,
    /// The user who acknowledged the alarm. Empty if it is unacknowledged.
    pub acknowledged_by: String,
    /// Time of the acknowledgement.
    pub acknowledged: UnixSeconds,
    /// The recent peak of [`Problem::affected`].
    pub affected: u32,
    /// The time when the alarm became more severe or spread. A notification resets it to `None`.
    pub worsened: Option<UnixSeconds>,
}

impl Alarm {
    /// Creates an active alarm that nobody has been told about.
    pub fn new(id: u64, problem: Problem, now: UnixSeconds) -> Alarm {
        Alarm {
            id,
            code: problem.code,
            severity: problem.severity,
            subject: problem.subject,
            summary: problem.summary,
            advice: problem.advice,
            since: problem.since_ms.map_or(now, |ms| UnixSeconds(ms / 1000)),
            raised: now,
            ended: None,
            notified: UnixSeconds(0),
            end_notified: false,
            acknowledged_by: String::new(),
            acknowledged: UnixSeconds(0),
            affected: problem.affected,
            worsened: None,
        }
    }

    pub fn is_active(&self) -> bool {
        self.ended.is_none()
    }
    pub fn was_sent(&self) -> bool {
        self.notified.0 > 0
    }
    /// Returns true if the problem is more severe than this alarm, or has spread.
    pub(crate) fn is_exceeded_by(&self, problem: &Problem) -> bool {
        problem.severity > self.severity || problem.affected > self.affected
    }
    /// Returns true if the alarm must lower its count of affected objects to the problem's. The old peak would hide the
    /// next increase.
    pub(crate) fn has_receded_to(&self, problem: &Problem, now: UnixSeconds) -> bool {
        let peaked = self.worsened.unwrap_or(self.notified.max(self.raised));
        problem.affected < self.affected && now.0.abs_diff(peaked.0) >= PEAK_SECONDS
    }
    /// Returns the key that matches this alarm to its problem; see [`Problem::key`].
    pub fn key(&self) -> (Code, &Subject) {
        (self.code, &self.subject)
    }

    /// Returns the problem as this alarm last described it, for a cause that cannot be observed at present.
    pub fn last_problem(&self) -> Problem {
        Problem {
            severity: self.severity,
            since_ms: Some(self.since.as_millis()),
            affected: self.affected,
            ..Problem::new(self.code, self.subject.clone(), self.summary.clone()).advice(&self.advice)
        }
    }
}

/// A rule that temporarily suppresses notifications for matching alarms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mute {
    pub id: u64,
    /// The alarm code to mute. `None` matches all codes.
    pub code: Option<Code>,
    /// The subject to mute. `None` matches all subjects.
    pub subject: Option<Subject>,
    /// Expiry time of the mute.
    pub until: UnixSeconds,
    /// The reason that the operator gave.
    pub reason: String,
    /// The user who created the mute.
    pub actor: String,
}

/// A recipient of alarm notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationTarget {
    pub name: String,
    /// The delivery method and its settings.
    pub kind: DeliveryMethod,
    /// Minimum severity of the alarms that this target receives.
    pub min_severity: Severity,
}

/// The method by which notifications are delivered to a target.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryMethod {
    /// E-mail over SMTP.
    Mail {
        /// Server URL: `smtp://HOST:PORT`, or `smtps://HOST:PORT` for implicit TLS.
        server: String,
        /// SMTP user name. Empty if the server needs no authentication.
        user: String,
        password: String,
        /// Sender address. From format 56 on, it may have a display name, as [`crate::Mailbox`] writes it.
        from: String,
        /// Recipient addresses.
        to: Vec<String>,
    },
    /// HTTP POST with a JSON body.
    Webhook {
        url: String,
        /// Key for the HMAC signature of the body. Empty disables signing.
        secret: String,
    },
    /// A chat service that accepts `{"text": …}`, such as Slack, Mattermost, Rocket.Chat or Teams.
    Chat {
        /// URL of the incoming webhook.
        url: String,
    },
    /// A Prometheus Alertmanager.
    Alertmanager {
        /// Base URL, such as `http://HOST:9093`.
        url: String,
    },
}

impl core::fmt::Debug for DeliveryMethod {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        // Hide all fields, because even chat URLs are secrets.
        f.write_str(match self {
            DeliveryMethod::Mail { .. } => "Mail(..)",
            DeliveryMethod::Webhook { .. } => "Webhook(..)",
            DeliveryMethod::Chat { .. } => "Chat(..)",
            DeliveryMethod::Alertmanager { .. } => "Alertmanager(..)",
        })
    }
}

/// A change to the alarm registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmChange {
    /// Applies the result of comparing the current problems with the active alarms.
    Evaluated {
        /// Problems that become new alarms.
        raised: Vec<Problem>,
        /// Alarms whose severity or text has changed, by ID.
        changed: Vec<(u64, Problem)>,
        /// IDs of the alarms that have ended.
        ended: Vec<u64>,
        now: UnixSeconds,
    },
    /// Records that a notification was sent.
    Notified {
        /// IDs of the alarms in the notification.
        alarms: Vec<u64>,
        now: UnixSeconds,
    },
    /// Acknowledges an alarm.
    Acknowledge {
        /// ID of the alarm.
        alarm: u64,
        /// The acknowledging user.
        who: String,
        now: UnixSeconds,
    },
    /// Adds a mute. The registry assigns its ID.
    Mute(Mute),
    /// Removes a mute.
    Unmute {
        /// ID of the mute.
        mute: u64,
    },
    /// Replaces the settings of a notification target.
    SetTarget(NotificationTarget),
    /// Removes a notification target.
    DeleteTarget { name: String },
    /// Adds a notification target. The cluster map first checks that its name is free, and that there is room.
    AddTarget(NotificationTarget),
}

/// Error for a change that refers to a nonexistent alarm, mute or target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryNotFound {
    pub what: ObjectType,
    /// Name or ID of the entry.
    pub name: String,
}

/// The cluster's alarms, mutes and notification targets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmRegistry {
    /// The last ID assigned to an alarm or a mute.
    pub last_id: u64,
    /// Alarms by ID.
    pub alarms: BTreeMap<u64, Growing<Alarm>>,
    /// Mutes by ID.
    pub mutes: BTreeMap<u64, Growing<Mute>>,
    /// Targets by name.
    pub targets: BTreeMap<String, Growing<NotificationTarget>>,
}

impl AlarmRegistry {
    /// Returns the alarms that have not ended.
    pub fn active(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.values().map(|alarm| &**alarm).filter(|alarm| alarm.is_active())
    }

    /// Returns the latest expiry time of the mutes that match `alarm`, or `None` if it is not muted.
    pub fn muted_until(&self, alarm: &Alarm, now: UnixSeconds) -> Option<UnixSeconds> {
        let is_meant = |mute: &&Growing<Mute>| {
            mute.until > now
                && mute.code.is_none_or(|code| code == alarm.code)
                && mute.subject.as_ref().is_none_or(|subject| *subject == alarm.subject)
        };
        self.mutes.values().filter(is_meant).map(|mute| mute.until).max()
    }

    /// Lets the mutes follow objects that were renamed together. Each pair has a former subject and its new name.
    pub fn move_mutes(&mut self, renamed: &[(Subject, String)]) {
        for mute in self.mutes.values_mut() {
            if let Some((old, name)) = renamed.iter().find(|(old, _)| mute.subject.as_ref() == Some(old)) {
                mute.make_mut().subject = Some(Subject::new(old.object_type, name));
            }
        }
    }

    /// Applies a change and returns true if the registry changed. A retry of the same change has no further
    /// effect.
    pub fn apply(&mut self, change: AlarmChange) -> Result<bool, EntryNotFound> {
        let missing = |what, name: String| Err(EntryNotFound { what, name });
        match change {
            AlarmChange::Evaluated { raised, changed, ended, now } => {
                Ok(self.apply_evaluation(raised, changed, &ended, now))
            }
            AlarmChange::Notified { alarms, now } => {
                let mut is_news = false;
                for id in alarms {
                    // Accept the notification if it is newer than the last one, or if it reports a worsening or an end
                    // for the first time. The time alone is not enough: after the clock is set back, such news would
                    // be reported repeatedly.
                    let is_new = |alarm: &Alarm| {
                        let is_end_flag_outdated = alarm.end_notified == alarm.is_active();
                        alarm.notified < now || alarm.worsened.is_some() || is_end_flag_outdated
                    };
                    let Some(alarm) = self.alarms.get_mut(&id).filter(|alarm| is_new(alarm)) else {
                        continue;
                    };

                    let alarm = alarm.make_mut();
                    alarm.notified = now;
                    alarm.end_notified = alarm.ended.is_some();
                    alarm.worsened = None;
                    is_news = true;
                }
                Ok(is_news)
            }
            AlarmChange::Acknowledge { alarm: id, who, now } => match self.alarms.get_mut(&id) {
                None => missing(ObjectType::Alarm, id.to_string()),
                Some(alarm) if !alarm.acknowledged_by.is_empty() => Ok(false),
                Some(alarm) => {
                    let alarm = alarm.make_mut();
                    alarm.acknowledged_by = who;
                    alarm.acknowledged = now;
                    Ok(true)
                }
            },
            AlarmChange::Mute(mute) => {
                // A retried mute has no ID yet, so compare the mutes without their IDs.
                let is_same = |known: &Growing<Mute>| Mute { id: 0, ..Mute::clone(known) } == mute;
                if self.mutes.values().any(is_same) {
                    return Ok(false);
                }

                while self.mutes.len() >= MAX_ENTRIES {
                    self.mutes.pop_first();
                }

                self.last_id += 1;
                self.mutes.insert(self.last_id, Mute { id: self.last_id, ..mute }.into());
                Ok(true)
            }
            AlarmChange::Unmute { mute } => match self.mutes.remove(&mute) {
                Some(_) => Ok(true),
                None => missing(ObjectType::Mute, mute.to_string()),
            },
            AlarmChange::SetTarget(target) if !self.targets.contains_key(&target.name) => {
                missing(ObjectType::AlarmTarget, target.name)
            }
            AlarmChange::AddTarget(target) | AlarmChange::SetTarget(target) => {
                let is_news = self.targets.get(&target.name).is_none_or(|known| **known != target);
                self.targets.insert(target.name.clone(), target.into());
                Ok(is_news)
            }
            AlarmChange::DeleteTarget { name } => match self.targets.remove(&name) {
                Some(_) => Ok(true),
                None => missing(ObjectType::AlarmTarget, name),
            },
        }
    }

    /// Ends, updates and raises alarms as one evaluation of the cluster's health demands, and prunes the registry.
    /// `changed` and `ended` hold alarm IDs. Returns true if the registry changed.
    fn apply_evaluation(
        &mut self,
        raised: Vec<Problem>,
        changed: Vec<(u64, Problem)>,
        ended: &[u64],
        now: UnixSeconds,
    ) -> bool {
        let before = self.clone();
        for id in ended {
            if let Some(alarm) = self.alarms.get_mut(id).filter(|alarm| alarm.is_active()) {
                alarm.make_mut().ended = Some(now);
            }
        }

        for (id, problem) in changed {
            let Some(alarm) = self.alarms.get_mut(&id).filter(|alarm| alarm.is_active()) else { continue };
            let alarm = alarm.make_mut();

            if alarm.is_exceeded_by(&problem) {
                // A worse problem must be sent again, even if the alarm was acknowledged.
                alarm.worsened = Some(now);
                alarm.acknowledged_by = String::new();
                alarm.affected = alarm.affected.max(problem.affected);
            } else if alarm.has_receded_to(&problem, now) {
                alarm.affected = problem.affected;
            }

            alarm.severity = problem.severity;
            alarm.summary = problem.summary;
            alarm.advice = problem.advice;
        }

        for problem in raised {
            if self.active().any(|alarm| alarm.key() == problem.key()) {
                continue;
            }
            self.last_id += 1;
            self.alarms.insert(self.last_id, Alarm::new(self.last_id, problem, now).into());
        }

        self.prune(now);
        *self != before
    }

    fn prune(&mut self, now: UnixSeconds) {
        self.mutes.retain(|_, mute| mute.until > now);
        let ended = self.alarms.values().filter_map(|alarm| Some((alarm.id, alarm.ended?)));
        let ended: Vec<(u64, UnixSeconds)> = ended.collect();
        let surplus = ended.len().saturating_sub(MAX_ENDED_ALARMS);
        for (position, (id, at)) in ended.into_iter().enumerate() {
            if position < surplus || at.0 + RETENTION_SECONDS < now.0 {
                self.alarms.remove(&id);
            }
        }
    }
}
