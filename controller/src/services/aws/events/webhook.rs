//! Requests to API destinations. Source: EventBridge user guide, "API destinations as targets".
//!
//! Redirects are not followed. Errors name only the host: a URL or a response body may contain secrets.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_process::telemetry::chain;
use berth_proto::events::v1 as pb;
use berth_state::events::view;
use berth_state::state::State;
use berth_types::core::id::Generation;
use berth_types::events::input::Json;
use berth_types::events::outbox::Delivery;
use berth_types::events::{Connection, input};
use berth_validation::events::connection;
use berth_validation::events::destination::endpoint;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::Instant;

use super::attempt::{permanent, rejected, transient};
use super::limits::TOKEN_LIFETIME;
use crate::api::client::Failure;
use crate::background::Job;
use crate::limits::WEBHOOK_TIMEOUT;
use crate::web;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// One delivery to an API destination.
pub(super) struct Request<'a> {
    pub(super) arn: &'a str,
    pub(super) path: &'a [String],
    pub(super) headers: &'a BTreeMap<String, String>,
    pub(super) query: &'a BTreeMap<String, String>,
    pub(super) input: &'a str,
    pub(super) delivery: &'a Delivery,
}

/// The cache of OAuth access tokens and their expiry times, keyed by connection id and generation.
#[derive(Default)]
pub(super) struct TokenCache(Mutex<BTreeMap<(String, Generation), (String, Instant)>>);

/// An HTTP request under construction. If a header or query parameter is set twice, the last value wins.
#[derive(Default)]
struct RequestBuilder {
    method: String,
    url: String,
    headers: Vec<(String, String)>,
    query: BTreeMap<String, String>,
    body: String,
}

/// Sends one event to an API destination. An error includes the minimum retry delay that the endpoint requested.
pub(super) async fn send(
    job: &Job,
    token_cache: &TokenCache,
    region: &State,
    request: Request<'_>,
) -> Result<(), (Failure, Duration)> {
    let at_once = |failure| (failure, Duration::ZERO);
    let destination = view::destination(request.arn, region).map_err(rejected).map_err(at_once)?;
    let connection =
        view::connection(&destination.connection_arn, region).map_err(rejected).map_err(at_once)?;
    // A failure to decrypt the connection's credentials is transient, because another leader may have the encryption
    // key.
    let opened = connection::decrypt_parameters(connection, &**job.handlers.shared());
    let secrets = opened.map_err(|error| at_once(transient("InternalException", error.message)))?;
    let url = endpoint(destination, &**job.handlers.shared());
    let url = url.map_err(|error| at_once(transient("InternalException", error.message)))?;
    let mut draft = RequestBuilder::of(&destination.method, &url, &request).map_err(at_once)?;
    if job.feed.view().is_drill() {
        draft.header(web::DRILL.as_str(), "true");
    }
    if let Some(parameters) = &secrets.invocation_http_parameters {
        draft.add(parameters);
        draft.merge_body(&parameters.body_parameters).map_err(at_once)?;
    }
    if let Some(basic) = &secrets.basic_auth_parameters {
        draft.authenticate(basic.username(), basic.password());
    } else if let Some(key) = &secrets.api_key_auth_parameters {
        draft.header(key.api_key_name(), key.api_key_value());
    } else if let Some(oauth) = &secrets.oauth_parameters {
        let token = token_cache.get(job, connection, oauth).await?;
        draft.header("authorization", &format!("Bearer {token}"));
    }
    let (host, response) = draft.exchange(job, web::Body::Ignored).await.map_err(at_once)?;
    if matches!(response.status().as_u16(), 401 | 407) {
        token_cache.0.lock().remove(&(connection.id.clone(), connection.generation));
    }
    // A negative `Retry-After` means that the request must not be retried.
    let seconds =
        response.headers().get(header::RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse::<i64>().ok());
    check(&host, response.status()).map_err(|failure| {
        let is_transient = failure.is_transient && seconds.is_none_or(|seconds| seconds >= 0);
        (Failure { is_transient, ..failure }, web::retry_after(&response).unwrap_or_default())
    })
}

fn check(host: &str, status: StatusCode) -> Result<(), Failure> {
    if status.is_success() {
        return Ok(());
    }
    let is_transient = matches!(status.as_u16(), 401 | 407 | 408 | 409 | 429 | 500..);
    Err(Failure {
        is_transient,
        ..permanent(&format!("HTTP{}", status.as_u16()), format!("{host} responded with {status}."))
    })
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn form<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    Vec::from_iter(pairs.into_iter().map(|(name, value)| format!("{}={}", encode(name), encode(value))))
        .join("&")
}

// === impl TokenCache ===

impl TokenCache {
    /// Returns a cached access token, or fetches a new one with the client credentials grant.
    async fn get(
        &self,
        job: &Job,
        connection: &Connection,
        oauth: &pb::ConnectionOAuthParameters,
    ) -> Result<String, (Failure, Duration)> {
        let key = (connection.id.clone(), connection.generation);
        let cached = self.0.lock().get(&key).filter(|(_, until)| Instant::now() < *until).cloned();
        if let Some((token, _)) = cached {
            return Ok(token);
        }
        let (method, url) = (oauth.http_method().to_owned(), oauth.authorization_endpoint().to_owned());
        let mut draft = RequestBuilder { method, url, ..RequestBuilder::default() };
        let (client, http) = (
            oauth.client_parameters.clone().unwrap_or_default(),
            oauth.oauth_http_parameters.clone().unwrap_or_default(),
        );
        draft.header("content-type", "application/x-www-form-urlencoded");
        draft.authenticate(client.client_id(), client.client_secret());
        draft.add(&http);
        let mut fields = BTreeMap::from([("grant_type", "client_credentials")]);
        fields.extend(http.body_parameters.iter().map(|it| (it.key(), it.value())));
        let is_json = |(name, value): &(String, String)| {
            name.eq_ignore_ascii_case("content-type") && value.contains("json")
        };
        draft.body = if draft.headers.iter().any(is_json) {
            Value::from_iter(fields).to_string()
        } else {
            form(fields)
        };
        let (host, response) =
            draft.exchange(job, web::Body::Read).await.map_err(|it| (it, Duration::ZERO))?;
        let wait = web::retry_after(&response).unwrap_or_default();
        // These failures are transient, because a user can correct the connection while its deliveries wait.
        let failed =
            |reason: &str| (transient("AuthorizationFailed", format!("No OAuth token: {reason}")), wait);
        check(&host, response.status()).map_err(|failure| failed(&failure.message))?;
        let grant: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let token =
            grant["access_token"].as_str().ok_or_else(|| failed("the response has no access_token."))?;
        let lifetime =
            grant["expires_in"].as_u64().map_or(TOKEN_LIFETIME, Duration::from_secs).min(TOKEN_LIFETIME);
        let (mut tokens, now) = (self.0.lock(), Instant::now());
        tokens.retain(|_, (_, until)| now < *until);
        tokens.insert(key, (token.to_owned(), now + lifetime * 9 / 10));
        Ok(token.to_owned())
    }
}

// === impl RequestBuilder ===

impl RequestBuilder {
    fn of(method: &str, endpoint: &str, request: &Request<'_>) -> Result<Self, Failure> {
        let is_plain = request.path.is_empty() && request.headers.is_empty() && request.query.is_empty();
        let event =
            if is_plain { Json::Null } else { Json::parse(&request.delivery.event).unwrap_or_default() };
        let mut url = endpoint.to_owned();
        for value in request.path.iter().map(|it| input::parameter(it, &event)) {
            if matches!(value.as_str(), "." | "..") {
                return Err(permanent("InvalidInput", "A path parameter must not be . or .."));
            }
            url = url.replacen('*', &encode(&value), 1);
        }
        let resolve = |(name, value): (&String, &String)| (name.clone(), input::parameter(value, &event));
        let query = request.query.iter().map(resolve).collect();
        let mut draft = Self {
            method: method.to_owned(),
            url,
            headers: Vec::new(),
            query,
            body: request.input.to_owned(),
        };
        draft.header("content-type", "application/json; charset=utf-8");
        draft.headers.extend(request.headers.iter().map(resolve));
        draft.header(web::DELIVERY_ID.as_str(), &request.delivery.token);
        Ok(draft)
    }

    fn header(&mut self, name: &str, value: &str) {
        self.headers.push((name.to_owned(), value.to_owned()));
    }

    fn authenticate(&mut self, user: &str, password: &str) {
        self.header("authorization", &format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))));
    }

    fn add(&mut self, parameters: &pb::ConnectionHttpParameters) {
        let pair = |it: &pb::ConnectionParameter| (it.key().to_owned(), it.value().to_owned());
        self.headers.extend(parameters.header_parameters.iter().map(pair));
        self.query.extend(parameters.query_string_parameters.iter().map(pair));
    }

    fn merge_body(&mut self, parameters: &[pb::ConnectionParameter]) -> Result<(), Failure> {
        if parameters.is_empty() {
            return Ok(());
        }
        let Ok(Json::Object(mut fields)) = Json::parse(&self.body) else {
            return Err(permanent(
                "InvalidInput",
                "The connection has body parameters, but the input is not a JSON object.",
            ));
        };
        fields.extend(parameters.iter().map(|it| (it.key().to_owned(), Json::String(it.value().into()))));
        let merged = Json::Object(fields).to_string();
        self.body = merged;
        Ok(())
    }

    fn build(mut self) -> Result<http::Request<Bytes>, Failure> {
        if !self.query.is_empty() {
            self.url.push(if self.url.contains('?') { '&' } else { '?' });
            self.url += &form(self.query.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        }
        let body =
            if matches!(self.method.as_str(), "GET" | "HEAD") { Bytes::new() } else { self.body.into() };
        let request = http::Request::builder().method(self.method.as_str()).uri(self.url).body(body);
        let mut request =
            request.map_err(|error| permanent("InvalidInput", format!("The URL is not valid: {error}.")))?;
        for (name, value) in self.headers {
            let pair = HeaderName::try_from(&name).ok().zip(HeaderValue::try_from(value).ok());
            let (name, value) =
                pair.ok_or_else(|| permanent("InvalidInput", format!("The header {name} is not valid.")))?;
            request.headers_mut().insert(name, value);
        }
        Ok(request)
    }

    /// Sends the request. Returns the endpoint's host name and the response.
    async fn exchange(self, job: &Job, body: web::Body) -> Result<(String, Response<Bytes>), Failure> {
        let request = self.build()?;
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        match job.web.send(request, body, WEBHOOK_TIMEOUT).await {
            Ok(response) => Ok((host, response)),
            Err(web::Error::Timeout(timeout)) => {
                Err(transient("Timeout", format!("{host} did not respond within {timeout:?}.")))
            }
            Err(error) => Err(transient("ConnectionFailed", format!("{host}: {}.", chain(&error)))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use berth_types::core::time::Timestamp;
    use berth_types::events::target::{Destination, Target};

    use super::*;

    #[test]
    fn event_values_cannot_inject_into_other_parts_of_the_request() {
        let build = |value: &str, header: &str| {
            let target = Arc::new(Target::plain(Destination::Topic(String::new())));
            let event = serde_json::json!({"a": value}).to_string();
            let delivery = Delivery::new("id".into(), target, event.into(), Timestamp::default());
            let (query, headers) =
                ([("q".into(), "$.a".into())].into(), [("x".into(), header.into())].into());
            let path = ["$.a".to_owned(), "b".to_owned()];
            let request = Request {
                arn: "",
                path: &path,
                headers: &headers,
                query: &query,
                input: "{}",
                delivery: &delivery,
            };
            RequestBuilder::of("POST", "https://example.com/*/*?k=1", &request)?.build()
        };
        assert_eq!(
            build("*/?#&", "").unwrap().uri(),
            "https://example.com/%2A%2F%3F%23%26/b?k=1&q=%2A%2F%3F%23%26"
        );
        assert_eq!(build("..", "").unwrap_err().code, "InvalidInput");
        assert_eq!(build("a\r\nb: c", "$.a").unwrap_err().message, "The header x is not valid.");
    }
}
