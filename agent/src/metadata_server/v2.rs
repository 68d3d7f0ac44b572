//! Version 2 of the task metadata and stats API. Its paths do not identify the caller, so the task is found by the
//! request's source IP address. As in ECS, tasks without a dedicated IP address must use version 3 or 4.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use serde_json::json;
use tonic::transport::server::TcpConnectInfo;

use super::json;
use super::server::{Server, Shared, not_found};
use crate::engine::TaskSnapshot;

type Peer = Extension<TcpConnectInfo>;

/// Returns the version 2 metadata and stats routes.
pub(super) fn routes() -> Router<Arc<Server>> {
    Router::new()
        .route("/v2/metadata", get(task))
        .route("/v2/metadataWithTags", get(task_with_tags))
        .route("/v2/metadata/{container}", get(container))
        .route("/v2/stats", get(task_stats))
        .route("/v2/stats/{container}", get(container_stats))
}

async fn task(State(server): Shared, peer: Peer) -> Response {
    match server.task_of(&peer).await {
        Some(found) => json::response(StatusCode::OK, server.task(&found).await),
        None => not_found(&address(Some(&peer)), "task metadata"),
    }
}

async fn task_with_tags(State(server): Shared, peer: Peer) -> Response {
    match server.task_of(&peer).await {
        Some(found) => json::response(StatusCode::OK, server.task_with_tags(&found).await),
        None => not_found(&address(Some(&peer)), "task metadata"),
    }
}

async fn container(State(server): Shared, peer: Peer, Path(id): Path<String>) -> Response {
    match server.container_of(&peer, &id).await {
        Some((found, at)) => json::response(StatusCode::OK, server.container(&found, at).await),
        None => not_found(&id, "container metadata"),
    }
}

async fn task_stats(State(server): Shared, peer: Peer) -> Response {
    match server.task_of(&peer).await {
        Some(found) => json::response(StatusCode::OK, server.task_stats(&found).await),
        None => not_found(&address(Some(&peer)), "task stats"),
    }
}

async fn container_stats(State(server): Shared, peer: Peer, Path(id): Path<String>) -> Response {
    let Some((found, at)) = server.container_of(&peer, &id).await else {
        return not_found(&id, "container stats");
    };
    let stats = server.container_stats(&found, at).await;
    json::response(StatusCode::OK, stats.unwrap_or_else(|| json!({})))
}

/// Returns the client's IP address, or an empty string if it is unknown.
pub(super) fn address(peer: Option<&TcpConnectInfo>) -> String {
    let address = peer.and_then(TcpConnectInfo::remote_addr);
    address.map(|address| address.ip().to_canonical().to_string()).unwrap_or_default()
}

// === impl Server ===

impl Server {
    /// Returns the task that owns the client's IP address. Another task cannot spoof that address, because its host
    /// drops such packets.
    async fn task_of(&self, peer: &Peer) -> Option<TaskSnapshot> {
        let address = address(Some(peer));
        let reports = self.parts.engine.snapshot().await;
        let has_it = |report: &&berth_proto::agent::v1::TaskReport| {
            !address.is_empty() && report.address == address && report.last_status != "STOPPED"
        };
        let task_id = &reports.iter().find(has_it)?.task_id;
        self.parts.engine.task(task_id).await
    }

    /// Returns the calling task, and the index of its container with this runtime id.
    async fn container_of(&self, peer: &Peer, runtime_id: &str) -> Option<(TaskSnapshot, usize)> {
        let task = self.task_of(peer).await?;
        let is_it = |container: &crate::task::Container| container.runtime_id.as_deref() == Some(runtime_id);
        let at = task.containers.iter().position(is_it)?;
        Some((task, at))
    }
}
