//! Tests of `fellowWriters`, and of what is assumed for a CLI that cannot send them.

use super::*;

impl Cluster {
    /// Creates a writer of the project `shop`, and returns whether that was accepted. An older CLI has no `fellows`.
    fn joins(&mut self, name: &str, image: &str, fellows: Option<&[&str]>) -> bool {
        let mut own = definition(name, &[("rows", true)]);
        own["containerDefinitions"][0]["image"] = image.into();
        self.register(&own).unwrap();
        let mut request = with(
            &of_project("shop"),
            json!({"serviceName": name, "taskDefinition": name, "desiredCount": 1}),
        );
        if let Some(items) = fellows {
            request["fellowWriters"] = json!({"items": items});
        }
        let result = self.call(berth_validation::ecs::service::create, message(&request));
        self.run();
        assert_eq!(self.live(name).len(), usize::from(result.is_ok()));
        result
            .inspect_err(|error| assert!(error.message.contains("cannot write to volume"), "{error}"))
            .is_ok()
    }
}

#[test]
fn equal_tags_declare_nothing_and_one_name_is_enough() {
    let mut cluster = Cluster::new();
    assert!(cluster.joins("web", "web", Some(&[])));
    assert!(!cluster.joins("worker", "worker", Some(&[])));
    assert!(cluster.joins("worker", "worker", Some(&["web"])));
    let old = cluster.only("web").id;
    cluster.deploy("web", &[("rows", true)]);
    cluster.run();
    assert_ne!(cluster.only("web").id, old);
    assert!(cluster.undeclared().is_empty());
    assert!(cluster.update("web", json!({"fellowWriters": {"items": ["no name"]}})).is_err());
}

#[test]
fn a_stale_name_admits_nobody() {
    let mut cluster = Cluster::new();
    assert!(cluster.joins("postgres", "postgres", Some(&["db"])));
    assert!(!cluster.joins("db", "postgres", Some(&[])));
    assert!(!cluster.joins("db", "postgres", None));
}

#[test]
fn an_older_cli_cannot_undo_a_rename_beside_the_new_name() {
    // A rename from before the upgrade has left no record, so only the program gives it away.
    for (level, image) in
        [(volume::FELLOWS_LEVEL, "mariadb"), (volume::FELLOWS_LEVEL - 1, "docker.io/mysql:9")]
    {
        let mut cluster = Cluster::at_level(level);
        assert!(cluster.joins("db", "mysql:8", None));
        cluster.remove("db");
        assert!(cluster.joins("renamed", image, None));
        cluster.machine.must_apply(Command::RaiseLevel(volume::FELLOWS_LEVEL));
        assert!(!cluster.joins("db", "mysql:8", None));
        cluster.remove("renamed");
        assert!(cluster.joins("db", "mysql:8", None));
        assert!(!cluster.joins("renamed", image, None));
    }
}

#[test]
fn what_an_older_cli_shares_is_reported_until_it_is_declared() {
    let mut cluster = Cluster::new();
    assert!(cluster.joins("web", "web", None) && cluster.joins("worker", "worker", None));
    cluster.remove("web");
    cluster.remove("worker");
    assert!(cluster.joins("web", "web", None) && cluster.joins("worker", "worker", None));
    assert_eq!(cluster.undeclared(), ["web", "worker"]);
    let task = cluster.only("web").id;
    cluster.update("web", json!({"fellowWriters": {"items": ["worker"]}})).unwrap();
    cluster.run();
    assert!(cluster.undeclared().is_empty() && cluster.only("web").id == task);
}

#[test]
fn sharing_by_tags_survives_the_upgrade_even_if_one_writer_never_ran() {
    let mut cluster = Cluster::at_level(volume::FELLOWS_LEVEL - 1);
    assert!(cluster.joins("web", "app", None));
    cluster
        .create("worker", &[("rows", true)], with(&of_project("shop"), json!({"desiredCount": 0})))
        .unwrap();
    let task = cluster.only("web").id;
    cluster.machine.must_apply(Command::RaiseLevel(volume::FELLOWS_LEVEL));
    cluster.update("worker", json!({"desiredCount": 1})).unwrap();
    cluster.run();
    assert_eq!((cluster.only("web").id, cluster.live("worker").len()), (task, 1));
    assert_eq!(cluster.undeclared(), ["web", "worker"]);
}

#[test]
fn neither_tags_nor_an_earlier_admission_help_two_requests_at_once() {
    let mut cluster = Cluster::new();
    assert!(cluster.joins("db", "app", None));
    cluster.remove("db");
    let installation = cluster.machine.state.clone().into();
    let mut admission = Admission { now: cluster.machine.now, installation, ..cluster.requests.admission() };
    let at_once = ["another", "db"].map(|name| {
        let request = with(
            &of_project("shop"),
            json!({"serviceName": name, "taskDefinition": "db", "desiredCount": 1}),
        );
        berth_validation::ecs::service::create(&message(&request), &cluster.machine.state, &mut admission)
            .unwrap()
            .1
    });
    at_once.into_iter().for_each(|command| drop(cluster.machine.must_apply(command)));
    cluster.run();
    assert_eq!((cluster.live("another").len(), cluster.live("db").len()), (1, 0));
}

#[test]
fn the_task_definition_of_an_earlier_writer_starts_no_second_one() {
    let mut cluster = Cluster::new();
    assert!(cluster.joins("db", "app", None));
    cluster.remove("db");
    assert!(cluster.joins("renamed", "app", None));
    let copy =
        with(&of_project("shop"), json!({"serviceName": "copy", "taskDefinition": "db", "desiredCount": 1}));
    let error = cluster.call(berth_validation::ecs::service::create, message(&copy)).unwrap_err();
    assert!(error.message.contains("because service renamed does"), "{error}");
}
