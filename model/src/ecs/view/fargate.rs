//! Tasks on capacity whose hosts are not shown to who runs them: launch type FARGATE, and the providers FARGATE and FARGATE_SPOT.
//! Here they run beside all others, and keep off their host.

use std::borrow::Cow;
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;

use crate::autoscaling::Group;
use crate::core::id::ClusterName;
use crate::ecs::capacity_provider::{self, SPOT};
use crate::ecs::cluster::Cluster;
use crate::ecs::container_instance::{ContainerInstance, InstanceStatus};
use crate::ecs::placement::{Constraint, PlacementRules};
use crate::ecs::service::Service;
use crate::ecs::task::Task;
use crate::state::State;

/// The platform version that a caller gets who names none.
pub const LATEST: &str = "LATEST";
/// What that is. Source: ECS developer guide, "Fargate platform versions for Linux".
pub const NEWEST_VERSION: &str = "1.4.0";
/// Of tasks and services. Source: ECS API, `Task.platformFamily`.
pub const FAMILY: &str = "Linux";
/// The attribute of an agent that keeps tasks off their host and its other tasks. The first versions of it do not.
pub const SHARED: &str = "berth.isolation.shared";
/// The attribute of an agent that keeps them from the kernel of their host as well, in a sandbox of gVisor.
pub const SANDBOX: &str = "berth.isolation.sandbox";
/// An operator keeps such tasks away from an instance by an attribute of his own.
const CONSTRAINT: &str = "attribute:berth.isolation.shared exists and not(attribute:berth.fargate == false)";

/// The same for those of FARGATE_SPOT, see [`crate::ecs::interruption`].
const SPOT_CONSTRAINT: &str = "attribute:berth.interrupted !exists";

/// The same in a cluster that demands sandboxes.
const SANDBOX_CONSTRAINT: &str = "attribute:berth.isolation.sandbox exists";

/// The storage of a task that asks for none. Source: ECS developer guide, "Fargate task ephemeral storage".
const STORAGE_GIB: i32 = 20;

/// Whether the tasks of a service are such.
pub fn is_of(spec: &pb::Service) -> bool {
    capacity_provider::is_fargate(spec)
}

/// Whether a task is one.
pub fn is_one(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|spec| spec.launch_type() == pb::LaunchType::Fargate)
}

/// Where they may run. Callers have no say in that.
pub fn rules() -> PlacementRules {
    PlacementRules { constraints: vec![Constraint::MemberOf(CONSTRAINT.to_owned())], ..Default::default() }
}

/// The rules of tasks in a cluster, which have a strategy if they are such, be it an empty one. What may be interrupted goes where
/// nobody has done so, and the cluster may demand more isolation than they need.
pub fn placement<'a>(
    mut rules: Cow<'a, PlacementRules>,
    strategy: Option<&[pb::CapacityProviderStrategyItem]>,
    cluster: Option<&Cluster>,
) -> Cow<'a, PlacementRules> {
    let Some(strategy) = strategy else { return rules };
    let is_spot = strategy.iter().any(|item| item.capacity_provider() == SPOT);
    let wants_sandbox = cluster.is_some_and(Cluster::demands_sandboxes);
    let more = [(is_spot, SPOT_CONSTRAINT), (wants_sandbox, SANDBOX_CONSTRAINT)];
    for (_, constraint) in more.into_iter().filter(|(holds, _)| *holds) {
        rules.to_mut().constraints.push(Constraint::MemberOf(constraint.to_owned()));
    }
    rules
}

/// The number of a platform version that may be `LATEST`.
pub fn version_number(version: &str) -> &str {
    if version == LATEST || version.is_empty() { NEWEST_VERSION } else { version }
}

/// What a task shows of the capacity that it runs on.
pub fn shown(definition: &pb::TaskDefinition, platform_version: &str) -> pb::Task {
    let asked = definition.ephemeral_storage.and_then(|storage| storage.size_in_gib);
    let size_in_gib = Some(asked.unwrap_or(STORAGE_GIB));
    pb::Task {
        launch_type: Some(pb::LaunchType::Fargate.into()),
        platform_version: Some(version_number(platform_version).to_owned()),
        platform_family: Some(FAMILY.to_owned()),
        ephemeral_storage: Some(pb::EphemeralStorage { size_in_gib }),
        fargate_ephemeral_storage: Some(pb::TaskEphemeralStorage { size_in_gib, kms_key_id: None }),
        ..pb::Task::default()
    }
}

/// The instances that may get tasks of a cluster, by id. One that has none of its own gets those of the others for tasks of
/// Fargate: whoever starts them need not know of any.
pub fn hosts<'a>(
    view: &'a State,
    cluster: &'a ClusterName,
    is_fargate: bool,
) -> impl Iterator<Item = &'a Arc<ContainerInstance>> {
    let is_registered = |instance: &&Arc<ContainerInstance>| instance.status != InstanceStatus::Inactive;
    let borrows = is_fargate && borrows(view, cluster);
    let own = (!borrows).then(|| view.instances_in(cluster));
    let lent = borrows.then(|| view.instances());
    own.into_iter().flatten().chain(lent.into_iter().flatten()).filter(is_registered)
}

/// The same for the tasks of a service.
pub(crate) fn hosts_of<'a>(
    view: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<ContainerInstance>> {
    hosts(view, &service.key.cluster, is_of(&service.spec))
}

/// Whether the Fargate tasks of a cluster run on the instances of other clusters: it has none, and no group backs it.
pub fn borrows(view: &State, cluster: &ClusterName) -> bool {
    !view.instances_in(cluster).any(|instance| instance.status != InstanceStatus::Inactive)
        && own_group(view, cluster).is_none()
}

/// The group that grows for the Fargate tasks of a cluster: its own, or any if it borrows. Of several, the first by name.
pub fn backing_group<'a>(view: &'a State, cluster: &ClusterName) -> Option<&'a Group> {
    own_group(view, cluster).or_else(|| backing_groups(view).next().filter(|_| borrows(view, cluster)))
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
    use super::*;
    use crate::ecs::attribute::expression::{Expression, Instance};
    use crate::ecs::container_instance::ContainerInstance;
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
    fn only_hosts_that_isolate_them_and_want_them_get_tasks() {
        let constraint = Expression::parse(CONSTRAINT).expect("an expression");
        let takes = |attributes: &[(&str, Option<&str>)]| {
            let mut instance = fixture::instance(1, "here", 1024, 1024);
            attributes.iter().for_each(|(name, value)| instance.attributes.put(name, *value));
            constraint.holds(&Host(instance))
        };
        assert!(takes(&[(SHARED, None)]));
        assert!(takes(&[(SHARED, None), ("berth.fargate", Some("true"))]));
        assert!(!takes(&[(SHARED, None), ("berth.fargate", Some("false"))]));
        assert!(!takes(&[]), "an agent of an earlier version");
    }
}
