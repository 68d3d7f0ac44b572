//! Tests the time limits of stacks.

use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use crate::agent::Agent;
use crate::api::items;
use crate::world::{HOME, scenario};

const TEMPLATE: &str = "
Resources:
  Task:
    Type: AWS::ECS::TaskDefinition
    Properties: {RuntimePlatform: {CpuArchitecture: ARM64}, ContainerDefinitions: [{Name: app, Image: app, Memory: 64}]}
  Service: {Type: 'AWS::ECS::Service', Properties: {TaskDefinition: !Ref Task, DesiredCount: 1}}";

#[test]
fn a_service_that_cannot_be_placed_fails_its_stack_with_the_cause() {
    scenario(1, async |world| {
        let (api, _agent) = (world.api(), Agent::new(&world, HOME, 1).start(0));
        api.must_call("cloudformation.CreateStack", json!({"stack_name": "arm", "template_body": TEMPLATE}))
            .await;
        sleep(Duration::from_secs(330)).await;
        let events = api.must_call("cloudformation.DescribeStackEvents", json!({"stack_name": "arm"})).await;
        let mut texts = items(&events["stack_events"]).iter().map(|event| event.to_string().to_lowercase());
        assert!(texts.any(|text| text.contains("create_failed") && text.contains("arm64")), "{events}");
    });
}
