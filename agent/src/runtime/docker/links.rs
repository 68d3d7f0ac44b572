//! Sets the environment variables of `links`, such as `DB_PORT_5432_TCP_ADDR`, which Docker no longer does since 29.

use bollard::Docker as Client;
use bollard::models::{ContainerCreateBody, ContainerInspectResponse};

use super::error::to_runtime_error;
use crate::runtime::{ContainerSpec, Error};

/// The minor API version of Docker 29.
const API_MINOR: usize = 52;

/// Returns the variables for a container's links, or none if Docker sets them itself.
pub(super) async fn variables(client: &Client, container_spec: &ContainerSpec) -> Result<Vec<String>, Error> {
    let mut variables = Vec::new();
    if client.client_version().minor_version < API_MINOR {
        return Ok(variables);
    }
    for link in &container_spec.links {
        let Some((name, alias)) = link.split_once(':') else { continue };
        let linked = client.inspect_container(name, None).await.map_err(to_runtime_error)?;
        variables.extend(of_link(&container_spec.name, alias, linked));
    }
    Ok(variables)
}

/// Adds the variables, except those that the container sets itself.
pub(super) fn apply(variables: &[String], body: &mut ContainerCreateBody) {
    let environment = body.env.get_or_insert_default();
    for variable in variables {
        let name = variable.split('=').next();
        if environment.iter().all(|own| own.split('=').next() != name) {
            environment.push(variable.clone());
        }
    }
}

fn of_link(own_name: &str, alias: &str, linked: ContainerInspectResponse) -> Vec<String> {
    let prefix = alias.to_uppercase().replace('-', "_");
    let networks = linked.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
    let mut addresses = networks.into_values().filter_map(|endpoint| endpoint.ip_address);
    // A container that has not started has no address yet, but its alias will resolve.
    let address = addresses.find(|address| !address.is_empty()).unwrap_or_else(|| alias.to_owned());
    let config = linked.config.unwrap_or_default();
    let exposed = config.exposed_ports.unwrap_or_default();
    // Sorted by protocol and number, so that the lowest TCP port comes first.
    let mut ports: Vec<(&str, u16)> = exposed
        .iter()
        .filter_map(|port| {
            let (number, protocol) = port.split_once('/')?;
            Some((protocol, number.parse().ok()?))
        })
        .collect();
    ports.sort_unstable();
    let mut variables = vec![format!("{prefix}_NAME=/{own_name}/{alias}")];
    variables
        .extend(ports.first().map(|(protocol, port)| format!("{prefix}_PORT={protocol}://{address}:{port}")));
    for (protocol, port) in ports {
        let name = format!("{prefix}_PORT_{port}_{}", protocol.to_uppercase());
        variables.extend([
            format!("{name}={protocol}://{address}:{port}"),
            format!("{name}_ADDR={address}"),
            format!("{name}_PORT={port}"),
            format!("{name}_PROTO={protocol}"),
        ]);
    }
    let is_shared = |variable: &&String| !variable.starts_with("HOME=") && !variable.starts_with("PATH=");
    variables.extend(
        config.env.iter().flatten().filter(is_shared).map(|variable| format!("{prefix}_ENV_{variable}")),
    );
    variables
}
