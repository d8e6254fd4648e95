//! Logs the deletions that have waited for a guest (docs/design/control-plane.md#operations). Their requests may have ended long ago.

use holdfast_cluster::Subject;
use holdfast_events::{VmEvent, VolumeAction};
use holdfast_host::Shared;
use std::sync::Arc;

/// Logs each deletion that the map finishes while this host is the leader. Runs until the host stops.
pub async fn log_finished(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut maps = shared.control.map();
    // A starting host replays deletions that were logged long ago.
    let mut before = shared.wait_for_newest_map().await;

    while maps.changed().await.is_ok() {
        let map = maps.borrow_and_update().clone();
        if shared.control.is_leader() {
            for subject in map.deletions_finished_since(&before) {
                let name = before.name_of(subject).unwrap_or_default();
                match subject {
                    Subject::Vm(_) => shared.events.record(VmEvent::DeletionFinished.of(name)),
                    Subject::Volume(_) | Subject::Image(_) => {
                        shared.events.record(VolumeAction::DeletionFinished { name: name.into() })
                    }
                }
            }
        }
        before = map;
    }
    Ok(())
}
