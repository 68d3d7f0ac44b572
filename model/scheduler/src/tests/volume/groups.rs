//! Tests of service groups whose members have volumes. The controller's simulation has their deployments and reboots.

use berth_planners::ecs::disruption::{self, Subject};

use super::*;

/// Returns a cluster with these members of one group. Each has a volume of its own name.
fn with_members(names: &[&str]) -> Cluster {
    let mut cluster = Cluster::new();
    for name in names {
        cluster.register(&member(name, "db")).unwrap();
        let request = json!({"serviceName": name, "taskDefinition": name, "desiredCount": 1});
        cluster.call(berth_validation::ecs::service::create, message(&request)).unwrap();
        cluster.run();
    }
    cluster
}

fn member(name: &str, group: &str) -> Json {
    let mut definition = definition(name, &[(name, true)]);
    definition["containerDefinitions"][0]["dockerLabels"] = json!({"berth.service-group": group});
    definition
}

#[test]
fn no_placement_and_no_move_puts_two_members_on_one_host() {
    let mut cluster = with_members(&["rows", "second", "third", "fourth"]);
    assert!(cluster.live("fourth").is_empty());
    assert!(cluster.events("fourth").contains("service group"), "{}", cluster.events("fourth"));
    assert!(verdict(cluster.start_move()).contains("service group"));
    assert_eq!(verdict(with_members(&["rows", "second"]).start_move()), "ok");
}

#[test]
fn only_the_member_that_is_down_may_stop() {
    let mut cluster = with_members(&["rows", "second"]);
    let (first, second) = (cluster.only("rows"), cluster.only("second"));
    let refusal = |cluster: &Cluster, tasks: &[_]| {
        disruption::permit(&cluster.machine.state, Subject::Tasks(tasks), cluster.machine.now).err()
    };
    assert_eq!(refusal(&cluster, &[first.id]), None);
    assert_eq!(
        refusal(&cluster, &[first.id, second.id]).unwrap(),
        "second of service group db would stop as well"
    );
    cluster.connect(second.instance, false);
    assert_eq!(refusal(&cluster, &[first.id]).unwrap(), "second of service group db is not healthy");
    assert_eq!(refusal(&cluster, &[second.id]), None);
    let request = pb::BackupVolumeRequest { name: "rows".into(), ..Default::default() };
    assert!(
        verdict(cluster.call(validate::backup, request))
            .contains("second of service group db is not healthy")
    );
}

#[test]
fn a_group_needs_a_valid_name() {
    assert!(
        verdict(Cluster::new().register(&member("rows", "a\nb"))).contains("berth.service-group must have")
    );
}
