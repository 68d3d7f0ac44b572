//! Tests restart policies: which tasks are replaced after they exit.

use berth_proto::ecs::v1 as pb;
use berth_types::core::wire::Wire;
use berth_types::ecs::task::{Stop, StopCode, TaskStatus};

use super::World;

/// Lets successive tasks exit with `codes`. Returns how many tasks ran in total, and how many should still be running.
fn runs(max_attempts: Option<i32>, codes: &[Option<i32>]) -> (usize, usize) {
    let mut world = World::new(1);
    let restart_policy = Some(pb::ServiceRestartPolicy { only_on_failure: Some(true), max_attempts });
    let spec = pb::Service { restart_policy, ..world.service().spec.to_owned_message() };
    world.update(|update| update.spec = Some(Wire::new(spec)));
    world.run_until_idle();
    for code in codes {
        let (id, at) = (world.wanted()[0].id, world.machine.now);
        world.machine.observe(id, |observed| {
            observed.last_status = TaskStatus::Stopping;
            observed.stop = Some(Stop { code: StopCode::EssentialContainerExited, reason: "exited".into(), at });
            observed.containers = vec![serde_json::from_value(serde_json::json!({
                "name": "web", "runtime_id": "", "image_digest": "", "last_status": "Stopped", "exit_code": code,
                "reason": "", "bindings": [], "health": "Unknown",
            })).unwrap()];
        });
        world.settle();
        world.machine.end(id);
        world.run_until_idle();
    }
    let has_failed = codes.iter().any(|code| *code != Some(0));
    assert_eq!(world.service().deployments[0].trouble.last_failure.is_some(), has_failed, "{codes:?}");
    (world.machine.state.tasks().count(), world.wanted().len())
}

#[test]
fn only_failed_tasks_are_replaced_and_only_up_to_the_limit() {
    assert_eq!(runs(None, &[Some(0)]), (1, 0));
    assert_eq!(runs(None, &[Some(1), Some(1), Some(0)]), (3, 0));
    assert_eq!(runs(Some(0), &[Some(1)]), (1, 0));
    assert_eq!(runs(Some(1), &[Some(1), Some(1)]), (2, 0));
    assert_eq!(runs(Some(0), &[None]), (2, 1), "a container that vanished did not exit");
}
