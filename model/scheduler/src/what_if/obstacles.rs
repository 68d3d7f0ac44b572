//! Adds to a forecast the tasks that would get room, but could not start for lack of an image or a secret.

use std::collections::BTreeMap;

use berth_proto::scheduler::v1::{self as pb, ForecastAction as Action, ShortfallCause as Cause};
use berth_types::core::id::ServiceKey;
use berth_types::ecs::priority;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::obstacle::Obstacle;

use super::Forecast;
use crate::room::Step;

impl<'a> Forecast<'a> {
    pub(super) fn add_obstacles(&self, shortfalls: &mut Vec<pb::Shortfall>) {
        let mut failing: BTreeMap<&ServiceKey, (&Service, &Obstacle, u32)> = BTreeMap::new();
        for (service, obstacle) in self.trial.steps.iter().filter_map(|step| self.obstacle_of(step)) {
            let (.., count) = failing.entry(&service.key).or_insert((service, obstacle, 0));
            *count += 1;
        }

        for (key, (service, obstacle, count)) in failing {
            let name = self.service(Some(key));
            let is_visible = key.cluster == *self.cluster;
            if let Some(known) = shortfalls.iter_mut().find(|known| is_visible && known.service == name) {
                known.missing_count += count;
                continue;
            }
            shortfalls.push(pb::Shortfall {
                service: name,
                priority: priority::of_service(service),
                desired_count: service.desired_count,
                missing_count: count,
                cause: if obstacle.image().is_some() { Cause::Image } else { Cause::Secret }.into(),
                detail: if is_visible { obstacle.detail.clone() } else { String::new() },
            });
        }
        shortfalls.sort_by_key(|shortfall| -shortfall.priority);
    }

    /// Returns why the task that a step starts would fail.
    pub(super) fn obstacle_of(&self, step: &Step) -> Option<(&'a Service, &'a Obstacle)> {
        if !matches!(step.action, Action::Start | Action::Move | Action::NewMachine) {
            return None;
        }
        let service = self.view.service(step.service.as_ref()?)?;
        let obstacle = service.obstacle()?;
        let has_image = self.view.tasks_of(&service.key).any(|task| {
            task.is_running()
                && task.deployment() == Some(obstacle.deployment)
                && Some(task.instance) == step.to
        });
        (obstacle.image().is_none() || !has_image).then_some((service, obstacle))
    }
}
