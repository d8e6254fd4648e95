//! The unused login links of this host. A link admits one browser, and expires within minutes.
//!
//! A link is stored under a hash of its code and the session key. A new session key thus voids all links.

use holdfast_api::endpoint::Role;
use holdfast_api::login::{CreateLoginLink, LINK_SECONDS, LoginLink};
use holdfast_api::token::Secret;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::ConsoleCertificate;
use holdfast_host::callers::{Caller, now_seconds};
use holdfast_host::rpc::host_requests;
use holdfast_host::view::console_url;
use holdfast_net::pin::hmac_sha256;
use holdfast_types::HostId;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::net::SocketAddr;

/// Maximum number of unused login links of one token on a host. A further link invalidates its oldest.
const MAX_LINKS: usize = 64;

host_requests! {
    /// Redeems a login link that the host has created.
    OpenLoginLink { proof: String } -> Result<ConsoleUser, ApiError>;
}

/// The identity that a login link grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleUser {
    /// Name of the link's creator.
    pub who: String,
    /// ID of the API token that created the login link; `None` for the admin token and the Unix socket.
    pub token: Option<String>,
    pub role: Role,
}

/// Unused login links. A link is known only to the host that created it.
#[derive(Default)]
pub struct Links(Mutex<VecDeque<PendingLink>>);

struct PendingLink {
    proof: String,
    expires: u64,
    guest: ConsoleUser,
}

impl Links {
    /// Returns the host that created the link with this code.
    pub fn creator(code: &str) -> Option<HostId> {
        code.split_once('-')?.0.parse().ok().map(HostId)
    }

    /// Returns the text that opens the link with this code, if it was created under `session_key`.
    pub fn proof(code: &str, session_key: &str) -> String {
        // The prefix keeps a proof from being the signature of a cookie.
        hmac_sha256(session_key.as_bytes(), format!("link {code}").as_bytes())
    }

    /// Creates a link for `caller` on `host`, which listens on `api`.
    ///
    /// The link opens a session of the web console with at most the caller's role. Only a proof of its code is kept.
    pub fn create(
        &self,
        caller: &Caller,
        asked: CreateLoginLink,
        host: HostId,
        api: SocketAddr,
        certificate: Option<&ConsoleCertificate>,
        session_key: &str,
    ) -> Result<LoginLink, ApiError> {
        if caller.session_until.is_some() {
            // A session could otherwise renew itself indefinitely.
            let what = format!("{} is logged in, and a login cannot create login links", caller.who);
            let hint = match caller.login {
                Some(_) => format!("open {} and log in there", console_url(certificate, api)),
                None => "run `holdfast web-console` on a host to get a link".into(),
            };
            return Err(ApiError::new(ErrorKind::Forbidden, what).hint(hint));
        }

        let role = asked.role.unwrap_or(caller.role());
        if role > caller.role() {
            let what = format!("{} cannot grant a higher role than its own", caller.who);
            return Err(ApiError::new(ErrorKind::Forbidden, what).hint("request a lower role").field("role"));
        }

        let code = format!("{host}-{}", Secret::generate().to_hex());
        let now = now_seconds();
        let expires = now + LINK_SECONDS;
        let guest = ConsoleUser { who: caller.who.clone(), token: caller.token.clone(), role };

        let mut waiting = self.waiting();
        waiting.retain(|link| link.expires > now);

        // Each API token has at most `MAX_LINKS` waiting links. If it has that many, drop its oldest one.
        let mut of_same_token = (0..waiting.len()).filter(|at| waiting[*at].guest.token == guest.token);
        if let Some(oldest) = of_same_token.nth_back(MAX_LINKS - 1) {
            waiting.remove(oldest);
        }
        waiting.push_back(PendingLink { proof: Self::proof(&code, session_key), expires, guest });

        let url = |certificate| format!("{}/login?code={code}", console_url(certificate, api));
        Ok(LoginLink {
            url: url(certificate),
            direct_url: certificate.map(|_| url(None)),
            role,
            expires_ms: expires * 1000,
        })
    }

    /// Consumes the link with this proof and returns the identity that it grants.
    pub fn open(&self, proof: &str) -> Result<ConsoleUser, ApiError> {
        self.open_at(proof, now_seconds())
    }

    fn open_at(&self, proof: &str, now: u64) -> Result<ConsoleUser, ApiError> {
        let mut waiting = self.waiting();
        waiting.retain(|link| link.expires > now);
        // A plain `==` is safe here. It compares hashes, so its timing reveals nothing about the secret login
        // code.
        let at = waiting.iter().position(|link| link.proof == proof);
        at.and_then(|at| waiting.remove(at)).map(|link| link.guest).ok_or_else(|| {
            let minutes = LINK_SECONDS / 60;
            let what =
                format!("this link has already been used, is older than {minutes} minutes, or was revoked");
            ApiError::new(ErrorKind::Unauthorized, what)
                .hint("run `holdfast web-console` on a host to get a new link")
        })
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<PendingLink>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proof(link: &LoginLink) -> String {
        Links::proof(link.url.split_once("code=").unwrap().1, "key")
    }

    #[test]
    fn a_login_link_works_once_and_expires() {
        let links = Links::default();
        let api = "192.0.2.1:7402".parse().unwrap();
        let make = |role| {
            links.create(&Caller::at_socket(), CreateLoginLink { role }, HostId(1), api, None, "key").unwrap()
        };
        let link = make(Some(Role::Viewer));
        assert!(link.url.starts_with("https://192.0.2.1:7402/login?code="));
        let guest = links.open(&proof(&link)).unwrap();
        assert_eq!((guest.who.as_str(), guest.role), ("local-admin", Role::Viewer));
        assert_eq!(links.open(&proof(&link)).unwrap_err().kind, ErrorKind::Unauthorized);
        let link = make(None);
        assert_eq!(link.role, Role::Admin);
        assert!(links.open_at(&proof(&link), now_seconds() + LINK_SECONDS).is_err());
        assert!(links.open("").is_err());
    }

    #[test]
    fn a_link_cannot_raise_the_role_or_extend_a_session() {
        let links = Links::default();
        let api = "192.0.2.1:7402".parse().unwrap();
        let viewer = Caller { who: "graphs".into(), ..Caller::default() };
        let asked = CreateLoginLink { role: Some(Role::Operator) };
        assert_eq!(
            links.create(&viewer, asked, HostId(1), api, None, "key").err().map(|e| e.kind),
            Some(ErrorKind::Forbidden)
        );
        assert_eq!(
            links
                .create(&viewer, CreateLoginLink::default(), HostId(1), api, None, "key")
                .ok()
                .map(|l| l.role),
            Some(Role::Viewer)
        );
        let session = Caller { session_until: Some(1), ..Caller::at_socket() };
        assert!(links.create(&session, CreateLoginLink::default(), HostId(1), api, None, "key").is_err());
    }
}
