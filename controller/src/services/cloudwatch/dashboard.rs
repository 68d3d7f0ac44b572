//! The handlers of CloudWatch dashboards.

use berth_model::cloudwatch::validate::dashboard;
use berth_proto::cloudwatch::v1 as pb;
use berth_proto::cloudwatch::v1::dashboards_server::Dashboards;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};

impl Dashboards for Handlers {
    async fn put_dashboard(
        &self,
        request: Request<pb::PutDashboardRequest>,
    ) -> RpcResult<pb::PutDashboardResponse> {
        self.change(request, dashboard::put, |(), _| Ok(pb::PutDashboardResponse::default())).await
    }

    async fn get_dashboard(
        &self,
        request: Request<pb::GetDashboardRequest>,
    ) -> RpcResult<pb::GetDashboardResponse> {
        self.read(request, |request, view| dashboard::get(request.dashboard_name(), view)).await
    }

    async fn list_dashboards(
        &self,
        request: Request<pb::ListDashboardsRequest>,
    ) -> RpcResult<pb::ListDashboardsResponse> {
        let response = self.read(request, |request, view| {
            let page = dashboard::list(request, view)?;
            Ok(pb::ListDashboardsResponse { dashboard_entries: page.items, next_token: page.next_token })
        });
        response.await
    }

    async fn delete_dashboards(
        &self,
        request: Request<pb::DeleteDashboardsRequest>,
    ) -> RpcResult<pb::DeleteDashboardsResponse> {
        let delete = |request: &pb::DeleteDashboardsRequest, _: &_, _: &mut _| {
            dashboard::delete(&request.dashboard_names)
        };
        self.change(request, delete, |(), _| Ok(pb::DeleteDashboardsResponse {})).await
    }
}
