//! Tests that load balancers in a second region use the installation's feature level.

use berth_state::command::{Command, Rejection, Reply};
use berth_state::state::shared::SHARED_LEVEL;
use berth_types::core::id::Region;

use super::*;

/// Validates two concurrent requests that add the same port to different load balancers of a region, then applies both.
/// Returns the reply to the second.
fn race_for_a_port(level: u32, region: Option<&Region>) -> Reply {
    let mut world = World::new();
    world.apply(Command::RaiseLevel(level));
    for name in ["a", "b"] {
        let view = world.state.in_region(region);
        let (_, create) = validate::create_balancer(&balancer(name), &view, &mut world.admission()).unwrap();
        world.apply(view.addressed(create.unwrap()));
    }
    let view = world.state.in_region(region);
    let listen = |balancer: &berth_types::elbv2::LoadBalancer| {
        let response = pb::FixedResponseConfig { status_code: Some("200".into()), ..Default::default() };
        let action = pb::Action {
            r#type: Some("fixed-response".into()),
            fixed_response_config: Some(response),
            ..Default::default()
        };
        let request = pb::CreateListenerRequest {
            load_balancer_arn: Some(balancer.arn(view.scope())),
            protocol: Some("HTTP".into()),
            port: Some(80),
            default_actions: vec![action],
            ..Default::default()
        };
        let (_, create) = validate::listener::create(&request, &view, &mut world.admission()).unwrap();
        view.addressed(create.unwrap())
    };
    let mut commands: Vec<Command> = view.elb().balancers().map(listen).collect();
    world.apply(commands.remove(0));
    world.try_apply(commands.remove(0))
}

#[test]
fn concurrent_requests_cannot_take_the_same_port_in_any_region() {
    let europe = Region::new("eu-west-1");
    for region in [None, Some(&europe)] {
        assert!(matches!(race_for_a_port(SHARED_LEVEL, region), Err(Rejection::Stale { .. })), "{region:?}");
    }
}

#[test]
fn log_entries_of_earlier_feature_levels_keep_their_effect() {
    assert!(race_for_a_port(SHARED_LEVEL - 1, None).is_err());
    assert_eq!(race_for_a_port(SHARED_LEVEL - 1, Some(&Region::new("eu-west-1"))), Ok(Outcome::Applied));
}
