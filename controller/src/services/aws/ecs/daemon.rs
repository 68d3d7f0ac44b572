//! The handlers of managed daemons and their task definitions.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::daemons_server::Daemons;
use berth_validation::ecs::daemon::{self as validate, definition, deployment};
use tonic::Request;

use super::render::daemon as render;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the daemon");

impl Daemons for Handlers {
    fn register_daemon_task_definition(
        &self,
        request: Request<pb::RegisterDaemonTaskDefinitionRequest>,
    ) -> Reply<'_, pb::RegisterDaemonTaskDefinitionResponse> {
        self.change(
            request,
            |request, view, admission| definition::register(request, view, admission),
            |key, view| {
                let daemon_task_definition_arn = Some(view.scope().task_definition(&key));
                Ok(pb::RegisterDaemonTaskDefinitionResponse { daemon_task_definition_arn })
            },
        )
    }

    fn describe_daemon_task_definition(
        &self,
        request: Request<pb::DescribeDaemonTaskDefinitionRequest>,
    ) -> Reply<'_, pb::DescribeDaemonTaskDefinitionResponse> {
        self.read(request, |request, view| {
            let daemon_task_definition =
                Some(render::definition(&definition::describe(request, view)?, view));
            Ok(pb::DescribeDaemonTaskDefinitionResponse { daemon_task_definition })
        })
    }

    fn delete_daemon_task_definition(
        &self,
        request: Request<pb::DeleteDaemonTaskDefinitionRequest>,
    ) -> Reply<'_, pb::DeleteDaemonTaskDefinitionResponse> {
        self.change(
            request,
            |request, view, _| definition::delete(request, view),
            |key, view| {
                let daemon_task_definition_arn = Some(view.scope().task_definition(&key));
                Ok(pb::DeleteDaemonTaskDefinitionResponse { daemon_task_definition_arn })
            },
        )
    }

    fn list_daemon_task_definitions(
        &self,
        request: Request<pb::ListDaemonTaskDefinitionsRequest>,
    ) -> Reply<'_, pb::ListDaemonTaskDefinitionsResponse> {
        self.read(request, |request, view| {
            let page = definition::list(request, view)?;
            Ok(pb::ListDaemonTaskDefinitionsResponse {
                daemon_task_definitions: page
                    .items
                    .iter()
                    .map(|it| render::definition_summary(it, view))
                    .collect(),
                next_token: page.next_token,
            })
        })
    }

    fn create_daemon(
        &self,
        request: Request<pb::CreateDaemonRequest>,
    ) -> Reply<'_, pb::CreateDaemonResponse> {
        self.decide(request, validate::create, |done| {
            let daemon = render::brief(done.view.service(&done.subject).ok_or(DELETED_ERROR)?, &done.view);
            let pb::DaemonDetail { daemon_arn, status, created_at, deployment_arn, .. } = daemon;
            Ok(pb::CreateDaemonResponse { daemon_arn, status, created_at, deployment_arn })
        })
    }

    fn describe_daemon(
        &self,
        request: Request<pb::DescribeDaemonRequest>,
    ) -> Reply<'_, pb::DescribeDaemonResponse> {
        self.read(request, |request, view| {
            let service = validate::find(request.daemon_arn.as_deref(), view)?;
            Ok(pb::DescribeDaemonResponse { daemon: Some(render::daemon(service, view)) })
        })
    }

    fn update_daemon(
        &self,
        request: Request<pb::UpdateDaemonRequest>,
    ) -> Reply<'_, pb::UpdateDaemonResponse> {
        self.change(request, validate::update, |key, view| {
            let daemon = render::brief(view.service(&key).ok_or(DELETED_ERROR)?, view);
            let pb::DaemonDetail { daemon_arn, status, created_at, updated_at, deployment_arn, .. } = daemon;
            Ok(pb::UpdateDaemonResponse { daemon_arn, status, created_at, updated_at, deployment_arn })
        })
    }

    fn delete_daemon(
        &self,
        request: Request<pb::DeleteDaemonRequest>,
    ) -> Reply<'_, pb::DeleteDaemonResponse> {
        self.change(
            request,
            |request, view, _| validate::delete(request, view),
            |key, view| {
                let daemon = render::brief(view.service(&key).ok_or(DELETED_ERROR)?, view);
                let pb::DaemonDetail { daemon_arn, status, created_at, updated_at, deployment_arn, .. } =
                    daemon;
                Ok(pb::DeleteDaemonResponse { daemon_arn, status, created_at, updated_at, deployment_arn })
            },
        )
    }

    fn list_daemons(&self, request: Request<pb::ListDaemonsRequest>) -> Reply<'_, pb::ListDaemonsResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            let summaries = page.items.iter().map(|service| {
                let pb::DaemonDetail { daemon_arn, status, created_at, updated_at, .. } =
                    render::brief(service, view);
                pb::DaemonSummary { daemon_arn, status, created_at, updated_at }
            });
            Ok(pb::ListDaemonsResponse {
                daemon_summaries_list: summaries.collect(),
                next_token: page.next_token,
            })
        })
    }

    fn describe_daemon_deployments(
        &self,
        request: Request<pb::DescribeDaemonDeploymentsRequest>,
    ) -> Reply<'_, pb::DescribeDaemonDeploymentsResponse> {
        self.read(request, |request, view| {
            let (found, failures) = deployment::describe(request, view)?;
            let found = found.iter().map(|it| render::deployment(it.service, it.item, view));
            Ok(pb::DescribeDaemonDeploymentsResponse { failures, daemon_deployments: found.collect() })
        })
    }

    fn list_daemon_deployments(
        &self,
        request: Request<pb::ListDaemonDeploymentsRequest>,
    ) -> Reply<'_, pb::ListDaemonDeploymentsResponse> {
        self.read(request, |request, view| {
            let page = deployment::list(request, view)?;
            let found = page.items.iter().map(|it| render::deployment_summary(it.service, it.item, view));
            Ok(pb::ListDaemonDeploymentsResponse {
                daemon_deployments: found.collect(),
                next_token: page.next_token,
            })
        })
    }

    fn describe_daemon_revisions(
        &self,
        request: Request<pb::DescribeDaemonRevisionsRequest>,
    ) -> Reply<'_, pb::DescribeDaemonRevisionsResponse> {
        self.read(request, |request, view| {
            let (found, failures) = deployment::describe_revisions(request, view)?;
            let found = found.iter().map(|it| render::revision(it.service, it.item, view));
            Ok(pb::DescribeDaemonRevisionsResponse { daemon_revisions: found.collect(), failures })
        })
    }
}
