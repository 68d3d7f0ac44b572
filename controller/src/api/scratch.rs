//! The API's handlers and authorisation on a private copy of the state, for dry runs (ADR 93).

use std::sync::Arc;

use axum::routing::Route;
use berth_process::clock::Clock;
use berth_raft::feed::Views;
use berth_raft::unavailable::Unavailable;
use berth_state::command::{Command, Envelope, Outcome};
use berth_state::state::{Installation, View};
use berth_types::core::id::Revision;
use berth_types::core::time::Timestamp;
use tokio::sync::watch;
use tonic::service::Routes;
use tower::layer::layer_fn;

use super::authorization::{self, Authorizer, Operations};
use super::chain::Next;
use super::handlers::{Handlers, Shared};
use super::{Basis, Condition, Consensus, Parts, ProposeError, lengths};

struct Scratch {
    clock: Clock,
    views: watch::Sender<View>,
}

/// Returns the routes of `services`, on a copy of `view`. Call them one at a time, with the principal and the region in
/// the request's extensions. Only the state is a copy: a handler that uses a store or an agent would use the real one.
pub(crate) fn routes(
    shared: &Shared,
    view: View,
    operations: &'static Operations,
    services: impl FnOnce(&Handlers) -> Routes,
) -> Routes {
    let copy = Scratch { clock: shared.parts.clock.clone(), views: watch::Sender::new(view) };
    routes_on(Arc::new(copy), shared, operations, services)
}

/// Like [`routes`], on a copy that exists already.
pub(crate) fn routes_on(
    consensus: Arc<dyn Consensus>,
    shared: &Shared,
    operations: &'static Operations,
    services: impl FnOnce(&Handlers) -> Routes,
) -> Routes {
    let Shared { parts, load, budget, authenticator, .. } = shared;
    let authorizer = Authorizer {
        consensus: consensus.clone(),
        clock: parts.clock.host(),
        operations,
        budget: budget.clone(),
    };
    let handlers = Handlers::new(
        Parts { consensus, ..parts.clone() },
        load.clone(),
        budget.clone(),
        authenticator.clone(),
    );
    let chain = layer_fn(move |route: Route| {
        Next::to(route).wrapped_in(authorizer.clone(), authorization::authorize)
    });
    Routes::from(services(&handlers).into_axum_router().layer(lengths::layer()).layer(chain)).prepare()
}

#[tonic::async_trait]
impl Consensus for Scratch {
    fn views(&self) -> Views {
        self.views.subscribe().into()
    }

    async fn linearized_view(&self) -> Result<View, Unavailable> {
        Ok(self.view())
    }

    async fn basis(&self) -> Option<Basis> {
        None
    }

    async fn propose(&self, command: Command) -> Result<(Revision, Outcome), ProposeError> {
        let mut state = Installation::clone(&self.view());
        let (revision, issued_at) = (state.revision() + 1, Timestamp::from_unix_ms(self.clock.unix_ms()));
        let applied = state.apply(revision, &Envelope { command, issued_at, traceparent: None });
        self.views.send_replace(Arc::new(state));
        applied.reply.map(|outcome| (revision, outcome)).map_err(ProposeError::Rejected)
    }

    async fn propose_if(&self, _: Condition, command: Command) -> Result<(Revision, Outcome), ProposeError> {
        self.propose(command).await
    }
}
