//! The conditions of what runs by itself: schedules, stacks, rules, alarms, groups of machines and notifications.

use berth_state::condition::view::subscribers;
use berth_state::state::State;
use berth_types::cloudwatch::evaluate::AlarmState;
use berth_types::condition::{Kind, Resource};
use berth_types::events::outbox::{DeliveryError, Origin};
use berth_types::schedules::run::Status;

use super::Judge;

/// Time zone rules are reported from this many calendar years after their own.
const TIME_ZONE_YEARS: i64 = 3;
const YEAR_MS: i64 = 31_556_952_000;

impl Judge<'_> {
    pub(super) fn automation(&mut self, region: &State) {
        self.schedules(region);
        self.deliveries(region);
        for stack in region.stacks.stacks().filter(|it| it.ancestors.is_empty()) {
            let status = stack.status.name();
            if status.ends_with("FAILED") || status == "ROLLBACK_COMPLETE" {
                let (name, reason) =
                    (self.qualified(region, &stack.name), stack.reason.as_deref().unwrap_or_default());
                self.warn(
                    Kind::StackFailed,
                    region,
                    &stack.name,
                    Resource::Stack(stack.name.clone()),
                    &format!("stack {name} is {status}. {reason}"),
                )
                .with("NAME", &stack.name);
            }
        }
        for alarm in region.cloudwatch.alarms.values().filter(|it| it.standing.state == AlarmState::Alarm) {
            // An alarm that scales in fires whenever a service is idle.
            if !alarm.name.starts_with("TargetTracking-")
                && !alarm.spec.alarm_actions.iter().any(|it| it.contains(":scalingPolicy:"))
            {
                let cause = format!(
                    "alarm {} is in ALARM. {}",
                    self.qualified(region, &alarm.name),
                    alarm.standing.reason
                );
                self.warn(Kind::Alarm, region, &alarm.name, Resource::Alarm(alarm.name.clone()), &cause);
            }
        }
        for group in region.asg.groups() {
            if let Some(problem) =
                berth_state::autoscaling::view::problem(group, region, &self.whole.asg.drivers, self.now)
            {
                let cause = format!(
                    "group {} cannot start or remove machines: {problem}",
                    self.qualified(region, &group.name)
                );
                self.warn(
                    Kind::CapacityGroup,
                    region,
                    &group.name,
                    Resource::Group(group.name.clone()),
                    &cause,
                )
                .with("GROUP", &group.name);
            }
        }
    }

    fn schedules(&mut self, region: &State) {
        for (key, history) in &region.schedules.histories {
            let last = history
                .runs
                .values()
                .rev()
                .find(|run| run.status == Status::Succeeded || run.status.is_failure());
            let Some(run) = last.filter(|run| run.status.is_failure()) else { continue };
            if berth_state::schedules::view::job(key, region).is_some_and(|job| job.is_enabled) {
                let (subject, status) = (key.to_string(), run.status.as_str());
                let cause = format!(
                    "run {} of schedule {} ended as {status}. {}",
                    run.id,
                    self.qualified(region, &subject),
                    run.reason
                );
                self.warn(
                    Kind::ScheduleFailed,
                    region,
                    &subject,
                    Resource::Schedule(subject.clone()),
                    &cause,
                )
                .with("NAME", &subject);
            }
        }
        let is_old = |year: &i64| 1970 + self.now.unix_ms() / YEAR_MS >= year + TIME_ZONE_YEARS;
        let mut zones = region.schedules.schedules.values().map(|it| it.spec.schedule_expression_timezone());
        if let Some(year) = self.observed.time_zones_year.filter(is_old)
            && zones.any(|zone| !matches!(zone, "" | "UTC" | "Etc/UTC"))
        {
            let cause = format!("schedules use time zone rules from {year}, which may have changed");
            self.warn(Kind::TimeZonesOld, self.whole, "", Resource::Controllers, &cause);
        }
    }

    fn deliveries(&mut self, region: &State) {
        for origin in region.events.outbox.statuses().keys() {
            // The runs of a scheduled rule have their own condition.
            if let (Origin::Rule { rule, .. }, Some(error)) = (origin, failure(region, origin))
                && region
                    .events
                    .rules
                    .get(rule)
                    .is_some_and(|it| it.spec.is_enabled && it.spec.schedule.is_none())
            {
                let cause = format!(
                    "rule {} cannot deliver its events: {}: {}",
                    self.qualified(region, &rule.name),
                    error.code,
                    error.message
                );
                self.warn(
                    Kind::RuleFailing,
                    region,
                    &format!("{}/{}", rule.bus, rule.name),
                    Resource::Rule(rule.clone()),
                    &cause,
                )
                .with("BUS", &rule.bus)
                .with("NAME", &rule.name);
            }
        }
        for subscription in subscribers(region) {
            if let Some(error) = failure(region, &Origin::Subscription(subscription.arn.clone())) {
                let id = format!("{:.8}", subscription.arn.rsplit(':').next().unwrap_or_default());
                let cause =
                    format!("webhook {id} ({}) gets no messages: {}", subscription.endpoint, error.message);
                self.warn(Kind::WebhookFailing, region, &id, Resource::Installation, &cause);
            }
        }
        let heartbeat = self.whole.conditions.heartbeat.as_ref().filter(|_| region.region().is_none());
        if let Some((url, error)) = heartbeat
            .and_then(|it| Some((&it.masked_url, it.error.as_ref().filter(|error| !error.is_empty())?)))
        {
            self.warn(
                Kind::HeartbeatFailing,
                region,
                "",
                Resource::Installation,
                &format!("the heartbeat to {url} fails: {error}"),
            );
        }
    }
}

fn failure<'a>(region: &'a State, origin: &Origin) -> Option<&'a DeliveryError> {
    region
        .events
        .outbox
        .status(origin)
        .filter(|status| status.is_failing)?
        .last_problem
        .as_ref()
        .map(|(_, error)| error)
}
