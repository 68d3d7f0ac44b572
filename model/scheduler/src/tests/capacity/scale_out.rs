//! Tests the scale-out of Auto Scaling groups.

use berth_state::command::Command;
use berth_state::fixture::{CLUSTER, SeededRng};
use berth_types::autoscaling::machine::Phase;
use berth_types::ecs::placement::Constraint;
use berth_types::ecs::quota::{QuotaResource, UpdateQuota};

use super::{World, assert_mentions, shape};

#[test]
fn one_task_on_an_empty_group_gets_one_machine_which_stays() {
    let mut world = World::new();
    world.advance(60);
    assert_eq!((world.created, world.explanation().reservation), (0, 100.0));
    world.serve("web", 1, (100, 100));
    world.advance(3600);
    assert_eq!((world.created, world.exist.len(), world.running(), world.group().desired), (1, 1, 1, 1));
}

#[test]
fn machines_that_are_starting_count_as_capacity() {
    let mut world = World::new();
    world.joins = false;
    world.serve("web", 5, (500, 100));
    world.advance(120);
    assert_eq!((world.created, world.by_zone()), (3, vec![2, 1]));
    world.scale("web", 6);
    world.settle();
    assert_eq!(world.created, 3, "the third machine has room");
    world.scale("web", 7);
    world.settle();
    assert_eq!((world.created, world.explanation().waiting_tasks), (4, 7));
    world.joins = true;
    world.settle();
    assert_eq!((world.created, world.running()), (4, 7));
}

#[test]
fn the_target_capacity_keeps_spare_machines_and_steps_are_bounded() {
    let mut world = World::new();
    world.provider(|it| it.managed_scaling.as_mut().unwrap().target_capacity = Some(80));
    world.serve("web", 8, (1000, 100));
    world.advance(3600);
    assert_eq!((world.created, world.exist.len(), world.explanation().reservation), (10, 10, 80.0));

    let mut world = World::new();
    world.provider(|it| it.managed_scaling.as_mut().unwrap().maximum_scaling_step_size = Some(2));
    world.serve("web", 5, (1000, 100));
    world.plan();
    assert_eq!(world.phases(Phase::Planned), 2);
    world.settle();
    assert_eq!(world.created, 5);
}

#[test]
fn scale_out_chooses_the_fewest_machines_and_then_the_cheapest() {
    let mut world = World::new();
    let (small, dear) = (shape("small", 1000, 1000, 1.0), shape("dear", 1000, 1000, 2.0));
    world.offer(vec![dear, shape("large", 4000, 4000, 4.0), small]);
    world.serve("web", 5, (1000, 500));
    world.settle();
    let mut shapes: Vec<String> = world.machines().iter().map(|machine| machine.spec.shape.clone()).collect();
    shapes.sort();
    assert_eq!((shapes.join(" ").as_str(), world.running()), ("large small", 5));
}

#[test]
fn placement_constraints_decide_how_many_machines_start_and_where() {
    let mut world = World::new();
    let in_b = Constraint::MemberOf("attribute:ecs.availability-zone == b".to_owned());
    world.serve_with("web", 3, (10, 10), |it| {
        it.placement.constraints = vec![Constraint::DistinctInstance, in_b]
    });
    world.advance(1800);
    assert_eq!((world.created, world.by_zone(), world.running()), (3, vec![3], 3));
}

#[test]
fn a_task_that_fits_no_shape_launches_nothing_and_is_reported() {
    let mut world = World::new();
    world.serve("huge", 1, (100, 2000));
    world.serve("web", 1, (100, 100));
    world.advance(60);
    assert_eq!((world.created, world.running()), (1, 1));
    assert_mentions(&world.explanation().not_larger, "of huge:1 fits on no machine of this group");
}

#[test]
fn a_shape_smaller_than_its_driver_reported_is_tried_only_once() {
    let mut world = World::new();
    world.reserved_mib = 100;
    world.serve("web", 1, (100, 950));
    world.advance(1500);
    assert_eq!((world.created, world.exist.len(), world.running()), (1, 0, 0));
    assert_mentions(&world.explanation().not_larger, "fits on no machine");
}

#[test]
fn the_maximum_size_and_suspended_launches_are_respected() {
    let mut world = World::new();
    world.change(|group| group.suspended = ["Launch".to_owned()].into());
    world.serve("web", 12, (1000, 100));
    world.advance(30);
    assert_eq!(world.created, 0);
    assert_mentions(&world.explanation().not_larger, "Launch is suspended");
    world.change(|group| group.suspended.clear());
    world.advance(30);
    assert_eq!(world.created, 10);
    assert_mentions(&world.explanation().not_larger, "maximum size of 10");
}

#[test]
fn mixed_tasks_are_planned_within_a_tenth_of_the_lower_bound() {
    for seed in 0..3 {
        let (mut world, mut dice) = (World::new(), SeededRng::new(seed));
        world.change(|group| group.max = 200);
        let (mut cpu_units, mut memory_mib) = (0, 0);
        for number in 0..30 {
            let (count, size) = (1 + dice.small(15), (20 + dice.small(300), 20 + dice.small(300)));
            world.serve(&format!("s{number}"), count, size);
            (cpu_units, memory_mib) = (cpu_units + count * size.0, memory_mib + count * size.1);
        }
        world.plan();
        let (planned, bound) = (world.group().desired, cpu_units.max(memory_mib).div_ceil(1000));
        assert!(planned >= bound && planned * 10 <= bound * 11, "seed {seed}: {planned} for {bound}");
    }
}

#[test]
fn a_task_that_fits_once_another_stops_launches_no_machine() {
    let mut world = World::new();
    world.serve("old", 1, (1000, 100));
    world.advance(20);
    let task = world.task_on(&world.machines()[0]);
    world.scale("old", 0);
    world.plan();
    world
        .cluster
        .observe(task, |observed| observed.last_status = berth_types::ecs::task::TaskStatus::Stopping);
    world.serve("web", 1, (1000, 100));
    world.plan();
    assert_eq!((world.explanation().waiting_tasks, world.machines().len()), (1, 1));
}

#[test]
fn no_machine_is_launched_for_tasks_over_the_quota() {
    let mut world = World::new();
    world.serve("web", 4, (1000, 100));
    world.serve("api", 4, (1000, 100));
    for tasks in [0_u8, 3, 5] {
        let limits = vec![(QuotaResource::Tasks, Some(tasks.into()))];
        world.must(Command::UpdateQuota(UpdateQuota { cluster: CLUSTER.into(), limits }));
        world.advance(120);
        assert_eq!([world.created, world.running()], [usize::from(tasks); 2]);
    }
}
