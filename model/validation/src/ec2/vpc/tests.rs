//! Tests of zones, routes, concurrent requests and rule ids. tests/api/clients/vpcs.py covers the operations as clients
//! see them.

use std::sync::Arc;

use berth_state::autoscaling::view::zone::machine_zones;
use berth_state::command::Rejection;
use berth_state::ec2::view::subnet::includes;
use berth_state::ec2::view::vpc as view;
use berth_state::ecs::view::fit::InstanceLoad;
use berth_types::autoscaling::{Driver, Drivers, Group, Shape};
use berth_types::core::id::InstanceId;
use berth_types::ec2::security_group::{Direction, Protocol};
use berth_types::ecs::attribute::{AVAILABILITY_ZONE, Expression};
use berth_types::ecs::container_instance::ContainerInstance;

use super::*;
use crate::tests::world::World;

type Validate<Q, T> = fn(&Q, &Catalog<'_>, &mut Admission) -> MaybeAccepted<T>;

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn decide<Q, T>(world: &mut World, validate: Validate<Q, T>, request: &Q) -> (T, Command) {
    let mut admission = world.admission();
    let catalog = Catalog::new(&world.state, &Drivers::new(), vpc::LEVEL);
    let (subject, command) = validate(request, &catalog, &mut admission).unwrap();
    (subject, command.unwrap())
}

fn call<Q, T>(world: &mut World, validate: Validate<Q, T>, request: &Q) -> T {
    let (subject, command) = decide(world, validate, request);
    world.apply(command);
    subject
}

fn new_vpc(world: &mut World) -> Resource<Vpc> {
    call(world, create, &pb::CreateVpcRequest { cidr_block: text("10.0.0.0/16"), ..Default::default() })
}

fn subnet_request(world: &World, vpc: &str, letter: char) -> pb::CreateSubnetRequest {
    pb::CreateSubnetRequest {
        vpc_id: text(vpc),
        cidr_block: Some(format!("10.0.{}.0/24", u32::from(letter))),
        availability_zone: Some(format!("{}{letter}", world.state.scope().region)),
        ..Default::default()
    }
}

fn new_subnet(world: &mut World, vpc: &str, letter: char) -> String {
    let request = subnet_request(world, vpc, letter);
    call(world, subnet::create, &request).id
}

fn host(world: &mut World, zone: &str) -> InstanceId {
    let id = world.instance("default");
    let mut offer = ContainerInstance::clone(world.state.instance(id).unwrap());
    offer.attributes.put(AVAILABILITY_ZONE, Some(zone));
    world.apply(Command::RegisterInstance(Box::new(offer)));
    id
}

#[test]
fn three_subnets_work_with_any_number_of_zones_and_zone_letters_are_stable() {
    let mut world = World::new();
    let vpc = new_vpc(&mut world).id;
    let subnets = ['a', 'b', 'c'].map(|letter| new_subnet(&mut world, &vpc, letter));
    let inside = |world: &World, host: InstanceId| {
        subnets.each_ref().map(|id| includes(&world.state, id, world.state.instance(host).unwrap()))
    };
    let first = host(&mut world, "rack5");
    assert_eq!(inside(&world, first), [true, true, true]);
    let second = host(&mut world, "rack1");
    assert_eq!(inside(&world, first), [true, false, true]);
    assert_eq!(inside(&world, second), [false, true, true]);
    let zoneless = world.instance("default");
    assert_eq!(inside(&world, zoneless), [true, true, true]);

    let region = &world.state.scope().region;
    let holds = |condition: String| {
        let expression = Expression::parse(&format!("attribute:{AVAILABILITY_ZONE} {condition}")).unwrap();
        [first, second]
            .map(|id| expression.evaluate(&InstanceLoad::of(&world.state, world.state.instance(id).unwrap())))
    };
    assert_eq!(holds(format!("in [{region}a, {region}c]")), [true, false]);
    assert_eq!(holds(format!("!= {region}a")), [false, true]);
    assert_eq!(holds("== rack1".to_owned()), [false, true]);
}

#[test]
fn a_group_launches_in_the_zones_that_its_zone_letters_map_to() {
    let mut world = World::new();
    let region = world.state.scope().region.clone();
    let zones = |world: &World, offered: &[&str]| {
        let shapes =
            vec![Shape { zones: offered.iter().map(ToString::to_string).collect(), ..Shape::default() }];
        let drivers =
            Drivers::from_iter([("kvm".to_owned(), Arc::new(Driver { shapes, ..Driver::default() }))]);
        let zones = ['a', 'b', 'c'].map(|letter| format!("{region}{letter}")).to_vec();
        machine_zones(&Group { driver: "kvm".to_owned(), zones, ..Group::default() }, &world.state, &drivers)
            .join(" ")
    };
    assert_eq!(zones(&world, &[]), format!("{region}a {region}b {region}c"));
    assert_eq!(zones(&world, &["x"]), "x x x");
    host(&mut world, "rack5");
    new_vpc(&mut world);
    assert_eq!(zones(&world, &[]), "rack5 rack5 rack5");
    assert_eq!(zones(&world, &["rack1", "rack3", "rack5"]), "rack5 rack1 rack3");
    assert_eq!(zones(&world, &["x", "y"]), "x y x");
}

#[test]
fn a_subnet_has_egress_while_its_default_route_is_active() {
    let mut world = World::new();
    let vpc = new_vpc(&mut world);
    let id = new_subnet(&mut world, &vpc.id, 'a');
    let has_way_out = |world: &World| view::subnet(&world.state, &id).unwrap().has_egress;
    let gateway = call(&mut world, gateway::create_internet, &Default::default()).id;
    let pair =
        pb::AttachInternetGatewayRequest { internet_gateway_id: text(&gateway), vpc_id: text(&vpc.id) };
    call(&mut world, gateway::attach, &pair);
    for (destination, expected) in [("192.0.2.0/24", false), ("0.0.0.0/0", true)] {
        let route = pb::CreateRouteRequest {
            route_table_id: text(&vpc.spec.main_table.target),
            destination_cidr_block: text(destination),
            gateway_id: text(&gateway),
            ..Default::default()
        };
        call(&mut world, route::create, &route);
        assert_eq!(has_way_out(&world), expected, "{destination}");
    }
    call(&mut world, gateway::detach, &pair);
    assert!(!has_way_out(&world));
    assert!(view::subnet(&world.state, &berth_types::ec2::subnet::id("subnet", "a")).unwrap().has_egress);
}

#[test]
fn only_the_first_of_two_conflicting_requests_is_applied() {
    let mut world = World::new();
    let vpc = new_vpc(&mut world).id;
    let (request, other) = (subnet_request(&world, &vpc, 'a'), subnet_request(&world, &vpc, 'b'));
    let [first, overlapping, separate] =
        [&request, &request, &other].map(|it| decide(&mut world, subnet::create, it).1);
    let ((), deletion) = decide(&mut world, delete, &pb::DeleteVpcRequest { vpc_id: text(&vpc) });
    let before = world.state.clone();
    world.apply(first.clone());
    for late in [first, overlapping, deletion.clone()] {
        assert!(matches!(world.try_apply(late), Err(Rejection::Stale { .. })));
    }
    world.apply(separate.clone());

    world.state = before;
    world.apply(deletion);
    assert!(matches!(world.try_apply(separate), Err(Rejection::Stale { .. })));
    assert!(!world.state.vpcs().has_resources() && world.state.security_groups().next().is_none());
}

#[test]
fn rule_ids_match_those_of_earlier_releases() {
    let group = SecurityGroup { id: "sg-1".to_owned(), ..SecurityGroup::default() };
    let rule = Rule::new(Protocol::Tcp, Some((80, 80)), Peer::Addresses("10.0.0.0/8".parse().unwrap()));
    assert_eq!(group.rule_id(Direction::Ingress, &rule), "sgr-0885c526e81bc04d2");
}

#[test]
fn a_security_group_follows_the_entries_of_its_prefix_list() {
    let mut world = World::new();
    let entries = |cidr: &str| vec![pb::PrefixListEntryInput { cidr: text(cidr), description: None }];
    let request = pb::CreateManagedPrefixListRequest {
        prefix_list_name: text("office"),
        max_entries: Some(1),
        entries: entries("198.51.100.1/28"),
        ..Default::default()
    };
    let id = call(&mut world, prefix_list::create, &request).id;
    let ingress = vec![Rule::new(Protocol::Tcp, Some((443, 443)), Peer::PrefixList(id.clone()))];
    let group = SecurityGroup {
        id: "sg-1".into(),
        name: "office".into(),
        ingress,
        generation: 1,
        ..Default::default()
    };
    world.apply(Command::PutSecurityGroup(Box::new(group)));
    let admitted = |world: &World| {
        berth_state::elbv2::view::table::AllowedSources::new(&world.state, &["sg-1".into()])
            .sources(443, false)
            .unwrap()
    };
    assert_eq!(admitted(&world), ["198.51.100.0/28"]);
    let (add_entries, remove_entries) = (entries("203.0.113.0/24"), entries("198.51.100.0/28"));
    let request = pb::ModifyManagedPrefixListRequest {
        prefix_list_id: Some(id),
        add_entries,
        remove_entries,
        ..Default::default()
    };
    call(&mut world, prefix_list::modify, &request);
    assert_eq!(admitted(&world), ["203.0.113.0/24"]);
}
