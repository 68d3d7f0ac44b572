//! Builds the queued deliveries that invoke a scheduled job's target, for one attempt of a run.

use std::sync::Arc;

use berth_state::schedules::view::{Job, Source};
use berth_state::state::State;
use berth_types::core::arn::{fnv128, uuid};
use berth_types::core::time::Timestamp;
use berth_types::events::event::Event;
use berth_types::events::input::Input;
use berth_types::events::outbox::{Delivery, Origin};
use berth_types::events::target::{Destination, Target};
use berth_types::schedules::Schedule;
use berth_types::schedules::run::{Run, Status};

/// Begins a run's next attempt and returns its deliveries. Their idempotency tokens are derived from the run, so ECS
/// deduplicates a `RunTask` call that a new leader repeats.
pub(super) fn start(job: &Job<'_>, run: &mut Run, view: &State, now: Timestamp) -> Vec<(Origin, Delivery)> {
    if job.targets.is_empty() {
        run.end(Status::Failed, "The rule has no targets.", now);
        return Vec::new();
    }
    run.attempts += 1;
    (run.status, run.reason, run.tasks, run.exit_code) = (Status::Starting, String::new(), Vec::new(), None);
    let id = fnv128(format!("{} {} {} {}", run.scheduled_at, run.id, run.attempts, job.arn).as_bytes());
    let event = Event {
        id,
        source: "aws.events",
        detail_type: "Scheduled Event",
        time: run.scheduled_at,
        resources: std::slice::from_ref(&job.arn),
        detail: "{}",
    };
    let deliveries = job.targets.iter().enumerate().map(|(index, (origin, target))| {
        let (target, text) = match job.source {
            Source::Rule(_) => (Arc::clone(target), event.to_json(view.scope())),
            Source::Schedule(schedule) => schedule_delivery(schedule, event, run, view),
        };
        let delivery = Delivery::new(format!("{id:032x}-{index}"), target, text.into(), now);
        (origin.clone(), delivery)
    });
    let deliveries: Vec<_> = deliveries.collect();
    run.pending = deliveries.iter().map(|(_, delivery)| delivery.token.clone()).collect();
    deliveries
}

/// Marks a job's run as failed if its delivery was removed from the outbox without a result, which happens when the job
/// is deleted.
pub(super) fn fail_if_dropped(run: &mut Run, job: Option<&Job<'_>>, view: &State) {
    let origins = || job.into_iter().flat_map(|job| &job.targets).map(|(origin, _)| origin);
    let before = run.pending.len();
    run.pending.retain(|token| origins().any(|origin| view.events.outbox.contains(origin, token)));
    if run.pending.len() < before && run.verdict.is_none() {
        run.verdict = Some((Status::Failed, "The target was removed before it was invoked.".to_owned()));
    }
}

/// Returns the target and the payload of a schedule's delivery. Source: EventBridge Scheduler user guide, "Adding
/// context attributes".
fn schedule_delivery(
    schedule: &Schedule,
    event: Event<'_>,
    run: &Run,
    view: &State,
) -> (Arc<Target>, String) {
    let event = Event { source: "aws.scheduler", ..event };
    let spec = schedule.spec.target.as_ref();
    let time = prost_types::Timestamp { nanos: 0, ..run.scheduled_at.to_message() };
    let input = spec.map(|spec| spec.input()).filter(|input| !input.is_empty()).map(|input| {
        input
            .replace("<aws.scheduler.schedule-arn>", &event.resources.concat())
            .replace("<aws.scheduler.scheduled-time>", &time.to_string())
            .replace("<aws.scheduler.execution-id>", &uuid(event.id))
            .replace("<aws.scheduler.attempt-number>", &run.attempts.to_string())
    });
    let mut target = Arc::clone(&schedule.target);
    let text = match (&target.destination, spec.and_then(|spec| spec.event_bridge_parameters.as_ref()), input)
    {
        (Destination::Bus(_), Some(bus), input) => {
            let detail = input.as_deref().unwrap_or("{}");
            Event { source: bus.source(), detail_type: bus.detail_type(), detail, ..event }
                .to_json(view.scope())
        }
        (Destination::Task { .. }, _, Some(input)) => {
            Arc::make_mut(&mut target).input = Input::Constant(input);
            event.to_json(view.scope())
        }
        (Destination::Call { .. }, _, None) => "{}".to_owned(),
        (_, _, input) => input.unwrap_or_else(|| event.to_json(view.scope())),
    };
    (target, text)
}
