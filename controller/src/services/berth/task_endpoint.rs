//! The handlers that agents call on behalf of their tasks: credentials, scale-in protection, tags, secrets and logs.

use std::sync::Arc;
use std::time::Duration;

use berth_process::token::proof::ProvenId;
use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::task_endpoints_server::TaskEndpoints;
use berth_proto::ecs::v1 as ecs;
use berth_proto::ecs::v1::task_protections_server::TaskProtections;
use berth_state::state::RegionView;
use berth_types::access::role_name;
use berth_types::core::error::ApiError;
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::iam::federation::AwsRole;
use berth_validation::ecs::task_endpoint as validate;
use tonic::{Request, Response, Status};

use crate::api::audit::record::CallRecord;
use crate::api::auth::{Claims, TaskRole};
use crate::api::authorization::resources;
use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::{Handlers, RpcResult};
use crate::config::region::SelectedRegion;
use crate::services::aws::ecs::render;
use crate::services::aws::sts::exchange;

pub(crate) mod definition;
mod log;
mod pull;
mod secrets;

use secrets::ReferenceResolver;

/// The lifetime of task role credentials. Source: ECS, six hours.
const CREDENTIALS_LIFETIME: Duration = Duration::from_secs(6 * 60 * 60);

/// The agent that sent a request.
struct Caller {
    region: Option<Region>,
    proven: ProvenId,
}

impl TaskEndpoints for Handlers {
    async fn get_task_credentials(
        &self,
        request: Request<pb::GetTaskCredentialsRequest>,
    ) -> RpcResult<pb::GetTaskCredentialsResponse> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let requested = (&*request.container_instance_id, &*request.task_id);
        let (view, task, definition) = self.task(&caller, requested).await?;
        let Some(role_arn) = validate::task_role(&task, &definition, view.scope()) else {
            return Err(ApiError::client("The task has no role.").into_status());
        };
        let shared = self.shared();
        let whole = shared.parts.consensus.view();
        if !request.for_berth
            && let Some(role) = whole.role(role_name(&role_arn))
            && let Some(target) = AwsRole::of(&role.tags).map_err(Error::from)?
        {
            let task_arn = resources::arn("ecs", format_args!("task/{}/{}", task.cluster, task.id), &view);
            let assumed = Box::pin(exchange::assume(shared, (role, target), &task_arn, &whole)).await;
            return Ok(Response::new(assumed.map_err(Error::from)?));
        }
        let until = shared.host_now().plus(CREDENTIALS_LIFETIME);
        let role = TaskRole {
            role_arn: role_arn.clone(),
            task_id: task.id.to_string(),
            region: caller.region.as_ref().map(ToString::to_string),
            cluster: task.cluster.to_string(),
        };
        let claims = Claims { task: Some(role), until_unix_ms: until.unix_ms(), ..Claims::default() };
        let made = shared.authenticator.issue(claims, &shared.parts.entropy);
        Ok(Response::new(pb::GetTaskCredentialsResponse {
            role_arn,
            access_key_id: made.access_key_id,
            secret_access_key: made.secret,
            session_token: made.token,
            renew_before_seconds: 0,
            expiration: Some(Timestamp::from_unix_ms(until.unix_ms()).to_message()),
        }))
    }

    async fn protect_task(
        &self,
        request: Request<pb::ProtectTaskRequest>,
    ) -> RpcResult<pb::ProtectTaskResponse> {
        let caller = Caller::of(&request);
        let (_, extensions, request) = request.into_parts();
        let requested = (&*request.container_instance_id, &*request.task_id);
        let (_, task, _) = self.task(&caller, requested).await?;
        let (cluster, tasks) = (Some(task.cluster.to_string()), vec![task.id.to_string()]);
        let (mut protected, mut failures) = if request.protection_enabled.is_some() {
            let mut update = Request::new(ecs::UpdateTaskProtectionRequest {
                cluster,
                tasks,
                protection_enabled: request.protection_enabled,
                expires_in_minutes: request.expires_in_minutes,
            });
            *update.extensions_mut() = extensions;
            let response = self.update_task_protection(update).await?.into_inner();
            (response.protected_tasks, response.failures)
        } else {
            let mut get = Request::new(ecs::GetTaskProtectionRequest { cluster, tasks });
            *get.extensions_mut() = extensions;
            let response = self.get_task_protection(get).await?.into_inner();
            (response.protected_tasks, response.failures)
        };
        Ok(Response::new(pb::ProtectTaskResponse { protection: protected.pop(), failure: failures.pop() }))
    }

    async fn get_task_tags(
        &self,
        request: Request<pb::GetTaskTagsRequest>,
    ) -> RpcResult<pb::GetTaskTagsResponse> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let requested = (&*request.container_instance_id, &*request.task_id);
        let (view, task, _) = self.task(&caller, requested).await?;
        let instance = view.instance(task.instance);
        Ok(Response::new(pb::GetTaskTagsResponse {
            task_tags: render::tags(&task.tags),
            container_instance_tags: instance.map(|it| it.spec.tags.clone()).unwrap_or_default(),
        }))
    }

    async fn get_container_secrets(
        &self,
        request: Request<pb::GetContainerSecretsRequest>,
    ) -> RpcResult<pb::GetContainerSecretsResponse> {
        let caller = Caller::of(&request);
        let record = request.extensions().get::<CallRecord>().cloned();
        let request = request.into_inner();
        let requested = (&*request.container_instance_id, &*request.task_id);
        let (view, task, definition) = self.task(&caller, requested).await?;
        let deployment = self.shared().installation().await?;
        let now = self.shared().now();
        let places = ReferenceResolver::new((&task, &definition), (&view, &deployment), now, record.as_ref());
        let found =
            self.shared().container_secrets(&request.container, (&task, &definition), &places).await?;
        Ok(Response::new(found))
    }

    async fn open_container_log(
        &self,
        request: Request<pb::OpenContainerLogRequest>,
    ) -> RpcResult<pb::OpenContainerLogResponse> {
        self.open_log(request).await?;
        Ok(Response::new(pb::OpenContainerLogResponse {}))
    }

    async fn put_container_log(
        &self,
        request: Request<pb::PutContainerLogRequest>,
    ) -> RpcResult<pb::PutContainerLogResponse> {
        let refused = self.put_log(request).await?.unwrap_or_default();
        Ok(Response::new(pb::PutContainerLogResponse { refused }))
    }
}

// === impl Caller ===

impl Caller {
    fn of<M>(request: &Request<M>) -> Self {
        Self {
            region: SelectedRegion::of(request.extensions()).cloned(),
            proven: ProvenId::of(request.metadata()),
        }
    }
}

// === impl Handlers ===

impl Handlers {
    /// Looks up a task, and checks that it runs on the calling agent's instance.
    async fn task(
        &self,
        caller: &Caller,
        (container_instance, task): (&str, &str),
    ) -> Result<(RegionView, Arc<Task>, Arc<TaskDefinition>), Status> {
        // Agents can share one key. Without this check, an agent could request the secrets of another agent's tasks.
        caller.proven.check(container_instance)?;
        let view = self.shared().linearized_view(caller.region.as_ref()).await.map_err(Status::from)?;
        let found = validate::find(container_instance, task, &view).map_err(Error::from)?;
        let (task, definition) = (Arc::clone(found.0), Arc::clone(found.1));
        Ok((view, task, definition))
    }
}
