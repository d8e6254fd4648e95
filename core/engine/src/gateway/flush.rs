//! Flush tracking for a session. Every completed write is already on stable storage (WCE=0), so a flush only
//! waits for the session's earlier writes to complete.

use alloc::collections::VecDeque;
use holdfast_types::DequeSet;

/// A session's pending writes and flushes, identified by their request numbers in arrival order.
#[derive(Debug, Default)]
pub struct Flushes {
    writes: DequeSet<u64>,
    flushes: VecDeque<(u64, u64)>,
}

impl Flushes {
    pub fn write_began(&mut self, number: u64) {
        self.writes.insert(number);
    }

    pub fn write_ended(&mut self, number: u64) {
        self.writes.remove(&number);
    }

    /// Queues a flush, which waits for all writes with a lower number.
    pub fn flush(&mut self, number: u64, tag: u64) {
        self.flushes.push_back((number, tag));
    }

    /// Removes the oldest flush and returns its tag, if all earlier writes are complete.
    pub fn take_complete(&mut self) -> Option<u64> {
        let &(number, tag) = self.flushes.front()?;
        if self.writes.first().is_some_and(|first| first < number) {
            return None;
        }
        self.flushes.pop_front();
        Some(tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_waits_for_earlier_writes_only() {
        let mut f = Flushes::default();
        f.write_began(1);
        f.flush(2, 20);
        f.write_began(3);
        assert_eq!(f.take_complete(), None);
        f.write_ended(1);
        assert_eq!(f.take_complete(), Some(20));
        f.flush(4, 40);
        assert_eq!(f.take_complete(), None);
        f.write_ended(3);
        assert_eq!(f.take_complete(), Some(40));
    }
}
