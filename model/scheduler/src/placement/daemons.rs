//! Lets DAEMON services start first on every instance.
//!
//! If the daemon has never had a task on an instance and could start one now, tasks of other services wait for the
//! daemon. The wait lasts one pass of the daemon's planner. On an instance where a critical managed daemon is not
//! running, all non-daemon tasks wait for that daemon.

use std::collections::BTreeSet;

use berth_state::ecs::view::fit::{Conditions, Images};
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::ecs::resource::fits;
use berth_types::ecs::service::Service;

use super::{Candidate, CountScope, Request};

/// Marks the candidates on which the request's tasks wait for a daemon of `clusters`.
pub(super) fn await_all<'a>(
    request: &Request<'a>,
    clusters: &[&'a ClusterName],
    candidates: &mut [Candidate<'a>],
) {
    let view = request.view;
    let is_service = match request.counted {
        CountScope::Service { key, .. } if view.service(key).is_some_and(|service| service.is_daemon()) => {
            return;
        }
        CountScope::Service { .. } => true,
        CountScope::Group(_) => false,
    };

    for daemon in clusters.iter().flat_map(|cluster| view.daemons_in(cluster)) {
        if is_service {
            await_first(view, daemon, candidates);
        }
        await_critical(request, daemon, candidates);
    }
}

/// Blocks placement on hosts where a critical managed daemon should be running but is not.
fn await_critical<'a>(request: &Request<'a>, daemon: &'a Service, candidates: &mut [Candidate<'a>]) {
    let view = request.view;
    let settings = daemon.primary().and_then(|primary| view.daemons().settings(&daemon.key, primary.id));
    if !settings.is_some_and(|settings| settings.is_critical) {
        return;
    }

    let Some(definition) = view.task_definition(&daemon.task_definition) else { return };
    let conditions = Conditions::new(&definition.facts, &daemon.placement.constraints)
        .with_images(view, Images::of_service(view, daemon));
    let running = view.tasks_of(&daemon.key).filter(|task| task.is_running());
    let covered: BTreeSet<InstanceId> = running.map(|task| task.instance).collect();

    for candidate in candidates {
        let instance = candidate.instance;
        if instance.cluster == daemon.key.cluster
            && !covered.contains(&instance.id)
            && conditions.match_instance(view, instance)
            && !(daemon.refused.is_some() && has_kept_room(request, instance.id))
        {
            candidate.awaits.get_or_insert(&daemon.key.name);
        }
    }
}

/// Returns whether the host keeps room for the request's service. Such a service does not wait for a daemon that finds
/// no room, because each would then wait for the other.
fn has_kept_room(request: &Request<'_>, host: InstanceId) -> bool {
    let CountScope::Service { key, .. } = request.counted else { return false };
    kept_room::on(request.view, Some(host))
        .iter()
        .any(|kept| kept.service.key == *key && kept.entry.promise.is_none())
}

/// Blocks placement on hosts where the daemon has never had a task, and could start one now.
fn await_first<'a>(view: &'a State, daemon: &'a Service, candidates: &mut [Candidate<'a>]) {
    let Some(primary) = daemon.primary() else { return };
    let Some(definition) = view.task_definition(&primary.task_definition) else { return };
    let needs = definition.facts.requirements();
    let conditions = Conditions::new(&definition.facts, &daemon.placement.constraints)
        .with_images(view, Images::of_service(view, daemon));

    // A daemon that is halted or over its quota starts no tasks, so other tasks would wait for it for ever.
    if primary.trouble.halted || view.budget(&daemon.key.cluster).excess(&needs).is_some() {
        return;
    }

    let tried: BTreeSet<InstanceId> = view.tasks_of(&daemon.key).map(|task| task.instance).collect();
    for candidate in candidates {
        let instance = candidate.instance;
        let has_room = || {
            let mut taken = instance.held.clone();
            for kept in kept_room::on(view, Some(instance.id)) {
                taken.add(&kept.room);
            }
            fits(&needs, &instance.capacity, &taken).is_ok()
        };
        if instance.cluster == daemon.key.cluster
            && instance.takes_tasks()
            && !tried.contains(&instance.id)
            && conditions.match_instance(view, instance)
            && has_room()
        {
            candidate.awaits.get_or_insert(&daemon.key.name);
        }
    }
}
