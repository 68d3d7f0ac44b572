//! Service revisions (snapshots of what a service should run) and service deployments (transitions from one revision to
//! the next).
//!
//! A `Deployment` and the service revision that it rolls out have the same id, which tasks carry as `startedBy`. A
//! service deployment that fails may roll back, and the rollback is part of the same service deployment.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use super::settings::HookAction;
use super::shifting::ShiftStrategy;
use super::trial::{BakePolicy, Trial};
use super::{Deployment, Service};
use crate::core::id::{DeploymentId, HookId, ServiceDeploymentId, TaskDefinitionKey, TaskId};
use crate::core::limits::SERVICE_DEPLOYMENTS;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

mod status;

/// A service's history of revisions and service deployments, including the current ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Records {
    /// The service revisions still in use by an entry of `deployments` or by a live deployment of the service.
    #[serde(default)]
    pub revisions: OrdMap<DeploymentId, Arc<ServiceRevision>>,
    /// The most recent [`SERVICE_DEPLOYMENTS`] service deployments, oldest first. Only the last one can be in progress.
    #[serde(default)]
    pub deployments: Vector<Arc<ServiceDeployment>>,
    /// Whether any task of the service has passed its image's HEALTHCHECK.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_passed_image_check: bool,
    /// Whether the priority was raised with a permission. One from before there was a ceiling was not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_priority_permitted: bool,
    /// Set by the first release that changes the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bake_policy: Option<BakePolicy>,
    /// The trial of the newest version, until that has passed it, or for a while after it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<Box<Trial>>,
    /// Read it with `Service::obstacle`, which leaves out that of an earlier deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Box<super::obstacle::Obstacle>>,
}

/// A snapshot of what a service should run. Only its image digests and target groups are filled in later, as they
/// become known.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceRevision {
    /// The revision's id, which is also that of the deployment that rolls it out.
    pub id: DeploymentId,
    pub task_definition: TaskDefinitionKey,
    pub created_at: Timestamp,
    /// The service's settings at this revision, such as its network configuration and load balancers.
    pub spec: Wire<pb::Service>,
    /// The image digest (`sha256:…`) of each container, pinned when the revision's first task started. Later tasks use
    /// the same digests even if a tag has moved.
    #[serde(default)]
    pub images: BTreeMap<String, String>,
    /// For each load balancer, the ARN of the target group assigned to this revision. The string is empty if the load
    /// balancer has only one target group. The list is empty until the groups are assigned, which happens before the
    /// first task starts.
    #[serde(default)]
    pub groups: Vec<String>,
}

/// An ECS service deployment: the transition from one service revision to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceDeployment {
    pub id: ServiceDeploymentId,
    pub status: ServiceDeploymentStatus,
    /// The explanation of `status`. Empty if there is none.
    pub status_reason: String,
    /// The revisions that had tasks when the service deployment began.
    pub sources: Vec<DeploymentId>,
    /// The revision being deployed.
    pub target: DeploymentId,
    /// The current lifecycle stage.
    pub stage: Stage,
    /// The lifecycle hook runs so far, in start order.
    pub hooks: Vec<HookRun>,
    /// The rollback, if one has started.
    pub rollback: Option<Rollback>,
    /// The kind of stop that a user requested, if any.
    #[serde(default)]
    pub stop_requested: Option<StopKind>,
    /// The number of failed tasks of the target revision, as counted by the circuit breaker.
    pub failures: u32,
    /// When a task of the target revision last failed.
    pub failed_at: Option<Timestamp>,
    /// The first task failure, which usually shows the cause.
    pub first_failure: Option<TaskFailure>,
    /// The number of failures at which the circuit breaker trips. `None` without a circuit breaker.
    pub threshold: Option<u32>,
    /// The service's deployment configuration at the time this service deployment began.
    pub configuration: Wire<pb::DeploymentConfiguration>,
    /// The start and end times of the deployment's phases.
    pub phases: Phases,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// When the service deployment ended. `None` while it is in progress.
    pub finished_at: Option<Timestamp>,
    /// The progress of the traffic shift.
    #[serde(default)]
    pub shift: TrafficShift,
}

/// The progress of a service deployment's traffic shift.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficShift {
    /// The traffic shifting strategy, or `None` for a rolling deployment. Fixed at the start: later configuration
    /// changes apply only to later deployments.
    pub strategy: Option<ShiftStrategy>,
    /// The revision that had all traffic when the deployment began.
    pub before: Option<DeploymentId>,
    /// The new revision's share of production traffic, in thousandths.
    pub share: u32,
    /// When the deployment entered its current stage.
    pub since: Option<Timestamp>,
}

/// The status of a service deployment. Source: ECS API, `ServiceDeployment.status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceDeploymentStatus {
    /// The deployment has not started.
    Pending,
    /// The deployment is rolling out its target revision.
    InProgress,
    /// A user has requested that the deployment stop.
    StopRequested,
    /// The deployment was stopped, failed without a rollback, or was superseded by another.
    Stopped,
    /// The target revision is deployed.
    Successful,
    /// A user has requested a rollback.
    RollbackRequested,
    /// The service is returning to an earlier revision.
    RollbackInProgress,
    /// The service has returned to an earlier revision.
    RollbackSuccessful,
    /// The service could not return to an earlier revision.
    RollbackFailed,
}

/// The lifecycle stages of a service deployment, in order. A rolling deployment uses only the stages that do not
/// involve traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// This stage runs only if more than one revision had tasks when the deployment began.
    ReconcileService,
    /// No task of the target revision has been started yet.
    PreScaleUp,
    /// The target revision's tasks are starting.
    ScaleUp,
    /// The target revision's tasks are running and healthy.
    PostScaleUp,
    /// Test traffic is shifting to the target revision.
    TestTrafficShift,
    /// Test traffic has shifted to the target revision.
    PostTestTrafficShift,
    /// The stage before each step of the production traffic shift.
    PreProductionTrafficShift,
    /// Production traffic is shifting to the target revision.
    ProductionTrafficShift,
    /// All production traffic has shifted to the target revision.
    PostProductionTrafficShift,
    /// Both revisions keep running for the bake time.
    BakeTime,
    /// The replaced tasks are being stopped.
    CleanUp,
}

/// One execution of a lifecycle hook, at one stage of one service deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookRun {
    pub id: HookId,
    /// The hook's index in `DeploymentSettings::hooks`.
    pub hook: u32,
    /// The deployment stage that waits for this hook.
    pub stage: Stage,
    /// The share of traffic already shifted when this run began, in thousandths. A hook runs once for each traffic
    /// step.
    #[serde(default)]
    pub share: u32,
    pub status: HookStatus,
    /// The explanation of `status`. Empty if there is none.
    pub reason: String,
    /// The id of the hook's task, if the hook runs a task.
    pub task: Option<TaskId>,
    pub began_at: Timestamp,
    /// When the run times out if it has not finished.
    pub expires_at: Timestamp,
    /// The action to take if the run times out.
    pub on_timeout: HookAction,
    /// The hook's `hookTargetArn`, as shown in API responses.
    pub target_arn: String,
}

/// The status of a lifecycle hook run. Source: ECS API, `DeploymentLifecycleHookStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HookStatus {
    /// The hook is waiting for a ContinueServiceDeployment call.
    AwaitingAction,
    /// The hook's webhook or task has not produced a result yet.
    InProgress,
    /// The hook succeeded, so the deployment may continue.
    Succeeded,
    /// The hook failed, so the deployment may not continue.
    Failed,
    /// The hook did not finish before its timeout.
    TimedOut,
}

/// The rollback of a service deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// The reason for the rollback.
    pub reason: String,
    pub started_at: Timestamp,
    /// The revision that the service is rolling back to.
    pub revision: DeploymentId,
    /// The number of tasks of `revision` that have failed since the rollback began.
    #[serde(default)]
    pub failures: u32,
}

/// The kind of stop requested for a service deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopKind {
    /// Ends the deployment and leaves all tasks as they are.
    Abort,
    /// Rolls the service back to the last successful revision.
    RollBack,
}

/// The record of a failed task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskFailure {
    pub task: TaskId,
    /// The failure reason, in ECS's wording.
    pub reason: String,
    /// The last lines that the task's container logged.
    pub last_log_lines: Vec<String>,
    /// When the task failed.
    pub at: Timestamp,
}

/// The start and end times of the phases of a service deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phases {
    /// The period in which the target revision's tasks pulled their images.
    pub pull: Option<Span>,
    /// The period in which the target revision's tasks started.
    pub start: Option<Span>,
    /// The period from the last task's start until the deployment succeeded.
    pub settle: Option<Span>,
    /// The period in which the replaced tasks stopped.
    pub drain: Option<Span>,
}

/// The time span of a deployment phase, from when its first task began the phase until its last task finished it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// When the first task began this phase of the deployment.
    pub from: Timestamp,
    /// When the last task finished this phase of the deployment.
    pub to: Timestamp,
}

/// The parameters for creating a service deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewRecord {
    pub id: ServiceDeploymentId,
    /// The initial image digests of the new revision, copied from the earlier revision that it redeploys, if any.
    #[serde(default)]
    pub images: BTreeMap<String, String>,
}

// === impl Records ===

impl Records {
    /// Returns the service deployment in progress, if any.
    pub fn current(&self) -> Option<&ServiceDeployment> {
        self.deployments.back().map(|last| &**last).filter(|last| !last.status.is_terminal())
    }

    /// Returns a mutable reference to the service deployment in progress, if any.
    pub fn current_mut(&mut self) -> Option<&mut ServiceDeployment> {
        let last = self.deployments.back_mut()?;
        if last.status.is_terminal() { None } else { Some(Arc::make_mut(last)) }
    }

    /// Returns the service deployment with this id.
    pub fn get(&self, id: ServiceDeploymentId) -> Option<&ServiceDeployment> {
        self.deployments.iter().rev().map(|deployment| &**deployment).find(|deployment| deployment.id == id)
    }

    /// Returns the most recent successfully deployed revision other than `other_than`.
    pub fn last_good(&self, other_than: DeploymentId) -> Option<&ServiceRevision> {
        let reached = self.deployments.iter().rev().filter_map(|deployment| deployment.reached());
        let known = reached.filter(|id| *id != other_than).find_map(|id| self.revisions.get(&id));
        known.map(|revision| &**revision)
    }

    /// Returns the default rollback target for the revision `of`: the last successful revision, or the previous
    /// revision if none has succeeded. One that was rolled back itself has failed, and is never the default.
    pub fn predecessor(&self, of: DeploymentId) -> Option<&ServiceRevision> {
        let before = || {
            let kept = self.deployments.iter().rev().filter(|deployment| deployment.rollback.is_none());
            let mut targets = kept.map(|deployment| deployment.target);
            let before = targets.find(|target| *target != of)?;
            self.revisions.get(&before).map(|revision| &**revision)
        };
        self.last_good(of).or_else(before)
    }

    /// Drops the oldest service deployments beyond the limit, and the revisions that nothing refers to any more.
    pub(crate) fn trim(&mut self, in_force: &[Deployment]) {
        while self.deployments.len() > SERVICE_DEPLOYMENTS {
            self.deployments.pop_front();
        }
        let recorded = self.deployments.iter().flat_map(|deployment| deployment.revisions());
        let used: std::collections::BTreeSet<DeploymentId> =
            recorded.chain(in_force.iter().map(|deployment| deployment.id)).collect();
        if self.revisions.len() > used.len() {
            let unused = self.revisions.keys().filter(|id| !used.contains(id)).copied();
            for id in unused.collect::<Vec<_>>() {
                self.revisions.remove(&id);
            }
        }
    }
}

// === impl Service ===

impl Service {
    /// Records the start of the service deployment `new`, which targets the primary deployment. Stops any service
    /// deployment in progress.
    pub fn begin_record(&mut self, new: &NewRecord, now: Timestamp) {
        let Some(target) = self.primary().cloned() else { return };
        if let Some(last) = self.records.current_mut() {
            let reason = "Another service deployment took its place.";
            last.end(ServiceDeploymentStatus::Stopped, reason, now);
        }
        let revision = ServiceRevision {
            id: target.id,
            task_definition: target.task_definition.clone(),
            created_at: now,
            spec: self.spec.clone(),
            images: new.images.clone(),
            groups: Vec::new(),
        };
        self.records.revisions.entry(target.id).or_insert_with(|| Arc::new(revision));
        // A service stored before revisions existed may have deployments without a revision.
        let is_known = |deployment: &&Deployment| self.records.revisions.contains_key(&deployment.id);
        let others = self.deployments.iter().filter(|deployment| deployment.id != target.id).filter(is_known);
        let breaker = self.settings.breaker.as_ref();
        let record = ServiceDeployment {
            id: new.id,
            status: ServiceDeploymentStatus::InProgress,
            status_reason: String::new(),
            sources: others.map(|deployment| deployment.id).collect(),
            target: target.id,
            stage: Stage::PreScaleUp,
            hooks: Vec::new(),
            rollback: None,
            stop_requested: None,
            failures: 0,
            failed_at: None,
            first_failure: None,
            threshold: breaker.map(|breaker| breaker.threshold.of(self.desired_count)),
            configuration: Wire::new(self.spec.deployment_configuration.clone().unwrap_or_default()),
            phases: Phases::default(),
            created_at: now,
            updated_at: now,
            finished_at: None,
            shift: TrafficShift { strategy: self.settings.shifting, ..TrafficShift::default() },
        };
        self.records.deployments.push_back(Arc::new(record));
        self.records.trim(&self.deployments);
    }
}

// === impl ServiceRevision ===

impl ServiceRevision {
    /// Iterates over the revision's load balancers, each with the ARN of the target group that holds the revision's
    /// tasks.
    pub fn balancers(&self) -> impl Iterator<Item = (&pb::LoadBalancer, &str)> {
        self.spec.load_balancers.iter().enumerate().map(|(at, balancer)| {
            let own = self.groups.get(at).map(String::as_str).filter(|group| !group.is_empty());
            (balancer, own.unwrap_or_else(|| balancer.target_group_arn()))
        })
    }
}

// === impl ServiceDeployment ===

impl ServiceDeployment {
    /// Returns whether the service deployment is still rolling out its target: it has neither ended nor begun a
    /// rollback.
    pub fn is_forward(&self) -> bool {
        !self.status.is_terminal() && self.rollback.is_none()
    }

    /// Returns the revision that was deployed successfully: the target, or the rollback's revision after a successful
    /// rollback.
    pub fn reached(&self) -> Option<DeploymentId> {
        match self.status {
            ServiceDeploymentStatus::Successful => Some(self.target),
            ServiceDeploymentStatus::RollbackSuccessful => {
                self.rollback.as_ref().map(|rollback| rollback.revision)
            }
            ServiceDeploymentStatus::Pending
            | ServiceDeploymentStatus::InProgress
            | ServiceDeploymentStatus::StopRequested
            | ServiceDeploymentStatus::Stopped
            | ServiceDeploymentStatus::RollbackRequested
            | ServiceDeploymentStatus::RollbackInProgress
            | ServiceDeploymentStatus::RollbackFailed => None,
        }
    }

    /// Iterates over all revisions that the service deployment refers to: its sources, its target and any rollback
    /// revision.
    pub fn revisions(&self) -> impl Iterator<Item = DeploymentId> {
        let back = self.rollback.as_ref().map(|rollback| rollback.revision);
        self.sources.iter().copied().chain([self.target]).chain(back)
    }

    /// Iterates over the lifecycle hook runs of `stage`.
    pub fn hooks_at(&self, stage: Stage) -> impl Iterator<Item = &HookRun> {
        self.hooks.iter().filter(move |run| run.stage == stage)
    }

    /// Returns the stage to report in the API. This is `ReconcileService` while a hook of that stage is running, since
    /// those hooks run first.
    pub fn shown_stage(&self) -> Stage {
        let reconciles = self.hooks_at(Stage::ReconcileService).any(|run| !run.status.is_terminal());
        if reconciles { Stage::ReconcileService } else { self.stage }
    }

    pub fn end(&mut self, status: ServiceDeploymentStatus, reason: &str, now: Timestamp) {
        self.status = status;
        reason.clone_into(&mut self.status_reason);
        (self.updated_at, self.finished_at) = (now, Some(now));
        for run in self.hooks.iter_mut().filter(|run| !run.status.is_terminal()) {
            run.status = HookStatus::Failed;
            "The service deployment ended.".clone_into(&mut run.reason);
        }
    }
}

// === impl Span ===

impl Span {
    /// Extends `span` to cover the period from `from` to `to`, or creates it if it is `None`.
    pub fn widen(span: &mut Option<Self>, from: Timestamp, to: Timestamp) {
        let to = to.max(from);
        let wider =
            span.map_or(Self { from, to }, |span| Self { from: span.from.min(from), to: span.to.max(to) });
        *span = Some(wider);
    }
}
