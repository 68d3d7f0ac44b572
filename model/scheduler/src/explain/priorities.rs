//! Says why priorities do not get a service the room that it lacks.

use std::collections::BTreeMap;

use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::priority;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use crate::handover::{Claimant, Objection, objection};

/// How many services are described.
const SERVICES: usize = 3;

/// Returns a sentence, with a leading space, for each service on these hosts that has another priority and keeps its room.
pub(super) fn describe(view: &State, service: &Service, hosts: &[InstanceId], now: Timestamp) -> String {
    let tasks = hosts.iter().flat_map(|host| view.tasks_on(*host));
    let rivals = tasks.filter(|task| task.is_running() && task.cluster == service.key.cluster);
    let sentences: BTreeMap<_, _> = rivals
        .filter_map(|task| {
            let owner = view.service(&task.service()?).filter(|owner| !owner.is_daemon())?;
            let order = (priority::of_service(owner), &owner.key.name);
            Some((order, sentence(view, service, owner, task, now)?))
        })
        .collect();
    sentences.into_values().take(SERVICES).collect()
}

fn sentence(view: &State, service: &Service, owner: &Service, task: &Task, now: Timestamp) -> Option<String> {
    let name = &owner.key.name;
    let own = priority::of_service(service);
    let other = priority::of_service(owner);
    if other > own {
        return Some(format!(" Service {name} has a higher priority ({other}, against {own})."));
    }

    let rule = match objection(view, Claimant::new(view, service, task.instance, 0), &[task], now)? {
        Objection::NotBelow => return None,
        Objection::Irreplaceable(obstacle) => obstacle.text(),
        Objection::SameProject => "belongs to the same project",
        Objection::Minimum => "is at its minimum, and the waiting task is only an extra one",
    };
    Some(format!(" Service {name} has a lower priority, but {rule}."))
}
