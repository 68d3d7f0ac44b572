//! Finds the task definitions that schedules and rules will run.

use berth_types::core::arn::resource_part;
use berth_types::core::id::{Family, TaskDefinitionKey};
use berth_types::ecs::task_definition::TaskDefinitionStatus;
use berth_types::events::outbox::Origin;
use berth_types::events::target::{Destination, Target};
use serde_json::Value;

use super::ImageUser;
use crate::state::State;

/// Lists each task definition with the schedule or rule that runs it. Disabled ones count, because they can be enabled
/// again. So do pending deliveries, which keep the target that they were created with.
pub(crate) fn definitions(region: &State) -> Vec<(&TaskDefinitionKey, ImageUser)> {
    let mut found = Vec::new();
    let mut add = |target: &Target, input: &str, user: &ImageUser| {
        found.extend(definition(target, input, region).map(|key| (key, user.clone())));
    };
    for schedule in region.schedules.schedules.values() {
        let input = schedule.spec.target.as_ref().map_or("", |it| it.input());
        add(&schedule.target, input, &ImageUser::Schedule(schedule.group.clone(), schedule.name.clone()));
    }
    for rule in region.events.rules.values() {
        let user = ImageUser::Rule(rule.key.clone());
        rule.targets.values().for_each(|it| add(&it.target, "", &user));
    }
    for (origin, queue) in region.events.outbox.queues() {
        let user = match origin {
            Origin::Rule { rule, .. } => ImageUser::Rule(rule.clone()),
            Origin::Schedule { group, name } => ImageUser::Schedule(group.clone(), name.clone()),
            Origin::Subscription(_) | Origin::Alarm { .. } => continue,
        };
        queue.pending.values().for_each(|delivery| add(&delivery.target, &delivery.event, &user));
    }
    found
}

/// Resolves a target's task definition. `apply` depends on the result, so this does not share the rules of validation,
/// which may change between versions.
fn definition<'a>(target: &Target, input: &str, region: &'a State) -> Option<&'a TaskDefinitionKey> {
    let request = if let Destination::Task { parameters, .. } = &target.destination {
        parameters.as_str()
    } else {
        matches!(&target.destination, Destination::Call { service, .. } if service == "ecs")
            .then_some(input)?
    };
    let request: Value = serde_json::from_str(request).ok()?;
    let reference = request.get("taskDefinition").or_else(|| request.get("TaskDefinition"))?.as_str()?;
    let name = resource_part("task-definition", reference).ok()?;
    let found = match name.split_once(':') {
        Some((family, revision)) => region.task_definition(&TaskDefinitionKey {
            family: Family::new(family),
            revision: revision.parse().ok()?,
        }),
        None => region.family(&Family::new(name)).rev().find(|it| it.status == TaskDefinitionStatus::Active),
    };
    found.map(|definition| &definition.key)
}
