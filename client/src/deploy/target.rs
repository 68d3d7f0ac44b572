//! Reads what the conversion of a Compose project needs to know about its cluster.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;

use super::compose::load::Project;
use super::compose::{self, Target};
use super::deployed::{OWNER, PROJECT, SETTINGS, is_unavailable, of_project, storage, tag, volumes};
use crate::context::Session;
use crate::failure::Failure;
use crate::names::short;

/// The attribute of container instances that support `awsvpc` networking. Source: ECS agent, `task-eni`.
const TASK_NETWORK: &str = "ecs.capability.task-eni";
/// The attribute of container instances whose agent obeys `dockerOptions.cpuLimit`.
const CPU_LIMITS: &str = "berth.capability.cpu-limits";

/// Fetches the cluster details that are needed to map a Compose project. `former_name` is the project's name under
/// earlier versions of Berth.
pub async fn read(session: &Session, project: &Project, former_name: &str) -> Result<Target, Failure> {
    let mut target =
        Target { cluster: short(&session.cluster).to_owned(), ..Target::new(&project.given_name) };
    let names = |prefix: &str| -> Vec<String> {
        compose::entries(&project.model["services"])
            .map(|(key, _)| compose::service_name(prefix, key))
            .collect()
    };
    let mut all =
        of_project(session, &[&target.prefix, &project.name, former_name], names(&target.prefix)).await?;

    // A project that is already deployed under another prefix keeps it, because its services cannot be renamed.
    if !all.iter().any(|service| is_owned_by(service, &target.prefix)) {
        let former = BTreeSet::from_iter(names(former_name));
        let is_same_project = |service: &&ecs::Service| {
            let is_old = tag(&service.tags, SETTINGS).is_none() && is_owned_by(service, former_name);
            tag(&service.tags, PROJECT) == Some(&project.name)
                || (is_old && former.contains(service.service_name()))
        };
        if let Some(owner) = all.iter().find(is_same_project).and_then(|service| tag(&service.tags, OWNER)) {
            owner.clone_into(&mut target.prefix);
            all = of_project(session, &[&target.prefix], names(&target.prefix)).await?;
        }
    }
    target.namespace = super::namespace::choose(session, &target.prefix, &all).await?;

    let mut families = BTreeSet::from_iter(names(&target.prefix));
    let own = all.iter().filter(|service| is_owned_by(service, &target.prefix));
    families.extend(own.map(|service| service.service_name().to_owned()));
    target.storage = storage(session, &all, families, &target.prefix).await?;
    target.storage.volumes = volumes(session, compose::search_terms(project, &target.storage)).await?;
    target.storage.lacks_host_access = lacks_host_access(session).await?;
    target.bare_volumes = target.storage.definitions.values().flat_map(compose::bare_volumes).collect();

    // A cluster without hosts is assumed to get hosts that can do everything.
    let is_capable = has_instance(session, Some(format!("attribute:{TASK_NETWORK} exists"))).await?;
    let has_networks = all
        .iter()
        .any(|service| service.network_configuration.is_some() && is_owned_by(service, &target.prefix));
    target.has_task_network = has_networks || is_capable || !has_instance(session, None).await?;
    let knows_cpu_limits = has_instance(session, Some(format!("attribute:{CPU_LIMITS} exists"))).await?;
    target.is_upgraded = knows_cpu_limits || !has_instance(session, None).await?;

    for filter in compose::host_filters(project) {
        if !has_instance(session, Some(filter.clone())).await? {
            target.unmatched_filters.insert(filter);
        }
    }
    if compose::has_secret_variables(project) {
        target.secret_arn_prefix = secret_arn_prefix(session).await?;
    }

    all.retain(|service| is_owned_by(service, &target.prefix));
    target.deployed = all.into_iter().map(|service| (service.service_name().to_owned(), service)).collect();
    Ok(target)
}

fn is_owned_by(service: &ecs::Service, prefix: &str) -> bool {
    tag(&service.tags, OWNER) == Some(prefix)
}

/// Returns whether the caller has one of Berth's preset policies that deny host paths.
async fn lacks_host_access(session: &Session) -> Result<bool, Failure> {
    let caller = match session.client.call(berth_proto::admin::v1::WhoAmIRequest {}).await {
        Err(failure) if is_unavailable(&failure) => return Ok(false),
        caller => caller?,
    };
    Ok(caller.policies.iter().any(|arn| {
        arn.split_once(":aws:policy/berth/").is_some_and(|(_, preset)| !preset.ends_with("Viewer"))
    }))
}

/// A variable refers to a secret by its ARN, which has the partition, region and account of the cluster's.
async fn secret_arn_prefix(session: &Session) -> Result<String, Failure> {
    let request =
        ecs::DescribeClustersRequest { clusters: Vec::from_iter(session.cluster()), ..Default::default() };
    let clusters = session.client.call(request).await?.clusters;
    let scope = clusters.first().and_then(|cluster| cluster.cluster_arn().split_once(":cluster/"));
    let Some((scope, _)) = scope else {
        return Err(Failure::rejected(format!("cluster {} does not exist", session.cluster))
            .hint(format!("create it with `berth cluster create {}`", session.cluster)));
    };
    Ok(format!("{}:secret:", scope.replacen(":ecs:", ":secretsmanager:", 1)))
}

async fn has_instance(session: &Session, filter: Option<String>) -> Result<bool, Failure> {
    let request = ecs::ListContainerInstancesRequest {
        cluster: session.cluster(),
        filter,
        max_results: Some(1),
        ..Default::default()
    };
    Ok(!session.client.call(request).await?.container_instance_arns.is_empty())
}
