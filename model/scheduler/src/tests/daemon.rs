//! Tests managed daemons from the request to running tasks, with the real service planner and simulated agents.

use std::time::Duration;

use berth_planners::Policy;
use berth_planners::ecs::reaper;
use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{self, Machine};
use berth_state::state::{State, invariant};
use berth_types::core::error::ApiError;
use berth_types::core::id::{Ids, ServiceKey, ServiceName, TaskDefinitionKey};
use berth_types::core::wire::Wire;
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::rollout::ServiceDeploymentStatus;
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::elbv2::address::Pool;
use berth_validation::Admission;
use berth_validation::ecs::daemon::definition;
use serde_json::{Value as Json, json};

use crate::service;
use crate::tests::json::message;
use crate::tests::world::with;

mod requests;
mod scheduling;

const ARN: &str = "arn:aws:ecs:us-east-1:000000000000:daemon/default/logs";

/// A test cluster with the capacity providers `a` and `b`, and the daemon task definition `logs:1`.
struct World {
    machine: Machine,
    ids: Ids,
    /// The task definition revision whose tasks fail to start, if any.
    broken: Option<u32>,
}

impl World {
    /// Creates a cluster with one host for each entry of `providers`, in that capacity provider. Hosts are numbered
    /// from 1.
    fn new(providers: &[&str]) -> Self {
        let mut world = Self { machine: Machine::new(), ids: Ids::from_seed(1), broken: None };
        let capacity_providers = ["a", "b", "FARGATE"].map(str::to_owned).to_vec();
        let spec = Wire::new(pb::Cluster { capacity_providers, ..pb::Cluster::default() });
        world.machine.must_apply(Command::UpdateCluster(Cluster { spec, ..fixture::cluster() }));
        for (number, provider) in (1..).zip(providers) {
            world.join(number, provider);
        }
        world.register(json!({})).unwrap();
        world
    }

    fn view(&self) -> &State {
        &self.machine.state
    }

    fn join(&mut self, number: u128, provider: &str) {
        self.machine.register(ContainerInstance {
            attributes: Attributes::from_iter([(ATTRIBUTE, Some(provider))]),
            registered_at: self.machine.now,
            ..fixture::instance(number, "a", 1000, 1000)
        });
    }

    fn admission(&mut self) -> Admission {
        Admission {
            now: self.machine.now,
            ids: Ids::from_seed(self.ids.number()),
            principal: "somebody".into(),
            traceparent: None,
            pool: Pool::default(),
            domain: String::new(),
            has_issuer: false,
            installation: std::sync::Arc::default(),
        }
    }

    fn register(&mut self, changes: Json) -> Result<TaskDefinitionKey, ApiError> {
        let base = json!({"family": "logs", "containerDefinitions": [{"name": "main", "image": "x", "memory": 100}]});
        let admission = self.admission();
        let (key, command) = definition::register(&message(&with(&base, changes)), self.view(), &admission)?;
        self.machine.must_apply(command);
        Ok(key)
    }

    fn delete_definition(&mut self, reference: &str) -> Result<(), ApiError> {
        let (_, command) =
            definition::delete(&message(&json!({"daemonTaskDefinition": reference})), self.view())?;
        self.machine.must_apply(command);
        Ok(())
    }

    /// Calls CreateDaemon and returns whether a new daemon was created.
    fn create(&mut self, changes: Json) -> Result<bool, ApiError> {
        let base =
            json!({"daemonName": "logs", "daemonTaskDefinitionArn": "logs:1", "capacityProviderArns": ["a"]});
        let mut admission = self.admission();
        let (_, command) = berth_validation::ecs::daemon::create(
            &message(&with(&base, changes)),
            self.view(),
            &mut admission,
        )?;
        Ok(command.map(|command| self.machine.must_apply(command)).is_some())
    }

    fn update(&mut self, changes: Json) -> Result<(), ApiError> {
        let base =
            json!({"daemonArn": ARN, "daemonTaskDefinitionArn": "logs", "capacityProviderArns": ["a"]});
        let mut admission = self.admission();
        let (_, command) = berth_validation::ecs::daemon::update(
            &message(&with(&base, changes)),
            self.view(),
            &mut admission,
        )?;
        self.machine.must_apply(command);
        Ok(())
    }

    fn delete(&mut self) -> Result<(), ApiError> {
        let (_, command) =
            berth_validation::ecs::daemon::delete(&message(&json!({"daemonArn": ARN})), self.view())?;
        self.machine.must_apply(command);
        Ok(())
    }

    /// Runs the planners until they produce no more commands, without advancing the clock.
    fn plan(&mut self) {
        let (now, policy) = (self.machine.now, Policy::default());
        let keys: Vec<ServiceKey> = self.view().services().map(|service| service.key.clone()).collect();
        for _ in 0..20 {
            let revision = self.machine.revision;
            for key in &keys {
                for command in service::plan(&self.machine.state, key, now, &policy, &mut self.ids).commands {
                    self.machine.must_apply(command);
                }
            }
            for command in reaper::plan(self.view(), now, &policy).commands {
                self.machine.must_apply(command);
            }
            if self.machine.revision == revision {
                return assert_eq!(invariant::check(&self.machine.state), Vec::<String>::new());
            }
        }
        panic!("the planners never come to rest");
    }

    /// Simulates `seconds` seconds. In each second, the planners run and the agents start and stop their tasks.
    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.plan();
            let tasks: Vec<_> = self.view().tasks().filter(|task| !task.is_stopped()).cloned().collect();
            for task in tasks.iter().filter(|task| !task.is_running()) {
                let is_broken = task.definition.family.daemon().is_some()
                    && Some(task.definition.revision) == self.broken;
                if is_broken || task.desired == DesiredStatus::Stopped {
                    self.machine.end(task.id);
                } else {
                    self.machine.run(task.id);
                }
            }
            self.machine.now = self.machine.now.plus(Duration::from_secs(1));
        }
    }

    fn daemon(&self) -> &Service {
        let key = ServiceKey { name: ServiceName::of_daemon("logs"), ..fixture::service_key("") };
        self.view().service(&key).unwrap()
    }

    fn status(&self) -> ServiceDeploymentStatus {
        self.daemon().records.deployments.back().unwrap().status
    }

    fn tasks(&self) -> Vec<&Task> {
        self.view().tasks_of(&self.daemon().key).map(AsRef::as_ref).filter(|task| task.is_running()).collect()
    }

    /// Returns the host number and revision of each running task, sorted by host.
    fn running(&self) -> Vec<(u128, u32)> {
        let mut running: Vec<_> =
            self.tasks().iter().map(|task| (task.instance.number(), task.definition.revision)).collect();
        running.sort_unstable();
        running
    }
}
