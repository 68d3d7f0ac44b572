//! Changes the address families of published ports in place, so that their rules and security groups stay.

use berth_proto::elb::v2 as elb;
use tonic::Status;

use super::super::steps::{Steps, is};
use super::{Balancer, Ports};

pub(super) const IPV4: &str = "ipv4";
pub(super) const DUALSTACK: &str = "dualstack";

/// Creates a dual-stack load balancer. Falls back to IPv4 at a low feature level, and for a load balancer that an
/// earlier release has created.
pub(super) async fn create(
    steps: &Steps,
    mut request: elb::CreateLoadBalancerRequest,
) -> Result<elb::LoadBalancer, Status> {
    let both =
        elb::CreateLoadBalancerRequest { ip_address_type: Some(DUALSTACK.to_owned()), ..request.clone() };
    request.host_addresses.retain(|address| !address.contains(':'));
    let has_ipv4 = request.host_addresses.is_empty() == both.host_addresses.is_empty();
    let made = match steps.call(both).await {
        Err(failure)
            if has_ipv4 && (is_unavailable(&failure) || is(&failure, "DuplicateLoadBalancerName")) =>
        {
            steps.call(request).await
        }
        made => made,
    };
    Ok(made?.load_balancers.pop().unwrap_or_default())
}

/// Returns whether the address type was rejected, which has no exception of its own.
fn is_unavailable(failure: &Status) -> bool {
    berth_validation::elbv2::address_type::refuses_dualstack(failure.message())
}

/// Returns the tag that records which type a file has asked for. It tells a restriction that the file can lift again
/// from one by an operator or an earlier release.
pub(super) fn tag(kind: &str) -> elb::Tag {
    elb::Tag { key: Some("berth:ip-address-type".to_owned()), value: Some(kind.to_owned()) }
}

// === impl Ports ===

impl Ports<'_> {
    /// Returns the IP address type that a load balancer must change to, if any.
    pub(super) fn new_address_type(&self, balancer: &Balancer) -> Option<&'static str> {
        let (_, port) =
            self.desired.iter().find(|(name, _)| name == balancer.message.load_balancer_name())?;
        match (port.ip_address_type.as_str(), balancer.message.ip_address_type().starts_with(DUALSTACK)) {
            (IPV4, true) => Some(IPV4),
            (DUALSTACK, false) => Some(DUALSTACK),
            ("", false) if balancer.tags.contains(&tag(IPV4)) => Some(DUALSTACK),
            _ => None,
        }
    }

    pub(super) async fn set_address_types(&self, steps: &Steps) -> Result<(), Status> {
        for balancer in self.balancers.iter().filter(|balancer| self.keeps(balancer)) {
            let Some(kind) = self.new_address_type(balancer) else { continue };
            let arn = balancer.message.load_balancer_arn().to_owned();
            let request = elb::SetIpAddressTypeRequest {
                load_balancer_arn: Some(arn.clone()),
                ip_address_type: Some(kind.to_owned()),
            };
            match steps.call(request).await {
                Err(failure) if is_unavailable(&failure) => continue,
                result => result?,
            };
            steps.call(elb::AddTagsRequest { resource_arns: vec![arn], tags: vec![tag(kind)] }).await?;
        }
        Ok(())
    }
}
