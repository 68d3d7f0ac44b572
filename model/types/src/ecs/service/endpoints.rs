//! How clients reach a service's tasks: its load balancers, Service Connect ports, aliases and Cloud Map registries.

use berth_proto::ecs::v1 as ecs;

use super::Service;
use crate::ecs::task::Task;

/// Returns the Service Connect ports in a service's spec, or an empty slice if Service Connect is disabled.
pub fn connect_ports(spec: &ecs::Service) -> &[ecs::ServiceConnectService] {
    let configuration = spec.service_connect_configuration.as_ref().filter(|it| it.enabled());
    configuration.map(|configuration| configuration.services.as_slice()).unwrap_or_default()
}

/// Returns the network aliases in a Service Connect configuration, or an empty slice if it is disabled.
pub fn network_aliases(connect: Option<&ecs::ServiceConnectConfiguration>) -> &[ecs::NetworkAliases] {
    connect.filter(|connect| connect.enabled()).map_or(&[], |connect| &connect.network_aliases)
}

// === impl Service ===

impl Service {
    /// Returns the load balancers that a task is behind, according to its task set or service revision, each with the
    /// ARN of the task's target group.
    pub fn balancers_of(&self, task: &Task) -> impl Iterator<Item = (&ecs::LoadBalancer, &str)> {
        let set = self.task_sets.iter().find(|set| Some(set.id()) == task.deployment());
        let revision = task.deployment().and_then(|id| self.records.revisions.get(&id));
        let revision = revision.filter(|_| set.is_none());
        let plain = match (set, revision) {
            (Some(set), _) => set.spec.load_balancers.as_slice(),
            (None, Some(_)) => &[],
            (None, None) => &self.spec.load_balancers,
        };
        let plain = plain.iter().map(|balancer| (balancer, balancer.target_group_arn()));
        plain.chain(revision.into_iter().flat_map(|revision| revision.balancers()))
    }

    /// Returns the ARNs of the target groups that the service or its task sets name, including alternate target groups.
    pub fn target_groups(&self) -> impl Iterator<Item = &str> {
        let of_sets = self.task_sets.iter().flat_map(|set| &set.spec.load_balancers);
        self.spec.load_balancers.iter().chain(of_sets).flat_map(|balancer| {
            let alternate = balancer.advanced_configuration.iter();
            alternate
                .map(ecs::AdvancedConfiguration::alternate_target_group_arn)
                .chain([balancer.target_group_arn()])
        })
    }

    /// Returns the ARNs of the target groups in which [`Self::balancers_of`] may put any of the service's tasks, including
    /// those of earlier revisions.
    pub fn possible_target_groups(&self) -> impl Iterator<Item = &str> {
        let revisions = self.records.revisions.values().flat_map(|revision| revision.balancers());
        self.target_groups().chain(revisions.map(|(_, group)| group))
    }

    /// Returns whether any of the service's tasks may be behind a load balancer.
    pub fn is_balanced(&self) -> bool {
        let of = |spec: &ecs::Service| !spec.load_balancers.is_empty();
        let revisions = self.deployments.iter().filter_map(|one| self.records.revisions.get(&one.id));
        of(&self.spec)
            || revisions.into_iter().any(|revision| of(&revision.spec))
            || self.task_sets.iter().any(|set| !set.spec.load_balancers.is_empty())
    }

    /// Returns the Service Connect ports of a task, according to the task's service revision.
    pub fn connect_ports_of(&self, task: &Task) -> &[ecs::ServiceConnectService] {
        let revision = task.deployment().and_then(|id| self.records.revisions.get(&id));
        connect_ports(revision.map_or(&self.spec, |revision| &revision.spec))
    }

    /// Whether the service, or any revision that it still deploys, exposes a Service Connect port.
    pub fn has_connect_ports(&self) -> bool {
        let revisions = self.deployments.iter().filter_map(|one| self.records.revisions.get(&one.id));
        let mut specs = revisions.map(|revision| &revision.spec).chain([&self.spec]);
        specs.any(|spec| !connect_ports(spec).is_empty())
    }

    /// Returns the namespace in the service's Service Connect configuration, or `None` if Service Connect is disabled.
    pub fn namespace(&self) -> Option<&str> {
        let configuration = self.spec.service_connect_configuration.as_ref().filter(|it| it.enabled());
        configuration.map(ecs::ServiceConnectConfiguration::namespace)
    }

    /// Whether the service has network aliases, as Compose services do.
    pub fn has_aliases(&self) -> bool {
        !self.aliases().is_empty()
    }

    pub fn aliases(&self) -> &[ecs::NetworkAliases] {
        network_aliases(self.spec.service_connect_configuration.as_ref())
    }

    /// Returns the service registries of a task, taken from its task set or its service revision.
    pub fn registries_of(&self, task: &Task) -> &[ecs::ServiceRegistry] {
        let set = self.task_sets.iter().find(|set| Some(set.id()) == task.deployment());
        if let Some(set) = set {
            return &set.spec.service_registries;
        }
        let revision = task.deployment().and_then(|id| self.records.revisions.get(&id));
        &revision.map_or(&self.spec, |revision| &revision.spec).service_registries
    }

    /// Returns whether any task of the service may be registered in Cloud Map.
    pub fn is_registered(&self) -> bool {
        self.registries().next().is_some()
    }

    /// Returns all service registries in which the service's tasks may be registered. May contain duplicates.
    pub fn registries(&self) -> impl Iterator<Item = &ecs::ServiceRegistry> {
        let revisions = self.deployments.iter().filter_map(|one| self.records.revisions.get(&one.id));
        let of_revisions = revisions.flat_map(|revision| &revision.spec.service_registries);
        let of_sets = self.task_sets.iter().flat_map(|set| &set.spec.service_registries);
        self.spec.service_registries.iter().chain(of_revisions).chain(of_sets)
    }
}
