//! `UpdateSecretVersionStage`, which moves a staging label between versions of a secret. The call is the last step of a
//! secret rotation, and is also used to roll a rotation back.

use berth_proto::secretsmanager::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::secretsmanager::CURRENT;
use berth_types::secretsmanager::command::MoveSecretStage;

use super::{STAGES, find_usable};
use crate::MaybeAccepted;

/// The maximum length of a staging label. Source: Secrets Manager API, `SecretVersionStageType`.
const LENGTH: usize = 256;

/// Validates an `UpdateSecretVersionStage` request. Returns the secret's name.
pub fn change(request: &pb::UpdateSecretVersionStageRequest, view: &State) -> MaybeAccepted<String> {
    let secret = find_usable(request.secret_id(), view)?;
    let stage = request.version_stage();
    if !(1..=LENGTH).contains(&stage.len()) {
        return Err(ApiError::invalid(format!(
            "A VersionStage must have between 1 and {LENGTH} characters."
        )));
    }
    let given = |id: &'_ Option<String>| id.clone().filter(|id| !id.is_empty());
    let (from, to) = (given(&request.remove_from_version_id), given(&request.move_to_version_id));
    if from.is_none() && to.is_none() {
        return Err(ApiError::invalid("You must provide MoveToVersionId, RemoveFromVersionId or both."));
    }
    let holder = secret.version(None, Some(stage)).map(|version| version.id.clone());
    if to.is_some() && to == holder {
        return Ok((secret.name.clone(), None));
    }
    check_holder(stage, holder.as_deref(), from.as_deref())?;
    match &to {
        None if stage == CURRENT => {
            let text = "You can only move staging label AWSCURRENT to a different secret version. It can't be completely \
                        removed.";
            return Err(ApiError::invalid(text));
        }
        None => {}
        Some(id) => {
            let found = secret.version(Some(id), None).ok_or_else(|| {
                let text =
                    format!("Secrets Manager can't find the specified secret value for VersionId: {id}");
                ApiError::new(Exception::ResourceNotFound, text)
            })?;
            if found.stages.len() >= STAGES {
                let text = format!("Version {id} has reached the limit of {STAGES} staging labels.");
                return Err(ApiError::new(Exception::LimitExceeded, text));
            }
        }
    }
    let (name, seen) = (secret.name.clone(), secret.generation);
    let change = MoveSecretStage { name: name.clone(), seen, stage: stage.to_owned(), to };
    Ok((name, Some(Command::MoveSecretStage(Box::new(change)))))
}

/// Checks that `RemoveFromVersionId` names the secret version that currently has the staging label. If two rotations
/// run concurrently, this check fails one of them.
fn check_holder(stage: &str, holder: Option<&str>, from: Option<&str>) -> Result<(), ApiError> {
    let text = match (holder, from) {
        (holder, from) if holder == from => return Ok(()),
        (Some(holder), None) => format!(
            "The parameter RemoveFromVersionId can't be empty. Staging label {stage} is currently attached to version \
             {holder}, so you must explicitly reference that version in RemoveFromVersionId."
        ),
        _ => format!(
            "When you move staging label {stage}, if you specify RemoveFromVersionId, it must be set to the version that \
             currently has the staging label {stage}."
        ),
    };
    Err(ApiError::invalid(text))
}
