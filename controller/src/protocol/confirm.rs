//! Serves the link in an SNS subscription confirmation: an unsigned GET that is translated to ConfirmSubscription.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use http::{HeaderValue, Method, header};

use super::codec::Response;
use super::{Endpoint, serve};

pub(super) async fn confirm(endpoint: State<Arc<Endpoint>>, request: Request) -> Response {
    let (mut parts, _) = request.into_parts();
    // The first occurrence of a repeated parameter wins, so the query string cannot select another operation.
    let form =
        format!("Action=ConfirmSubscription&Version=2010-03-31&{}", parts.uri.query().unwrap_or_default());
    parts.method = Method::POST;
    parts.headers.clear();
    parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
    Box::pin(serve(endpoint, Request::from_parts(parts, Body::from(form)))).await
}
