//! Finds the metrics of a service that CloudWatch keeps outside `AWS/ECS`, such as the requests to its load balancers.

use std::collections::BTreeSet;

use berth_client::deploy::deployed;
use berth_proto::cloudwatch::v1::{DimensionFilter, ListMetricsRequest, Metric as Series};
use berth_proto::ecs::v1::{DescribeServiceRevisionsRequest, Service};

use crate::api;
use crate::context::Session;
use crate::failure::Failure;
use crate::json::nearest::suggestion;
use crate::names::{did_you_mean, short};

/// The series of one service.
pub(super) struct Available {
    service: Service,
    /// Those of its load balancers, and then those that carry its name.
    series: Vec<Series>,
}

// === impl Available ===

impl Available {
    /// Returns what to tell the user instead, if there is no such service.
    pub(super) async fn of(session: &Session, name: &str) -> Result<Result<Self, String>, Failure> {
        let Some(service) = api::services(session, &[name.to_owned()]).await?.services.pop() else {
            let arns = api::service_arns(session).await?;
            let meant = did_you_mean(name, arns.iter().map(|arn| short(arn)));
            let meant = meant.map_or_else(|| ".".to_owned(), |question| format!("; {question}"));
            return Ok(Err(format!("There is no service `{name}`{meant}")));
        };
        let mut series = Vec::new();
        for arn in target_groups(session, &service).await? {
            let Some((_, group)) = arn.split_once(":targetgroup/") else { continue };
            let listed = list(session, &[("TargetGroup", &format!("targetgroup/{group}"))]).await?;
            // The others repeat these for each load balancer.
            series.extend(listed.into_iter().filter(|one| one.dimensions.len() == 1));
        }
        let own = [("ClusterName", short(&session.cluster)), ("ServiceName", service.service_name())];
        series.extend(list(session, &own).await?);
        Ok(Ok(Self { service, series }))
    }

    /// Returns the series of a metric. Those with further dimensions are parts of the others.
    pub(super) fn named(&self, metric: &str) -> Vec<Series> {
        let named = || self.series.iter().filter(|one| one.metric_name() == metric);
        let fewest = named().map(|one| one.dimensions.len()).min();
        named().filter(|one| Some(one.dimensions.len()) == fewest).cloned().collect()
    }

    /// Says why a metric has no data, and which metrics exist.
    pub(super) async fn explain(&self, session: &Session, metric: &str) -> String {
        let name = self.service.service_name();
        let known: BTreeSet<&str> = self.series.iter().map(Series::metric_name).collect();
        if known.is_empty() {
            return format!("{name} has no metrics yet. The first appear after a minute.");
        }
        if known.contains(metric) {
            return "--since looks further back.".to_owned();
        }
        if metric == "CPUUtilization" && self.lacks_cpu_reservation(session).await {
            return format!(
                "It is a percentage of the CPU reservation, and {name} has none: set `cpu` in its task definition, or \
                 `deploy.resources.reservations.cpus` in Compose. `berth metric show CpuUtilized --service {name}` shows \
                 the CPU units in use."
            );
        }
        let meant = suggestion(metric, known.iter().copied());
        format!("{name} has no {metric}{meant}\nIts metrics: {}", Vec::from_iter(known).join(", "))
    }

    async fn lacks_cpu_reservation(&self, session: &Session) -> bool {
        deployed::definition(session, self.service.task_definition()).await.is_ok_and(|(definition, _)| {
            definition.cpu().is_empty()
                && definition.container_definitions.iter().all(|container| container.cpu() == 0)
        })
    }
}

/// Returns the groups of a service's own load balancers, and those behind its domains.
async fn target_groups(session: &Session, service: &Service) -> Result<BTreeSet<String>, Failure> {
    let mut arns = BTreeSet::new();
    for balancer in &service.load_balancers {
        arns.extend(balancer.target_group_arn.clone());
        arns.extend(
            balancer.advanced_configuration.as_ref().and_then(|pair| pair.alternate_target_group_arn.clone()),
        );
    }
    let revisions = service.current_service_revisions.iter().map(|one| one.arn().to_owned());
    let request = DescribeServiceRevisionsRequest { service_revision_arns: revisions.collect() };
    if request.service_revision_arns.is_empty() {
        return Ok(arns);
    }
    let revisions = session.client.call(request).await?.service_revisions.into_iter();
    let connections = revisions
        .filter_map(|revision| revision.ecs_managed_resources)
        .flat_map(|made| made.gateway_connections);
    for route in
        connections.filter_map(|connection| connection.resources).flat_map(|made| made.host_shared_alb)
    {
        arns.extend(route.target_group_arn);
        arns.extend(route.alternate_target_group_arn);
    }
    Ok(arns)
}

async fn list(session: &Session, dimensions: &[(&str, &str)]) -> Result<Vec<Series>, Failure> {
    let filter = |&(name, value): &(&str, &str)| DimensionFilter {
        name: Some(name.into()),
        value: Some(value.into()),
    };
    let request =
        ListMetricsRequest { dimensions: dimensions.iter().map(filter).collect(), ..Default::default() };
    api::list_all(&session.client, request).await
}
