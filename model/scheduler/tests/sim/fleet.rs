//! Builds small fleets, and looks at them from outside: by the containers on the hosts.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_proto::scheduler::v1::{ExplainRequest, WhatIfResponse, explain_request};
use berth_scheduler::explain::explain;
use berth_scheduler::what_if::{Usage, answer};
use berth_state::command::Command;
use berth_state::fixture::{self, CLUSTER};
use berth_types::core::id::{Ids, InstanceId};
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{NewDeployment, SetInstanceStatus};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::priority;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::TaskStatus;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::volume::{Claim, Source};
use berth_validation::Admission;
use berth_validation::placement::what_if::Question;

use crate::agent::Agent;
use crate::world::World;

pub(crate) type Setting = fn(&mut Service, &mut TaskDefinition);

pub(crate) const PLAIN: Setting = |_, _| {};

pub(crate) const CHECKED: Setting = |_, definition| definition.facts.containers[0].health_check = true;

pub(crate) const WITH_VOLUME: Setting = |service, definition| {
    let name = service.key.name.to_string();
    definition.facts.volumes.push(Claim { source: Source::Docker(name.clone()), name, is_writable: true });
};

pub(crate) const DAEMON: Setting = |service, _| {
    let scheduling_strategy = Some(pb::SchedulingStrategy::Daemon.into());
    service.spec = Wire::new(pb::Service { scheduling_strategy, ..Default::default() });
};

impl World {
    /// Creates hosts with these sizes in MiB. Their numbers begin at 1, and their zones alternate.
    pub(crate) fn with_hosts(seed: u64, sizes: &[u32]) -> Self {
        let mut world = Self::empty(seed);
        world.policy = berth_planners::Policy { level: world.policy.level, ..Default::default() };
        world.check_interval_ms = 60_000;
        sizes.iter().for_each(|memory_mib| world.join(4096, *memory_mib));
        world
    }

    pub(crate) fn join(&mut self, cpu_units: u32, memory_mib: u32) {
        let known = self.agents.len();
        let agent = Agent::new(fixture::instance(
            known as u128 + 1,
            ["a", "b", "c"][known % 3],
            cpu_units,
            memory_mib,
        ));
        self.must_apply(Command::RegisterInstance(Box::new(agent.offer.clone())));
        self.agents.insert(agent.id(), agent);
    }

    /// Creates a service, and lets no time pass.
    pub(crate) fn declare(
        &mut self,
        name: &str,
        [count, cpu_units, memory_mib]: [u32; 3],
        priority: i32,
        setting: Setting,
    ) {
        let mut definition = fixture::definition(name, 1, cpu_units, memory_mib);
        let mut service = fixture::service(name, count, &definition.key);
        service.deployments[0] = fixture::deployment(self.rng.below(u64::MAX), &definition.key);
        service.spec = Wire::new(pb::Service {
            tags: vec![pb::Tag { key: Some(priority::TAG.into()), value: Some(priority.to_string()) }],
            availability_zone_rebalancing: Some(pb::AvailabilityZoneRebalancing::Enabled.into()),
            ..Default::default()
        });
        setting(&mut service, &mut definition);
        service.begin_record(&self.new_record(), self.now);
        self.must_apply(Command::RegisterTaskDefinition(Box::new(definition)));
        self.must_apply(Command::CreateService(Box::new(service)));
    }

    /// Starts services of one task each, called PREFIX0, PREFIX1 and so on.
    pub(crate) fn launch(
        &mut self,
        prefix: &str,
        services: u32,
        memory_mib: u32,
        priority: i32,
        setting: Setting,
    ) {
        for number in 0..services {
            self.declare(&format!("{prefix}{number}"), [1, 0, memory_mib], priority, setting);
            self.tick();
        }
        self.pass(12);
    }

    pub(crate) fn resize(&mut self, name: &str, memory_mib: u32) {
        let service = self.state.service(&fixture::service_key(name)).expect("the service exists");
        let mut definition =
            fixture::definition(name, self.state.last_revision(&name.into()) + 1, 0, memory_mib);
        definition.facts.volumes = self
            .state
            .task_definition(&service.task_definition)
            .expect("a service has a task definition")
            .facts
            .volumes
            .clone();
        let (id, record) = (self.rng.ids().deployment(), Some(self.new_record()));
        let deployment = NewDeployment { id, task_definition: definition.key.clone(), record };
        self.must_apply(Command::RegisterTaskDefinition(Box::new(definition)));
        self.update(fixture::service_key(name), |update| update.deployment = Some(deployment));
    }

    pub(crate) fn pass(&mut self, seconds: u64) {
        (0..2 * seconds).for_each(|_| self.tick());
    }

    /// Lets time pass, and returns the fewest containers of the matching services that ran at once.
    pub(crate) fn fewest_during(&mut self, seconds: u64, prefix: &str) -> usize {
        (0..2 * seconds).fold(usize::MAX, |fewest, _| {
            self.tick();
            fewest.min(self.running(prefix))
        })
    }

    pub(crate) fn cut_power(&mut self, host: u128, seconds: u64) {
        let now = self.now;
        self.agents
            .get_mut(&InstanceId::new(host))
            .expect("the host exists")
            .power_off(now, now.plus(Duration::from_secs(seconds)));
    }

    pub(crate) fn mark(&mut self, host: u128, status: InstanceStatus) {
        let command = Command::SetInstanceStatus(SetInstanceStatus::new(vec![InstanceId::new(host)], status));
        let command = berth_scheduler::room::with_drain(
            command,
            &self.state,
            self.now,
            self.policy.level,
            self.rng.ids(),
        );
        self.must_apply(command);
    }

    /// Counts, for each host, the running containers of the families whose names begin with `prefix`.
    pub(crate) fn spread(&self, prefix: &str) -> Vec<usize> {
        let count = |agent: &Agent| {
            let running = agent.tasks.values().filter(|it| it.observed.last_status == TaskStatus::Running);
            running.filter(|it| it.definition.family.as_str().starts_with(prefix)).count()
        };
        self.agents.values().map(count).collect()
    }

    pub(crate) fn running(&self, prefix: &str) -> usize {
        self.spread(prefix).iter().sum()
    }

    pub(crate) fn tasks_ever(&self) -> usize {
        self.state.tasks().count()
    }

    pub(crate) fn is_steady(&self) -> bool {
        self.state.services().all(|service| service.steady)
    }

    pub(crate) fn ask(&self, question: &Question, usage: &Usage) -> WhatIfResponse {
        answer(&self.state, &CLUSTER.into(), question, usage, self.now)
    }

    pub(crate) fn explain(&self, service: &str) -> String {
        let mut admission = Admission {
            now: self.now,
            ids: Ids::from_seed(1),
            principal: String::new(),
            traceparent: None,
            pool: Default::default(),
            domain: String::new(),
            has_issuer: false,
            installation: Default::default(),
        };
        let subject = Some(explain_request::Subject::Service(service.to_owned()));
        let request = ExplainRequest { cluster: CLUSTER.to_owned(), subject };
        explain(&request, &self.state, &mut admission).expect("the service exists").summary
    }

    pub(crate) fn without(&self, host: u128) -> WhatIfResponse {
        self.ask(&Question::Without([InstanceId::new(host)].into()), &Usage::new())
    }
}

/// Three hosts of 4 GiB. The first runs `shop0`, and the others run `others` services of 512 MiB.
pub(crate) fn shop_beside(others: u32, priority: i32, setting: Setting) -> World {
    let mut world = World::with_hosts(1, &[4096; 3]);
    world.launch("shop", 1, 2560, 0, CHECKED);
    for host in [2, 3] {
        let pinned = |id: u128| if id == host { None } else { Some(InstanceId::new(id)) };
        let away: Vec<_> =
            (1..=3).filter_map(pinned).filter_map(|id| world.state.instance(id).cloned()).collect();
        // The other hosts are full for the moment.
        for (number, full) in (0..).zip(&away) {
            let filler =
                fixture::definition(&format!("filler{host}{number}"), 1, 0, 4096 - full.held.memory_mib);
            let tasks = vec![fixture::task(10 * host + number, full.id.number(), &filler, "fillers")];
            world.behaviours.insert(filler.key.clone(), crate::agent::Behaviour::Job(6));
            world.must_apply(Command::RegisterTaskDefinition(Box::new(filler)));
            world.must_apply(Command::StartTasks(berth_types::ecs::command::StartTasks {
                service: None,
                tasks,
            }));
        }
        world.launch(&format!("other{host}"), others / 2, 512, priority, setting);
    }
    assert_eq!(world.spread(""), [1, others as usize / 2, others as usize / 2]);
    world
}
