//! Takes snapshots (docs/replication.md §5). The submodules use them.

mod api;
mod bin;
mod clones;
pub(super) mod flatten;
mod held;
pub(super) mod queries;
pub(super) mod rollback;
pub(super) mod schedules;
pub(super) mod shortage;

use super::api::{NodeBackend, api_error, unexpected_result};
use super::node_requests::{NodeAnswer, NodeRequest};
use super::vms::guest_agent::SnapshotFreeze;
use super::{RETRY_DELAY, Shared, sessions, unix_seconds};
use holdfast_api::backend::Answer;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, FenceTarget, NewSnapshot, SnapshotCommand, Subject,
};
use holdfast_consensus::ProposeError;
use holdfast_director::protection::time_limit;
use holdfast_engine::Input;
use holdfast_health::UnhealthySegments;
use holdfast_types::{SessionId, SnapshotId, SnapshotKind, VolumeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

pub(super) use api::{api_schedule, cluster_schedule, subject_type};

/// Time to wait for another snapshot of the same volume, or for its segments to accept writes.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time for the fences. With the other steps, it stays below the timeout of API clients.
const MAX_FENCE_TIME: Duration = Duration::from_secs(30);

/// Returns a name from the current time that none of the subject's snapshots has, such as `auto-20261226-020000`.
pub(super) fn timed_name(map: &ClusterMap, subject: Subject, prefix: &str) -> String {
    let now = time::OffsetDateTime::from_unix_timestamp(unix_seconds().0 as i64)
        .unwrap_or(time::OffsetDateTime::UNIX_EPOCH);
    let ((year, month, day), (hour, minute, second)) = (now.to_calendar_date(), now.to_hms());
    let stem = format!("{prefix}{year}{:02}{day:02}-{hour:02}{minute:02}{second:02}", u8::from(month));
    let lineages: Vec<_> =
        map.volumes_with_snapshots_of(subject).iter().filter_map(|volume| map.lineages.get(volume)).collect();
    let mut names = std::iter::once(stem.clone()).chain((2..).map(|number| format!("{stem}-{number}")));
    names.find(|name| lineages.iter().all(|lineage| lineage.named(name).is_none())).unwrap_or_default()
}

/// Takes a snapshot of each of the subject's volumes, at one instant. The local map has them on return.
pub(super) async fn take(
    shared: &Arc<Shared>,
    subject: Subject,
    name: String,
    kind: SnapshotKind,
) -> Result<Vec<SnapshotId>, ApiError> {
    let (backend, map) = (NodeBackend::new(shared), shared.map());
    let new = NewSnapshot { subject, name, kind, now: unix_seconds() };
    backend.check_membership()?;
    // Only a VM's host can freeze its guest, and knows when the guest's writes belong after the snapshot.
    let host = run_of(&map, subject).map(|run| run.node);
    let host = host.filter(|host| map.nodes.get(host).is_some_and(|node| node.state.is_responsive()));
    let answer = backend.call_node(host.unwrap_or(shared.node), &NodeRequest::Snapshot(new)).await?;
    let NodeAnswer::Snapshot(taken) = answer else { return Err(unexpected_result()) };
    shared.newest_map().await;
    taken
}

/// Takes a snapshot from this node. It continues even if the caller goes away, because clients may wait for it.
pub(super) fn take_here(shared: Arc<Shared>, new: NewSnapshot) -> Answer<'static, Vec<SnapshotId>> {
    let work = async move {
        let (snapshots, was_frozen) = begin(&shared, &new).await?;
        let fences = snapshots.clone().into_iter().map(|id| fence(&shared, id));
        let is_fenced = !futures::future::join_all(fences).await.contains(&false);
        let command = match is_fenced {
            true => {
                SnapshotCommand::Finish { subject: new.subject, snapshots: snapshots.clone(), was_frozen }
            }
            false => SnapshotCommand::Abort { snapshots: snapshots.clone() },
        };
        let ended = shared.propose_until_done(Command::Snapshot(command)).await;
        if is_fenced && ended.is_ok() { Ok(snapshots) } else { Err(unavailable(&shared.map(), new.subject)) }
    };
    Box::pin(async { tokio::spawn(work).await.map_err(|_| unexpected_result())? })
}

fn run_of(map: &ClusterMap, subject: Subject) -> Option<holdfast_cluster::VmRun> {
    if let Subject::Vm(id) = subject { map.vms.get(&id)?.run } else { None }
}

fn unavailable(map: &ClusterMap, subject: Subject) -> ApiError {
    let what =
        format!("no snapshot was taken, because some segments of {} accept no writes", map.describe(subject));
    ApiError::new(ErrorKind::Unavailable, what)
        .hint("`holdfast status` shows which nodes or disks are unavailable")
}

/// Records pending snapshots. Also returns whether the guest was frozen at that instant.
async fn begin(shared: &Arc<Shared>, new: &NewSnapshot) -> Result<(Vec<SnapshotId>, bool), ApiError> {
    let until = Instant::now() + READY_TIMEOUT;
    loop {
        let (map, may_wait) = (shared.newest_map().await, Instant::now() < until);
        let volumes = map.volumes_of(new.subject);
        let is_stalled = volumes.iter().any(|volume| UnhealthySegments::of_volume(&map, *volume).stalled > 0);
        let is_pending =
            volumes.iter().any(|volume| map.lineages.get(volume).is_some_and(|l| l.pending().is_some()));
        if may_wait && (is_stalled || is_pending) {
            sleep(RETRY_DELAY).await;
            continue;
        } else if is_stalled {
            return Err(unavailable(&map, new.subject));
        }
        let freeze = SnapshotFreeze::begin(shared, run_of(&map, new.subject).map(|run| run.process)).await;
        let new = NewSnapshot { now: unix_seconds(), ..new.clone() };
        let begun = shared.control.propose(Command::Snapshot(SnapshotCommand::Begin(new.into()))).await;
        if begun.is_ok() {
            // The guest may continue once this node's gateway gives its writes the new generation. The engine
            // answers only after it has handled the map.
            shared.data.input(Input::Map(shared.wait_for_newest_map().await));
            shared.data.status().await;
        }
        let was_frozen = freeze.end();
        match begun {
            Ok(CommandResult::Snapshots(snapshots)) => return Ok((snapshots, was_frozen)),
            Ok(_) => return Err(unexpected_result()),
            Err(ProposeError::Rejected(CommandError::SnapshotPending { .. })) if may_wait => {}
            Err(error) => return Err(api_error(error)),
        }
    }
}

/// Logs a snapshot's boundary in every segment of its volume. Returns false if that takes too long.
async fn fence(shared: &Arc<Shared>, id: SnapshotId) -> bool {
    let map = shared.map();
    let Some(snapshot) = map.snapshot(id) else { return false };
    let target = FenceTarget { gateway: snapshot.generation.fence(), session: SessionId(0) };
    let segments: Vec<_> = map.segments_of(id.volume).map(|segment| segment.key).collect();
    let limit = Duration::from_nanos(time_limit(&map, id).0).min(MAX_FENCE_TIME);
    timeout(limit, sessions::fence_everywhere(shared, segments.into_iter(), target)).await.is_ok()
}

/// Logs the last boundary of a salvaged volume again. The remaining copy may have missed it, and would then never
/// serve the snapshot or its clones.
pub(super) async fn restore_boundary(shared: Arc<Shared>, volume: VolumeId) {
    let map = shared.wait_for_newest_map().await;
    let last =
        map.lineages.get(&volume).and_then(|lineage| lineage.snapshots.iter().rfind(|s| !s.is_pending));
    if let Some(id) = last.map(|snapshot| SnapshotId { volume, number: snapshot.number }) {
        while shared.map().snapshot(id).is_some() && !fence(&shared, id).await {}
    }
}
