//! Copies a service's task definition, so that a changed revision can be registered.

use berth_proto::ecs::v1 as ecs;

use crate::context::Session;
use crate::failure::Failure;

/// The name of an Express service's primary container.
pub(crate) const MAIN: &str = "Main";

/// Returns the request that registers a task definition again.
pub(crate) async fn fetch(
    session: &Session,
    arn: &str,
) -> Result<ecs::RegisterTaskDefinitionRequest, Failure> {
    let request = ecs::DescribeTaskDefinitionRequest {
        task_definition: Some(arn.to_owned()),
        include: vec![ecs::TaskDefinitionField::Tags.into()],
    };
    let response = session.client.call(request).await?;
    let (known, mut tags) = (response.task_definition.unwrap_or_default(), response.tags);
    // With the checksum, `berth apply` would take the changed revision for that of its file.
    tags.retain(|tag| tag.key() != "berth:checksum");
    // The copy is no resource of a stack.
    tags.retain(|tag| !tag.key().starts_with("aws:") && !tag.key().starts_with("cloudformation:"));
    // Every field is named, so that a new one cannot be dropped unnoticed.
    Ok(ecs::RegisterTaskDefinitionRequest {
        family: known.family,
        task_role_arn: known.task_role_arn,
        execution_role_arn: known.execution_role_arn,
        network_mode: known.network_mode,
        container_definitions: known.container_definitions,
        volumes: known.volumes,
        placement_constraints: known.placement_constraints,
        requires_compatibilities: known.requires_compatibilities,
        cpu: known.cpu,
        memory: known.memory,
        tags,
        pid_mode: known.pid_mode,
        ipc_mode: known.ipc_mode,
        proxy_configuration: known.proxy_configuration,
        inference_accelerators: known.inference_accelerators,
        ephemeral_storage: known.ephemeral_storage,
        runtime_platform: known.runtime_platform,
        enable_fault_injection: known.enable_fault_injection,
        trusted_execution_configuration: known.trusted_execution_configuration,
        empty_fields: None,
    })
}

/// Registers a revision, and returns its ARN.
pub(super) async fn register(
    session: &Session,
    request: ecs::RegisterTaskDefinitionRequest,
) -> Result<Option<String>, Failure> {
    Ok(session.client.call(request).await?.task_definition.unwrap_or_default().task_definition_arn)
}

/// Returns the index of the named container, or else of the main one.
pub(crate) fn container(
    definition: &ecs::RegisterTaskDefinitionRequest,
    name: Option<&str>,
) -> Result<usize, Failure> {
    let all = &definition.container_definitions;
    if let Some(at) = all.iter().position(|it| it.name() == name.unwrap_or(MAIN)) {
        return Ok(at);
    }
    let essential: Vec<usize> = (0..all.len()).filter(|at| all[*at].essential()).collect();
    let problem = match (name, essential.as_slice()) {
        (None, [only]) => return Ok(*only),
        (None, _) => "the service has several containers".to_owned(),
        (Some(name), _) => format!("the service has no container `{name}`"),
    };
    let names: Vec<&str> = all.iter().map(ecs::ContainerDefinition::name).collect();
    Err(Failure::usage(problem).hint(format!("use `--container` with one of: {}", names.join(", "))))
}

/// Returns what deploys the service from a file, if its tags say so.
pub(super) fn owner(service: &ecs::Service) -> Option<&'static str> {
    service.tags.iter().find_map(|tag| match tag.key() {
        "berth:manifest" => Some("an applied file"),
        "cloudformation:stack-name" => Some("a stack"),
        _ => None,
    })
}
