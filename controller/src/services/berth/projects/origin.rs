//! Who has submitted a release, in words for its history.

use berth_proto::convention::phrase::WARNING;
use berth_state::state::Installation;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::{AccessKey, Role};
use berth_types::project::limits::SUBJECT_LENGTH;
use berth_types::project::{Origin, Repository};

use crate::api::auth::Principal;

pub(super) fn of(
    caller: &Principal,
    view: &Installation,
    subject: &str,
    repository: Option<Repository>,
) -> Origin {
    Origin {
        caller_name: first_line(&name(caller, view)),
        commit_subject: first_line(subject),
        key_expires_at: key_expiry(caller, view),
        repository,
    }
}

/// Returns a warning if the caller's access key expires before the release has to end.
pub(super) fn expiry_warning(caller: &Principal, view: &Installation, deadline: Timestamp) -> Option<String> {
    let expires_at = key_expiry(caller, view).filter(|at| *at < deadline)?;
    Some(format!(
        "{WARNING}the access key expires at {}. If the release has not ended by then, it stops and is not rolled back",
        expires_at.to_message()
    ))
}

fn key_expiry(caller: &Principal, view: &Installation) -> Option<Timestamp> {
    view.access_key(&caller.access_key_id)?.expires_at
}

fn name(caller: &Principal, view: &Installation) -> String {
    if let Some(login) = caller.login() {
        return login.name.clone();
    }
    if let Some((role, session)) = caller.role_session() {
        return format!("{role}/{session}");
    }
    match view.access_key(&caller.access_key_id) {
        Some(AccessKey { user: Some(user), .. }) => user.clone(),
        Some(key) if !key.description.is_empty() => key.description.clone(),
        // The key that the installation began with has no description.
        _ if caller.role == Role::Admin => format!("admin key {:.8}", caller.access_key_id),
        _ => String::new(),
    }
}

fn first_line(text: &str) -> String {
    text.chars().take_while(|letter| !letter.is_control()).take(SUBJECT_LENGTH).collect()
}
