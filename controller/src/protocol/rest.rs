//! Routing shared by the REST protocols: the method and the path select an operation, and the path and the query string
//! carry fields.
//!
//! The routes come from the schema's `http`, `http_query` and `http_header` options. A request's signature identifies
//! its service.

use std::sync::LazyLock;

use berth_proto::schema::{self, METHODS};
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::schema::{Cardinality, Schema, Shape};
use super::sigv4::Authorization;
use super::target::Operation;
use crate::services;
use crate::services::definition::AwsService;

/// The HTTP method, path and parameter bindings of one REST operation.
pub(super) struct Route {
    pub(super) service: &'static AwsService,
    pub(super) operation: &'static Operation,
    /// The status of a successful response.
    pub(super) status: StatusCode,
    /// Response headers, each with the JSON name of its field.
    pub(super) headers: Vec<(String, String)>,
    method: String,
    /// The path segments. Each is a literal or a `{Field}` placeholder.
    segments: Vec<String>,
    /// Query parameters, each with the JSON name of its field.
    parameters: Vec<(String, String)>,
}

static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(routes);

/// Returns the signing name of the service that a request is signed for.
pub(super) fn signed_for(headers: &HeaderMap) -> Option<&str> {
    Authorization::of(headers).ok().map(|authorization| authorization.service)
}

/// Returns the route that matches a request's service, method and path.
pub(super) fn route(request: &Parts) -> Option<&'static Route> {
    let (service, given) = (signed_for(&request.headers)?, segments(request.uri.path()));
    ROUTES.iter().find(|route| {
        let fits = |(own, given): (&String, &&str)| own == given || label(own).is_some();
        route.service.signing_name == service
            && route.method == request.method.as_str()
            && route.segments.len() == given.len()
            && route.segments.iter().zip(&given).all(fits)
    })
}

/// Returns the REST route of an operation, if it has one.
pub(super) fn route_of(operation: &Operation) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.operation.path == operation.path)
}

/// Returns the fields in the path and the query string of a request, by JSON name.
pub(super) fn bound(operation: &Operation, request: &Parts) -> Map<String, Value> {
    let mut fields = Map::new();
    let Some(route) = route_of(operation) else { return fields };
    let labels = route.segments.iter().zip(segments(request.uri.path()));
    let labels =
        labels.filter_map(|(own, given)| Some((label(own)?, percent_decode_str(given).decode_utf8_lossy())));
    let query = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
    let parameters = query.filter_map(|(name, text)| {
        let (_, field) = route.parameters.iter().find(|(parameter, _)| *parameter == name)?;
        Some((field.as_str(), text))
    });
    let message = Schema::get().at(operation.input);
    for (name, text) in labels.chain(parameters) {
        let Some(member) = message.by_json_name(name) else { continue };
        let value = scalar(&member.shape, &text);
        if member.cardinality == Cardinality::One {
            fields.insert(name.to_owned(), value);
        } else if let Value::Array(items) = fields.entry(name).or_insert_with(|| Value::Array(Vec::new())) {
            items.push(value);
        }
    }
    fields
}

/// Converts a string to the JSON type of a field. A string that does not parse stays a string, which the JSON reader
/// rejects.
pub(super) fn scalar(shape: &Shape, text: &str) -> Value {
    let typed = match shape {
        Shape::Int32 | Shape::Int64 => text.trim().parse::<i64>().ok().map(Value::from),
        Shape::Double => text.trim().parse::<f64>().ok().map(Value::from),
        Shape::Bool => text.trim().parse::<bool>().ok().map(Value::from),
        _ => None,
    };
    typed.unwrap_or_else(|| text.into())
}

/// Splits a path into segments. A trailing slash is ignored, because only some clients send one.
fn segments(path: &str) -> Vec<&str> {
    path.trim_matches('/').split('/').collect()
}

fn label(segment: &str) -> Option<&str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}

fn routes() -> Vec<Route> {
    let bindings = |message: &schema::Message, option: &str| -> Vec<(String, String)> {
        let binding =
            |field: &schema::Field| Some((field.options.get(option)?.to_owned(), field.json_name.to_owned()));
        message.fields.iter().filter_map(binding).collect()
    };
    let route = |method: &schema::Method| {
        let text = method.options.get("http")?;
        let mut words = text.split_whitespace();
        let (verb, path) = (words.next()?, words.next()?);
        let service = services::of_package(method.package)?.aws.as_ref()?;
        Some(Route {
            service,
            operation: service.operation(method.name)?,
            status: words.next().and_then(|status| status.parse().ok()).unwrap_or(StatusCode::OK),
            headers: bindings(method.output, "http_header"),
            method: verb.to_owned(),
            segments: segments(path).into_iter().map(str::to_owned).collect(),
            parameters: bindings(method.input, "http_query"),
        })
    };
    METHODS.iter().filter_map(route).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn routed(service: &str, method: &str, uri: &str) -> Option<(&'static str, Value)> {
        let signature = format!(
            "AWS4-HMAC-SHA256 Credential=K/20260101/us-east-1/{service}/aws4_request, SignedHeaders=host, Signature=0"
        );
        let request = http::Request::builder().method(method).uri(uri).header("authorization", signature);
        let (request, ()) = request.body(()).unwrap().into_parts();
        let operation = route(&request)?.operation;
        Some((&operation.name, bound(operation, &request).into()))
    }

    #[test]
    fn the_method_and_the_path_select_the_operation_and_carry_fields() {
        assert_eq!(
            routed("route53", "GET", "/2013-04-01/hostedzone/%2Fhostedzone%2FZ1/rrset?name=%2A.a&other=1"),
            Some((
                "ListResourceRecordSets",
                json!({"HostedZoneId": "/hostedzone/Z1", "StartRecordName": "*.a"})
            ))
        );
        assert_eq!(
            routed("route53", "POST", "/2013-04-01/hostedzone/Z1/rrset/"),
            Some(("ChangeResourceRecordSets", json!({"HostedZoneId": "Z1"})))
        );
        assert_eq!(routed("route53", "PUT", "/2013-04-01/hostedzone/Z1"), None);
        assert_eq!(routed("ecs", "GET", "/2013-04-01/hostedzone"), None);
    }

    #[test]
    fn every_label_is_a_field() {
        for route in ROUTES.iter() {
            let message = Schema::get().at(route.operation.input);
            for name in route.segments.iter().filter_map(|segment| label(segment)) {
                assert!(message.by_json_name(name).is_some(), "{}: {name}", route.operation.name);
            }
        }
    }
}
