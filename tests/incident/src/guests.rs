//! The VMs of the replay. Each guest writes numbered blocks to its disk and reads them back (`images/tiny/disk.rs`).
//!
//! A guest that boots from an older state of its disk cannot notice the loss. The replay therefore also reads the guest's
//! write count from outside.

use holdfast_tests::vms::{GuestHeartbeat, HeartbeatReader};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{Cluster, until};

/// Number of writes after which a guest has read each of its blocks again.
const ROUND: u64 = 64;

/// A VM, and the state of its disk when the replay last read it.
pub struct Guest {
    name: &'static str,
    disk: HeartbeatReader,
    last: GuestHeartbeat,
    lost: u64,
}

impl Guest {
    /// Waits for the guest's first write. `through` is a host that stays up.
    pub fn follow(cluster: &Cluster, through: usize, name: &'static str) -> Guest {
        let mut disk = HeartbeatReader::connect(cluster, through, name);
        let last = disk.wait_newer_than(0);
        Guest { name, disk, lost: last.corrupt_blocks, last }
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn writes(&self) -> u64 {
        self.last.count
    }

    pub fn lost(&self) -> u64 {
        self.lost
    }

    /// Returns a number that changes when the VM restarts.
    pub fn generation(&self) -> u64 {
        self.last.generation
    }

    /// Reads the guest's disk, and counts the writes that have been lost since the previous call.
    pub fn look(&mut self) {
        let now =
            self.disk.latest().unwrap_or_else(|| panic!("the disk of {} has lost its count", self.name));
        let known = if now.generation == self.last.generation { self.last.corrupt_blocks } else { 0 };
        self.lost += now.corrupt_blocks.saturating_sub(known) + self.last.count.saturating_sub(now.count);
        self.last = now;
    }
}

/// Waits until every guest writes.
pub fn wait_writing(guests: &mut [Guest]) {
    // The first write may be an old one that was still on its way.
    wait_writes(guests, 2);
}

/// Waits until every guest has verified all its blocks again.
pub fn wait_verified(guests: &mut [Guest]) {
    wait_writes(guests, ROUND);
}

fn wait_writes(guests: &mut [Guest], count: u64) {
    guests.iter_mut().for_each(Guest::look);
    let goals = Vec::from_iter(guests.iter().map(|guest| guest.writes() + count));
    until("every VM writes", LIMIT, || {
        guests.iter_mut().for_each(Guest::look);
        guests.iter().zip(&goals).all(|(guest, goal)| guest.writes() >= *goal)
    });
}

/// Gives both guests an address, and waits until the first one gets an answer from the second.
pub fn ping(cluster: &Cluster, through: usize, [from, to]: [&str; 2]) {
    cluster.type_into(to, through, "ip address replace 192.0.2.2/24 dev eth0\n");
    until(&format!("{from} reaches {to}"), LIMIT, || {
        let lines = "ip address replace 192.0.2.1/24 dev eth0; ping -c 1 -W 2 192.0.2.2\n";
        cluster.type_into(from, through, lines).contains("1 packets received")
    });
}
