//! The progress of a deployment's traffic shift: each service revision's share of the traffic, and its error rate.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use berth_proto::AwsName as _;
use berth_proto::cloudwatch::v1::{
    Dimension, GetMetricDataRequest, GetMetricDataResponse, Metric, MetricDataQuery, MetricStat,
};
use berth_proto::ecs::v1::{
    DeploymentStrategy, DescribeServiceRevisionsRequest, Service, ServiceDeployment, ServiceRevisionSummary,
};
use prost_types::Timestamp;
use tokio::time::Instant;

use crate::api;
use crate::context::Session;
use crate::failure::Failure;

/// The resolution of metrics, in seconds.
const MINUTE_S: i64 = 60;
/// How often the traffic shift status is refreshed while a command waits for a deployment.
const PERIOD: Duration = Duration::from_secs(5);

/// The request and error counts of service revisions, by ARN.
pub type RequestCountsByRevision = BTreeMap<String, RequestCounts>;

/// The number of requests that a service revision received, and how many of them got a 5xx response.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RequestCounts {
    requests: f64,
    errors: f64,
}

/// A cache of each service's traffic shift status, for the progress line of a waiting command.
#[derive(Debug, Default)]
pub(crate) struct TrafficShifts(BTreeMap<String, (Instant, String)>);

/// Returns the request and error counts of each revision that has a traffic weight in a deployment. The counts cover
/// the time since the deployment began.
pub async fn request_counts(
    session: &Session,
    deployment: &ServiceDeployment,
    now_unix_ms: i64,
) -> Result<RequestCountsByRevision, Failure> {
    let arns: Vec<String> = revisions(deployment).map(|one| one.arn().to_owned()).collect();
    if arns.is_empty() {
        return Ok(RequestCountsByRevision::new());
    }
    let requested = DescribeServiceRevisionsRequest { service_revision_arns: arns };
    let mut queries = Vec::new();
    for revision in session.client.call(requested).await?.service_revisions {
        let balancers = revision.resolved_configuration.iter().flat_map(|resolved| &resolved.load_balancers);
        for (at, balancer) in balancers.enumerate() {
            let Some((_, group)) = balancer.target_group_arn().split_once(":targetgroup/") else { continue };
            for (kind, name) in [("requests", "RequestCount"), ("errors", "HTTPCode_Target_5XX_Count")] {
                queries.push(query(format!("{kind}{at}"), revision.service_revision_arn(), name, group));
            }
        }
    }
    let from = deployment.created_at.unwrap_or_default().seconds;
    let until = deployment.finished_at.map_or(now_unix_ms / 1_000, |at| at.seconds);
    let time = |seconds: i64| Some(Timestamp { seconds, nanos: 0 });
    let request = GetMetricDataRequest {
        metric_data_queries: queries,
        start_time: time(from - from.rem_euclid(MINUTE_S)),
        end_time: time(until + MINUTE_S),
        ..GetMetricDataRequest::default()
    };
    Ok(summed(&session.client.call(request).await?))
}

/// Returns the revisions of a deployment that have a production traffic weight.
fn revisions(deployment: &ServiceDeployment) -> impl Iterator<Item = &ServiceRevisionSummary> {
    let all = deployment.target_service_revision.iter().chain(&deployment.source_service_revisions);
    all.filter(|one| one.requested_production_traffic_weight.is_some())
}

fn query(id: String, revision: &str, name: &str, group: &str) -> MetricDataQuery {
    let dimension =
        Dimension { name: Some("TargetGroup".to_owned()), value: Some(format!("targetgroup/{group}")) };
    let metric = Metric {
        namespace: Some("AWS/ApplicationELB".to_owned()),
        metric_name: Some(name.to_owned()),
        dimensions: vec![dimension],
    };
    let own = revision.rsplit('/').next().unwrap_or_default();
    MetricDataQuery {
        id: Some(format!("{id}_{own}")),
        label: Some(revision.to_owned()),
        metric_stat: Some(MetricStat {
            metric: Some(metric),
            period: Some(60),
            stat: Some("Sum".to_owned()),
            unit: None,
        }),
        ..MetricDataQuery::default()
    }
}

fn summed(found: &GetMetricDataResponse) -> RequestCountsByRevision {
    let mut responses = RequestCountsByRevision::new();
    for result in &found.metric_data_results {
        let answered = responses.entry(result.label().to_owned()).or_default();
        let sum: f64 = result.values.iter().sum();
        if result.id().starts_with("errors") {
            answered.errors += sum;
        } else {
            answered.requests += sum;
        }
    }
    responses
}

/// Formats a traffic shift, such as `PRE_PRODUCTION_TRAFFIC_SHIFT, 5 % of requests (0.2 % of 1204 failed), 95 % before
/// (0 % of 20461 failed)`.
fn format_status(deployment: &ServiceDeployment, responses: &RequestCountsByRevision) -> String {
    let share = |one: &ServiceRevisionSummary, what: &str| {
        let answered = responses.get(one.arn()).filter(|answered| answered.requests > 0.0);
        let failed = answered.map(|answered| format!(" ({answered} failed)")).unwrap_or_default();
        format!(", {} % {what}{failed}", one.requested_production_traffic_weight.unwrap_or_default())
    };
    let target = deployment.target_service_revision.iter().map(|one| share(one, "of requests"));
    let before = deployment.source_service_revisions.iter().map(|one| share(one, "before"));
    deployment.lifecycle_stage().aws_name().to_owned() + &target.chain(before).collect::<String>()
}

// === impl RequestCounts ===

impl fmt::Display for RequestCounts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = 100.0 * self.errors / self.requests.max(1.0);
        // Round the percentage to two decimals, so that one error in a thousand is visible and zero errors show as
        // exactly 0.
        let percent = (percent * 100.0).round() / 100.0;
        write!(formatter, "{percent} % of {}", self.requests)
    }
}

// === impl TrafficShifts ===

impl TrafficShifts {
    /// Returns the traffic shift status to append to a service's progress line. It is empty unless a deployment is
    /// shifting traffic.
    pub(crate) async fn status(&mut self, session: &Session, service: &Service, now_unix_ms: i64) -> String {
        let strategy = service.deployment_configuration.as_ref().map(|it| it.strategy()).unwrap_or_default();
        let is_rolling = matches!(strategy, DeploymentStrategy::Unspecified | DeploymentStrategy::Rolling);
        if is_rolling || service.deployments.len() < 2 {
            return String::new();
        }
        let name = service.service_name();
        if let Some((_, said)) = self.0.get(name).filter(|(at, _)| at.elapsed() < PERIOD) {
            return said.clone();
        }
        // The status is only informational, so an error must not end the wait.
        let said = fetch_status(session, name, now_unix_ms).await.unwrap_or_default();
        self.0.insert(name.to_owned(), (Instant::now(), said.clone()));
        said
    }
}

async fn fetch_status(session: &Session, name: &str, now_unix_ms: i64) -> Result<String, Failure> {
    let Some(newest) = api::service_deployments(session, name, 1).await?.into_iter().next() else {
        return Ok(String::new());
    };
    let answers = request_counts(session, &newest, now_unix_ms).await?;
    Ok(format!(", {}", format_status(&newest, &answers)))
}

#[cfg(test)]
mod tests {
    use berth_proto::cloudwatch::v1::MetricDataResult;
    use berth_proto::ecs::v1::ServiceDeploymentLifecycleStage as Stage;

    use super::*;

    #[test]
    fn the_status_shows_each_revisions_share_and_error_rate() {
        let revision = |arn: &str, weight| ServiceRevisionSummary {
            arn: Some(arn.to_owned()),
            requested_production_traffic_weight: Some(weight),
            ..ServiceRevisionSummary::default()
        };
        let deployment = ServiceDeployment {
            target_service_revision: Some(revision("r/2", 5.0)),
            source_service_revisions: vec![revision("r/1", 95.0)],
            lifecycle_stage: Some(Stage::ProductionTrafficShift.into()),
            ..ServiceDeployment::default()
        };
        let result = |kind: &str, name: &str, values: &[f64]| {
            let query = query(kind.to_owned(), name, "RequestCount", "shop/1");
            MetricDataResult {
                id: query.id,
                label: query.label,
                values: values.to_vec(),
                ..Default::default()
            }
        };
        let results = vec![result("requests0", "r/2", &[600.0, 200.0]), result("errors0", "r/2", &[1.0])];
        let found = GetMetricDataResponse { metric_data_results: results, ..Default::default() };
        assert_eq!(
            format_status(&deployment, &summed(&found)),
            "PRODUCTION_TRAFFIC_SHIFT, 5 % of requests (0.13 % of 800 failed), 95 % before"
        );
    }
}
