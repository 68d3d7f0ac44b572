//! A region's detector and its features.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Tags;
use crate::core::time::Timestamp;

/// The only feature that has an effect.
pub const RUNTIME_MONITORING: &str = "RUNTIME_MONITORING";

/// The cluster tag that includes (`true`) or excludes (`false`) a cluster.
pub const CLUSTER_TAG: &str = "GuardDutyManaged";

/// Berth has one sensor for all launch types, so either setting monitors every cluster that has no tag.
pub const AGENT_MANAGEMENT: [&str; 2] = ["ECS_FARGATE_AGENT_MANAGEMENT", "EC2_AGENT_MANAGEMENT"];

/// The values of `findingPublishingFrequency`, in minutes. The first is the default.
pub const FREQUENCIES: [(&str, u64); 3] = [("SIX_HOURS", 360), ("ONE_HOUR", 60), ("FIFTEEN_MINUTES", 15)];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Detector {
    pub id: String,
    pub is_enabled: bool,
    /// How often the repeats of a finding are sent to EventBridge.
    pub frequency_minutes: u64,
    /// By name. A feature that is absent is disabled.
    pub features: BTreeMap<String, Feature>,
    pub tags: Tags,
    pub client_token: Option<String>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Feature {
    pub is_enabled: bool,
    /// The additional configuration in the order of the request, which Terraform compares.
    pub parts: Vec<(String, bool)>,
    pub updated_at: Timestamp,
}

/// The settings that a request names. `apply` merges them, because Terraform updates features concurrently.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    pub is_enabled: Option<bool>,
    pub frequency_minutes: Option<u64>,
    pub features: BTreeMap<String, Feature>,
}

// === impl Detector ===

impl Detector {
    /// Returns whether a feature is enabled.
    pub fn has(&self, feature: &str) -> bool {
        self.features.get(feature).is_some_and(|feature| feature.is_enabled)
    }

    /// Returns whether automated agent management is enabled.
    pub fn manages_agents(&self) -> bool {
        let mut parts = self.features.get(RUNTIME_MONITORING).into_iter().flat_map(|feature| &feature.parts);
        parts.any(|(name, is_enabled)| *is_enabled && AGENT_MANAGEMENT.contains(&name.as_str()))
    }

    pub fn frequency(&self) -> Duration {
        Duration::from_secs(self.frequency_minutes * 60)
    }

    pub fn update(&mut self, settings: &Settings, now: Timestamp) {
        self.is_enabled = settings.is_enabled.unwrap_or(self.is_enabled);
        self.frequency_minutes = settings.frequency_minutes.unwrap_or(self.frequency_minutes);
        self.updated_at = now;
        for (name, given) in &settings.features {
            let mut feature = Feature { updated_at: now, ..given.clone() };
            let is_kept = |(name, is_enabled): &(String, bool)| {
                *is_enabled && given.parts.iter().all(|(other, _)| other != name)
            };
            feature
                .parts
                .extend(self.features.remove(name).unwrap_or_default().parts.into_iter().filter(is_kept));
            self.features.insert(name.clone(), feature);
        }
    }
}
