//! Applies Application Auto Scaling commands to the state.

use std::sync::Arc;

use berth_types::application_autoscaling::limits::ACTIVITIES_PER_SERVICE;
use berth_types::application_autoscaling::sleep::Lifetime;
use berth_types::application_autoscaling::{Activity, Command, Firing, Scaling, Target};
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::ServiceStatus;

use crate::apply::{APPLIED, Context, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::ecs::apply::service;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::PutTarget(target) => put_target(context, target),
        Command::DeleteTarget(key) => {
            context.state.autoscaling.targets.remove(key).ok_or_else(|| gone("scalable target", key))?;
            APPLIED
        }
        Command::Scale(scaling) => scale(context, scaling),
        Command::Fire(firing) => fire(context, firing),
        Command::SetLifetime { service, idle_s, expires_at } => {
            set_lifetime(context, service, *idle_s, *expires_at)
        }
        Command::Expire { service: key, generation } => {
            service::current(context, key, *generation)?;
            context.state.autoscaling.targets.remove(key);
            let message = format!("(service {}) has expired. Its persistent volumes are kept.", key.name);
            service::record_event(context, key, &message);
            APPLIED
        }
    }
}

/// Stores a scalable target. Rejects it as stale unless its generation is one more than the stored generation.
fn put_target(context: &mut Context<'_>, target: &Target) -> Reply {
    let targets = &mut context.state.autoscaling.targets;
    let current = targets.get(&target.service).map_or(0, |known| known.generation);
    if target.generation != current + 1 {
        return Err(Rejection::Stale { seen: target.generation.saturating_sub(1), current });
    }
    targets.insert(target.service.clone(), Arc::new(target.clone()));
    APPLIED
}

fn scale(context: &mut Context<'_>, scaling: &Scaling) -> Reply {
    let (key, activity) = (&scaling.service, &scaling.activity);
    let service = service::current(context, key, scaling.generation)?;
    if service.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active().into());
    }
    if activity.to != service.desired_count {
        service.desired_count = activity.to;
        service.generation += 1;
        service.steady = false;
        context.state.autoscaling.set_count_before_sleep(key, (activity.to == 0).then_some(activity.from));
        let (name, inputs) = (&key.name, &activity.inputs);
        let message = format!("(service {name}) {} {}: {inputs}.", activity.description(), activity.cause());
        service::record_event(context, key, &message);
        context.changed(Change::Service(key.clone()));
    }
    record(context, key, activity);
    APPLIED
}

fn set_lifetime(
    context: &mut Context<'_>,
    key: &ServiceKey,
    idle_s: Option<u32>,
    expires_at: Option<Timestamp>,
) -> Reply {
    if context.service_mut(key)?.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active().into());
    }
    let known = context.state.autoscaling.lifetime(key);
    match idle_s {
        None => service::wake(context, key)?,
        Some(seconds) if idle_s != known.idle_s => {
            let message = format!("(service {}) sleeps after {seconds} seconds without a request.", key.name);
            service::record_event(context, key, &message);
        }
        Some(_) => {}
    }
    let next = Lifetime { idle_s, expires_at, count_before_sleep: idle_s.and(known.count_before_sleep) };
    if next == Lifetime::default() {
        context.state.autoscaling.lifetimes.remove(key);
    } else {
        context.state.autoscaling.lifetimes.insert(key.clone(), next);
    }
    context.changed(Change::Service(key.clone()));
    APPLIED
}

fn record(context: &mut Context<'_>, key: &ServiceKey, activity: &Activity) {
    let activities = context.state.autoscaling.activities.entry(key.clone()).or_default();
    activities.push_back(Arc::new(activity.clone()));
    while activities.len() > ACTIVITIES_PER_SERVICE {
        activities.pop_front();
    }
}

/// Runs a scheduled action. If the scalable target changed after planning, the command is rejected as stale and the
/// planner tries again.
fn fire(context: &mut Context<'_>, firing: &Firing) -> Reply {
    let target = context.state.autoscaling.targets.get(&firing.service);
    let mut target =
        target.map(|target| (**target).clone()).ok_or_else(|| gone("scalable target", &firing.service))?;
    if target.generation != firing.generation {
        return Err(Rejection::Stale { seen: firing.generation, current: target.generation });
    }
    let Some(action) = target.schedules.get_mut(&firing.action) else {
        return Err(gone("scheduled action", &firing.action));
    };
    action.fired_at = Some(firing.at);
    target.bounds = firing.bounds.unwrap_or(target.bounds);
    target.generation += 1;
    if let Some(scaling) = &firing.scaling {
        scale(context, scaling)?;
    }
    context.state.autoscaling.targets.insert(firing.service.clone(), Arc::new(target));
    APPLIED
}
