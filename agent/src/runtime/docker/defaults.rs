//! Reads the daemon's defaults for containers, and bounds the logs that those leave unbounded.

use std::collections::HashMap;
use std::sync::Arc;

use bollard::Docker as Client;
use bollard::models::{ContainerCreateBody, HostConfig, HostConfigLogConfig};
use bollard::query_parameters::{CreateContainerOptions, RemoveContainerOptions};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::error::{is_status, to_runtime_error};
use crate::runtime::Error;

/// The only log driver whose files grow without a limit.
const JSON_FILE: &str = "json-file";

/// Reads the defaults once for each run of Docker.
pub(super) struct Defaults {
    /// The name of the container that shows Docker's defaults. It is never started.
    sample: String,
    known: Mutex<Arc<OnceCell<HostConfig>>>,
}

/// Gives a container's log a size limit, unless its definition or the daemon's settings have one.
pub(super) fn bound_log(defaults: &HostConfig, body: &mut ContainerCreateBody) {
    let own = &mut body.host_config.get_or_insert_default().log_config;
    let is_json = |log: &&HostConfigLogConfig| log.typ.as_deref() == Some(JSON_FILE);
    if own.iter().chain(&defaults.log_config).next().filter(is_json).is_none() {
        return;
    }
    let settings = defaults.log_config.iter().chain(own.iter()).filter(is_json);
    let mut options: HashMap<_, _> =
        settings.flat_map(|log| log.config.clone().unwrap_or_default()).collect();
    if !options.contains_key("max-size") {
        options.insert("max-size".to_owned(), "10m".to_owned());
        options.entry("max-file".to_owned()).or_insert_with(|| "3".to_owned());
        *own = Some(HostConfigLogConfig { typ: Some(JSON_FILE.to_owned()), config: Some(options) });
    }
}

// === impl Defaults ===

impl Defaults {
    pub(super) fn new(instance_id: &str) -> Self {
        Self { sample: format!("berth-limits-{instance_id}"), known: Mutex::default() }
    }

    pub(super) fn forget(&self) {
        *self.known.lock() = Arc::default();
    }

    pub(super) async fn get(&self, client: &Client, image: &str) -> Result<HostConfig, Error> {
        let cell = self.known.lock().clone();
        cell.get_or_try_init(|| Box::pin(self.read(client, image))).await.cloned()
    }

    /// Docker's API shows its defaults only in a container's description.
    async fn read(&self, client: &Client, image: &str) -> Result<HostConfig, Error> {
        // An interrupted attempt may have left the container behind.
        self.remove_sample(client).await?;
        let options = CreateContainerOptions { name: Some(self.sample.clone()), ..Default::default() };
        let body = ContainerCreateBody {
            image: Some(image.to_owned()),
            entrypoint: Some(vec!["true".to_owned()]),
            network_disabled: Some(true),
            ..Default::default()
        };
        client.create_container(Some(options), body).await.map_err(to_runtime_error)?;
        let described = client.inspect_container(&self.sample, None).await.map_err(to_runtime_error)?;
        self.remove_sample(client).await?;
        Ok(described.host_config.unwrap_or_default())
    }

    async fn remove_sample(&self, client: &Client) -> Result<(), Error> {
        let options = RemoveContainerOptions { v: true, ..Default::default() };
        match client.remove_container(&self.sample, Some(options)).await {
            Err(error) if !is_status(&error, 404) => Err(to_runtime_error(error)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_json_file_without_any_limit_gets_the_default() {
        let host = |text: &str| {
            let mut words = text.split_whitespace().map(str::to_owned);
            let log_config = words.next().map(|driver| HostConfigLogConfig {
                typ: Some(driver),
                config: Some(words.map(|size| ("max-size".to_owned(), size)).collect()),
            });
            HostConfig { log_config, ..Default::default() }
        };
        for (daemon, own, size) in [
            ("json-file", "", Some("10m")),
            ("json-file 1g", "", None),
            ("json-file 1g", "json-file", None),
            ("json-file", "json-file 5m", Some("5m")),
            ("local 1g", "json-file", Some("10m")),
            ("journald", "", None),
            ("json-file", "syslog", None),
        ] {
            let mut body = ContainerCreateBody { host_config: Some(host(own)), ..Default::default() };
            bound_log(&host(daemon), &mut body);
            let found = body.host_config.unwrap().log_config.and_then(|log| log.config?.remove("max-size"));
            assert_eq!(found.as_deref(), size, "{daemon}; {own}");
        }
    }
}
