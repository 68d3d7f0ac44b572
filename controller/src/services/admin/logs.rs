//! The `ReadLogs` handler: streams a task's logs from its agent or from the log archive.

use std::sync::Arc;

use berth_proto::admin::v1 as pb;
use berth_proto::agent::v1::{LogChunk, OpenLogs};
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;
use futures::StreamExt;
use futures::stream;
use tonic::Status;

use super::Stream;
use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::{ScopedRequest as _, Shared, note_cluster};

mod archived;

/// Opens a stream of the output of a task's containers.
pub(super) async fn read(
    shared: &Shared,
    region: Option<&Region>,
    request: pb::ReadLogsRequest,
) -> Result<Stream<LogChunk>, Status> {
    note_cluster(request.cluster());
    let slot = shared.load.open_stream()?;
    let view = shared.linearized_view(region).await?;
    let task = find(&request.cluster, &request.task, &view).map_err(IntoStatus::into_status)?;
    if !request.container.is_empty() && !has_container(task, &request.container, &view) {
        let message = format!("The task has no container {:?}.", request.container);
        return Err(ApiError::new(Exception::InvalidParameter, message).into_status());
    }
    let since = request.since_seconds.map(|seconds| {
        let ago_ms = i64::from(seconds) * 1_000;
        Timestamp::from_unix_ms(shared.now().unix_ms().saturating_sub(ago_ms))
    });
    let whole = shared.installation().await?;
    let definition = view.task_definition(&task.definition);
    let containers = definition.iter().flat_map(|definition| &definition.definition.container_definitions);
    let wanted: Vec<_> =
        containers.filter(|it| request.container.is_empty() || request.container == it.name()).collect();
    let regions = &shared.parts.regions;
    let (mut places, mut others) = (Vec::new(), Vec::new());
    for container in wanted {
        match archived::locate(container, task, regions, &view, &whole) {
            Some(place) => places.push(place),
            None => others.push(container.name().to_owned()),
        }
    }
    // If none of the containers' logs is in the log archive, a single request to the agent fetches them all.
    let requested = if places.is_empty() { vec![request.container.clone()] } else { others };
    let (id, instance) = (task.id, task.instance);
    drop(view);
    if !places.is_empty() {
        // The response stream reads the log archive only after the headers are sent. So query the archive now, so that
        // any warning from it can go into the headers.
        drop(shared.parts.archive.group_sizes(&[]).await);
    }
    let part = archived::LogRange { follow: request.follow, tail: request.tail, since, now: shared.now() };
    let mut streams: Vec<Stream<LogChunk>> = Vec::new();
    for place in places {
        let (archive, consensus) = (Arc::clone(&shared.parts.archive), Arc::clone(&shared.parts.consensus));
        streams.push(archived::read(archive, consensus, (region.cloned(), id), place, part));
    }
    for container in requested {
        let open = OpenLogs {
            request_id: format!("{:032x}", shared.parts.entropy.u128()),
            task_id: id.to_string(),
            container,
            follow: request.follow,
            tail: request.tail,
            since: since.map(Timestamp::to_message),
        };
        streams.push(shared.parts.logs.open(instance, open).await.map_err(Error::from)?);
    }
    let chunks = stream::select_all(streams);
    // Hold the permit, so that this stream counts against the limit on open streams. The stream is dropped when the
    // client disconnects or the logs end.
    let chunks = chunks.map(move |chunk| {
        let _slot = &slot;
        chunk
    });
    Ok(chunks.boxed())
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
