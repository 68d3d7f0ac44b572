//! Builds the images of a Compose project and puts their digests into its task definitions.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as ecs;

use super::change::{Kind, Resource, Step};
use super::manifest::{ImageBuild, Manifest};
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::image::{self, Architecture, Mode};

/// Checks for missing files in every image build, before the first build starts.
pub fn check(desired: &Manifest) -> Result<(), Failure> {
    for image in &desired.builds {
        image.build.check().map_err(|problem| with_context(image, Failure::usage(problem)))?;
    }
    Ok(())
}

/// Builds the project's images, and returns a plan step for each. Nothing is deployed unless every build succeeds.
pub async fn run(
    context: &Context,
    session: &Session,
    desired: &mut Manifest,
    mode: Mode,
) -> Result<Vec<Step>, Failure> {
    let mut images = BTreeMap::new();
    for (index, wanted) in desired.builds.iter().enumerate() {
        if images.contains_key(&index) {
            continue;
        }
        let sharing = desired.builds.iter().enumerate().filter(|(_, other)| other.build == wanted.build);
        let (indexes, services): (Vec<usize>, Vec<&str>) =
            sharing.map(|(index, other)| (index, other.service.as_str())).unzip();
        let built = Box::pin(image::build_shared(context, session, &services, &wanted.build, mode)).await;
        images.extend(indexes.into_iter().zip(built.map_err(|failure| with_context(wanted, failure))?));
    }

    let mut steps = Vec::new();
    for (wanted, built) in desired.builds.iter().zip(images.into_values()) {
        for definition in &mut desired.definitions {
            if wanted.families.iter().any(|family| family == definition.family()) {
                set_image(definition, &built.pushed.image_uri, built.architecture);
            }
        }
        desired.built_ports.insert(built.pushed.image_uri.clone(), built.ports);
        desired.built_volumes.insert(built.pushed.image_uri, built.volumes);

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

fn with_context(image: &ImageBuild, failure: Failure) -> Failure {
    let other_way = image.has_image.then(|| "`--no-build` deploys the service's `image` instead".to_owned());
    Failure {
        message: format!("{}: {}", image.service, failure.message),
        hint: failure.hint.or(other_way),
        ..failure
    }
}
