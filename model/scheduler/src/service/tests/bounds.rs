//! Property tests over random states: the deployment percentages hold, plans apply without rejection, and planning
//! terminates.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_planners::Plan;
use berth_state::command::Command;
use berth_state::fixture::{START, SeededRng, service_task};
use berth_state::state::invariant::check;
use berth_types::core::id::{DeploymentId, TaskId};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::DeploymentBounds;
use berth_types::ecs::task::{DesiredStatus, Health, Task, TaskStatus};
use proptest::prelude::*;

use super::{World, percent};

fn any_bounds(seeded_rng: &mut SeededRng) -> DeploymentBounds {
    percent(*seeded_rng.pick(&[0, 34, 50, 66, 100]), *seeded_rng.pick(&[100, 125, 150, 200]))
}

/// Generates a service in a random state, with tasks in any status from up to three live deployments and one that has
/// ended.
fn any_world(seeded_rng: &mut SeededRng) -> World {
    let mut world = World::with(seeded_rng.small(8), any_bounds(seeded_rng));
    let checked = seeded_rng.percent(30);
    for _ in 0..seeded_rng.below(3) {
        world.deploy(|definition| definition.facts.containers[0].health_check = checked);
    }
    for number in 1..=seeded_rng.below(16) {
        add_task(&mut world, u128::from(number), seeded_rng);
    }
    for number in 1..=6 {
        if seeded_rng.percent(15) {
            world.set_status(number, InstanceStatus::Draining);
        }
        if seeded_rng.percent(15) {
            world.set_connected(number, false);
        }
        if seeded_rng.percent(15) {
            world.set_connected(number, false);
            world.set_connected(number, true);
        }
        world.wait(Duration::from_millis(seeded_rng.below(2500)));
    }
    if seeded_rng.percent(10) {
        world.scale(0);
    }
    world
}

fn add_task(world: &mut World, number: u128, seeded_rng: &mut SeededRng) {
    let service = world.service().clone();
    let deployments: Vec<DeploymentId> =
        service.deployments.iter().map(|deployment| deployment.id).chain([DeploymentId::new(77)]).collect();
    let deployment = *seeded_rng.pick(&deployments);
    let revision = service.deployment(deployment).map_or(1, |known| known.task_definition.revision);
    let definition = berth_state::fixture::definition("web", revision, 100, 100);
    let on = 1 + u128::from(seeded_rng.below(6));
    let task = service_task(number, on, &definition, &service, deployment);
    world.machine.start(vec![Task { created_at: world.machine.now, ..task }]);
    let id = TaskId::new(number);
    if seeded_rng.percent(70) {
        world.machine.run(id);
        let health =
            *seeded_rng.pick(&[Health::Unknown, Health::Unknown, Health::Healthy, Health::Unhealthy]);
        world.machine.observe(id, |observed| observed.health = health);
    }
    if seeded_rng.percent(10) {
        world.machine.observe(id, |observed| observed.last_status = TaskStatus::Stopping);
    }
    if seeded_rng.percent(15) {
        world.machine.must_apply(Command::StopTasks(berth_types::ecs::command::StopTasks {
            service: None,
            tasks: vec![id],
            code: berth_types::ecs::task::StopCode::UserInitiated,
            reason: String::new(),
        }));
    }
    world.wait(Duration::from_millis(seeded_rng.below(1500)));
}

/// Counts healthy tasks independently of the planner. Only tasks of existing deployments on connected instances count.
fn healthy(world: &World) -> u32 {
    let is_healthy = |task: &&&Task| {
        let instance = world.machine.state.instance(task.instance).expect("the task's instance exists");
        let returned = task.created_at < instance.connected_at
            && world.machine.now.since(instance.connected_at) < world.policy.healthy_after;
        let definition =
            world.machine.state.task_definition(&task.definition).expect("the task's definition exists");
        let ran = task.observed.started_at.map_or(Duration::ZERO, |at| world.machine.now.since(at));
        let is_well = match task.observed.health {
            Health::Healthy => true,
            Health::Unhealthy => false,
            Health::Unknown => {
                !definition.facts.containers[0].health_check && ran >= world.policy.healthy_after
            }
        };
        let known = task.deployment().is_some_and(|id| world.service().deployment(id).is_some());
        task.is_running() && instance.connected && !returned && is_well && known
    };
    u32::try_from(world.wanted().iter().filter(is_healthy).count()).expect("the count fits in u32")
}

/// Counts the PENDING and RUNNING tasks on connected instances.
fn occupied(world: &World) -> u32 {
    let tasks = world.machine.state.tasks();
    let there = tasks.filter(|task| {
        task.observed.last_status <= TaskStatus::Running && world.machine.state.is_reachable(task)
    });
    u32::try_from(there.count()).expect("the count fits in u32")
}

fn started(plan: &Plan) -> u32 {
    let starts = plan.commands.iter().map(|command| match command {
        Command::StartTasks(start) => start.tasks.len(),
        _ => 0,
    });
    u32::try_from(starts.sum::<usize>()).expect("the count fits in u32")
}

fn stopped(plan: &Plan) -> BTreeSet<TaskId> {
    let stops = plan.commands.iter().filter_map(|command| match command {
        Command::StopTasks(stop) => Some(stop.tasks.iter().copied()),
        _ => None,
    });
    stops.flatten().collect()
}

/// Runs and applies one plan, and checks that it respects the minimum and maximum percentages. Returns whether the plan
/// was empty.
pub(super) fn step_within_bounds(world: &mut World) -> Result<bool, TestCaseError> {
    let service = world.service().clone();
    let (floor, ceiling) =
        (service.bounds.floor(service.desired_count), service.bounds.ceiling(service.desired_count));
    let (healthy_before, occupied_before) = (healthy(world), occupied(world));
    let before = world.machine.state.clone();
    let plan = world.step();

    let starts = started(&plan);
    prop_assert!(
        starts == 0 || occupied_before + starts <= ceiling,
        "{starts} on {occupied_before} of {ceiling}"
    );
    prop_assert!(service.desired_count > 0 || starts == 0, "nothing is wanted, {starts} were started");
    let left = healthy(world);
    prop_assert!(left >= floor.min(healthy_before), "{healthy_before} healthy, {left} left of {floor}");
    for id in stopped(&plan) {
        let task = before.task(id).expect("the task exists");
        let over = task.deployment().is_none_or(|id| service.deployment(id).is_none());
        prop_assert!(before.is_reachable(task) || over, "{id} is lost, not over");
        prop_assert!(task.desired == DesiredStatus::Running, "{id} was told already");
    }
    prop_assert!(check(&world.machine.state).is_empty());
    Ok(plan.has_no_commands())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn planning_stays_within_the_percentages_and_terminates(seed in any::<u64>()) {
        let mut world = any_world(&mut SeededRng::new(seed));
        let mut rounds = 0;
        while !step_within_bounds(&mut world)? {
            rounds += 1;
            prop_assert!(rounds < 10, "it goes on without time going on: {:?}", world.plan());
        }
    }

    #[test]
    fn any_service_reaches_a_steady_state(seed in any::<u64>()) {
        let mut dice = SeededRng::new(seed);
        let mut world = any_world(&mut dice);
        // Restore all instances, and choose percentages that allow the deployment to progress.
        for number in 1..=6 {
            world.set_connected(number, true);
            world.set_status(number, InstanceStatus::Active);
        }
        let bounds = percent(*dice.pick(&[0, 50]), *dice.pick(&[100, 150, 200]));
        let desired = 2 + dice.small(6);
        world.update(|update| {
            update.bounds = Some(bounds);
            update.desired_count = Some(desired);
        });
        world.deploy(|_| {});
        let mut now = world.machine.now;
        for _ in 0..300 {
            let is_quiet = step_within_bounds(&mut world)?;
            let is_idle = !world.simulate_agents() && is_quiet;
            let wake = world.plan().next_wake;
            if is_idle && wake.is_none() {
                break;
            }
            // Advance time only to the requested wake-up, so that a missing wake-up shows as a service that never
            // becomes steady.
            now = wake.unwrap_or(now).max(now);
            world.machine.now = now;
        }
        prop_assert!(world.service().steady, "{:?}", world.messages());
        prop_assert_eq!(world.wanted().len(), usize::try_from(desired).expect("the count fits in usize"));
        prop_assert_eq!(world.service().deployments.len(), 1);
        prop_assert!(world.machine.now.since(START) < Duration::from_secs(300));
    }
}
