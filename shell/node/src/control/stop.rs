//! Graceful shutdown. The steps are ordered so that no I/O has to wait for this node:
//!
//! 1. Hand over segment ownership, so that the new owners need not wait for leases to expire. Meanwhile,
//!    report the VMs that have exited, so that other hosts restart them at once.
//! 2. Hand over the Raft leadership.
//! 3. Report this node as down while it still serves I/O, so that two-copy volumes can continue with their
//!    other copy.
//! 4. Write back all data once no write depends on this node's disks.
//!
//! If a step times out, failure detection takes over. No data is lost in either case.

use super::{Shared, vms};
use holdfast_cluster::{Command, NodeState, VmRun};
use holdfast_engine::Input;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Timeout for the whole graceful shutdown, after which the daemon exits anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for handing over segment ownership.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for reporting the VMs that have exited.
const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time to wait until writes no longer need this node's copies.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between polls of the number of segments still owned.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Hands over this node's segments, writes back all data, and shuts down consensus.
pub async fn stop(shared: &Shared, leases: &vms::leases::LeaseThread) {
    let clean = async {
        let began = Instant::now();
        let asked_at = holdfast_data::boot_time();
        let announced = announce(shared).await;
        if announced {
            tokio::join!(hand_over(shared), wait_for_exit_reports(shared), leases.extend_for_stop(asked_at));
        }
        let owned = began.elapsed();
        shared.control.hand_over_lead(&BTreeSet::new()).await;
        let led = began.elapsed();
        if announced {
            release_copies(shared).await;
        }
        let free = began.elapsed();
        shared.data.checkpoint().await;
        tracing::info!(?owned, ?led, ?free, written = ?began.elapsed(), "handed over");
        shared.events.stopped();
        vms::boots::record_clean_stop(shared);
        shared.control.stop().await;
    };
    if timeout(STOP_TIMEOUT, clean).await.is_err() {
        tracing::warn!("the clean shutdown timed out; stopping anyway");
    }
}

/// Reports to the control plane that this node is stopping. Returns false if no other node is up or the
/// proposal fails.
async fn announce(shared: &Shared) -> bool {
    let map = shared.map();
    let Some(node) = map.nodes.get(&shared.node) else { return false };
    let others = map.nodes.values().any(|n| n.id != shared.node && n.state == NodeState::Up);
    let command = Command::NodeStopping { node: shared.node, incarnation: node.incarnation };
    others && shared.control.propose(command).await.is_ok()
}

async fn hand_over(shared: &Shared) {
    let until = Instant::now() + HANDOVER_TIMEOUT;
    let mut left = 0;
    while Instant::now() < until {
        let owned = shared.data.status().await.map_or(0, |s| s.owned.len());
        if owned == 0 {
            return;
        }
        // Request the handover again if the number of owned segments has not fallen. A segment cannot be
        // handed over while an activation or another grant is in flight.
        if owned >= left {
            shared.data.input(Input::HandOver);
        }
        left = owned;
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the VM agent has reported every VM whose process is gone. When the host shuts down, the agent
/// holds these reports back until the node has announced its stop. Without a report, the leader assumes that
/// the VM still runs and waits for the daemon to return.
async fn wait_for_exit_reports(shared: &Shared) {
    let is_unreported =
        |run: VmRun| run.node == shared.node && shared.vms.process(run.process).is_some_and(|p| p.is_gone());
    let mut maps = shared.control.map();
    let reported = maps.wait_for(|map| !map.vms.values().filter_map(|vm| vm.run).any(is_unreported));
    if timeout(EXIT_REPORT_TIMEOUT, reported).await.is_err() {
        tracing::warn!("cannot report the exit of a VM; it will restart on another host after a delay");
    }
}

/// Reports this node as down while it still serves I/O, and waits until no write needs its copies.
async fn release_copies(shared: &Shared) {
    let map = shared.map();
    let Some(node) = map.nodes.get(&shared.node) else { return };
    let command = Command::NodeDown { node: shared.node, incarnation: node.incarnation };
    if shared.control.propose(command).await.is_err() {
        return;
    }
    let mut maps = shared.control.map();
    let gone = maps.wait_for(|map| !map.is_needed(shared.node));
    // Continue the shutdown after the timeout, even if some segment still needs this node for its write
    // quorum.
    let _ = timeout(RELEASE_TIMEOUT, gone).await;
}
