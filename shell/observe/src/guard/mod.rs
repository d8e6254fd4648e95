//! Reads the summary of this host's guard, logs its changes, and stores it in the cluster map
//! (docs/design/guard.md#separate-program). It also witnesses the guards of two other hosts. The daemon never waits for the guard,
//! and works without it.

mod notices;
pub mod witness;

use holdfast_alarm::{GuardFinding, GuardSummary};
use holdfast_cluster::{ClusterMap, Command, HostCommand};
use holdfast_events::AlarmEvent;
use holdfast_guard_core::{Entry, Fingerprint, GuardRequest, SharedApprovals};
use holdfast_host::rpc::host_requests;
use holdfast_host::{Shared, unix_seconds};
use holdfast_types::{HostId, RaisedLink};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use witness::Witnesses;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time without an answer after which the guard counts as stopped. It outlasts a restart.
const STOPPED_AFTER: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: u64 = 1 << 20;

host_requests! {
    /// Requests a page of the guard's journal. The reply is `None` if the guard does not answer.
    GetJournal { from: u64 } -> Option<Vec<Entry>>;
    /// Asks another witness of a host whether it has sent a notice.
    HasDelivered { host: HostId, keys: Vec<Fingerprint> } -> bool;
    /// Asks a witness of a host whether it has made the notice of an approval that was given there.
    HasWitnessed { host: HostId, approval: Fingerprint } -> bool;
}

/// The last summary of this host's guard. Unlike the map's copy, it is current without a quorum.
#[derive(Default)]
pub struct LocalGuard(watch::Sender<Option<GuardSummary>>);

impl LocalGuard {
    pub fn summary(&self) -> Option<GuardSummary> {
        self.0.borrow().clone()
    }
}

/// Follows the guard until the host stops.
pub async fn run(
    shared: Arc<Shared>,
    guard: Arc<LocalGuard>,
    witnessed: Arc<Witnesses>,
) -> anyhow::Result<()> {
    // Separate loops, because each may wait: for a quorum, for a disk, or for a notification target.
    tokio::join!(
        follow(&shared, &guard.0),
        publish(&shared, guard.0.subscribe()),
        witness::fetch(&shared, &witnessed),
        witness::store(&shared, &witnessed),
        witness::publish(&shared, &witnessed),
        notices::deliver(&shared, &witnessed),
        notices::announce_overrulings(&shared),
    );
    Ok(())
}

async fn follow(shared: &Shared, latest: &watch::Sender<Option<GuardSummary>>) {
    let mut answered = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let in_map = || shared.map().guard(shared.host).map(|summary| GuardSummary::clone(summary));
        let known = latest.borrow().clone().or_else(in_map);
        if let Some(summary) =
            ask(shared, GuardRequest::Exchange(approvals(shared))).await.map(GuardSummary::bounded)
        {
            answered = Instant::now();
            log_changes(shared, &known.unwrap_or_default(), &summary);
            latest.send_replace(Some(summary));
        } else if answered.elapsed() >= STOPPED_AFTER {
            // The findings stay open while the guard does not answer.
            latest.send_replace(known.map(|known| GuardSummary { is_running: false, ..known }));
        }
    }
}

/// Returns the guards whose approvals count. An expelled host is left out, because an intruder may have given its
/// approvals.
fn approving_guards(map: &ClusterMap) -> impl Iterator<Item = (HostId, &GuardSummary)> {
    map.guards().filter(|(host, _)| !map.is_expelled(**host)).map(|(host, summary)| (*host, &**summary))
}

fn approvals(shared: &Shared) -> SharedApprovals {
    let map = shared.map();
    let guards = approving_guards(&map).map(|(host, summary)| (host, map.is_responsive(host), summary));
    SharedApprovals::collect(unix_seconds(), shared.host, &Vec::from_iter(guards), |host| map.host_name(host))
}

async fn publish(shared: &Shared, mut latest: watch::Receiver<Option<GuardSummary>>) {
    while latest.changed().await.is_ok() {
        let Some(summary) = latest.borrow_and_update().clone() else { continue };
        if shared.map().guard(shared.host).is_none_or(|stored| **stored != summary) {
            // The next poll repeats a proposal that fails.
            let command =
                Command::Host(HostCommand::ReportGuard { host: shared.host, summary: summary.into() });
            if let Err(error) = shared.control.propose(command).await {
                tracing::debug!(%error, "cannot store the guard's summary; will retry");
            }
        }
    }
}

/// Returns a page of this host's journal, if the guard answers.
pub async fn journal(shared: &Shared, from: u64) -> Option<Vec<Entry>> {
    ask(shared, GuardRequest::Journal { from }).await
}

/// Returns the authors of this host's raised interfaces, if the guard answers.
pub(crate) async fn raised_links(shared: &Shared) -> Vec<RaisedLink> {
    ask(shared, GuardRequest::RaisedLinks).await.unwrap_or_default()
}

async fn ask<T: DeserializeOwned>(shared: &Shared, request: GuardRequest) -> Option<T> {
    let exchange = async {
        let mut stream = UnixStream::connect(&shared.options.guard_socket).await.ok()?;
        let mut bytes = Vec::new();
        stream.write_all(format!("{}\n", serde_json::to_string(&request).ok()?).as_bytes()).await.ok()?;
        stream.take(MAX_ANSWER_BYTES).read_to_end(&mut bytes).await.ok()?;
        serde_json::from_slice(&bytes).ok()
    };
    timeout(POLL_INTERVAL, exchange).await.ok()?
}

fn log_changes(shared: &Shared, before: &GuardSummary, now: &GuardSummary) {
    let is_known = |new: &GuardFinding| {
        before.unlisted.contains(&new.id)
            || before.findings.iter().any(|old| old.id == new.id && old.severity >= new.severity)
    };
    for new in now.findings.iter().filter(|finding| !is_known(finding)) {
        shared.events.record(AlarmEvent::FindingOpened { finding: GuardFinding::clone(new) });
    }
    for old in before.findings.iter().filter(|old| now.ids().all(|id| *id != old.id)) {
        shared.events.record(AlarmEvent::FindingClosed { finding: GuardFinding::clone(old) });
    }
}
