//! Frees the archives that nothing needs. The old revisions that name one are deregistered first, so that no task can
//! start without its files.

use std::collections::BTreeMap;

use super::limits::RETENTION;
use super::{named_by, view};
use crate::command::Command;
use crate::core::time::Timestamp;
use crate::ecs::limits::COMMANDS_PER_PLAN;
use crate::ecs::task_definition::TaskDefinitionStatus;
use crate::plan::Plan;
use crate::state::State;

/// Plans the next step in freeing a region's unused archives.
pub fn plan(region: &State, now: Timestamp) -> Plan {
    let old = region.secrets().filter(|it| it.archive.is_some() && it.changed_at.plus(RETENTION) <= now);
    let mut unused: BTreeMap<&str, _> = old.map(|it| (it.name.as_str(), it.generation)).collect();
    if unused.is_empty() {
        return Plan::default();
    }
    let needed = view::needed_definitions(region);
    let kept = region
        .task_definitions()
        .filter(|it| needed.contains(&it.key) || it.registered_at.plus(RETENTION) > now);
    for archive in kept.flat_map(|it| named_by(&it.definition)) {
        unused.remove(archive.secret_id());
    }
    let outdated = region.task_definitions().filter(|it| {
        it.status == TaskDefinitionStatus::Active
            && named_by(&it.definition).any(|archive| unused.contains_key(archive.secret_id()))
    });
    let mut commands: Vec<Command> = outdated
        .take(COMMANDS_PER_PLAN)
        .map(|it| Command::DeregisterTaskDefinition(it.key.clone()))
        .collect();
    if commands.is_empty() && !unused.is_empty() {
        let secrets = unused.into_iter().take(COMMANDS_PER_PLAN).map(|(name, seen)| (name.to_owned(), seen));
        commands.push(Command::Archive(Box::new(super::Command::Expire(secrets.collect()))));
    }
    Plan { commands, ..Plan::default() }
}
