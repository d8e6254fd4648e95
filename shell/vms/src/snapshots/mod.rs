//! Takes snapshots (docs/replication.md §5). The submodules use them.

pub mod flatten;
pub mod queries;
pub mod rollback;
pub mod schedule;
pub mod shortage;

use crate::LocalVms;
use crate::guest_agent::Frozen;
use futures::future::BoxFuture;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, NewSnapshot, Subject};
use holdfast_data::boot_time;
use holdfast_engine::Input;
use holdfast_host::procedures::drive;
use holdfast_host::rejection::{api_error, unexpected_result};
use holdfast_host::rpc::host_requests;
use holdfast_host::{Shared, unix_seconds};
use holdfast_procedures::Answer;
use holdfast_procedures::snapshot::{SnapshotAction, SnapshotError, TakeSnapshot, responsible_host};
use holdfast_types::{SnapshotId, SnapshotKind, VolumeId};
use std::sync::Arc;
use tokio::sync::Mutex;

host_requests! {
    /// Takes a snapshot, and freezes the guest for it if the guest runs on the host.
    Snapshot { new: NewSnapshot } -> Result<Vec<SnapshotId>, ApiError>;
}

/// Returns a name from the current time that none of the subject's snapshots has, such as `auto-20261226-020000`.
pub fn timed_name(map: &ClusterMap, subject: Subject, prefix: &str) -> String {
    let now = time::OffsetDateTime::from_unix_timestamp(unix_seconds().0 as i64)
        .unwrap_or(time::OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = now.to_calendar_date();
    let (hour, minute, second) = now.to_hms();
    let stem = format!("{prefix}{year}{:02}{day:02}-{hour:02}{minute:02}{second:02}", u8::from(month));
    let lineages: Vec<_> =
        map.volumes_with_snapshots_of(subject).iter().filter_map(|volume| map.lineages.get(volume)).collect();
    let mut names = std::iter::once(stem.clone()).chain((2..).map(|number| format!("{stem}-{number}")));
    names.find(|name| lineages.iter().all(|lineage| lineage.named(name).is_none())).unwrap_or_default()
}

/// Takes a snapshot of each of the subject's volumes, at one instant. The local map has them on return.
pub async fn take(
    shared: &Shared,
    subject: Subject,
    name: String,
    kind: SnapshotKind,
) -> Result<Vec<SnapshotId>, ApiError> {
    take_new(shared, NewSnapshot { subject, name, description: None, kind, now: unix_seconds() }).await
}

/// Works like [`take`], for a snapshot that may have a description.
pub async fn take_new(shared: &Shared, new: NewSnapshot) -> Result<Vec<SnapshotId>, ApiError> {
    let map = shared.map();
    shared.check_membership()?;
    let host = responsible_host(&map, new.subject);
    let taken = shared.peers.call_host(host.unwrap_or(shared.host), &Snapshot { new }).await?;
    shared.newest_map().await;
    taken
}

/// Takes a snapshot from this host. It continues even if the caller goes away, because clients may wait for it.
pub fn take_here(
    shared: Arc<Shared>,
    vms: Arc<LocalVms>,
    new: NewSnapshot,
) -> BoxFuture<'static, Result<Vec<SnapshotId>, ApiError>> {
    let work = async move {
        let subject = new.subject;
        let freeze = Mutex::new(None);
        let procedure = TakeSnapshot::new(boot_time(), NewSnapshot { now: unix_seconds(), ..new });
        let taken = drive(&shared, procedure, |action| Box::pin(act(&shared, &vms, &freeze, action))).await;
        taken.map_err(|error| explain(&shared.map(), subject, error))
    };
    Box::pin(async { tokio::spawn(work).await.map_err(|_| unexpected_result())? })
}

async fn act(
    shared: &Shared,
    vms: &LocalVms,
    freeze: &Mutex<Option<Frozen>>,
    action: SnapshotAction,
) -> Answer {
    match action {
        SnapshotAction::Freeze(process, reply) => {
            *freeze.lock().await = Frozen::for_snapshot(vms, process).await;
            reply.done()
        }
        SnapshotAction::UpdateEngine(reply) => {
            shared.data.input(Input::Map(shared.map()));
            reply.done()
        }
        SnapshotAction::Thaw(reply) => {
            let Some(frozen) = freeze.lock().await.take() else { return reply.with(false) };
            reply.with(frozen.end(vms).await)
        }
    }
}

fn explain(map: &ClusterMap, subject: Subject, error: SnapshotError) -> ApiError {
    let subject = map.describe(subject);
    let hint = "`holdfast status` shows which hosts or disks are unavailable or slow";
    let reason = match error {
        SnapshotError::Proposal(error) => return api_error(error),
        SnapshotError::UnexpectedResult => return unexpected_result(),
        SnapshotError::Stalled => format!("some segments of {subject} accept no writes"),
        SnapshotError::NoProgress { segments_left, waited } => format!(
            "no further segment of {subject} confirmed it for {} s ({segments_left} left)",
            waited.as_millis() / 1000
        ),
        SnapshotError::Removed => format!("the leader heard of no progress on {subject}, or it was deleted"),
    };

    ApiError::new(ErrorKind::Unavailable, format!("no snapshot was taken, because {reason}")).hint(hint)
}

/// Name of the snapshot from which the disks of an image's VMs are cloned.
pub const IMAGE_SNAPSHOT: &str = "image";

/// Returns the [`IMAGE_SNAPSHOT`] of an image's volume, which has none before its first clone.
pub fn image_snapshot(map: &ClusterMap, volume: VolumeId) -> Option<SnapshotId> {
    let all = map.snapshots_of(Subject::Volume(volume));
    all.into_iter().find(|(snapshot, _)| snapshot.name == IMAGE_SNAPSHOT)?.1.first().copied()
}

/// Takes the [`IMAGE_SNAPSHOT`] of an image's volume.
pub async fn take_image_snapshot(shared: &Shared, volume: VolumeId) -> Result<SnapshotId, ApiError> {
    let taken = take(shared, Subject::Volume(volume), IMAGE_SNAPSHOT.into(), SnapshotKind::Manual).await;
    // Another request may have taken the snapshot meanwhile.
    let found = image_snapshot(&*shared.newest_map().await, volume);
    found.ok_or_else(|| taken.err().unwrap_or_else(holdfast_host::tasks::worker::deleted))
}
