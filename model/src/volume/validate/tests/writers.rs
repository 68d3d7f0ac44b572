//! Tests of `atMostOne`: of its task on a lost host, and of other writers to its volumes.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn at_most_one(is_set: bool) -> Json {
    json!({"deploymentConfiguration": {"atMostOne": is_set}})
}

#[test]
fn at_most_one_task_is_replaced_only_after_exit_or_lease_expiry() {
    let mut cluster = Cluster::new();
    cluster.create("cron", &[], at_most_one(true)).unwrap();
    cluster.run();
    let first = cluster.only("cron");
    cluster.set_status(first.instance, InstanceStatus::Draining);
    cluster.plan();
    assert_eq!(cluster.only("cron").desired, DesiredStatus::Stopped);
    cluster.run();

    let second = cluster.only("cron");
    cluster.connect(second.instance, false);
    cluster.plan();
    cluster.wait(lease::FENCED_AFTER - SECOND);
    assert_eq!(cluster.only("cron").id, second.id);
    cluster.wait(SECOND);
    let (old, new): (Vec<_>, Vec<_>) =
        cluster.live("cron").into_iter().partition(|task| task.id == second.id);
    assert_eq!(old[0].desired, DesiredStatus::Stopped);
    assert!(matches!(&new[..], [task] if task.is_pending() && task.scheduling.is_fenced), "{new:?}");
}

#[test]
fn a_host_that_returns_within_its_lease_keeps_its_database() {
    let mut cluster = Cluster::new();
    cluster.create("db", &[("rows", true)], at_most_one(true)).unwrap();
    cluster.run();
    let task = cluster.only("db");
    cluster.connect(task.instance, false);
    cluster.plan();
    cluster.wait(SECOND * 5);
    cluster.connect(task.instance, true);
    cluster.run();
    assert_eq!((cluster.only("db").id, cluster.only("db").desired), (task.id, DesiredStatus::Running));
}

#[test]
fn the_volume_of_a_service_with_at_most_one_task_gets_no_second_writer() {
    for (first, second) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut cluster = Cluster::new();
        cluster.create("db", &[("rows", true)], at_most_one(first)).unwrap();
        cluster.create("other", &[], at_most_one(second)).unwrap();
        cluster.register(&definition("other", &[("rows", true)])).unwrap();
        let update = message(&json!({"service": "other", "taskDefinition": "other"}));
        let updated = verdict(cluster.call(ecs::validate::service::update, update));
        let created = verdict(cluster.create("renamed", &[("rows", true)], at_most_one(second)));
        for got in [updated, created] {
            assert_eq!(got.contains("because service db does"), first || second, "{got}");
        }
    }
}

#[test]
fn readers_and_writers_that_already_share_the_volume_are_accepted() {
    let mut cluster = Cluster::with_database();
    cluster.create("other", &[("rows", true)], json!({})).unwrap();
    let update = message(&with(&json!({"service": "db"}), at_most_one(true)));
    cluster.call(ecs::validate::service::update, update).unwrap();
    cluster.deploy("other", &[("rows", true)]);

    let mut reader = definition("reader", &[("rows", true)]);
    reader["containerDefinitions"][0]["mountPoints"][0]["readOnly"] = true.into();
    cluster.register(&reader).unwrap();
    let create = message(&json!({"serviceName": "reader", "taskDefinition": "reader", "desiredCount": 1}));
    cluster.call(ecs::validate::service::create, create).unwrap();
}
