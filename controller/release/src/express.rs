//! The releases of `berth up`. Their content names only what changes. It is merged with the service inside the transaction, so
//! it undoes no other change, and a rejected domain or path changes nothing.

use std::collections::BTreeMap;

use berth_client::deploy::{Kind, Resource, deployed, storage};
use berth_client::express::{current, find};
use berth_client::names::short;
use berth_client::{Context, Failure, Session, domain};
use berth_proto::admin::v1::{
    AddDomainsRequest, ConfigureServiceRequest, ProjectExpressService, ReleaseOptions,
};
use berth_proto::convention::{Release, hooks};
use berth_proto::ecs::v1::{
    CreateExpressGatewayServiceRequest, ExpressGatewayContainer as Container,
    ExpressGatewayServiceConfiguration as Configuration, KeyValuePair,
    UpdateExpressGatewayServiceRequest as Settings,
};

use crate::compare::Changes;
use crate::desired::Desired;
use crate::differences::{compare, of_definitions, of_digests, request_for};
use crate::journal::{Purpose, Run};
use crate::observe::Records;
use crate::plan::Plan;
use crate::step::{Phase, Rollout, Step};

/// The infrastructure role that AWS would use to create load balancers. Berth only displays this role.
const ROLE: &str = "arn:aws:iam::000000000000:role/ecsInfrastructureRole";
/// Source: ECS API, `CreateExpressGatewayService.memory`.
const DEFAULT_MEMORY_MIB: u32 = 512;

pub(crate) fn service(part: &ProjectExpressService) -> String {
    part.name.clone()
}

/// Returns the configuration that a service is deploying or has deployed.
pub(crate) async fn read(session: &Session, name: &str) -> Result<Option<Configuration>, Failure> {
    Ok(Box::pin(find(session, name)).await?.map(|it| current(&it).cloned().unwrap_or_default()))
}

pub(crate) async fn plan(
    session: &Session,
    desired: &Desired,
    part: &ProjectExpressService,
    records: &Records<'_>,
) -> Result<Plan, Failure> {
    let name = &part.name;
    let known = read(session, name).await?;
    check(session, part, known.as_ref(), &desired.options).await?;
    let mut changes = Changes::default();
    changes.add(if known.is_some() { Kind::Changed } else { Kind::New }, Resource::Service, name);
    changes.differences = differences(part, known.as_ref());
    if let Some(known) = &known {
        changes.found.insert(name.clone());
        if part.settings.as_ref().is_some_and(|settings| changes_path(settings, known)) {
            changes.fragile.insert(name.clone());
        }
    }
    let mut steps = Vec::new();
    if records.progress.as_ref().is_none_or(|progress| !progress.deployed.contains(name)) {
        if let Some(revision) = desired.revisions.get(name) {
            let (definition, _) = deployed::definition(session, &revision.task_definition).await?;
            let current = known.as_ref().map_or("", Configuration::task_definition_arn);
            let (running, _) = deployed::definition(session, current).await?;
            let lines = if running.task_definition_arn == definition.task_definition_arn {
                of_digests(&(records.facts)(name).images, &revision.images)
            } else {
                of_definitions(&running, request_for(&definition))
            };
            changes.differences.extend(lines.iter().map(|line| format!("{name}: {line}")));
            changes.definitions.insert(name.clone(), definition);
            steps.push((Phase::Prepare, Step::Check { services: vec![name.clone()] }));
        }
        let phase = if known.is_some() { Phase::Switch } else { Phase::Add };
        let rollout = if desired.is_rollback { Rollout::AsNeeded } else { Rollout::Restart };
        steps.push((phase, Step::Configure { service: name.clone(), rollout }));
    }
    if !desired.is_rollback && has_release_command(session, part).await? {
        steps.push((Phase::Switch, Step::AwaitReleaseCommand { service: name.clone() }));
    }
    Ok(Plan { changes, steps })
}

fn changes_path(settings: &Settings, known: &Configuration) -> bool {
    settings.health_check_path.as_ref().is_some_and(|path| path != known.health_check_path())
}

async fn has_release_command(session: &Session, part: &ProjectExpressService) -> Result<bool, Failure> {
    let is_given = part.changes.as_ref().is_some_and(|changes| !changes.release_command.is_empty());
    let given =
        part.settings.iter().flat_map(|settings| &settings.lifecycle_hooks).flat_map(|list| &list.items);
    let known = deployed::service(session, &part.name).await?;
    Ok(is_given || given.chain(known.iter().flat_map(hooks)).any(|hook| Release::of(hook).is_some()))
}

async fn check(
    session: &Session,
    part: &ProjectExpressService,
    known: Option<&Configuration>,
    options: &ReleaseOptions,
) -> Result<(), Failure> {
    let name = &part.name;
    let settings = part.settings.clone().unwrap_or_default();
    match (known, &settings.task_definition_arn) {
        (Some(known), Some(arn)) => {
            check_volumes(session, name, (known.task_definition_arn(), arn), options).await?
        }
        // A rollback does not create a deleted service again, because it would come back without its login.
        (None, Some(_)) => {
            return Err(Failure::rejected(format!("service {name} has been deleted"))
                .hint("create it again with `berth up`"));
        }
        (None, None) if settings.primary_container.is_none_or(|it| it.image.is_none()) => {
            return Err(Failure::usage(format!(
                "service {name} does not exist, and creating it requires an image"
            ))
            .hint("add `--image IMAGE`, or a folder with a Dockerfile, such as `.`"));
        }
        _ => {}
    }
    Ok(())
}

pub(crate) async fn run(
    run: &Run<'_>,
    part: &ProjectExpressService,
    rollout: Rollout,
) -> Result<(), Failure> {
    run.change(&part.name, Purpose::Deploy(rollout), &|context, session| {
        Box::pin(change(context, session, part))
    })
    .await
}

/// Restores the task definition that a release has deployed, with the health check that fits it. The login, the domains and
/// the scaling stay, so a rollback never opens a service to more users.
pub(crate) fn for_rollback(part: ProjectExpressService, definition: Option<&str>) -> ProjectExpressService {
    let path = part.settings.and_then(|it| it.health_check_path).or_else(|| part.previous?.health_check_path);
    let settings = Settings {
        // Without a recorded one, the empty ARN is rejected.
        task_definition_arn: Some(definition.unwrap_or_default().to_owned()),
        health_check_path: path.or_else(|| Some("/".to_owned())),
        ..Default::default()
    };
    ProjectExpressService { name: part.name, settings: Some(settings), ..Default::default() }
}

/// Compares a release with what the service has, which `berth config` may have changed since the last one.
fn differences(part: &ProjectExpressService, known: Option<&Configuration>) -> Vec<String> {
    let Some(before) = known else { return vec![format!("{}: added", part.name)] };
    let (given, changes) =
        (part.settings.clone().unwrap_or_default(), part.changes.clone().unwrap_or_default());
    let old = before.primary_container.clone().unwrap_or_default();
    let mut new = merged(given.primary_container.clone().unwrap_or_default(), old.clone());
    new.environment.extend(changes.environment);
    let mut after = described(&new);
    for name in &changes.unset {
        after.remove(&format!("variable {name}"));
        after.remove(&format!("secret {name}"));
    }
    let mut lines = compare(&described(&old), &after);
    let secrets = changes
        .secret_values
        .iter()
        .map(|it| it.name.as_str())
        .chain(changes.secrets.iter().map(|it| it.name()));
    lines.extend(secrets.map(|name| format!("secret {name} set")));
    for (noun, old, new) in [
        ("task definition", short(before.task_definition_arn()), short(given.task_definition_arn())),
        ("cpu", before.cpu(), given.cpu()),
        ("memory", before.memory(), given.memory()),
    ] {
        lines.extend((!new.is_empty() && new != old).then(|| format!("{noun} {old} -> {new}")));
    }
    for (noun, is_set) in [
        ("health check", changes_path(&given, before) || given.health_check_grace_period_seconds.is_some()),
        ("scaling", given.scaling_target.is_some() || given.idle_seconds.is_some()),
        ("expiry", given.expires_in_seconds.is_some()),
        ("placement", given.priority.is_some() || given.placement_strategy.is_some()),
        ("login", given.login.is_some()),
        ("volumes", !changes.attach.is_empty() || !changes.detach.is_empty()),
        ("release command", !changes.release_command.is_empty() || changes.remove_release_command),
        ("domains", !part.domains.is_empty()),
        ("routing", part.routing.is_some()),
    ] {
        lines.extend(is_set.then(|| format!("{noun} set")));
    }
    lines.iter().map(|line| format!("{}: {line}", part.name)).collect()
}

fn described(container: &Container) -> BTreeMap<String, String> {
    let mut all = BTreeMap::from([
        ("image".to_owned(), container.image().to_owned()),
        ("port".to_owned(), container.container_port().to_string()),
        ("command".to_owned(), format!("{:?}", container.command)),
    ]);
    if container.image_health_check == Some(false) {
        all.insert("imageHealthCheck".to_owned(), "off".to_owned());
    }
    all.extend(
        container.environment.iter().map(|it| (format!("variable {}", it.name()), it.value().to_owned())),
    );
    all.extend(
        container.secrets.iter().map(|it| (format!("secret {}", it.name()), it.value_from().to_owned())),
    );
    all
}

/// Fails if the service would run without a volume that it has now.
async fn check_volumes(
    session: &Session,
    service: &str,
    (from, to): (&str, &str),
    options: &ReleaseOptions,
) -> Result<(), Failure> {
    let (from, to) =
        (deployed::definition(session, from).await?.0, deployed::definition(session, to).await?.0);
    let wanted = storage::mounts(&to.container_definitions, &to.volumes);
    for old in storage::mounts(&from.container_definitions, &from.volumes) {
        let Some(name) = old.name.filter(|name| options.replace_volumes.iter().all(|it| it != name)) else {
            continue;
        };
        if wanted.iter().all(|new| new.source != old.source) {
            return Err(Failure::rejected(format!(
                "service {service} has its data at {} in volume {name}, and would start without it",
                old.path
            ))
            .hint(format!("add `--replace-volume {name}`, which leaves that volume unused")));
        }
    }
    Ok(())
}

async fn change(context: Context, session: Session, part: &ProjectExpressService) -> Result<(), Failure> {
    let addition = |request: &AddDomainsRequest, prepare_only| AddDomainsRequest {
        cluster: session.cluster.clone(),
        service: service(part),
        prepare_only,
        ..request.clone()
    };
    // A new service must find the gateway of its domains.
    for request in &part.domains {
        session.client.call(addition(request, true)).await?;
    }
    Box::pin(configure(&context, &session, part)).await?;
    for request in &part.domains {
        session.client.call(addition(request, false)).await?;
    }
    if let Some(changes) = &part.routing {
        domain::change_routing(&session, &part.name, changes).await?;
    } else if part.settings.as_ref().is_some_and(|it| it.task_definition_arn.is_some()) {
        // An earlier task definition lacks the ports of later paths. Repeating their routing adds them.
        for (owner, routing) in session.client.call(domain::list(&session, "")).await?.routing {
            if !routing.from_file
                && routing.paths.values().any(|it| it.service == part.name || owner == part.name)
            {
                domain::change_routing(&session, &owner, &Default::default()).await?;
            }
        }
    }
    Ok(())
}

async fn configure(
    context: &Context,
    session: &Session,
    part: &ProjectExpressService,
) -> Result<(), Failure> {
    let (mut settings, known) = (part.settings.clone().unwrap_or_default(), read(session, &part.name).await?);
    let before = known.as_ref().and_then(|it| it.primary_container.clone()).unwrap_or_default();
    let given = settings.primary_container.take().unwrap_or_default();
    let (replaces_variables, has_default_memory) =
        (!given.environment.is_empty(), known.is_none() && settings.memory.is_none());
    settings.primary_container = Some(merged(given, before.clone()));
    let mut request = ConfigureServiceRequest {
        cluster: session.cluster.clone(),
        service: service(part),
        changes: part.changes.clone(),
        ..Default::default()
    };
    match known {
        Some(known) => {
            settings.cpu_architecture.take_if(|new| known.cpu_architecture == Some(*new));
            // Only a deployment is tried, so a wrong path would otherwise succeed. A rollback has a task definition.
            if changes_path(&settings, &known) && settings.task_definition_arn.is_none() {
                settings.force_new_deployment = Some(true);
            }
            request.update_express = Some(settings);
        }
        None => request.create_express = Some(creation(settings)),
    }
    let response = Box::pin(session.client.call(request)).await?;
    response.notes.iter().for_each(|note| context.reporter.note(note));
    let left = response.container.unwrap_or_default().environment;
    let gone = Vec::from_iter(
        before
            .environment
            .iter()
            .map(KeyValuePair::name)
            .filter(|old| left.iter().all(|it| it.name() != *old)),
    );
    if replaces_variables && !gone.is_empty() {
        context.reporter.note(&format!("`--env` removes the variables {gone:?}. `--set` would keep them."));
    }
    if has_default_memory
        && let Some(memory) = read(session, &part.name).await?.and_then(|it| it.memory)
        && memory.parse().is_ok_and(|mib: u32| mib < DEFAULT_MEMORY_MIB)
    {
        context.reporter.note(&format!(
            "The hosts are small, so each task gets {memory} MiB. Use `--memory` to change that."
        ));
    }
    Ok(())
}

fn merged(given: Container, before: Container) -> Container {
    // A service from before this setting is not restarted for it, and gets it with its next image.
    let has_new_image = given.image.is_some() && given.image != before.image;
    Container {
        image_health_check: (given.image_health_check.or(before.image_health_check))
            .or_else(|| has_new_image.then_some(true)),
        image: given.image.or(before.image),
        container_port: given.container_port.or(before.container_port),
        aws_logs_configuration: given.aws_logs_configuration.or(before.aws_logs_configuration),
        repository_credentials: given.repository_credentials.or(before.repository_credentials),
        command: if given.command.is_empty() { before.command } else { given.command },
        environment: if given.environment.is_empty() { before.environment } else { given.environment },
        secrets: if given.secrets.is_empty() { before.secrets } else { given.secrets },
    }
}

fn creation(settings: Settings) -> CreateExpressGatewayServiceRequest {
    CreateExpressGatewayServiceRequest {
        infrastructure_role_arn: Some(ROLE.to_owned()),
        health_check_path: settings.health_check_path.or_else(|| Some("/".to_owned())),
        scaling_target: Some(settings.scaling_target.unwrap_or_default()),
        lifecycle_hooks: settings.lifecycle_hooks.unwrap_or_default().items,
        primary_container: settings.primary_container,
        execution_role_arn: settings.execution_role_arn,
        task_role_arn: settings.task_role_arn,
        network_configuration: settings.network_configuration,
        cpu: settings.cpu,
        memory: settings.memory,
        cpu_architecture: settings.cpu_architecture,
        storage: settings.storage,
        health_check_grace_period_seconds: settings.health_check_grace_period_seconds,
        login: settings.login,
        idle_seconds: settings.idle_seconds,
        expires_in_seconds: settings.expires_in_seconds,
        priority: settings.priority,
        placement_strategy: settings.placement_strategy,
        ..Default::default()
    }
}
