//! Keeps handlers and the leader's work off the threads that run Raft.
//!
//! The runtime that starts the controller runs Raft, the gRPC connections, and the calls of controllers, agents and proxies:
//! everything whose delay would cause an election or lose a host. Every other call, the AWS endpoint and the leader's work run
//! on a second runtime. The kernel shares the cores between the two, so no request can hold up a heartbeat.

pub mod pacing;

use std::convert::Infallible;
use std::pin::pin;

use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use berth_process::shutdown::{OnError, Shutdown};
use http_body_util::{BodyExt as _, StreamBody};
use tokio::runtime::{EnterGuard, Handle};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::service::Routes;

/// The runtime on which API handlers run. The default is the calling runtime, which simulations need.
#[derive(Clone, Debug, Default)]
pub struct Threads(Option<Handle>);

/// The gRPC services whose calls run on the same Tokio runtime as Raft. Their agent and proxy sessions are throttled by
/// [`crate::threads::pacing`].
const RAFT_RUNTIME_SERVICES: [&str; 3] =
    ["/berth.peer.v1.Peers/", "/berth.agent.v1.Agents/", "/berth.traffic.v1.Proxies/"];

/// The number of response frames buffered for the connection: one message and the trailers, so that a unary call never
/// waits.
const FRAMES: usize = 2;

// === impl Threads ===

impl Threads {
    /// Creates a `Threads` that runs request handlers on the separate tokio runtime `handlers`.
    pub fn separate(handlers: Handle) -> Self {
        Self(Some(handlers))
    }

    /// Enters the handlers' runtime, if it is separate. While the guard lives, new tasks and sockets belong to that
    /// runtime.
    pub(crate) fn enter(&self) -> Option<EnterGuard<'_>> {
        self.0.as_ref().map(Handle::enter)
    }

    /// Makes the calls of `routes` run on the handlers' runtime, as tasks of `scope`.
    pub(crate) fn route(&self, routes: Routes, scope: &Shutdown) -> Routes {
        if self.0.is_none() {
            return routes;
        }
        let layer = from_fn_with_state((self.clone(), scope.clone()), dispatch);
        Routes::from(routes.into_axum_router().layer(layer))
    }

    /// Spawns an empty task on the API handlers' runtime and waits for it, to show that the runtime is not stuck.
    pub(crate) async fn shows_progress(self) {
        if let Some(handlers) = self.0 {
            drop(handlers.spawn(async {}).await);
        }
    }
}

async fn dispatch(
    State((threads, scope)): State<(Threads, Shutdown)>,
    request: Request,
    next: Next,
) -> Response {
    if RAFT_RUNTIME_SERVICES.iter().any(|service| request.uri().path().starts_with(service)) {
        return next.run(request).await;
    }
    let (head, response) = oneshot::channel();
    {
        let _entered = threads.enter();
        scope.spawn("call", OnError::Log, async move {
            respond(next.run(request), head).await;
            Ok::<(), Infallible>(())
        });
    }
    response.await.unwrap_or_else(|_panicked| Status::internal("the request failed unexpectedly").into_http())
}

/// Runs a call until it ends or its client disconnects. This includes polling the response body, where a streaming call
/// does its work.
async fn respond(call: impl Future<Output = Response>, mut head: oneshot::Sender<Response>) {
    let response = tokio::select! {
        biased;
        // Not cancel-safe, and need not be: a call is always dropped when its client disconnects.
        response = call => response,
        // Cancel-safe: a closed channel stays closed, so its closing cannot be missed.
        () = head.closed() => return,
    };
    if response.body().is_end_stream() {
        return drop(head.send(response));
    }
    let (parts, mut body) = response.into_parts();
    let (frames, waiting) = mpsc::channel(FRAMES);
    let mut forward = pin!(async {
        while let Some(frame) = body.frame().await
            && frames.send(frame).await.is_ok()
        {}
    });
    // Queue the frames that are ready first. The connection then wakes once, and writes a unary response in one packet.
    let is_complete = futures::poll!(&mut forward).is_ready();
    drop(head.send(Response::from_parts(parts, Body::new(StreamBody::new(ReceiverStream::new(waiting))))));
    if is_complete {
        return;
    }
    tokio::select! {
        biased;
        // Not cancel-safe, and need not be: once the receiver is closed, the rest of the body is never read.
        () = forward => {}
        // Cancel-safe: a closed channel stays closed, so its closing cannot be missed.
        () = frames.closed() => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use axum::routing::get;
    use tokio::sync::Notify;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn a_stream_sends_its_head_before_its_first_message_and_ends_with_its_client() {
        let (messages, body) = mpsc::channel::<Result<&str, Infallible>>(1);
        let (head, response) = oneshot::channel();
        let client = async {
            let mut body: Body = Response::into_body(response.await.unwrap());
            for message in ["a", "b", "c", "d"] {
                messages.send(Ok(message)).await.unwrap();
                assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), message);
            }
        };
        let call = async { Response::new(Body::from_stream(ReceiverStream::new(body))) };
        tokio::join!(respond(call, head), client);
        assert!(messages.is_closed());
    }

    /// The test's own runtime has a single thread. If the blocking handler ran on that thread, the test would hang.
    #[tokio::test]
    async fn a_peer_is_served_while_a_handler_blocks_every_thread() {
        let handlers = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (began, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (begin, released) = (Arc::clone(&began), Arc::clone(&release));
        let slow = move || async move {
            assert_eq!(Handle::current().runtime_flavor(), tokio::runtime::RuntimeFlavor::MultiThread);
            begin.notify_one();
            futures::executor::block_on(released.notified());
            "done"
        };
        let vote = "/berth.peer.v1.Peers/Vote";
        let routes =
            Routes::from(Router::new().route("/slow", get(slow)).route(vote, get(async || "granted")));
        let router =
            Threads::separate(handlers.handle().clone()).route(routes, &Shutdown::new()).into_axum_router();
        let call = async |path| {
            let response = router.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await;
            response.unwrap().into_body().collect().await.unwrap().to_bytes()
        };
        let meanwhile = async {
            began.notified().await;
            assert_eq!(call(vote).await, "granted");
            release.notify_one();
        };
        tokio::join!(async { assert_eq!(call("/slow").await, "done") }, meanwhile);
        handlers.shutdown_background();
    }
}
