//! Pure functions on the content of releases: its limits, what a release keeps, and how a rollback restores it.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::Failure;
use berth_client::deploy::{manifest, storage};
use berth_proto::admin::v1::{
    DeployProjectRequest, ProjectContent, ProjectService, ReleaseOptions, ReleaseService, ServiceGoal,
};
use berth_proto::ecs::v1 as ecs;

use crate::desired::{Desired, Requested as _};
use crate::{express, stacks};

/// What a rollback needs to know of a service, beside the content.
#[derive(Clone, Debug, Default)]
pub struct Past {
    /// The ARN of the task definition that the earlier release gave it.
    pub task_definition: Option<String>,
    /// The earlier digest of each container whose image has the same tag now, but another digest.
    pub moved_images: BTreeMap<String, String>,
    /// Whether it has run to its end, which shows that it is a job.
    pub has_completed: bool,
}

/// Reads a request, which may have up to `limit` services, and four times as many of the other resources.
pub fn read(request: DeployProjectRequest, limit: usize) -> Result<Desired, Failure> {
    let (mut name, options) = (request.project, request.options.unwrap_or_default());
    let content = match (request.content, request.manifest.as_str()) {
        (Some(content), "") => content,
        (Some(_), _) | (None, "") => return Err(Failure::usage("give either a manifest or content")),
        (None, text) => {
            // The errors of a parser can quote a secret, and the audit trail records errors.
            let hide = |problem: &str| Failure::usage(without_quotes(problem));
            let document =
                berth_client::input::parse_document(text).map_err(|it| hide(&format!("manifest: {it}")))?;
            if name.is_empty() {
                name = document["name"].as_str().map(manifest::plain_name).unwrap_or_default();
            }
            manifest::read(&document, &name, "manifest").map_err(|it| hide(&it.message))?.content()
        }
    };
    let desired = Desired { name, content, options };
    check(&desired, limit).map(|()| desired).map_err(Failure::usage)
}

/// Returns the services of a release, each with what it must reach.
pub fn services(desired: &Desired) -> Vec<ReleaseService> {
    match &desired.content.express {
        Some(part) => vec![ReleaseService {
            name: express::service(part),
            goal: ServiceGoal::Stable.into(),
            ..Default::default()
        }],
        None => desired.goals(),
    }
}

pub fn stacks(content: &ProjectContent) -> Vec<String> {
    content.stacks.as_ref().map(stacks::names).unwrap_or_default()
}

/// Returns the content that a release keeps. The `untouched` services come from the release before it, so that a rollback
/// brings back the whole project.
pub fn whole(desired: &Desired, before: &ProjectContent, untouched: &[String]) -> ProjectContent {
    let mut whole = desired.content.clone();
    retain(&mut whole, &|it| !desired.is_one_off(it));
    let mut carried = before.clone();
    retain(&mut carried, &|it| untouched.iter().any(|name| name == it.name()));
    if !carried.services.is_empty() {
        let text = format!("{:?}", carried.task_definitions);
        carried.secrets.retain(|it| text.contains(&it.name));
        carried.archives.retain(|it| text.contains(it));
        add(&mut whole.task_definitions, carried.task_definitions, |it| it.family());
        add(&mut whole.secrets, carried.secrets, |it| &it.name);
        add(&mut whole.networks, carried.networks, |it| &it.group);
        add(&mut whole.archives, carried.archives, |it| it);
        whole.services = in_order([whole.services, carried.services].concat());
    }
    whole.other_services =
        untouched.iter().filter(|name| whole.services.iter().all(|it| it.name() != *name)).cloned().collect();
    if let Some((own, earlier)) = whole.stacks.as_mut().zip(before.stacks.as_ref()) {
        stacks::carry_over(own, earlier, untouched);
    }
    whole
}

/// Returns the desired state that brings back `content`. It leaves alone the jobs, such as migrations, and the services that
/// write to one of the `held_volumes`.
pub fn for_rollback(
    name: &str,
    mut content: ProjectContent,
    past: &BTreeMap<String, Past>,
    held_volumes: &BTreeSet<String>,
) -> Desired {
    let definition_of = |service: &str| past.get(service)?.task_definition.as_deref();
    content.express = content.express.map(|part| {
        let definition = definition_of(&express::service(&part));
        express::for_rollback(part, definition)
    });
    content.stacks = content.stacks.map(stacks::for_rollback);
    let needs = content.services.iter().flat_map(|it| &it.depends_on);
    let mut left: BTreeSet<String> =
        needs.filter(|it| it.goal() == ServiceGoal::Completed).map(|it| it.service.clone()).collect();
    for service in &mut content.services {
        let then = past.get(service.name()).cloned().unwrap_or_default();
        let own =
            content.task_definitions.iter_mut().find(|it| it.family == service.request().task_definition);
        let is_held = own.as_ref().is_some_and(|it| {
            !storage::written(&it.container_definitions, &it.volumes).is_disjoint(held_volumes)
        });
        if is_held || (service.one_shot && then.has_completed) {
            left.insert(service.name().to_owned());
        }
        match own {
            Some(definition) => pin_images(definition, &then.moved_images),
            // The family that the content names may have a newer revision by now.
            None if then.task_definition.is_some() => {
                service.request.get_or_insert_default().task_definition = then.task_definition
            }
            None => {}
        }
    }
    // A deleted stack would take its logs with it, and may come from another workspace.
    let prune = content.stacks.is_none();
    let mut desired =
        Desired { name: name.to_owned(), content, options: ReleaseOptions { prune, ..Default::default() } };
    leave_alone(&mut desired, &left);
    desired
}

/// Returns the service of a failed `berth up` to what it had just before, which includes any earlier `berth config set`.
pub fn undo(failed: ProjectContent) -> Option<ProjectContent> {
    let part = failed.express?;
    let definition = part.previous.as_ref()?.task_definition_arn.clone();
    let earlier = berth_proto::admin::v1::ProjectExpressService { settings: None, ..part };
    Some(ProjectContent {
        express: Some(express::for_rollback(earlier, definition.as_deref())),
        ..Default::default()
    })
}

/// Makes a release neither deploy nor delete these services.
pub fn leave_alone(desired: &mut Desired, services: &BTreeSet<String>) {
    retain(&mut desired.content, &|it| !services.contains(it.name()));
    desired
        .content
        .services
        .iter_mut()
        .for_each(|it| it.depends_on.retain(|needed| !services.contains(&needed.service)));
    desired.content.other_services.extend(services.iter().cloned());
}

/// Says how a release differs from the one before it, without the values of variables and secrets.
pub fn differences(before: &ProjectContent, after: &ProjectContent) -> Vec<String> {
    match (&after.express, &after.stacks) {
        (Some(part), _) => express::differences(part),
        (_, Some(part)) => stacks::differences(before.stacks.as_ref(), part),
        _ => crate::differences::between(before, after),
    }
}

fn check(Desired { name, content, options }: &Desired, limit: usize) -> Result<(), String> {
    let dependencies = content.services.iter().map(|it| it.depends_on.len()).sum();
    for (count, limit, noun) in [
        (
            content.services.len().max(content.other_services.len()).max(options.forced_services.len()),
            limit,
            "services",
        ),
        (stacks(content).len(), limit, "stacks"),
        (content.task_definitions.len(), 4 * limit, "task definitions"),
        (content.secrets.len() + content.archives.len(), 4 * limit, "secrets and archives"),
        (content.networks.len(), 4 * limit, "networks"),
        (dependencies, 20 * limit, "dependencies"),
    ] {
        if count > limit {
            return Err(format!(
                "the project has {count} {noun}, and the limit is {limit}: split it into several projects"
            ));
        }
    }
    let has_own =
        !content.services.is_empty() || !content.task_definitions.is_empty() || !content.secrets.is_empty();
    let plain = match (&content.express, &content.stacks) {
        (None, None) => Some(name.as_str()),
        (Some(part), None) if !has_own => {
            name.strip_prefix("service/").filter(|it| *it == express::service(part))
        }
        (None, Some(_)) if !has_own => name.strip_prefix("copilot/"),
        _ => return Err("the content may have only one of services, express and stacks".to_owned()),
    };
    if !plain.is_some_and(is_name)
        || !(content.compose_project.is_empty() || is_name(&content.compose_project))
    {
        return Err("a project needs a name of up to 255 letters, digits, hyphens and underscores".to_owned());
    }
    if options.commit.len() > 64 || !options.commit.bytes().all(|it| it.is_ascii_graphic()) {
        return Err("the commit may have up to 64 characters, without spaces".to_owned());
    }
    let mut earlier = BTreeSet::new();
    for service in &content.services {
        let is_unmet = |it: &&berth_proto::admin::v1::ProjectDependency| {
            !earlier.contains(it.service.as_str()) || it.goal() == ServiceGoal::Unspecified
        };
        if let Some(needed) = service.depends_on.iter().find(is_unmet) {
            return Err(format!(
                "the dependency of {} on {} needs a goal, and an earlier service",
                service.name(),
                needed.service
            ));
        }
        if service.name().is_empty() || service.family().is_empty() || !earlier.insert(service.name()) {
            return Err("each service needs a serviceName of its own, and a taskDefinition".to_owned());
        }
    }
    Ok(())
}

fn is_name(text: &str) -> bool {
    (1..=255).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
}

/// Cuts each line of a parser's error where it begins to quote a value.
fn without_quotes(problem: &str) -> String {
    let start = |line: &str| {
        ["\"", "the number ", "integer `", "point `"].iter().filter_map(|it| line.find(it)).min()
    };
    let lines = problem
        .lines()
        .map(|line| start(line).map_or_else(|| line.to_owned(), |at| format!("{}(hidden)", &line[..at])));
    Vec::from_iter(lines).join("\n")
}

/// Removes services, with the task definitions that only they use.
fn retain(content: &mut ProjectContent, is_kept: &dyn Fn(&ProjectService) -> bool) {
    let (kept, gone): (Vec<_>, Vec<_>) = std::mem::take(&mut content.services).into_iter().partition(is_kept);
    let uses = |services: &[ProjectService], family: &str| services.iter().any(|it| it.family() == family);
    content.task_definitions.retain(|it| uses(&kept, it.family()) || !uses(&gone, it.family()));
    content.services = kept;
}

fn add<T>(list: &mut Vec<T>, mut further: Vec<T>, key: fn(&T) -> &str) {
    further.retain(|one| list.iter().all(|it| key(it) != key(one)));
    list.extend(further);
}

/// Puts each service after its dependencies. Two releases together can have dependencies that are missing or circular, and
/// those are dropped.
fn in_order(mut left: Vec<ProjectService>) -> Vec<ProjectService> {
    let mut waiting: BTreeSet<String> = left.iter().map(|it| it.name().to_owned()).collect();
    let mut ordered: Vec<ProjectService> = Vec::new();
    while !left.is_empty() {
        let ready =
            left.iter().position(|it| it.depends_on.iter().all(|needed| !waiting.contains(&needed.service)));
        let mut next = left.remove(ready.unwrap_or(0));
        next.depends_on.retain(|needed| ordered.iter().any(|it| it.name() == needed.service));
        waiting.remove(next.name());
        ordered.push(next);
    }
    ordered
}

fn pin_images(definition: &mut ecs::RegisterTaskDefinitionRequest, digests: &BTreeMap<String, String>) {
    for container in definition.container_definitions.iter_mut().filter(|it| !it.image().contains('@')) {
        if let Some(digest) = digests.get(container.name()) {
            container.image = Some(format!("{}@{digest}", container.image()));
        }
    }
}

#[cfg(test)]
mod tests;
