//! The handlers for persistent volumes.
//!
//! A backup or restore runs in the call that requested it. Moves and deletions run on the leader, in `worker`.

use berth_proto::agent::v1::volume_access::Action;
use berth_proto::volume::v1 as pb;
use berth_proto::volume::v1::volumes_server::Volumes;
use berth_state::state::{RegionView, State};
use berth_types::core::error::ApiError;
use berth_types::volume::Command;
use berth_validation::volume::existing;
use berth_validation::{Accepted, Admission, archive, volume as validate};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::access::Failure;
use self::operation::Job;
use crate::api::error::{Error, IntoStatus as _};
use crate::api::handlers::{Handlers, Reply, RpcResult, ScopedRequest};
use crate::config::region::SelectedRegion;
use crate::limits::EXEC_CHUNKS_IN_FLIGHT;

pub(crate) mod access;
pub(crate) mod definition;
mod image;
pub(crate) mod operation;
pub(crate) mod permissions;
mod reconcile;
mod render;
mod search;
pub(crate) mod worker;

type Stream<T> = BoxStream<'static, Result<T, Status>>;

impl Volumes for Handlers {
    type BackupVolumeStream = Stream<pb::ArchiveChunk>;
    type RestoreVolumeStream = Stream<pb::VolumesResponse>;

    fn describe_volumes(
        &self,
        request: Request<pb::DescribeVolumesRequest>,
    ) -> Reply<'_, pb::VolumesResponse> {
        self.read(request, |request, view| {
            let (whole, now) = (self.shared().parts.consensus.view(), self.shared().now());
            Ok(render::with_backups(&validate::describe(request, view)?, view, &whole, now))
        })
    }

    fn move_volume(&self, request: Request<pb::MoveVolumeRequest>) -> Reply<'_, pb::VolumesResponse> {
        self.change(request, validate::start_move, changed)
    }

    async fn release_volume(
        &self,
        request: Request<pb::ReleaseVolumeRequest>,
    ) -> RpcResult<pb::VolumesResponse> {
        let findings = search::run(self, &request, existing::before_release).await?;
        let release = |request: &pb::ReleaseVolumeRequest, view: &State, admission: &mut Admission| {
            let accepted = validate::release(request, view, admission)?;
            existing::check_release(request, &findings, view).map(|()| accepted)
        };
        self.change(request, release, changed).await
    }

    async fn adopt_volume(
        &self,
        request: Request<pb::AdoptVolumeRequest>,
    ) -> RpcResult<pb::AdoptVolumeResponse> {
        let findings = search::run(self, &request, existing::before_adoption).await?;
        self.decide(
            request,
            |request, view, _| existing::adopt(request, &findings, view),
            |done| Ok(done.subject),
        )
        .await
    }

    async fn describe_image_volumes(
        &self,
        request: Request<pb::DescribeImageVolumesRequest>,
    ) -> RpcResult<pb::DescribeImageVolumesResponse> {
        Box::pin(image::describe(self, request)).await
    }

    fn describe_archive(
        &self,
        request: Request<pb::DescribeArchiveRequest>,
    ) -> Reply<'_, pb::ArchiveResponse> {
        self.read(request, |request, view| archive::describe(&request.secret_id, view))
    }

    async fn put_archive_part(
        &self,
        request: Request<pb::PutArchivePartRequest>,
    ) -> RpcResult<pb::ArchiveResponse> {
        let view = self.shared().linearized_view(SelectedRegion::of(request.extensions())).await?;
        let (part, key) = Box::pin(self.shared().store_archive_part(request.get_ref(), &view)).await?;
        self.decide(
            request,
            |request, view, _| archive::put_part(request, &part, &key, view),
            |done| Ok(done.subject),
        )
        .await
    }

    fn accept_volume(&self, request: Request<pb::AcceptVolumeRequest>) -> Reply<'_, pb::VolumesResponse> {
        self.change(request, validate::accept_rollback, changed)
    }

    fn delete_volume(&self, request: Request<pb::DeleteVolumeRequest>) -> Reply<'_, pb::VolumesResponse> {
        self.change(request, validate::delete, changed)
    }

    fn cancel_volume_operation(
        &self,
        request: Request<pb::CancelVolumeOperationRequest>,
    ) -> Reply<'_, pb::VolumesResponse> {
        self.change(request, validate::cancel, changed)
    }

    async fn backup_volume(
        &self,
        request: Request<pb::BackupVolumeRequest>,
    ) -> RpcResult<Self::BackupVolumeStream> {
        let slot = self.shared().load.open_stream()?;
        let archive = if request.get_ref().live {
            let found = self.read(request, |request, view| {
                let volume = validate::find(&request.cluster, &request.name, view)?;
                Ok((validate::connected_host(volume, view)?, volume.clone()))
            });
            let (host, volume) = found.await?.into_inner();
            access::open(self.shared(), host, &volume, Action::ExportLive, stream::pending().boxed())
        } else {
            let job = begin(self, request, validate::backup).await?;
            let (sender, chunks) = mpsc::channel(EXEC_CHUNKS_IN_FLIGHT);
            let failure = stream::once(async move { job.backup(sender).await })
                .filter_map(|ended| async { ended.err().map(Err) });
            stream::select(ReceiverStream::new(chunks).map(Ok), failure).boxed()
        };
        let chunks = archive.map_err(status).map_ok(move |data| {
            let _held = &slot;
            pb::ArchiveChunk { data }
        });
        Ok(Response::new(chunks.boxed()))
    }

    async fn restore_volume(
        &self,
        request: Request<Streaming<pb::RestoreVolumeRequest>>,
    ) -> RpcResult<Self::RestoreVolumeStream> {
        let slot = self.shared().load.open_stream()?;
        let (metadata, extensions, mut messages) = request.into_parts();
        let first = tokio::time::timeout(access::TIMEOUT, messages.message()).await.unwrap_or(Ok(None))?;
        let first = first
            .ok_or_else(|| ApiError::invalid("The first message must name the volume.").into_status())?;
        let job =
            begin(self, Request::from_parts(metadata, extensions, first.clone()), validate::restore).await?;
        let rest = tokio_stream::StreamExt::timeout(messages, access::TIMEOUT).map(|message| match message {
            Ok(Ok(message)) => Ok(message.data),
            Ok(Err(_)) | Err(_) => Err(Failure::Permanent("The upload was interrupted.".to_owned())),
        });
        let archive = stream::iter([Ok(first.data)]).chain(rest).boxed();
        let restored = stream::once(async move {
            let _slot = slot;
            job.restore(archive).await.map_err(status)?;
            let view = job.view();
            Ok(render::volumes(job.volumes(&view), &view))
        });
        Ok(Response::new(restored.boxed()))
    }
}

async fn begin<Q: ScopedRequest<Scope = State>>(
    handlers: &Handlers,
    request: Request<Q>,
    validate: fn(&Q, &State, &mut Admission) -> Accepted<Command>,
) -> Result<Job, Status> {
    let begun = handlers.change(request, validate, |command, view| {
        let volume = command.names.first().and_then(|name| view.volume(&command.cluster, name));
        volume
            .and_then(|volume| Job::of(handlers.shared(), view, volume))
            .ok_or(Error::DeletedConcurrently("the operation"))
    });
    Ok(begun.await?.into_inner())
}

fn changed(command: Command, view: &RegionView) -> Result<pb::VolumesResponse, Error> {
    Ok(render::volumes(command.names.iter().filter_map(|name| view.volume(&command.cluster, name)), view))
}

fn status(failure: Failure) -> Status {
    ApiError::client(failure.to_string()).into_status()
}
