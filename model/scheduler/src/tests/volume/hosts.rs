//! Tests of which host a volume is bound to, and of what happens when that host leaves.

use berth_state::ecs::view::task_count::{self, TaskCounts};
use berth_validation::volume::existing::{self, Finding, Findings};

use super::*;

fn data(storage: &str) -> Finding {
    Finding::Data(storage.to_owned())
}

fn start(cluster: &mut Cluster, definition: &Json) {
    cluster.register(definition).unwrap();
    let name = &definition["family"];
    let request = json!({"serviceName": name, "taskDefinition": name, "desiredCount": 1});
    cluster.call(berth_validation::ecs::service::create, message(&request)).unwrap();
    cluster.run();
}

#[test]
fn a_new_volume_is_bound_to_the_only_host_that_has_its_data() {
    use Finding::{Empty, Nothing};
    let in_zone_c = Some("attribute:ecs.availability-zone == c");
    let rows = [
        ([Nothing, Nothing, Nothing], None, Ok(None)),
        ([Empty, data("x"), Nothing], None, Ok(Some(2))),
        ([Nothing, Nothing, Empty], None, Ok(Some(3))),
        ([data("x"), data("x"), data("x")], None, Ok(None)),
        ([data("x"), Nothing, data("y")], None, Err("several hosts")),
        ([data("x"), Nothing, data("y")], in_zone_c, Ok(Some(3))),
        ([data("x"), Nothing, Nothing], in_zone_c, Err("cannot run the task")),
    ];
    for (found, constraint, expected) in rows {
        let mut cluster = Cluster::new();
        cluster.register(&definition("db", &[("rows", true)])).unwrap();
        let request = pb::AdoptVolumeRequest {
            name: "rows".into(),
            task_definition: "db".into(),
            constraints: constraint.into_iter().map(str::to_owned).collect(),
            ..Default::default()
        };
        let findings: Findings = (1..).map(InstanceId::new).zip(found).collect();
        let adopted = existing::adopt(&request, &findings, &cluster.machine.state);
        match expected {
            Err(text) => assert!(verdict(adopted).contains(text), "{findings:?}"),
            Ok(None) => assert_eq!(adopted.unwrap().1, None),
            Ok(Some(host)) => {
                cluster.machine.must_apply(adopted.unwrap().1.unwrap());
                start(&mut cluster, &definition("db", &[("rows", true)]));
                assert_eq!(cluster.only("db").instance, InstanceId::new(host));
                assert!(existing::before_adoption(&request, &cluster.machine.state).unwrap().is_none());
            }
        }
    }
}

#[test]
fn a_release_to_a_host_without_the_data_needs_force() {
    let cluster = Cluster::with_database();
    let state = &cluster.machine.state;
    let other = (1..=2).map(InstanceId::new).find(|id| Some(*id) != cluster.volume().host).unwrap();
    let request = pb::ReleaseVolumeRequest {
        name: "rows".into(),
        container_instance: other.to_string(),
        ..Default::default()
    };
    assert_eq!(existing::before_release(&request, state).unwrap().unwrap().hosts, [(other, true)]);
    let accepts = |finding| existing::check_release(&request, &[(other, finding)].into(), state).is_ok();
    let findings = [data("x"), Finding::Empty, Finding::Nothing, Finding::Unknown(String::new())];
    assert_eq!(findings.map(accepts), [true, false, false, false]);
    let forced = pb::ReleaseVolumeRequest { force: true, ..request };
    assert!(existing::before_release(&forced, state).unwrap().is_none());
}

#[test]
fn a_task_that_mounts_part_of_a_volume_runs_on_its_host() {
    let mut cluster = Cluster::new();
    for name in ["uploads", "store"] {
        let container = json!({
            "name": "app", "image": "app", "memory": 100,
            "mountPoints": [{"sourceVolume": name, "containerPath": "/data"}],
            "dockerLabels": {"berth.volume.store": "rows", "berth.writers": "store,uploads"},
        });
        let volumes = json!([
            {"name": "store", "host": {"sourcePath": "/srv/store"}},
            {"name": "uploads", "host": {"sourcePath": "/srv/store/uploads"}},
        ]);
        start(
            &mut cluster,
            &json!({"family": name, "volumes": volumes, "containerDefinitions": [container]}),
        );
    }
    assert_eq!(berth_state::volume::view::users(&cluster.machine.state, cluster.volume()).count(), 2);
}

#[test]
fn a_drain_moves_the_other_volumes_if_one_has_driver_options() {
    let mut cluster = Cluster::with_database();
    let host = cluster.only("db").instance;
    let action = Action::Adopt { host, source: Source::Driver("disk".into()), epoch: 1 };
    let adopt =
        volume::Command { cluster: cluster.volume().cluster.clone(), names: vec!["disk".into()], action };
    cluster.machine.must_apply(Command::Volume(Box::new(adopt)));
    let moves = validate::evacuate(&[host], &cluster.machine.state, &mut cluster.ids).unwrap();
    assert!(matches!(&moves[..], [Command::Volume(only)] if only.names == ["rows"]), "{moves:?}");
}

#[test]
fn a_lost_task_with_a_volume_does_not_count_as_running() {
    let mut cluster = Cluster::with_database();
    assert_eq!(berth_state::volume::view::unreachable(&cluster.machine.state).count(), 0);
    cluster.connect(cluster.only("db").instance, false);
    cluster.run();
    let state = &cluster.machine.state;
    let counts = task_count::of_service(state, state.service(&service_key("db")).unwrap());
    assert_eq!(counts.into_values().sum::<TaskCounts>(), TaskCounts { running: 0, pending: 0, lost: 1 });
    assert_eq!(berth_state::volume::view::unreachable(state).count(), 1);
}

#[test]
fn a_host_with_a_volume_is_deregistered_only_by_force_and_is_not_forgotten() {
    let mut cluster = Cluster::with_database();
    let host = cluster.only("db").instance;
    cluster
        .call(berth_validation::ecs::service::update, message(&json!({"service": "db", "desiredCount": 0})))
        .unwrap();
    cluster.run();
    let mut deregister = |force: bool| {
        cluster.call(
            |it, view, _| berth_validation::ecs::container_instance::deregister(it, view),
            message(&json!({"containerInstance": host.to_string(), "force": force})),
        )
    };
    assert!(verdict(deregister(false)).contains("persistent volume rows"));
    deregister(true).unwrap();
    for _ in 0..2 {
        cluster.wait(Policy::default().retention * 2);
        for command in
            berth_planners::ecs::reaper::plan(&cluster.machine.state, cluster.machine.now, &Policy::default())
                .commands
        {
            cluster.machine.must_apply(command);
        }
    }
    assert!(cluster.machine.state.instance(host).is_some());
}
