//! The handlers of TagResource, UntagResource and ListTagsForResource, for services that name the resource by its ARN.

/// Implements the three handlers inside a service's `impl … for Handlers`. It is a macro because every protobuf package
/// has its own trait and messages. The caller imports the package as `pb`, and passes two functions of the model:
///
/// * `change(arn, tags, removed_keys, view)` validates a change. It must enforce the limit on the resulting tags, which
///   `core::tag::update` does.
/// * `list(arn, view)` returns the tags.
macro_rules! tag_handlers {
    ($change:path, $list:path) => {
        fn tag_resource(
            &self,
            request: tonic::Request<pb::TagResourceRequest>,
        ) -> $crate::api::handlers::Reply<'_, pb::TagResourceResponse> {
            let tag = |request: &pb::TagResourceRequest, view: &_, _: &mut _| {
                $change(request.resource_arn(), &request.tags, &[], view)
            };
            self.change(request, tag, |(), _| Ok(pb::TagResourceResponse {}))
        }

        fn untag_resource(
            &self,
            request: tonic::Request<pb::UntagResourceRequest>,
        ) -> $crate::api::handlers::Reply<'_, pb::UntagResourceResponse> {
            let untag = |request: &pb::UntagResourceRequest, view: &_, _: &mut _| {
                // Tags are a list in some packages and a map in others.
                let no_tags = pb::TagResourceRequest::default().tags;
                $change(request.resource_arn(), &no_tags, &request.tag_keys, view)
            };
            self.change(request, untag, |(), _| Ok(pb::UntagResourceResponse {}))
        }

        #[allow(clippy::needless_update, reason = "only some responses have a next token")]
        fn list_tags_for_resource(
            &self,
            request: tonic::Request<pb::ListTagsForResourceRequest>,
        ) -> $crate::api::handlers::Reply<'_, pb::ListTagsForResourceResponse> {
            self.read(request, |request, view| {
                let tags = $list(request.resource_arn(), view)?;
                Ok(pb::ListTagsForResourceResponse { tags, ..Default::default() })
            })
        }
    };
}
pub(crate) use tag_handlers;
