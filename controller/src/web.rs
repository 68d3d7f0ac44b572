//! One request to a server of others, and its answer, which has an end.

use berth_process::net::Web;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;

use crate::limits::{WEB_ANSWER_BYTES, WEB_TIMEOUT};

/// Why a URL could not be asked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("it is not an http or https URL with a host")]
    Url,
    #[error("cannot connect")]
    Connect(#[source] std::io::Error),
    #[error("the connection was lost")]
    Http(#[from] hyper::Error),
    #[error("cannot read the response: {0}")]
    Body(String),
    #[error("no response within {WEB_TIMEOUT:?}")]
    Timeout,
}

/// What becomes of the body of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// It is read, and must not exceed [`WEB_ANSWER_BYTES`].
    Read,
    /// Only the status and the headers count.
    Ignored,
}

/// Gets what is at a URL, or, with a body in JSON, posts it there.
pub(crate) async fn ask(web: &Web, url: &str, body: Option<String>) -> Result<(StatusCode, Bytes), Error> {
    let request = match &body {
        None => Request::get(url),
        Some(_) => Request::post(url).header(header::CONTENT_TYPE, "application/json"),
    };
    let request = request.body(Bytes::from(body.unwrap_or_default())).map_err(|_| Error::Url)?;
    let answer = exchange(web, request).await?;
    Ok((answer.status(), answer.into_body()))
}

/// Sends a request to the server that it names, and gives the answer.
pub(crate) async fn exchange(web: &Web, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
    tokio::time::timeout(WEB_TIMEOUT, send(web, request, Body::Read))
        .await
        .map_err(|_elapsed| Error::Timeout)?
}

/// As [`exchange`], without a timeout.
pub(crate) async fn send(web: &Web, request: Request<Bytes>, wanted: Body) -> Result<Response<Bytes>, Error> {
    let (mut head, body) = request.into_parts();
    let uri = std::mem::take(&mut head.uri);
    let host = uri.host().ok_or(Error::Url)?;
    let stream = match uri.scheme_str() {
        Some("http") => web.open(host, uri.port_u16().unwrap_or(80)).await,
        Some("https") => web.open_tls(host, uri.port_u16().unwrap_or(443)).await,
        _ => return Err(Error::Url),
    };
    let stream = stream.map_err(Error::Connect)?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    head.uri = uri.path_and_query().map_or("/", |path| path.as_str()).parse().map_err(|_| Error::Url)?;
    let authority = uri.authority().map_or(host, |authority| authority.as_str());
    head.headers.insert(header::HOST, HeaderValue::from_str(authority).map_err(|_| Error::Url)?);
    head.headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static("berth"));
    let exchange = async {
        let response = sender.send_request(Request::from_parts(head, Full::new(body))).await?;
        let (head, body) = response.into_parts();
        if wanted == Body::Ignored {
            return Ok(Response::from_parts(head, Bytes::new()));
        }
        let body = Limited::new(body, WEB_ANSWER_BYTES).collect().await;
        let body = body.map_err(|error| Error::Body(error.to_string()))?.to_bytes();
        Ok(Response::from_parts(head, body))
    };
    tokio::pin!(connection, exchange);
    tokio::select! {
        biased;
        // Cancel-safe: the exchange is over when it is done.
        answer = &mut exchange => answer,
        // Cancel-safe: a connection that ends first may have left its answer to the exchange.
        ended = &mut connection => {
            ended?;
            exchange.await
        }
    }
}
