//! Tags as EC2 has them: the handlers. Those of hosts are told here, and put with the calls of ECS.

use berth_model::ec2::validate::{launch_template, permission as validate};
use berth_model::state::State;
use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::tags_server::Tags;
use tonic::{Request, Response};

use super::render;
use super::select::{Asked, select};
use crate::api::error::Error;
use crate::api::handlers::{Answer, Handlers};
use crate::region::Chosen;

impl Tags for Handlers {
    async fn create_tags(&self, request: Request<pb::CreateTagsRequest>) -> Answer<pb::CreateTagsResponse> {
        self.check(&request, &request.get_ref().resources).await?;
        for one in each(request, |request: &pb::CreateTagsRequest| request.resources.clone()) {
            let put = |(id, request): &(String, pb::CreateTagsRequest), view: &State, _: &mut _| match view
                .launch_templates()
                .by_id(id)
            {
                Some(template) => launch_template::put_tags(template, &request.tags),
                None => validate::put_tags(id, &request.tags, view),
            };
            self.change(one, put, |(), _| Ok(())).await?;
        }
        Ok(Response::new(pb::CreateTagsResponse { is_done: Some(true) }))
    }

    async fn delete_tags(&self, request: Request<pb::DeleteTagsRequest>) -> Answer<pb::DeleteTagsResponse> {
        self.check(&request, &request.get_ref().resources).await?;
        for one in each(request, |request: &pb::DeleteTagsRequest| request.resources.clone()) {
            let remove = |(id, request): &(String, pb::DeleteTagsRequest), view: &State, _: &mut _| match view
                .launch_templates()
                .by_id(id)
            {
                Some(template) => launch_template::remove_tags(template, &request.tags),
                None => validate::remove_tags(id, &request.tags, view),
            };
            self.change(one, remove, |(), _| Ok(())).await?;
        }
        Ok(Response::new(pb::DeleteTagsResponse { is_done: Some(true) }))
    }

    async fn describe_tags(
        &self,
        request: Request<pb::DescribeTagsRequest>,
    ) -> Answer<pb::DescribeTagsResponse> {
        let answer = self.read(request, |request, view| {
            let asked = Asked {
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
                ..Asked::default()
            };
            let (tags, next_token) = select(render::tag_descriptions(view, &self.drivers()), &asked)?;
            Ok(pb::DescribeTagsResponse { tags, next_token })
        });
        answer.await
    }
}

// === impl Handlers ===

impl Handlers {
    /// All of them, before the first is changed.
    async fn check<Q>(&self, request: &Request<Q>, resources: &[String]) -> Result<(), Error> {
        let view = self.shared().linearized_view(Chosen::of(request.extensions())).await?;
        let mut others = resources.iter().filter(|id| view.launch_templates().by_id(id).is_none());
        others.try_for_each(|id| validate::tagged(id, &view).map(|_| ()))?;
        Ok(())
    }
}

/// A request for each resource that one names.
fn each<Q: Clone>(request: Request<Q>, resources: fn(&Q) -> Vec<String>) -> Vec<Request<(String, Q)>> {
    let (metadata, extensions, message) = request.into_parts();
    let one = |id: String| Request::from_parts(metadata.clone(), extensions.clone(), (id, message.clone()));
    resources(&message).into_iter().map(one).collect()
}
