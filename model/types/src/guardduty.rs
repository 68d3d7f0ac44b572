//! GuardDuty Runtime Monitoring: a region's detector, its findings and filters, and the state of each host's sensor.
//!
//! Everything belongs to the detector, and is deleted with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::guardduty::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::detector::{Detector, Settings};
use self::finding::Finding;
use crate::core::arn::Scope;
use crate::core::error::{ApiError, Exception};
use crate::core::id::{Generation, InstanceId, TaskId};
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod criteria;
pub mod detector;
pub mod finding;
pub mod finding_type;
pub mod limits;

/// The feature level that introduced GuardDuty.
pub const LEVEL: u32 = 23;

pub type Tags = BTreeMap<String, String>;

/// The GuardDuty resources of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    pub detector: Option<Arc<Detector>>,
    /// By name.
    pub filters: NameMap<Arc<Filter>>,
    /// By id.
    pub findings: NameMap<Arc<Finding>>,
    pub sensors: OrdMap<InstanceId, Arc<Sensor>>,
    /// The ARNs of the clusters and instances whose last coverage event was Unhealthy, with its time.
    pub gaps: NameMap<Timestamp>,
}

/// Saved criteria, which can suppress findings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Filter {
    pub name: String,
    pub description: Option<String>,
    /// Whether the action is ARCHIVE.
    pub archives: bool,
    pub rank: i32,
    pub criteria: Wire<pb::FindingCriteria>,
    pub tags: Tags,
    pub client_token: Option<String>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub version: Generation,
}

/// What a container instance's agent has reported.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sensor {
    /// `None` while the sensor is off or starting.
    pub status: Option<SensorStatus>,
    pub changed_at: Timestamp,
    /// The stream and the sequence number of the last recorded batch of detections.
    pub last_batch: Option<(u64, u64)>,
}

/// The state of a sensor that should be running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SensorStatus {
    /// Why it is not running, as a sentence.
    pub failure: Option<String>,
    pub lost_events: u64,
    pub sandboxed: Vec<TaskId>,
}

/// A change to the detector with this id, or to what belongs to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    pub detector: String,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    CreateDetector(Detector),
    UpdateDetector(Settings),
    DeleteDetector,
    /// Stores the next version of a filter. An existing filter keeps its tags.
    PutFilter(Filter),
    DeleteFilter(String),
    /// Changes the tags of a filter, or else of the detector.
    Tag {
        filter: Option<String>,
        put: Tags,
        remove: Vec<String>,
    },
    SetArchived(Vec<String>, bool),
    SetFeedback(Vec<String>, String),
    AddSamples(Vec<Finding>),
    /// Records a sensor's status and, unless `batch` is a duplicate, its detections.
    Report {
        instance: InstanceId,
        status: Option<SensorStatus>,
        batch: Option<(u64, u64)>,
        occurrences: Vec<Finding>,
    },
    /// Sends an event for each of these findings that has repeated since its last event.
    Publish(Vec<String>),
    /// Deletes the findings that were last updated before this time, and the sensors of deleted instances.
    Expire(Timestamp),
    SetCoverage(Vec<CoverageChange>),
}

/// The start or the end of a gap in coverage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CoverageChange {
    pub arn: String,
    pub is_healthy: bool,
    /// The event's `detail`. There is no event for a resource that is gone or no longer monitored.
    pub detail: Option<String>,
}

/// Returns the ARN of a detector. The ARNs of its filters and findings start with it.
pub fn detector_arn(scope: &Scope, id: &str) -> String {
    format!("arn:{}:guardduty:{}:{}:detector/{id}", scope.partition, scope.region, scope.account)
}

// === impl Tables ===

impl Tables {
    pub fn is_empty(&self) -> bool {
        self.detector.is_none()
    }

    /// Returns the detector if it has this id. Terraform recognises a deleted one by the error's text.
    pub fn detector(&self, id: &str) -> Result<&Detector, ApiError> {
        let text =
            "The request is rejected because the input detectorId is not owned by the current account.";
        let found = self.detector.as_deref().filter(|detector| detector.id == id);
        found.ok_or_else(|| ApiError::new(Exception::ResourceNotFound, text))
    }

    /// Returns a filter. Terraform recognises a deleted one by the error's text.
    pub fn filter(&self, name: &str) -> Result<&Filter, ApiError> {
        let text = "The request is rejected since no such resource found.";
        self.filters
            .get(name)
            .map(Arc::as_ref)
            .ok_or_else(|| ApiError::new(Exception::ResourceNotFound, text))
    }

    /// Returns the detector if Runtime Monitoring is enabled.
    pub fn monitoring(&self) -> Option<&Detector> {
        self.detector.as_deref().filter(|it| it.is_enabled && it.has(detector::RUNTIME_MONITORING))
    }

    pub fn findings(&self) -> impl Iterator<Item = &Arc<Finding>> {
        self.findings.values()
    }

    pub fn finding(&self, id: &str) -> Option<&Arc<Finding>> {
        self.findings.get(id)
    }

    pub fn sensor_status(&self, instance: InstanceId) -> Option<&SensorStatus> {
        self.sensors.get(&instance)?.status.as_ref()
    }

    pub fn has_batch(&self, instance: InstanceId, (stream, sequence): (u64, u64)) -> bool {
        let last = self.sensors.get(&instance).and_then(|sensor| sensor.last_batch);
        last.is_some_and(|last| last.0 == stream && last.1 >= sequence)
    }
}
