//! Tests of who may write to a volume, and of the task of `atMostOne` on a lost host.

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

impl Cluster {
    fn run_task(&mut self, family: &str) -> String {
        let mut admission = Admission { now: self.machine.now, ..self.requests.admission() };
        let request = message(&json!({"taskDefinition": family}));
        let started = crate::run_task::run(&request, &self.machine.state, &mut admission);
        verdict(started.map(|start| drop(self.machine.must_apply(start.command.unwrap()))))
    }

    fn declare(&mut self, family: &str, writers: &str) {
        let mut declaring = definition(family, &[("rows", true)]);
        declaring["containerDefinitions"][0]["dockerLabels"] = json!({"berth.writers": writers});
        self.register(&declaring).unwrap();
    }

    pub(super) fn undeclared(&self) -> Vec<String> {
        berth_state::volume::view::writers::undeclared(&self.machine.state, self.volume())
            .iter()
            .map(ToString::to_string)
            .collect()
    }
}

#[test]
fn a_second_writer_needs_a_name_or_a_label_and_no_at_most_one() {
    for (first, second, project, label, is_accepted) in [
        (false, false, "shop", "", true),
        (false, false, "preview", "", false),
        (false, false, "preview", "db,other", true),
        (false, false, "preview", "db,worker", false),
        (true, false, "shop", "db,other", false),
        (false, true, "shop", "db,other", false),
    ] {
        for is_update in [false, true] {
            let mut cluster = Cluster::new();
            cluster.create("db", &[("rows", true)], with(&of_project("shop"), at_most_one(first))).unwrap();
            let fellows =
                json!({"fellowWriters": {"items": Vec::from_iter((project == "shop").then_some("db"))}});
            let settings = with(&with(&of_project(project), fellows), at_most_one(second));
            let got = if is_update {
                cluster.create("other", &[], settings).unwrap();
                cluster.declare("other", label);
                let update = message(&json!({"service": "other", "taskDefinition": "other"}));
                verdict(cluster.call(berth_validation::ecs::service::update, update))
            } else {
                cluster.declare("other", label);
                let create = json!({"serviceName": "other", "taskDefinition": "other", "desiredCount": 1});
                verdict(
                    cluster.call(berth_validation::ecs::service::create, message(&with(&create, settings))),
                )
            };
            assert_eq!(!got.contains("because service db does"), is_accepted, "{project} {label}: {got}");
            cluster.run();
            assert_eq!(
                berth_state::volume::view::users(&cluster.machine.state, cluster.volume()).count(),
                1 + usize::from(is_accepted)
            );
            assert!(cluster.undeclared().is_empty());
        }
    }
}

#[test]
fn a_writer_that_validation_has_not_seen_waits_until_the_other_is_gone() {
    let mut cluster = Cluster::new();
    let requests = ["db", "other"].map(|name| {
        cluster.register(&definition(name, &[("rows", true)])).unwrap();
        message(&json!({"serviceName": name, "taskDefinition": name, "desiredCount": 1}))
    });
    let mut admission = Admission { now: cluster.machine.now, ..cluster.requests.admission() };
    let at_once = requests.map(|it| {
        berth_validation::ecs::service::create(&it, &cluster.machine.state, &mut admission).unwrap().1
    });
    at_once.into_iter().for_each(|command| drop(cluster.machine.must_apply(command)));
    cluster.run();
    assert_eq!((cluster.live("db").len(), cluster.live("other").len()), (1, 0));
    assert!(cluster.events("other").contains("volume rows"), "{}", cluster.events("other"));

    cluster.deploy("db", &[]);
    cluster.run();
    assert_eq!(cluster.live("other").len(), 1);
    // A circuit breaker rolls back without a request.
    let db = cluster.machine.state.service(&service_key("db")).unwrap();
    assert!(
        berth_state::volume::view::writers::rival(&cluster.machine.state, cluster.volume(), db).is_some()
    );
}

#[test]
fn sharing_from_before_the_upgrade_continues_and_is_reported() {
    let mut cluster = Cluster::at_level(volume::WRITERS_LEVEL - 1);
    for name in ["db", "other"] {
        cluster.create(name, &[("rows", true)], of_project("shop")).unwrap();
    }
    cluster.register(&definition("nightly", &[("rows", true)])).unwrap();
    let update = message(&with(&json!({"service": "db"}), at_most_one(true)));
    cluster.call(berth_validation::ecs::service::update, update).unwrap();
    cluster.run();
    cluster.machine.must_apply(Command::RaiseLevel(volume::WRITERS_LEVEL));
    for name in ["other", "db", "other"] {
        let old = cluster.only(name).id;
        cluster.deploy(name, &[("rows", true)]);
        cluster.run();
        assert_ne!(cluster.only(name).id, old);
    }
    assert_eq!(cluster.undeclared(), ["db", "other"]);
    assert!(!cluster.run_task("nightly").contains("atMostOne"));
}

#[test]
fn a_standalone_task_does_not_write_beside_a_service_with_at_most_one_task() {
    let mut cluster = Cluster::new();
    cluster.create("db", &[("rows", true)], at_most_one(true)).unwrap();
    cluster.register(&definition("tool", &[("rows", true)])).unwrap();
    assert!(!cluster.run_task("tool").contains("atMostOne"));
    cluster.run();
    assert!(cluster.live("db").is_empty(), "the service waits for the task");
    let tool = cluster.machine.state.tasks().next().unwrap().id;
    cluster.machine.end(tool);
    cluster.run();
    cluster.only("db");

    for family in ["db", "tool"] {
        assert!(cluster.run_task(family).contains("has atMostOne"));
    }
    cluster.declare("tool", "db,tool");
    assert!(!cluster.run_task("tool").contains("atMostOne"));

    let mut reader = definition("reader", &[("rows", true)]);
    reader["containerDefinitions"][0]["mountPoints"][0]["readOnly"] = true.into();
    cluster.register(&reader).unwrap();
    let create = message(&json!({"serviceName": "reader", "taskDefinition": "reader", "desiredCount": 1}));
    cluster.call(berth_validation::ecs::service::create, create).unwrap();
}

#[test]
fn a_deleted_volume_does_not_tie_its_successor_to_a_draining_host() {
    let mut cluster = Cluster::with_database();
    let old = cluster.only("db").instance;
    cluster.deploy("db", &[]);
    cluster.run();
    cluster
        .call(validate::delete, pb::DeleteVolumeRequest { name: "rows".into(), ..Default::default() })
        .unwrap();
    assert!(cluster.advance(Step::Copy) && cluster.advance(Step::Finish(String::new())));
    cluster.set_status(old, InstanceStatus::Draining);
    cluster.deploy("db", &[("rows", true)]);
    cluster.run();
    assert_ne!(cluster.volume().host, Some(old));
}
