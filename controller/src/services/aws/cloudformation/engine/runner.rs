//! Runs the operations of one stack: records the planner's decisions, makes the API calls, and records their results.
//!
//! The runner's in-memory state can be lost safely. Every write carries the stack generation that it was planned from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_raft::proposer::ProposeError;
use berth_stack::blueprint::Blueprint;
use berth_stack::dynamic;
use berth_state::state::RegionView;
use berth_types::cloudformation::{Command, Definition, Edit, Origin, Phase, Stack, Stage};
use berth_types::core::error::ApiError;
use berth_types::core::id::Region;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, sleep};

use super::super::data_key::{DataKey, scope};
use super::super::secrets;
use super::super::stack_client::{SERVICE_PRINCIPAL, StackClient};
use super::plan::{OutputReferences, Planner, is_full};
use super::step::{Call, CallResult};
use crate::background;
use crate::background::Job;

/// The polling interval for changes to the stack, such as a cancellation, and to its parent stack.
const TICK: Duration = Duration::from_millis(100);
/// The minimum and maximum polling delay while a stack step waits for its resource. Within these bounds, the delay is a
/// tenth of the time since the step began.
const POLL_DELAY_BOUNDS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));

/// The evaluated template of a stack definition, or the error from evaluating it.
type Evaluated = Result<Arc<Blueprint>, String>;

pub(super) struct Runner {
    job: Job,
    region: Option<Region>,
    id: String,
    /// The stack definition that was evaluated most recently, and the result of that evaluation.
    evaluated: Option<(Arc<Definition>, Evaluated)>,
    /// The id and phase of the stack operation that the fields `settled` and `due` describe.
    pass: Option<(String, Phase)>,
    /// The logical ids of the resources that were found to match the stack's definition.
    settled: BTreeSet<String>,
    /// The time of the next call of each waiting step, keyed by the resource's unique token.
    due: BTreeMap<String, Instant>,
    /// The unique tokens of the resources whose next step this runner has recorded, but whose API call it has not made
    /// yet.
    fresh: BTreeSet<String>,
    /// The unique tokens of the resources that have a call in progress, or a result that has not been recorded.
    busy: BTreeSet<String>,
    calls: FuturesUnordered<BoxFuture<'static, CallResult>>,
    finished: Vec<CallResult>,
    references: OutputReferences,
}

// === impl Runner ===

impl Runner {
    pub(super) fn new(job: Job, region: Option<Region>, id: String) -> Self {
        let (settled, due, fresh, busy, calls, finished, references) = Default::default();
        Self {
            job,
            region,
            id,
            evaluated: None,
            pass: None,
            settled,
            due,
            fresh,
            busy,
            calls,
            finished,
            references,
        }
    }

    /// Runs the stack's operations, and returns when none is in progress.
    pub(super) async fn run(mut self) -> Result<(), ApiError> {
        loop {
            // Restart the job's timeout on every iteration. This is safe because each API call and each write has its
            // own timeout.
            background::progress();
            let view = self.job.feed.view().in_region(self.region.as_ref());
            let Some(stack) = view.stacks().stack(&self.id) else { return Ok(()) };
            let Some(operation) = stack.running() else { return Ok(()) };
            let pass = Some((operation.id.clone(), operation.phase));
            if self.pass != pass {
                (self.pass, self.settled, self.due) = (pass, BTreeSet::new(), BTreeMap::new());
                self.references = OutputReferences::Unknown;
            }
            let key = DataKey::of(stack, self.job.handlers.shared())?;
            let blueprint = self.blueprint(stack, &key, &view).await;
            let shared = self.job.handlers.shared();
            let mut planner = Planner {
                stack,
                operation,
                blueprint: blueprint.as_deref().map_err(String::as_str),
                tables: view.stacks(),
                key: &key,
                entropy: &shared.parts.entropy,
                now: self.job.now(),
                has_calls: !self.busy.is_empty(),
                settled: &mut self.settled,
                references: &mut self.references,
                level: self.job.feed.view().level(),
                edits: Vec::new(),
            };
            let mut results = 0;
            while let Some(finished) = self.finished.get(results).filter(|_| !is_full(&planner.edits)) {
                finished.record(&mut planner);
                results += 1;
            }
            if results == 0 {
                planner.plan();
            }
            let edits = planner.edits;
            if edits.is_empty() && results == 0 {
                self.call(stack, &key, blueprint.as_ref().ok(), &view);
                Box::pin(self.resolve_outputs(&operation.actor, blueprint.as_deref().ok())).await;
                self.wait().await;
            } else if edits.is_empty() || self.write(stack, edits).await {
                self.release(results);
            }
        }
    }

    async fn blueprint(&mut self, stack: &Stack, key: &DataKey, view: &RegionView) -> Evaluated {
        let definition = stack.definition.as_ref().ok_or("The stack has no template.")?;
        if let Some((_, result)) = self.evaluated.as_ref().filter(|(known, _)| Arc::ptr_eq(known, definition))
        {
            return result.clone();
        }
        let result = match key.blueprint(definition, scope(&stack.name, &stack.id, view)).await {
            Ok(blueprint) if blueprint.problems().is_empty() => Ok(Arc::new(blueprint)),
            Ok(blueprint) => Err(blueprint.problems().join(" ")),
            Err(error) => Err(error.to_string()),
        };
        self.evaluated = Some((Arc::clone(definition), result.clone()));
        result
    }

    async fn resolve_outputs(&mut self, actor: &str, blueprint: Option<&Blueprint>) {
        let (OutputReferences::Wanted(wanted), Some(blueprint)) = (&self.references, blueprint) else {
            return;
        };
        let resolved = match self.job.client.resume(actor, SERVICE_PRINCIPAL, self.region.as_ref()) {
            Ok(caller) => {
                let secrets = secrets::of(blueprint.inputs().arguments.values());
                let client = StackClient::new(self.job.client.clone(), caller).hiding(&secrets);
                dynamic::resolve_plain(&client, wanted).await
            }
            Err(failure) => Err(failure),
        };
        if !resolved.as_ref().is_err_and(|failure| failure.is_transient) {
            self.references =
                OutputReferences::Resolved(resolved.map_err(|failure| format!("Outputs: {failure}")));
        }
    }

    /// Proposes the stack edits, and returns whether they are known to be applied. The stack's API calls keep running
    /// meanwhile.
    async fn write(&mut self, stack: &Stack, edits: Vec<Edit>) -> bool {
        let mut started = Vec::new();
        for edit in &edits {
            if let Edit::Put(new) = edit {
                let old = stack
                    .resources
                    .get(&new.logical_id)
                    .filter(|it| it.token == new.token)
                    .or_else(|| stack.retired.get(&new.token));
                started.extend(
                    (new.step.is_some() && old.is_none_or(|old| old.step != new.step))
                        .then(|| new.token.clone()),
                );
            }
        }
        let command =
            Command { stack: stack.id.clone(), origin: Origin::Generation(stack.generation), edits };
        let command = berth_state::command::Command::from(command).in_region(self.region.as_ref());
        let (proposer, feed) = (&self.job.proposer, &self.job.feed);
        let mut written = Box::pin(async move {
            match proposer.propose(command).await {
                Ok((revision, _)) => return feed.wait_for_revision(revision).await.is_ok(),
                Err(error @ ProposeError::TooLarge { .. }) => {
                    tracing::error!(%error, "a step of a stack cannot be recorded")
                }
                Err(error) => tracing::debug!(%error, "a step of a stack was not recorded"),
            }
            sleep(TICK).await;
            false
        });
        loop {
            tokio::select! {
                // Cancel-safe: the proposal future is polled again, and pending calls stay in `self.calls`.
                is_written = &mut written => {
                    self.fresh.extend(started.into_iter().filter(|_| is_written));
                    return is_written;
                }
                Some(finished) = self.calls.next() => self.finished.push(finished),
            }
        }
    }

    /// Drops the first `count` call results, which are now stored in the stack's record. Schedules the next call for
    /// each step that is still waiting on its resource.
    fn release(&mut self, count: usize) {
        for finished in self.finished.drain(..count) {
            let token = &finished.resource.token;
            self.busy.remove(token);
            match finished.waited() {
                Some(age) => self.due.insert(
                    token.clone(),
                    Instant::now() + (age / 10).clamp(POLL_DELAY_BOUNDS.0, POLL_DELAY_BOUNDS.1),
                ),
                None => self.due.remove(token),
            };
        }
    }

    /// Starts the API calls of all resource steps that are due. While the stack operation's current phase is being
    /// stopped, only creations continue, so that no resource is left unrecorded.
    fn call(
        &mut self,
        stack: &Arc<Stack>,
        key: &DataKey,
        blueprint: Option<&Arc<Blueprint>>,
        view: &RegionView,
    ) {
        let Some(operation) = stack.running() else { return };
        let now = Instant::now();
        for resource in stack.resources.values().chain(stack.retired.values()) {
            let Some(step) =
                resource.step.filter(|step| operation.stop.is_none() || step.stage == Stage::Create)
            else {
                continue;
            };
            if self.due.get(&resource.token).is_some_and(|due| now < *due)
                || !self.busy.insert(resource.token.clone())
            {
                continue;
            }
            let call = Call {
                caller: self.job.client.resume(&operation.actor, SERVICE_PRINCIPAL, self.region.as_ref()),
                client: self.job.client.clone(),
                stack: Arc::clone(stack),
                operation: Arc::clone(operation),
                resource: Arc::clone(resource),
                step,
                scope: scope(&stack.name, &stack.id, view),
                blueprint: blueprint.cloned(),
                key: key.clone(),
                is_repeated: !self.fresh.remove(&resource.token),
                elapsed: self.job.now().since(step.started_at),
            };
            self.calls.push(call.execute().boxed());
        }
    }

    async fn wait(&mut self) {
        tokio::select! {
            // Cancel-safe: pending calls stay in `self.calls`.
            Some(finished) = self.calls.next() => self.finished.push(finished),
            () = sleep(TICK) => {}
        }
        while let Some(Some(finished)) = self.calls.next().now_or_never() {
            self.finished.push(finished);
        }
    }
}
