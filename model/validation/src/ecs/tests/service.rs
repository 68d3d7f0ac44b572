//! Tests of the validation rules for CreateService, UpdateService, DeleteService and the other service operations.

use berth_state::command::Command;
use berth_types::core::error::ApiError;
use berth_types::ecs::command::ServiceUpdate;
use berth_types::ecs::service::{DeploymentBounds, Service};
use serde_json::{Value as Json, json};

use crate::ecs::{capacity_provider, service};
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

fn web() -> Json {
    json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 2, "clientToken": "t"})
}

fn try_create(world: &mut World, request: &Json) -> Result<Service, ApiError> {
    let mut admission = world.admission();
    match service::create(&message(request), &world.state, &mut admission)? {
        (_, Command::CreateService(service)) => Ok(*service),
        (_, other) => panic!("{other:?}"),
    }
}

fn create(world: &mut World, request: &Json) {
    let service = try_create(world, request).expect("a service");
    world.apply(Command::CreateService(Box::new(service)));
}

fn try_update(world: &mut World, request: &Json) -> Result<ServiceUpdate, ApiError> {
    let mut admission = world.admission();
    let request = with(&json!({"service": "web"}), request.clone());
    match service::update(&message(&request), &world.state, &mut admission)? {
        (_, Command::UpdateService(update)) => Ok(*update),
        (_, other) => panic!("{other:?}"),
    }
}

/// Returns a test world that contains the service `web`.
fn world_with_service() -> World {
    let mut world = World::new();
    world.web();
    create(&mut world, &web());
    world
}

fn fargate_definition(family: &str) -> Json {
    json!({
        "family": family,
        "networkMode": "awsvpc",
        "requiresCompatibilities": ["FARGATE"],
        "cpu": "256",
        "memory": "512",
        "containerDefinitions": [{"name": "web", "image": "nginx"}],
    })
}

#[track_caller]
fn check_create(rows: Vec<(Json, &str)>) {
    let mut world = World::new();
    world.web();
    world.register(&json!({
        "family": "vpc",
        "networkMode": "awsvpc",
        "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 100}],
    }));
    world.register(&fargate_definition("fargate"));
    world.register(&with(&fargate_definition("roomy"), json!({"ephemeralStorage": {"sizeInGiB": 30}})));
    world.register(&json!({
        "family": "picky",
        "placementConstraints": [{"type": "memberOf", "expression": "attribute:x exists"}],
        "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 100}],
    }));
    let mut wrong = Vec::new();
    for (change, expected) in rows {
        let found = verdict(try_create(&mut world, &with(&web(), change.clone())));
        let found = found.strip_prefix("InvalidParameterException: ").unwrap_or(&found);
        if found != expected {
            wrong.push(format!("{change}\n  expected {expected}\n  found    {found}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_service_needs_a_name_a_definition_and_a_count() {
    let long = "w".repeat(256);
    let too_long = format!(
        "Invalid service name: \"{long}\" must have 1 to 255 letters, numbers, hyphens and underscores."
    );
    check_create(vec![
        (json!({}), "ok"),
        (json!({"desiredCount": 0}), "ok"),
        (json!({"cluster": "gone"}), "ClusterNotFoundException: Cluster not found."),
        (json!({"serviceName": null}), "Service name can not be blank."),
        (json!({"serviceName": long}), &too_long),
        (json!({"taskDefinition": null}), "TaskDefinition can not be blank."),
        (json!({"taskDefinition": "gone"}), "ClientException: TaskDefinition not found."),
        (
            json!({"desiredCount": null}),
            "desiredCount is required for services with the REPLICA scheduling strategy.",
        ),
        (json!({"desiredCount": -1}), "desiredCount must not be negative."),
        (json!({"desiredCount": 5001}), "Desired count exceeds limit."),
        (json!({"clientToken": "a b"}), "clientToken must have at most 36 printable ASCII characters."),
        (
            json!({"tags": [{"key": "aws:x", "value": ""}]}),
            "Tag keys that begin with aws: are reserved: aws:x.",
        ),
    ]);
}

#[test]
fn launch_type_and_network_must_match_the_task_definition() {
    let subnets = |count: usize| json!({"awsvpcConfiguration": {"subnets": vec!["subnet-1"; count]}});
    check_create(vec![
        (json!({"launchType": "EC2"}), "ok"),
        (json!({"launchType": "FARGATE"}), "Task definition does not support launch_type FARGATE."),
        (
            json!({"taskDefinition": "fargate"}),
            "Network Configuration must be provided when networkMode 'awsvpc' is specified.",
        ),
        (json!({"taskDefinition": "fargate", "networkConfiguration": subnets(1)}), "ok"),
        (
            json!({"launchType": "EC2", "capacityProviderStrategy": [{"capacityProvider": "p"}]}),
            "Specifying both a launch type and capacity provider strategy is not supported. Remove one and try again.",
        ),
        (
            json!({"platformVersion": "LATEST"}),
            "The platform version must be null when specifying an EC2 launch type.",
        ),
        (
            json!({"taskDefinition": "vpc"}),
            "Network Configuration must be provided when networkMode 'awsvpc' is specified.",
        ),
        (json!({"taskDefinition": "vpc", "networkConfiguration": subnets(1)}), "ok"),
        (json!({"taskDefinition": "vpc", "networkConfiguration": subnets(0)}), "subnets can not be empty."),
        (
            json!({"taskDefinition": "vpc", "networkConfiguration": subnets(17)}),
            "At most 16 subnets are allowed.",
        ),
        (
            json!({"networkConfiguration": subnets(1)}),
            "Network Configuration is not valid for the given networkMode of this task definition.",
        ),
        (json!({"taskDefinition": "picky"}), "ok"),
    ]);
}

#[test]
fn healthy_percentages_must_leave_room_to_deploy() {
    let percent = |minimum: i32, maximum: i32| {
        let configuration = json!({"minimumHealthyPercent": minimum, "maximumPercent": maximum});
        json!({"deploymentConfiguration": configuration})
    };
    check_create(vec![
        (percent(50, 100), "ok"),
        (percent(0, 100), "ok"),
        (
            percent(100, 100),
            "Both maximumPercent and minimumHealthyPercent cannot be 100 as this will block deployments.",
        ),
        (percent(101, 200), "minimumHealthyPercent must be at most 100."),
        (percent(50, 99), "maximumPercent must be at least 100."),
        (percent(-1, 100), "minimumHealthyPercent must not be negative."),
    ]);
}

#[test]
fn placement_strategies_and_constraints_are_validated() {
    let strategy = |kind: &str, field: &str| json!({"placementStrategy": [{"type": kind, "field": field}]});
    check_create(vec![
        (strategy("spread", "attribute:ecs.availability-zone"), "ok"),
        (strategy("spread", "host"), "ok"),
        (strategy("spread", "attribute:"), "spread field 'attribute:' is invalid."),
        (strategy("spread", "zone"), "spread field 'zone' is invalid."),
        (strategy("binpack", "MEMORY"), "ok"),
        (strategy("binpack", "disk"), "binpack field 'disk' is invalid."),
        (strategy("random", "cpu"), "random field should not be specified."),
        (json!({"placementStrategy": [{"type": "random"}]}), "ok"),
        (json!({"placementStrategy": [{"field": "cpu"}]}), "placementStrategy.type should not be null."),
        (
            json!({"placementStrategy": vec![json!({"type": "random"}); 6]}),
            "Maximum number of strategies is 5.",
        ),
        (json!({"placementConstraints": [{"type": "distinctInstance"}]}), "ok"),
        (
            json!({"placementConstraints": [{"type": "distinctInstance", "expression": "x"}]}),
            "distinctInstance expression should not be specified.",
        ),
        (json!({"placementConstraints": [{"type": "memberOf", "expression": "attribute:x exists"}]}), "ok"),
        (
            json!({"placementConstraints": [{"type": "memberOf", "expression": "attribute:x = 1"}]}),
            "Invalid expression in memberOf, at character 13: expected an operator such as ==, in, =~ or exists, found \
             `=`.",
        ),
        (
            json!({"placementConstraints": [{"type": "memberOf"}]}),
            "memberOf needs an expression of 1 to 2000 characters.",
        ),
        (
            json!({"placementConstraints": vec![json!({"type": "distinctInstance"}); 11]}),
            "Maximum number of placement constraints is 10.",
        ),
    ]);
}

#[test]
fn fargate_services_have_the_same_restrictions_as_on_aws() {
    let network = json!({"awsvpcConfiguration": {"subnets": ["subnet-1"], "assignPublicIp": "ENABLED"}});
    let base = json!({"launchType": "FARGATE", "taskDefinition": "fargate", "networkConfiguration": network});
    let fargate = |change: Json| with(&base, change);
    check_create(vec![
        (fargate(json!({})), "ok"),
        (fargate(json!({"platformVersion": "1.4.0"})), "ok"),
        (
            fargate(json!({"networkConfiguration": null})),
            "Network Configuration must be provided when networkMode 'awsvpc' is specified.",
        ),
        (fargate(json!({"launchType": "EC2"})), "Assign public IP is not supported for this launch type."),
        (
            fargate(json!({"platformVersion": "2.0"})),
            "PlatformUnknownException: The platform version 2.0 does not exist; available versions: LATEST, \
             1.4.0, 1.3.0.",
        ),
        (
            fargate(json!({"platformVersion": "1.3.0", "taskDefinition": "roomy"})),
            "PlatformTaskDefinitionIncompatibilityException: The platform version 1.3.0 does not support \
             ephemeralStorage; use LATEST.",
        ),
        (
            fargate(json!({"placementStrategy": [{"type": "random"}]})),
            "Placement strategies are not supported with FARGATE launch type.",
        ),
        (
            fargate(json!({"placementConstraints": [{"type": "distinctInstance"}]})),
            "Placement constraints are not supported with FARGATE launch type.",
        ),
        (
            fargate(json!({"schedulingStrategy": "DAEMON", "desiredCount": null})),
            "The daemon scheduling strategy is not supported with FARGATE launch type.",
        ),
        (
            fargate(
                json!({"launchType": null, "capacityProviderStrategy": [{"capacityProvider": "FARGATE"}]}),
            ),
            "ok",
        ),
    ]);
}

#[test]
fn the_default_strategy_applies_only_to_compatible_definitions() {
    let mut world = World::new();
    world.web();
    world.register(&fargate_definition("fargate"));
    let request = json!({
        "cluster": "default",
        "capacityProviders": ["FARGATE", "FARGATE_SPOT"],
        "defaultCapacityProviderStrategy": [{"capacityProvider": "FARGATE_SPOT"}],
    });
    let put = capacity_provider::put_cluster_providers(&message(&request), &world.state);
    world.apply(put.expect("a cluster").1);
    let network = json!({"awsvpcConfiguration": {"subnets": ["subnet-1"]}});
    let fargate = with(&web(), json!({"taskDefinition": "fargate", "networkConfiguration": network}));
    let mut launched = |request: &Json| {
        let service = try_create(&mut world, request).expect("a service");
        (service.spec.capacity_provider_strategy.len(), service.spec.launch_type.is_some())
    };
    assert_eq!(launched(&fargate), (1, false));
    assert_eq!(launched(&with(&fargate, json!({"launchType": "FARGATE"}))), (0, true));
    assert_eq!(launched(&web()), (0, true), "this one can run on own hosts alone");
}

#[test]
fn unsupported_features_are_rejected_only_when_enabled() {
    let deployment = |change: Json| json!({"deploymentConfiguration": change});
    let breaker = |enable: bool| {
        deployment(json!({"deploymentCircuitBreaker": {"enable": enable, "rollback": enable}}))
    };
    let rows = [
        (
            json!({"volumeConfigurations": [{"name": "v", "managedEBSVolume": {"snapshotId": "snap-1"}}]}),
            "A managedEBSVolume with a snapshotId",
        ),
        (
            json!({"vpcLatticeConfigurations": [{"portName": "web"}]}),
            "A service with vpcLatticeConfigurations",
        ),
    ];
    let texts: Vec<(Json, String)> = rows
        .into_iter()
        .map(|(change, what)| (change, format!("UnsupportedFeatureException: {what} is not supported yet.")))
        .collect();
    check_create(texts.iter().map(|(change, text)| (change.clone(), text.as_str())).collect());
    check_create(vec![
        (deployment(json!({"strategy": "BLUE_GREEN"})), "ok"),
        (deployment(json!({"bakeTimeInMinutes": 1})), "ok"),
        (breaker(false), "ok"),
        (breaker(true), "ok"),
        (json!({"healthCheckGracePeriodSeconds": 1}), "ok"),
        (json!({"serviceConnectConfiguration": {"enabled": false}}), "ok"),
        (json!({"schedulingStrategy": "REPLICA", "deploymentController": {"type": "ECS"}}), "ok"),
        (json!({"schedulingStrategy": "DAEMON", "desiredCount": null}), "ok"),
        (
            json!({"schedulingStrategy": "DAEMON"}),
            "The daemon scheduling strategy does not support a desired count for services. Remove the desired count \
             value and try again.",
        ),
        (
            json!({
                "schedulingStrategy": "DAEMON", "desiredCount": null,
                "placementStrategy": [{"type": "random"}],
            }),
            "The daemon scheduling strategy does not support placement strategies for services. Remove the placement \
             strategy and try again.",
        ),
        (
            json!({
                "schedulingStrategy": "DAEMON", "desiredCount": null,
                "deploymentConfiguration": {"maximumPercent": 200},
            }),
            "The daemon scheduling strategy does not support a maximumPercent other than 100 for services. Remove the \
             maximumPercent value and try again.",
        ),
        (json!({"availabilityZoneRebalancing": "ENABLED"}), "ok"),
        (
            json!({
                "availabilityZoneRebalancing": "ENABLED",
                "deploymentConfiguration": {"maximumPercent": 100, "minimumHealthyPercent": 50},
            }),
            "Availability Zone rebalancing cannot be ENABLED for the service: its maximumPercent is not above 100.",
        ),
        (
            json!({
                "availabilityZoneRebalancing": "ENABLED",
                "placementStrategy": [{"type": "binpack", "field": "cpu"}],
            }),
            "Availability Zone rebalancing cannot be ENABLED for the service: its first placement strategy is not \
             spread.",
        ),
        (json!({"availabilityZoneRebalancing": "DISABLED", "enableExecuteCommand": true}), "ok"),
        (deployment(json!({"strategy": "ROLLING", "bakeTimeInMinutes": 0})), "ok"),
        (json!({"enableECSManagedTags": true, "propagateTags": "SERVICE"}), "ok"),
    ]);
}

#[test]
fn creating_again_is_harmless_only_with_the_same_token_and_parameters() {
    const NOT_IDEMPOTENT: &str = "InvalidParameterException: Creation of service was not idempotent.";
    let mut world = world_with_service();
    let rows = [
        (json!({}), "ok"),
        (json!({"clientToken": "u"}), NOT_IDEMPOTENT),
        (json!({"clientToken": null}), NOT_IDEMPOTENT),
        (json!({"desiredCount": 3}), NOT_IDEMPOTENT),
        (json!({"tags": [{"key": "a", "value": "b"}]}), NOT_IDEMPOTENT),
    ];
    for (change, expected) in rows {
        assert_eq!(verdict(try_create(&mut world, &with(&web(), change.clone()))), expected, "{change}");
    }
    let before = world.state.clone();
    create(&mut world, &web());
    assert!(world.state.services().eq(before.services()), "the second call changed nothing");

    let (_, command) = service::delete(&message(&json!({"service": "web", "force": true})), &world.state)
        .expect("the request is valid");
    world.apply(command);
    assert_eq!(
        verdict(try_create(&mut world, &web())),
        "InvalidParameterException: Unable to Start a service that is still Draining."
    );
}

#[test]
fn only_some_fields_start_a_deployment() {
    let mut world = world_with_service();
    let starts = |world: &mut World, request: Json| {
        try_update(world, &request).expect("the request is valid").deployment.is_some()
    };
    let rows = [
        (json!({}), false),
        (json!({"desiredCount": 5}), false),
        (json!({"deploymentConfiguration": {"maximumPercent": 150}}), false),
        (json!({"placementStrategy": [{"type": "random"}]}), false),
        (json!({"propagateTags": "SERVICE"}), false),
        (json!({"taskDefinition": "web"}), false),
        (json!({"taskDefinition": "web:1"}), false),
        (json!({"forceNewDeployment": true}), true),
    ];
    for (request, expected) in rows {
        assert_eq!(starts(&mut world, request.clone()), expected, "{request}");
    }
    world.web();
    assert!(starts(&mut world, json!({"taskDefinition": "web"})), "the family has a newer revision");
    let update = try_update(&mut world, &json!({"taskDefinition": "web"})).expect("the request is valid");
    assert_eq!(update.deployment.expect("a deployment starts").task_definition.revision, 2);
}

#[test]
fn an_absent_field_is_unchanged_and_an_empty_list_clears() {
    let mut world = World::new();
    world.web();
    create(&mut world, &with(&web(), json!({"placementStrategy": [{"type": "random"}]})));
    let untouched = try_update(&mut world, &json!({"desiredCount": 4})).expect("the request is valid");
    assert_eq!((untouched.desired_count, untouched.placement, untouched.spec), (Some(4), None, None));
    let cleared = try_update(&mut world, &json!({"placementStrategy": []})).expect("the request is valid");
    assert_eq!(cleared.placement.expect("changed").strategy, []);
    assert_eq!(cleared.spec.expect("changed").placement_strategy, []);
    let partial = json!({"deploymentConfiguration": {"minimumHealthyPercent": 50}});
    let bounds = try_update(&mut world, &partial).expect("the request is valid").bounds.expect("changed");
    assert_eq!(bounds, DeploymentBounds { minimum_healthy_percent: 50, maximum_percent: 200 });
}

#[test]
fn invalid_updates_and_deletions_are_rejected() {
    let mut world = world_with_service();
    let rows = [
        (json!({"service": "gone"}), "ServiceNotFoundException: Service not found."),
        (json!({"service": ""}), "InvalidParameterException: Service can not be blank."),
        (json!({"cluster": "gone"}), "ClusterNotFoundException: Cluster not found."),
        (json!({"taskDefinition": "gone"}), "ClientException: TaskDefinition not found."),
        (json!({"desiredCount": 5001}), "InvalidParameterException: Desired count exceeds limit."),
        (
            json!({"loadBalancers": [{"targetGroupArn": "arn:x"}]}),
            "InvalidParameterException: Target groups 'arn:x' not found",
        ),
        (json!({"loadBalancers": []}), "ok"),
        (
            json!({"service": "arn:aws:ecs:us-east-1:000000000000:service/other/web"}),
            "InvalidParameterException: Invalid identifier: Identifier is for cluster other. Your cluster is default",
        ),
        (json!({"service": "arn:aws:ecs:us-east-1:000000000000:service/default/web"}), "ok"),
        (json!({"service": "arn:aws:ecs:us-east-1:000000000000:service/web"}), "ok"),
    ];
    for (request, expected) in rows {
        assert_eq!(verdict(try_update(&mut world, &request)), expected, "{request}");
    }
    let delete = |request: Json, world: &World| service::delete(&message(&request), &world.state);
    assert_eq!(
        verdict(delete(json!({"service": "web"}), &world)),
        "InvalidParameterException: The service cannot be stopped while it is scaled above 0."
    );
    let (_, command) =
        delete(json!({"service": "web", "force": true}), &world).expect("the request is valid");
    world.apply(command);
    assert_eq!(verdict(delete(json!({"service": "web"}), &world)), "ok", "deleting again is harmless");
    assert_eq!(
        verdict(try_update(&mut world, &json!({}))),
        "ServiceNotActiveException: Service was not ACTIVE."
    );
}

#[test]
fn services_are_described_and_listed() {
    let mut world = World::new();
    world.web();
    for at in 0..11 {
        create(&mut world, &with(&web(), json!({"serviceName": format!("s{at:02}")})));
    }
    let describe = |names: Json| service::describe(&message(&json!({"services": names})), &world.state);
    let (found, failures) = describe(json!(["s01", "gone"])).expect("the request is valid");
    assert_eq!(found.len(), 1);
    assert_eq!(failures[0].reason(), "MISSING");
    assert_eq!(failures[0].arn(), "arn:aws:ecs:us-east-1:000000000000:service/default/gone");
    assert_eq!(verdict(describe(json!([]))), "InvalidParameterException: Services cannot be empty.");
    assert_eq!(
        verdict(describe(json!(vec!["a"; 11]))),
        "InvalidParameterException: Services cannot have more than 10 elements."
    );
    let first = service::list(&message(&json!({})), &world.state).expect("a page");
    assert_eq!(first.items.len(), 10, "ECS's default");
    let rest = json!({"nextToken": first.next_token.expect("there is a second page")});
    let rest = service::list(&message(&rest), &world.state).expect("a page");
    assert_eq!(rest.items.iter().map(|key| key.name.as_str()).collect::<Vec<_>>(), ["s10"]);
    let fargate = service::list(&message(&json!({"launchType": "FARGATE"})), &world.state).expect("a page");
    assert_eq!(fargate.items, []);
}
