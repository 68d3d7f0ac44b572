//! `berth image copy`: saves an image that only its hosts still have, and makes its services independent of its registry.

use std::collections::BTreeMap;
use std::io::Write as _;

use berth_client::service_tasks;
use berth_proto::admin::v1::{ConfigurationChanges, ConfigureServiceRequest};
use berth_proto::agent::v1::ExportImage;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::convention::pinned_image;
use berth_proto::ecs::v1 as ecs;
use clap::Args;

use crate::api;
use crate::cmd::deployment::config::Rollout;
use crate::context::{Context, Session};
use crate::exec_stream::ContainerArgs;
use crate::failure::{Failure, OrUsage as _};
use crate::image::{self, Mode, Repository, Source, name};

#[derive(Debug, Args)]
#[command(after_help = "\
Use it when `berth status` reports that a registry has dropped an image, or denies it. The tasks of its services are
replaced, as in any deployment. See docs/deploy/images.md#checks-of-running-services.

Examples:
  berth image copy ghcr.io/shop/web:1")]
pub(crate) struct CopyImage {
    /// The image, as the task definition or `berth status` names it
    #[arg(value_name = "IMAGE[:TAG|@DIGEST]")]
    image: String,
    #[command(flatten)]
    rollout: Rollout,
}

/// A running container with the image, for each service and container name.
type Users<'a> = BTreeMap<(String, &'a str), (&'a ecs::Task, &'a ecs::Container)>;

// === impl CopyImage ===

impl CopyImage {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let session = context.connect()?;
        let tasks = service_tasks::matching(&session, ecs::ListTasksRequest::default(), false).await?;
        let users = Box::pin(self.users(context, &session, &tasks)).await?;
        if users.is_empty() {
            return Err(Failure::rejected(format!(
                "no service of the cluster runs the image {}",
                self.image
            ))
            .hint("if a Docker elsewhere has it, run `berth image push` there"));
        }
        // One tag can stand for another image in each service.
        let mut copies: BTreeMap<&str, String> = BTreeMap::new();
        let mut deployed = BTreeMap::new();
        for ((service, name), (task, container)) in users {
            if !copies.contains_key(container.image_digest()) {
                copies.insert(
                    container.image_digest(),
                    Box::pin(copy(context, &session, task, container)).await?,
                );
            }
            let image = copies[container.image_digest()].clone();
            context.output.note(&format!("Deploying {service} with {image}."));
            let request = ConfigureServiceRequest {
                cluster: session.cluster.clone(),
                service: service.clone(),
                container: name.to_owned(),
                changes: Some(ConfigurationChanges { image, ..Default::default() }),
                ..Default::default()
            };
            let response = Box::pin(session.client.call(request)).await?;
            response.notes.iter().for_each(|note| context.output.note(note));
            deployed.insert(service, response.service.unwrap_or_default());
        }
        for service in deployed.values() {
            Box::pin(self.rollout.wait(context, &session, service)).await?;
        }
        let uris = Vec::from_iter(copies.into_values());
        context.output.document(&serde_json::json!({"imageUris": uris}), || uris.clone(), || uris.join("\n"))
    }

    /// Leaves out a service that is moving to another task definition, whose new image the copy must not replace.
    async fn users<'a>(
        &self,
        context: &Context,
        session: &Session,
        tasks: &'a [ecs::Task],
    ) -> Result<Users<'a>, Failure> {
        let mut users = Users::new();
        // The newest task of a service comes last, and so stays.
        for task in tasks.iter().filter(|task| task.last_status() == "RUNNING") {
            let Some(service) = task.group().strip_prefix("service:") else { continue };
            for container in task.containers.iter().filter(|container| self.is_image_of(container)) {
                users.insert((service.to_owned(), container.name()), (task, container));
            }
        }
        let mut names = Vec::from_iter(users.keys().map(|(service, _)| service.clone()));
        names.dedup();
        for service in api::services(session, &names).await?.services {
            users.retain(|(name, _), (task, _)| {
                let is_outdated =
                    name == service.service_name() && task.task_definition_arn() != service.task_definition();
                if is_outdated {
                    context.output.note(&format!(
                        "{name} is left out, because it is deploying another task definition."
                    ));
                }
                !is_outdated
            });
        }
        Ok(users)
    }

    fn is_image_of(&self, container: &ecs::Container) -> bool {
        container.image() == self.image
            || pinned_image(container.image(), container.image_digest()) == self.image
    }
}

/// Reads a container's image from its host, pushes it, and returns its URI.
async fn copy(
    context: &Context,
    session: &Session,
    task: &ecs::Task,
    container: &ecs::Container,
) -> Result<String, Failure> {
    context.output.note(&format!("Reading {} from its host.", container.image()));
    let selection =
        ContainerArgs { container: Some(container.name().to_owned()), force: !task.enable_execute_command() };
    let (_input, mut outputs) =
        selection.open(session, task.task_arn().to_owned(), Target::ExportImage(ExportImage {})).await?;
    let writing = || format!("writing a file in {}", std::env::temp_dir().display());
    let mut archive = tempfile::NamedTempFile::new().or_usage(writing)?;
    loop {
        let output = outputs.next().await?;
        archive.write_all(&output.bytes).or_usage(writing)?;
        if output.exit_code.is_some() {
            break;
        }
    }
    let sources = Source::of_file(archive.path())?;
    let repository = Repository::open(session, &repository_name(&session.cluster, container.image())).await?;
    Ok(image::push(context, repository, &sources, None, Mode::Push).await?.image_uri)
}

/// Returns `CLUSTER/copy-of-NAME`, where NAME is the last part of the image's repository.
fn repository_name(cluster: &str, image: &str) -> String {
    let without_digest = image.split('@').next().unwrap_or_default();
    let last = without_digest.rsplit('/').next().unwrap_or_default();
    name::of_service(cluster, &format!("copy-of-{}", last.split(':').next().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_copy_is_named_after_the_repository() {
        for image in ["web", "web:1", "r.test:5000/shop/web:1@sha256:00", "ghcr.io/shop/web@sha256:00"] {
            assert_eq!(super::repository_name("default", image), "default/copy-of-web");
        }
    }
}
