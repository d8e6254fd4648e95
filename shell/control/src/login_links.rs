//! The unused login links of this node. A link admits one browser, and expires within minutes.

use crate::access::{Caller, now_seconds};
use crate::view::console_url;
use holdfast_api::endpoint::Role;
use holdfast_api::login::{CreateLoginLink, LINK_SECONDS, LoginLink};
use holdfast_api::token::Secret;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::ConsoleCertificate;
use holdfast_types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

/// Maximum number of unused login links per node. At the limit, creating a link invalidates the oldest.
const MAX_LINKS: usize = 64;

/// The identity that a login link grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleUser {
    /// Name of the link's creator.
    pub who: String,
    /// ID of the API token that created the login link; `None` for the admin token and the Unix socket.
    pub token: Option<String>,
    pub role: Role,
}

/// Unused login links. A link is known only to the node that created it.
#[derive(Default)]
pub struct Links(Mutex<VecDeque<PendingLink>>);

struct PendingLink {
    hash: [u8; 32],
    expires: u64,
    guest: ConsoleUser,
}

impl Links {
    /// Returns the node that created the link with this code.
    pub fn creator(code: &str) -> Option<NodeId> {
        parse_code(code).map(|(node, _)| node)
    }

    /// Creates a link for `caller` on `node`, which listens on `api`.
    pub fn create(
        &self,
        caller: &Caller,
        asked: CreateLoginLink,
        node: NodeId,
        api: SocketAddr,
        certificate: Option<&ConsoleCertificate>,
    ) -> Result<LoginLink, ApiError> {
        if caller.session_until.is_some() {
            // Refuse to create a login link from a console session. Otherwise a session could renew itself
            // indefinitely.
            let what = "a web console session cannot create login links";
            return Err(ApiError::new(ErrorKind::Forbidden, what)
                .hint("run `holdfast console` on a host to get a link"));
        }
        let role = asked.role.unwrap_or(caller.role);
        if role > caller.role {
            let what = format!("{} cannot grant a higher role than its own", caller.who);
            return Err(ApiError::new(ErrorKind::Forbidden, what).hint("request a lower role").field("role"));
        }
        let (secret, expires) = (Secret::generate(), now_seconds() + LINK_SECONDS);
        let guest = ConsoleUser { who: caller.who.clone(), token: caller.token.clone(), role };
        let mut waiting = self.waiting();
        if waiting.len() >= MAX_LINKS {
            waiting.pop_front();
        }
        waiting.push_back(PendingLink { hash: secret.hash(), expires, guest });
        let url =
            |certificate| format!("{}/login?code={node}-{}", console_url(certificate, api), secret.to_hex());
        Ok(LoginLink {
            url: url(certificate),
            direct_url: certificate.map(|_| url(None)),
            role,
            expires_ms: expires * 1000,
        })
    }

    /// Consumes the link with this code and returns the identity that it grants.
    pub fn open(&self, code: &str) -> Result<ConsoleUser, ApiError> {
        self.open_at(code, now_seconds())
    }

    fn open_at(&self, code: &str, now: u64) -> Result<ConsoleUser, ApiError> {
        let hash = parse_code(code).map(|(_, secret)| secret.hash());
        let mut waiting = self.waiting();
        waiting.retain(|link| link.expires > now);
        // A plain `==` is safe here. It compares hashes, so its timing reveals nothing about the secret login
        // code.
        let at = waiting.iter().position(|link| Some(link.hash) == hash);
        at.and_then(|at| waiting.remove(at)).map(|link| link.guest).ok_or_else(|| {
            let minutes = LINK_SECONDS / 60;
            let what = format!("this link has already been used, or is older than {minutes} minutes");
            ApiError::new(ErrorKind::Unauthorized, what)
                .hint("run `holdfast console` on a host to get a new link")
        })
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<PendingLink>> {
        // Ignore poisoning, because no code panics while holding this lock.
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }
}

fn parse_code(code: &str) -> Option<(NodeId, Secret)> {
    let (node, secret) = code.split_once('-')?;
    Some((NodeId(node.parse().ok()?), Secret::from_hex(secret)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(link: &LoginLink) -> &str {
        link.url.split_once("code=").unwrap().1
    }

    #[test]
    fn a_login_link_works_once_and_expires() {
        let (links, api) = (Links::default(), "192.0.2.1:7402".parse().unwrap());
        let make = |role| {
            links.create(&Caller::at_socket(), CreateLoginLink { role }, NodeId(1), api, None).unwrap()
        };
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
        assert_eq!(
            links.create(&viewer, asked, NodeId(1), api, None).err().map(|e| e.kind),
            Some(ErrorKind::Forbidden)
        );
        assert_eq!(
            links.create(&viewer, CreateLoginLink::default(), NodeId(1), api, None).ok().map(|l| l.role),
            Some(Role::Viewer)
        );
        let session = Caller { session_until: Some(1), ..Caller::at_socket() };
        assert!(links.create(&session, CreateLoginLink::default(), NodeId(1), api, None).is_err());
    }
}
