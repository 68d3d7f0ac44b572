//! Tests of the HEALTHCHECK that tasks inherit from their image.

use berth_types::ecs::task::Health;

use super::*;

impl World {
    /// Runs for more than an hour, in which each task reports the result that `result` gives for its revision.
    fn run_with_image_checks(&mut self, result: impl Fn(u32) -> Option<Health>) {
        self.machine.must_apply(Command::RaiseLevel(berth_state::level::SUPPORTED));
        for _ in 0..20 {
            self.settle();
            self.simulate_agents();
            let tasks = Vec::from_iter(self.wanted().into_iter().map(|it| (it.id, it.definition.revision)));
            for (id, revision) in tasks {
                self.machine.observe(id, |seen| seen.image_health = result(revision));
            }
            self.wait(Duration::from_secs(300));
        }
    }

    fn wanted_revisions(&self) -> Vec<u32> {
        let mut revisions = Vec::from_iter(self.wanted().iter().map(|task| task.definition.revision));
        revisions.sort_unstable();
        revisions
    }
}

#[test]
fn a_version_that_fails_a_passed_check_replaces_nothing_and_is_not_restarted() {
    for bad in [Health::Unknown, Health::Unhealthy] {
        let mut world = World::new(2);
        let results = |revision| Some(if revision == 2 { bad } else { Health::Healthy });
        world.run_with_image_checks(results);
        world.deploy(|_| {});
        world.run_with_image_checks(results);
        assert_eq!(world.wanted_revisions(), [1, 1, 2, 2]);
        assert_eq!(world.machine.state.tasks().count(), 4);
        world.deploy(|_| {});
        world.run_with_image_checks(results);
        assert_eq!(world.wanted_revisions(), [3, 3]);
    }
}

#[test]
fn a_check_that_never_passed_or_is_gone_holds_up_no_deployment() {
    for (first, second) in [(Some(Health::Unhealthy), Some(Health::Unhealthy)), (Some(Health::Healthy), None)]
    {
        let mut world = World::new(2);
        let results = |revision| if revision == 1 { first } else { second };
        world.run_with_image_checks(results);
        world.deploy(|_| {});
        world.run_with_image_checks(results);
        assert_eq!(world.wanted_revisions(), [2, 2]);
        assert_eq!(world.machine.state.tasks().count(), 4);
        assert!(world.service().steady);
    }
}

#[test]
fn a_circuit_breaker_rolls_back_a_version_that_fails_the_check() {
    let mut world = World::with_breaker(2, true);
    let results = |revision| Some(if revision == 1 { Health::Healthy } else { Health::Unhealthy });
    world.run_with_image_checks(results);
    world.deploy(|_| {});
    world.run_with_image_checks(results);
    assert_eq!(world.wanted_revisions(), [1, 1]);
    assert!(world.messages().iter().any(|it| it.contains("HEALTHCHECK")), "{:?}", world.messages());
}
