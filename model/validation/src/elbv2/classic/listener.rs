//! Validates the requests for the listeners of a Classic Load Balancer.

use berth_proto::classic::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::elbv2::is_http;
use berth_types::elbv2::limits::LISTENERS_PER_BALANCER;

use super::super::listener::{check_certificate, port};
use super::super::{check_choice, too_many};
use super::derive::Edit;
use super::find;
use crate::{Accepted, Admission};

const PROTOCOLS: [&str; 4] = ["HTTP", "HTTPS", "TCP", "SSL"];

/// Validates CreateLoadBalancerListeners.
pub fn create(
    request: &pb::CreateLoadBalancerListenersRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut edit = Edit::of(find(request.load_balancer_name(), view)?);
    add(&mut edit.description.listener_descriptions, &request.listeners, view)?;
    Ok(((), edit.commit(view, admission)?))
}

/// Validates DeleteLoadBalancerListeners. Ports without a listener are ignored.
pub fn delete(
    request: &pb::DeleteLoadBalancerListenersRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut edit = Edit::of(find(request.load_balancer_name(), view)?);
    edit.description.listener_descriptions.retain(|one| !request.load_balancer_ports.contains(&port_of(one)));
    Ok(((), edit.commit(view, admission)?))
}

/// Validates SetLoadBalancerListenerSSLCertificate.
pub fn set_certificate(
    request: &pb::SetLoadBalancerListenerSslCertificateRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut edit = Edit::of(find(request.load_balancer_name(), view)?);
    let described = on_port(&mut edit.description, request.load_balancer_port())?;
    let given = pb::Listener {
        ssl_certificate_id: request.ssl_certificate_id.clone(),
        ..described.listener.clone().unwrap_or_default()
    };
    described.listener = Some(parse(&given, view)?);
    Ok(((), edit.commit(view, admission)?))
}

/// Adds listeners to `listeners`. A listener that already exists with the same settings is skipped, because Terraform
/// creates each listener twice.
pub(super) fn add(
    listeners: &mut Vec<pb::ListenerDescription>,
    given: &[pb::Listener],
    view: &State,
) -> Result<(), ApiError> {
    for given in given {
        let (number, listener) = (given.load_balancer_port(), Some(parse(given, view)?));
        match listeners.iter().find(|known| port_of(known) == number) {
            Some(known) if known.listener == listener => {}
            Some(_) => {
                let text = format!("A listener with other settings already exists on port {number}");
                return Err(ApiError::new(Exception::DuplicateListener, text));
            }
            None if listeners.len() >= LISTENERS_PER_BALANCER => {
                return Err(too_many(
                    Exception::TooManyListeners,
                    "listeners per load balancer",
                    LISTENERS_PER_BALANCER,
                ));
            }
            None => listeners.push(pb::ListenerDescription { listener, policy_names: Vec::new() }),
        }
    }
    Ok(())
}

/// Looks up a Classic Load Balancer's listener by its port.
pub(super) fn on_port(
    description: &mut pb::LoadBalancerDescription,
    number: i32,
) -> Result<&mut pb::ListenerDescription, ApiError> {
    let found = description.listener_descriptions.iter_mut().find(|one| port_of(one) == number);
    found.ok_or_else(|| {
        ApiError::new(Exception::ListenerNotFound, format!("There is no listener on port {number}"))
    })
}

fn port_of(described: &pb::ListenerDescription) -> i32 {
    described.listener.as_ref().map_or(0, pb::Listener::load_balancer_port)
}

/// Validates a Classic listener and normalises it as AWS does: both protocols are set, in upper case.
fn parse(given: &pb::Listener, view: &State) -> Result<pb::Listener, ApiError> {
    port(given.load_balancer_port)?;
    port(given.instance_port)?;
    let protocol = given.protocol().to_ascii_uppercase();
    if protocol.is_empty() {
        return Err(ApiError::invalid("A listener must have a protocol"));
    }
    check_choice("listener protocol", &protocol, &PROTOCOLS, &[])?;
    let behind = if is_http(&protocol) { ["HTTP", "HTTPS"] } else { ["TCP", "SSL"] };
    let instance_protocol = match given.instance_protocol() {
        "" => behind[0].to_owned(),
        other => other.to_ascii_uppercase(),
    };
    check_choice("instance protocol", &instance_protocol, &behind, &[])?;
    let certificate = given.ssl_certificate_id.clone().filter(|arn| !arn.is_empty());
    if certificate.is_some() != ["HTTPS", "SSL"].contains(&protocol.as_str()) {
        return Err(ApiError::invalid(
            "SSLCertificateId must be specified for HTTPS and SSL listeners, and only for them",
        ));
    }
    certificate.iter().try_for_each(|arn| check_certificate(arn, view))?;
    Ok(pb::Listener {
        protocol: Some(protocol),
        instance_protocol: Some(instance_protocol),
        ssl_certificate_id: certificate,
        load_balancer_port: given.load_balancer_port,
        instance_port: given.instance_port,
    })
}
