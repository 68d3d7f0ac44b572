//! Code shared by the handlers that change a stack: the caller, the stack's principal, and starting an operation.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::cloudformation::v1 as pb;
use berth_state::cloudformation::view::{arn, invalid};
use berth_state::state::{RegionView, State};
use berth_types::cloudformation::{
    Begin, Command, Edit, OnFailure, Operation, Origin, Phase, Source, Stack, Status, Verb,
};
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Region;
use tonic::Request;

use super::data_key::{DataKey, scope};
use super::proposal::TargetStack;
use super::source;
use super::stack_client::{SERVICE_PRINCIPAL, StackClient};
use crate::api::auth::Principal;
use crate::api::client::{Caller, Client};
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Handlers, Shared};
use crate::config::region::SelectedRegion;

/// The longest name of a stack or change set. Source: CloudFormation's API.
const NAME_BYTES: usize = 128;

/// The context of a request that changes a stack.
pub(super) struct Session {
    pub(super) shared: Arc<Shared>,
    client: Client,
    caller: Caller,
    region: Option<Region>,
}

pub(super) fn check_name(what: &str, name: &str) -> Result<(), ApiError> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.len() <= NAME_BYTES
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let message = || {
        format!("{what} must start with a letter, and have at most {NAME_BYTES} letters, digits and hyphens.")
    };
    if is_valid { Ok(()) } else { Err(invalid(message())) }
}

/// Rejects notification ARNs, rollback triggers and deployment modes, which are accepted only with their default
/// values.
pub(super) fn check_unsupported(
    notification_arns: &[String],
    rollback: Option<&pb::RollbackConfiguration>,
    deployment: Option<&pb::DeploymentConfig>,
) -> Result<(), ApiError> {
    if !notification_arns.is_empty() {
        return Err(invalid("NotificationARNs are not supported."));
    }
    if rollback.is_some_and(|it| !it.rollback_triggers.is_empty()) {
        return Err(invalid(
            "Rollback triggers are not supported. Use the alarms of the service's DeploymentConfiguration.",
        ));
    }
    if deployment.is_some_and(|it| !matches!(it.mode(), "" | "STANDARD")) {
        return Err(invalid("Only the deployment mode STANDARD is supported."));
    }
    Ok(())
}

/// Parses `OnFailure` or `OnStackFailure`, which conflict with `DisableRollback`.
pub(super) fn on_failure(name: &str, disables_rollback: bool) -> Result<Option<OnFailure>, ApiError> {
    match (name, disables_rollback) {
        ("", false) => Ok(None),
        ("" | "DO_NOTHING", _) => Ok(Some(OnFailure::DoNothing)),
        ("ROLLBACK", false) => Ok(Some(OnFailure::Rollback)),
        ("DELETE", false) => Ok(Some(OnFailure::Delete)),
        (_, false) => Err(invalid("OnFailure must be DO_NOTHING, ROLLBACK or DELETE.")),
        (_, true) => Err(invalid("Either DisableRollback or OnFailure can be specified, not both.")),
    }
}

/// Whether a request repeats the one that started the stack's newest operation.
pub(super) fn is_repeat(stack: &Stack, token: &str, verb: Verb) -> bool {
    stack.operation.as_ref().is_some_and(|it| it.verb == verb && it.client_token.as_deref() == Some(token))
}

pub(super) fn check_updatable(stack: &Stack) -> Result<(), ApiError> {
    if stack.status.allows_update() {
        return Ok(());
    }
    Err(invalid(format!("Stack:{} is in {} state and can not be updated.", stack.id, stack.status.name())))
}

/// Returns the precondition for a command on this stack. If an operation is running, it must still be in the same
/// phase. Otherwise the stack must be unchanged.
pub(super) fn origin(stack: &Stack) -> Origin {
    stack
        .running()
        .map_or(Origin::Generation(stack.generation), |it| Origin::Operation(it.id.clone(), it.phase))
}

pub(super) fn command(stack: &Stack, edits: Vec<Edit>) -> berth_state::command::Command {
    Command { stack: stack.id.clone(), origin: origin(stack), edits }.into()
}

/// The edits that start an operation.
pub(super) fn start(
    operation: Operation,
    role_arn: Option<String>,
    source: Source,
    status: Status,
) -> Vec<Edit> {
    let begin = Edit::Begin(Box::new(Begin { operation, role_arn, source }));
    vec![begin, Edit::Status(status, Some("User Initiated".to_owned()))]
}

/// Returns the role that a request names, or else the stack's role.
pub(super) fn role(given: &str, stack: Option<&Stack>) -> Option<String> {
    Some(given.to_owned()).filter(|role| !role.is_empty()).or_else(|| stack?.role_arn.clone())
}

/// Fills in the settings of an update operation: links it to the parent stack's update, and disables rollback if the
/// stack was never created successfully.
pub(super) fn update_of(stack: &Stack, operation: Operation, view: &State) -> Operation {
    let parent = stack.ancestors.last().and_then(|id| view.stacks().stack(id)?.running());
    // A stack whose creation failed has nothing to roll back to.
    let has_completed =
        stack.resources.values().any(|resource| resource.is_committed) || stack.resources.is_empty();
    Operation {
        parent: parent
            .filter(|it| it.phase == Phase::Apply && it.verb == Verb::Update)
            .map(|it| it.id.clone()),
        on_failure: if has_completed { operation.on_failure } else { OnFailure::DoNothing },
        ..operation
    }
}

// === impl Session ===

impl Session {
    pub(super) fn of<Q>(handlers: &Handlers, request: &Request<Q>) -> Result<Self, Error> {
        let principal =
            request.extensions().get::<Principal>().cloned().ok_or(Unauthenticated::NoPrincipal)?;
        let region = SelectedRegion::of(request.extensions()).cloned();
        let client = Client::of(handlers)
            .ok_or_else(|| ApiError::new(Exception::Server, "The controller is shutting down."))?;
        let caller = Caller::on_behalf_of(principal, SERVICE_PRINCIPAL, region.as_ref());
        Ok(Self { shared: Arc::clone(handlers.shared()), client, caller, region })
    }

    pub(super) async fn view(&self) -> Result<RegionView, Error> {
        self.shared.linearized_view(self.region.as_ref()).await
    }

    pub(super) fn new_id(&self) -> String {
        uuid(self.shared.parts.entropy.u128())
    }

    /// The principal of a stack's calls: its role, or else the caller.
    fn stack_client(&self, role: Option<&str>, stack_id: &str) -> Result<StackClient, ApiError> {
        let assumed =
            role.map(|role| self.client.assume(role, SERVICE_PRINCIPAL, stack_id, self.region.as_ref()));
        let caller = assumed.transpose().map_err(|failure| invalid(failure.message))?;
        Ok(StackClient::new(self.client.clone(), caller.unwrap_or_else(|| self.caller.clone())))
    }

    /// Returns a new operation with default settings.
    pub(super) fn operation(
        &self,
        verb: Verb,
        token: &str,
        role: Option<&str>,
        stack_id: &str,
    ) -> Result<Operation, ApiError> {
        Ok(Operation {
            id: self.new_id(),
            verb,
            phase: Phase::Apply,
            actor: self.stack_client(role, stack_id)?.caller.stored(self.shared.now()),
            client_token: Some(token.to_owned()).filter(|token| !token.is_empty()),
            on_failure: OnFailure::Rollback,
            retains_except_on_create: false,
            skipped: BTreeSet::new(),
            is_forced: false,
            may_import: false,
            timeout_minutes: None,
            parent: None,
            stop: None,
        })
    }

    /// Returns the `TargetStack` of a request about an existing stack, and a command precondition that the stack is
    /// unchanged.
    pub(super) fn existing(
        &self,
        stack: &Arc<Stack>,
        role: Option<&str>,
        view: &RegionView,
    ) -> Result<(TargetStack, Origin), ApiError> {
        let subject = TargetStack {
            stack: Some(Arc::clone(stack)),
            scope: scope(&stack.name, &stack.id, view),
            key: DataKey::of(stack, &self.shared)?,
            account: self.stack_client(role, &stack.id)?,
            view: view.clone(),
        };
        Ok((subject, Origin::Generation(stack.generation)))
    }

    /// For a stack that does not exist yet, returns a placeholder `TargetStack` and the precondition for the command
    /// that creates the stack.
    pub(super) fn absent(
        &self,
        name: &str,
        ancestors: Vec<String>,
        role: Option<&str>,
        view: &RegionView,
    ) -> Result<(TargetStack, Origin), ApiError> {
        check_name("StackName", name)?;
        let (id, (key, sealed_key)) =
            (arn("stack", name, &self.new_id(), view), DataKey::generate(name, &self.shared));
        let subject = TargetStack {
            stack: None,
            scope: scope(name, &id, view),
            key,
            account: self.stack_client(role, &id)?,
            view: view.clone(),
        };
        Ok((subject, Origin::Absent { name: name.to_owned(), sealed_key, ancestors }))
    }

    /// Returns the template of an update or change set.
    pub(super) async fn template(
        &self,
        (body, url): (&str, &str),
        uses_previous: bool,
        target_stack: &TargetStack,
    ) -> Result<String, Error> {
        if !uses_previous {
            return source::text(&self.shared, body, url).await;
        }
        let definition = target_stack
            .stack
            .as_ref()
            .and_then(|stack| stack.definition.as_ref())
            .filter(|_| body.is_empty() && url.is_empty());
        let definition = definition.ok_or_else(|| {
            invalid("UsePreviousTemplate needs a stack with a template, and no other template.")
        })?;
        Ok(target_stack.key.open_text(&definition.template)?)
    }
}
