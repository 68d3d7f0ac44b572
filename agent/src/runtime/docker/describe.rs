//! Reads a container's details (mounts, networks, health) and disk usage from Docker.

use std::collections::{BTreeMap, HashMap};

use bollard::Docker as Client;
use bollard::models::{ContainerInspectResponse, EndpointSettings, Health, MountPoint};
use bollard::query_parameters::InspectContainerOptions;

use super::error::{is_status, to_runtime_error};
use crate::runtime::{Details, Error, HealthDetails, Network};

/// Converts Docker's inspect response into [`Details`].
pub(super) fn details(found: ContainerInspectResponse) -> Details {
    let config = found.config.unwrap_or_default();
    let networks = found.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
    Details {
        name: found.name.unwrap_or_default().trim_start_matches('/').to_owned(),
        image_id: found.image.unwrap_or_default(),
        labels: config.labels.unwrap_or_default().into_iter().collect(),
        created_at: found.created.unwrap_or_default(),
        mounts: found.mounts.unwrap_or_default().into_iter().filter_map(mount).collect(),
        networks: addresses(networks),
        health: found.state.and_then(|state| state.health).map(health),
    }
}

/// Returns the size of a container's writable layer, in bytes.
pub(super) async fn writable_layer_bytes(client: &Client, runtime_id: &str) -> Result<Option<u64>, Error> {
    let options = InspectContainerOptions { size: true };
    match client.inspect_container(runtime_id, Some(options)).await {
        Ok(found) => Ok(found.size_rw.and_then(|bytes| u64::try_from(bytes).ok())),
        Err(error) if is_status(&error, 404) => Ok(None),
        Err(error) => Err(to_runtime_error(error)),
    }
}

fn mount(mount: MountPoint) -> Option<(String, String)> {
    let source = mount.source.filter(|source| !source.is_empty()).or(mount.name)?;
    Some((mount.destination?, source))
}

fn addresses(networks: HashMap<String, EndpointSettings>) -> BTreeMap<String, Network> {
    let given = |text: Option<String>| text.filter(|text| !text.is_empty());
    let network = |settings: EndpointSettings| Network {
        ipv4: given(settings.ip_address).into_iter().collect(),
        ipv6: given(settings.global_ipv6_address).into_iter().collect(),
        mac: settings.mac_address.unwrap_or_default(),
    };
    networks.into_iter().map(|(mode, settings)| (mode, network(settings))).collect()
}

fn health(health: Health) -> HealthDetails {
    let last = health.log.unwrap_or_default().pop();
    let Some(last) = last else { return HealthDetails::default() };
    HealthDetails { since: last.end, exit_code: last.exit_code, output: last.output }
}
