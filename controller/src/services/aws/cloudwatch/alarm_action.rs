//! The job that puts alarm actions whose target is a URL into the outbox, which delivers them.
//!
//! Controllers of older Berth releases do not support these deliveries. Until all have been upgraded, the job posts to
//! the URL itself.

use std::fmt;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::state::{State, View};
use berth_types::cloudwatch::limits::NOTIFICATION_AGE_SECONDS;
use berth_types::cloudwatch::{ActionOutcome, Alarm, Command as Change, NOTIFY_LEVEL, Notification};
use berth_types::core::arn::uuid;
use berth_types::core::http_url;
use berth_types::core::time::Timestamp;
use serde_json::json;

use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, Worker};
use crate::limits::ALARM_POSTS;

/// The interval between scans of the alarms. Scans are needed because a mute rule can expire without a state change.
const RESYNC: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(5);

/// The job that sends the notifications for alarm actions that are URLs.
pub(super) struct AlarmActions(Job);

/// One action URL of an alarm, for the alarm state that began at `since`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    alarm: String,
    since: Timestamp,
    url: String,
}

// === impl AlarmActions ===

impl Worker for AlarmActions {
    type Key = RegionalKey<Key>;

    fn new(job: &Job) -> Self {
        Self(job.clone())
    }

    fn settings(&self) -> Settings {
        Settings {
            concurrency: ALARM_POSTS,
            backoff: (RETRY, RETRY),
            ..Settings::new("alarm-action", RESYNC)
        }
    }

    fn keys(&self, view: &View, now: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| due(state, state.cloudwatch().alarms(), now))
    }

    async fn round(&self, RegionalKey { region, key }: Self::Key, now: Timestamp) -> Outcome {
        let (job, view) = (&self.0, self.0.feed.view());
        let state = view.in_region(region.as_ref());
        let alarm = state.cloudwatch().alarm(&key.alarm);
        let Some(alarm) = alarm.filter(|alarm| due(&state, [*alarm], now).contains(&key)) else {
            return Outcome::quiescent("the action is no longer due");
        };
        let body = event(&state, alarm, key.since);
        let token = uuid(job.handlers.shared().parts.entropy.u128());
        let Key { alarm, since, url } = key;
        let change = if view.level() >= NOTIFY_LEVEL {
            Change::Notify(Notification { alarm, since, url, token, body })
        } else {
            let may_retry = now.since(since).as_secs() < u64::from(NOTIFICATION_AGE_SECONDS);
            let failure = match job.web.notify(&url, body, &token, view.is_drill()).await {
                Ok(()) => String::new(),
                Err((failure, wait)) if may_retry => return Outcome::failed(failure).not_before(wait),
                Err((failure, _)) => failure,
            };
            Change::NoteAction(ActionOutcome { alarm, since, action: url, failure })
        };
        match job.proposer.propose(state.addressed(Command::Cloudwatch(Box::new(change)))).await {
            Ok(_) => Outcome::done(1, "sent a notification"),
            Err(error) => Outcome::failed(format!("cannot record a notification: {error}")),
        }
    }
}

/// Formats the alarm action without its URL, which may contain a secret.
impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.alarm)
    }
}

/// Returns the URL actions of these alarms that are due now.
fn due<'a>(state: &State, alarms: impl IntoIterator<Item = &'a Alarm>, now: Timestamp) -> Vec<Key> {
    let mut keys = Vec::new();
    let muted = std::cell::LazyCell::new(|| state.cloudwatch().muted(now));
    for alarm in alarms.into_iter().filter(|alarm| alarm.is_enabled) {
        let Some(since) = alarm.standing.since else { continue };
        let mut urls = alarm.pending_actions().filter(|action| http_url::has_scheme(action)).peekable();
        let is_quiet = || {
            muted.contains_key(alarm.name.as_str())
                || state.cloudwatch().suppressed_by(alarm, state.scope(), now).is_some()
        };
        if urls.peek().is_some() && !is_quiet() {
            keys.extend(urls.map(|url| Key { alarm: alarm.name.clone(), since, url: url.clone() }));
        }
    }
    keys
}

/// Returns the alarm's state change in the JSON that CloudWatch sends to EventBridge. Source: CloudWatch user guide,
/// "Alarm events and EventBridge".
fn event(view: &State, alarm: &Alarm, since: Timestamp) -> String {
    let (scope, standing) = (view.scope(), &alarm.standing);
    let history = view.cloudwatch().history();
    let before = history.filter(|item| item.alarm == alarm.name).find_map(|item| item.from);
    let time = since.to_message().to_string();
    let event = json!({
        "version": "0",
        "source": "aws.cloudwatch",
        "detail-type": "CloudWatch Alarm State Change",
        "account": scope.account,
        "region": scope.region,
        "time": time,
        "resources": [alarm.arn(scope)],
        "detail": {
            "alarmName": alarm.name,
            "state": {
                "value": standing.state.as_str(),
                "reason": standing.reason,
                "reasonData": standing.evidence,
                "timestamp": time,
            },
            "previousState": {"value": before.unwrap_or_default().as_str()},
            "configuration": {"description": alarm.spec.alarm_description()},
        },
    });
    event.to_string()
}
