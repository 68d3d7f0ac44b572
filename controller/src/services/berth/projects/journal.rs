//! Records the progress of a release in the log. The change of a service and the record of it are one entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_client::{Context, Failure, Session};
use berth_proto::ecs::v1::TaskDefinition;
use berth_release::{Committed, Desired, Journal, Missing, Purpose, Rollout, Wait};
use berth_state::ecs::view::name;
use berth_state::project::view::active;
use berth_types::core::id::{Ids, TaskDefinitionKey};
use berth_types::ecs::service::trial::BakePolicy;
use berth_types::project::{Edit, Key, Release};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::calls::Calls;
use super::rollback::undo;
use super::{bake, record, render};
use crate::api::transaction::{self, Transaction};
use crate::services::berth::dry_run;
use crate::services::berth::preflight;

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
    policies: BTreeMap<String, BakePolicy>,
    images: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether services that the plan deletes last still have their room.
    pub(super) has_late_deletions: bool,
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

    /// Call this before a plan for `desired` is executed.
    pub(super) fn prepare_for(&self, desired: &Desired) {
        let mut unstored = self.unstored.lock();
        unstored.policies = bake::policies(desired);
        let revisions = desired.revisions.iter().filter(|(_, revision)| !revision.images.is_empty());
        unstored.images = revisions.map(|(name, revision)| (name.clone(), revision.images.clone())).collect();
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

    /// Returns whether this is an automatic rollback, and the failed version has meanwhile started on the service's volume.
    fn is_held(&self, name: &str) -> bool {
        let view = self.calls.view();
        let failed = self.release().and_then(|release| release.rollback.as_ref()?.after_failure_of);
        let found = view.projects.get(&self.key).zip(active(&view, &self.key, name));
        found.is_some_and(|(project, service)| {
            let failed = failed.and_then(|number| project.release(number));
            failed.is_some_and(|failed| !undo::touched_in(&view, project, failed, service).is_empty())
        })
    }

    /// Returns the services that a rollback has left as they are for the sake of their data.
    pub(super) fn held_services(&self) -> BTreeSet<String> {
        let Some(release) = self.release() else { return BTreeSet::new() };
        let due = release.plan.iter().flat_map(|plan| &plan.due);
        let skipped = due.filter(|name| !release.deployed.contains_key(*name) && self.is_held(name));
        release.rollback.iter().flat_map(|rollback| &rollback.held).chain(skipped).cloned().collect()
    }

    /// Returns the edits that follow the deployment of a service, as far as all controllers support them.
    fn edits_for_deployment(&self, service: &str, rollout: Rollout) -> Vec<Edit> {
        let service = service.to_owned();
        let unstored = self.unstored.lock();
        let mut edits = Vec::new();
        if let Some(images) = unstored.images.get(&service) {
            edits.push(Edit::Pin { service: service.clone(), images: images.clone() });
        }
        if rollout != Rollout::Restart {
            edits.push(Edit::Resume { service: service.clone() });
        }
        let hook = Ids::from_seed(self.calls.shared.parts.entropy.u128()).hook();
        edits.push(Edit::Deployed { service: service.clone(), hook });
        edits.extend(unstored.policies.get(&service).map(|policy| Edit::Judge { service, policy: *policy }));
        let level = self.calls.shared.parts.consensus.view().level();
        edits.retain(|edit| edit.level() <= level);
        edits
    }
}

impl Journal for Recorder {
    fn is_rehearsal(&self) -> bool {
        self.calls.copy.is_some()
    }

    fn deployment(&self, service: &str) -> Option<berth_proto::ecs::v1::Deployment> {
        Some(render::deployment(self.release()?.deployed.get(service)?, &self.calls.view()))
    }

    fn note_definition(&self, name: &str, arn: &str) {
        let view = self.calls.view();
        let Ok(Some(definition)) = name::task_definition(arn, &view) else { return };
        let mut unstored = self.unstored.lock();
        unstored.definitions.insert(name.to_owned(), definition.key.clone());
        let entry = (name.to_owned(), definition.key.clone());
        match unstored.edits.last_mut() {
            Some(Edit::Definitions(definitions)) => definitions.extend([entry]),
            _ => unstored.edits.push(Edit::Definitions([entry].into())),
        }
    }

    fn missing<'a>(
        &'a self,
        service: &'a str,
        definition: &'a TaskDefinition,
    ) -> BoxFuture<'a, Option<Missing>> {
        Box::pin(async move {
            let digests = self.unstored.lock().images.get(service).cloned().unwrap_or_default();
            let view = self.calls.view_of_copy();
            let key = self.key.service(service);
            let missing = preflight::missing(&self.calls.shared, &view, &key, definition, &digests).await?;
            Some(Missing {
                cause: missing.to_string(),
                cure: missing.cure(),
                is_certain: missing.is_certain(),
            })
        })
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
        purpose: Purpose,
    ) -> BoxFuture<'static, Result<Committed, Failure>> {
        let Self { recorder, calls, transaction, .. } = *self;
        recorder.unstored.lock().has_changed_service = true;
        Box::pin(async move {
            let Some(transaction) = transaction else { return Ok(Committed::Yes) };
            let release = recorder.release();
            if release.as_ref().is_some_and(|release| release.ending.is_some()) {
                return Err(has_ended());
            }
            match purpose {
                Purpose::Deploy(_)
                    if release.is_some_and(|release| release.deployed.contains_key(&service)) =>
                {
                    return Ok(Committed::Yes);
                }
                // The other services still return to their earlier versions.
                Purpose::Deploy(_) | Purpose::Delete if recorder.is_held(&service) => {
                    return Ok(Committed::Yes);
                }
                Purpose::Deploy(_) | Purpose::Delete | Purpose::Adjust => {}
            }
            let key = recorder.key.service(&service);
            let earlier = recorder.take_edits();
            let notes = calls.take_notes();
            let mut edits = [earlier.clone(), vec![Edit::Notes(notes.clone())]].concat();
            if let Purpose::Deploy(rollout) = purpose {
                edits.extend(recorder.edits_for_deployment(&service, rollout));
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
