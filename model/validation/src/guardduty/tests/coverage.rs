//! Tests of what is monitored, and of gaps in coverage.

use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::task::Task;
use berth_types::guardduty::detector::CLUSTER_TAG;

use super::*;

fn tagged(name: &str, value: Option<&str>) -> Cluster {
    let tag = value.map(|value| ecs::Tag { key: Some(CLUSTER_TAG.into()), value: Some(value.into()) });
    let spec = Wire::new(ecs::Cluster { tags: tag.into_iter().collect(), ..Default::default() });
    Cluster { name: name.into(), spec, ..fixture::cluster() }
}

fn set_status(machine: &mut Machine, status: SensorStatus) {
    act(
        machine,
        Action::Report { instance: HOST, status: Some(status), batch: None, occurrences: Vec::new() },
    );
}

fn statuses(machine: &Machine) -> Vec<Value> {
    let resources = view::coverage::resources(&machine.state, machine.now);
    resources.iter().map(|it| it.render("d", &machine.state)["coverageStatus"].take()).collect()
}

#[test]
fn the_feature_agent_management_and_the_tag_decide_what_is_monitored() {
    let rows =
        [(false, true, [false; 3]), (true, true, [true, true, false]), (true, false, [false, true, false])];
    for (is_enabled, is_managed, expected) in rows {
        for (tag, expected) in [None, Some("true"), Some("false")].into_iter().zip(expected) {
            let mut machine = monitored();
            configure(&mut machine, is_enabled, is_managed);
            machine.state.clusters.insert("default".into(), tagged("default", tag));
            detect(&mut machine, ran(1, "/x"));
            let found = (view::needs_sensor(&machine.state, HOST), rendered(&machine).len() == 1);
            assert_eq!(found, (expected, expected), "{is_enabled} {is_managed} {tag:?}");
        }
    }
}

#[test]
fn a_task_on_a_borrowed_host_follows_its_own_cluster() {
    let mut machine = monitored();
    configure(&mut machine, true, false);
    machine.must_apply(Command::CreateCluster(tagged("fargate", Some("true"))));
    let job = define(&mut machine, "job");
    machine.state.put_task(Task { cluster: "fargate".into(), ..fixture::task(2, 1, &job, "g") });
    assert!(view::needs_sensor(&machine.state, HOST));
    assert_eq!(statuses(&machine), ["UNHEALTHY"; 3]);
    detect(&mut machine, ran(1, "/x"));
    detect(&mut machine, ran(2, "/x"));
    assert!(machine.state.guardduty.findings().map(|it| it.cluster.as_str()).eq(["fargate"]));
    assert_eq!(statuses(&machine), ["UNHEALTHY", "HEALTHY", "HEALTHY"]);
}

#[test]
fn each_gap_sends_one_event_and_one_when_it_has_closed() {
    let rows = [
        (SensorStatus { failure: Some("No BTF.".into()), ..Default::default() }, "No BTF.", 2),
        (SensorStatus { lost_events: 7, ..Default::default() }, "lost 7 events", 2),
        (SensorStatus { sandboxed: vec![TaskId::new(1)], ..Default::default() }, "runs in a sandbox", 1),
    ];
    let mut machine = monitored();
    assert!(events_after(&mut machine, 0).is_empty(), "a sensor that is starting is not news");
    for (status, issue, count) in rows {
        set_status(&mut machine, status);
        let sent = events_after(&mut machine, 0);
        assert!(
            sent.len() == count && sent.iter().all(|it| it.starts_with("UNHEALTHY") && it.contains(issue)),
            "{sent:?}"
        );
        set_status(&mut machine, SensorStatus::default());
        assert_eq!(statuses(&machine), ["HEALTHY"; 2]);
        assert!(events_after(&mut machine, 29).is_empty());
        assert_eq!(events_after(&mut machine, 1), vec!["HEALTHY"; count]);
    }
}

#[test]
fn an_absent_agent_is_a_gap_and_a_quick_restart_sends_no_event() {
    let mut machine = monitored();
    set_status(&mut machine, SensorStatus::default());
    let mut lost = machine.clone();
    lost.must_apply(Command::SetInstanceConnected { id: HOST, connected: false });
    assert_eq!(events_after(&mut lost, 0)[1], "UNHEALTHY The agent is not connected.");
    machine.must_apply(Command::EndAgent(HOST));
    assert_eq!(statuses(&machine), ["UNHEALTHY"; 2]);
    assert!(events_after(&mut machine, 59).is_empty());
    assert_eq!(events_after(&mut machine, 1).len(), 2);
    configure(&mut machine, false, true);
    assert!(events_after(&mut machine, 60).is_empty() && machine.state.guardduty.gaps.is_empty());
}
