//! Plays through the deployments that services have before them, for dry runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_state::command::Command;
use berth_state::ecs::view::kept_room;
use berth_types::core::id::{ClusterName, ServiceKey, TaskId};
use berth_types::ecs::command::{RecordPlacementFailure, TaskReport};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{Health, Observed, TaskStatus};

use crate::eligibility::bounds;
use crate::placement::Rejections;
use crate::room::{Need, Trial};

pub(super) fn complete(mut trial: Trial, cluster: &ClusterName, keys: &BTreeSet<ServiceKey>) -> Trial {
    let view = trial.state.clone();
    for deleted in view.services_in(cluster).filter(|service| service.status == ServiceStatus::Draining) {
        end(&mut trial, &deleted.key, kept_room::staying_tasks(&view, &deleted.key).map(|task| task.id));
    }

    let mut needs = Vec::new();
    for service in keys.iter().filter_map(|key| view.service(key)).filter(|service| !service.is_daemon()) {
        let Some(primary) = service.primary() else { continue };
        let (current, old): (Vec<_>, Vec<_>) = kept_room::staying_tasks(&view, &service.key)
            .partition(|task| task.deployment() == Some(primary.id));
        let starts_first = current.is_empty()
            && old.len() == service.desired_count as usize
            && !bounds(&view, service, primary).may_stop_first();
        if starts_first && !start_first_task(&mut trial, service) {
            continue;
        }

        let surplus = current.into_iter().skip(service.desired_count as usize);
        let mut old: Vec<_> = old.into_iter().chain(surplus).map(|task| task.id).collect();
        end(&mut trial, &service.key, old.iter().copied());
        for mut need in Need::of_missing(&trial.state, service, usize::MAX, trial.now) {
            need.old = old.split_off(old.len().saturating_sub(need.count));
            needs.push(need);
        }
    }
    trial.settle(needs, usize::MAX)
}

/// Returns whether one new task fits beside all the old ones.
fn start_first_task(trial: &mut Trial, service: &Arc<Service>) -> bool {
    let Some(mut need) = Need::of_extra(&trial.state, service, 1, trial.now).pop() else { return true };
    // Room is promised only to a service that lacks a task, or has been refused one.
    trial.apply(&Command::RecordRefusal(Box::new(RecordPlacementFailure {
        key: service.key.clone(),
        generation: service.generation,
        refused: Some(Rejections::default().recorded(trial.now, 1)),
    })));

    trial.meet(&mut need);
    if need.count == 0 {
        return true;
    }
    need.count = service.desired_count as usize;
    trial.unmet.push(need);
    false
}

/// Ends tasks, and frees the room that their service would keep.
fn end(trial: &mut Trial, service: &ServiceKey, tasks: impl Iterator<Item = TaskId>) {
    for id in tasks {
        trial.stop(vec![id]);
        report(trial, id, TaskStatus::Stopped);
        trial.apply(&Command::WithdrawRoom(service.clone(), id));
    }
}

pub(super) fn report(trial: &mut Trial, id: TaskId, last_status: TaskStatus) {
    let Some(task) = trial.state.task(id) else { return };
    let is_checked =
        trial.state.task_definition(&task.definition).is_some_and(|known| known.facts.has_health_check());
    let health = if is_checked { Health::Healthy } else { Health::Unknown };
    let observed = Observed {
        last_status,
        health,
        report_version: task.observed.report_version + 1,
        ..task.observed.clone()
    };
    trial.apply(&Command::ReportTasks {
        instance: task.instance,
        reports: vec![TaskReport { task: id, observed }],
    });
}
