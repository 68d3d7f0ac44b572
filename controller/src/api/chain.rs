//! A middleware chain whose layers are shared through `Arc` instead of being cloned.
//!
//! In every layer, axum's `from_fn` clones all inner layers for each request, so its cost is quadratic in the number of
//! layers.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::Route;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Map};
use tower::{Service, ServiceExt as _};

/// The remaining layers of the middleware chain. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Next(Arc<dyn Fn(Request) -> ResponseFuture + Send + Sync>);

type ResponseFuture = BoxFuture<'static, Response>;

// === impl Next ===

impl Next {
    /// Creates the innermost link of a middleware chain, which calls `route`.
    pub(crate) fn to(route: Route) -> Self {
        Self(Arc::new(move |request| route.clone().oneshot(request).map(|Ok(response)| response).boxed()))
    }

    /// Wraps the chain in `layer`, which runs before the existing layers.
    #[must_use]
    pub(crate) fn wrapped_in<S, F>(self, state: S, layer: fn(State<S>, Request, Self) -> F) -> Self
    where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| layer(State(state.clone()), request, self.clone()).boxed()))
    }

    /// Runs the rest of the chain.
    pub(crate) fn run(&self, request: Request) -> ResponseFuture {
        (self.0)(request)
    }
}

impl Service<Request> for Next {
    type Response = Response;
    type Error = Infallible;
    type Future = Map<ResponseFuture, fn(Response) -> Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        self.run(request).map(Ok)
    }
}
