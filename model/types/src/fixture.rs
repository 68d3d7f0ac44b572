//! Minimal valid values, for the tests and benchmarks of all crates of the model.

use std::sync::Arc;

use crate::core::id::{
    ClusterName, DeploymentId, Family, Ids, InstanceId, ServiceKey, ServiceName, TaskDefinitionKey, TaskId,
};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::attribute::{AVAILABILITY_ZONE, Attributes};
use crate::ecs::cluster::{Cluster, ClusterStatus};
use crate::ecs::container_instance::{ContainerInstance, InstanceStatus};
use crate::ecs::placement::PlacementRules;
use crate::ecs::resource::{Capacity, Requirements};
use crate::ecs::service::{Deployment, DeploymentBounds, Service, ServiceStatus};
use crate::ecs::task::{DesiredStatus, Health, Observed, Owner, Scheduling, Task, TaskStatus};
use crate::ecs::task_definition::{ContainerFacts, Facts, TaskDefinition, TaskDefinitionStatus};

/// The name of the cluster that all fixtures belong to.
pub const CLUSTER: &str = "default";

/// The time at which the tests' clocks start.
pub const START: Timestamp = Timestamp::from_unix_ms(1_700_000_000_000);

pub fn cluster() -> Cluster {
    Cluster {
        name: ClusterName::new(CLUSTER),
        status: ClusterStatus::Active,
        created_at: START,
        spec: Wire::default(),
    }
}

pub fn instance(number: u128, zone: &str, cpu_units: u32, memory_mib: u32) -> ContainerInstance {
    ContainerInstance {
        id: InstanceId::new(number),
        cluster: ClusterName::new(CLUSTER),
        status: InstanceStatus::Active,
        connected: true,
        connected_at: START,
        capacity: Capacity { cpu_units, memory_mib, ..Capacity::default() },
        held: Requirements::default(),
        attributes: Attributes::from_iter([(AVAILABILITY_ZONE, Some(zone))]),
        custom_attributes: Attributes::default(),
        spec: Wire::default(),
        registered_at: START,
        manifest_generation: 0,
        running_count: 0,
        pending_count: 0,
        version: 1,
        drain: None,
        network: None,
        address: None,
        agent_ended_at: None,
        boot: Default::default(),
        identity: Box::default(),
        health: Default::default(),
    }
}

pub fn definition(family: &str, revision: u32, cpu_units: u32, memory_mib: u32) -> TaskDefinition {
    let container =
        ContainerFacts { name: "app".into(), essential: true, cpu_units, memory_mib, ..Default::default() };
    TaskDefinition {
        key: TaskDefinitionKey { family: Family::new(family), revision },
        status: TaskDefinitionStatus::Active,
        definition: Wire::default(),
        facts: Facts { containers: vec![container], ..Facts::default() },
        tags: Vec::new(),
        registered_at: START,
        registered_by: "test".into(),
        deregistered_at: None,
        delete_requested_at: None,
        client_token: None,
    }
}

pub fn service_key(name: &str) -> ServiceKey {
    ServiceKey { cluster: ClusterName::new(CLUSTER), name: ServiceName::new(name) }
}

pub fn service(name: &str, desired_count: u32, definition: &TaskDefinitionKey) -> Service {
    Service {
        key: service_key(name),
        generation: 1,
        status: ServiceStatus::Active,
        created_at: START,
        created_by: "test".into(),
        desired_count,
        task_definition: definition.clone(),
        bounds: DeploymentBounds::default(),
        placement: PlacementRules::default(),
        deployments: vec![deployment(1, definition)],
        events: Default::default(),
        refused: None,
        availability: Default::default(),
        steady: false,
        client_token: None,
        controller: Default::default(),
        task_sets: Vec::new(),
        settings: Default::default(),
        records: Default::default(),
        spec: Wire::default(),
    }
}

pub fn deployment(number: u64, definition: &TaskDefinitionKey) -> Deployment {
    Deployment {
        rollout_reason: String::new(),
        ..Deployment::new(DeploymentId::new(number), definition.clone(), START)
    }
}

/// Returns a standalone task in the task group `group`, placed on instance number `on`.
pub fn task(number: u128, on: u128, definition: &TaskDefinition, group: &str) -> Task {
    let needs = definition.facts.requirements();
    Task {
        id: TaskId::new(number),
        cluster: ClusterName::new(CLUSTER),
        instance: InstanceId::new(on),
        definition: definition.key.clone(),
        owner: Owner::Standalone,
        group: Arc::from(group),
        started_by: None,
        overrides: None,
        tags: Vec::new(),
        spec: None,
        traceparent: None,
        created_at: START,
        held: needs.clone(),
        needs,
        desired: DesiredStatus::Running,
        stop: None,
        observed: Observed::default(),
        scheduling: Scheduling::default(),
        version: 1,
        images: None,
        unhealthy_at: None,
        standing: None,
        first_served_at: None,
        network: None,
    }
}

/// Returns a task of a service's `deployment`, placed on instance number `on`.
pub fn service_task(
    number: u128,
    on: u128,
    definition: &TaskDefinition,
    service: &Service,
    deployment: DeploymentId,
) -> Task {
    let group = format!("service:{}", service.key.name);
    let owner = Owner::Service { name: service.key.name.clone(), deployment };
    Task { owner, ..task(number, on, definition, &group) }
}

pub fn observation(version: u64, last_status: TaskStatus, at: Timestamp) -> Observed {
    Observed {
        report_version: version,
        last_status,
        health: Health::Unknown,
        started_at: (last_status == TaskStatus::Running).then_some(at),
        ..Observed::default()
    }
}

/// A deterministic random number generator, created from a seed.
#[derive(Clone)]
pub struct SeededRng(Ids);

// === impl SeededRng ===

impl SeededRng {
    pub fn new(seed: u64) -> Self {
        Self(Ids::from_seed(u128::from(seed)))
    }

    pub fn ids(&mut self) -> &mut Ids {
        &mut self.0
    }

    /// Returns a random number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.short() % bound.max(1)
    }

    pub fn small(&mut self, bound: u32) -> u32 {
        u32::try_from(self.below(u64::from(bound))).expect("the number is below a u32 bound")
    }

    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        let at = self.below(u64::try_from(from.len()).expect("the length fits in u64"));
        &from[usize::try_from(at).expect("the index fits in usize")]
    }
}
