//! Validates the requests for CodeDeploy applications and deployment groups. Source of error messages and limits:
//! CodeDeploy API (2014-10-06).

use std::collections::BTreeMap;

use berth_proto::codedeploy::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::codedeploy::limits::CODE_APPLICATIONS;
use berth_types::codedeploy::{Application, Command as Change, Group};
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, CodeDeployError, Exception};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE, of_pairs};
use berth_types::core::wire::Wire;

use crate::{Accepted, Admission, MaybeAccepted, unsupported};

mod appspec;
pub mod config;
pub mod deployment;
pub mod describe;
pub mod revision;
mod rollback;

/// The only supported compute platform.
const PLATFORM: &str = "ECS";
/// The maximum length of a name. Source: CodeDeploy API, `ApplicationName`.
const NAME_LENGTH: usize = 100;

/// Returns whether `text` is a valid AppSpec file. A fuzz target in `tests/fuzz/` calls this.
pub fn is_app_spec(text: &str) -> bool {
    appspec::parse(text).is_ok()
}

fn error(exception: Exception, text: impl Into<String>) -> ApiError {
    ApiError::new(exception, text)
}

fn check_name<'a>(what: &str, text: &'a str) -> Result<&'a str, ApiError> {
    if text.is_empty() || text.chars().count() > NAME_LENGTH || text.chars().any(char::is_control) {
        return Err(ApiError::invalid(format!("{what} must have 1 to {NAME_LENGTH} characters: {text:?}.")));
    }
    Ok(text)
}

/// Rejects compute platforms other than ECS, including an empty one, because AWS's default is `Server`.
fn check_platform(given: &str) -> Result<(), ApiError> {
    match given {
        PLATFORM => Ok(()),
        "" | "Server" | "Lambda" => Err(unsupported("A computePlatform other than ECS")),
        other => Err(error(
            CodeDeployError::InvalidComputePlatform.into(),
            format!("computePlatform must be ECS, is {other:?}."),
        )),
    }
}

fn put(application: Application) -> Command {
    let next = Application { generation: application.generation + 1, ..application };
    Command::CodeDeploy(Box::new(Change::PutApplication(Box::new(next))))
}

fn tags(given: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    of_pairs(given.iter().map(|tag| (tag.key(), tag.value())))
}

/// Returns the application with this name, or a not-found error.
pub fn application<'a>(name: &str, view: &'a State) -> Result<&'a Application, ApiError> {
    let found = view.codedeploy().application(name);
    found.ok_or_else(|| {
        error(Exception::ApplicationNotFound, format!("No application found for name: {name}"))
    })
}

/// Returns the deployment group `name` of the application `of`, or a not-found error.
pub fn group<'a>(of: &str, name: &str, view: &'a State) -> Result<&'a Group, ApiError> {
    let found = application(of, view)?.groups.get(name);
    found.ok_or_else(|| {
        error(Exception::DeploymentGroupNotFound, format!("No Deployment Group found for name: {name}"))
    })
}

/// Validates CreateApplication, and returns the new application's id.
pub fn create(
    request: &pb::CreateApplicationRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let name = check_name("applicationName", request.application_name())?;
    check_platform(request.compute_platform())?;
    if view.codedeploy().application(name).is_some() {
        return Err(error(Exception::ApplicationExists, format!("Application already exists: {name}")));
    }
    if view.codedeploy().applications().count() >= CODE_APPLICATIONS {
        return Err(ApiError::invalid(format!("The limit of {CODE_APPLICATIONS} applications is reached.")));
    }
    let application = Application {
        name: name.to_owned(),
        id: uuid(admission.ids.number()),
        created_at: admission.now,
        tags: tags(&request.tags)?,
        groups: BTreeMap::new(),
        generation: 0,
    };
    Ok((application.id.clone(), put(application)))
}

/// Renders an application for GetApplication.
pub fn render_application(application: &Application) -> pb::ApplicationInfo {
    pb::ApplicationInfo {
        application_id: Some(application.id.clone()),
        application_name: Some(application.name.clone()),
        create_time: Some(application.created_at.to_message()),
        linked_to_git_hub: Some(false),
        compute_platform: Some(PLATFORM.to_owned()),
    }
}

/// Validates UpdateApplication, which can only rename the application.
pub fn rename(request: &pb::UpdateApplicationRequest, view: &State) -> MaybeAccepted<()> {
    let known = application(request.application_name(), view)?;
    let Some(to) = request.new_application_name.as_deref().filter(|to| *to != known.name) else {
        return Ok(((), None));
    };
    if view.codedeploy().application(check_name("newApplicationName", to)?).is_some() {
        return Err(error(Exception::ApplicationExists, format!("Application already exists: {to}")));
    }
    let mut renamed = Application { name: to.to_owned(), generation: 0, ..known.clone() };
    for group in renamed.groups.values_mut() {
        group.spec = Wire::new(pb::DeploymentGroupInfo {
            application_name: Some(to.to_owned()),
            ..group.spec.to_owned_message()
        });
    }
    let commands = vec![
        // Write the application back unchanged, only to trigger the generation check. If a deployment group has changed
        // since validation, that check rejects the whole Raft log entry.
        put(known.clone()),
        Command::CodeDeploy(Box::new(Change::DeleteApplication(known.name.clone()))),
        put(renamed),
        Command::CodeDeploy(Box::new(Change::RenameDeployments {
            from: known.name.clone(),
            to: to.to_owned(),
        })),
    ];
    Ok(((), Some(Command::Together(commands))))
}

/// Validates DeleteApplication, which also deletes the deployment groups. Deleting an application that does not exist
/// succeeds.
pub fn delete(request: &pb::DeleteApplicationRequest, view: &State) -> MaybeAccepted<()> {
    let name = check_name("applicationName", request.application_name())?.to_owned();
    let known = view.codedeploy().application(&name);
    Ok(((), known.map(|_| Command::CodeDeploy(Box::new(Change::DeleteApplication(name))))))
}

/// Validates CreateDeploymentGroup, and returns the new group's id.
pub fn create_group(
    request: &pb::CreateDeploymentGroupRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let application = application(request.application_name(), view)?;
    let name = check_name("deploymentGroupName", request.deployment_group_name())?;
    if application.groups.contains_key(name) {
        let text = format!("Deployment group name already exists for application: {name}");
        return Err(error(Exception::DeploymentGroupExists, text));
    }
    let of_instances = [
        (&request.ec2_tag_filters, "ec2TagFilters"),
        (&request.auto_scaling_groups, "autoScalingGroups"),
        (&request.trigger_configurations, "triggerConfigurations"),
    ];
    if let Some((_, what)) = of_instances.into_iter().find(|(given, _)| !is_empty_value(given.as_ref())) {
        return Err(unsupported(&format!("{what} of a deployment group")));
    }
    let id = uuid(admission.ids.number());
    let spec = pb::DeploymentGroupInfo {
        application_name: Some(application.name.clone()),
        deployment_group_id: Some(id.clone()),
        deployment_group_name: Some(name.to_owned()),
        deployment_config_name: request.deployment_config_name.clone(),
        service_role_arn: request.service_role_arn.clone(),
        alarm_configuration: request.alarm_configuration.clone(),
        auto_rollback_configuration: request.auto_rollback_configuration.clone(),
        deployment_style: request.deployment_style.clone(),
        blue_green_deployment_configuration: request.blue_green_deployment_configuration.clone(),
        load_balancer_info: request.load_balancer_info.clone(),
        compute_platform: Some(PLATFORM.to_owned()),
        ecs_services: request.ecs_services.clone(),
        outdated_instances_strategy: request.outdated_instances_strategy.clone(),
        ..pb::DeploymentGroupInfo::default()
    };
    let group = Group { spec: Wire::new(validate_group(spec, view)?), tags: tags(&request.tags)? };
    let mut next = application.clone();
    next.groups.insert(name.to_owned(), group);
    Ok((id, put(next)))
}

fn is_empty_value(value: Option<&prost_types::Value>) -> bool {
    use prost_types::value::Kind;
    match value.and_then(|value| value.kind.as_ref()) {
        None | Some(Kind::NullValue(_)) => true,
        Some(Kind::ListValue(list)) => list.values.is_empty(),
        Some(_) => false,
    }
}

/// Validates a deployment group and fills in its defaults. Both blue/green wait times are always set, because clients
/// read them even if a deployment does not wait.
fn validate_group(
    mut spec: pb::DeploymentGroupInfo,
    view: &State,
) -> Result<pb::DeploymentGroupInfo, ApiError> {
    spec.deployment_config_name.get_or_insert_with(|| config::DEFAULT_CONFIG.to_owned());
    config::find(spec.deployment_config_name(), view)?;
    let style = spec.deployment_style.get_or_insert_with(|| pb::DeploymentStyle {
        deployment_type: Some("BLUE_GREEN".to_owned()),
        deployment_option: Some("WITH_TRAFFIC_CONTROL".to_owned()),
    });
    if (style.deployment_type(), style.deployment_option()) != ("BLUE_GREEN", "WITH_TRAFFIC_CONTROL") {
        return Err(ApiError::invalid(
            "For ECS deployment group, deploymentType must be BLUE_GREEN and deploymentOption \
             WITH_TRAFFIC_CONTROL.",
        ));
    }
    let times = spec.blue_green_deployment_configuration.get_or_insert_default();
    let end = times.terminate_blue_instances_on_deployment_success.get_or_insert_default();
    end.termination_wait_time_in_minutes.get_or_insert(0);
    match end.action.get_or_insert_with(|| "TERMINATE".to_owned()).as_str() {
        "TERMINATE" => {}
        "KEEP_ALIVE" => return Err(unsupported("KEEP_ALIVE for the original tasks")),
        other => {
            return Err(ApiError::invalid(format!(
                "The action for the original tasks must be TERMINATE, is {other:?}."
            )));
        }
    }
    let ready = times.deployment_ready_option.get_or_insert_default();
    ready.wait_time_in_minutes.get_or_insert(0);
    let on_timeout = ready.action_on_timeout.get_or_insert_with(|| "CONTINUE_DEPLOYMENT".to_owned());
    if !["CONTINUE_DEPLOYMENT", "STOP_DEPLOYMENT"].contains(&on_timeout.as_str()) {
        return Err(ApiError::invalid(format!(
            "actionOnTimeout must be CONTINUE_DEPLOYMENT or STOP_DEPLOYMENT, is {on_timeout:?}."
        )));
    }
    let [service] = spec.ecs_services.as_slice() else {
        return Err(ApiError::invalid(
            "For ECS deployment group, ecsServices must have exactly one service.",
        ));
    };
    crate::ecs::service::find(Some(service.cluster_name()), Some(service.service_name()), view)?;
    deployment::target_group_pair(&spec, view)?;
    Ok(spec)
}

/// Validates UpdateDeploymentGroup. Omitted fields retain their values.
pub fn update_group(request: &pb::UpdateDeploymentGroupRequest, view: &State) -> Accepted<()> {
    let known = application(request.application_name(), view)?;
    let name = request.current_deployment_group_name();
    let group = group(request.application_name(), name, view)?;
    let before = group.spec.to_owned_message();
    let to = request.new_deployment_group_name.clone().unwrap_or_else(|| name.to_owned());
    if to != name && known.groups.contains_key(&to) {
        let text = format!("Deployment group name already exists for application: {to}");
        return Err(error(Exception::DeploymentGroupExists, text));
    }
    let services =
        if request.ecs_services.is_empty() { before.ecs_services } else { request.ecs_services.clone() };
    let times =
        request.blue_green_deployment_configuration.clone().or(before.blue_green_deployment_configuration);
    let spec = pb::DeploymentGroupInfo {
        deployment_group_name: Some(check_name("newDeploymentGroupName", &to)?.to_owned()),
        deployment_config_name: request.deployment_config_name.clone().or(before.deployment_config_name),
        service_role_arn: request.service_role_arn.clone().or(before.service_role_arn),
        alarm_configuration: request.alarm_configuration.clone().or(before.alarm_configuration),
        auto_rollback_configuration: request
            .auto_rollback_configuration
            .clone()
            .or(before.auto_rollback_configuration),
        deployment_style: request.deployment_style.clone().or(before.deployment_style),
        blue_green_deployment_configuration: times,
        load_balancer_info: request.load_balancer_info.clone().or(before.load_balancer_info),
        ecs_services: services,
        outdated_instances_strategy: request
            .outdated_instances_strategy
            .clone()
            .or(before.outdated_instances_strategy),
        application_name: before.application_name,
        deployment_group_id: before.deployment_group_id,
        compute_platform: before.compute_platform,
        ..pb::DeploymentGroupInfo::default()
    };
    let (mut next, tags) = (known.clone(), group.tags.clone());
    next.groups.remove(name);
    next.groups.insert(to, Group { spec: Wire::new(validate_group(spec, view)?), tags });
    Ok(((), put(next)))
}

/// Validates DeleteDeploymentGroup. Deleting a group that does not exist succeeds.
pub fn delete_group(request: &pb::DeleteDeploymentGroupRequest, view: &State) -> MaybeAccepted<()> {
    let mut next = application(request.application_name(), view)?.clone();
    let removed = next.groups.remove(request.deployment_group_name());
    Ok(((), removed.map(|_| put(next))))
}

/// Resolves an ARN to its application and, for the ARN of a deployment group, the group's name.
fn tagged<'a>(arn: &str, view: &'a State) -> Result<(&'a Application, Option<String>), ApiError> {
    let lost = || error(Exception::InvalidArn, format!("The specified ARN is not in a valid format: {arn}"));
    let scope = view.scope();
    let of_group = arn.strip_prefix(scope.codedeploy("deploymentgroup:").as_str());
    if let Some((of, name)) = of_group.and_then(|rest| rest.split_once('/')) {
        group(of, name, view)?;
        return Ok((application(of, view)?, Some(name.to_owned())));
    }
    let name = arn.strip_prefix(scope.codedeploy("application:").as_str()).ok_or_else(lost)?;
    Ok((application(name, view)?, None))
}

/// Validates TagResource and UntagResource.
pub fn change_tags(arn: &str, given: &[pb::Tag], remove: &[String], view: &State) -> Accepted<()> {
    let (known, group) = tagged(arn, view)?;
    let mut next = known.clone();
    let tags = match group.and_then(|name| next.groups.get_mut(&name)) {
        Some(group) => &mut group.tags,
        None => &mut next.tags,
    };
    *tags = tag::update(tags, self::tags(given)?, remove, |count| {
        ApiError::invalid(format!("A resource can have at most {TAGS_PER_RESOURCE} tags, got {count}."))
    })?;
    Ok(((), put(next)))
}

/// Implements ListTagsForResource.
pub fn tags_of(arn: &str, view: &State) -> Result<Vec<pb::Tag>, ApiError> {
    let (known, group) = tagged(arn, view)?;
    let tags = group.and_then(|name| known.groups.get(&name)).map_or(&known.tags, |group| &group.tags);
    let tag =
        |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    Ok(tags.iter().map(tag).collect())
}

/// Resolves a cluster name or ARN by the same rules as the ECS API.
fn cluster(text: &str, view: &State) -> Result<String, ApiError> {
    Ok(name::active_cluster(Some(text).filter(|text| !text.is_empty()), view)?.name.to_string())
}
