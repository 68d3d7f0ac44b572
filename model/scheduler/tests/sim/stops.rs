//! The oracle "no stop in vain", and those that go with it. They compare the containers on the simulated hosts with what users
//! asked for and with the stop reasons that users can read. They call nothing in the scheduler.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_scheduler::service::Cause;
use berth_state::fixture::{START, service_key};
use berth_state::state::State;
use berth_types::core::id::TaskId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::task::{StopCode, Task, TaskStatus};

use crate::agent::{Agent, LocalTask};
use crate::rivals::Reached;
use crate::world::World;

/// A short drain, the longest stop of a simulated container, and its successor's start.
const HANDOVER: Duration = Duration::from_secs(25);

/// How long the controllers may be unaware that a host is silent, and how long it may take them to declare it lost.
const SILENCE: Duration = Duration::from_secs(4);
const DETECTION: Duration = Duration::from_secs(14);

const PREVIEW: i32 = -100;

pub(crate) const CAUSES: [Cause; 7] = [
    Cause::Move,
    Cause::Priority,
    Cause::Quarantine,
    Cause::Evacuation,
    Cause::Drain,
    Cause::Reboot,
    Cause::Spot,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    /// A task stops only for one that has its image on the host.
    InVain,
    /// A task stops only for a higher priority, and not for its own project.
    Entitlement,
    /// An extra task takes no service below its minimum, except a preview.
    Minimum,
    /// A service that is down starts soon after a task has stopped for it.
    Handover,
    /// A move that nobody asked for leaves a task that answers.
    Unready,
    /// A protected task stays, unless its host or the task itself is in trouble.
    Protection,
    /// No task is sent to a host that is silent.
    SilentHost,
    /// Hosts that lose power together are declared lost together.
    Detection,
    /// Every service gets its tasks once there is room.
    Recovery,
}

/// The first violation of each rule.
pub(crate) type Violations = BTreeMap<Rule, String>;

/// A service, as its user knows it.
#[derive(Clone)]
pub(crate) struct Tenant {
    pub(crate) name: String,
    pub(crate) project: &'static str,
    pub(crate) priority: i32,
    pub(crate) memory_mib: u32,
    pub(crate) minimum_percent: u32,
    pub(crate) count: u32,
    /// The count without what auto scaling has added.
    pub(crate) required: u32,
    pub(crate) has_volume: bool,
    pub(crate) has_check: bool,
    pub(crate) listens_late: bool,
    pub(crate) has_open_connections: bool,
    pub(crate) has_image: bool,
}

#[derive(Default)]
pub(crate) struct Witness {
    violations: Violations,
    reached: Reached,
    /// When the user last changed each service.
    changed_at: BTreeMap<String, Timestamp>,
    /// The tasks that have stopped for a service that was down, each with that service and the time.
    handovers: Vec<(TaskId, String, Timestamp)>,
    /// The hosts that have no power, and since when.
    off_since: BTreeMap<u128, Timestamp>,
}

impl Witness {
    pub(crate) fn count(&mut self, what: &str) {
        *self.reached.entry(what.to_owned()).or_default() += 1;
    }

    pub(crate) fn excuse(&mut self, name: &str, now: Timestamp) {
        self.changed_at.insert(name.to_owned(), now);
    }

    /// Judges one step of the world. `before` is the state that the step began with.
    pub(crate) fn check(&mut self, world: &World, before: &State, tenants: &[Tenant]) {
        self.check_hosts(world, before);
        let is_newly_stopped = |task: &&Task| {
            task.stop.is_some() && before.task(task.id).is_some_and(|known| known.is_running())
        };
        for task in world.state.tasks().map(AsRef::as_ref).filter(is_newly_stopped) {
            if let Some(cause) = CAUSES.into_iter().find(|cause| is_stopped_for(*cause, &world.state, task)) {
                self.count(&format!("stop: {cause:?}"));
            }
            self.check_stop(world, before, task, tenants);
        }
        self.check_handovers(world);
    }

    pub(crate) fn finish(mut self, world: &World, tenants: &[Tenant]) -> (Violations, Reached) {
        // A volume ties a service to its host, which others of the same priority may have filled.
        for tenant in tenants.iter().filter(|tenant| !tenant.has_volume) {
            if count_wanted(world, &tenant.name) != tenant.count as usize {
                self.report(world, Rule::Recovery, &tenant.name);
            }
        }
        (self.violations, self.reached)
    }

    fn check_hosts(&mut self, world: &World, before: &State) {
        for host in world.agents.values() {
            if host.is_on(world.now) {
                self.off_since.remove(&host.id().number());
                continue;
            }
            let silence = world.now.since(*self.off_since.entry(host.id().number()).or_insert(world.now));
            // A host may reboot in the moment in which its power returns.
            let known = world.state.instance(host.id()).filter(|known| known.connected);
            if silence > DETECTION
                && known.is_some_and(|known| world.now.since(known.connected_at) > DETECTION)
            {
                self.report(world, Rule::Detection, "logs");
            }
            let new = world.state.tasks_on(host.id()).find(|task| before.task(task.id).is_none());
            if let Some(task) = new.filter(|_| silence > SILENCE) {
                self.report(world, Rule::SilentHost, task.definition.family.as_str());
            }
        }
    }

    fn check_stop(&mut self, world: &World, before: &State, task: &Task, tenants: &[Tenant]) {
        let Some(victim) = tenants.iter().find(|tenant| tenant.name == task.definition.family.as_str())
        else {
            return;
        };
        let stop = task.stop.as_ref().expect("the task was stopped");
        let host = world.state.instance(task.instance).expect("hosts stay registered");
        let is_choice = is_well(host)
            && stop.code == StopCode::ServiceSchedulerInitiated
            && before.quarantine().status(task.id).is_none()
            && world.state.quarantine().status(task.id).is_none();
        if !is_choice {
            return;
        }
        if before.protected_until(task.id, world.now).is_some() {
            self.report(world, Rule::Protection, &victim.name);
        }
        let heir = tenants.iter().find(|heir| stop.reason.contains(&format!("of (service {})", heir.name)));
        match heir.filter(|_| stop.reason.starts_with("Stopped")) {
            Some(heir) => self.check_displacement(world, task, victim, heir),
            None => self.check_move(world, task, victim),
        }
    }

    fn check_displacement(&mut self, world: &World, task: &Task, victim: &Tenant, heir: &Tenant) {
        let host = &world.agents[&task.instance];
        let has_image = |(_, local): (_, &LocalTask)| {
            local.definition.family.as_str() == heir.name && local.has_image(world.now)
        };
        if !host.tasks.iter().any(has_image) {
            self.report(world, Rule::InVain, &victim.name);
        }
        if heir.priority <= victim.priority || heir.project == victim.project {
            self.report(world, Rule::Entitlement, &victim.name);
        }
        let present = count_wanted(world, &heir.name);
        let minimum = (victim.count * victim.minimum_percent).div_ceil(100).max(1);
        // The controllers cannot know of a container that has died in the last moment.
        let key = service_key(&victim.name);
        let reported = world.state.tasks_of(&key).filter(|other| {
            other.is_running()
                && other.stop.is_none()
                && world.state.instance(other.instance).is_some_and(|host| host.is_heard())
        });
        let left = wanted(world, &victim.name).count().max(reported.count());
        let is_harmed = victim.priority > PREVIEW && left < minimum as usize;
        if present >= heir.required as usize && is_harmed {
            self.report(world, Rule::Minimum, &victim.name);
        }
        if present == 0 {
            self.count("stop: Priority, for a service that is down");
            self.handovers.push((task.id, heir.name.clone(), world.now));
        }
    }

    fn check_move(&mut self, world: &World, task: &Task, tenant: &Tenant) {
        let tasks = || world.state.tasks();
        let Some(replacement) = tasks().find(|other| other.scheduling.replaces == Some(task.id)) else {
            return;
        };
        let is_untouched = self.changed_at.get(&tenant.name).is_none_or(|at| *at < replacement.created_at);
        let answers = wanted(world, &tenant.name).any(|local| local.answers(world.now));
        if is_untouched
            && tenant.count == 1
            && !answers
            && world.agents[&replacement.instance].is_on(world.now)
        {
            self.report(world, Rule::Unready, &tenant.name);
        }
    }

    fn check_handovers(&mut self, world: &World) {
        let overdue = self.handovers.extract_if(.., |(.., at)| world.now.since(*at) > HANDOVER);
        for (victim, heir, at) in Vec::from_iter(overdue) {
            let mut containers = world.agents.values().filter_map(|host| host.tasks.get(&victim));
            let holds_room = containers.any(|local| local.observed.last_status != TaskStatus::Stopped);
            let is_untouched = self.changed_at.get(&heir).is_none_or(|changed_at| *changed_at < at);
            let host = world.state.task(victim).and_then(|task| world.state.instance(task.instance));
            let is_fleet_well = self.off_since.is_empty() && host.is_some_and(|host| is_well(host));
            if holds_room && is_untouched && is_fleet_well && wanted(world, &heir).count() == 0 {
                self.report(world, Rule::Handover, &heir);
            }
        }
    }

    fn report(&mut self, world: &World, rule: Rule, name: &str) {
        self.violations.entry(rule).or_insert_with(|| {
            let service = world.state.service(&service_key(name));
            let events = service.into_iter().flat_map(|service| service.events.iter().rev().take(6));
            let events = events.map(|event| format!("{:?} {}", event.created_at.since(START), event.message));
            format!("{name} at {:?}, after: {}", world.now.since(START), Vec::from_iter(events).join(" | "))
        });
    }
}

fn is_stopped_for(cause: Cause, state: &State, task: &Task) -> bool {
    let Some((stop, host)) = task.stop.as_ref().zip(state.instance(task.instance)) else { return false };
    match cause {
        Cause::Move => {
            state.tasks().any(|other| other.scheduling.replaces == Some(task.id) && other.is_running())
        }
        Cause::Priority => stop.reason.ends_with("which has a higher priority."),
        Cause::Quarantine => state.quarantine().is_quarantined(task.id),
        Cause::Evacuation => host.are_tasks_withdrawn(),
        Cause::Drain => host.status == InstanceStatus::Draining,
        Cause::Reboot => host.boot.reboot.is_some(),
        Cause::Spot => stop.code == StopCode::SpotInterruption,
    }
}

fn is_well(host: &ContainerInstance) -> bool {
    host.connected && host.placement_status() == InstanceStatus::Active && !host.are_tasks_withdrawn()
}

/// Counts the [`wanted`] containers. A task that moves and its replacement count as one.
fn count_wanted(world: &World, name: &str) -> usize {
    let stays = |task: &Task| task.is_running() && task.stop.is_none();
    let key = service_key(name);
    let replacements = world.state.tasks_of(&key).filter(|task| stays(task));
    let moving = replacements.filter_map(|task| world.state.task(task.scheduling.replaces?));
    wanted(world, name).count().saturating_sub(moving.filter(|old| stays(old)).count())
}

/// Returns the running containers of a service that nobody has told to stop, on the hosts that are not taken for lost.
fn wanted<'a>(world: &'a World, name: &'a str) -> impl Iterator<Item = &'a LocalTask> {
    let is_connected = |host: &&Agent| world.state.instance(host.id()).is_some_and(|known| known.connected);
    let containers = world.agents.values().filter(is_connected).flat_map(|host| &host.tasks);
    containers
        .filter(move |(id, local)| {
            local.definition.family.as_str() == name
                && local.observed.last_status == TaskStatus::Running
                && world.state.task(**id).is_some_and(|task| task.stop.is_none())
        })
        .map(|(_, local)| local)
}
