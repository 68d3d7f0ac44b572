//! The `ReadUsage` handler: finds the task and queries its agent.

use berth_proto::admin::v1 as pb;
use berth_proto::agent::v1::ReadUsage;
use berth_types::core::id::Region;
use tonic::Status;

use super::logs::find;
use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::{ScopedRequest as _, Shared, note_cluster};

/// Returns a task's resource usage, as reported by its agent.
pub(super) async fn read(
    shared: &Shared,
    region: Option<&Region>,
    request: pb::ReadUsageRequest,
) -> Result<pb::ReadUsageResponse, Status> {
    note_cluster(request.cluster());
    let view = shared.linearized_view(region).await?;
    let task = find(&request.cluster, &request.task, &view).map_err(IntoStatus::into_status)?;
    let question = ReadUsage {
        disks: None,
        request_id: String::new(),
        task_id: task.id.to_string(),
        since_seconds: request.since_seconds,
    };
    let response = shared.parts.usage.read(task.instance, question).await.map_err(Error::from)?;
    Ok(pb::ReadUsageResponse { containers: response.containers, pulls: response.pulls })
}
