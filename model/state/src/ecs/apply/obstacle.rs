//! Records what would keep the next task of a service from starting.

use berth_types::core::id::ServiceKey;
use berth_types::ecs::service::obstacle::Obstacle;

use crate::apply::{APPLIED, Context};
use crate::command::Reply;

/// Announces no change of the service, because no planner and no API response of ECS depends on an obstacle.
pub(crate) fn set(context: &mut Context<'_>, obstacles: &[(ServiceKey, Option<Obstacle>)]) -> Reply {
    for (key, obstacle) in obstacles {
        if let Ok(service) = context.service_mut(key) {
            service.records.obstacle = obstacle.clone().map(Box::new);
        }
    }
    APPLIED
}
