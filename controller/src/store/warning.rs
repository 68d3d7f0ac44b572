//! Warns a client that a successful response may be incomplete, or that AWS would have rejected the request. AWS's
//! response types have no field for that, so the warning is a header.

use std::cell::Cell;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::HeaderValue;
use tonic::service::Routes;

const HEADER: &str = "berth-warning";

tokio::task_local! {
    static WARNING: Cell<Option<&'static str>>;
}

/// Adds an ASCII warning to the response that the current task is producing. Does nothing outside a request.
pub(crate) fn add(text: &'static str) {
    let _ = WARNING.try_with(|warning| warning.set(Some(text)));
}

/// Warns of a request that Berth accepts only because an earlier version did. AWS's clients show no headers, so it is logged too.
pub(crate) fn stricter_on_aws(text: &'static str) {
    tracing::warn!(warning = text, "a request would fail on AWS");
    add(text);
}

/// Adds the layer that puts warnings into the responses of `routes`.
pub(crate) fn report(routes: Routes) -> Routes {
    Routes::from(routes.into_axum_router().layer(from_fn(collect)))
}

async fn collect(request: Request, next: Next) -> Response {
    let respond = async {
        let mut response = next.run(request).await;
        if let Some(text) = WARNING.with(Cell::get) {
            response.headers_mut().insert(HEADER, HeaderValue::from_static(text));
        }
        response
    };
    WARNING.scope(Cell::new(None), respond).await
}
