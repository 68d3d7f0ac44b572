//! Validates requests for access keys: administrator keys, keys with a preset role, and keys of IAM users.

use std::time::Duration;

use berth_proto::admin::v1 as admin;
use berth_proto::iam::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name::new_cluster;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam;
use berth_types::iam::access_key::{AccessKey, KeyStatus, Role};
use berth_types::iam::entity::User;
use berth_types::iam::limits::{ACCESS_KEYS, KEYS_PER_USER};
use berth_types::iam::preset::{self, Preset};

use super::{check_quota, command, missing, user};
use crate::{Accepted, Admission};

/// The maximum length of a key's description, in characters.
const DESCRIPTION_LENGTH: usize = 256;

/// The longest lifetime of a key that expires: 100 years.
const LIFETIME_S: u64 = 100 * 365 * 24 * 3_600;

/// The id and secret that the handler generated for a new access key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedKey {
    pub id: String,
    /// The encrypted secret.
    pub sealed_secret: Vec<u8>,
}

/// Validates Berth's own `CreateAccessKey` request. An IAM user is created for the key, unless the key is for an
/// administrator of all clusters. `region` is the request's region.
pub fn create(
    request: &admin::CreateAccessKeyRequest,
    generated_key: &GeneratedKey,
    region: &str,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<String> {
    if request.description.chars().count() > DESCRIPTION_LENGTH {
        let text = format!("A description has at most {DESCRIPTION_LENGTH} characters.");
        return Err(ApiError::invalid(text));
    }
    if request.lifetime_s.is_some_and(|seconds| !(1..=LIFETIME_S).contains(&seconds)) {
        return Err(ApiError::invalid("The lifetime of a key must be between 1 second and 100 years."));
    }
    let preset = Preset::named(if request.role.is_empty() { "admin" } else { &request.role })
        .ok_or_else(|| ApiError::invalid("The role of a key must be viewer, deployer or admin."))?;
    let cluster = (!request.cluster.is_empty()).then(|| new_cluster(Some(&request.cluster))).transpose()?;
    let key = AccessKey {
        description: request.description.clone(),
        expires_at: request.lifetime_s.map(|seconds| admission.now.plus(Duration::from_secs(seconds))),
        ..new(generated_key, view, admission)?
    };
    let Some(policy) = preset.policy_arn(cluster.is_some(), view.scope()) else {
        return Ok((key.id.clone(), Command::PutAccessKey(key)));
    };
    let (user_name, path) = (Some(key.id.clone()), Some(preset::PATH.to_owned()));
    let mut user =
        user::new(&pb::CreateUserRequest { user_name, path, ..Default::default() }, view, admission)?;
    user.attached.insert(policy);
    if let Some(cluster) = cluster {
        user.header.tags.insert(preset::CLUSTER_TAG.to_owned(), cluster.to_string());
        user.header.tags.insert(preset::REGION_TAG.to_owned(), region.to_owned());
    }
    let key = owned_by(&user, key);
    let commands = vec![command(iam::command::Command::PutUser(user)), Command::PutAccessKey(key)];
    Ok((generated_key.id.clone(), Command::Together(commands)))
}

/// Validates IAM's `CreateAccessKey` request.
pub fn create_for_user(
    request: &pb::CreateAccessKeyRequest,
    generated_key: &GeneratedKey,
    view: &Installation,
    admission: &Admission,
) -> Accepted<AccessKey> {
    let user = user::named_or_caller(request.user_name.as_deref(), &admission.principal, view)?;
    check_quota("AccessKeysPerUser", view.keys_of(&user.header.name).count() + 1, KEYS_PER_USER)?;
    let key = owned_by(user, new(generated_key, view, admission)?);
    Ok((key.clone(), Command::PutAccessKey(key)))
}

/// Returns the key with this id if it belongs to the user `name`, which defaults to the caller.
pub fn find_for_user<'a>(
    id: &str,
    name: Option<&str>,
    view: &'a Installation,
    admission: &Admission,
) -> Result<&'a AccessKey, ApiError> {
    let user = user::named_or_caller(name, &admission.principal, view)?;
    let key = view.keys_of(&user.header.name).find(|key| key.id == id);
    key.ok_or_else(|| not_found(id))
}

/// Returns the key with this id if it belongs to any IAM user.
pub fn find_for_any_user<'a>(id: &str, view: &'a Installation) -> Result<&'a AccessKey, ApiError> {
    view.access_key(id).filter(|key| key.user.is_some()).ok_or_else(|| not_found(id))
}

/// Validates IAM's `UpdateAccessKey` request.
pub fn update_for_user(
    request: &pb::UpdateAccessKeyRequest,
    view: &Installation,
    admission: &Admission,
) -> Accepted<()> {
    let status = match request.status() {
        "Active" => KeyStatus::Active,
        "Inactive" => KeyStatus::Disabled,
        _ => return Err(ApiError::invalid("The status of an access key must be Active or Inactive.")),
    };
    let key = find_for_user(request.access_key_id(), request.user_name.as_deref(), view, admission)?;
    Ok(((), Command::PutAccessKey(AccessKey { status, ..key.clone() })))
}

/// Validates IAM's `DeleteAccessKey` request.
pub fn delete_for_user(
    request: &pb::DeleteAccessKeyRequest,
    view: &Installation,
    admission: &Admission,
) -> Accepted<()> {
    let key = find_for_user(request.access_key_id(), request.user_name.as_deref(), view, admission)?;
    Ok(((), Command::DeleteAccessKey(key.id.clone())))
}

/// Disables a key, or enables it again.
pub fn set_status(id: &str, status: KeyStatus, view: &Installation) -> Accepted<String> {
    let key = find(id, view)?;
    if status == KeyStatus::Disabled {
        check_removable(key, view)?;
    }
    Ok((id.to_owned(), Command::PutAccessKey(AccessKey { status, ..key.clone() })))
}

/// Deletes an access key. Also deletes the user that was created with the key, unless that user has another key.
pub fn delete(id: &str, view: &Installation) -> Accepted<()> {
    let key = find(id, view)?;
    check_removable(key, view)?;
    let delete = Command::DeleteAccessKey(id.to_owned());
    let is_own =
        |user: &&User| user.header.path == preset::PATH && view.keys_of(&user.header.name).count() == 1;
    let Some(user) = key.user.as_deref().and_then(|name| view.user(name)).filter(is_own) else {
        return Ok(((), delete));
    };
    Ok(((), Command::Together(vec![delete, command(iam::command::Command::DeleteUser(user.header.clone()))])))
}

fn new(
    generated_key: &GeneratedKey,
    view: &Installation,
    admission: &Admission,
) -> Result<AccessKey, ApiError> {
    if view.access_keys().count() >= ACCESS_KEYS {
        let text = format!("At most {ACCESS_KEYS} access keys are allowed. Delete one first.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    Ok(AccessKey {
        id: generated_key.id.clone(),
        sealed_secret: generated_key.sealed_secret.clone(),
        role: Role::Admin,
        created_at: admission.now,
        status: KeyStatus::Active,
        last_used_at: None,
        description: String::new(),
        user: None,
        expires_at: None,
    })
}

fn owned_by(user: &User, key: AccessKey) -> AccessKey {
    AccessKey { role: Role::User, user: Some(user.header.name.clone()), ..key }
}

fn not_found(id: &str) -> ApiError {
    missing(format!("The Access Key with id {id} cannot be found."))
}

fn find<'a>(id: &str, view: &'a Installation) -> Result<&'a AccessKey, ApiError> {
    let key = view.access_key(id);
    key.ok_or_else(|| ApiError::new(Exception::ResourceNotFound, format!("There is no access key {id}.")))
}

/// Checks that an access key may be disabled or deleted. The keys of agents and controllers may not. Nor may the last
/// active administrator key that has no policy and no expiry time.
fn check_removable(key: &AccessKey, view: &Installation) -> Result<(), ApiError> {
    if key.is_limited() {
        return Ok(());
    }
    if key.role != Role::Admin {
        let text =
            format!("The access key {} is that of the agents or the controllers of this cluster.", key.id);
        return Err(ApiError::invalid(text));
    }
    let is_other = |other: &AccessKey| {
        other.id != key.id
            && other.role == Role::Admin
            && other.status == KeyStatus::Active
            && !other.is_limited()
    };
    if view.access_keys().any(is_other) {
        return Ok(());
    }
    Err(ApiError::invalid(
        "The last access key that can administer this cluster cannot be disabled or deleted.",
    ))
}
