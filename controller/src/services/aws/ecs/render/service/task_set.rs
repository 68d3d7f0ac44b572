//! Renders task sets as API messages.

use berth_proto::ecs::v1 as pb;
use berth_state::codedeploy::view as codedeploy;
use berth_state::state::State;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::task_set::TaskSet;

use super::super::{Tags, count};
use super::deployment::Counts;

/// Renders a task set.
pub(crate) fn task_set(service: &Service, set: &TaskSet, view: &State, shown: Tags) -> pb::TaskSet {
    let scope = view.scope();
    let (running, pending) = Counts::of(service, view).running_and_pending(set.id());
    let spec = set.spec.to_owned_message();
    let stability =
        if set.stable { pb::StabilityStatus::SteadyState } else { pb::StabilityStatus::Stabilizing };
    pb::TaskSet {
        id: Some(set.id().to_string()),
        task_set_arn: Some(scope.task_set(&service.key, set.id())),
        service_arn: Some(scope.service(&service.key)),
        cluster_arn: Some(scope.cluster(&service.key.cluster)),
        status: Some(set.status.as_str().to_owned()),
        task_definition: Some(scope.task_definition(&set.deployment.task_definition)),
        computed_desired_count: Some(count(set.computed_desired_count(service.desired_count))),
        pending_count: Some(count(pending)),
        running_count: Some(count(running)),
        created_at: Some(set.deployment.created_at.to_message()),
        updated_at: Some(set.deployment.updated_at.to_message()),
        scale: Some(pb::Scale {
            value: Some(f64::from(set.scale_basis_points) / 100.0),
            unit: Some(pb::ScaleUnit::Percent.into()),
        }),
        stability_status: Some(stability.into()),
        stability_status_at: Some(set.stable_at.to_message()),
        tags: shown.filter(spec.tags.clone()),
        ..spec
    }
}

/// Renders the deployments of a CodeDeploy-controlled service as task sets, as they appear on AWS.
pub(super) fn of_codedeploy(service: &Service, counts: &Counts, view: &State) -> Vec<pb::TaskSet> {
    let scope = view.scope();
    let message = |set: codedeploy::TaskSet<'_>| {
        let (deployment, id) = (set.deployment, set.deployment.id);
        let spec = service.records.revisions.get(&id).map_or(&service.spec, |revision| &revision.spec);
        let (running, pending) = counts.running_and_pending(id);
        let is_stable = running == service.desired_count && pending == 0;
        let stability =
            if is_stable { pb::StabilityStatus::SteadyState } else { pb::StabilityStatus::Stabilizing };
        let balancer = |given: &pb::LoadBalancer| pb::LoadBalancer {
            target_group_arn: Some(set.target_group.to_owned()).filter(|arn| !arn.is_empty()),
            advanced_configuration: None,
            ..given.clone()
        };
        pb::TaskSet {
            id: Some(id.to_string()),
            task_set_arn: Some(scope.task_set(&service.key, id)),
            service_arn: Some(scope.service(&service.key)),
            cluster_arn: Some(scope.cluster(&service.key.cluster)),
            started_by: Some("CodeDeploy".to_owned()),
            external_id: codedeploy::creator(service, id, view).map(str::to_owned),
            status: Some(if set.is_primary { "PRIMARY" } else { "ACTIVE" }.to_owned()),
            task_definition: Some(scope.task_definition(&deployment.task_definition)),
            computed_desired_count: Some(count(service.desired_count)),
            pending_count: Some(count(pending)),
            running_count: Some(count(running)),
            created_at: Some(deployment.created_at.to_message()),
            updated_at: Some(deployment.updated_at.to_message()),
            launch_type: spec.launch_type,
            capacity_provider_strategy: spec.capacity_provider_strategy.clone(),
            network_configuration: spec.network_configuration.clone(),
            load_balancers: spec.load_balancers.iter().take(1).map(balancer).collect(),
            service_registries: spec.service_registries.clone(),
            scale: Some(pb::Scale { value: Some(100.0), unit: Some(pb::ScaleUnit::Percent.into()) }),
            stability_status: Some(stability.into()),
            stability_status_at: Some(deployment.updated_at.to_message()),
            ..pb::TaskSet::default()
        }
    };
    codedeploy::task_sets(service).into_iter().map(message).collect()
}
