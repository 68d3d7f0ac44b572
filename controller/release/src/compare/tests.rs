//! Tests what a comparison makes of the revisions that it finds, and of the volumes that services share.

use berth_client::deploy::deployed::{CHECKSUM, definition_checksum, new_tag};
use berth_client::json::from_value;
use serde_json::{Value, json};

use super::*;

/// Returns a project with one service for each task definition.
fn project(definitions: &[Value]) -> Desired {
    let mut desired = Desired::default();
    for definition in definitions {
        let request = json!({"serviceName": definition["family"], "taskDefinition": definition["family"]});
        desired
            .content
            .services
            .push(ProjectService { request: from_value(&request).ok(), ..Default::default() });
        desired.content.task_definitions.push(from_value(definition).unwrap());
    }
    desired
}

#[test]
fn a_revision_with_the_right_checksum_counts_only_if_it_has_the_right_content() {
    let desired = project(&[json!({
        "family": "web", "networkMode": "awsvpc", "cpu": "0.5 vCPU", "memory": "1 GB", "taskRoleArn": "",
        "tags": [{"key": "team", "value": "shop"}],
        "containerDefinitions": [{
            "name": "web", "image": "shop:1", "portMappings": [{"containerPort": 80}], "healthCheck": {"command": ["true"]},
        }],
    })]);
    let kind_after = |change: fn(&mut Value)| {
        let mut stored = json!({
            "family": "web", "status": "ACTIVE", "revision": 2, "networkMode": "awsvpc", "cpu": "512", "memory": "1024",
            "containerDefinitions": [{
                "name": "web", "image": "shop:1", "cpu": 0, "essential": true,
                "portMappings": [{"containerPort": 80, "hostPort": 80, "protocol": "tcp"}],
                "healthCheck": {"command": ["true"], "interval": 30, "timeout": 5, "retries": 3},
            }],
        });
        change(&mut stored);
        let sum = definition_checksum(&desired.content.task_definitions[0]);
        let tags = vec![new_tag(CHECKSUM, &sum), new_tag("team", "shop"), new_tag("added", "by hand")];
        let definitions = [("web".to_owned(), (from_value(&stored).unwrap(), tags))].into();
        let changes = of(&desired, &Observed { definitions, ..Default::default() }).unwrap();
        changes.kind(Resource::Definition, "web").unwrap()
    };
    assert_eq!(kind_after(|_| {}), Kind::Unchanged);
    assert_eq!(kind_after(|it| it["containerDefinitions"][0]["image"] = json!("shop:2")), Kind::Changed);
    assert_eq!(kind_after(|it| it["containerDefinitions"][0]["privileged"] = json!(true)), Kind::Changed);
    assert_eq!(kind_after(|it| it["taskRoleArn"] = json!("admin")), Kind::Changed);
    assert_eq!(kind_after(|it| it["memory"] = json!("2048")), Kind::Changed);
}

#[test]
fn a_service_that_writes_inside_a_folder_shares_its_volume() {
    let mounting = |family: &str, path: &str, is_read_only: bool| {
        json!({
            "family": family,
            "volumes": [{"name": "whole", "host": {"sourcePath": "/srv/store"}}, {"name": "part", "host": {"sourcePath": path}}],
            "containerDefinitions": [{
                "dockerLabels": {"berth.volume.whole": "store"},
                "mountPoints": [{"sourceVolume": "part", "readOnly": is_read_only}],
            }],
        })
    };
    let desired = project(&[
        mounting("app", "/srv/store", false),
        mounting("thumbs", "/srv/store/uploads", false),
        mounting("reader", "/srv/store/uploads", true),
        mounting("beside", "/srv/store-2", false),
    ]);
    let changes = of(&desired, &Observed::default()).unwrap();
    assert_eq!(changes.fellow_writers("app"), ["thumbs"]);
    assert_eq!(changes.fellow_writers("thumbs"), ["app"]);
}
