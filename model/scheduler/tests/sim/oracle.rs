//! The simulation's assertions: the invariants of every plan and every state, and the expected final state.

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::fixture;
use berth_state::state::{State, invariant};
use berth_types::core::id::ServiceKey;
use berth_types::core::time::Timestamp;
use berth_types::ecs::boot::Phase;
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::interruption::is_task_interrupted;
use berth_types::ecs::service::{Rollout, Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Health, Task, TaskStatus};

use crate::world::World;

/// Asserts that the state is consistent and that no host is overcommitted. Checking every few simulated seconds is
/// enough, because a violation persists. A revision that was already checked is skipped.
pub(crate) fn check_state(world: &mut World) {
    if world.now.unix_ms() % world.check_interval_ms != 0 || world.checked == Some(world.revision) {
        return;
    }
    world.checked = Some(world.revision);
    let violations = invariant::check(&world.state);
    assert!(violations.is_empty(), "{violations:?}");
    for instance in world.state.instances() {
        let (held, capacity) = (&instance.held, &instance.capacity);
        let fits = held.cpu_units <= capacity.cpu_units && held.memory_mib <= capacity.memory_mib;
        assert!(fits, "{} offers {capacity:?} and holds {held:?}", instance.id);
        let mut pools = world.state.tasks_on(instance.id).filter_map(|task| task.pool());
        assert!(
            pools.all(|pool| instance.attribute(ATTRIBUTE) == Some(pool)),
            "{} has a task of another provider",
            instance.id
        );
    }
}

/// Asserts that a service's plan keeps healthy tasks at or above the deployment minimum, keeps the task count within
/// the maximum, and does not stop tasks on lost hosts.
pub(crate) fn check_plan(state: &State, key: &ServiceKey, now: Timestamp, policy: &Policy, plan: &Plan) {
    let Some(service) = state.service(key) else {
        assert!(plan.has_no_commands(), "{key} is gone: {plan:?}");
        return;
    };
    if service.is_daemon() {
        return check_daemon(state, service, plan);
    }
    if service.status != ServiceStatus::Active {
        assert_eq!(starts(state, plan), 0, "{key} is not wanted");
        return;
    }
    let tasks: Vec<&Task> = state
        .tasks_of(key)
        .map(|task| &**task)
        .filter(|task| state.is_reachable(task) && !task.scheduling.is_standby)
        .collect();
    let occupied = tasks.iter().filter(|task| task.observed.last_status <= TaskStatus::Running).count();
    let ceiling = size(service.bounds.ceiling(service.desired_count));
    // A traffic-shifting deployment temporarily runs both revisions at full size, so the maximum does not apply to it.
    let is_bound = service.records.current().is_none_or(|record| record.shift.strategy.is_none());
    assert!(
        starts(state, plan) == 0 || !is_bound || occupied + starts(state, plan) <= ceiling,
        "{key}: {occupied} of {ceiling}, {plan:?}"
    );

    let mut stopped: Vec<_> = plan.commands.iter().filter_map(stops).flatten().collect();
    stopped.retain(|id| !state.task(*id).is_some_and(|task| is_past_deadline(state, task, now)));
    let healthy: Vec<&&Task> =
        tasks.iter().filter(|task| is_healthy(state, service, task, now, policy)).collect();
    let left = healthy.iter().filter(|task| !stopped.contains(&task.id)).count();
    // The writer of a volume stops before its replacement starts, whatever its percentages.
    let is_writer = tasks.iter().any(|task| !task.scheduling.volumes.is_empty());
    let floor = if is_writer { 0 } else { size(service.bounds.floor(service.desired_count)) };
    assert!(left >= floor.min(healthy.len()), "{key}: {left} of {} left, {floor} needed", healthy.len());

    for id in stopped {
        let task = state.task(id).expect("the plan stops only existing tasks");
        let is_over = task.deployment().is_none_or(|id| service.deployment(id).is_none());
        assert!(
            state.is_reachable(task) || task.is_queued() || task.scheduling.is_standby || is_over,
            "{id} is lost, and its deployment is not over"
        );
    }
}

/// Returns whether a task's host cannot wait any longer for its replacement.
fn is_past_deadline(state: &State, task: &Task, now: Timestamp) -> bool {
    state.instance(task.instance).is_some_and(|host| {
        host.drain.as_ref().and_then(|drain| drain.deadline).is_some_and(|at| at <= now)
            || host.boot.has_reached(Phase::Stopping)
            || is_task_interrupted(task, host)
    })
}

/// Asserts that a daemon's plan starts tasks only on instances that accept tasks and have no pending or running task of
/// that daemon.
fn check_daemon(state: &State, service: &Service, plan: &Plan) {
    for task in started(plan) {
        let instance = state.instance(task.instance).expect("the task is placed on an existing instance");
        assert!(instance.takes_tasks(), "{} on {instance:?}", service.key);
        let here =
            state.tasks_on(task.instance).filter(|other| other.service().as_ref() == Some(&service.key));
        let occupied = here
            .filter(|other| !other.scheduling.is_standby && other.observed.last_status <= TaskStatus::Running)
            .count();
        assert_eq!(occupied, 0, "{} has one on {} already", service.key, task.instance);
    }
}

/// Asserts that a rebalancing plan starts replacement tasks only for steady services, and within their deployment
/// maximum.
pub(crate) fn check_moves(state: &State, plan: &Plan) {
    for command in &plan.commands {
        let Command::StartTasks(start) = command else { panic!("moves only start: {command:?}") };
        let key = start.tasks.first().and_then(Task::service).expect("only service tasks are rebalanced");
        let service = state.service(&key).expect("the task's service exists");
        let tasks = state.tasks_of(&key).filter(|task| task.observed.last_status <= TaskStatus::Running);
        let ceiling = size(service.bounds.ceiling(service.desired_count));
        let reachable = tasks.filter(|task| state.is_reachable(task) && !task.scheduling.is_standby).count();
        assert!(
            service.steady && reachable + start.tasks.len() <= ceiling,
            "{key}: {reachable} of {ceiling}"
        );
        assert!(start.tasks.iter().all(|task| task.scheduling.replaces.is_some()));
    }
}

/// Asserts that a plan places only queued and standby tasks, and only on instances that accept tasks.
pub(crate) fn check_queue(state: &State, plan: &Plan) {
    let placings = plan.commands.iter().flat_map(|command| match command {
        Command::PlaceTasks(place) => place.placings.as_slice(),
        _ => &[],
    });
    for placing in placings {
        assert!(
            state.task(placing.task).is_some_and(|task| task.is_queued() || task.is_standing_by()),
            "{placing:?}"
        );
        assert!(state.instance(placing.instance).is_some_and(|on| on.takes_tasks()), "{placing:?}");
    }
}

fn started(plan: &Plan) -> impl Iterator<Item = &Task> {
    plan.commands
        .iter()
        .flat_map(|command| match command {
            Command::StartTasks(start) => start.tasks.as_slice(),
            _ => &[],
        })
        .filter(|task| !task.scheduling.is_standby)
}

/// Counts the new tasks that get a host, and the standby tasks that start.
fn starts(state: &State, plan: &Plan) -> usize {
    let placed = plan.commands.iter().map(|command| match command {
        Command::PlaceTasks(place) => {
            place.placings.iter().filter_map(|it| state.task(it.task)).filter(|it| it.is_placed()).count()
        }
        _ => 0,
    });
    started(plan).filter(|task| task.service().is_some() && task.is_placed()).count() + placed.sum::<usize>()
}

fn stops(command: &Command) -> Option<Vec<berth_types::core::id::TaskId>> {
    match command {
        Command::StopTasks(stop) => Some(stop.tasks.clone()),
        _ => None,
    }
}

fn size(count: u32) -> usize {
    usize::try_from(count).expect("the count fits in usize")
}

fn is_healthy(state: &State, service: &Service, task: &Task, now: Timestamp, policy: &Policy) -> bool {
    let Some(instance) = state.instance(task.instance) else { return false };
    let just_back =
        task.created_at < instance.connected_at && now.since(instance.connected_at) < policy.healthy_after;
    let is_checked =
        state.task_definition(&task.definition).is_some_and(|definition| definition.facts.has_health_check());
    let ran = task.observed.started_at.map(|at| now.since(at)).unwrap_or_default();
    let is_well = match task.observed.health {
        Health::Healthy => true,
        Health::Unhealthy => false,
        Health::Unknown => !is_checked && ran >= policy.healthy_after,
    };
    let is_known = task.deployment().is_some_and(|id| service.deployment(id).is_some());
    task.is_running() && !just_back && is_well && is_known
}

/// Asserts that the simulation has converged: every service is steady, every host runs exactly its desired tasks, and
/// no planner has work left.
pub(crate) fn check_recovered(world: &mut World) {
    let services: Vec<_> = world.state.services().cloned().collect();
    for service in services {
        let messages: Vec<&String> =
            service.events.iter().rev().take(5).map(|event| &event.message).collect();
        let key = &service.key;
        match service.status {
            ServiceStatus::Inactive => {}
            ServiceStatus::Draining => panic!("{key} is still DRAINING: {messages:?}"),
            ServiceStatus::Active => check_service(world, &service, &messages),
        }
        let plan =
            berth_scheduler::service::plan(&world.state, key, world.now, &world.policy, world.rng.ids());
        assert_eq!(plan, Plan::default(), "{key} wants something");
    }
    assert!(berth_state::ecs::view::kept_room::on(&world.state, None).is_empty(), "room is kept for no task");
    let cluster = fixture::CLUSTER.into();
    let waiting: Vec<&Task> = world.state.queued_in(&cluster).map(|task| &**task).collect();
    assert!(waiting.is_empty(), "nothing is in the way of what still waits: {waiting:?}");
    let (now, ids) = (world.now, world.rng.ids());
    let moves = berth_scheduler::rebalance::plan(&world.state, &cluster, now, &world.policy, ids);
    assert!(moves.has_no_commands(), "something is still to move: {moves:?}");
    for agent in world.agents.values() {
        for (id, local) in &agent.tasks {
            let known = world.state.task(*id);
            let should_run =
                known.is_some_and(|task| task.desired == DesiredStatus::Running && !task.is_stopped());
            let runs = local.observed.last_status == TaskStatus::Running;
            assert_eq!(runs, should_run, "{id}: {:?}, known as {known:?}", local.observed);
        }
    }
}

fn check_service(world: &World, service: &Service, messages: &[&String]) {
    let key = &service.key;
    assert!(service.steady, "{key} is not steady: {messages:?}");
    let [only] = service.deployments.as_slice() else { panic!("{key} has deployments left: {messages:?}") };
    assert!(service.records.current().is_none(), "{key} has a deployment that never ends: {messages:?}");
    assert_eq!(only.rollout, Rollout::Completed, "{key}: {messages:?}");
    let tasks = world.state.tasks_of(key).filter(|task| !task.is_stopped());
    let wanted: Vec<&Task> = tasks.map(|task| &**task).collect();
    assert_eq!(wanted.len(), size(service.desired_count), "{key}: {messages:?}");
    for task in wanted {
        assert!(task.is_running() && world.state.is_reachable(task), "{task:?}");
        assert_eq!(task.deployment(), Some(only.id));
        let agent = world.agents.get(&task.instance).expect("the task's instance has an agent");
        assert!(agent.tasks.contains_key(&task.id), "no agent knows {task:?}");
    }
}
