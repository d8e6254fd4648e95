//! Measures writes to a volume while two guests migrate over the same link, with and without a limit.
//!
//! The kernel's traffic control gives each direction between the two hosts one queue, as a port of a switch has.

use super::{Guests, NETWORK};
use crate::cluster::VOLUME;
use crate::error::BenchError;
use crate::{command, load};
use serde_json::{Value, json};
use std::path::Path;

/// Time that the link needs to empty its full queue.
const QUEUE_MS: u32 = 10;
/// Time that the link needs to carry the memory of both guests. Both write workloads must end within this time.
const MEMORY_SECONDS: u32 = 7;
const LOADS: [&str; 2] = ["--rw=randwrite --bs=4k --iodepth=1", "--rw=write --bs=128k --iodepth=8"];

fn limit_link(mbit: u32) -> Result<(), BenchError> {
    let bytes = mbit * 125 * QUEUE_MS;
    let script = format!(
        "ip link set lo mtu 9000 up
        tc qdisc add dev lo root handle 1: htb
        for n in 1 2; do
            tc class add dev lo parent 1: classid 1:$n htb rate {mbit}mbit burst 128k cburst 128k
            tc qdisc add dev lo parent 1:$n bfifo limit {bytes}
            tc filter add dev lo parent 1: protocol ip u32 match ip dst {NETWORK}.$n match ip dport 7400 0xfffe flowid 1:$n
        done"
    );
    command::run("sh", &["-ec", &script]).map(drop)
}

/// Measures how two migrations and a volume's writes share a link of `mbit` Mbit/s, with and without a limit on the
/// migration rate. Returns each row as JSON and as text. The process must have a network namespace of its own.
pub fn measure(mbit: u32, binary: &Path, folder: &Path) -> Result<Vec<(Value, String)>, BenchError> {
    limit_link(mbit)?;

    // Size each guest so that both together need about `MEMORY_SECONDS` on the link (2 guests, 8 bits per byte).
    let mib = mbit * MEMORY_SECONDS / 16;
    let mut guests = Guests::boot(binary, folder, &["a", "b"], mib)?;
    guests.cluster.create_volume(VOLUME, 64)?;

    let write = |guests: &Guests| {
        let url = || std::iter::once(guests.cluster.nbd(guests.host));
        let [small, large] = LOADS.map(|job| {
            load::nbd_together(url(), true, &format!("{job} --size=64M --time_based --runtime=2"))
        });
        Ok::<_, BenchError>((small?, large?))
    };

    // The first writes allocate the volume.
    write(&guests)?;

    let mut rows = Vec::new();
    for (name, limit) in [("no limit", 100_000), ("half the link", mbit / 2)] {
        guests.cluster.json(1, &["cluster", "set", "--migration-rate", &format!("{limit}M")])?;
        let (small_alone, large_alone) = write(&guests)?;
        let (seconds, (small, large)) = guests.migrate(write)?;

        // Convert the memory of both guests to megabits, and compare its rate with that of the link.
        let share = f64::from(2 * mib) * f64::from(8 << 20) / 1e6 / seconds / f64::from(mbit);
        let of_small = small.iops / small_alone.iops;
        let of_large = large.iops / large_alone.iops;
        let p99 = small.p99_us;

        rows.push((
            json!({
                "name": name, "link_share": share, "write_1_ratio": of_small, "seq_write_8_ratio": of_large,
                "write_1_p99_us": p99, "write_1_p99_us_alone": small_alone.p99_us,
            }),
            format!(
                "{name}: the migrations take {share:.2} of the link; seq-write-8 keeps {of_large:.2} of its rate; \
                 write-1 keeps {of_small:.2}, with a p99 of {p99:.0} µs instead of {:.0}",
                small_alone.p99_us
            ),
        ));
    }
    Ok(rows)
}
