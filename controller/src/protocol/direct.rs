//! JSON calls to any operation of the schema by an already authenticated caller, as the console makes them.
//!
//! Unlike the AWS protocols, these calls include Berth's extension fields and Berth's own services. The API's
//! middleware authorises them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use berth_proto::schema::METHODS;
use bytes::Bytes;
use futures::stream::{BoxStream, SelectAll, StreamExt as _};
use http::HeaderMap;
use tonic::service::Routes;

use super::call;
use super::event_stream::messages;
use super::json::{self, TimeFormat};
use super::schema::Schema;
use super::target::Operation;
use crate::api::Api;
use crate::api::auth::Principal;
use crate::api::auth::grant::WebSocketBaseUrl;
use crate::api::authorization::Authorizer;
use crate::api::edge::RequestId;
use crate::config::region::SelectedRegion;

pub(crate) use super::body::{BodyBudget, discard};
pub(crate) use super::fault::Fault;

/// The response to a JSON API call, such as a call from the web console.
pub(crate) enum DirectResponse {
    /// The JSON document of a unary response.
    Unary(Vec<u8>),
    /// The JSON messages of one or more streaming responses, until all streams have ended.
    Streaming(BoxStream<'static, Result<Vec<u8>, Fault>>),
}

static OPERATIONS: LazyLock<BTreeMap<String, Operation>> = LazyLock::new(operations);

/// Calls the method at `path`, such as `/berth.ecs.v1.Services/UpdateService`. For a streaming operation, `document`
/// may be a list of requests, whose response streams are then merged.
pub(crate) async fn call(
    routes: &Routes,
    path: &str,
    document: &[u8],
    caller: (Principal, SelectedRegion, RequestId),
    headers: &HeaderMap,
) -> Result<DirectResponse, Fault> {
    let operation = OPERATIONS.get(path).ok_or_else(|| Fault::not_served(path.trim_start_matches('/')))?;
    let caller = || (Some(caller.0.clone()), caller.1.clone(), caller.2.clone(), WebSocketBaseUrl::default());
    if !operation.is_stream {
        let message = json::read(operation.input, document)?;
        let response = call::call(routes, operation, &message, caller(), headers).await?;
        return response_json(operation, &response).map(DirectResponse::Unary);
    }
    let mut parts = SelectAll::new();
    for request in requests(document)? {
        let message = json::read_value(operation.input, &request)?;
        parts.push(messages(call::call_streaming(routes, operation, &message, caller(), headers).await?));
    }
    let written = parts.map(|part| match part {
        Ok(message) => response_json(operation, &message),
        Err(status) => Err(Fault::from(&status)),
    });
    Ok(DirectResponse::Streaming(written.boxed()))
}

/// Calls the unary operation at `path` with a protobuf message, and returns the encoded response.
pub(crate) async fn call_encoded(
    routes: &Routes,
    path: &str,
    message: &[u8],
    (principal, region, id): (Principal, SelectedRegion, RequestId),
    headers: &HeaderMap,
) -> Result<Bytes, Fault> {
    let operation = OPERATIONS.get(path).ok_or_else(|| Fault::not_served(path.trim_start_matches('/')))?;
    call::call(
        routes,
        operation,
        message,
        (Some(principal), region, id, WebSocketBaseUrl::default()),
        headers,
    )
    .await
}

/// Converts a JSON list of requests for the operation at `path` into protobuf messages.
pub(crate) fn encode(path: &str, document: &[u8]) -> Result<Vec<Vec<u8>>, Fault> {
    let operation = OPERATIONS.get(path).ok_or_else(|| Fault::not_served(path.trim_start_matches('/')))?;
    requests(document)?.iter().map(|request| Ok(json::read_value(operation.input, request)?)).collect()
}

/// Returns every operation that can be called directly.
pub(super) fn all() -> impl Iterator<Item = &'static Operation> {
    OPERATIONS.values()
}

/// Returns the authoriser that decides whether direct calls are allowed.
pub(crate) fn authorizer(api: &Api) -> Authorizer {
    api.authorizer(crate::services::operations())
}

fn requests(document: &[u8]) -> Result<Vec<serde_json::Value>, Fault> {
    let document =
        crate::api::document::json(document).map_err(|error| Fault::malformed(error.to_string()))?;
    Ok(match document {
        serde_json::Value::Array(requests) => requests,
        request => vec![request],
    })
}

fn response_json(operation: &Operation, message: &Bytes) -> Result<Vec<u8>, Fault> {
    let mut document = Vec::with_capacity(message.len() * 2);
    json::write(operation.output, message, TimeFormat::EpochSeconds, &mut document)
        .map_err(|_| Fault::new("ServerException", "The response could not be encoded."))?;
    Ok(document)
}

/// Builds the table of operations by gRPC path. It has every method of the full schema, including Berth's extensions,
/// that is not client-streaming.
fn operations() -> BTreeMap<String, Operation> {
    let asked_once = METHODS.iter().filter(|method| !method.is_client_streaming);
    let operations = asked_once.filter_map(|method| {
        let operation = Operation {
            name: method.name.into(),
            path: method.path.into(),
            input: Schema::full_message(method.input.full_name)?,
            output: Schema::full_message(method.output.full_name)?,
            is_stream: method.is_server_streaming,
            is_strict: false,
        };
        Some((method.path.to_owned(), operation))
    });
    operations.collect()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn berth_specific_fields_and_services_are_available() {
        let operation = &OPERATIONS["/berth.ecs.v1.Services/DescribeServices"];
        let response = berth_proto::ecs::v1::DescribeServicesResponse {
            services: vec![berth_proto::ecs::v1::Service { lost_count: Some(2), ..Default::default() }],
            ..Default::default()
        };
        let document = response_json(operation, &response.encode_to_vec().into()).unwrap();
        let document: serde_json::Value = serde_json::from_slice(&document).unwrap();
        assert_eq!(document["services"][0]["lostCount"], 2);
        assert!(OPERATIONS.contains_key("/berth.admin.v1.Admin/ListControllers"));
        assert!(!OPERATIONS.contains_key("/berth.admin.v1.Admin/OpenConduit"), "it is asked more than once");
    }

    #[test]
    fn bytes_and_unsigned_numbers_are_transcoded() {
        let operation = &OPERATIONS["/berth.admin.v1.Admin/ReadLogs"];
        let chunk =
            berth_proto::agent::v1::LogChunk { bytes: b"<b>".to_vec(), source: 2, ..Default::default() };
        let document = response_json(operation, &chunk.encode_to_vec().into()).unwrap();
        assert_eq!(String::from_utf8(document).unwrap(), r#"{"source":"LOG_SOURCE_STDERR","bytes":"PGI+"}"#);
        let requested = json::read(operation.input, br#"{"tail": 20}"#).unwrap();
        let requested = berth_proto::admin::v1::ReadLogsRequest::decode(&*requested).unwrap();
        assert_eq!(requested.tail, Some(20));
    }
}
