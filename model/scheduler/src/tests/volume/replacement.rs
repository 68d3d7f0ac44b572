//! Tests of deployments that would take a service off its data.

use super::*;

const REFUSAL: &str = "has its data at /rows in volume rows";

fn update(cluster: &mut Cluster, definition: &str, allowed: &[&str]) -> Result<(), ApiError> {
    let request = json!({"service": "db", "taskDefinition": definition, "replaceVolumes": allowed});
    cluster.call(berth_validation::ecs::service::update, message(&request)).map(drop)
}

fn roll_back(cluster: &mut Cluster) -> Result<(), ApiError> {
    let validate = |(): &(), view: &State, admission: &mut Admission| {
        berth_validation::ecs::service_deployment::roll_back(None, Some("db"), None, view, admission)
    };
    cluster.call(validate, ()).map(drop)
}

/// Returns a task definition that mounts its first volume where `rows` was.
fn in_place(volumes: &[(&str, bool)]) -> Json {
    let mut definition = definition("db", volumes);
    definition["containerDefinitions"][0]["mountPoints"][0]["containerPath"] = json!("/rows");
    definition
}

#[test]
fn new_storage_replaces_a_volume_only_on_request() {
    let task_scoped = with(&in_place(&[("rows", false)]), json!({"volumes": [{"name": "rows"}]}));
    for mut new in [
        in_place(&[("new", true)]),
        in_place(&[("new", false)]),
        definition("db", &[("new", true)]),
        task_scoped,
    ] {
        let [mut by_field, mut by_label] = [(); 2].map(|()| Cluster::with_database());
        by_field.register(&new).unwrap();
        assert!(verdict(update(&mut by_field, "db", &["other"])).contains(REFUSAL), "{new}");
        update(&mut by_field, "db", &["rows"]).unwrap();
        by_field.run();
        assert!(by_field.volume().has_data);
        roll_back(&mut by_field).unwrap();

        new["containerDefinitions"][0]["dockerLabels"] = json!({"berth.replace-volumes": "other, rows"});
        by_label.register(&new).unwrap();
        update(&mut by_label, "db", &[]).unwrap();
    }
}

#[test]
fn a_mount_can_be_added_removed_or_switched_to_existing_data() {
    for new in
        [in_place(&[("rows", true), ("new", true)]), definition("db", &[]), in_place(&[("copy", true)])]
    {
        let mut cluster = Cluster::with_database();
        cluster.create("other", &[("copy", true)], json!({})).unwrap();
        cluster.run();
        cluster.deploy("other", &[]);
        cluster.register(&new).unwrap();
        update(&mut cluster, "db", &[]).unwrap();
    }
}

#[test]
fn a_rollback_to_before_the_volume_is_refused_once_the_volume_was_deployed() {
    let mut cluster = Cluster::new();
    cluster.create("db", &[], json!({})).unwrap();
    cluster.run();
    cluster.deploy("db", &[("rows", true)]);
    for _ in 0..2 {
        cluster.plan();
        cluster.run_agents();
    }
    assert!(cluster.volume().has_data);
    update(&mut cluster, "db:1", &[]).expect("the deployment has not succeeded");
    cluster.run();

    update(&mut cluster, "db:2", &[]).unwrap();
    cluster.run();
    assert!(verdict(roll_back(&mut cluster)).contains(REFUSAL));
    cluster.deploy("db", &[("rows", true)]);
    assert!(verdict(update(&mut cluster, "db:1", &[])).contains(REFUSAL));
}
