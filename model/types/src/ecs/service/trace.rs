//! The trace of a change to a service, which the tasks that carry out the change join
//! (docs/design/logs-metrics-and-traces.md).

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Service;
use crate::core::time::Timestamp;

/// The feature level from which `apply` stores traces.
pub const LEVEL: u32 = 32;

/// A service that never settles, as in a crash loop, stops adding to its trace after this time.
pub const LONGEST: Duration = Duration::from_secs(24 * 3600);

/// Exists from a sampled call until the service is steady or its deployment has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// The W3C trace context of the call.
    pub parent: Arc<str>,
    pub began_at: Timestamp,
    /// Since when tasks have not fitted on any host.
    pub waiting_since: Option<Timestamp>,
}

// === impl Service ===

impl Service {
    /// Returns the trace that the service's new tasks join.
    pub fn trace(&self, now: Timestamp) -> Option<&Trace> {
        self.primary()?.trace.as_deref().filter(|trace| now.since(trace.began_at) < LONGEST)
    }

    pub fn take_trace(&mut self) -> Option<Box<Trace>> {
        self.deployments.iter_mut().find_map(|deployment| deployment.trace.take())
    }
}
