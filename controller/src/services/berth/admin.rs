//! The handlers of the admin API: operations that the CLI needs and that have no equivalent in ECS.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::admin_server::Admin;
use berth_proto::agent::v1::{ConduitOutput, LogChunk};
use berth_types::core::error::ApiError;
use berth_validation::servicediscovery::describe::{conceal, describe as describe_names};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tonic::{Request, Response, Status, Streaming};

use crate::api::RemoveError;
use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::backup;
use crate::config::region::SelectedRegion;

mod blob_sweep;
mod copies;
pub(crate) mod definition;
mod events;
mod exec_stream;
mod keys;
mod load;
mod logs;
mod permissions;
mod reconcile;
mod security_groups;
mod usage;

/// The maximum size of one message in a backup stream.
const BACKUP_PART_BYTES: usize = 256 << 10;

type Stream<T> = BoxStream<'static, Result<T, Status>>;

impl Admin for Handlers {
    type WatchEventsStream = Stream<pb::Event>;
    type ReadLogsStream = Stream<LogChunk>;
    type OpenConduitStream = Stream<ConduitOutput>;
    type SaveBackupStream = Stream<pb::BackupPart>;

    async fn list_controllers(
        &self,
        _: Request<pb::ListControllersRequest>,
    ) -> RpcResult<pb::ListControllersResponse> {
        let controllers = self.shared().parts.membership.controllers().await.map_err(Error::from)?;
        let (aws_address, aws_tls) = (self.shared().parts.aws_address.clone(), self.shared().parts.aws_tls);
        Ok(Response::new(pb::ListControllersResponse { controllers, aws_address, aws_tls }))
    }

    async fn remove_controller(
        &self,
        request: Request<pb::RemoveControllerRequest>,
    ) -> RpcResult<pb::RemoveControllerResponse> {
        let digits = request.into_inner().controller_id;
        let id = u64::from_str_radix(&digits, 16)
            .map_err(|_| {
                ApiError::invalid(format!("{digits:?} is not a controller id: expected hexadecimal digits."))
            })
            .map_err(IntoStatus::into_status)?;
        let parts = &self.shared().parts;
        copies::check_removal(self.shared(), id).await?;
        parts.membership.remove(id).await.map_err(|error| match error {
            RemoveError::Unknown(_) => ApiError::invalid(error.to_string()).into_status(),
            RemoveError::Rejected(_) => ApiError::client(error.to_string()).into_status(),
            RemoveError::Unavailable(unavailable) => unavailable.into_status(),
        })?;
        Ok(Response::new(pb::RemoveControllerResponse {}))
    }

    async fn list_lost_content(
        &self,
        _: Request<pb::ListLostContentRequest>,
    ) -> RpcResult<pb::ListLostContentResponse> {
        Ok(Response::new(Box::pin(copies::lost_content(self.shared())).await?))
    }

    async fn reset_cluster_time(
        &self,
        _: Request<pb::ResetClusterTimeRequest>,
    ) -> RpcResult<pb::ResetClusterTimeResponse> {
        let (before, after) = self.shared().parts.membership.reset_time().await.map_err(Error::from)?;
        let (previous_time, time) = (Some(before.to_message()), Some(after.to_message()));
        Ok(Response::new(pb::ResetClusterTimeResponse { previous_time, time }))
    }

    async fn list_reconcilers(
        &self,
        _: Request<pb::ListReconcilersRequest>,
    ) -> RpcResult<pb::ListReconcilersResponse> {
        let reconcilers = self.shared().parts.reconcilers.reconcilers().await.map_err(Error::from)?;
        Ok(Response::new(pb::ListReconcilersResponse { reconcilers }))
    }

    fn roll_back_service(
        &self,
        request: Request<pb::RollBackServiceRequest>,
    ) -> Reply<'_, pb::RollBackServiceResponse> {
        self.change(request, crate::services::aws::ecs::service_deployment::roll_back, |(key, id), view| {
            let service_deployment_arn = view.scope().service_deployment(&key, id);
            Ok(pb::RollBackServiceResponse { service_deployment_arn })
        })
    }

    async fn watch_events(
        &self,
        request: Request<pb::WatchEventsRequest>,
    ) -> RpcResult<Self::WatchEventsStream> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        events::watch(self.shared(), region, request.into_inner()).await.map(Response::new)
    }

    async fn save_backup(
        &self,
        request: Request<pb::SaveBackupRequest>,
    ) -> RpcResult<Self::SaveBackupStream> {
        let shared = self.shared();
        let view = shared.installation().await.map_err(IntoStatus::into_status)?;
        let images = request.get_ref().include_images.then(|| shared.parts.blobs.clone());
        let backup = backup::take(view, shared.parts.consensus.generation(), shared.now(), images).await;
        let content = backup.map_err(|error| Status::internal(error.to_string()))?.content;
        let parts = content.flat_map(|chunk| {
            let part = |data: &[u8]| Ok(pb::BackupPart { data: data.to_vec() });
            stream::iter(match chunk {
                Ok(chunk) => chunk.chunks(BACKUP_PART_BYTES).map(part).collect(),
                Err(error) => vec![Err(Status::unavailable(error.to_string()))],
            })
        });
        Ok(Response::new(parts.boxed()))
    }

    async fn create_access_key(
        &self,
        request: Request<pb::CreateAccessKeyRequest>,
    ) -> RpcResult<pb::CreateAccessKeyResponse> {
        keys::create(self, request).await
    }

    async fn who_am_i(&self, request: Request<pb::WhoAmIRequest>) -> RpcResult<pb::WhoAmIResponse> {
        keys::caller(self, request).await
    }

    async fn list_access_keys(
        &self,
        _: Request<pb::ListAccessKeysRequest>,
    ) -> RpcResult<pb::ListAccessKeysResponse> {
        keys::list(self).await
    }

    async fn update_access_key(
        &self,
        request: Request<pb::UpdateAccessKeyRequest>,
    ) -> RpcResult<pb::UpdateAccessKeyResponse> {
        keys::update(self, request).await
    }

    fn delete_access_key(
        &self,
        request: Request<pb::DeleteAccessKeyRequest>,
    ) -> Reply<'_, pb::DeleteAccessKeyResponse> {
        keys::delete(self, request)
    }

    async fn open_conduit(
        &self,
        request: Request<Streaming<pb::ConduitRequest>>,
    ) -> RpcResult<Self::OpenConduitStream> {
        exec_stream::open(self.shared(), request).await.map(Response::new)
    }

    fn create_security_group(
        &self,
        request: Request<pb::CreateSecurityGroupRequest>,
    ) -> Reply<'_, pb::CreateSecurityGroupResponse> {
        security_groups::create(self, request)
    }

    fn change_security_group(
        &self,
        request: Request<pb::ChangeSecurityGroupRequest>,
    ) -> Reply<'_, pb::ChangeSecurityGroupResponse> {
        security_groups::change(self, request)
    }

    fn describe_security_groups(
        &self,
        request: Request<pb::DescribeSecurityGroupsRequest>,
    ) -> Reply<'_, pb::DescribeSecurityGroupsResponse> {
        security_groups::describe(self, request)
    }

    fn delete_security_group(
        &self,
        request: Request<pb::DeleteSecurityGroupRequest>,
    ) -> Reply<'_, pb::DeleteSecurityGroupResponse> {
        security_groups::delete(self, request)
    }

    async fn describe_names(
        &self,
        request: Request<pb::DescribeNamesRequest>,
    ) -> RpcResult<pb::DescribeNamesResponse> {
        let domain = &self.shared().parts.traffic_domain;
        let probe = request.extensions().get::<crate::api::authorization::probe::Probe>().cloned();
        let is_hidden = |cluster: &&str| {
            let request = pb::DescribeNamesRequest { cluster: (*cluster).to_owned(), ..Default::default() };
            probe.as_ref().is_none_or(|probe| !probe.allows("/berth.admin.v1.Admin/DescribeNames", &request))
        };
        self.read(request, |request, view| {
            let mut response = describe_names(request, view, domain)?;
            conceal(
                &mut response,
                &view.clusters().map(|cluster| cluster.name.as_str()).filter(is_hidden).collect(),
            );
            Ok(response)
        })
        .await
    }

    async fn read_usage(&self, request: Request<pb::ReadUsageRequest>) -> RpcResult<pb::ReadUsageResponse> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        usage::read(self.shared(), region.as_ref(), request.into_inner()).await.map(Response::new)
    }

    async fn describe_load(
        &self,
        request: Request<pb::DescribeLoadRequest>,
    ) -> RpcResult<pb::DescribeLoadResponse> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        load::describe(self.shared(), region.as_ref(), &request.into_inner()).await.map(Response::new)
    }

    async fn read_logs(&self, request: Request<pb::ReadLogsRequest>) -> RpcResult<Self::ReadLogsStream> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        logs::read(self.shared(), region.as_ref(), request.into_inner()).await.map(Response::new)
    }
}
