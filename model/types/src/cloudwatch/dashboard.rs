//! Dashboards. Berth stores them for the tools that create them, and does not render them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Tables;
use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::time::Timestamp;

/// A CloudWatch dashboard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dashboard {
    /// The name, which is unique in the region.
    pub name: String,
    /// The JSON body, as the caller submitted it.
    pub body: String,
    /// When the body was last written.
    pub updated_at: Timestamp,
    pub tags: BTreeMap<String, String>,
    /// Starts at 1 and is incremented by every update.
    pub generation: Generation,
}

/// Returns the ARN of a dashboard. The ARN contains no region.
pub fn arn(name: &str, scope: &Scope) -> String {
    format!("arn:{}:cloudwatch::{}:dashboard/{name}", scope.partition, scope.account)
}

// === impl Tables ===

impl Tables {
    /// Returns all dashboards, ordered by name.
    pub fn dashboards(&self) -> impl Iterator<Item = &Dashboard> {
        self.dashboards.values().map(AsRef::as_ref)
    }

    pub fn dashboard(&self, name: &str) -> Option<&Dashboard> {
        self.dashboards.get(name).map(AsRef::as_ref)
    }
}
