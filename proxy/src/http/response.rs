//! What clients get: the answer of a target, one that a rule has, or why there is none.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use berth_proto::traffic::v1 as wire;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue, LOCATION, SERVER};
use http::request::Parts;
use http::{Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::balancing::target::Busy;
use crate::http::access_log::Record;
use crate::http::headers::Origin;
use crate::http::relay::head::Spelling;
use crate::http::rule::{host, without_port};
use crate::http::server::UnderWay;
use crate::http::stream;
use crate::http::upstream::Download;
use crate::transport::timeout::Pace;

/// The body of an answer.
pub(crate) type Answer = Either<Relayed, Full<Bytes>>;

/// By which people know that no target answered.
const OWN_NAME: HeaderValue = HeaderValue::from_static("berth");

/// The body that a target sends. Its connection is kept for others once it is whole.
#[derive(Debug)]
pub(crate) struct Relayed {
    body: Download,
    busy: Busy,
    pace: Pace,
    /// Rings when the target has been silent for too long. Made when it is waited for.
    silence: Option<Pin<Box<Sleep>>>,
    /// Told when the answer has been sent.
    under_way: Option<UnderWay>,
    /// What the access log gets of it.
    record: Option<Box<Record>>,
}

/// Why no target answered. Source of the statuses: ELB user guide, "Troubleshoot your Application Load Balancers".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The request has been through too many proxies.
    TooFar,
    /// No target could be reached, or the one that was gave no answer.
    BadGateway,
    /// There is no target.
    NoTarget,
    /// No answer in time.
    Timeout,
    /// Nobody is to see what others sent.
    Trace,
    /// What a rule makes of the request is none.
    Rewrite,
    /// Targets could read the path in ways that rules protect differently.
    AmbiguousPath,
    /// The targets speak another protocol than the request.
    WrongProtocol,
    /// It has no token, or one that does not say what it has to.
    Unproven,
    /// There are no keys to check tokens with.
    NoKeys,
}

/// Sends a client elsewhere.
pub(crate) fn redirect(to: &wire::Redirect, head: &Parts, origin: Origin) -> Response<Answer> {
    let host = String::from_utf8_lossy(without_port(host(head)));
    let (port, path) = (origin.port().to_string(), head.uri.path().trim_start_matches('/'));
    let query = head.uri.query().unwrap_or_default();
    let fill = |text: &str| {
        let parts = [
            ("protocol", origin.scheme()),
            ("host", &*host),
            ("port", &port),
            ("path", path),
            ("query", query),
        ];
        parts.iter().fold(text.to_owned(), |text, (name, part)| text.replace(&format!("#{{{name}}}"), part))
    };
    let (protocol, query) = (fill(&to.protocol).to_lowercase(), fill(&to.query));
    let mark = if query.is_empty() { "" } else { "?" };
    let location =
        format!("{protocol}://{}:{}{}{mark}{query}", fill(&to.host), fill(&to.port), fill(&to.path));
    let status = u16::try_from(to.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let mut response = own(status.unwrap_or(StatusCode::FOUND), "", Bytes::new());
    if let Ok(location) = HeaderValue::try_from(location) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// The answer that a rule has itself.
pub(crate) fn reply(reply: &wire::Reply) -> Response<Answer> {
    let status = u16::try_from(reply.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let body = Bytes::copy_from_slice(reply.body.as_bytes());
    own(status.unwrap_or(StatusCode::SERVICE_UNAVAILABLE), &reply.content_type, body)
}

/// The proof whose a host is.
pub(crate) fn prove(proof: &str) -> Response<Answer> {
    own(StatusCode::OK, "application/octet-stream", Bytes::copy_from_slice(proof.as_bytes()))
}

fn own(status: StatusCode, kind: &str, body: Bytes) -> Response<Answer> {
    let mut response = Response::new(Either::Right(Full::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(SERVER, OWN_NAME);
    if let Some(kind) = HeaderValue::from_str(kind).ok().filter(|kind| !kind.is_empty()) {
        response.headers_mut().insert(CONTENT_TYPE, kind);
    }
    response
}

// === impl Relayed ===

impl Relayed {
    pub(crate) fn new(body: Download, busy: Busy, pace: Pace) -> Self {
        pace.note();
        stream::limit(&pace);
        Self { body, busy, pace, silence: None, under_way: None, record: None }
    }

    /// Keeps the request of a client under way for as long as its answer is.
    pub(crate) fn hold(&mut self, under_way: UnderWay) {
        self.under_way = Some(under_way);
    }

    /// Writes down how much was sent, once that is over.
    pub(crate) fn note(&mut self, record: Record) {
        self.record = Some(Box::new(record));
    }

    /// How the target wrote the head, if the relay read it.
    pub(crate) fn take_spelling(&mut self) -> Spelling {
        match &mut self.body {
            Download::Direct(exchange) => std::mem::take(&mut exchange.spelling),
            Download::Hyper(..) => Spelling::default(),
        }
    }

    fn end(&mut self) {
        if let Some(connection) = self.body.release() {
            self.busy.target().keep(connection, self.pace.idle_timeout());
        }
    }

    /// Ready once the target has been silent for too long.
    fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let until = self.pace.until();
        let silence = self.silence.get_or_insert_with(|| Box::pin(sleep_until(until)));
        if silence.deadline() < until {
            silence.as_mut().reset(until);
        }
        ready!(silence.as_mut().poll(context));
        if self.pace.until() <= Instant::now() { Poll::Ready(()) } else { self.poll_silence(context) }
    }
}

impl Body for Relayed {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            ready!(self.poll_silence(context));
            return Poll::Ready(Some(Err("the target's response timed out".into())));
        };
        self.pace.note();
        if let (Some(record), Some(Ok(frame))) = (&mut self.record, &frame) {
            record.add_sent(frame.data_ref().map_or(0, Bytes::len));
        }
        if frame.as_ref().is_none_or(|frame| frame.as_ref().is_ok_and(Frame::is_trailers)) {
            self.end();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Relayed {
    fn drop(&mut self) {
        // Of a body whose length is known, the end is not asked for.
        if self.body.is_end_stream() {
            self.end();
        }
    }
}

// === impl Fault ===

impl Fault {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            // No registry has these two.
            Self::TooFar => StatusCode::from_u16(463).unwrap_or(StatusCode::BAD_REQUEST),
            Self::WrongProtocol => StatusCode::from_u16(464).unwrap_or(StatusCode::BAD_REQUEST),
            Self::AmbiguousPath => StatusCode::BAD_REQUEST,
            Self::BadGateway => StatusCode::BAD_GATEWAY,
            Self::NoTarget => StatusCode::SERVICE_UNAVAILABLE,
            Self::Timeout => StatusCode::GATEWAY_TIMEOUT,
            Self::Trace => StatusCode::METHOD_NOT_ALLOWED,
            Self::Rewrite | Self::NoKeys => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unproven => StatusCode::UNAUTHORIZED,
        }
    }

    /// Its label in metrics.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::TooFar => "too_many_hops",
            Self::BadGateway => "bad_gateway",
            Self::NoTarget => "no_target",
            Self::Timeout => "timeout",
            Self::Trace => "method_not_allowed",
            Self::Rewrite => "invalid_rewrite",
            Self::AmbiguousPath => "ambiguous_path",
            Self::WrongProtocol => "wrong_protocol",
            Self::Unproven => "invalid_token",
            Self::NoKeys => "jwks_unavailable",
        }
    }

    pub(crate) fn into_response(self) -> Response<Answer> {
        let text = match self {
            Self::TooFar => "X-Forwarded-For has too many addresses.\n",
            Self::BadGateway => "The target could not be reached or sent an invalid response.\n",
            Self::NoTarget => "The service has no registered targets.\n",
            Self::Timeout => "The target did not respond before the timeout.\n",
            Self::Trace => "TRACE is not allowed.\n",
            Self::Rewrite => "The rewrite rule produced an invalid request.\n",
            Self::AmbiguousPath => "The request path is ambiguous.\n",
            Self::WrongProtocol => "The request does not match the target group's protocol version.\n",
            Self::Unproven => "A valid token is required in Authorization: Bearer TOKEN.\n",
            Self::NoKeys => "The keys for JWT validation are unavailable.\n",
        };
        own(self.status(), "text/plain; charset=utf-8", Bytes::from_static(text.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn a_client_is_sent_where_the_rule_says_and_keeps_the_rest() {
        let to = |change: fn(&mut wire::Redirect)| {
            let mut to = wire::Redirect {
                status: 301,
                protocol: "#{protocol}".into(),
                host: "#{host}".into(),
                port: "#{port}".into(),
                path: "/#{path}".into(),
                query: "#{query}".into(),
            };
            change(&mut to);
            let request = Request::get("/a/b?c=d").header("Host", "shop.example:8080").body(());
            let peer = "192.0.2.7:5000".parse().expect("an address");
            let origin = Origin { at: "10.0.0.1:8080".parse().expect("one"), peer, is_secure: false };
            let response = redirect(&to, &request.expect("a request").into_parts().0, origin);
            response.headers()[LOCATION].to_str().expect("text").to_owned()
        };
        let secure = to(|to| (to.protocol, to.port) = ("HTTPS".into(), "443".into()));
        assert_eq!(secure, "https://shop.example:443/a/b?c=d");
        let moved = to(|to| {
            (to.host, to.path, to.query) = ("new.#{host}".into(), "/old/#{path}".into(), String::new())
        });
        assert_eq!(moved, "http://new.shop.example:8080/old/a/b");
    }
}
