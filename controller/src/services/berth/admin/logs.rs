//! The `ReadLogs` handler: streams a task's logs from its agent or from the log archive, or those of a service's earlier tasks.

use std::sync::Arc;

use berth_proto::admin::v1 as pb;
use berth_proto::agent::v1::{LogChunk, OpenLogs};
use berth_state::ecs::view::name;
use berth_state::state::{RegionView, State};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;
use berth_types::logs::limits::PROJECT_LOG_RETENTION;
use futures::StreamExt;
use futures::stream;
use tonic::Status;

use super::Stream;
use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::{ScopedRequest as _, Shared, note_cluster};
use crate::store::logs::kept::Writers;

pub(super) mod archived;
pub(super) mod forgotten;
mod kept;

use archived::{Archive, LogLocation, LogRange};

/// Opens a stream of the output of a task's containers.
pub(super) async fn read(
    shared: &Shared,
    region: Option<&Region>,
    request: pb::ReadLogsRequest,
) -> Result<Stream<LogChunk>, Status> {
    note_cluster(request.cluster());
    let slot = shared.load.open_stream()?;
    let view = shared.linearized_view(region).await?;
    let now_ms = shared.now().unix_ms();
    // Docker finds no line since a time before 1970.
    let ago = |seconds| Timestamp::from_unix_ms(now_ms.saturating_sub(i64::from(seconds) * 1_000).max(0));
    let range = LogRange {
        follow: request.follow,
        tail: request.tail,
        since: request.since_seconds.map(ago),
        until: Timestamp::from_unix_ms(now_ms.saturating_add(archived::OVERLAP_MS)),
    };
    let (events, consensus) = (Arc::clone(&shared.parts.archive), Arc::clone(&shared.parts.consensus));
    let archive = Archive { events, consensus, region: region.cloned() };
    let chunks = if request.service.is_empty() {
        of_task(shared, archive, &request, &view, range).await?
    } else {
        forgotten::read(shared, archive, &request, &view, range).await?
    };
    // Hold the permit, so that this stream counts against the limit on open streams. The stream is dropped when the
    // client disconnects or the logs end.
    let chunks = chunks.map(move |chunk| {
        let _slot = &slot;
        chunk
    });
    Ok(chunks.boxed())
}

async fn of_task(
    shared: &Shared,
    archive: Archive,
    request: &pb::ReadLogsRequest,
    view: &RegionView,
    range: LogRange,
) -> Result<Stream<LogChunk>, Status> {
    let task = find(&request.cluster, &request.task, view).map_err(IntoStatus::into_status)?;
    if !request.container.is_empty() && !has_container(task, &request.container, view) {
        let message = format!("The task has no container {:?}.", request.container);
        return Err(ApiError::new(Exception::InvalidParameter, message).into_status());
    }
    let whole = shared.installation().await?;
    let definition = view.task_definition(&task.definition);
    let containers = definition.iter().flat_map(|definition| &definition.definition.container_definitions);
    let from_host = async |container: &str| -> Result<Stream<LogChunk>, Status> {
        let open = OpenLogs {
            request_id: format!("{:032x}", shared.parts.entropy.u128()),
            task_id: task.id.to_string(),
            container: container.to_owned(),
            follow: range.follow,
            tail: range.tail,
            since: range.since.map(Timestamp::to_message),
        };
        Ok(shared.parts.logs.open(task.instance, open).await.map_err(Error::from)?)
    };
    let (mut streams, mut others) = (Vec::new(), Vec::new());
    for container in containers.filter(|it| request.container.is_empty() || request.container == it.name()) {
        let name = container.name();
        if let Some(location) = archived::locate(container, task, &shared.parts.regions, view, &whole) {
            // The response stream reads the log archive only after the headers are sent. So query the archive now, so that
            // any warning from it can go into the headers.
            drop(shared.parts.archive.group_sizes(&[]).await);
            streams.push(archived::read(archive.clone(), location, range));
        } else if container.log_configuration.is_none() && view.keeps_logs_of(task) && was_created(task, name)
        {
            let host = from_host(name).await.unwrap_or_else(|status| stream::iter([Err(status)]).boxed());
            let writers = Writers::of_task(task, view);
            let (id, group_id) = (task.id.to_string(), writers.group_id());
            let location =
                LogLocation { group_id, streams: [(writers.name(name, &id), (id, name.to_owned()))].into() };
            let retained = range.not_before(shared.now().minus(PROJECT_LOG_RETENTION));
            streams.push(kept::read(host, archive.clone(), location, retained));
        } else {
            others.push(name);
        }
    }
    if streams.is_empty() {
        // A single request to the agent fetches them all.
        return from_host(&request.container).await;
    }
    for name in others.into_iter().filter(|name| was_created(task, name)) {
        streams.push(from_host(name).await?);
    }
    Ok(stream::select_all(streams).boxed())
}

fn was_created(task: &Task, container: &str) -> bool {
    task.observed.containers.iter().any(|seen| seen.name == container && !seen.runtime_id.is_empty())
}

/// Finds a task of `cluster` by its id or ARN.
pub(super) fn find<'a>(cluster: &str, task: &str, view: &'a State) -> Result<&'a Task, ApiError> {
    let cluster = name::active_cluster(Some(cluster), view)?;
    let id = name::task(task, &cluster.name, view)?;
    let missing = || ApiError::invalid("The referenced task was not found.");
    view.task(id).map(AsRef::as_ref).filter(|task| task.cluster == cluster.name).ok_or_else(missing)
}

pub(super) fn has_container(task: &Task, container: &str, view: &State) -> bool {
    let definition = view.task_definition(&task.definition);
    let mut defined = definition.iter().flat_map(|definition| &definition.facts.containers);
    defined.any(|defined| defined.name == container)
        || task.observed.containers.iter().any(|seen| seen.name == container)
}
