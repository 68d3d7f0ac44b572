//! Finds the secret values of a container, and masks them in Docker's errors, which quote the settings that they reject.

use std::collections::BTreeSet;

use berth_types::core::mask::Mask;
use bollard::auth::DockerCredentials;
use bollard::models::ContainerInspectResponse;

use crate::runtime::{ContainerSpec, Error, label, secret_names};

pub(super) fn masked(mut error: Error, mask: &Mask) -> Error {
    let (Error::Unavailable(text) | Error::NotFound(text) | Error::PortTaken(text) | Error::Rejected(text)) =
        &mut error;
    *text = mask.apply(text);
    error
}

/// Returns the secrets of a pull. Docker passes on the registry's response, which may quote the request's headers.
pub(super) fn of_login(login: Option<DockerCredentials>) -> Mask {
    let login = login.unwrap_or_default();
    let basic =
        login.username.zip(login.password.as_ref()).map(|(user, password)| format!("{user}:{password}"));
    Mask::of([basic, login.password, login.auth, login.identitytoken].into_iter().flatten())
}

/// Returns the secrets in the request that creates a container.
pub(super) fn of_spec(container_spec: &ContainerSpec) -> Mask {
    let (names, container) =
        (secret_names::parse(container_spec.labels.get(label::SECRETS)), &container_spec.definition);
    let variables = container.environment.iter().map(|pair| (pair.name(), pair.value()));
    of_settings(&names, variables, container.log_configuration.iter().flat_map(|log| &log.options))
}

/// Returns the secrets of an existing container. It blocks while it reads their files.
pub(super) fn of_container(found: ContainerInspectResponse) -> Mask {
    let (config, host) = (found.config.unwrap_or_default(), found.host_config.unwrap_or_default());
    let names = secret_names::parse(config.labels.unwrap_or_default().get(label::SECRETS));
    let variables = config.env.iter().flatten().filter_map(|variable| variable.split_once('='));
    let options = host.log_config.and_then(|log| log.config).unwrap_or_default();
    let mut mask = of_settings(&names, variables, options.iter());
    let files =
        host.mounts.iter().flatten().filter(|it| it.target.as_ref().is_some_and(|path| names.contains(path)));
    for content in files.filter_map(|file| std::fs::read_to_string(file.source.as_ref()?).ok()) {
        mask.add(&content);
    }
    mask
}

fn of_settings<'a>(
    names: &BTreeSet<String>,
    variables: impl Iterator<Item = (&'a str, &'a str)>,
    log_options: impl Iterator<Item = (&'a String, &'a String)>,
) -> Mask {
    let settings = variables.chain(log_options.map(|(name, value)| (name.as_str(), value.as_str())));
    Mask::of(settings.filter(|(name, _)| names.contains(*name)).map(|(_, value)| value))
}
