//! Changes to a service's configuration, and their effect on its task definition and hooks. What they do not name stays.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as ecs;

use super::secret;
use super::volume::{self, Mount};
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::release::{DEFAULT_MINUTES, Release};

/// With the value `none`, this label lets a container have secrets without an execution role.
const ROLE_LABEL: &str = "berth.execution-role";

/// Source: ECS quotas, "Task definition size".
const DEFINITION_BYTES: usize = 64 * 1024;
/// The least that the ARN of a secret's version adds to the secret's name.
const REFERENCE_BYTES: usize = 90;

#[derive(Default, PartialEq)]
pub(crate) struct Changes {
    pub(super) variables: BTreeMap<String, Setting>,
    pub(super) attach: Vec<Mount>,
    pub(super) detach: Vec<String>,
    /// The new release command. An empty one removes it.
    pub(super) release: Option<Vec<String>>,
    pub(super) release_minutes: Option<i32>,
}

/// The new state of a variable.
#[derive(PartialEq)]
pub(super) enum Setting {
    Unset,
    Plain(String),
    /// A value to store as a secret of the service.
    Secret(String),
    /// The name or ARN of an existing secret or parameter.
    From(String),
}

// === impl Changes ===

impl Changes {
    pub(super) fn removing(names: Vec<String>, detach: Vec<String>, removes_release: bool) -> Self {
        let variables = names.into_iter().map(|name| (name, Setting::Unset)).collect();
        Self { variables, detach, release: removes_release.then(Vec::new), ..Self::default() }
    }

    /// Drops the changes to the variables that `berth up --env` sets, so that it overrides files as in Docker.
    pub(crate) fn yield_to(&mut self, given: &[ecs::KeyValuePair]) {
        self.variables.retain(|name, _| given.iter().all(|it| it.name() != name));
    }

    pub(crate) fn attaches_volumes(&self) -> bool {
        !self.attach.is_empty()
    }

    /// Returns the service's new lifecycle hooks, or `None` if they stay.
    pub(crate) fn hooks(
        &self,
        before: &[ecs::DeploymentLifecycleHook],
        container: &ecs::ContainerDefinition,
    ) -> Result<Option<Vec<ecs::DeploymentLifecycleHook>>, Failure> {
        let known = before.iter().enumerate().find_map(|(at, hook)| Some((at, Release::of(hook)?)));
        let place = known.as_ref().map_or(before.len()..before.len(), |(at, _)| *at..at + 1);
        let timeout_minutes = known.as_ref().map_or(DEFAULT_MINUTES, |(_, it)| it.timeout_minutes);
        let timeout_minutes = self.release_minutes.unwrap_or(timeout_minutes);
        let release = match (self.release.clone(), known) {
            (None, _) if self.release_minutes.is_none() => return Ok(None),
            (None, None) => {
                return Err(
                    Failure::usage("the service has no release command").hint("add `--release COMMAND`")
                );
            }
            (None, Some((_, known))) => Some(Release { timeout_minutes, ..known }),
            (Some(command), _) if command.is_empty() => None,
            (Some(_), _) if !container.essential.unwrap_or(true) => {
                return Err(Failure::usage(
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
    fn check_size(&self, session: &Session, service: &str) -> Result<(), Failure> {
        let size = |(name, setting): (&String, &Setting)| match setting {
            Setting::Unset => 0,
            Setting::Plain(text) | Setting::From(text) => name.len() + text.len(),
            Setting::Secret(_) => {
                name.len() + secret::own_name(session, service, name).len() + REFERENCE_BYTES
            }
        };
        match self.variables.iter().map(size).sum() {
            0..=DEFINITION_BYTES => Ok(()),
            bytes => Err(Failure::rejected(format!(
                "the variables need over {bytes} bytes, and the task definition of {service} can have {DEFINITION_BYTES}"
            ))),
        }
    }

    /// Changes the container at index `at`, and stores the values of its secrets. Running tasks do not see these values.
    pub(crate) async fn apply(
        &self,
        context: &Context,
        session: &Session,
        service: &str,
        definition: &mut ecs::RegisterTaskDefinitionRequest,
        at: usize,
    ) -> Result<(), Failure> {
        self.check_size(session, service)?;
        for name in &self.detach {
            context.output.note(&volume::detach(definition, at, service, name));
        }
        for mount in &self.attach {
            if let Some(name) = mount.attach(definition, at, service)? {
                context.output.note(&volume::origin(session, &name).await);
            }
        }
        let role = definition.execution_role_arn.clone();
        let container = &mut definition.container_definitions[at];
        for (name, setting) in &self.variables {
            let (value, value_from) = match setting {
                Setting::Unset => (None, None),
                Setting::Plain(value) => (Some(value.clone()), None),
                Setting::From(source) => (None, Some(secret::reference(session, source).await?)),
                Setting::Secret(value) => {
                    let id = secret::own_name(session, service, name);
                    (None, Some(secret::store(context, session, &id, value, role.as_deref()).await?))
                }
            };
            let plain = value.map(|value| ecs::KeyValuePair { name: Some(name.clone()), value: Some(value) });
            let secret =
                value_from.map(|from| ecs::Secret { name: Some(name.clone()), value_from: Some(from) });
            let was_plain = replace(&mut container.environment, |it| it.name() == name, plain);
            let was_secret = replace(&mut container.secrets, |it| it.name() == name, secret);
            match setting {
                Setting::Unset if !was_plain && !was_secret => {
                    context.output.note(&format!("{name:?} is not set."))
                }
                Setting::Plain(_) if was_secret => {
                    context
                        .output
                        .note(&format!("{name} was a secret, and is now a variable that viewers can read."));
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
