//! A small fleet that is 60 to 100 % reserved by services, with a backlog of jobs that fills the rest. Its user deploys
//! good, slow and missing images, and drains hosts. Tasks crash, and hosts lose power.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{self, CLUSTER};
use berth_types::core::id::{InstanceId, TaskDefinitionKey};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{NewDeployment, QueueTasks};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::placement::Constraint;
use berth_types::ecs::service::DeploymentBounds;
use berth_types::ecs::task::{Queueing, Task, TaskStatus};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::volume::{Claim, Source};

use crate::agent::{Agent, Behaviour};
use crate::availability::{App, Kind, Observer, Violations};
use crate::world::World;

const HOST_MIB: u32 = 4096;
const WORKER_MIB: u32 = 384;
const BACKLOG: usize = 8;

pub(crate) struct FullFleet {
    pub(crate) world: World,
    apps: Vec<App>,
    jobs: Vec<TaskDefinition>,
    observer: Observer,
    /// When the user corrects a deployment that may not succeed, by the index of its app.
    corrections: BTreeMap<usize, Timestamp>,
    /// The one host that is drained or off, and until when.
    absence: Option<(InstanceId, Timestamp)>,
}

impl FullFleet {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = World::empty(seed);
        world.policy.retention = Duration::from_secs(20);
        world.check_interval_ms = 20_000;
        let (observer, corrections) = (Observer::default(), BTreeMap::new());
        Self { world, apps: Vec::new(), jobs: Vec::new(), observer, corrections, absence: None }
    }

    pub(crate) fn run(mut self) -> Violations {
        self.populate();
        for _ in 0..500 {
            self.disturb();
            self.tick();
        }
        for _ in 0..300 {
            self.tick();
        }
        // With room to spare and no more jobs, every deployment must end.
        self.jobs.clear();
        self.add_host(100, 20 * HOST_MIB);
        for _ in 0..400 {
            self.tick();
        }
        self.observer.finish(&self.world, &self.apps)
    }

    fn populate(&mut self) {
        let hosts = 3 + self.world.rng.small(2);
        (1..=hosts).for_each(|number| self.add_host(number, HOST_MIB));
        let database_mib = *self.world.rng.pick(&[1024, 2048]);
        self.create("logs", Kind::Daemon, (0, 128), (50, 100));
        self.create("db", Kind::Writer, (1, database_mib), (100, 200));
        self.create("files", Kind::Writer, (2, 256), (100, 200));
        self.create("site", Kind::SharingWriter, (1, 256), (100, 200));
        self.create("web", Kind::Replicas, (2, 1024), (100, 200));
        self.create("edge", Kind::OnePerHost, (3, 256), (66, 100));
        self.create("api", Kind::Replicas, (2, 512), (50, 200));
        self.create("cron", Kind::Replicas, (1, 512), (0, 100));
        let reserved: u32 = self.world.state.instances().map(|host| host.held.memory_mib).sum();
        let percent = *self.world.rng.pick(&[60, 70, 80, 90, 100, 100]);
        let workers = (hosts * HOST_MIB * percent / 100).saturating_sub(reserved).div_ceil(WORKER_MIB);
        self.create("worker", Kind::Replicas, (workers, WORKER_MIB), (100, 200));
        for (seconds, memory_mib) in [(11, 256), (17, 256), (23, 384)] {
            let job = self.define("job", Kind::Replicas, memory_mib, Behaviour::Job(seconds));
            self.jobs.push(job);
        }
    }

    fn add_host(&mut self, number: u32, memory_mib: u32) {
        let mut agent = Agent::new(fixture::instance(number.into(), "a", 4096, memory_mib));
        agent.fails_jobs = number == 1 && self.world.rng.percent(30);
        self.world.must_apply(Command::RegisterInstance(Box::new(agent.offer.clone())));
        self.world.agents.insert(agent.id(), agent);
    }

    fn define(&mut self, family: &str, kind: Kind, memory_mib: u32, behaviour: Behaviour) -> TaskDefinition {
        let revision = self.world.state.last_revision(&family.into()) + 1;
        let mut definition = fixture::definition(family, revision, 0, memory_mib);
        if kind.has_volume() {
            let source = Source::Docker(family.to_owned());
            definition.facts.volumes.push(Claim { name: family.to_owned(), source, is_writable: true });
        }
        self.world.must_apply(Command::RegisterTaskDefinition(Box::new(definition.clone())));
        self.world.behaviours.insert(definition.key.clone(), behaviour);
        definition
    }

    fn create(
        &mut self,
        name: &'static str,
        kind: Kind,
        (count, memory_mib): (u32, u32),
        percent: (u32, u32),
    ) {
        let version = self.define(name, kind, memory_mib, Behaviour::Healthy).key;
        let mut service = fixture::service(name, count, &version);
        service.deployments[0] = fixture::deployment(self.world.rng.below(u64::MAX), &version);
        service.bounds = DeploymentBounds { minimum_healthy_percent: percent.0, maximum_percent: percent.1 };
        match kind {
            Kind::Daemon => {
                let scheduling_strategy = Some(pb::SchedulingStrategy::Daemon.into());
                service.spec = Wire::new(pb::Service { scheduling_strategy, ..Default::default() });
            }
            Kind::OnePerHost => service.placement.constraints.push(Constraint::DistinctInstance),
            Kind::SharingWriter => service.settings.shares_volumes = true,
            Kind::Writer | Kind::Replicas => {}
        }
        service.begin_record(&self.world.new_record(), self.world.now);
        self.world.must_apply(Command::CreateService(Box::new(service)));
        let minimum = if kind == Kind::Writer { count - 1 } else { (count * percent.0).div_ceil(100) };
        self.apps.push(App { name, kind, count, minimum, memory_mib, version, is_sound: true });
        (0..20).for_each(|_| self.tick());
    }

    fn disturb(&mut self) {
        let app = self.world.rng.below(self.apps.len() as u64) as usize;
        let hosts: Vec<InstanceId> = self.world.agents.keys().copied().collect();
        let (host, now) = (*self.world.rng.pick(&hosts), self.world.now);
        let until = self.world.later(3, 140);
        let agent = self.world.agents.get_mut(&host).expect("the host was just chosen");
        match self.world.rng.below(400) {
            0..=3 => self.deploy(app, Behaviour::Healthy, 0),
            4..=7 => self.deploy(app, Behaviour::SlowPull, 0),
            8..=11 => self.deploy(app, Behaviour::FailsToStart, 0),
            12..=13 => self.deploy(app, Behaviour::Healthy, 256),
            14..=21 => {
                let name = self.apps[app].name;
                let mut own = agent.tasks.values_mut().filter(|it| it.definition.family.as_str() == name);
                if let Some(task) = own.find(|it| it.observed.last_status == TaskStatus::Running) {
                    task.stop(now);
                    self.observer.excuse(name, now);
                }
            }
            22..=23 if self.absence.is_none() => {
                agent.power_off(now, until);
                self.begin_absence(host, until);
            }
            24 if self.absence.is_none() => {
                self.set_status(host, InstanceStatus::Draining);
                self.begin_absence(host, until);
            }
            _ => {}
        }
    }

    fn begin_absence(&mut self, host: InstanceId, until: Timestamp) {
        self.absence = Some((host, until));
        self.observer.excuse_host(&self.world, host, &self.apps);
    }

    fn set_status(&mut self, host: InstanceId, status: InstanceStatus) {
        self.world.mark(host.number(), status);
        self.observer.drained = (status == InstanceStatus::Draining).then_some(host);
    }

    fn deploy(&mut self, app: usize, behaviour: Behaviour, more_mib: u32) {
        let App { name, kind, memory_mib, .. } = self.apps[app];
        let version: TaskDefinitionKey = self.define(name, kind, memory_mib + more_mib, behaviour).key;
        let is_sound = behaviour != Behaviour::FailsToStart && more_mib == 0;
        (self.apps[app].version, self.apps[app].is_sound) = (version.clone(), is_sound);
        self.corrections.remove(&app);
        if !is_sound {
            self.corrections.insert(app, self.world.later(20, 140));
        }
        let (id, record) = (self.world.rng.ids().deployment(), Some(self.world.new_record()));
        let deployment = NewDeployment { id, task_definition: version, record };
        self.world.update(fixture::service_key(name), |update| update.deployment = Some(deployment));
    }

    fn tick(&mut self) {
        let now = self.world.now;
        if let Some((&app, _)) = self.corrections.iter().find(|(_, at)| **at <= now) {
            self.deploy(app, Behaviour::Healthy, 0);
        }
        if let Some((host, _)) = self.absence.take_if(|(_, until)| *until <= now) {
            self.set_status(host, InstanceStatus::Active);
        }
        if !self.jobs.is_empty() && self.world.state.queued_in(&CLUSTER.into()).count() < BACKLOG {
            let tasks = self.jobs.iter().map(|job| {
                let mut task =
                    Task { created_at: now, ..fixture::task(self.world.rng.ids().number(), 0, job, "jobs") };
                task.scheduling.queue = Some(Queueing { priority: 0, deadline: None, claimed_at: None });
                task
            });
            let tasks = tasks.collect();
            self.world.must_apply(Command::QueueTasks(QueueTasks { cluster: CLUSTER.into(), tasks }));
        }
        self.world.tick();
        self.observer.check(&self.world, &self.apps);
    }
}
