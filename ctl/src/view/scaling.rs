//! Formats a service's auto scaling configuration and history as text.

use berth_proto::autoscaling::v1::{ScalableTarget, ScalingActivity, ScalingPolicy, ScheduledAction};
use berth_proto::ecs::v1::Service;

use crate::details::Details;
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{date_time, span_ms};

/// Returns the detail view of a service's auto scaling: its task count limits, policies, schedules and scaling
/// activities.
pub(crate) fn details(
    service: &Service,
    target: Option<&ScalableTarget>,
    policies: &[ScalingPolicy],
    actions: &[ScheduledAction],
    activities: &[ScalingActivity],
) -> Details {
    let mut details = Details::new();
    details.field("Service", service.service_name());
    details.optional("Tasks", target.map(|it| format!("{} to {}", it.min_capacity(), it.max_capacity())));
    sleep_fields(&mut details, service);
    let suspended = target.and_then(|it| it.suspended_state).unwrap_or_default();
    let parts = [
        (suspended.dynamic_scaling_out_suspended(), "scale-out"),
        (suspended.dynamic_scaling_in_suspended(), "scale-in"),
        (suspended.scheduled_scaling_suspended(), "schedules"),
    ];
    let parts: Vec<&str> = parts.into_iter().filter(|(is_held, _)| *is_held).map(|(_, what)| what).collect();
    if !parts.is_empty() {
        details.field("Suspended", parts.join(", "));
    }
    if !policies.is_empty() {
        details.table("Policies", self::policies(policies));
    }
    if !actions.is_empty() {
        details.table("Schedules", schedules(actions));
    }
    if !activities.is_empty() {
        details.table("Changes", changes(activities));
    }
    details
}

/// Adds a service's idle time and expiry, if it has them.
pub(crate) fn sleep_fields(details: &mut Details, service: &Service) {
    let state = match &service.sleep_obstacle {
        _ if service.sleeping() => "sleeping".to_owned(),
        _ if service.desired_count() == 0 => "stopped: requests do not wake it".to_owned(),
        Some(obstacle) => format!("stays awake: {obstacle}"),
        None => "awake".to_owned(),
    };
    let idle = service.idle_seconds.map(|seconds| span_ms(i64::from(seconds) * 1_000));
    details.optional("Idle time", idle.map(|idle| format!("{idle} ({state})")));
    details.optional("Expires", service.expires_at.as_ref().map(|at| date_time(Some(at))));
}

fn policies(policies: &[ScalingPolicy]) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("METRIC", Visibility::Always),
        ("TARGET", Visibility::Always),
        ("SCALE IN", Visibility::IfRoom(1)),
    ]);
    for policy in policies {
        let tracking = policy.target_tracking_scaling_policy_configuration.clone().unwrap_or_default();
        let predefined = tracking.predefined_metric_specification.as_ref();
        let customized = tracking.customized_metric_specification.as_ref();
        let metric = predefined.map(|metric| metric.predefined_metric_type());
        let metric = metric.or_else(|| customized.map(|metric| metric.metric_name())).unwrap_or_default();
        table.row([
            policy.policy_name().into(),
            metric.into(),
            tracking.target_value().to_string().into(),
            if tracking.disable_scale_in() { "no" } else { "yes" }.into(),
        ]);
    }
    table
}

fn schedules(actions: &[ScheduledAction]) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("SCHEDULE", Visibility::Always),
        ("TASKS", Visibility::Always),
    ]);
    for action in actions {
        let bounds = action.scalable_target_action.unwrap_or_default();
        let count =
            |count: Option<i32>| count.map_or_else(|| "unchanged".to_owned(), |count| count.to_string());
        table.row([
            action.scheduled_action_name().into(),
            format!("{} {}", action.schedule(), action.timezone()).trim_end().to_owned().into(),
            format!("{} to {}", count(bounds.min_capacity), count(bounds.max_capacity)).into(),
        ]);
    }
    table
}

fn changes(activities: &[ScalingActivity]) -> Table {
    let mut table = Table::new(&[
        ("TIME", Visibility::Always),
        ("CHANGE", Visibility::Always),
        ("CAUSE", Visibility::Wrapped(1)),
    ]);
    for activity in activities {
        let change = match activity.not_scaled_reasons.first() {
            Some(reason) => Cell::with_tone(reason.code(), Tone::Busy),
            None => activity.description().trim_end_matches('.').into(),
        };
        table.row([date_time(activity.start_time.as_ref()).into(), change, activity.details().into()]);
    }
    table
}
