//! Resolves the values that a container definition only refers to: secrets, environment files, secret log options and
//! registry credentials. Agents fetch them when the container starts.

use std::collections::BTreeMap;

use berth_proto::agent::v1 as pb;
use berth_proto::convention::phrase;
use berth_proto::ecs::v1 as ecs;
use berth_state::secretsmanager::view::registry_login;
use berth_state::state::{RegionView, View};
use berth_types::core::time::Timestamp;
use berth_types::ecs::environment_file;
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::{TaskDefinition, router_file};
use berth_validation::secretsmanager::reference::{self, Source, Value};
use tonic::{Code, Status};

use crate::api::audit::record::CallRecord;
use crate::api::authorization::Workload;
use crate::api::authorization::execution::{ExecutionRole, check_without_role};
use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::services::aws::s3::limits::TASK_FILE_BYTES;

/// The prefix of the ECS agent's error message when it cannot retrieve a secret.
const FAILED: &str = phrase::SECRET_NOT_RETRIEVED;
const ENVIRONMENT_FILES: &str = "failed to download env files";
const ROUTER_FILE: &str = "unable to download firelens s3 config file";

/// The context for resolving a task definition's references: the snapshots of the replicated state to search, and the
/// role that reads the values.
pub(super) struct ReferenceResolver<'a> {
    pub(super) task: &'a Task,
    /// The region of the task.
    pub(super) home: &'a RegionView,
    /// The state of the whole installation, with all regions.
    pub(super) deployment: &'a View,
    /// The task's execution role, if it has one.
    pub(super) role: Option<ExecutionRole<'a>>,
    pub(super) record: Option<&'a CallRecord>,
}

// === impl ReferenceResolver ===

impl<'a> ReferenceResolver<'a> {
    pub(super) fn new(
        (task, definition): (&'a Task, &'a TaskDefinition),
        (home, deployment): (&'a RegionView, &'a View),
        now: Timestamp,
        record: Option<&'a CallRecord>,
    ) -> Self {
        let workload = Workload { definition: &definition.definition, overrides: task.overrides.as_deref() };
        let role = workload
            .execution_role()
            .map(|role| ExecutionRole::new(role, task, (home, deployment), now, record));
        Self { task, home, deployment, role, record }
    }

    fn value(&self, reference: &str) -> Result<Value, String> {
        let view = self.authorized_region(reference, &Source::of_value(reference))?;
        reference::resolve(reference, &view)
    }

    fn credentials(&self, reference: &str) -> Result<Value, String> {
        let view = self.authorized_region(reference, &Source::of_credentials(reference))?;
        reference::resolve_credentials(reference, &view)
    }

    /// Checks that the execution role may read `reference`, and returns the region that holds it.
    pub(super) fn authorized_region(
        &self,
        reference: &str,
        source: &Source<'_>,
    ) -> Result<RegionView, String> {
        match &self.role {
            Some(role) => role.check(source)?,
            None => check_without_role(source, self.task, (self.home, self.deployment), self.record)?,
        }
        Ok(self.deployment.region_of_reference(reference, self.home))
    }
}

// === impl Shared ===

impl Shared {
    /// Checks that a task like this one would get its secrets, logins and environment files. It reads no S3 object, and
    /// leaves no audit record, because no value leaves the controller.
    pub(crate) fn check_secrets(
        &self,
        task: &Task,
        definition: &TaskDefinition,
        whole: &View,
        home: &RegionView,
    ) -> Result<(), String> {
        let resolver = ReferenceResolver::new((task, definition), (home, whole), self.now(), None);
        let cause =
            |status: Status| status.message().trim_start_matches(FAILED).trim_start_matches(": ").to_owned();
        for container in &definition.definition.container_definitions {
            self.resolve_secrets(&container.secrets, &resolver).map_err(cause)?;
            let log_options = secret_log_options(container.log_configuration.as_ref());
            self.resolve_secrets(&log_options, &resolver).map_err(cause)?;
            self.registry(container, &resolver).map_err(cause)?;
            for id in container
                .docker_options
                .iter()
                .flat_map(|options| &options.files)
                .flat_map(|file| &file.secret_ids)
            {
                resolver.credentials(id)?;
            }
            for file in container
                .environment_files
                .iter()
                .map(ecs::EnvironmentFile::value)
                .chain(router_file(container))
            {
                resolver.authorized_region(file, &Source::of_file(file))?;
            }
        }
        Ok(())
    }

    /// Resolves all secrets, files and credentials that a container refers to. Fails if any reference cannot be
    /// resolved.
    pub(super) async fn container_secrets(
        &self,
        container: &str,
        (task, definition): (&Task, &TaskDefinition),
        reference_resolver: &ReferenceResolver<'_>,
    ) -> Result<pb::GetContainerSecretsResponse, Status> {
        let mut containers = definition.definition.container_definitions.iter();
        let Some(container) = containers.find(|known| known.name() == container) else {
            return Err(failed(&format!("the task has no container {container}")));
        };
        let overrides = task.overrides.as_deref();
        let mut secrets =
            self.resolve_secrets(&effective_secrets(container, overrides), reference_resolver)?;
        for file in container.docker_options.iter().flat_map(|options| &options.files) {
            let part = |id: &String| self.open(reference_resolver.credentials(id));
            secrets
                .insert(file.path().to_owned(), file.secret_ids.iter().map(part).collect::<Result<_, _>>()?);
        }
        let mut texts = Vec::new();
        for file in files(container, overrides) {
            texts.push(self.file(file.value(), ENVIRONMENT_FILES, reference_resolver).await?);
        }
        let log_router_configuration = match router_file(container) {
            Some(arn) => Some(self.file(arn, ROUTER_FILE, reference_resolver).await?),
            None => None,
        };
        Ok(pb::GetContainerSecretsResponse {
            file_variables: file_variables(&texts),
            log_router_configuration,
            secrets,
            log_options: self.resolve_secrets(
                &secret_log_options(container.log_configuration.as_ref()),
                reference_resolver,
            )?,
            registry: self.registry(container, reference_resolver)?,
        })
    }

    /// Reads the file that `reference` names: an S3 object, a parameter or a secret. `step` is the prefix of error
    /// messages.
    async fn file(
        &self,
        reference: &str,
        step: &str,
        reference_resolver: &ReferenceResolver<'_>,
    ) -> Result<String, Status> {
        let (source, in_step) =
            (Source::of_file(reference), |text: String| text.replace(ENVIRONMENT_FILES, step));
        let view = reference_resolver
            .authorized_region(reference, &source)
            .map_err(|text| failed(&in_step(text)))?;
        let found = berth_state::s3::view::locate(reference, reference_resolver.deployment)
            .filter(|_| matches!(source, Source::Object(_)));
        let Some(found) = found else {
            return self.open(reference::resolve_file(reference, &view).map_err(in_step));
        };
        let text =
            Box::pin(self.object_text((found.bucket_name, found.key), found.object, TASK_FILE_BYTES)).await;
        text.map_err(|error| match error {
            Error::Api(error) => failed(&format!("{step}: {reference}: {error}")),
            // Other errors are transient, and the agent retries.
            other => other.into(),
        })
    }

    fn resolve_secrets(
        &self,
        secrets: &[ecs::Secret],
        reference_resolver: &ReferenceResolver<'_>,
    ) -> Result<BTreeMap<String, String>, Status> {
        let open = |secret: &ecs::Secret| {
            let value = self.open(reference_resolver.value(secret.value_from()))?;
            Ok((secret.name().to_owned(), value))
        };
        secrets.iter().map(open).collect()
    }

    fn registry(
        &self,
        container: &ecs::ContainerDefinition,
        reference_resolver: &ReferenceResolver<'_>,
    ) -> Result<Option<pb::RegistryCredentials>, Status> {
        let ReferenceResolver { home, task, .. } = reference_resolver;
        let (named, value) = match &container.repository_credentials {
            Some(own) => {
                (own.credentials_parameter(), reference_resolver.credentials(own.credentials_parameter()))
            }
            // The cluster's login serves all its tasks, whatever their roles, as a login on each host would.
            None => match registry_login(home, task.cluster.as_str(), container.image()) {
                Some(name) => (name, reference::resolve_credentials(name, home)),
                None => return Ok(None),
            },
        };
        self.open_registry_login(named, value).map(Some)
    }

    /// Decrypts the secret `named`, which holds a login for a registry. The caller must have authorised its use.
    pub(crate) fn open_registry_login(
        &self,
        named: &str,
        value: Result<Value, String>,
    ) -> Result<pb::RegistryCredentials, Status> {
        let document = self.open(value)?;
        let document: serde_json::Value = serde_json::from_str(&document).unwrap_or_default();
        let member = |name: &str| document[name].as_str().map(str::to_owned);
        match (member("username"), member("password")) {
            (Some(username), Some(password)) => Ok(pb::RegistryCredentials { username, password }),
            _ => Err(failed(&format!(
                "unable to retrieve secret from asm: {named} is not a JSON document with username and password"
            ))),
        }
    }

    fn open(&self, value: Result<Value, String>) -> Result<String, Status> {
        let value = value.map_err(|text| failed(&text))?;
        let text =
            self.unseal(&value.associated_data, &value.sealed).map_err(|error| failed(&error.message))?;
        let Some(key) = value.json_key else { return Ok(text) };
        let document: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        match &document[key.as_str()] {
            serde_json::Value::String(text) => Ok(text.clone()),
            serde_json::Value::Null => Err(failed(&format!(
                "unable to retrieve secret from asm: retrieved secret from Secrets Manager did not contain json key {key}"
            ))),
            other => Ok(other.to_string()),
        }
    }
}

fn container_override<'a>(
    container: &ecs::ContainerDefinition,
    overrides: Option<&'a ecs::TaskOverride>,
) -> Option<&'a ecs::ContainerOverride> {
    overrides?.container_overrides.iter().find(|change| change.name() == container.name())
}

/// Returns the container's secrets. A secret is left out if the task's overrides set the same variable, because an
/// explicit override takes precedence.
fn effective_secrets(
    container: &ecs::ContainerDefinition,
    overrides: Option<&ecs::TaskOverride>,
) -> Vec<ecs::Secret> {
    let typed =
        container_override(container, overrides).map(|change| &*change.environment).unwrap_or_default();
    let is_typed = |secret: &&ecs::Secret| typed.iter().any(|pair| pair.name() == secret.name());
    container.secrets.iter().filter(|secret| !is_typed(secret)).cloned().collect()
}

/// Returns the environment files of the container's override, or of its definition if the override has none.
fn files<'a>(
    container: &'a ecs::ContainerDefinition,
    overrides: Option<&'a ecs::TaskOverride>,
) -> &'a [ecs::EnvironmentFile] {
    container_override(container, overrides)
        .map(|change| &*change.environment_files)
        .filter(|files| !files.is_empty())
        .unwrap_or(&container.environment_files)
}

fn secret_log_options(log: Option<&ecs::LogConfiguration>) -> Vec<ecs::Secret> {
    log.map(|log| log.secret_options.clone()).unwrap_or_default()
}

fn failed(text: &str) -> Status {
    Status::new(Code::FailedPrecondition, format!("{FAILED}: {text}"))
}

/// Merges environment files. Within a file, the last value of a variable wins. Across files, the first file that sets
/// it wins.
fn file_variables(texts: &[String]) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for text in texts {
        let variables: BTreeMap<_, _> = environment_file::parse(text).into_iter().collect();
        for (name, value) in variables {
            all.entry(name).or_insert(value);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environment_override_replaces_a_secret() {
        let secret =
            |name: &str| ecs::Secret { name: Some(name.to_owned()), value_from: Some("db".to_owned()) };
        let container = ecs::ContainerDefinition {
            name: Some("web".to_owned()),
            secrets: vec![secret("DATABASE_URL"), secret("KEY")],
            ..Default::default()
        };
        let typed =
            ecs::KeyValuePair { name: Some("DATABASE_URL".to_owned()), value: Some("staging".to_owned()) };
        let overrides = |name: &str| ecs::TaskOverride {
            container_overrides: vec![ecs::ContainerOverride {
                name: Some(name.to_owned()),
                environment: vec![typed.clone()],
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(effective_secrets(&container, Some(&overrides("web"))), [secret("KEY")]);
        assert_eq!(effective_secrets(&container, Some(&overrides("other"))).len(), 2);
        assert_eq!(effective_secrets(&container, None).len(), 2);
    }

    #[test]
    fn the_last_value_in_a_file_and_the_first_file_win() {
        let found = file_variables(&["A=1\nB=1\nA=2", "A=3\nC=3"].map(str::to_owned));
        let expected = [("A", "2"), ("B", "1"), ("C", "3")];
        assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    }

    #[test]
    fn override_files_replace_the_files_of_the_definition() {
        let file = |name: &str| ecs::EnvironmentFile {
            value: Some(name.to_owned()),
            ..ecs::EnvironmentFile::default()
        };
        let container = ecs::ContainerDefinition {
            name: Some("web".to_owned()),
            environment_files: vec![file("a"), file("b")],
            ..Default::default()
        };
        let overrides = |name: &str, environment_files: Vec<ecs::EnvironmentFile>| ecs::TaskOverride {
            container_overrides: vec![ecs::ContainerOverride {
                name: Some(name.to_owned()),
                environment_files,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(files(&container, None).len(), 2);
        assert_eq!(files(&container, Some(&overrides("web", vec![]))).len(), 2);
        assert_eq!(files(&container, Some(&overrides("db", vec![file("c")]))).len(), 2);
        assert_eq!(files(&container, Some(&overrides("web", vec![file("c")]))), [file("c")]);
    }
}
