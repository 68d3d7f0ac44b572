//! Tests that requests which add data are rejected while the state is over its size budget, and that everything else
//! keeps working.

use berth_proto::ecs::v1 as pb;

use super::controller::{Controller, STATE_BUDGET_MIB, exception_and_message};
use super::fixture::small_definition;

const BUDGET_BYTES: u64 = STATE_BUDGET_MIB << 20;
const REVISION_BYTES: usize = 50_000;

fn large_definition() -> pb::RegisterTaskDefinitionRequest {
    let mut definition = small_definition("large");
    definition.container_definitions[0].command = vec!["x".repeat(REVISION_BYTES)];
    definition
}

/// Registers task definition revisions until one is rejected, and returns the exception name and message.
async fn fill(controller: &Controller) -> (String, String) {
    for _ in 0..200 {
        let response = controller.task_definitions().register_task_definition(large_definition()).await;
        if response.is_err() {
            return exception_and_message(response);
        }
    }
    panic!("the state grew to {} bytes", controller.view().stored_bytes());
}

#[tokio::test]
async fn a_full_state_rejects_additions_and_keeps_services_running() {
    let controller = Controller::start().await;
    controller.define(small_definition("web")).await;
    controller.serve("web", "web", 1).await;
    let (exception, message) = fill(&controller).await;
    assert_eq!(exception, "LimitExceededException");
    assert!(message.starts_with("The cluster state is 4 MiB, and its budget is 4 MiB."), "{message}");
    let bytes = controller.view().stored_bytes();
    assert!((BUDGET_BYTES..BUDGET_BYTES + 2 * REVISION_BYTES as u64).contains(&bytes), "{bytes}");
    let metrics = controller.metrics();
    assert!(metrics.contains(&format!("berth_state_bytes {bytes}\n")), "{metrics}");
    assert!(metrics.contains(&format!("berth_state_budget_bytes {BUDGET_BYTES}\n")), "{metrics}");

    controller.join("a").await;
    let scale = pb::UpdateServiceRequest {
        service: Some("web".into()),
        desired_count: Some(2),
        ..Default::default()
    };
    controller.services().update_service(scale).await.unwrap();
    controller.plan_service("web");
    controller.run("web").await;
    assert_eq!(controller.view().tasks().count(), 3);
}

#[tokio::test]
async fn deleting_frees_room_in_the_state_budget() {
    let controller = Controller::start().await;
    fill(&controller).await;
    let mut client = controller.task_definitions();
    let names = ["large:1", "large:2", "large:3"].map(str::to_owned).to_vec();
    for name in names.clone() {
        client
            .deregister_task_definition(pb::DeregisterTaskDefinitionRequest { task_definition: Some(name) })
            .await
            .unwrap();
    }
    client
        .delete_task_definitions(pb::DeleteTaskDefinitionsRequest { task_definitions: names })
        .await
        .unwrap();
    let task_definitions = controller.view().task_definitions().take(3).map(|it| it.key.clone()).collect();
    let forget = berth_state::command::Forget { task_definitions, ..Default::default() };
    controller.consensus.apply(berth_state::command::Command::Forget(forget)).unwrap();
    // Advance time until the state's size is measured again.
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(600)).await;
    tokio::time::resume();
    client.register_task_definition(large_definition()).await.unwrap();
}
