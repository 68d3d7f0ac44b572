//! Live updates for the console: a stream of server-sent events from the change feed.
//!
//! An event names the resources that changed, and the page then fetches them from the API. An event's id is its state
//! revision, so a page that reconnects to any controller sends the last revision that it saw. If it has missed changes,
//! it reloads everything.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use berth_raft::feed::{Event, Subscription};
use berth_state::change::Change;
use berth_types::core::id::{Region, Revision};
use form_urlencoded::parse;
use futures::StreamExt as _;
use http::{StatusCode, header};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use super::login::unauthenticated_response;
use super::{Console, error_response, origin, text};
use crate::api::auth;
use crate::limits::{CONSOLE_BATCH, CONSOLE_CHANGES, CONSOLE_HEARTBEAT};
use crate::protocol::direct::Fault;

/// A caller may open the console's event stream if its type of credential may call this operation. Each change is then
/// authorised individually.
const OPERATION: &str = "/berth.admin.v1.Admin/WatchEvents";

/// A predicate that returns whether the user is allowed to see a change.
type IsVisible<'a> = dyn Fn(&Change) -> bool + Sync + 'a;

/// A changed resource that a console page may be showing.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct ChangedResource {
    kind: &'static str,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    /// The task's service, if the resource is a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    /// The task's container instance, if the resource is a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<String>,
}

/// The changes since the last server-sent event.
#[derive(Debug, Default)]
struct Batch {
    revision: Revision,
    changes: BTreeSet<ChangedResource>,
    /// Whether the page must reload everything, because there were too many changes or some were missed.
    needs_full_reload: bool,
}

/// Streams changes to a console page until the page disconnects, its login ends or the controller shuts down.
pub(super) async fn live(State(console): State<Arc<Console>>, request: Request) -> Response {
    let headers = request.headers().clone();
    let allowed = origin::check(&headers).and_then(|()| console.principal(&headers)).and_then(|principal| {
        auth::check(OPERATION, Some(&principal)).map_err(|error| Fault::from(&tonic::Status::from(error)))?;
        Ok(principal.with_origin(request.extensions()).with_headers(request.headers()))
    });
    let principal = match allowed {
        Ok(principal) => principal,
        Err(fault) => return unauthenticated_response(&fault),
    };
    let query = request.uri().query().unwrap_or_default().as_bytes();
    let region = parse(query).find(|(name, _)| name == "region").map(|(_, region)| region.into_owned());
    let region = match console.region(region.as_deref()) {
        Ok(region) => region.0,
        Err(fault) => return error_response(StatusCode::BAD_REQUEST, &fault),
    };
    let Ok(page) = Arc::clone(&console.pages).try_acquire_owned() else {
        return error_response(StatusCode::TOO_MANY_REQUESTS, &Fault::too_many("pages"));
    };
    let seen = text(&headers, "last-event-id").and_then(|id| id.parse::<Revision>().ok());
    let end = console.shutdown.token().clone().cancelled_owned();
    let events = async_stream::stream! {
        let _page = page;
        let (view, mut subscription) = console.feed.subscribe();
        let begun = json!({ "now": console.clock.unix_ms(), "resumed": seen == Some(view.revision()) });
        yield event("begun", view.revision(), &begun);
        let mut revision = view.revision();
        // The stream ends when the login expires or its access key is revoked.
        while console.principal(&headers).is_ok() {
            match timeout(CONSOLE_HEARTBEAT, subscription.next()).await {
                Ok(Ok(first)) => {
                    let is_seen = |change: &Change| console.may_see(&principal, region.as_ref(), change);
                    let batch = Batch::collect(first, &mut subscription, region.as_ref(), revision, &is_seen).await;
                    revision = batch.revision;
                    yield event("changed", revision, &batch.to_json());
                }
                Ok(Err(_ended)) => break,
                Err(_silence) => yield event("beat", revision, &json!({ "now": console.clock.unix_ms() })),
            }
        }
    };
    let events = events.map(Ok::<_, Infallible>).take_until(end);
    let kind = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
    (kind, Body::from_stream(events)).into_response()
}

fn event(name: &str, revision: Revision, document: &Value) -> String {
    format!("id: {revision}\nevent: {name}\ndata: {document}\n\n")
}

// === impl Batch ===

impl Batch {
    /// Collects `first` and the events that arrive within `CONSOLE_BATCH` after it.
    async fn collect(
        first: Event,
        subscription: &mut Subscription,
        region: Option<&Region>,
        revision: Revision,
        is_seen: &IsVisible<'_>,
    ) -> Self {
        let mut batch = Self { revision, ..Self::default() };
        let (mut next, end) = (Some(first), Instant::now() + CONSOLE_BATCH);
        while let Some(event) = next {
            batch.add(event, region, is_seen);
            // Cancel-safe: an event that was not received in time starts the next batch.
            next = timeout_at(end, subscription.next()).await.ok().and_then(Result::ok);
        }
        batch
    }

    fn add(&mut self, event: Event, region: Option<&Region>, is_seen: &IsVisible<'_>) {
        match event {
            Event::Missed { revision } => {
                self.revision = self.revision.max(revision);
                self.needs_full_reload = true;
            }
            Event::Changed(changes) => {
                self.revision = self.revision.max(changes.revision);
                if changes.region.as_ref() == region && !self.needs_full_reload {
                    self.changes.extend(
                        changes
                            .changes
                            .iter()
                            .filter(|change| is_seen(change))
                            .filter_map(ChangedResource::of),
                    );
                }
            }
        }
        self.needs_full_reload |= self.changes.len() > CONSOLE_CHANGES;
    }

    fn to_json(&self) -> Value {
        if self.needs_full_reload {
            json!({ "everything": true })
        } else {
            json!({ "changes": self.changes })
        }
    }
}

// === impl ChangedResource ===

impl ChangedResource {
    fn of(change: &Change) -> Option<Self> {
        let touched = |kind, id: &dyn ToString| Self {
            kind,
            id: id.to_string(),
            cluster: None,
            service: None,
            instance: None,
        };
        Some(match change {
            Change::Cluster(name) => touched("cluster", name),
            Change::TaskDefinition(key) => touched("taskDefinition", key),
            Change::Service(key) => {
                Self { cluster: Some(key.cluster.to_string()), ..touched("service", &key.name) }
            }
            Change::Task { id, instance, service } => Self {
                cluster: service.as_ref().map(|key| key.cluster.to_string()),
                service: service.as_ref().map(|key| key.name.to_string()),
                instance: Some(instance.to_string()),
                ..touched("task", id)
            },
            Change::Instance { id, cluster, .. } => {
                Self { cluster: Some(cluster.to_string()), ..touched("instance", id) }
            }
            Change::AccessKey(id) => touched("accessKey", id),
            Change::SecurityGroup(id) => touched("securityGroup", id),
            Change::GuardDuty => touched("finding", &""),
            Change::Vpc => touched("vpc", &""),
            Change::Alarm(name) => touched("alarm", name),
            Change::Repository(name) => touched("repository", name),
            Change::Group(name) if name.is_empty() => touched("driver", name),
            Change::Group(name) => touched("group", name),
            Change::Job(key) => touched("schedule", key),
            Change::History => touched("history", &""),
            // The console does not show agent manifests.
            Change::Manifest(_) => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use berth_raft::feed::Changes;

    use super::*;

    fn changed(revision: Revision, region: Option<Region>, changes: Vec<Change>) -> Event {
        Event::Changed(Changes { revision, region, changes: changes.into() })
    }

    #[test]
    fn a_batch_omits_duplicate_changes_and_other_regions() {
        let mut batch = Batch::default();
        let alarm = |name: &str| Change::Alarm(name.to_owned());
        batch.add(changed(1, None, vec![alarm("a"), alarm("a")]), None, &|_| true);
        batch.add(changed(2, Some(Region::new("eu-west-1")), vec![alarm("b")]), None, &|_| true);
        assert_eq!(batch.to_json(), json!({ "changes": [{ "kind": "alarm", "id": "a" }] }));
        assert_eq!(batch.revision, 2);
        batch.add(Event::Missed { revision: 9 }, None, &|_| true);
        assert_eq!(batch.to_json(), json!({ "everything": true }));
    }
}
