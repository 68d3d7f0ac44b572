//! Minimal valid test fixtures, and a state machine that applies commands to a state.
//!
//! The unit tests, the simulation and the benchmark all include this file, so it uses only the crate's public API.
#![allow(dead_code, reason = "each user of the fixture needs only a part of it")]

use std::sync::Arc;

use berth_model::command::{Command, Envelope, Outcome, Reply};
use berth_model::core::id::{
    ClusterName, DeploymentId, Family, Ids, InstanceId, Revision, ServiceKey, ServiceName, TaskDefinitionKey,
    TaskId,
};
use berth_model::core::time::Timestamp;
use berth_model::core::wire::Wire;
use berth_model::ecs::attribute::{AVAILABILITY_ZONE, Attributes};
use berth_model::ecs::cluster::{Cluster, ClusterStatus};
use berth_model::ecs::command::{StartTasks, TaskReport};
use berth_model::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_model::ecs::placement::PlacementRules;
use berth_model::ecs::resource::{Capacity, Requirements};
use berth_model::ecs::service::{Deployment, DeploymentBounds, Service, ServiceStatus};
use berth_model::ecs::task::{DesiredStatus, Health, Observed, Owner, Scheduling, Task, TaskStatus};
use berth_model::ecs::task_definition::{ContainerFacts, Facts, TaskDefinition, TaskDefinitionStatus};
use berth_model::state::Installation;

/// The name of the cluster that all fixtures belong to.
pub(crate) const CLUSTER: &str = "default";

/// The time at which the tests' clocks start.
pub(crate) const START: Timestamp = Timestamp::from_unix_ms(1_700_000_000_000);

pub(crate) fn cluster() -> Cluster {
    Cluster {
        name: ClusterName::new(CLUSTER),
        status: ClusterStatus::Active,
        created_at: START,
        spec: Wire::default(),
    }
}

pub(crate) fn instance(number: u128, zone: &str, cpu_units: u32, memory_mib: u32) -> ContainerInstance {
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
        health: Default::default(),
    }
}

pub(crate) fn definition(family: &str, revision: u32, cpu_units: u32, memory_mib: u32) -> TaskDefinition {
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
    }
}

pub(crate) fn service_key(name: &str) -> ServiceKey {
    ServiceKey { cluster: ClusterName::new(CLUSTER), name: ServiceName::new(name) }
}

pub(crate) fn service(name: &str, desired_count: u32, definition: &TaskDefinitionKey) -> Service {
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

pub(crate) fn deployment(number: u64, definition: &TaskDefinitionKey) -> Deployment {
    Deployment {
        rollout_reason: String::new(),
        ..Deployment::new(DeploymentId::new(number), definition.clone(), START)
    }
}

/// Returns a standalone task in the task group `group`, placed on instance number `on`.
pub(crate) fn task(number: u128, on: u128, definition: &TaskDefinition, group: &str) -> Task {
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
        network: None,
    }
}

/// Returns a task of a service's `deployment`, placed on instance number `on`.
pub(crate) fn service_task(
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

pub(crate) fn observation(version: u64, last_status: TaskStatus, at: Timestamp) -> Observed {
    Observed {
        report_version: version,
        last_status,
        health: Health::Unknown,
        started_at: (last_status == TaskStatus::Running).then_some(at),
        ..Observed::default()
    }
}

/// A state machine for tests: a state with its revision and clock.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) state: Installation,
    pub(crate) revision: Revision,
    pub(crate) now: Timestamp,
    /// The applied commands. Recorded only while this is `Some`.
    pub(crate) log: Option<Vec<(Revision, Envelope)>>,
}

// === impl Machine ===

impl Machine {
    /// Creates a state that contains only the default cluster.
    pub(crate) fn new() -> Self {
        let mut machine = Self { state: Installation::default(), revision: 0, now: START, log: None };
        machine.must_apply(Command::CreateCluster(cluster()));
        machine
    }

    pub(crate) fn apply(&mut self, command: Command) -> Reply {
        self.revision += 1;
        let envelope = Envelope { command, issued_at: self.now, traceparent: None };
        let applied = self.state.apply(self.revision, &envelope);
        if let Some(log) = &mut self.log {
            log.push((self.revision, envelope));
        }
        applied.reply
    }

    /// Applies a command, and panics if it is rejected.
    pub(crate) fn must_apply(&mut self, command: Command) -> Outcome {
        let text = format!("{command:?}");
        match self.apply(command) {
            Ok(outcome) => outcome,
            Err(rejection) => panic!("{rejection}: {text}"),
        }
    }

    pub(crate) fn register(&mut self, instance: ContainerInstance) {
        self.must_apply(Command::RegisterInstance(Box::new(instance)));
    }

    pub(crate) fn define(&mut self, definition: &TaskDefinition) {
        self.must_apply(Command::RegisterTaskDefinition(Box::new(definition.clone())));
    }

    pub(crate) fn create(&mut self, service: &Service) {
        self.must_apply(Command::CreateService(Box::new(service.clone())));
    }

    /// Starts tasks that all have the same owner. Service tasks are started at the service's current generation.
    pub(crate) fn start(&mut self, tasks: Vec<Task>) {
        let service = tasks.first().and_then(Task::service);
        let service = service.map(|key| {
            let generation = self.state.service(&key).map_or(0, |service| service.generation);
            (key, generation)
        });
        let outcome = self.must_apply(Command::StartTasks(StartTasks { service, tasks }));
        assert_eq!(outcome, Outcome::Started { refused: Vec::new() });
    }

    /// Applies `change` to a task's observed state, and reports the result from the task's instance with the next
    /// report version.
    pub(crate) fn observe(&mut self, task: TaskId, change: impl FnOnce(&mut Observed)) {
        let known = self.state.task(task).expect("the task was started");
        let mut observed = known.observed.clone();
        observed.report_version += 1;
        change(&mut observed);
        let instance = known.instance;
        let reports = vec![TaskReport { task, observed }];
        self.must_apply(Command::ReportTasks { instance, reports });
    }

    /// Reports a task as RUNNING, started at the current time.
    pub(crate) fn run(&mut self, task: TaskId) {
        let now = self.now;
        self.observe(task, |observed| {
            observed.last_status = TaskStatus::Running;
            observed.started_at = Some(now);
        });
    }

    /// Reports a task as STOPPED.
    pub(crate) fn end(&mut self, task: TaskId) {
        let now = self.now;
        self.observe(task, |observed| {
            observed.last_status = TaskStatus::Stopped;
            observed.stopped_at = Some(now);
        });
    }
}

/// A deterministic random number generator, created from a seed.
#[derive(Clone)]
pub(crate) struct SeededRng(Ids);

// === impl SeededRng ===

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Ids::from_seed(u128::from(seed)))
    }

    pub(crate) fn ids(&mut self) -> &mut Ids {
        &mut self.0
    }

    /// Returns a random number in `0..bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.short() % bound.max(1)
    }

    pub(crate) fn small(&mut self, bound: u32) -> u32 {
        u32::try_from(self.below(u64::from(bound))).expect("the number is below a u32 bound")
    }

    pub(crate) fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub(crate) fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        let at = self.below(u64::try_from(from.len()).expect("the length fits in u64"));
        &from[usize::try_from(at).expect("the index fits in usize")]
    }
}
