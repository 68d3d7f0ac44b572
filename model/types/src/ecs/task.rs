//! Tasks. A task's desired state and observed state are separate fields, because they have different writers.
//!
//! Planners and API calls write `desired` and `stop`. Only agent reports write `observed`. An unreachable task is not a
//! stopped task.

use core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::{
    ClusterName, DeploymentId, InstanceId, ServiceKey, ServiceName, TaskDefinitionKey, TaskId,
};
use crate::core::tag::Tag;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ec2::network::AwsvpcConfig;
use crate::ecs::diagnosis::Evidence;
use crate::ecs::resource::Requirements;
use crate::ecs::task_definition::Facts;
use crate::elbv2::TaskTargetStatus;

mod drain;
pub mod host_fault;
pub mod memory_kill;
mod scheduling;
mod status;
pub mod step;
pub mod tags;

pub use scheduling::{FailedStart, Queueing, Scheduling};

/// One run of a task definition on one container instance. A task never moves: its replacement is a new task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub cluster: ClusterName,
    /// The container instance that runs the task, or [`InstanceId::UNPLACED`] while the task waits for placement.
    pub instance: InstanceId,
    pub definition: TaskDefinitionKey,
    pub owner: Owner,
    /// The task group: `service:NAME`, `family:FAMILY` or the value passed to RunTask. Placement strategies and
    /// constraints count tasks by group.
    pub group: Arc<str>,
    /// The deployment id for a service task, otherwise the request's `startedBy`.
    pub started_by: Option<Arc<str>>,
    /// The caller's overrides of the task definition.
    pub overrides: Option<Wire<pb::TaskOverride>>,
    pub tags: Vec<Tag>,
    /// Request fields that are only echoed in responses. `None` if there are no such fields.
    pub spec: Option<Wire<pb::Task>>,
    /// The W3C trace context of the API call that requested the task.
    pub traceparent: Option<Arc<str>>,
    /// When the task was placed or, if it was queued, when it was requested.
    pub created_at: Timestamp,
    /// The resources that the task requires, including overrides.
    pub needs: Requirements,
    /// The resources that the task still reserves on its instance: `needs` at first, less as containers stop, and
    /// nothing once the task is STOPPED.
    pub held: Requirements,
    /// Desired state: whether the task should run.
    pub desired: DesiredStatus,
    /// Desired state: why a planner or an API call stopped the task.
    pub stop: Option<Stop>,
    /// The state that the task's agent last reported.
    pub observed: Observed,
    /// The inputs to the task's placement, and everything that placement decided except the instance.
    #[serde(default)]
    pub scheduling: Scheduling,
    /// Incremented on every change to the task.
    pub version: u64,
    /// The required image digests by container name, taken from the task's service revision.
    #[serde(default)]
    pub images: Option<Arc<BTreeMap<String, String>>>,
    /// When the planner found that the task fails its health checks. Cleared once the checks pass.
    #[serde(default)]
    pub unhealthy_at: Option<Timestamp>,
    /// The requested subnets and security groups, if the task has its own IP address.
    #[serde(default)]
    pub network: Option<Arc<AwsvpcConfig>>,
    /// The task's target health in its service's load balancers. `None` until the proxies have reported on the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standing: Option<TaskTargetStatus>,
    /// When `standing` first became healthy. Recorded only for the tasks of projects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_served_at: Option<Timestamp>,
}

/// The owner of a task: a service, a direct API call or a deployment hook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// A service, which started the task for one of its deployments.
    Service {
        /// The name of the service, which is in the task's cluster.
        name: ServiceName,
        deployment: DeploymentId,
    },
    /// A caller of RunTask or StartTask.
    Standalone,
    /// A lifecycle hook of a service deployment, which waits for the task to finish.
    Hook {
        /// The name of the service, which is in the task's cluster.
        service: ServiceName,
    },
}

/// Whether a task should run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DesiredStatus {
    Running,
    /// The task should stop. This is irreversible.
    Stopped,
}

/// The reason why a task is stopping or has stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    pub code: StopCode,
    /// The `stoppedReason` text, in ECS's wording.
    pub reason: Arc<str>,
    /// When the stop was decided or observed.
    pub at: Timestamp,
}

/// The category of a task's stop reason. Source: ECS API, `Task.stopCode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopCode {
    /// The task never reached RUNNING.
    TaskFailedToStart,
    EssentialContainerExited,
    /// A user called StopTask.
    UserInitiated,
    /// The service scheduler stopped the task.
    ServiceSchedulerInitiated,
    /// The task's Spot instance was reclaimed.
    SpotInterruption,
    /// The task's instance was terminated or removed.
    TerminationNotice,
    /// The task's instance was found to be unhealthy.
    InfrastructureHealth,
}

/// The state of a task as its agent reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// The sequence number that the agent gave the report, or 0 before the first report. A later report is dropped
    /// unless its number is higher than this one.
    pub report_version: u64,
    /// The task's lifecycle status, which only moves forward.
    pub last_status: TaskStatus,
    /// The task's containers. Empty before the first report.
    pub containers: Vec<ContainerObservation>,
    /// The combined health of the task's essential containers.
    pub health: Health,
    /// When the task's first image pull began.
    pub pull_started_at: Option<Timestamp>,
    /// When the task's last image pull ended.
    pub pull_stopped_at: Option<Timestamp>,
    /// When the task became RUNNING.
    pub started_at: Option<Timestamp>,
    /// When the task began to stop.
    pub stopping_at: Option<Timestamp>,
    /// When the task's last container exited.
    pub execution_stopped_at: Option<Timestamp>,
    /// When the task became STOPPED.
    pub stopped_at: Option<Timestamp>,
    /// Why the task stopped, if the cause arose on the host.
    pub stop: Option<Stop>,
    /// The task's own IP address, if it has one.
    #[serde(default)]
    pub address: Option<Ipv4Addr>,
    /// The result of the HEALTHCHECK that the task inherits from its image, if one runs. Unlike `health`, it stops no task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_health: Option<Health>,
}

/// The state of a container as the agent reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerObservation {
    /// The container's name in the task definition.
    pub name: String,
    /// The container's id in the container runtime. Empty until the container is created.
    pub runtime_id: String,
    /// The digest of the container's image. Empty if unknown.
    pub image_digest: String,
    pub last_status: ContainerStatus,
    /// The container's exit code. `None` until the container has exited.
    pub exit_code: Option<i32>,
    /// Why the container failed. Empty if it did not fail.
    pub reason: String,
    /// The container's ports that are published on the host.
    pub bindings: Vec<PortBinding>,
    /// The result of the container's own health check.
    pub health: Health,
    /// The container's last lines of output, if it exited abnormally.
    #[serde(default)]
    pub last_log_lines: Vec<String>,
    /// `None` unless something about the container looks wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<Box<Evidence>>,
}

/// A mapping of a container port, or a range of ports, to the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortBinding {
    /// The host address that the port is bound to.
    pub bind_ip: String,
    pub container_port: u16,
    pub host_port: u16,
    /// Whether the protocol is UDP rather than TCP.
    pub udp: bool,
    /// For a port range, the number of consecutive ports after `container_port` and `host_port`. 0 for a single port.
    #[serde(default)]
    pub further: u16,
}

/// The lifecycle status of a task. The variants are in lifecycle order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TaskStatus {
    /// The task is waiting for preparations, such as its network address, before it can launch.
    Provisioning,
    /// The agent has not started to launch the task.
    Pending,
    /// The agent is setting up the task's images, containers and network.
    Activating,
    /// Every essential container is running.
    Running,
    /// The task is being removed from service discovery and load balancers.
    Deactivating,
    /// The task's containers have been signalled to stop.
    Stopping,
    /// The task's network and volumes are being torn down.
    Deprovisioning,
    Stopped,
}

/// The lifecycle status of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ContainerStatus {
    Pending,
    Running,
    Stopped,
}

/// The health check status of a task or container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// There is no result yet, or no health check.
    #[default]
    Unknown,
    Healthy,
    Unhealthy,
}

// === impl Task ===

/// Lets [`crate::core::diff`] skip unchanged values by their address.
impl Eq for Task {}

impl Task {
    /// Returns the task's IPv6 address, if it has one and its agent has reported its IPv4 address.
    pub fn ipv6_address(&self) -> Option<core::net::Ipv6Addr> {
        self.scheduling.interface.as_ref()?.ipv6_address(self.observed.address?)
    }

    /// Returns whether the task's observed status is STOPPED.
    pub fn is_stopped(&self) -> bool {
        self.observed.last_status == TaskStatus::Stopped
    }

    /// Returns whether the task's desired and observed statuses are both RUNNING.
    pub fn is_running(&self) -> bool {
        self.desired == DesiredStatus::Running && self.observed.last_status == TaskStatus::Running
    }

    /// Returns whether the task should run but has not reached RUNNING yet.
    pub fn is_pending(&self) -> bool {
        self.desired == DesiredStatus::Running && self.observed.last_status < TaskStatus::Running
    }

    /// Returns whether the task has been assigned to an instance, even if it has since stopped.
    pub fn is_placed(&self) -> bool {
        self.instance != InstanceId::UNPLACED
    }

    /// Returns whether the task is waiting in the queue for placement.
    pub fn is_queued(&self) -> bool {
        !self.is_placed() && !self.is_stopped()
    }

    /// Returns whether the task waits on its host for its predecessor to stop.
    pub fn is_standing_by(&self) -> bool {
        self.scheduling.is_standby && self.shown_desired() == DesiredStatus::Running
    }

    /// Returns whether the task stands by, and its host has its images and has checked its secrets.
    pub fn is_prepared(&self) -> bool {
        self.is_standing_by() && self.observed.last_status == TaskStatus::Pending
    }

    /// Returns whether the task belongs in its agent's manifest (the set of tasks that the agent should run). A task
    /// stays there until it is STOPPED.
    pub fn is_on_manifest(&self) -> bool {
        !self.is_stopped()
    }

    /// Returns the service that owns the task, if any.
    pub fn service(&self) -> Option<ServiceKey> {
        match &self.owner {
            Owner::Service { name, .. } => {
                Some(ServiceKey { cluster: self.cluster.clone(), name: name.clone() })
            }
            Owner::Standalone | Owner::Hook { .. } => None,
        }
    }

    /// For a lifecycle hook's task, returns the service whose deployment waits for the task.
    pub fn awaited_by(&self) -> Option<ServiceKey> {
        match &self.owner {
            Owner::Hook { service } => {
                Some(ServiceKey { cluster: self.cluster.clone(), name: service.clone() })
            }
            Owner::Service { .. } | Owner::Standalone => None,
        }
    }

    /// Returns the service deployment that owns the task, if any.
    pub fn deployment(&self) -> Option<DeploymentId> {
        match &self.owner {
            Owner::Service { deployment, .. } => Some(*deployment),
            Owner::Standalone | Owner::Hook { .. } => None,
        }
    }

    /// Returns the `desiredStatus` that the API shows. As in ECS, it is STOPPED as soon as the task is observed to be
    /// stopping.
    pub fn shown_desired(&self) -> DesiredStatus {
        let ends = self.observed.stop.is_some() || self.observed.last_status > TaskStatus::Running;
        if ends { DesiredStatus::Stopped } else { self.desired }
    }

    /// Returns why the task is stopping or has stopped. A requested stop takes precedence over an observed one, because
    /// it came first.
    pub fn stop_reason(&self) -> Option<&Stop> {
        self.stop.as_ref().or(self.observed.stop.as_ref())
    }

    /// Returns the resources that the task reserves after the report `observed`: all of `needs` until a container
    /// stops, then the share of the remaining containers. Host ports that the container runtime chose are included.
    pub fn held_after(&self, facts: &Facts, observed: &Observed) -> Requirements {
        if observed.last_status == TaskStatus::Stopped || self.scheduling.is_standby {
            return Requirements::default();
        }
        let stopped = |name: &str| {
            observed
                .containers
                .iter()
                .any(|seen| seen.name == name && seen.last_status == ContainerStatus::Stopped)
        };
        let mut held = self.needs.clone();
        let some_are_left = facts.containers.iter().any(|container| !stopped(&container.name));
        if !some_are_left && !facts.containers.is_empty() {
            held = Requirements::default();
        } else if observed.containers.iter().any(|seen| seen.last_status == ContainerStatus::Stopped) {
            // RunTask overrides are only reflected in `needs`, so subtract the stopped containers' share from `needs`
            // instead of recomputing the total from the definition.
            let (all, rest) =
                (facts.requirements(), facts.requirements_of(|container| !stopped(&container.name)));
            held.cpu_units = held.cpu_units.saturating_sub(all.cpu_units.saturating_sub(rest.cpu_units));
            held.memory_mib = held.memory_mib.saturating_sub(all.memory_mib.saturating_sub(rest.memory_mib));
            // Translated ports belong to the whole task.
            if !facts.translates_ports() {
                held.tcp_ports = rest.tcp_ports;
                held.udp_ports = rest.udp_ports;
            }
        }
        let running = observed.containers.iter().filter(|seen| seen.last_status != ContainerStatus::Stopped);
        for binding in running.flat_map(|seen| &seen.bindings) {
            let ports = if binding.udp { &mut held.udp_ports } else { &mut held.tcp_ports };
            for port in binding.host_port..=binding.host_port.saturating_add(binding.further) {
                ports.insert(port);
            }
        }
        held
    }
}

// === impl Observed ===

impl Observed {
    /// Returns whether any container has run, even if the task never reached RUNNING.
    pub fn has_run(&self) -> bool {
        let has_run =
            |it: &ContainerObservation| it.exit_code.is_some() || it.last_status == ContainerStatus::Running;
        self.started_at.is_some() || self.containers.iter().any(has_run)
    }
}

impl Default for Observed {
    /// Returns the state of a task before its agent's first report.
    fn default() -> Self {
        Self {
            report_version: 0,
            last_status: TaskStatus::Pending,
            containers: Vec::new(),
            health: Health::Unknown,
            pull_started_at: None,
            pull_stopped_at: None,
            started_at: None,
            stopping_at: None,
            execution_stopped_at: None,
            stopped_at: None,
            stop: None,
            address: None,
            image_health: None,
        }
    }
}

// === impl TaskStatus ===

impl TaskStatus {
    /// All task statuses, in lifecycle order.
    pub const ALL: [Self; 8] = [
        Self::Provisioning,
        Self::Pending,
        Self::Activating,
        Self::Running,
        Self::Deactivating,
        Self::Stopping,
        Self::Deprovisioning,
        Self::Stopped,
    ];

    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Provisioning => "PROVISIONING",
            Self::Pending => "PENDING",
            Self::Activating => "ACTIVATING",
            Self::Running => "RUNNING",
            Self::Deactivating => "DEACTIVATING",
            Self::Stopping => "STOPPING",
            Self::Deprovisioning => "DEPROVISIONING",
            Self::Stopped => "STOPPED",
        }
    }

    /// Parses a status as the ECS API spells it.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.as_str() == text)
    }
}

// === impl ContainerStatus ===

impl ContainerStatus {
    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "PENDING",
            Self::Running => "RUNNING",
            Self::Stopped => "STOPPED",
        }
    }

    /// Parses a status as the ECS API spells it.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Pending, Self::Running, Self::Stopped].into_iter().find(|status| status.as_str() == text)
    }
}

// === impl DesiredStatus ===

impl DesiredStatus {
    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "RUNNING",
            Self::Stopped => "STOPPED",
        }
    }
}
