//! Tests where daemon tasks run, when other tasks wait for them, and how deployments replace them.

use berth_state::ecs::view::daemon::{HostCounts, host_counts};
use berth_state::fixture;
use berth_types::core::id::InstanceId;
use berth_types::ecs::service::rollout::ServiceDeploymentStatus as Status;
use berth_validation::ecs::daemon::find;
use serde_json::json;

use super::{ARN, World};

impl World {
    fn count(&self, revision: u32) -> usize {
        self.running().iter().filter(|(_, own)| *own == revision).count()
    }

    /// Creates the service `web` with one task.
    fn add_web(&mut self) {
        let web = fixture::definition("web", 1, 100, 100);
        self.machine.define(&web);
        self.machine.create(&fixture::service("web", 1, &web.key));
    }

    fn has_web(&self) -> bool {
        self.view().tasks_of(&fixture::service_key("web")).next().is_some()
    }
}

#[test]
fn a_daemon_runs_on_its_providers_hosts_until_it_is_deleted() {
    let mut world = World::new(&["a", "b", "a"]);
    let tags = json!([{"key": "team", "value": "ops"}]);
    world.create(json!({"tags": tags, "propagateTags": "DAEMON", "enableECSManagedTags": true})).unwrap();
    world.run(10);
    assert_eq!((world.running(), world.status()), (vec![(1, 1), (3, 1)], Status::Successful));
    let task = world.tasks()[0];
    let tags: Vec<_> = task.tags.iter().map(|tag| format!("{}={}", tag.key, tag.value)).collect();
    assert_eq!(tags, ["team=ops", "aws:ecs:clusterName=default", "aws:ecs:daemonName=logs"]);
    assert_eq!(&*task.group, "daemon:logs");

    world.join(4, "a");
    let revision = world.daemon().deployments[0].id;
    let expected = HostCounts { running: 2, draining: 0, without_daemon: 1 };
    assert_eq!(host_counts(world.daemon(), revision, world.view()), [("a", expected)]);
    world.run(10);
    assert_eq!(world.count(1), 3);

    world.update(json!({"capacityProviderArns": ["b"]})).unwrap();
    world.run(10);
    assert_eq!((world.running(), world.status()), (vec![(2, 1)], Status::Successful));
    assert_eq!(
        (world.tasks()[0].tags.len(), world.daemon().spec.tags.len()),
        (0, 1),
        "only the daemon keeps its tags"
    );

    world.delete().unwrap();
    assert_eq!(world.delete().unwrap_err().exception.name(), "DaemonNotActiveException");
    assert!(world.create(json!({})).unwrap_err().message.contains("still being deleted"));
    world.run(3);
    assert_eq!(find(Some(ARN), world.view()).unwrap_err().exception.name(), "DaemonNotFoundException");
    assert!(world.create(json!({})).unwrap(), "the name is free again");
    world.run(10);
    assert_eq!(world.count(1), 3);

    world.delete().unwrap();
    world.run(3);
    world.machine.now = world.machine.now.plus(berth_planners::Policy::default().retention);
    world.run(2);
    assert!(world.view().daemons().is_empty(), "the reaper removes it with its service");
}

#[test]
fn other_tasks_wait_until_a_critical_daemon_runs() {
    for critical in [true, false] {
        let mut world = World::new(&[]);
        world.create(json!({"critical": critical})).unwrap();
        world.add_web();
        world.join(1, "a");
        world.plan();
        assert_eq!(world.view().tasks_on(InstanceId::new(1)).count(), if critical { 1 } else { 2 });
        world.run(2);
        assert!(world.has_web());
    }
}

#[test]
fn a_failed_first_deployment_keeps_trying_and_blocks_hosts_only_if_critical() {
    for critical in [true, false] {
        let mut world = World::new(&["a"]);
        world.broken = Some(1);
        world.create(json!({"critical": critical})).unwrap();
        world.run(30);
        assert_eq!(world.status(), Status::Stopped);
        world.add_web();
        world.run(2);
        assert_eq!(world.has_web(), !critical);
        world.broken = None;
        world.run(70);
        assert_eq!((world.running(), world.has_web()), (vec![(1, 1)], true));
    }
}

#[test]
fn two_critical_daemons_do_not_wait_for_each_other() {
    let mut world = World::new(&["a"]);
    world.create(json!({})).unwrap();
    world.create(json!({"daemonName": "metrics"})).unwrap();
    world.plan();
    assert_eq!(world.view().tasks_on(InstanceId::new(1)).count(), 2);
}

#[test]
fn replaces_drain_percent_of_the_tasks_at_a_time_and_at_least_one() {
    for (configuration, batch) in [
        (json!({}), 2),
        (json!({"drainPercent": 0.0}), 1),
        (json!({"drainPercent": 62.5}), 4),
        (json!({"drainPercent": 100.0}), 8),
    ] {
        let mut world = World::new(&["a"; 8]);
        world.create(json!({})).unwrap();
        world.run(10);
        world.register(json!({})).unwrap();
        world.update(json!({"deploymentConfiguration": configuration})).unwrap();
        let mut fewest = 8;
        for _ in 0..70 {
            world.run(1);
            fewest = fewest.min(world.running().len());
        }
        assert_eq!((8 - fewest, world.count(2), world.status()), (batch, 8, Status::Successful));
    }
}

#[test]
fn bakes_after_each_batch_but_not_for_new_hosts() {
    let mut world = World::new(&["a"; 4]);
    world.create(json!({})).unwrap();
    world.run(10);
    world.register(json!({})).unwrap();
    world.update(json!({"deploymentConfiguration": {"drainPercent": 50.0, "bakeTimeInMinutes": 1}})).unwrap();
    world.run(55);
    assert_eq!((world.count(1), world.count(2)), (2, 2));
    world.run(50);
    assert_eq!((world.count(2), world.status()), (4, Status::InProgress));
    world.join(5, "a");
    world.run(25);
    assert_eq!((world.count(2), world.status()), (5, Status::Successful));
}

#[test]
fn a_rollback_restores_every_setting_and_a_deleted_definition() {
    let mut world = World::new(&["a", "b"]);
    world.create(json!({"enableExecuteCommand": true})).unwrap();
    world.run(10);
    // Terraform deletes the old task definition revision before it registers the new one.
    world.delete_definition("logs:1").unwrap();
    world.broken = Some(world.register(json!({})).unwrap().revision);
    world.update(json!({"capacityProviderArns": ["b"], "critical": false})).unwrap();
    world.run(40);
    assert_eq!((world.running(), world.status()), (vec![(1, 1)], Status::RollbackSuccessful));
    assert!(world.tasks()[0].spec.as_ref().unwrap().enable_execute_command());
    let daemon = world.daemon();
    assert!(world.view().daemons().settings(&daemon.key, daemon.deployments[0].id).unwrap().is_critical);
}

#[test]
fn a_service_returns_to_its_room_although_a_critical_daemon_finds_none() {
    let mut world = World::new(&["a"]);
    world.machine.must_apply(berth_state::command::Command::RaiseLevel(berth_state::level::SUPPORTED));
    let web = fixture::definition("web", 1, 100, 950);
    world.machine.define(&web);
    world.machine.create(&fixture::service("web", 1, &web.key));
    world.run(10);
    world.create(json!({})).unwrap();
    world.run(10);
    let first = world.view().tasks_of(&fixture::service_key("web")).next().unwrap().id;
    world.machine.end(first);
    world.run(10);
    assert_eq!(
        world.view().tasks_of(&fixture::service_key("web")).filter(|task| !task.is_stopped()).count(),
        1
    );
}
