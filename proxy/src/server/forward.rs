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
use crate::balancing::target::{Busy, Target};
use crate::http::cookie;
use crate::http::fault::Fault;
use crate::http::relay::head::Spelling;
use crate::http::upstream::{Connection, Download, Sender};
use crate::limits;
use crate::server::access_log::{Record, Visit};
use crate::server::headers::{self, Origin};
use crate::server::response::{self, Answer, Relayed};
use crate::tls::upstream::Way;
use crate::traffic::Traffic;
use crate::transport::protocol::is_http2;
use crate::transport::timeout::{Pace, Upload, Watched};

/// A client's request, read either by hyper or by the proxy's own HTTP/1.1 parser.
pub(crate) struct Arrival {
    pub(crate) head: Parts,
    pub(crate) body: Upload,
    /// The original spelling of the header names. Empty if hyper read the request, because hyper stores the spelling in
    /// `head`.
    pub(crate) spelling: Spelling,
    pub(crate) sender: Sender,
    /// The client's connection, once the target has accepted an upgrade.
    pub(crate) upgrade: Option<OnUpgrade>,
}

/// The outcome of one attempt to send a request to a target.
enum Attempt {
    Answered(Response<Download>, Busy),
    /// Nothing was sent, so the request can go to another target with this body.
    Untouched(Watched),
    /// The connection ended without a response, and the request is safe to repeat. `was_reused` means that the target may only have
    /// closed an idle connection.
    Unanswered {
        body: Watched,
        was_reused: bool,
    },
    /// The attempt failed, and the target may have processed the request, so it is not retried.
    Lost(Fault),
}

/// The stickiness cookies to set on a response: the name, the value and the lifetime in seconds.
#[derive(Default)]
struct Ties(Vec<(&'static str, String, u32)>);

/// Routes a client's request and returns the response, updating the counters and the access log.
pub(crate) async fn answer(
    traffic: &Traffic,
    (origin, visit): (Origin, Option<Arc<Visit>>),
    Arrival { mut head, body, spelling, sender, upgrade }: Arrival,
) -> Response<Answer> {
    let routes = traffic.routes();
    let Some(listener) = routes.find(origin.at) else { return Fault::NoTarget.into_response() };
    let pace = Pace::new(listener.idle_timeout()).within(listener.request_timeout());
    let begin =
        |balancer| Record::begin(traffic, balancer, (origin, visit.clone().unwrap_or_default()), &head);
    let mut record = listener.access_log.as_ref().map(begin);
    let body = Watched::new(body, pace.clone(), record.as_ref().map(Record::received));
    let answer = forward(
        (traffic, &routes),
        origin,
        (&mut head, &spelling, sender),
        (body, upgrade),
        (pace, &mut record),
    )
    .await;
    let mut response = answer.unwrap_or_else(|fault| {
        listener.counters.count_error(fault.reason());
        listener.faults.note(fault.status().as_u16());
        fault.into_response()
    });
    listener.counters.count_response(response.status().as_u16());
    headers::finish(response.headers_mut(), &listener.http);
    if let Some(mut record) = record {
        record.answered(&response);
        match response.body_mut() {
            Either::Left(relayed) => relayed.note(record),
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
    (head, spelling, sender): (&mut Parts, &Spelling, Sender),
    (mut body, client): (Watched, Option<OnUpgrade>),
    (pace, record): (Pace, &mut Option<Record>),
) -> Result<Response<Answer>, Fault> {
    if head.method == Method::TRACE {
        return Err(Fault::Trace);
    }
    // ACME challenges take precedence over all rules, because they validate the host name, whichever service is behind
    // it.
    if let Some(proof) = first.proof(head.uri.path()) {
        return Ok(response::prove(proof));
    }
    headers::trace(&mut head.headers, traffic.clock(), traffic.entropy());
    let (mut tried, mut is_repeated) = (Vec::new(), false);
    // The target whose reused connection failed. It receives the retry if no other target is available.
    let mut suspect: Option<Arc<Target>> = None;
    for number in 0..limits::ATTEMPTS {
        // Each retry uses the latest routing table.
        let later = (number > 0).then(|| traffic.routes());
        let listener = later.as_deref().unwrap_or(first).find(origin.at).ok_or(Fault::NoTarget)?;
        let rule = listener.rule(head, origin.peer.ip())?;
        if let Some(record) = record {
            record.ruled(rule, &head.headers);
        }
        if let Some(guard) = &rule.guard {
            guard.check(&head.headers, traffic.clock().unix_ms() / 1_000)?;
        }
        let forward = match &rule.action {
            Action::Redirect(to) => return Ok(response::redirect(to, head, origin)),
            Action::Reply(own) => return Ok(response::reply(own)),
            Action::Forward(forward) => forward,
        };
        let group = forward.group(&head.headers, traffic.entropy()).ok_or(Fault::NoTarget)?;
        check_protocol(head, group.protocol)?;
        let fault = if tried.is_empty() { Fault::NoTarget } else { Fault::BadGateway };
        let is_suspect = |target: &Target| suspect.as_ref().is_some_and(|it| it.address == target.address);
        // If the target only closed an idle connection, that must not end the client's sticky session.
        let known = group.known(&head.headers).filter(|it| !tried.contains(&it.address) || is_suspect(it));
        if known.is_some() && tried.is_empty() {
            group.tally.asked();
        }
        let mut chosen = known.or_else(|| group.next(&tried, traffic.entropy()));
        // If no healthy target is left, `next` falls back to unhealthy ones. In that case, prefer to retry the target
        // that only failed on a reused connection.
        if chosen.as_ref().is_none_or(|it| !it.is_well() || is_suspect(it)) {
            chosen = suspect.take().or(chosen);
        }
        let target = &chosen.ok_or(fault)?;
        // The target started draining after it was chosen, so try again with the new table.
        let Some(busy) = target.begin() else { continue };
        let reuse = match head.method.is_idempotent() && body.is_end_stream() {
            _ if is_repeated => Reuse::Never,
            true => Reuse::Any,
            false => Reuse::Checked,
        };
        let sender = if is_http2(group.protocol) { Sender::Hyper } else { sender };
        let Ok(connection) = target.connect(traffic.scope(), (sender, reuse), pace.idle_timeout()).await
        else {
            group.tally.unreachable();
            tried.push(target.address);
            continue;
        };
        let scheme = if matches!(target.way, Way::Secure) { Scheme::HTTPS } else { Scheme::HTTP };
        let mut sent =
            headers::to_target(head, origin, &listener.http, &rule.matcher, (group.protocol, scheme))?;
        // Without this header hyper drops a GET's body of unknown length.
        if sent.version == Version::HTTP_11 && !body.is_end_stream() && body.size_hint().exact().is_none() {
            sent.headers.insert(header::TRANSFER_ENCODING, header::HeaderValue::from_static("chunked"));
        }
        if let Some(record) = record {
            record.forwarded(target);
        }
        let began = Instant::now();
        match attempt((sent, spelling), body, connection, (busy, &pace)).await {
            Attempt::Answered(response, busy) => {
                group.tally.answered(response.status().as_u16(), began.elapsed());
                if let Some(judge) = &target.judge {
                    judge.note(!response.status().is_server_error());
                }
                if let Some(record) = record {
                    record.heard(response.status().as_u16());
                }
                let ties = Ties::of(forward, group, target, response.headers());
                let mut response = relay(traffic, response, (busy, pace), (client, record));
                ties.write(response.headers_mut());
                return Ok(response);
            }
            Attempt::Lost(fault) => return Err(fault),
            Attempt::Untouched(whole) => body = whole,
            // Do not retry a second time: a request that has crashed two targets would crash all the others too.
            Attempt::Unanswered { .. } if is_repeated => return Err(Fault::BadGateway),
            Attempt::Unanswered { body: whole, was_reused } => {
                if was_reused {
                    suspect = Some(Arc::clone(target));
                } else if let Some(judge) = &target.judge {
                    judge.note(false);
                }
                (body, is_repeated) = (whole, true);
                tried.push(target.address);
            }
        }
    }
    Err(Fault::BadGateway)
}

/// Checks that a request suits the target group's protocol. gRPC calls end with trailers, which need HTTP/2 end to end.
/// Source: ELB user guide, "Target group protocol version".
fn check_protocol(head: &Parts, protocol: Protocol) -> Result<(), Fault> {
    let fits = match protocol {
        Protocol::Grpc => head.version == Version::HTTP_2 && head.method == Method::POST,
        Protocol::Http2 => true,
        Protocol::Http1 | Protocol::Tcp | Protocol::Unspecified => !headers::is_grpc(&head.headers),
    };
    if fits { Ok(()) } else { Err(Fault::WrongProtocol) }
}

async fn attempt(
    (head, spelling): (Parts, &Spelling),
    body: Watched,
    (connection, is_kept): (Connection, bool),
    (busy, pace): (Busy, &Pace),
) -> Attempt {
    let is_bare = body.is_end_stream();
    let can_repeat = is_kept && head.method.is_idempotent() && is_bare;
    // A Service Connect target has no health checks and its host may be down, so any idempotent request without a body
    // is retried.
    let is_judged = busy.target().judge.is_some();
    let is_harmless = (head.method.is_safe() || is_judged && head.method.is_idempotent()) && is_bare;
    pace.note();
    let sending = pin!(connection.send((head, spelling), body));
    match pace.unless_idle(sending).await {
        None => Attempt::Lost(Fault::Timeout),
        Some(Ok(response)) => Attempt::Answered(response, busy),
        Some(Err(unsent)) => match unsent {
            Some(body) => Attempt::Untouched(body),
            None if can_repeat || is_harmless => {
                Attempt::Unanswered { body: Watched::none(pace.clone()), was_reused: is_kept }
            }
            None => Attempt::Lost(Fault::BadGateway),
        },
    }
}

fn relay(
    traffic: &Traffic,
    mut response: Response<Download>,
    (busy, pace): (Busy, Pace),
    (client, record): (Option<OnUpgrade>, &mut Option<Record>),
) -> Response<Answer> {
    let upgrade = response.headers().get(header::UPGRADE).cloned();
    headers::to_client(response.headers_mut());
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(client)) = (response.status(), client) {
        let target = on(&mut response);
        response.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("upgrade"));
        upgrade.and_then(|to| response.headers_mut().insert(header::UPGRADE, to));
        let mut record = record.take();
        if let Some(record) = &mut record {
            record.answered(&response);
        }
        // The task that serves the client's connection ends with the upgrade and releases its connection permit, so the
        // tunnel takes a new permit.
        let seat = traffic.seat();
        let connection = response.body_mut().release();
        traffic.scope().spawn("upgraded connection", OnError::Log, async move {
            let moved = tunnel(client, target, &pace.endless()).await;
            if let Some(record) = &mut record {
                record.add_sent(moved);
            }
            drop((busy, connection, seat));
            Ok::<(), Infallible>(())
        });
        return response.map(|_| Either::Right(http_body_util::Full::default()));
    }
    response.map(|body| Either::Left(Relayed::new(body, busy, pace)))
}

/// Copies data in both directions of an upgraded connection until it closes or reaches the idle timeout. Returns the
/// number of bytes sent to the client.
async fn tunnel(client: OnUpgrade, target: OnUpgrade, pace: &Pace) -> usize {
    let (Ok(client), Ok(target)) = tokio::join!(client, target) else { return 0 };
    pace.note();
    let mut sent = 0;
    let mut client = InspectReader::new(TokioIo::new(client), |_| pace.note());
    let mut target = InspectReader::new(TokioIo::new(target), |read| {
        sent += read.len();
        pace.note();
    });
    match pace.unless_idle(copy_bidirectional(&mut client, &mut target)).await {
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
        let shares = || self.shares.iter().filter(|(_, weight)| *weight > 0);
        if self.sticky_s > 0 {
            let had = |group: &Group| {
                cookie::sent(headers, cookie::GROUP).any(|said| said == group.cookie.as_bytes())
            };
            if let Some((group, _)) = shares().find(|(group, _)| had(group)) {
                return Some(group);
            }
        }
        let total: u64 = shares().map(|(_, weight)| weight).sum();
        let mut drawn = if total > 1 { entropy.below(total) } else { 0 };
        let chosen = shares().find(|(_, weight)| {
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
    fn known(&self, headers: &HeaderMap) -> Option<Arc<Target>> {
        let stickiness = self.stickiness.as_ref()?;
        let name = if stickiness.cookie.is_empty() { cookie::TARGET } else { cookie::APPLICATION };
        // The sticky session ends when the client stops sending the application's cookie.
        if !stickiness.cookie.is_empty() && cookie::sent(headers, &stickiness.cookie).next().is_none() {
            return None;
        }
        cookie::sent(headers, name).find_map(|cookie| self.with_cookie(cookie))
    }
}

// === impl Ties ===

impl Ties {
    fn of(forward: &Forward, group: &Group, target: &Target, answer: &HeaderMap) -> Self {
        let mut ties = Vec::new();
        if forward.sticky_s > 0 {
            ties.push((cookie::GROUP, group.cookie.clone(), forward.sticky_s));
        }
        if let Some(stickiness) = &group.stickiness {
            let seconds = stickiness.duration_s;
            match stickiness.cookie.as_str() {
                "" => ties.push((cookie::TARGET, target.cookie.clone(), seconds)),
                name if cookie::is_set(answer, name) => {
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
