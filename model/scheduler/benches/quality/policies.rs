//! The schedulers that the benchmark compares: Berth's real planners, with agents that obey at once, and a model of Nomad.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_scheduler::placement::{CountScope, Placer, Request};
use berth_scheduler::{room, service};
use berth_state::command::Command;
use berth_state::fixture::{self, CLUSTER, Machine, service_key};
use berth_types::core::id::Ids;
use berth_types::ecs::placement::Constraint;
use berth_types::ecs::service::ServiceStatus;
use berth_types::ecs::task::DesiredStatus;
use berth_types::ecs::task_definition::TaskDefinition;

/// CPU units, MiB and GPUs.
pub(crate) type Size = [u32; 3];

/// GPU models, one bit for each. A task with 0 takes any.
pub(crate) type Models = u8;

pub(crate) type Policy = fn(Vec<(Size, Models)>) -> Box<dyn Fleet>;

pub(crate) const POLICIES: [(&str, Policy); 3] = [
    ("Nomad's score", |hosts| Box::new(Nomad::new(hosts))),
    ("Berth, as jobs", |hosts| Box::new(Jobs(machine(hosts)))),
    ("Berth, as services", |hosts| Box::new(Services(machine(hosts)))),
];

pub(crate) trait Fleet {
    /// Returns the hosts of the replicas that found room.
    fn start(&mut self, deployment: usize, size: Size, models: Models, replicas: u32) -> Vec<usize>;
    fn stop(&mut self, deployment: usize);
}

/// The mean of `ScoreFitBinPack` and the penalty for replicas on one host. Unlike Nomad, it scores every host.
struct Nomad {
    hosts: Vec<Size>,
    models: Vec<Models>,
    free: Vec<Size>,
    placed: BTreeMap<usize, (Size, Vec<usize>)>,
}

/// Jobs never move, so this measures the placer alone.
struct Jobs(Machine);

struct Services(Machine);

impl Nomad {
    fn new(hosts: Vec<(Size, Models)>) -> Self {
        let (hosts, models): (Vec<_>, _) = hosts.into_iter().unzip();
        Self { free: hosts.clone(), hosts, models, placed: BTreeMap::new() }
    }
}

impl Fleet for Nomad {
    fn start(&mut self, deployment: usize, size: Size, models: Models, replicas: u32) -> Vec<usize> {
        let mut chosen = Vec::new();
        for _ in 0..replicas {
            let score = |host: usize| {
                let term = |at: usize| {
                    10_f64.powf(f64::from(self.free[host][at] - size[at]) / f64::from(self.hosts[host][at]))
                };
                let fit = (20.0 - term(0) - term(1)) / 18.0;
                match chosen.iter().filter(|it| **it == host).count() {
                    0 => fit,
                    others => (fit - (others + 1) as f64 / f64::from(replicas)) / 2.0,
                }
            };
            let suitable =
                (0..self.hosts.len()).filter(|host| models == 0 || models & self.models[*host] != 0);
            let fitting = suitable.filter(|host| (0..3).all(|at| size[at] <= self.free[*host][at]));
            let Some(best) = fitting.min_by(|one, other| score(*other).total_cmp(&score(*one))) else {
                break;
            };
            (0..3).for_each(|at| self.free[best][at] -= size[at]);
            chosen.push(best);
        }
        self.placed.insert(deployment, (size, chosen.clone()));
        chosen
    }

    fn stop(&mut self, deployment: usize) {
        let (size, hosts) = self.placed.remove(&deployment).unwrap_or_default();
        hosts.into_iter().for_each(|host| (0..3).for_each(|at| self.free[host][at] += size[at]));
    }
}

impl Fleet for Jobs {
    fn start(&mut self, deployment: usize, size: Size, models: Models, replicas: u32) -> Vec<usize> {
        let (group, cluster, rules) = (deployment.to_string(), CLUSTER.into(), Default::default());
        let definition = define(&mut self.0, &group, size, models);
        let mut placer = Placer::new(&Request {
            view: &self.0.state,
            cluster: &cluster,
            is_fargate: false,
            rules: &rules,
            facts: &definition.facts,
            images: Default::default(),
            counted: CountScope::Group(&group),
            zone: None,
            seed: 1,
        });
        let hosts: Vec<_> =
            (0..replicas).map_while(|_| placer.place(&definition.facts.requirements()).ok()).collect();
        let numbered = (1000 * deployment as u128..).zip(&hosts);
        self.0.start(
            numbered.map(|(id, host)| fixture::task(id, host.number(), &definition, &group)).collect(),
        );
        hosts.iter().map(|host| host.number() as usize).collect()
    }

    fn stop(&mut self, deployment: usize) {
        let tasks: Vec<_> =
            self.0.state.tasks_in_group(&CLUSTER.into(), &deployment.to_string()).map(|it| it.id).collect();
        tasks.into_iter().for_each(|id| self.0.end(id));
    }
}

impl Fleet for Services {
    fn start(&mut self, deployment: usize, size: Size, models: Models, replicas: u32) -> Vec<usize> {
        let name = deployment.to_string();
        let definition = define(&mut self.0, &name, size, models);
        self.0.create(&fixture::service(&name, replicas, &definition.key));
        self.converge();
        let key = service_key(&name);
        self.0
            .state
            .tasks_of(&key)
            .filter(|it| it.is_running())
            .map(|it| it.instance.number() as usize)
            .collect()
    }

    fn stop(&mut self, deployment: usize) {
        self.0.must_apply(Command::DeleteService(service_key(&deployment.to_string())));
        self.converge();
    }
}

impl Services {
    fn converge(&mut self) {
        let (machine, cluster) = (&mut self.0, CLUSTER.into());
        let level = berth_state::level::SUPPORTED;
        let policy = berth_planners::Policy { level, healthy_after: Duration::ZERO, ..Default::default() };
        loop {
            let (before, mut ids) = (machine.revision, Ids::from_seed(machine.revision.into()));
            let busy = machine.state.services().filter(|it| {
                it.status == ServiceStatus::Draining || (it.status == ServiceStatus::Active && !it.steady)
            });
            for key in busy.map(|it| it.key.clone()).collect::<Vec<_>>() {
                for command in service::plan(&machine.state, &key, machine.now, &policy, &mut ids).commands {
                    let _ = machine.apply(command);
                }
                for task in
                    machine.state.tasks_of(&key).filter(|it| !it.is_stopped()).cloned().collect::<Vec<_>>()
                {
                    if task.desired == DesiredStatus::Stopped {
                        machine.end(task.id);
                    } else if !task.is_running() {
                        machine.run(task.id);
                    }
                }
            }
            if machine.revision == before {
                let commands = room::plan(&machine.state, &cluster, machine.now, &policy, &mut ids).commands;
                if commands.is_empty() {
                    return;
                }
                commands.into_iter().for_each(|command| drop(machine.must_apply(command)));
            }
        }
    }
}

fn machine(hosts: Vec<(Size, Models)>) -> Machine {
    let mut machine = Machine::new();
    machine.must_apply(Command::RaiseLevel(berth_state::level::SUPPORTED));
    for (number, ([cpu_units, memory_mib, gpus], model)) in hosts.into_iter().enumerate() {
        let mut host =
            fixture::instance(number as u128 + 1, ["a", "b", "c"][number % 3], cpu_units, memory_mib);
        host.capacity.gpu_ids = (0..gpus).map(|gpu| gpu.to_string()).collect();
        host.attributes.put("model", Some(&model.to_string()));
        machine.register(host);
    }
    machine
}

fn define(
    machine: &mut Machine,
    family: &str,
    [cpu_units, memory_mib, gpus]: Size,
    models: Models,
) -> TaskDefinition {
    let mut definition = fixture::definition(family, 1, cpu_units, memory_mib);
    definition.facts.containers[0].gpus = gpus;
    if models != 0 {
        let names = (0..Models::BITS)
            .map(|bit| 1 << bit)
            .filter(|model| models & model != 0)
            .map(|model| model.to_string());
        let expression = format!("attribute:model in [{}]", Vec::from_iter(names).join(", "));
        definition.facts.constraints.push(Constraint::MemberOf(expression));
    }
    machine.define(&definition);
    definition
}
