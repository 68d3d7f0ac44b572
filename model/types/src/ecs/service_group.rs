//! The label that puts services into a group, such as the members of a replicated database
//! (docs/design/stopping-tasks.md).

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;

use crate::ecs::attribute::is_name;

pub const LABEL: &str = "berth.service-group";

/// Returns the group that the containers of a task definition name.
pub fn named_by(definition: &pb::TaskDefinition) -> Result<Option<String>, String> {
    let mut names: BTreeSet<&String> =
        definition.container_definitions.iter().filter_map(|it| it.docker_labels.get(LABEL)).collect();
    if names.len() > 1 {
        return Err(format!("The containers of a task must not differ in the label {LABEL}."));
    }
    if !names.iter().all(|name| is_name(name)) {
        return Err(format!(
            "The label {LABEL} must have 1 to 128 letters, numbers, hyphens, underscores, slashes and periods."
        ));
    }
    Ok(names.pop_first().cloned())
}
