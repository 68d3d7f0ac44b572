//! Serves the archives of a task to its agent. They are authorised as the task's secrets, and queue with image layers.

use std::sync::Arc;

use berth_proto::agent::v1 as pb;
use berth_types::archive::named_by;
use berth_validation::secretsmanager::reference::Source;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

use super::super::{Caller, ReferenceResolver};
use super::download;
use crate::api::audit::record::CallRecord;
use crate::api::authorization::Workload;
use crate::api::authorization::execution::ExecutionRole;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult};

pub(super) async fn get(
    handlers: &Handlers,
    request: Request<pb::GetArchiveRequest>,
) -> RpcResult<BoxStream<'static, Result<pb::ImageBlobChunk, Status>>> {
    let (shared, caller) = (handlers.shared(), Caller::of(&request));
    let record = request.extensions().get::<CallRecord>().cloned();
    let pb::GetArchiveRequest { container_instance_id, task_id, secret_id, offset } = request.into_inner();
    let (view, task, definition) =
        handlers.task(&caller, (container_instance_id.as_str(), task_id.as_str())).await?;
    let (deployment, record) = (shared.installation().await?, record.as_ref());
    if named_by(&definition.definition).all(|archive| archive.secret_id() != secret_id) {
        return Err(Status::permission_denied("The task does not use this archive."));
    }
    let workload = Workload { definition: &definition.definition, overrides: task.overrides.as_deref() };
    let role = workload
        .execution_role()
        .map(|role| ExecutionRole::new(role, &task, (&view, &deployment), shared.now(), record));
    let resolver = ReferenceResolver { task: &task, home: &view, deployment: &deployment, role, record };
    let region = resolver
        .authorized_region(&secret_id, &Source::Secret(secret_id.clone()))
        .map_err(Status::failed_precondition)?;
    let admitted = shared.image_download_requests.clone().try_acquire_owned();
    let admitted =
        admitted.map_err(|_| Status::resource_exhausted("This controller has too many downloads."))?;
    let reader = Arc::clone(shared);
    let open = move || {
        let (reader, region, secret_id) = (Arc::clone(&reader), region.clone(), secret_id.clone());
        async move {
            Box::pin(reader.open_archive(&secret_id, offset, &region)).await.map_err(|error| match error {
                Error::Api(error) => Status::failed_precondition(error.to_string()),
                // Other errors are transient, and the agent retries.
                other => Status::from(other),
            })
        }
    };
    Ok(Response::new(download::start(open, shared.image_downloads.clone(), admitted, &shared.parts.shutdown)))
}
