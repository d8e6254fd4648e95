//! An ordered map for the state of segments, in which a lookup takes the same time at any size.
//!
//! A request looks its segment up dozens of times, and a search in a large tree misses the processor's cache at each
//! level. A table of hints therefore remembers where each key was last found. A hint is always checked, and the tree
//! answers if it is wrong. Hashes thus affect only the speed, never a result or an order.

use alloc::{boxed::Box, collections::BTreeMap, vec, vec::Vec};
use core::cell::Cell;
use core::hash::{Hash, Hasher};
use core::ops::{Index, RangeBounds};

/// Minimum number of hints for each entry, so that few keys share a hint.
const HINTS_PER_ENTRY: usize = 4;

/// A map that behaves like a `BTreeMap`, except for the order of [`HintedMap::iter_mut`].
#[derive(Debug)]
pub struct HintedMap<K, V> {
    entries: Vec<(K, Box<V>)>,
    /// The position of each key in `entries`.
    positions: BTreeMap<K, usize>,
    /// Likely positions by the hash of the key. The length is a power of two.
    hints: Vec<Cell<u32>>,
}

impl<K, V> Default for HintedMap<K, V> {
    fn default() -> Self {
        Self { entries: Vec::new(), positions: BTreeMap::new(), hints: vec![Cell::new(0)] }
    }
}

impl<K: Copy + Ord + Hash, V> HintedMap<K, V> {
    pub fn len(&self) -> usize {
        self.entries.len()
    }
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
    pub fn contains_key(&self, key: &K) -> bool {
        self.position(key).is_some()
    }
    pub fn get(&self, key: &K) -> Option<&V> {
        self.position(key).map(|at| &*self.entries[at].1)
    }
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.position(key).map(|at| &mut *self.entries[at].1)
    }

    /// Returns the key's value, and inserts the default first if there is none.
    pub fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        let at = self.position(&key).unwrap_or_else(|| self.push(key, V::default()));
        &mut self.entries[at].1
    }

    pub fn insert(&mut self, key: K, value: V) {
        match self.get_mut(&key) {
            Some(old) => *old = value,
            None => _ = self.push(key, value),
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.positions.remove(key)?;
        let (_, value) = self.entries.swap_remove(at);
        if let Some((moved, _)) = self.entries.get(at) {
            self.positions.insert(*moved, at);
        }
        Some(*value)
    }

    pub fn range(&self, range: impl RangeBounds<K>) -> impl Iterator<Item = (&K, &V)> {
        self.positions.range(range).map(|(key, at)| (key, &*self.entries[*at].1))
    }
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.range(..)
    }
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.positions.keys()
    }
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
    /// Returns the entries in an order that depends only on the sequence of insertions and removals.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.entries.iter_mut().map(|(key, value)| (&*key, &mut **value))
    }

    fn hint(&self, key: &K) -> &Cell<u32> {
        let mut hasher = WordHasher(0);
        key.hash(&mut hasher);
        &self.hints[hasher.finish() as usize & (self.hints.len() - 1)]
    }

    fn position(&self, key: &K) -> Option<usize> {
        let hint = self.hint(key);
        let likely = hint.get() as usize;
        if self.entries.get(likely).is_some_and(|(found, _)| found == key) {
            return Some(likely);
        }
        self.positions.get(key).copied().inspect(|at| hint.set(*at as u32))
    }

    /// Adds a new key and returns its position.
    fn push(&mut self, key: K, value: V) -> usize {
        let at = self.entries.len();
        self.entries.push((key, Box::new(value)));
        self.positions.insert(key, at);
        let wanted = (self.entries.len() * HINTS_PER_ENTRY).next_power_of_two();
        self.hints.resize(wanted.max(self.hints.len()), Cell::new(0));
        at
    }
}

impl<K: Copy + Ord + Hash, V> Index<&K> for HintedMap<K, V> {
    type Output = V;
    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the caller knows that the key is in the map")
    }
}

impl<K: Copy + Ord + Hash, V> FromIterator<(K, V)> for HintedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        entries.into_iter().for_each(|(key, value)| map.insert(key, value));
        map
    }
}

/// A multiplicative hash for keys that consist of a few integers.
struct WordHasher(u64);

impl Hasher for WordHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.0 = (self.0 ^ u64::from_le_bytes(word)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            self.0 ^= self.0 >> 32;
        }
    }
    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Rng;
    use holdfast_types::{SegmentId, SegmentKey, VolumeId};

    #[test]
    fn the_map_answers_like_a_tree() {
        let mut map = HintedMap::default();
        let mut tree = BTreeMap::new();
        let mut rng = Rng(1);
        for step in 0..10_000 {
            let key = rng.below(100);
            match rng.below(4) {
                0 => assert_eq!(map.remove(&key), tree.remove(&key)),
                1 => assert_eq!(map.get(&key), tree.get(&key)),
                2 => assert_eq!(map.get_or_default(key), tree.entry(key).or_default()),
                _ => {
                    map.insert(key, step);
                    tree.insert(key, step);
                }
            }
            assert!(map.iter().eq(&tree) && map.len() == tree.len());
        }
    }

    #[test]
    fn most_of_7000_segments_are_found_without_a_search() {
        for per_volume in [1, 32, 7000] {
            let id = |n: u32| SegmentId { volume: VolumeId((n / per_volume).into()), index: n % per_volume };
            let map: HintedMap<_, _> =
                (0..7000).map(|n| (SegmentKey { segment: id(n), ..SegmentKey::default() }, n)).collect();
            assert!(map.keys().all(|key| map.contains_key(key)));
            let hinted = map.iter().filter(|(key, n)| map.hint(key).get() == **n).count();
            assert!(hinted > 6000, "{hinted} with {per_volume} segments in each volume");
        }
    }
}
