//! Tests that placement follows the architectures of images in the built-in registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_planners::Policy;
use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::fit::{Conditions, Images, InstanceLoad};
use berth_state::fixture::{Machine, definition, instance, service, task};
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::core::id::{Ids, InstanceId};
use berth_types::core::wire::Wire;
use berth_types::ecr::manifest::Manifest;
use berth_types::ecr::{self, PutImage};
use berth_types::ecs::attribute::CPU_ARCHITECTURE;
use berth_types::ecs::service::Service;

use super::World;

fn digest(number: u8) -> Digest {
    Digest::new(Algorithm::Sha256, &[number; 32])
}

/// Returns the command that points `web:latest` at the image `number`.
fn push(number: u8, architectures: &[&str]) -> Command {
    let mut manifest = Manifest::parse(br#"{"schemaVersion": 2, "manifests": []}"#, None).unwrap();
    manifest.architectures = architectures.iter().map(|name| (*name).to_owned()).collect();
    let (repository, tag) = ("web".to_owned(), Some("latest".to_owned()));
    let put = PutImage { repository, digest: digest(number), manifest, tag, is_cached: true };
    ecr::Command::PutImage(Box::new(put)).into()
}

/// Runs the service `web` of two tasks, on instance 1, which is x86_64, and instance 2, which is arm64.
fn world(built_for: &[&str], runtime_platform: Option<&str>, strategy: pb::SchedulingStrategy) -> World {
    let mut machine = Machine::new();
    for (number, architecture) in [(1, "x86_64"), (2, "arm64")] {
        let mut host = instance(number, "a", 1000, 1000);
        host.attributes.put(CPU_ARCHITECTURE, Some(architecture));
        machine.register(host);
    }
    machine.must_apply(push(1, built_for));
    let container = pb::ContainerDefinition {
        name: Some("app".to_owned()),
        image: Some(format!("{}/web", berth_state::ecr::view::aws_host(&machine.state))),
        ..Default::default()
    };
    let mut web = definition("web", 1, 100, 100);
    web.definition =
        Wire::new(pb::TaskDefinition { container_definitions: vec![container], ..Default::default() });
    web.facts.cpu_architecture = runtime_platform.map(str::to_owned);
    machine.define(&web);
    let spec = Wire::new(pb::Service { scheduling_strategy: Some(strategy.into()), ..Default::default() });
    machine.create(&Service { spec, ..service("web", 2, &web.key) });
    let mut world = World { machine, ids: Ids::from_seed(1), policy: Policy::default(), definitions: 1 };
    for _ in 0..3 {
        world.step();
        world.simulate_agents();
    }
    world
}

fn counts(world: &World) -> [usize; 2] {
    [1, 2].map(|number| world.wanted_on(number))
}

#[test]
fn tasks_go_to_the_architectures_that_their_image_is_built_for() {
    let placed = |built_for: &[&str], platform: Option<&str>| {
        counts(&world(built_for, platform, pb::SchedulingStrategy::Replica))
    };
    assert_eq!(placed(&["x86_64"], None), [2, 0]);
    assert_eq!(placed(&["arm64"], None), [0, 2]);
    assert_eq!(placed(&["arm64", "x86_64"], None), [1, 1]);
    assert_eq!(placed(&[], None), [1, 1], "no architectures were recorded");
    assert_eq!(placed(&["x86_64"], Some("arm64")), [0, 2], "runtimePlatform wins");
}

#[test]
fn a_service_names_the_image_that_suits_no_instance() {
    for strategy in [pb::SchedulingStrategy::Replica, pb::SchedulingStrategy::Daemon] {
        let world = world(&["s390x"], None, strategy);
        assert_eq!(counts(&world), [0, 0]);
        let groups = &world.service().refused.as_ref().unwrap().groups;
        assert!(groups.contains(&("image web not built for arm64".to_owned(), 1)), "{groups:?}");
    }
}

#[test]
fn a_daemon_skips_other_architectures_and_outlives_a_moved_tag() {
    let mut world = world(&["x86_64"], None, pb::SchedulingStrategy::Daemon);
    assert_eq!((counts(&world), world.service().desired_count), ([1, 0], 1));
    world.machine.must_apply(push(2, &["arm64"]));
    world.step();
    assert_eq!(world.wanted_on(1), 1);
}

#[test]
fn a_pinned_digest_decides_and_not_the_tag() {
    let mut world = world(&["x86_64"], None, pb::SchedulingStrategy::Replica);
    world.machine.must_apply(push(2, &["arm64"]));
    let web = definition("web", 1, 100, 100);
    let mut pinned = task(99, 1, &web, "g");
    pinned.images = Some(Arc::new(BTreeMap::from([("app".to_owned(), digest(1).to_string())])));
    let view = &world.machine.state;
    let conditions = Conditions::new(&web.facts, &[]).with_images(view, Images::of_task(view, &pinned));
    let load = InstanceLoad::of(view, view.instance(InstanceId::new(2)).unwrap());
    let reason = conditions.first_reason(&load, &pinned.needs).unwrap();
    assert_eq!(reason.detail(), "the image web is built only for x86_64, but the instance is arm64");
}

#[test]
fn architectures_are_left_out_until_every_controller_knows_them() {
    assert_eq!(push(1, &["arm64"]).level(), 19);
    assert_eq!(push(1, &["arm64"]).at_level(18).level(), 14);
}
