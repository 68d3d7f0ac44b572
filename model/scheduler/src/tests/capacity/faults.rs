//! Tests how Auto Scaling groups handle failing drivers and machines.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_planners::autoscaling::inventory::{ORPHAN_AGE, ReportedState, compare, observed};
use berth_types::autoscaling::activity::ActivityStatus;
use berth_types::autoscaling::driver::ErrorCode;
use berth_types::autoscaling::machine::Phase;
use berth_types::autoscaling::{Driver, Step};

use super::{GROUP, World, assert_mentions, shape};

fn listed(world: &World) -> BTreeMap<String, ReportedState> {
    world.exist.iter().map(|id| (id.clone(), ReportedState::Alive)).collect()
}

fn driver(world: &World) -> Driver {
    Driver::clone(&world.cluster.state.asg().drivers["test"])
}

#[test]
fn a_machine_that_never_joins_is_replaced_and_blocks_no_other() {
    let mut world = World::new();
    world.joins = false;
    world.serve("web", 1, (1000, 100));
    world.advance(100);
    let stuck = world.machines().remove(0);
    world.scale("web", 2);
    world.settle();
    let second = world.machines().into_iter().find(|machine| machine.id != stuck.id).unwrap();
    world.join(&second);
    world.advance(490);
    assert_eq!((world.running(), world.created), (1, 2));
    world.advance(10);
    assert!(!world.exist.contains(&stuck.id) && world.created == 3);
    world.joins = true;
    world.settle();
    assert_eq!((world.running(), world.exist.len()), (2, 2));
}

#[test]
fn the_third_failed_launch_causes_a_backoff_with_its_reason() {
    let mut world = World::new();
    world.joins = false;
    world.change(|group| (group.desired, group.min, group.tuning.join) = (1, 1, Duration::from_secs(20)));
    world.advance(170);
    assert_eq!((world.created, world.exist.len()), (3, 0));
    assert_mentions(&world.explanation().not_larger, "3 launches in a row have failed");
    assert_mentions(&world.explanation().not_larger, "did not join within 20 s");
    world.advance(3600);
    assert!((6..=8).contains(&world.created), "the backoff doubles: {}", world.created);
}

#[test]
fn a_quota_error_leaks_no_machines_and_the_group_still_shrinks() {
    let mut world = World::new();
    world.serve("web", 2, (1000, 100));
    world.advance(600);
    world.create_error = Some(ErrorCode::Quota);
    world.scale("web", 5);
    world.advance(110);
    assert_eq!((world.exist.len(), world.machines().len(), world.created), (2, 2, 5));
    assert_mentions(&world.explanation().not_larger, "Quota. Retrying in 10 s");
    assert!(world.events().contains("failed to launch a machine"));
    world.scale("web", 1);
    world.advance(310);
    assert_eq!((world.exist.len(), world.group().desired, world.created), (1, 1, 5));
}

#[test]
fn an_invalid_template_is_not_tried_again_until_the_group_changes() {
    let mut world = World::new();
    world.create_error = Some(ErrorCode::Invalid);
    world.change(|group| (group.desired, group.min) = (1, 1));
    world.advance(4000);
    assert_eq!(world.created, 1);
    assert_mentions(&world.explanation().not_larger, "Change the group or its launch template");
    world.create_error = None;
    world.change(|_| ());
    world.settle();
    assert_eq!(world.phases(Phase::Joined), 1);
}

#[test]
fn a_sold_out_shape_falls_back_to_another_zone_then_another_shape() {
    let mut world = World::new();
    world.offer(vec![shape("small", 1000, 1000, 1.0), shape("large", 2000, 2000, 2.0)]);
    world.create_error = Some(ErrorCode::Capacity);
    world.serve("web", 1, (100, 100));
    world.settle();
    assert_eq!((world.created, world.exist.len()), (4, 0));
    assert_mentions(&world.explanation().not_larger, "Capacity. Retrying in");
    world.create_error = None;
    world.advance(120);
    assert_eq!(world.running(), 1);
}

#[test]
fn a_call_with_an_unknown_outcome_is_repeated_for_the_same_machine() {
    let mut world = World::new();
    world.create_error = Some(ErrorCode::Unknown);
    world.serve("web", 1, (100, 100));
    world.advance(600);
    let machine = world.machines().remove(0);
    assert!(world.created == 1 && (5..10).contains(&machine.join_tokens.len()), "{machine:?}");
    assert!(world.events().contains("backs off"));
    world.create_error = None;
    world.advance(300);
    assert_eq!((world.created, world.running()), (1, 1));

    world.delete_error = Some(ErrorCode::Unknown);
    world.scale("web", 0);
    world.advance(2000);
    assert_eq!(world.phases(Phase::Deleting), 1, "it is not forgotten");
    world.delete_error = None;
    world.advance(300);
    assert!(world.exist.is_empty() && world.machines().is_empty());
    let all = world.cluster.state.asg().activities(GROUP);
    assert_eq!(all.map(|activity| activity.status).collect::<Vec<_>>(), [ActivityStatus::Successful; 2]);
}

#[test]
fn a_step_that_arrives_twice_or_late_changes_nothing() {
    let mut world = World::fixed(1);
    let (machine, before) = (world.machines().remove(0), world.cluster.state.asg().clone());
    let late = [
        Step::Creating { join_token: "late".into() },
        Step::Created { driver_id: "other".into(), address: None },
        Step::LaunchFailed("late".into()),
        Step::Drain { deadline: world.cluster.now },
        Step::Delete,
        Step::Gone,
    ];
    late.into_iter().for_each(|step| world.step(&machine, step));
    assert_eq!(*world.cluster.state.asg(), before);
}

#[test]
fn a_lost_host_is_replaced_unless_most_are_lost() {
    let mut world = World::fixed(3);
    let machines = world.machines();
    world.lose(&machines[0]);
    world.advance(290);
    assert_eq!(world.created, 3);
    world.advance(10);
    assert!(world.exist.len() == 3 && !world.exist.contains(&machines[0].id));
    machines[1..].iter().for_each(|machine| world.lose(machine));
    world.advance(3600);
    assert_eq!(world.created, 4);
    assert_mentions(&world.explanation().not_smaller, "2 of its 3 hosts are lost");
}

#[test]
fn a_list_that_omits_most_machines_is_ignored() {
    let mut world = World::fixed(3);
    world.advance(60);
    let (driver, stranger) = (driver(&world), [("i-0stranger".to_owned(), ReportedState::Alive)].into());
    let findings = compare(&world.cluster.state, &driver, &stranger, world.cluster.now);
    assert!(findings.problem.unwrap().contains("lacks 3 of 3"));
    assert!(findings.unconfirmed.is_empty() && findings.orphans.is_empty());
}

#[test]
fn a_machine_counts_as_deleted_only_if_its_agent_is_also_lost() {
    let mut world = World::fixed(3);
    world.advance(60);
    let (machine, now, driver) = (world.machines().remove(0), world.cluster.now, driver(&world));
    world.exist.remove(&machine.id);
    let findings = compare(&world.cluster.state, &driver, &listed(&world), now);
    assert_eq!(findings.unconfirmed.iter().map(|(_, it)| &it.id).collect::<Vec<_>>(), [&machine.id]);
    assert_eq!(observed(&world.cluster.state, &machine, ReportedState::Gone, now), None);
    world.lose(&machine);
    world.must(observed(&world.cluster.state, &machine, ReportedState::Gone, now).unwrap());
    world.settle();
    assert_eq!((world.phases(Phase::Joined), world.machines().len(), world.created), (3, 3, 4));

    let machine = world.machines().remove(0);
    world.must(observed(&world.cluster.state, &machine, ReportedState::Interrupting(now), now).unwrap());
    assert_eq!(world.phases(Phase::Draining), 1);
}

#[test]
fn orphans_are_reported_and_later_deleted_except_after_a_restore() {
    let mut world = World::fixed(1);
    world.exist.insert("i-0stranger".to_owned());
    let (mut driver, now) = (driver(&world), world.cluster.now);
    let findings = compare(&world.cluster.state, &driver, &listed(&world), now);
    assert!(findings.expired.is_empty());
    driver.orphans = findings.orphans;
    world.must(berth_types::autoscaling::Command::PutDriver(Box::new(driver.clone())));
    assert!(world.events().contains("i-0stranger is an orphan"));
    let expired =
        |world: &World| compare(&world.cluster.state, &driver, &listed(world), now.plus(ORPHAN_AGE)).expired;
    assert_eq!(expired(&world), ["i-0stranger"]);
    world.cluster.state.resume_at(1_000_000, now);
    assert!(expired(&world).is_empty());
}
