//! Finds the smallest journal batch that does not waste the device (docs/decisions/0190).
//!
//! A batch whose data bypasses the ring pays for seeks and a flush, whatever its size. On a hard disk, that alone can exceed the time that a shared disk
//! allows, and smaller batches would only lose rate. From time to time, one batch is therefore twice as large as the others.
//! If its rate is much higher, that size becomes the floor, and the next batch tries again.

use holdfast_types::Duration;

const MIN_BYTES: u64 = 32 << 10;
const MAX_BYTES: u64 = 4 << 20;
/// Number of full batches between two probes. A probe delays the other volumes, and must not show in their 99th percentile.
const PROBE_PERIOD: u32 = 256;
/// The rate of a probe, in percent of the usual one, from which the floor rises.
const RISE_PERCENT: u64 = 118;
/// The same, below which the floor falls.
const FALL_PERCENT: u64 = 108;

#[derive(Debug)]
pub(super) struct BatchFloor {
    bytes: u64,
    /// The moving averages of the size of full batches, and of their rate in bytes per second. `None` before the first.
    usual: Option<(u64, u64)>,
    batches_until_probe: u32,
}

impl Default for BatchFloor {
    fn default() -> Self {
        Self { bytes: MIN_BYTES, usual: None, batches_until_probe: 4 }
    }
}

impl BatchFloor {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the size that the next batch should have as a probe, if one is due.
    pub fn probe_bytes(&self) -> Option<u64> {
        self.usual.filter(|_| self.batches_until_probe == 0).map(|(bytes, _)| (2 * bytes).min(MAX_BYTES))
    }

    /// Notes a batch of `bytes` that left appends waiting. The device transferred `load` bytes in the time `took`.
    pub fn note_full_batch(&mut self, bytes: u64, load: u64, took: Duration) {
        let rate = load.saturating_mul(1_000_000_000) / took.0.max(1);
        let (usual_bytes, usual_rate) = *self.usual.get_or_insert((bytes, rate));
        if self.batches_until_probe > 0 {
            self.batches_until_probe -= 1;
            self.usual = Some(((3 * usual_bytes + bytes) / 4, (3 * usual_rate + rate) / 4));
            return;
        }

        let is_larger = bytes >= usual_bytes + usual_bytes / 4;
        let percent = rate.saturating_mul(100) / usual_rate.max(1);
        if is_larger && percent >= RISE_PERCENT {
            self.bytes = bytes.clamp(MIN_BYTES, MAX_BYTES);
            self.usual = Some((bytes, rate));
            return;
        }

        if percent < FALL_PERCENT {
            self.bytes = (self.bytes / 2).max(MIN_BYTES);
        }
        self.batches_until_probe = PROBE_PERIOD;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_follows_the_fixed_cost_of_a_batch() {
        const APPEND: u64 = 128 << 10;
        let mut floor = BatchFloor::default();
        // These are an SSD, a hard disk, and the SSD again: microseconds for each batch, and bytes per microsecond.
        for (fixed, speed, expected) in
            [(60, 500, 0..=APPEND), (8000, 150, 1 << 20..=4 << 20), (60, 500, 0..=APPEND)]
        {
            for _ in 0..8 * PROBE_PERIOD {
                let bytes = (floor.probe_bytes().unwrap_or(floor.bytes()) / APPEND).max(1) * APPEND;
                floor.note_full_batch(bytes, bytes, Duration::from_micros(fixed + bytes / speed));
            }
            assert!(expected.contains(&floor.bytes()), "{floor:?} with {fixed} µs");
        }
    }
}
