//! Forwards the console's calls to the API, as the logged-in user. They are the same operations that AWS clients and
//! the CLI call.

use std::convert::Infallible;
use std::io::Write as _;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt as _;
use http::{HeaderMap, HeaderValue, StatusCode, header};

use super::login::unauthenticated_response;
use super::{Console, REGION, error_response, json_response, origin, text};
use crate::protocol::direct::{self, DirectResponse, Fault};

/// The minimum response size to compress, in bytes. A shorter response fits in a few packets anyway.
const MIN_COMPRESSED_BYTES: usize = 16 << 10;

/// Calls `/SERVICE/OPERATION` with the JSON request body. A streaming response has one message per line.
pub(super) async fn call(
    State(console): State<Arc<Console>>,
    Path((service, operation)): Path<(String, String)>,
    request: Request,
) -> Response {
    let (request, body) = request.into_parts();
    if let Err(fault) = origin::check_change(&request.headers) {
        return error_response(StatusCode::FORBIDDEN, &fault);
    }
    let principal = match console.current_principal(&request.headers).await {
        Ok(principal) => principal.with_origin(&request.extensions).with_headers(&request.headers),
        Err(fault) => return unauthenticated_response(&fault),
    };
    let called = async {
        let region = console.region(text(&request.headers, REGION))?;
        let body = console.body_budget.collect(body).await?;
        let caller = (principal, region, console.request_id());
        let path = format!("/{service}/{operation}");
        direct::call(&console.routes, &path, &body.bytes, caller, &request.headers).await
    };
    match called.await {
        Ok(DirectResponse::Unary(document)) => compressed_response(document, &request.headers),
        Ok(DirectResponse::Streaming(parts)) => {
            let end = console.shutdown.token().clone().cancelled_owned();
            let lines = parts.map(line).map(Ok::<_, Infallible>).take_until(end);
            json_response(StatusCode::OK, Body::from_stream(lines))
        }
        // Return 403 instead of 401, which the web console would take to mean that its own login has ended.
        Err(fault) if fault.status() == StatusCode::UNAUTHORIZED => {
            error_response(StatusCode::FORBIDDEN, &fault)
        }
        Err(fault) => error_response(fault.status(), &fault),
    }
}

/// Builds a JSON response, with gzip if it is large. Lists of thousands of tasks take megabytes and compress well.
fn compressed_response(document: Vec<u8>, headers: &HeaderMap) -> Response {
    let unpacks = text(headers, header::ACCEPT_ENCODING).is_some_and(|known| known.contains("gzip"));
    if document.len() < MIN_COMPRESSED_BYTES || !unpacks {
        return json_response(StatusCode::OK, document);
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let packed = encoder.write_all(&document).and_then(|()| encoder.finish());
    let mut response = json_response(StatusCode::OK, packed.expect("writing to a Vec cannot fail"));
    response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response
}

fn line(part: Result<Vec<u8>, Fault>) -> Vec<u8> {
    let mut line = part.unwrap_or_else(|fault| {
        serde_json::json!({ "__type": fault.name, "message": fault.message }).to_string().into_bytes()
    });
    line.push(b'\n');
    line
}
