//! Tests of the lasting host names of writers.

use super::*;

impl Cluster {
    fn host_names(&mut self, service: &str) -> Vec<String> {
        self.run();
        let name = |task: Task| task.scheduling.host_name.as_deref().unwrap_or_default().to_owned();
        let mut names = Vec::from_iter(self.live(service).into_iter().map(name));
        names.sort();
        names
    }
}

#[test]
fn a_writer_keeps_its_name_through_deployments_and_a_rename() {
    let mut cluster = Cluster::with_database();
    assert_eq!(cluster.host_names("db"), ["db-1"]);
    cluster.deploy("db", &[("rows", true)]);
    assert_eq!(cluster.host_names("db"), ["db-1"]);
    cluster.remove("db");
    cluster.create("queue", &[("rows", true)], json!({})).unwrap();
    assert_eq!(cluster.host_names("queue"), ["db-1"]);
    cluster.create("my_tool", &[("rows", true)], json!({"fellowWriters": {"items": ["queue"]}})).unwrap();
    assert_eq!(cluster.host_names("my_tool"), ["my-tool-1"]);
}

#[test]
fn one_replica_has_the_name_and_is_the_last_to_stop() {
    let mut cluster = Cluster::with_database();
    let first = cluster.only("db").id;
    cluster.update("db", json!({"desiredCount": 3})).unwrap();
    assert_eq!(cluster.host_names("db"), ["", "", "db-1"]);
    // The name passes to the newest task, which would otherwise stop first.
    cluster.machine.end(first);
    assert_eq!(cluster.host_names("db"), ["", "", "db-1"]);
    cluster.update("db", json!({"desiredCount": 1})).unwrap();
    assert_eq!(cluster.host_names("db"), ["db-1"]);
}

#[test]
fn the_upgrade_restarts_nothing_and_a_project_gets_the_name_of_version_0_5() {
    let mut cluster = Cluster::at_level(volume::FELLOWS_LEVEL - 1);
    cluster.create("shop-app", &[("rows", true)], of_project("shop")).unwrap();
    cluster.run();
    cluster.machine.must_apply(Command::RaiseLevel(volume::FELLOWS_LEVEL));
    assert_eq!(cluster.host_names("shop-app"), [""]);
    cluster.deploy("shop-app", &[("rows", true)]);
    assert_eq!(cluster.host_names("shop-app"), ["app-1"]);

    cluster.remove("shop-app");
    let mut renamed = definition("shop-new", &[("rows", true)]);
    renamed["containerDefinitions"][0] =
        with(&renamed["containerDefinitions"][0], json!({"name": "new", "hostname": "new-1"}));
    cluster.register(&renamed).unwrap();
    cluster
        .create("shop-new", &[], with(&of_project("shop"), json!({"taskDefinition": "shop-new:1"})))
        .unwrap();
    assert_eq!(cluster.host_names("shop-new"), ["app-1"], "that version's CLI cannot change it");
}

#[test]
fn a_writer_that_is_renamed_right_after_the_upgrade_keeps_its_name() {
    let mut cluster = Cluster::at_level(volume::FELLOWS_LEVEL - 1);
    let create = |cluster: &mut Cluster, service: &str, container| {
        let mut wanted = definition(service, &[("rows", true)]);
        wanted["containerDefinitions"][0] = with(&wanted["containerDefinitions"][0], container);
        cluster.register(&wanted).unwrap();
        let settings = with(&of_project("shop"), json!({"taskDefinition": format!("{service}:1")}));
        cluster.create(service, &[], settings).unwrap();
    };
    create(&mut cluster, "shop-mq", json!({"name": "mq", "hostname": "mq-1"}));
    cluster.run();
    cluster.machine.must_apply(Command::RaiseLevel(volume::FELLOWS_LEVEL));
    cluster.remove("shop-mq");
    create(&mut cluster, "shop-broker", json!({"name": "broker"}));
    assert_eq!(cluster.host_names("shop-broker"), ["mq-1"]);
}

#[test]
fn readers_and_tasks_with_another_name_get_none() {
    let mut cluster = Cluster::with_database();
    let [mut reader, mut on_host, mut named] = [(); 3].map(|()| definition("db", &[("rows", true)]));
    reader["containerDefinitions"][0]["mountPoints"][0]["readOnly"] = true.into();
    on_host["networkMode"] = "host".into();
    named["containerDefinitions"][0]["hostname"] = "own".into();
    for changed in [reader, on_host, named] {
        cluster.register(&changed).unwrap();
        cluster.update("db", json!({"taskDefinition": "db"})).unwrap();
        assert_eq!(cluster.host_names("db"), [""], "{changed}");
    }
    cluster.deploy("db", &[("rows", true)]);
    assert_eq!(cluster.host_names("db"), ["db-1"]);
}
