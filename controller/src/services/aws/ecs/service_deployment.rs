//! The handlers of service deployments and service revisions.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::service_deployments_server::ServiceDeployments;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ServiceDeploymentId, ServiceKey};
use berth_types::ecs::service::rollout::ServiceDeployment;
use berth_validation::ecs::service_deployment as validate;
use tonic::Request;

use super::diagnosis::Reader;
use super::render::service_deployment as render;
use crate::api::handlers::{Handlers, Reply, RpcResult};

impl ServiceDeployments for Handlers {
    fn list_service_deployments(
        &self,
        request: Request<pb::ListServiceDeploymentsRequest>,
    ) -> Reply<'_, pb::ListServiceDeploymentsResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            let brief = |(key, id): &(ServiceKey, ServiceDeploymentId)| brief(key, *id, view);
            let service_deployments = page.items.iter().filter_map(brief).collect();
            Ok(pb::ListServiceDeploymentsResponse { service_deployments, next_token: page.next_token })
        })
    }

    fn describe_service_deployments(
        &self,
        request: Request<pb::DescribeServiceDeploymentsRequest>,
    ) -> Reply<'_, pb::DescribeServiceDeploymentsResponse> {
        let reader = Reader::of(&request);
        self.read(request, move |request, view| {
            let (found, failures) = validate::describe(request, view)?;
            let deployment = |found: validate::ServiceItem<'_, ServiceDeployment>| {
                let mut message = render::deployment(found.service, found.item, view);
                let failures = message.first_failure.as_mut().zip(found.item.first_failure.as_ref());
                if let Some((shown, failure)) = failures
                    && !reader.may_read(&found.service.key.cluster, &failure.task.to_string(), "")
                {
                    shown.last_log_lines.clear();
                }
                message
            };
            let service_deployments = found.into_iter().map(deployment).collect();
            Ok(pb::DescribeServiceDeploymentsResponse { service_deployments, failures })
        })
    }

    async fn describe_service_revisions(
        &self,
        request: Request<pb::DescribeServiceRevisionsRequest>,
    ) -> RpcResult<pb::DescribeServiceRevisionsResponse> {
        let now = self.shared().now();
        self.read(request, |request, view| {
            let (found, failures) = validate::describe_revisions(request, view)?;
            let revision =
                |found: validate::ServiceItem<'_, _>| render::revision(found.service, found.item, view, now);
            let service_revisions = found.into_iter().map(revision).collect();
            Ok(pb::DescribeServiceRevisionsResponse { service_revisions, failures })
        })
        .await
    }

    fn stop_service_deployment(
        &self,
        request: Request<pb::StopServiceDeploymentRequest>,
    ) -> Reply<'_, pb::StopServiceDeploymentResponse> {
        self.change(
            request,
            |request, view, _| validate::stop(request, view),
            |(key, id), view| {
                let service_deployment_arn = Some(view.scope().service_deployment(&key, id));
                Ok(pb::StopServiceDeploymentResponse { service_deployment_arn })
            },
        )
    }

    fn continue_service_deployment(
        &self,
        request: Request<pb::ContinueServiceDeploymentRequest>,
    ) -> Reply<'_, pb::ContinueServiceDeploymentResponse> {
        self.change(
            request,
            |request, view, _| validate::continue_deployment(request, view),
            |(key, id), view| {
                let service_deployment_arn = Some(view.scope().service_deployment(&key, id));
                Ok(pb::ContinueServiceDeploymentResponse { service_deployment_arn })
            },
        )
    }
}

fn brief(key: &ServiceKey, id: ServiceDeploymentId, view: &State) -> Option<pb::ServiceDeploymentBrief> {
    let service = view.service(key)?;
    Some(render::brief(service, service.records.get(id)?, view))
}

/// Validates the admin API's `RollBackService` request, which is not part of the ECS API.
pub(crate) fn roll_back(
    request: &berth_proto::admin::v1::RollBackServiceRequest,
    view: &State,
    admission: &mut berth_validation::Admission,
) -> Result<((ServiceKey, ServiceDeploymentId), berth_state::command::Command), ApiError> {
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let (cluster, service) = (text(&request.cluster), text(&request.service));
    let revision = text(&request.service_revision);
    validate::roll_back(cluster.as_deref(), service.as_deref(), revision.as_deref(), view, admission)
}
