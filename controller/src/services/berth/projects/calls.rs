//! Carries the API calls of a release, as its caller: to the real routes, or to a copy of the state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_client::client::Embedded;
use berth_client::failure::from_status;
use berth_client::{Client, Context, Event, Failure, Reporter, Session};
use berth_process::telemetry;
use berth_proto::convention::phrase::WARNING;
use berth_proto::rpc;
use berth_raft::feed::Views;
use berth_release::{Desired, Plan, Progress, Records};
use berth_state::command::{Command, Rejection};
use berth_state::state::RegionView;
use berth_types::core::id::{ClusterName, Region};
use berth_types::project::Key;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};

use super::facts;
use crate::api::auth::Principal;
use crate::api::authorization::Operations;
use crate::api::error::{Error, THROTTLING, aws_exception_of};
use crate::api::handlers::{Handlers, Shared};
use crate::api::{ProposeError, scratch};
use crate::config::region::SelectedRegion;
use crate::services::berth::dry_run;

/// The verbs of the calls that change nothing, so the real state can answer those that a copy does not offer.
const READS: [&str; 4] = ["/Describe", "/List", "/Get", "/StartLogin"];

/// A call waits this long for the rate limit of the caller's key, this many times.
const THROTTLED: (Duration, usize) = (Duration::from_millis(250), 20);

#[derive(Clone)]
pub(super) struct Calls {
    pub(super) shared: Arc<Shared>,
    pub(super) operations: &'static Operations,
    pub(super) principal: Principal,
    pub(super) region: Option<Region>,
    pub(super) cluster: ClusterName,
    pub(super) copy: Option<Routes>,
    /// The state behind `copy`, unless that belongs to a transaction.
    copied: Option<Views>,
    /// What the calls have reported, and is not recorded yet.
    pub(super) notes: Arc<Mutex<Vec<String>>>,
    /// Set when a call has failed for a reason of the controllers, such as an election, which must not fail a release.
    pub(super) is_disturbed: Arc<AtomicBool>,
}

// === impl Calls ===

impl Calls {
    pub(super) fn new(
        handlers: &Handlers,
        operations: &'static Operations,
        principal: Principal,
        region: Option<Region>,
        cluster: ClusterName,
    ) -> Self {
        Self {
            shared: Arc::clone(handlers.shared()),
            operations,
            principal,
            region,
            cluster,
            copy: None,
            copied: None,
            notes: Arc::default(),
            is_disturbed: Arc::default(),
        }
    }

    pub(super) fn on(&self, copy: Routes) -> Self {
        Self { copy: Some(copy), notes: Arc::default(), ..self.clone() }
    }

    pub(super) async fn on_new_copy(&self) -> Result<Self, Status> {
        let view = self.shared.installation().await?;
        let (routes, views) = scratch::observed(&self.shared, view, self.operations, dry_run::services);
        Ok(Self { copied: Some(views), ..self.on(routes) })
    }

    /// Plans on a copy, so that the reads see one state and need no round of Raft each.
    pub(super) async fn plan(
        &self,
        desired: &Desired,
        has_begun: bool,
        progress: Option<Progress>,
    ) -> Result<Plan, Failure> {
        let calls = match desired.content.stacks {
            // A copy does not offer CloudFormation.
            Some(_) => self.clone(),
            None => self.on_new_copy().await.map_err(|status| self.failure(&status))?,
        };
        let view = calls.view_of_copy();
        let key = Key { cluster: self.cluster.clone(), name: desired.name.clone() };
        let facts = facts::of_services(&view, &key, desired);
        berth_release::plan(&calls.connect().1, desired, &Records { has_begun, progress, facts: &facts })
            .await
    }

    /// Returns the state that the calls work on.
    pub(super) fn view_of_copy(&self) -> RegionView {
        self.copied
            .as_ref()
            .map_or_else(|| self.view(), |views| views.clone().latest().in_region(self.region.as_ref()))
    }

    pub(super) fn view(&self) -> RegionView {
        self.shared.parts.consensus.view().in_region(self.region.as_ref())
    }

    pub(super) fn connect(&self) -> (Context, Session) {
        let notes = Arc::clone(&self.notes);
        let reporter = Reporter::new(move |event: Event<'_>| match event {
            Event::Note(text) | Event::Ended { summary: Some(text), .. } => {
                notes.lock().push(format!("{text:.1000}"))
            }
            Event::Warning(text) => notes.lock().push(format!("{WARNING}{text:.1000}")),
            _ => {}
        });
        let session = Session {
            client: Client::embedded(Arc::new(self.clone()), reporter.clone()),
            cluster: self.cluster.to_string(),
        };
        (
            Context {
                reporter,
                clock: self.shared.parts.clock.clone(),
                home: Default::default(),
                overrides: Default::default(),
            },
            session,
        )
    }

    pub(super) fn take_notes(&self) -> Vec<String> {
        std::mem::take(&mut self.notes.lock())
    }

    /// Takes the notes, and returns only the warnings among them.
    pub(super) fn take_warnings(&self) -> Vec<String> {
        self.take_notes().iter().filter_map(|note| note.strip_prefix(WARNING)).map(str::to_owned).collect()
    }

    /// Returns the state after a command of the region, or `None` if another command has made it obsolete.
    pub(super) async fn commit(&self, command: Command) -> Result<Option<RegionView>, Status> {
        match self.shared.parts.consensus.propose(command.in_region(self.region.as_ref())).await {
            Ok((revision, _)) => {
                Ok(Some(self.shared.wait_for_revision(revision).await?.in_region(self.region.as_ref())))
            }
            Err(ProposeError::Rejected(Rejection::Stale { .. } | Rejection::Gone { .. })) => Ok(None),
            Err(ProposeError::Rejected(Rejection::Refused(error))) => Err(Error::from(error).into()),
            Err(error) => Err(Error::from(error).into()),
        }
    }

    pub(super) fn failure(&self, status: &Status) -> Failure {
        if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Aborted)
            || aws_exception_of(status).name == THROTTLING
        {
            self.is_disturbed.store(true, Ordering::Relaxed);
        }
        from_status(status)
    }

    fn routes(&self, path: &str) -> Result<Routes, Status> {
        match &self.copy {
            Some(copy) if dry_run::offers(path) => Ok(copy.clone()),
            Some(_) if !READS.iter().any(|verb| path.contains(verb)) => {
                Err(Status::internal(format!("{path} cannot run on a copy.")))
            }
            _ => {
                let transport = self.shared.transport.get().and_then(std::sync::Weak::upgrade);
                Ok(transport.ok_or_else(|| Status::unavailable("The controller is stopping."))?.routes())
            }
        }
    }

    async fn call(&self, path: &'static str, request: Request<Vec<u8>>) -> Result<Response<Vec<u8>>, Status> {
        let mut client =
            rpc::client::Client::<_, ()>::new(self.routes(path)?).max_decoding_message_size(usize::MAX);
        let ((metadata, mut caller, message), mut attempts) = (request.into_parts(), 0);
        caller.insert(self.principal.clone());
        caller.insert(SelectedRegion(self.region.clone()));
        loop {
            match client
                .send_encoded(Request::from_parts(metadata.clone(), caller.clone(), message.clone()), path)
                .await
            {
                Err(status) if aws_exception_of(&status).name == THROTTLING && attempts < THROTTLED.1 => {
                    attempts += 1
                }
                result => return Ok(result?.map(Vec::from)),
            }
            tokio::time::sleep(THROTTLED.0).await;
        }
    }
}

impl Embedded for Calls {
    fn send(
        &self,
        path: &'static str,
        request: Request<Vec<u8>>,
    ) -> BoxFuture<'_, Result<Response<Vec<u8>>, Status>> {
        // Waits poll, and their reads would bury the changes in the trace.
        let trace = telemetry::traceparent().filter(|_| !READS.iter().any(|verb| path.contains(verb)));
        let call =
            async move { self.call(path, request).await.inspect_err(|status| drop(self.failure(status))) };
        Box::pin(telemetry::within(trace.as_deref(), call))
    }
}
