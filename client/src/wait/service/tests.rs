//! Tests of how a wait judges a service.

use super::*;

fn deployment(id: &str, status: &str, task_definition: &str) -> Deployment {
    Deployment {
        id: Some(id.to_owned()),
        status: Some(status.to_owned()),
        task_definition: Some(format!("arn:aws:ecs:r:0:task-definition/{task_definition}")),
        desired_count: Some(3),
        running_count: Some(1),
        created_at: Some(prost_types::Timestamp { seconds: 100, nanos: 0 }),
        ..Deployment::default()
    }
}

fn service(running: i32, deployments: Vec<Deployment>) -> Service {
    Service {
        service_name: Some("web".to_owned()),
        status: Some("ACTIVE".to_owned()),
        desired_count: Some(3),
        running_count: Some(running),
        pending_count: Some(3 - running),
        deployments,
        ..Service::default()
    }
}

#[test]
fn a_service_is_stable_with_one_deployment_and_all_tasks_running() {
    let new = deployment("ecs-svc/2", "PRIMARY", "web:2");
    let old = deployment("ecs-svc/1", "ACTIVE", "web:1");
    let mut watch = Watch::default();
    assert_eq!(watch.evaluate(&service(3, vec![new.clone(), old])), Verdict::Waiting);
    assert_eq!(watch.evaluate(&service(2, vec![new.clone()])), Verdict::Waiting);
    assert_eq!(watch.evaluate(&service(3, vec![new])), Verdict::Stable);
}

#[test]
fn running_tasks_are_not_stable_until_they_are_healthy() {
    use DeploymentRolloutState::{Completed, InProgress};
    for (steady, state, expected) in [
        (Some(false), InProgress, Verdict::Waiting),
        (Some(false), Completed, Verdict::Waiting),
        (Some(true), Completed, Verdict::Stable),
        (None, InProgress, Verdict::Waiting),
        (None, Completed, Verdict::Stable),
    ] {
        let mut only = deployment("ecs-svc/1", "PRIMARY", "web:1");
        only.set_rollout_state(state);
        assert_eq!(Watch::default().evaluate(&Service { steady, ..service(3, vec![only]) }), expected);
    }
}

#[test]
fn earlier_failures_and_requested_rollbacks_do_not_end_the_wait() {
    let mut old = deployment("ecs-svc/1", "ACTIVE", "web:1");
    old.set_rollout_state(DeploymentRolloutState::Failed);
    let mut service = service(3, vec![deployment("ecs-svc/2", "PRIMARY", "web:2"), old]);
    assert_eq!(Watch::default().evaluate(&service), Verdict::Waiting);
    service.deployments[0].rollout_state_reason = Some("Rolling back to deploymentId 2.".to_owned());
    assert_eq!(Watch::new(0, EventScope::Rollback).evaluate(&service), Verdict::Waiting);
    assert!(matches!(Watch::default().evaluate(&service), Verdict::Failed(_)));
}

#[test]
fn a_forced_deployment_rolled_back_before_the_first_poll_fails() {
    let mut forced = deployment("ecs-svc/2", "PRIMARY", "web:1");
    forced.created_at = Some(prost_types::Timestamp { seconds: 200, nanos: 0 });
    let mut watch = Watch { awaited: Some(forced), ..Watch::default() };
    let back = service(3, vec![deployment("ecs-svc/1", "PRIMARY", "web:1")]);
    assert!(matches!(watch.evaluate(&back), Verdict::Failed(_)));
}

#[test]
fn a_crash_loop_ends_the_wait_if_it_continues() {
    let mut service = service(0, vec![deployment("ecs-svc/1", "PRIMARY", "web:1")]);
    let mut watch = Watch::default();
    service.deployments[0].failed_attempts = Some(FAILED_ATTEMPTS);
    assert_eq!(watch.evaluate(&service), Verdict::Waiting);
    service.deployments[0].failed_attempts = Some(FAILED_ATTEMPTS + 1);
    assert!(matches!(watch.evaluate(&service), Verdict::Failed(_)));
}

#[test]
fn a_failed_deployment_ends_the_wait() {
    let mut failed = deployment("ecs-svc/2", "PRIMARY", "web:2");
    failed.rollout_state = Some(DeploymentRolloutState::Failed.into());
    failed.rollout_state_reason = Some("ECS deployment circuit breaker: tasks failed to start.".to_owned());
    let expected = "deployment of web:2: ECS deployment circuit breaker: tasks failed to start.";
    let verdict = Watch::default().evaluate(&service(0, vec![failed]));
    assert_eq!(verdict, Verdict::Failed(expected.to_owned()));
}

#[test]
fn stabilising_on_the_old_revision_fails_the_wait() {
    let mut watch = Watch::default();
    let new = deployment("ecs-svc/2", "PRIMARY", "web:2");
    assert_eq!(watch.evaluate(&service(1, vec![new])), Verdict::Waiting);
    let back = deployment("ecs-svc/3", "PRIMARY", "web:1");
    assert!(
        matches!(watch.evaluate(&service(3, vec![back])), Verdict::Failed(reason) if reason.contains("web:1 instead of web:2"))
    );
}

#[test]
fn deleting_the_service_fails_the_wait() {
    let mut gone = service(3, vec![deployment("ecs-svc/1", "PRIMARY", "web:1")]);
    gone.status = Some("DRAINING".to_owned());
    assert!(matches!(Watch::default().evaluate(&gone), Verdict::Failed(_)));
}

#[test]
fn only_events_of_this_deployment_are_shown_and_only_once() {
    let event = |id: &str, seconds| ServiceEvent {
        id: Some(id.to_owned()),
        created_at: Some(prost_types::Timestamp { seconds, nanos: 0 }),
        message: Some(id.to_owned()),
    };
    let mut watch = Watch::default();
    let mut service = service(1, vec![deployment("ecs-svc/1", "PRIMARY", "web:1")]);
    service.events = vec![event("b", 101), event("a", 100), event("before", 99)];
    let ids =
        |events: Vec<ServiceEvent>| events.iter().map(|event| event.id().to_owned()).collect::<Vec<_>>();
    assert_eq!(ids(watch.new_events(&service)), ["a", "b"]);
    service.events.insert(0, event("c", 102));
    assert_eq!(ids(watch.new_events(&service)), ["c"]);
    assert!(watch.new_events(&service).is_empty());
    let mut watch = Watch::new(103_500, EventScope::SinceNow);
    service.events.insert(0, event("d", 103));
    assert_eq!(ids(watch.new_events(&service)), ["d"]);
}

#[test]
fn the_progress_line_shows_task_counts_and_the_deployment() {
    let new = deployment("ecs-svc/2", "PRIMARY", "web:2");
    let old = deployment("ecs-svc/1", "ACTIVE", "web:1");
    assert_eq!(
        line(&service(2, vec![new.clone(), old])),
        "web: 2/3 running, 1 pending, deploying web:2 (1/3)"
    );
    assert_eq!(line(&service(3, vec![new.clone()])), "web: 3/3 running");
    let after_a_loss = Service { lost_count: Some(1), ..service(2, vec![new]) };
    assert_eq!(line(&after_a_loss), "web: 2/3 running, 1 pending, 1 lost");
}
