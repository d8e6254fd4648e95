//! Tracks disks that are being prepared and are not in the cluster map yet.
//!
//! A host fills parts of a new disk file with zeros before registering it, which can take up to a minute.
//! Volume creation waits for these disks if it needs them, so operators can ignore this step. Only the host
//! itself knows which disks it is preparing, so all running hosts are queried.

use crate::disks::DiskService;
use holdfast_host::Shared;
use holdfast_host::reports::PreparingDisk;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// The disk that is being added through the API, if any.
#[derive(Default)]
pub struct AddedDisk(Mutex<Weak<PreparingDisk>>);

impl AddedDisk {
    /// Lists `disk` as being prepared until it is dropped.
    pub fn announce(&self, disk: &Arc<PreparingDisk>) {
        *self.0.lock() = Arc::downgrade(disk);
    }
}

/// Returns the disks that this host is preparing, for `disk add` or for its first start.
pub async fn local_disks(shared: &Shared, service: &DiskService) -> Vec<PreparingDisk> {
    let added = service.adding.0.lock().upgrade();
    let map = shared.map();
    // A report must not wait for a disk that hangs, so a host looks only while it may be adding its first disks.
    let first = match map.disks_of(shared.host).next().is_none() || service.local.try_lock().is_err() {
        true => shared.with_dir(|dir| dir.load_bootstrap()).await.ok().flatten(),
        false => None,
    };
    let of_first = first.iter().flat_map(|first| {
        let disks = first.disks.iter().filter(|d| !map.disks.contains_key(&d.id));
        disks.map(|d| PreparingDisk { host: shared.host, path: d.path.clone(), pool: first.pool.clone() })
    });
    added.as_deref().cloned().into_iter().chain(of_first).collect()
}
