//! Advances the commit LSN.
//!
//! A record is committed when a write quorum of the in-sync set S has it on stable storage in this epoch, and
//! the epoch is active. The control plane records nothing per write. Committed records survive a takeover,
//! because the copies that a new owner must seal overlap with every write quorum.

use super::{Owner, OwnerOutput};
use crate::message::SegmentResult;
use alloc::vec::Vec;
use holdfast_types::{BlockReply, Lsn, Time};

impl Owner {
    /// Advances the commit LSN to the highest LSN that a write quorum has acknowledged.
    pub(super) fn recompute_commit(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if !self.active() {
            return;
        }
        let ahead =
            || self.copies.values().filter(|c| c.counts && c.matched > self.commit).map(|c| c.matched);
        let has_quorum = |lsn: &Lsn| ahead().filter(|other| other >= lsn).count() >= self.write_quorum_size();
        let quorum = ahead().filter(has_quorum).max();
        if let Some(quorum) = quorum {
            self.commit_to(now, quorum, out);
            self.advance(now, out);
        }
    }

    /// Commits all records up to `lsn` and replies to the requests that were waiting for them.
    pub(super) fn commit_to(&mut self, now: Time, lsn: Lsn, out: &mut Vec<OwnerOutput>) {
        if let Err(breach) = self.log.index().check_commit(lsn) {
            return self.report_breach(breach, out);
        }
        if lsn <= self.commit {
            return;
        }

        // Add the newly committed records to the latency counters. Skip records that are not in memory: a new
        // owner starts at commit LSN 0, and would otherwise loop over every LSN ever written.
        for committed in self.log.first_kept().0.max(self.commit.0 + 1)..=lsn.0 {
            if let Some(entry) = self.log.get(Lsn(committed)) {
                let took = now.since(entry.appended);
                self.counters.times.writes += 1;
                self.counters.times.quorum = self.counters.times.quorum + took;
                // A moving average over about eight writes.
                self.write_latency.0 -= self.write_latency.0 / 8;
                self.write_latency.0 += took.0 / 8;
            }
        }

        self.commit = lsn;
        while let Some((to, id)) = self.requests.pop_committed(lsn) {
            self.reply(to, id, SegmentResult::Ok(BlockReply::Done), out);
        }
        while let Some((gateway, session)) = self.fences.pop_committed(lsn) {
            self.dedup.fold(lsn);
            out.push(OwnerOutput::Fenced { gateway, session });
        }

        if self.commit_due.is_none() {
            self.commit_due = Some(now + self.config.commit_heartbeat);
        }
        self.requests.progress(now);
    }

    /// Frees the in-memory records that no copy needs any more.
    pub(super) fn release_log(&mut self) {
        let everyone = self.copies.values().filter(|c| c.counts || c.next.is_some()).map(|c| c.matched).min();
        let own = self.copies.get(&self.own).map_or(Lsn(0), |c| c.committed);
        // Free only records that the local copy has committed, because reads and lagging copies are served
        // from that copy. The limit on bytes in flight bounds the size of the records that must stay.
        let allowed = self.commit.min(own);
        let needed = everyone.unwrap_or(Lsn(0)).min(allowed);
        self.log.release(needed, allowed, self.max_retained_bytes);
        self.log.fold(allowed);
    }
}
