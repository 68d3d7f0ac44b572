//! Collects the results of a call's authorisation checks for the audit trail.

use std::sync::Arc;

use parking_lot::Mutex;

/// The authorisation checks of one call, which the audit middleware stores in the request's extensions. Clones share
/// the list.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallRecord(Arc<Mutex<Vec<RecordedCheck>>>);

/// An authorisation check. If it checked a role's permissions instead of the caller's, it also names that role.
pub(crate) type RecordedCheck = (Option<String>, ActionCheck);

/// One action on one resource, as evaluated by an authorisation check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ActionCheck {
    /// The action, such as `ecs:RunTask`.
    pub action: String,
    /// The ARN of the resource, or `*`.
    pub resource: String,
    pub verdict: Verdict,
    /// The reason why the action was not allowed. Empty if it was allowed.
    pub reason: String,
}

/// The decision about one action on one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    /// The call was rejected.
    Denied,
    /// The policies would deny the action, but it was allowed because the role is in audit mode.
    WouldDeny,
}

// === impl CallRecord ===

impl CallRecord {
    /// Adds a check of the caller's permissions.
    pub(crate) fn add_check(&self, check: ActionCheck) {
        self.0.lock().push((None, check));
    }

    /// Adds a check of a role that the call uses for a task, such as its execution role. `role` is a name or an ARN.
    pub(crate) fn add_role_check(&self, role: &str, check: ActionCheck) {
        self.0.lock().push((Some(role.to_owned()), check));
    }

    /// Removes and returns the permission checks that have been recorded for this call so far.
    pub(crate) fn take(&self) -> Vec<RecordedCheck> {
        std::mem::take(&mut *self.0.lock())
    }
}
