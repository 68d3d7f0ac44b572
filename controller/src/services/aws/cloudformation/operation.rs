//! Validates the requests that start, stop and resume the operations of a stack.

use berth_proto::cloudformation::v1 as pb;
use berth_stack::limits::NESTING;
use berth_state::cloudformation::view::invalid;
use berth_state::state::State;
use berth_types::cloudformation::{Command, Edit, OnFailure, Operation, Phase, Source, Stack, Status, Verb};
use berth_types::core::error::{ApiError, StackError};
use berth_validation::MaybeAccepted;

use super::proposal::{Proposal, Purpose, StackInput, propose};
use super::session::{
    Session, check_unsupported, check_updatable, command, is_repeat, on_failure, role, start, update_of,
};
use super::{ERROR_BYTES, find, format_problems, source};
use crate::api::error::Error;

/// The ids of a stack and of its operation.
pub(super) type Started = (String, Option<String>);

/// The outcome of a validation that calls other services: the result, and the command to propose (`None` for a repeated
/// request).
pub(super) type Prepared<T> = Result<(T, Option<Command>), Error>;

fn started(stack: &Stack) -> Started {
    (stack.id.clone(), stack.operation.as_ref().map(|operation| operation.id.clone()))
}

fn check_problems(proposal: &Proposal) -> Result<(), ApiError> {
    if proposal.problems.is_empty() {
        Ok(())
    } else {
        Err(invalid(format_problems(&proposal.problems, ERROR_BYTES)))
    }
}

/// A nested stack has the capabilities that were acknowledged for its root.
fn capabilities<'a>(given: &'a [String], ancestors: &[String], view: &'a State) -> &'a [String] {
    let root = ancestors.first().and_then(|id| view.stacks().stack(id)?.definition.as_ref());
    root.filter(|_| given.is_empty()).map_or(given, |definition| &definition.capabilities)
}

fn ancestors(parent: &str, view: &State) -> Result<Vec<String>, ApiError> {
    if parent.is_empty() {
        return Ok(Vec::new());
    }
    let parent = find::live(parent, view)?;
    if parent.running().is_none() {
        return Err(invalid("ParentId is only for the stack that creates a nested stack."));
    }
    if parent.ancestors.len() >= NESTING {
        return Err(invalid(format!("Stacks can be nested at most {NESTING} levels deep.")));
    }
    Ok(parent.ancestors.iter().chain([&parent.id]).cloned().collect())
}

pub(super) async fn create(request: &pb::CreateStackRequest, session: &Session) -> Prepared<Started> {
    let (deployment, view) = (request.deployment_config.as_ref(), session.view().await?);
    check_unsupported(&request.notification_arns, request.rollback_configuration.as_ref(), deployment)?;
    let disables_rollback =
        request.disable_rollback() || deployment.is_some_and(pb::DeploymentConfig::disable_rollback);
    let on_failure = on_failure(request.on_failure(), disables_rollback)?.unwrap_or(OnFailure::Rollback);
    let name = request.stack_name();
    let reviewed = match view.stacks().stack(name) {
        Some(stack) if is_repeat(stack, request.client_request_token(), Verb::Create) => {
            return Ok((started(stack), None));
        }
        Some(stack) if stack.status == Status::ReviewInProgress && request.parent_id().is_empty() => {
            Some(stack)
        }
        Some(_) => {
            return Err(ApiError::new(
                StackError::AlreadyExists.into(),
                format!("Stack [{name}] already exists"),
            )
            .into());
        }
        None => None,
    };
    let (role, ancestors) = (role(request.role_arn(), None), ancestors(request.parent_id(), &view)?);
    let capabilities = capabilities(&request.capabilities, &ancestors, &view);
    let (subject, origin) = match reviewed {
        Some(stack) => session.existing(stack, role.as_deref(), &view)?,
        None => session.absent(name, ancestors, role.as_deref(), &view)?,
    };
    let template = source::text(&session.shared, request.template_body(), request.template_url()).await?;
    let wanted =
        StackInput { template, parameters: &request.parameters, tags: Some(&request.tags), capabilities };
    let proposal = Box::pin(propose(wanted, Purpose::Operation, &subject)).await?;
    check_problems(&proposal)?;
    let stack = subject.scope.stack_id;
    let operation = Operation {
        on_failure,
        retains_except_on_create: request.retain_except_on_create(),
        timeout_minutes: request
            .timeout_in_minutes
            .and_then(|it| u32::try_from(it).ok())
            .filter(|it| *it > 0),
        ..session.operation(Verb::Create, request.client_request_token(), role.as_deref(), &stack)?
    };
    let ids = (stack.clone(), Some(operation.id.clone()));
    let mut edits = start(operation, role, Source::Given(proposal.definition), Status::CreateInProgress);
    edits.push(Edit::Protect(request.enable_termination_protection()));
    Ok((ids, Some(Command { stack, origin, edits })))
}

pub(super) async fn update(request: &pb::UpdateStackRequest, session: &Session) -> Prepared<Started> {
    let (deployment, view) = (request.deployment_config.as_ref(), session.view().await?);
    check_unsupported(&request.notification_arns, request.rollback_configuration.as_ref(), deployment)?;
    let stack = find::live(request.stack_name(), &view)?;
    if is_repeat(stack, request.client_request_token(), Verb::Update) {
        return Ok((started(stack), None));
    }
    check_updatable(stack)?;
    let role = role(request.role_arn(), Some(stack));
    let (subject, origin) = session.existing(stack, role.as_deref(), &view)?;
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
        capabilities: capabilities(&request.capabilities, &stack.ancestors, &view),
    };
    let proposal = Box::pin(propose(wanted, Purpose::Operation, &subject)).await?;
    check_problems(&proposal)?;
    if proposal.is_current && role == stack.role_arn {
        return Err(invalid("No updates are to be performed.").into());
    }
    let disables_rollback =
        request.disable_rollback() || deployment.is_some_and(pb::DeploymentConfig::disable_rollback);
    let operation = Operation {
        on_failure: if disables_rollback { OnFailure::DoNothing } else { OnFailure::Rollback },
        retains_except_on_create: request.retain_except_on_create(),
        ..session.operation(Verb::Update, request.client_request_token(), role.as_deref(), &stack.id)?
    };
    let ids = (stack.id.clone(), Some(operation.id.clone()));
    let edits = start(
        update_of(stack, operation, &view),
        role,
        Source::Given(proposal.definition),
        Status::UpdateInProgress,
    );
    Ok((ids, Some(Command { stack: stack.id.clone(), origin, edits })))
}

pub(super) fn delete(request: &pb::DeleteStackRequest, view: &State, session: &Session) -> MaybeAccepted<()> {
    let Ok(stack) = find::live(request.stack_name(), view) else { return Ok(((), None)) };
    if stack.status == Status::DeleteInProgress
        || is_repeat(stack, request.client_request_token(), Verb::Delete)
    {
        return Ok(((), None));
    }
    if stack.is_protected {
        return Err(invalid(format!(
            "Stack [{}] cannot be deleted while TerminationProtection is enabled",
            stack.name
        )));
    }
    let is_forced = match request.deletion_mode() {
        "" | "STANDARD" => false,
        "FORCE_DELETE_STACK" => true,
        _ => return Err(invalid("DeletionMode must be STANDARD or FORCE_DELETE_STACK.")),
    };
    check_named(&request.retain_resources, stack)?;
    let deleting = Edit::Status(Status::DeleteInProgress, Some("User Initiated".to_owned()));
    let is_plain = request.retain_resources.is_empty() && !is_forced;
    let edits = match stack.status {
        Status::ReviewInProgress => vec![deleting, Edit::Status(Status::DeleteComplete, None)],
        Status::CreateInProgress if is_plain => {
            vec![Edit::Stop("User Initiated".to_owned(), Some(OnFailure::Delete)), deleting]
        }
        Status::RollbackInProgress if is_plain => vec![deleting],
        status if stack.running().is_some() => {
            return Err(invalid(format!(
                "Stack [{}] cannot be deleted while in status {}",
                stack.name,
                status.name()
            )));
        }
        _ => {
            let role = role(request.role_arn(), Some(stack));
            let operation = Operation {
                phase: Phase::Cleanup,
                skipped: request.retain_resources.iter().cloned().collect(),
                is_forced,
                ..session.operation(
                    Verb::Delete,
                    request.client_request_token(),
                    role.as_deref(),
                    &stack.id,
                )?
            };
            let mut edits = start(operation, role, Source::Unchanged, Status::DeleteInProgress);
            // Removing the outputs is rejected while another stack imports one of them.
            edits.extend([Edit::Outputs(Vec::new()), Edit::Commit { keep: Vec::new() }]);
            edits
        }
    };
    Ok(((), Some(command(stack, edits))))
}

/// Rejects logical ids that the stack does not have. A mistyped id would delete or roll back a resource that was meant
/// to be skipped.
fn check_named(logical_ids: &[String], stack: &Stack) -> Result<(), ApiError> {
    let is_known = |id: &&String| {
        stack.resources.contains_key(id) || stack.retired.values().any(|it| it.logical_id == **id)
    };
    match logical_ids.iter().find(|id| !is_known(id)) {
        Some(id) => Err(invalid(format!("Resource {id} does not exist for stack {}", stack.name))),
        None => Ok(()),
    }
}

pub(super) fn cancel(request: &pb::CancelUpdateStackRequest, view: &State) -> MaybeAccepted<()> {
    let stack = find::live(request.stack_name(), view)?;
    if stack.status != Status::UpdateInProgress {
        return Err(invalid("CancelUpdateStack cannot be called from current stack status"));
    }
    Ok((
        (),
        Some(command(
            stack,
            vec![Edit::Stop("The update was cancelled.".to_owned(), Some(OnFailure::Rollback))],
        )),
    ))
}

pub(super) fn continue_rollback(
    request: &pb::ContinueUpdateRollbackRequest,
    view: &State,
    session: &Session,
) -> MaybeAccepted<()> {
    let stack = find::live(request.stack_name(), view)?;
    if is_repeat(stack, request.client_request_token(), Verb::Update) {
        return Ok(((), None));
    }
    if stack.status != Status::UpdateRollbackFailed {
        return Err(invalid("ContinueUpdateRollback cannot be called from current stack status"));
    }
    check_named(&request.resources_to_skip, stack)?;
    let role = role(request.role_arn(), Some(stack));
    let operation = Operation {
        phase: Phase::Rollback,
        skipped: request.resources_to_skip.iter().cloned().collect(),
        retains_except_on_create: stack.operation.as_ref().is_some_and(|it| it.retains_except_on_create),
        ..session.operation(Verb::Update, request.client_request_token(), role.as_deref(), &stack.id)?
    };
    Ok((
        (),
        Some(command(stack, start(operation, role, Source::Unchanged, Status::UpdateRollbackInProgress))),
    ))
}

pub(super) fn roll_back(
    request: &pb::RollbackStackRequest,
    view: &State,
    session: &Session,
) -> MaybeAccepted<Started> {
    let stack = find::live(request.stack_name(), view)?;
    if is_repeat(stack, request.client_request_token(), Verb::Update) {
        return Ok((started(stack), None));
    }
    if !matches!(stack.status, Status::CreateFailed | Status::UpdateFailed) {
        return Err(invalid("RollbackStack cannot be called from current stack status"));
    }
    let (status, next) = if stack.resources.values().any(|resource| resource.is_committed) {
        (Status::UpdateRollbackInProgress, vec![Edit::Phase(Phase::Rollback)])
    } else {
        (Status::RollbackInProgress, vec![Edit::Commit { keep: Vec::new() }, Edit::Phase(Phase::Cleanup)])
    };
    let role = role(request.role_arn(), Some(stack));
    let operation = Operation {
        retains_except_on_create: request.retain_except_on_create(),
        ..session.operation(Verb::Update, request.client_request_token(), role.as_deref(), &stack.id)?
    };
    let ids = (stack.id.clone(), Some(operation.id.clone()));
    let mut edits = start(operation, role, Source::Unchanged, status);
    edits.extend(next);
    Ok((ids, Some(command(stack, edits))))
}

pub(super) fn update_termination_protection(
    request: &pb::UpdateTerminationProtectionRequest,
    view: &State,
) -> MaybeAccepted<String> {
    let stack = find::live(request.stack_name(), view)?;
    if !stack.ancestors.is_empty() || stack.status == Status::DeleteInProgress {
        return Err(invalid(
            "Termination protection cannot be changed on a nested stack, or on one that is being deleted.",
        ));
    }
    Ok((stack.id.clone(), Some(command(stack, vec![Edit::Protect(request.enable_termination_protection())]))))
}
