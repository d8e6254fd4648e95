//! The stage of a resync in which the learner receives the versions that snapshots read.

use super::Stage;
use crate::owner::versions::VersionSync;
use crate::owner::{Owner, OwnerOutput};
use alloc::vec::Vec;
use holdfast_types::{ReplicaRef, SnapshotAnswer, Time};

impl Owner {
    pub(super) fn start_versions(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let Some(base) = self.resyncs.get(&copy).map(|resync| resync.base.lsn) else { return };
        let sync = VersionSync::for_learner(now, self, copy, base);
        self.resyncs
            .entry(copy)
            .and_modify(|resync| (resync.stage, resync.versions) = (Stage::Versions, Some(sync)));
        self.drive_versions(now, copy, out);
    }

    pub(super) fn drive_versions(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let Some(mut sync) = self.resyncs.get_mut(&copy).and_then(|resync| resync.versions.take()) else {
            return;
        };
        sync.send(now, self, out);
        if !sync.has_ended() {
            self.resyncs.entry(copy).and_modify(|resync| resync.versions = Some(sync));
        } else if sync.skipped.contains(&copy) || sync.skipped.contains(&self.own) {
            self.learn(now, copy, true, out);
        } else {
            self.finish(now, copy, out);
        }
    }

    pub(in crate::owner) fn resync_versions_answered(
        &mut self,
        now: Time,
        number: u64,
        answer: &SnapshotAnswer,
        out: &mut Vec<OwnerOutput>,
    ) {
        let (pause, ..) = self.resync_limits(now);
        let mut syncs =
            self.resyncs.iter_mut().filter_map(|(copy, resync)| Some((*copy, resync.versions.as_mut()?)));
        if let Some((copy, sync)) = syncs.find(|(_, sync)| sync.awaits(number)) {
            sync.answered(now, answer, pause);
            self.drive_versions(now, copy, out);
        }
    }
}
