//! Tests scale-in, consolidation and instance refreshes.

use std::sync::Arc;
use std::time::Duration;

use berth_planners::autoscaling::inventory::{ReportedState, observed};
use berth_proto::ecs::v1 as pb;
use berth_state::autoscaling::view::is_protected;
use berth_state::fixture::{self, SeededRng};
use berth_types::autoscaling::driver::ErrorCode;
use berth_types::autoscaling::machine::{Machine, Phase};
use berth_types::autoscaling::refresh::Outcome;
use berth_types::autoscaling::{Command, Refresh};
use berth_types::core::id::ClusterName;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::volume::{Source, Volume};

use super::{GROUP, World, assert_mentions};

/// Creates a group of three machines with one small task each.
fn sparse() -> World {
    let mut world = World::new();
    world.change(|group| (group.min, group.desired) = (3, 3));
    world.settle();
    world.serve("web", 3, (200, 200));
    world.advance(20);
    world.change(|group| group.min = 0);
    world.min_healthy = 3;
    world
}

fn give_volume(world: &mut World, machine: &Machine) {
    let cluster = ClusterName::new(fixture::CLUSTER);
    let volume = Volume {
        cluster: cluster.clone(),
        name: "data".into(),
        source: Source::Docker("data".into()),
        host: machine.instance,
        epoch: 1,
        has_data: true,
        is_host_chosen: false,
        services: Default::default(),
        created_at: fixture::START,
        operation: None,
        backup_interval: None,
        writers: None,
        rollback: None,
        restore: None,
    };
    world.cluster.state.volumes.insert((cluster, volume.name.clone()), Arc::new(volume));
}

fn start_refresh(world: &mut World) {
    let refresh = Refresh {
        id: "one".into(),
        started_at: world.cluster.now,
        machines: world.exist.iter().cloned().collect(),
        min_healthy_percent: 90,
        max_healthy_percent: 100,
        warmup_s: 30,
        ..Refresh::default()
    };
    world.must(Command::StartRefresh { group: GROUP.into(), refresh: Box::new(refresh) });
}

fn outcome(world: &World) -> Option<Outcome> {
    world.cluster.state.asg().refreshes(GROUP).next()?.ended.as_ref().map(|ended| ended.outcome)
}

#[test]
fn empty_machines_are_removed_after_the_idle_time_down_to_the_minimum() {
    let mut world = World::new();
    world.serve("web", 4, (1000, 100));
    world.change(|group| group.min = 1);
    world.advance(700);
    world.scale("web", 0);
    world.advance(290);
    assert_eq!(world.exist.len(), 4);
    assert_mentions(&world.explanation().not_smaller, "is empty, and will be removed in 10 s");
    world.advance(10);
    assert_eq!((world.exist.len(), world.group().desired), (1, 1));
    assert_mentions(&world.explanation().not_smaller, "minimum size of 1");
    let registered = world.cluster.state.instances().filter(|it| it.status != InstanceStatus::Inactive);
    assert_eq!(registered.count(), 1);
}

#[test]
fn a_machine_keeps_the_copy_that_a_recovery_left_behind_for_a_week() {
    use berth_types::volume::{self, Action, Kind, Method, Step};
    let mut world = World::new();
    world.serve("web", 2, (1000, 100));
    world.advance(700);
    let machines = world.machines();
    give_volume(&mut world, &machines[0]);
    let (from, to) = (machines[0].instance, machines[1].instance.unwrap());
    let begin = Action::Begin { id: 1, kind: Kind::Restore, from, to, method: Method::Recovery };
    let steps = [Step::Copy, Step::Verify("ab".into()), Step::Rebind, Step::Finish(String::new())];
    for action in std::iter::once(begin).chain(steps.map(|step| Action::Advance(1, step))) {
        let command = volume::Command {
            cluster: ClusterName::new(fixture::CLUSTER),
            names: vec!["data".into()],
            action,
        };
        world.cluster.must_apply(berth_state::command::Command::Volume(Box::new(command)));
    }
    let pin = |now| berth_state::autoscaling::view::pinned_by(&world.cluster.state, &machines[0], now);
    assert!(pin(world.cluster.now).is_some());
    assert_eq!(pin(world.cluster.now.plus(volume::limits::OLD_COPY_RETENTION)), None);
}

#[test]
fn consolidation_starts_replacements_first_and_removes_one_machine_at_a_time() {
    let mut world = sparse();
    world.advance(570);
    assert_mentions(&world.explanation().not_smaller, "is new, and is left alone");
    world.advance(60);
    assert_eq!(world.exist.len(), 3, "the plan must hold for a minute");
    for _ in 0..30 {
        world.advance(10);
        assert!(world.machines().iter().filter(|machine| !machine.is_active()).count() <= 1);
    }
    assert_eq!((world.exist.len(), world.created, world.running(), world.min_healthy), (2, 3, 3, 3));
    assert_mentions(&world.explanation().not_smaller, "apart from their replicas");
}

#[test]
fn no_second_scale_in_starts_while_one_is_in_progress() {
    let mut world = sparse();
    world.cluster.now = world.cluster.now.plus(Duration::from_secs(600));
    // The agents and the driver are not simulated here, so the first drain never finishes.
    for _ in 0..60 {
        world.plan();
        world.cluster.now = world.cluster.now.plus(Duration::from_secs(10));
    }
    assert_eq!((world.phases(Phase::Draining), world.phases(Phase::Joined)), (1, 2));
}

#[test]
fn a_steady_load_changes_no_machine_for_a_day() {
    let (mut world, mut dice) = (World::new(), SeededRng::new(7));
    for number in 0..6 {
        world.serve(&format!("s{number}"), 1 + dice.small(4), (50 + dice.small(400), 50 + dice.small(400)));
    }
    world.advance(1800);
    let (machines, created, tasks) = (world.exist.clone(), world.created, world.cluster.state.task_count());
    assert!(machines.len() > 2);
    for _ in 0..24 * 12 {
        world.cluster.now = world.cluster.now.plus(Duration::from_secs(300));
        world.settle();
    }
    assert_eq!((&world.exist, world.created, world.cluster.state.task_count()), (&machines, created, tasks));
    assert_mentions(&world.explanation().not_smaller, "do not fit on the other hosts at 85 %");
}

#[test]
fn managed_protection_ends_with_the_last_task() {
    let mut world = sparse();
    world.provider(|it| {
        it.managed_termination_protection = Some(pb::ManagedTerminationProtection::Enabled.into())
    });
    world.advance(1000);
    assert!(world.machines().iter().all(|machine| is_protected(&world.cluster.state, machine)));
    assert_eq!(world.exist.len(), 3);
    world.scale("web", 1);
    world.settle();
    assert_eq!(world.machines().iter().filter(|it| is_protected(&world.cluster.state, it)).count(), 1);
    world.advance(300);
    assert_eq!((world.exist.len(), world.running()), (1, 1));
}

#[test]
fn a_volume_or_a_protected_task_prevents_machine_removal() {
    let mut world = sparse();
    let machines = world.machines();
    give_volume(&mut world, &machines[0]);
    let (task, until) = (world.task_on(&machines[1]), world.cluster.now.plus(Duration::from_secs(2000)));
    world.cluster.state.protections.insert(task, until);
    world.change(|group| (group.max, group.desired) = (0, 0));
    world.advance(1500);
    assert_eq!(world.exist, machines[..2].iter().map(|machine| machine.id.clone()).collect());
    assert_mentions(&world.explanation().not_smaller, "persistent volume data");
    assert_mentions(&world.explanation().not_smaller, &format!("task {task}, which is protected"));

    world.change(|group| group.is_deleting = true);
    world.lose(&machines[0]);
    world.advance(2000);
    assert_eq!(world.exist, [machines[0].id.clone()].into(), "not even a lost host of a deleted group");
    world.cluster.state.volumes.clear();
    world.settle();
    assert!(world.exist.is_empty() && world.cluster.state.asg().group(GROUP).is_none());
}

#[test]
fn a_lost_machine_with_a_volume_is_replaced_but_not_deleted() {
    let mut world = World::fixed(3);
    let machine = world.machines().remove(0);
    give_volume(&mut world, &machine);
    world.lose(&machine);
    world.advance(3600);
    assert!(world.exist.len() == 4 && world.exist.contains(&machine.id));
    world.must(berth_state::command::Command::SetInstanceConnected {
        id: machine.instance.unwrap(),
        connected: true,
    });
    world.advance(10);
    assert!(world.exist.len() == 3 && world.exist.contains(&machine.id));
}

#[test]
fn a_machine_with_a_volume_outlives_its_container_instance() {
    for way in ["deregistered", "registered again", "reported gone"] {
        let mut world = World::fixed(3);
        let machine = world.machines().remove(0);
        let id = machine.instance.unwrap();
        give_volume(&mut world, &machine);
        world.lose(&machine);
        if way == "reported gone" {
            world.must(
                observed(&world.cluster.state, &machine, ReportedState::Gone, world.cluster.now).unwrap(),
            );
        } else {
            world.must(berth_state::command::Command::DeregisterInstance { id, force: true });
        }
        if way == "registered again" {
            let mut instance = fixture::instance(77, "a", 1000, 1000);
            instance.spec = world.cluster.state.instance(id).unwrap().spec.clone();
            give_volume(&mut world, &Machine { instance: Some(instance.id), ..Machine::clone(&machine) });
            world.cluster.register(instance);
        }
        world.advance(600);
        assert!(world.exist.contains(&machine.id), "{way}");
        world.cluster.state.volumes.clear();
        world.advance(10);
        assert!(!world.exist.contains(&machine.id), "{way}");
    }
}

#[test]
fn a_cluster_is_not_deleted_while_its_volume_keeps_a_machine() {
    let mut world = World::fixed(1);
    let machine = world.machines().remove(0);
    give_volume(&mut world, &machine);
    world.must(berth_state::command::Command::DeregisterInstance {
        id: machine.instance.unwrap(),
        force: true,
    });
    let request = pb::DeleteClusterRequest { cluster: Some(fixture::CLUSTER.to_owned()) };
    let error = berth_validation::ecs::cluster::delete(&request, &world.cluster.state).unwrap_err();
    assert_mentions(&[error.to_string()], "persistent volume data");
}

#[test]
fn a_rejected_deletion_undoes_the_drain() {
    let mut world = World::fixed(2);
    world.delete_error = Some(ErrorCode::Auth);
    world.change(|group| group.desired = 1);
    world.advance(600);
    assert!(world.cluster.state.instances().all(|instance| instance.takes_tasks()));
    assert_eq!(world.events().matches("is DRAINING").count(), 1, "it backs off");
    assert_mentions(&world.explanation().not_smaller, "could not delete");
    world.delete_error = None;
    world.advance(1200);
    assert_eq!(world.exist.len(), 1);
}

#[test]
fn a_stuck_drain_is_forced_at_its_deadline_and_delays_no_other() {
    let mut world = World::fixed(3);
    world.serve("web", 1, (100, 100));
    world.advance(20);
    world.change(|group| group.desired = 0);
    world.advance(890);
    assert_eq!((world.exist.len(), world.running()), (1, 1), "its task has nowhere to go");
    world.advance(10);
    assert!(world.exist.is_empty());
}

#[test]
fn a_refresh_replaces_each_machine_after_its_replacement_has_warmed_up() {
    let mut world = World::new();
    world.serve("web", 3, (1000, 100));
    world.advance(20);
    let old = world.exist.clone();
    world.min_healthy = 3;
    start_refresh(&mut world);
    world.advance(20);
    assert_eq!((world.exist.len(), world.phases(Phase::Joined)), (4, 4));
    world.advance(200);
    assert_eq!((outcome(&world), world.exist.len(), world.created), (Some(Outcome::Successful), 3, 6));
    assert!(world.exist.is_disjoint(&old) && world.min_healthy == 3);
}

#[test]
fn a_refresh_whose_machines_do_not_join_fails_and_leaves_the_old_ones() {
    let mut world = World::fixed(2);
    let old = world.exist.clone();
    world.joins = false;
    start_refresh(&mut world);
    world.advance(1900);
    assert_eq!((outcome(&world), &world.exist), (Some(Outcome::Failed), &old));
    assert!(world.machines().iter().all(|machine| machine.is_active()));
}

#[test]
fn a_refresh_of_a_full_pool_drains_first() {
    let mut world = World::fixed(2);
    world.offer(vec![berth_types::autoscaling::Shape {
        max: Some(2),
        ..super::shape("small", 1000, 1000, 1.0)
    }]);
    start_refresh(&mut world);
    for _ in 0..12 {
        world.advance(10);
        assert_eq!(world.exist.len(), 2);
    }
    assert_eq!((outcome(&world), world.created), (Some(Outcome::Successful), 4));
}

#[test]
fn old_machines_and_those_of_a_removed_zone_are_replaced() {
    let mut world = World::fixed(2);
    world.change(|group| group.zones = vec!["a".to_owned()]);
    world.advance(10);
    assert_eq!((world.by_zone(), world.created), (vec![2], 3));
    world.change(|group| group.max_lifetime_s = 1000);
    world.advance(1100);
    assert_eq!((world.exist.len(), world.created), (2, 5));
}

#[test]
fn after_a_restore_idle_machines_stay_for_a_day() {
    let mut world = sparse();
    world.scale("web", 0);
    world.cluster.revision += 1_000;
    world.cluster.state.resume_at(world.cluster.revision, world.cluster.now);
    world.advance(1000);
    assert_eq!(world.exist.len(), 3);
    assert_mentions(&world.explanation().not_smaller, "newer than the restored backup");
    world.cluster.now = world.cluster.now.plus(Duration::from_secs(24 * 3600));
    world.settle();
    assert!(world.exist.is_empty());
}
