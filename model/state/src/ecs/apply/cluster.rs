//! Applies cluster commands, and the bootstrap command that initialises an installation.

use berth_types::core::error::ApiError;
use berth_types::core::id::ClusterName;
use berth_types::ecs::cluster::{Cluster, ClusterStatus};
use berth_types::ecs::quota::{QuotaResource, UpdateQuota};

use crate::apply::{APPLIED, Context, UNCHANGED, gone};
use crate::change::Change;
use crate::command::{Bootstrap, Rejection, Reply};
use crate::ecs::view::cluster::check_empty;
use crate::state::{EndedResource, Installation, State};

pub(crate) fn bootstrap(context: &mut Context<'_, Installation>, bootstrap: &Bootstrap) -> Reply {
    if !context.state.cluster_id.is_empty() {
        if context.state.cluster_id == bootstrap.cluster_id {
            return UNCHANGED;
        }
        let message = format!(
            "This deployment is {}, but the identity file belongs to {}.",
            context.state.cluster_id, bootstrap.cluster_id
        );
        return Err(ApiError::client(message).into());
    }

    context.state.cluster_id.clone_from(&bootstrap.cluster_id);
    context.state.scope = bootstrap.scope.clone();
    context.state.initial_addressing = bootstrap.initial_addressing;
    for key in &bootstrap.keys {
        crate::iam::apply::access_key::put(context, key)?;
    }
    APPLIED
}

pub(crate) fn create(context: &mut Context<'_>, cluster: &Cluster) -> Reply {
    if context.state.active_cluster(&cluster.name).is_some() {
        return UNCHANGED;
    }
    context.state.ended_at.remove(&EndedResource::Cluster(cluster.name.clone()));
    put(context, Cluster { status: ClusterStatus::Active, ..cluster.clone() }, "created");
    APPLIED
}

pub(crate) fn update(context: &mut Context<'_>, cluster: &Cluster) -> Reply {
    let updated = Cluster { spec: cluster.spec.clone(), ..active(context.state, &cluster.name)?.clone() };
    put(context, updated, "updated");
    APPLIED
}

pub(crate) fn update_quota(context: &mut Context<'_>, update: &UpdateQuota) -> Reply {
    let name = &update.cluster;
    let before = context.state.budget(name).quota;
    let quota = update.limits.iter().fold(before, |quota, (resource, limit)| quota.with(*resource, *limit));
    if quota == before {
        return UNCHANGED;
    }

    let message = if quota.is_unlimited() {
        context.state.quotas.remove(name);
        format!("the quota of cluster {name} was removed")
    } else {
        context.state.quotas.insert(name.clone(), quota);
        let text = |resource: QuotaResource| Some(format!("{} {}", quota.limit(resource)?, resource.unit()));
        let limits: Vec<String> = QuotaResource::ALL.into_iter().filter_map(text).collect();
        format!("the quota of cluster {name} was set to {}", limits.join(", "))
    };
    context.record_event(name, None, "cluster", name.to_string(), message);
    context.changed(Change::Cluster(name.clone()));
    APPLIED
}

pub(crate) fn delete(context: &mut Context<'_>, name: &ClusterName) -> Reply {
    let mut cluster = active(context.state, name)?.clone();
    check_empty(context.state, name)?;
    cluster.status = ClusterStatus::Inactive;
    context.ended(EndedResource::Cluster(name.clone()));
    super::gateway::detach_cluster(context, name);

    // The next cluster of this name may belong to another team, which must not get the secrets in these releases.
    let ended = context
        .state
        .projects
        .iter()
        .filter(|(key, project)| key.cluster == *name && project.open().next().is_none());
    for key in Vec::from_iter(ended.map(|(key, _)| key.clone())) {
        context.state.projects.remove(&key);
    }
    put(context, cluster, "deleted");
    APPLIED
}

fn active<'a>(state: &'a State, name: &ClusterName) -> Result<&'a Cluster, Rejection> {
    state.active_cluster(name).ok_or_else(|| gone("cluster", name))
}

fn put(context: &mut Context<'_>, cluster: Cluster, verb: &str) {
    let name = cluster.name.clone();
    context.record_event(&name, None, "cluster", name.to_string(), format!("cluster {name} was {verb}"));
    context.changed(Change::Cluster(name.clone()));
    context.state.clusters.insert(name, cluster);
}
