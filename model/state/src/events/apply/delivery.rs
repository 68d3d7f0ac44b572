//! Applies the commands that move matched events to the outbox and that record delivery attempts. Both commands are
//! idempotent.

use std::sync::Arc;

use berth_types::core::arn::{fnv128, uuid};
use berth_types::core::id::Ids;
use berth_types::events::inbox::{EventPayload, Position};
use berth_types::events::limits::{
    CHAIN_TASKS, HISTORY_INTERVAL, LONG_CHAIN, LOOP_DELIVERIES, LOOP_WINDOW, MATCH_STEPS,
};
use berth_types::events::outbox::{Attempt, Delivery, DeliveryError, Origin};
use berth_types::events::target::Destination;
use berth_types::events::{AttemptResult, RoutedEvent, RuleKey};
use berth_types::schedules;

use super::record_history;
use crate::apply::{APPLIED, Context};
use crate::change::Change;
use crate::cloudwatch::apply::record_action;
use crate::command::Reply;

pub(super) fn route(context: &mut Context<'_>, events: &[RoutedEvent], through: Position) -> Reply {
    for routed in events {
        fan_out(context, routed);
    }
    context.state.events.inbox.remove_through(through);
    APPLIED
}

pub(super) fn record_attempts(context: &mut Context<'_>, attempts: &[AttemptResult]) -> Reply {
    for AttemptResult { origin, slot, token, attempt } in attempts {
        if context.state.events.outbox.record_attempt(origin, (*slot, token), attempt, context.now).is_none()
        {
            continue;
        }
        match attempt {
            Attempt::Delivered(_) => {}
            Attempt::Retry(problem, _) => record_failure(context, origin, "will retry", problem),
            Attempt::Failed(problem) => record_failure(context, origin, "gave up", problem),
        }
        report(context, origin, token, attempt);
        if let Origin::Alarm { name, url } = origin {
            match attempt {
                Attempt::Delivered(_) => record_action(context, name, url, ""),
                Attempt::Failed(problem) => record_action(context, name, url, &problem.message),
                Attempt::Retry(..) => {}
            }
        }
    }
    APPLIED
}

/// Removes the delivery status and pending deliveries of a deleted target. Returns how many deliveries were pending.
pub(super) fn purge_target(context: &mut Context<'_>, origin: &Origin) -> usize {
    let pending = context.state.events.outbox.remove_origin(origin);
    let attempt = Attempt::Failed(DeliveryError::new("TargetRemoved", "The target was removed."));
    for delivery in &pending {
        report(context, origin, &delivery.token, &attempt);
    }
    pending.len()
}

/// If the delivery belongs to a scheduled job, records the attempt's result in that job's run.
fn report(context: &mut Context<'_>, origin: &Origin, token: &str, attempt: &Attempt) {
    let attempt = match attempt.clone() {
        Attempt::Delivered(task_arns) => schedules::Attempt::Delivered { task_arns },
        Attempt::Retry(DeliveryError { code, message }, _) => schedules::Attempt::Retrying { code, message },
        Attempt::Failed(DeliveryError { code, message }) => schedules::Attempt::Failed { code, message },
    };
    if let Some(job) = context.state.schedules.record_attempt(origin, token, attempt, context.now) {
        context.changed(Change::Job(job));
    }
}

fn fan_out(context: &mut Context<'_>, routed_event: &RoutedEvent) {
    let Some(entry) = context.state.events.inbox.entries().get(&routed_event.position).cloned() else {
        return;
    };
    let fact = &entry.fact;
    let Some(text) = routed_event.text.as_ref().or_else(|| fact.custom().map(|custom| &custom.text)) else {
        return;
    };
    let rules = routed_event
        .rules
        .iter()
        .map(|name| (name, true))
        .chain(routed_event.undecided.iter().map(|name| (name, false)));
    for (name, is_decided) in rules {
        let key = RuleKey::new(fact.bus(), name);
        let Some(rule) = context.state.events.rules.get(&key).cloned() else { continue };
        for (id, it) in &rule.targets {
            let origin = key.origin(id);
            let obstacle = if is_decided {
                check_loop(context, &origin, &it.target.destination, fact, name)
            } else {
                let text = format!("An event was dropped: matching it takes more than {MATCH_STEPS} steps.");
                Some(DeliveryError::new("PatternTooComplex", &text))
            };
            // The delivery's idempotency token includes the time, because revision numbers are reused after a restore
            // from a backup.
            let (revision, number) = routed_event.position;
            let unique = format!("{revision}/{number}/{}/{key}/{id}", entry.at.unix_ms());
            let token = uuid(Ids::from_seed(fnv128(unique.as_bytes())).number());
            let delivery = Delivery::new(token, Arc::clone(&it.target), Arc::clone(text), entry.at);
            let outbox = &mut context.state.events.outbox;
            let result = match obstacle {
                None => outbox.enqueue(&origin, Delivery { hops: fact.hops(), ..delivery }, entry.at),
                Some(problem) => {
                    outbox.count_drop(&origin, &problem, context.now);
                    Err(problem)
                }
            };
            if let Err(problem) = result {
                record_failure(context, &origin, "made no attempt", &problem);
            }
        }
    }
}

/// Returns the reason to drop a delivery that would continue a loop between buses, or between rules and tasks. Returns
/// `None` if it may proceed.
fn check_loop(
    context: &mut Context<'_>,
    origin: &Origin,
    destination: &Destination,
    event_payload: &EventPayload,
    rule: &str,
) -> Option<DeliveryError> {
    let found =
        |reason: &str| Some(DeliveryError::new("LoopDetected", &format!("An event was dropped: {reason}.")));
    if matches!(destination, Destination::Bus(_))
        && event_payload.custom().is_some_and(|custom| custom.is_forwarded)
    {
        return found("it came from another bus, and is not forwarded again");
    }
    if !matches!(destination, Destination::Task { .. })
        || (event_payload.hops() < LONG_CHAIN && !event_payload.is_caused_by(rule))
    {
        return None;
    }
    if event_payload.hops() >= CHAIN_TASKS {
        return found(&format!(
            "rules have started {CHAIN_TASKS} tasks in a row, each for an event of the one before"
        ));
    }
    let now = context.now;
    let repeats = &mut context.state.events.outbox.status_mut(origin).repeats;
    let (since, count) = repeats.filter(|(since, _)| now.since(*since) < LOOP_WINDOW).unwrap_or((now, 0));
    if count >= LOOP_DELIVERIES {
        return found(&format!(
            "tasks that rules started have triggered this target {LOOP_DELIVERIES} times"
        ));
    }
    *repeats = Some((since, count + 1));
    None
}

fn record_failure(
    context: &mut Context<'_>,
    origin: &Origin,
    consequence: &str,
    delivery_error: &DeliveryError,
) {
    let Origin::Rule { rule, target } = origin else { return };
    let (now, outbox) = (context.now, &mut context.state.events.outbox);
    if outbox.status(origin).is_none_or(|it| it.noted_at.is_some_and(|at| now.since(at) < HISTORY_INTERVAL)) {
        return;
    }
    outbox.status_mut(origin).noted_at = Some(now);
    let DeliveryError { code, message } = delivery_error;
    record_history(
        context,
        rule,
        &format!("failed to deliver to its target {target} and {consequence}: {code}: {message}"),
    );
}
