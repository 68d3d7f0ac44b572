//! Tests that the service of a volume has room, and starts at once, after an operation on the volume.

use super::*;

/// Returns the hosts on which a service that wants every host for itself has tasks.
fn hosts_of_greedy(cluster: &mut Cluster) -> Vec<InstanceId> {
    let containers = json!([{"name": "app", "image": "app", "memory": 1000}]);
    cluster.register(&json!({"family": "greedy", "containerDefinitions": containers})).unwrap();
    let request = json!({"serviceName": "greedy", "taskDefinition": "greedy", "desiredCount": 3});
    cluster.call(berth_validation::ecs::service::create, message(&request)).unwrap();
    cluster.plan();
    cluster.live("greedy").iter().map(|task| task.instance).collect()
}

/// Runs the outage planner, and returns why the database is down.
fn outage(cluster: &mut Cluster) -> String {
    let machine = &mut cluster.machine;
    let plan =
        crate::service::outage::plan(&machine.state, &Default::default(), machine.now, &Default::default());
    plan.commands.into_iter().for_each(|command| drop(machine.must_apply(command)));
    let outage = machine.state.service(&service_key("db")).and_then(|it| it.availability.outage.clone());
    outage.map(|it| it.reason).unwrap_or_default()
}

#[test]
fn a_restore_keeps_the_room_and_ends_the_backoff() {
    let mut cluster = Cluster::with_database();
    for _ in 0..6 {
        cluster.wait(Duration::from_secs(30));
        cluster.machine.end(cluster.only("db").id);
        outage(&mut cluster);
    }
    cluster.plan();
    assert!(cluster.live("db").is_empty());
    assert!(outage(&mut cluster).contains("Last failure"));
    cluster
        .call(validate::restore, pb::RestoreVolumeRequest { name: "rows".into(), ..Default::default() })
        .unwrap();
    assert_eq!(hosts_of_greedy(&mut cluster).len(), 2);
    assert!(cluster.advance(Step::Copy) && cluster.advance(Step::Finish(String::new())));
    cluster.plan();
    assert_eq!(cluster.live("db").len(), 1);
    let service = cluster.machine.state.service(&service_key("db")).unwrap();
    assert_eq!(service.deployments[0].trouble.last_failure, None);
    assert!(!outage(&mut cluster).contains("Last failure"));
}

#[test]
fn a_move_claims_room_and_prefetches_on_the_new_host() {
    let mut cluster = Cluster::with_database();
    cluster.start_move().unwrap();
    cluster.run_agents();
    let (state, to) = (&cluster.machine.state, cluster.volume().active_operation().unwrap().to);
    assert_eq!(
        crate::prefetch::prefetch(state, state.service(&service_key("db")).unwrap()).unwrap().instances,
        [to]
    );
    assert_eq!(hosts_of_greedy(&mut cluster).len(), 1, "the old host's room is kept in case the move fails");
    for step in [Step::Copy, Step::Verify("sum".into()), Step::Rebind, Step::Finish(String::new())] {
        assert!(cluster.advance(step));
    }
    cluster.plan();
    assert_eq!((cluster.only("db").instance, cluster.live("greedy").len()), (to, 2));
}
