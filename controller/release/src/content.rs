//! Pure functions on the content of releases: its limits, and what a release keeps of it.

use std::collections::BTreeSet;

use berth_client::Failure;
use berth_client::deploy::manifest;
use berth_proto::admin::v1::{
    DeployProjectRequest, ProjectContent, ProjectService, ReleaseService, ServiceGoal,
};
use berth_proto::ecs::v1 as ecs;

use crate::desired::{Desired, Requested as _, migration_jobs};
use crate::{express, secret, stacks};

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
    let desired = Desired { name, content, options, ..Default::default() };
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

/// Returns the names of the jobs that other services wait for, and of all services that are expected to exit.
pub fn jobs(content: &ProjectContent) -> (BTreeSet<&str>, BTreeSet<&str>) {
    let one_shots = content.services.iter().filter(|service| service.one_shot);
    (migration_jobs(content), one_shots.map(ProjectService::name).collect())
}

/// Returns the settings of the whole project after a release. Those of its `untouched` services come from `before`.
pub fn whole(desired: &Desired, before: &ProjectContent, untouched: &[String]) -> ProjectContent {
    let untouched_names: BTreeSet<&str> = untouched.iter().map(String::as_str).collect();
    let mut whole = desired.content.clone();
    retain(&mut whole, &|service| !desired.is_one_off(service));
    merge(&mut whole, before, &|service| untouched_names.contains(service.name()));
    let known: BTreeSet<&str> = whole.services.iter().map(ProjectService::name).collect();
    whole.other_services = untouched.iter().filter(|name| !known.contains(name.as_str())).cloned().collect();
    if let Some((own, earlier)) = whole.stacks.as_mut().zip(before.stacks.as_ref()) {
        stacks::carry_over(own, earlier, untouched);
    }
    whole
}

/// Returns the settings after a release that has ended early, and has changed only the `deployed` services of its `content`.
pub fn after_part(
    before: &ProjectContent,
    mut content: ProjectContent,
    deployed: &BTreeSet<&str>,
) -> ProjectContent {
    retain(&mut content, &|service| deployed.contains(service.name()));
    let mut after = ProjectContent {
        compose_project: content.compose_project.clone(),
        namespace: content.namespace.clone(),
        express: content.express.clone(),
        stacks: before.stacks.clone(),
        ..Default::default()
    };
    merge(&mut after, &content, &|_| true);
    merge(&mut after, before, &|_| true);
    add(&mut after.secrets, before.secrets.clone(), |secret| &secret.name);
    add(&mut after.task_definitions, before.task_definitions.clone(), |definition| definition.family());
    after
}

/// Compares the settings of two releases, whatever the order of their resources.
pub fn is_same(one: &ProjectContent, other: &ProjectContent) -> bool {
    let sorted = |content: &ProjectContent| {
        let mut content = content.clone();
        content.services.sort_by(|left, right| left.name().cmp(right.name()));
        content.task_definitions.sort_by(|left, right| left.family.cmp(&right.family));
        content.secrets.sort_by(|left, right| left.name.cmp(&right.name));
        content.networks.sort_by(|left, right| left.group.cmp(&right.group));
        content.archives.sort();
        content
    };
    one == other || sorted(one) == sorted(other)
}

/// Says how the stacks of a release differ from those of the one before it. A plan has the differences of services.
pub fn stack_differences(before: &ProjectContent, after: &ProjectContent) -> Option<Vec<String>> {
    Some(stacks::differences(before.stacks.as_ref(), after.stacks.as_ref()?))
}

/// Adds the chosen services of `other` that `content` lacks, with the task definitions, secrets and networks that they use.
pub(crate) fn merge(
    content: &mut ProjectContent,
    other: &ProjectContent,
    is_chosen: &dyn Fn(&ProjectService) -> bool,
) {
    let own: BTreeSet<&str> = content.services.iter().map(ProjectService::name).collect();
    let chosen = other.services.iter().filter(|service| !own.contains(service.name()) && is_chosen(service));
    let services: Vec<ProjectService> = chosen.cloned().collect();
    if services.is_empty() {
        return;
    }
    let families: BTreeSet<&str> = services.iter().map(ProjectService::family).collect();
    let mut definitions = other.task_definitions.clone();
    definitions.retain(|definition| families.contains(definition.family()));
    let containers: Vec<_> =
        definitions.iter().flat_map(|definition| definition.container_definitions.clone()).collect();
    let mounted = containers
        .iter()
        .flat_map(|container| &container.docker_options)
        .flat_map(|options| &options.archives);
    let mounted: BTreeSet<&str> = mounted.map(ecs::DockerArchive::secret_id).collect();
    let secrets = other.secrets.iter().filter(|secret| secret::is_used(&containers, &secret.name));
    let archives = other.archives.iter().filter(|archive| mounted.contains(archive.as_str()));
    add(&mut content.secrets, secrets.cloned().collect(), |secret| &secret.name);
    add(&mut content.archives, archives.cloned().collect(), |archive| archive);
    add(&mut content.task_definitions, definitions, |definition| definition.family());
    add(&mut content.networks, other.networks.clone(), |network| &network.group);
    content.services = in_order([std::mem::take(&mut content.services), services].concat());
}

fn check(Desired { name, content, options, .. }: &Desired, limit: usize) -> Result<(), String> {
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
pub(crate) fn retain(content: &mut ProjectContent, is_kept: &dyn Fn(&ProjectService) -> bool) {
    let (kept, gone): (Vec<_>, Vec<_>) = std::mem::take(&mut content.services).into_iter().partition(is_kept);
    let used: BTreeSet<&str> = kept.iter().map(ProjectService::family).collect();
    let unused: BTreeSet<&str> =
        gone.iter().map(ProjectService::family).filter(|family| !used.contains(family)).collect();
    content.task_definitions.retain(|definition| !unused.contains(definition.family()));
    content.services = kept;
}

fn add<T>(list: &mut Vec<T>, mut further: Vec<T>, key: fn(&T) -> &str) {
    let known: BTreeSet<&str> = list.iter().map(key).collect();
    further.retain(|item| !known.contains(key(item)));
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

#[cfg(test)]
mod tests;
