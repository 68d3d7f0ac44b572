//! Serves the load balancers and CDNs in front of this proxy: their health checks, and the requests that they forward.

use std::net::SocketAddr;

use berth_proto::traffic::v1::ForwardedFor;
use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};

use crate::balancing::routes::{Listener, Routes};
use crate::balancing::rule::Action;
use crate::http::front::{FORWARDED_FOR, was_secure};
use crate::server::headers::Origin;
use crate::server::response::{ResponseBody, local_response};
use crate::traffic::Traffic;

/// Every HTTP listener answers this path itself.
pub(crate) const HEALTH_PATH: &str = "/.well-known/berth/ready";

const HTTPS_PORT: u16 = 443;

pub(crate) fn health(traffic: &Traffic, routes: &Routes) -> Response<ResponseBody> {
    let (status, text) = match (routes.front.is_withdrawn, traffic.is_starting()) {
        (true, _) => (StatusCode::SERVICE_UNAVAILABLE, "This host is draining or impaired.\n"),
        (false, true) => (StatusCode::SERVICE_UNAVAILABLE, "This proxy is starting.\n"),
        (false, false) => (StatusCode::OK, "This host is ready.\n"),
    };
    let mut response =
        local_response(status, "text/plain; charset=utf-8", Bytes::from_static(text.as_bytes()));
    response.headers_mut().insert(http::header::CACHE_CONTROL, http::HeaderValue::from_static("no-store"));
    response
}

/// Makes the request of a trusted proxy look as if its client had connected itself.
pub(crate) fn unwrap_client(routes: &Routes, connection: Origin, head: &mut Parts) -> Origin {
    let Some(listener) = routes.find(connection.at).filter(|it| !it.is_service_connect) else {
        return connection;
    };
    let (peer, rest) = routes.front.client(connection.peer, &head.headers);
    if listener.http.forwarded_for() != ForwardedFor::Preserve {
        head.headers.remove(FORWARDED_FOR);
        head.headers.extend(rest.map(|rest| (FORWARDED_FOR, rest)));
    }
    let origin =
        Origin { peer, is_secure: was_secure(&head.headers).unwrap_or(connection.is_secure), ..connection };
    if !origin.is_secure || connection.is_secure {
        return origin;
    }
    // The client would follow a redirect to HTTPS back to this listener, for ever.
    let is_open = |at: &SocketAddr| {
        routes.find(*at).is_some_and(|secure| {
            secure.is_secure
                && secure.load_balancer == listener.load_balancer
                && routes.allows_client(secure, connection.peer, at.ip())
        })
    };
    let secure =
        redirect_port(listener, peer, head).map(|port| SocketAddr::new(origin.at.ip(), port)).filter(is_open);
    Origin { at: secure.unwrap_or(origin.at), port: HTTPS_PORT, ..origin }
}

/// Returns the port to which a listener would redirect the request, if it changes only the protocol and the port.
fn redirect_port(listener: &Listener, peer: SocketAddr, head: &mut Parts) -> Option<u16> {
    let Action::Redirect(to) = &listener.rule(head, peer.ip()).ok()?.action else { return None };
    let is_same_page =
        to.protocol.eq_ignore_ascii_case("https") && to.host == "#{host}" && to.path == "/#{path}";
    to.port.parse().ok().filter(|_| is_same_page)
}
