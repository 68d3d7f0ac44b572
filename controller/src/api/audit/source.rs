//! Identifies the client that a call comes from.
//!
//! The AWS endpoint and the console call the API in-process, within the tokio task that serves their client.
//! [`add_layer`] stores that client in a task-local variable. Releases and stacks call it later, on any controller, so
//! their client's address comes from the stored caller.

use std::net::IpAddr;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::{Extensions, HeaderMap, HeaderValue, header};
use tonic::service::Routes;
use tonic::transport::server::TcpConnectInfo;

use crate::api::auth::Principal;

/// The client of a call.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    /// The IP address of the connection's peer. `X-Forwarded-For` is not trusted.
    pub(super) address: Option<IpAddr>,
    pub(super) user_agent: Option<HeaderValue>,
    pub(super) is_console: bool,
}

tokio::task_local! {
    static CLIENT: Source;
}

/// Wraps `routes` in middleware that stores each request's client in a task-local variable.
pub(crate) fn add_layer(routes: Routes) -> Routes {
    Routes::from(routes.into_axum_router().layer(from_fn(scope)))
}

/// Returns the IP address of a connection's peer.
pub(super) fn address(connection: &TcpConnectInfo) -> Option<IpAddr> {
    connection.remote_addr().map(|peer| peer.ip().to_canonical())
}

async fn scope(request: Request, next: Next) -> Response {
    let is_console = request.uri().path().starts_with("/console/");
    let source = Source { is_console, ..Source::of(request.extensions(), request.headers()) };
    CLIENT.scope(source, next.run(request)).await
}

// === impl Source ===

impl Source {
    /// Returns the client that the current tokio task serves.
    pub(super) fn current() -> Option<Self> {
        CLIENT.try_with(Self::clone).ok()
    }

    /// Returns the client that the current tokio task serves, or else the client of this request. The address of the
    /// request's principal takes precedence, because a call on behalf of a stored caller has no connection.
    pub(super) fn of(extensions: &Extensions, headers: &HeaderMap) -> Self {
        let client = Self::current().unwrap_or_else(|| {
            let user_agent = headers.get(header::USER_AGENT).cloned();
            Self { address: extensions.get().and_then(address), user_agent, is_console: false }
        });
        let of_principal = extensions.get::<Principal>().and_then(|principal| principal.origin.ip);
        Self { address: of_principal.map(|ip| ip.to_canonical()).or(client.address), ..client }
    }
}
