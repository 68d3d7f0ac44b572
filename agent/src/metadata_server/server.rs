//! The HTTP server of the task endpoint: its routes, throttling and shutdown.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use berth_process::clock::Clock;
use berth_process::net::{self, Protocol};
use berth_process::shutdown::Shutdown;
use berth_types::ec2::network::Block;
use tonic::service::Routes;

use super::credentials::Credentials;
use super::stats::Samples;
use super::throttle::Throttle;
use super::{fault, json, v2};
use crate::controllers::Controllers;
use crate::endpoint::credentials::Kind;
use crate::endpoint::{BoundEndpoint, Endpoint};
use crate::engine::{self, TaskSnapshot};
use crate::fault::Faults;
use crate::network::Network;
use crate::pause::PauseContainers;
use crate::runtime::{ListedContainer, Runtime, Status};
use crate::task_files::TaskFiles;

/// The time that each shutdown step may take: draining open requests, and listing the containers in the runtime.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The dependencies of the task endpoint's server.
pub(crate) struct Parts {
    /// Provides the state of tasks.
    pub(crate) engine: engine::Handle,
    /// Provides the details and stats of containers.
    pub(crate) runtime: Arc<dyn Runtime>,
    /// The controller connection that provides credentials, tags and task protection.
    pub(crate) controllers: Arc<Controllers>,
    /// The container instance id.
    pub(crate) instance_id: String,
    /// The instance's availability zone, or empty if it has none.
    pub(crate) zone: String,
    /// The pause containers, which hold the namespaces that a task's containers share.
    pub(crate) pauses: Arc<PauseContainers>,
    /// The `awsvpc` task network, which provides the host's CIDR block.
    pub(crate) network: Option<Arc<Network>>,
    /// The networks outside the cluster that may reach the endpoint and Service Connect.
    pub(crate) trusted_networks: Vec<Block>,
    /// Injects faults into the networks of tasks.
    pub(crate) faults: Arc<Faults>,
    /// The per-task files in which credentials are saved. `None` if the host cannot store them.
    pub(crate) files: Option<Arc<TaskFiles>>,
    pub(crate) clock: Clock,
}

/// The HTTP server of the task endpoint.
pub(crate) struct Server {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) parts: Parts,
    pub(super) samples: Samples,
    pub(super) credentials: Credentials,
    throttle: Throttle,
}

pub(super) type Shared = State<Arc<Server>>;

/// The container that sent a request, as its task and its index in that task.
pub(super) struct Caller {
    pub(super) index: usize,
    pub(super) task: TaskSnapshot,
}

// === impl Server ===

impl Server {
    /// Serves requests until shutdown. Then releases the endpoint's address, unless containers are still running.
    pub(crate) async fn run(
        bound_endpoint: BoundEndpoint,
        parts: Parts,
        shutdown: Shutdown,
    ) -> Result<(), net::Error> {
        let BoundEndpoint { endpoint, listen, routing } = bound_endpoint;
        let runtime = parts.runtime.clone();
        let serving = Shutdown::new();
        let server = Arc::new(Self {
            endpoint,
            parts,
            samples: Samples::default(),
            credentials: Credentials::new(serving.clone()),
            throttle: Throttle::default(),
        });
        let routes = Routes::from(router(server.clone()));
        let keep = async {
            let admitted = crate::endpoint::Admitted {
                bindings: &|| Box::pin(bindings(server.parts.engine.clone())),
                task_range: &|| server.parts.network.as_deref().and_then(Network::range),
                trusted: &server.parts.trusted_networks,
            };
            shutdown.token().run_until_cancelled(routing.maintain(admitted)).await;
            routing.hand_over().await;
            serving.trigger();
            std::future::pending().await
        };
        // Cancel-safe: `keep` never completes. The network configuration that it maintains is cleaned up below.
        let served = tokio::select! {
            served = net::serve_as(Protocol::Http1, routes, listen, None, &serving) => served,
            () = keep => Ok(()),
        };
        // Requests that outlast the timeout are aborted.
        let _ = serving.drain(SHUTDOWN_TIMEOUT).await;
        // Remove the task endpoint's address only if no containers keep running, because they still need it for DNS
        // queries.
        if !has_containers(&*runtime).await {
            routing.remove().await;
        }
        served
    }

    pub(super) async fn caller(&self, id: &str) -> Option<Caller> {
        let (task_id, index) = self.endpoint.container(id)?;
        let task = self.parts.engine.task(task_id).await?;
        (index < task.containers.len()).then_some(Caller { index, task })
    }
}

/// Returns whether any container of this instance is running.
async fn has_containers(runtime: &dyn Runtime) -> bool {
    let listed = tokio::time::timeout(SHUTDOWN_TIMEOUT, runtime.list()).await;
    let runs = |one: &ListedContainer| one.status == Status::Running;
    // On a timeout, assume that containers are running, because they keep running while their runtime hangs.
    listed.is_err() || matches!(listed, Ok(Ok(listed)) if listed.iter().any(runs))
}

/// Returns the host ports of all active tasks.
async fn bindings(engine: engine::Handle) -> Vec<berth_proto::ecs::v1::NetworkBinding> {
    let mut all = Vec::new();
    for id in engine.active().await.unwrap_or_default().tasks {
        let Some(task) = engine.task(&id).await else { continue };
        all.extend(task.containers.iter().flat_map(|container| &container.network_bindings).cloned());
    }
    all
}

fn router(server: Arc<Server>) -> Router {
    Router::new()
        .route("/v4/{id}", get(container))
        .route("/v4/{id}/task", get(task))
        .route("/v4/{id}/taskWithTags", get(task_with_tags))
        .route("/v4/{id}/stats", get(container_stats))
        .route("/v4/{id}/task/stats", get(task_stats))
        .route("/v3/{id}", get(container))
        .route("/v3/{id}/task", get(task))
        .route("/v3/{id}/taskWithTags", get(task_with_tags))
        .route("/v3/{id}/stats", get(container_stats))
        .route("/v3/{id}/task/stats", get(task_stats))
        .route("/api/{id}/task-protection/v1/state", get(protection).put(update_protection))
        .route("/api/{id}/fault/v1/{fault}/{step}", post(fault::inject))
        .merge(v2::routes())
        .route(Kind::Default.route(), get(credentials))
        .route(Kind::Berth.route(), get(berth_credentials))
        .route("/v2/credentials", get(no_credentials))
        .layer(from_fn_with_state(Arc::clone(&server), throttle))
        .fallback(async || StatusCode::NOT_FOUND)
        .with_state(server)
}

async fn throttle(State(server): Shared, request: Request, next: Next) -> Response {
    let id = request.uri().path().split('/').nth(2).unwrap_or_default();
    // A request without a valid id is throttled by its source address, so that made-up ids cannot fill the memory.
    let address = v2::address(request.extensions().get());
    let id = if server.endpoint.container(id).is_some() { id } else { &address };
    let is_credentials = request.uri().path().starts_with("/v2/credentials");
    if is_credentials || server.throttle.try_acquire(id) {
        return next.run(request).await;
    }
    (StatusCode::TOO_MANY_REQUESTS, "You have reached maximum request limit.").into_response()
}

async fn container(State(server): Shared, Path(id): Path<String>) -> Response {
    match server.caller(&id).await {
        Some(caller) => json::response(StatusCode::OK, server.container(&caller.task, caller.index).await),
        None => not_found(&id, "container metadata"),
    }
}

async fn task(State(server): Shared, Path(id): Path<String>) -> Response {
    match server.caller(&id).await {
        Some(caller) => json::response(StatusCode::OK, server.task(&caller.task).await),
        None => not_found(&id, "task metadata"),
    }
}

async fn task_with_tags(State(server): Shared, Path(id): Path<String>) -> Response {
    match server.caller(&id).await {
        Some(caller) => json::response(StatusCode::OK, server.task_with_tags(&caller.task).await),
        None => not_found(&id, "task metadata"),
    }
}

async fn container_stats(State(server): Shared, Path(id): Path<String>) -> Response {
    let Some(caller) = server.caller(&id).await else { return not_found(&id, "container stats") };
    let stats = server.container_stats(&caller.task, caller.index).await;
    json::response(StatusCode::OK, stats.unwrap_or_else(|| serde_json::json!({})))
}

async fn task_stats(State(server): Shared, Path(id): Path<String>) -> Response {
    match server.caller(&id).await {
        Some(caller) => json::response(StatusCode::OK, server.task_stats(&caller.task).await),
        None => not_found(&id, "task stats"),
    }
}

async fn protection(State(server): Shared, Path(id): Path<String>) -> Response {
    match server.caller(&id).await {
        Some(caller) => server.protection(&caller).await,
        None => not_found(&id, "task protection"),
    }
}

async fn update_protection(State(server): Shared, Path(id): Path<String>, body: bytes::Bytes) -> Response {
    match server.caller(&id).await {
        Some(caller) => server.update_protection(&caller, &body).await,
        None => not_found(&id, "task protection"),
    }
}

async fn credentials(State(server): Shared, Path(id): Path<String>) -> Response {
    server.credentials(&id, Kind::Default).await
}

async fn berth_credentials(State(server): Shared, Path(id): Path<String>) -> Response {
    server.credentials(&id, Kind::Berth).await
}

async fn no_credentials() -> Response {
    super::credentials::error_response(
        StatusCode::BAD_REQUEST,
        "NoIdInRequest",
        "CredentialsV2Request: No ID in the request",
    )
}

pub(super) fn not_found(id: &str, what: &str) -> Response {
    let text = format!("unable to get {what}: no container on this host has the id {id:?}");
    json::response(StatusCode::NOT_FOUND, text.into())
}
