//! Expresses the settings of `berth config` in the fields of an Express request, so that they deploy with the image.

use berth_proto::ecs::v1 as ecs;

use crate::cmd::config::{Changes, definition, has_failed, volume};
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::{api, release};

/// The fields of the request. Those that are `None` stay as they are.
pub(super) struct Configuration {
    pub(super) container: ecs::ExpressGatewayContainer,
    pub(super) storage: Option<ecs::ExpressGatewayStorage>,
    pub(super) hooks: Option<Vec<ecs::DeploymentLifecycleHook>>,
    pub(super) has_first_volume: bool,
    pub(super) is_retry: bool,
}

// === impl Configuration ===

impl Configuration {
    /// Applies `changes` to the primary container and to the service's `current` configuration, and stores their secrets.
    pub(super) async fn prepare(
        context: &Context,
        session: &Session,
        name: &str,
        changes: &Changes,
        current: Option<&ecs::ExpressGatewayServiceConfiguration>,
        mut container: ecs::ExpressGatewayContainer,
    ) -> Result<Self, Failure> {
        let service =
            if current.is_some() { describe(session, name).await? } else { ecs::Service::default() };
        let mut draft = match current.filter(|_| changes.attaches_volumes()) {
            Some(current) => definition::fetch(session, current.task_definition_arn()).await?,
            None => ecs::RegisterTaskDefinitionRequest {
                execution_role_arn: current.and_then(|it| it.execution_role_arn.clone()),
                container_definitions: vec![ecs::ContainerDefinition {
                    name: Some(definition::MAIN.to_owned()),
                    ..Default::default()
                }],
                ..Default::default()
            },
        };
        let (at, had_volume) = (definition::container(&draft, None)?, volume::is_written(&draft));
        let main = &mut draft.container_definitions[at];
        (main.environment, main.secrets) = (container.environment, container.secrets);
        let hooks = changes.hooks(release::hooks(&service), main)?;
        changes.apply(context, session, name, &mut draft, at).await?;
        let has_first_volume = !had_volume && volume::is_written(&draft);
        let main = draft.container_definitions.swap_remove(at);
        (container.environment, container.secrets) = (main.environment, main.secrets);
        let storage = ecs::ExpressGatewayStorage { volumes: draft.volumes, mount_points: main.mount_points };
        let storage = changes.attaches_volumes().then_some(storage);
        Ok(Self { container, storage, hooks, has_first_volume, is_retry: has_failed(&service) })
    }

    /// Returns the service after the request. Fails if an older controller has ignored the volumes or the hooks.
    pub(super) async fn confirm(&self, session: &Session, name: &str) -> Result<ecs::Service, Failure> {
        let service = describe(session, name).await?;
        let lacks_volumes = self.storage.is_some()
            && definition::fetch(session, service.task_definition()).await?.volumes.is_empty();
        if lacks_volumes || (self.hooks.is_some() && release::hooks(&service).is_empty()) {
            return Err(Failure::rejected(format!(
                "{name} is being deployed without its volumes or release command"
            ))
            .hint("the controllers may be too old for them: run `berth upgrade`, then this command again"));
        }
        Ok(service)
    }
}

async fn describe(session: &Session, name: &str) -> Result<ecs::Service, Failure> {
    Ok(api::services(session, &[name.to_owned()]).await?.services.pop().unwrap_or_default())
}
