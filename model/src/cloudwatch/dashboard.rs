//! Dashboards. Berth stores them for the tools that create them, and does not draw them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Tables;
use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::time::Timestamp;

/// A dashboard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dashboard {
    /// Unique in the region.
    pub name: String,
    /// JSON, as it was given.
    pub body: String,
    /// When the body was last put.
    pub updated_at: Timestamp,
    /// Tags by their keys.
    pub tags: BTreeMap<String, String>,
    /// Counts its changes, from 1.
    pub generation: Generation,
}

/// The ARN of a dashboard, which has no region.
pub fn arn(name: &str, scope: &Scope) -> String {
    format!("arn:{}:cloudwatch::{}:dashboard/{name}", scope.partition, scope.account)
}

// === impl Tables ===

impl Tables {
    /// Every dashboard, by name.
    pub fn dashboards(&self) -> impl Iterator<Item = &Dashboard> {
        self.dashboards.values().map(AsRef::as_ref)
    }

    /// A dashboard by its name.
    pub fn dashboard(&self, name: &str) -> Option<&Dashboard> {
        self.dashboards.get(name).map(AsRef::as_ref)
    }
}
