//! Validates the requests for the quotas of clusters.

use berth_proto::scheduler::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::ClusterName;
use berth_types::ecs::quota::{Budget, ClusterQuota, QuotaResource, UpdateQuota, Usage};

use crate::Accepted;

/// Validates UpdateClusterQuota.
pub fn update(request: &pb::UpdateClusterQuotaRequest, view: &State) -> Accepted<ClusterName> {
    let cluster = find(&request.cluster, view)?;
    let pb::QuotaAmounts { cpu_units, memory_mib, tasks } = request.limits.unwrap_or_default();
    let given = ClusterQuota { cpu_units, memory_mib, tasks };
    if !request.remove.iter().all(|name| QuotaResource::ALL.iter().any(|it| it.name() == name)) {
        return Err(ApiError::invalid("remove may name only cpu, memory and tasks."));
    }
    let mut limits = Vec::new();
    for resource in QuotaResource::ALL {
        let name = resource.name();
        match (given.limit(resource), request.remove.iter().any(|it| it == name)) {
            (Some(_), true) => {
                return Err(ApiError::invalid(format!(
                    "The limit on {name} cannot be both set and removed."
                )));
            }
            (None, false) => {}
            (limit, _) => limits.push((resource, limit)),
        }
    }
    if limits.is_empty() {
        return Err(ApiError::invalid("At least one limit must be set or removed."));
    }
    Ok((cluster.clone(), Command::UpdateQuota(UpdateQuota { cluster, limits })))
}

/// Resolves an ACTIVE cluster, or the name of a deleted one that still has a quota.
pub fn find(reference: &str, view: &State) -> Result<ClusterName, ApiError> {
    super::cluster(reference, view)
        .or_else(|error| view.quotas.keys().find(|name| name.as_str() == reference).cloned().ok_or(error))
}

/// Returns a cluster's quota and usage as the API shows them.
pub fn describe(cluster: &ClusterName, view: &State) -> pb::ClusterQuota {
    let Budget { quota, used } = view.budget(cluster);
    let amounts =
        |[cpu_units, memory_mib, tasks]: [Option<u32>; 3]| pb::QuotaAmounts { cpu_units, memory_mib, tasks };
    let of_usage = |usage: Usage| {
        amounts(QuotaResource::ALL.map(|it| Some(u32::try_from(usage.of(it)).unwrap_or(u32::MAX))))
    };
    let mut desired = Usage::default();
    for service in view.services().filter(|it| it.key.cluster == *cluster) {
        if let Some(definition) = view.task_definition(&service.task_definition) {
            desired.add_tasks(&definition.facts.requirements(), service.desired_count);
        }
    }
    pb::ClusterQuota {
        cluster: cluster.to_string(),
        limits: Some(amounts(QuotaResource::ALL.map(|it| quota.limit(it)))),
        used: Some(of_usage(used)),
        desired: Some(of_usage(desired)),
    }
}
