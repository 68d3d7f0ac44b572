//! Validates the IP address type of a load balancer, and allocates its virtual IPv6 address.
//!
//! Unlike on AWS, the subnets need no IPv6 block, because a load balancer listens in the hosts' network.

use core::net::{IpAddr, Ipv6Addr};

use berth_proto::elb::v2 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::wire::Wire;
use berth_types::elbv2::LoadBalancer;
use berth_types::elbv2::address::Audience;
use berth_types::elbv2::ipv6::{DUALSTACK, IPV4, LEVEL, WITHOUT_PUBLIC_IPV4};

use super::{balancer, check_choice, next_generation, put};
use crate::{Admission, MaybeAccepted, required_text};

/// The start of the errors that refuse an address type.
const REFUSED: &str = "The IP address type ";

/// Returns whether an error refuses a dual-stack address type. That has no exception of its own, so only the message tells.
pub fn refuses_dualstack(message: &str) -> bool {
    message.contains(&format!("{REFUSED}{DUALSTACK}"))
}

/// Validates SetIpAddressType, and returns the new type.
pub fn set(
    request: &pb::SetIpAddressTypeRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let known = balancer(request.load_balancer_arn(), view)?;
    let kind = required_text("IpAddressType", request.ip_address_type.as_deref())?;
    let next = change(known, (kind, ""), view, admission)?;
    Ok((kind.to_owned(), (next != *known).then(|| put(next_generation(&next)))))
}

/// Like [`with_type`], for an existing load balancer.
pub(super) fn change(
    known: &LoadBalancer,
    given: (&str, &str),
    view: &State,
    admission: &Admission,
) -> Result<LoadBalancer, ApiError> {
    let spec = Wire::new(with_type(known.spec.to_owned_message(), given, admission)?);
    let mut next = LoadBalancer { spec, ..known.clone() };
    next.address_v6 = virtual_ip(&next, view, admission)?;
    check_groups(&next, view)?;
    if next.listeners.iter().any(|listener| !listener.rules.is_empty()) {
        check_allows_rules(&next)?;
    }
    Ok(next)
}

/// Applies a request's `IpAddressType` and `EnablePrefixForIpv6SourceNat`. An empty value changes nothing.
pub(super) fn with_type(
    mut spec: pb::LoadBalancer,
    (kind, source_nat): (&str, &str),
    admission: &Admission,
) -> Result<pb::LoadBalancer, ApiError> {
    check_choice("IP address type", kind, &[IPV4, DUALSTACK, WITHOUT_PUBLIC_IPV4], &[])?;
    check_choice("EnablePrefixForIpv6SourceNat value", source_nat, &["on", "off"], &[])?;
    if kind.starts_with(DUALSTACK) && admission.installation.level() < LEVEL {
        return Err(refuse(format!("{REFUSED}{kind} can be used once all controllers are upgraded")));
    }
    if kind == WITHOUT_PUBLIC_IPV4 && spec.r#type() == "network" {
        return Err(refuse(format!("{REFUSED}{kind} is only for Application Load Balancers")));
    }
    if !kind.is_empty() {
        spec.ip_address_type = Some(kind.to_owned());
    }
    if !source_nat.is_empty() {
        spec.enable_prefix_for_ipv6_source_nat = (source_nat == "on").then(|| source_nat.to_owned());
    }
    if spec.ip_address_type() == IPV4 && spec.host_addresses.iter().any(|it| it.contains(':')) {
        return Err(refuse("IPv6 addresses in HostAddresses need the IP address type dualstack"));
    }
    Ok(spec)
}

/// Returns the virtual IPv6 address that a load balancer should have. If the pool has none for its scheme, it serves
/// only IPv4, as it does on hosts without IPv6.
pub(super) fn virtual_ip(
    balancer: &LoadBalancer,
    view: &State,
    admission: &Admission,
) -> Result<Option<Ipv6Addr>, ApiError> {
    if !balancer.is_dualstack() || balancer.address.is_none_or(|address| address.is_loopback()) {
        return Ok(None);
    }
    let audience = if balancer.spec.scheme() == "internal" { Audience::Internal } else { Audience::All };
    let mut all = admission.pool.ipv6_addresses(audience).peekable();
    if balancer.address_v6.is_some() || all.peek().is_none() {
        return Ok(balancer.address_v6);
    }
    let free = all.find(|address| view.elb().balancers().all(|other| other.address_v6 != Some(*address)));
    free.map(Some).ok_or_else(|| {
        refuse("All virtual IPv6 addresses are in use: add addresses with --traffic-addresses on the controllers")
    })
}

/// Source: ELB user guide, "Target groups for your Application Load Balancers", IP address type.
pub(super) fn check_groups(balancer: &LoadBalancer, view: &State) -> Result<(), ApiError> {
    let mut groups = balancer.groups().filter_map(|arn| view.elb().group(arn, view.scope()));
    match groups.find(|group| group.is_ipv6() && !balancer.is_dualstack()) {
        Some(group) => {
            Err(refuse(format!("The IPv6 target group '{}' needs a dualstack load balancer", group.name)))
        }
        None => Ok(()),
    }
}

/// Source: ELB API, `CreateRule`.
pub(super) fn check_allows_rules(balancer: &LoadBalancer) -> Result<(), ApiError> {
    if balancer.is_network() && !balancer.is_dualstack() {
        return Err(refuse(
            "A Network Load Balancer with listener rules needs the IP address type dualstack",
        ));
    }
    Ok(())
}

/// Returns whether an address can identify one host, without naming a network interface.
pub(super) fn is_host_address(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(it) => it.is_link_local(),
        IpAddr::V6(it) => it.is_unicast_link_local() || it.is_multicast() || it.to_ipv4_mapped().is_some(),
    };
    !is_special && !address.is_unspecified()
}

fn refuse(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::InvalidConfigurationRequest, text)
}
