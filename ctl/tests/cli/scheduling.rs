//! Tests the scheduling commands: placement explanations, queues, drains, rebalancing, and paused or rolled-back
//! deployments.

use berth_proto::ecs::v1::{
    DeploymentLifecycleHookDetail, DeploymentLifecycleHookStatus, PlacementDecision, QueueStatus,
    ServiceDeployment, ServiceDeploymentStatus, Task,
};
use berth_proto::scheduler::v1::{
    Blocker, Drain, DrainPhase, ExplainResponse, Move, Reason, RebalanceResponse, RefusalGroup, Verdict,
};

use crate::server::scheduler::Responses;
use crate::{Fixture, Script};

const ID: &str = "0123456789abcdef0123456789abcdef";

fn instance(number: u32) -> String {
    format!("arn:aws:ecs:us-east-1:000000000000:container-instance/default/{number:032x}")
}

fn scripted(scheduling: Responses) -> Script {
    Script { scheduling, ..Script::default() }
}

fn task(last_status: &str) -> Task {
    Task {
        task_arn: Some(format!("arn:aws:ecs:us-east-1:000000000000:task/default/{ID}")),
        task_definition_arn: Some("arn:aws:ecs:us-east-1:000000000000:task-definition/batch:1".to_owned()),
        last_status: Some(last_status.to_owned()),
        ..Task::default()
    }
}

#[tokio::test]
async fn a_queued_run_sends_its_priority_and_timeout() {
    let script = Script { tasks: [vec![task("PROVISIONING")]].into(), ..Script::default() };
    let calls = script.calls.clone();
    let stage = Fixture::new(script).await;
    let line = "task run batch --queue --priority -5 --queue-timeout 10m";
    let ran = stage.berth(line).await;
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    assert!(ran.stdout.contains("PROVISIONING"), "{}", ran.stdout);
    let calls = calls.lock().await;
    assert_eq!(calls[0], "RunTask batch  queued at -5 for 600 s");
}

#[tokio::test]
async fn priority_and_queue_timeout_require_the_queue_flag() {
    let stage = Fixture::new(Script::default()).await;
    for line in ["task run batch --priority 5", "run batch --queue-timeout 10m"] {
        let ran = stage.berth(line).await;
        assert_eq!(ran.code, 2, "{line}: {}", ran.stderr);
        assert!(ran.stderr.contains("--queue"), "{}", ran.stderr);
    }
}

#[tokio::test]
async fn task_describe_shows_the_placement_reason_and_priority() {
    let summary = "2 of 3 instances were eligible (excluded: 1: memory).";
    let decision = PlacementDecision { summary: Some(summary.to_owned()), ..PlacementDecision::default() };
    let queue = QueueStatus { priority: Some(7), expires_at: None };
    let reported = Task { placement_decision: Some(decision), queue: Some(queue), ..task("STOPPED") };
    let stage = Fixture::new(Script { tasks: [vec![reported]].into(), ..Script::default() }).await;
    let ran = stage.berth(&format!("task describe {ID}")).await;
    assert!(ran.stdout.contains(summary) && ran.stdout.contains("priority 7"), "{}", ran.stdout);
}

#[tokio::test]
async fn explain_shows_a_verdict_for_every_instance() {
    let refused = Reason { reason: "RESOURCE:CPU".to_owned(), detail: "cpu 512 needed, 300 free".to_owned() };
    let verdict = |number, reasons| Verdict {
        container_instance_arn: instance(number),
        availability_zone: "a".to_owned(),
        reasons,
    };
    let explanation = ExplainResponse {
        summary: "A task would be placed.".to_owned(),
        chosen_container_instance_arn: instance(1),
        verdicts: vec![verdict(1, vec![]), verdict(2, vec![refused])],
        groups: vec![RefusalGroup { reason: "cpu".to_owned(), instances: 1 }],
        ..ExplainResponse::default()
    };
    let script = scripted(Responses { explanation, ..Responses::default() });
    let calls = script.calls.clone();
    let stage = Fixture::new(script).await;
    for line in ["task explain --run web", "service explain web"] {
        let ran = stage.berth(line).await;
        let reported =
            ["A task would be placed.", "Rejected by 1 instance: cpu.", "chosen", "cpu 512 needed, 300 free"];
        assert!(reported.iter().all(|text| ran.stdout.contains(text)), "{line}: {}", ran.stdout);
    }
    let calls = calls.lock().await;
    assert!(
        calls[0].starts_with("Explain Some(Run(") && calls[1] == "Explain Some(Service(\"web\"))",
        "{calls:?}"
    );
}

#[tokio::test]
async fn a_drain_shows_the_tasks_that_block_it() {
    let blocker = Blocker {
        task_arn: task("RUNNING").task_arn().to_owned(),
        service: "web".to_owned(),
        last_status: "RUNNING".to_owned(),
        reason: "its replacement cannot be placed".to_owned(),
    };
    let drain = Drain {
        container_instance_arn: instance(1),
        phase: DrainPhase::Draining.into(),
        tasks_at_start: 3,
        blockers: vec![blocker],
        ..Drain::default()
    };
    let script = scripted(Responses { drains: vec![drain], ..Responses::default() });
    let calls = script.calls.clone();
    let stage = Fixture::new(script).await;
    let ran = stage.berth(&format!("instance drain {:032x} --deadline 90s --stop-standalone", 1)).await;
    let reported = ["DRAINING", "1/3", "its replacement cannot be placed"];
    assert!(reported.iter().all(|text| ran.stdout.contains(text)), "{} {}", ran.stdout, ran.stderr);
    assert!(calls.lock().await.contains(&"DrainInstances Some(90) true".to_owned()));
}

#[tokio::test]
async fn an_interruption_can_be_started_and_ended() {
    let script = scripted(Responses::default());
    let calls = script.calls.clone();
    let stage = Fixture::new(script).await;
    for (flag, end) in [("", false), (" --end", true)] {
        let ran = stage.berth(&format!("instance interrupt {:032x}{flag}", 1)).await;
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        assert!(calls.lock().await.contains(&format!("InterruptInstances end {end}")));
    }
}

#[tokio::test]
async fn a_rebalance_dry_run_shows_moves_and_skipped_services() {
    let one = Move {
        service: "web".to_owned(),
        task_arn: task("RUNNING").task_arn().to_owned(),
        from_container_instance_arn: instance(1),
        to_container_instance_arn: instance(2),
        from_availability_zone: "a".to_owned(),
        to_availability_zone: "b".to_owned(),
        reason: "zone a has 3 tasks, b has 1".to_owned(),
    };
    let rebalance = RebalanceResponse {
        moves: vec![one],
        held_back: vec!["api: it is not in a steady state".to_owned()],
    };
    let script = scripted(Responses { rebalance, ..Responses::default() });
    let calls = script.calls.clone();
    let stage = Fixture::new(script).await;
    let ran = stage.berth("service rebalance --dry-run").await;
    assert!(ran.stdout.contains("zone a has 3 tasks, b has 1"), "{}", ran.stdout);
    assert!(ran.stderr.contains("api: it is not in a steady state"), "{}", ran.stderr);
    assert_eq!(*calls.lock().await, ["Rebalance dry run true"]);
}

fn deployment(
    status: ServiceDeploymentStatus,
    hook: Option<DeploymentLifecycleHookStatus>,
) -> ServiceDeployment {
    let hook = hook.map(|status| DeploymentLifecycleHookDetail {
        hook_id: Some("hook-1".to_owned()),
        status: Some(status.into()),
        ..DeploymentLifecycleHookDetail::default()
    });
    ServiceDeployment {
        service_deployment_arn: Some(
            "arn:aws:ecs:us-east-1:000000000000:service-deployment/default/web/abc".to_owned(),
        ),
        status: Some(status.into()),
        lifecycle_hook_details: hook.into_iter().collect(),
        ..ServiceDeployment::default()
    }
}

#[tokio::test]
async fn continue_works_only_on_a_paused_deployment() {
    let waits =
        deployment(ServiceDeploymentStatus::InProgress, Some(DeploymentLifecycleHookStatus::AwaitingAction));
    let script = scripted(Responses { deployments: vec![waits], ..Responses::default() });
    let calls = script.calls.clone();
    let stage = Fixture::new(script).await;
    assert_eq!(stage.berth("service continue web").await.code, 0);
    assert_eq!(stage.berth("service continue web --rollback").await.code, 0);
    let calls = calls.lock().await;
    let decided: Vec<&String> = calls.iter().filter(|call| call.starts_with("Continue")).collect();
    assert_eq!(
        decided,
        ["ContinueServiceDeployment hook-1 Continue", "ContinueServiceDeployment hook-1 Rollback"]
    );
    let over = deployment(ServiceDeploymentStatus::Successful, None);
    let stage = Fixture::new(scripted(Responses { deployments: vec![over], ..Responses::default() })).await;
    let ran = stage.berth("service continue web").await;
    assert_eq!(ran.code, 1);
    assert!(ran.stderr.contains("the deployment of web is not awaiting approval"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_deployment_in_progress_is_listed_and_can_be_rolled_back() {
    let under_way = deployment(ServiceDeploymentStatus::InProgress, None);
    let script = scripted(Responses { deployments: vec![under_way], ..Responses::default() });
    let calls = script.calls.clone();
    let stage = Fixture::new(script).await;
    let ran = stage.berth("service deployments web").await;
    assert!(ran.code == 0 && ran.stdout.contains("IN_PROGRESS"), "{} {}", ran.stdout, ran.stderr);
    assert_eq!(stage.berth("service rollback web").await.code, 0);
    assert!(calls.lock().await.contains(&"StopServiceDeployment Rollback".to_owned()));
}

#[tokio::test]
async fn an_older_controller_cannot_say_what_if_but_still_drains() {
    let script = Script::default();
    let calls = script.calls.clone();
    let stage = Fixture::new(script).await;
    for line in [format!("what-if {ID}"), format!("instance drain {ID} --dry-run")] {
        let ran = stage.berth(&line).await;
        assert!(ran.code == 1 && ran.stderr.contains("too old"), "{}", ran.stderr);
    }
    let ran = stage.berth(&format!("instance drain {ID} -o json")).await;
    assert_eq!((ran.code, ran.stderr.as_str()), (0, "Using profile default, cluster default.\n"));
    assert_eq!(*calls.lock().await, ["DrainInstances None false"]);
}
