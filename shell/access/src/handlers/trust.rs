//! API handlers for the trust reset.

use holdfast_alarm::DeliveryMethod;
use holdfast_api::token::Secret;
use holdfast_api::trust::{
    ExposedSecret, HostTrust, RESET_TRUST, ResetTrust, ReviewItem, TRUST, TrustPhase, TrustReport,
    TrustState, TrustStatus,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    AccessCommand, ClusterMap, Command, Host, ResetPhase, TokenHash, TrustCommand, UnixSeconds,
};
use holdfast_events::AccessAction;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{RETRY_DELAY, unix_seconds};
use holdfast_net::CaPin;
use holdfast_types::HostId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time for which a reset waits for a change of the voters, such as the one after an expulsion.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&TRUST, |ask| trust(ask.host)).on(&RESET_TRUST, |ask| reset_trust(ask.host, ask.body))
}

async fn trust(cx: Context) -> Result<TrustStatus, ApiError> {
    // An old map would show revoked keys as trusted.
    let map = cx.confirmed_map().await.map_err(|error| match error.kind {
        ErrorKind::Unavailable => error.hint(
            "see `holdfast status`; a host that was down during a trust reset needs `holdfast trust rejoin`",
        ),
        _ => error,
    })?;
    Ok(status(&map, cx.shared.identity.pin()))
}

/// Begins a trust reset, which ends all tokens and replaces the cluster's keys. Returns what the operator must review.
/// Only a local caller may do this, except in a dry run. `from` is the address of a remote caller.
async fn reset_trust(cx: Context, request: ResetTrust) -> Result<TrustReport, ApiError> {
    if cx.caller().from.is_some() && !cx.caller().dry_run {
        let what = "a trust reset ends this token, and the old authority cannot prove who answers";
        return Err(ApiError::new(ErrorKind::Refused, what)
            .hint("run `holdfast trust reset` locally on a host that you trust"));
    }

    let before = cx.confirmed_map().await?;
    let without =
        request.lock_out.iter().map(|name| cx.find_host(name)).collect::<Result<BTreeSet<_>, _>>()?;
    if let Some(host) =
        before.hosts.values().find(|host| without.contains(&host.id) && host.state.is_responsive())
    {
        return Err(ApiError::new(
            ErrorKind::Refused,
            format!("{} answers, so it is not locked out", host.name),
        )
        .hint("leave it out; if you do not trust it, run `holdfast host expel` first")
        .field("lock_out"));
    }

    let begin = TrustCommand::Begin {
        now: unix_seconds(),

        // The hash of a discarded secret replaces that of the admin token, so that no token matches.
        no_token: TokenHash(Secret::generate().hash()),
        without,
        voters: settled_voters(&cx).await?,
    };
    cx.propose(Command::Access(AccessCommand::Trust(begin))).await?;
    cx.audit(AccessAction::TrustResetStarted);

    // The tokens could add objects until the reset began, so only they come from the earlier map.
    let map = cx.newest_map().await;
    let tokens = before.api_tokens.values().map(|it| item("api-token", &it.name, Some(it.created)));
    let joins =
        before.tokens.values().filter(|it| it.used.is_none()).map(|_| item("join-token", "unused", None));
    Ok(TrustReport {
        status: status(&map, cx.shared.identity.pin()),
        review: tokens.chain(joins).chain(added_since(&map, request.since_ms.unwrap_or(0))).collect(),
        secrets: exposed_secrets(&map),
        waiting_volumes: waiting_volumes(&map),
        absent_hosts: map
            .trusted_hosts()
            .filter(|host| !map.hosts[host].state.is_responsive())
            .map(|host| map.host_name(host))
            .collect(),
    })
}

pub(super) async fn settled_voters(cx: &Context) -> Result<Vec<HostId>, ApiError> {
    let deadline = Instant::now() + VOTERS_TIMEOUT;
    while Instant::now() < deadline {
        let group = cx.shared.control.metrics();
        if !group.joint {
            return Ok(group.voters);
        }
        sleep(RETRY_DELAY).await;
    }
    Err(ApiError::new(ErrorKind::Unavailable, "the voters are being changed").hint("try again in a moment"))
}

fn status(map: &ClusterMap, own: CaPin) -> TrustStatus {
    let awaited = map.awaited_by_reset();
    let host = |host: &Host| {
        let (state, key) = match host.id {
            id if map.is_expelled(id) => (TrustState::Expelled, None),
            id if map.is_locked_out(id) => (TrustState::LockedOut, None),
            id if awaited.contains(&id) => (TrustState::Awaited, Some(host.key.to_string())),
            _ => (TrustState::Trusted, Some(host.key.to_string())),
        };
        HostTrust { id: host.id.0, name: host.name.clone(), state, key }
    };

    TrustStatus {
        cluster_name: map.name.clone(),
        authority: (!map.lacks_authority()).then(|| map.trust.authority.map_or(own, CaPin).to_string()),
        reset_ms: map.trust.began.map(UnixSeconds::as_millis),
        phase: map.trust.reset.as_ref().map(|reset| match reset.stage.phase {
            ResetPhase::CreateKeys => TrustPhase::CreatingKeys,
            ResetPhase::LearnKeys => TrustPhase::LearningKeys,
            ResetPhase::SwitchKeys => TrustPhase::SwitchingKeys,
            ResetPhase::ReplaceAuthority => TrustPhase::ReplacingAuthority,
        }),
        hosts: map.hosts.values().map(host).collect(),
    }
}

fn waiting_volumes(map: &ClusterMap) -> Vec<String> {
    let hosts = map.hosts.keys().filter(|host| map.is_locked_out(**host));
    let volumes = BTreeSet::from_iter(hosts.flat_map(|host| map.volumes_stopped_by(&[*host])));
    volumes.iter().filter_map(|id| Some(map.volumes.get(id)?.name.clone())).collect()
}

fn item(kind: &str, name: &str, created: Option<UnixSeconds>) -> ReviewItem {
    ReviewItem { kind: kind.into(), name: name.into(), created_ms: created.map(UnixSeconds::as_millis) }
}

/// Returns the objects that an intruder may have added since `since_ms`, for review after a trust reset. Objects without a
/// date and those that give access are always included.
fn added_since(map: &ClusterMap, since_ms: u64) -> Vec<ReviewItem> {
    let hosts = map.hosts.values().filter(|host| !map.is_expelled(host.id));
    let mut all =
        Vec::from_iter(hosts.map(|it| item("host", &format!("{} at {}", it.name, it.address), None)));

    if let Some(alarms) = &map.alarms {
        all.extend(alarms.targets.keys().map(|name| item("alarm-target", name, None)));
        all.extend(alarms.mutes.keys().map(|id| item("alarm-mute", &id.to_string(), None)));
    }
    all.extend(map.console_certificate.iter().map(|it| item("certificate", &it.name, None)));

    for (subject, schedule) in &map.snapshot_schedules {
        all.push(item("snapshot-schedule", &map.describe(*subject), Some(schedule.since.date)));
    }
    for (name, policy) in &map.backup_policies {
        all.push(item("backup-policy", name, Some(policy.schedule.since.date)));
    }

    all.extend(map.images.values().map(|it| item("image", &it.name, Some(it.created))));
    all.extend(map.networks.values().map(|it| item("network", &it.name, Some(it.created))));
    all.extend(map.vms.values().map(|it| item("vm", &it.name, Some(it.created))));

    // The map has whole seconds.
    all.retain(|it| it.created_ms.is_none_or(|created| created / 1000 >= since_ms / 1000));

    // A provider lets people in, so a forged date must not hide it.
    for (name, it) in &map.login_providers {
        all.push(item("login-provider", &format!("{name} at {}", it.issuer), Some(it.created)));
    }

    // A forged date must not hide who has access.
    all.extend(map.people.users.values().map(|it| item("user", &it.name, Some(it.created))));
    all.extend(
        map.people.grants.iter().map(|(id, it)| {
            item("grant", &format!("{}: {}", id.0, map.people.describe(it)), Some(it.created))
        }),
    );

    // A target receives all data, so a forged date must not hide it.
    all.extend(map.backup_targets.iter().map(|(name, it)| item("backup-target", name, Some(it.created))));
    all
}

fn exposed_secrets(map: &ClusterMap) -> Vec<ExposedSecret> {
    let mut all = Vec::new();
    let mut add = |what: String, advice: &str| all.push(ExposedSecret { what, advice: advice.into() });

    for chap in map.all_chap_accounts() {
        add(
            format!("the CHAP secret of {}", chap.user),
            "it still opens its volumes: run `holdfast chap set --disconnect`",
        );
    }

    for (name, target) in map.alarms.iter().flat_map(|alarms| &alarms.targets) {
        let secret = match target.kind {
            DeliveryMethod::Mail { .. } => "mail password",
            DeliveryMethod::Webhook { .. } => "URL and signing secret",
            DeliveryMethod::Chat { .. } | DeliveryMethod::Alertmanager { .. } => "URL",
        };
        add(
            format!("the {secret} of alarm target {name}"),
            "change it at the receiver, and set the target again",
        );
    }

    for name in map.login_providers.keys() {
        add(
            format!("the client secret of login provider {name}"),
            "its logins are off: make a new secret there, and run `holdfast login-provider set`",
        );
    }

    for name in map.backup_targets.keys() {
        add(
            format!("the password and credentials of backup target {name}"),
            "revoke the credentials, and start a new repository; a new password keeps the old key",
        );
    }

    if let Some(certificate) = &map.console_certificate {
        add(
            format!("the key of the certificate for {}", certificate.name),
            "have it revoked, and run `holdfast certificate set` with a new key",
        );
    }

    let images = map.images.values().chain(map.bin.values().flat_map(|entry| &entry.image));
    for image in images.filter(|image| image.source.contains(['@', '?'])) {
        add(format!("any credentials in the URL of image {}", image.name), "revoke them at the server");
    }

    if !map.people.users.is_empty() {
        add(
            "the password hashes and second factors of all users".into(),
            "give each user that you know a different password with `holdfast user set`",
        );
    }

    add("cloud-init passwords, and all secrets on volumes".into(), "change them in the guests");
    add("passwords and SSH keys that the hosts or their BMCs share".into(), "change them on every host");
    all
}
