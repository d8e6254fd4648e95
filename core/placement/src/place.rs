//! Places the copies of new segments. Each copy goes to a host that [`Spread`] admits. Among the disks with room for it, it goes
//! to the one with the fewest copies relative to its size. The chosen host that owns the fewest segments becomes the
//! owner. The host of the segments' VM gets a copy and the ownership, unless its disks are too loaded.

use crate::{Spread, mix};
use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_types::{HostId, ReplicaRef, SEGMENT_BYTES, seal_quorum, write_quorum};
use thiserror::Error;

/// A disk may exceed its share of the copies by as many copies as would fill `size / SURPLUS_FRACTION`. Balancing
/// tolerates the same difference.
const SURPLUS_FRACTION: u64 = 10;
/// Number of copies by which even a small disk may exceed its share. It suffices for the volumes of a small VM.
const MIN_SURPLUS: u64 = 4;

/// A disk that may take a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The disk, with its host and current incarnation.
    pub replica: ReplicaRef,
    /// Size of the disk in bytes.
    pub size: u64,
    /// Number of copies already on the disk.
    pub copies: u64,
    /// True if the disk's host is up. Down hosts may receive only a minority of a segment's copies.
    pub up: bool,
    /// True if the disk is slow. A slow disk receives a copy only if no other disk can.
    pub slow: bool,
}

/// The copies of a pool and the size of its disks, from which each disk's share follows.
#[derive(Clone, Copy, Debug)]
pub struct Shares {
    copies: u64,
    size: u128,
}

impl Shares {
    pub fn new<'a>(disks: impl IntoIterator<Item = &'a Candidate>) -> Self {
        let (copies, size) =
            disks.into_iter().fold((0, 0), |sum, d| (sum.0 + d.copies, sum.1 + u128::from(d.size)));
        Self { copies, size }
    }

    /// Returns true if the disk may take one more copy for the sake of speed. Thin segments fill later, so the used
    /// space alone would let a disk gather more of them than it can hold.
    pub fn allow_another_copy(&self, disk: &Candidate) -> bool {
        let share = (u128::from(self.copies) * u128::from(disk.size) / self.size.max(1)) as u64;
        disk.copies < share + (disk.size / SEGMENT_BYTES / SURPLUS_FRACTION).max(MIN_SURPLUS)
    }
}

/// The copies of one segment, with the owner's copy first.
pub type Placement = Vec<ReplicaRef>;

/// The limits for what a plan puts on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The bytes that new data may use. Segments are thin, so a plan may exceed this.
    pub bytes: u64,
    /// The number of new copies, which no plan exceeds.
    pub copies: u64,
}

/// The reason why segments cannot be placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PlaceError {
    #[error(
        "{need} hosts with free space are needed and there are {have}; {up} are up and {need_up} must be"
    )]
    TooFewHosts {
        /// Number of hosts required.
        need: usize,
        /// Number of hosts that have a disk with free space.
        have: usize,
        /// Number of hosts that have free space and are up.
        up: usize,
        /// Number of hosts that must be up to form a write quorum.
        need_up: usize,
    },
    /// There are enough hosts, but their failure domains have too few places.
    #[error("the failure domains have places for {have} copies, and {up} of these are up")]
    TooFewDomains { have: usize, up: usize },
    /// The plan needs this disk, or another one that has reached its [`Capacity::copies`].
    #[error("disk {} can take no more copies", .0.disk)]
    TooManyCopies(ReplicaRef),
}

/// Plans segments of the given `lengths` in bytes, with `copies` copies each. `owned` is the number of segments that
/// each host already owns. `near` is the host of the segments' VM.
///
/// The first copy of each placement is the owner's.
pub fn place_segments(
    candidates: &[Candidate],
    spread: &Spread,
    capacity: impl Fn(ReplicaRef) -> Capacity,
    owned: &BTreeMap<HostId, u64>,
    copies: usize,
    lengths: impl IntoIterator<Item = u64>,
    near: Option<HostId>,
) -> Result<Vec<Placement>, PlaceError> {
    assert!(copies > 0, "a segment has at least one copy");
    let mut disks = candidates.to_vec();
    disks.sort_by_key(|c| c.replica);

    check_hosts(&disks, spread, copies)?;

    let mut owned = owned.clone();
    let mut spaces: Vec<Space> =
        disks.iter().map(|d| Space { left: capacity(d.replica), planned: 0 }).collect();
    let mut plan = Vec::new();
    let mut shares = Shares::new(&disks);
    let is_near = |d: &Candidate| Some(d.replica.host) == near && d.up && !d.slow;
    let nearby: Vec<usize> = (0..disks.len()).filter(|index| is_near(&disks[*index])).collect();
    let near_domain = near.and_then(|host| spread.domain(host));
    let is_in_near_domain =
        |d: &Candidate| near_domain.is_some() && spread.domain(d.replica.host) == near_domain;
    let mut domain_shares = Shares::new(disks.iter().filter(|d| is_in_near_domain(d)));

    for length in lengths {
        let mut chosen: Placement = Vec::with_capacity(copies);
        let mut hosts = Vec::with_capacity(copies);
        for nth in 1..=copies {
            // A lower rank is better: prefer a disk that may take more copies, and then the least overcommitted one.
            let rank = |index: usize| (spaces[index].left.copies == 0, spaces[index].overcommit(length));
            let mut best = least_loaded(&disks, spread, rank, &hosts, copies);
            if spaces[best].left.copies == 0 {
                return Err(PlaceError::TooManyCopies(disks[best].replica));
            }

            // The VM's host gets the last copy, or one that goes to its domain anyway. Its disk must rank no worse, and
            // must not be too far above its share of the copies. A small domain has more copies on each of its disks.
            let stays_in_domain = is_in_near_domain(&disks[best]);
            if (nth == copies || stays_in_domain)
                && near.is_some_and(|host| spread.admits(copies, &hosts, host))
            {
                let shares = if stays_in_domain { domain_shares } else { shares };
                let is_allowed = |i: &usize| rank(*i) <= rank(best) && shares.allow_another_copy(&disks[*i]);
                let allowed = nearby.iter().copied().filter(is_allowed);
                best =
                    allowed.reduce(|a, b| if lighter(&disks[b], &disks[a]) { b } else { a }).unwrap_or(best);
            }

            shares.copies += 1;
            domain_shares.copies += u64::from(is_in_near_domain(&disks[best]));
            spaces[best].planned += length;
            spaces[best].left.copies -= 1;
            disks[best].copies += 1;
            chosen.push(disks[best].replica);
            hosts.push(disks[best].replica.host);
        }

        // The VM's host owns the segment if it has a copy on a disk that is up and not slow. Otherwise `least_owning`
        // chooses among the copies.
        let local = chosen.iter().position(|copy| nearby.iter().any(|index| disks[*index].replica == *copy));
        let owner = local.unwrap_or_else(|| least_owning(&chosen, &owned, &disks));
        chosen.swap(0, owner);
        *owned.entry(chosen[0].host).or_default() += 1;
        plan.push(chosen);
    }

    Ok(plan)
}

/// Fails unless the disks' hosts have a place for each copy, and enough of the places are up.
fn check_hosts(disks: &[Candidate], spread: &Spread, copies: usize) -> Result<(), PlaceError> {
    let places = |spread: &Spread| {
        let up = disks.iter().filter(|d| d.up).map(|d| d.replica.host);
        (spread.places(copies, disks.iter().map(|d| d.replica.host)), spread.places(copies, up))
    };

    let (have, up) = places(&Spread::default());
    let need_up = write_quorum(copies);
    if have < copies || up < need_up {
        return Err(PlaceError::TooFewHosts { need: copies, have, up, need_up });
    }

    // A single room has no write quorum. It can seal, so a takeover drops the other room's copy at once.
    let (have, up) = places(spread);
    if have < copies || up < seal_quorum(copies) {
        return Err(PlaceError::TooFewDomains { have, up });
    }
    Ok(())
}

/// The room of a disk, and the bytes that the plan puts on it if its segments are written in full.
struct Space {
    left: Capacity,
    planned: u64,
}

impl Space {
    /// Returns how many times the plan needs the room with one more segment: 1 if it fits, otherwise 2, 4, 8 and so
    /// on. The steps are coarse, so that a thin volume spreads evenly over disks with similar room.
    fn overcommit(&self, length: u64) -> u64 {
        (self.planned + length).div_ceil(self.left.bytes.max(1)).next_power_of_two()
    }
}

/// Returns the index of the best disk that may join the `chosen` hosts. `rank` says whether a disk can take no more copies,
/// and gives its overcommit. Prefers disks that can take a copy, then hosts that are up, then disks that are not slow,
/// then the lowest overcommit, then the fewest copies relative to size.
fn least_loaded(
    disks: &[Candidate],
    spread: &Spread,
    rank: impl Fn(usize) -> (bool, u64),
    chosen: &[HostId],
    copies: usize,
) -> usize {
    // With a fixed order, equal disks would form groups that share all their segments, and only its own group could
    // rebuild a lost disk. The partners of a segment's first disk therefore change with each copy that they get.
    let first = chosen.first().filter(|_| disks.len() >= 2 * copies);
    let order = |i: usize| first.map(|first| mix(mix(first.0.into(), i as u64), disks[i].copies));
    let precedes = |a: usize, b: usize| {
        lighter(&disks[a], &disks[b])
            || !lighter(&disks[b], &disks[a]) && disks[a].copies > 0 && order(a) < order(b)
    };
    let free = |d: &Candidate| spread.admits(copies, chosen, d.replica.host);
    // The first copies form the write quorum, so no host that is down may stand in for a full disk there.
    let must_be_up = chosen.len() < write_quorum(copies);
    let ranked = disks.iter().enumerate().filter(|(_, d)| free(d)).map(|(i, d)| {
        let (is_full, overcommit) = rank(i);
        ((must_be_up && !d.up, is_full, !d.up, d.slow, overcommit), i)
    });
    let best = ranked.reduce(|best, other| {
        let is_better = other.0 < best.0 || other.0 == best.0 && precedes(other.1, best.1);
        if is_better { other } else { best }
    });
    // The caller checked that there are at least as many places as copies, so one remains.
    best.expect("a host is left").1
}

/// Returns true if `a` is a better disk for a new copy than `b`. Prefers a host that is up, then a disk that
/// is not slow, then the lower `(copies + 1) / size`.
pub(crate) fn lighter(a: &Candidate, b: &Candidate) -> bool {
    if (a.up, a.slow) != (b.up, b.slow) {
        return (a.up, !a.slow) > (b.up, !b.slow);
    }
    u128::from(a.copies + 1) * u128::from(b.size.max(1))
        < u128::from(b.copies + 1) * u128::from(a.size.max(1))
}

/// Returns the index of the chosen copy whose host should own the segment.
fn least_owning(chosen: &[ReplicaRef], owned: &BTreeMap<HostId, u64>, disks: &[Candidate]) -> usize {
    let load = |c: &ReplicaRef| {
        let disk = disks.iter().find(|d| d.replica == *c).map(|d| (!d.up, d.slow));
        (disk, owned.get(&c.host).copied().unwrap_or(0), c.host)
    };
    let best = chosen.iter().enumerate().min_by_key(|(_, c)| load(c));
    // A placement holds at least one copy.
    best.expect("a copy was chosen").0
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{format, string::String, vec};
    use holdfast_types::{DiskId, DiskIncarnation};

    fn disk(host: u16, id: u128, gib: u64, copies: u64) -> Candidate {
        let replica = ReplicaRef { host: HostId(host), disk: DiskId(id), incarnation: DiskIncarnation(1) };
        Candidate { replica, size: gib << 30, copies, up: true, slow: false }
    }

    fn with_bytes(bytes: u64) -> Capacity {
        Capacity { bytes, copies: u64::MAX }
    }

    /// Plans whole segments on disks that have room for all.
    fn place(
        disks: &[Candidate],
        owned: &BTreeMap<HostId, u64>,
        copies: usize,
        count: usize,
    ) -> Result<Vec<Placement>, PlaceError> {
        place_segments(
            disks,
            &Spread::default(),
            |_| with_bytes(u64::MAX),
            owned,
            copies,
            vec![SEGMENT_BYTES; count],
            None,
        )
    }

    /// Returns the number of segments that each of two equal disks gets. They have `(copies, MiB of room)`.
    fn shares(state: [(u64, u64); 2], mib: u64, count: usize) -> [usize; 2] {
        let disks = [disk(1, 0, 1024, state[0].0), disk(1, 1, 1024, state[1].0)];
        let room = |copy: ReplicaRef| with_bytes(state[copy.disk.0 as usize].1 << 20);
        let plan = place_segments(
            &disks,
            &Spread::default(),
            room,
            &BTreeMap::new(),
            1,
            vec![mib << 20; count],
            None,
        )
        .expect("a host");
        [0, 1].map(|id| plan.iter().filter(|copies| copies[0].disk == DiskId(id)).count())
    }

    #[test]
    fn a_disk_with_room_comes_before_a_disk_with_few_copies() {
        assert_eq!(shares([(1, 299), (50, 300)], 300, 1), [0, 1]);
        assert_eq!(shares([(1, 300), (50, 900)], 300, 1), [1, 0], "both have room");
        assert_eq!(shares([(1, 94), (50, 895)], 1024, 1), [0, 1], "neither has room for all of it");
        assert_eq!(shares([(0, 10 << 10), (0, 90 << 10)], 1024, 100), [10, 90], "it fits only in this way");
    }

    #[test]
    fn a_large_thin_volume_spreads_evenly_unless_a_disk_has_far_less_room() {
        assert_eq!(shares([(0, 500 << 10), (0, 900 << 10)], 1024, 800), [400, 400]);
        assert_eq!(shares([(0, 800 << 10), (0, 900 << 10)], 1024, 3000), [1500, 1500]);
        assert_eq!(shares([(0, 2 << 10), (0, 900 << 10)], 1024, 3000), [8, 2992]);
        assert_eq!(shares([(0, 0), (0, 0)], 1024, 10), [5, 5]);
    }

    fn drawn(plan: &[Placement]) -> String {
        let one = |p: &Placement| {
            p.iter().map(|c| format!("{}:{}", c.host, c.disk.0)).collect::<Vec<_>>().join(" ")
        };
        plan.iter().map(one).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn three_equal_hosts_get_equal_shares_of_copies_and_ownership() {
        let disks = vec![disk(1, 10, 6, 0), disk(2, 20, 6, 0), disk(3, 30, 6, 0)];
        let plan = place(&disks, &BTreeMap::new(), 3, 4).expect("enough hosts");
        assert_eq!(drawn(&plan), "1:10 2:20 3:30\n2:20 1:10 3:30\n3:30 2:20 1:10\n1:10 2:20 3:30");
    }

    #[test]
    fn the_host_of_the_vm_owns_a_copy_unless_it_is_loaded_slow_down_or_short_of_room() {
        let local = |count, own: Candidate, own_room: u64| {
            let disks = Vec::from_iter((1..5).map(|n| disk(n, n.into(), 1000, 0)).chain([own]));
            let room = |copy| with_bytes(if copy == own.replica { own_room } else { u64::MAX });
            let plan = place_segments(
                &disks,
                &Spread::default(),
                room,
                &BTreeMap::new(),
                3,
                vec![SEGMENT_BYTES; count],
                Some(HostId(5)),
            );
            plan.expect("enough hosts").iter().filter(|copies| copies[0] == own.replica).count()
        };
        let own = disk(5, 5, 1000, 0);
        assert_eq!(local(200, own, u64::MAX), 200);
        assert_eq!(local(1000, own, u64::MAX), 699, "its share of 599, and a tenth of its size");
        assert_eq!(local(200, own, 7 << 30), 7);
        assert_eq!(local(200, Candidate { slow: true, ..own }, u64::MAX), 0);
        assert_eq!(local(200, Candidate { up: false, ..own }, u64::MAX), 0);
    }

    #[test]
    fn the_host_of_the_vm_gets_the_copy_of_its_domain() {
        let disks = Vec::from_iter((1..=10).map(|n| disk(n, n.into(), 1000, 0)));
        let spread = Spread::new([1..=4, 5..=8, 9..=10].map(|hosts| hosts.map(HostId).collect()));
        for (near, count) in [(1, 100), (8, 100), (10, 190)] {
            let lengths = vec![SEGMENT_BYTES; count];
            let room = |_| with_bytes(u64::MAX);
            let plan =
                place_segments(&disks, &spread, room, &BTreeMap::new(), 3, lengths, Some(HostId(near)));

            for copies in plan.expect("enough hosts") {
                assert_eq!(copies[0].host, HostId(near));
                assert_eq!(spread.misplaced(3, copies.iter().map(|copy| copy.host)), 0);
            }
        }
    }

    #[test]
    fn a_slow_disk_takes_copies_last_and_owns_last() {
        let mut disks = vec![disk(1, 10, 6, 0), disk(2, 20, 6, 0), disk(3, 30, 6, 5), disk(4, 40, 6, 5)];
        disks[0].slow = true;
        let plan = place(&disks, &BTreeMap::new(), 3, 1).expect("enough hosts");
        assert_eq!(drawn(&plan), "2:20 3:30 4:40");
        let plan = place(&disks[..3], &BTreeMap::from([(HostId(2), 9), (HostId(3), 8)]), 3, 1);
        assert_eq!(drawn(&plan.expect("enough hosts")), "3:30 2:20 1:10");
    }

    #[test]
    fn a_disk_twice_as_large_takes_twice_as_many_copies() {
        let disks = vec![disk(1, 10, 12, 0), disk(2, 20, 6, 0), disk(3, 30, 6, 0)];
        let plan = place(&disks, &BTreeMap::new(), 1, 8).expect("enough hosts");
        let on = |id| plan.iter().flatten().filter(|c| c.disk == DiskId(id)).count();
        assert_eq!((on(10), on(20), on(30)), (4, 2, 2));
    }

    #[test]
    fn the_order_of_candidates_does_not_change_the_plan() {
        let mut disks = vec![disk(1, 10, 6, 3), disk(1, 11, 9, 0), disk(2, 20, 6, 1), disk(3, 30, 7, 0)];
        let plan = place(&disks, &BTreeMap::new(), 2, 9);
        disks.reverse();
        assert_eq!(plan, place(&disks, &BTreeMap::new(), 2, 9));
    }

    #[test]
    fn each_disk_shares_its_segments_with_all_disks_of_other_hosts() {
        for (hosts, each) in [(3, 2), (5, 1), (6, 1), (8, 1), (6, 3)] {
            let disks = Vec::from_iter((0..hosts * each).map(|n| disk(n / each + 1, n.into(), 1000, 0)));
            let plan = place(&disks, &BTreeMap::new(), 3, disks.len() * 100).expect("enough hosts");
            let fair = 600 / usize::from((hosts - 1) * each);
            for (a, b) in disks.iter().flat_map(|a| disks.iter().map(|b| (a.replica, b.replica))) {
                let shared = plan.iter().filter(|copies| copies.contains(&a) && copies.contains(&b)).count();
                assert!(
                    a.host == b.host || (fair / 3..fair * 2).contains(&shared),
                    "{hosts} hosts: {shared}, not {fair}"
                );
            }
        }
    }

    #[test]
    fn no_two_copies_share_a_host() {
        let disks = vec![disk(1, 10, 60, 0), disk(1, 11, 60, 0), disk(2, 20, 1, 0)];
        let plan = place(&disks, &BTreeMap::new(), 2, 20).expect("enough hosts");
        assert!(plan.iter().all(|p| p[0].host != p[1].host));
    }

    #[test]
    fn a_down_host_gets_only_a_minority_of_copies_and_owns_nothing() {
        let mut disks = vec![disk(1, 10, 6, 0), disk(2, 20, 6, 0), disk(3, 30, 6, 0)];
        disks[0].up = false;
        let plan = place(&disks, &BTreeMap::new(), 3, 2).expect("two of three are up");
        assert_eq!(drawn(&plan), "2:20 3:30 1:10\n3:30 2:20 1:10");
        disks[1].up = false;
        let refused = PlaceError::TooFewHosts { need: 3, have: 3, up: 1, need_up: 2 };
        assert_eq!(place(&disks, &BTreeMap::new(), 3, 2), Err(refused));
    }

    #[test]
    fn too_few_hosts_are_refused_with_their_number() {
        let disks = vec![disk(1, 10, 6, 0), disk(1, 11, 6, 0)];
        let refused = PlaceError::TooFewHosts { need: 2, have: 1, up: 1, need_up: 2 };
        assert_eq!(place(&disks, &BTreeMap::new(), 2, 1), Err(refused));
    }
}
