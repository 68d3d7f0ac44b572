//! Tasks on capacity whose hosts are not shown to who runs them: launch type FARGATE, and the providers FARGATE and FARGATE_SPOT.
//! Here they run beside all others, and keep off their host.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;

use crate::core::id::{ClusterName, TaskId};
use crate::core::wire::Wire;
use crate::ecs::capacity_provider::SPOT;
use crate::ecs::cluster::Cluster;
use crate::ecs::container_instance::{ContainerInstance, InstanceStatus};
use crate::ecs::placement::{Constraint, PlacementRules};
use crate::ecs::service::Service;
use crate::ecs::task::{DesiredStatus, Task};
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

/// Divides tasks between the providers of a strategy: first the base of one, then so that their numbers are as their weights.
struct Division<'a> {
    items: &'a [pb::CapacityProviderStrategyItem],
    counts: Vec<i64>,
}

/// Whether the tasks of a service are such.
pub fn is_of(spec: &pb::Service) -> bool {
    spec.launch_type() == pb::LaunchType::Fargate || !spec.capacity_provider_strategy.is_empty()
}

/// Whether a task is one.
pub fn is_one(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|spec| spec.launch_type() == pb::LaunchType::Fargate)
}

/// Where they may run. Callers have no say in that.
pub fn rules() -> PlacementRules {
    PlacementRules { constraints: vec![Constraint::MemberOf(CONSTRAINT.to_owned())], ..Default::default() }
}

/// The rules of a service as they are now.
pub(crate) fn placement_of<'a>(service: &'a Service, view: &State) -> Cow<'a, PlacementRules> {
    let strategy = is_of(&service.spec).then_some(&*service.spec.capacity_provider_strategy);
    placement(&service.placement, strategy, view.cluster(&service.key.cluster))
}

/// The rules of tasks in a cluster, which have a strategy if they are such, be it an empty one. What may be interrupted goes where
/// nobody has done so, and the cluster may demand more isolation than they need.
pub fn placement<'a>(
    rules: &'a PlacementRules,
    strategy: Option<&[pb::CapacityProviderStrategyItem]>,
    cluster: Option<&Cluster>,
) -> Cow<'a, PlacementRules> {
    let Some(strategy) = strategy else { return Cow::Borrowed(rules) };
    let is_spot = strategy.iter().any(|item| item.capacity_provider() == SPOT);
    let wants_sandbox = cluster.is_some_and(Cluster::demands_sandboxes);
    let more = [(is_spot, SPOT_CONSTRAINT), (wants_sandbox, SANDBOX_CONSTRAINT)];
    let mut more = more.into_iter().filter(|(holds, _)| *holds).peekable();
    if more.peek().is_none() {
        return Cow::Borrowed(rules);
    }
    let mut rules = rules.clone();
    rules.constraints.extend(more.map(|(_, constraint)| Constraint::MemberOf(constraint.to_owned())));
    Cow::Owned(rules)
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
    let borrows = is_fargate && !view.instances_in(cluster).any(|instance| is_registered(&instance));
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

/// Gives new tasks of a deployment their providers, those that it has and that stay being counted.
pub(crate) fn divide_service(
    service: &Service,
    view: &State,
    leaving: &BTreeSet<TaskId>,
    tasks: &mut [Task],
) {
    let strategy = &service.spec.capacity_provider_strategy;
    if strategy.is_empty() {
        return;
    }
    let deployment = tasks.first().and_then(Task::deployment);
    let stays = |task: &&std::sync::Arc<Task>| {
        task.deployment() == deployment
            && task.desired == DesiredStatus::Running
            && !task.is_stopped()
            && !leaving.contains(&task.id)
    };
    divide(strategy, view.tasks_of(&service.key).filter(stays).map(AsRef::as_ref), tasks);
}

/// Gives new tasks their providers.
pub(crate) fn divide<'a>(
    strategy: &[pb::CapacityProviderStrategyItem],
    present: impl Iterator<Item = &'a Task>,
    tasks: &mut [Task],
) {
    let mut division = Division::new(strategy);
    for task in present {
        division.count(task.spec.as_ref().map_or("", |spec| spec.capacity_provider_name()));
    }
    // Tasks with the same provider share what they show.
    let mut specs: BTreeMap<&str, Wire<pb::Task>> = BTreeMap::new();
    for task in tasks {
        let Some(provider) = division.next_provider() else { return };
        let spec = specs.entry(provider).or_insert_with(|| {
            let spec = task.spec.as_ref().map(Wire::to_owned_message).unwrap_or_default();
            Wire::new(pb::Task { capacity_provider_name: Some(provider.to_owned()), ..spec })
        });
        task.spec = Some(spec.clone());
    }
}

// === impl Division ===

impl<'a> Division<'a> {
    fn new(items: &'a [pb::CapacityProviderStrategyItem]) -> Self {
        Self { items, counts: vec![0; items.len()] }
    }

    /// A task is there already.
    fn count(&mut self, provider: &str) {
        let at = self.items.iter().position(|item| item.capacity_provider() == provider);
        if let Some(count) = at.and_then(|at| self.counts.get_mut(at)) {
            *count += 1;
        }
    }

    fn next_provider(&mut self) -> Option<&'a str> {
        let places = || self.items.iter().zip(&self.counts).enumerate();
        let below_base = places().find(|(_, (item, count))| **count < i64::from(item.base()));
        let weighted = || {
            let weighted = places().filter(|(_, (item, _))| item.weight() > 0);
            weighted.min_by(|(_, one), (_, other)| by_share(*one, *other))
        };
        // One that stands alone needs no weight.
        let at = below_base.or_else(weighted).or_else(|| places().next())?.0;
        self.counts[at] += 1;
        Some(self.items[at].capacity_provider())
    }
}

/// Whose number beyond its base is smaller, measured by its weight.
fn by_share(
    (one, ones): (&pb::CapacityProviderStrategyItem, &i64),
    (other, others): (&pb::CapacityProviderStrategyItem, &i64),
) -> Ordering {
    let beyond = |item: &pb::CapacityProviderStrategyItem, count: i64| count - i64::from(item.base());
    let (ones, others) = (beyond(one, *ones), beyond(other, *others));
    (ones * i64::from(other.weight())).cmp(&(others * i64::from(one.weight())))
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

    fn item(provider: &str, base: i32, weight: i32) -> pb::CapacityProviderStrategyItem {
        pb::CapacityProviderStrategyItem {
            capacity_provider: Some(provider.to_owned()),
            base: Some(base),
            weight: Some(weight),
        }
    }

    fn divided(items: &[pb::CapacityProviderStrategyItem], count: usize) -> String {
        let mut division = Division::new(items);
        let letter = |provider: &str| if provider.ends_with("SPOT") { 's' } else { 'f' };
        (0..count).filter_map(|_| division.next_provider()).map(letter).collect()
    }

    #[test]
    fn tasks_are_divided_by_base_and_weight() {
        let rows = [
            (vec![item("FARGATE", 2, 1), item("FARGATE_SPOT", 0, 3)], "fffsssfsss"),
            (vec![item("FARGATE", 0, 1), item("FARGATE_SPOT", 0, 1)], "fsfsfsfsfs"),
            (vec![item("FARGATE", 1, 0), item("FARGATE_SPOT", 0, 1)], "fsssssssss"),
            (vec![item("FARGATE_SPOT", 0, 0)], "ssssssssss"),
            (vec![], ""),
        ];
        for (items, expected) in rows {
            assert_eq!(divided(&items, 10), expected);
        }
    }

    #[test]
    fn tasks_that_are_there_count() {
        let items = [item("FARGATE", 1, 1), item("FARGATE_SPOT", 0, 1)];
        let mut division = Division::new(&items);
        for provider in ["FARGATE", "FARGATE", "FARGATE", "elsewhere"] {
            division.count(provider);
        }
        let next: Vec<_> = (0..3).filter_map(|_| division.next_provider()).collect();
        assert_eq!(next, ["FARGATE_SPOT", "FARGATE_SPOT", "FARGATE"]);
    }
}
