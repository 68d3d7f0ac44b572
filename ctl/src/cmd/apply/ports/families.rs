//! Changes the address families of published ports in place, so that their rules and security groups stay.

use berth_proto::elb::v2 as elb;

use super::{Balancer, Families, Ports};
use crate::cmd::load_balancer::dualstack::{DUALSTACK, is_unavailable};
use crate::context::Session;
use crate::failure::Failure;

pub(super) const IPV4: &str = "ipv4";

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
        match (port.families, balancer.message.ip_address_type().starts_with(DUALSTACK)) {
            (Families::Ipv4, true) => Some(IPV4),
            (Families::Both, false) => Some(DUALSTACK),
            (Families::Unspecified, false) if balancer.tags.contains(&tag(IPV4)) => Some(DUALSTACK),
            _ => None,
        }
    }

    pub(super) async fn set_address_types(&self, session: &Session) -> Result<(), Failure> {
        for balancer in self.balancers.iter().filter(|balancer| self.keeps(balancer)) {
            let Some(kind) = self.new_address_type(balancer) else { continue };
            let arn = balancer.message.load_balancer_arn().to_owned();
            let request = elb::SetIpAddressTypeRequest {
                load_balancer_arn: Some(arn.clone()),
                ip_address_type: Some(kind.to_owned()),
            };
            match session.client.call(request).await {
                Err(failure) if is_unavailable(&failure) => continue,
                result => result?,
            };
            session
                .client
                .call(elb::AddTagsRequest { resource_arns: vec![arn], tags: vec![tag(kind)] })
                .await?;
        }
        Ok(())
    }
}
