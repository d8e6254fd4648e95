//! The client of OpenID Connect providers (docs/design/security.md#login-providers). shell/server has the browser's side of a login.
//!
//! Strangers can start logins and invent codes. Each provider therefore has one shared discovery and a short queue.
//! The work runs in tasks of its own, so that a client gains no turn by cancelling its request.

pub mod checks;
mod id_token;
mod requests;

pub use id_token::{Identity, TokenFault, WithheldGroups};
pub use requests::{Metadata, ProviderError, is_issuer, is_safe_url};

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use holdfast_cluster::{ClusterMap, LoginProvider};
use holdfast_host::unix_seconds;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Time for which a provider's endpoints and keys are reused. A withdrawn key is still accepted for this long.
const METADATA_AGE: Duration = Duration::from_secs(60);
/// Time for which a failed request delays the next one. This limits the processes and requests that a flood causes.
const FAILURE_REST: Duration = Duration::from_secs(1);
const MAX_RUNNING: usize = 2;
const MAX_QUEUED: usize = 64;
const MAX_QUEUED_PER_ADDRESS: usize = 4;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_QUOTED_CHARS: usize = 200;

/// Returns the URL to which a provider sends the browser back. Its path tells providers apart (RFC 9700, section 4.4.2.2).
pub fn redirect_url(console: &str, provider: &str) -> String {
    format!("{console}/login/oidc/{provider}/callback")
}

/// Makes a provider's text fit for a message: short, on one line, and without backticks, which mark commands.
pub fn quoted(text: &str) -> String {
    text.chars().take(MAX_QUOTED_CHARS).map(|c| if c.is_control() || c == '`' { '?' } else { c }).collect()
}

/// This host's clients, by the name of their provider.
#[derive(Default)]
pub struct Clients(Mutex<BTreeMap<String, Arc<Client>>>);

impl Clients {
    /// Returns the client for a provider's current settings.
    pub fn of(&self, map: &ClusterMap, name: &str) -> Option<Arc<Client>> {
        let mut all = self.0.lock();
        all.retain(|name, client| map.login_providers.get(name).is_some_and(|it| **it == client.provider));
        let provider = map.login_providers.get(name)?;
        Some(all.entry(name.into()).or_insert_with(|| Client::new(provider)).clone())
    }
}

/// A code that a browser has brought back, with the values that its login began with.
pub struct Redemption {
    pub code: String,
    pub verifier: String,
    pub nonce: String,
    pub redirect_url: String,
}

type Discovery = future::Shared<BoxFuture<'static, Result<Arc<Metadata>, ProviderError>>>;

/// The state that this host keeps for one provider.
pub struct Client {
    pub provider: LoginProvider,
    discovery: Mutex<Option<(Instant, Discovery)>>,
    /// The source address of each waiting or running redemption.
    queue: Mutex<Vec<Option<IpAddr>>>,
    turns: Semaphore,
}

impl Client {
    fn new(provider: &LoginProvider) -> Arc<Self> {
        let (discovery, queue) = Default::default();
        Arc::new(Self { provider: provider.clone(), discovery, queue, turns: Semaphore::new(MAX_RUNNING) })
    }

    pub async fn metadata(&self) -> Result<Arc<Metadata>, ProviderError> {
        self.discovery(METADATA_AGE).await
    }

    fn discovery(&self, max_age: Duration) -> Discovery {
        let mut last = self.discovery.lock();
        last.take_if(|(began, discovery)| {
            discovery
                .peek()
                .is_some_and(|it| began.elapsed() >= if it.is_ok() { max_age } else { FAILURE_REST })
        });
        let (_, discovery) = last.get_or_insert_with(|| {
            let provider = self.provider.clone();
            let discovery = async move { Metadata::discover(&provider).await.map(Arc::new) }.boxed().shared();
            tokio::spawn(discovery.clone());
            (Instant::now(), discovery)
        });
        discovery.clone()
    }

    /// Asks the provider who has logged in. `from` is the browser's address.
    pub async fn identify(
        self: Arc<Self>,
        login: Redemption,
        from: Option<IpAddr>,
    ) -> Result<Identity, ProviderError> {
        let from = from.map(|address| match address {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            IpAddr::V4(_) => address,
        });
        self.enqueue(from)?;
        let (reply, answer) = oneshot::channel();
        tokio::spawn(async move {
            if let Ok(_turn) = timeout(QUEUE_TIMEOUT, self.turns.acquire()).await {
                let result = self.redeem(&login).await;
                let rest = if result.is_ok() { Duration::ZERO } else { FAILURE_REST };
                // The browser may be gone.
                let _ = reply.send(result);
                sleep(rest).await;
            }
            let mut queue = self.queue.lock();
            let place = queue.iter().position(|it| *it == from).expect("it was queued");
            queue.swap_remove(place);
        });
        answer.await.unwrap_or(Err(ProviderError::Busy))
    }

    fn enqueue(&self, from: Option<IpAddr>) -> Result<(), ProviderError> {
        let mut queue = self.queue.lock();
        if queue.len() >= MAX_QUEUED
            || queue.iter().filter(|it| **it == from).count() >= MAX_QUEUED_PER_ADDRESS
        {
            return Err(ProviderError::Busy);
        }
        queue.push(from);
        Ok(())
    }

    async fn redeem(&self, login: &Redemption) -> Result<Identity, ProviderError> {
        let provider = &self.provider;
        let mut metadata = self.metadata().await?;
        let tokens = metadata.redeem(provider, &login.code, &login.verifier, &login.redirect_url).await?;

        let verify = |it: &Metadata| {
            id_token::verify(&tokens.id_token, &it.parties(provider), &login.nonce, unix_seconds().0)
        };
        let mut verdict = verify(&metadata);
        if verdict == Err(TokenFault::Signature) {
            // The provider may have rotated its keys.
            metadata = self.discovery(Duration::ZERO).await?;
            verdict = verify(&metadata);
        }
        let claims = verdict?;

        match metadata.userinfo(provider, &tokens).await {
            Ok(userinfo) => Ok(Identity::of(provider, &claims, userinfo.as_ref())?),
            Err(error) => without_userinfo(Identity::of(provider, &claims, None)?, error),
        }
    }
}

/// Decides whether the ID token's `identity` is enough after the userinfo endpoint has failed with `error`.
///
/// Groups only add rights, so missing ones let no stranger in. AD FS and Entra ID refuse every request in some setups. Any
/// other failure ends a login whose token is silent about groups, because Okta may list them only at that endpoint.
fn without_userinfo(identity: Identity, error: ProviderError) -> Result<Identity, ProviderError> {
    if !identity.groups.is_empty() || identity.withheld.is_some() {
        Ok(identity)
    } else if error == ProviderError::UserinfoRefused {
        Ok(Identity { withheld: Some(WithheldGroups::UserinfoRefused), ..identity })
    } else {
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_failure_of_userinfo_ends_a_login_only_if_it_may_hide_groups_for_a_while() {
        let provider = LoginProvider { groups_claim: "groups".into(), ..LoginProvider::default() };
        let refused = ProviderError::UserinfoRefused;
        let busy = ProviderError::Request { url: "https://id".into(), why: "the HTTP status is 429".into() };
        let forged = ProviderError::Userinfo(TokenFault::Signature);

        for (token, error, expected) in [
            (json!({"groups": ["ops"]}), &refused, Ok(None)),
            (json!({"groups": ["ops"]}), &busy, Ok(None)),
            (json!({"hasgroups": true}), &refused, Ok(Some(WithheldGroups::Overage))),
            (json!({}), &refused, Ok(Some(WithheldGroups::UserinfoRefused))),
            (json!({}), &busy, Err(busy.clone())),
            (json!({}), &forged, Err(forged.clone())),
        ] {
            let identity = Identity::of(&provider, &token, None).unwrap();
            let withheld = without_userinfo(identity, error.clone()).map(|it| it.withheld);
            assert_eq!(withheld, expected, "{token} and {error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_cancelled_logins_is_bounded_and_leaves_room_for_another_address() {
        let client = Client::new(&LoginProvider::default());
        let login = |host: u8| {
            let (code, verifier, nonce, redirect_url) = Default::default();
            client
                .clone()
                .identify(Redemption { code, verifier, nonce, redirect_url }, Some([192, 0, 2, host].into()))
        };
        let began = Instant::now();
        assert_eq!((0..1000).filter(|_| login(1).now_or_never().is_none()).count(), MAX_QUEUED_PER_ADDRESS);
        assert_eq!(login(2).await, Err(ProviderError::NoSecret));
        assert_eq!(began.elapsed().as_secs(), 2);
        sleep(QUEUE_TIMEOUT).await;
        assert_eq!((0..=255).filter(|host| login(*host).now_or_never().is_none()).count(), MAX_QUEUED);
        sleep(2 * QUEUE_TIMEOUT).await;
        assert!(client.queue.lock().is_empty());
    }
}
