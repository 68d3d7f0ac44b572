//! Retries requests that a controller rejected because it had no leader, as the AWS SDKs retry a 503.
//!
//! A request that was rejected this way had no effect. A request whose outcome is unknown is not retried.

use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// How long a request is retried: long enough for several leader elections, but less than the deadline of a call.
const RETRY_FOR: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A gRPC channel that retries requests which were rejected because there was no leader.
#[derive(Clone, Debug)]
pub struct RetryingChannel(pub(super) Channel);

// === impl RetryingChannel ===

impl Service<Request<Body>> for RetryingChannel {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(send_with_retries(self.0.clone(), request))
    }
}

async fn send_with_retries(mut channel: Channel, request: Request<Body>) -> Result<Response<Body>, StdError> {
    // `OpenConduit` is the only operation of these clients with a streaming request, which cannot be buffered for a
    // retry.
    if request.uri().path().ends_with("/OpenConduit") {
        return send(&mut channel, request).await;
    }
    let (head, body) = request.into_parts();
    let body = Full::new(body.collect().await?.to_bytes());
    let end = Instant::now() + RETRY_FOR;
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let response = send(&mut channel, Request::from_parts(head.clone(), Body::new(body.clone()))).await?;
        let has_no_leader = Status::from_header_map(response.headers())
            .is_some_and(|status| status.code() == Code::Unavailable && status.message().contains("leader"));
        if !has_no_leader || Instant::now() >= end {
            return Ok(response);
        }
    }
}

async fn send(channel: &mut Channel, request: Request<Body>) -> Result<Response<Body>, StdError> {
    std::future::poll_fn(|context| channel.poll_ready(context)).await?;
    Ok(channel.call(request).await?)
}
