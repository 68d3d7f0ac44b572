//! Tests how the health check grace period interacts with the circuit breaker.

use std::time::Duration;

use berth_types::core::wire::Wire;
use berth_types::ecs::service::rollout::ServiceDeploymentStatus;
use berth_types::ecs::task::Health;

use super::World;

#[test]
fn tasks_that_are_unhealthy_after_a_long_grace_period_trip_the_breaker() {
    let mut world = World::with_breaker(1, true);
    let mut spec = world.service().spec.to_owned_message();
    spec.health_check_grace_period_seconds = Some(120);
    world.update(|update| update.spec = Some(Wire::new(spec)));
    let bad = world.deploy(|_| {});
    for step in 0..60 {
        for command in world.plan().commands {
            assert!(command.at_level(11).level() <= 11, "older controllers can apply it");
        }
        world.settle();
        world.simulate_agents();
        for task in world.task_ids_of(bad) {
            world.machine.observe(task, |observed| observed.health = Health::Unhealthy);
        }
        assert!(step >= 12 || world.record().failures == 0, "nothing fails within the grace period");
        world.wait(Duration::from_secs(10));
    }
    assert_eq!(
        (world.record().status, world.record().failures),
        (ServiceDeploymentStatus::RollbackSuccessful, 3)
    );
}
