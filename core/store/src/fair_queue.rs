//! A queue in which flows take turns, so that each gets the same number of bytes.
//!
//! This is start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996). A flow that was idle goes before all flows
//! that have just had their turn, but it saves no credit while it is idle. The items of one flow keep their order.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

/// A queue of items `T` that belong to flows `F`.
#[derive(Debug)]
pub(crate) struct FairQueue<F, T> {
    /// The items of each flow, with their costs in bytes. A flow without items stays until its next turn.
    flows: BTreeMap<F, VecDeque<(u64, T)>>,
    /// Each flow with the virtual time of its next turn.
    turns: BTreeSet<(u64, F)>,
    /// The virtual time of the last turn.
    clock: u64,
    len: usize,
}

impl<F, T> Default for FairQueue<F, T> {
    fn default() -> Self {
        Self { flows: BTreeMap::new(), turns: BTreeSet::new(), clock: 0, len: 0 }
    }
}

impl<F: Copy + Ord, T> FairQueue<F, T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn push(&mut self, flow: F, cost: u64, item: T) {
        let items = self.flows.entry(flow).or_insert_with(|| {
            self.turns.insert((self.clock, flow));
            VecDeque::new()
        });
        items.push_back((cost, item));
        self.len += 1;
    }

    /// Removes the first item of the flow whose turn it is, unless it costs more than `most`.
    pub(crate) fn pop_within(&mut self, most: u64) -> Option<T> {
        while self.len > 0 {
            let (start, flow) = *self.turns.first()?;
            let items = self.flows.get_mut(&flow)?;
            if items.is_empty() {
                self.turns.pop_first();
                self.flows.remove(&flow);
                continue;
            }

            let (cost, item) = items.pop_front_if(|(cost, _)| *cost <= most)?;
            self.turns.pop_first();
            self.turns.insert((start + cost, flow));
            self.clock = start;
            self.len -= 1;
            return Some(item);
        }
        None
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        self.pop_within(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;

    fn popped(queue: &mut FairQueue<char, char>, count: usize) -> String {
        (0..count).filter_map(|_| queue.pop()).collect()
    }

    #[test]
    fn flows_get_equal_bytes_and_a_new_one_goes_first() {
        let mut queue = FairQueue::default();
        for _ in 0..100 {
            queue.push('a', 1, 'a');
            queue.push('b', 3, 'b');
        }
        assert_eq!(popped(&mut queue, 10), "abaaabaaab");

        queue.push('q', 1, 'q');
        assert_eq!(popped(&mut queue, 2), "qa");
    }

    #[test]
    fn a_flow_that_is_always_new_starves_nobody() {
        let mut queue = FairQueue::default();
        (0..10).for_each(|_| queue.push('b', 2, 'b'));

        let mut order = String::new();
        while order.len() < 8 {
            if !order.ends_with('b') {
                queue.push('a', 2, 'a');
            }
            order.extend(queue.pop());
        }
        assert_eq!(order, "abababab");
    }
}
