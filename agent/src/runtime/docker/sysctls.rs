//! Passes the sysctls of a container's network interface as options of its endpoint, which newer Docker requires.

use std::collections::HashMap;

use bollard::models::{ContainerCreateBody, EndpointSettings, NetworkingConfig};

/// The minor API version from which Docker rejects such sysctls among the container's own. Source: Docker 28.
const API_MINOR: usize = 48;
const OPTION: &str = "com.docker.network.endpoint.sysctls";
const BRIDGE: &str = "bridge";

/// Moves the sysctls of `eth0` to the endpoint. Only a container on the bridge has an endpoint.
pub(super) fn apply(api_minor: usize, body: &mut ContainerCreateBody) {
    let Some(host) = body.host_config.as_mut() else { return };
    if api_minor < API_MINOR || host.network_mode.as_deref() != Some(BRIDGE) {
        return;
    }
    let mut moved = Vec::new();
    host.sysctls.get_or_insert_default().retain(|name, value| {
        let parts: Vec<&str> = name.splitn(5, '.').collect();
        let ["net", family, table, "eth0", setting] = parts[..] else { return true };
        moved.push(format!("net.{family}.{table}.IFNAME.{setting}={value}"));
        false
    });
    if moved.is_empty() {
        return;
    }
    moved.sort();
    let driver_opts = Some(HashMap::from([(OPTION.to_owned(), moved.join(","))]));
    let endpoints =
        HashMap::from([(BRIDGE.to_owned(), EndpointSettings { driver_opts, ..Default::default() })]);
    body.networking_config = Some(NetworkingConfig { endpoints_config: Some(endpoints) });
}
