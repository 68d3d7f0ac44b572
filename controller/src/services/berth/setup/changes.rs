//! Changes to a service's configuration, and their effect on its task definition and hooks. What they do not name stays.

use std::collections::BTreeMap;

use berth_proto::admin::v1::ConfigurationChanges;
use berth_proto::convention::{RELEASE_MINUTES, Release, registry_of, secret_name};
use berth_proto::ecs::v1 as ecs;
use tonic::Status;

use super::steps::{Steps, rejected};
use super::{secret, volume};
use crate::api::error::invalid_settings;

/// With the value `none`, this label lets a container have secrets without an execution role.
const ROLE_LABEL: &str = "berth.execution-role";

/// Source: ECS quotas, "Task definition size".
const DEFINITION_BYTES: usize = 64 * 1024;
/// The least that the ARN of a secret's version adds to the secret's name.
const REFERENCE_BYTES: usize = 90;

/// Bounds the steps of one request. No task definition has room for more.
const ENTRIES: usize = 5_000;

pub(super) struct Changes {
    /// Empty if the image stays.
    image: String,
    variables: BTreeMap<String, Setting>,
    attach: Vec<ecs::MountPoint>,
    detach: Vec<String>,
    /// The new release command. An empty one removes it.
    release: Option<Vec<String>>,
    release_minutes: Option<i32>,
}

/// The new state of a variable.
enum Setting {
    Unset,
    Plain(String),
    /// A value to store as a secret of the service.
    Secret(String),
    /// The name or ARN of an existing secret or parameter.
    From(String),
}

// === impl Changes ===

impl Changes {
    pub(super) fn read(given: ConfigurationChanges) -> Result<Self, Status> {
        let mut all = Vec::from_iter(given.unset.into_iter().map(|name| (name, Setting::Unset)));
        all.extend(
            given.environment.iter().map(|it| (it.name().to_owned(), Setting::Plain(it.value().to_owned()))),
        );
        all.extend(given.secret_values.into_iter().map(|it| (it.name, Setting::Secret(it.value))));
        all.extend(
            given.secrets.iter().map(|it| (it.name().to_owned(), Setting::From(it.value_from().to_owned()))),
        );
        if all.len() + given.attach.len() + given.detach.len() > ENTRIES {
            return Err(rejected(format!("a request can change {ENTRIES} variables and volumes")));
        }
        let mut variables = BTreeMap::new();
        for (name, setting) in all {
            if name.is_empty() || variables.insert(name.clone(), setting).is_some() {
                return Err(invalid_settings(format!(
                    "the variable {name:?} has no name, or is given more than once"
                )));
            }
        }
        let release = match (given.release_command.is_empty(), given.remove_release_command) {
            (true, false) => None,
            (false, true) => return Err(invalid_settings("the release command is both set and removed")),
            _ => Some(given.release_command),
        };
        Ok(Self {
            image: given.image,
            variables,
            attach: given.attach,
            detach: given.detach,
            release,
            release_minutes: given.release_timeout_minutes,
        })
    }

    pub(super) fn affects_image(&self) -> bool {
        !self.image.is_empty()
    }

    pub(super) fn affects_volumes(&self) -> bool {
        !self.attach.is_empty() || !self.detach.is_empty()
    }

    /// Returns the service's new lifecycle hooks, or `None` if they stay.
    pub(super) fn hooks(
        &self,
        before: &[ecs::DeploymentLifecycleHook],
        container: &ecs::ContainerDefinition,
    ) -> Result<Option<Vec<ecs::DeploymentLifecycleHook>>, Status> {
        let known = before.iter().enumerate().find_map(|(at, hook)| Some((at, Release::of(hook)?)));
        let place = known.as_ref().map_or(before.len()..before.len(), |(at, _)| *at..at + 1);
        let timeout_minutes = known.as_ref().map_or(RELEASE_MINUTES, |(_, it)| it.timeout_minutes);
        let timeout_minutes = self.release_minutes.unwrap_or(timeout_minutes);
        let release = match (self.release.clone(), known) {
            (None, _) if self.release_minutes.is_none() => return Ok(None),
            (None, None) => {
                return Err(invalid_settings("the service has no release command"));
            }
            (None, Some((_, known))) => Some(Release { timeout_minutes, ..known }),
            (Some(command), _) if command.is_empty() => None,
            (Some(_), _) if !container.essential.unwrap_or(true) => {
                return Err(invalid_settings(
                    "a release command needs an essential container, whose exit ends its task",
                ));
            }
            (Some(command), _) => {
                Some(Release { container: container.name().to_owned(), command, timeout_minutes })
            }
        };
        let mut after = before.to_vec();
        after.splice(place, release.as_ref().map(Release::hook));
        Ok((after != before).then_some(after))
    }

    /// Refuses variables that cannot fit into a task definition, before their secrets are stored.
    fn check_size(&self, steps: &Steps, service: &str) -> Result<(), Status> {
        let size = |(name, setting): (&String, &Setting)| match setting {
            Setting::Unset => 0,
            Setting::Plain(text) | Setting::From(text) => name.len() + text.len(),
            Setting::Secret(_) => {
                name.len() + secret_name(&steps.cluster, service, name).len() + REFERENCE_BYTES
            }
        };
        match self.variables.iter().map(size).sum() {
            0..=DEFINITION_BYTES => Ok(()),
            bytes => Err(rejected(format!(
                "the variables need over {bytes} bytes, and the task definition of {service} can have {DEFINITION_BYTES}"
            ))),
        }
    }

    /// Changes the container at index `at`, and stores the values of its secrets. Running tasks do not see these values.
    pub(super) async fn apply(
        &self,
        steps: &Steps,
        definition: &mut ecs::RegisterTaskDefinitionRequest,
        at: usize,
    ) -> Result<(), Status> {
        let service = steps.service.as_str();
        self.check_size(steps, service)?;
        for name in &self.detach {
            steps.note(&volume::detach(definition, at, service, name));
        }
        for mount in &self.attach {
            if let Some(name) = volume::attach(mount, definition, at, service)? {
                steps.note(&volume::origin(steps, &name).await);
            }
        }
        let role = definition.execution_role_arn.clone();
        let container = &mut definition.container_definitions[at];
        if self.affects_image() {
            replace_image(container, &self.image);
        }
        for (name, setting) in &self.variables {
            let (value, value_from) = match setting {
                Setting::Unset => (None, None),
                Setting::Plain(value) => (Some(value.clone()), None),
                Setting::From(source) => (None, Some(secret::reference(steps, source).await?)),
                Setting::Secret(value) => {
                    let id = secret_name(&steps.cluster, service, name);
                    (None, Some(secret::store(steps, &id, value, role.as_deref()).await?))
                }
            };
            let plain = value.map(|value| ecs::KeyValuePair { name: Some(name.clone()), value: Some(value) });
            let secret =
                value_from.map(|from| ecs::Secret { name: Some(name.clone()), value_from: Some(from) });
            let was_plain = replace(&mut container.environment, |it| it.name() == name, plain);
            let was_secret = replace(&mut container.secrets, |it| it.name() == name, secret);
            match setting {
                Setting::Unset if !was_plain && !was_secret => steps.note(&format!("{name:?} is not set.")),
                Setting::Plain(_) if was_secret => {
                    steps.note(&format!("{name} was a secret, and is now a variable that viewers can read."));
                }
                _ => {}
            }
        }
        if role.is_none() && !container.secrets.is_empty() {
            container.docker_labels.insert(ROLE_LABEL.to_owned(), "none".to_owned());
        } else if container.log_configuration.as_ref().is_none_or(|it| it.secret_options.is_empty()) {
            container.docker_labels.remove(ROLE_LABEL);
        }
        Ok(())
    }
}

/// A login is never sent to another registry than the one that it was given for.
fn replace_image(container: &mut ecs::ContainerDefinition, image: &str) {
    if registry_of(image) != registry_of(container.image()) {
        container.repository_credentials = None;
        if let Some(options) = &mut container.docker_options
            && options.pull_policy() == ecs::DockerPullPolicy::Never
        {
            options.set_pull_policy(ecs::DockerPullPolicy::Missing);
        }
    }
    container.image = Some(image.to_owned());
}

/// Replaces all matching entries with `new`, and returns whether there were any. The order is kept, so that setting the
/// current value makes no new revision.
fn replace<T>(list: &mut Vec<T>, matches: impl Fn(&T) -> bool, new: Option<T>) -> bool {
    let found = list.iter().position(&matches);
    list.retain(|it| !matches(it));
    if let Some(new) = new {
        list.insert(found.unwrap_or(list.len()), new);
    }
    found.is_some()
}
