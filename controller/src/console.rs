//! The console: pages for people, on the port of the AWS API.
//!
//! ```text
//! GET  /console/                      the page, and under assets/ what it is made of
//! POST /console/login                 an access key for a cookie
//! POST /console/call/SERVICE/METHOD   what the API has, in JSON, as whoever is logged in
//! POST /console/may/SERVICE/METHOD    whether such calls would be allowed
//! GET  /console/live                  what changes, from the feed
//! GET  /console/terminal              a WebSocket into a container
//! ```
//!
//! The page knows nothing that the API does not tell it, and may do what the API lets its access key do. Nothing is kept
//! here of who is logged in, so any controller of the cluster serves any page.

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
mod rights;
mod terminal;

use login::Attempts;

use crate::api::Api;
use crate::api::audit::Trail;
use crate::api::auth::Authenticator;
use crate::api::authorization::Authorizer;
use crate::api::edge::RequestId;
use crate::feed::Feed;
use crate::limits::{BODIES_BYTES, CONSOLE_PAGES, STRANGERS_BYTES};
use crate::protocol::Transport;
use crate::protocol::direct::{self, Fault, Room};
use crate::region::{Chosen, Regions};

/// What the pages are served from.
pub(crate) struct Console {
    routes: Routes,
    feed: Feed,
    authenticator: Arc<Authenticator>,
    authorizer: Authorizer,
    regions: Regions,
    clock: Clock,
    entropy: Entropy,
    transport: Transport,
    room: Room,
    strangers: Room,
    attempts: Attempts,
    trail: Trail,
    pages: Arc<Semaphore>,
    shutdown: Shutdown,
}

/// The region that a page is about, when it is not the deployment's own.
const REGION: &str = "x-berth-region";

// === impl Console ===

impl Console {
    /// The console in front of `routes`, which are those of `api`.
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
            feed,
            authenticator: api.authenticator(),
            authorizer: direct::authorizer(api),
            regions: api.regions(),
            clock,
            entropy,
            transport,
            room: Room::new(BODIES_BYTES),
            strangers: Room::new(STRANGERS_BYTES),
            attempts: Attempts::default(),
            trail: api.audit(),
            pages: Arc::new(Semaphore::new(CONSOLE_PAGES)),
            shutdown,
        }
    }

    /// Serves the console beside `others`, for whom nothing changes.
    pub(crate) fn beside(self, others: Routes) -> Routes {
        let console = Router::new()
            .route("/console", get(async || lead()))
            .route("/console/", get(assets::page))
            .route("/console/assets/{version}/{name}", get(assets::asset))
            .route("/console/login", post(login::login))
            .route("/console/logout", post(login::logout))
            .route("/console/session", get(login::session))
            .route("/console/call/{service}/{operation}", post(calls::call))
            .route("/console/may/{service}/{operation}", post(rights::may))
            .route("/console/live", get(live::live))
            .route("/console/terminal", get(terminal::connect))
            .with_state(Arc::new(self));
        Routes::from(others.into_axum_router().layer(from_fn(lead_browsers)).merge(console))
    }

    /// The region that a request is about.
    fn region(&self, name: Option<&str>) -> Result<Chosen, Fault> {
        let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(Chosen::default()) };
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

/// Who opens the address of the API in a browser looks for this.
async fn lead_browsers(request: Request, next: Next) -> Response {
    if is_of_browser(&request) { lead() } else { next.run(request).await }
}

fn is_of_browser(request: &Request) -> bool {
    let is_page = || text(request.headers(), header::ACCEPT).is_some_and(|kinds| kinds.contains("text/html"));
    request.method() == Method::GET && request.uri().path() == "/" && is_page()
}

fn lead() -> Response {
    (StatusCode::SEE_OTHER, [(header::LOCATION, "/console/")]).into_response()
}

/// An answer that nobody keeps.
fn answer(status: StatusCode, document: impl Into<Body>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (status, headers, document.into()).into_response()
}

/// The API's own words.
fn refusal(status: StatusCode, fault: &Fault) -> Response {
    answer(status, serde_json::json!({ "__type": fault.name, "message": fault.message }).to_string())
}
