//! Finds builds and sessions by their ids. A client starts its calls together, so a search may arrive before its object.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::limits::ARRIVAL_WAIT;

pub(crate) struct Register<T>(watch::Sender<BTreeMap<String, T>>);

/// Keeps a value in its register until it is dropped.
pub(crate) struct Entry<'a, T>(&'a Register<T>, String);

impl<T> Default for Register<T> {
    fn default() -> Self {
        Self(watch::Sender::default())
    }
}

impl<T: Clone> Register<T> {
    /// Adds a value, unless its id is in use.
    pub(crate) fn add(&self, id: &str, value: T) -> Option<Entry<'_, T>> {
        let is_added = self.0.send_if_modified(|all| {
            !all.contains_key(id) && all.insert(id.to_owned(), value).is_none()
        });
        is_added.then(|| Entry(self, id.to_owned()))
    }

    pub(crate) async fn find(&self, id: &str) -> Option<T> {
        let mut all = self.0.subscribe();
        let found = tokio::time::timeout(ARRIVAL_WAIT, all.wait_for(|all| all.contains_key(id)));
        found.await.ok()?.ok()?.get(id).cloned()
    }
}

impl<T> Drop for Entry<'_, T> {
    fn drop(&mut self) {
        self.0.0.send_modify(|all| drop(all.remove(&self.1)));
    }
}
