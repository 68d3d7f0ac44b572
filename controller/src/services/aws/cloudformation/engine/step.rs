//! Makes one call to the implementation of a resource type, and produces the edits that record its result.

use std::sync::Arc;
use std::time::Duration;

use berth_stack::blueprint::{Blueprint, Inputs, Scope, type_of};
use berth_stack::resource::{self, Context, Progress, Properties, Type};
use berth_stack::{Failure, dynamic};
use berth_types::cloudformation::{
    Edit, Operation, Phase, PhysicalResource, Policy, Resource, ResourceStatus, RetireReason, Sealed, Stack,
    Stage, Step, Verb,
};
use berth_types::core::error::ApiError;

use super::super::data_key::DataKey;
use super::super::fellows::Fellows;
use super::super::stack_client::StackClient;
use super::super::{secrets, truncate_reason};
use super::plan::{Planner, is_rollback};
use crate::api::audit::secrets::CallerSecrets;
use crate::api::client::{Caller, Client};

/// The time after which a step that is still waiting or retrying fails. Resource types have their own, shorter limits.
const STEP_TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// A pending call for one step of a resource.
pub(super) struct Call {
    pub(super) client: Client,
    pub(super) caller: Result<Caller, Failure>,
    pub(super) stack: Arc<Stack>,
    pub(super) operation: Arc<Operation>,
    pub(super) resource: Arc<Resource>,
    pub(super) step: Step,
    pub(super) scope: Scope,
    pub(super) blueprint: Option<Arc<Blueprint>>,
    pub(super) key: DataKey,
    pub(super) is_repeated: bool,
    pub(super) elapsed: Duration,
}

/// The result of a call for one step of a resource.
pub(super) struct CallResult {
    /// The stack resource as it was before the API call.
    pub(super) resource: Arc<Resource>,
    /// The resource's progress after the API call. `physical` is its physical resource after the call.
    step: Step,
    physical: Option<PhysicalResource>,
    result: Next,
    elapsed: Duration,
}

/// What the stack engine does next, after a call for a resource has returned.
enum Next {
    /// Continue with the next stage at once.
    Proceed,
    /// Repeat this stage later. Holds the reason for waiting, or `None` after a transient failure.
    Wait(Option<String>),
    /// The step is complete. Holds an optional note from the resource type.
    Done(Option<String>),
    Fail(String),
}

/// The mutable state of a call in progress.
struct Work {
    stage: Stage,
    physical: resource::PhysicalResource,
    secrets: CallerSecrets,
}

fn unreadable(error: ApiError) -> Failure {
    Failure::new(error.message)
}

// === impl Call ===

impl Call {
    pub(super) async fn execute(self) -> CallResult {
        let opened =
            self.resource.physical.as_ref().map(|physical| self.key.open_physical(physical)).transpose();
        let before = opened.clone().ok().flatten().unwrap_or_default();
        // An update also makes calls with the values of the previous definition.
        let definitions = self.stack.definition.iter().chain(&self.stack.stable);
        let inputs: Vec<Inputs> = definitions.filter_map(|it| self.key.open(&it.inputs).ok()).collect();
        let mut secrets = secrets::of(inputs.iter().flat_map(|it| it.arguments.values()));
        secrets::add_access_keys(&mut secrets, &self.stack, &self.key);
        let mut work = Work { stage: self.step.stage, physical: before.clone(), secrets };
        let result = match opened {
            Ok(_) => Box::pin(self.attempt(&mut work)).await,
            Err(error) => Err(unreadable(error)),
        };
        let redact = |text: String| truncate_reason(&work.secrets.mask.apply(&text));
        let result = match result {
            Ok(Next::Wait(reason)) if self.elapsed > STEP_TIMEOUT => {
                Next::Fail(redact(format!("Timed out. {}", reason.unwrap_or_default())))
            }
            Ok(Next::Wait(reason)) => Next::Wait(reason.map(redact)),
            Ok(Next::Done(note)) => Next::Done(note.map(redact)),
            Ok(next) => next,
            Err(failure) if failure.is_transient && self.elapsed <= STEP_TIMEOUT => Next::Wait(None),
            Err(failure) => Next::Fail(redact(failure.message)),
        };
        let physical = if work.physical == before {
            self.resource.physical.clone()
        } else {
            Some(PhysicalResource {
                attributes: self.key.seal(&work.physical.attributes),
                id: work.physical.id,
            })
        };
        CallResult {
            resource: self.resource,
            step: Step { stage: work.stage, ..self.step },
            physical,
            result,
            elapsed: self.elapsed,
        }
    }

    /// Decrypts stored properties and resolves their dynamic references. If that fails permanently and `is_required` is
    /// false, returns them unresolved.
    async fn properties(
        &self,
        stack_client: &StackClient,
        sealed: &Sealed,
        is_required: bool,
        work: &mut Work,
    ) -> Result<Properties, Failure> {
        let stored = self.key.open(sealed).map_err(unreadable)?;
        match dynamic::resolve(stack_client, &stored).await {
            Ok(resolved) => {
                for secret in &resolved.secrets {
                    work.secrets.add(secret, None);
                }
                secrets::add_parameters(&mut work.secrets, &stored, &resolved.properties);
                Ok(resolved.properties)
            }
            Err(failure) if is_required || failure.is_transient => Err(failure),
            Err(_) => Ok(stored),
        }
    }

    async fn attempt(&self, work: &mut Work) -> Result<Next, Failure> {
        let resource = &*self.resource;
        let kind = type_of(&resource.type_name)
            .ok_or_else(|| Failure::new("The resource type is not supported."))?;
        let fellows = self.blueprint.clone().map(|blueprint| Fellows {
            stack: Arc::clone(&self.stack),
            blueprint,
            region: self.scope.region.clone(),
            logical_id: resource.logical_id.clone(),
        });
        let account = StackClient::new(self.client.clone(), self.caller.clone()?).declaring(fellows);
        let is_written = matches!(work.stage, Stage::Create | Stage::Configure);
        let properties = self.properties(&account, &resource.properties, is_written, work).await?;
        let old = match resource.before.as_ref().filter(|_| work.stage == Stage::Configure) {
            Some((old, _)) => Some(self.properties(&account, old, false, work).await?),
            None => None,
        };
        let is_previous = |it: &&Arc<Resource>| {
            it.retired == Some(RetireReason::Previous) && it.logical_id == resource.logical_id
        };
        let previous = self.stack.retired.values().find(is_previous).filter(|_| resource.before.is_none());
        let replaces = previous
            .and_then(|it| it.physical.as_ref())
            .map(|it| self.key.open_physical(it))
            .transpose()
            .map_err(unreadable)?;
        let node = self.blueprint.as_ref().and_then(|blueprint| blueprint.resource(&resource.logical_id));
        let context = Context {
            api: &account.hiding(&work.secrets),
            stack_name: &self.scope.stack_name,
            stack_id: &self.scope.stack_id,
            logical_id: &resource.logical_id,
            type_name: &resource.type_name,
            partition: &self.scope.partition,
            region: &self.scope.region,
            account: &self.scope.account,
            token: &resource.token,
            tags: &resource.tags,
            old_tags: resource.before.as_ref().map_or(&resource.tags, |(_, tags)| tags),
            is_retry: self.is_repeated,
            is_rollback: is_rollback(self.stack.status),
            replaces: replaces.as_ref(),
            elapsed: self.elapsed,
            update_policy: node.and_then(|node| node.update_policy.as_ref()),
            // Import only resources that a rollback would not delete.
            may_import: self.operation.may_import
                && resource.deletion_policy == Policy::Retain
                && !self.operation.retains_except_on_create,
            step_id: &format!("{}-{}", resource.token, self.step.started_at.unix_ms()),
        };
        advance(kind, context, (old.as_ref(), &properties), work).await
    }
}

async fn advance(
    kind: &dyn Type,
    context: Context<'_>,
    (old, new): (Option<&Properties>, &Properties),
    work: &mut Work,
) -> Result<Next, Failure> {
    let progress = match work.stage {
        Stage::Create => {
            (work.physical, work.stage) = (kind.create(context, new).await?, Stage::Configure);
            return Ok(Next::Proceed);
        }
        Stage::Configure => match kind.configure(context, &mut work.physical, old, new).await? {
            Progress::Done => {
                work.stage = Stage::Poll;
                kind.poll(context, &mut work.physical, new).await?
            }
            waiting @ Progress::Waiting(_) => waiting,
        },
        Stage::Poll => kind.poll(context, &mut work.physical, new).await?,
        Stage::Delete => kind.delete(context, &work.physical, new).await?,
    };
    Ok(match progress {
        Progress::Done => Next::Done(kind.note(new)),
        Progress::Waiting(reason) => Next::Wait(Some(reason)),
    })
}

// === impl CallResult ===

impl CallResult {
    /// Returns how long the resource's current step has taken if it is still waiting, otherwise `None`.
    pub(super) fn waited(&self) -> Option<Duration> {
        matches!(self.result, Next::Wait(_)).then_some(self.elapsed)
    }

    /// Adds the stack edits that record this result. Adds nothing if the edits are already applied, which happens when
    /// an earlier write succeeded but was not confirmed.
    pub(super) fn record(&self, planner: &mut Planner<'_>) {
        let (stack, old) = (planner.stack, &self.resource);
        let current = if old.retired.is_some() {
            stack.retired.get(&old.token)
        } else {
            stack.resources.get(&old.logical_id)
        };
        let (ResourceStatus::InProgress(verb), true) = (old.status, current == Some(old)) else { return };
        let new = Resource { physical: self.physical.clone(), step: Some(self.step), ..Resource::clone(old) };
        match &self.result {
            Next::Proceed => {
                planner.announce(&Resource {
                    reason: Some("Resource creation Initiated".to_owned()),
                    ..new.clone()
                });
                planner.edits.push(Edit::Put(Arc::new(Resource { reason: None, ..new })));
            }
            Next::Wait(Some(reason)) if old.reason.as_ref() != Some(reason) => {
                planner.report(new, old.status, Some(reason))
            }
            Next::Wait(_) => planner.edits.extend((new != **old).then(|| Edit::Put(Arc::new(new)))),
            Next::Done(_) if verb == Verb::Delete => planner.forget(&new, ResourceStatus::Complete(verb)),
            Next::Done(note) => planner.report(
                Resource { step: None, before: None, ..new },
                ResourceStatus::Complete(verb),
                note.as_deref(),
            ),
            Next::Fail(reason) => {
                planner.report(Resource { step: None, ..new }, ResourceStatus::Failed(verb), Some(reason));
                if planner.operation.phase != Phase::Cleanup {
                    let what = if verb == Verb::Create { "create" } else { "update" };
                    planner.stop(&format!(
                        "The following resource(s) failed to {what}: [{}]. {reason}",
                        old.logical_id
                    ));
                }
            }
        }
    }
}
