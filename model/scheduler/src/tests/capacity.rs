//! Tests the Auto Scaling group planner with a simulated driver and simulated agents. The real service and queue
//! planners place the tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_planners::Policy;
use berth_planners::autoscaling::{Explanation, explain, plan};
use berth_proto::ecs::v1 as pb;
use berth_state::command::{Command, Outcome};
use berth_state::fixture;
use berth_state::state::invariant;
use berth_types::autoscaling::driver::{ErrorCode, Failure};
use berth_types::autoscaling::machine::{Machine, Phase};
use berth_types::autoscaling::{self, Driver, Group, Shape, Step};
use berth_types::core::id::{ClusterName, Ids, InstanceId, TaskId};
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::CapacityProvider;
use berth_types::ecs::command::ServiceUpdate;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, TaskStatus};
use berth_types::host;
use berth_types::host::Host;

use crate::{drain, queue, service};

mod faults;
mod scale_in;
mod scale_out;

const GROUP: &str = "pool";

struct World {
    cluster: fixture::Machine,
    ids: Ids,
    /// The ids of the machines that currently exist in the simulated driver.
    exist: BTreeSet<String>,
    /// The total number of machines that the simulated driver has created.
    created: usize,
    create_error: Option<ErrorCode>,
    delete_error: Option<ErrorCode>,
    /// Whether new machines join.
    joins: bool,
    /// The memory that each host reserves for itself and does not offer to tasks.
    reserved_mib: u32,
    /// The lowest number of healthy tasks that the service `web` has had since this field was reset.
    min_healthy: usize,
}

fn shape(name: &str, cpu_units: u32, memory_mib: u32, price: f64) -> Shape {
    let (name, architecture) = (name.to_owned(), "x86_64".to_owned());
    Shape { name, cpu_units, memory_mib, architecture, price: Some(price), ..Shape::default() }
}

impl World {
    /// Creates an empty group with managed scaling, of up to ten machines with 1,000 CPU units and 1,000 MiB each.
    fn new() -> Self {
        let mut world = Self {
            cluster: fixture::Machine::new(),
            ids: Ids::from_seed(1),
            exist: BTreeSet::new(),
            created: 0,
            create_error: None,
            delete_error: None,
            joins: true,
            reserved_mib: 0,
            min_healthy: usize::MAX,
        };
        world.offer(vec![shape("small", 1000, 1000, 1.0)]);
        let zones = vec!["a".to_owned(), "b".to_owned()];
        let group = Group { name: GROUP.into(), driver: "test".into(), max: 10, zones, ..Group::default() };
        world.must(autoscaling::Command::PutGroup(Box::new(group)));
        world.provider(|_| ());
        world
    }

    /// Creates a group like [`World::new`], but with `desired` machines and without managed scaling.
    fn fixed(desired: u32) -> Self {
        let mut world = Self::new();
        world.provider(|provider| provider.managed_scaling = None);
        world.change(|group| group.desired = desired);
        world.settle();
        world
    }

    fn must(&mut self, command: impl Into<Command>) {
        self.cluster.must_apply(command.into());
    }

    fn offer(&mut self, shapes: Vec<Shape>) {
        let driver = Driver { name: "test".into(), shapes, ..Driver::default() };
        self.must(autoscaling::Command::PutDriver(Box::new(driver)));
    }

    fn provider(&mut self, change: impl FnOnce(&mut pb::AutoScalingGroupProvider)) {
        let status = Some(pb::ManagedScalingStatus::Enabled.into());
        let mut group = pb::AutoScalingGroupProvider {
            auto_scaling_group_arn: Some(GROUP.into()),
            managed_scaling: Some(pb::ManagedScaling { status, ..Default::default() }),
            ..Default::default()
        };
        change(&mut group);
        let spec = Wire::new(pb::CapacityProvider {
            auto_scaling_group_provider: Some(group),
            ..Default::default()
        });
        let provider =
            CapacityProvider { name: GROUP.into(), cluster: None, created_at: fixture::START, spec };
        self.must(Command::PutCapacityProvider(Box::new(provider)));
    }

    fn group(&self) -> &Group {
        self.cluster.state.asg().group(GROUP).unwrap()
    }

    fn change(&mut self, change: impl FnOnce(&mut Group)) {
        let mut group = self.group().clone();
        change(&mut group);
        self.must(autoscaling::Command::PutGroup(Box::new(group)));
    }

    /// Creates a service on the group's capacity provider. `size` is the CPU and memory that each task needs.
    fn serve(&mut self, name: &str, count: u32, size: (u32, u32)) {
        self.serve_with(name, count, size, |_| ());
    }

    fn serve_with(&mut self, name: &str, count: u32, size: (u32, u32), change: impl FnOnce(&mut Service)) {
        let definition = fixture::definition(name, 1, size.0, size.1);
        self.cluster.define(&definition);
        let item = pb::CapacityProviderStrategyItem {
            capacity_provider: Some(GROUP.into()),
            weight: Some(1),
            base: None,
        };
        let spec = Wire::new(pb::Service { capacity_provider_strategy: vec![item], ..Default::default() });
        let mut service = Service { spec, ..fixture::service(name, count, &definition.key) };
        change(&mut service);
        self.cluster.create(&service);
    }

    fn scale(&mut self, name: &str, count: u32) {
        let key = fixture::service_key(name);
        let generation = self.cluster.state.service(&key).unwrap().generation;
        let update = ServiceUpdate {
            key,
            generation,
            desired_count: Some(count),
            bounds: None,
            placement: None,
            deployment: None,
            spec: None,
            settings: None,
        };
        self.must(Command::UpdateService(Box::new(update)));
    }

    fn machines(&self) -> Vec<Arc<Machine>> {
        self.cluster.state.asg().machines_of(GROUP).cloned().collect()
    }

    fn phases(&self, phase: Phase) -> usize {
        self.machines().iter().filter(|machine| machine.phase == phase).count()
    }

    fn running(&self) -> usize {
        let state = &self.cluster.state;
        state.tasks().filter(|task| task.is_running() && state.is_reachable(task)).count()
    }

    fn task_on(&self, machine: &Machine) -> TaskId {
        berth_state::autoscaling::view::tasks(&self.cluster.state, machine).next().unwrap().id
    }

    fn explanation(&self) -> Explanation {
        let state = &self.cluster.state;
        explain(state, &state.asg().drivers, self.group(), self.cluster.now)
    }

    fn events(&self) -> String {
        self.cluster.state.history().map(|entry| format!("{}\n", entry.message)).collect()
    }

    fn step(&mut self, machine: &Machine, step: Step) {
        self.must(autoscaling::Command::Step { group: GROUP.into(), machine: machine.id.clone(), step });
    }

    fn lose(&mut self, machine: &Machine) {
        self.must(Command::SetInstanceConnected { id: machine.instance.unwrap(), connected: false });
    }

    /// Runs every planner once. Returns whether anything changed.
    fn plan(&mut self) -> bool {
        let (cluster, mut has_changed) = (ClusterName::new(fixture::CLUSTER), false);
        let services: Vec<_> = self.cluster.state.services().map(|service| service.key.clone()).collect();
        for turn in 0..services.len() + 3 {
            let (state, now, ids) = (&self.cluster.state, self.cluster.now, &mut self.ids);
            let plan = match turn.checked_sub(services.len()) {
                None => service::plan(state, &services[turn], now, &Policy::default(), ids),
                Some(0) => queue::plan(state, &cluster, now, ids),
                Some(1) => drain::plan(state, now),
                Some(_) => plan(state, state, GROUP, now, ids),
            };
            for command in plan.commands {
                has_changed |= self.cluster.must_apply(command) != Outcome::Unchanged;
            }
        }
        has_changed
    }

    /// Simulates the driver calls of the leader's worker, and machines joining. Returns whether anything changed.
    fn drive(&mut self) -> bool {
        let (revision, now) = (self.cluster.revision, self.cluster.now);
        let failure = |code| Failure { code, message: format!("{code:?}"), retry_after_s: None };
        for machine in self.machines().iter().filter(|machine| machine.retry_at.is_none_or(|at| at <= now)) {
            match (machine.phase, self.create_error, self.delete_error) {
                (Phase::Planned | Phase::Creating, error, _) if machine.is_active() => {
                    self.step(machine, Step::Creating { join_token: machine.id.clone() });
                    // Even a failed `create` may leave a partially created machine.
                    self.created += usize::from(self.exist.insert(machine.id.clone()));
                    let created = Step::Created { driver_id: machine.id.clone(), address: None };
                    self.step(machine, error.map(failure).map_or(created, Step::CreateFailed));
                }
                (Phase::Running, ..)
                    if self.joins && self.cluster.state.hosts().host(&machine.id).is_none() =>
                {
                    self.join(machine);
                }
                (Phase::Deleting, _, Some(code)) => self.step(machine, Step::DeleteFailed(failure(code))),
                (Phase::Deleting, _, None) => {
                    self.exist.remove(&machine.id);
                    self.step(machine, Step::Gone);
                }
                _ => {}
            }
        }
        self.cluster.revision != revision
    }

    fn join(&mut self, machine: &Machine) {
        let shapes = &self.cluster.state.asg().drivers["test"].shapes;
        let shape = shapes.iter().find(|shape| shape.name == machine.spec.shape).unwrap();
        let (number, memory_mib) = (self.ids.number(), shape.memory_mib - self.reserved_mib);
        let mut instance = fixture::instance(number, &machine.spec.zone, shape.cpu_units, memory_mib);
        instance.spec = Wire::new(pb::ContainerInstance {
            ec2_instance_id: Some(machine.id.clone()),
            ..Default::default()
        });
        let host = Host {
            id: machine.id.clone(),
            name: machine.id.clone(),
            region: None,
            cluster: instance.cluster.clone(),
            token_id: machine.id.clone(),
            agent: host::PublicKey { current: Vec::new(), previous: None, renewed_at: fixture::START },
            proxy: None,
            instance: Some(InstanceId::new(number)),
            joined_at: fixture::START,
            revoked_at: None,
        };
        self.cluster.state.hosts.hosts.insert(host.id.clone(), Arc::new(host));
        self.cluster.register(instance);
    }

    /// Simulates agents starting and stopping their assigned tasks. Returns whether anything changed.
    fn run_agents(&mut self) -> bool {
        let state = &self.cluster.state;
        let reported = state.tasks().filter(|task| !task.is_stopped() && state.is_reachable(task));
        let reported: Vec<_> =
            reported.map(|task| (task.id, task.desired, task.observed.last_status)).collect();
        let revision = self.cluster.revision;
        for (id, desired, status) in reported {
            match desired {
                DesiredStatus::Stopped => self.cluster.end(id),
                DesiredStatus::Running if status < TaskStatus::Running => self.cluster.run(id),
                DesiredStatus::Running => {}
            }
        }
        self.cluster.revision != revision
    }

    /// Runs the planners, the driver and the agents until nothing changes, without advancing the clock.
    fn settle(&mut self) {
        for _ in 0..200 {
            let has_changed = self.plan() | self.drive() | self.run_agents();
            self.min_healthy = self.min_healthy.min(self.running());
            if !has_changed {
                return assert_eq!(invariant::check(&self.cluster.state), Vec::<String>::new());
            }
        }
        panic!("it does not settle: {}", self.events());
    }

    /// Advances the simulation by `seconds`, in steps of ten seconds.
    fn advance(&mut self, seconds: u64) {
        self.settle();
        for _ in 0..seconds.div_ceil(10) {
            self.cluster.now = self.cluster.now.plus(Duration::from_secs(10));
            self.settle();
        }
    }

    fn by_zone(&self) -> Vec<usize> {
        let mut zones: BTreeMap<String, usize> = BTreeMap::new();
        self.machines().iter().for_each(|machine| *zones.entry(machine.spec.zone.clone()).or_default() += 1);
        zones.into_values().collect()
    }
}

#[track_caller]
fn assert_mentions(reasons: &[String], part: &str) {
    assert!(reasons.iter().any(|reason| reason.contains(part)), "{part:?} is not in {reasons:#?}");
}
