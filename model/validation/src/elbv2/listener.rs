//! Validates the requests for load balancer listeners, their attributes and their certificates.

use core::net::Ipv4Addr;
use std::time::Duration;

use berth_proto::elb::v2 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::wire::Wire;
use berth_types::elbv2::address::Audience;
use berth_types::elbv2::attribute::Attributes;
use berth_types::elbv2::limits::{CERTIFICATES_PER_LISTENER, LISTENERS_PER_BALANCER};
use berth_types::elbv2::{Listener, LoadBalancer, Settings, tls_policy};

use super::{balancer, check_choice, login, next_generation, paged, put, put_checked, tag, too_many};
use crate::{Accepted, Admission, ListResult, MaybeAccepted, unsupported};

/// On a single machine, a new load balancer whose listener port is taken is moved to a loopback virtual IP. This is how
/// long after its creation the move is allowed. Terraform creates the listeners of all load balancers in parallel, so
/// any of them may find its port taken.
const RELOCATION_WINDOW: Duration = Duration::from_secs(120);

/// Identifies a listener: the name of its load balancer, and the listener's id.
pub type ListenerKey = (String, u64);

/// Validates CreateListener. Repeating the request changes nothing.
pub fn create(
    request: &pb::CreateListenerRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<ListenerKey> {
    let arn = request.load_balancer_arn();
    let balancer = balancer(arn, view)?;
    let port = port(request.port)?;
    let spec = spec(
        pb::Listener {
            protocol: request.protocol.clone(),
            default_actions: request.default_actions.clone(),
            certificates: request.certificates.clone(),
            ssl_policy: request.ssl_policy.clone(),
            alpn_policy: request.alpn_policy.clone(),
            mutual_authentication: mutual_authentication(request.mutual_authentication.as_ref(), None, view)?,
            ..pb::Listener::default()
        },
        balancer,
        view,
    )?;
    let sealed_secret = login::secret(&request.default_actions, None)?;
    if let Some(known) = balancer.listeners.iter().find(|known| known.port == port) {
        if *known.spec == spec {
            return Ok(((balancer.name.clone(), known.id), None));
        }
        let text = format!("A listener already exists on this port for this load balancer '{arn}'");
        return Err(ApiError::new(Exception::DuplicateListener, text));
    }
    let address = address_for_port(port, balancer, Some(admission), view)?;
    if balancer.listeners.len() >= LISTENERS_PER_BALANCER {
        let what = "listeners per load balancer";
        return Err(too_many(Exception::TooManyListeners, what, LISTENERS_PER_BALANCER));
    }
    let (mut next, id) = (LoadBalancer { address, ..next_generation(balancer) }, admission.ids.short());
    let settings = Settings::tagged(tag::parse(&request.tags)?);
    next.listeners.push(Listener {
        id,
        port,
        spec: Wire::new(spec),
        sealed_secret,
        settings,
        ..Listener::default()
    });
    Ok(((next.name.clone(), id), Some(put_checked(next, view)?)))
}

/// Returns the next generation of `balancer`, with a new HTTP listener, or an HTTPS listener if `certificate` is given.
/// The certificate need not be issued yet, but the listener serves no client until it is.
pub(crate) fn with_new_listener(
    balancer: &LoadBalancer,
    number: i32,
    certificate: Option<&str>,
    actions: &[pb::Action],
    view: &State,
    admission: &mut Admission,
) -> Result<LoadBalancer, ApiError> {
    let port = port(Some(number))?;
    let protocol = if certificate.is_some() { "HTTPS" } else { "HTTP" };
    let named = |arn: &str| pb::Certificate { certificate_arn: Some(arn.to_owned()), is_default: None };
    let spec = pb::Listener {
        protocol: Some(protocol.to_owned()),
        default_actions: super::action::parse(actions, protocol, view)?,
        certificates: certificate.map(named).into_iter().collect(),
        ssl_policy: certificate.map(|_| tls_policy::DEFAULT.to_owned()),
        ..pb::Listener::default()
    };
    let address = address_for_port(port, balancer, Some(admission), view)?;
    let mut next = LoadBalancer { address, ..next_generation(balancer) };
    next.listeners.push(Listener {
        id: admission.ids.short(),
        port,
        spec: Wire::new(spec),
        ..Listener::default()
    });
    Ok(next)
}

/// Returns the result of DescribeListeners: a page of listeners, each with its load balancer.
pub fn describe<'a>(
    request: &pb::DescribeListenersRequest,
    view: &'a State,
) -> ListResult<(&'a LoadBalancer, &'a Listener)> {
    let found: Vec<_> = if request.listener_arns.is_empty() {
        if request.load_balancer_arn().is_empty() {
            return Err(ApiError::invalid("You must specify either listener ARNs or a load balancer ARN"));
        }
        let balancer = balancer(request.load_balancer_arn(), view)?;
        balancer.listeners.iter().map(|listener| (balancer, listener)).collect()
    } else {
        request.listener_arns.iter().map(|arn| find(arn, view)).collect::<Result<_, _>>()?
    };
    let requested = (request.marker.as_deref(), request.page_size);
    paged(found, requested, |(balancer, listener)| format!("{} {:05}", balancer.name, listener.port))
}

/// Looks up a listener by its ARN, and returns it with its load balancer.
pub(super) fn find<'a>(arn: &str, view: &'a State) -> Result<(&'a LoadBalancer, &'a Listener), ApiError> {
    let found = view.elb().listener(arn, view.scope()).filter(|(balancer, _)| balancer.classic.is_none());
    found.ok_or_else(|| ApiError::new(Exception::ListenerNotFound, "One or more listeners not found"))
}

/// Validates ModifyListener. Fields that the request omits are unchanged.
pub fn modify(request: &pb::ModifyListenerRequest, view: &State) -> Accepted<ListenerKey> {
    let (balancer, known) = find(request.listener_arn(), view)?;
    let port = request.port.map_or(Ok(known.port), |given| port(Some(given)))?;
    if balancer.listeners.iter().any(|other| other.id != known.id && other.port == port) {
        return Err(ApiError::invalid(format!("Listener port '{port}' is already in use")));
    }
    address_for_port(port, balancer, None, view)?;
    let mut wanted = known.spec.to_owned_message();
    if request.protocol.as_deref().is_some_and(|protocol| protocol != wanted.protocol()) {
        // Changing the protocol drops the TLS settings, so the request must specify them again.
        let default_actions = std::mem::take(&mut wanted.default_actions);
        wanted =
            pb::Listener { protocol: request.protocol.clone(), default_actions, ..pb::Listener::default() };
    }
    wanted.mutual_authentication = mutual_authentication(
        request.mutual_authentication.as_ref(),
        wanted.mutual_authentication.take(),
        view,
    )?;
    if !request.alpn_policy.is_empty() {
        wanted.alpn_policy.clone_from(&request.alpn_policy);
    }
    wanted.ssl_policy = request.ssl_policy.clone().or(wanted.ssl_policy);
    let mut secret = known.sealed_secret.clone();
    if !request.default_actions.is_empty() {
        secret =
            login::secret(&request.default_actions, Some((&known.spec.default_actions[..], &secret[..])))?;
        wanted.default_actions.clone_from(&request.default_actions);
    }
    if !request.certificates.is_empty() {
        wanted.certificates.clone_from(&request.certificates);
    }
    let spec = Wire::new(spec(wanted, balancer, view)?);
    // The target groups of the rules must suit a new protocol too.
    for rule in known.rules.values().filter(|_| balancer.is_network()) {
        super::action::parse(&rule.spec.actions, spec.protocol(), view)?;
    }
    let next = changed(balancer, known.id, |listener| {
        if spec.certificates.is_empty() {
            listener.certificates.clear();
        }
        (listener.port, listener.spec, listener.sealed_secret) = (port, spec, secret);
    });
    Ok(((next.name.clone(), known.id), put_checked(next, view)?))
}

/// Validates DeleteListener, which also deletes the listener's rules.
pub fn delete(request: &pb::DeleteListenerRequest, view: &State) -> Accepted<()> {
    let (balancer, known) = find(request.listener_arn(), view)?;
    let mut next = next_generation(balancer);
    next.listeners.retain(|listener| listener.id != known.id);
    Ok(((), put(next)))
}

/// Returns the result of DescribeListenerAttributes.
pub fn attributes(
    request: &pb::DescribeListenerAttributesRequest,
    view: &State,
) -> Result<Vec<pb::Attribute>, ApiError> {
    let (balancer, listener) = find(request.listener_arn(), view)?;
    Ok(balancer.listener_attributes(listener).to_api())
}

/// Validates ModifyListenerAttributes, and returns all of the listener's attributes after the change.
pub fn modify_attributes(
    request: &pb::ModifyListenerAttributesRequest,
    view: &State,
) -> Accepted<Vec<pb::Attribute>> {
    let (balancer, known) = find(request.listener_arn(), view)?;
    let kind = known.kind();
    let set = kind.set(&known.settings.attributes, &request.attributes)?;
    let shown = Attributes::of(kind, &set).to_api();
    let next = changed(balancer, known.id, |listener| listener.settings.attributes = set);
    Ok((shown, put(next)))
}

/// Returns the next generation of `balancer`, with `change` applied to the listener `id`.
pub(crate) fn changed(balancer: &LoadBalancer, id: u64, change: impl FnOnce(&mut Listener)) -> LoadBalancer {
    let mut next = next_generation(balancer);
    next.listeners.iter_mut().find(|listener| listener.id == id).map(change);
    next
}

pub(super) fn port(given: Option<i32>) -> Result<u16, ApiError> {
    let port = given.and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0);
    port.ok_or_else(|| ApiError::invalid("A port from 1 to 65535 must be specified"))
}

/// Checks that a load balancer can listen on `port`, and returns the virtual IP that it will then have, if any. Load
/// balancers without a virtual IP share the addresses of the proxy hosts, so no two of them can use the same port. On a
/// single machine, a new load balancer whose port is taken gets a loopback address instead.
pub(super) fn address_for_port(
    port: u16,
    balancer: &LoadBalancer,
    admission: Option<&Admission>,
    view: &State,
) -> Result<Option<Ipv4Addr>, ApiError> {
    let mut others = view.elb().balancers().filter(|other| other.name != balancer.name);
    let has_it = |other: &&LoadBalancer| other.shares_addresses(balancer) && other.has_port(port);
    let Some(other) = others.find(has_it) else { return Ok(balancer.address) };
    let may_move = |admission: &&Admission| {
        balancer.listeners.is_empty() || admission.now.since(balancer.created_at) < RELOCATION_WINDOW
    };
    let own = admission
        .filter(may_move)
        .and_then(|admission| admission.pool.choose(Audience::Loopback, view.elb()));
    own.map(Some).ok_or_else(|| {
        let text = format!(
            "Port {port} is in use by load balancer '{}', and both listen on the hosts' addresses: choose \
             another port, delete that listener, or give new load balancers virtual IPs with \
             --traffic-addresses on the controllers. Several services can share a listener through rules.",
            other.name
        );
        ApiError::new(Exception::InvalidConfigurationRequest, text)
    })
}

/// Validates and normalises a listener's settings. An HTTPS or TLS listener has exactly one default certificate and a
/// TLS policy, and other listeners have neither.
fn spec(given: pb::Listener, balancer: &LoadBalancer, view: &State) -> Result<pb::Listener, ApiError> {
    let is_secure = match (given.protocol(), balancer.is_network()) {
        ("HTTP", false) | ("TCP" | "UDP" | "TCP_UDP", true) => false,
        ("HTTPS", false) | ("TLS", true) => true,
        ("QUIC" | "TCP_QUIC", true) => {
            return Err(unsupported("A QUIC listener"));
        }
        (other, is_network) => {
            let allowed = if is_network { "TCP, TLS, UDP, TCP_UDP" } else { "HTTP, HTTPS" };
            return Err(ApiError::invalid(format!("Protocol '{other}' must be one of '{allowed}'")));
        }
    };
    check_alpn(&given)?;
    if given.mutual_authentication.is_some() && given.protocol() != "HTTPS" {
        let text = "Mutual authentication can be specified for HTTPS listeners only";
        return Err(ApiError::new(Exception::InvalidConfigurationRequest, text));
    }
    let default_actions = super::action::parse(&given.default_actions, given.protocol(), view)?;
    let policy = given.ssl_policy().to_owned();
    if !is_secure {
        if !given.certificates.is_empty() || !policy.is_empty() {
            let text = "A certificate and an SSL policy can be specified for HTTPS and TLS listeners only";
            return Err(ApiError::new(Exception::InvalidConfigurationRequest, text));
        }
        return Ok(pb::Listener { default_actions, ..given });
    }
    let [certificate] = given.certificates.as_slice() else {
        return Err(ApiError::invalid(
            "Exactly one certificate must be specified for HTTPS and TLS listeners",
        ));
    };
    let arn = certificate.certificate_arn();
    check_certificate(arn, view)?;
    let policy = if policy.is_empty() { tls_policy::DEFAULT.to_owned() } else { policy };
    if !tls_policy::is_known(&policy) {
        let reason = if policy.contains("-FIPS-") { ": the proxies' TLS is not FIPS validated" } else { "" };
        let text = format!("SSL policy '{policy}' not found{reason}");
        return Err(ApiError::new(Exception::SslPolicyNotFound, text));
    }
    let certificate = pb::Certificate { certificate_arn: Some(arn.to_owned()), is_default: None };
    Ok(pb::Listener { default_actions, certificates: vec![certificate], ssl_policy: Some(policy), ..given })
}

fn check_alpn(listener: &pb::Listener) -> Result<(), ApiError> {
    let text = match listener.alpn_policy.as_slice() {
        [] => return Ok(()),
        [policy] if policy == "None" => return Ok(()),
        [policy] if tls_policy::alpn(policy).is_some() && listener.protocol() == "TLS" => return Ok(()),
        [policy] if tls_policy::alpn(policy).is_some() => {
            "An ALPN policy can be specified for TLS listeners only"
        }
        _ => "AlpnPolicy must be one of HTTP1Only, HTTP2Only, HTTP2Optional, HTTP2Preferred, None",
    };
    Err(ApiError::invalid(text))
}

/// Returns the mutual TLS settings to store, which are `None` for the mode `off`. In a request without a mode, omitted
/// members keep their `known` values, so that a partial request never turns verification off.
fn mutual_authentication(
    given: Option<&pb::MutualAuthentication>,
    known: Option<pb::MutualAuthentication>,
    view: &State,
) -> Result<Option<pb::MutualAuthentication>, ApiError> {
    let Some(given) = given else { return Ok(known) };
    let advertises = given.advertise_trust_store_ca_names();
    check_choice("mutual authentication mode", given.mode(), &["off", "passthrough", "verify"], &[])?;
    check_choice("AdvertiseTrustStoreCaNames value", advertises, &["on", "off"], &[])?;
    let known = known.filter(|_| given.mode().is_empty()).unwrap_or_default();
    let first = |values: [&str; 3]| values.into_iter().find(|it| !it.is_empty()).map(str::to_owned);
    let wanted = pb::MutualAuthentication {
        mode: first([given.mode(), known.mode(), "off"]),
        trust_store_arn: first([given.trust_store_arn(), known.trust_store_arn(), ""]),
        ignore_client_certificate_expiry: given
            .ignore_client_certificate_expiry
            .or(known.ignore_client_certificate_expiry)
            .or(Some(false)),
        advertise_trust_store_ca_names: first([advertises, known.advertise_trust_store_ca_names(), "off"]),
        trust_store_association_status: Some("active".to_owned()),
    };
    if wanted.mode() == "verify" {
        let missing = || ApiError::invalid("The mutual authentication mode verify requires a TrustStoreArn");
        super::trust_store::find(wanted.trust_store_arn.as_deref().ok_or_else(missing)?, view)?;
        return Ok(Some(wanted));
    }
    if wanted.trust_store_arn.is_some() || wanted.ignore_client_certificate_expiry() || advertises == "on" {
        return Err(ApiError::invalid(
            "Trust store options can be specified only with the mutual authentication mode verify",
        ));
    }
    let is_on = wanted.mode() != "off";
    Ok(is_on.then(|| pb::MutualAuthentication { mode: wanted.mode, ..pb::MutualAuthentication::default() }))
}

pub(super) fn check_certificate(arn: &str, view: &State) -> Result<(), ApiError> {
    // If the certificate is not issued yet, report it as not found. Clients that have just requested a certificate
    // retry on that error.
    let text = match view.certificate(arn) {
        Some(known) if known.is_issued() => return Ok(()),
        Some(_) => format!("Certificate '{arn}' not found: it has not been issued yet"),
        None => format!("Certificate '{arn}' not found"),
    };
    Err(ApiError::new(Exception::CertificateNotFound, text))
}

/// Validates AddListenerCertificates, and returns the added certificates. The default certificate may be added too, and
/// then stays on the listener when the default changes.
pub fn add_certificates(
    request: &pb::AddListenerCertificatesRequest,
    view: &State,
) -> Accepted<Vec<pb::Certificate>> {
    let (balancer, known) = find(request.listener_arn(), view)?;
    if known.spec.certificates.is_empty() {
        return Err(ApiError::invalid("Certificates can be added to HTTPS and TLS listeners only"));
    }
    let mut certificates = known.certificates.clone();
    for arn in request.certificates.iter().map(pb::Certificate::certificate_arn) {
        check_certificate(arn, view)?;
        if !certificates.iter().any(|has| has == arn) {
            certificates.push(arn.to_owned());
        }
    }
    if certificates.len() > CERTIFICATES_PER_LISTENER {
        let what = "certificates per listener";
        return Err(too_many(Exception::TooManyCertificates, what, CERTIFICATES_PER_LISTENER));
    }
    let next = changed(balancer, known.id, |listener| listener.certificates = certificates);
    let shown = |one: &pb::Certificate| pb::Certificate { is_default: Some(false), ..one.clone() };
    Ok((request.certificates.iter().map(shown).collect(), put(next)))
}

/// Validates RemoveListenerCertificates. The default certificate cannot be removed.
pub fn remove_certificates(request: &pb::RemoveListenerCertificatesRequest, view: &State) -> Accepted<()> {
    let (balancer, known) = find(request.listener_arn(), view)?;
    let goes = |arn: &str| request.certificates.iter().any(|one| one.certificate_arn() == arn);
    let is_listed = |arn: &str| known.certificates.iter().any(|listed| listed == arn);
    let mut default = known.spec.certificates.iter().map(pb::Certificate::certificate_arn);
    if default.any(|arn| goes(arn) && !is_listed(arn)) {
        let text = "The default certificate of a listener cannot be removed";
        return Err(ApiError::new(Exception::OperationNotPermitted, text));
    }
    let next = changed(balancer, known.id, |listener| listener.certificates.retain(|arn| !goes(arn)));
    Ok(((), put(next)))
}

/// Returns the result of DescribeListenerCertificates: all of a listener's certificates, with the default one marked.
pub fn certificates(
    request: &pb::DescribeListenerCertificatesRequest,
    view: &State,
) -> ListResult<pb::Certificate> {
    let (_, listener) = find(request.listener_arn(), view)?;
    let shown = |(place, arn): (usize, &str)| pb::Certificate {
        certificate_arn: Some(arn.to_owned()),
        is_default: Some(place == 0),
    };
    let all = listener.certificates().enumerate().map(shown).collect();
    let requested = (request.marker.as_deref(), request.page_size);
    paged(all, requested, |one| format!("{} {}", one.certificate_arn(), one.is_default()))
}

/// Returns the result of DescribeSSLPolicies.
pub fn policies(request: &pb::DescribeSslPoliciesRequest) -> ListResult<pb::SslPolicy> {
    if let Some(unknown) = request.names.iter().find(|name| !tls_policy::is_known(name)) {
        let text = format!("SSL policy '{unknown}' not found");
        return Err(ApiError::new(Exception::SslPolicyNotFound, text));
    }
    let is_wanted = |policy: &pb::SslPolicy| {
        request.names.is_empty() || request.names.iter().any(|name| name == policy.name())
    };
    let found = tls_policy::describe_all().into_iter().filter(is_wanted).collect();
    paged(found, (request.marker.as_deref(), request.page_size), |policy| policy.name().to_owned())
}
