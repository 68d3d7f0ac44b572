//! CloudWatch alarms and metric queries.
//!
//! Metric data is not in the Raft log: every controller stores it separately. The replicated state holds the alarms'
//! definitions, states and history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use imbl::Vector;
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub mod budget;
mod composite;
pub mod dashboard;
pub mod evaluate;
pub mod histogram;
pub mod limits;
pub mod math;
pub mod metric;
pub mod mute;
pub mod page;
pub mod query;
pub mod rule;
pub mod search;
pub mod suppress;
mod toposort;

use dashboard::Dashboard;
use evaluate::{AlarmState, Comparison, DatapointsToAlarm, TreatMissingData};
use metric::{Metric, Statistic};
use mute::MuteRule;
use suppress::Suppressor;

/// The CloudWatch state of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The alarms, by name.
    #[serde(default)]
    pub alarms: NameMap<Arc<Alarm>>,
    /// The alarm mute rules, by name.
    #[serde(default)]
    pub mutes: NameMap<Arc<MuteRule>>,
    /// The alarm history, oldest first.
    #[serde(default)]
    pub history: Vector<Arc<HistoryItem>>,
    /// The dashboards, by name.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub dashboards: NameMap<Arc<Dashboard>>,
}

/// An alarm's configuration and current state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alarm {
    /// The name, which is unique in the region.
    pub name: String,
    /// The configuration as the API returns it. Fields that change over time, such as the state, are empty.
    pub spec: Wire<pb::MetricAlarm>,
    /// The metric data or the other alarms that this alarm watches.
    pub subject: AlarmInput,
    /// Whether the alarm's actions are enabled.
    pub is_enabled: bool,
    /// When the alarm was created or last updated.
    pub updated_at: Timestamp,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Incremented by every update of the alarm, but not by state transitions.
    pub generation: Generation,
    /// The alarm's current state and the reason for it. Updating the alarm's configuration preserves both.
    #[serde(default)]
    pub standing: AlarmStatus,
    /// The alarm that suppresses this alarm's actions, if any.
    #[serde(default)]
    pub suppressor: Option<Suppressor>,
    /// The URLs among the actions, encrypted: a JSON object whose keys stand for them in `spec`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed_urls: Vec<u8>,
}

/// An alarm's current state, the reason for it, and the progress of its actions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AlarmStatus {
    pub state: AlarmState,
    /// The human-readable state reason.
    pub reason: String,
    /// The machine-readable state reason, as JSON.
    pub evidence: String,
    /// When the alarm entered the state; `None` before the first evaluation.
    pub since: Option<Timestamp>,
    /// The most recent data points when the alarm entered the state, oldest first.
    #[serde(default)]
    pub recent: Vec<f64>,
    /// The alarm actions that have finished, successfully or not. Actions that trigger scaling policies never finish,
    /// because they act for as long as the alarm stays in its state.
    #[serde(default)]
    pub done: Vec<String>,
}

/// The input of an alarm: metric data or other alarms.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AlarmInput {
    /// A metric alarm, with its threshold condition.
    Figures(MetricCondition),
    /// A composite alarm, with the text of its rule.
    Alarms(String),
}

/// The threshold condition of a metric alarm.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MetricCondition {
    /// The source of the data points.
    pub of: MetricInput,
    /// The time that each data point covers.
    pub period: Duration,
    /// The number of data points that must breach the threshold.
    pub need: DatapointsToAlarm,
    pub threshold: f64,
    /// The side of the threshold on which a data point is breaching.
    pub comparison: Comparison,
    /// The treatment of missing data points.
    pub missing: TreatMissingData,
}

/// The source of the data points that an alarm evaluates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MetricInput {
    /// A single metric.
    Metric {
        metric: Metric,
        /// The statistic that reduces the samples of a period to one data point.
        statistic: Statistic,
        /// Only samples with this unit are used; empty for all units.
        unit: String,
    },
    /// Metric math queries, exactly one of which returns the data points.
    Math(Vec<Wire<pb::MetricDataQuery>>),
}

/// An entry in the alarm history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryItem {
    /// The name of the alarm.
    pub alarm: String,
    /// Whether the alarm is a composite alarm.
    pub is_composite: bool,
    pub at: Timestamp,
    /// `ConfigurationUpdate`, `StateUpdate` or `Action`.
    pub kind: String,
    /// A human-readable summary.
    pub summary: String,
    /// Machine-readable details, as JSON.
    pub evidence: String,
    /// The alarm's previous state, if this entry is a state transition.
    #[serde(default)]
    pub from: Option<AlarmState>,
}

/// A change to the CloudWatch tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates an alarm, or replaces it with its next generation. The alarm's state is preserved.
    PutAlarm(Box<Alarm>),
    /// Deletes the alarms with these names.
    DeleteAlarms(Vec<String>),
    /// Moves alarms to new states.
    SetStates(Vec<Transition>),
    /// Records that an alarm action has finished.
    NoteAction(ActionOutcome),
    /// Creates or replaces an alarm mute rule.
    PutMute(Box<MuteRule>),
    /// Deletes the alarm mute rule with this name.
    DeleteMute(String),
    /// Creates a dashboard, or replaces it with its next generation.
    PutDashboard(Box<Dashboard>),
    /// Deletes dashboards.
    DeleteDashboards(Vec<String>),
    /// Adds a notification to the outbox (the queue of outgoing deliveries), for an alarm action that is a URL.
    Notify(Notification),
}

/// The feature level from which the URL actions of alarms go through the outbox (the queue of outgoing deliveries).
pub const NOTIFY_LEVEL: u32 = 18;

/// A notification of an alarm's state, to be posted to a URL.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notification {
    /// The name of the alarm.
    pub alarm: String,
    /// When the alarm entered the state.
    pub since: Timestamp,
    /// The alarm action: the URL to post to.
    pub url: String,
    /// Identifies the delivery. It is the same for all attempts.
    pub token: String,
    /// The JSON to post.
    pub body: String,
}

/// The outcome of an alarm action that has run, or will never run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ActionOutcome {
    /// The name of the alarm.
    pub alarm: String,
    /// When the alarm entered the state that triggered the action.
    pub since: Timestamp,
    /// The action's ARN or URL.
    pub action: String,
    /// The reason why the action did not run; empty if it succeeded.
    pub failure: String,
}

/// Returns the alarm name in `text`, which is a name or an ARN. An ARN must identify an alarm in this account and
/// region, or the result is `None`.
pub fn parse_alarm_name<'a>(text: &'a str, scope: &Scope) -> Option<&'a str> {
    if text.starts_with("arn:") { text.strip_prefix(scope.alarm("").as_str()) } else { Some(text) }
}

/// A state transition of an alarm.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Transition {
    /// The name of the alarm.
    pub alarm: String,
    /// The generation of the alarm that was evaluated. The transition is ignored if the alarm has been updated since.
    pub generation: Generation,
    /// The alarm's new state and its reason.
    pub standing: AlarmStatus,
}

// === impl Tables ===

impl Tables {
    /// Returns whether all tables, including the history, are empty.
    pub fn is_empty(&self) -> bool {
        self.alarms.is_empty()
            && self.mutes.is_empty()
            && self.history.is_empty()
            && self.dashboards.is_empty()
    }

    /// Returns all alarms, ordered by name.
    pub fn alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.values().map(AsRef::as_ref)
    }

    pub fn alarm(&self, name: &str) -> Option<&Alarm> {
        self.alarms.get(name).map(AsRef::as_ref)
    }

    /// Returns the state that an alarm had at `at`, as far as the retained history shows.
    pub fn state_at(&self, alarm: &Alarm, at: Timestamp) -> AlarmState {
        let later = self.history().take_while(|item| item.at > at).filter(|item| item.alarm == alarm.name);
        later.filter_map(|item| item.from).last().unwrap_or(alarm.standing.state)
    }

    /// Returns the alarm history, newest first.
    pub fn history(&self) -> impl Iterator<Item = &HistoryItem> {
        self.history.iter().rev().map(AsRef::as_ref)
    }
}

// === impl Command ===

impl Command {
    /// Returns the feature level that the command requires.
    pub fn level(&self) -> u32 {
        match self {
            Self::PutAlarm(alarm) if !alarm.sealed_urls.is_empty() => crate::core::mask::SEALED_URL_LEVEL,
            Self::Notify(_) => NOTIFY_LEVEL,
            Self::PutDashboard(_) | Self::DeleteDashboards(_) => 16,
            Self::PutAlarm(alarm) if alarm.has_short_queries() => 16,
            Self::PutAlarm(alarm) if alarm.suppressor.is_some() || alarm.has_percentile() => 9,
            Self::PutAlarm(_)
            | Self::DeleteAlarms(_)
            | Self::SetStates(_)
            | Self::NoteAction(_)
            | Self::PutMute(_)
            | Self::DeleteMute(_) => 8,
        }
    }
}

// === impl Alarm ===

impl Alarm {
    /// Returns the associated data (AAD) for encrypting the alarm's URLs.
    pub fn associated_data(&self) -> String {
        format!("alarm:{}", self.name)
    }

    pub fn arn(&self, scope: &Scope) -> String {
        scope.alarm(&self.name)
    }

    /// Returns whether this is a composite alarm, whose state depends on other alarms.
    pub fn is_composite(&self) -> bool {
        matches!(self.subject, AlarmInput::Alarms(_))
    }

    /// Returns whether one of the alarm's queries has a period below one minute. A leader that runs an older Berth
    /// release would not evaluate such a query.
    fn has_short_queries(&self) -> bool {
        let periods = self
            .spec
            .metrics
            .iter()
            .flat_map(|query| [query.period, query.metric_stat.as_ref().and_then(|it| it.period)]);
        periods.flatten().any(|seconds| seconds < 60)
    }

    fn has_percentile(&self) -> bool {
        match &self.subject {
            AlarmInput::Figures(MetricCondition { of: MetricInput::Metric { statistic, .. }, .. }) => {
                statistic.percent().is_some()
            }
            AlarmInput::Figures(_) | AlarmInput::Alarms(_) => false,
        }
    }

    /// Returns the actions of the current state that have not finished.
    pub fn pending_actions(&self) -> impl Iterator<Item = &String> {
        let actions = self.actions(self.standing.state).iter();
        actions.filter(|action| !self.standing.done.contains(action))
    }

    /// Returns the actions (ARNs and URLs) that are configured for `state`.
    pub fn actions(&self, state: AlarmState) -> &[String] {
        match state {
            AlarmState::Ok => &self.spec.ok_actions,
            AlarmState::Alarm => &self.spec.alarm_actions,
            AlarmState::InsufficientData => &self.spec.insufficient_data_actions,
        }
    }
}
