//! Chooses the host on which room is made for one task, and the tasks that leave it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_planners::ecs::disruption::{Subject, permit};
use berth_state::command::Command;
use berth_state::ecs::view::mobility::{self, Mover};
use berth_state::ecs::view::{fargate, kept_room};
use berth_state::state::State;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::resource::{Requirements, Shortage, fits};
use berth_types::ecs::room::MakeRoom;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, Task};

use super::trial::{start, with_placer};
use super::{Need, PROMISE_TIMEOUT, Trial, quota};
use crate::claims::{Rank, amount};
use crate::handover::{self, Claimant};
use crate::placement::{Reason, load_ppm};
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
    view: &'a State,
    claimant: Claimant<'a>,
    host: &'a ContainerInstance,
    wanted: Requirements,
    taken: Requirements,
    /// The tasks that leave in any case.
    leaving: Vec<TaskId>,
    holders: Vec<Holder<'a>>,
    chosen: Vec<Leaver<'a>>,
}

/// A task that has been chosen to leave.
struct Leaver<'a> {
    holder: Holder<'a>,
    /// The start of its replacement on another host. `None` if the task stops without one.
    replacement: Option<StartTasks>,
}

/// The most memory and the most CPU that any host has free. No larger task can move.
#[derive(Clone, Copy, Default)]
struct Gap {
    memory_mib: u32,
    cpu_units: u32,
}

/// Returns how much the stop of a task would hurt, given the tasks that stop with it. A service's last tasks come after its spare
/// ones, and a task with a volume comes last because it can return to no other host.
pub(super) fn harm(view: &State, task: &Task, others: &[&Task]) -> (Option<i32>, bool, bool) {
    let owner = task.service().and_then(|key| view.service(&key));
    let is_spare = owner.is_none_or(|owner| handover::can_spare(view, owner, &[others, &[task]].concat()));
    (handover::priority_of(view, task), !is_spare, !task.scheduling.volumes.is_empty())
}

/// Returns whether these tasks may all stop for the claimant now.
pub(super) fn may_stop(view: &State, claimant: Claimant<'_>, tasks: &[&Task], now: Timestamp) -> bool {
    let ids = Vec::from_iter(tasks.iter().map(|task| task.id));
    handover::may_displace(view, claimant, tasks, now) && permit(view, Subject::Tasks(&ids), now).is_ok()
}

// === impl Trial ===

impl Trial {
    /// Returns the least harmful way that it finds to make room for one task, and the tasks that would have to stop.
    pub(super) fn clear_host(&mut self, need: &Need) -> Option<(MakeRoom, Vec<TaskId>)> {
        let view = &self.state.clone();
        let mut claimed: BTreeMap<InstanceId, Requirements> = BTreeMap::new();
        let rejections = with_placer(view, &need.service, &need.task, &BTreeSet::new(), |placer| {
            self.work += 2 * placer.work();
            let claims = placer.claims().iter().filter(|claim| claim.rank > Rank::Kept);
            for claim in claims {
                claimed.entry(claim.host).or_default().add(&claim.firm);
            }
            placer.reasons_by_instance(&need.task.needs)
        })?;

        // The hosts that lack nothing but room, first those with the fewest replicas of the service.
        let replicas = replicas_by_host(view, need);
        let is_room = |reason: &Reason| reason.shortage().is_some() || matches!(reason, Reason::Quota(_));
        let mut short = Vec::from_iter(rejections.iter().filter(|rejection| {
            need.host.is_none_or(|host| host == rejection.instance) && rejection.reasons.iter().all(is_room)
        }));
        short.sort_by_cached_key(|rejection| (replicas.get(&rejection.instance), rejection.distance()));

        let gap = largest_gap(view, &need.service);
        let mut found = Vec::new();
        let mut tries = 0;
        for host in short.into_iter().filter_map(|rejection| view.instance(rejection.instance)) {
            if fits(&need.task.needs, &host.capacity, &Requirements::default()).is_err() {
                continue;
            }

            self.work += HOLDER_WORK * (1 + host.running_count as usize);
            let mut clearing = Clearing::new(view, need, self.claimant(need, host.id), host, gap, self.now);
            if let Some(room) = claimed.get(&host.id) {
                clearing.taken.add(room);
            }
            if clearing.is_possible() && !clearing.awaits_claimant() {
                found.extend(self.choose_leavers(need, clearing));
                // Undo the moves, so that every host is judged on the same state.
                self.state = view.clone();
                tries += 1;
            }
            if found.len() == HOSTS_PER_SEARCH || tries == 4 * HOSTS_PER_SEARCH {
                break;
            }
        }

        let best = found.into_iter().min_by_key(|clearing| {
            let stopped = clearing.stopped();
            let worst = stopped.iter().map(|task| harm(view, task, &stopped)).max();
            let worst = worst.map(|(priority, is_needed, _)| (priority, is_needed));
            (worst, replicas.get(&clearing.host.id), stopped.len(), clearing.chosen.len())
        })?;
        self.command(need, best)
    }

    fn claimant<'a>(&self, need: &'a Need, host: InstanceId) -> Claimant<'a> {
        let key = &need.service.key;
        let standbys = self.state.tasks_of(key).filter(|task| task.is_standing_by());
        let coming = kept_room::promised_to(&self.state, key).count()
            + standbys.filter(|task| task.scheduling.predecessor.is_none()).count();
        let claimant = Claimant::new(&self.state, &need.service, host, coming);
        Claimant { is_extra: claimant.is_extra || self.is_drain, ..claimant }
    }

    /// Chooses tasks until the host has room: first those that can move, and then those that may stop. Leaves the
    /// replacements of moved tasks in the trial's state.
    fn choose_leavers<'a>(&mut self, need: &Need, mut clearing: Clearing<'a>) -> Option<Clearing<'a>> {
        let saves_free_room = self.saves_free_room;
        let move_order = |holder: &Holder<'_>| {
            let stops_instead = saves_free_room && holder.may_stop;
            (holder.may_move && !stops_instead).then_some(holder.priority)
        };
        while let Some(at) = clearing.next(move_order) {
            clearing.holders[at].may_move = false;
            if let Some(start) = self.start_move(need, &clearing.holders[at]) {
                clearing.choose(at, Some(start));
            }
        }

        loop {
            let mut stopped = clearing.stopped();
            let order =
                |holder: &Holder<'_>| holder.may_stop.then(|| harm(clearing.view, holder.task, &stopped));
            let Some(at) = clearing.next(order) else { break };
            clearing.holders[at].may_stop = false;
            stopped.push(clearing.holders[at].task);
            if may_stop(&self.state, clearing.claimant, &stopped, self.now) {
                clearing.choose(at, None);
            }
        }

        clearing.shortages(&clearing.taken).is_empty().then(|| clearing.without_needless())
    }

    fn start_move(&mut self, need: &Need, holder: &Holder<'_>) -> Option<StartTasks> {
        let view = &self.state;
        let old = holder.task;
        let service = Arc::clone(view.service(&old.service()?)?);
        self.work += 2 * service.desired_count as usize;
        if mobility::obstacle(view, &service, old, mover(view, need), self.now).is_some() {
            return None;
        }

        let definition = view.task_definition(&old.definition)?;
        let mut model = Template::new(&service, service.primary()?, definition, self.now).into_task();
        model.scheduling.replaces = Some(old.id);
        model.spec = old.spec.clone();

        let mut excluded = BTreeSet::from([old.instance]);
        // Replicas are put together only for a missing task that is at least as important.
        if need.rank == Rank::Extra || need.priority() < holder.priority {
            excluded.extend(kept_room::staying_tasks(view, &service.key).map(|task| task.instance));
        }

        let start = start(&service, self.place(&service, &model, 1, &[old.id].into(), &excluded));
        (!start.tasks.is_empty() && self.apply(&Command::StartTasks(start.clone()))).then_some(start)
    }

    fn command(&mut self, need: &Need, clearing: Clearing<'_>) -> Option<(MakeRoom, Vec<TaskId>)> {
        let host = clearing.host.id;
        let mut stopped = clearing.stopped();
        let mut leaving = clearing.leaving;
        leaving.extend(clearing.chosen.iter().map(|leaver| leaver.holder.task.id));

        let for_quota =
            quota::free(clearing.view, need, clearing.claimant, host, &stopped, self.now, &mut self.work)?;
        leaving.extend(for_quota.iter().map(|task| task.id));
        stopped.extend(for_quota);

        let heir = self.ids.task();
        let mut command = self.promise(need, heir, host, leaving);
        command.kept.room = clearing.wanted;
        command.moves = clearing.chosen.into_iter().filter_map(|leaver| leaver.replacement).collect();
        let running = stopped.into_iter().filter(|task| task.shown_desired() == DesiredStatus::Running);
        Some((command, running.map(|task| task.id).collect()))
    }
}

// === impl Clearing ===

impl<'a> Clearing<'a> {
    fn new(
        view: &'a State,
        need: &Need,
        claimant: Claimant<'a>,
        host: &'a ContainerInstance,
        gap: Gap,
        now: Timestamp,
    ) -> Self {
        let kept = kept_room::on(view, Some(host.id));
        let mut leaving: BTreeSet<TaskId> =
            kept.iter().flat_map(|room| kept_room::leaving(room.entry)).copied().collect();
        leaving.retain(|id| view.task(*id).is_some_and(|task| !task.is_stopped()));

        let mut holders = Vec::new();
        for task in view
            .tasks_on(host.id)
            .filter(|task| task.cluster == need.task.cluster && !task.scheduling.is_standby)
        {
            let kept_room = kept.iter().find(|room| room.entry.task == task.id).map(|room| &room.entry.room);
            let room = kept_room.unwrap_or(&task.held);
            if room.is_empty() || leaving.contains(&task.id) || has_successor(view, &kept, task) {
                continue;
            }
            let owner = task.service().and_then(|key| view.service(&key)).map(AsRef::as_ref);
            if owner.is_some_and(|owner| owner.is_daemon() || owner.key == need.service.key) {
                continue;
            }

            if kept_room.is_none() && is_leaving(view, owner, task, now) {
                leaving.insert(task.id);
            } else if let Some(priority) = handover::priority_of(view, task) {
                // A more important task moves only for one that can run nowhere else.
                let may_move = owner.is_some()
                    && task.needs.memory_mib <= gap.memory_mib
                    && task.needs.cpu_units <= gap.cpu_units
                    && (priority <= need.priority() || need.rank == Rank::Tied);
                let may_stop =
                    priority < need.priority() && handover::may_displace(view, claimant, &[task], now);
                holders.push(Holder { task, room: room.clone(), priority, may_move, may_stop });
            }
        }

        let leaving = Vec::from_iter(leaving);
        Self {
            view,
            claimant,
            host,
            wanted: need.wanted_on(host.id),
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
        for holder in self.holders.iter().filter(|holder| holder.may_move || holder.may_stop) {
            taken.subtract(&holder.room);
        }
        self.shortages(&taken).is_empty()
    }

    /// Returns whether a task of the claimant leaves this host only once it is replaced. Its replacement would wait for it.
    fn awaits_claimant(&self) -> bool {
        self.leaving.iter().filter_map(|id| self.view.task(*id)).any(|task| {
            task.service().is_some_and(|key| key == self.claimant.service.key)
                && task.desired == DesiredStatus::Running
                && mobility::replacement(self.view, task).is_some()
        })
    }

    /// Returns the next holder to try, from the lowest class: the smallest whose room is enough, or else the largest.
    fn next<K: Ord>(&self, class: impl Fn(&Holder<'_>) -> Option<K>) -> Option<usize> {
        let short = self.shortages(&self.taken);
        let useful = self
            .holders
            .iter()
            .enumerate()
            .filter(|(_, holder)| short.iter().any(|lack| amount(*lack, &holder.room) > 0));
        let ranked = useful.filter_map(|(at, holder)| {
            let class = class(holder)?;
            let size = load_ppm(&self.host.capacity, &holder.room);
            let shortages_left = self.shortages(&self.taken.minus(&holder.room)).len();
            let size_order = if shortages_left == 0 { size } else { u64::MAX - size };
            Some((class, shortages_left, size_order, Reverse(holder.task.created_at), at))
        });
        ranked.min().map(|(.., at)| at)
    }

    fn choose(&mut self, at: usize, replacement: Option<StartTasks>) {
        let holder = self.holders.remove(at);
        self.taken.subtract(&holder.room);
        self.chosen.push(Leaver { holder, replacement });
    }

    fn stopped(&self) -> Vec<&'a Task> {
        let stopped = self.chosen.iter().filter(|leaver| leaver.replacement.is_none());
        stopped.map(|leaver| leaver.holder.task).collect()
    }

    /// Spares the tasks whose room later choices have made unnecessary.
    fn without_needless(mut self) -> Self {
        for at in (0..self.chosen.len()).rev() {
            let mut taken = self.taken.clone();
            taken.add(&self.chosen[at].holder.room);
            if self.shortages(&taken).is_empty() {
                self.taken = taken;
                self.chosen.remove(at);
            }
        }
        self
    }
}

/// Counts the replicas of the need's deployment that each host has, or has promised room for.
fn replicas_by_host(view: &State, need: &Need) -> BTreeMap<InstanceId, usize> {
    let mut replicas = BTreeMap::new();
    for task in kept_room::staying_tasks(view, &need.service.key) {
        if task.deployment() == need.task.deployment() {
            *replicas.entry(task.instance).or_default() += 1;
        }
    }
    for entry in kept_room::promised_to(view, &need.service.key) {
        *replicas.entry(entry.host).or_default() += 1;
    }
    replicas
}

/// Returns on whose behalf tasks move for a need.
fn mover(view: &State, need: &Need) -> Mover {
    let is_stranded = |task: &Task| {
        !task.is_stopped()
            && view.instance(task.instance).is_some_and(|host| !host.connected || host.is_leaving())
    };
    let is_recovery =
        !need.service.is_daemon() && view.tasks_of(&need.service.key).any(|task| is_stranded(task));
    if is_recovery { Mover::Recovery } else { Mover::Berth }
}

fn has_successor(view: &State, kept: &[kept_room::Kept<'_>], task: &Task) -> bool {
    let mut standbys = kept.iter().filter_map(|room| view.task(room.standby?));
    standbys.any(|standby| standby.scheduling.predecessor == Some(task.id))
}

/// Returns whether a task is about to leave room that its service does not need again.
fn is_leaving(view: &State, owner: Option<&Service>, task: &Task, now: Timestamp) -> bool {
    let is_complete = |service: &Service| {
        kept_room::staying_tasks(view, &service.key).count() >= service.desired_count as usize
    };
    let since = match (&task.stop, owner) {
        (Some(stop), _) if owner.is_none_or(is_complete) => Some(stop.at),
        (None, Some(owner)) if !owner.steady && view.moved_in(&owner.key.cluster).next().is_some() => {
            match mobility::replacement(view, task) {
                Some(replacement) if is_complete(owner) => Some(replacement.created_at),
                _ => None,
            }
        }
        _ => None,
    };
    since.is_some_and(|at| now.since(at) < PROMISE_TIMEOUT)
}

fn largest_gap(view: &State, service: &Service) -> Gap {
    let mut gap = Gap::default();
    for host in fargate::hosts_of(view, service).filter(|host| host.takes_tasks()) {
        gap.memory_mib = gap.memory_mib.max(host.capacity.memory_mib.saturating_sub(host.held.memory_mib));
        gap.cpu_units = gap.cpu_units.max(host.capacity.cpu_units.saturating_sub(host.held.cpu_units));
    }
    gap
}
