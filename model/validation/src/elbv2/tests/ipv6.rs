//! Tests of dual-stack load balancers: their level, their virtual IPs and their listeners.

use berth_types::elbv2::ipv6::LEVEL;

use super::*;

fn pool(blocks: &str) -> Result<Pool, String> {
    Pool::parse(&blocks.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
}

fn upgraded(blocks: &str) -> World {
    let mut world = World::new();
    world.apply(berth_state::command::Command::RaiseLevel(LEVEL));
    world.pool = pool(blocks).unwrap();
    create_web_balancer(&mut world);
    world
}

fn set_type(world: &mut World, name: &str, kind: &str) -> String {
    let load_balancer_arn = listener(world, name, "").load_balancer_arn;
    let request = pb::SetIpAddressTypeRequest { load_balancer_arn, ip_address_type: Some(kind.into()) };
    let mut admission = world.admission();
    let result = validate::address_type::set(&request, &world.state, &mut admission);
    verdict(result.map(|(_, command)| command.map(|command| world.apply(command))))
}

/// Returns the address of each listener, followed by `!` if it serves only private addresses.
fn addresses(world: &World) -> Vec<String> {
    let all = table(&world.state).listeners.into_iter();
    all.map(|it| format!("{}{}", it.address, if it.is_internal { "!" } else { "" })).collect()
}

#[test]
fn dualstack_waits_for_all_controllers() {
    let mut world = World::new();
    create_web_balancer(&mut world);
    assert!(
        set_type(&mut world, "web", "dualstack").contains("The IP address type dualstack can be used once")
    );
}

#[test]
fn each_family_has_its_own_listener() {
    let mut world = upgraded("");
    for (kind, expected) in [("dualstack", ",::"), ("dualstack-without-public-ipv4", "!,::"), ("ipv4", "")] {
        assert_eq!(set_type(&mut world, "web", kind), "ok");
        assert_eq!(addresses(&world).join(","), expected);
    }
}

#[test]
fn a_virtual_ipv6_address_is_allocated_published_and_released() {
    let mut world = upgraded("10.0.0.8/30 fd00::/127");
    commit(&mut world, |state, admission| validate::create_balancer(&balancer("other"), state, admission));
    for _ in 0..2 {
        assert_eq!(set_type(&mut world, "web", "dualstack"), "ok");
        assert_eq!(addresses(&world), ["10.0.0.8", "fd00::1"]);
    }
    let name = Names::default().with_balancers(&world.state, "test").snapshot().balancers.pop().unwrap();
    assert!(name.ttls_s.contains_key("AAAA") && name.instances[0].address_v6 == "fd00::1", "{name:?}");
    assert!(set_type(&mut world, "other", "dualstack").contains("All virtual IPv6 addresses are in use"));
    assert_eq!([set_type(&mut world, "web", "ipv4"), set_type(&mut world, "other", "dualstack")], ["ok"; 2]);
}

#[test]
fn a_load_balancer_with_a_virtual_ip_stays_off_the_hosts_ipv6_addresses() {
    let mut world = upgraded("10.0.0.8/30");
    assert_eq!(set_type(&mut world, "web", "dualstack"), "ok");
    assert_eq!(addresses(&world), ["10.0.0.8"]);
}

#[test]
fn a_pool_needs_ipv4_beside_unicast_ipv6() {
    for wrong in ["fd00::1", "10.0.0.1 fe80::1", "10.0.0.1 ::/0", "10.0.0.1 fd00::/129"] {
        assert!(pool(wrong).is_err(), "{wrong}");
    }
}
