//! Computes the tags of a new task.

use crate::core::id::{ClusterName, ServiceName};
use crate::core::tag::{TAGS_PER_RESOURCE, Tag};

/// Merges the tags of a new task. For duplicate keys, `managed` takes precedence over `own`, and `own` over
/// `propagated`. Tags beyond the per-resource limit are dropped.
pub fn of_task(own: &[Tag], propagated: &[Tag], managed: &[Tag]) -> Vec<Tag> {
    let mut tags: Vec<Tag> = Vec::new();
    for tag in managed.iter().chain(own).chain(propagated) {
        if tags.iter().all(|other| other.key != tag.key) && tags.len() < TAGS_PER_RESOURCE {
            tags.push(tag.clone());
        }
    }
    tags
}

/// Returns the tags that `enableECSManagedTags` adds to tasks.
pub fn managed(cluster: &ClusterName, service: Option<&ServiceName>) -> Vec<Tag> {
    let tag = |key: &str, value: &str| Tag { key: key.to_owned(), value: value.to_owned() };
    let mut tags = vec![tag("aws:ecs:clusterName", cluster.as_str())];
    tags.extend(service.map(|name| tag("aws:ecs:serviceName", name.as_str())));
    tags
}
