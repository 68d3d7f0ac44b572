//! Tests the service planner, with a test for each rule and with property tests over random states and whole
//! deployments.

use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::fixture::{Machine, definition, instance, service, service_key};
use berth_types::core::id::{DeploymentId, Ids, InstanceId, ServiceDeploymentId, TaskId};
use berth_types::ecs::command::{NewDeployment, ServiceUpdate, SetInstanceStatus};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::rollout::NewRecord;
use berth_types::ecs::service::{DeploymentBounds, Service};
use berth_types::ecs::task::{DesiredStatus, Task, TaskStatus};
use berth_types::ecs::task_definition::TaskDefinition;

use super::plan;

mod alarms;
mod bounds;
mod crashes;
mod daemon;
mod events;
mod faults;
mod grace;
mod image_health;
mod impaired;
mod lifecycle;
mod lost;
mod outage;
mod platforms;
mod providers;
mod quarantine;
mod quota;
mod restart;
mod rollback;
mod rolling;
mod rollout;
mod room;
mod routing;
mod standby;
mod task_sets;
mod traffic_shift;
mod trial;

/// A test state with the service `web`, its planner, and simulated agents that act only when the test calls `obey`.
struct World {
    machine: Machine,
    ids: Ids,
    policy: Policy,
    definitions: u32,
}

impl World {
    /// Creates six instances in three zones, and a service with `desired` tasks. The planner has not run yet.
    fn new(desired: u32) -> Self {
        Self::with(desired, DeploymentBounds::default())
    }

    fn with(desired: u32, bounds: DeploymentBounds) -> Self {
        let mut machine = Machine::new();
        for (number, zone) in (1..).zip(["a", "b", "c", "a", "b", "c"]) {
            machine.register(instance(number, zone, 1000, 1000));
        }
        let web = definition("web", 1, 100, 100);
        machine.define(&web);
        let mut service = Service { bounds, ..service("web", desired, &web.key) };
        service.begin_record(&record(1), machine.now);
        machine.create(&service);
        Self { machine, ids: Ids::from_seed(1), policy: Policy::default(), definitions: 1 }
    }

    fn plan(&mut self) -> Plan {
        plan(&self.machine.state, &service_key("web"), self.machine.now, &self.policy, &mut self.ids)
    }

    /// Runs the planner once and applies its commands.
    fn step(&mut self) -> Plan {
        let plan = self.plan();
        for command in &plan.commands {
            self.machine.must_apply(command.clone());
        }
        plan
    }

    /// Plans and applies commands until the plan is empty, without advancing time.
    fn settle(&mut self) -> Plan {
        for _ in 0..20 {
            let plan = self.step();
            if plan.has_no_commands() {
                return plan;
            }
        }
        panic!("it goes on for ever without time going on");
    }

    fn wait(&mut self, duration: Duration) {
        self.machine.now = self.machine.now.plus(duration);
    }

    /// Simulates the agents: brings each reachable task to its desired status. Returns whether anything changed.
    fn simulate_agents(&mut self) -> bool {
        let revision = self.machine.revision;
        let tasks: Vec<(TaskId, bool)> = self
            .machine
            .state
            .tasks()
            .filter(|task| !task.is_stopped() && self.machine.state.is_reachable(task))
            .map(|task| (task.id, task.desired == DesiredStatus::Running))
            .collect();
        for (id, should_run) in tasks {
            match should_run {
                true if self.task(id).is_prepared() => {}
                true if self.task(id).is_standing_by() => {
                    self.machine.observe(id, |seen| seen.last_status = TaskStatus::Pending)
                }
                true if self.task(id).observed.last_status < TaskStatus::Running => self.machine.run(id),
                true => {}
                false => self.machine.end(id),
            }
        }
        self.machine.revision > revision
    }

    /// Runs the planner and the simulated agents, advancing time, until nothing changes any more.
    fn run_until_idle(&mut self) {
        for _ in 0..200 {
            let plan = self.step();
            if !self.simulate_agents() && plan.has_no_commands() && plan.next_wake.is_none() {
                return;
            }
            self.wait(Duration::from_secs(1));
        }
        panic!("it never comes to rest: {:?}", self.service().events);
    }

    fn service(&self) -> &Service {
        self.machine.state.service(&service_key("web")).expect("the service was created")
    }

    fn task(&self, id: TaskId) -> &Task {
        self.machine.state.task(id).expect("the task exists")
    }

    /// Returns the service's unstopped tasks with desired status RUNNING.
    fn wanted(&self) -> Vec<&Task> {
        let key = service_key("web");
        let tasks = self.machine.state.tasks_of(&key).map(|task| &**task);
        tasks.filter(|task| task.desired == DesiredStatus::Running && !task.is_stopped()).collect()
    }

    /// Returns the service's tasks with desired status STOPPED that have not stopped yet.
    fn stopping(&self) -> Vec<&Task> {
        let key = service_key("web");
        let tasks = self.machine.state.tasks_of(&key).map(|task| &**task);
        tasks.filter(|task| task.desired == DesiredStatus::Stopped && !task.is_stopped()).collect()
    }

    fn wanted_on(&self, instance: u128) -> usize {
        self.wanted().iter().filter(|task| task.instance == InstanceId::new(instance)).count()
    }

    fn messages(&self) -> Vec<&str> {
        self.service().events.iter().map(|event| event.message.as_str()).collect()
    }

    fn update(&mut self, change: impl FnOnce(&mut ServiceUpdate)) {
        let mut update = ServiceUpdate {
            key: service_key("web"),
            generation: self.service().generation,
            desired_count: None,
            bounds: None,
            placement: None,
            spec: None,
            deployment: None,
            settings: None,
        };
        change(&mut update);
        self.machine.must_apply(Command::UpdateService(Box::new(update)));
    }

    fn scale(&mut self, desired: u32) {
        self.update(|update| update.desired_count = Some(desired));
    }

    /// Starts a deployment of a new task definition revision, modified by `change`.
    fn deploy(&mut self, change: impl FnOnce(&mut TaskDefinition)) -> DeploymentId {
        self.definitions += 1;
        let mut next = definition("web", self.definitions, 100, 100);
        change(&mut next);
        self.machine.define(&next);
        let id = DeploymentId::new(u64::from(self.definitions));
        self.update(|update| {
            update.deployment = Some(NewDeployment {
                id,
                task_definition: next.key.clone(),
                record: Some(record(id.number())),
            });
        });
        id
    }

    fn set_status(&mut self, instance: u128, status: InstanceStatus) {
        let ids = vec![InstanceId::new(instance)];
        self.machine.must_apply(Command::SetInstanceStatus(SetInstanceStatus::new(ids, status)));
    }

    fn set_connected(&mut self, instance: u128, connected: bool) {
        let id = InstanceId::new(instance);
        self.machine.must_apply(Command::SetInstanceConnected { id, connected });
    }
}

/// Returns a new service deployment record with `number` as its id.
fn record(number: u64) -> NewRecord {
    NewRecord { id: ServiceDeploymentId::new(u128::from(number)), images: Default::default() }
}

fn percent(minimum_healthy_percent: u32, maximum_percent: u32) -> DeploymentBounds {
    DeploymentBounds { minimum_healthy_percent, maximum_percent }
}
