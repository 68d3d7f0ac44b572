//! The names of the chaos test's checks, and the error for a failed check. Any other error means that the test run
//! itself failed.

use std::fmt;
use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Writes,
    Rows,
    Linearizability,
    Volume,
    Address,
    Leaks,
    Recovery,
    Crash,
    Backups,
    Monitoring,
    Disruption,
    FalseCalm,
}

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub(crate) check: Check,
    pub(crate) details: String,
}

/// The first violation that a background check found.
#[derive(Clone, Debug, Default)]
pub(crate) struct Alarm(Arc<Mutex<Option<Violation>>>);

// === impl Check ===

impl Check {
    pub(crate) fn violated(self, details: impl fmt::Display) -> Violation {
        Violation { check: self, details: format!("{details:#}") }
    }
}

// === impl Violation ===

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "violation of {:?}: {}", self.check, self.details)
    }
}

impl std::error::Error for Violation {}

// === impl Alarm ===

impl Alarm {
    pub(crate) fn raise(&self, violation: Violation) {
        self.0.lock().get_or_insert(violation);
    }

    /// Returns the recorded violation as an error, and clears it.
    pub(crate) fn check(&self) -> Result<()> {
        self.0.lock().take().map_or(Ok(()), |violation| Err(violation.into()))
    }
}
