//! The placement strategies that apply to a service, and whether they allow rebalancing.

use std::sync::LazyLock;

use berth_types::ecs::attribute::{AVAILABILITY_ZONE, Expression};
use berth_types::ecs::limits::STRATEGIES;
use berth_types::ecs::placement::{Constraint, SpreadField, Strategy};
use berth_types::ecs::service::Service;

use crate::ec2::view::subnet;

/// Returns the effective strategies: the given ones, or ECS's default for services if there are none.
pub fn effective_strategies(strategy: &[Strategy]) -> &[Strategy] {
    static DEFAULT: LazyLock<[Strategy; 2]> = LazyLock::new(|| {
        [
            Strategy::Spread(SpreadField::Attribute(AVAILABILITY_ZONE.to_owned())),
            Strategy::Spread(SpreadField::Instance),
        ]
    });
    match strategy {
        [] => &*DEFAULT,
        given => &given[..given.len().min(STRATEGIES)],
    }
}

/// Returns whether the strategies put keeping replicas apart before everything else.
pub fn spreads(strategy: &[Strategy]) -> bool {
    matches!(effective_strategies(strategy).first(), Some(Strategy::Spread(_)))
}

/// Returns the reason why a service's settings rule out rebalancing, if they do. Source: ECS developer guide,
/// "Availability Zone rebalancing".
pub fn ineligibility_reason(service: &Service) -> Option<&'static str> {
    if service.is_daemon() {
        return Some("it is a DAEMON service");
    }
    if service.bounds.maximum_percent <= 100 {
        return Some("its maximumPercent is not above 100");
    }
    if !spreads(&service.placement.strategy) {
        return Some("its first placement strategy is not spread");
    }
    let by_zone = |constraint: &Constraint| match constraint {
        Constraint::DistinctInstance | Constraint::InSubnets(_) => false,
        Constraint::MemberOf(text) => {
            Expression::parse(text).is_ok_and(|expression| expression.mentions(AVAILABILITY_ZONE))
        }
    };
    // Ignore the constraint derived from the service's subnets: it restricts zones too, but tasks should still be
    // balanced across those zones.
    let of_subnets = subnet::constraint(service.spec.network_configuration.as_ref());
    let mut given = service.placement.constraints.iter().filter(|one| Some(*one) != of_subnets.as_ref());
    given.any(by_zone).then_some("a placement constraint restricts its zones")
}
