//! The secret values that an in-process caller, such as a stack, may put into any field of its requests.
//!
//! Such calls run in the caller's tokio task, so a task-local variable reaches the audit trail and the handlers, and no
//! outside client can set it.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::core::mask::Mask;

#[derive(Clone, Default)]
pub(crate) struct CallerSecrets {
    pub(crate) mask: Mask,
    /// Whole values, also those that are too short to mask. If one came from dynamic references, it maps to its
    /// unresolved text.
    values: BTreeMap<String, Option<String>>,
}

tokio::task_local! {
    static CURRENT: Arc<CallerSecrets>;
}

// === impl CallerSecrets ===

impl CallerSecrets {
    /// Returns the secrets of the call that the current tokio task serves.
    pub(crate) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok().filter(|secrets| !secrets.values.is_empty())
    }

    pub(crate) async fn scope<T>(self: Arc<Self>, call: impl Future<Output = T>) -> T {
        CURRENT.scope(self, call).await
    }

    pub(crate) fn add(&mut self, value: &str, unresolved: Option<String>) {
        if !value.is_empty() {
            self.mask.add(value);
            let known = self.values.entry(value.to_owned()).or_default();
            *known = known.take().or(unresolved);
        }
    }

    /// Returns whether `text` is a secret or contains one.
    pub(crate) fn are_in(&self, text: &str) -> bool {
        self.values.contains_key(text) || self.mask.matches(text)
    }

    /// Returns the text with dynamic references that resolved to `value`.
    pub(crate) fn unresolved(&self, value: &str) -> Option<String> {
        self.values.get(value)?.clone()
    }
}
