//! The oracles "no harm" and "no needless wait". They compare the containers on the simulated hosts with what the user
//! asked for, and call nothing in the scheduler.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use berth_state::fixture::START;
use berth_types::core::id::{InstanceId, TaskDefinitionKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::{StopCode, TaskStatus};

use crate::agent::{Agent, LocalTask};
use crate::world::World;

/// The longest stop and start of a simulated container, with the steps between them. A slow pull takes longer.
const STOP_AND_START: Duration = Duration::from_secs(10);

/// How long a service may lack a task that could run. A lost host is detected, a backoff ends, and then the longest job.
/// A pull does not count.
const LONGEST_WAIT: Duration = Duration::from_secs(65);

/// How long the controllers may be unaware that a host has lost power.
const DETECTION: Duration = Duration::from_secs(16);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    /// No harm: a stop leaves the service at or above its minimum.
    Minimum,
    /// No harm: a task that stops first is replaced within `STOP_AND_START`.
    Gap,
    /// No harm: a writer runs whenever its host does, whatever is deployed and whoever waits for room.
    Return,
    /// A volume has no more writers than the user asked for.
    Writers,
    /// No needless wait: a missing task gets the room that no other service uses.
    Wait,
    /// No needless wait: a job runs if any host can start it.
    Job,
    /// No needless wait: a deployment ends once it has room.
    Deployment,
}

/// The first violation of each rule.
pub(crate) type Violations = BTreeMap<Rule, String>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Replicas,
    OnePerHost,
    Writer,
    /// A writer whose old and new version may run at once.
    SharingWriter,
    Daemon,
}

impl Kind {
    pub(crate) fn has_volume(self) -> bool {
        matches!(self, Self::Writer | Self::SharingWriter)
    }
}

/// A service, as its user knows it.
pub(crate) struct App {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) count: u32,
    pub(crate) minimum: u32,
    pub(crate) memory_mib: u32,
    /// The revision that was deployed last.
    pub(crate) version: TaskDefinitionKey,
    /// Whether the image of that revision exists, and its size is `memory_mib`.
    pub(crate) is_sound: bool,
}

#[derive(Default)]
pub(crate) struct Observer {
    pub(crate) drained: Option<InstanceId>,
    histories: BTreeMap<&'static str, History>,
    violations: Violations,
}

#[derive(Default)]
struct History {
    running: BTreeSet<TaskId>,
    /// The times of the stops that no start has followed yet.
    gaps: VecDeque<Timestamp>,
    excused_until: Timestamp,
    waiting_since: Option<Timestamp>,
    down_since: Option<Timestamp>,
    /// The host of a writer's volume.
    home: Option<InstanceId>,
}

impl Observer {
    /// Blames an accident for the tasks that the app loses until then.
    pub(crate) fn excuse(&mut self, name: &'static str, until: Timestamp) {
        let history = self.histories.entry(name).or_default();
        history.excused_until = history.excused_until.max(until.plus(Duration::from_secs(1)));
    }

    /// Excuses the replacements that a power cut or the start of a drain may have interrupted.
    pub(crate) fn excuse_host(&mut self, world: &World, host: InstanceId, apps: &[App]) {
        let until = if self.drained == Some(host) { world.now } else { world.now.plus(DETECTION) };
        apps.iter().for_each(|app| self.excuse(app.name, until));
    }

    pub(crate) fn check(&mut self, world: &World, apps: &[App]) {
        for app in apps {
            let mut history = self.histories.remove(app.name).unwrap_or_default();
            self.check_harm(world, app, &mut history);
            self.check_wait(world, app, apps, &mut history);
            self.histories.insert(app.name, history);
        }
        // A job's owner learns its result from the API.
        let mut ends =
            world.state.tasks().filter(|it| it.deployment().is_none()).filter_map(|it| it.stop_reason());
        if ends.any(|stop| stop.code == StopCode::TaskFailedToStart) {
            self.report(world, Rule::Job, "job");
        }
    }

    pub(crate) fn finish(mut self, world: &World, apps: &[App]) -> Violations {
        for app in apps {
            let tasks: Vec<_> = world.agents.values().flat_map(|host| containers(host, app)).collect();
            if tasks.len() != self.desired(world, app)
                || tasks.iter().any(|(_, it)| it.definition != app.version)
            {
                self.report(world, Rule::Deployment, app.name);
            }
        }
        self.violations
    }

    fn check_harm(&mut self, world: &World, app: &App, history: &mut History) {
        let (mut running, mut stopping) = (BTreeSet::new(), 0);
        for host in world.agents.values().filter(|it| app.kind != Kind::Daemon || self.is_usable(world, it)) {
            for (id, task) in containers(host, app) {
                stopping += usize::from(task.observed.last_status == TaskStatus::Stopping);
                if task.observed.last_status == TaskStatus::Running {
                    running.insert(*id);
                    history.home = app.kind.has_volume().then_some(host.id());
                }
            }
        }
        let (desired, stopped) = (self.desired(world, app), history.running.difference(&running).count());
        for _ in running.difference(&history.running) {
            history.gaps.pop_front();
            history.waiting_since = None;
        }
        history
            .gaps
            .extend(std::iter::repeat_n(world.now, stopped.min(desired.saturating_sub(running.len()))));
        if world.now <= history.excused_until {
            history.gaps.clear();
        } else if stopped > 0 && running.len() < app.minimum as usize {
            self.report(world, Rule::Minimum, app.name);
        }
        if history.gaps.front().is_some_and(|at| world.now.since(*at) > STOP_AND_START) {
            self.report(world, Rule::Gap, app.name);
        }
        if app.kind == Kind::Writer && running.len() + stopping > desired {
            self.report(world, Rule::Writers, app.name);
        }
        let is_home_up = history.home.is_some_and(|home| self.is_usable(world, &world.agents[&home]));
        if lasts(&mut history.down_since, is_home_up && running.is_empty(), world.now) {
            self.report(world, Rule::Return, app.name);
        }
        history.running = running;
    }

    fn check_wait(&mut self, world: &World, app: &App, apps: &[App], history: &mut History) {
        let has_room = |host: &Agent| {
            let mut own = containers(host, app).filter(|(id, _)| history.running.contains(id));
            let is_allowed = match app.kind {
                Kind::Replicas => true,
                Kind::OnePerHost | Kind::Daemon => own.next().is_none(),
                Kind::Writer | Kind::SharingWriter => history.home == Some(host.id()),
            };
            let used_by = |other: &App| {
                // A writer or a daemon owns its room even while it cannot use it.
                let is_home = (other.kind == Kind::Daemon && app.kind != Kind::Daemon)
                    || self.histories.get(other.name).is_some_and(|it| it.home == Some(host.id()));
                let (count, used) = containers(host, other)
                    .fold((0, 0), |(count, used), (_, it)| (count + 1, used + it.memory_mib));
                used + if is_home { other.count.max(1).saturating_sub(count) * other.memory_mib } else { 0 }
            };
            let used: u32 = apps.iter().map(used_by).sum();
            is_allowed
                && self.is_usable(world, host)
                && used + app.memory_mib <= host.offer.capacity.memory_mib
        };
        let mut tasks = world.agents.values().flat_map(|host| containers(host, app));
        let is_pulling = tasks.any(|(_, task)| task.observed.last_status == TaskStatus::Pending);
        let could_run = !is_pulling
            && app.is_sound
            && history.running.len() < self.desired(world, app)
            && world.agents.values().any(has_room);
        if lasts(&mut history.waiting_since, could_run, world.now) {
            self.report(world, Rule::Wait, app.name);
        }
    }

    fn is_usable(&self, world: &World, host: &Agent) -> bool {
        host.is_on(world.now) && self.drained != Some(host.id())
    }

    fn desired(&self, world: &World, app: &App) -> usize {
        match app.kind {
            Kind::Daemon => world.agents.values().filter(|host| self.is_usable(world, host)).count(),
            Kind::Replicas | Kind::OnePerHost | Kind::Writer | Kind::SharingWriter => app.count as usize,
        }
    }

    fn report(&mut self, world: &World, rule: Rule, name: &str) {
        self.violations.entry(rule).or_insert_with(|| {
            let service = world.state.service(&berth_state::fixture::service_key(name));
            let events = service.into_iter().flat_map(|it| it.events.iter().rev().take(8));
            let events: Vec<_> =
                events.map(|it| format!("{:?} {}", it.created_at.since(START), it.message)).collect();
            let kept = berth_state::ecs::view::kept_room::on(&world.state, None).into_iter();
            let kept: Vec<_> = kept
                .map(|it| (it.host.number(), &it.service.key.name, it.room.memory_mib, it.standby.is_some()))
                .collect();
            format!(
                "{name} at {:?}, with room kept for {kept:?}, after: {}",
                world.now.since(START),
                events.join(" | ")
            )
        });
    }
}

/// Returns the app's tasks that use memory on the host.
fn containers<'a>(host: &'a Agent, app: &'a App) -> impl Iterator<Item = (&'a TaskId, &'a LocalTask)> {
    host.tasks.iter().filter(|(_, task)| {
        task.observed.last_status < TaskStatus::Stopped
            && !task.is_standby
            && task.definition.family.as_str() == app.name
    })
}

/// Tracks since when a condition has held, and returns whether that is longer than `LONGEST_WAIT`.
fn lasts(since: &mut Option<Timestamp>, holds: bool, now: Timestamp) -> bool {
    *since = holds.then(|| since.unwrap_or(now));
    since.is_some_and(|at| now.since(at) > LONGEST_WAIT)
}
