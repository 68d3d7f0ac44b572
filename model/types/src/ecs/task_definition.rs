//! Task definitions: the message that a client registered, and a precomputed summary of it for planners.

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::TaskDefinitionKey;
use crate::core::tag::Tag;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::placement::Constraint;
use crate::ecs::resource::{PortSet, Requirements};
use crate::volume::Claim;

/// One revision of a task definition family. It is immutable except for its status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TaskDefinition {
    pub key: TaskDefinitionKey,
    /// Whether new tasks and services may use this revision.
    pub status: TaskDefinitionStatus,
    /// The definition as the client registered it, plus the defaults that ECS adds in its responses. Its ARN, status
    /// and timestamps are empty.
    pub definition: Wire<pb::TaskDefinition>,
    /// The requirements and settings derived from the definition, which planners read.
    pub facts: Facts,
    /// The revision's tags. The API returns them in a separate field from the definition.
    pub tags: Vec<Tag>,
    pub registered_at: Timestamp,
    /// The principal that registered this revision.
    pub registered_by: String,
    /// When the revision became INACTIVE.
    pub deregistered_at: Option<Timestamp>,
    /// When deletion of the revision was requested.
    pub delete_requested_at: Option<Timestamp>,
    /// The token of the request that registered this revision, by which a retry finds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_token: Option<String>,
}

/// The feature level from which a revision stores its client token.
pub const TOKEN_LEVEL: u32 = 32;

/// Whether a task definition revision can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskDefinitionStatus {
    /// New tasks and services may use the revision.
    Active,
    /// Only existing tasks and services may continue to use the revision.
    Inactive,
    /// The revision is deleted as soon as no task or service uses it.
    DeleteInProgress,
}

/// The requirements and settings derived from a task definition, precomputed for planners.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// The task-level `cpu` in CPU units, if set.
    pub task_cpu_units: Option<u32>,
    /// The task-level `memory` in MiB, if set.
    pub task_memory_mib: Option<u32>,
    /// The containers, in the order of the definition.
    pub containers: Vec<ContainerFacts>,
    /// Names of the attributes that an instance must have.
    pub required_attributes: Vec<String>,
    /// The placement constraints in the task definition itself.
    pub constraints: Vec<Constraint>,
    /// The CPU architecture of the images, spelled as in the attributes of container instances.
    #[serde(default)]
    pub cpu_architecture: Option<String>,
    /// Ephemeral storage of the task as a whole, in MiB.
    #[serde(default)]
    pub disk_mib: u32,
    /// The persistent volumes that the task mounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Claim>,
    /// The group of the services that run this definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_group: Option<String>,
}

/// The attribute that marks a container instance as able to provide secrets to containers as files.
pub const SECRET_FILES: &str = "berth.capability.secret-files";

/// The attribute that an instance has if its agent can apply a container's `dockerOptions`.
pub const DOCKER_OPTIONS: &str = "berth.capability.docker-options";

/// The attribute of instances whose agent obeys `dockerOptions.cpuLimit`.
pub const CPU_LIMITS: &str = "berth.capability.cpu-limits";

/// The container label and its value that allow secrets without an execution role. Whoever registers or runs the task
/// definition must then be allowed to read them.
pub const NO_EXECUTION_ROLE: (&str, &str) = ("berth.execution-role", "none");

/// Returns whether a container secret is delivered as a file, in which case its name is the file's path. In ECS the
/// name is always an environment variable, which cannot contain a slash.
pub fn is_secret_file(name: &str) -> bool {
    name.starts_with('/')
}

/// Returns whether a container has `dockerOptions.cpuLimit`.
pub fn has_cpu_limit(container: &pb::ContainerDefinition) -> bool {
    container.docker_options.as_ref().is_some_and(|options| options.cpu_limit.is_some())
}

/// Returns the CPU units that a container may use without reserving them, or `None` if it has no such limit.
pub fn cpu_limit(container: &pb::ContainerDefinition) -> Option<u32> {
    let units = container.docker_options.as_ref()?.cpu_limit?;
    u32::try_from(units).ok().filter(|units| *units > 0)
}

/// The precomputed summary of a container definition that planners read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerFacts {
    /// The container's name, unique within the task definition.
    pub name: String,
    /// Whether the task stops when this container exits.
    pub essential: bool,
    /// The CPU units that the container reserves.
    pub cpu_units: u32,
    /// The memory that the container reserves: `memoryReservation` if set, otherwise `memory`.
    pub memory_mib: u32,
    /// The fixed host TCP ports that the container requires.
    pub tcp_ports: PortSet,
    /// The fixed host UDP ports that the container requires.
    pub udp_ports: PortSet,
    /// Whether the container has a health check.
    pub health_check: bool,
    /// The number of GPUs that the container reserves exclusively.
    #[serde(default)]
    pub gpus: u32,
}

/// Returns the ARN of a FireLens log router's configuration file, if the file is in S3.
pub fn router_file(container: &pb::ContainerDefinition) -> Option<&str> {
    let options = &container.firelens_configuration.as_ref()?.options;
    options.get("config-file-type").filter(|kind| *kind == "s3")?;
    Some(options.get("config-file-value").map_or("", String::as_str))
}

// === impl TaskDefinitionStatus ===

impl TaskDefinitionStatus {
    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Inactive => "INACTIVE",
            Self::DeleteInProgress => "DELETE_IN_PROGRESS",
        }
    }
}

// === impl Facts ===

impl Facts {
    /// Returns whether an essential container has a health check. Only those checks determine a task's health. Source:
    /// ECS API, `Task.healthStatus`.
    pub fn has_health_check(&self) -> bool {
        self.containers.iter().any(|container| container.essential && container.health_check)
    }

    /// Returns the resources that a task of this definition requires, without overrides.
    pub fn requirements(&self) -> Requirements {
        self.requirements_of(|_| true)
    }

    /// Returns the requirements of a task that belongs to no service, and so gets no [`super::host_port`].
    pub fn one_off_requirements(&self) -> Requirements {
        let mut needs = self.requirements();
        if self.translates_ports() {
            (needs.tcp_ports, needs.udp_ports) = Default::default();
        }
        needs
    }

    pub(crate) fn translates_ports(&self) -> bool {
        self.required_attributes.iter().any(|name| name == super::host_port::CAPABILITY)
    }

    /// Returns the resources required by the containers for which `holds` returns true. Task-level CPU, memory and
    /// storage, if set, count in full as long as any container matches.
    pub fn requirements_of(&self, mut holds: impl FnMut(&ContainerFacts) -> bool) -> Requirements {
        let mut sum = Requirements::default();
        let mut any = false;
        for container in self.containers.iter().filter(|container| holds(container)) {
            any = true;
            sum.add(&Requirements {
                cpu_units: container.cpu_units,
                memory_mib: container.memory_mib,
                tcp_ports: container.tcp_ports.clone(),
                udp_ports: container.udp_ports.clone(),
                gpus: container.gpus,
                disk_mib: 0,
            });
        }
        if any {
            sum.cpu_units = self.task_cpu_units.unwrap_or(sum.cpu_units);
            sum.memory_mib = self.task_memory_mib.unwrap_or(sum.memory_mib);
            sum.disk_mib = self.disk_mib;
        }
        sum
    }
}
