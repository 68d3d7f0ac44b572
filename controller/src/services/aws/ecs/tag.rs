//! The handlers that tag existing ECS resources.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::tags_server::Tags;
use berth_validation::ecs::tag as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl Tags for Handlers {
    fn tag_resource(&self, request: Request<pb::TagResourceRequest>) -> Reply<'_, pb::TagResourceResponse> {
        self.change(
            request,
            |request, view, _| validate::put(request, view),
            |(), _| Ok(pb::TagResourceResponse {}),
        )
    }

    fn untag_resource(
        &self,
        request: Request<pb::UntagResourceRequest>,
    ) -> Reply<'_, pb::UntagResourceResponse> {
        self.change(
            request,
            |request, view, _| validate::remove(request, view),
            |(), _| Ok(pb::UntagResourceResponse {}),
        )
    }

    fn list_tags_for_resource(
        &self,
        request: Request<pb::ListTagsForResourceRequest>,
    ) -> Reply<'_, pb::ListTagsForResourceResponse> {
        self.read(request, |request, view| {
            Ok(pb::ListTagsForResourceResponse { tags: validate::list(request, view)? })
        })
    }
}
