//! Counts, by name, the running tasks of a shutdown scope and its descendants.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The running Tokio tasks of one shutdown scope. Scopes are nested, and a task is also counted in every enclosing
/// scope.
#[derive(Debug)]
pub(super) struct Registry {
    parent: Option<Arc<Registry>>,
    running: Mutex<BTreeMap<&'static str, usize>>,
    total: watch::Sender<usize>,
}

/// A guard that counts a task as running until it is dropped, which also happens if the runtime drops the unfinished
/// task.
#[derive(Debug)]
pub(super) struct TaskGuard {
    tasks: Arc<Registry>,
    name: &'static str,
}

// === impl Registry ===

impl Registry {
    pub(super) fn root() -> Self {
        Self { parent: None, running: Mutex::default(), total: watch::Sender::new(0) }
    }

    pub(super) fn child_of(above: &Arc<Self>) -> Self {
        Self { parent: Some(Arc::clone(above)), ..Self::root() }
    }

    pub(super) fn register(self: &Arc<Self>, name: &'static str) -> TaskGuard {
        self.for_self_and_ancestors(|scope| {
            *scope.running.lock().entry(name).or_default() += 1;
            scope.total.send_modify(|total| *total += 1);
        });
        TaskGuard { tasks: Arc::clone(self), name }
    }

    /// Waits until no task is running. The count is read under the watch channel's lock, so no update is missed.
    pub(super) async fn wait_until_empty(&self) {
        let mut total = self.total.subscribe();
        total.wait_for(|total| *total == 0).await.expect("self owns the sender");
    }

    pub(super) fn names(&self) -> Vec<String> {
        let name = |(name, &count): (&&str, &usize)| match count {
            1 => (*name).to_owned(),
            count => format!("{name} ({count})"),
        };
        self.running.lock().iter().map(name).collect()
    }

    fn for_self_and_ancestors(&self, mut change: impl FnMut(&Self)) {
        let mut scope = Some(self);
        while let Some(current) = scope {
            change(current);
            scope = current.parent.as_deref();
        }
    }

    fn deregister(&self, name: &'static str) {
        let mut running = self.running.lock();
        match running.get_mut(name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                running.remove(name);
            }
        }
    }
}

// === impl TaskGuard ===

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.tasks.for_self_and_ancestors(|scope| {
            scope.deregister(self.name);
            scope.total.send_modify(|total| *total -= 1);
        });
    }
}
