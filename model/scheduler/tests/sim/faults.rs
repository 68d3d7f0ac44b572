//! The faults and user actions that the simulation injects, and the repair that ends the fault phase.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_scheduler::placement::{CountScope, Placer, Request};
use berth_state::command::Command;
use berth_state::fixture::{self, CLUSTER, definition, instance};
use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::command::{
    NewDeployment, RollBackService, ServiceUpdate, SetInstanceStatus, StartTasks, StopServiceDeployment,
    StopTasks,
};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::placement::{Constraint, PackField, PlacementRules, SpreadField, Strategy};
use berth_types::ecs::service::rollout::{NewRecord, Stage, StopKind};
use berth_types::ecs::service::settings::{
    CircuitBreaker, DeploymentSettings, EarlySuccess, Hook, HookAction, HookTarget, Threshold,
};
use berth_types::ecs::service::shifting::{ShiftStrategy, Steps};
use berth_types::ecs::service::{DeploymentBounds, Service};
use berth_types::ecs::task::{StopCode, Task};
use berth_types::ecs::task_definition::TaskDefinition;

use crate::agent::{Agent, Behaviour};
use crate::capacity_providers::PROVIDERS;
use crate::world::World;

const ZONES: [&str; 3] = ["a", "b", "c"];
const NAMES: [&str; 4] = ["web", "api", "queue", "proxy"];
/// The service that uses a static host port, so that at most one of its tasks fits on an instance.
const WITH_PORT: &str = "proxy";
/// The DAEMON service, which runs one task on every host and is never scaled.
const DAEMON: &str = "logs";

impl World {
    /// Creates the initial hosts and services of the simulation.
    pub(crate) fn populate(&mut self) {
        if self.has_providers {
            self.create_providers();
        }
        for number in 0..5 + self.rng.below(6) {
            self.add_host(u128::from(number + 1));
        }
        for name in NAMES {
            self.create_service(name);
        }
        self.create_daemon();
    }

    fn create_daemon(&mut self) {
        let definition = self.define(DAEMON, Behaviour::Healthy);
        let bounds = DeploymentBounds { minimum_healthy_percent: 0, maximum_percent: 100 };
        let spec = Wire::new(pb::Service {
            scheduling_strategy: Some(pb::SchedulingStrategy::Daemon.into()),
            ..pb::Service::default()
        });
        let mut service = fixture::service(DAEMON, 0, &definition.key);
        service.deployments[0] = fixture::deployment(self.rng.below(u64::MAX), &definition.key);
        service.deployments[0].created_at = self.now;
        self.must_apply(Command::CreateService(Box::new(Service { bounds, spec, ..service })));
    }

    fn add_host(&mut self, number: u128) {
        let zone = *self.rng.pick(&ZONES);
        let mut offer = instance(number, zone, 4000, 4000);
        if self.has_providers {
            offer.attributes.put(ATTRIBUTE, Some(PROVIDERS[usize::from(number % 2 == 1)]));
        }
        let agent = Agent::new(offer);
        self.must_apply(Command::RegisterInstance(Box::new(agent.offer.clone())));
        self.agents.insert(agent.id(), agent);
    }

    fn create_service(&mut self, name: &str) {
        let definition = self.define(name, Behaviour::Healthy);
        let bounds = self.any_bounds();
        let mut service = fixture::service(name, self.rng.small(8), &definition.key);
        service.deployments[0] = fixture::deployment(self.rng.below(u64::MAX), &definition.key);
        service.deployments[0].created_at = self.now;
        let placement = self.any_rules();
        let rebalanced = *self
            .rng
            .pick(&[pb::AvailabilityZoneRebalancing::Enabled, pb::AvailabilityZoneRebalancing::Disabled]);
        let spec = Wire::new(pb::Service {
            availability_zone_rebalancing: Some(rebalanced.into()),
            capacity_provider_strategy: self.any_strategy(),
            ..pb::Service::default()
        });
        let settings = self.any_settings(name);
        let mut service = Service { bounds, placement, settings, spec, ..service };
        service.begin_record(&self.new_record(), self.now);
        self.must_apply(Command::CreateService(Box::new(service)));
    }

    fn define(&mut self, family: &str, behaviour: Behaviour) -> TaskDefinition {
        self.define_larger(family, behaviour, 1)
    }

    /// Registers a task definition with `scale` times the usual CPU and memory.
    pub(crate) fn define_larger(&mut self, family: &str, behaviour: Behaviour, scale: u32) -> TaskDefinition {
        let revision = self.state.last_revision(&family.into()) + 1;
        let (cpu, memory) = (scale * (100 + self.rng.small(150)), scale * (100 + self.rng.small(150)));
        let mut definition = definition(family, revision, cpu, memory);
        let container = &mut definition.facts.containers[0];
        container.health_check = behaviour == Behaviour::NeverHealthy || self.rng.percent(30);
        if family == WITH_PORT {
            container.tcp_ports = [80].into_iter().collect();
        }
        self.must_apply(Command::RegisterTaskDefinition(Box::new(definition.clone())));
        self.behaviours.insert(definition.key.clone(), behaviour);
        definition
    }

    fn any_bounds(&mut self) -> DeploymentBounds {
        DeploymentBounds {
            minimum_healthy_percent: *self.rng.pick(&[0, 50, 100]),
            maximum_percent: *self.rng.pick(&[100, 150, 200]),
        }
    }

    pub(crate) fn new_record(&mut self) -> NewRecord {
        NewRecord { id: self.rng.ids().service_deployment(), images: Default::default() }
    }

    /// Returns random deployment settings, with or without a circuit breaker and hooks. The service with a static port
    /// never shifts traffic, because two revisions cannot share a host port.
    fn any_settings(&mut self, name: &str) -> DeploymentSettings {
        let thresholds =
            [Threshold::BoundedPercent(50), Threshold::Count(2), Threshold::UnboundedPercent(100)];
        let breaker = self.rng.percent(60).then(|| CircuitBreaker {
            rollback: self.rng.percent(70),
            reset_on_healthy_task: self.rng.percent(70),
            threshold: *self.rng.pick(&thresholds),
        });
        let early = EarlySuccess { healthy_percent: 100, after_cleanup: self.rng.percent(50) };
        let early_success = self.rng.percent(20).then_some(early);
        let hooks = if self.rng.percent(30) { vec![self.any_hook()] } else { Vec::new() };
        let pause = Duration::from_secs(self.rng.below(15));
        let steps = [Steps::AtOnce, Steps::Canary { share: 100, pause }, Steps::Linear { share: 400, pause }];
        let shifting = ShiftStrategy { steps: *self.rng.pick(&steps), bake: pause };
        let shifting = (self.rng.percent(25) && name != WITH_PORT).then_some(shifting);
        DeploymentSettings { breaker, early_success, hooks, alarms: None, shifting, ..Default::default() }
    }

    fn any_hook(&mut self) -> Hook {
        let targets = [HookTarget::Pause, HookTarget::Task { definition: None, overrides: None }];
        Hook {
            target_arn: String::new(),
            target: self.rng.pick(&targets).clone(),
            stages: vec![*self.rng.pick(&[Stage::PreScaleUp, Stage::PostScaleUp])],
            timeout: Duration::from_secs(15),
            on_timeout: *self.rng.pick(&[HookAction::Continue, HookAction::RollBack]),
            details: None,
        }
    }

    /// Stops the current deployment of a random service, or rolls the service back to an earlier revision.
    fn stop_or_roll_back(&mut self) {
        let Some(key) = self.any_service() else { return };
        let Some(service) = self.state.service(&key).cloned() else { return };
        if let Some(record) = service.records.current() {
            let kind = *self.rng.pick(&[StopKind::Abort, StopKind::RollBack]);
            let stop = StopServiceDeployment { key, id: record.id, kind };
            self.must_apply(Command::StopServiceDeployment(stop));
            return;
        }
        let revisions: Vec<_> = service.records.revisions.keys().copied().collect();
        if !revisions.is_empty() {
            let back = RollBackService {
                key,
                generation: service.generation,
                revision: *self.rng.pick(&revisions),
                deployment: self.rng.ids().deployment(),
                record: self.new_record(),
            };
            self.must_apply(Command::RollBackService(Box::new(back)));
        }
    }

    fn change_settings(&mut self) {
        if let Some(key) = self.any_service() {
            let settings = self.any_settings(key.name.as_str());
            self.update(key, |update| update.settings = Some(settings));
        }
    }

    fn any_rules(&mut self) -> PlacementRules {
        let strategy = match self.rng.below(5) {
            0 => vec![Strategy::Binpack(PackField::Memory)],
            1 => vec![Strategy::Random],
            2 => vec![Strategy::Spread(SpreadField::Instance), Strategy::Binpack(PackField::Cpu)],
            _ => Vec::new(),
        };
        let constraints = if self.rng.percent(10) { vec![Constraint::DistinctInstance] } else { Vec::new() };
        PlacementRules { constraints, strategy }
    }

    pub(crate) fn later(&mut self, least_s: u64, most_s: u64) -> Timestamp {
        let span = least_s * 1000 + self.rng.below((most_s - least_s) * 1000);
        self.now.plus(Duration::from_millis(span))
    }

    fn any_host(&mut self) -> Option<InstanceId> {
        let ids: Vec<InstanceId> = self.agents.keys().copied().collect();
        (!ids.is_empty()).then(|| *self.rng.pick(&ids))
    }

    fn any_service(&mut self) -> Option<ServiceKey> {
        let mut keys = self.active_services();
        keys.retain(|key| key.name.as_str() != DAEMON);
        (!keys.is_empty()).then(|| self.rng.pick(&keys).clone())
    }

    /// Randomly injects a fault or a user action, or does nothing.
    pub(crate) fn inject_random_event(&mut self) {
        match self.rng.below(100) {
            0..=2 => self.partition_host(),
            3..=4 => self.power_off_host(),
            5 => self.partition_zone(),
            6 => self.all_partitioned_until = self.later(3, 25),
            7 => self.replace_host(),
            8..=9 => self.drain_or_activate(),
            10..=14 => self.scale(),
            15..=18 => self.deploy_anything(),
            19 => self.change_bounds(),
            20 => self.delete_or_create(),
            21..=22 => self.stop_some_task(),
            23..=24 => self.run_tasks(),
            25 => self.change_settings(),
            28..=30 => self.queue_tasks(),
            26 => self.stop_or_roll_back(),
            27 => {
                self.deploy_anything();
                self.deploy_anything();
            }
            _ => {}
        }
    }

    fn partition_host(&mut self) {
        let until = self.later(1, 40);
        if let Some(agent) = self.any_host().and_then(|id| self.agents.get_mut(&id)) {
            agent.partitioned_until = until;
        }
    }

    fn power_off_host(&mut self) {
        let (now, until) = (self.now, self.later(3, 40));
        if let Some(agent) = self.any_host().and_then(|id| self.agents.get_mut(&id)) {
            agent.power_off(now, until);
        }
    }

    fn partition_zone(&mut self) {
        let zone = *self.rng.pick(&ZONES);
        let until = self.later(5, 40);
        for agent in self.agents.values_mut().filter(|agent| agent.offer.zone() == zone) {
            agent.partitioned_until = until;
        }
    }

    /// Permanently removes a random host, deregisters its container instance, and adds a new host.
    fn replace_host(&mut self) {
        let Some(id) = self.any_host() else { return };
        self.agents.remove(&id);
        self.must_apply(Command::DeregisterInstance { id, force: true });
        let number = self.rng.ids().number();
        self.add_host(number);
    }

    fn drain_or_activate(&mut self) {
        let status = *self.rng.pick(&[InstanceStatus::Active, InstanceStatus::Draining]);
        if let Some(id) = self.any_host() {
            let deadline = self.rng.percent(40).then(|| self.later(1, 30));
            let stop_standalone = self.rng.percent(50);
            let set = SetInstanceStatus::new(vec![id], status);
            self.must_apply(Command::SetInstanceStatus(SetInstanceStatus {
                deadline,
                stop_standalone,
                ..set
            }));
        }
    }

    pub(crate) fn update(&mut self, key: ServiceKey, change: impl FnOnce(&mut ServiceUpdate)) {
        let generation = self.state.service(&key).map_or(0, |service| service.generation);
        let mut update = ServiceUpdate {
            key,
            generation,
            desired_count: None,
            bounds: None,
            placement: None,
            spec: None,
            deployment: None,
            settings: None,
        };
        change(&mut update);
        self.must_apply(Command::UpdateService(Box::new(update)));
    }

    fn scale(&mut self) {
        let desired = *self.rng.pick(&[0, 1, 2, 5, 10, 40]);
        if let Some(key) = self.any_service() {
            self.update(key, |update| update.desired_count = Some(desired));
        }
    }

    fn deploy_anything(&mut self) {
        let fates = [
            Behaviour::Healthy,
            Behaviour::SlowStart,
            Behaviour::FailsToStart,
            Behaviour::Crashes,
            Behaviour::NeverHealthy,
        ];
        let fate = *self.rng.pick(&fates);
        if let Some(key) = self.any_service() {
            self.deploy(key, fate);
        }
    }

    fn deploy(&mut self, key: ServiceKey, behaviour: Behaviour) {
        let definition = self.define(key.name.as_str(), behaviour);
        let id = self.rng.ids().deployment();
        let record = Some(self.new_record());
        let deployment = NewDeployment { id, task_definition: definition.key, record };
        let service = self.state.service(&key).filter(|service| self.has_providers && !service.is_daemon());
        let spec = service.map(|service| service.spec.to_owned_message());
        let spec = spec
            .map(|spec| Wire::new(pb::Service { capacity_provider_strategy: self.any_strategy(), ..spec }));
        self.update(key, |update| (update.deployment, update.spec) = (Some(deployment), spec));
    }

    fn change_bounds(&mut self) {
        let bounds = self.any_bounds();
        if let Some(key) = self.any_service() {
            self.update(key, |update| update.bounds = Some(bounds));
        }
    }

    fn delete_or_create(&mut self) {
        let name = *self.rng.pick(&NAMES);
        let key = fixture::service_key(name);
        if self.active_services().contains(&key) {
            self.must_apply(Command::DeleteService(key));
        } else if self.state.service(&key).is_none_or(|service| service.primary().is_none()) {
            self.create_service(name);
        }
    }

    fn stop_some_task(&mut self) {
        let ids: Vec<TaskId> = self.state.tasks().map(|task| task.id).collect();
        if !ids.is_empty() {
            let tasks = vec![*self.rng.pick(&ids)];
            self.stop_as_user(tasks);
        }
    }

    fn stop_as_user(&mut self, tasks: Vec<TaskId>) {
        let (code, reason) = (StopCode::UserInitiated, "Task stopped by user".to_owned());
        self.must_apply(Command::StopTasks(StopTasks { service: None, tasks, code, reason }));
    }

    /// Starts up to three standalone tasks.
    fn run_tasks(&mut self) {
        let definition = self.define("batch", Behaviour::Healthy);
        let (rules, cluster, group) = (self.any_rules(), CLUSTER.into(), "family:batch");
        let seed = self.rng.below(u64::MAX);
        let mut placer = Placer::new(&Request {
            view: &self.state,
            cluster: &cluster,
            is_fargate: false,
            rules: &rules,
            facts: &definition.facts,
            images: Default::default(),
            counted: CountScope::Group(group),
            zone: None,
            seed,
        });
        let places: Vec<InstanceId> =
            (0..3).filter_map(|_| placer.place(&definition.facts.requirements()).ok()).collect();
        let tasks = places.into_iter().map(|on| {
            let id = self.rng.ids().number();
            Task { created_at: self.now, ..fixture::task(id, on.number(), &definition, group) }
        });
        let tasks = tasks.collect();
        self.must_apply(Command::StartTasks(StartTasks { service: None, tasks }));
    }

    /// Repairs all faults, and gives every service a desired state that it can reach.
    pub(crate) fn end_faults(&mut self) {
        self.all_partitioned_until = self.now;
        for agent in self.agents.values_mut() {
            agent.partitioned_until = self.now;
            agent.off_until = self.now;
        }
        let ids: BTreeSet<InstanceId> = self.agents.keys().copied().collect();
        let ids = ids.into_iter().filter(|id| {
            self.state.instance(*id).is_some_and(|known| known.status != InstanceStatus::Inactive)
        });
        let set = SetInstanceStatus::new(ids.collect(), InstanceStatus::Active);
        self.must_apply(Command::SetInstanceStatus(set));
        let standalone: Vec<TaskId> =
            self.state.standalone_tasks(&CLUSTER.into()).map(|task| task.id).collect();
        self.stop_as_user(standalone);
        self.queue_tasks_without_deadline();
        if self.has_providers {
            (1000..1006).for_each(|number| self.add_host(number));
        }
        for key in self.active_services() {
            if key.name.as_str() == DAEMON {
                self.deploy(key, Behaviour::Healthy);
                continue;
            }
            let desired = 1 + self.rng.small(3);
            // Use only these pairs of minimum healthy and maximum percent. With other values, a deployment of a
            // one-task service might be allowed neither to start nor to stop a task.
            let (minimum_healthy_percent, maximum_percent) =
                *self.rng.pick(&[(0, 100), (50, 200), (100, 200)]);
            let bounds = DeploymentBounds { minimum_healthy_percent, maximum_percent };
            self.update(key.clone(), |update| {
                update.desired_count = Some(desired);
                update.bounds = Some(bounds);
                // Reset the deployment settings: a failed or rolled-back deployment would not reach the expected final
                // state.
                update.settings = Some(DeploymentSettings::default());
            });
            self.deploy(key, Behaviour::Healthy);
        }
    }
}
