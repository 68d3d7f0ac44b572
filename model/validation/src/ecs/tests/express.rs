//! Tests of request validation for ECS Express services.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::launch::LaunchSettings;
use berth_state::volume::view::claims_of;
use berth_state::volume::view::placement::Pins;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::priority;
use serde_json::{Value as Json, json};

use crate::ecs::express_gateway_service as express;
use crate::ecs::service::lifetime::expire_next;
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

fn create(world: &mut World, changes: Json) -> Result<ServiceKey, ApiError> {
    let request = json!({
        "serviceName": "web", "infrastructureRoleArn": "arn:aws:iam::000000000000:role/infra",
        "executionRoleArn": "arn:aws:iam::000000000000:role/execution",
        "primaryContainer": {"image": "shop/web:1", "containerPort": 5000},
    });
    let mut admission = world.admission();
    let (key, command) = express::create(&message(&with(&request, changes)), &world.state, &mut admission)?;
    world.apply(command);
    Ok(key)
}

fn update(world: &mut World, changes: Json) -> pb::ExpressGatewayServiceConfiguration {
    let arn = "arn:aws:ecs:us-east-1:000000000000:service/default/web";
    let request = with(&json!({"serviceArn": arn}), changes);
    let mut admission = world.admission();
    let (key, command) =
        express::update(&message(&request), &world.state, &mut admission).expect("the request is valid");
    world.apply(command);
    express::updated(&key, &world.state)
        .expect("the service can be described")
        .target_configuration
        .expect("a configuration")
}

#[test]
fn an_image_and_a_port_are_enough() {
    let mut world = World::new();
    let key = create(&mut world, json!({})).expect("a service");
    let shown = express::render_service(&key, &world.state).expect("the service can be described");
    let own = &shown.active_configurations[0];
    assert!(own.ingress_paths[0].endpoint().starts_with("http://web-"), "{own:?}");
    assert_eq!((own.cpu(), own.memory(), own.health_check_path()), ("256", "512", "/ping"));
    let scaling = own.scaling_target.expect("the service has a scaling target");
    assert_eq!((scaling.min_task_count(), scaling.max_task_count()), (1, 20));
    assert_eq!(scaling.auto_scaling_target_value(), 60);
    let container = own.primary_container.clone().expect("a container");
    assert_eq!((container.image(), container.container_port()), ("shop/web:1", 5000));
    let logs = container.aws_logs_configuration.expect("the container has a log configuration");
    assert_eq!((logs.log_group(), logs.log_stream_prefix()), ("/aws/ecs/default/web", "ecs"));
    let wrong = "InvalidParameterException: Creation of service was not idempotent.";
    assert_eq!(verdict(create(&mut world, json!({}))), wrong);
}

#[test]
fn an_update_changes_only_given_fields_and_adds_no_needless_revision() {
    let mut world = World::new();
    create(&mut world, json!({"cpu": "512", "memory": "1024"})).expect("a service");
    let next = json!({"primaryContainer": {"image": "shop/web:2", "containerPort": 5000}});
    let own = update(&mut world, next.clone());
    assert_eq!((own.cpu(), own.memory()), ("512", "1024"));
    assert_eq!(own.primary_container.as_ref().expect("a container").image(), "shop/web:2");
    assert!(own.task_definition_arn().ends_with("default-web:2"), "{own:?}");
    let own = update(&mut world, with(&next, json!({"scalingTarget": {"maxTaskCount": 5}})));
    assert!(own.task_definition_arn().ends_with("default-web:2"), "{own:?}");
    assert_eq!(own.scaling_target.expect("the service has a scaling target").max_task_count(), 5);
    let own = update(&mut world, json!({"healthCheckPath": "/well"}));
    assert_eq!(own.health_check_path(), "/well");
}

#[test]
fn missing_or_conflicting_parameters_are_rejected() {
    let invalid = |text: &str| format!("InvalidParameterException: {text}");
    let needs = "The task definition web:1 needs the compatibility FARGATE, and a container Main with a single TCP port mapping that \
                 has a containerPort and a name.";
    let rows = [
        (json!({"infrastructureRoleArn": null}), invalid("infrastructureRoleArn can not be blank.")),
        (json!({"primaryContainer": null}), invalid("primaryContainer.image can not be blank.")),
        (
            json!({"taskDefinitionArn": "web:1"}),
            invalid(
                "taskDefinitionArn cannot be combined with primaryContainer, executionRoleArn, taskRoleArn, \
                 cpu, memory or cpuArchitecture.",
            ),
        ),
        (
            json!({"taskDefinitionArn": "web:1", "primaryContainer": null, "executionRoleArn": null}),
            invalid(needs),
        ),
    ];
    let mut world = World::new();
    world.web();
    for (changes, expected) in rows {
        assert_eq!(verdict(create(&mut world, changes.clone())), expected, "{changes}");
    }
}

#[test]
fn the_grace_period_has_a_default_and_survives_updates() {
    let mut world = World::new();
    let key = create(&mut world, json!({})).expect("a service");
    let grace =
        |world: &World| world.state.service(&key).expect("created").spec.health_check_grace_period_seconds();
    assert_eq!(grace(&world), 120);
    update(&mut world, json!({"healthCheckGracePeriodSeconds": 600}));
    update(&mut world, json!({"healthCheckPath": "/ready"}));
    assert_eq!(grace(&world), 600);
}

#[test]
fn an_idle_time_implies_a_minimum_of_zero() {
    let mut world = World::new();
    for (changes, expected) in [
        (json!({"idleSeconds": 4}), "at least 5"),
        (json!({"expiresInSeconds": -1}), "at least 1"),
        (json!({"idleSeconds": 60, "scalingTarget": {"minTaskCount": 2}}), "minimum task count of 0"),
    ] {
        let error = verdict(create(&mut world, changes));
        assert!(error.contains(expected), "{error}");
    }
    let key = create(&mut world, json!({"idleSeconds": 60})).unwrap();
    assert_eq!(world.state.service(&key).unwrap().desired_count, 1);
    let tables = world.state.autoscaling();
    assert_eq!([0, 1].map(|count| tables.policy_bounds(tables.target(&key).unwrap(), count).min), [0, 1]);
    let mut minimum = |changes| update(&mut world, changes).scaling_target.unwrap().min_task_count();
    assert_eq!(minimum(json!({})), 0);
    assert_eq!(minimum(json!({"idleSeconds": 0})), 1);
}

#[test]
fn an_expiry_loses_against_a_renewal_and_does_not_outlive_its_service() {
    let mut world = World::new();
    let key = create(&mut world, json!({"expiresInSeconds": 60})).unwrap();
    let now = world.admission().now;
    let expiry = |world: &World, seconds| expire_next(&world.state, now.plus(Duration::from_secs(seconds)));
    assert_eq!(expiry(&world, 59), None);
    let planned = expiry(&world, 60).unwrap();
    update(&mut world, json!({"expiresInSeconds": 120}));
    assert!(world.try_apply(planned).is_err());
    update(&mut world, json!({}));
    world.apply(expiry(&world, 120).unwrap());
    assert_eq!(world.state.service(&key).unwrap().status.as_str(), "DRAINING");
    assert!(world.state.autoscaling().is_empty());
}

fn storage(options: Json) -> Json {
    let docker = json!({"scope": "shared", "labels": {"berth.volume": "data"}, "driverOpts": options});
    json!({"storage": {
        "volumes": [{"name": "data", "dockerVolumeConfiguration": docker}],
        "mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}],
    }})
}

#[test]
fn volumes_and_hooks_survive_an_update_from_an_aws_client() {
    let mut world = World::new();
    world.instance("default");
    let hook = json!({"hookTargetArn": "task-definition:target", "lifecycleStages": ["PRE_SCALE_UP"]});
    let key =
        create(&mut world, with(&storage(json!({})), json!({"lifecycleHooks": [hook]}))).expect("a service");
    update(&mut world, json!({"primaryContainer": {"image": "shop/web:2", "containerPort": 5000}}));
    let service = world.state.service(&key).expect("created");
    assert_eq!((claims_of(&world.state, service).len(), service.settings.hooks.len()), (1, 1));
}

#[test]
fn a_volume_reaches_neither_host_files_nor_another_cluster() {
    let mut world = World::new();
    world.cluster("pool");
    let foreign = world.instance("pool");
    assert!(verdict(create(&mut world, storage(json!({})))).contains("own cluster"));
    world.instance("default");
    assert!(verdict(create(&mut world, storage(json!({"o": "bind"})))).contains("dockerVolumeConfiguration"));
    let key = create(&mut world, storage(json!({}))).expect("a service");
    let claims = claims_of(&world.state, world.state.service(&key).expect("created"));
    let pins = Pins::new(&world.state, &key.cluster, None, &claims);
    assert_eq!(pins.obstacles(world.state.instance(foreign).expect("registered")).count(), 1);
}

#[test]
fn only_a_new_service_becomes_a_preview_and_a_priority_deploys_nothing() {
    let mut world = World::new();
    let key = create(&mut world, json!({"expiresInSeconds": 60})).expect("a service");
    for (changes, expected) in [
        (json!({"expiresInSeconds": 90}), -100),
        (json!({"expiresInSeconds": 0}), 0),
        (json!({"expiresInSeconds": 60}), 0),
        (json!({"priority": -100}), -100),
        (json!({"expiresInSeconds": 0}), -100),
        (json!({"priority": 0}), 0),
    ] {
        update(&mut world, changes.clone());
        let service = world.state.service(&key).expect("a service");
        assert_eq!((priority::of_service(service), service.deployments.len()), (expected, 1), "{changes}");
    }
}

#[test]
fn a_priority_is_in_range_and_agrees_with_its_tag() {
    let tags = |value: &str| json!([{"key": priority::TAG, "value": value}]);
    for (changes, expected) in [
        (json!({"priority": 1001}), "priority must be a whole number"),
        (json!({"tags": tags("high")}), "berth:priority must be a whole number"),
        (json!({"priority": 1, "tags": tags("2")}), "sets it to 2"),
    ] {
        let error = verdict(create(&mut World::new(), changes));
        assert!(error.contains(expected), "{error}");
    }
    create(&mut World::new(), json!({"priority": 2, "tags": tags("2")})).expect("they agree");
}

#[test]
fn a_placement_strategy_lasts_until_it_is_cleared() {
    let mut world = World::new();
    let key = create(&mut world, json!({"placementStrategy": [{"type": "random"}]})).expect("a service");
    for (changes, expected) in
        [(json!({}), 1), (json!({"memory": "1024"}), 1), (json!({"placementStrategy": []}), 0)]
    {
        update(&mut world, changes);
        let service = world.state.service(&key).expect("a service");
        let rules = LaunchSettings::of(&world.state, service, service.deployments[0].id).rules(None);
        assert_eq!(rules.strategy.len(), expected);
        assert!(rules.constraints.starts_with(&berth_state::ecs::view::fargate::rules().constraints));
    }
}
