//! Reads the archived logs of a service's tasks that the state has forgotten.
//!
//! The archive records which container has written each stream. So a service gets only its own lines, also from a log group
//! that it shares with others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::admin::v1 as pb;
use berth_proto::agent::v1::LogChunk;
use berth_proto::ecs::v1::ContainerDefinition;
use berth_state::ecs::view::name;
use berth_state::state::{RegionView, State};
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Service;
use berth_types::logs::limits::PROJECT_LOG_RETENTION;
use futures::stream::{self, StreamExt as _};
use tonic::Status;

use super::Stream;
use super::archived::{self, Archive, LogLocation, LogRange};
use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::Shared;
use crate::limits::FORGOTTEN_LOGS;
use crate::store::logs::kept::Writers;

/// If a service's oldest task is this much younger than the service, earlier ones have probably been forgotten.
const FIRST_TASK_WITHIN: Duration = Duration::from_hours(1);

pub(in crate::services::berth::admin) fn service<'a>(
    request: &pb::ReadLogsRequest,
    view: &'a State,
) -> Result<&'a Service, ApiError> {
    let cluster = name::active_cluster(Some(&request.cluster), view)?;
    let key = name::service(&request.service, &cluster.name, view)?;
    view.service(&key).map(AsRef::as_ref).ok_or_else(ApiError::service_not_found)
}

/// Returns the containers of the task definitions that the service is known to have run.
pub(in crate::services::berth::admin) fn containers<'a>(
    service: &'a Service,
    view: &'a State,
) -> impl Iterator<Item = &'a ContainerDefinition> {
    let earlier = service.records.revisions.values().map(|revision| &revision.task_definition);
    let keys: BTreeSet<_> = earlier.chain([&service.task_definition]).collect();
    keys.into_iter()
        .filter_map(|key| view.task_definition(key))
        .flat_map(|it| &it.definition.container_definitions)
}

pub(super) async fn read(
    shared: &Shared,
    archive: Archive,
    request: &pb::ReadLogsRequest,
    view: &RegionView,
    range: LogRange,
) -> Result<Stream<LogChunk>, Status> {
    let service = service(request, view).map_err(IntoStatus::into_status)?;
    let (writers, whole, now) =
        (Writers::of_service(&service.key, view), shared.installation().await?, shared.now());
    // An earlier service of the same name may have been someone else's.
    let range = LogRange { follow: false, ..range.not_before(service.created_at) };
    let mut ranges =
        BTreeMap::from([(writers.group_id(), range.not_before(now.minus(PROJECT_LOG_RETENTION)))]);
    for container in containers(service, view) {
        if let Some(group) = archived::group_of(container, &shared.parts.regions, view, &whole) {
            ranges
                .insert(group.id, group.expired_before(now).map_or(range, |cutoff| range.not_before(cutoff)));
        }
    }
    let mut found = Vec::new();
    for (group_id, range) in ranges {
        let mut records = archive.events.streams(group_id, "").await.map_err(Error::from)?;
        records.retain(|it| it.last_event_ms >= range.since.map(Timestamp::unix_ms));
        records.sort_by_key(|it| it.last_event_ms);
        let own = records.iter().rev().filter_map(|record| {
            let (container, task) = writers.container_and_task(&record.writer)?;
            let is_wanted = request.container.is_empty() || request.container == container;
            (is_wanted && view.task(task.parse().ok()?).is_none()).then_some((record, task, container))
        });
        let own: Vec<_> = own.take(FORGOTTEN_LOGS).collect();
        let Some((newest, ..)) = own.first() else { continue };
        let streams =
            own.iter().map(|(it, task, name)| (it.name.clone(), ((*task).to_owned(), (*name).to_owned())));
        found.push((newest.last_event_ms, LogLocation { group_id, streams: streams.collect() }, range));
    }
    if found.is_empty() {
        return Ok(stream::iter(gap(service, view, range).map(Ok)).boxed());
    }
    // A service usually changes its log group with a deployment, so the groups follow each other in time.
    found.sort_by_key(|(last_event_ms, ..)| *last_event_ms);
    Ok(stream::iter(found)
        .flat_map(move |(_, location, range)| archived::read(archive.clone(), location, range))
        .boxed())
}

/// Returns the notice that the range begins before the oldest task that is still known, if the service is older than that.
fn gap(service: &Service, view: &State, range: LogRange) -> Option<LogChunk> {
    let oldest = view.tasks_of(&service.key).map(|task| task.created_at).min()?;
    let error = format!("the controllers have stored none from before {}", oldest.rfc3339(0));
    (oldest > service.created_at.plus(FIRST_TASK_WITHIN) && range.since < Some(oldest))
        .then(|| LogChunk { error, ..LogChunk::default() })
}
