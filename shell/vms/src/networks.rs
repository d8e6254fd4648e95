//! Maintains the bridges of the VM networks on this host.

use super::LocalVms;
use holdfast_bridges::HostNetwork;
use holdfast_events::VmEvent;
use holdfast_host::Shared;
use holdfast_settings::{Allowance, mac_text};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Minimum interval between two events about the same rule of the same port.
const DROP_EVENT_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The rules whose drops are expected: the operator has asked for them, or every bridge keeps such frames back.
const QUIET_RULES: [&str; 3] = ["down", "rate", "link-local"];

/// The count and the time of the last event, by MAC address and rule.
type LoggedDrops = BTreeMap<([u8; 6], String), (u64, Instant)>;

/// Keeps this host's bridges in sync with the cluster map, and reports them to the VM agent.
pub async fn maintain_bridges(shared: Arc<Shared>, vms: Arc<LocalVms>) -> anyhow::Result<()> {
    let bridges = vms.bridges();
    tokio::spawn(async move {
        let Err(error) = bridges.guard_filters().await;
        tracing::warn!(%error, "cannot watch nftables; a removed filter returns only with the next regular check");
    });

    // Wait for the latest map, so that no bridges are created for deleted networks.
    shared.wait_for_newest_map().await;
    let mut maps = shared.control.map();
    let mut logged = LoggedDrops::new();
    loop {
        let map = maps.borrow_and_update().clone();
        let networks = map.networks.values().filter(|_| !map.is_tie_breaker(shared.host));
        let needed: Vec<HostNetwork> = networks.map(|network| host_network(network)).collect();
        if vms.bridges.reconcile(&format!("holdfast {}", map.cluster), &needed).await {
            vms.changed.notify_one();
        }
        if let Some(driver) = vms.driver.get()
            && driver.processes.mark_deleted_taps().await
        {
            vms.changed.notify_one();
        }
        logged = log_drops(&shared, &vms, logged);
        tokio::select! {
            changed = maps.wait_for(|newer| newer.networks != map.networks) => drop(changed?),
            () = vms.bridges.due() => {}
        }
    }
}

fn host_network(network: &holdfast_cluster::Network) -> HostNetwork {
    let holdfast_cluster::Network { id, bridge, uplink, vlans, last_change, .. } = network.clone();
    HostNetwork { id, bridge, uplink, vlans, last_change }
}

fn log_drops(shared: &Shared, vms: &LocalVms, mut before: LoggedDrops) -> LoggedDrops {
    let mut logged = LoggedDrops::new();
    for launch in vms.all().into_iter().flatten().map(|process| process.launch()) {
        for (mac, drops) in vms.drops(&launch) {
            for (rule, frames) in drops.into_iter().filter(|(rule, _)| !QUIET_RULES.contains(&rule.as_str()))
            {
                let key = (mac, rule.clone());
                let known = before
                    .remove(&key)
                    .filter(|(told, at)| *told == frames || at.elapsed() < DROP_EVENT_INTERVAL);
                if known.is_none() {
                    let can_be_allowed = Allowance::ALL.iter().any(|allowance| allowance.name() == rule);
                    shared.events.record(
                        VmEvent::FramesDropped { mac: mac_text(mac), rule, frames, can_be_allowed }
                            .of(super::view::current_name(&shared.map(), &launch)),
                    );
                }
                logged.insert(key, known.unwrap_or((frames, Instant::now())));
            }
        }
    }
    logged
}
