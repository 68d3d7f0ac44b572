//! Tests which daemon requests are rejected, and how daemons appear to other ECS operations.

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_types::core::limits::SERVICE_DEPLOYMENTS;
use berth_types::ecs::limits::DAEMONS_PER_CLUSTER;
use berth_validation::ecs::daemon::definition::{self, DescribeResult};
use berth_validation::ecs::daemon::{deployment, list};
use berth_validation::ecs::{service, service_deployment, task_definition};
use serde_json::{Value as Json, json};

use super::{ARN, World};
use crate::tests::json::message;
use crate::tests::world::verdict;

#[test]
fn rejects_invalid_daemons() {
    let configured = |configuration: Json| json!({"deploymentConfiguration": configuration});
    let rows = [
        (json!({"daemonName": "a.b"}), "Invalid daemon name"),
        (json!({"clusterArn": "nowhere"}), "ClusterNotFoundException"),
        (json!({"clientToken": "a b"}), "clientToken"),
        (json!({"daemonTaskDefinitionArn": "logs:2"}), "does not exist"),
        (
            json!({"daemonTaskDefinitionArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/logs:1"}),
            "Invalid daemon task",
        ),
        (json!({"capacityProviderArns": []}), "cannot be empty"),
        (json!({"capacityProviderArns": ["c"]}), "not associated"),
        (json!({"capacityProviderArns": ["a', 'c"]}), "Invalid capacity provider"),
        (json!({"capacityProviderArns": ["FARGATE"]}), "cannot run daemons"),
        (
            json!({"capacityProviderArns": ["a", "arn:aws:ecs:us-east-1:000000000000:capacity-provider/a"]}),
            "more than once",
        ),
        (
            json!({"capacityProviderArns": ["arn:aws:ecs:eu-west-1:000000000000:capacity-provider/a"]}),
            "Invalid Region",
        ),
        (configured(json!({"drainPercent": 100.5})), "drainPercent"),
        (configured(json!({"bakeTimeInMinutes": -1})), "bakeTimeInMinutes"),
        (configured(json!({"alarms": {"enable": true}})), "alarmNames cannot be empty"),
        (configured(json!({"alarms": {"enable": true, "alarmNames": ["x"]}})), "does not exist"),
        (configured(json!({"alarms": {"enable": false, "alarmNames": ["x"]}})), "ok"),
    ];
    for (changes, expected) in rows {
        let found = verdict(World::new(&[]).create(changes.clone()));
        assert!(found.contains(expected), "{changes}: {found}");
    }
}

#[test]
fn only_an_identical_create_with_a_client_token_is_idempotent() {
    let mut world = World::new(&[]);
    assert!(world.create(json!({"clientToken": "t"})).unwrap());
    world.update(json!({})).unwrap();
    assert!(!world.create(json!({"clientToken": "t"})).unwrap());
    for changes in [json!({}), json!({"clientToken": "u"}), json!({"clientToken": "t", "critical": false})] {
        assert!(world.create(changes).unwrap_err().message.contains("already exists"));
    }
}

#[test]
fn daemons_and_their_history_are_limited_and_paginated() {
    let mut world = World::new(&[]);
    world.create(json!({})).unwrap();
    for number in 1..DAEMONS_PER_CLUSTER {
        world.create(json!({"daemonName": format!("d{number}"), "capacityProviderArns": ["b"]})).unwrap();
    }
    assert!(world.create(json!({"daemonName": "more"})).unwrap_err().message.contains("at most"));
    let daemons = |request: Json| list(&message(&request), world.view()).unwrap();
    let rest = daemons(json!({"nextToken": daemons(json!({"maxResults": 30})).next_token}));
    assert_eq!((rest.items.len(), daemons(json!({"capacityProviderArns": ["a"]})).items.len()), (20, 1));

    for _ in 0..SERVICE_DEPLOYMENTS + 5 {
        world.update(json!({})).unwrap();
        world.run(1);
    }
    let own = world.daemon();
    assert!(world.view().daemons().get(&own.key).unwrap().revisions.keys().eq(own.records.revisions.keys()));
    let page = deployment::list(&message(&json!({"daemonArn": ARN})), world.view()).unwrap();
    assert_eq!((page.items.len(), page.items[0].item.id), (20, own.records.deployments.back().unwrap().id));
}

#[test]
fn service_and_task_definition_operations_cannot_reach_a_daemon() {
    let mut world = World::new(&["a"]);
    world.create(json!({})).unwrap();
    let view = world.view();
    assert!(service::list(&pb::ListServicesRequest::default(), view).unwrap().items.is_empty());
    assert!(
        task_definition::list(&pb::ListTaskDefinitionsRequest::default(), view).unwrap().items.is_empty()
    );
    let families = task_definition::list_families(&pb::ListTaskDefinitionFamiliesRequest::default(), view);
    assert!(families.unwrap().items.is_empty());
    for reference in
        ["logs", "daemon.logs", ARN, "arn:aws:ecs:us-east-1:000000000000:service/default/daemon.logs"]
    {
        assert!(service::find(None, Some(reference), view).is_err(), "{reference}");
    }
    for reference in ["logs", "daemon.logs:1", &view.scope().task_definition(&world.daemon().task_definition)]
    {
        assert!(name::usable_task_definition(Some(reference), view).is_err(), "{reference}");
    }
    let id = world.daemon().records.deployments[0].id;
    for path in ["service-deployment/default/daemon.logs", "daemon-deployment/default/logs"] {
        let arn = format!("arn:aws:ecs:us-east-1:000000000000:{path}/{id}");
        let request = message(&json!({"serviceDeploymentArn": arn, "stopType": "ABORT"}));
        assert!(service_deployment::stop(&request, view).is_err(), "{arn}");
    }
}

#[test]
fn a_container_is_stored_with_all_its_fields() {
    let container = json!({
        "name": "main", "image": "x", "memory": 64, "memoryReservation": 32, "cpu": 10, "essential": true,
        "entryPoint": ["sh"], "command": ["-c", "true"], "workingDirectory": "/", "user": "1", "privileged": true,
        "environment": [{"name": "A", "value": "b"}], "mountPoints": [{"sourceVolume": "v", "containerPath": "/v"}],
        "linuxParameters": {"initProcessEnabled": true, "capabilities": {"add": ["SYS_PTRACE"]}}, "stopTimeout": 5,
    });
    let volumes = json!([{"name": "v", "host": {"sourcePath": "/var/log"}}]);
    let mut world = World::new(&[]);
    let changes = json!({"containerDefinitions": [container], "volumes": volumes, "pidMode": "shared", "ipcMode": "none"});
    let key = world.register(changes).unwrap();
    let stored = &world.view().task_definition(&key).unwrap().definition;
    assert_eq!((stored.pid_mode(), stored.ipc_mode), (pb::PidMode::Host, None));
    assert_eq!(definition::as_daemon_container(stored.container_definitions[0].clone()), message(&container));

    let rows = [
        (json!({"family": "a.b"}), "Family contains invalid characters"),
        (json!({"containerDefinitions": []}), "Container list cannot be empty"),
        (
            json!({"volumes": [{"name": "v", "logDriverVolumeConfiguration": {"driver": "json-file"}}]}),
            "not supported",
        ),
    ];
    for (changes, expected) in rows {
        let found = verdict(world.register(changes));
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn definitions_are_filtered_and_deleted_once_unused() {
    let mut world = World::new(&[]);
    for family in ["logs", "logs-x", "metrics"] {
        world.register(json!({"family": family})).unwrap();
    }
    world.create(json!({})).unwrap();
    world.delete_definition("logs:1").unwrap();
    world.delete_definition("metrics:1").unwrap();
    assert!(world.delete_definition("logs:1").is_err() && world.delete_definition("logs").is_err());
    assert!(world.update(json!({"daemonTaskDefinitionArn": "logs:1"})).is_err());
    world.run(1);
    let rows = [
        (json!({}), "logs:2 logs-x:1"),
        (json!({"status": "ALL", "sort": "DESC"}), "logs-x:1 logs:2 logs:1"),
        (json!({"status": "DELETE_IN_PROGRESS"}), "logs:1"),
        (json!({"status": "ALL", "revision": "LAST_REGISTERED"}), "logs:2 logs-x:1"),
        (json!({"family": "logs"}), "logs:2"),
        (json!({"familyPrefix": "logs-"}), "logs-x:1"),
    ];
    for (request, expected) in rows {
        let found = definition::list(&message(&request), world.view()).unwrap().items;
        let keys: Vec<String> = found.iter().map(|it| it.key.to_string().replace("daemon.", "")).collect();
        assert_eq!(keys.join(" "), expected, "{request}");
    }
    let describe =
        |reference| definition::describe(&message(&json!({"daemonTaskDefinition": reference})), world.view());
    assert!(matches!(describe("logs:1"), Ok(DescribeResult::Stored(_))));
    assert!(matches!(describe("metrics:1"), Ok(DescribeResult::Deleted(_))));
    assert!(describe("metrics:2").is_err() && describe("metrics").is_err());
}
