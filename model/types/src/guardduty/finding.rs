//! A finding, and what counts as a repeat of it. It has copies of what it says about its task, which it outlives.

use berth_proto::agent::v1::Detection;
use serde::{Deserialize, Serialize};

use super::limits::AFFECTED_TASKS;
use crate::core::id::{ClusterName, Family, InstanceId, ServiceName, TaskDefinitionKey, TaskId};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The key in a detection's context for the mount point of its script. The scripts of a volume count as one program,
/// because an application may write any number of them, as a Git server does with hooks.
pub const SCRIPT_VOLUME: &str = "scriptVolume";
/// Below this feature level the key must stay out of the log, because older controllers would count the scripts apart.
pub const SCRIPT_VOLUME_LEVEL: u32 = 26;

/// The occurrences of one behaviour in one workload, with the details of the latest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub id: String,
    pub cluster: ClusterName,
    pub service: Option<ServiceName>,
    /// `None` in a sample, and if the state did not have the task that the agent named.
    pub task: Option<TaskId>,
    pub details: Option<TaskDetails>,
    /// The tasks in which it occurred most recently.
    pub tasks: Vec<TaskId>,
    /// [`InstanceId::UNPLACED`] in a sample.
    pub instance: InstanceId,
    pub host: String,
    /// The agent's report, with bounded and printable text.
    pub detection: Wire<Detection>,
    pub severity: u8,
    pub count: u64,
    pub first_seen_at: Timestamp,
    pub last_seen_at: Timestamp,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// When its last event was sent.
    pub sent_at: Timestamp,
    pub has_unsent_repeats: bool,
    pub is_archived: bool,
    /// Whether it counts all programs beyond the limit on similar findings.
    pub is_overflow: bool,
    /// The filter that suppressed it.
    pub filter: Option<String>,
    pub feedback: Option<String>,
}

/// What the state knew about the task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TaskDetails {
    pub definition: TaskDefinitionKey,
    pub started_by: Option<String>,
    pub is_fargate: bool,
    pub created_at: Timestamp,
    pub started_at: Option<Timestamp>,
}

/// The unit among which the room for findings is shared. A task's group would not do, because callers choose it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload<'a> {
    Service(&'a ClusterName, &'a ServiceName),
    Family(&'a ClusterName, &'a Family),
    /// The unknown tasks of a host, or the samples.
    Host(InstanceId),
}

// === impl Finding ===

impl Finding {
    /// Returns a first occurrence that belongs to no task or host yet.
    pub fn new(id: u128, cluster: ClusterName, detection: Detection, severity: u8, now: Timestamp) -> Self {
        Self {
            id: format!("{id:032x}"),
            cluster,
            service: None,
            task: None,
            details: None,
            tasks: Vec::new(),
            instance: InstanceId::UNPLACED,
            host: String::new(),
            detection: Wire::new(detection),
            severity,
            count: 1,
            first_seen_at: now,
            last_seen_at: now,
            created_at: now,
            updated_at: now,
            sent_at: now,
            has_unsent_repeats: false,
            is_archived: false,
            is_overflow: false,
            filter: None,
            feedback: None,
        }
    }

    pub fn is_sample(&self) -> bool {
        self.instance == InstanceId::UNPLACED
    }

    pub fn workload(&self) -> Workload<'_> {
        match (&self.service, &self.details) {
            (Some(service), _) => Workload::Service(&self.cluster, service),
            (None, Some(details)) => Workload::Family(&self.cluster, &details.definition.family),
            (None, None) => Workload::Host(self.instance),
        }
    }

    /// Returns whether two findings differ at most in the program and the person. A suppressed occurrence is never
    /// similar to an unsuppressed one, so that neither can hide in the other's finding.
    pub fn is_similar(&self, other: &Self) -> bool {
        (self.severity, self.filter.is_some()) == (other.severity, other.filter.is_some())
            && self.workload() == other.workload()
            && self.detection.finding_type == other.detection.finding_type
            && (self.task.is_none() || self.detection.container == other.detection.container)
    }

    /// Returns what distinguishes similar findings: the program, its script or library, and the person.
    pub fn actor(&self) -> [Option<&String>; 4] {
        let Detection { process, context, principal, .. } = &*self.detection;
        let program = process.as_ref().map(|process| &process.executable_path);
        [
            program,
            context.get(SCRIPT_VOLUME).or_else(|| context.get("scriptPath")),
            context.get("libraryPath"),
            Some(principal),
        ]
    }

    /// Returns this finding after a further occurrence.
    pub fn repeated(&self, occurrence: &Self) -> Self {
        let earlier = self.tasks.iter().copied().filter(|task| Some(*task) != occurrence.task);
        Self {
            id: self.id.clone(),
            tasks: occurrence.task.into_iter().chain(earlier).take(AFFECTED_TASKS).collect(),
            count: self.count.saturating_add(occurrence.count),
            first_seen_at: self.first_seen_at.min(occurrence.first_seen_at),
            last_seen_at: self.last_seen_at.max(occurrence.last_seen_at),
            created_at: self.created_at,
            sent_at: self.sent_at,
            has_unsent_repeats: occurrence.filter.is_none(),
            is_archived: self.is_archived,
            is_overflow: self.is_overflow,
            feedback: self.feedback.clone(),
            ..occurrence.clone()
        }
    }
}
