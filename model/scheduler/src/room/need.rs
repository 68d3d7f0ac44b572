//! The tasks that a service lacks, and that have no room yet.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_state::ecs::view::capacity_provider::is_pinned;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::kept_room;
use berth_state::ecs::view::launch::{self, LaunchSettings};
use berth_state::state::State;
use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::capacity_provider::Distribution;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::priority;
use berth_types::ecs::resource::{Requirements, fits};
use berth_types::ecs::service::{Deployment, Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task};

use crate::claims::{Rank, serves};
use crate::eligibility::{bounds, suitable_hosts};
use crate::service::start::Template;
use crate::service::{due_stand_in, effective_deployment};

/// Identical tasks of one service.
#[derive(Clone)]
pub(crate) struct Need {
    pub(crate) service: Arc<Service>,
    /// The model of the tasks. It has no id and no host.
    pub(crate) task: Task,
    pub(crate) count: usize,
    pub(crate) rank: Rank,
    pub(crate) is_halted: bool,
    /// The one host on which a daemon's task can run.
    pub(super) host: Option<InstanceId>,
    /// The tasks that are replaced, as far as they are known.
    pub(crate) old: Vec<TaskId>,
    /// The service's own room that a new task may take over, by host.
    pub(super) reusable: BTreeMap<InstanceId, Requirements>,
    pub(super) turn: Turn,
    /// Whether the service has no task left.
    is_down: bool,
}

/// A need's place in the order, highest first. The fields are compared in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    /// At most 0 in a cluster that borrows hosts, so that a high priority gives it no advantage over their owner.
    capped_priority: i32,
    owns_hosts: bool,
    priority: i32,
}

// === impl Turn ===

impl Turn {
    fn new(priority: i32, owns_hosts: bool) -> Self {
        let capped_priority = if owns_hosts { priority } else { priority.min(0) };
        Self { capped_priority, owns_hosts, priority }
    }
}

// === impl Need ===

impl Need {
    /// Returns what a service needs for the tasks that it is missing, `most` at most.
    pub(crate) fn of_missing(view: &State, service: &Arc<Service>, most: usize, now: Timestamp) -> Vec<Self> {
        let Some(deployment) = deployment(view, service) else { return Vec::new() };
        let present = kept_room::staying_tasks(view, &service.key).count();
        let missing = (bounds(view, service, deployment).desired as usize).saturating_sub(present);
        Self::of(view, service, Rank::Missing, missing, most, now)
    }

    /// Returns what a service needs for tasks that replace running ones.
    pub(crate) fn of_extra(view: &State, service: &Arc<Service>, most: usize, now: Timestamp) -> Vec<Self> {
        let Some(deployment) = deployment(view, service) else { return Vec::new() };
        let done =
            kept_room::staying_tasks(view, &service.key).filter(|task| !is_outgoing(view, task, deployment));
        let left = (service.desired_count as usize).saturating_sub(done.count());
        // A deployment goes on in the room of the tasks that it has replaced, but a drain frees none.
        let count = if service.deployments.len() > 1 && !is_shifting(service) { left.min(1) } else { left };
        Self::of(view, service, Rank::Extra, count.min(most), most, now)
    }

    /// Returns what a service needs for the tasks that its planner could not place.
    pub(super) fn of_unplaced(view: &State, service: &Arc<Service>, now: Timestamp) -> Vec<Self> {
        let Some(unplaced) = service.refused.as_ref().map(|refused| refused.unplaced as usize) else {
            return Vec::new();
        };
        if service.is_daemon() {
            Self::of_daemon(view, service, unplaced, now)
        } else if kept_room::staying_tasks(view, &service.key).count() < service.desired_count as usize {
            Self::of_missing(view, service, unplaced, now)
        } else {
            Self::of_extra(view, service, unplaced, now)
        }
    }

    /// Like [`Self::of_unplaced`], but makes no room for a replacement that is progressing by itself, or whose tasks
    /// fail.
    pub(super) fn of_waiting(view: &State, service: &Arc<Service>, now: Timestamp) -> Vec<Self> {
        let is_stuck = || {
            let mut tasks =
                view.tasks_of(&service.key).filter(|task| !task.is_stopped() && view.is_reachable(task));
            let failed_at = deployment(view, service).and_then(|deployment| deployment.last_crash_at);
            let is_surging = kept_room::staying_tasks(view, &service.key).count()
                > service.desired_count as usize
                && service.settings.shifting.is_none()
                && service.task_sets.is_empty();
            let has_crashed_lately = service.deployments.len() != 1
                && failed_at.is_some_and(|at| now.since(at) <= super::PROMISE_TIMEOUT);
            !is_surging && tasks.all(|task| task.is_running()) && !has_crashed_lately
        };

        let mut needs = Self::of_unplaced(view, service, now);
        needs.retain(|need| need.rank != Rank::Extra || is_stuck());
        needs
    }

    /// Returns one need for each of the first `most` hosts that have no room for a daemon's current version.
    fn of_daemon(view: &State, service: &Arc<Service>, most: usize, now: Timestamp) -> Vec<Self> {
        if service.status != ServiceStatus::Active {
            return Vec::new();
        }
        let Some(deployment) = service.primary() else { return Vec::new() };
        let Some(definition) = view.task_definition(&deployment.task_definition) else { return Vec::new() };
        let task = Template::new(service, deployment, definition, now).into_task();

        let mut covered =
            BTreeSet::from_iter(kept_room::promised_to(view, &service.key).map(|entry| entry.host));
        let mut reusable = BTreeMap::new();
        for present in view.tasks_of(&service.key).filter(|task| !task.is_stopped()) {
            if present.deployment() == Some(deployment.id) || !present.is_running() {
                covered.insert(present.instance);
            } else {
                reusable.insert(present.instance, present.held.clone());
            }
        }

        let mut hosts = suitable_hosts(view, service, deployment);
        hosts.retain(|host| host.takes_tasks() && !covered.contains(&host.id));
        hosts.sort_by_key(|host| reusable.contains_key(&host.id));

        let priority = priority::of_service(service);
        let need = |host: &ContainerInstance| Self {
            service: Arc::clone(service),
            task: task.clone(),
            count: 1,
            rank: if reusable.contains_key(&host.id) { Rank::Extra } else { Rank::Tied },
            is_halted: deployment.trouble.halted,
            host: Some(host.id),
            old: Vec::new(),
            reusable: match reusable.get(&host.id) {
                Some(room) => BTreeMap::from([(host.id, room.clone())]),
                None => BTreeMap::new(),
            },
            turn: Turn::new(priority, true),
            is_down: false,
        };
        let lacks_room = |need: &Self| {
            let Some(host) = need.host.and_then(|id| view.instance(id)) else { return false };
            let wanted = need.wanted_on(host.id);
            fits(&wanted, &host.capacity, &kept_room::taken_after(view, host, &[])).is_err()
                || (need.rank == Rank::Tied && view.budget(&host.cluster).excess(&wanted).is_some())
        };
        hosts.into_iter().map(need).filter(lacks_room).take(most).collect()
    }

    /// Returns one need for each capacity provider, for those of `count` tasks that have no kept room.
    fn of(
        view: &State,
        service: &Arc<Service>,
        rank: Rank,
        count: usize,
        most: usize,
        now: Timestamp,
    ) -> Vec<Self> {
        if count == 0 {
            return Vec::new();
        }
        let Some(deployment) = deployment(view, service) else { return Vec::new() };
        let Some(definition) = view.task_definition(&deployment.task_definition) else { return Vec::new() };
        let template = Template::new(service, deployment, definition, now).into_task();

        // Kept room that is large enough spares a task its need. Smaller room reduces what a task needs on that host.
        let mut own = kept_room::on(view, None);
        own.retain(|kept| {
            kept.service.key == service.key
                && kept.standby.is_none()
                && view.instance(kept.host).is_some_and(|host| host.takes_tasks())
        });
        let (enough, too_small): (Vec<_>, Vec<_>) =
            own.into_iter().partition(|kept| serves(kept, &template.needs));
        let mut reusable: BTreeMap<_, _> =
            too_small.iter().map(|kept| (kept.host, kept.entry.room.clone())).collect();

        let (outgoing, current): (Vec<_>, Vec<_>) = kept_room::staying_tasks(view, &service.key)
            .partition(|task| is_outgoing(view, task, deployment));
        if rank == Rank::Extra && bounds(view, service, deployment).may_stop_first() {
            reusable.extend(outgoing.iter().map(|task| (task.instance, task.held.clone())));
        }
        let is_down = outgoing.is_empty() && current.is_empty();

        let mut division = Distribution::new(LaunchSettings::strategy_of(service, deployment.id), current);
        let mut counts: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        for _ in 0..count.saturating_sub(enough.len()).min(most) {
            *counts.entry(division.add()).or_default() += 1;
        }

        let is_tied =
            rank == Rank::Missing && is_pinned(view, &service.key.cluster, Some(service), &definition.facts);
        let owns_hosts = !fargate::uses_other_clusters(view, &service.key.cluster);
        let turn = Turn::new(priority::of_service(service), owns_hosts);
        let need = |(provider, count)| {
            let mut task = template.clone();
            launch::assign(view, &mut task, provider);
            Self {
                service: Arc::clone(service),
                task,
                count,
                rank: if is_tied { Rank::Tied } else { rank },
                is_halted: deployment.trouble.halted,
                host: None,
                old: Vec::new(),
                reusable: reusable.clone(),
                turn,
                is_down,
            }
        };
        counts.into_iter().map(need).collect()
    }

    /// Returns the next task that a service would start, without an id or a host.
    pub(crate) fn model(view: &State, service: &Service, now: Timestamp) -> Option<Task> {
        let deployment = deployment(view, service)?;
        let definition = view.task_definition(&deployment.task_definition)?;
        Some(Template::new(service, deployment, definition, now).into_task())
    }

    /// Returns whether some of the tasks would be of no use without the others. A traffic shift waits for all new tasks.
    pub(super) fn is_indivisible(&self) -> bool {
        self.rank == Rank::Extra && is_shifting(&self.service)
    }

    /// Returns the room that a task needs on a host, beyond what its service has there.
    pub(super) fn wanted_on(&self, host: InstanceId) -> Requirements {
        self.task.needs.minus(&self.reusable.get(&host).cloned().unwrap_or_default())
    }

    pub(crate) fn priority(&self) -> i32 {
        priority::of_service(&self.service)
    }

    /// The order of claims. Large tasks come before small ones, which fit into what is left.
    pub(crate) fn order(&self) -> (Reverse<i32>, Rank, Reverse<[u32; 4]>, ServiceKey) {
        let Requirements { gpus, memory_mib, cpu_units, .. } = self.task.needs;
        let urgency = [self.is_down.into(), gpus, memory_mib, cpu_units];
        (Reverse(self.priority()), self.rank, Reverse(urgency), self.service.key.clone())
    }

    /// Returns the running tasks that the new ones replace, which must not repel them.
    pub(super) fn outgoing(&self, view: &State) -> BTreeSet<TaskId> {
        let tasks = view.tasks_of(&self.service.key).filter(|task| task.desired == DesiredStatus::Running);
        tasks.filter(|task| task.deployment() != self.task.deployment()).map(|task| task.id).collect()
    }
}

/// Returns the deployment whose tasks the service starts. If its newest has failed, that is the last one that worked.
fn deployment<'a>(view: &State, service: &'a Service) -> Option<&'a Deployment> {
    if service.status != ServiceStatus::Active {
        return None;
    }
    if let Some(stand_in) = due_stand_in(view, service) {
        return Some(stand_in);
    }
    if service.is_daemon() {
        return None;
    }
    if let Some(primary) = service.primary() {
        return Some(effective_deployment(service, primary));
    }

    let set = service.task_sets.iter().find(|set| !set.stable).or_else(|| service.task_sets.first())?;
    Some(&set.deployment)
}

fn is_shifting(service: &Service) -> bool {
    service.deployments.len() > 1 && service.settings.shifting.is_some()
}

fn is_outgoing(view: &State, task: &Task, deployment: &Deployment) -> bool {
    task.deployment() != Some(deployment.id)
        || !view.instance(task.instance).is_some_and(|host| host.takes_tasks())
}
