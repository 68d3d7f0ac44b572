//! Tests the service events about placement failures.

use std::time::Duration;

use berth_state::fixture::instance;

use super::World;

#[test]
fn reports_a_placement_failure_once_and_resumes_when_there_is_room() {
    let mut world = World::new(2);
    world.deploy(|definition| definition.facts.containers[0].memory_mib = 4000);
    let mut wakes = 0;
    for _ in 0..5 {
        let plan = world.settle();
        wakes += u32::from(plan.next_wake == Some(world.machine.now.plus(Duration::from_secs(10))));
        world.wait(Duration::from_secs(10));
    }
    assert_eq!(wakes, 5);
    let about =
        |world: &World| world.messages().iter().filter(|message| message.contains("unable to place")).count();
    assert_eq!(about(&world), 1, "{:?}", world.messages());
    assert!(world.messages()[0].contains("has insufficient memory available"));

    world.machine.register(instance(7, "a", 1000, 8000));
    world.run_until_idle();
    assert_eq!((world.wanted_on(7), about(&world)), (2, 1));
}

#[test]
fn records_a_new_event_when_the_reason_changes() {
    let mut world = World::new(1);
    world.deploy(|definition| definition.facts.containers[0].memory_mib = 4000);
    world.settle();
    for number in 1..=6 {
        world.set_connected(number, false);
    }
    world.settle();
    let last = world.messages().last().expect("an event was recorded").to_string();
    assert!(last.contains("doesn't have the agent connected"), "{last}");
}

#[test]
fn the_newest_event_is_not_repeated_for_another_deployment() {
    let mut world = World::new(1);
    for _ in 0..2 {
        world.deploy(|definition| definition.facts.containers[0].memory_mib = 4000);
        world.settle();
        world.wait(Duration::from_secs(7 * 3600));
        world.settle();
    }
    assert_eq!(world.messages().len(), 1, "{:?}", world.messages());
}

#[test]
fn places_the_tasks_that_fit_and_reports_the_rest() {
    let mut world = World::new(70);
    world.settle();
    assert_eq!(world.wanted().len(), 60, "ten fit on each of six instances");
    let last = world.messages().last().expect("an event was recorded").to_string();
    assert!(
        last.contains("has insufficient CPU units available and has insufficient memory available"),
        "{last}"
    );
}

#[test]
fn an_event_names_a_security_group_that_does_not_exist() {
    let mut world = World::new(0);
    let network = serde_json::json!({"awsvpcConfiguration": {"securityGroups": ["default", "sg-1"]}});
    let spec = crate::tests::json::message(&serde_json::json!({"networkConfiguration": network}));
    world.update(|update| update.spec = Some(berth_types::core::wire::Wire::new(spec)));
    world.deploy(|_| {});
    world.scale(1);
    world.run_until_idle();
    assert!(
        world.messages().iter().any(|it| it.ends_with("restrict nothing: sg-1.")),
        "{:?}",
        world.messages()
    );
}
