//! Pure functions that compare a running service with its file, and compute the update that makes it match.
//!
//! An optional setting that the file never had is left alone. A setting that was removed from the file returns to its
//! default.

use std::collections::BTreeSet;

use berth_proto::convention::{Release, hooks, primary};
use berth_proto::ecs::v1 as ecs;
use serde_json::{Value, json};

use crate::desired::{Desired, Requested as _};
use berth_client::Failure;
use berth_client::deploy::deployed::{CHECKSUM, OWNER, PROJECT, SETTINGS, new_tag, tag};
use berth_client::deploy::deployed::{has_failed, is_daemon};
use berth_client::deploy::manifest::checksum;
use berth_client::deploy::stopped;
use berth_client::json::{from_value, to_value};
use berth_client::placement::PRIORITY_TAG;
use berth_proto::admin::v1::{DescribeExposedPortsResponse, ProjectService};

/// The list fields of a service for which an absent value means an empty list.
const LISTS: [&str; 4] = ["loadBalancers", "serviceRegistries", "placementConstraints", "placementStrategy"];
/// The fields of `CreateService` that `UpdateService` does not accept.
const CREATE_ONLY: [&str; 6] =
    ["tags", "clientToken", "launchType", "schedulingStrategy", "role", "deploymentController"];
/// The fields that are not compared directly, because `DescribeServices` returns them in a different form.
const NOT_COMPARED: [&str; 3] = ["taskDefinition", "desiredCount", "platformVersion"];

/// Returns the optional service settings, each with its name in the settings tag, its JSON pointer in a request, and
/// its default.
fn defaults(is_daemon: bool) -> [(&'static str, &'static str, Value); 19] {
    let (minimum, maximum) = if is_daemon { (0, 100) } else { (100, 200) };
    [
        ("minimum", "/deploymentConfiguration/minimumHealthyPercent", json!(minimum)),
        ("maximum", "/deploymentConfiguration/maximumPercent", json!(maximum)),
        (
            "breaker",
            "/deploymentConfiguration/deploymentCircuitBreaker",
            json!({"enable": false, "rollback": false}),
        ),
        ("alarms", "/deploymentConfiguration/alarms", json!({"enable": false, "rollback": false})),
        ("strategy", "/deploymentConfiguration/strategy", json!("ROLLING")),
        ("at-most-one", "/deploymentConfiguration/atMostOne", json!(false)),
        ("shares-volumes", "/deploymentConfiguration/sharesVolumes", json!(false)),
        ("rolling-update", "/deploymentConfiguration/rollingUpdate", json!({})),
        ("hooks", "/deploymentConfiguration/lifecycleHooks", json!([])),
        ("grace", "/healthCheckGracePeriodSeconds", json!(0)),
        ("exec", "/enableExecuteCommand", json!(false)),
        ("managed-tags", "/enableECSManagedTags", json!(false)),
        ("propagate", "/propagateTags", json!("NONE")),
        ("connect", "/serviceConnectConfiguration", json!({"enabled": false})),
        ("network", "/networkConfiguration", json!({})),
        ("idle", "/idleSeconds", json!(0)),
        ("expires", "/expiresInSeconds", json!(0)),
        ("restart", "/restartPolicy", json!({})),
        ("gateways", "/gatewayConnectors", json!([])),
    ]
}

/// Returns the tags that record on a service which settings were applied.
pub(crate) fn tags(desired: &Desired, desired_service: &ProjectService) -> Vec<ecs::Tag> {
    let given = updatable_settings(desired_service.request());
    let set = defaults(false).into_iter().filter(|(_, path, _)| given.pointer(path).is_some());
    let login = given.pointer("/gatewayConnectors/0/login").map(|_| "login");
    let priority = has_priority(desired_service.request()).then_some("priority");
    let settings: Vec<&str> = set
        .map(|(name, ..)| name)
        .chain(desired_service.scaling.map(|_| "scaling"))
        .chain(login)
        .chain(priority)
        .collect();
    let mut tags = desired_service.request().tags.clone();
    tags.extend([
        new_tag(OWNER, &desired.name),
        new_tag(CHECKSUM, &settings_checksum(desired_service)),
        new_tag(SETTINGS, &settings.join(" ")),
    ]);
    tags.extend(desired.compose_project().map(|name| new_tag(PROJECT, name)));
    tags
}

/// Returns whether the manifest file contained `setting` when it was last applied to the service.
pub(crate) fn had_setting(known: &ecs::Service, setting: &str) -> bool {
    tag(&known.tags, SETTINGS).is_some_and(|all| all.split(' ').any(|one| one == setting))
}

pub(crate) fn check_updatable(
    desired: &Desired,
    desired_service: &ProjectService,
    known: &ecs::Service,
) -> Result<(), Failure> {
    let (name, owner) = (known.service_name(), tag(&known.tags, OWNER));
    let project =
        tag(&known.tags, PROJECT).filter(|it| desired.compose_project().is_some_and(|own| own != *it));
    if owner != Some(&desired.name) || project.is_some() {
        let hint = project.or(owner).map_or_else(
            || "delete it, or rename the service in the file".to_owned(),
            |owner| format!("it belongs to {owner}: use `--name {owner}` if that is this project"),
        );
        return Err(Failure::rejected(format!(
            "service {name} already exists and does not belong to this project"
        ))
        .hint(hint));
    }
    if is_daemon(known)
        != (desired_service.request().scheduling_strategy() == ecs::SchedulingStrategy::Daemon)
    {
        return Err(Failure::rejected(format!(
            "the scheduling strategy of service {name} cannot be changed"
        ))
        .hint(format!("run `berth service delete {name} --force`, then apply again")));
    }
    Ok(())
}

/// Returns the ARNs of the task definitions that a service deploys, and that it still runs from a completed deployment.
pub(crate) fn revisions(known: &ecs::Service) -> impl Iterator<Item = &str> {
    let serving = known.deployments.iter().find(|deployment| {
        deployment.rollout_state() == ecs::DeploymentRolloutState::Completed && deployment.running_count() > 0
    });
    let earlier = serving.map(ecs::Deployment::task_definition).filter(|arn| *arn != known.task_definition());
    known.task_definition.as_deref().into_iter().chain(earlier)
}

/// Returns whether a deployment of the service runs a release command. One that was set by hand stays.
pub(crate) fn has_release_command(wanted: &ProjectService, known: Option<&ecs::Service>) -> bool {
    let given = wanted
        .request()
        .deployment_configuration
        .iter()
        .flat_map(|configuration| &configuration.lifecycle_hooks);
    let kept = known.filter(|known| !had_setting(known, "hooks")).into_iter().flat_map(hooks);
    given.chain(kept).any(|hook| Release::of(hook).is_some())
}

pub(crate) fn joins(service: &ProjectService, group: &str) -> bool {
    let network = service.request().network_configuration.as_ref();
    let groups =
        network.and_then(|network| network.awsvpc_configuration.as_ref()).map(|vpc| &vpc.security_groups);
    groups.is_some_and(|groups| groups.iter().any(|joined| joined == group))
}

/// Returns whether the file's settings are those of the last deployment. [`differences`] cannot see all that were removed.
pub(crate) fn has_checksum_of(wanted: &ProjectService, known: &ecs::Service) -> bool {
    tag(&known.tags, CHECKSUM) == Some(&settings_checksum(wanted))
}

pub(crate) fn count_difference(
    wanted: &ProjectService,
    known: &ecs::Service,
    is_scaled: bool,
) -> Option<String> {
    let is_fixed = !(is_scaled || is_daemon(known) || known.sleeping());
    // `berth scale` can run a job more often than its file asks for.
    let current = known.desired_count() + completed(wanted, known).min(wanted.request().desired_count());
    let count = wanted.request().desired_count.filter(|count| is_fixed && *count != current)?;
    Some(format!("desiredCount {current} -> {count}"))
}

/// Names the settings in which a service differs from its file, apart from its task definition and its count.
pub(crate) fn differences(
    wanted: &ProjectService,
    known: &ecs::Service,
    ports: &DescribeExposedPortsResponse,
) -> Vec<String> {
    let mut request = wanted.request().clone();
    request.load_balancers.extend(ports.load_balancers.iter().cloned());
    if let Some(connect) = &mut request.service_connect_configuration {
        connect.namespace = None;
    }
    let running = to_value(&with_deployment_settings(known));
    let mut changed = BTreeSet::new();
    for (key, value) in updatable_settings(&request).as_object().into_iter().flatten() {
        // The entries for ports that have to change are not known yet.
        let is_compared =
            !NOT_COMPARED.contains(&key.as_str()) && (ports.is_current || key != "loadBalancers");
        if is_compared && running.get(key).is_some_and(|has| !contains(has, value)) {
            changed.extend(changed_parts(key, &running[key], value));
        }
    }
    for given in request.tags.iter().filter(|given| tag(&known.tags, given.key()) != Some(given.value())) {
        changed.insert(format!("tag {}", given.key()));
    }
    if request.restart_policy.filter(|policy| policy.only_on_failure()) != known.restart_policy {
        changed.insert("restartPolicy".to_owned());
    }
    if request.idle_seconds.is_some_and(|seconds| seconds != known.idle_seconds()) {
        changed.insert("idleSeconds".to_owned());
    }
    let loses_priority = !has_priority(&request) && had_setting(known, "priority");
    if loses_priority || request.priority.is_some_and(|priority| priority != known.priority()) {
        changed.insert("priority".to_owned());
    }
    let mut lines: Vec<String> = changed.iter().map(|setting| format!("{setting} changed")).collect();
    if stopped::is_stopped(known) {
        lines.push("started".to_owned());
    }
    if has_failed(known) {
        lines.push("deployed again after a failure".to_owned());
    }
    lines
}

/// Names the parts of a service's deployment configuration that differ, because it has settings of many kinds.
fn changed_parts(key: &str, running: &Value, wanted: &Value) -> Vec<String> {
    let Some(parts) = wanted.as_object().filter(|_| key == "deploymentConfiguration") else {
        return vec![key.to_owned()];
    };
    let changed = parts.iter().filter(|(part, value)| !contains(&running[*part], value));
    let name = |part: &String| {
        if part == "lifecycleHooks" { "release command or hooks".to_owned() } else { part.clone() }
    };
    changed.map(|(part, _)| name(part)).collect()
}

/// Adds the settings that only a service's deployment shows, and spells out those that are off, so that all are compared.
fn with_deployment_settings(known: &ecs::Service) -> ecs::Service {
    let mut service = known.clone();
    if let Some(deployment) = primary(known) {
        let off = ecs::ServiceConnectConfiguration { enabled: Some(false), ..Default::default() };
        service.service_connect_configuration =
            deployment.service_connect_configuration.clone().or(Some(off));
        service.volume_configurations.clone_from(&deployment.volume_configurations);
        service.network_configuration.get_or_insert_default();
    }
    service
}

/// Returns whether a request changes the service's capacity provider strategy. ECS accepts that only with a new
/// deployment.
pub(crate) fn changes_capacity(request: &ecs::CreateServiceRequest, known: &ecs::Service) -> bool {
    let plain = |items: &[ecs::CapacityProviderStrategyItem]| -> Vec<_> {
        items.iter().map(|item| (item.capacity_provider.clone(), item.weight(), item.base())).collect()
    };
    let wanted = plain(&request.capacity_provider_strategy);
    !wanted.is_empty() && wanted != plain(&known.capacity_provider_strategy)
}

/// Builds the `UpdateService` request that gives a running service the settings of `request`.
pub(crate) fn update(
    request: &ecs::CreateServiceRequest,
    known: &ecs::Service,
) -> Result<ecs::UpdateServiceRequest, Failure> {
    let mut document = updatable_settings(request);
    document["service"] = json!(known.service_name());
    for (name, path, default) in defaults(is_daemon(known)) {
        if had_setting(known, name) && document.pointer(path).is_none() {
            *path.split('/').skip(1).fold(&mut document, |parent, key| &mut parent[key]) = default;
        }
    }
    if let Some(connector) = document.pointer_mut("/gatewayConnectors/0")
        && had_setting(known, "login")
        && connector["login"].is_null()
    {
        connector["login"] = json!({"enabled": false});
    }
    // Traffic shifting needs a load balancer or a Service Connect port. Fall back to rolling deployments once the
    // service has neither.
    let has_names = request.service_connect_configuration.as_ref().is_some_and(|it| !it.services.is_empty());
    if request.load_balancers.is_empty()
        && !known.load_balancers.is_empty()
        && !has_names
        && document["deploymentConfiguration"]["strategy"].is_null()
    {
        document["deploymentConfiguration"]["strategy"] = json!("ROLLING");
    }
    from_value(&document).map_err(|errors| Failure::usage(errors.to_string()))
}

fn settings_checksum(desired_service: &ProjectService) -> String {
    checksum(&format!(
        "{} {}",
        updatable_settings(desired_service.request()),
        desired_service.scaling.is_some()
    ))
}

/// Returns the updatable settings of a request, as JSON.
fn updatable_settings(request: &ecs::CreateServiceRequest) -> Value {
    let mut document = to_value(request);
    if let Some(members) = document.as_object_mut() {
        members.retain(|key, value| {
            let is_given =
                value.as_array().is_none_or(|list| !list.is_empty()) || LISTS.contains(&key.as_str());
            is_given && key != "serviceName" && !CREATE_ONLY.contains(&key.as_str())
        });
    }
    document
}

/// Returns whether `running` has every value in `wanted`. Extra fields, such as defaults that the controller fills in,
/// are ignored.
fn contains(running: &Value, wanted: &Value) -> bool {
    match (running, wanted) {
        (_, Value::Object(wanted)) => wanted.iter().all(|(key, value)| contains(&running[key], value)),
        (Value::Array(running), Value::Array(wanted)) => {
            running.len() == wanted.len() && running.iter().zip(wanted).all(|(has, one)| contains(has, one))
        }
        _ => running == wanted,
    }
}

fn completed(desired_service: &ProjectService, known: &ecs::Service) -> i32 {
    primary(known).filter(|_| desired_service.one_shot).map_or(0, ecs::Deployment::completed_count)
}

pub(crate) fn has_priority(request: &ecs::CreateServiceRequest) -> bool {
    request.priority.is_some() || tag(&request.tags, PRIORITY_TAG).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(wanted: &ProjectService, known: &ecs::Service, is_scaled: bool) -> bool {
        let ports = DescribeExposedPortsResponse { is_current: true, ..Default::default() };
        count_difference(wanted, known, is_scaled).is_none() && differences(wanted, known, &ports).is_empty()
    }

    fn applied() -> (ProjectService, ecs::Service) {
        let settings = json!({"desiredCount": 2, "deploymentConfiguration": {"maximumPercent": 150}});
        let wanted = ProjectService { request: from_value(&settings).ok(), ..ProjectService::default() };
        let known =
            ecs::Service { tags: tags(&Desired::default(), &wanted), ..from_value(&settings).unwrap() };
        (wanted, known)
    }

    #[test]
    fn manual_changes_count_as_drift_for_settings_in_the_file() {
        let matches_after = |change: fn(&mut ecs::Service), is_scaled| {
            let (wanted, mut known) = applied();
            change(&mut known);
            matches(&wanted, &known, is_scaled)
        };
        assert!(matches_after(|it| it.enable_execute_command = Some(true), false));
        assert!(matches_after(|it| it.desired_count = Some(7), true));
        assert!(!matches_after(|it| it.desired_count = Some(0), false));
        assert!(!matches_after(|it| it.deployment_configuration = Some(Default::default()), false));
        assert!(!matches_after(|it| it.placement_constraints.push(Default::default()), false));
    }

    #[test]
    fn the_checksum_does_not_stand_in_for_a_setting_that_the_service_lacks() {
        for settings in [
            json!({"volumeConfigurations": [{"name": "data"}]}),
            json!({"serviceConnectConfiguration": {"enabled": true}}),
            json!({"networkConfiguration": {"awsvpcConfiguration": {"subnets": ["a"]}}}),
        ] {
            let wanted = ProjectService { request: from_value(&settings).ok(), ..ProjectService::default() };
            let matches_with = |settings: &Value| {
                let deployment =
                    ecs::Deployment { status: Some("PRIMARY".to_owned()), ..from_value(settings).unwrap() };
                let known = ecs::Service {
                    tags: tags(&Desired::default(), &wanted),
                    network_configuration: deployment.network_configuration.clone(),
                    deployments: vec![deployment],
                    ..Default::default()
                };
                matches(&wanted, &known, false)
            };
            assert!(matches_with(&settings) && !matches_with(&json!({})), "{settings}");
        }
    }

    #[test]
    fn a_job_that_has_run_more_often_than_its_file_asks_is_not_run_again() {
        let wanted = ProjectService { one_shot: true, ..applied().0 };
        let differs = |completed: i32| {
            let primary = json!({"status": "PRIMARY", "completedCount": completed});
            let known = from_value(&json!({"desiredCount": 0, "deployments": [primary]})).unwrap();
            count_difference(&wanted, &known, false).is_some()
        };
        assert_eq!([1, 2, 3].map(differs), [true, false, false]);
    }

    #[test]
    fn a_removed_setting_returns_to_its_default() {
        let update = update(&ecs::CreateServiceRequest::default(), &applied().1).unwrap();
        assert_eq!(update.deployment_configuration.unwrap().maximum_percent, Some(200));
        assert_eq!(update.enable_execute_command, None);
    }
}
