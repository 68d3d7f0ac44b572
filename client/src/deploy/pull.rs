//! Finds the services whose image tag has moved since their deployment pinned its digest.

use std::collections::BTreeMap;

use berth_proto::convention::primary;
use berth_proto::ecs::v1 as ecs;

use super::compose::load::{Project, text};
use super::compose::{entries, follows_tag, service_name};
use super::deployed::{self, new_tag, tag};
use super::manifest::Manifest;
use super::notes::Note;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::image;

/// The tag that names a deployment for which `berth compose pull` found a newer image. The next deployment voids it.
const OUTDATED: &str = "berth:outdated-deployment";

/// The services that use one image.
#[derive(Default)]
pub struct Users<'a> {
    platform: Option<&'a str>,
    /// Those that are deployed, each with the digest that it has pinned. A very short task pins none.
    deployed: Vec<(ecs::Service, Option<String>)>,
}

/// Returns the keys of the services whose image the project does not build.
pub fn pulled_services(project: &Project) -> Vec<String> {
    let all = || entries(&project.model["services"]);
    let pulled = all().filter(|(_, service)| {
        let is_built =
            all().any(|(_, other)| other["image"] == service["image"] && !other["build"].is_null());
        service["image"].is_string() && (!is_built || follows_tag(text(&service["pull_policy"])))
    });
    pulled.map(|(key, _)| key.to_owned()).collect()
}

/// Makes the next apply deploy a service again.
pub async fn mark(session: &Session, service: &ecs::Service) -> Result<(), Failure> {
    let tags = vec![new_tag(OUTDATED, primary(service).map_or("", ecs::Deployment::id))];
    let request = ecs::TagResourceRequest { resource_arn: service.service_arn.clone(), tags };
    session.client.call(request).await.map(drop)
}

pub fn is_marked(service: &ecs::Service) -> bool {
    primary(service).is_some_and(|deployment| tag(&service.tags, OUTDATED) == Some(deployment.id()))
}

/// Forces a deployment of the services whose `pull_policy` follows a tag that has moved.
pub(super) async fn force_outdated(
    context: &Context,
    session: &Session,
    project: &Project,
    desired: &mut Manifest,
) -> Result<(), Failure> {
    let mut keys = pulled_services(project);
    keys.retain(|key| {
        follows_tag(text(&project.model["services"][key]["pull_policy"]))
            && !desired.inactive.contains(&service_name(&desired.name, key))
    });

    for (image, users) in by_image(session, project, &desired.name, &keys).await? {
        if users.deployed.is_empty() {
            continue;
        }
        match users.outdated(context, session, image).await {
            Ok(outdated) => {
                for wanted in &mut desired.services {
wanted.is_forced |= outdated.iter().any(|service| service.service_name == wanted.request.service_name);
                }
            }
            // The hosts may reach a registry that this machine cannot.
            Err(failure) => desired.notes.push(Note::general(format!(
                "Cannot tell whether {image} has changed; `--force-recreate` makes the hosts pull it. {failure}"
            ))),
        }
    }
    Ok(())
}

/// Groups Compose services by their image, unless that is named by digest.
pub async fn by_image<'a>(
    session: &Session,
    project: &'a Project,
    prefix: &str,
    keys: &[String],
) -> Result<BTreeMap<&'a str, Users<'a>>, Failure> {
    let mut all: BTreeMap<&str, Users<'_>> = BTreeMap::new();
    for key in keys {
        let given = &project.model["services"][key];
        let Some(image) = given["image"].as_str().filter(|image| !image.contains('@')) else { continue };
        let users = all.entry(image).or_default();
        users.platform = given["platform"].as_str().or(users.platform);

        let known = deployed::service(session, &service_name(prefix, key)).await?;
        let Some(known) = known.filter(|service| service.status() == "ACTIVE") else { continue };
        let Some(arn) =
            known.current_service_revisions.first().and_then(|service_revision| service_revision.arn.clone())
        else {
            continue;
        };

        let request = ecs::DescribeServiceRevisionsRequest { service_revision_arns: vec![arn] };
        let service_revisions = session.client.call(request).await?.service_revisions;
        let mut images =
            service_revisions.into_iter().flat_map(|service_revision| service_revision.container_images);
        let pinned = images.find_map(|image| image.image_digest);
        users.deployed.push((known, pinned));
    }
    Ok(all)
}

// === impl Users ===

impl Users<'_> {
    /// Returns the services that do not run what the tag names now. One without a digest goes with the others, as a
    /// migration goes with its application.
    pub async fn outdated(
        mut self,
        context: &Context,
        session: &Session,
        image: &str,
    ) -> Result<Vec<ecs::Service>, Failure> {
        context.reporter.note(&format!("Pulling {image}."));
        let current = Box::pin(image::digest::current(session, image, self.platform)).await?;
        if !self.deployed.is_empty() && self.deployed.iter().all(|(_, pinned)| pinned.is_none()) {
            context.reporter.note(&format!(
                "The deployed digest of {image} is unknown; `--force-recreate` makes the hosts pull it."
            ));
        }

        self.deployed.retain(|(_, pinned)| pinned.as_ref().is_none_or(|digest| !current.contains(digest)));
        let has_moved = self.deployed.iter().any(|(_, pinned)| pinned.is_some());
        if !has_moved {
            return Ok(Vec::new());
        }
        Ok(self.deployed.into_iter().map(|(service, _)| service).collect())
    }
}
