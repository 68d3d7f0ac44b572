//! The handlers for metric filters. [`super::filtering`] applies the filters.

use berth_proto::logs::v1 as pb;
use berth_proto::logs::v1::metric_filters_server::MetricFilters;
use berth_validation::logs::metric_filter;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl MetricFilters for Handlers {
    fn put_metric_filter(
        &self,
        request: Request<pb::PutMetricFilterRequest>,
    ) -> Reply<'_, pb::PutMetricFilterResponse> {
        self.change(request, metric_filter::put, |(), _| Ok(pb::PutMetricFilterResponse {}))
    }

    fn describe_metric_filters(
        &self,
        request: Request<pb::DescribeMetricFiltersRequest>,
    ) -> Reply<'_, pb::DescribeMetricFiltersResponse> {
        self.read(request, |request, view| {
            let page = metric_filter::describe(request, view)?;
            Ok(pb::DescribeMetricFiltersResponse { metric_filters: page.items, next_token: page.next_token })
        })
    }

    fn delete_metric_filter(
        &self,
        request: Request<pb::DeleteMetricFilterRequest>,
    ) -> Reply<'_, pb::DeleteMetricFilterResponse> {
        let delete = |request: &_, view: &_, _: &mut _| metric_filter::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteMetricFilterResponse {}))
    }

    fn test_metric_filter(
        &self,
        request: Request<pb::TestMetricFilterRequest>,
    ) -> Reply<'_, pb::TestMetricFilterResponse> {
        self.read(request, |request, _| {
            Ok(pb::TestMetricFilterResponse { matches: metric_filter::test(request)? })
        })
    }
}
