//! The handlers of CloudWatch dashboards.

use berth_proto::cloudwatch::v1 as pb;
use berth_proto::cloudwatch::v1::dashboards_server::Dashboards;
use berth_validation::cloudwatch::dashboard;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl Dashboards for Handlers {
    fn put_dashboard(
        &self,
        request: Request<pb::PutDashboardRequest>,
    ) -> Reply<'_, pb::PutDashboardResponse> {
        self.change(request, dashboard::put, |(), _| Ok(pb::PutDashboardResponse::default()))
    }

    fn get_dashboard(
        &self,
        request: Request<pb::GetDashboardRequest>,
    ) -> Reply<'_, pb::GetDashboardResponse> {
        self.read(request, |request, view| dashboard::get(request.dashboard_name(), view))
    }

    fn list_dashboards(
        &self,
        request: Request<pb::ListDashboardsRequest>,
    ) -> Reply<'_, pb::ListDashboardsResponse> {
        self.read(request, |request, view| {
            let page = dashboard::list(request, view)?;
            Ok(pb::ListDashboardsResponse { dashboard_entries: page.items, next_token: page.next_token })
        })
    }

    fn delete_dashboards(
        &self,
        request: Request<pb::DeleteDashboardsRequest>,
    ) -> Reply<'_, pb::DeleteDashboardsResponse> {
        let delete = |request: &pb::DeleteDashboardsRequest, _: &_, _: &mut _| {
            dashboard::delete(&request.dashboard_names)
        };
        self.change(request, delete, |(), _| Ok(pb::DeleteDashboardsResponse {}))
    }
}
