//! Builds the images of a Compose project and puts their digests into its task definitions.

use berth_proto::ecs::v1 as ecs;

use super::change::{Kind, Resource, Step};
use super::manifest::{ImageBuild, Manifest};
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::image::{self, Architecture, Mode};

/// Checks for missing files in every image build, before the first build starts.
pub(super) fn check(manifest: &Manifest) -> Result<(), Failure> {
    manifest
        .builds
        .iter()
        .try_for_each(|one| one.build.check().map_err(|problem| with_context(one, Failure::usage(problem))))
}

/// Builds the project's images, and returns a plan step for each. Nothing is deployed unless every build succeeds.
pub(super) async fn run(
    context: &Context,
    session: &Session,
    manifest: &mut Manifest,
    mode: Mode,
) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    for one in &manifest.builds {
        let built = image::build(context, session, &one.service, &one.build, mode).await;
        let built = built.map_err(|failure| with_context(one, failure))?;
        let uses = |definition: &&mut ecs::RegisterTaskDefinitionRequest| {
            one.families.iter().any(|family| family == definition.family())
        };
        for definition in manifest.definitions.iter_mut().filter(uses) {
            set_image(definition, &built.pushed.image_uri, built.architecture);
            if manifest.services.iter().any(|it| {
                it.request.task_definition == definition.family && it.is_depended_on && !it.is_one_shot
            }) {
                expose(definition, &built.ports);
            }
        }
        manifest.built_volumes.insert(built.pushed.image_uri, built.volumes);
        let kind = if built.pushed.is_new { Kind::New } else { Kind::Unchanged };
        steps.push(Step { kind, resource: Resource::Image, name: built.pushed.repository_name });
    }
    Ok(steps)
}

fn set_image(
    definition: &mut ecs::RegisterTaskDefinitionRequest,
    uri: &str,
    architecture: Option<Architecture>,
) {
    for container in &mut definition.container_definitions {
        container.image = Some(uri.to_owned());
        // Drop the pull policy: `pull_policy: never` means "use the built image", but hosts must pull that image from
        // the registry.
        if let Some(options) = &mut container.docker_options {
            options.pull_policy = None;
        }
        container.docker_options.take_if(|options| *options == ecs::DockerOptions::default());
    }
    if let Some(architecture) = architecture {
        definition.runtime_platform.get_or_insert_default().set_cpu_architecture(match architecture {
            Architecture::Amd64 => ecs::CpuArchitecture::X8664,
            Architecture::Arm64 => ecs::CpuArchitecture::Arm64,
        });
    }
}

/// Treats an image's only `EXPOSE` like the key `expose`, so that a new task gets no connections before it listens.
fn expose(definition: &mut ecs::RegisterTaskDefinitionRequest, ports: &[u16]) {
    let has_own_address = definition.network_mode() == ecs::NetworkMode::Awsvpc;
    let ([port], Some(container)) = (ports, definition.container_definitions.last_mut()) else { return };
    // A worker often runs the server's image with another command, and never listens.
    let words = [&container.entry_point[..], &container.command[..]].concat().join(" ");
    let listens =
        words.is_empty() || words.split(|it: char| !it.is_ascii_digit()).any(|it| it.parse() == Ok(*port));
    if has_own_address && listens && container.port_mappings.is_empty() && container.health_check.is_none() {
        container.port_mappings.push(ecs::PortMapping {
            container_port: Some((*port).into()),
            name: Some(format!("port-{port}")),
            ..Default::default()
        });
    }
}

fn with_context(one: &ImageBuild, failure: Failure) -> Failure {
    let other_way = one.has_image.then(|| "`--no-build` deploys the service's `image` instead".to_owned());
    Failure {
        message: format!("{}: {}", one.service, failure.message),
        hint: failure.hint.or(other_way),
        ..failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_exposed_port_is_awaited_unless_another_command_runs() {
        for (command, ports, expected) in
            [("", &[80_u16][..], 1), ("serve -b :80", &[80], 1), ("work 8080", &[80], 0), ("", &[80, 81], 0)]
        {
            let words: Vec<&str> = command.split_whitespace().collect();
            let given =
                serde_json::json!({"networkMode": "awsvpc", "containerDefinitions": [{"command": words}]});
            let mut definition: ecs::RegisterTaskDefinitionRequest = crate::json::from_value(&given).unwrap();
            expose(&mut definition, ports);
            assert_eq!(definition.container_definitions[0].port_mappings.len(), expected, "{command}");
        }
    }
}
