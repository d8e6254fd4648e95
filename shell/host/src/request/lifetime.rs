//! Ends a stream or WebSocket when the token or console session that opened it is no longer valid.

use crate::callers::{AcceptedTokens, Caller, Login, now_seconds, token_id};
use holdfast_cluster::{ClusterMap, ConsoleSession};
use std::time::Duration;
use tokio::time::timeout;

/// Interval between checks for expiry. A revocation takes effect at once.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The conditions on which an authenticated caller's access depends.
#[derive(Clone)]
pub struct Lifetime {
    accepted: AcceptedTokens,
    /// The ID of the caller's named token.
    token: Option<String>,
    session: Option<ConsoleSession>,
    login: Option<Login>,
    /// The session key, for a caller whose access ends when the admin token is rotated.
    key: Option<String>,
}

impl Lifetime {
    /// Records what the caller's access depends on. `key` is the session key from before the caller was authenticated.
    pub fn new(accepted: &AcceptedTokens, caller: &Caller, key: String) -> Self {
        let token = caller.token.clone();
        let session = caller.session();
        let key = (token.is_none() || session.is_some()).then_some(key);
        Self { accepted: accepted.clone(), token, session, login: caller.login.clone(), key }
    }

    /// Returns true if the access is still valid. Also checks `map`, because the accepted tokens lag slightly behind it.
    pub(crate) fn is_valid_in(&self, map: &ClusterMap) -> bool {
        self.is_valid()
            && self.session.as_ref().is_none_or(|it| !map.logouts.has_ended(it))
            && self
                .token
                .as_ref()
                .is_none_or(|id| map.api_tokens.values().any(|it| token_id(&it.hash.0) == *id))
            && self.key.as_ref().is_none_or(|key| *key == self.accepted.session_key_in(map))
    }

    pub fn is_valid(&self) -> bool {
        self.session
            .as_ref()
            .is_none_or(|it| now_seconds() < it.expires.0 && !self.accepted.is_logged_out(it))
            && self.token.as_ref().is_none_or(|id| self.accepted.role_of(id).is_some())
            && self.login.as_ref().zip(self.session.as_ref()).is_none_or(|(it, session)| {
                self.accepted.people().is_ok_and(|all| {
                    let person = all.person_in_session(&it.person, session.id);
                    let is_newly_suspended = all.must_enrol(&person) && !it.must_enrol;
                    all.still_holds(&person, it.held) && !is_newly_suspended
                })
            })
            && self.key.as_ref().is_none_or(|key| *key == self.accepted.session_key())
    }
}

/// Completes when the caller's access ends. Never completes for a caller at the Unix socket, which has no lifetime.
pub(crate) async fn ended(lifetime: Option<Lifetime>) {
    let Some(lifetime) = lifetime else { return std::future::pending().await };
    let mut changes = lifetime.accepted.changes();
    while lifetime.is_valid() {
        // Check again after a change and after the timeout alike.
        let _ = timeout(CHECK_INTERVAL, changes.changed()).await;
    }
}
