//! Formats ECS clusters as tables and text.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::{Cluster, ClusterSetting};

use super::{count, tags};
use crate::details::Details;
use crate::table::{Cell, Table, Visibility};

/// Returns a table with one row per cluster.
pub(crate) fn table(clusters: &[Cluster]) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("INSTANCES", Visibility::IfRoom(1)),
        ("SERVICES", Visibility::IfRoom(2)),
        ("RUNNING", Visibility::Always),
        ("PENDING", Visibility::IfRoom(3)),
        ("ARN", Visibility::Wide),
    ]);
    for cluster in clusters {
        table.row([
            cluster.cluster_name().into(),
            Cell::status(cluster.status()),
            count(cluster.registered_container_instances_count).into(),
            count(cluster.active_services_count).into(),
            count(cluster.running_tasks_count).into(),
            count(cluster.pending_tasks_count).into(),
            cluster.cluster_arn().into(),
        ]);
    }
    table
}

/// Returns the detail view of a cluster.
pub(crate) fn details(cluster: &Cluster) -> Details {
    let setting = |setting: &ClusterSetting| format!("{}={}", setting.name().aws_name(), setting.value());
    let mut details = Details::new();
    details
        .field("Name", cluster.cluster_name())
        .field("ARN", cluster.cluster_arn())
        .field("Status", cluster.status())
        .field("Container instances", count(cluster.registered_container_instances_count))
        .field("Services", count(cluster.active_services_count))
        .field("Running tasks", count(cluster.running_tasks_count))
        .field("Pending tasks", count(cluster.pending_tasks_count))
        .field("Capacity providers", cluster.capacity_providers.join(", "))
        .field("Default strategy", super::strategy(&cluster.default_capacity_provider_strategy))
        .field("Settings", cluster.settings.iter().map(setting).collect::<Vec<_>>().join(", "))
        .field("Tags", tags(&cluster.tags));
    let statistic = |pair: &berth_proto::ecs::v1::KeyValuePair| format!("{}: {}", pair.name(), pair.value());
    details.lines("Statistics", cluster.statistics.iter().map(statistic).collect());
    details
}
