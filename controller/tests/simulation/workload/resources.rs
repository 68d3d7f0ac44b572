//! Creates the resources that tests use.

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::agent::EXITING_IMAGE;
use crate::api::Api;
use crate::external::{ExternalServers, FAULTY, HEALTHY};
use crate::world::until;

/// A CloudFormation template with two resources, of which the second depends on the first.
pub(crate) const TEMPLATE: &str = r#"{"Resources": {
    "Topic": {"Type": "AWS::SNS::Topic"},
    "Parameter": {"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Value": {"Ref": "Topic"}}}
}}"#;

/// Registers a task definition with one container, `main`, and returns its ARN.
pub(crate) async fn definition(api: &Api, family: &str, image: &str) -> Value {
    let container =
        json!({"name": "main", "image": image, "memory": 16, "port_mappings": [{"container_port": 80}]});
    let request = json!({"family": family, "container_definitions": [container]});
    api.must_call("ecs.RegisterTaskDefinition", request).await["task_definition"]["task_definition_arn"]
        .take()
}

/// Creates a target group and a load balancer that forwards a port to it. Returns the ARN of the group.
pub(crate) async fn target_group(api: &Api, name: &str, port: u16) -> Value {
    let balancer = api.must_call("elb.CreateLoadBalancer", json!({"name": name})).await;
    let request = json!({"name": name, "protocol": "HTTP", "port": 80, "target_type": "instance"});
    let group =
        api.must_call("elb.CreateTargetGroup", request).await["target_groups"][0]["target_group_arn"].take();
    let delay = json!({"key": "deregistration_delay.timeout_seconds", "value": "1"});
    api.must_call(
        "elb.ModifyTargetGroupAttributes",
        json!({"target_group_arn": group, "attributes": [delay]}),
    )
    .await;
    let listener = json!({
        "load_balancer_arn": balancer["load_balancers"][0]["load_balancer_arn"],
        "protocol": "HTTP",
        "port": port,
        "default_actions": [{"type": "forward", "target_group_arn": group}],
    });
    api.must_call("elb.CreateListener", listener).await;
    group
}

/// Creates the service `web`, with a deployment hook and a load balancer. Returns the ARN of its target group.
pub(crate) async fn balanced_service(api: &Api) -> Value {
    definition(api, "web", "web").await;
    let group = target_group(api, "web", 8080).await;
    let hook = json!({
        "hook_target_arn": format!("{FAULTY}/hook"),
        "lifecycle_stages": ["DEPLOYMENT_LIFECYCLE_HOOK_STAGE_PRE_SCALE_UP"],
    });
    let service = json!({
        "service_name": "web",
        "task_definition": "web",
        "desired_count": 2,
        "load_balancers": [{"target_group_arn": group, "container_name": "main", "container_port": 80}],
        "deployment_configuration": {"lifecycle_hooks": [hook]},
    });
    api.must_call("ecs.CreateService", service).await;
    group
}

/// Creates an SNS topic with a confirmed subscription for each outside server, and returns its ARN.
pub(crate) async fn topic(api: &Api, external_servers: &ExternalServers) -> Value {
    let topic = api.must_call("sns.CreateTopic", json!({"name": "news"})).await["topic_arn"].take();
    for url in [FAULTY, HEALTHY].map(|server| format!("{server}/sns")) {
        api.must_call("sns.Subscribe", json!({"topic_arn": topic, "protocol": "http", "endpoint": url}))
            .await;
        let confirmation: Value = until("the subscriber gets a token", async || {
            Ok(serde_json::from_str(&external_servers.accepted(&url, "Token").pop().context("it has none")?)?)
        })
        .await;
        api.must_call("sns.ConfirmSubscription", json!({"topic_arn": topic, "token": confirmation["Token"]}))
            .await;
    }
    topic
}

/// Creates a role that a service such as `events` can assume, and that may do anything. Returns its ARN.
pub(crate) async fn role(api: &Api, service: &str) -> Value {
    let principal = json!({"Service": format!("{service}.amazonaws.com")});
    let trust = policy(&json!({"Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRole"}));
    let mut role = api
        .must_call("iam.CreateRole", json!({"role_name": service, "assume_role_policy_document": trust}))
        .await;
    let request = json!({"role_name": service, "policy_name": "all", "policy_document": allow(&["*"])});
    api.must_call("iam.PutRolePolicy", request).await;
    role["role"]["arn"].take()
}

/// Returns an IAM policy that allows `actions` on every resource.
pub(crate) fn allow(actions: &[&str]) -> String {
    policy(&json!({"Effect": "Allow", "Action": actions, "Resource": "*"}))
}

/// Creates an EventBridge rule that sends the events of the source `shop` to each simulated external server.
pub(crate) async fn rule(api: &Api) {
    let role = role(api, "events").await;
    let key = json!({"api_key_auth_parameters": {"api_key_name": "key", "api_key_value": "value"}});
    let request = json!({"name": "shop", "authorization_type": "API_KEY", "auth_parameters": key});
    let connection = api.must_call("events.CreateConnection", request).await["connection_arn"].take();
    api.must_call("events.PutRule", json!({"name": "shop", "event_pattern": r#"{"source": ["shop"]}"#}))
        .await;
    for (name, server) in [("faulty", FAULTY), ("healthy", HEALTHY)] {
        let url = format!("{server}/events");
        let request = json!({"name": name, "connection_arn": connection, "invocation_endpoint": url, "http_method": "POST"});
        let arn = api.must_call("events.CreateApiDestination", request).await["api_destination_arn"].take();
        let target = json!({"id": name, "arn": arn, "role_arn": role});
        api.must_call("events.PutTargets", json!({"rule": "shop", "targets": [target]})).await;
    }
}

/// Creates the alarm `alarm`, which calls each outside server.
pub(crate) async fn alarm(api: &Api) {
    let request = json!({
        "alarm_name": "alarm",
        "namespace": "Shop",
        "metric_name": "Errors",
        "statistic": "Sum",
        "period": 60,
        "evaluation_periods": 1,
        "threshold": 1,
        "comparison_operator": "GreaterThanThreshold",
        "treat_missing_data": "ignore",
        "alarm_actions": [format!("{FAULTY}/alarm"), format!("{HEALTHY}/alarm")],
    });
    api.must_call("cloudwatch.PutMetricAlarm", request).await;
}

/// Creates the schedule `tick`. Each task that it starts has its scheduled time as its command.
pub(crate) async fn schedule(api: &Api, cron: &str) {
    definition(api, "tick", EXITING_IMAGE).await;
    let request = json!({
        "name": "tick",
        "expression": format!("cron({cron})"),
        "task": {"task_definition": "tick", "command": ["<aws.scheduler.scheduled-time>"]},
        "policy": {"overlap": "allow"},
    });
    api.must_call("jobs.PutJob", request).await;
}

/// Creates the secret `deleted`, and deletes it with the shortest recovery window.
pub(crate) async fn deleted_secret(api: &Api) {
    api.must_call("secretsmanager.CreateSecret", json!({"name": "deleted", "secret_string": "value"})).await;
    api.must_call(
        "secretsmanager.DeleteSecret",
        json!({"secret_id": "deleted", "recovery_window_in_days": 7}),
    )
    .await;
}

fn policy(statement: &Value) -> String {
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}
