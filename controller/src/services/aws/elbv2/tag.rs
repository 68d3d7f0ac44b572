//! The handlers for the tags of load balancers and their related resources.

use berth_proto::elb::v2 as pb;
use berth_proto::elb::v2::tags_server::Tags;
use berth_validation::elbv2::tag as validate;
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::config::region::SelectedRegion;

/// A change to the tags of one resource: the tags to set, and the keys to remove.
type Change = (Vec<pb::Tag>, Vec<String>);

impl Tags for Handlers {
    async fn add_tags(&self, request: Request<pb::AddTagsRequest>) -> RpcResult<pb::AddTagsResponse> {
        let (metadata, extensions, message) = request.into_parts();
        let change = (message.tags, Vec::new());
        let request = Request::from_parts(metadata, extensions, (message.resource_arns, change));
        self.change_tags(request).await?;
        Ok(Response::new(pb::AddTagsResponse {}))
    }

    async fn remove_tags(
        &self,
        request: Request<pb::RemoveTagsRequest>,
    ) -> RpcResult<pb::RemoveTagsResponse> {
        let (metadata, extensions, message) = request.into_parts();
        let change = (Vec::new(), message.tag_keys);
        let request = Request::from_parts(metadata, extensions, (message.resource_arns, change));
        self.change_tags(request).await?;
        Ok(Response::new(pb::RemoveTagsResponse {}))
    }

    fn describe_tags(
        &self,
        request: Request<pb::DescribeTagsRequest>,
    ) -> Reply<'_, pb::DescribeTagsResponse> {
        self.read(request, |request, view| {
            let tag_descriptions = validate::describe(&request.resource_arns, view)?;
            Ok(pb::DescribeTagsResponse { tag_descriptions })
        })
    }
}

// === impl Handlers ===

impl Handlers {
    /// Changes the tags of several resources, after checking that all of them exist.
    async fn change_tags(&self, request: Request<(Vec<String>, Change)>) -> RpcResult<()> {
        let (metadata, extensions, (arns, change)) = request.into_parts();
        let view = self.shared().linearized_view(SelectedRegion::of(&extensions)).await?;
        validate::check(&arns, &view).map_err(Error::from)?;
        for arn in arns {
            let one = Request::from_parts(metadata.clone(), extensions.clone(), (arn, change.clone()));
            let decide = |(arn, (put, remove)): &(String, Change), view: &_, _: &mut _| {
                validate::change(arn, put, remove, view)
            };
            self.change(one, decide, |(), _| Ok(())).await?;
        }
        Ok(Response::new(()))
    }
}
