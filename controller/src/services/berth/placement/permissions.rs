//! The IAM permissions that each operation of the scheduling API requires.

use berth_proto::scheduler::v1 as pb;
use berth_proto::scheduler::v1::explain_request::Subject;

use crate::api::authorization::{Operations, declare, resources};
use crate::limits::AUTHORIZATION_CHECKS;

pub(super) fn declare(operations: &mut Operations) {
    declare!(operations, ExplainRequest, |request, needs| {
        let (cluster, view) = (request.cluster.as_str(), needs.view);
        needs.on(match &request.subject {
            Some(Subject::Task(task)) => resources::task(cluster, task, view),
            Some(Subject::Service(service)) => resources::service(cluster, service, view),
            Some(Subject::Run(run)) => resources::cluster(run.cluster(), view),
            None => resources::cluster(cluster, view),
        });
    });
    declare!(operations, DrainInstancesRequest | InterruptInstancesRequest, |request, needs| {
        needs.in_cluster(&request.cluster);
        for reference in request.container_instances.iter().take(AUTHORIZATION_CHECKS) {
            let instance = resources::instance(&request.cluster, reference, needs.view);
            needs.on(instance.clone());
            needs.also("ecs:UpdateContainerInstancesState", instance);
        }
    });
    operations.administrator(&["UpdateClusterQuota"]);
    declare!(
        operations,
        DescribeDrainsRequest | DescribeClusterQuotaRequest | WhatIfRequest,
        |request, needs| {
            needs.on(resources::cluster(&request.cluster, needs.view));
        }
    );
    declare!(operations, RebalanceRequest, |request, needs| {
        needs.on(match request.service.as_str() {
            "" => resources::cluster(&request.cluster, needs.view),
            service => resources::service(&request.cluster, service, needs.view),
        });
    });
}
