//! Tests rollbacks that fail too, and the stage at which a service deployment ends.

use std::time::Duration;

use berth_state::command::Command;
use berth_types::core::id::{DeploymentId, TaskId};
use berth_types::ecs::command::StopServiceDeployment;
use berth_types::ecs::service::Rollout;
use berth_types::ecs::service::rollout::{ServiceDeploymentStatus, Stage, StopKind};

use super::World;

impl World {
    fn primary(&self) -> DeploymentId {
        self.service().primary().expect("the service has a primary deployment").id
    }

    /// Fails every task of every deployment, repeatedly, until the service deployment ends.
    fn fail_everything(&mut self) {
        for _ in 0..60 {
            self.settle();
            let all: Vec<TaskId> = self.wanted().iter().map(|task| task.id).collect();
            all.into_iter().for_each(|task| self.machine.end(task));
            self.settle();
            if self.service().records.current().is_none() {
                return;
            }
            self.wait(Duration::from_secs(10));
        }
        panic!("it never ends: {:?}", self.messages());
    }
}

#[test]
fn a_rollback_whose_tasks_also_fail_is_marked_as_failed() {
    let mut world = World::with_breaker(2, true);
    let good = world.primary();
    world.deploy(|_| {});
    world.fail_everything();
    let record = world.record();
    assert_eq!(record.status, ServiceDeploymentStatus::RollbackFailed, "{:?}", world.messages());
    assert_eq!(record.status_reason, "ECS deployment circuit breaker: tasks failed to start.");
    let said = format!("(service web) rollback to deployment {good} failed: tasks failed to start.");
    assert!(world.messages().contains(&said.as_str()), "{:?}", world.messages());
    assert_eq!(world.service().primary().map(|primary| primary.rollout), Some(Rollout::Failed));
    // The failures may have been transient, so the last good revision is retried indefinitely.
    world.run_until_idle();
    assert_eq!(world.task_ids_of(good).len(), 2);
    assert_eq!(world.service().primary().map(|primary| primary.rollout), Some(Rollout::Completed));
    assert_eq!(world.record().status, ServiceDeploymentStatus::RollbackFailed);
}

#[test]
fn a_rollback_fails_without_an_earlier_revision() {
    let mut world = World::new(1);
    world.settle();
    let (key, id) = (world.service().key.clone(), world.record().id);
    let kind = StopKind::RollBack;
    world.machine.must_apply(Command::StopServiceDeployment(StopServiceDeployment { key, id, kind }));
    world.settle();
    assert_eq!(world.record().status, ServiceDeploymentStatus::RollbackFailed);
}

#[test]
fn a_deployment_that_succeeds_ends_at_its_last_stage() {
    let mut world = World::new(2);
    world.run_until_idle();
    world.deploy(|_| {});
    world.settle();
    assert_eq!(world.record().stage, Stage::ScaleUp);
    world.run_until_idle();
    let record = world.record();
    assert_eq!((record.status, record.stage), (ServiceDeploymentStatus::Successful, Stage::CleanUp));
}
