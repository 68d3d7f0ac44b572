//! Creates the load balancers of published ports on both address families, where the controllers allow it.

use berth_proto::elb::v2::{CreateLoadBalancerRequest, LoadBalancer};

use crate::context::Session;
use crate::failure::Failure;

pub(crate) const DUALSTACK: &str = "dualstack";

/// Creates a dual-stack load balancer. Falls back to IPv4 for older controllers, and for a load balancer that an
/// earlier release has created.
pub(crate) async fn create(
    session: &Session,
    mut request: CreateLoadBalancerRequest,
) -> Result<LoadBalancer, Failure> {
    let both = CreateLoadBalancerRequest { ip_address_type: Some(DUALSTACK.to_owned()), ..request.clone() };
    request.host_addresses.retain(|address| !address.contains(':'));
    let has_ipv4 = request.host_addresses.is_empty() == both.host_addresses.is_empty();
    let made = match session.client.call(both).await {
        Err(failure)
            if has_ipv4
                && (is_unavailable(&failure) || failure.message.contains("(DuplicateLoadBalancerName")) =>
        {
            session.client.call(request).await
        }
        made => made,
    };
    Ok(made?.load_balancers.pop().unwrap_or_default())
}

/// Returns whether the controllers have rejected the address type. Older ones have no exception of its own for that.
pub(crate) fn is_unavailable(failure: &Failure) -> bool {
    failure.message.contains("The IP address type dualstack")
}
