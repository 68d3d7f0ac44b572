//! Checks that the settings are complete and consistent.

use std::time::Duration;

use super::Config;
use crate::config::region::Regions;

impl Config {
    /// Validates the settings, and returns a message for each error.
    pub(super) fn validation_errors(&self) -> Vec<String> {
        let mut mistakes = Vec::new();
        if self.identity.as_os_str().is_empty() {
            mistakes
                .push("--identity is missing: set it to the controller.json that `berth init` wrote".into());
        }
        if self.data_dir.as_os_str().is_empty() {
            mistakes.push("--data-dir is missing: set it to a persistent directory".into());
        }
        if self.aws_tls_certificate.is_some() != self.aws_tls_key.is_some() {
            mistakes.push("--aws-tls-certificate and --aws-tls-key must be given together".into());
        }
        if self.instance_lost_after.get() < Duration::from_secs(3) {
            let given = self.instance_lost_after;
            mistakes.push(format!(
                "instance_lost_after is {given}: below 3s a lost packet looks like a lost host"
            ));
        }
        // With a timeout above one second, a failover takes so long that controllers disconnect their agents.
        if !(Duration::from_millis(250)..=Duration::from_secs(1)).contains(&self.election_timeout.get()) {
            let given = self.election_timeout;
            mistakes.push(format!("--election-timeout is {given}: it must be between 250ms and 1s"));
        }
        let bad = self.regions.iter().filter(|name| !Regions::may_list(name));
        mistakes.extend(bad.map(|name| {
            format!(
                "--regions has {name:?}: a region must be `*` or contain only lower-case letters, digits \
                 and hyphens"
            )
        }));
        if self.registry.is_some() != self.registry_secret.is_some() {
            mistakes.push("--registry and --registry-secret must be used together".into());
        }
        // Docker treats the first part of an image name as a registry host only if it has a dot or a port.
        let is_host = |host: &str| {
            host.contains(['.', ':']) && !host.contains('@') && host.parse::<http::uri::Authority>().is_ok()
        };
        if self.registry_host.as_deref().is_some_and(|host| !is_host(host)) {
            mistakes.push("--registry-host must be HOST:PORT or a domain name, without a scheme".into());
        }
        mistakes.extend(self.blob.validation_errors());
        mistakes.extend(self.smtp.validation_errors());
        mistakes.extend(self.consensus().validation_errors());
        mistakes.extend(self.addressing().err().map(|error| format!("task_network: {error}")));
        mistakes.extend(self.pool().err().map(|error| format!("traffic_addresses: {error}")));
        if self.advertise.is_empty() && self.listen.ip().is_unspecified() {
            mistakes.push(format!(
                "--advertise is missing: other hosts cannot reach this controller at {}",
                self.listen
            ));
        }
        mistakes
    }
}
