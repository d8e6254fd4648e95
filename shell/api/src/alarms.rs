//! Alarms: problems that last, whoever has taken them up, what is muted, and who is told.

use crate::backend::Answer;
use crate::client::Client;
use crate::cluster::{Code, Severity, Subject};
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// An alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Alarm {
    /// Its number.
    pub id: u64,
    /// What kind of problem; `/docs/problems/CODE` on each node says more.
    pub code: Code,
    /// How grave it is.
    pub severity: Severity,
    /// What it is about.
    pub subject: Subject,
    /// What is wrong.
    pub summary: String,
    /// What it means for machines and data.
    pub impact: String,
    /// What to do.
    pub advice: String,
    /// Since when it is so.
    pub since_ms: u64,
    /// When it was over. None: it is so still.
    pub ended_ms: Option<u64>,
    /// Who has taken it up.
    pub acknowledged: Option<Acknowledged>,
    /// Until when nobody is told of it.
    pub muted_until_ms: Option<u64>,
    /// When somebody was told of it last.
    pub told_ms: Option<u64>,
}

/// That somebody has taken an alarm up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Acknowledged {
    /// Who.
    pub who: String,
    /// When.
    pub at_ms: u64,
}

/// Alarms that nobody is told of for a while.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Mute {
    /// Its number.
    pub id: u64,
    /// Of this kind; any when not given.
    pub code: Option<Code>,
    /// About this; anything when not given.
    pub subject: Option<Subject>,
    /// Until then.
    pub until_ms: u64,
    /// Why.
    pub reason: String,
    /// Who wants it so.
    pub who: String,
}

/// A request to tell nobody of some alarms for a while.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateMute {
    /// Of this kind; any when not given.
    #[serde(default)]
    pub code: Option<Code>,
    /// About this; anything when not given.
    #[serde(default)]
    pub subject: Option<Subject>,
    /// For so long: 1 second to 30 days.
    pub seconds: u64,
    /// Why. Whoever comes after you reads it.
    pub reason: String,
}

/// Somebody, or something, that is told of alarms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlarmTarget {
    /// Its name.
    pub name: String,
    /// `mail`, `webhook`, `chat` or `alertmanager`.
    pub kind: String,
    /// Where to, without what is secret.
    pub to: String,
    /// Only of alarms that are at least so grave.
    pub least: Severity,
}

/// How somebody is told.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Via {
    /// By e-mail.
    Mail {
        /// `smtp://HOST:PORT`, or `smtps://HOST:PORT` where TLS begins at once.
        server: String,
        /// Its user, if it asks for one. The password is sent over TLS only.
        #[serde(default)]
        user: String,
        /// The user's password.
        #[serde(default)]
        password: String,
        /// Who sends it.
        from: String,
        /// Who gets it.
        to: Vec<String>,
    },
    /// By a POST of JSON: `{about, cluster, node, alarms: [Alarm], effects: [Alarm]}`.
    Webhook {
        /// Where to.
        url: String,
        /// Signs it: the header `X-Holdfast-Signature` is `sha256=` and the HMAC of the body under this.
        #[serde(default)]
        secret: String,
    },
    /// To a chat that takes `{"text": …}`: Slack, Mattermost, Rocket.Chat, Teams.
    Chat {
        /// Its incoming webhook.
        url: String,
    },
    /// To an Alertmanager, which groups and routes by itself.
    Alertmanager {
        /// `http://HOST:9093`
        url: String,
    },
}

impl fmt::Debug for Via {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Via(..)")
    }
}

/// A request to tell somebody, or in another way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetTarget {
    /// How.
    pub via: Via,
    /// Only of alarms that are at least so grave; warnings when not given.
    #[serde(default)]
    pub least: Option<Severity>,
}

const ALARMS: Endpoint<(), ListQuery, Empty, List<Alarm>> = Endpoint::get(
    "/v1/alarms",
    "Every alarm of the last 90 days, the newest first; `ended_ms=null` are those that are so still",
);
const ALARM: Endpoint<u64, Empty, Empty, Alarm> = Endpoint::get("/v1/alarms/{alarm}", "One alarm");
const ACKNOWLEDGE: Endpoint<u64, Empty, Empty, Alarm> = Endpoint::post(
    "/v1/alarms/{alarm}/acknowledge",
    Role::Operator,
    "Take an alarm up: nobody is reminded of it any more",
);
const MUTES: Endpoint<(), ListQuery, Empty, List<Mute>> = Endpoint::get("/v1/mutes", "What is muted");
const MUTE: Endpoint<(), Empty, CreateMute, Empty> =
    Endpoint::post("/v1/mutes", Role::Operator, "Tell nobody of some alarms for a while");
const UNMUTE: Endpoint<u64, Empty, Empty, Empty> =
    Endpoint::delete("/v1/mutes/{mute}", Role::Operator, "Tell of them again");
const TARGETS: Endpoint<(), ListQuery, Empty, List<AlarmTarget>> =
    Endpoint::get("/v1/alarm-targets", "Who is told of alarms");
const SET_TARGET: Endpoint<String, Empty, SetTarget, Empty> =
    Endpoint::put("/v1/alarm-targets/{target}", Role::Admin, "Tell somebody, or in another way");
const DELETE_TARGET: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/alarm-targets/{target}", Role::Admin, "Tell somebody no more");
const TEST_TARGET: Endpoint<String, Empty, Empty, Empty> = Endpoint::post(
    "/v1/alarm-targets/{target}/test",
    Role::Operator,
    "Send a message that says that it is a test; an error says why it did not arrive",
);

/// What a node can be asked about alarms.
pub trait Alarms {
    /// Every alarm that is kept, the newest first.
    fn alarms(&self, query: ListQuery) -> Answer<'_, List<Alarm>>;
    /// One alarm.
    fn alarm(&self, id: u64) -> Answer<'_, Alarm>;
    /// Takes it up.
    fn acknowledge_alarm(&self, id: u64) -> Answer<'_, Alarm>;
    /// What is muted.
    fn mutes(&self, query: ListQuery) -> Answer<'_, List<Mute>>;
    /// Tells nobody of some alarms for a while.
    fn mute(&self, request: CreateMute) -> Answer<'_, ()>;
    /// Tells of them again.
    fn unmute(&self, id: u64) -> Answer<'_, ()>;
    /// Who is told.
    fn alarm_targets(&self, query: ListQuery) -> Answer<'_, List<AlarmTarget>>;
    /// Tells somebody, or in another way.
    fn set_alarm_target(&self, name: String, request: SetTarget) -> Answer<'_, ()>;
    /// Tells somebody no more.
    fn delete_alarm_target(&self, name: String) -> Answer<'_, ()>;
    /// Sends a message that says that it is a test.
    fn test_alarm_target(&self, name: String) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&ALARMS, |ask| async move { ask.node.alarms(ask.query).await })
        .on(&ALARM, |ask| async move { ask.node.alarm(ask.path).await })
        .on(&ACKNOWLEDGE, |ask| async move { ask.node.acknowledge_alarm(ask.path).await })
        .on(&MUTES, |ask| async move { ask.node.mutes(ask.query).await })
        .on(&MUTE, |ask| async move { ask.node.mute(ask.body).await.map(done) })
        .on(&UNMUTE, |ask| async move { ask.node.unmute(ask.path).await.map(done) })
        .on(&TARGETS, |ask| async move { ask.node.alarm_targets(ask.query).await })
        .on(&SET_TARGET, |ask| async move { ask.node.set_alarm_target(ask.path, ask.body).await.map(done) })
        .on(&DELETE_TARGET, |ask| async move { ask.node.delete_alarm_target(ask.path).await.map(done) })
        .on(&TEST_TARGET, |ask| async move { ask.node.test_alarm_target(ask.path).await.map(done) })
}

impl Client {
    /// See [`Alarms::alarms`]; all pages.
    pub async fn alarms(&self) -> Result<Vec<Alarm>, ApiError> {
        self.all_pages(&ALARMS).await
    }
    /// See [`Alarms::alarm`].
    pub async fn alarm(&self, id: u64) -> Result<Alarm, ApiError> {
        self.ask(&ALARM, id).await
    }
    /// See [`Alarms::acknowledge_alarm`].
    pub async fn acknowledge_alarm(&self, id: u64) -> Result<Alarm, ApiError> {
        self.ask(&ACKNOWLEDGE, id).await
    }
    /// See [`Alarms::mutes`]; all pages.
    pub async fn mutes(&self) -> Result<Vec<Mute>, ApiError> {
        self.all_pages(&MUTES).await
    }
    /// See [`Alarms::mute`].
    pub async fn mute(&self, request: &CreateMute) -> Result<Empty, ApiError> {
        self.send(&MUTE, (), request).await
    }
    /// See [`Alarms::unmute`].
    pub async fn unmute(&self, id: u64) -> Result<Empty, ApiError> {
        self.ask(&UNMUTE, id).await
    }
    /// See [`Alarms::alarm_targets`]; all pages.
    pub async fn alarm_targets(&self) -> Result<Vec<AlarmTarget>, ApiError> {
        self.all_pages(&TARGETS).await
    }
    /// See [`Alarms::set_alarm_target`].
    pub async fn set_alarm_target(&self, name: &str, request: &SetTarget) -> Result<Empty, ApiError> {
        self.send(&SET_TARGET, name.into(), request).await
    }
    /// See [`Alarms::delete_alarm_target`].
    pub async fn delete_alarm_target(&self, name: &str) -> Result<Empty, ApiError> {
        self.ask(&DELETE_TARGET, name.into()).await
    }
    /// See [`Alarms::test_alarm_target`].
    pub async fn test_alarm_target(&self, name: &str) -> Result<Empty, ApiError> {
        self.ask(&TEST_TARGET, name.into()).await
    }
}
