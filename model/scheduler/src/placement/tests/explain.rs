//! Tests the texts of placement failures, and which instance counts as the closest match.

use berth_state::fixture::START;
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::resource::Shortage;

use super::super::explain::dedup_key;
use super::super::{InstanceRejection, Reason, Rejections};

/// An instance number and the reasons why that instance rejects the task.
type Row<'a> = (u128, &'a [Reason]);

fn rejections(rows: &[Row<'_>]) -> Rejections {
    let rejection = |(id, reasons): &Row<'_>| InstanceRejection {
        instance: InstanceId::new(*id),
        reasons: reasons.to_vec(),
    };
    Rejections::new(rows.iter().map(rejection).collect())
}

fn memory(needed: u32, free: u32) -> Reason {
    Reason::Short(Shortage::Memory { needed, free })
}

fn cpu(needed: u32, free: u32) -> Reason {
    Reason::Short(Shortage::Cpu { needed, free })
}

fn event_about(what: &str) -> String {
    format!(
        "(service web) was unable to place a task because no container instance met all of its requirements. {what} \
         For more information, see the Troubleshooting section of the Amazon ECS Developer Guide."
    )
}

#[test]
fn events_and_failures_use_the_ecs_wording() {
    let id = "00000000000000000000000000000001";
    let rows: [(&[Reason], &str, &str); 9] = [
        (&[memory(2, 1)], "has insufficient memory available", "RESOURCE:MEMORY"),
        (&[cpu(2, 1)], "has insufficient CPU units available", "RESOURCE:CPU"),
        (
            &[Reason::Short(Shortage::TcpPort(80)), Reason::Short(Shortage::TcpPort(81))],
            "is already using a port required by your task",
            "RESOURCE:PORTS",
        ),
        (
            &[Reason::Short(Shortage::UdpPort(53))],
            "is already using a port required by your task",
            "RESOURCE:PORTS_UDP",
        ),
        (&[Reason::Attribute("gpu".into())], "is missing an attribute required by your task", "ATTRIBUTE"),
        (&[Reason::Disconnected], "doesn't have the agent connected", "AGENT"),
        (
            &[Reason::DistinctInstance],
            "encountered error \"DistinctInstance placement constraint unsatisfied.\"",
            "DistinctInstance placement constraint unsatisfied.",
        ),
        (
            &[Reason::MemberOf("x".into())],
            "encountered error \"MemberOf placement constraint unsatisfied.\"",
            "MemberOf placement constraint unsatisfied.",
        ),
        (
            &[cpu(2, 1), memory(2, 1)],
            "has insufficient CPU units available and has insufficient memory available",
            "RESOURCE:CPU",
        ),
    ];
    for (reasons, text, word) in rows {
        let refusals = rejections(&[(1, reasons)]);
        let closest = format!("The closest matching (container-instance {id}) {text}.");
        assert_eq!(refusals.event("web"), event_about(&closest));
        assert_eq!(refusals.failures()[0].reason, word);
    }
    let empty = rejections(&[]);
    assert_eq!(empty.event("web"), event_about("Reason: No Container Instances were found in your cluster."));
    assert_eq!(empty.failures()[0].reason, "NO ACTIVE INSTANCES");
}

#[test]
fn api_failures_leave_out_draining_instances() {
    let draining = Reason::NotActive(InstanceStatus::Draining);
    let also_full = [draining.clone(), memory(9, 1)];
    let refusals = rejections(&[(1, &[draining]), (2, &also_full)]);
    assert_eq!(refusals.failures()[0].reason, "NO ACTIVE INSTANCES");
    assert!(refusals.event("web").contains("encountered error \"INACTIVE\""));
}

#[test]
fn the_closest_instance_has_the_smallest_shortfall() {
    let rows: [(&[Row<'_>], u128); 5] = [
        // The instance that lacks less memory is closer to fitting the task.
        (&[(1, &[memory(1000, 10)]), (2, &[memory(1000, 900)])], 2),
        // An instance with one rejection reason is closer to fitting the task than an instance with two.
        (&[(1, &[cpu(100, 99), memory(100, 99)]), (2, &[memory(1000, 0)])], 2),
        // An instance with a temporary shortage is a closer match than one with a problem that an operator must fix.
        (&[(1, &[Reason::Attribute("gpu".into())]), (2, &[cpu(9, 0), memory(9, 0)])], 2),
        (&[(1, &[Reason::Disconnected]), (2, &[Reason::Attribute("gpu".into())])], 2),
        // The lower instance id breaks a tie.
        (&[(2, &[memory(9, 1)]), (1, &[memory(9, 1)])], 1),
    ];
    for (rows, expected) in rows {
        let closest = rejections(rows).closest().map(|rejection| rejection.instance.number());
        assert_eq!(closest, Some(expected), "{rows:?}");
    }
}

#[test]
fn counts_instances_by_rejection_reason() {
    let refusals = rejections(&[(1, &[memory(8, 4)]), (2, &[memory(8, 1)]), (3, &[Reason::Disconnected])]);
    let expected = "cannot be placed: 2 instances: memory; 1: agent not connected; closest \
                    00000000000000000000000000000001: memory 8 MiB needed, 4 MiB free";
    assert_eq!(refusals.summary(), expected);
    let both = [cpu(9, 1), memory(8, 4), Reason::Short(Shortage::TcpPort(8080))];
    let refusals = rejections_of_many(&both);
    assert_eq!(
        PlacementFailure::text(&refusals.groups()),
        "5 instances: port 8080 taken; 2: cpu, memory, port 8080 taken"
    );
    let recorded = refusals.recorded(START, 3);
    let later = PlacementFailure { at: START.plus(std::time::Duration::from_secs(1)), ..recorded.clone() };
    assert!(recorded.eq_ignoring_time(&later));
    assert!(!recorded.eq_ignoring_time(&PlacementFailure { unplaced: 4, ..recorded.clone() }));
}

fn rejections_of_many(both: &[Reason]) -> Rejections {
    let port = &both[2..];
    rejections(&[(1, both), (2, both), (3, port), (4, port), (5, port), (6, port), (7, port)])
}

#[test]
fn events_that_differ_only_in_the_instance_are_duplicates() {
    let about = |id, reason| rejections(&[(id, &[reason])]).event("web");
    assert_eq!(dedup_key(&about(1, memory(2, 1))), dedup_key(&about(2, memory(9, 3))));
    assert_ne!(dedup_key(&about(1, memory(2, 1))), dedup_key(&about(1, cpu(2, 1))));
}

#[test]
fn a_missing_task_network_is_explained_in_words_beside_the_text_of_ecs() {
    let reasons = [Reason::Attribute(berth_types::ec2::network::TASK_ENI.into())];
    assert!(reasons[0].detail().starts_with("it cannot give a task its own IP address"));
    let refusals = rejections(&[(1, reasons.as_slice())]);
    assert!(refusals.event("web").contains("is missing an attribute required by your task"));
    assert_eq!(refusals.failures()[0].reason, "ATTRIBUTE");
}

#[test]
fn the_event_names_a_deleted_subnet() {
    let needed = berth_state::ec2::view::subnet::explain(
        &berth_state::fixture::Machine::new().state,
        &["subnet-1".to_owned()],
    );
    let event = rejections(&[(1, &[Reason::MemberOf(needed)])]).event("web");
    assert!(event.contains("The task needs a subnet in [subnet-1], which was deleted."), "{event}");
}
