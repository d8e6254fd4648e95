//! Formats alarm messages as plain text, JSON and Alertmanager alerts.

use super::alarm;
use holdfast_alarm::{Alarm, AlarmRegistry, Message, MessageKind, Severity};
use holdfast_api::why::format_utc;
use serde_json::json;

/// The host that sends a message.
pub(super) struct Sender<'a> {
    /// The cluster's name.
    pub(super) cluster: &'a str,
    pub(super) host: u16,
    pub(super) host_name: &'a str,
    /// The console's URL, used for the documentation links in messages.
    pub(super) console: &'a str,
    /// The alarm registry in the cluster map.
    pub(super) registry: &'a AlarmRegistry,
}

impl Sender<'_> {
    /// Returns false for an alarm that this host raised on its own, without quorum. The cluster does not know
    /// that alarm, and may assign its ID to a different one.
    fn is_recorded(&self, alarm: &Alarm) -> bool {
        let recorded = self.registry.alarms.get(&alarm.id);
        recorded.is_some_and(|recorded| recorded.key() == alarm.key())
    }
}

fn severity(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "CRITICAL",
        Severity::Warning => "warning",
        Severity::Info => "note",
    }
}

/// Returns a one-line summary of the message.
pub(super) fn headline(from: &Sender<'_>, message: &Message) -> String {
    let Some(first) = message.alarms.first() else {
        return format!("[{}] This is a test notification", from.cluster);
    };
    let more = match message.alarms.len() {
        1 => String::new(),
        n => format!(", and {} more", n - 1),
    };
    let what = match message.kind {
        MessageKind::Ended => "resolved".to_owned(),
        MessageKind::Reminder => format!("still {}", severity(first.severity)),
        _ => severity(first.severity).to_owned(),
    };
    format!("[{}] {what}: {}{more}", from.cluster, first.summary)
}

/// Formats the message as human-readable text.
pub(super) fn plain(from: &Sender<'_>, message: &Message) -> String {
    let mut text = format!("{}\n", headline(from, message));
    for alarm in &message.alarms {
        let entry = alarm.code.entry();
        text += &format!("\n{}\n", alarm.summary);
        text += &format!("  since         {}\n", format_utc(alarm.since.as_millis()));
        if let Some(ended) = alarm.ended {
            text += &format!("  until         {}\n", format_utc(ended.as_millis()));
            continue;
        }

        text += &format!("  impact        {}\n", entry.impact);
        if !alarm.advice.is_empty() {
            text += &format!("  what to do    {}\n", alarm.advice);
        }
        text += &format!("  details       {}/docs/problems/{}\n", from.console, entry.word);
        if message.kind == MessageKind::Notice {
            text += "  note          This host sends this as a witness, whatever the leader does. No mute applies.\n";
        } else if from.is_recorded(alarm) {
            text += &format!("  acknowledge   holdfast alarm ack {}\n", alarm.id);
        } else {
            text += "  note          Without a majority this alarm was not recorded, so it cannot be listed \
                     or acknowledged. Use `holdfast status`.\n";
        }
    }

    if !message.effects.is_empty() {
        text += "\nResulting alarms (not notified separately):\n";
        message.effects.iter().for_each(|alarm| text += &format!("  {}\n", alarm.summary));
    }

    text + &format!("\n{}\n", signature(from))
}

pub(super) fn signature(from: &Sender<'_>) -> String {
    format!("Cluster {}, sent by {}.", from.cluster, from.host_name)
}

/// Formats the message as JSON for a webhook.
pub(super) fn json(from: &Sender<'_>, message: &Message) -> String {
    let kind = match message.kind {
        MessageKind::Raised => "raised",
        MessageKind::Reminder => "reminder",
        MessageKind::Ended => "ended",
        MessageKind::Notice => "notice",
        MessageKind::Test => "test",
    };
    let all = |alarms: &[Alarm]| {
        alarms.iter().map(|one| alarm(one, None, &holdfast_alarm::Causes::default())).collect::<Vec<_>>()
    };
    json!({
        "kind": kind,
        "cluster": from.cluster,
        "host": from.host,
        "host_name": from.host_name,
        "text": plain(from, message),
        "alarms": all(&message.alarms),
        "effects": all(&message.effects),
    })
    .to_string()
}

/// Formats the message for Alertmanager's `POST /api/v2/alerts`.
pub(super) fn alertmanager(from: &Sender<'_>, message: &Message) -> String {
    let time = |seconds: u64| {
        let at = i64::try_from(seconds).ok().and_then(|s| time::OffsetDateTime::from_unix_timestamp(s).ok());
        at.and_then(|at| at.format(&time::format_description::well_known::Rfc3339).ok()).unwrap_or_default()
    };

    let alert = |alarm: &Alarm| {
        let entry = alarm.code.entry();
        let mut alert = json!({
            "labels": {
                "alertname": format!("Holdfast {}", entry.word),
                "code": entry.word,
                "severity": alarm.severity.to_string(),
                "object": alarm.subject.to_string(),
                "cluster": from.cluster,
            },
            "annotations": {
                "summary": alarm.summary,
                "description": format!("{} {}", entry.impact, alarm.advice),
                "runbook_url": format!("{}/docs/problems/{}", from.console, entry.word),
            },
            "startsAt": time(alarm.since.0),
        });
        if let Some(ended) = alarm.ended {
            // Alertmanager refuses an alert that ends before its start, as after a clock was set back.
            alert["endsAt"] = time(ended.max(alarm.since).0).into();
        }
        alert
    };

    let test = json!({
        "labels": {"alertname": "Holdfast test", "severity": "info", "cluster": from.cluster},
        "annotations": {"summary": headline(from, message)},
    });
    let alerts: Vec<_> = message.alarms.iter().map(alert).collect();
    serde_json::Value::from(if alerts.is_empty() { vec![test] } else { alerts }).to_string()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use holdfast_alarm::{Code, ObjectType, Subject};
    use holdfast_types::UnixSeconds;

    pub(in crate::alarms) fn sender(registry: &AlarmRegistry) -> Sender<'_> {
        Sender { cluster: "lab", host: 1, host_name: "alpha", console: "https://192.0.2.1:7402", registry }
    }

    pub(in crate::alarms) fn message(about: MessageKind) -> Message {
        let alarm = |id, code: Code, summary: &str| Alarm {
            id,
            code,
            severity: code.entry().severity,
            subject: Subject::new(ObjectType::Host, 2),
            summary: summary.into(),
            advice: code.entry().advice.into(),
            since: UnixSeconds(1_767_323_045),
            raised: UnixSeconds(1_767_323_065),
            ended: (about == MessageKind::Ended).then_some(UnixSeconds(1_767_326_645)),
            notified: UnixSeconds(0),
            end_notified: false,
            acknowledged_by: String::new(),
            acknowledged: UnixSeconds(0),
            affected: 0,
            worsened: None,
        };

        Message {
            kind: about,
            alarms: vec![alarm(4, Code::HostDown, "b\u{f6}ta does not answer")],
            effects: vec![alarm(5, Code::CopiesMissing, "3 segments have fewer copies than they should")],
        }
    }

    fn registry_with(alarm: Alarm) -> AlarmRegistry {
        let mut registry = AlarmRegistry::default();
        registry.alarms.insert(alarm.id, alarm.into());
        registry
    }

    #[test]
    fn an_unrecorded_alarm_has_no_acknowledge_command() {
        let message = message(MessageKind::Raised);
        let same_id = Alarm { code: Code::DiskFull, ..message.alarms[0].clone() };
        for registry in [AlarmRegistry::default(), registry_with(same_id)] {
            let text = plain(&sender(&registry), &message);
            assert!(text.contains("was not recorded") && !text.contains("alarm ack"), "{text}");
        }
    }

    #[test]
    fn a_notification_states_the_problem_its_impact_and_the_advice() {
        let registry = registry_with(message(MessageKind::Raised).alarms.remove(0));
        let from = sender(&registry);
        insta::assert_snapshot!(plain(&from, &message(MessageKind::Raised)));
        insta::assert_snapshot!(plain(&from, &Message { effects: vec![], ..message(MessageKind::Ended) }));
        let alerts: serde_json::Value =
            serde_json::from_str(&alertmanager(&from, &message(MessageKind::Ended))).unwrap();
        assert_eq!(alerts[0]["labels"]["object"], "host 2");
        assert_eq!(alerts[0]["endsAt"], "2026-01-02T04:04:05Z");

        let mut early = message(MessageKind::Ended);
        early.alarms[0].ended = Some(UnixSeconds(1));
        let alerts: serde_json::Value = serde_json::from_str(&alertmanager(&from, &early)).unwrap();
        assert_eq!(alerts[0]["endsAt"], alerts[0]["startsAt"]);
    }
}
