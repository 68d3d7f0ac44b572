//! Tests that quarantine removes tasks with findings, and never takes their service down.

use std::time::Duration;

use berth_proto::admin::v1 as admin;
use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{definition, task};
use berth_types::core::id::TaskId;
use berth_types::core::wire::Wire;
use berth_types::ecs::limits::{QUARANTINE_DAYS, QUARANTINES_PER_GROUP, QUARANTINES_PER_HOUR};
use berth_types::ecs::quarantine::{Command as Step, Status};
use berth_types::ecs::task::DesiredStatus;
use berth_types::elbv2::TaskTargetStatus;
use berth_validation::ecs::{quarantine as validate, task_endpoint};

use super::super::quarantine::{expire, plan, plan_service};
use super::{World, percent};

/// Brings the service up, turns quarantine on, and reports a finding in the task that it returns.
fn begin(mut world: World) -> (World, TaskId) {
    world.run_until_idle();
    world.machine.must_apply(Command::Quarantine(Step::SetSeverity(Some(4))));
    let id = world.wanted()[0].id;
    report(&mut world, id, 5);
    (world, id)
}

fn report(world: &mut World, id: TaskId, severity: u8) {
    let machine = &mut world.machine;
    machine.state.consider_quarantine(machine.now, id, severity, "f1", "Execution:Runtime/NewBinaryExecuted");
}

fn planned(world: &World) -> Vec<Command> {
    let (state, now) = (&world.machine.state, world.machine.now);
    let own = plan_service(state, world.service(), now, &world.policy);
    [own.commands, plan(state, now).commands, expire(state, now).commands].concat()
}

fn respond(world: &mut World) {
    while let Some(command) = planned(world).pop() {
        world.machine.must_apply(command);
    }
}

fn status(world: &World, id: TaskId) -> Option<Status> {
    world.machine.state.quarantine().status(id)
}

fn assert_declined(world: &mut World, id: TaskId, reason: &str) {
    respond(world);
    world.settle();
    assert_eq!(status(world, id), Some(Status::Declined));
    assert!(world.task(id).is_running());
    assert!(world.messages().iter().any(|it| it.contains(reason)), "{:?}", world.messages());
}

#[test]
fn nothing_happens_by_default_or_below_the_severity() {
    let mut world = World::new(2);
    world.run_until_idle();
    let id = world.wanted()[0].id;
    report(&mut world, id, 8);
    world.machine.must_apply(Command::Quarantine(Step::SetSeverity(Some(7))));
    report(&mut world, id, 5);
    assert_eq!(status(&world, id), None);
}

#[test]
fn a_task_that_can_be_spared_is_killed_without_draining() {
    let (mut world, id) = begin(World::new(2));
    let stored = world.machine.state.tasks.get_mut(&id).unwrap();
    std::sync::Arc::make_mut(stored).standing = Some(TaskTargetStatus::Healthy);
    respond(&mut world);
    let (state, host) = (&world.machine.state, world.task(id).instance);
    assert_eq!(world.task(id).desired_for_agent(), DesiredStatus::Stopped);
    assert_eq!(state.quarantine().task_ids_on(host), [id.to_string()]);
    assert!(task_endpoint::find(&host.to_string(), &id.to_string(), state).is_err());
    let release = admin::ReleaseQuarantinedTaskRequest { task: id.to_string() };
    assert!(validate::release(&release, state).is_err(), "it may still run");
    world.run_until_idle();
    assert_eq!(world.wanted().len(), 2);
    let (_, command) = validate::release(&release, &world.machine.state).unwrap();
    world.machine.must_apply(command);
    assert_eq!(status(&world, id), None);
}

#[test]
fn an_only_task_is_quarantined_when_its_replacement_is_healthy() {
    let (mut world, id) = begin(World::with(1, percent(0, 200)));
    respond(&mut world);
    world.settle();
    assert_eq!((status(&world, id), world.wanted().len()), (Some(Status::Replacing), 2));
    world.run_until_idle();
    assert_eq!(status(&world, id), Some(Status::Quarantined));
    assert!(world.task(id).stop_reason().unwrap().reason.starts_with("Quarantined"));
}

#[test]
fn a_service_stays_up_although_every_task_and_replacement_has_findings() {
    for (desired, bounds) in
        (1..=5).flat_map(|n| [(0, 100), (0, 200), (50, 150), (100, 200)].map(|it| (n, it)))
    {
        let (mut world, _) = begin(World::with(desired, percent(bounds.0, bounds.1)));
        for _ in 0..30 {
            for id in Vec::from_iter(world.wanted().iter().map(|task| task.id)) {
                report(&mut world, id, 8);
            }
            respond(&mut world);
            world.settle();
            let started = world.wanted().into_iter().filter_map(|task| task.observed.started_at);
            let healthy =
                started.filter(|at| world.machine.now.since(*at) >= world.policy.healthy_after).count();
            assert!(2 * healthy >= desired as usize, "{healthy} of {desired}, {bounds:?}");
            world.simulate_agents();
            world.wait(Duration::from_secs(2));
        }
        let killed = world.machine.state.tasks().filter(|task| task.is_stopped()).count();
        let expected = if desired == 1 && bounds.1 < 200 { 0 } else { QUARANTINES_PER_HOUR };
        assert_eq!(killed, expected, "{desired}, {bounds:?}");
        assert!(world.wanted().iter().all(|task| status(&world, task.id) == Some(Status::Declined)));
    }
}

#[test]
fn the_only_writer_of_a_volume_gets_no_second_one() {
    let mut world = World::new(1);
    let name = Some("data".to_owned());
    let mount_points = vec![pb::MountPoint { source_volume: name.clone(), ..Default::default() }];
    let host = Some(pb::HostVolumeProperties { source_path: Some("/data".into()) });
    let message = pb::TaskDefinition {
        container_definitions: vec![pb::ContainerDefinition { mount_points, ..Default::default() }],
        volumes: vec![pb::Volume { name, host, ..Default::default() }],
        ..Default::default()
    };
    world.deploy(|next| next.definition = Wire::new(message));
    let (mut world, id) = begin(world);
    assert_declined(&mut world, id, "both would write to the same volume");
    assert_eq!(world.wanted().len(), 1);
}

#[test]
fn a_replacement_that_never_starts_ends_the_attempt() {
    let (mut world, id) = begin(World::new(1));
    respond(&mut world);
    world.settle();
    world.wait(Duration::from_secs(600));
    assert_declined(&mut world, id, "no replacement was healthy within 10 minutes");
    assert_eq!(world.wanted().len(), 1);
}

#[test]
fn a_task_does_not_stop_first_for_a_replacement_that_has_no_other_room() {
    let mut world = World::with(1, percent(0, 200));
    world.deploy(|it| *it = definition("web", 2, 1000, 1000));
    let (mut world, id) = begin(world);
    let own = world.task(id).instance;
    for other in (1..=6).filter(|number| berth_types::core::id::InstanceId::new(*number) != own) {
        world.set_connected(other, false);
    }
    respond(&mut world);
    for _ in 0..3 {
        world.settle();
        world.simulate_agents();
    }
    assert_eq!(status(&world, id), Some(Status::Replacing));
    assert!(world.stopping().is_empty());
}

#[test]
fn bounds_that_change_during_a_replacement_do_not_stop_the_task() {
    let (mut world, id) = begin(World::new(1));
    respond(&mut world);
    world.update(|update| update.bounds = Some(percent(0, 100)));
    world.settle();
    assert_declined(&mut world, id, "maximumPercent");
}

#[test]
fn a_scale_in_and_a_quarantine_that_race_leave_a_task() {
    for (victim, is_reversed) in [(0, false), (0, true), (1, false), (1, true)] {
        let (mut world, first) = begin(World::new(2));
        world.machine.must_apply(Command::Quarantine(Step::Release(vec![first])));
        let id = world.wanted()[victim].id;
        report(&mut world, id, 8);
        world.scale(1);
        let mut commands = [planned(&world), world.plan().commands].concat();
        if is_reversed {
            commands.reverse();
        }
        for command in commands {
            let _ = world.machine.apply(command);
        }
        assert_eq!(world.wanted().len(), 1, "{victim} {is_reversed}");
    }
}

#[test]
fn a_task_on_a_silent_host_is_no_survivor() {
    let (mut world, id) = begin(World::new(2));
    let silent = vec![(world.wanted()[1].instance, true)];
    world.machine.must_apply(Command::SetSilent(silent));
    let commands = planned(&world);
    assert_eq!(commands, [Command::Quarantine(Step::Replace(id))]);
}

#[test]
fn records_are_bounded_and_expire_unless_the_task_may_still_run() {
    let (mut world, unconfirmed) = begin(World::new(2));
    for number in 1..=15 {
        let id = TaskId::new(number);
        world.machine.start(vec![task(number, 1, &definition("web", 1, 100, 100), "family:web")]);
        report(&mut world, id, 5);
        respond(&mut world);
        assert_eq!(world.task(id).desired, DesiredStatus::Stopped);
        world.machine.end(id);
    }
    respond(&mut world);
    assert_eq!(world.machine.state.quarantine().records.len(), QUARANTINES_PER_GROUP + 1);
    world.wait(Duration::from_secs(QUARANTINE_DAYS * 86_400));
    respond(&mut world);
    assert_eq!(Vec::from_iter(world.machine.state.quarantine().records.keys().copied()), [unconfirmed]);
}
