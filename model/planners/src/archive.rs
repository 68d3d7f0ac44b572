//! Frees the archives that nothing needs. The old revisions that name one are deregistered first, so that no task can
//! start without its files.

use std::collections::BTreeMap;

use berth_state::archive::view;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::archive::limits::RETENTION;
use berth_types::archive::named_by;
use berth_types::core::time::Timestamp;
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::task_definition::TaskDefinitionStatus;

use crate::Plan;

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
        commands.push(Command::Archive(Box::new(berth_types::archive::Command::Expire(secrets.collect()))));
    }
    Plan { commands, ..Plan::default() }
}
