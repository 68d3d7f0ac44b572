//! `DescribeNames`: lists DNS names for users, with what each resolves to, the ECS services behind it and its clients.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::admin::v1 as pb;
use berth_state::ecs::view::name as ecs_name;
use berth_state::servicediscovery::view::dns::{Names, canonical, full_name, names_of, names_of_balancers};
use berth_state::servicediscovery::view::{alias, connect};
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ServiceKey;

/// The details of a DNS name that are not in its DNS records: its namespace, ECS services, clients and port.
#[derive(Default)]
struct NameDetails {
    namespace: String,
    services: BTreeSet<String>,
    clients: BTreeSet<String>,
    port: u32,
}

/// Returns the response to `DescribeNames`. `domain` is the DNS domain of load balancers.
pub fn describe(
    request: &pb::DescribeNamesRequest,
    view: &State,
    domain: &str,
) -> Result<pb::DescribeNamesResponse, ApiError> {
    let wanted: BTreeSet<String> = request.names.iter().map(|name| canonical(name)).collect();
    let cluster = ecs_name::cluster(Some(request.cluster.as_str()).filter(|name| !name.is_empty()), view)?;
    let mut about = name_details(view);
    about.extend(balancer_details(view, domain));
    let mut names = Vec::new();
    let reported = Names::of(view).with_balancers(view, domain).snapshot();
    for reported in reported.names.into_iter().chain(reported.balancers) {
        let about = about.remove(&reported.name).unwrap_or_default();
        let is_of =
            request.service.is_empty() || about.services.contains(&format!("{cluster}/{}", request.service));
        if is_of && (wanted.is_empty() || wanted.contains(&reported.name)) {
            let NameDetails { namespace, services, clients, port } = about;
            let (services, clients) = (services.into_iter().collect(), clients.into_iter().collect());
            names.push(pb::ServiceName { name: Some(reported), namespace, services, clients, port });
        }
    }
    let is_missing =
        |wanted: &&String| !names.iter().any(|name| name.name.as_ref().is_some_and(|it| it.name == **wanted));
    if let Some(missing) = wanted.iter().find(is_missing) {
        return Err(ApiError::new(
            Exception::ResourceNotFound,
            format!("The name {missing} does not exist."),
        ));
    }
    Ok(pb::DescribeNamesResponse { names })
}

/// Leaves out the services of the `hidden` clusters, and the names that belong to no other service.
pub fn conceal(response: &mut pb::DescribeNamesResponse, hidden: &BTreeSet<&str>) {
    let is_visible =
        |service: &String| service.split_once('/').is_none_or(|(cluster, _)| !hidden.contains(cluster));
    response.names.retain_mut(|name| {
        name.services.retain(is_visible);
        name.clients.retain(is_visible);
        hidden.is_empty() || !name.services.is_empty()
    });
}

/// Returns the ECS services behind each load balancer DNS name. For the host name of a gateway route, only that route's
/// service is listed.
fn balancer_details(view: &State, domain: &str) -> BTreeMap<String, NameDetails> {
    let routes = view.gateways().routes().map(|(key, route)| (canonical(&route.host), key.to_string()));
    let routes: BTreeMap<String, String> = routes.collect();
    let named = names_of_balancers(view, domain).map(|(name, balancer)| {
        let groups: BTreeSet<&str> = balancer.groups().collect();
        let behind = view.services().filter(|service| {
            service.spec.load_balancers.iter().any(|one| groups.contains(one.target_group_arn()))
        });
        let services = match routes.get(&name) {
            Some(service) => BTreeSet::from([service.clone()]),
            None => behind.map(|service| service.key.to_string()).collect(),
        };
        (name, NameDetails { services, ..NameDetails::default() })
    });
    named.collect()
}

/// Returns the details of all Service Connect and Cloud Map names, by canonical DNS name.
fn name_details(view: &State) -> BTreeMap<String, NameDetails> {
    let (tables, mut all) = (view.discovery(), BTreeMap::<String, NameDetails>::new());
    let clients = |namespace: &str, but: &ServiceKey| {
        let meets = view.services().filter(|service| service.namespace() == Some(namespace));
        let meets = meets.filter(|service| service.key != *but);
        meets.map(|service| service.key.to_string()).collect::<BTreeSet<_>>()
    };
    for (service, reservation) in alias::services(view) {
        for name in alias::qualified_names(view, service, reservation) {
            all.entry(name.name).or_default().services.insert(service.key.to_string());
        }
    }
    for endpoint in connect::endpoints(view) {
        let Some(namespace) = tables.namespace(&endpoint.name.namespace) else { continue };
        let Some((names, port)) = names_of(view, &endpoint) else { continue };
        for name in names {
            let about = all.entry(name).or_default();
            about.namespace.clone_from(&namespace.name);
            about.services.insert(endpoint.service.key.to_string());
            about.clients = clients(&namespace.arn(view.scope()), &endpoint.service.key);
            about.port = port.into();
        }
    }
    for name in tables.services().filter(|name| name.records.is_some()) {
        let Some(namespace) = tables.namespace(&name.namespace) else { continue };
        let arn = name.arn(view.scope());
        let registers = view.services().filter(|service| {
            service.spec.service_registries.iter().any(|registry| registry.registry_arn() == arn)
        });
        let about = all.entry(full_name(name, namespace)).or_default();
        about.namespace.clone_from(&namespace.name);
        about.services.extend(registers.map(|service| service.key.to_string()));
    }
    all
}
