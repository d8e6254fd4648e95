//! The fake's snapshots and bin. Every object has one snapshot, and changes are not stored.

use super::vms::a_task;
use super::{FIXED_TIME_MS, Fake, answer};
use crate::backend::Answer;
use crate::bin::{Bin, BinEntry, Deleted, HeldSpace, HeldSpaceList, Holder, HolderType, RestoreFromBin};
use crate::list::{List, ListQuery};
use crate::snapshots::{
    CreateClone, CreateSnapshot, Rollback, Schedule, Snapshot, SnapshotList, SnapshotQuery, Snapshots,
    SpaceUsage, SubjectType,
};
use crate::tasks::Task;
use crate::volumes::Volume;

pub(super) const DAILY: Schedule =
    Schedule { every_seconds: 86_400, offset_seconds: 7200, keep: 0, keep_daily: 7, keep_weekly: 4 };

fn snapshot(volume: String, name: String) -> Snapshot {
    Snapshot { name, created_ms: FIXED_TIME_MS, volumes: vec![volume], ..Snapshot::default() }
}

impl Snapshots for Fake {
    fn snapshots(&self, _: SubjectType, name: String, query: SnapshotQuery) -> Answer<'_, SnapshotList> {
        let usage = query.sizes.then_some(SpaceUsage { total: 3 << 20, exclusive: 1 << 20, shared: 2 << 20 });
        let items =
            vec![Snapshot { usage, clones: vec!["test".into()], ..snapshot(name, "before-update".into()) }];
        answer(Ok(SnapshotList { items, current: usage, schedule: Some(DAILY) }))
    }
    fn create_snapshot(&self, _: SubjectType, name: String, request: CreateSnapshot) -> Answer<'_, Snapshot> {
        answer(Ok(snapshot(name, request.name.unwrap_or_else(|| "20260102-030405".into()))))
    }
    fn delete_snapshot(&self, _: SubjectType, _: String, _: String) -> Answer<'_, Deleted> {
        answer(Ok(Deleted { bin_entry: None, held_by: holders() }))
    }
    fn roll_back(&self, _: SubjectType, name: String, snapshot: String, _: Rollback) -> Answer<'_, Task> {
        answer(Ok(a_task(format!("roll {name} back to snapshot {snapshot}"))))
    }
    fn schedule_snapshots(&self, _: SubjectType, _: String, _: Option<Schedule>) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn clone_volume(&self, name: String, request: CreateClone) -> Answer<'_, Volume> {
        answer(self.a_volume(&name).map(|volume| Volume { name: request.name, origin: Some(name), ..volume }))
    }
    fn flatten_volume(&self, name: String) -> Answer<'_, Task> {
        answer(Ok(a_task(format!("flatten volume {name}"))))
    }
    fn clone_vm(&self, name: String, _: CreateClone) -> Answer<'_, Task> {
        answer(Ok(a_task(format!("clone virtual machine {name}"))))
    }
}

fn holders() -> Vec<Holder> {
    vec![Holder { holder_type: HolderType::Clone, name: "test".into() }]
}

fn entry(name: String) -> BinEntry {
    let (deleted_ms, expires_ms) = (FIXED_TIME_MS, FIXED_TIME_MS + 7 * 86_400_000);
    BinEntry {
        id: 41,
        subject_type: SubjectType::Volume,
        name,
        size: 1 << 30,
        deleted_ms,
        expires_ms,
        held_by: holders(),
    }
}

impl Bin for Fake {
    fn bin(&self, query: ListQuery) -> Answer<'_, List<BinEntry>> {
        answer(query.page(vec![entry("scratch".into())], 12, |entry| entry.id.to_string()))
    }
    fn restore_from_bin(&self, old: String, request: RestoreFromBin) -> Answer<'_, BinEntry> {
        answer(Ok(entry(request.name.unwrap_or(old))))
    }
    fn delete_from_bin(&self, _: String) -> Answer<'_, Deleted> {
        answer(Ok(Deleted { bin_entry: None, held_by: holders() }))
    }
    fn held_space(&self, query: SnapshotQuery) -> Answer<'_, HeldSpaceList> {
        let (volume, pool, bytes) = ("base~3".into(), "default".into(), query.sizes.then_some(3 << 20));
        let held = HeldSpace { volume, deleted: true, pool, copies: 3, bytes, held_by: holders() };
        answer(Ok(HeldSpaceList { items: vec![held] }))
    }
}
