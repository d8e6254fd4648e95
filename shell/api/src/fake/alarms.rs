//! Alarms of the fake cluster: a single unacknowledged alarm.

use super::{FIXED_TIME_MS, Fake, answer};
use crate::alarms::{Acknowledged, Alarm, AlarmTarget, Alarms, CreateMute, Mute, SetTarget};
use crate::backend::Answer;
use crate::cluster::{Code, ObjectType, Severity, Subject};
use crate::error::ApiError;
use crate::list::{List, ListQuery};

fn an_alarm() -> Alarm {
    let entry = Code::NodeDown.entry();
    Alarm {
        id: 4,
        code: Code::NodeDown,
        severity: entry.severity,
        subject: Subject::new(ObjectType::Node, 2),
        summary: "node 2 (beta) does not answer".into(),
        impact: entry.impact.into(),
        advice: entry.advice.into(),
        since_ms: FIXED_TIME_MS,
        ended_ms: None,
        acknowledged: None,
        muted_until_ms: None,
        caused_by: None,
        notified_ms: Some(FIXED_TIME_MS + 30_000),
    }
}

impl Alarms for Fake {
    fn alarms(&self, query: ListQuery) -> Answer<'_, List<Alarm>> {
        answer(query.page(vec![an_alarm()], 12, |alarm| alarm.id.to_string()))
    }
    fn alarm(&self, id: u64) -> Answer<'_, Alarm> {
        answer(if id == 4 { Ok(an_alarm()) } else { Err(ApiError::not_found("alarm", &id.to_string())) })
    }
    fn acknowledge_alarm(&self, _id: u64) -> Answer<'_, Alarm> {
        let acknowledged =
            Some(Acknowledged { actor: self.caller.who.clone(), at_ms: FIXED_TIME_MS + 60_000 });
        answer(Ok(Alarm { acknowledged, ..an_alarm() }))
    }
    fn mutes(&self, query: ListQuery) -> Answer<'_, List<Mute>> {
        let mute = Mute {
            id: 5,
            code: Some(Code::DiskSlow),
            subject: None,
            until_ms: FIXED_TIME_MS + 14_400_000,
            reason: "they are being replaced".into(),
            actor: "operator".into(),
        };
        answer(query.page(vec![mute], 12, |mute| mute.id.to_string()))
    }
    fn mute(&self, _request: CreateMute) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn unmute(&self, _id: u64) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn alarm_targets(&self, query: ListQuery) -> Answer<'_, List<AlarmTarget>> {
        let (name, kind, to) = ("night".into(), "mail".into(), "night@example.org".into());
        answer(query.page(vec![AlarmTarget { name, kind, to, min_severity: Severity::Critical }], 12, |t| {
            t.name.clone()
        }))
    }
    fn set_alarm_target(&self, _name: String, _request: SetTarget) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn delete_alarm_target(&self, _name: String) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn test_alarm_target(&self, _name: String) -> Answer<'_, ()> {
        answer(Ok(()))
    }
}
