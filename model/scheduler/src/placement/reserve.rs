//! Reserves capacity for DAEMON services, which have priority on every instance.
//!
//! If a daemon should run on an instance but has no task there with desired status RUNNING, its requirements count as
//! already used. Other tasks then cannot take that capacity while the old daemon task stops or before the first one is
//! placed.
//!
//! If the daemon has never had a task on an instance and could start one now, tasks of other services wait for the
//! daemon. The wait lasts one pass of the daemon's planner. On an instance where a critical managed daemon is not
//! running, all non-daemon tasks wait for that daemon.

use std::collections::{BTreeMap, BTreeSet};

use berth_model::core::id::{ClusterName, InstanceId, ServiceKey};
use berth_model::ecs::resource::{Requirements, fits};
use berth_model::ecs::service::Service;
use berth_model::ecs::task::DesiredStatus;
use berth_model::ecs::view::fit::{Conditions, Images};
use berth_model::state::State;

use super::{Candidate, CountScope, Request};

/// Reserves the capacity that the cluster's daemon services need on each candidate instance.
pub(super) fn reserve_for_daemons<'a>(request: &Request<'a>, candidates: &mut [Candidate<'a>]) {
    let own: Option<&ServiceKey> = match request.counted {
        CountScope::Service { key, .. } => Some(key),
        CountScope::Group(_) => None,
    };
    // A candidate instance may be borrowed from another cluster, in which case that cluster's daemons apply to it.
    let mut clusters: Vec<&ClusterName> = candidates.iter().map(|one| &one.instance.cluster).collect();
    clusters.sort_unstable();
    clusters.dedup();
    for daemon in clusters.into_iter().flat_map(|cluster| request.view.daemons_in(cluster)) {
        if own == Some(&daemon.key) {
            continue;
        }
        let others_wait = own.is_some_and(|key| !is_daemon(request.view, key));
        claim(request.view, daemon, others_wait, candidates);
        if others_wait || own.is_none() {
            await_critical(request.view, daemon, candidates);
        }
    }
}

/// Blocks placement on hosts where a critical managed daemon should be running but is not.
fn await_critical<'a>(view: &'a State, daemon: &'a Service, candidates: &mut [Candidate<'a>]) {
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
        {
            candidate.awaits.get_or_insert(&daemon.key.name);
        }
    }
}

fn is_daemon(view: &State, key: &ServiceKey) -> bool {
    view.service(key).is_some_and(|service| service.is_daemon())
}

/// A summary of a daemon service's tasks on one instance.
#[derive(Default)]
struct DaemonUsage {
    is_wanted: bool,
    /// The resources held by the daemon's tasks that have not stopped yet.
    held: Requirements,
}

fn claim<'a>(view: &'a State, daemon: &'a Service, others_wait: bool, candidates: &mut [Candidate<'a>]) {
    let Some(primary) = daemon.primary() else { return };
    let Some(definition) = view.task_definition(&primary.task_definition) else { return };
    let needs = definition.facts.requirements();
    let conditions = Conditions::new(&definition.facts, &daemon.placement.constraints)
        .with_images(view, Images::of_service(view, daemon));
    // A daemon that is halted or over its quota starts no tasks, so other tasks would wait for it for ever.
    let is_coming = !primary.trouble.halted && view.budget(&daemon.key.cluster).excess(&needs).is_none();
    let mut on: BTreeMap<InstanceId, DaemonUsage> = BTreeMap::new();
    for task in view.tasks_of(&daemon.key) {
        let here = on.entry(task.instance).or_default();
        if !task.is_stopped() {
            here.is_wanted |= task.desired == DesiredStatus::Running;
            here.held.add(&task.held);
        }
    }
    for candidate in candidates {
        let instance = candidate.instance;
        let here = on.get(&instance.id);
        let is_missing = here.is_none_or(|here| !here.is_wanted);
        if instance.cluster != daemon.key.cluster
            || !instance.takes_tasks()
            || !is_missing
            || !conditions.match_instance(view, instance)
        {
            continue;
        }
        if others_wait
            && is_coming
            && here.is_none()
            && fits(&needs, &instance.capacity, &instance.held).is_ok()
        {
            candidate.awaits.get_or_insert(&daemon.key.name);
        }
        let mut claimed = needs.clone();
        if let Some(here) = here {
            claimed.subtract(&here.held);
        }
        candidate.held.get_or_insert_with(|| Box::new(instance.held.clone())).add(&claimed);
    }
}
