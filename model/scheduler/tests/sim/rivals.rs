//! Services of several teams and priorities compete for a full fleet in three zones. Their users deploy, scale and protect
//! tasks, and an operator drains and reboots hosts. Hosts and zones lose power. The oracles are in [`crate::stops`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{self, START, service_key};
use berth_types::application_autoscaling::{self as scaling, Bounds, Target};
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::SPOT;
use berth_types::ecs::command::{NewDeployment, SetInstanceStatus, TaskProtection};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::instance_health::{Fault, FaultKind, Verdict, Withdrawal};
use berth_types::ecs::interruption::{INTERRUPTED, Interruption};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::ecs::{priority, quarantine};
use berth_types::volume::{Claim, Source};

use crate::agent::Behaviour;
use crate::fleet::DAEMON;
use crate::stops::{Tenant, Violations, Witness};
use crate::world::World;

const HOST_MIB: u32 = 4096;
const PROJECTS: [&str; 4] = ["shop", "blog", "wiki", "chat"];

/// How often each action and each cause of a stop has occurred.
pub(crate) type Reached = BTreeMap<String, usize>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Deploy,
    DeploySlowImage,
    DeployMissingImage,
    DeployOversized,
    Create,
    CreateWithMissingImage,
    AutoScale,
    Protect,
    Crash,
    Finding,
    Drain,
    DrainWithDeadline,
    Reboot,
    SpotInterruption,
    DiskFault,
    HostLoss,
    ZoneLoss,
}

pub(crate) const ACTIONS: [Action; 17] = [
    Action::Deploy,
    Action::DeploySlowImage,
    Action::DeployMissingImage,
    Action::DeployOversized,
    Action::Create,
    Action::CreateWithMissingImage,
    Action::AutoScale,
    Action::Protect,
    Action::Crash,
    Action::Finding,
    Action::Drain,
    Action::DrainWithDeadline,
    Action::Reboot,
    Action::SpotInterruption,
    Action::DiskFault,
    Action::HostLoss,
    Action::ZoneLoss,
];

pub(crate) struct Rivals {
    world: World,
    tenants: Vec<Tenant>,
    witness: Witness,
    /// The host that is out of service, and until when. There is one such event at a time.
    absence: Option<(InstanceId, Timestamp)>,
}

impl Rivals {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = World::with_hosts(seed, &[]);
        world.policy.crash_backoff_cap = Duration::from_secs(20);
        world.policy.retention = Duration::from_secs(60);
        Self { world, tenants: Vec::new(), witness: Witness::default(), absence: None }
    }

    pub(crate) fn run(mut self) -> (Violations, Reached) {
        self.populate();
        for _ in 0..20 {
            let action = *self.world.rng.pick(&ACTIONS);
            self.act(action);
            let pause = self.world.rng.below(60);
            self.pass(pause);
        }
        // With room to spare and images that exist, every service must get its tasks.
        self.pass(250);
        self.world.join(4096, 30 * HOST_MIB);
        for at in 0..self.tenants.len() {
            if !self.tenants[at].has_image {
                self.deploy(at, Behaviour::Healthy);
            }
        }
        self.pass(480);
        self.witness.finish(&self.world, &self.tenants)
    }

    fn populate(&mut self) {
        let hosts = 4 + self.world.rng.small(4);
        (0..hosts).for_each(|_| self.world.join(4096, HOST_MIB));
        self.world.must_apply(Command::Quarantine(quarantine::Command::SetSeverity(Some(4))));
        self.world.declare("logs", [0, 0, 128], 0, DAEMON);
        let target = hosts * HOST_MIB * *self.world.rng.pick(&[70, 85, 95]) / 100;
        let mut reserved = 0;
        while reserved < target {
            reserved += self.create(Behaviour::Healthy);
            self.world.tick();
        }
        self.pass(80);
    }

    /// Creates a service, and returns the memory that it asks for.
    fn create(&mut self, behaviour: Behaviour) -> u32 {
        let rng = &mut self.world.rng;
        let has_volume = rng.percent(20);
        let count = if has_volume { 1 } else { *rng.pick(&[1, 1, 2, 3]) };
        let tenant = Tenant {
            name: format!("s{}", 10 + self.tenants.len()),
            project: PROJECTS[rng.small(4) as usize],
            priority: *rng.pick(&[-100, -100, 0, 0, 10, 100]),
            memory_mib: *rng.pick(&[512, 512, 1024, 1536]),
            minimum_percent: *rng.pick(&[100, 100, 50]),
            count,
            required: count,
            has_volume,
            has_check: rng.percent(60),
            listens_late: rng.percent(25),
            has_open_connections: rng.percent(20),
            has_image: behaviour != Behaviour::FailsToStart,
        };
        let definition = self.define(&tenant, behaviour);
        let mut service = fixture::service(&tenant.name, count, &definition.key);
        service.deployments[0] = fixture::deployment(self.world.rng.below(u64::MAX), &definition.key);
        service.bounds.minimum_healthy_percent = tenant.minimum_percent;
        let tag = |key: &str, value: String| pb::Tag { key: Some(key.to_owned()), value: Some(value) };
        service.spec = Wire::new(pb::Service {
            tags: vec![
                tag(priority::TAG, tenant.priority.to_string()),
                tag("berth:manifest", tenant.project.to_owned()),
            ],
            availability_zone_rebalancing: Some(pb::AvailabilityZoneRebalancing::Enabled.into()),
            ..Default::default()
        });
        service.begin_record(&self.world.new_record(), self.world.now);
        self.world.must_apply(Command::CreateService(Box::new(service)));
        if tenant.has_open_connections {
            self.world.with_open_connections.insert(service_key(&tenant.name));
        }
        let asked = count * tenant.memory_mib;
        self.tenants.push(tenant);
        asked
    }

    fn define(&mut self, tenant: &Tenant, behaviour: Behaviour) -> TaskDefinition {
        let revision = self.world.state.last_revision(&tenant.name.as_str().into()) + 1;
        let mut definition = fixture::definition(&tenant.name, revision, 0, tenant.memory_mib);
        definition.facts.containers[0].health_check = tenant.has_check;
        if tenant.listens_late {
            let port = pb::PortMapping { container_port: Some(8080), ..Default::default() };
            let container = pb::ContainerDefinition { port_mappings: vec![port], ..Default::default() };
            definition.definition = Wire::new(pb::TaskDefinition {
                container_definitions: vec![container],
                ..Default::default()
            });
        }
        if tenant.has_volume {
            let source = Source::Docker(tenant.name.clone());
            definition.facts.volumes.push(Claim { name: tenant.name.clone(), source, is_writable: true });
        }
        let is_late = tenant.listens_late && behaviour == Behaviour::Healthy;
        let behaviour = if is_late { Behaviour::ListensLate } else { behaviour };
        self.world.behaviours.insert(definition.key.clone(), behaviour);
        self.world.must_apply(Command::RegisterTaskDefinition(Box::new(definition.clone())));
        definition
    }

    fn act(&mut self, action: Action) {
        let at = self.world.rng.below(self.tenants.len() as u64) as usize;
        let task = self.running_task(at);
        match action {
            Action::Deploy => self.deploy(at, Behaviour::Healthy),
            Action::DeploySlowImage => self.deploy(at, Behaviour::SlowPull),
            Action::DeployMissingImage => self.deploy(at, Behaviour::FailsToStart),
            Action::DeployOversized if !self.is_steady(at) => return,
            Action::DeployOversized => self.deploy_oversized(at),
            Action::Create => drop(self.create(Behaviour::SlowPull)),
            Action::CreateWithMissingImage => drop(self.create(Behaviour::FailsToStart)),
            Action::AutoScale => self.auto_scale(at),
            Action::Protect => self.protect(),
            Action::Crash => task.into_iter().for_each(|task| self.crash(task)),
            Action::Finding => task.into_iter().for_each(|task| self.world.report_finding(task)),
            Action::Drain
            | Action::DrainWithDeadline
            | Action::Reboot
            | Action::SpotInterruption
            | Action::DiskFault
            | Action::HostLoss
            | Action::ZoneLoss => {
                if self.absence.is_some() {
                    return;
                }
                self.take_out_host(action);
            }
        }
        self.witness.count(&format!("{action:?}"));
    }

    fn running_task(&self, at: usize) -> Option<TaskId> {
        let key = service_key(&self.tenants[at].name);
        self.world.state.tasks_of(&key).find(|task| task.is_running()).map(|task| task.id)
    }

    fn deploy(&mut self, at: usize, behaviour: Behaviour) {
        self.tenants[at].has_image = behaviour != Behaviour::FailsToStart;
        self.roll_out(&self.tenants[at].clone(), behaviour);
    }

    /// Deploys a version that needs a whole host, or more than any has. It is never corrected.
    fn deploy_oversized(&mut self, at: usize) {
        let memory_mib = *self.world.rng.pick(&[HOST_MIB - 128, 100 * HOST_MIB]);
        let tenant = Tenant { memory_mib, ..self.tenants[at].clone() };
        self.roll_out(&tenant, Behaviour::Healthy);
    }

    fn is_steady(&self, at: usize) -> bool {
        self.world.state.service(&service_key(&self.tenants[at].name)).is_some_and(|service| service.steady)
    }

    fn roll_out(&mut self, tenant: &Tenant, behaviour: Behaviour) {
        let deployment = NewDeployment {
            task_definition: self.define(tenant, behaviour).key,
            id: self.world.rng.ids().deployment(),
            record: Some(self.world.new_record()),
        };
        self.world.update(service_key(&tenant.name), |update| update.deployment = Some(deployment));
        self.witness.excuse(&tenant.name, self.world.now);
    }

    fn auto_scale(&mut self, at: usize) {
        let tenant = &mut self.tenants[at];
        if tenant.has_volume {
            return;
        }
        let key = service_key(&tenant.name);
        let count = tenant.required + self.world.rng.small(4);
        tenant.count = count;
        let target = Target {
            id: tenant.name.clone(),
            service: key.clone(),
            bounds: Bounds { min: tenant.required, max: 10 },
            role_arn: String::new(),
            suspended: Default::default(),
            created_at: START,
            tags: BTreeMap::new(),
            policies: BTreeMap::new(),
            schedules: BTreeMap::new(),
            generation: 1,
        };
        self.witness.excuse(&tenant.name, self.world.now);
        if !self.world.state.autoscaling.targets.contains_key(&key) {
            self.world
                .must_apply(Command::Autoscaling(Box::new(scaling::Command::PutTarget(Box::new(target)))));
        }
        self.world.update(key, |update| update.desired_count = Some(count));
    }

    /// Protects a third of the tasks, so that some of those that are moving are among them.
    fn protect(&mut self) {
        let running = self.world.state.tasks().filter(|task| task.is_running());
        let mut tasks = Vec::from_iter(running.map(|task| task.id));
        tasks.retain(|_| self.world.rng.percent(33));
        let until = Some(self.world.later(20, 90));
        self.world.must_apply(Command::ProtectTasks(TaskProtection { tasks, until }));
    }

    fn crash(&mut self, task: TaskId) {
        let now = self.world.now;
        let containers = self.world.agents.values_mut().filter_map(|host| host.tasks.get_mut(&task));
        containers.for_each(|container| container.stop(now));
    }

    fn take_out_host(&mut self, action: Action) {
        let number = 1 + u128::from(self.world.rng.below(self.world.agents.len() as u64));
        let host = InstanceId::new(number);
        let seconds = 30 + self.world.rng.below(90);
        let now = self.world.now;
        self.absence = Some((host, now.plus(Duration::from_secs(seconds))));
        if action == Action::Drain {
            self.world.mark(number, InstanceStatus::Draining);
        } else if action == Action::DrainWithDeadline {
            let drain = SetInstanceStatus::new(vec![host], InstanceStatus::Draining);
            let deadline = Some(self.world.later(2, 20));
            self.world.must_apply(Command::SetInstanceStatus(SetInstanceStatus { deadline, ..drain }));
        } else if action == Action::Reboot {
            self.world.request_reboot(number);
        } else if action == Action::SpotInterruption {
            self.interrupt(host);
        } else if action == Action::DiskFault {
            // The fault has to outlast the wait before an evacuation.
            self.absence = Some((host, now.plus(Duration::from_secs(100 + seconds / 2))));
            let faults = vec![Fault::new(FaultKind::Writes, "")];
            let verdict = Verdict::new(faults, Withdrawal::Tasks);
            self.world.must_apply(Command::SetVerdicts(vec![(host, verdict)]));
        } else if action == Action::HostLoss {
            self.world.cut_power(number, seconds);
        } else {
            let zone = self.world.agents[&host].offer.zone().to_owned();
            self.world.hosts_in(&zone).into_iter().for_each(|number| self.world.cut_power(number, seconds));
        }
    }

    /// Turns the host's replicas into Spot tasks, and interrupts them with little notice left.
    fn interrupt(&mut self, host: InstanceId) {
        let state = &mut self.world.state;
        for mut task in Vec::from_iter(state.tasks_on(host).cloned()) {
            if task.scheduling.volumes.is_empty() && task.definition.family.as_str() != "logs" {
                let spec = pb::Task { capacity_provider_name: Some(SPOT.to_owned()), ..Default::default() };
                Arc::make_mut(&mut task).spec = Some(Wire::new(spec));
                state.tasks.insert(task.id, task);
            }
        }
        let interruption =
            Interruption { since: self.world.now.minus(Duration::from_secs(70)), by_hours: false };
        self.world.must_apply(Command::PutAttributes(vec![(host, interruption.attributes())]));
    }

    fn pass(&mut self, ticks: u64) {
        for _ in 0..ticks {
            let now = self.world.now;
            if let Some((host, _)) = self.absence.take_if(|(_, until)| *until <= now) {
                self.world.mark(host.number(), InstanceStatus::Active);
                self.world.must_apply(Command::SetVerdicts(vec![(host, Verdict::default())]));
                self.world.must_apply(Command::DeleteAttributes(vec![(host, INTERRUPTED.to_owned())]));
            }
            let before = self.world.state.clone();
            self.world.tick();
            self.witness.check(&self.world, &before, &self.tenants);
        }
    }
}
