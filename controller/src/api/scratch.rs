//! The API's handlers and authorisation on a private copy of the state, for dry runs and transactions
//! (docs/design/releases.md).

use std::sync::Arc;

use axum::routing::Route;
use berth_process::clock::Clock;
use berth_raft::feed::Views;
use berth_raft::unavailable::Unavailable;
use berth_state::command::{Command, Envelope, Outcome};
use berth_state::state::{Installation, View};
use berth_types::core::id::Revision;
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::service::Routes;
use tower::layer::layer_fn;

use super::audit::{self, Trail};
use super::authorization::{self, Authorizer, Operations};
use super::chain::Next;
use super::handlers::{Handlers, Shared};
use super::{Basis, Condition, Consensus, Parts, ProposeError, lengths};

pub(super) struct Scratch {
    original: Arc<dyn Consensus>,
    clock: Clock,
    views: watch::Sender<View>,
    /// The commands that the copy has accepted.
    pub(super) commands: Mutex<Vec<Command>>,
    pub(super) audit: Trail,
}

/// Returns the routes of `services`, on a copy of `view`. Call them one at a time, with the principal and the region in
/// the request's extensions. Only the state is a copy: a handler that uses a store or an agent would use the real one.
pub(crate) fn routes(
    shared: &Shared,
    view: View,
    operations: &'static Operations,
    services: fn(&Handlers) -> Routes,
) -> Routes {
    Scratch::new(shared, view).routes(shared, operations, services)
}

/// Like [`routes`], and also returns the views of the copy.
pub(crate) fn observed(
    shared: &Shared,
    view: View,
    operations: &'static Operations,
    services: fn(&Handlers) -> Routes,
) -> (Routes, Views) {
    let copy = Scratch::new(shared, view);
    let views = copy.views();
    (copy.routes(shared, operations, services), views)
}

// === impl Scratch ===

impl Scratch {
    pub(super) fn new(shared: &Shared, view: View) -> Arc<Self> {
        let Parts { consensus, clock, audit, .. } = &shared.parts;
        Arc::new(Self {
            original: Arc::clone(consensus),
            clock: clock.clone(),
            views: watch::Sender::new(view),
            commands: Mutex::default(),
            audit: audit.for_copy(),
        })
    }

    pub(super) fn routes(
        self: Arc<Self>,
        shared: &Shared,
        operations: &'static Operations,
        services: fn(&Handlers) -> Routes,
    ) -> Routes {
        let Shared { parts, load, budget, authenticator, .. } = shared;
        let authorizer = Authorizer {
            consensus: self.clone(),
            clock: parts.clock.host(),
            operations,
            budget: budget.clone(),
        };
        let recorder = (self.audit.clone(), parts.regions.clone());
        let parts = Parts { audit: self.audit.clone(), consensus: self, ..parts.clone() };
        let handlers = Handlers::new(parts, load.clone(), budget.clone(), authenticator.clone());
        let chain = layer_fn(move |route: Route| {
            Next::to(route)
                .wrapped_in(authorizer.clone(), authorization::authorize)
                .wrapped_in(recorder.clone(), audit::record)
        });
        Routes::from(services(&handlers).into_axum_router().layer(lengths::layer()).layer(chain)).prepare()
    }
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

    fn check(&self, command: &Command) -> Result<(), ProposeError> {
        self.original.check(command)
    }

    async fn propose(&self, command: Command) -> Result<(Revision, Outcome), ProposeError> {
        self.check(&command)?;
        let mut commands = self.commands.lock();
        let mut state = Installation::clone(&self.view());
        let (revision, issued_at) = (state.revision() + 1, Timestamp::from_unix_ms(self.clock.unix_ms()));
        let envelope = Envelope { command, issued_at, traceparent: None };
        let outcome = state.apply(revision, &envelope).reply?;
        self.views.send_replace(Arc::new(state));
        commands.push(envelope.command);
        Ok((revision, outcome))
    }

    async fn propose_if(&self, _: Condition, command: Command) -> Result<(Revision, Outcome), ProposeError> {
        self.propose(command).await
    }
}
