//! The way into the web console: a link that lets one browser in, once, within minutes. Whoever may ask the API already makes it, for the same
//! role or a lower one. Opening it begins a session (`session.rs`).

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Caller, Empty, Endpoint, Role};
use crate::error::{ApiError, ErrorKind};
use crate::routes::Routes;
use crate::token::{Secret, now_seconds};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

/// A link can be opened for so long.
pub const LINK_SECONDS: u64 = 300;
/// So many may wait to be opened; the oldest makes room.
const MAX_LINKS: usize = 64;

/// A request for a link to the web console.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateLoginLink {
    /// What may be done there; that of who asks when not given.
    #[serde(default)]
    pub role: Option<Role>,
}

/// A link to the web console.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoginLink {
    /// What to open in a browser. It is a secret until then.
    pub url: String,
    /// What may be done there.
    pub role: Role,
    /// It lets nobody in from then on.
    pub expires_ms: u64,
}

/// Who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Me {
    /// As events have it.
    pub who: String,
    /// What that one may do.
    pub role: Role,
    /// When the session of the web console ends, if there is one.
    pub until_ms: Option<u64>,
}

/// Whom a link lets in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsoleUser {
    /// Who made the link.
    pub who: String,
    /// The name of that one's token, if it has one of its own.
    pub token: Option<String>,
    /// What may be done.
    pub role: Role,
}

/// Links that nobody has opened yet. Only the node that made one knows it.
#[derive(Default)]
pub struct Links(Mutex<VecDeque<PendingLink>>);

struct PendingLink {
    hash: [u8; 32],
    expires: u64,
    guest: ConsoleUser,
}

impl Links {
    /// Makes one for `caller`. `api` is where the node listens.
    pub fn create(
        &self,
        caller: &Caller,
        asked: CreateLoginLink,
        api: SocketAddr,
    ) -> Result<LoginLink, ApiError> {
        if caller.session_until.is_some() {
            // Else a session could go on for ever.
            let what = "the console makes no further links to itself";
            return Err(
                ApiError::new(ErrorKind::Forbidden, what).hint("`holdfast console` on a host prints one")
            );
        }
        let role = asked.role.unwrap_or(caller.role);
        if role > caller.role {
            let what = format!("{} cannot give a higher role than its own", caller.who);
            return Err(ApiError::new(ErrorKind::Forbidden, what).hint("ask for a lower one").field("role"));
        }
        let (secret, expires) = (Secret::generate(), now_seconds() + LINK_SECONDS);
        let guest = ConsoleUser { who: caller.who.clone(), token: caller.token.clone(), role };
        let mut waiting = self.waiting();
        if waiting.len() >= MAX_LINKS {
            waiting.pop_front();
        }
        waiting.push_back(PendingLink { hash: secret.hash(), expires, guest });
        let url = format!("https://{api}/login?code={}", secret.to_hex());
        Ok(LoginLink { url, role, expires_ms: expires * 1000 })
    }

    /// Whom the link with that code lets in. It lets in nobody after that.
    pub fn open(&self, code: &str) -> Result<ConsoleUser, ApiError> {
        self.open_at(code, now_seconds())
    }

    fn open_at(&self, code: &str, now: u64) -> Result<ConsoleUser, ApiError> {
        let hash = Secret::from_hex(code).map(Secret::hash);
        let mut waiting = self.waiting();
        waiting.retain(|link| link.expires > now);
        // What is compared is a hash: how long that takes says nothing of the code.
        let at = waiting.iter().position(|link| Some(link.hash) == hash);
        at.and_then(|at| waiting.remove(at)).map(|link| link.guest).ok_or_else(|| {
            let minutes = LINK_SECONDS / 60;
            let what = format!("this link was opened already, or is older than {minutes} minutes");
            ApiError::new(ErrorKind::Unauthorized, what)
                .hint("`holdfast console` on a host prints another one")
        })
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<PendingLink>> {
        // Nothing panics while holding it.
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }
}

const LINK: Endpoint<(), Empty, CreateLoginLink, LoginLink> = Endpoint::post(
    "/v1/login-links",
    Role::Viewer,
    "Make a link that lets one browser into the web console, once, within five minutes",
);
const ME: Endpoint<(), Empty, Empty, Me> = Endpoint::get("/v1/me", "Who asks, and what that one may do");

/// What a node can be asked about the way into its web console.
pub trait WebLogins {
    /// Makes a link for who asks.
    fn create_login_link(&self, request: CreateLoginLink) -> Answer<'_, LoginLink>;
    /// Opens a link by its code. It opens once.
    fn open_login_link(&self, code: String) -> Answer<'_, ConsoleUser>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    let me = |Caller { who, role, session_until, .. }| {
        let until_ms = session_until.map(|until: u64| until * 1000);
        Me { who, role, until_ms }
    };
    routes
        .on(&LINK, |ask| async move { ask.node.create_login_link(ask.body).await })
        .on(&ME, move |ask| async move { Ok(me(ask.caller)) })
}

impl Client {
    /// See [`WebLogins::create_login_link`].
    pub async fn create_login_link(&self, request: &CreateLoginLink) -> Result<LoginLink, ApiError> {
        self.send(&LINK, (), request).await
    }
    /// Who this client is.
    pub async fn me(&self) -> Result<Me, ApiError> {
        self.ask(&ME, ()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(link: &LoginLink) -> &str {
        link.url.split_once("code=").unwrap().1
    }

    #[test]
    fn a_link_lets_in_once_and_not_after_its_time() {
        let (links, api) = (Links::default(), "192.0.2.1:7402".parse().unwrap());
        let make = |role| links.create(&Caller::at_socket(), CreateLoginLink { role }, api).unwrap();
        let link = make(Some(Role::Viewer));
        assert!(link.url.starts_with("https://192.0.2.1:7402/login?code="));
        let guest = links.open(code(&link)).unwrap();
        assert_eq!((guest.who.as_str(), guest.role), ("operator", Role::Viewer));
        assert_eq!(links.open(code(&link)).unwrap_err().kind, ErrorKind::Unauthorized);
        let link = make(None);
        assert_eq!(link.role, Role::Admin);
        assert!(links.open_at(code(&link), now_seconds() + LINK_SECONDS).is_err());
        assert!(links.open("").is_err());
    }

    #[test]
    fn a_link_cannot_raise_the_role_or_extend_a_session() {
        let (links, api) = (Links::default(), "192.0.2.1:7402".parse().unwrap());
        let viewer = Caller { who: "graphs".into(), ..Caller::default() };
        let asked = CreateLoginLink { role: Some(Role::Operator) };
        assert_eq!(links.create(&viewer, asked, api).err().map(|e| e.kind), Some(ErrorKind::Forbidden));
        assert_eq!(
            links.create(&viewer, CreateLoginLink::default(), api).ok().map(|l| l.role),
            Some(Role::Viewer)
        );
        let session = Caller { session_until: Some(1), ..Caller::at_socket() };
        assert!(links.create(&session, CreateLoginLink::default(), api).is_err());
    }
}
