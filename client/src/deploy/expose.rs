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
pub(super) async fn add(
    session: &Session,
    manifest: &mut Manifest,
    storage: &Storage,
) -> Result<(), Failure> {
    route_domains(manifest, storage).await;
    for service in manifest.services.iter().filter(|it| it.may_be_called && !it.is_one_shot && !it.is_one_off)
    {
        let own = manifest.definitions.iter_mut().find(|it| it.family == service.request.task_definition);
        let Some(definition) = own.filter(|it| it.network_mode() == ecs::NetworkMode::Awsvpc) else {
            continue;
        };
        let (before, without_port) = (storage.definitions.get(definition.family()), definition.clone());
        let Some(container) = definition.container_definitions.last_mut() else { continue };
        if !container.port_mappings.is_empty() || container.health_check.is_some() {
            continue;
        }
        let built = manifest.built_ports.get(container.image());
        let ports = match built {
            Some(ports) => ports.clone(),
            None => {
                image::ports::declared(container.image()).await.unwrap_or_else(|| kept(before, container))
            }
        };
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
async fn route_domains(manifest: &mut Manifest, storage: &Storage) {
    for request in manifest.services.iter_mut().filter(|it| it.guesses_port).map(|it| &mut it.request) {
        let own = manifest.definitions.iter_mut().find(|it| it.family == request.task_definition);
        let Some(container) = own.and_then(|it| it.container_definitions.last_mut()) else { continue };
        let before = storage.definitions.get(request.task_definition());
        // An application may serve on port 80 whatever its image declares. Only variables that name an address count,
        // because a password or a commit ID may contain 80 too.
        let is_address = |it: &&ecs::KeyValuePair| {
            ["PORT", "ADDR", "BIND", "LISTEN", "URLS"].iter().any(|part| it.name().contains(part))
        };
        let values = container.environment.iter().filter(is_address).filter_map(|it| it.value.as_ref());
        let mut settings = values.chain(&container.command).chain(&container.entry_point);
        let mut earlier =
            before.iter().flat_map(|it| &it.container_definitions).flat_map(|it| &it.port_mappings);
        if settings.any(|text| names_port(text, 80)) || earlier.any(|it| it.container_port() == 80) {
            continue;
        }
        let ports = match manifest.built_ports.get(container.image()) {
            Some(ports) => ports.clone(),
            None => {
                image::ports::declared(container.image()).await.unwrap_or_else(|| kept(before, container))
            }
        };
        if let ([port], [mapping, further @ ..], [connector, ..]) =
            (&ports[..], &mut container.port_mappings[..], &mut request.gateway_connectors[..])
            && *port != 80
            && further.iter().all(|it| it.container_port() != i32::from(*port))
        {
            (mapping.container_port, mapping.name) = (Some((*port).into()), Some(NAME.to_owned()));
            connector.port_name.clone_from(&mapping.name);
        }
    }
}

fn names_port(text: &str, port: u16) -> bool {
    text.split(|it: char| !it.is_ascii_digit()).any(|it| it.parse() == Ok(port))
}

/// Returns the port that an earlier apply read from any tag of the container's image.
fn kept(before: Option<&ecs::TaskDefinition>, container: &ecs::ContainerDefinition) -> Vec<u16> {
    let name = |it: &ecs::ContainerDefinition| {
        Some(it.image().rsplit('/').next()?.split([':', '@']).next()?.to_owned())
    };
    let same =
        before.into_iter().flat_map(|it| &it.container_definitions).filter(|it| name(it) == name(container));
    let mappings = same.flat_map(|it| &it.port_mappings).filter(|it| it.name() == NAME);
    mappings.filter_map(|it| it.container_port().try_into().ok()).collect()
}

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
