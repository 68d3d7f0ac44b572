//! The definition of the gRPC service that explains placement, drains instances and rebalances tasks.

use berth_proto::scheduler::v1 as pb;

use super::reconcile;
use crate::api::scope::request_scope;
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.scheduler.v1",
    aws: None,
    is_throttled: false,
    routes: routes![
        pb::scheduler_server::SchedulerServer,
        pb::quotas_server::QuotasServer,
        pb::forecasts_server::ForecastsServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[reconcile::start_rebalance],
    jobs: &[],
};

request_scope! {
    cluster(|request| Some(&request.cluster)):
    ExplainRequest,
    DrainInstancesRequest,
    InterruptInstancesRequest,
    DescribeDrainsRequest,
    RebalanceRequest,
    WhatIfRequest,
    UpdateClusterQuotaRequest,
    DescribeClusterQuotaRequest,
}
