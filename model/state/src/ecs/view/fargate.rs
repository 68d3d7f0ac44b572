//! Placement of Fargate tasks: those with the launch type FARGATE, or the capacity provider FARGATE or FARGATE_SPOT.
//! Their hosts are hidden from the user. Berth runs them on the same hosts as other tasks, isolated from the host.

use std::borrow::Cow;
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_types::autoscaling::Group;
use berth_types::core::id::ClusterName;
use berth_types::ecs::capacity_provider::{self, SPOT};
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::placement::{Constraint, PlacementRules};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use crate::state::State;

/// The default Fargate platform version, used when a request names none.
pub const LATEST: &str = "LATEST";
/// The platform version that `LATEST` resolves to. Source: ECS developer guide, "Fargate platform versions for Linux".
pub const NEWEST_VERSION: &str = "1.4.0";
/// The platform family of Fargate tasks and services. Source: ECS API, `Task.platformFamily`.
pub const FAMILY: &str = "Linux";
/// The placement constraint of every Fargate task: the instance must support isolation. An operator can exclude an
/// instance with the attribute `berth.fargate=false`.
const CONSTRAINT: &str = "attribute:berth.isolation.shared exists and not(attribute:berth.fargate == false)";

/// The additional placement constraint of FARGATE_SPOT tasks: the instance must not have a Spot interruption. See
/// [`berth_types::ecs::interruption`].
const SPOT_CONSTRAINT: &str = "attribute:berth.interrupted !exists";

/// The additional placement constraint of Fargate tasks in a cluster that requires sandboxes.
const SANDBOX_CONSTRAINT: &str = "attribute:berth.isolation.sandbox exists";

/// The default ephemeral storage of a Fargate task. Source: ECS developer guide, "Fargate task ephemeral storage".
const STORAGE_GIB: i32 = 20;

/// Returns whether the tasks of a service are Fargate tasks.
pub fn is_fargate_service(spec: &pb::Service) -> bool {
    capacity_provider::is_fargate(spec)
}

/// Returns whether a task is a Fargate task.
pub fn is_fargate_task(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|spec| spec.launch_type() == pb::LaunchType::Fargate)
}

/// Returns the placement rules of Fargate tasks. Users cannot change them.
pub fn rules() -> PlacementRules {
    PlacementRules { constraints: vec![Constraint::MemberOf(CONSTRAINT.to_owned())], ..Default::default() }
}

/// Adds placement constraints to `rules`: FARGATE_SPOT tasks avoid interrupted instances, and Fargate tasks need a
/// sandbox-capable instance if their cluster requires sandboxes. `strategy` is `Some`, possibly empty, for Fargate
/// tasks. For other tasks it is `None`, and the rules are returned unchanged.
pub fn placement<'a>(
    mut rules: Cow<'a, PlacementRules>,
    strategy: Option<&[pb::CapacityProviderStrategyItem]>,
    cluster: Option<&Cluster>,
) -> Cow<'a, PlacementRules> {
    let Some(strategy) = strategy else { return rules };
    let is_spot = strategy.iter().any(|item| item.capacity_provider() == SPOT);
    let wants_sandbox = cluster.is_some_and(Cluster::requires_sandbox);
    let more = [(is_spot, SPOT_CONSTRAINT), (wants_sandbox, SANDBOX_CONSTRAINT)];
    for (_, constraint) in more.into_iter().filter(|(holds, _)| *holds) {
        rules.to_mut().constraints.push(Constraint::MemberOf(constraint.to_owned()));
    }
    rules
}

/// Resolves a platform version that is `LATEST` or empty to a version number.
pub fn version_number(version: &str) -> &str {
    if version == LATEST || version.is_empty() { NEWEST_VERSION } else { version }
}

/// Returns the Fargate-specific fields of a task description: launch type, platform and ephemeral storage.
pub fn task_fields(definition: &pb::TaskDefinition, platform_version: &str) -> pb::Task {
    let requested = definition.ephemeral_storage.and_then(|storage| storage.size_in_gib);
    let size_in_gib = Some(requested.unwrap_or(STORAGE_GIB));
    pb::Task {
        launch_type: Some(pb::LaunchType::Fargate.into()),
        platform_version: Some(version_number(platform_version).to_owned()),
        platform_family: Some(FAMILY.to_owned()),
        ephemeral_storage: Some(pb::EphemeralStorage { size_in_gib }),
        fargate_ephemeral_storage: Some(pb::TaskEphemeralStorage { size_in_gib, kms_key_id: None }),
        ..pb::Task::default()
    }
}

/// Returns the container instances on which a cluster's tasks may be placed, ordered by id. A cluster with no instances
/// of its own borrows those of other clusters for Fargate tasks, so that Fargate users need not know about hosts.
pub fn hosts<'a>(
    view: &'a State,
    cluster: &'a ClusterName,
    is_fargate: bool,
) -> impl Iterator<Item = &'a Arc<ContainerInstance>> {
    let is_registered = |instance: &&Arc<ContainerInstance>| instance.status != InstanceStatus::Inactive;
    let borrows = is_fargate && uses_other_clusters(view, cluster);
    let own = (!borrows).then(|| view.instances_in(cluster));
    let lent = borrows.then(|| view.instances());
    own.into_iter().flatten().chain(lent.into_iter().flatten()).filter(is_registered)
}

/// Returns the container instances on which a service's tasks may be placed. See [`hosts`].
pub fn hosts_of<'a>(
    view: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<ContainerInstance>> {
    hosts(view, &service.key.cluster, is_fargate_service(&service.spec))
}

/// Returns whether a cluster's Fargate tasks run on the instances of other clusters, which they do if it has no
/// instances and no Auto Scaling group for Fargate.
pub fn uses_other_clusters(view: &State, cluster: &ClusterName) -> bool {
    !view.instances_in(cluster).any(|instance| instance.status != InstanceStatus::Inactive)
        && own_group(view, cluster).is_none()
}

/// Returns the Auto Scaling group that scales out for a cluster's Fargate tasks. That is the cluster's own group or, if
/// the cluster runs these tasks on other clusters' instances, any Fargate group. If several qualify, returns the first
/// by name.
pub fn backing_group<'a>(view: &'a State, cluster: &ClusterName) -> Option<&'a Group> {
    own_group(view, cluster)
        .or_else(|| backing_groups(view).next().filter(|_| uses_other_clusters(view, cluster)))
}

fn own_group<'a>(view: &'a State, cluster: &ClusterName) -> Option<&'a Group> {
    let joins = |group: &Group| view.asg().status(&group.name).and_then(|status| status.cluster.as_ref());
    backing_groups(view).find(|group| joins(group) == Some(cluster))
}

fn backing_groups(view: &State) -> impl Iterator<Item = &Group> {
    view.asg().groups().map(AsRef::as_ref).filter(|group| group.tuning.backs_fargate && !group.is_deleting)
}

#[cfg(test)]
mod tests {
    use berth_types::ecs::attribute::expression::{Expression, Instance};
    use berth_types::ecs::container_instance::ContainerInstance;
    use berth_types::ecs::isolation::SHARED;

    use super::*;
    use crate::fixture;

    struct Host(ContainerInstance);

    impl Instance for Host {
        fn instance(&self) -> &ContainerInstance {
            &self.0
        }

        fn has_group(&self, _test: &dyn Fn(&str) -> bool) -> bool {
            false
        }
    }

    #[test]
    fn fargate_tasks_need_hosts_that_isolate_and_have_not_opted_out() {
        let constraint = Expression::parse(CONSTRAINT).expect("the constraint is a valid expression");
        let takes = |attributes: &[(&str, Option<&str>)]| {
            let mut instance = fixture::instance(1, "here", 1024, 1024);
            attributes.iter().for_each(|(name, value)| instance.attributes.put(name, *value));
            constraint.evaluate(&Host(instance))
        };
        assert!(takes(&[(SHARED, None)]));
        assert!(takes(&[(SHARED, None), ("berth.fargate", Some("true"))]));
        assert!(!takes(&[(SHARED, None), ("berth.fargate", Some("false"))]));
        assert!(!takes(&[]), "an agent of an earlier version");
    }
}
