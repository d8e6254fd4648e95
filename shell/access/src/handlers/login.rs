//! API handlers for login links to the web console, and for the caller's own session.

use crate::login_links::{ConsoleUser, Links, OpenLoginLink};
use crate::session::SignedSession;
use holdfast_api::login::{CREATE_LOGIN_LINK, CreateLoginLink, LOG_OUT, LoginLink, ME, Me, PersonalToken};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{AccessCommand, Command};
use holdfast_events::{AccessAction, PeopleAction};
use holdfast_host::callers::{Caller, api_role, stored_role};
use holdfast_host::request::{Context, Routes};
use holdfast_host::rpc::peers::REPORT_TIMEOUT;
use holdfast_host::unix_seconds;
use holdfast_types::HostId;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Time for which a logout occupies one of its token's request slots. It limits a viewer's writes to the control plane.
const LOGOUT_REST: Duration = Duration::from_secs(10);

/// Limits the requests between hosts that strangers can cause with invented links.
static FORWARDED_LINKS: Semaphore = Semaphore::const_new(2);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CREATE_LOGIN_LINK, |ask| create_login_link(ask.host, ask.body))
        .on(&ME, |ask| async move { Ok(me(&ask.host)) })
        .on(&LOG_OUT, |ask| log_out(ask.host))
}

fn me(cx: &Context) -> Me {
    let Caller { who, rights, session_until, session_user, login, .. } = cx.caller().clone();
    let map = cx.shared.map();
    let user = login.as_ref().and_then(|login| map.people.user_of(&login.person));
    Me {
        actor: who,
        session_user,
        role: cx.caller().role(),
        cluster_role: rights.cluster_role().map(api_role),
        tag_roles: rights.tags().iter().map(|(tag, role)| (tag.clone(), api_role(*role))).collect(),
        user: user.map(|user| super::users::api_user(&map, user)),
        is_read_only: login.is_some_and(|login| login.is_read_only),
        until_ms: session_until.map(|until| until * 1000),
    }
}

pub async fn personal_token(cx: &Context, session: SignedSession) -> PersonalToken {
    let SignedSession { text, until, is_read_only } = session;
    let pin = crate::trust::pin(&cx.shared).await;
    PersonalToken { token: format!("{pin}.{text}"), expires_ms: until * 1000, is_read_only }
}

/// Redeems another host's link, because the certificate's name may lead a browser to any host.
async fn open_link_of(cx: &Context, creator: HostId, proof: &str) -> Result<ConsoleUser, ApiError> {
    let _permit = FORWARDED_LINKS.acquire().await;
    let request = OpenLoginLink { proof: proof.to_owned() };
    let user = cx.shared.peers.ask_host(&cx.shared.map(), creator, REPORT_TIMEOUT, request).await;
    user.ok_or_else(|| {
        ApiError::new(
            ErrorKind::Unreachable,
            format!("{} created this link, but does not answer", cx.shared.map().host_name(creator)),
        )
        .hint("run `holdfast web-console` on another host to get a new link")
    })?
}

/// Creates a login link for the caller.
async fn create_login_link(cx: Context, request: CreateLoginLink) -> Result<LoginLink, ApiError> {
    let map = cx.shared.map();
    let api = cx.shared.config.api_address();
    let certificate = map.console_certificate.as_deref();
    let key = cx.accepted.session_key();
    let link = cx.state::<Links>().create(cx.caller(), request, cx.shared.host, api, certificate, &key)?;
    cx.own_event().audit_login(cx.caller(), AccessAction::LoginLinkCreated { role: link.role.to_string() });
    Ok(link)
}

/// Redeems a login link by its code. Each link works only once.
pub async fn open_login_link(cx: Context, code: String, session_key: &str) -> Result<ConsoleUser, ApiError> {
    let proof = Links::proof(&code, session_key);
    let guest = match Links::creator(&code).filter(|host| *host != cx.shared.host) {
        Some(creator) => open_link_of(&cx, creator, &proof).await?,
        None => cx.state::<Links>().open(&proof)?,
    };
    let ConsoleUser { who, token, role } = guest.clone();
    if token.as_ref().is_some_and(|id| cx.accepted.role_of(id).is_none()) {
        let what = "the token that created this link is no longer valid";
        return Err(ApiError::new(ErrorKind::Unauthorized, what).hint("ask an admin for a new link"));
    }
    let caller = Caller { who, token, rights: stored_role(role).into(), ..cx.caller().clone() };
    cx.own_event().audit_login(&caller, AccessAction::ConsoleOpened { role: guest.role.to_string() });
    Ok(guest)
}

/// Ends the caller's session on all hosts.
pub async fn log_out(cx: Context) -> Result<(), ApiError> {
    let Some(session) = cx.caller().session() else { return Ok(()) };
    let ticket = cx.server.quotas.admit_always(cx.caller());
    let work = Box::pin(async move {
        cx.propose(Command::Access(AccessCommand::LogOut { session, now: unix_seconds() })).await?;
        cx.own_event().audit_login(cx.caller(), PeopleAction::LoggedOut);
        cx.newest_map().await;
        cx.accepted.set_logouts(&cx.shared.map().logouts);
        Ok(())
    });
    ticket.run(work, LOGOUT_REST).await
}
