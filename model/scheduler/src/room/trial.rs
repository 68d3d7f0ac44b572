//! A copy of the state, on which tasks get room one after another. Each decision is applied before the next is made.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::scheduler::v1::ForecastAction as Action;
use berth_state::command::{Command, Outcome};
use berth_state::ecs::view::capacity_provider::{CapacitySource, rules_of};
use berth_state::ecs::view::fit::Images;
use berth_state::ecs::view::{fargate, kept_room};
use berth_state::state::State;
use berth_state::state::shared::SharedValues;
use berth_types::core::id::{Ids, InstanceId, ServiceKey, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{StartTasks, StopTasks};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::room::{HEIR_LEVEL, KeptRoom, MakeRoom, Promise};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, StopCode, Task};

use super::Need;
use super::need::Turn;
use crate::claims::Rank;
use crate::gpu;
use crate::placement::{CountScope, Placer, Rejections, Request};

/// The [`Trial::work`] that one trial may spend on making room.
const SEARCH_BUDGET: usize = 500_000;

/// What building a placer costs apart from the pass over the hosts, and what starting one task costs.
const PLACEMENT_WORK: usize = 100;

#[derive(Clone)]
pub(crate) struct Trial {
    pub(crate) state: State,
    pub(crate) now: Timestamp,
    pub(crate) ids: Ids,
    /// The decisions, as commands for the real state.
    pub(super) promises: Vec<MakeRoom>,
    pub(crate) steps: Vec<Step>,
    pub(crate) unmet: Vec<Need>,
    /// The cost so far, in visits to a host, a service or a task.
    pub(crate) work: usize,
    search_work: usize,
    /// Whether tasks of a lower priority stop although they could move, because others need the free room.
    pub(super) saves_free_room: bool,
    /// Whether the hosts that the trial does without are only drained, so that their tasks keep running until they are replaced.
    pub(crate) is_drain: bool,
}

#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) action: Action,
    pub(crate) service: Option<ServiceKey>,
    pub(crate) old: Option<TaskId>,
    pub(crate) to: Option<InstanceId>,
    pub(crate) needs: Requirements,
    pub(crate) needed_by: Option<ServiceKey>,
}

// === impl Step ===

impl Step {
    fn of(action: Action, task: &Task, old: Option<TaskId>, to: Option<InstanceId>) -> Self {
        Self { action, service: task.service(), old, to, needs: task.needs.clone(), needed_by: None }
    }
}

// === impl Trial ===

impl Trial {
    pub(crate) fn new(view: &State, now: Timestamp, seed: u128) -> Self {
        Self {
            state: view.clone(),
            now,
            ids: Ids::from_seed(seed),
            promises: Vec::new(),
            steps: Vec::new(),
            unmet: Vec::new(),
            work: 0,
            search_work: 0,
            saves_free_room: false,
            is_drain: false,
        }
    }

    /// Returns whether the command had its full effect.
    pub(crate) fn apply(&mut self, command: &Command) -> bool {
        let state_revision = self.state.revision() + 1;
        let shared = SharedValues::for_trial(HEIR_LEVEL, self.now);
        match self.state.apply_in_region(state_revision, self.now, shared, command).reply {
            Ok(Outcome::Applied) => true,
            Ok(Outcome::Started { refused }) => refused.is_empty(),
            Ok(Outcome::Unchanged) | Err(_) => false,
        }
    }

    /// Loses hosts, and finds room for their tasks until `limit` of them have been tried.
    pub(crate) fn lose(mut self, hosts: &BTreeSet<InstanceId>, limit: usize) -> Self {
        let mut lost: BTreeMap<ServiceKey, Vec<TaskId>> = BTreeMap::new();
        for &id in hosts {
            for kept in kept_room::on(&self.state, Some(id)) {
                lost.entry(kept.service.key.clone()).or_default().push(kept.entry.task);
            }
            for task in self.state.tasks_on(id).filter(|task| task.shown_desired() == DesiredStatus::Running)
            {
                match task
                    .service()
                    .filter(|key| self.state.service(key).is_some_and(|service| !service.is_daemon()))
                {
                    Some(key) => lost.entry(key).or_default().push(task.id),
                    None => self.steps.push(Step::of(Action::End, task, Some(task.id), None)),
                }
            }
            self.apply(&Command::SetInstanceConnected { id, connected: false });
        }

        let needs = lost.into_iter().flat_map(|(key, old)| self.replacements(&key, old)).collect();
        self.settle(needs, limit)
    }

    /// Meets the needs in order, and then those of the services that were stopped for them.
    pub(crate) fn settle(mut self, needs: Vec<Need>, limit: usize) -> Self {
        let mut gentle = self.clone();
        gentle.meet_all(needs.clone(), limit);
        if gentle.unmet.is_empty() || gentle.steps.iter().all(|step| step.action != Action::Move) {
            return gentle;
        }

        // The moves may have used up free room that an unmet need lacks, so try again with stops in their place.
        self.saves_free_room = true;
        self.work = gentle.work;
        self.meet_all(needs, limit);
        gentle.work = self.work;
        if self.damage() < gentle.damage() { self } else { gentle }
    }

    /// Returns the turn of each task that has no room, highest first.
    fn damage(&self) -> Vec<Turn> {
        let mut all: Vec<_> =
            self.unmet.iter().flat_map(|need| std::iter::repeat_n(need.turn, need.count)).collect();
        all.sort_unstable_by_key(|turn| Reverse(*turn));
        all
    }

    fn meet_all(&mut self, mut needs: Vec<Need>, limit: usize) {
        while let Some(turn) = needs.iter().map(|need| need.turn).max() {
            let mut equals: Vec<_> = needs.extract_if(.., |need| need.turn == turn).collect();
            equals.sort_by_cached_key(Need::order);

            let first = self.steps.len();
            // Only the tasks of a complete service can move, so a need that is met may help an earlier one.
            for _ in 0..2 {
                let before = self.steps.len();
                for (tried, need) in equals.iter_mut().enumerate() {
                    if self.promises.len().max(tried) < limit {
                        self.meet(need);
                    }
                }
                equals.retain(|need| need.count > 0);
                if self.steps.len() == before {
                    break;
                }
            }
            self.unmet.append(&mut equals);

            // The services whose tasks were stopped now need room themselves.
            let mut stopped: BTreeMap<ServiceKey, Vec<TaskId>> = BTreeMap::new();
            for step in self.steps[first..].iter().filter(|step| step.action == Action::Stop) {
                if let Some(key) = &step.service {
                    stopped.entry(key.clone()).or_default().extend(step.old);
                }
            }
            for (key, mut old) in stopped {
                old.extend(needs.extract_if(.., |need| need.service.key == key).flat_map(|need| need.old));
                needs.extend(self.replacements(&key, old));
            }
        }
    }

    pub(crate) fn replacements(&self, key: &ServiceKey, mut old: Vec<TaskId>) -> Vec<Need> {
        let Some(service) = self.state.service(key) else { return Vec::new() };
        let most = old.len() + service.refused.as_ref().map_or(0, |refused| refused.unplaced as usize);
        let mut needs = Need::of_missing(&self.state, service, most, self.now);
        for need in &mut needs {
            need.old = old.split_off(old.len().saturating_sub(need.count));
        }
        needs
    }

    /// Like [`Self::meet`], but changes nothing for a need that is useless unless it is met in full.
    pub(super) fn meet_if_useful(&mut self, need: &mut Need) {
        let before = need.is_indivisible().then(|| self.clone());
        self.meet(need);
        if need.count > 0
            && let Some(before) = before
        {
            *self = Self { work: self.work, search_work: self.search_work, ..before };
        }
    }

    /// Finds room for as many of the tasks as possible, and leaves the others in `need`.
    pub(crate) fn meet(&mut self, need: &mut Need) {
        if need.is_halted {
            return;
        }
        if need.host.is_none() {
            self.take_free_room(need);
        }
        if need.count > 0 && self.gets_machine(need) {
            while need.count > 0 {
                self.note(need, Action::NewMachine, None);
            }
        }

        while need.count > 0 && self.search_work < SEARCH_BUDGET {
            let before = self.work;
            let found = self.clear_host(need);
            self.search_work += self.work - before;
            let Some((made, displaced)) = found else { break };
            if !self.apply(&Command::MakeRoom(Box::new(made.clone()))) {
                break;
            }
            self.stop(displaced.clone());

            let moved = made.moves.iter().flat_map(|start| &start.tasks);
            let moved =
                moved.map(|task| Step::of(Action::Move, task, task.scheduling.replaces, Some(task.instance)));
            let stopped = displaced.iter().filter_map(|id| self.state.task(*id));
            let steps = moved.chain(stopped.map(|task| Step::of(Action::Stop, task, Some(task.id), None)));
            self.steps.extend(steps.map(|step| Step { needed_by: Some(need.service.key.clone()), ..step }));

            self.note(need, Action::Start, Some(made.kept.host));
            need.reusable.remove(&made.kept.host);
            self.promises.push(made);
        }
    }

    /// Stops tasks on the copy, as their planners will.
    pub(crate) fn stop(&mut self, tasks: Vec<TaskId>) {
        let code = StopCode::ServiceSchedulerInitiated;
        self.apply(&Command::StopTasks(StopTasks { service: None, tasks, code, reason: String::new() }));
    }

    fn take_free_room(&mut self, need: &mut Need) {
        let outgoing = need.outgoing(&self.state);
        let tasks = self.place(&need.service, &need.task, need.count, &outgoing, &BTreeSet::new());
        let has_kept_room =
            kept_room::on(&self.state, None).iter().any(|kept| kept.service.key == need.service.key);

        for tasks in tasks.chunks(TASKS_PER_COMMAND) {
            for task in tasks {
                let promise = self.promise(need, task.id, task.instance, Vec::new());
                if has_kept_room {
                    // Without its own promise, the task would use up room that is kept for another.
                    self.apply(&Command::MakeRoom(Box::new(promise.clone())));
                }
                self.promises.push(promise);
                self.note(need, Action::Start, Some(task.instance));
            }
            self.apply(&Command::StartTasks(start(&need.service, tasks.to_vec())));
        }
    }

    /// Returns whether a capacity provider would add a host for the need.
    fn gets_machine(&self, need: &Need) -> bool {
        let view = &self.state;
        let cluster = &need.service.key.cluster;
        need.rank != Rank::Tied
            && view.budget(cluster).excess(&need.task.needs).is_none()
            && CapacitySource::of_task(view, &need.task)
                .is_some_and(|supply| supply.blocked_reason(view, cluster).is_empty())
    }

    /// Records that one task of the need is provided for.
    fn note(&mut self, need: &mut Need, action: Action, to: Option<InstanceId>) {
        need.count -= 1;
        self.steps.push(Step::of(action, &need.task, need.old.pop(), to));
    }

    pub(super) fn promise(
        &self,
        need: &Need,
        task: TaskId,
        host: InstanceId,
        leaving: Vec<TaskId>,
    ) -> MakeRoom {
        let room = need.task.needs.clone();
        let promise = Some(Promise { at: self.now, leaving });
        MakeRoom {
            service: (need.service.key.clone(), need.service.generation),
            kept: KeptRoom { task, host, room, promise },
            moves: Vec::new(),
            stops: Vec::new(),
            reruns: Vec::new(),
            relied_on: Vec::new(),
        }
    }

    /// Chooses hosts for up to `count` copies of `model`, without starting them.
    pub(super) fn place(
        &mut self,
        service: &Service,
        model: &Task,
        count: usize,
        leaving: &BTreeSet<TaskId>,
        excluded: &BTreeSet<InstanceId>,
    ) -> Vec<Task> {
        let places = with_placer(&self.state, service, model, leaving, |placer| {
            placer.exclude(excluded);
            self.work += PLACEMENT_WORK + placer.work();
            (0..count).map_while(|_| placer.decide(&model.needs).ok()).collect::<Vec<_>>()
        });

        let mut tasks = Vec::new();
        for (instance, decision) in places.into_iter().flatten() {
            let task = tasks.push_mut(Task { id: self.ids.task(), instance, ..model.clone() });
            task.scheduling.decision = Some(Arc::new(decision));
        }
        self.work += PLACEMENT_WORK * tasks.len();
        gpu::assign(&self.state, &mut tasks);
        tasks
    }

    pub(crate) fn rejections(&self, need: &Need) -> Rejections {
        let ask = |placer: &mut Placer<'_>| placer.reasons_by_instance(&need.task.needs);
        with_placer(&self.state, &need.service, &need.task, &BTreeSet::new(), ask).unwrap_or_default()
    }
}

pub(super) fn start(service: &Service, tasks: Vec<Task>) -> StartTasks {
    StartTasks { service: Some((service.key.clone(), service.generation)), tasks }
}

/// Calls `ask` with a placer for further tasks like `model`.
pub(crate) fn with_placer<T>(
    view: &State,
    service: &Service,
    model: &Task,
    leaving: &BTreeSet<TaskId>,
    ask: impl FnOnce(&mut Placer<'_>) -> T,
) -> Option<T> {
    let rules = rules_of(model, view);
    let placer = Placer::new(&Request {
        view,
        cluster: &service.key.cluster,
        is_fargate: fargate::is_fargate_task(model),
        rules: &rules,
        facts: &view.task_definition(&model.definition)?.facts,
        images: Images::of_task(view, model),
        counted: CountScope::Service { key: &service.key, leaving },
        zone: None,
        // A question and the real loss must get one answer, also under the `random` strategy.
        seed: service.created_at.unix_ms().unsigned_abs(),
    });
    Some(ask(&mut placer.beyond_kept_room(&service.key, &model.needs)))
}
