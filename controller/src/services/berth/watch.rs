//! The `WatchResources` handler (docs/design/api.md). While it waits for its client, a stream holds no view of the
//! state.

use std::sync::Arc;

use async_stream::try_stream;
use berth_process::compute;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::watches_server::Watches;
use berth_raft::history::{History, Next};
use berth_state::state::View;
use berth_types::core::id::Revision;
use berth_types::watch::limits::{EVENTS_PER_RESPONSE, HEARTBEAT};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

use self::filter::Filter;
use crate::api::error::cursor_expired;
use crate::api::handlers::{Handlers, RpcResult};

mod describe;
mod filter;
mod tasks;

impl Watches for Handlers {
    type WatchResourcesStream = BoxStream<'static, Result<pb::WatchResourcesResponse, Status>>;

    async fn watch_resources(
        &self,
        request: Request<pb::WatchResourcesRequest>,
    ) -> RpcResult<Self::WatchResourcesStream> {
        let shared = self.shared().clone();
        let (slot, whole) = (shared.load.open_watch()?, shared.installation().await?);
        let filter = Arc::new(Filter::new(&request, &whole)?);
        let pb::WatchResourcesRequest { cursor, list_only, task_filter, .. } = request.into_inner();
        let restored_at = whole.restored_at().map_or(0, |at| at.unix_ms().unsigned_abs());
        let (history, epoch) =
            (shared.parts.consensus.history(), restored_at.wrapping_add(shared.parts.consensus.generation()));
        if cursor.is_some_and(|it| it.epoch != epoch) {
            return Err(cursor_expired());
        }
        let mut revision = cursor.map_or_else(|| whole.revision(), |it| it.revision);
        view_at(&history, revision)?;
        let respond = move |events, revision: Option<Revision>, is_list| pb::WatchResourcesResponse {
            events,
            cursor: revision.map(|revision| pb::WatchCursor { revision, epoch }),
            is_list,
            task_filter: task_filter.clone(),
        };
        let stream = try_stream! {
            let (_slot, mut grown) = (slot, history.subscribe());
            if list_only || cursor.is_none() {
                let (view, own) = (view_at(&history, revision)?, filter.clone());
                let keys = compute::run_for_request(move || own.keys(&view)).await;
                for keys in keys.chunks(EVENTS_PER_RESPONSE) {
                    let (view, own, keys) = (view_at(&history, revision)?, filter.clone(), keys.to_vec());
                    for part in parts(compute::run_for_request(move || own.list(&keys, &view)).await) {
                        yield respond(part, None, true);
                    }
                }
                yield respond(Vec::new(), Some(revision), true);
            }
            if list_only {
                return;
            }
            let mut due = Instant::now() + HEARTBEAT;
            loop {
                if Instant::now() >= due {
                    // Without this, the clients of a controller that is cut off would believe that nothing changes.
                    shared.installation().await.map(drop).map_err(Status::from)?;
                    yield respond(Vec::new(), Some(revision), false);
                    due = Instant::now() + HEARTBEAT;
                }
                grown.mark_unchanged();
                let step = match history.after(revision) {
                    Next::Step(step) => Some(step),
                    Next::Current(view) => {
                        // A newer cursor is also valid on a controller that has since started from a snapshot.
                        revision = view.revision();
                        None
                    }
                    Next::Expired => Err(cursor_expired())?,
                };
                let Some(step) = step else {
                    let _ = timeout_at(due, grown.changed()).await;
                    continue;
                };
                let (own, is_small) = (filter.clone(), step.weight == 1);
                revision = step.after.revision();
                let changes = move || own.changes(step);
                let mut parts = parts(if is_small { changes() } else { compute::run_for_request(changes).await }).peekable();
                while let Some(part) = parts.next() {
                    yield respond(part, parts.peek().is_none().then_some(revision), false);
                    due = Instant::now() + HEARTBEAT;
                }
                tokio::task::consume_budget().await;
            }
        };
        Ok(Response::new(stream.boxed()))
    }
}

/// Returns a view whose watched resources are those of `revision`.
fn view_at(history: &History, revision: Revision) -> Result<View, Status> {
    match history.after(revision) {
        Next::Step(step) => Ok(step.before.clone()),
        Next::Current(view) => Ok(view),
        Next::Expired => Err(cursor_expired()),
    }
}

fn parts(events: Vec<pb::ResourceEvent>) -> impl Iterator<Item = Vec<pb::ResourceEvent>> {
    let mut events = events.into_iter();
    std::iter::from_fn(move || {
        Some(Vec::from_iter(events.by_ref().take(EVENTS_PER_RESPONSE))).filter(|part| !part.is_empty())
    })
}
