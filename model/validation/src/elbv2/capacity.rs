//! Validates capacity reservations. They are stored and have no effect, because proxies need no warming up.

use berth_proto::elb::v2 as pb;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::elbv2::LoadBalancer;

use super::{balancer, next_generation, put};
use crate::Accepted;

/// A load balancer's capacity reservation, if it has one.
pub type Reservation = Option<pb::MinimumLoadBalancerCapacity>;

/// Returns the result of DescribeCapacityReservation.
pub fn describe(
    request: &pb::DescribeCapacityReservationRequest,
    view: &State,
) -> Result<Reservation, ApiError> {
    balancer(request.load_balancer_arn(), view).map(reservation)
}

/// Validates ModifyCapacityReservation, and returns the new reservation.
pub fn modify(request: &pb::ModifyCapacityReservationRequest, view: &State) -> Accepted<Reservation> {
    let mut next = next_generation(balancer(request.load_balancer_arn(), view)?);
    next.capacity_units = match request.minimum_load_balancer_capacity.and_then(|it| it.capacity_units) {
        _ if request.reset_capacity_reservation() => None,
        Some(units @ 0..) => Some(units),
        _ => {
            return Err(ApiError::invalid(
                "Specify CapacityUnits of at least 0, or ResetCapacityReservation",
            ));
        }
    };
    Ok((reservation(&next), put(next)))
}

fn reservation(balancer: &LoadBalancer) -> Reservation {
    balancer.capacity_units.map(|units| pb::MinimumLoadBalancerCapacity { capacity_units: Some(units) })
}
