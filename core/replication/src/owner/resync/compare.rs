//! Collects the owner's and the learner's digests of an extent, and acts on their differences.

use super::Comparison;
use super::digests::{Differences, differences};
use crate::event::ReplicationEvent;
use crate::message::Body;
use crate::owner::repair::FoundBy;
use crate::owner::{Owner, OwnerOutput};
use alloc::vec::Vec;
use holdfast_types::{BlockDigest, ExtentIndex, Lsn, ReplicaRef, StoreOutcome, Time};

impl Owner {
    pub(crate) fn own_digest(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        extent: ExtentIndex,
        outcome: StoreOutcome,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        let Some(comparison) = resync.comparing.get_mut(&extent) else { return };
        match outcome {
            StoreOutcome::Digest { at, blocks } => comparison.own = Some((at, blocks)),
            _ => {
                resync.comparing.remove(&extent);
                resync.to_compare.push_back(extent);
                resync.not_before = now + self.config.resend;
                return;
            }
        }
        self.compare_extent(now, copy, extent, out);
    }

    pub(crate) fn resync_digest(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        at: Lsn,
        blocks: Vec<BlockDigest>,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        let Some((extent, comparison)) = resync.comparing.iter_mut().find(|(_, c)| c.number == number) else {
            return;
        };
        comparison.theirs = Some((at, blocks));
        let extent = *extent;
        self.compare_extent(now, copy, extent, out);
    }

    /// Repeats the requests for digests that the learner has not answered. This counts as a comparison round.
    pub(super) fn request_digests_again(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        resync.rounds += 1;
        resync.note_progress(now);
        let unanswered = resync.comparing.iter().filter(|(_, c)| c.theirs.is_none());
        let requests: Vec<Body> =
            unanswered.map(|(&extent, c)| Body::Digest { number: c.number, extent }).collect();
        for request in requests {
            self.send(copy, request, out);
        }
    }

    /// Compares an extent of the learner `copy` with the local one, once the digests of both have arrived. Queues the
    /// extent for copying if it differs, and repairs damaged blocks. Each side is a commit LSN with the block digests at
    /// that LSN.
    fn compare_extent(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        extent: ExtentIndex,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        let ready = resync.comparing.get(&extent).is_some_and(|c| c.own.is_some() && c.theirs.is_some());
        if !ready {
            return;
        }

        resync.note_progress(now);
        let Some(Comparison { own: Some(own), theirs: Some(theirs), .. }) = resync.comparing.remove(&extent)
        else {
            return;
        };
        let (_, own_digests) = &own;
        let (_, their_digests) = &theirs;
        if own_digests.is_empty() && their_digests.is_empty() {
            // No disk was read, so the next comparison need not wait.
            resync.not_before = now;
        }

        let Differences { to_copy, has_conflict, undiscarded, own_bad, their_bad } =
            differences(&own, &theirs);
        if to_copy + undiscarded > 0 {
            resync.to_copy.push_back(extent);
        } else if resync.resumed {
            // An earlier attempt has copied this extent, so it counts as progress.
            resync.done += 1;
        }

        if has_conflict {
            self.event(ReplicationEvent::ResyncConflicts { replica: copy }, out);
        } else if to_copy > 0 && !resync.resumed {
            // In a resumed resync, extents that were not copied yet are expected to differ.
            self.event(ReplicationEvent::ResyncDiffers { replica: copy, blocks: to_copy }, out);
        }

        for (bad, blocks) in [(self.own, own_bad), (copy, their_bad)] {
            if !blocks.is_empty() {
                self.repair(now, bad, blocks, FoundBy::Resync, out);
            }
        }

        self.drive(now, copy, out);
    }
}
