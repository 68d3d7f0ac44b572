//! The handlers of CodeDeploy.

use std::sync::Arc;

use berth_proto::codedeploy::v1 as pb;
use berth_proto::rpc::server::{Authorize, Decoded};
use berth_types::core::error::{ApiError, Exception};
use berth_validation::codedeploy::{self as validate, deployment, describe, revision};
use berth_yaml::core_schema::{self, Keys};
use bytes::Bytes;
use pb::deployment_groups_server::DeploymentGroups;
use pb::deployments_server::Deployments;
use tonic::Request;

use crate::api::document;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::api::tagging::tag_handlers;
use crate::limits::{APP_SPEC_BYTES, REQUEST_BYTES};

mod config;
pub(crate) mod definition;
mod permissions;

impl DeploymentGroups for Handlers {
    fn create_application(
        &self,
        request: Request<pb::CreateApplicationRequest>,
    ) -> Reply<'_, pb::CreateApplicationResponse> {
        let response = |id, _: &_| Ok(pb::CreateApplicationResponse { application_id: Some(id) });
        self.change(request, validate::create, response)
    }

    fn get_application(
        &self,
        request: Request<pb::GetApplicationRequest>,
    ) -> Reply<'_, pb::GetApplicationResponse> {
        self.read(request, |request, view| {
            let found = validate::application(request.application_name(), view)?;
            Ok(pb::GetApplicationResponse { application: Some(validate::render_application(found)) })
        })
    }

    fn list_applications(
        &self,
        request: Request<pb::ListApplicationsRequest>,
    ) -> Reply<'_, pb::ListApplicationsResponse> {
        self.read(request, |_, view| {
            let applications = view.codedeploy().applications().map(|one| one.name.clone()).collect();
            Ok(pb::ListApplicationsResponse { applications, next_token: None })
        })
    }

    fn delete_application(
        &self,
        request: Request<pb::DeleteApplicationRequest>,
    ) -> Reply<'_, pb::DeleteApplicationResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteApplicationResponse {}))
    }

    fn update_application(
        &self,
        request: Request<pb::UpdateApplicationRequest>,
    ) -> Reply<'_, pb::UpdateApplicationResponse> {
        let rename = |request: &_, view: &_, _: &mut _| validate::rename(request, view);
        self.decide(request, rename, |_| Ok(pb::UpdateApplicationResponse {}))
    }

    fn batch_get_applications(
        &self,
        request: Request<pb::BatchGetApplicationsRequest>,
    ) -> Reply<'_, pb::BatchGetApplicationsResponse> {
        self.read(request, |request, view| {
            let applications_info = describe::applications(&request.application_names, view)?;
            Ok(pb::BatchGetApplicationsResponse { applications_info })
        })
    }

    fn batch_get_deployment_groups(
        &self,
        request: Request<pb::BatchGetDeploymentGroupsRequest>,
    ) -> Reply<'_, pb::BatchGetDeploymentGroupsResponse> {
        self.read(request, |request, view| describe::groups(request, view))
    }

    fn create_deployment_group(
        &self,
        request: Request<pb::CreateDeploymentGroupRequest>,
    ) -> Reply<'_, pb::CreateDeploymentGroupResponse> {
        let response = |id, _: &_| Ok(pb::CreateDeploymentGroupResponse { deployment_group_id: Some(id) });
        self.change(request, validate::create_group, response)
    }

    fn get_deployment_group(
        &self,
        request: Request<pb::GetDeploymentGroupRequest>,
    ) -> Reply<'_, pb::GetDeploymentGroupResponse> {
        self.read(request, |request, view| {
            let found = validate::group(request.application_name(), request.deployment_group_name(), view)?;
            let shown = describe::group(found, view);
            Ok(pb::GetDeploymentGroupResponse { deployment_group_info: Some(shown) })
        })
    }

    fn update_deployment_group(
        &self,
        request: Request<pb::UpdateDeploymentGroupRequest>,
    ) -> Reply<'_, pb::UpdateDeploymentGroupResponse> {
        let update = |request: &_, view: &_, _: &mut _| validate::update_group(request, view);
        self.change(request, update, |(), _| Ok(pb::UpdateDeploymentGroupResponse {}))
    }

    fn delete_deployment_group(
        &self,
        request: Request<pb::DeleteDeploymentGroupRequest>,
    ) -> Reply<'_, pb::DeleteDeploymentGroupResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete_group(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteDeploymentGroupResponse {}))
    }

    fn list_deployment_groups(
        &self,
        request: Request<pb::ListDeploymentGroupsRequest>,
    ) -> Reply<'_, pb::ListDeploymentGroupsResponse> {
        self.read(request, |request, view| {
            let found = validate::application(request.application_name(), view)?;
            Ok(pb::ListDeploymentGroupsResponse {
                application_name: Some(found.name.clone()),
                deployment_groups: found.groups.keys().cloned().collect(),
                next_token: None,
            })
        })
    }

    tag_handlers!(validate::change_tags, validate::tags_of);
}

impl Deployments for Handlers {
    async fn create_deployment(
        &self,
        mut request: Request<pb::CreateDeploymentRequest>,
    ) -> RpcResult<pb::CreateDeploymentResponse> {
        let authorized = request.get_ref().revision.clone();
        self.read_app_spec(request.get_mut()).await?;
        if let Some(revision) = &mut request.get_mut().revision {
            let contents = [&mut revision.app_spec_content, &mut revision.string];
            contents
                .into_iter()
                .flatten()
                .filter_map(|given| given.content.as_mut())
                .try_for_each(as_json)
                .map_err(Error::from)?;
        }
        // Authorise again: an AppSpec in S3 or in YAML was not readable before. It names the task definition, which
        // determines the roles that the deployment passes.
        if request.get_ref().revision != authorized
            && let Some(guard) = request.extensions().get::<Arc<dyn Authorize>>()
        {
            guard.authorize(Decoded {
                message: request.get_ref(),
                encoded: &Bytes::new(),
                is_stream: false,
            })?;
        }
        let response = |id, _: &_| Ok(pb::CreateDeploymentResponse { deployment_id: Some(id) });
        self.change(request, deployment::create, response).await
    }

    fn get_deployment(
        &self,
        request: Request<pb::GetDeploymentRequest>,
    ) -> Reply<'_, pb::GetDeploymentResponse> {
        self.read(request, |request, view| {
            let shown = deployment::get(request.deployment_id(), view)?;
            Ok(pb::GetDeploymentResponse { deployment_info: Some(shown) })
        })
    }

    fn list_deployments(
        &self,
        request: Request<pb::ListDeploymentsRequest>,
    ) -> Reply<'_, pb::ListDeploymentsResponse> {
        self.read(request, |request, view| {
            Ok(pb::ListDeploymentsResponse { deployments: deployment::list(request, view), next_token: None })
        })
    }

    fn batch_get_deployments(
        &self,
        request: Request<pb::BatchGetDeploymentsRequest>,
    ) -> Reply<'_, pb::BatchGetDeploymentsResponse> {
        self.read(request, |request, view| {
            let deployments_info = describe::deployments(&request.deployment_ids, view)?;
            Ok(pb::BatchGetDeploymentsResponse { deployments_info })
        })
    }

    fn list_deployment_targets(
        &self,
        request: Request<pb::ListDeploymentTargetsRequest>,
    ) -> Reply<'_, pb::ListDeploymentTargetsResponse> {
        self.read(request, |request, view| {
            let target_ids = vec![describe::target_id(deployment::find(request.deployment_id(), view)?)];
            Ok(pb::ListDeploymentTargetsResponse { target_ids, next_token: None })
        })
    }

    fn get_deployment_target(
        &self,
        request: Request<pb::GetDeploymentTargetRequest>,
    ) -> Reply<'_, pb::GetDeploymentTargetResponse> {
        self.read(request, |request, view| {
            let target = describe::target(request.deployment_id(), request.target_id(), view)?;
            Ok(pb::GetDeploymentTargetResponse { deployment_target: Some(target) })
        })
    }

    fn batch_get_deployment_targets(
        &self,
        request: Request<pb::BatchGetDeploymentTargetsRequest>,
    ) -> Reply<'_, pb::BatchGetDeploymentTargetsResponse> {
        self.read(request, |request, view| {
            Ok(pb::BatchGetDeploymentTargetsResponse {
                deployment_targets: describe::targets(request, view)?,
            })
        })
    }

    async fn get_application_revision(
        &self,
        mut request: Request<pb::GetApplicationRevisionRequest>,
    ) -> RpcResult<pb::GetApplicationRevisionResponse> {
        if let Some(text) =
            request.get_mut().revision.as_mut().and_then(|it| it.app_spec_content.as_mut()?.content.as_mut())
        {
            as_json(text).map_err(Error::from)?;
        }
        self.read(request, |request, view| revision::get(request, view)).await
    }

    fn batch_get_application_revisions(
        &self,
        request: Request<pb::BatchGetApplicationRevisionsRequest>,
    ) -> Reply<'_, pb::BatchGetApplicationRevisionsResponse> {
        self.read(request, |request, view| revision::batch(request, view))
    }

    fn list_application_revisions(
        &self,
        request: Request<pb::ListApplicationRevisionsRequest>,
    ) -> Reply<'_, pb::ListApplicationRevisionsResponse> {
        self.read(request, |request, view| revision::list(request, view))
    }

    fn stop_deployment(
        &self,
        request: Request<pb::StopDeploymentRequest>,
    ) -> Reply<'_, pb::StopDeploymentResponse> {
        let stop = |request: &_, view: &_, _: &mut _| deployment::stop(request, view);
        let response = |(), _: &_| {
            let status_message = Some("The deployment is being stopped".to_owned());
            Ok(pb::StopDeploymentResponse { status: Some("Pending".to_owned()), status_message })
        };
        self.change(request, stop, response)
    }

    fn continue_deployment(
        &self,
        request: Request<pb::ContinueDeploymentRequest>,
    ) -> Reply<'_, pb::ContinueDeploymentResponse> {
        let go_on = |request: &_, view: &_, _: &mut _| deployment::continue_deployment(request, view);
        self.change(request, go_on, |(), _| Ok(pb::ContinueDeploymentResponse {}))
    }
}

// === impl Handlers ===

impl Handlers {
    /// If the revision is in S3, adds its content to the request.
    async fn read_app_spec(&self, request: &mut pb::CreateDeploymentRequest) -> Result<(), Error> {
        let Some(revision) = &mut request.revision else { return Ok(()) };
        let Some(location) = &revision.s3_location else { return Ok(()) };
        let view = self.shared().installation().await?;
        let object = deployment::app_spec_object(location, &view)?;
        let text =
            Box::pin(self.shared().object_text((location.bucket(), location.key()), object, APP_SPEC_BYTES));
        let content = text.await.map_err(|error| match error {
            Error::Api(error) => ApiError::new(Exception::InvalidRevision, error.message).into(),
            other => other,
        })?;
        revision.app_spec_content = Some(pb::AppSpecContent { content: Some(content), sha256: None });
        Ok(())
    }
}

/// Converts an AppSpec file from YAML to JSON. The size of both forms is limited, because YAML aliases can make the
/// JSON much larger.
fn as_json(text: &mut String) -> Result<(), ApiError> {
    let invalid = |cause: String| {
        ApiError::new(Exception::InvalidRevision, format!("The AppSpec file is not valid: {cause}."))
    };
    if text.len() <= APP_SPEC_BYTES && document::json(text.as_bytes()).is_err() {
        let mut alias_budget = REQUEST_BYTES;
        let document = berth_yaml::parse_single(text, &mut alias_budget)
            .and_then(|document| core_schema::to_json(&document, Keys::Literal))
            .map_err(|error| invalid(error.to_string()))?;
        if document.is_object() {
            *text = document.to_string();
        }
    }
    if text.len() > APP_SPEC_BYTES {
        return Err(invalid(format!("it exceeds {APP_SPEC_BYTES} bytes")));
    }
    Ok(())
}
