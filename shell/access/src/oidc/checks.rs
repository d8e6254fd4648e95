//! The leader's regular check of the providers, which finds a failure before somebody needs to log in.

use super::{Metadata, ProviderError, redirect_url};
use futures::future::join_all;
use holdfast_alarm::{Alarm, Code, ObjectType, Problem, Subject};
use holdfast_cluster::{ClusterMap, LoginProvider};
use holdfast_host::Shared;
use holdfast_host::view::console_url;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(20);
/// Interval of the check of a client secret that worked. Each check is an error in the provider's log.
const CLIENT_INTERVAL: Duration = Duration::from_secs(3600);

/// The failure of each provider, or else the time when it last accepted the client, by provider ID.
#[derive(Default)]
pub struct ProviderChecks(Mutex<BTreeMap<u64, Result<Instant, ProviderError>>>);

impl ProviderChecks {
    /// Checks all providers while this host is the leader, until the host stops.
    pub async fn run(self: Arc<Self>, shared: Arc<Shared>) -> anyhow::Result<()> {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let map = shared.map();
            let console = console_url(map.console_certificate.as_deref(), shared.config.api_address());
            let providers =
                Vec::from_iter(map.login_providers.values().filter(|_| shared.control.is_leader()));
            let checks = Vec::from_iter(providers.iter().map(|it| self.check(it, &console)));
            let results = join_all(checks).await;
            *self.0.lock() = providers.iter().map(|it| it.id).zip(results).collect();
        }
    }

    async fn check(&self, provider: &LoginProvider, console: &str) -> Result<Instant, ProviderError> {
        let metadata = Metadata::discover(provider).await?;
        let last = self.0.lock().get(&provider.id).cloned();
        match last {
            Some(Ok(accepted)) if accepted.elapsed() < CLIENT_INTERVAL => Ok(accepted),
            _ => metadata
                .check_client(provider, &redirect_url(console, &provider.name))
                .await
                .map(|()| Instant::now()),
        }
    }

    pub fn problems(&self, map: &ClusterMap) -> Vec<Problem> {
        let results = self.0.lock();
        let code = Code::LoginProviderFailing;
        let problem = |LoginProvider { name, id, .. }: &LoginProvider| {
            let subject = Subject::new(ObjectType::LoginProvider, name);
            let Some(result) = results.get(id) else {
                // A new leader keeps the alarm until it has checked by itself.
                let mut known = map.alarms.iter().flat_map(|all| all.active()).map(Alarm::last_problem);
                return known.find(|it| it.code == code && it.subject == subject);
            };
            Some(Problem::new(
                code,
                subject,
                format!("login provider {name} fails: {}", result.as_ref().err()?),
            ))
        };
        map.login_providers.values().filter_map(|it| problem(it)).collect()
    }
}
