//! The URLs from which a trust store's files are downloaded. Like AWS's presigned URLs, they need no credentials.

use std::time::Duration;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_validation::elbv2::trust_store::file;
use http::{Method, StatusCode, header};
use serde::{Deserialize, Serialize};
use tonic::service::Routes;

use crate::api::handlers::{Handlers, Shared};
use crate::services::aws::ecr::token;

/// No bucket can have this name.
const PATH: &str = "/_trust-store";
const SUBJECT: &str = "trust store download";
/// Source: ELB API, `GetTrustStoreCaCertificatesBundle`.
const LIFETIME: Duration = Duration::from_secs(600);

/// The content of a URL's encrypted token.
#[derive(Serialize, Deserialize)]
struct Download {
    arn: String,
    revocation_id: Option<i64>,
    region: Option<Region>,
    until: Timestamp,
}

/// Returns the URL of a revocation list or, without an id, of the bundle.
pub(super) fn url(
    shared: &Shared,
    arn: &str,
    revocation_id: Option<i64>,
    view: &State,
) -> Result<String, ApiError> {
    file(arn, revocation_id, view)?;
    let (region, until) = (view.region().cloned(), shared.now().plus(LIFETIME));
    let download = Download { arn: arn.to_owned(), revocation_id, region, until };
    Ok(format!("{}{PATH}?token={}", token::endpoint(shared), token::seal(shared, SUBJECT, &download)))
}

/// Returns routes that serve the downloads, and pass all other requests to `others`.
pub(crate) fn add_routes(handlers: Handlers, others: Routes) -> Routes {
    let layer = from_fn(move |request: Request, next: Next| serve(handlers.clone(), request, next));
    Routes::from(others.into_axum_router().layer(layer))
}

async fn serve(handlers: Handlers, request: Request, next: Next) -> Response {
    if request.uri().path() != PATH || request.method() != Method::GET {
        return next.run(request).await;
    }
    let shared = handlers.shared();
    let sealed = request.uri().query().and_then(|query| query.strip_prefix("token="));
    let download = sealed.and_then(|sealed| token::open::<Download>(shared, SUBJECT, sealed));
    let Some(download) = download.filter(|download| shared.now() < download.until) else {
        return (StatusCode::FORBIDDEN, "The download URL is not valid or has expired.\n").into_response();
    };
    let Ok(view) = shared.linearized_view(download.region.as_ref()).await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "The controllers have no leader.\n").into_response();
    };
    match file(&download.arn, download.revocation_id, &view) {
        // The console has the same origin, so a browser must not render the file's comments as a page.
        Ok(file) => ([(header::X_CONTENT_TYPE_OPTIONS, "nosniff")], file.text.to_string()).into_response(),
        Err(_) => (StatusCode::NOT_FOUND, "The file has been deleted.\n").into_response(),
    }
}
