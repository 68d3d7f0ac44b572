//! The IAM permissions that each operation of the capacity API requires.
//!
//! A group's description names tasks and volumes, so a group counts as a resource of the cluster that its machines
//! join.

use berth_proto::capacity::v1 as pb;
use berth_state::autoscaling::view::arn;

use super::render::cluster_of;
use crate::api::authorization::{Operations, Resource, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.any_resource(&["DescribeMachineDrivers"]);
    declare!(operations, ListCapacityGroupsRequest, |request, needs| {
        if !request.cluster.is_empty() {
            needs.on(resources::cluster(&request.cluster, needs.view));
        }
    });
    declare!(operations, DescribeCapacityGroupRequest, |request, needs| {
        let view = needs.view;
        let Some(group) = view.asg().group(&request.name) else { return };
        let resource = match cluster_of(group, view, &needs.deployment.asg().drivers) {
            Some(cluster) => resources::in_cluster(arn(group, view), &cluster, view),
            None => Resource::new(arn(group, view)),
        };
        needs.on(resource.tags(group.tags.iter().map(|(key, tag)| (key, &tag.value))));
    });
}
