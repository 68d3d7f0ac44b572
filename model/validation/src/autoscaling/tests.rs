//! Tests the request validation that depends on driver configuration or on timing. `tests/api/clients/groups.py` covers
//! the rest through boto3.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::asg::v1 as pb;
use berth_types::autoscaling::machine::{Phase, Spec};
use berth_types::autoscaling::{Command, Driver, Drivers, Group, Launch, Machine, Shape};
use berth_types::core::id::ClusterName;
use berth_types::ecs::attribute::Attributes;

use super::{find, group, instance, tag};
use crate::tests::world::{World, verdict};

const MACHINE: &str = "i-00000000000000001";

/// Returns three drivers: `one` and `two` offer their machine type in zone `a`, and `far` offers its machine type in
/// zone `z`.
fn drivers() -> Drivers {
    let driver = |(name, zone): (&str, &str)| {
        let shape = Shape {
            name: "small".into(),
            cpu_units: 1024,
            memory_mib: 1024,
            architecture: "x86_64".into(),
            zones: vec![zone.into()],
            ..Shape::default()
        };
        let driver =
            Driver { name: name.into(), is_default: name == "one", shapes: vec![shape], ..Driver::default() };
        (name.to_owned(), Arc::new(driver))
    };
    [("one", "a"), ("two", "a"), ("far", "z")].into_iter().map(driver).collect()
}

/// Creates a state with an empty group `web` that uses the driver `one`.
fn world() -> World {
    let mut world = World::new();
    let group = Group {
        name: "web".into(),
        driver: "one".into(),
        max: 5,
        zones: vec!["a".into()],
        ..Group::default()
    };
    world.apply(group::admit(group, &world.state, &drivers()).unwrap());
    world
}

fn launch(world: &mut World) {
    let now = world.admission().now;
    let spec = Spec {
        driver: "one".into(),
        cluster: ClusterName::new("default"),
        zone: "a".into(),
        instance_type: "small".into(),
        shape: "small".into(),
        image_id: String::new(),
        image: String::new(),
        template: None,
        attributes: Attributes::default(),
        tags: BTreeMap::new(),
    };
    let machine = Machine {
        id: MACHINE.into(),
        group: "web".into(),
        spec,
        created_at: now,
        phase: Phase::Planned,
        since: now,
        join_tokens: Vec::new(),
        driver_id: None,
        address: None,
        instance: None,
        joined_at: None,
        is_protected: true,
        retirement: None,
        failed_calls: 0,
        retry_at: None,
    };
    let generation = find("web", &world.state).unwrap().generation;
    let launch =
        Launch { group: "web".into(), generation, machines: vec![machine], desired: 1, cause: String::new() };
    world.apply(Command::Launch(launch).into());
}

fn tagged(world: &World, key: &str, value: &str, drivers: &Drivers) -> String {
    let tag = pb::Tag {
        resource_id: Some("web".into()),
        key: Some(key.into()),
        value: Some(value.into()),
        ..Default::default()
    };
    verdict(tag::create(&pb::CreateOrUpdateTagsRequest { tags: vec![tag] }, &world.state, drivers))
}

fn empty(world: &mut World, drivers: &Drivers) {
    let request = pb::UpdateAutoScalingGroupRequest {
        auto_scaling_group_name: Some("web".into()),
        max_size: Some(0),
        ..Default::default()
    };
    let mut admission = world.admission();
    world.apply(group::update(&request, &world.state, drivers, &mut admission).unwrap().1);
}

#[test]
fn the_driver_changes_only_while_the_group_is_empty() {
    let mut world = world();
    assert_eq!(tagged(&world, "berth:driver", "two", &drivers()), "ok");
    assert!(tagged(&world, "berth:driver", "far", &drivers()).starts_with("InvalidParameterException"));
    launch(&mut world);
    assert_eq!(tagged(&world, "berth:driver", "one", &drivers()), "ok");
    assert!(tagged(&world, "berth:driver", "two", &drivers()).contains("cannot change from one to two"));
}

#[test]
fn a_group_whose_driver_was_removed_can_still_be_tagged_and_emptied() {
    let mut world = world();
    launch(&mut world);
    assert_eq!(tagged(&world, "team", "a", &Drivers::new()), "ok");
    empty(&mut world, &Drivers::new());
    assert_eq!(find("web", &world.state).unwrap().desired, 0);
}

#[test]
fn unprotecting_an_emptied_group_skips_deleted_instances() {
    let mut world = world();
    launch(&mut world);
    let request = pb::SetInstanceProtectionRequest {
        instance_ids: vec!["i-gone".into(), MACHINE.into()],
        auto_scaling_group_name: Some("web".into()),
        protected_from_scale_in: Some(false),
    };
    assert!(verdict(instance::protect(&request, &world.state)).contains("not part of Auto Scaling group"));
    empty(&mut world, &drivers());
    world.apply(instance::protect(&request, &world.state).unwrap().1.unwrap());
    assert!(!world.state.asg().machine(MACHINE).unwrap().is_protected);
}

#[test]
fn a_repeated_termination_lowers_the_desired_capacity_once() {
    let mut world = world();
    launch(&mut world);
    let request = pb::TerminateInstanceInAutoScalingGroupRequest {
        instance_id: Some(MACHINE.into()),
        should_decrement_desired_capacity: Some(true),
        ..Default::default()
    };
    let mut admission = world.admission();
    world.apply(instance::terminate(&request, &world.state, &mut admission).unwrap().1.unwrap());
    assert_eq!(find("web", &world.state).unwrap().desired, 0);
    assert_eq!(instance::terminate(&request, &world.state, &mut admission).unwrap().1, None);
}

#[test]
fn a_group_needs_a_driver() {
    let mut world = World::new();
    let request = pb::CreateAutoScalingGroupRequest {
        auto_scaling_group_name: Some("web".into()),
        launch_template: Some(pb::LaunchTemplateSpecification::default()),
        min_size: Some(0),
        max_size: Some(1),
        ..Default::default()
    };
    let mut admission = world.admission();
    let created = group::create(&request, &world.state, &Drivers::new(), &mut admission);
    assert!(verdict(created).contains("No machine driver is configured"));
}
