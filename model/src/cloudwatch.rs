//! Alarms, as CloudWatch has them, and how metrics are asked for.
//!
//! Metrics themselves are not in the log: every controller keeps them beside it. What alarms are, how they are and how they were is here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

pub(crate) mod apply;
pub mod budget;
mod composite;
pub mod dashboard;
pub mod evaluate;
pub mod histogram;
pub mod limits;
pub mod math;
pub mod metric;
pub mod mute;
mod order;
pub mod page;
pub mod plan;
pub mod query;
pub mod rule;
pub mod search;
pub mod suppress;
pub mod validate;
mod view;

use dashboard::Dashboard;
use evaluate::{AlarmState, Comparison, Missing, Need};
use metric::{Metric, Statistic};
use mute::MuteRule;
use suppress::Suppressor;

/// Everything of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// By name.
    #[serde(default)]
    pub(crate) alarms: OrdMap<String, Arc<Alarm>>,
    /// By name.
    #[serde(default)]
    pub(crate) mutes: OrdMap<String, Arc<MuteRule>>,
    /// What became of alarms, the newest last.
    #[serde(default)]
    pub(crate) history: Vector<Arc<HistoryItem>>,
    /// By name.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) dashboards: OrdMap<String, Arc<Dashboard>>,
}

/// An alarm, and how it is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alarm {
    /// Unique in the region.
    pub name: String,
    /// What it was made with, as it is shown; what changes is empty in it.
    pub spec: Wire<pb::MetricAlarm>,
    /// What it looks at.
    pub subject: Subject,
    /// Whether anything follows from its state.
    pub is_enabled: bool,
    /// When it was made or changed last.
    pub updated_at: Timestamp,
    /// What people mark it with.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Counts up with every change but those of its state.
    pub generation: Generation,
    /// How it is. A change of the alarm leaves that as it is.
    #[serde(default)]
    pub standing: Standing,
    /// What keeps its actions back.
    #[serde(default)]
    pub suppressor: Option<Suppressor>,
}

/// How an alarm is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Standing {
    /// Its state.
    pub state: AlarmState,
    /// Why, for people.
    pub reason: String,
    /// Why, for programs: JSON.
    pub evidence: String,
    /// Since when; none before it was looked at.
    pub since: Option<Timestamp>,
    /// The newest figures, the newest last.
    #[serde(default)]
    pub recent: Vec<f64>,
    /// Which actions are over, whatever came of them. Policies act for as long as the state lasts, and never are.
    #[serde(default)]
    pub done: Vec<String>,
}

/// What an alarm looks at.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Subject {
    /// Figures.
    Figures(Watch),
    /// Other alarms.
    Alarms(String),
}

/// When figures are not as they should be.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Watch {
    /// Which figures.
    pub of: Figures,
    /// For how long each stands.
    pub period: Duration,
    /// How many have to be past the threshold.
    pub need: Need,
    /// The threshold.
    pub threshold: f64,
    /// On which side of it they may not be.
    pub comparison: Comparison,
    /// What it means that there is none.
    pub missing: Missing,
}

/// Which figures an alarm looks at.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Figures {
    /// Those of a metric.
    Metric {
        /// The metric.
        metric: Metric,
        /// One figure of a time.
        statistic: Statistic,
        /// Only samples of this unit; empty for all.
        unit: String,
    },
    /// Those that one of these queries comes to.
    Math(Vec<Wire<pb::MetricDataQuery>>),
}

/// Something that became of an alarm.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryItem {
    /// The name of the alarm.
    pub alarm: String,
    /// Whether it looks at other alarms.
    pub is_composite: bool,
    /// When.
    pub at: Timestamp,
    /// `ConfigurationUpdate`, `StateUpdate` or `Action`.
    pub kind: String,
    /// For people.
    pub summary: String,
    /// For programs: JSON.
    pub evidence: String,
    /// Its state before, if that changed.
    #[serde(default)]
    pub from: Option<AlarmState>,
}

/// A change of the tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Makes an alarm, or replaces it by its next generation. Its state stays.
    PutAlarm(Box<Alarm>),
    /// Takes alarms out.
    DeleteAlarms(Vec<String>),
    /// Alarms are in another state.
    SetStates(Vec<Transition>),
    /// An action is over.
    NoteAction(Deed),
    /// Makes a rule that mutes alarms, or replaces it.
    PutMute(Box<MuteRule>),
    /// Takes such a rule out.
    DeleteMute(String),
    /// Creates a dashboard, or replaces it by its next generation.
    PutDashboard(Box<Dashboard>),
    /// Deletes dashboards.
    DeleteDashboards(Vec<String>),
    /// Hands an action that is a URL to the outbox.
    Notify(Notification),
}

/// The level from which the outbox delivers to the URLs of alarms.
pub const NOTIFY_LEVEL: u32 = 18;

/// A state of an alarm that is to be posted to a URL.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notification {
    /// The name of the alarm.
    pub alarm: String,
    /// When the alarm entered the state.
    pub since: Timestamp,
    /// The action.
    pub url: String,
    /// Identifies the delivery in all its attempts.
    pub token: String,
    /// The JSON to post.
    pub body: String,
}

/// An action of an alarm that was carried out, or will not be.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deed {
    /// The name of the alarm.
    pub alarm: String,
    /// Since when it has been in the state that asked for it.
    pub since: Timestamp,
    /// The action.
    pub action: String,
    /// Why it was not carried out; empty when it was.
    pub failure: String,
}

/// The name of the alarm that a text means: its name, or its ARN in this account and region.
pub fn name_in<'a>(text: &'a str, scope: &Scope) -> Option<&'a str> {
    if text.starts_with("arn:") { text.strip_prefix(scope.alarm("").as_str()) } else { Some(text) }
}

/// Whether an action is to tell somebody.
pub fn is_url(action: &str) -> bool {
    action.starts_with("http://") || action.starts_with("https://")
}

/// An alarm is in another state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Transition {
    /// Its name.
    pub alarm: String,
    /// The generation that was looked at; what became of another says nothing of it.
    pub generation: Generation,
    /// How it is now.
    pub standing: Standing,
}

// === impl Tables ===

impl Tables {
    /// Whether there is nothing that anybody could ask for.
    pub fn is_empty(&self) -> bool {
        self.alarms.is_empty()
            && self.mutes.is_empty()
            && self.history.is_empty()
            && self.dashboards.is_empty()
    }

    /// Every alarm, by name.
    pub fn alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.values().map(AsRef::as_ref)
    }

    /// An alarm by its name.
    pub fn alarm(&self, name: &str) -> Option<&Alarm> {
        self.alarms.get(name).map(AsRef::as_ref)
    }

    /// How an alarm was at a time, as far as that is remembered.
    pub fn state_at(&self, alarm: &Alarm, at: Timestamp) -> AlarmState {
        let later = self.history().take_while(|item| item.at > at).filter(|item| item.alarm == alarm.name);
        later.filter_map(|item| item.from).last().unwrap_or(alarm.standing.state)
    }

    /// What became of alarms, the newest first.
    pub fn history(&self) -> impl Iterator<Item = &HistoryItem> {
        self.history.iter().rev().map(AsRef::as_ref)
    }
}

// === impl Command ===

impl Command {
    /// From which level on it may be in the log.
    pub(crate) fn level(&self) -> u32 {
        match self {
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
    /// Its ARN.
    pub fn arn(&self, scope: &Scope) -> String {
        scope.alarm(&self.name)
    }

    /// Whether it looks at other alarms.
    pub fn is_composite(&self) -> bool {
        matches!(self.subject, Subject::Alarms(_))
    }

    /// Whether a query has a period below a minute, which an older leader would not evaluate.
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
            Subject::Figures(Watch { of: Figures::Metric { statistic, .. }, .. }) => {
                statistic.percent().is_some()
            }
            Subject::Figures(_) | Subject::Alarms(_) => false,
        }
    }

    /// What is to be done in the present state and is not over.
    pub fn open_actions(&self) -> impl Iterator<Item = &String> {
        let actions = self.actions(self.standing.state).iter();
        actions.filter(|action| !self.standing.done.contains(action))
    }

    /// What is to be done in a state: ARNs and URLs.
    pub fn actions(&self, state: AlarmState) -> &[String] {
        match state {
            AlarmState::Ok => &self.spec.ok_actions,
            AlarmState::Alarm => &self.spec.alarm_actions,
            AlarmState::InsufficientData => &self.spec.insufficient_data_actions,
        }
    }
}
