//! `berth reservations`: shows what each service's tasks reserve beside the most that one of them has used.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::admin::v1::{DescribeLoadRequest, TaskLoad};
use berth_proto::cloudwatch::v1::{Dimension, GetMetricDataRequest, Metric, MetricDataQuery, MetricStat};
use berth_proto::ecs::v1::{DescribeExpressGatewayServiceRequest, DescribeTaskDefinitionRequest};
use clap::Args;
use prost_types::Timestamp;
use serde::Serialize;

use self::advice::{Figures, Resource, Verdict};
use crate::api;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::names::short;
use crate::table::{Cell, Table, Visibility};
use crate::time::{parse_duration, span_ms};

mod advice;

/// GetMetricData takes 500 queries, and a service needs two.
const SERVICES_PER_QUERY: usize = 250;
/// The number of services whose settings are looked up unless they are named. Each costs two calls.
const MOST_ADVISED: usize = 50;
const HOUR_SECONDS: u32 = 3_600;

/// Compare each service's reservations with its measured peak
#[derive(Debug, Args)]
#[command(after_help = "\
All figures are per task. CPU is in CPU units (1024 per core). The peak is the highest one-minute average of any
task, or the current usage if that is higher. A suggestion is the peak and a quarter, rounded up.

Verdicts:
  too low       the peak is above the reservation
  tight         the peak is above 90 % of it, and a limit may be holding it down
  too high      half of it would be enough
  not reserved  the service reserves no CPU
  unknown       nothing was measured, or no task is running

Examples:
  berth reservations
  berth reservations shop-web shop-db --since 24h")]
pub(crate) struct Reservations {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// How far to look back; metrics are kept for 15 days
    #[arg(long, value_parser = parse_duration, default_value = "7d", value_name = "TIME")]
    since: Duration,
}

// === impl Reservations ===

impl Reservations {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (session, output) = (context.connect()?, &context.output);
        let load = session.client.call(DescribeLoadRequest { cluster: session.cluster.clone() }).await?;
        let mut rows = live_rows(&self.arns(&session).await?, &load.tasks);
        for rows in rows.chunks_mut(SERVICES_PER_QUERY) {
            match add_history(&session, rows, context.now_unix_ms() / 1_000, self.since).await {
                Err(failure) if failure.is("AccessDeniedException") => {
                    output.prompt(
                        "warning: this key may not read metrics, so the peaks are only the current usage",
                    );
                    break;
                }
                other => other?,
            }
        }
        for row in &mut rows {
            row.memory_mib.judge(Resource::Memory);
            row.cpu_units.judge(Resource::Cpu);
        }
        rows.sort_by_key(|row| (row.memory_mib.verdict.min(row.cpu_units.verdict), row.memory_mib.verdict));
        add_changes(&session, &mut rows, MOST_ADVISED.max(self.services.len())).await?;
        output.document(
            &BTreeMap::from([("services", &rows)]),
            || rows.iter().map(|row| row.service.clone()).collect(),
            || output.table(&table(&rows), "The cluster has no services.") + &changes(&rows),
        )?;
        Ok(Exit::Success)
    }

    async fn arns(&self, session: &Session) -> Result<Vec<String>, Failure> {
        if self.services.is_empty() {
            return api::service_arns(session).await;
        }
        let found = api::services(session, &self.services).await?;
        api::ensure_all_found(
            &found.failures,
            "service",
            "`berth service list` shows the services of the cluster",
        )?;
        Ok(found.services.iter().map(|service| service.service_arn().to_owned()).collect())
    }
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    service: String,
    running_count: u32,
    memory_mib: Figures,
    cpu_units: Figures,
    /// About how much time the stored metrics cover. Absent if there are none.
    measured_seconds: Option<u32>,
    /// The setting to change, in words.
    change: Option<String>,
}

impl Row {
    fn needs_change(&self) -> bool {
        self.memory_mib.suggested.or(self.cpu_units.suggested).is_some()
    }
}

fn live_rows(arns: &[String], tasks: &[TaskLoad]) -> Vec<Row> {
    let names = arns.iter().map(|arn| short(arn));
    let mut rows =
        BTreeMap::from_iter(names.map(|name| (name, Row { service: name.to_owned(), ..Row::default() })));
    for task in tasks {
        let Some(row) = rows.get_mut(task.service.as_str()) else { continue };
        row.running_count += 1;
        row.memory_mib.add_task(task.reserved_memory_mib, task.used_memory_mib);
        row.cpu_units.add_task(task.reserved_cpu_units, task.used_cpu_units);
    }
    rows.into_values().collect()
}

/// Adds the stored peaks. They are amounts, not percentages, so they stay valid when a reservation changes.
async fn add_history(session: &Session, rows: &mut [Row], now: i64, since: Duration) -> Result<(), Failure> {
    let since = u32::try_from(since.as_secs()).unwrap_or(u32::MAX);
    let period = if since > 6 * HOUR_SECONDS { HOUR_SECONDS } else { 60 };
    let queries = rows.iter().enumerate().flat_map(|(at, row)| {
        [("m", "MemoryUtilized"), ("c", "CpuUtilized")].map(|(kind, name)| MetricDataQuery {
            id: Some(format!("{kind}_{at}")),
            metric_stat: Some(maximum(name, short(&session.cluster), &row.service, period)),
            ..MetricDataQuery::default()
        })
    });
    let mut request = GetMetricDataRequest {
        metric_data_queries: queries.collect(),
        start_time: Some(Timestamp { seconds: (now - i64::from(since)).max(0), nanos: 0 }),
        end_time: Some(Timestamp { seconds: now + 60, nanos: 0 }),
        ..GetMetricDataRequest::default()
    };
    loop {
        let page = session.client.call(request.clone()).await?;
        for result in &page.metric_data_results {
            let (kind, at) = result.id().split_once('_').unwrap_or_default();
            let Some(row) = at.parse().ok().and_then(|at: usize| rows.get_mut(at)) else { continue };
            for value in &result.values {
                if kind == "c" {
                    row.cpu_units.add_usage(*value);
                } else {
                    row.memory_mib.add_usage(*value);
                    // The first and the last period are incomplete, and count as one.
                    row.measured_seconds = Some(row.measured_seconds.map_or(0, |so_far| so_far + period));
                }
            }
        }
        request.next_token = page.next_token.filter(|token| !token.is_empty());
        if request.next_token.is_none() {
            return Ok(());
        }
    }
}

fn maximum(name: &str, cluster: &str, service: &str, period: u32) -> MetricStat {
    let dimensions = [("ClusterName", cluster), ("ServiceName", service)]
        .map(|(name, value)| Dimension { name: Some(name.to_owned()), value: Some(value.to_owned()) });
    let metric = Metric {
        namespace: Some("ECS/Services".to_owned()),
        metric_name: Some(name.to_owned()),
        dimensions: dimensions.into(),
    };
    MetricStat {
        metric: Some(metric),
        period: period.try_into().ok(),
        stat: Some("Maximum".to_owned()),
        unit: None,
    }
}

/// Finds the setting to change for the first `most` rows that need one.
async fn add_changes(session: &Session, rows: &mut [Row], most: usize) -> Result<(), Failure> {
    let names = Vec::from_iter(
        rows.iter().filter(|row| row.needs_change()).take(most).map(|row| row.service.clone()),
    );
    for service in api::services(session, &names).await?.services {
        let Some(row) = rows.iter_mut().find(|row| row.service == service.service_name()) else { continue };
        let service_arn = service.service_arn.clone();
        let request = DescribeExpressGatewayServiceRequest { service_arn, ..Default::default() };
        let is_express = session.client.call(request).await.is_ok();
        let of_set = || service.task_sets.first()?.task_definition.clone();
        let task_definition = service.task_definition.clone().or_else(of_set);
        let request = DescribeTaskDefinitionRequest { task_definition, include: Vec::new() };
        row.change = Some(match session.client.call(request).await {
            Ok(found) => {
                let definition = found.task_definition.unwrap_or_default();
                advice::change(
                    &service,
                    is_express,
                    &definition,
                    row.memory_mib.suggested,
                    row.cpu_units.suggested,
                )
            }
            Err(failure) if failure.exit == Exit::Rejected => {
                format!("its task definition cannot be read: {failure}")
            }
            Err(failure) => return Err(failure),
        });
    }
    Ok(())
}

fn table(rows: &[Row]) -> Table {
    let titles = ["SERVICE", "TASKS", "MEMORY", "PEAK", "VERDICT", "CPU", "PEAK", "VERDICT", "MEASURED"];
    let mut table = Table::new(&titles.map(|title| (title, Visibility::Always)));
    let amount =
        |value: Option<u32>, unit| Cell::from(value.map(|it| format!("{it}{unit}")).unwrap_or_default());
    for row in rows {
        let (memory, cpu) = (&row.memory_mib, &row.cpu_units);
        let measured = match row.measured_seconds {
            None => memory.peak.map_or("never", |_| "only now").to_owned(),
            Some(seconds) if seconds < 2 * HOUR_SECONDS => "under 2h".to_owned(),
            Some(seconds) => span_ms(i64::from(seconds) * 1_000),
        };
        table.row([
            row.service.as_str().into(),
            row.running_count.to_string().into(),
            amount(memory.reserved, " MiB"),
            amount(memory.peak, " MiB"),
            memory.verdict.cell(),
            amount(cpu.reserved, ""),
            amount(cpu.peak, ""),
            cpu.verdict.cell(),
            measured.into(),
        ]);
    }
    table
}

fn changes(rows: &[Row]) -> String {
    let line = |row: &Row| Some(format!("  {}: {}", row.service, row.change.as_ref()?));
    let mut lines = Vec::from_iter(rows.iter().filter_map(line));
    if lines.is_empty() {
        return String::new();
    }
    let rest = rows.iter().filter(|row| row.needs_change()).count() - lines.len();
    if rest > 0 {
        lines.push(format!("  and {rest} more, which `berth reservations SERVICE` shows"));
    }
    let is_high = |row: &&Row| [row.memory_mib.verdict, row.cpu_units.verdict].contains(&Verdict::TooHigh);
    if rows.iter().filter(is_high).any(|row| row.measured_seconds < Some(23 * HOUR_SECONDS)) {
        lines.push("\nLess than a day of measurements can miss the peak. Wait for a busy day before you lower a value.".into());
    }
    format!("\nSuggested changes:\n{}\n", lines.join("\n"))
}
