//! The indirect ways to run a task definition need `iam:PassRole` for its roles, as `RunTask` does.

use serde_json::{Value, json};
use tonic::Code;

use crate::api::Api;
use crate::workload::resources::{self, allow};
use crate::world::scenario;

#[test]
fn rollbacks_task_sets_express_and_codedeploy_need_pass_role() {
    scenario(1, async |world| {
        let admin = world.api();
        let requests = Box::pin(requests(&admin)).await;
        admin.must_call("iam.CreateUser", json!({"user_name": "deployer"})).await;
        let key = admin.must_call("iam.CreateAccessKey", json!({"user_name": "deployer"})).await;
        let text = |field: &str| key["access_key"][field].as_str().unwrap();
        let user = Api::new(&world, world.signer_of(text("access_key_id"), text("secret_access_key")));
        let denied = async |actions: &[&str]| {
            let policy =
                json!({"user_name": "deployer", "policy_name": "own", "policy_document": allow(actions)});
            admin.must_call("iam.PutUserPolicy", policy).await;
            let mut denied = Vec::new();
            for (operation, request) in &requests {
                let status = user.call(operation, request.clone()).await.err();
                if let Some(status) = status.filter(|status| status.code() == Code::PermissionDenied) {
                    assert!(status.message().contains("iam:PassRole"), "{operation}: {status}");
                    denied.push(*operation);
                }
            }
            denied
        };
        let all: Vec<_> = requests.iter().map(|(operation, _)| *operation).collect();
        assert_eq!(denied(&["ecs:*", "codedeploy:*", "berth:*"]).await, all);
        assert_eq!(denied(&["ecs:*", "codedeploy:*", "berth:*", "iam:PassRole"]).await, [""; 0]);
    });
}

/// Returns operations and requests that would each run a task with an IAM role.
async fn requests(admin: &Api) -> Vec<(&'static str, Value)> {
    let role = resources::role(admin, "ecs-tasks").await;
    let container = json!({"name": "main", "image": "web", "memory": 16});
    let request = json!({"family": "powerful", "task_role_arn": role, "container_definitions": [container]});
    let powerful =
        admin.must_call("ecs.RegisterTaskDefinition", request).await["task_definition"]["task_definition_arn"]
            .take();
    let plain = resources::definition(admin, "plain", "web").await;
    admin
        .must_call(
            "ecs.CreateService",
            json!({"service_name": "web", "task_definition": powerful, "desired_count": 0}),
        )
        .await;
    let mut deployments = admin.must_call("ecs.ListServiceDeployments", json!({"service": "web"})).await;
    let revision = deployments["service_deployments"][0]["target_service_revision_arn"].take();
    let service =
        admin.must_call("ecs.UpdateService", json!({"service": "web", "task_definition": plain})).await;
    let arn = &service["service"]["service_arn"];
    let properties = json!({"TaskDefinition": powerful, "LoadBalancerInfo": {"ContainerName": "main", "ContainerPort": 80}});
    let target = json!({"TargetService": {"Type": "AWS::ECS::Service", "Properties": properties}});
    let app_spec = json!({"content": json!({"version": "0.0", "Resources": [target]}).to_string()});
    let deployment = json!({
        "application_name": "web",
        "deployment_group_name": "web",
        "revision": {"revision_type": "AppSpecContent", "app_spec_content": app_spec},
    });
    vec![
        ("admin.RollBackService", json!({"service": "web", "service_revision": revision})),
        ("ecs.CreateTaskSet", json!({"cluster": "default", "service": "web", "task_definition": powerful})),
        (
            "ecs.CreateExpressGatewayService",
            json!({"task_role_arn": role, "primary_container": {"image": "web"}}),
        ),
        ("ecs.CreateExpressGatewayService", json!({"task_definition_arn": powerful})),
        ("ecs.UpdateExpressGatewayService", json!({"service_arn": arn, "task_role_arn": role})),
        ("ecs.UpdateExpressGatewayService", json!({"service_arn": arn, "task_definition_arn": powerful})),
        ("codedeploy.CreateDeployment", deployment),
    ]
}
