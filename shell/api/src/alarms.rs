//! Alarms (persistent problems), with their acknowledgements, mutes and notification targets.

use crate::cluster::{Code, Severity, Subject};
use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// An alarm: a problem that has persisted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Alarm {
    /// Alarm ID.
    pub id: u64,
    /// Problem code. Every host serves an explanation at `/docs/problems/CODE`.
    pub code: Code,
    /// Severity of the problem.
    pub severity: Severity,
    /// The affected object.
    pub subject: Subject,
    /// Short description of the problem.
    pub summary: String,
    /// Impact on virtual machines and data.
    pub impact: String,
    /// Recommended action.
    pub advice: String,
    /// Time when the problem began.
    pub since_ms: u64,
    /// Time when the problem ended; null while the alarm is active.
    pub ended_ms: Option<u64>,
    /// The acknowledgement, if there is one.
    pub acknowledged: Option<Acknowledged>,
    /// Time until which notifications for this alarm are muted; null if they are not muted.
    pub muted_until_ms: Option<u64>,
    /// Time of the last notification about this alarm; null if none has been sent.
    pub notified_ms: Option<u64>,
    /// ID of the active alarm from which this one follows. Such an alarm gets no notification of its own.
    pub caused_by: Option<u64>,
}

/// The acknowledgement of an alarm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Acknowledged {
    /// The user who acknowledged the alarm.
    pub actor: String,
    /// Time of the acknowledgement.
    pub at_ms: u64,
}

/// A rule that temporarily suppresses notifications for matching alarms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Mute {
    /// Mute ID.
    pub id: u64,
    /// Alarm code to mute; null matches all codes.
    pub code: Option<Code>,
    /// Object whose alarms are muted; null matches all objects.
    pub subject: Option<Subject>,
    /// Expiry time.
    pub until_ms: u64,
    /// The reason for the mute.
    pub reason: String,
    /// The user who created the mute.
    pub actor: String,
}

/// A request to suppress notifications for matching alarms temporarily.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateMute {
    /// Alarm code to mute. If omitted, all codes match.
    #[serde(default)]
    pub code: Option<Code>,
    /// Object whose alarms are muted. If omitted, all objects match.
    #[serde(default)]
    pub subject: Option<Subject>,
    /// Duration of the mute: 1 second to 30 days.
    #[serde(default = "crate::defaults::mute_seconds", skip_serializing_if = "crate::defaults::is_unset")]
    pub seconds: u64,
    /// The reason for the mute, shown to other operators.
    pub reason: String,
}

/// A recipient of alarm notifications.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlarmTarget {
    /// Target name.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`. It is absent until the upgrade to version 0.2 is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Delivery method: `mail`, `webhook`, `chat` or `alertmanager`.
    pub kind: String,
    /// Destination address, with secrets removed.
    pub to: String,
    /// Recipient addresses of a mail target.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// Minimum severity of the alarms sent to this target.
    pub min_severity: Severity,
    /// Result of the test message. Only the answer to a request that adds the target, or changes more than its severity,
    /// has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<AlarmTargetTest>,
}

/// The result of a test message. After a failure, the target stays, the message is retried, and the alarm
/// `notifications-failing` is raised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlarmTargetTest {
    /// True if the server has accepted the message, for all recipients.
    pub accepted: bool,
    /// The cause of a failure, with the server's own words.
    pub reason: Option<String>,
    /// The recipients whom a mail server has refused, while it has accepted the others.
    #[serde(default)]
    pub refused_recipients: Vec<String>,
}

/// Delivery method for alarm notifications.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Via {
    /// Delivery by e-mail.
    Mail {
        /// Mail server: `smtp://HOST:PORT`, or `smtps://HOST:PORT` for implicit TLS. A path gives the name with which the
        /// hosts greet the server.
        server: String,
        /// User name, if the server requires authentication. The password is sent only over TLS.
        #[serde(default)]
        user: String,
        /// The user's password.
        #[serde(default, deserialize_with = "crate::text::trimmed")]
        password: String,
        /// Sender address, with or without a display name.
        from: String,
        /// Recipient addresses. An entry may be a list with commas or semicolons. Display names are dropped.
        to: Vec<String>,
    },
    /// Delivery by HTTP POST with the JSON body `{about, cluster, host, alarms: [Alarm], effects: [Alarm]}`.
    Webhook {
        /// URL of the webhook.
        #[serde(deserialize_with = "crate::text::trimmed")]
        url: String,
        /// Key for signing webhook requests. The `X-Holdfast-Signature` header of each request is `sha256=`
        /// followed by the HMAC of the body under this key.
        #[serde(default, deserialize_with = "crate::text::trimmed")]
        secret: String,
    },
    /// Delivery to a chat service that accepts `{"text": …}`: Slack, Mattermost, Rocket.Chat or Teams.
    Chat {
        /// URL of the chat service's incoming webhook.
        #[serde(deserialize_with = "crate::text::trimmed")]
        url: String,
    },
    /// Delivery to an Alertmanager, which does its own grouping and routing.
    Alertmanager {
        /// URL of the Alertmanager, such as `http://HOST:9093`.
        #[serde(deserialize_with = "crate::text::trimmed")]
        url: String,
    },
}

impl fmt::Debug for Via {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Via(..)")
    }
}

/// A request to add a notification target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddAlarmTarget {
    /// Target name: 1 to 63 characters from a-z, 0-9 and inner hyphens.
    pub name: String,
    /// Delivery method.
    pub via: Via,
    /// Minimum severity of the alarms to send. Defaults to `$min_severity`.
    #[serde(default)]
    pub min_severity: Option<Severity>,
}

/// A request to change a notification target. Omitted settings stay, and so does the delivery method.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeAlarmTarget {
    /// URL of the mail server, webhook, chat service or Alertmanager.
    #[serde(default, deserialize_with = "crate::text::trimmed")]
    pub url: Option<String>,
    /// Sender address of a mail target.
    pub from: Option<String>,
    /// All recipient addresses of a mail target.
    pub to: Option<Vec<String>>,
    /// User name for the mail server.
    pub user: Option<String>,
    /// Password for the mail server. The stored password is never sent to another server.
    #[serde(default, deserialize_with = "crate::text::trimmed")]
    pub password: Option<String>,
    /// Key for signing the requests of a webhook.
    #[serde(default, deserialize_with = "crate::text::trimmed")]
    pub secret: Option<String>,
    /// Minimum severity of the alarms to send.
    pub min_severity: Option<Severity>,
}

impl fmt::Debug for ChangeAlarmTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ChangeAlarmTarget(..)")
    }
}

pub const ALARMS: Endpoint<(), ListQuery, Empty, List<Alarm>> = Endpoint::get(
    "/v1/alarms",
    "List the alarms of the last 90 days, newest first; `ended_ms=null` selects active alarms",
)
.scoped(Scope::Filtered);
pub const ALARM: Endpoint<u64, Empty, Empty, Alarm> =
    Endpoint::get("/v1/alarms/{alarm}", "Get an alarm").scoped(Scope::Alarm);
pub const ACKNOWLEDGE_ALARM: Endpoint<u64, Empty, Empty, Alarm> = Endpoint::post(
    "/v1/alarms/{alarm}/acknowledge",
    Role::Operator,
    "Acknowledge an alarm, which stops its reminders",
)
.harmless()
.scoped(Scope::Alarm);
pub const MUTES: Endpoint<(), ListQuery, Empty, List<Mute>> = Endpoint::get("/v1/mutes", "List mutes");
pub const MUTE: Endpoint<(), Empty, CreateMute, Empty> =
    Endpoint::post("/v1/mutes", Role::Operator, "Mute matching alarms for a while").harmless();
pub const UNMUTE: Endpoint<u64, Empty, Empty, Empty> =
    Endpoint::delete("/v1/mutes/{mute}", Role::Operator, "Remove a mute").harmless();
pub const ALARM_TARGETS: Endpoint<(), ListQuery, Empty, List<AlarmTarget>> =
    Endpoint::get("/v1/alarm-targets", "List alarm targets");
pub const ALARM_TARGET: Endpoint<String, Empty, Empty, AlarmTarget> =
    Endpoint::get("/v1/alarm-targets/{target}", "Get an alarm target");
pub const ADD_ALARM_TARGET: Endpoint<(), Empty, AddAlarmTarget, AlarmTarget> =
    Endpoint::post("/v1/alarm-targets", Role::Admin, "Add an alarm target, and test it").harmless();
pub const CHANGE_ALARM_TARGET: Endpoint<String, Empty, ChangeAlarmTarget, AlarmTarget> =
    Endpoint::patch("/v1/alarm-targets/{target}", Role::Admin, "Change an alarm target").harmless();
pub const DELETE_ALARM_TARGET: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/alarm-targets/{target}", Role::Admin, "Remove an alarm target")
        .dangerous(&[Danger::disruptive("Target {target} will get no more notifications.")]);
pub const TEST_ALARM_TARGET: Endpoint<String, Empty, Empty, Empty> = Endpoint::post(
    "/v1/alarm-targets/{target}/test",
    Role::Operator,
    "Send a test message; an error explains why delivery failed",
)
.harmless();
