//! Validates a service's Service Connect configuration.

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::servicediscovery::view::alias;
use berth_state::servicediscovery::view::connect::{discovery_name, free_address, port};
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, ServiceKey};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::servicediscovery::connect_network::RANGE;
use berth_types::servicediscovery::{Change, CloudMapService, Namespace, Tables, next_generation};

use crate::servicediscovery::{command, id, is_domain};
use crate::{Admission, unsupported};

mod access_log;

/// The maximum length of a discovery name. Source: ECS API, `ServiceConnectService`.
const NAME_LENGTH: usize = 64;
const ALIASES: usize = 1;
/// The maximum number of network aliases of one service, across all its networks. Aliases are sent to every agent.
const NETWORK_ALIASES: usize = 250;
/// The maximum length of a DNS name. Source: RFC 1035, section 2.3.4.
const DOMAIN_LENGTH: usize = 255;

/// The Service Connect configuration to store, and the commands that create its discovery names and log group.
#[derive(Default)]
pub(super) struct ConnectSetup {
    pub(super) configuration: Option<pb::ServiceConnectConfiguration>,
    pub(super) names: Vec<Command>,
}

/// Validates a service's Service Connect configuration, and rejects options that Berth does not support.
pub(super) fn check(
    given: Option<&pb::ServiceConnectConfiguration>,
    (key, definition): (&ServiceKey, Option<&TaskDefinition>),
    view: &State,
    admission: &mut Admission,
) -> Result<ConnectSetup, ApiError> {
    let Some(given) = given else { return Ok(ConnectSetup::default()) };
    if !given.enabled() {
        let off = pb::ServiceConnectConfiguration { enabled: Some(false), ..Default::default() };
        return Ok(ConnectSetup { configuration: Some(off), names: Vec::new() });
    }
    let Some(definition) = definition else {
        return Err(unsupported("serviceConnectConfiguration of a service with task sets"));
    };
    let namespace = namespace(given.namespace(), &key.cluster, view)?;
    let mut names = Vec::from_iter(access_log::check(given, view, admission)?);
    // Add each new name to a copy of the tables, so that no two names get the same virtual IP.
    let mut tables = view.discovery().clone();
    for one in &given.services {
        check_one(one, definition)?;
        check_tls(one.tls.as_ref(), view, admission)?;
        if let Some(name) = name(one, key, (namespace, &tables), admission)? {
            tables = tables.with_service(name.clone());
            names.push(command(Change::PutName(Box::new(name)), None));
        }
    }
    if !given.network_aliases.is_empty() {
        check_aliases(&given.network_aliases, definition)?;
        let holder = pb::ServiceConnectService {
            discovery_name: Some(alias::reservation_name(key)),
            ..Default::default()
        };
        let made = name(&holder, key, (namespace, &tables), admission)?;
        names.extend(made.map(|name| command(Change::PutName(Box::new(name)), None)));
    }
    let configuration =
        pb::ServiceConnectConfiguration { namespace: Some(namespace.arn(view.scope())), ..given.clone() };
    Ok(ConnectSetup { configuration: Some(configuration), names })
}

/// Finds a namespace by name or ARN, or the cluster's default namespace if `given` is empty.
fn namespace<'a>(given: &str, cluster: &ClusterName, view: &'a State) -> Result<&'a Namespace, ApiError> {
    let defaults = view.cluster(cluster).and_then(|cluster| cluster.spec.service_connect_defaults.as_ref());
    let default = defaults.map(pb::ClusterServiceConnectDefaults::namespace).unwrap_or_default();
    let reference = if given.is_empty() { default } else { given };
    if reference.is_empty() {
        let text = "namespace of serviceConnectConfiguration can not be blank: the cluster has no default namespace.";
        return Err(ApiError::invalid(text));
    }
    find_namespace(reference, view)
}

/// Finds a namespace by name or ARN.
pub(crate) fn find_namespace<'a>(reference: &str, view: &'a State) -> Result<&'a Namespace, ApiError> {
    let is_it = |known: &&Namespace| known.name == reference || known.arn(view.scope()) == reference;
    let found = view.discovery().namespaces().find(is_it);
    found.ok_or_else(|| {
        ApiError::new(Exception::NamespaceNotFound, format!("Namespace not found: {reference}."))
    })
}

/// Finds the port mapping called `name`, which must be a single TCP port. Returns its container's name and the mapping.
pub(crate) fn tcp_port<'a>(
    definition: &'a TaskDefinition,
    name: &str,
) -> Result<(&'a str, &'a pb::PortMapping), ApiError> {
    let Some((container, mapping)) = port(definition, name) else {
        let text = format!("The portName {name:?} does not match any port mapping in the task definition.");
        return Err(ApiError::invalid(text));
    };
    if mapping.protocol() == pb::TransportProtocol::Udp || mapping.container_port.is_none() {
        return Err(ApiError::invalid(format!("The port mapping {name} must be a single TCP port.")));
    }
    Ok((container, mapping))
}

fn check_aliases(given: &[pb::NetworkAliases], definition: &TaskDefinition) -> Result<(), ApiError> {
    if definition.definition.network_mode() != pb::NetworkMode::Awsvpc {
        return Err(ApiError::invalid("networkAliases need the network mode awsvpc."));
    }
    if given.iter().map(|one| one.names.len().max(1)).sum::<usize>() > NETWORK_ALIASES {
        return Err(ApiError::invalid(format!("networkAliases can have at most {NETWORK_ALIASES} names.")));
    }
    if given.iter().any(|one| !(1..=DOMAIN_LENGTH).contains(&one.security_group().len())) {
        return Err(ApiError::invalid(
            "Each item of networkAliases needs the id or name of a securityGroup.",
        ));
    }
    match given.iter().flat_map(|one| &one.names).find(|name| name.len() > DOMAIN_LENGTH || !is_domain(name))
    {
        Some(name) => Err(ApiError::invalid(format!("The network alias {name:?} is not a valid DNS name."))),
        None => Ok(()),
    }
}

fn check_one(given: &pb::ServiceConnectService, definition: &TaskDefinition) -> Result<(), ApiError> {
    tcp_port(definition, given.port_name())?;
    let discovery_name = discovery_name(given);
    if discovery_name.len() > NAME_LENGTH || !is_domain(discovery_name) {
        let text = format!(
            "discoveryName {discovery_name:?} can have at most {NAME_LENGTH} letters, digits, hyphens and \
             underscores."
        );
        return Err(ApiError::invalid(text));
    }
    if given.client_aliases.len() > ALIASES {
        return Err(ApiError::invalid(format!("clientAliases can have at most {ALIASES} items.")));
    }
    for alias in &given.client_aliases {
        let port = alias.port.unwrap_or(0);
        if !(1..=i32::from(u16::MAX)).contains(&port) {
            return Err(ApiError::invalid(format!(
                "port of clientAliases must be between 1 and 65535, not {port}."
            )));
        }
        if !alias.dns_name().is_empty() && !is_domain(alias.dns_name()) {
            return Err(ApiError::invalid(format!(
                "dnsName {:?} is not a valid DNS name.",
                alias.dns_name()
            )));
        }
        let header = alias.test_traffic_rules.as_ref().map(|rules| rules.header.clone().unwrap_or_default());
        if header.is_some_and(|header| header.name().is_empty()) {
            return Err(ApiError::invalid("testTrafficRules of clientAliases need the name of a header."));
        }
    }
    let timeout = given.timeout.unwrap_or_default();
    if timeout.idle_timeout_seconds() < 0 || timeout.per_request_timeout_seconds() < 0 {
        return Err(ApiError::invalid("A timeout of serviceConnectConfiguration must not be negative."));
    }
    if given.ingress_port_override.is_some() {
        return Err(unsupported("ingressPortOverride (tasks have no sidecar proxy)"));
    }
    Ok(())
}

/// Validates Service Connect TLS settings. Certificates can only come from the installation's own CA, and `kmsKey` is
/// rejected because their keys are never stored.
fn check_tls(
    given: Option<&pb::ServiceConnectTlsConfiguration>,
    view: &State,
    admission: &Admission,
) -> Result<(), ApiError> {
    let Some(given) = given else { return Ok(()) };
    if given.kms_key.is_some() {
        admission
            .installation
            .allow_hardening(unsupported("kmsKey of tls (certificate keys are not stored)"))?;
    }
    let own = view.scope().certificate_authority();
    let issuer = given.issuer_certificate_authority.as_ref();
    match issuer.map(pb::ServiceConnectTlsCertificateAuthority::aws_pca_authority_arn) {
        None => {
            Err(ApiError::invalid("tls of serviceConnectConfiguration needs an issuerCertificateAuthority."))
        }
        Some(arn) if arn.is_empty() || arn == own => Ok(()),
        Some(arn) => Err(ApiError::invalid(format!(
            "There is no certificate authority {arn}. Certificates for tls are issued by {own}."
        ))),
    }
}

/// Returns the discovery name to create or take over for a Service Connect entry, or `None` if the service already owns
/// it.
fn name(
    given: &pb::ServiceConnectService,
    key: &ServiceKey,
    (namespace, tables): (&Namespace, &Tables),
    admission: &mut Admission,
) -> Result<Option<CloudMapService>, ApiError> {
    let discovery_name = discovery_name(given);
    let known = tables.services_in(&namespace.id).find(|known| known.name == discovery_name);
    let is_own = |known: &CloudMapService| known.owner.as_ref() == Some(key);
    match known {
        Some(known) if is_own(known) => return Ok(None),
        // Another ECS service released this Service Connect discovery name, so take the name over.
        Some(known) if known.owner.is_none() && known.endpoint.is_some() => {
            return Ok(Some(CloudMapService { owner: Some(key.clone()), ..next_generation(known) }));
        }
        Some(_) => {
            let text = format!(
                "discoveryName {discovery_name} is already in use in the namespace {}.",
                namespace.name
            );
            return Err(ApiError::invalid(text));
        }
        None => {}
    }
    let endpoint = free_address(tables, &format!("{discovery_name}.{}", namespace.name));
    let endpoint = endpoint.ok_or_else(|| {
        let text = format!("The Service Connect IP range {RANGE} is exhausted.");
        ApiError::new(Exception::LimitExceeded, text)
    })?;
    Ok(Some(CloudMapService {
        id: id("srv", &mut admission.ids),
        name: discovery_name.to_owned(),
        namespace: namespace.id.clone(),
        is_checked: true,
        created_at: admission.now,
        owner: Some(key.clone()),
        endpoint: Some(endpoint),
        generation: 1,
        ..CloudMapService::default()
    }))
}

/// Combines the service discovery commands in `names`, followed by `command`, into one Raft log entry.
pub(crate) fn atomic_command(names: Vec<Command>, command: Command) -> Command {
    if names.is_empty() { command } else { Command::Together(names.into_iter().chain([command]).collect()) }
}
