//! Merges a task's overrides into the containers of its task definition.

use berth_proto::ecs::v1 as ecs;

/// Returns the containers with their overrides applied. An override for an unknown container is ignored, because the
/// controller has already rejected such requests.
pub(super) fn merge(
    containers: &[ecs::ContainerDefinition],
    overrides: Option<&ecs::TaskOverride>,
) -> Vec<ecs::ContainerDefinition> {
    let mut containers = containers.to_vec();
    for change in overrides.into_iter().flat_map(|overrides| &overrides.container_overrides) {
        if let Some(container) = containers.iter_mut().find(|container| container.name == change.name) {
            merge_one(container, change);
        }
    }
    containers
}

fn merge_one(container: &mut ecs::ContainerDefinition, change: &ecs::ContainerOverride) {
    if !change.command.is_empty() {
        container.command.clone_from(&change.command);
    }
    for pair in &change.environment {
        // Remove every earlier entry for this variable: a definition can list it several times, and the process sees
        // the last value.
        container.environment.retain(|known| known.name != pair.name);
        container.environment.push(pair.clone());
    }
    container.cpu = change.cpu.or(container.cpu);
    container.memory = change.memory.or(container.memory);
    container.memory_reservation = change.memory_reservation.or(container.memory_reservation);
    if !change.resource_requirements.is_empty() {
        container.resource_requirements.clone_from(&change.resource_requirements);
    }
    if !change.environment_files.is_empty() {
        container.environment_files.clone_from(&change.environment_files);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(name: &str, value: &str) -> ecs::KeyValuePair {
        ecs::KeyValuePair { name: Some(name.to_owned()), value: Some(value.to_owned()) }
    }

    #[test]
    fn environment_is_merged_by_name_and_the_rest_replaced() {
        let container = ecs::ContainerDefinition {
            name: Some("app".to_owned()),
            command: vec!["a".to_owned()],
            environment: vec![pair("B", "0"), pair("A", "1"), pair("B", "2")],
            memory: Some(64),
            ..Default::default()
        };
        let change = ecs::ContainerOverride {
            name: Some("app".to_owned()),
            command: vec!["b".to_owned()],
            environment: vec![pair("B", "3"), pair("C", "4")],
            ..Default::default()
        };
        let unknown = ecs::ContainerOverride { name: Some("nobody".to_owned()), ..Default::default() };
        let overrides =
            ecs::TaskOverride { container_overrides: vec![change, unknown], ..Default::default() };
        let merged = merge(&[container], Some(&overrides));
        assert_eq!(merged[0].command, ["b"]);
        assert_eq!(merged[0].environment, [pair("A", "1"), pair("B", "3"), pair("C", "4")]);
        assert_eq!(merged[0].memory, Some(64));
    }
}
