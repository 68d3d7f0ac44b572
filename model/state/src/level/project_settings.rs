//! Finds commands with a CPU limit, shared volumes or a maintenance page. An older controller would drop or misread them.

use berth_types::ecs::gateway;
use berth_types::ecs::task_definition::has_cpu_limit;

use crate::command::Command;

#[expect(clippy::wildcard_enum_match_arm, reason = "no other command has these settings")]
pub(super) fn are_in(command: &Command) -> bool {
    match command {
        Command::CreateService(service) => service.settings.shares_volumes,
        Command::UpdateService(update) => {
            update.settings.as_ref().is_some_and(|settings| settings.shares_volumes)
        }
        Command::RegisterTaskDefinition(new) => {
            new.definition.container_definitions.iter().any(has_cpu_limit)
        }
        Command::Gateway(change) => matches!(change, gateway::Command::PutMaintenance(..)),
        _ => false,
    }
}
