//! A gateway's load balancer. It is created with the gateway's first service, and is updated when the gateway's
//! configuration changes.

use berth_proto::acm::v1 as acm;
use berth_proto::ecs::v1 as pb;
use berth_proto::elb::v2 as elb;
use berth_state::command::Command;
use berth_state::servicediscovery::view::connect::TEST_HEADER;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::ecs::gateway::{Command as Change, Gateway, Route};
use berth_types::elbv2::attribute::{
    ACCESS_LOG_GROUP, ACCESS_LOG_PREFIX, ACCESS_LOGS, DELETION_PROTECTION, DESYNC,
};
use berth_types::elbv2::{Listener, LoadBalancer, ipv6, is_secure};

use super::next_generation;
use super::route::{header_is, host_is, label};
use crate::draft::Draft;
use crate::elbv2::{create_balancer, listener, modify_balancer_attributes, put, rule, set_security_groups};
use crate::{Admission, acm as certificates};

/// The maximum number of characters of a gateway's name that are used to name the load balancer created for it.
const MAX_LABEL_LENGTH: usize = 14;
/// The plain HTTP port, on which an HTTPS gateway redirects clients to HTTPS.
const PLAIN_PORT: i32 = 80;

/// The listener of a gateway.
pub(super) struct GatewayListener {
    /// The listener's ARN.
    pub(super) listener: String,
    port: u16,
    is_secure: bool,
}

/// Returns the regional subdomain of `domain` that holds the host names of services behind gateways (managed load
/// balancers).
pub(super) fn domain(view: &State, domain: &str) -> String {
    format!("ecs.{}.{domain}", view.scope().region)
}

/// Returns the HTTP header that marks a request as test traffic.
pub(super) fn test_header(given: &pb::DescribeGatewayAlbConfiguration) -> pb::GatewayTestTrafficHeader {
    let header = given.test_traffic_rules.as_ref().and_then(|rules| rules.header.clone());
    header.unwrap_or_else(|| pb::GatewayTestTrafficHeader {
        name: Some(TEST_HEADER.to_owned()),
        values: vec!["*".to_owned()],
    })
}

/// Returns whether a certificate for the gateways' domain exists or can be issued.
pub(super) fn has_certificate(view: &State, admission: &Admission) -> bool {
    let host = format!("any.{}", domain(view, &admission.domain));
    certificates::settings::is_enabled_for_gateways(admission)
        || certificate_for(&host, view, admission).is_some()
}

/// Returns the ARN of an issued, unexpired certificate that covers `host`. A wildcard matches exactly one DNS label.
fn certificate_for(host: &str, view: &State, admission: &Admission) -> Option<String> {
    let found =
        view.certificates().find(|it| it.is_issued() && !it.has_expired(admission.now) && it.covers(host));
    found.map(|known| berth_types::acm::arn(&known.id, view.scope()))
}

/// Ensures that the gateway (a managed load balancer) has a listener and, for HTTPS, a certificate for `host`. Returns
/// the listener, and the certificate's ARN if it was newly requested for this host.
pub(super) fn ensure_listener(
    gateway: &Gateway,
    host: &str,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(GatewayListener, Option<String>), ApiError> {
    let (certificate, requested) = match (gateway.is_secure(), certificate_for(host, draft.view(), admission))
    {
        (false, _) => (None, None),
        (true, Some(known)) => (Some(known), None),
        (true, None) if certificates::settings::is_enabled_for_gateways(admission) => {
            let request = acm::RequestCertificateRequest {
                domain_name: Some(host.to_owned()),
                validation_method: Some("HTTP".to_owned()),
                ..acm::RequestCertificateRequest::default()
            };
            let id = berth_types::core::arn::uuid(admission.ids.number());
            let arn = draft.decide(&request, admission, |request, view, admission| {
                certificates::request(request, &id, view, admission)
            })?;
            (Some(arn.clone()), Some(arn))
        }
        (true, None) => {
            return Err(ApiError::invalid(format!(
                "The gateway {} uses HTTPS, but there is no certificate for {host}: import one for *.{}, or \
                 set --traffic-domain and run `berth acme enable`.",
                gateway.name,
                domain(draft.view(), &admission.domain)
            )));
        }
    };
    // Temporarily remove the pool of virtual IPs, so that the load balancer is not assigned one. It needs none, because
    // services' host names resolve to the hosts that run a proxy.
    let pool = std::mem::take(&mut admission.pool);
    let opened = listen(gateway, certificate, draft, admission);
    admission.pool = pool;
    Ok((opened?, requested))
}

fn listen(
    gateway: &Gateway,
    certificate: Option<String>,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<GatewayListener, ApiError> {
    let view = draft.view();
    let known = gateway.balancer.as_deref().and_then(|arn| view.elb().balancer(arn, view.scope()));
    let balancer = match known {
        Some(known) => known.clone(),
        None => create(gateway, draft, admission)?,
    };
    let port = gateway.alb_configuration().port();
    let is_its = |listener: &&Listener| i32::from(listener.port) == port;
    let balancer = match (balancer.listeners.iter().find(is_its), certificate) {
        (None, certificate) => {
            let actions = [not_found_action()];
            let next = listener::with_new_listener(
                &balancer,
                port,
                certificate.as_deref(),
                &actions,
                draft.view(),
                admission,
            )?;
            draft.add(put(next.clone()))?;
            if certificate.is_some() && port != PLAIN_PORT {
                redirect(&next, port, draft, admission)?;
            }
            next
        }
        (Some(known), Some(arn)) if !known.certificates().any(|has| has == arn) => {
            let next = listener::changed(&balancer, known.id, |listener| listener.certificates.push(arn));
            draft.add(crate::elbv2::put(next.clone()))?;
            next
        }
        (Some(_), _) => balancer,
    };
    let found = balancer
        .listeners
        .iter()
        .find(is_its)
        .ok_or_else(|| ApiError::invalid("The gateway has no listener."))?;
    Ok(GatewayListener {
        listener: balancer.listener_arn(found, draft.view().scope()),
        port: found.port,
        is_secure: is_secure(found.spec.protocol()),
    })
}

/// Adds a listener on port 80 that redirects HTTP to HTTPS. The CA also sends its ACME challenges to that port. If the
/// port is already in use, nothing is added, because the existing listener serves the challenges too.
fn redirect(
    balancer: &LoadBalancer,
    port: i32,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    let action = elb::Action {
        r#type: Some("redirect".to_owned()),
        redirect_config: Some(elb::RedirectConfig {
            protocol: Some("HTTPS".to_owned()),
            port: Some(port.to_string()),
            status_code: Some("HTTP_301".to_owned()),
            ..elb::RedirectConfig::default()
        }),
        ..elb::Action::default()
    };
    match listener::with_new_listener(balancer, PLAIN_PORT, None, &[action], draft.view(), admission) {
        Ok(next) => draft.add(crate::elbv2::put(next)),
        Err(_taken) => Ok(()),
    }
}

/// Returns the listener's default action: a 404 response for host names that belong to no service.
pub(crate) fn not_found_action() -> elb::Action {
    elb::Action {
        r#type: Some("fixed-response".to_owned()),
        fixed_response_config: Some(elb::FixedResponseConfig {
            status_code: Some("404".to_owned()),
            content_type: Some("text/plain".to_owned()),
            message_body: Some("No service has this name.\n".to_owned()),
        }),
        ..elb::Action::default()
    }
}

fn create(gateway: &Gateway, draft: &mut Draft, admission: &mut Admission) -> Result<LoadBalancer, ApiError> {
    let own = gateway.alb_configuration();
    let network = own.network_configuration.clone().unwrap_or_default();
    let is_internal = own.scheme() == pb::GatewayElbScheme::Internal;
    let with_tags = gateway.spec.propagate_tags() == pb::PropagateGatewayTags::Gateway;
    let tag = |tag: &pb::Tag| elb::Tag { key: tag.key.clone(), value: tag.value.clone() };
    let label = label(&gateway.name, MAX_LABEL_LENGTH);
    let address_type = match network.ip_address_type() {
        pb::GatewayElbIpAddressType::Dualstack => ipv6::DUALSTACK,
        pb::GatewayElbIpAddressType::DualstackWithoutPublicIpv4 => ipv6::WITHOUT_PUBLIC_IPV4,
        pb::GatewayElbIpAddressType::Ipv4 | pb::GatewayElbIpAddressType::Unspecified => ipv6::IPV4,
    };
    let request = elb::CreateLoadBalancerRequest {
        ip_address_type: Some(address_type.to_owned()),
        name: Some(format!("ecs-gw-{label}-{:08x}", admission.ids.short() & 0xffff_ffff)),
        subnets: network.subnets,
        security_groups: network.inbound_security_group.into_iter().collect(),
        scheme: Some(if is_internal { "internal" } else { "internet-facing" }.to_owned()),
        tags: gateway.spec.tags.iter().filter(|_| with_tags).map(tag).collect(),
        ..elb::CreateLoadBalancerRequest::default()
    };
    let name = draft.decide(&request, admission, create_balancer)?;
    let view = draft.view();
    let arn = view.elb().balancers().find(|known| known.name == name).map(|known| known.arn(view.scope()));
    let arn = arn.unwrap_or_default();
    configure(&arn, &gateway.spec, draft, admission)?;
    let gateway = draft.view().gateways().gateway(&gateway.name).unwrap_or(gateway);
    let next = Gateway { balancer: Some(arn.clone()), ..next_generation(gateway) };
    draft.add(Command::Gateway(Change::Put(Box::new(next))))?;
    let view = draft.view();
    let made = view.elb().balancer(&arn, view.scope()).cloned();
    made.ok_or_else(|| ApiError::invalid("The gateway's load balancer no longer exists."))
}

/// Applies the deletion protection, access log and desync mitigation settings of an ECS gateway to the load balancer
/// that implements it.
pub(super) fn configure(
    arn: &str,
    spec: &pb::Gateway,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    let own = spec.configuration.as_ref().and_then(|own| own.host_shared_alb.clone()).unwrap_or_default();
    let logs = own.access_logs.as_ref().and_then(|logs| logs.destination.as_ref()?.s3.clone());
    let mut attributes = vec![
        (DELETION_PROTECTION, spec.deletion_protection().to_string()),
        (ACCESS_LOGS, logs.is_some().to_string()),
    ];
    if let Some(logs) = &logs {
        attributes.push((ACCESS_LOG_GROUP, logs.bucket().to_owned()));
        attributes.push((ACCESS_LOG_PREFIX, logs.prefix().to_owned()));
    }
    if own.http_desync.is_some() {
        let mode = match own.http_desync() {
            pb::GatewayAlbDesyncMitigationMode::Monitor => "monitor",
            pb::GatewayAlbDesyncMitigationMode::Strictest => "strictest",
            pb::GatewayAlbDesyncMitigationMode::Defensive
            | pb::GatewayAlbDesyncMitigationMode::Unspecified => "defensive",
        };
        attributes.push((DESYNC, mode.to_owned()));
    }
    let attribute =
        |(key, value): (&str, String)| elb::Attribute { key: Some(key.to_owned()), value: Some(value) };
    let request = elb::ModifyLoadBalancerAttributesRequest {
        load_balancer_arn: Some(arn.to_owned()),
        attributes: attributes.into_iter().map(attribute).collect(),
    };
    draft.accept(&request, admission, modify_balancer_attributes).map(drop)
}

/// Updates a gateway's load balancer and test traffic rules after the gateway changes from `known` to `next`.
pub(super) fn change(
    known: &Gateway,
    next: &Gateway,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    let Some(arn) = &next.balancer else { return Ok(()) };
    configure(arn, &next.spec, draft, admission)?;
    let (before, after) = (known.alb_configuration(), next.alb_configuration());
    if before.network_configuration != after.network_configuration {
        let group =
            after.network_configuration.as_ref().and_then(|network| network.inbound_security_group.clone());
        let request = elb::SetSecurityGroupsRequest {
            load_balancer_arn: Some(arn.clone()),
            security_groups: group.into_iter().filter(|group| !group.is_empty()).collect(),
            ..elb::SetSecurityGroupsRequest::default()
        };
        draft.accept(&request, admission, |request, view, _| set_security_groups(request, view))?;
    }
    let (before, after) = (test_header(&before), test_header(&after));
    if before == after {
        return Ok(());
    }
    let routes = draft.view().gateways().routes().filter(|(_, route)| route.gateway == next.name);
    let routes: Vec<Route> = routes.map(|(_, route)| route.clone()).collect();
    for route in routes {
        let request = elb::ModifyRuleRequest {
            rule_arn: Some(route.rules()[1].to_owned()),
            conditions: vec![header_is(&after), host_is(&route.host)],
            ..elb::ModifyRuleRequest::default()
        };
        draft.accept(&request, admission, |request, view, _| rule::modify(request, view))?;
    }
    Ok(())
}

// === impl GatewayListener ===

impl GatewayListener {
    /// Returns the URL at which clients reach `host` through this listener.
    pub(super) fn url(&self, host: &str) -> String {
        match (self.is_secure, self.port) {
            (true, 443) => format!("https://{host}"),
            (false, 80) => format!("http://{host}"),
            (true, port) => format!("https://{host}:{port}"),
            (false, port) => format!("http://{host}:{port}"),
        }
    }

    /// Returns the first of two consecutive unused rule priorities on the listener.
    pub(super) fn free_priority(&self, view: &State) -> i32 {
        let found = view.elb().listener(&self.listener, view.scope());
        let taken: Vec<u32> =
            found.map(|(_, listener)| listener.rules.keys().copied().collect()).unwrap_or_default();
        let free = (1..).step_by(2).find(|first| !taken.contains(first) && !taken.contains(&(first + 1)));
        free.and_then(|first: u32| i32::try_from(first).ok()).unwrap_or(1)
    }
}
