//! Validates Application Auto Scaling requests. Source of the message texts: Application Auto Scaling API (2016-02-06).

use std::collections::BTreeMap;
use std::fmt::Display;

use berth_proto::autoscaling::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::application_autoscaling::limits::SCALABLE_TARGETS;
use berth_types::application_autoscaling::{
    Activity, Bounds, Command as Change, DIMENSION, NAMESPACE, Suspended, Target, resource_id,
};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, ServiceKey, ServiceName};
use berth_types::core::page::{self, Order, Page};
use berth_types::core::tag::{self, of_pairs};
use berth_types::ecs::service::{Service, ServiceStatus};

use crate::{Accepted, Admission};

pub mod policy;
pub(crate) mod predictive;
pub mod schedule;

/// The page size if the request does not set `MaxResults`.
const PAGE: usize = 50;
/// The name of the service-linked role that AWS creates when a request has no role.
const ROLE: &str = "AWSServiceRoleForApplicationAutoScaling_ECSService";

/// The `ServiceNamespace`, `ResourceId` and `ScalableDimension` with which a request identifies a service.
pub type Reference<'a> = (Option<&'a str>, Option<&'a str>, Option<&'a str>);

/// Validates RegisterScalableTarget and returns the target's ARN. For an existing target, omitted fields are left
/// unchanged.
pub fn register(
    request: &pb::RegisterScalableTargetRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let place = (request.service_namespace.as_deref(), request.resource_id.as_deref());
    let key = service_key((place.0, place.1, request.scalable_dimension.as_deref()))?;
    let tables = view.autoscaling();
    let known = tables.target(&key);
    let service = view.service(&key).filter(|service| service.status == ServiceStatus::Active);
    let service =
        service.ok_or_else(|| invalid(format!("ECS service doesn't exist: {}", resource_id(&key))))?;
    check_kind(service)?;
    if known.is_none() && tables.targets().count() >= SCALABLE_TARGETS {
        let text = format!("The limit of {SCALABLE_TARGETS} scalable targets is reached.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let bounds = bounds(request, known)?;
    let tags = tags(&request.tags)?;
    let target = match known {
        Some(known) => Target {
            bounds,
            role_arn: request.role_arn.clone().unwrap_or_else(|| known.role_arn.clone()),
            suspended: suspended(request.suspended_state.as_ref(), known.suspended),
            tags: known.tags.clone().into_iter().chain(tags).collect(),
            ..next_generation(known)
        },
        None => Target {
            id: format!("{:032x}", admission.ids.number()),
            service: key,
            bounds,
            role_arn: request.role_arn.clone().unwrap_or_else(|| {
                view.scope().role("/aws-service-role/ecs.application-autoscaling.amazonaws.com/", ROLE)
            }),
            suspended: suspended(request.suspended_state.as_ref(), Suspended::default()),
            created_at: admission.now,
            tags,
            policies: BTreeMap::new(),
            schedules: BTreeMap::new(),
            generation: 1,
        },
    };
    Ok((target.arn(view.scope()), put(target)))
}

/// Rejects daemon services, whose task count is determined by the number of container instances.
fn check_kind(service: &Service) -> Result<(), ApiError> {
    if service.is_daemon() {
        return Err(invalid(
            "A service with the DAEMON scheduling strategy runs one task on every instance and cannot be scaled.",
        ));
    }
    Ok(())
}

fn bounds(request: &pb::RegisterScalableTargetRequest, known: Option<&Target>) -> Result<Bounds, ApiError> {
    let count = |name: &str, given: Option<i32>, known: Option<u32>| match (given, known) {
        (Some(given), _) => capacity(name, given),
        (None, Some(known)) => Ok(known),
        (None, None) => Err(invalid(format!("{name} is required for a new scalable target."))),
    };
    let min = count("MinCapacity", request.min_capacity, known.map(|known| known.bounds.min))?;
    let max = count("MaxCapacity", request.max_capacity, known.map(|known| known.bounds.max))?;
    if max < min {
        return Err(invalid("Maximum capacity cannot be less than minimum capacity"));
    }
    Ok(Bounds { min, max })
}

fn capacity(name: &str, given: i32) -> Result<u32, ApiError> {
    u32::try_from(given).map_err(|_| invalid(format!("{name} can not be negative, is {given}.")))
}

fn suspended(given: Option<&pb::SuspendedState>, known: Suspended) -> Suspended {
    let Some(given) = given else { return known };
    Suspended {
        scaling_in: given.dynamic_scaling_in_suspended.unwrap_or(known.scaling_in),
        scaling_out: given.dynamic_scaling_out_suspended.unwrap_or(known.scaling_out),
        schedules: given.scheduled_scaling_suspended.unwrap_or(known.schedules),
    }
}

/// Validates DeregisterScalableTarget.
pub fn deregister(request: &pb::DeregisterScalableTargetRequest, view: &State) -> Accepted<()> {
    let place = (request.service_namespace.as_deref(), request.resource_id.as_deref());
    let target = find((place.0, place.1, request.scalable_dimension.as_deref()), view)?;
    Ok(((), command(Change::DeleteTarget(target.service.clone()))))
}

/// Returns a page of scalable targets for DescribeScalableTargets.
pub fn describe(
    request: &pb::DescribeScalableTargetsRequest,
    view: &State,
) -> Result<Page<pb::ScalableTarget>, ApiError> {
    let requested = &request.resource_ids;
    let found =
        matching_targets(request.service_namespace.as_deref(), request.scalable_dimension.as_deref(), view)?;
    let found = found.filter(|target| requested.is_empty() || requested.contains(&target.resource_id()));
    let shown = found.map(|target| pb::ScalableTarget {
        resource_id: Some(target.resource_id()),
        service_namespace: Some(NAMESPACE.to_owned()),
        scalable_dimension: Some(DIMENSION.to_owned()),
        min_capacity: i32::try_from(target.bounds.min).ok(),
        max_capacity: i32::try_from(target.bounds.max).ok(),
        role_arn: Some(target.role_arn.clone()),
        creation_time: Some(target.created_at.to_message()),
        suspended_state: Some(pb::SuspendedState {
            dynamic_scaling_in_suspended: Some(target.suspended.scaling_in),
            dynamic_scaling_out_suspended: Some(target.suspended.scaling_out),
            scheduled_scaling_suspended: Some(target.suspended.schedules),
        }),
        scalable_target_arn: Some(target.arn(view.scope())),
    });
    paginate(shown, (request.next_token.as_deref(), request.max_results), |one| one.resource_id().to_owned())
}

/// Returns a page of activities for DescribeScalingActivities, newest first.
pub fn activities(
    request: &pb::DescribeScalingActivitiesRequest,
    view: &State,
) -> Result<Page<pb::ScalingActivity>, ApiError> {
    check_namespace(request.service_namespace.as_deref())?;
    let is_other =
        |given: Option<&str>, own: &str| given.is_some_and(|given| !given.is_empty() && given != own);
    let nothing = is_other(request.service_namespace.as_deref(), NAMESPACE)
        || is_other(request.scalable_dimension.as_deref(), DIMENSION);
    let tables = view.autoscaling();
    let requested = |key: &&ServiceKey| request.resource_id.as_ref().is_none_or(|id| *id == resource_id(key));
    let of_service = |key| tables.activities(key).map(move |activity| (key, activity));
    let found = tables.scaled_services().filter(|_| !nothing).filter(requested).flat_map(of_service);
    let all = request.include_not_scaled_activities();
    let found = found.filter(|(_, activity)| all || activity.obstacle.is_none());
    let bounds =
        page::parse(request.next_token.as_deref(), request.max_results, PAGE).map_err(as_validation)?;
    // The id breaks ties between activities with the same timestamp.
    let key =
        |(_, activity): &(&ServiceKey, &Activity)| format!("{:020}{}", activity.at.unix_ms(), activity.id);
    let page = bounds.paginate(found, Order::Descending, key);
    let items = page.items.into_iter().map(|(service, activity)| render(service, activity)).collect();
    Ok(Page { items, next_token: page.next_token })
}

fn render(service: &ServiceKey, activity: &Activity) -> pb::ScalingActivity {
    let count = |count: u32| i32::try_from(count).ok();
    let message =
        format!("Successfully set desired count to {}. Change successfully fulfilled by ecs.", activity.to);
    let reason = activity.obstacle.map(|obstacle| pb::NotScaledReason {
        code: Some(obstacle.as_str().to_owned()),
        max_capacity: count(activity.bounds.max),
        min_capacity: count(activity.bounds.min),
        current_capacity: count(activity.from),
    });
    let time = Some(activity.at.to_message());
    pb::ScalingActivity {
        activity_id: Some(activity.id.clone()),
        service_namespace: Some(NAMESPACE.to_owned()),
        resource_id: Some(resource_id(service)),
        scalable_dimension: Some(DIMENSION.to_owned()),
        description: Some(activity.description()),
        cause: Some(activity.cause()),
        start_time: time,
        end_time: time,
        status_code: Some(if reason.is_some() { "Failed" } else { "Successful" }.to_owned()),
        status_message: reason.is_none().then_some(message),
        details: Some(activity.inputs.clone()),
        not_scaled_reasons: reason.into_iter().collect(),
    }
}

/// Validates TagResource and UntagResource for a scalable target.
pub fn change_tags(
    arn: &str,
    put_tags: &BTreeMap<String, String>,
    remove: &[String],
    view: &State,
) -> Accepted<()> {
    let known = tagged(arn, view)?;
    let tags = tag::update(&known.tags, self::tags(put_tags)?, remove, |_| {
        let text = format!("A scalable target can have at most {} tags.", tag::TAGS_PER_RESOURCE);
        ApiError::new(Exception::TooManyTagsOfResource, text)
    })?;
    Ok(((), put(Target { tags, ..next_generation(known) })))
}

/// Returns the tags of a scalable target, for ListTagsForResource.
pub fn tags_of(arn: &str, view: &State) -> Result<BTreeMap<String, String>, ApiError> {
    tagged(arn, view).map(|target| target.tags.clone())
}

fn tagged<'a>(arn: &str, view: &'a State) -> Result<&'a Target, ApiError> {
    let found = view.autoscaling().targets().find(|target| target.arn(view.scope()) == arn);
    found.ok_or_else(|| {
        ApiError::new(Exception::ResourceNotFound, format!("The resource {arn} can't be found."))
    })
}

fn tags(given: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, ApiError> {
    of_pairs(given.iter().map(|(key, value)| (key.as_str(), value.as_str()))).map_err(as_validation)
}

/// Parses the key of the service that a request names, without checking that the service exists.
pub fn service_key((namespace, resource, dimension): Reference<'_>) -> Result<ServiceKey, ApiError> {
    let only = |name: &str, given: Option<&str>, own: &str| match given {
        Some(given) if given == own => Ok(()),
        given => Err(invalid(format!("{name} must be {own}, is {:?}.", given.unwrap_or_default()))),
    };
    only("ServiceNamespace", namespace, NAMESPACE)?;
    only("ScalableDimension", dimension, DIMENSION)?;
    let resource = resource.unwrap_or_default();
    let parts: Vec<&str> = resource.split('/').collect();
    match parts.as_slice() {
        ["service", cluster, name] if !cluster.is_empty() && !name.is_empty() => {
            Ok(ServiceKey { cluster: ClusterName::new(cluster), name: ServiceName::new(name) })
        }
        _ => Err(invalid(format!("ResourceId must be service/CLUSTER/SERVICE, is {resource:?}."))),
    }
}

/// Returns the scalable target that a request names, or an `ObjectNotFound` error.
fn find<'a>(reference: Reference<'_>, view: &'a State) -> Result<&'a Target, ApiError> {
    let key = service_key(reference)?;
    view.autoscaling().target(&key).ok_or_else(|| missing("scalable target registered", &key, ""))
}

/// Returns all scalable targets. Returns none if the request filters on a namespace or dimension that ECS services do
/// not use.
fn matching_targets<'a>(
    namespace: Option<&str>,
    dimension: Option<&str>,
    view: &'a State,
) -> Result<impl Iterator<Item = &'a Target>, ApiError> {
    check_namespace(namespace)?;
    let is_own = |given: Option<&str>, own: &str| given.is_none_or(|given| given.is_empty() || given == own);
    let is_here = is_own(namespace, NAMESPACE) && is_own(dimension, DIMENSION);
    Ok(view.autoscaling().targets().filter(move |_| is_here))
}

/// Checks the namespace of a list request. Other AWS namespaces are valid and match nothing, but an unknown namespace
/// is an error. Source: the API's `ServiceNamespace`.
fn check_namespace(given: Option<&str>) -> Result<(), ApiError> {
    const ON_AWS: &str = "ecs elasticmapreduce ec2 appstream dynamodb rds sagemaker custom-resource comprehend lambda \
        cassandra kafka elasticache neptune workspaces";
    match given {
        Some(given) if !given.is_empty() && !ON_AWS.split(' ').any(|known| known == given) => {
            Err(invalid(format!("ServiceNamespace must be {NAMESPACE}, is {given:?}.")))
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns a copy of the scalable target with its generation incremented.
fn next_generation(known: &Target) -> Target {
    Target { generation: known.generation + 1, ..known.clone() }
}

fn put(target: Target) -> Command {
    command(Change::PutTarget(Box::new(target)))
}

fn command(change: Change) -> Command {
    Command::Autoscaling(Box::new(change))
}

fn paginate<T>(
    items: impl IntoIterator<Item = T>,
    (next_token, max_results): (Option<&str>, Option<i32>),
    key: impl Fn(&T) -> String,
) -> Result<Page<T>, ApiError> {
    Ok(page::parse(next_token, max_results, PAGE).map_err(as_validation)?.paginate(
        items,
        Order::Ascending,
        key,
    ))
}

/// Converts an invalid-parameter error from shared code into this service's `ValidationException`.
fn as_validation(error: ApiError) -> ApiError {
    invalid(error.message)
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::Validation, text)
}

fn missing(what: impl Display, key: &ServiceKey, more: &str) -> ApiError {
    let text = format!(
        "No {what} for service namespace: {NAMESPACE}, resource ID: {}, scalable dimension: {DIMENSION}{more}",
        resource_id(key)
    );
    ApiError::new(Exception::ObjectNotFound, text)
}
