//! `berth metric`: lists and charts metrics.

use std::time::Duration;

use berth_proto::cloudwatch::v1::{
    Dimension, GetMetricDataRequest, GetMetricDataResponse, ListMetricsRequest, ListMetricsResponse,
    Metric as Series, MetricDataQuery, MetricDataResult, MetricStat,
};
use clap::{Args, Subcommand};
use prost_types::Timestamp;

use crate::api;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::subject::{Access, complete_names};
use crate::syntax::key_value;
use crate::table::{Table, Visibility};
use crate::time::{date_time, parse_duration};
use crate::view::alarm::dimensions;
use crate::view::chart;

mod service;

/// The CloudWatch namespace of ECS's service and cluster metrics.
const ECS: &str = "AWS/ECS";
const INSIGHTS: &str = "ECS/ContainerInsights";
const HOSTS: &str = "ECS/Hosts";
/// The terminal width to assume for a chart if the real width is unknown.
const COLUMNS: u16 = 80;
/// The width that is reserved for the axis and its labels beside a chart.
const MARGIN: u16 = 12;

/// List and chart the metrics of the last fifteen days
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  berth metrics list
  berth metrics show CPUUtilization --service web --since 3h
  berth metrics show RequestCount --service web
  berth metrics show DiskAvailable --host m1
  berth metrics show Orders --namespace shop -d Path=/cart --stat Sum")]
pub(crate) enum Metric {
    /// List metrics
    #[command(visible_alias = "ls")]
    List {
        /// Filter by namespace
        namespace: Option<String>,
    },
    /// Chart a metric
    #[command(visible_alias = "get", alias = "describe")]
    Show {
        /// Metric name, such as CPUUtilization
        name: String,
        #[command(flatten)]
        of: MetricSelector,
        /// Statistic: Average, Sum, Minimum, Maximum, SampleCount or p99
        #[arg(long, default_value = "Average")]
        stat: String,
        /// Time range, such as 90m, 3h or 15d
        #[arg(long, value_parser = parse_duration, value_name = "TIME", default_value = "1h")]
        since: Duration,
    },
}

/// The options that select a metric's namespace and dimensions.
#[derive(Clone, Debug, Args)]
pub(crate) struct MetricSelector {
    /// Service that the metric belongs to
    #[arg(long, value_name = "NAME", conflicts_with = "dimension")]
    service: Option<String>,
    /// Host that the metric belongs to, in the namespace ECS/Hosts
    #[arg(long, value_name = "NAME", conflicts_with_all = ["dimension", "service", "namespace"])]
    host: Option<String>,
    /// The namespace
    #[arg(long, default_value = ECS)]
    namespace: String,
    /// Metric dimensions; ECS metrics default to the cluster
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = key_value)]
    dimension: Vec<(String, String)>,
}

/// The time that a chart covers, in Unix seconds.
#[derive(Clone, Copy)]
struct Range {
    start: i64,
    end: i64,
    period: i64,
    columns: usize,
}

// === impl Metric ===

impl Metric {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        match self {
            Self::List { namespace } => list(context, &session, namespace).await?,
            Self::Show { name, mut of, stat, since } => {
                Box::pin(complete_names(context, &session, of.service.as_mut_slice(), Access::Read)).await?;
                let range = Range::of(context, since);
                Box::pin(show(context, &session, of, name, &stat, range)).await?;
            }
        }
        Ok(Exit::Success)
    }
}

// === impl MetricSelector ===

impl MetricSelector {
    /// Returns the series for an alarm. A service's requests are metrics of its load balancer, and an alarm on a series
    /// without data would never fire.
    pub(crate) async fn watched_series(
        mut self,
        context: &Context,
        session: &Session,
        name: String,
    ) -> Result<Series, Failure> {
        Box::pin(complete_names(context, session, self.service.as_mut_slice(), Access::Read)).await?;
        let is_plain = self.namespace == ECS && self.dimension.is_empty();
        let service = self.service.as_deref().map(api::service_name).filter(|_| is_plain);
        let asked = self.series(session, name.clone());
        let Some(service) = service else { return Ok(asked) };
        let problem = match Box::pin(service::Available::of(session, &service)).await {
            Ok(Ok(available)) => match &available.named(&name)[..] {
                [only] => return Ok(only.clone()),
                // These appear a minute after the service's first task.
                [] if ["CPUUtilization", "MemoryUtilization"].contains(&name.as_str()) => return Ok(asked),
                [] => Box::pin(available.explain(session, &name)).await,
                several => {
                    let namespace = several[0].namespace();
                    let choices =
                        Vec::from_iter(several.iter().map(|series| format!("-d {}", dimensions(series))));
                    format!(
                        "{service} has several: instead of --service, give --namespace {namespace} and {}",
                        choices.join(" or ")
                    )
                }
            },
            Ok(Err(absent)) => absent,
            // A key may be allowed to create alarms, and nothing else.
            Err(failure) if failure.exit == Exit::Rejected => return Ok(asked),
            Err(failure) => return Err(failure),
        };
        context.output.note(&format!("warning: the alarm has no data for {name}. {problem}"));
        Ok(asked)
    }

    /// Returns the series of the metric `name`, with the selected namespace and dimensions.
    fn series(self, session: &Session, name: String) -> Series {
        let mut dimensions = self.dimension;
        if dimensions.is_empty() && [ECS, INSIGHTS, HOSTS].contains(&self.namespace.as_str()) {
            dimensions.push(("ClusterName".to_owned(), session.cluster.clone()));
        }
        if let Some(service) = self.service {
            dimensions.push(("ServiceName".to_owned(), api::service_name(&service)));
        }
        let namespace = if self.host.is_some() { HOSTS.to_owned() } else { self.namespace };
        dimensions.extend(self.host.map(|host| ("HostName".to_owned(), host)));
        let dimension = |(name, value)| Dimension { name: Some(name), value: Some(value) };
        Series {
            namespace: Some(namespace),
            metric_name: Some(name),
            dimensions: dimensions.into_iter().map(dimension).collect(),
        }
    }
}

async fn list(context: &Context, session: &Session, namespace: Option<String>) -> Result<(), Failure> {
    let request = ListMetricsRequest { namespace, ..ListMetricsRequest::default() };
    let metrics = api::list_all(&session.client, request).await?;
    let found = ListMetricsResponse { metrics, next_token: None };
    let mut table = Table::new(&[
        ("NAMESPACE", Visibility::Always),
        ("METRIC", Visibility::Always),
        ("OF", Visibility::Wrapped(1)),
    ]);
    for metric in &found.metrics {
        table.row([metric.namespace().into(), metric.metric_name().into(), dimensions(metric).into()]);
    }
    let names = || found.metrics.iter().map(|metric| metric.metric_name().to_owned()).collect();
    let empty = "No metrics yet. The first appear after a minute.";
    context.output.result(&found, names, || context.output.table(&table, empty))
}

async fn show(
    context: &Context,
    session: &Session,
    selector: MetricSelector,
    name: String,
    stat: &str,
    range: Range,
) -> Result<(), Failure> {
    let has_data =
        |found: &GetMetricDataResponse| found.metric_data_results.iter().any(|one| !one.values.is_empty());
    let service = selector.service.as_deref().map(api::service_name).filter(|_| selector.namespace == ECS);
    let asked = selector.series(session, name.clone());
    let mut all = vec![asked.clone()];
    let mut found = range.read(session, &all, stat).await?;
    let mut advice = "`berth metrics list` shows the available metrics.".to_owned();
    if let Some(service) = service.filter(|_| !has_data(&found)) {
        match Box::pin(service::Available::of(session, &service)).await {
            Ok(Ok(available)) => {
                let elsewhere = available.named(&name);
                if !elsewhere.is_empty() {
                    found = range.read(session, &elsewhere, stat).await?;
                    all = elsewhere;
                }
                advice = Box::pin(available.explain(session, &name)).await;
            }
            Ok(Err(absent)) => advice = absent,
            // A key may be allowed to read metrics, and nothing else.
            Err(failure) if failure.exit == Exit::Rejected => {}
            Err(failure) => return Err(failure),
        }
    }
    let results = &found.metric_data_results;
    let people = || {
        if !has_data(&found) {
            context
                .output
                .note(&format!("No data points for {name} {} in that time range.", dimensions(&asked)));
            context.output.note(&advice);
        }
        let charted = all.iter().zip(results).filter(|(_, result)| !result.values.is_empty());
        charted.map(|(series, result)| range.chart(series, result, stat)).collect()
    };
    let values = || results.iter().flat_map(|result| &result.values).map(f64::to_string).collect();
    context.output.result(&found, values, people)
}

// === impl Range ===

impl Range {
    fn of(context: &Context, since: Duration) -> Self {
        let columns = i64::from(
            context.output.render_options().width.unwrap_or(COLUMNS).saturating_sub(MARGIN).max(10),
        );
        let minutes = i64::try_from(since.as_secs()).unwrap_or(i64::MAX).div_euclid(60).max(1);
        // Use the shortest period, in whole minutes, at which every data point gets a column of the chart.
        let period = 60 * (minutes.saturating_add(columns - 1) / columns).max(1);
        let now = context.now_unix_ms().div_euclid(1_000);
        let end = now - now.rem_euclid(period) + period;
        let start = end.saturating_sub(minutes.saturating_mul(60)).div_euclid(period) * period;
        Self { start, end, period, columns: usize::try_from(columns).unwrap_or_default() }
    }

    async fn read(
        self,
        session: &Session,
        all: &[Series],
        stat: &str,
    ) -> Result<GetMetricDataResponse, Failure> {
        let query = |(index, series): (usize, &Series)| MetricDataQuery {
            id: Some(if index == 0 { "m".to_owned() } else { format!("m{index}") }),
            metric_stat: Some(MetricStat {
                metric: Some(series.clone()),
                period: i32::try_from(self.period).ok(),
                stat: Some(stat.to_owned()),
                unit: None,
            }),
            ..MetricDataQuery::default()
        };
        let request = GetMetricDataRequest {
            metric_data_queries: all.iter().enumerate().map(query).collect(),
            start_time: Some(timestamp(self.start)),
            end_time: Some(timestamp(self.end)),
            scan_by: Some("TimestampAscending".to_owned()),
            ..GetMetricDataRequest::default()
        };
        session.client.call(request).await
    }

    fn chart(self, series: &Series, result: &MetricDataResult, stat: &str) -> String {
        let Self { start, end, period, columns } = self;
        let ends = [start, end - period].map(|seconds| date_time(Some(&timestamp(seconds))));
        let title =
            format!("{} {}: {stat} per {} min", series.metric_name(), dimensions(series), period / 60);
        let figures = values_by_period(result, start, end, period);
        let lines = chart::columns(&figures, [&ends[0], &ends[1]], columns);
        let last = result.values.last().copied().map(chart::number).unwrap_or_default();
        format!("{title}, latest {last}\n{}\n", lines.join("\n"))
    }
}

fn timestamp(seconds: i64) -> Timestamp {
    Timestamp { seconds, nanos: 0 }
}

/// Returns one value for each period from `start` to `end`, with `None` for periods without a data point.
fn values_by_period(result: &MetricDataResult, start: i64, end: i64, period: i64) -> Vec<Option<f64>> {
    let places = usize::try_from((end - start) / period).unwrap_or_default();
    let mut figures = vec![None; places];
    for (at, value) in result.timestamps.iter().zip(&result.values) {
        let place = usize::try_from((at.seconds - start).div_euclid(period)).ok();
        if let Some(figure) = place.and_then(|place| figures.get_mut(place)) {
            *figure = Some(*value);
        }
    }
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_without_a_data_point_leaves_a_gap() {
        let at = |seconds| Timestamp { seconds, nanos: 0 };
        let result = MetricDataResult {
            timestamps: vec![at(120), at(240), at(900)],
            values: vec![1.0, 3.0, 9.0],
            ..MetricDataResult::default()
        };
        assert_eq!(values_by_period(&result, 120, 300, 60), [Some(1.0), None, Some(3.0)]);
    }
}
