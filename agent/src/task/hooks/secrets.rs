//! Fetches secrets, environment files and registry credentials from a controller when a container is created. They are
//! passed to the container runtime, and the agent never writes them to disk. A secret becomes an environment variable,
//! or a file if its name is a path.

use std::collections::BTreeMap;

use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::task_definition::is_secret_file;

use crate::controllers::{Client, Controllers, call_with_retries, request};
use crate::limits::SECRETS_TIMEOUT;
use crate::runtime::{ContainerSpec, secret_names};

/// The ECS capabilities for secrets. Every agent has them, because the controllers resolve the values.
pub const CAPABILITIES: [&str; 6] = [
    "ecs.capability.secrets.asm.environment-variables",
    "ecs.capability.secrets.ssm.environment-variables",
    "ecs.capability.secrets.asm.bootstrap.log-driver",
    "ecs.capability.secrets.ssm.bootstrap.log-driver",
    "ecs.capability.env-files.s3",
    "ecs.capability.private-registry-authentication.secretsmanager",
];

/// Returns whether a container refers to secrets or files that must be fetched from a controller.
#[must_use]
pub fn are_needed(container: &ecs::ContainerDefinition) -> bool {
    let log = container.log_configuration.as_ref();
    !container.secrets.is_empty()
        || container.docker_options.as_ref().is_some_and(|options| !options.files.is_empty())
        || !container.environment_files.is_empty()
        || log.is_some_and(|log| !log.secret_options.is_empty())
}

/// Fetches a container's secrets and environment files from a controller. Errors use ECS's wording.
pub(crate) async fn fetch(
    controllers: &Controllers,
    question: wire::GetContainerSecretsRequest,
) -> Result<wire::GetContainerSecretsResponse, String> {
    let ask = |mut client: Client| {
        let question = request(question.clone());
        async move { client.get_container_secrets(question).await }
    };
    match call_with_retries(controllers, SECRETS_TIMEOUT, ask).await {
        Some(Ok(found)) => Ok(found),
        Some(Err(status)) => Err(format!("ResourceInitializationError: {}", status.message())),
        None => {
            let seconds = SECRETS_TIMEOUT.as_secs();
            let text = "ResourceInitializationError: unable to pull secrets or registry auth";
            Err(format!("{text}: no controller returned them within {seconds} seconds"))
        }
    }
}

/// Adds the fetched values to the container's launch configuration, and returns the secrets that are files, by path.
/// The container's `environment` overrides environment files, and secrets override both.
pub fn add(
    container_spec: &mut ContainerSpec,
    found: wire::GetContainerSecretsResponse,
) -> BTreeMap<String, String> {
    let names = found.secrets.keys().chain(found.file_variables.keys()).chain(found.log_options.keys());
    secret_names::add(container_spec, names.cloned());

    let environment = &mut container_spec.definition.environment;
    let pair = |(name, value)| ecs::KeyValuePair { name: Some(name), value: Some(value) };
    for (name, value) in found.file_variables {
        if !environment.iter().any(|known| known.name() == name) {
            environment.push(pair((name, value)));
        }
    }

    let (files, variables): (BTreeMap<_, _>, BTreeMap<_, _>) =
        found.secrets.into_iter().partition(|(name, _)| is_secret_file(name));
    environment.retain(|known| !variables.contains_key(known.name()));
    environment.extend(variables.into_iter().map(pair));

    let log = container_spec.definition.log_configuration.as_mut();
    if let Some(log) = log.filter(|log| !log.secret_options.is_empty()) {
        log.options.extend(found.log_options);
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_wins_over_files_and_secrets_over_both() {
        let pair = |name: &str, value: &str| ecs::KeyValuePair {
            name: Some(name.to_owned()),
            value: Some(value.to_owned()),
        };
        let map = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let definition = ecs::ContainerDefinition {
            environment: vec![pair("A", "own"), pair("C", "own")],
            ..Default::default()
        };
        let mut launch = ContainerSpec { definition, ..ContainerSpec::default() };
        let found = wire::GetContainerSecretsResponse {
            file_variables: map(&[("A", "file"), ("B", "file")]),
            secrets: map(&[("C", "secret"), ("/run/secrets/d", "in a file")]),
            ..Default::default()
        };
        let files = add(&mut launch, found);
        assert_eq!(files, map(&[("/run/secrets/d", "in a file")]));
        assert_eq!(launch.definition.environment, [pair("A", "own"), pair("B", "file"), pair("C", "secret")]);
        assert!(!format!("{launch:?}").contains("secret"), "nobody reads it in a log");
    }

    #[tokio::test(start_paused = true)]
    async fn fetching_secrets_times_out_without_a_controller() {
        let requested = fetch(&Controllers::default(), wire::GetContainerSecretsRequest::default()).await;
        assert!(requested.unwrap_err().starts_with("ResourceInitializationError: unable to pull secrets"));
    }
}
