//! Keeps the address filter of this host's QEMU processes current, so that guests on the built-in network reach no
//! host of the cluster (docs/design/vms.md#built-in-network), and no private range that an admin has not listed.

use super::Driver;
use holdfast_cluster::{ClusterMap, Format};
use holdfast_host::Shared;
use holdfast_qemu::Reach;
use holdfast_vm::{AddressFilter, Cidr};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between checks for new hosts, addresses and name servers.
const INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of addresses that a host reports to the others. Its own filter has all of them.
const MAX_REPORTED_ADDRESSES: usize = 64;

/// Sets the first filter, and returns the addresses that this host reports. Both are updated until the receiver is
/// dropped.
pub(super) async fn start(shared: Arc<Shared>, driver: Arc<Driver>) -> watch::Receiver<Vec<String>> {
    if !driver.processes.host().guards_loopback {
        tracing::info!(
            "systemd cannot filter addresses here, so guests on the network `user` have no outside access"
        );
    }
    let (reported, receiver) = watch::channel(Vec::new());
    refresh(&shared, &driver, &reported).await;
    tokio::spawn(async move {
        driver.processes.update_filters().await;
        while tokio::time::timeout(INTERVAL, reported.closed()).await.is_err() {
            refresh(&shared, &driver, &reported).await;
            driver.processes.update_filters().await;
        }
    });
    receiver
}

async fn refresh(shared: &Shared, driver: &Driver, reported: &watch::Sender<Vec<String>>) {
    note_wide_processes(shared, driver);
    let (mut hosts, resolv_conf) = match survey().await {
        Ok(found) => found,
        Err(error) => {
            return tracing::warn!(%error, "cannot list this host's addresses; VMs keep their filter");
        }
    };
    // The limit must not cut off the storage and management addresses.
    hosts.sort_by_key(|own| (![shared.config.address, shared.config.api].contains(&own.address()), *own));
    reported.send_replace(hosts.iter().take(MAX_REPORTED_ADDRESSES).map(ToString::to_string).collect());

    let map = shared.map();
    hosts.extend(addresses_of_hosts(&map));
    let listed = map.user_network.ranges.iter().filter_map(|range| Cidr::parse(range)).collect();
    let listed = (map.format >= Format::V0_3).then_some(listed);
    driver.processes.set_reach(Reach { wide: AddressFilter::new(&hosts, &resolv_conf), listed, resolv_conf });
}

/// Tells the registry which of this host's processes have the wide reach. A start must not wait for the next check.
pub(super) fn note_wide_processes(shared: &Shared, driver: &Driver) {
    let mut processes = BTreeSet::new();
    for vm in shared.map().vms.values().filter(|vm| !vm.has_narrow_reach) {
        processes.extend(vm.run.filter(|run| run.host == shared.host).map(|run| run.process.0));
        processes.extend(vm.migration.filter(|other| other.host == shared.host).map(|other| other.process.0));
    }
    driver.processes.set_wide_processes(processes);
}

/// Returns the addresses of all hosts, each with the prefix length of its subnet.
pub fn addresses_of_hosts(map: &ClusterMap) -> Vec<Cidr> {
    // A host that has just joined has not reported its addresses yet.
    let joined = map.hosts.values().map(|host| &host.address);
    let reported = map
        .hosts
        .values()
        .flat_map(|host| &host.capabilities)
        .flat_map(|host| host.addresses.iter().take(MAX_REPORTED_ADDRESSES));
    joined.chain(reported).filter_map(|address| Cidr::parse(address)).collect()
}

/// Returns this host's addresses, and the resolver configuration of its guests.
async fn survey() -> io::Result<(Vec<Cidr>, String)> {
    tokio::task::spawn_blocking(|| {
        let own =
            holdfast_net::host_addresses()?.into_iter().filter(|(ip, _)| !AddressFilter::always_denies(*ip));
        Ok((own.map(|(ip, prefix)| Cidr::new(ip, prefix)).collect(), holdfast_qemu::guest_resolv_conf()))
    })
    .await?
}
