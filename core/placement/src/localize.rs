//! Chooses the copies that move to the host of their VM (docs/design/copies.md#locality).
//!
//! A move must leave the fills of both its disks so close to all others that [`crate::balance`] has no reason for a
//! further move. This holds whatever the copy's real size and the errors of the reports, so the two planners never undo
//! each other.

use crate::balance::{FILLING_FROM, PERCENT, TOLERANCE, fill};
use crate::{BalanceMove, DiskUsage, MovableSegment, Spread, USAGE_ERROR_PERCENT};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::HostId;

/// Largest difference between two reports of the same fill.
const NOISE: u64 = 2 * USAGE_ERROR_PERCENT * PERCENT;
/// Difference between two fills that no later pair of reports can turn into a reason to balance.
const BAND: u64 = TOLERANCE - 2 * NOISE;

/// Plans one round of moves. Each host receives at most one copy and sends at most one, and each disk takes part in
/// at most one move. Earlier entries of `segments` are preferred.
///
/// A move brings a copy to `user`, the host of the segment's VM. The owner sends the data. The target must stay within
/// `BAND` of the emptiest disk, and the source within `BAND` of the fullest, so that balancing does not undo the move.
pub fn localize(disks: &[DiskUsage], segments: &[MovableSegment], spread: &Spread) -> Vec<BalanceMove> {
    let fills = || disks.iter().map(|disk| fill(disk.used, disk.size));
    let mut lowest = fills().min().unwrap_or(0);
    let mut highest = fills().max().unwrap_or(0);

    let mut idle: BTreeMap<HostId, Vec<&DiskUsage>> = BTreeMap::new();
    disks.iter().for_each(|disk| idle.entry(disk.replica.host).or_default().push(disk));
    let mut receivers = BTreeSet::new();
    let mut senders = BTreeSet::new();
    let mut moves = Vec::new();

    for &MovableSegment { key, max_bytes, owner, user, copies } in segments {
        let Some(user) = user.filter(|user| copies.iter().all(|copy| copy.host != *user)) else { continue };
        if receivers.contains(&user) || senders.contains(&owner) {
            continue;
        }

        // Choose the disk on the VM's host that is emptiest after the move.
        let on = |host: HostId| idle.get(&host).into_iter().flatten();
        let targets = on(user).filter(|disk| max_bytes <= disk.room);
        let Some((target_fill, to)) = targets.map(|d| (fill(d.used + max_bytes, d.size), d.replica)).min()
        else {
            continue;
        };
        let new_highest = highest.max(target_fill);
        // Balancing tolerates less once a disk is filling up.
        if target_fill >= lowest + BAND || new_highest + NOISE >= FILLING_FROM {
            continue;
        }

        // The owner's copy leaves last, because its successor may have to wait for the read leases.
        let may_leave = copies.iter().filter(|copy| spread.admits_move(copies.len(), copies, copy, user));
        let sources = may_leave.filter_map(|copy| on(copy.host).find(|disk| disk.replica == *copy));
        let ranked = sources
            .map(|d| (d.replica.host != owner, fill(d.used.saturating_sub(max_bytes), d.size), d.replica));
        let Some((_, source_fill, from)) =
            ranked.filter(|(_, source_fill, _)| new_highest < source_fill + BAND).max()
        else {
            continue;
        };

        lowest = lowest.min(source_fill);
        highest = new_highest;
        for busy in [from, to] {
            idle.entry(busy.host).or_default().retain(|disk| disk.replica != busy);
        }
        receivers.insert(user);
        senders.insert(owner);
        moves.push(BalanceMove { segment: key, from, to });
    }
    moves
}
