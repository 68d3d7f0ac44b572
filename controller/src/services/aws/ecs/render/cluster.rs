//! Renders clusters as API messages.

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::capacity_provider::available_in;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::task_count::{self, TaskCounts};
use berth_state::state::State;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::ServiceStatus;
use pb::ClusterField;

use super::capacity_provider::attachments;
use super::count;

/// The optional fields that a cluster response includes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Include {
    attachments: bool,
    configurations: bool,
    settings: bool,
    statistics: bool,
    tags: bool,
}

/// The numbers of instances, tasks and services in a cluster.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    instances: usize,
    ec2: LaunchTypeCounts,
    fargate: LaunchTypeCounts,
}

/// The numbers of tasks and services of one launch type.
#[derive(Debug, Default, PartialEq, Eq)]
struct LaunchTypeCounts {
    tasks: TaskCounts,
    active_services: usize,
    draining_services: usize,
}

/// Renders a cluster, with the optional fields in `include`.
pub(crate) fn cluster(cluster: &Cluster, view: &State, include: Include) -> pb::Cluster {
    let counts = Counts::of(cluster, view);
    let mut message = cluster.spec.to_owned_message();
    message.cluster_arn = Some(view.scope().cluster(&cluster.name));
    message.cluster_name = Some(cluster.name.to_string());
    message.status = Some(cluster.status.as_str().to_owned());
    message.registered_container_instances_count = Some(count(counts.instances));
    message.running_tasks_count = Some(count(counts.ec2.tasks.running + counts.fargate.tasks.running));
    message.pending_tasks_count = Some(count(counts.ec2.tasks.pending + counts.fargate.tasks.pending));
    message.active_services_count = Some(count(counts.ec2.active_services + counts.fargate.active_services));
    message.capacity_providers = available_in(view, cluster);
    let providers = message.capacity_providers.iter().filter_map(|name| view.capacity_provider(name));
    message.attachments = providers.flat_map(|provider| attachments(provider, view)).collect();
    if !message.attachments.is_empty() {
        message.attachments_status = Some("UPDATE_COMPLETE".to_owned());
    }
    include.clear_unrequested(&mut message);
    if include.statistics {
        message.statistics = counts.statistics();
    }
    message
}

// === impl Include ===

impl Include {
    /// The optional fields that are included in the response to creating or changing a cluster.
    pub(crate) const ECHO: Self =
        Self { attachments: true, configurations: true, settings: true, statistics: false, tags: true };

    /// Selects the optional cluster fields that a request's `include` list names.
    pub(crate) fn new(fields: &[ClusterField]) -> Self {
        Self {
            attachments: fields.contains(&ClusterField::Attachments),
            configurations: fields.contains(&ClusterField::Configurations),
            settings: fields.contains(&ClusterField::Settings),
            statistics: fields.contains(&ClusterField::Statistics),
            tags: fields.contains(&ClusterField::Tags),
        }
    }

    /// Clears the fields that were not requested.
    fn clear_unrequested(self, message: &mut pb::Cluster) {
        if !self.attachments {
            message.attachments.clear();
            message.attachments_status = None;
        }
        if !self.configurations {
            message.configuration = None;
        }
        if !self.settings {
            message.settings.clear();
        }
        if !self.tags {
            message.tags.clear();
        }
    }
}

// === impl Counts ===

impl Counts {
    fn of(cluster: &Cluster, view: &State) -> Self {
        let registered =
            view.instances_in(&cluster.name).filter(|instance| instance.status != InstanceStatus::Inactive);
        let (fargate, ec2) = task_count::of_cluster(view, &cluster.name);
        let mut counts = Self { instances: registered.count(), ..Self::default() };
        (counts.fargate.tasks, counts.ec2.tasks) = (fargate, ec2);
        for service in view.services_in(&cluster.name).filter(|it| it.key.name.daemon().is_none()) {
            let of_type = if fargate::is_fargate_service(&service.spec) {
                &mut counts.fargate
            } else {
                &mut counts.ec2
            };
            of_type.active_services += usize::from(service.status == ServiceStatus::Active);
            of_type.draining_services += usize::from(service.status == ServiceStatus::Draining);
        }
        counts
    }

    /// Returns the cluster's statistics. As in ECS, all tasks and services on registered container instances count
    /// under the EC2 launch type.
    fn statistics(&self) -> Vec<pb::KeyValuePair> {
        let Self { ec2, fargate, .. } = self;
        let pairs = [
            ("runningEC2TasksCount", ec2.tasks.running.to_string()),
            ("runningFargateTasksCount", fargate.tasks.running.to_string()),
            ("pendingEC2TasksCount", ec2.tasks.pending.to_string()),
            ("pendingFargateTasksCount", fargate.tasks.pending.to_string()),
            ("activeEC2ServiceCount", ec2.active_services.to_string()),
            ("activeFargateServiceCount", fargate.active_services.to_string()),
            ("drainingEC2ServiceCount", ec2.draining_services.to_string()),
            ("drainingFargateServiceCount", fargate.draining_services.to_string()),
        ];
        pairs
            .into_iter()
            .map(|(name, value)| pb::KeyValuePair { name: Some(name.to_owned()), value: Some(value) })
            .collect()
    }
}
