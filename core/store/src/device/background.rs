//! Makes the disk requests of resyncs yield to clients (docs/decisions/0137).
//!
//! A client's request waits for everything that the device has accepted before it. While clients use a disk, the store
//! therefore cuts a resync's reads and writes into small pieces, and the device gets one piece at a time. The more
//! requests the clients have in flight, the smaller the resync's share becomes. [`MAX_HOLD`] keeps it from starving.
//!
//! Without clients, the pieces are larger, but their queue at the device is still short. A long one would delay the
//! journal so much that the disk counts as slow.
//!
//! To the rest of the store, a held piece is a request in flight that the device is slow to execute.

use super::bytes_of;
use alloc::collections::{BTreeMap, VecDeque};
use holdfast_types::{BLOCK_BYTES, DiskOrder, DiskToken, Duration, Time};

/// Maximum number of blocks in a piece. An SSD transfers them in about the time that a small request takes.
const PIECE_BLOCKS: usize = 8;
/// The same without clients, and the number of such pieces in flight.
const IDLE_PIECE_BLOCKS: usize = 32;
const IDLE_PIECES: usize = 4;
/// Time after a client's last request from which resyncs have the disk to themselves.
const IDLE_AFTER: Duration = Duration::from_millis(500);
/// Time after which a piece no longer yields to clients.
const MAX_HOLD: Duration = Duration::from_secs(1);

/// The pieces of one disk. It needs no timer, because a piece is held only while another is in flight.
#[derive(Debug, Default)]
pub(super) struct Background {
    now: Time,
    clients_until: Time,
    held: VecDeque<(Time, DiskOrder)>,
    /// The bytes of each piece that the device has.
    in_flight: BTreeMap<DiskToken, usize>,
}

impl Background {
    pub fn note_order(&mut self, now: Time, is_client: bool) {
        self.now = now;
        if is_client {
            self.clients_until = now + IDLE_AFTER;
        }
    }

    pub fn piece_blocks(&self) -> usize {
        if self.has_clients() { PIECE_BLOCKS } else { IDLE_PIECE_BLOCKS }
    }

    fn has_clients(&self) -> bool {
        self.now < self.clients_until
    }

    pub fn hold(&mut self, piece: DiskOrder) {
        self.held.push_back((self.now, piece));
    }

    /// Notes the completion of any request.
    pub fn completed(&mut self, now: Time, token: DiskToken) {
        self.now = now;
        self.in_flight.remove(&token);
    }

    /// Returns the next piece, if the device may have it now.
    pub fn release(&mut self) -> Option<DiskOrder> {
        let (since, _) = self.held.front()?;
        let yields = self.has_clients() && self.now < *since + MAX_HOLD;
        let blocks = if yields { PIECE_BLOCKS } else { IDLE_PIECES * IDLE_PIECE_BLOCKS };
        if self.in_flight.values().sum::<usize>() >= blocks * BLOCK_BYTES {
            return None;
        }
        let (_, piece) = self.held.pop_front()?;
        self.in_flight.insert(piece.token, bytes_of(&piece.kind));
        Some(piece)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use holdfast_types::DiskOrderKind;

    fn released(background: &mut Background) -> Vec<u64> {
        core::iter::from_fn(|| background.release()).map(|piece| piece.token.0).collect()
    }

    #[test]
    fn pieces_go_one_by_one_until_the_clients_leave_or_they_have_waited_too_long() {
        for (limit, clients_stay) in [(IDLE_AFTER, false), (MAX_HOLD, true)] {
            let mut background = Background::default();
            background.note_order(Time(0), true);
            (1..=40).for_each(|n| {
                background.hold(DiskOrder {
                    token: DiskToken(n),
                    kind: DiskOrderKind::Read { offset: 0, len: 32 << 10 },
                })
            });
            assert_eq!(released(&mut background), [1]);
            background.note_order(Time(limit.0 - 1), clients_stay);
            background.completed(Time(limit.0 - 1), DiskToken(9));
            assert!(released(&mut background).is_empty(), "that was a client's request");
            background.completed(Time(limit.0 - 1), DiskToken(1));
            assert_eq!(released(&mut background), [2]);
            background.completed(Time(limit.0), DiskToken(10));
            assert_eq!(released(&mut background), Vec::from_iter(3..=17));
        }
    }
}
