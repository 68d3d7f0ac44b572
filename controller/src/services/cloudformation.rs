//! The handlers of CloudFormation. Requests are validated here and not in the model, because validation calls other
//! services.

use berth_model::cloudformation::Command;
use berth_model::cloudformation::limits::REASON_BYTES;
use berth_model::cloudformation::view::invalid;
use berth_model::core::error::ApiError;
use berth_model::state::State;
use berth_model::validate::Decided;
use berth_proto::cloudformation::v1 as pb;
use berth_proto::cloudformation::v1::stacks_server::Stacks;
use berth_stack::template::Template;
use tonic::{Request, Response};

use self::data_key::compute;
use self::session::Session;
use crate::api::error::Error;
use crate::api::handlers::{Answer, Handlers};
use crate::api::scope::InCluster;

mod account;
mod change_set;
mod data_key;
pub(super) mod definition;
mod describe;
mod engine;
mod find;
mod operation;
mod permissions;
mod preview;
mod proposal;
mod render;
mod session;
mod source;

/// Truncates a status reason to the length that the state stores.
fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(REASON_BYTES)].to_owned()
}

/// Formats problems one per line, as many as fit into `limit` bytes.
fn listed(problems: &[String], limit: usize) -> String {
    let mut text = if problems.len() > 1 {
        format!("The template has {} problems:", problems.len())
    } else {
        String::new()
    };
    for (index, problem) in problems.iter().enumerate() {
        if index > 0 && text.len() + problem.len() > limit {
            return format!("{text}\n{} more are not shown.", problems.len() - index);
        }
        text = format!("{text}\n{}", &problem[..problem.floor_char_boundary(limit)]);
    }
    text.trim_start().to_owned()
}

async fn parse(text: String) -> Result<Template, ApiError> {
    compute(move || Template::parse(&text)).await?.map_err(invalid)
}

// === impl Handlers ===

impl Handlers {
    /// Proposes a command that was prepared from a snapshot of the state. The command is rejected if its stack has
    /// changed since that snapshot.
    async fn commit_stack<Q: InCluster<Scope = State>, A>(
        &self,
        request: Request<Q>,
        command: Option<Command>,
        response: A,
    ) -> Answer<A> {
        let Some(command) = command else { return Ok(Response::new(response)) };
        self.change(request, |_, _, _| Ok(((), command.clone().into())), |(), _| Ok(response)).await
    }

    async fn change_stack<Q: InCluster<Scope = State>, T: Send, A>(
        &self,
        request: Request<Q>,
        decide: impl Fn(&Q, &State, &Session) -> Decided<T> + Sync,
        respond: impl FnOnce(T) -> A,
    ) -> Answer<A> {
        let session = Session::of(self, &request)?;
        self.decide(
            request,
            |request, view, _| decide(request, view, &session),
            |done| Ok(respond(done.subject)),
        )
        .await
    }
}

impl Stacks for Handlers {
    async fn create_stack(
        &self,
        request: Request<pb::CreateStackRequest>,
    ) -> Answer<pb::CreateStackResponse> {
        let session = Session::of(self, &request)?;
        let ((id, operation_id), command) = Box::pin(operation::create(request.get_ref(), &session)).await?;
        self.commit_stack(request, command, pb::CreateStackResponse { stack_id: Some(id), operation_id })
            .await
    }

    async fn update_stack(
        &self,
        request: Request<pb::UpdateStackRequest>,
    ) -> Answer<pb::UpdateStackResponse> {
        let session = Session::of(self, &request)?;
        let ((id, operation_id), command) = Box::pin(operation::update(request.get_ref(), &session)).await?;
        self.commit_stack(request, command, pb::UpdateStackResponse { stack_id: Some(id), operation_id })
            .await
    }

    async fn delete_stack(
        &self,
        request: Request<pb::DeleteStackRequest>,
    ) -> Answer<pb::DeleteStackResponse> {
        self.change_stack(request, operation::delete, |()| pb::DeleteStackResponse {}).await
    }

    async fn cancel_update_stack(
        &self,
        request: Request<pb::CancelUpdateStackRequest>,
    ) -> Answer<pb::CancelUpdateStackResponse> {
        self.change_stack(
            request,
            |request, view, _| operation::cancel(request, view),
            |()| pb::CancelUpdateStackResponse {},
        )
        .await
    }

    async fn continue_update_rollback(
        &self,
        request: Request<pb::ContinueUpdateRollbackRequest>,
    ) -> Answer<pb::ContinueUpdateRollbackResponse> {
        self.change_stack(request, operation::continue_rollback, |()| pb::ContinueUpdateRollbackResponse {})
            .await
    }

    async fn rollback_stack(
        &self,
        request: Request<pb::RollbackStackRequest>,
    ) -> Answer<pb::RollbackStackResponse> {
        let respond = |(id, operation_id)| pb::RollbackStackResponse { stack_id: Some(id), operation_id };
        self.change_stack(request, operation::roll_back, respond).await
    }

    async fn update_termination_protection(
        &self,
        request: Request<pb::UpdateTerminationProtectionRequest>,
    ) -> Answer<pb::UpdateTerminationProtectionResponse> {
        let respond = |id| pb::UpdateTerminationProtectionResponse { stack_id: Some(id) };
        self.change_stack(request, |request, view, _| operation::protect(request, view), respond).await
    }

    async fn describe_stacks(
        &self,
        request: Request<pb::DescribeStacksRequest>,
    ) -> Answer<pb::DescribeStacksResponse> {
        self.read(request, |request, view| describe::stacks(request, view, self.shared())).await
    }

    async fn list_stacks(&self, request: Request<pb::ListStacksRequest>) -> Answer<pb::ListStacksResponse> {
        self.read(request, |request, view| describe::summaries(request, view)).await
    }

    async fn describe_stack_events(
        &self,
        request: Request<pb::DescribeStackEventsRequest>,
    ) -> Answer<pb::DescribeStackEventsResponse> {
        self.read(request, |request, view| describe::events(request, view)).await
    }

    async fn describe_stack_resource(
        &self,
        request: Request<pb::DescribeStackResourceRequest>,
    ) -> Answer<pb::DescribeStackResourceResponse> {
        self.read(request, |request, view| describe::resource(request, view)).await
    }

    async fn describe_stack_resources(
        &self,
        request: Request<pb::DescribeStackResourcesRequest>,
    ) -> Answer<pb::DescribeStackResourcesResponse> {
        self.read(request, |request, view| describe::all_resources(request, view)).await
    }

    async fn list_stack_resources(
        &self,
        request: Request<pb::ListStackResourcesRequest>,
    ) -> Answer<pb::ListStackResourcesResponse> {
        self.read(request, |request, view| describe::resource_summaries(request, view)).await
    }

    async fn create_change_set(
        &self,
        request: Request<pb::CreateChangeSetRequest>,
    ) -> Answer<pb::CreateChangeSetResponse> {
        let session = Session::of(self, &request)?;
        let (response, command) = Box::pin(change_set::create(request.get_ref(), &session)).await?;
        self.commit_stack(request, command, response).await
    }

    async fn describe_change_set(
        &self,
        request: Request<pb::DescribeChangeSetRequest>,
    ) -> Answer<pb::DescribeChangeSetResponse> {
        self.read(request, |request, view| describe::change_set(request, view, self.shared())).await
    }

    async fn execute_change_set(
        &self,
        request: Request<pb::ExecuteChangeSetRequest>,
    ) -> Answer<pb::ExecuteChangeSetResponse> {
        self.change_stack(request, change_set::execute, |()| pb::ExecuteChangeSetResponse {}).await
    }

    async fn delete_change_set(
        &self,
        request: Request<pb::DeleteChangeSetRequest>,
    ) -> Answer<pb::DeleteChangeSetResponse> {
        self.change_stack(
            request,
            |request, view, _| change_set::delete(request, view),
            |()| pb::DeleteChangeSetResponse {},
        )
        .await
    }

    async fn list_change_sets(
        &self,
        request: Request<pb::ListChangeSetsRequest>,
    ) -> Answer<pb::ListChangeSetsResponse> {
        self.read(request, |request, view| describe::change_sets(request, view)).await
    }

    async fn get_template(
        &self,
        request: Request<pb::GetTemplateRequest>,
    ) -> Answer<pb::GetTemplateResponse> {
        let response = self.read(request, |request, view| {
            let body =
                describe::template(request.stack_name(), request.change_set_name(), view, self.shared())?;
            let stages_available = vec!["Original".to_owned(), "Processed".to_owned()];
            Ok(pb::GetTemplateResponse { template_body: Some(body), stages_available })
        });
        response.await
    }

    async fn get_template_summary(
        &self,
        request: Request<pb::GetTemplateSummaryRequest>,
    ) -> Answer<pb::GetTemplateSummaryResponse> {
        let (session, request) = (Session::of(self, &request)?, request.get_ref());
        let text = match request.stack_name() {
            "" => source::text(self.shared(), request.template_body(), request.template_url()).await?,
            name => {
                describe::template(name, "", &*session.view().await?, self.shared()).map_err(Error::from)?
            }
        };
        if text.is_empty() {
            return Ok(Response::new(pb::GetTemplateSummaryResponse::default()));
        }
        Ok(Response::new(render::template_summary(&parse(text).await.map_err(Error::from)?)))
    }

    async fn validate_template(
        &self,
        request: Request<pb::ValidateTemplateRequest>,
    ) -> Answer<pb::ValidateTemplateResponse> {
        let text =
            source::text(self.shared(), request.get_ref().template_body(), request.get_ref().template_url())
                .await?;
        Ok(Response::new(render::validation(&parse(text).await.map_err(Error::from)?)))
    }

    async fn list_exports(
        &self,
        request: Request<pb::ListExportsRequest>,
    ) -> Answer<pb::ListExportsResponse> {
        self.read(request, |request, view| describe::exports(request, view)).await
    }

    async fn list_imports(
        &self,
        request: Request<pb::ListImportsRequest>,
    ) -> Answer<pb::ListImportsResponse> {
        self.read(request, |request, view| describe::imports(request, view)).await
    }
}
