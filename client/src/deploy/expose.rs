//! Treats an image's only `EXPOSE` like the key `expose`, so that a new task gets no connections before it listens.

use berth_proto::ecs::v1 as ecs;

use super::manifest::Manifest;
use super::storage::Storage;
use super::{cpu_limit, deployed};
use crate::context::Session;
use crate::failure::Failure;
use crate::image;

/// The name of such a port mapping for an image that is not built. The next apply may be unable to read the image.
const NAME: &str = "image-port";

/// Adds the ports to task definitions that are otherwise complete.
pub(super) async fn add(session: &Session, desired: &mut Manifest, storage: &Storage) -> Result<(), Failure> {
    route_domains(desired, storage).await;
    for service in &desired.services {
        if !service.may_be_called || service.is_one_shot || service.is_one_off {
            continue;
        }
        let family = &service.request.task_definition;
        let Some(definition) = desired.definitions.iter_mut().find(|definition| definition.family == *family)
        else {
            continue;
        };
        if definition.network_mode() != ecs::NetworkMode::Awsvpc {
            continue;
        }

        let before = storage.definitions.get(definition.family());
        let without_port = definition.clone();
        let Some(container) = definition.container_definitions.last_mut() else { continue };
        if !container.port_mappings.is_empty() || container.health_check.is_some() {
            continue;
        }

        let built = desired.built_ports.get(container.image());
        let ports = image_ports(built, before, container).await;
        let Some(port) = awaited(container, &ports) else { continue };

        // Learning the port is no reason to restart a service. It is added with the next change.
        if let Some(before) = before {
            let running = deployed::definition(session, before.task_definition_arn()).await?;
            let mut forms = cpu_limit::as_reservation(&without_port).into_iter().chain([without_port]);
            if forms.any(|form| deployed::is_revision_of(&form, &running)) {
                continue;
            }
        }

        container.port_mappings.push(ecs::PortMapping {
            container_port: Some(port.into()),
            name: Some(if built.is_some() { format!("port-{port}") } else { NAME.to_owned() }),
            ..Default::default()
        });
    }
    Ok(())
}

/// Sends the requests of domains to the image's only port instead of to port 80, if the file names none.
async fn route_domains(desired: &mut Manifest, storage: &Storage) {
    for service in desired.services.iter_mut().filter(|service| service.guesses_port) {
        let request = &mut service.request;
        let Some(definition) =
            desired.definitions.iter_mut().find(|definition| definition.family == request.task_definition)
        else {
            continue;
        };
        let Some(container) = definition.container_definitions.last_mut() else { continue };
        let before = storage.definitions.get(request.task_definition());
        if may_serve_port_80(container, before) {
            continue;
        }

        let ports = image_ports(desired.built_ports.get(container.image()), before, container).await;
        if let [port] = ports[..]
            && port != 80
            && let [mapping, further @ ..] = &mut container.port_mappings[..]
            && let [connector, ..] = &mut request.gateway_connectors[..]
            && further.iter().all(|other| other.container_port() != i32::from(port))
        {
            mapping.container_port = Some(port.into());
            mapping.name = Some(NAME.to_owned());
            connector.port_name.clone_from(&mapping.name);
        }
    }
}

/// An application may serve on port 80 whatever its image declares, if its settings name that port or it has had it before.
fn may_serve_port_80(container: &ecs::ContainerDefinition, before: Option<&ecs::TaskDefinition>) -> bool {
    // Only variables that name an address count, because a password or a commit ID may contain 80 too.
    let is_address = |variable: &&ecs::KeyValuePair| {
        ["PORT", "ADDR", "BIND", "LISTEN", "URLS"].iter().any(|part| variable.name().contains(part))
    };
    let addresses =
        container.environment.iter().filter(is_address).filter_map(|variable| variable.value.as_ref());
    let mut settings = addresses.chain(&container.command).chain(&container.entry_point);

    let earlier_containers = before.iter().flat_map(|definition| &definition.container_definitions);
    let mut earlier_mappings = earlier_containers.flat_map(|earlier| &earlier.port_mappings);
    settings.any(|text| names_port(text, 80))
        || earlier_mappings.any(|mapping| mapping.container_port() == 80)
}

/// Returns the ports that a container's image declares. `built` has them if this apply has built the image.
async fn image_ports(
    built: Option<&Vec<u16>>,
    before: Option<&ecs::TaskDefinition>,
    container: &ecs::ContainerDefinition,
) -> Vec<u16> {
    match built {
        Some(ports) => ports.clone(),
        None => image::ports::declared(container.image()).await.unwrap_or_else(|| kept(before, container)),
    }
}

fn names_port(text: &str, port: u16) -> bool {
    text.split(|letter: char| !letter.is_ascii_digit()).any(|number| number.parse() == Ok(port))
}

/// Returns the port that an earlier apply read from any tag of the container's image.
fn kept(before: Option<&ecs::TaskDefinition>, container: &ecs::ContainerDefinition) -> Vec<u16> {
    let Some(before) = before else { return Vec::new() };
    before
        .container_definitions
        .iter()
        .filter(|earlier| image_name(earlier) == image_name(container))
        .flat_map(|earlier| &earlier.port_mappings)
        .filter(|mapping| mapping.name() == NAME)
        .filter_map(|mapping| mapping.container_port().try_into().ok())
        .collect()
}

/// Returns the name of a container's image without its registry, folders, tag and digest.
fn image_name(container: &ecs::ContainerDefinition) -> Option<&str> {
    container.image().rsplit('/').next()?.split([':', '@']).next()
}

/// Returns the image's only port, if the container can be expected to listen on it.
fn awaited(container: &ecs::ContainerDefinition, ports: &[u16]) -> Option<u16> {
    let [port] = ports else { return None };
    // A worker often runs the server's image with another command, and never listens.
    let words = [&container.entry_point[..], &container.command[..]].concat().join(" ");
    (words.is_empty() || names_port(&words, *port)).then_some(*port)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::json::from_value;

    #[test]
    fn the_only_exposed_port_is_awaited_unless_another_command_runs() {
        for (command, ports, expected) in [
            ("", &[80_u16][..], Some(80)),
            ("serve -b :80", &[80], Some(80)),
            ("work 8080", &[80], None),
            ("", &[80, 81], None),
        ] {
            let words: Vec<&str> = command.split_whitespace().collect();
            let container: ecs::ContainerDefinition = from_value(&json!({"command": words})).unwrap();
            assert_eq!(awaited(&container, ports), expected, "{command}");
        }
    }

    #[test]
    fn an_unreadable_image_keeps_the_port_of_its_earlier_tag() {
        let mappings = json!([{"name": NAME, "containerPort": 80}, {"name": "port-9", "containerPort": 9}]);
        let earlier = from_value(&json!({"image": "r:5000/app:1", "portMappings": mappings})).unwrap();
        let before = ecs::TaskDefinition { container_definitions: vec![earlier], ..Default::default() };
        for (image, expected) in [("r:5000/app:2", &[80_u16][..]), ("r:5000/other:1", &[])] {
            let container: ecs::ContainerDefinition = from_value(&json!({"image": image})).unwrap();
            assert_eq!(kept(Some(&before), &container), expected);
        }
    }
}
