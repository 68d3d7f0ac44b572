//! Validates `idleSeconds` and `expiresInSeconds`, and deletes expired services as a request would.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::application_autoscaling::Command as Change;
use berth_types::application_autoscaling::limits::MIN_IDLE_SECONDS;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::core::time::Timestamp;

use crate::draft::Draft;
use crate::{Accepted, Admission};

/// Returns the command that deletes one expired service. Like DeleteService, it leaves volumes alone.
pub fn expire_next(view: &State, now: Timestamp) -> Option<Command> {
    let mut expired =
        view.autoscaling.lifetimes.iter().filter(|(_, it)| it.expires_at.is_some_and(|at| at <= now));
    expired.find_map(|(key, _)| {
        let request = pb::DeleteServiceRequest {
            cluster: Some(key.cluster.to_string()),
            service: Some(key.name.to_string()),
            force: Some(true),
        };
        let (service, delete) = super::delete(&request, view).ok()?;
        let expire = Change::Expire { service, generation: view.service(key)?.generation };
        Some(Command::Together(vec![Command::Autoscaling(Box::new(expire)), delete]))
    })
}

/// Finishes a request whose `command` creates or updates a service, by adding its idle time and expiry.
pub(super) fn finish(
    key: ServiceKey,
    (idle_seconds, expires_in_seconds): (Option<i32>, Option<i32>),
    (mut draft, command): (Draft, Command),
    admission: &Admission,
) -> Accepted<ServiceKey> {
    let known = draft.view().autoscaling.lifetime(&key);
    let idle_s = match idle_seconds {
        Some(given) => seconds("idleSeconds", given, MIN_IDLE_SECONDS)?,
        None => known.idle_s,
    };
    let expires_at = match expires_in_seconds {
        Some(given) => seconds("expiresInSeconds", given, 1)?
            .map(|it| admission.now.plus(Duration::from_secs(it.into()))),
        None => known.expires_at,
    };
    if idle_s.is_none() && (idle_s, expires_at) == (known.idle_s, known.expires_at) {
        return Ok((key, draft.finish_with(command)));
    }
    draft.add(command)?;
    let view = draft.view();
    if let Some(conflict) = idle_s.and_then(|_| view.sleep_conflict(view.service(&key)?)) {
        return Err(ApiError::invalid(format!("The service cannot have an idle time: {conflict}.")));
    }
    let set = Change::SetLifetime { service: key.clone(), idle_s, expires_at };
    Ok((key, draft.finish_with(Command::Autoscaling(Box::new(set)))))
}

fn seconds(name: &str, given: i32, minimum: u32) -> Result<Option<u32>, ApiError> {
    match u32::try_from(given) {
        Ok(0) => Ok(None),
        Ok(seconds) if seconds >= minimum => Ok(Some(seconds)),
        Ok(_) | Err(_) => {
            Err(ApiError::invalid(format!("{name} must be 0 or at least {minimum}, is {given}.")))
        }
    }
}
