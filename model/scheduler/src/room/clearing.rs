//! Chooses the host on which room is made for one task, and the tasks that leave it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_planners::ecs::disruption::{Subject, permit};
use berth_state::command::Command;
use berth_state::ecs::view::{fargate, kept_room};
use berth_state::state::State;
use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{StartTasks, StopTasks};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::priority;
use berth_types::ecs::resource::{Requirements, Shortage, fits};
use berth_types::ecs::room::{MakeRoom, purpose};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, Queueing, Scheduling, StopCode, Task};

use super::trial::{start, with_placer};
use super::{Need, PROMISE_TIMEOUT, Trial};
use crate::claims::{Rank, amount};
use crate::mobility::{is_dispensable, is_movable, replacement};
use crate::placement::load_ppm;
use crate::service::start::Template;

/// The most hosts that are compared for one task, of those on which enough could leave.
const HOSTS_PER_SEARCH: usize = 8;

/// What it costs to find out whether a task may leave, in the unit of [`Trial::work`].
const HOLDER_WORK: usize = 5;

/// A task that could give up its room.
struct Holder<'a> {
    task: &'a Task,
    room: Requirements,
    priority: i32,
    may_move: bool,
    may_stop: bool,
}

/// One host, while tasks are chosen to leave it.
struct Clearing<'a> {
    host: &'a ContainerInstance,
    wanted: Requirements,
    taken: Requirements,
    /// The tasks that leave in any case.
    leaving: Vec<TaskId>,
    holders: Vec<Holder<'a>>,
    /// Each has the start of its replacement, unless it stops.
    chosen: Vec<(Holder<'a>, Option<StartTasks>)>,
}

/// Returns whether a task of the given priority may be stopped for a service.
pub(super) fn may_stop(
    view: &State,
    service: &Service,
    (task, priority): (&Task, i32),
    now: Timestamp,
) -> bool {
    task.cluster == service.key.cluster
        && priority < priority::of_service(service)
        && is_dispensable(view, task, now)
}

pub(super) fn stop(view: &State, task: &Task, service: &ServiceKey, heir: TaskId) -> StopTasks {
    StopTasks {
        service: task.service().and_then(|key| view.service(&key)).map(|it| (it.key.clone(), it.generation)),
        tasks: vec![task.id],
        code: StopCode::ServiceSchedulerInitiated,
        reason: format!("Stopped {}, which has a higher priority.", purpose(service, heir)),
    }
}

// === impl Trial ===

impl Trial {
    /// Returns the least harmful way that it finds to make room for one task.
    pub(super) fn clear_host(&mut self, need: &Need) -> Option<MakeRoom> {
        let view = &self.state.clone();
        let mut claimed: BTreeMap<InstanceId, Requirements> = BTreeMap::new();
        let rejections = with_placer(view, &need.service, &need.task, &BTreeSet::new(), |placer| {
            self.work += 2 * placer.work();
            let claims = placer.claims().iter().filter(|claim| claim.rank > Rank::Kept);
            claims.for_each(|claim| claimed.entry(claim.host).or_default().add(&claim.firm));
            placer.reasons_by_instance(&need.task.needs)
        })?;
        let mut replicas: BTreeMap<InstanceId, usize> = BTreeMap::new();
        let own = kept_room::staying_tasks(view, &need.service.key)
            .filter(|it| it.deployment() == need.task.deployment());
        let own = own
            .map(|it| it.instance)
            .chain(kept_room::promised_to(view, &need.service.key).map(|it| it.host));
        own.for_each(|host| *replicas.entry(host).or_default() += 1);
        let mut short: Vec<_> =
            rejections.iter().filter(|it| it.reasons.iter().all(|it| it.shortage().is_some())).collect();
        short.sort_by_cached_key(|it| (replicas.get(&it.instance), it.distance()));
        let gap = largest_gap(view, &need.service);
        let (mut found, mut tries) = (Vec::new(), 0);
        for host in short.into_iter().filter_map(|it| view.instance(it.instance)) {
            if fits(&need.task.needs, &host.capacity, &Requirements::default()).is_err() {
                continue;
            }
            self.work += HOLDER_WORK * (1 + host.running_count as usize);
            let mut clearing = Clearing::new(view, need, host, gap, self.now);
            claimed.get(&host.id).inspect(|room| clearing.taken.add(room));
            if clearing.is_possible() {
                found.extend(self.choose_leavers(need, clearing));
                self.state = view.clone();
                tries += 1;
            }
            if found.len() == HOSTS_PER_SEARCH || tries == 4 * HOSTS_PER_SEARCH {
                break;
            }
        }
        let best = found.into_iter().min_by_key(|it| {
            let highest = it.stopped().map(|holder| holder.priority).max();
            (highest, replicas.get(&it.host.id), it.stopped().count(), it.chosen.len())
        })?;
        self.command(need, best)
    }

    /// Leaves the replacements of moved tasks in the trial's state.
    fn choose_leavers<'a>(&mut self, need: &Need, mut clearing: Clearing<'a>) -> Option<Clearing<'a>> {
        let saves = self.saves_free_room;
        while let Some(at) =
            clearing.next(|it| (it.may_move && !(saves && it.may_stop)).then_some(it.priority))
        {
            clearing.holders[at].may_move = false;
            if let Some(start) = self.start_move(need, &clearing.holders[at]) {
                clearing.choose(at, Some(start));
            }
        }
        // A task with a volume goes last, because it can return to no other host.
        let order =
            |it: &Holder<'_>| it.may_stop.then_some((it.priority, !it.task.scheduling.volumes.is_empty()));
        while let Some(at) = clearing.next(order) {
            clearing.holders[at].may_stop = false;
            let ids: Vec<_> =
                clearing.stopped().chain([&clearing.holders[at]]).map(|it| it.task.id).collect();
            if permit(&self.state, Subject::Tasks(&ids), self.now).is_ok() {
                clearing.choose(at, None);
            }
        }
        clearing.shortages(&clearing.taken).is_empty().then(|| clearing.without_needless())
    }

    fn start_move(&mut self, need: &Need, holder: &Holder<'_>) -> Option<StartTasks> {
        let (view, old) = (&self.state, holder.task);
        self.work += 2 * view.service(&old.service()?)?.desired_count as usize;
        let service =
            Arc::clone(view.service(&old.service()?).filter(|it| is_movable(view, it, old, self.now))?);
        let definition = view.task_definition(&old.definition)?;
        let mut model = Template::new(&service, service.primary()?, definition, self.now).into_task();
        (model.scheduling.replaces, model.spec) = (Some(old.id), old.spec.clone());
        let mut excluded = BTreeSet::from([old.instance]);
        // Replicas are put together only for a missing task that is at least as important.
        if need.rank == Rank::Extra || need.priority() < holder.priority {
            excluded.extend(kept_room::staying_tasks(view, &service.key).map(|task| task.instance));
        }
        let start = start(&service, self.place(&service, &model, 1, &[old.id].into(), &excluded));
        (!start.tasks.is_empty() && self.apply(&Command::StartTasks(start.clone()))).then_some(start)
    }

    fn command(&mut self, need: &Need, clearing: Clearing<'_>) -> Option<MakeRoom> {
        let (heir, stopped) = (self.ids.task(), Vec::from_iter(clearing.stopped().map(|it| it.task.id)));
        let leaving = clearing.leaving.into_iter().chain(clearing.chosen.iter().map(|(it, _)| it.task.id));
        let mut command = self.promise(need, heir, clearing.host.id, leaving.collect());
        command.kept.room = clearing.wanted;
        command.relied_on = permit(&self.state, Subject::Tasks(&stopped), self.now).ok()?.into_relied_on();
        for (Holder { task, .. }, start) in clearing.chosen {
            if start.is_none() && task.shown_desired() == DesiredStatus::Running {
                command.stops.push(stop(&self.state, task, &need.service.key, heir));
                command.reruns.extend(task.service().is_none().then(|| self.rerun(task)));
            }
            command.moves.extend(start);
        }
        Some(command)
    }

    fn rerun(&mut self, job: &Task) -> Task {
        let priority = job.scheduling.queue.map_or(0, |queueing| queueing.priority);
        let scheduling = Scheduling {
            rules: job.scheduling.rules.clone(),
            queue: Some(Queueing { priority, deadline: None, claimed_at: None }),
            ..Scheduling::default()
        };
        Task {
            id: self.ids.task(),
            created_at: self.now,
            version: 1,
            unhealthy_at: None,
            scheduling,
            ..job.clone()
        }
    }
}

// === impl Clearing ===

impl<'a> Clearing<'a> {
    fn new(
        view: &'a State,
        need: &Need,
        host: &'a ContainerInstance,
        gap: (u32, u32),
        now: Timestamp,
    ) -> Self {
        let kept = kept_room::on(view, Some(host.id));
        let mut leaving: BTreeSet<TaskId> =
            kept.iter().flat_map(|it| kept_room::leaving(it.entry)).copied().collect();
        leaving.retain(|id| view.task(*id).is_some_and(|task| !task.is_stopped()));
        let mut holders = Vec::new();
        for task in
            view.tasks_on(host.id).filter(|it| it.cluster == need.task.cluster && !it.scheduling.is_standby)
        {
            let kept_room = kept.iter().find(|it| it.entry.task == task.id).map(|it| &it.entry.room);
            let room = kept_room.unwrap_or(&task.held);
            if room.is_empty() || leaving.contains(&task.id) || has_successor(view, &kept, task) {
                continue;
            }
            let owner = task.service().and_then(|key| view.service(&key)).map(AsRef::as_ref);
            if owner.is_some_and(|it| it.is_daemon() || it.key == need.service.key) {
                continue;
            }
            if kept_room.is_none() && is_leaving(view, owner, task, now) {
                leaving.insert(task.id);
            } else if let Some(priority) = owner.map(priority::of_service).or_else(|| job_priority(task)) {
                // A more important task moves only for one that can run nowhere else.
                let may_move = owner.is_some()
                    && task.needs.memory_mib <= gap.0
                    && task.needs.cpu_units <= gap.1
                    && (priority <= need.priority() || need.rank == Rank::Tied);
                let may_stop = may_stop(view, &need.service, (task, priority), now);
                holders.push(Holder { task, room: room.clone(), priority, may_move, may_stop });
            }
        }
        let leaving = Vec::from_iter(leaving);
        let wanted = need.task.needs.minus(&need.reusable.get(&host.id).cloned().unwrap_or_default());
        Self {
            host,
            wanted,
            taken: kept_room::taken_after(view, host, &leaving),
            leaving,
            holders,
            chosen: Vec::new(),
        }
    }

    fn shortages(&self, taken: &Requirements) -> Vec<Shortage> {
        fits(&self.wanted, &self.host.capacity, taken).err().unwrap_or_default()
    }

    fn is_possible(&self) -> bool {
        let mut taken = self.taken.clone();
        self.holders.iter().filter(|it| it.may_move || it.may_stop).for_each(|it| taken.subtract(&it.room));
        self.shortages(&taken).is_empty()
    }

    /// Returns the next holder to try, from the lowest class: the smallest whose room is enough, or else the largest.
    fn next<K: Ord>(&self, class: impl Fn(&Holder<'_>) -> Option<K>) -> Option<usize> {
        let short = self.shortages(&self.taken);
        let useful = self
            .holders
            .iter()
            .enumerate()
            .filter(|(_, it)| short.iter().any(|lack| amount(*lack, &it.room) > 0));
        let ranked = useful.filter_map(|(at, holder)| {
            let (class, size) = (class(holder)?, load_ppm(&self.host.capacity, &holder.room));
            let left = self.shortages(&self.taken.minus(&holder.room)).len();
            Some((
                class,
                left,
                if left == 0 { size } else { u64::MAX - size },
                Reverse(holder.task.created_at),
                at,
            ))
        });
        ranked.min().map(|(.., at)| at)
    }

    fn choose(&mut self, at: usize, replacement: Option<StartTasks>) {
        let holder = self.holders.remove(at);
        self.taken.subtract(&holder.room);
        self.chosen.push((holder, replacement));
    }

    fn stopped(&self) -> impl Iterator<Item = &Holder<'a>> {
        self.chosen.iter().filter(|(_, start)| start.is_none()).map(|(holder, _)| holder)
    }

    /// Spares the tasks whose room later choices have made unnecessary.
    fn without_needless(mut self) -> Self {
        for at in (0..self.chosen.len()).rev() {
            let mut taken = self.taken.clone();
            taken.add(&self.chosen[at].0.room);
            if self.shortages(&taken).is_empty() {
                self.taken = taken;
                self.chosen.remove(at);
            }
        }
        self
    }
}

/// Returns the priority of a job that may be stopped. That takes a job that may wait in the queue, because no other can
/// run again.
fn job_priority(job: &Task) -> Option<i32> {
    job.scheduling.queue.and_then(|_| priority::of_job(job))
}

fn has_successor(view: &State, kept: &[kept_room::Kept<'_>], task: &Task) -> bool {
    kept.iter().filter_map(|it| view.task(it.standby?)).any(|it| it.scheduling.predecessor == Some(task.id))
}

/// Returns whether a task is about to leave room that its service does not need again.
fn is_leaving(view: &State, owner: Option<&Service>, task: &Task, now: Timestamp) -> bool {
    let is_complete =
        |it: &Service| kept_room::staying_tasks(view, &it.key).count() >= it.desired_count as usize;
    let since = match &task.stop {
        Some(stop) => owner.is_none_or(is_complete).then_some(stop.at),
        None => owner
            .filter(|it| !it.steady && view.moved_in(&it.key.cluster).next().is_some())
            .and_then(|it| replacement(view, it, task).filter(|_| is_complete(it)))
            .map(|it| it.created_at),
    };
    since.is_some_and(|at| now.since(at) < PROMISE_TIMEOUT)
}

/// Returns the most memory and the most CPU that any host has free. No larger task can move.
fn largest_gap(view: &State, service: &Service) -> (u32, u32) {
    fargate::hosts_of(view, service).filter(|host| host.takes_tasks()).fold((0, 0), |(memory, cpu), host| {
        (
            memory.max(host.capacity.memory_mib.saturating_sub(host.held.memory_mib)),
            cpu.max(host.capacity.cpu_units.saturating_sub(host.held.cpu_units)),
        )
    })
}
