//! A chain of middleware whose links are shared.
//!
//! axum's `from_fn` clones everything behind a layer for each request, in each layer, so its cost grows with the square of their number.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::Route;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Map};
use tower::{Service, ServiceExt as _};

/// The rest of the chain. Clones are the same.
#[derive(Clone)]
pub(crate) struct Next(Arc<dyn Fn(Request) -> Responding + Send + Sync>);

type Responding = BoxFuture<'static, Response>;

// === impl Next ===

impl Next {
    /// The end of a chain.
    pub(crate) fn to(route: Route) -> Self {
        Self(Arc::new(move |request| route.clone().oneshot(request).map(|Ok(response)| response).boxed()))
    }

    /// Puts a layer in front.
    #[must_use]
    pub(crate) fn behind<S, F>(self, state: S, layer: fn(State<S>, Request, Self) -> F) -> Self
    where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| layer(State(state.clone()), request, self.clone()).boxed()))
    }

    /// Runs the rest of the chain.
    pub(crate) fn run(&self, request: Request) -> Responding {
        (self.0)(request)
    }
}

impl Service<Request> for Next {
    type Response = Response;
    type Error = Infallible;
    type Future = Map<Responding, fn(Response) -> Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        self.run(request).map(Ok)
    }
}
