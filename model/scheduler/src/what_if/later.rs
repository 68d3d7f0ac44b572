//! Plays through the planner's later passes. Once the first moves are complete, more tasks can move, and a service that still
//! lacks room may then get it by stopping others.

use std::collections::BTreeSet;

use berth_proto::scheduler::v1::ForecastAction as Action;
use berth_state::command::Command;
use berth_state::ecs::view::kept_room;
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::task::{Task, TaskStatus};

use super::deployments::report;
use crate::room::{Need, Trial};

/// Each pass adds a task of some priority, and real fleets need one or two.
const PASSES: usize = 4;

/// Adds the stops of later passes to a trial, and the services that lack tasks because of them.
pub(super) fn add_stops(mut first: Trial) -> Trial {
    let mut trial = first.clone();
    for _ in 0..PASSES {
        if trial.unmet.is_empty() || !complete_steps(&mut trial) {
            break;
        }

        let waiting = BTreeSet::from_iter(trial.unmet.drain(..).map(|need| need.service.key.clone()));
        let services = waiting.iter().filter_map(|key| trial.state.service(key));
        let needs = services
            .flat_map(|service| Need::of_missing(&trial.state, service, usize::MAX, trial.now))
            .collect();
        trial.steps.clear();
        trial = trial.settle(needs, usize::MAX);

        let stops = Vec::from_iter(trial.steps.iter().filter(|step| step.action == Action::Stop).cloned());
        let is_new = |need: &&Need| first.unmet.iter().all(|known| known.service.key != need.service.key);
        let harmed = Vec::from_iter(trial.unmet.iter().filter(is_new).cloned());
        first.unmet.extend(harmed);
        first.steps.extend(stops);
    }
    first
}

/// Lets the tasks leave that were asked to, and starts those that have room. Returns whether the last pass did anything.
fn complete_steps(trial: &mut Trial) -> bool {
    let before = trial.state.clone();
    let promises = Vec::from_iter(kept_room::promised(&before));
    for &id in promises.iter().flat_map(|(_, entry)| kept_room::leaving(entry)) {
        trial.stop(vec![id]);
        report(trial, id, TaskStatus::Stopped);
    }

    for (key, entry) in promises {
        let Some(service) = before.service(key) else { continue };
        let Some(model) = Need::model(&before, service, trial.now) else { continue };
        let task = Task { id: entry.task, instance: entry.host, ..model };
        trial.apply(&Command::StartTasks(StartTasks {
            service: Some((key.clone(), service.generation)),
            tasks: vec![task],
        }));
    }

    let hosts = BTreeSet::from_iter(trial.steps.iter().filter_map(|step| step.to));
    let starting = hosts.iter().flat_map(|host| trial.state.tasks_on(*host)).filter(|task| task.is_pending());
    for id in Vec::from_iter(starting.map(|task| task.id)) {
        report(trial, id, TaskStatus::Running);
    }
    !hosts.is_empty()
}
