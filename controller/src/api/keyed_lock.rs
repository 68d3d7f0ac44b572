//! Per-key async locks. A lock exists only while a task holds it or waits for it.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A set of async locks, one for each key.
#[derive(Default)]
pub(crate) struct KeyedLock(Mutex<HashMap<String, Weak<Semaphore>>>);

// === impl KeyedLock ===

impl KeyedLock {
    /// Acquires the lock for `key`, waiting if it is held. Dropping the permit releases it.
    pub(crate) async fn lock(&self, key: String) -> OwnedSemaphorePermit {
        self.semaphore(key).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Acquires the lock for `key`, unless it is held.
    pub(crate) fn try_lock(&self, key: String) -> Option<OwnedSemaphorePermit> {
        self.semaphore(key).try_acquire_owned().ok()
    }

    fn semaphore(&self, key: String) -> Arc<Semaphore> {
        let mut locks = self.0.lock();
        locks.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = Arc::new(Semaphore::new(1));
            locks.insert(key, Arc::downgrade(&lock));
            lock
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn locks_are_per_key_and_removed_after_release() {
        let locks = KeyedLock::default();
        let held = locks.lock("a".to_owned()).await;
        assert!(locks.lock("a".to_owned()).now_or_never().is_none());
        assert!(locks.lock("b".to_owned()).now_or_never().is_some());
        drop(held);
        assert!(locks.lock("a".to_owned()).now_or_never().is_some());
        assert_eq!(locks.0.lock().len(), 1);
    }
}
