//! The handlers of EC2 tags. The tags of hosts are listed here, but set through the ECS API.

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::tags_server::Tags;
use berth_validation::ec2::tag::{Edit, edit};
use tonic::Request;

use super::render;
use super::select::{page, select};
use crate::api::handlers::{Handlers, Reply};

impl Tags for Handlers {
    fn create_tags(&self, request: Request<pb::CreateTagsRequest>) -> Reply<'_, pb::CreateTagsResponse> {
        self.edit_vpc(
            request,
            |request, catalog, _| edit(Edit::Put, &request.resources, &request.tags, catalog),
            |(), _| pb::CreateTagsResponse { is_done: Some(true) },
        )
    }

    fn delete_tags(&self, request: Request<pb::DeleteTagsRequest>) -> Reply<'_, pb::DeleteTagsResponse> {
        self.edit_vpc(
            request,
            |request, catalog, _| edit(Edit::Remove, &request.resources, &request.tags, catalog),
            |(), _| pb::DeleteTagsResponse { is_done: Some(true) },
        )
    }

    fn describe_tags(
        &self,
        request: Request<pb::DescribeTagsRequest>,
    ) -> Reply<'_, pb::DescribeTagsResponse> {
        self.read_vpc(request, |request, catalog| {
            let (tags, next_token) = select(render::tag_descriptions(catalog), &page!(request))?;
            Ok(pb::DescribeTagsResponse { tags, next_token })
        })
    }
}
