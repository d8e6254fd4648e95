//! The book of alarms: those that there are, those that were, what is muted, and who is told. A value, the same on every node.

use crate::{Code, Problem, Severity, Subject};
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_types::{Growing, UnixSeconds};
use serde::{Deserialize, Serialize};

/// So many alarms that ended are kept.
const MAX_ENDED_ALARMS: usize = 500;
/// For so long at most.
const RETENTION_SECONDS: u64 = 90 * 86_400;
/// The most mutes at a time, and the most targets.
const MAX_ENTRIES: usize = 256;

/// A problem that lasts, or lasted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// Its number, from 1, never reused.
    pub id: u64,
    /// What kind of problem.
    pub code: Code,
    /// How grave it is.
    pub severity: Severity,
    /// What it is about.
    pub subject: Subject,
    /// What is wrong.
    pub summary: String,
    /// What to do.
    pub advice: String,
    /// Since when it is so.
    pub since: UnixSeconds,
    /// When it became an alarm.
    pub raised: UnixSeconds,
    /// When it was over.
    pub ended: Option<UnixSeconds>,
    /// When somebody was told last; zero: nobody was.
    pub notified: UnixSeconds,
    /// Those who were told know that it is over.
    pub end_notified: bool,
    /// Who has taken it up; empty: nobody.
    pub acknowledged_by: String,
    /// When.
    pub acknowledged: UnixSeconds,
}

impl Alarm {
    /// Whether it is so still.
    pub fn is_active(&self) -> bool {
        self.ended.is_none()
    }
    /// The same as that of its problem.
    pub fn key(&self) -> (Code, &Subject) {
        (self.code, &self.subject)
    }
}

/// Alarms that nobody is told of for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mute {
    /// Its number.
    pub id: u64,
    /// Of this kind; any when not given.
    pub code: Option<Code>,
    /// About this; anything when not given.
    pub subject: Option<Subject>,
    /// Until then.
    pub until: UnixSeconds,
    /// Why.
    pub reason: String,
    /// Who wants it so.
    pub who: String,
}

/// Somebody, or something, that is told of alarms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationTarget {
    /// Its name.
    pub name: String,
    /// How.
    pub kind: DeliveryMethod,
    /// Only of alarms that are at least so grave.
    pub min_severity: Severity,
}

/// How a target is told.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryMethod {
    /// By e-mail.
    Mail {
        /// The server, as `smtp://HOST:PORT`, or `smtps://` where TLS begins at once.
        server: String,
        /// Its user; empty: it asks for none.
        user: String,
        /// The user's password.
        password: String,
        /// Who sends it.
        from: String,
        /// Who gets it.
        to: Vec<String>,
    },
    /// By a POST of JSON.
    Webhook {
        /// Where to.
        url: String,
        /// What signs it; empty: nothing does.
        secret: String,
    },
    /// To a chat that takes `{"text": …}`, as Slack, Mattermost, Rocket.Chat and Teams do.
    Chat {
        /// Its incoming webhook.
        url: String,
    },
    /// To an Alertmanager.
    Alertmanager {
        /// Its address, as `http://HOST:9093`.
        url: String,
    },
}

impl core::fmt::Debug for DeliveryMethod {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        // Addresses of chats are secrets, too.
        f.write_str(match self {
            DeliveryMethod::Mail { .. } => "Mail(..)",
            DeliveryMethod::Webhook { .. } => "Webhook(..)",
            DeliveryMethod::Chat { .. } => "Chat(..)",
            DeliveryMethod::Alertmanager { .. } => "Alertmanager(..)",
        })
    }
}

/// A change of the book.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmChange {
    /// What came of a look at the problems.
    Evaluated {
        /// Problems that are alarms from now on.
        raised: Vec<Problem>,
        /// Alarms of which there is something else to say by now.
        changed: Vec<(u64, Problem)>,
        /// Alarms that are over.
        ended: Vec<u64>,
        /// The time.
        now: UnixSeconds,
    },
    /// Somebody was told of these.
    Notified {
        /// Their numbers.
        alarms: Vec<u64>,
        /// The time.
        now: UnixSeconds,
    },
    /// Somebody has taken it up.
    Acknowledge {
        /// Its number.
        alarm: u64,
        /// Who.
        who: String,
        /// The time.
        now: UnixSeconds,
    },
    /// Nobody is to be told of such alarms for a while. Its number is given by the book.
    Mute(Mute),
    /// They are to be told again.
    Unmute {
        /// Its number.
        mute: u64,
    },
    /// Somebody is to be told, or in another way.
    SetTarget(NotificationTarget),
    /// Somebody is to be told no more.
    DeleteTarget {
        /// Its name.
        name: String,
    },
}

/// What a change names does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryNotFound {
    /// What it would be.
    pub what: &'static str,
    /// Its name or number.
    pub name: String,
}

/// See the module's text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmRegistry {
    /// The last number that was given to an alarm or a mute.
    pub last_id: u64,
    /// Alarms by number.
    pub alarms: BTreeMap<u64, Growing<Alarm>>,
    /// Mutes by number.
    pub mutes: BTreeMap<u64, Growing<Mute>>,
    /// Targets by name.
    pub targets: BTreeMap<String, Growing<NotificationTarget>>,
}

impl AlarmRegistry {
    /// The alarms that are so still.
    pub fn active(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.values().map(|alarm| &**alarm).filter(|alarm| alarm.is_active())
    }

    /// Until when nobody is told of an alarm.
    pub fn muted_until(&self, alarm: &Alarm, now: UnixSeconds) -> Option<UnixSeconds> {
        let is_meant = |mute: &&Growing<Mute>| {
            mute.until > now
                && mute.code.is_none_or(|code| code == alarm.code)
                && mute.subject.as_ref().is_none_or(|subject| *subject == alarm.subject)
        };
        self.mutes.values().filter(is_meant).map(|mute| mute.until).max()
    }

    /// Changes the book. A repeat changes nothing. Whether it did.
    pub fn apply(&mut self, change: AlarmChange) -> Result<bool, EntryNotFound> {
        let missing = |what, name: String| Err(EntryNotFound { what, name });
        match change {
            AlarmChange::Evaluated { raised, changed, ended, now } => {
                Ok(self.apply_evaluation(raised, changed, &ended, now))
            }
            AlarmChange::Notified { alarms, now } => {
                let mut is_news = false;
                for id in alarms {
                    // Its end is news by a clock that was set back, too: else it were told again and again.
                    let is_new =
                        |alarm: &Alarm| alarm.notified < now || alarm.end_notified == alarm.is_active();
                    let Some(alarm) = self.alarms.get_mut(&id).filter(|alarm| is_new(alarm)) else {
                        continue;
                    };
                    let alarm = alarm.make_mut();
                    (alarm.notified, alarm.end_notified, is_news) = (now, alarm.ended.is_some(), true);
                }
                Ok(is_news)
            }
            AlarmChange::Acknowledge { alarm: id, who, now } => match self.alarms.get_mut(&id) {
                None => missing("alarm", id.to_string()),
                Some(alarm) if !alarm.acknowledged_by.is_empty() => Ok(false),
                Some(alarm) => {
                    let alarm = alarm.make_mut();
                    (alarm.acknowledged_by, alarm.acknowledged) = (who, now);
                    Ok(true)
                }
            },
            AlarmChange::Mute(mute) => {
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
                None => missing("mute", mute.to_string()),
            },
            AlarmChange::SetTarget(target) => {
                let is_news = self.targets.get(&target.name).is_none_or(|known| **known != target);
                if self.targets.len() < MAX_ENTRIES || self.targets.contains_key(&target.name) {
                    self.targets.insert(target.name.clone(), target.into());
                }
                Ok(is_news)
            }
            AlarmChange::DeleteTarget { name } => match self.targets.remove(&name) {
                Some(_) => Ok(true),
                None => missing("target of alarms", name),
            },
        }
    }

    fn apply_evaluation(
        &mut self,
        raised: Vec<Problem>,
        changed: Vec<(u64, Problem)>,
        ended: &[u64],
        now: UnixSeconds,
    ) -> bool {
        let before = self.clone();
        for id in ended {
            let alarm = self.alarms.get_mut(id).filter(|alarm| alarm.is_active());
            alarm.into_iter().for_each(|alarm| alarm.make_mut().ended = Some(now));
        }
        for (id, problem) in changed {
            let Some(alarm) = self.alarms.get_mut(&id).filter(|alarm| alarm.is_active()) else { continue };
            let alarm = alarm.make_mut();
            (alarm.severity, alarm.summary, alarm.advice) =
                (problem.severity, problem.summary, problem.advice);
        }
        for problem in raised {
            if self.active().any(|alarm| alarm.key() == problem.key()) {
                continue;
            }
            self.last_id += 1;
            let alarm = Alarm {
                id: self.last_id,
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
            };
            self.alarms.insert(alarm.id, alarm.into());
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
