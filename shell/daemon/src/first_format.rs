//! Takes a cluster out of the format of version 0.1, which this build only reads (docs/design/control-plane.md#the-first-format).

use futures::future::join_all;
use holdfast_cluster::{Command, Format};
use holdfast_events::UpdateEvent;
use holdfast_host::Shared;
use holdfast_host::liveness::rpc::NO_REASON;
use holdfast_storage::disks::encryption::GetEncryption;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Raises the format to the oldest one that serves, as soon as there is a majority and no host of version 0.1 answers.
/// Until then, this host can propose nothing else, so it neither registers nor opens its disks.
pub async fn leave(shared: Arc<Shared>) -> anyhow::Result<()> {
    let to = Format::OLDEST_SERVED;
    let mut told = None;

    while shared.map().format < to {
        if shared.control.awaits_served_format() {
            let earlier = hosts_of_first_version(&shared).await;
            // A map that lags may lack the confirmation.
            let is_due = earlier.is_empty()
                && shared.control.linearizable_map().await.is_some_and(|map| map.format < to);
            if is_due && shared.control.propose(Command::RaiseFormat { to }).await.is_ok() {
                shared.events.record(UpdateEvent::UpgradeConfirmed { format: to.0 });
                break;
            }

            if !earlier.is_empty() && told.replace(earlier.clone()).as_ref() != Some(&earlier) {
                let hosts = earlier.join(", ");
                tracing::error!(
                    hosts,
                    "this host serves nothing beside Holdfast 0.1; upgrade these hosts, or stop their daemons"
                );
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Returns the names of the hosts that refuse a request of version 0.2 in the way of version 0.1.
async fn hosts_of_first_version(shared: &Shared) -> Vec<String> {
    let map = shared.map();
    let ask = async |host| {
        let answer = timeout(ANSWER_TIMEOUT, shared.peers.call_host(host, &GetEncryption {})).await;
        matches!(answer, Ok(Err(error)) if error.message.ends_with(NO_REASON)).then(|| map.host_name(host))
    };
    let others = map.members().map(|host| host.id).filter(|host| *host != shared.host);
    join_all(Vec::from_iter(others).into_iter().map(ask)).await.into_iter().flatten().collect()
}
