//! Tests the lifecycle hooks of service deployments.

use std::time::Duration;

use berth_state::command::Command;
use berth_types::core::id::TaskId;
use berth_types::ecs::service::rollout::{HookStatus, ServiceDeploymentStatus, Stage};
use berth_types::ecs::service::settings::{DeploymentSettings, Hook, HookAction, HookTarget};
use berth_types::ecs::task::{ContainerObservation, ContainerStatus, DesiredStatus, Health, TaskStatus};

use crate::service::tests::World;

fn hook(target: HookTarget, stage: Stage) -> DeploymentSettings {
    let hook = Hook {
        target_arn: String::new(),
        target,
        stages: vec![stage],
        timeout: Duration::from_secs(3600),
        on_timeout: HookAction::RollBack,
        details: None,
    };
    DeploymentSettings { hooks: vec![hook], ..DeploymentSettings::default() }
}

fn migration() -> DeploymentSettings {
    hook(HookTarget::Task { definition: None, overrides: None }, Stage::PreScaleUp)
}

/// Makes the task of the current lifecycle hook exit with `exit_code`, and returns the task's id.
fn finish_hook(world: &mut World, exit_code: i32) -> TaskId {
    let task = world.record().hooks.last().and_then(|run| run.task).expect("the current hook has a task");
    world.machine.run(task);
    let now = world.machine.now;
    world.machine.observe(task, |observed| {
        observed.last_status = TaskStatus::Stopped;
        observed.stopped_at = Some(now);
        observed.containers = vec![ContainerObservation {
            name: "app".into(),
            runtime_id: "1".into(),
            image_digest: String::new(),
            last_status: ContainerStatus::Stopped,
            exit_code: Some(exit_code),
            reason: String::new(),
            bindings: Vec::new(),
            health: Health::Unknown,
            last_log_lines: vec!["relation users does not exist".into()],
            evidence: None,
        }];
    });
    task
}

#[test]
fn a_migration_gates_the_first_task_of_a_deployment() {
    let mut world = World::new(2);
    world.run_until_idle();
    let old = world.service().primary().expect("the service has a primary deployment").id;
    world.configure(migration());
    let new = world.deploy(|_| {});
    world.settle();
    world.wait(Duration::from_secs(60));
    world.settle();
    assert_eq!(
        (world.task_ids_of(old).len(), world.task_ids_of(new).len()),
        (2, 0),
        "nothing starts before it is through"
    );
    let lost = world.task_ids_of(old)[0];
    world.machine.end(lost);
    world.settle();
    assert_eq!(world.task_ids_of(old).len(), 2, "what crashes meanwhile is replaced by its like");
    let task = finish_hook(&mut world, 0);
    let definition = world.task(task).definition.clone();
    assert_eq!(Some(&definition), world.service().deployment(new).map(|known| &known.task_definition));
    world.run_until_idle();
    assert_eq!((world.task_ids_of(old).len(), world.task_ids_of(new).len()), (0, 2));
    assert_eq!(world.record().status, ServiceDeploymentStatus::Successful);
    assert_eq!(world.record().hooks[0].status, HookStatus::Succeeded);
}

#[test]
fn a_failed_migration_rolls_back_before_any_task_starts() {
    let mut world = World::new(2);
    world.run_until_idle();
    let old = world.service().primary().expect("the service has a primary deployment").id;
    let before = world.task_ids_of(old);
    world.configure(migration());
    let new = world.deploy(|_| {});
    world.settle();
    finish_hook(&mut world, 1);
    world.run_until_idle();
    assert_eq!((world.task_ids_of(old), world.task_ids_of(new)), (before, Vec::new()));
    let record = world.record();
    assert_eq!(record.status, ServiceDeploymentStatus::RollbackSuccessful);
    assert!(record.hooks[0].reason.contains("exit code 1"), "{:?}", record.hooks);
    assert!(!record.hooks[0].reason.contains("relation users"), "not every reader may see the output");
}

#[test]
fn a_migration_is_stopped_when_another_deployment_takes_over() {
    let mut world = World::new(1);
    world.run_until_idle();
    world.configure(migration());
    world.deploy(|_| {});
    world.settle();
    let first = world.record().hooks[0].task.expect("the hook has a task");
    world.machine.run(first);
    world.deploy(|_| {});
    world.settle();
    assert_eq!(world.task(first).desired, DesiredStatus::Stopped);
    let second = world.record().hooks[0].task.expect("the hook has a task");
    assert_eq!(world.task(second).desired, DesiredStatus::Running);
}

#[test]
fn a_pause_after_scale_up_keeps_the_old_tasks_until_continued() {
    let mut world = World::new(2);
    world.run_until_idle();
    let old = world.service().primary().expect("the service has a primary deployment").id;
    world.configure(hook(HookTarget::Pause, Stage::PostScaleUp));
    let new = world.deploy(|_| {});
    for _ in 0..30 {
        world.settle();
        world.simulate_agents();
        world.wait(Duration::from_secs(1));
    }
    assert_eq!((world.task_ids_of(old).len(), world.task_ids_of(new).len()), (2, 2));
    let (id, run) = (world.record().id, world.record().hooks[0].clone());
    assert_eq!(run.status, HookStatus::AwaitingAction);
    let key = world.service().key.clone();
    let go_on = berth_types::ecs::command::ContinueServiceDeployment {
        key,
        id,
        hook: run.id,
        action: HookAction::Continue,
    };
    world.machine.must_apply(Command::ContinueServiceDeployment(go_on));
    world.run_until_idle();
    assert_eq!((world.task_ids_of(old).len(), world.task_ids_of(new).len()), (0, 2));
    assert_eq!(world.record().status, ServiceDeploymentStatus::Successful);
}

#[test]
fn a_timed_out_hook_applies_its_timeout_action() {
    for (action, expected) in [
        (HookAction::Continue, ServiceDeploymentStatus::Successful),
        (HookAction::RollBack, ServiceDeploymentStatus::RollbackSuccessful),
    ] {
        let mut world = World::new(1);
        world.run_until_idle();
        let mut settings = hook(HookTarget::Pause, Stage::PreScaleUp);
        settings.hooks[0].on_timeout = action;
        world.configure(settings);
        world.deploy(|_| {});
        world.settle();
        world.wait(Duration::from_secs(3600));
        world.settle();
        world.run_until_idle();
        assert_eq!(world.record().status, expected, "{action:?}");
        assert_eq!(world.record().hooks[0].status, HookStatus::TimedOut);
    }
}

#[test]
fn a_hook_at_the_quota_says_what_it_waits_for() {
    let mut world = World::new(2);
    world.limit_tasks(2);
    world.run_until_idle();
    world.configure(migration());
    world.deploy(|_| {});
    world.settle();
    assert_eq!((world.machine.state.task_count(), world.quota_events()), (2, 1));
    world.limit_tasks(3);
    world.settle();
    assert_eq!(world.machine.state.task_count(), 3);
}
