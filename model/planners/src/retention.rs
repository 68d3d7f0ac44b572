//! Removes the revisions, secrets and builds that nothing needs any more.

use berth_state::command::Command;
use berth_state::retention::view;
use berth_state::state::State;
use berth_types::archive;
use berth_types::core::time::Timestamp;
use berth_types::ecr::limits::REMOVALS;
use berth_types::ecr::{self, Repository};
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::retention::{Reach, TAG};

use crate::Plan;

/// Deletes revisions, which the reaper then removes. Their secrets follow in a later plan.
pub fn plan(region: &State, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    plan.commands.extend(
        view::unused_revisions(region, Reach::Routine, now).chunks(COMMANDS_PER_PLAN).next().map(delete),
    );
    let secrets = view::unused_secrets(region, now);
    if !secrets.is_empty() {
        let seen = secrets.iter().take(COMMANDS_PER_PLAN).map(|it| (it.name.clone(), it.generation));
        plan.commands.push(Command::Archive(Box::new(archive::Command::Expire(seen.collect()))));
    }
    plan
}

pub fn builds(repository: &Repository, region: &State, reach: Reach) -> Option<ecr::Command> {
    let unused = view::unused_builds(repository, region, reach).into_iter().take(REMOVALS);
    let images = Vec::from_iter(unused.map(|digest| (digest.clone(), Vec::new())));
    (!images.is_empty()).then(|| ecr::Command::ExpireImages { repository: repository.name.clone(), images })
}

/// Returns the commands of `berth disk prune`. They also tag older repositories of builds, which keeps those bounded.
pub fn prune(region: &State, now: Timestamp) -> Vec<Command> {
    let mut commands = Vec::from_iter(
        view::unused_revisions(region, Reach::Prune, now).chunks(COMMANDS_PER_PLAN).map(delete),
    );
    for repository in region.ecr.repositories.values() {
        let Some(expire) = builds(repository, region, Reach::Prune) else { continue };
        commands.push(expire.into());
        if !repository.resource_tags.contains_key(TAG) {
            let setting =
                ecr::Setting::Tags { put: [(TAG.to_owned(), "true".to_owned())].into(), remove: Vec::new() };
            commands.push(ecr::Command::Configure { repository: repository.name.clone(), setting }.into());
        }
    }
    commands.into_iter().map(|command| region.addressed(command)).collect()
}

fn delete(revisions: &[&TaskDefinition]) -> Command {
    let keys = || revisions.iter().map(|it| it.key.clone());
    Command::Together(
        keys()
            .map(Command::DeregisterTaskDefinition)
            .chain([Command::DeleteTaskDefinitions(keys().collect())])
            .collect(),
    )
}
