//! CodeDeploy deployments. Each is translated into an ECS service deployment that shifts traffic.

use berth_proto::codedeploy::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use berth_state::command::Command;
use berth_state::elbv2::view::weight;
use berth_state::state::{Installation, State};
use berth_types::codedeploy::{Command as Change, Deployment};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ServiceDeploymentId;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{ContinueServiceDeployment, StopServiceDeployment};
use berth_types::ecs::service::rollout::{
    HookStatus, ServiceDeployment, ServiceDeploymentStatus, Stage, StopKind,
};
use berth_types::ecs::service::settings::HookAction;

use super::{appspec, cluster, config, error, group, rollback};
use crate::ecs::service;
use crate::{Accepted, Admission, unsupported};

/// The characters that deployment ids consist of.
const ID_ALPHABET: &[u8; 32] = b"ABCDEFGHJKLMNPQRSTUVWXYZ23456789";

/// Resolves a deployment group's pair of target groups. Returns the ARN of the first target group, and an ECS
/// configuration with the second target group and the listener rules.
pub(super) fn target_group_pair(
    spec: &pb::DeploymentGroupInfo,
    view: &State,
) -> Result<(String, ecs::AdvancedConfiguration), ApiError> {
    let pairs = spec.load_balancer_info.as_ref().map(|given| given.target_group_pair_info_list.as_slice());
    let Some([pair]) = pairs else {
        return Err(ApiError::invalid(
            "loadBalancerInfo must have exactly one element in targetGroupPairInfoList.",
        ));
    };
    let arn = |given: &pb::TargetGroupInfo| {
        let found = view.elb().groups().find(|group| group.name == given.name());
        let found = found.map(|group| group.arn(view.scope()));
        found.ok_or_else(|| ApiError::invalid(format!("There is no target group {}.", given.name())))
    };
    let [one, other] = pair.target_groups.as_slice() else {
        return Err(ApiError::invalid(
            "targetGroups of targetGroupPairInfoList must have two target groups.",
        ));
    };
    let (one, other) = (arn(one)?, arn(other)?);
    let rule = |route: Option<&pb::TrafficRoute>, what: &str| {
        let listener = route.and_then(|route| route.listener_arns.first());
        let Some(listener) = listener else { return Ok(None) };
        weight::rule_between(view, listener, [&one, &other]).map(Some).ok_or_else(|| {
            ApiError::invalid(format!(
                "No rule of the listener {listener} in {what} forwards to exactly one of the two target groups."
            ))
        })
    };
    let production = rule(pair.prod_traffic_route.as_ref(), "prodTrafficRoute")?;
    let advanced = ecs::AdvancedConfiguration {
        alternate_target_group_arn: Some(other.clone()),
        production_listener_rule: Some(
            production
                .ok_or_else(|| ApiError::invalid("prodTrafficRoute must specify exactly one listener."))?,
        ),
        test_listener_rule: rule(pair.test_traffic_route.as_ref(), "testTrafficRoute")?,
        role_arn: spec.service_role_arn.clone(),
    };
    Ok((one, advanced))
}

/// Validates CreateDeployment, and returns the new deployment's id. The revision's content must be JSON.
pub fn create(
    request: &pb::CreateDeploymentRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let group = group(request.application_name(), request.deployment_group_name(), view)?;
    let spec = &group.spec;
    let file = app_spec(request)?;
    let (target_group_arn, advanced) = target_group_pair(spec, view)?;
    let name = request.deployment_config_name.as_deref().unwrap_or_else(|| spec.deployment_config_name());
    let mut configuration = config::strategy(&config::find(name, view)?);
    let (bake, timeout) = wait_times(spec.blue_green_deployment_configuration.clone().unwrap_or_default());
    configuration.bake_time_in_minutes = Some(bake);
    configuration.lifecycle_hooks = file.hooks.iter().map(hook).collect();
    if let Some(minutes) = timeout {
        // Pause before production traffic shifts, until a user calls ContinueDeployment.
        configuration.lifecycle_hooks.push(pause(minutes));
    }
    let alarms = request.override_alarm_configuration.as_ref().or(spec.alarm_configuration.as_ref());
    let back = request.auto_rollback_configuration.as_ref().or(spec.auto_rollback_configuration.as_ref());
    let goes_back = back.is_some_and(|back| {
        back.enabled() && back.events.iter().any(|event| event == "DEPLOYMENT_STOP_ON_ALARM")
    });
    configuration.alarms = Some(ecs::DeploymentAlarms {
        alarm_names: alarms
            .iter()
            .flat_map(|given| &given.alarms)
            .map(|alarm| alarm.name().to_owned())
            .collect(),
        enable: Some(alarms.is_some_and(|given| given.enabled() && !given.alarms.is_empty())),
        rollback: Some(goes_back),
    });
    let target = spec.ecs_services.first().cloned().unwrap_or_default();
    let update = ecs::UpdateServiceRequest {
        cluster: Some(cluster(target.cluster_name(), view)?),
        service: target.service_name.clone(),
        task_definition: Some(file.task_definition),
        platform_version: file.platform_version,
        network_configuration: file.network,
        capacity_provider_strategy: file
            .providers
            .map(|items| ecs::CapacityProviderStrategyItemList { items }),
        force_new_deployment: Some(true),
        deployment_configuration: Some(configuration),
        load_balancers: Some(ecs::LoadBalancerList {
            items: vec![ecs::LoadBalancer {
                target_group_arn: Some(target_group_arn),
                container_name: Some(file.container),
                container_port: Some(file.port),
                advanced_configuration: Some(advanced),
                ..Default::default()
            }],
        }),
        ..Default::default()
    };
    let (key, command) = service::deploy(&update, view, admission)?;
    let record =
        started_deployment(&command).ok_or_else(|| ApiError::client("The service was not deployed."))?;
    let mut number = admission.ids.number();
    let mut id = "d-".to_owned();
    for _ in 0..9 {
        let letter = usize::try_from(number % 32).unwrap_or(0);
        id.push(char::from(ID_ALPHABET[letter]));
        number /= 32;
    }
    let deployment = Deployment {
        id: id.clone(),
        spec: Wire::new(pb::CreateDeploymentRequest {
            deployment_config_name: Some(name.to_owned()),
            revision: request.revision.clone().map(without_s3_content),
            ..request.clone()
        }),
        service: key,
        record,
        created_at: admission.now,
    };
    let noted = Command::CodeDeploy(Box::new(Change::Deploy(Box::new(deployment))));
    Ok((id, Command::Together(vec![command, noted])))
}

/// Returns the id of the ECS service deployment that `command` starts.
fn started_deployment(command: &Command) -> Option<ServiceDeploymentId> {
    if let Command::Together(commands) = command {
        return commands.iter().find_map(started_deployment);
    }
    let Command::UpdateService(update) = command else { return None };
    update.deployment.as_ref()?.record.as_ref().map(|record| record.id)
}

fn hook((stage, who): &(ecs::DeploymentLifecycleHookStage, String)) -> ecs::DeploymentLifecycleHook {
    ecs::DeploymentLifecycleHook {
        hook_target_arn: Some(who.clone()),
        lifecycle_stages: vec![(*stage).into()],
        ..Default::default()
    }
}

fn pause(minutes: i32) -> ecs::DeploymentLifecycleHook {
    ecs::DeploymentLifecycleHook {
        target_type: Some(ecs::DeploymentLifecycleHookTargetType::Pause.into()),
        lifecycle_stages: vec![ecs::DeploymentLifecycleHookStage::PostTestTrafficShift.into()],
        timeout_configuration: Some(ecs::DeploymentLifecycleHookTimeoutConfiguration {
            timeout_in_minutes: Some(minutes),
            action: Some(ecs::DeploymentLifecycleHookAction::Rollback.into()),
        }),
        ..Default::default()
    }
}

/// Returns the bake time, during which the old and the new tasks both run. If the traffic shift needs manual approval,
/// also returns the timeout for that approval. Both are in minutes.
fn wait_times(given: pb::BlueGreenDeploymentConfiguration) -> (i32, Option<i32>) {
    let end = given.terminate_blue_instances_on_deployment_success.unwrap_or_default();
    let ready = given.deployment_ready_option.unwrap_or_default();
    let waits = ready.action_on_timeout() == "STOP_DEPLOYMENT";
    (end.termination_wait_time_in_minutes(), waits.then(|| ready.wait_time_in_minutes().max(1)))
}

/// Returns the deployment that has this id, or whose rollback has it.
pub fn find<'a>(id: &str, view: &'a State) -> Result<&'a Deployment, ApiError> {
    let found = view.codedeploy().deployments().find(|deployment| deployment.id == id);
    let is_rollback =
        |it: &&Deployment| rollback::id(it) == id && rollback::status(record(it, view)).is_some();
    let found = found.or_else(|| view.codedeploy().deployments().find(is_rollback));
    found.ok_or_else(|| {
        error(Exception::DeploymentNotFound, format!("The deployment {id} could not be found"))
    })
}

pub(super) fn record<'a>(deployment: &Deployment, view: &'a State) -> Option<&'a ServiceDeployment> {
    view.service(&deployment.service)?.records.get(deployment.record)
}

/// Returns the CodeDeploy status of an ECS service deployment. A deployment whose record has been dropped is reported
/// as `Stopped`.
pub(super) fn status(record: Option<&ServiceDeployment>) -> &'static str {
    let Some(record) = record else { return "Stopped" };
    let waits = || record.hooks.iter().any(|run| run.status == HookStatus::AwaitingAction);
    match record.status {
        ServiceDeploymentStatus::Pending => "Created",
        ServiceDeploymentStatus::InProgress if waits() => "Ready",
        ServiceDeploymentStatus::InProgress
        | ServiceDeploymentStatus::StopRequested
        | ServiceDeploymentStatus::RollbackRequested
        | ServiceDeploymentStatus::RollbackInProgress => "InProgress",
        ServiceDeploymentStatus::Successful => "Succeeded",
        _ if record.stop_requested.is_some() => "Stopped",
        ServiceDeploymentStatus::Stopped
        | ServiceDeploymentStatus::RollbackSuccessful
        | ServiceDeploymentStatus::RollbackFailed => "Failed",
    }
}

/// Implements GetDeployment.
pub fn get(id: &str, view: &State) -> Result<pb::DeploymentInfo, ApiError> {
    let deployment = find(id, view)?;
    let record = record(deployment, view);
    let status = status(record);
    let reason = record.map(|record| record.status_reason.clone()).filter(|reason| !reason.is_empty());
    let failed = matches!(status, "Failed" | "Stopped").then(|| pb::ErrorInformation {
        code: Some(if status == "Stopped" { "MANUAL_STOP" } else { "ECS_UPDATE_ERROR" }.to_owned()),
        message: reason,
    });
    let spec = deployment.spec.to_owned_message();
    let info = pb::DeploymentInfo {
        application_name: spec.application_name,
        deployment_group_name: spec.deployment_group_name,
        deployment_config_name: spec.deployment_config_name,
        deployment_id: Some(deployment.id.clone()),
        revision: spec.revision,
        status: Some(status.to_owned()),
        error_information: failed,
        create_time: Some(deployment.created_at.to_message()),
        start_time: Some(deployment.created_at.to_message()),
        complete_time: record.and_then(|record| record.finished_at).map(|at| at.to_message()),
        description: spec.description,
        creator: Some("user".to_owned()),
        compute_platform: Some(super::PLATFORM.to_owned()),
        external_id: Some(view.scope().service_deployment(&deployment.service, deployment.record)),
        instance_termination_wait_time_started: Some(
            record.is_some_and(|it| it.rollback.is_none() && it.stage >= Stage::BakeTime),
        ),
        rollback_info: None,
    };
    Ok(rollback::describe(id, deployment, record, info))
}

/// Implements ListDeployments, which lists the newest deployment first.
pub fn list(request: &pb::ListDeploymentsRequest, view: &State) -> Vec<String> {
    let is_asked = |deployment: &&Deployment| {
        let fits = |requested: &Option<String>, own: &str| {
            requested.as_deref().is_none_or(|requested| requested == own)
        };
        let status = status(record(deployment, view));
        let range = request.create_time_range.unwrap_or_default();
        range.start.is_none_or(|start| Timestamp::from_message(&start) <= deployment.created_at)
            && range.end.is_none_or(|end| deployment.created_at <= Timestamp::from_message(&end))
            && fits(&request.application_name, deployment.spec.application_name())
            && fits(&request.deployment_group_name, deployment.spec.deployment_group_name())
            && (request.include_only_statuses.is_empty()
                || request.include_only_statuses.iter().any(|requested| requested == status))
    };
    view.codedeploy().deployments().filter(is_asked).map(|deployment| deployment.id.clone()).collect()
}

/// Validates StopDeployment. Traffic is rolled back unless `autoRollbackEnabled` is false.
pub fn stop(request: &pb::StopDeploymentRequest, view: &State) -> Accepted<()> {
    let deployment = find(request.deployment_id(), view)?;
    if record(deployment, view).is_none_or(|record| !record.is_forward()) {
        let text = format!("The deployment {} has already completed", deployment.id);
        return Err(error(Exception::DeploymentCompleted, text));
    }
    let kind =
        if request.auto_rollback_enabled.unwrap_or(true) { StopKind::RollBack } else { StopKind::Abort };
    let (key, id) = (deployment.service.clone(), deployment.record);
    Ok(((), Command::StopServiceDeployment(StopServiceDeployment { key, id, kind })))
}

/// Validates ContinueDeployment, which lets a deployment that is waiting for approval shift its traffic.
pub fn continue_deployment(request: &pb::ContinueDeploymentRequest, view: &State) -> Accepted<()> {
    let deployment = find(request.deployment_id(), view)?;
    if request.deployment_wait_type() == "TERMINATION_WAIT" {
        return Err(unsupported("Skipping the termination wait time of the original tasks"));
    }
    let waits = record(deployment, view)
        .and_then(|record| record.hooks.iter().find(|run| run.status == HookStatus::AwaitingAction));
    let hook = waits.ok_or_else(|| {
        error(
            Exception::DeploymentNotReady,
            format!("The deployment {} is not in the Ready state", deployment.id),
        )
    })?;
    let go_on = ContinueServiceDeployment {
        key: deployment.service.clone(),
        id: deployment.record,
        hook: hook.id,
        action: HookAction::Continue,
    };
    Ok(((), Command::ContinueServiceDeployment(go_on)))
}

/// Returns the task definition that the request's AppSpec file names.
pub fn task_definition(request: &pb::CreateDeploymentRequest) -> Result<String, ApiError> {
    app_spec(request).map(|file| file.task_definition)
}

/// Returns the service settings that a deployment's AppSpec file replaces.
pub fn service_settings(request: &pb::CreateDeploymentRequest) -> Result<ecs::Service, ApiError> {
    app_spec(request).map(|file| ecs::Service {
        deployment_configuration: Some(ecs::DeploymentConfiguration {
            lifecycle_hooks: file.hooks.iter().map(hook).collect(),
            ..Default::default()
        }),
        network_configuration: file.network,
        capacity_provider_strategy: file.providers.unwrap_or_default(),
        ..Default::default()
    })
}

/// Returns the S3 object that holds a revision's AppSpec file.
pub fn app_spec_object<'a>(
    location: &pb::S3Location,
    deployment: &'a Installation,
) -> Result<&'a berth_types::s3::Object, ApiError> {
    let invalid = |cause: &str| {
        let text = format!(
            "The AppSpec file s3://{}/{} cannot be used: {cause}.",
            location.bucket(),
            location.key()
        );
        ApiError::new(Exception::InvalidRevision, text)
    };
    if !["", "yaml", "json"].contains(&location.bundle_type().to_lowercase().as_str()) {
        return Err(invalid("the bundle type of an ECS deployment is YAML or JSON"));
    }
    if !["", "null"].contains(&location.version()) {
        return Err(invalid("objects have no versions"));
    }
    let object = deployment.s3().bucket(location.bucket()).and_then(|bucket| bucket.object(location.key()));
    let object = object.map_err(|_| invalid("it does not exist"))?;
    let etag = location.e_tag().trim_matches('"');
    if etag.is_empty() || etag == object.etag { Ok(object) } else { Err(invalid("it has another ETag")) }
}

/// Restores a revision to what the caller submitted, by removing the content that the handler read from S3.
fn without_s3_content(mut revision: pb::RevisionLocation) -> pb::RevisionLocation {
    if revision.s3_location.is_some() {
        revision.app_spec_content = None;
    }
    revision
}

fn app_spec(request: &pb::CreateDeploymentRequest) -> Result<appspec::AppSpec, ApiError> {
    let revision = request.revision.as_ref();
    let content =
        revision.and_then(|revision| revision.app_spec_content.as_ref().or(revision.string.as_ref()));
    let content = content.and_then(|content| content.content.as_deref());
    appspec::parse(content.ok_or_else(|| unsupported("A revision other than AppSpecContent or S3"))?)
}
