//! An ordered map and set for a few entries, or for entries that come and go roughly in the order of their keys.
//!
//! A lone request finds the processor's caches cold, so its cost is the amount of code that it runs. A sorted deque runs
//! far less code than a B-tree. A change in the middle moves entries, so use it only where their number is limited.

use alloc::collections::VecDeque;

/// Maximum capacity that an empty map keeps, because a host has several maps for each segment.
const IDLE_CAPACITY: usize = 16;

/// A map whose methods behave like those of a `BTreeMap`.
#[derive(Clone, Debug)]
pub struct DequeMap<K, V>(VecDeque<(K, V)>);

impl<K, V> Default for DequeMap<K, V> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<K: Ord, V> DequeMap<K, V> {
    pub fn len(&self) -> usize {
        self.0.len()
    }
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    pub fn contains_key(&self, key: &K) -> bool {
        self.position(key).is_ok()
    }
    pub fn get(&self, key: &K) -> Option<&V> {
        self.position(key).ok().map(|at| &self.0[at].1)
    }
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.position(key).ok().map(|at| &mut self.0[at].1)
    }

    pub fn insert(&mut self, key: K, value: V) {
        match self.position(&key) {
            Ok(at) => self.0[at].1 = value,
            Err(at) if at == self.0.len() => self.0.push_back((key, value)),
            Err(at) => self.0.insert(at, (key, value)),
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.position(key).ok()?;
        if at == 0 { self.pop_first() } else { self.0.remove(at) }.map(|(_, value)| value)
    }
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        let first = self.0.pop_front();
        if self.0.capacity() > IDLE_CAPACITY && self.0.is_empty() {
            self.0 = VecDeque::new();
        }
        first
    }
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        self.0.retain_mut(|(key, value)| keeps(key, value));
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + Clone {
        self.0.iter().map(|(key, value)| (key, value))
    }
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.0.iter_mut().map(|(key, value)| (&*key, value))
    }
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }
    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.0.into_iter().map(|(_, value)| value)
    }

    /// Returns the position that the key has, or would have.
    #[inline]
    fn position(&self, key: &K) -> Result<usize, usize> {
        match self.0.front() {
            None => Err(0),
            Some((first, _)) if first == key => Ok(0),
            Some(_) => self.search(key),
        }
    }

    #[inline(never)]
    fn search(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.cmp(key))
    }
}

/// A set whose methods behave like those of a `BTreeSet`.
#[derive(Clone, Debug)]
pub struct DequeSet<K>(DequeMap<K, ()>);

impl<K> Default for DequeSet<K> {
    fn default() -> Self {
        Self(DequeMap::default())
    }
}

impl<K: Ord> DequeSet<K> {
    pub fn len(&self) -> usize {
        self.0.len()
    }
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    pub fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }
    pub fn first(&self) -> Option<K>
    where
        K: Copy,
    {
        self.iter().next().copied()
    }
    pub fn insert(&mut self, key: K) {
        self.0.insert(key, ());
    }
    pub fn remove(&mut self, key: &K) {
        self.0.remove(key);
    }
    pub fn pop_first(&mut self) -> Option<K> {
        self.0.pop_first().map(|(key, ())| key)
    }
    pub fn retain(&mut self, mut keeps: impl FnMut(&K) -> bool) {
        self.0.retain(|key, ()| keeps(key));
    }
    pub fn iter(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;

    #[test]
    fn it_agrees_with_a_tree_and_frees_its_memory_when_it_is_empty() {
        let mut map = DequeMap::default();
        let mut tree = BTreeMap::new();
        for step in 0..2000_u32 {
            let key = step * step % 101;
            match step % 7 {
                0 => assert_eq!(map.pop_first(), tree.pop_first()),
                1 | 2 => assert_eq!(map.remove(&key), tree.remove(&key)),
                _ => {
                    map.insert(key, step);
                    tree.insert(key, step);
                }
            }
            assert_eq!(map.get(&(step % 101)), tree.get(&(step % 101)));
            assert!(map.iter().eq(&tree));
        }
        assert!(map.0.capacity() > IDLE_CAPACITY);
        tree.keys().rev().for_each(|key| _ = map.remove(key));
        assert_eq!(map.0.capacity(), 0);
    }
}
