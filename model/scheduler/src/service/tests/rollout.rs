//! Tests service deployments: the circuit breaker, rollbacks, hooks, early success, and deployments that can never
//! succeed.

use std::time::Duration;

use berth_state::command::Command;
use berth_state::fixture::SeededRng;
use berth_types::core::id::{DeploymentId, ServiceDeploymentId, TaskId};
use berth_types::ecs::command::{RollBackService, StopServiceDeployment};
use berth_types::ecs::service::rollout::{NewRecord, ServiceDeployment, ServiceDeploymentStatus, StopKind};
use berth_types::ecs::service::settings::{CircuitBreaker, DeploymentSettings, EarlySuccess, Threshold};
use berth_types::ecs::service::{DeploymentStatus, Rollout};
use berth_types::ecs::task::{ContainerObservation, ContainerStatus, Health, Stop, StopCode, TaskStatus};
use proptest::prelude::*;

use super::World;
use super::bounds::step_within_bounds;

mod hooks;

impl World {
    fn configure(&mut self, settings: DeploymentSettings) {
        self.update(|update| update.settings = Some(settings));
    }

    pub(super) fn with_breaker(desired: u32, rollback: bool) -> Self {
        let mut world = Self::new(desired);
        world.configure(DeploymentSettings {
            breaker: Some(CircuitBreaker { rollback, ..CircuitBreaker::default() }),
            ..DeploymentSettings::default()
        });
        world.run_until_idle();
        world
    }

    pub(super) fn record(&self) -> &ServiceDeployment {
        self.service().records.deployments.back().expect("the service has a deployment record")
    }

    /// Returns the ids of the deployment's tasks with desired status RUNNING.
    pub(super) fn task_ids_of(&self, id: DeploymentId) -> Vec<TaskId> {
        let wanted = self.wanted();
        wanted.into_iter().filter(|task| task.deployment() == Some(id)).map(|task| task.id).collect()
    }

    /// Fails all tasks of a deployment with an image pull error, `rounds` times in a row.
    fn fail_to_pull(&mut self, id: DeploymentId, rounds: usize) {
        for _ in 0..rounds {
            self.settle();
            for task in self.task_ids_of(id) {
                let (now, code) = (self.machine.now, StopCode::TaskFailedToStart);
                let reason = "CannotPullContainerError: no such image".into();
                self.machine.observe(task, |observed| {
                    observed.stop = Some(Stop { code, reason, at: now });
                    observed.last_status = TaskStatus::Stopped;
                    observed.stopped_at = Some(now);
                });
            }
            self.settle();
            self.wait(Duration::from_secs(10));
        }
    }
}

#[test]
fn the_breaker_trips_at_its_threshold_and_rolls_back() {
    let mut world = World::with_breaker(2, true);
    let good = world.service().primary().expect("the service has a primary deployment").id;
    let before = world.task_ids_of(good);
    let bad = world.deploy(|_| {});
    world.fail_to_pull(bad, 2);
    let service = world.service();
    let primary = service.primary().expect("the service has a primary deployment");
    assert_eq!((primary.id, primary.status), (good, DeploymentStatus::Primary), "{:?}", world.messages());
    let expected = format!("ECS deployment circuit breaker: rolling back to deploymentId {good}.");
    assert_eq!(world.record().rollback.as_ref().map(|back| &back.reason), Some(&expected));
    let failed = "ECS deployment circuit breaker: tasks failed to start.";
    assert_eq!(primary.rollout_reason, format!("ECS deployment {good} completed."));
    assert!(service.deployment(bad).is_none_or(|bad| bad.rollout_reason == failed));
    let said = [
        format!("(service web) (deployment {bad}) deployment failed: tasks failed to start."),
        format!("(service web) rolling back to deployment {good}."),
    ];
    assert!(said.iter().all(|text| world.messages().contains(&text.as_str())), "{:?}", world.messages());
    world.run_until_idle();
    assert_eq!(world.task_ids_of(good), before, "what still ran was kept");
    let record = world.record();
    assert_eq!(record.status, ServiceDeploymentStatus::RollbackSuccessful);
    assert_eq!((record.target, record.failures), (bad, 4));
    let first = record.first_failure.as_ref().expect("the first failure was recorded");
    assert_eq!(first.reason, "CannotPullContainerError: no such image");
    assert_eq!(world.service().primary().map(|primary| primary.rollout), Some(Rollout::Completed));
}

#[test]
fn without_rollback_a_failed_deployment_starts_nothing_more_and_stops_nothing() {
    let mut world = World::with_breaker(2, false);
    let good = world.service().primary().expect("the service has a primary deployment").id;
    let before = world.task_ids_of(good);
    let bad = world.deploy(|_| {});
    world.fail_to_pull(bad, 2);
    world.run_until_idle();
    let primary = world.service().primary().expect("the service has a primary deployment");
    assert_eq!((primary.id, primary.rollout), (bad, Rollout::Failed));
    assert_eq!(primary.rollout_reason, "ECS deployment circuit breaker: tasks failed to start.");
    assert_eq!((world.task_ids_of(good), world.task_ids_of(bad)), (before, Vec::new()));
    assert_eq!(world.record().status, ServiceDeploymentStatus::Stopped);
    let next = world.deploy(|_| {});
    world.run_until_idle();
    assert_eq!(world.task_ids_of(next).len(), 2, "the next deployment is not bound by it");
    assert_eq!(world.record().status, ServiceDeploymentStatus::Successful);
}

#[test]
fn crashes_after_running_trip_the_breaker() {
    let mut world = World::with_breaker(1, true);
    let good = world.service().primary().expect("the service has a primary deployment").id;
    let bad = world.deploy(|_| {});
    for _ in 0..3 {
        world.settle();
        world.simulate_agents();
        world.wait(Duration::from_secs(1));
        for task in world.task_ids_of(bad) {
            world.machine.end(task);
        }
        world.settle();
        world.wait(Duration::from_secs(10));
    }
    world.settle();
    assert_eq!(world.service().primary().map(|primary| primary.id), Some(good), "{:?}", world.messages());
}

#[test]
fn failing_health_checks_trip_the_breaker() {
    let mut world = World::with_breaker(1, true);
    let good = world.service().primary().expect("the service has a primary deployment").id;
    let bad = world.deploy(|next| next.facts.containers[0].health_check = true);
    for _ in 0..40 {
        world.settle();
        world.simulate_agents();
        for task in world.task_ids_of(bad) {
            if world.task(task).observed.health != Health::Unhealthy {
                world.machine.observe(task, |observed| observed.health = Health::Unhealthy);
            }
        }
        world.wait(Duration::from_secs(2));
        if world.service().primary().map(|primary| primary.id) == Some(good) {
            world.run_until_idle();
            assert_eq!(world.record().status, ServiceDeploymentStatus::RollbackSuccessful);
            return;
        }
    }
    panic!("it never tripped: {:?}", world.messages());
}

#[test]
fn a_healthy_task_resets_the_failure_count_if_configured() {
    for (reset, expected) in [(true, 0), (false, 1)] {
        let mut world = World::new(2);
        world.configure(DeploymentSettings {
            breaker: Some(CircuitBreaker {
                rollback: true,
                reset_on_healthy_task: reset,
                threshold: Threshold::Count(3),
            }),
            ..DeploymentSettings::default()
        });
        world.run_until_idle();
        let id = world.deploy(|_| {});
        world.settle();
        world.wait(Duration::from_secs(1));
        let first = world.task_ids_of(id)[0];
        world.machine.end(first);
        world.settle();
        assert_eq!(world.record().failures, 1);
        world.simulate_agents();
        world.settle();
        world.wait(Duration::from_secs(6));
        world.settle();
        assert_eq!(world.record().failures, expected, "reset {reset}");
    }
}

#[test]
fn without_a_breaker_an_unplaceable_deployment_fails_and_can_recover() {
    let mut world = World::new(1);
    world.run_until_idle();
    let id = world.deploy(|next| next.facts.containers[0].memory_mib = 10_000);
    world.settle();
    assert_eq!(world.service().primary().map(|primary| primary.rollout), Some(Rollout::InProgress));
    world.wait(Duration::from_secs(10));
    world.settle();
    let primary = world.service().primary().expect("the service has a primary deployment");
    assert_eq!((primary.id, primary.rollout), (id, Rollout::Failed));
    assert!(primary.rollout_reason.contains("no container instance is large enough"), "{primary:?}");
    world.machine.register(berth_state::fixture::instance(99, "a", 20_000, 20_000));
    world.wait(Duration::from_secs(10));
    world.run_until_idle();
    assert_eq!(world.service().primary().map(|primary| primary.rollout), Some(Rollout::Completed));
}

#[test]
fn a_missing_image_fails_a_deployment_even_without_a_breaker() {
    let mut world = World::new(2);
    world.run_until_idle();
    let id = world.deploy(|_| {});
    world.fail_to_pull(id, 1);
    world.settle();
    let primary = world.service().primary().expect("the service has a primary deployment");
    assert_eq!(primary.rollout, Rollout::Failed, "{:?}", world.messages());
    assert!(primary.rollout_reason.contains("CannotPullContainerError: no such image"), "{primary:?}");
    world.run_until_idle();
    let primary = world.service().primary().expect("the service has a primary deployment");
    assert_eq!((primary.id, primary.rollout), (id, Rollout::Completed), "the scheduler never gave up");
}

#[test]
fn early_success_completes_a_deployment_before_all_tasks_run() {
    let mut world = World::new(4);
    world.run_until_idle();
    world.configure(DeploymentSettings {
        early_success: Some(EarlySuccess { healthy_percent: 50, after_cleanup: false }),
        ..DeploymentSettings::default()
    });
    let new = world.deploy(|_| {});
    world.settle();
    for task in world.task_ids_of(new).into_iter().take(2) {
        world.machine.run(task);
    }
    world.wait(Duration::from_secs(6));
    world.settle();
    assert_eq!(world.record().status, ServiceDeploymentStatus::Successful, "{:?}", world.messages());
    assert!(!world.service().steady, "the rest goes on");
    world.run_until_idle();
    assert_eq!(world.task_ids_of(new).len(), 4);
}

#[test]
fn a_deployment_can_be_stopped_with_or_without_a_rollback() {
    for (kind, expected) in [
        (StopKind::RollBack, ServiceDeploymentStatus::RollbackSuccessful),
        (StopKind::Abort, ServiceDeploymentStatus::Stopped),
    ] {
        let mut world = World::new(2);
        world.run_until_idle();
        let old = world.service().primary().expect("the service has a primary deployment").id;
        let new = world.deploy(|_| {});
        world.settle();
        let (key, id) = (world.service().key.clone(), world.record().id);
        world.machine.must_apply(Command::StopServiceDeployment(StopServiceDeployment { key, id, kind }));
        world.run_until_idle();
        assert_eq!(world.record().status, expected, "{kind:?}");
        let primary = world.service().primary().map(|primary| primary.id);
        assert_eq!(primary, Some(if kind == StopKind::RollBack { old } else { new }));
        assert_eq!(world.task_ids_of(old).len(), 2, "{kind:?} leaves what ran");
    }
}

#[test]
fn a_rollback_restores_the_image_digests_of_the_revision() {
    let mut world = World::new(1);
    world.run_until_idle();
    let first = world.service().primary().expect("the service has a primary deployment").clone();
    world.deploy(|_| {});
    world.run_until_idle();
    let images = [("app".to_owned(), "sha256:01".to_owned())].into();
    let deployment = DeploymentId::new(77);
    let record = NewRecord { id: ServiceDeploymentId::new(77), images };
    let (key, generation) = (world.service().key.clone(), world.service().generation);
    let back = RollBackService { key, generation, revision: first.id, deployment, record };
    world.machine.must_apply(Command::RollBackService(Box::new(back)));
    world.run_until_idle();
    let task = world.task_ids_of(deployment)[0];
    assert_eq!(world.task(task).definition, first.task_definition);
    let images = world.task(task).images.clone().expect("the image digests are pinned");
    assert_eq!(images.get("app").map(String::as_str), Some("sha256:01"));
}

#[test]
fn the_first_task_of_a_revision_pins_its_image_digest() {
    let mut world = World::new(1);
    world.run_until_idle();
    let container = berth_proto::ecs::v1::ContainerDefinition {
        name: Some("app".into()),
        image: Some("shop/web:latest".into()),
        ..Default::default()
    };
    let message =
        berth_proto::ecs::v1::TaskDefinition { container_definitions: vec![container], ..Default::default() };
    let id = world.deploy(|next| next.definition = berth_types::core::wire::Wire::new(message));
    world.settle();
    let task = world.task_ids_of(id)[0];
    assert_eq!(world.task(task).images, None, "nobody knows yet");
    world.machine.observe(task, |observed| {
        observed.containers = vec![ContainerObservation {
            name: "app".into(),
            runtime_id: "1".into(),
            image_digest: "sha256:42".into(),
            last_status: ContainerStatus::Pending,
            exit_code: None,
            reason: String::new(),
            bindings: Vec::new(),
            health: Health::Unknown,
            last_log_lines: Vec::new(),
            evidence: None,
        }];
    });
    world.scale(2);
    world.settle();
    let next =
        world.task_ids_of(id).into_iter().find(|known| *known != task).expect("a second task was started");
    let images = world.task(next).images.clone().expect("the image digests are pinned");
    assert_eq!(images.get("app").map(String::as_str), Some("sha256:42"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_deployment_terminates_and_stays_within_its_percentages(seed in any::<u64>()) {
        let mut dice = SeededRng::new(seed);
        let desired = 1 + dice.small(6);
        let rollback = dice.percent(60);
        let reset = dice.percent(50);
        let thresholds = [Threshold::BoundedPercent(50), Threshold::Count(4), Threshold::UnboundedPercent(80)];
        let threshold = *dice.pick(&thresholds);
        let mut world = World::new(desired);
        world.run_until_idle();
        world.configure(DeploymentSettings {
            breaker: Some(CircuitBreaker { rollback, reset_on_healthy_task: reset, threshold }),
            ..DeploymentSettings::default()
        });
        let good = world.service().primary().map(|primary| primary.id);
        let new = world.deploy(|_| {});
        let (works, runs) = (dice.percent(40), dice.percent(50));
        for _ in 0..400 {
            step_within_bounds(&mut world)?;
            if runs || works {
                world.simulate_agents();
            }
            if !works {
                for task in world.task_ids_of(new) {
                    world.machine.end(task);
                }
            }
            if world.service().records.current().is_none() {
                break;
            }
            world.wait(Duration::from_secs(1 + dice.below(5)));
        }
        let expected = match (works, rollback) {
            (true, _) => ServiceDeploymentStatus::Successful,
            (false, true) => ServiceDeploymentStatus::RollbackSuccessful,
            (false, false) => ServiceDeploymentStatus::Stopped,
        };
        prop_assert_eq!(world.record().status, expected, "{:?}", world.messages());
        let primary = world.service().primary().map(|primary| primary.id);
        prop_assert_eq!(primary, if works || !rollback { Some(new) } else { good });
    }
}
