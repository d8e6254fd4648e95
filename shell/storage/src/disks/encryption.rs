//! Reports which of this host's disks, and which of its other places with secrets, are encrypted (docs/design/copies.md#encrypted-disks).
//!
//! Debian's tools do the encryption and the unlocking. Holdfast holds no key.

use crate::disks::DiskService;
use holdfast_api::hosts::HostEncryption;
use holdfast_cluster::{ClusterMap, Command, Encryption};
use holdfast_disk::encryption_below;
use holdfast_host::Shared;
use holdfast_host::rpc::host_requests;
use holdfast_types::{DiskId, HostId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Interval after which a report is tried again. It may have failed, or have waited for the cluster's format.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

host_requests! {
    /// Requests the encryption of the host's data directory and swap space.
    GetEncryption {} -> Option<HostEncryption>;
}

/// The result of the last search for each of this host's disks.
#[derive(Default)]
pub(super) struct Findings(watch::Sender<BTreeMap<DiskId, Encryption>>);

impl Findings {
    pub(super) fn note(&self, disk: DiskId, found: Encryption) {
        self.0.send_if_modified(|all| all.insert(disk, found) != Some(found));
    }
}

/// Keeps the map's record of the disks' encryption current. Never returns.
pub async fn report(shared: Arc<Shared>, service: Arc<DiskService>) -> anyhow::Result<()> {
    let mut findings = service.encryption.0.subscribe();
    let mut maps = shared.control.map();
    loop {
        // A new disk is examined before the map has it.
        let news = async {
            tokio::select! {
                Ok(()) = findings.changed() => {}
                Ok(()) = maps.changed() => {}
                else => std::future::pending().await,
            }
        };
        let _ = timeout(RETRY_INTERVAL, news).await;
        let found = findings.borrow_and_update().clone();

        let map = shared.map();
        for report in found.into_iter().filter_map(|(disk, found)| map.encryption_report(disk, found)) {
            if let Err(error) = shared.control.propose(Command::Disk(report)).await {
                tracing::debug!(%error, "cannot report a disk's encryption to the control plane");
            }
        }
    }
}

/// Returns the answers of those `hosts` that give one.
pub async fn ask(
    shared: &Shared,
    map: &ClusterMap,
    hosts: BTreeSet<HostId>,
) -> BTreeMap<HostId, HostEncryption> {
    shared.peers.ask_hosts(map, hosts, ANSWER_TIMEOUT, |_| GetEncryption {}, |it| it).await.answered
}

/// Answers [`GetEncryption`].
pub async fn of_host(shared: &Shared) -> Option<HostEncryption> {
    let dir = shared.dir.path().to_owned();
    let look = move || {
        let is_encrypted = |path: &Path| encryption_below(path).is_encrypted;
        let swap = swap_on_drives(&std::fs::read_to_string("/proc/swaps").unwrap_or_default());
        HostEncryption {
            data_directory: is_encrypted(&dir),
            swap: (!swap.is_empty()).then(|| swap.iter().all(|area| is_encrypted(area))),
        }
    };
    tokio::task::spawn_blocking(look).await.ok()
}

/// Returns the devices and files in the text of `/proc/swaps`, without those that are only compressed memory.
fn swap_on_drives(table: &str) -> Vec<PathBuf> {
    let areas = table.lines().skip(1).filter_map(|row| row.split_whitespace().next());
    areas
        .filter(|area| !area.starts_with("/dev/zram"))
        .map(|area| area.replace("\\040", " ").into())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swap_in_memory_needs_no_encryption() {
        let table = "Filename\tType\tSize\n/dev/zram0  partition\t9\n/srv/my\\040swap  file\t9\n";
        assert_eq!(swap_on_drives(table), [PathBuf::from("/srv/my swap")]);
    }
}
