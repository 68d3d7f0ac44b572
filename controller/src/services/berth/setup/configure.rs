//! The steps of `ConfigureService`. A change registers a copy of the service's task definition, so a rollback undoes it.

use berth_proto::admin::v1::{ConfigureServiceRequest, ConfigureServiceResponse};
use berth_proto::convention::{self, MAIN, has_failed};
use berth_proto::ecs::v1 as ecs;
use tonic::Status;

use super::changes::Changes;
use super::steps::{Steps, given, rejected};
use super::volume;
use crate::api::error::invalid_settings;

/// The fields of an Express request that the changes affect.
struct Express<'a> {
    container: &'a mut ecs::ExpressGatewayContainer,
    storage: &'a mut Option<ecs::ExpressGatewayStorage>,
    scaling: &'a mut Option<ecs::ExpressGatewayScalingTarget>,
    execution_role_arn: Option<String>,
}

pub(super) async fn run(
    steps: &Steps,
    request: &ConfigureServiceRequest,
) -> Result<ConfigureServiceResponse, Status> {
    let changes = Changes::read(request.changes.clone().unwrap_or_default())?;
    let is_main = ["", MAIN].contains(&request.container.as_str());
    let response = match (request.create_express.clone(), request.update_express.clone()) {
        (None, None) => Box::pin(update(steps, &changes, &request.container)).await?,
        _ if changes.affects_image() => return Err(rejected("an Express request names its image itself")),
        (Some(create), None) if is_main => Box::pin(create_express(steps, &changes, create)).await?,
        (None, Some(update)) if is_main => Box::pin(update_express(steps, &changes, update)).await?,
        _ => return Err(rejected("container, create_express and update_express exclude each other")),
    };
    Ok(ConfigureServiceResponse { notes: steps.notes(), ..response })
}

async fn update(
    steps: &Steps,
    changes: &Changes,
    container: &str,
) -> Result<ConfigureServiceResponse, Status> {
    let (name, service) = (&steps.service, steps.find_service().await?.ok_or_else(|| steps.no_service())?);
    if service.task_definition().is_empty() {
        return Err(rejected(format!("service {name} is configured through its task sets")));
    }
    let before = steps.definition(service.task_definition()).await?;
    let (at, mut after) = (
        convention::container(&before, given(container).as_deref()).map_err(invalid_settings)?,
        before.clone(),
    );
    let hooks = changes.hooks(convention::hooks(&service), &before.container_definitions[at])?;
    Box::pin(changes.apply(steps, &mut after, at)).await?;
    let mut request = ecs::UpdateServiceRequest {
        force_new_deployment: has_failed(&service).then_some(true),
        deployment_configuration: hooks
            .map(|lifecycle_hooks| ecs::DeploymentConfiguration { lifecycle_hooks, ..Default::default() }),
        ..steps.update()
    };
    if after != before {
        request.task_definition =
            steps.call(after.clone()).await?.task_definition.and_then(|it| it.task_definition_arn);
        if let Some(tool) = owner(&service) {
            steps.note(&format!("{name} belongs to {tool}, whose next deployment undoes this change."));
        }
    } else if !request.force_new_deployment() {
        steps.note(match request.deployment_configuration {
            Some(_) => "The change of the release command applies from the next deployment.",
            None => "Nothing changed.",
        });
    }
    let updated = steps.call(request).await?.service;
    if volume::is_written(&after) && !volume::is_written(&before) {
        Box::pin(volume::limit_scaling(steps, &service)).await?;
    }
    Ok(ConfigureServiceResponse {
        service: updated,
        container: Some(after.container_definitions.swap_remove(at)),
        ..Default::default()
    })
}

async fn create_express(
    steps: &Steps,
    changes: &Changes,
    mut request: ecs::CreateExpressGatewayServiceRequest,
) -> Result<ConfigureServiceResponse, Status> {
    (request.cluster, request.service_name) = (Some(steps.cluster.clone()), Some(steps.service.clone()));
    let fields = Express {
        container: request.primary_container.get_or_insert_default(),
        storage: &mut request.storage,
        scaling: &mut request.scaling_target,
        execution_role_arn: request.execution_role_arn.clone(),
    };
    let container = Box::pin(fields.change(steps, changes, None)).await?;
    if let Some(hooks) = changes.hooks(&request.lifecycle_hooks, &container)? {
        request.lifecycle_hooks = hooks;
    }
    steps.call(request).await?;
    Ok(ConfigureServiceResponse {
        service: steps.find_service().await?,
        container: Some(container),
        ..Default::default()
    })
}

async fn update_express(
    steps: &Steps,
    changes: &Changes,
    mut request: ecs::UpdateExpressGatewayServiceRequest,
) -> Result<ConfigureServiceResponse, Status> {
    let service = steps.find_service().await?.ok_or_else(|| steps.no_service())?;
    request.service_arn.clone_from(&service.service_arn);
    let describe = ecs::DescribeExpressGatewayServiceRequest {
        service_arn: service.service_arn.clone(),
        ..Default::default()
    };
    let current = steps
        .call(describe)
        .await?
        .service
        .and_then(|it| it.active_configurations.into_iter().next())
        .unwrap_or_default();
    let fields = Express {
        container: request
            .primary_container
            .get_or_insert_with(|| current.primary_container.clone().unwrap_or_default()),
        storage: &mut request.storage,
        scaling: &mut request.scaling_target,
        execution_role_arn: request.execution_role_arn.clone().or_else(|| current.execution_role_arn.clone()),
    };
    let container = Box::pin(fields.change(steps, changes, Some(&current))).await?;
    request.primary_container.take_if(|it| Some(&*it) == current.primary_container.as_ref());
    let hooks = request
        .lifecycle_hooks
        .as_ref()
        .map_or_else(|| convention::hooks(&service), |it| it.items.as_slice());
    if let Some(items) = changes.hooks(hooks, &container)? {
        request.lifecycle_hooks = Some(ecs::DeploymentLifecycleHookList { items });
    }
    request.force_new_deployment = has_failed(&service).then_some(true).or(request.force_new_deployment);
    let target_configuration = steps.call(request).await?.service.and_then(|it| it.target_configuration);
    Ok(ConfigureServiceResponse {
        service: steps.find_service().await?,
        container: Some(container),
        target_configuration,
        notes: Vec::new(),
    })
}

// === impl Express ===

impl Express<'_> {
    /// Applies the changes to a draft of the task definition, and copies the result into the request. Returns the container.
    async fn change(
        self,
        steps: &Steps,
        changes: &Changes,
        current: Option<&ecs::ExpressGatewayServiceConfiguration>,
    ) -> Result<ecs::ContainerDefinition, Status> {
        let mut draft = match current.filter(|_| changes.affects_volumes() && self.storage.is_none()) {
            Some(current) => steps.definition(current.task_definition_arn()).await?,
            None => {
                let ecs::ExpressGatewayStorage { volumes, mount_points } =
                    self.storage.clone().unwrap_or_default();
                let main = ecs::ContainerDefinition {
                    name: Some(MAIN.to_owned()),
                    mount_points,
                    ..Default::default()
                };
                ecs::RegisterTaskDefinitionRequest {
                    container_definitions: vec![main],
                    volumes,
                    ..Default::default()
                }
            }
        };
        draft.execution_role_arn = self.execution_role_arn;
        let (at, had_volume) =
            (convention::container(&draft, None).map_err(invalid_settings)?, volume::is_written(&draft));
        let main = &mut draft.container_definitions[at];
        (main.environment, main.secrets) =
            (self.container.environment.clone(), self.container.secrets.clone());
        Box::pin(changes.apply(steps, &mut draft, at)).await?;
        if !had_volume && volume::is_written(&draft) {
            let scaling = self.scaling.get_or_insert_default();
            let minimum = scaling.min_task_count.or_else(|| current?.scaling_target.as_ref()?.min_task_count);
            scaling.max_task_count.get_or_insert_with(|| volume::max_tasks(steps, minimum));
        }
        let main = draft.container_definitions.swap_remove(at);
        (self.container.environment, self.container.secrets) =
            (main.environment.clone(), main.secrets.clone());
        if changes.affects_volumes() {
            *self.storage = Some(ecs::ExpressGatewayStorage {
                volumes: draft.volumes,
                mount_points: main.mount_points.clone(),
            });
        }
        Ok(main)
    }
}

/// Returns what deploys the service from a file, if its tags say so.
fn owner(service: &ecs::Service) -> Option<&'static str> {
    service.tags.iter().find_map(|tag| match tag.key() {
        "berth:manifest" => Some("an applied file"),
        "cloudformation:stack-name" => Some("a stack"),
        _ => None,
    })
}
