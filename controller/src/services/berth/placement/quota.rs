//! The handlers for the quotas of clusters.

use berth_proto::scheduler::v1 as pb;
use berth_proto::scheduler::v1::quotas_server::Quotas;
use berth_validation::placement::quota;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl Quotas for Handlers {
    fn update_cluster_quota(
        &self,
        request: Request<pb::UpdateClusterQuotaRequest>,
    ) -> Reply<'_, pb::UpdateClusterQuotaResponse> {
        let update = |request: &_, view: &_, _: &mut _| quota::update(request, view);
        self.change(request, update, |cluster, view| {
            Ok(pb::UpdateClusterQuotaResponse { quota: Some(quota::describe(&cluster, view)) })
        })
    }

    fn describe_cluster_quota(
        &self,
        request: Request<pb::DescribeClusterQuotaRequest>,
    ) -> Reply<'_, pb::DescribeClusterQuotaResponse> {
        self.read(request, |request, view| {
            let cluster = quota::find(&request.cluster, view)?;
            Ok(pb::DescribeClusterQuotaResponse { quota: Some(quota::describe(&cluster, view)) })
        })
    }
}
