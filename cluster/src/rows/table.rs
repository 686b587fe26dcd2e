//! A map that records which of its entries may have changed.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

/// A map whose entries are stored as rows. Each mutable access records its key, so no change can miss the log.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Table<K: Ord, V> {
    entries: BTreeMap<K, V>,
    #[serde(skip, default = "BTreeSet::new")]
    changed: BTreeSet<K>,
}

impl<K: Ord + Clone, V> Table<K, V> {
    /// Returns a value, and records its key.
    pub fn get_mut<Q: Ord + ToOwned<Owned = K> + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let value = self.entries.get_mut(key)?;
        if !self.changed.contains(key) {
            self.changed.insert(key.to_owned());
        }
        Some(value)
    }

    /// Returns the entry of a key, and records the key.
    pub fn entry(&mut self, key: K) -> btree_map::Entry<'_, K, V> {
        self.changed.insert(key.clone());
        self.entries.entry(key)
    }

    /// Adds or replaces a value. Returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.changed.insert(key.clone());
        self.entries.insert(key, value)
    }

    /// Removes a value, and returns it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.entries.remove_entry(key)?;
        self.changed.insert(key);
        Some(value)
    }

    /// Removes the entries that `keep` rejects.
    pub fn retain(&mut self, keep: impl Fn(&K, &V) -> bool) {
        self.entries.retain(|key, value| {
            let is_kept = keep(key, value);
            self.changed.extend((!is_kept).then(|| key.clone()));
            is_kept
        });
    }

    /// Returns the entries that `select` accepts, and records their keys.
    pub fn select_mut(
        &mut self,
        select: impl Fn(&V) -> bool,
    ) -> impl Iterator<Item = (&K, &mut V)> {
        let selected = self
            .entries
            .iter_mut()
            .filter(move |(_, value)| select(value));
        selected.inspect(|(key, _)| _ = self.changed.insert((*key).clone()))
    }

    /// Returns all values, and records their keys.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.select_mut(|_| true).map(|(_, value)| value)
    }

    pub(super) fn changed_count(&self) -> usize {
        self.changed.len()
    }

    /// Visits the entries that were recorded since the last call, or all entries. `None` stands for a removed one.
    pub(super) fn take_changes(&mut self, all: bool, mut visit: impl FnMut(K, Option<&mut V>)) {
        let mut keys = std::mem::take(&mut self.changed);
        keys.extend(self.entries.keys().take_while(|_| all).cloned());
        for key in keys {
            let value = self.entries.get_mut(&key);
            visit(key, value);
        }
    }

    /// Returns the map for entries that come from rows, and need not be written again.
    pub(super) fn unrecorded(&mut self) -> &mut BTreeMap<K, V> {
        &mut self.entries
    }

    /// Adds, replaces or removes an entry that comes from a row. Returns the previous value.
    pub(super) fn load(&mut self, key: K, value: Option<V>) -> Option<V> {
        match value {
            Some(value) => self.entries.insert(key, value),
            None => self.entries.remove(&key),
        }
    }
}

impl<K: Ord, V> Deref for Table<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &BTreeMap<K, V> {
        &self.entries
    }
}

impl<K: Ord, V> Default for Table<K, V> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            changed: BTreeSet::new(),
        }
    }
}

impl<K: Ord, V: PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entries.fmt(f)
    }
}

impl<K: Ord + Clone, V> Extend<(K, V)> for Table<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a Table<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = btree_map::Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.iter()
    }
}
