//! Derives the desired state of a rollback from what ran then. The result is planned and executed like any other release.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::admin::v1::{
    ProjectContent, ProjectExpressService, ProjectService, ReleaseOptions, SecretValue,
};
use berth_proto::ecs::v1 as ecs;

use crate::content::{merge, retain};
use crate::desired::{Desired, Requested as _, Revision};
use crate::{express, secret, service, stacks};

/// What a rollback does with each service.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// The services that return, each with what it ran.
    pub services: BTreeMap<String, Earlier>,
    /// The services that stay as they are. The project's other services are deleted.
    pub kept: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct Earlier {
    pub definition: Definition,
    /// The digest of each container's image, as far as it is known.
    pub images: BTreeMap<String, String>,
    /// `None` if it was not recorded, or if the service had no tasks.
    pub desired_count: Option<i32>,
    /// `None` if they were not recorded.
    pub domains: Option<BTreeSet<String>>,
}

#[derive(Clone, Debug)]
pub enum Definition {
    /// The ARN of the revision that ran.
    Registered(String),
    /// A copy of that revision, which can no longer be deployed itself.
    Copy(Box<ecs::RegisterTaskDefinitionRequest>),
}

/// Returns the content of a rollback. `earlier` has the project's settings of that time, and `current` stands in for the
/// services whose settings no release had recorded then.
pub fn content(mut earlier: ProjectContent, current: &ProjectContent, target: &Target) -> ProjectContent {
    if let Some(part) = earlier.express.take() {
        let definition = target.services.get(&part.name).and_then(Earlier::arn);
        return ProjectContent { express: Some(express::for_rollback(part, definition)), ..earlier };
    }
    if let Some(part) = earlier.stacks.take() {
        return ProjectContent { stacks: Some(stacks::for_rollback(part)), ..earlier };
    }
    merge(&mut earlier, current, &|service| target.services.contains_key(service.name()));
    retain(&mut earlier, &|service| target.services.contains_key(service.name()));
    let restored: BTreeSet<String> =
        earlier.services.iter().map(|service| service.name().to_owned()).collect();
    let unknown = target.services.keys().filter(|name| !restored.contains(*name));
    earlier.other_services = target.kept.iter().chain(unknown).cloned().collect();
    earlier
}

/// Returns the settings that the service of a `berth up` had just before it, which include any earlier `berth config set`.
pub fn before_express(failed: &ProjectContent) -> Option<ProjectContent> {
    let part = ProjectExpressService { settings: None, ..failed.express.clone()? };
    Some(ProjectContent { express: Some(part), ..Default::default() })
}

/// Makes the content that undoes the `failed` release leave alone the secrets and networks that it has not changed. `replaced`
/// has the values that its secrets had, which may have been set by hand. Without that record, those of the earlier files stay.
pub fn limit_to(content: &mut ProjectContent, failed: &ProjectContent, replaced: Option<Vec<SecretValue>>) {
    if let Some(replaced) = replaced {
        content.secrets.retain(|secret| secret::is_versioned(&secret.name));
        content.secrets.extend(replaced);
    }
    let is_joined = |group: &str| content.services.iter().any(|member| service::joins(member, group));
    let is_named = |group: &str| failed.networks.iter().any(|network| network.group == group);
    let networks = std::mem::take(&mut content.networks);
    content.networks = networks
        .into_iter()
        .filter(|network| is_named(&network.group) || is_joined(&network.group))
        .collect();
}

pub fn options(content: &ProjectContent) -> ReleaseOptions {
    // A deleted stack would take its logs with it, and may come from another workspace.
    ReleaseOptions { prune: content.stacks.is_none(), ..Default::default() }
}

/// Makes the desired state of a rollback name the revisions that ran, in place of the task definitions of its files.
pub fn pin(desired: &mut Desired, earlier: &BTreeMap<String, Earlier>) {
    desired.is_rollback = true;
    let mut copies = BTreeMap::new();
    for service in &mut desired.content.services {
        let Some(then) = earlier.get(service.name()) else { continue };
        restore_settings(service, then);
        if let Definition::Copy(copy) = &then.definition {
            service.request.get_or_insert_default().task_definition.clone_from(&copy.family);
            copies.insert(copy.family(), with_digests(copy, &then.images));
        }
    }
    desired.content.task_definitions.retain(|definition| !copies.contains_key(definition.family()));
    desired.content.task_definitions.extend(copies.into_values());
    for (name, then) in earlier {
        if let Some(arn) = then.arn() {
            let revision = Revision { task_definition: arn.to_owned(), images: then.images.clone() };
            desired.revisions.insert(name.clone(), revision);
        }
    }
}

impl Earlier {
    fn arn(&self) -> Option<&str> {
        match &self.definition {
            Definition::Registered(arn) => Some(arn),
            Definition::Copy(_) => None,
        }
    }
}

fn restore_settings(service: &mut ProjectService, then: &Earlier) {
    if let Some(domains) = &then.domains {
        service.domains.retain(|name| domains.contains(name));
        service.redirects.retain(|name, _| domains.contains(name));
    }
    let has_fixed_count = service.scaling.is_none() && !service.one_shot;
    if let Some(request) =
        service.request.as_mut().filter(|request| has_fixed_count && request.desired_count.is_some())
    {
        request.desired_count = then.desired_count.or(request.desired_count);
    }
}

fn with_digests(
    definition: &ecs::RegisterTaskDefinitionRequest,
    digests: &BTreeMap<String, String>,
) -> ecs::RegisterTaskDefinitionRequest {
    let mut pinned = definition.clone();
    for container in
        pinned.container_definitions.iter_mut().filter(|container| !container.image().contains('@'))
    {
        if let Some(digest) = digests.get(container.name()) {
            container.image = Some(format!("{}@{digest}", container.image()));
        }
    }
    pinned
}
