//! Tests of ECS services and task definitions in stacks: what an update sends, when a wait ends, and which revisions
//! stay active.

use super::*;

const ARN: &str = "arn:aws:ecs:us-east-1:000000000000:service/shop/web";

fn physical(attributes: Value) -> PhysicalResource {
    PhysicalResource { id: ARN.to_owned(), attributes: serde_json::from_value(attributes).unwrap() }
}

/// Returns the result of a poll after this many seconds, for a service with this primary deployment.
fn poll(seconds: u64, status: &'static str, primary: Value, container: Value) -> Result<Progress, Failure> {
    let primary = json::merged(json!({"status": "PRIMARY", "rolloutState": "IN_PROGRESS"}), &primary);
    let (api, _calls) = api(move |operation, _| match operation {
        "DescribeServices" => {
            json!({"services": [{"status": "ACTIVE", "desiredCount": 1, "deployments": [primary]}]})
        }
        "DescribeServiceDeployments" => {
            let first = json!({"taskArn": "arn:task/shop/t1"});
            json!({"serviceDeployments": [{"status": status, "statusReason": "Circuit breaker: (task t1) It stopped", "firstFailure": first}]})
        }
        _ => {
            json!({"tasks": [{"stoppedReason": "It stopped", "containers": [{"name": "side", "exitCode": 143}, container]}]})
        }
    });
    let context = Context { elapsed: Duration::from_secs(seconds), ..context(&api) };
    let (mut physical, none) = (physical(json!({"_Deployment": "arn"})), Properties::new());
    lookup("AWS::ECS::Service").unwrap().poll(context, &mut physical, &none).now_or_never().unwrap()
}

#[test]
fn crashes_fail_a_service_with_their_cause_and_a_slow_start_does_not() {
    let crashed = || json!({"name": "web", "exitCode": 3, "lastLogLines": ["one", "two"]});
    let backing_off = || json!({"failedAttempts": 5, "nextAttemptAt": 1});
    let is_waiting = |result| matches!(result, Ok(Progress::Waiting(_)));
    assert!(is_waiting(poll(20, "IN_PROGRESS", backing_off(), crashed())), "dependencies get half a minute");
    assert!(
        is_waiting(poll(90, "IN_PROGRESS", json!({"failedAttempts": 5}), crashed())),
        "this task may work"
    );
    assert!(is_waiting(poll(3_000, "IN_PROGRESS", json!({}), Value::Null)));
    assert_eq!(poll(1, "SUCCESSFUL", json!({}), Value::Null), Ok(Progress::Done));
    assert_eq!(
        poll(31, "IN_PROGRESS", backing_off(), crashed()).unwrap_err().message,
        "The service's tasks failed 5 times in a row. Task t1 stopped: It stopped. Container web exited with code 3. \
         Last log lines:\none\ntwo"
    );
    let unhealthy = json!({"name": "web", "healthStatus": "UNHEALTHY"});
    assert_eq!(
        poll(5, "ROLLBACK_SUCCESSFUL", json!({"rolloutState": "COMPLETED"}), unhealthy).unwrap_err().message,
        "The deployment failed: Circuit breaker. Task t1 stopped: It stopped. Last log lines:\nfrom the log"
    );
}

#[test]
fn an_update_sends_only_what_changed_and_resets_what_was_removed() {
    let (api, calls) = api(|_, _| Value::Null);
    let deployment = json!({"MaximumPercent": 300});
    let old =
        properties(json!({"TaskDefinition": "a", "DesiredCount": 2, "DeploymentConfiguration": deployment}));
    let new = properties(json!({"TaskDefinition": "a", "DesiredCount": "2", "EnableExecuteCommand": true}));
    let mut physical = physical(json!({}));
    let configured =
        lookup("AWS::ECS::Service").unwrap().configure(context(&api), &mut physical, Some(&old), &new);
    assert_eq!(configured.now_or_never(), Some(Ok(Progress::Done)));
    let (_, sent) = calls.try_iter().find(|(operation, _)| operation == "UpdateService").unwrap();
    let expected = json!({"service": ARN, "deploymentConfiguration": {"MaximumPercent": 200}, "enableExecuteCommand": true});
    assert_eq!(json::merged(json!({}), &sent), expected);
}

#[test]
fn a_replacement_takes_over_the_scaled_count_unless_the_template_changes_it() {
    let old = physical(json!({"_DesiredCount": 2}));
    for (count, expected) in [(json!("2"), 7), (Value::Null, 7), (json!(3), 3)] {
        let (api, calls) = api(|_, _| json!({"services": [{"status": "ACTIVE", "desiredCount": 7}]}));
        create(
            "AWS::ECS::Service",
            Context { replaces: Some(&old), ..context(&api) },
            json!({"DesiredCount": count}),
        )
        .unwrap();
        assert_eq!(calls.try_iter().last().unwrap().1["DesiredCount"], expected);
    }
}

#[test]
fn replaced_revisions_stay_active_until_their_resource_is_deleted() {
    // Revisions 1 to 5 were replaced, 6 is being deleted, 7 is its successor, and a pipeline registered 8 from a copy
    // of 6.
    let deregistered = |active: &'static [u32], is_rollback| {
        let (api, calls) = api(move |operation, input| {
            if operation == "ListTaskDefinitions" {
                return json!({"taskDefinitionArns": active.iter().map(|it| format!("web:{it}")).collect::<Value>()});
            }
            let arn = json::text(&input["resourceArn"]);
            let token = if arn == "web:8" { TOKEN } else { "other" };
            let replaced = if arn.as_str() < "web:6" { arn } else { String::new() };
            json!({"tags": {tag::STACK: "shop", tag::LOGICAL_ID: "Web", tag::TOKEN: token, "cloudformation:replaced": replaced}})
        });
        let (physical, none) =
            (PhysicalResource { id: "web:6".to_owned(), ..PhysicalResource::default() }, Properties::new());
        let context = Context { is_rollback, ..context(&api) };
        lookup("AWS::ECS::TaskDefinition")
            .unwrap()
            .delete(context, &physical, &none)
            .now_or_never()
            .unwrap()
            .unwrap();
        calls
            .try_iter()
            .filter_map(|(_, input)| input["taskDefinition"].as_str().map(str::to_owned))
            .collect::<Vec<_>>()
    };
    assert_eq!(deregistered(&[7, 6, 5, 4, 3, 2, 1], false), ["web:1"]);
    assert_eq!(deregistered(&[8, 6, 5, 4], false), ["web:5", "web:4", "web:6"]);
    assert_eq!(deregistered(&[6, 5, 4], true), ["web:6"]);
}
