//! The web console, served on the port of the AWS API.
//!
//! ```text
//! GET  /console/                      the page; its scripts and styles are under assets/
//! POST /console/login                 exchanges an access key or the provider's code for a cookie
//! POST /console/sso                   starts a login with the identity provider
//! POST /console/call/SERVICE/METHOD   calls the API with JSON, as the logged-in user
//! POST /console/may/SERVICE/METHOD    checks whether calls would be allowed
//! GET  /console/live                  server-sent events from the change feed
//! GET  /console/terminal              a WebSocket into a container
//! ```
//!
//! The page gets its data from the API, with the permissions of the user's access key or role. A controller keeps
//! no logins of its own, so any controller can serve any request.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::Shutdown;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use tokio::sync::Semaphore;
use tonic::service::Routes;

mod assets;
mod calls;
mod live;
mod login;
mod origin;
mod permissions;
mod sso;
mod terminal;

use berth_raft::feed::Feed;

use crate::api::Api;
use crate::api::audit::Trail;
use crate::api::auth::Authenticator;
use crate::api::authorization::Authorizer;
use crate::api::edge::RequestId;
use crate::api::handlers::Handlers;
use crate::config::region::{Regions, SelectedRegion};
use crate::limits::{ANONYMOUS_BODIES_BYTES, BODIES_BYTES, CONSOLE_PAGES};
use crate::protocol::Transport;
use crate::protocol::direct::{self, BodyBudget, Fault};
use login::LoginAttempts;

/// The state that the console's HTTP handlers share.
pub(crate) struct Console {
    routes: Routes,
    handlers: Handlers,
    feed: Feed,
    authenticator: Arc<Authenticator>,
    authorizer: Authorizer,
    regions: Regions,
    clock: Clock,
    entropy: Entropy,
    transport: Transport,
    body_budget: BodyBudget,
    anonymous_body_budget: BodyBudget,
    attempts: LoginAttempts,
    trail: Trail,
    pages: Arc<Semaphore>,
    shutdown: Shutdown,
}

/// The header that selects the region of a console request. Without it, the home region is used.
const REGION: &str = "x-berth-region";

// === impl Console ===

impl Console {
    /// Creates a console that forwards calls to `routes`, the routes of `api`.
    pub(crate) fn new(
        api: &Api,
        routes: Routes,
        feed: Feed,
        (clock, entropy): (Clock, Entropy),
        transport: Transport,
        shutdown: Shutdown,
    ) -> Self {
        Self {
            routes,
            handlers: api.handlers().clone(),
            feed,
            authenticator: api.authenticator(),
            authorizer: direct::authorizer(api),
            regions: api.regions(),
            clock,
            entropy,
            transport,
            body_budget: BodyBudget::new(BODIES_BYTES),
            anonymous_body_budget: BodyBudget::new(ANONYMOUS_BODIES_BYTES),
            attempts: LoginAttempts::default(),
            trail: api.audit(),
            pages: Arc::new(Semaphore::new(CONSOLE_PAGES)),
            shutdown,
        }
    }

    /// Adds the console's routes to `others`, and redirects browsers from `/` to the console.
    pub(crate) fn add_routes(self, others: Routes) -> Routes {
        let console = Router::new()
            .route("/console", get(async || redirect_to_console()))
            .route("/console/", get(assets::page))
            .route("/console/assets/{version}/{name}", get(assets::asset))
            .route("/console/login", post(login::login))
            .route("/console/logout", post(login::logout))
            .route("/console/sso", get(sso::describe).post(sso::start))
            .route("/console/session", get(login::session))
            .route("/console/call/{service}/{operation}", post(calls::call))
            .route("/console/may/{service}/{operation}", post(permissions::check_permissions))
            .route("/console/live", get(live::live))
            .route("/console/terminal", get(terminal::connect))
            .with_state(Arc::new(self));
        Routes::from(others.into_axum_router().layer(from_fn(redirect_browsers)).merge(console))
    }

    /// Resolves the region that a request names. An absent or empty name means the home region.
    fn region(&self, name: Option<&str>) -> Result<SelectedRegion, Fault> {
        let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(SelectedRegion::default()) };
        let unknown = || Fault::new("ClientException", format!("Region {name} is not enabled."));
        self.regions.choose(name).ok_or_else(unknown)
    }

    fn request_id(&self) -> RequestId {
        RequestId::new(self.entropy.u128())
    }
}

fn text(headers: &HeaderMap, name: impl header::AsHeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Middleware that redirects a browser which opens the API's root URL to the console.
async fn redirect_browsers(request: Request, next: Next) -> Response {
    if is_from_browser(&request) { redirect_to_console() } else { next.run(request).await }
}

fn is_from_browser(request: &Request) -> bool {
    let is_page = || text(request.headers(), header::ACCEPT).is_some_and(|kinds| kinds.contains("text/html"));
    request.method() == Method::GET && request.uri().path() == "/" && is_page()
}

fn redirect_to_console() -> Response {
    (StatusCode::SEE_OTHER, [(header::LOCATION, "/console/")]).into_response()
}

/// Builds a JSON response that must not be cached.
fn json_response(status: StatusCode, document: impl Into<Body>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (status, headers, document.into()).into_response()
}

/// Builds an error response in the AWS JSON format.
fn error_response(status: StatusCode, fault: &Fault) -> Response {
    json_response(status, serde_json::json!({ "__type": fault.name, "message": fault.message }).to_string())
}
