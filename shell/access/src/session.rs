//! Sessions. A login yields a signed text with an identity and an expiry time. A browser keeps it in a cookie, and
//! `holdfast login` in a token. The signing key is derived from the certificate authority's key and the admin token.
//! Every host can therefore verify the text without a session table, and rotating the admin token ends all sessions.
//! A logout is recorded in the cluster map.
//!
//! The session of a login link has a fixed role, and ends with the token that created the link. A person's session
//! takes its rights from the grants at each request.
//!
//! Browsers also attach cookies to requests made by other sites. Modifying requests and WebSockets must
//! therefore originate from a page of this server.

use crate::login_links::ConsoleUser;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, Uri, header};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use holdfast_api::token::{SESSION_PREFIX, personal_parts};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{HeldGrants, Person, Rights, Role};
use holdfast_events::{LoginFault, PeopleAction};
use holdfast_host::callers::{AcceptedTokens, Caller, Login, SessionRejection, now_seconds};
use holdfast_host::request::Context;
use holdfast_net::pin::{hmac_sha256, random, same_secret};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Lifetime of a session.
pub const SESSION_HOURS: u64 = 8;
/// Cookie name. With the `__Host-` prefix, browsers accept the cookie only over TLS, for this exact host and
/// all its paths.
const COOKIE: &str = "__Host-holdfast";
/// Maximum length of a signed session. Browsers drop a cookie of more than 4096 bytes.
const MAX_SIGNED_BYTES: usize = 3900;

/// The content of the console's cookie.
#[derive(Serialize, Deserialize)]
pub struct Session {
    holder: Holder,
    /// Expiry time, in seconds since 1970.
    until: u64,
    id: u64,
}

/// The party that has logged in.
#[derive(Serialize, Deserialize)]
pub enum Holder {
    Link(ConsoleUser),
    Person { person: Person, held: HeldGrants, is_read_only: bool },
}

/// A person's session, ready to be handed out.
pub struct SignedSession {
    pub(crate) text: String,
    pub(crate) until: u64,
    pub(crate) is_read_only: bool,
}

impl SignedSession {
    /// Returns the value of the `Set-Cookie` header.
    pub fn cookie(&self) -> String {
        set_cookie(&self.text, SESSION_HOURS * 3600)
    }
}

impl Session {
    pub fn new(holder: Holder) -> Self {
        let mut id = [0; 8];
        random(&mut id);
        Self { holder, until: now_seconds() + SESSION_HOURS * 3600, id: u64::from_le_bytes(id) }
    }

    pub fn signed(&self, key: &str) -> String {
        let json = serde_json::json!(self).to_string();
        let text = format!("{SESSION_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(json));
        format!("{text}.{}", hmac_sha256(key.as_bytes(), text.as_bytes()))
    }

    /// Parses a signed session. Returns `None` unless it was signed with `key`.
    fn verified(signed: &str, key: &str) -> Option<Self> {
        let (text, tag) = signed.rsplit_once('.')?;
        let is_ours = same_secret(tag.as_bytes(), hmac_sha256(key.as_bytes(), text.as_bytes()).as_bytes());
        let encoded = text.strip_prefix(SESSION_PREFIX).filter(|_| is_ours)?;
        serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
    }
}

/// Starts the session of a person who has proved their identity. Fails if the person has no grant.
pub fn start_session(cx: &Context, person: Person, is_read_only: bool) -> Result<SignedSession, ApiError> {
    let accepted = &cx.accepted;
    let from = cx.caller().from;
    let user = person.actor();

    let people = accepted.people()?;
    let Some(held) = people.held_by(&person) else {
        cx.own_event().login_failed(Some(&user), from, LoginFault::NoGrant);
        return Err(ApiError::new(ErrorKind::Forbidden, format!("{user} has no role in this cluster"))
            .hint("ask an admin to run `holdfast grant add`"));
    };

    let subject = match &person {
        Person::Provided { subject, .. } => Some(subject.clone()),
        Person::Local { .. } => None,
    };

    // The session lives in a signed cookie of limited size, so drop the groups that have no grant.
    let person = people.without_idle_groups(person);
    let session = Session::new(Holder::Person { person, held, is_read_only });
    let text = session.signed(&accepted.session_key());
    if text.len() > MAX_SIGNED_BYTES {
        let what = format!("{user} has grants through more groups than a session can hold");
        return Err(ApiError::new(ErrorKind::Refused, what).hint("ask an admin to use fewer groups"));
    }

    // Authenticate the new session to get the caller for the event log.
    let caller = Caller { from, ..authenticate(accepted, &text, || ())? };
    cx.own_event().audit_login(&caller, PeopleAction::LoggedIn { user, subject, is_read_only });
    Ok(SignedSession { text, until: session.until, is_read_only })
}

/// Validates a signed session and returns the caller.
///
/// A session comes from a login link, which a token created, or from a person's login. `on_forgery` is called if the
/// signature is wrong.
fn authenticate(
    accepted: &AcceptedTokens,
    signed: &str,
    on_forgery: impl FnOnce(),
) -> Result<Caller, ApiError> {
    let refuse = |what: &str| {
        Err(ApiError::new(ErrorKind::Unauthorized, what)
            .hint("log in again, or run `holdfast web-console` on a host to get a new login link"))
    };

    let Some(Session { holder, until, id }) = Session::verified(signed, &accepted.session_key()) else {
        on_forgery();
        return refuse("this session belongs to another cluster, or the admin token has been rotated");
    };
    if until <= now_seconds() {
        return refuse("this session has expired");
    }

    let common = Caller { session_until: Some(until), session_id: Some(id), ..Caller::default() };
    let caller = match holder {
        Holder::Link(ConsoleUser { who, token, role }) => {
            // The token behind the link must still exist, with at least the session's role.
            if token.as_ref().is_some_and(|id| accepted.role_of(id).is_none_or(|now| now < role)) {
                return refuse("the token that started this session is no longer valid");
            }
            let rights = holdfast_host::callers::stored_role(role).into();
            Caller { who: format!("console ({who})"), session_user: Some(who), rights, token, ..common }
        }
        Holder::Person { person, held, is_read_only } => {
            let people = accepted.people()?;

            // `held` summarises the grants at the login. The session ends if the person has lost any of them.
            let person = people.person_in_session(&person, id);
            let Some(held) = people.held_by(&person).filter(|_| people.still_holds(&person, held)) else {
                return refuse(
                    "this session has ended, because your password, roles or account have changed",
                );
            };

            let must_enrol = people.must_enrol(&person);
            let limit = if is_read_only { Role::Viewer } else { Role::Admin };
            Caller {
                who: person.actor(),
                session_user: Some(person.actor()),
                rights: if must_enrol { Rights::default() } else { people.rights_of(&person, limit) },
                login: Some(Login { person, held, is_read_only, must_enrol }),
                ..common
            }
        }
    };

    if caller.session().is_some_and(|session| accepted.is_logged_out(&session)) {
        return refuse("this session was ended by a logout");
    }
    Ok(caller)
}

/// Validates an API token or a person's token, and returns the caller.
pub fn authenticate_token(accepted: &AcceptedTokens, token: &str) -> Result<Caller, ApiError> {
    match personal_parts(token) {
        Some((_, signed)) => authenticate(accepted, signed, || ()),
        None => accepted.authenticate(token),
    }
}

/// Returns the session cookie, if present.
pub fn cookie(headers: &HeaderMap) -> Option<&str> {
    cookie_named(headers, COOKIE)
}

pub fn cookie_named<'a>(headers: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    let all = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = all.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

/// Validates a session cookie and returns the caller.
pub fn authenticate_cookie(
    accepted: &AcceptedTokens,
    cookie: &str,
    request: &Request,
    from: Option<IpAddr>,
) -> Result<Caller, ApiError> {
    let caller =
        authenticate(accepted, cookie, || accepted.record_rejection(SessionRejection::ForgedSession, from))?;
    let is_socket = request.headers().contains_key(header::UPGRADE);
    let only_looks = matches!(*request.method(), Method::GET | Method::HEAD) && !is_socket;
    if !only_looks && !is_same_origin(request.headers(), request.uri(), is_socket) {
        accepted.record_rejection(SessionRejection::CrossOrigin, from);
        let what = "cross-origin request refused: nothing was done";
        return Err(
            ApiError::new(ErrorKind::Forbidden, what).hint("scripts must send a token instead of a cookie")
        );
    }
    Ok(caller)
}

/// Returns true if the request came from a page of this server. Uses `Sec-Fetch-Site` if present, and
/// otherwise `Origin`. WebSockets always use `Origin`, because not all browsers send `Sec-Fetch-Site` for
/// them.
pub fn is_same_origin(headers: &HeaderMap, uri: &Uri, is_socket: bool) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    if let (Some(site), false) = (text("sec-fetch-site"), is_socket) {
        return site == "same-origin";
    }
    let origin = text("origin").and_then(|origin| origin.strip_prefix("https://"));
    origin.is_some() && origin == authority(headers, uri)
}

/// Returns the host and port that the client has asked for. HTTP/2 puts them in the URI instead of a `Host` header.
pub fn authority<'a>(headers: &'a HeaderMap, uri: &'a Uri) -> Option<&'a str> {
    uri.authority().map(|authority| authority.as_str()).or_else(|| headers.get(header::HOST)?.to_str().ok())
}

pub fn set_cookie(cookie: &str, seconds: u64) -> String {
    format!("{COOKIE}={cookie}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite=Strict")
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use holdfast_api::endpoint::Role;
    use holdfast_api::token::{AdminToken, Secret};
    use holdfast_host::callers::NamedToken;
    use holdfast_net::CaPin;

    fn accepted(sessions: u8) -> AcceptedTokens {
        let secret = Secret::from_hex(&"07".repeat(16)).unwrap();
        AcceptedTokens::new(AdminToken { pin: CaPin([1; 32]), secret }).with_sessions(sessions.to_string())
    }

    fn named(secret: u8, role: Role) -> NamedToken {
        NamedToken { name: "night".into(), hash: [secret; 32], role, tag: None, expires: None }
    }

    fn session(who: &str, has_token: bool, until: u64) -> Session {
        let guest = ConsoleUser {
            who: who.into(),
            token: has_token.then(|| named(1, Role::Operator).id()),
            role: Role::Operator,
        };
        Session { holder: Holder::Link(guest), until, id: 7 }
    }

    fn request(method: Method, headers: &[(&str, &str)]) -> Request {
        let mut builder = Request::builder().method(method).uri("/v1/vms").header("host", "192.0.2.1:7402");
        for (name, value) in headers {
            builder = builder.header(*name, *value);
        }
        builder.body(Body::empty()).unwrap()
    }

    #[test]
    fn every_host_takes_a_session_until_it_ends_or_the_admin_token_is_replaced() {
        let one = accepted(1);
        let other = accepted(1);
        let cookie = session("local-admin", false, now_seconds() + 60).signed(&one.session_key());
        let look = request(Method::GET, &[]);
        let caller = authenticate_cookie(&other, &cookie, &look, None).unwrap();
        assert_eq!((caller.who.as_str(), caller.role()), ("console (local-admin)", Role::Operator));
        let ended = session("local-admin", false, now_seconds()).signed(&one.session_key());
        assert_eq!(
            authenticate_cookie(&one, &ended, &look, None).unwrap_err().message,
            "this session has expired"
        );
        assert!(other.take_rejections().is_empty());
        other.set_admin_hash([9; 32]);
        assert!(authenticate_cookie(&other, &cookie, &look, None).is_err());
        assert!(authenticate_cookie(&accepted(2), &cookie, &look, None).is_err());
        let wanted = session("admin", false, now_seconds() + 60).signed("");
        let forged = format!("{}.{}", wanted.split_once('.').unwrap().0, cookie.split_once('.').unwrap().1);
        assert!(authenticate_cookie(&one, &forged, &look, None).is_err());
        assert_eq!(one.take_rejections().into_keys().collect::<Vec<_>>(), [SessionRejection::ForgedSession]);
    }

    #[test]
    fn a_session_ends_with_the_token_that_it_comes_from() {
        let accepted = accepted(1);
        let cookie = session("night", true, now_seconds() + 60).signed(&accepted.session_key());
        let is_taken = || authenticate_cookie(&accepted, &cookie, &request(Method::GET, &[]), None).is_ok();
        assert!(!is_taken());
        accepted.set_named_tokens(vec![named(1, Role::Operator)]);
        assert!(is_taken());
        accepted.set_named_tokens(vec![named(1, Role::Viewer)]);
        assert!(!is_taken());
        accepted.set_named_tokens(vec![named(2, Role::Operator)]);
        assert!(!is_taken(), "a new token with the same name must not revive the session");
    }

    #[test]
    fn changes_and_websockets_need_the_same_origin() {
        let accepted = accepted(1);
        let cookie = session("local-admin", false, now_seconds() + 60).signed(&accepted.session_key());
        let is_let = |method, headers: &[(&str, &str)]| {
            authenticate_cookie(&accepted, &cookie, &request(method, headers), None).is_ok()
        };
        let own = ("origin", "https://192.0.2.1:7402");
        let foreign = ("origin", "https://192.0.2.1:9090");
        let socket = ("upgrade", "websocket");
        assert!(is_let(Method::GET, &[foreign]));
        assert!(is_let(Method::POST, &[("sec-fetch-site", "same-origin")]));
        assert!(is_let(Method::POST, &[own]) && is_let(Method::GET, &[socket, own]));
        assert!(!is_let(Method::POST, &[]) && !is_let(Method::POST, &[foreign]));
        assert!(!is_let(Method::DELETE, &[("sec-fetch-site", "same-site"), own]));
        assert!(!is_let(Method::GET, &[socket, foreign]) && !is_let(Method::GET, &[socket]));
        assert_eq!(accepted.take_rejections()[&SessionRejection::CrossOrigin].0, 5);
    }

    #[test]
    fn the_cookie_is_found_among_others() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, "a=b; c".parse().unwrap());
        assert_eq!(cookie(&headers), None);
        headers.append(header::COOKIE, "d=e; __Host-holdfast=x.y; f=g".parse().unwrap());
        assert_eq!(cookie(&headers), Some("x.y"));
    }
}
