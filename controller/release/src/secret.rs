//! Stores the secrets of a file in Secrets Manager.

use berth_proto::ecs::v1 as ecs;
use berth_proto::secretsmanager::v1::{
    CreateSecretRequest, DescribeSecretRequest, GetSecretValueRequest, PutSecretValueRequest, Tag,
};

use berth_client::Failure;
use berth_client::Session;
use berth_client::deploy::deployed;
use berth_client::owner;

use crate::desired::Desired;

/// How a stored secret differs from its file.
pub(crate) enum Stored {
    Absent,
    Same,
    Other(String),
}

pub(crate) async fn compare(session: &Session, name: &str, value: &str) -> Result<Stored, Failure> {
    // Check that the secret exists first. A missing secret has no tags, so reading its value would be denied to an
    // access key that is limited to one cluster.
    let request = DescribeSecretRequest { secret_id: Some(name.to_owned()) };
    let Some(found) = deployed::find(session, request).await? else { return Ok(Stored::Absent) };
    if found.deleted_date.is_some() {
        return Err(Failure::rejected(format!("secret {name} is scheduled for deletion"))
            .hint(format!("run `berth secret restore {name}`")));
    }
    let request = GetSecretValueRequest { secret_id: Some(name.to_owned()), ..Default::default() };
    let Some(stored) = deployed::find(session, request).await? else { return Ok(Stored::Absent) };
    if stored.secret_string() == value {
        return Ok(Stored::Same);
    }
    // The other cluster's deployers could read the new value.
    match owner::other_of_secret(session, name, &found.tags) {
        Some(other) => Err(Failure::rejected(format!("secret {name} belongs to the cluster {other}"))
            .hint("choose another name, or remove the secret's tag berth:cluster to share it")),
        None => Ok(Stored::Other(stored.secret_string().to_owned())),
    }
}

/// Returns whether a name stands for one value alone, as with the `secrets`, `configs` and secret variables of Compose.
pub(crate) fn is_versioned(name: &str) -> bool {
    name.starts_with("compose/")
}

/// Returns whether the containers read a secret, which they may name by its ARN.
pub(crate) fn is_used(containers: &[ecs::ContainerDefinition], secret: &str) -> bool {
    let names_it = |reference: &str| {
        let name = reference.split_once(":secret:").map_or(reference, |(_, name)| name);
        name.strip_prefix(secret).is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '-']))
    };
    containers.iter().any(|container| {
        let log_options = container.log_configuration.iter().flat_map(|log| &log.secret_options);
        let mut variables = container.secrets.iter().chain(log_options).map(ecs::Secret::value_from);
        let login = container.repository_credentials.as_ref();
        variables.any(names_it)
            || login.is_some_and(|login| names_it(login.credentials_parameter()))
            || mounts(container, secret)
    })
}

fn mounts(container: &ecs::ContainerDefinition, secret: &str) -> bool {
    let files = container.docker_options.iter().flat_map(|options| &options.files);
    files.flat_map(|file| &file.secret_ids).any(|id| id == secret)
}

/// Gives a secret the value that it has in the content.
pub(crate) async fn put(session: &Session, desired: &Desired, name: &str) -> Result<(), Failure> {
    let Some(wanted) = desired.content.secrets.iter().rfind(|secret| secret.name == name) else {
        return Ok(());
    };
    let value = wanted.value.as_str();
    let stored = compare(session, name, value).await?;
    let mut tags = owner::secret(session);
    // Retention may delete such a secret once nothing uses it.
    let mut definitions = desired.content.task_definitions.iter();
    if is_versioned(name) && definitions.any(|definition| is_used(&definition.container_definitions, name)) {
        tags.push(Tag { key: Some(owner::GENERATED.to_owned()), value: Some("true".to_owned()) });
    }
    let name = Some(name.to_owned());
    let secret_string = Some(value.to_owned());
    match stored {
        Stored::Absent => {
            let request = CreateSecretRequest { name, secret_string, tags, ..Default::default() };
            session.client.call(request).await.map(drop)
        }
        Stored::Other(_) => {
            let request = PutSecretValueRequest { secret_id: name, secret_string, ..Default::default() };
            session.client.call(request).await.map(drop)
        }
        Stored::Same => Ok(()),
    }
}
