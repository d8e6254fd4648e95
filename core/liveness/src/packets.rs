//! Detects packet loss on the path to a host from the kernel's retransmission counters.
//!
//! A failing cable, transceiver or port passes most packets, but each dropped packet adds a delay of 200 ms
//! or more. Heartbeat timeouts do not reveal this. Packets are counted on the heartbeat connection, which
//! carries about 22 per second regardless of load. The detector counts half-second periods with any loss, so
//! a short burst counts only once.

use alloc::collections::VecDeque;
use holdfast_types::{Duration, Packets, Time};

const PERIOD: Duration = Duration::from_millis(500);
/// Number of periods in the sliding window (30 seconds).
const PERIODS: u64 = 60;
/// Number of periods with packet loss in the sliding window at which a path counts as lossy. A loss rate of
/// 10% reaches this number in 4 seconds. A rate of 0.5% normally stays below it.
const LOSSY_FROM: usize = 5;
/// Number of periods with loss at or below which a lossy path becomes clean again.
const CLEAN_TO: usize = 1;

/// A sliding-window detector of packet loss on one path.
#[derive(Clone, Debug, Default)]
pub(crate) struct PacketLoss {
    /// Packet counts by period index, oldest first.
    periods: VecDeque<(u64, Packets)>,
    is_lossy: bool,
}

impl PacketLoss {
    /// Records the packets counted since the previous call.
    pub(crate) fn record(&mut self, now: Time, packets: Packets) {
        let period = now.0 / PERIOD.0;
        match self.periods.back_mut() {
            Some((newest, of_it)) if *newest >= period => *of_it = of_it.plus(packets),
            _ => self.periods.push_back((period, packets)),
        }
    }

    /// Advances the window and re-evaluates the path. Returns true if it changed between lossy and clean.
    pub(crate) fn evaluate(&mut self, now: Time) -> bool {
        let first = (now.0 / PERIOD.0 + 1).saturating_sub(PERIODS);
        while self.periods.front().is_some_and(|(period, _)| *period < first) {
            self.periods.pop_front();
        }
        let with_losses = self.periods.iter().filter(|(_, packets)| packets.lost > 0).count();
        let is_lossy = with_losses > if self.is_lossy { CLEAN_TO } else { LOSSY_FROM - 1 };
        core::mem::replace(&mut self.is_lossy, is_lossy) != is_lossy
    }

    /// Returns the packet counts of the window if the path is lossy.
    pub(crate) fn lossy(&self) -> Option<Packets> {
        self.is_lossy.then(|| self.periods.iter().fold(Packets::default(), |sum, (_, p)| sum.plus(*p)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALF: u64 = 500_000_000;

    fn lost(lost: u32) -> Packets {
        Packets { sent: 11, lost }
    }

    /// Simulates the half-second periods `from..to`, losing `losses(n)` packets in period `n`. Returns the
    /// first period in which the state changes.
    fn run(loss: &mut PacketLoss, from: u64, to: u64, losses: impl Fn(u64) -> u32) -> Option<u64> {
        (from..to).find(|n| {
            loss.record(Time(n * HALF), lost(losses(*n)));
            loss.evaluate(Time(n * HALF))
        })
    }

    #[test]
    fn steady_loss_is_found_within_seconds_and_forgotten_half_a_minute_after_it_ends() {
        let mut loss = PacketLoss::default();
        assert_eq!(run(&mut loss, 0, 100, |_| 0), None);
        assert_eq!(run(&mut loss, 100, 200, |_| 1), Some(104), "two and a half seconds");
        assert_eq!(loss.lossy(), Some(Packets { sent: 60 * 11, lost: 5 }));
        assert_eq!(run(&mut loss, 105, 110, |_| 1), None);
        assert_eq!(run(&mut loss, 110, 300, |_| 0), Some(109 + 59), "the last but one leaves the window");
    }

    #[test]
    fn a_burst_is_no_steady_loss() {
        let mut loss = PacketLoss::default();
        // A single burst must not make the path lossy. With exponential backoff, its retransmissions fall
        // into only four periods within three seconds.
        assert_eq!(run(&mut loss, 0, 60, |n| if [10, 11, 13, 16].contains(&n) { 7 } else { 0 }), None);
        assert_eq!(run(&mut loss, 100, 300, |n| u32::from(n % 15 == 0)), None, "four in thirty seconds");
    }

    #[test]
    fn the_loss_state_expires_without_traffic() {
        let mut loss = PacketLoss::default();
        assert_eq!(run(&mut loss, 0, 10, |_| 1), Some(4));
        assert!(loss.evaluate(Time(33 * 2 * HALF)));
        assert_eq!(loss.lossy(), None);
        assert!(loss.periods.is_empty(), "no memory is kept");
    }
}
