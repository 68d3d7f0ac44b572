//! Retries a request that a controller rejected because it had no leader, as AWS's SDKs retry a 503.
//!
//! Such a request had no effect. A request whose outcome is unknown is not retried.

use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// Several elections, and less than the deadline of a call.
const RETRY_FOR: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// See the module.
#[derive(Clone, Debug)]
pub struct Retrying(pub(super) Channel);

// === impl Retrying ===

impl Service<Request<Body>> for Retrying {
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
    // The only operation of these clients whose request is a stream.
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
