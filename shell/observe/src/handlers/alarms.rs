//! API handlers for alarms, mutes and notification targets.

use crate::alarms::{alarm, report_test, send};
use holdfast_alarm::{
    AlarmChange, AlarmRegistry, Causes, Delivery, DeliveryMethod, InvalidMailbox, Mailbox, Message,
    NotificationTarget, parse_recipients,
};
use holdfast_api::alarms::{
    ACKNOWLEDGE_ALARM, ADD_ALARM_TARGET, ALARM, ALARM_TARGET, ALARM_TARGETS, ALARMS, AddAlarmTarget, Alarm,
    AlarmTarget, AlarmTargetTest, CHANGE_ALARM_TARGET, ChangeAlarmTarget, CreateMute, DELETE_ALARM_TARGET,
    MUTE, MUTES, Mute, TEST_ALARM_TARGET, UNMUTE, Via,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, CommandError, Format, ObjectType};
use holdfast_director::delegation::check_acknowledgement;
use holdfast_events::AlarmEvent;
use holdfast_host::rejection::rejected;
use holdfast_host::request::context::Basis;
use holdfast_host::request::delegation::denied;
use holdfast_host::request::target::single;
use holdfast_host::request::{Context, Routes};
use holdfast_host::view::alarm_targets::shown_target;
use holdfast_host::{unix_seconds, view};
use holdfast_types::{Growing, UnixSeconds};
use parking_lot::Mutex;
use std::time::Duration;

/// Maximum duration of a mute, in seconds.
const MAX_MUTE_SECONDS: u64 = 30 * 86_400;
/// Time for which a request that saves a target waits for its test. A mail server may delay its greeting by some seconds.
const TEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&ALARMS, |ask| alarms(ask.host, ask.query))
        .on(&ALARM, |ask| get_alarm(ask.host, ask.path))
        .on(&ACKNOWLEDGE_ALARM, |ask| acknowledge_alarm(ask.host, ask.path))
        .on(&MUTES, |ask| mutes(ask.host, ask.query))
        .on(&MUTE, |ask| mute(ask.host, ask.body))
        .on(&UNMUTE, |ask| unmute(ask.host, ask.path))
        .on(&ALARM_TARGETS, |ask| alarm_targets(ask.host, ask.query))
        .on(&ALARM_TARGET, |ask| {
            single(ObjectType::AlarmTarget, "name", ask.path, |query| alarm_targets(ask.host, query))
        })
        .on(&ADD_ALARM_TARGET, |ask| add_alarm_target(ask.host, ask.body))
        .on(&CHANGE_ALARM_TARGET, |ask| change_alarm_target(ask.host, ask.path, ask.body))
        .on(&DELETE_ALARM_TARGET, |ask| delete_alarm_target(ask.host, ask.path))
        .on(&TEST_ALARM_TARGET, |ask| test_alarm_target(ask.host, ask.path))
}

fn api_target(map: &ClusterMap, target: &NotificationTarget) -> AlarmTarget {
    AlarmTarget {
        id: map.assigned_id(ObjectType::AlarmTarget, &target.name),
        revision: view::revision_of(map, ObjectType::AlarmTarget, &target.name),
        ..shown_target(target)
    }
}

/// Checks the syntax of a target's delivery settings and converts them.
fn parse_via(via: Via, format: Format) -> Result<DeliveryMethod, ApiError> {
    let invalid = |field: &str, what: String, next: &str| {
        Err(ApiError::new(ErrorKind::Invalid, what).hint(next.to_owned()).field(field))
    };
    let has_scheme = |url: &str, with: [&str; 2]| {
        with.iter().any(|with| url.strip_prefix(with).is_some_and(|rest| !rest.is_empty()))
    };

    match via {
        Via::Mail { server, .. } if !has_scheme(&server, ["smtp://", "smtps://"]) => invalid(
            "via.mail.server",
            format!("invalid mail server {server:?}"),
            "use a URL such as smtp://mail.example.org:587",
        ),
        Via::Mail { server, user, password, from, to } => {
            let from = parse_sender(&from, format)?;
            let to = parse_recipients(&to).map_err(|error| invalid_mailbox(error, "via.mail.to"))?;
            if to.is_empty() {
                return invalid("via.mail.to", "a mail target needs a recipient".into(), "give at least one");
            }
            Ok(DeliveryMethod::Mail { server, user, password, from, to })
        }
        Via::Webhook { url, .. } | Via::Chat { url } | Via::Alertmanager { url }
            if !has_scheme(&url, ["http://", "https://"]) =>
        {
            invalid(
                "via",
                "the address does not begin with http:// or https://".into(),
                "specify the full URL",
            )
        }
        Via::Webhook { url, secret } => Ok(DeliveryMethod::Webhook { url, secret }),
        Via::Chat { url } => Ok(DeliveryMethod::Chat { url }),
        Via::Alertmanager { url } => Ok(DeliveryMethod::Alertmanager { url }),
    }
}

fn parse_sender(text: &str, format: Format) -> Result<String, ApiError> {
    let sender = Mailbox::parse(text).map_err(|error| invalid_mailbox(error, "via.mail.from"))?;
    // A host of version 0.2 would send the name as a part of the address.
    if sender.name.is_some() && format < Format::V0_3 {
        return Err(rejected(CommandError::FormatNotAgreed).field("via.mail.from"));
    }
    Ok(sender.to_string())
}

fn invalid_mailbox(error: InvalidMailbox, field: &str) -> ApiError {
    ApiError::new(ErrorKind::Invalid, error.to_string()).hint(InvalidMailbox::ADVICE).field(field)
}

/// Returns a target's delivery settings with a change. Refuses the settings of another delivery method.
fn changed_via(old: DeliveryMethod, mut change: ChangeAlarmTarget) -> Result<Via, ApiError> {
    let invalid = |field: &str, what: &str, next: &str| {
        Err(ApiError::new(ErrorKind::Invalid, what).hint(next).field(field))
    };

    let via = match old {
        DeliveryMethod::Mail { server, user, password, from, to } => {
            // The API never returns the password, so a caller must not get it through a server of its own.
            let moves = change.url.as_ref().is_some_and(|url| *url != server);
            if moves && !password.is_empty() && change.password.is_none() {
                return invalid(
                    "password",
                    "the stored password belongs to the old mail server",
                    "give the password too",
                );
            }
            Via::Mail {
                server: change.url.unwrap_or(server),
                user: change.user.take().unwrap_or(user),
                password: change.password.take().unwrap_or(password),
                from: change.from.take().unwrap_or(from),
                to: change.to.take().unwrap_or(to),
            }
        }
        DeliveryMethod::Webhook { url, secret } => {
            Via::Webhook { url: change.url.unwrap_or(url), secret: change.secret.take().unwrap_or(secret) }
        }
        DeliveryMethod::Chat { url } => Via::Chat { url: change.url.unwrap_or(url) },
        DeliveryMethod::Alertmanager { url } => Via::Alertmanager { url: change.url.unwrap_or(url) },
    };

    // The match above has taken the settings that this method has. Any that remain belong to another method.
    let unused = [
        change.from.and(Some("from")),
        change.to.and(Some("to")),
        change.user.and(Some("user")),
        change.password.and(Some("password")),
        change.secret.and(Some("secret")),
    ];
    match unused.into_iter().flatten().next() {
        Some(field) => invalid(
            field,
            &format!("this kind of target has no setting {field:?}"),
            "leave it out, or add a target of another kind",
        ),
        None => Ok(via),
    }
}

fn alarm_registry(cx: &Context) -> (Growing<AlarmRegistry>, u64) {
    let map = view::observed_map(&cx.shared);
    (map.alarms.clone().unwrap_or_default(), map.version)
}

async fn propose_alarm_change(cx: &Context, change: AlarmChange) -> Result<(), ApiError> {
    cx.propose(Command::Alarm(change.into())).await?;
    cx.newest_map().await;
    Ok(())
}

fn one_alarm(cx: &Context, id: u64) -> Result<Alarm, ApiError> {
    let (book, _) = alarm_registry(cx);
    let found = book
        .alarms
        .get(&id)
        .map(|one| alarm(one, book.muted_until(one, unix_seconds()), &Causes::new(&book)));
    found.ok_or_else(|| ApiError::not_found(ObjectType::Alarm, &id.to_string()))
}

/// Lists all retained alarms, newest first.
async fn alarms(cx: Context, query: ListQuery) -> Result<List<Alarm>, ApiError> {
    let (book, revision) = alarm_registry(&cx);
    let now = unix_seconds();
    let causes = Causes::new(&book);
    let map = cx.shared.map();
    let visible = cx.visible(&map);
    let all = book
        .alarms
        .values()
        .filter(|one| visible.has_alarm(one.id))
        .map(|one| alarm(one, book.muted_until(one, now), &causes))
        .collect();
    // Sort the newest alarm first.
    query.page(cx.without_locations(all), revision, |alarm: &Alarm| format!("{:020}", u64::MAX - alarm.id))
}

async fn get_alarm(cx: Context, id: u64) -> Result<Alarm, ApiError> {
    one_alarm(&cx, id)
}

/// Acknowledges an alarm, which stops its reminders.
async fn acknowledge_alarm(cx: Context, id: u64) -> Result<Alarm, ApiError> {
    let map = cx.newest_map().await;
    let alarm = map.alarms.as_ref().and_then(|book| book.alarms.get(&id));
    let alarm = alarm.ok_or_else(|| ApiError::not_found(ObjectType::Alarm, &id.to_string()))?;
    check_acknowledgement(&cx.caller().rights, alarm.code).map_err(denied)?;

    let who = cx.caller().who.clone();
    let now = unix_seconds();
    propose_alarm_change(&cx, AlarmChange::Acknowledge { alarm: id, who, now }).await?;
    cx.audit(AlarmEvent::Acknowledged { alarm: id });
    one_alarm(&cx, id)
}

async fn mutes(cx: Context, query: ListQuery) -> Result<List<Mute>, ApiError> {
    let (book, revision) = alarm_registry(&cx);
    let mute = |mute: &holdfast_alarm::Mute| Mute {
        id: mute.id,
        code: mute.code,
        subject: mute.subject.clone(),
        until_ms: mute.until.as_millis(),
        reason: mute.reason.clone(),
        actor: mute.actor.clone(),
    };
    let now = unix_seconds();
    let all = book.mutes.values().filter(|one| one.until > now).map(|one| mute(one)).collect();
    query.page(all, revision, |mute: &Mute| format!("{:020}", mute.id))
}

/// Temporarily suppresses notifications for matching alarms.
async fn mute(cx: Context, request: CreateMute) -> Result<(), ApiError> {
    let CreateMute { code, mut subject, seconds, reason } = request;
    if let Some(host) = subject.as_mut().filter(|it| it.object_type == ObjectType::Host) {
        // Alarms identify a host by its ID, but people know its name.
        host.id = cx.find_host(&host.id)?.to_string();
    }
    let invalid = |field: &str, what: &str| Err(ApiError::new(ErrorKind::Invalid, what).field(field));
    if !(1..=MAX_MUTE_SECONDS).contains(&seconds) {
        return invalid("seconds", "a mute must last between 1 second and 30 days");
    }
    if let Some(holdfast_alarm::Code::Unknown(unknown)) = code {
        let what = format!("this host knows no problem code {:?}; check the spelling", unknown.name());
        return invalid("code", &what);
    }
    if reason.trim().is_empty() || reason.len() > 500 {
        return invalid("reason", "a mute needs a reason of 1 to 500 characters");
    }
    let until = UnixSeconds(unix_seconds().0 + seconds);
    let who = cx.caller().who.clone();
    let mute = holdfast_alarm::Mute { id: 0, code, subject, until, reason: reason.clone(), actor: who };
    propose_alarm_change(&cx, AlarmChange::Mute(mute)).await?;
    cx.audit(AlarmEvent::Muted { code, seconds, reason });
    Ok(())
}

/// Deletes the mute with this ID.
async fn unmute(cx: Context, id: u64) -> Result<(), ApiError> {
    propose_alarm_change(&cx, AlarmChange::Unmute { mute: id }).await?;
    cx.audit(AlarmEvent::Unmuted { mute: id });
    Ok(())
}

async fn alarm_targets(cx: Context, query: ListQuery) -> Result<List<AlarmTarget>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let all =
        map.alarms.iter().flat_map(|book| book.targets.values()).map(|one| api_target(&map, one)).collect();
    query.page(all, map.version, |target: &AlarmTarget| target.name.clone())
}

async fn add_alarm_target(cx: Context, request: AddAlarmTarget) -> Result<AlarmTarget, ApiError> {
    let min_severity = request.min_severity.unwrap_or(holdfast_api::defaults::MIN_SEVERITY);
    let kind = parse_via(request.via, cx.newest_map().await.format)?;
    let target = NotificationTarget { name: request.name, kind, min_severity };
    send::check_installed("curl").await?;

    propose_alarm_change(&cx, AlarmChange::AddTarget(target.clone())).await?;
    cx.audit(AlarmEvent::TargetSet { name: target.name.clone() });

    let shown = api_target(&cx.shared.map(), &target);
    Ok(AlarmTarget { test: test_saved_target(&cx, target).await, ..shown })
}

async fn change_alarm_target(
    cx: Context,
    name: String,
    request: ChangeAlarmTarget,
) -> Result<AlarmTarget, ApiError> {
    let replaced = Mutex::new(None);
    let plan = |map: &holdfast_cluster::ClusterMap| {
        let old = find_target(map, &name)?;
        *replaced.lock() = Some(old.kind.clone());
        let min_severity = request.min_severity.unwrap_or(old.min_severity);
        let kind = parse_via(changed_via(old.kind, request.clone())?, map.format)?;
        let change = AlarmChange::SetTarget(NotificationTarget { name: name.clone(), kind, min_severity });
        Ok(vec![holdfast_cluster::SingleCommand::Alarm(change.into())])
    };
    cx.propose_planned(Basis::SameMap, plan).await?;
    cx.audit(AlarmEvent::TargetSet { name: name.clone() });

    let map = cx.newest_map().await;
    let target = find_target(&map, &name)?;
    let mut shown = api_target(&map, &target);
    if replaced.into_inner().as_ref() != Some(&target.kind) {
        shown.test = test_saved_target(&cx, target).await;
    }
    Ok(shown)
}

/// Tests a new or changed target. A failure undoes nothing, because the server may be set up later.
async fn test_saved_target(cx: &Context, target: NotificationTarget) -> Option<AlarmTargetTest> {
    // The target is saved, so its test must end even if the client leaves.
    let shared = cx.shared.clone();
    let test = tokio::spawn(async move {
        let delivery = send::send(&shared, &target.kind, None, &Message::test(), TEST_TIMEOUT).await;
        report_test(&shared, target.name, delivery.clone()).await;
        delivery
    });

    let delivery = test.await.ok()?;
    Some(AlarmTargetTest {
        accepted: delivery == Delivery::Accepted,
        reason: delivery.reason().map(String::from),
        refused_recipients: delivery.refused().unwrap_or_default(),
    })
}

async fn alarm_target(cx: &Context, name: &str) -> Result<NotificationTarget, ApiError> {
    find_target(&*cx.newest_map().await, name)
}

async fn delete_alarm_target(cx: Context, name: String) -> Result<(), ApiError> {
    propose_alarm_change(&cx, AlarmChange::DeleteTarget { name: name.clone() }).await?;
    cx.audit(AlarmEvent::TargetDeleted { name });
    Ok(())
}

/// Sends a test notification to the target.
pub async fn test_alarm_target(cx: Context, name: String) -> Result<(), ApiError> {
    let target = alarm_target(&cx, &name).await?;
    let delivery = send::send(&cx.shared, &target.kind, None, &Message::test(), send::SEND_TIMEOUT).await;

    let Some(reason) = delivery.reason() else {
        // The messages that wait for this target need not wait any longer.
        report_test(&cx.shared, name, Delivery::Accepted).await;
        return Ok(());
    };
    let hint = if delivery.has_arrived() {
        "the other recipients have the message; `holdfast alarm target set` changes the list"
    } else {
        "`holdfast alarm target set` changes the target"
    };
    Err(ApiError::new(ErrorKind::Refused, format!("cannot notify alarm target {name}: {reason}")).hint(hint))
}

fn find_target(map: &holdfast_cluster::ClusterMap, name: &str) -> Result<NotificationTarget, ApiError> {
    let target = map.alarms.as_ref().and_then(|book| book.targets.get(name));
    let target = target.ok_or_else(|| ApiError::not_found(ObjectType::AlarmTarget, name))?;
    Ok(NotificationTarget::clone(target))
}
