//! Records the progress of a release in the log. The change of a service and the record of it are one entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_client::{Context, Failure, Session};
use berth_release::{Committed, Entry, Journal, Progress, Wait};
use berth_state::ecs::view::name;
use berth_state::project::view::touched_volumes;
use berth_types::core::id::{Ids, TaskDefinitionKey};
use berth_types::ecs::service::trial::{self, BakePolicy};
use berth_types::project::{Edit, Key, Planned, Release};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::calls::Calls;
use super::{record, render, rollback};
use crate::api::transaction::{self, Transaction};
use crate::services::dry_run;

#[derive(Clone)]
pub(super) struct Recorder {
    pub(super) calls: Calls,
    key: Key,
    /// `None` for a rehearsal, and for changes that need no release.
    number: Option<i32>,
    pub(super) unstored: Arc<Mutex<Unstored>>,
}

#[derive(Default)]
pub(super) struct Unstored {
    pub(super) wait: Option<Wait>,
    /// The subject of the latest wait.
    pub(super) awaited: String,
    pub(super) definitions: BTreeMap<String, TaskDefinitionKey>,
    pub(super) has_changed_service: bool,
    /// What the services get when the release changes them.
    pub(super) policies: BTreeMap<String, BakePolicy>,
    /// These go into the next entry, which saves them one of their own.
    edits: Vec<Edit>,
}

struct Change {
    recorder: Recorder,
    calls: Calls,
    connection: (Context, Session),
    /// `None` in a rehearsal, which is on a copy already.
    transaction: Option<Transaction>,
}

// === impl Recorder ===

impl Recorder {
    pub(super) fn new(calls: Calls, key: &Key, number: Option<i32>) -> Self {
        Self { calls, key: key.clone(), number, unstored: Arc::default() }
    }

    pub(super) fn release(&self) -> Option<Arc<Release>> {
        self.calls.view().projects.get(&self.key)?.release(self.number?).cloned()
    }

    /// Returns what has not been recorded yet.
    pub(super) fn take_edits(&self) -> Vec<Edit> {
        let mut edits = std::mem::take(&mut self.unstored.lock().edits);
        edits.extend(Some(self.calls.take_notes()).filter(|it| !it.is_empty()).map(Edit::Notes));
        edits
    }

    pub(super) async fn write(&self, further: Vec<Edit>) -> Result<(), Failure> {
        let Some(number) = self.number else { return Ok(()) };
        let edits = [self.take_edits(), further].concat();
        if edits.is_empty() {
            return Ok(());
        }
        let after = self
            .calls
            .commit(record::edit(&self.key, number, edits))
            .await
            .map_err(|it| self.calls.failure(&it))?;
        after.map(drop).ok_or_else(has_ended)
    }

    /// Fails if an automatic rollback would replace a version that has started on its volume since the rollback began.
    fn check_volumes(&self, service: &str) -> Result<(), Failure> {
        let view = self.calls.view();
        let touched = || {
            let to = self.release()?.rollback.as_ref().filter(|it| it.after_failure_of.is_some())?.to;
            touched_volumes(
                &view,
                view.projects.get(&self.key)?.release(to)?,
                view.service(&self.key.service(service))?,
            )
            .pop_first()
        };
        touched().map_or(Ok(()), |_| {
            Err(Failure::wait_failed(rollback::held_reason(&[service.to_owned()].into())))
        })
    }
}

impl Journal for Recorder {
    fn is_rehearsal(&self) -> bool {
        self.calls.copy.is_some()
    }

    fn progress(&self) -> Option<Progress> {
        let Planned { due, forced } = self.release()?.plan.clone()?;
        Some(Progress { due, forced })
    }

    fn deployment(&self, service: &str) -> Option<berth_proto::ecs::v1::Deployment> {
        Some(render::deployment(self.release()?.deployed.get(service)?, &self.calls.view()))
    }

    fn record(&self, entry: Entry) -> BoxFuture<'_, Result<(), Failure>> {
        match entry {
            Entry::Planned { due, forced } => {
                Box::pin(self.write(vec![Edit::Plan(Planned { due, forced }), Edit::Waiting(String::new())]))
            }
            Entry::Definitions(arns) => {
                let (view, mut unstored) = (self.calls.view(), self.unstored.lock());
                let keys = arns.into_iter().filter_map(|(name, arn)| {
                    Some((name, name::task_definition(&arn, &view).ok()??.key.clone()))
                });
                unstored.definitions.extend(keys);
                unstored.edits = vec![Edit::Definitions(unstored.definitions.clone())];
                Box::pin(std::future::ready(Ok(())))
            }
        }
    }

    fn set_wait(&self, wait: Option<Wait>) {
        let mut unstored = self.unstored.lock();
        wait.iter().for_each(|it| unstored.awaited.clone_from(&it.subject));
        unstored.wait = wait;
    }

    fn begin(&self) -> BoxFuture<'_, Result<Box<dyn berth_release::Transaction>, Failure>> {
        Box::pin(async {
            let mut transaction = None;
            if !self.is_rehearsal() {
                let begun =
                    Transaction::begin(&self.calls.shared, self.calls.operations, dry_run::services).await;
                transaction = Some(begun.map_err(|it| self.calls.failure(&it))?);
            }
            let calls =
                transaction.as_ref().map_or_else(|| self.calls.clone(), |it| self.calls.on(it.routes()));
            Ok(Box::new(Change { recorder: self.clone(), connection: calls.connect(), calls, transaction })
                as Box<_>)
        })
    }
}

// === impl Change ===

impl berth_release::Transaction for Change {
    fn context(&self) -> &Context {
        &self.connection.0
    }

    fn session(&self) -> &Session {
        &self.connection.1
    }

    fn commit(
        self: Box<Self>,
        service: String,
        is_deployed: bool,
    ) -> BoxFuture<'static, Result<Committed, Failure>> {
        let Self { recorder, calls, transaction, .. } = *self;
        recorder.unstored.lock().has_changed_service = true;
        Box::pin(async move {
            let Some(transaction) = transaction else { return Ok(Committed::Yes) };
            match recorder.release() {
                Some(release) if release.ending.is_some() => return Err(has_ended()),
                Some(release) if release.deployed.contains_key(&service) => return Ok(Committed::Yes),
                _ => recorder.check_volumes(&service)?,
            }
            let (key, earlier, notes) =
                (recorder.key.service(&service), recorder.take_edits(), calls.take_notes());
            let mut edits = [earlier.clone(), vec![Edit::Notes(notes.clone())]].concat();
            if is_deployed {
                let hook = Ids::from_seed(calls.shared.parts.entropy.u128()).hook();
                edits.push(Edit::Deployed { service: service.clone(), hook });
                let has_trials = calls.shared.parts.consensus.view().level() >= trial::LEVEL;
                let policy = recorder.unstored.lock().policies.get(&service).copied().filter(|_| has_trials);
                edits.extend(policy.map(|policy| Edit::Judge { service, policy }));
            }
            let further = recorder.number.map(|number| record::edit(&recorder.key, number, edits));
            match transaction
                .commit(&calls.shared, calls.region.as_ref(), &key, further)
                .await
                .map_err(|it| calls.failure(&it))?
            {
                transaction::Committed::Yes => {
                    recorder
                        .calls
                        .notes
                        .lock()
                        .extend(notes.into_iter().filter(|_| recorder.number.is_none()));
                    Ok(Committed::Yes)
                }
                transaction::Committed::Conflict => {
                    recorder.unstored.lock().edits = earlier;
                    Ok(Committed::Conflict)
                }
            }
        })
    }
}

fn has_ended() -> Failure {
    Failure::wait_failed("the release has ended")
}
