//! Validates the requests for the subnets, zones and security groups of a Classic Load Balancer.

use std::collections::BTreeSet;

use berth_proto::classic::v1 as pb;
use berth_proto::elb::v2 as elb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::wire::Wire;
use berth_types::elbv2::LoadBalancer;

use super::super::{next_generation, put, replace_security_groups, replace_subnets};
use super::derive::Edit;
use super::find;
use crate::{Accepted, Admission};

/// The maximum number of zones of a load balancer. A region has at most one zone for each letter of the alphabet.
const ZONES: usize = 26;
const ZONE_NAME_LENGTH: usize = 64;

/// Validates ApplySecurityGroupsToLoadBalancer, and returns the load balancer's new security groups.
pub fn set_security_groups(
    request: &pb::ApplySecurityGroupsToLoadBalancerRequest,
    view: &State,
) -> Accepted<Vec<String>> {
    let balancer = find(request.load_balancer_name(), view)?;
    let security_groups = request.security_groups.clone();
    replace_security_groups(
        balancer,
        &elb::SetSecurityGroupsRequest { security_groups, ..elb::SetSecurityGroupsRequest::default() },
        view,
    )
}

/// Validates AttachLoadBalancerToSubnets and DetachLoadBalancerFromSubnets, and returns the load balancer's new
/// subnets.
pub fn change_subnets(name: &str, add: &[String], remove: &[String], view: &State) -> Accepted<Vec<String>> {
    let balancer = find(name, view)?;
    let all: BTreeSet<String> = subnets(balancer).into_iter().chain(add.iter().cloned()).collect();
    let subnets: Vec<String> = all.into_iter().filter(|id| !remove.contains(id)).collect();
    let request = elb::SetSubnetsRequest { subnets: subnets.clone(), ..elb::SetSubnetsRequest::default() };
    if subnets.is_empty() {
        // An empty subnet list is allowed, because Terraform detaches the old subnets before it attaches the new ones.
        let mut next = next_generation(balancer);
        next.spec = Wire::new(elb::LoadBalancer {
            availability_zones: Vec::new(),
            ..balancer.spec.to_owned_message()
        });
        return Ok((subnets, put(next)));
    }
    replace_subnets(balancer, &request, view).map(|(_, command)| (subnets, command))
}

/// Validates EnableAvailabilityZonesForLoadBalancer and DisableAvailabilityZonesForLoadBalancer, and returns the load
/// balancer's new zones.
pub fn change_zones(
    name: &str,
    (add, remove): (&[String], &[String]),
    view: &State,
    admission: &mut Admission,
) -> Accepted<Vec<String>> {
    let mut edit = Edit::of(find(name, view)?);
    if !edit.balancer.spec.availability_zones.is_empty() {
        let text = "The load balancer has subnets: attach or detach subnets to change its zones";
        return Err(ApiError::new(Exception::InvalidConfigurationRequest, text));
    }
    let mut zones = with_zones(&edit.description.availability_zones, add)?;
    zones.retain(|zone| !remove.contains(zone));
    edit.description.availability_zones.clone_from(&zones);
    Ok((zones, edit.commit(view, admission)?))
}

/// Returns the sorted union of the zones in `known` and `add`. Zones have no effect, because every proxy serves every
/// load balancer.
pub(super) fn with_zones(known: &[String], add: &[String]) -> Result<Vec<String>, ApiError> {
    let zones: BTreeSet<&String> = known.iter().chain(add).collect();
    if zones.len() > ZONES || zones.iter().any(|zone| !(1..=ZONE_NAME_LENGTH).contains(&zone.len())) {
        return Err(ApiError::invalid(format!(
            "A load balancer can have at most {ZONES} zones, with names of 1 to {ZONE_NAME_LENGTH} characters"
        )));
    }
    Ok(zones.into_iter().cloned().collect())
}

pub(super) fn subnets(balancer: &LoadBalancer) -> Vec<String> {
    balancer.spec.availability_zones.iter().filter_map(|zone| zone.subnet_id.clone()).collect()
}

/// Returns a Classic Load Balancer's zones: those that were enabled by name, and those of its subnets.
pub(super) fn zones(balancer: &LoadBalancer) -> Vec<String> {
    let named = balancer.classic.iter().flat_map(|classic| &classic.description.availability_zones);
    let of_subnets = balancer.spec.availability_zones.iter().flat_map(|zone| &zone.zone_name);
    named.chain(of_subnets).collect::<BTreeSet<_>>().into_iter().cloned().collect()
}
