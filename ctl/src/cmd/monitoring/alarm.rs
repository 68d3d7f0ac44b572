//! `berth alarm`: manages CloudWatch alarms.

use std::time::Duration;

use berth_proto::cloudwatch::v1::{
    DeleteAlarmMuteRuleRequest, DeleteAlarmsRequest, DescribeAlarmHistoryRequest, DescribeAlarmsRequest,
    DescribeAlarmsResponse, MuteTargets, PutAlarmMuteRuleRequest, PutMetricAlarmRequest, Rule, Schedule,
};
use clap::{Args, Subcommand};
use prost_types::Timestamp;

use super::metric::MetricSelector;
use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::{Exit, Failure};
use crate::time::parse_duration;
use crate::view;

/// The two types of CloudWatch alarm. A request that does not list them returns only metric alarms.
const KINDS: [&str; 2] = ["MetricAlarm", "CompositeAlarm"];
/// The number of history items that `berth alarm describe` shows for each alarm.
const HISTORY: i32 = 20;

/// Manage alarms
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Alarms can roll back deployments and trigger step scaling. See docs/operate/monitoring.md.

Examples:
  berth alarm create busy --metric CPUUtilization --service web --above 80 --periods 3
  berth alarm create busy --metric CPUUtilization --above 80 --notify https://chat.example/hook
  berth alarm list --state ALARM
  berth alarm describe busy
  berth alarm mute busy --for 2h")]
pub(crate) enum Alarm {
    /// List alarms and their states
    #[command(visible_alias = "ls")]
    List {
        /// Only those in this state: OK, ALARM or INSUFFICIENT_DATA
        #[arg(long)]
        state: Option<String>,
    },
    /// Show alarm details and history
    #[command(visible_alias = "get")]
    Describe {
        /// The alarms
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Create or update a metric alarm
    Create(Box<Create>),
    /// Mute an alarm; notify afterwards if it is still firing
    Mute {
        /// The alarm
        name: String,
        /// Duration, such as 30m or 2h
        #[arg(long = "for", value_parser = parse_duration, value_name = "TIME", default_value = "1h")]
        time: Duration,
    },
    /// Unmute an alarm
    Unmute {
        /// The alarm
        name: String,
    },
    /// Delete alarms
    #[command(visible_alias = "rm")]
    Delete {
        /// The alarms
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// Create or update a metric alarm
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// The alarm
    name: String,
    /// Metric name, such as CPUUtilization
    #[arg(long, value_name = "NAME")]
    metric: String,
    #[command(flatten)]
    of: MetricSelector,
    /// Fire above this threshold
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    #[arg(required_unless_present = "below", conflicts_with = "below")]
    above: Option<f64>,
    /// Fire below this threshold
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    below: Option<f64>,
    /// Statistic: Average, Sum, Minimum, Maximum, SampleCount or p99
    #[arg(long, default_value = "Average")]
    stat: String,
    /// Period in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    period: i32,
    /// Number of consecutive breaching periods
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    periods: i32,
    /// How to treat missing data: missing, ignore, breaching or notBreaching
    #[arg(long, value_name = "TREATMENT")]
    missing: Option<String>,
    /// Description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Webhook URL to notify when the alarm fires or resolves
    #[arg(long, value_name = "URL")]
    notify: Vec<String>,
    /// ARN of a scaling policy to run when the alarm fires
    #[arg(long, value_name = "ARN")]
    action: Vec<String>,
}

// === impl Alarm ===

impl Alarm {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        match self {
            Self::List { state } => {
                let found = all(&session, Vec::new(), state).await?;
                let table = view::alarm::table(&found, context.now_unix_ms());
                let empty = "No alarms found.";
                context.output.result(&found, || names(&found), || context.output.table(&table, empty))?;
            }
            Self::Describe { names } => describe(context, &session, names).await?,
            Self::Create(create) => create.run(context, &session).await?,
            Self::Mute { name, time } => mute(context, &session, name, time).await?,
            Self::Unmute { name } => {
                let request =
                    DeleteAlarmMuteRuleRequest { alarm_mute_rule_name: Some(mute_rule_name(&name)) };
                session.client.call(request).await?;
                context.output.note(&format!("Unmuted alarm {name}."));
            }
            Self::Delete { names } => {
                let request = DeleteAlarmsRequest { alarm_names: names.clone() };
                session.client.call(request).await?;
                context.output.note(&format!("Deleted {}.", names.join(", ")));
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Create ===

impl Create {
    async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let series = Box::pin(self.of.watched_series(context, session, self.metric)).await?;
        let operator = if self.above.is_some() { "GreaterThanThreshold" } else { "LessThanThreshold" };
        // Percentiles, such as p99, go into the separate `extended_statistic` field.
        let (extended, plain) = Some(self.stat).into_iter().partition(|stat| stat.starts_with('p'));
        let (extended, plain): (Vec<String>, Vec<String>) = (extended, plain);
        let request = PutMetricAlarmRequest {
            alarm_name: Some(self.name.clone()),
            alarm_description: self.description,
            ok_actions: self.notify.clone(),
            alarm_actions: [self.notify, self.action].concat(),
            metric_name: series.metric_name,
            namespace: series.namespace,
            dimensions: series.dimensions,
            statistic: plain.into_iter().next(),
            extended_statistic: extended.into_iter().next(),
            period: Some(self.period),
            evaluation_periods: Some(self.periods),
            threshold: self.above.or(self.below),
            comparison_operator: Some(operator.to_owned()),
            treat_missing_data: self.missing,
            ..PutMetricAlarmRequest::default()
        };
        session.client.call(request).await?;
        context.output.note(&format!("Saved alarm {}.", self.name));
        Ok(())
    }
}

/// Returns the name of the mute rule that the CLI creates for an alarm.
fn mute_rule_name(alarm: &str) -> String {
    format!("mute {alarm}")
}

async fn mute(context: &Context, session: &Session, name: String, time: Duration) -> Result<(), Failure> {
    let minutes = time.as_secs().div_ceil(60).max(1);
    // Start the mute at the beginning of the current minute.
    let now = Timestamp { seconds: context.now_unix_ms().div_euclid(60_000) * 60, nanos: 0 };
    let begin = now.to_string();
    let schedule = Schedule {
        expression: Some(format!("at({})", begin.get(..16).unwrap_or(&begin))),
        // Add a minute, because part of the current minute has already passed.
        duration: Some(format!("PT{}M", minutes + 1)),
        timezone: None,
    };
    let request = PutAlarmMuteRuleRequest {
        name: Some(mute_rule_name(&name)),
        rule: Some(Rule { schedule: Some(schedule) }),
        mute_targets: Some(MuteTargets { alarm_names: vec![name.clone()] }),
        ..PutAlarmMuteRuleRequest::default()
    };
    session.client.call(request).await?;
    context.output.note(&format!("Alarm {name} is muted for {minutes} min."));
    Ok(())
}

async fn describe(context: &Context, session: &Session, names: Vec<String>) -> Result<(), Failure> {
    let found = all(session, names.clone(), None).await?;
    let known = self::names(&found);
    if let Some(missing) = names.iter().find(|name| !known.contains(name)) {
        return Err(Failure::rejected(format!("there is no alarm {missing}"))
            .hint("`berth alarm list` shows all alarms"));
    }
    let mut all = Vec::new();
    if context.output.is_human_readable() {
        for name in &known {
            let request = DescribeAlarmHistoryRequest {
                alarm_name: Some(name.clone()),
                alarm_types: KINDS.map(str::to_owned).into(),
                max_records: Some(HISTORY),
                ..DescribeAlarmHistoryRequest::default()
            };
            let history = session.client.call(request).await?.alarm_history_items;
            all.extend(view::alarm::details(&found, name, &history));
        }
    }
    context.output.result(&found, || known.clone(), || render_all(&all, context.output.render_options()))
}

/// Fetches all pages of the matching alarms.
async fn all(
    session: &Session,
    alarm_names: Vec<String>,
    state_value: Option<String>,
) -> Result<DescribeAlarmsResponse, Failure> {
    let mut request = DescribeAlarmsRequest {
        alarm_names,
        alarm_types: KINDS.map(str::to_owned).into(),
        state_value,
        ..DescribeAlarmsRequest::default()
    };
    let mut all = DescribeAlarmsResponse::default();
    loop {
        let page = session.client.call(request.clone()).await?;
        all.composite_alarms.extend(page.composite_alarms);
        all.metric_alarms.extend(page.metric_alarms);
        match page.next_token {
            Some(token) if !token.is_empty() => request.next_token = Some(token),
            _ => return Ok(all),
        }
    }
}

fn names(found: &DescribeAlarmsResponse) -> Vec<String> {
    let metric = found.metric_alarms.iter().map(|alarm| alarm.alarm_name().to_owned());
    metric.chain(found.composite_alarms.iter().map(|alarm| alarm.alarm_name().to_owned())).collect()
}
