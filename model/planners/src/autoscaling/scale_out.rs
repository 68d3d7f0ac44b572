//! Scale-out. Waiting tasks are packed into free space, then into machines that are starting, then into new ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::autoscaling::view::host;
use berth_state::ecs::view::capacity_provider;
use berth_types::autoscaling::driver::Shape;
use berth_types::autoscaling::limits::MACHINES_PER_COMMAND;
use berth_types::autoscaling::machine::{Machine, Phase, Spec};
use berth_types::autoscaling::{Command, Launch, SetDesired};
use berth_types::core::id::InstanceId;
use berth_types::core::wire::Wire;
use berth_types::ecs::attribute::{AVAILABILITY_ZONE, Attributes, CPU_ARCHITECTURE};
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::instance_health::Health;
use berth_types::ecs::isolation;
use berth_types::ecs::lease;
use berth_types::ecs::resource::{Capacity, Requirements};

use super::fleet::{Fleet, describe_backoff};
use super::pack::{self, Bin, Packer, TaskKind};
use super::{Planner, count};

/// How long a newly joined host is assumed to be healthy, because its proxy may still be starting.
const WARM_UP: Duration = Duration::from_secs(60);

impl<'a> Planner<'a> {
    pub(super) fn scale_out(&mut self, fleet: &mut Result<Fleet<'a>, String>) {
        let fleet = match fleet {
            Ok(fleet) => fleet,
            Err(reason) => return self.not_larger(reason.clone()),
        };
        fleet.changes_at().into_iter().for_each(|at| self.plan.wake_at(at));
        let (group, active) = (self.group, count(self.active().count()));
        let room = group.max.saturating_sub(active);
        let mut chosen = if self.settings.is_scaling { self.pack_waiting(fleet, room) } else { Vec::new() };
        let for_tasks = self.managed_step(count(chosen.len()), active).min(room);
        if self.settings.is_scaling && self.correct_desired(active, for_tasks) {
            return;
        }
        let wanted = for_tasks.max(group.desired.saturating_sub(active));
        if wanted == 0 {
            return self.explain_size(room);
        }
        if let Some(reason) = self.launch_blocker(fleet) {
            return self.not_larger(reason);
        }
        let wanted = usize::try_from(wanted).unwrap_or(usize::MAX).min(MACHINES_PER_COMMAND);
        let mut replaced = self.machines.iter().filter(|machine| !machine.is_active());
        while chosen.len() < wanted {
            let like = replaced.next().map(|machine| machine.spec.instance_type.as_str());
            let Some(at) = fleet.take_any(like) else { break };
            chosen.push(at);
        }
        chosen.truncate(wanted);
        if chosen.is_empty() {
            return fleet.exhaustion(self.now).into_iter().for_each(|reason| self.not_larger(reason));
        }
        let machines: Vec<Machine> = chosen.iter().map(|at| self.machine(&fleet.choices[*at].spec)).collect();
        let desired = group.desired.max(active + count(machines.len()));
        let cause = match (desired > group.desired, self.explanation.waiting_tasks) {
            (false, _) => self.status.cause.clone(),
            (true, 0) => format!("The target capacity is {} %.", self.settings.target_percent),
            (true, _) => self.waiting(),
        };
        let (group, generation) = (group.name.clone(), group.generation);
        self.change(Command::Launch(Launch { group, generation, machines, desired, cause }));
    }

    /// Returns the group size at which the needed machines make up `targetCapacity` percent of all machines.
    pub(super) fn target(&self) -> u32 {
        self.explanation.needed.saturating_mul(100).div_ceil(self.settings.target_percent.max(1))
    }

    /// Returns the number of machines that managed scaling adds in this planner run.
    fn managed_step(&self, for_tasks: u32, active: u32) -> u32 {
        match for_tasks.max(self.target().saturating_sub(active)) {
            step if step > 0 && self.settings.is_scaling => {
                step.max(self.settings.min_step).min(self.settings.max_step)
            }
            _ => 0,
        }
    }

    /// Raises the desired capacity to cover the machines in use. After failed launches, lowers the desired capacity if
    /// no task still needs the machines that failed to launch. Returns whether the desired capacity changed.
    fn correct_desired(&mut self, active: u32, for_tasks: u32) -> bool {
        let group = self.group;
        let mut desired = group.desired.max(self.target().min(active));
        if self.status.failures > 0 && self.explanation.waiting_tasks == 0 {
            desired = desired.min(active + for_tasks);
        }
        let desired = desired.min(group.max).max(group.min);
        if desired != group.desired {
            let cause = "Managed scaling set the desired capacity to what the tasks need.".to_owned();
            let (group, generation) = (group.name.clone(), group.generation);
            self.change(Command::SetDesired(SetDesired { group, generation, bounds: None, desired, cause }));
        }
        desired != group.desired
    }

    fn explain_size(&mut self, room: u32) {
        let group = self.group;
        let starting = self.machines.iter().filter(|machine| machine.is_starting()).count();
        if starting > 0 {
            self.not_larger(format!("Machines that are starting: {starting}."));
        }
        if room == 0 {
            self.not_larger(format!("It is at its maximum size of {}.", group.max));
        } else if !self.settings.is_scaling {
            self.not_larger(format!(
                "Its desired capacity is {}, and it has no managed scaling.",
                group.desired
            ));
        } else if self.explanation.waiting_tasks == 0 {
            self.not_larger(self.waiting());
        }
    }

    fn launch_blocker(&self, fleet: &Fleet<'_>) -> Option<String> {
        if self.group.is_suspended("Launch") {
            return Some("The process Launch is suspended.".to_owned());
        }
        // Stop launching once the group has twice its maximum size, counting machines being removed. Otherwise machines
        // that cannot be deleted would pile up.
        if count(self.machines.len()) >= self.group.max.saturating_mul(2) {
            return Some(
                "It has twice its maximum size, including machines that are being removed.".to_owned(),
            );
        }
        fleet.backoff.map(|backoff| describe_backoff(backoff, self.now))
    }

    fn machine(&mut self, spec: &Spec) -> Machine {
        Machine {
            id: format!("i-0{:016x}", self.ids.short()),
            group: self.group.name.clone(),
            spec: spec.clone(),
            created_at: self.now,
            phase: Phase::Planned,
            since: self.now,
            join_tokens: Vec::new(),
            driver_id: None,
            address: None,
            instance: None,
            joined_at: None,
            is_protected: self.group.protects_new_instances,
            retirement: None,
            failed_calls: 0,
            retry_at: None,
        }
    }

    /// Packs the waiting tasks onto machines, and returns the machine type and zone for at most `room` new machines.
    /// Also counts all the machines that are needed.
    fn pack_waiting(&mut self, fleet: &mut Fleet<'a>, room: u32) -> Vec<usize> {
        let (view, cluster) = (self.view, fleet.cluster.clone());
        let waiting = capacity_provider::queued_tasks(view, self.group, &cluster);
        self.explanation.waiting_tasks = count(waiting.len());
        if waiting.is_empty() {
            return Vec::new();
        }
        let kinds = pack::kinds(view, waiting);
        let mut packer = Packer::new(view, &kinds);
        self.use_free_space(&mut packer, fleet);
        self.use_starting(&mut packer);
        let blank = |choice: &super::fleet::LaunchOption<'_>| {
            self.expected_instance(&choice.spec, choice.shape, &kinds)
        };
        let blanks: Vec<ContainerInstance> = fleet.choices.iter().map(blank).collect();
        let bins: Vec<Bin<'_>> = blanks.iter().map(|blank| Bin::new(view, blank)).collect();
        let mut admissible: Vec<Vec<usize>> = bins.iter().map(|bin| packer.admissible(bin)).collect();
        self.explain_unplaceable(&packer, fleet, &bins, &admissible);
        let mut chosen = Vec::new();
        // Try one machine more than the group has room for, to detect that its maximum size is too small.
        while count(chosen.len()) <= room {
            let Some(at) = next_machine(&mut packer, fleet, &bins, &mut admissible) else { break };
            fleet.take(at);
            chosen.push(at);
        }
        let is_short = admissible.iter().flatten().any(|kind| packer.left[*kind] > 0);
        if let Some(reason) = fleet.exhaustion(self.now).filter(|_| is_short && chosen.is_empty()) {
            self.not_larger(reason);
        }
        self.explanation.needed = count(self.busy.len() + chosen.len());
        chosen
    }

    fn use_free_space(&mut self, packer: &mut Packer<'_>, fleet: &Fleet<'_>) {
        let own: BTreeMap<InstanceId, &'a Machine> =
            self.active().filter_map(|machine| Some((machine.instance?, machine))).collect();
        let starting: Vec<&str> = self
            .active()
            .filter(|machine| machine.is_starting())
            .map(|machine| machine.id.as_str())
            .collect();
        for instance in self.view.instances_in(&fleet.cluster) {
            let machine = own.get(&instance.id);
            let is_new = machine.and_then(|it| it.joined_at).is_some_and(|at| self.now.since(at) < WARM_UP);
            let healthy = (is_new && !instance.takes_tasks()).then(|| ContainerInstance {
                health: Health::default(),
                ..ContainerInstance::clone(instance)
            });
            let instance = healthy.as_ref().unwrap_or(instance);
            // Skip a host that has just registered: its machine is still counted as starting.
            let is_counted =
                instance.takes_tasks() && starting.binary_search(&instance.spec.ec2_instance_id()).is_err();
            if is_counted && packer.top_up(Bin::new(self.view, instance)) {
                self.busy.extend(machine.map(|machine| machine.id.as_str()));
            }
        }
    }

    /// Packs waiting tasks onto the machines that are starting, largest first, as was done when they were planned.
    fn use_starting(&mut self, packer: &mut Packer<'_>) {
        let shapes = self.drivers.get(&self.group.driver).map(|driver| &*driver.shapes).unwrap_or_default();
        let shape = |machine: &Machine| shapes.iter().find(|shape| shape.name == machine.spec.shape);
        let starting = self.active().filter(|machine| machine.is_starting());
        let mut starting: Vec<(&'a Machine, &Shape)> =
            starting.filter_map(|machine| Some((machine, shape(machine)?))).collect();
        starting.sort_by_key(|(machine, shape)| {
            (machine.created_at, Reverse((shape.cpu_units, shape.memory_mib)))
        });
        let mut blanks: Vec<(&Spec, ContainerInstance, Vec<usize>)> = Vec::new();
        for (machine, shape) in starting {
            let at = blanks.iter().position(|known| *known.0 == machine.spec).unwrap_or_else(|| {
                let blank = self.expected_instance(&machine.spec, shape, packer.kinds);
                let admissible = packer.admissible(&Bin::new(self.view, &blank));
                blanks.push((&machine.spec, blank, admissible));
                blanks.len() - 1
            });
            let (_, blank, admissible) = &mut blanks[at];
            let filled = packer.fill(Bin::new(self.view, blank), admissible);
            packer.commit(&filled.taken);
            if !filled.taken.is_empty() {
                self.busy.insert(&machine.id);
            }
        }
    }

    fn explain_unplaceable(
        &mut self,
        packer: &Packer<'_>,
        fleet: &Fleet<'_>,
        bins: &[Bin<'_>],
        admissible: &[Vec<usize>],
    ) {
        let by_size = |at: &usize| (fleet.choices[*at].shape.memory_mib, fleet.choices[*at].shape.cpu_units);
        let Some(largest) = (0..bins.len()).max_by_key(by_size) else { return };
        let fits_nowhere = |kind: &usize| admissible.iter().all(|kinds| kinds.binary_search(kind).is_err());
        for kind in (0..packer.kinds.len()).filter(|kind| packer.left[*kind] > 0).filter(fits_nowhere) {
            let Some(reason) = packer.blocker(&bins[largest], kind) else { continue };
            let (task, instance_type) = (packer.kinds[kind].task, &fleet.choices[largest].spec.instance_type);
            self.not_larger(format!(
                "Task {} of {} fits on no machine of this group. On {instance_type}: {}.",
                task.id,
                task.definition,
                reason.detail().trim_end_matches('.')
            ));
        }
    }

    /// Returns the empty container instance that a machine is expected to become. Until a machine of the same type has
    /// joined, the instance is assumed to have every capability.
    fn expected_instance(&self, spec: &Spec, shape: &Shape, kinds: &[TaskKind<'_>]) -> ContainerInstance {
        let is_alike =
            |machine: &&Machine| machine.spec.shape == spec.shape && machine.spec.template == spec.template;
        let sibling = self.active().filter(is_alike).find_map(|machine| host(self.view, machine));
        let profile =
            self.status.profiles.get(&spec.shape).filter(|profile| profile.template == spec.template);
        let (capacity, mut attributes) = match (sibling, profile) {
            (Some(sibling), _) => (sibling.capacity.clone(), sibling.attributes.clone()),
            (None, Some(profile)) => (profile.capacity.clone(), profile.attributes.clone()),
            (None, None) => assumed(shape, kinds),
        };
        spec.attributes.iter().for_each(|(name, value)| attributes.put(name, value));
        attributes.put(AVAILABILITY_ZONE, Some(&spec.zone));
        self.provider.into_iter().for_each(|provider| attributes.put(ATTRIBUTE, Some(&provider.name)));
        ContainerInstance {
            id: InstanceId::new(u128::MAX - 1),
            cluster: spec.cluster.clone(),
            status: InstanceStatus::Active,
            boot: Box::default(),
            identity: Box::default(),
            connected: true,
            connected_at: self.now,
            capacity,
            held: Requirements::default(),
            attributes,
            custom_attributes: Attributes::default(),
            spec: Wire::default(),
            registered_at: self.now,
            manifest_generation: 0,
            running_count: 0,
            pending_count: 0,
            version: 1,
            drain: None,
            network: None,
            address: None,
            agent_ended_at: None,
            health: Health::default(),
        }
    }
}

fn assumed(shape: &Shape, kinds: &[TaskKind<'_>]) -> (Capacity, Attributes) {
    let capacity = Capacity {
        cpu_units: shape.cpu_units,
        memory_mib: shape.memory_mib,
        gpu_ids: (0..shape.gpus.min(64)).map(|gpu| gpu.to_string()).collect(),
        disk_mib: (shape.disk_gib > 0).then(|| shape.disk_gib.saturating_mul(1024)),
        ..Capacity::default()
    };
    let required = kinds.iter().flat_map(|kind| &kind.facts.required_attributes).map(String::as_str);
    let capabilities = required.chain([
        isolation::SHARED,
        isolation::SANDBOX,
        lease::CAPABILITY,
        berth_types::ec2::network::VPC_CAPABILITY,
    ]);
    let values = [(CPU_ARCHITECTURE, Some(shape.architecture.as_str())), ("ecs.os-type", Some("linux"))];
    (capacity, capabilities.map(|name| (name, None)).chain(values).collect())
}

/// Picks one more machine to launch, and fills it with waiting tasks. Among the zones that can take a task, uses the
/// zone with the fewest machines. Prefers the machine type that takes the most load, then the cheapest, then the
/// smallest.
fn next_machine(
    packer: &mut Packer<'_>,
    fleet: &Fleet<'_>,
    bins: &[Bin<'_>],
    admissible: &mut [Vec<usize>],
) -> Option<usize> {
    let (at, filled) = fleet.available().into_iter().find_map(|zone| {
        let filled = zone.into_iter().map(|at| (at, packer.fill(bins[at].clone(), &mut admissible[at])));
        filled.filter(|(_, bin)| !bin.taken.is_empty()).min_by(|(one, first), (other, second)| {
            let (one, other) = (fleet.choices[*one].shape, fleet.choices[*other].shape);
            let price = |shape: &Shape| shape.price.unwrap_or(f64::MAX);
            let size = |shape: &Shape| (shape.gpus, shape.cpu_units, shape.memory_mib);
            (packer.load(second).cmp(&packer.load(first)))
                .then(price(one).total_cmp(&price(other)))
                .then(size(one).cmp(&size(other)))
        })
    })?;
    packer.commit(&filled.taken);
    Some(at)
}
