//! Makes one attempt to deliver an event: builds the input, assumes the role, calls the target, and decides whether to
//! retry.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use berth_proto::convention::phrase;
use berth_proto::peer::v1 as peer;
use berth_state::events::view;
use berth_state::state::{RegionView, View};
use berth_types::core::arn::fnv128;
use berth_types::core::error::ApiError;
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::events::Command;
use berth_types::events::inbox::{self, CustomEvent};
use berth_types::events::input::{Input, PredefinedVariables};
use berth_types::events::outbox::{Attempt, Delivery, DeliveryError, Origin};
use berth_types::events::target::{Destination, Retry};
use berth_types::logs::Position;
use futures::FutureExt as _;
use serde_json::Value;

use super::limits::{ATTEMPT_TIMEOUT, CAPACITY_WAIT};
use super::permissions;
use super::webhook::{self, TokenCache};
use crate::api::authorization::{Resource, resources, service_role};
use crate::api::client::{Caller, Failure};
use crate::background::Job;
use crate::services::aws::cloudwatch::alarm_url;
use crate::services::aws::sns;

/// The error code for a cluster that has no container instances.
const NO_INSTANCES: &str = "NO_CONTAINER_INSTANCES";

/// Makes the attempts to deliver events to their targets.
pub(super) struct Deliverer {
    job: Job,
    tokens: TokenCache,
}

/// One delivery attempt in progress.
struct Call<'a> {
    job: &'a Job,
    origin: &'a Origin,
    delivery: &'a Delivery,
    source_arn: String,
    deployment: View,
    /// The region of the target.
    target_region: RegionView,
}

/// A failed delivery attempt, with the constraints on its retry.
struct AttemptFailure {
    failure: Failure,
    /// The minimum delay before a retry, as requested by the target.
    min_delay: Duration,
    /// If set, the delivery is not retried once the event is older than this, regardless of the retry policy.
    max_event_age: Option<Duration>,
}

// === impl Deliverer ===

impl Deliverer {
    pub(super) fn new(job: Job) -> Self {
        Self { job, tokens: TokenCache::default() }
    }

    /// Attempts one delivery. Never panics, and ends within [`ATTEMPT_TIMEOUT`].
    pub(super) async fn attempt(
        &self,
        region: Option<&Region>,
        origin: &Origin,
        delivery: &Delivery,
    ) -> Attempt {
        let call = AssertUnwindSafe(Box::pin(self.deliver(region, origin, delivery))).catch_unwind();
        let setback = match tokio::time::timeout(ATTEMPT_TIMEOUT, call).await {
            Ok(Ok(Ok(tasks))) => return Attempt::Delivered(tasks),
            Ok(Ok(Err(setback))) => setback,
            Ok(Err(_panic)) => permanent("InternalFailure", "The delivery panicked.").into(),
            Err(_elapsed) => transient("Timeout", format!("No response within {ATTEMPT_TIMEOUT:?}.")).into(),
        };
        let jitter = self.job.handlers.shared().parts.entropy.below(250);
        setback.decide_retry(delivery, self.job.now(), jitter)
    }

    /// Delivers an event to its target. Returns the ARNs of any tasks that the delivery started.
    async fn deliver(
        &self,
        region: Option<&Region>,
        origin: &Origin,
        delivery: &Delivery,
    ) -> Result<Vec<String>, AttemptFailure> {
        let (job, target) = (&self.job, &*delivery.target);
        let deployment = job.feed.view();
        let home = deployment.in_region(region);
        let target_region = deployment.region_of_reference(target.destination.arn(), &home);
        let call = Call {
            job,
            origin,
            delivery,
            source_arn: origin.source_arn(home.scope()),
            deployment,
            target_region,
        };
        let predefined = PredefinedVariables {
            rule_arn: &call.source_arn,
            rule_name: call.name(),
            ingested_at: delivery.created_at,
        };
        let input = target
            .input
            .render(&delivery.event, predefined)
            .map_err(|reason| permanent("InvalidInput", reason))?;
        let region = call.target_region.region();
        match &target.destination {
            Destination::Task { cluster, parameters } => {
                return call.run_task(cluster, parameters, &input).await;
            }
            Destination::LogGroup(arn) => call.log(arn, &input).await?,
            Destination::Bus(arn) => call.forward(arn, &input).await?,
            Destination::Api { arn, path, headers, query } => {
                call.check_role(
                    "events:InvokeApiDestination",
                    permissions::destination(arn, &call.target_region),
                )?;
                let request = webhook::Request { arn, path, headers, query, input: &input, delivery };
                webhook::send(job, &self.tokens, &call.target_region, request).await?;
            }
            Destination::Url(url) => {
                let url = call.alarm_url(url)?;
                let sent = job
                    .web
                    .notify(&url, input.into_owned(), &delivery.token, call.deployment.is_drill())
                    .await;
                sent.map_err(|(failure, wait)| (transient("NotDelivered", failure), wait))?;
            }
            Destination::Topic(arn) => {
                let role = target.role_arn.as_deref();
                sns::publish(job, region, arn, &call.source_arn, role, &input, &delivery.token).await?;
            }
            Destination::Subscriber(arn) => sns::send(job, region, arn, &input).await?,
            Destination::Call { service, operation, .. } => {
                job.client.call(&call.assume()?, service, operation, &object("input", &input)?).await?;
            }
        }
        Ok(Vec::new())
    }
}

// === impl Call ===

impl Call<'_> {
    /// Returns the URL that an alarm's action stands for.
    fn alarm_url(&self, action: &str) -> Result<String, Failure> {
        let (Origin::Alarm { name, .. }, true) = (self.origin, alarm_url::is_masked(action)) else {
            return Ok(action.to_owned());
        };
        let removed = || permanent("NotDelivered", "The alarm no longer has this action.");
        let alarm = self.target_region.cloudwatch().alarm(name).ok_or_else(removed)?;
        let urls = alarm_url::open(self.job.handlers.shared(), alarm);
        urls.map_err(|error| transient("InternalException", error.message))?
            .remove(action)
            .ok_or_else(removed)
    }

    /// The name of the rule or schedule.
    fn name(&self) -> &str {
        match self.origin {
            Origin::Rule { rule, .. } => &rule.name,
            Origin::Schedule { name, .. } | Origin::Subscription(name) | Origin::Alarm { name, .. } => name,
        }
    }

    fn assume(&self) -> Result<Caller, Failure> {
        let (client, service, region) =
            (&self.job.client, self.origin.principal(), self.target_region.region());
        match (&self.delivery.target.role_arn, self.origin, &self.delivery.target.destination) {
            (Some(role), ..) => client.assume(role, service, &self.source_arn, region),
            // A schedule without a role may run its task, because `berth schedule create` already checked that the
            // schedule's creator has permission to run it.
            (None, Origin::Schedule { .. }, Destination::Task { .. }) => Ok(client.service(service, region)),
            (None, ..) => Err(permanent("AccessDeniedException", "The target has no role.")),
        }
    }

    /// Checks that the target's role may perform `action`. A target without a role was authorised when it was stored.
    fn check_role(&self, action: &str, resource: Resource) -> Result<(), Failure> {
        let Some(role) = &self.delivery.target.role_arn else { return Ok(()) };
        self.assume()?;
        service_role::check(role, action, resource, &self.target_region, &self.deployment, self.job.now())
            .map_err(|denial| permanent("AccessDeniedException", denial))
    }

    async fn run_task(
        &self,
        cluster: &str,
        parameters: &str,
        input: &str,
    ) -> Result<Vec<String>, AttemptFailure> {
        let mut request = object("request", parameters)?;
        request["cluster"] = cluster.into();
        request["clientToken"] = self.delivery.token.as_str().into();
        request["startedBy"] = match self.origin {
            Origin::Rule { rule, .. } => inbox::started_by(&rule.name, self.delivery.hops),
            _ => format!("chronos-schedule/{}", self.name().replace('.', "_")),
        }
        .into();
        if self.delivery.target.input != Input::Event {
            request["overrides"] = object("input", input)?;
        }
        let no_capacity = |failure| AttemptFailure {
            failure,
            min_delay: Duration::ZERO,
            max_event_age: Some(CAPACITY_WAIT),
        };
        let response = match self.job.client.call(&self.assume()?, "ecs", "RunTask", &request).await {
            Err(failure) if is_cluster_empty(&failure) => {
                return Err(no_capacity(transient(NO_INSTANCES, failure.message)));
            }
            other => other?,
        };
        let started = response["tasks"].as_array().into_iter().flatten();
        let tasks: Vec<String> =
            started.filter_map(|task| Some(task["taskArn"].as_str()?.to_owned())).collect();
        let failure = &response["failures"][0];
        let (code, detail) =
            (failure["reason"].as_str().unwrap_or("MISSING"), failure["detail"].as_str().unwrap_or(""));
        let count = request["count"].as_u64().unwrap_or(1);
        match tasks.len() as u64 {
            0 => Err(no_capacity(transient(code, format!("The task could not be placed. {detail}")))),
            // If only some tasks were placed, do not retry: with the same client token, a retry would only return the
            // same tasks.
            some if some < count => {
                Err(permanent(code, format!("Only {some} of {count} tasks could be placed. {detail}")).into())
            }
            _ => Ok(tasks),
        }
    }

    /// Writes the event to a log group. The event's position in the log stream is derived from the delivery, so a
    /// repeated attempt adds no duplicate.
    async fn log(&self, arn: &str, input: &str) -> Result<(), Failure> {
        let name = berth_validation::logs::name_of(arn, &self.target_region).map_err(rejected)?;
        self.check_role("logs:PutLogEvents", resources::log_stream(name, self.name(), &self.target_region))?;
        let group_id = self
            .target_region
            .log_group(name)
            .ok_or_else(berth_validation::logs::group_not_found)
            .map_err(rejected)?
            .id;
        // AWS requires the input transformer of a log group target to produce `timestamp` and `message`.
        let is_transformed = matches!(self.delivery.target.input, Input::Template { .. });
        let fields: Value =
            is_transformed.then(|| serde_json::from_str(input).ok()).flatten().unwrap_or_default();
        let message =
            fields["message"].as_str().filter(|_| !fields["timestamp"].is_null()).unwrap_or(input).to_owned();
        let (timestamp_ms, at_ms) = (self.delivery.created_at.unix_ms(), self.job.now().unix_ms());
        let origin = (fnv128(self.delivery.token.as_bytes()) >> 64) as u64;
        let position =
            Position { timestamp_ms, order: timestamp_ms.unsigned_abs().saturating_mul(1_000_000), origin };
        let events =
            vec![peer::LogEvent { key: Some(position.to_message()), ingested_at_ms: at_ms, message }];
        let request = peer::StoreLogsRequest {
            group_id,
            stream: self.name().to_owned(),
            at_ms,
            events,
            ..Default::default()
        };
        let stored = self.job.handlers.shared().archive(request).await;
        stored.map_err(|status| transient("ServiceUnavailableException", status.message()))
    }

    async fn forward(&self, arn: &str, event: &str) -> Result<(), Failure> {
        let field = {
            let event = object("event", event)?;
            move |name: &str| event[name].as_str().unwrap_or_default().to_owned()
        };
        let is_forwarded = matches!(self.origin, Origin::Rule { .. });
        let bus = permissions::bus(arn, &self.target_region)
            .add_key("events:eventBusInvocation", Some(is_forwarded));
        self.check_role(
            "events:PutEvents",
            bus.key("events:source", field("source")).key("events:detail-type", field("detail-type")),
        )?;
        let bus = view::bus(arn, &self.target_region).map_err(rejected)?.to_owned();
        if !self.target_region.events().rules_of(&bus).any(|rule| rule.is_listening()) {
            return Ok(());
        }
        let event = CustomEvent { bus, text: event.into(), is_forwarded, hops: self.delivery.hops };
        let proposed = self
            .job
            .proposer
            .propose(self.target_region.addressed(Command::PutEvents(vec![event]).into()))
            .await;
        proposed.map(drop).map_err(|error| transient("ThrottlingException", error.to_string()))
    }
}

// === impl AttemptFailure ===

impl From<Failure> for AttemptFailure {
    fn from(failure: Failure) -> Self {
        Self { failure, min_delay: Duration::ZERO, max_event_age: None }
    }
}

impl From<(Failure, Duration)> for AttemptFailure {
    fn from((failure, min_delay): (Failure, Duration)) -> Self {
        Self { failure, min_delay, max_event_age: None }
    }
}

impl AttemptFailure {
    /// Decides whether and when to retry. The backoff is extended by `jitter` thousandths, so that deliveries that
    /// failed together are not retried together.
    fn decide_retry(self, delivery: &Delivery, now: Timestamp, jitter: u64) -> Attempt {
        let problem = DeliveryError::new(&self.failure.code, self.failure.message.trim_end());
        let backoff = Retry::backoff(delivery.attempts + 1);
        let due_at =
            now.plus(self.min_delay.max(backoff + Duration::from_millis(backoff.as_secs() * jitter)));
        let is_in_time = due_at <= delivery.expires_at()
            && self.max_event_age.is_none_or(|horizon| due_at <= delivery.created_at.plus(horizon));
        if self.failure.is_transient && is_in_time && delivery.attempts < delivery.target.retry.retries {
            Attempt::Retry(problem, due_at)
        } else {
            Attempt::Failed(problem)
        }
    }
}

/// Returns whether RunTask found no instance at all. ECS has no error code for that, so its message has to tell.
fn is_cluster_empty(failure: &Failure) -> bool {
    failure.message.starts_with(phrase::NO_INSTANCES)
}

fn object(what: &str, text: &str) -> Result<Value, Failure> {
    let parsed = serde_json::from_str(text).ok().filter(Value::is_object);
    parsed.ok_or_else(|| permanent("InvalidInput", format!("The {what} is not a JSON object.")))
}

pub(super) fn permanent(code: &str, message: impl Into<String>) -> Failure {
    Failure { code: code.to_owned(), message: message.into(), is_transient: false }
}

pub(super) fn transient(code: &str, message: impl Into<String>) -> Failure {
    Failure { is_transient: true, ..permanent(code, message) }
}

pub(super) fn rejected(error: ApiError) -> Failure {
    permanent(error.exception.name(), error.message)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use berth_types::events::target::Target;

    use super::*;

    #[test]
    fn retries_stop_at_the_retry_limit_max_age_or_a_permanent_error() {
        let (began, seconds) = (Timestamp::from_unix_ms(1_000_000), Duration::from_secs);
        let retry = Retry { retries: 3, max_age_seconds: 60 };
        let target = Arc::new(Target { retry, ..Target::plain(Destination::Topic(String::new())) });
        // Each row: the number of earlier attempts, the event's age, whether the failure is transient, `Retry-After`,
        // the maximum age for a retry, and the expected age at the retry.
        let rows = [
            (0, 0, true, 0, None, Some(1)),
            (2, 10, true, 0, None, Some(14)),
            (3, 10, true, 0, None, None),
            (0, 0, false, 0, None, None),
            (0, 0, true, 30, None, Some(30)),
            (1, 59, true, 0, None, None),
            (0, 20, true, 0, Some(20), None),
        ];
        for (attempts, age, is_transient, wait, horizon, expected) in rows {
            let delivery =
                Delivery { attempts, ..Delivery::new(String::new(), Arc::clone(&target), "".into(), began) };
            let failure = Failure { is_transient, ..permanent("code", "text") };
            let setback =
                AttemptFailure { failure, min_delay: seconds(wait), max_event_age: horizon.map(seconds) };
            let problem = DeliveryError::new("code", "text");
            let expected = match expected {
                Some(age) => Attempt::Retry(problem, began.plus(seconds(age))),
                None => Attempt::Failed(problem),
            };
            assert_eq!(setback.decide_retry(&delivery, began.plus(seconds(age)), 0), expected);
        }
    }
}
