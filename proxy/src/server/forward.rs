//! Forwards one request to a target, and the response back to the client.
//!
//! A request that a target may have received is retried at most once, because the request may have crashed that target.
//! Source: RFC 9110, section 9.2.2. Attempts that sent nothing do not count.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use berth_process::entropy::Entropy;
use berth_process::shutdown::OnError;
use berth_proto::traffic::v1::Protocol;
use http::request::Parts;
use http::uri::Scheme;
use http::{HeaderMap, Method, Response, StatusCode, Version, header};
use http_body_util::Either;
use hyper::body::Body as _;
use hyper::upgrade::{OnUpgrade, on};
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;
use tokio::time::Instant;
use tokio_util::io::InspectReader;

use crate::balancing::group::Group;
use crate::balancing::pool::Reuse;
use crate::balancing::routes::Routes;
use crate::balancing::rule::{Action, Forward};
use crate::balancing::target::{InFlight, Target};
use crate::http::cookie;
use crate::http::fault::ProxyError;
use crate::http::hop_by_hop::has_unknown_coding;
use crate::http::interim::Interim;
use crate::http::relay::head::HeaderCase;
use crate::http::upstream::{Connection, Sender, UpstreamBody};
use crate::limits;
use crate::server::access_log::{ConnectionInfo, Record};
use crate::server::headers::{self, Origin};
use crate::server::response::{self, RelayedBody, ResponseBody};
use crate::server::{front, login, mutual_tls};
use crate::tls::client::ClientCertificate;
use crate::tls::upstream::TargetTransport;
use crate::traffic::Traffic;
use crate::transport::protocol::is_http2;
use crate::transport::timeout::{IdleTimeout, RequestBody, TrackedBody};

/// A client's request, read either by hyper or by the proxy's own HTTP/1.1 parser.
pub(crate) struct ClientRequest {
    pub(crate) head: Parts,
    pub(crate) body: RequestBody,
    /// The original spelling of the header names. Empty if hyper read the request, because hyper stores the spelling in
    /// `head`.
    pub(crate) header_case: HeaderCase,
    pub(crate) sender: Sender,
    /// The client's connection, once the target has accepted an upgrade.
    pub(crate) upgrade: Option<OnUpgrade>,
    pub(crate) certificate: Option<Arc<ClientCertificate>>,
}

/// The outcome of one attempt to send a request to a target.
enum Attempt {
    Responded(Response<UpstreamBody>, InFlight),
    /// Nothing was sent, so the request can go to another target with this body.
    NotSent(TrackedBody),
    /// The connection ended without a response, and the request is safe to repeat. If `was_reused` is set, the target
    /// may simply have closed an idle connection.
    NoResponse {
        body: TrackedBody,
        was_reused: bool,
    },
    /// The attempt failed, and the target may have processed the request, so it is not retried.
    Failed(ProxyError),
}

/// The stickiness cookies to set on a response: the name, the value and the lifetime in seconds.
#[derive(Default)]
struct StickyCookies(Vec<(&'static str, String, u32)>);

/// Routes a client's request and returns the response, updating the counters and the access log.
pub(crate) async fn respond(
    traffic: &Traffic,
    (origin, visit): (Origin, Option<Arc<ConnectionInfo>>),
    ClientRequest { mut head, body, header_case, sender, upgrade, certificate }: ClientRequest,
    interim: Option<&Arc<Interim>>,
) -> Response<ResponseBody> {
    let routes = traffic.routes();
    if head.uri.path() == front::HEALTH_PATH {
        return front::health(traffic, &routes);
    }
    let is_forwarded = routes.front.is_trusted(origin.peer.ip());
    let origin = if is_forwarded { front::unwrap_client(&routes, origin, &mut head) } else { origin };
    let Some(listener) = routes.find(origin.at) else { return ProxyError::NoTarget.into_response() };
    let pace = IdleTimeout::new(listener.idle_timeout()).with_response_timeout(listener.request_timeout());
    let begin =
        |balancer| Record::begin(traffic, balancer, (origin, visit.clone().unwrap_or_default()), &head);
    let mut record = listener.access_log.as_ref().map(begin);
    if let Some((record, settings)) = record.as_mut().zip(listener.connect_log()) {
        record.set_connect_format(settings, &head);
    }
    let body = TrackedBody::new(body, pace.clone(), record.as_ref().map(Record::received));
    let admitted = if is_forwarded && !routes.allows_forwarded(origin.at, origin.peer.ip()) {
        Err(ProxyError::PublicClient)
    } else {
        mutual_tls::admit(listener, certificate.as_deref(), &mut head.headers)
    };
    if let Some(visit) = &visit {
        visit.add_tls_headers(&listener.http.tls_headers, &mut head.headers);
    }
    let mut user = None;
    let answer = match admitted {
        Err(fault) => Err(fault),
        Ok(()) => {
            forward(
                (traffic, &routes),
                origin,
                (&mut head, &header_case, sender),
                (body, upgrade, interim),
                (pace, &mut record, &mut user),
            )
            .await
        }
    };
    let mut response = answer.unwrap_or_else(|fault| {
        listener.counters.count_error(fault.reason());
        listener.error_counters.count(fault.status().as_u16());
        fault.into_response_for(&head.headers)
    });
    // HTTP/2 would send the body, which its clients take for a protocol error.
    if head.method == Method::HEAD && head.version == Version::HTTP_2 {
        response::drop_own_body(&mut response);
    }
    // An error response carries the cookies too, because the old refresh token is spent.
    if let Some(user) = &user {
        user.set_cookies(response.headers_mut());
    }
    // What follows a CONNECT request may be meant for its tunnel.
    if (admitted.is_err() || head.method == Method::CONNECT) && head.version < Version::HTTP_2 {
        response.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("close"));
    }
    listener.counters.count_response(response.status().as_u16());
    headers::apply_response_settings(response.headers_mut(), &listener.http);
    if let Some(mut record) = record {
        record.set_response(&response);
        match response.body_mut() {
            Either::Left(relayed) => relayed.set_log_record(record),
            Either::Right(whole) => {
                record.add_sent(
                    whole.size_hint().exact().and_then(|size| usize::try_from(size).ok()).unwrap_or(0),
                );
            }
        }
    }
    response
}

async fn forward(
    (traffic, first): (&Traffic, &Routes),
    origin: Origin,
    (head, spelling, sender): (&mut Parts, &HeaderCase, Sender),
    (mut body, client, interim): (TrackedBody, Option<OnUpgrade>, Option<&Arc<Interim>>),
    (mut pace, record, user): (IdleTimeout, &mut Option<Record>, &mut Option<Box<login::User>>),
) -> Result<Response<ResponseBody>, ProxyError> {
    match head.method {
        Method::TRACE => return Err(ProxyError::Trace),
        Method::CONNECT => return Err(ProxyError::Connect),
        _ if has_unknown_coding(&head.headers) => return Err(ProxyError::TransferCoding),
        _ => {}
    }
    // ACME challenges take precedence over all rules, because they validate the host name, whichever service is behind
    // it.
    if let Some(proof) = first.acme_response(head.uri.path()) {
        return Ok(response::acme_challenge(proof));
    }
    headers::trace(&mut head.headers, traffic.clock(), traffic.entropy());
    let (mut tried, mut is_repeated) = (Vec::new(), false);
    // The target whose reused connection failed. It receives the retry if no other target is available.
    let mut suspect: Option<Arc<Target>> = None;
    // Held requests reach a task all at once, just after its start, so their results say little about its version.
    let mut was_held = false;
    for number in 0..limits::ATTEMPTS {
        // Each retry uses the latest routing table.
        let later = (number > 0).then(|| traffic.routes());
        let routes = later.as_deref().unwrap_or(first);
        let listener = routes.find(origin.at).ok_or(ProxyError::NoTarget)?;
        let rule = listener.rule(head, origin.peer.ip())?;
        if let Some(record) = record {
            record.set_rule(rule, &head.headers);
        }
        if listener.has_login && login::applies(rule, head) {
            // Boxed, so that the future of an ordinary request does not grow.
            match Box::pin(login::admit(traffic, (routes, &**listener, rule), head)).await {
                login::Verdict::Pass(found) => *user = found,
                login::Verdict::Respond(response) => {
                    record.iter_mut().for_each(Record::set_login_response);
                    return Ok(*response);
                }
            }
        }
        if let Some(guard) = &rule.jwt {
            guard.check(&head.headers, traffic.clock().unix_ms() / 1_000)?;
        }
        let forward = match &rule.action {
            Action::Redirect(to) => return Ok(response::redirect(to, head, origin)),
            Action::FixedResponse(own) => return Ok(response::fixed_response(own)),
            Action::Forward(forward) => forward,
        };
        if rule.idle_timeout_s > 0 {
            pace = body.set_idle_timeout(rule.idle_timeout_s);
        }
        let group = forward.group(&head.headers, traffic.entropy()).ok_or(ProxyError::NoTarget)?;
        check_protocol(head, group.protocol)?;
        if group.must_hold() {
            // Boxed, so that the future of an ordinary request does not grow.
            Box::pin(traffic.hold(group, pace.deadline())).await?;
            was_held = true;
            tried.clear();
            continue;
        }
        let fault = if tried.is_empty() { ProxyError::NoTarget } else { ProxyError::BadGateway };
        let is_suspect = |target: &Target| suspect.as_ref().is_some_and(|it| it.address == target.address);
        // If the target only closed an idle connection, that must not end the client's sticky session.
        let known =
            group.sticky_target(&head.headers).filter(|it| !tried.contains(&it.address) || is_suspect(it));
        if known.is_some() && tried.is_empty() {
            group.counters.count_request();
        }
        let mut chosen = known.or_else(|| group.next(&tried, traffic.entropy()));
        // If no healthy target is left, `next` falls back to unhealthy targets. In that case, prefer to retry the
        // target whose only failure was on a reused connection.
        if chosen.as_ref().is_none_or(|it| !it.is_healthy() || is_suspect(it)) {
            chosen = suspect.take().or(chosen);
        }
        // The group has lost its last target since the check above.
        if chosen.is_none() && group.must_hold() {
            continue;
        }
        let target = &chosen.ok_or(fault)?;
        // The target started draining after it was chosen, so try again with the new table.
        let Some(busy) = target.begin_request() else { continue };
        let reuse = match head.method.is_idempotent() && body.is_end_stream() {
            _ if is_repeated => Reuse::Never,
            true => Reuse::Any,
            false => Reuse::Checked,
        };
        let sender = if is_http2(group.protocol) { Sender::Hyper } else { sender };
        let Ok(connection) = target.connect(traffic.scope(), (sender, reuse), pace.idle_timeout()).await
        else {
            group.counters.unreachable();
            tried.push(target.address);
            continue;
        };
        let scheme =
            if matches!(target.transport, TargetTransport::Tls) { Scheme::HTTPS } else { Scheme::HTTP };
        let mut sent =
            headers::to_target(head, origin, &listener.http, &rule.matcher, (group.protocol, scheme))?;
        if let Some(user) = user.as_ref().filter(|_| rule.login.is_some()) {
            user.identify(&mut sent.headers);
        }
        // Without this header hyper drops a GET's body of unknown length.
        if sent.version == Version::HTTP_11 && !body.is_end_stream() && body.size_hint().exact().is_none() {
            sent.headers.insert(header::TRANSFER_ENCODING, header::HeaderValue::from_static("chunked"));
        }
        if let Some(record) = record {
            record.set_target(target);
        }
        let is_bare = body.is_end_stream();
        let count_for_version = |status| {
            if !was_held {
                target.count_response(status);
            }
        };
        let began = Instant::now();
        match attempt((sent, spelling), body, connection, (busy, &pace), interim).await {
            Attempt::Responded(response, busy) => {
                group.counters.count_response(response.status().as_u16(), began.elapsed());
                count_for_version(Some(response.status().as_u16()));
                if let Some(judge) = &target.passive_health {
                    judge.record_outcome(!response.status().is_server_error());
                }
                if let Some(record) = record {
                    record.set_target_status(response.status().as_u16());
                }
                let ties = StickyCookies::of(forward, group, target, response.headers());
                let mut response = relay(traffic, response, (busy, pace), (client, record));
                ties.write(response.headers_mut());
                return Ok(response);
            }
            Attempt::Failed(fault) => {
                // A client that abandons its upload also fails an attempt, which says nothing about the target.
                if is_bare {
                    count_for_version(None);
                }
                return Err(fault);
            }
            Attempt::NotSent(whole) => body = whole,
            // Do not retry a second time: a request that has crashed two targets would crash all the others too.
            Attempt::NoResponse { .. } if is_repeated => {
                count_for_version(None);
                return Err(ProxyError::BadGateway);
            }
            Attempt::NoResponse { body: whole, was_reused } => {
                if was_reused {
                    suspect = Some(Arc::clone(target));
                } else {
                    count_for_version(None);
                    target.passive_health.iter().for_each(|judge| judge.record_outcome(false));
                }
                (body, is_repeated) = (whole, true);
                tried.push(target.address);
            }
        }
    }
    Err(ProxyError::BadGateway)
}

/// Checks that a request suits the target group's protocol. gRPC calls end with trailers, which need HTTP/2 end to end.
/// Source: ELB user guide, "Target group protocol version".
fn check_protocol(head: &Parts, protocol: Protocol) -> Result<(), ProxyError> {
    let fits = match protocol {
        Protocol::Grpc => head.version == Version::HTTP_2 && head.method == Method::POST,
        Protocol::Http2 => true,
        Protocol::Http1 | Protocol::Tcp | Protocol::Unspecified => !headers::is_grpc(&head.headers),
    };
    if fits { Ok(()) } else { Err(ProxyError::WrongProtocol) }
}

async fn attempt(
    (head, spelling): (Parts, &HeaderCase),
    body: TrackedBody,
    (connection, is_kept): (Connection, bool),
    (busy, pace): (InFlight, &IdleTimeout),
    interim: Option<&Arc<Interim>>,
) -> Attempt {
    let is_bare = body.is_end_stream();
    let can_repeat = is_kept && head.method.is_idempotent() && is_bare;
    // A Service Connect target has no health checks and its host may be down, so any idempotent request without a body
    // is retried.
    let is_judged = busy.target().passive_health.is_some();
    let is_harmless = (head.method.is_safe() || is_judged && head.method.is_idempotent()) && is_bare;
    pace.record_activity();
    let sending = pin!(connection.send((head, spelling), body, interim));
    match pace.unless_idle(sending).await {
        None => Attempt::Failed(ProxyError::Timeout),
        Some(Ok(response)) if !response.body().is_end_stream() && has_unknown_coding(response.headers()) => {
            Attempt::Failed(ProxyError::BadGateway)
        }
        Some(Ok(response)) => Attempt::Responded(response, busy),
        Some(Err(unsent)) => match unsent {
            Some(body) => Attempt::NotSent(body),
            None if can_repeat || is_harmless => {
                Attempt::NoResponse { body: TrackedBody::empty(pace.clone()), was_reused: is_kept }
            }
            None => Attempt::Failed(ProxyError::BadGateway),
        },
    }
}

fn relay(
    traffic: &Traffic,
    mut response: Response<UpstreamBody>,
    (busy, pace): (InFlight, IdleTimeout),
    (client, record): (Option<OnUpgrade>, &mut Option<Record>),
) -> Response<ResponseBody> {
    let upgrade = response.headers().get(header::UPGRADE).cloned();
    headers::to_client(&mut response);
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(client)) = (response.status(), client) {
        let target = on(&mut response);
        response.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("upgrade"));
        upgrade.and_then(|to| response.headers_mut().insert(header::UPGRADE, to));
        let mut record = record.take();
        if let Some(record) = &mut record {
            record.set_response(&response);
        }
        // The task that serves the client's connection ends with the upgrade and releases its connection permit, so the
        // tunnel takes a new permit.
        let seat = traffic.acquire_permit();
        let connection = response.body_mut().release();
        traffic.scope().spawn("upgraded connection", OnError::Log, async move {
            let moved = tunnel(client, target, &pace.without_response_timeout()).await;
            if let Some(record) = &mut record {
                record.add_sent(moved);
            }
            drop((busy, connection, seat));
            Ok::<(), Infallible>(())
        });
        return response.map(|_| Either::Right(http_body_util::Full::default()));
    }
    response.map(|body| Either::Left(RelayedBody::new(body, busy, pace)))
}

/// Copies data in both directions of an upgraded connection until it closes or reaches the idle timeout. Returns the
/// number of bytes sent to the client.
async fn tunnel(client: OnUpgrade, target: OnUpgrade, idle_timeout: &IdleTimeout) -> usize {
    let (Ok(client), Ok(target)) = tokio::join!(client, target) else { return 0 };
    idle_timeout.record_activity();
    let mut sent = 0;
    let mut client = InspectReader::new(TokioIo::new(client), |_| idle_timeout.record_activity());
    let mut target = InspectReader::new(TokioIo::new(target), |read| {
        sent += read.len();
        idle_timeout.record_activity();
    });
    match idle_timeout.unless_idle(copy_bidirectional(&mut client, &mut target)).await {
        Some(Ok(_)) => {}
        Some(Err(error)) => tracing::debug!(%error, "an upgraded connection ended"),
        None => tracing::debug!("an upgraded connection reached the idle timeout"),
    }
    drop(target);
    sent
}

// === impl Forward ===

impl Forward {
    /// Returns the target group that the client's stickiness cookie names, or else a random group according to the
    /// weights.
    pub(crate) fn group(&self, headers: &HeaderMap, entropy: &Entropy) -> Option<&Arc<Group>> {
        if self.sticky_s > 0 {
            let had = |group: &Group| {
                cookie::request_values(headers, cookie::GROUP).any(|said| said == group.cookie.as_bytes())
            };
            if let Some((group, _)) = self.shares.iter().find(|(group, weight)| *weight > 0 && had(group)) {
                return Some(group);
            }
        }
        self.weighted(|total| entropy.below(total))
    }

    /// Chooses a target group. `draw` returns a number below the sum of the weights.
    pub(crate) fn weighted(&self, draw: impl FnOnce(u64) -> u64) -> Option<&Arc<Group>> {
        let total: u64 = self.shares.iter().map(|(_, weight)| weight).sum();
        let mut drawn = if total > 1 { draw(total) } else { 0 };
        let chosen = self.shares.iter().find(|(_, weight)| {
            let is_it = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            is_it
        });
        chosen.map(|(group, _)| group)
    }
}

// === impl Group ===

impl Group {
    /// Returns the target that the client's stickiness cookie names, if that target is still healthy.
    fn sticky_target(&self, headers: &HeaderMap) -> Option<Arc<Target>> {
        let stickiness = self.stickiness.as_ref()?;
        let name = if stickiness.cookie.is_empty() { cookie::TARGET } else { cookie::APPLICATION };
        // The sticky session ends when the client stops sending the application's cookie.
        if !stickiness.cookie.is_empty()
            && cookie::request_values(headers, &stickiness.cookie).next().is_none()
        {
            return None;
        }
        cookie::request_values(headers, name).find_map(|cookie| self.with_cookie(cookie))
    }
}

// === impl StickyCookies ===

impl StickyCookies {
    fn of(forward: &Forward, group: &Group, target: &Target, response: &HeaderMap) -> Self {
        let mut ties = Vec::new();
        if forward.sticky_s > 0 {
            ties.push((cookie::GROUP, group.cookie.clone(), forward.sticky_s));
        }
        if let Some(stickiness) = &group.stickiness {
            let seconds = stickiness.duration_s;
            match stickiness.cookie.as_str() {
                "" => ties.push((cookie::TARGET, target.cookie.clone(), seconds)),
                name if cookie::is_set(response, name) => {
                    ties.push((cookie::APPLICATION, target.cookie.clone(), seconds));
                }
                _ => {}
            }
        }
        Self(ties)
    }

    fn write(self, headers: &mut HeaderMap) {
        for (name, value, seconds) in self.0 {
            cookie::set(headers, name, &value, seconds);
        }
    }
}
