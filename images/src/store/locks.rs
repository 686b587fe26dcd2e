//! One lock per key: concurrent pulls of the same layer wait for each other, pulls of different layers do not.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Locks by key. They are created on demand, and removed after their last use.
#[derive(Debug, Default)]
pub(crate) struct KeyedLocks<M>(Mutex<BTreeMap<String, Weak<M>>>);

impl<M: Default> KeyedLocks<M> {
    /// Returns the lock for a key.
    pub(crate) fn get(&self, key: &str) -> Arc<M> {
        let mut locks = locked(&self.0);
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(key).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(M::default());
        locks.insert(key.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

/// Locks a mutex even if a thread panicked while holding it. This is safe for all uses in the store: their values
/// are replaced as a whole, or the mutex protects no value.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
