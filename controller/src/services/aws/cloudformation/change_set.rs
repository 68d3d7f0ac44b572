//! Creates, executes and deletes change sets. A change set is complete when `CreateChangeSet` returns.

use std::sync::Arc;

use berth_proto::cloudformation::v1 as pb;
use berth_state::cloudformation::view::{arn, invalid};
use berth_state::state::State;
use berth_types::cloudformation::{
    ChangeSet, Command, DETAILS_LEVEL, Edit, OnFailure, Operation, Source, Status, Verb,
};
use berth_types::core::error::{ApiError, StackError};
use berth_validation::MaybeAccepted;

use super::operation::Prepared;
use super::proposal::{self, Purpose, StackInput, propose};
use super::session::{
    Session, check_name, check_unsupported, check_updatable, command, on_failure, role, start, update_of,
};
use super::{ERROR_BYTES, find, format_problems};
use crate::api::error::Error;

/// The status reason by which clients recognise an empty change set.
const NO_CHANGES: &str =
    "The submitted information didn't contain changes. Submit different information to create a change set.";
/// The maximum size of the problem list in a change set's status reason.
const REASON_BYTES: usize = 64 << 10;

/// Returns what is wrong with a change set, unless it failed only because it is empty. As on AWS, the stored reason alone
/// tells the two apart.
pub(super) fn problems(set: &ChangeSet) -> Option<&str> {
    set.failure.as_deref().filter(|reason| *reason != NO_CHANGES)
}

pub(super) async fn create(
    request: &pb::CreateChangeSetRequest,
    session: &Session,
) -> Prepared<pb::CreateChangeSetResponse> {
    let (name, deployment, view) =
        (request.change_set_name(), request.deployment_config.as_ref(), session.view().await?);
    check_name("ChangeSetName", name)?;
    check_unsupported(&request.notification_arns, request.rollback_configuration.as_ref(), deployment)?;
    let on_failure = on_failure(
        request.on_stack_failure(),
        deployment.is_some_and(pb::DeploymentConfig::disable_rollback),
    )?;
    let stack = find::live(request.stack_name(), &view);
    if let Ok(stack) = stack
        && let Some(set) = stack
            .change_sets
            .get(name)
            .filter(|set| set.client_token.as_deref() == Some(request.client_token()))
    {
        return Ok((
            pb::CreateChangeSetResponse { id: Some(set.id.clone()), stack_id: Some(stack.id.clone()) },
            None,
        ));
    }
    let role = role(request.role_arn(), stack.as_deref().ok().map(AsRef::as_ref));
    let (subject, origin) = match (request.change_set_type(), stack) {
        ("CREATE", Err(_)) => session.absent(request.stack_name(), Vec::new(), role.as_deref(), &view)?,
        ("CREATE", Ok(stack)) if stack.status == Status::ReviewInProgress => {
            session.existing(stack, role.as_deref(), &view)?
        }
        ("CREATE", Ok(stack)) => {
            let message = format!(
                "Stack [{}] already exists and cannot be created again with the changeSet [{name}].",
                stack.name
            );
            return Err(invalid(message).into());
        }
        ("" | "UPDATE", _) if on_failure == Some(OnFailure::Delete) => {
            return Err(
                invalid("OnStackFailure DELETE is only valid for a change set of type CREATE.").into()
            );
        }
        ("" | "UPDATE", stack) => {
            let stack = stack?;
            check_updatable(stack)?;
            session.existing(stack, role.as_deref(), &view)?
        }
        (other, _) => return Err(invalid(format!("The change set type {other} is not supported.")).into()),
    };
    let wanted = StackInput {
        template: session
            .template(
                (request.template_body(), request.template_url()),
                request.use_previous_template(),
                &subject,
            )
            .await?,
        parameters: &request.parameters,
        tags: request.tags.as_ref().map(|tags| tags.items.as_slice()),
        capabilities: &request.capabilities,
    };
    let has_details = session.shared.parts.consensus.view().level() >= DETAILS_LEVEL;
    let purpose = if has_details { Purpose::Review } else { Purpose::Operation };
    let proposal = Box::pin(propose(wanted, purpose, &subject)).await?;
    if proposal.is_malformed {
        return Err(invalid(format_problems(&proposal.problems, ERROR_BYTES)).into());
    }
    let problems = (!proposal.problems.is_empty()).then(|| format_problems(&proposal.problems, REASON_BYTES));
    let set = ChangeSet {
        name: name.to_owned(),
        id: arn("changeSet", name, &session.new_id(), &view),
        description: request.description.clone(),
        client_token: request.client_token.clone().filter(|token| !token.is_empty()),
        created_at: session.shared.now(),
        definition: proposal.definition,
        role_arn: role,
        on_failure,
        may_import: request.import_existing_resources(),
        changes: proposal.changes,
        failure: problems.or_else(|| proposal.is_current.then(|| NO_CHANGES.to_owned())),
        executed_by: None,
        awaits_exports: proposal.awaits_exports,
    };
    let stack = subject.scope.stack_id;
    let response = pb::CreateChangeSetResponse { id: Some(set.id.clone()), stack_id: Some(stack.clone()) };
    let review = subject
        .stack
        .is_none()
        .then(|| Edit::Status(Status::ReviewInProgress, Some("User Initiated".to_owned())));
    let edits = review.into_iter().chain([Edit::AddChangeSet(Arc::new(set))]).collect();
    Ok((response, Some(Command { stack, origin, edits })))
}

/// Returns the change set with the exports that it awaited, or `None` if it awaits none.
pub(super) async fn with_exports(
    request: &pb::ExecuteChangeSetRequest,
    session: &Session,
) -> Result<Option<Arc<ChangeSet>>, Error> {
    let view = session.view().await?;
    let (stack, set) = find::change_set(request.stack_name(), request.change_set_name(), &view)?;
    if !set.awaits_exports || set.failure.is_some() {
        return Ok(None);
    }
    let (subject, _) = session.existing(stack, set.role_arn.as_deref(), &view)?;
    let definition = Arc::new(proposal::complete(&set.definition, &subject).await?);
    Ok(Some(Arc::new(ChangeSet { definition, awaits_exports: false, ..ChangeSet::clone(set) })))
}

/// Starts the operation of a change set. `completed` is the result of [`with_exports`].
pub(super) fn execute(
    request: &pb::ExecuteChangeSetRequest,
    completed: Option<&Arc<ChangeSet>>,
    view: &State,
    session: &Session,
) -> MaybeAccepted<()> {
    let (stack, set) = find::change_set(request.stack_name(), request.change_set_name(), view)?;
    let token = request.client_request_token();
    if set.executed_by.is_some()
        && stack.operation.as_ref().is_some_and(|it| it.client_token.as_deref() == Some(token))
    {
        return Ok(((), None));
    }
    if set.failure.is_some() || set.executed_by.is_some() {
        let why = set.failure.as_deref().map_or("it has been executed", |_| "its status is FAILED");
        let message = format!("ChangeSet [{}] cannot be executed: {why}", set.id);
        return Err(ApiError::new(StackError::InvalidChangeSetStatus.into(), message));
    }
    let verb = if stack.status == Status::ReviewInProgress { Verb::Create } else { Verb::Update };
    let operation = Operation {
        on_failure: on_failure("", request.disable_rollback())?
            .or(set.on_failure)
            .unwrap_or(OnFailure::Rollback),
        retains_except_on_create: request.retain_except_on_create(),
        may_import: set.may_import,
        ..session.operation(verb, token, set.role_arn.as_deref(), &stack.id)?
    };
    let (operation, status) = if verb == Verb::Create {
        (operation, Status::CreateInProgress)
    } else {
        check_updatable(stack)?;
        (update_of(stack, operation, view), Status::UpdateInProgress)
    };
    let mut edits = Vec::new();
    if set.awaits_exports {
        let completed = completed
            .filter(|it| it.id == set.id)
            .ok_or_else(|| invalid("The change set was replaced. Try again."))?;
        edits.extend([Edit::RemoveChangeSet(set.name.clone()), Edit::AddChangeSet(Arc::clone(completed))]);
    }
    edits.extend(start(operation, set.role_arn.clone(), Source::ChangeSet(set.id.clone()), status));
    Ok(((), Some(command(stack, edits))))
}

pub(super) fn delete(request: &pb::DeleteChangeSetRequest, view: &State) -> MaybeAccepted<()> {
    match find::change_set(request.stack_name(), request.change_set_name(), view) {
        Ok((stack, set)) => Ok(((), Some(command(stack, vec![Edit::RemoveChangeSet(set.name.clone())])))),
        Err(error) if error.exception == StackError::ChangeSetNotFound.into() => Ok(((), None)),
        Err(error) => Err(error),
    }
}
