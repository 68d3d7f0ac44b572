//! Delivery targets: the destination of an event, its input and role, and the retry policy.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::events::v1 as pb;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::input::Input;
use super::limits::{AGE_SECONDS, MAX_BACKOFF, RETRIES};
use crate::core::backoff::exponential;
use crate::core::error::{ApiError, Exception};

/// The target of an EventBridge rule, a schedule or an SNS topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The resource that receives the delivery.
    pub destination: Destination,
    /// Specifies how the target's input is built from the event.
    pub input: Input,
    /// The role that the sending service assumes for the delivery. Required for a RunTask destination.
    pub role_arn: Option<String>,
    /// The limits on retries and event age, after which a delivery fails permanently.
    pub retry: Retry,
}

/// The resource or operation that receives a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Destination {
    /// An ECS RunTask call. Unless the input is the whole event, the input is used as the task's overrides.
    Task {
        /// The ARN of the ECS cluster in which to run the task.
        cluster: String,
        /// A JSON object with the other fields of the RunTask request. See [`Destination::task`].
        parameters: String,
    },
    /// The log group with this ARN.
    LogGroup(String),
    /// The event bus with this ARN. The input must be a complete event.
    Bus(String),
    /// An EventBridge API destination, which is an HTTP endpoint.
    Api {
        /// The ARN of the API destination.
        arn: String,
        /// The values that replace the asterisks in the API destination's URL.
        path: Vec<String>,
        /// Headers to add to the HTTP request.
        headers: BTreeMap<String, String>,
        /// Query parameters to add to the URL.
        query: BTreeMap<String, String>,
    },
    /// The SNS topic with this ARN.
    Topic(String),
    /// The SNS subscription with this ARN.
    Subscriber(String),
    /// A call of any API operation, with the input as its request: a universal target of EventBridge Scheduler.
    Call {
        /// The universal target's ARN, such as `arn:aws:scheduler:::aws-sdk:ecs:updateService`.
        arn: String,
        /// The service's name in botocore, such as `ecs`.
        service: String,
        /// The operation's name, such as `UpdateService`.
        operation: String,
    },
    /// A URL to which the input is posted as JSON. Used for the actions of alarms.
    Url(String),
}

/// The retry policy of a delivery target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// The maximum number of attempts after the first.
    pub retries: u32,
    /// The maximum age of an event. No attempt starts once the event is older.
    pub max_age_seconds: u32,
}

// === impl Target ===

impl Target {
    /// Creates a target that receives the event unchanged, with no role and the default retry policy.
    pub fn plain(destination: Destination) -> Self {
        Self { destination, input: Input::Event, role_arn: None, retry: Retry::default() }
    }

    /// Returns the total length of the target's strings, which counts towards the outbox's size limit.
    pub(super) fn bytes(&self) -> usize {
        let pairs =
            |map: &BTreeMap<String, String>| map.iter().map(|(a, b)| a.len() + b.len()).sum::<usize>();
        let settings = match &self.destination {
            Destination::Task { parameters, .. } => parameters.len(),
            Destination::Api { path, headers, query, .. } => {
                path.iter().map(String::len).sum::<usize>() + pairs(headers) + pairs(query)
            }
            Destination::LogGroup(_)
            | Destination::Bus(_)
            | Destination::Topic(_)
            | Destination::Subscriber(_)
            | Destination::Url(_)
            | Destination::Call { .. } => 0,
        };
        let input = match &self.input {
            Input::Event => 0,
            Input::Constant(text) | Input::Path(text) => text.len(),
            Input::Template { paths, template } => pairs(paths) + template.len(),
        };
        self.destination.arn().len() + settings + input
    }
}

// === impl Destination ===

impl Destination {
    /// Creates a destination that calls RunTask in a cluster. Validates the parameters as far as possible without the
    /// task definition.
    pub fn task(cluster_arn: &str, ecs: &pb::EcsParameters) -> Result<Self, ApiError> {
        let invalid = |text: &str| Err(ApiError::new(Exception::Validation, text));
        if ecs.task_definition_arn().is_empty() {
            return invalid("EcsParameters.TaskDefinitionArn is required.");
        }
        if !(1..=10).contains(&ecs.task_count.unwrap_or(1)) {
            return invalid("EcsParameters.TaskCount must be from 1 to 10.");
        }
        if !matches!(ecs.launch_type(), "" | "EC2" | "FARGATE" | "EXTERNAL") {
            return invalid("EcsParameters.LaunchType must be EC2, FARGATE or EXTERNAL.");
        }
        if !ecs.launch_type().is_empty() && !ecs.capacity_provider_strategy.is_empty() {
            return invalid("EcsParameters cannot have both LaunchType and CapacityProviderStrategy.");
        }
        if !matches!(ecs.propagate_tags(), "" | "TASK_DEFINITION") {
            return invalid("EcsParameters.PropagateTags must be TASK_DEFINITION.");
        }
        let mut request = run_task(ecs);
        prune(&mut request);
        Ok(Self::Task { cluster: cluster_arn.to_owned(), parameters: request.to_string() })
    }

    /// Returns the destination's ARN, or its URL for [`Destination::Url`].
    pub fn arn(&self) -> &str {
        match self {
            Self::Task { cluster: arn, .. }
            | Self::LogGroup(arn)
            | Self::Bus(arn)
            | Self::Api { arn, .. }
            | Self::Call { arn, .. }
            | Self::Topic(arn)
            | Self::Subscriber(arn)
            | Self::Url(arn) => arn,
        }
    }
}

// === impl Retry ===

impl Default for Retry {
    fn default() -> Self {
        Self { retries: RETRIES, max_age_seconds: *AGE_SECONDS.end() }
    }
}

impl Retry {
    /// Validates `MaximumRetryAttempts` and `MaximumEventAgeInSeconds`, and fills in their defaults.
    pub fn parse(retries: Option<i32>, max_age_seconds: Option<i32>) -> Result<Self, ApiError> {
        let read = |name: &str, given: Option<i32>, range: std::ops::RangeInclusive<u32>| match given {
            None => Ok(*range.end()),
            Some(given) => u32::try_from(given).ok().filter(|it| range.contains(it)).ok_or_else(|| {
                let text = format!("{name} must be from {} to {}.", range.start(), range.end());
                ApiError::new(Exception::Validation, text)
            }),
        };
        Ok(Self {
            retries: read("MaximumRetryAttempts", retries, 0..=RETRIES)?,
            max_age_seconds: read("MaximumEventAgeInSeconds", max_age_seconds, AGE_SECONDS)?,
        })
    }

    /// Returns the wait after this many failed attempts: one second at first, doubled each time up to
    /// [`MAX_BACKOFF`].
    pub fn backoff(attempts: u32) -> Duration {
        exponential(Duration::from_secs(1), MAX_BACKOFF, attempts.saturating_sub(1))
    }
}

fn run_task(ecs: &pb::EcsParameters) -> Value {
    let network = ecs.network_configuration.as_ref().and_then(|it| it.awsvpc_configuration.as_ref());
    let strategy = ecs.capacity_provider_strategy.iter();
    let (constraints, placement) = (ecs.placement_constraints.iter(), ecs.placement_strategy.iter());
    json!({
        "taskDefinition": ecs.task_definition_arn,
        "count": ecs.task_count,
        "launchType": ecs.launch_type,
        "platformVersion": ecs.platform_version,
        "group": ecs.group,
        "enableECSManagedTags": ecs.enable_ecs_managed_tags,
        "enableExecuteCommand": ecs.enable_execute_command,
        "propagateTags": ecs.propagate_tags,
        "referenceId": ecs.reference_id,
        "networkConfiguration": network.map(|it| json!({"awsvpcConfiguration": {
            "subnets": it.subnets,
            "securityGroups": it.security_groups,
            "assignPublicIp": it.assign_public_ip,
        }})),
        "capacityProviderStrategy": Value::from_iter(
            strategy.map(|it| json!({"capacityProvider": it.capacity_provider, "weight": it.weight, "base": it.base}))
        ),
        "placementConstraints": Value::from_iter(
            constraints.map(|it| json!({"type": it.r#type, "expression": it.expression}))
        ),
        "placementStrategy": Value::from_iter(placement.map(|it| json!({"type": it.r#type, "field": it.field}))),
        "tags": Value::from_iter(ecs.tags.iter().map(|it| json!({"key": it.key, "value": it.value}))),
    })
}

/// Removes null and empty fields from a JSON value. Tools send them for settings that are not set.
fn prune(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.values_mut().for_each(prune);
        fields
            .retain(|_, it| !it.is_null() && *it != "" && it.as_array().is_none_or(|list| !list.is_empty()));
    } else if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(prune);
    }
}
