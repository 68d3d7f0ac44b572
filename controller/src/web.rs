//! The HTTP client for everything that a controller sends to outside servers. [`mail`] sends email.
//!
//! It obeys `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, except for loopback addresses. It follows no redirects and repeats no
//! request. Its errors never contain the URL, which may hold a secret.

pub mod mail;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use aws_smithy_types::date_time::{DateTime, Format};
use berth_process::clock::Clock;
use berth_process::net::WebConnector;
use berth_process::telemetry::chain;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, Request, Response, StatusCode, header};
use parking_lot::Mutex;
use reqwest::Url;
use tokio::time::Instant;

use crate::limits::{
    MAX_RETRY_AFTER, WEB_DEFERRED_URLS, WEB_MAX_RETRY_AFTER, WEB_RESPONSE_BYTES, WEB_TIMEOUT, WEBHOOK_TIMEOUT,
};

/// The header with which a receiver can drop a repeated delivery.
pub(crate) const DELIVERY_ID: HeaderName = HeaderName::from_static("berth-delivery-id");
/// The header that marks the notifications of a drill.
pub(crate) const DRILL: HeaderName = HeaderName::from_static("berth-drill");

/// A replacement for the network that carries HTTP requests in simulations.
pub trait Transport: Send + Sync + std::fmt::Debug {
    /// Sends one request. The client applies its timeout and its size limit.
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'static, io::Result<Response<Bytes>>>;
}

/// The HTTP client for requests to outside servers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    tls: WebConnector,
    proxied: reqwest::Client,
    direct: reqwest::Client,
    transport: Option<Arc<dyn Transport>>,
    /// The host's clock. Cluster time is not used, because this time is compared with dates in outside servers'
    /// responses.
    clock: Clock,
    /// The URLs that responded with `Retry-After`, each with the time at which [`Self::get`] may request it again.
    deferred: Arc<Mutex<BTreeMap<String, Instant>>>,
}

/// Why a request got no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("it is not an http or https URL with a host")]
    Url,
    #[error("cannot connect")]
    Connect(#[source] io::Error),
    #[error("the connection was lost")]
    ConnectionLost(#[source] io::Error),
    #[error("the response is larger than {WEB_RESPONSE_BYTES} bytes")]
    TooLarge,
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("the server's Retry-After ends in {0} s")]
    Deferred(u64),
}

/// How to handle the body of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// Read the body, which must not exceed [`WEB_RESPONSE_BYTES`].
    Read,
    /// Discard the body, and return only the status and headers.
    Ignored,
}

/// Returns the delay from the response's `Retry-After` header, capped at [`MAX_RETRY_AFTER`].
pub(crate) fn retry_after(response: &Response<Bytes>) -> Option<Duration> {
    response.extensions().get::<RetryAfter>().map(|it| it.0)
}

/// Builds a POST request with a JSON body.
pub(crate) fn post_json(url: &str, body: String) -> Result<Request<Bytes>, Error> {
    let request = Request::post(url).header(header::CONTENT_TYPE, "application/json");
    request.body(body.into()).map_err(|_| Error::Url)
}

// === impl Client ===

impl Client {
    /// Creates a client that trusts the CAs of `tls`. If `transport` is given, requests use it instead of the network.
    pub fn new(tls: WebConnector, clock: Clock, transport: Option<Arc<dyn Transport>>) -> io::Result<Self> {
        // Disable connection pooling, so that no request is sent on a connection that the server has just closed.
        let strict = || builder(&tls).redirect(reqwest::redirect::Policy::none()).pool_max_idle_per_host(0);
        let proxied = strict().build().map_err(io::Error::other)?;
        let direct = strict().no_proxy().build().map_err(io::Error::other)?;
        Ok(Self { tls, proxied, direct, transport, clock, deferred: Arc::default() })
    }

    /// Returns a client like this one that trusts the system's CAs and those in `pem`.
    pub(crate) fn trusting(&self, pem: &str) -> io::Result<Self> {
        Self::new(WebConnector::new(Some(pem))?, self.clock.clone(), self.transport.clone())
    }

    /// Returns a builder with this client's trusted CAs and proxy settings, for downloads that follow redirects and
    /// stream their bodies.
    pub(crate) fn builder(&self) -> reqwest::ClientBuilder {
        builder(&self.tls)
    }

    /// Fetches a URL. After an error response with `Retry-After`, calls for that URL fail without a request until the
    /// delay has passed.
    pub(crate) async fn get(&self, url: &str) -> Result<(StatusCode, Bytes), Error> {
        let until = self.deferred.lock().get(url).copied();
        if let Some(left) = until.map(|until| until - Instant::now()).filter(|left| !left.is_zero()) {
            return Err(Error::Deferred(left.as_secs() + 1));
        }
        let request = Request::get(url).body(Bytes::new()).map_err(|_| Error::Url)?;
        let response = self.send(request, Body::Read, WEB_TIMEOUT).await?;
        if let Some(delay) = retry_after(&response).filter(|_| !response.status().is_success()) {
            let (mut deferred, now) = (self.deferred.lock(), Instant::now());
            deferred.retain(|_, until| now < *until);
            if deferred.len() < WEB_DEFERRED_URLS {
                deferred.insert(url.to_owned(), now + delay.min(WEB_MAX_RETRY_AFTER));
            }
        }
        Ok((response.status(), response.into_body()))
    }

    /// Posts a JSON notification. An error includes the minimum retry delay that the server requested.
    pub(crate) async fn notify(
        &self,
        url: &str,
        body: String,
        id: &str,
        is_drill: bool,
    ) -> Result<(), (String, Duration)> {
        let sent = async {
            let mut request = post_json(url, body)?;
            request.headers_mut().extend(id.parse().ok().map(|id| (DELIVERY_ID, id)));
            request.headers_mut().extend(is_drill.then_some((DRILL, http::HeaderValue::from_static("true"))));
            self.send(request, Body::Ignored, WEBHOOK_TIMEOUT).await
        };
        let response = sent.await.map_err(|error| (chain(&error).to_string(), Duration::ZERO))?;
        match response.status() {
            status if status.is_success() => Ok(()),
            status => {
                Err((format!("it responded with {status}"), retry_after(&response).unwrap_or_default()))
            }
        }
    }

    /// Sends one request. A caller that retries must wait for [`retry_after`].
    pub(crate) async fn send(
        &self,
        request: Request<Bytes>,
        body: Body,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let url = Url::parse(&request.uri().to_string()).ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https")).ok_or(Error::Url)?;
        let sending: BoxFuture<'_, _> = match &self.transport {
            None => Box::pin(self.over_network(url, request, body)),
            Some(transport) => Box::pin(async move {
                let response = transport.send(request).await.map_err(Error::Connect)?;
                match body {
                    Body::Ignored => Ok(response.map(|_| Bytes::new())),
                    Body::Read if response.body().len() > WEB_RESPONSE_BYTES => Err(Error::TooLarge),
                    Body::Read => Ok(response),
                }
            }),
        };
        let mut response =
            tokio::time::timeout(timeout, sending).await.map_err(|_| Error::Timeout(timeout))??;
        if let Some(delay) = parse_retry_after(response.headers(), self.clock.unix_ms()) {
            response.extensions_mut().insert(RetryAfter(delay));
        }
        Ok(response)
    }

    async fn over_network(
        &self,
        url: Url,
        request: Request<Bytes>,
        wanted: Body,
    ) -> Result<Response<Bytes>, Error> {
        let client = if is_loopback(&url) { &self.direct } else { &self.proxied };
        let (head, body) = request.into_parts();
        let mut received = client.request(head.method, url).headers(head.headers).body(body).send().await?;
        let mut body = Vec::new();
        while wanted == Body::Read
            && let Some(chunk) = received.chunk().await?
        {
            if body.len() + chunk.len() > WEB_RESPONSE_BYTES {
                return Err(Error::TooLarge);
            }
            body.extend_from_slice(&chunk);
        }
        let mut response = Response::new(body.into());
        *response.status_mut() = received.status();
        *response.headers_mut() = std::mem::take(received.headers_mut());
        Ok(response)
    }
}

impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        if error.is_builder() {
            return Self::Url;
        }
        // Use only the root cause: the outer errors contain the URL, and little else.
        let causes = std::iter::successors(std::error::Error::source(&error), |cause| cause.source());
        let cause =
            io::Error::other(causes.last().map_or_else(|| "no cause is known".into(), ToString::to_string));
        if error.is_connect() { Self::Connect(cause) } else { Self::ConnectionLost(cause) }
    }
}

#[derive(Clone, Copy)]
struct RetryAfter(Duration);

fn builder(tls: &WebConnector) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls.tls_config())
        .user_agent(concat!("berth/", env!("CARGO_PKG_VERSION")))
}

/// Returns whether `url` points to loopback. Such requests bypass the HTTP proxy, which cannot reach this machine's
/// loopback interface.
fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// `Retry-After` is a number of seconds or a date. Source: RFC 9110, section 10.2.3.
pub(crate) fn parse_retry_after(headers: &HeaderMap, now_unix_ms: i64) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let then = DateTime::from_str(text, Format::HttpDate).ok()?.to_millis().ok()?;
            Duration::from_millis(u64::try_from(then.saturating_sub(now_unix_ms)).unwrap_or(0))
        }
    };
    Some(delay.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests;
