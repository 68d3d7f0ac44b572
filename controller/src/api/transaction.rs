//! Several calls that change one service, as one log entry (docs/design/releases.md).
//!
//! The calls run on a copy of the state, which records their commands. Handlers choose ids before the log, so those in the
//! responses are the ones that are committed. A transaction that a handler of a copy begins commits to that copy.

use std::sync::Arc;

use berth_state::command::{Command, Rejection};
use berth_state::state::View;
use berth_types::core::id::{Region, ServiceKey};
use berth_types::ecs::service::{ServiceStatus, TRANSACTION_LEVEL};
use tonic::Status;
use tonic::service::Routes;

use super::audit::Trail;
use super::authorization::Operations;
use super::error::Error;
use super::handlers::{Handlers, Shared};
use super::scratch::Scratch;
use super::{Consensus as _, ProposeError};

pub(crate) struct Transaction {
    before: View,
    copy: Arc<Scratch>,
    routes: Routes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Committed {
    Yes,
    /// Another change came first, and nothing was applied. The caller may begin again.
    Conflict,
}

/// Audits the calls of a transaction when dropped, because a proposal that is abandoned may still be committed.
struct Proposed<'a> {
    trail: &'a Trail,
    calls: Option<&'a Trail>,
}

// === impl Transaction ===

impl Transaction {
    pub(crate) async fn begin(
        shared: &Shared,
        operations: &'static Operations,
        services: fn(&Handlers) -> Routes,
    ) -> Result<Self, Status> {
        let before = shared.installation().await?;
        let copy = Scratch::new(shared, before.clone());
        Ok(Self { routes: Arc::clone(&copy).routes(shared, operations, services), before, copy })
    }

    /// Calls need the principal and the region in their extensions, and must change nothing but the state of that region.
    pub(crate) fn routes(&self) -> Routes {
        self.routes.clone()
    }

    /// Commits the calls and `further`, unless `service` has changed since the beginning. After `Yes`, the local view has them.
    pub(crate) async fn commit(
        self,
        shared: &Shared,
        region: Option<&Region>,
        service: &ServiceKey,
        further: Option<Command>,
    ) -> Result<Committed, Status> {
        if let Some(command) = further {
            match self.copy.propose(self.before.in_region(region).addressed(command)).await {
                Err(ProposeError::Rejected(Rejection::Stale { .. })) => return Ok(Committed::Conflict),
                tried => drop(tried.map_err(Error::from)?),
            }
        }
        let entry = self.entry(region, service)?;
        let mut proposed = Proposed { trail: &shared.parts.audit, calls: Some(&self.copy.audit) };
        let Some(entry) = entry else { return Ok(Committed::Yes) };
        let result = shared.parts.consensus.propose(entry).await;
        proposed.calls.take_if(|_| !matches!(result, Ok(_) | Err(ProposeError::Unknown)));
        // The copy accepted every command, so a rejection means that the state has changed.
        if let Err(ProposeError::Rejected(_)) = result {
            return Ok(Committed::Conflict);
        }
        shared.wait_for_revision(result.map_err(Error::from)?.0).await?;
        Ok(Committed::Yes)
    }

    fn entry(&self, region: Option<&Region>, service: &ServiceKey) -> Result<Option<Command>, Status> {
        let (view, recorded) =
            (self.before.in_region(region), std::mem::take(&mut *self.copy.commands.lock()));
        if recorded.is_empty() {
            return Ok(None);
        }
        let mut commands = Vec::new();
        // Guards all commands with the service's generation. Below this level, only an update of the service is
        // guarded.
        if self.before.level() >= TRANSACTION_LEVEL {
            let active = view.service(service).filter(|it| it.status == ServiceStatus::Active);
            commands.push(Command::RequireService(service.clone(), active.map_or(0, |it| it.generation)));
        }
        for command in recorded {
            let (its_region, command) = if let Command::InRegion(there) = command {
                (Some(there.region), *there.command)
            } else {
                (None, command)
            };
            if its_region.as_ref() != view.region() {
                return Err(Status::internal("A transaction cannot change anything outside its region."));
            }
            commands.push(command);
        }
        Ok(Some(view.addressed(Command::Together(commands))))
    }
}

impl Drop for Proposed<'_> {
    fn drop(&mut self) {
        if let Some(calls) = self.calls {
            self.trail.take_over(calls);
        }
    }
}
