//! The tags of a new task.

use crate::core::id::{ClusterName, ServiceName};
use crate::core::tag::{TAGS_PER_RESOURCE, Tag};

/// Tags of a new task: its own, then those of what propagates to it, and the managed ones; of two with the same key
/// managed ones win over its own and those over propagated ones, and what is beyond the limit goes.
pub fn of_task(own: &[Tag], propagated: &[Tag], managed: &[Tag]) -> Vec<Tag> {
    let mut tags: Vec<Tag> = Vec::new();
    for tag in managed.iter().chain(own).chain(propagated) {
        if tags.iter().all(|other| other.key != tag.key) && tags.len() < TAGS_PER_RESOURCE {
            tags.push(tag.clone());
        }
    }
    tags
}

/// The tags that `enableECSManagedTags` puts on tasks.
pub fn managed(cluster: &ClusterName, service: Option<&ServiceName>) -> Vec<Tag> {
    let tag = |key: &str, value: &str| Tag { key: key.to_owned(), value: value.to_owned() };
    let mut tags = vec![tag("aws:ecs:clusterName", cluster.as_str())];
    tags.extend(service.map(|name| tag("aws:ecs:serviceName", name.as_str())));
    tags
}
