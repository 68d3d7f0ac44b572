//! The handlers of CloudFormation. Requests are validated here and not in the model, because validation calls other
//! services.

use std::sync::Arc;

use berth_proto::cloudformation::v1 as pb;
use berth_proto::cloudformation::v1::stacks_server::Stacks;
use berth_proto::convention::PROJECT_FILTER;
use berth_stack::template::Template;
use berth_state::cloudformation::view::invalid;
use berth_state::state::State;
use berth_types::cloudformation::Command;
use berth_types::cloudformation::limits::REASON_BYTES;
use berth_types::core::error::ApiError;
use berth_validation::MaybeAccepted;
use tonic::{Request, Response};

use self::data_key::compute;
use self::reader::Reader;
use self::session::Session;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::api::scope::ScopedRequest;

mod change_set;
mod data_key;
pub(crate) mod definition;
mod describe;
mod engine;
mod explain;
mod fellows;
mod find;
mod operation;
mod permissions;
mod preview;
mod proposal;
mod reader;
mod render;
mod secrets;
mod session;
mod source;
mod stack_client;

/// The maximum size of the list of problems in an error message. It is small because gRPC sends the message twice, both
/// times in headers.
const ERROR_BYTES: usize = 2500;

/// Truncates a status reason to the length that the state stores.
fn truncate_reason(text: &str) -> String {
    text[..text.floor_char_boundary(REASON_BYTES)].to_owned()
}

/// Formats problems one per line, as many as fit into `limit` bytes.
fn format_problems(problems: &[String], limit: usize) -> String {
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
    async fn commit_stack<Q: ScopedRequest<Scope = State>, A: Send + 'static>(
        &self,
        request: Request<Q>,
        command: Option<Command>,
        response: A,
    ) -> RpcResult<A> {
        let Some(command) = command else { return Ok(Response::new(response)) };
        self.change(request, |_, _, _| Ok(((), command.clone().into())), |(), _| Ok(response)).await
    }

    async fn change_stack<Q: ScopedRequest<Scope = State>, T: Send, A: Send + 'static>(
        &self,
        request: Request<Q>,
        decide: impl Fn(&Q, &State, &Session) -> MaybeAccepted<T> + Sync,
        respond: impl FnOnce(T) -> A + Send,
    ) -> RpcResult<A> {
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
    ) -> RpcResult<pb::CreateStackResponse> {
        let session = Session::of(self, &request)?;
        let ((id, operation_id), command) = Box::pin(operation::create(request.get_ref(), &session)).await?;
        self.commit_stack(request, command, pb::CreateStackResponse { stack_id: Some(id), operation_id })
            .await
    }

    async fn update_stack(
        &self,
        request: Request<pb::UpdateStackRequest>,
    ) -> RpcResult<pb::UpdateStackResponse> {
        let session = Session::of(self, &request)?;
        let ((id, operation_id), command) = Box::pin(operation::update(request.get_ref(), &session)).await?;
        self.commit_stack(request, command, pb::UpdateStackResponse { stack_id: Some(id), operation_id })
            .await
    }

    async fn delete_stack(
        &self,
        request: Request<pb::DeleteStackRequest>,
    ) -> RpcResult<pb::DeleteStackResponse> {
        self.change_stack(request, operation::delete, |()| pb::DeleteStackResponse {}).await
    }

    async fn cancel_update_stack(
        &self,
        request: Request<pb::CancelUpdateStackRequest>,
    ) -> RpcResult<pb::CancelUpdateStackResponse> {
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
    ) -> RpcResult<pb::ContinueUpdateRollbackResponse> {
        self.change_stack(request, operation::continue_rollback, |()| pb::ContinueUpdateRollbackResponse {})
            .await
    }

    async fn rollback_stack(
        &self,
        request: Request<pb::RollbackStackRequest>,
    ) -> RpcResult<pb::RollbackStackResponse> {
        let respond = |(id, operation_id)| pb::RollbackStackResponse { stack_id: Some(id), operation_id };
        self.change_stack(request, operation::roll_back, respond).await
    }

    async fn update_termination_protection(
        &self,
        request: Request<pb::UpdateTerminationProtectionRequest>,
    ) -> RpcResult<pb::UpdateTerminationProtectionResponse> {
        let respond = |id| pb::UpdateTerminationProtectionResponse { stack_id: Some(id) };
        self.change_stack(
            request,
            |request, view, _| operation::update_termination_protection(request, view),
            respond,
        )
        .await
    }

    fn describe_stacks(
        &self,
        request: Request<pb::DescribeStacksRequest>,
    ) -> Reply<'_, pb::DescribeStacksResponse> {
        let reader = Reader::of(&request);
        let project = request.metadata().get(PROJECT_FILTER).and_then(|it| it.to_str().ok());
        let project = project.unwrap_or_default().to_owned();
        self.read(request, move |request, view| {
            describe::stacks(request, &project, &reader, view, self.shared())
        })
    }

    fn list_stacks(&self, request: Request<pb::ListStacksRequest>) -> Reply<'_, pb::ListStacksResponse> {
        self.read(request, |request, view| describe::summaries(request, view))
    }

    fn describe_stack_events(
        &self,
        request: Request<pb::DescribeStackEventsRequest>,
    ) -> Reply<'_, pb::DescribeStackEventsResponse> {
        self.read(request, |request, view| describe::events(request, view))
    }

    async fn describe_stack_resource(
        &self,
        request: Request<pb::DescribeStackResourceRequest>,
    ) -> RpcResult<pb::DescribeStackResourceResponse> {
        let has_metadata = Reader::of(&request).may_read_template(request.get_ref().stack_name(), "");
        let (request, view) =
            self.read(request, |request, view| Ok((request.clone(), Arc::clone(view)))).await?.into_inner();
        let response = describe::resource(&request, has_metadata, &view, self.shared()).await;
        Ok(Response::new(response.map_err(Error::from)?))
    }

    fn describe_stack_resources(
        &self,
        request: Request<pb::DescribeStackResourcesRequest>,
    ) -> Reply<'_, pb::DescribeStackResourcesResponse> {
        self.read(request, |request, view| describe::all_resources(request, view))
    }

    fn list_stack_resources(
        &self,
        request: Request<pb::ListStackResourcesRequest>,
    ) -> Reply<'_, pb::ListStackResourcesResponse> {
        self.read(request, |request, view| describe::resource_summaries(request, view))
    }

    async fn create_change_set(
        &self,
        request: Request<pb::CreateChangeSetRequest>,
    ) -> RpcResult<pb::CreateChangeSetResponse> {
        let session = Session::of(self, &request)?;
        let (response, command) = Box::pin(change_set::create(request.get_ref(), &session)).await?;
        self.commit_stack(request, command, response).await
    }

    async fn describe_change_set(
        &self,
        request: Request<pb::DescribeChangeSetRequest>,
    ) -> RpcResult<pb::DescribeChangeSetResponse> {
        let (given, reader) = (request.get_ref(), Reader::of(&request));
        let has_values = given.include_property_values()
            && reader.may_read_template(given.stack_name(), given.change_set_name());
        let mut response = self
            .read(request, |request, view| describe::change_set(request, has_values, view, self.shared()))
            .await?;
        reader.mask_parameters(&mut response.get_mut().parameters);
        Ok(response)
    }

    fn describe_events(
        &self,
        request: Request<pb::DescribeEventsRequest>,
    ) -> Reply<'_, pb::DescribeEventsResponse> {
        self.read(request, |request, view| describe::operation_events(request, view))
    }

    fn list_hook_results(
        &self,
        request: Request<pb::ListHookResultsRequest>,
    ) -> Reply<'_, pb::ListHookResultsResponse> {
        self.read(request, |request, _| {
            let pb::ListHookResultsRequest { target_type, target_id } = request.clone();
            Ok(pb::ListHookResultsResponse { target_type, target_id, hook_results: Vec::new() })
        })
    }

    async fn execute_change_set(
        &self,
        request: Request<pb::ExecuteChangeSetRequest>,
    ) -> RpcResult<pb::ExecuteChangeSetResponse> {
        let session = Session::of(self, &request)?;
        let completed = Box::pin(change_set::with_exports(request.get_ref(), &session)).await?;
        self.change_stack(
            request,
            |request, view, session| change_set::execute(request, completed.as_ref(), view, session),
            |()| pb::ExecuteChangeSetResponse {},
        )
        .await
    }

    async fn delete_change_set(
        &self,
        request: Request<pb::DeleteChangeSetRequest>,
    ) -> RpcResult<pb::DeleteChangeSetResponse> {
        self.change_stack(
            request,
            |request, view, _| change_set::delete(request, view),
            |()| pb::DeleteChangeSetResponse {},
        )
        .await
    }

    fn list_change_sets(
        &self,
        request: Request<pb::ListChangeSetsRequest>,
    ) -> Reply<'_, pb::ListChangeSetsResponse> {
        self.read(request, |request, view| describe::change_sets(request, view))
    }

    fn get_template(&self, request: Request<pb::GetTemplateRequest>) -> Reply<'_, pb::GetTemplateResponse> {
        self.read(request, |request, view| {
            let body =
                describe::template(request.stack_name(), request.change_set_name(), view, self.shared())?;
            let stages_available = vec!["Original".to_owned(), "Processed".to_owned()];
            Ok(pb::GetTemplateResponse { template_body: Some(body), stages_available })
        })
    }

    async fn get_template_summary(
        &self,
        request: Request<pb::GetTemplateSummaryRequest>,
    ) -> RpcResult<pb::GetTemplateSummaryResponse> {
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
    ) -> RpcResult<pb::ValidateTemplateResponse> {
        let text =
            source::text(self.shared(), request.get_ref().template_body(), request.get_ref().template_url())
                .await?;
        let template = parse(text).await.map_err(Error::from)?;
        template.objection_of_aws().into_iter().for_each(crate::store::warning::stricter_on_aws);
        Ok(Response::new(render::validation(&template)))
    }

    fn list_exports(&self, request: Request<pb::ListExportsRequest>) -> Reply<'_, pb::ListExportsResponse> {
        let reader = Reader::of(&request);
        self.read(request, move |request, view| describe::exports(request, &reader, view, self.shared()))
    }

    fn list_imports(&self, request: Request<pb::ListImportsRequest>) -> Reply<'_, pb::ListImportsResponse> {
        self.read(request, |request, view| describe::imports(request, view))
    }
}
